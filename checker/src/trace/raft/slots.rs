//! Records what the nodes have reported about each index of the replicated log.
//!
//! Indexes that every node has applied are discarded, so memory use follows the distance between
//! the fastest and the slowest node. It stays bounded even if a node is down for long: the oldest
//! indexes are then no longer checked, and the rules report that.

use std::collections::VecDeque;

use super::event::{ApplyEvent, TraceLogIndex, TraceTerm};
use super::violation::RaftEventRef;

/// Maximum number of log indexes kept in memory: about 60 MiB.
pub(super) const SLOTS_MAX: usize = 1 << 18;

/// Number of applied indexes retained for responses and reads that lag behind the slowest node.
const RETAINED_APPLIED: TraceLogIndex = 4_096;

/// Everything that the nodes have reported about one log index.
#[derive(Debug, Clone, Default)]
pub(super) struct LogSlot {
    /// The first entry observed at this index. Entries of other terms are rare and go in `others`.
    first: Option<ObservedEntry>,
    others: Vec<ObservedEntry>,
    pub(super) committed: Option<CommittedEntry>,
    pub(super) applied: Option<AppliedEntry>,
    /// The term of the entry whose client got the response `failed`, and the event that says so.
    pub(super) failed: Option<(TraceTerm, RaftEventRef)>,
}

/// A log entry that was observed on some node.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct ObservedEntry {
    pub(super) term: TraceTerm,
    pub(super) digest: u64,
    /// Hash of the log prefix that ends with this entry, if known.
    pub(super) hash: Option<u64>,
    /// Whether the first node to hold the entry may have received it from a client.
    pub(super) may_be_from_client: bool,
    pub(super) event_ref: RaftEventRef,
}

/// A log entry that some node considers committed.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct CommittedEntry {
    pub(super) term_at: TraceTerm,
    /// The term of the leader that committed the entry by counting replicas, if known.
    pub(super) counted_in: Option<TraceTerm>,
    pub(super) event_ref: RaftEventRef,
}

/// A log entry that some node applied to its state machine.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct AppliedEntry {
    pub(super) apply: ApplyEvent,
    pub(super) event_ref: RaftEventRef,
}

impl LogSlot {
    /// Returns the entry of `term` that was observed at this index.
    pub(super) fn entry(&self, term: TraceTerm) -> Option<&ObservedEntry> {
        self.first.iter().chain(&self.others).find(|entry| entry.term == term)
    }

    /// Records an entry. The slot must not already have an entry of the same term.
    pub(super) fn add_entry(&mut self, entry: ObservedEntry) {
        if self.first.is_none() {
            self.first = Some(entry);
        } else {
            self.others.push(entry);
        }
    }

    /// Sets the prefix hash of the entry of `term`, unless the entry already has one.
    pub(super) fn set_hash(&mut self, term: TraceTerm, hash: u64) {
        let entry = self.first.iter_mut().chain(&mut self.others).find(|entry| entry.term == term);
        if let Some(entry) = entry {
            entry.hash.get_or_insert(hash);
        }
    }
}

/// A sliding window of log slots, by log index.
#[derive(Debug, Clone)]
pub(super) struct LogSlots {
    /// Maximum number of slots in the window.
    pub(super) n_max: usize,
    /// Log index of the first slot.
    first: TraceLogIndex,
    slots: VecDeque<LogSlot>,
    /// Highest index that was discarded before every node had applied it; 0 if none was.
    pub(super) evicted_upto: TraceLogIndex,
    /// Highest index that was discarded, for any reason.
    discarded_upto: TraceLogIndex,
}

impl Default for LogSlots {
    fn default() -> LogSlots {
        LogSlots {
            n_max: SLOTS_MAX,
            first: 0,
            slots: VecDeque::new(),
            evicted_upto: 0,
            discarded_upto: 0,
        }
    }
}

impl LogSlots {
    /// Returns the slot of `index`, or `None` if it is outside the window.
    pub(super) fn get(&self, index: TraceLogIndex) -> Option<&LogSlot> {
        let offset = index.checked_sub(self.first)?;
        self.slots.get(usize::try_from(offset).ok()?)
    }

    pub(super) fn get_mut(&mut self, index: TraceLogIndex) -> Option<&mut LogSlot> {
        let offset = index.checked_sub(self.first)?;
        self.slots.get_mut(usize::try_from(offset).ok()?)
    }

    /// Returns the slot of `index`, extending the window if needed. Returns `None` if the index was
    /// discarded or is too far from the window.
    pub(super) fn get_or_insert(&mut self, index: TraceLogIndex) -> Option<&mut LogSlot> {
        if index <= self.discarded_upto {
            return None;
        }
        if self.slots.is_empty() {
            self.first = index;
        }
        if index < self.first {
            self.grow_front(index)?;
        }
        let offset = usize::try_from(index - self.first).ok()?;
        if offset >= self.slots.len() {
            self.grow_back(offset)?;
        }
        // Growing the window may have evicted its first slots.
        self.get_mut(index)
    }

    fn grow_front(&mut self, index: TraceLogIndex) -> Option<()> {
        let n_new = usize::try_from(self.first - index).ok()?;
        if n_new + self.slots.len() > self.n_max {
            return None;
        }
        for _ in 0..n_new {
            self.slots.push_front(LogSlot::default());
        }
        self.first = index;
        Some(())
    }

    fn grow_back(&mut self, offset: usize) -> Option<()> {
        let n_new = offset + 1 - self.slots.len();
        if n_new > self.n_max / 2 {
            return None;
        }
        self.slots.extend(std::iter::repeat_with(LogSlot::default).take(n_new));
        if self.slots.len() > self.n_max {
            let n_old = self.slots.len() - self.n_max / 2;
            self.drop_first(n_old);
            self.evicted_upto = self.discarded_upto;
        }
        Some(())
    }

    /// Discards all but the last few slots that every node has applied. Returns the highest
    /// discarded index.
    pub(super) fn discard_applied(&mut self, applied_by_all: TraceLogIndex) -> TraceLogIndex {
        let upto = applied_by_all.saturating_sub(RETAINED_APPLIED);
        if upto >= self.first {
            let n_old =
                usize::try_from(upto - self.first + 1).unwrap_or(usize::MAX).min(self.slots.len());
            self.drop_first(n_old);
        }
        self.discarded_upto
    }

    fn drop_first(&mut self, n_old: usize) {
        if n_old > 0 {
            self.slots.drain(..n_old);
            self.first += n_old as u64;
            self.discarded_upto = self.discarded_upto.max(self.first - 1);
        }
    }

    /// Returns the first applied entry in the window that satisfies `accept`.
    pub(super) fn find_applied(
        &self,
        accept: impl Fn(&AppliedEntry) -> bool,
    ) -> Option<&AppliedEntry> {
        self.slots.iter().filter_map(|slot| slot.applied.as_ref()).find(|applied| accept(applied))
    }
}
