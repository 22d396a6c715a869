//! Opens the implementation behind a run's links, and describes it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::{Context, Result};
use squall_nemeses::fabric::LeafRouter;
use squall_nemeses::link_control::{
    BackEnd, LinkController, ShapingCapabilities, ShapingMechanism,
};
use squall_nemeses::relay::LoopbackRelay;
use squall_nemeses::switch::Switch;
use squall_nemeses::{Fabric, KernelNetwork, Network, NetworkKind, netns};

use crate::host::sandbox::{SandboxNetwork, relay};
use crate::plan::RunPlan;

pub(super) enum NetworkBackEnd {
    Kernel(KernelNetwork),
    Fabric(Fabric),
    Switch(Switch),
    Relay(LoopbackRelay),
}

impl NetworkBackEnd {
    pub(super) fn open(sandbox: &SandboxNetwork, plan: &RunPlan) -> Result<NetworkBackEnd> {
        if let Some(relay) = relay() {
            return Ok(NetworkBackEnd::Relay(relay.clone()));
        }
        match sandbox.kind {
            NetworkKind::Kernel if sandbox.leaves.is_empty() => {
                open_kernel_network(sandbox, plan).map(NetworkBackEnd::Kernel)
            }
            NetworkKind::Kernel => {
                open_leaf_spine_network(sandbox, plan.balancer).map(NetworkBackEnd::Fabric)
            }
            NetworkKind::Switch => {
                sandbox.start_switch(plan.network_seed()).map(NetworkBackEnd::Switch)
            }
        }
    }

    pub(super) fn network(&self) -> &dyn Network {
        match self {
            NetworkBackEnd::Kernel(network) => network,
            NetworkBackEnd::Fabric(fabric) => fabric,
            NetworkBackEnd::Switch(switch) => switch,
            NetworkBackEnd::Relay(relay) => relay,
        }
    }

    /// Returns the name of the mechanism that cuts links.
    pub(super) fn name(&self) -> &'static str {
        self.network().back_end().name()
    }

    /// Returns which traffic shaping features the kernel offers on this host. Returns `None` for
    /// other back ends, and if the plan needs no traffic shaping.
    pub(super) fn shaping_capabilities(&self) -> Option<&ShapingCapabilities> {
        match self {
            NetworkBackEnd::Kernel(network) => network.shaping_capabilities(),
            _ => None,
        }
    }

    /// Returns the name of the mechanism that injects link faults other than partitions.
    pub(super) fn traffic_shaper_name(&self) -> Option<String> {
        match self {
            NetworkBackEnd::Kernel(network) => network
                .shaping_capabilities()
                .map(|abilities| abilities.shaping.describe().to_owned()),
            NetworkBackEnd::Fabric(_) => None,
            NetworkBackEnd::Switch(_) | NetworkBackEnd::Relay(_) => Some(self.name().to_owned()),
        }
    }

    /// Returns whether random link faults, such as packet loss, are determined by the plan's seed.
    /// With netem they are not, because it uses the kernel's RNG.
    pub(super) fn uses_plan_seed(&self) -> bool {
        match self {
            NetworkBackEnd::Kernel(network) => network
                .shaping_capabilities()
                .is_some_and(|abilities| abilities.shaping == ShapingMechanism::Emulated),
            NetworkBackEnd::Fabric(_) => false,
            NetworkBackEnd::Switch(_) | NetworkBackEnd::Relay(_) => true,
        }
    }

    pub(super) fn unavailable_back_ends_with_reasons(&self) -> BTreeMap<String, String> {
        let refused = match self {
            NetworkBackEnd::Kernel(network) => network.unavailable_back_ends(),
            NetworkBackEnd::Fabric(fabric) => fabric.unavailable_back_ends(),
            NetworkBackEnd::Switch(_) | NetworkBackEnd::Relay(_) => &[],
        };
        let reason =
            |(back_end, why): &(BackEnd, String)| (back_end.name().to_owned(), why.clone());
        refused.iter().map(reason).collect()
    }
}

fn open_kernel_network(sandbox: &SandboxNetwork, plan: &RunPlan) -> Result<KernelNetwork> {
    let router = netns::open(&sandbox.router.namespace)?;
    let ends = sandbox.probe_targets();
    let n_ends = u8::try_from(ends.len()).context("too many nodes")?;
    let links = LinkController::open_for_cluster_size(
        n_ends,
        &router,
        None,
        &squall_nemeses::program_directories(),
    )
    .context("cannot set up network partitions on this machine")?;
    if plan.has_link_faults() {
        let network = KernelNetwork::with_shaping(links, &ends, None, plan.network_seed())
            .context("cannot set up link faults on this machine")?;
        // Repeat the capability check made outside the sandbox; the result in here is
        // authoritative.
        let refused = network
            .shaping_capabilities()
            .and_then(|abilities| plan.unsupported_link_faults(abilities).pop_first());
        return match refused {
            Some((kind, why)) => Err(anyhow::anyhow!("fault {kind}: {why}")),
            None => Ok(network),
        };
    }
    let addresses = sandbox.nodes.iter().map(|node| (node.id.clone(), node.underlay)).collect();
    Ok(KernelNetwork::new(links, addresses))
}

fn open_leaf_spine_network(sandbox: &SandboxNetwork, has_balancer: bool) -> Result<Fabric> {
    let leaf = |(namespace, ends): &(PathBuf, BTreeSet<String>)| -> Result<LeafRouter> {
        Ok(LeafRouter { namespace: netns::open(namespace)?, ends: ends.clone() })
    };
    let leaves = sandbox.leaves.iter().map(leaf).collect::<Result<Vec<_>>>()?;
    let ends = sandbox.nodes.iter().chain([&sandbox.clients]).cloned();
    let addresses = ends.map(|end| (end.id, end.underlay)).collect();
    let fabric = Fabric::open(leaves, addresses, &squall_nemeses::program_directories())
        .context("cannot set up network partitions on the leaf routers")?;
    Ok(if has_balancer { fabric.with_balancer(sandbox.balancer) } else { fabric })
}
