//! Finds the committed writes that a final value lacks, and that no other write can have replaced.

use std::collections::{BTreeMap, BTreeSet};

use super::forbids_lost_updates;
use super::readings::{KeyReadings, VALUE_CHARS_MAX, elements};
use crate::escape::printable;
use crate::finding::{Rule, RuleFinding, ViolationClass};
use crate::history::History;
use crate::history::micro_operations::{MicroOpKind, parse_known_micro_ops};
use crate::history::operation::Outcome;
use crate::seconds::seconds;
use crate::transactions::IsolationLevel;

/// A write of a transaction that did not fail, or an addition to a set.
pub(super) struct KeyWrite {
    /// The position of its operation in the history.
    index: usize,
    kind: MicroOpKind,
    value: String,
}

/// Whether a write that another one may have replaced is a loss.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LostUpdates {
    Count,
    /// Any write that ended after the missing one began may have replaced it.
    Allow,
    /// Only a write that overlapped the missing one may have replaced it.
    AllowConcurrent,
}

impl LostUpdates {
    pub(super) fn at_level(level: IsolationLevel) -> LostUpdates {
        if forbids_lost_updates(level) { LostUpdates::Count } else { LostUpdates::Allow }
    }
}

/// The writes of one workload by key.
pub(super) struct CommittedWrites<'a> {
    history: &'a History,
    by_key: BTreeMap<String, Vec<KeyWrite>>,
    /// The operations of which some last reading shows a write, with that write's key.
    shown: BTreeMap<usize, String>,
}

