//! Starts and stops all that runs beside the phases: the clients, the drivers, and what observes the
//! cluster.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::binding::BALANCER;
use super::checkpoint::{CheckpointPurpose, ReadLimits};
use super::client_pool::{ClientPool, RunningLoad};
use super::drivers::RunDrivers;
use super::dropped_keys::DroppedKeyWatch;
use super::feeds::FeedTasks;
use super::health;
use super::leader_watch::LeaderWatch;
use super::lifeline::RunStopReason;
use super::load_pause::LoadPace;
use super::metrics::MetricsCollector;
use super::phases::{ClusterRun, ClusterSite};
use super::serving::ServiceWatch;
use super::start_up::load_custom_faults;
use crate::run::faults::FaultEngine;
use crate::run::faults::activity::ClientActivity;
use crate::run::faults::mechanism::commands::CommandInjector;
use crate::stores::Member;

/// The load of a run, with its faults and its observers.
pub(super) struct ActiveLoad<'a> {
    run: &'a ClusterRun,
    pub(super) began: Instant,
    pub(super) activity: Arc<ClientActivity>,
    pub(super) faults: Arc<FaultEngine>,
    pub(super) drivers: RunDrivers<'a>,
    pub(super) service: ServiceWatch,
    pub(super) feeds: FeedTasks,
    pub(super) dropped_keys: DroppedKeyWatch,
    /// `None` once they have been stopped.
    clients: Option<RunningLoad>,
    /// The keys that the steps of a scenario may have written.
    keys_of_steps: Mutex<BTreeSet<Arc<str>>>,
    leaders: Option<LeaderWatch>,
    metrics: MetricsCollector,
    /// The progress line, and the health checks of a load balancer.
    background: Vec<JoinHandle<()>>,
}

impl ClusterRun {
    pub(super) async fn start_load<'a>(
        &'a self,
        drivers: RunDrivers<'a>,
    ) -> Result<ActiveLoad<'a>, RunStopReason> {
        let ClusterRun { pool, cluster, dir, .. } = self;
        let drivers = drivers.start()?;
        drivers.wait_for_first_response().await;
        let serving = self.members_serving_clients();
        let mut feeds = FeedTasks::start(&pool.plan, dir, &serving, &pool.history)
            .map_err(|error| error.context("cannot start the change feeds"))?;
        pool.await_unless_run_stops(feeds.wait_until_open()).await?;
        let leaders = self.start_leader_polling();
        let dropped_keys = DroppedKeyWatch::start(pool, cluster.system(), &serving).await;
        let limits =
            ReadLimits::new(Duration::from_millis(pool.plan.timing.extra_warm_up_max_ms()));
        pool.await_unless_run_stops(self.read_everything(
            CheckpointPurpose::Opening,
            &BTreeSet::new(),
            limits,
        ))
        .await??;

        let activity = ClientActivity::new(pool.plan.workload.clients());
        if pool.plan.scenario.is_some() {
            activity.load_pause.set_pace(LoadPace::Off);
        }
        let faults = self.create_fault_engine(&activity)?;
        let clients = self.start_clients(&activity);
        let mut background =
            vec![pool.show_progress(clients.began, &activity, faults.active_fault_counter())];
        background.extend(
            self.started().and_then(|it| health::spawn_health_checks(cluster, &it.network)),
        );
        let has_metrics = pool.plan.system.spec().has_metrics;
        Ok(ActiveLoad {
            run: self,
            began: clients.began,
            service: ServiceWatch::start(pool, (cluster.system(), &serving), &activity),
            metrics: MetricsCollector::start(Arc::clone(cluster), has_metrics),
            clients: Some(clients),
            keys_of_steps: Mutex::default(),
            activity,
            faults,
            drivers,
            feeds,
            dropped_keys,
            leaders,
            background,
        })
    }

    fn create_fault_engine(
        &self,
        activity: &Arc<ClientActivity>,
    ) -> anyhow::Result<Arc<FaultEngine>> {
        let ClientPool { plan, history, .. } = &self.pool;
        let cluster = Arc::clone(&self.cluster);
        let commands = match &self.site {
            ClusterSite::Started(_) => {
                let runner = load_custom_faults(plan, &self.dir, self.cluster.nodes())?;
                CommandInjector { runner: runner.map(Arc::new), journal: None, cluster }
            }
            ClusterSite::Running(hosts) => CommandInjector {
                runner: Some(Arc::clone(&hosts.runner)),
                journal: Some(Arc::clone(&hosts.journal)),
                cluster,
            },
        };
        let network = self.started().map(|it| &it.network);
        let events = self.started().map(|it| Arc::clone(&it.events)).unwrap_or_default();
        Ok(FaultEngine::new(
            &self.cluster,
            network,
            history.clone(),
            activity,
            events,
            plan,
            commands,
        ))
    }

    fn start_clients(&self, activity: &Arc<ClientActivity>) -> RunningLoad {
        let system = self.cluster.system();
        if let Some(address) = self.started().and_then(|it| it.network.balancer_address()) {
            let balancer = Member { id: BALANCER.into(), address };
            return self.pool.start_clients((system, &[balancer].into()), 1, activity);
        }
        let serving = self.members_serving_clients();
        let nodes = serving.iter().chain(self.cluster.spares()).cloned().collect();
        self.pool.start_clients((system, &nodes), serving.len(), activity)
    }

    fn start_leader_polling(&self) -> Option<LeaderWatch> {
        let cluster = Arc::clone(&self.cluster);
        let is_running = move |node: &str| cluster.is_running(node);
        let (system, nodes) = (self.cluster.system(), self.cluster.nodes());
        LeaderWatch::start(&self.pool.plan, system, nodes, is_running, &self.pool.history)
    }
}

