//! Confirms the responses to reads of missing keys, and to each kind of update by reading what it did.
//!
//! An occasional error can fit what was expected, as for the delete of a missing key. So a new form is
//! confirmed only if the same step keeps getting it.

use std::collections::BTreeMap;

use anyhow::Result;
use squall_checker::history::responses::MeaningBasis;
use squall_workloads::ClientFunction::{Cas, Write};
use squall_workloads::{ClientOperation, MISMATCH, ObservedValue, OperationArgument, StoreRequest};

use super::super::requests::ResponseRules;
use super::survey::NodeSurvey;
use super::{ExchangeAttempt, OpeningExchange, SHORT_ATTEMPT_TIMEOUT, new_key};
use crate::stores::System;
use crate::stores::client::StoreClient;
use crate::stores::client::raw_exchange::{RawResponse, request_kind};
use crate::stores::cluster_file::OptionalOperation;

/// How many more times than all others a step must get a form.
const LEAD_MIN: usize = 4;

const UPDATE_ROUNDS_MAX: usize = 8;
const READ_ROUNDS_MAX: usize = 24;

/// The forms of the fitting responses to one step.
#[derive(Debug, Default)]
struct StepResponses {
    counts: BTreeMap<(Option<u16>, String), usize>,
    /// Whether the step's ordinary response is known.
    is_settled: bool,
}

impl StepResponses {
    fn add(&mut self, kind: &str, attempt: &ExchangeAttempt, rules: &ResponseRules) {
        let Some(response) = &attempt.response else { return };
        if self.is_settled {
            return;
        }
        let has_lead = self.count(response);
        let is_known =
            rules.assess(kind, response, &attempt.outcome).basis != MeaningBasis::Guessed;
        if is_known || has_lead {
            attempt.confirm(kind, rules);
            self.is_settled = true;
        }
    }

    /// Counts a response, and returns whether its form is now the step's ordinary one.
    fn count(&mut self, response: &RawResponse) -> bool {
        let form = response.form();
        *self.counts.entry(form.clone()).or_default() += 1;
        let n_others = self.counts.values().sum::<usize>() - self.counts[&form];
        self.counts[&form] >= n_others + LEAD_MIN
    }

    fn is_open(&self) -> bool {
        !self.is_settled && !self.counts.is_empty()
    }
}

impl ExchangeAttempt {
    pub(super) fn confirm(&self, kind: &str, rules: &ResponseRules) {
        if let Some(response) = &self.response {
            rules.confirm(kind, response, &self.outcome);
        }
    }
}

