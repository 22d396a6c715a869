//! Computes the statistics of a run: outcome counts, latencies, the impact of each fault on
//! clients, and node counters.
//!
//! Everything is derived from the history, so `squall check` prints the same figures as
//! `squall run`.
//!
//! - The *first success* after a given time is the earliest completion of a successful operation
//!   invoked after that time. Operations already in flight say nothing about later service.
//! - A fault is *active* from when its mechanism reports it applied until its heal is requested.
//! - The *worst client* is the client that waited longest for its own first success. Clients that
//!   invoked no further operations do not count.

mod latency;
mod success;

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use squall_checker::history::History;
use squall_checker::history::mark::{FaultRequest, ProbeResult, Receipt, UnsyncedDataLoss};
use squall_checker::history::operation::Outcome;
use squall_checker::history::timeline::{InjectionRecord, Timeline};
use squall_checker::sorting::LightSort as _;

pub(crate) use self::latency::LatencyRow;
use self::success::SuccessIndex;
pub(crate) use self::success::{SuccessRatio, TimeToFirstSuccess};
use crate::report::roles::report_timeline;
use crate::results::unverified::is_unverified;

/// Pseudo node name under which the history records the clients' counters.
const CLIENTS: &str = "clients";

/// Statistics derived from one history.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct RunStats {
    /// Number of operations with each outcome.
    pub outcomes: OutcomeCounts,
    /// Duration of the load, from the first invocation to the last completion.
    pub load_ms: u64,
    /// Number of failed and indeterminate operations per error kind, most frequent first.
    pub errors: Vec<(String, u64)>,
    /// Counters kept by the clients, such as `retries` and `reconnects`.
    pub clients: BTreeMap<String, u64>,
    /// Latency per operation kind and phase; empty unless latencies were requested.
    pub latency: Vec<LatencyRow>,
    /// Names of the operation kinds that occur, such as `read`.
    #[serde(skip)]
    pub kinds: BTreeSet<String>,
    /// Details and impact of each fault injection, in schedule order.
    pub faults: Vec<FaultStats>,
    /// Counter values by node name, then by counter name.
    pub nodes: BTreeMap<String, BTreeMap<String, u64>>,
    /// Longest time for which the harness itself stalled, measured by how late its periodic timer
    /// fired.
    pub worst_stall_ms: u64,
}

/// Number of operations with each outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
pub(crate) struct OutcomeCounts {
    /// Number of successful operations.
    pub ok: u64,
    /// Number of operations that definitely failed.
    pub failed: u64,
    /// Number of indeterminate operations.
    pub unknown: u64,
}

impl OutcomeCounts {
    fn add(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Ok => self.ok += 1,
            Outcome::Fail => self.failed += 1,
            Outcome::Unknown => self.unknown += 1,
        }
    }

    /// Returns the number of operations, regardless of outcome.
    pub(crate) fn total(&self) -> u64 {
        self.ok + self.failed + self.unknown
    }
}

/// Statistics of one injected fault: what was planned, whether it took effect, and how it affected
/// clients.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct FaultStats {
    /// The fault's number in the schedule.
    pub id: u64,
    /// The fault kind, such as `partition`.
    pub kind: String,
    /// The fault's entry in the plan, before its targets were chosen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub asked: Option<FaultRequest>,
    /// The concrete targets and parameters, as recorded by the nemesis.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resolved: Option<Receipt>,
    /// The reason for skipping the fault; `None` if it was injected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skipped: Option<String>,
    /// Whether the fault was confirmed to have taken effect.
    pub bit: bool,
    /// Whether a clock fault was confirmed only indirectly, by a separate process that shares the
    /// node's faked clock.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub by_proxy: bool,
    /// Whether a probe confirmed that the fault was healed.
    pub healed: bool,
    /// Unsynced data that the target nodes lost.
    #[serde(skip_serializing_if = "UnsyncedDataLoss::is_zero")]
    pub lost: UnsyncedDataLoss,
    /// How the fault affected client operations; `None` if the fault was never injected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub felt: Option<FaultImpact>,
}

