//! Normalises conditional writes and deletes. A condition on the value becomes a compare-and-set. A
//! condition on the key's existence or ETag becomes a
//! [`KeyMetadata`](squall_history::annotations::KeyMetadata).

use std::sync::Arc;

use rustc_hash::{FxHashMap, FxHashSet};
use squall_history::annotations::UnsupportedField;
use squall_history::error::HistoryReadError;
use squall_history::escape::printable;
use squall_history::operation::{
    KeyId, MISMATCH, OpFunction, Operation, Outcome, UNSPECIFIED_ERROR,
};
use squall_history::values::ValueId;
use squall_history::vocabulary::{FieldMeaning, same_name};

use super::{Normalizer, OperationField, SHOWN_CHARS_MAX, is_status_or_error_field};
use crate::interpret::is_acknowledgement;
use crate::records::{is_read_only_function, is_request_wrapper, json_to_name, looks_like_absence};

const CONDITIONS: [FieldMeaning; 5] = [
    FieldMeaning::Expected,
    FieldMeaning::IfMatch,
    FieldMeaning::IfVersion,
    FieldMeaning::IfAbsent,
    FieldMeaning::IfPresent,
];

/// Facts about the whole history that are needed to interpret its conditional writes, such as which
/// field holds ETags.
struct ConditionalWriteContext<'a> {
    /// The field in which the store returns ETags or versions.
    tag_field: Option<&'a str>,
    tags: FxHashSet<(Option<KeyId>, Arc<str>)>,
    values: FxHashSet<(Option<KeyId>, ValueId)>,
    /// Whether any write in the history returns a success message such as `"OK"`. If so, a
    /// conditional write that returns null may have been rejected, as with Redis's `SET NX`, so its
    /// outcome is unknown.
    writes_return_ok: bool,
    /// Whether a write whose expected value is null is unconditional. This is assumed if reads have
    /// the same null field, because a read cannot be conditional.
    null_means_no_condition: bool,
}

/// Returns the field's ETag without HTTP's quotes and `W/` prefix.
fn parse_etag(field: OperationField<'_>) -> Arc<str> {
    let text = json_to_name(field.json);
    text.strip_prefix("W/").unwrap_or(&text).trim_matches('"').into()
}

fn is_blank(field: &OperationField<'_>) -> bool {
    matches!(field.json, "null" | "\"\"")
}

impl<'a> Normalizer<'a> {
    pub(super) fn has_condition(&self, operation: &Operation) -> bool {
        self.first_condition(operation).is_some()
    }

    /// Returns the operation's first condition, if it has any.
    fn first_condition(&self, operation: &Operation) -> Option<(FieldMeaning, OperationField<'a>)> {
        CONDITIONS.into_iter().find_map(|term| {
            let field = self.fields.find_by_meaning(operation, term)?;
            let is_flag = matches!(term, FieldMeaning::IfAbsent | FieldMeaning::IfPresent);
            (if is_flag { field.has_non_default_value() } else { !is_blank(&field) })
                .then_some((term, field))
        })
    }

    /// Reports that Squall cannot check the condition of this write or delete, if it has one.
    /// Failed operations are not reported.
    pub(super) fn report_uncheckable_condition(&mut self, operation: &Operation) {
        if let Some((term, field)) = self.first_condition(operation)
            && operation.outcome != Outcome::Fail
            && !is_read_only_function(self.history.function(operation))
        {
            self.report_uncheckable_field(operation, field, term);
        }
    }

    pub(super) fn apply_conditions(&mut self) -> Result<(), HistoryReadError> {
        self.detect_ambiguous_version_field();
        self.report_tag_with_two_values();
        if !self.fields.has_any_meaning(&CONDITIONS) {
            return Ok(());
        }
        let facts = self.analyze_conditional_writes();
        for index in 0..self.history.operations.len() {
            let mut operation = self.history.operations[index];
            let is_single = !self.is_multi_key_operation(&operation);
            if is_single {
                self.record_returned_etag(&operation, &facts);
            }
            if is_single && self.is_key_mutation(&operation) {
                self.normalize_conditional_write(&mut operation, &facts)?;
                self.history.operations[index] = operation;
            } else {
                self.report_uncheckable_condition(&operation);
            }
        }
        Ok(())
    }

