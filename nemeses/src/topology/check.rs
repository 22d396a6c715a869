//! Validation of user-written topologies.

use std::collections::{BTreeMap, BTreeSet};

use super::subnets::AddressPlan;
use super::{DomainTier, Topology};
use crate::link_quality::CLIENTS;
use crate::ordered::CollectByInsertion;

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
        for (_, us, name, _) in self.latencies_by_tier() {
            if us > LATENCY_US_MAX {
                return Err(format!(
                    "`latency_us` is {us} between {name}; it must be at most {LATENCY_US_MAX}"
                ));
            }
        }
        self.check_domain_names()?;
        self.check_nodes()?;
        self.check_latency()?;
        AddressPlan::allocate(self).map(drop)
    }

    /// Checks that the topology lists exactly the cluster's `nodes`.
    ///
    /// # Errors
    /// Names the node that is missing, or that does not exist.
    pub fn check_cluster(&self, nodes: &[String]) -> Result<(), String> {
        let placed: BTreeSet<&String> =
            self.racks.iter().flat_map(|rack| &rack.nodes).collect_btree();
        if let Some(unknown) = placed.iter().find(|node| !nodes.contains(node)) {
            return Err(format!(
                "the topology lists the node `{unknown}`, but the cluster has only {} nodes: n1 \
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

    /// Returns a warning for each latency setting that has no effect, such as a latency between
    /// zones when there is only one zone. This is not an error, so that the same settings can be
    /// used for clusters of any size.
    #[must_use]
    pub fn unused_latency_warnings(&self) -> Vec<String> {
        let divides = |tier: DomainTier| {
            let mut pairs =
                self.racks.iter().flat_map(|from| self.racks.iter().map(move |to| (from, to)));
            pairs.any(|(from, to)| from.separating_tier(to) == Some(tier))
        };
        let unused = self
            .latencies_by_tier()
            .into_iter()
            .filter(|(tier, us, ..)| *us > 0 && !divides(*tier));
        unused.map(|(_, us, name, requirement)| {
            format!("`latency_us` is {us} between {name}, but this topology does not have {requirement}")
        })
        .collect()
    }

    /// Rejects a topology in which latencies are set but none has any effect.
    fn check_latency(&self) -> Result<(), String> {
        let n_latencies = self.latencies_by_tier().iter().filter(|(_, us, ..)| *us > 0).count();
        let mut unused = self.unused_latency_warnings();
        if n_latencies > 0 && unused.len() == n_latencies {
            return Err(unused.swap_remove(0));
        }
        Ok(())
    }

    /// Returns a tuple for each tier: the tier, its configured latency, its plural name (`zones`),
    /// and what the topology needs for that latency to apply (`two zones in the same region`).
    fn latencies_by_tier(&self) -> [(DomainTier, u64, &'static str, &'static str); 3] {
        [
            (DomainTier::Rack, self.latency.racks, "racks", "two racks in the same zone"),
            (DomainTier::Zone, self.latency.zones, "zones", "two zones in the same region"),
            (DomainTier::Region, self.latency.regions, "regions", "two regions"),
        ]
    }

    fn check_domain_names(&self) -> Result<(), String> {
        let mut tiers: BTreeMap<&str, DomainTier> = BTreeMap::new();
        for tier in DomainTier::ALL {
            for name in self.domains(tier) {
                check_domain_name(name)?;
                if let Some(other) = tiers.insert(name, tier) {
                    return Err(format!(
                        "`{name}` is both a {other} and a {tier}; give each domain its own name"
                    ));
                }
            }
        }
        let names: BTreeSet<&str> =
            self.racks.iter().map(|rack| rack.name.as_str()).collect_btree();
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
fn check_domain_name(name: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let is_valid =
        (1..=32).contains(&name.len()) && name.bytes().all(is_allowed) && name != CLIENTS;
    if is_valid {
        return Ok(());
    }
    Err(format!(
        "`{name}` is not a valid name for a failure domain; use 1 to 32 lowercase letters, digits \
         and hyphens (`{CLIENTS}` is reserved)"
    ))
}
