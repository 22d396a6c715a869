//! Shrinks a violation in a history with ambiguous reads to a small, self-contained witness.

use super::alone::alone;
use super::script::{Act, Script};
use crate::transactions::data::{Key, Outcome, Transactions};
use crate::transactions::effort::Stop;
use crate::transactions::level::Level;
use crate::transactions::witness::smaller;

/// A minimised set of transactions that violates a level, and its sub-history.
pub(super) struct Fewest {
    pub(super) places: Vec<u32>,
    pub(super) all: Transactions,
    pub(super) script: Script,
}

/// Looks for a small violating sub-history, starting from `suspects`. If that fails and
/// `fall_back_to_all` is set, it starts from the whole history. Returns `None` if no violating
/// sub-history is found.
pub(super) fn fewest(
    all: &Transactions,
    script: &Script,
    level: Level,
    suspects: &[u32],
    also_all: bool,
    is_broken: impl Fn(&Transactions, &Script) -> bool,
    stop: Stop<'_>,
) -> Option<Fewest> {
    let tried = |places: &[u32]| {
        let (all, script) = alone(all, script, level, places)?;
        is_broken(&all, &script).then_some((all, script))
    };
    let is_stopped = || stop.is_some_and(|stop| stop());
    let mut wider = suspects.to_vec();
    let mut found = None;
    for _ in 0..ROUNDS {
        wider.sort_unstable();
        wider.dedup();
        found = tried(&wider);
        if found.is_some() || is_stopped() {
            break;
        }
        wider.extend(related(all, script, &wider));
    }
    if found.is_none() && also_all && !is_stopped() {
        wider = (0..all.len() as u32).collect();
        found = tried(&wider);
    }
    // Shrink from this sub-history, which is cheaper than projecting the whole history each time.
    let (few, steps) = found?;
    let again = |places: &[u32]| {
        let (all, script) = alone(&few, &steps, level, places)?;
        is_broken(&all, &script).then_some((all, script))
    };
    let numbers: Vec<u32> = (0..wider.len() as u32).collect();
    let (numbers, (few, steps)) = smaller(numbers, (few.clone(), steps.clone()), again, is_stopped);
    let places = numbers.into_iter().map(|number| wider[number as usize]).collect();
    Some(Fewest { places, all: few, script: steps })
}

/// Maximum number of times that the suspects are extended with writers of the keys they read.
const ROUNDS: usize = 3;

/// Returns transactions that wrote a key shortly before, or while, one of `txns` read it.
fn related(all: &Transactions, script: &Script, places: &[u32]) -> Vec<u32> {
    let mut related = Vec::new();
    for &place in places {
        let reader = &all.transactions[place as usize];
        let read = |(key, act): &(Key, Act)| script.seen(act).is_some().then_some(*key);
        for key in script.steps(place).iter().filter_map(read) {
            let writes = |other: &u32| {
                all.transactions[*other as usize].outcome != Outcome::Fail
                    && script.steps(*other).iter().any(|(it, act)| *it == key && act.changes())
            };
            let n_begun =
                all.transactions.partition_point(|one| one.invoked_ns <= reader.returned_ns);
            related.extend((0..n_begun as u32).rev().filter(writes).take(NEIGHBOURS));
        }
    }
    related
}

const NEIGHBOURS: usize = 24;
