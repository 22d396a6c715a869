//! The clients that send the requests of a scenario. Each stays on one node, and so in one session.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::Value;
use squall_checker::history::mark::ReplyClass;
use squall_checker::history::steps::{RequestOutcome, StepResponse};
use squall_workloads::{
    BoxFuture, ClientMicroOp, ClientOutcome, ClientProblem, IdempotencyKey, MISMATCH,
    ObservedValue, OperationError, RequestResult, RetryPolicy, StoreRequest,
};
use tokio::sync::watch;
use tokio::time::Instant;

use super::{ScenarioRun, StepResult};
use crate::plan::scenario::step::ScenarioRequest;
use crate::plan::scenario::{CLIENTS_PER_WORKLOAD, to_step_value};
use crate::plan::{AimedRequest, RunWorkload};
use crate::run::binding::NodeSelectingClient;
use crate::run::clients::{ClientDriver, DriverSettings, is_shortage, wait_for_stop};
use crate::run::header::total_client_count;
use crate::stores::client::raw_exchange::RawExchange;
use crate::stores::client::{NodeBinding, NodeSelector, StoreClient};

/// What tells the clients of a scenario apart.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ClientIdentity {
    workload: usize,
    node: String,
    name: Option<String>,
}

#[derive(Default)]
pub(super) struct StepClients {
    idle: Vec<StepClient>,
    /// The number of clients that each workload has.
    n_created: BTreeMap<usize, u32>,
}

impl StepClients {
    /// Makes the clients of `nodes` reconnect, as a fault may have ended their connections unnoticed.
    /// The client of a lock keeps its session.
    pub(super) fn disconnect_from(&mut self, nodes: &[String]) {
        for client in self.idle.iter_mut().filter(|it| nodes.contains(&it.identity.node)) {
            client.must_reconnect |= !client.holds_locks;
        }
    }

    pub(super) fn give_back(&mut self, client: StepClient) {
        let index = self.idle.partition_point(|it| it.number < client.number);
        self.idle.insert(index, client);
    }
}

pub(super) struct StepClient {
    identity: ClientIdentity,
    number: u32,
    driver: ClientDriver,
    holds_locks: bool,
    must_reconnect: bool,
    pub(super) signals: Arc<RequestSignals>,
}

/// What a step and its connection tell each other during a request.
#[derive(Default)]
pub(super) struct RequestSignals {
    pub(super) is_sent: watch::Sender<bool>,
    /// Whether the request has ended. A step that sets this makes it time out.
    pub(super) is_over: watch::Sender<bool>,
    /// What each part of the latest transaction has read.
    reads: Mutex<Vec<ObservedValue>>,
}

/// The times that a request gets.
#[derive(Debug, Clone, Copy)]
pub(super) struct RequestLimits {
    pub(super) connection: Duration,
    pub(super) response: Duration,
    /// How long a client program may take to start.
    pub(super) start: Duration,
}

/// A response, and the node that gave it.
pub(super) struct NodeResponse {
    pub(super) node: String,
    pub(super) response: StepResponse,
}

impl ScenarioRun<'_> {
    /// Returns the idle client that sends `step` to `node`, or else a new one.
    pub(super) fn take_client(
        &mut self,
        step: &ScenarioRequest,
        node: &str,
    ) -> StepResult<StepClient> {
        let identity = ClientIdentity {
            workload: step.workload,
            node: node.into(),
            name: step.client.clone(),
        };
        if let Some(index) = self.clients.idle.iter().position(|it| it.identity == identity) {
            let mut client = self.clients.idle.remove(index);
            // A client that was redirected would stay on the other node.
            if std::mem::take(&mut client.must_reconnect) || client.driver.last_redirect().is_some()
            {
                client.driver.replace_client(self.connect(node, client.number, &client.signals));
            }
            client.signals.is_sent.send_replace(false);
            client.signals.is_over.send_replace(false);
            return Ok(client);
        }
        let pool = &self.run.pool;
        let groups = pool.plan.aimed_client_groups(total_client_count(&pool.plan));
        let mut groups = groups.into_iter().filter(|it| it.request == AimedRequest::Step);
        let n_created = self.clients.n_created.entry(step.workload).or_default();
        let group = groups.find(|it| it.workload == step.workload);
        let Some(number) = group.and_then(|mut it| it.clients.nth(*n_created as usize)) else {
            return Err(
                format!("a workload has only {CLIENTS_PER_WORKLOAD} clients for steps").into()
            );
        };
        *n_created += 1;
        let signals = Arc::default();
        let settings = DriverSettings {
            operation_timeout: pool.operation_timeout(),
            seed: 0,
            retry: RetryPolicy::None,
        };
        let connection = self.connect(node, number, &signals);
        let index = pool.index_among_all_clients(number);
        let driver = ClientDriver::new(connection, pool.history.clone(), index, settings);
        let workload = pool.plan.workload.component_workloads()[step.workload];
        let holds_locks = matches!(workload, RunWorkload::Lock(_));
        Ok(StepClient { identity, number, driver, holds_locks, must_reconnect: false, signals })
    }

    fn connect(
        &self,
        node: &str,
        number: u32,
        signals: &Arc<RequestSignals>,
    ) -> Box<StepConnection> {
        let cluster = &self.run.cluster;
        let inner = NodeSelectingClient::new(
            Arc::clone(cluster.system()),
            [cluster.member(node).clone()].into(),
            (number, NodeSelector::new(NodeBinding::Node, 0, 1)),
            Arc::clone(&self.load.activity),
        );
        Box::new(StepConnection { inner, signals: Arc::clone(signals) })
    }
}

