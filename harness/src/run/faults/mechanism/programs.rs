//! Kills, restarts, pauses and resumes single programs of a node, and verifies each action.

use std::time::Duration;

use anyhow::Result;
use squall_nemeses::deadline::AdaptiveDeadline;
use squall_nemeses::{DesiredState, ProbeEvidence, StateTransition};

use super::processes::SIGNAL_TIMEOUT;
use super::{FaultStateUpdate, FaultToVerify};
use crate::plan::scope::{PROGRAM_SEPARATOR, program_target};
use crate::run::cluster::NodeCluster;
use crate::run::cluster::programs::ProgramOnNode;
use crate::run::faults::probe::{FaultObservation, FaultVerification};
use crate::run::faults::run_blocking;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, PartialEq, Eq)]
enum ProgramSignal {
    Kill,
    Pause,
    Resume,
}

/// Removes the actions on programs from `change`, since all other mechanisms act on whole nodes.
pub(in crate::run::faults) fn without_programs(mut change: StateTransition) -> StateTransition {
    for targets in [&mut change.kill, &mut change.restart, &mut change.pause, &mut change.resume] {
        targets.retain(|target| !target.contains(PROGRAM_SEPARATOR));
    }
    change
}

/// Brings all programs into their desired state, after their nodes have reached theirs.
pub(super) async fn apply(cluster: &NodeCluster, update: &mut FaultStateUpdate) -> Result<()> {
    let FaultStateUpdate { before, after, change, evidence, .. } = update;
    for node in cluster.nodes() {
        for program in cluster.programs(&node.id) {
            let target = program_target(&node.id, &program.program.name);
            let is_paused =
                |it: &DesiredState| it.paused.contains(&target) && !it.down.contains(&target);
            match (before.down.contains(&target), after.down.contains(&target)) {
                (false, true) => {
                    program.hold()?;
                    evidence.extend(signal(cluster, &program, ProgramSignal::Kill).await?);
                    continue;
                }
                (true, false) => program.release()?,
                _ => {}
            }
            match (is_paused(before), is_paused(after)) {
                (false, true) => {
                    evidence.extend(signal(cluster, &program, ProgramSignal::Pause).await?)
                }
                (true, false) if !after.paused.contains(&node.id) => {
                    evidence.extend(signal(cluster, &program, ProgramSignal::Resume).await?)
                }
                // Resuming the node has resumed all of its programs.
                (true, true) if change.resume.contains(&node.id) => {
                    signal(cluster, &program, ProgramSignal::Pause).await?;
                }
                _ => {}
            }
        }
    }
    Ok(())
}

/// Returns the PID of the node's init process if the program is running.
async fn find_running(cluster: &NodeCluster, program: &ProgramOnNode<'_>) -> Result<Option<u32>> {
    let Some(init_pid) = cluster.target(program.node).init_pid else { return Ok(None) };
    let processes = program.processes();
    run_blocking(move || Ok(processes.is_running(init_pid)?.then_some(init_pid))).await
}

/// Signals all processes of a program. Returns no evidence if it has none.
async fn signal(
    cluster: &NodeCluster,
    program: &ProgramOnNode<'_>,
    signal: ProgramSignal,
) -> Result<Option<ProbeEvidence>> {
    let Some(init_pid) = find_running(cluster, program).await? else { return Ok(None) };
    if signal == ProgramSignal::Kill {
        program.expect_exit()?;
    }
    let (processes, disk) = (program.processes(), cluster.disk(program.node).cloned());
    // A process that is blocked on disk I/O stops only once its request completes.
    let release_disk = move || {
        if let Some(disk) = disk {
            disk.unblock();
        }
    };
    let evidence: ProbeEvidence = run_blocking(move || {
        Ok(match signal {
            ProgramSignal::Kill => processes.kill(init_pid, SIGNAL_TIMEOUT, release_disk)?.into(),
            ProgramSignal::Pause => processes.pause(init_pid, SIGNAL_TIMEOUT, release_disk)?.into(),
            ProgramSignal::Resume => processes.resume(init_pid, SIGNAL_TIMEOUT)?.into(),
        })
    })
    .await?;
    Ok(Some(evidence.with_node(program.node)))
}

/// Verifies that the programs which `fault` killed run again. Returns `None` if it killed whole nodes.
pub(super) async fn verify_restarts(
    cluster: &NodeCluster,
    fault: &mut FaultToVerify<'_>,
) -> Result<Option<FaultVerification>> {
    let (after, mut seen) = (&fault.update.after, Vec::new());
    for node in &fault.resolved.nodes {
        for program in cluster.programs(node) {
            let target = program_target(node, &program.program.name);
            if !fault.resolved.state.down.contains(&target) {
                continue;
            }
            let unchanged = |why| FaultObservation::no_effect_on_node(node, true, why);
            seen.push(if program.program.started_by.is_some() {
                unchanged("another program on the node is responsible for the restart")
            } else if after.down.contains(node) || after.paused.contains(node) {
                unchanged("another fault keeps the node from running")
            } else {
                let ok = wait_for_restart(cluster, &program).await?;
                FaultObservation::Returned {
                    ok,
                    node: node.clone(),
                    launched: ok,
                    incarnation: None,
                }
            });
        }
    }
    Ok((!seen.is_empty()).then(|| FaultVerification::from_observations(seen)))
}

/// Returns whether the program has started. If it crashes at once, that is reported separately.
async fn wait_for_restart(cluster: &NodeCluster, program: &ProgramOnNode<'_>) -> Result<bool> {
    let limit =
        AdaptiveDeadline::for_processes(SIGNAL_TIMEOUT, cluster.target(program.node).init_pid);
    while cluster.is_running(program.node) && find_running(cluster, program).await?.is_none() {
        if limit.is_over() {
            return Ok(false);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(true)
}
