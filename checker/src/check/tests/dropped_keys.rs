//! Tests the rule for dropped keys against a simulated cache, which is correct except that it
//! evicts.

use std::collections::BTreeMap;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use crate::check::{CheckResult, NodeTraceAvailability, check_history};
use crate::finding::Rule;
use crate::history::History;
use crate::verdict::Verdict::{Invalid, Unknown, Valid};

const WORKLOADS: [&str; 8] =
    ["register", "counter", "set", "list-append", "rw-register", "queue", "bank", "lock"];

fn check(workload: &str, mut lines: Vec<Value>, dropped: Option<(&str, u64)>) -> CheckResult {
    let mut header = json!({"workload": workload, "promises": "strong-ser", "total": 20});
    match workload {
        "list-append" | "rw-register" | "bank" => {}
        "queue" => header = json!({"workload": workload, "model": "unordered-queue"}),
        "lock" => header = json!({"workload": workload, "lease_ms": 2_000}),
        _ => header = json!({"workload": workload}),
    }
    lines.sort_by_key(|line| line["time"].as_u64());
    lines.extend(dropped.map(|(cause, since_ns)| {
        json!({"time": 1 << 20, "type": "info", "process": "harness", "f": Rule::DroppedKeys,
            "value": {"node": "n1", "cause": cause, "keys": 3, "since_ns": since_ns}})
    }));
    let mut text = format!("{{\"squall_history\":1,{}\n", &header.to_string()[1..]);
    text.extend(lines.iter().map(|line| format!("{line}\n")));
    check_history(&History::read(text.as_bytes()).unwrap(), NodeTraceAvailability::Missing)
}

/// The contents of the cache. A scalar is a list with one element.
type Cache = BTreeMap<String, Vec<i64>>;

/// Runs a random transaction, and returns its steps as invoked and as completed.
fn transact(is_list: bool, cache: &mut Cache, rng: &mut ChaCha8Rng, fresh: i64) -> (Value, Value) {
    let step = |n: i64| {
        let key = format!("k{}", rng.random_range(0..2));
        let stored = cache.entry(key.clone()).or_default();
        if rng.random() {
            let seen = if is_list { json!(stored) } else { json!(stored.last()) };
            return (json!(["r", key, null]), json!(["r", key, seen]));
        }
        stored.push(fresh + n);
        let write = json!([if is_list { "append" } else { "w" }, key, fresh + n]);
        (write.clone(), write)
    };
    let (invoked, completed): (Vec<_>, Vec<_>) = (0..2).map(step).unzip();
    (invoked.into(), completed.into())
}

/// Runs a random operation, and returns its function, its argument and its completion.
fn operate(
    workload: &str,
    cache: &mut Cache,
    rng: &mut ChaCha8Rng,
    (process, fresh): (i64, i64),
) -> (&'static str, Value, Value) {
    if workload == "list-append" || workload == "rw-register" {
        let (invoked, completed) = transact(workload == "list-append", cache, rng, fresh);
        return ("txn", invoked, json!({"value": completed}));
    }
    let other = cache.get("k1").and_then(|it| it.last().copied()).unwrap_or(10);
    let stored = cache.entry("k0".into()).or_default();
    let (last, refused) = (stored.last().copied(), json!({"type": "fail"}));
    let returning = |f, value: Value| (f, Value::Null, json!({"value": value}));
    match (workload, rng.random_range(0..4)) {
        ("register", 0) => {
            let recent = fresh - 100 * rng.random_range(1..4);
            let expected = [last, None, Some(recent)][rng.random_range(0..3)];
            let error = json!({"type": "fail", "error": {"kind": "mismatch", "seen": last}});
            stored.extend((expected == last).then_some(fresh));
            ("cas", json!([expected, fresh]), if expected == last { json!({}) } else { error })
        }
        ("register", 1 | 2) => returning("read", json!(last)),
        ("counter", 0 | 1) => returning("read", json!(stored.len())),
        ("set", 0 | 1) => returning("read", json!(stored)),
        ("queue", 0) => returning("dequeue", json!((!stored.is_empty()).then(|| stored.remove(0)))),
        ("queue", 1) => returning("drain", json!(std::mem::take(stored))),
        ("bank", 0 | 1) => returning("read", json!({"k0": last.unwrap_or(10), "k1": other})),
        ("bank", _) if other == 0 => ("transfer", json!({"from": "k1", "to": "k0"}), refused),
        ("bank", _) => {
            stored.push(last.unwrap_or(10) + 1);
            cache.insert("k1".into(), vec![other - 1]);
            ("transfer", json!({"from": "k1", "to": "k0", "amount": 1}), json!({}))
        }
        ("lock", _) if last == Some(process) => {
            stored.clear();
            ("release", Value::Null, json!({}))
        }
        ("lock", _) if last.is_some() => ("acquire", Value::Null, refused),
        ("lock", _) => {
            stored.push(process);
            ("acquire", Value::Null, json!({}))
        }
        _ => {
            stored.push(fresh);
            let f = [("register", "write"), ("queue", "enqueue")].into_iter();
            let f = f.filter(|it| it.0 == workload).map(|it| it.1).next().unwrap_or("add");
            (f, json!(if workload == "counter" { 1 } else { fresh }), json!({}))
        }
    }
}

