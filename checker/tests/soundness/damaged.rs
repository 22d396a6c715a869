//! Compares the checker with brute force on small histories of correct objects that are then
//! damaged: responses and operations are duplicated, lost, swapped or invented, and files are
//! truncated. `SQUALL_LONG=1` tries 5,000 files of each kind.

use std::env;

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use squall_checker::history::History;
use squall_checker::judge::{Judging, Traces, judge_with};
use squall_checker::linearizability::Options;
use squall_checker::linearizability::general::ModelChoice;
use squall_checker::verdict::Verdict;

/// Type of object that a generated history operates on.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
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
enum End {
    Ok,
    Fail,
    Unknown,
}

#[derive(Debug, Clone)]
struct Op {
    f: &'static str,
    asked: Value,
    seen: Value,
    began: u64,
    ended: u64,
    how: End,
}

/// Returns the state after `op`, or `None` if its result is impossible. Only the results of
/// successful operations are checked.
fn after(kind: Kind, held: &Value, op: &Op) -> Option<Value> {
    let has_seen = op.how == End::Ok;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    match op.f {
        "write" => Some(op.asked.clone()),
        "append" => Some(json!(text(held) + &text(&op.asked))),
        "read" => (!has_seen || text(held) == text(&op.seen)).then(|| held.clone()),
        "enqueue" => {
            let mut queue = held.as_array()?.clone();
            queue.push(op.asked.clone());
            Some(json!(queue))
        }
        "dequeue" if !has_seen || op.seen.is_null() => Some(held.clone()),
        "dequeue" => {
            let mut queue = held.as_array()?.clone();
            let place = queue.iter().position(|element| *element == op.seen)?;
            queue.remove(place);
            Some(json!(queue))
        }
        "generate" if !has_seen => Some(held.clone()),
        "generate" => {
            let mut given = held.as_array()?.clone();
            if given.contains(&op.seen) {
                return None;
            }
            given.push(op.seen.clone());
            Some(json!(given))
        }
        _ => {
            let mut held = held.clone();
            let steps = if has_seen { &op.seen } else { &op.asked };
            for step in steps.as_array()? {
                let there = &mut held[step[1].as_str()?];
                match step[0].as_str()? {
                    "w" => *there = step[2].clone(),
                    "append" => {
                        let mut list = there.as_array().cloned().unwrap_or_default();
                        list.push(step[2].clone());
                        *there = json!(list);
                    }
                    _ => {
                        let is_empty = |value: &Value| *value == json!([]) || value.is_null();
                        let is_same = *there == step[2]
                            || kind == Kind::Lists && is_empty(there) && is_empty(&step[2]);
                        if has_seen && !is_same {
                            return None;
                        }
                    }
                }
            }
            Some(held)
        }
    }
}

fn at_first(kind: Kind) -> Value {
    match kind {
        Kind::Text => Value::Null,
        Kind::Registers | Kind::Lists => json!({}),
        Kind::Queue | Kind::Ids => json!([]),
    }
}

/// Returns whether some real-time order of the successful operations, plus any indeterminate ones,
/// explains every result.
fn has_order(kind: Kind, held: &Value, left: &[&Op]) -> bool {
    let ends = left.iter().filter(|op| op.how == End::Ok).map(|op| op.ended);
    let Some(first_end) = ends.min() else { return true };
    (0..left.len()).filter(|&next| left[next].began <= first_end).any(|next| {
        let others = [&left[..next], &left[next + 1..]].concat();
        after(kind, held, left[next]).is_some_and(|held| has_order(kind, &held, &others))
    })
}

