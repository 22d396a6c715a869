//! Rule T14: the number of messages and appends stays within a small multiple of the useful work.
//!
//! The rule targets bugs such as excessive truncation, which in one reported case raised the
//! messages per run from 20,000 to 700,000 (evidence-fuzzing §4.3, reading 7). Both limits are far
//! above what a healthy node reaches under any faults:
//!
//! - **Appends.** A node appends each entry once per incarnation, plus a few when a deposed
//!   leader's tail is replaced. The limit per incarnation is [`APPENDS_PER_ENTRY_MAX`] times the
//!   number of distinct entries, plus [`APPENDS_ALLOWANCE`]. Long downtime or a slow disk does not
//!   affect the count.
//! - **Messages.** For each entry, read, response and heartbeat interval, a healthy node sends a
//!   peer at most five messages: an append, its acknowledgement, a commit notice, a read heartbeat
//!   and its reply. The limit is [`MESSAGES_PER_WORK_MAX`] per peer and unit of work, exceeded in
//!   [`CONSECUTIVE_WINDOWS`] windows in a row. Legitimate bursts, such as catch-up after a heal or
//!   a chunked snapshot, are shorter.

use super::context::RaftTraceContext;
use super::violation::{RaftEventRef, RaftTraceRule, RaftViolations, TraceNodeIndex};

/// Maximum number of times that a node may append each log entry, on average. Once is normal. The
/// limit allows ten times that, and doubles it because a deposed leader's entries get replaced.
const APPENDS_PER_ENTRY_MAX: u64 = 20;

/// Number of log appends allowed on top of the per-entry limit, so that a new cluster with few
/// entries does not exceed it.
const APPENDS_ALLOWANCE: u64 = 10_000;

/// Maximum number of messages that a node may send to each peer per unit of useful work. One unit
/// is a log entry, a read, a client response or a heartbeat interval. A healthy node sends at most
/// five.
const MESSAGES_PER_WORK_MAX: u64 = 50;

/// Number of extra messages that a node may send to each peer between two health reports, for
/// snapshot chunks and elections.
const MESSAGES_ALLOWANCE: u64 = 2_000;

/// Number of consecutive windows (about a second each) over the limit that make a violation.
const CONSECUTIVE_WINDOWS: u32 = 5;

/// Checks that no node sends far more messages, or appends far more entries, than the workload
/// requires (rule T14).
#[derive(Debug, Clone, Default)]
pub(super) struct AmplificationRule {
    /// Number of distinct log entries seen.
    pub(super) n_entries: u64,
    /// Number of reads served and client requests acknowledged, by all nodes.
    pub(super) n_responses: u64,
    windows: Vec<MessageRateWindow>,
}

#[derive(Debug, Clone, Copy, Default)]
struct MessageRateWindow {
    /// The node's previous health report; `None` at the start of an incarnation.
    last: Option<HealthSample>,
    n_over_limit: u32,
}

#[derive(Debug, Clone, Copy)]
struct HealthSample {
    messages: u64,
    work: u64,
    mono_ns: u64,
    event_ref: RaftEventRef,
}

impl AmplificationRule {
    pub(super) fn new(n_nodes: usize) -> AmplificationRule {
        AmplificationRule {
            windows: vec![MessageRateWindow::default(); n_nodes],
            ..AmplificationRule::default()
        }
    }

    /// Forgets the message counts of a node that has just started, because its counters begin at 0
    /// again.
    pub(super) fn on_node_start(&mut self, node: TraceNodeIndex) {
        self.windows[node] = MessageRateWindow::default();
    }

    /// Checks a node's periodic health report, which says how many messages it has sent and how
    /// many entries it has appended since it started.
    pub(super) fn check_health_report(
        &mut self,
        context: RaftTraceContext<'_>,
        n_messages: u64,
        n_appends: u64,
        violations: &mut RaftViolations,
    ) {
        let n_entries = self.n_entries;
        if n_appends
            > n_entries.saturating_mul(APPENDS_PER_ENTRY_MAX).saturating_add(APPENDS_ALLOWANCE)
        {
            violations.add(RaftTraceRule::Amplification, || {
                let message = format!(
                    "{} appended {n_appends} entries in one incarnation, but the cluster had only \
                     {n_entries} entries",
                    context.node_name()
                );
                (
                    message,
                    vec![
                        context
                            .event_ref
                            .with_text(format!("health report: {n_appends} entries appended")),
                    ],
                )
            });
        }
        self.check_message_rate(context, n_messages, violations);
    }

    fn check_message_rate(
        &mut self,
        context: RaftTraceContext<'_>,
        n_messages: u64,
        violations: &mut RaftViolations,
    ) {
        let now = HealthSample {
            messages: n_messages,
            work: self.n_entries + self.n_responses,
            mono_ns: context.event_ref.mono_ns,
            event_ref: context.event_ref,
        };
        let window = &mut self.windows[context.node];
        let Some(last) = window.last.replace(now) else { return };
        let sent = n_messages.saturating_sub(last.messages);
        let allowed = max_messages_between(context, last, now);
        window.n_over_limit = if sent > allowed { window.n_over_limit + 1 } else { 0 };
        if window.n_over_limit == CONSECUTIVE_WINDOWS {
            violations.add(RaftTraceRule::Amplification, || {
                let work = now.work - last.work;
                let message = format!(
                    "{} sent {sent} messages in one second, although the cluster handled only \
                     {work} entries, reads and responses in that second; the node also sent too \
                     many messages in the previous {} seconds",
                    context.node_name(),
                    CONSECUTIVE_WINDOWS - 1
                );
                let facts = [(last, "previous"), (now, "latest")].map(|(at, when)| {
                    at.event_ref
                        .with_text(format!("{when} health report: {} messages sent", at.messages))
                });
                (message, facts.into())
            });
        }
    }
}

fn max_messages_between(
    context: RaftTraceContext<'_>,
    earlier: HealthSample,
    later: HealthSample,
) -> u64 {
    let heartbeat_ms =
        context.node_state().start.as_ref().map_or(0, |start| start.heartbeat_ms).max(1);
    let elapsed_ms = later.mono_ns.saturating_sub(earlier.mono_ns) / 1_000_000;
    let units =
        (later.work - earlier.work).saturating_add(elapsed_ms / heartbeat_ms).saturating_add(1);
    let n_peers = context.nodes.len().saturating_sub(1).max(1) as u64;
    let per_peer = units.saturating_mul(MESSAGES_PER_WORK_MAX).saturating_add(MESSAGES_ALLOWANCE);
    per_peer.saturating_mul(n_peers)
}
