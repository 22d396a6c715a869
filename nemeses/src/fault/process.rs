//! Defines the faults that kill or pause a node's processes, once or repeatedly, and the
//! kill that also erases its disk.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::behaviour::{FaultBehaviour, FaultContext, hits_target};
use super::resolve::{exclude_down, exclude_down_or_paused};
use super::{DutyCycle, Fault, FaultInfo, FaultMechanism, ResolvedFault};
use crate::capability::Capability;
use crate::ordered::CollectByInsertion;
use crate::target::{FaultSkipReason, TargetChoice};
use crate::world::DesiredState;

pub(super) const KILL: FaultInfo = FaultInfo {
    name: "kill",
    about: "kill all processes of a node at once (SIGKILL); healing restarts the node",
    needs: &[Capability::Kill, Capability::Restart],
    nodes_min: 1,
    mechanism: FaultMechanism::Life,
    draw: |dice| Fault::Kill(KillFault { target: dice.random_target_node() }),
};

pub(super) const WIPE: FaultInfo = FaultInfo {
    name: "wipe",
    about: "kill one node and erase its disk; healing restarts the node without its data",
    needs: &[Capability::Kill, Capability::Restart],
    nodes_min: 2,
    mechanism: FaultMechanism::Life,
    draw: |dice| {
        let target = dice.aim.clone();
        let target = target.unwrap_or_else(|| TargetChoice::Any { order: dice.shuffled_nodes() });
        Fault::Wipe(WipeFault { target })
    },
};

pub(super) const PAUSE: FaultInfo = FaultInfo {
    name: "pause",
    about: "pause all processes of a node (SIGSTOP); healing resumes them",
    needs: &[Capability::Pause],
    nodes_min: 1,
    mechanism: FaultMechanism::Motion,
    draw: |dice| Fault::Pause(PauseFault { target: dice.random_target_node() }),
};

pub(super) const RESTART_STORM: FaultInfo = FaultInfo {
    name: "restart-storm",
    about: "kill a node repeatedly, each time shortly after it restarts",
    needs: &[Capability::Kill, Capability::Restart],
    nodes_min: 1,
    mechanism: FaultMechanism::Life,
    // Start-up and recovery take about 50 ms and an election 150 to 300 ms, so the uptime ranges
    // from just started to just serving again.
    draw: |dice| {
        Fault::RestartStorm(RestartStormFault {
            target: dice.random_target_node(),
            up_ms: dice.sample_fault_parameter(500, 50).into(),
            down_ms: dice.sample_fault_parameter(100, 1).into(),
        })
    },
};

pub(super) const STUTTER: FaultInfo = FaultInfo {
    name: "stutter",
    about: "repeatedly pause all processes of a node for a short time",
    needs: &[Capability::Pause],
    nodes_min: 1,
    mechanism: FaultMechanism::Motion,
    // Pauses range from less than a heartbeat interval to more than an election timeout, with
    // little time to catch up in between.
    draw: |dice| {
        Fault::Stutter(StutterFault {
            target: dice.random_target_node(),
            stop_ms: dice.sample_fault_parameter(20, 400).into(),
            run_ms: dice.sample_fault_parameter(200, 20).into(),
        })
    },
};

/// Kills a node's processes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Kill")]
pub struct KillFault {
    /// The target nodes.
    pub target: TargetChoice,
}

/// Kills one node and erases its disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WipeFault {
    /// The target node.
    pub target: TargetChoice,
}

/// Pauses a node's processes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Pause")]
pub struct PauseFault {
    /// The target nodes.
    pub target: TargetChoice,
}

/// Kills a node's processes repeatedly.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "RestartStorm")]
pub struct RestartStormFault {
    /// The target nodes.
    pub target: TargetChoice,
    /// Time between a restart and the next kill, in milliseconds; at least 1.
    pub up_ms: u64,
    /// Time that the node stays down after each kill, in milliseconds; at least 1.
    pub down_ms: u64,
}

