//! Holds the uncompacted entries of the Raft log in memory.

use std::collections::VecDeque;

use squall_record::trace::raft::LogPosition;

use super::entry::RaftEntry;

/// The Raft log entries that have not been compacted: those from index `base + 1` to the last,
/// without gaps.
#[derive(Clone, Debug, Default)]
pub(super) struct RaftLog {
    base: LogPosition,
    entries: VecDeque<RaftEntry>,
}

impl RaftLog {
    /// Returns the index and term of the last compacted entry, or (0, 0) if there is none.
    pub(super) fn base(&self) -> LogPosition {
        self.base
    }

    /// Returns the index and term of the last entry, or the base if the log is empty.
    pub(super) fn last(&self) -> LogPosition {
        self.entries.back().map_or(self.base, RaftEntry::position)
    }

    pub(super) fn last_index(&self) -> u64 {
        self.last().0
    }

    fn position_in_entries(&self, index: u64) -> Option<usize> {
        usize::try_from(index.checked_sub(self.base.0 + 1)?).ok()
    }

    pub(super) fn entry(&self, index: u64) -> Option<&RaftEntry> {
        self.entries.get(self.position_in_entries(index)?)
    }

    /// Returns the term of the entry at `index`; `None` if it is not in the log. The last compacted
    /// entry's term is also known.
    pub(super) fn term_at(&self, index: u64) -> Option<u64> {
        if index == self.base.0 {
            return Some(self.base.1);
        }
        self.entry(index).map(RaftEntry::term)
    }

    /// Returns whether the log has an entry with this index and term.
    pub(super) fn contains(&self, (index, term): LogPosition) -> bool {
        self.term_at(index) == Some(term)
    }

    /// Returns entries starting at `from`, up to `bytes_max` in total. The first may exceed the
    /// limit.
    pub(super) fn batch(&self, from: u64, bytes_max: usize) -> Vec<RaftEntry> {
        let mut bytes = 0;
        let start =
            self.position_in_entries(from).unwrap_or(self.entries.len()).min(self.entries.len());
        self.entries
            .range(start..)
            .take_while(|entry| {
                let fits = bytes == 0 || bytes + entry.byte_count() <= bytes_max;
                bytes += entry.byte_count();
                fits
            })
            .cloned()
            .collect()
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &RaftEntry> {
        self.entries.iter()
    }

    pub(super) fn push(&mut self, entry: RaftEntry) {
        self.entries.push_back(entry);
    }

    /// Removes the entries at index `from` and later.
    pub(super) fn truncate(&mut self, from: u64) {
        self.entries.truncate(self.position_in_entries(from).unwrap_or(0));
    }

    /// Removes the entries up to index `to`, which becomes the base. Does nothing if `to` is not in
    /// the log.
    pub(super) fn compact(&mut self, to: u64) {
        let (Some(term), Some(offset)) = (self.term_at(to), self.position_in_entries(to)) else {
            return;
        };
        self.entries.drain(..=offset);
        self.base = (to, term);
    }

    /// Removes all entries, so that the log continues after `base`.
    pub(super) fn reset(&mut self, base: LogPosition) {
        self.entries.clear();
        self.base = base;
    }

    /// Returns the first uncompacted index that has the same term as the entry at `index`.
    pub(super) fn term_start_index(&self, index: u64) -> u64 {
        let term = self.term_at(index);
        let mut first = index;
        while first > self.base.0 + 1 && self.term_at(first - 1) == term {
            first -= 1;
        }
        first
    }

    /// Returns the last index of `term`, if any. Relies on terms never decreasing along the log.
    pub(super) fn last_index_of_term(&self, term: u64) -> Option<u64> {
        let count = self.entries.partition_point(|entry| entry.term() <= term);
        let last = if count == 0 { self.base } else { self.entries[count - 1].position() };
        (last.1 == term && last.0 > 0).then_some(last.0)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::raft::entry::RaftCommand;

    fn log_with_terms(base: LogPosition, terms: &[u64]) -> RaftLog {
        let mut log = RaftLog::default();
        log.reset(base);
        for term in terms {
            let index = log.last_index() + 1;
            log.push(RaftEntry::new(index, *term, RaftCommand::Noop { births: BTreeMap::new() }));
        }
        log
    }

    #[test]
    fn reports_base_last_entry_and_terms() {
        let log = log_with_terms((4, 2), &[2, 3, 3]);
        assert_eq!((log.base(), log.last()), ((4, 2), (7, 3)));
        assert_eq!(
            [3, 4, 5, 7, 8].map(|index| log.term_at(index)),
            [None, Some(2), Some(2), Some(3), None]
        );
        assert!(log.contains((6, 3)) && !log.contains((6, 2)) && !log.contains((9, 3)));
    }

    #[test]
    fn compacts_the_front_and_truncates_the_back() {
        let mut log = log_with_terms((0, 0), &[1, 1, 2, 3]);
        log.compact(2);
        assert_eq!((log.base(), log.last()), ((2, 1), (4, 3)));
        log.compact(1);
        log.compact(9);
        assert_eq!(log.base(), (2, 1), "an index that is not there changes nothing");
        log.truncate(4);
        assert_eq!(log.last(), (3, 2));
        log.truncate(1);
        assert_eq!(log.last(), (2, 1), "what is compacted cannot be removed");
    }

    #[test]
    fn finds_the_ends_of_terms() {
        let log = log_with_terms((2, 1), &[1, 2, 2, 5, 5]);
        assert_eq!([3, 4, 5, 7].map(|index| log.term_start_index(index)), [3, 4, 4, 6]);
        assert_eq!(
            [1, 2, 3, 5, 6].map(|term| log.last_index_of_term(term)),
            [Some(3), Some(5), None, Some(7), None]
        );
        let empty = RaftLog::default();
        assert_eq!(empty.last_index_of_term(0), None);
    }

    #[test]
    fn a_batch_has_at_least_one_entry_and_stops_at_the_bound() {
        let log = log_with_terms((0, 0), &[1; 10]);
        let one = log.entry(1).unwrap().byte_count();
        assert_eq!(log.batch(3, 0).len(), 1);
        assert_eq!(log.batch(3, 3 * one).len(), 3);
        assert_eq!(log.batch(8, usize::MAX).len(), 3);
        assert_eq!(log.batch(11, usize::MAX), []);
    }
}
