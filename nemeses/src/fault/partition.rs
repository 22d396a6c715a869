//! Defines the network partition fault. [`crate::partition`] computes the cuts of each shape.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::behaviour::{FaultBehaviour, FaultContext, NodeRoleQuery};
use super::resolve::{
    check_node_names, check_order_complete, check_target_choice, exclude_down,
    first_targetable_node, order_with_joined_nodes, skip_for_no_active_key,
};
use super::{Fault, FaultInfo, FaultMechanism, FaultRng, ResolvedFault};
use crate::capability::Capability;
use crate::ordered::CollectByInsertion;
use crate::partition::{self, NodeCuts};
use crate::target::{FaultSkipReason, TargetChoice};
use crate::world::DesiredState;

pub(super) const PARTITION: FaultInfo = FaultInfo {
    name: "partition",
    about: "partition the network in one of these ways: two halves, a ring of overlapping \
         majorities, a bridge, a one-way cut, one isolated node, or a coordinator cut off from \
         its replicas",
    needs: &[],
    nodes_min: 2,
    mechanism: FaultMechanism::Cuts,
    draw: |dice| Fault::Partition(PartitionFault { shape: PartitionShape::generate(dice) }),
};

/// Cuts links between nodes, silently.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Partition")]
pub struct PartitionFault {
    /// The shape of the partition.
    pub shape: PartitionShape,
}

/// Which links a partition cuts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(rename = "Shape")]
pub enum PartitionShape {
    /// Separates the first half of the nodes from the rest.
    Halves {
        /// All nodes.
        #[serde(default)]
        order: Vec<String>,
    },
    /// Every node can reach a majority, but no two nodes reach the same majority.
    MajoritiesRing {
        /// All nodes.
        #[serde(default)]
        order: Vec<String>,
    },
    /// Two halves that are connected only through the first node.
    Bridge {
        /// All nodes.
        #[serde(default)]
        order: Vec<String>,
    },
    /// Some nodes can receive packets from the others but cannot send to them.
    OneWay {
        /// The nodes whose outgoing packets are dropped.
        muted: Vec<String>,
    },
    /// Isolates one node; with several target nodes, each is isolated separately.
    IsolateOne {
        /// The nodes to isolate.
        target: TargetChoice,
    },
    /// The coordinator of a key in use, cut from a majority of the key's replicas.
    CutCoordinator {
        /// As in [`TargetChoice::Coordinator`].
        #[serde(default)]
        key_pick: u32,
        /// The order in which the coordinator is chosen (if any node can coordinate) and in which
        /// replicas are cut off.
        #[serde(default)]
        order: Vec<String>,
    },
}

impl PartitionShape {
    /// Generates a random partition shape. At least two times in seven it isolates a single node,
    /// because that is the most common partition in practice.
    fn generate(rng: &mut FaultRng<'_>) -> PartitionShape {
        let order = rng.shuffled_nodes();
        // A ring or a bridge needs at least three nodes.
        let many = rng.nodes.len() > 2;
        match rng.random_below(7) {
            // With a fixed target, always isolate that target.
            _ if rng.aim.is_some() => {
                PartitionShape::IsolateOne { target: rng.random_target_node() }
            }
            0 => PartitionShape::Halves { order },
            1 if many => PartitionShape::MajoritiesRing { order },
            2 if many => PartitionShape::Bridge { order },
            3 => PartitionShape::OneWay { muted: random_muted_nodes(order, rng) },
            4 if rng.system_has_capability(Capability::Replicas) => {
                PartitionShape::CutCoordinator { key_pick: rng.random_key_index(), order }
            }
            _ => PartitionShape::IsolateOne { target: rng.random_target_node() },
        }
    }
}

/// Chooses the nodes whose outgoing traffic a one-way partition drops. It picks one node, all but
/// one, or half of them, because these cases are the most disruptive.
fn random_muted_nodes(order: Vec<String>, rng: &mut FaultRng<'_>) -> Vec<String> {
    let n = order.len();
    let n_muted = rng.choose(&[1, n.saturating_sub(1), n / 2]).unwrap_or(1).max(1);
    order.into_iter().take(n_muted).collect()
}

