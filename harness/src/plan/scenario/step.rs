//! The steps of a scenario, as the parser returns them.

use serde_json::{Map, Value};
use squall_checker::history::steps::ExpectedResult;
use squall_workloads::StoreRequest;

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Step {
    /// Sends a request, and waits for its result.
    Request(ScenarioRequest),
    /// Sends a request that stays open, with the name by which a later step waits for it.
    Begin(ScenarioRequest, Option<String>),
    Fault(FaultStep),
    /// Injects a fault, heals it at once, and waits for the nodes.
    Restart(FaultStep),
    Heal(HealStep),
    /// Waits for something, for at most that many milliseconds if a limit is given.
    Wait(Awaited, Option<u64>),
    Sleep {
        ms: u64,
    },
    StartWorkload,
    StopWorkload,
    /// Begins one of the `times` passes through the steps that follow it.
    Repeat {
        times: u32,
    },
    End,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Awaited {
    /// The nodes exist and are ready.
    Nodes(NodeSelection),
    /// The request succeeds or has the result that it expects. It is repeated until then.
    Request(ScenarioRequest),
    /// The open request of that name ends, or all do.
    OpenRequests(Option<String>),
    /// The workload has that many more writes acknowledged.
    Writes(u64),
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ScenarioRequest {
    pub(crate) request: StoreRequest,
    /// The index of the workload whose rules apply to the request.
    pub(crate) workload: usize,
    /// Without a node, the request goes to one node after another until it is not refused.
    pub(crate) node: Option<NodeChoice>,
    /// The name that the request's node gets.
    pub(crate) name: Option<String>,
    /// The name of the client. By default, each node has one.
    pub(crate) client: Option<String>,
    pub(crate) expected: Vec<ExpectedResult>,
    pub(crate) within_ms: Option<u64>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct FaultStep {
    pub(crate) kind: &'static str,
    pub(crate) targets: NodeSelection,
    /// The other ends of the links. By default, those are all other nodes.
    pub(crate) peers: NodeSelection,
    pub(crate) direction: LinkDirection,
    /// The program to hit on each node, instead of the whole node.
    pub(crate) program: Option<String>,
    /// The fields that the step sets, named as in a plan.
    pub(crate) settings: Map<String, Value>,
    /// Heals the fault after this time.
    pub(crate) for_ms: Option<u64>,
}

/// Which links of its targets a fault hits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LinkDirection {
    /// Both directions between the targets and their peers.
    Both,
    /// Only the packets from the targets to their peers.
    Outgoing,
    /// All links of each target, including those between the targets.
    Isolated,
}

/// Selects the active faults that fit all of its conditions.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct HealStep {
    pub(crate) kinds: Vec<&'static str>,
    pub(crate) nodes: Vec<NodeChoice>,
}

/// Some nodes, and the name that they get.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct NodeSelection {
    pub(crate) choices: Vec<NodeChoice>,
    pub(crate) name: Option<String>,
}

/// A word that stands for nodes, such as `leader@store`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeChoice {
    pub(crate) word: NodeWord,
    pub(crate) role: Option<String>,
    /// The group, such as a shard, whose leader is meant.
    pub(crate) group: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NodeWord {
    /// A node such as `n2`, or the nodes that an earlier step has named.
    Named(String),
    Leader,
    /// A leader other than the one that a step chose last.
    NewLeader,
    Follower,
    Followers,
    Any,
    /// The nodes that have no name, and that the step does not choose otherwise.
    Others,
    Minority,
    Majority,
    All,
}

impl NodeWord {
    pub(super) const NAMES: [(&str, NodeWord); 9] = [
        ("leader", NodeWord::Leader),
        ("new-leader", NodeWord::NewLeader),
        ("follower", NodeWord::Follower),
        ("followers", NodeWord::Followers),
        ("any", NodeWord::Any),
        ("others", NodeWord::Others),
        ("minority", NodeWord::Minority),
        ("majority", NodeWord::Majority),
        ("all", NodeWord::All),
    ];

    pub(crate) fn needs_leader(&self) -> bool {
        matches!(
            self,
            NodeWord::Leader | NodeWord::NewLeader | NodeWord::Follower | NodeWord::Followers
        )
    }
}
