//! Compares the isolation checker with brute force on randomly damaged histories.

use std::panic::catch_unwind;

use super::brute_force::{self, Act, End, Holds, Txn};
use super::damage::{Damaged, damaged};
use crate::history::testing::rounds;
use crate::transactions::data::{Builder, Ended, Outcome, Seen, Transactions};
use crate::transactions::{Isolation, Level, Levels, Options, Order, replay};

/// Converts the oracle's transactions to the checker's representation.
fn built(txns: &[Txn], begins_empty: bool) -> Transactions {
    let mut builder = Builder::new(0);
    if begins_empty {
        builder.begins_empty();
    }
    for txn in txns {
        for act in &txn.acts {
            let (Act::Append(key, _) | Act::Write(key, _) | Act::List(key, _) | Act::Value(key, _)) =
                act;
            let key = builder.key(&format!("\"k{key}\""));
            let mut value = |value: &u32| builder.value(&value.to_string());
            match act {
                Act::Append(_, written) => {
                    let value = value(written);
                    builder.append(key, value);
                }
                Act::Write(_, written) => {
                    let value = value(written);
                    builder.write(key, value);
                }
                Act::List(_, list) => {
                    let list: Vec<_> = list.iter().map(value).collect();
                    builder.read(key, Seen::List(&list));
                }
                Act::Value(_, None) => builder.read(key, Seen::Nothing),
                Act::Value(_, Some(seen)) => {
                    let value = value(seen);
                    builder.read(key, Seen::Value(value));
                }
            }
        }
        builder.end(Ended {
            process: txn.process,
            invoked_ns: txn.begin,
            returned_ns: txn.end,
            lines: [0, 0],
            outcome: match txn.how {
                End::Ok => Outcome::Ok,
                End::Fail => Outcome::Fail,
                End::Unknown => Outcome::Unknown,
            },
        });
    }
    builder.finish().expect("a history")
}

fn text(Damaged { txns, damage, .. }: &Damaged) -> String {
    let line = |txn: &Txn| {
        let Txn { process, begin, end, how, acts, .. } = txn;
        format!("{process} {begin}-{end} {how:?}: {acts:?}\n")
    };
    format!("{damage:?}\n{}", txns.iter().map(line).collect::<String>())
}

/// Returns whether two writes that did not fail have the same key and value.
fn writes_again(txns: &[Txn]) -> bool {
    let mut written: Vec<(usize, u32)> = txns
        .iter()
        .filter(|txn| txn.how != End::Fail)
        .flat_map(|txn| &txn.acts)
        .filter_map(|act| match act {
            Act::Append(key, value) | Act::Write(key, value) => Some((*key, *value)),
            _ => None,
        })
        .collect();
    let n_written = written.len();
    written.sort_unstable();
    written.dedup();
    written.len() < n_written
}

/// Returns whether an element occurs in both a failed append and one that did not fail.
fn appends_again(txns: &[Txn]) -> bool {
    let appended = |failed: bool| {
        let ended = txns.iter().filter(move |txn| (txn.how == End::Fail) == failed);
        ended.flat_map(|txn| &txn.acts).filter(|act| matches!(act, Act::Append(..)))
    };
    appended(true).any(|act| appended(false).any(|other| other == act))
}

/// Asserts that the checker agrees with brute force and explains every violated level. Returns the
/// number of undecided levels.
fn check(seed: u64, case: &Damaged, begins_empty: bool) -> usize {
    let expected: Holds = if begins_empty {
        brute_force::holds(&case.txns, case.n_keys)
    } else {
        brute_force::holds_from_any(&case.txns, case.n_keys)
    };
    let all = built(&case.txns, begins_empty);
    let told = || format!("seed {seed}, begins empty: {begins_empty}, {}", text(case));
    let judged = catch_unwind(|| Levels::of(&all, &Options::default()));
    let levels = judged.unwrap_or_else(|_| panic!("the judge panics, {}", told()));
    let levels = levels.unwrap_or_else(|error| panic!("{error}, {}", told()));
    let mut n_open = 0;
    for (isolation, expected) in Isolation::DISTINCT.into_iter().zip(expected) {
        for (order, expected) in Order::ALL.into_iter().zip(expected) {
            let level = Level { isolation, order };
            let holds = levels.holds(level);
            // At read uncommitted, a read may have seen either the failed append or its retry.
            if holds.is_none()
                && isolation == Isolation::ReadUncommitted
                && appends_again(&case.txns)
            {
                n_open += 1;
                continue;
            }
            assert_eq!(holds, Some(expected), "{level}, {}", told());
            if holds == Some(false) {
                let violation = levels.violation_of(level);
                let violation =
                    violation.unwrap_or_else(|| panic!("no reason, {level}, {}", told()));
                assert!(!violation.because.is_empty(), "{level}, {}", told());
            }
        }
    }
    for proof in levels.proofs() {
        let proved = replay(&all, &proof);
        let is_proved =
            proved.as_ref().is_ok_and(|(level, holds)| levels.holds(*level) == Some(*holds));
        assert!(is_proved, "{proof:?}: {proved:?}, {}", told());
    }
    n_open
}

#[test]
fn damaged_histories_are_judged_as_all_their_orders_say() {
    let n_seeds = rounds(5_000) as u64;
    let (mut n_open, mut wrong) = (0, Vec::new());
    for seed in 0..n_seeds {
        let case = damaged(seed);
        // Histories with repeated values use a different algorithm, which has its own oracle.
        if writes_again(&case.txns) {
            continue;
        }
        for begins_empty in [true, false] {
            // Collect all failing seeds instead of stopping at the first.
            match catch_unwind(|| check(seed, &case, begins_empty)) {
                Ok(n) => n_open += n,
                Err(_) => wrong.push(seed),
            }
        }
    }
    assert!(wrong.is_empty(), "wrong for these seeds: {wrong:?}");
    assert!(n_open as u64 <= 2 + n_seeds / 100, "{n_open} levels are open");
}
