//! Checks that a bank's final balances include every acknowledged transfer.
//!
//! A transfer that is lost entirely leaves the total unchanged, so the check of the total misses
//! it. The final balances must equal the opening balances plus all acknowledged transfers and some
//! subset of the indeterminate ones.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use crate::check::evidence::final_reads_start_ns;
use crate::finding::{Rule, RuleFinding, ViolationClass};
use crate::history::History;
use crate::history::operation::{OpFunction, Operation, Outcome};
use crate::history::timeline::Timeline;
use crate::transactions::{IsolationLevel, OrderConstraint};
use crate::verdict::Verdict;

/// Limit on the outcomes of indeterminate transfers that are enumerated. Each transfer can double
/// their number. An account that exceeds the limit makes the verdict unknown.
const OUTCOMES_MAX: usize = 20_000;

/// Most amounts of the workload are multiples of this, so the remainders of the balances depend on
/// few of the indeterminate transfers. Any other number would be as sound.
const AMOUNT_STEP: i64 = 7;

type Balances = BTreeMap<String, i64>;

#[derive(Deserialize)]
struct TransferArgument {
    from: String,
    to: String,
    amount: i32,
}

/// The outcome of a search for the indeterminate transfers that took effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SubsetSearch {
    Found,
    Impossible,
    GaveUp,
}

/// The transfers of a bank workload that Squall recorded.
pub(super) struct TransferLedger {
    /// The total that the workload tells the client to open the accounts with.
    total: i64,
    /// The balances of a read that ended before the first transfer began.
    opening: Option<Balances>,
    /// What the acknowledged transfers moved into each account.
    acknowledged: Balances,
    unknown: Vec<TransferArgument>,
    /// When the last acknowledged transfer had certainly ended.
    settled_ns: u64,
}

fn balance_reads(history: &History) -> impl Iterator<Item = (&Operation, Balances)> {
    let reads = history
        .operations
        .iter()
        .filter(|it| it.f == OpFunction::Read && it.outcome == Outcome::Ok);
    reads.filter_map(|it| Some((it, serde_json::from_str(&history.value(it.observed()?)).ok()?)))
}

impl TransferLedger {
    pub(super) fn from_history(history: &History) -> Option<TransferLedger> {
        if !history.doubts.is_empty() {
            return None;
        }
        let total = history.header.as_ref()?.settings.total?;
        let changes = history.operations.iter().filter(|it| it.f != OpFunction::Read);
        let first_ns = changes.clone().map(|it| it.invoked_ns).min().unwrap_or(u64::MAX);
        let opening =
            balance_reads(history).next().filter(|it| it.0.returned_ns < first_ns).map(|it| it.1);
        let mut ledger = TransferLedger {
            total,
            opening,
            acknowledged: Balances::new(),
            unknown: Vec::new(),
            settled_ns: 0,
        };
        for operation in changes.filter(|it| it.outcome != Outcome::Fail) {
            let transfer: TransferArgument =
                serde_json::from_str(&history.value(operation.argument)).ok()?;
            let returned_ns =
                operation.returned_ns().map(|ns| ns.saturating_add(history.clock_error_ns()));
            ledger.settled_ns = ledger.settled_ns.max(returned_ns.unwrap_or(0));
            let amount =
                if operation.outcome == Outcome::Ok { i64::from(transfer.amount) } else { 0 };
            for (account, amount) in [(&transfer.from, -amount), (&transfer.to, amount)] {
                *ledger.acknowledged.entry(account.clone()).or_default() += amount;
            }
            ledger.unknown.extend((operation.outcome != Outcome::Ok).then_some(transfer));
        }
        Some(ledger)
    }

    pub(super) fn accounts(&self) -> impl Iterator<Item = &str> {
        self.acknowledged.keys().map(String::as_str)
    }

    /// Returns a finding if the balances could not be checked against the transfers.
    pub(super) fn doubt(&self, history: &History) -> Option<RuleFinding> {
        self.doubt_about_total(history).or_else(|| self.doubt_about_accounts(history))
    }

    /// Returns a finding if the search gave up on an account of the last read.
    fn doubt_about_accounts(&self, history: &History) -> Option<RuleFinding> {
        let (read, balances) = balance_reads(history).last()?;
        let surplus = self.surplus(&balances)?;
        let alone = surplus.chunks(1).find(|it| self.search(it) == SubsetSearch::GaveUp)?;
        let message = format!(
            "the final balance of account `{}` on line {} could not be checked: too many of the {} \
             transfers with an unknown outcome could explain it",
            alone[0].0,
            read.invoke_line(),
            self.unknown.len()
        );
        let advice = "use a shorter `--time`, or `--workload list-append`";
        Some(RuleFinding::unknown(Rule::Bank, message).with_advice(advice))
    }

    /// Returns a finding if the reads agree on an unexpected total, and none saw the opening one.
    fn doubt_about_total(&self, history: &History) -> Option<RuleFinding> {
        let (read, balances) = balance_reads(history).next().filter(|_| self.opening.is_none())?;
        let total = balances.values().fold(0, |sum: i64, it| sum.saturating_add(*it));
        let message = format!(
            "the balances on line {} add up to {total} instead of {}, but none were read before the first transfer",
            read.invoke_line(),
            self.total
        );
        (total != self.total).then(|| RuleFinding::new(Rule::Bank, Verdict::Unknown, message))
    }

