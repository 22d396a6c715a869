//! Starts, stops and removes the nodes of a [stepwise](super::stepwise) change.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use squall_nemeses::disk::DiskFaultState;
use squall_nemeses::{AdminRequestResult, ProbeEvidence};
use tokio::time::Instant;

use super::MembershipInjector;
use super::spares::saturating_micros;
use crate::run::faults::mechanism::processes::kill_node;
use crate::run::recovery::wait_while;
use crate::stores::{AdminRequestOutcome, Member};

pub(super) fn request_evidence(ok: bool, said: String, began: Instant) -> ProbeEvidence {
    AdminRequestResult { ok, said, duration_us: saturating_micros(began.elapsed()) }.into()
}

impl MembershipInjector {
    /// Starts a node, unless a fault keeps it down. With `members_to_join`, it starts without data,
    /// like a new machine. No fault can start or kill the node meanwhile.
    pub(super) async fn start_node(
        &self,
        node: &str,
        members_to_join: Option<&BTreeSet<String>>,
    ) -> Result<AdminRequestOutcome> {
        let active_faults = self.active_faults.lock().await;
        let faults = active_faults.desired();
        if faults.down.contains(node) || faults.paused.contains(node) {
            return Ok(AdminRequestOutcome::Unknown(format!("another fault keeps {node} down")));
        }
        // Two faults may be adding the same node back.
        let may_erase = self.cluster.with_state(node, |it| it.is_removed());
        if may_erase && let Some(names) = members_to_join {
            let mut members = self.cluster.nodes().to_vec();
            members.retain(|it| it.id == node || names.contains(&it.id));
            kill_node(&self.cluster, node, true).await?;
            self.cluster.with_state(node, |node| node.begin_join(members));
            self.activity.leaving_nodes().remove(node);
            crate::host::sandbox::scratch::clear_node_dirs(node)?;
        }
        if !self.cluster.is_running(node) {
            self.cluster.start(node).await?;
        }
        Ok(AdminRequestOutcome::Done)
    }

    /// Records that `node` has joined, so that from now on it may exit only because of a fault.
    /// Locks the active faults, because one of them may be about to kill it.
    pub(super) async fn record_joined(&self, node: &str) {
        let active_faults = self.active_faults.lock().await;
        let disk_fault = active_faults.desired().disks.get(node).cloned();
        self.cluster
            .mark_joined(node, disk_fault.as_ref().is_some_and(DiskFaultState::may_crash_node));
    }

    /// Keeps reads away from a node that leaves, unless the store claims that they are safe.
    pub(super) fn withhold_reads_from(&self, node: &str) {
        if self.rules.uses_commands && !self.rules.keeps_removed_nodes {
            self.activity.leaving_nodes().insert(node.to_owned());
        }
    }

    pub(super) fn may_have_applied(&self, outcome: &AdminRequestOutcome) -> bool {
        self.rules.uses_commands
            || matches!(outcome, AdminRequestOutcome::Done | AdminRequestOutcome::Unknown(_))
    }

    /// Asks `leader` to remove `node`. A removed node may exit by itself, so from now on its exit is
    /// not a crash, unless the request definitely failed. Even a success may be rolled back.
    pub(super) async fn request_removal(&self, leader: &Member, node: &str) -> AdminRequestOutcome {
        let cluster = &self.cluster;
        let was_uncertain = cluster.with_state(node, |it| it.is_removal_uncertain());
        cluster.with_state(node, |it| it.mark_removal_uncertain());
        cluster.expect_departure(node, true);
        let member = std::slice::from_ref(cluster.member(node));
        let outcome = cluster.system().membership().change_members(leader, &[], member).await;
        if !was_uncertain && !self.may_have_applied(&outcome) {
            cluster.mark_membership_change_finished(node);
        }
        outcome
    }

    /// Gives the removed `nodes` one `timeout` together to exit, and kills those that do not.
    pub(super) async fn stop_removed_nodes(
        &self,
        nodes: &[String],
        timeout: Duration,
    ) -> Result<Vec<ProbeEvidence>> {
        let began = Instant::now();
        wait_while(began + timeout, || nodes.iter().any(|it| self.cluster.is_running(it))).await;
        let mut proofs = Vec::new();
        for node in nodes {
            proofs.push(self.kill_removed_node(node).await?.unwrap_or_else(|| {
                let exit = self.cluster.exit_description(node);
                request_evidence(
                    true,
                    format!("{node} was removed from the cluster, and {exit}"),
                    began,
                )
            }));
        }
        Ok(proofs)
    }
}
