//! The steps of the client self-test, which runs against a healthy cluster started from the cluster
//! file.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use squall_nemeses::Capability;
use squall_nemeses::deadline::AdaptiveDeadline;
use squall_workloads::ClientProblem;
use squall_workloads::{
    ClientOperation, ClientOutcome, IdempotencyKey, ObservedValue, StoreRequest,
};

use super::relay::{RELAY_ADDRESS, RelayResponseAction, TcpRelay};
use super::routing::RedirectSurvey;
use super::{SelfTestOutcome, SelfTestStep, describe_outcome, describe_value};
use crate::plan::RunPlan;
use crate::run::cluster::NodeCluster;
use crate::stores::Member;
use crate::stores::client::StoreClient;
use crate::stores::cluster_file::CustomFaultRunner;

/// The operation timeout that is passed to the client.
pub(super) const OP_TIMEOUT: Duration = Duration::from_secs(1);

/// Time allowed for a client to become ready to send a request.
pub(super) const PREPARE_TIMEOUT: Duration = Duration::from_secs(10);

/// Time allowed for a written value to become visible.
pub(super) const SETTLE_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Runs the client self-test against a running cluster. A restart and a failover may each take as
/// long as the plan's recovery bound.
pub(crate) async fn run_self_test(
    cluster: &Arc<NodeCluster>,
    plan: &RunPlan,
    custom_faults: Option<CustomFaultRunner>,
) -> Vec<SelfTestStep> {
    let wait = Duration::from_millis(plan.timing.recovery_bound_ms);
    let has_leaders = plan.system.capabilities().contains(&Capability::Leader);
    let mut serving = cluster.members().to_vec();
    serving.retain(|member| cluster.system().client_setup().serves_clients(member));
    // Without a client, only readiness and leaders show when the store has recovered.
    serving.retain(|_| plan.system.has_client());
    let redirects = RedirectSurvey::run(cluster, &serving).await;
    let member = match &redirects.owner {
        Some(owner) => owner.clone(),
        None => pick_serving_member(cluster, redirects.writable.as_ref()).await,
    };
    let via_relay = Member { id: RELAY_ADDRESS.to_string(), address: RELAY_ADDRESS };
    let port_of = |member: &Member| {
        cluster.system().hosting().port_of(member).unwrap_or_else(|| plan.system.port())
    };
    let address = SocketAddr::from((member.address, port_of(&member)));
    let relay = match TcpRelay::open(address, port_of(&via_relay)).await {
        Ok(relay) => relay,
        Err(error) => {
            return vec![self_test_step(
                "a proxy can be placed between the client and a node",
                SelfTestOutcome::NotExamined(error.to_string()),
            )];
        }
    };
    let bench = ClientSelfTest {
        cluster,
        member,
        via_relay,
        relay,
        serving,
        full_restart: OnceLock::new(),
        recovery_timeout: wait,
        has_redirects: redirects.owner.is_some(),
    };
    if !plan.system.has_client() {
        let mut steps = Vec::new();
        for role in cluster.roles() {
            steps.extend(bench.check_recovery_of_role(role).await);
        }
        return steps;
    }
    let mut steps = vec![
        self_test_step(
            "reads return the values that were written",
            bench.check_value_round_trip().await,
        ),
        self_test_step(
            "writes to a healthy store return no errors that leave the outcome unknown",
            bench.check_write_errors().await,
        ),
    ];
    if let Some(result) = redirects.outcome(has_leaders) {
        steps.push(self_test_step("redirects lead to the node that owns the key", result));
    }
    let routing = bench.check_client_contacts_assigned_node().await;
    let can_intercept = routing == SelfTestOutcome::Fine;
    steps.push(super::SelfTestStep {
        tried: "the client sends a request first to the node that Squall specifies, rather than \
             choosing a node itself"
            .into(),
        result: routing,
    });
    if can_intercept {
        for (how, answer) in [
            ("is lost", RelayResponseAction::Discard),
            ("is lost and the connection closes", RelayResponseAction::Disconnect),
        ] {
            let tried = format!(
                "if the response to a write {how}, the client reports `unknown` and does not retry"
            );
            steps.push(super::SelfTestStep {
                tried,
                result: bench.check_lost_response(answer).await,
            });
        }
        let tried = "if the connection closes during a read, the client reports no result";
        steps.push(self_test_step(tried, bench.check_interrupted_read().await));
        let late = bench.check_late_response().await;
        steps.push(super::SelfTestStep {
            tried: "a late response is not mistaken for the response to the next request".into(),
            result: late,
        });
        steps.push(super::SelfTestStep {
            tried: "the client adds little latency of its own".into(),
            result: bench.check_client_overhead().await,
        });
    }
    steps.push(super::SelfTestStep {
        tried: "requests are not slowed down by TCP delayed acknowledgements".into(),
        result: bench.check_tcp_delayed_ack_latency().await,
    });
    let reads = bench.check_write_visible_on_all_nodes().await;
    steps.push(super::SelfTestStep {
        tried: "a value written through one node can be read from every node".into(),
        result: reads.clone(),
    });
    steps.push(super::SelfTestStep {
        tried: "an acknowledged write survives killing and restarting all nodes".into(),
        result: bench.check_durability().await,
    });
    for role in cluster.roles() {
        steps.extend(bench.check_recovery_of_role(role).await);
    }
    if let Some(settings) = plan.system.file() {
        steps.extend(bench.check_claims(&settings.cluster, &reads).await);
    }
    if let Some(runner) = &custom_faults {
        steps.extend(bench.check_custom_faults(plan, runner).await);
    }
    steps
}

