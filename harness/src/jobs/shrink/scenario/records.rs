//! Selects the faults and requests of a failed run that a scenario repeats.

use serde_json::Value;
use squall_checker::check::evidence::leader_claims;
use squall_checker::history::History;
use squall_checker::history::mark::RunPhase;

use super::events::{CitedRequest, RecordedFault, recorded_faults, recorded_requests};
use crate::plan::replay::NS_PER_MS;
use crate::plan::{RunPlan, node_names};

const PAUSE_MS_MAX: u64 = 10_000;

/// The longest pause once faults are left out, whose time it would otherwise fill.
const SHORT_PAUSE_MS_MAX: u64 = 2_000;

/// A request that is sent this long before a fault is asked for may still be hit by it.
const TRANSIT_NS: u64 = 10 * NS_PER_MS;

/// Faults with at most this gap belong together, unless one is so long that it spans unrelated ones.
const GAP_NS_MAX: u64 = 30 * NS_PER_MS;
const BRIEF_NS_MAX: u64 = 2_500 * NS_PER_MS;

/// Squall may learn this late that a node leads.
const CLAIM_LAG_NS: u64 = 1_000 * NS_PER_MS;

/// What a scenario can take from a failed run.
#[derive(Clone)]
pub(super) struct RunRecords<'a> {
    pub(super) plan: &'a RunPlan,
    pub(super) history: &'a History,
    pub(super) nodes: Vec<String>,
    pub(super) faults: Vec<RecordedFault>,
    pub(super) requests: Vec<CitedRequest>,
    /// When the counterexample was complete, which may be in the final reads.
    proved_ns: u64,
    pub(super) pause_ms_max: u64,
}

impl<'a> RunRecords<'a> {
    pub(super) fn read(
        plan: &'a RunPlan,
        history: &'a History,
        counterexample: &str,
    ) -> Option<Self> {
        let faults = recorded_faults(history)?;
        let mut requests = recorded_requests(counterexample);
        let proved_ns = requests.last().map_or(u64::MAX, |it| it.ended_ns.unwrap_or(it.began_ns));
        // Every scenario ends with the final reads.
        let final_ns = history.timeline().phase_began_ns(RunPhase::Final).unwrap_or(u64::MAX);
        requests.retain(|it| it.began_ns < final_ns);
        // A step waits for the effect of its fault, whereas a run's request can meet it on the way.
        for request in &mut requests {
            let has_met = |fault: &&RecordedFault| {
                let start_ns = fault.asked_ns.saturating_sub(TRANSIT_NS)..=fault.began_ns;
                start_ns.contains(&request.began_ns)
                    && request.ended_ns.is_none_or(|ns| ns > fault.began_ns)
            };
            if let Some(fault) = faults.iter().rfind(has_met) {
                request.began_ns = fault.began_ns;
            }
        }
        if let Some(write) = write_before(&requests) {
            requests.insert(0, write);
        }
        let nodes = node_names(plan.system.nodes());
        Some(RunRecords {
            plan,
            history,
            nodes,
            faults,
            requests,
            proved_ns,
            pause_ms_max: PAUSE_MS_MAX,
        })
    }

    /// Keeps only the fault with the id `suspect`, and those that were active along with it. Without a
    /// suspect, it takes the last fault before the last request. Returns `None` if none is left out.
    pub(super) fn around(&self, suspect: Option<u64>) -> Option<Self> {
        let proved_ns = self.proved_ns;
        let named = self.faults.iter().find(|it| Some(it.id) == suspect);
        let suspect = named.or(self.faults.iter().rfind(|it| it.began_ns <= proved_ns))?;
        let is_brief =
            |it: &&RecordedFault| it.ended_ns.saturating_sub(it.began_ns) <= BRIEF_NS_MAX;
        let mut from_ns = suspect.began_ns;
        for fault in self.faults.iter().rev().filter(is_brief) {
            if fault.ended_ns.saturating_add(GAP_NS_MAX) >= from_ns {
                from_ns = from_ns.min(fault.began_ns);
            }
        }
        let mut narrow = RunRecords { pause_ms_max: SHORT_PAUSE_MS_MAX, ..self.clone() };
        narrow
            .faults
            .retain(|it| it.began_ns <= suspect.ended_ns.min(proved_ns) && from_ns <= it.ended_ns);
        (narrow.faults.len() < self.faults.len()).then_some(narrow)
    }

    pub(super) fn has_requests(&self) -> bool {
        !self.requests.is_empty()
    }

    /// Returns the node that has claimed the leadership last, of those that claim it at `time_ns`.
    pub(super) fn leader_at(&self, time_ns: u64) -> Option<&'a str> {
        let mut claiming = Vec::new();
        for (_, claim) in leader_claims(self.history).into_iter().take_while(|it| it.0 <= time_ns) {
            claiming.retain(|node| *node != claim.node);
            claiming.extend(claim.leads.then_some(claim.node));
        }
        claiming.pop()
    }

    /// Returns whether `node` had just taken over when it served `request`, before Squall knew that.
    pub(super) fn has_just_taken_over(&self, node: &str, request: &CitedRequest) -> bool {
        let until_ns = request.ended_ns.unwrap_or(request.began_ns) + CLAIM_LAG_NS;
        let claims = leader_claims(self.history);
        let mut soon = claims.iter().filter(|it| (request.began_ns..=until_ns).contains(&it.0));
        self.leader_at(request.began_ns) != Some(node)
            && soon.any(|(_, it)| it.leads && it.node == node)
    }
}

/// Returns the write of the value that the first request expects, which a counterexample can leave out.
fn write_before(requests: &[CitedRequest]) -> Option<CitedRequest> {
    let first = requests.first().filter(|it| it.function == "cas")?;
    let expected: &Value = first.argument.get(0).filter(|it| !it.is_null())?;
    Some(CitedRequest {
        function: "write".into(),
        argument: expected.clone(),
        node: None,
        began_ns: 0,
        ended_ns: Some(0),
        has_succeeded: true,
        key: first.key.clone(),
    })
}
