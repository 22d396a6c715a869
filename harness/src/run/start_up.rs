//! The steps that only a cluster which Squall starts needs before its load.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use squall_nemeses::deadline::AdaptiveDeadline;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::info;

use super::clock_watch;
use super::drivers::RunDrivers;
use super::lifeline::RunStopReason;
use super::phases::ClusterRun;
use super::services::RunVolumes;
use super::stray_writes::FileBaseline;
use crate::plan::{RunPlan, is_wipe};
use crate::results::{RunDirectory, versioned_json};
use crate::run::client_check;
use crate::run::faults::network::RunNetwork;
use crate::run::faults::triggers::watcher::TriggerWatcher;
use crate::stores::Member;
use crate::stores::cluster_file::CustomFaultRunner;
use crate::stores::program::SERVING_FORMAT;
use crate::support::codec;
use crate::support::console::stdout;
use crate::support::deadline::await_with_deadline;
use crate::support::tasks;

/// How long other nodes may continue starting after one has crashed, so that all errors are
/// recorded.
const START_GRACE_AFTER_CRASH: Duration = Duration::from_secs(2);

/// Delay after which the user is told that the run waits for `setup_complete`.
const SIGNAL_NOTICE: Duration = Duration::from_secs(8);

/// The state of a run that starts its own cluster.
pub(super) struct StartedCluster {
    pub(super) network: Arc<RunNetwork>,
    /// Source of the events that trigger faults.
    pub(super) events: Arc<TriggerWatcher>,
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
    if plan.system.own_faults().names().is_empty() {
        return Ok(None);
    }
    let program = super::read_tested_program_info(run_dir)?;
    let has_row_table = plan.workload.sql_shape().is_some();
    plan.system.own_commands().fault_runner(members, program.as_ref(), has_row_table).map(Some)
}

impl ClusterRun {
    /// Starts the cluster, and runs all that prepares it for the load.
    pub(super) async fn set_up_started_cluster(
        &self,
        started: &StartedCluster,
    ) -> Result<RunDrivers<'_>, RunStopReason> {
        self.pool.await_unless_run_stops(self.start_cluster()).await??;
        let mut drivers = self.open_drivers()?;
        drivers.set_up_tests(&self.cluster).await?;
        self.flush_after_setup().await?;
        self.observe_started_cluster(started).await?;
        Ok(drivers)
    }

    /// Starts the cluster, and tests its client instead of running the phases.
    pub(super) async fn test_client_alone(&self) -> Result<(), RunStopReason> {
        self.start_cluster().await?;
        self.flush_after_setup().await?;
        self.run_client_self_test().await
    }

    /// Makes all that the set-up has written durable, if the plan says so.
    async fn flush_after_setup(&self) -> Result<(), RunStopReason> {
        if self.pool.plan.system.node_setup().flushes_after_setup {
            let cluster = Arc::clone(&self.cluster);
            let flushed = tasks::run_blocking(move || cluster.flush_disks());
            let flushed = self.pool.await_unless_run_stops(flushed).await?;
            flushed.unwrap_or_else(|panic| Err(panic.into()))?;
        }
        Ok(())
    }

    /// Records what must be known about the nodes before the first operation.
    async fn observe_started_cluster(&self, started: &StartedCluster) -> Result<(), RunStopReason> {
        self.pool
            .await_unless_run_stops(clock_watch::check_clock_faults_reach_nodes(
                &self.cluster,
                &self.pool.history,
            ))
            .await?;
        let plan = &self.pool.plan;
        if plan.needs_disks() || plan.possible_faults().any(|it| is_wipe(it.info())) {
            let places = (&self.dir, &started.volumes);
            let capture =
                FileBaseline::hash_current_files(&self.cluster, places, plan.needs_disks());
            // Cannot fail: the baseline is set only once per run.
            let _ = started.file_baseline.set(self.pool.await_unless_run_stops(capture).await?);
        }
        self.save_server_program_info();
        Ok(())
    }

    /// Records in the run directory which executable serves the clients. It can differ from the
    /// program that Squall started, which may run the server as a child process. Inspects the first
    /// serving node only, in a background task.
    fn save_server_program_info(&self) {
        let (cluster, run_dir) = (Arc::clone(&self.cluster), self.dir.clone());
        tasks::spawn(async move {
            tasks::run_blocking(move || {
                let serves = |node: &String| {
                    cluster.system().client_setup().serves_clients(cluster.member(node))
                };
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

    pub(super) async fn start_cluster(&self) -> Result<(), RunStopReason> {
        tokio::select! {
            started = Box::pin(self.start_nodes_and_workloads()) => started,
            why = self.watch_for_localhost_ports() => Err(RunStopReason::HarnessError(why)),
        }
    }

    async fn start_nodes_and_workloads(&self) -> Result<(), RunStopReason> {
        let timeout = Duration::from_millis(self.pool.plan.timing.start_bound_ms);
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
        let clients = if self.is_self_test() { 0 } else { self.pool.plan.workload.clients() };
        let nodes = (self.cluster.system(), self.cluster.members());
        let set_up = Box::pin(self.pool.set_up_workloads(nodes, clients, &self.dir));
        let Some(result) =
            self.cluster.await_unless_node_crashes(START_GRACE_AFTER_CRASH, set_up).await
        else {
            return Err(RunStopReason::HarnessError(
                "a node exited during the opening exchange".into(),
            ));
        };
        result?;
        self.cluster.end_opening_exchange();
        self.cluster.finish_setup(timeout).await?;
        self.cluster.mark_cluster_formed();
        Ok(Box::pin(self.choose_padding()).await?)
    }

    /// Waits for `setup_complete`, if the cluster file says that a service sends it.
    async fn wait_for_setup_signal(&self) -> anyhow::Result<()> {
        let Some(timeout) = self.pool.plan.system.node_setup().setup_signal_timeout else {
            return Ok(());
        };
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
    pub(super) async fn run_client_self_test(&self) -> Result<(), RunStopReason> {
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
}
