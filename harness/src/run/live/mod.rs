//! Runs a test against an existing cluster. Squall runs the clients and the cluster file's fault
//! commands and records the history. It starts no nodes, leaves the network alone and uses only its
//! own keys.
//!
//! The run is a separate worker process, so that faults are healed even if the user's process dies:
//! EOF on the worker's stdin triggers an orderly shutdown.

pub(crate) mod fault_journal;
pub(crate) mod servers;

use std::collections::BTreeMap;
use std::io::BufRead;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use squall_checker::history::fault_remarks::NOT_SERVING;
use squall_checker::history::mark::{HarnessEvent, ReadinessWaitReason};
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::fault_journal::{FaultJournal, FaultJournalWriter};
use self::servers::{LockHolder, NodeLocks};
use super::client_pool::ClientPool;
use super::cluster::NodeCluster;
use super::drivers::RunDrivers;
use super::faults::FaultEngine;
use super::faults::mechanism::host_inspection::{confirm_hosts_are_ready, report_stopped_store};
use super::faults::stages::{StageEvent, record_stage};
use super::header::build_header;
use super::lifeline::{RunStopReason, StopSignal};
use super::phases::{ClusterRun, ClusterSite};
use super::record::{Recorder, RunClock};
use crate::plan::{FaultInjection, RunPlan};
use crate::results::RunDirectory;
use crate::stores::cluster_file::{ClusterFileSettings, CustomFaultRunner, CustomFaultStep};
use crate::stores::{SideEffect, System, SystemPlan};
use crate::support::console::formatting::plural;
use crate::support::console::stdout;

/// Timeout for the nodes to become ready at the start of the run.
const INITIAL_READY_TIMEOUT: Duration = Duration::from_secs(10);

/// How often the host of a node that is not ready is asked whether its store runs.
const HOST_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the plan in `run_dir` (`squall __live`). The process must still be single-threaded.
///
/// # Errors
/// If the harness fails. The history recorded so far is kept.
pub(crate) fn run_worker(run_dir: &Path, allowed: &[SideEffect]) -> Result<i32> {
    let run_dir = RunDirectory::from_path(run_dir);
    let plan = super::read_plan(&run_dir)?;
    crate::support::log::to_file(&run_dir.log())?;
    let _claim =
        NodeLocks::acquire(&existing_cluster_settings(&plan.system)?.cluster, LockHolder::Worker)?;
    let stop_signal = StopSignal::new();
    watch_stdin_for_stop(stop_signal.clone())
        .context("cannot listen for messages from the parent process")?;
    let runtime = super::build_runtime()?;
    runtime.block_on(run_and_record((plan, allowed), run_dir, stop_signal))?;
    runtime.shutdown_background();
    Ok(0)
}

/// Checks the hosts as before the first fault of `plan`, and returns the first problem.
///
/// # Errors
/// If the plan's nodes or commands cannot be resolved.
pub(crate) fn inspect_hosts(
    plan: &RunPlan,
    allowed: &[SideEffect],
    may_change: bool,
) -> Result<Result<(), String>> {
    let settings = existing_cluster_settings(&plan.system)?;
    plan.system.install_secrets()?;
    let members = settings.resolve_existing_cluster_nodes()?;
    let mut runner = settings.build_custom_fault_runner(&members, None, false)?;
    runner.allow(allowed);
    let (runner, names) = (Arc::new(runner), Vec::from_iter(members.into_iter().map(|it| it.id)));
    Ok(super::build_runtime()?.block_on(confirm_hosts_are_ready(
        &runner,
        plan,
        (&names, may_change),
    )))
}

