//! The user's `--fields` mapping of the names in a file, such as
//! `time=t_ns,process=worker,write=set`.

use std::str::FromStr;

use super::question::option;
use super::roles::Role;
use super::words::{FUNCTIONS, Stage};
use crate::escape::visible;
use crate::formats::operation_lines::ROW_FIELDS;
use crate::formats::rename::Renames;
use crate::history::line::EVENT_FIELDS;
use crate::history::vocabulary::Term;
use crate::model::ModelChoice;

/// Maximum length of a name from the file when it is quoted in a message.
const SHOWN_CHARS_MAX: usize = 40;

/// A mapping from a file's own field, type and function names to Squall's.
///
/// Each item is `OURS=THEIRS`, where `OURS` is a field (`time`, `process`, `key`, …), an event type
/// (`invoke`, `ok`, `fail`, `info`) or a function (`write`, `enqueue`, …).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FieldNames {
    pub(super) fields: Vec<(Role, String)>,
    pub(super) types: Vec<(&'static str, String)>,
    pub(super) functions: Vec<(&'static str, String)>,
    terms: Vec<(Term, String)>,
    model: Option<ModelChoice>,
    is_verbatim: bool,
    is_strict: bool,
}

/// Functions that no model has, but that normalisation translates.
const NORMALISED_FUNCTIONS: [&str; 3] = ["scan", "commit", "abort"];

/// The roles of the fields in Squall's own event format.
const EVENT_ROLES: [Role; 9] = [
    Role::Index,
    Role::Time,
    Role::Type,
    Role::Process,
    Role::F,
    Role::Key,
    Role::Value,
    Role::Node,
    Role::Error,
];

/// The event types that `--fields` accepts.
const TYPES: [&str; 4] = ["invoke", "ok", "fail", "info"];

impl FieldNames {
    /// Returns whether the mapping has no items.
    pub fn is_empty(&self) -> bool {
        self.typed().is_empty()
    }

    /// Sets the model that the user chose, so that no name is interpreted in conflict with it.
    #[must_use]
    pub fn for_model(self, model: ModelChoice) -> FieldNames {
        FieldNames { model: Some(model), ..self }
    }

    /// Returns the model that the user chose, if any.
    pub fn model(&self) -> Option<ModelChoice> {
        self.model
    }

    /// Leaves interpretation to a user-supplied model. Functions keep their names, responses are
    /// not interpreted, and [`History::extra_fields`](crate::history::History::extra_fields) holds
    /// JSON fields and table columns under their original names.
    #[must_use]
    pub fn verbatim(self) -> FieldNames {
        FieldNames { is_verbatim: true, ..self }
    }

    /// Makes reading fail if the file is ambiguous, or has anything that is neither understood nor
    /// explicitly ignored.
    #[must_use]
    pub fn strict(self) -> FieldNames {
        FieldNames { is_strict: true, ..self }
    }

    pub(crate) fn is_verbatim(&self) -> bool {
        self.is_verbatim
    }

    pub(crate) fn is_strict(&self) -> bool {
        self.is_strict
    }

    /// Returns whether the mapping assigns a core role, such as time or process, to any field.
    pub(in crate::formats) fn names_columns(&self) -> bool {
        self.fields.iter().any(|(role, _)| !matches!(role, Role::Ignore | Role::Expected))
    }

    /// Returns whether the mapping prevents the fast readers from reading the file unchanged.
    pub(in crate::formats) fn needs_records(&self) -> bool {
        let hides_a_column =
            |name: &str| EVENT_FIELDS.contains(&name) || ROW_FIELDS.contains(&name);
        self.names_columns()
            || !(self.types.is_empty() && self.functions.is_empty())
            || self.fields.iter().any(|(_, name)| hides_a_column(name))
            || self.field_names().any(|name| name.contains('.'))
    }

    /// Returns the field renames that turn the file into Squall's event format; `None` if the
    /// mapping needs more than renaming, or renames nothing.
    pub(in crate::formats) fn renames(&self) -> Option<Renames> {
        let mut renames = Renames::default();
        for (role, name) in &self.fields {
            match role {
                Role::Ignore | Role::Expected if !EVENT_FIELDS.contains(&name.as_str()) => {}
                role if EVENT_ROLES.contains(role) => {
                    let is_first = renames.names.iter().all(|(_, new)| *new != role.word());
                    is_first.then(|| renames.names.push((name.clone(), role.word())))?;
                }
                _ => return None,
            }
        }
        renames.nested =
            self.field_names().filter(|name| name.contains('.')).map(str::to_owned).collect();
        let says_no_more = self.types.is_empty() && self.functions.is_empty();
        (says_no_more && !(renames.names.is_empty() && renames.nested.is_empty()))
            .then_some(renames)
    }

    /// Returns the part of the mapping that still applies after the core fields were renamed.
    pub(in crate::formats) fn without_columns(&self) -> FieldNames {
        let mut rest = self.clone();
        rest.fields.retain(|(role, _)| matches!(role, Role::Ignore | Role::Expected));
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
    pub(in crate::formats) fn term(&self, name: &str) -> Option<Term> {
        let given = self.terms.iter().find(|(_, theirs)| theirs == name).map(|(term, _)| *term);
        given.or((self.role(name) == Some(Role::Expected)).then_some(Term::Expected))
    }

    /// Returns the field name or response that the user assigned to a term.
    pub(in crate::formats) fn name_of(&self, term: Term) -> Option<&str> {
        self.terms.iter().find(|(ours, _)| *ours == term).map(|(_, theirs)| theirs.as_str())
    }

    /// Returns whether the user maps a status or error to `fail` or `info`.
    pub(in crate::formats) fn calls_it_failure(&self, word: &str) -> bool {
        self.types.iter().any(|(ours, theirs)| matches!(*ours, "fail" | "info") && theirs == word)
    }

    /// Returns whether a field holds the status or the error of an operation.
    pub(in crate::formats) fn is_status(&self, name: &str) -> bool {
        matches!(
            self.role(name).or_else(|| Role::of_field(name)),
            Some(Role::Outcome | Role::Error)
        )
    }

    /// Returns whether a field holds the key, by the mapping or by its name.
    pub(in crate::formats) fn is_key(&self, name: &str) -> bool {
        self.role(name).or_else(|| Role::of_field(name)) == Some(Role::Key)
    }

    /// Returns the `(role, name)` items whose names may first appear anywhere in the file, and so
    /// can be validated only after reading all of it.
    pub(in crate::formats) fn late_names(&self) -> Vec<(&'static str, &str)> {
        let fields =
            self.fields.iter().filter(|(role, _)| matches!(role, Role::Ignore | Role::Expected));
        let terms = self.terms.iter().filter(|(term, _)| term.is_field());
        let terms = terms.filter(|(term, _)| !matches!(term, Term::Deleted | Term::Ack));
        let fields = fields.map(|(role, name)| (role.word(), name.as_str()));
        fields.chain(terms.map(|(term, name)| (term.option(), name.as_str()))).collect()
    }

    /// Returns whether the user asked to ignore this field or function.
    pub(in crate::formats) fn ignores(&self, name: &str) -> bool {
        self.role(name) == Some(Role::Ignore)
    }

    /// Merges two mappings. If both mention a name, `more` wins.
    #[must_use]
    pub fn and(mut self, more: FieldNames) -> FieldNames {
        self.fields.retain(|(_, name)| more.role(name).is_none());
        self.types.retain(|(_, word)| more.stage(word).is_none());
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
    pub(crate) fn option_with(&self, items: impl IntoIterator<Item = String>) -> String {
        let mut all = self.typed();
        all.extend(items);
        option(&all)
    }

    /// Parses a single item that Squall generated. An invalid item gives an empty mapping.
    pub(in crate::formats) fn from_item(item: &str) -> FieldNames {
        FieldNames::parse(std::iter::once(item)).unwrap_or_default()
    }

    /// Returns whether the mapping has a `time=` item.
    pub(in crate::formats) fn says_moment(&self) -> bool {
        self.fields.iter().any(|(role, _)| *role == Role::Time)
    }

    /// Returns whether the mapping names the field of the invocation time.
    pub(in crate::formats) fn says_begin(&self) -> bool {
        self.fields.iter().any(|(role, _)| *role == Role::Begin)
    }

    /// Returns whether the mapping names the field of the completion time.
    pub(in crate::formats) fn says_end(&self) -> bool {
        self.fields.iter().any(|(role, _)| *role == Role::End)
    }

    /// Returns the role that the user assigned to a field.
    pub(super) fn role(&self, field: &str) -> Option<Role> {
        self.fields.iter().find(|(_, theirs)| theirs == field).map(|(role, _)| *role)
    }

    /// Returns the event phase that the user assigned to a type or status value.
    pub(super) fn stage(&self, word: &str) -> Option<Stage> {
        if matches!(self.term(word), Some(Term::Absent | Term::Mismatch)) {
            return Stage::typed("info");
        }
        let (ours, _) = self.types.iter().find(|(_, theirs)| theirs == word)?;
        Stage::typed(ours)
    }

    /// Returns the Squall function that the user assigned to a function name.
    pub(super) fn function(&self, word: &str) -> Option<&'static str> {
        self.functions.iter().find(|(_, theirs)| theirs == word).map(|(ours, _)| *ours)
    }

    /// Returns all items in `OURS=THEIRS` form.
    pub(in crate::formats) fn typed(&self) -> Vec<String> {
        let fields = self.fields.iter().map(|(role, theirs)| (role.word(), theirs));
        let words = self.types.iter().chain(&self.functions).map(|(ours, theirs)| (*ours, theirs));
        let terms = self.terms.iter().map(|(term, theirs)| (term.option(), theirs));
        fields.chain(words).chain(terms).map(|(ours, theirs)| format!("{ours}={theirs}")).collect()
    }
}

impl FromStr for FieldNames {
    type Err = String;

    fn from_str(text: &str) -> Result<FieldNames, String> {
        FieldNames::parse(text.split(',').map(str::trim).filter(|item| !item.is_empty()))
    }
}

impl FieldNames {
    fn parse<'i>(items: impl Iterator<Item = &'i str>) -> Result<FieldNames, String> {
        let mut names = FieldNames::default();
        for item in items {
            let shown = visible(item, SHOWN_CHARS_MAX);
            let (ours, theirs) = item.split_once('=').ok_or_else(|| {
                format!("`{shown}` is not a `role=name` pair such as `time=t_ns`")
            })?;
            let (ours, theirs) = (ours.trim(), theirs.trim());
            if theirs.is_empty() || theirs == "…" || theirs == "..." {
                return Err(format!(
                    "`{shown}` is incomplete: after `=`, write the name that the file uses"
                ));
            }
            if let Some(role) = Role::typed(ours) {
                names.fields.push((role, theirs.to_owned()));
            } else if let Some(known) = TYPES.into_iter().find(|known| *known == ours) {
                names.types.push((known, theirs.to_owned()));
            } else if let Some(known) =
                FUNCTIONS.into_iter().chain(NORMALISED_FUNCTIONS).find(|known| *known == ours)
            {
                names.functions.push((known, theirs.to_owned()));
            } else if let Some(term) = Term::from_option(ours) {
                if term == Term::Unit && !["ns", "us", "ms", "s"].contains(&theirs) {
                    return Err(format!("`{shown}` has an unknown time unit: use ns, us, ms or s"));
                }
                names.terms.push((term, theirs.to_owned()));
            } else {
                let swapped = Role::typed(theirs).is_some() || FUNCTIONS.contains(&theirs);
                let hint = if swapped {
                    format!("; did you mean `{}={}`?", visible(theirs, 40), visible(ours, 40))
                } else {
                    "; expected time, type, process, f, key, value, index, begin, end, outcome, \
                     error, id, node, argument, result, expected, new, ignore, an event type, a \
                     function, or one of the condition, expiry and range names in docs/formats.md"
                        .to_owned()
                };
                return Err(format!("unknown role `{}`{hint}", visible(ours, SHOWN_CHARS_MAX)));
            }
        }
        Ok(names)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_item_says_what_a_name_means() {
        let names: FieldNames = "time=t_ns, process=worker,write=set,ok=done".parse().unwrap();
        assert_eq!(names.role("t_ns"), Some(Role::Time));
        assert_eq!(names.role("set"), None);
        assert_eq!(names.function("set"), Some("write"));
        assert_eq!(names.typed(), ["time=t_ns", "process=worker", "ok=done", "write=set"]);
        for (text, said) in [
            ("time", "not a `role=name` pair"),
            ("time=", "is incomplete"),
            ("time=…", "is incomplete"),
            ("worker=process", "did you mean `process=worker`?"),
            ("zeit=t", "expected time"),
        ] {
            let error = text.parse::<FieldNames>().unwrap_err();
            assert!(error.contains(said), "{error}");
        }
        assert!("".parse::<FieldNames>().unwrap().is_empty());
    }
}
