//! The context that all quorum rules share, and the formatting of events as evidence lines.

use squall_record::trace::quorum::{QuorumCompletion, QuorumEvent, QuorumStartEvent};

use super::NodeTraces;
use super::event::QuorumTraceEvent;
use super::holdings::DurableVersions;
use super::read::NodeTrace;

/// The data that the rules for the quorum store check: all node traces, and the versions that each
/// replica held.
pub(super) struct QuorumTraceContext<'a> {
    traces: &'a NodeTraces,
    pub(super) holdings: DurableVersions<'a>,
    /// The monotonic clock reading at time 0 of the history.
    origin_ns: u64,
}

/// An event together with the node trace that contains it.
#[derive(Clone, Copy)]
pub(super) struct QuorumEventRef<'a> {
    pub(super) trace: &'a NodeTrace,
    pub(super) event: &'a QuorumTraceEvent,
}

impl<'a> QuorumEventRef<'a> {
    /// Returns the startup settings of the incarnation that emitted the event.
    pub(super) fn node_settings(self) -> &'a QuorumStartEvent {
        &self.trace.incarnation_of(self.event).settings
    }
}

impl<'a> QuorumTraceContext<'a> {
    pub(super) fn new(
        traces: &'a NodeTraces,
        origin_ns: u64,
        nodes_have_exited: bool,
    ) -> QuorumTraceContext<'a> {
        QuorumTraceContext {
            traces,
            holdings: DurableVersions::from_traces(traces, nodes_have_exited),
            origin_ns,
        }
    }

    /// Returns the trace of each node.
    pub(super) fn traces(&self) -> impl Iterator<Item = &'a NodeTrace> + use<'a> {
        self.traces.nodes.values()
    }

    /// Returns all events, grouped by node.
    pub(super) fn events(&self) -> impl Iterator<Item = QuorumEventRef<'a>> + use<'a> {
        self.traces()
            .flat_map(|trace| trace.events.iter().map(move |event| QuorumEventRef { trace, event }))
    }

    /// Formats an event as a line of evidence: `n2, line 812, at 12.402 s: put of …`.
    pub(super) fn format_evidence(&self, event_ref: QuorumEventRef<'_>) -> String {
        let QuorumTraceEvent { line, mono_ns, .. } = *event_ref.event;
        super::evidence_line(
            &event_ref.trace.node,
            line,
            mono_ns,
            self.origin_ns,
            &describe_event(event_ref),
        )
    }
}

fn describe_event(event_ref: QuorumEventRef<'_>) -> String {
    match &event_ref.event.kind {
        QuorumEvent::Start(_) => {
            format!(
                "start of incarnation {}",
                event_ref.trace.incarnation_of(event_ref.event).incarnation
            )
        }
        QuorumEvent::Assign { key, version, value_id: value, .. } => {
            format!("value `{value}` is assigned version {version} of key `{key}`")
        }
        QuorumEvent::Put { key, version, value_id: value, replayed, .. } => {
            let found = if *replayed { "recovered from the log" } else { "durable" };
            format!("key `{key}` version {version}, value `{value}`, {found}")
        }
        QuorumEvent::Reap { key, version, .. } => {
            format!("the tombstone of key `{key}`, version {version}, is garbage-collected")
        }
        QuorumEvent::Get { key, replies, .. } => {
            let replies: Vec<String> = replies
                .iter()
                .map(|reply| match &reply.version {
                    Some(version) => format!("{} has {version}", reply.node),
                    None => format!("{} has nothing", reply.node),
                })
                .collect();
            format!("get of key `{key}`: {}", replies.join(", "))
        }
        QuorumEvent::WriteBack { needed: true, .. } => "a write-back is needed".into(),
        QuorumEvent::WriteBack { needed: false, .. } => "no write-back is needed".into(),
        QuorumEvent::Done(done) => describe_completion(done),
        QuorumEvent::HintStore { .. }
        | QuorumEvent::HintSend { .. }
        | QuorumEvent::Repair { .. }
        | QuorumEvent::Other => "an event that no rule uses".into(),
    }
}

fn describe_completion(done: &QuorumCompletion) -> String {
    let QuorumCompletion { f, outcome, .. } = done;
    let version = done
        .version
        .as_ref()
        .map_or_else(|| "no version".into(), |version| format!("version {version}"));
    let acks: Vec<&str> = done.acks.iter().map(AsRef::as_ref).collect();
    let acks = if acks.is_empty() { "no replica".into() } else { acks.join(", ") };
    format!("{f} of key `{}` completes as {outcome}, {version}, acknowledged by {acks}", done.key)
}
