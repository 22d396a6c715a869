//! Compares the order of a client's operations at equal times with brute force, for several models.

use std::collections::VecDeque;

use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use squall_checker::check::{CheckOptions, NodeTraceAvailability};
use squall_checker::files::check_interpretations;
use squall_checker::formats::{EdnValue, EventOrder, ReadOptions, read_interpretations};
use squall_checker::model::ModelChoice;
use squall_checker::verdict::Verdict;

use crate::oracle::SoundnessAction::{Add, Cas, Dequeue, Enqueue, Mismatch, Read, Sum, Write};
use crate::oracle::{
    OracleOperation, OracleOutcome, SoundnessAction, is_linearizable, is_linearizable_with,
};
use crate::simulate::{HistgenAction, HistgenOptions, NULL, simulate};

/// Returns whether a sequential client can have run these operations only in this order.
pub(crate) fn intervals_prove_order(first: &OracleOperation, then: &OracleOperation) -> bool {
    first.returned_ns <= then.invoked_ns && then.returned_ns > first.invoked_ns
}

/// Returns an action, and its cells for the function, key, value and status.
fn random_action(model: ModelChoice, rng: &mut ChaCha8Rng) -> (SoundnessAction, String) {
    let (key, value, seen) =
        (rng.random_range(0..2), rng.random_range(1..3), rng.random_range(0..3));
    let text = if seen == 0 { "null".to_owned() } else { seen.to_string() };
    match (model, rng.random_range(0..6)) {
        (ModelChoice::Counter, 0..3) => (Add(1), "add;c;1;ok".into()),
        (ModelChoice::Counter, _) => (Sum(seen), format!("read;c;{seen};ok")),
        (ModelChoice::Queue, 0..4) => (Enqueue(value), format!("enqueue;q;{value};ok")),
        (ModelChoice::Queue, _) => (Dequeue(seen), format!("dequeue;q;{text};ok")),
        (ModelChoice::CasRegister, 0) => {
            (Cas(key, seen, value), format!("cas;{key};[{text},{value}];ok"))
        }
        (ModelChoice::CasRegister, 5) => {
            (Mismatch(key, seen, None), format!("cas;{key};[{text},{value}];mismatch"))
        }
        (_, 0..3) => (Write(key, value), format!("write;{key};{value};ok")),
        _ => (Read(key, seen), format!("read;{key};{text};ok")),
    }
}

fn check_rows(rows: &[String], model: ModelChoice, order: Option<EventOrder>) -> Verdict {
    let text = format!("client;start;end;op;key;value;status\n{}", rows.concat());
    let options = ReadOptions { initial: EdnValue::parse("nil"), ..ReadOptions::default() };
    let file =
        read_interpretations(text.as_bytes(), None, &options, order).expect(&text).interpretations;
    let result = check_interpretations(
        &file,
        NodeTraceAvailability::Missing,
        &CheckOptions { model: Some(model), ..CheckOptions::default() },
        None,
    );
    result.verdict
}

fn compare_with_brute_force(n_seeds: u64) {
    let mut n_revealed = 0;
    for seed in 0..n_seeds {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let model = [
            ModelChoice::Register,
            ModelChoice::CasRegister,
            ModelChoice::Counter,
            ModelChoice::Queue,
        ][seed as usize % 4];
        let (mut operations, mut clients, mut rows) = (Vec::new(), Vec::new(), Vec::new());
        let mut times = [1; 3];
        for _ in 0..rng.random_range(4..9) {
            let client = rng.random_range(0..3);
            let invoked_ns = times[client];
            times[client] += rng.random_range(0..4).min(1);
            let (action, cells) = random_action(model, rng);
            rows.push(format!("{client};{invoked_ns};{};{cells}\n", times[client]));
            operations.push(OracleOperation {
                action,
                invoked_ns,
                returned_ns: times[client],
                outcome: OracleOutcome::Completed,
            });
            clients.push(client);
        }
        if !is_linearizable(&operations) {
            continue;
        }
        for order in [EventOrder::Lines, EventOrder::Time] {
            let is_valid = is_linearizable_with(&operations, |first, then| {
                let is_known = order == EventOrder::Lines
                    || intervals_prove_order(&operations[first], &operations[then]);
                clients[first] == clients[then] && first < then && is_known
            });
            let verdict = check_rows(&rows, model, Some(order));
            let expected: &[Verdict] =
                if is_valid { &[Verdict::Valid, Verdict::Vacuous] } else { &[Verdict::Invalid] };
            assert!(
                expected.contains(&verdict),
                "seed {seed}, {order:?}: {verdict}\n{}",
                rows.concat()
            );
            n_revealed += u64::from(!is_valid);
            rows.shuffle(rng);
        }
    }
    assert!(n_revealed > n_seeds / 20, "the order of ties matters in only {n_revealed} histories");
}

