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
pub(super) struct NodeHealth<'a> {
    troubled: BTreeMap<&'a str, PendingTimes>,
    /// When each of those requests began, on any node, in order.
    troubles_ns: Vec<u64>,
    /// When each node was sent the requests that it answered promptly, in order.
    served_ns: BTreeMap<&'a str, Vec<u64>>,
}

impl<'a> NodeHealth<'a> {
    pub(super) fn new(reads: &[OperationTiming<'a>], writes: &[OperationTiming<'a>]) -> Self {
        let mut troubled: BTreeMap<&str, Vec<&OperationTiming<'_>>> = BTreeMap::new();
        let mut troubles_ns = Vec::new();
        let mut served_ns: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
        for request in reads.iter().chain(writes) {
            let Some(node) = request.node else { continue };
            let latency_ns = request.ended_ns.saturating_sub(request.invoked_ns);
            if !request.is_answered || latency_ns > SLOW_ANSWER_MS * NS_PER_MS {
                troubled.entry(node).or_default().push(request);
                troubles_ns.push(request.invoked_ns);
            } else {
                served_ns.entry(node).or_default().push(request.invoked_ns);
            }
        }
        troubles_ns.light_sort();
        served_ns.values_mut().for_each(|times_ns| times_ns.light_sort());
        let troubled = troubled.iter().map(|(node, all)| (*node, PendingTimes::new(all))).collect();
        NodeHealth { troubled, troubles_ns, served_ns }
    }

    /// Returns whether `refused` is the only request in trouble until `until_ns`, while another node
    /// served. Nothing then shows that a second attempt would have failed.
    pub(super) fn is_lone_refusal(&self, refused: &OperationTiming<'a>, until_ns: u64) -> bool {
        let count = |times_ns: &[u64]| {
            times_ns.partition_point(|ns| *ns < until_ns)
                - times_ns.partition_point(|ns| *ns < refused.invoked_ns.min(until_ns))
        };
        let mut others = self.served_ns.iter().filter(|(node, _)| Some(**node) != refused.node);
        let is_hanging = |(node, pending): (&&str, &PendingTimes)| {
            Some(*node) != refused.node
                && pending.latest_end_ns(until_ns) > Some(refused.invoked_ns)
        };
        count(&self.troubles_ns) == 1
            && !self.troubled.iter().any(is_hanging)
            && others.any(|(_, times_ns)| count(times_ns) > 1)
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
        let troubled_until_ns =
            self.troubled.get(node).and_then(|times| times.latest_end_ns(until_ns));
        troubled_until_ns.is_none_or(|end_ns| end_ns < from_ns)
    }
}