/// Returns overlapping operations of four clients, and the time of the first eviction.
fn simulate(workload: &str, seed: u64, eviction_rate: f64) -> (Vec<Value>, u64) {
    let (mut rng, mut cache) = (ChaCha8Rng::seed_from_u64(seed), Cache::new());
    let (mut lines, mut since_ns, mut processes) = (Vec::new(), u64::MAX, [0, 1, 2, 3]);
    for step in 1..=30_usize {
        let (now, process) = (step as u64 * 100, &mut processes[step % 4]);
        if rng.random_bool(eviction_rate) {
            cache.remove(&format!("k{}", rng.random_range(0..2)));
            since_ns = since_ns.min(now);
        }
        let (f, value, result) = operate(workload, &mut cache, &mut rng, (*process, now as i64));
        let mut line = json!({"type": "invoke", "process": process, "f": f, "value": value});
        if f != "txn" && workload != "bank" {
            line["key"] = "k0".into();
        }
        line["time"] = (now + 200 - rng.random_range(1..190)).into();
        lines.push(line.clone());
        (line["time"], line["type"]) = ((now + 200 + rng.random_range(1..190)).into(), "ok".into());
        if workload != "lock" && rng.random_bool(0.05) {
            (line["type"], *process) = ("info".into(), *process + 4);
        } else {
            line.as_object_mut().unwrap().extend(result.as_object().unwrap().clone());
        }
        lines.push(line);
    }
    (lines, since_ns.saturating_add(200))
}

#[test]
#[ignore = "a long sweep"]
fn a_cache_that_only_evicts_is_never_invalid() {
    for workload in WORKLOADS {
        let mut n_excused = 0;
        for seed in 0..150 {
            let without_eviction = check(workload, simulate(workload, seed, 0.0).0, None);
            assert_eq!(without_eviction.verdict, Valid, "{:?}", without_eviction.findings);
            let (lines, since_ns) = simulate(workload, seed, 0.15);
            let plain = check(workload, lines.clone(), None).verdict;
            let result = check(workload, lines, Some(("eviction", since_ns)));
            let expected = if plain == Invalid { Unknown } else { plain };
            assert_eq!(result.verdict, expected, "{workload} {seed}: {:?}", result.findings);
            if plain == Invalid {
                assert!(result.findings[0].message.contains("eviction removed 3 keys"));
                n_excused += 1;
            }
        }
        assert!(n_excused > 20, "{workload}: {n_excused}");
    }
}

/// Returns one client's operations on one key, each as `FUNCTION VALUE`, 10 ns apart.
fn in_sequence(operations: &str) -> Vec<Value> {
    let lines = |(step, operation): (u64, &str)| {
        let (f, value) = operation.split_once(' ').unwrap();
        let value: Value = serde_json::from_str(value).unwrap();
        let is_read = ["read", "dequeue", "drain"].contains(&f);
        let mut argument = if is_read { Value::Null } else { value.clone() };
        if f == "txn" && value[0][0] == "r" {
            argument[0][2] = Value::Null;
        }
        [(0, "invoke", argument), (1, "ok", value)].map(|(delay, kind, value)| {
            json!({"time": step * 10 + delay, "type": kind, "process": 0, "f": f, "value": value,
                "key": (f != "txn").then_some("k")})
        })
    };
    (1..).zip(operations.split("; ")).flat_map(lines).collect()
}

#[test]
fn a_violation_that_eviction_cannot_explain_still_counts() {
    let appends = r#"txn [["append","k",1]]; txn [["append","k",2]]; txn [["append","k",3]]"#;
    for (workload, operations, expected) in [
        ("register", "write 1; read 1", Valid),
        ("register", "write 1; read null", Unknown),
        ("register", "write 1; read null; write 2; write 3; read 2", Invalid),
        ("register", "write 1; cas [null,2]; write 3; read 2", Invalid),
        ("register", "write 1; read null; read 7", Invalid),
        ("counter", "add 1; add 1; read 1", Unknown),
        ("counter", "add 1; read 0; read 2", Invalid),
        ("set", "add 1; add 2; read [2]", Unknown),
        ("set", "add 1; add 2; add 3; read [1,3]", Invalid),
        ("queue", "enqueue 1; enqueue 2; dequeue 2; drain []", Unknown),
        ("queue", "enqueue 1; enqueue 2; dequeue 2; dequeue 2", Invalid),
        ("list-append", &format!(r#"{appends}; txn [["r","k",[3]]]"#), Unknown),
        ("list-append", &format!(r#"{appends}; txn [["r","k",[1,3]]]"#), Invalid),
        ("rw-register", r#"txn [["w","k",1]]; txn [["r","k",null]]"#, Unknown),
        ("rw-register", r#"txn [["w","k",1]]; txn [["w","k",2]]; txn [["r","k",1]]"#, Invalid),
    ] {
        let result = check(workload, in_sequence(operations), Some(("eviction", 0)));
        assert_eq!(result.verdict, expected, "{operations}: {:?}", result.findings);
        assert!(result.note_texts()[0].contains("eviction"), "{:?}", result.note_texts());
    }
}

#[test]
fn eviction_explains_no_earlier_read_and_no_key_that_it_spares() {
    for dropped in [("eviction", 22), ("volatile-eviction", 0)] {
        let result = check("register", in_sequence("write 1; read null"), Some(dropped));
        assert_eq!(result.verdict, Invalid, "{dropped:?}");
    }
}
