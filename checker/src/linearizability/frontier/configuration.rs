//! Defines a configuration, one possible state of the register and its pending operations, and the
//! dominance relation between configurations.

use std::hash::Hasher;

use rustc_hash::FxHasher;

use super::counts::UsageCounts;

/// A bitset with one slot per pending operation. The implementation is chosen per key, by its
/// maximum concurrency.
pub(super) trait SlotSet: Clone + PartialEq {
    /// Returns an empty set with room for `width` slots.
    fn empty(width: usize) -> Self;
    fn words(&self) -> &[u64];
    fn words_mut(&mut self) -> &mut [u64];

    fn contains(&self, slot: usize) -> bool {
        self.words()[slot / 64] >> (slot % 64) & 1 == 1
    }

    fn insert(&mut self, slot: usize) {
        self.words_mut()[slot / 64] |= 1 << (slot % 64);
    }

    fn remove(&mut self, slot: usize) {
        self.words_mut()[slot / 64] &= !(1 << (slot % 64));
    }

    fn is_subset(&self, other: &Self) -> bool {
        self.words().iter().zip(other.words()).all(|(one, other)| one & !other == 0)
    }
}

impl<const WORDS: usize> SlotSet for [u64; WORDS] {
    fn empty(_: usize) -> Self {
        [0; WORDS]
    }

    fn words(&self) -> &[u64] {
        self
    }

    fn words_mut(&mut self) -> &mut [u64] {
        self
    }
}

/// A heap-allocated set of any width, for histories with unusually high concurrency.
impl SlotSet for Box<[u64]> {
    fn empty(width: usize) -> Self {
        vec![0; width.div_ceil(64)].into_boxed_slice()
    }

    fn words(&self) -> &[u64] {
        self
    }

    fn words_mut(&mut self) -> &mut [u64] {
        self
    }
}

/// One possible state of the search: the register's value, and which pending operations have
/// already taken effect.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Configuration<S> {
    /// The register's current value, as a dense id.
    pub(super) value: u32,
    /// Number of the event at which the latest write was linearized. A pending write that began
    /// before this event needs no step of its own: it can be ordered just before the latest write,
    /// which overwrites it.
    pub(super) written_at: u32,
    /// The pending writes that have taken effect in a step of their own. This excludes those that
    /// are merely assumed to have been overwritten before anything read them.
    pub(super) applied_writes: S,
    /// Pending compare-and-sets that have taken effect.
    pub(super) applied_cas: S,
    /// Pending reads and failed compare-and-sets that have observed a matching value.
    pub(super) satisfied_reads: S,
    /// Id of the list in [`UsageCounts`] that says how many indeterminate operations of each class
    /// this configuration has linearized.
    pub(super) counts: u32,
    /// The last write or compare-and-set that led to this configuration, as an index into the
    /// trail. The trail is the log from which the linearization is rebuilt.
    pub(super) last_step: u32,
}

impl<S: SlotSet> Configuration<S> {
    /// Returns whether `self` is redundant, because `other` can continue in every way that `self`
    /// can.
    ///
    /// For that, `other` must have satisfied every read that `self` has, and must not have applied
    /// any write that `self` has not. `counts` decides how their use of indeterminate operations is
    /// compared. If they are otherwise equal, the one that has used fewer in total wins.
    pub(super) fn is_dominated_by(&self, other: &Configuration<S>, counts: &UsageCounts) -> bool {
        if other.written_at < self.written_at
            || !other.applied_writes.is_subset(&self.applied_writes)
            || !self.satisfied_reads.is_subset(&other.satisfied_reads)
        {
            return false;
        }
        if other.counts == self.counts {
            return true;
        }
        let alike = other.written_at == self.written_at
            && other.applied_writes == self.applied_writes
            && other.satisfied_reads == self.satisfied_reads;
        counts.is_usage_at_most(other.counts, self.counts)
            && (!alike || counts.total_used(other.counts) <= counts.total_used(self.counts))
    }

    /// Returns whether one configuration could dominate the other: both must have the same register
    /// value and the same compare-and-sets applied.
    pub(super) fn is_comparable_with(&self, other: &Configuration<S>) -> bool {
        self.value == other.value && self.applied_cas == other.applied_cas
    }

    /// Hashes the register value and the applied compare-and-sets, so that configurations that
    /// could dominate each other share a bucket.
    pub(super) fn bucket_hash(&self) -> u64 {
        let mut hasher = FxHasher::default();
        hasher.write_u32(self.value);
        self.applied_cas.words().iter().for_each(|word| hasher.write_u64(*word));
        hasher.finish()
    }

    /// Returns an upper bound on the memory use in bytes.
    pub(super) fn bytes(&self) -> usize {
        // The sets may be on the heap. Counting inline ones twice is harmless.
        size_of::<Self>() + 3 * size_of_val(self.applied_writes.words())
    }
}
