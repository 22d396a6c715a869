//! Tells the clients what the faults are doing, so that the load can meet them.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use squall_nemeses::ResolvedFault;
use tokio::sync::{broadcast, watch};
use tokio::time::{Instant, sleep};

use super::recent_writes::RecentWrites;

/// Number of cues that a blocked client may fall behind before it misses the oldest.
const BACKLOG_MAX: usize = 64;

/// Time for the aimed requests to reach a node before its fault is healed.
const HEAL_NOTICE: Duration = Duration::from_millis(25);

/// Time for the aimed clients to open a transaction before a fault starts.
const FAULT_NOTICE: Duration = Duration::from_millis(4);

/// A fault usually takes effect within this time after its notice.
const INJECTION_TIME: Duration = Duration::from_millis(80);

/// How long the store must have accepted writes after a heal before a quiet period ends.
const QUIET_AFTER_HEAL: Duration = Duration::from_millis(150);

/// A quiet period ends this long after the heal at the latest.
const QUIET_AFTER_HEAL_MAX: Duration = Duration::from_secs(2);

/// A change of the faults that aimed clients react to.
#[derive(Debug, Clone)]
pub(crate) enum FaultCue {
    /// A fault has started. It has paused or cut off these nodes, which still accept requests.
    Injected(Arc<[String]>),
    /// These nodes are about to resume or reconnect.
    Returning(Arc<[String]>),
    /// A fault has been healed.
    Healed,
}

/// The channel from the fault engine to the clients.
pub(crate) struct FaultCues {
    sender: broadcast::Sender<FaultCue>,
    quiet: Mutex<QuietFaults>,
    /// The paused and cut-off nodes, once for each such fault.
    stranded: watch::Sender<Vec<String>>,
    /// When the latest fault was about to start, and its node if it has only one.
    notice: watch::Sender<Option<(Instant, Option<String>)>>,
}

#[derive(Default)]
struct QuietFaults {
    n_active: u32,
    healed_at: Option<Instant>,
}

impl Default for FaultCues {
    fn default() -> FaultCues {
        FaultCues {
            sender: broadcast::Sender::new(BACKLOG_MAX),
            quiet: Mutex::default(),
            stranded: watch::Sender::default(),
            notice: watch::Sender::default(),
        }
    }
}

impl FaultCues {
    pub(crate) fn subscribe(&self) -> broadcast::Receiver<FaultCue> {
        self.sender.subscribe()
    }

    fn lock_quiet(&self) -> MutexGuard<'_, QuietFaults> {
        self.quiet.lock().expect("no holder of this lock panics")
    }

    /// Wakes the aimed clients that rest, and gives their requests time to reach `node`.
    pub(super) async fn give_notice(&self, node: Option<String>) {
        let has_listeners = self.notice.receiver_count() > 0;
        self.notice.send_replace(Some((Instant::now(), node)));
        if has_listeners {
            sleep(FAULT_NOTICE).await;
        }
    }

    pub(crate) async fn wait_for_notice(&self) {
        let _ = self.notice.subscribe().changed().await;
    }

    /// Returns whether a fault may be about to hit `node`.
    pub(crate) fn is_fault_near(&self, node: &str) -> bool {
        self.notice.borrow().as_ref().is_some_and(|(at, target)| {
            at.elapsed() < INJECTION_TIME && target.as_ref().is_none_or(|it| it == node)
        })
    }

    /// Returns whether a fault is about to start, or has stranded a node within the last `period`.
    pub(crate) fn is_outage_beginning(&self, period: Duration) -> bool {
        let period = if self.stranded.borrow().is_empty() { INJECTION_TIME } else { period };
        self.notice.borrow().as_ref().is_some_and(|(at, _)| at.elapsed() < period)
    }

    pub(crate) fn is_stranded(&self, node: &str) -> bool {
        self.stranded.borrow().iter().any(|it| it == node)
    }

    // Sending fails if the run has no aimed clients, which is no error.
    pub(super) fn announce_injection(&self, stranded: Vec<String>, is_quiet: bool) {
        self.lock_quiet().n_active += u32::from(is_quiet);
        self.stranded.send_modify(|all| all.extend_from_slice(&stranded));
        let _ = self.sender.send(FaultCue::Injected(stranded.into()));
    }

    /// Gives the aimed clients time to send their requests to the nodes that a heal will bring back.
    pub(super) async fn announce_return(&self, stranded: Vec<String>) {
        for node in &stranded {
            self.stranded.send_modify(|all| drop(all.extract_if(.., |it| it == node).next()));
        }
        if !stranded.is_empty() && self.sender.send(FaultCue::Returning(stranded.into())).is_ok() {
            sleep(HEAL_NOTICE).await;
        }
    }

    pub(super) fn announce_heal(&self, was_quiet: bool) {
        if was_quiet {
            let mut quiet = self.lock_quiet();
            *quiet = QuietFaults { n_active: quiet.n_active - 1, healed_at: Some(Instant::now()) };
        }
        let _ = self.sender.send(FaultCue::Healed);
    }

    /// Returns whether the ordinary clients should send no writes now.
    pub(crate) fn is_quiet(&self, writes: &RecentWrites) -> bool {
        let quiet = self.lock_quiet();
        let is_settling = |healed_at: Instant| {
            healed_at.elapsed() < QUIET_AFTER_HEAL_MAX
                && writes.nodes_since(healed_at + QUIET_AFTER_HEAL).is_empty()
        };
        quiet.n_active > 0 || quiet.healed_at.is_some_and(is_settling)
    }
}

