//! Defines the faults that kill or pause a node's processes, once or repeatedly.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::family::{Family, Scene, hits_target};
use super::settle::{unless_down, unless_down_or_paused};
use super::{Fault, FaultInfo, Mechanism, Pulse, Resolved};
use crate::capability::Capability;
use crate::ordered::Gather;
use crate::target::{Skipped, TargetChoice};
use crate::world::State;

pub(super) const KILL: FaultInfo = FaultInfo {
    name: "kill",
    about: "kill all processes of a node at once (SIGKILL); healing restarts the node",
    needs: &[Capability::Kill, Capability::Restart],
    nodes_min: 1,
    mechanism: Mechanism::Life,
    draw: |dice| Fault::Kill(Kill { target: dice.target() }),
};

pub(super) const PAUSE: FaultInfo = FaultInfo {
    name: "pause",
    about: "pause all processes of a node (SIGSTOP); healing resumes them",
    needs: &[Capability::Pause],
    nodes_min: 1,
    mechanism: Mechanism::Motion,
    draw: |dice| Fault::Pause(Pause { target: dice.target() }),
};

pub(super) const RESTART_STORM: FaultInfo = FaultInfo {
    name: "restart-storm",
    about: "kill a node repeatedly, each time shortly after it restarts",
    needs: &[Capability::Kill, Capability::Restart],
    nodes_min: 1,
    mechanism: Mechanism::Life,
    // Start-up and recovery take about 50 ms and an election 150 to 300 ms, so the uptime ranges
    // from just started to just serving again.
    draw: |dice| {
        Fault::RestartStorm(RestartStorm {
            target: dice.target(),
            up_ms: dice.between(500, 50).into(),
            down_ms: dice.between(100, 1).into(),
        })
    },
};

pub(super) const STUTTER: FaultInfo = FaultInfo {
    name: "stutter",
    about: "repeatedly pause all processes of a node for a short time",
    needs: &[Capability::Pause],
    nodes_min: 1,
    mechanism: Mechanism::Motion,
    // Pauses range from less than a heartbeat interval to more than an election timeout, with
    // little time to catch up in between.
    draw: |dice| {
        Fault::Stutter(Stutter {
            target: dice.target(),
            stop_ms: dice.between(20, 400).into(),
            run_ms: dice.between(200, 20).into(),
        })
    },
};

/// Kills a node's processes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Kill {
    /// The target nodes.
    pub target: TargetChoice,
}

/// Pauses a node's processes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Pause {
    /// The target nodes.
    pub target: TargetChoice,
}

/// Kills a node's processes repeatedly.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RestartStorm {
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
pub struct Stutter {
    /// The target nodes.
    pub target: TargetChoice,
    /// Length of each pause, in milliseconds; at least 1.
    pub stop_ms: u64,
    /// Time between two pauses, in milliseconds; at least 1.
    pub run_ms: u64,
}

fn killed(target: &TargetChoice, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
    let nodes = target.settle(scene, unless_down(scene.now))?;
    let state = State { down: nodes.iter().cloned().gather(), ..State::default() };
    Ok(Resolved { nodes, key: target.key(scene.roles), state })
}

fn paused(target: &TargetChoice, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
    let nodes = target.settle(scene, unless_down_or_paused(scene.now))?;
    let state = State { paused: nodes.iter().cloned().gather(), ..State::default() };
    Ok(Resolved { nodes, key: target.key(scene.roles), state })
}

fn check_beat(beat: [(&str, u64); 2]) -> Result<(), String> {
    match beat.iter().find(|(_, ms)| *ms == 0) {
        Some((name, _)) => Err(format!("`{name}` is 0; it must be at least 1 ms")),
        None => Ok(()),
    }
}

impl Family for Kill {
    fn info(&self) -> &'static FaultInfo {
        &KILL
    }

    hits_target!();

    fn resolve(&self, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
        killed(&self.target, scene)
    }
}

impl Family for Pause {
    fn info(&self) -> &'static FaultInfo {
        &PAUSE
    }

    hits_target!();

    fn resolve(&self, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
        paused(&self.target, scene)
    }
}

impl Family for RestartStorm {
    fn info(&self) -> &'static FaultInfo {
        &RESTART_STORM
    }

    hits_target!();

    fn pulse(&self) -> Option<Pulse> {
        Some(Pulse { on_ms: self.down_ms, off_ms: self.up_ms })
    }

    fn check(&self) -> Result<(), String> {
        check_beat([("down_ms", self.down_ms), ("up_ms", self.up_ms)])
    }

    fn resolve(&self, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
        killed(&self.target, scene)
    }
}

impl Family for Stutter {
    fn info(&self) -> &'static FaultInfo {
        &STUTTER
    }

    hits_target!();

    fn pulse(&self) -> Option<Pulse> {
        Some(Pulse { on_ms: self.stop_ms, off_ms: self.run_ms })
    }

    fn check(&self) -> Result<(), String> {
        check_beat([("stop_ms", self.stop_ms), ("run_ms", self.run_ms)])
    }

    fn resolve(&self, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
        paused(&self.target, scene)
    }
}
