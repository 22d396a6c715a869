//! Tries a write and a read on every node, until the responses show a working store or a mistake.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::Result;
use squall_nemeses::deadline::AdaptiveDeadline;
use squall_workloads::{ClientOperation, ClientOutcome, ObservedValue};

use super::super::requests::UNMATCHED_RESPONSE;
use super::diagnosis::SurveyProblem;
use super::operations::{TRIAL_VALUE, TrialObject};
use super::proposals::mentions_timeout;
use super::{
    ATTEMPT_TIMEOUT, ExchangeAttempt, OpeningExchange, RETRY_DELAY, SHORT_ATTEMPT_TIMEOUT, new_key,
};
use crate::stores::client::StoreClient;
use crate::stores::{Member, System};

/// Once a node works, the others get this long to learn of it.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(2);

/// An acknowledged write that no node returns for this long is not taken for lag.
const LAG_TIMEOUT: Duration = Duration::from_secs(10);

/// Limit on the unread writes that each node is asked for again.
const UNREAD_WRITES_MAX: usize = 8;

/// After a write that it does not return at once, a node gets no other for a time that doubles between
/// these bounds. A store that commits slowly would otherwise fall ever further behind.
const WRITE_PAUSE_MIN: Duration = Duration::from_millis(250);
const WRITE_PAUSE_MAX: Duration = Duration::from_secs(4);

#[derive(Debug, Clone, Copy)]
struct WritePause {
    began: Instant,
    length: Duration,
}

/// A write to a key of its own, and the latest read of that key.
#[derive(Debug, Clone)]
pub(super) struct TrialWrite {
    pub(super) key: String,
    pub(super) write: ExchangeAttempt,
    pub(super) read: Option<ExchangeAttempt>,
    /// Whether the read that followed the write did not have its value.
    pub(super) is_delayed: bool,
}

/// The latest responses of one node.
#[derive(Debug, Clone)]
pub(super) struct NodeResponses {
    pub(super) trial: TrialWrite,
    /// For registers: the read of a key that another node has returned, and of an unused key.
    pub(super) written: Option<ExchangeAttempt>,
    pub(super) unwritten: Option<ExchangeAttempt>,
}

/// The responses of the nodes so far.
#[derive(Debug)]
pub(super) struct NodeSurvey {
    pub(super) object: TrialObject,
    pub(super) nodes: BTreeMap<String, NodeResponses>,
    /// Writes that were read back, one for each form of response. They include those whose responses
    /// Squall does not understand, but which have the value.
    pub(super) effective: Vec<TrialWrite>,
    /// Writes that were not read back although they may have succeeded, one for each other form.
    pub(super) unread: Vec<TrialWrite>,
    /// The nodes that have ever returned a value.
    pub(super) served: BTreeSet<String>,
    /// The first read of an unused key for which such a node returned no value.
    pub(super) absence: Option<ExchangeAttempt>,
    /// The response that reads of unused keys kept getting. No other is proposed for `absent`.
    pub(super) usual_absence: Option<ExchangeAttempt>,
    /// The key of a write to try again, because some stores create an object at its first use.
    retried_key: Option<String>,
    /// The number of writes with an unknown outcome, each of which may have been applied too.
    n_unknown: usize,
    write_pauses: BTreeMap<String, WritePause>,
}

impl ExchangeAttempt {
    pub(super) fn has_form_of(&self, other: &ExchangeAttempt) -> bool {
        let form = |it: &ExchangeAttempt| it.response.as_ref().map(|response| response.form());
        form(self) == form(other)
    }

    /// Returns whether the request succeeded, or may have, for all that the rules know of its
    /// response.
    pub(super) fn may_be_success(&self) -> bool {
        self.error().is_none_or(|it| {
            it.kind == UNMATCHED_RESPONSE && !mentions_timeout(it) && !self.looks_like_error()
        }) || self.is_incomplete()
    }
}

impl NodeSurvey {
    pub(super) fn new(object: TrialObject) -> NodeSurvey {
        let (nodes, effective, unread, served, absence) = Default::default();
        NodeSurvey {
            object,
            nodes,
            effective,
            unread,
            served,
            absence,
            usual_absence: None,
            retried_key: None,
            n_unknown: 0,
            write_pauses: BTreeMap::new(),
        }
    }

    fn is_pausing_writes(&self, node: &str) -> bool {
        self.write_pauses.get(node).is_some_and(|it| it.began.elapsed() < it.length)
    }

    /// Pauses the writes to `node` if `trial` may have succeeded, but was not read back.
    fn pace_writes(&mut self, node: &str, trial: &TrialWrite) {
        let is_accepted = trial.write.may_be_success() && !trial.write.looks_like_error();
        if !is_accepted || trial.read.iter().any(|read| self.shows_value(read)) {
            return;
        }
        let last = self.write_pauses.get(node).map(|it| it.length);
        let length = last.map_or(WRITE_PAUSE_MIN, |it| WRITE_PAUSE_MAX.min(2 * it));
        self.write_pauses.insert(node.to_owned(), WritePause { began: Instant::now(), length });
    }

