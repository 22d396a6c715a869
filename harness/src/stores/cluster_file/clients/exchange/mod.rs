//! The opening exchange of a run and of the client self-test (docs/cluster-file.md). It tries a write
//! and a read on every node, and each other operation of the workload. Otherwise a mistake in the
//! cluster file or in a client would show only as an inexplicable verdict.

mod confirmation;
mod diagnosis;
mod first_node;
#[cfg(test)]
mod generated_stores;
mod inference;
mod integer_keys;
mod operations;
mod proposals;
mod survey;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use squall_nemeses::deadline::AdaptiveDeadline;
use squall_workloads::ClientProblem;
use squall_workloads::{
    ClientOutcome, IdempotencyKey, ObservedValue, OperationArgument, OperationError, StoreRequest,
};

pub(crate) use self::operations::{MissingFeature, TrialObject};
pub(crate) use self::proposals::mentions_timeout;

use super::requests::ResponseRules;
use crate::stores::client::StoreClient;
use crate::stores::client::raw_exchange::{RawExchange, RawResponse, describe_value, quote_line};
use crate::stores::cluster_file::ClusterFileAdapter;
use crate::stores::protocols::UNSUPPORTED;
use crate::stores::trials::TrialRequest;
use crate::stores::{Member, System, SystemSettings, WorkloadRequirements};
use crate::support::secrets::hide;

/// Time allowed for a healthy cluster to serve one operation. It is generous because some stores
/// elect a leader only after they report being ready.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(15);

/// Timeout of a request that must succeed, and of one that a follower may ignore.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const SHORT_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);

/// Time to wait for a client program, which reports a failed start by itself long before.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(120);

const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The start of every error message.
const FAILED: &str = "the opening exchange failed";

static NEXT_KEY_NUMBER: AtomicU32 = AtomicU32::new(1);

/// Makes this process use keys that the exchanges of its worker process do not reach.
pub(in crate::stores::cluster_file) fn avoid_keys_of_worker() {
    NEXT_KEY_NUMBER.fetch_max(1_000_000, Ordering::Relaxed);
}

/// Returns an unused key. Exchanges run concurrently, and all objects may share one namespace.
fn new_key() -> String {
    format!("squall-trial{}", NEXT_KEY_NUMBER.fetch_add(1, Ordering::Relaxed))
}

fn describe_request(request: &StoreRequest) -> String {
    match request.operation() {
        Ok(it) if !it.f.is_read_only() && it.argument == OperationArgument::None => {
            format!("delete {}", it.key)
        }
        _ => request.to_string(),
    }
}

/// The error for a request that a node answered with `unsupported`.
#[derive(Debug, thiserror::Error)]
#[error("{description}")]
struct UnsupportedRequest {
    description: String,
    why: String,
}

/// One request of an exchange, and its result. No field has a secret.
#[derive(Debug, Clone)]
struct ExchangeAttempt {
    /// The node that was asked first, and the one that was asked last.
    node: String,
    last_node: String,
    request: String,
    response: Option<RawResponse>,
    /// For a transaction, this has the value of the first step, or of the last SQL statement.
    outcome: ClientOutcome,
}

impl ExchangeAttempt {
    fn error(&self) -> Option<&OperationError> {
        match &self.outcome {
            ClientOutcome::Ok(_) => None,
            ClientOutcome::Failed(error) | ClientOutcome::Unknown(error) => Some(error),
        }
    }

    /// Returns whether the request succeeded with `expected`. An empty list counts as no value.
    fn returned(&self, expected: &ObservedValue) -> bool {
        matches!(&self.outcome, ClientOutcome::Ok(found) if found == expected
            || (*expected == ObservedValue::Nothing && *found == ObservedValue::List(Vec::new())))
    }

    /// Returns whether no node said anything.
    fn is_unanswered(&self) -> bool {
        let silent = ["timeout", "unreachable", "connection-lost", "client", "unknown"];
        self.response.is_none() && self.error().is_some_and(|it| silent.contains(&&*it.kind))
    }

    /// Quotes the request and the response on two lines.
    fn quote(&self) -> String {
        let ExchangeAttempt { node, last_node, request, .. } = self;
        let response = match (&self.response, &self.outcome) {
            (Some(response), _) => response.to_string(),
            (None, ClientOutcome::Ok(ObservedValue::Nothing)) => "ok, no value".into(),
            (None, ClientOutcome::Ok(value)) => format!("ok, {}", describe_value(value)),
            (None, ClientOutcome::Failed(error) | ClientOutcome::Unknown(error)) => {
                let message = quote_line(&error.message);
                if self.is_unanswered() { format!("none ({message})") } else { message }
            }
        };
        format!("  request to {node}:    {request}\n  response of {last_node}:   {response}")
    }
}

/// The exchange for one workload.
pub(in crate::stores::cluster_file) struct OpeningExchange<'a> {
    system: &'a ClusterFileAdapter,
    members: &'a [Member],
    work: &'a WorkloadRequirements,
    /// Whether to try every node. For the further workloads of a mixed run, one node is enough.
    is_first: bool,
    /// How often a request is sent to each node.
    rounds_max: usize,
}

