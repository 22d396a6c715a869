//! Runs the clients of a run: the set-up of the workloads, and the load.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use anyhow::Context;
use squall_checker::history::mark::{HarnessEvent, RunPhase, SkippedWorkload};
use squall_nemeses::Capability;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::info;

use super::aimed::AimedLoad;
use super::alarm::ViolationAlarm;
use super::assertions::AssertionLog;
use super::binding::NodeSelectingClient;
use super::client_thread::ClientThread;
use super::clients::{ClientDriver, ClientIndex, ClientStats, DriverSettings, drive_with_pauses};
use super::final_reads::FinalReadProgress;
use super::header::total_client_count;
use super::lifeline::{RunStopReason, StopSignal};
use super::metrics;
use super::stall::StallMeter;
use crate::plan::FinalReadGenerator;
use crate::plan::listings::ListingGenerator;
use crate::plan::skippable::skipped_operation_suffix;
use crate::plan::{QuietPeriodWriteFilter, RunPlan, RunWorkload, WorkloadInstance};
use crate::results::RunDirectory;
use crate::run::faults::activity::ClientActivity;
use crate::run::record::{Recorder, RecorderHandle, RunClock};
use crate::stores::client::NodeSelector;
use crate::stores::cluster_file::MissingFeature;
use crate::stores::{Member, System, WorkloadRequirements};
use crate::support::console::progress::{ProgressTick, RunProgress};
use crate::support::console::stdout;
use crate::support::tasks;

/// The clients of a run, with the plan, workload and recorder that they share.
pub(super) struct ClientPool {
    pub(super) plan: RunPlan,
    pub(super) workload: WorkloadInstance,
    pub(super) clients: ClientThread,
    pub(super) history: RecorderHandle,
    pub(super) clock: RunClock,
    pub(super) switch: StopSignal,
    pub(super) stall: StallMeter,
    pub(super) assertions: Arc<AssertionLog>,
    /// The current phase, or stage of an upgrade. A slow store makes it last longer than planned.
    pub(super) phase: watch::Sender<&'static str>,
    /// Progress of the reads that verify the data at the end of the run.
    pub(super) final_read_progress: Arc<FinalReadProgress>,
    /// Indices of the workloads that are skipped because their setup failed. Only a run with
    /// several workloads skips any.
    pub(super) skipped_workloads: OnceLock<BTreeSet<u32>>,
    /// Whether the large branches of rounds get padded values.
    pub(super) pads_values: OnceLock<bool>,
    /// The start of the checkpoint that found lost writes, after which the load stays paused.
    pub(super) lossy_checkpoint_ns: OnceLock<u64>,
    /// The client indexes that checkpoints have used.
    pub(super) used_readers: Mutex<BTreeSet<u32>>,
}

/// Handle to the client tasks while they generate load.
pub(super) struct RunningLoad {
    pub(super) began: Instant,
    stop: watch::Sender<bool>,
    clients: Vec<JoinHandle<ClientStats>>,
}

impl RunningLoad {
    /// Tells each client to stop after its current operation.
    pub(super) fn stop(&self) {
        let _ = self.stop.send(true);
    }
}

impl ClientPool {
    /// Opens the workload, and stops the run if `recorder` fails.
    pub(super) fn start(
        plan: RunPlan,
        recorder: &Recorder,
        (switch, alarm): (StopSignal, Option<ViolationAlarm>),
    ) -> anyhow::Result<ClientPool> {
        let (history, failure) = (recorder.handle(), recorder.subscribe_to_failure());
        for event in plan.history_events() {
            history.record(event);
        }
        plan.upgrade.iter().for_each(|_| history.track_written_keys());
        if plan.system.spec().may_guess_responses {
            history.track_responses();
        }
        super::stop_run_on_failure(failure, switch.clone(), RunStopReason::RecordingFailed);
        let workload = plan.open_workload().map_err(anyhow::Error::msg);
        Ok(ClientPool {
            workload: workload.context("cannot set up the workload")?,
            clients: ClientThread::start().context("cannot start the client thread")?,
            stall: StallMeter::start(history.clone()).context("cannot start the stall meter")?,
            clock: history.clock().clone(),
            assertions: AssertionLog::new(history.clone(), alarm),
            phase: watch::Sender::new(RunPhase::WarmUp.name()),
            final_read_progress: Arc::default(),
            skipped_workloads: OnceLock::new(),
            pads_values: OnceLock::new(),
            lossy_checkpoint_ns: OnceLock::new(),
            used_readers: Mutex::default(),
            plan,
            history,
            switch,
        })
    }

