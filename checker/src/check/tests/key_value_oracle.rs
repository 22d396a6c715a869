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
type OracleKvStore = BTreeMap<&'static str, (u64, Option<u64>)>;

#[derive(Debug, Clone, Copy)]
enum OraclePutCondition {
    None,
    Value(u64),
    Tag(u64),
    Absent,
    Present,
}

#[derive(Debug, Clone, Copy)]
enum OracleKvRequest {
    Get,
    Put { value: u64, condition: OraclePutCondition, ttl: Option<u64> },
    Delete,
    DeleteRange,
    Scan,
    GetAll,
}

#[derive(Debug, Clone)]
struct OracleKvCall {
    key: &'static str,
    request: OracleKvRequest,
    start: u64,
    end: u64,
    /// `None` for a timeout.
    response: Option<Value>,
}

/// Applies a request and returns the store's response.
fn apply(store: &mut OracleKvStore, call: &OracleKvCall) -> Value {
    let held = store.get(call.key).map(|(value, _)| *value);
    match call.request {
        OracleKvRequest::Get => json!(held),
        OracleKvRequest::Put { value, condition, ttl } => {
            let holds = match condition {
                OraclePutCondition::None => true,
                OraclePutCondition::Value(old) | OraclePutCondition::Tag(old) => held == Some(old),
                OraclePutCondition::Absent => held.is_none(),
                OraclePutCondition::Present => held.is_some(),
            };
            if holds {
                store.insert(call.key, (value, ttl.map(|ttl| call.start + ttl)));
            }
            json!(holds)
        }
        OracleKvRequest::Delete => json!(store.remove(call.key).is_some()),
        OracleKvRequest::DeleteRange => json!(store.split_off(call.key).len()),
        OracleKvRequest::Scan => {
            store.range(call.key..).map(|(key, it)| json!([key, it.0])).collect()
        }
        OracleKvRequest::GetAll => {
            KEYS.iter().map(|key| json!(store.get(key).map(|it| it.0))).collect()
        }
    }
}

/// Returns whether the calls in `remaining` can be linearized with no step before `now`.
fn has_linearization(store: &OracleKvStore, now: u64, remaining: &[OracleKvCall]) -> bool {
    let completed = || remaining.iter().filter(|call| call.response.is_some());
    if completed().any(|call| call.end < now) {
        return false;
    }
    let by_expiry = store.iter().filter_map(|(key, (_, expires))| Some((*key, (*expires)?)));
    completed().next().is_none()
        || by_expiry.into_iter().any(|(key, expires)| {
            let mut store = store.clone();
            store.remove(key);
            has_linearization(&store, now.max(expires), remaining)
        })
        || (0..remaining.len()).any(|index| {
            let (mut store, mut remaining) = (store.clone(), remaining.to_vec());
            let call = remaining.remove(index);
            let (response, now) = (apply(&mut store, &call), now.max(call.start));
            call.response.is_none_or(|recorded| recorded == response)
                && has_linearization(&store, now, &remaining)
        })
}

