//! Compares the joint search, and counters that can be set, with a search through all orders.

use std::collections::VecDeque;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::history::History;
use crate::history::testing::rounds;
use crate::history::ties::ClientTies;
use crate::linearizability::Options;
use crate::linearizability::general::{JointOrder, check_model, search_joint_order};
use crate::model::ModelChoice;
use crate::verdict::Verdict;

#[derive(Debug, Clone, Copy)]
struct TiedCall {
    client: usize,
    key: usize,
    f: &'static str,
    value: Option<i64>,
    times: [u64; 2],
    /// `ok`, `fail` or `info`.
    end: &'static str,
}

/// A queue, or a counter as its only element.
type TiedObjects = [VecDeque<i64>; 2];

fn apply(objects: &mut TiedObjects, call: &TiedCall) -> bool {
    let object = &mut objects[call.key];
    let count = object.front().copied();
    match call.f {
        _ if call.end == "fail" => {}
        "enqueue" => object.extend(call.value),
        "dequeue" => return object.pop_front() == call.value || call.end == "info",
        "add" => *object = VecDeque::from([count.unwrap_or(0) + call.value.unwrap()]),
        "write" => *object = VecDeque::from_iter(call.value),
        _ => return call.value == count || call.value == Some(count.unwrap_or(0)),
    }
    true
}

/// `calls` are in the order of each client.
fn has_order(calls: &[TiedCall], objects: &TiedObjects, keeps_client_order: bool) -> bool {
    calls.iter().all(|it| it.end == "info")
        || calls.iter().enumerate().any(|(index, call)| {
            let must_wait = calls.iter().enumerate().any(|(place, other)| {
                let is_own = keeps_client_order && other.client == call.client && place < index;
                other.end != "info" && (other.times[1] < call.times[0] || is_own)
            });
            let mut after = objects.clone();
            let rest = [&calls[..index], &calls[index + 1..]].concat();
            !must_wait && apply(&mut after, call) && has_order(&rest, &after, keeps_client_order)
        })
}

fn random_calls(model: ModelChoice, rng: &mut ChaCha8Rng) -> Vec<TiedCall> {
    let mut times = [1; 3];
    let mut objects = TiedObjects::default();
    let mut calls = Vec::new();
    for number in 1..rng.random_range(5..10) {
        let client = rng.random_range(0..3);
        let start = times[client];
        if start == 0 {
            continue;
        }
        let key = rng.random_range(0..2);
        let (f, value) = match (model, rng.random_range(0..8)) {
            (ModelChoice::Queue, 0) => ("enqueue", Some(1)),
            (ModelChoice::Queue, 1..5) => ("enqueue", Some(number)),
            (ModelChoice::Queue, _) => {
                ("dequeue", objects[key].get(rng.random_range(0..3) / 2).copied())
            }
            (_, 0..3) => ("add", Some(rng.random_range(0..3))),
            (_, 3) => ("write", [None, Some(5)][rng.random_range(0..2)]),
            (_, 4) => ("read", [None, Some(0)][rng.random_range(0..2)]),
            _ => ("read", objects[key].front().copied()),
        };
        let end = ["fail", "info", "ok"][rng.random_range(0..12).min(2)];
        let call =
            TiedCall { client, key, f, value, times: [start, start + rng.random_range(0..2)], end };
        times[client] = if end == "info" { 0 } else { call.times[1] };
        apply(&mut objects, &call);
        calls.push(call);
    }
    calls
}

fn to_history(calls: &[TiedCall]) -> History {
    let mut lines = Vec::new();
    for call in calls {
        let TiedCall { client, key, f, .. } = call;
        let value = call.value.map_or("null".to_owned(), |it| it.to_string());
        for (time, kind) in call.times.into_iter().zip(["invoke", call.end]) {
            let value =
                if kind == "ok" || !matches!(*f, "read" | "dequeue") { &value } else { "null" };
            let line = format!(
                r#"{{"time":{time},"type":"{kind}","process":{client},"f":"{f}","key":"k{key}","value":{value}}}"#
            );
            lines.push((time, line));
        }
    }
    lines.sort_by_key(|(time, _)| *time);
    let text = Vec::from_iter(lines.into_iter().map(|(_, line)| line)).join("\n");
    let mut history = History::read(text.as_bytes()).unwrap();
    history.annotations_mut().has_client_ties = true;
    history
}

#[test]
fn the_searches_agree_with_brute_force() {
    let mut n_revealed = 0;
    let n_rounds = rounds(60_000);
    for seed in 0..n_rounds {
        let model = [ModelChoice::Queue, ModelChoice::Counter][seed % 2];
        let calls = random_calls(model, &mut ChaCha8Rng::seed_from_u64(seed as u64));
        let history = to_history(&calls);
        let is_valid_by_time = has_order(&calls, &TiedObjects::default(), false);
        let results = check_model(&history, model, &Options::default());
        let worst = results.iter().map(|it| it.answer.verdict()).max().unwrap_or(Verdict::Valid);
        assert_eq!(
            worst,
            if is_valid_by_time { Verdict::Valid } else { Verdict::Invalid },
            "{calls:#?}"
        );
        let Some(ties) = ClientTies::from_history(&history) else { continue };
        let is_valid = has_order(&calls, &TiedObjects::default(), true);
        let found = search_joint_order(&history, &ties, model, &Options::default());
        assert_eq!(found == JointOrder::Exists, is_valid, "seed {seed}: {found:?} {calls:#?}");
        n_revealed += usize::from(is_valid_by_time && !is_valid);
    }
    assert!(
        n_revealed > n_rounds / 50,
        "the clients' order matters in only {n_revealed} histories"
    );
}
