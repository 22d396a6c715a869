//! Builds the sandbox's network over netlink, before any thread is started.
//!
//! The default is a star: the sandbox's own namespace is the router, and each node and the clients
//! have a namespace linked to it. On the kernel network every packet crosses the router's FORWARD
//! hook, so one rule set can cut any set of directed links atomically; a bridge would need one per
//! node. On the switch network the namespaces have no links until [`SandboxNetwork::start_switch`]
//! gives each a TUN device with the same address.
//!
//! Nodes in racks get a leaf–spine network instead ([`squall_nemeses::fabric`]), which is
//! transparent to the code that starts nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use squall_nemeses::fabric::{self, LeafRouter};
use squall_nemeses::link_quality;
use squall_nemeses::netlink::NetlinkSocket;
use squall_nemeses::netlink::overlay::OverlayEndpoint;
use squall_nemeses::switch::{Switch, SwitchEndpoint};
use squall_nemeses::topology::subnets::{AddressPlan, Cidr};
use squall_nemeses::{NetworkKind, RouterNamespace, TargetNode, Topology, netns};

use super::overlay::{OVERLAY, Overlay};

/// Directory of named network namespaces, so that `ip netns exec n1 …` works in the sandbox.
const NETNS_DIR: &str = "/run/netns";
/// The router's IP address in the default topology, in which every endpoint is linked to one
/// router.
const GATEWAY: Ipv4Addr = Ipv4Addr::new(10, 77, 255, 254);
/// The clients' IP address in the default topology, in which every endpoint is linked to one
/// router.
const CLIENTS_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 77, 255, 1);
/// The load balancer's IP address in the default topology, in which every endpoint is linked to one
/// router.
pub(crate) const BALANCER_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 77, 255, 2);
/// The addresses of auxiliary services that have no fixed one.
const AUXILIARY_NETWORK: Cidr = Cidr::new(Ipv4Addr::new(10, 77, 128, 0), 18);
/// Name of the overlay network's VXLAN device.
const OVERLAY_DEVICE: &str = "vxlan0";
const OVERLAY_ID: u32 = 77;

/// The network namespaces and addresses of a run.
#[derive(Debug, Clone)]
pub(crate) struct SandboxNetwork {
    /// Whether the kernel or the userspace switch carries the packets.
    pub kind: NetworkKind,
    /// The router. In a leaf–spine network, the border router to which the clients are attached.
    pub router: RouterNamespace,
    /// The endpoint that all clients share.
    pub clients: NetworkEndpoint,
    /// The nodes' endpoints, in node order.
    pub nodes: Vec<NetworkEndpoint>,
    /// Each leaf router's namespace and attached endpoints, with the border router last. Empty
    /// unless the kernel network is a leaf–spine.
    pub leaves: Vec<(PathBuf, BTreeSet<String>)>,
    /// The address reserved for a load balancer.
    pub balancer: Ipv4Addr,
    /// The default gateway of nodes on the switch. No endpoint has this address.
    pub(super) gateway: Ipv4Addr,
    /// The endpoints of the auxiliary services.
    pub(crate) auxiliary: Vec<NetworkEndpoint>,
}

/// The endpoints that the services of a cluster file add to the default topology, or change in it.
#[derive(Debug, Default)]
pub(crate) struct ServiceEndpoints {
    pub(crate) auxiliary: Vec<String>,
    pub(crate) fixed_addresses: BTreeMap<String, Ipv4Addr>,
}

/// The network attachment of a node or of the clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NetworkEndpoint {
    /// The endpoint's name, such as `n1`.
    pub id: String,
    /// The IP address, valid only in this sandbox.
    pub address: Ipv4Addr,
    /// The address in the underlay network; equal to `address` if there is no overlay.
    pub underlay: Ipv4Addr,
    /// Path of the network namespace.
    pub namespace: PathBuf,
    /// Name of the router's interface on this endpoint's link.
    pub interface: String,
}

/// The IP addresses assigned to a run's endpoints.
struct AddressAssignment {
    nodes: Vec<(String, Ipv4Addr)>,
    clients: Ipv4Addr,
    balancer: Ipv4Addr,
    gateway: Ipv4Addr,
}

impl SandboxNetwork {
    /// Builds the network, with the calling thread's namespace as the router, and moves the thread
    /// to the clients' namespace, which later threads inherit. With a `topology`, nodes get
    /// addresses in their racks' subnets, and the kernel network becomes a leaf–spine.
    /// With a topology or an overlay, `services` must be empty.
    ///
    /// # Errors
    /// The error names the step that failed.
    pub(crate) fn build(
        (ids, services): (&[String], &ServiceEndpoints),
        kind: NetworkKind,
        topology: Option<&Topology>,
        overlay: Option<Overlay>,
    ) -> Result<SandboxNetwork> {
        std::fs::create_dir_all(NETNS_DIR).with_context(|| format!("cannot create {NETNS_DIR}"))?;
        let (mut star, clients) = match topology {
            Some(topology) if kind == NetworkKind::Kernel => build_leaf_spine(ids, topology)?,
            _ => build_star_network(kind, assign_addresses(ids, topology)?, services)?,
        };
        if let Some(Overlay::Vxlan) = overlay {
            star.add_overlay().context("cannot set up the overlay network")?;
        }
        netns::enter(&clients).context("cannot enter the clients' network namespace")?;
        Ok(star)
    }