    /// Returns whether `read` succeeded with the value that the trials write.
    pub(super) fn has_value(&self, read: &ExchangeAttempt) -> bool {
        (1..=self.n_unknown + 1).any(|n_writes| {
            read.returned(&match (self.object, self.object.requests("").2) {
                (TrialObject::Counter, _) => ObservedValue::Number(n_writes as i64),
                (_, ObservedValue::List(once)) => ObservedValue::List(once.repeat(n_writes)),
                (_, value) => value,
            })
        })
    }

    /// Returns whether the response to `read` has that value anywhere.
    pub(super) fn shows_value(&self, read: &ExchangeAttempt) -> bool {
        let mut responses = read.response.iter();
        self.has_value(read) || responses.any(|it| it.text.contains(&TRIAL_VALUE.to_string()))
    }

    /// Returns a write that was acknowledged and read back.
    pub(super) fn working(&self) -> Option<&TrialWrite> {
        let is_read = |it: &TrialWrite| it.read.as_ref().is_some_and(|read| self.has_value(read));
        self.effective.iter().find(|it| it.write.error().is_none() && is_read(it))
    }

    pub(super) fn record_node(&mut self, name: &str, node: NodeResponses) {
        if self.serves_reads(&node) {
            self.served.insert(name.into());
            let absence = node.unwritten.clone().filter(|it| it.returned(&ObservedValue::Nothing));
            self.absence = self.absence.take().or(absence);
        }
        self.nodes.insert(name.into(), node);
    }

    pub(super) fn record(&mut self, trial: TrialWrite) {
        let is_alike = |it: &TrialWrite| it.write.has_form_of(&trial.write);
        let is_effective = trial.read.as_ref().is_some_and(|read| self.shows_value(read));
        if !trial.write.may_be_success() {
            return;
        }
        if is_effective {
            self.unread.retain(|it| !is_alike(it));
            let is_understood = trial.read.as_ref().is_some_and(|read| self.has_value(read));
            self.effective.retain(|it| !(is_alike(it) && is_understood));
            if !self.effective.iter().any(is_alike) {
                self.effective.push(trial);
            }
        } else if let Some(same) = self.unread.iter_mut().find(|it| it.key == trial.key) {
            *same = trial;
        } else if self.effective.is_empty() && self.unread.iter().any(is_alike) {
            // A store may drop its first write, so the two latest ones are asked for too.
            let mut alike = self.unread.iter().enumerate().filter(|(_, it)| is_alike(it));
            if let (Some((second, _)), Some(_)) = (alike.nth(1), alike.next()) {
                self.unread.remove(second);
            }
            self.unread.push(trial);
            self.unread.truncate(UNREAD_WRITES_MAX);
        } else if !self.unread.iter().chain(&self.effective).any(is_alike) {
            self.unread.push(trial);
            self.unread.truncate(UNREAD_WRITES_MAX);
        }
    }
}

