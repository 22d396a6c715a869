//! Defines the fault that restarts a node with an expired TLS certificate.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::behaviour::{FaultBehaviour, FaultContext, hits_target};
use super::resolve::exclude_down_or_paused;
use super::{Fault, FaultInfo, FaultMechanism, ResolvedFault};
use crate::capability::Capability;
use crate::ordered::CollectByInsertion;
use crate::target::{FaultSkipReason, TargetChoice};
use crate::world::DesiredState;

pub(super) const CERTIFICATES: FaultInfo = FaultInfo {
    name: "certificates",
    about: "restart a node with an expired TLS certificate; healing restarts the node with a valid \
         one",
    needs: &[Capability::Certificates, Capability::Kill, Capability::Restart],
    nodes_min: 1,
    mechanism: FaultMechanism::Certificates,
    draw: |dice| Fault::Certificates(CertificatesFault { target: dice.random_target_node() }),
};

/// Restarts a node with an expired TLS certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Certificates")]
pub struct CertificatesFault {
    /// The target nodes.
    pub target: TargetChoice,
}

impl FaultBehaviour for CertificatesFault {
    fn info(&self) -> &'static FaultInfo {
        &CERTIFICATES
    }

    hits_target!();

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        let has_expired = |node: &str| context.now.expired.contains(node);
        let ineligible = |node: &str| {
            exclude_down_or_paused(context.now)(node)
                .or_else(|| has_expired(node).then_some("already using an expired certificate"))
        };
        let nodes = self.target.resolve(context, ineligible)?;
        let state = DesiredState {
            expired: nodes.iter().cloned().collect_btree(),
            ..DesiredState::default()
        };
        Ok(ResolvedFault { nodes, key: self.target.targeted_key_placement(context.roles), state })
    }
}