impl<'a> CommittedWrites<'a> {
    pub(super) fn new(history: &'a History, finals: &[KeyReadings<'_>]) -> CommittedWrites<'a> {
        let mut by_key: BTreeMap<String, Vec<KeyWrite>> = BTreeMap::new();
        for (index, operation) in history.operations.iter().enumerate() {
            let argument = history.value(operation.argument);
            let steps = match history.function(operation) {
                _ if operation.outcome == Outcome::Fail => continue,
                "txn" => parse_known_micro_ops(&argument).unwrap_or_default(),
                "add" => {
                    vec![["\"append\"", history.key(operation).unwrap_or_default(), &argument]]
                }
                _ => continue,
            };
            for [f, key, value] in steps {
                let Some(kind) = MicroOpKind::from_json(f).filter(|it| *it != MicroOpKind::Read)
                else {
                    continue;
                };
                let value = if kind == MicroOpKind::Delete { "null" } else { value }.to_owned();
                by_key.entry(key.trim_matches('"').to_owned()).or_default().push(KeyWrite {
                    index,
                    kind,
                    value,
                });
            }
        }
        let mut shown = BTreeMap::new();
        for key in finals {
            let values =
                key.last().flat_map(|it| elements(&it.value).unwrap_or_else(|| vec![&it.value]));
            let mut writers: BTreeMap<&str, Vec<usize>> =
                values.map(|it| (it, Vec::new())).collect();
            for write in by_key.get(&key.name).into_iter().flatten().filter(|it| it.value != "null")
            {
                writers.get_mut(&*write.value).into_iter().for_each(|it| it.push(write.index));
            }
            shown.extend(
                writers
                    .into_values()
                    .filter(|it| it.len() == 1)
                    .map(|it| (it[0], key.name.clone())),
            );
        }
        CommittedWrites { history, by_key, shown }
    }

    /// Returns the writes of committed operations that the final `value` of `key` should reflect, and
    /// does not. A write replaces only those that began before it ended.
    pub(super) fn missing_from(&self, key: &str, value: &str) -> Vec<&KeyWrite> {
        let writes = self.by_key.get(key).map_or(&[][..], Vec::as_slice);
        let operation = |write: &KeyWrite| &self.history.operations[write.index];
        let committed = writes.iter().filter(|it| {
            operation(it).outcome == Outcome::Ok || self.shown.contains_key(&it.index)
        });
        if writes.iter().all(|it| it.kind == MicroOpKind::Append) {
            let Some(present) = elements(if value == "null" { "[]" } else { value }) else {
                return Vec::new();
            };
            let present = BTreeSet::from_iter(present);
            return committed.filter(|it| !present.contains(&*it.value)).collect();
        }
        let sources = writes.iter().filter(|it| it.value == value);
        let ended_ns = sources.map(|it| operation(it).returned_ns().unwrap_or(u64::MAX)).max();
        let is_register =
            writes.iter().all(|it| matches!(it.kind, MicroOpKind::Write | MicroOpKind::Delete));
        // Other rules report a value that nobody wrote.
        if !is_register || ended_ns.is_none() && value != "null" {
            return Vec::new();
        }
        let ended_ns = ended_ns.map(|it| it.saturating_add(self.history.clock_error_ns()));
        committed.filter(|it| Some(operation(it).invoked_ns) > ended_ns).collect()
    }

    /// Returns those of the missing writes that no lost update explains: `value` was in place
    /// before they began, or is null.
    fn missing_without_replacement(&self, key: &str, value: &str) -> Vec<&KeyWrite> {
        let writes = self.by_key.get(key).map_or(&[][..], Vec::as_slice);
        let present = BTreeSet::from_iter(elements(value).unwrap_or_default());
        let operation = |write: &KeyWrite| &self.history.operations[write.index];
        let appends = writes.iter().filter(|it| present.contains(&*it.value));
        let ended_ns = appends.map(|it| operation(it).returned_ns().unwrap_or(u64::MAX)).max();
        let ended_ns = ended_ns.map(|it| it.saturating_add(self.history.clock_error_ns()));
        let mut missing = self.missing_from(key, value);
        missing.retain(|it| Some(operation(it).invoked_ns) > ended_ns);
        missing
    }

    /// Returns those of the missing writes that no other write of the key overlapped.
    fn missing_without_rival(&self, key: &str, value: &str) -> Vec<&KeyWrite> {
        let writes = self.by_key.get(key).map_or(&[][..], Vec::as_slice);
        let error_ns = self.history.clock_error_ns();
        let precedes = |first: &KeyWrite, second: &KeyWrite| {
            let ended_ns = self.history.operations[first.index].returned_ns();
            let began_ns = self.history.operations[second.index].invoked_ns;
            ended_ns.is_some_and(|ns| ns.saturating_add(error_ns) < began_ns)
        };
        let mut missing = self.missing_from(key, value);
        missing.retain(|own| {
            writes.iter().all(|it| it.index == own.index || precedes(it, own) || precedes(own, it))
        });
        missing
    }

    /// Reports the transactions that the last readings of `keys` lack on every node, entirely or in part.
    pub(super) fn find_losses<'k>(
        &self,
        keys: impl Iterator<Item = &'k KeyReadings<'k>>,
        lost_updates: LostUpdates,
    ) -> Vec<RuleFinding> {
        let mut lost: BTreeMap<usize, (&KeyWrite, &KeyReadings<'_>)> = BTreeMap::new();
        for key in keys {
            let missing = key.last().map(|it| match lost_updates {
                LostUpdates::Count => self.missing_from(&key.name, &it.value),
                LostUpdates::Allow => self.missing_without_replacement(&key.name, &it.value),
                LostUpdates::AllowConcurrent => self.missing_without_rival(&key.name, &it.value),
            });
            let common = missing.reduce(|mut all, own| {
                let own = BTreeSet::from_iter(own.iter().map(|it| it.index));
                all.retain(|it| own.contains(&it.index));
                all
            });
            lost.extend(common.into_iter().flatten().map(|it| (it.index, (it, key))));
        }
        let (partial, whole): (Vec<_>, Vec<_>) =
            lost.into_values().partition(|it| self.shown.contains_key(&it.0.index));
        let classes = [
            (Rule::Durability, "the writes of", "acknowledged ", whole),
            (Rule::Atomicity, "a part of", "", partial),
        ];
        let findings = classes.into_iter().filter_map(|(rule, extent, adjective, all)| {
            let (write, key) = all.first()?;
            let ending = if all.len() == 1 { "" } else { "s" };
            let message = format!(
                "the last reads of every node lack {extent} {} {adjective}transaction{ending}",
                all.len()
            );
            let reads = key.last().map(|it| it.describe(self.history));
            let finding = RuleFinding::violation(rule, ViolationClass::Safety, message);
            Some(finding.with_evidence([self.describe(write, &key.name)]).with_evidence(reads))
        });
        findings.collect()
    }

    fn describe(&self, write: &KeyWrite, key: &str) -> String {
        let operation = &self.history.operations[write.index];
        let verb = if write.kind == MicroOpKind::Append { "appended" } else { "wrote" };
        let committed = match self.shown.get(&write.index) {
            Some(other) => format!("its write to `{}` shows", printable(other, VALUE_CHARS_MAX)),
            None => format!("was acknowledged at {}", seconds(operation.returned_ns)),
        };
        format!(
            "the transaction on line {} {verb} {} to `{}`, and {committed}",
            operation.invoke_line(),
            printable(&write.value, VALUE_CHARS_MAX),
            printable(key, VALUE_CHARS_MAX)
        )
    }
}
