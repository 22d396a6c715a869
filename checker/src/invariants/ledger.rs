//! Checks that accounts are never overdrawn, in a workload without reads. The argument of
//! `transfer` is `[account, amount]`, or just the amount if the key is the account. A negative
//! amount is a withdrawal.
//!
//! Accounts start at 0, and the store must reject overdrafts. Deposits are linearized as early as
//! possible and withdrawals as late as possible. A history is therefore linearizable exactly if the
//! completed withdrawals never exceed the deposits that may have taken effect.

use rustc_hash::FxHashMap;

use super::object::{ObjectHistory, TimedOperation};
use super::violation::{OperationFormatter, display_value};
use super::{InvariantResult, InvariantRule, InvariantViolation, WitnessOperation};
use crate::model::ModelValue;
use crate::sorting::LightSort as _;

pub(super) static RULE: InvariantRule = InvariantRule {
    functions: &["transfer"],
    check: |object, _| check_ledger(object),
    is_observation: |act| act.is_ok() && parse_transfer(act).is_some_and(|(_, amount)| amount < 0),
    valid_message: "never paid out more than was deposited",
    vacuous_message: "no withdrawal succeeded",
    count_duplicates: None,
};

/// Returns the transfer's account (null if it names none) and amount.
fn parse_transfer(op: &TimedOperation<'_>) -> Option<(ModelValue, i64)> {
    match op.argument() {
        ModelValue::Integer(amount) => Some((ModelValue::Null, amount)),
        pair => {
            let (account, amount) = pair.pair()?;
            Some((account, amount.integer()?))
        }
    }
}

fn check_ledger(object: &ObjectHistory<'_>) -> InvariantResult {
    let mut events = Vec::new();
    for op in object.non_failed_ops() {
        let (account, amount) = parse_transfer(&op).ok_or_else(|| op.describe_invalid_value())?;
        if amount >= 0 {
            events.push((op.start_ns, false, op.index, account, amount));
        } else if op.is_ok() {
            events.push((op.end_ns, true, op.index, account, amount));
        }
    }
    // At equal times deposits come first, because the two operations may have overlapped.
    events
        .light_sort_by_key(|&(time_ns, is_withdrawal, index, ..)| (time_ns, is_withdrawal, index));
    let mut accounts: FxHashMap<ModelValue, (i128, Vec<usize>)> = FxHashMap::default();
    for (_, _, index, account, amount) in events {
        let (balance, indices) = accounts.entry(account.clone()).or_default();
        indices.push(index);
        *balance += i128::from(amount);
        if *balance < 0 {
            return Ok(Some(overdraft_violation(
                object,
                &account,
                *balance - i128::from(amount),
                indices,
            )));
        }
    }
    Ok(None)
}

/// Builds the violation for the last operation in `indices`, which withdrew more than `balance`.
fn overdraft_violation(
    object: &ObjectHistory<'_>,
    account: &ModelValue,
    balance: i128,
    indices: &[usize],
) -> InvariantViolation {
    let phrases = OperationFormatter::new(object.history, indices);
    let last = indices[indices.len() - 1];
    let transfer = object.history.value(object.history.operations[last].argument);
    let in_account = match account {
        ModelValue::Null => String::new(),
        account => format!(" in account {}", display_value(account)),
    };
    InvariantViolation {
        summary: "paid out more than was deposited",
        explanation: format!(
            "transfer {} by {} succeeded at {}, although the balance{in_account} was at most {balance}",
            display_value(&transfer),
            phrases.format_process(last),
            phrases.completed_at(last)
        ),
        notes: vec!["every account starts with a balance of 0".to_owned()],
        witnesses: indices.iter().copied().map(WitnessOperation::new).collect(),
        failing_operation: (last, format!("balance at most {balance}")),
    }
}
