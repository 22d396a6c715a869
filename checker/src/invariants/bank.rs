//! Checks Jepsen's bank workload: `transfer` moves money between accounts, and `read` returns all
//! balances, as a map from account to balance or as a list.
//!
//! Transfers conserve the total whatever their outcome, so two reads with different totals prove a
//! violation. So does an account without a balance. A negative balance violates `bank`, as it does
//! in Jepsen by default; `overdraft-bank` allows it.
//!
//! Two reads with the same total but different accounts prove nothing, because an empty account may
//! have been opened. They are valid if transfers explain the difference: one into each new account,
//! and one out of each account that disappeared.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::value::RawValue;

use super::object::{ObjectHistory, TimedOperation};
use super::violation::{OperationFormatter, display_value};
use super::{InvariantResult, InvariantRule, InvariantViolation, WitnessOperation};
use crate::history::models::{account_name, transfer_accounts};
use crate::history::value_text::unquote_scalar;
use crate::history::values::ValueId;
use crate::sorting::LightSort as _;

pub(super) static RULE: InvariantRule = InvariantRule {
    functions: FUNCTIONS,
    check: |object, _| check_balances(object, false),
    is_observation: is_balance_read,
    valid_message: "kept a constant total, and no balance was negative",
    vacuous_message: VACUOUS_MESSAGE,
    count_duplicates: None,
};

pub(super) static OVERDRAFT: InvariantRule = InvariantRule {
    functions: FUNCTIONS,
    check: |object, _| check_balances(object, true),
    is_observation: is_balance_read,
    valid_message: "kept a constant total",
    vacuous_message: VACUOUS_MESSAGE,
    count_duplicates: None,
};

const FUNCTIONS: &[&str] = &["read", "transfer"];
const VACUOUS_MESSAGE: &str = "the balances were never read";

fn is_balance_read(op: &TimedOperation<'_>) -> bool {
    op.f == "read" && op.is_ok() && op.result_id() != ValueId::NULL
}

/// Summary of the balances that one read returned.
struct BalanceSummary {
    /// Account names, sorted.
    accounts: Vec<String>,
    total: i128,
    /// The first account without a balance.
    missing: Option<String>,
    /// The first negative balance, with its account.
    negative: Option<(String, i64)>,
}

