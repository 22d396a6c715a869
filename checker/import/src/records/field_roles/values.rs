//! Proposes a field as the key, the process, a value, or an option of writes.

use rustc_hash::{FxHashMap, FxHashSet};
use squall_history::History;
use squall_history::micro_operations::parse_known_micro_ops;
use squall_history::operation::{KeyId, OpFunction, Operation, Outcome};
use squall_history::values::ValueId;

use super::super::columns::{FieldColumn, is_completed_read, written_value};

use super::super::mapping::FieldMapping;
use super::super::record::unquote;
use super::super::roles::{FieldRole, value_role_in_wrapper};
use super::RoleProposal;
use crate::text::ImportAmbiguities;

/// Parts of the names of fields that say which collection a key belongs to.
const KEY_PART_NAMES: [&str; 14] = [
    "table",
    "bucket",
    "namespace",
    "keyspace",
    "database",
    "db",
    "collection",
    "tenant",
    "column",
    "col",
    "family",
    "field",
    "attr",
    "partition",
];
/// So many reads that agree with a field suggest that it is part of the key.
const KEY_READS_MIN: usize = 3;
/// So many writes that name an earlier value suggest a condition, whatever the field's name.
const CONDITIONS_MIN: usize = 8;

/// The reads of values that only one key was given, if a field is part of the key.
#[derive(Default)]
struct KeyEvidence {
    n_from_own_key: usize,
    n_from_other_keys: usize,
}

impl<'h> FieldColumn<'h> {
    pub(super) fn as_key_or_process(
        &self,
        file: &ImportAmbiguities,
        mapping: &FieldMapping,
    ) -> Option<RoleProposal> {
        if self.history.keys.is_empty()
            && has_keyless_statements(self.history)
            && !self.is_metadata()
        {
            return Some(self.propose(FieldRole::Key));
        }
        let is_name = |values: &Option<[&str; 2]>| match values {
            Some([first, last]) => first == last && !matches!(*first, "true" | "false"),
            None => false,
        };
        if !self.values.iter().all(is_name) || self.count_distinct() == self.values.len() {
            return None;
        }

        if !(file.lacks_processes && self.is_named_like_client()) && self.could_be_key(file) {
            let unmapped = file.fields_with_role("key").filter(|name| !mapping.mentions(name));
            let parts = unmapped.chain([self.name.as_str()]);
            let items = parts.map(|name| format!("key={name}")).collect();
            return Some(RoleProposal { items, ..self.propose(FieldRole::Key) });
        }
        if file.lacks_processes && !self.is_metadata() {
            return Some(self.propose(FieldRole::Process));
        }
        None
    }

    fn could_be_key(&self, file: &ImportAmbiguities) -> bool {
        let history = self.history;
        let has_key = !history.keys.is_empty();
        // Transactions, transfers and `[key value]` tuples hold their keys in their values.
        if has_key && file.fields_with_role("key").next().is_none()
            || history.has_sql_transactions()
            || ["txn", "transfer"].iter().any(|it| history.functions.find(it).is_some())
        {
            return false;
        }
        let mut by_key: FxHashMap<Option<KeyId>, &str> = FxHashMap::default();
        let mut successes = self.present().filter(|(it, _)| it.outcome == Outcome::Ok);
        let is_status = self.name_contains(&["code", "status"])
            && successes
                .next()
                .is_some_and(|first| first.1 == "200" || successes.all(|it| it.1 == first.1));
        if is_status
            || self.present().all(|(it, value)| *by_key.entry(it.key).or_insert(value) == value)
        {
            return false;
        }
        // A lock's token is used by one holder. As a key, it would hide every second holder.
        if history.functions.find("acquire").is_some() && !self.is_shared_by_clients() {
            return false;
        }
        let evidence = self.key_evidence();
        // A store that mixes up its keys causes only a few reads of another key's value.
        let is_named = self.name_contains(&KEY_PART_NAMES);
        let own_reads_per_other = if is_named { 2 } else { 10 };
        if own_reads_per_other * evidence.n_from_other_keys > evidence.n_from_own_key {
            return false;
        }
        evidence.n_from_own_key >= KEY_READS_MIN && !self.is_metadata()
            || if has_key { is_named } else { !self.is_metadata() }
    }

    fn is_shared_by_clients(&self) -> bool {
        let mut users: FxHashMap<&str, u64> = FxHashMap::default();
        self.present().any(|(it, value)| *users.entry(value).or_insert(it.process) != it.process)
    }

    fn key_evidence(&self) -> KeyEvidence {
        let history = self.history;
        let mut written: FxHashMap<ValueId, Option<(Option<KeyId>, &str)>> = FxHashMap::default();
        for (operation, part) in self.present() {
            let key = Some((operation.key, part));
            // Every key is null at first, so reading null says nothing about another key's delete.
            if let Some(value) = written_value(history, operation).filter(|it| *it != ValueId::NULL)
            {
                let only = written.entry(value).or_insert(key);
                if *only != key {
                    *only = None;
                }
            }
        }
        // The reads of a counter return sums, which may equal some amount by chance.
        if history.functions.find("add").is_some() {
            return KeyEvidence::default();
        }
        let mut evidence = KeyEvidence::default();
        for (operation, part) in self.present().filter(|(it, _)| is_completed_read(history, it)) {
            match operation.observed().and_then(|seen| written.get(&seen)) {
                Some(Some(key)) if *key == (operation.key, part) => evidence.n_from_own_key += 1,
                Some(Some(_)) => evidence.n_from_other_keys += 1,
                _ => {}
            }
        }
        evidence
    }

