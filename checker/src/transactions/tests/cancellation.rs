//! Tests that cancelling an isolation check never yields a wrong result.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::scan;
use super::simulated::simulate::{SimulationSize, StoreIsolation, WriteStyle, simulate};
use crate::transactions::data::TxnHistory;
use crate::transactions::{IsolationLevel, IsolationReport, Options};

/// Runs a check that is cancelled after `n_polls` polls of the stop callback. Returns the result
/// for each level, and whether the cancellation took effect.
fn check_until_cancelled(transactions: &TxnHistory, n_polls: usize) -> (Vec<Option<bool>>, bool) {
    let polls = AtomicUsize::new(0);
    let stop = || polls.fetch_add(1, Ordering::Relaxed) >= n_polls;
    let levels = IsolationReport::check(transactions, &Options::default().with_stop(Some(&stop)))
        .expect("levels");
    let answers = IsolationLevel::all().map(|level| levels.holds(level)).collect();
    (answers, polls.into_inner() > n_polls)
}

/// Asserts that cancelled checks give either the full result or none. Returns the number of results
/// lost to cancellation.
pub(in crate::transactions) fn assert_cancellation_is_sound(
    transactions: &TxnHistory,
    text: &str,
) -> usize {
    let (expected, _) = check_until_cancelled(transactions, usize::MAX);
    let mut n_unknown = 0;
    for n_polls in (0..40).chain((40..).step_by(97)) {
        let (answers, is_stopped) = check_until_cancelled(transactions, n_polls);
        for (level, (answer, expected)) in IsolationLevel::all().zip(answers.iter().zip(&expected))
        {
            let is_right = answer == expected || answer.is_none();
            assert!(is_right, "{level} after {n_polls}: {answer:?}, not {expected:?}\n{text}");
            n_unknown += usize::from(answer != expected);
        }
        if !is_stopped {
            assert_eq!(answers, expected, "{text}");
            return n_unknown;
        }
    }
    n_unknown
}

#[test]
fn cancellation_gives_no_wrong_result_for_registers_and_lists() {
    let size = SimulationSize { transactions: 60, clients: 10, keys: 3, writes_per_key: 64 };
    for work in [WriteStyle::Append, WriteStyle::Write, WriteStyle::Update] {
        let mut n_unknown = 0;
        for (store, seed) in
            [StoreIsolation::Serial, StoreIsolation::Snapshot].into_iter().cycle().zip(0..6)
        {
            let lines = simulate(store, work, size, seed);
            let transactions = scan(&lines);
            n_unknown += assert_cancellation_is_sound(&transactions, &lines);
        }
        assert!(n_unknown > 0, "{work:?} was never stopped");
    }
}
