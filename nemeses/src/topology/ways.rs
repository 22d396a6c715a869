//! Routing between racks: selects the spine for each directed link, and finds the links affected by
//! a domain's failure or latency.

use std::collections::BTreeMap;

use super::{Tier, Topology};
use crate::link::{CLIENTS, Pair, Quality};
use crate::ordered::Gather;

impl Topology {
    /// Returns the zero-based index of the spine that carries `pair`'s packets; `None` if both
    /// endpoints are behind the same leaf or one is unknown.
    ///
    /// The index is the sum of the source leaf index, the destination leaf index and the
    /// destination's index in its rack, modulo the number of spines.
    #[must_use]
    pub fn spine_of(&self, pair: &Pair) -> Option<u32> {
        let ((from, _), (to, place)) = (self.leaf_of(&pair.from)?, self.leaf_of(&pair.to)?);
        let number = u32::try_from(from + to + place).unwrap_or(0);
        (from != to).then(|| number % self.spines)
    }

    /// Returns an endpoint's leaf index and its index behind that leaf. The clients' leaf (the
    /// border router) comes after all racks.
    fn leaf_of(&self, end: &str) -> Option<(usize, usize)> {
        if end == CLIENTS {
            return Some((self.racks.len(), 0));
        }
        let rack = self.rack_of(end)?;
        let place = self.racks[rack].nodes.iter().position(|node| node == end)?;
        Some((rack, place))
    }

    /// Returns all directed links, including those of the clients.
    fn links(&self) -> impl Iterator<Item = Pair> + '_ {
        let ends = || {
            let nodes = self.racks.iter().flat_map(|rack| &rack.nodes);
            nodes.map(String::as_str).chain([CLIENTS])
        };
        ends().flat_map(move |from| {
            ends().filter(move |to| *to != from).map(move |to| Pair::new(from, to))
        })
    }

    /// Returns whether any link crosses `spine`. Unlike [`Topology::links_by_spine`], it stops at
    /// the first match.
    pub(crate) fn is_busy(&self, spine: u32) -> bool {
        self.links().any(|pair| self.spine_of(&pair) == Some(spine))
    }

    /// Returns the directed links that fail if `spine` fails.
    #[must_use]
    pub fn links_by_spine(&self, spine: u32) -> Vec<Pair> {
        self.links().filter(|pair| self.spine_of(pair) == Some(spine)).collect()
    }

    /// Returns the links that fail with a domain's leaves: every link to or from its nodes,
    /// including the links among them.
    #[must_use]
    pub fn links_of_domain(&self, name: &str) -> Vec<Pair> {
        let inside = self.domain(name).map_or_else(Vec::new, |(_, nodes)| nodes);
        let touches = |pair: &Pair| inside.contains(&pair.from) || inside.contains(&pair.to);
        self.links().filter(touches).collect()
    }

    /// Returns the links between nodes inside and outside the domain, excluding client links.
    #[must_use]
    pub fn links_across(&self, name: &str) -> Vec<Pair> {
        let inside = self.domain(name).map_or_else(Vec::new, |(_, nodes)| nodes);
        let crosses = |pair: &Pair| inside.contains(&pair.from) != inside.contains(&pair.to);
        let between_nodes = |pair: &Pair| pair.from != CLIENTS && pair.to != CLIENTS;
        self.links().filter(between_nodes).filter(crosses).collect()
    }

    /// Returns the link qualities when no fault is active. Links without latency are omitted.
    #[must_use]
    pub fn base(&self) -> BTreeMap<Pair, Quality> {
        let far = |pair: Pair| {
            let delay_us = self.latency_us(&pair)?;
            let quality = Quality { delay_us, ..Quality::default() };
            (delay_us > 0).then_some((pair, quality))
        };
        self.links().filter_map(far).gather()
    }

    /// Returns the highest one-way latency between two nodes when no fault is active, in µs.
    #[must_use]
    pub fn farthest_us(&self) -> u64 {
        self.base().values().map(|quality| quality.delay_us).max().unwrap_or(0)
    }

    /// Returns the latency of the largest tier that separates two nodes; `None` within a rack or
    /// for clients.
    fn latency_us(&self, pair: &Pair) -> Option<u64> {
        let (from, to) = (self.rack_of(&pair.from)?, self.rack_of(&pair.to)?);
        Some(match self.racks[from].divided_from(&self.racks[to])? {
            Tier::Rack => self.latency.racks,
            Tier::Zone => self.latency.zones,
            Tier::Region => self.latency.regions,
        })
    }
}
