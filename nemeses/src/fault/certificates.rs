//! Defines the fault that restarts a node with an expired TLS certificate.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::family::{Family, Scene, hits_target};
use super::settle::unless_down_or_paused;
use super::{Fault, FaultInfo, Mechanism, Resolved};
use crate::capability::Capability;
use crate::ordered::Gather;
use crate::target::{Skipped, TargetChoice};
use crate::world::State;

pub(super) const CERTIFICATES: FaultInfo = FaultInfo {
    name: "certificates",
    about: "restart a node with an expired TLS certificate; healing restarts the node with a valid \
         one",
    needs: &[Capability::Certificates, Capability::Kill, Capability::Restart],
    nodes_min: 1,
    mechanism: Mechanism::Certificates,
    draw: |dice| Fault::Certificates(Certificates { target: dice.target() }),
};

/// Restarts a node with an expired TLS certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Certificates {
    /// The target nodes.
    pub target: TargetChoice,
}

impl Family for Certificates {
    fn info(&self) -> &'static FaultInfo {
        &CERTIFICATES
    }

    hits_target!();

    fn resolve(&self, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
        let has_expired = |node: &str| scene.now.expired.contains(node);
        let unfit = |node: &str| {
            unless_down_or_paused(scene.now)(node)
                .or_else(|| has_expired(node).then_some("already using an expired certificate"))
        };
        let nodes = self.target.settle(scene, unfit)?;
        let state = State { expired: nodes.iter().cloned().gather(), ..State::default() };
        Ok(Resolved { nodes, key: self.target.key(scene.roles), state })
    }
}
