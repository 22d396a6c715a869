//! Defines power loss on one node, a minority, a majority or all nodes, either clean or during an
//! fsync (torn write).

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::KILL_AND_RESTART;
use crate::disk::{DiskFaultState, PowerCut};
use crate::fault::behaviour::{FaultBehaviour, FaultContext};
use crate::fault::resolve::{check_target_choice, exclude_down};
use crate::fault::{Fault, FaultInfo, FaultMechanism, FaultRng, NodeRoleQuery, ResolvedFault};
use crate::ordered::CollectByInsertion;
use crate::shorthand::{
    ExternallyTagged, add_bare_variant_names_to_schema, deserialize_name_or_table,
};
use crate::target::{FaultSkipReason, TargetChoice, TargetNodeSelection};
use crate::world::DesiredState;

pub(in crate::fault) const POWER: FaultInfo = FaultInfo {
    name: "power",
    about: "cut the power to one node, a minority, a majority or all nodes, losing all data that was \
         not fsynced; healing restarts the nodes",
    needs: KILL_AND_RESTART,
    nodes_min: 1,
    mechanism: FaultMechanism::Disks,
    draw: |dice| Fault::Power(PowerLossFault { hits: PowerLossScope::generate(dice) }),
};

pub(in crate::fault) const TORN: FaultInfo = FaultInfo {
    name: "torn",
    about: "cut the power during an fsync (torn write): an arbitrary subset of the unsynced sectors \
         and directory entries survives",
    needs: KILL_AND_RESTART,
    nodes_min: 1,
    mechanism: FaultMechanism::Disks,
    draw: |dice| {
        Fault::Torn(TornWriteFault {
            hits: PowerLossScope::generate(dice),
            seed: u64::from(dice.random_below(u32::MAX)),
        })
    },
};

/// The nodes that lose power. Every choice except `one` can be written as a plain string.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, remote = "Self")]
#[schemars(transform = add_bare_variant_names_to_schema)]
#[schemars(rename = "Hits")]
pub enum PowerLossScope {
    /// One node.
    One(TargetChoice),
    /// The largest minority of the members.
    Minority(TargetNodeSelection),
    /// A majority of the members.
    Majority(TargetNodeSelection),
    /// All nodes at once.
    All,
}

impl Serialize for PowerLossScope {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        PowerLossScope::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for PowerLossScope {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<PowerLossScope, D::Error> {
        deserialize_name_or_table(deserializer)
    }
}

impl ExternallyTagged for PowerLossScope {
    fn deserialize_tagged<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<PowerLossScope, D::Error> {
        PowerLossScope::deserialize(deserializer)
    }
}

/// Cuts the power: all data that is not durable is lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Power")]
pub struct PowerLossFault {
    /// The nodes that lose power.
    pub hits: PowerLossScope,
}

/// Cuts the power during an fsync, if the node performs one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Torn")]
pub struct TornWriteFault {
    /// The nodes that lose power.
    pub hits: PowerLossScope,
    /// Seed that, combined with each node's name, selects which unsynced data survives.
    pub seed: u64,
}

impl PowerLossScope {
    /// Generates a random scope: one node half of the time, a majority or all nodes a quarter each.
    fn generate(rng: &mut FaultRng<'_>) -> PowerLossScope {
        match rng.random_below(4) {
            0 => PowerLossScope::Majority(TargetNodeSelection {
                order: rng.shuffled_nodes(),
                leader: None,
            }),
            1 => PowerLossScope::All,
            _ => PowerLossScope::One(rng.random_target_node()),
        }
    }

    /// Returns the equivalent target choice, or `None` if all nodes lose power.
    fn to_target_choice(&self) -> Option<TargetChoice> {
        match self {
            PowerLossScope::One(target) => Some(target.clone()),
            PowerLossScope::Minority(some) => Some(TargetChoice::Minority(some.clone())),
            PowerLossScope::Majority(most) => Some(TargetChoice::Majority(most.clone())),
            PowerLossScope::All => None,
        }
    }

    fn target(&self) -> Option<&TargetChoice> {
        match self {
            PowerLossScope::One(target) => Some(target),
            PowerLossScope::Minority(_) | PowerLossScope::Majority(_) | PowerLossScope::All => None,
        }
    }

    fn target_mut(&mut self) -> Option<&mut TargetChoice> {
        match self {
            PowerLossScope::One(target) => Some(target),
            PowerLossScope::Minority(_) | PowerLossScope::Majority(_) | PowerLossScope::All => None,
        }
    }

