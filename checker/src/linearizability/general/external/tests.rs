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
struct TransitionTableModel {
    queries: Vec<(String, String)>,
    /// Number of transition queries after which the model stops responding.
    queries_max: Option<usize>,
}

fn parse_input(operation: &str) -> Value {
    serde_json::from_str::<Value>(operation).expect("an operation is JSON")["_input"].take()
}

fn json_items(list: &Value) -> Vec<String> {
    list.as_array().expect("a list").iter().map(Value::to_string).collect()
}

impl ExternalModel for TransitionTableModel {
    fn initial_state(&mut self) -> Option<String> {
        Some("0".into())
    }

    fn partition_keys(&mut self, operations: &[String]) -> Option<Vec<Vec<String>>> {
        Some(operations.iter().map(|operation| json_items(&parse_input(operation)[0])).collect())
    }

    fn next_states(&mut self, state: &str, operations: &[String]) -> Option<Vec<Vec<String>>> {
        self.queries.extend(operations.iter().map(|it| (state.to_owned(), it.clone())));
        if self.queries_max.is_some_and(|most| self.queries.len() > most) {
            return None;
        }
        let state: usize = state.parse().ok()?;
        Some(
            operations
                .iter()
                .map(|operation| json_items(&parse_input(operation)[1][state]))
                .collect(),
        )
    }
}

#[derive(Clone, Debug)]
struct TransitionTableCall {
    keys: Vec<u8>,
    table: Vec<Vec<usize>>,
    start: u64,
    end: u64,
    outcome: &'static str,
}

/// Builds a successful call in partition 0.
fn ok_call(start: u64, end: u64, table: impl Fn(usize) -> Vec<usize>) -> TransitionTableCall {
    TransitionTableCall {
        keys: vec![0],
        table: (0..STATES).map(table).collect(),
        start,
        end,
        outcome: "ok",
    }
}

fn write_call(start: u64, value: usize) -> TransitionTableCall {
    ok_call(start, start + 1, |_| vec![value])
}

fn read_call(start: u64, value: usize) -> TransitionTableCall {
    ok_call(start, start + 1, |state| if state == value { vec![state] } else { vec![] })
}

