//! Shrinks a failed register search to a counterexample: a short time window without a
//! linearization, stripped of the values it does not need.
//!
//! Three cuts preserve linearizability, so if what they leave is not linearizable, neither is the
//! whole history:
//!
//! - **The end.** Operations invoked after a chosen time are dropped, and those that returned after
//!   it become optional.
//! - **The start.** An operation that read or wrote a value v is the *anchor*, and the window
//!   starts with v. Operations that returned before the anchor began are dropped, since v hides
//!   them. Operations that overlap it may lie on either side, so such reads are dropped and such
//!   changes become optional.
//! - **Values.** All operations on a value can be dropped, together with the values that
//!   compare-and-sets link to it, provided that no failed compare-and-set without an observed value
//!   remains. A read can be dropped alone. A write cannot, because its reads would remain.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::budget::BudgetMeter;
use super::effect::RegisterEffect;
use super::frontier::{FrontierResult, RegisterProblem, SweepOperation, search};
use super::time::{OperationTimes, RegisterOpRef};
use crate::history::History;
use crate::history::values::ValueId;
use crate::sorting::LightSort as _;

/// A time window of register operations that has no linearization.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterWindow {
    /// The operation at which the window starts. The value that it wrote or read is the register's
    /// starting value. [`RegisterOpRef::INITIAL`] if the window starts from the initial null.
    pub anchor: RegisterOpRef,
    /// The operation that cannot be linearized. The window ends when it returns.
    pub unplaceable: RegisterOpRef,
    /// The operations in the window, sorted. Excludes the operation that sets the starting value
    /// (`anchor`).
    pub operations: Vec<RegisterOpRef>,
}

/// Maximum number of search states visited to test whether a smaller window still fails.
const SEARCH_STATES_PER_ATTEMPT: u64 = 100_000;

/// The budget is measured in search states. Scanning this many operations costs as much as one
/// state.
const OPERATIONS_PER_SEARCH_STATE: u64 = 8;

/// Maximum number of removals tried in each of the two shrinking passes. The first pass removes
/// reads; the second removes all operations on a value.
const ATTEMPTS_MAX: usize = 200;

/// Shrinks a non-linearizable register history to a short time window that is still not
/// linearizable. `op_indices` selects the register's operations in `history`. `failing_op` is the
/// one that the search could not linearize.
pub(super) fn shrink_to_failing_window(
    history: &History,
    op_indices: &[u32],
    failing_op: RegisterOpRef,
    meter: &BudgetMeter<'_>,
) -> RegisterWindow {
    let shrinker = RegisterShrinker {
        history,
        indices: op_indices,
        unplaceable: failing_op,
        meter: meter.new_meter_for_shrinking(),
    };
    let window = shrinker.find_short_failing_window();
    shrinker.drop_operations_by_value(shrinker.drop_reads(window))
}

/// Looks for a short, non-linearizable stretch of the history around `centre_op`. The stretch
/// extends at most `margin_ops` operations in each direction.
pub(super) fn find_failing_window_near(
    history: &History,
    op_indices: &[u32],
    centre_op: RegisterOpRef,
    margin_ops: usize,
    meter: &BudgetMeter<'_>,
) -> Option<RegisterWindow> {
    let times = OperationTimes::new(history);
    let (invoked_ns, returned_ns) = (times.invoked_ns(centre_op), times.returned_ns(centre_op));
    let mut before = Vec::new();
    let mut after = Vec::new();
    for op_ref in op_indices.iter().map(|&op_ref| RegisterOpRef::new(op_ref)) {
        let at_ns = times.returned_ns(op_ref);
        if at_ns < invoked_ns && register_value_after(history, op_ref).is_some() {
            before.push((at_ns, op_ref));
        } else if at_ns >= returned_ns && at_ns != OperationTimes::NEVER {
            after.push((at_ns, op_ref));
        }
    }
    before.sort_unstable();
    let last = margin_ops.min(after.len()).checked_sub(1)?;
    let end = after.select_nth_unstable(last).1.1;
    let shrinker = RegisterShrinker {
        history,
        indices: op_indices,
        unplaceable: end,
        // This is a search, not shrinking, so only the per-attempt limit applies.
        meter: meter.new_capped_meter(u64::MAX),
    };
    // Changes that overlap the anchor become optional, so an earlier anchor may miss a violation
    // that a nearer one shows.
    let distances = std::iter::successors(Some(1_usize), |distance| distance.checked_mul(2));
    let anchors = distances.take_while(|distance| *distance <= margin_ops.min(before.len()));
    let anchors = anchors.map(|distance| before[before.len() - distance].1);
    let beginning = (margin_ops > before.len()).then_some(RegisterOpRef::INITIAL);
    let found = anchors.chain(beginning).find_map(|anchor| {
        let operations = shrinker.operations_in_window(anchor, end);
        let unplaceable = shrinker.find_non_linearizable_op(anchor, end, &operations)?;
        Some(shrinker.build_window(anchor, unplaceable, operations))
    });
    let shrinker = RegisterShrinker { meter: shrinker.meter.new_meter_for_shrinking(), ..shrinker };
    found.map(|window| shrinker.drop_operations_by_value(shrinker.drop_reads(window)))
}

