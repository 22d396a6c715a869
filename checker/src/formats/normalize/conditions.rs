//! Normalises conditional writes and deletes. A condition on the value becomes a compare-and-set. A
//! condition on the key's existence or ETag becomes a
//! [`KeyMetadata`](crate::history::annotations::KeyMetadata).

use std::sync::Arc;

use rustc_hash::FxHashSet;

use super::{Normalizer, OperationField, SHOWN_CHARS_MAX, is_status_field};
use crate::escape::printable;
use crate::formats::interpret::is_acknowledgement;
use crate::formats::records::{is_read_only, json_to_name};
use crate::history::annotations::UncheckedField;
use crate::history::error::HistoryReadError;
use crate::history::operation::{
    KeyId, MISMATCH, OpFunction, Operation, Outcome, UNSPECIFIED_ERROR,
};
use crate::history::values::ValueId;
use crate::history::vocabulary::{VocabularyTerm, same_name};

const CONDITIONS: [VocabularyTerm; 5] = [
    VocabularyTerm::Expected,
    VocabularyTerm::IfMatch,
    VocabularyTerm::IfVersion,
    VocabularyTerm::IfAbsent,
    VocabularyTerm::IfPresent,
];

/// Facts about the whole history that are needed to interpret its conditions.
struct ConditionFacts<'a> {
    /// The field in which the store returns ETags or versions.
    tag_field: Option<&'a str>,
    tags: FxHashSet<(Option<KeyId>, Arc<str>)>,
    values: FxHashSet<(Option<KeyId>, ValueId)>,
    /// Whether some write returns an acknowledgement such as `"OK"`.
    has_acknowledgements: bool,
    /// Whether reads too have a blank expected-value field, which shows that null means "no
    /// condition".
    is_null_everywhere: bool,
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
    fn first_condition(
        &self,
        operation: &Operation,
    ) -> Option<(VocabularyTerm, OperationField<'a>)> {
        CONDITIONS.into_iter().find_map(|term| {
            let field = self.fields.get(operation, term)?;
            let is_flag = matches!(term, VocabularyTerm::IfAbsent | VocabularyTerm::IfPresent);
            (if is_flag { field.is_set() } else { !is_blank(&field) }).then_some((term, field))
        })
    }

    /// Reports the condition of a mutation as unchecked, unless the operation failed.
    pub(super) fn report_unchecked_condition(&mut self, operation: &Operation) {
        if let Some((term, field)) = self.first_condition(operation)
            && operation.outcome != Outcome::Fail
            && !is_read_only(self.history.function(operation))
        {
            self.report_unchecked(operation, field, term);
        }
    }

    pub(super) fn apply_conditions(&mut self) -> Result<(), HistoryReadError> {
        self.detect_ambiguous_version();
        if !self.fields.has_any(&CONDITIONS) {
            return Ok(());
        }
        let facts = self.collect_condition_facts();
        for index in 0..self.history.operations.len() {
            let mut operation = self.history.operations[index];
            let is_single = !self.covers_several_keys(&operation);
            if is_single {
                self.record_returned_tag(&operation, &facts);
            }
            if is_single && self.is_key_mutation(&operation) {
                self.apply_condition(&mut operation, &facts)?;
                self.history.operations[index] = operation;
            } else {
                self.report_unchecked_condition(&operation);
            }
        }
        Ok(())
    }

    /// Records an ambiguity if `version` may be a precondition. Usually the store returns it. But
    /// in stores that count writes from 0 the write requires it, and then some write has 0 or two
    /// writes have the same version.
    fn detect_ambiguous_version(&self) {
        let terms = &self.fields.terms;
        let has_other = self.fields.has_any(&[VocabularyTerm::IfMatch, VocabularyTerm::IfVersion]);
        let is_unmapped = |name: &&String| same_name(name, "version") && !self.is_user_mapped(name);
        let Some(name) = terms.keys().filter(is_unmapped).min().filter(|_| !has_other) else {
            return;
        };
        let operations = &self.history.operations;
        let changes =
            operations.iter().filter(|it| self.is_key_mutation(it) && it.outcome == Outcome::Ok);
        let version =
            |operation: &Operation| self.fields.get_by_name(operation, name).map(|it| it.json);
        let versions: Vec<_> = changes.map(|change| (change.key, version(change))).collect();
        let mut seen = FxHashSet::default();
        // A delete may restart the count, and a constant is the version of something other than the
        // key.
        let has_repeats = versions.iter().any(|it| it.1.is_some() && !seen.insert(it))
            && versions.iter().any(|(_, version)| *version != versions[0].1)
            && !operations.iter().any(|operation| self.is_delete(operation));
        if has_repeats || versions.iter().any(|(_, version)| *version == Some("0")) {
            self.record_ambiguity(format!("if_version={name}"), format!("tag={name}"));
        }
    }

    fn collect_condition_facts(&self) -> ConditionFacts<'a> {
        let (fields, operations) = (self.fields, &self.history.operations);
        let required = |operation: &Operation| {
            let field = fields
                .get(operation, VocabularyTerm::IfMatch)
                .or(fields.get(operation, VocabularyTerm::IfVersion));
            Some((operation.key, parse_etag(field.filter(|it| !is_blank(it))?)))
        };
        let required: FxHashSet<_> = operations.iter().filter_map(required).collect();
        let tags_in = |name: &str| -> FxHashSet<(Option<KeyId>, Arc<str>)> {
            operations
                .iter()
                .filter_map(|it| Some((it.key, self.returned_tag(it, name)?)))
                .collect()
        };
        // A store may return several version numbers. The tag is the one that conditions refer to.
        let is_tag = |name: &&str| {
            matches!(fields.terms.get(*name), Some(VocabularyTerm::Tag | VocabularyTerm::IfVersion))
        };
        let candidates = fields.table.names().filter(is_tag).map(|name| (name, tags_in(name)));
        let score = |(name, tags): &(&str, FxHashSet<_>)| {
            (
                fields.terms.get(*name) == Some(&VocabularyTerm::Tag) && self.is_user_mapped(name),
                tags.intersection(&required).count(),
            )
        };
        let is_wanted = |it: &(&str, FxHashSet<_>)| {
            !required.is_empty()
                && (self.is_user_mapped(it.0) || same_name(it.0, "etag") || score(it).1 > 0)
        };
        let (tag_field, tags) = candidates.filter(is_wanted).max_by_key(score).unzip();
        let is_acknowledged = |operation: &Operation| {
            let result = operation.observed().filter(|result| *result != operation.argument);
            result.is_some_and(|result| is_acknowledgement(&self.history.value(result)))
        };
        let reads_null = |operation: &Operation| {
            operation.f == OpFunction::Read
                && fields.get(operation, VocabularyTerm::Expected).as_ref().is_some_and(is_blank)
        };
        ConditionFacts {
            tag_field,
            tags: tags.unwrap_or_default(),
            values: self.written_values(),
            has_acknowledgements: operations
                .iter()
                .any(|it| it.f == OpFunction::Write && is_acknowledged(it)),
            is_null_everywhere: operations.iter().any(reads_null),
        }
    }

    /// Returns the tag that the store returned in the field `name`. A write that only echoes the
    /// tag of its own condition has not returned one.
    fn returned_tag(&self, operation: &Operation, name: &str) -> Option<Arc<str>> {
        let has_value = match operation.f {
            OpFunction::Read => operation.observed() != Some(ValueId::NULL),
            OpFunction::Write | OpFunction::Cas => true,
            OpFunction::Other(_) => false,
        };
        let field = self.fields.get_by_name(operation, name).filter(|field| !is_blank(field))?;
        let tag =
            Some(parse_etag(field)).filter(|_| has_value && operation.outcome == Outcome::Ok)?;
        let required = [VocabularyTerm::IfMatch, VocabularyTerm::IfVersion]
            .map(|it| self.fields.get(operation, it));
        let is_echo = required.into_iter().flatten().any(|it| parse_etag(it) == tag);
        (operation.f == OpFunction::Read || !is_echo).then_some(tag)
    }

    fn record_returned_tag(&mut self, operation: &Operation, facts: &ConditionFacts<'_>) {
        let Some(name) = facts.tag_field else { return };
        self.mark_applied(name);
        if let Some(tag) = self.returned_tag(operation, name) {
            self.history.annotations_mut().metadata_mut(operation, name).tag = Some(tag);
        }
    }

    fn apply_condition(
        &mut self,
        operation: &mut Operation,
        facts: &ConditionFacts<'_>,
    ) -> Result<(), HistoryReadError> {
        let absent = self.absent_value();
        let mut expected = self.expected_value(operation, facts)?;
        let mut is_conditional = expected.is_some();
        if let Some(field) =
            self.use_field(operation, VocabularyTerm::IfAbsent).filter(|field| field.is_set())
        {
            // `If-None-Match` with an ETag forbids only that one version.
            if same_name(field.name, "if_none_match")
                && !matches!(field.json, "\"*\"" | "true" | "1")
            {
                self.report_unchecked(operation, field, VocabularyTerm::IfAbsent);
            } else {
                (expected, is_conditional) = (Some(absent), true);
            }
        }
        if let Some(field) =
            self.use_field(operation, VocabularyTerm::IfPresent).filter(|field| field.is_set())
        {
            self.history.annotations_mut().metadata_mut(operation, field.name).requires_presence =
                true;
            is_conditional = true;
        }
        for term in [VocabularyTerm::IfMatch, VocabularyTerm::IfVersion] {
            if let Some(field) = self.use_field(operation, term).filter(|field| !is_blank(field)) {
                expected = self.apply_tag_condition(operation, term, field, facts)?.or(expected);
                is_conditional = true;
            }
        }
        if !is_conditional {
            return Ok(());
        }
        self.apply_condition_result(operation, facts);
        if let Some(expected) = expected.filter(|_| operation.f != OpFunction::Cas) {
            let new = if self.is_delete(operation) { absent } else { operation.argument };
            let origin = if self.is_delete(operation) { "a `delete`" } else { "a write" };
            self.history.annotations_mut().record_origin(operation, origin);
            operation.f = OpFunction::Cas;
            operation.argument = self.history.values.intern_pair(expected, new);
            self.history.annotations_mut().has_conditions = true;
        }
        if operation.outcome == Outcome::Ok {
            operation.observed = operation.argument;
        }
        Ok(())
    }

    /// Returns the value that a mutation expects. Null may mean an absent key or no condition.
    fn expected_value(
        &mut self,
        operation: &Operation,
        facts: &ConditionFacts<'_>,
    ) -> Result<Option<ValueId>, HistoryReadError> {
        let Some(field) = self.use_field(operation, VocabularyTerm::Expected) else {
            return Ok(None);
        };
        if !is_blank(&field) {
            return self.intern(field.json, operation).map(Some);
        }
        let mapping = self.context.mapping;
        if mapping.term("null") != Some(VocabularyTerm::Absent) {
            if mapping.name_for_term(VocabularyTerm::NoCondition).is_some()
                || facts.is_null_everywhere
            {
                return Ok(None);
            }
            self.record_ambiguity("absent=null".to_owned(), "no_condition=null".to_owned());
        }
        Ok(Some(self.absent_value()))
    }

    /// Records a condition on the tag, or returns the expected value that the condition is
    /// equivalent to.
    fn apply_tag_condition(
        &mut self,
        operation: &Operation,
        term: VocabularyTerm,
        field: OperationField<'_>,
        facts: &ConditionFacts<'_>,
    ) -> Result<Option<ValueId>, HistoryReadError> {
        let tag = parse_etag(field);
        let is_known = facts.tags.contains(&(operation.key, tag.clone()));
        let is_counter = term == VocabularyTerm::IfVersion;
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
                && facts.values.contains(&(operation.key, value)) =>
            {
                return Ok(Some(value));
            }
            _ => {
                annotations.metadata_mut(operation, field.name).requires_tag = Some(tag);
                if !is_known && !is_counter && operation.outcome == Outcome::Ok {
                    annotations.record_unchecked(unchecked_tag_condition(
                        operation,
                        field,
                        next.is_some(),
                    ));
                }
            }
        }
        Ok(None)
    }

    /// Sets the outcome of a conditional mutation from its response. Only an explicit "condition
    /// failed" counts as an observation, since a plain `false` may have other causes.
    fn apply_condition_result(&mut self, operation: &mut Operation, facts: &ConditionFacts<'_>) {
        let result = operation.observed().filter(|_| operation.outcome == Outcome::Ok);
        let result = result.filter(|result| *result != operation.argument);
        let text = result.map(|result| self.history.value(result).into_owned());
        let in_result = text.as_deref().filter(|text| text.starts_with('"')).map(json_to_name);
        let in_result = in_result.and_then(|word| VocabularyTerm::from_response(&word));
        let mut fields = self.fields.table.operation_fields(operation);
        let lacks_status = operation.outcome == Outcome::Ok
            && fields.any(|(name, json)| {
                json == "null" && is_status_field(name, &self.fields.table, self.context.mapping)
            });
        drop(fields);
        // An absent key fails every condition except "if absent".
        let needs_key =
            self.fields.get(operation, VocabularyTerm::IfAbsent).is_none_or(|it| !it.is_set());
        match (
            self.classify_response(operation).map(|(term, _)| term).or(in_result),
            text.as_deref(),
        ) {
            (Some(VocabularyTerm::Mismatch), _) => self.mark_failed(operation, MISMATCH),
            (Some(VocabularyTerm::Absent), _) if needs_key => {
                self.mark_failed(operation, UNSPECIFIED_ERROR)
            }
            (_, Some("false")) => self.mark_failed(operation, UNSPECIFIED_ERROR),
            // Redis answers a refused `SET NX` with nil and a refused `SETNX` with 0. Other stores
            // return the same on success, so the outcome is unknown.
            (_, Some(text @ ("0" | "null"))) if text == "0" || facts.has_acknowledgements => {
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

/// Describes a successful condition on a tag that no operation returned, which cannot be checked.
fn unchecked_tag_condition(
    operation: &Operation,
    field: OperationField<'_>,
    is_number: bool,
) -> UncheckedField {
    let name = printable(field.name, SHOWN_CHARS_MAX);
    let remedy = match is_number {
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
    UncheckedField {
        name: field.name.to_owned(),
        reason,
        may_hide_violation: true,
        may_explain_violation: false,
    }
}
