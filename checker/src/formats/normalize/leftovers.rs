//! Reports what normalisation did not understand. The verdict lists it, and `--strict` rejects it.

use super::{SHOWN_CHARS_MAX, answer_term, is_status};
use crate::escape::visible;
use crate::formats::FieldNames;
use crate::formats::interpret::Interpretations;
use crate::formats::records::{is_function, name_of};
use crate::formats::text::Open;
use crate::history::error::{ReadError, ReadErrorKind};
use crate::history::vocabulary::same_name;
use crate::history::{History, Mark};
use crate::model::ModelChoice;

/// Extra fields that the models read directly.
const MODEL_FIELDS: [&str; 2] = ["final", "seek_to_beginning"];

/// Maximum number of names listed in one message.
const SHOWN_MAX: usize = 20;

fn refusal(message: String) -> ReadError {
    ReadError { line: 1, column: None, operation: None, kind: ReadErrorKind::Meaning(message) }
}

/// Formats names for a message, as in "`a`, `b` and 3 more".
pub(crate) fn listed(names: &[impl AsRef<str>]) -> String {
    let shown = names.iter().take(SHOWN_MAX);
    let shown: Vec<String> =
        shown.map(|it| format!("`{}`", visible(it.as_ref(), SHOWN_CHARS_MAX))).collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

/// Returns the extra fields that normalisation did not use and the user did not explicitly ignore.
pub(in crate::formats) fn ignored_fields(history: &History, given: &FieldNames) -> Vec<String> {
    let is_used = |name: &str| {
        history.annotations().is_some_and(|annotations| annotations.applied_fields.contains(name))
            || given.ignores(name)
            || given.term(name).is_some()
            || MODEL_FIELDS.iter().any(|known| same_name(known, name))
    };
    let table = history.extra_field_table();
    // Readers interpret a key list or a status such as 404, and also store it as an extra field.
    let is_stored_twice = |name: &str, json: &str| {
        given.is_key(name) && json.starts_with('[')
            || is_status(name, &table, given)
                && (json == "null" || answer_term(&name_of(json), &FieldNames::default()).is_some())
    };
    let names =
        table.first_values().filter(|(name, json)| !is_used(name) && !is_stored_twice(name, json));
    names.filter(|_| !given.is_verbatim()).map(|(name, _)| name.to_owned()).collect()
}

/// Checks that the file has every name in `--fields`. `dropped` lists the ignored functions that
/// the file had.
///
/// # Errors
/// Fails at the first name that the file lacks.
pub(in crate::formats) fn check_given_names(
    history: &History,
    given: &FieldNames,
    dropped: &[(String, usize)],
) -> Result<(), ReadError> {
    let table = history.extra_field_table();
    for (ours, name) in given.late_names() {
        if !table.names().any(|it| it == name) && !dropped.iter().any(|(it, _)| it == name) {
            let name = visible(name, SHOWN_CHARS_MAX);
            let what = if ours == "ignore" { "field or function" } else { "field" };
            let others: Vec<&str> = table.names().collect();
            let others = if others.is_empty() {
                String::new()
            } else {
                format!("; other fields in the file: {}", listed(&others))
            };
            return Err(refusal(format!(
                "`--fields {ours}={name}`: no line has this {what}{others}"
            )));
        }
    }
    Ok(())
}

/// Enforces `--strict`.
///
/// # Errors
/// Fails if anything in the file is neither understood nor ignored, or if the file is ambiguous.
pub(in crate::formats) fn check_strictly(
    all: &Interpretations,
    open: &Open,
) -> Result<(), ReadError> {
    match first_doubt(all, open) {
        Some(doubt) => Err(refusal(format!("`--strict` rejects this file: {doubt}"))),
        None => Ok(()),
    }
}

fn first_doubt(all: &Interpretations, open: &Open) -> Option<String> {
    let (history, given) = (&all.main.history, &all.fields);
    let ignoring =
        |names: &[&str]| given.option_with(names.iter().map(|name| format!("ignore={name}")));
    let fields: Vec<&str> = all.ignored_fields.iter().map(String::as_str).collect();
    if !fields.is_empty() {
        let (names, option) = (listed(&fields), ignoring(&fields));
        return Some(format!(
            "Squall does not recognize {names}; if such fields cannot affect the verdict, type \
             `{option}`"
        ));
    }
    let functions: Vec<&str> = history.functions.iter().filter(|name| !is_function(name)).collect();
    if !functions.is_empty() && !given.is_verbatim() {
        let (names, option) = (listed(&functions), ignoring(&functions));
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
    if let Some(word) = &open.vague_status {
        let [failed, unknown] =
            ["fail", "info"].map(|ours| given.option_with([format!("{ours}={word}")]));
        let word = visible(word, SHOWN_CHARS_MAX);
        return Some(format!(
            "the status `{word}` could mean an unknown outcome or a definite failure; type \
             `{unknown}` or `{failed}`"
        ));
    }
    let stray = history.marks.iter().find(|mark| mark.is_operation_of_stranger());
    let cut = history.cut_line.map(|cut| format!("line {} is truncated", cut.line));
    let skipped = open.skipped_line.or(stray.map(|Mark { line, .. }| *line));
    let skipped = skipped.map(|line| format!("line {line} is not part of any operation"));
    let doubt = history.doubts.first().map(|doubt| doubt.reason.clone());
    // Sets and counters both have `add`.
    let is_model_open = history.functions.iter().eq(["add"])
        && given.model().or(ModelChoice::declared(history)).is_none()
        && !given.is_verbatim();
    let model = is_model_open.then(|| {
        "`add` could be a set or a counter operation; to choose the model, type `--model NAME`"
            .into()
    });
    cut.or(skipped).or(doubt).or(model).or_else(|| second_reading(all))
}

/// Describes how to choose between the main interpretation and the first alternative. An order that
/// only breaks ties between equal times contradicts nothing, so it is checked and not reported.
fn second_reading(all: &Interpretations) -> Option<String> {
    let only_in = |flags: &[&'static str], others: &[&'static str]| -> Vec<&'static str> {
        flags.iter().filter(|flag| !others.contains(flag)).copied().collect()
    };
    all.others.iter().find_map(|other| {
        let (one, two) =
            (only_in(&all.main.flags, &other.flags), only_in(&other.flags, &all.main.flags));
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
