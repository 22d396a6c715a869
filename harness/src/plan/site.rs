//! Validates the surroundings of the nodes (failure domains, load balancer, overlay and spares)
//! against the network back end.

use std::collections::BTreeSet;

use squall_checker::sorting;
use squall_nemeses::{Capability, DeploymentFeatures, FaultMechanism, NetworkKind};

use super::{Plan, SPARES_MAX, node_names};
use crate::sandbox::overlay::{OVERLAY, Overlay};

/// Returns why links can only be cut, not degraded, with this network setup on any host. Returns
/// `None` if that depends on the host.
pub fn why_links_cannot_degrade(
    network: Option<NetworkKind>,
    site: DeploymentFeatures<'_>,
    overlay: Option<Overlay>,
) -> Option<String> {
    let is_kernel = network == Some(NetworkKind::Kernel);
    let has = [
        (
            site.topology.is_some() && is_kernel,
            "topology",
            ", on `--network kernel`; use `--network switch`",
        ),
        (site.balancer, "balancer", ""),
        (overlay.is_some(), "overlay", ""),
    ];
    let (_, what, advice) = has.iter().find(|(has, ..)| *has)?;
    Some(format!("with `{what}`, links can only be cut, not degraded{advice}"))
}

impl Plan {
    /// Returns the nodes' surroundings: topology, load balancer and whether there are spares.
    pub fn site(&self) -> DeploymentFeatures<'_> {
        DeploymentFeatures {
            topology: self.topology.as_ref(),
            balancer: self.balancer,
            spares: self.spares > 0,
        }
    }

    /// Returns the names of all nodes: first the members, then the spares.
    pub fn node_names(&self) -> Vec<String> {
        node_names(self.system.nodes() + self.spares)
    }

    /// Returns the names of the spare nodes, which are numbered after the members.
    pub fn spare_names(&self) -> Vec<String> {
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

    /// Returns true if there is latency between failure domains, which needs the `switch` network.
    pub fn has_latency(&self) -> bool {
        self.topology.as_ref().is_some_and(|topology| !topology.latency.is_none())
    }

    /// Checks that topology, load balancer, overlay and network back end are compatible.
    pub(super) fn validate_site(&self, nodes: &[String]) -> Result<(), String> {
        if let Some(topology) = &self.topology {
            topology.check()?;
            topology.check_cluster(nodes)?;
            if self.has_latency() && self.network_kind() == NetworkKind::Kernel {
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
                && let Some(why) = why_links_cannot_degrade(self.network, self.site(), self.overlay)
            {
                return Err(why);
            }
        }
        if let Some(why) = self.setting_requiring_switch() {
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

    /// Returns the sorted names of the scheduled link faults other than partitions.
    fn link_fault_names(&self) -> Vec<&'static str> {
        let bad = self.schedule.iter().map(|injection| injection.fault.info());
        let kinds: BTreeSet<&str> = sorting::collect_set(
            bad.filter(|info| info.mechanism == FaultMechanism::Links).map(|info| info.name),
        );
        kinds.into_iter().collect()
    }

    /// Returns the setting to blame for using the `switch` network, or `None` for the `kernel`
    /// network.
    fn setting_requiring_switch(&self) -> Option<&'static str> {
        match self.network {
            Some(NetworkKind::Switch) => Some("`network`"),
            _ if self.network_kind() == NetworkKind::Kernel => None,
            _ if self.pcap => Some("`pcap`"),
            _ => Some("`latency_us`"),
        }
    }
}
