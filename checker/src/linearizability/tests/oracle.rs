//! A brute-force linearizability oracle that tries every order and memoises visited states. It
//! shares only the interpretation of operations with the algorithms under test.

use rustc_hash::FxHashSet;

use super::super::meaning::Meaning;
use crate::history::History;
use crate::history::operation::{Operation, Outcome};
use crate::history::values::ValueId;

/// Returns whether `operations`, all on one register, have a legal order that respects real time.
/// At most 32 of them may write or observe a value.
pub(super) fn is_linearizable(history: &History, operations: &[Operation]) -> bool {
    let operations: Vec<(&Operation, Meaning)> = operations
        .iter()
        .map(|operation| (operation, Meaning::of(history, operation)))
        .filter(|(_, meaning)| *meaning != Meaning::Nothing)
        .collect();
    let must: u32 = (0..operations.len())
        .filter(|&place| operations[place].0.outcome != Outcome::Unknown)
        .fold(0, |bits, place| bits | 1 << place);
    let mut tried = FxHashSet::default();
    let mut open = vec![(0_u32, ValueId::NULL)];
    while let Some((done, value)) = open.pop() {
        if done & must == must {
            return true;
        }
        if !tried.insert((done, value)) {
            continue;
        }
        let left = || operations.iter().enumerate().filter(|(place, _)| done >> place & 1 == 0);
        let first_return_ns = left()
            .filter_map(|(_, (operation, _))| operation.returned_ns())
            .min()
            .unwrap_or(u64::MAX);
        for (place, (operation, meaning)) in left() {
            // Another remaining operation completed before this one was invoked and must go first.
            if operation.invoked_ns > first_return_ns {
                continue;
            }
            let then = match *meaning {
                Meaning::Wrote(written) => Some(written),
                Meaning::Saw(seen) => (seen == value).then_some(value),
                Meaning::SawOther(expected) => (expected != value).then_some(value),
                Meaning::Replaced(expected, new) => (expected == value).then_some(new),
                Meaning::Nothing | Meaning::Foreign => None,
            };
            open.extend(then.map(|then| (done | 1 << place, then)));
        }
    }
    false
}
