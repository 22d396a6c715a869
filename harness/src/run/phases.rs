//! Sequences the phases of a run: start-up, warm-up, faults, recovery and final reads. A violation
//! found online stops the run early.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use squall_checker::judge::account::WITHOUT_CLIENTS;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::info;

use super::binding::BALANCER;
use super::crew::{Crew, Load};
use super::enough::Recovery;
use super::feeds::Feeds;
use super::figures::Figures;
use super::freeze::{self, FrozenNode, Held};
use super::leader_watch::LeaderWatch;
use super::lifeline::Stop;
use super::out_of_reach::Before;
use super::{clock_watch, enough, health};
use crate::codec;
use crate::plan::Plan;
use crate::report::stdout;
use crate::results::{RunFolder, stored};
use crate::run::cluster::Cluster;
use crate::run::examination;
use crate::run::faults::Engine;
use crate::run::faults::activity::Activity;
use crate::run::faults::network::Network;
use crate::run::faults::triggers::gate::Watch;
use crate::sandbox::enter;
use crate::systems::cluster_file::OwnFaults;
use crate::systems::program::SERVING;
use crate::systems::{Member, SystemPlan};
use crate::tasks;

/// How long final reads are retried if no node became ready.
const HOPELESS: Duration = Duration::from_secs(2);

/// How long other nodes may continue starting after one has crashed, so that all errors are
/// recorded.
const START_AFTER_CRASH: Duration = Duration::from_secs(2);

/// Time allowed for recovery, and again for final reads, once a node has crashed. The system's
/// failover time is added.
const SERVE_AFTER_CRASH: Duration = Duration::from_secs(5);

/// A run whose sandbox, recorder and cluster have been set up.
pub(super) struct Run {
    pub(super) crew: Crew,
    pub(super) cluster: Arc<Cluster>,
    pub(super) network: Arc<Network>,
    /// Source of the events that trigger faults.
    pub(super) events: Arc<Watch>,
    pub(super) folder: RunFolder,
    /// How long nodes stay frozen after a violation. With `None`, a violation does not stop the
    /// run.
    pub(super) hold: Option<Duration>,
    /// Whether to run only the client self-test.
    pub(super) examine: bool,
    /// Files outside the data directories before the workload. Set only if the plan needs FUSE
    /// disks.
    pub(super) files_before: OnceLock<Option<Before>>,
}

/// Returns the runner for the cluster file's custom fault commands, if it defines any.
pub(super) fn own_faults(
    plan: &Plan,
    folder: &RunFolder,
    members: &[Member],
) -> anyhow::Result<Option<OwnFaults>> {
    match &plan.system {
        SystemPlan::ClusterFile(settings) if !settings.cluster.fault.is_empty() => {
            let program = super::named_program(folder)?;
            settings.own_faults(members, program.as_ref()).map(Some)
        }
        _ => Ok(None),
    }
}

