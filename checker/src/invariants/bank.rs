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

use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet};

use super::breach::{Words, shown};
use super::object::{Act, Object};
use super::{Breach, Exhibit, Rule, Ruling};
use crate::history::value_text::number_of;
use crate::history::values::ValueId;
use crate::sorting::LightSort as _;

pub(super) static RULE: Rule = Rule {
    functions: FUNCTIONS,
    judge: |object, _| judge(object, false),
    observes,
    kept: "kept a constant total, and no balance was negative",
    unseen: UNSEEN,
    repeated: None,
};

pub(super) static OVERDRAFT: Rule = Rule {
    functions: FUNCTIONS,
    judge: |object, _| judge(object, true),
    observes,
    kept: "kept a constant total",
    unseen: UNSEEN,
    repeated: None,
};

const FUNCTIONS: &[&str] = &["read", "transfer"];
const UNSEEN: &str = "the balances were never read";

fn observes(act: &Act<'_>) -> bool {
    act.f == "read" && act.is_ok() && act.seen_id() != ValueId::NULL
}

/// Summary of the balances that one read returned.
struct Balances {
    /// Account names, sorted.
    accounts: Vec<String>,
    total: i128,
    /// The first account without a balance.
    missing: Option<String>,
    /// The first negative balance, with its account.
    negative: Option<(String, i64)>,
}

fn judge(object: &Object<'_>, allows_negative: bool) -> Ruling {
    let mut reads: Vec<Act<'_>> = object.acts().filter(observes).collect();
    reads.light_sort_by_key(|read| (read.ended_ns, read.place));
    let mut first: Option<(Act<'_>, Balances)> = None;
    let mut doubt = None;
    let mut transfers = None;
    for read in reads {
        let balances = Balances::of(&read.seen_json()).ok_or_else(|| read.doubt())?;
        let words = || Words::about(object.history, &[read.place]);
        if let Some(account) = &balances.missing {
            let account = shown(account);
            let sentence =
                format!("{} returned no balance for account {account}", words().reader(read.place));
            return Ok(Some(alone(
                &read,
                "is missing an account balance",
                sentence,
                format!("{account} has no balance"),
            )));
        }
        if let Some((account, balance)) = balances.negative.as_ref().filter(|_| !allows_negative) {
            let sentence = format!(
                "{} returned a balance of {balance} for account {}",
                words().reader(read.place),
                shown(account)
            );
            let mut breach =
                alone(&read, "has a negative balance", sentence, format!("{balance} is negative"));
            breach.because.push(
                "if negative balances are allowed, use the model `overdraft-bank`".to_owned(),
            );
            return Ok(Some(breach));
        }
        let Some((first, before)) = &first else {
            first = Some((read, balances));
            continue;
        };
        if balances.total != before.total {
            return Ok(Some(changed(object, (first, before.total), (&read, balances.total))));
        }
        if balances.accounts != before.accounts
            && !transfers.get_or_insert_with(|| Transfers::new(object)).explain(before, &balances)
        {
            doubt.get_or_insert_with(|| {
                format!(
                    "the reads on lines {} and {} returned the same total but different sets of \
                     accounts; an account may have been opened or closed between them",
                    first.seen_line(),
                    read.seen_line()
                )
            });
        }
    }
    doubt.map_or(Ok(None), Err)
}

/// The accounts that transfers may have closed (sources) or opened (targets).
#[derive(Default)]
struct Transfers {
    sources: BTreeSet<String>,
    targets: BTreeSet<String>,
}

impl Transfers {
    fn new(object: &Object<'_>) -> Transfers {
        let mut transfers = Transfers::default();
        for act in object.acts().filter(|act| act.f == "transfer") {
            if let Some([from, to]) = transfer_accounts(&act.argument_json()) {
                transfers.sources.insert(account_name(from).to_owned());
                transfers.targets.insert(account_name(to).to_owned());
            }
        }
        transfers
    }

    fn explain(&self, before: &Balances, after: &Balances) -> bool {
        let all_in = |one: &Balances, other: &Balances, named: &BTreeSet<String>| {
            let mut extra =
                one.accounts.iter().filter(|it| other.accounts.binary_search(it).is_err());
            extra.all(|account| named.contains(account_name(account)))
        };
        all_in(before, after, &self.sources) && all_in(after, before, &self.targets)
    }
}

/// Strips the quotes and the keyword colon that some formats add to an account name.
fn account_name(text: &str) -> &str {
    text.trim_matches('"').trim_start_matches(':')
}

/// Returns the JSON text of `from` and `to` in `{from, to, amount}`, or `None` for any other value.
pub(crate) fn transfer_accounts(json: &str) -> Option<[&str; 2]> {
    let fields: BTreeMap<String, &RawValue> = serde_json::from_str(json).ok()?;
    let field = |name: &str| {
        let found = fields.iter().find(|(field, _)| account_name(field) == name);
        found.map(|(_, &value)| value.get()).filter(|value| *value != "null")
    };
    field("amount").and(Some([field("from")?, field("to")?]))
}

fn alone(read: &Act<'_>, what: &'static str, sentence: String, heart: String) -> Breach {
    Breach {
        what,
        sentence,
        because: Vec::new(),
        exhibits: vec![Exhibit::whole(read.place)],
        heart: (read.place, heart),
    }
}

fn changed(object: &Object<'_>, first: (&Act<'_>, i128), then: (&Act<'_>, i128)) -> Breach {
    let words = Words::about(object.history, &[first.0.place, then.0.place]);
    Breach {
        what: "did not keep a constant total",
        sentence: format!(
            "the balances in {} add up to {}, but those in {} add up to {}",
            words.reader(first.0.place),
            first.1,
            words.reader(then.0.place),
            then.1
        ),
        because: vec![
            "transfers only move money between accounts, so the total must never change".to_owned(),
        ],
        exhibits: vec![Exhibit::whole(first.0.place), Exhibit::whole(then.0.place)],
        heart: (then.0.place, format!("total {}, not {}", then.1, first.1)),
    }
}

/// A map with non-string keys, as the EDN importer encodes it.
#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct OfEdn<'a> {
    #[serde(borrow)]
    map: Vec<(&'a RawValue, &'a RawValue)>,
}

