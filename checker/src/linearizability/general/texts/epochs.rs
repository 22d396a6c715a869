//! Determines each read's epoch: the write, compare-and-set or initial null from which its text
//! derives.
//!
//! In any linearization, the last write before a read began before the read returned, wrote a
//! prefix of the read's text, and was not overwritten by a write that lies entirely between the
//! two. If only one write qualifies, the epoch is certain.

use super::ops::{TextOp, TextOps};
use super::prefixes::PrefixIndex;

/// A read with the epoch assigned to it.
#[derive(Debug, Clone, Copy)]
pub(super) struct EpochRead {
    /// Index into [`TextOps::reads`].
    pub(super) read: u32,
    /// Index into [`TextOps::resets`] of the write that starts the epoch.
    pub(super) base: u32,
    /// Whether no other epoch is possible.
    pub(super) certain: bool,
}

/// The reads of a key, sorted by epoch, then by length, then by invocation.
pub(super) struct ReadsByEpoch {
    pub(super) assigned: Vec<EpochRead>,
    /// The earliest-returning read that has no possible epoch, if any.
    pub(super) orphan: Option<u32>,
}

impl ReadsByEpoch {
    /// Returns the reads of each epoch that has any.
    pub(super) fn epochs(&self) -> impl Iterator<Item = &[EpochRead]> {
        self.assigned.chunk_by(|one, other| one.base == other.base)
    }
}

/// The writes that start epochs, indexed by the text written.
pub(super) struct EpochIndex<'a> {
    texts: PrefixIndex<'a>,
    /// Indices into [`TextOps::resets`], grouped by text with null last, and in invocation order
    /// within a group.
    indices: Vec<u32>,
    /// Offset of each text's group in `indices`.
    offsets: Vec<u32>,
    /// For each entry of `indices`, the latest return so far within its group.
    latest_ns: Vec<i64>,
    /// Return times of the required writes, sorted, each with the latest invocation so far.
    completed: Vec<(i64, i64)>,
}

/// Maximum number of writes of one text that are examined for one read.
const CANDIDATES_MAX: usize = 32;

impl<'a> EpochIndex<'a> {
    pub(super) fn new(ops: &TextOps<'a>) -> EpochIndex<'a> {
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
            .filter(|reset| reset.is_required())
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

    /// Returns the latest invocation among the writes that returned before `read` began. Any write
    /// that returned before that time is overwritten.
    pub(super) fn overwritten_ns(&self, read: &TextOp<'_>) -> i64 {
        let before =
            self.completed.partition_point(|&(returned_ns, _)| returned_ns < read.invoked_ns);
        before.checked_sub(1).map_or(i64::MIN, |last| self.completed[last].1)
    }

    /// Returns the latest write, overwritten or not, of the longest written prefix of `read`.
    pub(super) fn likely_source(&self, ops: &TextOps<'a>, read: &TextOp<'_>) -> Option<u32> {
        let text = self.texts.prefixes_of(read.text?).next()? as usize;
        let writes = &self.indices[self.offsets[text] as usize..self.offsets[text + 1] as usize];
        let begun = writes
            .partition_point(|&index| ops.resets[index as usize].invoked_ns <= read.returned_ns);
        begun.checked_sub(1).map(|last| writes[last])
    }

    /// Returns the likely epoch of `read` and whether it is certain, or `None` if no epoch is
    /// possible.
    fn find_epoch(&self, ops: &TextOps<'a>, read: &TextOp<'_>) -> Option<(u32, bool)> {
        let overwritten_ns = self.overwritten_ns(read);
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

    /// Assigns an epoch to every read.
    pub(super) fn assign_epochs(&self, ops: &TextOps<'a>) -> ReadsByEpoch {
        let mut reads =
            ReadsByEpoch { assigned: Vec::with_capacity(ops.reads.len()), orphan: None };
        for (number, read) in (0..).zip(&ops.reads) {
            match self.find_epoch(ops, read) {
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
        reads
            .assigned
            .sort_by_key(|assigned| (assigned.base, ops.reads[assigned.read as usize].length()));
        reads
    }
}
