//! Compares the checker with brute force on small random histories of every model.

use crate::history::testing::rounds;
use std::collections::BTreeMap;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::claims;
use super::oracle::{TimedOracleAction, is_linearizable, to_operation_spec};
use super::random::{ModelHistoryParams, generate_linearizable, initial_state, perturb};
use crate::history::History;
use crate::history::testing::history_from_specs;
use crate::linearizability::general::{ModelChoice, Options, check_model};
use crate::verdict::Verdict;

pub(super) fn history_from_ops(operations: &[TimedOracleAction]) -> History {
    history_from_specs(&operations.iter().map(to_operation_spec).collect::<Vec<_>>())
}

/// Compares the checker with brute force on `count` histories. Returns the number of results per
/// algorithm and verdict.
fn compare_with_brute_force(
    model: ModelChoice,
    count: usize,
) -> BTreeMap<(&'static str, Verdict), usize> {
    let model_index = ModelChoice::ALL.iter().position(|other| *other == model);
    let mut rng = ChaCha8Rng::seed_from_u64(model_index.expect("a model") as u64);
    let mut counts = BTreeMap::new();
    for number in 0..count {
        let shape = ModelHistoryParams {
            model,
            is_simple: rng.random_ratio(2, 3),
            operations: rng.random_range(2..=9),
            duration_ns: rng.random_range(0..=9),
            unknown_one_in: rng.random_range(0..=5),
        };
        let mut operations = generate_linearizable(&mut rng, shape);
        for _ in 0..rng.random_range(0..=2) {
            perturb(&mut rng, &mut operations);
        }
        let history = history_from_ops(&operations);
        let results = check_model(&history, model, &Options::default());
        let verdict = Verdict::merge(results.iter().map(|result| result.answer.verdict()));
        let expected = if is_linearizable(&initial_state(model), &operations) {
            Verdict::Valid
        } else {
            Verdict::Invalid
        };
        assert_eq!(
            verdict, expected,
            "history {number} of {model:?}: {operations:#?}\n{results:#?}"
        );
        claims::assert_claims_and_witnesses(&history, model, &results);
        for result in &results {
            *counts.entry((result.algorithm, result.answer.verdict())).or_insert(0) += 1;
        }
    }
    counts
}

/// Runs the comparison and asserts that each `(algorithm, verdict)` pair in `required` decided at
/// least 1 % of the histories.
#[track_caller]
fn assert_agrees(model: ModelChoice, count: usize, required: &[(&'static str, Verdict)]) {
    let count = rounds(count);
    let counts = compare_with_brute_force(model, count);
    for key in required {
        let found = counts.get(key).copied().unwrap_or_default();
        assert!(found >= count / 100, "{key:?} {found} times: {counts:?}");
    }
}

const SEARCH: [(&str, Verdict); 2] = [("search", Verdict::Valid), ("search", Verdict::Invalid)];

#[test]
fn registers_agree_with_brute_force() {
    assert_agrees(ModelChoice::Register, 25_000, &SEARCH);
}

#[test]
fn cas_registers_agree_with_brute_force() {
    assert_agrees(ModelChoice::CasRegister, 30_000, &SEARCH);
}

#[test]
fn key_values_with_transactions_agree_with_brute_force() {
    assert_agrees(ModelChoice::Kv, 25_000, &SEARCH);
}

#[test]
fn counters_agree_with_brute_force() {
    assert_agrees(
        ModelChoice::Counter,
        30_000,
        &[SEARCH[0], SEARCH[1], ("bounds", Verdict::Invalid)],
    );
}

#[test]
fn sets_agree_with_brute_force() {
    let chain = [("chain", Verdict::Valid), ("chain", Verdict::Invalid)];
    assert_agrees(ModelChoice::Set, 35_000, &[SEARCH[0], SEARCH[1], chain[0], chain[1]]);
}

#[test]
fn queues_agree_with_brute_force() {
    let aspects = [("aspects", Verdict::Valid), ("aspects", Verdict::Invalid)];
    assert_agrees(ModelChoice::Queue, 40_000, &[SEARCH[0], aspects[0], aspects[1]]);
}

#[test]
fn longer_queues_with_repeated_values_agree_with_brute_force() {
    let mut rng = ChaCha8Rng::seed_from_u64(72);
    let mut n_searched = [0; 2];
    for _ in 0..rounds(20_000) {
        let shape = ModelHistoryParams {
            model: ModelChoice::Queue,
            is_simple: false,
            operations: rng.random_range(8..=14),
            duration_ns: rng.random_range(0..=6),
            unknown_one_in: rng.random_range(0..=2) * 5,
        };
        let mut operations = generate_linearizable(&mut rng, shape);
        for _ in 0..rng.random_range(0..=3) {
            perturb(&mut rng, &mut operations);
        }
        let history = history_from_ops(&operations);
        let results = check_model(&history, shape.model, &Options::default());
        let is_valid = is_linearizable(&[], &operations);
        let expected = if is_valid { Verdict::Valid } else { Verdict::Invalid };
        assert_eq!(results[0].answer.verdict(), expected, "{operations:#?}");
        claims::assert_claims_and_witnesses(&history, shape.model, &results);
        n_searched[usize::from(is_valid)] += usize::from(results[0].algorithm == "search");
    }
    assert!(n_searched.iter().all(|n| *n > rounds(500)), "{n_searched:?}");
}

#[test]
fn mutexes_agree_with_brute_force() {
    assert_agrees(ModelChoice::Mutex, 25_000, &SEARCH);
}
