//! Finds the `--fields` options with which a refused file can be read. Each has been tried.

use squall_history::error::{HistoryReadError, ReadAnswer, ReadErrorKind, ReadQuestion};

use super::completion::Completion;
use super::gaps::FieldGaps;
use super::saved_file::SavedFile;
use super::{FieldMapping, format_name_list};

/// The advice for a data type that has no built-in model.
pub(crate) const OWN_MODEL_ADVICE: &str = "write your own model and pass it with `--model-program`";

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
        question.problem += &format!("; {obstacle}");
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
    } else if is_readable_by_own_model(saved) {
        question.problem += "; a model of your own can read this file: pass `--model-program`";
    } else {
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

fn is_readable_by_own_model(saved: &SavedFile) -> bool {
    let mapping = &saved.options.fields;
    !mapping.keeps_operations_verbatim() && saved.read_with(mapping.clone().verbatim()).is_ok()
}
