//! A brute-force oracle that follows the definition of linearizability: it searches for an order of
//! the operations that respects real time and explains every result. It shares no types or
//! semantics with the checker.

use rustc_hash::FxHashSet;

/// Maximum number of operations that the oracle accepts.
pub(crate) const OPERATIONS_MAX: usize = 10;

/// Number of keys in multi-key histories.
pub(crate) const KEYS: usize = 3;

/// An operation's function, arguments and result. The value 0 stands for null or an empty queue.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum SoundnessAction {
    Read(usize, i8),
    Write(usize, i8),
    /// A successful compare-and-set: key, expected value and new value.
    Cas(usize, i8, i8),
    /// A failed compare-and-set: key, expected value and, if reported, the value found.
    Mismatch(usize, i8, Option<i8>),
    /// Atomic reads and writes of several keys.
    Transaction(Vec<OracleTxnStep>),
    Add(i8),
    Sum(i8),
    Insert(i8),
    Remove(i8),
    Contains(i8, bool),
    Elements(Vec<i8>),
    Enqueue(i8),
    Dequeue(i8),
    Acquire,
    Release,
}

/// A read or write within a transaction.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum OracleTxnStep {
    Read(usize, i8),
    Write(usize, i8),
}

/// Outcome of an operation as seen by its client.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum OracleOutcome {
    /// The operation took effect and returned a result.
    Completed,
    /// The operation did not take effect and never will.
    Failed,
    /// The operation may take effect at any time after its invocation, or never. Its result is
    /// unknown.
    Unknown,
}

/// An operation with its outcome and closed time interval.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct OracleOperation {
    pub(crate) action: SoundnessAction,
    pub(crate) invoked_ns: u64,
    pub(crate) returned_ns: u64,
    pub(crate) outcome: OracleOutcome,
}

/// Encoded object state. Registers are indexed by key and set members by value. Element 0 holds a
/// counter's sum, a lock's held flag, or a queue's length, followed by its values.
pub(crate) type OracleState = [i8; 16];

/// State before the first operation.
pub(crate) const INITIAL: OracleState = [0; 16];

/// Returns the state after `action`, or `None` if it is illegal in `state`. With `ignore_result`,
/// the values that it read are not checked.
pub(crate) fn apply_action(
    state: &OracleState,
    action: &SoundnessAction,
    ignore_result: bool,
) -> Option<OracleState> {
    let mut next = *state;
    let allowed = match action {
        SoundnessAction::Read(key, observed) => ignore_result || state[*key] == *observed,
        SoundnessAction::Write(key, value) => {
            next[*key] = *value;
            true
        }
        SoundnessAction::Cas(key, expected, new) => {
            next[*key] = *new;
            state[*key] == *expected
        }
        SoundnessAction::Mismatch(key, expected, None) => state[*key] != *expected,
        SoundnessAction::Mismatch(key, _, Some(observed)) => state[*key] == *observed,
        SoundnessAction::Transaction(parts) => parts.iter().all(|part| match *part {
            OracleTxnStep::Read(key, observed) => ignore_result || next[key] == observed,
            OracleTxnStep::Write(key, value) => {
                next[key] = value;
                true
            }
        }),
        SoundnessAction::Add(amount) => {
            next[0] += amount;
            true
        }
        SoundnessAction::Sum(observed) => ignore_result || state[0] == *observed,
        SoundnessAction::Insert(value) => {
            next[to_index(*value)] = 1;
            true
        }
        SoundnessAction::Remove(value) => {
            next[to_index(*value)] = 0;
            true
        }
        SoundnessAction::Contains(value, is_member) => {
            ignore_result || (state[to_index(*value)] == 1) == *is_member
        }
        SoundnessAction::Elements(observed) => ignore_result || *observed == set_members(state),
        SoundnessAction::Enqueue(value) => {
            next[0] += 1;
            next[to_index(next[0])] = *value;
            true
        }
        SoundnessAction::Dequeue(observed) => {
            if state[0] > 0 {
                next[0] -= 1;
                next[1..].rotate_left(1);
                next[15] = 0;
            }
            ignore_result || queue_front(state) == *observed
        }
        SoundnessAction::Acquire => {
            next[0] = 1;
            state[0] == 0
        }
        SoundnessAction::Release => {
            next[0] = 0;
            state[0] == 1
        }
    };
    allowed.then_some(next)
}

