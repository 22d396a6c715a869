//! Reports what normalisation did not understand. The verdict lists it, and `--strict` rejects it.

use std::borrow::Cow;

use squall_history::error::{HistoryReadError, ReadErrorKind};
use squall_history::escape::printable;
use squall_history::micro_operations::SQL_FUNCTION;
use squall_history::models::ModelChoice;
use squall_history::operation::Outcome;
use squall_history::vocabulary::{response_codes, same_name};
use squall_history::{History, NonClientEvent};

use super::{SHOWN_CHARS_MAX, classify_response_text, is_status_or_error_field};
use crate::FieldMapping;
use crate::interpret::{HistoryInterpretations, ReadingQuestion, Relevance};
use crate::records::looks_like_failure;
use crate::records::{is_known_function, json_to_name};
use crate::text::ImportAmbiguities;

/// Non-standard event fields that the consistency models use or that `witness.jsonl` has, and that
/// are therefore not reported as unrecognised.
const MODEL_FIELDS: [&str; 3] = ["final", "seek_to_beginning", "line"];

/// Maximum number of names listed in one message.
const LISTED_NAMES_MAX: usize = 20;

fn file_interpretation_error(message: String) -> HistoryReadError {
    HistoryReadError {
        line: 1,
        column: None,
        operation: None,
        kind: ReadErrorKind::Meaning(message),
    }
}

