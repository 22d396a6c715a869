//! Goes on with the response rules that the survey has proved, or else explains why the run stops.
//!
//! A write that was read back proves how success looks, and where a response has its value. The
//! steady response to unused keys proves how a missing key looks. Nothing proves a definite failure,
//! because the exchange sees no faults.

use anyhow::{Result, bail};
use squall_workloads::{ClientOperation, ObservedValue};

use super::super::redirect_targets::RedirectTargets;
use super::super::requests::wording::names_missing_key;
use super::super::requests::{InferredRules, ResponseRules};
use super::diagnosis::SurveyProblem;
use super::operations::TRIAL_VALUE;
use super::survey::{NodeResponses, NodeSurvey};
use super::{ExchangeAttempt, FAILED, OpeningExchange};

/// Each rule can reveal the need for the next: refusals show only once values are understood.
pub(super) const INFERENCES_MAX: usize = 3;

impl OpeningExchange<'_> {
    /// Returns a survey without a problem, for which it infers the rules that the file lacks.
    ///
    /// # Errors
    /// With the requests that show the problem, and the lines that may solve it.
    pub(super) async fn resolve(&self, mut survey: NodeSurvey) -> Result<NodeSurvey> {
        let targets = &self.system.redirect_targets;
        // Another version of the store may respond otherwise than the one whose rules were recorded.
        if self.is_first
            && survey.problem().is_some_and(|it| it != SurveyProblem::NoService)
            && self.system.requests.as_ref().is_some_and(|it| it.forget_inferred_rules())
        {
            survey = self.visit_nodes_again(&survey).await?;
        }
        let mut n_inferences = 0;
        while let Some(problem) = survey.problem() {
            survey.usual_absence = self.find_usual_absence(&survey).await?;
            let diagnosis = survey.explain(problem, self.rules().as_deref(), targets);
            let proved = survey.keep_proved(diagnosis.rules, targets);
            n_inferences += 1;
            if !self.is_first || n_inferences > INFERENCES_MAX || !self.infer(proved) {
                bail!(diagnosis.message);
            }
            survey = self.visit_nodes_again(&survey).await?;
        }
        Ok(survey)
    }

    /// Repeats the `earlier` survey under the current rules. If the store has stopped keeping writes
    /// meanwhile, one that it did keep shows what the responses mean, and the run judges the rest.
    async fn visit_nodes_again(&self, earlier: &NodeSurvey) -> Result<NodeSurvey> {
        let survey = self.visit_nodes(NodeSurvey::new(earlier.object)).await?;
        let (Some(kept), Some(rules), []) =
            (earlier.effective.first(), self.rules(), &survey.effective[..])
        else {
            return Ok(survey);
        };
        let mut kept = kept.clone();
        if let Some(response) = &kept.write.response {
            kept.write.outcome =
                rules.classify(&ClientOperation::write(&*kept.key, TRIAL_VALUE), response);
        }
        let mut survey = NodeSurvey::new(earlier.object);
        survey.unread.push(kept.clone());
        let survey = self.visit_nodes(survey).await?;
        if survey.effective.is_empty() {
            bail!(
                "{FAILED}: the store returned this write at first, but then neither it nor later ones\n{}",
                kept.write.quote()
            );
        }
        Ok(survey)
    }

    /// Uses `proved` for the fields that the file leaves out. Returns whether a rule has changed.
    pub(super) fn infer(&self, proved: InferredRules) -> bool {
        self.system.requests.as_ref().is_some_and(|it| it.add_inferred_rules(proved))
    }

    /// Some Redis servers return an empty string for a missing key. Squall never writes one.
    pub(super) fn notice_empty_absence(&self, survey: &NodeSurvey, node: &NodeResponses) {
        let is_empty = |read: &ExchangeAttempt| read.returned(&ObservedValue::foreign(""));
        if survey.serves_reads(node)
            && node.unwritten.as_ref().is_some_and(is_empty)
            && let Some((settings, _)) = self.system.protocol_settings()
        {
            settings.take_empty_value_for_missing_key();
        }
    }
}

impl NodeSurvey {
    /// Drops the `proposed` rules that would hide a success without an effect, unless that says
    /// itself that it is a refusal. It may be a lost write.
    pub(super) fn keep_proved(
        &self,
        proposed: InferredRules,
        targets: &RedirectTargets,
    ) -> InferredRules {
        if self.hidden_refusals_say_so(targets) {
            return proposed;
        }
        InferredRules { ok: None, absent: None, ..proposed }
    }

    /// Returns the responses for a missing key that could also be errors, if only the exchange says
    /// what they mean. They name no missing key, and either look like errors, or also come from a
    /// node that returns no value at all.
    pub(super) fn doubtful_absences(&self, rules: &ResponseRules) -> Vec<&ExchangeAttempt> {
        if !rules.has_inferred_absence() {
            return Vec::new();
        }
        let silent = self.nodes.iter().filter(|(name, _)| !self.served.contains(*name));
        let refusals = Vec::from_iter(silent.flat_map(|(_, node)| &node.written));
        let is_doubtful = |read: &&ExchangeAttempt| {
            let Some(response) = &read.response else { return false };
            let may_be_error = !response.has_good_status()
                || read.looks_like_error()
                || refusals.iter().any(|it| it.has_form_of(read));
            may_be_error && !names_missing_key(response)
        };
        self.absences().filter(is_doubtful).collect()
    }

    /// Tells `rules` which responses have shown what they mean, and which never can.
    pub(super) fn confirm_responses(&self, rules: &ResponseRules) {
        for response in self.doubtful_absences(rules).into_iter().flat_map(|it| &it.response) {
            rules.distrust_absence(response);
        }
        self.confirm_writes(rules);
        let of_nodes = self.nodes.values().flat_map(|it| it.trial.read.iter().chain(&it.written));
        let of_writes = self.effective.iter().flat_map(|it| &it.read);
        for read in of_nodes.chain(of_writes).filter(|it| self.has_value(it)) {
            read.confirm("read", rules);
        }
    }
}