    /// Awaits `work`, or returns the reason for stopping if the run is stopped first.
    pub(super) async fn await_unless_run_stops<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> Result<T, RunStopReason> {
        tokio::select! {
            biased;
            stop = self.switch.wait_for_stop() => Err(stop),
            done = work => Ok(done),
        }
    }

    pub(super) fn enter_phase(&self, name: RunPhase) {
        info!(phase = name.name(), "phase");
        self.phase.send_replace(name.name());
        self.stall.record_longest_stall_of_phase();
        let reads_since_ns = match name {
            RunPhase::Final => self.lossy_checkpoint_ns.get().copied(),
            _ => None,
        };
        self.history.record(HarnessEvent::Phase { name, reads_since_ns });
    }

    /// Prepares the system for each of the run's workloads. `n_clients` is the number of clients
    /// that will connect.
    pub(super) async fn set_up_workloads(
        &self,
        (system, members): (&Arc<dyn System>, &[Member]),
        n_clients: u32,
        run_dir: &RunDirectory,
    ) -> anyhow::Result<()> {
        let work = |part: &RunWorkload, n_clients| WorkloadRequirements {
            clients: n_clients,
            spare_clients: if n_clients > 0 { spare_client_count(&self.plan) } else { 0 },
            log: run_dir.client_log(),
            transcript: Some(run_dir.exchange_transcript()),
            ..workload_requirements(&self.plan, part)
        };
        let parts = self.plan.workload.component_workloads();
        let (own, all, first) = (
            Arc::clone(system),
            members.to_vec(),
            work(parts[0], n_clients.min(parts[0].clients())),
        );
        let begun = self.clients.spawn(async move { own.client_setup().begin(&all, &first).await });
        begun.await.unwrap_or_else(|panic| Err(panic.into()))?;
        if let Some(note) = system.client_setup().probe_for_surprises(members).await {
            stdout::print_note(&format!("warning: {note}"));
            self.history.record(HarnessEvent::ClientNote(note));
        }
        // The client self-test runs without load and does not need the other workloads.
        if n_clients > 0 {
            let others = parts[1..].iter().map(|part| (part.name(), work(part, part.clients())));
            let skipped =
                self.set_up_remaining_workloads((system, members), others.collect()).await?;
            let _ = self.skipped_workloads.set(skipped); // Setup happens only once per run.
        }
        let inferred = system.client_setup().announce_inferred_rules(stdout::print_note);
        if let Some(serde_json::Value::Object(rules)) = inferred {
            self.history.record(HarnessEvent::InferredRules(rules));
        }
        Ok(())
    }

    /// Sets up all workloads of a mixed run except the first, concurrently. Returns the indices of
    /// the workloads whose setup failed, or an error if one of them has declared operations.
    async fn set_up_remaining_workloads(
        &self,
        (system, members): (&Arc<dyn System>, &[Member]),
        workloads: Vec<(&str, WorkloadRequirements)>,
    ) -> anyhow::Result<BTreeSet<u32>> {
        let setups = workloads.into_iter().map(|(name, work)| {
            let (system, members) = (Arc::clone(system), members.to_vec());
            let is_required = !work.declared_operations.is_empty();
            let setup = async move { system.client_setup().try_more(&members, &work).await };
            (name, is_required, self.clients.spawn(setup))
        });
        let mut skipped = BTreeSet::new();
        let mut records = Vec::new();
        for (index, (name, is_required, setup)) in (1..).zip(setups.collect::<Vec<_>>()) {
            if let Err(why) = setup.await.unwrap_or_else(|panic| Err(panic.into())) {
                let missing = why.downcast_ref::<MissingFeature>();
                if is_required && missing.is_none() {
                    return Err(why);
                }
                let name = match missing.and_then(|missing| missing.operation) {
                    Some(operation) => name.to_owned() + &skipped_operation_suffix(operation),
                    None => name.to_owned(),
                };
                let reason = format!("{why:#}");
                records.push(SkippedWorkload { workload: name, reason, is_named: false });
                skipped.insert(index);
            }
        }
        // Several parts may have the same workload, such as sets with and without pinned clients.
        let parts = (0..).zip(self.plan.workload.component_workloads());
        let running = parts.filter(|(index, _)| !skipped.contains(index));
        let mut covered = BTreeSet::from_iter(running.map(|(_, part)| part.name().to_owned()));
        for record in &mut records {
            let is_new = covered.insert(record.workload.clone());
            record.is_named = is_new && self.plan.names_workload(&record.workload);
        }
        self.record_skipped_workloads(records);
        Ok(skipped)
    }

