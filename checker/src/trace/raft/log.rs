//! The checker's copy of a node's log: the terms, digests and prefix hashes that rules may still
//! need.
//!
//! The prefix hash is h_i = H(h_(i-1), term_i, digest_i), so comparing two logs up to an index
//! takes one comparison. If a log starts after a snapshot whose prefix was never traced, its hashes
//! are `None` and the prefix is not checked.

use std::collections::VecDeque;

use super::event::{TraceLogIndex, TraceTerm};

const EMPTY_LOG_HASH: u64 = 0xcbf2_9ce4_8422_2325;

/// Extends a prefix hash by one entry, using two rounds of wyhash's multiply-and-fold mixing step.
pub(super) fn extend_hash(hash: u64, term: TraceTerm, digest: u64) -> u64 {
    let fold = |a: u64, b: u64| {
        let product = u128::from(a) * u128::from(b);
        (product as u64) ^ (product >> 64) as u64
    };
    let mixed = fold(hash ^ 0xa076_1d64_78bd_642f, term ^ 0xe703_7ed1_a0b4_28db);
    fold(mixed ^ digest, 0x8ebc_6af0_9c88_c6e3 ^ hash.rotate_left(29))
}

/// A log entry as the checker knows it, with a digest instead of the command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ShadowEntry {
    pub(super) term: TraceTerm,
    pub(super) digest: u64,
    /// Hash of the log prefix that ends with this entry, if known.
    pub(super) hash: Option<u64>,
}

/// The checker's copy of a node's Raft log. Entries up to and including `base` have been compacted
/// away.
#[derive(Debug, Clone)]
pub(super) struct ShadowLog {
    base: (TraceLogIndex, TraceTerm),
    base_hash: Option<u64>,
    entries: VecDeque<ShadowEntry>,
    /// The first index of each term in `entries`, ascending.
    term_starts: VecDeque<(TraceLogIndex, TraceTerm)>,
}

impl Default for ShadowLog {
    fn default() -> ShadowLog {
        ShadowLog::from_base((0, 0), None)
    }
}

impl ShadowLog {
    /// Creates an empty log that starts after `base`. `hash` is the prefix hash at `base`, if
    /// known.
    pub(super) fn from_base(base: (TraceLogIndex, TraceTerm), hash: Option<u64>) -> ShadowLog {
        ShadowLog {
            base,
            base_hash: if base.0 == 0 { Some(EMPTY_LOG_HASH) } else { hash },
            entries: VecDeque::new(),
            term_starts: VecDeque::new(),
        }
    }

    /// Returns the index and term of the last entry, or the base if the log is empty.
    pub(super) fn last(&self) -> (TraceLogIndex, TraceTerm) {
        match self.entries.back() {
            Some(entry) => (self.last_index(), entry.term),
            None => self.base,
        }
    }

    pub(super) fn last_index(&self) -> TraceLogIndex {
        self.base.0.saturating_add(self.entries.len() as u64)
    }

    /// Returns the index and term of the last compacted entry.
    pub(super) fn base(&self) -> (TraceLogIndex, TraceTerm) {
        self.base
    }

    /// Returns the index just before the first stored entry.
    pub(super) fn base_index(&self) -> TraceLogIndex {
        self.base.0
    }

    /// Returns the entry at `index`, or `None` if it is compacted or past the end.
    pub(super) fn get(&self, index: TraceLogIndex) -> Option<&ShadowEntry> {
        let position = index.checked_sub(self.base.0)?.checked_sub(1)?;
        self.entries.get(usize::try_from(position).ok()?)
    }

    /// Returns the term at `index`, which may be the base index.
    pub(super) fn term_at(&self, index: TraceLogIndex) -> Option<TraceTerm> {
        if index == self.base.0 {
            return Some(self.base.1);
        }
        self.get(index).map(|entry| entry.term)
    }

    /// Returns the hash of the prefix that ends at `index`, if known.
    pub(super) fn hash_at(&self, index: TraceLogIndex) -> Option<u64> {
        if index == self.base.0 {
            return self.base_hash;
        }
        self.get(index)?.hash
    }

    /// Returns the prefix hash that appending this entry would produce.
    pub(super) fn hash_after_append(&self, term: TraceTerm, digest: u64) -> Option<u64> {
        let before = self.entries.back().map_or(self.base_hash, |entry| entry.hash);
        before.map(|before| extend_hash(before, term, digest))
    }

    pub(super) fn push(&mut self, entry: ShadowEntry) {
        if self.term_starts.back().is_none_or(|run| run.1 != entry.term) {
            self.term_starts.push_back((self.last_index() + 1, entry.term));
        }
        self.entries.push_back(entry);
    }

    /// Removes the entry at `from` and all later ones.
    pub(super) fn truncate(&mut self, from: TraceLogIndex) {
        let kept = from.saturating_sub(1).saturating_sub(self.base.0);
        self.entries.truncate(usize::try_from(kept).unwrap_or(usize::MAX));
        while self.term_starts.back().is_some_and(|run| run.0 >= from) {
            self.term_starts.pop_back();
        }
    }

    /// Discards the entries up to `index`, which becomes the new base.
    pub(super) fn compact(&mut self, index: TraceLogIndex) {
        while self.base.0 < index {
            let Some(entry) = self.entries.pop_front() else { return };
            self.base = (self.base.0 + 1, entry.term);
            self.base_hash = entry.hash;
        }
        while self.term_starts.get(1).is_some_and(|run| run.0 <= index + 1) {
            self.term_starts.pop_front();
        }
    }

    /// Returns a compact copy of the terms of all entries. The checker saves one at each election,
    /// to verify later that the new leader had every committed entry.
    pub(super) fn term_summary(&self) -> LogTermSummary {
        LogTermSummary {
            base: self.base.0,
            last: self.last_index(),
            term_starts: self.term_starts.iter().copied().collect(),
        }
    }
}

/// A snapshot of the terms of a log's entries. To save space, it stores only the index at which
/// each term starts.
#[derive(Debug, Clone)]
pub(super) struct LogTermSummary {
    base: TraceLogIndex,
    last: TraceLogIndex,
    term_starts: Vec<(TraceLogIndex, TraceTerm)>,
}

/// The result of looking up an index in a [`LogTermSummary`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TermLookup {
    /// The log has an entry of this term at the index.
    Term(TraceTerm),
    /// The log ends before the index.
    PastTheEnd,
    /// The entry was compacted, so its term is unknown.
    Compacted,
}

impl LogTermSummary {
    /// Returns the term that the log had at `index`.
    pub(super) fn lookup(&self, index: TraceLogIndex) -> TermLookup {
        if index > self.last {
            return TermLookup::PastTheEnd;
        }
        let position = self.term_starts.partition_point(|run| run.0 <= index);
        match position.checked_sub(1) {
            Some(position) if index > self.base => TermLookup::Term(self.term_starts[position].1),
            _ => TermLookup::Compacted,
        }
    }
}
