//! Executes one run inside its sandbox: start the cluster, warm up, inject faults, recover, do the
//! final reads, and stop.
//!
//! Everything that affects the verdict is recorded in the history. The verdict is not decided here:
//! the parent process checks the history afterwards, with the same code as `squall check`.

mod binding;
pub mod client_thread;
pub mod clients;
mod clock_watch;
pub mod clocks;
pub mod cluster;
mod crew;
mod enough;
pub(crate) mod examination;
pub(crate) mod faults;
mod feeds;
mod figures;
pub(crate) mod final_reads;
pub mod freeze;
mod header;
mod health;
mod leader_watch;
mod lifeline;
pub(crate) mod live;
mod online;
mod out_of_reach;
mod phases;
pub mod record;
pub mod stall;
mod trace_watch;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use squall_checker::history::mark::{EndReason, Finding};
use squall_checker::judge::OF_LOGS;
use tokio::sync::watch;
use tracing::info;

use self::client_thread::ClientThread;
use self::crew::Crew;
use self::header::header;
use self::lifeline::{Stop, StopSwitch};
use self::online::{Lanes, OnlineCheck};
use self::phases::Run;
use self::record::{Recorder, RecorderHandle, RunClock};
use self::stall::StallMeter;
use self::trace_watch::TraceWatch;
use crate::codec;
use crate::plan::Plan;
use crate::plan::upgrade::Upgrade;
use crate::results::{RunFolder, stored};
use crate::run::clocks::Clocks;
use crate::run::cluster::{Alarm, Cluster};
use crate::run::faults::network::Network;
use crate::run::faults::triggers::gate::{self, Watch};
use crate::run::faults::triggers::{held_fsync, held_packet};
use crate::sandbox::Star;
use crate::sandbox::disks::Disks;
use crate::sandbox::enter::{self, Orders};
use crate::sandbox::groups::Provided;
use crate::sandbox::shown::with_surroundings;
use crate::sandbox::user;
use crate::systems::program::{PROGRAM_FORMAT, Program};
use crate::systems::{System, SystemPlan};
use crate::tasks;

/// Interval between checks of the free disk space.
const DISK_PAUSE: Duration = Duration::from_millis(200);

/// Runs the plan in `run_dir` as pid 1 of a fresh sandbox (`squall __inside`). If `hold_ms` is set,
/// the run stops at the first violation and keeps the nodes frozen for that long.
///
/// # Errors
/// If the harness itself fails. The history recorded until then is kept.
pub fn inside(folder: &Path, orders: &Orders) -> Result<i32> {
    let provided = orders.provided.as_deref().map(codec::from_json::<Provided>).transpose();
    let provided =
        provided.context("cannot read the settings passed to the sandbox")?.unwrap_or_default();
    let folder = RunFolder::at(folder);
    let text = codec::read_file(folder.plan()).context("cannot read the plan")?;
    let mut plan =
        Plan::from_json(&text).map_err(|error| anyhow!(error)).context("cannot read the plan")?;
    plan.leave_out(&provided.left_out);
    let program = named_program(&folder)?;
    let system: Arc<dyn System> = plan.open_program(program.as_ref())?.into();
    let mut binaries = system.binaries();
    if let Some(upgrade) = Upgrade::in_folder(&folder)? {
        binaries.extend(upgrade.open(&plan)?.old.binaries());
    }
    enter::settle(folder.root(), &with_surroundings(binaries), &provided.folders())
        .context("cannot isolate the sandbox's file system")?;
    crate::log::to_file(&folder.log())?;
    let star =
        Star::build(&plan.node_names(), plan.network_kind(), plan.topology.as_ref(), plan.overlay)
            .context("cannot set up the sandbox's network")?;
    if plan.system.settings().is_described() {
        let hosts = star.nodes.iter().map(|node| (&*node.id, node.address));
        user::name_users_and_hosts(hosts)
            .context("cannot set up user and host names in the sandbox")?;
    }
    // From here on the process is multi-threaded. This thread and all that it starts are in the
    // clients' network namespace.
    let switch = StopSwitch::new();
    lifeline::listen(switch.clone())
        .context("cannot listen for messages from the parent process")?;
    let network = Arc::new(Network::open(&star, &folder, &plan, &provided)?);
    let disks = match &provided.no_disks {
        None => open_disks(&plan, &folder)?,
        Some(_) => None,
    };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .context("cannot start the async runtime")?;
    let done = runtime.block_on(record(
        plan,
        system,
        star,
        network,
        folder,
        switch,
        (provided, disks, orders.hold_ms, orders.examine),
    ));
    // Any tasks still pending can die with the process: everything that matters has been awaited.
    runtime.shutdown_background();
    if let Err(error) = &done {
        enter::say_last_words(&format!("{error:#}"));
    }
    done.map(|()| 0)
}

