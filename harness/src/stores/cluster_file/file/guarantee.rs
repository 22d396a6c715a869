//! The guarantees that a cluster file claims for its store (`promises`): linearizability of single
//! objects, an isolation level for transactions, or delivery semantics for queues and feeds.

use std::borrow::Cow;
use std::collections::BTreeMap;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use squall_checker::model::{ModelChoice, RegisterGuarantees};
use squall_workloads::{TRANSACTION_WORKLOADS, TransactionWorkloadKind, WORKLOADS};

use crate::support::parse::duration::parse_time_ms;

use crate::support::spelling::{did_you_mean, near_miss, suggest_or_list};

/// Isolation levels, under the names that the transaction checker uses.
const ISOLATION_LEVELS: [&str; 10] =
    ["ser", "si", "rr", "rc", "pl-2", "causal", "prefix", "ra", "pl-1", "statement"];

/// The workload that can have [`RegisterGuarantees`].
pub(crate) const REGISTER: &str = "register";

/// The workload with predicates.
pub(in crate::stores::cluster_file) const SQL: &str = "sql";

/// The weaker delivery guarantees that a change feed may claim instead of `exactly-once`.
pub(in crate::stores::cluster_file) const FEED_RELAXATIONS: [&str; 3] =
    ["at-least-once", "coalesced", "per-key"];

/// The key for feeds in the `promises` table.
pub(in crate::stores::cluster_file) const FEED: &str = "feed";
pub(in crate::stores::cluster_file) const EXACTLY_ONCE: &str = "exactly-once";

/// Name of the isolation level that is causal consistency without session order. Unlike the others,
/// it cannot be prefixed with `session-` or `strong-`.
const TRANSITIVE: &str = "transitive";

/// Queue and set guarantees, as (guarantee, workload, model that checks it).
const OBJECT_GUARANTEES: [(&str, &str, ModelChoice); 4] = [
    ("exactly-once", "queue", ModelChoice::UnorderedQueue),
    ("at-least-once", "queue", ModelChoice::TotalQueue),
    ("in-order", "queue", ModelChoice::OrderedQueue),
    ("durable", "set", ModelChoice::TolerantSet),
];

/// Prefixes that strengthen an isolation level, as in `strong-si`. `session-` also requires each
/// client's order to be respected, and `strong-` requires real-time order.
const LEVEL_PREFIXES: [&str; 2] = ["session-", "strong-"];

/// The consistency guarantee that a cluster file claims for its store.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(try_from = "RawGuarantee", into = "RawGuarantee")]
pub(crate) enum StoreGuarantee {
    /// No client sees an old value after a newer one, and no acknowledged write is lost.
    #[default]
    Linearizable,
    /// The isolation level that the store claims for transactions. Operations on single objects are
    /// claimed to be linearizable.
    Isolated(String),
    /// The name of a guarantee for queues, change feeds, sets or registers, such as
    /// `at-least-once` or `regular`.
    Objects(String),
    /// A separate guarantee for each workload, keyed by workload name.
    Each(BTreeMap<String, String>),
}

/// The serialised form of `promises`: a single string or a table.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum RawGuarantee {
    Word(String),
    Each(BTreeMap<String, String>),
}

impl TryFrom<RawGuarantee> for StoreGuarantee {
    type Error = String;

    fn try_from(raw: RawGuarantee) -> Result<StoreGuarantee, String> {
        let each = match raw {
            RawGuarantee::Word(word) => return StoreGuarantee::try_from(word),
            RawGuarantee::Each(each) => each,
        };
        if each.is_empty() {
            return Err("the `promises` table is empty; list at least one workload".into());
        }
        for (workload, word) in &each {
            if workload == FEED {
                validate_feed_guarantee(word)?;
                continue;
            }
            let words = valid_guarantees(workload).ok_or_else(|| {
                let all: Vec<&str> = workload_names().chain([FEED]).collect();
                format!(
                    "`promises.{workload}`: unknown workload{}",
                    suggest_or_list(workload, &all)
                )
            })?;
            if !is_valid_guarantee(workload, word) {
                return Err(format!(
                    "`promises.{workload}` has the invalid value `{word}`{}",
                    suggest_or_list(word, &words)
                ));
            }
        }
        Ok(StoreGuarantee::Each(each))
    }
}

impl From<StoreGuarantee> for RawGuarantee {
    fn from(promise: StoreGuarantee) -> RawGuarantee {
        match promise {
            StoreGuarantee::Each(each) => RawGuarantee::Each(each),
            one => RawGuarantee::Word(one.name().to_owned()),
        }
    }
}

