//! The switch's link table, with the configured quality of each directed link, and the per-link
//! packet counters.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::link_model::DropCause;
use crate::link_quality::LinkQuality;

/// The fault settings (delay, loss, cuts and so on) of every directed link. To change any link, the
/// switch replaces the whole table.
#[derive(Debug, Default)]
pub(super) struct LinkTable {
    n_endpoints: usize,
    /// The fault settings of each link, at index `from * n_endpoints + to`; `None` for a healthy
    /// link.
    links: Vec<Option<Box<LinkQuality>>>,
}

impl LinkTable {
    pub(super) fn new(n_endpoints: usize) -> LinkTable {
        LinkTable { n_endpoints, links: (0..n_endpoints * n_endpoints).map(|_| None).collect() }
    }

    pub(super) fn set(&mut self, from: usize, to: usize, quality: &LinkQuality) {
        self.links[from * self.n_endpoints + to] =
            (!quality.is_healthy()).then(|| Box::new(quality.clone()));
    }

    /// Returns the quality of a link, or `None` if the link is healthy.
    pub(super) fn get(&self, from: usize, to: usize) -> Option<&LinkQuality> {
        self.links.get(from * self.n_endpoints + to)?.as_deref()
    }
}

/// Packet counters of one directed link since the switch started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LinkCounts {
    /// Number of packets delivered. A TCP segmentation offload frame counts once for each of its
    /// segments.
    pub delivered: u64,
    /// Bytes delivered, including IP headers.
    pub bytes: u64,
    /// Packets not delivered, by cause.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub lost: BTreeMap<DropCause, u64>,
    /// Packets delivered twice.
    pub duplicated: u64,
    /// Number of packets that were reordered: they were delayed so that later packets could
    /// overtake them.
    pub kept_back: u64,
    /// Packets corrupted, whether or not their checksum reveals it.
    pub damaged: u64,
}

impl LinkCounts {
    pub(super) fn record_dropped_packets(&mut self, cause: DropCause, n_packets: u64) {
        *self.lost.entry(cause).or_default() += n_packets;
    }
}
