//! Checks a history against an [`ExternalModel`] instead of a built-in model. All other rules still
//! apply.

use std::collections::BTreeSet;

use super::accounting::account_for_input;
use super::agreement::{ReadingLabel, check_readings};
use crate::check::client_ties::{TiedHistoryChecker, check_client_order};
use crate::check::linearizable::{
    CheckOptions, ModelCheckReport, ModelChoiceSource, findings_for_witness,
};
use crate::check::recording_doubts::doubt_recording;
use crate::check::rules::check_remaining_rules;
use crate::check::{CheckResult, NodeTraceAvailability, vacuity};
use crate::escape::printable;
use crate::finding::{Rule, vacuous_finding};
use crate::formats::interpret::HistoryInterpretations;
use crate::history::History;
use crate::history::operation::Outcome;
use crate::history::ties::ClientTies;
use crate::linearizability::general::{
    EXTERNAL_ALGORITHM, JointOrder, check_external, search_joint_order_externally,
};
use crate::linearizability::{LinearizabilityWitness, ObjectResult, Options};
use crate::model::{ExternalModel, ModelChoice};
use crate::note::Note;
use crate::verdict::Verdict;

/// Checks a history file against a user-supplied model.
///
/// A file may be readable in several ways, such as ordered by timestamp or by line. If these give
/// different verdicts, the result is unknown and names the command-line option for each.
pub fn check_with_external_model(
    interpretations: &HistoryInterpretations,
    traces: NodeTraceAvailability<'_>,
    model: &mut dyn ExternalModel,
    options: &Options<'_>,
) -> CheckResult {
    let readings = Vec::from_iter(interpretations.readings());
    let labels = Vec::from_iter(readings.iter().map(|it| ReadingLabel::new(it)));
    let mut checker = ProgramTieChecker { traces, model, options };
    let (_, result) = check_readings(&labels, false, |index, _| {
        let history = &readings[index].history;
        let config = &CheckOptions { model: None, options: *options };
        let checked = checker.check(history);
        let (result, _) = check_client_order(history, checked, config, &mut checker);
        doubt_recording(history, result, &mut |it| checker.check(it))
    });
    account_for_input(interpretations, result)
}

struct ProgramTieChecker<'a> {
    traces: NodeTraceAvailability<'a>,
    model: &'a mut dyn ExternalModel,
    options: &'a Options<'a>,
}

impl TiedHistoryChecker for ProgramTieChecker<'_> {
    fn check(&mut self, history: &History) -> CheckResult {
        check_interpretation(history, self.traces, self.model, self.options)
    }

    fn search(&mut self, history: &History, ties: &ClientTies<'_>, _: ModelChoice) -> JointOrder {
        search_joint_order_externally(history, ties, self.model, self.options)
    }
}

fn check_interpretation(
    history: &History,
    traces: NodeTraceAvailability<'_>,
    model: &mut dyn ExternalModel,
    options: &Options<'_>,
) -> CheckResult {
    let check = check_external(history, model, options);
    let objects = check.results.into_iter().map(ObjectResult::Other).collect();
    let mut report =
        ModelCheckReport::from_objects(history, ModelChoice::Kv, ModelChoiceSource::Asked, objects);
    // Mark the result as external even if the history is empty.
    report.algorithms.entry(EXTERNAL_ALGORITHM).or_default();
    let witness = check
        .counterexample
        .map(|found| LinearizabilityWitness::from_external(history, &found).worded_for(history));
    let findings = findings_for_witness(history, &report, witness.as_ref(), "linearizable");
    let checked = CheckResult::new(report, findings).with_witness(witness);
    let mut result = check_remaining_rules(history, history.timeline(), traces, checked);
    result = recheck_vacuity(history, result);
    if let Some(index) = check.failed_op_with_effect {
        result.notes.push(Note::FailedOperationHasEffect(history.operations[index].invoke_line()));
    }
    if result.verdict == Verdict::Valid {
        result.notes.extend(indeterminate_errors_note(history));
    }
    result
}

/// Maximum number of distinct errors that a note lists.
const LISTED_ERRORS_MAX: usize = 4;
const ERROR_CHARS_MAX: usize = 40;

/// Returns a note that lists the errors which were treated as unknown outcomes, for operations that
/// the file records on a single line. The user may have meant them as definite failures. The
/// checker instead may assume that such an operation never took effect, whatever the model says.
fn indeterminate_errors_note(history: &History) -> Option<Note> {
    let unknown = history.operations.iter().filter(|operation| {
        operation.outcome == Outcome::Unknown
            && operation.complete_line() == Some(operation.invoke_line())
    });
    let errors: BTreeSet<&str> = unknown.filter_map(|it| history.error_kind(it)).collect();
    let listed = errors.iter().take(LISTED_ERRORS_MAX).map(|it| printable(it, ERROR_CHARS_MAX));
    let listed = Vec::from_iter(listed);
    if listed.is_empty() { None } else { Some(Note::IndeterminateErrors(listed)) }
}

/// Decides again whether the history is vacuous, without relying on function names. The default
/// check finds reads by name, but an external model may use any names. Here a history is vacuous
/// only if no operation succeeded.
fn recheck_vacuity(history: &History, mut result: CheckResult) -> CheckResult {
    result.notes.retain(|note| !matches!(note, Note::UnobservedKeys { .. }));
    let default_findings = vacuity::check_has_observations(history);
    result.revised(|findings| {
        findings.retain(|finding| !default_findings.contains(finding));
        if history.operations.iter().all(|operation| operation.outcome != Outcome::Ok) {
            let message = "no operation in this history succeeded";
            let remedy = "the history needs operations that complete with `ok`";
            findings.push(vacuous_finding(Rule::Vacuity, message, remedy));
        }
    })
}