/// Returns the function, argument and result of a random operation that is legal in `state`.
fn drawn(
    kind: Kind,
    held: &Value,
    next: u32,
    chance: &mut ChaCha8Rng,
) -> (&'static str, Value, Value) {
    let half = chance.random_ratio(1, 2);
    match kind {
        Kind::Text if half => ("read", Value::Null, held.clone()),
        Kind::Text => {
            let f = if chance.random_ratio(1, 4) { "write" } else { "append" };
            let text = json!(["a", "b", "ab"][chance.random_range(0..3)]);
            (f, text.clone(), text)
        }
        Kind::Queue if half => ("enqueue", json!(next), json!(next)),
        Kind::Queue => {
            let queue = held.as_array().expect("a queue");
            ("dequeue", Value::Null, queue.choose(chance).cloned().unwrap_or_default())
        }
        Kind::Ids => ("generate", Value::Null, json!(next)),
        Kind::Registers | Kind::Lists => {
            let (mut own, mut asked, mut seen) = (held.clone(), Vec::new(), Vec::new());
            for number in 0..chance.random_range(1..=3) {
                let key = ["x", "y"][chance.random_range(0..2)];
                if chance.random_ratio(1, 2) {
                    asked.push(json!(["r", key, null]));
                    seen.push(json!(["r", key, own[key]]));
                    continue;
                }
                let step = match kind {
                    Kind::Lists => json!(["append", key, 10 * next + number]),
                    _ => json!(["w", key, chance.random_range(1..=3)]),
                };
                let op = Op { f: "txn", asked: json!([step]), ..nothing() };
                own = after(kind, &own, &op).expect("a write");
                asked.push(step.clone());
                seen.push(step);
            }
            ("txn", json!(asked), json!(seen))
        }
    }
}

fn nothing() -> Op {
    let (asked, seen) = (Value::Null, Value::Null);
    Op { f: "read", asked, seen, began: 0, ended: 0, how: End::Unknown }
}

/// Generates a history that is linearizable by construction.
fn healthy(kind: Kind, chance: &mut ChaCha8Rng) -> Vec<Op> {
    let mut held = at_first(kind);
    let mut ops: Vec<Op> = Vec::new();
    for next in 1..chance.random_range(4..8) {
        let (f, asked, seen) = drawn(kind, &held, next, chance);
        let how = *[End::Ok, End::Ok, End::Ok, End::Ok, End::Fail, End::Unknown]
            .choose(chance)
            .expect("an end");
        // The operation takes effect at `moment`, between its invocation and its completion.
        let moment = u64::from(next) * 100;
        let began = moment - chance.random_range(1..190).min(moment - 1);
        let op = Op { f, asked, seen, began, ended: moment + chance.random_range(1..190), how };
        if how == End::Ok || how == End::Unknown && chance.random_ratio(1, 2) {
            held = after(kind, &held, &op).expect("a healthy object");
        }
        ops.push(op);
    }
    ops
}

/// Mutates a list in place, or replaces any other value with one of `others`.
fn damage_value(value: &mut Value, others: &[Value], chance: &mut ChaCha8Rng) {
    match value {
        Value::Array(list) if !list.is_empty() => {
            let (place, other) =
                (chance.random_range(0..list.len()), chance.random_range(0..list.len()));
            match chance.random_range(0..4) {
                0 => list.insert(place, list[other].clone()),
                1 => drop(list.remove(place)),
                2 => list.swap(place, other),
                _ => list[place] = json!(99),
            }
        }
        _ => *value = others.choose(chance).cloned().unwrap_or(json!(99)),
    }
}

fn damage(kind: Kind, ops: &mut Vec<Op>, chance: &mut ChaCha8Rng) {
    let seen: Vec<Value> = ops
        .iter()
        .flat_map(|op| match (&op.seen, op.f) {
            (Value::Array(steps), "txn") => steps.iter().map(|step| step[2].clone()).collect(),
            (seen, _) => vec![seen.clone()],
        })
        .collect();
    let place = chance.random_range(0..ops.len());
    match chance.random_range(0..6) {
        0..=2 => {
            let op = &mut ops[place];
            match (op.f, &mut op.seen) {
                ("txn", Value::Array(steps)) => {
                    let mut reads: Vec<&mut Value> =
                        steps.iter_mut().filter(|step| step[0] == "r").collect();
                    if let Some(place) = (0..reads.len()).collect::<Vec<_>>().choose(chance) {
                        // The checker rejects a history in which a list read returns a number.
                        let fits = |value: &&Value| kind != Kind::Lists || !value.is_number();
                        let others: Vec<Value> = seen.iter().filter(fits).cloned().collect();
                        damage_value(&mut reads[*place][2], &others, chance);
                    }
                }
                ("read" | "dequeue" | "generate", value) => damage_value(value, &seen, chance),
                _ => {}
            }
        }
        3 => drop(ops.remove(place)),
        4 => ops[place].how = [End::Ok, End::Fail, End::Unknown][chance.random_range(0..3)],
        _ => {
            let mut again = ops[place].clone();
            (again.began, again.ended) = (again.began + 3, again.ended + 3);
            ops.push(again);
        }
    }
}

