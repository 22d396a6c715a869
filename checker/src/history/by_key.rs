//! Groups the operations of a history by key with a counting sort, so that a checker can treat each
//! key as a separate object.

use super::History;
use super::operation::KeyId;

/// The operations sorted by key, in one array: a history may have a million keys.
pub(crate) struct ByKey {
    /// Places in [`History::operations`], key after key; within a key in their order.
    places: Vec<u32>,
    /// Where each key's places begin: first those without a key, then key after key. The end of one
    /// is the begin of the next.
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

    /// The keys that have operations.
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
