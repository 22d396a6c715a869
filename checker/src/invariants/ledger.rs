//! Checks that accounts are never overdrawn, in a workload without reads. The argument of
//! `transfer` is `[account, amount]`, or just the amount if the key is the account. A negative
//! amount is a withdrawal.
//!
//! Accounts start at 0, and the store must reject overdrafts. Deposits are linearized as early as
//! possible and withdrawals as late as possible. A history is therefore linearizable exactly if the
//! completed withdrawals never exceed the deposits that may have taken effect.

use rustc_hash::FxHashMap;

use super::breach::{Words, shown};
use super::object::{Act, Object};
use super::{Breach, Exhibit, Rule, Ruling};
use crate::model::Value;
use crate::sorting::LightSort as _;

pub(super) static RULE: Rule = Rule {
    functions: &["transfer"],
    judge: |object, _| judge(object),
    observes: |act| act.is_ok() && movement(act).is_some_and(|(_, amount)| amount < 0),
    kept: "never paid out more than was deposited",
    unseen: "no withdrawal succeeded",
    repeated: None,
};

/// Returns the transfer's account (null if it names none) and amount.
fn movement(act: &Act<'_>) -> Option<(Value, i64)> {
    match act.argument() {
        Value::Integer(amount) => Some((Value::Null, amount)),
        pair => {
            let (account, amount) = pair.pair()?;
            Some((account, amount.integer()?))
        }
    }
}

fn judge(object: &Object<'_>) -> Ruling {
    let mut steps = Vec::new();
    for act in object.acts() {
        let (account, amount) = movement(&act).ok_or_else(|| act.doubt())?;
        if amount >= 0 {
            steps.push((act.began_ns, false, act.place, account, amount));
        } else if act.is_ok() {
            steps.push((act.ended_ns, true, act.place, account, amount));
        }
    }
    // At equal times deposits come first, because the two operations may have overlapped.
    steps.light_sort_by_key(|&(time_ns, takes, place, ..)| (time_ns, takes, place));
    let mut accounts: FxHashMap<Value, (i128, Vec<usize>)> = FxHashMap::default();
    for (_, _, place, account, amount) in steps {
        let (balance, places) = accounts.entry(account.clone()).or_default();
        places.push(place);
        *balance += i128::from(amount);
        if *balance < 0 {
            return Ok(Some(overdrawn(object, &account, *balance - i128::from(amount), places)));
        }
    }
    Ok(None)
}

/// Builds the violation for the last operation in `indices`, which withdrew more than `balance`.
fn overdrawn(object: &Object<'_>, account: &Value, rest: i128, places: &[usize]) -> Breach {
    let words = Words::about(object.history, places);
    let last = places[places.len() - 1];
    let taken = object.history.value(object.history.operations[last].argument);
    let of = match account {
        Value::Null => String::new(),
        account => format!(" in account {}", shown(account)),
    };
    Breach {
        what: "paid out more than was deposited",
        sentence: format!(
            "transfer {} by {} succeeded at {}, although the balance{of} was at most {rest}",
            shown(&taken),
            words.process(last),
            words.ended(last)
        ),
        because: vec!["every account starts with a balance of 0".to_owned()],
        exhibits: places.iter().copied().map(Exhibit::whole).collect(),
        heart: (last, format!("balance at most {rest}")),
    }
}
