//! Tests session order: an indeterminate outcome ends a session, and concurrent transactions of one
//! client are unordered.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::definition;
use super::histories::{add, history};
use crate::transactions::data::{Builder, Ended, Outcome, Transactions};
use crate::transactions::level::{Isolation, Level, Order};
use crate::transactions::{Levels, Options, replay};

fn holds(all: &Transactions, level: &str) -> bool {
    let level: Level = level.parse().expect("a level");
    let judged = Levels::of(all, &Options::default()).expect("values are unique").holds(level);
    assert_eq!(judged, Some(definition::holds(all, level)));
    judged == Some(true)
}

#[test]
fn a_client_that_lost_an_answer_goes_on_as_another_one() {
    let lines = |outcome: &str| {
        let unknown = format!("1 5-6 {outcome}: w y 1");
        history(&["1 1-2 ok: w x 1", &unknown, "1 7-8 ok: r x"])
    };
    assert!(!holds(&lines("ok"), "session-ser"));
    assert!(!holds(&lines("fail"), "session-ser"));
    assert!(holds(&lines("unknown"), "session-ser"));
    assert!(!holds(&lines("unknown"), "strong-ser"));
}

#[test]
fn what_a_client_does_at_once_has_no_order() {
    let lines = |begin: u64| history(&["1 1-5 ok: w x 1", &format!("1 {begin}-9 ok: r x")]);
    assert!(holds(&lines(4), "session-ser"));
    assert!(!holds(&lines(6), "session-ser"));
    // An invocation at the very time of the previous completion still follows it.
    assert!(!holds(&lines(5), "session-ser"));
}

/// Returns whether `first` precedes `second` in session order, computed independently of the
/// checker.
fn is_before(all: &Transactions, first: usize, second: usize) -> bool {
    let [one, other] = [first, second].map(|place| &all.transactions[place]);
    let lost = |place: usize| {
        let between = &all.transactions[place];
        between.process == one.process && between.outcome == Outcome::Unknown
    };
    one.process == other.process
        && one.returned_ns <= other.invoked_ns
        && first < second
        && !(first..second).any(lost)
}

/// Generates a history whose clients overlap their transactions and continue after indeterminate
/// outcomes.
fn random(seed: u64) -> (Transactions, String) {
    let mut chance = ChaCha8Rng::seed_from_u64(seed);
    let mut builder = Builder::new(0);
    builder.begins_empty();
    let is_list = chance.random_bool(0.5);
    let mut versions = [vec![], vec![]];
    let mut text = String::new();
    let mut begin = 0;
    for number in 1..=chance.random_range(3..=6_u64) {
        begin += chance.random_range(0..4);
        let end = begin + chance.random_range(0..8);
        let process = chance.random_range(0..2);
        let outcome = if chance.random_bool(0.15) { Outcome::Unknown } else { Outcome::Ok };
        let mut parts = Vec::new();
        for (key, versions) in ["x", "y"].into_iter().zip(&mut versions) {
            if chance.random_bool(0.4) && outcome == Outcome::Ok {
                let seen = chance.random_range(0..=versions.len());
                let seen: Vec<String> = versions[..seen].to_vec();
                let last = seen.last().cloned().unwrap_or_default();
                parts.push(format!(
                    "r {key} {}",
                    if is_list { format!(",{}", seen.join(",")) } else { last }
                ));
            } else if chance.random_bool(0.5) {
                parts.push(format!("{} {key} {number}", if is_list { "a" } else { "w" }));
                versions.push(number.to_string());
            }
        }
        parts.iter().for_each(|part| add(&mut builder, part));
        text += &format!("{process} {begin}-{end} {outcome:?}: {}\n", parts.join("; "));
        let (invoked_ns, returned_ns) = (begin, end);
        builder.end(Ended { process, invoked_ns, returned_ns, lines: [0, 0], outcome });
    }
    (builder.finish().expect("a history"), text)
}

#[test]
fn sessions_are_what_their_definition_says() {
    let mut n_broken = 0;
    for seed in 0..400 {
        let (all, text) = random(seed);
        let levels = Levels::of(&all, &Options::default()).expect("values are unique");
        for isolation in Isolation::DISTINCT {
            for order in Order::ALL {
                let level = Level { isolation, order };
                let defined = definition::holds(&all, level);
                assert_eq!(levels.holds(level), Some(defined), "seed {seed}, {level}\n{text}");
                n_broken += usize::from(!defined && order == Order::Session);
            }
        }
        for proof in levels.proofs() {
            let proved = replay(&all, &proof);
            let is_known =
                proved.as_ref().is_ok_and(|&(level, holds)| levels.holds(level) == Some(holds));
            assert!(is_known, "seed {seed}: {proof:?}, {proved:?}\n{text}");
        }
        // The brute-force definition trusts the session numbers, so verify them separately.
        for second in 0..all.len() {
            for first in 0..second {
                let [one, other] = [first, second].map(|place| &all.transactions[place]);
                let same = all.sessions[first] == all.sessions[second];
                let is_in_order = same && one.returned_ns <= other.invoked_ns;
                assert_eq!(is_in_order, is_before(&all, first, second), "seed {seed}\n{text}");
            }
        }
    }
    assert!(n_broken > 100, "{n_broken} levels with sessions were broken");
}
