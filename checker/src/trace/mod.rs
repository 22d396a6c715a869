//! Checks the nodes' event traces for protocol violations, even those that no client observed.
//!
//! Rules join events by key, version, term and index, and order events of different nodes by
//! Lamport timestamp; replaying them in clock order would give false positives. A killed node
//! leaves only a prefix of its trace. However, a node writes each event to the kernel before it
//! sends anything that depends on it, so the union of the traces is causally closed. Rules only
//! require events on which another event depends.
//!
//! The first line of a file identifies the protocol. Raft traces (`raft_start`) are checked by
//! [`raft`], rules T1 to T20. Quorum traces (`start`) are parsed by `read` and indexed by
//! `holdings`, and each rule has a module: `acknowledged` (K1), `monotonicity` (K2), `one_value`
//! (K3), `intersection` (K4), `newest_reply` (K5), `definite_failure` (K6), `convergence` (K7),
//! `one_version` (K8), `above_acknowledged` (K9), `provenance` (K10). A rule only applies if the
//! node's settings (W, R, write-back, anti-entropy) guarantee it.
//!
//! [`squall_record::trace`] defines the events, for the nodes and for these rules.

mod above_acknowledged;
mod acknowledged;
mod context;
mod convergence;
mod definite_failure;
mod envelope;
mod error;
mod event;
mod holdings;
mod intersection;
mod monotonicity;
mod names;
pub mod neighbourhood;
mod newest_reply;
mod one_value;
mod one_version;
mod provenance;
pub mod raft;
mod read;
mod reaped;
mod replaced;
#[cfg(test)]
mod tests;
mod transitivity;
mod violations;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, Read};

use squall_record::trace::{NodeTraceEvent, SharedStr, TraceEntry};

use self::context::QuorumTraceContext;
pub use self::error::{TraceError, TraceErrorKind};
use self::names::QuorumNameInterner;
use self::neighbourhood::SpaceTimeDiagram;
use self::raft::RaftRules;
use self::read::NodeTrace;
use crate::history::read::LINE_BYTES_MAX;

/// The traces of all nodes of a run, each up to its first unreadable line.
#[derive(Debug, Default)]
pub struct NodeTraces {
    names: QuorumNameInterner,
    nodes: BTreeMap<SharedStr, NodeTrace>,
    raft: Option<RaftRules>,
}

/// A violated trace rule, with its evidence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TraceViolation {
    /// The rule's identifier, such as `trace K3`.
    pub rule: &'static str,
    /// The kind of property that was violated: safety or liveness.
    pub promise: SafetyOrLiveness,
    /// Description of the first violation: one sentence, lower case, without a full stop.
    pub message: String,
    /// The events that prove the violation, each with node, line number and description. For a Raft
    /// rule, the first element states the rule.
    pub evidence: Vec<String>,
    /// The events around the violation, for drawing a space-time diagram. Only violations of Raft's
    /// safety rules have one.
    pub neighbourhood: Option<SpaceTimeDiagram>,
}

/// Whether a trace rule is a safety or a liveness property.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SafetyOrLiveness {
    /// A property that must hold under all circumstances.
    Safety,
    /// A property that requires progress. A violation counts only if the test harness never
    /// stalled, because a stall could explain the lack of progress.
    Liveness,
}

/// Facts about a run that the trace rules need but the traces do not contain.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TraceCheckRunInfo {
    /// The monotonic clock reading at time 0 of the history.
    pub origin_ns: u64,
    /// Whether all nodes had exited when the traces were read. If not, one file may lag behind
    /// another, so a missing event is never a violation.
    pub settled: bool,
    /// The fault-free period at the end of the run, during which liveness rules are checked. `None`
    /// if no heal was verified; those rules are then skipped.
    pub calm: Option<FaultFreePeriod>,
}

/// The fault-free period at the end of a run, in history time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FaultFreePeriod {
    /// Time at which the last heal was verified.
    pub from_ns: u64,
    /// End of the period: the time at which the nodes were stopped.
    pub until_ns: u64,
    /// The nodes that were up for the whole period.
    pub live: BTreeSet<String>,
    /// Spare nodes, which membership faults add and remove. They do not count towards a majority.
    pub spares: BTreeSet<String>,
}

/// Identifier of the only liveness rule for quorum traces.
const CONVERGENCE: &str = "trace K7";

/// Bytes read from one trace file before moving on to the next node's file.
const CHUNK_BYTES: usize = 1 << 18;

impl NodeTraces {
    /// Reads the traces of all nodes. Raft traces are interleaved and checked while they are read,
    /// which bounds memory. `sources` must list every node of the run, even one whose trace is
    /// missing ([`io::ErrorKind::NotFound`]), because that node may have acted unrecorded.
    pub fn read<R: BufRead>(
        sources: impl IntoIterator<Item = (String, io::Result<R>)>,
    ) -> NodeTraces {
        let peeked: BTreeMap<String, io::Result<FirstLineAndRest<R>>> =
            sources.into_iter().map(|(node, source)| (node, peek_first_line(source))).collect();
        let mut traces = NodeTraces::default();
        if peeked.values().flatten().any(|(first, _)| is_raft_start_event(first.get_ref())) {
            traces.raft = Some(check_raft_traces(peeked));
            return traces;
        }
        for (node, source) in peeked {
            match source {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                source => traces.add(&node, source.map(|(first, rest)| first.chain(rest))),
            }
        }
        traces
    }

    /// Adds a quorum node's trace, read to its end or to the first line that cannot be read.
    pub fn add(&mut self, node: &str, source: io::Result<impl BufRead>) {
        let name = SharedStr::from(node);
        let trace = NodeTrace::read(name.clone(), source, &mut self.names);
        self.nodes.insert(name, trace);
    }