/// Sends `operation` once.
pub(super) async fn execute(
    client: &mut dyn StoreClient,
    operation: &ClientOperation,
) -> ClientOutcome {
    let request = StoreRequest::from(operation);
    match tokio::time::timeout(
        PREPARE_TIMEOUT,
        client.prepare(&request, IdempotencyKey(1), PREPARE_TIMEOUT),
    )
    .await
    {
        Ok(Ok(())) => client.perform(&request, OP_TIMEOUT).await.0,
        Ok(Err(note)) => ClientOutcome::Failed(note),
        Err(_) => ClientOutcome::Failed(squall_workloads::OperationError::new(
            "client",
            "the client did not become ready in time",
        )),
    }
}

fn self_test_step(description: &str, result: SelfTestOutcome) -> SelfTestStep {
    SelfTestStep { tried: description.into(), result }
}

/// Returns the leader if it serves clients, and otherwise `writable` or the first node that does.
async fn pick_serving_member(cluster: &NodeCluster, writable: Option<&Member>) -> Member {
    let system = cluster.system();
    let mut serving =
        cluster.members().iter().filter(|member| system.client_setup().serves_clients(member));
    for member in serving.clone() {
        if matches!(system.leadership().is_leader(member).await, Ok(Some(true))) {
            return member.clone();
        }
    }
    writable.or(serving.next()).unwrap_or(&cluster.members()[0]).clone()
}

/// State of the self-test that checks a store's client against a running cluster. One node is also
/// reachable through a TCP proxy, which lets the test observe and disturb the client's traffic.
pub(super) struct ClientSelfTest<'a> {
    pub(super) cluster: &'a Arc<NodeCluster>,
    pub(super) member: Member,
    /// The same node as `member`, but addressed through the relay.
    pub(super) via_relay: Member,
    pub(super) relay: TcpRelay,
    /// The members that serve clients.
    pub(super) serving: Vec<Member>,
    /// Time from restarting all nodes until one of them serves.
    pub(super) full_restart: OnceLock<Duration>,
    /// Time allowed for a restart or a failover.
    pub(super) recovery_timeout: Duration,
    /// Whether some node redirects writes.
    pub(super) has_redirects: bool,
}

