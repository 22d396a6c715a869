//! Tests conditional writes, absent keys, expiry and ranges against a brute-force oracle that tries
//! every order and every expiry time.

use std::collections::BTreeMap;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::check_file;
use crate::verdict::Verdict;

const KEYS: [&str; 3] = ["a", "b", "c"];

/// The value of each key, with the earliest time at which it may expire. The ETag of value 7 is
/// `e7`.
type Store = BTreeMap<&'static str, (u64, Option<u64>)>;

#[derive(Debug, Clone, Copy)]
enum Condition {
    None,
    Value(u64),
    Tag(u64),
    Absent,
    Present,
}

#[derive(Debug, Clone, Copy)]
enum Request {
    Get,
    Put { value: u64, condition: Condition, ttl: Option<u64> },
    Delete,
    DeleteRange,
    Scan,
    GetAll,
}

#[derive(Debug, Clone)]
struct Call {
    key: &'static str,
    request: Request,
    start: u64,
    end: u64,
    /// `None` for a timeout.
    answer: Option<Value>,
}

/// Applies a request and returns the store's response.
fn apply(store: &mut Store, call: &Call) -> Value {
    let held = store.get(call.key).map(|(value, _)| *value);
    match call.request {
        Request::Get => json!(held),
        Request::Put { value, condition, ttl } => {
            let holds = match condition {
                Condition::None => true,
                Condition::Value(old) | Condition::Tag(old) => held == Some(old),
                Condition::Absent => held.is_none(),
                Condition::Present => held.is_some(),
            };
            if holds {
                store.insert(call.key, (value, ttl.map(|ttl| call.start + ttl)));
            }
            json!(holds)
        }
        Request::Delete => json!(store.remove(call.key).is_some()),
        Request::DeleteRange => json!(store.split_off(call.key).len()),
        Request::Scan => store.range(call.key..).map(|(key, it)| json!([key, it.0])).collect(),
        Request::GetAll => KEYS.iter().map(|key| json!(store.get(key).map(|it| it.0))).collect(),
    }
}

/// Returns whether the calls in `remaining` can be linearized with no step before `now`.
fn has_order(store: &Store, now: u64, left: &[Call]) -> bool {
    let answered = || left.iter().filter(|call| call.answer.is_some());
    if answered().any(|call| call.end < now) {
        return false;
    }
    let by_expiry = store.iter().filter_map(|(key, (_, expires))| Some((*key, (*expires)?)));
    answered().next().is_none()
        || by_expiry.into_iter().any(|(key, expires)| {
            let mut store = store.clone();
            store.remove(key);
            has_order(&store, now.max(expires), left)
        })
        || (0..left.len()).any(|index| {
            let (mut store, mut left) = (store.clone(), left.to_vec());
            let call = left.remove(index);
            let (answer, now) = (apply(&mut store, &call), now.max(call.start));
            call.answer.is_none_or(|recorded| recorded == answer) && has_order(&store, now, &left)
        })
}

/// Simulates a store that occasionally loses a key or reverts to an older state, and returns its
/// calls.
fn simulate(random: &mut ChaCha8Rng) -> Vec<Call> {
    let (mut store, mut older, mut calls) = (Store::new(), Store::new(), Vec::new());
    let n_keys = random.random_range(1..=3);
    for number in 1..=random.random_range(3..=6) {
        let (key, now) = (KEYS[random.random_range(0..n_keys)], 10 + 10 * number);
        let old = store.get(key).filter(|_| random.random_bool(0.7));
        let old = old.map_or(random.random_range(1..=number), |(value, _)| *value);
        let conditions =
            [Condition::Value(old), Condition::Tag(old), Condition::Absent, Condition::Present];
        let condition =
            conditions.get(random.random_range(0..7)).copied().unwrap_or(Condition::None);
        let ttl = random.random_bool(0.3).then(|| random.random_range(1..30));
        let others = [
            Request::Get,
            Request::Get,
            Request::Delete,
            Request::DeleteRange,
            Request::Scan,
            Request::GetAll,
        ];
        let put = Request::Put { value: number, condition, ttl };
        let request = others.get(random.random_range(0..13)).copied().unwrap_or(put);
        let (start, end) = (now - random.random_range(0..15), now + random.random_range(0..15));
        let mut call = Call { key, request, start, end, answer: None };
        store
            .retain(|_, (_, expires)| expires.is_none_or(|it| it > now) || random.random_bool(0.3));
        match random.random_range(0..10) {
            0 => drop(store.remove(key)),
            1 => store.clone_from(&older),
            _ => older.clone_from(&store),
        }
        let is_timeout = random.random_bool(0.1);
        if !is_timeout || random.random_bool(0.5) {
            call.answer = Some(apply(&mut store, &call)).filter(|_| !is_timeout);
        }
        calls.push(call);
    }
    calls
}

