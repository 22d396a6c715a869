//! Sends the requests of a scenario: once, until they succeed, or so that they stay open.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use squall_checker::check::describe_response;
use squall_checker::history::mark::HarnessEvent;
use squall_checker::history::steps::{
    ExpectationStatus, ExpectedResult, RequestOutcome, StepRecord,
};
use squall_workloads::{ClientFunction, OperationArgument, StoreRequest};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::clients::{NodeResponse, RequestLimits, RequestSignals, StepClient};
use super::{ScenarioRun, StepResult, within};
use crate::plan::RunWorkload;
use crate::plan::scenario::step::ScenarioRequest;
use crate::run::binding::is_write;
use crate::run::clients::wait_for_stop;

/// The time in which a request that stays open is taken to reach its node.
const DELIVERY: Duration = Duration::from_millis(50);

/// The default timeout of a request that stays open.
const OPEN_TIMEOUT: Duration = Duration::from_secs(60);

const REPEAT_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct OpenRequest {
    name: Option<String>,
    signals: Arc<RequestSignals>,
    task: JoinHandle<(StepClient, StepRecord)>,
}

impl ScenarioRun<'_> {
    pub(super) async fn request(&mut self, step: &ScenarioRequest) -> StepResult {
        self.send_to_first_server(step, self.run.pool.recovery_bound()).await?;
        self.report.record.expected.clone_from(&step.expected);
        Ok(())
    }

    /// Returns the nodes that `step` tries, in order.
    async fn destinations(
        &mut self,
        step: &ScenarioRequest,
        limit: Duration,
    ) -> StepResult<Vec<String>> {
        self.check_is_served(step)?;
        let Some(choice) = &step.node else { return Ok(self.servers().await) };
        let cluster = &self.run.cluster;
        let mut others = self.members();
        others.retain(|it| !cluster.system().client_setup().serves_clients(cluster.member(it)));
        let nodes = self.resolve(choice, &others, limit).await?;
        match nodes.iter().find(|node| others.contains(node)) {
            Some(node) => {
                Err(format!("{node} serves no clients; choose another node, as with `at any`")
                    .into())
            }
            None => Ok(nodes),
        }
    }

    /// Checks that the set-up has not found the request unsupported.
    fn check_is_served(&self, step: &ScenarioRequest) -> Result<(), String> {
        let pool = &self.run.pool;
        let parts = pool.plan.workload.component_workloads();
        let operation = step.request.operation().ok();
        let is_cas = operation.is_some_and(|it| it.f == ClientFunction::Cas);
        let is_delete = operation.is_some_and(|it| {
            it.f == ClientFunction::Write && it.argument == OperationArgument::None
        });
        let is_needed = |index: usize| {
            let options = parts[index].options();
            index == step.workload
                || (is_cas && options.cas_percent > 0)
                || (is_delete && options.deletes_percent > 0)
        };
        let mut skipped = pool.skipped_workloads.get().into_iter().flatten();
        if skipped.any(|index| is_needed(*index as usize)) {
            return Err(
                "the store did not serve such a request before the run; see exchange.txt".into()
            );
        }
        Ok(())
    }

    /// Returns the request with the keys of its workload, which the final reads will cover.
    fn to_stored_request(&self, step: &ScenarioRequest) -> StoreRequest {
        let request = step.request.prefixed(self.run.pool.workload.key_prefix(step.workload));
        self.load.add_written_keys(request.written_keys());
        request
    }

    fn limits(&self, step: &ScenarioRequest, default_response: Duration) -> RequestLimits {
        let within = step.within_ms.map(Duration::from_millis);
        RequestLimits {
            connection: within.unwrap_or(self.run.pool.operation_timeout()),
            response: within.unwrap_or(default_response),
            start: self.run.pool.recovery_bound(),
        }
    }

    /// Sends the request to each of its nodes until one does not refuse it, and notes the response.
    async fn send_to_first_server(
        &mut self,
        step: &ScenarioRequest,
        limit: Duration,
    ) -> StepResult {
        let limits = self.limits(step, self.run.pool.operation_timeout());
        for asked in self.destinations(step, limit).await? {
            let request = self.to_stored_request(step);
            let mut client = self.take_client(step, &asked)?;
            let task = self.run.pool.clients.spawn(async move {
                let sent = client.send(&request, limits).await;
                (client, sent)
            });
            let (client, sent) = task.await.context("the client of a step panicked")?;
            self.clients.give_back(client);
            let NodeResponse { node, response } = sent?;
            let result = response.result;
            let named = if step.node.is_some() { asked } else { node.clone() };
            self.bind(step.name.as_ref(), &[named]);
            self.report.record.nodes = vec![node.clone()];
            self.report.record.response = Some(response);
            let n_failures = self.n_failures.entry(node).or_default();
            let is_served = matches!(result, RequestOutcome::Ok | RequestOutcome::Mismatch);
            *n_failures = if is_served { 0 } else { *n_failures + 1 };
            let may_take_effect = result == RequestOutcome::Unknown && !step.request.is_read_only();
            if is_served || may_take_effect {
                break;
            }
        }
        Ok(())
    }

    /// Repeats a request until it has a result that it expects, which by default is a success.
    pub(super) async fn repeat_request(
        &mut self,
        step: &ScenarioRequest,
        limit: Duration,
    ) -> StepResult {
        let success = [ExpectedResult::Outcome(RequestOutcome::Ok)];
        let expected = if step.expected.is_empty() { &success[..] } else { &step.expected };
        let workload = self.run.pool.plan.workload.component_workloads()[step.workload];
        // The checkers of other workloads tell writes apart by their values.
        let is_repeatable =
            !is_write(&step.request) || matches!(workload, RunWorkload::Register(_));
        let deadline = Instant::now() + limit;
        if !is_repeatable && step.node.is_none() {
            self.wait_for_any_leader(self.patience().min(limit)).await;
        }
        loop {
            self.send_to_first_server(step, deadline.saturating_duration_since(Instant::now()))
                .await?;
            let record = &self.report.record;
            let response = record.response.as_ref().context("no node serves clients")?;
            if response.compare(expected) == ExpectationStatus::Met {
                return Ok(());
            }
            let result = describe_response(record, response);
            if !is_repeatable && response.result != RequestOutcome::Refused {
                return Err(format!("the request {result}, and cannot be sent twice").into());
            }
            if Instant::now() >= deadline {
                let limit = within(limit);
                return Err(
                    format!("no request had that result {limit}; the last one {result}").into()
                );
            }
            sleep(REPEAT_INTERVAL).await;
        }
    }

    /// Sends a request, and goes on while it is open.
    pub(super) async fn begin(
        &mut self,
        step: &ScenarioRequest,
        name: Option<String>,
    ) -> StepResult {
        let nodes = self.destinations(step, self.run.pool.recovery_bound()).await?;
        let node = nodes.first().context("no node serves clients")?;
        self.bind(step.name.as_ref(), &nodes[..1]);
        let request = self.to_stored_request(step);
        let mut client = self.take_client(step, node)?;
        let signals = Arc::clone(&client.signals);
        let limits = self.limits(step, OPEN_TIMEOUT);
        let mut record =
            StepRecord { expected: step.expected.clone(), ..self.report.record.clone() };
        let history = self.run.pool.history.clone();
        let task = self.run.pool.clients.spawn(async move {
            match client.send(&request, limits).await {
                Ok(NodeResponse { node, response }) => {
                    record.nodes = vec![node];
                    record.response = Some(response);
                }
                Err(why) => record.error = Some(why),
            }
            history.record(HarnessEvent::Step(record.clone()));
            client.signals.is_sent.send_replace(true);
            client.signals.is_over.send_replace(true);
            (client, record)
        });
        wait_for_stop(&mut signals.is_sent.subscribe()).await;
        let _ = timeout(DELIVERY, wait_for_stop(&mut signals.is_over.subscribe())).await;
        self.open_requests.push(OpenRequest { name, signals, task });
        Ok(())
    }

    /// Waits for the open request of that `name`, or for all. Those that outlast `limit` time out.
    pub(super) async fn end_open_requests(
        &mut self,
        name: Option<&str>,
        limit: Duration,
    ) -> Result<()> {
        let deadline = Instant::now() + limit;
        let is_awaited = |it: &mut OpenRequest| name.is_none() || it.name.as_deref() == name;
        for OpenRequest { signals, task, .. } in
            Vec::from_iter(self.open_requests.extract_if(.., is_awaited))
        {
            let _ = timeout_at(deadline, wait_for_stop(&mut signals.is_over.subscribe())).await;
            signals.is_over.send_replace(true);
            let (client, record) = task.await.context("the client of a step panicked")?;
            self.clients.give_back(client);
            self.report.ended_requests.push(record);
        }
        Ok(())
    }
}
