//! The phases of every run, whether Squall starts the cluster or finds it running.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use squall_checker::history::mark::{HarnessEvent, ReadinessWaitReason, RunPhase};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::info;

use super::active_load::ActiveLoad;
use super::checkpoint::{CheckpointPurpose, ReadLimits};
use super::client_pool::ClientPool;
use super::cluster::NodeCluster;
use super::drivers::RunDrivers;
use super::lifeline::RunStopReason;
use super::live::RunningCluster;
use super::recovery::{RecoveryNeeds, UnmetNeed, wait_while};
use super::start_up::StartedCluster;
use crate::results::RunDirectory;
use crate::stores::Member;

/// Time allowed for recovery, and again for final reads, once a node has crashed. The system's
/// failover time is added.
const SERVE_GRACE_AFTER_CRASH: Duration = Duration::from_secs(5);

/// How long a heal or a restart may go on after Ctrl-C, if the nodes are about to be killed anyway.
const INTERRUPT_GRACE: Duration = Duration::from_secs(3);

/// The result of a phase, or why the run stopped in it.
pub(super) type PhaseResult<T = ()> = Result<T, RunStopReason>;

/// A run whose recorder and cluster have been set up.
pub(super) struct ClusterRun {
    pub(super) pool: ClientPool,
    pub(super) cluster: Arc<NodeCluster>,
    pub(super) dir: RunDirectory,
    pub(super) site: ClusterSite,
}

/// Whether Squall starts the nodes.
pub(super) enum ClusterSite {
    Started(Box<StartedCluster>),
    Running(RunningCluster),
}

impl ClusterRun {
    /// Runs all phases, or returns why the run stopped early.
    pub(super) async fn run_phases(&self) -> PhaseResult {
        let drivers = match &self.site {
            ClusterSite::Started(started) => self.set_up_started_cluster(started).await?,
            ClusterSite::Running(hosts) => self.set_up_running_cluster(hosts).await?,
        };
        let mut load = self.start_load(drivers).await?;
        let phases = async {
            let origin = self.pool.await_unless_run_stops(self.warm_up(&load)).await?;
            let injected = self.inject_faults(&load, origin).await;
            self.heal_faults(&load, injected).await?;
            let limits = self.wait_for_store(self.recover(&load)).await?;
            let keys = load.stop().await;
            let is_in_time = self.read_final_state(&mut load, &keys, limits).await?;
            // A restart might repair a store that has not recovered, and so hide that.
            if is_in_time && self.depose_and_read_again(&load, &keys).await? {
                self.restart_and_read_again(&load, &keys).await?;
            }
            // `finally` and `check` come last, because they may remove the test data.
            load.drivers.run_final_commands().await?;
            self.pool.await_unless_run_stops(self.wait_for_services()).await
        };
        let ended = phases.await;
        load.finish(ended).await
    }

    /// Returns the origin of the fault schedule, which is later if the warm-up had to be extended.
    async fn warm_up(&self, load: &ActiveLoad<'_>) -> Instant {
        let plan = &self.pool.plan;
        sleep_until(load.began + Duration::from_millis(plan.timing.warm_up_ms)).await;
        let planned_end = Instant::now();
        if plan.has_faults() {
            let deadline = planned_end + Duration::from_millis(plan.timing.extra_warm_up_max_ms());
            // The checker reports a run that has too few.
            let _ = RecoveryNeeds::new(&load.activity)
                .enough_operations(plan, 0)
                .wait_until(deadline)
                .await;
            // The requests of a script keep their times, so its faults must keep theirs.
            if plan.script.is_empty() && plan.system.has_client() {
                wait_while(deadline, || load.service.lacks_probe_results()).await;
            }
        }
        load.drivers.wait_for_warm_up().await;
        load.service.end_warm_up();
        load.began + planned_end.elapsed()
    }