    fn record_skipped_workloads(&self, mut skipped: Vec<SkippedWorkload>) {
        for record in &mut skipped {
            record.reason = Vec::from_iter(record.reason.split_whitespace()).join(" ");
            self.history.record(HarnessEvent::LeftOutWorkload(record.clone()));
        }
        let Some(SkippedWorkload { workload, reason, .. }) = skipped.first() else { return };
        let others = Vec::from_iter(skipped[1..].iter().map(|it| &*it.workload)).join(", ");
        let others = if others.is_empty() { others } else { format!("; also skipped: {others}") };
        stdout::print_note(&format!("warning: skipped the workload {workload}: {reason}{others}"));
    }

    /// Returns whether `client` belongs to a workload that is skipped because its setup failed.
    fn is_client_workload_skipped(&self, client: u32) -> bool {
        let part = self.workload.workload_index_of_client(client);
        self.skipped_workloads.get().is_some_and(|skipped| skipped.contains(&part))
    }

    /// Returns whether the load has compare-and-sets, and the set-up has not found them unsupported.
    pub(super) fn sends_cas(&self) -> bool {
        let parts = self.plan.workload.component_workloads();
        let has_cas = |part: &RunWorkload| part.options().cas_percent > 0;
        let mut skipped = self.skipped_workloads.get().into_iter().flatten();
        parts.iter().any(|part| has_cas(part)) && !skipped.any(|it| has_cas(parts[*it as usize]))
    }

    /// Starts the client tasks that generate load. Each client chooses which node to contact, and
    /// starts with one of the first `n_initial_nodes` of `nodes`.
    pub(super) fn start_clients(
        &self,
        (system, nodes): (&Arc<dyn System>, &Arc<[Member]>),
        n_initial_nodes: usize,
        activity: &Arc<ClientActivity>,
    ) -> RunningLoad {
        self.enter_phase(RunPhase::WarmUp);
        let (stop, began_ns) = (watch::Sender::new(false), self.clock.now_ns());
        let reports_leader = self.plan.system.capabilities().contains(&Capability::Leader);
        let has_listings = system.client_setup().serves_listings().unwrap_or_else(|why| {
            self.record_skipped_workloads(vec![SkippedWorkload {
                workload: "listings".into(),
                reason: why,
                is_named: false,
            }]);
            false
        });
        let client = |number: u32| {
            let (bind, index) = self.plan.client_binding(number);
            let choice = NodeSelector::new(bind, index, n_initial_nodes);
            let choice = if reports_leader { choice } else { choice.with_redirects() };
            let (system, nodes) = (Arc::clone(system), Arc::clone(nodes));
            let client =
                NodeSelectingClient::new(system, nodes, (number, choice), Arc::clone(activity));
            let settings = DriverSettings {
                operation_timeout: self.operation_timeout(),
                seed: self.plan.seed,
                retry: self.plan.client_retry(number),
            };
            let (history, seat) = (self.history.clone(), self.index_among_all_clients(number));
            let driver = ClientDriver::new(Box::new(client), history, seat, settings);
            let mut requests = self.plan.request_generator(&self.workload, number);
            if has_listings && self.plan.script.is_empty() {
                requests = Box::new(ListingGenerator::new(requests));
            }
            if self.plan.aimed_clients {
                let activity = Arc::clone(activity);
                let is_quiet = move |_| activity.cues.is_quiet(&activity.writes);
                requests = Box::new(QuietPeriodWriteFilter::new(requests, is_quiet));
            }
            let stop = stop.subscribe();
            let activity = Arc::clone(activity);
            self.clients.spawn(async move {
                let stats =
                    drive_with_pauses(&activity.load_pause, driver, requests, began_ns, stop).await;
                activity.record_finished_client();
                stats
            })
        };
        let active =
            (0..self.plan.workload.clients()).filter(|it| !self.is_client_workload_skipped(*it));
        let mut clients: Vec<_> = active.map(client).collect();
        if let Some(mut layout) = self.plan.aimed_client_layout(total_client_count(&self.plan)) {
            layout.uses_cas &= self.sends_cas();
            let load = Arc::new(AimedLoad {
                layout,
                system: Arc::clone(system),
                nodes: nodes[..n_initial_nodes].into(),
                activity: Arc::clone(activity),
                history: self.history.clone(),
                n_client_indices: total_client_count(&self.plan),
                operation_timeout: self.operation_timeout(),
                rate: self.plan.workload.options().rate,
                late_timeout: self.late_timeout(),
                n_writes: Default::default(),
                keys_at_risk: Default::default(),
                settled_key: Default::default(),
            });
            let aimed =
                |number| self.clients.spawn(Arc::clone(&load).drive(number, stop.subscribe()));
            clients.extend(load.layout.all().map(aimed));
        }
        clients.extend(self.start_aimed_groups(
            (system, &nodes[..n_initial_nodes]),
            activity,
            &stop,
        ));
        RunningLoad { began: Instant::now(), stop, clients }
    }