/// Formats names for a message, as in "`a`, `b` and 3 more".
pub fn format_name_list(names: &[impl AsRef<str>]) -> String {
    let shown = names.iter().take(LISTED_NAMES_MAX);
    let shown: Vec<String> =
        shown.map(|it| format!("`{}`", printable(it.as_ref(), SHOWN_CHARS_MAX))).collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

/// Returns the names of the file's non-standard fields that Squall did not understand. Fields that
/// the user asked to ignore are left out.
pub(crate) fn ignored_fields(history: &History, mapping: &FieldMapping) -> Vec<String> {
    let is_used = |name: &str| {
        history.annotations().is_some_and(|annotations| annotations.applied_fields.contains(name))
            || mapping.ignores(name)
            || mapping.meaning_of(name).is_some()
            || MODEL_FIELDS.iter().any(|known| same_name(known, name))
    };
    let table = history.shared_extra_fields();
    // Readers interpret a key list or a status such as 404, and also store it as an extra field.
    let is_stored_twice = |name: &str, json: &str| {
        mapping.is_key_field(name) && json.starts_with('[')
            || is_status_or_error_field(name, &table, mapping)
                && (json == "null"
                    || classify_response_text(&json_to_name(json), mapping).is_some()
                    || classify_response_text(&json_to_name(json), &FieldMapping::default())
                        .is_some())
    };
    // Such a field is not understood just because some of its words are.
    let has_unheard_failure = |name: &str| {
        let is_unheard = |json: &str| {
            looks_like_failure(json)
                && classify_response_text(&json_to_name(json), mapping).is_none()
        };
        let mut successes = history.operations.iter().filter(|it| it.outcome == Outcome::Ok);
        is_status_or_error_field(name, &table, mapping)
            && !mapping.ignores(name)
            && mapping.meaning_of(name).is_none()
            && successes.any(|it| {
                table.operation_fields(it).any(|field| field.0 == name && is_unheard(field.1))
            })
    };
    let names = table.first_value_per_field().filter(|(name, json)| {
        !is_used(name) && !is_stored_twice(name, json) || has_unheard_failure(name)
    });
    names.map(|(name, _)| name.to_owned()).collect()
}

/// Checks that every name given in `--fields` occurs in the file. A name may also occur in
/// `dropped_functions`, the functions whose operations were skipped at the user's request.
///
/// # Errors
/// Fails at the first name that the file lacks.
pub(crate) fn check_fields_option_names_exist(
    history: &History,
    mapping: &FieldMapping,
    dropped_functions: &[(String, usize)],
) -> Result<(), HistoryReadError> {
    let table = history.shared_extra_fields();
    for (role, name) in mapping.fields_to_check_at_eof() {
        let is_pseudo_field =
            (role, name) == ("applied", super::RESULT) && super::is_set_history(history, mapping);
        if !is_pseudo_field
            && !table.names().any(|it| it == name)
            && !dropped_functions.iter().any(|(it, _)| it == name)
        {
            let name = printable(name, SHOWN_CHARS_MAX);
            let what = if role == "ignore" { "field or function" } else { "field" };
            let others: Vec<&str> = table.names().collect();
            let others = if others.is_empty() {
                String::new()
            } else {
                format!("; other fields in the file: {}", format_name_list(&others))
            };
            return Err(file_interpretation_error(format!(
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
pub(crate) fn enforce_strict_mode(
    interpretations: &HistoryInterpretations,
    ambiguities: &ImportAmbiguities,
) -> Result<(), HistoryReadError> {
    match first_strict_mode_error(interpretations, ambiguities) {
        Some(doubt) => {
            Err(file_interpretation_error(format!("`--strict` rejects this file: {doubt}")))
        }
        None => Ok(()),
    }
}

fn first_strict_mode_error(
    interpretations: &HistoryInterpretations,
    ambiguities: &ImportAmbiguities,
) -> Option<String> {
    let (history, mapping) = (&interpretations.main.history, &interpretations.fields);
    let ignoring = |names: &[&str]| {
        mapping.to_fields_option(names.iter().map(|name| format!("ignore={name}")))
    };
    let fields = interpretations.ignored_fields().iter().map(String::as_str);
    let fields: Vec<&str> = fields.filter(|name| mapping.meaning_of(name).is_none()).collect();
    if !fields.is_empty() {
        let (names, option) = (format_name_list(&fields), ignoring(&fields));
        let role = interpretations.omissions.gaps.proposals.first();
        let role = role.map_or_else(String::new, |it| {
            let option = mapping.to_fields_option(it.items.clone());
            format!("; for {} as {}, type `{option}`", format_name_list(&it.fields), it.role)
        });
        return Some(format!(
            "Squall does not recognize {names}{role}; if such fields cannot affect the verdict, \
             type `{option}`"
        ));
    }
    let is_sql = |name: &str| name == SQL_FUNCTION && history.has_sql_transactions();
    let functions: Vec<&str> =
        history.functions.iter().filter(|name| !is_known_function(name) && !is_sql(name)).collect();
    if !functions.is_empty() && !mapping.keeps_operations_verbatim() {
        let (names, option) = (format_name_list(&functions), ignoring(&functions));
        return Some(format!(
            "no built-in model supports {names}; supply your own model with `--model-program`, or \
             to skip these operations, type `{option}`"
        ));
    }
    if let Some(field) =
        history.annotations().and_then(|annotations| annotations.unsupported_fields.first())
    {
        return Some(format!(
            "{}; to ignore this field, type `{}`",
            field.reason,
            ignoring(&[&field.name])
        ));
    }
    if let Some(word) = &ambiguities.ambiguous_status {
        let [failed, unknown] =
            ["fail", "info"].map(|ours| mapping.to_fields_option([format!("{ours}={word}")]));
        let word = printable(word, SHOWN_CHARS_MAX);
        return Some(format!(
            "the status `{word}` could mean an unknown outcome or a definite failure; type \
             `{unknown}` or `{failed}`"
        ));
    }
    let stray = history.marks.iter().find(|mark| mark.is_other_tools_operation());
    let cut = history.cut_line.map(|cut| format!("line {} is truncated", cut.line));
    let skipped = ambiguities
        .skipped_lines
        .map(|(first, _)| first)
        .or(stray.map(|NonClientEvent { line, .. }| *line));
    let skipped = skipped.map(|line| format!("line {line} is not part of any operation"));
    let doubt = history.doubts.first().map(|doubt| doubt.reason.clone());
    // Sets and counters both have `add`.
    let is_model_open = history.functions.iter().eq(["add"])
        && mapping.model().or(ModelChoice::from_header(history)).is_none()
        && !mapping.keeps_operations_verbatim();
    let model = is_model_open.then(|| {
        "`add` could be a set or a counter operation; to choose the model, type `--model NAME`"
            .into()
    });
    cut.or(skipped).or(doubt).or(model).or_else(|| describe_interpretation_choice(interpretations))
}

/// Returns a message that tells the user how to choose between two interpretations of an ambiguous
/// file, or `None` if there is no choice to make.
///
/// One alternative is to order events by line number instead of by timestamp. If that only breaks
/// ties between equal timestamps, it is still checked, but the user is not asked to choose.
fn describe_interpretation_choice(interpretations: &HistoryInterpretations) -> Option<String> {
    let only_in = |flags: &[&'static str], others: &[&'static str]| -> Vec<&'static str> {
        flags.iter().filter(|flag| !others.contains(flag)).copied().collect()
    };
    interpretations.others.iter().find_map(|other| {
        if let Some(question) = &other.question {
            let ReadingQuestion { reason, answer, main_answer, relevance, .. } = question;
            let choice = format!("{reason}; to choose, type {main_answer} or {answer}");
            return (*relevance == Relevance::Always).then_some(choice);
        }
        let (one, two) = (
            only_in(&interpretations.main.flags, &other.flags),
            only_in(&other.flags, &interpretations.main.flags),
        );
        let is_tie =
            other.history.breaks_ties_by_line() && two.iter().any(|it| it.starts_with("--order"));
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

/// Returns the items of `--fields` whose status or function is on no line of the file.
pub(crate) fn unmatched_items(
    history: &History,
    mapping: &FieldMapping,
    file: &ImportAmbiguities,
) -> Vec<String> {
    let mut unmatched = Vec::from_iter(mapping.words());
    // `absent=null` says what an expected value of null means.
    unmatched
        .retain(|(_, word)| *word != "null" && !file.matched_words.iter().any(|it| it == word));
    let errors = history.error_kinds.iter().map(Cow::Borrowed);
    let fields = history
        .operations
        .iter()
        .flat_map(|it| history.extra_fields(it))
        .map(|(_, json)| json.into());
    let results =
        history.operations.iter().filter_map(|it| it.observed()).map(|it| history.value(it));
    for json in errors.chain(fields).chain(results) {
        if unmatched.is_empty() {
            break;
        }
        let text = json_to_name(&json);
        unmatched.retain(|(_, word)| *word != json && !response_codes(&text).any(|it| it == *word));
    }
    unmatched.into_iter().map(|(ours, word)| format!("{ours}={word}")).collect()
}
