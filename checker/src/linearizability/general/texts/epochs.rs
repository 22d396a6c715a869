//! Determines each read's epoch: the write, compare-and-set or initial null from which its text
//! derives.
//!
//! In any linearization, the last write before a read began before the read returned, wrote a
//! prefix of the read's text, and was not overwritten by a write that lies entirely between the
//! two. If only one write qualifies, the epoch is certain.

use super::ops::{StringKeyOps, TextOp};
use super::prefixes::PrefixIndex;

/// A read, with its epoch: the write from which the string that it returned grew by appends.
#[derive(Debug, Clone, Copy)]
pub(super) struct EpochRead {
    /// Index into [`StringKeyOps::reads`].
    pub(super) read: u32,
    /// The write whose string this read returned, possibly with appends, as an index into
    /// [`StringKeyOps::resets`].
    pub(super) base: u32,
    /// Whether `base` is the only write that this read can have observed.
    pub(super) certain: bool,
}

/// The reads of a key, sorted by epoch, then by length, then by invocation.
pub(super) struct ReadsByEpoch {
    pub(super) assigned: Vec<EpochRead>,
    /// A read whose string cannot have come from any write. If there are several, the one that
    /// returned first.
    pub(super) orphan: Option<u32>,
}

impl ReadsByEpoch {
    /// Returns one slice of reads per write: the reads that returned that write's string, possibly
    /// with appends.
    pub(super) fn grouped_by_write(&self) -> impl Iterator<Item = &[EpochRead]> {
        self.assigned.chunk_by(|one, other| one.base == other.base)
    }
}

/// An index of a key's writes by the string written. Each write starts an epoch, in which the
/// string only grows by appends.
pub(super) struct EpochIndex<'a> {
    texts: PrefixIndex<'a>,
    /// The writes, as indices into [`StringKeyOps::resets`]. Writes of the same string are adjacent
    /// and in invocation order; writes of null come last.
    indices: Vec<u32>,
    /// For each distinct string, the position in `indices` at which its writes start.
    offsets: Vec<u32>,
    /// Running maximum of the return times of the writes in `indices`. It restarts at each distinct
    /// string.
    latest_ns: Vec<i64>,
    /// The successful writes sorted by return time, as `(return time, running maximum of the
    /// invocation times)`.
    completed: Vec<(i64, i64)>,
}

/// Maximum number of writes to examine, per distinct string, when looking for the write that a read
/// observed.
const CANDIDATES_MAX: usize = 32;

impl<'a> EpochIndex<'a> {
    pub(super) fn new(ops: &StringKeyOps<'a>) -> EpochIndex<'a> {
        let texts = PrefixIndex::new(ops.resets.iter().filter_map(|reset| reset.text).collect());
        let group = |reset: &TextOp<'_>| {
            reset.text.and_then(|text| texts.find(text)).unwrap_or(texts.len() as u32)
        };
        // Stable, so those of one text stay in the order of their invocations.
        let mut grouped: Vec<(u32, u32)> = ops.resets.iter().map(group).zip(0..).collect();
        grouped.sort_by_key(|&(group, _)| group);
        let mut offsets = vec![0; texts.len() + 2];
        grouped.iter().for_each(|&(group, _)| offsets[group as usize + 1] += 1);
        for group in 1..offsets.len() {
            offsets[group] += offsets[group - 1];
        }
        let mut latest_ns: Vec<i64> = Vec::with_capacity(grouped.len());
        for (number, &(group, index)) in grouped.iter().enumerate() {
            let before = (number > offsets[group as usize] as usize).then(|| latest_ns[number - 1]);
            latest_ns.push(ops.resets[index as usize].returned_ns.max(before.unwrap_or(i64::MIN)));
        }
        let mut completed: Vec<(i64, i64)> = ops
            .resets
            .iter()
            .filter(|reset| reset.has_returned())
            .map(|reset| (reset.returned_ns, reset.invoked_ns))
            .collect();
        completed.sort_unstable();
        let mut latest_invocation_ns = i64::MIN;
        for (_, invoked_ns) in &mut completed {
            latest_invocation_ns = latest_invocation_ns.max(*invoked_ns);
            *invoked_ns = latest_invocation_ns;
        }
        EpochIndex {
            texts,
            indices: grouped.into_iter().map(|(_, index)| index).collect(),
            offsets,
            latest_ns,
            completed,
        }
    }

