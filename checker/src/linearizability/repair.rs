//! Repairs a linearization into which some failed compare-and-sets do not fit, by reordering a
//! segment around each.
//!
//! **Why local reordering is sound.** A *segment* is a contiguous part of the order. Its neighbours
//! stay on their sides, so the whole order respects real time exactly if the reordered segment
//! does. A segment starts with the value that the order has there. It is followed by a plain write
//! or by nothing, so no later operation observes its final value. A failed compare-and-set may join
//! a segment that contains all of its real-time positions, since nothing outside then constrains
//! it. Touching segments are merged. Replacing each segment by a linearization from the frontier
//! search thus gives a linearization of the key.
//!
//! A segment without a linearization proves nothing, because a longer one may have one. Only a
//! [time window](super::window) refutes the key, so segments and windows grow in
//! turns.

use rustc_hash::FxHashSet;

use super::budget::BudgetMeter;
use super::effect::{RegisterEffect, RegisterHistory};
use super::failed_cas::{CasInsertionResult, IndexedLinearization};
use super::frontier::{FrontierResult, RegisterProblem, SweepOperation, search};
use super::time::{OperationTimes, RegisterOpRef};
use super::window::{RegisterWindow, find_failing_window_near};
use crate::history::History;
use crate::sorting::LightSort as _;

/// The result of reordering a linearization to make room for failed compare-and-sets.
pub(super) enum RepairResult {
    /// A linearization that includes all failed compare-and-sets.
    Valid(Vec<u32>),
    /// A window of operations that has no linearization.
    Invalid(RegisterWindow),
    /// Reordering the nearby operations found neither a linearization nor a counterexample.
    Unknown,
}

/// Number of writes on each side of a failed compare-and-set that the first attempt may reorder.
/// Each retry multiplies this margin by `MARGIN_FACTOR`.
const MARGIN_MIN: usize = 2;
const MARGIN_FACTOR: usize = 4;

/// Maximum number of writes to reorder on each side of a failed compare-and-set. If that is not
/// enough, the repair gives up and the key's whole history is searched.
const MARGIN_MAX: usize = 1_000;

/// Search budget of one segment, in configurations per operation.
const CONFIGURATIONS_PER_OPERATION: u64 = 1_000;

/// Maximum number of searches for a counterexample per repair attempt. Each search looks around one
/// failed compare-and-set, and costs a pass over the key's operations.
const COUNTEREXAMPLE_SEARCHES_MAX: usize = 4;

/// Maximum number of extra writes to try when reordering one segment of a linearization. These are
/// indeterminate writes whose value no read returned.
const UNREAD_WRITES_MAX: usize = 4;

/// Tries to make room in a linearization for the failed compare-and-sets that did not fit, by
/// reordering the operations near each.
///
/// `indices` lists all operations on the key. `unread_writes` lists the indeterminate writes whose
/// value no read returned.
pub(super) fn repair_linearization<'a>(
    facts: &'a RegisterHistory<'a>,
    indices: &[u32],
    mut insertion: CasInsertionResult<'a>,
    unread_writes: &[RegisterOpRef],
    threads: usize,
    meter: &BudgetMeter<'_>,
) -> RepairResult {
    let mut unread_writes = UnreadIndeterminateWrites::new(facts, unread_writes);
    let mut margin = MARGIN_MIN;
    loop {
        if insertion.unplaced.is_empty() {
            return RepairResult::Valid(insertion.indexed_order.into_order());
        }
        if margin > MARGIN_MAX {
            return RepairResult::Unknown;
        }
        let (order, unplaced) =
            reorder_to_fit_failed_cas_ops(facts, &insertion, margin, &mut unread_writes, meter);
        if unplaced.is_empty() {
            return RepairResult::Valid(order);
        }
        let mut windows = unplaced.iter().take(COUNTEREXAMPLE_SEARCHES_MAX);
        if let Some(window) = windows
            .find_map(|&cas| find_failing_window_near(facts.history(), indices, cas, margin, meter))
        {
            return RepairResult::Invalid(window);
        }
        let indexed_order = IndexedLinearization::new(facts, order, threads);
        insertion = CasInsertionResult { indexed_order, unplaced };
        margin *= MARGIN_FACTOR;
    }
}

/// A contiguous range of a linearization, and the failed compare-and-sets to insert into it.
struct LinearizationSegment {
    from: usize,
    to: usize,
    failed: Vec<RegisterOpRef>,
}

