//! Stops starting nodes at each crash point of their start in turn.
//!
//! A start that is cut short has to redo its migration. Each start is therefore crashed at the first
//! point that has not had such a crash, until one gets through.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::oneshot::Receiver;
use tokio::time::{Instant, sleep};

use super::crash_points::{CrashReach, CrashRequest};
use super::watcher::TriggerPauseGuard;
use super::{FaultTriggers, FiredTrigger};

/// The first operations at a site are separate points. The second write leaves half of a file.
const POINTS_PER_SITE: u32 = 2;

/// A start lasts until this long after the nodes are ready, as a store may migrate in the background.
const READY_GRACE: Duration = Duration::from_millis(250);

/// How long a node is held at its point while its peers get to theirs.
const PEER_WAIT: Duration = Duration::from_millis(750);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The crash points of one node's start.
#[derive(Debug, Default)]
pub(crate) struct StartSweep {
    /// The number of operations at each site in the current start.
    counts: BTreeMap<String, u32>,
    /// The site and the count of each crash so far, and whether it cut the power.
    tried: BTreeSet<(String, u32, bool)>,
}

impl StartSweep {
    /// Counts an operation at `site`, and returns whether the node is to crash before it.
    pub(super) fn chooses(&mut self, site: &str, cuts_power: bool) -> bool {
        let count = self.counts.entry(site.to_owned()).or_default();
        *count += 1;
        *count <= POINTS_PER_SITE && self.tried.insert((site.to_owned(), *count, cuts_power))
    }
}

/// The sweep of each node, by name.
pub(in crate::run::faults) type StartSweeps = BTreeMap<String, Arc<Mutex<StartSweep>>>;

impl FaultTriggers {
    /// Runs `start`, and returns the nodes that are then held at an untried point. They get no more
    /// time than `limit` for it.
    pub(in crate::run::faults) async fn hold_starting_nodes(
        &self,
        (sweeps, cuts_power): (&StartSweeps, bool),
        start: impl Future<Output = anyhow::Result<()>>,
        limit: Duration,
    ) -> anyhow::Result<Vec<FiredTrigger>> {
        let arm = |(node, sweep): (&String, &Arc<Mutex<StartSweep>>)| {
            sweep.lock().expect("no holder of this lock panics").counts.clear();
            let (nodes, sweep, now) = (vec![node.clone()], Some(Arc::clone(sweep)), Instant::now());
            let reach = CrashReach::Some;
            let request =
                CrashRequest { cuts_power, reach, nodes, armed_at: now, deadline: now, sweep };
            self.watch.arm_crash(request)
        };
        let mut armed: Vec<Receiver<TriggerPauseGuard>> = sweeps.iter().map(arm).collect();
        start.await?;
        let mut held: Vec<TriggerPauseGuard> = Vec::new();
        let gathered = async {
            while held.len() < armed.len() && held.iter().all(|it| it.since.elapsed() < PEER_WAIT) {
                sleep(POLL_INTERVAL).await;
                held.extend(armed.iter_mut().filter_map(|it| it.try_recv().ok()));
            }
        };
        let ready = async {
            for node in sweeps.keys() {
                let _ = self.cluster.poll_until_ready(node, limit).await;
            }
            sleep(READY_GRACE).await;
        };
        tokio::select! {
            () = gathered => {}
            () = ready => {}
        }
        let fire = |hold: TriggerPauseGuard| FiredTrigger {
            description: hold
                .point
                .iter()
                .map(|it| format!("{} in the first start", it.point.site))
                .collect(),
            since: hold.since,
            node: Some(hold.node.clone()),
            leader: None,
            hold: Some(hold),
        };
        Ok(held.into_iter().map(fire).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_start_gets_one_point_further_for_each_kind_of_crash() {
        let start = ["write of a", "write of a", "write of a", "sync of a", "rename to b"];
        let mut sweep = StartSweep::default();
        let crashes = (0..10).map(|round| {
            sweep.counts.clear();
            start.iter().position(|site| sweep.chooses(site, round % 2 == 0))
        });
        let expected =
            [Some(0), Some(1), Some(3), Some(4), None].into_iter().flat_map(|it| [it; 2]);
        assert_eq!(crashes.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
    }
}
