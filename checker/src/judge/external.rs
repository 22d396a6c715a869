//! Checks a history against an [`ExternalModel`] instead of a built-in model. All other rules still
//! apply.

use std::collections::BTreeSet;

use super::interpretations::in_all_readings;
use super::linearizable::{Chosen, Examination, findings_with_witness};
use super::timeline::Timeline;
use super::{Judged, Judgement, Traces, vacuity, with_all_rules};
use crate::escape::visible;
use crate::finding::vacuous;
use crate::formats::interpret::Interpretations;
use crate::history::History;
use crate::history::operation::Outcome;
use crate::linearizability::general::{EXTERNAL_ALGORITHM, check_external};
use crate::linearizability::{ObjectResult, Options, Witness};
use crate::model::{ExternalModel, ModelChoice};
use crate::verdict::Verdict;

/// Checks a history file against a user-supplied model. If its interpretations give different
/// verdicts, the verdict is unknown and the finding names the option that selects one.
pub fn judge_by_external_model(
    all: &Interpretations,
    traces: Traces<'_>,
    model: &mut dyn ExternalModel,
    options: &Options<'_>,
) -> Judgement {
    let readings: Vec<_> = std::iter::once(&all.main).chain(&all.others).collect();
    let flags: Vec<&[&'static str]> = readings.iter().map(|one| &one.flags[..]).collect();
    let mut judgement = in_all_readings(&flags, false, |index| {
        judge_reading(&readings[index].history, traces, model, options)
    });
    judgement.notes.extend(all.omissions());
    judgement
}

fn judge_reading(
    history: &History,
    traces: Traces<'_>,
    model: &mut dyn ExternalModel,
    options: &Options<'_>,
) -> Judgement {
    let check = check_external(history, model, options);
    let objects = check.results.into_iter().map(ObjectResult::Other).collect();
    let mut examination =
        Examination::with_objects(history, ModelChoice::Kv, Chosen::Asked, objects);
    // Mark the result as external even if the history is empty.
    examination.algorithms.entry(EXTERNAL_ALGORITHM).or_default();
    let witness = check.counterexample.map(|found| Witness::of_external(history, &found));
    let findings = findings_with_witness(history, &examination, witness.as_ref(), "linearizable");
    let judged = Judged { examination, findings, witness, levels: None };
    let mut judgement = with_all_rules(history, &Timeline::of(history), traces, judged);
    replace_vacuity(history, &mut judgement);
    judgement.notes.extend(check.failure_with_effect.map(|index| {
        let line = history.operations[index].invoke_line();
        format!(
            "the model lets a failed operation change the state; one example is the operation on \
             line {line}"
        )
    }));
    if judgement.verdict == Verdict::Valid {
        judgement.notes.extend(errors_of_unknown_outcome(history));
    }
    judgement
}

/// Maximum number of errors that a note lists, and maximum length of each in characters.
const ERRORS_MAX: usize = 4;
const ERROR_CHARS_MAX: usize = 40;

/// Warns that single-line operations with an error are treated as indeterminate, so the search may
/// omit them regardless of the model.
fn errors_of_unknown_outcome(history: &History) -> Option<String> {
    let unknown = history.operations.iter().filter(|operation| {
        operation.outcome == Outcome::Unknown
            && operation.complete_line() == Some(operation.invoke_line())
    });
    let errors: BTreeSet<&str> = unknown.filter_map(|it| history.error_kind(it)).collect();
    let quoted = |error: &&str| format!("`{}`", visible(error, ERROR_CHARS_MAX));
    let errors: Vec<String> = errors.iter().take(ERRORS_MAX).map(quoted).collect();
    (!errors.is_empty()).then(|| {
        format!(
            "errors such as {} were treated as unknown outcomes, so the checker may assume that \
             those operations never took effect; if an error means a definite failure, pass \
             `--fields fail=ERROR`",
            errors.join(", ")
        )
    })
}

/// Replaces the default vacuity rule, which recognises observations by function name. With an
/// external model the names mean nothing, so every successful operation counts.
fn replace_vacuity(history: &History, judgement: &mut Judgement) {
    let (usual, unobserved) = (vacuity::of_nothing(history), vacuity::unobserved_keys(history));
    judgement.findings.retain(|finding| !usual.contains(finding));
    judgement.notes.retain(|note| Some(note) != unobserved.as_ref());
    if history.operations.iter().all(|operation| operation.outcome != Outcome::Ok) {
        let remedy = "the history needs operations that complete with `ok`";
        let finding = vacuous(vacuity::RULE, "no operation in this history succeeded", remedy);
        let index = judgement.findings.partition_point(|it| it.verdict >= Verdict::Vacuous);
        judgement.findings.insert(index, finding);
    }
    judgement.verdict = Verdict::merge(judgement.findings.iter().map(|finding| finding.verdict));
}
