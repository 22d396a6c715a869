//! Stops, starts and crashes the nodes of an upgrade, and records that like a fault. No other fault is
//! active meanwhile.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use rustix::process::Signal;
use serde_json::{Value, json};
use squall_checker::history::mark::{FaultStageEvent, InjectionStage};
use squall_nemeses::fault::disk::power::{PowerLossFault, PowerLossScope};
use squall_nemeses::fault::process::KillFault;
use squall_nemeses::process::terminate::stop_with_signal;
use squall_nemeses::{Fault, RecordedTargets, TargetChoice};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::engine::{FaultEngine, join_fault_tasks};
use super::inject::InjectionOutcome;
use super::mechanism::processes::kill_node;
use super::run_blocking;
use super::stages::{StageEvent, record_stage};
use super::triggers::start_sweep::StartSweeps;
use crate::host::sandbox::launch::announce_clean_stop;
use crate::plan::FaultInjection;
use crate::plan::upgrade::NodeVersion;
use crate::run::cluster::NodeCluster;
use crate::stores::stop::ShutdownSignal;

/// A store that touches many files in its start gets no more crashes than this.
const START_CRASHES_MAX: usize = 32;

/// How long the init of a node may outlive its last process.
const INIT_EXIT_TIMEOUT: Duration = Duration::from_secs(1);

/// The restart of some nodes in an upgrade.
pub(in crate::run) struct NodeRestart {
    pub(in crate::run) id: u64,
    /// The fault kind in the history: `upgrade`, `rollback` or `restart`.
    pub(in crate::run) kind: &'static str,
    pub(in crate::run) nodes: Vec<String>,
    /// A sentence such as `n2 was upgraded from 1.0 to 2.0`, if the version changes.
    pub(in crate::run) says: Option<String>,
    /// The version that the nodes start with, unless they keep theirs.
    pub(in crate::run) to: Option<NodeVersion>,
}

/// The clean stop of one node.
#[derive(Clone)]
pub(in crate::run) struct ShutdownRequest {
    pub(in crate::run) node: String,
    pub(in crate::run) signal: ShutdownSignal,
    pub(in crate::run) grace: Duration,
}

impl FaultEngine {
    fn record_restart(&self, restart: &NodeRestart, stage: InjectionStage, receipt: Option<Value>) {
        let event = FaultStageEvent {
            id: restart.id,
            stage,
            asked: None,
            resolved: receipt,
            probe: None,
            reason: None,
        };
        self.history.record_fault(restart.kind, event);
    }

    /// Stops the nodes, each by its entry in `requests`, or else by a kill. Returns the requests that
    /// a kill had to follow.
    pub(in crate::run) async fn stop_nodes(
        &self,
        restart: &NodeRestart,
        requests: &[ShutdownRequest],
    ) -> Result<Vec<ShutdownRequest>> {
        let NodeRestart { id, kind, nodes, says, .. } = restart;
        self.record_restart(restart, InjectionStage::Asked, None);
        let mut stops = JoinSet::new();
        for node in nodes {
            let request = requests.iter().find(|it| it.node == *node).cloned();
            stops.spawn(stop_node(Arc::clone(&self.cluster), node.clone(), request));
        }
        let mut forced = Vec::new();
        while let Some(stopped) = stops.join_next().await {
            forced.extend(stopped??);
        }
        let back_end = match requests.first() {
            Some(request) if forced.is_empty() => request.signal.to_string().to_lowercase(),
            _ => "sigkill".to_owned(),
        };
        let resolved = json!({ "nodes": nodes, "state": { "down": nodes } });
        let receipt = json!({ "back_end": back_end, "resolved": resolved, "says": says });
        self.record_restart(restart, InjectionStage::Applied, Some(receipt));
        let endings: Vec<String> =
            nodes.iter().map(|it| self.cluster.exit_description(it)).collect();
        let ok = nodes.iter().all(|node| !self.cluster.is_running(node));
        record_stage(
            &self.history,
            *id,
            kind,
            StageEvent::Probed(json!({ "ok": ok, "endings": endings })),
        );
        Ok(forced)
    }

