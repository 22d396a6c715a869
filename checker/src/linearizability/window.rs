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
use super::frontier::{FrontierResult, RegisterItem, RegisterProblem, search};
use super::time::{OperationTimes, RegisterOpRef};
use crate::history::History;
use crate::history::values::ValueId;
use crate::sorting::LightSort as _;

/// A time window of register operations that has no linearization.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterWindow {
    /// The operation that fixes the register's value at the start, or [`RegisterOpRef::INITIAL`]
    /// for the initial null.
    pub anchor: RegisterOpRef,
    /// The operation whose return ends the window and makes the violation certain.
    pub unplaceable: RegisterOpRef,
    /// The window's operations, sorted, without the anchor.
    pub operations: Vec<RegisterOpRef>,
}

/// Search budget of one shrinking attempt, in configurations.
const CONFIGURATIONS_PER_ATTEMPT: u64 = 100_000;

/// Number of operations that can be scanned in the time of one configuration.
const OPERATIONS_PER_CONFIGURATION: u64 = 8;

/// Limit on the attempts to drop reads, and on those to drop values.
const ATTEMPTS_MAX: usize = 200;

/// Returns the smallest window found among the operations at `indices`, which are not linearizable
/// up to the return of `unplaceable`.
pub(super) fn shrink_to_window(
    history: &History,
    indices: &[u32],
    unplaceable: RegisterOpRef,
    meter: &BudgetMeter<'_>,
) -> RegisterWindow {
    let shrinker = RegisterShrinker { history, indices, unplaceable, meter: meter.for_shrinking() };
    let window = shrinker.window_with_latest_anchor();
    shrinker.drop_values(shrinker.drop_reads(window))
}

/// Looks for a non-linearizable window that starts and ends within `margin` operations of `middle`.
pub(super) fn find_window_around(
    history: &History,
    indices: &[u32],
    middle: RegisterOpRef,
    margin: usize,
    meter: &BudgetMeter<'_>,
) -> Option<RegisterWindow> {
    let times = OperationTimes::new(history);
    let (invoked_ns, returned_ns) = (times.invoked_ns(middle), times.returned_ns(middle));
    let mut before = Vec::new();
    let mut after = Vec::new();
    for op_ref in indices.iter().map(|&op_ref| RegisterOpRef::new(op_ref)) {
        let at_ns = times.returned_ns(op_ref);
        if at_ns < invoked_ns && anchor_value(history, op_ref).is_some() {
            before.push((at_ns, op_ref));
        } else if at_ns >= returned_ns && at_ns != OperationTimes::NEVER {
            after.push((at_ns, op_ref));
        }
    }
    before.sort_unstable();
    let last = margin.min(after.len()).checked_sub(1)?;
    let end = after.select_nth_unstable(last).1.1;
    let shrinker = RegisterShrinker {
        history,
        indices,
        unplaceable: end,
        // This is a search, not shrinking, so only the per-attempt limit applies.
        meter: meter.with_limit(u64::MAX),
    };
    // Changes that overlap the anchor become optional, so an earlier anchor may miss a violation
    // that a nearer one shows.
    let distances = std::iter::successors(Some(1_usize), |distance| distance.checked_mul(2));
    let anchors = distances.take_while(|distance| *distance <= margin.min(before.len()));
    let anchors = anchors.map(|distance| before[before.len() - distance].1);
    let beginning = (margin > before.len()).then_some(RegisterOpRef::INITIAL);
    let found = anchors.chain(beginning).find_map(|anchor| {
        let operations = shrinker.operations_between(anchor, end);
        let unplaceable = shrinker.find_unplaceable(anchor, end, &operations)?;
        Some(shrinker.build_window(anchor, unplaceable, operations))
    });
    let shrinker = RegisterShrinker { meter: shrinker.meter.for_shrinking(), ..shrinker };
    found.map(|window| shrinker.drop_values(shrinker.drop_reads(window)))
}

/// Returns the register's value just after `anchor` took effect, if the operation determines it.
pub(super) fn anchor_value(history: &History, anchor: RegisterOpRef) -> Option<ValueId> {
    let effect = RegisterEffect::from_op_ref(history, anchor);
    effect.written().or(effect.observed())
}

/// Returns the operation as cut to the window from `anchor` to `unplaceable`, or `None` if the
/// window drops it.
pub(super) fn item_in_window(
    history: &History,
    op_ref: RegisterOpRef,
    anchor: RegisterOpRef,
    unplaceable: RegisterOpRef,
) -> Option<RegisterItem> {
    let times = OperationTimes::new(history);
    let mut item = RegisterItem::from_history(history, op_ref.operation()? as u32);
    let is_change = item.effect.written().is_some();
    let end_ns = times.returned_ns(unplaceable);
    if op_ref == anchor
        || item.invoked_ns > end_ns
        || item.returned_ns < times.invoked_ns(anchor)
        || item.effect == RegisterEffect::NoEffect
    {
        return None;
    }
    let overlaps_anchor =
        anchor != RegisterOpRef::INITIAL && item.invoked_ns <= times.returned_ns(anchor);
    if overlaps_anchor || item.returned_ns > end_ns {
        item.returned_ns = OperationTimes::NEVER;
    }
    (is_change || item.returned_ns != OperationTimes::NEVER).then_some(item)
}

/// Returns the values that an operation writes or observes.
pub(super) fn involved_values(effect: RegisterEffect) -> impl Iterator<Item = ValueId> {
    effect.written().into_iter().chain(effect.observed())
}

struct RegisterShrinker<'a> {
    history: &'a History,
    indices: &'a [u32],
    unplaceable: RegisterOpRef,
    meter: BudgetMeter<'a>,
}