    /// Considers the field as the argument or the result that operations lack.
    pub(super) fn as_value(&self, file: &ImportAmbiguities) -> Option<RoleProposal> {
        let is_on_reads = self.present().any(|(it, _)| is_completed_read(self.history, it));
        let is_named_like_result =
            value_role_in_wrapper(&self.name) == Some(Some(FieldRole::Result));
        let role = if self.is_metadata() {
            return None;
        } else if self.fills_empty_updates() {
            if is_on_reads { FieldRole::Value } else { FieldRole::Argument }
        } else if self.fills_empty_reads()
            || is_named_like_result && file.fields_with_role("result").next().is_none()
        {
            FieldRole::Result
        } else if self.holds_values_of_other_writes() {
            FieldRole::Expected
        } else {
            return None;
        };
        Some(self.propose(role))
    }

    /// Returns whether no write or increment has an argument, and all have this field.
    fn fills_empty_updates(&self) -> bool {
        let history = self.history;
        let operations = history.operations.iter().zip(&self.values);
        let is_step = |it: &Operation| {
            matches!(history.function(it), "inc" | "dec" | "increment" | "decrement")
        };
        let mut updates = operations
            .filter(|(it, _)| is_step(it) || written_value(history, it).is_some())
            .peekable();
        updates.peek().is_some()
            && updates.all(|(it, values)| match values {
                Some([_, json]) => {
                    it.argument == ValueId::NULL && (!is_step(it) || json.parse::<i64>().is_ok())
                }
                None => false,
            })
    }

    /// Returns whether all reads returned null, while this field has something that only they have,
    /// or that was written.
    fn fills_empty_reads(&self) -> bool {
        let history = self.history;
        let mut reads = history.operations.iter().filter(|it| is_completed_read(history, it));
        if reads.any(|it| it.observed().is_some_and(|seen| seen != ValueId::NULL)) {
            return false;
        }
        let written = history.operations.iter().filter_map(|it| written_value(history, it));
        let written = FxHashSet::from_iter(written.map(|value| history.value(value)));
        let (read, other): (Vec<_>, Vec<_>) =
            self.present().partition(|(it, _)| is_completed_read(history, it));
        let of_others = FxHashSet::from_iter(other.iter().map(|(_, json)| *json));
        let has_written_value =
            read.iter().any(|(_, json)| written.contains(*json) && !of_others.contains(json));
        !read.iter().all(|(_, json)| matches!(*json, "true" | "false"))
            && (has_written_value || other.is_empty())
    }

    fn holds_values_of_other_writes(&self) -> bool {
        let history = self.history;
        let written = |it: &Operation| Some((it.key, history.value(written_value(history, it)?)));
        let written: FxHashSet<_> = history.operations.iter().filter_map(written).collect();
        let is_other_value = |(write, json): (&Operation, &str)| {
            write.f == OpFunction::Write
                && history.value(write.argument) != json
                && written.contains(&(write.key, json.into()))
        };
        let is_named = self.name_contains(&[
            "prev", "old", "if", "expect", "when", "match", "cond", "from", "was", "cmp", "compare",
        ]);
        self.present().all(is_other_value) && (is_named || self.present().count() >= CONDITIONS_MIN)
    }

    /// Considers a field that only updates have as their expiry or condition.
    pub(super) fn as_write_option(&self, mapping: &FieldMapping) -> Option<RoleProposal> {
        let mut set = self.present().filter(|(_, json)| mapping.is_set(json));
        let may_expire = |it: &Operation| {
            matches!(self.history.function(it), "write" | "cas" | "acquire" | "enqueue")
        };
        if !set.clone().all(|(it, _)| may_expire(it)) {
            return None;
        }
        let is_on_writes =
            set.clone().all(|(it, _)| matches!(it.f, OpFunction::Write | OpFunction::Cas));
        let (_, first) = set.next()?;
        let words = format!("{} {}", self.plain_name(), unquote(first).to_lowercase());
        let says = |parts: &[&str]| parts.iter().any(|it| words.contains(it));
        if says(&["ttl", "expir", "lifetime", "maxage", "keep", "lease", "validfor", "evict"]) {
            // Without a unit, the key may expire at any time.
            Some(self.propose_meaning("lease", "an expiry"))
        } else if !is_on_writes {
            None
        } else if self
            .name_contains(&["etag", "match", "ifver", "ifrev", "expect", "base", "precond"])
        {
            Some(self.propose_meaning("if_match", "a condition"))
        } else if says(&["nx", "absent", "create", "new", "notexist", "missing", "insert"])
            && set.all(|(_, json)| json == first)
        {
            Some(self.propose_meaning("if_absent", "a condition"))
        } else if says(&["xx", "exist", "present", "updateonly"]) {
            Some(self.propose_meaning("if_present", "a condition"))
        } else {
            None
        }
    }
}

/// Returns whether the first transaction was put together from rows without a key.
fn has_keyless_statements(history: &History) -> bool {
    let Some(first) = history.operations.first() else { return false };
    let text = history.value(first.argument);
    parse_known_micro_ops(&text).is_some_and(|steps| steps.iter().any(|[_, key, _]| *key == "\"\""))
}