    /// Gives every endpoint a VXLAN device and makes its overlay address the primary one.
    fn add_overlay(&mut self) -> Result<()> {
        let n_nodes = u32::try_from(self.nodes.len())?;
        for (host_number, end) in (1..).zip(self.nodes.iter_mut()) {
            end.address = OVERLAY.address_at(host_number);
        }
        self.clients.address = OVERLAY.address_at(n_nodes + 1);
        let ends: Vec<&NetworkEndpoint> = self.nodes.iter().chain([&self.clients]).collect();
        for end in &ends {
            let others = ends.iter().filter(|other| other.id != end.id);
            let peers: Vec<OverlayEndpoint> =
                others.map(|other| other.to_overlay_endpoint()).collect();
            netns::in_namespace(netns::open(&end.namespace)?, || -> squall_nemeses::Result<()> {
                let mut netlink = NetlinkSocket::open()?;
                let below = netlink.interface_index("eth0")?;
                netlink.add_vxlan(
                    OVERLAY_DEVICE,
                    below,
                    OVERLAY_ID,
                    (end.to_overlay_endpoint(), OVERLAY.prefix_len()),
                    &peers,
                )
            })?
            .with_context(|| {
                format!(
                    "cannot connect {} to the overlay network (run `squall doctor` to check \
                     whether the kernel supports VXLAN)",
                    end.id
                )
            })?;
        }
        Ok(())
    }

    /// Starts the userspace switch and connects all endpoints to it.
    ///
    /// # Errors
    /// If TUN devices are unavailable.
    pub(crate) fn start_switch(&self, seed: u64) -> Result<Switch> {
        let end = |target: TargetNode| -> Result<SwitchEndpoint> {
            Ok(SwitchEndpoint {
                namespace: netns::open(&target.namespace)?,
                address: target.address,
                id: target.id,
            })
        };
        let ends = self.probe_targets().into_iter().map(end).collect::<Result<Vec<_>>>()?;
        Switch::open(&ends, self.gateway, seed).context(
            "cannot start the userspace network switch (run `squall doctor` to see what it \
                 needs)",
        )
    }

    /// Returns the endpoints of all nodes, the clients and the auxiliary services.
    pub(crate) fn probe_targets(&self) -> Vec<TargetNode> {
        let all = self.nodes.iter().chain([&self.clients]).chain(&self.auxiliary);
        all.map(NetworkEndpoint::target).collect()
    }
}

fn assign_addresses(ids: &[String], topology: Option<&Topology>) -> Result<AddressAssignment> {
    let Some(topology) = topology else {
        let numbered = (1u16..).zip(ids).map(|(number, id)| {
            // 250 hosts per /24, avoiding .0 and .255. The clients and the router use the last
            // subnet.
            let subnet = u8::try_from(number / 250).context("too many nodes")?;
            Ok((id.clone(), Ipv4Addr::new(10, 77, subnet, (number % 250 + 1) as u8)))
        });
        return Ok(AddressAssignment {
            nodes: numbered.collect::<Result<_>>()?,
            clients: CLIENTS_ADDRESS,
            balancer: BALANCER_ADDRESS,
            gateway: GATEWAY,
        });
    };
    let plan = AddressPlan::allocate(topology).map_err(|error| anyhow!(error))?;
    let address_of = |id: &str| {
        plan.ends
            .get(id)
            .copied()
            .with_context(|| format!("the topology does not assign `{id}` to a rack"))
    };
    Ok(AddressAssignment {
        nodes: ids.iter().map(|id| Ok((id.clone(), address_of(id)?))).collect::<Result<_>>()?,
        clients: address_of(link_quality::CLIENTS)?,
        balancer: plan.balancer,
        gateway: plan.border.gateway(),
    })
}

