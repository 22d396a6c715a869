//! Implements a compact hash table from (key, value) to the first such write, at four bytes a slot.
//!
//! Each write and each event needs one lookup, and each lookup is a cache miss. A general map that
//! stores keys in its slots would be four times as large. The bits of a slot that the write index
//! does not need hold part of the hash, so that few collisions have to load a write.

use super::writes::ClientWrite;
use crate::history::feeds::FeedValue;

/// Number of lookups that are prefetched together.
pub(super) const PREFETCH_BATCH: usize = 64;

pub(super) struct WriteIndex {
    /// The hash table's slots; 0 means empty. The low bits of a slot hold the write's index plus
    /// one, and the high bits hold part of its hash.
    slots: Vec<u32>,
    index_mask: u32,
}

impl WriteIndex {
    pub(super) fn with_capacity(n_writes: usize) -> WriteIndex {
        let numbers = (n_writes + 1).next_power_of_two();
        WriteIndex { slots: vec![0; 2 * numbers], index_mask: (numbers - 1) as u32 }
    }

    /// Loads the slots of the next [`PREFETCH_BATCH`] lookups, so that their cache misses overlap.
    #[inline]
    pub(super) fn prefetch(&self, lookups: impl Iterator<Item = (u32, FeedValue)>) {
        let slot = |(key, value)| self.slots[hash(key, value) as usize & (self.slots.len() - 1)];
        std::hint::black_box(
            lookups.take(PREFETCH_BATCH).map(slot).fold(0, |all, slot| all | slot),
        );
    }

    /// Looks up a write by linear probing. Returns `Ok(index of the write)`, or `Err((position of
    /// the free slot, hash bits to store there))` if the table has no such write.
    #[inline]
    fn find_write_or_free_slot(
        &self,
        writes: &[ClientWrite],
        key: u32,
        value: FeedValue,
    ) -> Result<u32, (usize, u32)> {
        let hash = hash(key, value);
        let tag = (hash >> 32) as u32 & !self.index_mask;
        let mut position = hash as usize;
        loop {
            position &= self.slots.len() - 1;
            let slot = self.slots[position];
            if slot == 0 {
                return Err((position, tag));
            }
            if slot & !self.index_mask == tag {
                let index = (slot & self.index_mask) - 1;
                let write = &writes[index as usize];
                if (write.key, write.value) == (key, value) {
                    return Ok(index);
                }
            }
            position += 1;
        }
    }

    #[inline]
    pub(super) fn find(&self, writes: &[ClientWrite], key: u32, value: FeedValue) -> Option<u32> {
        self.find_write_or_free_slot(writes, key, value).ok()
    }

    /// Inserts a write and returns the index of the first write with the same key and value.
    #[inline]
    pub(super) fn insert(&mut self, writes: &[ClientWrite], index: u32) -> u32 {
        let write = &writes[index as usize];
        self.find_write_or_free_slot(writes, write.key, write.value).unwrap_or_else(
            |(position, tag)| {
                self.slots[position] = tag | (index + 1);
                index
            },
        )
    }
}

#[inline]
fn hash(key: u32, value: FeedValue) -> u64 {
    let bits = match value {
        FeedValue::Null => u64::MAX,
        FeedValue::Integer(integer) => integer as u64,
        FeedValue::Text(number) => !u64::from(number) << 1,
    };
    let mix = |bits: u64| {
        let product = u128::from(bits) * 0x9e37_79b9_7f4a_7c15;
        (product >> 64) as u64 ^ product as u64
    };
    mix(mix(bits) ^ u64::from(key))
}
