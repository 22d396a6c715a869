//! Detects non-repeatable reads: a transaction reads a key twice, without writing it in between,
//! and gets different results.
//!
//! The reads observed two different versions. One of them is older, so one read missed a visible
//! write. That violates read atomic and every stronger level, whichever transactions wrote the two
//! values.

use super::extended::{KeyMicroOp, MicroOpFormatter, MicroOpTable, TxnKeyState, unquote};
use crate::transactions::data::{Outcome, TxnHistory, TxnKey};
use crate::transactions::explain::{IsolationViolation, WitnessTransaction};
use crate::transactions::level::{Isolation, IsolationLevel};

/// Two reads of one key in one transaction that returned different states.
pub(super) struct NonRepeatableRead<'s> {
    pub(super) key: TxnKey,
    observed: [&'s TxnKeyState; 2],
}

impl<'s> NonRepeatableRead<'s> {
    /// Returns the first non-repeatable read of transaction `txn`, if `level` forbids it.
    pub(super) fn find_in_transaction(
        history: &TxnHistory,
        ops: &'s MicroOpTable,
        level: IsolationLevel,
        txn: u32,
    ) -> Option<NonRepeatableRead<'s>> {
        let steps = ops.ops_of(txn);
        let is_ok = history.transactions[txn as usize].outcome == Outcome::Ok;
        if steps.len() < 2 || !is_ok || level.isolation < Isolation::ReadAtomic {
            return None;
        }
        steps.iter().enumerate().skip(1).find_map(|(number, (key, op))| {
            let KeyMicroOp::Read(state) = op else { return None };
            let mut before = steps[..number].iter().filter(|(other, _)| other == key);
            let (_, KeyMicroOp::Read(first)) = before.next()? else { return None };
            let is_non_repeatable = first != state
                && before.all(|(_, op)| !op.is_update())
                // An unsupported operation may have modified the key.
                && !ops.has_unsupported_write(txn, *key);
            is_non_repeatable.then_some(NonRepeatableRead { key: *key, observed: [first, state] })
        })
    }

    /// Returns the first transaction with a non-repeatable read, and the violation that describes
    /// it.
    pub(super) fn first_violation(
        history: &TxnHistory,
        ops: &MicroOpTable,
        level: IsolationLevel,
    ) -> Option<(u32, IsolationViolation)> {
        let found =
            |txn| Some((txn, NonRepeatableRead::find_in_transaction(history, ops, level, txn)?));
        let (txn, NonRepeatableRead { key, observed: seen }) =
            (0..history.len() as u32).find_map(found)?;
        let formatter = MicroOpFormatter { history, ops };
        let [first, second] = seen.map(|state| formatter.format_state(state));
        let explanation = format!(
            "T1 read `{}` twice and got {first}, then {second}, although it did not write that \
             key in between",
            unquote(history.key_name(key))
        );
        let entry = WitnessTransaction {
            place: txn,
            text: formatter.format_transaction(txn),
            transaction: history.transactions[txn as usize],
        };
        let violation = IsolationViolation {
            has_file_times: true,
            process_names: Vec::new(),
            level,
            anomaly: "non-repeatable read (P2)",
            transactions: vec![entry],
            because: vec![explanation],
            arrows: Vec::new(),
            others: 0,
            history: String::new(),
        };
        Some((txn, violation))
    }
}
