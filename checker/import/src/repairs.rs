//! Finds the `--fields` options with which a refused file can be read. Each has been tried.

use std::cmp::Reverse;

use squall_history::error::{HistoryReadError, ReadAnswer, ReadErrorKind, ReadQuestion};

use super::completion::Completion;
use super::gaps::FieldGaps;
use super::records::{DURATION_NAMES, count_distinct_results, count_reads_of_written_values};
use super::saved_file::SavedFile;
use super::{FieldMapping, format_name_list};

/// What to do with a data type that has no built-in model.
pub const OWN_MODEL_ADVICE: &str = "write your own model and pass it with `--model-program`";

/// The roles that are tried for each field of a refused file.
const REPAIR_ROLES: [&str; 9] =
    ["result", "value", "argument", "f", "process", "id", "key", "begin", "end"];

/// Maximum number of fields that are tried in those roles, and of the options that are proposed.
const REPAIR_FIELDS_MAX: usize = 12;

const REPAIRS_MAX: usize = 3;

/// Adds to a refusal the option with which the file can be read.
pub(crate) fn add_repairs(error: HistoryReadError, saved: &SavedFile) -> HistoryReadError {
    use ReadErrorKind::{Binary, Edn, Foreign, Io, Json};
    if matches!(error.kind, Io(_) | Json(_) | Edn(_) | Binary(_) | Foreign(_)) {
        return error;
    }
    let completion = Completion::find(saved, Vec::new());
    let mut question = match &error.kind {
        ReadErrorKind::Question(question) => question.clone(),
        _ => ReadQuestion { problem: error.to_string(), answers: Vec::new(), is_proposal: false },
    };
    let names_option = question.problem.contains("type `") && !question.problem.contains("=…");
    if let Some(obstacle) = &completion.gaps.obstacle {
        question.problem += &format!("; {obstacle}; {OWN_MODEL_ADVICE}");
        question.answers.clear();
    } else if completion.is_plausible() && !completion.gaps.items.is_empty() {
        propose(&mut question, &completion.gaps, &saved.options.fields);
    } else if !question.answers.is_empty() && !question.to_string().contains("=…") || names_option
    {
        question.answers = complete_answers(question.answers, saved);
        let functions = completion.unknown_functions();
        if !functions.is_empty() {
            let names = format_name_list(&functions);
            question.problem += &format!(
                "; no built-in model has the function {names}, so map it too, or {OWN_MODEL_ADVICE}"
            );
        }
    } else if !add_alternatives(&mut question, saved) {
        return error;
    }
    HistoryReadError { kind: ReadErrorKind::Question(question), ..error }
}

fn answer(purpose: String, items: Vec<String>, mapping: &FieldMapping) -> ReadAnswer {
    ReadAnswer { purpose, option: mapping.to_fields_option(items.clone()), items }
}

/// Asks which of the `arrays` of a JSON file hold the operations. Numbered ones are likely parts of
/// one history, such as one for each client.
pub(crate) fn ask_for_array(arrays: &[String], mapping: &FieldMapping) -> ReadQuestion {
    let choose = |purpose: &str, names: &[String]| {
        answer(purpose.to_owned(), names.iter().map(|it| format!("array={it}")).collect(), mapping)
    };
    let stem = |name: &str| name.replace(char::is_numeric, "");
    let are_numbered = arrays.iter().all(|it| stem(it) == stem(&arrays[0]));
    let mut answers = Vec::new();
    if arrays.len() > 1 && !are_numbered {
        answers.extend(arrays.chunks(1).take(8).map(|it| choose(&format_name_list(it), it)));
    }
    answers.push(choose(if arrays.len() > 1 { "the parts of one history" } else { "" }, arrays));
    let problem = format!("the operations could be in the array {}", format_name_list(arrays));
    ReadQuestion { problem, answers, is_proposal: false }
}

/// Makes `gaps` the first answer, and keeps the others that contradict it.
fn propose(question: &mut ReadQuestion, gaps: &FieldGaps, mapping: &FieldMapping) {
    let ignored = gaps.ignored_names();
    if !ignored.is_empty() {
        question.problem += &format!(
            "; the proposal ignores {}, which is right only if that does not change what an operation \
             means",
            format_name_list(&ignored)
        );
    }
    let is_included = |it: &ReadAnswer| it.items.iter().all(|item| gaps.items.contains(item));
    let purpose = question.answers.iter().find(|it| is_included(it)).map(|it| it.purpose.clone());
    let is_real_choice = |it: &ReadAnswer| {
        let only_ignores = it.items.iter().all(|item| item.starts_with("ignore="));
        !it.purpose.is_empty() && !it.option.contains('…') && !only_ignores
    };
    question.answers.retain(|it| !is_included(it) && is_real_choice(it));
    question.answers.insert(0, answer(purpose.unwrap_or_default(), gaps.items.clone(), mapping));
    question.is_proposal = true;
}

fn complete_answers(answers: Vec<ReadAnswer>, saved: &SavedFile) -> Vec<ReadAnswer> {
    let complete = |it: ReadAnswer| {
        answer(it.purpose, Completion::find(saved, it.items).gaps.items, &saved.options.fields)
    };
    answers.into_iter().map(complete).collect()
}

/// Lists other ways to read the file. Returns whether there are any.
fn add_alternatives(question: &mut ReadQuestion, saved: &SavedFile) -> bool {
    let mapping = &saved.options.fields;
    let mut completions = Vec::new();
    for item in find_repair_items(saved, mapping) {
        let completion = Completion::find(saved, vec![item.clone()]);
        if completion.is_plausible() {
            completions.push((item, completion.gaps));
        }
    }
    // An option that explains more fields is the likelier one.
    let n_fewest = completions.iter().map(|it| it.1.ignored_names().len()).min();
    completions.retain(|it| Some(it.1.ignored_names().len()) == n_fewest);
    let is_readable_verbatim =
        !mapping.keeps_operations_verbatim() && saved.read_with(mapping.clone().verbatim()).is_ok();
    if is_readable_verbatim {
        question.problem += "; a model of your own can read this file: pass `--model-program`";
    }
    for (item, gaps) in completions {
        question.answers.push(answer(format!("`{item}`"), gaps.items, mapping));
    }
    is_readable_verbatim || n_fewest.is_some()
}

/// Returns the single items that make the file readable with `mapping`, and that fit its values best.
pub(crate) fn find_repair_items(saved: &SavedFile, mapping: &FieldMapping) -> Vec<String> {
    let sample = saved.sample_for(mapping);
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
    let is_value = |item: &String| value_names.iter().any(|name| *item == format!("result={name}"));
    if let Some((_, item)) = items.iter().find(|(fit, item)| fit.0 > 0 && is_value(item)) {
        return vec![item.clone()];
    }
    let most = items.iter().map(|(fit, _)| *fit).max();
    let mut best = Vec::from_iter(items.into_iter().filter(|it| Some(it.0) == most).map(|it| it.1));
    // Beside the field that holds the values, any field that reads lack would fit as their result.
    if best.iter().any(is_value) {
        best.retain(|item| is_value(item) || !item.starts_with("result="));
    }
    best.truncate(REPAIRS_MAX);
    best
}
