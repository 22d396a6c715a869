//! Runs a test against an existing cluster. Squall runs the clients and the cluster file's fault
//! commands and records the history. It starts no nodes, leaves the network alone and uses only its
//! own keys.
//!
//! The run is a separate worker process, so that faults are healed even if the user's process dies:
//! EOF on the worker's stdin triggers an orderly shutdown.

mod faults;
pub(crate) mod open;

use std::collections::BTreeMap;
use std::io::BufRead;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use squall_checker::history::mark::{EndReason, Finding};
use tokio::time::Instant;
use tracing::info;

use self::faults::Faults;
use self::open::{Claim, Holder, Ledger};
use super::client_thread::ClientThread;
use super::crew::Crew;
use super::enough::{self, Recovery};
use super::faults::activity::Activity;
use super::header::header;
use super::leader_watch::LeaderWatch;
use super::lifeline::{Stop, StopSwitch};
use super::record::{Recorder, RunClock};
use super::stall::StallMeter;
use super::watch_for;
use crate::codec;
use crate::plan::Plan;
use crate::results::RunFolder;
use crate::systems::cluster_file::{Settings, Step};
use crate::systems::{Member, System, SystemPlan};
use crate::tasks;

/// Timeout for the nodes to become ready at the start of the run.
const REACHED_WITHIN: Duration = Duration::from_secs(10);

const PAUSE: Duration = Duration::from_millis(200);

/// Runs the plan in `run_dir` (`squall __live`). The process must still be single-threaded.
///
/// # Errors
/// If the harness fails. The history recorded so far is kept.
pub(crate) fn inside(folder: &Path) -> Result<i32> {
    let folder = RunFolder::at(folder);
    let text = codec::read_file(folder.plan()).context("cannot read the plan")?;
    let plan =
        Plan::from_json(&text).map_err(|error| anyhow!(error)).context("cannot read the plan")?;
    crate::log::to_file(&folder.log())?;
    let _claim = Claim::of(&cluster_file(&plan.system)?.cluster.nodes, Holder::Worker)?;
    let switch = StopSwitch::new();
    listen(switch.clone()).context("cannot listen for messages from the parent process")?;
    let runtime = runtime()?;
    runtime.block_on(record(plan, folder, switch))?;
    runtime.shutdown_background();
    Ok(0)
}

/// Heals the faults that an earlier run left active (`squall __live --end`).
///
/// # Errors
/// If a fault cannot be healed; the error names the fault.
pub(crate) fn end_open(nodes: &[String]) -> Result<i32> {
    let _claim = Claim::of(nodes, Holder::Worker)?;
    let ledger = Ledger::of(nodes)?;
    let Some(left) = ledger.left() else { return Ok(0) };
    let settings = cluster_file(&left.system)?;
    let own = settings.own_faults(&settings.members_elsewhere()?, None)?;
    runtime()?.block_on(async {
        for fault in &left.open {
            let (name, node) = fault;
            let proof = own.tell((name, node), Step::End).await;
            if !proof.ok {
                let said = proof.answered.map(|answered| answered.said).unwrap_or_default();
                bail!("the fault {} is still active: {said}", described(settings, fault));
            }
            ledger.end(fault)?;
        }
        Ok(0)
    })
}

/// Describes a fault by its name and the address of its target node.
pub(crate) fn described(settings: &Settings, (name, node): &(String, String)) -> String {
    let place = node.strip_prefix('n').and_then(|number| number.parse::<usize>().ok());
    let said = place.and_then(|number| settings.cluster.nodes.get(number.checked_sub(1)?));
    said.map_or_else(|| format!("`{name}`"), |said| format!("`{name}` on {said}"))
}

/// Returns the cluster file settings of a plan that targets an existing cluster.
///
/// # Errors
/// If the plan targets any other kind of system.
pub(crate) fn cluster_file(system: &SystemPlan) -> Result<&Settings> {
    match system {
        SystemPlan::ClusterFile(settings) if settings.cluster.is_elsewhere() => Ok(settings),
        _ => bail!(
            "{} does not describe an existing cluster (one that Squall does not start itself)",
            system.name()
        ),
    }
}

