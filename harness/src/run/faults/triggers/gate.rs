//! Trace gates: a node sends each batch of trace lines over a socket and blocks until the harness
//! acknowledges it.
//!
//! Squall's own nodes send their trace before writing their log or sending any message. Delaying
//! the acknowledgement therefore holds a node exactly at an event: elected but not yet announced,
//! or appended but not yet synced. Nodes have a gate only if the schedule has triggers.
//!
//! The protocol is that of `node/src/driver/gate.rs`: a four-byte length and the lines,
//! acknowledged by one byte.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result};
use serde::Deserialize;
use squall_nemeses::disk::Act;
use squall_nemeses::receipt::HeldPacket;
use squall_nemeses::switch::Released;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::crash_points::{Phase, Points};
use crate::plan::schedule::packet::Packet;
use crate::plan::schedule::when::{Seen, When};
use crate::tasks;

/// Name of the gate socket, relative to the node's working directory. An absolute path might not
/// fit in a socket address.
pub(crate) const GATE: &str = "gate";

/// Longest time a node is held. If injecting the fault takes longer, the node continues.
pub(crate) const HOLD_BOUND: Duration = Duration::from_secs(5);
/// Largest accepted batch. A node handles at most 64 messages per batch, each with a few entries.
const BATCH_BYTES_MAX: u32 = 64 << 20;

/// Substrings that cheaply select the trace lines worth parsing.
pub(super) const KINDS: [&str; 3] =
    [r#""kind":"role""#, r#""kind":"append""#, r#""kind":"assign""#];

/// Matches node, disk and packet events against the triggers that wait for them.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    waiting: Vec<Waiting>,
    leaders: BTreeSet<String>,
    points: Points,
}

impl State {
    fn note(&mut self, node: &str, seen: Seen) {
        match seen {
            Seen::Leads => drop(self.leaders.insert(node.to_owned())),
            Seen::Follows => drop(self.leaders.remove(node)),
            Seen::Appends | Seen::Syncs => {}
        }
    }

    /// Counts an event for each matching trigger, up to the first that it fires, which is removed
    /// and returned.
    fn next_due(&mut self, fits: impl Fn(&When, &BTreeSet<String>) -> bool) -> Option<Waiting> {
        // Drop triggers whose receiver is gone.
        self.waiting.retain(|waiting| !waiting.tell.is_closed());
        let leaders = &self.leaders;
        let due = self.waiting.iter_mut().position(|waiting| {
            let fits = fits(&waiting.when, leaders);
            waiting.n_seen += u64::from(fits);
            fits && waiting.n_seen == waiting.when.nth()
        })?;
        Some(self.waiting.swap_remove(due))
    }
}

#[derive(Debug)]
struct Waiting {
    when: When,
    n_seen: u64,
    tell: oneshot::Sender<Kept>,
}

impl Waiting {
    /// Fires the trigger. The node or packet must be held until the returned receiver completes.
    fn keep(
        self,
        node: &str,
        leaders: &BTreeSet<String>,
        packet: Option<KeptPacket>,
    ) -> Option<oneshot::Receiver<()>> {
        self.tell_of(node, leaders, packet, None)
    }

    /// Like `fire`, for a file operation that may be a crash point.
    fn keep_at(
        self,
        node: &str,
        leaders: &BTreeSet<String>,
        point: Option<String>,
    ) -> Option<oneshot::Receiver<()>> {
        self.tell_of(node, leaders, None, point)
    }

    fn tell_of(
        self,
        node: &str,
        leaders: &BTreeSet<String>,
        packet: Option<KeptPacket>,
        point: Option<String>,
    ) -> Option<oneshot::Receiver<()>> {
        let (release, released) = oneshot::channel();
        let leader = match leaders.contains(node) {
            true => Some(node.to_owned()),
            // A deposed leader may still claim leadership, so trust only a sole claimant.
            false => leaders.first().filter(|_| leaders.len() == 1).cloned(),
        };
        let (node, since) = (node.to_owned(), Instant::now());
        let kept = Kept { node, leader, since, packet, point, release };
        self.tell.send(kept).ok().map(|()| released)
    }
}

