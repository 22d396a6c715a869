//! Matches file operations against fsync and crash point triggers.
//!
//! Peers repair the data that one node loses. Before a power failure of all nodes, each other node
//! is therefore blocked too when it reaches the same kind of file operation.

use std::path::Path;
use std::sync::{Arc, Mutex, Weak};

use squall_nemeses::disk::FileAction;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{TriggerPauseGuard, TriggerWatcher, TriggerWatcherState};
use crate::plan::schedule::trigger::{FaultTrigger, ObservedNodeEvent};
use crate::run::faults::triggers::crash_points::{
    CrashChoice, CrashPoint, CrashPointSelector, CrashRequest,
};

/// One sender for each blocked peer. Dropping a sender releases the peer.
type PeerReleases = Mutex<Vec<oneshot::Sender<()>>>;

/// The crash point at which a node is blocked. Dropping it releases the node's peers.
#[derive(Debug)]
pub(in crate::run::faults::triggers) struct HeldCrashPoint {
    pub(in crate::run::faults::triggers) point: CrashPoint,
    pub(in crate::run::faults::triggers) choice: CrashChoice,
    peers: Arc<PeerReleases>,
}

impl HeldCrashPoint {
    /// Returns how many nodes are blocked at this kind of file operation.
    pub(in crate::run::faults::triggers) fn n_blocked_nodes(&self) -> usize {
        1 + self.peers.lock().expect("no holder of this lock panics").len()
    }
}

/// Blocks the nodes that reach `site`, for as long as a [`HeldCrashPoint`] exists.
#[derive(Debug)]
pub(super) struct PeerGathering {
    site: String,
    peers: Weak<PeerReleases>,
}

impl PeerGathering {
    fn block_at(&self, point: &CrashPoint) -> Option<oneshot::Receiver<()>> {
        let peers = self.peers.upgrade().filter(|_| point.site == self.site)?;
        let (release, released) = oneshot::channel();
        peers.lock().expect("no holder of this lock panics").push(release);
        Some(released)
    }
}

impl TriggerWatcherState {
    /// Fires the first crash point trigger that chooses `point`, if any.
    fn fire_crash(&mut self, node: &str, point: CrashPoint) -> Option<oneshot::Receiver<()>> {
        self.waiting.retain(|waiting| !waiting.sender.is_closed());
        let (index, choice) = self.waiting.iter().enumerate().find_map(|(index, waiting)| {
            let request = (waiting.crash.as_ref())
                .filter(|it| it.nodes.is_empty() || it.nodes.iter().any(|name| name == node))?;
            Some((index, self.crash_points.choose(Instant::now(), &point, request)?))
        })?;
        let peers = Arc::default();
        if choice.hits_all {
            let site = point.site.clone();
            self.gathering = Some(PeerGathering { site, peers: Arc::downgrade(&peers) });
        }
        let held = HeldCrashPoint { point, choice, peers };
        self.waiting.remove(index).fire_for_file_operation(node, &self.leaders, Some(held))
    }
}

impl TriggerWatcher {
    /// Arms a crash point trigger, like [`TriggerWatcher::arm_trigger`].
    pub(in crate::run::faults::triggers) fn arm_crash(
        &self,
        request: CrashRequest,
    ) -> oneshot::Receiver<TriggerPauseGuard> {
        self.arm(FaultTrigger::CrashPoint {}, Some(request))
    }

    /// Calls `update` with the selector of crash points.
    pub(in crate::run::faults::triggers) fn update_crash_points(
        &self,
        update: impl FnOnce(&mut CrashPointSelector),
    ) {
        update(&mut self.lock().crash_points);
    }

    /// Handles a write, sync, rename or removal that a node is about to perform. If this returns a
    /// receiver, the caller must block the operation until the receiver completes.
    pub(crate) fn on_file_operation(
        &self,
        node: &str,
        action: FileAction,
        file: &Path,
    ) -> Option<oneshot::Receiver<()>> {
        let mut state = self.lock();
        let leader = state.leaders.first().filter(|_| state.leaders.len() == 1).cloned();
        let now = Instant::now();
        let point =
            state.crash_points.record_file_operation(now, (node, action, file), leader.as_deref());
        let gathered = state.gathering.as_ref().and_then(|gathering| gathering.block_at(&point));
        if let Some(released) = gathered.or_else(|| state.fire_crash(node, point)) {
            return Some(released);
        }
        let is_leader = state.leaders.contains(node);
        let waiting = state.take_trigger_fired_by_event(|when, _| {
            action == FileAction::Sync
                && when.matches_event(node, is_leader, ObservedNodeEvent::Syncs)
        })?;
        waiting.fire_for_file_operation(node, &state.leaders, None)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use oneshot::error::TryRecvError;

    use super::*;
    use crate::run::faults::triggers::crash_points::CrashReach;

    fn power_failure(reach: CrashReach, nodes: &[&str]) -> CrashRequest {
        let (armed_at, nodes) = (Instant::now(), nodes.iter().map(ToString::to_string).collect());
        let deadline = armed_at + Duration::from_secs(3_600);
        CrashRequest { cuts_power: true, reach, nodes, armed_at, deadline, sweep: None }
    }

    #[test]
    fn a_failure_of_all_nodes_blocks_the_peers_at_the_same_site_until_it_is_injected() {
        let watcher = TriggerWatcher::default();
        let sync = |node, file| watcher.on_file_operation(node, FileAction::Sync, Path::new(file));
        let mut fired = watcher.arm_crash(power_failure(CrashReach::All, &[]));
        assert!(sync("n1", "snap-1").is_some() && sync("n2", "log").is_none());
        let mut peer = sync("n2", "snap-2").unwrap();
        let hold = fired.try_recv().unwrap();
        assert_eq!(hold.point.as_ref().map(HeldCrashPoint::n_blocked_nodes), Some(2));
        assert_eq!(peer.try_recv(), Err(TryRecvError::Empty));
        drop(hold);
        assert_eq!(peer.try_recv(), Err(TryRecvError::Closed));
        assert!(sync("n3", "snap-1").is_none());
    }

    #[test]
    fn a_replayed_crash_of_one_node_blocks_only_that_node() {
        let watcher = TriggerWatcher::default();
        let sync = |node| watcher.on_file_operation(node, FileAction::Sync, Path::new("log"));
        let _fired = watcher.arm_crash(power_failure(CrashReach::Some, &["n2"]));
        assert_eq!(["n1", "n2", "n3"].map(|node| sync(node).is_some()), [false, true, false]);
    }
}
