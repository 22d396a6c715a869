//! Maps register values to clusters. Small integers, which Squall's workloads and most generators
//! write, use an array; other values use a hash map.
//!
//! For ten million operations on one key, a hash map alone would take 140 MB and two random
//! accesses per operation: half the time of the whole check. Sequential values are written and read
//! roughly in order, so the active part of the array fits the cache.

use rustc_hash::FxHashMap;

use crate::history::values::ValueId;

/// Marks an unused slot in the array. Real indices are always smaller.
const NONE: u32 = u32::MAX;

/// Limits the lookup array to this many slots per operation on the key. Four 4-byte slots never
/// cost more than a hash map entry, which takes 18 to 37 bytes.
const SLOTS_PER_OPERATION: usize = 4;

/// A map from each register value to the number of its cluster. A cluster consists of the write of
/// a value and the reads that returned it.
pub(super) struct ValueIndex {
    /// Lookup array for small integer values: `dense[v]` is the cluster number of value `v`.
    dense: Vec<u32>,
    /// Maximum length of `dense`.
    dense_len_max: usize,
    /// Hash map for the values that do not fit in `dense`. Never iterated, because its order is
    /// arbitrary.
    sparse: FxHashMap<ValueId, u32>,
}

impl ValueIndex {
    /// Creates an empty index for a key with `n_operations` operations.
    pub(super) fn new(n_operations: usize) -> ValueIndex {
        ValueIndex {
            dense: Vec::new(),
            dense_len_max: n_operations.saturating_mul(SLOTS_PER_OPERATION),
            sparse: FxHashMap::default(),
        }
    }

    /// Returns the index stored for `value`, if any.
    pub(super) fn get(&self, value: ValueId) -> Option<u32> {
        match self.array_index(value) {
            Some(slot) => self.dense.get(slot).copied().filter(|cluster| *cluster != NONE),
            None => self.sparse.get(&value).copied(),
        }
    }

    /// Returns the index stored for `value`, inserting `new` first if there is none.
    pub(super) fn get_or_insert(&mut self, value: ValueId, new: u32) -> u32 {
        let Some(slot) = self.array_index(value) else {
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

    fn array_index(&self, value: ValueId) -> Option<usize> {
        let slot = usize::try_from(value.integer()?).ok()?;
        (slot < self.dense_len_max).then_some(slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_as_a_map_whatever_the_values() {
        let mut index = ValueIndex::new(5);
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