/// Returns the register's value just after the operation took effect, if the operation determines
/// it.
pub(super) fn register_value_after(history: &History, op_ref: RegisterOpRef) -> Option<ValueId> {
    let effect = op_ref.effect(history);
    effect.written().or(effect.observed())
}

/// Restricts an operation to the time window from `first_op` to `last_op`. A write that straddles
/// the start or end of the window is treated as indeterminate. Returns `None` for a read that does
/// so, and for an operation that is outside the window or has no effect.
pub(super) fn clip_operation_to_window(
    history: &History,
    op_ref: RegisterOpRef,
    first_op: RegisterOpRef,
    last_op: RegisterOpRef,
) -> Option<SweepOperation> {
    let times = OperationTimes::new(history);
    let mut item = SweepOperation::from_history(history, op_ref.operation_index()? as u32);
    let is_change = item.effect.written().is_some();
    let end_ns = times.returned_ns(last_op);
    if op_ref == first_op
        || item.invoked_ns > end_ns
        || item.returned_ns < times.invoked_ns(first_op)
        || item.effect == RegisterEffect::NoEffect
    {
        return None;
    }
    let overlaps_anchor =
        first_op != RegisterOpRef::INITIAL && item.invoked_ns <= times.returned_ns(first_op);
    if overlaps_anchor || item.returned_ns > end_ns {
        item.returned_ns = OperationTimes::NEVER;
    }
    (is_change || item.returned_ns != OperationTimes::NEVER).then_some(item)
}

/// Returns the values that an operation writes or observes.
pub(super) fn written_or_observed_values(effect: RegisterEffect) -> impl Iterator<Item = ValueId> {
    effect.written().into_iter().chain(effect.observed())
}

struct RegisterShrinker<'a> {
    history: &'a History,
    indices: &'a [u32],
    unplaceable: RegisterOpRef,
    meter: BudgetMeter<'a>,
}