#[test]
fn each_client_keeps_its_order_at_equal_times() {
    compare_with_brute_force(500);
}

#[test]
#[ignore = "slow: tries 10,000 histories"]
fn each_client_keeps_its_order_in_many_histories() {
    compare_with_brute_force(10_000);
}

#[test]
fn a_long_correct_history_stays_valid_with_any_clock() {
    let operations =
        simulate(&HistgenOptions { keys: 3, unknown: 0.01, ..HistgenOptions::default() })
            .operations;
    for tick_ns in [100_000, 1_000_000, 50_000_000] {
        let rows = Vec::from_iter(operations.iter().map(|it| {
            let (f, value) = match it.action {
                HistgenAction::Write(value) => ("write", value),
                _ => ("read", it.observed),
            };
            let value = if value == NULL { String::new() } else { value.to_string() };
            let status = if it.is_unknown() { "timeout" } else { "ok" };
            format!(
                "{};{};{};{f};{};{value};{status}\n",
                it.process,
                it.invoked_ns / tick_ns,
                it.returned_ns / tick_ns,
                it.key
            )
        }));
        assert_eq!(check_rows(&rows, ModelChoice::Register, None), Verdict::Valid);
    }
}

/// Runs five clients against three correct counters or queues, and rounds the times. The rows are
/// grouped by client, so their order says nothing about ties.
fn coarse_rows(model: ModelChoice, n_operations: usize, rng: &mut ChaCha8Rng) -> Vec<String> {
    let mut calls = Vec::new();
    for client in 0..5 {
        let mut now = 100;
        for _ in 0..n_operations / 5 {
            let effect = now + rng.random_range(1..12);
            let end = effect + rng.random_range(1..12);
            calls.push((effect, client, now, end));
            now = end + 1;
        }
    }
    calls.sort_unstable();
    let mut objects: [VecDeque<usize>; 3] = Default::default();
    let mut rows = Vec::new();
    for (element, (_, client, start, end)) in calls.into_iter().enumerate() {
        let key = rng.random_range(0..3);
        let object = &mut objects[key];
        let is_update = rng.random();
        if is_update {
            object.push_back(element + 1);
        }
        let (f, value) = match (model, is_update) {
            (ModelChoice::Counter, true) => ("add", Some(1)),
            (ModelChoice::Counter, false) => ("read", Some(object.len())),
            (_, true) => ("enqueue", Some(element + 1)),
            (_, false) => ("dequeue", object.pop_front()),
        };
        let value = value.map_or("null".to_owned(), |it| it.to_string());
        rows.push((
            client,
            format!("{client};{};{};{f};k{key};{value};ok\n", start / 10, end / 10),
        ));
    }
    rows.sort_by_key(|(client, _)| *client);
    rows.into_iter().map(|(_, row)| row).collect()
}

#[test]
fn a_violation_among_shared_ties_is_found_however_long_the_history_is() {
    for (seed, model) in (0..4).zip([ModelChoice::Counter, ModelChoice::Queue].into_iter().cycle())
    {
        let mut rows = coarse_rows(model, 1_000, &mut ChaCha8Rng::seed_from_u64(seed));
        assert_eq!(
            check_rows(&rows, model, Some(EventOrder::Lines)),
            Verdict::Valid,
            "seed {seed}"
        );
        let [update, look] = match model {
            ModelChoice::Counter => [["add", "1"], ["read", "0"]],
            _ => [["enqueue", "1"], ["dequeue", "null"]],
        };
        // Each client misses the update that the other one has made before it looks.
        for (client, own, other) in [(8, "x", "y"), (9, "y", "x")] {
            rows.push(format!("{client};199;200;{};{own};{};ok\n", update[0], update[1]));
            rows.push(format!("{client};200;201;{};{other};{};ok\n", look[0], look[1]));
        }
        assert_eq!(
            check_rows(&rows, model, Some(EventOrder::Lines)),
            Verdict::Invalid,
            "seed {seed}"
        );
    }
}