    /// Runs the fault schedule, the upgrade that contains it, or the scenario that replaces it.
    async fn inject_faults(&self, load: &ActiveLoad<'_>, origin: Instant) -> PhaseResult {
        self.pool.enter_phase(RunPhase::Storm);
        let phase = async {
            match &self.pool.plan.upgrade {
                Some(upgrade) => self.run_upgrade(upgrade, load).await,
                None if self.pool.plan.scenario.is_some() => {
                    Box::pin(self.run_scenario(load)).await
                }
                None => self.run_schedule(load, origin).await,
            }
        };
        self.pool.await_unless_run_stops(phase).await?
    }

    /// Runs the plan's schedule, whose times count from `origin`, until the end of the fault phase.
    pub(super) async fn run_schedule(&self, load: &ActiveLoad<'_>, origin: Instant) -> PhaseResult {
        let plan = &self.pool.plan;
        let end = origin + Duration::from_millis(plan.timing.warm_up_ms + plan.timing.storm_ms);
        if self.cluster.is_existing()
            && plan.system.has_client()
            && load.activity.n_succeeded() == 0
        {
            self.spare_unhealthy_cluster();
        } else {
            load.faults.run_schedule(plan, origin, end).await?;
            load.faults.record_missed_triggers(plan);
        }
        sleep_until(end).await;
        Ok(())
    }

    /// Heals even after an early stop, as a partition or a pause would hang the last operations.
    async fn heal_faults(&self, load: &ActiveLoad<'_>, injected: PhaseResult) -> PhaseResult {
        if injected.is_err() {
            load.request_stop();
        }
        let heal = async {
            load.faults.heal_all().await?;
            if self.pool.plan.possible_faults().next().is_none() {
                Ok(())
            } else {
                load.faults.check_no_leftovers().await
            }
        };
        let healed = match &self.site {
            ClusterSite::Running(hosts) => hosts.heal(&load.faults).await.map_err(Into::into),
            // The user may want to inspect the state that caused the violation.
            _ if matches!(injected, Err(RunStopReason::Violation(_))) => Ok(()),
            ClusterSite::Started(_) => self.finish_despite_stop(heal).await,
        };
        injected.and(healed)
    }

    /// Waits for the store while the load goes on. Returns the limits of the final reads.
    async fn recover(&self, load: &ActiveLoad<'_>) -> ReadLimits {
        let ClusterRun { pool, cluster, .. } = self;
        // The recovery would not wait for a node that is down at its start.
        if pool.plan.fault_kinds().contains("fd") {
            let deadline = Instant::now() + pool.recovery_bound();
            wait_while(deadline, || cluster.is_reacting_to_descriptor_shortage()).await;
        }
        pool.enter_phase(RunPhase::Recovery);
        let began = Instant::now();
        let evidence = RecoveryNeeds::new(&load.activity).evidence_after_faults(&pool.plan);
        let drivers_report = load.drivers.start_recovery();
        let mut exempt = cluster.member_names();
        exempt.retain(|node| cluster.is_exit_allowed(node));
        let probes_succeed = load
            .service
            .start_recovery(&|node| cluster.is_running(node) && exempt.iter().all(|it| it != node));
        if !exempt.is_empty() {
            pool.history.record(HarnessEvent::NodesThatNeedNotServe(exempt));
        }
        self.wait_for_services().await;
        let mut limits = self.record_readiness(ReadinessWaitReason::Recovery).await;
        // Even if the fault phase ran late, clients get at least half of the recovery time.
        let total = Duration::from_millis(pool.plan.timing.total_ms());
        let least = Duration::from_millis(pool.plan.timing.recovery_ms / 2);
        sleep_until((load.began + total).max(began + least)).await;
        if !limits.is_in_time {
            return limits;
        }
        let mut deadline = began + pool.recovery_bound();
        if pool.plan.repeats_history {
            // This store may be slower than the recorded one.
            deadline += total;
        }
        let is_load_paused = pool.lossy_checkpoint_ns.get().is_some();
        if !is_load_paused && let Err(unmet) = evidence.wait_until(deadline).await {
            info!(%unmet, "the store has not recovered");
            if unmet == UnmetNeed::Script {
                pool.history.record(HarnessEvent::UnfinishedScript);
            }
        }
        probes_succeed.await;
        drivers_report.await;
        limits.is_in_time = began.elapsed() < limits.timeout;
        limits
    }