/// Heals the faults that an earlier run left active (`squall __live --end`).
///
/// # Errors
/// If a fault cannot be healed; the error names the fault.
pub(crate) fn heal_faults_from_earlier_run(nodes: &[String]) -> Result<i32> {
    let journal = FaultJournal::open(nodes)?;
    let Some(unhealed) = journal.unhealed_faults() else { return Ok(0) };
    let settings = existing_cluster_settings(&unhealed.system)?;
    let _claim = NodeLocks::acquire(&settings.cluster, LockHolder::Worker)?;
    unhealed.system.install_secrets()?;
    let own = settings.build_custom_fault_runner(
        &settings.resolve_existing_cluster_nodes()?,
        None,
        false,
    )?;
    super::build_runtime()?.block_on(async {
        for fault in &unhealed.open {
            let (name, node) = fault;
            let proof = own.apply((name, node), CustomFaultStep::End).await;
            if !proof.ok {
                let message = proof.answered.map(|answered| answered.said).unwrap_or_default();
                bail!("the fault {} is still active: {message}", describe_fault(settings, fault));
            }
            journal.record_healed(fault)?;
        }
        Ok(0)
    })
}

/// Describes a fault by its name and the address of its target node.
pub(crate) fn describe_fault(
    settings: &ClusterFileSettings,
    (name, node): &(String, String),
) -> String {
    address_of(settings, node)
        .map_or_else(|| format!("`{name}`"), |address| format!("`{name}` on {address}"))
}

fn address_of<'a>(settings: &'a ClusterFileSettings, node: &str) -> Option<&'a String> {
    let number: usize = node.strip_prefix('n')?.parse().ok()?;
    settings.cluster.nodes.get(number.checked_sub(1)?)
}

/// Returns the cluster file settings of a plan that targets an existing cluster.
///
/// # Errors
/// If the plan targets any other kind of system.
pub(crate) fn existing_cluster_settings(system: &SystemPlan) -> Result<&ClusterFileSettings> {
    match system.file() {
        Some(settings) if settings.cluster.describes_existing_cluster() => Ok(settings),
        _ => bail!(
            "{} does not describe an existing cluster (one that Squall does not start itself)",
            system.name()
        ),
    }
}

/// Spawns a thread that stops the run in an orderly way when the parent process writes `stop` to
/// stdin or closes it.
fn watch_stdin_for_stop(stop_signal: StopSignal) -> std::io::Result<()> {
    std::thread::Builder::new().name("lifeline".into()).spawn(move || {
        for line in std::io::stdin().lock().lines().map_while(Result::ok) {
            if line == "stop" {
                break;
            }
        }
        stop_signal.interrupt();
    })?;
    Ok(())
}

async fn run_and_record(
    (plan, allowed): (RunPlan, &[SideEffect]),
    run_dir: RunDirectory,
    stop_signal: StopSignal,
) -> Result<()> {
    let settings = existing_cluster_settings(&plan.system)?;
    let members = settings.resolve_existing_cluster_nodes()?;
    let system: Arc<dyn System> = plan.open_system()?.into();
    let mut own =
        settings.build_custom_fault_runner(&members, None, plan.workload.sql_shape().is_some())?;
    own.allow(allowed);
    own.print_note = stdout::print_note;
    let clock = RunClock::start();
    let description = format!(
        "{}, {} of an existing cluster",
        system.describe(),
        plural(plan.system.nodes().into(), "node")
    );
    let header = build_header(&plan, (description, &*system), &run_dir, &BTreeMap::new());
    let recorder = Recorder::create(&run_dir.history(), &header, clock.clone());
    let recorder = recorder.context("cannot create the history file")?;
    let journal = Arc::new(FaultJournalWriter {
        journal: FaultJournal::open(&settings.cluster.nodes)?,
        run_dir: run_dir.root().to_owned(),
        system: plan.system.clone(),
    });
    let cluster = NodeCluster::from_existing(system, members, recorder.handle())?;
    cluster.set_roles(plan.system.roles());
    let pool = ClientPool::start(plan, &recorder, (stop_signal, None))?;
    let site = ClusterSite::Running(RunningCluster { runner: Arc::new(own), journal });
    let run = ClusterRun { pool, cluster, dir: run_dir.clone(), site };
    let ended = Box::pin(run.run_phases()).await;
    run.pool.stall.stop();
    super::close_history(recorder, ended, &run_dir).await
}

