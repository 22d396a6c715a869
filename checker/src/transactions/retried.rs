//! Handles list elements that were appended again after a failed append.
//!
//! At read uncommitted, a read may have observed either attempt. Lists are ordered as if no read
//! observed the failed one, so a violation in that order may be a false positive.

use rustc_hash::FxHashSet;

use super::ambiguous::level_holds_by_brute_force;
use super::check_level::{LevelResult, check_level};
use super::data::{MicroOp, Outcome, TxnHistory, TxnKey, TxnValue};
use super::facts::TxnFacts;
use super::level::IsolationLevel;
use super::subhistory::subhistory;
use super::writers::WriterIndex;

/// The message that explains why a retried append prevents a verdict on read uncommitted.
pub(super) const UNDECIDED_REASON: &str = "a client appended the same element again after a failed append, so the checker cannot tell \
     which attempt a read observed; append each element only once";

/// Largest history, in transactions, that is checked by brute force. The limit is low because
/// shrinking a witness repeats the check many times.
const BRUTE_FORCE_MAX: usize = 6;

/// Returns whether an apparent violation of read uncommitted is real when clients retried failed
/// appends. A read of a retried element could have seen any of the attempts, so the violation must
/// not depend on which one it saw.
pub(super) fn is_violated_despite_retries(
    history: &TxnHistory,
    level: IsolationLevel,
    budget: &mut u64,
) -> bool {
    let retried = txns_with_retried_appends(history);
    if retried.is_empty() {
        return true;
    }
    if history.len() <= BRUTE_FORCE_MAX {
        return !level_holds_by_brute_force(history, level);
    }
    let others: Vec<u32> = (0..history.len() as u32).filter(|txn| !retried.contains(txn)).collect();
    let Ok(others) = subhistory(history, &WriterIndex::new(history), &others) else { return false };
    let Ok(facts) = TxnFacts::from_history(&others) else { return false };
    matches!(check_level(&facts, level, budget), LevelResult::Violated(_))
}

/// Returns the transactions, failed or not, that appended an element that was retried.
fn txns_with_retried_appends(history: &TxnHistory) -> FxHashSet<u32> {
    let appends = |txn: u32| {
        history.ops_of(txn).iter().filter_map(|packed| match packed.op() {
            MicroOp::Append(value) => Some((packed.key(), value)),
            _ => None,
        })
    };
    let has_failed = |txn: &u32| history.transactions[*txn as usize].outcome == Outcome::Fail;
    let txns = || 0..history.len() as u32;
    let failed: FxHashSet<(TxnKey, TxnValue)> =
        txns().filter(has_failed).flat_map(appends).collect();
    let is_again = |txn: &u32| appends(*txn).any(|append| failed.contains(&append));
    let again: FxHashSet<(TxnKey, TxnValue)> = txns()
        .filter(|txn| !has_failed(txn) && is_again(txn))
        .flat_map(appends)
        .filter(|append| failed.contains(append))
        .collect();
    txns().filter(|&txn| appends(txn).any(|append| again.contains(&append))).collect()
}
