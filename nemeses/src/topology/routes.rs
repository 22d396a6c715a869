//! Routing between racks: selects the spine for each directed link, and finds the links affected by
//! a domain's failure or latency.

use std::collections::BTreeMap;

use super::{DomainTier, Topology};
use crate::link_quality::{CLIENTS, DirectedLink, LinkQuality};
use crate::ordered::CollectByInsertion;

impl Topology {
    /// Returns the zero-based index of the spine switch that carries the packets of the link
    /// `pair`. Returns `None` if both ends are on the same leaf switch, or if one is unknown.
    ///
    /// The index is (source leaf + destination leaf + destination's position in its rack) modulo
    /// the number of spines.
    #[must_use]
    pub fn spine_of(&self, pair: &DirectedLink) -> Option<u32> {
        let ((from, _), (to, host_index)) =
            (self.locate_endpoint(&pair.from)?, self.locate_endpoint(&pair.to)?);
        let number = u32::try_from(from + to + host_index).unwrap_or(0);
        (from != to).then(|| number % self.spines)
    }

    /// Returns an endpoint's leaf index and its index behind that leaf. The clients' leaf (the
    /// border router) comes after all racks.
    fn locate_endpoint(&self, endpoint: &str) -> Option<(usize, usize)> {
        if endpoint == CLIENTS {
            return Some((self.racks.len(), 0));
        }
        let rack = self.rack_of(endpoint)?;
        let host_index = self.racks[rack].nodes.iter().position(|node| node == endpoint)?;
        Some((rack, host_index))
    }

    /// Returns all directed links, including those of the clients.
    fn links(&self) -> impl Iterator<Item = DirectedLink> + '_ {
        let endpoints = || {
            let nodes = self.racks.iter().flat_map(|rack| &rack.nodes);
            nodes.map(String::as_str).chain([CLIENTS])
        };
        endpoints().flat_map(move |from| {
            endpoints().filter(move |to| *to != from).map(move |to| DirectedLink::new(from, to))
        })
    }

    /// Returns whether any link crosses `spine`. Unlike [`Topology::links_by_spine`], it stops at
    /// the first match.
    pub(crate) fn is_spine_used(&self, spine: u32) -> bool {
        self.links().any(|pair| self.spine_of(&pair) == Some(spine))
    }

    /// Returns the directed links that fail if `spine` fails.
    #[must_use]
    pub fn links_by_spine(&self, spine: u32) -> Vec<DirectedLink> {
        self.links().filter(|pair| self.spine_of(pair) == Some(spine)).collect()
    }

    /// Returns the links that fail when the rack, zone or region `name` loses its leaf switches:
    /// every link to or from its nodes, including those among them.
    #[must_use]
    pub fn links_of_domain(&self, name: &str) -> Vec<DirectedLink> {
        let inside = self.domain(name).map_or_else(Vec::new, |(_, nodes)| nodes);
        let touches =
            |pair: &DirectedLink| inside.contains(&pair.from) || inside.contains(&pair.to);
        self.links().filter(touches).collect()
    }

    /// Returns the links between nodes inside and outside the domain, excluding client links.
    #[must_use]
    pub fn links_crossing_domain(&self, name: &str) -> Vec<DirectedLink> {
        let inside = self.domain(name).map_or_else(Vec::new, |(_, nodes)| nodes);
        let crosses =
            |pair: &DirectedLink| inside.contains(&pair.from) != inside.contains(&pair.to);
        let between_nodes = |pair: &DirectedLink| pair.from != CLIENTS && pair.to != CLIENTS;
        self.links().filter(between_nodes).filter(crosses).collect()
    }

    /// Returns the link qualities when no fault is active. Links without latency are omitted.
    #[must_use]
    pub fn baseline_link_qualities(&self) -> BTreeMap<DirectedLink, LinkQuality> {
        let with_latency = |pair: DirectedLink| {
            let delay_us = self.latency_us(&pair)?;
            let quality = LinkQuality { delay_us, ..LinkQuality::default() };
            (delay_us > 0).then_some((pair, quality))
        };
        self.links().filter_map(with_latency).collect_btree()
    }

    /// Returns the highest one-way latency between two nodes when no fault is active, in µs.
    #[must_use]
    pub fn max_latency_us(&self) -> u64 {
        self.baseline_link_qualities().values().map(|quality| quality.delay_us).max().unwrap_or(0)
    }

    /// Returns the configured latency between two nodes, depending on whether they are in different
    /// regions, zones or only racks. Returns `None` if they share a rack or one end is a client.
    fn latency_us(&self, pair: &DirectedLink) -> Option<u64> {
        let (from, to) = (self.rack_of(&pair.from)?, self.rack_of(&pair.to)?);
        Some(match self.racks[from].separating_tier(&self.racks[to])? {
            DomainTier::Rack => self.latency.racks,
            DomainTier::Zone => self.latency.zones,
            DomainTier::Region => self.latency.regions,
        })
    }
}
