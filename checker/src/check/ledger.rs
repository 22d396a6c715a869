//! Qualifies a verdict with the [ledger](crate::formats::ledger) of its file: a verdict that
//! depends on ignoring a field is unknown.

use super::CheckResult;
use super::client_ties::doubt_simultaneous_rows;
use super::interpretations::conflicting_verdicts_result;
use super::unnamed_clients::doubt_unnamed_clients;
use crate::finding::{Rule, RuleFinding};
use crate::formats::interpret::HistoryInterpretations;
use crate::formats::ledger::{CandidateEffect, QUEUE_FUNCTIONS, RoleCandidate};
use crate::formats::{format_name_list, is_known_function};
use crate::history::History;
use crate::history::operation::NEVER_NS;
use crate::note::Note;
use crate::verdict::Verdict;

/// Checks a file with `check`, and again with each role that an ignored field could have. A role can
/// raise doubts of its own, as when a field of results has words that may be no values.
pub(super) fn check_accounting_for_input(
    file: &HistoryInterpretations,
    mut check: impl FnMut(&HistoryInterpretations) -> CheckResult,
) -> CheckResult {
    let mut check = |file: &HistoryInterpretations| {
        let result = check(file);
        if file.ledger.lacks_clients { doubt_unnamed_clients(result) } else { result }
    };
    let mut result = check(file);
    let mut check_role = |other: &HistoryInterpretations| {
        let mut result = check(other);
        find_doubt(other, &mut result, &mut check).unwrap_or(result)
    };
    if let Some(unknown) = find_doubt(file, &mut result, &mut check_role) {
        result = unknown;
    } else if matches!(result.verdict, Verdict::Unknown | Verdict::Vacuous) {
        result.notes.extend(find_deciding_role(file, &mut check).into_iter().map(Note::FieldRole));
    }
    result = doubt_simultaneous_rows(&file.main.history, result);
    if !file.main.history.has_real_time() {
        result.notes.push(Note::NoRealTime);
    }
    result.notes.extend(file.ledger.notes().into_iter().map(Note::Import));
    result
}

/// Names a role for an ignored field with which an undecided file gets a verdict.
fn find_deciding_role(
    file: &HistoryInterpretations,
    check: &mut impl FnMut(&HistoryInterpretations) -> CheckResult,
) -> Vec<String> {
    let mut deciding_fields = None;
    let has_unknown_function = !file.main.history.functions.iter().all(is_known_function);
    let notes = file.ledger.candidates.iter().filter_map(|candidate| {
        // Any key would decide, by separating the operations that are understood from the others.
        if has_unknown_function && candidate.items[0].starts_with("key=") {
            return None;
        }
        // Only words have several meanings that the user must choose from.
        if deciding_fields.is_some_and(|it| {
            it != &candidate.fields || candidate.effect != CandidateEffect::Decides
        }) {
            return None;
        }
        let other = file.ledger.read_with(file.fields.with_items(&candidate.items))?.ok()?;
        let gives_times = candidate.effect == CandidateEffect::Orders;
        (!gives_times || orders_many_operations(&other.main.history)).then_some(())?;
        let verdict = check(&other).verdict;
        let is_about_words =
            matches!(candidate.effect, CandidateEffect::Reinterprets | CandidateEffect::Decides);
        (is_about_words || gives_times || matches!(verdict, Verdict::Valid | Verdict::Invalid))
            .then(|| {
                deciding_fields = Some(&candidate.fields);
                let option = file.fields.to_fields_option(candidate.items.clone());
                format!(
                    "{}; with `{option}`, the verdict is {verdict}",
                    describe_doubt(&[candidate])
                )
            })
    });
    notes.collect()
}

