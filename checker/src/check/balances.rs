//! Checks that a bank's final balances include every acknowledged transfer.
//!
//! A transfer that is lost entirely leaves the total unchanged, so the check of the total misses
//! it. If the store guarantees real-time order, each final balance must equal the opening balance
//! plus all acknowledged transfers and some subset of the indeterminate ones. Accounts are checked
//! independently, so indeterminate transfers can hide a loss but never cause a false positive.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use super::evidence::final_reads_start_ns;
use super::timeline::Timeline;
use crate::finding::{RuleFinding, ViolationClass};
use crate::history::History;
use crate::history::operation::{OpFunction, Operation, Outcome};
use crate::transactions::{IsolationLevel, OrderConstraint};

const RULE: &str = "bank";

/// Limit on the possible balances that are enumerated for one account. Each indeterminate transfer
/// can double their number. An account that exceeds the limit is not checked.
const SUMS_MAX: usize = 10_000;

#[derive(Deserialize)]
struct TransferArgument {
    from: String,
    to: String,
    amount: i32,
}

/// The signed amounts that transfers moved into or out of one account.
#[derive(Default)]
struct BalanceChanges {
    acknowledged: i64,
    unknown: Vec<i64>,
}

impl BalanceChanges {
    /// Returns whether the transfers can have changed the balance by `balance_change`. Every
    /// acknowledged transfer counts, and each indeterminate one may or may not.
    fn can_explain_change(&self, balance_change: i64) -> bool {
        let mut sums = BTreeSet::from([self.acknowledged]);
        for amount in &self.unknown {
            let more: Vec<i64> = sums.iter().map(|sum| sum + amount).collect();
            sums.extend(more);
            if sums.len() > SUMS_MAX {
                return true;
            }
        }
        sums.contains(&balance_change)
    }
}

/// Checks that the final balances of a bank workload match its transfers. Reports the first final
/// read that does not. Applies only to runs that Squall recorded.
pub(super) fn check_final_balances(
    history: &History,
    timeline: &Timeline,
    level: IsolationLevel,
) -> Option<RuleFinding> {
    let total = history.header.as_ref()?.extra.get("total")?.as_i64()?;
    if level.order != OrderConstraint::RealTime || !history.doubts.is_empty() {
        return None;
    }
    let mut accounts: BTreeMap<String, BalanceChanges> = BTreeMap::new();
    let mut settled_ns = final_reads_start_ns(timeline);
    let changes = history.operations.iter().filter(|it| it.f != OpFunction::Read);
    for operation in changes.filter(|it| it.outcome != Outcome::Fail) {
        let TransferArgument { from, to, amount } =
            serde_json::from_str(&history.value(operation.argument)).ok()?;
        let returned_ns =
            operation.returned_ns().map(|ns| ns.saturating_add(history.clock_error_ns()));
        settled_ns = settled_ns.max(returned_ns.unwrap_or(0));
        for (account, amount) in [(from, -i64::from(amount)), (to, i64::from(amount))] {
            let movements = accounts.entry(account).or_default();
            match operation.outcome {
                Outcome::Ok => movements.acknowledged += amount,
                _ => movements.unknown.push(amount),
            }
        }
    }
    let is_final_read = |it: &&Operation| {
        it.f == OpFunction::Read && it.outcome == Outcome::Ok && it.invoked_ns > settled_ns
    };
    history.operations.iter().filter(is_final_read).find_map(|read| {
        let balances: BTreeMap<String, i64> =
            serde_json::from_str(&history.value(read.observed()?)).ok()?;
        // All accounts of the workload open with the same balance.
        let opening = total.checked_div(i64::try_from(balances.len()).ok()?)?;
        let untouched = BalanceChanges::default();
        balances.iter().find_map(|(account, balance)| {
            let movements = accounts.get(account).unwrap_or(&untouched);
            if movements.can_explain_change(balance.saturating_sub(opening)) {
                return None;
            }
            let message = format!(
                "the final balance of account `{account}` contradicts the acknowledged transfers"
            );
            Some(RuleFinding::violation(RULE, ViolationClass::Safety, message).with_evidence([
                format!("the final read on line {} shows {balance}", read.invoke_line()),
                format!(
                    "the account started with {opening}, so its balance after the acknowledged \
                     transfers should be {}",
                    opening.saturating_add(movements.acknowledged)
                ),
                format!(
                    "no subset of the account's {} transfers with an unknown outcome explains the \
                     difference",
                    movements.unknown.len()
                ),
            ]))
        })
    })
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn explaining_a_balance_agrees_with_trying_all_subsets() {
        let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(48);
        for n_unknown in (0..6).cycle().take(300) {
            let unknown: Vec<i64> = (0..n_unknown).map(|_| rng.random_range(-9..10)).collect();
            let movements = BalanceChanges { acknowledged: rng.random_range(-9..10), unknown };
            let sum_of = |subset: u32| {
                let chosen = (0..n_unknown).filter(|index| subset & (1 << index) != 0);
                movements.acknowledged + chosen.map(|index| movements.unknown[index]).sum::<i64>()
            };
            for change in -20..20 {
                let expected = (0..1 << n_unknown).any(|subset| sum_of(subset) == change);
                assert_eq!(movements.can_explain_change(change), expected);
            }
        }
    }
}
