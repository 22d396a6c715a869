//! Normalises operations on a key range or a list of keys.
//!
//! Each becomes a transaction, so it must take effect atomically. A range covers every key in it
//! that appears anywhere in the history: a scan has read null from each key that it did not return.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use squall_history::History;
use squall_history::error::{HistoryReadError, ReadErrorKind};
use squall_history::escape::printable;
use squall_history::operation::{Operation, Outcome};
use squall_history::vocabulary::{FieldMeaning, same_name};

use super::entries::{KeyValuePairs, json_array_items};
use super::key_range::{KeyRange, SortedKeys};
use super::{Normalizer, OperationField, RecognizedFields, SHOWN_CHARS_MAX, format_micro_op};
use crate::FieldMapping;

/// Limit on the total number of generated micro-operations, about a gigabyte of memory.
const MICRO_OPS_MAX: usize = 20_000_000;

/// The action that an operation performs on each of its keys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyAccessKind {
    Read,
    Write,
    Delete,
}

/// Function names that denote multi-key operations.
const BATCH_FUNCTIONS: [(KeyAccessKind, &[&str]); 3] = [
    (
        KeyAccessKind::Read,
        &["scan", "range", "list", "get_range", "mget", "multi_get", "batch_get"],
    ),
    (KeyAccessKind::Write, &["mset", "mput", "multi_put", "batch_put"]),
    (KeyAccessKind::Delete, &["delete_range", "multi_delete", "batch_delete"]),
];

fn multi_key_access_kind(function_name: &str) -> Option<KeyAccessKind> {
    let has_name = |names: &[&str]| names.iter().any(|known| same_name(known, function_name));
    BATCH_FUNCTIONS.into_iter().find(|(_, names)| has_name(names)).map(|(access, _)| access)
}

/// Returns whether a function name denotes a multi-key operation, such as `scan` or `mset`.
pub(super) fn is_multi_key_function(name: &str) -> bool {
    multi_key_access_kind(name).is_some()
}

/// Returns whether a function name denotes a multi-key read, such as `scan` or `mget`.
pub(crate) fn is_batch_read(name: &str) -> bool {
    multi_key_access_kind(name) == Some(KeyAccessKind::Read)
}

/// Returns whether any field or function of the file may denote several keys.
pub(super) fn may_contain_multi_key_operations(
    history: &History,
    fields: &RecognizedFields,
    mapping: &FieldMapping,
) -> bool {
    fields.has_any_meaning(&[
        FieldMeaning::RangeEnd,
        FieldMeaning::RangeLast,
        FieldMeaning::Prefix,
        FieldMeaning::Keys,
    ]) || fields.table.names().any(|name| mapping.is_key_field(name))
        || history.functions.iter().any(is_multi_key_function)
}

fn check_n_steps(n_steps: usize, operation: &Operation) -> Result<(), HistoryReadError> {
    if n_steps <= MICRO_OPS_MAX {
        return Ok(());
    }
    let kind = ReadErrorKind::TooMany { what: "keys in ranges", limit: MICRO_OPS_MAX as u64 };
    Err(HistoryReadError { line: operation.invoke_line(), column: None, operation: None, kind })
}

impl<'a> Normalizer<'a> {
    pub(super) fn access_kind(&self, operation: &Operation) -> Option<KeyAccessKind> {
        match self.history.function(operation) {
            "read" => Some(KeyAccessKind::Read),
            "write" => Some(KeyAccessKind::Write),
            "delete" => Some(KeyAccessKind::Delete),
            other => multi_key_access_kind(other),
        }
    }

    pub(super) fn find_range_bound_field(
        &self,
        operation: &Operation,
    ) -> Option<(FieldMeaning, OperationField<'a>)> {
        let is_bound =
            |field: &OperationField<'_>| !matches!(field.json, "null" | "false" | "\"\"");
        let field =
            |term| Some((term, self.fields.find_by_meaning(operation, term).filter(is_bound)?));
        let is_write = self.access_kind(operation) == Some(KeyAccessKind::Write);
        let terms = [FieldMeaning::RangeEnd, FieldMeaning::RangeLast, FieldMeaning::Prefix];
        terms.into_iter().find_map(field).filter(|_| !is_write)
    }