fn to_index(value: i8) -> usize {
    usize::try_from(value).expect("members and lengths are not negative")
}

/// Returns the members of a set in ascending order.
pub(crate) fn set_members(state: &OracleState) -> Vec<i8> {
    (0..16).filter(|&value| state[to_index(value)] == 1).collect()
}

/// Returns the oldest value in a queue, or 0 if it is empty.
pub(crate) fn queue_front(state: &OracleState) -> i8 {
    if state[0] > 0 { state[1] } else { 0 }
}

/// Returns whether the operations have a linearization, by trying all orders.
pub(crate) fn is_linearizable(operations: &[OracleOperation]) -> bool {
    is_linearizable_with(operations, |_, _| false)
}

/// Also keeps the pairs of indices for which `is_ordered` holds in that order.
pub(crate) fn is_linearizable_with(
    all: &[OracleOperation],
    is_ordered: impl Fn(usize, usize) -> bool,
) -> bool {
    let index = |operation: &OracleOperation| {
        all.iter().position(|it| std::ptr::eq(it, operation)).expect("one of them")
    };
    let operations: Vec<&OracleOperation> =
        all.iter().filter(|operation| operation.outcome != OracleOutcome::Failed).collect();
    assert!(operations.len() <= OPERATIONS_MAX, "too many orders to try");
    let precedes = |first: &OracleOperation, then: &OracleOperation| {
        first.outcome == OracleOutcome::Completed
            && (first.returned_ns < then.invoked_ns || is_ordered(index(first), index(then)))
    };
    let before = operations
        .iter()
        .map(|then| index_mask(&operations, |first| precedes(first, then)))
        .collect();
    let remaining = index_mask(&operations, |_| true);
    let required =
        index_mask(&operations, |operation| operation.outcome == OracleOutcome::Completed);
    let mut search =
        OracleSearch { operations, predecessors: before, required, failed: FxHashSet::default() };
    search.has_linearization(remaining, &INITIAL)
}

/// Returns the indices of the operations that satisfy `predicate`, as a bit set.
fn index_mask(
    operations: &[&OracleOperation],
    predicate: impl Fn(&OracleOperation) -> bool,
) -> u16 {
    (0..operations.len())
        .filter(|&index| predicate(operations[index]))
        .fold(0, |bits, index| bits | 1 << index)
}

struct OracleSearch<'a> {
    operations: Vec<&'a OracleOperation>,
    /// Bit set of the real-time predecessors of each operation.
    predecessors: Vec<u16>,
    /// Bit set of the operations that every linearization must include.
    required: u16,
    /// Memoised dead ends: the remaining operations and the state.
    failed: FxHashSet<(u16, OracleState)>,
}

impl OracleSearch<'_> {
    fn has_linearization(&mut self, remaining: u16, state: &OracleState) -> bool {
        if remaining & self.required == 0 {
            return true;
        }
        if self.failed.contains(&(remaining, *state)) {
            return false;
        }
        for index in 0..self.operations.len() {
            if remaining >> index & 1 == 0 || self.predecessors[index] & remaining != 0 {
                continue;
            }
            let operation = self.operations[index];
            let next =
                apply_action(state, &operation.action, operation.outcome == OracleOutcome::Unknown);
            if next.is_some_and(|next| self.has_linearization(remaining & !(1 << index), &next)) {
                return true;
            }
        }
        self.failed.insert((remaining, *state));
        false
    }
}
