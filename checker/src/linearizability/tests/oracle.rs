//! A brute-force linearizability oracle that tries every order and memoises visited states. It
//! shares only the interpretation of operations with the algorithms under test.

use rustc_hash::FxHashSet;

use super::super::effect::RegisterEffect;
use crate::history::History;
use crate::history::operation::{Operation, Outcome};
use crate::history::values::ValueId;

/// Returns whether `operations`, all on one register, have a legal order that respects real time.
/// At most 32 of them may write or observe a value.
pub(super) fn is_linearizable(history: &History, operations: &[Operation]) -> bool {
    let operations: Vec<(&Operation, RegisterEffect)> = operations
        .iter()
        .map(|operation| (operation, RegisterEffect::from_operation(history, operation)))
        .filter(|(_, meaning)| *meaning != RegisterEffect::NoEffect)
        .collect();
    let required: u32 = (0..operations.len())
        .filter(|&index| operations[index].0.outcome != Outcome::Unknown)
        .fold(0, |bits, index| bits | 1 << index);
    let mut tried = FxHashSet::default();
    let mut stack = vec![(0_u32, ValueId::NULL)];
    while let Some((done, value)) = stack.pop() {
        if done & required == required {
            return true;
        }
        if !tried.insert((done, value)) {
            continue;
        }
        let remaining =
            || operations.iter().enumerate().filter(|(index, _)| done >> index & 1 == 0);
        let first_return_ns = remaining()
            .filter_map(|(_, (operation, _))| operation.returned_ns())
            .min()
            .unwrap_or(u64::MAX);
        for (index, (operation, meaning)) in remaining() {
            // Another remaining operation completed before this one was invoked and must go first.
            if operation.invoked_ns > first_return_ns {
                continue;
            }
            let next_value = match *meaning {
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
