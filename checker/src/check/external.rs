//! Checks a history against an [`ExternalModel`] instead of a built-in model. All other rules still
//! apply.

use std::collections::BTreeSet;

use super::interpretations::combine_interpretations;
use super::linearizable::{ModelSource, ObjectCheckReport, findings_with_witness};
use super::timeline::Timeline;
use super::{AvailableTraces, CheckResult, ClientCheckResult, apply_remaining_rules, vacuity};
use crate::escape::printable;
use crate::finding::vacuous_finding;
use crate::formats::interpret::InterpretationSet;
use crate::history::History;
use crate::history::operation::Outcome;
use crate::linearizability::general::{EXTERNAL_ALGORITHM, check_external};
use crate::linearizability::{LinearizabilityWitness, ObjectResult, Options};
use crate::model::{ExternalModel, ModelChoice};
use crate::verdict::Verdict;

/// Checks a history file against a user-supplied model. If its interpretations give different
/// verdicts, the verdict is unknown and the finding names the option that selects one.
pub fn check_with_external_model(
    interpretations: &InterpretationSet,
    traces: AvailableTraces<'_>,
    model: &mut dyn ExternalModel,
    options: &Options<'_>,
) -> CheckResult {
    let candidates: Vec<_> =
        std::iter::once(&interpretations.main).chain(&interpretations.others).collect();
    let flags: Vec<&[&'static str]> = candidates.iter().map(|one| &one.flags[..]).collect();
    let mut result = combine_interpretations(&flags, false, |index| {
        check_interpretation(&candidates[index].history, traces, model, options)
    });
    result.notes.extend(interpretations.omission_notes());
    result
}

fn check_interpretation(
    history: &History,
    traces: AvailableTraces<'_>,
    model: &mut dyn ExternalModel,
    options: &Options<'_>,
) -> CheckResult {
    let check = check_external(history, model, options);
    let objects = check.results.into_iter().map(ObjectResult::Other).collect();
    let mut report =
        ObjectCheckReport::from_objects(history, ModelChoice::Kv, ModelSource::Asked, objects);
    // Mark the result as external even if the history is empty.
    report.algorithms.entry(EXTERNAL_ALGORITHM).or_default();
    let witness =
        check.counterexample.map(|found| LinearizabilityWitness::from_external(history, &found));
    let findings = findings_with_witness(history, &report, witness.as_ref(), "linearizable");
    let checked = ClientCheckResult { report, findings, witness, levels: None };
    let mut result =
        apply_remaining_rules(history, &Timeline::from_history(history), traces, checked);
    override_vacuity(history, &mut result);
    result.notes.extend(check.failure_with_effect.map(|index| {
        let line = history.operations[index].invoke_line();
        format!(
            "the model lets a failed operation change the state; one example is the operation on \
             line {line}"
        )
    }));
    if result.verdict == Verdict::Valid {
        result.notes.extend(indeterminate_errors_note(history));
    }
    result
}

/// Maximum number of errors that a note lists, and maximum length of each in characters.
const ERRORS_MAX: usize = 4;
const ERROR_CHARS_MAX: usize = 40;

/// Warns that single-line operations with an error are treated as indeterminate, so the search may
/// omit them regardless of the model.
fn indeterminate_errors_note(history: &History) -> Option<String> {
    let unknown = history.operations.iter().filter(|operation| {
        operation.outcome == Outcome::Unknown
            && operation.complete_line() == Some(operation.invoke_line())
    });
    let errors: BTreeSet<&str> = unknown.filter_map(|it| history.error_kind(it)).collect();
    let quoted = |error: &&str| format!("`{}`", printable(error, ERROR_CHARS_MAX));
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
fn override_vacuity(history: &History, result: &mut CheckResult) {
    let (default_findings, unobserved) =
        (vacuity::check_any_observation(history), vacuity::unobserved_keys_note(history));
    result.findings.retain(|finding| !default_findings.contains(finding));
    result.notes.retain(|note| Some(note) != unobserved.as_ref());
    if history.operations.iter().all(|operation| operation.outcome != Outcome::Ok) {
        let remedy = "the history needs operations that complete with `ok`";
        let finding =
            vacuous_finding(vacuity::RULE, "no operation in this history succeeded", remedy);
        let index = result.findings.partition_point(|it| it.verdict >= Verdict::Vacuous);
        result.findings.insert(index, finding);
    }
    result.verdict = Verdict::merge(result.findings.iter().map(|finding| finding.verdict));
}
