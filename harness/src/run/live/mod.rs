//! Runs a test against an existing cluster. Squall runs the clients and the cluster file's fault
//! commands and records the history. It starts no nodes, leaves the network alone and uses only its
//! own keys.
//!
//! The run is a separate worker process, so that faults are healed even if the user's process dies:
//! EOF on the worker's stdin triggers an orderly shutdown.

pub(crate) mod ledger;

use std::collections::BTreeMap;
use std::io::BufRead;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use squall_checker::check::fault_remarks::NOT_SERVING;
use squall_checker::history::mark::HarnessObservation;
use tokio::time::Instant;

use self::ledger::{FaultLedger, LockHolder, NodeLocks, RunLedger};
use super::client_pool::ClientPool;
use super::cluster::NodeCluster;
use super::drivers::RunDrivers;
use super::dropped_keys::DroppedKeyWatch;
use super::faults::FaultEngine;
use super::faults::activity::ClientActivity;
use super::faults::mechanism::commands::CommandInjector;
use super::faults::mechanism::host_inspection::{confirm_hosts_are_ready, report_stopped_store};
use super::faults::stages::{StageEvent, record_stage};
use super::final_reads::ReadRound;
use super::header::build_header;
use super::leader_watch::LeaderWatch;
use super::lifeline::{RunStopReason, StopSignal};
use super::min_evidence::RecoveryBaseline;
use super::record::{Recorder, RunClock};
use super::serving::ServiceWatch;
use crate::plan::{FINAL_PHASE, FaultInjection, RunPlan};
use crate::report::formatting::plural;
use crate::report::stdout;
use crate::results::RunDirectory;
use crate::systems::cluster_file::{ClusterFileSettings, CustomFaultRunner, CustomFaultStep};
use crate::systems::{Member, SideEffect, System, SystemPlan};

/// Timeout for the nodes to become ready at the start of the run.
const INITIAL_READY_TIMEOUT: Duration = Duration::from_secs(10);

const READY_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How often the host of a node that is not ready is asked whether its store runs.
const HOST_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the plan in `run_dir` (`squall __live`). The process must still be single-threaded.
///
/// # Errors
/// If the harness fails. The history recorded so far is kept.
pub(crate) fn run_worker(run_dir: &Path, allowed: &[SideEffect]) -> Result<i32> {
    let run_dir = RunDirectory::from_path(run_dir);
    let plan = super::read_plan(&run_dir)?;
    crate::log::to_file(&run_dir.log())?;
    let _claim = NodeLocks::acquire(
        &existing_cluster_settings(&plan.system)?.cluster.nodes,
        LockHolder::Worker,
    )?;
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
    let _claim = NodeLocks::acquire(nodes, LockHolder::Worker)?;
    let ledger = FaultLedger::open(nodes)?;
    let Some(unhealed) = ledger.unhealed_faults() else { return Ok(0) };
    let settings = existing_cluster_settings(&unhealed.system)?;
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
            ledger.record_healed(fault)?;
        }
        Ok(0)
    })
}

/// Describes a fault by its name and the address of its target node.
pub(crate) fn describe_fault(
    settings: &ClusterFileSettings,
    (name, node): &(String, String),
) -> String {
    let node_number = node.strip_prefix('n').and_then(|number| number.parse::<usize>().ok());
    let address = node_number.and_then(|number| settings.cluster.nodes.get(number.checked_sub(1)?));
    address.map_or_else(|| format!("`{name}`"), |address| format!("`{name}` on {address}"))
}

