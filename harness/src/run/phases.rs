//! Sequences the phases of a run: start-up, warm-up, faults, recovery and final reads. A violation
//! found online stops the run early.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use squall_checker::check::evidence::WITHOUT_CLIENTS;
use squall_checker::check::serving::NEED_NOT_SERVE;
use squall_nemeses::deadline::AdaptiveDeadline;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::info;

use super::binding::BALANCER;
use super::client_pool::{ClientPool, RunningLoad};
use super::drivers::RunDrivers;
use super::dropped_keys::DroppedKeyWatch;
use super::feeds::FeedTasks;
use super::final_reads::ReadRound;
use super::freeze::{self, FrozenCluster, FrozenNode};
use super::leader_watch::LeaderWatch;
use super::lifeline::RunStopReason;
use super::metrics::MetricsCollector;
use super::min_evidence::RecoveryBaseline;
use super::services::RunVolumes;
use super::serving::ServiceWatch;
use super::stray_writes::FileBaseline;
use super::{clock_watch, health};
use crate::codec;
use crate::deadline::await_with_deadline;
use crate::plan::{FINAL_PHASE, RunPlan, is_wipe};
use crate::report::stdout;
use crate::results::{RunDirectory, versioned_json};
use crate::run::client_check;
use crate::run::cluster::NodeCluster;
use crate::run::faults::FaultEngine;
use crate::run::faults::activity::ClientActivity;
use crate::run::faults::mechanism::commands::CommandInjector;
use crate::run::faults::network::RunNetwork;
use crate::run::faults::triggers::gate::TriggerWatcher;
use crate::sandbox::enter;
use crate::systems::cluster_file::CustomFaultRunner;
use crate::systems::program::SERVING_FORMAT;
use crate::systems::{Member, SystemPlan};
use crate::tasks;

/// How long final reads are retried if no node became ready.
pub(super) const UNREADY_READ_TIMEOUT: Duration = Duration::from_secs(2);

/// How long other nodes may continue starting after one has crashed, so that all errors are
/// recorded.
const START_GRACE_AFTER_CRASH: Duration = Duration::from_secs(2);

/// Time allowed for recovery, and again for final reads, once a node has crashed. The system's
/// failover time is added.
const SERVE_GRACE_AFTER_CRASH: Duration = Duration::from_secs(5);

/// Delay after which the user is told that the run waits for `setup_complete`.
const SIGNAL_NOTICE: Duration = Duration::from_secs(8);

/// A run whose sandbox, recorder and cluster have been set up.
pub(super) struct SandboxedRun {
    pub(super) pool: ClientPool,
    pub(super) cluster: Arc<NodeCluster>,
    pub(super) network: Arc<RunNetwork>,
    /// Source of the events that trigger faults.
    pub(super) events: Arc<TriggerWatcher>,
    pub(super) dir: RunDirectory,
    /// How long the nodes are kept frozen for inspection after the online checker finds a
    /// violation. If `None`, the run continues after a violation.
    pub(super) freeze_duration: Option<Duration>,
    /// Whether to run only the client self-test.
    pub(super) self_test_only: bool,
    /// Files outside the data directories before the workload. Set only if the plan has disk faults
    /// or wipes.
    pub(super) file_baseline: OnceLock<Option<FileBaseline>>,
    pub(super) volumes: RunVolumes,
}

/// Returns the runner for the cluster file's custom fault commands, if it defines any.
pub(super) fn load_custom_faults(
    plan: &RunPlan,
    run_dir: &RunDirectory,
    members: &[Member],
) -> anyhow::Result<Option<CustomFaultRunner>> {
    match &plan.system {
        SystemPlan::ClusterFile(settings) if !settings.cluster.fault.is_empty() => {
            let program = super::read_tested_program_info(run_dir)?;
            settings
                .build_custom_fault_runner(
                    members,
                    program.as_ref(),
                    plan.workload.sql_shape().is_some(),
                )
                .map(Some)
        }
        _ => Ok(None),
    }
}

