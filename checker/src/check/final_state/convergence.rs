//! Finds replicas that disagree for the whole recovery bound, although nobody writes any more.

use super::readings::{KeyReadings, Reading, VALUE_CHARS_MAX, readings, span_ns};
use crate::check::recovery::{RecoveryPromise, describe_last_fault, recovery_bound_ns};
use crate::escape::printable;
use crate::finding::{Rule, RuleFinding};
use crate::history::History;
use crate::history::timeline::Timeline;
use crate::seconds::seconds;
use crate::verdict::Verdict;

pub(super) const PROMISE: RecoveryPromise = RecoveryPromise {
    field: "replicas_converge",
    is_in_header: |header| header.replicas_converge,
    rule: Rule::Convergence,
    unproved: Verdict::Unknown,
};

/// Two nodes that kept returning different values for a key.
pub(super) struct Divergence {
    key: String,
    /// The node that is likely stuck comes first.
    nodes: [String; 2],
    /// Since when both have returned their values.
    since_ns: u64,
    bound_ns: u64,
    n_keys: usize,
    evidence: Vec<String>,
}

pub(super) fn find_divergence(history: &History, keys: &[KeyReadings<'_>]) -> Option<Divergence> {
    let bound_ns = recovery_bound_ns(history)?;
    let disputed = keys.iter().filter_map(|key| {
        let steady = key.by_node.iter().map(|(node, all)| (*node, unchanged(all)));
        let steady = Vec::from_iter(
            steady.filter(|(node, tail)| !node.is_empty() && span_ns(tail) >= bound_ns),
        );
        steady.iter().any(|it| it.1[0].value != steady[0].1[0].value).then_some((key, steady))
    });
    let disputed = Vec::from_iter(disputed);
    let (key, steady) = disputed.first()?;
    let earlier = readings(history, |_| true).into_iter().find(|it| it.name == key.name)?;
    let mut tails =
        Vec::from_iter(steady.iter().map(|(node, _)| (*node, unchanged(&earlier.by_node[node]))));
    // A replica that is stuck is in the minority, or else it was the first to return its value.
    let n_alike = |value: &str| steady.iter().filter(|it| it.1[0].value == value).count();
    tails.sort_by_key(|(_, tail)| (n_alike(&tail[0].value), tail[0].operation.invoked_ns));
    let (stuck, other) = (tails[0], *tails.iter().find(|it| it.1[0].value != tails[0].1[0].value)?);
    let ends = [stuck.1.last(), other.1.last(), stuck.1.first(), other.1.first()];
    Some(Divergence {
        key: key.name.clone(),
        nodes: [stuck.0, other.0].map(|it| printable(it, VALUE_CHARS_MAX)),
        since_ns: stuck.1[0].operation.invoked_ns.max(other.1[0].operation.invoked_ns),
        bound_ns,
        n_keys: disputed.len(),
        evidence: ends.into_iter().flatten().map(|it| it.describe(history)).collect(),
    })
}

/// Returns the readings since the value last changed.
fn unchanged<'r, 'a>(all: &'r [Reading<'a>]) -> &'r [Reading<'a>] {
    all.chunk_by(|one, next| one.value == next.value).next_back().unwrap_or_default()
}

impl Divergence {
    /// Returns the finding for a store that promises to converge.
    pub(super) fn into_finding(self, history: &History, timeline: &Timeline) -> RuleFinding {
        let mut finding = PROMISE.check(history, timeline, &self.describe(timeline), true);
        finding.evidence.splice(..0, self.evidence);
        finding
    }

    pub(super) fn describe(&self, timeline: &Timeline) -> String {
        let Divergence { key, nodes: [stuck, other], since_ns, bound_ns, n_keys, .. } = self;
        let object = match key.as_str() {
            "" => "the balances".to_owned(),
            _ => format!("key `{}`", printable(key, VALUE_CHARS_MAX)),
        };
        let more =
            if *n_keys > 1 { format!(" (one of {n_keys} such keys)") } else { String::new() };
        format!(
            "node {stuck} has disagreed with {other} on {object}{more} since {}, and did not catch up in {} without writes; {}",
            seconds(*since_ns),
            seconds(*bound_ns),
            describe_last_fault(timeline, stuck, *since_ns)
        )
    }
}