impl<'a> OpeningExchange<'a> {
    /// Creates the exchange for the first workload of a run.
    pub(in crate::stores::cluster_file) fn first(
        system: &'a ClusterFileAdapter,
        members: &'a [Member],
        work: &'a WorkloadRequirements,
    ) -> OpeningExchange<'a> {
        OpeningExchange { system, members, work, is_first: true, rounds_max: usize::MAX }
    }

    /// Makes this the exchange for a further workload, which ends at the first node that serves it.
    pub(in crate::stores::cluster_file) fn for_further_workload(
        self,
        rounds_max: usize,
    ) -> OpeningExchange<'a> {
        OpeningExchange { is_first: false, rounds_max, ..self }
    }

    /// Returns the nodes in turn, as often as they may be asked.
    fn visits(&self) -> impl Iterator<Item = &'a Member> + use<'a> {
        self.members.iter().cycle().take(self.members.len().saturating_mul(self.rounds_max))
    }

    /// Returns the current rules of the table of requests, if the file has one.
    fn rules(&self) -> Option<Arc<ResponseRules>> {
        self.system.requests.as_ref().map(|it| it.rules())
    }

    fn deadline(&self) -> AdaptiveDeadline {
        let timeout = self.system.settings.timeout_with_recovery_time(TOTAL_TIMEOUT);
        AdaptiveDeadline::for_process_tree(timeout)
    }

    /// Sends `request` once, and appends it to the run's transcript.
    ///
    /// # Errors
    /// If no retry can help, because the request is not supported or the client program is broken.
    async fn send(
        &self,
        client: &mut dyn StoreClient,
        request: &StoreRequest,
        timeout: Duration,
    ) -> Result<ExchangeAttempt> {
        if let Some(rate) = self.system.settings.spec().ops_per_second_max {
            tokio::time::sleep(Duration::from_secs(1) / rate).await;
        }
        let has_program = self.system.settings.cluster.client.is_some();
        let patience = if has_program { PROGRAM_TIMEOUT } else { timeout };
        let prepared = client.prepare(request, IdempotencyKey(1), patience).await;
        let node = client.node().to_owned();
        let trial = TrialRequest {
            node: node.clone(),
            request: quote_line(&describe_request(request)),
            is_answered: false,
            sent_at: Instant::now(),
        };
        let ((mut outcome, seen), raw) = match prepared {
            Ok(()) => {
                self.system.trials.record(trial.clone());
                (client.perform(request, timeout).await, client.take_exchange())
            }
            Err(error) => ((ClientOutcome::Failed(error), Vec::new()), RawExchange::default()),
        };
        let is_sql = matches!(request, StoreRequest::Transaction(it) if it.sql_shape().is_some());
        match (&mut outcome, if is_sql { seen.last() } else { seen.first() }) {
            (ClientOutcome::Ok(value), Some(seen)) => value.clone_from(seen),
            (ClientOutcome::Unknown(_), _) => client.abandon(),
            _ => {}
        }
        let hidden = |it: RawResponse| RawResponse {
            text: hide(&it.text),
            body_bytes: hide(it.body()).len(),
            ..it
        };
        let attempt = ExchangeAttempt {
            node,
            last_node: client.node().to_owned(),
            request: quote_line(
                raw.request.unwrap_or_else(|| describe_request(request)).trim_end(),
            ),
            response: raw.response.map(hidden),
            outcome,
        };
        self.update_trial(trial, &attempt);
        // The recorder already reports a full disk.
        let file = self
            .work
            .transcript
            .iter()
            .map(|it| File::options().create(true).append(true).open(it));
        file.flatten().for_each(|mut it| _ = it.write_all((attempt.quote() + "\n\n").as_bytes()));
        match attempt.error() {
            Some(error) if error.kind == UNSUPPORTED => bail!(UnsupportedRequest {
                description: format!("{FAILED}: a request is not supported\n{}", attempt.quote()),
                why: error.message.clone(),
            }),
            Some(error) if error.kind == "client" && has_program => match error.client_problem {
                Some(ClientProblem::SlowStart) => Ok(attempt),
                _ => bail!("the client program failed: {}", error.message),
            },
            _ => Ok(attempt),
        }
    }

    fn update_trial(&self, trial: TrialRequest, attempt: &ExchangeAttempt) {
        if attempt.is_unanswered() && matches!(attempt.outcome, ClientOutcome::Failed(_)) {
            return self.system.trials.forget(trial.sent_at);
        }
        self.system.trials.record(TrialRequest {
            node: attempt.last_node.clone(),
            request: attempt.request.clone(),
            is_answered: !matches!(attempt.outcome, ClientOutcome::Unknown(_))
                || attempt.response.is_some(),
            sent_at: trial.sent_at,
        });
    }

    /// Tries the nodes in turn until `request` succeeds with a value in `expected`, or with any
    /// value if that is empty. Wrong values are retried, because replicas may lag briefly.
    pub(in crate::stores::cluster_file) async fn require(
        &self,
        request: impl Into<StoreRequest>,
        expected: &[ObservedValue],
    ) -> Result<()> {
        let (request, limit, mut last) = (request.into(), self.deadline(), String::new());
        for member in self.visits() {
            let mut client = self.system.client(member, "trial");
            let attempt = self.send(&mut *client, &request, ATTEMPT_TIMEOUT).await?;
            let is_expected = expected.is_empty() || expected.iter().any(|it| attempt.returned(it));
            if attempt.error().is_none() && is_expected {
                return Ok(());
            }
            last = attempt.quote();
            if limit.is_over() {
                break;
            }
            drop(client);
            tokio::time::sleep(RETRY_DELAY).await;
        }
        let expected = expected.first().map_or_else(|| "a success".into(), describe_value);
        bail!("{FAILED}: no node served a request\n{last}\n  expected:         {expected}")
    }
}
