//! The `secede` fault: asks a partitioned leader to remove the other members.
//!
//! A correct store cannot commit the change during the partition. When the node returns, the store
//! either rolls the change back or commits it with a majority. A store that uses the new
//! configuration too early, or keeps a rolled-back one, splits into two clusters. The second bug
//! shows only when the node becomes leader again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use squall_nemeses::StateTransition;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::MembershipInjector;
use super::requests::{INJECT_TIMEOUT, SystemRequest};
use crate::stores::{AdminRequestOutcome, JoinMode, Member};

/// How long the next removal waits for the response to the one before.
const RESPONSE_WAIT: Duration = Duration::from_millis(60);

/// A removal request that was sent to a partitioned leader.
pub(in crate::run::faults) struct SecessionRequest {
    leader: String,
    /// Members that the leader was asked to remove.
    others: BTreeSet<String>,
    /// The request's task, aborted when this value is dropped.
    request: JoinSet<AdminRequestOutcome>,
}

impl MembershipInjector {
    /// Asks a partitioned `leader` to remove the other members from the cluster. The request is
    /// sent once and not awaited, because that leader will soon step down.
    pub(in crate::run::faults) fn request_secession(
        self: &Arc<Self>,
        leader: &str,
    ) -> SecessionRequest {
        let joining = self.cluster.system().membership().joining();
        let others = self.cluster.members().iter().filter(|member| member.id != leader);
        let others: Vec<Member> = others.cloned().collect();
        // The request may take effect at any later time, so recheck these nodes after the fault
        // phase.
        others.iter().for_each(|other| {
            self.cluster.with_state(&other.id, |node| node.mark_membership_change_requested())
        });
        let names = others.iter().map(|other| other.id.clone()).collect();
        let (membership, target) = (Arc::clone(self), self.cluster.member(leader).clone());
        let mut request = JoinSet::new();
        request.spawn(async move {
            match joining {
                JoinMode::Announced => membership.request_removals(target, others).await,
                JoinMode::Started => {
                    membership
                        .cluster
                        .system()
                        .membership()
                        .change_members(&target, &[], &others)
                        .await
                }
            }
        });
        SecessionRequest { leader: leader.to_owned(), others: names, request }
    }

    /// Asks `leader` to remove one node after another, without waiting long for its responses. The
    /// result is a refusal only if none of the removals can have begun.
    async fn request_removals(
        self: Arc<Self>,
        leader: Member,
        nodes: Vec<Member>,
    ) -> AdminRequestOutcome {
        let mut requests = JoinSet::new();
        let mut outcomes = Vec::new();
        for node in nodes {
            let (injector, leader) = (Arc::clone(&self), leader.clone());
            requests.spawn(async move { injector.request_removal(&leader, &node.id).await });
            if let Ok(Some(Ok(outcome))) = timeout(RESPONSE_WAIT, requests.join_next()).await {
                outcomes.push(outcome);
            }
        }
        outcomes.extend(requests.join_all().await);
        let may_have_begun = outcomes.iter().any(|it| self.may_have_applied(it));
        match outcomes.into_iter().find(|it| *it != AdminRequestOutcome::Done) {
            Some(AdminRequestOutcome::NotYet(why) | AdminRequestOutcome::Refused(why))
                if may_have_begun =>
            {
                AdminRequestOutcome::Unknown(why)
            }
            failure => failure.unwrap_or(AdminRequestOutcome::Done),
        }
    }

    /// Heals a `secede` fault: adds the removed members back, and returns leadership to the node
    /// that was asked to remove them. Returns a message that says how that node responded, and
    /// whether it is the leader again.
    ///
    /// # Errors
    /// If a process cannot be started or stopped.
    pub(in crate::run::faults) async fn undo_secession(
        &self,
        secession: SecessionRequest,
    ) -> Result<String> {
        let SecessionRequest { leader, mut others, mut request } = secession;
        let answer = match request.join_next().await.transpose()? {
            Some(AdminRequestOutcome::Done) => "carried out the membership change".to_owned(),
            Some(AdminRequestOutcome::NotYet(why) | AdminRequestOutcome::Refused(why)) => {
                format!("refused the membership change: {why}")
            }
            Some(AdminRequestOutcome::Unknown(why)) => {
                format!("did not confirm the membership change: {why}")
            }
            None => "was not sent the membership change".to_owned(),
        };
        let removed = self.active_faults.lock().await.desired().removed;
        others.retain(|other| !removed.contains(other));
        self.restore_membership(&StateTransition { add: others, ..StateTransition::default() })
            .await?;
        if !self.rules.can_transfer {
            return Ok(format!("{leader} {answer}"));
        }
        let led = self
            .retry_request(&SystemRequest::TransferLeadership(leader.clone()), INJECT_TIMEOUT)
            .await;
        let leads = if led.ok { "is the leader again" } else { "did not become the leader again" };
        Ok(format!("{leader} {answer}; it {leads}"))
    }
}