impl SandboxedRun {
    /// Runs all phases, or returns why the run stopped early.
    pub(super) async fn run_phases(&self) -> Result<(), RunStopReason> {
        let timeout = Duration::from_millis(self.pool.plan.timing.start_bound_ms);
        if std::env::var_os(super::peer_trial::TRIAL_VARIABLE).is_some() {
            return self.pool.await_unless_run_stops(self.run_peer_trial(timeout)).await?;
        }
        self.pool.await_unless_run_stops(self.start_cluster(timeout)).await??;
        if self.self_test_only && self.pool.plan.system.has_client() {
            self.flush_after_setup().await?;
            return self.pool.await_unless_run_stops(self.run_client_self_test()).await?;
        }
        let members = (&**self.cluster.system(), self.cluster.members());
        let mut drivers = RunDrivers::new(&self.pool, members, &self.dir)?;
        drivers.set_up_tests(&self.cluster).await?;
        self.flush_after_setup().await?;
        self.observe_started_cluster().await?;
        let drivers = drivers.start()?;
        drivers.wait_for_first_response().await;
        let activity = ClientActivity::new(self.pool.plan.workload.clients());
        let serving = self.members_serving_clients();
        let mut feeds = FeedTasks::start(&self.pool.plan, &self.dir, &serving, &self.pool.history)
            .map_err(|error| error.context("cannot start the change feeds"))?;
        self.pool.await_unless_run_stops(feeds.wait_until_open()).await?;
        let leaders = self.start_leader_polling();
        let dropped_keys =
            DroppedKeyWatch::start(&self.pool, self.cluster.system(), &serving).await;
        self.pool.read_opening_balances((self.cluster.system(), &serving)).await?;
        let load = self.start_load(&activity);
        let service = ServiceWatch::start(&self.pool, (self.cluster.system(), &serving), &activity);
        let is_cluster_file = self.pool.plan.system.settings().is_from_cluster_file();
        let metrics = MetricsCollector::start(Arc::clone(&self.cluster), is_cluster_file);
        let health = health::spawn_health_checks(&self.cluster, &self.network);
        let custom_faults = load_custom_faults(&self.pool.plan, &self.dir, self.cluster.nodes())?;
        let faults = FaultEngine::new(
            &self.cluster,
            Some(&self.network),
            self.pool.history.clone(),
            &activity,
            Arc::clone(&self.events),
            &self.pool.plan,
            CommandInjector { runner: custom_faults.map(Arc::new), ledger: None },
        );
        let progress =
            self.pool.show_progress(load.began, &activity, faults.active_fault_counter());

        let recovered =
            self.inject_and_recover(&load, &activity, &faults, (&service, &drivers)).await;
        self.pool.record_unfinished_script(&activity);
        load.stop();
        drop(leaders);
        let mut frozen =
            self.freeze_nodes_if_violation(&recovered.clone().map(drop), &faults).await;
        drivers.stop().await;
        let keys = self.pool.join_load(load).await;
        let finished = async {
            let reads = self.run_final_reads(&keys, recovered?);
            self.pool.enter_phase(FINAL_PHASE);
            feeds.start_draining();
            let is_in_time = self.await_or_give_up_after_crash(reads).await.unwrap_or(Ok(false))?;
            self.pool.await_unless_run_stops(feeds.wait_until_drained()).await.map(|()| is_in_time)
        };
        let finished = finished.await;
        dropped_keys.finish().await;
        let finished = async {
            let is_in_time = finished?;
            let bound = Duration::from_millis(self.pool.plan.timing.recovery_bound_ms);
            let services = || {
                self.pool.await_unless_run_stops(self.cluster.wait_until_services_stay_up(bound))
            };
            // A restart might repair a store that has not recovered, and so hide that.
            if is_in_time && self.pool.plan.last_restart().is_some() {
                services().await?;
                self.restart_and_read_again(&faults, &keys).await?;
                if drivers.has_final_commands() {
                    services().await?;
                    self.wait_for_writes_after_restart(bound).await?;
                }
            }
            // These come last, because they may remove the test data.
            drivers.run_final_commands().await?;
            services().await?;
            if self.self_test_only {
                return self.pool.await_unless_run_stops(self.run_client_self_test()).await?;
            }
            Ok(())
        };
        let finished = finished.await;
        progress.abort();
        if let Some(health) = health {
            health.abort();
        }
        metrics.stop_and_record(&self.pool.history, &self.network).await;
        // A client task may have failed after everything else finished.
        let ended = finished.and(self.pool.switch.reason().map_or(Ok(()), Err));
        if frozen.is_none() {
            frozen = self.freeze_nodes_if_violation(&ended, &faults).await;
        }
        if let (Err(RunStopReason::Violation(why)), Some(nodes)) = (&ended, frozen) {
            self.keep_frozen_for_inspection(why, nodes).await;
        }
        ended
    }

