//! Counts the forms of a run's responses, and marks the operations whose outcomes are guesses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::MutexGuard;

use squall_checker::history::mark::{FaultStageEvent, HarnessEvent, InjectionStage};
use squall_checker::history::responses::{MeaningBasis, ResponseForm, ResponseMeaning};
use squall_workloads::{ClientOutcome, StoreRequest};

use super::RecorderHandle;
use crate::stores::client::raw_exchange::{
    RawExchange, may_be_guess, meaning_of, quote_line, request_kind,
};
use crate::support::text_form::form_of;

/// Further forms share one entry for each meaning, and are guesses unless the exchange confirmed them.
const FORMS_MAX: usize = 200;

const FORM_CHARS_MAX: usize = 400;

/// The faults that end no process.
const GENTLE_FAULTS: [&str; 5] = ["partition", "pause", "delay", "clock", "rounds"];

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ResponseFormKey {
    request: &'static str,
    meaning: ResponseMeaning,
    basis: MeaningBasis,
    status: Option<u16>,
    text: String,
}

#[derive(Debug, Default)]
pub(super) struct ResponseTally {
    forms: BTreeMap<ResponseFormKey, ResponseForm>,
    /// The faults that are being injected, and may be killing a node.
    killing: BTreeSet<u64>,
    last_kill_ns: u64,
}

impl ResponseTally {
    pub(super) fn note_fault(&mut self, kind: &str, event: &FaultStageEvent, now_ns: u64) {
        if event.stage == InjectionStage::Asked && !GENTLE_FAULTS.contains(&kind) {
            self.killing.insert(event.id);
        } else if self.killing.remove(&event.id) {
            self.last_kill_ns = now_ns;
        }
    }

    /// Counts a response, or the error of a client that shows no responses. Returns its form if the
    /// outcome is a guess.
    fn add(
        &mut self,
        request: &StoreRequest,
        outcome: &ClientOutcome,
        raw: &RawExchange,
    ) -> Option<&ResponseForm> {
        let error = match outcome {
            ClientOutcome::Ok(_) => None,
            ClientOutcome::Failed(error) | ClientOutcome::Unknown(error) => Some(error),
        };
        let request = request_kind(request);
        let meaning = meaning_of(request, raw.response.as_ref(), outcome);
        let (status, text) = match &raw.response {
            Some(response) => response.form(),
            None => (None, form_of(&error?.to_string())),
        };
        let basis = if raw.response.is_some() { raw.basis } else { MeaningBasis::Declared };
        let mut key = ResponseFormKey {
            request,
            meaning,
            basis,
            status,
            text: text.chars().take(FORM_CHARS_MAX).collect(),
        };
        let n_forms = self.forms.len();
        let is_over_limit = n_forms >= FORMS_MAX && !self.forms.contains_key(&key);
        if is_over_limit {
            let basis = if raw.response.is_some() && basis == MeaningBasis::Declared {
                MeaningBasis::Guessed
            } else {
                basis
            };
            key = ResponseFormKey { basis, status: Some(u16::MAX), text: String::new(), ..key };
        }
        let form = self.forms.entry(key).or_insert_with_key(|key| {
            let said = raw.response.as_ref().map(ToString::to_string);
            let mut example =
                said.or_else(|| Some(quote_line(&error?.message))).unwrap_or_default();
            if is_over_limit {
                example += &format!(" (or any form beyond the first {FORMS_MAX})");
            }
            ResponseForm {
                id: n_forms as u64,
                request: request.into(),
                example,
                error: error.map(|it| it.kind.to_string()),
                meaning,
                basis: key.basis,
                declarations: raw.declarations.clone(),
                ..ResponseForm::default()
            }
        });
        form.count += 1;
        (form.basis == MeaningBasis::Guessed && may_be_guess(request, meaning)).then_some(form)
    }
}

impl RecorderHandle {
    /// Makes the run record the forms of its responses.
    pub(crate) fn track_responses(&self) {
        self.responses.get_or_init(Default::default);
    }

    pub(super) fn response_tally(&self) -> Option<MutexGuard<'_, ResponseTally>> {
        Some(self.responses.get()?.lock().expect("no holder of this lock panics"))
    }

    pub(crate) fn has_guessed_outcomes(&self) -> bool {
        let is_guess = |it: &ResponseForm| {
            it.basis == MeaningBasis::Guessed && may_be_guess(&it.request, it.meaning)
        };
        self.response_tally().is_some_and(|it| it.forms.values().any(is_guess))
    }

    pub(crate) fn may_have_killed_since(&self, time_ns: u64) -> bool {
        self.response_tally().is_some_and(|it| !it.killing.is_empty() || it.last_kill_ns >= time_ns)
    }

    /// Counts a response to the `operation` with that process and start. Call it before the completion
    /// is recorded, so that no prefix of the history has an unmarked guess.
    pub(crate) fn count_response(
        &self,
        operation: (u64, u64),
        request: &StoreRequest,
        outcome: &ClientOutcome,
        raw: &RawExchange,
    ) {
        let Some(mut tally) = self.response_tally() else { return };
        let Some(form) = tally.add(request, outcome, raw) else { return };
        if form.count == 1 {
            self.record(HarnessEvent::ResponseForm(form.clone()));
        }
        self.record(HarnessEvent::Guess { operation, form: form.id });
    }

    /// Records every form with its final count.
    pub(crate) fn record_response_forms(&self) {
        for form in self.response_tally().iter().flat_map(|it| it.forms.values()) {
            self.record(HarnessEvent::ResponseForm(form.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use squall_workloads::{ClientOperation, ObservedValue};

    use super::*;
    use crate::stores::client::raw_exchange::{RawResponse, ResponseStatus};

    #[test]
    fn forms_beyond_the_limit_take_no_room_and_are_guesses() {
        let mut tally = ResponseTally::default();
        for length in 0..FORMS_MAX + 50 {
            let response =
                RawResponse::new(ResponseStatus::Complete, "x".repeat(length).as_bytes());
            let raw = RawExchange {
                response: Some(response),
                basis: MeaningBasis::Declared,
                ..Default::default()
            };
            let guess = tally.add(
                &ClientOperation::write("k", 1).into(),
                &ClientOutcome::Ok(ObservedValue::Nothing),
                &raw,
            );
            assert_eq!(guess.is_some(), length >= FORMS_MAX);
        }
        assert_eq!(tally.forms.len(), FORMS_MAX + 1);
    }
}
