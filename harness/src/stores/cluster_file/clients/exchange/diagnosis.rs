//! Finds and explains what a [`NodeSurvey`] shows. An explanation proposes all lines at once.

use squall_checker::history::mark::REFUSED;
use squall_workloads::{ClientOutcome, ObservedValue, OperationError};

use super::super::redirect_targets::RedirectTargets;
use super::super::requests::wording::looks_like_error;
use super::super::requests::{InferredRules, RequestTransport, ResponseRules};
use super::operations::{TRIAL_VALUE, TrialObject};
use super::proposals::{ProposedLines, is_followers_response, mentions_timeout};
use super::survey::{NodeResponses, NodeSurvey, TrialWrite};
use super::{ExchangeAttempt, FAILED};
use crate::stores::client::raw_exchange::{RawResponse, ResponseStatus, describe_value};
use crate::stores::grpc_status::UNIMPLEMENTED;

/// The note on a response that is safe, but makes the run weaker.
pub(super) const UNMATCHED: &str = "no rule matches this response, so its outcome is unknown";

/// Why a run cannot begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SurveyProblem {
    /// No node has served both kinds of read and a write.
    NoService,
    /// The store works, but a response of a working node does not have the expected meaning.
    NotUnderstood,
    /// A response counts as a success, but seems to be a refusal.
    HiddenRefusal,
}

/// The explanation of a [`SurveyProblem`].
pub(super) struct SurveyDiagnosis {
    /// Its summary, the requests that show it, and the remedy.
    pub(super) message: String,
    /// The rules in that remedy that an exchange can prove.
    pub(super) rules: InferredRules,
}

impl ExchangeAttempt {
    pub(super) fn looks_like_error(&self) -> bool {
        self.response.iter().any(looks_like_error)
    }

    pub(super) fn is_incomplete(&self) -> bool {
        self.response.as_ref().is_some_and(|it| it.status == ResponseStatus::Incomplete)
    }
}

impl NodeResponses {
    pub(super) fn is_unanswered(&self) -> bool {
        self.trial.read.iter().chain([&self.trial.write]).any(ExchangeAttempt::is_unanswered)
    }
}

pub(super) fn responses<'a>(
    all: impl IntoIterator<Item = &'a ExchangeAttempt>,
) -> Vec<&'a RawResponse> {
    all.into_iter().flat_map(|it| &it.response).collect()
}

fn quote_expecting(attempt: &ExchangeAttempt, expected: &str) -> String {
    format!("{}\n  expected:         {expected}", attempt.quote())
}

/// Describes requests of which none succeeded, and quotes one of each form.
pub(super) fn describe_failures<'a>(
    summary: &str,
    attempts: impl Iterator<Item = &'a ExchangeAttempt>,
) -> String {
    let mut attempts = Vec::from_iter(attempts);
    attempts.dedup_by(|one, other| {
        one.has_form_of(other) && one.is_unanswered() == other.is_unanswered()
    });
    let quotes: String = attempts.iter().take(3).map(|it| it.quote() + "\n").collect();
    format!("{FAILED}: {summary}\n{quotes}  expected:         a success")
}

impl NodeSurvey {
    /// Returns whether the node's last response to a read of a written key had the value.
    pub(super) fn serves_reads(&self, node: &NodeResponses) -> bool {
        node.trial.read.iter().chain(&node.written).any(|read| self.shows_value(read))
    }

    /// Returns how the nodes that serve reads respond for an unused key.
    pub(super) fn absences(&self) -> impl Iterator<Item = &ExchangeAttempt> {
        let serving = self.nodes.values().filter(|it| self.serves_reads(it));
        self.absence.iter().chain(serving.flat_map(|it| &it.unwritten))
    }

