//! Like [`damaged`](super::damaged), but for objects that track their clients or return several
//! values: locks, accounts and logs. `SQUALL_LONG=1` tries 5,000 files of each kind.

use std::collections::{BTreeMap, BTreeSet};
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

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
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
enum End {
    Ok,
    Fail,
    Unknown,
}

#[derive(Debug, Clone)]
struct Op {
    client: usize,
    /// The client's process id in the history file, as JSON.
    name: String,
    f: &'static str,
    asked: Value,
    seen: Value,
    began: u64,
    ended: u64,
    how: End,
}

fn at_first(kind: Kind) -> Value {
    match kind {
        Kind::Bank => json!({"a": 5, "b": 3}),
        Kind::Ledger => json!({}),
        Kind::Log => json!({"log": [], "read": {}}),
        _ => json!({"owner": null, "depth": 0, "number": 0}),
    }
}

/// Process ids abandoned after an indeterminate operation, with that operation's invocation time.
type Gone = BTreeMap<String, u64>;

/// Returns the state after `op`, or `None` if its result is impossible.
fn after(kind: Kind, held: &Value, op: &Op, gone: &Gone) -> Option<Value> {
    let mut now = held.clone();
    match op.f {
        "acquire" | "release" => {
            let depth = held["depth"].as_i64()?;
            let is_owner = held["owner"].as_str().is_some_and(|owner| {
                owner == op.name || gone.get(owner).is_some_and(|since| *since < op.began)
            });
            if kind != Kind::Mutex && op.how == End::Unknown && depth > 0 && is_owner {
                // The client may have disconnected and lost the lock, unless it has reacquired it
                // since.
                if held["since"].as_u64() > Some(op.began) {
                    return None;
                }
                now["depth"] = json!(0);
            } else if op.f == "acquire" {
                if depth > 0 && !(kind == Kind::Reentrant && is_owner) {
                    return None;
                }
                if let (Kind::Fenced, End::Ok, Some(number)) = (kind, op.how, op.seen.as_i64()) {
                    if number <= held["number"].as_i64()? {
                        return None;
                    }
                    now["number"] = json!(number);
                }
                now["owner"] = json!(op.name);
                now["since"] = json!(op.began);
                now["depth"] = json!(depth + 1);
            } else {
                if depth == 0 || kind != Kind::Mutex && !is_owner {
                    return None;
                }
                now["depth"] = json!(depth - 1);
            }
        }
        "transfer" if kind == Kind::Bank => {
            let amount = op.asked["amount"].as_i64()?;
            for (account, amount) in [("from", -amount), ("to", amount)] {
                let balance = &mut now[op.asked[account].as_str()?];
                let left = balance.as_i64()? + amount;
                if left < 0 {
                    return None;
                }
                *balance = json!(left);
            }
        }
        "transfer" => {
            let balance = &mut now[op.asked[0].as_str()?];
            let left = balance.as_i64().unwrap_or_default() + op.asked[1].as_i64()?;
            if left < 0 {
                return None;
            }
            *balance = json!(left);
        }
        _ => {
            if op.how == End::Ok && op.seen != *held {
                return None;
            }
        }
    }
    Some(now)
}

/// Returns whether some real-time order of the successful operations, plus any indeterminate ones,
/// explains every result.
fn has_order(kind: Kind, held: &Value, left: &[&Op], gone: &Gone) -> bool {
    let ends = left.iter().filter(|op| op.how == End::Ok).map(|op| op.ended);
    let Some(first_end) = ends.min() else { return true };
    (0..left.len()).filter(|&next| left[next].began <= first_end).any(|next| {
        let others = [&left[..next], &left[next + 1..]].concat();
        after(kind, held, left[next], gone)
            .is_some_and(|held| has_order(kind, &held, &others, gone))
    })
}

/// Returns whether all reads have the same total and no negative balance.
fn keeps_its_total(ops: &[Op]) -> bool {
    let reads = ops.iter().filter(|op| op.f == "read" && op.how == End::Ok);
    let total = |op: &Op| {
        let balances = op.seen.as_object()?.values().map(|balance| balance.as_i64());
        balances.map(|balance| balance.filter(|balance| *balance >= 0)).sum::<Option<i64>>()
    };
    let totals: BTreeSet<Option<i64>> = reads.map(total).collect();
    totals.len() <= 1 && !totals.contains(&None)
}

