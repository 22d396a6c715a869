//! Checks many objects within one memory budget, so that a hard object does not starve the others.
//!
//! Every object first gets a small work budget. Undecided ones are retried with larger budgets, up
//! to the full one, so the easy objects are decided even if the check is stopped early. Concurrent
//! searches each get a fixed share of the memory, and together never exceed the budget. Objects
//! that outgrow their share are then checked one at a time with all of it. Results depend only on
//! the budget, never on the thread count or timing.

use super::{Budget, Options, SearchCutoff};
use crate::parallel;

/// Maximum number of objects checked at once. Each gets this fraction of the memory budget.
const MEMORY_SHARES: usize = 8;

/// Divisor of the search budget in each round of checking: 1/256 of the budget first, then 1/16,
/// then all of it. With the default budget, the first round allows a fifth of a second and the
/// second a few seconds.
const ROUND_DIVISORS: [u64; 3] = [256, 16, 1];

/// Divisor of the search budget for an extra first round that only small histories get. That round
/// runs on one thread, because most of their objects take less time to check than a thread takes to
/// start.
const QUICK_ROUND_DIVISOR: u64 = 8_192;

/// A history counts as small if the estimated costs of its objects add up to less than this. It
/// then gets an extra, single-threaded first round of checking.
const QUICK_ROUND_WEIGHT_MAX: u64 = 2_000;

/// Runs `check` on each item, retrying undecided items with larger budgets. Returns the results in
/// item order.
///
/// `weight` estimates the cost of checking an item. `cutoff` returns the budget limit that a check
/// hit, if any.
pub(super) fn check_with_growing_budgets<T: Sync, R: Send>(
    items: &[T],
    options: &Options<'_>,
    weight: impl Fn(&T) -> u64,
    check: impl Fn(&T, &Options<'_>) -> R + Sync,
    cutoff: impl Fn(&R, &Budget) -> Option<SearchCutoff>,
) -> Vec<R> {
    if let [only] = items {
        return vec![check(only, options)];
    }
    let mut results: Vec<Option<R>> = items.iter().map(|_| None).collect();
    let mut undecided: Vec<usize> = (0..items.len()).collect();
    // Items that need more memory than one share.
    let mut large = Vec::new();
    let are_few = items.iter().map(&weight).sum::<u64>() < QUICK_ROUND_WEIGHT_MAX;
    for divisor in are_few.then_some(QUICK_ROUND_DIVISOR).into_iter().chain(ROUND_DIVISORS) {
        let budget = Budget {
            configurations: options.budget.configurations / divisor,
            bytes: options.budget.bytes / MEMORY_SHARES as u64,
        };
        let share = Options { budget, threads: 1, ..*options };
        let threads =
            if divisor == QUICK_ROUND_DIVISOR { 1 } else { options.threads.min(MEMORY_SHARES) };
        let found = parallel::map(
            &undecided,
            threads,
            |&item| weight(&items[item]),
            |&item| check(&items[item], &share),
        );
        let mut retry = Vec::new();
        for (item, result) in undecided.into_iter().zip(found) {
            match cutoff(&result, &budget) {
                Some(SearchCutoff::Configurations(_)) if divisor > 1 => retry.push(item),
                Some(SearchCutoff::Bytes(_)) => large.push(item),
                _ => {}
            }
            results[item] = Some(result);
        }
        undecided = retry;
    }
    large.sort_unstable();
    for item in large {
        results[item] = Some(check(&items[item], options));
    }
    results.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    /// Checks items that each need some bytes. A result is `None` if the budget was too small.
    fn run(threads: usize, most_held: &AtomicU64) -> Vec<Option<u64>> {
        let items = [10_u64, 90, 12, 101, 13, 700, 12, 900, 1, 2, 3, 4];
        let options =
            Options { budget: Budget { bytes: 800, ..Budget::default() }, threads, stop: None };
        let held = AtomicU64::new(0);
        let check = |&need: &u64, options: &Options<'_>| {
            let now = held.fetch_add(need.min(options.budget.bytes), Ordering::SeqCst)
                + need.min(options.budget.bytes);
            most_held.fetch_max(now, Ordering::SeqCst);
            held.fetch_sub(need.min(options.budget.bytes), Ordering::SeqCst);
            (need <= options.budget.bytes).then_some(need)
        };
        check_with_growing_budgets(
            &items,
            &options,
            |&need| need,
            check,
            |result, budget| {
                assert_eq!(budget.bytes, 100);
                result.is_none().then_some(SearchCutoff::Bytes(100))
            },
        )
    }

    #[test]
    fn an_item_too_large_for_a_share_runs_alone_with_all_memory() {
        for threads in [0, 1, 3, 100] {
            let most_held = AtomicU64::new(0);
            let results = run(threads, &most_held);
            let needs = [10, 90, 12, 101, 13, 700, 12, 900, 1, 2, 3, 4];
            assert_eq!(results, needs.map(|need| (need <= 800).then_some(need)));
            assert!(most_held.into_inner() <= 800, "never more than the budget at once");
        }
    }

    #[test]
    fn every_item_gets_a_small_budget_before_any_gets_a_larger_one() {
        let options =
            Options { budget: Budget { configurations: 2_560, bytes: 800 }, ..Options::default() };
        let calls = Mutex::new(Vec::new());
        let check = |&need: &u64, options: &Options<'_>| {
            calls.lock().unwrap().push((options.budget.configurations, need));
            (need <= options.budget.configurations).then_some(need)
        };
        let cutoff = |result: &Option<u64>, budget: &Budget| {
            result.is_none().then_some(SearchCutoff::Configurations(budget.configurations))
        };
        let results = check_with_growing_budgets(
            &[9_999, 1, 100, 2_000, 2],
            &options,
            |&need| need,
            check,
            cutoff,
        );
        assert_eq!(results, [None, Some(1), Some(100), Some(2_000), Some(2)]);
        let calls = calls.into_inner().unwrap();
        let turns: Vec<(u64, u64)> = vec![
            (10, 9_999),
            (10, 2_000),
            (10, 100),
            (10, 2),
            (10, 1),
            (160, 9_999),
            (160, 2_000),
            (160, 100),
            (2_560, 9_999),
            (2_560, 2_000),
        ];
        assert_eq!(calls, turns);
    }
}
