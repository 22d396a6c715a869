//! Normalises operations on a key range or a list of keys.
//!
//! Each becomes a transaction, so it must take effect atomically. A range covers every key in it
//! that appears anywhere in the history: a scan has read null from each key that it did not return.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use super::entries::{KeyValuePairs, json_array_items};
use super::{FieldTerms, Normalizer, OperationField, SHOWN_CHARS_MAX, format_micro_op};
use crate::escape::printable;
use crate::formats::FieldMapping;
use crate::history::History;
use crate::history::error::{HistoryReadError, ReadErrorKind};
use crate::history::operation::{Operation, Outcome};
use crate::history::vocabulary::{VocabularyTerm, same_name};

/// Limit on the total number of generated micro-operations, about a gigabyte of memory.
const MICRO_OPS_MAX: usize = 20_000_000;

/// The action that an operation performs on each of its keys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BatchAccess {
    Read,
    Write,
    Delete,
}

/// Function names that denote multi-key operations.
const BATCH_FUNCTIONS: [(BatchAccess, &[&str]); 3] = [
    (BatchAccess::Read, &["scan", "range", "list", "get_range", "mget", "multi_get", "batch_get"]),
    (BatchAccess::Write, &["mset", "mput", "multi_put", "batch_put"]),
    (BatchAccess::Delete, &["delete_range", "multi_delete", "batch_delete"]),
];

fn batch_access(name: &str) -> Option<BatchAccess> {
    let has_name = |names: &[&str]| names.iter().any(|known| same_name(known, name));
    BATCH_FUNCTIONS.into_iter().find(|(_, names)| has_name(names)).map(|(access, _)| access)
}

/// Returns whether a function name denotes a multi-key operation, such as `scan` or `mset`.
pub(super) fn is_batch(name: &str) -> bool {
    batch_access(name).is_some()
}

/// Returns whether a function name denotes a multi-key read, such as `scan` or `mget`.
pub(in crate::formats) fn is_batch_read(name: &str) -> bool {
    batch_access(name) == Some(BatchAccess::Read)
}

/// Returns whether any field or function of the file may denote several keys.
pub(super) fn may_have_multi_key_operations(
    history: &History,
    fields: &FieldTerms,
    mapping: &FieldMapping,
) -> bool {
    fields.has_any(&[
        VocabularyTerm::RangeEnd,
        VocabularyTerm::RangeLast,
        VocabularyTerm::Prefix,
        VocabularyTerm::Keys,
    ]) || fields.table.names().any(|name| mapping.is_key(name))
        || history.functions.iter().any(is_batch)
}

/// A range of keys, bounded by an end key, a prefix or both.
struct KeyRange {
    start: String,
    prefix: Option<String>,
    /// The upper bound, and whether it is inclusive.
    end: Option<(String, bool)>,
    /// Whether keys are compared as integers, not byte by byte.
    is_numeric: bool,
}

impl KeyRange {
    fn compare(&self, one: &str, other: &str) -> Ordering {
        match (one.parse::<i128>(), other.parse::<i128>()) {
            (Ok(one), Ok(other)) if self.is_numeric => one.cmp(&other),
            _ => one.cmp(other),
        }
    }

    fn contains(&self, key: &str) -> bool {
        let is_before_end = |(end, is_included): &(String, bool)| {
            self.compare(key, end).is_lt() || (*is_included && key == end)
        };
        self.compare(&self.start, key).is_le()
            && self.prefix.as_ref().is_none_or(|prefix| key.starts_with(prefix))
            && self.end.as_ref().is_none_or(is_before_end)
    }
}

impl<'a> Normalizer<'a> {
    pub(super) fn key_access(&self, operation: &Operation) -> Option<BatchAccess> {
        match self.history.function(operation) {
            "read" => Some(BatchAccess::Read),
            "write" => Some(BatchAccess::Write),
            "delete" => Some(BatchAccess::Delete),
            other => batch_access(other),
        }
    }

    pub(super) fn range_field(
        &self,
        operation: &Operation,
    ) -> Option<(VocabularyTerm, OperationField<'a>)> {
        let is_bound =
            |field: &OperationField<'_>| !matches!(field.json, "null" | "false" | "\"\"");
        let field = |term| Some((term, self.fields.get(operation, term).filter(is_bound)?));
        let is_write = self.key_access(operation) == Some(BatchAccess::Write);
        let terms = [VocabularyTerm::RangeEnd, VocabularyTerm::RangeLast, VocabularyTerm::Prefix];
        terms.into_iter().find_map(field).filter(|_| !is_write)
    }

