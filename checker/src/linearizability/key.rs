//! Checks one register key, choosing between the zones and frontier algorithms.

use super::Options;
use super::SearchCutoff;
use super::budget::BudgetMeter;
use super::certificate::Certificate;
use super::effect::RegisterHistory;
use super::failed_cas::IndexedLinearization;
use super::frontier::{FrontierProgress, FrontierResult, RegisterProblem, SweepOperation, search};
use super::order::{self, ReadsByValue};
use super::repair::{RepairResult, repair_linearization};
use super::time::{OperationTimes, RegisterOpRef};
use super::window::shrink_to_failing_window;
use super::zones::Zones;
use crate::history::History;
use crate::history::values::ValueId;
use crate::parallel;
use crate::seconds::digits_to_distinguish;

/// The verdict on one register key, with its evidence.
pub(super) enum KeyVerdict {
    /// Linearizable. Holds the linearization if the check had to compute one.
    Valid(Option<Vec<u32>>),
    Invalid(Certificate),
    Unknown {
        reason: String,
        /// Set if a search gave up.
        cutoff: Option<SearchCutoff>,
    },
}

/// Name that results give for the zones algorithm of Gibbons and Korach.
const ZONES: &str = "zones";
const FRONTIER: &str = "frontier";

/// Checks whether one register is linearizable, and returns the name of the algorithm used and the
/// verdict. Tries Gibbons and Korach's zones algorithm first, and falls back on a search over
/// possible orders.
pub(super) fn check_register(
    facts: &RegisterHistory<'_>,
    indices: &[u32],
    options: &Options<'_>,
) -> (&'static str, KeyVerdict) {
    let threads = parallel::effective_threads(options.threads, indices.len());
    let (zones, reads) = parallel::join(
        threads,
        || Zones::new(facts, indices, threads),
        || facts.has_cas().then(|| ReadsByValue::new(facts, indices)),
    );
    let zones = match zones {
        Ok(zones) => zones,
        Err(reason) => return (ZONES, KeyVerdict::Unknown { reason, cutoff: None }),
    };
    // A conflict makes the order useless, but only invalid keys pay for computing both.
    let reads = reads.filter(|_| !zones.is_incomplete && !zones.failed_cas.is_empty());
    let (contradiction, order) = parallel::join(
        threads,
        || zones.find_conflict(facts, indices),
        || reads.map(|reads| order::build_linearization(facts, &zones, &reads)),
    );
    if let Some(certificate) = contradiction {
        return (ZONES, KeyVerdict::Invalid(certificate));
    }
    let meter = BudgetMeter::new(options.budget, options.stop);
    let by_zones = match order {
        Some(order) => try_insert_failed_cas_ops(facts, indices, &zones, order, threads, &meter),
        None if zones.is_incomplete => None,
        None => Some(KeyVerdict::Valid(None)),
    };
    match by_zones {
        Some(verdict) => (ZONES, verdict),
        None => (FRONTIER, search_whole_key(facts.history(), indices, &meter)),
    }
}

/// Returns a linearization of the key, or `None` unless it is valid.
pub(super) fn compute_linearization(
    facts: &RegisterHistory<'_>,
    indices: &[u32],
    options: &Options<'_>,
) -> Option<Vec<usize>> {
    let order = match check_register(facts, indices, options) {
        (_, KeyVerdict::Valid(Some(order))) => order,
        (_, KeyVerdict::Valid(None)) => {
            let zones = Zones::new(facts, indices, options.threads).ok()?;
            order::build_linearization(facts, &zones, &ReadsByValue::new(facts, indices))
        }
        _ => return None,
    };
    Some(order.into_iter().map(|index| index as usize).collect())
}

/// Tries to fit the failed compare-and-sets into `order`, a linearization of the key's other
/// operations. Returns a valid verdict if they fit, an invalid one if they provably cannot, and
/// otherwise `None`.
fn try_insert_failed_cas_ops(
    facts: &RegisterHistory<'_>,
    indices: &[u32],
    zones: &Zones,
    order: Vec<u32>,
    threads: usize,
    meter: &BudgetMeter<'_>,
) -> Option<KeyVerdict> {
    let insertion = IndexedLinearization::new(facts, order, threads)
        .insert_failed_cas(&zones.failed_cas, threads);
    match repair_linearization(facts, indices, insertion, &zones.unread_writes, threads, meter) {
        RepairResult::Valid(order) => Some(KeyVerdict::Valid(Some(order))),
        RepairResult::Invalid(window) => Some(KeyVerdict::Invalid(Certificate::Window(window))),
        RepairResult::Unknown => None,
    }
}

fn search_whole_key(history: &History, indices: &[u32], meter: &BudgetMeter<'_>) -> KeyVerdict {
    let register = build_search_input(history, indices);
    match search(&register, meter) {
        FrontierResult::Valid(order) => KeyVerdict::Valid(Some(order)),
        FrontierResult::Invalid(item) => {
            let unplaceable = operation_at_search_index(&register, item);
            KeyVerdict::Invalid(Certificate::Window(shrink_to_failing_window(
                history,
                indices,
                unplaceable,
                meter,
            )))
        }
        FrontierResult::Unknown(progress) => {
            let reason = explain_why_search_stopped(history, &register, &progress);
            KeyVerdict::Unknown { reason, cutoff: Some(progress.cutoff) }
        }
    }
}

fn build_search_input(history: &History, indices: &[u32]) -> RegisterProblem {
    RegisterProblem::new(
        indices.iter().map(|&index| SweepOperation::from_history(history, index)),
        ValueId::NULL,
    )
}

fn operation_at_search_index(register: &RegisterProblem, search_index: usize) -> RegisterOpRef {
    register.items[search_index].history_index.map_or(RegisterOpRef::INITIAL, RegisterOpRef::new)
}

/// Describes where and why the search stopped.
fn explain_why_search_stopped(
    history: &History,
    register: &RegisterProblem,
    progress: &FrontierProgress,
) -> String {
    let FrontierProgress {
        cutoff: why,
        stopped_at: at,
        last_converged: since,
        n_pending: open,
        n_indeterminate: unknown,
    } = *progress;
    let line = |item: usize| {
        let operation = operation_at_search_index(register, item)
            .operation_index()
            .map(|index| history.operations[index]);
        operation
            .map_or(0, |operation| operation.complete_line().unwrap_or(operation.invoke_line()))
    };
    let time_ns = |item: usize| {
        let item = &register.items[item];
        let time_ns = if item.returned_ns == OperationTimes::NEVER {
            item.invoked_ns
        } else {
            item.returned_ns
        };
        time_ns.max(0).unsigned_abs()
    };
    let digits = since.map_or(3, |since| digits_to_distinguish(&[time_ns(since), time_ns(at)]));
    let describe_time = |item: usize| {
        format!("{} (line {})", history.format_time(time_ns(item), digits), line(item))
    };
    let since = since.map_or_else(|| "the start of the history".to_owned(), describe_time);
    let until = describe_time(at);
    format!(
        "{why} between {since} and {until}, where {open} operations were concurrent and {unknown} \
         with an unknown outcome were pending; the operations that returned before {until} have \
         a valid order"
    )
}