    /// Returns the successes whose form no working node has, and that had no effect: writes that
    /// were never read, and reads that get the same response whether or not the key has a value.
    fn hidden_refusals(&self) -> Vec<&ExchangeAttempt> {
        let reads = self.nodes.values().filter(|it| !self.serves_reads(it)).filter_map(|node| {
            let (written, unwritten) = node.written.as_ref().zip(node.unwritten.as_ref())?;
            let is_ordinary = self.absences().any(|it| it.has_form_of(written));
            (written.has_form_of(unwritten) && !is_ordinary).then_some(written)
        });
        let all = self.unread.iter().map(|it| &it.write).chain(reads);
        all.filter(|it| it.error().is_none() && it.response.is_some()).collect()
    }

    pub(super) fn problem(&self) -> Option<SurveyProblem> {
        let has_absence = self.object != TrialObject::Register || self.absence.is_some();
        let has_response = self.absences().any(|it| it.response.is_some());
        match self.working() {
            Some(_) if has_absence => {
                (!self.hidden_refusals().is_empty()).then_some(SurveyProblem::HiddenRefusal)
            }
            _ if has_response => Some(SurveyProblem::NotUnderstood),
            _ => Some(SurveyProblem::NoService),
        }
    }

    /// Returns the errors with which nodes refuse to read a key that another node returns.
    pub(super) fn refusals(&self) -> impl Iterator<Item = &OperationError> {
        let refusing = self.nodes.iter().filter(|(name, _)| !self.served.contains(*name));
        let reads = refusing.flat_map(|(_, it)| it.written.iter().chain(&it.unwritten));
        let errors = reads.filter(|it| !it.is_unanswered()).filter_map(ExchangeAttempt::error);
        errors.filter(|it| it.kind != REFUSED && !mentions_timeout(it))
    }

    /// Returns the latest writes that got another response than a working node gives, and were not
    /// read back.
    fn rejected_writes(&self) -> impl Iterator<Item = &ExchangeAttempt> {
        let is_rejected = |TrialWrite { write, read, .. }: &&TrialWrite| {
            write.response.is_some()
                && !read.iter().any(|read| self.shows_value(read))
                && !self.effective.iter().any(|it| it.write.has_form_of(write))
        };
        self.nodes.values().map(|it| &it.trial).filter(is_rejected).map(|it| &it.write)
    }

    /// Tells `rules` which responses to writes have shown what they mean.
    pub(super) fn confirm_writes(&self, rules: &ResponseRules) {
        let [prompt, _] = self.prompt_and_delayed_writes();
        let is_refusal = |it: &&ExchangeAttempt| {
            it.error().is_some()
                && it.response.iter().any(|it| is_followers_response(it, &|_, _| false))
        };
        for write in prompt.into_iter().chain(self.rejected_writes().filter(is_refusal)) {
            write.confirm("write", rules);
        }
    }

    fn names_working_node(&self, label: &str, word: &str, targets: &RedirectTargets) -> bool {
        // A bare number may be a term.
        if word.parse::<u32>().is_ok() && !label.to_lowercase().contains("leader") {
            return false;
        }
        let Some(named) = targets.resolve_hint(word) else { return false };
        self.effective.iter().any(|it| named.node == it.write.last_node)
    }

    /// Returns whether each success without an effect reports an error, or points to the leader.
    pub(super) fn hidden_refusals_say_so(&self, targets: &RedirectTargets) -> bool {
        let is_leader = |label: &str, word: &str| self.names_working_node(label, word, targets);
        let mut refusals = responses(self.hidden_refusals()).into_iter();
        refusals.all(|it| looks_like_error(it) || is_followers_response(it, &is_leader))
    }

    /// Proposes `failed` for `refusals`, and `leader_hint` if one of them names a working node.
    fn propose_refusals(
        &self,
        lines: &mut ProposedLines,
        refusals: &[&ExchangeAttempt],
        targets: &RedirectTargets,
    ) {
        let good = self.effective.iter().flat_map(|it| it.read.iter().chain([&it.write]));
        let good = responses(good.chain(self.absences()));
        let is_leader = |label: &str, word: &str| self.names_working_node(label, word, targets);
        // An error such as "no quorum" can precede the effect, and is safe as an unknown outcome.
        let is_certain = |it: &&ExchangeAttempt| {
            it.error().is_none()
                || it.response.iter().any(|it| is_followers_response(it, &is_leader))
        };
        let refusals = responses(refusals.iter().copied().filter(is_certain));
        lines.add_rules("failed", &refusals, &good);
        refusals.iter().any(|it| lines.add_location("leader_hint", it, &is_leader));
    }