    /// Waits for the clients to finish their last operations, and returns the keys that they wrote.
    pub(super) async fn join_load(&self, load: RunningLoad) -> BTreeSet<Arc<str>> {
        let mut total = ClientStats::default();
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

    /// Returns the generators of the workloads that are not skipped.
    pub(super) fn final_read_generators(
        &self,
        keys: &BTreeSet<Arc<str>>,
    ) -> Vec<FinalReadGenerator<'_>> {
        self.workload
            .final_read_generators(keys, self.skipped_workloads.get().unwrap_or(&BTreeSet::new()))
    }

    /// Spawns a task that shows progress until it is aborted. `n_faults` counts the active faults.
    pub(super) fn show_progress(
        &self,
        began: Instant,
        activity: &Arc<ClientActivity>,
        n_faults: impl Fn() -> u64 + Send + 'static,
    ) -> JoinHandle<()> {
        let (total_ms, activity) = (self.plan.expected_ms(), Arc::clone(activity));
        let read_count = Arc::clone(&self.final_read_progress);
        let current_phase = self.phase.subscribe();
        tasks::spawn(async move {
            let mut progress = RunProgress::start(Duration::from_millis(total_ms));
            let mut ticker = tokio::time::interval(Duration::from_millis(100));
            loop {
                ticker.tick().await;
                let elapsed = began.elapsed();
                let phase = *current_phase.borrow();
                let phase = if phase == RunPhase::Final.name() {
                    read_count.describe()
                } else {
                    phase.to_owned()
                };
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

    pub(super) fn index_among_all_clients(&self, client_number: u32) -> ClientIndex {
        ClientIndex { number: client_number, of: total_client_count(&self.plan) }
    }

    /// Returns the limit of every wait for a store whose faults are healed.
    pub(super) fn recovery_bound(&self) -> Duration {
        Duration::from_millis(self.plan.timing.recovery_bound_ms)
    }

    pub(super) fn operation_timeout(&self) -> Duration {
        Duration::from_millis(self.plan.timing.operation_timeout_ms)
    }
}

/// Returns the operations that `part` of the plan's workload needs, without any clients.
pub(crate) fn workload_requirements(plan: &RunPlan, part: &RunWorkload) -> WorkloadRequirements {
    WorkloadRequirements {
        functions: part.client_functions(),
        transactions: part.transaction_workload_kind(),
        sql_shape: part.sql_shape().cloned(),
        clients: 0,
        spare_clients: 0,
        operation_timeout: Duration::from_millis(plan.timing.operation_timeout_ms),
        log: Default::default(),
        transcript: None,
        print_note: stdout::print_unwrapped_note,
        declared_operations: part.declared_operations(&plan.system),
        is_named: plan.names_workload(part.name()),
    }
}

/// Returns how many client programs to keep started, to replace those that time out during faults.
fn spare_client_count(plan: &RunPlan) -> u32 {
    const WITH_AIMED_CLIENTS: u32 = 14;
    const WITHOUT_AIMED_CLIENTS: u32 = 4;
    match (!plan.has_faults(), plan.n_aimed_clients() > 0) {
        (true, _) => 0,
        (false, true) => WITH_AIMED_CLIENTS,
        (false, false) => WITHOUT_AIMED_CLIENTS,
    }
}
