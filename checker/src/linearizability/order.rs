//! Builds the linearization of a key that the zones algorithm found valid, as a proof that can be
//! replayed.

use super::effect::{RegisterEffect, RegisterHistory};
use super::nearly_sorted::{self, partition_point_near};
use super::time::RegisterOpRef;
use super::value_index::ValueIndex;
use super::zones::{ValueCluster, Zones};
use crate::history::values::ValueId;

/// Returns a linearization of the operations in `zones`. One exists if the zones do not conflict,
/// and no read was left out for having several possible writers. Failed compare-and-sets that
/// report no value are omitted; [`failed_cas`](super::failed_cas) inserts them.
///
/// A cluster is a write together with the reads of its value. There are two cases:
///
/// - One of its operations returned before another was invoked. The cluster then spans a forward
///   zone, from its earliest return to its latest invocation. Forward zones do not overlap, so
///   these clusters are ordered by the start of their zones.
/// - All its operations overlap. The cluster is placed at its latest invocation. If that lies
///   inside a forward zone, it is placed at the zone's end instead. Its operations are still
///   running then, or the two clusters would conflict.
pub(super) fn build_linearization(
    facts: &RegisterHistory<'_>,
    zones: &Zones,
    reads: &ReadsByValue,
) -> Vec<u32> {
    let clusters = order_value_clusters(&zones.clusters);
    let mut order = Vec::with_capacity(reads.reads.len() + 2 * clusters.len());
    for cluster in clusters {
        let cluster = &zones.clusters[cluster as usize];
        for &write in std::iter::once(&cluster.write)
            .chain(zones.chains.cas_chain_starting_from(cluster.write))
        {
            order.extend(write.operation_index().map(|index| index as u32));
            let value = facts.effect_of(write).written().expect("a cluster begins with a write");
            order.extend(reads.get(value).iter().map(|(_, read)| *read));
        }
    }
    order
}

/// Returns the indices of `clusters` in linearization order.
fn order_value_clusters(clusters: &[ValueCluster]) -> Vec<u32> {
    let is_forward = |cluster: &ValueCluster| cluster.first_ns < cluster.last_ns;
    let forward = clusters.iter().filter(|cluster| is_forward(cluster));
    let forward: Vec<(i64, i64)> =
        forward.map(|cluster| (cluster.first_ns, cluster.last_ns)).collect();
    let mut near = 0;
    let mut position_ns = |cluster: &ValueCluster| {
        if is_forward(cluster) {
            return cluster.first_ns;
        }
        near = partition_point_near(&forward, near, |(first_ns, _)| *first_ns < cluster.last_ns);
        match near.checked_sub(1).map(|index| forward[index]) {
            Some((_, end_ns)) if end_ns > cluster.last_ns => end_ns,
            _ => cluster.last_ns,
        }
    };
    let positioned = clusters
        .iter()
        .zip(0_u32..)
        .map(|(cluster, index)| (position_ns(cluster), is_forward(cluster), cluster.write, index));
    let mut positioned: Vec<_> = positioned.collect();
    nearly_sorted::sort_by_key(&mut positioned, |positioned| *positioned);
    positioned.into_iter().map(|(.., index)| index).collect()
}

/// The operations that observed a value, grouped by value and sorted by invocation.
pub(super) struct ReadsByValue {
    slots: ValueIndex,
    /// End offset in `reads` of each value's group of reads. Each group starts where the previous
    /// one ends.
    ends: Vec<u32>,
    reads: Vec<(i64, u32)>,
}

impl ReadsByValue {
    pub(super) fn new(facts: &RegisterHistory<'_>, indices: &[u32]) -> ReadsByValue {
        let mut slots = ValueIndex::new(indices.len());
        let mut ends: Vec<u32> = Vec::new();
        let mut slot_of = Vec::new();
        for &index in indices {
            if let RegisterEffect::Observed(value) = facts.effect(index) {
                let new = ends.len() as u32;
                let slot = slots.get_or_insert(value, new);
                if slot == new {
                    ends.push(0);
                }
                ends[slot as usize] += 1;
                slot_of.push((slot, index));
            }
        }
        let mut begin = 0;
        for end in &mut ends {
            begin += std::mem::replace(end, begin);
        }
        let mut reads = vec![(0, 0); slot_of.len()];
        for (slot, index) in slot_of {
            let end = &mut ends[slot as usize];
            reads[*end as usize] = (facts.times().invoked_ns(RegisterOpRef::new(index)), index);
            *end += 1;
        }
        let mut begin = 0;
        for &end in &ends {
            nearly_sorted::sort_by_key(&mut reads[begin..end as usize], |read| *read);
            begin = end as usize;
        }
        ReadsByValue { slots, ends, reads }
    }

    fn get(&self, value: ValueId) -> &[(i64, u32)] {
        let Some(slot) = self.slots.get(value) else { return &[] };
        let slot = slot as usize;
        let begin = slot.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.reads[begin as usize..self.ends[slot] as usize]
    }
}
