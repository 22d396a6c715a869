//! Kills, restarts, pauses and resumes node processes, and verifies each action.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use squall_nemeses::process::{self, PauseReport};
use squall_nemeses::{FaultMechanism, ProbeEvidence};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{FaultStateUpdate, FaultToVerify, Injector, InjectorFuture, programs};
use crate::run::cluster::NodeCluster;
use crate::run::faults::engine::join_fault_tasks;
use crate::run::faults::probe::{FaultObservation, FaultVerification};
use crate::run::faults::run_blocking;

/// Timeout for a signal's effect to show in `/proc`. It takes milliseconds on an idle machine; the
/// rest allows for load.
pub(super) const SIGNAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Time that restarted nodes get to confirm the restart by reporting their incarnation numbers. If
/// another fault delays the response, a running process counts as confirmation.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum time that each restarted node gets to respond. Nodes are asked one after another, and
/// the earlier ones may have used up `RESPONSE_TIMEOUT`.
const MIN_RESPONSE_TIMEOUT: Duration = Duration::from_millis(200);

/// Injects process faults: kills, restarts, pauses and resumes nodes.
pub(super) struct ProcessInjector {
    cluster: Arc<NodeCluster>,
}

impl ProcessInjector {
    pub(super) fn new(cluster: &Arc<NodeCluster>) -> ProcessInjector {
        ProcessInjector { cluster: Arc::clone(cluster) }
    }

    async fn signal_node(
        &self,
        node: &str,
        send_signal: impl FnOnce(u32, Duration) -> squall_nemeses::Result<PauseReport> + Send + 'static,
    ) -> Result<Option<ProbeEvidence>> {
        let Some(init_pid) = self.cluster.target(node).init_pid else {
            return Ok(None);
        };
        match run_blocking(move || Ok(send_signal(init_pid, SIGNAL_TIMEOUT)?)).await {
            // The node exited on its own before the signal arrived. The exit watcher reports that.
            Ok(paused) if paused.processes.is_empty() => Ok(None),
            Err(_) if !self.cluster.is_running(node) => Ok(None),
            Ok(paused) => Ok(Some(ProbeEvidence::from(paused).with_node(node))),
            Err(error) => Err(error),
        }
    }

    async fn pause(&self, node: &str) -> Result<Option<ProbeEvidence>> {
        self.cluster.record_pause(node);
        let disk = self.cluster.disk(node).cloned();
        // A process blocked on disk I/O stops only once the request completes, but before it sees
        // the result.
        let release_disk = move || {
            if let Some(disk) = disk {
                disk.unblock();
            }
        };
        self.signal_node(node, move |init_pid, bound| {
            process::pause_with_callback(init_pid, bound, release_disk)
        })
        .await
    }
}

impl Injector for ProcessInjector {
    fn mechanisms(&self) -> &'static [FaultMechanism] {
        &[FaultMechanism::Life, FaultMechanism::Motion]
    }

    fn back_end_name(&self, fault: &FaultToVerify<'_>) -> String {
        if fault.mechanism == FaultMechanism::Motion { "sigstop" } else { "sigkill" }.to_owned()
    }

    fn apply<'a>(&'a self, update: &'a mut FaultStateUpdate) -> InjectorFuture<'a, ()> {
        Box::pin(async move {
            for node in &update.change.kill {
                let power_stays = !update.change.cuts_of_power.contains_key(node);
                update.evidence.extend(kill_node(&self.cluster, node, power_stays).await?);
            }
            for node in &update.change.resume {
                self.cluster.record_resumption(node);
                update.evidence.extend(self.signal_node(node, process::resume).await?);
            }
            // All other faults wait for these starts.
            let mut starts = JoinSet::new();
            for node in &update.change.restart {
                let (cluster, node) = (Arc::clone(&self.cluster), node.clone());
                starts.spawn(async move { cluster.start(&node).await });
            }
            join_fault_tasks(starts).await?;
            for node in &update.change.pause {
                update.evidence.extend(self.pause(node).await?);
            }
            programs::apply(&self.cluster, update).await
        })
    }

    fn verify_healed<'a>(
        &'a self,
        fault: &'a mut FaultToVerify<'_>,
    ) -> InjectorFuture<'a, Option<FaultVerification>> {
        Box::pin(async {
            if fault.mechanism == FaultMechanism::Motion {
                // No process was resumed: the node has been killed, or another fault still pauses
                // it.
                return Ok(Some(fault.conclude_heal("the node is no longer paused by this fault")));
            }
            if let Some(restarts) = programs::verify_restarts(&self.cluster, fault).await? {
                return Ok(Some(restarts));
            }
            Ok(Some(verify_restarts(&self.cluster, fault).await))
        })
    }

    fn describe_unhealed_fault(&self) -> InjectorFuture<'_, Option<String>> {
        Box::pin(async {
            for member in self.cluster.nodes() {
                let Some(init_pid) = self.cluster.target(&member.id).init_pid else { continue };
                let is_paused = move || Ok(process::is_paused(init_pid)?);
                let stays_paused =
                    run_blocking(move || stays_true_for(SIGNAL_TIMEOUT, is_paused)).await;
                if stays_paused.context("cannot read the state of the node's processes")? {
                    return Ok(Some(format!("all processes of {} are still paused", member.id)));
                }
            }
            Ok(None)
        })
    }
}

