//! The user's `--fields` mapping of the names in a file, such as
//! `time=t_ns,process=worker,write=set`.

use std::str::FromStr;

use squall_history::escape::printable;
use squall_history::event::EventType;
use squall_history::line::EVENT_FIELDS;
use squall_history::models::ModelChoice;
use squall_history::operation::Outcome;
use squall_history::vocabulary::FieldMeaning;

use super::question::format_fields_option;
use super::record::unquote;
use super::roles::FieldRole;
use super::synonyms::{EventPhase, FUNCTIONS, means_no_error, parse_flag};
use crate::ValueEquality;
use crate::operation_lines::ROW_FIELDS;
use crate::rename::FieldRenames;

/// Maximum length of a name from the file when it is quoted in a message.
const SHOWN_CHARS_MAX: usize = 40;

/// A mapping from a file's own field, type and function names to Squall's.
///
/// Each item is `OURS=THEIRS`, where `OURS` is a field (`time`, `process`, `key`, …), an event type
/// (`invoke`, `ok`, `fail`, `info`) or a function (`write`, `enqueue`, …).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FieldMapping {
    pub(super) fields: Vec<(FieldRole, String)>,
    pub(super) types: Vec<(&'static str, String)>,
    pub(super) functions: Vec<(&'static str, String)>,
    terms: Vec<(FieldMeaning, String)>,
    model: Option<ModelChoice>,
    is_verbatim: bool,
    is_strict: bool,
    /// Whether the keys `7`, `7.0` and `"7"` are one key, if the file has several spellings.
    pub(crate) key_equality: Option<ValueEquality>,
    /// Whether a whole row that begins with `#` and no space is an operation.
    pub(crate) reads_commented_rows: bool,
}

/// Function names that `--fields` accepts in addition to those of the models. These operations are
/// rewritten into other ones when the history is read.
const NORMALISED_FUNCTIONS: [&str; 3] = ["scan", "commit", "abort"];

/// The roles of the fields in Squall's own event format.
const EVENT_ROLES: [FieldRole; 9] = [
    FieldRole::Index,
    FieldRole::Time,
    FieldRole::Type,
    FieldRole::Process,
    FieldRole::F,
    FieldRole::Key,
    FieldRole::Value,
    FieldRole::Node,
    FieldRole::Error,
];

/// The event types that `--fields` accepts.
const EVENT_TYPES: [&str; 4] = ["invoke", "ok", "fail", "info"];

impl FieldMapping {
    /// Returns whether the mapping has no items.
    pub fn is_empty(&self) -> bool {
        self.to_option_items().is_empty()
    }

    /// Sets the model that the user chose. Names in the file are then interpreted only in ways that
    /// fit this model.
    #[must_use]
    pub fn for_model(self, model: ModelChoice) -> FieldMapping {
        FieldMapping { model: Some(model), ..self }
    }

    /// Returns the model that the user chose, if any.
    pub fn model(&self) -> Option<ModelChoice> {
        self.model
    }

    /// Turns off the interpretation of operations, leaving it to a user-supplied model.
    ///
    /// Function names and responses stay as written in the file. JSON fields and table columns are
    /// available under their original names in
    /// [`History::extra_fields`](squall_history::History::extra_fields).
    #[must_use]
    pub fn verbatim(self) -> FieldMapping {
        FieldMapping { is_verbatim: true, ..self }
    }

    /// Turns on strict mode, in which reading fails if the file is ambiguous. It also fails on any
    /// content that Squall does not understand, unless the mapping says to ignore it.
    #[must_use]
    pub fn strict(self) -> FieldMapping {
        FieldMapping { is_strict: true, ..self }
    }

    pub(crate) fn keeps_operations_verbatim(&self) -> bool {
        self.is_verbatim
    }

    /// Returns whether a field that has a role may also be needed as an extra field.
    pub(super) fn interprets_extra_fields(&self) -> bool {
        self.is_verbatim || !self.terms.is_empty()
    }

    pub(crate) fn is_strict_mode(&self) -> bool {
        self.is_strict
    }

    /// Returns whether the mapping assigns a role, such as time or process, to any field. The roles
    /// `Ignore` and `Expected` do not count.
    pub(crate) fn assigns_field_roles(&self) -> bool {
        self.fields.iter().any(|(role, _)| !matches!(role, FieldRole::Ignore | FieldRole::Expected))
    }

    /// Returns whether the mapping changes how lines are parsed, for example by renaming a field or
    /// function. The fast readers, which expect Squall's own names, then cannot read the file as it
    /// is.
    pub(crate) fn rules_out_fast_readers(&self) -> bool {
        let hides_a_column =
            |name: &str| EVENT_FIELDS.contains(&name) || ROW_FIELDS.contains(&name);
        self.assigns_field_roles()
            || self.key_equality.is_some()
            || !(self.types.is_empty() && self.functions.is_empty())
            || self.fields.iter().any(|(_, name)| hides_a_column(name))
            || self.field_names().any(|name| name.contains('.'))
    }

    /// Returns the field renames that turn the file into Squall's event format; `None` if the
    /// mapping needs more than renaming, or renames nothing.
    pub(crate) fn to_field_renames(&self) -> Option<FieldRenames> {
        let mut renames = FieldRenames::default();
        for (role, name) in &self.fields {
            match role {
                FieldRole::Ignore | FieldRole::Expected
                    if !EVENT_FIELDS.contains(&name.as_str()) => {}
                role if EVENT_ROLES.contains(role) => {
                    let is_first = renames.names.iter().all(|(_, new)| *new != role.option_name());
                    is_first.then(|| renames.names.push((name.clone(), role.option_name())))?;
                }
                _ => return None,
            }
        }
        renames.paths_to_hoist =
            self.field_names().filter(|name| name.contains('.')).map(str::to_owned).collect();
        let only_renames =
            self.key_equality.is_none() && self.types.is_empty() && self.functions.is_empty();
        (only_renames && !(renames.names.is_empty() && renames.paths_to_hoist.is_empty()))
            .then_some(renames)
    }

    /// Returns a copy that no longer assigns roles, such as time or process, to fields. It is for
    /// input in which those fields have already been renamed. `Ignore` and `Expected` entries are
    /// kept.
    pub(crate) fn without_field_roles(&self) -> FieldMapping {
        let mut rest = self.clone();
        rest.fields.retain(|(role, _)| matches!(role, FieldRole::Ignore | FieldRole::Expected));
        rest
    }

    /// Returns every field name that the mapping mentions.
    pub(super) fn field_names(&self) -> impl Iterator<Item = &str> {
        let terms = self.terms.iter().filter(|(term, _)| term.is_for_field_name());
        self.fields
            .iter()
            .map(|(_, name)| name.as_str())
            .chain(terms.map(|(_, name)| name.as_str()))
    }

    /// Returns the meaning that the user assigned to a field name or response in the file, such as
    /// "holds the expected value" or "the key is absent".
    pub(crate) fn meaning_of(&self, name: &str) -> Option<FieldMeaning> {
        let given = self.terms.iter().find(|(_, external)| external == name).map(|(term, _)| *term);
        given.or((self.role(name) == Some(FieldRole::Expected)).then_some(FieldMeaning::Expected))
    }

    /// Returns what a status or error means, if it is "key not found" or "condition failed".
    pub(crate) fn response_meaning(&self, text: &str) -> Option<FieldMeaning> {
        self.meaning_of(text).or_else(|| FieldMeaning::from_response_text(text))
    }

    /// Returns whether the JSON value of a flag is other than false, zero, empty, "no error" or a word
    /// that the user maps to `ok`.
    pub(crate) fn is_set(&self, json: &str) -> bool {
        let is_ok = |(meaning, word): &(&str, String)| *meaning == "ok" && *word == unquote(json);
        match parse_flag(json) {
            Some(flag) => flag,
            None => !means_no_error(json) && !self.types.iter().any(is_ok),
        }
    }

    /// Returns the outcome that the JSON value of an `applied` field reports.
    pub(crate) fn flag_outcome(&self, json: &str) -> Outcome {
        let word = unquote(json);
        let is_refusal = self.response_meaning(&word).is_some() || word == "409";
        match self.event_phase_of(&word).or_else(|| EventPhase::from_synonym(&word)) {
            Some(EventPhase::Completed(EventType::Ok)) => Outcome::Ok,
            Some(EventPhase::Completed(EventType::Fail)) => Outcome::Fail,
            Some(EventPhase::Completed(_)) if self.maps_to_fail_or_info(&word) => Outcome::Unknown,
            _ if is_refusal || !self.is_set(json) => Outcome::Fail,
            Some(EventPhase::Completed(_)) => Outcome::Unknown,
            _ => Outcome::Ok,
        }
    }

    /// Returns the field name or response in the file to which the user assigned `meaning`.
    pub(crate) fn name_with_meaning(&self, meaning: FieldMeaning) -> Option<&str> {
        self.names_with_meaning(meaning).next()
    }

    /// Returns whether the user maps a status or error to `fail` or `info`.
    pub(crate) fn maps_to_fail_or_info(&self, word: &str) -> bool {
        self.types
            .iter()
            .any(|(canonical, external)| matches!(*canonical, "fail" | "info") && external == word)
    }

    /// Returns whether a field holds the status or the error of an operation.
    pub(crate) fn is_status_field(&self, name: &str) -> bool {
        matches!(
            self.role(name).or_else(|| FieldRole::from_field_name(name)),
            Some(FieldRole::Outcome | FieldRole::Error)
        )
    }

    /// Returns whether the field `name` holds the operation's key. If the mapping does not mention
    /// the field, this is guessed from its name.
    pub(crate) fn is_key_field(&self, name: &str) -> bool {
        self.role(name).or_else(|| FieldRole::from_field_name(name)) == Some(FieldRole::Key)
    }

    /// Returns the mapped fields that need not occur in the first lines of the file, such as
    /// ignored ones, as `(role, field name)`. Such a field can be reported as missing only after
    /// the whole file is read.
    pub(crate) fn fields_to_check_at_eof(&self) -> Vec<(&'static str, &str)> {
        let fields = self
            .fields
            .iter()
            .filter(|(role, _)| matches!(role, FieldRole::Ignore | FieldRole::Expected));
        let terms = self.terms.iter().filter(|(term, _)| term.is_for_field_name());
        let terms =
            terms.filter(|(term, _)| !matches!(term, FieldMeaning::Deleted | FieldMeaning::Ack));
        let fields = fields.map(|(role, name)| (role.option_name(), name.as_str()));
        fields.chain(terms.map(|(term, name)| (term.option_name(), name.as_str()))).collect()
    }

    /// Returns whether the user has said anything about this field.
    pub(crate) fn mentions(&self, name: &str) -> bool {
        self.field_names().any(|it| it == name)
    }

    /// Returns whether the user asked to ignore this field or function.
    pub(crate) fn ignores(&self, name: &str) -> bool {
        self.role(name) == Some(FieldRole::Ignore)
    }

    /// Merges two mappings. If both mention a name, `other` wins.
    #[must_use]
    pub fn merge(mut self, other: FieldMapping) -> FieldMapping {
        self.fields.retain(|(_, name)| other.role(name).is_none());
        self.types.retain(|(_, word)| other.event_phase_of(word).is_none());
        self.functions.retain(|(_, word)| other.canonical_function(word).is_none());
        self.terms.retain(|(_, name)| other.meaning_of(name).is_none() && !other.ignores(name));
        self.terms
            .retain(|it| it.0 != FieldMeaning::Array || other.name_with_meaning(it.0).is_none());
        self.terms.extend(other.terms);
        self.model = other.model.or(self.model);
        self.is_verbatim |= other.is_verbatim;
        self.is_strict |= other.is_strict;
        self.fields.extend(other.fields);
        self.types.extend(other.types);
        self.functions.extend(other.functions);
        self
    }

    /// Formats a shell-quoted `--fields` option with this mapping plus more `OURS=THEIRS` items.
    pub fn to_fields_option(&self, extra_items: impl IntoIterator<Item = String>) -> String {
        format_fields_option(&self.items_with(extra_items))
    }

    /// Returns the items of this mapping that `extra_items` do not replace, and then those.
    pub fn items_with(&self, extra_items: impl IntoIterator<Item = String>) -> Vec<String> {
        let extra_items: Vec<String> = extra_items.into_iter().collect();
        let extra = FieldMapping::parse(extra_items.iter().map(String::as_str)).unwrap_or_default();
        let mut kept = self.clone();
        kept.fields.retain(|(_, name)| extra.role(name).is_none());
        kept.types.retain(|it| !extra.types.contains(it));
        kept.terms.retain(|it| {
            !extra.ignores(&it.1)
                && (it.0 != FieldMeaning::Array || extra.name_with_meaning(it.0).is_none())
        });
        [kept.to_option_items(), extra_items].concat()
    }

    /// Returns this mapping plus more `OURS=THEIRS` items, which Squall generated.
    pub(crate) fn with_items(&self, items: &[String]) -> FieldMapping {
        let items = FieldMapping::parse(items.iter().map(String::as_str));
        self.clone().merge(items.unwrap_or_default())
    }

    /// Returns the roles of the fields that this mapping renamed for a reader of fixed names, and
    /// the key field if `has_keys`.
    pub(crate) fn roles_of_fixed_format(&self, has_keys: bool) -> Vec<(&'static str, String)> {
        let is_key_named = self.has_role(FieldRole::Key);
        let key = (has_keys && !is_key_named).then(|| ("key", "key".to_owned()));
        self.fields
            .iter()
            .map(|(role, name)| (role.option_name(), name.clone()))
            .chain(key)
            .collect()
    }

    /// Returns the statuses and functions that the mapping names, each after Squall's name for it.
    pub(crate) fn words(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let is_status = |(term, _): &&(FieldMeaning, String)| {
            matches!(term, FieldMeaning::Absent | FieldMeaning::Mismatch)
        };
        let statuses = self
            .terms
            .iter()
            .filter(is_status)
            .map(|(term, word)| (term.option_name(), word.as_str()));
        self.types
            .iter()
            .chain(&self.functions)
            .map(|(ours, word)| (*ours, word.as_str()))
            .chain(statuses)
    }

    /// Returns whether the mapping names a field for `role`.
    pub(super) fn has_role(&self, role: FieldRole) -> bool {
        self.fields.iter().any(|(mapped, _)| *mapped == role)
    }

    /// Returns the fields that name the function. A second one overrules the first in some rows.
    pub(super) fn function_fields(&self) -> impl Iterator<Item = &str> {
        self.fields.iter().filter(|it| it.0 == FieldRole::F).map(|it| it.1.as_str())
    }

    pub(crate) fn names_with_meaning(&self, meaning: FieldMeaning) -> impl Iterator<Item = &str> {
        self.terms.iter().filter(move |it| it.0 == meaning).map(|it| it.1.as_str())
    }

    /// Returns whether the field says if a conditional update applied.
    pub(super) fn is_condition_flag(&self, name: &str) -> bool {
        matches!(self.meaning_of(name), Some(FieldMeaning::Applied | FieldMeaning::Refused))
    }

    /// Parses a single item that Squall generated. An invalid item gives an empty mapping.
    pub(crate) fn from_option_item(item: &str) -> FieldMapping {
        FieldMapping::parse(std::iter::once(item)).unwrap_or_default()
    }

    /// Returns whether the mapping has a `time=` item.
    pub(crate) fn has_time_field(&self) -> bool {
        self.has_role(FieldRole::Time)
    }

    /// Returns whether the mapping names the field of the invocation time.
    pub(crate) fn has_invocation_time_field(&self) -> bool {
        self.has_role(FieldRole::Begin)
    }

    /// Returns whether the mapping names the field of the completion time.
    pub(crate) fn has_completion_time_field(&self) -> bool {
        self.has_role(FieldRole::End)
    }

    /// Returns the role that the user assigned to a field.
    pub(super) fn role(&self, field: &str) -> Option<FieldRole> {
        self.fields.iter().find(|(_, external)| external == field).map(|(role, _)| *role)
    }

    /// Returns the event phase, such as invocation or successful completion, that the user mapped
    /// `status` to. `status` is a value of the file's type or status field.
    pub(super) fn event_phase_of(&self, status: &str) -> Option<EventPhase> {
        if matches!(self.meaning_of(status), Some(FieldMeaning::Absent | FieldMeaning::Mismatch)) {
            return EventPhase::from_option_name("info");
        }
        let (canonical, _) = self.types.iter().find(|(_, external)| external == status)?;
        EventPhase::from_option_name(canonical)
    }

    /// Returns the Squall function that the user mapped the file's function `name` to, such as
    /// `write` for `put`.
    pub(super) fn canonical_function(&self, name: &str) -> Option<&'static str> {
        self.functions
            .iter()
            .find(|(_, external)| external == name)
            .map(|(canonical, _)| *canonical)
    }

    /// Returns all items in `OURS=THEIRS` form.
    pub(crate) fn to_option_items(&self) -> Vec<String> {
        let fields = self.fields.iter().map(|(role, external)| (role.option_name(), external));
        let words = self
            .types
            .iter()
            .chain(&self.functions)
            .map(|(canonical, external)| (*canonical, external));
        let terms = self.terms.iter().map(|(term, external)| (term.option_name(), external));
        fields
            .chain(words)
            .chain(terms)
            .map(|(canonical, external)| format!("{canonical}={external}"))
            .collect()
    }
}

