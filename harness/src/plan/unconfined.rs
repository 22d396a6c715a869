//! Says which parts of a plan need the sandbox, and what the rest needs of the relay.

use std::collections::BTreeMap;

use squall_nemeses::link_quality::CLIENTS;
use squall_nemeses::relay::{LoopbackRelay, RelayConfig};
use squall_nemeses::{Fault, FaultMechanism};

use super::RunPlan;
use crate::host::sandbox::availability::{remedy, why_unconfined_clocks_fail};
use crate::support::codec;

const TUN_DEVICE: &str = " --device /dev/net/tun";

impl RunPlan {
    /// Returns whether the nodes are those of Squall's own stores.
    pub(crate) fn has_built_in_store(&self) -> bool {
        self.system.spec().is_built_in
    }

    /// Returns why the plan cannot run without the sandbox, even if faults are left out.
    pub(crate) fn why_sandbox_is_needed(&self) -> Option<String> {
        let services = self.system.services();
        let has_images = self.system.has_image();
        let features = [
            (has_images, "a container image", ""),
            (services.iter().any(|it| it.table.address.is_some()), "a service's `address`", ""),
            (services.iter().any(|it| !it.table.mounts.is_empty()), "a service's `mounts`", ""),
            (self.balancer, "a load balancer", ""),
            (self.overlay.is_some(), "an overlay network", ""),
            (self.pcap, "a packet capture", TUN_DEVICE),
            (self.has_packet_triggers(), "a fault that a packet triggers", TUN_DEVICE),
        ];
        let (_, feature, options) = features.into_iter().find(|(is_used, ..)| *is_used)?;
        Some(format!("{feature} needs the sandbox; {}", remedy(options)))
    }

    /// Returns the kinds of the plan's faults that need the sandbox, each with the reason.
    pub(crate) fn faults_that_need_sandbox(&self) -> BTreeMap<String, String> {
        let mut unsupported = BTreeMap::new();
        for fault in self.possible_faults() {
            let (family, options) = match fault.mechanism() {
                FaultMechanism::Disks => ("disk faults", " --device /dev/fuse"),
                FaultMechanism::Links if !is_relayable(fault) => ("faults of packets", TUN_DEVICE),
                _ if fault.info().controller().is_some() => {
                    ("cgroup limits", " --privileged --cgroupns=private")
                }
                _ => continue,
            };
            let reason = || format!("{family} need the sandbox; {}", remedy(options));
            unsupported.entry(fault.kind().to_owned()).or_insert_with(reason);
        }
        if self.has_clock_faults()
            && let Some(why) = why_unconfined_clocks_fail()
        {
            let reason =
                format!("clock faults need ptrace and a writable /proc ({why}); {}", remedy(""));
            unsupported.insert("clock".to_owned(), reason);
        }
        unsupported
    }

    pub(crate) fn relay_config(&self) -> RelayConfig {
        let services = self.system.services();
        // The relay tells whether the store has answered a driver.
        let has_drivers = self.system.driver().is_some();
        let localhost_ports = self.system.node_setup().localhost_ports;
        RelayConfig {
            nodes: self.node_names(),
            others: services
                .iter()
                .filter(|it| it.is_auxiliary())
                .map(|it| it.id.clone())
                .collect(),
            relays_others: has_drivers
                || self.topology.is_some()
                || self.possible_faults().any(may_affect_clients),
            is_intercepting: !self.has_built_in_store(),
            localhost_ports,
            seed: self.network_seed(),
        }
    }
}

fn is_relayable(fault: &Fault) -> bool {
    fault.link_quality().is_none_or(|quality| LoopbackRelay::supports(&quality))
}

/// Every selector of the clients' links has their name, whatever the kind of the fault.
fn may_affect_clients(fault: &Fault) -> bool {
    fault.mechanism() == FaultMechanism::Links && codec::to_json(fault).contains(CLIENTS)
}
