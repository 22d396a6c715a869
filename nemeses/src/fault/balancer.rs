//! Defines the faults of the load balancer ([`crate::balancer`]): a conntrack flush and port
//! exhaustion.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::behaviour::{FaultBehaviour, FaultContext, hits_no_target};
use super::{Fault, FaultInfo, FaultMechanism, ResolvedFault};
use crate::balancer::BalancerFaultState;
use crate::target::{FaultSkipReason, TargetChoice};
use crate::world::DesiredState;

pub(super) const LB_FLUSH: FaultInfo = FaultInfo {
    name: "lb-flush",
    about: "flush the load balancer's conntrack table, so that every connection through it is reset \
         at its next packet",
    needs: &[],
    nodes_min: 1,
    mechanism: FaultMechanism::Balancer,
    draw: |_| Fault::LbFlush(LbFlushFault {}),
};

pub(super) const LB_PORTS: FaultInfo = FaultInfo {
    name: "lb-ports",
    about: "exhaust the load balancer's source ports, so that new connections are refused while \
        open connections continue to work",
    needs: &[],
    nodes_min: 1,
    mechanism: FaultMechanism::Balancer,
    draw: |_| Fault::LbPorts(PortExhaustionFault {}),
};

/// Flushes the load balancer's conntrack table once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "LbFlush")]
pub struct LbFlushFault {}

/// Exhausts the load balancer's ports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "LbPorts")]
pub struct PortExhaustionFault {}

fn resolve_balancer_fault(balancer: BalancerFaultState) -> ResolvedFault {
    ResolvedFault {
        nodes: Vec::new(),
        key: None,
        state: DesiredState { balancer, ..DesiredState::default() },
    }
}

/// Returns a reason to skip the fault if clients cannot reach any node. Verifying the fault needs
/// connections through the load balancer.
fn require_reachable_node(context: &FaultContext<'_>) -> Result<(), FaultSkipReason> {
    match context.now.can_clients_reach_any(context.nodes) {
        true => Ok(()),
        false => Err(FaultSkipReason(
            "other faults have cut all nodes off from the clients, so this fault cannot be \
             verified"
                .into(),
        )),
    }
}

impl FaultBehaviour for LbFlushFault {
    fn info(&self) -> &'static FaultInfo {
        &LB_FLUSH
    }

    hits_no_target!();

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        require_reachable_node(context)?;
        if context.now.balancer.no_ports {
            return Err(FaultSkipReason(
                "another fault has exhausted the load balancer's ports, so this fault cannot be \
                 verified"
                    .into(),
            ));
        }
        Ok(resolve_balancer_fault(BalancerFaultState {
            flushes: 1,
            ..BalancerFaultState::default()
        }))
    }
}

impl FaultBehaviour for PortExhaustionFault {
    fn info(&self) -> &'static FaultInfo {
        &LB_PORTS
    }

    hits_no_target!();

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        require_reachable_node(context)?;
        if context.now.balancer.no_ports {
            return Err(FaultSkipReason(
                "another fault has already exhausted the load balancer's ports".into(),
            ));
        }
        Ok(resolve_balancer_fault(BalancerFaultState {
            no_ports: true,
            ..BalancerFaultState::default()
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::link_quality::{CLIENTS, DirectedLink, LinkQuality};
    use crate::target::ObservedRoles;

    fn resolve(
        fault: &dyn FaultBehaviour,
        links: &[DirectedLink],
    ) -> Result<ResolvedFault, FaultSkipReason> {
        let nodes = ["n1", "n2"].map(String::from);
        let links = links.iter().map(|pair| (pair.clone(), LinkQuality::cut()));
        let now = DesiredState { links: BTreeMap::from_iter(links), ..DesiredState::default() };
        fault.resolve(&FaultContext {
            nodes: &nodes,
            spares: &[],
            topology: None,
            now: &now,
            roles: &ObservedRoles::default(),
        })
    }

    #[test]
    fn is_skipped_only_if_clients_reach_no_node() {
        let (to_first, from_second) =
            (DirectedLink::new(CLIENTS, "n1"), DirectedLink::new("n2", CLIENTS));
        for fault in [&LbFlushFault {} as &dyn FaultBehaviour, &PortExhaustionFault {}] {
            assert!(resolve(fault, &[]).is_ok());
            assert!(resolve(fault, std::slice::from_ref(&to_first)).is_ok());
            assert!(resolve(fault, &[to_first.clone(), DirectedLink::new("n1", "n2")]).is_ok());
            assert_eq!(
                resolve(fault, &[to_first.clone(), from_second.clone()]).unwrap_err().to_string(),
                "other faults have cut all nodes off from the clients, so this fault cannot be \
                 verified"
            );
        }
    }
}