/// Formats the operations as JSON lines, with a separate process for each.
fn file(ops: &[Op]) -> String {
    let mut lines: Vec<(u64, String)> = Vec::new();
    for (process, op) in ops.iter().enumerate() {
        let mut line = |time: u64, kind: &str, value: &Value| {
            let time = time * 16 + process as u64;
            let line =
                json!({"time": time, "type": kind, "process": process, "f": op.f, "value": value});
            lines.push((time, format!("{line}\n")));
        };
        line(op.began, "invoke", &op.asked);
        match op.how {
            End::Ok => line(op.ended, "ok", &op.seen),
            End::Fail => line(op.ended, "fail", &op.asked),
            End::Unknown => line(op.ended, "info", &op.asked),
        }
    }
    lines.sort();
    lines.into_iter().map(|(_, line)| line).collect()
}

fn compare(kind: Kind, model: ModelChoice) {
    let n_files = if env::var_os("SQUALL_LONG").is_some() { 5_000 } else { 400 };
    let judging = Judging { model: Some(model), options: Options::default() };
    let (mut n_unknown, mut count) = (0, [0; 2]);
    for seed in 0..n_files {
        let mut chance = ChaCha8Rng::seed_from_u64(seed);
        let mut ops = healthy(kind, &mut chance);
        for _ in 0..chance.random_range(0..3) {
            damage(kind, &mut ops, &mut chance);
        }
        let text = file(&ops);
        let history =
            History::read(text.as_bytes()).unwrap_or_else(|error| panic!("{error}\n{text}"));
        let judged = judge_with(&history, Traces::Missing, &judging);
        // Give the oracle the same scaled times as the file.
        let at = |time: u64, process: usize| time * 16 + process as u64;
        let told: Vec<Op> = ops
            .iter()
            .enumerate()
            .filter(|(_, op)| op.how != End::Fail)
            .map(|(process, op)| Op {
                began: at(op.began, process),
                ended: at(op.ended, process),
                ..op.clone()
            })
            .collect();
        let holds = has_order(kind, &at_first(kind), &told.iter().collect::<Vec<_>>());
        count[usize::from(holds)] += 1;
        match judged.verdict {
            Verdict::Valid | Verdict::Vacuous => assert!(holds, "seed {seed}\n{text}"),
            Verdict::Invalid => {
                assert!(!holds, "seed {seed}: {:?}\n{text}", judged.decisive());
                let levels = judged.levels.as_ref();
                let has_reason = judged.witness.is_some()
                    || levels.is_some_and(|levels| !levels.violations.is_empty());
                assert!(has_reason, "seed {seed}\n{text}");
            }
            _ => n_unknown += 1,
        }
        // A truncated file must be either rejected or checked without a panic.
        let end = chance.random_range(0..text.len());
        if let Ok(history) = History::read(&text.as_bytes()[..end]) {
            judge_with(&history, Traces::Missing, &judging);
        }
    }
    assert!(n_unknown <= n_files / 50, "{n_unknown} of {n_files} files are undecided");
    assert!(count.iter().all(|&count| count > n_files / 20), "{count:?}");
}

#[test]
fn text_that_is_appended_to() {
    compare(Kind::Text, ModelChoice::Kv);
}

#[test]
fn transactions_on_registers_whose_values_return() {
    compare(Kind::Registers, ModelChoice::Kv);
}

#[test]
fn transactions_on_lists() {
    compare(Kind::Lists, ModelChoice::Kv);
}

#[test]
fn queues_without_an_order() {
    compare(Kind::Queue, ModelChoice::UnorderedQueue);
}

#[test]
fn ids() {
    compare(Kind::Ids, ModelChoice::UniqueIds);
}
