//! The user's `--fields` mapping of the names in a file, such as
//! `time=t_ns,process=worker,write=set`.

use std::str::FromStr;

use super::question::format_fields_option;
use super::roles::FieldRole;
use super::synonyms::{EventPhase, FUNCTIONS};
use crate::escape::printable;
use crate::formats::operation_lines::ROW_FIELDS;
use crate::formats::rename::FieldRenames;
use crate::history::line::EVENT_FIELDS;
use crate::history::vocabulary::VocabularyTerm;
use crate::model::ModelChoice;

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
    terms: Vec<(VocabularyTerm, String)>,
    model: Option<ModelChoice>,
    is_verbatim: bool,
    is_strict: bool,
}

/// Functions that no model has, but that normalisation translates.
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
        self.items().is_empty()
    }

    /// Sets the model that the user chose, so that no name is interpreted in conflict with it.
    #[must_use]
    pub fn for_model(self, model: ModelChoice) -> FieldMapping {
        FieldMapping { model: Some(model), ..self }
    }

    /// Returns the model that the user chose, if any.
    pub fn model(&self) -> Option<ModelChoice> {
        self.model
    }

    /// Leaves interpretation to a user-supplied model. Functions keep their names, responses are
    /// not interpreted, and [`History::extra_fields`](crate::history::History::extra_fields) holds
    /// JSON fields and table columns under their original names.
    #[must_use]
    pub fn verbatim(self) -> FieldMapping {
        FieldMapping { is_verbatim: true, ..self }
    }

    /// Makes reading fail if the file is ambiguous, or has anything that is neither understood nor
    /// explicitly ignored.
    #[must_use]
    pub fn strict(self) -> FieldMapping {
        FieldMapping { is_strict: true, ..self }
    }

    pub(crate) fn is_verbatim(&self) -> bool {
        self.is_verbatim
    }

    pub(crate) fn is_strict(&self) -> bool {
        self.is_strict
    }

    /// Returns whether the mapping assigns a core role, such as time or process, to any field.
    pub(in crate::formats) fn maps_core_fields(&self) -> bool {
        self.fields.iter().any(|(role, _)| !matches!(role, FieldRole::Ignore | FieldRole::Expected))
    }

    /// Returns whether the mapping prevents the fast readers from reading the file unchanged.
    pub(in crate::formats) fn needs_general_reader(&self) -> bool {
        let hides_a_column =
            |name: &str| EVENT_FIELDS.contains(&name) || ROW_FIELDS.contains(&name);
        self.maps_core_fields()
            || !(self.types.is_empty() && self.functions.is_empty())
            || self.fields.iter().any(|(_, name)| hides_a_column(name))
            || self.field_names().any(|name| name.contains('.'))
    }

    /// Returns the field renames that turn the file into Squall's event format; `None` if the
    /// mapping needs more than renaming, or renames nothing.
    pub(in crate::formats) fn renames(&self) -> Option<FieldRenames> {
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
        renames.nested =
            self.field_names().filter(|name| name.contains('.')).map(str::to_owned).collect();
        let only_renames = self.types.is_empty() && self.functions.is_empty();
        (only_renames && !(renames.names.is_empty() && renames.nested.is_empty()))
            .then_some(renames)
    }

    /// Returns the part of the mapping that still applies after the core fields were renamed.
    pub(in crate::formats) fn without_core_fields(&self) -> FieldMapping {
        let mut rest = self.clone();
        rest.fields.retain(|(role, _)| matches!(role, FieldRole::Ignore | FieldRole::Expected));
        rest
    }

    /// Returns every field name that the mapping mentions.
    pub(super) fn field_names(&self) -> impl Iterator<Item = &str> {
        let terms = self.terms.iter().filter(|(term, _)| term.is_field());
        self.fields
            .iter()
            .map(|(_, name)| name.as_str())
            .chain(terms.map(|(_, name)| name.as_str()))
    }

    /// Returns the vocabulary term that the user assigned to a field name or response.
    pub(in crate::formats) fn term(&self, name: &str) -> Option<VocabularyTerm> {
        let given = self.terms.iter().find(|(_, external)| external == name).map(|(term, _)| *term);
        given.or((self.role(name) == Some(FieldRole::Expected)).then_some(VocabularyTerm::Expected))
    }

    /// Returns the field name or response that the user assigned to a term.
    pub(in crate::formats) fn name_for_term(&self, term: VocabularyTerm) -> Option<&str> {
        self.terms
            .iter()
            .find(|(canonical, _)| *canonical == term)
            .map(|(_, external)| external.as_str())
    }

    /// Returns whether the user maps a status or error to `fail` or `info`.
    pub(in crate::formats) fn maps_to_fail_or_info(&self, word: &str) -> bool {
        self.types
            .iter()
            .any(|(canonical, external)| matches!(*canonical, "fail" | "info") && external == word)
    }

    /// Returns whether a field holds the status or the error of an operation.
    pub(in crate::formats) fn is_status(&self, name: &str) -> bool {
        matches!(
            self.role(name).or_else(|| FieldRole::from_field_name(name)),
            Some(FieldRole::Outcome | FieldRole::Error)
        )
    }

    /// Returns whether a field holds the key, by the mapping or by its name.
    pub(in crate::formats) fn is_key(&self, name: &str) -> bool {
        self.role(name).or_else(|| FieldRole::from_field_name(name)) == Some(FieldRole::Key)
    }

    /// Returns the `(role, name)` items whose names may first appear anywhere in the file, and so
    /// can be validated only after reading all of it.
    pub(in crate::formats) fn deferred_items(&self) -> Vec<(&'static str, &str)> {
        let fields = self
            .fields
            .iter()
            .filter(|(role, _)| matches!(role, FieldRole::Ignore | FieldRole::Expected));
        let terms = self.terms.iter().filter(|(term, _)| term.is_field());
        let terms = terms
            .filter(|(term, _)| !matches!(term, VocabularyTerm::Deleted | VocabularyTerm::Ack));
        let fields = fields.map(|(role, name)| (role.option_name(), name.as_str()));
        fields.chain(terms.map(|(term, name)| (term.option_name(), name.as_str()))).collect()
    }

    /// Returns whether the user asked to ignore this field or function.
    pub(in crate::formats) fn ignores(&self, name: &str) -> bool {
        self.role(name) == Some(FieldRole::Ignore)
    }

    /// Merges two mappings. If both mention a name, `more` wins.
    #[must_use]
    pub fn and(mut self, more: FieldMapping) -> FieldMapping {
        self.fields.retain(|(_, name)| more.role(name).is_none());
        self.types.retain(|(_, word)| more.phase(word).is_none());
        self.functions.retain(|(_, word)| more.function(word).is_none());
        self.terms.retain(|(_, name)| more.term(name).is_none() && !more.ignores(name));
        self.terms.extend(more.terms);
        self.model = more.model.or(self.model);
        self.is_verbatim |= more.is_verbatim;
        self.is_strict |= more.is_strict;
        self.fields.extend(more.fields);
        self.types.extend(more.types);
        self.functions.extend(more.functions);
        self
    }

    /// Formats a shell-quoted `--fields` option with this mapping plus more `OURS=THEIRS` items.
    pub(crate) fn format_option_with(&self, items: impl IntoIterator<Item = String>) -> String {
        let mut all = self.items();
        all.extend(items);
        format_fields_option(&all)
    }

    /// Parses a single item that Squall generated. An invalid item gives an empty mapping.
    pub(in crate::formats) fn from_item(item: &str) -> FieldMapping {
        FieldMapping::parse(std::iter::once(item)).unwrap_or_default()
    }

    /// Returns whether the mapping has a `time=` item.
    pub(in crate::formats) fn maps_time(&self) -> bool {
        self.fields.iter().any(|(role, _)| *role == FieldRole::Time)
    }

    /// Returns whether the mapping names the field of the invocation time.
    pub(in crate::formats) fn maps_begin(&self) -> bool {
        self.fields.iter().any(|(role, _)| *role == FieldRole::Begin)
    }

    /// Returns whether the mapping names the field of the completion time.
    pub(in crate::formats) fn maps_end(&self) -> bool {
        self.fields.iter().any(|(role, _)| *role == FieldRole::End)
    }

    /// Returns the role that the user assigned to a field.
    pub(super) fn role(&self, field: &str) -> Option<FieldRole> {
        self.fields.iter().find(|(_, external)| external == field).map(|(role, _)| *role)
    }

    /// Returns the event phase that the user assigned to a type or status value.
    pub(super) fn phase(&self, word: &str) -> Option<EventPhase> {
        if matches!(self.term(word), Some(VocabularyTerm::Absent | VocabularyTerm::Mismatch)) {
            return EventPhase::from_option_name("info");
        }
        let (canonical, _) = self.types.iter().find(|(_, external)| external == word)?;
        EventPhase::from_option_name(canonical)
    }

    /// Returns the Squall function that the user assigned to a function name.
    pub(super) fn function(&self, word: &str) -> Option<&'static str> {
        self.functions
            .iter()
            .find(|(_, external)| external == word)
            .map(|(canonical, _)| *canonical)
    }

    /// Returns all items in `OURS=THEIRS` form.
    pub(in crate::formats) fn items(&self) -> Vec<String> {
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
            } else if let Some(term) = VocabularyTerm::from_option_name(canonical) {
                if term == VocabularyTerm::Unit && !["ns", "us", "ms", "s"].contains(&external) {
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
        assert_eq!(names.function("set"), Some("write"));
        assert_eq!(names.items(), ["time=t_ns", "process=worker", "ok=done", "write=set"]);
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
