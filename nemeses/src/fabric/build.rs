//! Builds a leaf–spine network from network namespaces, configuring links, addresses and routes
//! over netlink.
//!
//! ```text
//!  spine namespace:  down1 … down9     a subnet's route each, by way of its leaf
//!                      │
//!  leaf namespace:    up1, up2         a route for each end elsewhere, by way of the spine that [`Topology::spine_of`] names
//!                    v-n1, v-n2        a route for each end here
//!                      │
//!  node namespace:    eth0             a default route to the leaf
//! ```
//!
//! Links are unnumbered (RFC 5309): a router has the same address on all its links, and every route
//! declares its gateway on-link.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::os::fd::{AsFd, OwnedFd};

use super::LeafRouter;
use crate::link_quality::{CLIENTS, DirectedLink};
use crate::netlink::NetlinkSocket;
use crate::ordered::CollectByInsertion;
use crate::topology::Topology;
use crate::topology::subnets::{AddressPlan, Cidr};
use crate::{Error, Result, netns};

/// An endpoint attached to a leaf router: a node, or the clients.
#[derive(Debug)]
pub struct FabricEndpoint {
    /// ID of the node, or `clients`.
    pub id: String,
    /// The endpoint's IP address.
    pub address: Ipv4Addr,
    /// The endpoint's network namespace.
    pub namespace: OwnedFd,
    /// Name of the veth interface on the leaf router's side.
    pub interface: String,
}

/// The namespaces and addresses of a newly built leaf–spine network.
#[derive(Debug)]
pub struct FabricLayout {
    /// The leaf routers in rack order, followed by the border router.
    pub leaves: Vec<LeafRouter>,
    /// The namespaces of the spine routers, in order.
    pub spines: Vec<OwnedFd>,
    /// The network's endpoints: the nodes, rack by rack, and then the clients.
    pub ends: Vec<FabricEndpoint>,
    /// The address reserved for a load balancer at the border router.
    pub balancer: Ipv4Addr,
}

/// IPv4 sysctls for every router. Reverse path filtering would drop replies that return through
/// another spine, and ICMP redirects would let nodes bypass the planned routes.
const ROUTER_SYSCTLS: [(&str, &str); 4] = [
    ("conf/all/rp_filter", "0"),
    ("conf/default/rp_filter", "0"),
    ("conf/all/send_redirects", "0"),
    ("ip_forward", "1"),
];

/// Makes the calling thread's network namespace a router.
///
/// # Errors
/// If `/proc/sys` is not writable.
pub fn make_router() -> Result<()> {
    for (name, value) in ROUTER_SYSCTLS {
        let path = format!("/proc/sys/net/ipv4/{name}");
        std::fs::write(&path, value)
            .map_err(Error::wrap_os_error(format!("write {value} to {path}")))?;
    }
    let mut netlink = NetlinkSocket::open()?;
    let loopback = netlink.interface_index("lo")?;
    netlink.set_link(loopback, true)
}

/// Builds the leaf–spine network of `topology`. The calling thread's network namespace becomes the
/// border router.
///
/// # Errors
/// If the address space is too small, or the kernel rejects a request.
pub fn build(topology: &Topology) -> Result<FabricLayout> {
    let plan = AddressPlan::allocate(topology).map_err(Error::Unusable)?;
    let router = || -> Result<OwnedFd> {
        let namespace = netns::new_namespace()?;
        netns::in_namespace(&namespace, make_router)??;
        Ok(namespace)
    };
    make_router()?;
    let spines = (0..topology.spines).map(|_| router()).collect::<Result<Vec<_>>>()?;
    let mut layout =
        FabricLayout { leaves: Vec::new(), spines, ends: Vec::new(), balancer: plan.balancer };
    let clients = [CLIENTS.to_owned()];
    let racks = topology.racks.iter().map(|rack| rack.nodes.as_slice());
    for (leaf_index, nodes) in racks.chain([clients.as_slice()]).enumerate() {
        let namespace =
            if leaf_index == topology.racks.len() { netns::own_namespace()? } else { router()? };
        let builder = LeafBuilder {
            topology,
            plan: &plan,
            leaf_index,
            subnet: plan.racks.get(leaf_index).copied().unwrap_or(plan.border),
            nodes,
        };
        layout.ends.extend(netns::in_namespace(&namespace, || builder.build(&layout.spines))??);
        layout.leaves.push(LeafRouter {
            namespace,
            ends: nodes.iter().cloned().collect_btree::<BTreeSet<_>>(),
        });
    }
    Ok(layout)
}

