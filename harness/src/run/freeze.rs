//! Freezes the cluster at a violation: saves each node's status and stops its processes for
//! inspection.
//!
//! Active faults are not healed, so the user sees the state that produced the violation.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;
use squall_checker::history::mark::HarnessEvent;
use squall_checker::sorting::LightSort as _;
use squall_nemeses::process;
use tokio::task::JoinSet;
use tracing::warn;

use super::faults::FaultEngine;
use super::phases::ClusterRun;
use crate::host::sandbox::enter;
use crate::results::RunDirectory;
use crate::run::cluster::NodeCluster;
use crate::run::record::RecorderHandle;
use crate::support::codec;
use crate::support::console::stdout;

/// Timeout for asking a node for its status, which a paused or partitioned node never answers.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);
/// How long to wait for a node's processes to stop after they are signalled. The `pause` fault uses
/// the same timeout.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// A frozen node, as reported by the sandboxed process to its parent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FrozenNode {
    /// Name of the node.
    pub node: String,
    /// PID of the node's init process, as seen inside the sandbox.
    pub init_pid: u32,
}

/// Reports that all nodes were paused for inspection after a violation. The process inside the
/// sandbox sends it to its parent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FrozenCluster {
    /// Description of the violation.
    pub why: String,
    /// The nodes that were running and have been frozen.
    pub nodes: Vec<FrozenNode>,
    /// How long the nodes stay frozen, in milliseconds.
    pub hold_ms: u64,
}

/// Writes each node's status, or the reason it did not respond, to its `status.json`.
pub(super) async fn save_statuses(cluster: &Arc<NodeCluster>, run_dir: &RunDirectory) {
    let mut queries = JoinSet::new();
    for member in cluster.nodes() {
        let (cluster, member) = (Arc::clone(cluster), member.clone());
        let path = run_dir.node(&member.id).status();
        queries.spawn(async move {
            let response =
                tokio::time::timeout(STATUS_TIMEOUT, cluster.system().status(&member)).await;
            let status = match response {
                Ok(Ok(status)) => json!({
                    "answered": true, "ready": status.ready, "said": status.said,
                    "incarnation": status.incarnation, "figures": status.figures,
                }),
                Ok(Err(error)) => json!({"answered": false, "reason": format!("{error:#}")}),
                Err(_) => json!({
                    "answered": false,
                    "reason": format!("no response within {} ms", STATUS_TIMEOUT.as_millis())
                }),
            };
            let target = cluster.target(&member.id);
            let status = json!({
                "node": member.id, "address": member.address, "running": target.init_pid.is_some(),
                "status": status, "log_tail": cluster.log_tail(&member.id),
            });
            std::fs::write(&path, format!("{status:#}\n"))
        });
    }
    while let Some(written) = queries.join_next().await {
        if let Ok(Err(error)) = written {
            warn!(%error, "cannot save the status of a node");
        }
    }
}

/// Pauses the processes of all running nodes at once, and records that in the history. The caller
/// must ensure that no fault resumes them.
pub(super) async fn freeze_all(
    cluster: &Arc<NodeCluster>,
    history: &RecorderHandle,
) -> Vec<FrozenNode> {
    let mut stopping = JoinSet::new();
    for member in cluster.nodes() {
        let node = member.id.clone();
        let Some(init_pid) = cluster.target(&node).init_pid else { continue };
        stopping.spawn_blocking(move || {
            (FrozenNode { node, init_pid }, process::pause(init_pid, STOP_TIMEOUT))
        });
    }
    let mut frozen = Vec::new();
    while let Some(stopped) = stopping.join_next().await {
        let Ok((node, paused)) = stopped else { continue };
        match paused {
            Ok(paused) => {
                history.record(HarnessEvent::Frozen {
                    node: node.node.clone(),
                    ok: paused.ok,
                    init_pid: node.init_pid,
                    duration_us: paused.duration_us,
                });
                frozen.push(node);
            }
            // The node has just exited on its own, which its exit watcher records.
            Err(error) => warn!(%error, node = node.node, "cannot freeze the node"),
        }
    }
    frozen.light_sort_by(|one, other| one.node.cmp(&other.node));
    frozen
}

impl ClusterRun {
    /// Saves each node's status, and freezes all nodes.
    pub(super) async fn freeze_nodes(&self, faults: &FaultEngine) -> Vec<FrozenNode> {
        save_statuses(&self.cluster, &self.dir).await;
        // Let injections and heals in progress finish first, so that none resumes a frozen node.
        let _world = faults.lock_active_faults().await;
        freeze_all(&self.cluster, &self.pool.history).await
    }

    /// Keeps the nodes frozen for inspection until the hold time expires or the user interrupts.
    pub(super) async fn keep_frozen_for_inspection(&self, reason: &str, nodes: Vec<FrozenNode>) {
        let hold = self.started().and_then(|it| it.freeze_duration).unwrap_or_default();
        if hold.is_zero() {
            stdout::print_note(&format!(
                "{reason}; all nodes are frozen, and their status, logs and data are in the run \
                 directory"
            ));
            return;
        }
        let held = FrozenCluster {
            why: reason.to_owned(),
            nodes,
            hold_ms: u64::try_from(hold.as_millis()).unwrap_or(u64::MAX),
        };
        enter::report_frozen_nodes(&codec::to_json(&held));
        tokio::select! {
            () = tokio::time::sleep(hold) => {}
            () = self.pool.switch.wait_for_interrupt() => {}
        }
    }
}
