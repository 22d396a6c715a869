//! Provides sorting and collecting that avoid monomorphising the standard sort for every type.
//!
//! The standard library's sort expands to about two thousand lines of intermediate code per type,
//! and collecting into a `BTreeMap` also sorts. For small inputs, that costs more build time than
//! it saves at run time. Hot code uses the standard sort.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

/// Stable slice sorts that are light on build time: unlike the standard sorts, all element types
/// share one compiled routine.
pub trait LightSort<T> {
    /// Sorts stably with a comparison function.
    fn light_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Sorts stably by a key, which is recomputed for each comparison.
    fn light_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.light_sort_by(|one, other| key(one).cmp(&key(other)));
    }

    /// Sorts in ascending order.
    fn light_sort(&mut self)
    where
        T: Ord,
    {
        self.light_sort_by(T::cmp);
    }
}

impl<T> LightSort<T> for [T] {
    fn light_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        if (1..self.len()).all(|at| compare(&self[at - 1], &self[at]).is_le()) {
            return;
        }
        let mut from =
            sorted_indices(self.len(), &mut |one, other| compare(&self[one], &self[other]));
        // Apply the permutation by walking each of its cycles once.
        for start in 0..from.len() {
            let mut at = start;
            loop {
                let next = std::mem::replace(&mut from[at], at);
                if next == start {
                    break;
                }
                self.swap(at, next);
                at = next;
            }
        }
    }
}

/// Returns the indices `0..length` in sorted order.
fn sorted_indices(length: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut indices: Vec<usize> = (0..length).collect();
    indices.sort_by(|&one, &other| compare(one, other));
    indices
}

/// Collects entries into a `BTreeMap` by insertion. For duplicate keys, the last entry wins.
pub fn collect_map<K: Ord, V>(entries: impl IntoIterator<Item = (K, V)>) -> BTreeMap<K, V> {
    let mut map = BTreeMap::new();
    for (key, value) in entries {
        map.insert(key, value);
    }
    map
}

/// Collects values into a `BTreeSet` by inserting them one at a time. Unlike `collect`, this does
/// not compile a copy of the standard sort for `T`, which saves build time.
pub fn collect_set<T: Ord>(values: impl IntoIterator<Item = T>) -> BTreeSet<T> {
    let mut set = BTreeSet::new();
    for value in values {
        set.insert(value);
    }
    set
}

#[cfg(test)]
mod tests {
    use rand::{Rng as _, RngExt as _, SeedableRng as _};
    use rand_chacha::ChaCha8Rng;

    use super::*;

    #[test]
    fn every_list_is_sorted_as_by_the_standard_library() {
        let mut rng = ChaCha8Rng::seed_from_u64(7);
        for length in 0..200 {
            let list: Vec<(u8, u32)> =
                (0..length).map(|_| (rng.random_range(0..9), rng.next_u32())).collect();
            let (mut light, mut standard) = (list.clone(), list.clone());
            light.light_sort_by_key(|(key, _)| *key);
            standard.sort_by_key(|(key, _)| *key);
            assert_eq!(light, standard);
            light.light_sort();
            standard.sort();
            assert_eq!(light, standard);
            assert_eq!(collect_map(list.iter().copied()), list.iter().copied().collect());
            assert_eq!(collect_set(list.iter().copied()), list.into_iter().collect());
        }
    }
}