fn line(client: usize, call: &Call) -> String {
    let mut line = json!({"client": client, "start_ms": call.start, "end_ms": call.end, "key": call.key, "status": 200});
    let mut set = |name: &str, value: Value| line[name] = value;
    let answer = call.answer.clone().unwrap_or_default();
    let op = match call.request {
        Request::Get if answer.is_null() => {
            set("status", json!(404));
            "get"
        }
        Request::Get => {
            set("etag", json!(format!("e{answer}")));
            set("value", answer);
            "get"
        }
        Request::Put { value, condition, ttl } => {
            set("value", json!(value));
            set("ttl_ms", json!(ttl));
            match condition {
                Condition::None => {}
                Condition::Value(old) => set("expected", json!(old)),
                Condition::Tag(old) => set("if_match", json!(format!("e{old}"))),
                Condition::Absent => set("if_none_match", json!("*")),
                Condition::Present => set("xx", json!(true)),
            }
            match answer.as_bool() {
                Some(true) => set("etag", json!(format!("e{value}"))),
                _ => set("status", json!(412)),
            }
            "put"
        }
        Request::Delete | Request::DeleteRange => {
            set("deleted", answer);
            if let Request::DeleteRange = call.request {
                set("range_end", json!("z"));
            }
            "delete"
        }
        Request::Scan => {
            set("range_end", json!("z"));
            set("value", answer);
            "scan"
        }
        Request::GetAll => {
            set("key", json!(KEYS));
            set("value", answer);
            "mget"
        }
    };
    set("op", json!(op));
    if call.answer.is_none() {
        set("status", json!(503));
    }
    format!("{line}\n")
}

fn agrees_with_brute_force(seeds: std::ops::Range<u64>) {
    let mut counts: BTreeMap<Verdict, u64> = BTreeMap::new();
    for seed in seeds.clone() {
        let calls = simulate(&mut ChaCha8Rng::seed_from_u64(seed));
        let file: String =
            calls.iter().enumerate().map(|(client, call)| line(client, call)).collect();
        let judgement = check_file(file.as_bytes(), "").unwrap_or_else(|it| panic!("{it}\n{file}"));
        let wrong =
            if has_order(&Store::new(), 0, &calls) { Verdict::Invalid } else { Verdict::Valid };
        assert_ne!(judgement.verdict, wrong, "seed {seed}\n{file}{:#?}", judgement.findings);
        *counts.entry(judgement.verdict).or_default() += 1;
    }
    // Verdicts stay unknown only for an ETag that was never returned or a value not yet written.
    let count = |verdict| {
        100 * counts.get(&verdict).copied().unwrap_or_default() / (seeds.end - seeds.start)
    };
    assert!(count(Verdict::Valid) > 50 && count(Verdict::Invalid) > 3, "{counts:?}");
    assert!(count(Verdict::Unknown) < 3, "{counts:?}");
}

#[test]
fn verdicts_agree_with_brute_force() {
    agrees_with_brute_force(0..300);
}

#[test]
#[ignore = "slow: 6,000 histories"]
fn many_more_verdicts_agree_with_brute_force() {
    agrees_with_brute_force(300..6_300);
}
