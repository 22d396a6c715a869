//! Validates the surroundings of the nodes (failure domains, load balancer, overlay and spares)
//! against the network back end.

use std::collections::BTreeSet;

use squall_checker::sorting;
use squall_nemeses::{Capability, DeploymentFeatures, FaultMechanism, NetworkKind};

use super::{RunPlan, SPARES_MAX, node_names};
use crate::host::sandbox::overlay::{OVERLAY, Overlay};
use crate::stores::cluster_file::ClusterService;

/// Returns a message if this network setup supports only cutting links, not degrading them with
/// delay or loss. `None` means that the setup allows it, though the host may not.
pub(crate) fn why_links_cannot_degrade(
    network: Option<NetworkKind>,
    deployment: DeploymentFeatures<'_>,
    overlay: Option<Overlay>,
) -> Option<String> {
    let is_kernel = network == Some(NetworkKind::Kernel);
    let has = [
        (
            deployment.topology.is_some() && is_kernel,
            "topology",
            ", on `--network kernel`; use `--network switch`",
        ),
        (deployment.balancer, "balancer", ""),
        (overlay.is_some(), "overlay", ""),
    ];
    let (_, what, advice) = has.iter().find(|(has, ..)| *has)?;
    Some(format!("with `{what}`, links can only be cut, not degraded{advice}"))
}

impl RunPlan {
    /// Returns the deployment features of the plan: its topology, and whether it has a load
    /// balancer and spare nodes.
    pub(crate) fn deployment_features(&self) -> DeploymentFeatures<'_> {
        DeploymentFeatures {
            topology: self.topology.as_ref(),
            balancer: self.balancer,
            spares: self.spares > 0,
        }
    }

    /// Returns the names of all nodes: first the members, then the spares.
    pub(crate) fn node_names(&self) -> Vec<String> {
        node_names(self.system.nodes() + self.spares)
    }

    /// Returns the names of the spare nodes, which are numbered after the members.
    pub(crate) fn spare_names(&self) -> Vec<String> {
        self.node_names().split_off(self.system.nodes() as usize)
    }

    /// Checks that the number of spares is in range, and that the system can add nodes.
    pub(super) fn validate_spares(&self) -> Result<(), String> {
        if self.spares > SPARES_MAX {
            return Err(format!(
                "`spares` is {}, but a cluster may have at most {SPARES_MAX} spare nodes",
                self.spares
            ));
        }
        if self.spares > 0 && !self.system.capabilities().contains(&Capability::Grow) {
            let (system, cannot) = (self.system.name(), Capability::Grow);
            return Err(format!("`spares` is {}, but {system} cannot {cannot}", self.spares));
        }
        Ok(())
    }

    /// Returns whether the topology adds latency between failure domains, such as racks. Only the
    /// `switch` network back end supports that.
    pub(crate) fn has_inter_domain_latency(&self) -> bool {
        self.topology.as_ref().is_some_and(|topology| !topology.latency.is_zero())
    }

    /// Checks that topology, load balancer, overlay and network back end are compatible.
    pub(super) fn validate_site(&self, nodes: &[String]) -> Result<(), String> {
        let needs_star = |it: &ClusterService| it.is_auxiliary() || it.table.address.is_some();
        if (self.topology.is_some() || self.overlay.is_some())
            && let Some(service) = self.system.services().into_iter().find(needs_star)
        {
            return Err(format!(
                "a topology or an overlay cannot be used with the service `{}`, which has a fixed \
                 `address` or no `role`",
                service.name
            ));
        }
        if self.balancer && !self.system.node_setup().localhost_ports.is_empty() {
            return Err("`balancer` cannot be used with `localhost_ports`; remove `--lb`".into());
        }
        if let Some(topology) = &self.topology {
            topology.check()?;
            topology.check_cluster(nodes)?;
            if self.has_inter_domain_latency() && self.network_kind() == NetworkKind::Kernel {
                return Err(
                    "`latency_us`: the network back end `kernel` cannot add latency between \
                     failure domains; use `--network switch`"
                        .into(),
                );
            }
        }
        if self.has_link_faults() {
            let has = [
                (self.balancer, "balancer", "behind a load balancer"),
                (self.overlay.is_some(), "overlay", "that carry an overlay network"),
            ];
            if let Some((_, what, description)) = has.iter().find(|(has, ..)| *has) {
                return Err(format!(
                    "`{what}`: links {description} can be cut (`partition`) but not degraded; remove \
                     {}. The unsupported faults are `region-slow` and the group `--faults links`",
                    self.link_fault_names().join(", ")
                ));
            }
            if self.network_kind() == NetworkKind::Kernel
                && let Some(why) =
                    why_links_cannot_degrade(self.network, self.deployment_features(), self.overlay)
            {
                return Err(why);
            }
        }
        if let Some(why) = self.reason_for_switch_network() {
            if self.balancer {
                return Err(format!(
                    "`balancer`: the load balancer needs kernel NAT, which the network back end \
                     `switch` does not support; remove {why}"
                ));
            }
            if self.overlay.is_some() {
                return Err(format!(
                    "`overlay`: an overlay needs the network back end `kernel`, because `switch` \
                     cannot inspect encapsulated packets; remove {why}"
                ));
            }
        }
        if self.overlay.is_some() && self.balancer {
            return Err(
                "`overlay` and `balancer` cannot be used together, because the load balancer is \
                 outside the overlay and cannot reach the nodes; remove one of them"
                    .into(),
            );
        }
        let overlaps = self.overlay.is_some()
            && self.topology.as_ref().is_some_and(|topology| topology.cidr.overlaps(OVERLAY));
        if overlaps {
            return Err(format!(
                "`cidr` overlaps with {OVERLAY}, which the overlay network uses; choose another \
                 address range"
            ));
        }
        Ok(())
    }

    /// Returns the sorted names of the scheduled faults that degrade network links, for example by
    /// delay or loss. Partitions are not included.
    fn link_fault_names(&self) -> Vec<&'static str> {
        let bad = self.possible_faults().map(|fault| fault.info());
        let kinds: BTreeSet<&str> = sorting::collect_set(
            bad.filter(|info| info.mechanism == FaultMechanism::Links).map(|info| info.name),
        );
        kinds.into_iter().collect()
    }

    /// Returns the name of the plan setting that selects the `switch` network, for error messages.
    /// `None` if the plan uses the `kernel` network.
    fn reason_for_switch_network(&self) -> Option<&'static str> {
        match self.network {
            Some(NetworkKind::Switch) => Some("`network`"),
            _ if self.network_kind() == NetworkKind::Kernel => None,
            _ if self.pcap => Some("`pcap`"),
            _ => Some("`latency_us`"),
        }
    }
}
