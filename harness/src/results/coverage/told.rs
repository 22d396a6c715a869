//! Extracts from node traces the events that change a cluster's abstract state. Most trace lines do
//! not, and are skipped without being parsed.

use std::io::BufRead;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use squall_node::sim::TraceEntry;
use squall_node::trace::{RaftEvent, TraceEvent};

/// The kinds of trace lines that can change the abstract state.
const KINDS: &[&str] = &[
    "raft_start",
    "role",
    "truncate",
    "snap_install",
    "config",
    "start",
    "get",
    "hint_send",
    "repair",
    "reap",
    "done",
];

/// A node's coverage event, with its time on the history's time axis.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Told {
    pub(super) at_ns: u64,
    /// Index of the node.
    pub(super) node: usize,
    pub(super) event: Event,
}

/// An event that changes a cluster's abstract state. Its `Debug` output is hashed into stored state
/// ids, so renaming a variant or field changes them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Event {
    /// The node started serving.
    Start,
    /// The harness saw the node exit.
    Exit,
    /// A Raft node changed its role. `last` is the index and term of its last log entry.
    Role { role: String, term: u64, last: (u64, u64) },
    /// A Raft node truncated its log.
    Truncate,
    /// A Raft node installed a snapshot.
    Install,
    /// A new cluster configuration took effect.
    Config { is_joint: bool },
    /// The replies to a read differed: the number of versions, and of replicas without a value.
    Split { versions: usize, silent: usize },
    /// A hint was delivered (hinted handoff).
    Hint,
    /// Anti-entropy repaired a replica.
    Repair,
    /// A tombstone was garbage-collected.
    Reap,
    /// An operation did not succeed.
    NotOk { outcome: String },
}

/// A parsed trace line, with the fields of all relevant kinds.
#[derive(Deserialize)]
struct Line<'a> {
    #[serde(default)]
    mono_ns: u64,
    #[serde(borrow)]
    kind: &'a str,
    #[serde(default)]
    mono_offset_ns: i64,
    #[serde(default, borrow)]
    role: Option<&'a str>,
    #[serde(default)]
    term: u64,
    #[serde(default)]
    last: Option<(u64, u64)>,
    #[serde(default)]
    voters_old: Option<IgnoredAny>,
    #[serde(default, borrow)]
    replies: Vec<Reply<'a>>,
    #[serde(default, borrow)]
    outcome: Option<&'a str>,
}

#[derive(Deserialize)]
struct Reply<'a> {
    #[serde(default, borrow)]
    version: Option<&'a RawValue>,
}

impl Line<'_> {
    fn event(&self) -> Option<Event> {
        Some(match self.kind {
            "raft_start" | "start" => Event::Start,
            "role" => {
                Event::Role { role: self.role?.to_owned(), term: self.term, last: self.last? }
            }
            "truncate" => Event::Truncate,
            "snap_install" => Event::Install,
            "config" => Event::Config { is_joint: self.voters_old.is_some() },
            "get" => self.split()?,
            "hint_send" => Event::Hint,
            "repair" => Event::Repair,
            "reap" => Event::Reap,
            "done" => {
                let outcome = self.outcome.filter(|outcome| *outcome != "ok")?;
                Event::NotOk { outcome: outcome.to_owned() }
            }
            _ => return None,
        })
    }

    /// Returns a `Split` event if the replies to a read differed.
    fn split(&self) -> Option<Event> {
        let mut versions: Vec<&str> =
            self.replies.iter().filter_map(|reply| Some(reply.version?.get())).collect();
        let silent = self.replies.len() - versions.len();
        versions.sort_unstable();
        versions.dedup();
        let differ = versions.len() > 1 || (silent > 0 && !versions.is_empty());
        differ.then_some(Event::Split { versions: versions.len(), silent })
    }
}

/// Converts a simulated node's trace entry into a coverage event, if it is relevant.
pub(super) fn of_entry(node: usize, entry: &TraceEntry) -> Option<Told> {
    let matters = match &entry.event {
        TraceEvent::Raft(event) => matches!(
            event,
            RaftEvent::RaftStart { .. }
                | RaftEvent::Role { .. }
                | RaftEvent::Truncate { .. }
                | RaftEvent::SnapInstall { .. }
                | RaftEvent::Config { .. }
        ),
        TraceEvent::Done { outcome, .. } => *outcome != "ok",
        // Most reads get identical replies, and this check is cheaper than serialising them.
        TraceEvent::Get { replies, .. } => {
            replies.windows(2).any(|pair| pair[0].version != pair[1].version)
        }
        event => matches!(
            event,
            TraceEvent::Start { .. }
                | TraceEvent::HintSend { .. }
                | TraceEvent::Repair { .. }
                | TraceEvent::Reap { .. }
        ),
    };
    if !matters {
        return None;
    }
    // This runs for every simulated event, so use the fastest serialiser.
    let text = serde_json::to_string(&entry.event).ok()?;
    let event = serde_json::from_str::<Line<'_>>(&text).ok()?.event()?;
    Some(Told { at_ns: entry.mono_ns, node, event })
}

/// Parses the coverage events from a real node's trace, ignoring a truncated last line.
pub(super) fn of_lines(node: usize, source: impl BufRead, origin_ns: u64) -> Vec<Told> {
    let (mut all, mut offset_ns) = (Vec::new(), 0_i64);
    for line in source.lines().map_while(Result::ok).filter(|line| matters(line)) {
        let Ok(line) = serde_json::from_str::<Line<'_>>(&line) else { continue };
        let Some(event) = line.event() else { continue };
        if event == Event::Start {
            offset_ns = line.mono_offset_ns;
        }
        let at_ns = line.mono_ns.saturating_add_signed(offset_ns.saturating_neg());
        all.push(Told { at_ns: at_ns.saturating_sub(origin_ns), node, event });
    }
    all
}

/// Checks a line's `kind` field by substring search, without parsing the JSON.
fn matters(line: &str) -> bool {
    const FIELD: &str = "\"kind\":\"";
    let kind = line.find(FIELD).map(|place| &line[place + FIELD.len()..]);
    let kind = kind.and_then(|rest| rest.split('"').next());
    kind.is_some_and(|kind| KINDS.contains(&kind))
}
