//! Builds a linearization of a string key from the texts of its reads.
//!
//! Each epoch forms a block: its write, then its reads and the appends they observed, by length. A
//! block must precede another if its first return is before the other's last invocation. Sorting by
//! the smaller of a block's first return and last invocation satisfies all such pairs, unless two
//! blocks must each come first (Gibbons and Korach 1997). An unobserved append goes at the end of
//! the latest epoch that began before it returned.

use super::epochs::ReadsByEpoch;
use super::ops::{StringKeyOps, TextOp};
use super::pieces::{AppendSequence, AppendsByText};

/// A contiguous part of the linearization: one write, and the appends and reads up to the next
/// write.
struct WriteSegment {
    /// Start of the block's range in [`WriteSegments::indices`].
    begin: usize,
    end: usize,
    first_return_ns: i64,
    last_invocation_ns: i64,
}

/// The segments of a linearization before they are sorted. Each is one write with the appends and
/// reads that follow it.
struct WriteSegments {
    indices: Vec<u32>,
    blocks: Vec<WriteSegment>,
}

impl WriteSegments {
    fn start_segment(&mut self, write: &TextOp<'_>) {
        self.blocks.push(WriteSegment {
            begin: self.indices.len(),
            end: self.indices.len(),
            first_return_ns: i64::MAX,
            last_invocation_ns: i64::MIN,
        });
        self.push_to_last_segment(write);
    }

    fn push_to_last_segment(&mut self, op: &TextOp<'_>) {
        let Some(block) = self.blocks.last_mut() else { return };
        block.first_return_ns = block.first_return_ns.min(op.returned_ns);
        block.last_invocation_ns = block.last_invocation_ns.max(op.invoked_ns);
        // The initial null is not an operation of the history.
        if op.invoked_ns != i64::MIN {
            self.indices.push(op.index);
            block.end = self.indices.len();
        }
    }
}

/// Returns a candidate linearization as operation indices, or `None` if none can be built from the
/// strings read.
///
/// If the key is linearizable, the candidate is valid, unless a string splits into appends in
/// several ways.
pub(super) fn build_candidate_linearization(
    ops: &StringKeyOps<'_>,
    reads: &ReadsByEpoch,
    appends_by_text: &AppendsByText<'_>,
    decompositions: &[AppendSequence],
) -> Option<Vec<usize>> {
    if ops.has_cas || reads.orphan.is_some() {
        return None;
    }
    let mut blocks = WriteSegments {
        indices: Vec::with_capacity(ops.reads.len() + ops.resets.len() + ops.appends.len()),
        blocks: Vec::new(),
    };
    let mut is_read = vec![false; ops.resets.len()];
    let mut is_seen = vec![false; ops.appends.len()];
    let mut used = vec![0; appends_by_text.len()];
    for (epoch, decomposition) in reads.grouped_by_write().zip(decompositions) {
        let base = epoch[0].base as usize;
        is_read[base] = true;
        blocks.start_segment(&ops.resets[base]);
        let mut remaining = decomposition.pieces.iter().peekable();
        for assigned in epoch {
            let read = &ops.reads[assigned.read as usize];
            while let Some(piece) = remaining.next_if(|piece| piece.end < read.length_sort_key()) {
                let append =
                    *appends_by_text.appends_of_text(piece.text).get(used[piece.text as usize])?;
                used[piece.text as usize] += 1;
                is_seen[append as usize] = true;
                blocks.push_to_last_segment(&ops.appends[append as usize]);
            }
            blocks.push_to_last_segment(read);
        }
    }
    let unread = ops
        .resets
        .iter()
        .zip(&is_read)
        .filter(|(reset, is_read)| reset.has_returned() && !**is_read);
    unread.for_each(|(reset, _)| blocks.start_segment(reset));
    let unseen = ops
        .appends
        .iter()
        .zip(&is_seen)
        .filter(|(append, is_seen)| append.has_returned() && !**is_seen);
    Some(linearize_segments(blocks, unseen.map(|(append, _)| append)))
}

fn linearize_segments<'d>(
    blocks: WriteSegments,
    unobserved_appends: impl Iterator<Item = &'d TextOp<'d>>,
) -> Vec<usize> {
    let WriteSegments { indices, mut blocks } = blocks;
    blocks.sort_by_key(|block| {
        (block.first_return_ns.min(block.last_invocation_ns), block.last_invocation_ns)
    });
    let mut latest_ns = i64::MIN;
    let begun: Vec<i64> = blocks
        .iter()
        .map(|block| {
            latest_ns = latest_ns.max(block.last_invocation_ns);
            latest_ns
        })
        .collect();
    // The unobserved appends arrive in invocation order.
    let mut unobserved_appends: Vec<(usize, u32)> = unobserved_appends
        .map(|append| {
            (begun.partition_point(|&begun_ns| begun_ns <= append.returned_ns), append.index)
        })
        .collect();
    unobserved_appends.sort_by_key(|&(blocks_before, _)| blocks_before);
    let mut unobserved_appends = unobserved_appends.into_iter().peekable();
    let mut order = Vec::with_capacity(indices.len() + unobserved_appends.len());
    for (number, block) in (1..).zip(&blocks) {
        // Appends before the first block extend the initial null.
        while let Some((_, index)) =
            unobserved_appends.next_if(|&(blocks_before, _)| blocks_before < number)
        {
            order.push(index as usize);
        }
        order.extend(indices[block.begin..block.end].iter().map(|&index| index as usize));
    }
    order.extend(unobserved_appends.map(|(_, index)| index as usize));
    order
}