impl OpeningExchange<'_> {
    /// Checks that the store works, and learns what its responses mean.
    pub(super) async fn survey(&self, object: TrialObject) -> Result<()> {
        let survey = self.resolve(self.visit_nodes(NodeSurvey::new(object)).await?).await?;
        let rules = self.rules();
        if let Some(rules) = &rules {
            survey.confirm_responses(rules);
            let nodes = BTreeSet::from_iter(survey.absences().map(|it| it.last_node.clone()));
            for node in nodes {
                self.confirm_absence(&node, rules).await?;
            }
            if let Some(working) = survey.working() {
                self.confirm_updates(&working.write.last_node, rules).await?;
            }
        }
        if self.is_first {
            if !self.system.settings.cluster.every_node_serves {
                self.system.refusals.learn(survey.refusals());
            }
            let advice =
                survey.advise_on_responses(rules.as_deref(), &self.system.redirect_targets);
            let slow = self.system.requests.as_ref().and_then(|it| it.warning());
            advice.lines().chain(slow.as_deref()).for_each(self.work.print_note);
        }
        Ok(())
    }

    /// Visits the nodes in turn until one works and no other shows a problem, or time is up.
    pub(super) async fn visit_nodes(&self, mut survey: NodeSurvey) -> Result<NodeSurvey> {
        let limit = self.deadline();
        let (mut since_effect, mut n_visits) = (None, 0);
        let short = self.work.operation_timeout.max(SHORT_ATTEMPT_TIMEOUT);
        for member in self.visits() {
            let is_slow = survey.effective.is_empty()
                && survey.nodes.get(&member.id).is_some_and(|it| it.is_unanswered());
            let timeout = if is_slow || !self.is_first { ATTEMPT_TIMEOUT } else { short };
            let may_write = !self.is_first || !survey.is_pausing_writes(&member.id);
            self.visit(member, &mut survey, may_write, timeout.max(short)).await?;
            n_visits += 1;
            if self.is_first
                && may_write
                && survey.absence.is_none()
                && n_visits > self.members.len()
            {
                self.refuse_if_keys_must_be_integers(member).await?;
            }
            if !survey.effective.is_empty() {
                let deadlines =
                    || [SETTLE_TIMEOUT, LAG_TIMEOUT].map(AdaptiveDeadline::for_process_tree);
                since_effect.get_or_insert_with(|| (n_visits, deadlines()));
            }
            let is_over = match (&since_effect, survey.problem()) {
                (_, None) if !self.is_first => true,
                _ if n_visits < self.members.len() => false,
                (Some((first, _)), _) if n_visits + 1 < first + self.members.len() => false,
                (Some((_, [settle, _])), None) => {
                    let is_unsure =
                        self.has_new_refusals(&survey) || self.has_doubtful_absences(&survey);
                    !is_unsure || settle.is_over()
                }
                (Some((_, [settle, _])), Some(SurveyProblem::NotUnderstood)) => settle.is_over(),
                (Some((_, [settle, lag])), Some(SurveyProblem::HiddenRefusal)) => {
                    let is_plain = survey.hidden_refusals_say_so(&self.system.redirect_targets);
                    if is_plain { settle.is_over() } else { lag.is_over() }
                }
                _ => limit.is_over(),
            };
            if is_over {
                break;
            }
            if !self.is_first || n_visits % self.members.len() == 0 {
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
        Ok(survey)
    }

    /// Returns whether a node that has returned no value may only lag, and not refuse.
    fn has_doubtful_absences(&self, survey: &NodeSurvey) -> bool {
        survey.served.len() < self.members.len()
            && self.rules().is_some_and(|it| !survey.doubtful_absences(&it).is_empty())
    }

    /// Returns whether a node refuses reads in a way that nothing in the cluster file explains.
    fn has_new_refusals(&self, survey: &NodeSurvey) -> bool {
        !self.system.roles.iter().any(|it| it.role.has_leader) && survey.refusals().next().is_some()
    }

    /// Writes a new key, and reads it back. Also returns whether the node responds.
    async fn try_new_key(
        &self,
        client: &mut dyn StoreClient,
        survey: &mut NodeSurvey,
        timeout: Duration,
    ) -> Result<(NodeResponses, bool)> {
        let key = survey.retried_key.take().unwrap_or_else(new_key);
        let (write, read, _) = survey.object.requests(&key);
        let is_register = survey.object == TrialObject::Register;
        // A node may own only some keys, so the key that it then stores is the best test.
        let unwritten = match is_register && !survey.effective.is_empty() {
            true => Some(self.send(client, &read, timeout).await?),
            false => None,
        };
        let write = self.send(client, &write, timeout).await?;
        let is_unknown = matches!(write.outcome, ClientOutcome::Unknown(_));
        // If the forms of responses are compared, a late effect must not seem to be another write's.
        let may_retry = !is_unknown || self.system.requests.is_none();
        if write.error().is_some() && may_retry && survey.effective.is_empty() {
            survey.retried_key = Some(key.clone());
            survey.n_unknown += usize::from(is_unknown);
        }
        let mut trial = TrialWrite { key, write, read: None, is_delayed: false };
        // A node that ignores writes, as a follower may, can still serve reads.
        let mut responds =
            !trial.write.is_unanswered() || !survey.unread.is_empty() || survey.working().is_some();
        if responds && (is_register || !matches!(trial.write.outcome, ClientOutcome::Failed(_))) {
            trial.read = Some(self.send(client, &read, timeout).await?);
            responds = !trial.read.iter().any(ExchangeAttempt::is_unanswered);
        }
        survey.record(trial.clone());
        Ok((NodeResponses { trial, written: None, unwritten }, responds))
    }

    /// Tries a new key through `member`, if it `may_write`. Then asks for earlier keys.
    async fn visit(
        &self,
        member: &Member,
        survey: &mut NodeSurvey,
        may_write: bool,
        timeout: Duration,
    ) -> Result<()> {
        let mut client = self.system.client(member, "trial");
        let is_register = survey.object == TrialObject::Register;
        let (mut node, responds) = match survey.nodes.get(&member.id) {
            Some(last) if !may_write => (NodeResponses { unwritten: None, ..last.clone() }, true),
            _ => self.try_new_key(&mut *client, survey, timeout).await?,
        };
        if may_write && is_register {
            survey.pace_writes(&member.id, &node.trial);
        }
        let mut unread = if responds { survey.unread.clone() } else { Vec::new() };
        unread.retain(|it| !may_write || it.key != node.trial.key);
        for mut earlier in unread {
            let (_, read, _) = survey.object.requests(&earlier.key);
            earlier.read = Some(self.send(&mut *client, &read, timeout).await?);
            survey.record(TrialWrite { is_delayed: true, ..earlier });
        }
        if is_register && responds {
            if let Some(TrialWrite { key, .. }) = survey.effective.first() {
                let read = ClientOperation::read(&**key).into();
                node.written = Some(self.send(&mut *client, &read, timeout).await?);
            }
            if node.unwritten.is_none() {
                let read = ClientOperation::read(new_key()).into();
                node.unwritten = Some(self.send(&mut *client, &read, timeout).await?);
            }
        }
        self.notice_empty_absence(survey, &node);
        survey.record_node(&member.id, node);
        Ok(())
    }
}
