//! Normalises conditional writes and deletes. A condition on the value becomes a compare-and-set. A
//! condition on the key's existence or ETag becomes a
//! [`KeyDetail`](crate::history::annotations::KeyDetail).

use std::sync::Arc;

use rustc_hash::FxHashSet;

use super::{Field, Pass, SHOWN_CHARS_MAX, is_status};
use crate::escape::visible;
use crate::formats::interpret::is_acknowledgement;
use crate::formats::records::{is_observer, name_of};
use crate::history::annotations::UncheckedField;
use crate::history::error::ReadError;
use crate::history::operation::{Function, KeyId, MISMATCH, Operation, Outcome, UNSAID};
use crate::history::values::ValueId;
use crate::history::vocabulary::{Term, same_name};

const CONDITIONS: [Term; 5] =
    [Term::Expected, Term::IfMatch, Term::IfVersion, Term::IfAbsent, Term::IfPresent];

/// Facts about the whole history that are needed to interpret its conditions.
struct Observed<'a> {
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
fn tag_of(field: Field<'_>) -> Arc<str> {
    let text = name_of(field.json);
    text.strip_prefix("W/").unwrap_or(&text).trim_matches('"').into()
}

fn is_blank(field: &Field<'_>) -> bool {
    matches!(field.json, "null" | "\"\"")
}

impl<'a> Pass<'a> {
    pub(super) fn has_condition(&self, operation: &Operation) -> bool {
        self.condition(operation).is_some()
    }

    /// Returns the operation's first condition, if it has any.
    fn condition(&self, operation: &Operation) -> Option<(Term, Field<'a>)> {
        CONDITIONS.into_iter().find_map(|term| {
            let field = self.fields.get(operation, term)?;
            let is_flag = matches!(term, Term::IfAbsent | Term::IfPresent);
            (if is_flag { field.is_set() } else { !is_blank(&field) }).then_some((term, field))
        })
    }

    /// Reports the condition of a mutation as unchecked, unless the operation failed.
    pub(super) fn leave_condition_unchecked(&mut self, operation: &Operation) {
        if let Some((term, field)) = self.condition(operation)
            && operation.outcome != Outcome::Fail
            && !is_observer(self.history.function(operation))
        {
            self.leave_unchecked(operation, field, term);
        }
    }

    pub(super) fn apply_conditions(&mut self) -> Result<(), ReadError> {
        self.ask_whether_version_is_condition();
        if !self.fields.has_any(&CONDITIONS) {
            return Ok(());
        }
        let observed = self.observed();
        for index in 0..self.history.operations.len() {
            let mut operation = self.history.operations[index];
            let is_single = !self.covers_several_keys(&operation);
            if is_single {
                self.keep_tag(&operation, &observed);
            }
            if is_single && self.is_key_change(&operation) {
                self.apply_condition(&mut operation, &observed)?;
                self.history.operations[index] = operation;
            } else {
                self.leave_condition_unchecked(&operation);
            }
        }
        Ok(())
    }

    /// Records an ambiguity if `version` may be a precondition. Usually the store returns it. But
    /// in stores that count writes from 0 the write requires it, and then some write has 0 or two
    /// writes have the same version.
    fn ask_whether_version_is_condition(&self) {
        let terms = &self.fields.terms;
        let has_other = self.fields.has_any(&[Term::IfMatch, Term::IfVersion]);
        let is_open = |name: &&String| same_name(name, "version") && !self.is_given(name);
        let Some(name) = terms.keys().filter(is_open).min().filter(|_| !has_other) else { return };
        let operations = &self.history.operations;
        let changes =
            operations.iter().filter(|it| self.is_key_change(it) && it.outcome == Outcome::Ok);
        let version = |operation: &Operation| self.fields.named(operation, name).map(|it| it.json);
        let versions: Vec<_> = changes.map(|change| (change.key, version(change))).collect();
        let mut seen = FxHashSet::default();
        // A delete may restart the count, and a constant is the version of something other than the
        // key.
        let has_repeats = versions.iter().any(|it| it.1.is_some() && !seen.insert(it))
            && versions.iter().any(|(_, version)| *version != versions[0].1)
            && !operations.iter().any(|operation| self.is_delete(operation));
        if has_repeats || versions.iter().any(|(_, version)| *version == Some("0")) {
            self.ask(format!("if_version={name}"), format!("tag={name}"));
        }
    }