    fn target_order_mut(&mut self) -> Option<&mut Vec<String>> {
        match self {
            PowerLossScope::One(target) => target.preference_order_mut(),
            PowerLossScope::Minority(several) | PowerLossScope::Majority(several) => {
                Some(&mut several.order)
            }
            PowerLossScope::All => None,
        }
    }

    /// Returns how many of `n_members` members lose power.
    pub(in crate::fault) fn n_targets(&self, n_members: usize) -> usize {
        self.to_target_choice().map_or(n_members, |choice| choice.n_targets(n_members))
    }

    fn validate(&self, nodes: &[String]) -> Result<(), String> {
        if let PowerLossScope::One(target) = self
            && let Some(word) = target.minority_or_majority_label()
        {
            return Err(format!(
                "`one` takes a single node, but the target `{word}` selects several nodes; use \
                 `hits = \"{word}\"` instead"
            ));
        }
        self.to_target_choice().map_or(Ok(()), |choice| check_target_choice(&choice, nodes))
    }

    fn role_query(&self) -> NodeRoleQuery {
        self.to_target_choice()
            .map_or_else(NodeRoleQuery::default, |choice| choice.required_roles())
    }

    /// Resolves the nodes that lose power. The fault is skipped unless at least one is running.
    fn resolve(
        &self,
        context: &FaultContext<'_>,
        power_cut_for_node: impl Fn(&str) -> PowerCut,
    ) -> Result<ResolvedFault, FaultSkipReason> {
        let choice = self.to_target_choice();
        let (nodes, down) = match &choice {
            Some(choice) => {
                let nodes = choice.resolve(context, exclude_down(context.now))?;
                (nodes.clone(), nodes)
            }
            // A node that is already down also loses its unsynced data and stays down, but is not
            // listed as a target, because no exit can be observed.
            None => (
                context
                    .nodes
                    .iter()
                    .filter(|node| exclude_down(context.now)(node).is_none())
                    .cloned()
                    .collect(),
                context.nodes.to_vec(),
            ),
        };
        if nodes.is_empty() {
            return Err(FaultSkipReason("all nodes are already down".into()));
        }
        // A power cut is verified with probe data written just before it.
        if let Some(node) = context
            .find_node_with_disk_fault(&down, DiskFaultState::prevents_power_cut_verification)
        {
            return Err(FaultSkipReason(format!(
                "another fault prevents the disk of {node} from storing data, so this fault \
                 cannot be verified"
            )));
        }
        let without_power = |node: &String| {
            let fault_state = DiskFaultState {
                power: Some(power_cut_for_node(node)),
                ..DiskFaultState::default()
            };
            (node.clone(), fault_state)
        };
        Ok(ResolvedFault {
            nodes,
            key: choice.and_then(|choice| choice.targeted_key_placement(context.roles)),
            state: DesiredState {
                disks: down.iter().map(without_power).collect_btree(),
                down: down.into_iter().collect_btree(),
                ..DesiredState::default()
            },
        })
    }
}

/// Implements the targeting methods of `FaultBehaviour` by delegating to the field `hits`.
macro_rules! aimed_by_hits {
    () => {
        fn target(&self) -> Option<&TargetChoice> {
            self.hits.target()
        }

        fn target_mut(&mut self) -> Option<&mut TargetChoice> {
            self.hits.target_mut()
        }

        fn target_order_mut(&mut self) -> Option<&mut Vec<String>> {
            self.hits.target_order_mut()
        }

        fn role_query(&self) -> NodeRoleQuery {
            self.hits.role_query()
        }

        fn validate(&self, nodes: &[String]) -> Result<(), String> {
            self.hits.validate(nodes)
        }
    };
}

impl FaultBehaviour for PowerLossFault {
    fn info(&self) -> &'static FaultInfo {
        &POWER
    }

    aimed_by_hits!();

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        self.hits.resolve(context, |_| PowerCut::Clean)
    }
}

impl FaultBehaviour for TornWriteFault {
    fn info(&self) -> &'static FaultInfo {
        &TORN
    }

    aimed_by_hits!();

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        let index_of =
            |node: &str| context.nodes.iter().position(|name| name == node).unwrap_or(0) as u64;
        self.hits.resolve(context, |node| PowerCut::Torn(self.seed.wrapping_add(index_of(node))))
    }
}