/// Polls `condition` for `duration`, and returns whether it was true every time.
///
/// This is used to detect a node that was left paused. A single poll is not enough: clock faults
/// briefly stop a process with ptrace at every `exec`, which looks like a pause in `/proc`.
fn stays_true_for(duration: Duration, mut condition: impl FnMut() -> Result<bool>) -> Result<bool> {
    let began = Instant::now();
    while condition()? {
        if began.elapsed() >= duration {
            return Ok(true);
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    Ok(false)
}

/// Kills a node, if it is running, and waits for it to exit. Its pending disk requests are carried
/// out if `finish_disk_io` is set, and otherwise discarded as in a power loss.
pub(in crate::run::faults) async fn kill_node(
    cluster: &NodeCluster,
    node: &str,
    finish_disk_io: bool,
) -> Result<Option<ProbeEvidence>> {
    cluster.prepare_kill(node).await;
    let Some(init_pid) = cluster.target(node).init_pid else {
        return Ok(None);
    };
    let disk = cluster.disk(node).cloned();
    // A process blocked on a FUSE request dies only once the request is answered (fuse(4)), but
    // before it sees the reply.
    let release_disk = move || match disk {
        Some(disk) if finish_disk_io => disk.unblock_after_kill(),
        Some(disk) => disk.disconnect_mounts(),
        None => {}
    };
    let killed = run_blocking(move || {
        Ok(process::kill_with_callback(init_pid, SIGNAL_TIMEOUT, release_disk)?)
    })
    .await?;
    cluster.wait_for_exit(node, SIGNAL_TIMEOUT).await?;
    Ok(Some(ProbeEvidence::from(killed).with_node(node)))
}

/// Verifies that all nodes killed by `fault` have restarted. Nodes may be slow to respond, so this
/// first unlocks the set of active faults to let other faults proceed.
pub(super) async fn verify_restarts(
    cluster: &NodeCluster,
    fault: &mut FaultToVerify<'_>,
) -> FaultVerification {
    fault.unlock_active_faults();
    let until = Instant::now() + RESPONSE_TIMEOUT;
    let mut seen = Vec::new();
    for node in &fault.resolved.nodes {
        let still_down = fault.update.after.down.contains(node);
        seen.push(verify_restart(cluster, node, still_down, until).await);
    }
    FaultVerification::from_observations(seen)
}

/// Verifies that a node has restarted, using its incarnation number if it reports one.
async fn verify_restart(
    cluster: &NodeCluster,
    node: &str,
    still_down: bool,
    deadline: Instant,
) -> FaultObservation {
    if cluster.is_down_and_not_a_member(node) {
        return FaultObservation::no_effect_on_node(
            node,
            true,
            "a membership change decides whether the node runs",
        );
    }
    if still_down {
        return FaultObservation::no_effect_on_node(
            node,
            true,
            "another fault keeps the node down",
        );
    }
    // The launch already confirmed that the program runs. It may have exited since, either on its
    // own (reported separately) or through the next fault, so only check that the incarnation is
    // new, if the system reports one.
    let bound = (deadline - Instant::now()).max(MIN_RESPONSE_TIMEOUT);
    let status = cluster.poll_until_ready(node, bound).await;
    let incarnation = status.ok().and_then(|status| status.incarnation);
    let ok = cluster.record_incarnation(node, incarnation);
    FaultObservation::Returned { ok, node: node.to_owned(), launched: true, incarnation }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_brief_stop_by_the_clock_tracer_is_not_a_leftover_pause() {
        let mut stopped = [true, true, false].into_iter();
        assert!(!stays_true_for(Duration::MAX, || Ok(stopped.next().unwrap())).unwrap());
        assert!(stays_true_for(Duration::from_millis(5), || Ok(true)).unwrap());
    }
}