/// Checks that a feed guarantee is `exactly-once` or a space-separated list of relaxations.
fn validate_feed_guarantee(guarantee: &str) -> Result<(), String> {
    if guarantee == EXACTLY_ONCE
        || guarantee.split(' ').all(|word| FEED_RELAXATIONS.contains(&word))
    {
        return Ok(());
    }
    Err(format!(
        "`promises.{FEED}` has the invalid value `{guarantee}`; use {EXACTLY_ONCE}, or a \
         space-separated list of any of {}",
        FEED_RELAXATIONS.join(", ")
    ))
}

/// Returns the names of all workloads, registers first.
pub(in crate::stores::cluster_file) fn workload_names() -> impl Iterator<Item = &'static str> {
    WORKLOADS.iter().chain(TRANSACTION_WORKLOADS).map(|info| info.name)
}

/// Returns the guarantees that are valid for `workload`; `None` if the workload is unknown.
fn valid_guarantees(workload: &str) -> Option<Vec<&'static str>> {
    workload_names().find(|name| *name == workload)?;
    let of_objects =
        OBJECT_GUARANTEES.iter().filter(|(_, of, _)| *of == workload).map(|(word, ..)| *word);
    let has_levels =
        TransactionWorkloadKind::from_name(workload).is_some_and(|kind| !kind.is_single_op());
    let default = if has_levels { &ISOLATION_LEVELS[..] } else { &[LINEARIZABLE][..] };
    // Queues accept only their own delivery guarantees.
    let default = default.iter().copied().filter(|_| workload != "queue");
    let of_registers = register_guarantee_names().filter(|_| workload == REGISTER);
    Some(default.chain(of_objects).chain(of_registers).chain([NO_GUARANTEE]).collect())
}

fn register_guarantee_names() -> impl Iterator<Item = &'static str> {
    RegisterGuarantees::singles().map(RegisterGuarantees::name)
}

/// Returns whether `word` is a guarantee that a store can give for `workload`.
pub(crate) fn is_valid_guarantee(workload: &str, word: &str) -> bool {
    if workload == FEED {
        return validate_feed_guarantee(word).is_ok();
    }
    let words = valid_guarantees(workload).unwrap_or_default();
    let is_level = matches!(word.to_owned().try_into(), Ok(StoreGuarantee::Isolated(_)));
    words.contains(if is_level { &ISOLATION_LEVELS[0] } else { &word })
        || workload == REGISTER && RegisterGuarantees::from_name(word).is_some()
}

impl StoreGuarantee {
    /// Returns the guarantee as written in a cluster file. For a table, this is its first isolation
    /// level, or else `linearizable`.
    pub(crate) fn name(&self) -> &str {
        match self {
            StoreGuarantee::Linearizable => LINEARIZABLE,
            StoreGuarantee::Isolated(word) | StoreGuarantee::Objects(word) => word,
            StoreGuarantee::Each(_) => self.isolation().unwrap_or(LINEARIZABLE),
        }
    }

    /// Returns the name of the guarantee that the store claims for `workload`. Returns `None` if
    /// `promises` is a table that does not list the workload.
    pub(in crate::stores::cluster_file) fn guarantee_for(&self, workload: &str) -> Option<&str> {
        match self {
            StoreGuarantee::Each(each) => each.get(workload).map(String::as_str),
            one => Some(one.name()),
        }
    }

    /// Returns whether the cluster file claims a guarantee for `workload`, other than `nothing`.
    pub(in crate::stores::cluster_file) fn has_guarantee_for(&self, workload: &str) -> bool {
        self.guarantee_for(workload).is_some_and(|word| word != NO_GUARANTEE)
    }

    /// Returns the workloads that have an entry in the cluster file's `promises` table. Returns
    /// `None` if `promises` is a single string for all workloads.
    pub(in crate::stores::cluster_file) fn workloads_in_table(&self) -> Option<Vec<&str>> {
        let StoreGuarantee::Each(each) = self else { return None };
        Some(workload_names().filter(|name| each.contains_key(*name)).collect())
    }

    /// Returns the isolation level claimed for `workload`, if the file names one.
    pub(in crate::stores::cluster_file) fn isolation_level_for(
        &self,
        workload: &str,
    ) -> Option<&str> {
        match self {
            StoreGuarantee::Each(_) => {
                let has_levels = workload != TransactionWorkloadKind::Queue.name();
                self.guarantee_for(workload).filter(|word| has_levels && *word != NO_GUARANTEE)
            }
            one => one.isolation(),
        }
    }