    /// Returns whether the store has kept to all its time limits. Without `limits`, it has crashed.
    async fn read_final_state(
        &self,
        load: &mut ActiveLoad<'_>,
        keys: &BTreeSet<Arc<str>>,
        limits: Option<ReadLimits>,
    ) -> PhaseResult<bool> {
        self.pool.enter_phase(RunPhase::Final);
        let mut without_clients = self.cluster.member_names();
        let serving = self.members_serving_clients();
        without_clients.retain(|node| serving.iter().all(|it| it.id != *node));
        if !without_clients.is_empty() {
            self.pool.history.record(HarnessEvent::NodesWithoutClients(without_clients));
        }
        load.feeds.start_draining();
        let reads = self.read_everything(
            CheckpointPurpose::Final,
            keys,
            limits.unwrap_or(ReadLimits::UNREADY),
        );
        let checkpoint = self.wait_for_store(reads).await?.transpose()?;
        self.pool.await_unless_run_stops(load.feeds.wait_until_drained()).await?;
        load.dropped_keys.finish().await;
        Ok(checkpoint.is_some_and(|it| it.is_in_time))
    }

    /// Waits for all running members after `event`, and records which became ready. Returns the limits
    /// of the reads that follow.
    pub(super) async fn record_readiness(&self, after: ReadinessWaitReason) -> ReadLimits {
        let bound = self.pool.recovery_bound();
        let mut checks = JoinSet::new();
        let mut nodes = self.cluster.member_names();
        nodes.retain(|it| self.cluster.is_running(it) && !self.cluster.is_out_of_service(it));
        for node in nodes {
            let cluster = Arc::clone(&self.cluster);
            if let ClusterSite::Running(hosts) = &self.site {
                let ready = self.wait_for_host(hosts, node, after, bound);
                checks.spawn(async move { ready.await.is_ok() });
            } else {
                checks
                    .spawn(async move { cluster.wait_ready(&node, after, bound).await.is_some() });
            }
        }
        if checks.join_all().await.contains(&true) {
            ReadLimits::new(bound)
        } else {
            ReadLimits::UNREADY
        }
    }

    pub(super) async fn wait_for_services(&self) {
        self.cluster.wait_until_services_stay_up(self.pool.recovery_bound()).await;
    }

    /// Awaits `work` unless the run stops. Once a node has crashed, `work` gets only a grace period,
    /// after which this returns `None`.
    pub(super) async fn wait_for_store<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> PhaseResult<Option<T>> {
        let times = self.pool.plan.system.spec().recovery_times;
        let grace =
            SERVE_GRACE_AFTER_CRASH + Duration::from_millis(times.map_or(0, |it| it.failover_ms));
        self.pool
            .await_unless_run_stops(self.cluster.await_unless_node_crashes(grace, Box::pin(work)))
            .await
    }

    /// Awaits `work` even if the run stops, so that no fault is left half done. Ctrl-C limits that.
    pub(super) async fn finish_despite_stop<T>(
        &self,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> PhaseResult<T> {
        let give_up = async {
            self.pool.switch.wait_for_interrupt().await;
            sleep(INTERRUPT_GRACE).await;
        };
        tokio::select! {
            done = work => Ok(done?),
            () = give_up => Err(RunStopReason::Interrupted),
        }
    }

    pub(super) fn started(&self) -> Option<&StartedCluster> {
        match &self.site {
            ClusterSite::Started(started) => Some(started),
            ClusterSite::Running(_) => None,
        }
    }

    pub(super) fn is_self_test(&self) -> bool {
        self.started().is_some_and(|it| it.self_test_only)
    }

    pub(super) fn open_drivers(&self) -> anyhow::Result<RunDrivers<'_>> {
        RunDrivers::new(&self.pool, (&**self.cluster.system(), self.cluster.members()), &self.dir)
    }

    /// Returns the members whose client port has opened.
    pub(super) fn members_serving_clients(&self) -> Vec<Member> {
        let members = self.cluster.members().iter();
        let members = members.filter(|member| !self.cluster.is_out_of_service(&member.id));
        members
            .filter(|member| self.cluster.system().client_setup().serves_clients(member))
            .cloned()
            .collect()
    }
}
