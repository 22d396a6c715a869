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
use squall_nemeses::fabric::{self, Leaf};
use squall_nemeses::link;
use squall_nemeses::netlink::Netlink;
use squall_nemeses::netlink::overlay::OverlayEnd;
use squall_nemeses::switch::{End, Switch};
use squall_nemeses::topology::subnets::AddressPlan;
use squall_nemeses::{NetworkKind, Router, Target, Topology, netns};

use super::overlay::{OVERLAY, Overlay};

/// Directory of named network namespaces, so that `ip netns exec n1 …` works in the sandbox.
const NAMES: &str = "/run/netns";
/// The router's address, the same on every link of a plain star.
const GATEWAY: Ipv4Addr = Ipv4Addr::new(10, 77, 255, 254);
/// The clients' address in a plain star.
const CLIENTS: Ipv4Addr = Ipv4Addr::new(10, 77, 255, 1);
/// The load balancer's address in a plain star.
const BALANCER: Ipv4Addr = Ipv4Addr::new(10, 77, 255, 2);
/// Name of the VXLAN device; `OVERLAY_ID` is its network identifier (VNI).
const OVERLAY_DEVICE: &str = "vxlan0";
const OVERLAY_ID: u32 = 77;

/// The network namespaces and addresses of a run.
#[derive(Debug, Clone)]
pub struct Star {
    /// Whether the kernel or the userspace switch carries the packets.
    pub kind: NetworkKind,
    /// The router. In a leaf–spine network, the border router to which the clients are attached.
    pub router: Router,
    /// The endpoint that all clients share.
    pub clients: Address,
    /// The nodes' endpoints, in node order.
    pub nodes: Vec<Address>,
    /// Each leaf router's namespace and attached endpoints, with the border router last. Empty
    /// unless the kernel network is a leaf–spine.
    pub leaves: Vec<(PathBuf, BTreeSet<String>)>,
    /// The address reserved for a load balancer.
    pub balancer: Ipv4Addr,
    /// The default gateway of nodes on the switch. No endpoint has this address.
    gateway: Ipv4Addr,
}

/// The network attachment of a node or of the clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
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
struct Addresses {
    nodes: Vec<(String, Ipv4Addr)>,
    clients: Ipv4Addr,
    balancer: Ipv4Addr,
    gateway: Ipv4Addr,
}

impl Star {
    /// Builds the network, with the calling thread's namespace as the router, and moves the thread
    /// to the clients' namespace, which later threads inherit. With a `topology`, nodes get
    /// addresses in their racks' subnets, and the kernel network becomes a leaf–spine.
    ///
    /// # Errors
    /// The error names the step that failed.
    pub fn build(
        ids: &[String],
        kind: NetworkKind,
        topology: Option<&Topology>,
        overlay: Option<Overlay>,
    ) -> Result<Star> {
        std::fs::create_dir_all(NAMES).with_context(|| format!("cannot create {NAMES}"))?;
        let (mut star, clients) = match topology {
            Some(topology) if kind == NetworkKind::Kernel => lay_fabric(ids, topology)?,
            _ => lay_star(kind, addresses(ids, topology)?)?,
        };
        if let Some(Overlay::Vxlan) = overlay {
            star.overlay().context("cannot set up the overlay network")?;
        }
        netns::enter(&clients).context("cannot enter the clients' network namespace")?;
        Ok(star)
    }

