//! Runs the clients of a run: workload setup, the load and the final reads. It works the same
//! whether or not Squall started the cluster.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use squall_checker::history::mark::HarnessFinding;
use squall_checker::history::parts::{LEFT_OUT_WORKLOAD, SkippedWorkload};
use squall_nemeses::Capability;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::info;

use super::binding::BoundClient;
use super::client_thread::ClientThread;
use super::clients::{ClientDriver, ClientIndex, ClientReport, DriverSettings, drive};
use super::final_reads::{self, FinalReadProgress};
use super::header::{final_readers_per_node, n_client_indices};
use super::lifeline::{RunStopReason, StopSignal};
use super::metrics;
use super::stall::StallMeter;
use crate::client::NodeSelector;
use crate::codec;
use crate::plan::{FINAL_PHASE, FinalReadPart, OpenWorkload, Plan, WorkloadPlan};
use crate::report::progress::{ProgressTick, RunProgress};
use crate::report::stdout;
use crate::results::RunDirectory;
use crate::run::faults::activity::ClientActivity;
use crate::run::record::{RecorderHandle, RunClock};
use crate::systems::{ClientWork, Member, System};
use crate::tasks;

/// The clients of a run, with the plan, workload and recorder that they share.
pub(super) struct ClientPool {
    pub(super) plan: Plan,
    pub(super) workload: OpenWorkload,
    pub(super) clients: ClientThread,
    pub(super) history: RecorderHandle,
    pub(super) clock: RunClock,
    pub(super) switch: StopSignal,
    pub(super) stall: StallMeter,
    /// Progress of the final reads.
    pub(super) read_count: Arc<FinalReadProgress>,
    /// Indices of the parts of a mixed workload that were skipped because their setup failed.
    pub(super) skipped_workloads: OnceLock<BTreeSet<u32>>,
}

/// Handle to the client tasks while they generate load.
pub(super) struct RunningLoad {
    pub(super) began: Instant,
    stop: watch::Sender<bool>,
    clients: Vec<JoinHandle<ClientReport>>,
}

impl RunningLoad {
    /// Tells each client to stop after its current operation.
    pub(super) fn stop(&self) {
        let _ = self.stop.send(true);
    }
}

impl ClientPool {
    /// Awaits `work`, or returns the reason for stopping if the run is stopped first.
    pub(super) async fn unless_stopped<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> Result<T, RunStopReason> {
        tokio::select! {
            biased;
            stop = self.switch.wait_for_stop() => Err(stop),
            done = work => Ok(done),
        }
    }

    pub(super) fn enter_phase(&self, name: &str) {
        info!(phase = name, "phase");
        self.stall.phase_ends();
        self.history.finding(HarnessFinding::Phase { name: name.into() });
    }

    /// Prepares the system for the workload and the given number of clients.
    pub(super) async fn set_up_workloads(
        &self,
        (system, members): (&Arc<dyn System>, &[Member]),
        clients: u32,
        run_dir: &RunDirectory,
    ) -> anyhow::Result<()> {
        let work = |part: &WorkloadPlan, clients| ClientWork {
            functions: part.functions(),
            transactions: part.transactions(),
            clients,
            log: run_dir.client_log(),
        };
        let parts = self.plan.workload.parts();
        let (own, all, first) =
            (Arc::clone(system), members.to_vec(), work(parts[0], clients.min(parts[0].clients())));
        let begun = self.clients.spawn(async move { own.begin(&all, &first).await });
        begun.await.unwrap_or_else(|panic| Err(panic.into()))?;
        // The client self-test runs without load and does not need the other workloads.
        if clients > 0 {
            let others = parts[1..].iter().map(|part| (part.name(), work(part, part.clients())));
            let skipped = self.set_up_extra_workloads((system, members), others.collect()).await;
            let _ = self.skipped_workloads.set(skipped); // Setup happens only once per run.
        }
        Ok(())
    }

    /// Sets up the further parts of a mixed workload concurrently. Returns the indices of those
    /// that fail.
    async fn set_up_extra_workloads(
        &self,
        (system, members): (&Arc<dyn System>, &[Member]),
        works: Vec<(&str, ClientWork)>,
    ) -> BTreeSet<u32> {
        let setups = works.into_iter().map(|(name, work)| {
            let (system, members) = (Arc::clone(system), members.to_vec());
            let setup = async move { system.try_more(&members, &work).await };
            (name, self.clients.spawn(setup))
        });
        let mut skipped = BTreeSet::new();
        for (index, (name, setup)) in (1..).zip(setups.collect::<Vec<_>>()) {
            if let Err(why) = setup.await.unwrap_or_else(|panic| Err(panic.into())) {
                let record = SkippedWorkload { workload: name.into(), reason: format!("{why:#}") };
                stdout::print_note(&format!("skipped the workload {name}: {}", record.reason));
                self.history.record_info(LEFT_OUT_WORKLOAD.into(), codec::to_value(&record));
                skipped.insert(index);
            }
        }
        skipped
    }

    /// Returns whether the workload of `client` was skipped.
    fn is_skipped(&self, client: u32) -> bool {
        let part = self.workload.part_index(client);
        self.skipped_workloads.get().is_some_and(|skipped| skipped.contains(&part))
    }