    /// Returns the model that the claimed guarantee selects for a workload, or `None`
    /// if the workload's default model applies. Queues default to exactly-once delivery in any
    /// order.
    pub(in crate::stores::cluster_file) fn model_of(&self, workload: &str) -> Option<ModelChoice> {
        let claimed = self.guarantee_for(workload);
        let named = OBJECT_GUARANTEES
            .iter()
            .find(|(word, of, _)| Some(*word) == claimed && *of == workload);
        let default = (workload == "queue").then_some(ModelChoice::UnorderedQueue);
        let weak = claimed.filter(|_| workload == REGISTER).and_then(RegisterGuarantees::from_name);
        named.map(|(.., model)| *model).or(weak.map(ModelChoice::WeakRegister)).or(default)
    }

    /// Returns the ways in which feeds may deviate from exactly-once delivery, if any.
    pub(crate) fn feed_relaxations(&self) -> Option<&str> {
        match self {
            StoreGuarantee::Each(_) => {
                self.guarantee_for(FEED).filter(|word| *word != EXACTLY_ONCE)
            }
            one => FEED_RELAXATIONS.into_iter().find(|word| *word == one.name()),
        }
    }

    /// Returns whether the `promises` table has a `feed` entry.
    pub(crate) fn has_change_feed_entry(&self) -> bool {
        matches!(self, StoreGuarantee::Each(each) if each.contains_key(FEED))
    }

    /// Returns the isolation level of transactions, if the file names one.
    pub(crate) fn isolation(&self) -> Option<&str> {
        match self {
            StoreGuarantee::Linearizable | StoreGuarantee::Objects(_) => None,
            StoreGuarantee::Isolated(level) => Some(level),
            StoreGuarantee::Each(each) => {
                let is_level = |word: &&String| {
                    matches!(
                        StoreGuarantee::try_from((*word).clone()),
                        Ok(StoreGuarantee::Isolated(_))
                    )
                };
                each.values().find(is_level).map(String::as_str)
            }
        }
    }
}

pub(in crate::stores::cluster_file) const LINEARIZABLE: &str = "linearizable";

/// The value in a cluster file's `promises` table that claims no guarantee for a workload. The
/// workload still runs, but its anomalies do not count as violations.
pub(crate) const NO_GUARANTEE: &str = "nothing";

impl TryFrom<String> for StoreGuarantee {
    type Error = String;

    fn try_from(word: String) -> Result<StoreGuarantee, String> {
        if word == LINEARIZABLE {
            return Ok(StoreGuarantee::Linearizable);
        }
        if OBJECT_GUARANTEES.iter().any(|(name, ..)| *name == word)
            || FEED_RELAXATIONS.contains(&word.as_str())
            || RegisterGuarantees::from_name(&word).is_some()
        {
            return Ok(StoreGuarantee::Objects(word));
        }
        let level =
            LEVEL_PREFIXES.iter().find_map(|before| word.strip_prefix(before)).unwrap_or(&word);
        if ISOLATION_LEVELS.contains(&level) || word == TRANSITIVE {
            return Ok(StoreGuarantee::Isolated(word));
        }
        let names = OBJECT_GUARANTEES.iter().map(|(name, ..)| *name).chain([LINEARIZABLE]);
        if let Some(meant) =
            near_miss(&word, names.chain(ISOLATION_LEVELS).chain(register_guarantee_names()))
        {
            return Err(format!(
                "`promises` has the invalid value `{word}`{}",
                did_you_mean(meant)
            ));
        }
        Err(format!(
            "`promises` is `{word}`, which is not a known consistency model; choose one of \
             {LINEARIZABLE}, {}; an isolation level may have the prefix `session-` or `strong-`; \
             for registers, choose any of {}; for queues and sets, choose one of {}; for feeds, \
             use {}",
            ISOLATION_LEVELS.join(", "),
            Vec::from_iter(register_guarantee_names()).join(", "),
            OBJECT_GUARANTEES.map(|(word, ..)| word).join(", "),
            FEED_RELAXATIONS.join(", ")
        ))
    }
}

impl JsonSchema for StoreGuarantee {
    fn schema_name() -> Cow<'static, str> {
        "Promise".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let strict = LEVEL_PREFIXES.iter().flat_map(|before| {
            ISOLATION_LEVELS.iter().map(move |level| format!("{before}{level}"))
        });
        let levels = ISOLATION_LEVELS.iter().chain([&TRANSITIVE]).map(|level| (*level).to_owned());
        let objects = OBJECT_GUARANTEES.iter().map(|(word, ..)| (*word).to_owned());
        let objects = objects.chain(FEED_RELAXATIONS[1..].iter().map(|word| (*word).to_owned()));
        let names: Vec<String> = std::iter::once(LINEARIZABLE.to_owned())
            .chain(levels)
            .chain(strict)
            .chain(objects)
            .collect();
        let each: Map<String, Value> = workload_names()
            .chain([FEED])
            .map(|name| (name.to_owned(), serde_json::json!({ "type": "string" })))
            .collect();
        let of_registers = Vec::from_iter(register_guarantee_names()).join("|");
        json_schema!({ "anyOf": [
            { "type": "string", "enum": names },
            { "type": "string", "pattern": format!("^(({of_registers})[ ,]*)+$") },
            {
                "type": "object", "properties": each, "additionalProperties": false,
                "minProperties": 1
            },
        ] })
    }
}