    /// Makes all that the set-up has written durable, if the plan says so.
    async fn flush_after_setup(&self) -> Result<(), RunStopReason> {
        if let SystemPlan::ClusterFile(settings) = &self.pool.plan.system
            && settings.cluster.usual.flush_after_setup
        {
            let cluster = Arc::clone(&self.cluster);
            let flushed = tasks::run_blocking(move || cluster.flush_disks());
            let flushed = self.pool.await_unless_run_stops(flushed).await?;
            flushed.unwrap_or_else(|panic| Err(panic.into()))?;
        }
        Ok(())
    }

    /// Records what must be known about the nodes before the first operation.
    async fn observe_started_cluster(&self) -> Result<(), RunStopReason> {
        self.pool
            .await_unless_run_stops(clock_watch::check_clock_faults_reach_nodes(
                &self.cluster,
                &self.pool.history,
            ))
            .await?;
        let plan = &self.pool.plan;
        if plan.needs_disks() || plan.schedule.iter().any(|it| is_wipe(it.fault.info())) {
            let places = (&self.dir, &self.volumes);
            let capture =
                FileBaseline::hash_current_files(&self.cluster, places, plan.needs_disks());
            // Cannot fail: the baseline is set only once per run.
            let _ = self.file_baseline.set(self.pool.await_unless_run_stops(capture).await?);
        }
        self.save_server_program_info();
        Ok(())
    }

    /// Runs the fault phase, heals, and waits for recovery. Returns the limits of the final reads.
    async fn inject_and_recover(
        &self,
        load: &RunningLoad,
        activity: &ClientActivity,
        faults: &Arc<FaultEngine>,
        watchers: (&ServiceWatch, &RunDrivers<'_>),
    ) -> Result<ReadRound, RunStopReason> {
        let injected = self.run_fault_phase(load, activity, faults, watchers).await;
        // Do not heal, so that the user can inspect the state that caused the violation.
        if let Err(stop @ RunStopReason::Violation(_)) = injected {
            return Err(stop);
        }
        // Heal even after an early stop: a remaining partition or pause would hang the last
        // operations and the shutdown.
        let healed = match faults.heal_all().await {
            Ok(()) if !self.pool.plan.schedule.is_empty() => faults.check_no_leftovers().await,
            healed => healed,
        };
        injected.and(healed.map_err(Into::into))?;
        let recovery = self.run_recovery_phase(load, activity, watchers);
        let unready = ReadRound::new(UNREADY_READ_TIMEOUT);
        self.await_or_give_up_after_crash(recovery).await.unwrap_or(Ok(unready))
    }

    /// Waits for `work` to finish. If a node crashes, `work` gets only a grace period, after which
    /// this returns `None`.
    pub(super) async fn await_or_give_up_after_crash<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let takes_over_ms =
            self.pool.plan.system.settings().recovery_times().map_or(0, |it| it.failover_ms);
        let grace = SERVE_GRACE_AFTER_CRASH + Duration::from_millis(takes_over_ms);
        self.cluster.await_unless_node_crashes(grace, work).await
    }

