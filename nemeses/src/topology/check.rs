//! Validation of user-written topologies.

use std::collections::{BTreeMap, BTreeSet};

use super::subnets::AddressPlan;
use super::{Tier, Topology};
use crate::link::CLIENTS;
use crate::ordered::Gather;

/// Maximum number of nodes; the same limit applies to every cluster.
pub(super) const NODES_MAX: usize = 100;
/// Maximum number of racks; each rack needs a network namespace with its own rules.
pub(super) const RACKS_MAX: usize = 32;
/// Maximum number of spines, comparable to one pod of a large network.
const SPINES_MAX: u32 = 8;
/// Maximum latency; above that of any terrestrial link, and above most database timeouts.
const LATENCY_US_MAX: u64 = 10_000_000;

impl Topology {
    /// Checks every property of the topology that does not depend on the cluster.
    ///
    /// # Errors
    /// A one-sentence message that names the invalid value.
    pub fn check(&self) -> Result<(), String> {
        if self.racks.is_empty() {
            return Err("a topology needs `racks`, or a `shape` such as \"3x2\"".into());
        }
        if self.racks.len() > RACKS_MAX {
            return Err(format!(
                "`racks` lists {} racks; a topology can have at most {RACKS_MAX}",
                self.racks.len()
            ));
        }
        if !(1..=SPINES_MAX).contains(&self.spines) {
            return Err(format!("`spines` is {}; it must be from 1 to {SPINES_MAX}", self.spines));
        }
        for (_, us, name, _) in self.latencies() {
            if us > LATENCY_US_MAX {
                return Err(format!(
                    "`latency_us` is {us} between {name}; it must be at most {LATENCY_US_MAX}"
                ));
            }
        }
        self.check_names()?;
        self.check_nodes()?;
        self.check_latency()?;
        AddressPlan::carve(self).map(drop)
    }

    /// Checks that the topology lists exactly the cluster's `nodes`.
    ///
    /// # Errors
    /// Names the node that is missing, or that does not exist.
    pub fn check_cluster(&self, nodes: &[String]) -> Result<(), String> {
        let placed: BTreeSet<&String> = self.racks.iter().flat_map(|rack| &rack.nodes).gather();
        if let Some(stranger) = placed.iter().find(|node| !nodes.contains(node)) {
            return Err(format!(
                "the topology lists the node `{stranger}`, but the cluster has only {} nodes: n1 \
                 to n{}",
                nodes.len(),
                nodes.len()
            ));
        }
        match nodes.iter().find(|node| !placed.contains(node)) {
            Some(missing) => Err(format!("node `{missing}` is missing from the topology")),
            None => Ok(()),
        }
    }

    /// Returns a message for each latency setting that has no effect, because no two domains are
    /// separated at that tier. Such settings are allowed, so that one table fits clusters of any
    /// size.
    #[must_use]
    pub fn idle_latencies(&self) -> Vec<String> {
        let divides = |tier: Tier| {
            let mut pairs =
                self.racks.iter().flat_map(|from| self.racks.iter().map(move |to| (from, to)));
            pairs.any(|(from, to)| from.divided_from(to) == Some(tier))
        };
        let idle = self.latencies().into_iter().filter(|(tier, us, ..)| *us > 0 && !divides(*tier));
        idle.map(|(_, us, name, which)| {
            format!("`latency_us` is {us} between {name}, but this topology does not have {which}")
        })
        .collect()
    }

    /// Rejects a topology in which latencies are set but none has any effect.
    fn check_latency(&self) -> Result<(), String> {
        let n_times = self.latencies().iter().filter(|(_, us, ..)| *us > 0).count();
        let mut idle = self.idle_latencies();
        if n_times > 0 && idle.len() == n_times {
            return Err(idle.swap_remove(0));
        }
        Ok(())
    }

    /// Returns, for each tier, its latency, its plural name, and a description of the domains that
    /// the latency requires.
    fn latencies(&self) -> [(Tier, u64, &'static str, &'static str); 3] {
        [
            (Tier::Rack, self.latency.racks, "racks", "two racks in the same zone"),
            (Tier::Zone, self.latency.zones, "zones", "two zones in the same region"),
            (Tier::Region, self.latency.regions, "regions", "two regions"),
        ]
    }

    fn check_names(&self) -> Result<(), String> {
        let mut tiers: BTreeMap<&str, Tier> = BTreeMap::new();
        for tier in Tier::ALL {
            for name in self.domains(tier) {
                check_name(name)?;
                if let Some(other) = tiers.insert(name, tier) {
                    return Err(format!(
                        "`{name}` is both a {other} and a {tier}; give each domain its own name"
                    ));
                }
            }
        }
        let names: BTreeSet<&str> = self.racks.iter().map(|rack| rack.name.as_str()).gather();
        if names.len() < self.racks.len() {
            let twice = self.racks.iter().enumerate().find(|(place, rack)| {
                self.racks[..*place].iter().any(|earlier| earlier.name == rack.name)
            });
            return Err(format!(
                "two racks are named `{}`",
                twice.map_or("", |(_, rack)| &rack.name)
            ));
        }
        let mut regions: BTreeMap<&str, &str> = BTreeMap::new();
        for rack in &self.racks {
            let region = regions.entry(&rack.zone).or_insert(&rack.region);
            if *region != rack.region {
                return Err(format!(
                    "zone `{}` is in both region `{region}` and region `{}`",
                    rack.zone, rack.region
                ));
            }
        }
        Ok(())
    }

    fn check_nodes(&self) -> Result<(), String> {
        if let Some(empty) = self.racks.iter().find(|rack| rack.nodes.is_empty()) {
            return Err(format!("rack `{}` has no `nodes`", empty.name));
        }
        if self.n_nodes() > NODES_MAX {
            return Err(format!(
                "the topology has {} nodes; a cluster must have 1 to {NODES_MAX}",
                self.n_nodes()
            ));
        }
        let mut seen = BTreeSet::new();
        let mut nodes = self.racks.iter().flat_map(|rack| &rack.nodes);
        match nodes.find(|node| !seen.insert(*node)) {
            Some(twice) => Err(format!("node `{twice}` is listed twice")),
            None => Ok(()),
        }
    }
}

/// Checks that a domain name is short and safe to use in command lines and HTML pages.
fn check_name(name: &str) -> Result<(), String> {
    let plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let fits = (1..=32).contains(&name.len()) && name.bytes().all(plain) && name != CLIENTS;
    if fits {
        return Ok(());
    }
    Err(format!(
        "`{name}` is not a valid name for a failure domain; use 1 to 32 lowercase letters, digits \
         and hyphens (`{CLIENTS}` is reserved)"
    ))
}
