//! Reads the names and ids of failures that users copy into triage files and options.

use std::fmt;
use std::str::FromStr;

use squall_checker::check::Rule;
use squall_checker::model::ModelChoice;
use squall_checker::transactions::IsolationLevel;

use super::failure_id::FailureId;
use super::failure_key::FailureKey;
use super::symptom::Symptom;
use crate::stored::failure_names::parse_name;

/// A failure as a user refers to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum TypedFailure {
    Name(FailureKey),
    Id(FailureId),
}

impl TypedFailure {
    /// Returns the key that the user means, if that can be told with the help of `other`.
    pub(crate) fn key_beside(&self, other: &FailureKey) -> Option<FailureKey> {
        match self {
            TypedFailure::Name(key) => Some(key.clone()),
            TypedFailure::Id(id) => id.expand(&other.without_settings()),
        }
    }
}

impl FromStr for TypedFailure {
    type Err = String;

    fn from_str(text: &str) -> Result<TypedFailure, String> {
        match text.trim().parse() {
            Ok(id) => Ok(TypedFailure::Id(id)),
            Err(()) => parse_typed_name(text).map(TypedFailure::Name),
        }
    }
}

impl fmt::Display for TypedFailure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TypedFailure::Name(key) => key.fmt(formatter),
            TypedFailure::Id(id) => id.fmt(formatter),
        }
    }
}

/// Reads a name that a user has copied from a summary.
///
/// # Errors
/// If it does not have the form of a name, so that a typing error does not go unnoticed.
pub(crate) fn parse_typed_name(name: &str) -> Result<FailureKey, String> {
    let labels = ["new: ", "accepted: ", "back again: ", "failure: "];
    let mut name = name.trim();
    for label in labels {
        // A cluster file may be called `new.toml`.
        name = name.strip_prefix(label).filter(|rest| !begins_with_rule(rest)).unwrap_or(name);
    }
    let (key, (base, _)) = (parse_name(name), split_symptom(name));
    let has_brackets = base.ends_with(']') || base.rfind('[') > base.rfind(']');
    match &key.rule {
        rule if rule.is_missing() => {
            Err(format!("`{name}` is not the name or the id of a failure"))
        }
        // These kinds are the store's own text.
        Rule::Crash | Rule::Log | Rule::Check => Ok(key),
        rule if rule.is_about_drivers() => Ok(key),
        _ if has_brackets => Err(format!("`{name}` ends with a symptom that does not exist")),
        _ => Ok(key),
    }
}

/// Checks that some run could have the failure `key`. Stored names need not pass this test.
///
/// # Errors
/// If its rule does not exist, its system or settings are malformed, or its kind is only a placeholder.
pub(crate) fn ensure_can_occur(key: &FailureKey) -> Result<(), String> {
    if let Rule::Named(name) = &key.rule
        && ModelChoice::from_name(name).is_none()
        && name.parse::<IsolationLevel>().is_err()
    {
        return Err(format!("`{name}` is not the name of a rule"));
    }
    if !key.settings.is_empty() && !key.settings.contains('=') {
        return Err(format!("`{}` is no setting such as `sync=off`", key.settings));
    }
    if let Some(stem) = key.system.strip_suffix(".toml").filter(|stem| *stem != "squall") {
        return Err(format!("the failures of `{}` begin with `{stem}`", key.system));
    }
    match key.kind.as_deref() {
        Some("…" | "..." | "*") => {
            Err(format!("`{key}` has a placeholder instead of the failure's kind"))
        }
        _ => Ok(()),
    }
}

/// Returns whether `name` lacks its system.
fn begins_with_rule(name: &str) -> bool {
    let Some((first, _)) = split_symptom(name).0.split_once(": ") else { return true };
    match Rule::from(first) {
        Rule::Crash | Rule::Log | Rule::Check | Rule::Isolation | Rule::Feeds | Rule::Siblings => {
            true
        }
        // A cluster file may be called `test.toml`.
        Rule::Test => false,
        rule => rule.is_about_drivers(),
    }
}

pub(crate) fn split_symptom(name: &str) -> (&str, Symptom) {
    let parts = name.strip_suffix(']').and_then(|name| name.rsplit_once(" ["));
    let parsed = parts.and_then(|(base, symptom)| Some((base, symptom.parse().ok()?)));
    parsed.unwrap_or((name, Symptom::default()))
}
