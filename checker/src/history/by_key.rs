//! Groups the operations of a history by key with a counting sort, so that a checker can treat each
//! key as a separate object.

use super::History;
use super::operation::KeyId;

/// Operation indices grouped by key, in one array because a history may have a million keys.
pub(crate) struct ByKey {
    /// Indices into [`History::operations`], grouped by key and ascending within each key.
    places: Vec<u32>,
    /// Offset of each key's group in `indices`, keyless operations first, plus a final end offset.
    begins: Vec<usize>,
}

impl ByKey {
    pub(crate) fn of(history: &History) -> ByKey {
        let slot = |key: Option<KeyId>| key.map_or(0, |key| key.index() + 1);
        let mut begins = vec![0; history.keys.len() + 2];
        for operation in &history.operations {
            begins[slot(operation.key) + 1] += 1;
        }
        for slot in 1..begins.len() {
            begins[slot] += begins[slot - 1];
        }
        let mut next = begins.clone();
        let mut places = vec![0; history.operations.len()];
        for (place, operation) in (0..).zip(&history.operations) {
            let next = &mut next[slot(operation.key)];
            places[*next] = place;
            *next += 1;
        }
        ByKey { places, begins }
    }

    /// Returns the keys that have at least one operation.
    pub(crate) fn keys(&self) -> impl Iterator<Item = Option<KeyId>> {
        let slots = self.begins.windows(2).enumerate().filter(|(_, bounds)| bounds[0] < bounds[1]);
        slots.map(|(slot, _)| slot.checked_sub(1).and_then(KeyId::new))
    }

    pub(crate) fn places(&self, key: Option<KeyId>) -> &[u32] {
        let slot = key.map_or(0, |key| key.index() + 1);
        match (self.begins.get(slot), self.begins.get(slot + 1)) {
            (Some(&begin), Some(&end)) => &self.places[begin..end],
            _ => &[],
        }
    }
}
