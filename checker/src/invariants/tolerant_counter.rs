//! Checks a counter whose reads may be stale. The operations are `add`, `inc`, `dec` and `read`.
//! Only final reads are checked: the last successful one, and those marked `final?`, as in
//! Maelstrom.
//!
//! A final read must return the sum of all additions that completed before its invocation, plus
//! some subset of the concurrent or indeterminate ones. The `counter` model checks the other reads
//! too. Values that additions return must be consistent with a single counter
//! ([`counter_results`]).

use rustc_hash::FxHashSet;
use std::collections::BTreeMap;

use super::breach::Words;
use super::numbers::{self, Addition};
use super::object::{Act, Object};
use super::{Breach, Exhibit, Rule, Ruling, first_breach};
use crate::history::values::ValueId;

pub(super) static RULE: Rule = Rule {
    functions: &["add", "inc", "dec", "increment", "decrement", "read"],
    judge: |object, _| judge(object),
    observes: |act| {
        act.is_ok()
            && act.seen_id() != ValueId::NULL
            && (act.f == "read" || act.seen() != act.argument())
    },
    kept: "equaled the sum of its additions at the last read",
    unseen: "the counter was never read",
    repeated: None,
};

/// Maximum number of subset sums of pending additions to enumerate.
const SUMS_MAX: usize = 1 << 20;

/// Maximum number of pending additions that a witness lists individually.
const LISTED_MAX: usize = 20;

fn judge(object: &Object<'_>) -> Ruling {
    let additions = numbers::additions(object)?;
    if let Some(breach) = numbers::of_additions(object, &additions) {
        return Ok(Some(breach));
    }
    first_breach(object.final_reads().iter().map(|read| judge_read(object, &additions, read)))
}

fn judge_read(
    object: &Object<'_>,
    additions: &[Addition<'_>],
    (read, which): &(Act<'_>, &str),
) -> Ruling {
    let seen = i128::from(read.seen().integer().ok_or_else(|| read.doubt())?);
    let begun = additions.iter().filter(|addition| addition.act.began_ns <= read.ended_ns);
    let (certain, open): (Vec<&Addition<'_>>, Vec<&Addition<'_>>) =
        begun.partition(|addition| addition.act.ended_ns < read.began_ns);
    let sum: i128 = certain.iter().map(|addition| i128::from(addition.amount)).sum();
    match is_sum(seen - sum, &open) {
        Some(true) => Ok(None),
        Some(false) => Ok(Some(wrong(object, (read, which), sum, &certain, &open))),
        None => Err(format!(
            "the read on line {} cannot be checked: so many additions were in progress or had an \
             unknown outcome that the checker cannot try all of their possible sums",
            read.seen_line()
        )),
    }
}

/// Returns whether a subset of `pending` adds up to `target`, or `None` if there are too many sums.
fn is_sum(rest: i128, open: &[&Addition<'_>]) -> Option<bool> {
    let amounts = || open.iter().map(|addition| i128::from(addition.amount));
    let least: i128 = amounts().filter(|amount| *amount < 0).sum();
    let most: i128 = amounts().filter(|amount| *amount > 0).sum();
    if !(least..=most).contains(&rest) {
        return Some(false);
    }
    let mut counts: BTreeMap<i128, i128> = BTreeMap::new();
    amounts().for_each(|amount| *counts.entry(amount).or_default() += 1);
    let mut sums: FxHashSet<i128> = FxHashSet::from_iter([0]);
    for (amount, mut left) in counts {
        // Batches of 1, 2, 4, … copies plus the remainder can form every multiple of the amount.
        let mut times = 1;
        while left > 0 {
            times = times.min(left);
            let more: Vec<i128> = sums.iter().map(|sum| sum + times * amount).collect();
            sums.extend(more);
            if sums.len() > SUMS_MAX {
                return None;
            }
            left -= times;
            times *= 2;
        }
    }
    Some(sums.contains(&rest))
}

fn wrong(
    object: &Object<'_>,
    (read, which): (&Act<'_>, &str),
    sum: i128,
    certain: &[&Addition<'_>],
    open: &[&Addition<'_>],
) -> Breach {
    let words = Words::about(object.history, &[read.place]);
    let places = |additions: &[&Addition<'_>]| {
        additions.iter().map(|addition| addition.act.place).collect::<Vec<usize>>()
    };
    let mut exhibits: Vec<Exhibit> = vec![Exhibit::whole(read.place)];
    exhibits.extend(Exhibit::sum(places(certain)));
    if open.len() <= LISTED_MAX {
        exhibits.extend(places(open).into_iter().map(Exhibit::whole));
    } else {
        let (less, more): (Vec<&Addition<'_>>, Vec<&Addition<'_>>) =
            open.iter().partition(|addition| addition.amount < 0);
        exhibits.extend([less, more].iter().filter_map(|part| Exhibit::sum(places(part))));
    }
    let because = match open.len() {
        0 => Vec::new(),
        1 => vec![
            "1 other addition may or may not have taken effect, but neither case explains the \
             value read"
                .to_owned(),
        ],
        count => vec![format!(
            "{count} other additions may or may not have taken effect, but no combination of them \
             explains the value read"
        )],
    };
    Breach {
        what: "has the wrong final value",
        sentence: format!(
            "{}, {which}, returned {}, although the additions acknowledged before it began add up \
             to {sum}",
            words.reader(read.place),
            read.seen()
        ),
        because,
        exhibits,
        heart: (read.place, format!("additions total {sum}")),
    }
}
