//! Keeps the writes or the reads of each key sorted by their position in a total order.

const NONE: u32 = u32::MAX;

/// Items (reads or versions) in one row per key, sorted by position in the total order.
pub(super) struct Rows {
    rows: Vec<Vec<u32>>,
    /// The position of each item in the total order.
    places: Vec<u32>,
    /// The row of each item, or `NONE`, and its index in that row.
    at: Vec<(u32, u32)>,
}

/// The effect of moving an item within its row.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Moved {
    /// The item's old and new position, the smaller one first.
    pub(super) between: (u32, u32),
    /// Whether the item passed other items of its row.
    pub(super) has_passed: bool,
}

impl Rows {
    /// Sorts the items of each row. `positions` covers all items, including those in no row.
    pub(super) fn of(mut rows: Vec<Vec<u32>>, places: Vec<u32>) -> Rows {
        let mut at = vec![(NONE, 0); places.len()];
        for (row, things) in (0_u32..).zip(&mut rows) {
            things.sort_unstable_by_key(|&thing| places[thing as usize]);
            for (number, &thing) in (0_u32..).zip(things.iter()) {
                at[thing as usize] = (row, number);
            }
        }
        Rows { rows, places, at }
    }

    /// Returns the row of `item` and its index there, or `None` if it is in no row.
    pub(super) fn at(&self, thing: u32) -> Option<(u32, usize)> {
        let (row, number) = self.at[thing as usize];
        (row != NONE).then_some((row, number as usize))
    }

    pub(super) fn row(&self, row: u32) -> &[u32] {
        &self.rows[row as usize]
    }

    pub(super) fn place(&self, thing: u32) -> u32 {
        self.places[thing as usize]
    }

    /// Returns the number of items in `row` at or before `position`.
    pub(super) fn n_until(&self, row: u32, place: u32) -> usize {
        self.row(row).partition_point(|&thing| self.place(thing) <= place)
    }

    /// Gives `item`, which must be in a row, a new position and keeps the row sorted.
    pub(super) fn move_to(&mut self, thing: u32, place: u32) -> Moved {
        let (row, from) = self.at[thing as usize];
        let old = std::mem::replace(&mut self.places[thing as usize], place);
        let (places, at) = (&self.places, &mut self.at);
        let things = &mut self.rows[row as usize];
        let place_of = |thing: u32| places[thing as usize];
        let mut number = from as usize;
        while number > 0 && place_of(things[number - 1]) > place {
            things.swap(number - 1, number);
            at[things[number] as usize].1 = number as u32;
            number -= 1;
        }
        while number + 1 < things.len() && place_of(things[number + 1]) < place {
            things.swap(number + 1, number);
            at[things[number] as usize].1 = number as u32;
            number += 1;
        }
        at[thing as usize].1 = number as u32;
        Moved { between: (old.min(place), old.max(place)), has_passed: number != from as usize }
    }
}