/// The time after which a lock expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct LockLease(u64);

impl LockLease {
    /// Returns the lease duration in milliseconds.
    pub(crate) fn as_ms(self) -> u64 {
        self.0
    }
}

impl TryFrom<String> for LockLease {
    type Error = String;

    fn try_from(text: String) -> Result<LockLease, String> {
        parse_time_ms(&text).map(LockLease).map_err(|why| format!("`lease` is `{text}`: {why}"))
    }
}

impl From<LockLease> for String {
    fn from(lease: LockLease) -> String {
        format!("{}ms", lease.0)
    }
}

impl JsonSchema for LockLease {
    fn schema_name() -> Cow<'static, str> {
        "Lease".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "pattern": "^[0-9]+(ms|s|m|h)?$" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guarantee_must_be_known_to_the_checker() {
        for word in ["si", "strong-ser", "session-si", "pl-2", "causal", "transitive"] {
            let promise = StoreGuarantee::try_from(word.to_owned());
            assert_eq!(promise, Ok(StoreGuarantee::Isolated(word.into())));
        }
        assert_eq!(
            StoreGuarantee::try_from("linearizable".to_owned()),
            Ok(StoreGuarantee::Linearizable)
        );
        let model = |word: &str, workload: &str| {
            StoreGuarantee::try_from(word.to_owned()).expect("it is a promise").model_of(workload)
        };
        assert_eq!(model("at-least-once", "queue"), Some(ModelChoice::TotalQueue));
        assert_eq!(model("in-order", "queue"), Some(ModelChoice::OrderedQueue));
        assert_eq!(model("linearizable", "queue"), Some(ModelChoice::UnorderedQueue));
        assert_eq!(model("durable", "set"), Some(ModelChoice::TolerantSet));
        assert_eq!(model("regular", "register"), ModelChoice::from_name("regular"));
        assert_eq!((model("regular", "set"), model("si", "set")), (None, None));
        for word in ["magic", "strong-transitive", "strong-strong-ser", "", "strong-"] {
            let refused =
                StoreGuarantee::try_from(word.to_owned()).expect_err("nobody knows this level");
            assert!(refused.contains(&format!("`{word}`")) && refused.contains("ser, si, rr"));
        }
        let typo = StoreGuarantee::try_from("SI".to_owned()).unwrap_err();
        assert!(typo.ends_with("did you mean `si`?"), "{typo}");
    }

    #[test]
    fn a_table_declares_workloads_and_their_guarantees() {
        let read = |text: &str| {
            let said: RawGuarantee =
                toml::from_str::<BTreeMap<String, String>>(text).map(RawGuarantee::Each).unwrap();
            StoreGuarantee::try_from(said)
        };
        let promise = read("queue = 'at-least-once'\nregister = 'linearizable'\nset = 'nothing'\nlist-append = 'si'").unwrap();
        assert_eq!(
            promise.workloads_in_table(),
            Some(vec!["register", "set", "list-append", "queue"])
        );
        assert_eq!(promise.model_of("queue"), Some(ModelChoice::TotalQueue));
        assert_eq!(promise.isolation_level_for("list-append"), Some("si"));
        assert_eq!(promise.name(), "si", "clients learn the level of transactions");
        let made =
            ["register", "set", "list-append", "lock"].map(|name| promise.has_guarantee_for(name));
        assert_eq!(made, [true, false, true, false]);
        for (wrong, said) in [
            ("que = 'in-order'", "unknown workload; choose one of register, counter"),
            ("queue = 'si'", "choose one of exactly-once, at-least-once, in-order, nothing"),
            ("bank = 'durable'", "`promises.bank` has the invalid value `durable`"),
            ("", "list at least one workload"),
        ] {
            let error = read(wrong).unwrap_err();
            assert!(error.contains(said), "{error}");
        }
        assert!(StoreGuarantee::Linearizable.has_guarantee_for("lock"), "one word is for all");
    }

    #[test]
    fn a_lease_is_a_time() {
        let lease = |text: &str| LockLease::try_from(text.to_owned());
        assert_eq!(lease("2s").map(LockLease::as_ms), Ok(2_000));
        assert_eq!(lease("2s").map(String::from), Ok("2000ms".to_owned()));
        assert!(lease("soon").unwrap_err().starts_with("`lease` is `soon`: "));
    }
}