impl Run {
    /// Runs all phases, or returns why the run stopped early.
    pub(super) async fn play(&self) -> Result<(), Stop> {
        let bound = Duration::from_millis(self.crew.plan.timing.start_bound_ms);
        self.crew.unless_stopped(self.start_cluster(bound)).await??;
        if self.examine {
            return self.crew.unless_stopped(self.examine_clients()).await?;
        }
        self.crew.unless_stopped(clock_watch::watch(&self.cluster, &self.crew.history)).await?;
        if self.crew.plan.needs_disks() {
            let look = Before::look(&self.cluster, &self.folder);
            // Cannot fail: the baseline is set only once per run.
            let _ = self.files_before.set(self.crew.unless_stopped(look).await?);
        }
        self.note_what_serves();
        let activity = Activity::new(self.crew.plan.workload.clients());
        let serving = self.members_serving_clients();
        let mut feeds = Feeds::start(&self.crew.plan, &self.folder, &serving, &self.crew.history)
            .map_err(|error| {
            Stop::HarnessError(format!("cannot start the change feeds: {error:#}"))
        })?;
        self.crew.unless_stopped(feeds.open()).await?;
        let leaders = self.watch_leaders();
        let load = self.start_load(&activity);
        let figures = Figures::collect(Arc::clone(&self.cluster));
        let network = Arc::clone(&self.network);
        let in_force = move || network.faults_in_force.load(Ordering::Relaxed);
        let progress = self.crew.show_progress(load.began, &activity, in_force);
        let health = health::check(&self.cluster, &self.network);
        let own = own_faults(&self.crew.plan, &self.folder, self.cluster.nodes());
        let own = own.map_err(|error| Stop::HarnessError(format!("{error:#}")))?;
        let faults = Engine::new(
            &self.cluster,
            &self.network,
            self.crew.history.clone(),
            &activity,
            Arc::clone(&self.events),
            &self.crew.plan,
            own.map(Arc::new),
        );

        let mut patience = Duration::ZERO;
        let recovered = match self.storm(&load, &activity, &faults).await {
            // Do not heal, so that the user can inspect the state that caused the violation.
            Err(stop @ Stop::Violation(_)) => Err(stop),
            stormed => {
                // Heal even after an early stop: a remaining partition or pause would hang the last
                // operations and the shutdown.
                let healed = match faults.heal_all().await {
                    Ok(()) if !self.crew.plan.schedule.is_empty() => faults.final_check().await,
                    healed => healed,
                };
                match stormed.and(healed.map_err(|error| Stop::HarnessError(format!("{error:#}"))))
                {
                    Ok(()) => {
                        let recovered = self.unless_crashed(self.recover(&load, &activity)).await;
                        recovered.unwrap_or(Ok(HOPELESS)).map(|bound| patience = bound)
                    }
                    stopped => stopped,
                }
            }
        };
        load.stop();
        drop(leaders);
        let mut frozen = self.freeze_at_violation(&recovered, &faults).await;
        let keys = self.crew.end_load(load).await;
        let finished = match recovered {
            Ok(()) => {
                feeds.calm_down();
                match self.unless_crashed(self.final_reads(&keys, patience)).await {
                    None | Some(Ok(())) => self.crew.unless_stopped(feeds.end()).await,
                    Some(stopped) => stopped,
                }
            }
            stopped => stopped,
        };
        progress.abort();
        if let Some(health) = health {
            health.abort();
        }
        figures.record(&self.crew.history, &self.network).await;
        // A client task may have failed after everything else finished.
        let ended = finished.and(self.crew.switch.reason().map_or(Ok(()), Err));
        if frozen.is_none() {
            frozen = self.freeze_at_violation(&ended, &faults).await;
        }
        if let (Err(Stop::Violation(why)), Some(nodes)) = (&ended, frozen) {
            self.hold(why, nodes).await;
        }
        ended
    }

