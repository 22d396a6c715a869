//! Checks how the recording ended: normally, by Ctrl-C, at a violation, by a harness failure, or
//! truncated.
//!
//! A prefix of a history is causally closed (checker/docs/history.md), so a violation in it is
//! real. A valid prefix, however, says nothing about what was never recorded.

use crate::escape::printable;
use crate::finding::{Remedy, Rule, RuleFinding};
use crate::history::mark::EndReason;
use crate::history::timeline::{OnlineViolationRecord, Timeline};
use crate::note::Note;
use crate::seconds::seconds;
use crate::verdict::Verdict;

/// Maximum length of a key or rule name in a message, in characters.
const KEY_CHARS_MAX: usize = 40;

/// Whether the offline check confirms the violation that the online checker reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OnlineViolationConfirmation {
    /// The offline check found the violation too.
    Yes,
    /// The offline check did not find the violation.
    No,
    /// The violation cannot be confirmed because the node traces are missing.
    NoTraces,
}

/// Returns a finding if the run ended abnormally: the history is truncated, or the harness failed.
///
/// A run that the online checker stopped is also reported if the offline check cannot find that
/// violation. The two checkers then disagree, so the verdict is unknown.
pub(super) fn check_how_run_ended(
    timeline: &Timeline,
    confirmation: OnlineViolationConfirmation,
) -> Option<RuleFinding> {
    let Some(end) = &timeline.end else {
        return Some(RuleFinding::new(
            Rule::Ending,
            Verdict::Unknown,
            "the history is incomplete: the harness was killed",
        ));
    };
    match end.reason {
        EndReason::Complete | EndReason::Interrupted => None,
        EndReason::Violation if confirmation == OnlineViolationConfirmation::Yes => None,
        EndReason::Violation => {
            Some(unconfirmed_violation_finding(timeline.seen_online.as_ref(), confirmation))
        }
        EndReason::HarnessError => {
            // A message of several lines begins with its own summary.
            let detail = end.detail.as_deref().unwrap_or_default();
            let (message, evidence) = match detail.trim_end().split_once('\n') {
                Some((summary, rest)) => (summary.to_owned(), rest),
                None => (format!("the harness failed at {}", seconds(end.time_ns)), detail),
            };
            let mut finding = RuleFinding::new(Rule::Ending, Verdict::HarnessError, message);
            if end.proposes_lines() {
                finding = finding.with_remedy(Remedy::PasteLines);
            }
            Some(finding.with_evidence(evidence.lines().map(str::to_owned)))
        }
    }
}

fn unconfirmed_violation_finding(
    violation: Option<&OnlineViolationRecord>,
    confirmation: OnlineViolationConfirmation,
) -> RuleFinding {
    let subject = match violation {
        Some(OnlineViolationRecord { rule: Some(rule), .. }) => {
            printable(rule.as_str(), KEY_CHARS_MAX)
        }
        Some(OnlineViolationRecord { key: Some(key), .. }) => {
            format!("key `{}`", printable(key, KEY_CHARS_MAX))
        }
        _ => "the register".to_owned(),
    };
    let (outcome, evidence) = if confirmation == OnlineViolationConfirmation::NoTraces {
        (
            "cannot confirm without the node traces",
            "run `squall check` on the run directory, which contains the node traces",
        )
    } else {
        (
            "does not confirm",
            "the online checker (during the run) and the offline checker (after it) disagree, \
             which is a bug in Squall: please report it and attach this history",
        )
    };
    let message = format!(
        "the online checker reported a violation ({subject}) that the offline checker {outcome}"
    );
    RuleFinding::new(Rule::Ending, Verdict::Unknown, message).with_evidence([evidence.to_owned()])
}

/// Returns a note if the online checker stopped the run at a violation. The note says how many
/// milliseconds the detection took.
pub(super) fn stop_at_violation_note(timeline: &Timeline) -> Option<Note> {
    let violation = timeline.seen_online.as_ref()?;
    if timeline.end.as_ref()?.reason != EndReason::Violation {
        return None;
    }
    let after_ms = violation.time_ns.saturating_sub(violation.completed_ns).div_ceil(1_000_000);
    let after = match &violation.rule {
        Some(rule) => format!(
            "(rule: {}) {after_ms} ms after the event that proved the violation",
            printable(rule.as_str(), KEY_CHARS_MAX)
        ),
        None => format!("{after_ms} ms after the response that proved the violation"),
    };
    Some(Note::StoppedAtViolation(format!("{after} at {}", seconds(violation.completed_ns))))
}

/// Returns whether the user interrupted the run.
pub(super) fn was_interrupted(timeline: &Timeline) -> bool {
    timeline.end.as_ref().is_some_and(|end| end.reason == EndReason::Interrupted)
}

/// Returns whether the run completed all its phases. Missing evidence, such as missing final reads,
/// is reported only for such runs.
pub(super) fn is_complete(timeline: &Timeline) -> bool {
    timeline.end.as_ref().is_some_and(|end| end.reason == EndReason::Complete)
}
