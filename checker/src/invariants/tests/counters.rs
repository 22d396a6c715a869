//! Tests eventually consistent counters, and counters whose additions return a value.

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::brute::{Op, has_order, history};
use super::{judged, verdict};
use crate::history::testing::rounds;
use crate::invariants::contradiction;
use crate::linearizability::{Options, check_objects};
use crate::model::ModelChoice::{Counter, TolerantCounter};
use crate::verdict::Verdict;

/// Generates five additions with amounts chosen from `amounts`, each by its own process.
fn additions(chance: &mut ChaCha8Rng, amounts: &[i64]) -> Vec<Op> {
    let of = |process| {
        let began = chance.random_range(0..12);
        let ended = chance.random_ratio(7, 8).then(|| began + chance.random_range(0..5));
        let argument = amounts.choose(chance).expect("an amount").to_string();
        Op { seen: argument.clone(), argument, ..Op::new(process, "add", began, ended) }
    };
    (0..5).map(of).collect()
}

fn step(sum: &i64, op: &Op) -> Option<i64> {
    match op.f {
        "read" => (op.seen == sum.to_string()).then_some(*sum),
        _ => Some(sum + op.argument.parse::<i64>().ok()?),
    }
}

#[test]
fn the_last_read_is_a_sum_of_the_additions() {
    let mut chance = ChaCha8Rng::seed_from_u64(34);
    let mut count = [0; 2];
    for _ in 0..rounds(6_000) {
        let mut ops = additions(&mut chance, &[1, 2, 5, -3]);
        let last = chance.random_range(10..16);
        let seen = chance.random_range(-3..12).to_string();
        ops.push(Op { seen, ..Op::new(8, "read", last, Some(last)) });
        let holds = has_order(&ops, &0, &step);
        // Earlier reads are ignored.
        ops.push(Op { seen: "77".to_owned(), ..Op::new(9, "read", 0, Some(9)) });
        let expected = if holds { Verdict::Valid } else { Verdict::Invalid };
        assert_eq!(verdict(&history(&ops), TolerantCounter), expected, "{ops:#?}");
        count[usize::from(holds)] += 1;
    }
    assert!(count.iter().all(|&count| count > rounds(450)), "{count:?}");
}

/// A history with contradictory results has no linearization, whether additions return the old or
/// the new value.
#[test]
fn numbers_that_no_counter_gives_prove_a_violation() {
    let mut chance = ChaCha8Rng::seed_from_u64(35);
    let mut count = [0; 3];
    for round in 0..rounds(6_000) {
        let amounts: &[i64] = if round % 2 == 0 { &[1, 2] } else { &[1, 2, -1] };
        let mut ops = additions(&mut chance, amounts);
        ops.sort_by_key(|op| op.began);
        let mut sum = 0;
        for op in &mut ops {
            sum += op.argument.parse::<i64>().expect("an amount");
            let wrong = if chance.random_ratio(1, 5) { chance.random_range(-1..3) } else { 0 };
            op.seen = (sum + wrong).to_string();
        }
        let are_echoes = ops.iter().all(|op| op.ended.is_none() || op.seen == op.argument);
        let step = |after: bool| {
            move |sum: &i64, op: &Op| {
                let new = sum + op.argument.parse::<i64>().ok()?;
                let told = if after { new } else { *sum };
                let is_silent = op.ended.is_none() || are_echoes;
                (is_silent || op.seen == told.to_string()).then_some(new)
            }
        };
        let holds = [true, false].into_iter().any(|after| has_order(&ops, &0, &step(after)));
        let read = history(&ops);
        let places: Vec<u32> = (0..ops.len() as u32).collect();
        let found = contradiction(&read, &places).is_some();
        assert!(!(found && holds), "{ops:#?}");
        // The witness is a history that is invalid by itself.
        let expected = if holds { Verdict::Valid } else { Verdict::Invalid };
        let objects = check_objects(&read, Counter, &Options::default());
        let said = Verdict::merge(objects.iter().map(|object| object.verdict()));
        assert_eq!(said, expected, "{ops:#?}");
        if let Some(witness) = objects.iter().find_map(|object| object.witness(&read, Counter)) {
            let alone = crate::history::History::read(&witness.history_lines()[..]).unwrap();
            assert_eq!(judged(&alone, Counter).verdict, Verdict::Invalid, "{}", witness.text());
        }
        count[usize::from(holds) + usize::from(found) * 2] += 1;
    }
    assert!(count.iter().all(|&count| count > rounds(300)), "{count:?}");
}

#[test]
fn a_number_given_twice_is_proved_by_two_operations() {
    let inc = |place: u64, seen: u64| Op {
        seen: seen.to_string(),
        ..Op::new(place, "inc", 10 * place, Some(10 * place + 5))
    };
    let ops: Vec<Op> =
        (1..300).map(|place| inc(place, if place > 200 { place - 1 } else { place })).collect();
    let judgement = judged(&history(&ops), Counter);
    let witness = judgement.witness.expect("it is broken");
    assert_eq!(witness.operations.len(), 2, "{}", witness.text());
    assert_eq!(witness.text().matches("inc -> 200").count(), 2, "{}", witness.text());
}