impl FromStr for FieldMapping {
    type Err = String;

    fn from_str(text: &str) -> Result<FieldMapping, String> {
        FieldMapping::parse(text.split(',').map(str::trim).filter(|item| !item.is_empty()))
    }
}

impl FieldMapping {
    fn parse<'i>(items: impl Iterator<Item = &'i str>) -> Result<FieldMapping, String> {
        let mut names = FieldMapping::default();
        for item in items {
            let shown = printable(item, SHOWN_CHARS_MAX);
            let (canonical, external) = item.split_once('=').ok_or_else(|| {
                format!("`{shown}` is not a `role=name` pair such as `time=t_ns`")
            })?;
            let (canonical, external) = (canonical.trim(), external.trim());
            if external.is_empty() || external == "…" || external == "..." {
                return Err(format!(
                    "`{shown}` is incomplete: after `=`, write the name that the file uses"
                ));
            }
            if let Some(role) = FieldRole::from_option_name(canonical) {
                names.fields.push((role, external.to_owned()));
            } else if let Some(known) = EVENT_TYPES.into_iter().find(|known| *known == canonical) {
                names.types.push((known, external.to_owned()));
            } else if let Some(known) =
                FUNCTIONS.into_iter().chain(NORMALISED_FUNCTIONS).find(|known| *known == canonical)
            {
                names.functions.push((known, external.to_owned()));
            } else if let Some(term) = FieldMeaning::from_option_name(canonical) {
                if matches!(term, FieldMeaning::Unit | FieldMeaning::DurationUnit)
                    && !["ns", "us", "ms", "s"].contains(&external)
                {
                    return Err(format!("`{shown}` has an unknown time unit: use ns, us, ms or s"));
                }
                names.terms.push((term, external.to_owned()));
            } else {
                let swapped = FieldRole::from_option_name(external).is_some()
                    || FUNCTIONS.contains(&external);
                let hint = if swapped {
                    format!(
                        "; did you mean `{}={}`?",
                        printable(external, 40),
                        printable(canonical, 40)
                    )
                } else {
                    "; expected time, type, process, f, key, value, index, begin, end, outcome, \
                     error, id, node, argument, result, expected, new, ignore, an event type, a \
                     function, or one of the condition, expiry and range names in docs/formats.md"
                        .to_owned()
                };
                return Err(format!(
                    "unknown role `{}`{hint}",
                    printable(canonical, SHOWN_CHARS_MAX)
                ));
            }
        }
        Ok(names)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_map_names_to_roles_types_and_functions() {
        let names: FieldMapping = "time=t_ns, process=worker,write=set,ok=done".parse().unwrap();
        assert_eq!(names.role("t_ns"), Some(FieldRole::Time));
        assert_eq!(names.role("set"), None);
        assert_eq!(names.canonical_function("set"), Some("write"));
        assert_eq!(
            names.to_option_items(),
            ["time=t_ns", "process=worker", "ok=done", "write=set"]
        );
        for (text, expected) in [
            ("time", "not a `role=name` pair"),
            ("time=", "is incomplete"),
            ("time=…", "is incomplete"),
            ("worker=process", "did you mean `process=worker`?"),
            ("zeit=t", "expected time"),
        ] {
            let error = text.parse::<FieldMapping>().unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
        assert!("".parse::<FieldMapping>().unwrap().is_empty());
    }
}