impl FaultStats {
    /// Returns whether this is a custom fault without `check`. Its `bit` and `healed` then say only
    /// that its commands succeeded.
    pub(super) fn is_unverified(&self) -> bool {
        self.resolved.as_ref().is_some_and(Receipt::is_unverified)
    }
}

/// The impact of a fault on client operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(crate) struct FaultImpact {
    /// Time at which the fault was applied, on the history's time axis.
    pub applied_ns: u64,
    /// How long the fault was active.
    pub lasted_ms: u64,
    /// The share of operations that succeeded, among those invoked while the fault was active.
    pub availability: SuccessRatio,
    /// Time from the start of the fault to any client's first success.
    pub first_success: TimeToFirstSuccess,
    /// Time from the start of the fault until the last client had its first successful operation.
    pub first_success_worst_client: TimeToFirstSuccess,
    /// Time from the healing of the fault until the first successful operation of any client.
    pub first_success_healed: TimeToFirstSuccess,
    /// Time from the healing of the fault until the last client had its first successful operation.
    pub first_success_healed_worst_client: TimeToFirstSuccess,
}

impl RunStats {
    /// Computes the statistics of `history`. Including latencies roughly doubles the cost.
    pub(crate) fn from_history(history: &History, with_latencies: bool) -> RunStats {
        let timeline = report_timeline(history);
        let OperationTotals { outcomes, load_ms, kinds } = OperationTotals::from_history(history);
        let mut nodes = timeline.counters.clone();
        let clients = nodes.remove(CLIENTS).unwrap_or_default();
        RunStats {
            outcomes,
            load_ms,
            errors: count_errors(history),
            clients,
            latency: if with_latencies {
                latency::latency_rows(history, &timeline.phases)
            } else {
                Vec::new()
            },
            kinds,
            faults: all_fault_stats(history, &timeline),
            nodes,
            worst_stall_ms: timeline.worst_stall_ms,
        }
    }

    /// Returns the node with the highest value of `counter`, and that value. Ties go to the first
    /// name.
    pub(crate) fn node_with_highest_count(&self, counter: &str) -> Option<(&str, u64)> {
        let values = self
            .nodes
            .iter()
            .filter_map(|(node, counters)| Some((node.as_str(), *counters.get(counter)?)));
        values.rev().max_by_key(|(_, value)| *value)
    }
}

/// Totals gathered in one pass over the operations.
struct OperationTotals {
    outcomes: OutcomeCounts,
    load_ms: u64,
    kinds: BTreeSet<String>,
}

impl OperationTotals {
    fn from_history(history: &History) -> OperationTotals {
        let mut outcomes = OutcomeCounts::default();
        let mut kinds = BTreeSet::new();
        let mut last = None;
        let (mut began_ns, mut ended_ns) = (u64::MAX, 0);
        for operation in &history.operations {
            outcomes.add(operation.outcome);
            began_ns = began_ns.min(operation.invoked_ns);
            ended_ns = ended_ns.max(operation.returned_ns().unwrap_or(operation.invoked_ns));
            // Skip the set lookup while consecutive operations have the same function.
            if last != Some(operation.f) {
                last = Some(operation.f);
                let name = history.function(operation);
                if !kinds.contains(name) {
                    kinds.insert(name.to_owned());
                }
            }
        }
        OperationTotals { outcomes, load_ms: ended_ns.saturating_sub(began_ns) / 1_000_000, kinds }
    }
}