    /// Gives every endpoint a VXLAN device and makes its overlay address the primary one.
    fn overlay(&mut self) -> Result<()> {
        let n_nodes = u32::try_from(self.nodes.len())?;
        for (place, end) in (1..).zip(self.nodes.iter_mut()) {
            end.address = OVERLAY.at(place);
        }
        self.clients.address = OVERLAY.at(n_nodes + 1);
        let ends: Vec<&Address> = self.nodes.iter().chain([&self.clients]).collect();
        for end in &ends {
            let others = ends.iter().filter(|other| other.id != end.id);
            let peers: Vec<OverlayEnd> = others.map(|other| other.overlaid()).collect();
            netns::in_namespace(netns::open(&end.namespace)?, || -> squall_nemeses::Result<()> {
                let mut netlink = Netlink::open()?;
                let below = netlink.index("eth0")?;
                netlink.add_vxlan(
                    OVERLAY_DEVICE,
                    below,
                    OVERLAY_ID,
                    (end.overlaid(), OVERLAY.bits()),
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
    pub fn plug_in(&self, seed: u64) -> Result<Switch> {
        let end = |target: Target| -> Result<End> {
            Ok(End {
                namespace: netns::open(&target.namespace)?,
                address: target.address,
                id: target.id,
            })
        };
        let ends = self.ends().into_iter().map(end).collect::<Result<Vec<_>>>()?;
        Switch::open(&ends, self.gateway, seed).context(
            "cannot start the userspace network switch (run `squall doctor` to see what it \
                 needs)",
        )
    }

    /// Returns the endpoints of all nodes and of the clients, as probe targets.
    pub fn ends(&self) -> Vec<Target> {
        self.nodes.iter().chain([&self.clients]).map(Address::target).collect()
    }
}

fn addresses(ids: &[String], topology: Option<&Topology>) -> Result<Addresses> {
    let Some(topology) = topology else {
        let numbered = (1u16..).zip(ids).map(|(number, id)| {
            // 250 hosts per /24, avoiding .0 and .255. The clients and the router use the last
            // subnet.
            let subnet = u8::try_from(number / 250).context("too many nodes")?;
            Ok((id.clone(), Ipv4Addr::new(10, 77, subnet, (number % 250 + 1) as u8)))
        });
        return Ok(Addresses {
            nodes: numbered.collect::<Result<_>>()?,
            clients: CLIENTS,
            balancer: BALANCER,
            gateway: GATEWAY,
        });
    };
    let plan = AddressPlan::carve(topology).map_err(|error| anyhow!(error))?;
    let of = |id: &str| {
        plan.ends
            .get(id)
            .copied()
            .with_context(|| format!("the topology does not assign `{id}` to a rack"))
    };
    Ok(Addresses {
        nodes: ids.iter().map(|id| Ok((id.clone(), of(id)?))).collect::<Result<_>>()?,
        clients: of(link::CLIENTS)?,
        balancer: plan.balancer,
        gateway: plan.border.gateway(),
    })
}

/// Builds a plain star, without links if a switch is used. Also returns the clients' namespace.
fn lay_star(kind: NetworkKind, addresses: Addresses) -> Result<(Star, OwnedFd)> {
    let router = netns::own_namespace().context("cannot open the router's network namespace")?;
    fabric::make_router()?;
    let mut netlink =
        Netlink::open().context("cannot open a netlink socket in the router's namespace")?;
    let mut arm = |id: &str, interface: String, address: Ipv4Addr| -> Result<(Address, OwnedFd)> {
        let (path, namespace) = arm(kind, &mut netlink, id, &interface, address)?;
        let address =
            Address { id: id.to_owned(), address, underlay: address, namespace: path, interface };
        Ok((address, namespace))
    };
    let nodes = addresses.nodes.into_iter();
    let nodes = nodes.map(|(id, address)| Ok(arm(&id, format!("v-{id}"), address)?.0));
    let nodes = nodes.collect::<Result<Vec<_>>>()?;
    let (clients, clients_ns) = arm(link::CLIENTS, "v-clients".into(), addresses.clients)?;
    let star = Star {
        kind,
        router: Router { namespace: name(&router, "router")? },
        clients,
        nodes,
        leaves: Vec::new(),
        balancer: addresses.balancer,
        gateway: addresses.gateway,
    };
    Ok((star, clients_ns))
}

/// Builds a leaf–spine network with namespaces named `leafN`, `spineN` and `router` (the border).
/// Also returns the clients' namespace.
fn lay_fabric(ids: &[String], topology: &Topology) -> Result<(Star, OwnedFd)> {
    let built = fabric::build(topology).context("cannot build the leaf-spine network")?;
    for (number, spine) in (1..).zip(&built.spines) {
        name(spine, &format!("spine{number}"))?;
    }
    let n_racks = topology.racks.len();
    let leaf = |(place, leaf): (usize, Leaf)| {
        let called = if place == n_racks { "router".into() } else { format!("leaf{}", place + 1) };
        Ok((name(&leaf.namespace, &called)?, leaf.ends))
    };
    let leaves = built.leaves.into_iter().enumerate().map(leaf).collect::<Result<Vec<_>>>()?;
    let mut named = BTreeMap::new();
    for end in built.ends {
        let address = Address {
            namespace: name(&end.namespace, &end.id)?,
            address: end.address,
            underlay: end.address,
            interface: end.interface,
            id: end.id.clone(),
        };
        named.insert(end.id, (address, end.namespace));
    }
    let mut take = |id: &str| {
        named.remove(id).with_context(|| format!("the topology does not assign `{id}` to a rack"))
    };
    let (clients, clients_ns) = take(link::CLIENTS)?;
    let nodes = ids.iter().map(|id| Ok(take(id)?.0)).collect::<Result<Vec<_>>>()?;
    let (border, _) = leaves.last().context("the leaf-spine network has no border router")?;
    let star = Star {
        kind: NetworkKind::Kernel,
        router: Router { namespace: border.clone() },
        balancer: built.balancer,
        gateway: clients.address,
        clients,
        nodes,
        leaves,
    };
    Ok((star, clients_ns))
}

/// Creates an endpoint's namespace and, on the kernel network, links it to the router.
fn arm(
    kind: NetworkKind,
    netlink: &mut Netlink,
    id: &str,
    interface: &str,
    address: Ipv4Addr,
) -> Result<(PathBuf, OwnedFd)> {
    let build = || -> Result<(PathBuf, OwnedFd)> {
        let namespace = netns::new_namespace()?;
        if kind == NetworkKind::Switch {
            netns::in_namespace(&namespace, || -> squall_nemeses::Result<()> {
                let mut netlink = Netlink::open()?;
                let loopback = netlink.index("lo")?;
                netlink.set_link(loopback, true)
            })??;
            return Ok((name(&namespace, id)?, namespace));
        }
        netlink.add_arm(interface, &namespace, address, GATEWAY)?;
        Ok((name(&namespace, id)?, namespace))
    };
    let mut build = build;
    build().with_context(|| format!("cannot link {id} to the router"))
}

fn name(namespace: &OwnedFd, id: &str) -> Result<PathBuf> {
    let path = Path::new(NAMES).join(id);
    netns::bind(namespace, &path)
        .with_context(|| format!("cannot name the network namespace of {id}"))?;
    Ok(path)
}

impl Address {
    /// Returns this endpoint's overlay and underlay addresses.
    fn overlaid(&self) -> OverlayEnd {
        OverlayEnd { address: self.address, underlay: self.underlay }
    }

    /// Returns this endpoint as a probe target, without a process or data directory.
    pub fn target(&self) -> Target {
        Target {
            id: self.id.clone(),
            address: self.address,
            namespace: self.namespace.clone(),
            interface: self.interface.clone(),
            init_pid: None,
            data: PathBuf::new(),
        }
    }
}
