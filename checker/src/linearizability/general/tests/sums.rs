//! Tests counters with additions of varying amounts: small histories against brute force, and large
//! ones, which must also be decided.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::fuzz::history_of;
use super::oracle::{Act, Done, is_linearizable};
use super::random::disturb;
use crate::history::testing::rounds;
use crate::linearizability::budget::{Budget, Meter};
use crate::linearizability::general::fast::Fast;
use crate::linearizability::general::problem::Problem;
use crate::linearizability::general::{ModelChoice, Options, check_model, parts, sums};
use crate::model::Counter;
use crate::verdict::Verdict;

/// Generates a counter history that is linearizable by construction. On average, one operation
/// starts per nanosecond.
fn grown(
    chance: &mut ChaCha8Rng,
    operations: usize,
    duration_ns: u64,
    amount_max: i64,
    unknown: bool,
) -> Vec<Done> {
    let mut moments: Vec<(u64, usize)> = Vec::new();
    let mut done: Vec<Done> = Vec::new();
    for place in 0..operations {
        let invoked_ns = chance.random_range(0..=operations as u64);
        let returned_ns = invoked_ns + chance.random_range(0..=duration_ns);
        let unknown = unknown && chance.random_ratio(1, 20);
        moments.push((chance.random_range(invoked_ns..=returned_ns), place));
        done.push(Done { act: Act::Acquire, invoked_ns, returned_ns, unknown });
    }
    moments.sort_unstable();
    let mut total = 0;
    for (_, place) in moments {
        let amount = chance.random_range(0..=amount_max);
        let reads = chance.random_ratio(1, 2);
        done[place].act = if reads { Act::Sum(total) } else { Act::Increase(amount) };
        if !reads && (!done[place].unknown || chance.random_ratio(1, 2)) {
            total += amount;
        }
    }
    done
}

/// Runs the counter fast path. Returns whether the history is linearizable, or `None` if undecided.
fn decided(operations: &[Done]) -> Option<bool> {
    let history = history_of(operations);
    let parts = parts::split(&history, &Counter);
    let items = parts.first().map_or(&[][..], |part| &part.items);
    match sums::decide(&Problem::of(items), &Meter::of(Budget::default(), None)) {
        Fast::Order(_) => Some(true),
        Fast::Refuted { .. } => Some(false),
        Fast::Open => None,
    }
}

fn verdict(operations: &[Done]) -> Verdict {
    let results = check_model(&history_of(operations), ModelChoice::Counter, &Options::default());
    Verdict::merge(results.iter().map(|result| result.answer.verdict()))
}

#[test]
fn small_counters_agree_with_brute_force() {
    let mut chance = ChaCha8Rng::seed_from_u64(30);
    let mut found = [0, 0];
    let count = rounds(5_000);
    for number in 0..count {
        let (length, duration_ns) = (chance.random_range(2..=10), chance.random_range(0..=10));
        let amount_max = chance.random_range(1..=6);
        let mut operations = grown(&mut chance, length, duration_ns, amount_max, true);
        for _ in 0..chance.random_range(0..=2) {
            disturb(&mut chance, &mut operations);
        }
        let expected = is_linearizable(&[0; 3], &operations);
        assert_eq!(decided(&operations), Some(expected), "history {number}: {operations:#?}");
        let verdict = verdict(&operations);
        let expected_verdict = if expected { Verdict::Valid } else { Verdict::Invalid };
        assert_eq!(verdict, expected_verdict, "history {number}: {operations:#?}");
        found[usize::from(expected)] += 1;
    }
    assert!(found.iter().all(|&found| found > count / 10), "{found:?}");
}

#[test]
fn many_clients_may_add_amounts_of_many_sizes() {
    let mut chance = ChaCha8Rng::seed_from_u64(31);
    for amount_max in [9, 1_000_000] {
        for duration_ns in [10, 50] {
            let operations = grown(&mut chance, 500, duration_ns, amount_max, false);
            assert_eq!(verdict(&operations), Verdict::Valid, "{duration_ns} {amount_max}");
        }
    }
}

#[test]
#[ignore = "a very large input"]
fn rare_reads_of_a_counter_decide_in_spite_of_many_unknown_outcomes() {
    let mut chance = ChaCha8Rng::seed_from_u64(33);
    for amount_max in [1, 9] {
        let mut operations = grown(&mut chance, 4_000, 8, amount_max, true);
        let mut count = 0;
        operations.retain(|operation| {
            count += usize::from(matches!(operation.act, Act::Sum(_)));
            !matches!(operation.act, Act::Sum(_)) || count % 50 == 0
        });
        assert_eq!(decided(&operations), Some(true), "{amount_max}");
        // Add a read of one more than the sum of all additions.
        let most = operations.iter().map(|operation| match operation.act {
            Act::Increase(amount) => amount,
            _ => 0,
        });
        let seen = most.sum::<i64>() + 1;
        let at_ns = 100_000;
        operations.push(Done {
            act: Act::Sum(seen),
            invoked_ns: at_ns,
            returned_ns: at_ns,
            unknown: false,
        });
        assert_eq!(verdict(&operations), Verdict::Invalid, "{amount_max}");
    }
}

#[test]
fn a_sum_that_goes_back_is_refuted_among_many_clients() {
    let mut chance = ChaCha8Rng::seed_from_u64(32);
    for duration_ns in [10, 30] {
        let mut operations = grown(&mut chance, 300, duration_ns, 9, false);
        // Add two consecutive reads with decreasing values while many additions are pending.
        let read = |seen, invoked_ns| Done {
            act: Act::Sum(seen),
            invoked_ns,
            returned_ns: invoked_ns,
            unknown: false,
        };
        let sums = operations.iter().filter(|operation| !operation.unknown);
        let seen = sums.filter_map(|operation| match operation.act {
            Act::Sum(seen) if operation.invoked_ns > 150 => Some((operation.invoked_ns, seen)),
            _ => None,
        });
        let (at_ns, seen) = seen.min().unwrap();
        operations.extend([read(seen, at_ns), read(seen - 1, at_ns + 1)]);
        assert_eq!(verdict(&operations), Verdict::Invalid);
    }
}
