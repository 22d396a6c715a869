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
pub(crate) enum Act {
    Read(usize, i8),
    Write(usize, i8),
    /// A successful compare-and-set: key, expected value and new value.
    Cas(usize, i8, i8),
    /// A failed compare-and-set: key, expected value and, if reported, the value found.
    Mismatch(usize, i8, Option<i8>),
    /// Atomic reads and writes of several keys.
    Transaction(Vec<Part>),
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
pub(crate) enum Part {
    Read(usize, i8),
    Write(usize, i8),
}

/// Outcome of an operation as seen by its client.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Ending {
    /// The operation took effect and returned a result.
    Happened,
    /// The operation did not take effect and never will.
    Refused,
    /// The operation may take effect at any time after its invocation, or never. Its result is
    /// unknown.
    Unknown,
}

/// An operation with its outcome and closed time interval.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Done {
    pub(crate) act: Act,
    pub(crate) invoked_ns: u64,
    pub(crate) returned_ns: u64,
    pub(crate) ending: Ending,
}

/// Encoded object state. Registers are indexed by key and set members by value. Element 0 holds a
/// counter's sum, a lock's held flag, or a queue's length, followed by its values.
pub(crate) type State = [i8; 16];

/// State before the first operation.
pub(crate) const INITIAL: State = [0; 16];

/// Returns the state after `action`, or `None` if it is illegal in `state`. With `ignore_result`,
/// the values that it read are not checked.
pub(crate) fn after(state: &State, act: &Act, blind: bool) -> Option<State> {
    let mut next = *state;
    let allowed = match act {
        Act::Read(key, saw) => blind || state[*key] == *saw,
        Act::Write(key, value) => {
            next[*key] = *value;
            true
        }
        Act::Cas(key, expected, new) => {
            next[*key] = *new;
            state[*key] == *expected
        }
        Act::Mismatch(key, expected, None) => state[*key] != *expected,
        Act::Mismatch(key, _, Some(saw)) => state[*key] == *saw,
        Act::Transaction(parts) => parts.iter().all(|part| match *part {
            Part::Read(key, saw) => blind || next[key] == saw,
            Part::Write(key, value) => {
                next[key] = value;
                true
            }
        }),
        Act::Add(amount) => {
            next[0] += amount;
            true
        }
        Act::Sum(saw) => blind || state[0] == *saw,
        Act::Insert(value) => {
            next[place(*value)] = 1;
            true
        }
        Act::Remove(value) => {
            next[place(*value)] = 0;
            true
        }
        Act::Contains(value, there) => blind || (state[place(*value)] == 1) == *there,
        Act::Elements(saw) => blind || *saw == elements(state),
        Act::Enqueue(value) => {
            next[0] += 1;
            next[place(next[0])] = *value;
            true
        }
        Act::Dequeue(saw) => {
            if state[0] > 0 {
                next[0] -= 1;
                next[1..].rotate_left(1);
                next[15] = 0;
            }
            blind || front(state) == *saw
        }
        Act::Acquire => {
            next[0] = 1;
            state[0] == 0
        }
        Act::Release => {
            next[0] = 0;
            state[0] == 1
        }
    };
    allowed.then_some(next)
}

fn place(value: i8) -> usize {
    usize::try_from(value).expect("members and lengths are not negative")
}

/// Returns the members of a set in ascending order.
pub(crate) fn elements(state: &State) -> Vec<i8> {
    (0..16).filter(|&value| state[place(value)] == 1).collect()
}

/// Returns the oldest value in a queue, or 0 if it is empty.
pub(crate) fn front(state: &State) -> i8 {
    if state[0] > 0 { state[1] } else { 0 }
}

/// Returns whether the operations have a linearization, by trying all orders.
pub(crate) fn is_linearizable(operations: &[Done]) -> bool {
    let operations: Vec<&Done> =
        operations.iter().filter(|operation| operation.ending != Ending::Refused).collect();
    assert!(operations.len() <= OPERATIONS_MAX, "too many orders to try");
    let precedes = |first: &Done, then: &Done| {
        first.ending == Ending::Happened && first.returned_ns < then.invoked_ns
    };
    let before =
        operations.iter().map(|then| set_of(&operations, |first| precedes(first, then))).collect();
    let left = set_of(&operations, |_| true);
    let must = set_of(&operations, |operation| operation.ending == Ending::Happened);
    let mut search = Search { operations, before, must, failed: FxHashSet::default() };
    search.has_order(left, &INITIAL)
}

/// Returns the indices of the operations that satisfy `predicate`, as a bit set.
fn set_of(operations: &[&Done], wanted: impl Fn(&Done) -> bool) -> u16 {
    (0..operations.len())
        .filter(|&place| wanted(operations[place]))
        .fold(0, |bits, place| bits | 1 << place)
}

struct Search<'a> {
    operations: Vec<&'a Done>,
    /// Bit set of the real-time predecessors of each operation.
    before: Vec<u16>,
    /// Bit set of the operations that every linearization must include.
    must: u16,
    /// Memoised dead ends: the remaining operations and the state.
    failed: FxHashSet<(u16, State)>,
}

impl Search<'_> {
    fn has_order(&mut self, left: u16, state: &State) -> bool {
        if left & self.must == 0 {
            return true;
        }
        if self.failed.contains(&(left, *state)) {
            return false;
        }
        for place in 0..self.operations.len() {
            if left >> place & 1 == 0 || self.before[place] & left != 0 {
                continue;
            }
            let operation = self.operations[place];
            let next = after(state, &operation.act, operation.ending == Ending::Unknown);
            if next.is_some_and(|next| self.has_order(left & !(1 << place), &next)) {
                return true;
            }
        }
        self.failed.insert((left, *state));
        false
    }
}
