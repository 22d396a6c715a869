//! A brute-force linearizability oracle for all models, which tries every order. It shares no code
//! with the models or the search, and represents each state as a list of integers.

use std::collections::HashSet;

use crate::history::operation::Outcome;
use crate::history::testing::OperationSpec;

/// An operation with its arguments and result. The value 0 stands for null or an empty queue.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum OracleAction {
    Read(usize, i64),
    Write(usize, i64),
    Cas(usize, i64, i64),
    /// A failed compare-and-set, with its key and expected value.
    Mismatch(usize, i64),
    Txn(Vec<(bool, usize, i64)>),
    Increase(i64),
    Sum(i64),
    Add(i64),
    Remove(i64),
    Contains(i64, bool),
    Elements(Vec<i64>),
    Enqueue(i64),
    Dequeue(i64),
    Acquire,
    Release,
}

/// An action with its closed time interval and whether its outcome is unknown.
#[derive(Debug, Clone)]
pub(super) struct TimedOracleAction {
    pub(super) action: OracleAction,
    pub(super) invoked_ns: u64,
    pub(super) returned_ns: u64,
    pub(super) is_unknown: bool,
}

/// Returns the state after `action`, or `None` if the action is impossible. The result of an
/// operation with an unknown outcome is ignored.
pub(super) fn apply_action(
    state: &[i64],
    action: &OracleAction,
    is_unknown: bool,
) -> Option<Vec<i64>> {
    let mut next = state.to_vec();
    let sees = |index: usize, value: i64| is_unknown || state[index] == value;
    let possible = match action {
        OracleAction::Read(key, value) => sees(*key, *value),
        OracleAction::Write(key, value) => {
            next[*key] = *value;
            true
        }
        OracleAction::Cas(key, expected, new) => {
            next[*key] = *new;
            state[*key] == *expected
        }
        OracleAction::Mismatch(key, expected) => state[*key] != *expected,
        OracleAction::Txn(parts) => parts.iter().all(|&(reads, key, value)| {
            if !reads {
                next[key] = value;
            }
            !reads || is_unknown || next[key] == value
        }),
        OracleAction::Increase(amount) => {
            next[0] += amount;
            true
        }
        OracleAction::Sum(seen) => sees(0, *seen),
        OracleAction::Add(value) => {
            if !state.contains(value) {
                next.push(*value);
                next.sort();
            }
            true
        }
        OracleAction::Remove(value) => {
            next.retain(|other| other != value);
            true
        }
        OracleAction::Contains(value, there) => is_unknown || state.contains(value) == *there,
        OracleAction::Elements(seen) => is_unknown || state == seen,
        OracleAction::Enqueue(value) => {
            next.push(*value);
            true
        }
        OracleAction::Dequeue(seen) => {
            let first = state.first().copied().unwrap_or_default();
            next.drain(..state.len().min(1));
            is_unknown || first == *seen
        }
        OracleAction::Acquire => {
            next[0] = 1;
            state[0] == 0
        }
        OracleAction::Release => {
            next[0] = 0;
            state[0] == 1
        }
    };
    possible.then_some(next)
}

/// Returns whether the operations, at most 32, are linearizable from `initial`.
pub(super) fn is_linearizable(initial: &[i64], operations: &[TimedOracleAction]) -> bool {
    let mut tried: HashSet<(u32, Vec<i64>)> = HashSet::new();
    let mut stack = vec![(0_u32, initial.to_vec())];
    while let Some((done, state)) = stack.pop() {
        let remaining: Vec<usize> =
            (0..operations.len()).filter(|index| done >> index & 1 == 0).collect();
        if remaining.iter().all(|&index| operations[index].is_unknown) {
            return true;
        }
        if !tried.insert((done, state.clone())) {
            continue;
        }
        for &index in &remaining {
            let blocked = remaining.iter().any(|&other| {
                let other = &operations[other];
                !other.is_unknown && other.returned_ns < operations[index].invoked_ns
            });
            if !blocked
                && let Some(next) =
                    apply_action(&state, &operations[index].action, operations[index].is_unknown)
            {
                stack.push((done | 1 << index, next));
            }
        }
    }
    false
}

const KEYS: [&str; 3] = ["a", "b", "c"];

/// Converts an oracle operation to its form in a history.
pub(super) fn to_operation_spec(operation: &TimedOracleAction) -> OperationSpec {
    let json = |value: i64| if value == 0 { "null".to_owned() } else { value.to_string() };
    let list = |values: &[i64]| {
        format!("[{}]", values.iter().map(|value| value.to_string()).collect::<Vec<_>>().join(","))
    };
    let null = || "null".to_owned();
    let mut key = Some("k");
    let mut outcome = if operation.is_unknown { Outcome::Unknown } else { Outcome::Ok };
    let (f, argument, seen) = match &operation.action {
        OracleAction::Read(key_index, value) => {
            key = Some(KEYS[*key_index]);
            ("read", null(), json(*value))
        }
        OracleAction::Write(key_index, value) => {
            key = Some(KEYS[*key_index]);
            ("write", json(*value), json(*value))
        }
        OracleAction::Cas(key_index, expected, new) => {
            key = Some(KEYS[*key_index]);
            let pair = format!("[{},{}]", json(*expected), json(*new));
            ("cas", pair.clone(), pair)
        }
        OracleAction::Mismatch(key_index, expected) => {
            key = Some(KEYS[*key_index]);
            outcome = Outcome::Fail;
            ("cas", format!("[{},77]", json(*expected)), String::new())
        }
        OracleAction::Txn(parts) => {
            key = None;
            let part = |seen: bool| {
                let one = |&(reads, key, value): &(bool, usize, i64)| {
                    let shown = if reads && !seen { null() } else { json(value) };
                    format!(r#"["{}","{}",{shown}]"#, if reads { "r" } else { "w" }, KEYS[key])
                };
                format!("[{}]", parts.iter().map(one).collect::<Vec<_>>().join(","))
            };
            ("txn", part(false), part(true))
        }
        OracleAction::Increase(amount) => ("add", amount.to_string(), amount.to_string()),
        OracleAction::Sum(seen) => ("read", null(), seen.to_string()),
        OracleAction::Add(value) => ("add", value.to_string(), value.to_string()),
        OracleAction::Remove(value) => ("remove", value.to_string(), value.to_string()),
        OracleAction::Contains(value, there) => ("contains", value.to_string(), there.to_string()),
        OracleAction::Elements(seen) => ("read", null(), list(seen)),
        OracleAction::Enqueue(value) => ("enqueue", value.to_string(), value.to_string()),
        OracleAction::Dequeue(value) => ("dequeue", null(), json(*value)),
        OracleAction::Acquire => ("acquire", null(), null()),
        OracleAction::Release => ("release", null(), null()),
    };
    OperationSpec {
        f,
        key,
        argument,
        observed: (outcome == Outcome::Ok).then_some(seen),
        invoked_ns: operation.invoked_ns,
        returned_ns: operation.returned_ns,
        outcome,
    }
}
