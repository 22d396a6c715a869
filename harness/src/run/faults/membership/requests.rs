//! Requests to the system under test: transfer leadership, add members, remove members.
//!
//! Unlike a partition or a kill, a request may be refused, or applied without a response. It is
//! therefore retried until a leader reports it as applied or a timeout expires. After a timeout the
//! caller reports the failure, and still reverts the request when the fault ends.

use std::collections::BTreeSet;
use std::time::Duration;

use squall_checker::history::fault_remarks::REFUSED;
use squall_nemeses::deadline::AdaptiveDeadline;
use squall_nemeses::{AdminRequestResult, ProbeEvidence, StateTransition};
use tokio::time::Instant;

use super::MembershipInjector;
use super::leader::LeaderReport;
use crate::stores::{AdminRequestOutcome, Member, MembershipView, SystemFuture};

/// Time that the system gets to confirm a membership or leadership request, enough for a few
/// elections. After that, the fault is recorded as skipped.
pub(crate) const INJECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for a healing request. A healed cluster elects a leader within a second, but a returning
/// node must catch up first.
pub(crate) const HEAL_TIMEOUT: Duration = Duration::from_secs(10);

/// Failure message for a request that has no leader to go to.
pub(crate) const NO_LEADER: &str = "no node reports itself as the leader";

pub(crate) const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// A membership or leadership request to the system under test.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SystemRequest {
    /// Adds and removes members in one request.
    ChangeMembers { add: Vec<String>, remove: Vec<String> },
    /// Transfers leadership to the named node.
    TransferLeadership(String),
}

/// Cluster membership as reported by a leader.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReportedMembership<'a, T> {
    pub(crate) voters: &'a [T],
    /// Non-voting members.
    pub(crate) learners: &'a [T],
    /// Whether a membership change is still in progress: this configuration is uncommitted, or is a
    /// joint configuration.
    pub(crate) changing: bool,
}

impl<T: AsRef<str>> ReportedMembership<'_, T> {
    pub(crate) fn is_voter(&self, node: &str) -> bool {
        self.voters.iter().any(|voter| voter.as_ref() == node)
    }

    pub(crate) fn contains(&self, node: &str) -> bool {
        self.is_voter(node) || self.learners.iter().any(|learner| learner.as_ref() == node)
    }
}

impl SystemRequest {
    /// Returns the requests needed for `change`, in order. Additions and removals form a single
    /// request, so that a system that supports both at once has no intermediate membership.
    pub(crate) fn from_change(change: &StateTransition) -> Vec<SystemRequest> {
        let names = |one: &BTreeSet<String>, other: &BTreeSet<String>| {
            one.union(other).cloned().collect::<Vec<_>>()
        };
        let (add, remove) =
            (names(&change.add, &change.join), names(&change.remove, &change.leave));
        let members = (!add.is_empty() || !remove.is_empty())
            .then_some(SystemRequest::ChangeMembers { add, remove });
        members
            .into_iter()
            .chain(change.transfer.clone().map(SystemRequest::TransferLeadership))
            .collect()
    }

    /// Returns whether the request has taken full effect, given the current leader and the
    /// membership that it reports.
    pub(crate) fn is_applied<T: AsRef<str>>(
        &self,
        leader: &str,
        membership: &ReportedMembership<'_, T>,
    ) -> bool {
        match self {
            SystemRequest::ChangeMembers { add, remove } => {
                let is_out = |node: &String| !membership.contains(node);
                !membership.changing
                    && add.iter().all(|node| membership.is_voter(node))
                    && remove.iter().all(is_out)
            }
            SystemRequest::TransferLeadership(node) => leader == node,
        }
    }

    /// Returns the part of the request that is not yet applied. A leader would refuse the whole
    /// request if it repeated an applied part.
    pub(crate) fn remaining_changes<T: AsRef<str>>(
        &self,
        membership: &ReportedMembership<'_, T>,
    ) -> SystemRequest {
        match self {
            SystemRequest::ChangeMembers { add, remove } => SystemRequest::ChangeMembers {
                add: add.iter().filter(|node| !membership.is_voter(node)).cloned().collect(),
                remove: remove.iter().filter(|node| membership.contains(node)).cloned().collect(),
            },
            lead => lead.clone(),
        }
    }
}

impl MembershipView {
    pub(crate) fn member_list(&self) -> ReportedMembership<'_, String> {
        ReportedMembership {
            voters: &self.voters,
            learners: &self.learners,
            changing: self.changing,
        }
    }
}

impl MembershipInjector {
    /// Sends the membership and leadership requests that `change` needs, and retries each for up to
    /// `timeout`.
    pub(crate) async fn send_requests(
        &self,
        change: &StateTransition,
        timeout: Duration,
    ) -> Vec<ProbeEvidence> {
        let mut proofs = Vec::new();
        for request in SystemRequest::from_change(change) {
            proofs.push(ProbeEvidence::from(self.retry_request(&request, timeout).await));
        }
        proofs
    }