/// Holds a node at its gate, or a packet before its link, until dropped or for at most
/// [`HOLD_TIMEOUT`].
#[derive(Debug)]
pub(crate) struct Kept {
    /// The held node, or the node to which the held packet is attributed.
    pub(crate) node: String,
    /// The leader: this node if it claims to be one, or else the only node that does.
    pub(crate) leader: Option<String>,
    /// Time at which the hold began.
    pub(crate) since: Instant,
    pub(crate) packet: Option<KeptPacket>,
    /// Description of the crash point, if the trigger was one.
    pub(crate) point: Option<String>,
    /// Dropping this sender releases the node or packet.
    release: oneshot::Sender<()>,
}

/// A packet that is held before it enters its link.
#[derive(Debug)]
pub(crate) struct KeptPacket {
    /// Description of the packet for the fault's receipt.
    pub(crate) said: HeldPacket,
    /// Receives the packet's fate after its release.
    fate: oneshot::Receiver<Released>,
}

/// The switch's side of a packet hold: the release signal, and a sender for the packet's fate.
pub(crate) type Hold = (oneshot::Receiver<()>, oneshot::Sender<Released>);

impl Kept {
    /// Returns whether the node or packet has not yet been released by a timeout.
    pub(crate) fn is_held(&self) -> bool {
        !self.release.is_closed()
    }

    /// Releases the node or packet. Returns the packet's fate, if it was a packet.
    pub(crate) async fn let_go(self) -> Option<Released> {
        drop(self.release);
        let fate = self.packet?.fate;
        tokio::time::timeout(HOLD_BOUND, fate).await.ok()?.ok()
    }
}

impl Watch {
    /// Registers a trigger for the next event that matches `when`.
    pub(crate) fn wait_for(&self, when: &When) -> oneshot::Receiver<Kept> {
        let (tell, told) = oneshot::channel();
        let mut state = self.lock();
        if *when == (When::CrashPoint {}) {
            state.points.arm(Instant::now());
        }
        state.waiting.push(Waiting { when: when.clone(), n_seen: 0, tell });
        told
    }

    /// Sets the leaders found by polling, for systems whose traces do not report them.
    pub(crate) fn set_leaders(&self, leaders: BTreeSet<String>) {
        self.lock().leaders = leaders;
    }

    /// Returns whether any trigger is waiting for an event.
    pub(crate) fn is_awaited(&self) -> bool {
        let mut state = self.lock();
        state.waiting.retain(|waiting| !waiting.tell.is_closed());
        !state.waiting.is_empty()
    }

    /// Records a node's event without firing triggers.
    fn note(&self, node: &str, seen: Seen) {
        self.lock().note(node, seen);
    }

    /// Handles a node's event. If it fires a trigger, the caller must hold the node until the
    /// returned receiver completes.
    pub(crate) fn saw(&self, node: &str, seen: Seen) -> Option<oneshot::Receiver<()>> {
        let mut state = self.lock();
        state.note(node, seen);
        let is_leader = state.leaders.contains(node);
        let waiting = state.next_due(|when, _| when.fits(node, is_leader, seen))?;
        waiting.keep(node, &state.leaders, None)
    }

    /// Handles an imminent write, sync, rename or removal, like [`TriggerWatcher::on_node_event`].
    pub(crate) fn saw_act(
        &self,
        node: &str,
        act: Act,
        file: &Path,
    ) -> Option<oneshot::Receiver<()>> {
        let mut state = self.lock();
        let leader = state.leaders.first().filter(|_| state.leaders.len() == 1).cloned();
        let now = Instant::now();
        let point = state.points.see(now, (node, act, file), leader.as_deref());
        let (is_due, is_leader) = (state.points.is_due(now, &point), state.leaders.contains(node));
        let waiting = state.next_due(|when, _| match when {
            When::CrashPoint {} => is_due,
            when => act == Act::Sync && when.fits(node, is_leader, Seen::Syncs),
        })?;
        let is_crash = waiting.when == (When::CrashPoint {});
        if is_crash {
            state.points.crash_at(now, node, &point);
        }
        waiting.keep_at(node, &state.leaders, is_crash.then(|| point.to_string()))
    }

    /// Starts the crash point phase that follows a membership change request.
    pub(crate) fn note_change_of_members(&self) {
        self.lock().points.begin_for_all(Instant::now(), Phase::Members);
    }

    /// Handles a packet reported by the switch, like [`TriggerWatcher::on_node_event`].
    pub(crate) fn saw_packet(&self, packet: &Packet<'_>) -> Option<Hold> {
        let mut state = self.lock();
        let node = packet.node();
        let waiting = state.next_due(|when, leaders| when.fits_packet(packet, leaders))?;
        let (tell, fate) = oneshot::channel();
        let said = HeldPacket {
            from: packet.from.to_owned(),
            to: packet.to.to_owned(),
            bytes: packet.bytes,
        };
        let released = waiting.keep(node, &state.leaders, Some(KeptPacket { said, fate }))?;
        Some((released, tell))
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().expect("no holder of this lock panics")
    }
}