impl FaultBehaviour for PartitionFault {
    fn info(&self) -> &'static FaultInfo {
        &PARTITION
    }

    fn target(&self) -> Option<&TargetChoice> {
        match &self.shape {
            PartitionShape::IsolateOne { target } => Some(target),
            _ => None,
        }
    }

    fn target_mut(&mut self) -> Option<&mut TargetChoice> {
        match &mut self.shape {
            PartitionShape::IsolateOne { target } => Some(target),
            _ => None,
        }
    }

    fn target_order_mut(&mut self) -> Option<&mut Vec<String>> {
        match &mut self.shape {
            PartitionShape::IsolateOne { target } => target.preference_order_mut(),
            PartitionShape::OneWay { .. } => None,
            PartitionShape::Halves { order }
            | PartitionShape::MajoritiesRing { order }
            | PartitionShape::Bridge { order }
            | PartitionShape::CutCoordinator { order, .. } => Some(order),
        }
    }

    fn validate(&self, nodes: &[String]) -> Result<(), String> {
        match &self.shape {
            PartitionShape::IsolateOne { target } => check_target_choice(target, nodes),
            PartitionShape::OneWay { muted } if muted.is_empty() => Err("`muted` is empty".into()),
            PartitionShape::OneWay { muted } => check_node_names(muted, nodes),
            PartitionShape::Halves { order }
            | PartitionShape::MajoritiesRing { order }
            | PartitionShape::Bridge { order }
            | PartitionShape::CutCoordinator { order, .. } => {
                check_node_names(order, nodes)?;
                check_order_complete(order, nodes)
            }
        }
    }

    fn role_query(&self) -> NodeRoleQuery {
        match &self.shape {
            PartitionShape::IsolateOne { target } => target.required_roles(),
            PartitionShape::CutCoordinator { key_pick, .. } => NodeRoleQuery::for_key(*key_pick),
            _ => NodeRoleQuery::default(),
        }
    }

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        let FaultContext { nodes, now, roles, .. } = *context;
        let mut targets = Vec::new();
        let mut key = None;
        // Include nodes that joined later; otherwise they would bridge the partition.
        let cuts = match &self.shape {
            PartitionShape::Halves { order } => {
                partition::halves(&order_with_joined_nodes(order, nodes))
            }
            PartitionShape::MajoritiesRing { order } => {
                partition::majorities_ring(&order_with_joined_nodes(order, nodes))
            }
            PartitionShape::Bridge { order } => {
                partition::bridge(&order_with_joined_nodes(order, nodes))
            }
            PartitionShape::OneWay { muted } => {
                // With exact targets, only those stop hearing the muted nodes.
                targets.extend(roles.struck.iter().flat_map(|struck| struck.nodes.clone()));
                let mut cuts = partition::one_way(muted, nodes);
                cuts.retain(|(_, to)| targets.is_empty() || targets.contains(to));
                cuts
            }
            PartitionShape::IsolateOne { target } => {
                targets = target.resolve(context, exclude_down(now))?;
                targets.iter().flat_map(|alone| partition::isolate(alone, nodes)).collect_btree()
            }
            PartitionShape::CutCoordinator { order, .. } => {
                let served = roles.key.as_ref().ok_or_else(skip_for_no_active_key)?;
                let replayed = roles.struck.as_ref().and_then(|struck| struck.nodes.first());
                let coordinator = replayed.or(served.coordinator.as_ref()).cloned();
                let coordinator = coordinator
                    .map_or_else(|| first_targetable_node(order, exclude_down(now)), Ok)?;
                let mut replicas = served.replicas.clone();
                replicas.sort_by_key(|replica| order.iter().position(|ordered| ordered == replica));
                let cuts = partition::cut_coordinator(&coordinator, &replicas);
                targets = vec![coordinator];
                key = Some(served.clone());
                cuts
            }
        };
        // The observed roles may name unknown nodes; drop the cuts that involve them.
        let cuts: NodeCuts = cuts
            .into_iter()
            .filter(|(from, to)| nodes.contains(from) && nodes.contains(to))
            .collect_btree();
        if cuts.is_empty() {
            return Err(FaultSkipReason(format!(
                "this partition shape cuts no link in a cluster of {} nodes",
                nodes.len()
            )));
        }
        Ok(ResolvedFault {
            nodes: targets,
            key,
            state: DesiredState { cuts, ..DesiredState::default() },
        })
    }
}
