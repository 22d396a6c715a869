//! Withdraws the violations that rest on a guess about what a response means.
//!
//! The verdict is then unknown, until the cluster file says what the response means.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::doubt::{Doubt, Recheck};
use crate::escape::printable;
use crate::finding::RuleFinding;
use crate::finding::{Remedy, Rule};
use crate::history::History;
use crate::history::mark::HarnessEvent;
use crate::history::operation::Outcome;
use crate::history::responses::{ResponseForm, ResponseMeaning};
use crate::note::{Excuse, Note};
use crate::verdict::Verdict;

const RESPONSE_CHARS_MAX: usize = 200;
const LINE_CHARS_MAX: usize = 2_000;

/// Finding out whether a form matters takes one check, so only this many are tried.
const FORMS_TRIED_MAX: usize = 8;

/// The form of the response to each operation, by its process and start, whose outcome is a guess.
pub(crate) struct GuessedOutcomes(BTreeMap<(u64, u64), u64>);

impl GuessedOutcomes {
    pub(crate) fn from_history(history: &History) -> Option<GuessedOutcomes> {
        let guesses = history.events().filter_map(|(_, event)| match event {
            HarnessEvent::Guess { operation, form } => Some((*operation, *form)),
            _ => None,
        });
        let all = BTreeMap::from_iter(guesses);
        (!all.is_empty()).then_some(GuessedOutcomes(all))
    }

    /// Returns a note on the successful operations that counts of damage leave out, if there are any.
    pub(crate) fn note_on_counts(&self, history: &History) -> Option<Note> {
        let successes = history.operations.iter().filter(|it| it.outcome == Outcome::Ok);
        let guessed = successes.filter_map(|it| self.0.get(&(it.process, it.invoked_ns)));
        let ids = Vec::from_iter(guessed);
        let forms = history.response_forms().into_values().filter(|it| ids.contains(&&it.id));
        let commonest = forms.max_by_key(|it| it.count)?;
        Some(Note::GuessesLeftOut {
            n_operations: ids.len(),
            example: printable(&commonest.example, RESPONSE_CHARS_MAX),
        })
    }

    /// Returns `history` with unknown outcomes for all guesses, except those of the `trusted` forms.
    pub(crate) fn withdraw(&self, history: &History, trusted: &[u64]) -> History {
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
}

impl Doubt for GuessedOutcomes {
    fn weaken(&self, history: &History) -> impl Iterator<Item = History> {
        std::iter::once(self.withdraw(history, &[]))
    }

    /// Names the first form of response whose guess brings a `withdrawn` violation back.
    fn explain(
        &self,
        withdrawn: &[&RuleFinding],
        history: &History,
        check: Recheck<'_>,
    ) -> RuleFinding {
        let mut forms = Vec::from_iter(history.response_forms().into_values());
        forms.retain(|form| self.0.values().any(|id| *id == form.id));
        forms.sort_by_key(|form| Reverse(form.count));
        forms.truncate(FORMS_TRIED_MAX);
        let mut decisive = forms.pop().unwrap_or_default();
        let mut trusted = Vec::new();
        for form in forms {
            trusted.push(form.id);
            let result = check(&self.withdraw(history, &trusted));
            if result.violations().any(|it| withdrawn.iter().any(|gone| gone.rule == it.rule)) {
                decisive = form;
                break;
            }
        }
        describe_guess(&decisive)
            .with_evidence(withdrawn.iter().map(|it| format!("with that guess: {}", it.message)))
    }

    fn revise_notes(&self, notes: &mut Vec<Note>, verdict: Verdict) {
        for note in notes {
            if verdict != Verdict::Invalid && matches!(note, Note::StoppedAtViolation(_)) {
                *note = Note::StoppedOnGuess;
            }
        }
    }
}

fn describe_guess(form: &ResponseForm) -> RuleFinding {
    let meaning = match form.meaning {
        ResponseMeaning::Value => "the key has that value",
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
    let finding = RuleFinding::unknown(Rule::Guess, message);
    match form.declarations.clone() {
        Some(lines) => finding.with_remedy(Remedy::DeclareResponse(lines)),
        None => finding,
    }
}

/// Returns what the clients found out, and a note on replies that cannot belong to their requests.
pub(super) fn response_notes(history: &History) -> Vec<Note> {
    let said = history.events().filter_map(|(_, event)| match event {
        HarnessEvent::ClientNote(text) => Some(text),
        _ => None,
    });
    let mut notes =
        Vec::from_iter(said.map(|it| Note::ClientDiscovery(printable(it, LINE_CHARS_MAX))));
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
        notes.push(Note::excused(format!("{subject} ({example})"), Excuse::ReplyNotUnderstood));
    }
    notes
}
