//! Compares the zone algorithm and the frontier search with brute force on small random histories.

use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

use super::oracle::is_linearizable;
use super::random::{
    ValueUniqueness, arbitrary_cas_history, arbitrary_operations, linearizable_cas_history,
    linearizable_operations, perturb_one_read,
};
use super::registers::{check, linearization};
use crate::history::History;
use crate::history::operation::{OpFunction, Operation};
use crate::history::testing::history_from_operations;
use crate::history::testing::rounds;
use crate::history::values::ValueId;
use crate::linearizability::budget::{Budget, BudgetMeter};
use crate::linearizability::frontier::{FrontierResult, RegisterProblem, SweepOperation, search};
use crate::linearizability::{Certificate, LinearizabilityWitness};
use crate::verdict::Verdict;

#[derive(Debug, Default)]
struct FuzzVerdictCounts {
    valid: usize,
    invalid: usize,
}

/// Checks the verdict, certificate and witness of one history against brute force.
fn assert_matches_brute_force(history: History, tally: &mut FuzzVerdictCounts) {
    let linearizable = is_linearizable(&history, &history.operations);
    let results = check(&history);
    let result = &results[0];
    match result.verdict {
        Verdict::Valid => {
            tally.valid += 1;
            assert!(linearizable, "wrongly valid: {:#?}", history.operations);
        }
        Verdict::Invalid => {
            tally.invalid += 1;
            assert!(
                !linearizable,
                "wrongly invalid: {:?} of {:#?}",
                result.certificate, history.operations
            );
            let certificate = result.certificate.clone().expect("an invalid key has a certificate");
            assert_eq!(linearization(&history, result), None);
            let has_cas = history.operations.iter().any(|operation| operation.f == OpFunction::Cas);
            if !has_cas && result.algorithm == "zones" {
                assert_witness_is_minimal(&history, &certificate);
            }
            let witness = LinearizabilityWitness::from_key_result(&history, result)
                .expect("an invalid key has a witness");
            // Sample the JSON round trip, which costs more than all the other checks together.
            if tally.invalid.is_multiple_of(10) {
                assert_witness_round_trips(&witness);
            }
        }
        _ => panic!("undecided: {:?} of {:#?}", result.reason, history.operations),
    }
    // Also run the frontier search on a sample of the histories that zones decided.
    if result.algorithm == "zones" && (tally.valid + tally.invalid).is_multiple_of(4) {
        assert_frontier_verdict(&history, linearizable);
    }
}

/// Checks the verdict of the frontier search alone, and verifies its linearization.
fn assert_frontier_verdict(history: &History, linearizable: bool) {
    let indices: Vec<u32> = (0..history.operations.len() as u32).collect();
    let register = RegisterProblem::new(
        indices.iter().map(|&index| SweepOperation::from_history(history, index)),
        ValueId::NULL,
    );
    match search(&register, &BudgetMeter::new(Budget::default(), None)) {
        FrontierResult::Valid(order) => {
            assert!(linearizable, "the frontier is wrong about {:#?}", history.operations);
            let order: Vec<usize> = order.into_iter().map(|index| index as usize).collect();
            let verified =
                super::order_oracle::verify_order(history, history.operations[0].key, &order);
            assert_eq!(verified, Ok(()), "{order:?} of {:#?}", history.operations);
        }
        FrontierResult::Invalid(_) => {
            assert!(!linearizable, "the frontier is wrong about {:#?}", history.operations)
        }
        FrontierResult::Unknown(open) => panic!("{open:?}"),
    }
}

/// Checks that the certificate has at most six operations, that they alone are not linearizable,
/// and that removing any read or any value makes them linearizable.
fn assert_witness_is_minimal(history: &History, certificate: &Certificate) {
    let witness: Vec<Operation> =
        certificate.operations().into_iter().map(|index| history.operations[index]).collect();
    assert!(witness.len() <= 6, "{certificate:?}");
    assert!(!is_linearizable(history, &witness), "the witness alone is linearizable: {witness:#?}");
    let value = |operation: &Operation| operation.observed().unwrap_or(operation.argument);
    for removed in &witness {
        let without = |is_removed: &dyn Fn(&Operation) -> bool| {
            witness.iter().copied().filter(|operation| !is_removed(operation)).collect::<Vec<_>>()
        };
        if removed.f == OpFunction::Read {
            assert!(
                is_linearizable(history, &without(&|operation| operation == removed)),
                "{removed:?} can be spared: {witness:#?}"
            );
        }
        assert!(
            is_linearizable(history, &without(&|operation| value(operation) == value(removed))),
            "a value can be spared: {witness:#?}"
        );
    }
}

