//! Tests counters with additions of varying amounts: small histories against brute force, and large
//! ones, which must also be decided.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::fuzz::history_from_ops;
use super::oracle::{OracleAction, TimedOracleAction, is_linearizable};
use super::random::perturb;
use crate::history::testing::rounds;
use crate::linearizability::budget::{Budget, BudgetMeter};
use crate::linearizability::general::fast::FastResult;
use crate::linearizability::general::problem::SearchProblem;
use crate::linearizability::general::{ModelChoice, Options, check_model, parts, sums};
use crate::model::CounterModel;
use crate::verdict::Verdict;

/// Generates a counter history that is linearizable by construction. On average, one operation
/// starts per nanosecond.
fn generate_counter_history(
    rng: &mut ChaCha8Rng,
    operations: usize,
    duration_ns: u64,
    amount_max: i64,
    unknown: bool,
) -> Vec<TimedOracleAction> {
    let mut moments: Vec<(u64, usize)> = Vec::new();
    let mut done: Vec<TimedOracleAction> = Vec::new();
    for index in 0..operations {
        let invoked_ns = rng.random_range(0..=operations as u64);
        let returned_ns = invoked_ns + rng.random_range(0..=duration_ns);
        let unknown = unknown && rng.random_ratio(1, 20);
        moments.push((rng.random_range(invoked_ns..=returned_ns), index));
        done.push(TimedOracleAction {
            action: OracleAction::Acquire,
            invoked_ns,
            returned_ns,
            is_unknown: unknown,
        });
    }
    moments.sort_unstable();
    let mut total = 0;
    for (_, index) in moments {
        let amount = rng.random_range(0..=amount_max);
        let reads = rng.random_ratio(1, 2);
        done[index].action =
            if reads { OracleAction::Sum(total) } else { OracleAction::Increase(amount) };
        if !reads && (!done[index].is_unknown || rng.random_ratio(1, 2)) {
            total += amount;
        }
    }
    done
}

/// Runs the counter fast path. Returns whether the history is linearizable, or `None` if undecided.
fn decide_by_sums(operations: &[TimedOracleAction]) -> Option<bool> {
    let history = history_from_ops(operations);
    let parts = parts::split(&history, &CounterModel);
    let items = parts.first().map_or(&[][..], |part| &part.items);
    match sums::check_counter_by_beam_search(
        &SearchProblem::new(items),
        &BudgetMeter::new(Budget::default(), None),
    ) {
        FastResult::Order(_) => Some(true),
        FastResult::Refuted { .. } => Some(false),
        FastResult::Unknown => None,
    }
}

fn counter_verdict(operations: &[TimedOracleAction]) -> Verdict {
    let results =
        check_model(&history_from_ops(operations), ModelChoice::Counter, &Options::default());
    Verdict::merge(results.iter().map(|result| result.answer.verdict()))
}

#[test]
fn small_counters_agree_with_brute_force() {
    let mut rng = ChaCha8Rng::seed_from_u64(30);
    let mut found = [0, 0];
    let count = rounds(5_000);
    for number in 0..count {
        let (length, duration_ns) = (rng.random_range(2..=10), rng.random_range(0..=10));
        let amount_max = rng.random_range(1..=6);
        let mut operations =
            generate_counter_history(&mut rng, length, duration_ns, amount_max, true);
        for _ in 0..rng.random_range(0..=2) {
            perturb(&mut rng, &mut operations);
        }
        let expected = is_linearizable(&[0; 3], &operations);
        assert_eq!(
            decide_by_sums(&operations),
            Some(expected),
            "history {number}: {operations:#?}"
        );
        let verdict = counter_verdict(&operations);
        let expected_verdict = if expected { Verdict::Valid } else { Verdict::Invalid };
        assert_eq!(verdict, expected_verdict, "history {number}: {operations:#?}");
        found[usize::from(expected)] += 1;
    }
    assert!(found.iter().all(|&found| found > count / 10), "{found:?}");
}

#[test]
fn many_clients_may_add_amounts_of_many_sizes() {
    let mut rng = ChaCha8Rng::seed_from_u64(31);
    for amount_max in [9, 1_000_000] {
        for duration_ns in [10, 50] {
            let operations =
                generate_counter_history(&mut rng, 500, duration_ns, amount_max, false);
            assert_eq!(counter_verdict(&operations), Verdict::Valid, "{duration_ns} {amount_max}");
        }
    }
}

#[test]
#[ignore = "a very large input"]
fn rare_reads_of_a_counter_decide_in_spite_of_many_unknown_outcomes() {
    let mut rng = ChaCha8Rng::seed_from_u64(33);
    for amount_max in [1, 9] {
        let mut operations = generate_counter_history(&mut rng, 4_000, 8, amount_max, true);
        let mut count = 0;
        operations.retain(|operation| {
            count += usize::from(matches!(operation.action, OracleAction::Sum(_)));
            !matches!(operation.action, OracleAction::Sum(_)) || count % 50 == 0
        });
        assert_eq!(decide_by_sums(&operations), Some(true), "{amount_max}");
        // Add a read of one more than the sum of all additions.
        let most = operations.iter().map(|operation| match operation.action {
            OracleAction::Increase(amount) => amount,
            _ => 0,
        });
        let seen = most.sum::<i64>() + 1;
        let at_ns = 100_000;
        operations.push(TimedOracleAction {
            action: OracleAction::Sum(seen),
            invoked_ns: at_ns,
            returned_ns: at_ns,
            is_unknown: false,
        });
        assert_eq!(counter_verdict(&operations), Verdict::Invalid, "{amount_max}");
    }
}

#[test]
fn a_sum_that_goes_back_is_refuted_among_many_clients() {
    let mut rng = ChaCha8Rng::seed_from_u64(32);
    for duration_ns in [10, 30] {
        let mut operations = generate_counter_history(&mut rng, 300, duration_ns, 9, false);
        // Add two consecutive reads with decreasing values while many additions are pending.
        let read = |seen, invoked_ns| TimedOracleAction {
            action: OracleAction::Sum(seen),
            invoked_ns,
            returned_ns: invoked_ns,
            is_unknown: false,
        };
        let sums = operations.iter().filter(|operation| !operation.is_unknown);
        let seen = sums.filter_map(|operation| match operation.action {
            OracleAction::Sum(seen) if operation.invoked_ns > 150 => {
                Some((operation.invoked_ns, seen))
            }
            _ => None,
        });
        let (at_ns, seen) = seen.min().unwrap();
        operations.extend([read(seen, at_ns), read(seen - 1, at_ns + 1)]);
        assert_eq!(counter_verdict(&operations), Verdict::Invalid);
    }
}
