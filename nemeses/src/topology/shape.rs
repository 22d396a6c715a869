//! Parses the topology shorthand: `3x2` is three racks of two nodes, `2x3x2` is two zones of such
//! racks, and `2x2x3x2` is two regions of such zones.

use std::fmt;
use std::str::FromStr;

use super::check::{NODES_MAX, RACKS_MAX};
use super::subnets::Cidr;
use super::{DomainLatency, Rack, Topology};

/// Default number of spines: the fewest that tolerate the failure of one.
pub(super) const DEFAULT_SPINES: u32 = 2;

/// The dimensions of a regular topology, as written in the `3x2` shorthand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopologyShape {
    /// Number of regions.
    pub regions: u32,
    /// Number of zones per region.
    pub zones: u32,
    /// Number of racks per zone.
    pub racks: u32,
    /// Number of nodes per rack.
    pub nodes: u32,
}

impl FromStr for TopologyShape {
    type Err = String;

    fn from_str(text: &str) -> Result<TopologyShape, String> {
        let syntax_error = || {
            format!(
                "`{text}` is not a valid topology; use RACKSxNODES (for example 3x2, three racks \
                 of two nodes each), ZONESxRACKSxNODES or REGIONSxZONESxRACKSxNODES"
            )
        };
        let digits =
            |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
        let parts: Vec<&str> = text.split('x').collect();
        if !(2..=4).contains(&parts.len()) || !parts.iter().all(|part| digits(part)) {
            return Err(syntax_error());
        }
        let mut factors = [1; 4];
        let given = &mut factors[4 - parts.len()..];
        for (factor, part) in given.iter_mut().zip(&parts) {
            // A number that overflows `u32` exceeds the limits below anyway.
            *factor = part.parse().unwrap_or(u32::MAX);
        }
        if given.contains(&0) {
            return Err(format!(
                "the topology `{text}` contains a 0; every number must be at least 1"
            ));
        }
        let [regions, zones, racks, nodes] = factors;
        let n_racks =
            u64::from(regions).saturating_mul(u64::from(zones)).saturating_mul(u64::from(racks));
        let n_nodes = n_racks.saturating_mul(u64::from(nodes));
        if n_racks > RACKS_MAX as u64 {
            return Err(format!(
                "`{text}` has too many racks; a topology can have at most {RACKS_MAX}"
            ));
        }
        if n_nodes > NODES_MAX as u64 {
            return Err(format!(
                "`{text}` has {n_nodes} nodes; a cluster must have 1 to {NODES_MAX}"
            ));
        }
        Ok(TopologyShape { regions, zones, racks, nodes })
    }
}

impl fmt::Display for TopologyShape {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TopologyShape { regions, zones, racks, nodes } = self;
        match (regions, zones) {
            (1, 1) => write!(formatter, "{racks}x{nodes}"),
            (1, _) => write!(formatter, "{zones}x{racks}x{nodes}"),
            _ => write!(formatter, "{regions}x{zones}x{racks}x{nodes}"),
        }
    }
}

impl From<TopologyShape> for Topology {
    /// Nodes are numbered rack by rack: the first rack of `3x2` has `n1` and `n2`.
    fn from(shape: TopologyShape) -> Topology {
        let n_racks = shape.regions * shape.zones * shape.racks;
        let rack = |place: u32| Rack {
            name: format!("rack{}", place + 1),
            zone: format!("zone{}", place / shape.racks + 1),
            region: format!("region{}", place / (shape.racks * shape.zones) + 1),
            nodes: (1..=shape.nodes)
                .map(|number| format!("n{}", place * shape.nodes + number))
                .collect(),
        };
        Topology {
            cidr: Cidr::default(),
            spines: DEFAULT_SPINES,
            latency: DomainLatency::default(),
            racks: (0..n_racks).map(rack).collect(),
        }
    }
}