/// Pauses a node's processes repeatedly.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Stutter")]
pub struct StutterFault {
    /// The target nodes.
    pub target: TargetChoice,
    /// Length of each pause, in milliseconds; at least 1.
    pub stop_ms: u64,
    /// Time between two pauses, in milliseconds; at least 1.
    pub run_ms: u64,
}

fn resolve_kill(
    target: &TargetChoice,
    context: &FaultContext<'_>,
) -> Result<ResolvedFault, FaultSkipReason> {
    let nodes = target.resolve(context, exclude_down(context.now))?;
    let state =
        DesiredState { down: nodes.iter().cloned().collect_btree(), ..DesiredState::default() };
    Ok(ResolvedFault { nodes, key: target.targeted_key_placement(context.roles), state })
}

fn resolve_pause(
    target: &TargetChoice,
    context: &FaultContext<'_>,
) -> Result<ResolvedFault, FaultSkipReason> {
    let nodes = target.resolve(context, exclude_down_or_paused(context.now))?;
    let state =
        DesiredState { paused: nodes.iter().cloned().collect_btree(), ..DesiredState::default() };
    Ok(ResolvedFault { nodes, key: target.targeted_key_placement(context.roles), state })
}

fn check_nonzero_durations(durations_ms: [(&str, u64); 2]) -> Result<(), String> {
    match durations_ms.iter().find(|(_, ms)| *ms == 0) {
        Some((name, _)) => Err(format!("`{name}` is 0; it must be at least 1 ms")),
        None => Ok(()),
    }
}

impl FaultBehaviour for KillFault {
    fn info(&self) -> &'static FaultInfo {
        &KILL
    }

    hits_target!();

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        resolve_kill(&self.target, context)
    }
}

impl FaultBehaviour for WipeFault {
    fn info(&self) -> &'static FaultInfo {
        &WIPE
    }

    hits_target!();

    fn validate_parameters(&self) -> Result<(), String> {
        match self.target.minority_or_majority_label() {
            Some(label) => Err(format!("`wipe` hits one node, not a {label}")),
            None => Ok(()),
        }
    }

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        let resolved = resolve_kill(&self.target, context)?;
        let is_out = |node| context.now.down.contains(node) || context.now.removed.contains(node);
        if resolved.nodes.len() > 1 {
            return Err(FaultSkipReason("`wipe` hits one node at a time".into()));
        }
        if context.nodes.len() < 2 || context.nodes.iter().any(is_out) {
            return Err(FaultSkipReason(
                "a wipe needs all other nodes, because it could destroy the last copy".into(),
            ));
        }
        Ok(resolved)
    }
}

impl FaultBehaviour for PauseFault {
    fn info(&self) -> &'static FaultInfo {
        &PAUSE
    }

    hits_target!();

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        resolve_pause(&self.target, context)
    }
}

impl FaultBehaviour for RestartStormFault {
    fn info(&self) -> &'static FaultInfo {
        &RESTART_STORM
    }

    hits_target!();

    fn duty_cycle(&self) -> Option<DutyCycle> {
        Some(DutyCycle { on_ms: self.down_ms, off_ms: self.up_ms })
    }

    fn validate_parameters(&self) -> Result<(), String> {
        check_nonzero_durations([("down_ms", self.down_ms), ("up_ms", self.up_ms)])
    }

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        resolve_kill(&self.target, context)
    }
}

impl FaultBehaviour for StutterFault {
    fn info(&self) -> &'static FaultInfo {
        &STUTTER
    }

    hits_target!();

    fn duty_cycle(&self) -> Option<DutyCycle> {
        Some(DutyCycle { on_ms: self.stop_ms, off_ms: self.run_ms })
    }

    fn validate_parameters(&self) -> Result<(), String> {
        check_nonzero_durations([("stop_ms", self.stop_ms), ("run_ms", self.run_ms)])
    }

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        resolve_pause(&self.target, context)
    }
}
