//! Like [`damaged`](super::damaged), but for objects that track their clients or return several
//! values: locks, accounts and logs. `SQUALL_LONG=1` tries 5,000 files of each kind.

use std::collections::{BTreeMap, BTreeSet};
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

#[derive(Debug, Clone, Copy, PartialEq)]
enum ClientObjectKind {
    /// A lock that any client may release.
    Mutex,
    Owner,
    Reentrant,
    /// A lock that gives each new owner a larger fencing token.
    Fenced,
    /// Accounts with transfers between them and reads of all balances.
    Bank,
    /// Accounts with deposits and withdrawals.
    Ledger,
    /// A Kafka-style log of messages with offsets.
    Log,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum ClientObjectOutcome {
    Ok,
    Fail,
    Unknown,
}

#[derive(Debug, Clone)]
struct ClientObjectOp {
    client: usize,
    /// The client's process id in the history file, as JSON.
    process: String,
    f: &'static str,
    argument: Value,
    result: Value,
    invoked: u64,
    completed: u64,
    outcome: ClientObjectOutcome,
}

fn initial_state(kind: ClientObjectKind) -> Value {
    match kind {
        ClientObjectKind::Bank => json!({"a": 5, "b": 3}),
        ClientObjectKind::Ledger => json!({}),
        ClientObjectKind::Log => json!({"log": [], "read": {}}),
        _ => json!({"owner": null, "depth": 0, "number": 0}),
    }
}

/// Process ids abandoned after an indeterminate operation, with that operation's invocation time.
type RetiredProcesses = BTreeMap<String, u64>;

/// Returns the state after `op`, or `None` if its result is impossible.
fn apply_op(
    kind: ClientObjectKind,
    state: &Value,
    op: &ClientObjectOp,
    retired: &RetiredProcesses,
) -> Option<Value> {
    let mut next_state = state.clone();
    match op.f {
        "acquire" | "release" => {
            let depth = state["depth"].as_i64()?;
            let is_owner = state["owner"].as_str().is_some_and(|owner| {
                owner == op.process || retired.get(owner).is_some_and(|since| *since < op.invoked)
            });
            if kind != ClientObjectKind::Mutex
                && op.outcome == ClientObjectOutcome::Unknown
                && depth > 0
                && is_owner
            {
                // The client may have disconnected and lost the lock, unless it has reacquired it
                // since.
                if state["since"].as_u64() > Some(op.invoked) {
                    return None;
                }
                next_state["depth"] = json!(0);
            } else if op.f == "acquire" {
                if depth > 0 && !(kind == ClientObjectKind::Reentrant && is_owner) {
                    return None;
                }
                if let (ClientObjectKind::Fenced, ClientObjectOutcome::Ok, Some(number)) =
                    (kind, op.outcome, op.result.as_i64())
                {
                    if number <= state["number"].as_i64()? {
                        return None;
                    }
                    next_state["number"] = json!(number);
                }
                next_state["owner"] = json!(op.process);
                next_state["since"] = json!(op.invoked);
                next_state["depth"] = json!(depth + 1);
            } else {
                if depth == 0 || kind != ClientObjectKind::Mutex && !is_owner {
                    return None;
                }
                next_state["depth"] = json!(depth - 1);
            }
        }
        "transfer" if kind == ClientObjectKind::Bank => {
            let amount = op.argument["amount"].as_i64()?;
            for (account, amount) in [("from", -amount), ("to", amount)] {
                let balance = &mut next_state[op.argument[account].as_str()?];
                let left = balance.as_i64()? + amount;
                if left < 0 {
                    return None;
                }
                *balance = json!(left);
            }
        }
        "transfer" => {
            let balance = &mut next_state[op.argument[0].as_str()?];
            let left = balance.as_i64().unwrap_or_default() + op.argument[1].as_i64()?;
            if left < 0 {
                return None;
            }
            *balance = json!(left);
        }
        _ => {
            if op.outcome == ClientObjectOutcome::Ok && op.result != *state {
                return None;
            }
        }
    }
    Some(next_state)
}

/// Returns whether some real-time order of the successful operations, plus any indeterminate ones,
/// explains every result.
fn has_linearization(
    kind: ClientObjectKind,
    state: &Value,
    remaining: &[&ClientObjectOp],
    retired: &RetiredProcesses,
) -> bool {
    let ends =
        remaining.iter().filter(|op| op.outcome == ClientObjectOutcome::Ok).map(|op| op.completed);
    let Some(first_end) = ends.min() else { return true };
    (0..remaining.len()).filter(|&next| remaining[next].invoked <= first_end).any(|next| {
        let others = [&remaining[..next], &remaining[next + 1..]].concat();
        apply_op(kind, state, remaining[next], retired)
            .is_some_and(|state| has_linearization(kind, &state, &others, retired))
    })
}

/// Returns whether all reads have the same total and no negative balance.
fn has_constant_total(ops: &[ClientObjectOp]) -> bool {
    let reads = ops.iter().filter(|op| op.f == "read" && op.outcome == ClientObjectOutcome::Ok);
    let total = |op: &ClientObjectOp| {
        let balances = op.result.as_object()?.values().map(|balance| balance.as_i64());
        balances.map(|balance| balance.filter(|balance| *balance >= 0)).sum::<Option<i64>>()
    };
    let totals: BTreeSet<Option<i64>> = reads.map(total).collect();
    totals.len() <= 1 && !totals.contains(&None)
}

/// Returns whether a single log explains every result: each message has one offset, no consumer
/// skips a message, and no message between polled ones is lost.
fn has_consistent_log(ops: &[ClientObjectOp]) -> bool {
    let sent = |value: &Value, until: u64| {
        ops.iter().any(|op| {
            op.f == "send"
                && op.outcome != ClientObjectOutcome::Fail
                && op.argument[0][2] == *value
                && op.invoked < until
        })
    };
    let mut log: BTreeMap<u64, Value> = BTreeMap::new();
    let mut polled: BTreeSet<u64> = BTreeSet::new();
    for op in ops.iter().filter(|op| op.outcome == ClientObjectOutcome::Ok && op.f != "assign") {
        let all =
            if op.f == "send" { json!([op.result[0][2]]) } else { op.result[0][1]["x"].clone() };
        for message in all.as_array().into_iter().flatten() {
            let offset = message[0].as_u64().expect("an offset");
            if *log.entry(offset).or_insert(message[1].clone()) != message[1]
                || !sent(&message[1], op.completed)
            {
                return false;
            }
            if op.f == "poll" {
                polled.insert(offset);
            }
        }
    }
    let values: BTreeSet<String> = log.values().map(Value::to_string).collect();
    let (first, last) = (polled.first().copied(), polled.last().copied());
    // An indeterminate poll may have consumed the message before any client read past it.
    let may_be_consumed = |offset: u64| {
        let next = polled.range(offset..).next();
        let shows_next = |op: &&ClientObjectOp| {
            let mut messages = op.result[0][1]["x"].as_array().into_iter().flatten();
            op.outcome == ClientObjectOutcome::Ok
                && messages.any(|message| message[0].as_u64() == next.copied())
        };
        let passed = ops.iter().filter(shows_next).map(|op| op.completed).min();
        ops.iter().any(|op| {
            op.f == "poll"
                && op.outcome == ClientObjectOutcome::Unknown
                && Some(op.invoked) <= passed
        })
    };
    let is_lost = |offset: &u64| {
        let is_between = Some(*offset) > first && Some(*offset) < last;
        is_between && !polled.contains(offset) && !may_be_consumed(*offset)
    };
    if values.len() < log.len() || log.keys().any(is_lost) {
        return false;
    }
    // Last polled offset of each consumer that has assigned its keys.
    let mut positions: BTreeMap<&str, Option<u64>> = BTreeMap::new();
    let mut in_order: Vec<&ClientObjectOp> = ops.iter().collect();
    in_order.sort_by_key(|op| op.invoked);
    let mut last_sent: BTreeMap<&str, Option<u64>> = BTreeMap::new();
    for op in in_order.iter().filter(|op| op.f == "send" && op.outcome != ClientObjectOutcome::Fail)
    {
        let offset = op.result[0][2][0].as_u64().filter(|_| op.outcome == ClientObjectOutcome::Ok);
        if last_sent.insert(&op.process, offset).flatten() > offset && offset.is_some() {
            return false;
        }
    }
    for op in
        in_order.into_iter().filter(|op| op.f != "send" && op.outcome != ClientObjectOutcome::Fail)
    {
        if op.outcome == ClientObjectOutcome::Unknown {
            // After a timeout, a consumer may resume from any position.
            positions.remove(op.process.as_str());
            continue;
        }
        if op.f == "assign" {
            positions.insert(&op.process, None);
            continue;
        }
        let mut position = positions.get(op.process.as_str()).copied().flatten();
        for message in op.result[0][1]["x"].as_array().into_iter().flatten() {
            let offset = message[0].as_u64().expect("an offset");
            if let Some(before) = position
                && (offset <= before || log.range(before + 1..offset).next().is_some())
            {
                return false;
            }
            position = Some(offset);
        }
        if let Some(positions) = positions.get_mut(op.process.as_str()) {
            *positions = position;
        }
    }
    true
}

/// Returns the function, argument and result of a random operation that is legal in `state`.
fn random_legal_op(
    kind: ClientObjectKind,
    state: &Value,
    client: usize,
    next: u64,
    rng: &mut ChaCha8Rng,
) -> (&'static str, Value, Value) {
    let half = rng.random_ratio(1, 2);
    match kind {
        ClientObjectKind::Bank if half => ("read", Value::Null, state.clone()),
        ClientObjectKind::Bank => {
            let (from, to) = if rng.random_ratio(1, 2) { ("a", "b") } else { ("b", "a") };
            let most = state[from].as_i64().expect("a balance");
            let argument = json!({"from": from, "to": to, "amount": rng.random_range(0..=most)});
            ("transfer", argument.clone(), argument)
        }
        ClientObjectKind::Ledger => {
            let account = ["a", "b"][rng.random_range(0..2)];
            let most = state[account].as_i64().unwrap_or_default();
            let amount = if half { rng.random_range(1..4) } else { -most.min(3) };
            let argument = json!([account, amount]);
            ("transfer", argument.clone(), argument)
        }
        ClientObjectKind::Log if client == 0 => {
            let offset = state["log"].as_array().map_or(0, Vec::len);
            ("send", json!([["send", "x", next]]), json!([["send", "x", [offset, next]]]))
        }
        ClientObjectKind::Log if state["read"][client.to_string()].is_null() => {
            ("assign", json!(["x"]), json!(["x"]))
        }
        ClientObjectKind::Log => {
            let at = state["read"][client.to_string()].as_u64().expect("a place") as usize;
            let log = state["log"].as_array().expect("a log");
            let end = rng.random_range(at..=log.len().min(at + 3));
            let seen: Vec<Value> = (at..end).map(|at| json!([at, log[at]])).collect();
            ("poll", json!([["poll"]]), json!([["poll", {"x": seen}]]))
        }
        _ => {
            let is_owner = state["owner"] == json!(client.to_string());
            let f = match state["depth"].as_i64() {
                Some(0) => "acquire",
                _ if kind == ClientObjectKind::Reentrant && is_owner && half => "acquire",
                _ => "release",
            };
            let number = state["number"].as_i64().expect("a number") + rng.random_range(1..3);
            let is_numbered = kind == ClientObjectKind::Fenced && f == "acquire";
            (f, Value::Null, if is_numbered { json!(number) } else { Value::Null })
        }
    }
}

/// Returns the log and its consumers' positions after `op` takes effect.
fn apply_log_op(state: &Value, op: &ClientObjectOp) -> Value {
    let mut next_state = state.clone();
    let client = op.client.to_string();
    match op.f {
        "send" => next_state["log"].as_array_mut().expect("a log").push(op.argument[0][2].clone()),
        "assign" => next_state["read"][client] = json!(0),
        _ => {
            let count = op.result[0][1]["x"].as_array().map_or(0, Vec::len) as u64;
            next_state["read"][&client] =
                json!(next_state["read"][&client].as_u64().unwrap_or_default() + count);
        }
    }
    next_state
}

/// Generates a history of a correct object with three sequential clients.
fn correct_ops(kind: ClientObjectKind, rng: &mut ChaCha8Rng) -> Vec<ClientObjectOp> {
    let mut state = initial_state(kind);
    let mut ops: Vec<ClientObjectOp> = Vec::new();
    let mut free_at = [0; 3];
    // Keep the history short where the oracle tries all orders.
    let most = if kind == ClientObjectKind::Log { 20 } else { 10 };
    for next in 1..rng.random_range(5..most) {
        let moment = next * 100;
        let free: Vec<usize> = (0..3).filter(|&client| free_at[client] < moment).collect();
        let owner = state["owner"].as_str().and_then(|owner| owner.parse().ok());
        let is_held = state["depth"].as_i64().is_some_and(|depth| depth > 0);
        let client = match owner.filter(|_| is_held && kind != ClientObjectKind::Mutex) {
            Some(owner) if free.contains(&owner) => owner,
            Some(_) => continue,
            None => match free.choose(rng) {
                Some(&client) => client,
                None => continue,
            },
        };
        let (f, argument, result) = random_legal_op(kind, &state, client, next, rng);
        let outcome = *[
            ClientObjectOutcome::Ok,
            ClientObjectOutcome::Ok,
            ClientObjectOutcome::Ok,
            ClientObjectOutcome::Ok,
            ClientObjectOutcome::Ok,
            ClientObjectOutcome::Fail,
            ClientObjectOutcome::Unknown,
        ]
        .choose(rng)
        .expect("an end");
        let invoked = rng.random_range(free_at[client] + 1..=moment);
        let completed = moment + rng.random_range(1..250);
        free_at[client] = completed;
        let op = ClientObjectOp {
            client,
            process: client.to_string(),
            f,
            argument,
            result,
            invoked,
            completed,
            outcome,
        };
        if outcome == ClientObjectOutcome::Ok
            || outcome == ClientObjectOutcome::Unknown && rng.random_ratio(1, 2)
        {
            state = match kind {
                ClientObjectKind::Log => apply_log_op(&state, &op),
                _ => {
                    apply_op(kind, &state, &op, &RetiredProcesses::new()).expect("a healthy object")
                }
            };
        }
        ops.push(op);
    }
    ops
}

fn damage_list(list: &mut Vec<Value>, rng: &mut ChaCha8Rng) {
    if list.is_empty() {
        return;
    }
    let (index, other) = (rng.random_range(0..list.len()), rng.random_range(0..list.len()));
    match rng.random_range(0..4) {
        0 => list.insert(index, list[other].clone()),
        1 => drop(list.remove(index)),
        2 => list.swap(index, other),
        _ => list[index][usize::from(rng.random_ratio(1, 2))] = json!(rng.random_range(0..9)),
    }
}

fn damage_ops(ops: &mut Vec<ClientObjectOp>, rng: &mut ChaCha8Rng) {
    let index = rng.random_range(0..ops.len());
    let others: Vec<Value> =
        ops.iter().filter(|op| op.f == ops[index].f).map(|op| op.result.clone()).collect();
    match rng.random_range(0..6) {
        0..=2 => match (ops[index].f, &mut ops[index].result) {
            ("read", Value::Object(balances)) => {
                let account = ["a", "b"][rng.random_range(0..2)];
                match rng.random_range(0..4) {
                    0 => drop(balances.remove(account)),
                    1 => drop(balances.insert(account.to_owned(), Value::Null)),
                    2 => drop(balances.insert(account.to_owned(), json!(rng.random_range(-2..9)))),
                    _ => ops[index].result = others.choose(rng).expect("a read").clone(),
                }
            }
            ("poll", seen) => {
                if let Some(list) = seen[0][1]["x"].as_array_mut() {
                    damage_list(list, rng);
                }
            }
            ("send", seen) => seen[0][2][0] = json!(rng.random_range(0..5)),
            ("transfer", seen) if seen.is_array() => {
                seen[1] = json!(rng.random_range(-4..3));
                ops[index].argument = ops[index].result.clone();
            }
            ("acquire", seen) if !seen.is_null() => {
                *seen = others.choose(rng).expect("a number").clone();
            }
            _ => {}
        },
        3 => drop(ops.remove(index)),
        4 => {
            ops[index].outcome =
                [ClientObjectOutcome::Ok, ClientObjectOutcome::Fail, ClientObjectOutcome::Unknown]
                    [rng.random_range(0..3)]
        }
        // Never duplicate a send, because messages must be unique.
        _ if ops[index].f != "send" => {
            let mut again = ops[index].clone();
            (again.invoked, again.completed) = (again.invoked + 3, again.completed + 3);
            again.client = 1 + ops.iter().map(|op| op.client).max().unwrap_or(3).max(2);
            ops.push(again);
        }
        _ => {}
    }
}

/// Assigns process ids and returns the retired ones. Numbered clients get a new id after an
/// indeterminate outcome; named clients keep theirs.
fn assign_process_ids(ops: &mut [ClientObjectOp], have_names: bool) -> RetiredProcesses {
    let mut retired = RetiredProcesses::new();
    let mut numbers: BTreeMap<usize, usize> = BTreeMap::new();
    ops.sort_by_key(|op| op.invoked);
    for op in ops {
        let number = numbers.entry(op.client).or_insert(op.client);
        op.process = if have_names { format!("\"c{}\"", op.client) } else { number.to_string() };
        if op.outcome == ClientObjectOutcome::Unknown && !have_names {
            retired.insert(op.process.clone(), op.invoked);
            *number += 100;
        }
    }
    retired
}

fn to_json_lines(ops: &[ClientObjectOp]) -> String {
    let mut lines: Vec<(u64, String)> = Vec::new();
    for op in ops {
        let mut line = |time: u64, kind: &str, value: &Value| {
            let (name, f) = (&op.process, op.f);
            lines.push((
                time,
                format!(
                    "{{\"time\":{time},\"type\":\"{kind}\",\"process\":{name},\"f\":\"{f}\",\"value\":{value}}}\n"
                ),
            ));
        };
        line(op.invoked, "invoke", &op.argument);
        match op.outcome {
            ClientObjectOutcome::Ok => line(op.completed, "ok", &op.result),
            ClientObjectOutcome::Fail => line(op.completed, "fail", &op.argument),
            ClientObjectOutcome::Unknown => line(op.completed, "info", &op.argument),
        }
    }
    lines.sort();
    lines.into_iter().map(|(_, line)| line).collect()
}

fn compare_with_brute_force(kind: ClientObjectKind, model: ModelChoice) {
    let n_files = if env::var_os("SQUALL_LONG").is_some() { 5_000 } else { 400 };
    let check_options = CheckOptions { model: Some(model), options: Options::default() };
    let (mut n_unknown, mut count) = (0, [0; 2]);
    for seed in 0..n_files {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut ops = correct_ops(kind, &mut rng);
        // Damage a bank more often, because most of its operations reveal nothing.
        for _ in 0..rng.random_range(0..if kind == ClientObjectKind::Bank { 8 } else { 3 }) {
            if !ops.is_empty() {
                damage_ops(&mut ops, &mut rng);
            }
        }
        for (index, op) in (0_u64..).zip(&mut ops) {
            (op.invoked, op.completed) = (op.invoked * 16 + index, op.completed * 16 + index);
        }
        let retired = assign_process_ids(&mut ops, rng.random_ratio(1, 2));
        let text = to_json_lines(&ops);
        let history =
            History::read(text.as_bytes()).unwrap_or_else(|error| panic!("{error}\n{text}"));
        let result = check_history_with(&history, NodeTraceAvailability::Missing, &check_options);
        let candidates: Vec<&ClientObjectOp> =
            ops.iter().filter(|op| op.outcome != ClientObjectOutcome::Fail).collect();
        let has_order = || has_linearization(kind, &initial_state(kind), &candidates, &retired);
        let holds = match kind {
            ClientObjectKind::Log => has_consistent_log(&ops),
            // The bank invariant is weaker than linearizability.
            ClientObjectKind::Bank => has_constant_total(&ops),
            _ => has_order(),
        };
        count[usize::from(holds)] += 1;
        match result.verdict {
            Verdict::Valid | Verdict::Vacuous => assert!(holds, "seed {seed}\n{text}"),
            Verdict::Invalid => {
                let may_hold = holds || kind == ClientObjectKind::Bank && has_order();
                assert!(!may_hold, "seed {seed}: {:?}\n{text}", result.most_severe_finding());
                assert!(result.witness.is_some(), "seed {seed}\n{text}");
            }
            _ => n_unknown += 1,
        }
    }
    // Allow many unknown verdicts, because a numbered client may continue under another id.
    assert!(n_unknown <= n_files / 4, "{n_unknown} of {n_files} files are undecided");
    assert!(count.iter().all(|&count| count > n_files / 20), "{count:?}");
}

#[test]
fn locks() {
    compare_with_brute_force(ClientObjectKind::Mutex, ModelChoice::Mutex);
}

#[test]
fn locks_with_owners() {
    compare_with_brute_force(ClientObjectKind::Owner, ModelChoice::OwnerLock);
    compare_with_brute_force(ClientObjectKind::Reentrant, ModelChoice::ReentrantLock);
}

#[test]
fn locks_with_fencing_tokens() {
    compare_with_brute_force(ClientObjectKind::Fenced, ModelChoice::FencedLock);
}

#[test]
fn accounts() {
    compare_with_brute_force(ClientObjectKind::Bank, ModelChoice::Bank);
    compare_with_brute_force(ClientObjectKind::Ledger, ModelChoice::Ledger);
}

#[test]
fn logs_with_offsets() {
    compare_with_brute_force(ClientObjectKind::Log, ModelChoice::Log);
}