/// Listens on the gate socket in a node's directory. The tasks end with the runtime.
///
/// # Errors
/// If the socket cannot be created.
pub(crate) fn open(node: &str, folder: &Path, watch: &Arc<Watch>) -> Result<()> {
    let opened = File::open(folder).with_context(|| format!("cannot open {}", folder.display()))?;
    let path = format!("/proc/self/fd/{}/{GATE}", opened.as_raw_fd());
    let listener = UnixListener::bind(&path).with_context(|| {
        format!(
            "cannot create the socket through which {node} reports the trace events that trigger \
             faults"
        )
    })?;
    let (node, watch) = (node.to_owned(), Arc::clone(watch));
    tasks::spawn(async move {
        // Each incarnation of the node opens a new connection.
        while let Ok((stream, _)) = listener.accept().await {
            watch.lock().leaders.remove(&node);
            tasks::spawn(keep_gate(node.clone(), stream, Arc::clone(&watch)));
        }
    });
    Ok(())
}

/// Reads and acknowledges batches of trace lines until the node exits.
async fn keep_gate(node: String, mut stream: UnixStream, watch: Arc<Watch>) {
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
        let is_awaited = watch.is_awaited();
        if !is_awaited && stream.write_all(&[1]).await.is_err() {
            return;
        }
        for seen in read_lines(&lines) {
            if !is_awaited {
                watch.note(&node, seen);
            } else if let Some(released) = watch.saw(&node, seen) {
                // The node continues after either a release or the timeout.
                let _ = tokio::time::timeout(HOLD_BOUND, released).await;
            }
        }
        if is_awaited && stream.write_all(&[1]).await.is_err() {
            return;
        }
    }
}

/// Parses the trigger events in a batch, skipping other lines (mostly messages) unparsed.
fn read_lines(lines: &[u8]) -> impl Iterator<Item = Seen> {
    let text = std::str::from_utf8(lines).unwrap_or_default();
    let may_tell = |line: &&str| KINDS.iter().any(|kind| line.contains(kind));
    text.lines().filter(may_tell).filter_map(|line| read_line(line.as_bytes()))
}

