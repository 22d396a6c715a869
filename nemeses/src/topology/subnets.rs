//! Divides a topology's network into equal subnets: one per rack, and a last one (the border
//! subnet) for clients and spines.
//!
//! The first host address of a subnet belongs to its leaf router, and the nodes follow. The network
//! and broadcast addresses are not assigned (RFC 950).

use std::collections::BTreeMap;
use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;

use ipnet::Ipv4Net;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Topology;
use crate::link_quality::CLIENTS;
use crate::ordered::CollectByInsertion;

/// A network in CIDR notation, such as `10.77.0.0/16`.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(into = "String", try_from = "String")]
#[schemars(with = "String")]
pub struct Cidr(Ipv4Net);

/// The subnets and IP addresses assigned to the racks, nodes, clients and spines of a topology.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressPlan {
    /// The subnet of each rack, in order.
    pub racks: Vec<Cidr>,
    /// The subnet that holds the addresses of the clients and of the spine switches.
    pub border: Cidr,
    /// The IP address of each endpoint, by name. The endpoints are the nodes, and one that all
    /// clients share.
    pub ends: BTreeMap<String, Ipv4Addr>,
    /// The address of each spine, in order.
    pub spines: Vec<Ipv4Addr>,
    /// The address reserved for a load balancer.
    pub balancer: Ipv4Addr,
}

impl Cidr {
    /// Creates a network from an address and a prefix length, for constants.
    #[must_use]
    pub const fn new(network: Ipv4Addr, bits: u8) -> Cidr {
        Cidr(Ipv4Net::new_assert(network, bits))
    }

    /// Returns whether the two networks have an address in common.
    #[must_use]
    pub fn overlaps(self, other: Cidr) -> bool {
        self.0.contains(&other.0) || other.0.contains(&self.0)
    }

    /// Returns the network address, in which all host bits are zero.
    #[must_use]
    pub fn network(self) -> Ipv4Addr {
        self.0.network()
    }

    /// Returns the prefix length: 16 for `10.77.0.0/16`.
    #[must_use]
    pub fn prefix_len(self) -> u8 {
        self.0.prefix_len()
    }

    /// Returns the address at `offset` from the network address.
    #[must_use]
    pub fn address_at(self, offset: u32) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.network().to_bits().wrapping_add(offset))
    }

    /// Returns the address of the subnet's router, which is the first host address.
    #[must_use]
    pub fn gateway(self) -> Ipv4Addr {
        self.address_at(1)
    }

    /// Returns the number of addresses, excluding the network and broadcast addresses.
    fn n_host_addresses(self) -> u64 {
        (1u64 << (32 - self.prefix_len())).saturating_sub(2)
    }
}

impl Default for Cidr {
    fn default() -> Cidr {
        Cidr::new(Ipv4Addr::new(10, 77, 0, 0), 16)
    }
}

impl FromStr for Cidr {
    type Err = String;

    fn from_str(text: &str) -> Result<Cidr, String> {
        let Ok(parsed) = text.parse::<Ipv4Net>() else {
            return Err(format!(
                "`{text}` is not a valid network; use CIDR notation, such as 10.77.0.0/16"
            ));
        };
        let (network, bits) = (parsed.network(), parsed.prefix_len());
        if !(8..=30).contains(&bits) {
            return Err(format!("the prefix length of `{text}` must be between /8 and /30"));
        }
        if parsed.addr() != network {
            return Err(format!(
                "`{text}` has host bits set after the /{bits} prefix; use {network}/{bits}"
            ));
        }
        let is_reserved = network.is_loopback()
            || network.is_multicast()
            || network.is_link_local()
            || network.octets()[0] == 0
            || network.octets()[0] >= 240;
        if is_reserved {
            return Err(format!(
                "`{text}` is not a private network; use a subnet of 10.0.0.0/8, 172.16.0.0/12 or \
                 192.168.0.0/16"
            ));
        }
        Ok(Cidr(parsed))
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

impl From<Cidr> for String {
    fn from(cidr: Cidr) -> String {
        cidr.to_string()
    }
}

impl TryFrom<String> for Cidr {
    type Error = String;

    fn try_from(text: String) -> Result<Cidr, String> {
        text.parse()
    }
}

impl AddressPlan {
    /// Divides the topology's network into subnets and assigns all addresses.
    ///
    /// # Errors
    /// If the subnets are too small for the hosts that they must hold.
    pub fn allocate(topology: &Topology) -> Result<AddressPlan, String> {
        let cidr = topology.cidr;
        let n_subnets = topology.racks.len() as u32 + 1;
        // Round the number of subnets up to a power of two.
        let bits = u32::from(cidr.prefix_len()) + n_subnets.next_power_of_two().trailing_zeros();
        let too_small = |what: &str, n: usize| {
            format!(
                "`cidr` {cidr} is too small: {what} needs {n} host addresses, but the network is \
                 split into {n_subnets} subnets of size /{bits}, and each has fewer addresses \
                 than that"
            )
        };
        let fullest = topology.racks.iter().rev().max_by_key(|rack| rack.nodes.len());
        let n_nodes = fullest.map_or(0, |rack| rack.nodes.len());
        // A rack holds its nodes and a leaf. The border subnet holds the spines, the border router,
        // the clients and a load balancer.
        let (in_rack, at_border) = (n_nodes + 1, topology.spines as usize + 3);
        let subnet =
            |offset: u32| Cidr::new(cidr.address_at(offset << (32 - bits).min(31)), bits as u8);
        let capacity = if bits > 30 { 0 } else { subnet(0).n_host_addresses() };
        if capacity < in_rack as u64 {
            let name = fullest.map_or("", |rack| &rack.name);
            return Err(too_small(&format!("rack `{name}`"), in_rack));
        }
        if capacity < at_border as u64 {
            return Err(too_small("the subnet for the border router and the spines", at_border));
        }
        let racks: Vec<Cidr> = (0..n_subnets - 1).map(subnet).collect();
        let border = subnet(n_subnets - 1);
        let in_racks = topology.racks.iter().zip(&racks).flat_map(|(rack, subnet)| {
            let nodes = rack.nodes.iter().zip(2u32..);
            nodes.map(|(node, offset)| (node.clone(), subnet.address_at(offset)))
        });
        Ok(AddressPlan {
            ends: in_racks.chain([(CLIENTS.to_owned(), border.address_at(2))]).collect_btree(),
            spines: (0..topology.spines).map(|spine| border.address_at(3 + spine)).collect(),
            balancer: border.address_at(3 + topology.spines),
            border,
            racks,
        })
    }
}
