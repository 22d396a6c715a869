//! Decides what the meaning of a response rests on: the cluster file, the opening exchange, or a guess.

use std::sync::{Mutex, MutexGuard, RwLock, RwLockReadGuard};

use squall_checker::history::responses::{MeaningBasis, ResponseDeclarations, ResponseMeaning};
use squall_workloads::ClientOutcome;

use super::rules::{MISMATCH_STATUSES, ResponseRules, RuleFit};
use super::table::{RequestTransport, ResponseRule};
use super::wording::{format_rules, looks_like_error, rule_for_form, toml_string};
use crate::stores::client::raw_exchange::{
    RawExchange, RawResponse, ResponseStatus, may_be_guess, meaning_of,
};
use crate::support::secrets::hide;

/// "Accepted" says that the work is not done yet (RFC 9110, 15.3.3).
const ACCEPTED: ResponseStatus = ResponseStatus::Http(202);

/// A response whose meaning the opening exchange has observed.
#[derive(Debug)]
struct ConfirmedResponse {
    meaning: ResponseMeaning,
    form: (Option<u16>, String),
    example: RawResponse,
    /// The kind of request that got it.
    kind: String,
}

#[derive(Debug, Default)]
pub(super) struct ConfirmedResponses {
    all: RwLock<Vec<ConfirmedResponse>>,
    /// The forms that a missing key gets, but that an error may have too.
    doubtful_absences: Mutex<Vec<(Option<u16>, String)>>,
}

