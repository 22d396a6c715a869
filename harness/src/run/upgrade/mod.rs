//! Runs the stages of an upgrade, and verifies each one (`plan/upgrade`).

mod restarts;

use std::cell::{Cell, OnceCell};
use std::time::Duration;

use anyhow::Context;
use rand::seq::SliceRandom;
use squall_checker::history::mark::{
    HarnessEvent, ReadinessWaitReason, UpgradeEvent, UpgradeOutage,
};
use squall_workloads::TransactionWorkloadKind;
use tokio::time::{Instant, sleep, timeout};

use super::active_load::ActiveLoad;
use super::checkpoint::{CheckpointPurpose, ReadLimits};
use super::lifeline::RunStopReason;
use super::phases::ClusterRun;
use super::recovery::{RecoveryNeeds, wait_while};
use crate::plan::upgrade::generate::UpgradedStore;
use crate::plan::upgrade::versions::NodeVersions;
use crate::plan::upgrade::{NodeVersion, StageName, UpgradePlan, UpgradeStage, UpgradeStep};
use crate::support::console::formatting::plural;
use crate::support::seed::generator;

/// The old version, and the peers of a node that falls behind, get up to twice their time for this
/// many writes. Many stores take no snapshot before that.
const WRITES_FOR_SNAPSHOT: u64 = 300;

/// How long the load runs again after a checkpoint, before the next step.
const RESUME_TIME: Duration = Duration::from_millis(300);

/// Why a stage has ended early.
enum StageError {
    Stopped(RunStopReason),
    /// The store did not get through the stage, for this reason.
    Unverified(String),
}

impl<E: Into<RunStopReason>> From<E> for StageError {
    fn from(reason: E) -> StageError {
        StageError::Stopped(reason.into())
    }
}

type StageResult<T = ()> = Result<T, StageError>;

struct UpgradeRunner<'a> {
    run: &'a ClusterRun,
    plan: &'a UpgradePlan,
    load: &'a ActiveLoad<'a>,
    versions: &'a NodeVersions,
    /// The nodes that run the program, in the order in which they are chosen.
    nodes: Vec<String>,
    /// Whether a node may change its version only after a clean shutdown.
    needs_clean_stop: bool,
    next_fault_id: Cell<u64>,
    /// The first outage in which the store acknowledged no write.
    first_unserved: OnceCell<UpgradeOutage>,
    /// The limit of every wait for a store that has all its nodes.
    bound: Duration,
}

impl ClusterRun {
    /// Runs the stages until one is not verified.
    pub(super) async fn run_upgrade(
        &self,
        plan: &UpgradePlan,
        load: &ActiveLoad<'_>,
    ) -> Result<(), RunStopReason> {
        let run_plan = &self.pool.plan;
        let versions = self.cluster.program_versions().context("the upgrade has no old program")?;
        let UpgradedStore { roles, limits, .. } = UpgradedStore::new(&run_plan.system, &plan.from);
        let mut nodes: Vec<String> = roles.into_iter().flat_map(|role| role.nodes).collect();
        nodes.shuffle(&mut generator(run_plan.seed, "upgrade.nodes"));
        let first_fault = run_plan.schedule.iter().map(|it| it.id + 1).max().unwrap_or(0);
        let (next_fault_id, bound) =
            (first_fault.into(), Duration::from_millis(run_plan.timing.recovery_bound_ms));
        let runner = UpgradeRunner {
            run: self,
            plan,
            load,
            versions,
            nodes,
            needs_clean_stop: limits.clean_stop,
            next_fault_id,
            first_unserved: OnceCell::new(),
            bound,
        };
        let stages = plan.stages.iter().map(|stage| stage.name.to_string()).collect();
        runner.record(&UpgradeEvent::Planned {
            variant: plan.variant.to_string(),
            stages,
            first_fault,
        });
        let workloads = run_plan.workload.component_workloads();
        let has_queue = workloads
            .iter()
            .any(|it| it.transaction_workload_kind() == Some(TransactionWorkloadKind::Queue));
        if has_queue && plan.stages.iter().any(|it| it.name == StageName::RolledBack) {
            let what =
                "old elements of queues in the new version (they are drained after the rollback)"
                    .into();
            runner.record(&UpgradeEvent::Untested { what });
        }
        for planned in &plan.stages {
            let stage = planned.name.to_string();
            self.pool.phase.send_replace(planned.name.into());
            runner.record(&UpgradeEvent::StageBegan { stage: stage.clone() });
            match runner.run_stage(planned).await {
                Ok(()) => runner.record(&UpgradeEvent::StageVerified { stage }),
                Err(StageError::Stopped(reason)) => return Err(reason),
                Err(StageError::Unverified(reason)) => {
                    runner.record(&UpgradeEvent::StageFailed { stage, reason });
                    return Ok(());
                }
            }
        }
        match runner.repeat_first_unserved_outage().await {
            Err(StageError::Stopped(reason)) => Err(reason),
            _ => Ok(()),
        }
    }
}

