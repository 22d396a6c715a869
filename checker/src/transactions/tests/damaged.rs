//! Compares the isolation checker with brute force on randomly damaged histories.

use std::panic::catch_unwind;

use super::brute_force::{self, LevelMatrix, OracleMicroOp, OracleTxn, OracleTxnOutcome};
use super::damage::{DamagedTxnHistory, random_damaged_history};
use crate::history::testing::rounds;
use crate::transactions::data::{
    Outcome, TxnCompletion, TxnHistory, TxnHistoryBuilder, TxnReadResult,
};
use crate::transactions::{
    Isolation, IsolationLevel, IsolationReport, Options, OrderConstraint, verify_proof,
};

/// Converts the oracle's transactions to the checker's representation.
fn build_transactions(txns: &[OracleTxn], begins_empty: bool) -> TxnHistory {
    let mut builder = TxnHistoryBuilder::new(0);
    if begins_empty {
        builder.assume_empty_start();
    }
    for txn in txns {
        for op in &txn.ops {
            let (OracleMicroOp::Append(key, _)
            | OracleMicroOp::Write(key, _)
            | OracleMicroOp::ReadList(key, _)
            | OracleMicroOp::ReadValue(key, _)) = op;
            let key = builder.key(&format!("\"k{key}\""));
            let mut value = |value: &u32| builder.value(&value.to_string());
            match op {
                OracleMicroOp::Append(_, written) => {
                    let value = value(written);
                    builder.append(key, value);
                }
                OracleMicroOp::Write(_, written) => {
                    let value = value(written);
                    builder.write(key, value);
                }
                OracleMicroOp::ReadList(_, list) => {
                    let list: Vec<_> = list.iter().map(value).collect();
                    builder.read(key, TxnReadResult::List(&list));
                }
                OracleMicroOp::ReadValue(_, None) => builder.read(key, TxnReadResult::Nothing),
                OracleMicroOp::ReadValue(_, Some(seen)) => {
                    let value = value(seen);
                    builder.read(key, TxnReadResult::Value(value));
                }
            }
        }
        builder.end(TxnCompletion {
            process: txn.process,
            invoked_ns: txn.begin,
            returned_ns: txn.end,
            lines: [0, 0],
            outcome: match txn.outcome {
                OracleTxnOutcome::Ok => Outcome::Ok,
                OracleTxnOutcome::Fail => Outcome::Fail,
                OracleTxnOutcome::Unknown => Outcome::Unknown,
            },
        });
    }
    builder.finish().expect("a history")
}

fn describe_case(DamagedTxnHistory { txns, damage, .. }: &DamagedTxnHistory) -> String {
    let line = |txn: &OracleTxn| {
        let OracleTxn { process, begin, end, outcome: how, ops: acts, .. } = txn;
        format!("{process} {begin}-{end} {how:?}: {acts:?}\n")
    };
    format!("{damage:?}\n{}", txns.iter().map(line).collect::<String>())
}

/// Returns whether two writes that did not fail have the same key and value.
fn has_repeated_write(txns: &[OracleTxn]) -> bool {
    let mut written: Vec<(usize, u32)> = txns
        .iter()
        .filter(|txn| txn.outcome != OracleTxnOutcome::Fail)
        .flat_map(|txn| &txn.ops)
        .filter_map(|op| match op {
            OracleMicroOp::Append(key, value) | OracleMicroOp::Write(key, value) => {
                Some((*key, *value))
            }
            _ => None,
        })
        .collect();
    let n_written = written.len();
    written.sort_unstable();
    written.dedup();
    written.len() < n_written
}

/// Returns whether an element occurs in both a failed append and one that did not fail.
fn has_retried_append(txns: &[OracleTxn]) -> bool {
    let appended = |failed: bool| {
        let ended =
            txns.iter().filter(move |txn| (txn.outcome == OracleTxnOutcome::Fail) == failed);
        ended.flat_map(|txn| &txn.ops).filter(|op| matches!(op, OracleMicroOp::Append(..)))
    };
    appended(true).any(|op| appended(false).any(|other| other == op))
}

/// Asserts that the checker agrees with brute force and explains every violated level. Returns the
/// number of undecided levels.
fn compare_with_brute_force(seed: u64, case: &DamagedTxnHistory, begins_empty: bool) -> usize {
    let expected: LevelMatrix = if begins_empty {
        brute_force::levels_from_empty(&case.txns, case.n_keys)
    } else {
        brute_force::levels_from_any_state(&case.txns, case.n_keys)
    };
    let transactions = build_transactions(&case.txns, begins_empty);
    let context = || format!("seed {seed}, begins empty: {begins_empty}, {}", describe_case(case));
    let result = catch_unwind(|| IsolationReport::check(&transactions, &Options::default()));
    let levels = result.unwrap_or_else(|_| panic!("the judge panics, {}", context()));
    let levels = levels.unwrap_or_else(|error| panic!("{error}, {}", context()));
    let mut n_undecided = 0;
    for (isolation, expected) in Isolation::DISTINCT.into_iter().zip(expected) {
        for (order, expected) in OrderConstraint::ALL.into_iter().zip(expected) {
            let level = IsolationLevel { isolation, order };
            let holds = levels.holds(level);
            // At read uncommitted, a read may have seen either the failed append or its retry.
            if holds.is_none()
                && isolation == Isolation::ReadUncommitted
                && has_retried_append(&case.txns)
            {
                n_undecided += 1;
                continue;
            }
            assert_eq!(holds, Some(expected), "{level}, {}", context());
            if holds == Some(false) {
                let violation = levels.violation_of(level);
                let violation =
                    violation.unwrap_or_else(|| panic!("no reason, {level}, {}", context()));
                assert!(!violation.because.is_empty(), "{level}, {}", context());
            }
        }
    }
    for proof in levels.proofs() {
        let proved = verify_proof(&transactions, &proof);
        let is_proved =
            proved.as_ref().is_ok_and(|(level, holds)| levels.holds(*level) == Some(*holds));
        assert!(is_proved, "{proof:?}: {proved:?}, {}", context());
    }
    n_undecided
}

#[test]
#[ignore = "a long sweep"]
fn results_on_damaged_histories_agree_with_brute_force() {
    let n_seeds = rounds(5_000) as u64;
    let (mut n_undecided, mut wrong) = (0, Vec::new());
    for seed in 0..n_seeds {
        let case = random_damaged_history(seed);
        // Histories with repeated values use a different algorithm, which has its own oracle.
        if has_repeated_write(&case.txns) {
            continue;
        }
        for begins_empty in [true, false] {
            // Collect all failing seeds instead of stopping at the first.
            match catch_unwind(|| compare_with_brute_force(seed, &case, begins_empty)) {
                Ok(n) => n_undecided += n,
                Err(_) => wrong.push(seed),
            }
        }
    }
    assert!(wrong.is_empty(), "wrong for these seeds: {wrong:?}");
    assert!(n_undecided as u64 <= 2 + n_seeds / 100, "{n_undecided} levels are open");
}