    pub(crate) async fn retry_request(
        &self,
        request: &SystemRequest,
        timeout: Duration,
    ) -> AdminRequestResult {
        let began = Instant::now();
        let mut message = String::from(NO_LEADER);
        let mut ok = false;
        let deadline = AdaptiveDeadline::for_process_tree(timeout);
        while !ok && !deadline.is_over() {
            if let Some(LeaderReport { leader, view: status, .. }) =
                self.find_current_leader().await
            {
                if request.is_applied(&leader.id, &status.member_list()) {
                    (ok, message) = (
                        true,
                        format!(
                            "the leader {} reports that the requested change is in effect",
                            leader.id
                        ),
                    );
                    break;
                }
                message = match self
                    .send_to_leader(&leader, &request.remaining_changes(&status.member_list()))
                    .await
                {
                    AdminRequestOutcome::Done => {
                        ok = true;
                        format!("{} carried out the request", leader.id)
                    }
                    AdminRequestOutcome::NotYet(why) | AdminRequestOutcome::Refused(why) => {
                        format!("{} {REFUSED} the request: {why}", leader.id)
                    }
                    AdminRequestOutcome::Unknown(why) => {
                        format!("{} did not confirm the request: {why}", leader.id)
                    }
                };
            }
            if !ok {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
        AdminRequestResult {
            ok,
            said: message,
            duration_us: u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX),
        }
    }

    async fn send_to_leader(
        &self,
        leader: &Member,
        request: &SystemRequest,
    ) -> AdminRequestOutcome {
        let system = self.cluster.system();
        match request {
            SystemRequest::ChangeMembers { add, remove } if add.is_empty() && remove.is_empty() => {
                AdminRequestOutcome::Unknown("a membership change is still in progress".into())
            }
            SystemRequest::ChangeMembers { add, remove } => {
                let members = |names: &[String]| {
                    names.iter().map(|name| self.cluster.member(name).clone()).collect::<Vec<_>>()
                };
                let (add, remove) = (members(add), members(remove));
                send_twice_concurrently(|| {
                    system.membership().change_members(leader, &add, &remove)
                })
                .await
            }
            SystemRequest::TransferLeadership(node) => {
                system.leadership().transfer(leader, self.cluster.member(node)).await
            }
        }
    }
}

/// Sends the same request twice concurrently, like an impatient client. The system must not start
/// the second change before the first is decided.
async fn send_twice_concurrently<'a>(
    send: impl Fn() -> SystemFuture<'a, AdminRequestOutcome>,
) -> AdminRequestOutcome {
    match tokio::join!(send(), send()) {
        (AdminRequestOutcome::Done, _) | (_, AdminRequestOutcome::Done) => {
            AdminRequestOutcome::Done
        }
        (unknown @ AdminRequestOutcome::Unknown(_), _)
        | (_, unknown @ AdminRequestOutcome::Unknown(_)) => unknown,
        (refused, _) => refused,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(add: &[&str], remove: &[&str]) -> SystemRequest {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        SystemRequest::ChangeMembers { add: names(add), remove: names(remove) }
    }

    const LIST: ReportedMembership<'_, &str> =
        ReportedMembership { voters: &["n1", "n3"], learners: &["n4"], changing: false };

    #[test]
    fn a_request_is_applied_when_a_leader_reports_it() {
        let holds = |request: SystemRequest| request.is_applied("n1", &LIST);
        assert!(holds(members(&[], &["n2"])) && !holds(members(&[], &["n3"])));
        assert!(holds(members(&["n3"], &[])) && !holds(members(&["n2"], &[])));
        assert!(holds(members(&["n3"], &["n2"])) && !holds(members(&["n3"], &["n1"])));
        assert!(
            holds(SystemRequest::TransferLeadership("n1".into()))
                && !holds(SystemRequest::TransferLeadership("n3".into()))
        );
        assert!(!holds(members(&["n4"], &[])), "it learns, and does not vote");
        assert!(!holds(members(&[], &["n4"])), "it is still served");
        let changing = ReportedMembership { changing: true, ..LIST };
        assert!(!members(&["n3"], &[]).is_applied("n1", &changing), "it may still be taken back");
    }

    #[test]
    fn only_the_unapplied_part_is_requested() {
        assert_eq!(
            members(&["n3", "n4", "n5"], &["n1", "n2"]).remaining_changes(&LIST),
            members(&["n4", "n5"], &["n1"])
        );
        assert_eq!(members(&["n3"], &[]).remaining_changes(&LIST), members(&[], &[]));
    }

    #[tokio::test]
    async fn done_beats_unknown_which_beats_refused() {
        let (done, refused, unknown) = (
            AdminRequestOutcome::Done,
            AdminRequestOutcome::Refused("no".into()),
            AdminRequestOutcome::Unknown("late".into()),
        );
        for (one, other, expected) in [
            (&done, &refused, &done),
            (&refused, &done, &done),
            (&unknown, &done, &done),
            (&refused, &unknown, &unknown),
            (&refused, &refused, &refused),
        ] {
            let answers = std::cell::RefCell::new(vec![other.clone(), one.clone()]);
            let ask = || -> SystemFuture<'_, AdminRequestOutcome> {
                let answer = answers.borrow_mut().pop().expect("it is asked twice");
                Box::pin(async move { answer })
            };
            assert_eq!(send_twice_concurrently(ask).await, *expected);
        }
    }

    #[test]
    fn a_change_maps_to_membership_and_transfer_requests() {
        assert!(SystemRequest::from_change(&StateTransition::default()).is_empty());
        let change = StateTransition {
            remove: BTreeSet::from(["n2".into()]),
            transfer: Some("n3".into()),
            ..StateTransition::default()
        };
        assert_eq!(
            SystemRequest::from_change(&change),
            [members(&[], &["n2"]), SystemRequest::TransferLeadership("n3".into())]
        );
        let replaced = StateTransition {
            remove: BTreeSet::from(["n2".into()]),
            join: BTreeSet::from(["n4".into()]),
            ..StateTransition::default()
        };
        assert_eq!(SystemRequest::from_change(&replaced), [members(&["n4"], &["n2"])]);
    }
}
