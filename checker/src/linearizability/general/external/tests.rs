//! Tests the external-model search and its counterexamples against brute force, using random
//! nondeterministic models.

use std::collections::BTreeSet;

use rand::{RngExt as _, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::*;
use crate::history::operation::Operation;
use crate::history::testing::rounds;
use crate::linearizability::Budget;
use crate::verdict::Verdict;

const STATES: usize = 3;
const RANDOM_CALLS: usize = 8;

/// An external model in which each operation carries its own transition table as input:
/// `[keys, table]`.
#[derive(Default)]
struct Tables {
    asked: Vec<(String, String)>,
    /// Number of transition queries after which the model stops responding.
    answers_max: Option<usize>,
}

fn input(operation: &str) -> Value {
    serde_json::from_str::<Value>(operation).expect("an operation is JSON")["_input"].take()
}

fn texts(list: &Value) -> Vec<String> {
    list.as_array().expect("a list").iter().map(Value::to_string).collect()
}

impl ExternalModel for Tables {
    fn initial_state(&mut self) -> Option<String> {
        Some("0".into())
    }

    fn partition_keys(&mut self, operations: &[String]) -> Option<Vec<Vec<String>>> {
        Some(operations.iter().map(|operation| texts(&input(operation)[0])).collect())
    }

    fn next_states(&mut self, state: &str, operations: &[String]) -> Option<Vec<Vec<String>>> {
        self.asked.extend(operations.iter().map(|it| (state.to_owned(), it.clone())));
        if self.answers_max.is_some_and(|most| self.asked.len() > most) {
            return None;
        }
        let state: usize = state.parse().ok()?;
        Some(operations.iter().map(|operation| texts(&input(operation)[1][state])).collect())
    }
}

#[derive(Clone, Debug)]
struct Call {
    keys: Vec<u8>,
    table: Vec<Vec<usize>>,
    start: u64,
    end: u64,
    outcome: &'static str,
}

/// Builds a successful call in partition 0.
fn call(start: u64, end: u64, table: impl Fn(usize) -> Vec<usize>) -> Call {
    Call { keys: vec![0], table: (0..STATES).map(table).collect(), start, end, outcome: "ok" }
}

fn write(start: u64, value: usize) -> Call {
    call(start, start + 1, |_| vec![value])
}

fn read(start: u64, value: usize) -> Call {
    call(start, start + 1, |state| if state == value { vec![state] } else { vec![] })
}

/// Builds a history in which each operation's process number is the index of its call.
fn history_of(calls: &[Call]) -> History {
    let mut events = Vec::new();
    for (process, call) in calls.iter().enumerate() {
        for (time, kind) in [(call.start, "invoke"), (call.end, call.outcome)] {
            let value = json!([call.keys, call.table]);
            let event =
                json!({"time": time, "type": kind, "process": process, "f": "do", "value": value});
            events.push((time, format!("{event}\n")));
        }
    }
    events.sort_by_key(|event| event.0);
    let lines: String = events.into_iter().map(|event| event.1).collect();
    History::read(lines.as_bytes()).expect("a history")
}

fn checked(calls: &[Call]) -> ExternalCheck {
    check_external(&history_of(calls), &mut Tables::default(), &Options::default())
}

/// Returns whether some subset of `remaining` that includes all `needed` calls can be linearized
/// from `state`.
fn has_order(calls: &[Call], left: &[usize], needed: &BTreeSet<usize>, state: usize) -> bool {
    let precedes = |a: usize, b: usize| calls[a].outcome != "info" && calls[a].end < calls[b].start;
    left.iter().all(|call| !needed.contains(call))
        || left.iter().any(|&next| {
            let (passed, rest): (Vec<usize>, Vec<usize>) =
                left.iter().filter(|&&other| other != next).partition(|&&it| precedes(it, next));
            passed.iter().all(|call| !needed.contains(call))
                && calls[next].table[state].iter().any(|&it| has_order(calls, &rest, needed, it))
        })
}

fn random_call(random: &mut ChaCha8Rng, span: u64) -> Call {
    let start = random.random_range(0..span);
    let mut successors = |_| (0..STATES).filter(|_| random.random_bool(0.4)).collect();
    let table = (0..STATES).map(&mut successors).collect();
    let outcome = ["ok", "ok", "ok", "fail", "info", "info"][random.random_range(0..6)];
    Call { keys: vec![0], table, start, end: start + random.random_range(0..5), outcome }
}

#[test]
fn verdicts_and_counterexamples_agree_with_brute_force() {
    compare_with_brute_force(rounds(4_000) / 10);
}

#[test]
#[ignore = "compares 4,000 histories with brute force"]
fn counterexamples_that_rely_on_earlier_operations_agree_with_brute_force() {
    let with_assumptions = compare_with_brute_force(rounds(4_000));
    assert!(with_assumptions > 2, "{with_assumptions}");
}

/// Returns the number of counterexamples that assume operations which they do not show.
fn compare_with_brute_force(n_rounds: usize) -> usize {
    let mut random = ChaCha8Rng::seed_from_u64(49);
    let (mut valid, mut invalid, mut with_assumptions) = (0, 0, 0);
    for round in 0..n_rounds {
        // In long histories, no-op calls precede a final read, so that the window of a
        // counterexample begins among the random calls.
        let is_long = round % 2 == 0;
        let (count, span) =
            if is_long { (RANDOM_CALLS, 6) } else { (random.random_range(1..9), 12) };
        let mut calls: Vec<Call> = (0..count).map(|_| random_call(&mut random, span)).collect();
        if is_long {
            for call in &mut calls {
                let (value, is_write) = (random.random_range(0..STATES), random.random_bool(0.5));
                let next = |state| vec![if is_write { value } else { state }];
                call.table = (0..STATES).map(next).collect();
                call.table[(value + 1) % STATES].retain(|_| is_write);
            }
            calls[RANDOM_CALLS - 1] = read(60, random.random_range(0..STATES));
            let idle = |index: u64| call(20 + 2 * index, 21 + 2 * index, |state| vec![state]);
            calls.extend((0..random.random_range(13..16)).map(idle));
        }
        let history = history_of(&calls);
        let mut model = Tables::default();
        let check = check_external(&history, &mut model, &Options::default());
        assert_eq!(model.asked.iter().collect::<BTreeSet<_>>().len(), model.asked.len());
        let all: Vec<usize> = (0..calls.len()).collect();
        let mut required: Vec<usize> = all.clone();
        required.retain(|&call| calls[call].outcome != "info");
        // The idle calls change nothing and overlap nothing, and would only slow brute force down.
        let is_idle = |call: &usize| is_long && *call >= RANDOM_CALLS;
        let all: Vec<usize> = all.into_iter().filter(|call| !is_idle(call)).collect();
        let expected = has_order(&calls, &all, &required.iter().copied().collect(), 0);
        let verdict = if expected { Verdict::Valid } else { Verdict::Invalid };
        assert_eq!(check.results[0].answer.verdict(), verdict, "{calls:?}");
        assert_eq!(check.counterexample.is_none(), expected);
        *if expected { &mut valid } else { &mut invalid } += 1;
        let Some(found) = check.counterexample else { continue };
        let call_of = |&index: &usize| history.operations[index].process as usize;
        required.sort_by_key(|&call| (calls[call].end, calls[call].start));
        let shown = found.operations.iter().map(call_of).filter(|call| required.contains(call));
        let needed: BTreeSet<usize> = shown.chain(required[..found.assumed].to_vec()).collect();
        assert!(!has_order(&calls, &all, &needed, 0), "{calls:?}");
        with_assumptions += usize::from(found.assumed > 0);
        let is_removable = |call: &&usize| !required[..found.assumed].contains(call);
        for call in needed.iter().filter(|_| found.operations.len() > 2).filter(is_removable) {
            let fewer = needed.iter().copied().filter(|other| other != call).collect();
            assert!(has_order(&calls, &all, &fewer, 0), "{call} is not needed: {calls:?}");
        }
        assert!(found.state_count > 0);
        for state in &found.states {
            let state: usize = state.parse().expect("a state is a number");
            assert!(calls[call_of(&found.stuck)].table[state].is_empty(), "{calls:?}");
        }
    }
    assert!(valid > invalid / 8 && invalid > valid / 8, "{valid} valid, {invalid} invalid");
    with_assumptions
}

#[test]
fn a_stale_read_is_shown_with_the_write_that_it_missed() {
    let mut calls: Vec<Call> = (0..40).map(|index| write(2 * index, 1)).collect();
    calls.extend([write(100, 2), call(102, 103, |state| vec![state]), read(104, 1)]);
    let found = checked(&calls).counterexample.unwrap();
    assert_eq!((found.operations, found.assumed), (vec![42, 40], 0));
    assert_eq!(found.states, ["2"]);
    calls.extend((100..700).map(|index| write(2 * index, 1)));
    calls[42] = read(104, 2);
    calls.extend([write(2_000, 2), read(2_002, 1)]);
    let found = checked(&calls).counterexample.unwrap();
    assert_eq!((found.operations, found.assumed), (vec![644, 643], 629));
}

#[test]
fn operations_with_several_keys_join_partitions_and_one_without_joins_all() {
    let on = |keys: &[u8], call: Call| Call { keys: keys.to_vec(), ..call };
    let mut calls = vec![on(&[1], write(0, 1)), on(&[2], read(2, 0)), on(&[3], read(4, 0))];
    let verdicts = |calls: &[Call]| -> Vec<(String, Verdict)> {
        checked(calls).results.into_iter().map(|it| (it.name, it.answer.verdict())).collect()
    };
    assert_eq!(verdicts(&calls), ["1", "2", "3"].map(|name| (name.into(), Verdict::Valid)));
    calls.push(on(&[3, 1], write(6, 2)));
    assert_eq!(verdicts(&calls), [("1, 3".into(), Verdict::Invalid), ("2".into(), Verdict::Valid)]);
    calls.push(on(&[], write(8, 2)));
    assert_eq!(verdicts(&calls), [(String::new(), Verdict::Invalid)]);
}

#[test]
fn many_unknown_writes_do_not_multiply_the_search() {
    let unknown = |index| Call { outcome: "info", ..write(index, index as usize % 2) };
    let mut calls: Vec<Call> = (0..40).map(unknown).collect();
    calls.push(read(100, 2));
    let budget = Budget { configurations: 10_000, ..Budget::default() };
    let options = Options { budget, ..Options::default() };
    let check = check_external(&history_of(&calls), &mut Tables::default(), &options);
    assert_eq!(check.results[0].answer.verdict(), Verdict::Invalid);
}

#[test]
fn a_hard_partition_stays_unknown_and_hides_no_violation() {
    let mut calls: Vec<Call> = (0..30).map(|_| call(0, 9, |state| vec![state])).collect();
    calls.extend([read(10, 1), Call { keys: vec![1], ..read(20, 1) }]);
    let history = history_of(&calls);
    let usual = Budget::default();
    for budget in
        [usual, Budget { configurations: 2_000, ..usual }, Budget { bytes: 50_000, ..usual }]
    {
        let options = Options { budget, ..Options::default() };
        let check = check_external(&history, &mut Tables::default(), &options);
        let verdicts: Vec<Verdict> = check.results.iter().map(|it| it.answer.verdict()).collect();
        assert_eq!(verdicts, [Verdict::Unknown, Verdict::Invalid]);
    }
}

#[test]
fn a_model_that_stops_answering_leaves_the_verdict_unknown() {
    let history = history_of(&[write(0, 1), read(2, 1), read(4, 2)]);
    let mut model = Tables { answers_max: Some(2), ..Tables::default() };
    let check = check_external(&history, &mut model, &Options::default());
    assert_eq!(check.results[0].answer.verdict(), Verdict::Unknown);
}

#[test]
fn the_completion_overrides_fields_of_the_invocation_but_no_member() {
    let mut history = history_of(&[Call { outcome: "info", ..write(3, 1) }]);
    let mut fields = crate::history::extra_fields::ExtraFields::default();
    for (line, name, json) in [
        (1, "etag", "1"),
        (1, "in.a.b", "[\n5]"),
        (1, "x", r#"{"float":"1.0"}"#),
        (2, "etag", "2"),
        (2, "_outcome", "\"ok\""),
    ] {
        fields.push(line, name, json);
    }
    history.set_extra_fields(fields);
    let operation: &Operation = &history.operations[0];
    let text = crate::model::operation_json(&history, operation);
    let expected = json!({
        "etag": 2, "in.a.b": [5], "in": {"a": {"b": [5]}}, "x": 1.0,
        "type": "info", "process": 0, "f": "do", "value": [[0], [[1], [1], [1]]], "error": null,
        "_f": "do", "_key": null, "_input": [[0], [[1], [1], [1]]],
        "_output": null, "_outcome": "unknown", "_error": null, "_process": 0, "_start": 3,
        "_end": null, "_invocation": {"etag": 1},
    });
    assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), expected);
    assert!(!text.contains('\n') && text.matches("_outcome").count() == 1, "{text}");
}