    /// Records in the run directory which executable serves the clients. It can differ from the
    /// program that Squall started, which may run the server as a child process. Inspects the first
    /// serving node only, in a background task.
    fn save_server_program_info(&self) {
        let (cluster, run_dir) = (Arc::clone(&self.cluster), self.dir.clone());
        tasks::spawn(async move {
            tasks::run_blocking(move || {
                let serves = |node: &String| cluster.system().serves_clients(cluster.member(node));
                let names = cluster.member_names().into_iter().filter(serves);
                let mut found =
                    names.filter_map(|node| Some((cluster.listening_process(&node)?, node)));
                if let Some((serving, node)) = found.next()
                    && let Err(error) = versioned_json::write(
                        &run_dir.node(&node).server_process_file(),
                        SERVING_FORMAT,
                        &serving,
                    )
                {
                    tracing::warn!(%error, node, "cannot record which program the nodes run");
                }
            })
            .await
        });
    }

    /// If the run ended with a violation, saves each node's status and freezes all nodes.
    async fn freeze_nodes_if_violation(
        &self,
        run_result: &Result<(), RunStopReason>,
        faults: &FaultEngine,
    ) -> Option<Vec<FrozenNode>> {
        let Err(RunStopReason::Violation(_)) = run_result else { return None };
        freeze::save_statuses(&self.cluster, &self.dir).await;
        // Let injections and heals in progress finish first, so that none resumes a frozen node.
        let _world = faults.lock_active_faults().await;
        Some(freeze::freeze_all(&self.cluster, &self.pool.history).await)
    }

    /// Keeps the nodes frozen for inspection until the hold time expires or the user interrupts.
    async fn keep_frozen_for_inspection(&self, reason: &str, nodes: Vec<FrozenNode>) {
        let hold = self.freeze_duration.unwrap_or_default();
        if hold.is_zero() {
            stdout::print_note(&format!(
                "{reason}; all nodes are frozen, and their status, logs and data are in the run \
                 directory"
            ));
            return;
        }
        let held = FrozenCluster {
            why: reason.to_owned(),
            nodes,
            hold_ms: u64::try_from(hold.as_millis()).unwrap_or(u64::MAX),
        };
        enter::report_frozen_nodes(&codec::to_json(&held));
        tokio::select! {
            () = tokio::time::sleep(hold) => {}
            () = self.pool.switch.wait_for_interrupt() => {}
        }
    }

    pub(super) async fn start_cluster(&self, timeout: Duration) -> Result<(), RunStopReason> {
        let (mut starts, results) = (JoinSet::new(), watch::Sender::default());
        for member in self.cluster.members().iter().chain(self.cluster.auxiliary()) {
            let (cluster, node) = (Arc::clone(&self.cluster), member.id.clone());
            let results = results.clone();
            starts.spawn(async move {
                let status = cluster.start_in_order(&node, &results, timeout).await;
                status.transpose().map_err(|error| (node, format!("{error:#}")))
            });
        }
        let mut failures = BTreeSet::new();
        let all = async {
            while let Some(start) = starts.join_next().await {
                match start {
                    Ok(Ok(Some(status))) => info!(status = status.said, "ready"),
                    Ok(Ok(None)) => {}
                    Ok(Err(failure)) => drop(failures.insert(failure)),
                    Err(panic) => drop(failures.insert((String::new(), panic.to_string()))),
                }
            }
        };
        let is_complete =
            self.cluster.await_unless_node_crashes(START_GRACE_AFTER_CRASH, all).await.is_some();
        if let Some((_, why)) = failures.pop_first() {
            return Err(RunStopReason::HarnessError(why));
        }
        if !is_complete {
            return Err(RunStopReason::HarnessError(
                "a node exited before all nodes were ready".into(),
            ));
        }
        self.wait_for_setup_signal().await?;
        // The client self-test needs fresh clients, so start none in advance.
        let clients = if self.self_test_only { 0 } else { self.pool.plan.workload.clients() };
        let nodes = (self.cluster.system(), self.cluster.members());
        self.pool.set_up_workloads(nodes, clients, &self.dir).await?;
        self.cluster.finish_setup(timeout).await?;
        self.cluster.mark_cluster_formed();
        Ok(())
    }