/// Reads the program under test that the user specified for this run, if any.
fn named_program(folder: &RunFolder) -> Result<Option<Program>> {
    stored::read(&folder.program(), PROGRAM_FORMAT).context("cannot read the name of the program")
}

/// Executes the run and records its history, including why it ended, whatever the outcome.
async fn record(
    plan: Plan,
    system: Arc<dyn System>,
    star: Star,
    network: Arc<Network>,
    folder: RunFolder,
    switch: StopSwitch,
    (provided, disks, hold_ms, examine): (Provided, Option<Disks>, Option<u64>, bool),
) -> Result<()> {
    let clock = RunClock::start();
    let described = header::describe(&plan, system.as_ref(), &network);
    let header = header(&plan, (described, system.traces()), &folder, &provided.left_out);
    let (recorder, tapped) = match hold_ms {
        // The online checker supports only single-valued registers and transactions.
        Some(_) if !plan.system.reads_are_sets() => {
            let (tap, tapped) = record::tap();
            let recorder = Recorder::create_tapped(&folder.history(), &header, clock.clone(), tap);
            (recorder, Some(tapped))
        }
        _ => (Recorder::create(&folder.history(), &header, clock.clone()), None),
    };
    let recorder = recorder.context("cannot create the history file")?;
    let history = recorder.handle();
    if plan.pcap {
        network.capture(&folder, &clock)?;
    }
    watch_for(recorder.failed(), switch.clone(), Stop::RecordingFailed);
    let online = tapped
        .map(|tapped| {
            let lanes = Lanes::of(&plan, header::seats(&plan));
            OnlineCheck::start(tapped, lanes, history.clone(), switch.clone())
        })
        .transpose()
        .context("cannot start the online checker")?;
    let traces = online_traces(&plan, &folder).filter(|_| hold_ms.is_some());
    let trace_watch = traces
        .map(|traces| TraceWatch::start(traces, history.clone(), switch.clone()))
        .transpose()
        .context("cannot start the online checker for node traces")?;
    watch_disk(&folder, switch.clone());
    let stall = StallMeter::start(history.clone())
        .context("cannot start the thread that detects stalls of the harness")?;
    let clocks = match plan.moves_clocks() {
        true => Some(
            Clocks::create(&plan.node_names(), plan.seed)
                .context("cannot set up adjustable clocks for the nodes")?,
        ),
        false => None,
    };
    // If there is no fault disk to hold an fsync, the built-in nodes wait at a gate just before it.
    let gate =
        (plan.needs_gates() || (plan.holds_fsyncs() && disks.is_none())).then_some(gate::GATE);
    let cluster = Cluster::new(
        system,
        (&star, plan.system.nodes() as usize),
        &folder,
        (&provided.groups, disks, gate),
        clocks,
        history.clone(),
        clock.clone(),
    )?;
    if let Some(upgrade) = Upgrade::in_folder(&folder)? {
        cluster.begin_with(upgrade.open(&plan)?);
    }
    if let SystemPlan::ClusterFile(settings) = &plan.system
        && let Some(log) = &settings.cluster.log
    {
        let rules = log
            .open()
            .map_err(|why| anyhow!(why))
            .context("cannot read the `[log]` table of the cluster file")?;
        let alarm = hold_ms.map(|_| alarm(history.clone(), switch.clone()));
        cluster.listen_for(rules, settings.cluster.setup.is_none(), alarm);
    }
    let events = Arc::new(Watch::default());
    if gate.is_some() {
        for member in cluster.nodes() {
            gate::open(&member.id, cluster.folder(&member.id), &events)?;
        }
    }
    if plan.holds_fsyncs() {
        for member in cluster.nodes() {
            if let Some(disk) = cluster.disk(&member.id) {
                held_fsync::watch(&member.id, disk, &events, plan.has_crash_points());
            }
        }
    }
    if plan.holds_packets() {
        held_packet::watch(&network, &events)
            .context("cannot set up the triggers that inject a fault when a node sends a packet")?;
    }
    watch_for(cluster.failure(), switch.clone(), Stop::HarnessError);
    let workload = plan
        .open_workload()
        .map_err(|error| anyhow!(error))
        .context("cannot set up the workload")?;
    let clients = ClientThread::start().context("cannot start the client thread")?;
    let crew = Crew {
        plan,
        workload,
        clients,
        history: history.clone(),
        clock,
        switch,
        stall,
        read_count: Arc::default(),
        left_out: OnceLock::new(),
    };
    let run = Run {
        crew,
        cluster,
        network,
        events,
        folder,
        hold: hold_ms.map(Duration::from_millis),
        examine,
        files_before: OnceLock::new(),
    };

    let ended = run.play().await;
    run.cluster.stop_all().await;
    if let Some(Some(before)) = run.files_before.into_inner() {
        before.record(&history).await;
    }
    if let Err(error) = run.network.stop_capture() {
        tracing::warn!(%error, "some packets were not captured");
    }
    run.crew.stall.stop();
    // Best effort: the nodes' data directories have the same contents, so a leftover is only a
    // duplicate.
    let _ = std::fs::remove_dir_all(run.folder.disks());
    let (reason, detail) = match ended {
        Ok(()) => (EndReason::Complete, None),
        Err(Stop::Interrupted) => (EndReason::Interrupted, None),
        Err(Stop::Violation(what)) => (EndReason::Violation, Some(what)),
        Err(Stop::RecordingFailed(why)) => {
            (EndReason::HarnessError, Some(format!("cannot write the history file: {why}")))
        }
        Err(Stop::HarnessError(why)) => (EndReason::HarnessError, Some(why)),
    };
    if let Some(online) = online {
        online.end();
    }
    if let Some(trace_watch) = trace_watch {
        trace_watch.end();
    }
    info!(?reason, ?detail, "end");
    history.finding(Finding::End { reason, detail });
    let recorded =
        tasks::blocking(move || recorder.close()).await.context("cannot close the history file")?;
    recorded.context("cannot write the history file")?;
    Ok(())
}

