//! Defines the fault that lets one bare majority after another talk, each for a few packets.

use rand::RngExt;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::behaviour::{FaultBehaviour, FaultContext, hits_no_target};
use super::{Fault, FaultInfo, FaultMechanism, ResolvedFault};
use crate::ordered::CollectByInsertion;
use crate::target::{FaultSkipReason, TargetChoice};
use crate::world::DesiredState;

/// The most rounds of a bout.
const ROUNDS_MAX: usize = 1_000;

/// The description of the fault `rounds`.
pub const ROUNDS: FaultInfo = FaultInfo {
    name: "rounds",
    about: "let one bare majority after another talk, and cut each new leader off at a counted \
         packet, before the store has recovered",
    needs: &[],
    nodes_min: 3,
    mechanism: FaultMechanism::Gates,
    draw: |rng| {
        let n_rounds = rng.sample_fault_parameter(4, 12);
        Fault::Rounds(RoundsFault { seed: rng.rng.random(), play: (1..=n_rounds).collect() })
    },
};

/// One bout of rounds. The choices of a round follow from `seed`, its number and who leads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "Rounds")]
pub struct RoundsFault {
    /// The seed of the bout. Defaults to 0.
    pub seed: u32,
    /// The numbers of the rounds to play, in order. Defaults to 1 to 8.
    pub play: Vec<u32>,
}

impl Default for RoundsFault {
    fn default() -> RoundsFault {
        RoundsFault { seed: 0, play: (1..=8).collect() }
    }
}

impl FaultBehaviour for RoundsFault {
    fn info(&self) -> &'static FaultInfo {
        &ROUNDS
    }

    hits_no_target!();

    fn validate_parameters(&self) -> Result<(), String> {
        if (1..=ROUNDS_MAX).contains(&self.play.len()) {
            Ok(())
        } else {
            Err(format!("`play` must list between 1 and {ROUNDS_MAX} rounds"))
        }
    }

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        let DesiredState { down, removed, .. } = context.now;
        if let Some(node) = down.iter().chain(removed).next() {
            return Err(FaultSkipReason(format!("rounds need all nodes, and {node} is out")));
        }
        let gated = context.nodes.iter().cloned().collect_btree();
        let state = DesiredState { gated, ..DesiredState::default() };
        Ok(ResolvedFault { nodes: Vec::new(), key: None, state })
    }
}
