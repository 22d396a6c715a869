//! The guarantees that the values of settings declare. A combination of values is held to the
//! weakest of them, separately for each workload.

use serde_json::Value;
use squall_checker::model::RegisterGuarantees;
use squall_checker::transactions::{Isolation, IsolationLevel};

use super::guarantee::{
    EXACTLY_ONCE, FEED, FEED_RELAXATIONS, LINEARIZABLE, NO_GUARANTEE, REGISTER, SQL,
    StoreGuarantee, is_valid_guarantee, workload_names,
};
use crate::stores::cluster_file::ClusterFile;
use crate::support::codec;

/// The guarantees for queues, from weakest to strongest.
const QUEUE_GUARANTEES: [&str; 3] = ["at-least-once", EXACTLY_ONCE, "in-order"];

pub(in crate::stores::cluster_file) const STRICT_SERIALIZABLE: &str = "strong-ser";

/// The `promises` of one value. `None` stands for `nothing`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::stores::cluster_file) struct ValueGuarantee(Option<StoreGuarantee>);

impl ValueGuarantee {
    pub(in crate::stores::cluster_file) fn parse(
        written: &Value,
    ) -> Result<ValueGuarantee, String> {
        if written == NO_GUARANTEE {
            return Ok(ValueGuarantee(None));
        }
        let guarantee = codec::from_value(written).map_err(|error| {
            format!("{error} (a value without a guarantee has `promises = \"{NO_GUARANTEE}\"`)")
        })?;
        Ok(ValueGuarantee(Some(guarantee)))
    }

    pub(in crate::stores::cluster_file) fn to_value(&self) -> Value {
        self.0.as_ref().map_or_else(|| NO_GUARANTEE.into(), codec::to_value)
    }

    /// Returns the guarantee for `workload`, or `None` if the value says nothing about it.
    fn for_workload(&self, workload: &str) -> Option<String> {
        let Some(guarantee) = &self.0 else { return Some(NO_GUARANTEE.into()) };
        let word = match workload {
            SQL => guarantee_for_sql(guarantee),
            _ => guarantee.guarantee_for(workload).map(str::to_owned),
        };
        word.filter(|word| is_valid_guarantee(workload, word))
    }
}

/// Returns the guarantee for the `sql` workload. A table that does not list it gives the weakest
/// guarantee of its other transactions.
fn guarantee_for_sql(guarantee: &StoreGuarantee) -> Option<String> {
    let with_levels = workload_names().filter(|workload| is_valid_guarantee(workload, "ser"));
    let words = with_levels.filter_map(|workload| guarantee.guarantee_for(workload));
    let (none, levels): (Vec<&str>, Vec<&str>) = words.partition(|word| *word == NO_GUARANTEE);
    let weakest =
        levels.into_iter().map(str::to_owned).reduce(|one, other| weakest(SQL, one, other));
    let listed = guarantee.guarantee_for(SQL).map(str::to_owned);
    listed.or(weakest).or(none.first().map(|word| (*word).to_owned()))
}

/// Returns whether a store that gives the guarantee `given` also gives `wanted`.
pub(crate) fn guarantee_implies(given: &str, wanted: &str) -> bool {
    if let (Ok(given), Ok(wanted)) = (given.parse::<IsolationLevel>(), wanted.parse()) {
        return given.implies(wanted);
    }
    if let Some(wanted) = RegisterGuarantees::from_name(wanted) {
        return given == LINEARIZABLE
            || RegisterGuarantees::from_name(given).is_some_and(|given| given.implies(wanted));
    }
    [NO_GUARANTEE, given].contains(&wanted)
        || QUEUE_GUARANTEES.iter().skip_while(|it| **it != wanted).any(|it| *it == given)
}