    /// Waits for `setup_complete`, if the cluster file says that a service sends it.
    async fn wait_for_setup_signal(&self) -> anyhow::Result<()> {
        let SystemPlan::ClusterFile(file) = &self.pool.plan.system else { return Ok(()) };
        let Some(timeout) = file.cluster.setup_signal_timeout() else { return Ok(()) };
        let signal = async {
            let sent = || self.pool.assertions.wait_for_setup_complete();
            if tokio::time::timeout(SIGNAL_NOTICE, sent()).await.is_err() {
                stdout::print_note("waiting for a service to send `setup_complete`");
                sent().await;
            }
        };
        let signal = self.cluster.await_unless_node_crashes(Duration::ZERO, signal);
        match await_with_deadline(&AdaptiveDeadline::for_process_tree(timeout), signal).await {
            Some(Some(())) => Ok(()),
            Some(None) => anyhow::bail!("a node exited before the set-up was complete"),
            None => anyhow::bail!(
                "no service sent `setup_complete` within {} s; see their logs in `nodes/`, raise \
                 the sender's `start_timeout`, or remove `setup_complete` if none sends it",
                timeout.as_secs()
            ),
        }
    }

    /// Runs the client self-test on the client thread and writes its results to the run directory.
    async fn run_client_self_test(&self) -> Result<(), RunStopReason> {
        // The self-test kills nodes, which services with `restart` need not survive.
        self.pool.history.mark_first_fault();
        let (cluster, plan) = (Arc::clone(&self.cluster), self.pool.plan.clone());
        let custom_faults = load_custom_faults(&plan, &self.dir, cluster.nodes())?;
        let self_test =
            async move { client_check::run_self_test(&cluster, &plan, custom_faults).await };
        let joined = self.pool.clients.spawn(self_test).await;
        let found = joined.map_err(|panic| RunStopReason::HarnessError(panic.to_string()))?;
        let text = codec::to_pretty_json(&found);
        std::fs::write(self.dir.client_self_test_file(), text).map_err(|error| {
            RunStopReason::HarnessError(format!(
                "cannot write the results of the client self-test: {error}"
            ))
        })
    }

    fn start_load(&self, activity: &Arc<ClientActivity>) -> RunningLoad {
        let (nodes, n_members): (Arc<[Member]>, usize) = match self.network.balancer_address() {
            Some(address) => {
                let balancer = Member { id: BALANCER.into(), address };
                ([balancer].into(), 1)
            }
            None => {
                let serving = self.members_serving_clients();
                let n_serving = serving.len();
                (
                    serving.into_iter().chain(self.cluster.spares().iter().cloned()).collect(),
                    n_serving,
                )
            }
        };
        self.pool.start_clients((self.cluster.system(), &nodes), n_members, activity)
    }

    /// Returns the members whose client port has opened.
    pub(super) fn members_serving_clients(&self) -> Vec<Member> {
        let members = self.cluster.members().iter();
        members.filter(|member| self.cluster.system().serves_clients(member)).cloned().collect()
    }

    fn start_leader_polling(&self) -> Option<LeaderWatch> {
        let cluster = Arc::clone(&self.cluster);
        let is_running = move |node: &str| cluster.is_running(node);
        let (system, nodes) = (self.cluster.system(), self.cluster.nodes());
        LeaderWatch::start(&self.pool.plan, system, nodes, is_running, &self.pool.history)
    }