    /// Starts the clients. Each selects its own node, initially among the first `n_members`.
    pub(super) fn start_load(
        &self,
        (system, nodes): (&Arc<dyn System>, &Arc<[Member]>),
        n_members: usize,
        activity: &Arc<ClientActivity>,
    ) -> RunningLoad {
        self.enter_phase("warm-up");
        let (stop, began_ns) = (watch::Sender::new(false), self.clock.now_ns());
        let reports_leader = self.plan.system.capabilities().contains(&Capability::Leader);
        let client = |number: u32| {
            let (bind, index) = self.plan.client_binding(number);
            let choice = NodeSelector::new(bind, index, n_members);
            let choice = if reports_leader { choice } else { choice.with_redirects() };
            let (system, nodes) = (Arc::clone(system), Arc::clone(nodes));
            let client = BoundClient::new(system, nodes, (number, choice), Arc::clone(activity));
            let settings = DriverSettings {
                operation_timeout: self.operation_timeout(),
                seed: self.plan.seed,
                retry: self.plan.client_retry(number),
            };
            let (history, seat) = (self.history.clone(), self.client_slot(number));
            let driver = ClientDriver::new(Box::new(client), history, seat, settings);
            let requests = self.plan.requests(&self.workload, number);
            self.clients.spawn(drive(driver, requests, began_ns, stop.subscribe()))
        };
        let active = (0..self.plan.workload.clients()).filter(|it| !self.is_skipped(*it));
        let clients = active.map(client).collect();
        RunningLoad { began: Instant::now(), stop, clients }
    }

    /// Waits for the clients to finish their last operations, and returns the keys that they wrote.
    pub(super) async fn join_load(&self, load: RunningLoad) -> BTreeSet<Arc<str>> {
        let mut total = ClientReport::default();
        for client in load.clients {
            match client.await {
                Ok(report) => total.add(report),
                Err(panic) => self
                    .switch
                    .stop(RunStopReason::HarnessError(format!("a client task panicked: {panic}"))),
            }
        }
        metrics::record_client_counters(
            &self.history,
            total.reconnects,
            total.succeeded_after_retry,
        );
        total.written
    }

    /// Performs the final reads of every workload on the `live` nodes, within about `timeout`.
    pub(super) async fn final_reads(
        &self,
        (system, live): (&Arc<dyn System>, Vec<Member>),
        keys: &BTreeSet<Arc<str>>,
        timeout: Duration,
    ) -> Result<(), RunStopReason> {
        self.enter_phase(FINAL_PHASE);
        let (none, began) = (BTreeSet::new(), Instant::now());
        for part in
            self.workload.final_read_parts(keys, self.skipped_workloads.get().unwrap_or(&none))
        {
            // The workloads share the timeout, so that an unresponsive cluster is not waited for
            // repeatedly.
            let remaining = timeout.saturating_sub(began.elapsed()).max(timeout / 10);
            self.workload_final_reads(&part, (system, live.clone()), remaining).await?;
        }
        Ok(())
    }

    /// Performs the final reads of one workload.
    async fn workload_final_reads(
        &self,
        part: &FinalReadPart<'_>,
        nodes: (&Arc<dyn System>, Vec<Member>),
        bound: Duration,
    ) -> Result<(), RunStopReason> {
        let readers = final_readers_per_node(&self.plan);
        let before = part.index * readers * self.plan.system.nodes();
        let settings = final_reads::FinalReadSettings {
            first: self.client_slot(self.plan.workload.clients() + before),
            readers,
            // A drain needs more time: it dequeues everything, and cutting it short would hide lost
            // elements.
            operation_timeout: if part.drains_queues() {
                bound / 2
            } else {
                self.operation_timeout()
            },
            timeout: bound,
        };
        let may_refuse = self.plan.system.settings().replicas_may_refuse();
        let probes = if may_refuse { part.probes() } else { Vec::new() };
        let reads = (|live: &[String]| part.final_reads(live), probes);
        let (history, count) = (&self.history, &self.read_count);
        let reads = final_reads::run_final_reads(nodes, history, reads, settings, count);
        self.unless_stopped(reads).await
    }

    /// Spawns a task that shows progress until it is aborted. `n_faults` counts the active faults.
    pub(super) fn show_progress(
        &self,
        began: Instant,
        activity: &Arc<ClientActivity>,
        n_faults: impl Fn() -> u64 + Send + 'static,
    ) -> JoinHandle<()> {
        let (timing, activity) = (self.plan.timing, Arc::clone(activity));
        let read_count = Arc::clone(&self.read_count);
        tasks::spawn(async move {
            let mut progress = RunProgress::start(Duration::from_millis(timing.total_ms()));
            let mut ticker = tokio::time::interval(Duration::from_millis(100));
            loop {
                ticker.tick().await;
                let elapsed = began.elapsed();
                let phase = timing.phase_at(u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX));
                let phase =
                    if phase == FINAL_PHASE { read_count.describe() } else { phase.to_owned() };
                let (operations, n_faults) = (activity.n_completed(), n_faults());
                progress.tick(ProgressTick {
                    elapsed,
                    operations,
                    faults: n_faults,
                    phase: &phase,
                });
            }
        })
    }

    fn client_slot(&self, number: u32) -> ClientIndex {
        ClientIndex { number, of: n_client_indices(&self.plan) }
    }

    fn operation_timeout(&self) -> Duration {
        Duration::from_millis(self.plan.timing.operation_timeout_ms)
    }
}
