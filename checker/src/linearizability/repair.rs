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
//! [time window](super::find_counterexample) refutes the key, so segments and windows grow in
//! turns.

use rustc_hash::FxHashSet;

use super::budget::BudgetMeter;
use super::effect::{RegisterEffect, RegisterHistory};
use super::failed_cas::{CasInsertion, IndexedOrder};
use super::frontier::{FrontierResult, RegisterItem, RegisterProblem, search};
use super::time::{OperationTimes, RegisterOpRef};
use super::window::{RegisterWindow, find_window_around};
use crate::history::History;
use crate::sorting::LightSort as _;

/// Result of repairing an order into which some failed compare-and-sets did not fit.
pub(super) enum RepairResult {
    /// A linearization that includes all failed compare-and-sets.
    Valid(Vec<u32>),
    /// A window of operations that has no linearization.
    Invalid(RegisterWindow),
    /// The local search found neither a linearization nor a counterexample.
    Unknown,
}

/// Number of writes included on each side of a failed compare-and-set in the first attempt. Each
/// retry multiplies it by `MARGIN_FACTOR`.
const MARGIN_MIN: usize = 2;
const MARGIN_FACTOR: usize = 4;

/// Margin beyond which repair gives up, and the whole key is searched instead.
const MARGIN_MAX: usize = 1_000;

/// Search budget of one segment, in configurations per operation.
const CONFIGURATIONS_PER_OPERATION: u64 = 1_000;

/// Maximum number of compare-and-sets per attempt around which a counterexample is sought. Each
/// costs a pass over the key.
const WINDOWS_MAX: usize = 4;

/// Maximum number of unread indeterminate writes offered to one segment.
const UNREAD_MAX: usize = 4;

/// Tries to fit the unplaced compare-and-sets into the order. `indices` lists all operations of the
/// key, and `unread` its writes that need not have taken effect.
pub(super) fn repair_order<'a>(
    facts: &'a RegisterHistory<'a>,
    indices: &[u32],
    mut insertion: CasInsertion<'a>,
    unread: &[RegisterOpRef],
    threads: usize,
    meter: &BudgetMeter<'_>,
) -> RepairResult {
    let mut unread = UnreadWrites::new(facts, unread);
    let mut margin = MARGIN_MIN;
    loop {
        if insertion.unplaced.is_empty() {
            return RepairResult::Valid(insertion.indexed_order.into_order());
        }
        if margin > MARGIN_MAX {
            return RepairResult::Unknown;
        }
        let (order, unplaced) = reorder_segments(facts, &insertion, margin, &mut unread, meter);
        if unplaced.is_empty() {
            return RepairResult::Valid(order);
        }
        let mut windows = unplaced.iter().take(WINDOWS_MAX);
        if let Some(window) = windows
            .find_map(|&cas| find_window_around(facts.history(), indices, cas, margin, meter))
        {
            return RepairResult::Invalid(window);
        }
        let indexed_order = IndexedOrder::new(facts, order, threads);
        insertion = CasInsertion { indexed_order, unplaced };
        margin *= MARGIN_FACTOR;
    }
}

/// A range of positions in the order, and the failed compare-and-sets to insert there.
struct OrderSegment {
    from: usize,
    to: usize,
    failed: Vec<RegisterOpRef>,
}

/// Reorders a segment around each unplaced compare-and-set. Returns the new order and those still
/// unplaced.
fn reorder_segments(
    facts: &RegisterHistory<'_>,
    insertion: &CasInsertion<'_>,
    margin: usize,
    unread: &mut UnreadWrites<'_>,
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

/// Returns the segments around the unplaced compare-and-sets, sorted, with touching ones merged.
fn segments_to_repair(
    facts: &RegisterHistory<'_>,
    insertion: &CasInsertion<'_>,
    margin: usize,
) -> Vec<OrderSegment> {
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
    let mut segments: Vec<OrderSegment> = Vec::new();
    for (from, to, cas) in ranges {
        match segments.last_mut() {
            Some(last) if from <= last.to => {
                last.to = last.to.max(to);
                last.failed.push(cas);
            }
            _ => segments.push(OrderSegment { from, to, failed: vec![cas] }),
        }
    }
    segments
}

/// Searches for a linearization of `segment` that includes its failed compare-and-sets.
fn reorder_segment(
    history: &History,
    segment: &OrderSegment,
    indexed_order: &IndexedOrder<'_>,
    unread: &mut UnreadWrites<'_>,
    meter: &BudgetMeter<'_>,
) -> Option<Vec<u32>> {
    let failed = segment.failed.iter().filter_map(|cas| cas.operation()).map(|index| index as u32);
    let offered = unread.latest_invoked_by(indexed_order.earliest_ns(segment.to));
    let indices = indexed_order.order()[segment.from..segment.to]
        .iter()
        .copied()
        .chain(failed)
        .chain(offered);
    let register = RegisterProblem::new(
        indices.map(|index| RegisterItem::from_history(history, index)),
        indexed_order.value_before(segment.from),
    );
    let meter = meter.with_limit(CONFIGURATIONS_PER_OPERATION * register.items.len() as u64);
    let FrontierResult::Valid(found) = search(&register, &meter) else {
        return None;
    };
    unread.remove_used(&found);
    Some(found)
}

/// Indeterminate writes that no read observed and that are not in the order. Each may be inserted
/// once, anywhere after its invocation.
struct UnreadWrites<'a> {
    times: OperationTimes<'a>,
    /// Operation indices, in invocation order.
    writes: Vec<u32>,
}

impl<'a> UnreadWrites<'a> {
    fn new(facts: &RegisterHistory<'a>, unread: &[RegisterOpRef]) -> UnreadWrites<'a> {
        let times = *facts.times();
        let is_write =
            |index: &&RegisterOpRef| matches!(facts.effect_at(**index), RegisterEffect::Wrote(_));
        let writes = unread.iter().filter(is_write).filter_map(|index| index.operation());
        let mut writes: Vec<u32> = writes.map(|index| index as u32).collect();
        writes.light_sort_by_key(|&index| (times.invoked_ns(RegisterOpRef::new(index)), index));
        UnreadWrites { times, writes }
    }

    /// Returns the last `UNREAD_MAX` writes invoked at or before `time_ns`.
    fn latest_invoked_by(&self, time_ns: i64) -> Vec<u32> {
        let end = self
            .writes
            .partition_point(|&index| self.times.invoked_ns(RegisterOpRef::new(index)) <= time_ns);
        self.writes[end.saturating_sub(UNREAD_MAX)..end].to_vec()
    }

    fn remove_used(&mut self, order: &[u32]) {
        let used: FxHashSet<u32> = order.iter().copied().collect();
        self.writes.retain(|index| !used.contains(index));
    }
}
