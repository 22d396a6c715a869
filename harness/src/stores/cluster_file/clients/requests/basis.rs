//! Decides what the meaning of a response rests on: the cluster file, the opening exchange, or a guess.

use std::sync::{RwLock, RwLockReadGuard};

use squall_checker::history::responses::{MeaningBasis, ResponseDeclarations, ResponseMeaning};
use squall_workloads::ClientOutcome;

use super::rules::{MISMATCH_STATUSES, ResponseRules, RuleFit};
use super::table::ResponseRule;
use super::wording::{format_rules, looks_like_error, rule_for_form};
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
    /// The delete of a missing key shows no effect, so this says nothing about other requests.
    is_of_delete: bool,
}

#[derive(Debug, Default)]
pub(super) struct ConfirmedResponses(RwLock<Vec<ConfirmedResponse>>);

impl ResponseRules {
    fn confirmed(&self) -> RwLockReadGuard<'_, Vec<ConfirmedResponse>> {
        self.confirmed.0.read().expect("no holder of this lock panics")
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
        let is_chance =
            meaning == ResponseMeaning::Ok && kind != "delete" && looks_like_error(response);
        if response.status != ACCEPTED && !is_chance && !self.is_confirmed(kind, meaning, response)
        {
            let confirmed = ConfirmedResponse {
                meaning,
                form: response.form(),
                example: response.clone(),
                is_of_delete: kind == "delete",
            };
            self.confirmed.0.write().expect("no holder of this lock panics").push(confirmed);
        }
    }

    fn is_confirmed(&self, kind: &str, meaning: ResponseMeaning, response: &RawResponse) -> bool {
        let form = response.form();
        self.confirmed().iter().any(|it| {
            it.meaning == meaning && it.form == form && (kind == "delete" || !it.is_of_delete)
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
            ResponseMeaning::Value => return MeaningBasis::Confirmed,
            // `OK` is also a part of `NOT OK`, and `not found` of `leader not found`.
            ResponseMeaning::Ok => fit == RuleFit::Exact && response.status != ACCEPTED,
            ResponseMeaning::Absent => {
                fit == RuleFit::Exact
                    && (has_usual_status() || matches!(response.status, ResponseStatus::Http(200)))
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
        let is_ordinary = |it: &RawResponse| {
            matches!(it.status, ResponseStatus::Http(200) | ResponseStatus::ExitCode(0))
        };
        let has_own_status =
            !is_ordinary(response) && confirmed.iter().all(|it| it.form.0 != response.code());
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
        ResponseDeclarations {
            table: self.transport.name().into(),
            definite: format_rules(&meaning.to_string(), &definite),
            unknown: format_rules("unknown", &[&self.table.unknown[..], &[rule]].concat()),
        }
    }
}