    fn observed(&self) -> Observed<'a> {
        let (fields, operations) = (self.fields, &self.history.operations);
        let required = |operation: &Operation| {
            let field =
                fields.get(operation, Term::IfMatch).or(fields.get(operation, Term::IfVersion));
            Some((operation.key, tag_of(field.filter(|it| !is_blank(it))?)))
        };
        let required: FxHashSet<_> = operations.iter().filter_map(required).collect();
        let tags_in = |name: &str| -> FxHashSet<(Option<KeyId>, Arc<str>)> {
            operations
                .iter()
                .filter_map(|it| Some((it.key, self.returned_tag(it, name)?)))
                .collect()
        };
        // A store may return several version numbers. The tag is the one that conditions refer to.
        let is_tag =
            |name: &&str| matches!(fields.terms.get(*name), Some(Term::Tag | Term::IfVersion));
        let candidates = fields.table.names().filter(is_tag).map(|name| (name, tags_in(name)));
        let score = |(name, tags): &(&str, FxHashSet<_>)| {
            (
                fields.terms.get(*name) == Some(&Term::Tag) && self.is_given(name),
                tags.intersection(&required).count(),
            )
        };
        let is_wanted = |it: &(&str, FxHashSet<_>)| {
            !required.is_empty()
                && (self.is_given(it.0) || same_name(it.0, "etag") || score(it).1 > 0)
        };
        let (tag_field, tags) = candidates.filter(is_wanted).max_by_key(score).unzip();
        let is_acknowledged = |operation: &Operation| {
            let result = operation.observed().filter(|result| *result != operation.argument);
            result.is_some_and(|result| is_acknowledgement(&self.history.value(result)))
        };
        let reads_null = |operation: &Operation| {
            operation.f == Function::Read
                && fields.get(operation, Term::Expected).as_ref().is_some_and(is_blank)
        };
        Observed {
            tag_field,
            tags: tags.unwrap_or_default(),
            values: self.written_values(),
            has_acknowledgements: operations
                .iter()
                .any(|it| it.f == Function::Write && is_acknowledged(it)),
            is_null_everywhere: operations.iter().any(reads_null),
        }
    }

    /// Returns the tag that the store returned in the field `name`. A write that only echoes the
    /// tag of its own condition has not returned one.
    fn returned_tag(&self, operation: &Operation, name: &str) -> Option<Arc<str>> {
        let has_value = match operation.f {
            Function::Read => operation.observed() != Some(ValueId::NULL),
            Function::Write | Function::Cas => true,
            Function::Other(_) => false,
        };
        let field = self.fields.named(operation, name).filter(|field| !is_blank(field))?;
        let tag = Some(tag_of(field)).filter(|_| has_value && operation.outcome == Outcome::Ok)?;
        let required = [Term::IfMatch, Term::IfVersion].map(|it| self.fields.get(operation, it));
        let is_echo = required.into_iter().flatten().any(|it| tag_of(it) == tag);
        (operation.f == Function::Read || !is_echo).then_some(tag)
    }

    fn keep_tag(&mut self, operation: &Operation, observed: &Observed<'_>) {
        let Some(name) = observed.tag_field else { return };
        self.mark_applied(name);
        if let Some(tag) = self.returned_tag(operation, name) {
            self.history.annotations_mut().detail_mut(operation, name).tag = Some(tag);
        }
    }

    fn apply_condition(
        &mut self,
        operation: &mut Operation,
        observed: &Observed<'_>,
    ) -> Result<(), ReadError> {
        let absent = self.absent();
        let mut expected = self.expected_value(operation, observed)?;
        let mut is_conditional = expected.is_some();
        if let Some(field) = self.take(operation, Term::IfAbsent).filter(|field| field.is_set()) {
            // `If-None-Match` with an ETag forbids only that one version.
            if same_name(field.name, "if_none_match")
                && !matches!(field.json, "\"*\"" | "true" | "1")
            {
                self.leave_unchecked(operation, field, Term::IfAbsent);
            } else {
                (expected, is_conditional) = (Some(absent), true);
            }
        }
        if let Some(field) = self.take(operation, Term::IfPresent).filter(|field| field.is_set()) {
            self.history.annotations_mut().detail_mut(operation, field.name).requires_presence =
                true;
            is_conditional = true;
        }
        for term in [Term::IfMatch, Term::IfVersion] {
            if let Some(field) = self.take(operation, term).filter(|field| !is_blank(field)) {
                expected = self.require_tag(operation, term, field, observed)?.or(expected);
                is_conditional = true;
            }
        }
        if !is_conditional {
            return Ok(());
        }
        self.apply_refusal(operation, observed);
        if let Some(expected) = expected.filter(|_| operation.f != Function::Cas) {
            let new = if self.is_delete(operation) { absent } else { operation.argument };
            let origin = if self.is_delete(operation) { "a `delete`" } else { "a write" };
            self.history.annotations_mut().keep_origin(operation, origin);
            operation.f = Function::Cas;
            operation.argument = self.history.values.pair_of(expected, new);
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
        observed: &Observed<'_>,
    ) -> Result<Option<ValueId>, ReadError> {
        let Some(field) = self.take(operation, Term::Expected) else { return Ok(None) };
        if !is_blank(&field) {
            return self.intern(field.json, operation).map(Some);
        }
        let given = self.context.given;
        if given.term("null") != Some(Term::Absent) {
            if given.name_of(Term::NoCondition).is_some() || observed.is_null_everywhere {
                return Ok(None);
            }
            self.ask("absent=null".to_owned(), "no_condition=null".to_owned());
        }
        Ok(Some(self.absent()))
    }

    /// Records a condition on the tag, or returns the expected value that the condition is
    /// equivalent to.
    fn require_tag(
        &mut self,
        operation: &Operation,
        term: Term,
        field: Field<'_>,
        observed: &Observed<'_>,
    ) -> Result<Option<ValueId>, ReadError> {
        let tag = tag_of(field);
        let is_known = observed.tags.contains(&(operation.key, tag.clone()));
        let counts = term == Term::IfVersion;
        let value = self.intern(field.json, operation)?;
        let next = tag.parse::<u64>().ok().and_then(|version| version.checked_add(1));
        let is_delete = self.is_delete(operation);
        let annotations = self.history.annotations_mut();
        if let Some(next) = next.filter(|_| counts && !is_delete) {
            let detail = annotations.detail_mut(operation, field.name);
            detail.tag.get_or_insert_with(|| next.to_string().into());
        }
        match &*tag {
            "*" => annotations.detail_mut(operation, field.name).requires_presence = true,
            // In ZooKeeper, -1 matches any version.
            "-1" if !is_known => {}
            "0" if counts || !is_known => return Ok(Some(self.absent())),
            _ if !is_known
                && !counts
                && value.integer().is_none()
                && observed.values.contains(&(operation.key, value)) =>
            {
                return Ok(Some(value));
            }
            _ => {
                annotations.detail_mut(operation, field.name).requires_tag = Some(tag);
                if !is_known && !counts && operation.outcome == Outcome::Ok {
                    annotations.leave_unchecked(unknown_tag(operation, field, next.is_some()));
                }
            }
        }
        Ok(None)
    }

    /// Sets the outcome of a conditional mutation from its response. Only an explicit "condition
    /// failed" counts as an observation, since a plain `false` may have other causes.
    fn apply_refusal(&mut self, operation: &mut Operation, observed: &Observed<'_>) {
        let result = operation.observed().filter(|_| operation.outcome == Outcome::Ok);
        let result = result.filter(|result| *result != operation.argument);
        let text = result.map(|result| self.history.value(result).into_owned());
        let in_result = text.as_deref().filter(|text| text.starts_with('"')).map(name_of);
        let in_result = in_result.and_then(|word| Term::from_answer(&word));
        let mut fields = self.fields.table.of_operation(operation);
        let lacks_status = operation.outcome == Outcome::Ok
            && fields.any(|(name, json)| {
                json == "null" && is_status(name, &self.fields.table, self.context.given)
            });
        drop(fields);
        // An absent key fails every condition except "if absent".
        let needs_key = self.fields.get(operation, Term::IfAbsent).is_none_or(|it| !it.is_set());
        match (self.answer(operation).map(|(term, _)| term).or(in_result), text.as_deref()) {
            (Some(Term::Mismatch), _) => self.fail(operation, MISMATCH),
            (Some(Term::Absent), _) if needs_key => self.fail(operation, UNSAID),
            (_, Some("false")) => self.fail(operation, UNSAID),
            // Redis answers a refused `SET NX` with nil and a refused `SETNX` with 0. Other stores
            // return the same on success, so the outcome is unknown.
            (_, Some(text @ ("0" | "null"))) if text == "0" || observed.has_acknowledgements => {
                *operation = operation.without_outcome();
            }
            _ if lacks_status => *operation = operation.without_outcome(),
            _ if operation.outcome == Outcome::Fail && operation.error_kind.is_none() => {
                self.fail(operation, UNSAID);
            }
            _ => {}
        }
    }
}

/// Describes a successful condition on a tag that no operation returned, which cannot be checked.
fn unknown_tag(operation: &Operation, field: Field<'_>, is_number: bool) -> UncheckedField {
    let name = visible(field.name, SHOWN_CHARS_MAX);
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
        visible(field.json, SHOWN_CHARS_MAX),
    );
    UncheckedField { name: field.name.to_owned(), reason, may_forbid: true, may_excuse: false }
}