    /// Returns the writes that were acknowledged in a prompt form, and those in another form that
    /// looks like an error, or whose effect came only later.
    fn prompt_and_delayed_writes(&self) -> [Vec<&ExchangeAttempt>; 2] {
        let has_prompt = self.effective.iter().any(|it| !it.is_delayed);
        [false, true].map(|is_delayed| {
            let own = self.effective.iter().filter(|it| {
                ((it.is_delayed && has_prompt) || it.write.looks_like_error()) == is_delayed
            });
            own.map(|it| &it.write).collect()
        })
    }

    /// Returns notes on responses that make a run weaker, or that may not mean what they count as.
    pub(super) fn advise_on_responses(
        &self,
        rules: Option<&ResponseRules>,
        targets: &RedirectTargets,
    ) -> String {
        let (mut failed, mut ok) = (ProposedLines::new(rules), ProposedLines::new(rules));
        let unknown =
            self.rejected_writes().filter(|it| matches!(it.outcome, ClientOutcome::Unknown(_)));
        let unknown = Vec::from_iter(unknown);
        self.propose_refusals(&mut failed, &unknown, targets);
        let [prompt, mut delayed] = self.prompt_and_delayed_writes();
        delayed.retain(|it| it.error().is_none());
        if !delayed.is_empty() {
            ok.add_rules("ok", &responses(prompt), &responses(delayed.iter().copied()));
        }
        let doubt = "this response counts as a success, but looks like an error, or its write appeared only later";
        failed.to_note(UNMATCHED, &unknown) + &ok.to_note(doubt, &delayed)
    }

