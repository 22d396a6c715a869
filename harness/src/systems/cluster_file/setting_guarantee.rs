//! The guarantees that the values of settings declare. A combination of values is held to the
//! weakest of them, separately for each workload.

use serde_json::Value;
use squall_checker::transactions::IsolationLevel;

use super::ClusterFile;
use super::guarantee::{
    EXACTLY_ONCE, FEED, FEED_RELAXATIONS, LINEARIZABLE, NO_GUARANTEE, StoreGuarantee,
    is_valid_guarantee, workload_names,
};
use crate::codec;

/// The guarantees for queues and for other single objects, each from weakest to strongest.
const STRENGTH_ORDERS: [&[&str]; 2] =
    [&["at-least-once", EXACTLY_ONCE, "in-order"], &["durable", LINEARIZABLE]];

pub(super) const STRICT_SERIALIZABLE: &str = "strong-ser";

/// The `promises` of one value. `None` stands for `nothing`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ValueGuarantee(Option<StoreGuarantee>);

impl ValueGuarantee {
    pub(super) fn parse(written: &Value) -> Result<ValueGuarantee, String> {
        if written == NO_GUARANTEE {
            return Ok(ValueGuarantee(None));
        }
        let guarantee = codec::from_value(written).map_err(|error| {
            format!("{error} (a value without a guarantee has `promises = \"{NO_GUARANTEE}\"`)")
        })?;
        Ok(ValueGuarantee(Some(guarantee)))
    }

    pub(super) fn to_value(&self) -> Value {
        self.0.as_ref().map_or_else(|| NO_GUARANTEE.into(), codec::to_value)
    }

    /// Returns the guarantee for `workload`, or `None` if the value says nothing about it.
    fn for_workload(&self, workload: &str) -> Option<&str> {
        let Some(guarantee) = &self.0 else { return Some(NO_GUARANTEE) };
        guarantee.guarantee_for(workload).filter(|word| is_valid_guarantee(workload, word))
    }
}

/// Returns whether a store that gives the guarantee `given` also gives `wanted`.
pub(crate) fn guarantee_implies(given: &str, wanted: &str) -> bool {
    if let (Ok(given), Ok(wanted)) = (given.parse::<IsolationLevel>(), wanted.parse()) {
        return given.implies(wanted);
    }
    let is_in_order =
        |order: &&[&str]| order.iter().skip_while(|it| **it != wanted).any(|it| *it == given);
    wanted == NO_GUARANTEE || STRENGTH_ORDERS.iter().any(is_in_order)
}

/// Returns the strongest guarantee that both `one` and `other` imply.
fn weakest(one: String, other: String) -> String {
    if guarantee_implies(&other, &one) {
        return one;
    }
    match (one.parse::<IsolationLevel>(), other.parse::<IsolationLevel>()) {
        (Ok(mut level), Ok(other)) => {
            level.isolation = level.isolation.min(other.isolation);
            level.order = level.order.min(other.order);
            level.to_string()
        }
        _ => other,
    }
}

impl ClusterFile {
    /// Returns the weakest guarantee that the current values declare for `workload`, if any does.
    fn weakest_value_guarantee(&self, workload: &str) -> Option<String> {
        let words = self.value_guarantees().filter_map(|it| it.for_workload(workload));
        if workload != FEED {
            return words.map(str::to_owned).reduce(weakest);
        }
        let words: Vec<&str> = words.flat_map(|it| it.split(' ')).collect();
        let is_allowed = |it: &&str| words.contains(it) || words.contains(&NO_GUARANTEE);
        let allowed: Vec<&str> = FEED_RELAXATIONS.into_iter().filter(is_allowed).collect();
        words.first()?;
        Some(if allowed.is_empty() { EXACTLY_ONCE.to_owned() } else { allowed.join(" ") })
    }

    /// Returns the guarantee that applies to `workload` with the current settings. The result says
    /// nothing about other workloads.
    pub(crate) fn current_guarantee(&self, workload: &str) -> StoreGuarantee {
        let only = |word: String| StoreGuarantee::Each([(workload.to_owned(), word)].into());
        let guarantee = match self.weakest_value_guarantee(workload) {
            Some(word) => only(word),
            None => self.inferred_guarantee().unwrap_or_else(|| self.promises.clone()),
        };
        // A built-in client runs these workloads at every level, but their invariants need more.
        let sufficient: &[&str] = match (workload, self.protocol()) {
            ("bank", Some(_)) => &["si", "rr"],
            ("long-fork", Some(_)) => &["prefix", "rr"],
            _ => return guarantee,
        };
        match guarantee.isolation_level_for(workload) {
            Some(level) if !sufficient.iter().any(|it| guarantee_implies(level, it)) => {
                only(NO_GUARANTEE.into())
            }
            _ => guarantee,
        }
    }

    /// Returns the name of the guarantee that `workload` is checked against.
    pub(crate) fn guarantee_word(&self, workload: &str) -> String {
        if self.has_linearizable_transactions(workload) {
            return STRICT_SERIALIZABLE.into();
        }
        let guarantee = self.current_guarantee(workload);
        let declared = guarantee.guarantee_for(workload).unwrap_or(NO_GUARANTEE);
        let mut words = [declared, LINEARIZABLE, EXACTLY_ONCE].into_iter();
        words.find(|word| is_valid_guarantee(workload, word)).unwrap_or(NO_GUARANTEE).to_owned()
    }

    /// Returns the isolation level with the current settings, if one is declared. If workloads have
    /// different levels, it is that of the first in alphabetical order.
    pub(super) fn current_isolation_level(&self) -> Option<String> {
        let level = |workload| {
            let guarantee = self.current_guarantee(workload);
            let level = guarantee.isolation_level_for(workload)?;
            is_valid_guarantee(workload, "ser").then(|| (workload, level.to_owned()))
        };
        workload_names().filter_map(level).min().map(|(_, level)| level)
    }

    /// Returns the value of `$PROMISES`.
    pub(super) fn current_guarantee_name(&self) -> String {
        let declared = self.promises.name();
        let of_values = || {
            let first = workload_names().find(|it| is_valid_guarantee(it, declared));
            self.weakest_value_guarantee(self.usual.workload.as_deref().or(first)?)
        };
        self.current_isolation_level().or_else(of_values).unwrap_or_else(|| declared.to_owned())
    }
}