    /// Returns how much more each account has than the acknowledged transfers leave it.
    fn surplus<'b>(&self, balances: &'b Balances) -> Option<Vec<(&'b str, i64)>> {
        // All accounts of the workload open with the same balance.
        let usual = self.total.checked_div(i64::try_from(balances.len()).ok()?)?;
        let expected = |account: &str| {
            let opening = self.opening.as_ref().and_then(|it| it.get(account)).unwrap_or(&usual);
            opening.saturating_add(*self.acknowledged.get(account).unwrap_or(&0))
        };
        let each =
            balances.iter().map(|(it, balance)| (&**it, balance.saturating_sub(expected(it))));
        Some(each.collect())
    }

    /// Returns a message and evidence if the transfers cannot have led to the balances in `json`.
    pub(super) fn contradiction(&self, json: &str) -> Option<(String, Vec<String>)> {
        let balances: Balances = serde_json::from_str(json).ok()?;
        let surplus = self.surplus(&balances)?;
        let mut candidates = surplus.chunks(1).chain([&surplus[..]]);
        let wrong = candidates.find(|it| self.search(it) == SubsetSearch::Impossible)?;
        let message = match wrong {
            [(account, _)] => format!(
                "the final balance of account `{account}` contradicts the acknowledged transfers"
            ),
            _ => "the final balances contradict the acknowledged transfers".to_owned(),
        };
        let each = wrong.iter().filter(|it| it.1 != 0).map(|(account, surplus)| {
            let side = if *surplus > 0 { "more" } else { "less" };
            format!(
                "`{account}` has {}, which is {} {side}",
                balances[*account],
                surplus.unsigned_abs()
            )
        });
        let unknown = match self.unknown.len() {
            0 => String::new(),
            n => format!(", and no subset of the {n} with an unknown outcome explains that"),
        };
        let each = Vec::from_iter(each).join("; ");
        Some((
            message,
            vec![format!("account {each} than the acknowledged transfers leave it{unknown}")],
        ))
    }

    /// Searches for a subset of the indeterminate transfers that adds the `surplus` to its
    /// accounts.
    fn search(&self, surplus: &[(&str, i64)]) -> SubsetSearch {
        match self.search_reduced(surplus, |it| it.rem_euclid(AMOUNT_STEP)) {
            SubsetSearch::Impossible => SubsetSearch::Impossible,
            _ => self.search_reduced(surplus, |it| it),
        }
    }

    /// Like [`TransferLedger::search`], but compares only what `reduce` keeps of each sum.
    fn search_reduced(&self, surplus: &[(&str, i64)], reduce: fn(i64) -> i64) -> SubsetSearch {
        let explained = vec![0; surplus.len()];
        let effect = |transfer: &TransferArgument| {
            let sign = |account: &str| {
                i64::from(account == transfer.to) - i64::from(account == transfer.from)
            };
            Vec::from_iter(surplus.iter().map(|it| reduce(sign(it.0) * i64::from(transfer.amount))))
        };
        let mut effects = Vec::from_iter(self.unknown.iter().map(effect));
        // In this order one account after another is finished, which discards most outcomes early.
        effects.sort_by_key(|effect| effect.iter().position(|it| *it != 0));
        let mut rests = BTreeSet::from([Vec::from_iter(surplus.iter().map(|it| reduce(it.1)))]);
        for effect in &effects {
            let Some(n_finished) = effect.iter().position(|it| *it != 0) else { continue };
            rests.retain(|rest| rest[..n_finished].iter().all(|it| *it == 0));
            let applied = rests.iter().map(|rest| {
                Vec::from_iter(rest.iter().zip(effect).map(|(a, b)| reduce(a.saturating_sub(*b))))
            });
            rests.extend(Vec::from_iter(applied));
            if rests.contains(&explained) {
                return SubsetSearch::Found;
            }
            if rests.len() > OUTCOMES_MAX {
                return SubsetSearch::GaveUp;
            }
        }
        if rests.contains(&explained) { SubsetSearch::Found } else { SubsetSearch::Impossible }
    }
}

/// Reports the first final read of a bank that contradicts its transfers, if `level` makes every read
/// up to date.
pub(in crate::check) fn check_final_balances(
    history: &History,
    timeline: &Timeline,
    level: IsolationLevel,
) -> Option<RuleFinding> {
    let ledger = (level.order == OrderConstraint::RealTime)
        .then(|| TransferLedger::from_history(history))??;
    let settled_ns = ledger.settled_ns.max(final_reads_start_ns(timeline));
    let is_final = |it: &&Operation| {
        it.f == OpFunction::Read && it.outcome == Outcome::Ok && it.invoked_ns > settled_ns
    };
    let found = history.operations.iter().filter(is_final).find_map(|read| {
        let (message, evidence) = ledger.contradiction(&history.value(read.observed()?))?;
        let line = [format!("the final read is on line {}", read.invoke_line())];
        Some(
            RuleFinding::violation(Rule::Bank, ViolationClass::Safety, message)
                .with_evidence(evidence)
                .with_evidence(line),
        )
    });
    found.or_else(|| ledger.doubt(history))
}
