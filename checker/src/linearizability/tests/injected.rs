//! Injects definite violations into long valid histories, and checks that each is found with a
//! small witness.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::oracle::is_linearizable;
use super::random::{ValueUniqueness, linearizable_operations};
use super::registers::check;
use crate::history::operation::{OpFunction, Operation, Outcome};
use crate::history::testing::history_from_operations;
use crate::history::values::ValueId;
use crate::verdict::Verdict;

/// Checks that a violation is detected in each of 1,000 histories. `inject` makes a valid history
/// invalid, or returns `false` if the history has no suitable operations.
#[track_caller]
fn assert_always_detected(
    seed: u64,
    inject: impl Fn(&mut ChaCha8Rng, &mut Vec<Operation>) -> bool,
) {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut planted = 0;
    for _ in 0..20_000 {
        let clients = rng.random_range(2..6);
        let mut operations =
            linearizable_operations(&mut rng, 150, clients, ValueUniqueness::Unique);
        if !inject(&mut rng, &mut operations) {
            continue;
        }
        planted += 1;
        let history = history_from_operations(operations);
        let result = &check(&history)[0];
        assert_eq!(result.verdict, Verdict::Invalid);
        let certificate = result.certificate.clone().unwrap();
        let witness: Vec<Operation> =
            certificate.operations().into_iter().map(|index| history.operations[index]).collect();
        assert!(witness.len() <= 6 && !is_linearizable(&history, &witness), "{witness:#?}");
        if planted == 1_000 {
            return;
        }
    }
    panic!("only {planted} histories had a place for the fault");
}

fn random_matching_index(
    rng: &mut ChaCha8Rng,
    operations: &[Operation],
    predicate: impl Fn(&Operation) -> bool,
) -> Option<usize> {
    let indices: Vec<usize> =
        (0..operations.len()).filter(|&index| predicate(&operations[index])).collect();
    (!indices.is_empty()).then(|| indices[rng.random_range(0..indices.len())])
}

fn is_successful_read(operation: &Operation) -> bool {
    operation.f == OpFunction::Read && operation.outcome == Outcome::Ok
}

#[test]
fn finds_every_stale_read() {
    assert_always_detected(10, |rng, operations| {
        let Some(read) = random_matching_index(rng, operations, is_successful_read) else {
            return false;
        };
        let before = |operation: &Operation, time_ns: u64| {
            operation.returned_ns().is_some_and(|returned_ns| returned_ns < time_ns)
        };
        let is_write = |operation: &Operation| operation.f == OpFunction::Write;
        let invoked_ns = operations[read].invoked_ns;
        let Some(newer) = random_matching_index(rng, operations, |operation| {
            is_write(operation) && before(operation, invoked_ns)
        }) else {
            return false;
        };
        let newer_ns = operations[newer].invoked_ns;
        let Some(older) = random_matching_index(rng, operations, |operation| {
            is_write(operation) && before(operation, newer_ns)
        }) else {
            return false;
        };
        operations[read] = operations[read].with_observed(operations[older].argument);
        true
    });
}

#[test]
fn finds_every_null_read_after_an_acknowledged_write() {
    assert_always_detected(11, |rng, operations| {
        let Some(read) = random_matching_index(rng, operations, is_successful_read) else {
            return false;
        };
        let invoked_ns = operations[read].invoked_ns;
        let acknowledged = |operation: &Operation| {
            operation.f == OpFunction::Write
                && operation.returned_ns().is_some_and(|returned_ns| returned_ns < invoked_ns)
        };
        if !operations.iter().any(acknowledged) {
            return false;
        }
        // The read sees an empty register, so the acknowledged writes are lost.
        operations[read] = operations[read].with_observed(ValueId::NULL);
        true
    });
}

#[test]
fn finds_every_read_of_a_failed_write() {
    assert_always_detected(12, |rng, operations| {
        let Some(read) = random_matching_index(rng, operations, |operation| {
            is_successful_read(operation) && operation.observed() != Some(ValueId::NULL)
        }) else {
            return false;
        };
        let value = operations[read].observed();
        let write = operations
            .iter()
            .position(|operation| {
                operation.f == OpFunction::Write && Some(operation.argument) == value
            })
            .unwrap();
        if operations[write].returned_ns().is_none() {
            return false;
        }
        operations[write] = operations[write].into_failed();
        true
    });
}

#[test]
fn finds_every_phantom() {
    assert_always_detected(13, |rng, operations| {
        let Some(read) = random_matching_index(rng, operations, is_successful_read) else {
            return false;
        };
        operations[read] =
            operations[read].with_observed(ValueId::from_integer(1_000_000).unwrap());
        true
    });
}

#[test]
fn finds_every_read_from_the_future() {
    assert_always_detected(14, |rng, operations| {
        let Some(read) = random_matching_index(rng, operations, is_successful_read) else {
            return false;
        };
        let returned_ns = operations[read].returned_ns().unwrap();
        let later = |operation: &Operation| {
            operation.f == OpFunction::Write && operation.invoked_ns > returned_ns
        };
        let Some(write) = random_matching_index(rng, operations, later) else {
            return false;
        };
        operations[read] = operations[read].with_observed(operations[write].argument);
        true
    });
}
