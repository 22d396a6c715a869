//! Separates the violations of a store from keys that it dropped by design, as a full cache does.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::value::RawValue;

use super::doubt::{Doubt, Recheck};
use crate::finding::{Rule, RuleFinding};
use crate::history::History;
use crate::history::mark::{HarnessEvent, KeyDropCause};
use crate::history::micro_operations::{MicroOpKind, parse_known_micro_ops};
use crate::history::operation::{
    MISMATCH, NEVER_NS, OpFunction, Operation, Outcome, SmallNameId, UNSPECIFIED_ERROR,
};
use crate::history::values::ValueId;
use crate::seconds::seconds;

/// The keys that the servers of a run dropped, including those of other users.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DroppedKeys {
    cause: KeyDropCause,
    keys: u64,
    /// No key was dropped before this time.
    since_ns: u64,
}

impl DroppedKeys {
    pub(super) fn from_history(history: &History) -> Option<DroppedKeys> {
        let reports = history.events().filter_map(|(_, event)| match *event {
            HarnessEvent::DroppedKeys { cause, keys, since_ns, .. } => {
                Some(DroppedKeys { cause, keys, since_ns })
            }
            _ => None,
        });
        reports.reduce(|all, next| DroppedKeys {
            cause: all.cause.max(next.cause),
            keys: all.keys.saturating_add(next.keys),
            since_ns: all.since_ns.min(next.since_ns),
        })
    }

    pub(super) fn describe(self) -> String {
        let (since, noun) = (seconds(self.since_ns), if self.keys == 1 { "key" } else { "keys" });
        match self.cause {
            KeyDropCause::Unobserved => "eviction cannot be ruled out, as `INFO` is refused".into(),
            KeyDropCause::UnloggedTables => {
                format!("a crash or a failover emptied the unlogged tables after {since}")
            }
            _ if self.keys == 0 => format!(
                "eviction after {since} cannot be ruled out, as a nearly full server lost its count"
            ),
            _ => format!("the server's eviction removed {} {noun} after {since}", self.keys),
        }
    }

    /// Returns a history that is valid if the store's only deviation was to drop whole keys.
    fn without_affected_observations(self, history: &History) -> History {
        let (mut rest, additions) = (history.clone(), Additions::from_history(history));
        let unspecified = SmallNameId::new(rest.error_kinds.intern(UNSPECIFIED_ERROR));
        for operation in &mut rest.operations {
            let is_lock = matches!(history.function(operation), "acquire" | "release");
            if self.cause == KeyDropCause::VolatileEviction && !is_lock {
                continue;
            }
            let is_late =
                operation.returned_ns.saturating_add(history.clock_error_ns()) >= self.since_ns;
            match history.values.pair(operation.argument) {
                // It may have found the key missing. Whatever it found, it wrote.
                Some((ValueId::NULL, new))
                    if is_late
                        && operation.f == OpFunction::Cas
                        && operation.outcome != Outcome::Fail =>
                {
                    (operation.f, operation.argument) = (OpFunction::Write, new);
                }
                _ if !additions.may_be_affected(history, operation, is_late) => {}
                _ if operation.outcome == Outcome::Fail => {
                    (operation.observed, operation.error_kind) = (ValueId::NONE, unspecified);
                }
                _ => *operation = operation.with_unknown_outcome(),
            }
        }
        rest
    }
}

impl Doubt for DroppedKeys {
    fn weaken(&self, history: &History) -> impl Iterator<Item = History> {
        std::iter::once(self.without_affected_observations(history))
    }

    fn explain(&self, withdrawn: &[&RuleFinding], _: &History, _: Recheck<'_>) -> RuleFinding {
        let message = format!("{}, so a missing key proves nothing", self.describe());
        let evidence = withdrawn.iter().map(|it| format!("if no key was dropped: {}", it.message));
        RuleFinding::unknown(Rule::DroppedKeys, message).with_evidence(evidence)
    }
}

/// An element that may have been added to a set or a list, or an increment of a counter.
struct Addition {
    element: String,
    invoked_ns: u64,
    returned_ns: u64,
}