impl RegisterShrinker<'_> {
    /// Returns the first operation that cannot be linearized, or `None` if `operations` are
    /// linearizable or the budget runs out.
    fn find_unplaceable(
        &self,
        anchor: RegisterOpRef,
        unplaceable: RegisterOpRef,
        operations: &[RegisterOpRef],
    ) -> Option<RegisterOpRef> {
        self.meter.charge(operations.len() as u64 / OPERATIONS_PER_CONFIGURATION);
        if self.meter.remaining() == 0 {
            return None;
        }
        let initial = anchor_value(self.history, anchor)?;
        let items = operations
            .iter()
            .filter_map(|&op_ref| item_in_window(self.history, op_ref, anchor, unplaceable));
        let register = RegisterProblem::new(items, initial);
        match self.meter.run_limited(CONFIGURATIONS_PER_ATTEMPT, |meter| search(&register, meter)) {
            FrontierResult::Invalid(item) => register.items[item].index.map(RegisterOpRef::new),
            _ => None,
        }
    }

    /// Returns the window with the latest anchor that works, trying those 1, 2, 4, … operations
    /// before the end.
    fn window_with_latest_anchor(&self) -> RegisterWindow {
        let times = OperationTimes::new(self.history);
        let end_ns = times.returned_ns(self.unplaceable);
        let known = |op_ref: &RegisterOpRef| {
            times.returned_ns(*op_ref) < end_ns && anchor_value(self.history, *op_ref).is_some()
        };
        let mut anchors: Vec<RegisterOpRef> =
            self.indices.iter().map(|&op_ref| RegisterOpRef::new(op_ref)).filter(known).collect();
        anchors.light_sort_by_key(|&op_ref| (times.returned_ns(op_ref), op_ref));
        let distances = std::iter::successors(Some(1_usize), |distance| distance.checked_mul(2));
        for distance in distances.take_while(|distance| *distance <= anchors.len()) {
            let anchor = anchors[anchors.len() - distance];
            let operations = self.operations_between(anchor, self.unplaceable);
            if let Some(unplaceable) = self.find_unplaceable(anchor, self.unplaceable, &operations)
            {
                return self.build_window(anchor, unplaceable, operations);
            }
        }
        let operations = self.operations_between(RegisterOpRef::INITIAL, self.unplaceable);
        self.build_window(RegisterOpRef::INITIAL, self.unplaceable, operations)
    }

    fn operations_between(
        &self,
        anchor: RegisterOpRef,
        unplaceable: RegisterOpRef,
    ) -> Vec<RegisterOpRef> {
        let indices = self.indices.iter().map(|&op_ref| RegisterOpRef::new(op_ref));
        indices
            .filter(|&op_ref| item_in_window(self.history, op_ref, anchor, unplaceable).is_some())
            .collect()
    }

    /// Builds the window from `anchor` to `unplaceable`, keeping those of `operations` that lie in
    /// it.
    fn build_window(
        &self,
        anchor: RegisterOpRef,
        unplaceable: RegisterOpRef,
        mut operations: Vec<RegisterOpRef>,
    ) -> RegisterWindow {
        operations
            .retain(|&op_ref| item_in_window(self.history, op_ref, anchor, unplaceable).is_some());
        RegisterWindow { anchor, unplaceable, operations }
    }

    /// Drops as many reads and failed compare-and-sets as possible, in chunks of halving size.
    fn drop_reads(&self, mut window: RegisterWindow) -> RegisterWindow {
        let is_read = |op_ref: &RegisterOpRef| {
            RegisterEffect::from_op_ref(self.history, *op_ref).written().is_none()
        };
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

    /// Tries to drop each group of values with all its operations.
    fn drop_values(&self, mut window: RegisterWindow) -> RegisterWindow {
        let is_failed_cas = |op_ref: &RegisterOpRef| {
            matches!(
                RegisterEffect::from_op_ref(self.history, *op_ref),
                RegisterEffect::ObservedOther(_)
            )
        };
        if window.operations.iter().any(is_failed_cas) {
            return window;
        }
        for value in self.value_groups(&window).into_iter().take(ATTEMPTS_MAX) {
            let belongs = |op_ref: &&RegisterOpRef| {
                involved_values(RegisterEffect::from_op_ref(self.history, **op_ref))
                    .any(|other_value| value.contains(&other_value))
            };
            let dropped = window.operations.iter().filter(belongs).copied().collect();
            window = self.try_drop(window, &dropped);
        }
        window
    }

    /// Groups the window's values by the compare-and-sets that link them, omitting the initial
    /// value's group.
    fn value_groups(&self, window: &RegisterWindow) -> Vec<BTreeSet<ValueId>> {
        let mut groups: Vec<BTreeSet<ValueId>> = Vec::new();
        let effects: BTreeMap<RegisterOpRef, RegisterEffect> = self
            .indices
            .iter()
            .map(|&op_ref| {
                (
                    RegisterOpRef::new(op_ref),
                    RegisterEffect::from_op_ref(self.history, RegisterOpRef::new(op_ref)),
                )
            })
            .collect();
        for (&op_ref, &effect) in &effects {
            if item_in_window(self.history, op_ref, window.anchor, window.unplaceable).is_none() {
                continue;
            }
            let mut group: BTreeSet<ValueId> = involved_values(effect).collect();
            groups.retain_mut(|known| {
                let bound = !known.is_disjoint(&group);
                if bound {
                    group.append(known);
                }
                !bound
            });
            groups.push(group);
        }
        let initial = anchor_value(self.history, window.anchor);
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
        match self.find_unplaceable(window.anchor, window.unplaceable, &operations) {
            // The smaller window may be refuted earlier, and then ends there.
            Some(unplaceable) => self.build_window(window.anchor, unplaceable, operations),
            None => window,
        }
    }
}