/// Returns an unknown result if a role for an ignored field could overturn `result`. If a role
/// only changes the counterexample, adds a note to `result`.
fn find_doubt(
    file: &HistoryInterpretations,
    result: &mut CheckResult,
    check: &mut impl FnMut(&HistoryInterpretations) -> CheckResult,
) -> Option<CheckResult> {
    let (is_valid, is_invalid) =
        (result.verdict == Verdict::Valid, result.verdict == Verdict::Invalid);
    let could_overturn = |candidate: &&RoleCandidate| match candidate.effect {
        CandidateEffect::Reveals
        | CandidateEffect::Orders
        | CandidateEffect::Refuses
        | CandidateEffect::Answers => is_valid,
        CandidateEffect::Excuses | CandidateEffect::Reinterprets => is_invalid,
        CandidateEffect::Decides => false,
        CandidateEffect::Either | CandidateEffect::Likely => is_valid || is_invalid,
    };
    let option = |items: Vec<String>| format!("`{}`", file.fields.to_fields_option(items));
    let mut doubts: Vec<(&RoleCandidate, CheckResult)> = Vec::new();
    let evidence = |it: &CheckResult| it.most_severe_finding().map(|it| it.evidence.clone());
    let mut harmless_roles = Vec::new();
    let (mut untried, mut notes) = (None, Vec::new());
    for candidate in file.ledger.candidates.iter().filter(could_overturn) {
        // The options in one message must exclude each other.
        if doubts.first().is_some_and(|(first, _)| first.fields != candidate.fields) {
            continue;
        }
        let other = match file.ledger.read_with(file.fields.with_items(&candidate.items)) {
            Some(Ok(other)) => other,
            Some(Err(error)) if candidate.is_refuted_by(&error) => continue,
            failed => {
                untried.get_or_insert((candidate, failed.and_then(Result::err)));
                continue;
            }
        };
        let gives_times = candidate.effect == CandidateEffect::Orders;
        let checked = check(&other);
        let differs = match checked.verdict {
            Verdict::Vacuous => !is_valid,
            verdict => verdict != result.verdict,
        };
        if differs || gives_times && orders_many_operations(&other.main.history) {
            doubts.push((candidate, checked));
            continue;
        }
        if is_invalid && evidence(&checked) != evidence(result) {
            let (doubt, option) = (describe_doubt(&[candidate]), option(candidate.items.clone()));
            notes.push(format!("{doubt}; with {option}, the history is still invalid"));
        }
        if ["duration=", "applied="].iter().any(|role| candidate.items[0].starts_with(role)) {
            harmless_roles.push((candidate, checked));
        }
    }
    let Some((first, _)) = doubts.first() else {
        result.notes.extend(notes.into_iter().map(Note::FieldRole));
        let (candidate, error) = untried?;
        let [used, ignored] = [candidate.items.clone(), candidate.ignoring_items()].map(option);
        let doubt = describe_doubt(&[candidate]);
        let message = format!("{doubt}; to say whether it is, type {used} or {ignored}");
        let evidence = error.map(|error| format!("with {used}, the file is refused: {error}"));
        let finding = RuleFinding::unknown(Rule::Interpretation, message).with_evidence(evidence);
        return Some(result.clone().withdrawn(finding));
    };
    // The field's true role may be one that leaves the verdict as it is.
    harmless_roles.retain(|(it, _)| it.fields == first.fields);
    let roles = doubts
        .iter()
        .chain(&harmless_roles)
        .map(|(candidate, other)| (option(candidate.items.clone()), other));
    let alternatives: Vec<_> = roles.chain([(option(first.ignoring_items()), &*result)]).collect();
    let reason = describe_doubt(&doubts.iter().map(|(it, _)| *it).collect::<Vec<_>>());
    Some(conflicting_verdicts_result(&reason, &alternatives, result.clone()))
}

fn describe_doubt(candidates: &[&RoleCandidate]) -> String {
    let fields = &candidates[0].fields;
    let mut roles: Vec<&str> = candidates.iter().map(|candidate| candidate.role).collect();
    roles.dedup();
    let noun = match candidates[0].effect {
        CandidateEffect::Reinterprets | CandidateEffect::Decides => "result",
        CandidateEffect::Answers => "status",
        CandidateEffect::Refuses => "field",
        _ if candidates[0].role == QUEUE_FUNCTIONS => "function",
        _ => "ignored field",
    };
    let plural = if fields.len() == 1 { "" } else { "s" };
    format!("the {noun}{plural} {} could be {}", format_name_list(fields), roles.join(" or "))
}

/// Returns whether a quarter of the completed operations precede another operation. Real times do
/// that, whereas a small number such as a size, taken as the invocation time, does not.
fn orders_many_operations(history: &History) -> bool {
    let last_ns = history.operations.iter().map(|it| it.invoked_ns).max().unwrap_or_default();
    let ends = history.operations.iter().map(|it| it.returned_ns).filter(|ns| *ns != NEVER_NS);
    let n_preceding = ends.clone().filter(|end_ns| *end_ns < last_ns).count();
    history.has_real_time() && n_preceding > 0 && 4 * n_preceding >= ends.count()
}