    /// Starts the nodes that [`FaultEngine::stop_nodes`] stopped.
    pub(in crate::run) async fn start_nodes(&self, restart: &NodeRestart) -> Result<()> {
        self.record_restart(restart, InjectionStage::HealAsked, None);
        let mut starts = JoinSet::new();
        for node in &restart.nodes {
            let (cluster, node) = (Arc::clone(&self.cluster), node.clone());
            starts.spawn(async move { cluster.start(&node).await });
        }
        join_fault_tasks(starts).await?;
        self.record_launch(restart.id, restart.kind);
        Ok(())
    }

    fn record_launch(&self, id: u64, kind: &str) {
        let probe = json!({ "ok": true, "launched": true });
        record_stage(&self.history, id, kind, StageEvent::Healed(probe));
    }

    /// Starts the nodes of `restart`, and crashes the `victims` among them at each crash point of that
    /// start, by kills and, with `power`, by power failures. Returns the number of points.
    pub(in crate::run) async fn crash_starting_nodes(
        &self,
        (restart, victims): (&NodeRestart, &[String]),
        power: bool,
        (next_id, limit): (impl Fn() -> u64, Duration),
    ) -> Result<usize> {
        let sweeps: StartSweeps = victims.iter().map(|it| (it.clone(), Arc::default())).collect();
        let power = power && victims.iter().all(|node| self.cluster.disk(node).is_some());
        let (mut active, mut n_points): (Option<FaultInjection>, usize) = (None, 0);
        for round in 0..=START_CRASHES_MAX {
            let start = async {
                let Some(crash) = active.take() else { return self.start_nodes(restart).await };
                // An ordinary heal would wait for a node that is about to be held again.
                record_stage(&self.history, crash.id, crash.fault.kind(), StageEvent::HealAsked);
                self.revert_unconfirmed_fault(crash.id).await?;
                self.activity.cues.announce_heal(false);
                self.record_launch(crash.id, crash.fault.kind());
                Ok(())
            };
            // A kill keeps what was done so far, so the power failure at each point comes first.
            let cuts_power = power && round % 2 == 0;
            let held =
                self.triggers.hold_starting_nodes((&sweeps, cuts_power), start, limit).await?;
            let is_over = round == START_CRASHES_MAX || (held.is_empty() && !cuts_power);
            if is_over || victims.iter().any(|node| !self.cluster.is_running(node)) {
                break;
            }
            let fault = match cuts_power {
                true => Fault::Power(PowerLossFault { hits: PowerLossScope::All }),
                false => {
                    Fault::Kill(KillFault { target: TargetChoice::Any { order: victims.into() } })
                }
            };
            let struck = Some(RecordedTargets { nodes: victims.into(), ..Default::default() });
            let crash = FaultInjection { struck, ..FaultInjection::new(next_id(), 0, 1, fault) };
            match self.inject(&crash, held.first(), (None, Instant::now() + limit)).await? {
                InjectionOutcome::Skipped => break,
                _ => (active, n_points) = (Some(crash), n_points + held.len().min(1)),
            }
        }
        Ok(n_points)
    }
}

/// Returns `request` if it did not suffice.
async fn stop_node(
    cluster: Arc<NodeCluster>,
    node: String,
    request: Option<ShutdownRequest>,
) -> Result<Option<ShutdownRequest>> {
    let programs = cluster.programs(&node);
    cluster.expect_exit(&node);
    // Otherwise, the first program to exit would end the whole node.
    programs.iter().try_for_each(|it| it.hold().and_then(|()| it.expect_exit()))?;
    let mut forced = None;
    if let Some((init_pid, request)) = cluster.target(&node).init_pid.zip(request) {
        announce_clean_stop(init_pid);
        let signal = request.signal.to_signal();
        let has_stopped =
            run_blocking(move || Ok(stop_with_signal(init_pid, signal, request.grace)?)).await?;
        if has_stopped && signal != Signal::KILL {
            // A kill would replace the exit status that init is about to report.
            let _ = cluster.wait_for_exit(&node, INIT_EXIT_TIMEOUT).await;
        } else {
            forced = Some(request);
        }
    }
    kill_node(&cluster, &node, true).await?;
    programs.iter().try_for_each(|it| it.release())?;
    Ok(forced)
}
