//! Trace gates: a node sends each batch of trace lines over a socket and blocks until the harness
//! acknowledges it.
//!
//! Squall's own nodes send their trace before writing their log or sending any message. Delaying
//! the acknowledgement therefore holds a node exactly at an event: elected but not yet announced,
//! or appended but not yet synced. Nodes have a gate only if the schedule has triggers.
//!
//! The protocol is that of `node/src/driver/gate.rs`: a four-byte length and the lines,
//! acknowledged by one byte.

mod file_operations;

use std::collections::BTreeSet;
use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result};
use squall_nemeses::receipt::HeldPacket;
use squall_nemeses::switch::ReleaseReport;
use squall_record::trace::quorum::QuorumEvent;
use squall_record::trace::raft::{RaftEvent, TraceRole};
use squall_record::trace::{NodeTraceEvent, TraceEntry, sniff_kind};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::oneshot;
use tokio::time::Instant;

pub(super) use self::file_operations::HeldCrashPoint;
use self::file_operations::PeerGathering;
use super::crash_points::{CrashPointSelector, CrashRequest};
use crate::plan::schedule::packet::ObservedPacket;
use crate::plan::schedule::trigger::{FaultTrigger, ObservedNodeEvent};
use crate::support::tasks;

/// Name of the Unix socket on which a node reports its trace events and waits for permission to
/// continue. It is relative to the node's working directory, because an absolute path might not fit
/// in a socket address.
pub(crate) const GATE_SOCKET: &str = "gate";

/// Longest time a node is held. If injecting the fault takes longer, the node continues.
pub(crate) const HOLD_TIMEOUT: Duration = Duration::from_secs(5);
/// Size limit for one batch of trace lines from a node. Real batches are smaller: they cover at
/// most 64 messages with a few log entries each.
const BATCH_BYTES_MAX: u32 = 64 << 20;

/// The kinds of trace lines that can fire a trigger. Other lines need not be parsed.
pub(super) const TRIGGER_KINDS: [&str; 3] = ["role", "append", "assign"];

/// Matches node, disk and packet events against the triggers that wait for them.
#[derive(Debug, Default)]
pub(crate) struct TriggerWatcher {
    state: Mutex<TriggerWatcherState>,
}

#[derive(Debug, Default)]
struct TriggerWatcherState {
    waiting: Vec<PendingTrigger>,
    leaders: BTreeSet<String>,
    crash_points: CrashPointSelector,
    gathering: Option<PeerGathering>,
}

impl TriggerWatcherState {
    fn update_leaders(&mut self, node: &str, event: ObservedNodeEvent) {
        match event {
            ObservedNodeEvent::Leads => drop(self.leaders.insert(node.to_owned())),
            ObservedNodeEvent::Follows => drop(self.leaders.remove(node)),
            ObservedNodeEvent::Appends | ObservedNodeEvent::Syncs => {}
        }
    }

    /// Removes and returns the trigger that an event fires, if any. A trigger fires on its nth
    /// matching event, so the event is counted for each matching trigger until one fires.
    fn take_trigger_fired_by_event(
        &mut self,
        matches_event: impl Fn(&FaultTrigger, &BTreeSet<String>) -> bool,
    ) -> Option<PendingTrigger> {
        // Drop triggers whose receiver is gone.
        self.waiting.retain(|waiting| !waiting.sender.is_closed());
        let leaders = &self.leaders;
        let due = self.waiting.iter_mut().position(|waiting| {
            let matches_event = matches_event(&waiting.when, leaders);
            waiting.n_seen += u64::from(matches_event);
            matches_event && waiting.n_seen == waiting.when.occurrence_number()
        })?;
        Some(self.waiting.swap_remove(due))
    }
}

#[derive(Debug)]
struct PendingTrigger {
    when: FaultTrigger,
    /// Set for a crash point trigger.
    crash: Option<CrashRequest>,
    n_seen: u64,
    sender: oneshot::Sender<TriggerPauseGuard>,
}