    /// Returns the field that lists an operation's keys, unless the list is a single composite key.
    pub(super) fn key_list_field(&self, operation: &Operation) -> Option<OperationField<'a>> {
        let mapping = self.context.mapping;
        let mut fields = self.fields.table.operation_fields(operation);
        let (name, json) = fields.find(|(name, json)| {
            let term = self.fields.terms.get(*name);
            json.starts_with('[')
                && (term == Some(&VocabularyTerm::Keys) || term.is_none() && mapping.is_key(name))
        })?;
        let is_certain =
            self.fields.terms.contains_key(name) || is_batch(self.history.function(operation));
        (is_certain || self.lists_may_be_several_keys).then_some(OperationField { name, json })
    }

    /// Returns whether every read and write whose key is a list has one value per list item.
    pub(super) fn do_key_lists_match_values(&self) -> bool {
        let matches = |operation: &Operation| {
            let mut fields = self.fields.table.operation_fields(operation);
            let is_list = |(name, json): &(&str, &str)| {
                json.starts_with('[') && self.context.mapping.is_key(name)
            };
            let Some((_, keys)) = fields.find(is_list) else { return true };
            let value = match (self.key_access(operation), operation.outcome) {
                (Some(BatchAccess::Write), _) => operation.argument,
                (Some(BatchAccess::Read), Outcome::Ok) => operation.observed,
                _ => return true,
            };
            let values = self.history.value(value);
            json_array_items(&values).map(|values| values.len())
                == json_array_items(keys).map(|keys| keys.len())
        };
        self.history.operations.iter().all(matches)
    }

    pub(super) fn covers_several_keys(&self, operation: &Operation) -> bool {
        self.may_have_ranges
            && (is_batch(self.history.function(operation))
                || self.range_field(operation).is_some()
                || self.key_list_field(operation).is_some())
    }

    pub(super) fn apply_ranges(&mut self) -> Result<(), HistoryReadError> {
        if !self.may_have_ranges {
            return Ok(());
        }
        let (mut ranges, mut single_keys) = (Vec::new(), BTreeSet::new());
        for (index, operation) in self.history.operations.iter().enumerate() {
            if self.covers_several_keys(operation) {
                ranges.push(index);
            } else {
                single_keys.extend(operation.key);
            }
        }
        let single_keys =
            single_keys.into_iter().filter_map(|key| self.history.keys.get(key.index()));
        let single_keys: BTreeSet<String> = single_keys.map(str::to_owned).collect();
        self.detect_ambiguous_key_lists(&ranges, &single_keys);
        let entries: Vec<Option<KeyValuePairs>> = ranges
            .iter()
            .map(|&index| self.key_value_pairs(&self.history.operations[index]))
            .collect();
        let mut all_keys = single_keys;
        all_keys.extend(entries.iter().flatten().flatten().map(|(key, _)| key.clone()));
        let mut n_steps = 0;
        for (index, entries) in ranges.into_iter().zip(entries) {
            let mut operation = self.history.operations[index];
            let range = self.range_field(&operation);
            let field =
                range.or_else(|| Some((VocabularyTerm::Keys, self.key_list_field(&operation)?)));
            let (Some(access), Some(mut entries)) = (self.key_access(&operation), entries) else {
                field
                    .into_iter()
                    .for_each(|(term, it)| self.report_unchecked(&operation, it, term));
                continue;
            };
            if let Some((term, field)) = range {
                let range = self.parse_range(&operation, term, field, &all_keys);
                self.add_missing_keys(&operation, &range, &all_keys, &mut entries);
            }
            n_steps += entries.len();
            if n_steps > MICRO_OPS_MAX {
                let kind =
                    ReadErrorKind::TooMany { what: "keys in ranges", limit: MICRO_OPS_MAX as u64 };
                let line = operation.invoke_line();
                return Err(HistoryReadError { line, column: None, operation: None, kind });
            }
            let name =
                field.map_or(self.history.function(&operation), |(_, it)| it.name).to_owned();
            self.mark_applied(&name);
            self.history.annotations_mut().multi_key_field.get_or_insert(name);
            let origin =
                format!("a `{}`", printable(self.history.function(&operation), SHOWN_CHARS_MAX));
            self.history.annotations_mut().record_origin(&operation, origin);
            self.record_delete_count(&operation, access);
            let f = if access == BatchAccess::Read { "r" } else { "w" };
            let completed: Vec<String> =
                entries.iter().map(|(key, value)| format_micro_op(f, key, value)).collect();
            let unread = entries.iter().map(|(key, _)| format_micro_op(f, key, "null"));
            let invoked =
                if access == BatchAccess::Read { unread.collect() } else { completed.clone() };
            self.make_transaction(&mut operation, &invoked, &completed)?;
            self.history.operations[index] = operation;
        }
        Ok(())
    }

    /// Records an ambiguity if a list such as `["users", 7]` may be one composite key. It is
    /// certainly several keys if one of its items also occurs as a key by itself.
    fn detect_ambiguous_key_lists(&self, ranges: &[usize], single_keys: &BTreeSet<String>) {
        let operations = ranges.iter().map(|&index| &self.history.operations[index]);
        let operations = operations.filter(|operation| !is_batch(self.history.function(operation)));
        let lists = operations.filter_map(|operation| self.key_list_field(operation));
        let lists: Vec<OperationField<'_>> =
            lists.filter(|it| !self.fields.terms.contains_key(it.name)).collect();
        let mut keys = lists.iter().flat_map(|list| json_array_items(list.json)).flatten();
        if !keys.any(|key| single_keys.contains(&self.key_name(key)))
            && let Some(OperationField { name, .. }) = lists.first()
        {
            self.record_ambiguity(format!("keys={name}"), format!("one_key={name}"));
        }
    }

    /// Stores the number of keys that a delete removed as an annotation, since micro-operations
    /// cannot express it.
    fn record_delete_count(&mut self, operation: &Operation, access: BatchAccess) {
        let result = operation.observed().filter(|result| result.integer().is_some());
        let field =
            self.fields.get(operation, VocabularyTerm::Deleted).filter(|it| it.json != "null");
        let count =
            field.and_then(|it| it.json.parse().ok()).or(result.and_then(|it| it.integer()));
        if let Some(count) = count.filter(|_| access == BatchAccess::Delete)
            && self.context.mapping.name_for_term(VocabularyTerm::Ack).is_none()
            && operation.outcome == Outcome::Ok
        {
            let name = field.map_or("result", |field| field.name);
            self.mark_applied(name);
            self.history.annotations_mut().metadata_mut(operation, name).n_removed = Some(count);
        }
    }

    fn parse_range(
        &mut self,
        operation: &Operation,
        term: VocabularyTerm,
        field: OperationField<'_>,
        all_keys: &BTreeSet<String>,
    ) -> KeyRange {
        let start = self
            .use_field(operation, VocabularyTerm::RangeStart)
            .filter(|start| start.json != "null");
        let key = self.history.key(operation).unwrap_or_default().to_owned();
        let start = start.map_or(key, |start| self.key_name(start.json));
        let bound = self.key_name(field.json);
        // Only etcd's `range_end` is known to be exclusive.
        let is_certain = same_name(field.name, "range_end") || self.is_user_mapped(field.name);
        if term == VocabularyTerm::RangeEnd && !is_certain && all_keys.contains(&bound) {
            self.record_ambiguity(
                format!("range_end={}", field.name),
                format!("range_last={}", field.name),
            );
        }
        let prefix =
            self.use_field(operation, VocabularyTerm::Prefix).filter(|prefix| prefix.is_set());
        let prefix =
            prefix.map(|it| if it.json == "true" { start.clone() } else { self.key_name(it.json) });
        KeyRange {
            is_numeric: field.json.parse::<i128>().is_ok(),
            // In etcd, a zero byte means no upper bound.
            end: (term != VocabularyTerm::Prefix && bound != "\0")
                .then_some((bound, term == VocabularyTerm::RangeLast)),
            start,
            prefix,
        }
    }

    /// Adds a null entry for each key in the range that the operation did not return. A read that
    /// reached its limit covers only the keys between those returned, since it may have run in
    /// either direction.
    fn add_missing_keys(
        &mut self,
        operation: &Operation,
        range: &KeyRange,
        all_keys: &BTreeSet<String>,
        entries: &mut KeyValuePairs,
    ) {
        let limit = self
            .use_field(operation, VocabularyTerm::Limit)
            .and_then(|it| it.json.parse::<usize>().ok());
        let is_cut = limit.is_some_and(|limit| limit > 0 && entries.len() >= limit);
        let returned: BTreeSet<String> = entries.iter().map(|(key, _)| key.clone()).collect();
        let is_ascending =
            entries.len() > 1 && entries.is_sorted_by(|a, b| range.compare(&a.0, &b.0).is_lt());
        let is_covered = |key: &str| {
            let has = |order: Ordering| returned.iter().any(|it| range.compare(it, key) == order);
            !is_cut || (has(Ordering::Greater) && (is_ascending || has(Ordering::Less)))
        };
        // A returned key outside the range is also read as null, since the scan must not return it.
        let outside = returned.iter().filter(|key| !range.contains(key));
        let missing = all_keys.iter().filter(|key| range.contains(key) && !returned.contains(*key));
        let missing = missing.filter(|key| is_covered(key));
        entries.extend(missing.chain(outside).map(|key| (key.clone(), "null".to_owned())));
    }
}
