//! Checks the readings of a file, and reports only a verdict that holds in all of them.

use crate::check::CheckResult;
use crate::finding::{Assumption, Remedy, Rule, RuleFinding};
use crate::formats::interpret::{Interpretation, ReadingQuestion, Relevance};
use crate::formats::{EventOrder, ValueEquality};
use crate::note::Note;
use crate::transactions::{IsolationLevel, IsolationReport};
use crate::verdict::{CheckDepth, Verdict};

/// What tells one reading from the others.
#[derive(Clone, Copy)]
pub(super) struct ReadingLabel<'a> {
    /// The options that select it.
    pub(super) flags: &'a [&'static str],
    pub(super) question: Option<&'a ReadingQuestion>,
}

impl<'a> ReadingLabel<'a> {
    pub(super) fn new(reading: &'a Interpretation) -> ReadingLabel<'a> {
        ReadingLabel { flags: &reading.flags, question: reading.question.as_ref() }
    }

    /// Describes the flags that `other` lacks. Where no option selects a reading, its flag is a phrase.
    fn describe_difference(self, other: ReadingLabel<'_>) -> String {
        let differing = self.flags.iter().filter(|flag| !other.flags.contains(flag)).copied();
        let (options, mut parts): (Vec<&str>, Vec<&str>) =
            differing.partition(|flag| flag.starts_with("--"));
        let quoted = format!("`{}`", options.join(" "));
        if !options.is_empty() {
            parts.push(&quoted);
        }
        if parts.is_empty() { "no extra options".to_owned() } else { parts.join(" and ") }
    }
}

pub(super) fn is_relevant(relevance: Relevance, verdict: Verdict) -> bool {
    match relevance {
        Relevance::Always => true,
        Relevance::IfValid => matches!(verdict, Verdict::Valid | Verdict::Vacuous),
        Relevance::IfInvalid => verdict == Verdict::Invalid,
        Relevance::IfUndecided => false,
    }
}

/// Checks the `readings`, the likeliest first, by calling `check` with their indices. Returns the
/// merged result, after the index of the reading that it is about.
///
/// Set `second_only_breaks_ties` if the first two readings are by timestamp and by line, and disagree
/// only on events with equal timestamps.
pub(super) fn check_readings(
    readings: &[ReadingLabel<'_>],
    second_only_breaks_ties: bool,
    mut check: impl FnMut(usize, CheckDepth) -> CheckResult,
) -> (usize, CheckResult) {
    let (mut chosen, mut result) = if second_only_breaks_ties {
        check_both_orders(readings, &mut check)
    } else {
        (0, check(0, CheckDepth::Full))
    };
    let n_checked = 1 + usize::from(second_only_breaks_ties);
    for (index, reading) in readings.iter().enumerate().skip(n_checked) {
        let is_undecided = matches!(result.verdict, Verdict::Unknown | Verdict::Vacuous);
        match reading.question {
            Some(question) if is_undecided && question.relevance != Relevance::IfInvalid => {
                let other = check(index, CheckDepth::Full).verdict;
                if other != result.verdict || question.relevance == Relevance::IfUndecided {
                    let ReadingQuestion { reason, answer, .. } = question;
                    result.notes.push(Note::OtherReading(format!(
                        "{reason}; with {answer}, the verdict is {other}"
                    )));
                }
                if let Some(fields) = &question.likely_fields
                    && question.relevance == Relevance::IfUndecided
                    && matches!(other, Verdict::Valid | Verdict::Invalid)
                    && let Some(finding) = result.findings.first_mut()
                {
                    finding.remedy.get_or_insert(Remedy::MapFields(fields.clone(), None));
                }
                continue;
            }
            Some(question) if !is_relevant(question.relevance, result.verdict) => continue,
            _ => {}
        }
        let other = check(index, CheckDepth::Full);
        if other.verdict != result.verdict {
            return (chosen, disagreement(result, readings[0], &other, *reading));
        }
        // If both orders are invalid, that of the timestamps gives the clearer explanation.
        if reading.question.is_none()
            && reading.flags == [EventOrder::Time.flag()]
            && other.verdict == Verdict::Invalid
        {
            chosen = index;
            result = other;
        }
    }
    (chosen, result)
}

/// Line order is stricter than timestamp order, so one check often decides both.
fn check_both_orders(
    readings: &[ReadingLabel<'_>],
    check: &mut impl FnMut(usize, CheckDepth) -> CheckResult,
) -> (usize, CheckResult) {
    let screened = check(1, CheckDepth::Screening);
    let holds =
        |levels: &IsolationReport| levels.holds(IsolationLevel::STRICT_SERIALIZABLE) == Some(true);
    if screened.verdict == Verdict::Valid && screened.levels.as_ref().is_none_or(holds) {
        return (1, screened);
    }
    let by_time = check(0, CheckDepth::Full);
    if by_time.verdict == Verdict::Invalid || by_time.verdict == screened.verdict {
        return (0, by_time);
    }
    let by_lines = check(1, CheckDepth::Full);
    if by_time.verdict == by_lines.verdict {
        return (0, by_time);
    }
    (0, disagreement(by_time, readings[0], &by_lines, readings[1]))
}

fn disagreement(
    main: CheckResult,
    main_label: ReadingLabel<'_>,
    other: &CheckResult,
    label: ReadingLabel<'_>,
) -> CheckResult {
    let finding = match label.question {
        Some(question) => {
            let alternatives =
                [(question.main_answer.clone(), &main), (question.answer.clone(), other)];
            let finding = describe_conflict(&question.reason, &alternatives);
            match &question.likely_fields {
                Some(fields) => finding.with_remedy(Remedy::MapFields(fields.clone(), None)),
                None => finding,
            }
        }
        None => {
            let alternatives = [
                (main_label.describe_difference(label), &main),
                (label.describe_difference(main_label), other),
            ];
            let finding =
                describe_conflict("this history can be interpreted in two ways", &alternatives);
            let alike = ValueEquality::Alike.cli_option();
            if main_label.flags.contains(&alike) == label.flags.contains(&alike) {
                finding
            } else {
                let condition =
                    "the client returns values in another form than it wrote them".to_owned();
                finding.with_remedy(Remedy::Assume(Assumption {
                    condition,
                    option: "--values",
                    value: "alike".into(),
                }))
            }
        }
    };
    main.withdrawn(finding)
}

/// Builds an unknown result for a history whose verdict depends on an option that the user did not
/// give. `alternatives` pairs each possible option, such as `--init 0`, with its result.
pub(super) fn conflicting_verdicts_result(
    reason: &str,
    alternatives: &[(String, &CheckResult)],
    result: CheckResult,
) -> CheckResult {
    result.withdrawn(describe_conflict(reason, alternatives))
}

pub(super) fn describe_conflict(
    reason: &str,
    alternatives: &[(String, &CheckResult)],
) -> RuleFinding {
    let verdicts: Vec<String> = alternatives
        .iter()
        .map(|(flag, alternative)| format!("{} with {flag}", alternative.verdict))
        .collect();
    let reasons = alternatives
        .iter()
        .filter(|(_, alternative)| alternative.verdict == Verdict::Invalid)
        .flat_map(|(flag, alternative)| {
            let decisive = alternative.most_severe_finding();
            decisive.map(|finding| {
                let evidence =
                    finding.evidence.first().map_or_else(String::new, |first| format!(": {first}"));
                format!("with {flag}: {}{evidence}", finding.message)
            })
        });
    RuleFinding::unknown(
        Rule::Interpretation,
        format!("{reason}; the verdict is {}", verdicts.join(", ")),
    )
    .with_evidence(reasons)
}