/// Builds a star network, with every endpoint linked to one router, and returns it with the
/// clients' network namespace. If the userspace switch carries the traffic, the kernel links are
/// left out.
fn build_star_network(
    kind: NetworkKind,
    addresses: AddressAssignment,
    services: &ServiceEndpoints,
) -> Result<(SandboxNetwork, OwnedFd)> {
    let router = netns::own_namespace().context("cannot open the router's network namespace")?;
    fabric::make_router()?;
    let mut netlink =
        NetlinkSocket::open().context("cannot open a netlink socket in the router's namespace")?;
    let mut arm =
        |id: &str, interface: String, address: Ipv4Addr| -> Result<(NetworkEndpoint, OwnedFd)> {
            let address = services.fixed_addresses.get(id).copied().unwrap_or(address);
            let (path, namespace) = create_endpoint(kind, &mut netlink, id, &interface, address)?;
            let address = NetworkEndpoint {
                id: id.to_owned(),
                address,
                underlay: address,
                namespace: path,
                interface,
            };
            Ok((address, namespace))
        };
    let nodes = addresses.nodes.into_iter();
    let nodes = nodes.map(|(id, address)| Ok(arm(&id, format!("v-{id}"), address)?.0));
    let nodes = nodes.collect::<Result<Vec<_>>>()?;
    let mut auxiliary = Vec::new();
    for (number, id) in (1..).zip(&services.auxiliary) {
        auxiliary.push(arm(id, format!("v-s{number}"), AUXILIARY_NETWORK.address_at(number))?.0);
    }
    let (clients, clients_ns) = arm(link_quality::CLIENTS, "v-clients".into(), addresses.clients)?;
    let star = SandboxNetwork {
        kind,
        router: RouterNamespace { namespace: bind_named_namespace(&router, "router")? },
        clients,
        nodes,
        leaves: Vec::new(),
        balancer: addresses.balancer,
        gateway: addresses.gateway,
        auxiliary,
    };
    Ok((star, clients_ns))
}

/// Builds a leaf–spine network, and returns it with the clients' network namespace. The routers'
/// namespaces are named `leafN`, `spineN` and, for the border router, `router`.
fn build_leaf_spine(ids: &[String], topology: &Topology) -> Result<(SandboxNetwork, OwnedFd)> {
    let built = fabric::build(topology).context("cannot build the leaf-spine network")?;
    for (number, spine) in (1..).zip(&built.spines) {
        bind_named_namespace(spine, &format!("spine{number}"))?;
    }
    let n_racks = topology.racks.len();
    let leaf = |(index, leaf): (usize, LeafRouter)| {
        let leaf_name =
            if index == n_racks { "router".into() } else { format!("leaf{}", index + 1) };
        Ok((bind_named_namespace(&leaf.namespace, &leaf_name)?, leaf.ends))
    };
    let leaves = built.leaves.into_iter().enumerate().map(leaf).collect::<Result<Vec<_>>>()?;
    let mut named = BTreeMap::new();
    for end in built.ends {
        let address = NetworkEndpoint {
            namespace: bind_named_namespace(&end.namespace, &end.id)?,
            address: end.address,
            underlay: end.address,
            interface: end.interface,
            id: end.id.clone(),
        };
        named.insert(end.id, (address, end.namespace));
    }
    let mut take_endpoint = |id: &str| {
        named.remove(id).with_context(|| format!("the topology does not assign `{id}` to a rack"))
    };
    let (clients, clients_ns) = take_endpoint(link_quality::CLIENTS)?;
    let nodes = ids.iter().map(|id| Ok(take_endpoint(id)?.0)).collect::<Result<Vec<_>>>()?;
    let (border, _) = leaves.last().context("the leaf-spine network has no border router")?;
    let star = SandboxNetwork {
        kind: NetworkKind::Kernel,
        router: RouterNamespace { namespace: border.clone() },
        balancer: built.balancer,
        gateway: clients.address,
        auxiliary: Vec::new(),
        clients,
        nodes,
        leaves,
    };
    Ok((star, clients_ns))
}

/// Creates an endpoint's namespace and, on the kernel network, links it to the router.
fn create_endpoint(
    kind: NetworkKind,
    netlink: &mut NetlinkSocket,
    id: &str,
    interface: &str,
    address: Ipv4Addr,
) -> Result<(PathBuf, OwnedFd)> {
    let build = || -> Result<(PathBuf, OwnedFd)> {
        let namespace = netns::new_namespace()?;
        if kind == NetworkKind::Switch {
            netns::in_namespace(&namespace, || -> squall_nemeses::Result<()> {
                let mut netlink = NetlinkSocket::open()?;
                let loopback = netlink.interface_index("lo")?;
                netlink.set_link(loopback, true)
            })??;
            return Ok((bind_named_namespace(&namespace, id)?, namespace));
        }
        netlink.attach_namespace(interface, &namespace, address, GATEWAY)?;
        Ok((bind_named_namespace(&namespace, id)?, namespace))
    };
    let mut build = build;
    build().with_context(|| format!("cannot link {id} to the router"))
}

fn bind_named_namespace(namespace: &OwnedFd, name: &str) -> Result<PathBuf> {
    let path = Path::new(NETNS_DIR).join(name);
    netns::bind(namespace, &path)
        .with_context(|| format!("cannot name the network namespace of {name}"))?;
    Ok(path)
}

impl NetworkEndpoint {
    /// Returns this endpoint's overlay and underlay addresses.
    fn to_overlay_endpoint(&self) -> OverlayEndpoint {
        OverlayEndpoint { address: self.address, underlay: self.underlay }
    }

    /// Describes this endpoint for the probes that verify network faults. The result has only
    /// network details; its PID and data directory are left empty.
    pub(crate) fn target(&self) -> TargetNode {
        TargetNode {
            id: self.id.clone(),
            address: self.address,
            namespace: self.namespace.clone(),
            interface: self.interface.clone(),
            init_pid: None,
            data: PathBuf::new(),
        }
    }
}
