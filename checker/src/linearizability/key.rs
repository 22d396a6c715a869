//! Checks one register key, choosing between the zones and frontier algorithms.

use super::Options;
use super::budget::BudgetMeter;
use super::certificate::Certificate;
use super::effect::RegisterHistory;
use super::failed_cas::IndexedOrder;
use super::frontier::{FrontierProgress, FrontierResult, RegisterItem, RegisterProblem, search};
use super::order::{self, ReadsByValue};
use super::repair::{RepairResult, repair_order};
use super::time::{OperationTimes, RegisterOpRef};
use super::window::shrink_to_window;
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
    Unknown(String),
}

/// Algorithm names, as reported in results.
const ZONES: &str = "zones";
const FRONTIER: &str = "frontier";

/// Checks one key with zones, or with the frontier search if zones cannot decide. Returns the
/// algorithm's name and the verdict.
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
        Err(reason) => return (ZONES, KeyVerdict::Unknown(reason)),
    };
    // A conflict makes the order useless, but only invalid keys pay for computing both.
    let reads = reads.filter(|_| !zones.undecided && !zones.failed.is_empty());
    let (contradiction, order) = parallel::join(
        threads,
        || zones.find_conflict(facts, indices),
        || reads.map(|reads| order::linearization(facts, &zones, &reads)),
    );
    if let Some(certificate) = contradiction {
        return (ZONES, KeyVerdict::Invalid(certificate));
    }
    let meter = BudgetMeter::new(options.budget, options.stop);
    let by_zones = match order {
        Some(order) => insert_failed_cas(facts, indices, &zones, order, threads, &meter),
        None if zones.undecided => None,
        None => Some(KeyVerdict::Valid(None)),
    };
    match by_zones {
        Some(verdict) => (ZONES, verdict),
        None => (FRONTIER, search_whole_key(facts.history(), indices, &meter)),
    }
}

/// Returns a linearization of the key, or `None` unless it is valid.
pub(super) fn linearization(
    facts: &RegisterHistory<'_>,
    indices: &[u32],
    options: &Options<'_>,
) -> Option<Vec<usize>> {
    let order = match check_register(facts, indices, options) {
        (_, KeyVerdict::Valid(Some(order))) => order,
        (_, KeyVerdict::Valid(None)) => {
            let zones = Zones::new(facts, indices, options.threads).ok()?;
            order::linearization(facts, &zones, &ReadsByValue::new(facts, indices))
        }
        _ => return None,
    };
    Some(order.into_iter().map(|index| index as usize).collect())
}

/// Inserts the failed compare-and-sets into the zones' order, or refutes them. Returns `None` if
/// undecided.
fn insert_failed_cas(
    facts: &RegisterHistory<'_>,
    indices: &[u32],
    zones: &Zones,
    order: Vec<u32>,
    threads: usize,
    meter: &BudgetMeter<'_>,
) -> Option<KeyVerdict> {
    let insertion = IndexedOrder::new(facts, order, threads).insert_failed(&zones.failed, threads);
    match repair_order(facts, indices, insertion, &zones.unread, threads, meter) {
        RepairResult::Valid(order) => Some(KeyVerdict::Valid(Some(order))),
        RepairResult::Invalid(window) => Some(KeyVerdict::Invalid(Certificate::Window(window))),
        RepairResult::Unknown => None,
    }
}

fn search_whole_key(history: &History, indices: &[u32], meter: &BudgetMeter<'_>) -> KeyVerdict {
    let register = register_problem(history, indices);
    match search(&register, meter) {
        FrontierResult::Valid(order) => KeyVerdict::Valid(Some(order)),
        FrontierResult::Invalid(item) => {
            let unplaceable = item_op_ref(&register, item);
            KeyVerdict::Invalid(Certificate::Window(shrink_to_window(
                history,
                indices,
                unplaceable,
                meter,
            )))
        }
        FrontierResult::Unknown(progress) => {
            KeyVerdict::Unknown(describe_cutoff(history, &register, &progress))
        }
    }
}

fn register_problem(history: &History, indices: &[u32]) -> RegisterProblem {
    RegisterProblem::new(
        indices.iter().map(|&index| RegisterItem::from_history(history, index)),
        ValueId::NULL,
    )
}

fn item_op_ref(register: &RegisterProblem, item: usize) -> RegisterOpRef {
    register.items[item].index.map_or(RegisterOpRef::INITIAL, RegisterOpRef::new)
}

/// Describes where and why the search stopped.
fn describe_cutoff(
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
        let operation =
            item_op_ref(register, item).operation().map(|index| history.operations[index]);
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
         with an unknown outcome were pending; the operations that returned before {until} are \
         linearizable"
    )
}
