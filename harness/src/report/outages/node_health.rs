//! Tells a node that is idle from one that is unavailable, in a gap between two answers.

use std::collections::BTreeMap;

use squall_checker::sorting::LightSort as _;

use super::{NS_PER_MS, OperationTiming, SLOW_ANSWER_MS};

/// Finds how long the requests that had begun by some time remained pending.
#[derive(Debug, Default)]
pub(super) struct PendingTimes {
    /// Each invocation time, with the latest end of the requests that had begun by then.
    spans: Vec<(u64, u64)>,
}

impl PendingTimes {
    pub(super) fn new(requests: &[&OperationTiming<'_>]) -> PendingTimes {
        let mut spans =
            Vec::from_iter(requests.iter().map(|it| (it.invoked_ns, it.waited_until_ns)));
        spans.light_sort();
        let mut latest_ns = 0;
        for (_, until_ns) in &mut spans {
            latest_ns = latest_ns.max(*until_ns);
            *until_ns = latest_ns;
        }
        PendingTimes { spans }
    }

    /// Returns the latest end of the requests that had begun by `time_ns`.
    pub(super) fn latest_end_ns(&self, time_ns: u64) -> Option<u64> {
        let n_begun = self.spans.partition_point(|(invoked_ns, _)| *invoked_ns <= time_ns);
        self.spans[..n_begun].last().map(|(_, until_ns)| *until_ns)
    }
}

/// The reads and writes that each node answered slowly or not at all.
#[derive(Debug)]
pub(super) struct NodeHealth<'a>(BTreeMap<&'a str, PendingTimes>);

impl<'a> NodeHealth<'a> {
    pub(super) fn new(reads: &[OperationTiming<'a>], writes: &[OperationTiming<'a>]) -> Self {
        let mut troubled: BTreeMap<&str, Vec<&OperationTiming<'_>>> = BTreeMap::new();
        for request in reads.iter().chain(writes) {
            let latency_ns = request.ended_ns.saturating_sub(request.invoked_ns);
            let is_troubled = !request.is_answered || latency_ns > SLOW_ANSWER_MS * NS_PER_MS;
            if is_troubled && let Some(node) = request.node {
                troubled.entry(node).or_default().push(request);
            }
        }
        NodeHealth(troubled.iter().map(|(node, all)| (*node, PendingTimes::new(all))).collect())
    }

    /// Returns whether one node gave both of these answers, as far as they exist, and promptly
    /// answered every request that was pending in between.
    pub(super) fn has_node_kept_serving(
        &self,
        previous: Option<&OperationTiming<'a>>,
        next: Option<&OperationTiming<'a>>,
    ) -> bool {
        let Some(node) = previous.or(next).and_then(|answer| answer.node) else { return false };
        if next.is_some_and(|answer| answer.node != Some(node)) {
            return false;
        }
        let from_ns = previous.map_or(0, |answer| answer.invoked_ns);
        let until_ns = next.map_or(u64::MAX, |answer| answer.ended_ns);
        let troubled_until_ns = self.0.get(node).and_then(|times| times.latest_end_ns(until_ns));
        troubled_until_ns.is_none_or(|end_ns| end_ns < from_ns)
    }
}
