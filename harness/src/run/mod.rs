//! Executes one run inside its sandbox: start the cluster, warm up, inject faults, recover, do the
//! final reads, and stop.
//!
//! Everything that affects the verdict is recorded in the history. The verdict is not decided here:
//! the parent process checks the history afterwards, with the same code as `squall check`.

mod active_load;
mod after_final_reads;
mod aimed;
mod alarm;
mod assertions;
mod binding;
mod checkpoint;
pub(crate) mod client_check;
pub(crate) mod client_pool;
pub(crate) mod client_thread;
pub(crate) mod clients;
mod clock_watch;
pub(crate) mod clocks;
pub(crate) mod cluster;
pub(crate) mod crashes;
mod drivers;
mod dropped_keys;
pub(crate) mod exact;
pub(crate) mod faults;
mod feeds;
pub(crate) mod final_reads;
pub(crate) mod freeze;
mod header;
mod health;
mod leader_watch;
mod lifeline;
pub(crate) mod live;
mod load_pause;
mod localhost_ports;
mod metrics;
mod online;
mod padding;
pub(crate) mod peer_trial;
mod phases;
pub(crate) mod record;
mod recovery;
mod relay_watch;
pub(crate) mod scenario;
mod services;
mod serving;
pub(crate) mod sim;
pub(crate) mod stall;
mod start_up;
mod stray_writes;
mod trace_watch;
mod upgrade;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use squall_checker::history::mark::{EndReason, HarnessEvent};
use tokio::sync::watch;
use tracing::info;

use self::alarm::ViolationAlarm;
use self::client_pool::ClientPool;
use self::header::build_header;
use self::lifeline::{RunStopReason, StopSignal};
use self::online::{CheckedWorkloads, OnlineCheck};
use self::phases::{ClusterRun, ClusterSite};
use self::record::{Recorder, RunClock};
use self::relay_watch::RelayWatch;
use self::services::RunVolumes;
use self::start_up::StartedCluster;
use self::trace_watch::RaftTraceMonitor;
use crate::host::sandbox::disks::NodeDisks;
use crate::host::sandbox::enter::{self, SandboxArgs};
use crate::host::sandbox::exposed::paths_to_expose;
use crate::host::sandbox::groups::HostResources;
use crate::host::sandbox::{SandboxNetwork, relay, runtime_dir, unconfined};
use crate::plan::RunPlan;
use crate::plan::options::plan::peer_trial::TRIAL_VARIABLE;
use crate::plan::upgrade::versions::RollingUpgrade;
use crate::results::{RunDirectory, versioned_json};
use crate::run::clocks::NodeClocks;
use crate::run::cluster::NodeCluster;
use crate::run::faults::network::RunNetwork;
use crate::run::faults::triggers::watcher::{self, TriggerWatcher};
use crate::run::faults::triggers::{held_fsync, held_packet};
use crate::stores::System;
use crate::stores::program::{PROGRAM_FORMAT, TestedProgram};
use crate::support::codec;
use crate::support::tasks;

/// Interval between checks of the free disk space.
const DISK_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Executes the test plan stored in `run_dir`. This is the entry point of `squall __inside`, which
/// runs as pid 1 of a new sandbox.
///
/// If `args.hold_ms` is set, the run stops at the first violation and keeps the nodes frozen for
/// that long.
///
/// # Errors
/// If the harness itself fails. The history recorded until then is kept.
pub(crate) fn run_in_sandbox(run_dir: &Path, args: &SandboxArgs) -> Result<i32> {
    let provided = args.provided.as_deref().map(codec::from_json::<HostResources>).transpose();
    let provided =
        provided.context("cannot read the settings passed to the sandbox")?.unwrap_or_default();
    let run_dir = RunDirectory::from_path(run_dir);
    let mut plan = read_plan(&run_dir)?;
    plan.kill_where_power_is_unsupported(&provided.left_out);
    plan.remove_unavailable_faults(&provided.left_out);
    let program = read_tested_program_info(&run_dir)?;
    let system: Arc<dyn System> = plan.open_system_with_program(program.as_ref())?.into();
    let mut binaries = system.binaries();
    if let Some(upgrade) = RollingUpgrade::from_run_dir(&run_dir)? {
        binaries.extend(upgrade.initial_node_versions(&plan)?.old.binaries());
    }
    if !runtime_dir::is_in_unconfined_run() {
        enter::init_sandbox(run_dir.root(), &paths_to_expose(binaries), &provided.cgroup_dirs())
            .context("cannot isolate the sandbox's file system")?;
    }
    crate::support::log::to_file(&run_dir.log())?;
    let volumes = match RunVolumes::create(&plan, &run_dir) {
        Ok(volumes) => volumes,
        Err(error) => {
            enter::report_fatal_error(&format!("{error:#}"));
            return Ok(crate::support::exit::HARNESS_ERROR.into());
        }
    };
    let star = build_network(&plan).context("cannot set up the sandbox's network")?;
    // From here on the process is multi-threaded. This thread and all that it starts are in the
    // clients' network namespace.
    services::define_names(&star, &plan.system)?;
    localhost_ports::forward(&star, &plan)?;
    let switch = StopSignal::new();
    lifeline::listen_to_parent(switch.clone())
        .context("cannot listen for messages from the parent process")?;
    let network = Arc::new(RunNetwork::open(&star, &run_dir, &plan, &provided)?);
    let disks = match &provided.no_disks {
        None => open_disks(&plan, &run_dir)?,
        Some(_) => None,
    };
    let runtime = build_runtime()?;
    let done = runtime.block_on(execute_and_record(
        plan,
        system,
        (star, volumes),
        network,
        run_dir,
        switch,
        (provided, disks, args.hold_ms, args.examine),
    ));
    // Any tasks still pending can die with the process: everything that matters has been awaited.
    runtime.shutdown_background();
    if let Err(error) = &done {
        enter::report_fatal_error(&format!("{error:#}"));
    }
    done.map(|()| 0)
}

