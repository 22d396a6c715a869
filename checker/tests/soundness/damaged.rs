//! Compares the checker with brute force on small histories of correct objects that are then
//! damaged: responses and operations are duplicated, lost, swapped or invented, and files are
//! truncated. `SQUALL_LONG=1` tries 5,000 files of each kind.

use std::env;

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use squall_checker::check::{CheckOptions, NodeTraceAvailability, check_history_with};
use squall_checker::history::History;
use squall_checker::linearizability::Options;
use squall_checker::linearizability::general::ModelChoice;
use squall_checker::verdict::Verdict;

/// Type of object that a generated history operates on.
#[derive(Debug, Clone, Copy, PartialEq)]
enum DataObjectKind {
    /// A string that is written and appended to.
    Text,
    /// Transactions on two registers with repeated values.
    Registers,
    /// Transactions on two lists.
    Lists,
    /// An unordered queue.
    Queue,
    Ids,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum DataOpOutcome {
    Ok,
    Fail,
    Unknown,
}

#[derive(Debug, Clone)]
struct DataOp {
    f: &'static str,
    argument: Value,
    result: Value,
    invoked: u64,
    completed: u64,
    outcome: DataOpOutcome,
}

/// Returns the state after `op`, or `None` if its result is impossible. Only the results of
/// successful operations are checked.
fn apply_op(kind: DataObjectKind, state: &Value, op: &DataOp) -> Option<Value> {
    let has_result = op.outcome == DataOpOutcome::Ok;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    match op.f {
        "write" => Some(op.argument.clone()),
        "append" => Some(json!(text(state) + &text(&op.argument))),
        "read" => (!has_result || text(state) == text(&op.result)).then(|| state.clone()),
        "enqueue" => {
            let mut queue = state.as_array()?.clone();
            queue.push(op.argument.clone());
            Some(json!(queue))
        }
        "dequeue" if !has_result || op.result.is_null() => Some(state.clone()),
        "dequeue" => {
            let mut queue = state.as_array()?.clone();
            let index = queue.iter().position(|element| *element == op.result)?;
            queue.remove(index);
            Some(json!(queue))
        }
        "generate" if !has_result => Some(state.clone()),
        "generate" => {
            let mut given = state.as_array()?.clone();
            if given.contains(&op.result) {
                return None;
            }
            given.push(op.result.clone());
            Some(json!(given))
        }
        _ => {
            let mut state = state.clone();
            let steps = if has_result { &op.result } else { &op.argument };
            for step in steps.as_array()? {
                let entry = &mut state[step[1].as_str()?];
                match step[0].as_str()? {
                    "w" => *entry = step[2].clone(),
                    "append" => {
                        let mut list = entry.as_array().cloned().unwrap_or_default();
                        list.push(step[2].clone());
                        *entry = json!(list);
                    }
                    _ => {
                        let is_empty = |value: &Value| *value == json!([]) || value.is_null();
                        let is_same = *entry == step[2]
                            || kind == DataObjectKind::Lists
                                && is_empty(entry)
                                && is_empty(&step[2]);
                        if has_result && !is_same {
                            return None;
                        }
                    }
                }
            }
            Some(state)
        }
    }
}

fn initial_state(kind: DataObjectKind) -> Value {
    match kind {
        DataObjectKind::Text => Value::Null,
        DataObjectKind::Registers | DataObjectKind::Lists => json!({}),
        DataObjectKind::Queue | DataObjectKind::Ids => json!([]),
    }
}

/// Returns whether some real-time order of the successful operations, plus any indeterminate ones,
/// explains every result.
fn has_linearization(kind: DataObjectKind, state: &Value, remaining: &[&DataOp]) -> bool {
    let ends = remaining.iter().filter(|op| op.outcome == DataOpOutcome::Ok).map(|op| op.completed);
    let Some(first_end) = ends.min() else { return true };
    (0..remaining.len()).filter(|&next| remaining[next].invoked <= first_end).any(|next| {
        let others = [&remaining[..next], &remaining[next + 1..]].concat();
        apply_op(kind, state, remaining[next])
            .is_some_and(|state| has_linearization(kind, &state, &others))
    })
}

/// Returns the function, argument and result of a random operation that is legal in `state`.
fn random_legal_op(
    kind: DataObjectKind,
    state: &Value,
    next: u32,
    rng: &mut ChaCha8Rng,
) -> (&'static str, Value, Value) {
    let half = rng.random_ratio(1, 2);
    match kind {
        DataObjectKind::Text if half => ("read", Value::Null, state.clone()),
        DataObjectKind::Text => {
            let f = if rng.random_ratio(1, 4) { "write" } else { "append" };
            let text = json!(["a", "b", "ab"][rng.random_range(0..3)]);
            (f, text.clone(), text)
        }
        DataObjectKind::Queue if half => ("enqueue", json!(next), json!(next)),
        DataObjectKind::Queue => {
            let queue = state.as_array().expect("a queue");
            ("dequeue", Value::Null, queue.choose(rng).cloned().unwrap_or_default())
        }
        DataObjectKind::Ids => ("generate", Value::Null, json!(next)),
        DataObjectKind::Registers | DataObjectKind::Lists => {
            let (mut own, mut argument, mut result) = (state.clone(), Vec::new(), Vec::new());
            for number in 0..rng.random_range(1..=3) {
                let key = ["x", "y"][rng.random_range(0..2)];
                if rng.random_ratio(1, 2) {
                    argument.push(json!(["r", key, null]));
                    result.push(json!(["r", key, own[key]]));
                    continue;
                }
                let step = match kind {
                    DataObjectKind::Lists => json!(["append", key, 10 * next + number]),
                    _ => json!(["w", key, rng.random_range(1..=3)]),
                };
                let op = DataOp { f: "txn", argument: json!([step]), ..placeholder_op() };
                own = apply_op(kind, &own, &op).expect("a write");
                argument.push(step.clone());
                result.push(step);
            }
            ("txn", json!(argument), json!(result))
        }
    }
}

fn placeholder_op() -> DataOp {
    let (argument, result) = (Value::Null, Value::Null);
    DataOp {
        f: "read",
        argument,
        result,
        invoked: 0,
        completed: 0,
        outcome: DataOpOutcome::Unknown,
    }
}

/// Generates a history that is linearizable by construction.
fn linearizable_ops(kind: DataObjectKind, rng: &mut ChaCha8Rng) -> Vec<DataOp> {
    let mut state = initial_state(kind);
    let mut ops: Vec<DataOp> = Vec::new();
    for next in 1..rng.random_range(4..8) {
        let (f, argument, result) = random_legal_op(kind, &state, next, rng);
        let outcome = *[
            DataOpOutcome::Ok,
            DataOpOutcome::Ok,
            DataOpOutcome::Ok,
            DataOpOutcome::Ok,
            DataOpOutcome::Fail,
            DataOpOutcome::Unknown,
        ]
        .choose(rng)
        .expect("an end");
        // The operation takes effect at `moment`, between its invocation and its completion.
        let moment = u64::from(next) * 100;
        let invoked = moment - rng.random_range(1..190).min(moment - 1);
        let op = DataOp {
            f,
            argument,
            result,
            invoked,
            completed: moment + rng.random_range(1..190),
            outcome,
        };
        if outcome == DataOpOutcome::Ok
            || outcome == DataOpOutcome::Unknown && rng.random_ratio(1, 2)
        {
            state = apply_op(kind, &state, &op).expect("a healthy object");
        }
        ops.push(op);
    }
    ops
}

/// Mutates a list in place, or replaces any other value with one of `others`.
fn damage_value(value: &mut Value, others: &[Value], rng: &mut ChaCha8Rng) {
    match value {
        Value::Array(list) if !list.is_empty() => {
            let (index, other) = (rng.random_range(0..list.len()), rng.random_range(0..list.len()));
            match rng.random_range(0..4) {
                0 => list.insert(index, list[other].clone()),
                1 => drop(list.remove(index)),
                2 => list.swap(index, other),
                _ => list[index] = json!(99),
            }
        }
        _ => *value = others.choose(rng).cloned().unwrap_or(json!(99)),
    }
}

fn damage_ops(kind: DataObjectKind, ops: &mut Vec<DataOp>, rng: &mut ChaCha8Rng) {
    let seen: Vec<Value> = ops
        .iter()
        .flat_map(|op| match (&op.result, op.f) {
            (Value::Array(steps), "txn") => steps.iter().map(|step| step[2].clone()).collect(),
            (seen, _) => vec![seen.clone()],
        })
        .collect();
    let index = rng.random_range(0..ops.len());
    match rng.random_range(0..6) {
        0..=2 => {
            let op = &mut ops[index];
            match (op.f, &mut op.result) {
                ("txn", Value::Array(steps)) => {
                    let mut reads: Vec<&mut Value> =
                        steps.iter_mut().filter(|step| step[0] == "r").collect();
                    if let Some(index) = (0..reads.len()).collect::<Vec<_>>().choose(rng) {
                        // The checker rejects a history in which a list read returns a number.
                        let fits =
                            |value: &&Value| kind != DataObjectKind::Lists || !value.is_number();
                        let others: Vec<Value> = seen.iter().filter(fits).cloned().collect();
                        damage_value(&mut reads[*index][2], &others, rng);
                    }
                }
                ("read" | "dequeue" | "generate", value) => damage_value(value, &seen, rng),
                _ => {}
            }
        }
        3 => drop(ops.remove(index)),
        4 => {
            ops[index].outcome = [DataOpOutcome::Ok, DataOpOutcome::Fail, DataOpOutcome::Unknown]
                [rng.random_range(0..3)]
        }
        _ => {
            let mut again = ops[index].clone();
            (again.invoked, again.completed) = (again.invoked + 3, again.completed + 3);
            ops.push(again);
        }
    }
}

/// Formats the operations as JSON lines, with a separate process for each.
fn to_json_lines(ops: &[DataOp]) -> String {
    let mut lines: Vec<(u64, String)> = Vec::new();
    for (process, op) in ops.iter().enumerate() {
        let mut line = |time: u64, kind: &str, value: &Value| {
            let time = time * 16 + process as u64;
            let line =
                json!({"time": time, "type": kind, "process": process, "f": op.f, "value": value});
            lines.push((time, format!("{line}\n")));
        };
        line(op.invoked, "invoke", &op.argument);
        match op.outcome {
            DataOpOutcome::Ok => line(op.completed, "ok", &op.result),
            DataOpOutcome::Fail => line(op.completed, "fail", &op.argument),
            DataOpOutcome::Unknown => line(op.completed, "info", &op.argument),
        }
    }
    lines.sort();
    lines.into_iter().map(|(_, line)| line).collect()
}

fn compare_with_brute_force(kind: DataObjectKind, model: ModelChoice) {
    let n_files = if env::var_os("SQUALL_LONG").is_some() { 5_000 } else { 400 };
    let check_options = CheckOptions { model: Some(model), options: Options::default() };
    let (mut n_unknown, mut count) = (0, [0; 2]);
    for seed in 0..n_files {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut ops = linearizable_ops(kind, &mut rng);
        for _ in 0..rng.random_range(0..3) {
            damage_ops(kind, &mut ops, &mut rng);
        }
        let text = to_json_lines(&ops);
        let history =
            History::read(text.as_bytes()).unwrap_or_else(|error| panic!("{error}\n{text}"));
        let result = check_history_with(&history, NodeTraceAvailability::Missing, &check_options);
        // Give the oracle the same scaled times as the file.
        let at = |time: u64, process: usize| time * 16 + process as u64;
        let candidates: Vec<DataOp> = ops
            .iter()
            .enumerate()
            .filter(|(_, op)| op.outcome != DataOpOutcome::Fail)
            .map(|(process, op)| DataOp {
                invoked: at(op.invoked, process),
                completed: at(op.completed, process),
                ..op.clone()
            })
            .collect();
        let holds =
            has_linearization(kind, &initial_state(kind), &candidates.iter().collect::<Vec<_>>());
        count[usize::from(holds)] += 1;
        match result.verdict {
            Verdict::Valid | Verdict::Vacuous => assert!(holds, "seed {seed}\n{text}"),
            Verdict::Invalid => {
                assert!(!holds, "seed {seed}: {:?}\n{text}", result.most_severe_finding());
                let levels = result.levels.as_ref();
                let has_reason = result.witness.is_some()
                    || levels.is_some_and(|levels| !levels.violations.is_empty());
                assert!(has_reason, "seed {seed}\n{text}");
            }
            _ => n_unknown += 1,
        }
        // A truncated file must be either rejected or checked without a panic.
        let end = rng.random_range(0..text.len());
        if let Ok(history) = History::read(&text.as_bytes()[..end]) {
            check_history_with(&history, NodeTraceAvailability::Missing, &check_options);
        }
    }
    assert!(n_unknown <= n_files / 50, "{n_unknown} of {n_files} files are undecided");
    assert!(count.iter().all(|&count| count > n_files / 20), "{count:?}");
}

#[test]
fn text_that_is_appended_to() {
    compare_with_brute_force(DataObjectKind::Text, ModelChoice::Kv);
}

#[test]
fn transactions_on_registers_with_repeated_values() {
    compare_with_brute_force(DataObjectKind::Registers, ModelChoice::Kv);
}

#[test]
fn transactions_on_lists() {
    compare_with_brute_force(DataObjectKind::Lists, ModelChoice::Kv);
}

#[test]
fn queues_without_an_order() {
    compare_with_brute_force(DataObjectKind::Queue, ModelChoice::UnorderedQueue);
}

#[test]
fn ids() {
    compare_with_brute_force(DataObjectKind::Ids, ModelChoice::UniqueIds);
}