    /// Returns the time before which writes are too old for `read` to observe.
    ///
    /// Of the writes that returned before `read` began, take the one invoked last. It overwrote
    /// every write that returned before its invocation, so that invocation is the cutoff.
    pub(super) fn stale_write_cutoff_ns(&self, read: &TextOp<'_>) -> i64 {
        let before =
            self.completed.partition_point(|&(returned_ns, _)| returned_ns < read.invoked_ns);
        before.checked_sub(1).map_or(i64::MIN, |last| self.completed[last].1)
    }

    /// Guesses which write `read` observed, even if that write had been overwritten. It finds the
    /// longest written string that is a prefix of the result, and picks the latest write of that
    /// string.
    pub(super) fn guess_observed_write(
        &self,
        ops: &StringKeyOps<'a>,
        read: &TextOp<'_>,
    ) -> Option<u32> {
        let text = self.texts.prefixes_of(read.text?).next()? as usize;
        let writes = &self.indices[self.offsets[text] as usize..self.offsets[text + 1] as usize];
        let begun = writes
            .partition_point(|&index| ops.resets[index as usize].invoked_ns <= read.returned_ns);
        begun.checked_sub(1).map(|last| writes[last])
    }

    /// Finds the write from which the string of `read` most likely grew by appends. Returns its
    /// index and whether it is the only possibility, or `None` if no write fits.
    fn find_observed_write(
        &self,
        ops: &StringKeyOps<'a>,
        read: &TextOp<'_>,
    ) -> Option<(u32, bool)> {
        let overwritten_ns = self.stale_write_cutoff_ns(read);
        let texts = read.text.into_iter().flat_map(|text| self.texts.prefixes_of(text));
        let mut found = None;
        for text in texts.chain([self.texts.len() as u32]) {
            let (begin, end) =
                (self.offsets[text as usize] as usize, self.offsets[text as usize + 1] as usize);
            let begun = |&index: &u32| ops.resets[index as usize].invoked_ns <= read.returned_ns;
            let end = begin + self.indices[begin..end].partition_point(begun);
            for (n_examined, number) in (begin..end).rev().enumerate() {
                if self.latest_ns[number] < overwritten_ns {
                    break;
                }
                let index = self.indices[number];
                let is_overwritten = ops.resets[index as usize].returned_ns < overwritten_ns;
                if n_examined == CANDIDATES_MAX || (!is_overwritten && found.is_some()) {
                    return Some((found.unwrap_or(index), false));
                }
                found = found.or((!is_overwritten).then_some(index));
            }
        }
        found.map(|found| (found, true))
    }

    /// Groups the reads by epoch, that is, by the write from which their string grew by appends.
    pub(super) fn group_reads_by_epoch(&self, ops: &StringKeyOps<'a>) -> ReadsByEpoch {
        let mut reads =
            ReadsByEpoch { assigned: Vec::with_capacity(ops.reads.len()), orphan: None };
        for (number, read) in (0..).zip(&ops.reads) {
            match self.find_observed_write(ops, read) {
                Some((base, certain)) => {
                    reads.assigned.push(EpochRead { read: number, base, certain })
                }
                None => {
                    let is_earlier =
                        |orphan: u32| read.returned_ns < ops.reads[orphan as usize].returned_ns;
                    if reads.orphan.is_none_or(is_earlier) {
                        reads.orphan = Some(number);
                    }
                }
            }
        }
        // The sort is stable, and the reads are already in invocation order.
        reads.assigned.sort_by_key(|assigned| {
            (assigned.base, ops.reads[assigned.read as usize].length_sort_key())
        });
        reads
    }
}