fn build_network(plan: &RunPlan) -> Result<SandboxNetwork> {
    if runtime_dir::is_in_unconfined_run() {
        return unconfined::network::start(plan.relay_config());
    }
    SandboxNetwork::build(
        (&plan.node_names(), &services::service_endpoints(&plan.system.services())),
        plan.network_kind(),
        plan.topology.as_ref(),
        plan.overlay,
    )
}

/// Reads the plan that this process executes, and its secrets.
fn read_plan(run_dir: &RunDirectory) -> Result<RunPlan> {
    let text = codec::read_file(run_dir.plan()).context("cannot read the plan")?;
    let plan =
        RunPlan::from_json(&text).map_err(|error| anyhow!("cannot read the plan: {error}"))?;
    plan.system.install_secrets().map(|()| plan)
}

fn build_runtime() -> Result<tokio::runtime::Runtime> {
    let builder = &mut tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(2).enable_all().build().context("cannot start the async runtime")
}

/// Reads from `run_dir` which binary the user chose to test; `None` if the user chose none.
fn read_tested_program_info(run_dir: &RunDirectory) -> Result<Option<TestedProgram>> {
    versioned_json::read(&run_dir.program_info_file(), PROGRAM_FORMAT)
        .context("cannot read the name of the program")
}

/// Executes the run and records its history, including why it ended, whatever the outcome.
async fn execute_and_record(
    plan: RunPlan,
    system: Arc<dyn System>,
    (sandbox_network, volumes): (SandboxNetwork, RunVolumes),
    network: Arc<RunNetwork>,
    run_dir: RunDirectory,
    stop_signal: StopSignal,
    (host_resources, disks, freeze_ms, is_self_test): (
        HostResources,
        Option<NodeDisks>,
        Option<u64>,
        bool,
    ),
) -> Result<()> {
    let clock = RunClock::start();
    let described = header::describe_system(&plan, system.as_ref(), &network);
    let header = build_header(&plan, (described, &*system), &run_dir, &host_resources.left_out);
    let (recorder, tapped) = match freeze_ms {
        // The online checker supports only single-valued registers and transactions.
        Some(_) if !plan.system.spec().has_multi_value_reads && plan.system.has_client() => {
            let (tap, tapped) = record::tap();
            let recorder = Recorder::create_tapped(&run_dir.history(), &header, clock.clone(), tap);
            (recorder, Some(tapped))
        }
        _ => (Recorder::create(&run_dir.history(), &header, clock.clone()), None),
    };
    let recorder = recorder.context("cannot create the history file")?;
    let history = recorder.handle();
    if plan.pcap {
        network.start_capture(&run_dir, &clock)?;
    }
    let online = tapped
        .map(|tapped| {
            let lanes = CheckedWorkloads::from_plan(&plan, header::total_client_count(&plan));
            OnlineCheck::start(tapped, lanes, history.clone(), stop_signal.clone())
        })
        .transpose()
        .context("cannot start the online checker")?;
    let traces = trace_paths_for_online_check(&plan, &run_dir).filter(|_| freeze_ms.is_some());
    let trace_watch = traces
        .map(|traces| RaftTraceMonitor::start(traces, history.clone(), stop_signal.clone()))
        .transpose()
        .context("cannot start the online checker for node traces")?;
    stop_run_on_full_disk(&run_dir, stop_signal.clone());
    let clocks = plan.has_clock_faults().then(|| NodeClocks::create(&plan.node_names(), plan.seed));
    let clocks = clocks.transpose().context("cannot set up adjustable clocks for the nodes")?;
    // If there is no fault disk to hold an fsync, the built-in nodes wait at a gate just before it.
    let gate = (plan.needs_gates() || (plan.has_fsync_triggers() && disks.is_none()))
        .then_some(watcher::GATE_SOCKET);
    let cluster = NodeCluster::new(
        system,
        (&sandbox_network, plan.system.nodes() as usize),
        &run_dir,
        (&host_resources.groups, disks, gate),
        clocks,
        history.clone(),
        clock.clone(),
    )?;
    let alarm = freeze_ms.map(|_| ViolationAlarm { history, stop_signal: stop_signal.clone() });
    configure_cluster(&cluster, &plan, &run_dir, alarm.clone())?;
    let events = install_triggers(&plan, &cluster, &network, gate.is_some())?;
    stop_run_on_failure(
        cluster.subscribe_to_harness_failure(),
        stop_signal.clone(),
        RunStopReason::HarnessError,
    );
    let pool = ClientPool::start(plan, &recorder, (stop_signal, alarm))?;
    if pool.plan.system.spec().may_send_assertions {
        cluster.collect_assertions(&pool.assertions, pool.plan.seed)?;
    }
    let started = StartedCluster {
        network,
        events,
        freeze_duration: freeze_ms.map(Duration::from_millis),
        self_test_only: is_self_test,
        file_baseline: OnceLock::new(),
        volumes,
    };

    let run = ClusterRun {
        pool,
        cluster,
        dir: run_dir.clone(),
        site: ClusterSite::Started(Box::new(started)),
    };
    let ended = run_and_stop(run).await;
    if let Some(online) = online {
        online.finish();
    }
    if let Some(trace_watch) = trace_watch {
        trace_watch.stop();
    }
    close_history(recorder, ended, &run_dir).await
}

