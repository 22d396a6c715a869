//! Handles list elements that were appended again after a failed append.
//!
//! At read uncommitted, a read may have observed either attempt. Lists are ordered as if no read
//! observed the failed one, so a violation in that order may be a false positive.

use rustc_hash::FxHashSet;

use super::data::{Key, Outcome, Step, Transactions, Value};
use super::facts::Facts;
use super::level::Level;
use super::open::holds_by_definition;
use super::part::part;
use super::ruling::{Ruling, ruling};
use super::writers::Writers;

/// The explanation for read uncommitted being undecided because of a retried append.
pub(super) const OPEN: &str = "a client appended the same element again after a failed append, so the checker cannot tell \
     which attempt a read observed; append each element only once";

/// Maximum number of transactions for brute force, which runs many times per witness.
const TRIED_MAX: usize = 6;

/// Returns whether an apparent violation of read uncommitted stands whichever attempt of a retried
/// append was observed.
pub(super) fn is_broken_anyway(all: &Transactions, level: Level, budget: &mut u64) -> bool {
    let retried = writers(all);
    if retried.is_empty() {
        return true;
    }
    if all.len() <= TRIED_MAX {
        return !holds_by_definition(all, level);
    }
    let others: Vec<u32> = (0..all.len() as u32).filter(|place| !retried.contains(place)).collect();
    let Ok(others) = part(all, &Writers::of(all), &others) else { return false };
    let Ok(facts) = Facts::of(&others) else { return false };
    matches!(ruling(&facts, level, budget), Ruling::Broken(_))
}

/// Returns the transactions, failed or not, that appended an element that was retried.
fn writers(all: &Transactions) -> FxHashSet<u32> {
    let appends = |place: u32| {
        all.steps(place).iter().filter_map(|packed| match packed.step() {
            Step::Append(value) => Some((packed.key(), value)),
            _ => None,
        })
    };
    let has_failed = |place: &u32| all.transactions[*place as usize].outcome == Outcome::Fail;
    let places = || 0..all.len() as u32;
    let failed: FxHashSet<(Key, Value)> = places().filter(has_failed).flat_map(appends).collect();
    let is_again = |place: &u32| appends(*place).any(|append| failed.contains(&append));
    let again: FxHashSet<(Key, Value)> = places()
        .filter(|place| !has_failed(place) && is_again(place))
        .flat_map(appends)
        .filter(|append| failed.contains(append))
        .collect();
    places().filter(|&place| appends(place).any(|append| again.contains(&append))).collect()
}
