//! Membership changes for systems that change several members in one request.
//!
//! A spare node runs from when a fault adds it until the cluster confirms its removal. Stopping it
//! earlier would leave the cluster with a voter that is down.

use std::collections::BTreeSet;
use std::sync::MutexGuard;
use std::time::{Duration, Instant};

use anyhow::Result;
use squall_checker::sorting::{self, LightSort as _};
use squall_nemeses::{AdminRequestResult, DesiredState, ProbeEvidence, StateTransition};

use super::MembershipInjector;
use crate::run::faults::mechanism::processes::kill_node;
use crate::stores::Member;

impl MembershipInjector {
    /// Returns the spare nodes that could join the cluster: those that are stopped and not used by
    /// any fault. Spares that have never run come first.
    pub(in crate::run::faults) fn available_spare_nodes(
        &self,
        desired: &DesiredState,
    ) -> Vec<String> {
        let is_free = |spare: &&Member| {
            let claimed = [&desired.joined, &desired.down, &desired.paused];
            !self.cluster.is_running(&spare.id)
                && claimed.iter().all(|nodes| !nodes.contains(&spare.id))
        };
        let mut free: Vec<String> =
            self.cluster.spares().iter().filter(is_free).map(|spare| spare.id.clone()).collect();
        free.light_sort_by_key(|spare| self.cluster.has_run(spare));
        free
    }

    /// Returns `change` without the restarts of nodes that should not be started:
    ///
    /// - members that may have been removed, unless the store claims to survive that;
    /// - spare nodes that are already running, or that are no longer needed.
    ///
    /// A spare that is about to leave is still restarted, because its vote may be needed to commit
    /// its own removal.
    pub(in crate::run::faults) fn drop_unneeded_restarts(
        &self,
        mut change: StateTransition,
        state_after: &DesiredState,
    ) -> StateTransition {
        let kill = &change.kill;
        change.restart.retain(|node| {
            let will_run = self.cluster.is_running(node) && !kill.contains(node);
            let may_vote =
                state_after.joined.contains(node) || self.lock_active_spares().contains(node);
            let is_wanted = !self.cluster.is_spare(node) || (may_vote && !will_run);
            let is_leaving = state_after.removed.contains(node);
            let may_be_gone = self
                .cluster
                .with_state(node, |it| it.is_removed() || is_leaving && it.is_removal_uncertain());
            is_wanted && (!may_be_gone || is_leaving && self.rules.keeps_removed_nodes)
        });
        change
    }

    /// Applies `change` in a system where a node must be running before it can join. Joining nodes
    /// are started and then added; leaving nodes are removed and then stopped.
    pub(super) async fn start_nodes_then_change_members(
        &self,
        change: &StateTransition,
        timeout: Duration,
    ) -> Result<Vec<ProbeEvidence>> {
        for node in &change.leave {
            self.cluster.expect_departure(node, true);
        }
        let newcomers: BTreeSet<&String> =
            sorting::collect_set(change.join.iter().filter(|node| !self.cluster.has_run(node)));
        self.start_spares(&change.join).await?;
        let mut proofs = self.send_requests(change, timeout).await;
        if proofs.iter().any(|proof| !proof.ok) {
            return Ok(proofs);
        }
        for node in &change.join {
            let is_new = newcomers.contains(node);
            let how =
                if is_new { "joined for the first time" } else { "rejoined with its old data" };
            proofs.push(ProbeEvidence::from(self.wait_until_serving(node, how, timeout).await));
        }
        for node in &change.leave {
            proofs.extend(self.kill_removed_node(node).await?);
        }
        Ok(proofs)
    }

    async fn start_spares(&self, nodes: &BTreeSet<String>) -> Result<()> {
        for node in nodes.iter().filter(|node| !self.cluster.is_running(node)) {
            self.cluster.start(node).await?;
        }
        self.lock_active_spares().extend(nodes.iter().cloned());
        Ok(())
    }

    fn lock_active_spares(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.active_spares.lock().expect("no holder of this lock panics")
    }

    async fn wait_until_serving(
        &self,
        node: &str,
        join_description: &str,
        timeout: Duration,
    ) -> AdminRequestResult {
        let began = Instant::now();
        let (ok, message) = match self.cluster.poll_until_ready(node, timeout).await {
            Ok(_) => {
                (true, format!("{node} {join_description}, and is now a voter and serves requests"))
            }
            Err(why) => (
                false,
                format!("{node} was added to the cluster but does not serve requests: {why}"),
            ),
        };
        AdminRequestResult { ok, said: message, duration_us: saturating_micros(began.elapsed()) }
    }

    /// Kills a removed node. Returns `None` if the node is not running.
    pub(super) async fn kill_removed_node(&self, node: &str) -> Result<Option<ProbeEvidence>> {
        // Keep faults from killing or starting the node meanwhile.
        let _world = self.active_faults.lock().await;
        self.lock_active_spares().remove(node);
        match kill_node(&self.cluster, node, true).await {
            // The node exited on its own before the signal arrived.
            Err(_) if !self.cluster.is_running(node) => Ok(None),
            stopped => stopped,
        }
    }
}

pub(super) fn saturating_micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
