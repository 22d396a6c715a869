//! Maps register values to clusters. Small integers, which Squall's workloads and most generators
//! write, use an array; other values use a hash map.
//!
//! For ten million operations on one key, a hash map alone would take 140 MB and two random
//! accesses per operation: half the time of the whole check. Sequential values are written and read
//! roughly in order, so the active part of the array fits the cache.

use rustc_hash::FxHashMap;

use crate::history::values::ValueId;

/// Array entry for a value without a cluster. Cluster indices are always smaller.
const NONE: u32 = u32::MAX;

/// Maximum array slots per operation of the key. A map costs 18 to 37 bytes per value, so four
/// slots cost no more.
const SLOTS_PER_OPERATION: usize = 4;

/// A map from register values to cluster indices.
pub(super) struct ValueIndex {
    /// The cluster of each integer from 0 up to the largest one inserted.
    dense: Vec<u32>,
    /// Maximum length of `dense`.
    dense_len_max: usize,
    /// Clusters of all other values. Never iterated, because its order is arbitrary.
    sparse: FxHashMap<ValueId, u32>,
}

impl ValueIndex {
    /// Creates an empty index for a key with `count` operations.
    pub(super) fn for_operations(count: usize) -> ValueIndex {
        ValueIndex {
            dense: Vec::new(),
            dense_len_max: count.saturating_mul(SLOTS_PER_OPERATION),
            sparse: FxHashMap::default(),
        }
    }

    /// Returns the cluster of `value`, if it has one.
    pub(super) fn get(&self, value: ValueId) -> Option<u32> {
        match self.dense_slot(value) {
            Some(slot) => self.dense.get(slot).copied().filter(|cluster| *cluster != NONE),
            None => self.sparse.get(&value).copied(),
        }
    }

    /// Returns the cluster of `value`, first assigning `new` if it has none.
    pub(super) fn get_or_insert(&mut self, value: ValueId, new: u32) -> u32 {
        let Some(slot) = self.dense_slot(value) else {
            return *self.sparse.entry(value).or_insert(new);
        };
        if slot >= self.dense.len() {
            self.dense.resize(slot + 1, NONE);
        }
        let cluster = &mut self.dense[slot];
        if *cluster == NONE {
            *cluster = new;
        }
        *cluster
    }

    fn dense_slot(&self, value: ValueId) -> Option<usize> {
        let slot = usize::try_from(value.integer()?).ok()?;
        (slot < self.dense_len_max).then_some(slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_as_a_map_whatever_the_values() {
        let mut index = ValueIndex::for_operations(5);
        let integers = [0, 7, 3, 19, 20, 21, -1, i64::MAX / 2, -4_611_686_018_427_387_904];
        let values: Vec<ValueId> =
            integers.into_iter().filter_map(ValueId::from_integer).chain([ValueId::NULL]).collect();
        assert_eq!(values.len(), integers.len() + 1);
        for (cluster, &value) in (0..).zip(&values) {
            assert_eq!(index.get(value), None);
            assert_eq!(index.get_or_insert(value, cluster), cluster);
            assert_eq!(index.get_or_insert(value, cluster + 1), cluster, "the first one stays");
        }
        for (cluster, &value) in (0..).zip(&values) {
            assert_eq!(index.get(value), Some(cluster));
        }
        assert_eq!(index.get(ValueId::from_integer(5).unwrap()), None);
        assert_eq!(index.dense.len(), 20, "no further than four places per operation");
    }
}
