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

/// One possible state at a point of the sweep. Future steps depend only on the value and the sets.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Configuration<S> {
    /// The register's current value, as a dense id.
    pub(super) value: u32,
    /// Event of the last visible write. Pending writes invoked earlier may have taken effect
    /// unobserved just before it.
    pub(super) written_at: u32,
    /// Pending writes that have taken effect visibly.
    pub(super) used: S,
    /// Pending compare-and-sets that have taken effect.
    pub(super) replaced: S,
    /// Pending reads and failed compare-and-sets that have observed a matching value.
    pub(super) served: S,
    /// Id of the list in [`UsageCounts`] that records how many indeterminate operations of each
    /// class took effect visibly.
    pub(super) counts: u32,
    /// Index of the last trail step that led to this configuration.
    pub(super) trail: u32,
}

impl<S: SlotSet> Configuration<S> {
    /// Returns whether `other` allows every continuation that `self` does: it has used no more and
    /// served no less. Usage of indeterminate operations that is not being compared only breaks
    /// ties.
    pub(super) fn is_dominated_by(&self, other: &Configuration<S>, counts: &UsageCounts) -> bool {
        if other.written_at < self.written_at
            || !other.used.is_subset(&self.used)
            || !self.served.is_subset(&other.served)
        {
            return false;
        }
        if other.counts == self.counts {
            return true;
        }
        let alike = other.written_at == self.written_at
            && other.used == self.used
            && other.served == self.served;
        counts.uses_no_more_than(other.counts, self.counts)
            && (!alike || counts.total(other.counts) <= counts.total(self.counts))
    }

    /// Returns whether both have the same value and applied compare-and-sets, which dominance
    /// requires.
    pub(super) fn is_same_group(&self, other: &Configuration<S>) -> bool {
        self.value == other.value && self.replaced == other.replaced
    }

    /// Hashes the fields that `is_same_group` compares.
    pub(super) fn group_hash(&self) -> u64 {
        let mut hasher = FxHasher::default();
        hasher.write_u32(self.value);
        self.replaced.words().iter().for_each(|word| hasher.write_u64(*word));
        hasher.finish()
    }

    /// Returns an upper bound on the memory use in bytes.
    pub(super) fn bytes(&self) -> usize {
        // The sets may be on the heap. Counting inline ones twice is harmless.
        size_of::<Self>() + 3 * size_of_val(self.used.words())
    }
}
