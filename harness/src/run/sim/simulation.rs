//! The event loop of a simulated run: its timers and phases. The counterpart of `run/mod.rs`.

mod operation;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use squall_checker::history::History;
use squall_checker::history::mark::{EndReason, HarnessEvent, ReadinessWaitReason, RunPhase};
use squall_checker::sorting;
use squall_node::members::{NodeIndex, SharedStr};
use squall_node::sim::{
    RunDigest, SimCluster, SimCounters, SimEnvironment, SimNotification, SimTraceLog, SimulatedCore,
};
use squall_workloads::RetryPolicy;

use super::client::{self, SimClient, SimClientConfig};
use super::load::{assign_final_reads, build_header, create_clients, n_client_indices};
use super::members::{self, PendingChanges};
use super::nemesis::SimNemesis;
use super::recorder::SimRecorder;
use super::store::SimStore;
use crate::plan::{NodeBinding, RunPlan, WorkloadInstance, node_names};
use crate::run::clients::ClientIndex;
use crate::support::exit;

pub(super) const NS_PER_MS: u64 = 1_000_000;

/// Time until a client notices that its connection was reset.
const RESET_DELAY_NS: u64 = 200_000;

/// The history and traces of a simulated run, before the checker has examined them.
pub(super) struct SimOutput {
    pub(super) history: History,
    /// The serialised history; empty if it was not needed.
    pub(super) lines: Vec<u8>,
    pub(super) logs: Vec<SimTraceLog>,
    pub(super) trace_hash: u64,
    pub(super) counts: SimCounters,
}

/// The action to take when a simulator timer fires.
#[derive(Debug, Clone, Copy)]
pub(super) enum SimTimer {
    /// A client polls its generator again.
    ClientTurn(usize),
    /// The oldest client request may have timed out.
    ClientTimeout,
    /// A client's connection was reset during this request.
    ConnectionLost {
        client: usize,
        request: u64,
    },
    /// A client retries its pending operation.
    Retry(usize),
    /// Injects the fault at this schedule index.
    Inject(usize),
    /// Heals the fault at this schedule index.
    Heal(usize),
    /// The nemesis retries the membership or leadership change with this ID.
    RetryChange(u64),
    /// A membership or leadership request that the nemesis sent to a node times out.
    ChangeTimeout {
        change: u64,
        request: u64,
    },
    WarmUpEnd,
    /// The planned end of the fault phase.
    FaultPhaseEnd,
    WorkloadEnd,
}

/// The current phase of a simulated run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SimPhase {
    /// Warm-up or fault phase.
    Load,
    /// The fault phase is over, but faults may still be active.
    Healing,
    Recovery,
    /// Clients finish their pending operations and start no new ones.
    Stopping,
    Final,
    Over,
}

/// The state of a running simulation.
pub(super) struct SimRun<'a, S: SimStore> {
    pub(super) plan: &'a RunPlan,
    pub(super) store: &'a S,
    workload: WorkloadInstance,
    pub(super) cluster: SimCluster<S::Core>,
    pub(super) recorder: SimRecorder,
    /// Node names in the plan's order: `n1`, `n2`, …
    pub(super) names: Vec<String>,
    /// The simulated cluster's index of each node in `names`. The two orders differ because the
    /// cluster sorts names as strings, with `n10` before `n2`.
    node_indices: Vec<NodeIndex>,
    pub(super) clients: Vec<SimClient>,
    /// The name that each client sends to the nodes to identify itself.
    client_names: Vec<SharedStr>,
    pub(super) nemesis: SimNemesis,
    pub(super) changes: PendingChanges,
    timers: Vec<SimTimer>,
    /// Request timeouts as `(deadline, client, request)`, oldest first. Only the first has a timer,
    /// because most requests are answered in time.
    deadlines: VecDeque<(u64, usize, u64)>,
    /// Number of clients that have not finished.
    n_busy: usize,
    pub(super) began_ns: u64,
    phase: SimPhase,
}

/// Simulates a validated plan to its end. With `keeps_json_lines`, also serialises the history.
pub(super) fn run_simulation<S: SimStore>(
    plan: &RunPlan,
    store: &S,
    environment: SimEnvironment,
    keeps_json_lines: bool,
) -> Result<SimOutput, String> {
    if plan.spares > 0 {
        return Err(format!(
            "the plan has {} spare nodes, but a simulated cluster has none",
            plan.spares
        ));
    }
    let system = plan.open_system().map_err(|error| format!("{error:#}"))?;
    let names = node_names(plan.system.nodes());
    let workload = plan.open_workload()?;
    let index = |name: &String| {
        store.members().index(name).expect("the plan and the store name the same nodes")
    };
    let mut simulation = SimRun {
        plan,
        store,
        node_indices: names.iter().map(index).collect(),
        cluster: SimCluster::new(
            store.members(),
            environment,
            plan.seed,
            store.node_factory(plan.seed),
        ),
        recorder: SimRecorder::new(
            build_header(plan, &system.describe()),
            keeps_json_lines,
            plan.workload.is_transactional_or_mixed(),
        ),
        names,
        clients: create_clients(plan, &workload),
        workload,
        client_names: (0..plan.workload.clients())
            .map(|number| format!("c{number}").into())
            .collect(),
        nemesis: SimNemesis::default(),
        changes: PendingChanges::default(),
        timers: Vec::new(),
        deadlines: VecDeque::new(),
        n_busy: 0,
        began_ns: 0,
        phase: SimPhase::Load,
    };
    simulation.start();
    while simulation.phase != SimPhase::Over {
        match S::Core::next_notice(&mut simulation.cluster) {
            Some(notice) => simulation.handle_notification(notice),
            None => return Err("the simulation stopped before the end of the run".into()),
        }
    }
    Ok(simulation.finish())
}