    /// Runs the warm-up, and then the fault schedule or the upgrade that contains it.
    async fn run_fault_phase(
        &self,
        load: &RunningLoad,
        activity: &ClientActivity,
        faults: &Arc<FaultEngine>,
        watchers: (&ServiceWatch, &RunDrivers<'_>),
    ) -> Result<(), RunStopReason> {
        let began = self.pool.warm_up(load.began, activity, watchers).await?;
        let phase = async {
            match &self.pool.plan.upgrade {
                Some(upgrade) => self.run_upgrade(upgrade, (activity, faults, watchers.1)).await,
                None => self.run_schedule(faults, began).await,
            }
        };
        self.pool.await_unless_run_stops(phase).await?
    }

    /// Runs the plan's schedule, whose times count from `origin`, until the end of the fault phase.
    pub(super) async fn run_schedule(
        &self,
        faults: &Arc<FaultEngine>,
        origin: Instant,
    ) -> Result<(), RunStopReason> {
        let timing = self.pool.plan.timing;
        let end = origin + Duration::from_millis(timing.warm_up_ms + timing.storm_ms);
        faults.run_schedule(&self.pool.plan, origin, end).await?;
        tokio::time::sleep_until(end).await;
        Ok(())
    }

    /// Runs the recovery phase: waits for all nodes to become ready while the clients keep working.
    /// Returns the limits of the final reads, which get little time if no node became ready.
    async fn run_recovery_phase(
        &self,
        load: &RunningLoad,
        activity: &ClientActivity,
        (service, drivers): (&ServiceWatch, &RunDrivers<'_>),
    ) -> Result<ReadRound, RunStopReason> {
        self.pool.enter_phase("recovery");
        let (recovery, drivers_report) =
            (RecoveryBaseline::now(activity), drivers.start_recovery());
        let mut exempt = self.cluster.member_names();
        exempt.retain(|node| self.cluster.is_exit_allowed(node));
        let all_serve = service.start_recovery(&|node| {
            self.cluster.is_running(node) && exempt.iter().all(|it| it != node)
        });
        if !exempt.is_empty() {
            self.pool.history.record_info(NEED_NOT_SERVE.into(), exempt.into());
        }
        let timeout = Duration::from_millis(self.pool.plan.timing.recovery_bound_ms);
        self.pool.await_unless_run_stops(self.cluster.wait_until_services_stay_up(timeout)).await?;
        let is_any_ready = self.wait_for_ready_nodes("recovery", timeout).await?;
        // Even if the fault phase ran late, clients get at least half of the recovery time to show
        // that the cluster serves again.
        let planned = load.began + Duration::from_millis(self.pool.plan.timing.total_ms());
        let earliest_end =
            recovery.began + Duration::from_millis(self.pool.plan.timing.recovery_ms / 2);
        self.pool
            .await_unless_run_stops(tokio::time::sleep_until(planned.max(earliest_end)))
            .await?;
        if !is_any_ready {
            let timeout = UNREADY_READ_TIMEOUT.min(timeout);
            return Ok(ReadRound { is_in_time: false, ..ReadRound::new(timeout) });
        }
        self.pool
            .await_unless_run_stops(recovery.wait_for_enough_operations(&self.pool.plan, activity))
            .await?;
        self.pool.await_unless_run_stops(all_serve).await?;
        self.pool.await_unless_run_stops(drivers_report).await?;
        Ok(ReadRound { is_in_time: recovery.began.elapsed() < timeout, ..ReadRound::new(timeout) })
    }

    /// Waits for all running members after `event`, and returns whether any became ready.
    pub(super) async fn wait_for_ready_nodes(
        &self,
        event: &'static str,
        timeout: Duration,
    ) -> Result<bool, RunStopReason> {
        // Dropping the set aborts the remaining readiness checks.
        let mut checks = JoinSet::new();
        for member in self.cluster.members().iter().filter(|it| self.cluster.is_running(&it.id)) {
            let (cluster, node) = (Arc::clone(&self.cluster), member.id.clone());
            checks.spawn(async move { cluster.wait_ready(&node, event, timeout).await });
        }
        let mut is_any_ready = false;
        // A node that does not become ready is recorded as a finding for the checker.
        while let Some(result) = self.pool.await_unless_run_stops(checks.join_next()).await? {
            is_any_ready |= matches!(result, Ok(Some(_)));
        }
        Ok(is_any_ready)
    }

    pub(super) async fn run_final_reads(
        &self,
        keys: &BTreeSet<Arc<str>>,
        round: ReadRound,
    ) -> Result<bool, RunStopReason> {
        let mut live = self.members_serving_clients();
        let mut without_clients = self.cluster.member_names();
        without_clients.retain(|node| live.iter().all(|member| member.id != *node));
        if !without_clients.is_empty() {
            self.pool.history.record_info(WITHOUT_CLIENTS.into(), without_clients.into());
        }
        live.retain(|member| self.cluster.is_running(&member.id));
        let system = self.cluster.system();
        self.pool.run_final_reads((system, live), (keys, &self.dir.history()), round).await
    }
}
