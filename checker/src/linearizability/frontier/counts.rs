//! Interns the per-class counts of indeterminate operations that configurations have used, so that
//! a configuration stores only a list id.

use std::rc::Rc;

use rustc_hash::FxHashMap;

use super::compared::Compared;

/// Pairs of class and non-zero count, sorted by class.
type List = Rc<[(u32, u32)]>;

/// The interned count lists, the number of operations available per class, and the comparison
/// settings.
pub(super) struct Counts {
    lists: Vec<List>,
    totals: Vec<u32>,
    /// Id of each list. Never iterated, because its order is arbitrary.
    places: FxHashMap<List, u32>,
    /// Number of operations of each class invoked so far.
    pub(super) available: Vec<u32>,
    compared: Compared,
    compares_totals: bool,
    compares_classes: bool,
    swept: usize,
}

/// Id of the empty list.
pub(super) const NONE: u32 = 0;

/// Minimum number of new lists that justifies a garbage collection.
const SWEEP_MIN: usize = 1 << 12;

impl Counts {
    pub(super) fn new(compared: Compared) -> Counts {
        let mut counts = Counts {
            lists: Vec::new(),
            totals: Vec::new(),
            places: FxHashMap::default(),
            available: vec![0; compared.classes.len()],
            compares_totals: false,
            compares_classes: compared.classes.contains(&true),
            compared,
            swept: 0,
        };
        counts.place(&[]);
        counts
    }

    fn place(&mut self, list: &[(u32, u32)]) -> u32 {
        if let Some(&place) = self.places.get(list) {
            return place;
        }
        let place = self.lists.len() as u32;
        let list: List = list.into();
        self.totals.push(list.iter().map(|(_, count)| count).sum());
        self.lists.push(Rc::clone(&list));
        self.places.insert(list, place);
        place
    }

    pub(super) fn count(&self, list: u32, class: u32) -> u32 {
        let list = &self.lists[list as usize];
        list.binary_search_by_key(&class, |(class, _)| *class).map_or(0, |place| list[place].1)
    }

    pub(super) fn total(&self, list: u32) -> u32 {
        self.totals[list as usize]
    }

    /// Returns the id of `list` with the count of `class` increased by one.
    pub(super) fn with_one(&mut self, list: u32, class: u32) -> u32 {
        let mut longer = self.lists[list as usize].to_vec();
        match longer.binary_search_by_key(&class, |(class, _)| *class) {
            Ok(place) => longer[place].1 += 1,
            Err(place) => longer.insert(place, (class, 1)),
        }
        self.place(&longer)
    }

    /// Returns the id of `list` restricted to the classes for which `matters` is true.
    pub(super) fn without(&mut self, list: u32, matters: impl Fn(u32) -> bool) -> u32 {
        if self.lists[list as usize].iter().all(|(class, _)| matters(*class)) {
            return list;
        }
        let shorter: Vec<(u32, u32)> = self.lists[list as usize]
            .iter()
            .copied()
            .filter(|(class, _)| matters(*class))
            .collect();
        self.place(&shorter)
    }

    /// Returns whether list `one` uses no more than list `other`, in the counts being compared.
    pub(super) fn are_within(&self, one: u32, other: u32) -> bool {
        if self.compares_totals && self.total(one) > self.total(other) {
            return false;
        }
        let mut used = self.lists[one as usize].iter();
        !self.compares_classes
            || used.all(|&(class, count)| {
                !self.is_compared(class) || count <= self.count(other, class)
            })
    }

    /// Updates the comparison settings for the sweep's current `event`.
    pub(super) fn at(&mut self, event: u32) {
        self.compares_totals = self.compared.compares_totals_at(event);
    }

    /// Returns whether the usage count of `class` is always compared.
    pub(super) fn is_compared(&self, class: u32) -> bool {
        self.compared.classes[class as usize]
    }

    /// Estimates the memory use in bytes. Each list is referenced by both the table and the map.
    pub(super) fn bytes(&self) -> usize {
        self.lists.len() * 4 * size_of::<List>()
            + self.lists.len() * self.lists.last().map_or(0, |list| size_of_val(&**list))
    }

    /// Returns whether at least half of the lists may be garbage.
    pub(super) fn is_due(&self) -> bool {
        self.lists.len() > 2 * self.swept + SWEEP_MIN
    }

    /// Drops the lists that `used` does not refer to, and rewrites `used` with the new ids.
    pub(super) fn sweep<'a>(&mut self, used: impl Iterator<Item = &'a mut u32>) {
        let old = std::mem::take(&mut self.lists);
        self.totals.clear();
        self.places.clear();
        self.place(&[]);
        for list in used {
            *list = self.place(&old[*list as usize]);
        }
        self.swept = self.lists.len();
    }
}