/// The elements that clients added to each key, and those that they dequeued.
#[derive(Default)]
struct Additions {
    by_key: BTreeMap<String, Vec<Addition>>,
    dequeued: BTreeSet<String>,
}

fn parse_elements(json: &str) -> Option<BTreeSet<&str>> {
    let elements: Vec<&RawValue> = serde_json::from_str(json).ok()?;
    Some(elements.into_iter().map(RawValue::get).collect())
}

impl Additions {
    fn from_history(history: &History) -> Additions {
        let mut all = Additions::default();
        for operation in history.operations.iter().filter(|it| it.outcome != Outcome::Fail) {
            let Operation { invoked_ns, returned_ns, .. } = *operation;
            let mut add = |key: &str, element: &str| {
                let addition = Addition { element: element.into(), invoked_ns, returned_ns };
                all.by_key.entry(key.into()).or_default().push(addition);
            };
            let argument = history.value(operation.argument);
            match (history.function(operation), operation.observed()) {
                ("add", _) => add(history.key(operation).unwrap_or_default(), &argument),
                ("txn", _) => {
                    for [f, key, element] in parse_known_micro_ops(&argument).unwrap_or_default() {
                        if MicroOpKind::from_json(f) == Some(MicroOpKind::Append) {
                            add(key, element);
                        }
                    }
                }
                ("dequeue" | "drain", Some(taken)) => {
                    let taken = history.value(taken);
                    let elements = parse_elements(&taken).unwrap_or_else(|| [&*taken].into());
                    all.dequeued.extend(elements.into_iter().map(str::to_owned));
                }
                _ => {}
            }
        }
        all
    }

    /// `is_late` says whether keys may have been dropped before the operation completed.
    fn may_be_affected(&self, history: &History, operation: &Operation, is_late: bool) -> bool {
        let seen = operation.observed().map(|it| history.value(it));
        let is_incomplete = |key, value| self.may_be_incomplete(key, value, operation.returned_ns);
        match (history.function(operation), operation.outcome) {
            ("enqueue", Outcome::Ok) => {
                !self.dequeued.contains(&*history.value(operation.argument))
            }
            _ if !is_late => false,
            ("cas", Outcome::Fail) if history.error_kind(operation) == Some(MISMATCH) => {
                seen.is_none_or(|value| value == "null")
            }
            (_, Outcome::Fail | Outcome::Unknown) => false,
            ("write" | "cas" | "add" | "transfer" | "dequeue" | "drain", _) => false,
            ("read", _) => match (history.key(operation), seen.as_deref()) {
                (Some(key), Some(value)) => is_incomplete(key, value),
                // A dropped account of a bank starts again with its opening balance.
                _ => true,
            },
            ("txn", _) => seen.as_deref().and_then(parse_known_micro_ops).is_none_or(|steps| {
                steps.into_iter().any(|[f, key, value]| {
                    MicroOpKind::from_json(f) == Some(MicroOpKind::Read)
                        && is_incomplete(key, value)
                })
            }),
            _ => true,
        }
    }

    /// Returns whether a read of `key` may lack something because the key was dropped. A dropped
    /// key loses all of its elements, so an element that was added after one that the read shows
    /// cannot be missing for that reason.
    fn may_be_incomplete(&self, key: &str, value: &str, read_ns: u64) -> bool {
        let additions = self.by_key.get(key).into_iter().flatten();
        let earlier = additions.filter(|it| it.invoked_ns <= read_ns);
        let Some(shown) = parse_elements(value) else {
            let total: i128 = earlier.filter_map(|it| it.element.parse::<i128>().ok()).sum();
            return value == "null" || value.parse().is_ok_and(|it: i128| (0..total).contains(&it));
        };
        let (shown, missing): (Vec<_>, Vec<_>) =
            earlier.partition(|it| shown.contains(&*it.element));
        let first_ns = shown.iter().map(|it| it.returned_ns).min().unwrap_or(NEVER_NS);
        missing.iter().any(|it| it.invoked_ns <= first_ns)
    }
}
