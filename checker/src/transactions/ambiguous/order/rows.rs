//! Keeps the writes or the reads of each key sorted by their position in a total order.

const NONE: u32 = u32::MAX;

/// Items (reads or versions) in one row per key, sorted by position in the total order.
pub(super) struct KeyRows {
    rows: Vec<Vec<u32>>,
    /// The position of each item in the total order.
    positions: Vec<u32>,
    /// The row of each item, or `NONE`, and its index in that row.
    locations: Vec<(u32, u32)>,
}

/// The effect of moving an item within its row.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct RowMove {
    /// The item's old and new position, the smaller one first.
    pub(super) between: (u32, u32),
    /// Whether the item passed other items of its row.
    pub(super) has_passed: bool,
}

impl KeyRows {
    /// Sorts the items of each row. `positions` covers all items, including those in no row.
    pub(super) fn new(mut rows: Vec<Vec<u32>>, positions: Vec<u32>) -> KeyRows {
        let mut locations = vec![(NONE, 0); positions.len()];
        for (row, items) in (0_u32..).zip(&mut rows) {
            items.sort_unstable_by_key(|&item| positions[item as usize]);
            for (index, &item) in (0_u32..).zip(items.iter()) {
                locations[item as usize] = (row, index);
            }
        }
        KeyRows { rows, positions, locations }
    }

    /// Returns the row of `item` and its index there, or `None` if it is in no row.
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

    /// Returns the number of items in `row` at or before `position`.
    pub(super) fn count_up_to(&self, row: u32, position: u32) -> usize {
        self.row(row).partition_point(|&item| self.position(item) <= position)
    }

    /// Gives `item`, which must be in a row, a new position and keeps the row sorted.
    pub(super) fn move_to(&mut self, item: u32, position: u32) -> RowMove {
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
        RowMove {
            between: (old.min(position), old.max(position)),
            has_passed: index != from as usize,
        }
    }
}