impl UpgradeRunner<'_> {
    fn record(&self, event: &UpgradeEvent) {
        self.run.pool.history.record(HarnessEvent::Upgrade(event.clone()));
    }

    fn has_client(&self) -> bool {
        self.run.pool.plan.system.has_client()
    }

    async fn run_stage(&self, stage: &UpgradeStage) -> StageResult {
        let mut crash = None;
        for step in &stage.steps {
            match step {
                UpgradeStep::CrashNextStart { power, together } => {
                    crash = Some((*power, *together))
                }
                UpgradeStep::Switch { to, nodes, role } => {
                    self.switch((*nodes, role), *to, crash.take()).await?
                }
                UpgradeStep::Restart { version, nodes, role } => {
                    self.restart_unchanged(self.choose((*nodes, role), *version).await).await?
                }
                UpgradeStep::CatchUp { version, role, for_ms, leads } => {
                    self.catch_up((*version, role), Duration::from_millis(*for_ms), *leads).await?;
                }
                UpgradeStep::Read => self.verify(stage).await?,
                UpgradeStep::Faults => self.run_faults().await?,
            }
        }
        let versions =
            [NodeVersion::Old, NodeVersion::New].map(|it| !self.nodes_with(it, "").is_empty());
        match (stage.name, versions) {
            (StageName::Old | StageName::RolledBack, [true, false])
            | (StageName::Mixed, [true, true])
            | (StageName::New, [false, true]) => self.verify(stage).await,
            _ => Err(StageError::Unverified("the plan's steps leave other versions".into())),
        }
    }

    /// Returns the nodes that run `version`, of one `role` unless that is empty.
    fn nodes_with(&self, version: NodeVersion, role: &str) -> Vec<String> {
        let is_wanted = |node: &&String| {
            let is_of_role = self.run.cluster.role_of(node).is_some_and(|it| it.name == role);
            self.versions.version_of(node) == version && (role.is_empty() || is_of_role)
        };
        self.nodes.iter().filter(is_wanted).cloned().collect()
    }

    async fn run_faults(&self) -> StageResult {
        self.record(&UpgradeEvent::FaultsBegan);
        let warm_up = Duration::from_millis(self.run.pool.plan.timing.warm_up_ms);
        self.run.run_schedule(self.load, Instant::now() - warm_up).await?;
        self.load.faults.heal_all().await?;
        self.load.faults.check_no_leftovers().await?;
        self.wait_for_recovery(&self.run.cluster.member_names(), "the faults").await
    }

    /// Waits until `nodes` are ready, and the store has acknowledged a write, after `event`.
    async fn wait_for_recovery(&self, nodes: &[String], event: &str) -> StageResult {
        let cluster = &self.run.cluster;
        for node in nodes {
            let ready = self.unless_crashed(cluster.wait_ready(
                node,
                ReadinessWaitReason::Restart,
                self.bound,
            ));
            if ready.await?.is_none() {
                return Err(StageError::Unverified(format!(
                    "{node} did not become ready after {event}"
                )));
            }
        }
        match self.wait_for_write(self.bound).await? {
            Some(_) => Ok(()),
            None => Err(StageError::Unverified(format!("no write was acknowledged after {event}"))),
        }
    }

    /// Returns how long it takes until a new write is acknowledged, if that is less than `limit`.
    async fn wait_for_write(&self, limit: Duration) -> StageResult<Option<Duration>> {
        let began = Instant::now();
        let needs = RecoveryNeeds::new(&self.load.activity).write_since(began);
        let waited = self.unless_crashed(needs.wait_until(began + limit)).await?;
        Ok(waited.ok().map(|()| began.elapsed()))
    }

    async fn unless_crashed<T>(&self, work: impl Future<Output = T>) -> StageResult<T> {
        let done = self.run.cluster.await_unless_node_crashes(Duration::ZERO, work).await;
        done.ok_or_else(|| StageError::Unverified("a node exited unexpectedly".into()))
    }

    /// Lets the store serve for `time`, and longer if it needs that for `n_writes`.
    async fn serve(&self, time: Duration, n_writes: u64) {
        let (began, wanted) =
            (Instant::now(), self.load.activity.n_acknowledged_writes() + n_writes);
        sleep(time).await;
        let lacks_writes =
            || self.has_client() && self.load.activity.n_acknowledged_writes() < wanted;
        wait_while(began + 2 * time.max(Duration::from_secs(2)), lacks_writes).await;
    }

    /// Pauses the load, reads everything, and returns what is wrong. After a loss the load stays paused,
    /// so that no later write can hide it.
    async fn take_checkpoint(&self) -> StageResult<Option<String>> {
        let pool = &self.run.pool;
        let load_pause = &self.load.activity.load_pause;
        let purpose = CheckpointPurpose::Stage { paused_ns: pool.clock.now_ns() };
        if timeout(self.bound + 2 * pool.operation_timeout(), load_pause.begin()).await.is_err() {
            return Ok(Some("the clients did not finish their requests".into()));
        }
        let keys = pool.history.written_keys().map(|it| it.clone()).unwrap_or_default();
        let reads = self.run.read_everything(purpose, &keys, ReadLimits::new(self.bound));
        let record =
            self.unless_crashed(Box::pin(reads)).await.inspect_err(|_| load_pause.end())??.record;
        if record.lost > 0 {
            pool.lossy_checkpoint_ns.get_or_init(|| record.began_ns);
            return Ok(Some(format!(
                "every node lacked acknowledged writes of {}",
                plural(record.lost, "key")
            )));
        }
        load_pause.end();
        // The next stop should hit a store that is busy with writes.
        sleep(RESUME_TIME).await;
        Ok((record.unread > 0).then(|| format!("{} of its reads got no result", record.unread)))
    }

    /// Lets the store serve, and reads everything that was written so far.
    async fn verify(&self, stage: &UpgradeStage) -> StageResult {
        let cluster = &self.run.cluster;
        let n_writes = if stage.name == StageName::Old { WRITES_FOR_SNAPSHOT } else { 0 };
        self.unless_crashed(self.serve(Duration::from_millis(stage.for_ms), n_writes)).await?;
        self.wait_for_recovery(&[], "its last step").await?;
        let failure = if self.has_client() {
            self.take_checkpoint().await?
        } else {
            let has_checked = self.unless_crashed(self.load.drivers.wait_for_check()).await?;
            (!has_checked).then(|| "no driver evaluated an `always` assertion in it".into())
        };
        let stopped = cluster.member_names().into_iter().find(|node| !cluster.is_running(node));
        let failure = stopped.map(|node| format!("{node} is not running")).or(failure);
        failure.map_or(Ok(()), |reason| Err(StageError::Unverified(reason)))
    }
}