    /// Takes the traces of all nodes from memory, instead of from files. Each entry stands for one
    /// line.
    pub fn from_entries(sources: &[(&str, &[TraceEntry<NodeTraceEvent>])]) -> NodeTraces {
        let mut traces = NodeTraces::default();
        let mut first_entries = sources.iter().filter_map(|(_, entries)| entries.first());
        if first_entries.any(|entry| matches!(entry.event, NodeTraceEvent::Raft(_))) {
            let mut rules = RaftRules::new(sources.iter().map(|(node, _)| *node));
            for (node, entries) in sources {
                rules.feed_entries(node, entries);
            }
            rules.finish();
            traces.raft = Some(rules);
            return traces;
        }
        for (node, entries) in sources {
            if !entries.is_empty() {
                let name = SharedStr::from(*node);
                traces.nodes.insert(name.clone(), NodeTrace::from_entries(name, entries));
            }
        }
        traces
    }

    /// Returns whether the trace of `node` has at least one event or a read error.
    pub fn has_trace(&self, node: &str) -> bool {
        let quorum = self.nodes.get(node);
        quorum.is_some_and(|trace| !trace.events.is_empty() || trace.error.is_some())
            || self.raft.as_ref().is_some_and(|raft| raft.has_trace(node))
    }

    /// Returns the node and the error of each trace that could not be read to its end.
    pub fn errors(&self) -> impl Iterator<Item = (&str, &TraceError)> {
        let quorum = self
            .nodes
            .iter()
            .filter_map(|(node, trace)| Some((node.as_ref(), trace.error.as_ref()?)));
        quorum.chain(self.raft.iter().flat_map(RaftRules::errors))
    }

    /// Returns the Raft rule checker, or `None` for quorum traces.
    pub fn raft(&self) -> Option<&RaftRules> {
        self.raft.as_ref()
    }

    /// Checks every rule and returns the first violation of each violated rule.
    pub fn check(&self, conditions: &TraceCheckRunInfo) -> Vec<TraceViolation> {
        let context = QuorumTraceContext::new(self, conditions.origin_ns, conditions.settled);
        let rules = [
            ("trace K1", acknowledged::check(&context)),
            ("trace K2", monotonicity::check(&context)),
            ("trace K3", one_value::check(&context)),
            ("trace K4", intersection::check(&context)),
            ("trace K5", newest_reply::check(&context)),
            ("trace K6", definite_failure::check(&context)),
            (CONVERGENCE, convergence::check(&context, conditions)),
            ("trace K8", one_version::check(&context)),
            ("trace K9", above_acknowledged::check(&context)),
            ("trace K10", provenance::check(&context)),
        ];
        let quorum =
            rules.into_iter().filter_map(|(rule, violations)| violations.into_violation(rule));
        let raft = self.raft.iter().flat_map(|raft| raft.violations(conditions));
        quorum.chain(raft).collect()
    }
}

/// The first line of a trace, and a reader for the remaining lines.
type FirstLineAndRest<R> = (io::Cursor<Vec<u8>>, R);

fn peek_first_line<R: BufRead>(source: io::Result<R>) -> io::Result<FirstLineAndRest<R>> {
    let mut source = source?;
    let mut first = Vec::new();
    source.by_ref().take(LINE_BYTES_MAX as u64 + 1).read_until(b'\n', &mut first)?;
    Ok((io::Cursor::new(first), source))
}

/// Returns whether `line` is a `raft_start` event.
fn is_raft_start_event(line: &[u8]) -> bool {
    let marker = br#""raft_start""#;
    line.windows(marker.len()).any(|window| window == marker)
}

/// Runs the Raft rule checker over the trace files of all nodes. Reads the files round-robin, a
/// chunk at a time, to bound memory use.
fn check_raft_traces<R: BufRead>(
    traces: BTreeMap<String, io::Result<FirstLineAndRest<R>>>,
) -> RaftRules {
    let mut rules = RaftRules::new(traces.keys().map(String::as_str));
    let mut open = BTreeMap::new();
    for (node, source) in traces {
        match source {
            Ok((first, rest)) => {
                open.insert(node, first.chain(rest));
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => rules.record_io_error(&node, error),
        }
    }
    let mut chunk = Vec::with_capacity(CHUNK_BYTES);
    while !open.is_empty() {
        open.retain(|node, source| {
            chunk.clear();
            match source.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut chunk) {
                Ok(n_read) => {
                    rules.feed(node, &chunk);
                    n_read > 0
                }
                Err(error) => {
                    rules.record_io_error(node, error);
                    false
                }
            }
        });
        rules.advance(|node| open.contains_key(node));
    }
    rules.finish();
    rules
}

/// Formats a monotonic clock reading as history time, such as `12.402 s`.
fn format_history_time(mono_ns: u64, origin_ns: u64) -> String {
    crate::seconds::seconds(mono_ns.saturating_sub(origin_ns))
}

/// Formats an event as a line of evidence: `n2, line 812, at 12.402 s: put of …`.
fn evidence_line(node: &str, line: u64, mono_ns: u64, origin_ns: u64, text: &str) -> String {
    format!("{node}, line {line}, at {}: {text}", format_history_time(mono_ns, origin_ns))
}

/// Returns the line "this is the first of N violations of this rule", or `None` if there was only
/// one.
fn format_violation_count(n_violations: u64) -> Option<String> {
    (n_violations > 1)
        .then(|| format!("this is the first of {n_violations} violations of this rule"))
}
