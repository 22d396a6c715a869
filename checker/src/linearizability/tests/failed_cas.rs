//! Tests failed compare-and-sets that do not report the value they observed. If the zone order
//! cannot fit such a failure, the checker must find another order or prove that none exists.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::oracle::is_linearizable;
use super::random::{ValueUniqueness, linearizable_cas_history};
use super::registers::{check, linearization};
use crate::history::History;
use crate::history::operation::{OpFunction, Operation, Outcome};
use crate::history::testing::history_from_notation;
use crate::history::testing::rounds;
use crate::history::values::ValueId;
use crate::linearizability::budget::{Budget, BudgetMeter};
use crate::linearizability::frontier::{FrontierResult, RegisterProblem, SweepOperation, search};
use crate::linearizability::{KeyResult, verify};
use crate::verdict::Verdict;

/// Checks the only key, replays its proof and returns the result.
#[track_caller]
fn check_and_verify(history: &History) -> KeyResult {
    let result = check(history).remove(0);
    let replayed = match &result.certificate {
        Some(certificate) => verify::verify_certificate(history, result.key, certificate)
            .map_err(|it| it.to_string()),
        None => super::order_oracle::verify_order(
            history,
            result.key,
            &linearization(history, &result).expect("decided"),
        )
        .map_err(String::from),
    };
    assert_eq!(replayed, Ok(()), "{result:?} of {:#?}", history.operations);
    result
}

/// Turns about a third of the completed compare-and-sets into failures, some with another expected
/// value.
fn inject_cas_failures(rng: &mut ChaCha8Rng, mut history: History) -> History {
    let count = history.operations.len();
    for index in 0..count {
        let operation = history.operations[index];
        let value = |operation: &Operation| operation.observed().unwrap_or(operation.argument);
        if operation.f != OpFunction::Cas
            || operation.outcome == Outcome::Unknown
            || !rng.random_ratio(1, 3)
        {
            continue;
        }
        let (expected, new) = history.values.pair(operation.argument).unwrap();
        let other = history.operations[rng.random_range(0..count)];
        let other = match history.values.pair(other.argument) {
            Some((_, new)) => new,
            None => value(&other),
        };
        let expected = if rng.random_ratio(1, 2) { expected } else { other };
        let argument = history.values.intern_pair(expected, new);
        history.operations[index] = operation.with_call(OpFunction::Cas, argument).into_failed();
    }
    history
}

fn history_with_bare_failures(rng: &mut ChaCha8Rng, count: usize, clients: usize) -> History {
    linearizable_cas_history(rng, count, clients, ValueUniqueness::Unique, false)
}

#[test]
fn agrees_with_brute_force_on_many_bare_failures() {
    let mut rng = ChaCha8Rng::seed_from_u64(20);
    let (mut valid, mut invalid) = (0, 0);
    for round in 0..rounds(ROUNDS) {
        let mut history = history_with_bare_failures(&mut rng, 3 + round % 10, 2 + round % 5);
        if round % 4 > 0 {
            history = inject_cas_failures(&mut rng, history);
        }
        let expected = is_linearizable(&history, &history.operations);
        let result = check_and_verify(&history);
        let verdict = if expected { Verdict::Valid } else { Verdict::Invalid };
        assert_eq!(result.verdict, verdict, "{result:?} of {:#?}", history.operations);
        if expected {
            valid += 1;
        } else {
            invalid += 1;
        }
    }
    assert!(
        valid > rounds(ROUNDS) / 4 && invalid > rounds(ROUNDS) / 10,
        "{valid} valid, {invalid} invalid"
    );
}

/// Number of histories in the brute-force comparison. A few million take minutes.
const ROUNDS: usize = 60_000;

#[test]
fn agrees_with_the_exhaustive_search_on_larger_histories() {
    let mut rng = ChaCha8Rng::seed_from_u64(21);
    let (mut valid, mut invalid) = (0, 0);
    for round in 0..rounds(600) {
        let mut history = history_with_bare_failures(&mut rng, 100 + round, 2 + round % 12);
        if round % 3 == 0 {
            history = inject_cas_failures(&mut rng, history);
        }
        let indices = 0..history.operations.len() as u32;
        let register = RegisterProblem::new(
            indices.map(|index| SweepOperation::from_history(&history, index)),
            ValueId::NULL,
        );
        let searched = search(&register, &BudgetMeter::new(Budget::default(), None));
        let result = check_and_verify(&history);
        let agrees = match result.verdict {
            Verdict::Valid => matches!(searched, FrontierResult::Valid(_)),
            _ => matches!(searched, FrontierResult::Invalid(_)),
        };
        assert!(agrees, "{result:?}, but the search found {searched:?}");
        if result.verdict == Verdict::Valid {
            valid += 1;
        } else {
            invalid += 1;
        }
    }
    assert!(valid > rounds(100) && invalid > rounds(100), "{valid} valid, {invalid} invalid");
}

/// Builds a history of two overlapping clients that both pause half-way, and adds the operations in
/// `middle`.
fn history_with_pause(middle: &str) -> History {
    let mut notation = String::new();
    for step in 0..600 {
        let (time, value) = (10 * step + if step < 300 { 0 } else { 1_000 }, 10 * step + 1_000);
        notation += &format!(
            "1 write {value} {time} {} \n 2 write {} {} {} \n",
            time + 6,
            value + 1,
            time + 4,
            time + 9
        );
        notation += &format!("1 read {} {} {} \n", value + 1, time + 7, time + 9);
    }
    history_from_notation(&(notation + middle))
}

#[test]
fn a_wrong_failure_during_a_pause_is_found_with_a_small_window() {
    // 3991 is the second client's last write before the pause.
    let result = check_and_verify(&history_with_pause("3 cas [3991,7] 3300 3400 fail"));
    assert_eq!((result.verdict, result.algorithm), (Verdict::Invalid, "zones"));
    let operations = result.certificate.unwrap().operations().len();
    assert!(operations <= 6, "{operations} operations");
    assert_eq!(
        check_and_verify(&history_with_pause("3 cas [3990,7] 3300 3400 fail")).verdict,
        Verdict::Valid
    );
}

#[test]
fn a_failure_during_a_pause_may_be_due_to_an_unread_write() {
    let silent = "3 cas [3991,7] 3300 3400 fail \n 4 write 5";
    assert_eq!(
        check_and_verify(&history_with_pause(&format!("{silent} 20 -"))).verdict,
        Verdict::Valid
    );
    assert_eq!(
        check_and_verify(&history_with_pause(&format!("{silent} 3400 -"))).verdict,
        Verdict::Valid
    );
    assert_eq!(
        check_and_verify(&history_with_pause(&format!("{silent} 3401 -"))).verdict,
        Verdict::Invalid
    );
}

#[test]
fn one_unread_write_does_not_excuse_two_failures_in_different_pauses() {
    let two = |outcome: &str| {
        let excuse = format!("4 write 5 0 {outcome}");
        history_from_notation(&format!(
            "1 write 1 0 1 \n {excuse} \n 3 cas [1,7] 10 20 fail \n 1 write 2 30 31 \n 3 cas [2,7] 40 50 fail \n 1 read 2 41 51"
        ))
    };
    assert_eq!(check_and_verify(&two("-")).verdict, Verdict::Invalid);
    let one = history_from_notation(
        "1 write 1 0 1 \n 4 write 5 0 - \n 3 cas [1,7] 10 20 fail \n 1 write 2 30 31 \n 3 cas [1,7] 40 50 fail",
    );
    assert_eq!(check_and_verify(&one).verdict, Verdict::Valid);
}
