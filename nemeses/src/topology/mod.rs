//! Failure domains: the rack, zone and region of each node, and the leaf-spine network between
//! racks.
//!
//! ```text
//!  spine 1 ─┬──────────┬──────────┬─ …          every leaf is linked to every spine
//!  spine 2 ─┼┬─────────┼┬─────────┼┬─ …
//!          leaf        leaf       border         a leaf is the router of its rack; the border is the clients'
//!          n1 n2       n3 n4      clients
//! ```
//!
//! A topology is pure data: subnets, routes and link qualities are derived from it without
//! inspecting the machine. On the kernel network, leaves and spines are namespaces
//! ([`crate::Fabric`]). On the user-space switch, routes are the same but hops are not counted.
//!
//! Routing is deterministic. A packet between two racks crosses one spine, which the leaf selects
//! per destination. This resembles a router that hashes addresses (Linux
//! `fib_multipath_hash_policy` 0, RFC 2992), but the rule is reproducible. A failed spine is
//! therefore a known set of directed links, which is applied, verified and healed like any
//! partition. The return route may use another spine. The kernel's own equal-cost multipath routing
//! is unsuitable: its hash seed is private, so the links affected by a failed spine could not be
//! predicted.
//!
//! - [`Topology`], [`Rack`], [`DomainTier`]: the domains and their nodes
//! - `shape`: the `3x2` shorthand; `syntax`: the table in a plan; `check`: validation
//! - [`subnets`]: the division of one network into subnets
//! - `routes`: spine selection, and the links affected by a domain's failure or latency

mod check;
mod routes;
mod shape;
pub mod subnets;
mod syntax;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::shape::TopologyShape;
use self::subnets::Cidr;
use self::syntax::RawTopologyTable;

/// How the nodes of a cluster are spread over failure domains.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "syntax::RawTopology", into = "RawTopologyTable")]
pub struct Topology {
    /// The network from which the rack subnets are allocated.
    pub cidr: Cidr,
    /// Number of spine switches that connect the leaves.
    pub spines: u32,
    /// One-way latency between failure domains.
    pub latency: DomainLatency,
    /// The racks, which together contain every node.
    pub racks: Vec<Rack>,
}

/// A rack: the nodes behind one leaf switch, which fail together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Rack {
    /// The rack's name, unique among all failure domains.
    pub name: String,
    /// The zone that contains the rack.
    #[serde(default = "syntax::default_zone")]
    pub zone: String,
    /// The region that contains the rack's zone.
    #[serde(default = "syntax::default_region")]
    pub region: String,
    /// The nodes in the rack.
    pub nodes: Vec<String>,
}

/// One-way latency between failure domains, in microseconds. No latency is added within a rack or
/// between clients and nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "Latency")]
pub struct DomainLatency {
    /// Between racks of the same zone.
    pub racks: u64,
    /// Between zones of the same region.
    pub zones: u64,
    /// Between regions.
    pub regions: u64,
}

/// A level in the hierarchy of failure domains.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "Tier")]
pub enum DomainTier {
    /// Nodes behind one leaf switch.
    Rack,
    /// Racks that share power and building.
    Zone,
    /// Zones that share a city.
    Region,
}

impl DomainTier {
    /// All tiers, from the smallest to the largest.
    pub const ALL: [DomainTier; 3] = [DomainTier::Rack, DomainTier::Zone, DomainTier::Region];

    /// Returns the tier's name as used in flags and messages.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            DomainTier::Rack => "rack",
            DomainTier::Zone => "zone",
            DomainTier::Region => "region",
        }
    }
}

impl fmt::Display for DomainTier {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

impl DomainLatency {
    /// Returns whether all latencies are zero.
    #[must_use]
    pub fn is_zero(&self) -> bool {
        *self == DomainLatency::default()
    }
}

impl Rack {
    /// Returns the name of the rack, its zone or its region, depending on `tier`.
    #[must_use]
    pub fn domain(&self, tier: DomainTier) -> &str {
        match tier {
            DomainTier::Rack => &self.name,
            DomainTier::Zone => &self.zone,
            DomainTier::Region => &self.region,
        }
    }

    /// Returns the largest tier at which two racks differ; `None` for the same rack.
    fn separating_tier(&self, other: &Rack) -> Option<DomainTier> {
        DomainTier::ALL.into_iter().rev().find(|tier| self.domain(*tier) != other.domain(*tier))
    }
}

impl Topology {
    /// Returns the index of the rack that contains `node`.
    #[must_use]
    pub fn rack_of(&self, node: &str) -> Option<usize> {
        self.racks.iter().position(|rack| rack.nodes.iter().any(|known| known == node))
    }

    /// Returns the name of the rack, zone or region that contains `node`.
    #[must_use]
    pub fn domain_of(&self, node: &str, tier: DomainTier) -> Option<&str> {
        self.rack_of(node).map(|rack| self.racks[rack].domain(tier))
    }

    /// Returns the names of all domains of a tier, in order of first appearance.
    #[must_use]
    pub fn domains(&self, tier: DomainTier) -> Vec<&str> {
        let mut seen = BTreeSet::new();
        let names = self.racks.iter().map(|rack| rack.domain(tier));
        names.filter(|name| seen.insert(*name)).collect()
    }

    /// Returns the tier and the nodes of the domain `name`, if it exists.
    #[must_use]
    pub fn domain(&self, name: &str) -> Option<(DomainTier, Vec<String>)> {
        let tier = DomainTier::ALL.into_iter().find(|tier| self.domains(*tier).contains(&name))?;
        let inside = self.racks.iter().filter(|rack| rack.domain(tier) == name);
        Some((tier, inside.flat_map(|rack| rack.nodes.clone()).collect()))
    }

    /// Returns the largest tier with more than one domain; `None` if there is only one rack.
    #[must_use]
    pub fn widest_tier_with_several_domains(&self) -> Option<DomainTier> {
        DomainTier::ALL.into_iter().rev().find(|tier| self.domains(*tier).len() > 1)
    }

    /// Assigns additional nodes to the racks, round-robin.
    pub fn add_nodes(&mut self, nodes: &[String]) {
        let n_racks = self.racks.len().max(1);
        for (index, node) in nodes.iter().enumerate() {
            if let Some(rack) = self.racks.get_mut(index % n_racks) {
                rack.nodes.push(node.clone());
            }
        }
    }

    /// Returns the total number of nodes in all racks.
    #[must_use]
    pub fn n_nodes(&self) -> usize {
        self.racks.iter().map(|rack| rack.nodes.len()).sum()
    }
}

impl fmt::Display for Topology {
    /// Formats a summary for the report, such as `4 racks in 2 zones, 2 spines`.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = |n: usize, noun: &str| format!("{n} {noun}{}", if n == 1 { "" } else { "s" });
        write!(formatter, "{}", count(self.racks.len(), "rack"))?;
        for tier in [DomainTier::Zone, DomainTier::Region] {
            let n = self.domains(tier).len();
            if n > 1 {
                write!(formatter, " in {}", count(n, tier.name()))?;
            }
        }
        write!(formatter, ", {}", count(self.spines as usize, "spine"))
    }
}
