//! Decides how the steps of a transaction are sent, for client programs and built-in clients alike.

use std::time::Duration;

use rand::RngExt;
use squall_workloads::{ClientMicroOp, ClientTransaction, TransactionPurpose};

use crate::support::seed::generator;

/// Pause between the micro-operations of a long transaction, so that short ones commit meanwhile.
const MICRO_OP_PAUSE: Duration = Duration::from_millis(10);

/// The same for SQL statements, whose group of rows is in use for only about 100 ms.
const STATEMENT_PAUSE: Duration = Duration::from_millis(2);

/// On average, one transaction in this many is slowed down by pauses between its micro-operations.
const SLOW_TRANSACTION_ONE_IN: u32 = 4;

/// Returns how long the client should pause between this transaction's micro-operations, if at all.
/// The choice is pseudo-random but depends only on the transaction's contents, so it repeats in
/// every run with the same seed.
pub(super) fn pause_between_steps(
    transaction: &ClientTransaction,
    timeout: Duration,
) -> Option<Duration> {
    let steps = transaction.micro_ops().iter().map(|micro| match micro {
        ClientMicroOp::Write { value, .. } | ClientMicroOp::Append { value, .. } => *value as u64,
        ClientMicroOp::Add { amount, .. } => amount.unsigned_abs(),
        ClientMicroOp::Sql { group, statement, .. } => {
            (group << 10 ^ statement.write.or(statement.range.map(|it| it.1)).unwrap_or(0)) as u64
        }
        _ => micro.key().bytes().map(u64::from).sum(),
    });
    let seed = steps.fold(0, |sum: u64, step| sum.wrapping_mul(31).wrapping_add(step));
    let pause = if transaction.sql_shape().is_some() { STATEMENT_PAUSE } else { MICRO_OP_PAUSE };
    let pauses = transaction.micro_ops().len() > 1
        && !transaction.is_final_sql_read()
        && generator(seed, "transaction.wait").random_ratio(1, SLOW_TRANSACTION_ONE_IN);
    pauses.then(|| pause.min(timeout / 20))
}

/// Returns whether `transaction` only reads registers, so that one atomic range read can serve it.
pub(super) fn is_range_read(transaction: &ClientTransaction) -> bool {
    *transaction.purpose() == TransactionPurpose::Steps
        && transaction.micro_ops().iter().all(|step| matches!(step, ClientMicroOp::Read { .. }))
}

/// Returns the longest prefix that all keys of `transaction` share.
pub(super) fn common_key_prefix(transaction: &ClientTransaction) -> &str {
    let keys = transaction.micro_ops().iter().map(|step| &**step.key());
    let shared = keys.reduce(|prefix, key| {
        let same = prefix.chars().zip(key.chars()).take_while(|(one, other)| one == other);
        &prefix[..same.map(|(character, _)| character.len_utf8()).sum()]
    });
    shared.unwrap_or_default()
}