impl OpeningExchange<'_> {
    /// Finds the response that a working node keeps giving for unused keys, whatever it counts as.
    /// It is counted only while the node returns a written key, because errors come in bursts.
    pub(super) async fn find_usual_absence(
        &self,
        survey: &NodeSurvey,
    ) -> Result<Option<ExchangeAttempt>> {
        let node = survey.absences().find(|it| it.response.is_some()).map(|it| &it.last_node);
        let member = self.members.iter().find(|it| Some(&it.id) == node);
        let Some((member, written)) = member.zip(survey.effective.first()) else { return Ok(None) };
        let mut client = self.system.client(member, "trial");
        let timeout = self.work.operation_timeout.max(SHORT_ATTEMPT_TIMEOUT);
        let limit = self.deadline();
        let mut step = StepResponses::default();
        let written = ClientOperation::read(&*written.key).into();
        for _ in 0..READ_ROUNDS_MAX {
            let unused =
                self.send(&mut *client, &ClientOperation::read(new_key()).into(), timeout).await?;
            let is_serving = survey.shows_value(&self.send(&mut *client, &written, timeout).await?);
            if is_serving && unused.response.as_ref().is_some_and(|it| step.count(it)) {
                return Ok(Some(unused));
            }
            if limit.is_over() {
                break;
            }
        }
        Ok(None)
    }

    pub(super) async fn confirm_absence(&self, node: &str, rules: &ResponseRules) -> Result<()> {
        let Some(member) = self.members.iter().find(|it| it.id == node) else { return Ok(()) };
        let mut client = self.system.client(member, "trial");
        let timeout = self.work.operation_timeout.max(SHORT_ATTEMPT_TIMEOUT);
        let limit = self.deadline();
        let mut step = StepResponses::default();
        for _ in 0..READ_ROUNDS_MAX {
            let read =
                self.send(&mut *client, &ClientOperation::read(new_key()).into(), timeout).await?;
            if read.returned(&ObservedValue::Nothing) {
                step.add("read", &read, rules);
            }
            if step.is_settled || limit.is_over() {
                break;
            }
        }
        Ok(())
    }

    pub(super) async fn confirm_updates(&self, node: &str, rules: &ResponseRules) -> Result<()> {
        let Some(member) = self.members.iter().find(|it| it.id == node) else { return Ok(()) };
        let mut client = self.system.client(member, "trial");
        let limit = self.deadline();
        let mut steps = Vec::new();
        steps.resize_with(self.updates_to_confirm().len(), Default::default);
        for _ in 0..UPDATE_ROUNDS_MAX {
            self.try_updates(&mut *client, &mut steps, rules).await?;
            if !steps.iter().flatten().any(StepResponses::is_open) || limit.is_over() {
                break;
            }
        }
        Ok(())
    }

    /// Sends each update of the workload, for a key with a value and for one without, as their
    /// responses often differ. Each entry of `steps` is for an update and the read after it. The first
    /// surprise ends the round.
    async fn try_updates(
        &self,
        client: &mut dyn StoreClient,
        steps: &mut [[StepResponses; 2]],
        rules: &ResponseRules,
    ) -> Result<()> {
        let timeout = self.work.operation_timeout.max(SHORT_ATTEMPT_TIMEOUT);
        let key = new_key();
        let mut value = None;
        for (argument, [updates, reads]) in self.updates_to_confirm().into_iter().zip(steps) {
            let is_mismatch =
                matches!(argument, OperationArgument::Pair(expected, _) if expected != value);
            let function =
                if matches!(argument, OperationArgument::Pair(..)) { Cas } else { Write };
            value = match argument {
                _ if is_mismatch => value,
                OperationArgument::Value(new) | OperationArgument::Pair(_, new) => Some(new),
                OperationArgument::None => None,
            };
            let request = StoreRequest::from(ClientOperation::new(function, &*key, argument));
            let update = self.send(&mut *client, &request, timeout).await?;
            let read =
                self.send(&mut *client, &ClientOperation::read(&*key).into(), timeout).await?;
            if update.is_unanswered()
                || !read.returned(&value.map_or(ObservedValue::Nothing, ObservedValue::Number))
            {
                break;
            }
            if update.error().map_or(!is_mismatch, |it| is_mismatch && it.kind == MISMATCH) {
                updates.add(request_kind(&request), &update, rules);
            }
            reads.add("read", &read, rules);
        }
        Ok(())
    }

    fn updates_to_confirm(&self) -> Vec<OperationArgument> {
        use OperationArgument::{Pair, Value};
        let table = self.system.settings.cluster.request_table().unwrap_or_default();
        let has_cas = table.cas.is_some() && self.work.functions.contains(&Cas);
        let mut updates = Vec::new();
        if has_cas {
            updates.push(Pair(Some(11), 12));
        }
        if has_cas && table.create.is_some() {
            updates.extend([Pair(None, 13), Pair(None, 14)]);
        }
        updates.extend([Value(15), Value(16)]);
        if has_cas {
            updates.extend([Pair(Some(16), 17), Pair(Some(16), 18)]);
        }
        if table.has_template_for(OptionalOperation::Delete) {
            updates.extend([OperationArgument::None; 2]);
        }
        updates
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{exchange, parse_response};
    use super::*;

    #[test]
    fn an_occasional_error_that_fits_is_not_confirmed() {
        let (rules, ..) = exchange("http", "", &[["200 ", "200 424242", "200 424242", "500 "]]);
        let read = |line| {
            let response = parse_response("http", line);
            let outcome = rules.classify(&ClientOperation::read("k"), &response);
            let (node, last_node, request) = Default::default();
            ExchangeAttempt { node, last_node, request, response: Some(response), outcome }
        };
        let (error, usual) = (read("404 no shard"), read("404 no key"));
        let mut step = StepResponses::default();
        for attempt in [&error; 2].into_iter().chain([&usual; 6]).chain([&error; 9]) {
            step.add("read", attempt, &rules);
        }
        let bases =
            [error, usual].map(|it| rules.assess("read", &it.response.unwrap(), &it.outcome).basis);
        assert_eq!(bases, [MeaningBasis::Guessed, MeaningBasis::Confirmed]);
    }
}
