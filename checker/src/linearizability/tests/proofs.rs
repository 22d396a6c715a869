//! Tests that the verifier rejects forged certificates and linearizations.

use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::oracle::is_linearizable;
use super::random::{ValueUniqueness, arbitrary_operations, linearizable_operations};
use super::registers::{check, linearization};
use crate::history::testing::history_from_operations;
use crate::linearizability::{Certificate, ConflictingValueOps, RegisterOpRef, verify};
use crate::verdict::Verdict;

#[test]
fn a_random_certificate_is_accepted_only_if_brute_force_agrees() {
    let mut rng = ChaCha8Rng::seed_from_u64(5);
    let (mut accepted, mut rejected) = (0, 0);
    for round in 0..20_000 {
        let operations = arbitrary_operations(
            &mut rng,
            if round % 2 == 0 { ValueUniqueness::Unique } else { ValueUniqueness::Repeated },
        );
        let history = history_from_operations(operations);
        let key = history.operations[0].key;
        for _ in 0..5 {
            let certificate = random_certificate(&mut rng, history.operations.len() as u32);
            if verify::verify_certificate(&history, key, &certificate).is_ok() {
                accepted += 1;
                assert!(
                    !is_linearizable(&history, &history.operations),
                    "{certificate:?} of {:#?}",
                    history.operations
                );
            } else {
                rejected += 1;
            }
        }
    }
    assert!(accepted > 100 && rejected > 100, "{accepted} believed, {rejected} rejected");
}

fn random_certificate(rng: &mut ChaCha8Rng, count: u32) -> Certificate {
    // Includes one index past the end, and occasionally the initial write.
    let mut index = || {
        if rng.random_ratio(1, 8) {
            RegisterOpRef::INITIAL
        } else {
            RegisterOpRef::new(rng.random_range(0..=count))
        }
    };
    let (read, write) = (index(), index());
    let mut side = || ConflictingValueOps {
        write: index(),
        returned_first: index(),
        began_last: index(),
        shown_by: index(),
    };
    let overlap = Certificate::Overlap { one: side(), other: side() };
    match rng.random_range(0..5) {
        0 => Certificate::PhantomRead { read },
        1 => Certificate::RefusedWriteRead { read, write },
        2 => Certificate::ReadFromTheFuture { read, write },
        _ => overlap,
    }
}

#[test]
fn a_certificate_with_one_index_changed_is_accepted_only_if_it_still_holds() {
    let mut rng = ChaCha8Rng::seed_from_u64(6);
    let (mut accepted, mut rejected) = (0, 0);
    for _ in 0..20_000 {
        let history =
            history_from_operations(arbitrary_operations(&mut rng, ValueUniqueness::Unique));
        let result = &check(&history)[0];
        let Some(Certificate::Overlap { mut one, other }) = result.certificate else {
            continue;
        };
        let changed = RegisterOpRef::new(rng.random_range(0..history.operations.len() as u32));
        let index = [&mut one.write, &mut one.returned_first, &mut one.began_last]
            .into_iter()
            .nth(rng.random_range(0..3))
            .unwrap();
        if *index == changed {
            continue;
        }
        *index = changed;
        match verify::verify_certificate(&history, result.key, &Certificate::Overlap { one, other })
        {
            // Another read of the same value may prove the same violation.
            Ok(()) => accepted += 1,
            Err(_) => rejected += 1,
        }
    }
    assert!(
        rejected > 20 * accepted && rejected > 1_000,
        "{accepted} believed, {rejected} rejected"
    );
}

#[test]
fn a_random_order_is_accepted_only_if_brute_force_agrees() {
    let mut rng = ChaCha8Rng::seed_from_u64(7);
    let (mut accepted, mut rejected) = (0, 0);
    for round in 0..10_000 {
        let operations = match round % 2 {
            0 => arbitrary_operations(&mut rng, ValueUniqueness::Unique),
            _ => linearizable_operations(&mut rng, 2 + round % 4, 2, ValueUniqueness::Unique),
        };
        let history = history_from_operations(operations);
        let key = history.operations[0].key;
        let mut order: Vec<usize> = (0..history.operations.len())
            .filter(|&index| history.operations[index].returned_ns().is_some())
            .collect();
        for _ in 0..3 {
            order.shuffle(&mut rng);
            if super::order_oracle::verify_order(&history, key, &order).is_ok() {
                accepted += 1;
                assert!(
                    is_linearizable(&history, &history.operations),
                    "{order:?} of {:#?}",
                    history.operations
                );
            } else {
                rejected += 1;
            }
        }
    }
    assert!(accepted > 100 && rejected > 100, "{accepted} believed, {rejected} rejected");
}

#[test]
fn rejects_an_order_that_was_tampered_with() {
    let mut rng = ChaCha8Rng::seed_from_u64(8);
    for _ in 0..200 {
        let history = history_from_operations(linearizable_operations(
            &mut rng,
            60,
            3,
            ValueUniqueness::Unique,
        ));
        let key = history.operations[0].key;
        let result = check(&history).remove(0);
        assert_eq!(result.verdict, Verdict::Valid);
        let order = linearization(&history, &result).unwrap();
        let index = rng.random_range(0..order.len());
        let dropped: Vec<usize> =
            order.iter().copied().filter(|&kept| kept != order[index]).collect();
        assert!(
            super::order_oracle::verify_order(&history, key, &dropped).is_err(),
            "one operation dropped"
        );
        let doubled: Vec<usize> = order.iter().copied().chain([order[index]]).collect();
        assert!(
            super::order_oracle::verify_order(&history, key, &doubled).is_err(),
            "one operation twice"
        );
        assert!(super::order_oracle::verify_order(&history, key, &[]).is_err(), "nothing at all");
        assert!(super::order_oracle::verify_order(&history, None, &order).is_err(), "another key");
        assert!(
            super::order_oracle::verify_order(&history, key, &[history.operations.len()]).is_err(),
            "an operation that does not exist"
        );
        let backwards: Vec<usize> = order.iter().rev().copied().collect();
        assert!(super::order_oracle::verify_order(&history, key, &backwards).is_err(), "backwards");
    }
}
