//! Compares every model with brute force on random histories of two to ten operations: ten thousand
//! in the quick suite, a hundred thousand in the ignored tests, and a million with `SQUALL_LONG=1`.
//!
//! `SQUALL_HISTORIES` sets the size of the sweep, and `SQUALL_SEED` its seed.

use std::collections::BTreeMap;
use std::env;

use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use squall_checker::history::History;
use squall_checker::linearizability::general::ModelChoice;
use squall_checker::verdict::Verdict;

use super::lines::to_json_lines;
use super::oracle::is_linearizable;
use super::random::{OracleObjectKind, random_history};
use super::verified::{VerifiedVerdict, check_as_registers, check_with_model};

/// Total number of histories, over all models, in the quick suite.
const SAMPLE: u64 = 10_000;

/// Returns the total number of histories, over all models, in a sweep.
fn histories() -> u64 {
    let default = if env::var_os("SQUALL_LONG").is_some() { 1_000_000 } else { 100_000 };
    env_number("SQUALL_HISTORIES", default)
}

fn env_number(variable: &str, default: u64) -> u64 {
    match env::var(variable) {
        Ok(text) => text
            .parse()
            .unwrap_or_else(|error| panic!("{variable}: {error}: `{text}`; give a whole number")),
        Err(_) => default,
    }
}

/// A function that checks a history and verifies the proof of its verdict.
type VerifyingChecker = fn(&History) -> Result<VerifiedVerdict, String>;

/// Compares `checkers` with brute force on `count` histories. Each (algorithm, verdict) pair in
/// `expected` must occur at least once per thousand histories.
#[track_caller]
fn compare_with_brute_force(
    object: OracleObjectKind,
    count: u64,
    checkers: &[VerifyingChecker],
    expected: &[(&'static str, Verdict)],
) {
    let mut rng = ChaCha8Rng::seed_from_u64(env_number("SQUALL_SEED", 1));
    // Use one RNG stream per model, so that changing one generator does not affect the others.
    rng.set_stream(object as u64);
    let mut answers: BTreeMap<(&'static str, Verdict), u64> = BTreeMap::new();
    for number in 0..count {
        let operations = random_history(&mut rng, object);
        let file = to_json_lines(&operations);
        let expected = if is_linearizable(&operations) { Verdict::Valid } else { Verdict::Invalid };
        let history =
            History::read(file.as_bytes()).unwrap_or_else(|error| panic!("{error}\n{file}"));
        for checker in checkers {
            let result = checker(&history).unwrap_or_else(|failure| {
                panic!("history {number} of {object:?}, {failure}:\n{file}")
            });
            assert_eq!(
                result.verdict, expected,
                "history {number} of {object:?}, {result:?}:\n{file}"
            );
            for answer in result.algorithms {
                *answers.entry(answer).or_default() += 1;
            }
        }
    }
    for answer in expected {
        let found = answers.get(answer).copied().unwrap_or_default();
        assert!(found * 1_000 >= count, "{answer:?} {found} times: {answers:?}");
    }
}

const fn both_verdicts(algorithm: &'static str) -> [(&'static str, Verdict); 2] {
    [(algorithm, Verdict::Valid), (algorithm, Verdict::Invalid)]
}

fn registers_agree_with_all_orders(histories: u64) {
    let expected =
        [both_verdicts("zones"), both_verdicts("frontier"), both_verdicts("search")].concat();
    compare_with_brute_force(
        OracleObjectKind::Register,
        histories * 200 / 1_000,
        &[check_as_registers, |history| check_with_model(history, ModelChoice::Register)],
        &expected,
    );
}

fn bare_compare_and_sets_agree_with_all_orders(histories: u64) {
    let expected =
        [both_verdicts("zones"), both_verdicts("frontier"), both_verdicts("search")].concat();
    compare_with_brute_force(
        OracleObjectKind::BareCas,
        histories * 180 / 1_000,
        &[check_as_registers, |history| check_with_model(history, ModelChoice::CasRegister)],
        &expected,
    );
}

fn compare_and_sets_that_say_what_they_saw_agree_with_all_orders(histories: u64) {
    let expected =
        [both_verdicts("zones"), both_verdicts("frontier"), both_verdicts("search")].concat();
    compare_with_brute_force(
        OracleObjectKind::ReportingCas,
        histories * 120 / 1_000,
        &[check_as_registers, |history| check_with_model(history, ModelChoice::CasRegister)],
        &expected,
    );
}

fn transactions_over_keys_agree_with_all_orders(histories: u64) {
    compare_with_brute_force(
        OracleObjectKind::Kv,
        histories * 120 / 1_000,
        &[|history| check_with_model(history, ModelChoice::Kv)],
        &both_verdicts("search"),
    );
}

fn counters_agree_with_all_orders(histories: u64) {
    let expected = [&both_verdicts("search")[..], &[("bounds", Verdict::Invalid)]].concat();
    compare_with_brute_force(
        OracleObjectKind::Counter,
        histories * 90 / 1_000,
        &[|history| check_with_model(history, ModelChoice::Counter)],
        &expected,
    );
}

fn sets_agree_with_all_orders(histories: u64) {
    let expected = [both_verdicts("search"), both_verdicts("chain")].concat();
    compare_with_brute_force(
        OracleObjectKind::Set,
        histories * 100 / 1_000,
        &[|history| check_with_model(history, ModelChoice::Set)],
        &expected,
    );
}

fn queues_agree_with_all_orders(histories: u64) {
    let expected = [both_verdicts("search"), both_verdicts("aspects")].concat();
    compare_with_brute_force(
        OracleObjectKind::Queue,
        histories * 110 / 1_000,
        &[|history| check_with_model(history, ModelChoice::Queue)],
        &expected,
    );
}

fn locks_agree_with_all_orders(histories: u64) {
    compare_with_brute_force(
        OracleObjectKind::Mutex,
        histories * 80 / 1_000,
        &[|history| check_with_model(history, ModelChoice::Mutex)],
        &both_verdicts("search"),
    );
}

/// Declares two tests for each comparison: a sample for the quick suite, and the whole sweep.
macro_rules! tests {
    ($($name:ident,)*) => {
        mod sample {$(
            #[test]
            fn $name() {
                super::$name(super::SAMPLE);
            }
        )*}

        mod sweep {$(
            #[test]
            #[ignore = "a long sweep"]
            fn $name() {
                super::$name(super::histories());
            }
        )*}
    };
}

tests! {
    registers_agree_with_all_orders,
    bare_compare_and_sets_agree_with_all_orders,
    compare_and_sets_that_say_what_they_saw_agree_with_all_orders,
    transactions_over_keys_agree_with_all_orders,
    counters_agree_with_all_orders,
    sets_agree_with_all_orders,
    queues_agree_with_all_orders,
    locks_agree_with_all_orders,
}
