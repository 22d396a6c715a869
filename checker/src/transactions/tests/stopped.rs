//! Tests that cancelling an isolation check never yields a wrong result.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::simulated::simulate::{Size, Store, Work, simulate};
use crate::transactions::data::Transactions;
use crate::transactions::{Level, Levels, Options, scan};

/// Runs a check that is cancelled after `n_polls` polls of the stop callback. Returns the result
/// for each level, and whether the cancellation took effect.
fn stopped_after(all: &Transactions, n_questions: usize) -> (Vec<Option<bool>>, bool) {
    let asked = AtomicUsize::new(0);
    let stop = || asked.fetch_add(1, Ordering::Relaxed) >= n_questions;
    let levels = Levels::of(all, &Options::default().with_stop(Some(&stop))).expect("levels");
    let answers = Level::all().map(|level| levels.holds(level)).collect();
    (answers, asked.into_inner() > n_questions)
}

/// Asserts that cancelled checks give either the full result or none. Returns the number of results
/// lost to cancellation.
pub(in crate::transactions) fn compare(all: &Transactions, text: &str) -> usize {
    let (right, _) = stopped_after(all, usize::MAX);
    let mut n_unknown = 0;
    for n_questions in (0..40).chain((40..).step_by(97)) {
        let (answers, is_stopped) = stopped_after(all, n_questions);
        for (level, (answer, right)) in Level::all().zip(answers.iter().zip(&right)) {
            let is_right = answer == right || answer.is_none();
            assert!(is_right, "{level} after {n_questions}: {answer:?}, not {right:?}\n{text}");
            n_unknown += usize::from(answer != right);
        }
        if !is_stopped {
            assert_eq!(answers, right, "{text}");
            return n_unknown;
        }
    }
    n_unknown
}

#[test]
fn registers_and_lists() {
    let size = Size { transactions: 60, clients: 10, keys: 3, writes_per_key: 64 };
    for work in [Work::Append, Work::Write, Work::Update] {
        let mut n_unknown = 0;
        for (store, seed) in [Store::Serial, Store::Snapshot].into_iter().cycle().zip(0..6) {
            let lines = simulate(store, work, size, seed);
            let all = scan(lines.as_bytes(), true).expect("bytes").expect("the usual shape");
            n_unknown += compare(&all.expect("a history"), &lines);
        }
        assert!(n_unknown > 0, "{work:?} was never stopped");
    }
}
