//! Tests that the checker decides large histories, both linearizable by construction and with one
//! injected fault.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::fuzz::history_from_ops;
use super::oracle::{OracleAction, TimedOracleAction};
use super::random::{ModelHistoryParams, generate_linearizable, perturb};
use crate::linearizability::general::{ModelChoice, Options, check_model};
use crate::linearizability::{Budget, check_objects};
use crate::verdict::Verdict;

fn large_history_params(
    model: ModelChoice,
    is_simple: bool,
    unknown_one_in: u32,
) -> ModelHistoryParams {
    ModelHistoryParams { model, is_simple, operations: 2_000, duration_ns: 8, unknown_one_in }
}

#[track_caller]
fn assert_verdict(params: ModelHistoryParams, operations: &[TimedOracleAction], expected: Verdict) {
    let history = history_from_ops(operations);
    let results = check_model(&history, params.model, &Options::default());
    assert_eq!(Verdict::merge(results.iter().map(|result| result.answer.verdict())), expected);
}

#[track_caller]
fn assert_generated_valid(model: ModelChoice, is_simple: bool, unknown_one_in: u32) {
    let mut rng = ChaCha8Rng::seed_from_u64(5);
    for _ in 0..4 {
        let params = large_history_params(model, is_simple, unknown_one_in);
        assert_verdict(params, &generate_linearizable(&mut rng, params), Verdict::Valid);
    }
}

/// Injects one fault and asserts that the history is invalid. `corrupt` returns the changed action,
/// or `None` to skip an operation.
#[track_caller]
fn assert_fault_is_found(
    model: ModelChoice,
    unknown_one_in: u32,
    corrupt: impl Fn(&OracleAction) -> Option<OracleAction>,
) {
    let mut rng = ChaCha8Rng::seed_from_u64(6);
    for _ in 0..4 {
        let params = large_history_params(model, true, unknown_one_in);
        let mut operations = generate_linearizable(&mut rng, params);
        let from = rng.random_range(0..1_000);
        let known =
            |operation: &TimedOracleAction| !operation.is_unknown && operation.invoked_ns > from;
        let found = operations
            .iter()
            .position(|operation| known(operation) && corrupt(&operation.action).is_some())
            .unwrap();
        operations[found].action = corrupt(&operations[found].action).unwrap();
        assert_verdict(params, &operations, Verdict::Invalid);
    }
}

#[test]
#[ignore = "a very large input"]
fn decides_large_histories_of_unambiguous_models() {
    assert_generated_valid(ModelChoice::Queue, true, 0);
    assert_generated_valid(ModelChoice::Queue, true, 50);
    assert_generated_valid(ModelChoice::Set, true, 50);
    assert_generated_valid(ModelChoice::Counter, true, 50);
    assert_generated_valid(ModelChoice::Mutex, true, 0);
}

#[test]
fn finds_a_value_taken_from_a_queue_that_nobody_put_there() {
    assert_fault_is_found(ModelChoice::Queue, 50, |act| {
        matches!(act, OracleAction::Dequeue(value) if *value > 0)
            .then_some(OracleAction::Dequeue(999_999))
    });
}

#[test]
fn finds_a_value_that_is_dequeued_too_late() {
    // A dequeue returns a value that is 200 too small. Either it is dequeued twice, or other values
    // were dequeued out of order.
    assert_fault_is_found(ModelChoice::Queue, 0, |act| match act {
        OracleAction::Dequeue(value) if *value > 200 => Some(OracleAction::Dequeue(value - 200)),
        _ => None,
    });
}

#[test]
fn finds_an_addition_that_a_counter_lost() {
    assert_fault_is_found(ModelChoice::Counter, 50, |act| match act {
        OracleAction::Sum(seen) if *seen > 200 => Some(OracleAction::Sum(seen - 60)),
        _ => None,
    });
}

#[test]
#[ignore = "a very large input"]
fn finds_an_element_that_a_set_lost() {
    assert_fault_is_found(ModelChoice::Set, 50, |act| match act {
        OracleAction::Elements(seen) if seen.len() > 100 => {
            Some(OracleAction::Elements(seen[1..].to_vec()))
        }
        _ => None,
    });
}

#[test]
fn finds_a_lock_taken_twice() {
    assert_fault_is_found(ModelChoice::Mutex, 0, |act| {
        matches!(act, OracleAction::Acquire).then_some(OracleAction::Release)
    });
}

#[test]
fn results_do_not_depend_on_the_thread_count() {
    let mut rng = ChaCha8Rng::seed_from_u64(8);
    for model in [ModelChoice::Kv, ModelChoice::Set, ModelChoice::CasRegister] {
        let params =
            ModelHistoryParams { operations: 200, ..large_history_params(model, false, 20) };
        let mut operations = generate_linearizable(&mut rng, params);
        perturb(&mut rng, &mut operations);
        let history = history_from_ops(&operations);
        let on = |threads| {
            let budget = Budget { bytes: 200_000, configurations: 20_000 };
            let options = Options { budget, threads, stop: None };
            check_objects(&history, model, &options)
        };
        let alone = on(1);
        for threads in [0, 2, 8, 100] {
            assert_eq!(on(threads), alone, "{model:?} on {threads} threads");
        }
    }
}