/// Gives the cluster its roles, the versions of an upgrade, and the rules for its logs.
fn configure_cluster(
    cluster: &NodeCluster,
    plan: &RunPlan,
    run_dir: &RunDirectory,
    alarm: Option<ViolationAlarm>,
) -> Result<()> {
    cluster.set_roles(plan.system.roles());
    cluster.set_services(plan.system.services());
    let setup = plan.system.node_setup();
    cluster.localhost_ports.get_or_init(|| setup.localhost_ports);
    if setup.has_joiners {
        cluster.has_joiners.get_or_init(|| ());
    }
    if let Some(upgrade) = RollingUpgrade::from_run_dir(run_dir)? {
        cluster.set_versions(upgrade.initial_node_versions(plan)?);
    }
    if let Some(log) = &setup.log {
        let rules = log
            .compile_rules()
            .map_err(|why| anyhow!(why))
            .context("cannot read the `[log]` table of the cluster file")?;
        cluster.scan_logs(rules, !setup.has_setup_command, alarm);
    }
    Ok(())
}

/// Watches for the events that trigger the plan's faults.
fn install_triggers(
    plan: &RunPlan,
    cluster: &NodeCluster,
    network: &Arc<RunNetwork>,
    has_gate: bool,
) -> Result<Arc<TriggerWatcher>> {
    let events = Arc::new(TriggerWatcher::default());
    if has_gate {
        for member in cluster.nodes() {
            watcher::listen_for_trace_events(&member.id, cluster.node_dir(&member.id), &events)?;
        }
    }
    if plan.has_fsync_triggers() {
        for member in cluster.nodes() {
            if let Some(disk) = cluster.disk(&member.id) {
                held_fsync::install_disk_hook(&member.id, disk, &events, plan.has_crash_points());
            }
        }
    }
    if plan.has_packet_triggers() {
        held_packet::install_packet_hook(network, &events)
            .context("cannot set up the triggers that inject a fault when a node sends a packet")?;
    }
    Ok(events)
}

/// Runs the phases, unless the cluster is started only to examine it.
async fn run_task(run: &ClusterRun) -> Result<(), RunStopReason> {
    if std::env::var_os(TRIAL_VARIABLE).is_some() {
        return run.pool.await_unless_run_stops(run.run_peer_trial()).await?;
    }
    if run.is_self_test() && run.pool.plan.system.has_client() {
        return run.pool.await_unless_run_stops(run.test_client_alone()).await?;
    }
    Box::pin(run.run_phases()).await?;
    // Drivers are tested by running them.
    if run.is_self_test() {
        return run.pool.await_unless_run_stops(run.run_client_self_test()).await?;
    }
    Ok(())
}

