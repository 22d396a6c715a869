//! Tests eventually consistent counters, and counters whose additions return a value.

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::brute_force::{BruteForceOp, has_linearization, history_from_ops};
use super::{check_with_model, object_verdict};
use crate::history::testing::rounds;
use crate::invariants::find_counter_violation;
use crate::linearizability::{Options, check_objects};
use crate::model::ModelChoice::{Counter, TolerantCounter};
use crate::verdict::Verdict;

/// Generates five additions with amounts chosen from `amounts`, each by its own process.
fn random_additions(rng: &mut ChaCha8Rng, amounts: &[i64]) -> Vec<BruteForceOp> {
    let addition = |process| {
        let began = rng.random_range(0..12);
        let ended = rng.random_ratio(7, 8).then(|| began + rng.random_range(0..5));
        let argument = amounts.choose(rng).expect("an amount").to_string();
        BruteForceOp {
            observed: argument.clone(),
            argument,
            ..BruteForceOp::new(process, "add", began, ended)
        }
    };
    (0..5).map(addition).collect()
}

fn apply_counter_op(sum: &i64, op: &BruteForceOp) -> Option<i64> {
    match op.f {
        "read" => (op.observed == sum.to_string()).then_some(*sum),
        _ => Some(sum + op.argument.parse::<i64>().ok()?),
    }
}

#[test]
fn the_last_read_is_a_sum_of_the_additions() {
    let mut rng = ChaCha8Rng::seed_from_u64(34);
    let mut count = [0; 2];
    for _ in 0..rounds(6_000) {
        let mut ops = random_additions(&mut rng, &[1, 2, 5, -3]);
        let last = rng.random_range(10..16);
        let seen = rng.random_range(-3..12).to_string();
        ops.push(BruteForceOp { observed: seen, ..BruteForceOp::new(8, "read", last, Some(last)) });
        let holds = has_linearization(&ops, &0, &apply_counter_op);
        // Earlier reads are ignored.
        ops.push(BruteForceOp {
            observed: "77".to_owned(),
            ..BruteForceOp::new(9, "read", 0, Some(9))
        });
        let expected = if holds { Verdict::Valid } else { Verdict::Invalid };
        assert_eq!(object_verdict(&history_from_ops(&ops), TolerantCounter), expected, "{ops:#?}");
        count[usize::from(holds)] += 1;
    }
    assert!(count.iter().all(|&count| count > rounds(450)), "{count:?}");
}

/// A history with contradictory results has no linearization, whether additions return the old or
/// the new value.
#[test]
fn results_that_no_counter_can_return_prove_a_violation() {
    let mut rng = ChaCha8Rng::seed_from_u64(35);
    let mut count = [0; 3];
    for round in 0..rounds(6_000) {
        let amounts: &[i64] = if round % 2 == 0 { &[1, 2] } else { &[1, 2, -1] };
        let mut ops = random_additions(&mut rng, amounts);
        ops.sort_by_key(|op| op.invoked);
        let mut sum = 0;
        for op in &mut ops {
            sum += op.argument.parse::<i64>().expect("an amount");
            let wrong = if rng.random_ratio(1, 5) { rng.random_range(-1..3) } else { 0 };
            op.observed = (sum + wrong).to_string();
        }
        let are_echoes = ops.iter().all(|op| op.returned.is_none() || op.observed == op.argument);
        let step = |after: bool| {
            move |sum: &i64, op: &BruteForceOp| {
                let new = sum + op.argument.parse::<i64>().ok()?;
                let returned = if after { new } else { *sum };
                let is_silent = op.returned.is_none() || are_echoes;
                (is_silent || op.observed == returned.to_string()).then_some(new)
            }
        };
        let holds =
            [true, false].into_iter().any(|after| has_linearization(&ops, &0, &step(after)));
        let read = history_from_ops(&ops);
        let indices: Vec<u32> = (0..ops.len() as u32).collect();
        let found = find_counter_violation(&read, &indices).is_some();
        assert!(!(found && holds), "{ops:#?}");
        // The witness is a history that is invalid by itself.
        let expected = if holds { Verdict::Valid } else { Verdict::Invalid };
        let objects = check_objects(&read, Counter, &Options::default());
        let actual = Verdict::merge(objects.iter().map(|object| object.verdict()));
        assert_eq!(actual, expected, "{ops:#?}");
        if let Some(witness) = objects.iter().find_map(|object| object.witness(&read, Counter)) {
            let alone = crate::history::History::read(&witness.history_lines()[..]).unwrap();
            assert_eq!(
                check_with_model(&alone, Counter).verdict,
                Verdict::Invalid,
                "{}",
                witness.text()
            );
        }
        count[usize::from(holds) + usize::from(found) * 2] += 1;
    }
    assert!(count.iter().all(|&count| count > rounds(300)), "{count:?}");
}

#[test]
fn a_duplicate_result_has_a_witness_of_two_operations() {
    let inc = |number: u64, seen: u64| BruteForceOp {
        observed: seen.to_string(),
        ..BruteForceOp::new(number, "inc", 10 * number, Some(10 * number + 5))
    };
    let ops: Vec<BruteForceOp> = (1..300)
        .map(|number| inc(number, if number > 200 { number - 1 } else { number }))
        .collect();
    let result = check_with_model(&history_from_ops(&ops), Counter);
    let witness = result.witness.expect("it is broken");
    assert_eq!(witness.operations.len(), 2, "{}", witness.text());
    assert_eq!(witness.text().matches("inc -> 200").count(), 2, "{}", witness.text());
}