/// Simulates a store that occasionally loses a key or reverts to an older state, and returns its
/// calls.
fn simulate(rng: &mut ChaCha8Rng) -> Vec<OracleKvCall> {
    let (mut store, mut older, mut calls) =
        (OracleKvStore::new(), OracleKvStore::new(), Vec::new());
    let n_keys = rng.random_range(1..=3);
    for number in 1..=rng.random_range(3..=6) {
        let (key, now) = (KEYS[rng.random_range(0..n_keys)], 10 + 10 * number);
        let old = store.get(key).filter(|_| rng.random_bool(0.7));
        let old = old.map_or(rng.random_range(1..=number), |(value, _)| *value);
        let conditions = [
            OraclePutCondition::Value(old),
            OraclePutCondition::Tag(old),
            OraclePutCondition::Absent,
            OraclePutCondition::Present,
        ];
        let condition =
            conditions.get(rng.random_range(0..7)).copied().unwrap_or(OraclePutCondition::None);
        let ttl = rng.random_bool(0.3).then(|| rng.random_range(1..30));
        let others = [
            OracleKvRequest::Get,
            OracleKvRequest::Get,
            OracleKvRequest::Delete,
            OracleKvRequest::DeleteRange,
            OracleKvRequest::Scan,
            OracleKvRequest::GetAll,
        ];
        let put = OracleKvRequest::Put { value: number, condition, ttl };
        let request = others.get(rng.random_range(0..13)).copied().unwrap_or(put);
        let (start, end) = (now - rng.random_range(0..15), now + rng.random_range(0..15));
        let mut call = OracleKvCall { key, request, start, end, response: None };
        store.retain(|_, (_, expires)| expires.is_none_or(|it| it > now) || rng.random_bool(0.3));
        match rng.random_range(0..10) {
            0 => drop(store.remove(key)),
            1 => store.clone_from(&older),
            _ => older.clone_from(&store),
        }
        let is_timeout = rng.random_bool(0.1);
        if !is_timeout || rng.random_bool(0.5) {
            let response = apply(&mut store, &call);
            call.response = (!is_timeout).then_some(response);
        }
        calls.push(call);
    }
    calls
}

fn to_json_line(client: usize, call: &OracleKvCall) -> String {
    let mut line = json!({"client": client, "start_ms": call.start, "end_ms": call.end, "key": call.key, "status": 200});
    let mut set = |name: &str, value: Value| line[name] = value;
    let response = call.response.clone().unwrap_or_default();
    let op = match call.request {
        OracleKvRequest::Get if response.is_null() => {
            set("status", json!(404));
            "get"
        }
        OracleKvRequest::Get => {
            set("etag", json!(format!("e{response}")));
            set("value", response);
            "get"
        }
        OracleKvRequest::Put { value, condition, ttl } => {
            set("value", json!(value));
            set("ttl_ms", json!(ttl));
            match condition {
                OraclePutCondition::None => {}
                OraclePutCondition::Value(old) => set("expected", json!(old)),
                OraclePutCondition::Tag(old) => set("if_match", json!(format!("e{old}"))),
                OraclePutCondition::Absent => set("if_none_match", json!("*")),
                OraclePutCondition::Present => set("xx", json!(true)),
            }
            match response.as_bool() {
                Some(true) => set("etag", json!(format!("e{value}"))),
                _ => set("status", json!(412)),
            }
            "put"
        }
        OracleKvRequest::Delete | OracleKvRequest::DeleteRange => {
            set("deleted", response);
            if let OracleKvRequest::DeleteRange = call.request {
                set("range_end", json!("z"));
            }
            "delete"
        }
        OracleKvRequest::Scan => {
            set("range_end", json!("z"));
            set("value", response);
            "scan"
        }
        OracleKvRequest::GetAll => {
            set("key", json!(KEYS));
            set("value", response);
            "mget"
        }
    };
    set("op", json!(op));
    if call.response.is_none() {
        set("status", json!(503));
    }
    format!("{line}\n")
}

fn assert_agrees_with_brute_force(seeds: std::ops::Range<u64>) {
    let mut counts: BTreeMap<Verdict, u64> = BTreeMap::new();
    for seed in seeds.clone() {
        let calls = simulate(&mut ChaCha8Rng::seed_from_u64(seed));
        let file: String =
            calls.iter().enumerate().map(|(client, call)| to_json_line(client, call)).collect();
        let result = check_file(file.as_bytes(), "").unwrap_or_else(|it| panic!("{it}\n{file}"));
        let wrong = if has_linearization(&OracleKvStore::new(), 0, &calls) {
            Verdict::Invalid
        } else {
            Verdict::Valid
        };
        assert_ne!(result.verdict, wrong, "seed {seed}\n{file}{:#?}", result.findings);
        *counts.entry(result.verdict).or_default() += 1;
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
    assert_agrees_with_brute_force(0..300);
}

#[test]
#[ignore = "slow: 6,000 histories"]
fn many_more_verdicts_agree_with_brute_force() {
    assert_agrees_with_brute_force(300..6_300);
}
