//! Keeps the writes or the reads of each key sorted by their position in a total order.

const NONE: u32 = u32::MAX;

/// One list ("row") per key of either its reads or its versions. Each list is kept sorted by
/// position in the transaction order.
pub(super) struct SortedItemsByKey {
    rows: Vec<Vec<u32>>,
    /// The position of each item in the total order.
    positions: Vec<u32>,
    /// For each read or version, `(its key's row, its index in that row)`. The row is `NONE` if it
    /// is in none.
    locations: Vec<(u32, u32)>,
}

/// The result of moving a read or version to a new position in the transaction order.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct PositionChange {
    /// The old and the new position in the transaction order, the smaller one first.
    pub(super) position_range: (u32, u32),
    /// Whether the move changed the relative order of the key's reads or versions.
    pub(super) has_reordered_key: bool,
}

impl SortedItemsByKey {
    /// Creates the index from one list (row) of reads or versions per key. `positions` gives every
    /// item's position in the total order, even if the item is in no row.
    pub(super) fn new(mut rows: Vec<Vec<u32>>, positions: Vec<u32>) -> SortedItemsByKey {
        let mut locations = vec![(NONE, 0); positions.len()];
        for (row, items) in (0_u32..).zip(&mut rows) {
            items.sort_unstable_by_key(|&item| positions[item as usize]);
            for (index, &item) in (0_u32..).zip(items.iter()) {
                locations[item as usize] = (row, index);
            }
        }
        SortedItemsByKey { rows, positions, locations }
    }

    /// Finds a read or version in the per-key lists. Returns `(which list, index in that list)`, or
    /// `None` if it is in none.
    pub(super) fn locate(&self, item: u32) -> Option<(u32, usize)> {
        let (row, index) = self.locations[item as usize];
        (row != NONE).then_some((row, index as usize))
    }

    pub(super) fn row(&self, row: u32) -> &[u32] {
        &self.rows[row as usize]
    }

    pub(super) fn position(&self, item: u32) -> u32 {
        self.positions[item as usize]
    }

    /// Returns how many of one key's reads or versions are at or before `position` in the
    /// transaction order. `row` selects the key.
    pub(super) fn count_items_up_to(&self, row: u32, position: u32) -> usize {
        self.row(row).partition_point(|&item| self.position(item) <= position)
    }

    /// Moves a read or version to a new position in the total order, and keeps the list of its key
    /// sorted. The item must be in such a list.
    pub(super) fn move_to(&mut self, item: u32, position: u32) -> PositionChange {
        let (row, from) = self.locations[item as usize];
        let old = std::mem::replace(&mut self.positions[item as usize], position);
        let (positions, locations) = (&self.positions, &mut self.locations);
        let items = &mut self.rows[row as usize];
        let position_of = |item: u32| positions[item as usize];
        let mut index = from as usize;
        while index > 0 && position_of(items[index - 1]) > position {
            items.swap(index - 1, index);
            locations[items[index] as usize].1 = index as u32;
            index -= 1;
        }
        while index + 1 < items.len() && position_of(items[index + 1]) < position {
            items.swap(index + 1, index);
            locations[items[index] as usize].1 = index as u32;
            index += 1;
        }
        locations[item as usize].1 = index as u32;
        PositionChange {
            position_range: (old.min(position), old.max(position)),
            has_reordered_key: index != from as usize,
        }
    }
}
