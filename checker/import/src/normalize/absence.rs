//! Interprets how reads and deletes report whether a key existed: 404, `NoSuchKey`, `found: false`,
//! or the result of a delete.

use rustc_hash::FxHashSet;
use squall_history::escape::printable;
use squall_history::models::ModelValue;
use squall_history::operation::{KeyId, OpFunction, Operation, Outcome};
use squall_history::values::ValueId;
use squall_history::vocabulary::FieldMeaning;

use super::{Normalizer, RESULT, SHOWN_CHARS_MAX, classify_response_text};
use crate::interpret::is_acknowledgement;
use crate::records::json_to_name;

/// The meaning of the values that deletes return.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DeleteResultKind {
    /// The result only acknowledges the delete.
    Acknowledgements,
    /// The result is `true` or 1 if the key existed.
    Flags,
    /// The result is the removed value.
    OldValues,
}

impl Normalizer<'_> {
    /// Rewrites each read or delete that got a "key not found" response as a successful read that
    /// observed the key to be missing. Such a dequeue found its queue empty.
    pub(super) fn normalize_not_found_results(&mut self) {
        let written = self.written_values();
        let only_reads_set_found = self.do_only_reads_set_found();
        for index in 0..self.history.operations.len() {
            let mut operation = self.history.operations[index];
            let is_dequeue = self.history.function(&operation) == "dequeue";
            let is_read = is_dequeue || matches!(self.history.function(&operation), "read" | "get");
            if !(is_read || self.is_delete(&operation)) {
                continue;
            }
            // For a range or a list of keys, "not found" does not refer to a single key.
            if self.is_multi_key_operation(&operation) {
                continue;
            }
            if self.is_key_not_found_response(
                &operation,
                &written,
                is_read || !only_reads_set_found,
            ) && self.try_set_ok_or_fail(&mut operation, Outcome::Ok)
            {
                let origin = if is_dequeue {
                    "a `dequeue` that found nothing"
                } else if is_read {
                    "a read that found no key"
                } else {
                    "a `delete` that found no key"
                };
                self.history.annotations_mut().record_origin(&operation, origin);
                operation.f = if is_read { operation.f } else { OpFunction::Read };
                (operation.argument, operation.observed) = (ValueId::NULL, self.absent_value());
                operation.error_kind = None;
                self.history.operations[index] = operation;
            }
        }
    }

    /// A Go struct has `Found: false` in every operation that does not set the field.
    fn do_only_reads_set_found(&self) -> bool {
        if !self.fields.has_any_meaning(&[FieldMeaning::Found]) {
            return false;
        }
        let operations = self.history.operations.iter();
        let updates = operations
            .filter(|it| !matches!(self.history.function(it), "read" | "get" | "dequeue"));
        let mut flags = updates
            .filter_map(|it| Some((it, self.fields.find_by_meaning(it, FieldMeaning::Found)?)));
        flags.clone().any(|(it, flag)| !self.is_delete(it) && flag.json == "false")
            && flags.all(|(_, flag)| !flag.has_non_default_value())
    }

    fn is_key_not_found_response(
        &mut self,
        operation: &Operation,
        written_values: &FxHashSet<(Option<KeyId>, ValueId)>,
        sets_found: bool,
    ) -> bool {
        if let Some((FieldMeaning::Absent, _)) = self.classify_status_or_error(operation) {
            return true;
        }
        let found =
            self.find_field_and_mark_used(operation, FieldMeaning::Found).map(|field| field.json);
        if operation.outcome != Outcome::Ok {
            return false;
        }
        // Some clients return the status instead of the value.
        let result =
            operation.observed().filter(|it| !written_values.contains(&(operation.key, *it)));
        let text = result.map(|result| self.history.value(result)).unwrap_or_default();
        let is_status = text.starts_with('"')
            && matches!(
                classify_response_text(&json_to_name(&text), self.context.mapping),
                Some((FieldMeaning::Absent, _))
            );
        // The user may also name a number, `""` or `{}`.
        let is_named = !self.is_delete(operation)
            && self.context.mapping.meaning_of(&text) == Some(FieldMeaning::Absent);
        is_status || is_named || sets_found && matches!(found, Some("false" | "0"))
    }

    /// Records what the result of each successful delete reveals about the key before the delete.
    /// For example, `true` shows that the key existed.
    pub(super) fn interpret_delete_results(&mut self) {
        let is_done = |operation: &Operation| {
            operation.outcome == Outcome::Ok
                && self.is_delete(operation)
                && !self.is_multi_key_operation(operation)
        };
        let operations = self.history.operations.iter().enumerate();
        let deletes: Vec<usize> = operations.filter(|(_, it)| is_done(it)).map(|it| it.0).collect();
        if deletes.is_empty() || !self.is_key_value {
            return;
        }
        let results: Vec<(usize, Option<ValueId>)> =
            deletes.iter().map(|&index| (index, self.returned_value_of_delete(index))).collect();
        let reading = self.infer_delete_result_kind(&results);
        for (index, result) in results {
            let mut operation = self.history.operations[index];
            let text = result.map(|result| self.history.value(result).into_owned());
            let is_found = self
                .fields
                .find_by_meaning(&operation, FieldMeaning::Found)
                .is_some_and(|it| it.has_non_default_value());
            let absent = self.absent_value();
            if let Some(text) =
                text.as_ref().filter(|_| reading != DeleteResultKind::Acknowledgements)
            {
                let origin =
                    format!("a `delete` that returned {}", printable(text, SHOWN_CHARS_MAX));
                self.history.annotations_mut().record_origin(&operation, origin);
            }
            match (reading, text.as_deref(), result) {
                // The delete's condition failed; the `conditions` module interprets that.
                (_, Some("false" | "0"), _) if self.has_condition(&operation) => {
                    operation.observed = result.unwrap_or(operation.observed);
                }
                (DeleteResultKind::Flags, Some("false" | "0"), _)
                | (DeleteResultKind::OldValues, None, _) => {
                    (operation.f, operation.observed) = (OpFunction::Read, absent);
                }
                (DeleteResultKind::OldValues, _, Some(old)) => {
                    operation.f = OpFunction::Cas;
                    operation.argument = self.history.values.intern_pair(old, absent);
                    operation.observed = operation.argument;
                    self.history.annotations_mut().has_converted_conditional_write = true;
                }
                _ if is_found || (reading == DeleteResultKind::Flags && result.is_some()) => {
                    self.history
                        .annotations_mut()
                        .metadata_mut(&operation, RESULT)
                        .requires_presence = true;
                }
                _ => {}
            }
            self.history.operations[index] = operation;
        }
    }

    /// Returns the value that the delete at `index` returned. Returns `None` if that value says
    /// nothing about the key: it is null, a plain `"OK"`, or a copy of the argument.
    fn returned_value_of_delete(&mut self, index: usize) -> Option<ValueId> {
        let operation = self.history.operations[index];
        let field = self
            .find_field_and_mark_used(&operation, FieldMeaning::Deleted)
            .filter(|field| field.json != "null");
        if let Some(field) = field {
            return self.history.values.intern(field.json).ok();
        }
        let result =
            operation.observed().filter(|it| ![ValueId::NULL, operation.argument].contains(it))?;
        let text = self.history.value(result).into_owned();
        if text.starts_with('{') {
            let members: serde_json::Map<String, serde_json::Value> =
                serde_json::from_str(&text).ok()?;
            let is_result_field = |name: &str| {
                matches!(
                    FieldMeaning::from_field(name),
                    Some(FieldMeaning::Deleted | FieldMeaning::Found)
                )
            };
            if let Some((_, flag)) = members.iter().find(|(name, _)| is_result_field(name)) {
                return self.history.values.intern(&flag.to_string()).ok();
            }
        }
        let is_word =
            is_acknowledgement(&text) || text == "\"\"" || text.eq_ignore_ascii_case("\"deleted\"");
        (text == "true" || !is_word).then_some(result)
    }

    fn infer_delete_result_kind(&self, results: &[(usize, Option<ValueId>)]) -> DeleteResultKind {
        let history = &*self.history;
        let results: Vec<(&Operation, ValueId)> = results
            .iter()
            .filter_map(|&(index, it)| Some((&history.operations[index], it?)))
            .collect();
        if results.is_empty() || self.context.mapping.name_with_meaning(FieldMeaning::Ack).is_some()
        {
            return DeleteResultKind::Acknowledgements;
        }
        let all =
            |texts: &[&str]| results.iter().all(|(_, it)| texts.contains(&&*history.value(*it)));
        let is_named = self.context.mapping.name_with_meaning(FieldMeaning::Deleted).is_some()
            || self.fields.find_by_meaning(results[0].0, FieldMeaning::Deleted).is_some();
        let written = self.written_values();
        let are_written = results.iter().all(|(it, value)| written.contains(&(it.key, *value)));
        let is_scalar =
            |(_, it): &(&Operation, ValueId)| !history.value(*it).starts_with(['{', '[']);
        let (reading, is_certain) = if all(&["true", "false", "0", "1"]) {
            // If every request returns the same `true`, 1 or 0, the result may be only an
            // acknowledgement.
            let first = results[0].1;
            let acknowledges = |operation: &Operation| {
                operation.f == OpFunction::Write
                    && operation.argument != first
                    && operation.observed() == Some(first)
            };
            let is_constant = results.iter().all(|(_, result)| *result == first);
            let is_refusal = ModelValue::from_id(history, first).integer() == Some(0);
            let is_doubtful =
                is_constant && (is_refusal || history.operations.iter().any(acknowledges));
            (DeleteResultKind::Flags, !is_doubtful)
        } else if are_written || results.iter().all(is_scalar) {
            // Small integers may be revisions that happen to equal written values.
            let is_number = results.iter().any(|(_, result)| result.integer().is_some());
            (DeleteResultKind::OldValues, are_written && !is_number)
        } else {
            return DeleteResultKind::Acknowledgements;
        };
        if !(is_certain || is_named) {
            self.record_ambiguity(format!("deleted={RESULT}"), format!("ack={RESULT}"));
        }
        reading
    }

    /// Returns every key-value pair that some operation tried to write.
    pub(super) fn written_values(&self) -> FxHashSet<(Option<KeyId>, ValueId)> {
        let written = |operation: &Operation| match operation.f {
            OpFunction::Write => Some((operation.key, operation.argument)),
            OpFunction::Cas => {
                Some((operation.key, self.history.values.pair(operation.argument)?.1))
            }
            _ => None,
        };
        self.history.operations.iter().filter_map(written).collect()
    }
}
