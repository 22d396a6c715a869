//! Finds the `--fields` options with which a refused file can be read. Each has been tried.

use std::cmp::Reverse;

use squall_history::error::{HistoryReadError, ReadErrorKind};

use super::FieldMapping;
use super::gaps::complete_items;
use super::records::{
    DURATION_NAMES, RecordSample, complete_answers, count_distinct_results,
    count_reads_of_written_values,
};
use super::route;
use super::saved_file::SavedFile;

/// The roles that are tried for each field of a refused file.
const REPAIR_ROLES: [&str; 9] =
    ["result", "value", "argument", "f", "process", "id", "key", "begin", "end"];

/// Maximum number of fields that are tried in those roles, and of the options that are proposed.
const REPAIR_FIELDS_MAX: usize = 12;

const REPAIRS_MAX: usize = 3;

/// Returns the option that opens the unrecognised objects of a file, if reads then return values
/// that were written.
fn find_wrapper_option(sample: &RecordSample, saved: &SavedFile) -> Option<String> {
    let mapping = &saved.options.fields;
    let fits = sample.ways_to_open_wrappers(mapping).into_iter().rev().filter_map(|items| {
        let file = saved.read_with(mapping.with_items(&items)).ok()?;
        Some((count_reads_of_written_values(&file.interpretations.main.history), items))
    });
    let (_, items) = fits.filter(|it| it.0 > 0).max_by_key(|it| it.0)?;
    Some(mapping.to_fields_option(complete_items(saved, items).items))
}

/// Adds to a refusal the options with which the file can be read, unless it already names one.
pub(crate) fn add_repairs(mut error: HistoryReadError, saved: &SavedFile) -> HistoryReadError {
    let (message, mapping) = (error.kind.to_string(), &saved.options.fields);
    let is_about_syntax =
        matches!(error.kind, ReadErrorKind::Io(_) | ReadErrorKind::Json(_) | ReadErrorKind::Edn(_))
            || matches!(error.kind, ReadErrorKind::Binary(_) | ReadErrorKind::Foreign(_));
    if is_about_syntax {
        return error;
    }
    let sample = (saved.open)().ok().and_then(|it| route::sample_start(it, mapping));
    if let Some(option) = sample.as_ref().and_then(|it| find_wrapper_option(it, saved)) {
        let message = format!("the operations' fields are in nested objects; type `{option}`");
        return HistoryReadError { kind: ReadErrorKind::Meaning(message), ..error };
    }
    if message.contains("type `") && !message.contains("=…") {
        if let ReadErrorKind::Question(question) = &mut error.kind {
            complete_answers(question, mapping, |items| complete_items(saved, items).items);
        }
        return error;
    }
    let best = find_repair_items(saved, mapping);
    let mut completed =
        Vec::from_iter(best.into_iter().map(|item| complete_items(saved, vec![item]).items));
    // An option that explains more fields is the likelier one.
    let count_ignored =
        |items: &Vec<String>| items.iter().filter(|it| it.starts_with("ignore=")).count();
    let n_fewest = completed.iter().map(count_ignored).min();
    completed.retain(|items| Some(count_ignored(items)) == n_fewest);
    let options = Vec::from_iter(
        completed.into_iter().map(|items| format!("`{}`", mapping.to_fields_option(items))),
    );
    let mut repairs = Vec::new();
    if !options.is_empty() {
        repairs.push(format!("if it fits the field's meaning, type {}", options.join(" or ")));
    }
    if !mapping.keeps_operations_verbatim() && saved.read_with(mapping.clone().verbatim()).is_ok() {
        repairs.push("a model of your own can read this file: pass `--model-program`".to_owned());
    }
    if repairs.is_empty() {
        return error;
    }
    let message = format!("{message}; {}", repairs.join("; "));
    let kind = match error.kind {
        ReadErrorKind::Meaning(_) | ReadErrorKind::Question(_) => ReadErrorKind::Meaning(message),
        _ => ReadErrorKind::OfClient(message),
    };
    HistoryReadError { kind, ..error }
}

/// Returns the single items that make the file readable with `mapping`, and that fit its values best.
pub(crate) fn find_repair_items(saved: &SavedFile, mapping: &FieldMapping) -> Vec<String> {
    let sample = (saved.open)().ok().and_then(|it| route::sample_start(it, mapping));
    let value_names = sample.as_ref().map(|it| it.names_of_results(mapping)).unwrap_or_default();
    let mut names = sample.map(|it| it.unrecognized_names(mapping)).unwrap_or_default();
    // Durations repeat, so reads would seem to return what was written.
    names.retain(|name| !DURATION_NAMES.iter().any(|it| name.to_lowercase().contains(it)));
    // As the named result, the value may be left out when it is empty.
    let values = value_names.iter().map(|name| (&**name, &REPAIR_ROLES[..1]));
    let fields = names.iter().take(REPAIR_FIELDS_MAX).map(|name| (&**name, &REPAIR_ROLES[..]));
    let items = values.chain(fields).filter_map(|(name, roles)| {
        let read_as = |role: &&str| {
            let item = format!("{role}={name}");
            let file = saved.read_with(mapping.with_items(std::slice::from_ref(&item))).ok()?;
            let history = &file.interpretations.main.history;
            let is_word = |name: &str| name.starts_with(char::is_alphabetic) && name != "true";
            if *role == "f" && !history.functions.iter().all(is_word) {
                return None;
            }
            let n_results = count_distinct_results(history);
            // In a field that never changes, every read seems to return a written value.
            let n_matches = count_reads_of_written_values(history).min(n_results);
            let n_gaps = file.interpretations.omissions.gaps.fields.len();
            Some((Reverse(n_gaps), (n_matches, n_results > 0, history.has_real_time()), item))
        };
        // Of equally good roles, the first one wins.
        let readings = roles.iter().rev().filter_map(read_as);
        let (_, fit, item) = readings.max_by_key(|(n_gaps, fit, _)| (*n_gaps, *fit))?;
        Some((fit, item))
    });
    let items: Vec<((usize, bool, bool), String)> = items.collect();
    let most = items.iter().map(|(fit, _)| *fit).max();
    let mut best = Vec::from_iter(items.into_iter().filter(|it| Some(it.0) == most).map(|it| it.1));
    // Beside the field that holds the values, any field that reads lack would fit as their result.
    let is_value = |item: &String| value_names.iter().any(|name| *item == format!("result={name}"));
    if best.iter().any(is_value) {
        best.retain(|item| is_value(item) || !item.starts_with("result="));
    }
    best.truncate(REPAIRS_MAX);
    best
}
