//! Withdraws the violations that rest on a guess about what a response means.
//!
//! The history is checked a second time, with the guessed outcomes as unknown. A violation that remains
//! is real. Otherwise the verdict is unknown, until the cluster file says what the response means.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::Deserialize;

use super::CheckResult;
use super::ending::STOPPED_AT_VIOLATION;
use crate::escape::printable;
use crate::finding::RuleFinding;
use crate::history::History;
use crate::history::responses::{CLIENT_NOTE_EVENT, GUESS_EVENT, ResponseForm, ResponseMeaning};
use crate::verdict::Verdict;

/// The rule of the finding that replaces such violations.
pub const GUESS_RULE: &str = "guess";

const RESPONSE_CHARS_MAX: usize = 200;
const LINE_CHARS_MAX: usize = 2_000;

/// Finding out whether a form matters takes one check, so only this many are tried.
const FORMS_TRIED_MAX: usize = 8;

#[derive(Deserialize)]
struct GuessEvent {
    operation: (u64, u64),
    form: u64,
}

/// The form of the response to each operation, by its process and start, whose outcome is a guess.
pub(super) struct GuessedOutcomes(BTreeMap<(u64, u64), u64>);

impl GuessedOutcomes {
    pub(super) fn from_history(history: &History) -> Option<GuessedOutcomes> {
        let events = history
            .harness_events(GUESS_EVENT)
            .filter_map(|it| GuessEvent::deserialize(&it.value).ok());
        let all = BTreeMap::from_iter(events.map(|it| (it.operation, it.form)));
        (!all.is_empty()).then_some(GuessedOutcomes(all))
    }

    /// Returns `history` with unknown outcomes for all guesses, except those of the `trusted` forms.
    pub(super) fn withdraw(&self, history: &History, trusted: &[u64]) -> History {
        let mut rest = history.clone();
        for operation in &mut rest.operations {
            if self
                .0
                .get(&(operation.process, operation.invoked_ns))
                .is_some_and(|form| !trusted.contains(form))
            {
                *operation = operation.with_unknown_outcome();
            }
        }
        rest
    }

    /// Returns the result that replaces the invalid result `checked`.
    pub(super) fn reconsider(
        &self,
        history: &History,
        mut checked: CheckResult,
        check: impl Fn(&History) -> CheckResult,
    ) -> CheckResult {
        let violations =
            Vec::from_iter(checked.findings.iter().filter(|it| it.verdict == Verdict::Invalid));
        // Without its acknowledgements, a store may seem to break other rules, such as to serve again.
        let stands = |finding: &RuleFinding| {
            finding.verdict == Verdict::Invalid
                && violations.iter().any(|it| it.rule == finding.rule)
        };
        let mut rest = check(&self.withdraw(history, &[]));
        if rest.findings.iter().any(stands) {
            rest.findings.retain(|it| stands(it) || checked.findings.contains(it));
            // Jobs must not accept the remaining violations, and overlook the others.
            if let Some(gone) =
                violations.iter().find(|it| rest.findings.iter().all(|kept| kept.rule != it.rule))
            {
                let message = format!("this rests on a guess about a response: {}", gone.message);
                rest.findings.push(RuleFinding::new(GUESS_RULE, Verdict::Unknown, message));
                rest.findings.sort_by_key(|it| Reverse(it.verdict));
            }
            return rest;
        }
        let mut forms = Vec::from_iter(history.response_forms().into_values());
        forms.retain(|form| self.0.values().any(|id| *id == form.id));
        forms.sort_by_key(|form| Reverse(form.count));
        // The first form whose guess brings a violation back is one that matters.
        let mut trusted = Vec::new();
        let decisive = forms.iter().find(|form| {
            trusted.push(form.id);
            let is_last = trusted.len() == forms.len().min(FORMS_TRIED_MAX);
            is_last || check(&self.withdraw(history, &trusted)).findings.iter().any(stands)
        });
        let finding = describe_guess(&decisive.cloned().unwrap_or_default());
        let finding = finding
            .with_evidence(violations.iter().map(|it| format!("with that guess: {}", it.message)));
        checked.findings.retain(|it| it.verdict == Verdict::HarnessError);
        checked.findings.push(finding);
        checked.examination.objects.clear();
        for note in checked.notes.iter_mut().filter(|it| it.starts_with(STOPPED_AT_VIOLATION)) {
            *note = "the run stopped early, because the online checker trusts every guess".into();
        }
        let verdict = Verdict::merge(checked.findings.iter().map(|it| it.verdict));
        CheckResult { verdict, witness: None, levels: None, ..checked }
    }
}

fn describe_guess(form: &ResponseForm) -> RuleFinding {
    let meaning = match form.meaning {
        ResponseMeaning::Absent => "the key has no value",
        ResponseMeaning::Mismatch => "the key had another value",
        ResponseMeaning::Failed => "the request never takes effect",
        _ => "the request has taken effect",
    };
    let message = format!(
        "a violation rests on the guess that `{}`, in response to a {}, means that {meaning}",
        printable(form.example.trim_end_matches([':', ' ']), RESPONSE_CHARS_MAX),
        printable(&form.request, RESPONSE_CHARS_MAX)
    );
    let lines = form.declarations.iter().flat_map(|it| {
        [
            format!("set one of these lines in `[{}]`:", it.table),
            format!("  {}  # if that guess is always right", it.definite),
            format!("  {}  # otherwise", it.unknown),
        ]
    });
    RuleFinding::new(GUESS_RULE, Verdict::Unknown, message)
        .with_evidence(lines.map(|it| printable(&it, LINE_CHARS_MAX)))
}

/// Joins the message and the evidence of a finding about a guess into one sentence, with both lines.
pub fn summarize_guess(message: &str, evidence: &[String]) -> String {
    let lines = evidence.iter().filter_map(|it| it.strip_prefix("  ")?.rsplit_once("  # "));
    let choices = Vec::from_iter(lines.map(|(line, condition)| format!("`{line}` {condition}")));
    if choices.is_empty() {
        return message.to_owned();
    }
    format!("{message}; {} {}", evidence[0], choices.join(", or "))
}

/// Returns what the clients found out, and a note on replies that cannot belong to their requests.
pub(super) fn response_notes(history: &History) -> Vec<String> {
    let said = history.harness_events(CLIENT_NOTE_EVENT).filter_map(|it| it.value.as_str());
    let mut notes = Vec::from_iter(said.map(|it| printable(it, LINE_CHARS_MAX)));
    let mut impossible = Vec::from_iter(history.response_forms().into_values());
    impossible.retain(|it| it.error.as_deref() == Some("malformed-reply"));
    if let Some(commonest) = impossible.iter().max_by_key(|it| it.count) {
        let subject = match impossible.iter().fold(0_u64, |sum, it| sum.saturating_add(it.count)) {
            1 => "1 reply cannot belong to its request".to_owned(),
            count => format!("{count} replies cannot belong to their requests"),
        };
        let example = printable(
            &format!("a {} got: {}", commonest.request, commonest.example),
            RESPONSE_CHARS_MAX,
        );
        notes.push(format!("{subject}, which may be a bug of the store; {example}"));
    }
    notes
}