    /// Awaits `work`, but returns `None` if it outlasts the grace period after a node crash.
    async fn unless_crashed<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let takes_over_ms =
            self.crew.plan.system.settings().rhythm().map_or(0, |it| it.takes_over_ms);
        let grace = SERVE_AFTER_CRASH + Duration::from_millis(takes_over_ms);
        self.cluster.unless_crashed(grace, work).await
    }

    /// Records, in the background, which program is serving on the first node that serves.
    fn note_what_serves(&self) {
        let (cluster, folder) = (Arc::clone(&self.cluster), self.folder.clone());
        tasks::spawn(async move {
            tasks::blocking(move || {
                let names = cluster.member_names().into_iter();
                let mut found = names.filter_map(|node| Some((cluster.serving(&node)?, node)));
                if let Some((serving, node)) = found.next()
                    && let Err(error) =
                        stored::write(&folder.node(&node).serving(), SERVING, &serving)
                {
                    tracing::warn!(%error, node, "cannot record which program the nodes run");
                }
            })
            .await
        });
    }

    /// If the run ended with a violation, saves each node's status and freezes all nodes.
    async fn freeze_at_violation(
        &self,
        ended: &Result<(), Stop>,
        faults: &Engine,
    ) -> Option<Vec<FrozenNode>> {
        let Err(Stop::Violation(_)) = ended else { return None };
        freeze::save_statuses(&self.cluster, &self.folder).await;
        // Let injections and heals in progress finish first, so that none resumes a frozen node.
        let _world = faults.stand_still().await;
        Some(freeze::freeze_all(&self.cluster, &self.crew.history).await)
    }

    /// Keeps the nodes frozen for inspection until the hold time expires or the user interrupts.
    async fn hold(&self, why: &str, nodes: Vec<FrozenNode>) {
        let hold = self.hold.unwrap_or_default();
        if hold.is_zero() {
            stdout::note(&format!(
                "{why}; all nodes are frozen, and their status, logs and data are in the run \
                 directory"
            ));
            return;
        }
        let held = Held {
            why: why.to_owned(),
            nodes,
            hold_ms: u64::try_from(hold.as_millis()).unwrap_or(u64::MAX),
        };
        enter::say_held(&codec::json(&held));
        tokio::select! {
            () = tokio::time::sleep(hold) => {}
            () = self.crew.switch.asked_from_outside() => {}
        }
    }

    async fn start_cluster(&self, bound: Duration) -> Result<(), Stop> {
        let mut starts = JoinSet::new();
        for member in self.cluster.members() {
            let (cluster, node) = (Arc::clone(&self.cluster), member.id.clone());
            starts.spawn(async move {
                let ready = match cluster.start(&node).await {
                    Ok(()) => cluster.wait_ready(&node, "start", bound).await,
                    Err(error) => return Err((node, format!("{error:#}"))),
                };
                ready.ok_or_else(|| (node.clone(), format!("{node} never became ready")))
            });
        }
        let mut failures = BTreeSet::new();
        let all = async {
            while let Some(start) = starts.join_next().await {
                match start {
                    Ok(Ok(status)) => info!(status = status.said, "ready"),
                    Ok(Err(failure)) => drop(failures.insert(failure)),
                    Err(panic) => drop(failures.insert((String::new(), panic.to_string()))),
                }
            }
        };
        let is_complete = self.cluster.unless_crashed(START_AFTER_CRASH, all).await.is_some();
        if let Some((_, why)) = failures.pop_first() {
            return Err(Stop::HarnessError(why));
        }
        if !is_complete {
            return Err(Stop::HarnessError("a node exited before all nodes were ready".into()));
        }
        // The client self-test needs fresh clients, so start none in advance.
        let clients = if self.examine { 0 } else { self.crew.plan.workload.clients() };
        let nodes = (self.cluster.system(), self.cluster.members());
        let begun = self.crew.begin(nodes, clients, &self.folder).await;
        begun.map_err(|error| Stop::HarnessError(format!("{error:#}")))?;
        self.cluster.are_set_up();
        if let SystemPlan::ClusterFile(settings) = &self.crew.plan.system
            && settings.cluster.usual.flush_after_setup
        {
            let cluster = Arc::clone(&self.cluster);
            let flushed = tasks::blocking(move || cluster.flush_disks()).await;
            let flushed = flushed.unwrap_or_else(|panic| Err(panic.into()));
            flushed.map_err(|error| Stop::HarnessError(format!("{error:#}")))?;
        }
        Ok(())
    }

    /// Runs the client self-test on the client thread and writes its results to the run directory.
    async fn examine_clients(&self) -> Result<(), Stop> {
        let (cluster, plan) = (Arc::clone(&self.cluster), self.crew.plan.clone());
        let examination = async move { examination::examine(&cluster, &plan).await };
        let examined = self.crew.clients.spawn(examination).await;
        let found = examined.map_err(|panic| Stop::HarnessError(panic.to_string()))?;
        let text = codec::pretty(&found);
        std::fs::write(self.folder.examination(), text).map_err(|error| {
            Stop::HarnessError(format!("cannot write the results of the client self-test: {error}"))
        })
    }

    fn start_load(&self, activity: &Arc<Activity>) -> Load {
        let (nodes, n_members): (Arc<[Member]>, usize) = match self.network.balancer() {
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
        self.crew.start_load((self.cluster.system(), &nodes), n_members, activity)
    }

    /// Returns the members whose client port has opened.
    fn members_serving_clients(&self) -> Vec<Member> {
        let members = self.cluster.members().iter();
        members.filter(|member| self.cluster.system().serves_clients(member)).cloned().collect()
    }

    fn watch_leaders(&self) -> Option<LeaderWatch> {
        let cluster = Arc::clone(&self.cluster);
        let is_running = move |node: &str| cluster.is_running(node);
        let (system, nodes) = (self.cluster.system(), self.cluster.nodes());
        LeaderWatch::start(&self.crew.plan, system, nodes, is_running, &self.crew.history)
    }

    /// Runs the warm-up and then the whole fault schedule.
    async fn storm(
        &self,
        load: &Load,
        activity: &Activity,
        faults: &Arc<Engine>,
    ) -> Result<(), Stop> {
        let timing = self.crew.plan.timing;
        self.crew
            .unless_stopped(tokio::time::sleep_until(
                load.began + Duration::from_millis(timing.warm_up_ms),
            ))
            .await?;
        let warm = Instant::now();
        let enough = enough::warm_up(&self.crew.plan, activity);
        self.crew.unless_stopped(enough).await?;
        // Shift the schedule by the time that the warm-up was extended.
        let began = load.began + warm.elapsed();
        self.crew.enter_phase("storm");
        let end = began + Duration::from_millis(timing.warm_up_ms + timing.storm_ms);
        let played =
            self.crew.unless_stopped(faults.play(&self.crew.plan.schedule, began, end)).await?;
        played.map_err(|error| Stop::HarnessError(format!("{error:#}")))?;
        self.crew.unless_stopped(tokio::time::sleep_until(end)).await
    }

    /// Runs the recovery phase: the workload continues while waiting for all nodes to be ready.
    /// Returns the timeout for final reads, which is short if no node became ready.
    async fn recover(&self, load: &Load, activity: &Activity) -> Result<Duration, Stop> {
        self.crew.enter_phase("recovery");
        let recovery = Recovery::begin(activity);
        let bound = Duration::from_millis(self.crew.plan.timing.recovery_bound_ms);
        // Dropping the set aborts the remaining readiness checks.
        let mut asks = JoinSet::new();
        for member in self.cluster.members().iter().filter(|it| self.cluster.is_running(&it.id)) {
            let (cluster, node) = (Arc::clone(&self.cluster), member.id.clone());
            asks.spawn(async move { cluster.wait_ready(&node, "recovery", bound).await });
        }
        let mut is_any_ready = false;
        // A node that does not become ready is recorded as a finding for the checker.
        while let Some(asked) = self.crew.unless_stopped(asks.join_next()).await? {
            is_any_ready |= matches!(asked, Ok(Some(_)));
        }
        // Even if the fault phase ran late, clients get at least half of the recovery time to show
        // that the cluster serves again.
        let planned = load.began + Duration::from_millis(self.crew.plan.timing.total_ms());
        let least = recovery.began + Duration::from_millis(self.crew.plan.timing.recovery_ms / 2);
        self.crew.unless_stopped(tokio::time::sleep_until(planned.max(least))).await?;
        if !is_any_ready {
            return Ok(HOPELESS.min(bound));
        }
        self.crew.unless_stopped(recovery.wait_for_evidence(&self.crew.plan, activity)).await?;
        Ok(bound)
    }

    async fn final_reads(&self, keys: &BTreeSet<Arc<str>>, bound: Duration) -> Result<(), Stop> {
        let mut live = self.members_serving_clients();
        let mut without_clients = self.cluster.member_names();
        without_clients.retain(|node| live.iter().all(|member| member.id != *node));
        if !without_clients.is_empty() {
            self.crew.history.tell(WITHOUT_CLIENTS.into(), without_clients.into());
        }
        live.retain(|member| self.cluster.is_running(&member.id));
        self.crew.final_reads((self.cluster.system(), live), keys, bound).await
    }
}