/// Builds a history in which each operation's process number is the index of its call.
fn history_from_calls(calls: &[TransitionTableCall]) -> History {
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

fn check_calls(calls: &[TransitionTableCall]) -> ExternalCheckResult {
    check_external(
        &history_from_calls(calls),
        &mut TransitionTableModel::default(),
        &Options::default(),
    )
}

/// Returns whether some subset of `remaining` that includes all `needed` calls can be linearized
/// from `state`.
fn has_linearization(
    calls: &[TransitionTableCall],
    remaining: &[usize],
    needed: &BTreeSet<usize>,
    state: usize,
) -> bool {
    let precedes = |a: usize, b: usize| calls[a].outcome != "info" && calls[a].end < calls[b].start;
    remaining.iter().all(|call| !needed.contains(call))
        || remaining.iter().any(|&next| {
            let (passed, rest): (Vec<usize>, Vec<usize>) = remaining
                .iter()
                .filter(|&&other| other != next)
                .partition(|&&it| precedes(it, next));
            passed.iter().all(|call| !needed.contains(call))
                && calls[next].table[state]
                    .iter()
                    .any(|&it| has_linearization(calls, &rest, needed, it))
        })
}

fn random_call(rng: &mut ChaCha8Rng, span: u64) -> TransitionTableCall {
    let start = rng.random_range(0..span);
    let mut successors = |_| (0..STATES).filter(|_| rng.random_bool(0.4)).collect();
    let table = (0..STATES).map(&mut successors).collect();
    let outcome = ["ok", "ok", "ok", "fail", "info", "info"][rng.random_range(0..6)];
    TransitionTableCall {
        keys: vec![0],
        table,
        start,
        end: start + rng.random_range(0..5),
        outcome,
    }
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
    let mut rng = ChaCha8Rng::seed_from_u64(49);
    let (mut valid, mut invalid, mut with_assumptions) = (0, 0, 0);
    for round in 0..n_rounds {
        // In long histories, no-op calls precede a final read, so that the window of a
        // counterexample begins among the random calls.
        let is_long = round % 2 == 0;
        let (count, span) = if is_long { (RANDOM_CALLS, 6) } else { (rng.random_range(1..9), 12) };
        let mut calls: Vec<TransitionTableCall> =
            (0..count).map(|_| random_call(&mut rng, span)).collect();
        if is_long {
            for call in &mut calls {
                let (value, is_write) = (rng.random_range(0..STATES), rng.random_bool(0.5));
                let next = |state| vec![if is_write { value } else { state }];
                call.table = (0..STATES).map(next).collect();
                call.table[(value + 1) % STATES].retain(|_| is_write);
            }
            calls[RANDOM_CALLS - 1] = read_call(60, rng.random_range(0..STATES));
            let idle = |index: u64| ok_call(20 + 2 * index, 21 + 2 * index, |state| vec![state]);
            calls.extend((0..rng.random_range(13..16)).map(idle));
        }
        let history = history_from_calls(&calls);
        let mut model = TransitionTableModel::default();
        let check = check_external(&history, &mut model, &Options::default());
        assert_eq!(model.queries.iter().collect::<BTreeSet<_>>().len(), model.queries.len());
        let all: Vec<usize> = (0..calls.len()).collect();
        let mut required: Vec<usize> = all.clone();
        required.retain(|&call| calls[call].outcome != "info");
        // The idle calls change nothing and overlap nothing, and would only slow brute force down.
        let is_idle = |call: &usize| is_long && *call >= RANDOM_CALLS;
        let all: Vec<usize> = all.into_iter().filter(|call| !is_idle(call)).collect();
        let expected = has_linearization(&calls, &all, &required.iter().copied().collect(), 0);
        let verdict = if expected { Verdict::Valid } else { Verdict::Invalid };
        assert_eq!(check.results[0].answer.verdict(), verdict, "{calls:?}");
        assert_eq!(check.counterexample.is_none(), expected);
        *if expected { &mut valid } else { &mut invalid } += 1;
        let Some(found) = check.counterexample else { continue };
        let call_of = |&index: &usize| history.operations[index].process as usize;
        required.sort_by_key(|&call| (calls[call].end, calls[call].start));
        let shown = found.operations.iter().map(call_of).filter(|call| required.contains(call));
        let needed: BTreeSet<usize> =
            shown.chain(required[..found.n_unlisted_early_ops].to_vec()).collect();
        assert!(!has_linearization(&calls, &all, &needed, 0), "{calls:?}");
        with_assumptions += usize::from(found.n_unlisted_early_ops > 0);
        let is_removable = |call: &&usize| !required[..found.n_unlisted_early_ops].contains(call);
        for call in needed.iter().filter(|_| found.operations.len() > 2).filter(is_removable) {
            let fewer = needed.iter().copied().filter(|other| other != call).collect();
            assert!(has_linearization(&calls, &all, &fewer, 0), "{call} is not needed: {calls:?}");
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
    let mut calls: Vec<TransitionTableCall> =
        (0..40).map(|index| write_call(2 * index, 1)).collect();
    calls.extend([write_call(100, 2), ok_call(102, 103, |state| vec![state]), read_call(104, 1)]);
    let found = check_calls(&calls).counterexample.unwrap();
    assert_eq!((found.operations, found.n_unlisted_early_ops), (vec![42, 40], 0));
    assert_eq!(found.states, ["2"]);
    calls.extend((100..700).map(|index| write_call(2 * index, 1)));
    calls[42] = read_call(104, 2);
    calls.extend([write_call(2_000, 2), read_call(2_002, 1)]);
    let found = check_calls(&calls).counterexample.unwrap();
    assert_eq!((found.operations, found.n_unlisted_early_ops), (vec![644, 643], 629));
}

#[test]
fn operations_with_several_keys_join_partitions_and_one_without_joins_all() {
    let on = |keys: &[u8], call: TransitionTableCall| TransitionTableCall {
        keys: keys.to_vec(),
        ..call
    };
    let mut calls =
        vec![on(&[1], write_call(0, 1)), on(&[2], read_call(2, 0)), on(&[3], read_call(4, 0))];
    let verdicts = |calls: &[TransitionTableCall]| -> Vec<(String, Verdict)> {
        check_calls(calls).results.into_iter().map(|it| (it.name, it.answer.verdict())).collect()
    };
    assert_eq!(verdicts(&calls), ["1", "2", "3"].map(|name| (name.into(), Verdict::Valid)));
    calls.push(on(&[3, 1], write_call(6, 2)));
    assert_eq!(verdicts(&calls), [("1, 3".into(), Verdict::Invalid), ("2".into(), Verdict::Valid)]);
    calls.push(on(&[], write_call(8, 2)));
    assert_eq!(verdicts(&calls), [(String::new(), Verdict::Invalid)]);
}

#[test]
fn many_unknown_writes_do_not_multiply_the_search() {
    let unknown =
        |index| TransitionTableCall { outcome: "info", ..write_call(index, index as usize % 2) };
    let mut calls: Vec<TransitionTableCall> = (0..40).map(unknown).collect();
    calls.push(read_call(100, 2));
    let budget = Budget { configurations: 10_000, ..Budget::default() };
    let options = Options { budget, ..Options::default() };
    let check =
        check_external(&history_from_calls(&calls), &mut TransitionTableModel::default(), &options);
    assert_eq!(check.results[0].answer.verdict(), Verdict::Invalid);
}

#[test]
fn a_hard_partition_stays_unknown_and_hides_no_violation() {
    let mut calls: Vec<TransitionTableCall> =
        (0..30).map(|_| ok_call(0, 9, |state| vec![state])).collect();
    calls.extend([read_call(10, 1), TransitionTableCall { keys: vec![1], ..read_call(20, 1) }]);
    let history = history_from_calls(&calls);
    let default = Budget::default();
    for budget in
        [default, Budget { configurations: 2_000, ..default }, Budget { bytes: 50_000, ..default }]
    {
        let options = Options { budget, ..Options::default() };
        let check = check_external(&history, &mut TransitionTableModel::default(), &options);
        let verdicts: Vec<Verdict> = check.results.iter().map(|it| it.answer.verdict()).collect();
        assert_eq!(verdicts, [Verdict::Unknown, Verdict::Invalid]);
    }
}

#[test]
fn a_model_that_stops_answering_leaves_the_verdict_unknown() {
    let history = history_from_calls(&[write_call(0, 1), read_call(2, 1), read_call(4, 2)]);
    let mut model =
        TransitionTableModel { queries_max: Some(2), ..TransitionTableModel::default() };
    let check = check_external(&history, &mut model, &Options::default());
    assert_eq!(check.results[0].answer.verdict(), Verdict::Unknown);
}

#[test]
fn the_completion_overrides_fields_of_the_invocation_but_no_member() {
    let mut history =
        history_from_calls(&[TransitionTableCall { outcome: "info", ..write_call(3, 1) }]);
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
