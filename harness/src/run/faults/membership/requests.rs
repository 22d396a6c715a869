//! Requests to the system under test: transfer leadership, add members, remove members.
//!
//! Unlike a partition or a kill, a request may be refused, or applied without a response. It is
//! therefore retried until a leader reports it as applied or a timeout expires. After a timeout the
//! caller reports the failure, and still reverts the request when the fault ends.

use std::collections::BTreeSet;
use std::time::Duration;

use squall_nemeses::{Answered, Change, Proof};
use tokio::time::Instant;

use super::Membership;
use crate::systems::{Ask, Asked, Member, Standing};

/// Time after which an unconfirmed request counts as a skipped fault; allows a few elections.
pub(crate) const INJECT_BOUND: Duration = Duration::from_secs(2);
/// Timeout for a healing request. A healed cluster elects a leader within a second, but a returning
/// node must catch up first.
pub(crate) const HEAL_BOUND: Duration = Duration::from_secs(10);

/// Failure message for a request that has no leader to go to.
pub(crate) const NO_LEADER: &str = "no node reports itself as the leader";

pub(crate) const PAUSE: Duration = Duration::from_millis(50);

/// A membership or leadership request to the system under test.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SystemRequest {
    /// Adds and removes members in one request.
    Members { add: Vec<String>, remove: Vec<String> },
    /// Transfers leadership to the named node.
    Lead(String),
}

/// Cluster membership as reported by a leader.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MemberList<'a, T> {
    pub(crate) voters: &'a [T],
    /// Non-voting members.
    pub(crate) learners: &'a [T],
    /// Whether this configuration is uncommitted or transitional.
    pub(crate) changing: bool,
}

impl<T: AsRef<str>> MemberList<'_, T> {
    pub(crate) fn votes(&self, node: &str) -> bool {
        self.voters.iter().any(|voter| voter.as_ref() == node)
    }

    pub(crate) fn has(&self, node: &str) -> bool {
        self.votes(node) || self.learners.iter().any(|learner| learner.as_ref() == node)
    }
}

impl SystemRequest {
    /// Returns the requests needed for `change`, in order. Additions and removals form a single
    /// request, so that a system that supports both at once has no intermediate membership.
    pub(crate) fn of(change: &Change) -> Vec<SystemRequest> {
        let names = |one: &BTreeSet<String>, other: &BTreeSet<String>| {
            one.union(other).cloned().collect::<Vec<_>>()
        };
        let (add, remove) =
            (names(&change.add, &change.join), names(&change.remove, &change.leave));
        let members = (!add.is_empty() || !remove.is_empty())
            .then_some(SystemRequest::Members { add, remove });
        members.into_iter().chain(change.transfer.clone().map(SystemRequest::Lead)).collect()
    }

    /// Returns whether the leader's view shows the request as applied and final.
    pub(crate) fn holds<T: AsRef<str>>(&self, leader: &str, list: &MemberList<'_, T>) -> bool {
        match self {
            SystemRequest::Members { add, remove } => {
                let is_out = |node: &String| !list.has(node);
                !list.changing
                    && add.iter().all(|node| list.votes(node))
                    && remove.iter().all(is_out)
            }
            SystemRequest::Lead(node) => leader == node,
        }
    }

    /// Returns the part of the request that is not yet applied. A leader would refuse the whole
    /// request if it repeated an applied part.
    pub(crate) fn rest<T: AsRef<str>>(&self, list: &MemberList<'_, T>) -> SystemRequest {
        match self {
            SystemRequest::Members { add, remove } => SystemRequest::Members {
                add: add.iter().filter(|node| !list.votes(node)).cloned().collect(),
                remove: remove.iter().filter(|node| list.has(node)).cloned().collect(),
            },
            lead => lead.clone(),
        }
    }
}

impl Standing {
    pub(crate) fn members(&self) -> MemberList<'_, String> {
        MemberList { voters: &self.voters, learners: &self.learners, changing: self.changing }
    }
}

impl Membership {
    /// Sends each request needed for `change`, retrying each for up to `timeout`.
    pub(crate) async fn ask_system(&self, change: &Change, bound: Duration) -> Vec<Proof> {
        let mut proofs = Vec::new();
        for request in SystemRequest::of(change) {
            proofs.push(Proof::from(self.ask_until(&request, bound).await));
        }
        proofs
    }

    pub(crate) async fn ask_until(&self, request: &SystemRequest, bound: Duration) -> Answered {
        let began = Instant::now();
        let mut said = String::from(NO_LEADER);
        let mut ok = false;
        while !ok && began.elapsed() < bound {
            if let Some((leader, standing)) = self.newest_leader().await {
                if request.holds(&leader.id, &standing.members()) {
                    (ok, said) = (
                        true,
                        format!(
                            "the leader {} reports that the requested change is in effect",
                            leader.id
                        ),
                    );
                    break;
                }
                said = match self.ask_leader(&leader, &request.rest(&standing.members())).await {
                    Asked::Done => {
                        ok = true;
                        format!("{} carried out the request", leader.id)
                    }
                    Asked::NotYet(why) | Asked::Refused(why) => {
                        format!("{} refused the request: {why}", leader.id)
                    }
                    Asked::Unknown(why) => {
                        format!("{} did not confirm the request: {why}", leader.id)
                    }
                };
            }
            if !ok {
                tokio::time::sleep(PAUSE).await;
            }
        }
        Answered {
            ok,
            said,
            duration_us: u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX),
        }
    }

    async fn ask_leader(&self, leader: &Member, request: &SystemRequest) -> Asked {
        let system = self.cluster.system();
        match request {
            SystemRequest::Members { add, remove } if add.is_empty() && remove.is_empty() => {
                Asked::Unknown("a membership change is still in progress".into())
            }
            SystemRequest::Members { add, remove } => {
                let members = |names: &[String]| {
                    names.iter().map(|name| self.cluster.member(name).clone()).collect::<Vec<_>>()
                };
                let (add, remove) = (members(add), members(remove));
                twice(|| system.change_members(leader, &add, &remove)).await
            }
            SystemRequest::Lead(node) => system.transfer(leader, self.cluster.member(node)).await,
        }
    }

    /// Returns the self-declared leader with the highest term. A partitioned former leader may
    /// still claim leadership.
    pub(crate) async fn newest_leader(&self) -> Option<(Member, Standing)> {
        let cluster = &self.cluster;
        let mut newest: Option<(Member, Standing)> = None;
        for member in cluster.nodes().iter().filter(|member| cluster.is_running(&member.id)) {
            let Ok(Some(standing)) = cluster.system().standing(member).await else {
                continue;
            };
            let standing = with_names(standing, cluster.nodes());
            if standing.leads && newest.as_ref().is_none_or(|(_, known)| standing.term > known.term)
            {
                newest = Some((member.clone(), standing));
            }
        }
        newest
    }
}