/// Returns whether a single log explains every result: each message has one offset, no consumer
/// skips a message, and no message between polled ones is lost.
fn has_log(ops: &[Op]) -> bool {
    let sent = |value: &Value, until: u64| {
        ops.iter().any(|op| {
            op.f == "send" && op.how != End::Fail && op.asked[0][2] == *value && op.began < until
        })
    };
    let mut log: BTreeMap<u64, Value> = BTreeMap::new();
    let mut polled: BTreeSet<u64> = BTreeSet::new();
    for op in ops.iter().filter(|op| op.how == End::Ok && op.f != "assign") {
        let all = if op.f == "send" { json!([op.seen[0][2]]) } else { op.seen[0][1]["x"].clone() };
        for message in all.as_array().into_iter().flatten() {
            let offset = message[0].as_u64().expect("an offset");
            if *log.entry(offset).or_insert(message[1].clone()) != message[1]
                || !sent(&message[1], op.ended)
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
        let shows_next = |op: &&Op| {
            let mut messages = op.seen[0][1]["x"].as_array().into_iter().flatten();
            op.how == End::Ok && messages.any(|message| message[0].as_u64() == next.copied())
        };
        let passed = ops.iter().filter(shows_next).map(|op| op.ended).min();
        ops.iter().any(|op| op.f == "poll" && op.how == End::Unknown && Some(op.began) <= passed)
    };
    let is_lost = |offset: &u64| {
        let is_between = Some(*offset) > first && Some(*offset) < last;
        is_between && !polled.contains(offset) && !may_be_consumed(*offset)
    };
    if values.len() < log.len() || log.keys().any(is_lost) {
        return false;
    }
    // Last polled offset of each consumer that has assigned its keys.
    let mut stands: BTreeMap<&str, Option<u64>> = BTreeMap::new();
    let mut in_order: Vec<&Op> = ops.iter().collect();
    in_order.sort_by_key(|op| op.began);
    let mut last_sent: BTreeMap<&str, Option<u64>> = BTreeMap::new();
    for op in in_order.iter().filter(|op| op.f == "send" && op.how != End::Fail) {
        let offset = op.seen[0][2][0].as_u64().filter(|_| op.how == End::Ok);
        if last_sent.insert(&op.name, offset).flatten() > offset && offset.is_some() {
            return false;
        }
    }
    for op in in_order.into_iter().filter(|op| op.f != "send" && op.how != End::Fail) {
        if op.how == End::Unknown {
            // After a timeout, a consumer may resume from any position.
            stands.remove(op.name.as_str());
            continue;
        }
        if op.f == "assign" {
            stands.insert(&op.name, None);
            continue;
        }
        let mut stand = stands.get(op.name.as_str()).copied().flatten();
        for message in op.seen[0][1]["x"].as_array().into_iter().flatten() {
            let offset = message[0].as_u64().expect("an offset");
            if let Some(before) = stand
                && (offset <= before || log.range(before + 1..offset).next().is_some())
            {
                return false;
            }
            stand = Some(offset);
        }
        if let Some(stands) = stands.get_mut(op.name.as_str()) {
            *stands = stand;
        }
    }
    true
}

/// Returns the function, argument and result of a random operation that is legal in `state`.
fn drawn(
    kind: Kind,
    held: &Value,
    client: usize,
    next: u64,
    chance: &mut ChaCha8Rng,
) -> (&'static str, Value, Value) {
    let half = chance.random_ratio(1, 2);
    match kind {
        Kind::Bank if half => ("read", Value::Null, held.clone()),
        Kind::Bank => {
            let (from, to) = if chance.random_ratio(1, 2) { ("a", "b") } else { ("b", "a") };
            let most = held[from].as_i64().expect("a balance");
            let asked = json!({"from": from, "to": to, "amount": chance.random_range(0..=most)});
            ("transfer", asked.clone(), asked)
        }
        Kind::Ledger => {
            let account = ["a", "b"][chance.random_range(0..2)];
            let most = held[account].as_i64().unwrap_or_default();
            let amount = if half { chance.random_range(1..4) } else { -most.min(3) };
            let asked = json!([account, amount]);
            ("transfer", asked.clone(), asked)
        }
        Kind::Log if client == 0 => {
            let offset = held["log"].as_array().map_or(0, Vec::len);
            ("send", json!([["send", "x", next]]), json!([["send", "x", [offset, next]]]))
        }
        Kind::Log if held["read"][client.to_string()].is_null() => {
            ("assign", json!(["x"]), json!(["x"]))
        }
        Kind::Log => {
            let at = held["read"][client.to_string()].as_u64().expect("a place") as usize;
            let log = held["log"].as_array().expect("a log");
            let end = chance.random_range(at..=log.len().min(at + 3));
            let seen: Vec<Value> = (at..end).map(|at| json!([at, log[at]])).collect();
            ("poll", json!([["poll"]]), json!([["poll", {"x": seen}]]))
        }
        _ => {
            let is_owner = held["owner"] == json!(client.to_string());
            let f = match held["depth"].as_i64() {
                Some(0) => "acquire",
                _ if kind == Kind::Reentrant && is_owner && half => "acquire",
                _ => "release",
            };
            let number = held["number"].as_i64().expect("a number") + chance.random_range(1..3);
            let is_numbered = kind == Kind::Fenced && f == "acquire";
            (f, Value::Null, if is_numbered { json!(number) } else { Value::Null })
        }
    }
}

/// Returns the log and its consumers' positions after `op` takes effect.
fn after_log(held: &Value, op: &Op) -> Value {
    let mut now = held.clone();
    let client = op.client.to_string();
    match op.f {
        "send" => now["log"].as_array_mut().expect("a log").push(op.asked[0][2].clone()),
        "assign" => now["read"][client] = json!(0),
        _ => {
            let count = op.seen[0][1]["x"].as_array().map_or(0, Vec::len) as u64;
            now["read"][&client] = json!(now["read"][&client].as_u64().unwrap_or_default() + count);
        }
    }
    now
}

/// Generates a history of a correct object with three sequential clients.
fn healthy(kind: Kind, chance: &mut ChaCha8Rng) -> Vec<Op> {
    let mut held = at_first(kind);
    let mut ops: Vec<Op> = Vec::new();
    let mut free_at = [0; 3];
    // Keep the history short where the oracle tries all orders.
    let most = if kind == Kind::Log { 20 } else { 10 };
    for next in 1..chance.random_range(5..most) {
        let moment = next * 100;
        let free: Vec<usize> = (0..3).filter(|&client| free_at[client] < moment).collect();
        let owner = held["owner"].as_str().and_then(|owner| owner.parse().ok());
        let is_held = held["depth"].as_i64().is_some_and(|depth| depth > 0);
        let client = match owner.filter(|_| is_held && kind != Kind::Mutex) {
            Some(owner) if free.contains(&owner) => owner,
            Some(_) => continue,
            None => match free.choose(chance) {
                Some(&client) => client,
                None => continue,
            },
        };
        let (f, asked, seen) = drawn(kind, &held, client, next, chance);
        let how = *[End::Ok, End::Ok, End::Ok, End::Ok, End::Ok, End::Fail, End::Unknown]
            .choose(chance)
            .expect("an end");
        let began = chance.random_range(free_at[client] + 1..=moment);
        let ended = moment + chance.random_range(1..250);
        free_at[client] = ended;
        let op = Op { client, name: client.to_string(), f, asked, seen, began, ended, how };
        if how == End::Ok || how == End::Unknown && chance.random_ratio(1, 2) {
            held = match kind {
                Kind::Log => after_log(&held, &op),
                _ => after(kind, &held, &op, &Gone::new()).expect("a healthy object"),
            };
        }
        ops.push(op);
    }
    ops
}

fn damage_list(list: &mut Vec<Value>, chance: &mut ChaCha8Rng) {
    if list.is_empty() {
        return;
    }
    let (place, other) = (chance.random_range(0..list.len()), chance.random_range(0..list.len()));
    match chance.random_range(0..4) {
        0 => list.insert(place, list[other].clone()),
        1 => drop(list.remove(place)),
        2 => list.swap(place, other),
        _ => list[place][usize::from(chance.random_ratio(1, 2))] = json!(chance.random_range(0..9)),
    }
}

fn damage(ops: &mut Vec<Op>, chance: &mut ChaCha8Rng) {
    let place = chance.random_range(0..ops.len());
    let others: Vec<Value> =
        ops.iter().filter(|op| op.f == ops[place].f).map(|op| op.seen.clone()).collect();
    match chance.random_range(0..6) {
        0..=2 => match (ops[place].f, &mut ops[place].seen) {
            ("read", Value::Object(balances)) => {
                let account = ["a", "b"][chance.random_range(0..2)];
                match chance.random_range(0..4) {
                    0 => drop(balances.remove(account)),
                    1 => drop(balances.insert(account.to_owned(), Value::Null)),
                    2 => {
                        drop(balances.insert(account.to_owned(), json!(chance.random_range(-2..9))))
                    }
                    _ => ops[place].seen = others.choose(chance).expect("a read").clone(),
                }
            }
            ("poll", seen) => {
                if let Some(list) = seen[0][1]["x"].as_array_mut() {
                    damage_list(list, chance);
                }
            }
            ("send", seen) => seen[0][2][0] = json!(chance.random_range(0..5)),
            ("transfer", seen) if seen.is_array() => {
                seen[1] = json!(chance.random_range(-4..3));
                ops[place].asked = ops[place].seen.clone();
            }
            ("acquire", seen) if !seen.is_null() => {
                *seen = others.choose(chance).expect("a number").clone();
            }
            _ => {}
        },
        3 => drop(ops.remove(place)),
        4 => ops[place].how = [End::Ok, End::Fail, End::Unknown][chance.random_range(0..3)],
        // Never duplicate a send, because messages must be unique.
        _ if ops[place].f != "send" => {
            let mut again = ops[place].clone();
            (again.began, again.ended) = (again.began + 3, again.ended + 3);
            again.client = 1 + ops.iter().map(|op| op.client).max().unwrap_or(3).max(2);
            ops.push(again);
        }
        _ => {}
    }
}

/// Assigns process ids and returns the retired ones. Numbered clients get a new id after an
/// indeterminate outcome; named clients keep theirs.
fn name(ops: &mut [Op], have_names: bool) -> Gone {
    let mut gone = Gone::new();
    let mut numbers: BTreeMap<usize, usize> = BTreeMap::new();
    ops.sort_by_key(|op| op.began);
    for op in ops {
        let number = numbers.entry(op.client).or_insert(op.client);
        op.name = if have_names { format!("\"c{}\"", op.client) } else { number.to_string() };
        if op.how == End::Unknown && !have_names {
            gone.insert(op.name.clone(), op.began);
            *number += 100;
        }
    }
    gone
}

fn file(ops: &[Op]) -> String {
    let mut lines: Vec<(u64, String)> = Vec::new();
    for op in ops {
        let mut line = |time: u64, kind: &str, value: &Value| {
            let (name, f) = (&op.name, op.f);
            lines.push((
                time,
                format!(
                    "{{\"time\":{time},\"type\":\"{kind}\",\"process\":{name},\"f\":\"{f}\",\"value\":{value}}}\n"
                ),
            ));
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
        // Damage a bank more often, because most of its operations reveal nothing.
        for _ in 0..chance.random_range(0..if kind == Kind::Bank { 8 } else { 3 }) {
            if !ops.is_empty() {
                damage(&mut ops, &mut chance);
            }
        }
        for (place, op) in (0_u64..).zip(&mut ops) {
            (op.began, op.ended) = (op.began * 16 + place, op.ended * 16 + place);
        }
        let gone = name(&mut ops, chance.random_ratio(1, 2));
        let text = file(&ops);
        let history =
            History::read(text.as_bytes()).unwrap_or_else(|error| panic!("{error}\n{text}"));
        let judged = judge_with(&history, Traces::Missing, &judging);
        let told: Vec<&Op> = ops.iter().filter(|op| op.how != End::Fail).collect();
        let has_order = || has_order(kind, &at_first(kind), &told, &gone);
        let holds = match kind {
            Kind::Log => has_log(&ops),
            // The bank invariant is weaker than linearizability.
            Kind::Bank => keeps_its_total(&ops),
            _ => has_order(),
        };
        count[usize::from(holds)] += 1;
        match judged.verdict {
            Verdict::Valid | Verdict::Vacuous => assert!(holds, "seed {seed}\n{text}"),
            Verdict::Invalid => {
                let may_hold = holds || kind == Kind::Bank && has_order();
                assert!(!may_hold, "seed {seed}: {:?}\n{text}", judged.decisive());
                assert!(judged.witness.is_some(), "seed {seed}\n{text}");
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
    compare(Kind::Mutex, ModelChoice::Mutex);
}

#[test]
fn locks_of_their_owners() {
    compare(Kind::Owner, ModelChoice::OwnerLock);
    compare(Kind::Reentrant, ModelChoice::ReentrantLock);
}

#[test]
fn locks_that_give_numbers() {
    compare(Kind::Fenced, ModelChoice::FencedLock);
}

#[test]
fn accounts() {
    compare(Kind::Bank, ModelChoice::Bank);
    compare(Kind::Ledger, ModelChoice::Ledger);
}

#[test]
fn logs_with_offsets() {
    compare(Kind::Log, ModelChoice::Log);
}
