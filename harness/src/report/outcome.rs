//! Builds the outcome that a run reports to its job.

use squall_checker::check::{CheckResult, Rule, RuleFinding};
use squall_checker::check::{FindingDetail, Remedy};
use squall_checker::history::fault_remarks::NOT_SERVING;
use squall_checker::note::Note;
use squall_checker::verdict::Verdict;

use super::Report;
use super::page::to_sentence;

use crate::results::run_outcome::{RunEnding, RunOutcome, RunViolation};

impl Report {
    pub(crate) fn outcome(&self) -> RunOutcome {
        let violations = self.evidence.cause.violations.clone();
        let mut outcome = outcome_of(&self.judgement, violations, self.evidence.has_reached_end);
        if self.evidence.was_not_serving && outcome.verdict == Some(Verdict::Vacuous) {
            (outcome.ending, outcome.message) = (RunEnding::ClusterUnhealthy, NOT_SERVING.into());
        }
        if self.evidence.was_disk_full && outcome.ending == RunEnding::HarnessFailed {
            outcome.ending = RunEnding::DiskFull;
        }
        let caveat = self.judgement.notes.iter().find(|it| **it == Note::StrictDiskRules);
        RunOutcome {
            causes: self
                .describe_causes()
                .into_iter()
                .chain(self.describe_decisive_loss())
                .collect(),
            caveat: caveat.map(|it| to_sentence(&it.to_string().replace('`', ""))),
            ..outcome
        }
    }
}

/// Returns the outcome of a run with this `result` and its `violations`.
pub(crate) fn outcome_of(
    result: &CheckResult,
    violations: Vec<RunViolation>,
    has_reached_end: bool,
) -> RunOutcome {
    let error = result.findings.iter().find(|it| it.verdict == Verdict::HarnessError);
    let stopped =
        result.findings.iter().find(|it| matches!(it.rule, Rule::Serving | Rule::Recovery));
    let (ending, message) = match (error, stopped.filter(|_| violations.is_empty())) {
        (Some(error), _) => describe_harness_error(error),
        (None, Some(stopped)) => (RunEnding::StoppedServing, message_with_remedy(stopped)),
        (None, None) => {
            let is_decided =
                |it: &RuleFinding| matches!(it.verdict, Verdict::Valid | Verdict::Invalid);
            let is_complete = has_reached_end && result.findings.iter().all(is_decided);
            let ending = if is_complete { RunEnding::Complete } else { RunEnding::Incomplete };
            (ending, String::from_iter(result.most_severe_finding().map(|it| &*it.message)))
        }
    };
    let (ending, message) = match result.findings.iter().find(|it| is_suspected_violation(it)) {
        Some(suspicion) if error.is_none() && violations.is_empty() => {
            (RunEnding::RestsOnGuess, message_with_remedy(suspicion))
        }
        _ => (ending, message),
    };
    let overlap = result.findings.iter().find(|it| it.detail == Some(FindingDetail::Overlap));
    let (ending, message) = match overlap {
        Some(overlap) => (RunEnding::Overlapped, overlap.message.clone()),
        None => (ending, message),
    };
    let last_output = match error.and_then(|it| it.detail.as_ref()) {
        Some(FindingDetail::LastWords(output)) => Some(output.clone()),
        _ => None,
    };
    RunOutcome {
        verdict: Some(result.verdict),
        last_output,
        ending,
        message,
        violations,
        ..RunOutcome::default()
    }
}

fn message_with_remedy(finding: &RuleFinding) -> String {
    match &finding.remedy {
        Some(Remedy::Advice(advice)) => format!("{}; {advice}", finding.message),
        _ => finding.message_with_choices(),
    }
}

/// Returns whether `finding` may be a violation, which only a line from the user can settle.
fn is_suspected_violation(finding: &RuleFinding) -> bool {
    finding.rule == Rule::Guess || (finding.is_suspected && finding.remedy.is_some())
}

fn describe_harness_error(error: &RuleFinding) -> (RunEnding, String) {
    if let Some(FindingDetail::LastWords(output)) = &error.detail {
        let message = match &error.remedy {
            Some(Remedy::Advice(advice)) => {
                format!("the program did not start: {output}; {advice}")
            }
            _ => format!("the program did not start: {output}"),
        };
        return (RunEnding::NotStarted, message);
    }
    let detail = String::from_iter(error.evidence.first().map(|it| format!(": {it}")));
    (RunEnding::HarnessFailed, error.message.clone() + &detail)
}

#[cfg(test)]
mod tests {
    use squall_checker::check::{NodeTraceAvailability, check_history};
    use squall_checker::history::History;

    use super::*;

    #[test]
    fn a_job_learns_of_a_suspected_violation_and_of_a_store_that_never_recovered() {
        let mut result = check_history(&History::default(), NodeTraceAvailability::Missing);
        let advice = || Some(Remedy::Advice("add a line".into()));
        let suspected = |remedy| RuleFinding {
            is_suspected: true,
            remedy,
            ..RuleFinding::new(Rule::Finally, Verdict::Unknown, "x")
        };
        let undecided = RuleFinding { is_suspected: false, ..suspected(advice()) };
        for (finding, expected) in [
            (suspected(advice()), RunEnding::RestsOnGuess),
            (suspected(None), RunEnding::Incomplete),
            (undecided, RunEnding::Incomplete),
            (RuleFinding::new(Rule::Recovery, Verdict::Vacuous, "x"), RunEnding::StoppedServing),
        ] {
            result.findings = vec![finding];
            assert_eq!(outcome_of(&result, Vec::new(), true).ending, expected);
        }
    }
}
