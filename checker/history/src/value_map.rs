//! A hash map for values that keeps neighbours together.
//!
//! Workloads count their values up, and clients use similar values at similar times. With an
//! ordinary hash, each lookup among a million values would miss the CPU's cache.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, Hasher};

use rustc_hash::FxBuildHasher;

use super::values::ValueId;

/// A hash map for keys that are IDs of values.
pub type ValueMap<T, K = ValueId> = HashMap<K, T, BuildHasherDefault<NeighbourHasher>>;

/// Gives runs of 16 IDs adjacent buckets. The highest bits, which the table compares first, differ.
#[derive(Default)]
pub struct NeighbourHasher(u64);

impl Hasher for NeighbourHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = FxBuildHasher.hash_one((self.0, bytes));
    }

    fn write_i64(&mut self, id: i64) {
        let offset = id as u64 % 16;
        self.0 = FxBuildHasher.hash_one((self.0, id >> 4)).wrapping_add(offset << 57 | offset);
    }

    #[inline]
    fn finish(&self) -> u64 {
        self.0
    }
}