/// The state of a run against a cluster that is already running.
pub(super) struct RunningCluster {
    pub(super) runner: Arc<CustomFaultRunner>,
    pub(super) journal: Arc<FaultJournalWriter>,
}

impl RunningCluster {
    /// Heals all faults. Ctrl-C does not end this, because the hosts outlive the run.
    pub(super) async fn heal(&self, faults: &Arc<FaultEngine>) -> Result<()> {
        let healed = faults.heal_all().await.and(faults.check_no_leftovers().await);
        if let Err(error) = &healed {
            // The user must learn of this even if the run was interrupted.
            stdout::print_note(&format!("warning: {error:#}; repair the node by hand"));
        }
        self.runner.wait_until_idle().await;
        healed
    }
}

impl ClusterRun {
    /// Checks the nodes and their hosts, and prepares the store for the load.
    pub(super) async fn set_up_running_cluster(
        &self,
        hosts: &RunningCluster,
    ) -> Result<RunDrivers<'_>, RunStopReason> {
        let ClusterRun { pool, cluster, dir, .. } = self;
        let steps = async {
            let names = cluster.member_names();
            let checks = names.iter().map(|node| {
                self.wait_for_host(
                    hosts,
                    node.clone(),
                    ReadinessWaitReason::Start,
                    INITIAL_READY_TIMEOUT,
                )
            });
            let results = JoinSet::from_iter(checks).join_all().await;
            if let Some(why) = results.into_iter().filter_map(Result::err).min() {
                bail!(why);
            }
            if let Err(why) =
                confirm_hosts_are_ready(&hosts.runner, &pool.plan, (&names, true)).await
            {
                bail!("no fault was injected: {why}");
            }
            pool.set_up_workloads(
                (cluster.system(), cluster.members()),
                pool.plan.workload.clients(),
                dir,
            )
            .await?;
            self.open_drivers()
        };
        Ok(pool.await_unless_run_stops(steps).await??)
    }

    /// Skips all faults of a running cluster that has served no request.
    pub(super) fn spare_unhealthy_cluster(&self) {
        for FaultInjection { id, fault, .. } in &self.pool.plan.schedule {
            record_stage(
                &self.pool.history,
                *id,
                fault.kind(),
                StageEvent::Skipped(NOT_SERVING.into()),
            );
        }
    }

    /// Waits until `node` is ready after `event`, and records the result. What its host says about a
    /// stopped store takes the place of the node's log.
    pub(super) fn wait_for_host(
        &self,
        hosts: &RunningCluster,
        node: String,
        after: ReadinessWaitReason,
        timeout: Duration,
    ) -> impl Future<Output = Result<(), String>> + use<> {
        let cluster = Arc::clone(&self.cluster);
        let runner = Arc::clone(&hosts.runner);
        let history = self.pool.history.clone();
        let settings = existing_cluster_settings(&self.pool.plan.system).ok();
        let address = settings.and_then(|it| address_of(it, &node)).unwrap_or(&node).clone();
        async move {
            let began = Instant::now();
            let mut host_message = None;
            let ask_host = async {
                while host_message.is_none() {
                    tokio::time::sleep(HOST_POLL_INTERVAL).await;
                    host_message = report_stopped_store(&runner, &node).await;
                }
                std::future::pending().await
            };
            let status = tokio::select! {
                status = cluster.poll_until_ready(&node, timeout) => status,
                never = ask_host => never,
            };
            let reason = status.err().map(|why| {
                format!(
                    "node {address} does not respond ({why}); start it, or remove it from `nodes`"
                )
            });
            let log =
                host_message.unwrap_or("Squall cannot read the log of a running cluster".into());
            history.record(HarnessEvent::Ready {
                node,
                at: after,
                ok: reason.is_none(),
                after_ms: u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX),
                log_tail: if reason.is_some() { vec![log] } else { Vec::new() },
                reason: reason.clone(),
            });
            reason.map_or(Ok(()), Err)
        }
    }
}