fn count_errors(history: &History) -> Vec<(String, u64)> {
    // Count by index, as there may be millions. Slot 0 is "no reason given", slot 1 "no reply", and
    // the rest are the history's error kinds.
    let mut counts = vec![0; history.error_kinds.len() + 2];
    for operation in history.operations.iter().filter(|operation| operation.outcome != Outcome::Ok)
    {
        let index = match operation.error_kind {
            Some(kind) => kind.index() + 2,
            None => usize::from(operation.is_open()),
        };
        counts[index] += 1;
    }
    let kinds = ["no reason given", "no reply"].into_iter().chain(history.error_kinds.iter());
    let mut by_kind: BTreeMap<&str, u64> = BTreeMap::new();
    for (kind, count) in kinds.zip(counts).filter(|(_, count)| *count > 0) {
        // A real error kind may have the same name as one of the two placeholders.
        *by_kind.entry(kind).or_default() += count;
    }
    let mut errors: Vec<(String, u64)> =
        by_kind.into_iter().map(|(kind, count)| (kind.to_owned(), count)).collect();
    // The sort is stable, so equally frequent kinds stay in name order.
    errors.light_sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    errors
}

fn all_fault_stats(history: &History, timeline: &Timeline) -> Vec<FaultStats> {
    // The success index costs 50 bytes per operation, so build it only if there are faults.
    if timeline.injections.is_empty() {
        return Vec::new();
    }
    let stride = history
        .header
        .as_ref()
        .and_then(|header| Some((header.process_stride()?, u64::from(header.clients))));
    // A writer pinned to a follower is always refused, which is not an outage.
    let pinned = history.header.as_ref().map(|header| &header.posted);
    let is_pinned = |client: u64| pinned.is_some_and(|pinned| pinned.contains(&client));
    // After an unknown outcome, a client continues as `process + n_slots`. Slots beyond the number
    // of clients only do final reads.
    let client_of = |process| {
        stride
            .map(|(n_slots, clients)| (process % n_slots, clients))
            .filter(|(client, clients)| client < clients && !is_pinned(*client))
            .map(|(client, _)| client)
    };
    let successes = SuccessIndex::new(&history.operations, client_of);
    let end_ns = history
        .operations
        .iter()
        .map(|operation| operation.invoked_ns.saturating_add(1))
        .max()
        .unwrap_or(0);
    timeline.injections.iter().map(|injection| fault_stats(injection, &successes, end_ns)).collect()
}

fn fault_stats(injection: &InjectionRecord, successes: &SuccessIndex, end_ns: u64) -> FaultStats {
    let felt = injection.applied_ns.filter(|_| injection.skipped.is_none()).map(|applied_ns| {
        let until_ns =
            injection.heal_asked_ns.or(injection.healed_ns).unwrap_or(end_ns).max(applied_ns);
        let healed = |first: &dyn Fn(u64) -> TimeToFirstSuccess| {
            injection.healed_ns.map_or(TimeToFirstSuccess::NothingTried, first)
        };
        FaultImpact {
            applied_ns,
            lasted_ms: (until_ns - applied_ns) / 1_000_000,
            availability: successes.success_ratio(applied_ns, until_ns),
            first_success: successes.time_to_first_success(applied_ns),
            first_success_worst_client: successes.time_until_all_clients_succeed(applied_ns),
            first_success_healed: healed(&|time_ns| successes.time_to_first_success(time_ns)),
            first_success_healed_worst_client: healed(&|time_ns| {
                successes.time_until_all_clients_succeed(time_ns)
            }),
        }
    });
    let mut resolved = injection.resolved.clone();
    if let Some(receipt) = &mut resolved
        && is_unverified(injection)
    {
        receipt.mark_unverified();
    }
    FaultStats {
        id: injection.id,
        kind: injection.kind.clone(),
        asked: injection.asked.clone(),
        resolved,
        skipped: injection.skipped.clone(),
        bit: injection.bit == Some(true),
        by_proxy: injection.bite_probe.as_ref().is_some_and(ProbeResult::is_by_proxy),
        healed: injection.healed == Some(true),
        lost: injection.bite_probe.as_ref().map(ProbeResult::unsynced_loss).unwrap_or_default(),
        felt,
    }
}
