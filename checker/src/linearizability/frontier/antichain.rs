//! A set of configurations that drops those dominated by another member.

use super::configuration::{Configuration, Slots};
use super::counts::Counts;

/// Configurations of which none dominates another, in insertion order. Draining keeps the
/// allocation for reuse.
pub(super) struct Antichain<S> {
    items: Vec<Item<S>>,
    /// Hash buckets, chained through `entries`. Each holds the generation in which it was set, and
    /// its first entry.
    heads: Vec<(u32, u32)>,
    round: u32,
    /// Number of dominance comparisons since the last `take_comparisons`.
    comparisons: u64,
}

struct Item<S> {
    configuration: Configuration<S>,
    hash: u64,
    /// Index of the next entry in the same bucket, or `END`.
    next: u32,
    needless: bool,
}

const END: u32 = u32::MAX;

/// Initial number of buckets. Must be a power of two.
const HEADS_MIN: usize = 16;

impl<S: Slots> Antichain<S> {
    pub(super) fn new() -> Antichain<S> {
        Antichain { items: Vec::new(), heads: vec![(0, END); HEADS_MIN], round: 1, comparisons: 0 }
    }

    /// Inserts `new` and returns its index, or `None` if an existing configuration dominates it.
    pub(super) fn insert(&mut self, new: Configuration<S>, counts: &Counts) -> Option<usize> {
        let hash = new.group_hash();
        let mut at = self.head(hash);
        while at != END {
            let item = &mut self.items[at as usize];
            at = item.next;
            if item.needless || item.hash != hash || !item.configuration.is_of_group(&new) {
                continue;
            }
            self.comparisons += 1;
            if new.is_dominated_by(&item.configuration, counts) {
                return None;
            }
            if item.configuration.is_dominated_by(&new, counts) {
                item.needless = true;
            }
        }
        let next = self.head(hash);
        self.items.push(Item { configuration: new, hash, next, needless: false });
        self.set_head(hash, self.items.len() as u32 - 1);
        if self.items.len() > 2 * self.heads.len() {
            self.grow();
        }
        Some(self.items.len() - 1)
    }

    fn place(&self, hash: u64) -> usize {
        // The upper bits of this hash are the best distributed.
        (hash >> 32) as usize & (self.heads.len() - 1)
    }

    fn head(&self, hash: u64) -> u32 {
        let (round, head) = self.heads[self.place(hash)];
        if round == self.round { head } else { END }
    }

    fn set_head(&mut self, hash: u64, head: u32) {
        let place = self.place(hash);
        self.heads[place] = (self.round, head);
    }

    fn grow(&mut self) {
        self.heads = vec![(0, END); 4 * self.heads.len()];
        self.round = 1;
        for place in 0..self.items.len() {
            let hash = self.items[place].hash;
            self.items[place].next = self.head(hash);
            self.set_head(hash, place as u32);
        }
    }

    /// Returns the configuration at `index`, unless a later insertion dominated it.
    pub(super) fn get(&self, place: usize) -> Option<&Configuration<S>> {
        let item = &self.items[place];
        (!item.needless).then_some(&item.configuration)
    }

    /// Sets the trail step that led to the configuration at `index`.
    pub(super) fn set_trail(&mut self, place: usize, trail: u32) {
        self.items[place].configuration.trail = trail;
    }

    /// Returns the approximate memory use in bytes.
    pub(super) fn bytes(&self) -> usize {
        let each =
            self.items.first().map_or(0, |item| item.configuration.bytes() + size_of::<Item<S>>());
        self.items.len() * each + self.heads.len() * size_of::<(u32, u32)>()
    }

    pub(super) fn take_comparisons(&mut self) -> u64 {
        std::mem::take(&mut self.comparisons)
    }

    /// Empties the set and yields the configurations that are not dominated.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = Configuration<S>> {
        self.round = self.round.checked_add(1).unwrap_or_else(|| {
            self.heads.fill((0, END));
            1
        });
        self.items.drain(..).filter(|item| !item.needless).map(|item| item.configuration)
    }
}
