//! Records what the nodes have reported about each index of the replicated log.
//!
//! Indexes that every node has applied are discarded, so memory use follows the distance between
//! the fastest and the slowest node. It stays bounded even if a node is down for long: the oldest
//! indexes are then no longer checked, and the rules report that.

use std::collections::VecDeque;

use super::breach::Sight;
use super::event::{Apply, Index, Term};

/// Maximum number of log indexes kept in memory: about 60 MiB.
pub(super) const SLOTS_MAX: usize = 1 << 18;

/// Number of applied indexes retained for responses and reads that lag behind the slowest node.
const SLACK: Index = 4_096;

/// Everything that the nodes have reported about one log index.
#[derive(Debug, Clone, Default)]
pub(super) struct Slot {
    /// The first entry observed at this index. Entries of other terms are rare and go in `others`.
    first: Option<Seen>,
    others: Vec<Seen>,
    pub(super) committed: Option<Committed>,
    pub(super) applied: Option<Applied>,
    /// The term of the entry whose client got the response `failed`, and the event that says so.
    pub(super) failed: Option<(Term, Sight)>,
}

/// A log entry that was observed on some node.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Seen {
    pub(super) term: Term,
    pub(super) digest: u64,
    /// Hash of the log prefix that ends with this entry, if known.
    pub(super) hash: Option<u64>,
    /// Whether the first node to hold the entry may have received it from a client.
    pub(super) is_asked: bool,
    pub(super) sight: Sight,
}

/// A log entry that some node considers committed.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Committed {
    pub(super) term_at: Term,
    /// The term of the leader that committed the entry by counting replicas, if known.
    pub(super) counted_in: Option<Term>,
    pub(super) sight: Sight,
}

/// A log entry that some node applied to its state machine.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Applied {
    pub(super) apply: Apply,
    pub(super) sight: Sight,
}

impl Slot {
    /// Returns the entry of `term` that was observed at this index.
    pub(super) fn seen(&self, term: Term) -> Option<&Seen> {
        self.first.iter().chain(&self.others).find(|seen| seen.term == term)
    }

    /// Records an entry. The slot must not already have an entry of the same term.
    pub(super) fn add_seen(&mut self, seen: Seen) {
        if self.first.is_none() {
            self.first = Some(seen);
        } else {
            self.others.push(seen);
        }
    }

    /// Sets the prefix hash of the entry of `term`, unless the entry already has one.
    pub(super) fn set_hash(&mut self, term: Term, hash: u64) {
        let seen = self.first.iter_mut().chain(&mut self.others).find(|seen| seen.term == term);
        if let Some(seen) = seen {
            seen.hash.get_or_insert(hash);
        }
    }
}

/// A sliding window of log slots, by log index.
#[derive(Debug, Clone)]
pub(super) struct Slots {
    /// Maximum number of slots in the window.
    pub(super) n_max: usize,
    /// Log index of the first slot.
    first: Index,
    slots: VecDeque<Slot>,
    /// Highest index that was discarded before every node had applied it; 0 if none was.
    pub(super) given_up: Index,
    /// Highest index that was discarded, for any reason.
    forgotten: Index,
}

impl Default for Slots {
    fn default() -> Slots {
        Slots { n_max: SLOTS_MAX, first: 0, slots: VecDeque::new(), given_up: 0, forgotten: 0 }
    }
}

impl Slots {
    /// Returns the slot of `index`, or `None` if it is outside the window.
    pub(super) fn get(&self, index: Index) -> Option<&Slot> {
        let place = index.checked_sub(self.first)?;
        self.slots.get(usize::try_from(place).ok()?)
    }

    pub(super) fn get_mut(&mut self, index: Index) -> Option<&mut Slot> {
        let place = index.checked_sub(self.first)?;
        self.slots.get_mut(usize::try_from(place).ok()?)
    }

    /// Returns the slot of `index`, extending the window if needed. Returns `None` if the index was
    /// discarded or is too far from the window.
    pub(super) fn at(&mut self, index: Index) -> Option<&mut Slot> {
        if index <= self.forgotten {
            return None;
        }
        if self.slots.is_empty() {
            self.first = index;
        }
        if index < self.first {
            self.make_before(index)?;
        }
        let place = usize::try_from(index - self.first).ok()?;
        if place >= self.slots.len() {
            self.make_after(place)?;
        }
        // Growing the window may have evicted its first slots.
        self.get_mut(index)
    }

    fn make_before(&mut self, index: Index) -> Option<()> {
        let n_new = usize::try_from(self.first - index).ok()?;
        if n_new + self.slots.len() > self.n_max {
            return None;
        }
        for _ in 0..n_new {
            self.slots.push_front(Slot::default());
        }
        self.first = index;
        Some(())
    }

    fn make_after(&mut self, place: usize) -> Option<()> {
        let n_new = place + 1 - self.slots.len();
        if n_new > self.n_max / 2 {
            return None;
        }
        self.slots.extend(std::iter::repeat_with(Slot::default).take(n_new));
        if self.slots.len() > self.n_max {
            let n_old = self.slots.len() - self.n_max / 2;
            self.drop_first(n_old);
            self.given_up = self.forgotten;
        }
        Some(())
    }

    /// Discards all but the last few slots that every node has applied. Returns the highest
    /// discarded index.
    pub(super) fn forget(&mut self, applied_by_all: Index) -> Index {
        let upto = applied_by_all.saturating_sub(SLACK);
        if upto >= self.first {
            let n_old =
                usize::try_from(upto - self.first + 1).unwrap_or(usize::MAX).min(self.slots.len());
            self.drop_first(n_old);
        }
        self.forgotten
    }

    fn drop_first(&mut self, n_old: usize) {
        if n_old > 0 {
            self.slots.drain(..n_old);
            self.first += n_old as u64;
            self.forgotten = self.forgotten.max(self.first - 1);
        }
    }

    /// Returns the first applied entry in the window that satisfies `accept`.
    pub(super) fn find_applied(&self, accept: impl Fn(&Applied) -> bool) -> Option<&Applied> {
        self.slots.iter().filter_map(|slot| slot.applied.as_ref()).find(|applied| accept(applied))
    }
}
