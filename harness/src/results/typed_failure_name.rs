//! Reads the names of failures that users copy into triage files and options.

use super::failure_key::FailureKey;
use super::symptom::Symptom;
use crate::stored::failure_names::parse_name;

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
    match &*key.rule {
        "" => Err(format!("`{name}` is not the name of a failure")),
        // These kinds are the store's own text.
        "crash" | "log" | "check" => Ok(key),
        rule if is_driver_rule(rule) => Ok(key),
        _ if has_brackets => Err(format!("`{name}` ends with a symptom that does not exist")),
        _ => Ok(key),
    }
}

/// Returns whether `name` lacks its system.
fn begins_with_rule(name: &str) -> bool {
    let Some((first, _)) = split_symptom(name).0.split_once(": ") else { return true };
    ["crash", "log", "check", "isolation", "feeds", "siblings"].contains(&first)
        || is_driver_rule(first) && first != "test"
}

pub(crate) fn split_symptom(name: &str) -> (&str, Symptom) {
    let parts = name.strip_suffix(']').and_then(|name| name.rsplit_once(" ["));
    let parsed = parts.and_then(|(base, symptom)| Some((base, symptom.parse().ok()?)));
    parsed.unwrap_or((name, Symptom::default()))
}

pub(crate) fn is_driver_rule(rule: &str) -> bool {
    matches!(rule.split(' ').next(), Some("driver" | "finally" | "test"))
}