impl ResponseRules {
    fn confirmed(&self) -> RwLockReadGuard<'_, Vec<ConfirmedResponse>> {
        self.confirmed.all.read().expect("no holder of this lock panics")
    }

    fn doubtful_absences(&self) -> MutexGuard<'_, Vec<(Option<u16>, String)>> {
        self.confirmed.doubtful_absences.lock().expect("no holder of this lock panics")
    }

    /// Keeps it a guess that a response of this form means a missing key.
    pub(in crate::stores::cluster_file) fn distrust_absence(&self, response: &RawResponse) {
        self.doubtful_absences().push(response.form());
    }

    /// Records that `response` to the `kind` of request really had its `outcome`.
    pub(in crate::stores::cluster_file) fn confirm(
        &self,
        kind: &str,
        response: &RawResponse,
        outcome: &ClientOutcome,
    ) {
        let meaning = meaning_of(kind, Some(response), outcome);
        // A write may take effect in spite of an error.
        let is_chance = match meaning {
            ResponseMeaning::Ok => kind != "delete" && looks_like_error(response),
            ResponseMeaning::Absent => self.doubtful_absences().contains(&response.form()),
            _ => false,
        };
        if response.status != ACCEPTED && !is_chance && !self.is_confirmed(kind, meaning, response)
        {
            let confirmed = ConfirmedResponse {
                meaning,
                form: response.form(),
                example: response.clone(),
                kind: kind.to_owned(),
            };
            self.confirmed.all.write().expect("no holder of this lock panics").push(confirmed);
        }
    }

    fn is_confirmed(&self, kind: &str, meaning: ResponseMeaning, response: &RawResponse) -> bool {
        let form = response.form();
        // The delete of a missing key shows no effect, and each gRPC method has its own responses.
        let carries_over =
            |other: &str| other != "delete" && self.transport != RequestTransport::Grpc;
        self.confirmed().iter().any(|it| {
            it.meaning == meaning && it.form == form && (it.kind == kind || carries_over(&it.kind))
        })
    }

    pub(super) fn has_confirmed_absence(&self) -> bool {
        self.confirmed().iter().any(|it| it.meaning == ResponseMeaning::Absent)
    }

    /// Says what the `outcome` of a response to the `kind` of request rests on.
    pub(in crate::stores::cluster_file) fn assess(
        &self,
        kind: &str,
        response: &RawResponse,
        outcome: &ClientOutcome,
    ) -> RawExchange {
        // The exchange has seen its responses without secrets, too.
        let response = &RawResponse::new(response.status, hide(&response.text).as_bytes());
        let meaning = meaning_of(kind, Some(response), outcome);
        let basis = self.basis_of(kind, meaning, response);
        let is_guess = basis == MeaningBasis::Guessed && may_be_guess(kind, meaning);
        RawExchange {
            basis,
            declarations: is_guess.then(|| self.declarations(meaning, response)),
            ..RawExchange::default()
        }
    }

    /// Returns why `response` has the `meaning` that [`ResponseRules::classify`] gave it.
    fn basis_of(
        &self,
        kind: &str,
        meaning: ResponseMeaning,
        response: &RawResponse,
    ) -> MeaningBasis {
        let fit = self.fit(meaning, response);
        let has_usual_status = || {
            self.confirmed().iter().any(|it| it.meaning == meaning && it.form.0 == response.code())
        };
        let is_declared = match meaning {
            _ if fit == RuleFit::Status => true,
            ResponseMeaning::Value if self.inferred.value.is_none() => {
                return MeaningBasis::Confirmed;
            }
            // `OK` is also a part of `NOT OK`, and `not found` of `leader not found`.
            ResponseMeaning::Ok => fit == RuleFit::Exact && response.status != ACCEPTED,
            ResponseMeaning::Absent => {
                let is_success =
                    matches!(response.status, ResponseStatus::Http(200) | ResponseStatus::Grpc(0));
                fit == RuleFit::Exact && (has_usual_status() || is_success)
            }
            ResponseMeaning::Failed
                if matches!(response.status, ResponseStatus::Http(307 | 308)) =>
            {
                true
            }
            _ => fit != RuleFit::None,
        };
        if is_declared {
            MeaningBasis::Declared
        } else if self.is_confirmed(kind, meaning, response) {
            MeaningBasis::Confirmed
        } else {
            MeaningBasis::Guessed
        }
    }

    /// Returns the lines that declare the guessed `meaning` of `response`, and that it has none.
    fn declarations(
        &self,
        meaning: ResponseMeaning,
        response: &RawResponse,
    ) -> ResponseDeclarations {
        let confirmed = self.confirmed();
        let is_ordinary = matches!(
            response.status,
            ResponseStatus::Http(200) | ResponseStatus::Grpc(0) | ResponseStatus::ExitCode(0)
        );
        let has_own_status =
            !is_ordinary && confirmed.iter().all(|it| it.form.0 != response.code());
        let needs_status = meaning == ResponseMeaning::Absent
            || response.status == ACCEPTED
            || response.text.trim().is_empty();
        let rule = match response.code() {
            Some(code) if has_own_status && needs_status => ResponseRule::Status(code),
            _ => rule_for_form(response),
        };
        // A list replaces the default of its field, so it must also have what the default got right.
        let alike = confirmed.iter().filter(|it| it.meaning == meaning);
        let mut definite = self.table.rules_of(meaning).unwrap_or_else(|| match meaning {
            ResponseMeaning::Mismatch => MISMATCH_STATUSES.map(ResponseRule::Status).into(),
            _ => alike.map(|it| rule_for_form(&it.example)).collect(),
        });
        definite.push(rule.clone());
        definite.dedup();
        let definite = match (meaning, &self.table.value) {
            (ResponseMeaning::Value, Some(place)) => format!("value = {}", toml_string(place)),
            _ => format_rules(&meaning.to_string(), &definite),
        };
        // If the usual response for a missing key were unknown, no run could begin.
        let unknown = if self.doubtful_absences().contains(&response.form()) {
            "# change the store, so that its errors differ from a missing key".into()
        } else {
            format_rules("unknown", &[&self.table.unknown[..], &[rule]].concat())
        };
        ResponseDeclarations { table: self.transport.name().into(), definite, unknown }
    }
}