fn runtime() -> Result<tokio::runtime::Runtime> {
    let builder = &mut tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(2).enable_all().build().context("cannot start the async runtime")
}

/// Spawns a thread that requests an orderly shutdown on a `stop` line or EOF on stdin.
fn listen(switch: StopSwitch) -> std::io::Result<()> {
    std::thread::Builder::new().name("lifeline".into()).spawn(move || {
        for line in std::io::stdin().lock().lines().map_while(Result::ok) {
            if line == "stop" {
                break;
            }
        }
        switch.asked();
    })?;
    Ok(())
}

async fn record(plan: Plan, folder: RunFolder, switch: StopSwitch) -> Result<()> {
    let settings = cluster_file(&plan.system)?;
    let members = settings.members_elsewhere()?;
    let system: Arc<dyn System> = plan.open_system()?.into();
    let own = settings.own_faults(&members, None)?;
    let clock = RunClock::start();
    let described =
        format!("{}, {} nodes of an existing cluster", system.describe(), plan.system.nodes());
    let header = header(&plan, (described, false), &folder, &BTreeMap::new());
    let recorder = Recorder::create(&folder.history(), &header, clock.clone());
    let recorder = recorder.context("cannot create the history file")?;
    let history = recorder.handle();
    watch_for(recorder.failed(), switch.clone(), Stop::RecordingFailed);
    let stall = StallMeter::start(history.clone())
        .context("cannot start the thread that detects stalls of the harness")?;
    let workload = plan.open_workload().map_err(|error| anyhow!(error))?;
    let faults = Arc::new(Faults {
        own,
        ledger: Ledger::of(&settings.cluster.nodes)?,
        of: (folder.root().to_owned(), plan.system.clone()),
        system: Arc::clone(&system),
        members: members.clone(),
        history: history.clone(),
        switch: switch.clone(),
        world: Default::default(),
    });
    let clients = ClientThread::start().context("cannot start the client thread")?;
    let (read_count, left_out) = (Arc::default(), OnceLock::new());
    let crew =
        Crew { plan, workload, clients, history, clock, switch, stall, read_count, left_out };
    let run = Live { crew, system, members, faults };
    let ended = run.play(&folder).await;
    let Crew { stall, history, .. } = run.crew;
    stall.stop();
    let (reason, detail) = match ended {
        Ok(()) => (EndReason::Complete, None),
        Err(Stop::Interrupted) => (EndReason::Interrupted, None),
        Err(Stop::Violation(what)) => (EndReason::Violation, Some(what)),
        Err(Stop::RecordingFailed(why) | Stop::HarnessError(why)) => {
            (EndReason::HarnessError, Some(why))
        }
    };
    info!(?reason, ?detail, "end");
    history.finding(Finding::End { reason, detail });
    let recorded =
        tasks::blocking(move || recorder.close()).await.context("cannot close the history file")?;
    recorded.context("cannot write the history file")?;
    Ok(())
}

/// A test run against an existing cluster.
struct Live {
    crew: Crew,
    system: Arc<dyn System>,
    members: Vec<Member>,
    faults: Arc<Faults>,
}