/// Replaces the member addresses in `status` with node names.
fn with_names(standing: Standing, nodes: &[Member]) -> Standing {
    let name = |voter: String| {
        let found = nodes.iter().find(|node| node.address.to_string() == voter);
        found.map_or(voter, |node| node.id.clone())
    };
    Standing {
        voters: standing.voters.into_iter().map(name).collect(),
        learners: standing.learners.into_iter().map(name).collect(),
        ..standing
    }
}

/// Sends the same request twice concurrently, like an impatient client. The system must not start
/// the second change before the first is decided.
async fn twice<'a>(ask: impl Fn() -> Ask<'a, Asked>) -> Asked {
    match tokio::join!(ask(), ask()) {
        (Asked::Done, _) | (_, Asked::Done) => Asked::Done,
        (unknown @ Asked::Unknown(_), _) | (_, unknown @ Asked::Unknown(_)) => unknown,
        (refused, _) => refused,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(add: &[&str], remove: &[&str]) -> SystemRequest {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        SystemRequest::Members { add: names(add), remove: names(remove) }
    }

    const LIST: MemberList<'_, &str> =
        MemberList { voters: &["n1", "n3"], learners: &["n4"], changing: false };

    #[test]
    fn a_request_holds_when_a_leader_shows_it() {
        let holds = |request: SystemRequest| request.holds("n1", &LIST);
        assert!(holds(members(&[], &["n2"])) && !holds(members(&[], &["n3"])));
        assert!(holds(members(&["n3"], &[])) && !holds(members(&["n2"], &[])));
        assert!(holds(members(&["n3"], &["n2"])) && !holds(members(&["n3"], &["n1"])));
        assert!(
            holds(SystemRequest::Lead("n1".into())) && !holds(SystemRequest::Lead("n3".into()))
        );
        assert!(!holds(members(&["n4"], &[])), "it learns, and does not vote");
        assert!(!holds(members(&[], &["n4"])), "it is still served");
        let changing = MemberList { changing: true, ..LIST };
        assert!(!members(&["n3"], &[]).holds("n1", &changing), "it may still be taken back");
    }

    #[test]
    fn a_leader_is_asked_only_for_what_it_does_not_show() {
        assert_eq!(
            members(&["n3", "n4", "n5"], &["n1", "n2"]).rest(&LIST),
            members(&["n4", "n5"], &["n1"])
        );
        assert_eq!(members(&["n3"], &[]).rest(&LIST), members(&[], &[]));
    }

    #[tokio::test]
    async fn of_two_answers_the_one_that_binds_counts() {
        let (done, refused, unknown) =
            (Asked::Done, Asked::Refused("no".into()), Asked::Unknown("late".into()));
        for (one, other, expected) in [
            (&done, &refused, &done),
            (&refused, &done, &done),
            (&unknown, &done, &done),
            (&refused, &unknown, &unknown),
            (&refused, &refused, &refused),
        ] {
            let answers = std::cell::RefCell::new(vec![other.clone(), one.clone()]);
            let ask = || -> Ask<'_, Asked> {
                let answer = answers.borrow_mut().pop().expect("it is asked twice");
                Box::pin(async move { answer })
            };
            assert_eq!(twice(ask).await, *expected);
        }
    }

    #[test]
    fn a_change_is_as_many_requests_as_it_says() {
        assert!(SystemRequest::of(&Change::default()).is_empty());
        let change = Change {
            remove: BTreeSet::from(["n2".into()]),
            transfer: Some("n3".into()),
            ..Change::default()
        };
        assert_eq!(
            SystemRequest::of(&change),
            [members(&[], &["n2"]), SystemRequest::Lead("n3".into())]
        );
        let replaced = Change {
            remove: BTreeSet::from(["n2".into()]),
            join: BTreeSet::from(["n4".into()]),
            ..Change::default()
        };
        assert_eq!(SystemRequest::of(&replaced), [members(&["n4"], &["n2"])]);
    }

    #[test]
    fn who_told_no_name_yet_is_known_by_the_address() {
        let node = |id: &str, last| Member { id: id.into(), address: [10, 77, 0, last].into() };
        let standing = Standing {
            leads: true,
            term: 1,
            voters: vec!["n1".into(), "10.77.0.4".into()],
            learners: vec!["10.77.0.5".into()],
            changing: false,
        };
        let named = with_names(standing, &[node("n1", 1), node("n4", 4), node("n5", 5)]);
        assert_eq!(
            (named.voters, named.learners),
            (vec!["n1".into(), "n4".into()], vec!["n5".to_owned()])
        );
    }
}
