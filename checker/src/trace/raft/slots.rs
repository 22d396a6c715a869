//! Records what the nodes have reported about each index of the replicated log.
//!
//! Indexes that every node has applied are discarded, so memory use follows the distance between
//! the fastest and the slowest node. It stays bounded even if a node is down for long: the oldest
//! indexes are then no longer checked, and the rules report that.

use std::collections::VecDeque;

use squall_record::trace::raft::ApplyEvent;

use super::event::{TraceLogIndex, TraceTerm};
use super::violation::RaftEventRef;

/// Maximum number of log indexes kept in memory: about 80 MiB.
pub(super) const SLOTS_MAX: usize = 1 << 18;

/// Number of log indexes that are kept after every node has applied them. Client responses and
/// reads may still refer to them.
const RETAINED_APPLIED: TraceLogIndex = 4_096;

/// Everything that the nodes have reported about one log index.
#[derive(Debug, Clone, Default)]
pub(super) struct LogSlot {
    /// The first entry observed at this index. Entries of other terms are rare and go in `others`.
    first: Option<TracedLogEntry>,
    others: Vec<TracedLogEntry>,
    pub(super) committed: Option<CommittedEntry>,
    pub(super) applied: Option<AppliedEntry>,
    /// Set if a client was told that its entry at this index `failed`. Holds that entry's term and
    /// the trace event of the response.
    pub(super) failed: Option<(TraceTerm, RaftEventRef)>,
}

/// A log entry that was observed on some node.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct TracedLogEntry {
    pub(super) term: TraceTerm,
    pub(super) digest: u64,
    /// Hash of the log prefix that ends with this entry, if known.
    pub(super) hash: Option<u64>,
    /// Whether the first node seen with this entry was the leader of its term, or recovered it from
    /// disk at startup. Otherwise no client can have requested the entry.
    pub(super) has_valid_origin: bool,
    pub(super) event_ref: RaftEventRef,
}

/// A log entry that some node considers committed.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct CommittedEntry {
    pub(super) term_at: TraceTerm,
    /// The term in which a leader committed the entry, if known. It can be later than the entry's
    /// own term.
    pub(super) committed_in_term: Option<TraceTerm>,
    pub(super) event_ref: RaftEventRef,
}

/// A log entry that some node applied to its state machine.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct AppliedEntry {
    pub(super) apply: ApplyEvent,
    pub(super) event_ref: RaftEventRef,
}

impl LogSlot {
    /// Returns the entry of `term` that was observed at this index.
    pub(super) fn entry(&self, term: TraceTerm) -> Option<&TracedLogEntry> {
        self.first.iter().chain(&self.others).find(|entry| entry.term == term)
    }

    /// Records an entry. The slot must not already have an entry of the same term.
    pub(super) fn add_entry(&mut self, entry: TracedLogEntry) {
        if self.first.is_none() {
            self.first = Some(entry);
        } else {
            self.others.push(entry);
        }
    }

    /// Stores `hash`, the hash of the log up to this index, in the entry whose term is `term`. An
    /// existing hash is kept.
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
    /// Highest log index that was dropped to stay within the memory limit, possibly before every
    /// node had applied it; 0 if none was.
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
    /// Returns what is known about log `index`, or `None` if that index is not in memory.
    pub(super) fn get(&self, index: TraceLogIndex) -> Option<&LogSlot> {
        let offset = index.checked_sub(self.first)?;
        self.slots.get(usize::try_from(offset).ok()?)
    }

    pub(super) fn get_mut(&mut self, index: TraceLogIndex) -> Option<&mut LogSlot> {
        let offset = index.checked_sub(self.first)?;
        self.slots.get_mut(usize::try_from(offset).ok()?)
    }

    /// Returns the slot for log `index`, creating it if needed. Returns `None` if the slot was
    /// already discarded, or if `index` is too far from the indexes in memory.
    pub(super) fn get_or_insert(&mut self, index: TraceLogIndex) -> Option<&mut LogSlot> {
        if index <= self.discarded_upto {
            return None;
        }
        if self.slots.is_empty() {
            self.first = index;
        }
        if index < self.first {
            self.prepend_slots_down_to(index)?;
        }
        let offset = usize::try_from(index - self.first).ok()?;
        if offset >= self.slots.len() {
            self.append_slots_up_to(offset)?;
        }
        // Growing the window may have evicted its first slots.
        self.get_mut(index)
    }

    fn prepend_slots_down_to(&mut self, index: TraceLogIndex) -> Option<()> {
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

    fn append_slots_up_to(&mut self, offset: usize) -> Option<()> {
        let n_new = offset + 1 - self.slots.len();
        if n_new > self.n_max / 2 {
            return None;
        }
        self.slots.extend(std::iter::repeat_with(LogSlot::default).take(n_new));
        if self.slots.len() > self.n_max {
            let n_old = self.slots.len() - self.n_max / 2;
            self.discard_oldest_slots(n_old);
            self.evicted_upto = self.discarded_upto;
        }
        Some(())
    }

    /// Frees the slots that every node has applied, except for the latest `RETAINED_APPLIED`.
    /// Returns the highest log index discarded so far.
    pub(super) fn discard_applied_slots(&mut self, applied_by_all: TraceLogIndex) -> TraceLogIndex {
        let upto = applied_by_all.saturating_sub(RETAINED_APPLIED);
        if upto >= self.first {
            let n_old =
                usize::try_from(upto - self.first + 1).unwrap_or(usize::MAX).min(self.slots.len());
            self.discard_oldest_slots(n_old);
        }
        self.discarded_upto
    }

    fn discard_oldest_slots(&mut self, count: usize) {
        if count > 0 {
            self.slots.drain(..count);
            self.first += count as u64;
            self.discarded_upto = self.discarded_upto.max(self.first - 1);
        }
    }

    /// Returns the applied log entry with the lowest index that satisfies `predicate`. Discarded
    /// entries are not searched.
    pub(super) fn find_applied_entry(
        &self,
        predicate: impl Fn(&AppliedEntry) -> bool,
    ) -> Option<&AppliedEntry> {
        self.slots
            .iter()
            .filter_map(|slot| slot.applied.as_ref())
            .find(|applied| predicate(applied))
    }
}