impl ActiveLoad<'_> {
    /// Tells each client to stop after its current operation.
    pub(super) fn request_stop(&self) {
        self.clients.iter().for_each(RunningLoad::stop);
    }

    /// Stops the clients and the drivers, and returns the keys that the clients wrote.
    pub(super) async fn stop(&mut self) -> BTreeSet<Arc<str>> {
        let Some(clients) = self.clients.take() else { return BTreeSet::new() };
        clients.stop();
        self.leaders = None;
        self.drivers.stop().await;
        let mut keys = self.run.pool.join_load(clients).await;
        keys.append(&mut self.keys_of_steps());
        keys
    }

    fn keys_of_steps(&self) -> MutexGuard<'_, BTreeSet<Arc<str>>> {
        self.keys_of_steps.lock().expect("no holder of this lock panics")
    }

    /// Makes the final reads cover these `keys` too.
    pub(super) fn add_written_keys<'k>(&self, keys: impl Iterator<Item = &'k Arc<str>>) {
        self.keys_of_steps().extend(keys.cloned());
    }

    /// Stops whatever still runs after the phases have `ended`, and returns how the run ends.
    pub(super) async fn finish(
        mut self,
        ended: Result<(), RunStopReason>,
    ) -> Result<(), RunStopReason> {
        let run = self.run;
        // A client task may have failed after everything else finished.
        let ended = ended.and(run.pool.switch.reason().map_or(Ok(()), Err));
        self.request_stop();
        let mut frozen = None;
        if let (Err(RunStopReason::Violation(why)), Some(_)) = (&ended, run.started()) {
            self.leaders = None;
            frozen = Some((why, run.freeze_nodes(&self.faults).await));
        }
        self.stop().await;
        self.dropped_keys.finish().await;
        self.background.iter().for_each(JoinHandle::abort);
        if let Some(started) = run.started() {
            self.metrics.stop_and_record(&run.pool.history, &started.network).await;
        }
        if let Some((why, nodes)) = frozen {
            run.keep_frozen_for_inspection(why, nodes).await;
        }
        ended
    }
}