/// Parses a row like `["a",5]` or `{"account":"a","balance":5}` into account and balance. Returns
/// `None` if both cells are numbers, since either could be the balance.
fn row_of_table(json: &str) -> Option<(String, String)> {
    let cells: Vec<&RawValue> = match serde_json::from_str::<BTreeMap<String, &RawValue>>(json) {
        Ok(fields) => fields.into_values().collect(),
        Err(_) => serde_json::from_str(json).ok()?,
    };
    let [one, other] = <[&RawValue; 2]>::try_from(cells).ok()?.map(RawValue::get);
    let is_name = |cell: &str| cell.starts_with('"') && number_of(cell).is_none();
    match (is_name(one), is_name(other)) {
        (true, false) => Some((one.to_owned(), other.to_owned())),
        (false, true) => Some((other.to_owned(), one.to_owned())),
        _ => None,
    }
}

impl Balances {
    /// Parses `{"a":5}`, `{"map":[[0,5]]}`, `[5]` or table rows; returns `None` for anything else.
    fn of(json: &str) -> Option<Balances> {
        let pairs: Vec<(String, &RawValue)> = if let Ok(OfEdn { map }) = serde_json::from_str(json)
        {
            map.into_iter().map(|(account, balance)| (account.get().to_owned(), balance)).collect()
        } else if let Ok(fields) = serde_json::from_str::<BTreeMap<String, &RawValue>>(json) {
            fields.into_iter().collect()
        } else {
            let list: Vec<&RawValue> = serde_json::from_str(json).ok()?;
            let row = |(place, row): (usize, &'_ RawValue)| match row.get().as_bytes().first() {
                Some(b'[' | b'{') => row_of_table(row.get()),
                _ => Some((place.to_string(), row.get().to_owned())),
            };
            return Balances::of_pairs(
                list.into_iter().enumerate().map(row).collect::<Option<_>>()?,
            );
        };
        let text = |(account, balance): (String, &RawValue)| (account, balance.get().to_owned());
        Balances::of_pairs(pairs.into_iter().map(text).collect())
    }

    fn of_pairs(pairs: Vec<(String, String)>) -> Option<Balances> {
        let mut balances = Balances {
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
                let balance: i64 = number_of(&balance).unwrap_or(&balance).parse().ok()?;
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