/// Parses a trace line as a trigger event, if it is one.
pub(super) fn read_line(line: &[u8]) -> Option<Seen> {
    #[derive(Deserialize)]
    struct Line<'a> {
        kind: &'a str,
        role: Option<&'a str>,
        #[serde(default)]
        replayed: bool,
    }
    let line: Line<'_> = serde_json::from_slice(line).ok()?;
    match (line.kind, line.role) {
        ("role", Some("leader")) => Some(Seen::Leads),
        ("role", _) => Some(Seen::Follows),
        ("append" | "assign", _) if !line.replayed => Some(Seen::Appends),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn when(text: &str) -> When {
        serde_json::from_str(text).expect("an event to wait for")
    }

    #[test]
    fn the_nth_event_that_fits_keeps_its_node_until_it_is_let_go() {
        let watch = Watch::default();
        let mut told = watch.wait_for(&when(r#"{"append":{"nth":2,"on":"leader"}}"#));
        let seen = [
            ("n1", Seen::Appends),
            ("n2", Seen::Leads),
            ("n2", Seen::Appends),
            ("n1", Seen::Appends),
        ];
        assert!(seen.iter().all(|(node, seen)| watch.saw(node, *seen).is_none()));
        let mut released = watch.saw("n2", Seen::Appends).expect("the second append of the leader");
        let kept = told.try_recv().expect("told");
        assert_eq!((kept.node.as_str(), kept.is_held()), ("n2", true));
        assert_eq!(kept.leader.as_deref(), Some("n2"));
        assert!(
            released.try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Empty)
        );
        drop(kept);
        assert!(
            released.try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Closed)
        );
        assert!(watch.saw("n2", Seen::Appends).is_none(), "nobody waits any more");
    }

    #[test]
    fn an_event_on_a_follower_says_who_leads() {
        let watch = Watch::default();
        let mut told = watch.wait_for(&when(r#"{"append":{"on":"follower"}}"#));
        watch.saw("n1", Seen::Leads);
        assert!(watch.saw("n1", Seen::Appends).is_none());
        let _released = watch.saw("n3", Seen::Appends).expect("it follows");
        let kept = told.try_recv().expect("told");
        assert_eq!((kept.node.as_str(), kept.leader.as_deref()), ("n3", Some("n1")));
        let mut told = watch.wait_for(&when(r#"{"append":{"on":"follower"}}"#));
        watch.saw("n2", Seen::Leads);
        let _released = watch.saw("n3", Seen::Appends).expect("it follows");
        assert_eq!(told.try_recv().expect("told").leader, None, "two of them say so");
    }

    #[test]
    fn who_leads_no_more_is_not_the_leader_and_a_waiter_that_left_keeps_nobody() {
        let watch = Watch::default();
        let told = watch.wait_for(&when(r#"{"append":{"on":"leader"}}"#));
        watch.saw("n1", Seen::Leads);
        watch.saw("n1", Seen::Follows);
        assert!(watch.saw("n1", Seen::Appends).is_none());
        drop(told);
        watch.saw("n1", Seen::Leads);
        assert!(watch.saw("n1", Seen::Appends).is_none());
    }

    #[test]
    fn who_came_to_lead_while_nobody_waited_is_the_leader() {
        let watch = Watch::default();
        watch.note("n1", Seen::Leads);
        assert!(!watch.is_awaited());
        let told = watch.wait_for(&when(r#"{"append":{"on":"leader"}}"#));
        assert!(watch.is_awaited());
        assert!(watch.saw("n1", Seen::Appends).is_some());
        assert!(!watch.is_awaited(), "it came");
        drop((told, watch.wait_for(&when(r#"{"append":{}}"#))));
        assert!(!watch.is_awaited(), "nobody waits any more");
    }

    #[test]
    fn the_nth_packet_that_fits_is_kept_and_a_leader_that_changes_changes_whose_count() {
        let watch = Watch::default();
        let mut told =
            watch.wait_for(&when(r#"{"before-packet":{"nth":3,"from":"leader","to":"follower"}}"#));
        let send = |from, to| watch.saw_packet(&Packet { from, to, bytes: 9 });
        assert!(send("n1", "n2").is_none(), "nobody leads");
        watch.set_leaders(["n1".to_owned()].into());
        assert!(
            send("n1", "n2").is_none() && send("n2", "n1").is_none() && send("n1", "n3").is_none()
        );
        watch.set_leaders(["n2".to_owned()].into());
        assert!(send("n1", "n3").is_none(), "it led");
        let (mut released, tell) = send("n2", "n1").expect("the third of whoever led then");
        let kept = told.try_recv().expect("told");
        let said = &kept.packet.as_ref().expect("a packet").said;
        assert_eq!((said.from.as_str(), said.to.as_str(), said.bytes), ("n2", "n1", 9));
        assert_eq!((kept.node.as_str(), kept.is_held()), ("n2", true));
        assert_eq!(kept.leader.as_deref(), Some("n2"));
        assert!(
            released.try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Empty)
        );
        let fate = Released { held_us: 7, n_behind: 0, lost: None };
        tell.send(fate.clone()).expect("it is asked for");
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
        assert_eq!(runtime.block_on(kept.let_go()), Some(fate));
        assert!(
            released.try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Closed)
        );
    }

    #[test]
    fn a_batch_is_read_line_by_line_and_messages_are_passed_over() {
        let batch = br#"{"kind":"send","m":"append"}
{"node":"n1","kind":"append","index":3}
{"kind":"role","role":"leader"}
"#;
        assert_eq!(read_lines(batch).collect::<Vec<_>>(), [Seen::Appends, Seen::Leads]);
        assert_eq!(read_lines(b"\xff\n").count(), 0);
    }

    #[test]
    fn reads_the_lines_that_matter_and_passes_over_the_rest() {
        let leads = br#"{"node":"n1","seq":1,"kind":"role","role":"leader","term":2,"last":[0,0]}"#;
        assert_eq!(read_line(leads), Some(Seen::Leads));
        assert_eq!(read_line(br#"{"kind":"role","role":"candidate"}"#), Some(Seen::Follows));
        assert_eq!(read_line(br#"{"kind":"append","index":3}"#), Some(Seen::Appends));
        for other in [
            &br#"{"kind":"append","replayed":true}"#[..],
            br#"{"kind":"health","role":"leader"}"#,
            b"",
            b"{",
        ] {
            assert_eq!(read_line(other), None);
        }
    }
}
