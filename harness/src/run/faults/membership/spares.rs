//! Nodes that run before they join the cluster and after they left it.
//!
//! A spare node runs only while a fault wants it to be a member, and until the cluster shows that
//! it is none any more: a voter that is stopped is a node that is down.

use std::collections::BTreeSet;
use std::sync::MutexGuard;
use std::time::{Duration, Instant};

use anyhow::Result;
use squall_checker::sorting::{self, LightSort as _};
use squall_nemeses::{Answered, Change, Proof, State};

use super::Membership;
use crate::run::faults::mechanism::processes::kill;
use crate::systems::Member;

/// How long a node that was taken out may take to end by itself, where such nodes do; then it is
/// killed.
const EXIT_BOUND: Duration = Duration::from_secs(2);

impl Membership {
    /// The spare nodes that a fault can take now: they do not run, no fault has to do with them,
    /// and who never ran comes first.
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

    /// A change without restarts of nodes that are to run no more, or run already: of spare ones,
    /// and of members that are out and come back with nothing. A spare node that is to leave may still
    /// vote, and the others may need it to let it go.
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

    /// Members that run before they are asked in, and after they are out.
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

    /// Sees the process of a node end that ran and is no member any more, and ends it if it does
    /// not.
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

    /// Ends the process of a node that is no member any more. `None` if it has none.
    pub(super) async fn stop_gone(&self, node: &str) -> Result<Option<Proof>> {
        // No fault kills or starts it meanwhile.
        let _world = self.world.lock().await;
        self.staying().remove(node);
        match kill(&self.cluster, node, true).await {
            // It ended by itself between the look and the signal.
            Err(_) if !self.cluster.is_running(node) => Ok(None),
            stopped => stopped,
        }
    }
}

pub(super) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