    /// Detects a field called `version` whose meaning is unclear, and records both interpretations.
    ///
    /// Usually the field holds the version that the store returned. But if a write has version 0,
    /// or two writes of a key have the same version, it may hold the version that the write
    /// expected.
    fn detect_ambiguous_version_field(&self) {
        let terms = &self.fields.meanings;
        let has_other =
            self.fields.has_any_meaning(&[FieldMeaning::IfMatch, FieldMeaning::IfVersion]);
        let is_unmapped = |name: &&String| {
            let inner = name.rsplit_once('.').filter(|it| is_request_wrapper(it.0));
            same_name(inner.map_or(name, |it| it.1), "version")
                && !self.is_defined_by_fields_option(name)
        };
        let Some(name) = terms.keys().filter(is_unmapped).min().filter(|_| !has_other) else {
            return;
        };
        let operations = &self.history.operations;
        let changes =
            operations.iter().filter(|it| self.is_key_mutation(it) && it.outcome == Outcome::Ok);
        let version =
            |operation: &Operation| self.fields.find_by_name(operation, name).map(|it| it.json);
        let versions: Vec<_> = changes.map(|change| (change.key, version(change))).collect();
        let mut seen = FxHashSet::default();
        // A delete may restart the count, and a constant is the version of something other than the
        // key.
        let has_repeats = versions.iter().any(|it| it.1.is_some() && !seen.insert(it))
            && versions.iter().any(|(_, version)| *version != versions[0].1)
            && !operations.iter().any(|operation| self.is_delete(operation));
        if has_repeats || versions.iter().any(|(_, version)| *version == Some("0")) {
            // A returned version does not repeat, and is not in the request.
            let other = if has_repeats || name.contains('.') { "ignore" } else { "tag" };
            self.record_ambiguity(format!("if_version={name}"), format!("{other}={name}"));
        }
    }

    /// Reports the field that the user named as the tag if one tag of a key has two values. No model
    /// checks that. Keys that are deleted or expire are exempt, because their versions may restart.
    fn report_tag_with_two_values(&mut self) {
        let Some(name) = self.context.mapping.name_with_meaning(FieldMeaning::Tag) else { return };
        let history = &*self.history;
        let is_gone = |it: &&Operation| {
            let expiries = [FieldMeaning::Ttl, FieldMeaning::TtlMs, FieldMeaning::Lease];
            self.is_delete(it)
                || expiries.iter().any(|term| self.fields.find_by_meaning(it, *term).is_some())
        };
        let exempt: FxHashSet<_> =
            history.operations.iter().filter(is_gone).map(|it| it.key).collect();
        let mut first = FxHashMap::default();
        let reason = history.operations.iter().filter(|it| !exempt.contains(&it.key)).find_map(|it| {
            let tag = self.returned_etag(it, name)?;
            let value = match it.f {
                OpFunction::Read => it.observed()?,
                OpFunction::Cas => history.values.pair(it.argument).map_or(it.argument, |pair| pair.1),
                _ => it.argument,
            };
            let (value, line) = (json_to_name(&history.value(value)), it.complete_line()?);
            let (other, before) = first.entry((it.key, tag.clone())).or_insert((value.clone(), line));
            let [name, tag] = [name, &tag].map(|it| printable(it, SHOWN_CHARS_MAX));
            (*other != value).then(|| {
                format!("lines {before} and {line} show two values of one key with the same `{name}`, {tag}")
            })
        });
        if let Some(reason) = reason {
            let (name, may_hide_violation) = (name.to_owned(), true);
            let field = UnsupportedField {
                name,
                reason,
                may_hide_violation,
                may_cause_false_positive: false,
            };
            self.history.annotations_mut().record_unsupported_field(field);
        }
    }