impl PendingTrigger {
    /// Fires the trigger. The node or packet must be held until the returned receiver completes.
    fn fire_for_event_or_packet(
        self,
        node: &str,
        leaders: &BTreeSet<String>,
        packet: Option<WithheldPacket>,
    ) -> Option<oneshot::Receiver<()>> {
        self.send_guard_to_fault_injector(node, leaders, packet, None)
    }

    /// Fires the trigger because of a file operation, which the caller must block until the
    /// returned receiver completes. For a crash point trigger, `crash_point` describes the
    /// operation.
    fn fire_for_file_operation(
        self,
        node: &str,
        leaders: &BTreeSet<String>,
        crash_point: Option<HeldCrashPoint>,
    ) -> Option<oneshot::Receiver<()>> {
        self.send_guard_to_fault_injector(node, leaders, None, crash_point)
    }

    fn send_guard_to_fault_injector(
        self,
        node: &str,
        leaders: &BTreeSet<String>,
        packet: Option<WithheldPacket>,
        crash_point: Option<HeldCrashPoint>,
    ) -> Option<oneshot::Receiver<()>> {
        let (release, released) = oneshot::channel();
        let leader = match leaders.contains(node) {
            true => Some(node.to_owned()),
            // A deposed leader may still claim leadership, so trust only a sole claimant.
            false => leaders.first().filter(|_| leaders.len() == 1).cloned(),
        };
        let (node, since) = (node.to_owned(), Instant::now());
        let hold = TriggerPauseGuard { node, leader, since, packet, point: crash_point, release };
        self.sender.send(hold).ok().map(|()| released)
    }
}

/// A guard that keeps a node blocked, or a packet undelivered, while a triggered fault is injected.
/// It releases them when dropped, or after [`HOLD_TIMEOUT`].
#[derive(Debug)]
pub(crate) struct TriggerPauseGuard {
    /// The node that is paused. For a held-back packet, it is the sending node, or the receiving
    /// node if a client sent the packet.
    pub(crate) node: String,
    /// Best guess at the current leader. It is `node` if that claims to be leader. Otherwise it is
    /// set only if exactly one other node does.
    pub(crate) leader: Option<String>,
    /// Time at which the hold began.
    pub(crate) since: Instant,
    pub(crate) packet: Option<WithheldPacket>,
    /// The file operation at which the node is blocked. Set only for crash point triggers.
    pub(super) point: Option<HeldCrashPoint>,
    /// Dropping this sender releases the node or packet.
    release: oneshot::Sender<()>,
}

/// A packet that is held before it enters its link.
#[derive(Debug)]
pub(crate) struct WithheldPacket {
    /// The packet's sender, receiver and size, which are recorded with the injected fault.
    pub(crate) description: HeldPacket,
    /// Receives a report after the packet is released, which says whether it passed or was dropped.
    fate: oneshot::Receiver<ReleaseReport>,
}

/// Channels for a packet that a trigger holds back. The receiver signals when to release it, and
/// the sender reports what then happened to it.
pub(crate) type WithheldPacketChannels = (oneshot::Receiver<()>, oneshot::Sender<ReleaseReport>);

impl TriggerPauseGuard {
    /// Returns whether the node or packet has not yet been released by a timeout.
    pub(crate) fn is_still_paused(&self) -> bool {
        !self.release.is_closed()
    }

    /// Lets the node or packet continue. For a packet, returns a report of whether it then passed
    /// or was dropped.
    pub(crate) async fn resume(self) -> Option<ReleaseReport> {
        drop(self.release);
        let fate = self.packet?.fate;
        tokio::time::timeout(HOLD_TIMEOUT, fate).await.ok()?.ok()
    }
}

impl TriggerWatcher {
    /// Arms `trigger`. When it fires, the returned receiver gets a guard that keeps the node or
    /// packet paused.
    pub(crate) fn arm_trigger(
        &self,
        trigger: &FaultTrigger,
    ) -> oneshot::Receiver<TriggerPauseGuard> {
        self.arm(trigger.clone(), None)
    }

    fn arm(
        &self,
        when: FaultTrigger,
        crash: Option<CrashRequest>,
    ) -> oneshot::Receiver<TriggerPauseGuard> {
        let (sender, receiver) = oneshot::channel();
        self.lock().waiting.push(PendingTrigger { when, crash, n_seen: 0, sender });
        receiver
    }