/// Returns the strongest guarantee for `workload` that both `one` and `other` imply.
fn weakest(workload: &str, one: String, other: String) -> String {
    if let [Some(one), Some(other)] = [&one, &other].map(|it| RegisterGuarantees::from_name(it)) {
        return one.common(other).map_or(NO_GUARANTEE, RegisterGuarantees::name).to_owned();
    }
    let (Ok(first), Ok(second)) = (one.parse::<IsolationLevel>(), other.parse::<IsolationLevel>())
    else {
        return if guarantee_implies(&other, &one) { one } else { other };
    };
    let implies = match workload {
        SQL => IsolationLevel::implies_with_predicates,
        _ => IsolationLevel::implies,
    };
    let order = first.order.min(second.order);
    let [first, second] = [first, second].map(|level| IsolationLevel { order, ..level });
    let candidates = [first, second].into_iter();
    let common = candidates.clone().find(|it| candidates.clone().all(|level| implies(level, *it)));
    common.unwrap_or(IsolationLevel { isolation: Isolation::ReadCommitted, order }).to_string()
}

/// Returns the level to check for transactions on keys, if `guarantee` has statement-level
/// snapshots. Those transactions cannot tell them from read committed.
fn level_without_predicates(guarantee: &StoreGuarantee, workload: &str) -> Option<String> {
    let level: IsolationLevel = guarantee.isolation_level_for(workload)?.parse().ok()?;
    (level.isolation == Isolation::StatementSnapshot && workload != SQL)
        .then(|| IsolationLevel { isolation: Isolation::ReadCommitted, ..level }.to_string())
}

impl ClusterFile {
    /// Returns whether `promises` is the single word `durable`, and so selects sets rather than
    /// `workload`. The word applies to registers too, but selects them only if the client has no
    /// sets.
    pub(in crate::stores::cluster_file) fn prefers_sets_to(&self, workload: &str) -> bool {
        let is_durable = matches!(&self.promises, StoreGuarantee::Objects(word)
            if word == RegisterGuarantees::DURABLE.name());
        let has_sets = self.request_transport().is_none() && self.check_protocol_has("set").is_ok();
        is_durable && workload == REGISTER && has_sets
    }

    /// Returns the weakest guarantee that the current values declare for `workload`, if any does.
    fn weakest_value_guarantee(&self, workload: &str) -> Option<String> {
        let words = self.value_guarantees().filter_map(|it| it.for_workload(workload));
        if workload != FEED {
            return words.reduce(|one, other| weakest(workload, one, other));
        }
        let words: Vec<String> = words.collect();
        let words: Vec<&str> = words.iter().flat_map(|it| it.split(' ')).collect();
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
        let guarantee = match (level_without_predicates(&guarantee, workload), guarantee) {
            (Some(level), StoreGuarantee::Isolated(_)) => StoreGuarantee::Isolated(level),
            (Some(level), _) => only(level),
            (None, table @ StoreGuarantee::Each(_)) if workload == SQL => {
                guarantee_for_sql(&table).map_or(StoreGuarantee::Linearizable, only)
            }
            (None, guarantee) => guarantee,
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
    pub(in crate::stores::cluster_file) fn current_isolation_level(&self) -> Option<String> {
        let level = |workload| {
            let guarantee = self.current_guarantee(workload);
            let level = guarantee.isolation_level_for(workload)?;
            is_valid_guarantee(workload, "ser").then(|| (workload, level.to_owned()))
        };
        workload_names()
            .filter(|it| *it != SQL)
            .filter_map(level)
            .min()
            .or_else(|| level(SQL))
            .map(|(_, level)| level)
    }

    /// Returns the value of `$PROMISES`.
    pub(in crate::stores::cluster_file) fn current_guarantee_name(&self) -> String {
        let declared = self.promises.name();
        let of_values = || {
            let mut named = workload_names().filter(|it| is_valid_guarantee(it, declared));
            let first = named.find(|it| !self.prefers_sets_to(it));
            self.weakest_value_guarantee(self.usual.workload.as_deref().or(first)?)
        };
        self.current_isolation_level().or_else(of_values).unwrap_or_else(|| declared.to_owned())
    }
}
