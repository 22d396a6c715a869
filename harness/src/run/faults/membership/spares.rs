//! Membership changes for systems in which a node starts before it is added to the cluster.
//!
//! A spare node runs from when a fault adds it until the cluster confirms its removal. Stopping it
//! earlier would leave the cluster with a voter that is down.

use std::collections::BTreeSet;
use std::sync::MutexGuard;
use std::time::{Duration, Instant};

use anyhow::Result;
use squall_checker::sorting::{self, LightSort as _};
use squall_nemeses::{Answered, Change, Proof, State};

use super::Membership;
use crate::run::faults::mechanism::processes::kill;
use crate::systems::Member;

/// Time a removed node gets to exit on its own before it is killed.
const EXIT_BOUND: Duration = Duration::from_secs(2);

impl Membership {
    /// Returns the stopped spare nodes that no fault is using, those that never ran first.
    pub(in crate::run::faults) fn free_spares(&self, now: &State) -> Vec<String> {
        let is_free = |spare: &&Member| {
            let claimed = [&now.joined, &now.down, &now.paused];
            !self.cluster.is_running(&spare.id)
                && claimed.iter().all(|nodes| !nodes.contains(&spare.id))
        };
        let mut free: Vec<String> =
            self.cluster.spares().iter().filter(is_free).map(|spare| spare.id.clone()).collect();
        free.light_sort_by_key(|spare| self.cluster.has_run(spare));
        free
    }

    /// Removes from `change` the restarts of removed members, which rejoin without data, and of
    /// spare nodes that are already running or no longer needed. A leaving spare is still
    /// restarted: it may be a voter whom the others need to commit its removal.
    pub(in crate::run::faults) fn without_departed(
        &self,
        mut change: Change,
        after: &State,
    ) -> Change {
        let kill = &change.kill;
        change.restart.retain(|node| {
            let will_run = self.cluster.is_running(node) && !kill.contains(node);
            let may_vote = after.joined.contains(node) || self.staying().contains(node);
            let is_wanted = !self.cluster.is_spare(node) || (may_vote && !will_run);
            is_wanted && !self.cluster.record(node, |node| node.is_out())
        });
        change
    }

    /// Applies `change`, starting nodes before they are added and stopping them after removal.
    pub(super) async fn move_started(
        &self,
        change: &Change,
        bound: Duration,
    ) -> Result<Vec<Proof>> {
        for node in &change.leave {
            self.cluster.expect_departure(node, true);
        }
        let newcomers: BTreeSet<&String> =
            sorting::set(change.join.iter().filter(|node| !self.cluster.has_run(node)));
        self.start_spares(&change.join).await?;
        let mut proofs = self.ask_system(change, bound).await;
        if proofs.iter().any(|proof| !proof.ok) {
            return Ok(proofs);
        }
        for node in &change.join {
            let is_new = newcomers.contains(node);
            let how =
                if is_new { "joined for the first time" } else { "rejoined with its old data" };
            proofs.push(Proof::from(self.see_serving(node, how, bound).await));
        }
        for node in &change.leave {
            proofs.extend(self.stop_gone(node).await?);
        }
        Ok(proofs)
    }

    async fn start_spares(&self, nodes: &BTreeSet<String>) -> Result<()> {
        for node in nodes.iter().filter(|node| !self.cluster.is_running(node)) {
            self.cluster.start(node).await?;
        }
        self.staying().extend(nodes.iter().cloned());
        Ok(())
    }

    fn staying(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.staying.lock().expect("no holder of this lock panics")
    }

    pub(super) async fn see_serving(&self, node: &str, how: &str, bound: Duration) -> Answered {
        let began = Instant::now();
        let (ok, said) = match self.cluster.ask_ready(node, bound).await {
            Ok(_) => (true, format!("{node} {how}, and is now a voter and serves requests")),
            Err(why) => (
                false,
                format!("{node} was added to the cluster but does not serve requests: {why}"),
            ),
        };
        Answered { ok, said, duration_us: micros(began.elapsed()) }
    }

    /// Waits for a removed node to exit, and kills it if it does not.
    pub(super) async fn see_gone(&self, node: &str) -> Result<Option<Proof>> {
        let began = Instant::now();
        if self.cluster.wait_gone(node, EXIT_BOUND).await.is_err() {
            return self.stop_gone(node).await;
        }
        Ok(Some(Proof::from(Answered {
            ok: true,
            said: format!(
                "{node} was removed from the cluster, and {}",
                self.cluster.how_it_ended(node)
            ),
            duration_us: micros(began.elapsed()),
        })))
    }

    /// Kills a removed node. Returns `None` if the node is not running.
    pub(super) async fn stop_gone(&self, node: &str) -> Result<Option<Proof>> {
        // Keep faults from killing or starting the node meanwhile.
        let _world = self.world.lock().await;
        self.staying().remove(node);
        match kill(&self.cluster, node, true).await {
            // The node exited on its own before the signal arrived.
            Err(_) if !self.cluster.is_running(node) => Ok(None),
            stopped => stopped,
        }
    }
}

pub(super) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