impl StepClient {
    /// Sends `request` once, and records it.
    ///
    /// # Errors
    /// Why Squall itself could not send it.
    pub(super) async fn send(
        &mut self,
        request: &StoreRequest,
        limits: RequestLimits,
    ) -> Result<NodeResponse, String> {
        self.driver.set_timeout(limits.connection);
        self.driver.set_response_timeout(limits.response);
        let deadline = Instant::now() + limits.start;
        loop {
            let outcome = self.driver.attempt(request).await;
            match outcome.map_err(|_| "the history is closed".to_owned())? {
                ClientOutcome::Failed(error)
                    if is_starting(&error) && Instant::now() < deadline => {}
                ClientOutcome::Failed(error) if is_shortage(&error) => {
                    return Err(error.to_string());
                }
                outcome => return Ok(self.describe(request, outcome)),
            }
        }
    }

    fn describe(&self, request: &StoreRequest, outcome: ClientOutcome) -> NodeResponse {
        let mut response = StepResponse {
            result: RequestOutcome::Ok,
            value: Value::Null,
            message: None,
            is_answer: true,
            operation: self.driver.last_operation(),
        };
        match &outcome {
            ClientOutcome::Ok(observed) => response.value = self.value_read(request, observed),
            ClientOutcome::Failed(error) if error.kind == MISMATCH => {
                response.result = RequestOutcome::Mismatch;
                response.value = error.seen.as_ref().map(to_json).unwrap_or_default();
            }
            ClientOutcome::Failed(error) | ClientOutcome::Unknown(error) => {
                let reply = ReplyClass::from_error_kind(&error.kind);
                // The history has a read without a response as a failure.
                let is_known =
                    matches!(outcome, ClientOutcome::Failed(_)) && reply != ReplyClass::Silent;
                response.result =
                    if is_known { RequestOutcome::Refused } else { RequestOutcome::Unknown };
                response.is_answer = matches!(reply, ReplyClass::Served | ReplyClass::Refused)
                    && error.kind != "not-sent";
                response.message = Some(error.to_string());
            }
        }
        let node = self.driver.last_redirect().map_or(&*self.identity.node, |(_, to)| to);
        NodeResponse { node: node.to_owned(), response }
    }

    fn value_read(&self, request: &StoreRequest, observed: &ObservedValue) -> Value {
        let reads = match request {
            StoreRequest::Operation(operation) if operation.f.is_read_only() => {
                vec![to_json(observed)]
            }
            StoreRequest::Operation(_) => Vec::new(),
            StoreRequest::Transaction(transaction) => {
                let observed = self.signals.reads.lock().expect("no holder of this lock panics");
                let parts = transaction.micro_ops().iter().zip(observed.iter());
                let reads = parts
                    .filter(|(it, _)| it.is_read() || matches!(it, ClientMicroOp::Dequeue { .. }));
                reads.map(|(_, value)| to_json(value)).collect()
            }
        };
        to_step_value(request, reads)
    }
}

fn is_starting(error: &OperationError) -> bool {
    is_shortage(error) || error.client_problem == Some(ClientProblem::SlowStart)
}

fn to_json(value: &ObservedValue) -> Value {
    match value {
        ObservedValue::Nothing => Value::Null,
        ObservedValue::Number(number) => (*number).into(),
        ObservedValue::List(items) => items.clone().into(),
        ObservedValue::Foreign(text) => text.clone().into(),
    }
}

/// A connection that follows the [`RequestSignals`] of its step.
struct StepConnection {
    inner: NodeSelectingClient,
    signals: Arc<RequestSignals>,
}

impl StoreClient for StepConnection {
    fn prepare<'a>(
        &'a mut self,
        request: &'a StoreRequest,
        stamp: IdempotencyKey,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        self.inner.prepare(request, stamp, deadline)
    }

    fn perform<'a>(
        &'a mut self,
        request: &'a StoreRequest,
        deadline: Duration,
    ) -> BoxFuture<'a, RequestResult> {
        Box::pin(async move {
            let mut is_over = self.signals.is_over.subscribe();
            self.signals.is_sent.send_replace(true);
            let (outcome, reads) = tokio::select! {
                biased;
                result = self.inner.perform(request, deadline) => result,
                () = wait_for_stop(&mut is_over) => {
                    let error = OperationError::new("timeout", "no reply while the scenario waited");
                    (ClientOutcome::Unknown(error), Vec::new())
                }
            };
            self.signals.reads.lock().expect("no holder of this lock panics").clone_from(&reads);
            (outcome, reads)
        })
    }

    fn node(&self) -> &str {
        self.inner.node()
    }

    fn program_serial(&self) -> Option<u64> {
        self.inner.program_serial()
    }

    fn abandon(&mut self) {
        self.inner.abandon();
    }

    fn take_exchange(&mut self) -> RawExchange {
        self.inner.take_exchange()
    }
}
