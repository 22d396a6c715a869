//! A set of configurations that drops those dominated by another member.

use super::configuration::{Configuration, SlotSet};
use super::counts::UsageCounts;

/// Configurations of which none dominates another, in insertion order. Draining keeps the
/// allocation for reuse.
pub(super) struct Antichain<S> {
    entries: Vec<AntichainEntry<S>>,
    /// Hash buckets, each as (generation, index of its first entry in `entries`). A bucket from an
    /// earlier generation counts as empty.
    heads: Vec<(u32, u32)>,
    generation: u32,
    /// Number of dominance comparisons since the last `take_comparison_count`.
    comparisons: u64,
}

struct AntichainEntry<S> {
    configuration: Configuration<S>,
    hash: u64,
    /// Index of the next entry in the same bucket, or `END`.
    next: u32,
    is_dominated: bool,
}

const END: u32 = u32::MAX;

/// Initial number of buckets. Must be a power of two.
const BUCKETS_MIN: usize = 16;

impl<S: SlotSet> Antichain<S> {
    pub(super) fn new() -> Antichain<S> {
        Antichain {
            entries: Vec::new(),
            heads: vec![(0, END); BUCKETS_MIN],
            generation: 1,
            comparisons: 0,
        }
    }

    /// Inserts `candidate` and returns its index. Returns `None` instead if a configuration in the
    /// set dominates it, which makes it redundant.
    pub(super) fn insert(
        &mut self,
        candidate: Configuration<S>,
        counts: &UsageCounts,
    ) -> Option<usize> {
        let hash = candidate.bucket_hash();
        let mut at = self.first_in_bucket(hash);
        while at != END {
            let entry = &mut self.entries[at as usize];
            at = entry.next;
            if entry.is_dominated
                || entry.hash != hash
                || !entry.configuration.is_comparable_with(&candidate)
            {
                continue;
            }
            self.comparisons += 1;
            if candidate.is_dominated_by(&entry.configuration, counts) {
                return None;
            }
            if entry.configuration.is_dominated_by(&candidate, counts) {
                entry.is_dominated = true;
            }
        }
        let next = self.first_in_bucket(hash);
        self.entries.push(AntichainEntry {
            configuration: candidate,
            hash,
            next,
            is_dominated: false,
        });
        self.set_head(hash, self.entries.len() as u32 - 1);
        if self.entries.len() > 2 * self.heads.len() {
            self.grow();
        }
        Some(self.entries.len() - 1)
    }

    fn bucket(&self, hash: u64) -> usize {
        // The upper bits of this hash are the best distributed.
        (hash >> 32) as usize & (self.heads.len() - 1)
    }

    fn first_in_bucket(&self, hash: u64) -> u32 {
        let (generation, head) = self.heads[self.bucket(hash)];
        if generation == self.generation { head } else { END }
    }

    fn set_head(&mut self, hash: u64, head: u32) {
        let bucket = self.bucket(hash);
        self.heads[bucket] = (self.generation, head);
    }

    fn grow(&mut self) {
        self.heads = vec![(0, END); 4 * self.heads.len()];
        self.generation = 1;
        for index in 0..self.entries.len() {
            let hash = self.entries[index].hash;
            self.entries[index].next = self.first_in_bucket(hash);
            self.set_head(hash, index as u32);
        }
    }

    /// Returns the configuration at `index`, unless a later insertion dominated it.
    pub(super) fn get(&self, index: usize) -> Option<&Configuration<S>> {
        let entry = &self.entries[index];
        (!entry.is_dominated).then_some(&entry.configuration)
    }

    /// Records the last write or compare-and-set that led to the configuration at `index`.
    /// `step_index` is its position in the trail, the log from which the linearization is rebuilt.
    pub(super) fn set_last_step(&mut self, index: usize, step_index: u32) {
        self.entries[index].configuration.last_step = step_index;
    }

    /// Returns the approximate memory use in bytes.
    pub(super) fn bytes(&self) -> usize {
        let each = self
            .entries
            .first()
            .map_or(0, |entry| entry.configuration.bytes() + size_of::<AntichainEntry<S>>());
        self.entries.len() * each + self.heads.len() * size_of::<(u32, u32)>()
    }

    pub(super) fn take_comparison_count(&mut self) -> u64 {
        std::mem::take(&mut self.comparisons)
    }

    /// Empties the set and yields the configurations that are not dominated.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = Configuration<S>> {
        self.generation = self.generation.checked_add(1).unwrap_or_else(|| {
            self.heads.fill((0, END));
            1
        });
        self.entries.drain(..).filter(|entry| !entry.is_dominated).map(|entry| entry.configuration)
    }
}