    /// Returns the field that lists the keys of a multi-key operation. Returns `None` if there is
    /// no such field, or if its list is really one composite key, such as `["users", 7]`.
    pub(super) fn key_list_field(&self, operation: &Operation) -> Option<OperationField<'a>> {
        let mapping = self.context.mapping;
        let mut fields = self.fields.table.operation_fields(operation);
        let (name, json) = fields.find(|(name, json)| {
            let term = self.fields.meanings.get(*name);
            json.starts_with('[')
                && (term == Some(&FieldMeaning::Keys)
                    || term.is_none() && mapping.is_key_field(name))
        })?;
        let is_certain = self.fields.meanings.contains_key(name)
            || is_multi_key_function(self.history.function(operation));
        (is_certain || self.lists_may_be_several_keys).then_some(OperationField { name, json })
    }

    /// Returns whether key lists and value lists have the same length in all writes and successful
    /// reads, as in keys `["a", "b"]` with values `[1, 2]`.
    pub(super) fn key_lists_match_value_lists(&self) -> bool {
        let matches = |operation: &Operation| {
            let mut fields = self.fields.table.operation_fields(operation);
            let is_list = |(name, json): &(&str, &str)| {
                json.starts_with('[') && self.context.mapping.is_key_field(name)
            };
            let Some((_, keys)) = fields.find(is_list) else { return true };
            let value = match (self.access_kind(operation), operation.outcome) {
                (Some(KeyAccessKind::Write), _) => operation.argument,
                (Some(KeyAccessKind::Read), Outcome::Ok) => operation.observed,
                _ => return true,
            };
            let values = self.history.value(value);
            json_array_items(&values).map(|values| values.len())
                == json_array_items(keys).map(|keys| keys.len())
        };
        self.history.operations.iter().all(matches)
    }

    pub(super) fn is_multi_key_operation(&self, operation: &Operation) -> bool {
        self.may_have_ranges
            && (is_multi_key_function(self.history.function(operation))
                || self.find_range_bound_field(operation).is_some()
                || self.key_list_field(operation).is_some())
    }

    pub(super) fn convert_multi_key_operations_to_txns(&mut self) -> Result<(), HistoryReadError> {
        if !self.may_have_ranges {
            return Ok(());
        }
        let (mut ranges, mut single_keys) = (Vec::new(), BTreeSet::new());
        for (index, operation) in self.history.operations.iter().enumerate() {
            if self.is_multi_key_operation(operation) {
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
            .map(|&index| self.multi_key_entries(&self.history.operations[index]))
            .collect();
        let mut all_keys = single_keys;
        all_keys.extend(entries.iter().flatten().flatten().map(|(key, _)| key.clone()));
        let sorted_keys = SortedKeys::new(&all_keys);
        if ranges.len().saturating_mul(all_keys.len()) > MICRO_OPS_MAX {
            self.check_size_of_ranges(&ranges, &all_keys, &sorted_keys)?;
        }
        let mut n_steps = 0;
        for (index, entries) in ranges.into_iter().zip(entries) {
            let mut operation = self.history.operations[index];
            let range = self.find_range_bound_field(&operation);
            let field =
                range.or_else(|| Some((FieldMeaning::Keys, self.key_list_field(&operation)?)));
            let (Some(access), Some(mut entries)) = (self.access_kind(&operation), entries) else {
                field
                    .into_iter()
                    .for_each(|(term, it)| self.report_uncheckable_field(&operation, it, term));
                continue;
            };
            if let Some((term, field)) = range {
                let range = self.parse_key_range(&operation, term, field, &all_keys);
                self.add_nulls_for_absent_keys(&operation, &range, &sorted_keys, &mut entries);
            }
            n_steps += entries.len();
            check_n_steps(n_steps, &operation)?;
            let name =
                field.map_or(self.history.function(&operation), |(_, it)| it.name).to_owned();
            self.mark_field_used(&name);
            self.history.annotations_mut().multi_key_field.get_or_insert(name);
            let origin =
                format!("a `{}`", printable(self.history.function(&operation), SHOWN_CHARS_MAX));
            self.history.annotations_mut().record_origin(&operation, origin);
            self.record_n_deleted_keys(&operation, access);
            let f = if access == KeyAccessKind::Read { "r" } else { "w" };
            let completed: Vec<String> =
                entries.iter().map(|(key, value)| format_micro_op(f, key, value)).collect();
            let unread = entries.iter().map(|(key, _)| format_micro_op(f, key, "null"));
            let invoked =
                if access == KeyAccessKind::Read { unread.collect() } else { completed.clone() };
            self.convert_to_transaction(&mut operation, &invoked, &completed)?;
            self.history.operations[index] = operation;
        }
        Ok(())
    }

    /// Refuses ranges with too many keys before any is expanded. One with a limit may cover fewer.
    fn check_size_of_ranges(
        &mut self,
        indices: &[usize],
        all_keys: &BTreeSet<String>,
        sorted_keys: &SortedKeys<'_>,
    ) -> Result<(), HistoryReadError> {
        let mut n_steps = 0;
        for index in indices {
            let operation = self.history.operations[*index];
            if operation.outcome == Outcome::Ok
                && self.fields.find_by_meaning(&operation, FieldMeaning::Limit).is_none()
                && let Some((term, field)) = self.find_range_bound_field(&operation)
            {
                n_steps += sorted_keys
                    .within(&self.parse_key_range(&operation, term, field, all_keys))
                    .len();
                check_n_steps(n_steps, &operation)?;
            }
        }
        Ok(())
    }

    /// Records an ambiguity if a list such as `["users", 7]` could be one composite key or two
    /// separate keys. There is no ambiguity if `"users"` or `7` also occurs alone as a key: the
    /// list then means separate keys.
    fn detect_ambiguous_key_lists(
        &self,
        multi_key_indices: &[usize],
        single_keys: &BTreeSet<String>,
    ) {
        let operations = multi_key_indices.iter().map(|&index| &self.history.operations[index]);
        let operations =
            operations.filter(|operation| !is_multi_key_function(self.history.function(operation)));
        let lists = operations.filter_map(|operation| self.key_list_field(operation));
        let lists: Vec<OperationField<'_>> =
            lists.filter(|it| !self.fields.meanings.contains_key(it.name)).collect();
        let mut keys = lists.iter().flat_map(|list| json_array_items(list.json)).flatten();
        if !keys.any(|key| single_keys.contains(&self.key_name(key)))
            && let Some(OperationField { name, .. }) = lists.first()
        {
            self.record_ambiguity(format!("keys={name}"), format!("one_key={name}"));
        }
    }

    /// Annotates a delete operation with the number of keys that it removed. The count would
    /// otherwise be lost when the delete is converted to a transaction.
    fn record_n_deleted_keys(&mut self, operation: &Operation, access: KeyAccessKind) {
        let result = operation.observed().filter(|result| result.integer().is_some());
        let field = self
            .fields
            .find_by_meaning(operation, FieldMeaning::Deleted)
            .filter(|it| it.json != "null");
        let count =
            field.and_then(|it| it.json.parse().ok()).or(result.and_then(|it| it.integer()));
        if let Some(count) = count.filter(|_| access == KeyAccessKind::Delete)
            && self.context.mapping.name_with_meaning(FieldMeaning::Ack).is_none()
            && operation.outcome == Outcome::Ok
        {
            let name = field.map_or("result", |field| field.name);
            self.mark_field_used(name);
            self.history.annotations_mut().metadata_mut(operation, name).n_removed = Some(count);
        }
    }

    fn parse_key_range(
        &mut self,
        operation: &Operation,
        bound_kind: FieldMeaning,
        bound_field: OperationField<'_>,
        all_keys: &BTreeSet<String>,
    ) -> KeyRange {
        let start = self
            .find_field_and_mark_used(operation, FieldMeaning::RangeStart)
            .filter(|start| start.json != "null");
        let key = self.history.key(operation).unwrap_or_default().to_owned();
        let start = start.map_or(key, |start| self.key_name(start.json));
        let bound = self.key_name(bound_field.json);
        // Only etcd's `range_end` is known to be exclusive.
        let is_certain = same_name(bound_field.name, "range_end")
            || self.is_defined_by_fields_option(bound_field.name);
        if bound_kind == FieldMeaning::RangeEnd && !is_certain && all_keys.contains(&bound) {
            self.record_ambiguity(
                format!("range_end={}", bound_field.name),
                format!("range_last={}", bound_field.name),
            );
        }
        let prefix = self
            .find_field_and_mark_used(operation, FieldMeaning::Prefix)
            .filter(|prefix| prefix.has_non_default_value());
        let prefix =
            prefix.map(|it| if it.json == "true" { start.clone() } else { self.key_name(it.json) });
        KeyRange {
            is_numeric: bound_field.json.parse::<i128>().is_ok(),
            // In etcd, a zero byte means no upper bound.
            end: (bound_kind != FieldMeaning::Prefix && bound != "\0")
                .then_some((bound, bound_kind == FieldMeaning::RangeLast)),
            start,
            prefix,
        }
    }

    /// Adds a null to `entries` for each key in `range` that the operation did not return.
    ///
    /// If a scan stopped at its result limit, keys beyond the returned ones may still exist, so
    /// they get no null. That applies at both ends unless the scan is known to be ascending.
    fn add_nulls_for_absent_keys(
        &mut self,
        operation: &Operation,
        range: &KeyRange,
        all_keys: &SortedKeys<'_>,
        entries: &mut KeyValuePairs,
    ) {
        let limit = self
            .find_field_and_mark_used(operation, FieldMeaning::Limit)
            .and_then(|it| it.json.parse::<usize>().ok());
        let is_cut = limit.is_some_and(|limit| limit > 0 && entries.len() >= limit);
        let returned: BTreeSet<String> = entries.iter().map(|(key, _)| key.clone()).collect();
        let is_ascending = entries.len() > 1
            && entries.is_sorted_by(|a, b| range.compare_keys(&a.0, &b.0).is_lt());
        let is_covered = |key: &str| {
            let has =
                |order: Ordering| returned.iter().any(|it| range.compare_keys(it, key) == order);
            !is_cut || (has(Ordering::Greater) && (is_ascending || has(Ordering::Less)))
        };
        // A returned key outside the range is also read as null, since the scan must not return it.
        let outside = returned.iter().map(String::as_str).filter(|key| !range.contains(key));
        let missing = all_keys.within(range).into_iter().filter(|key| !returned.contains(*key));
        let missing = missing.filter(|key| is_covered(key));
        entries.extend(missing.chain(outside).map(|key| (key.to_owned(), "null".to_owned())));
    }
}