impl ClientSelfTest<'_> {
    /// Creates a fresh client, so that no step inherits connections or state from another.
    pub(super) fn new_client(&self, member: &Member, name: &str) -> Box<dyn StoreClient> {
        self.cluster.system().client(member, name)
    }

    /// Reads `key` directly from `member` until it has `value`. On timeout, returns the last
    /// result.
    async fn wait_for_value(
        &self,
        member: &Member,
        key: &str,
        value: i64,
    ) -> std::result::Result<(), String> {
        let mut client = self.new_client(member, "examiner");
        let limit = AdaptiveDeadline::for_process_tree(SETTLE_TIMEOUT);
        loop {
            let last_result = match execute(&mut *client, &ClientOperation::read(key)).await {
                ClientOutcome::Ok(ObservedValue::Number(seen)) if seen == value => return Ok(()),
                ClientOutcome::Ok(seen) => describe_value(&seen),
                ClientOutcome::Failed(note) | ClientOutcome::Unknown(note) => note.to_string(),
            };
            if limit.is_over() {
                return Err(last_result);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub(super) fn intercept_key(&self, key: &str, action: RelayResponseAction) {
        self.relay.intercept_key(&self.cluster.system().client_setup().key_as_sent(key), action);
    }

    async fn check_value_round_trip(&self) -> SelfTestOutcome {
        for (number, value) in [7, -1, (1 << 53) + 1].into_iter().enumerate() {
            let key = format!("squall-value-{number}");
            let mut client = self.new_client(&self.member, "values");
            if let ClientOutcome::Failed(note) | ClientOutcome::Unknown(note) =
                self.write_with_retries(&mut *client, &key, value).await
            {
                // A command may take it for an option, and no workload writes one.
                if value < 0 {
                    continue;
                }
                return SelfTestOutcome::NotExamined(format!(
                    "a write to {} failed although the cluster is healthy: {note}; if only the \
                     leader accepts writes, set `leader` in the cluster file; if another node \
                     owns the key, respond with `redirect` (with `[http]`, set `leads`)",
                    self.member.id
                ));
            }
            if let Err(seen) = self.wait_for_value(&self.member, &key, value).await {
                return SelfTestOutcome::Wrong(format!(
                    "wrote {value}, but a read returned {seen}; the client and the store must \
                     preserve 64-bit integers"
                ));
            }
        }
        SelfTestOutcome::Fine
    }

    /// Checks that the client sends its requests to the address that it is given, here the relay's.
    async fn check_client_contacts_assigned_node(&self) -> SelfTestOutcome {
        let key = &*self.key_owned_by(&self.member, "squall-way").await;
        self.intercept_key(key, RelayResponseAction::Forward);
        let mut client = self.new_client(&self.via_relay, "way");
        let outcome = self.write_with_retries(&mut *client, key, 1).await;
        match (outcome, self.relay.n_requests()) {
            (ClientOutcome::Ok(_), 1..) => SelfTestOutcome::Fine,
            (ClientOutcome::Ok(_), 0) => SelfTestOutcome::NotExamined(
                "the operation succeeded, but Squall did not see its key in the traffic to the \
                 specified node; either the client picks other nodes on its own, or the traffic \
                 is encrypted"
                    .into(),
            ),
            (ClientOutcome::Failed(note) | ClientOutcome::Unknown(note), _) => {
                SelfTestOutcome::NotExamined(format!(
                    "no operation succeeded through Squall's proxy: {note}"
                ))
            }
        }
    }

    /// Checks that a write whose response is lost is reported as unknown and is not resent.
    async fn check_lost_response(&self, action: RelayResponseAction) -> SelfTestOutcome {
        let key =
            if action == RelayResponseAction::Discard { "squall-lost" } else { "squall-cut-off" };
        let key = &*self.key_owned_by(&self.member, key).await;
        self.intercept_key(key, action);
        let mut client = self.new_client(&self.via_relay, key);
        let began = Instant::now();
        let outcome = execute(&mut *client, &ClientOperation::write(key, 5)).await;
        let took = began.elapsed();
        // Keep the client alive briefly, to catch a retry in the background.
        tokio::time::sleep(OP_TIMEOUT).await;
        let n_requests = self.relay.n_requests();
        if n_requests == 0 {
            return SelfTestOutcome::NotExamined(format!(
                "the write never reached the node: {}",
                describe_outcome(&outcome)
            ));
        }
        if n_requests > 1 {
            return SelfTestOutcome::Wrong(format!(
                "the client sent the same write {n_requests} times; disable retries in its driver, \
                 because a delayed retry can overwrite a newer write"
            ));
        }
        match outcome {
            ClientOutcome::Failed(note)
                if self.wait_for_value(&self.member, key, 5).await.is_ok() =>
            {
                SelfTestOutcome::Wrong(format!(
                    "the client reported the write as `failed` ({note}), but {} stored the value; \
                     report `unknown` when a request was sent and no response arrived",
                    self.member.id
                ))
            }
            ClientOutcome::Ok(_) => SelfTestOutcome::Wrong(
                "the client reported `ok` for a write that received no response".into(),
            ),
            ClientOutcome::Unknown(note)
                if note.client_problem == Some(ClientProblem::NoResponse) && took > OP_TIMEOUT =>
            {
                SelfTestOutcome::Note(
                    "the client ignores the `timeout` of an operation, so Squall has to kill it \
                 whenever an operation times out"
                        .into(),
                )
            }
            _ => SelfTestOutcome::Fine,
        }
    }

    /// Checks that a read without a response is not taken for a key without a value.
    async fn check_interrupted_read(&self) -> SelfTestOutcome {
        let key = &*self.key_owned_by(&self.member, "squall-unread").await;
        self.write_with_retries(&mut *self.new_client(&self.member, "unread"), key, 6).await;
        if let Err(seen) = self.wait_for_value(&self.member, key, 6).await {
            return SelfTestOutcome::NotObserved(format!("wrote 6, but a read returned {seen}"));
        }
        self.intercept_key(key, RelayResponseAction::Disconnect);
        let mut client = self.new_client(&self.via_relay, "unread");
        match execute(&mut *client, &ClientOperation::read(key)).await {
            ClientOutcome::Ok(seen) if seen != ObservedValue::Number(6) => {
                SelfTestOutcome::Wrong(format!(
                    "the read received no response, but the client returned {}, so a correct store \
                     would seem to lose writes; `absent` and `value` must match only the store's \
                     own responses",
                    describe_value(&seen)
                ))
            }
            _ => SelfTestOutcome::Fine,
        }
    }

    /// Checks that a response that arrives after its timeout is not taken for the next response.
    async fn check_late_response(&self) -> SelfTestOutcome {
        let late = &*self.key_owned_by(&self.member, "squall-late").await;
        let next = &*self.key_owned_by(&self.member, "squall-next").await;
        for (key, value) in [(late, 11), (next, 22)] {
            let mut client = self.new_client(&self.member, "late-writer");
            self.write_with_retries(&mut *client, key, value).await;
        }
        self.intercept_key(late, RelayResponseAction::Delay(OP_TIMEOUT + OP_TIMEOUT / 2));
        let mut client = self.new_client(&self.via_relay, "late");
        let first = execute(&mut *client, &ClientOperation::read(late)).await;
        if matches!(first, ClientOutcome::Ok(_)) {
            return SelfTestOutcome::Note(
                "the client keeps waiting for a response after the operation's timeout has expired"
                    .into(),
            );
        }
        if self.relay.n_requests() == 0 {
            return SelfTestOutcome::NotExamined(format!(
                "the read never reached the node: {}",
                describe_outcome(&first)
            ));
        }
        tokio::time::sleep(OP_TIMEOUT).await;
        match execute(&mut *client, &ClientOperation::read(next)).await {
            ClientOutcome::Ok(ObservedValue::Number(22)) => SelfTestOutcome::Fine,
            ClientOutcome::Ok(ObservedValue::Number(11)) => SelfTestOutcome::Wrong(
                "after a timeout, the client mistook the late response for the response to the \
                 next operation; make the client close its connection after a timeout"
                    .into(),
            ),
            other => SelfTestOutcome::NotExamined(format!(
                "after a timeout, the next read returned neither of the two values that the test \
                 wrote: {}",
                describe_outcome(&other)
            )),
        }
    }

    async fn check_write_visible_on_all_nodes(&self) -> SelfTestOutcome {
        let key = "squall-everywhere";
        let mut client = self.new_client(&self.member, "everywhere");
        if !matches!(self.write_with_retries(&mut *client, key, 3).await, ClientOutcome::Ok(_)) {
            return SelfTestOutcome::NotExamined(
                "the store did not acknowledge the test write".into(),
            );
        }
        let (mut redirecting, mut silent) = (Vec::new(), Vec::new());
        for member in self.cluster.members() {
            if self.cluster.role_of(&member.id).is_some_and(|role| !role.serves_clients) {
                continue;
            }
            let mut reader = self.new_client(member, "reader");
            match execute(&mut *reader, &ClientOperation::read(key)).await {
                ClientOutcome::Ok(_) => {}
                ClientOutcome::Failed(note) if note.leader.is_some() => {
                    redirecting.push(&*member.id);
                    continue;
                }
                // A replica may refuse reads.
                _ => {
                    silent.push(&*member.id);
                    continue;
                }
            }
            if let Err(seen) = self.wait_for_value(member, key, 3).await {
                return SelfTestOutcome::Note(format!(
                    "wrote 3 through {}, but {} still returns {seen}; check that the nodes form \
                     one cluster (the `run` command gets the other nodes in $OTHER_PEERS)",
                    self.member.id, member.id
                ));
            }
        }
        let leads = self.cluster.system().leadership().is_leader(&self.member).await;
        if !redirecting.is_empty() && matches!(leads, Ok(None)) {
            return SelfTestOutcome::Note(format!(
                "requests to {} are redirected to another node; set `leader` in the cluster file \
                 so that clients connect to the leader and faults can target it",
                redirecting.join(" and ")
            ));
        }
        silent.extend(redirecting);
        if !silent.is_empty() {
            return SelfTestOutcome::NotObserved(format!(
                "no read succeeded on {}",
                silent.join(", ")
            ));
        }
        SelfTestOutcome::Fine
    }
}
