//! Groups the operations of a history by key with a counting sort, so that a checker can treat each
//! key as a separate object.

use super::History;
use super::operation::KeyId;

/// Operation indices grouped by key, in one array because a history may have a million keys.
pub struct OperationsByKey {
    /// Indices into [`History::operations`], grouped by key and ascending within each key.
    indices: Vec<u32>,
    /// The position in `indices` at which each key's operations start. The first entry is for
    /// operations without a key, and the last is the length of `indices`.
    offsets: Vec<usize>,
}

impl OperationsByKey {
    /// Groups the operations of `history`.
    pub fn new(history: &History) -> OperationsByKey {
        let slot = |key: Option<KeyId>| key.map_or(0, |key| key.index() + 1);
        let mut offsets = vec![0; history.keys.len() + 2];
        for operation in &history.operations {
            offsets[slot(operation.key) + 1] += 1;
        }
        for slot in 1..offsets.len() {
            offsets[slot] += offsets[slot - 1];
        }
        let mut next = offsets.clone();
        let mut indices = vec![0; history.operations.len()];
        for (index, operation) in (0..).zip(&history.operations) {
            let next = &mut next[slot(operation.key)];
            indices[*next] = index;
            *next += 1;
        }
        OperationsByKey { indices, offsets }
    }

    /// Returns the keys that have at least one operation.
    #[inline]
    pub fn keys(&self) -> impl Iterator<Item = Option<KeyId>> {
        let slots = self.offsets.windows(2).enumerate().filter(|(_, bounds)| bounds[0] < bounds[1]);
        slots.map(|(slot, _)| slot.checked_sub(1).and_then(KeyId::new))
    }

    /// Returns the indices of the operations on `key`.
    #[inline]
    pub fn indices(&self, key: Option<KeyId>) -> &[u32] {
        let slot = key.map_or(0, |key| key.index() + 1);
        match (self.offsets.get(slot), self.offsets.get(slot + 1)) {
            (Some(&begin), Some(&end)) => &self.indices[begin..end],
            _ => &[],
        }
    }
}