impl Live {
    /// Runs all phases, or returns why the run stopped early. Either way, tries to heal every
    /// fault.
    async fn play(&self, folder: &RunFolder) -> Result<(), Stop> {
        let failed = |error: anyhow::Error| Stop::HarnessError(format!("{error:#}"));
        self.crew
            .unless_stopped(self.reach_all("start", REACHED_WITHIN))
            .await?
            .map_err(Stop::HarnessError)?;
        let (nodes, n_clients) =
            ((&self.system, &*self.members), self.crew.plan.workload.clients());
        let begun = self.crew.begin(nodes, n_clients, folder);
        self.crew.unless_stopped(begun).await?.map_err(failed)?;

        let timing = self.crew.plan.timing;
        let activity = Activity::new(self.crew.plan.workload.clients());
        let nodes: Arc<[Member]> = self.members.clone().into();
        let Crew { plan, history, .. } = &self.crew;
        let leaders = LeaderWatch::start(plan, &self.system, &nodes, |_| true, history);
        let load = self.crew.start_load((&self.system, &nodes), nodes.len(), &activity);
        let (began, faults) = (load.began, Arc::clone(&self.faults));
        let progress = self.crew.show_progress(began, &activity, move || faults.in_force());
        let storm = async {
            let warm = began + Duration::from_millis(timing.warm_up_ms);
            self.crew.unless_stopped(tokio::time::sleep_until(warm)).await?;
            self.crew.unless_stopped(enough::warm_up(plan, &activity)).await?;
            // Shift the schedule by the time that the warm-up was extended.
            let began = began + warm.elapsed();
            self.crew.enter_phase("storm");
            // Not cancelled on a stop request, so that every injected fault is healed first.
            self.faults.play(&self.crew.plan.schedule, began).await.map_err(failed)?;
            let end = began + Duration::from_millis(timing.warm_up_ms + timing.storm_ms);
            self.crew.unless_stopped(tokio::time::sleep_until(end)).await.map(|()| began)
        };
        let recovered = match storm.await {
            Ok(began) => self.recover(began, &activity).await,
            Err(stop) => Err(stop),
        };
        load.stop();
        drop(leaders);
        let written = self.crew.end_load(load).await;
        let finished = match recovered {
            Ok(()) => {
                let bound = Duration::from_millis(timing.recovery_bound_ms);
                let nodes = (&self.system, self.members.clone());
                self.crew.final_reads(nodes, &written, bound).await
            }
            stopped => stopped,
        };
        progress.abort();
        finished.and(self.crew.switch.reason().map_or(Ok(()), Err))
    }

    /// Polls each node until it is ready or `timeout` expires, and records the result.
    async fn reach_all(&self, at: &str, bound: Duration) -> Result<(), String> {
        let (mut all, began) = (Ok(()), Instant::now());
        for (member, said) in self.members.iter().zip(&self.settings().cluster.nodes) {
            let reason = loop {
                let why = match self.system.status(member).await {
                    Ok(status) if status.ready => break None,
                    Ok(status) => status.said,
                    Err(error) => format!("{error:#}"),
                };
                if began.elapsed() > bound {
                    break Some(why);
                }
                tokio::time::sleep(PAUSE).await;
            };
            let reason = reason.map(|why| {
                format!("node {said} does not respond ({why}); start it, or remove it from `nodes`")
            });
            if let Some(why) = &reason {
                all = all.and(Err(why.clone()));
            }
            self.crew.history.finding(Finding::Ready {
                node: member.id.clone(),
                at: at.to_owned(),
                ok: reason.is_none(),
                after_ms: u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX),
                reason,
                log_tail: Vec::new(),
            });
        }
        all
    }

    fn settings(&self) -> &Settings {
        cluster_file(&self.crew.plan.system).expect("the run has begun with it")
    }

    /// Runs the recovery phase: the workload continues while waiting for all nodes to be ready.
    async fn recover(&self, began: Instant, activity: &Activity) -> Result<(), Stop> {
        self.crew.enter_phase("recovery");
        let recovery = Recovery::begin(activity);
        let timing = self.crew.plan.timing;
        // A node that does not become ready is recorded as a finding for the checker.
        let bound = Duration::from_millis(timing.recovery_bound_ms);
        let _ = self.crew.unless_stopped(self.reach_all("recovery", bound)).await?;
        let end = began + Duration::from_millis(timing.total_ms());
        self.crew.unless_stopped(tokio::time::sleep_until(end)).await?;
        self.crew.unless_stopped(recovery.wait_for_evidence(&self.crew.plan, activity)).await
    }
}