/// Configures one leaf router. All methods must run in the leaf's network namespace.
struct LeafBuilder<'a> {
    topology: &'a Topology,
    plan: &'a AddressPlan,
    leaf_index: usize,
    subnet: Cidr,
    nodes: &'a [String],
}

impl LeafBuilder<'_> {
    fn build(&self, spines: &[OwnedFd]) -> Result<Vec<FabricEndpoint>> {
        let mut netlink = NetlinkSocket::open()?;
        let endpoints = self
            .nodes
            .iter()
            .map(|node| self.attach_endpoint(&mut netlink, node))
            .collect::<Result<Vec<_>>>()?;
        let uplinks = self.connect_spines(&mut netlink, spines)?;
        self.add_remote_routes(&mut netlink, &uplinks)?;
        Ok(endpoints)
    }

    /// Creates the namespace of a node or the clients and connects it to this leaf.
    fn attach_endpoint(&self, netlink: &mut NetlinkSocket, id: &str) -> Result<FabricEndpoint> {
        let (address, gateway) = (self.plan.ends[id], self.subnet.gateway());
        let (namespace, interface) = (netns::new_namespace()?, format!("v-{id}"));
        netlink.attach_namespace(&interface, &namespace, address, gateway)?;
        Ok(FabricEndpoint { id: id.to_owned(), address, namespace, interface })
    }

    /// Connects this leaf to each spine and adds the spine's route to the leaf's subnet. Returns
    /// the interface indices of the uplinks.
    fn connect_spines(&self, netlink: &mut NetlinkSocket, spines: &[OwnedFd]) -> Result<Vec<u32>> {
        let (gateway, mut uplinks) = (self.subnet.gateway(), Vec::new());
        for (number, (namespace, spine)) in (1..).zip(spines.iter().zip(&self.plan.spines)) {
            let (up, down) = (format!("up{number}"), format!("down{}", self.leaf_index + 1));
            netlink.add_veth(&up, &down, namespace.as_fd())?;
            let index = netlink.interface_index(&up)?;
            netlink.add_address(index, gateway, 32)?;
            netns::in_namespace(namespace, || -> Result<()> {
                let mut netlink = NetlinkSocket::open()?;
                let index = netlink.interface_index(&down)?;
                netlink.set_link(index, true)?;
                netlink.add_address(index, *spine, 32)?;
                netlink.add_route((self.subnet.network(), self.subnet.prefix_len()), gateway, index)
            })??;
            uplinks.push(index);
        }
        Ok(uplinks)
    }

    /// Adds a route, through a spine, to each endpoint on another leaf. All nodes of this leaf
    /// share its routing table, so the spine is the one that the topology assigns to its first
    /// node.
    fn add_remote_routes(&self, netlink: &mut NetlinkSocket, uplinks: &[u32]) -> Result<()> {
        let Some(local) = self.nodes.first() else { return Ok(()) };
        for (id, address) in &self.plan.ends {
            let Some(spine) = self.topology.spine_of(&DirectedLink::new(local, id)) else {
                continue;
            };
            let spine = spine as usize;
            netlink.add_route((*address, 32), self.plan.spines[spine], uplinks[spine])?;
            if id == CLIENTS {
                // The load balancer is on the clients' leaf, so it uses the same route.
                netlink.add_route(
                    (self.plan.balancer, 32),
                    self.plan.spines[spine],
                    uplinks[spine],
                )?;
            }
        }
        Ok(())
    }
}