    fn analyze_conditional_writes(&self) -> ConditionalWriteContext<'a> {
        let (fields, operations) = (self.fields, &self.history.operations);
        let required = |operation: &Operation| {
            let field = fields
                .find_by_meaning(operation, FieldMeaning::IfMatch)
                .or(fields.find_by_meaning(operation, FieldMeaning::IfVersion));
            Some((operation.key, parse_etag(field.filter(|it| !is_blank(it))?)))
        };
        let required: FxHashSet<_> = operations.iter().filter_map(required).collect();
        let tags_in = |name: &str| -> FxHashSet<(Option<KeyId>, Arc<str>)> {
            operations
                .iter()
                .filter_map(|it| Some((it.key, self.returned_etag(it, name)?)))
                .collect()
        };
        // A store may return several version numbers. The tag is the one that conditions refer to.
        let is_tag = |name: &&str| {
            matches!(fields.meanings.get(*name), Some(FieldMeaning::Tag | FieldMeaning::IfVersion))
        };
        let candidates = fields.table.names().filter(is_tag).map(|name| (name, tags_in(name)));
        let score = |(name, tags): &(&str, FxHashSet<_>)| {
            (
                fields.meanings.get(*name) == Some(&FieldMeaning::Tag)
                    && self.is_defined_by_fields_option(name),
                tags.intersection(&required).count(),
            )
        };
        let is_wanted = |it: &(&str, FxHashSet<_>)| {
            !required.is_empty()
                && (self.is_defined_by_fields_option(it.0)
                    || same_name(it.0, "etag")
                    || score(it).1 > 0)
        };
        let (tag_field, tags) = candidates.filter(is_wanted).max_by_key(score).unzip();
        let is_acknowledged = |operation: &Operation| {
            let result = operation.observed().filter(|result| *result != operation.argument);
            result.is_some_and(|result| is_acknowledgement(&self.history.value(result)))
        };
        let reads_null = |operation: &Operation| {
            operation.f == OpFunction::Read
                && fields
                    .find_by_meaning(operation, FieldMeaning::Expected)
                    .as_ref()
                    .is_some_and(is_blank)
        };
        ConditionalWriteContext {
            tag_field,
            tags: tags.unwrap_or_default(),
            values: self.written_values(),
            writes_return_ok: operations
                .iter()
                .any(|it| it.f == OpFunction::Write && is_acknowledged(it)),
            null_means_no_condition: operations.iter().any(reads_null),
        }
    }

    /// Returns the ETag or version that the store returned in the field `field_name`.
    ///
    /// Returns `None` if a write merely echoes the ETag of its own condition, such as `If-Match`.
    fn returned_etag(&self, operation: &Operation, field_name: &str) -> Option<Arc<str>> {
        let has_value = match operation.f {
            OpFunction::Read => operation.observed() != Some(ValueId::NULL),
            OpFunction::Write | OpFunction::Cas => true,
            OpFunction::Other(_) => false,
        };
        let field =
            self.fields.find_by_name(operation, field_name).filter(|field| !is_blank(field))?;
        if !has_value || operation.outcome != Outcome::Ok {
            return None;
        }
        let tag = parse_etag(field);
        // Where versions count the writes, no value has the version 0. Go writes it for a missing one.
        if &*tag == "0" && self.fields.has_any_meaning(&[FieldMeaning::IfVersion]) {
            return None;
        }
        let required = [FieldMeaning::IfMatch, FieldMeaning::IfVersion]
            .map(|it| self.fields.find_by_meaning(operation, it));
        let is_echo = required.into_iter().flatten().any(|it| parse_etag(it) == tag);
        (operation.f == OpFunction::Read || !is_echo).then_some(tag)
    }

    fn record_returned_etag(
        &mut self,
        operation: &Operation,
        context: &ConditionalWriteContext<'_>,
    ) {
        let Some(name) = context.tag_field else { return };
        self.mark_field_used(name);
        if let Some(tag) = self.returned_etag(operation, name) {
            self.history.annotations_mut().metadata_mut(operation, name).tag = Some(tag);
        }
    }

    fn normalize_conditional_write(
        &mut self,
        operation: &mut Operation,
        context: &ConditionalWriteContext<'_>,
    ) -> Result<(), HistoryReadError> {
        let absent = self.absent_value();
        let mut expected = self.value_required_by_condition(operation, context)?;
        let mut is_conditional = expected.is_some();
        if let Some(field) = self
            .find_field_and_mark_used(operation, FieldMeaning::IfAbsent)
            .filter(|field| field.has_non_default_value())
        {
            // `If-None-Match` with an ETag forbids only that one version.
            if same_name(field.name, "if_none_match")
                && !matches!(field.json, "\"*\"" | "true" | "1")
            {
                self.report_uncheckable_field(operation, field, FieldMeaning::IfAbsent);
            } else {
                (expected, is_conditional) = (Some(absent), true);
            }
        }
        if let Some(field) = self
            .find_field_and_mark_used(operation, FieldMeaning::IfPresent)
            .filter(|field| field.has_non_default_value())
        {
            self.history.annotations_mut().metadata_mut(operation, field.name).requires_presence =
                true;
            is_conditional = true;
        }
        for term in [FieldMeaning::IfMatch, FieldMeaning::IfVersion] {
            if let Some(field) =
                self.find_field_and_mark_used(operation, term).filter(|field| !is_blank(field))
            {
                expected =
                    self.normalize_etag_condition(operation, term, field, context)?.or(expected);
                is_conditional = true;
            }
        }
        if !is_conditional {
            return Ok(());
        }
        let status = self.classify_status_or_error(operation).map(|(meaning, _)| meaning);
        self.set_conditional_write_outcome(operation, context);
        let is_pair = self.history.values.pair(operation.argument).is_some();
        if let Some(expected) = expected.filter(|_| operation.f != OpFunction::Cas || !is_pair) {
            let new = if self.is_delete(operation) { absent } else { operation.argument };
            let origin = if self.is_delete(operation) { "a `delete`" } else { "a write" };
            if operation.f != OpFunction::Cas {
                self.history.annotations_mut().record_origin(operation, origin);
            }
            operation.f = OpFunction::Cas;
            operation.argument = self.history.values.intern_pair(expected, new);
            self.history.annotations_mut().has_converted_conditional_write = true;
            if status == Some(FieldMeaning::Absent) && expected != absent {
                self.mark_failed_on_missing_key(operation);
            }
        }
        if operation.outcome == Outcome::Ok {
            operation.observed = operation.argument;
        }
        Ok(())
    }

    /// Returns the value that a conditional write or delete expects the key to hold, if any.
    ///
    /// A null can mean "the key must be absent" or "no condition". If neither the file nor
    /// `--fields` decides this, both interpretations are recorded.
    fn value_required_by_condition(
        &mut self,
        operation: &Operation,
        context: &ConditionalWriteContext<'_>,
    ) -> Result<Option<ValueId>, HistoryReadError> {
        let Some(field) = self.find_field_and_mark_used(operation, FieldMeaning::Expected) else {
            return Ok(None);
        };
        if !is_blank(&field) {
            return self.intern(field.json, operation).map(Some);
        }
        let mapping = self.context.mapping;
        if mapping.meaning_of("null") != Some(FieldMeaning::Absent) {
            if mapping.name_with_meaning(FieldMeaning::NoCondition).is_some()
                || context.null_means_no_condition
            {
                return Ok(None);
            }
            self.record_ambiguity("absent=null".to_owned(), "no_condition=null".to_owned());
        }
        Ok(Some(self.absent_value()))
    }

    /// Interprets a condition on a key's ETag or version, such as `If-Match`. Returns the expected
    /// value if the condition amounts to a compare-and-set. Otherwise stores the condition in the
    /// history's annotations for the checker.
    fn normalize_etag_condition(
        &mut self,
        operation: &Operation,
        meaning: FieldMeaning,
        field: OperationField<'_>,
        context: &ConditionalWriteContext<'_>,
    ) -> Result<Option<ValueId>, HistoryReadError> {
        let tag = parse_etag(field);
        let is_known = context.tags.contains(&(operation.key, tag.clone()));
        let is_counter = meaning == FieldMeaning::IfVersion;
        let value = self.intern(field.json, operation)?;
        let next = tag.parse::<u64>().ok().and_then(|version| version.checked_add(1));
        let is_delete = self.is_delete(operation);
        let annotations = self.history.annotations_mut();
        if let Some(next) = next.filter(|_| is_counter && !is_delete) {
            let detail = annotations.metadata_mut(operation, field.name);
            detail.tag.get_or_insert_with(|| next.to_string().into());
        }
        match &*tag {
            "*" => annotations.metadata_mut(operation, field.name).requires_presence = true,
            // In ZooKeeper, -1 matches any version.
            "-1" if !is_known => {}
            "0" if is_counter || !is_known => return Ok(Some(self.absent_value())),
            _ if !is_known
                && !is_counter
                && value.integer().is_none()
                && context.values.contains(&(operation.key, value)) =>
            {
                return Ok(Some(value));
            }
            _ => {
                annotations.metadata_mut(operation, field.name).requires_tag = Some(tag);
                if !is_known && !is_counter && operation.outcome == Outcome::Ok {
                    annotations.record_unsupported_field(explain_unknown_etag(
                        operation,
                        field,
                        next.is_some(),
                    ));
                }
            }
        }
        Ok(None)
    }

    /// Sets the outcome of a conditional write or delete from its response. Only an explicit
    /// "condition failed" is taken as evidence of the key's state, because `false` alone may have
    /// other causes.
    fn set_conditional_write_outcome(
        &mut self,
        operation: &mut Operation,
        context: &ConditionalWriteContext<'_>,
    ) {
        let result = operation.observed().filter(|_| operation.outcome == Outcome::Ok);
        let result = result.filter(|result| *result != operation.argument);
        let text = result.map(|result| self.history.value(result).into_owned());
        let in_result = text.as_deref().filter(|text| text.starts_with('"')).map(json_to_name);
        let in_result = in_result.and_then(|word| FieldMeaning::from_response_text(&word));
        let mut fields = self.fields.table.operation_fields(operation);
        let lacks_status = operation.outcome == Outcome::Ok
            && fields.any(|(name, json)| {
                json == "null"
                    && is_status_or_error_field(name, &self.fields.table, self.context.mapping)
            });
        drop(fields);
        // An absent key fails every condition except "if absent".
        let needs_key = self
            .fields
            .find_by_meaning(operation, FieldMeaning::IfAbsent)
            .is_none_or(|it| !it.has_non_default_value());
        match (
            self.classify_status_or_error(operation).map(|(term, _)| term).or(in_result),
            text.as_deref(),
        ) {
            (Some(FieldMeaning::Mismatch), _) => self.mark_failed(operation, MISMATCH),
            (Some(FieldMeaning::Absent), _) if needs_key => {
                self.mark_failed(operation, UNSPECIFIED_ERROR)
            }
            (_, Some("false")) => self.mark_failed(operation, UNSPECIFIED_ERROR),
            // Redis answers a refused `SET NX` with nil and a refused `SETNX` with 0. Other stores
            // return the same on success, so the outcome is unknown.
            (_, Some(text @ ("0" | "null"))) if text == "0" || context.writes_return_ok => {
                *operation = operation.with_unknown_outcome();
            }
            (_, Some(text))
                if text.contains(char::is_alphabetic)
                    && text != "null"
                    && looks_like_absence(text) =>
            {
                *operation = operation.with_unknown_outcome();
            }
            _ if lacks_status => *operation = operation.with_unknown_outcome(),
            _ if operation.outcome == Outcome::Fail && operation.error_kind.is_none() => {
                self.mark_failed(operation, UNSPECIFIED_ERROR);
            }
            _ => {}
        }
    }
}

/// Builds the explanation for a conditional write that cannot be checked: it succeeded, but no
/// operation ever returned the ETag or version that it required.
fn explain_unknown_etag(
    operation: &Operation,
    field: OperationField<'_>,
    is_numeric_version: bool,
) -> UnsupportedField {
    let name = printable(field.name, SHOWN_CHARS_MAX);
    let remedy = match is_numeric_version {
        true => format!(
            "if the version is the number of writes to the key so far, add `--fields \
             if_version={name}`"
        ),
        false => "record the version or ETag that each read and write returns".to_owned(),
    };
    let reason = format!(
        "the condition `{name}` on line {} expects the version {}, but no operation on that key \
         returned this version; {remedy}",
        operation.invoke_line(),
        printable(field.json, SHOWN_CHARS_MAX),
    );
    UnsupportedField {
        name: field.name.to_owned(),
        reason,
        may_hide_violation: true,
        may_cause_false_positive: false,
    }
}