/// Checks that the witness, written as a history and parsed again, is still invalid.
fn assert_witness_round_trips(witness: &LinearizabilityWitness) {
    let lines = witness.history_lines();
    let again = History::read(lines.as_slice()).expect("a witness is a history");
    assert_eq!(again.operations.len(), witness.operations.len());
    assert!(
        check(&again).iter().any(|result| result.verdict == Verdict::Invalid),
        "{}",
        String::from_utf8_lossy(&lines)
    );
}

#[test]
fn agrees_with_brute_force_on_arbitrary_histories() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let mut tally = FuzzVerdictCounts::default();
    for _ in 0..rounds(60_000) {
        assert_matches_brute_force(
            history_from_operations(arbitrary_operations(&mut rng, ValueUniqueness::Unique)),
            &mut tally,
        );
    }
    assert!(tally.valid > rounds(6_000) && tally.invalid > rounds(6_000), "{tally:?}");
}

#[test]
fn agrees_with_brute_force_on_histories_with_a_perturbed_read() {
    let mut rng = ChaCha8Rng::seed_from_u64(2);
    let mut tally = FuzzVerdictCounts::default();
    for round in 0..rounds(40_000) {
        let operations = linearizable_operations(
            &mut rng,
            2 + round % 9,
            2 + round % 3,
            ValueUniqueness::Unique,
        );
        assert_matches_brute_force(
            history_from_operations(perturb_one_read(&mut rng, operations)),
            &mut tally,
        );
    }
    assert!(tally.valid > rounds(4_000) && tally.invalid > rounds(4_000), "{tally:?}");
}

#[test]
fn never_answers_wrongly_where_values_repeat() {
    let mut rng = ChaCha8Rng::seed_from_u64(3);
    let mut tally = FuzzVerdictCounts::default();
    for round in 0..rounds(40_000) {
        let operations = match round % 2 {
            0 => arbitrary_operations(&mut rng, ValueUniqueness::Repeated),
            _ => linearizable_operations(&mut rng, 2 + round % 9, 3, ValueUniqueness::Repeated),
        };
        assert_matches_brute_force(history_from_operations(operations), &mut tally);
    }
    assert!(tally.valid > 400 && tally.invalid > 400, "{tally:?}");
}

#[test]
fn an_atomic_register_is_valid_at_any_size() {
    let mut rng = ChaCha8Rng::seed_from_u64(4);
    for round in 0..300 {
        let history = history_from_operations(linearizable_operations(
            &mut rng,
            200 + round,
            1 + round % 12,
            ValueUniqueness::Unique,
        ));
        let result = &check(&history)[0];
        assert_eq!(result.verdict, Verdict::Valid, "{:?}", result.certificate);
    }
}

/// Generates a history with compare-and-sets. `round` selects an arbitrary history, a linearizable
/// one, or a linearizable one with a perturbed read.
fn random_cas_history(rng: &mut ChaCha8Rng, round: usize, values: ValueUniqueness) -> History {
    if round % 4 < 2 {
        return arbitrary_cas_history(rng, values);
    }
    let history =
        linearizable_cas_history(rng, 2 + round % 9, 2 + round % 3, values, round % 8 < 4);
    if round.is_multiple_of(2) {
        return history;
    }
    let operations = perturb_one_read(rng, history.operations.clone());
    History { operations, ..history }
}

#[test]
fn agrees_with_brute_force_on_compare_and_sets() {
    let mut rng = ChaCha8Rng::seed_from_u64(9);
    let mut tally = FuzzVerdictCounts::default();
    for round in 0..rounds(100_000) {
        assert_matches_brute_force(
            random_cas_history(&mut rng, round, ValueUniqueness::Unique),
            &mut tally,
        );
    }
    assert!(tally.valid > rounds(10_000) && tally.invalid > rounds(10_000), "{tally:?}");
}

#[test]
#[ignore = "a long sweep"]
fn agrees_with_brute_force_on_compare_and_sets_of_repeated_values() {
    let mut rng = ChaCha8Rng::seed_from_u64(10);
    let mut tally = FuzzVerdictCounts::default();
    for round in 0..rounds(80_000) {
        assert_matches_brute_force(
            random_cas_history(&mut rng, round, ValueUniqueness::Repeated),
            &mut tally,
        );
    }
    assert!(tally.valid > rounds(10_000) && tally.invalid > rounds(10_000), "{tally:?}");
}