/// Runs the phases, and then stops the nodes and everything that observes them.
async fn run_and_stop(run: ClusterRun) -> Result<(), RunStopReason> {
    let ClientPool { history, switch, .. } = &run.pool;
    let n_nodes = run.cluster.members().len();
    let watch =
        relay().map(|relay| RelayWatch::start(relay, history.clone(), switch.clone(), n_nodes));
    let ended = run_task(&run).await;
    run.cluster.stop_all().await;
    if let Some(watch) = watch {
        watch.finish().await;
    }
    if let ClusterSite::Started(started) = run.site {
        if let Some(Some(before)) = started.file_baseline.into_inner() {
            before.record_changes(history).await;
        }
        started.volumes.remove_unchanged();
        if let Err(error) = started.network.stop_capture() {
            tracing::warn!(%error, "some packets were not captured");
        }
    }
    run.pool.stall.stop();
    // Best effort: the nodes' data directories have the same contents, so a leftover is only a
    // duplicate.
    let _ = std::fs::remove_dir_all(run.dir.disks_dir());
    ended
}

/// Records why the run ended, and closes its history.
async fn close_history(
    recorder: Recorder,
    ended: Result<(), RunStopReason>,
    run_dir: &RunDirectory,
) -> Result<()> {
    if ended == Err(RunStopReason::DiskFull)
        || (ended.is_err() && cluster::is_disk_full(run_dir.root()))
    {
        recorder.handle().record(HarnessEvent::ResultsDiskFull);
    }
    let (reason, detail) = match ended {
        Ok(()) => (EndReason::Complete, None),
        Err(RunStopReason::Interrupted) => (EndReason::Interrupted, None),
        Err(RunStopReason::Violation(what)) => (EndReason::Violation, Some(what)),
        Err(RunStopReason::RecordingFailed(why)) => {
            (EndReason::HarnessError, Some(format!("cannot write the history file: {why}")))
        }
        Err(RunStopReason::DiskFull) => {
            let why =
                "cannot write the history file: the disk that holds the run directory is full";
            (EndReason::HarnessError, Some(why.into()))
        }
        Err(RunStopReason::HarnessError(why)) => (EndReason::HarnessError, Some(why)),
    };
    recorder.handle().record_response_forms();
    info!(?reason, ?detail, "end");
    recorder.handle().record(HarnessEvent::End { reason, detail });
    let recorded = tasks::run_blocking(move || recorder.close())
        .await
        .context("cannot close the history file")?;
    recorded.map(drop).context("cannot write the history file")
}

/// Returns each node's trace path, if the system has trace rules that can be checked online.
fn trace_paths_for_online_check(
    plan: &RunPlan,
    run_dir: &RunDirectory,
) -> Option<BTreeMap<String, PathBuf>> {
    let trace = |node: String| {
        let path = run_dir.node(&node).trace();
        (node, path)
    };
    let is_raft = plan.system.spec().has_raft_traces();
    is_raft.then(|| plan.node_names().into_iter().map(trace).collect())
}

/// Opens the nodes' fault-injecting disks, if any fault in the plan needs them.
fn open_disks(plan: &RunPlan, run_dir: &RunDirectory) -> Result<Option<NodeDisks>> {
    if !plan.needs_disks() {
        return Ok(None);
    }
    let nodes: Vec<_> = plan
        .node_names()
        .into_iter()
        .map(|node| (node.clone(), run_dir.disk_dir(&node), run_dir.node(&node).data()))
        .collect();
    let disks = NodeDisks::open(&nodes, Path::new("/run"), plan.disk_rules)
        .context("cannot open the nodes' disks")?;
    Ok(Some(disks))
}

/// Stops the run as soon as `failure` reports that a part of the harness has failed.
fn stop_run_on_failure(
    mut failure: watch::Receiver<Option<String>>,
    stop_signal: StopSignal,
    to_stop_reason: fn(String) -> RunStopReason,
) {
    tasks::spawn(async move {
        if let Ok(reason) = failure.wait_for(Option::is_some).await {
            stop_signal.stop(to_stop_reason(reason.clone().unwrap_or_default()));
        }
    });
}

/// Stops the run when the disk is nearly full, before nodes fail or the history cannot be finished.
fn stop_run_on_full_disk(run_dir: &RunDirectory, stop_signal: StopSignal) {
    let root = run_dir.root().to_owned();
    tasks::spawn(async move {
        while !crate::run::cluster::is_disk_full(&root) {
            tokio::time::sleep(DISK_POLL_INTERVAL).await;
        }
        stop_signal.stop(RunStopReason::DiskFull);
    });
}