/// Returns a callback that records a violation and stops the run when a node logs a forbidden line.
fn alarm(history: RecorderHandle, switch: StopSwitch) -> Alarm {
    Box::new(move |what| {
        history.finding(Finding::Violation {
            key: None,
            operations: Vec::new(),
            completed_ns: history.clock().now_ns(),
            rule: Some(OF_LOGS.into()),
        });
        switch.stop(Stop::Violation(what.to_owned()));
    })
}

/// Returns each node's trace path, if the system has trace rules that can be checked online.
fn online_traces(plan: &Plan, folder: &RunFolder) -> Option<BTreeMap<String, PathBuf>> {
    let trace = |node: String| {
        let path = folder.node(&node).trace();
        (node, path)
    };
    let is_raft = matches!(plan.system, SystemPlan::Raft(_));
    is_raft.then(|| plan.node_names().into_iter().map(trace).collect())
}

/// Opens the nodes' fault-injecting disks, if any fault in the plan needs them.
fn open_disks(plan: &Plan, folder: &RunFolder) -> Result<Option<Disks>> {
    if !plan.needs_disks() {
        return Ok(None);
    }
    let nodes: Vec<_> = plan
        .node_names()
        .into_iter()
        .map(|node| (node.clone(), folder.disk(&node), folder.node(&node).data()))
        .collect();
    let disks = Disks::open(&nodes, Path::new("/run"), plan.disk_rules)
        .context("cannot open the nodes' disks")?;
    Ok(Some(disks))
}

/// Stops the run as soon as `failure` reports that a part of the harness has failed.
fn watch_for(
    mut failure: watch::Receiver<Option<String>>,
    switch: StopSwitch,
    stop: fn(String) -> Stop,
) {
    tasks::spawn(async move {
        if let Ok(reason) = failure.wait_for(Option::is_some).await {
            switch.stop(stop(reason.clone().unwrap_or_default()));
        }
    });
}

/// Stops the run when the disk is nearly full, before nodes fail or the history cannot be finished.
fn watch_disk(folder: &RunFolder, switch: StopSwitch) {
    let root = folder.root().to_owned();
    tasks::spawn(async move {
        while !crate::run::cluster::is_full(&root) {
            tokio::time::sleep(DISK_PAUSE).await;
        }
        switch.stop(Stop::RecordingFailed("the disk that holds the run directory is full".into()));
    });
}
