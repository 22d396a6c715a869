//! Defines power loss on one node, a minority, a majority or all nodes, either clean or during an
//! fsync (torn write).

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::LIFE;
use crate::disk::{Cut, Trouble};
use crate::fault::family::{Family, Scene};
use crate::fault::settle::{check_choice, unless_down};
use crate::fault::{Asks, Dice, Fault, FaultInfo, Mechanism, Resolved};
use crate::ordered::Gather;
use crate::target::{Several, Skipped, TargetChoice};
use crate::word::{Tagged, also_words, word_or_table};
use crate::world::State;

pub(in crate::fault) const POWER: FaultInfo = FaultInfo {
    name: "power",
    about: "cut the power to one node, a minority, a majority or all nodes, losing all data that was \
         not fsynced; healing restarts the nodes",
    needs: LIFE,
    nodes_min: 1,
    mechanism: Mechanism::Disks,
    draw: |dice| Fault::Power(Power { hits: Hits::draw(dice) }),
};

pub(in crate::fault) const TORN: FaultInfo = FaultInfo {
    name: "torn",
    about: "cut the power during an fsync (torn write): an arbitrary subset of the unsynced sectors \
         and directory entries survives",
    needs: LIFE,
    nodes_min: 1,
    mechanism: Mechanism::Disks,
    draw: |dice| Fault::Torn(Torn { hits: Hits::draw(dice), seed: u64::from(dice.card(u32::MAX)) }),
};

/// The nodes that lose power. Every choice except `one` can be written as a plain string.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, remote = "Self")]
#[schemars(transform = also_words)]
pub enum Hits {
    /// One node.
    One(TargetChoice),
    /// The largest minority of the members.
    Minority(Several),
    /// A majority of the members.
    Majority(Several),
    /// All nodes at once.
    All,
}

impl Serialize for Hits {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Hits::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for Hits {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Hits, D::Error> {
        word_or_table(deserializer)
    }
}

impl Tagged for Hits {
    fn tagged<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Hits, D::Error> {
        Hits::deserialize(deserializer)
    }
}

/// Cuts the power: all data that is not durable is lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Power {
    /// The nodes that lose power.
    pub hits: Hits,
}

/// Cuts the power during an fsync, if the node performs one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Torn {
    /// The nodes that lose power.
    pub hits: Hits,
    /// Seed that, combined with each node's name, selects which unsynced data survives.
    pub seed: u64,
}

impl Hits {
    /// Generates a random scope: one node half of the time, a majority or all nodes a quarter each.
    fn draw(dice: &mut Dice<'_>) -> Hits {
        match dice.card(4) {
            0 => Hits::Majority(Several { order: dice.order(), leader: None }),
            1 => Hits::All,
            _ => Hits::One(dice.target()),
        }
    }

    /// Returns the equivalent target choice, or `None` if all nodes lose power.
    fn choice(&self) -> Option<TargetChoice> {
        match self {
            Hits::One(target) => Some(target.clone()),
            Hits::Minority(some) => Some(TargetChoice::Minority(some.clone())),
            Hits::Majority(most) => Some(TargetChoice::Majority(most.clone())),
            Hits::All => None,
        }
    }

    fn target(&self) -> Option<&TargetChoice> {
        match self {
            Hits::One(target) => Some(target),
            Hits::Minority(_) | Hits::Majority(_) | Hits::All => None,
        }
    }

    fn target_mut(&mut self) -> Option<&mut TargetChoice> {
        match self {
            Hits::One(target) => Some(target),
            Hits::Minority(_) | Hits::Majority(_) | Hits::All => None,
        }
    }

    fn order_mut(&mut self) -> Option<&mut Vec<String>> {
        match self {
            Hits::One(target) => target.order_mut(),
            Hits::Minority(several) | Hits::Majority(several) => Some(&mut several.order),
            Hits::All => None,
        }
    }

    /// Returns how many of `n_members` members lose power.
    pub(in crate::fault) fn n_hit(&self, n_members: usize) -> usize {
        self.choice().map_or(n_members, |choice| choice.n_hit(n_members))
    }

    fn validate(&self, nodes: &[String]) -> Result<(), String> {
        if let Hits::One(target) = self
            && let Some(word) = target.several()
        {
            return Err(format!(
                "`one` takes a single node, but the target `{word}` selects several nodes; use \
                 `hits = \"{word}\"` instead"
            ));
        }
        self.choice().map_or(Ok(()), |choice| check_choice(&choice, nodes))
    }

    fn asks(&self) -> Asks {
        self.choice().map_or_else(Asks::default, |choice| choice.asks())
    }

    /// Resolves the nodes that lose power. The fault is skipped unless at least one is running.
    fn resolve(&self, scene: &Scene<'_>, cut: impl Fn(&str) -> Cut) -> Result<Resolved, Skipped> {
        let choice = self.choice();
        let (nodes, down) = match &choice {
            Some(choice) => {
                let nodes = choice.settle(scene, unless_down(scene.now))?;
                (nodes.clone(), nodes)
            }
            // A node that is already down also loses its unsynced data and stays down, but is not
            // listed as a target, because no exit can be observed.
            None => (
                scene
                    .nodes
                    .iter()
                    .filter(|node| unless_down(scene.now)(node).is_none())
                    .cloned()
                    .collect(),
                scene.nodes.to_vec(),
            ),
        };
        if nodes.is_empty() {
            return Err(Skipped("all nodes are already down".into()));
        }
        // A power cut is verified with probe data written just before it.
        if let Some(node) = scene.disk_of(&down, Trouble::hides_a_power_cut) {
            return Err(Skipped(format!(
                "another fault prevents the disk of {node} from storing data, so this fault \
                 cannot be verified"
            )));
        }
        let without_power = |node: &String| {
            let trouble = Trouble { power: Some(cut(node)), ..Trouble::default() };
            (node.clone(), trouble)
        };
        Ok(Resolved {
            nodes,
            key: choice.and_then(|choice| choice.key(scene.roles)),
            state: State {
                disks: down.iter().map(without_power).gather(),
                down: down.into_iter().gather(),
                ..State::default()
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

        fn order_mut(&mut self) -> Option<&mut Vec<String>> {
            self.hits.order_mut()
        }

        fn asks(&self) -> Asks {
            self.hits.asks()
        }

        fn validate(&self, nodes: &[String]) -> Result<(), String> {
            self.hits.validate(nodes)
        }
    };
}

impl Family for Power {
    fn info(&self) -> &'static FaultInfo {
        &POWER
    }

    aimed_by_hits!();

    fn resolve(&self, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
        self.hits.resolve(scene, |_| Cut::Clean)
    }
}

impl Family for Torn {
    fn info(&self) -> &'static FaultInfo {
        &TORN
    }

    aimed_by_hits!();

    fn resolve(&self, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
        let place =
            |node: &str| scene.nodes.iter().position(|name| name == node).unwrap_or(0) as u64;
        self.hits.resolve(scene, |node| Cut::Torn(self.seed.wrapping_add(place(node))))
    }
}