fn check_balances(object: &ObjectHistory<'_>, allows_negative: bool) -> InvariantResult {
    let mut reads: Vec<TimedOperation<'_>> =
        object.non_failed_ops().filter(is_balance_read).collect();
    reads.light_sort_by_key(|read| (read.end_ns, read.index));
    let mut first: Option<(TimedOperation<'_>, BalanceSummary)> = None;
    let mut unknown_reason = None;
    let mut transfers = None;
    for read in reads {
        let balances = BalanceSummary::from_json(&read.result_json())
            .ok_or_else(|| read.describe_invalid_value())?;
        let phrases = || OperationFormatter::new(object.history, &[read.index]);
        if let Some(account) = &balances.missing {
            let account = display_value(account);
            let explanation = format!(
                "{} returned no balance for account {account}",
                phrases().describe_read(read.index)
            );
            return Ok(Some(single_read_violation(
                &read,
                "is missing an account balance",
                explanation,
                format!("{account} has no balance"),
            )));
        }
        if let Some((account, balance)) = balances.negative.as_ref().filter(|_| !allows_negative) {
            let explanation = format!(
                "{} returned a balance of {balance} for account {}",
                phrases().describe_read(read.index),
                display_value(account)
            );
            let mut violation = single_read_violation(
                &read,
                "has a negative balance",
                explanation,
                format!("{balance} is negative"),
            );
            violation.notes.push(
                "if negative balances are allowed, use the model `overdraft-bank`".to_owned(),
            );
            return Ok(Some(violation));
        }
        let Some((first, before)) = &first else {
            first = Some((read, balances));
            continue;
        };
        if balances.total != before.total {
            return Ok(Some(total_changed_violation(
                object,
                (first, before.total),
                (&read, balances.total),
            )));
        }
        if balances.accounts != before.accounts
            && !transfers
                .get_or_insert_with(|| TransferAccounts::new(object))
                .could_open_or_close_accounts(before, &balances)
        {
            unknown_reason.get_or_insert_with(|| {
                format!(
                    "the reads on lines {} and {} returned the same total but different sets of \
                     accounts; an account may have been opened or closed between them",
                    first.result_line_number(),
                    read.result_line_number()
                )
            });
        }
    }
    unknown_reason.map_or(Ok(None), Err)
}

/// The source and target accounts of all transfers. A transfer may close its source account or open
/// its target account.
#[derive(Default)]
struct TransferAccounts {
    sources: BTreeSet<String>,
    targets: BTreeSet<String>,
}

impl TransferAccounts {
    fn new(object: &ObjectHistory<'_>) -> TransferAccounts {
        let mut transfers = TransferAccounts::default();
        for op in object.non_failed_ops().filter(|op| op.f == "transfer") {
            if let Some([from, to]) = transfer_accounts(&op.argument_json()) {
                transfers.sources.insert(account_name(from).to_owned());
                transfers.targets.insert(account_name(to).to_owned());
            }
        }
        transfers
    }

    fn could_open_or_close_accounts(
        &self,
        before: &BalanceSummary,
        after: &BalanceSummary,
    ) -> bool {
        let all_in = |one: &BalanceSummary, other: &BalanceSummary, named: &BTreeSet<String>| {
            let mut extra =
                one.accounts.iter().filter(|it| other.accounts.binary_search(it).is_err());
            extra.all(|account| named.contains(account_name(account)))
        };
        all_in(before, after, &self.sources) && all_in(after, before, &self.targets)
    }
}

fn single_read_violation(
    read: &TimedOperation<'_>,
    summary: &'static str,
    explanation: String,
    label: String,
) -> InvariantViolation {
    InvariantViolation {
        summary,
        explanation,
        notes: Vec::new(),
        witnesses: vec![WitnessOperation::new(read.index)],
        failing_operation: (read.index, label),
    }
}

fn total_changed_violation(
    object: &ObjectHistory<'_>,
    first_read_and_total: (&TimedOperation<'_>, i128),
    second_read_and_total: (&TimedOperation<'_>, i128),
) -> InvariantViolation {
    let phrases = OperationFormatter::new(
        object.history,
        &[first_read_and_total.0.index, second_read_and_total.0.index],
    );
    InvariantViolation {
        summary: "did not keep a constant total",
        explanation: format!(
            "the balances in {} add up to {}, but those in {} add up to {}",
            phrases.describe_read(first_read_and_total.0.index),
            first_read_and_total.1,
            phrases.describe_read(second_read_and_total.0.index),
            second_read_and_total.1
        ),
        notes: vec![
            "transfers only move money between accounts, so the total must never change".to_owned(),
        ],
        witnesses: vec![
            WitnessOperation::new(first_read_and_total.0.index),
            WitnessOperation::new(second_read_and_total.0.index),
        ],
        failing_operation: (
            second_read_and_total.0.index,
            format!("total {}, not {}", second_read_and_total.1, first_read_and_total.1),
        ),
    }
}

/// A map with non-string keys, as the EDN importer encodes it.
#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct EdnBalanceMap<'a> {
    #[serde(borrow)]
    map: Vec<(&'a RawValue, &'a RawValue)>,
}

/// Parses a row like `["a",5]` or `{"account":"a","balance":5}` into account and balance. Returns
/// `None` if both cells are numbers, since either could be the balance.
fn parse_table_row(json: &str) -> Option<(String, String)> {
    let cells: Vec<&RawValue> = match serde_json::from_str::<BTreeMap<String, &RawValue>>(json) {
        Ok(fields) => fields.into_values().collect(),
        Err(_) => serde_json::from_str(json).ok()?,
    };
    let [one, other] = <[&RawValue; 2]>::try_from(cells).ok()?.map(RawValue::get);
    let is_name = |cell: &str| cell.starts_with('"') && unquote_scalar(cell).is_none();
    match (is_name(one), is_name(other)) {
        (true, false) => Some((one.to_owned(), other.to_owned())),
        (false, true) => Some((other.to_owned(), one.to_owned())),
        _ => None,
    }
}

impl BalanceSummary {
    /// Parses `{"a":5}`, `{"map":[[0,5]]}`, `[5]` or table rows; returns `None` for anything else.
    fn from_json(json: &str) -> Option<BalanceSummary> {
        let pairs: Vec<(String, &RawValue)> = if let Ok(EdnBalanceMap { map }) =
            serde_json::from_str(json)
        {
            map.into_iter().map(|(account, balance)| (account.get().to_owned(), balance)).collect()
        } else if let Ok(fields) = serde_json::from_str::<BTreeMap<String, &RawValue>>(json) {
            fields.into_iter().collect()
        } else {
            let list: Vec<&RawValue> = serde_json::from_str(json).ok()?;
            let row = |(index, row): (usize, &'_ RawValue)| match row.get().as_bytes().first() {
                Some(b'[' | b'{') => parse_table_row(row.get()),
                _ => Some((index.to_string(), row.get().to_owned())),
            };
            return BalanceSummary::from_pairs(
                list.into_iter().enumerate().map(row).collect::<Option<_>>()?,
            );
        };
        let text = |(account, balance): (String, &RawValue)| (account, balance.get().to_owned());
        BalanceSummary::from_pairs(pairs.into_iter().map(text).collect())
    }

    fn from_pairs(pairs: Vec<(String, String)>) -> Option<BalanceSummary> {
        let mut balances = BalanceSummary {
            accounts: Vec::with_capacity(pairs.len()),
            total: 0,
            missing: None,
            negative: None,
        };
        for (account, balance) in pairs {
            if balance == "null" {
                balances.missing.get_or_insert_with(|| account.clone());
            } else {
                // Some clients return numbers as text.
                let balance: i64 = unquote_scalar(&balance).unwrap_or(&balance).parse().ok()?;
                balances.total += i128::from(balance);
                if balance < 0 {
                    balances.negative.get_or_insert_with(|| (account.clone(), balance));
                }
            }
            balances.accounts.push(account);
        }
        balances.accounts.sort_unstable();
        Some(balances)
    }
}