impl<S: SimStore> SimRun<'_, S> {
    pub(super) fn schedule(&mut self, at_ns: u64, timer: SimTimer) {
        self.timers.push(timer);
        self.cluster.schedule_timer(at_ns, self.timers.len() as u64 - 1);
    }

    pub(super) fn record(&mut self, event: &HarnessEvent) {
        self.recorder.record(self.cluster.now_ns(), event);
    }

    fn node_name(&self, at: NodeIndex) -> String {
        self.store.members().name(at).to_string()
    }

    fn record_phase_start(&mut self, name: RunPhase) {
        self.record(&HarnessEvent::phase(name));
    }

    fn start(&mut self) {
        let timing = self.plan.timing;
        for at in self.cluster.nodes() {
            self.cluster.start(at);
            self.record_node_readiness(at, ReadinessWaitReason::Start);
        }
        self.record_phase_start(RunPhase::WarmUp);
        self.began_ns = self.cluster.now_ns();
        let at_ms = |ms: u64| self.began_ns + ms * NS_PER_MS;
        let phases = [
            (at_ms(timing.warm_up_ms), SimTimer::WarmUpEnd),
            (at_ms(timing.warm_up_ms + timing.storm_ms), SimTimer::FaultPhaseEnd),
        ];
        let injections = self.plan.schedule.iter().enumerate();
        let injections: Vec<_> = injections
            .map(|(index, injection)| (at_ms(injection.at_ms), SimTimer::Inject(index)))
            .collect();
        for (at_ns, timer) in phases.into_iter().chain(injections) {
            self.schedule(at_ns, timer);
        }
        self.n_busy = self.clients.len();
        (0..self.clients.len()).for_each(|client| self.step_client(client));
    }

    fn handle_notification(&mut self, notification: SimNotification) {
        match notification {
            SimNotification::Reply { client, outcome }
                if client.connection == members::NEMESIS_CONNECTION =>
            {
                self.on_admin_response(client.request, &outcome);
            }
            SimNotification::Reply { client, outcome } => {
                let index = usize::try_from(client.connection)
                    .expect("a connection number is a client index");
                if self.clients[index].is_waiting_for(client.request) {
                    self.on_response(index, outcome);
                }
            }
            SimNotification::Timer(token) => {
                let index = usize::try_from(token).expect("a timer token is an index");
                self.handle_timer(self.timers[index]);
            }
            SimNotification::Exited { node, reason } => self.on_node_exit(node, &reason),
        }
    }

    fn handle_timer(&mut self, timer: SimTimer) {
        match timer {
            SimTimer::ClientTurn(client) => self.step_client(client),
            SimTimer::ClientTimeout => self.time_out_overdue_requests(),
            SimTimer::ConnectionLost { client, request }
                if self.clients[client].is_waiting_for(request) =>
            {
                self.on_no_response(client, client::connection_lost());
            }
            SimTimer::ConnectionLost { .. } => {}
            SimTimer::Retry(client) => self.attempt_operation(client),
            SimTimer::Inject(index) => self.inject(index),
            SimTimer::Heal(index) => {
                self.heal(index);
                self.begin_recovery_if_healed();
            }
            SimTimer::RetryChange(change) => self.advance_admin_change(change),
            SimTimer::ChangeTimeout { change, request } => {
                self.on_admin_request_timeout(change, request)
            }
            SimTimer::WarmUpEnd => self.record_phase_start(RunPhase::Storm),
            SimTimer::FaultPhaseEnd => {
                self.phase = SimPhase::Healing;
                self.begin_recovery_if_healed();
            }
            SimTimer::WorkloadEnd => {
                self.phase = SimPhase::Stopping;
                // Clients that are waiting for their next turn stop immediately.
                let idle: Vec<usize> = (0..self.clients.len())
                    .filter(|client| self.clients[*client].pending.is_none())
                    .collect();
                idle.into_iter().for_each(|client| self.finish_client(client));
            }
        }
    }

    fn finish_client(&mut self, index: usize) {
        if std::mem::replace(&mut self.clients[index].is_done, true) {
            return;
        }
        self.n_busy -= 1;
        if self.n_busy == 0 {
            match self.phase {
                SimPhase::Final => self.phase = SimPhase::Over,
                _ => self.begin_final_reads(),
            }
        }
    }

    /// Resets the connections of all clients with an in-flight request to `node`.
    pub(super) fn reset_connections(&mut self, node: NodeIndex) {
        let at_ns = self.cluster.now_ns() + RESET_DELAY_NS;
        for client in 0..self.clients.len() {
            let open = self.clients[client].pending.as_ref();
            let open =
                open.filter(|open| open.request_id > 0 && self.node_indices[open.node] == node);
            if let Some(request) = open.map(|open| open.request_id) {
                self.schedule(at_ns, SimTimer::ConnectionLost { client, request });
            }
        }
    }

    fn on_node_exit(&mut self, node: NodeIndex, reason: &str) {
        self.record(&HarnessEvent::Exit {
            node: self.node_name(node),
            expected: false,
            status: format!("exit status {}", exit::HARNESS_ERROR),
            log_tail: reason.lines().map(str::to_owned).collect(),
        });
        self.reset_connections(node);
    }

    /// Records whether a node is ready. A simulated node is ready whenever it is running.
    fn record_node_readiness(&mut self, node: NodeIndex, at: ReadinessWaitReason) {
        let ok = self.cluster.is_up(node) && !self.cluster.is_paused(node);
        self.record(&HarnessEvent::Ready {
            node: self.node_name(node),
            at,
            ok,
            after_ms: 0,
            reason: (!ok).then(|| "the node is not running".into()),
            log_tail: Vec::new(),
        });
    }

    /// Starts the recovery phase once the fault phase is over and all faults are healed.
    pub(super) fn begin_recovery_if_healed(&mut self) {
        if self.phase != SimPhase::Healing
            || self.nemesis.has_active_faults()
            || self.changes.has_pending()
        {
            return;
        }
        self.phase = SimPhase::Recovery;
        self.record_phase_start(RunPhase::Recovery);
        let live: Vec<NodeIndex> =
            self.cluster.nodes().filter(|at| self.cluster.is_up(*at)).collect();
        live.into_iter()
            .for_each(|at| self.record_node_readiness(at, ReadinessWaitReason::Recovery));
        let timing = self.plan.timing;
        let planned_ns = self.began_ns + timing.total_ms() * NS_PER_MS;
        let earliest_ns = self.cluster.now_ns() + timing.recovery_ms / 2 * NS_PER_MS;
        self.schedule(planned_ns.max(earliest_ns), SimTimer::WorkloadEnd);
    }

    /// Starts the final reads, spreading all keys over the live nodes.
    fn begin_final_reads(&mut self) {
        self.phase = SimPhase::Final;
        self.record_phase_start(RunPhase::Final);
        let keys: BTreeSet<Arc<str>> = sorting::collect_set(
            self.clients.iter().flat_map(|client| client.written_keys().iter().cloned()),
        );
        let is_live = |index: &usize| self.cluster.is_up(self.node_indices[*index]);
        let names: Vec<String> =
            (0..self.names.len()).filter(is_live).map(|index| self.names[index].clone()).collect();
        let began_ns = self.cluster.now_ns() - self.began_ns;
        let timeout_ns = self.plan.timing.recovery_bound_ms * NS_PER_MS;
        let times = (self.plan.system.nodes(), began_ns, timeout_ns);
        let shares = assign_final_reads(&self.workload, keys, &names, times);
        let first = self.clients.len();
        for (reader, name, reads) in shares {
            let number = self.plan.workload.clients() + reader;
            let node = self.names.iter().position(|known| *known == name);
            let node = node.expect("reads are assigned only to known nodes");
            let config = SimClientConfig {
                bind: NodeBinding::Node,
                node,
                n_nodes: self.names.len(),
                client_index: ClientIndex { number, of: n_client_indices(self.plan) },
                seed: 0,
                retry: RetryPolicy::None,
                retry_timeout_ns: 0,
            };
            self.clients.push(SimClient::new(Box::new(reads), config));
            self.client_names.push(format!("final-{name}").into());
        }
        self.n_busy = self.clients.len() - first;
        if self.n_busy == 0 {
            self.phase = SimPhase::Over;
        }
        (first..self.clients.len()).for_each(|client| self.step_client(client));
    }

    fn finish(mut self) -> SimOutput {
        let succeeded = self.clients.iter().map(|client| client.n_succeeded_after_retry()).sum();
        self.record(&HarnessEvent::Counters {
            node: "clients".into(),
            counters: sorting::collect_map([("retried_ok".into(), succeeded)]),
        });
        self.record(&HarnessEvent::End { reason: EndReason::Complete, detail: None });
        let mut digest: RunDigest = self.cluster.digest();
        let recording = self.recorder.finish();
        digest.update(&recording.digest);
        let counts = self.cluster.counts();
        SimOutput {
            history: recording.history,
            lines: recording.lines,
            logs: self.cluster.into_traces(),
            trace_hash: digest.value(),
            counts,
        }
    }
}

/// Returns whether the node is responsive and considers itself the leader.
pub(super) fn is_leader<S: SimStore>(
    store: &S,
    cluster: &SimCluster<S::Core>,
    node: NodeIndex,
) -> bool {
    !cluster.is_paused(node) && cluster.core(node).is_some_and(|core| store.is_leader(core))
}