/// Returns the cluster file settings of a plan that targets an existing cluster.
///
/// # Errors
/// If the plan targets any other kind of system.
pub(crate) fn existing_cluster_settings(system: &SystemPlan) -> Result<&ClusterFileSettings> {
    match system {
        SystemPlan::ClusterFile(settings) if settings.cluster.describes_existing_cluster() => {
            Ok(settings)
        }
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
    let ledger = Arc::new(RunLedger {
        ledger: FaultLedger::open(&settings.cluster.nodes)?,
        run_dir: run_dir.root().to_owned(),
        system: plan.system.clone(),
    });
    let cluster =
        NodeCluster::from_existing(Arc::clone(&system), members.clone(), recorder.handle())?;
    cluster.set_roles(plan.system.roles());
    let pool = ClientPool::start(plan, &recorder, (stop_signal, None))?;
    let run = LiveRun { pool, system, members, cluster, runner: Arc::new(own), ledger };
    let ended = run.run_phases(&run_dir).await;
    run.pool.stall.stop();
    super::close_history(recorder, ended, &run_dir).await
}

/// A test run against an existing cluster.
struct LiveRun {
    pool: ClientPool,
    system: Arc<dyn System>,
    members: Vec<Member>,
    cluster: Arc<NodeCluster>,
    runner: Arc<CustomFaultRunner>,
    ledger: Arc<RunLedger>,
}

impl LiveRun {
    /// Runs all phases, or returns why the run stopped early. Either way, tries to heal every
    /// fault.
    async fn run_phases(&self, run_dir: &RunDirectory) -> Result<(), RunStopReason> {
        self.pool
            .await_unless_run_stops(self.wait_until_ready("start", INITIAL_READY_TIMEOUT))
            .await?
            .map_err(RunStopReason::HarnessError)?;
        let names = self.cluster.member_names();
        let hosts = confirm_hosts_are_ready(&self.runner, &self.pool.plan, (&names, true));
        let no_fault = |why| RunStopReason::HarnessError(format!("no fault was injected: {why}"));
        self.pool.await_unless_run_stops(hosts).await?.map_err(no_fault)?;
        let (nodes, n_clients) =
            ((&self.system, &*self.members), self.pool.plan.workload.clients());
        let begun = self.pool.set_up_workloads(nodes, n_clients, run_dir);
        self.pool.await_unless_run_stops(begun).await??;

        let timing = self.pool.plan.timing;
        let activity = ClientActivity::new(self.pool.plan.workload.clients());
        let nodes: Arc<[Member]> = self.members.clone().into();
        let ClientPool { plan, history, .. } = &self.pool;
        let cluster = Arc::clone(&self.cluster);
        let is_running = move |node: &str| cluster.is_running(node);
        let leaders = LeaderWatch::start(plan, &self.system, &nodes, is_running, history);
        let dropped_keys = DroppedKeyWatch::start(&self.pool, &self.system, &nodes).await;
        self.pool.read_opening_balances((&self.system, &nodes)).await?;
        let load = self.pool.start_clients((&self.system, &nodes), nodes.len(), &activity);
        let service = ServiceWatch::start(&self.pool, (&self.system, &nodes), &activity);
        let drivers = RunDrivers::new(&self.pool, (&*self.system, &nodes), run_dir)?.start()?;
        let (runner, ledger) = (Some(Arc::clone(&self.runner)), Some(Arc::clone(&self.ledger)));
        let (commands, history) = (CommandInjector { runner, ledger }, history.clone());
        let faults = FaultEngine::new(
            &self.cluster,
            None,
            history,
            &activity,
            Arc::default(),
            plan,
            commands,
        );
        let progress =
            self.pool.show_progress(load.began, &activity, faults.active_fault_counter());
        let fault_phase = async {
            let began = self.pool.warm_up(load.began, &activity, (&service, &drivers)).await?;
            self.inject_and_heal(&faults, began, (&activity, &|| load.stop())).await.map(|()| began)
        };
        let recovered = match fault_phase.await {
            Ok(began) => self.run_recovery_phase(began, &activity, (&service, &drivers)).await,
            Err(stop) => Err(stop),
        };
        self.pool.record_unfinished_script(&activity);
        load.stop();
        drop(leaders);
        drivers.stop().await;
        let written = self.pool.join_load(load).await;
        let finished = match recovered {
            Ok(()) => {
                let bound = Duration::from_millis(timing.recovery_bound_ms);
                let nodes = (&self.system, self.members.clone());
                self.pool.enter_phase(FINAL_PHASE);
                let (keys, round) = ((&written, &*run_dir.history()), ReadRound::new(bound));
                self.pool.run_final_reads(nodes, keys, round).await.map(drop)
            }
            stopped => stopped,
        };
        dropped_keys.finish().await;
        let finished = match finished {
            Ok(()) => drivers.run_final_commands().await,
            stopped => stopped,
        };
        progress.abort();
        finished.and(self.pool.switch.reason().map_or(Ok(()), Err))
    }

    /// Runs the fault phase, and then heals all faults, even if the run is stopped.
    async fn inject_and_heal(
        &self,
        faults: &Arc<FaultEngine>,
        began: Instant,
        (activity, stop_load): (&ClientActivity, &dyn Fn()),
    ) -> Result<(), RunStopReason> {
        let ClientPool { plan, history, .. } = &self.pool;
        let end = began + Duration::from_millis(plan.timing.warm_up_ms + plan.timing.storm_ms);
        let injected = self.pool.await_unless_run_stops(async {
            if plan.system.has_client() && activity.n_succeeded() == 0 {
                for FaultInjection { id, fault, .. } in &plan.schedule {
                    record_stage(
                        history,
                        *id,
                        fault.kind(),
                        StageEvent::Skipped(NOT_SERVING.into()),
                    );
                }
            } else {
                faults.run_schedule(plan, began, end).await?;
            }
            tokio::time::sleep_until(end).await;
            anyhow::Ok(())
        });
        // The heal waits for a `start` command that is still running.
        let injected = injected.await.inspect_err(|_| stop_load());
        let healed = faults.heal_all().await.and(faults.check_no_leftovers().await);
        if let Err(error) = &healed {
            // The user must learn of this even if the run was interrupted.
            stdout::print_note(&format!("warning: {error:#}; repair the node by hand"));
        }
        self.runner.wait_until_idle().await;
        Ok(injected?.and(healed)?)
    }

    /// Polls each node until it is ready or `timeout` expires, and records the result.
    async fn wait_until_ready(&self, phase: &str, timeout: Duration) -> Result<(), String> {
        let (mut result, began) = (Ok(()), Instant::now());
        for (member, address) in self.members.iter().zip(&self.settings().cluster.nodes) {
            let (mut host_message, mut asked_at) = (None, Instant::now());
            let reason = loop {
                let why = match self.system.status(member).await {
                    Ok(status) if status.ready => break None,
                    Ok(status) => status.said,
                    Err(error) => format!("{error:#}"),
                };
                if began.elapsed() > timeout {
                    break Some(why);
                }
                if host_message.is_none() && asked_at.elapsed() > HOST_POLL_INTERVAL {
                    host_message = report_stopped_store(&self.runner, &member.id).await;
                    asked_at = Instant::now();
                }
                tokio::time::sleep(READY_POLL_INTERVAL).await;
            };
            let no_log = || "Squall cannot read the log of a running cluster".to_owned();
            let log_tail =
                Vec::from_iter(reason.is_some().then(|| host_message.unwrap_or_else(no_log)));
            let reason = reason.map(|why| {
                format!(
                    "node {address} does not respond ({why}); start it, or remove it from `nodes`"
                )
            });
            if let Some(why) = &reason {
                result = result.and(Err(why.clone()));
            }
            self.pool.history.record_finding(HarnessObservation::Ready {
                node: member.id.clone(),
                at: phase.to_owned(),
                ok: reason.is_none(),
                after_ms: u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX),
                reason,
                log_tail,
            });
        }
        result
    }

    fn settings(&self) -> &ClusterFileSettings {
        existing_cluster_settings(&self.pool.plan.system)
            .expect("a live run has the settings of an existing cluster")
    }

    /// Runs the recovery phase: the workload continues while waiting for all nodes to be ready.
    async fn run_recovery_phase(
        &self,
        began: Instant,
        activity: &ClientActivity,
        (service, drivers): (&ServiceWatch, &RunDrivers<'_>),
    ) -> Result<(), RunStopReason> {
        self.pool.enter_phase("recovery");
        let all_serve = service.start_recovery(&|_| true);
        let (recovery, drivers_report) =
            (RecoveryBaseline::now(activity), drivers.start_recovery());
        let timing = self.pool.plan.timing;
        // A node that does not become ready is recorded as a finding for the checker.
        let bound = Duration::from_millis(timing.recovery_bound_ms);
        let _ = self.pool.await_unless_run_stops(self.wait_until_ready("recovery", bound)).await?;
        // The commands of the faults may have taken longer than planned.
        let earliest_end = recovery.began + Duration::from_millis(timing.recovery_ms / 2);
        let end = earliest_end.max(began + Duration::from_millis(timing.total_ms()));
        self.pool.await_unless_run_stops(tokio::time::sleep_until(end)).await?;
        self.pool.await_unless_run_stops(all_serve).await?;
        self.pool.await_unless_run_stops(drivers_report).await?;
        self.pool
            .await_unless_run_stops(recovery.wait_for_enough_operations(&self.pool.plan, activity))
            .await
    }
}
