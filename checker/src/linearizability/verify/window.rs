//! Verifies a window certificate: the window is soundly cut from the history, and has no
//! linearization.

use rustc_hash::FxHashSet;

use super::super::budget::{Budget, BudgetMeter};
use super::super::effect::RegisterEffect;
use super::super::frontier::{FrontierResult, RegisterProblem, SweepOperation, search};
use super::super::time::{OperationTimes, RegisterOpRef};
use super::super::window::{
    RegisterWindow, clip_operation_to_window, register_value_after, written_or_observed_values,
};
use super::{CertificateVerifier, RegisterProofError, require};
use crate::history::values::ValueId;

impl CertificateVerifier<'_> {
    /// Checks that the window omits only operations that are safe to omit, and that the remaining
    /// operations have no linearization.
    pub(super) fn verify_window(&self, window: &RegisterWindow) -> Result<(), RegisterProofError> {
        let RegisterWindow { anchor, unplaceable, ref operations } = *window;
        let returned = |index: RegisterOpRef| {
            Ok(self.operation(index)?.is_none_or(|operation| operation.returned_ns().is_some()))
        };
        require(
            returned(anchor)? && returned(unplaceable)?,
            "the first or last operation of the proof's counterexample never returned",
        )?;
        let initial = register_value_after(self.history, anchor).ok_or(RegisterProofError(
            "the first operation of the proof's counterexample neither writes nor observes a \
             value, so the register's starting value is unknown",
        ))?;
        require(
            operations.is_sorted_by(|one, other| one < other),
            "the proof's counterexample lists an operation twice or out of order",
        )?;
        let mut items = Vec::new();
        for &index in operations {
            self.operation(index)?;
            let item = clip_operation_to_window(self.history, index, anchor, unplaceable);
            items.push(item.ok_or(RegisterProofError(
                "the proof lists an operation that is outside the time span of its \
                     counterexample",
            ))?);
        }
        let kept: FxHashSet<ValueId> = items
            .iter()
            .flat_map(|item| written_or_observed_values(item.effect))
            .chain([initial])
            .collect();
        let has_failed_cas =
            items.iter().any(|item| matches!(item.effect, RegisterEffect::ObservedOther(_)));
        let key_operations =
            (0..).zip(&self.history.operations).filter(|(_, operation)| operation.key == self.key);
        for (index, _) in key_operations
            .filter(|&(index, _)| operations.binary_search(&RegisterOpRef::new(index)).is_err())
        {
            let Some(left_out) = clip_operation_to_window(
                self.history,
                RegisterOpRef::new(index),
                anchor,
                unplaceable,
            ) else {
                continue;
            };
            let is_relevant = has_failed_cas
                || written_or_observed_values(left_out.effect).any(|value| kept.contains(&value));
            require(
                left_out.effect.written().is_none() || !is_relevant,
                "the proof's counterexample omits a write that could make its operations \
                 linearizable",
            )?;
        }
        require(
            !may_be_linearizable(&items, initial),
            "the operations that the proof gives as a counterexample are linearizable",
        )
    }
}

/// Largest window, in operations, that is checked by brute force.
const BRUTE_FORCE_OPERATIONS_MAX: usize = 20;

/// Returns `false` if `items` are certainly not linearizable.
///
/// Small inputs are checked by memoised brute force. Larger ones use the checker's own search, so
/// the check is not independent. If that search runs out of budget, the result is `true`.
fn may_be_linearizable(items: &[SweepOperation], initial: ValueId) -> bool {
    if items.len() > BRUTE_FORCE_OPERATIONS_MAX {
        let register = RegisterProblem::new(items.iter().copied(), initial);
        return !matches!(
            search(&register, &BudgetMeter::new(Budget::default(), None)),
            FrontierResult::Invalid(_)
        );
    }
    let mut tried = FxHashSet::default();
    let mut stack = vec![(0_u32, initial)];
    while let Some((done, value)) = stack.pop() {
        let remaining = || (0..items.len()).filter(|index| done >> index & 1 == 0);
        let first_return_ns = remaining()
            .map(|index| items[index].returned_ns)
            .min()
            .unwrap_or(OperationTimes::NEVER);
        if first_return_ns == OperationTimes::NEVER {
            return true;
        }
        if !tried.insert((done, value)) {
            continue;
        }
        for index in remaining().filter(|&index| items[index].invoked_ns <= first_return_ns) {
            let next_value = match items[index].effect {
                RegisterEffect::Wrote(written) => Some(written),
                RegisterEffect::Observed(seen) => (seen == value).then_some(value),
                RegisterEffect::ObservedOther(expected) => (expected != value).then_some(value),
                RegisterEffect::Replaced(expected, new) => (expected == value).then_some(new),
                RegisterEffect::NoEffect | RegisterEffect::Unsupported => None,
            };
            stack.extend(next_value.map(|next_value| (done | 1 << index, next_value)));
        }
    }
    false
}
