//! Reports what normalisation did not understand. The verdict lists it, and `--strict` rejects it.

use super::{SHOWN_CHARS_MAX, is_status_field, response_term};
use crate::escape::printable;
use crate::formats::FieldMapping;
use crate::formats::interpret::InterpretationSet;
use crate::formats::records::{is_known_function, json_to_name};
use crate::formats::text::FileAmbiguities;
use crate::history::error::{HistoryReadError, ReadErrorKind};
use crate::history::vocabulary::same_name;
use crate::history::{History, NonClientEvent};
use crate::model::ModelChoice;

/// Extra fields that the models read directly.
const MODEL_FIELDS: [&str; 2] = ["final", "seek_to_beginning"];

/// Maximum number of names listed in one message.
const LISTED_NAMES_MAX: usize = 20;

fn meaning_error(message: String) -> HistoryReadError {
    HistoryReadError {
        line: 1,
        column: None,
        operation: None,
        kind: ReadErrorKind::Meaning(message),
    }
}

/// Formats names for a message, as in "`a`, `b` and 3 more".
pub(crate) fn format_name_list(names: &[impl AsRef<str>]) -> String {
    let shown = names.iter().take(LISTED_NAMES_MAX);
    let shown: Vec<String> =
        shown.map(|it| format!("`{}`", printable(it.as_ref(), SHOWN_CHARS_MAX))).collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

/// Returns the extra fields that normalisation did not use and the user did not explicitly ignore.
pub(in crate::formats) fn ignored_fields(history: &History, mapping: &FieldMapping) -> Vec<String> {
    let is_used = |name: &str| {
        history.annotations().is_some_and(|annotations| annotations.applied_fields.contains(name))
            || mapping.ignores(name)
            || mapping.term(name).is_some()
            || MODEL_FIELDS.iter().any(|known| same_name(known, name))
    };
    let table = history.extra_field_table();
    // Readers interpret a key list or a status such as 404, and also store it as an extra field.
    let is_stored_twice = |name: &str, json: &str| {
        mapping.is_key(name) && json.starts_with('[')
            || is_status_field(name, &table, mapping)
                && (json == "null"
                    || response_term(&json_to_name(json), &FieldMapping::default()).is_some())
    };
    let names =
        table.first_values().filter(|(name, json)| !is_used(name) && !is_stored_twice(name, json));
    names.filter(|_| !mapping.is_verbatim()).map(|(name, _)| name.to_owned()).collect()
}

/// Checks that the file has every name in `--fields`. `dropped` lists the ignored functions that
/// the file had.
///
/// # Errors
/// Fails at the first name that the file lacks.
pub(in crate::formats) fn check_mapped_names_exist(
    history: &History,
    mapping: &FieldMapping,
    dropped: &[(String, usize)],
) -> Result<(), HistoryReadError> {
    let table = history.extra_field_table();
    for (role, name) in mapping.deferred_items() {
        if !table.names().any(|it| it == name) && !dropped.iter().any(|(it, _)| it == name) {
            let name = printable(name, SHOWN_CHARS_MAX);
            let what = if role == "ignore" { "field or function" } else { "field" };
            let others: Vec<&str> = table.names().collect();
            let others = if others.is_empty() {
                String::new()
            } else {
                format!("; other fields in the file: {}", format_name_list(&others))
            };
            return Err(meaning_error(format!(
                "`--fields {role}={name}`: no line has this {what}{others}"
            )));
        }
    }
    Ok(())
}

/// Enforces `--strict`.
///
/// # Errors
/// Fails if anything in the file is neither understood nor ignored, or if the file is ambiguous.
pub(in crate::formats) fn enforce_strict(
    interpretations: &InterpretationSet,
    ambiguities: &FileAmbiguities,
) -> Result<(), HistoryReadError> {
    match first_strict_objection(interpretations, ambiguities) {
        Some(doubt) => Err(meaning_error(format!("`--strict` rejects this file: {doubt}"))),
        None => Ok(()),
    }
}

fn first_strict_objection(
    interpretations: &InterpretationSet,
    ambiguities: &FileAmbiguities,
) -> Option<String> {
    let (history, mapping) = (&interpretations.main.history, &interpretations.fields);
    let ignoring = |names: &[&str]| {
        mapping.format_option_with(names.iter().map(|name| format!("ignore={name}")))
    };
    let fields: Vec<&str> = interpretations.ignored_fields.iter().map(String::as_str).collect();
    if !fields.is_empty() {
        let (names, option) = (format_name_list(&fields), ignoring(&fields));
        return Some(format!(
            "Squall does not recognize {names}; if such fields cannot affect the verdict, type \
             `{option}`"
        ));
    }
    let functions: Vec<&str> =
        history.functions.iter().filter(|name| !is_known_function(name)).collect();
    if !functions.is_empty() && !mapping.is_verbatim() {
        let (names, option) = (format_name_list(&functions), ignoring(&functions));
        return Some(format!(
            "no built-in model supports {names}; supply your own model with `--model-program`, or \
             to skip these operations, type `{option}`"
        ));
    }
    if let Some(field) = history.annotations().and_then(|annotations| annotations.unchecked.first())
    {
        return Some(format!(
            "{}; to ignore this field, type `{}`",
            field.reason,
            ignoring(&[&field.name])
        ));
    }
    if let Some(word) = &ambiguities.ambiguous_status {
        let [failed, unknown] =
            ["fail", "info"].map(|ours| mapping.format_option_with([format!("{ours}={word}")]));
        let word = printable(word, SHOWN_CHARS_MAX);
        return Some(format!(
            "the status `{word}` could mean an unknown outcome or a definite failure; type \
             `{unknown}` or `{failed}`"
        ));
    }
    let stray = history.marks.iter().find(|mark| mark.is_external_operation());
    let cut = history.cut_line.map(|cut| format!("line {} is truncated", cut.line));
    let skipped = ambiguities.skipped_line.or(stray.map(|NonClientEvent { line, .. }| *line));
    let skipped = skipped.map(|line| format!("line {line} is not part of any operation"));
    let doubt = history.doubts.first().map(|doubt| doubt.reason.clone());
    // Sets and counters both have `add`.
    let is_model_open = history.functions.iter().eq(["add"])
        && mapping.model().or(ModelChoice::from_header(history)).is_none()
        && !mapping.is_verbatim();
    let model = is_model_open.then(|| {
        "`add` could be a set or a counter operation; to choose the model, type `--model NAME`"
            .into()
    });
    cut.or(skipped).or(doubt).or(model).or_else(|| describe_alternative(interpretations))
}

/// Describes how to choose between the main interpretation and the first alternative. An order that
/// only breaks ties between equal times contradicts nothing, so it is checked and not reported.
fn describe_alternative(interpretations: &InterpretationSet) -> Option<String> {
    let only_in = |flags: &[&'static str], others: &[&'static str]| -> Vec<&'static str> {
        flags.iter().filter(|flag| !others.contains(flag)).copied().collect()
    };
    interpretations.others.iter().find_map(|other| {
        let (one, two) = (
            only_in(&interpretations.main.flags, &other.flags),
            only_in(&other.flags, &interpretations.main.flags),
        );
        let is_tie = other.history.moments.only_break_ties()
            && two.iter().any(|it| it.starts_with("--order"));
        let are_options = one.iter().chain(&two).all(|flag| flag.starts_with("--"));
        (!is_tie).then(|| match are_options {
            true => format!(
                "the history can be interpreted in two ways; to choose one, type `{}` or `{}`",
                one.join(" "),
                two.join(" ")
            ),
            false => {
                format!(
                    "the history can be interpreted in two ways: {}, or {}",
                    one.join(" "),
                    two.join(" ")
                )
            }
        })
    })
}