/// Makes room for failed compare-and-sets by reordering the linearization up to `margin` writes
/// before and after each. Returns the new linearization, and the compare-and-sets that still do not
/// fit.
fn reorder_to_fit_failed_cas_ops(
    facts: &RegisterHistory<'_>,
    insertion: &CasInsertionResult<'_>,
    margin: usize,
    unread: &mut UnreadIndeterminateWrites<'_>,
    meter: &BudgetMeter<'_>,
) -> (Vec<u32>, Vec<RegisterOpRef>) {
    let indexed_order = &insertion.indexed_order;
    let order = indexed_order.order();
    let (mut next, mut unplaced) =
        (Vec::with_capacity(order.len() + insertion.unplaced.len()), Vec::new());
    let mut done = 0;
    for segment in segments_to_repair(facts, insertion, margin) {
        next.extend(&order[done..segment.from]);
        done = segment.to;
        match reorder_segment(facts.history(), &segment, indexed_order, unread, meter) {
            Some(found) => next.extend(found),
            None => {
                next.extend(&order[segment.from..segment.to]);
                unplaced.extend(segment.failed);
            }
        }
    }
    next.extend(&order[done..]);
    (next, unplaced)
}

/// Returns the ranges of the linearization to reorder: one around each failed compare-and-set that
/// does not fit yet. The ranges are sorted, and merged where they touch.
fn segments_to_repair(
    facts: &RegisterHistory<'_>,
    insertion: &CasInsertionResult<'_>,
    margin: usize,
) -> Vec<LinearizationSegment> {
    let indexed_order = &insertion.indexed_order;
    let order = indexed_order.order();
    let is_boundary = |index: &usize| {
        let next = order.get(*index).map(|&index| facts.effect(index));
        matches!(next, None | Some(RegisterEffect::Wrote(_)))
    };
    let mut ranges: Vec<(usize, usize, RegisterOpRef)> = insertion
        .unplaced
        .iter()
        .map(|&cas| {
            let (first, last) = indexed_order.insertion_range(cas, 0);
            let from = (0..first).rev().filter(is_boundary).nth(margin - 1).unwrap_or(0);
            let to = (last..order.len()).filter(is_boundary).nth(margin - 1).unwrap_or(order.len());
            (from, to, cas)
        })
        .collect();
    ranges.sort_unstable();
    let mut segments: Vec<LinearizationSegment> = Vec::new();
    for (from, to, cas) in ranges {
        match segments.last_mut() {
            Some(last) if from <= last.to => {
                last.to = last.to.max(to);
                last.failed.push(cas);
            }
            _ => segments.push(LinearizationSegment { from, to, failed: vec![cas] }),
        }
    }
    segments
}

/// Reorders `segment` of the linearization so that its failed compare-and-sets can be inserted.
/// Returns the operation indices in their new order, or `None` if no such order is found.
fn reorder_segment(
    history: &History,
    segment: &LinearizationSegment,
    indexed_order: &IndexedLinearization<'_>,
    unread: &mut UnreadIndeterminateWrites<'_>,
    meter: &BudgetMeter<'_>,
) -> Option<Vec<u32>> {
    let failed =
        segment.failed.iter().filter_map(|cas| cas.operation_index()).map(|index| index as u32);
    let offered =
        unread.latest_writes_invoked_by(indexed_order.earliest_return_ns_from_position(segment.to));
    let indices = indexed_order.order()[segment.from..segment.to]
        .iter()
        .copied()
        .chain(failed)
        .chain(offered);
    let register = RegisterProblem::new(
        indices.map(|index| SweepOperation::from_history(history, index)),
        indexed_order.value_before(segment.from),
    );
    let meter = meter.new_capped_meter(CONFIGURATIONS_PER_OPERATION * register.items.len() as u64);
    let FrontierResult::Valid(found) = search(&register, &meter) else {
        return None;
    };
    unread.remove_used(&found);
    Some(found)
}

/// Indeterminate writes whose value no read returned, and that are not in the linearization yet.
/// Each may be inserted once, at any point after its invocation.
struct UnreadIndeterminateWrites<'a> {
    times: OperationTimes<'a>,
    /// Operation indices, in invocation order.
    writes: Vec<u32>,
}

impl<'a> UnreadIndeterminateWrites<'a> {
    fn new(facts: &RegisterHistory<'a>, unread: &[RegisterOpRef]) -> UnreadIndeterminateWrites<'a> {
        let times = *facts.times();
        let is_write =
            |index: &&RegisterOpRef| matches!(facts.effect_of(**index), RegisterEffect::Wrote(_));
        let writes = unread.iter().filter(is_write).filter_map(|index| index.operation_index());
        let mut writes: Vec<u32> = writes.map(|index| index as u32).collect();
        writes.light_sort_by_key(|&index| (times.invoked_ns(RegisterOpRef::new(index)), index));
        UnreadIndeterminateWrites { times, writes }
    }

    /// Returns the most recent writes invoked at or before `time_ns`, at most `UNREAD_WRITES_MAX`.
    fn latest_writes_invoked_by(&self, time_ns: i64) -> Vec<u32> {
        let end = self
            .writes
            .partition_point(|&index| self.times.invoked_ns(RegisterOpRef::new(index)) <= time_ns);
        self.writes[end.saturating_sub(UNREAD_WRITES_MAX)..end].to_vec()
    }

    fn remove_used(&mut self, order: &[u32]) {
        let used: FxHashSet<u32> = order.iter().copied().collect();
        self.writes.retain(|index| !used.contains(index));
    }
}
