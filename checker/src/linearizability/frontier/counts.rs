//! Interns the per-class counts of indeterminate operations that configurations have used, so that
//! a configuration stores only a list id.

use std::rc::Rc;

use rustc_hash::FxHashMap;

use super::comparison::DominanceStrictness;

/// The number of indeterminate operations used from each class, as (class, count) pairs sorted by
/// class. Zero counts are omitted.
type UsageCountList = Rc<[(u32, u32)]>;

/// Tracks how many indeterminate operations of each class the configurations have used. A class is
/// a set of operations with the same effect. Each distinct list of counts is stored once and
/// referred to by id.
pub(super) struct UsageCounts {
    lists: Vec<UsageCountList>,
    totals: Vec<u32>,
    /// Id of each list. Never iterated, because its order is arbitrary.
    ids: FxHashMap<UsageCountList, u32>,
    /// For each class of indeterminate operations, the number that have been invoked so far.
    pub(super) available: Vec<u32>,
    comparison: DominanceStrictness,
    compares_totals: bool,
    compares_classes: bool,
    len_after_gc: usize,
}

/// Id of the empty list.
pub(super) const EMPTY_LIST: u32 = 0;

/// Minimum number of new lists that justifies a garbage collection.
const GC_LISTS_MIN: usize = 1 << 12;

impl UsageCounts {
    pub(super) fn new(strictness: DominanceStrictness) -> UsageCounts {
        let mut counts = UsageCounts {
            lists: Vec::new(),
            totals: Vec::new(),
            ids: FxHashMap::default(),
            available: vec![0; strictness.classes.len()],
            compares_totals: false,
            compares_classes: strictness.classes.contains(&true),
            comparison: strictness,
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
        let list: UsageCountList = list.into();
        self.totals.push(list.iter().map(|(_, count)| count).sum());
        self.lists.push(Rc::clone(&list));
        self.ids.insert(list, id);
        id
    }

    pub(super) fn count(&self, list: u32, class: u32) -> u32 {
        let list = &self.lists[list as usize];
        list.binary_search_by_key(&class, |(class, _)| *class).map_or(0, |index| list[index].1)
    }

    pub(super) fn total_used(&self, list_id: u32) -> u32 {
        self.totals[list_id as usize]
    }

    /// Counts one more used operation of `class`. Takes the id of a list of counts, and returns the
    /// id of the updated list.
    pub(super) fn increment(&mut self, list: u32, class: u32) -> u32 {
        if self.is_relaxed() && !self.compares_count_of_class(class) {
            return list;
        }
        let mut longer = self.lists[list as usize].to_vec();
        match longer.binary_search_by_key(&class, |(class, _)| *class) {
            Ok(index) => longer[index].1 += 1,
            Err(index) => longer.insert(index, (class, 1)),
        }
        self.intern(&longer)
    }

    /// Removes from a list of counts the operation classes that `keep` rejects, and returns the id
    /// of the resulting list.
    pub(super) fn retain_classes(&mut self, list_id: u32, keep: impl Fn(u32) -> bool) -> u32 {
        if self.lists[list_id as usize].iter().all(|(class, _)| keep(*class)) {
            return list_id;
        }
        let shorter: Vec<(u32, u32)> = self.lists[list_id as usize]
            .iter()
            .copied()
            .filter(|(class, _)| keep(*class))
            .collect();
        self.intern(&shorter)
    }

    /// Returns whether the counts in list `list_id` are at most those in list `other_id`. Depending
    /// on the current [`DominanceStrictness`], this compares the totals, the counts of some
    /// classes, or nothing.
    pub(super) fn is_usage_at_most(&self, list_id: u32, other_id: u32) -> bool {
        if self.compares_totals && self.total_used(list_id) > self.total_used(other_id) {
            return false;
        }
        let mut used = self.lists[list_id as usize].iter();
        !self.compares_classes
            || used.all(|&(class, count)| {
                !self.compares_count_of_class(class) || count <= self.count(other_id, class)
            })
    }

    /// Moves on to event number `event` of the sweep. The event determines whether configurations
    /// are compared by the total number of indeterminate operations that they have used.
    pub(super) fn set_current_event(&mut self, event: u32) {
        self.compares_totals = self.comparison.compares_totals_at_event(event);
    }

    /// Returns whether dominance compares how many indeterminate operations of `class` were used.
    pub(super) fn compares_count_of_class(&self, class: u32) -> bool {
        self.comparison.classes[class as usize]
    }

    /// Returns whether the classes that dominance does not compare never run out.
    pub(super) fn is_relaxed(&self) -> bool {
        self.comparison.is_relaxed
    }

    /// Estimates the memory use in bytes. Each list is referenced by both the table and the map.
    pub(super) fn memory_bytes(&self) -> usize {
        self.lists.len() * 4 * size_of::<UsageCountList>()
            + self.lists.len() * self.lists.last().map_or(0, |list| size_of_val(&**list))
    }

    /// Returns whether the number of interned lists has more than doubled since the last garbage
    /// collection.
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