impl RegisterShrinker<'_> {
    /// Checks `operations` within the time window from `first_op` to `last_op`, and returns the
    /// first that cannot be linearized. Returns `None` if all can, or if the budget runs out.
    fn find_non_linearizable_op(
        &self,
        first_op: RegisterOpRef,
        last_op: RegisterOpRef,
        operations: &[RegisterOpRef],
    ) -> Option<RegisterOpRef> {
        self.meter
            .charge_without_limit_check(operations.len() as u64 / OPERATIONS_PER_SEARCH_STATE);
        if self.meter.remaining() == 0 {
            return None;
        }
        let initial = register_value_after(self.history, first_op)?;
        let items = operations.iter().filter_map(|&op_ref| {
            clip_operation_to_window(self.history, op_ref, first_op, last_op)
        });
        let register = RegisterProblem::new(items, initial);
        match self
            .meter
            .run_with_sub_budget(SEARCH_STATES_PER_ATTEMPT, |meter| search(&register, meter))
        {
            FrontierResult::Invalid(item) => {
                register.items[item].history_index.map(RegisterOpRef::new)
            }
            _ => None,
        }
    }

    /// Finds a short non-linearizable window that ends at the failing operation. It moves the start
    /// back by 1, 2, 4, … operations until the window shows the violation.
    fn find_short_failing_window(&self) -> RegisterWindow {
        let times = OperationTimes::new(self.history);
        let end_ns = times.returned_ns(self.unplaceable);
        let known = |op_ref: &RegisterOpRef| {
            times.returned_ns(*op_ref) < end_ns
                && register_value_after(self.history, *op_ref).is_some()
        };
        let mut anchors: Vec<RegisterOpRef> =
            self.indices.iter().map(|&op_ref| RegisterOpRef::new(op_ref)).filter(known).collect();
        anchors.light_sort_by_key(|&op_ref| (times.returned_ns(op_ref), op_ref));
        let distances = std::iter::successors(Some(1_usize), |distance| distance.checked_mul(2));
        for distance in distances.take_while(|distance| *distance <= anchors.len()) {
            let anchor = anchors[anchors.len() - distance];
            let operations = self.operations_in_window(anchor, self.unplaceable);
            if let Some(unplaceable) =
                self.find_non_linearizable_op(anchor, self.unplaceable, &operations)
            {
                return self.build_window(anchor, unplaceable, operations);
            }
        }
        let operations = self.operations_in_window(RegisterOpRef::INITIAL, self.unplaceable);
        self.build_window(RegisterOpRef::INITIAL, self.unplaceable, operations)
    }

    fn operations_in_window(
        &self,
        first_op: RegisterOpRef,
        last_op: RegisterOpRef,
    ) -> Vec<RegisterOpRef> {
        let indices = self.indices.iter().map(|&op_ref| RegisterOpRef::new(op_ref));
        indices
            .filter(|&op_ref| {
                clip_operation_to_window(self.history, op_ref, first_op, last_op).is_some()
            })
            .collect()
    }

    /// Builds the time window from `first_op` to `last_op`, discarding the `operations` outside it.
    fn build_window(
        &self,
        first_op: RegisterOpRef,
        last_op: RegisterOpRef,
        mut operations: Vec<RegisterOpRef>,
    ) -> RegisterWindow {
        operations.retain(|&op_ref| {
            clip_operation_to_window(self.history, op_ref, first_op, last_op).is_some()
        });
        RegisterWindow { anchor: first_op, unplaceable: last_op, operations }
    }

    /// Drops as many reads and failed compare-and-sets as possible, in chunks of halving size.
    fn drop_reads(&self, mut window: RegisterWindow) -> RegisterWindow {
        let is_read = |op_ref: &RegisterOpRef| op_ref.effect(self.history).written().is_none();
        let mut attempts = 0;
        let reads = window.operations.iter().filter(|op_ref| is_read(op_ref)).count();
        let mut chunk_len = reads;
        while chunk_len > 0 && attempts < ATTEMPTS_MAX {
            let reads: Vec<RegisterOpRef> =
                window.operations.iter().copied().filter(is_read).collect();
            for dropped in reads.chunks(chunk_len) {
                attempts += 1;
                let dropped: BTreeSet<RegisterOpRef> = dropped
                    .iter()
                    .copied()
                    .filter(|&op_ref| op_ref != window.unplaceable)
                    .collect();
                window = self.try_drop(window, &dropped);
            }
            chunk_len /= 2;
        }
        window
    }

    /// Shrinks the window by removing all operations on a value, and on the values that
    /// compare-and-sets link to it, as long as the rest is still not linearizable.
    fn drop_operations_by_value(&self, mut window: RegisterWindow) -> RegisterWindow {
        let is_failed_cas = |op_ref: &RegisterOpRef| {
            matches!(op_ref.effect(self.history), RegisterEffect::ObservedOther(_))
        };
        if window.operations.iter().any(is_failed_cas) {
            return window;
        }
        for value in self.group_values_linked_by_cas(&window).into_iter().take(ATTEMPTS_MAX) {
            let belongs = |op_ref: &&RegisterOpRef| {
                written_or_observed_values(op_ref.effect(self.history))
                    .any(|other_value| value.contains(&other_value))
            };
            let dropped = window.operations.iter().filter(belongs).copied().collect();
            window = self.try_drop(window, &dropped);
        }
        window
    }

    /// Groups the window's values that compare-and-sets connect: `cas(1, 2)` puts 1 and 2 in one
    /// group. The group that contains the register's starting value is left out.
    fn group_values_linked_by_cas(&self, window: &RegisterWindow) -> Vec<BTreeSet<ValueId>> {
        let mut groups: Vec<BTreeSet<ValueId>> = Vec::new();
        let effects: BTreeMap<RegisterOpRef, RegisterEffect> = self
            .indices
            .iter()
            .map(|&op_ref| {
                (RegisterOpRef::new(op_ref), RegisterOpRef::new(op_ref).effect(self.history))
            })
            .collect();
        for (&op_ref, &effect) in &effects {
            if clip_operation_to_window(self.history, op_ref, window.anchor, window.unplaceable)
                .is_none()
            {
                continue;
            }
            let mut group: BTreeSet<ValueId> = written_or_observed_values(effect).collect();
            groups.retain_mut(|known| {
                let bound = !known.is_disjoint(&group);
                if bound {
                    group.append(known);
                }
                !bound
            });
            groups.push(group);
        }
        let initial = register_value_after(self.history, window.anchor);
        groups.retain(|group| initial.is_none_or(|initial| !group.contains(&initial)));
        groups
    }

    fn try_drop(
        &self,
        window: RegisterWindow,
        dropped: &BTreeSet<RegisterOpRef>,
    ) -> RegisterWindow {
        if dropped.is_empty() {
            return window;
        }
        let operations: Vec<RegisterOpRef> =
            window.operations.iter().copied().filter(|op_ref| !dropped.contains(op_ref)).collect();
        match self.find_non_linearizable_op(window.anchor, window.unplaceable, &operations) {
            // The smaller window may be refuted earlier, and then ends there.
            Some(unplaceable) => self.build_window(window.anchor, unplaceable, operations),
            None => window,
        }
    }
}
