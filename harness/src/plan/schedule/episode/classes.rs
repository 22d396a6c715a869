//! The classes of steps, each an action and a target, and how likely each is in each state of the
//! cluster.
//!
//! The weights follow studies of real failures: most need at most three events in a specific order,
//! and a partition that isolates a single node (Alquraan et al., "An Analysis of
//! Network-Partitioning Failures in Cloud Systems", OSDI 2018). They also follow the cost of a step.
//! A failover takes long, so short steps run while the store is busy with one.

use squall_nemeses::FaultMechanism;

use crate::plan::fault_info;

/// What a step does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StepAction {
    /// Kills a node or cuts its power.
    Crash,
    Pause,
    /// Cuts all of a node's links to other nodes.
    Isolate,
    /// Cuts some of those links.
    Cut,
    /// Kills or pauses one program of a node.
    StopProgram,
    DegradeLinks,
    DegradeDisk,
    SkewClock,
    /// Any other fault that leaves a node in the cluster, such as a CPU limit.
    Strain,
    /// Asks the store to do something: a custom fault without `end`, or a leadership transfer.
    Operate,
    /// Gets an episode of its own, because it needs a healthy cluster or has unknown effects.
    Solo,
}

/// The node that a step hits, relative to the earlier steps of its episode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StepRelation {
    /// A leader: usually the successor of the latest victim.
    Leader,
    /// The latest victim.
    Same,
    /// One other node of the victim's role.
    Replica,
    /// All other nodes of the victim's role.
    Replicas,
    /// A node of another role.
    OtherRole,
    /// All nodes of a role or of the cluster.
    All,
    /// The victim, a leader or all nodes, whichever suits the action.
    Any,
}

/// What the generator knows about the cluster between two steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClusterState {
    /// No node is out.
    Calm,
    /// A node is out, and the store has not reacted yet.
    Failing,
    /// A node is out, and the store has had time to go on without it.
    Degraded,
    /// A node has just returned.
    Returning,
}

/// An action, its target, and its weight in each [`ClusterState`].
pub(super) type StepClass = (StepAction, StepRelation, [u32; 4]);

pub(super) const STEP_CLASSES: [StepClass; 23] = {
    use StepAction::*;
    use StepRelation::*;
    [
        (Crash, Leader, [14, 0, 8, 14]),
        (Crash, Same, [0, 4, 5, 18]),
        (Crash, Replica, [3, 13, 3, 2]),
        (Crash, Replicas, [0, 2, 24, 9]),
        (Crash, OtherRole, [2, 70, 5, 2]),
        (Crash, All, [11, 1, 5, 9]),
        (Pause, Leader, [38, 0, 5, 34]),
        (Pause, Same, [0, 7, 12, 6]),
        (Pause, Replica, [5, 5, 5, 4]),
        (Pause, Replicas, [0, 1, 8, 4]),
        (Pause, OtherRole, [2, 6, 8, 2]),
        (Isolate, Leader, [42, 0, 12, 42]),
        (Isolate, Same, [0, 170, 60, 3]),
        (Isolate, Replica, [7, 4, 5, 4]),
        (Isolate, OtherRole, [2, 4, 5, 2]),
        (Cut, Leader, [18, 0, 6, 14]),
        (Cut, Replica, [6, 0, 2, 3]),
        (StopProgram, Any, [30, 8, 5, 25]),
        (DegradeLinks, Any, [5, 4, 4, 2]),
        (DegradeDisk, Any, [14, 1, 3, 9]),
        (SkewClock, Any, [2, 28, 2, 1]),
        (Strain, Any, [10, 6, 4, 6]),
        (Operate, Any, [3, 6, 6, 3]),
    ]
};

impl StepAction {
    /// Returns the action of a fault kind on a whole node. `repeatable` are the custom faults
    /// without `end`.
    pub(super) fn from_kind(kind: &str, repeatable: &[String]) -> StepAction {
        use FaultMechanism::{Clocks, Commands, Disks, Links, System};
        match (kind, fault_info(kind).map(|info| info.mechanism)) {
            _ if kind == "transfer" || repeatable.iter().any(|it| it == kind) => {
                StepAction::Operate
            }
            ("wipe", _) | (_, Ok(System | Commands)) => StepAction::Solo,
            ("kill" | "power" | "torn", _) => StepAction::Crash,
            ("pause", _) => StepAction::Pause,
            ("partition", _) => StepAction::Isolate,
            (_, Ok(Links)) => StepAction::DegradeLinks,
            (_, Ok(Disks)) => StepAction::DegradeDisk,
            (_, Ok(Clocks)) => StepAction::SkewClock,
            _ => StepAction::Strain,
        }
    }

    /// Returns whether the action stops a node or a program, or cuts links.
    pub(super) fn is_outage(self) -> bool {
        self <= StepAction::StopProgram
    }
}
