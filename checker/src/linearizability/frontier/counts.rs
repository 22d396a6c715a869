//! Interns the per-class counts of indeterminate operations that configurations have used, so that
//! a configuration stores only a list id.

use std::rc::Rc;

use rustc_hash::FxHashMap;

use super::comparison::UsageComparison;

/// Pairs of class and non-zero count, sorted by class.
type CountList = Rc<[(u32, u32)]>;

/// The interned count lists, the number of operations available per class, and the comparison
/// settings.
pub(super) struct UsageCounts {
    lists: Vec<CountList>,
    totals: Vec<u32>,
    /// Id of each list. Never iterated, because its order is arbitrary.
    ids: FxHashMap<CountList, u32>,
    /// Number of operations of each class invoked so far.
    pub(super) available: Vec<u32>,
    comparison: UsageComparison,
    compares_totals: bool,
    compares_classes: bool,
    len_after_gc: usize,
}

/// Id of the empty list.
pub(super) const EMPTY_LIST: u32 = 0;

/// Minimum number of new lists that justifies a garbage collection.
const GC_LISTS_MIN: usize = 1 << 12;

impl UsageCounts {
    pub(super) fn new(comparison: UsageComparison) -> UsageCounts {
        let mut counts = UsageCounts {
            lists: Vec::new(),
            totals: Vec::new(),
            ids: FxHashMap::default(),
            available: vec![0; comparison.classes.len()],
            compares_totals: false,
            compares_classes: comparison.classes.contains(&true),
            comparison,
            len_after_gc: 0,
        };
        counts.intern(&[]);
        counts
    }

    fn intern(&mut self, list: &[(u32, u32)]) -> u32 {
        if let Some(&id) = self.ids.get(list) {
            return id;
        }
        let id = self.lists.len() as u32;
        let list: CountList = list.into();
        self.totals.push(list.iter().map(|(_, count)| count).sum());
        self.lists.push(Rc::clone(&list));
        self.ids.insert(list, id);
        id
    }

    pub(super) fn count(&self, list: u32, class: u32) -> u32 {
        let list = &self.lists[list as usize];
        list.binary_search_by_key(&class, |(class, _)| *class).map_or(0, |index| list[index].1)
    }

    pub(super) fn total(&self, list: u32) -> u32 {
        self.totals[list as usize]
    }

    /// Returns the id of `list` with the count of `class` increased by one.
    pub(super) fn increment(&mut self, list: u32, class: u32) -> u32 {
        let mut longer = self.lists[list as usize].to_vec();
        match longer.binary_search_by_key(&class, |(class, _)| *class) {
            Ok(index) => longer[index].1 += 1,
            Err(index) => longer.insert(index, (class, 1)),
        }
        self.intern(&longer)
    }

    /// Returns the id of `list` restricted to the classes for which `matters` is true.
    pub(super) fn retain_classes(&mut self, list: u32, matters: impl Fn(u32) -> bool) -> u32 {
        if self.lists[list as usize].iter().all(|(class, _)| matters(*class)) {
            return list;
        }
        let shorter: Vec<(u32, u32)> = self.lists[list as usize]
            .iter()
            .copied()
            .filter(|(class, _)| matters(*class))
            .collect();
        self.intern(&shorter)
    }

    /// Returns whether list `one` uses no more than list `other`, in the counts being compared.
    pub(super) fn uses_no_more_than(&self, one: u32, other: u32) -> bool {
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
    pub(super) fn advance_to(&mut self, event: u32) {
        self.compares_totals = self.comparison.compares_totals_at(event);
    }

    /// Returns whether the usage count of `class` is always compared.
    pub(super) fn is_compared(&self, class: u32) -> bool {
        self.comparison.classes[class as usize]
    }

    /// Estimates the memory use in bytes. Each list is referenced by both the table and the map.
    pub(super) fn bytes(&self) -> usize {
        self.lists.len() * 4 * size_of::<CountList>()
            + self.lists.len() * self.lists.last().map_or(0, |list| size_of_val(&**list))
    }

    /// Returns whether at least half of the lists may be garbage.
    pub(super) fn needs_gc(&self) -> bool {
        self.lists.len() > 2 * self.len_after_gc + GC_LISTS_MIN
    }

    /// Drops the lists that `used` does not refer to, and rewrites `used` with the new ids.
    pub(super) fn collect_garbage<'a>(&mut self, used: impl Iterator<Item = &'a mut u32>) {
        let old = std::mem::take(&mut self.lists);
        self.totals.clear();
        self.ids.clear();
        self.intern(&[]);
        for list in used {
            *list = self.intern(&old[*list as usize]);
        }
        self.len_after_gc = self.lists.len();
    }
}