    pub(super) fn explain(
        &self,
        problem: SurveyProblem,
        rules: Option<&ResponseRules>,
        targets: &RedirectTargets,
    ) -> SurveyDiagnosis {
        let mut lines = ProposedLines::new(rules);
        let latest =
            self.nodes.values().flat_map(|it| it.trial.read.iter().chain([&it.trial.write]));
        if latest.into_iter().any(ExchangeAttempt::is_incomplete) {
            lines.add_response_end();
        }
        let Some(effective) = self.working().or(self.effective.first()) else {
            let message = self.explain_lack_of_service(rules) + &lines.to_string();
            return SurveyDiagnosis { message, rules: lines.rules };
        };
        let (mut quotes, value) = (Vec::new(), describe_value(&self.object.requests("").2));
        let hidden = self.hidden_refusals();
        let undeclared =
            self.rejected_writes().filter(|it| !matches!(it.outcome, ClientOutcome::Failed(_)));
        let refusals = Vec::from_iter(hidden.iter().copied().chain(undeclared));
        let (write, read) = (&effective.write, effective.read.as_ref().unwrap_or(&effective.write));
        let mut others = responses(refusals.iter().copied());
        let [prompt, delayed] = self.prompt_and_delayed_writes();
        others.extend(responses(delayed.iter().copied()));
        if write.error().is_some() || !hidden.is_empty() || !delayed.is_empty() {
            // Text that reads have too may be a greeting.
            lines.common_text = responses([read]).iter().map(|it| it.text.as_str()).collect();
            lines.add_rules("ok", &responses(prompt), &others);
        }
        if write.error().is_some() {
            quotes.push(quote_expecting(
                write,
                "a response that matches `ok`, as the write took effect",
            ));
        }
        if !self.has_value(read) {
            quotes.push(quote_expecting(read, &format!("the value {value} where `value` says")));
            let is_value = |_: &str, word: &str| word == TRIAL_VALUE.to_string();
            read.response.iter().for_each(|it| _ = lines.add_location("value", it, &is_value));
        }
        let usual = self.usual_absence.as_ref();
        let absence = usual.or(self.absences().min_by_key(|it| it.is_unanswered()));
        let is_understood = absence.is_some_and(|it| it.returned(&ObservedValue::Nothing));
        if !is_understood && let Some(absence) = absence {
            quotes.push(quote_expecting(absence, "no value, as the key was never written"));
        }
        // A refusal of another form must not count as a missing value either.
        if !is_understood || !hidden.is_empty() {
            let refusing = self.nodes.values().filter(|it| !self.serves_reads(it));
            let reads = refusing.flat_map(|it| &it.written);
            others.extend(responses(
                reads.filter(|it| !absence.is_some_and(|own| own.has_form_of(it))).chain([read]),
            ));
            lines.add_rules("absent", &responses(usual), &others);
        }
        if let Some(refusal) = hidden.first() {
            let is_write = self.unread.iter().any(|it| std::ptr::eq(&it.write, *refusal));
            let (working, why) = match is_write {
                true => (write, "the same response, as no node ever returned this write"),
                false => (absence.unwrap_or(read), "the value, or the same response as above"),
            };
            quotes.extend([working.quote(), quote_expecting(refusal, why)]);
        } else {
            quotes.extend(refusals.first().map(|it| it.quote()));
        }
        self.propose_refusals(&mut lines, &refusals, targets);
        let summary = match (problem, hidden.first()) {
            (SurveyProblem::HiddenRefusal, Some(it)) => {
                format!(
                    "a response of {} counts as a success, but looks like a refusal",
                    it.last_node
                )
            }
            _ => format!(
                "{} stores and returns a value, but Squall does not understand all responses",
                write.last_node
            ),
        };
        if let Some(current) = rules {
            lines.add_inferred(&current.inferred);
        }
        let message = format!("{FAILED}: {summary}\n{}{lines}", quotes.join("\n"));
        SurveyDiagnosis { message, rules: lines.rules }
    }

    /// Explains a survey in which no write was read back.
    fn explain_lack_of_service(&self, rules: Option<&ResponseRules>) -> String {
        let transport = rules.map(|it| it.transport);
        let unread = self.unread.iter().min_by_key(|it| it.write.error().is_some());
        if let Some(TrialWrite { write, read: Some(read), .. }) = unread {
            let hint = match transport {
                Some(RequestTransport::Tcp) if write.error().is_some() => {
                    "\nif a response has several lines or follows a greeting, `response_end` must \
                     match its end"
                }
                Some(RequestTransport::Grpc) => advise_on_calls(&[read]),
                _ => "",
            };
            let read = quote_expecting(read, &describe_value(&self.object.requests("").2));
            return format!(
                "{FAILED}: no node returned a value that was written\n{}\n{read}{hint}",
                write.quote()
            );
        }
        let writes = Vec::from_iter(self.nodes.values().map(|it| &it.trial.write));
        let hint = match transport {
            Some(RequestTransport::Grpc) => advise_on_calls(&writes),
            _ => "",
        };
        describe_failures("no node acknowledged a write", writes.into_iter()) + hint
    }
}

/// Returns a line of advice if all gRPC `calls` have failed for one reason that the file can remove.
fn advise_on_calls(calls: &[&ExchangeAttempt]) -> &'static str {
    let is_unimplemented = |call: &&ExchangeAttempt| {
        call.response.iter().any(|it| it.status == ResponseStatus::Grpc(UNIMPLEMENTED))
    };
    let is_cut_off =
        |call: &&ExchangeAttempt| call.error().is_some_and(|it| it.kind == "connection-lost");
    if calls.iter().all(is_unimplemented) {
        "\nthis port does not serve that method; name one of another service, or check `port` and `proto`"
    } else if calls.iter().all(is_cut_off) {
        "\ncheck that `port` is the store's gRPC port, and set `connection.tls` if it needs TLS"
    } else {
        ""
    }
}