/// Returns the `members` that `fault` leaves running, but paused or unable to exchange messages with
/// a majority.
pub(in crate::run) fn stranded_nodes(fault: &ResolvedFault, members: &[String]) -> Vec<String> {
    let cuts = &fault.state.cuts;
    let is_cut_off = |node: &String| {
        let is_cut = |other: &&String| {
            cuts.iter().any(|(from, to)| [[from, to], [to, from]].contains(&[node, *other]))
        };
        let n_reached = members.len() - members.iter().filter(is_cut).count();
        // Neither of two nodes has a majority, so only the target counts.
        2 * n_reached <= members.len() && (fault.nodes.is_empty() || fault.nodes.contains(node))
    };
    let is_stranded = |node: &&String| fault.state.paused.contains(*node) || is_cut_off(node);
    members.iter().filter(is_stranded).cloned().collect()
}

#[cfg(test)]
mod tests {
    use squall_nemeses::{DesiredState, partition};
    use squall_workloads::{ClientFunction, ClientOperation, OperationArgument};

    use super::*;
    use crate::plan::node_names;

    #[test]
    fn a_node_is_stranded_if_it_is_paused_or_reaches_no_majority() {
        let stranded = |n_nodes: u32, state: &dyn Fn(&[String]) -> DesiredState| {
            let nodes = node_names(n_nodes);
            let fault = ResolvedFault { nodes: Vec::new(), key: None, state: state(&nodes) };
            stranded_nodes(&fault, &nodes).join(" ")
        };
        let cut = |cuts| DesiredState { cuts, ..DesiredState::default() };
        assert_eq!(stranded(5, &|nodes| cut(partition::halves(nodes))), "n1 n2");
        assert_eq!(stranded(3, &|nodes| cut(partition::one_way(&nodes[1..], nodes))), "n1");
        assert_eq!(stranded(3, &|nodes| cut(partition::bridge(nodes))), "");
        let paused = DesiredState { paused: ["n2".to_owned()].into(), ..DesiredState::default() };
        assert_eq!(stranded(3, &|_| paused.clone()), "n2");
        let down = DesiredState { down: ["n2".to_owned()].into(), ..DesiredState::default() };
        assert_eq!(stranded(3, &|_| down.clone()), "");
    }

    #[test]
    fn a_quiet_period_lasts_until_the_store_has_taken_writes_after_the_heal() {
        let (cues, writes) = (FaultCues::default(), RecentWrites::default());
        cues.announce_injection(Vec::new(), false);
        assert!(!cues.is_quiet(&writes));
        cues.announce_injection(Vec::new(), true);
        cues.announce_heal(false);
        assert!(cues.is_quiet(&writes));
        cues.announce_heal(true);
        assert!(cues.is_quiet(&writes));
        let write = ClientOperation::new(ClientFunction::Write, "k", OperationArgument::Value(1));
        writes.record("n1", Instant::now() + QUIET_AFTER_HEAL, &write.into());
        assert!(!cues.is_quiet(&writes));
    }
}
