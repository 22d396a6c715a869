//! Works out when each node was a leader.

use std::collections::BTreeSet;

use squall_checker::check::evidence::leader_claims;
use squall_checker::history::History;

use super::AxisSources;
use super::logs::NodeLogs;
use crate::report::roles::named_roles;

/// A period during which a node was leader, in nanoseconds on the history's time axis.
pub(super) struct LeaderSpan {
    pub(super) node: usize,
    pub(super) term: Option<u64>,
    /// The groups that the node led, separated by commas.
    pub(super) groups: String,
    pub(super) from_ns: u64,
    pub(super) to_ns: u64,
}

/// Returns the leadership periods. Those with terms are preferred, unless the cluster has roles,
/// groups or programs, whose logs may be about another leadership than the cluster file's.
pub(super) fn leader_spans(
    sources: &AxisSources<'_>,
    logs: &NodeLogs,
    nodes: &[String],
) -> Vec<LeaderSpan> {
    let claimed = claimed_spans(sources.history, nodes);
    let with_terms = spans_with_terms(sources, logs, nodes);
    let is_composite = logs.has_programs
        || !named_roles(sources.history.header.as_ref()).is_empty()
        || claimed.iter().any(|span| !span.groups.is_empty());
    if with_terms.is_empty() || (is_composite && !claimed.is_empty()) {
        claimed
    } else {
        with_terms
    }
}

/// Returns one period for each set of groups that a node claimed to lead.
fn claimed_spans(history: &History, nodes: &[String]) -> Vec<LeaderSpan> {
    /// Claims that are this close together come from one poll.
    const SAME_POLL_NS: u64 = 10_000_000;
    let (claims, mut spans) = (leader_claims(history), Vec::new());
    for (node, name) in nodes.iter().enumerate() {
        let mut own = claims.iter().filter(|(_, claim)| claim.node == name).peekable();
        let mut led = BTreeSet::new();
        while let Some(&(from_ns, claim)) = own.next() {
            let group = claim.group.unwrap_or_default();
            if claim.leads {
                led.insert(group);
            } else {
                led.remove(group);
            }
            let to_ns = own.peek().map_or(u64::MAX, |(time_ns, _)| *time_ns);
            if !led.is_empty() && to_ns.saturating_sub(from_ns) > SAME_POLL_NS {
                let groups = Vec::from_iter(led.iter().copied()).join(", ");
                spans.push(LeaderSpan { node, term: None, groups, from_ns, to_ns });
            }
        }
    }
    spans
}

/// Returns the leadership periods from the nodes' Raft traces or, without traces, from their logs.
fn spans_with_terms(
    sources: &AxisSources<'_>,
    logs: &NodeLogs,
    nodes: &[String],
) -> Vec<LeaderSpan> {
    let origin_ns = sources.history.header.as_ref().map_or(0, |header| header.clock.origin_ns);
    if let Some(raft) = sources.traces.and_then(|traces| traces.raft()) {
        let from_trace = |(name, reign): (&str, squall_checker::trace::raft::LeadershipPeriod)| {
            let until_ns = reign.until_ns.unwrap_or(u64::MAX);
            Some(LeaderSpan {
                node: nodes.iter().position(|node| node == name)?,
                term: Some(reign.term),
                groups: String::new(),
                from_ns: reign.from_ns.saturating_sub(origin_ns),
                to_ns: until_ns.saturating_sub(origin_ns),
            })
        };
        return raft.leader_tenures().filter_map(from_trace).collect();
    }
    let elected = logs.roles.iter().enumerate().filter(|(_, role)| role.is_leader);
    let from_log = |(index, role): (usize, &super::logs::LoggedRoleChange)| {
        let next = logs.roles[index + 1..].iter().find(|next| next.node == role.node);
        let to_ns = next.map_or(u64::MAX, |next| next.time_ns);
        LeaderSpan {
            node: role.node,
            term: Some(role.term),
            groups: String::new(),
            from_ns: role.time_ns,
            to_ns,
        }
    };
    elected.map(from_log).collect()
}