    /// Sets the leaders found by polling, for systems whose traces do not report them.
    pub(crate) fn set_leaders(&self, leaders: BTreeSet<String>) {
        self.lock().leaders = leaders;
    }

    /// Returns whether any trigger is waiting for an event.
    pub(crate) fn has_pending_triggers(&self) -> bool {
        let mut state = self.lock();
        state.waiting.retain(|waiting| !waiting.sender.is_closed());
        !state.waiting.is_empty()
    }

    /// Records a node's event without firing triggers.
    fn record_event(&self, node: &str, event: ObservedNodeEvent) {
        self.lock().update_leaders(node, event);
    }

    /// Matches an event from a node's trace against the waiting triggers. If one fires, the caller
    /// must keep the node blocked until the returned receiver completes.
    pub(crate) fn on_node_event(
        &self,
        node: &str,
        event: ObservedNodeEvent,
    ) -> Option<oneshot::Receiver<()>> {
        let mut state = self.lock();
        state.update_leaders(node, event);
        let is_leader = state.leaders.contains(node);
        let waiting = state
            .take_trigger_fired_by_event(|when, _| when.matches_event(node, is_leader, event))?;
        waiting.fire_for_event_or_packet(node, &state.leaders, None)
    }

    /// Handles a packet that is about to enter a link. If it fires a trigger, returns the channels
    /// through which the caller learns when to release it.
    pub(crate) fn on_packet(&self, packet: &ObservedPacket<'_>) -> Option<WithheldPacketChannels> {
        let mut state = self.lock();
        let node = packet.node();
        let waiting = state
            .take_trigger_fired_by_event(|when, leaders| when.matches_packet(packet, leaders))?;
        let (sender, fate) = oneshot::channel();
        let description = HeldPacket {
            from: packet.from.to_owned(),
            to: packet.to.to_owned(),
            bytes: packet.bytes,
        };
        let released = waiting.fire_for_event_or_packet(
            node,
            &state.leaders,
            Some(WithheldPacket { description, fate }),
        )?;
        Some((released, sender))
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, TriggerWatcherState> {
        self.state.lock().expect("no holder of this lock panics")
    }
}

/// Creates the socket in `dir` on which `node` reports its trace events, and spawns tasks that pass
/// the events to `watcher`. They run until the Tokio runtime shuts down.
///
/// # Errors
/// If the socket cannot be created.
pub(crate) fn listen_for_trace_events(
    node: &str,
    dir: &Path,
    watcher: &Arc<TriggerWatcher>,
) -> Result<()> {
    let opened = File::open(dir).with_context(|| format!("cannot open {}", dir.display()))?;
    let path = format!("/proc/self/fd/{}/{GATE_SOCKET}", opened.as_raw_fd());
    let listener = UnixListener::bind(&path).with_context(|| {
        format!(
            "cannot create the socket through which {node} reports the trace events that trigger \
             faults"
        )
    })?;
    let (node, watcher) = (node.to_owned(), Arc::clone(watcher));
    tasks::spawn(async move {
        // Each incarnation of the node opens a new connection.
        while let Ok((stream, _)) = listener.accept().await {
            watcher.lock().leaders.remove(&node);
            tasks::spawn(serve_trace_connection(node.clone(), stream, Arc::clone(&watcher)));
        }
    });
    Ok(())
}

/// Reads batches of trace lines from a node until it exits. The node waits for each batch to be
/// acknowledged, so delaying the acknowledgement pauses it when a trigger fires.
async fn serve_trace_connection(
    node: String,
    mut stream: UnixStream,
    watcher: Arc<TriggerWatcher>,
) {
    let mut lines = Vec::new();
    while let Ok(length) = stream.read_u32().await {
        if length > BATCH_BYTES_MAX {
            return; // not one of Squall's nodes; closing the gate lets it continue
        }
        lines.resize(length as usize, 0);
        if stream.read_exact(&mut lines).await.is_err() {
            return;
        }
        // With no pending trigger, acknowledge before parsing so that the node does not wait.
        let has_triggers = watcher.has_pending_triggers();
        if !has_triggers && stream.write_all(&[1]).await.is_err() {
            return;
        }
        for event in parse_events(&lines) {
            if !has_triggers {
                watcher.record_event(&node, event);
            } else if let Some(released) = watcher.on_node_event(&node, event) {
                // The node continues after either a release or the timeout.
                let _ = tokio::time::timeout(HOLD_TIMEOUT, released).await;
            }
        }
        if has_triggers && stream.write_all(&[1]).await.is_err() {
            return;
        }
    }
}

/// Returns the events in `lines` that can fire a trigger. Other trace lines are skipped without
/// being parsed.
fn parse_events(lines: &[u8]) -> impl Iterator<Item = ObservedNodeEvent> {
    let text = std::str::from_utf8(lines).unwrap_or_default();
    let may_be_event = |line: &&str| sniff_kind(line).is_some_and(|it| TRIGGER_KINDS.contains(&it));
    let entries =
        text.lines().filter(may_be_event).filter_map(|it| TraceEntry::parse(it.as_bytes()));
    entries.filter_map(|entry| to_trigger_event(&entry.event))
}

/// Returns the trigger event that a trace event stands for, if any.
pub(super) fn to_trigger_event(event: &NodeTraceEvent) -> Option<ObservedNodeEvent> {
    match event {
        NodeTraceEvent::Raft(RaftEvent::Role { role: TraceRole::Leader, .. }) => {
            Some(ObservedNodeEvent::Leads)
        }
        NodeTraceEvent::Raft(RaftEvent::Role { .. }) => Some(ObservedNodeEvent::Follows),
        NodeTraceEvent::Raft(RaftEvent::Append { replayed: false, .. })
        | NodeTraceEvent::Quorum(QuorumEvent::Assign { .. }) => Some(ObservedNodeEvent::Appends),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_trigger(text: &str) -> FaultTrigger {
        serde_json::from_str(text).expect("an event to wait for")
    }

    #[test]
    fn the_nth_matching_event_holds_its_node_until_released() {
        let watcher = TriggerWatcher::default();
        let mut receiver =
            watcher.arm_trigger(&parse_trigger(r#"{"append":{"nth":2,"on":"leader"}}"#));
        let event = [
            ("n1", ObservedNodeEvent::Appends),
            ("n2", ObservedNodeEvent::Leads),
            ("n2", ObservedNodeEvent::Appends),
            ("n1", ObservedNodeEvent::Appends),
        ];
        assert!(event.iter().all(|(node, event)| watcher.on_node_event(node, *event).is_none()));
        let mut released = watcher
            .on_node_event("n2", ObservedNodeEvent::Appends)
            .expect("the second append of the leader");
        let hold = receiver.try_recv().expect("told");
        assert_eq!((hold.node.as_str(), hold.is_still_paused()), ("n2", true));
        assert_eq!(hold.leader.as_deref(), Some("n2"));
        assert!(
            released.try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Empty)
        );
        drop(hold);
        assert!(
            released.try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Closed)
        );
        assert!(
            watcher.on_node_event("n2", ObservedNodeEvent::Appends).is_none(),
            "nobody waits any more"
        );
    }

    #[test]
    fn an_event_on_a_follower_names_the_leader() {
        let watcher = TriggerWatcher::default();
        let mut receiver = watcher.arm_trigger(&parse_trigger(r#"{"append":{"on":"follower"}}"#));
        watcher.on_node_event("n1", ObservedNodeEvent::Leads);
        assert!(watcher.on_node_event("n1", ObservedNodeEvent::Appends).is_none());
        let _released =
            watcher.on_node_event("n3", ObservedNodeEvent::Appends).expect("it follows");
        let hold = receiver.try_recv().expect("told");
        assert_eq!((hold.node.as_str(), hold.leader.as_deref()), ("n3", Some("n1")));
        let mut receiver = watcher.arm_trigger(&parse_trigger(r#"{"append":{"on":"follower"}}"#));
        watcher.on_node_event("n2", ObservedNodeEvent::Leads);
        let _released =
            watcher.on_node_event("n3", ObservedNodeEvent::Appends).expect("it follows");
        assert_eq!(receiver.try_recv().expect("told").leader, None, "two of them say so");
    }

    #[test]
    fn neither_a_former_leader_nor_a_dropped_trigger_causes_a_hold() {
        let watcher = TriggerWatcher::default();
        let receiver = watcher.arm_trigger(&parse_trigger(r#"{"append":{"on":"leader"}}"#));
        watcher.on_node_event("n1", ObservedNodeEvent::Leads);
        watcher.on_node_event("n1", ObservedNodeEvent::Follows);
        assert!(watcher.on_node_event("n1", ObservedNodeEvent::Appends).is_none());
        drop(receiver);
        watcher.on_node_event("n1", ObservedNodeEvent::Leads);
        assert!(watcher.on_node_event("n1", ObservedNodeEvent::Appends).is_none());
    }

    #[test]
    fn leaders_are_tracked_while_no_trigger_is_pending() {
        let watcher = TriggerWatcher::default();
        watcher.record_event("n1", ObservedNodeEvent::Leads);
        assert!(!watcher.has_pending_triggers());
        let receiver = watcher.arm_trigger(&parse_trigger(r#"{"append":{"on":"leader"}}"#));
        assert!(watcher.has_pending_triggers());
        assert!(watcher.on_node_event("n1", ObservedNodeEvent::Appends).is_some());
        assert!(!watcher.has_pending_triggers(), "it came");
        drop((receiver, watcher.arm_trigger(&parse_trigger(r#"{"append":{}}"#))));
        assert!(!watcher.has_pending_triggers(), "nobody waits any more");
    }

    #[test]
    fn the_nth_matching_packet_is_held_across_leader_changes() {
        let watcher = TriggerWatcher::default();
        let mut receiver = watcher.arm_trigger(&parse_trigger(
            r#"{"before-packet":{"nth":3,"from":"leader","to":"follower"}}"#,
        ));
        let send = |from, to| watcher.on_packet(&ObservedPacket { from, to, bytes: 9 });
        assert!(send("n1", "n2").is_none(), "nobody leads");
        watcher.set_leaders(["n1".to_owned()].into());
        assert!(
            send("n1", "n2").is_none() && send("n2", "n1").is_none() && send("n1", "n3").is_none()
        );
        watcher.set_leaders(["n2".to_owned()].into());
        assert!(send("n1", "n3").is_none(), "it led");
        let (mut released, sender) = send("n2", "n1").expect("the third of whoever led then");
        let hold = receiver.try_recv().expect("told");
        let description = &hold.packet.as_ref().expect("a packet").description;
        assert_eq!(
            (description.from.as_str(), description.to.as_str(), description.bytes),
            ("n2", "n1", 9)
        );
        assert_eq!((hold.node.as_str(), hold.is_still_paused()), ("n2", true));
        assert_eq!(hold.leader.as_deref(), Some("n2"));
        assert!(
            released.try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Empty)
        );
        let fate = ReleaseReport { held_us: 7, n_behind: 0, lost: None };
        sender.send(fate.clone()).expect("it is asked for");
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
        assert_eq!(runtime.block_on(hold.resume()), Some(fate));
        assert!(
            released.try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Closed)
        );
    }

    #[test]
    fn a_batch_is_read_line_by_line_and_other_events_are_passed_over() {
        use ObservedNodeEvent::{Appends, Follows, Leads};

        // This trace also has a replayed append, append messages, and a leader's health report.
        let raft = include_bytes!("../../../../../node/tests/golden/raft_trace.jsonl");
        assert_eq!(
            parse_events(raft).collect::<Vec<_>>(),
            [Follows, Follows, Follows, Leads, Follows, Appends, Appends, Appends, Appends]
        );
        let quorum = include_bytes!("../../../../../node/tests/golden/trace.jsonl");
        assert_eq!(parse_events(quorum).collect::<Vec<_>>(), [Appends; 3]);
        for malformed in [&b"\xff\n"[..], b"", b"{", br#"{"kind":"append","#] {
            assert_eq!(parse_events(malformed).count(), 0);
        }
    }
}
