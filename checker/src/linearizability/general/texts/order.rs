//! Builds a linearization of a string key from the texts of its reads.
//!
//! Each epoch forms a block: its write, then its reads and the appends they observed, by length. A
//! block must precede another if its first return is before the other's last invocation. Sorting by
//! the smaller of a block's first return and last invocation satisfies all such pairs, unless two
//! blocks must each come first (Gibbons and Korach 1997). An unobserved append goes at the end of
//! the latest epoch that began before it returned.

use super::bases::Reads;
use super::deeds::{Deed, Deeds};
use super::pieces::{Pieces, TakenApart};

/// One epoch's operations, which are contiguous in the linearization.
struct Block {
    /// Start of the block's range in [`EpochBlocks::indices`].
    begin: usize,
    end: usize,
    first_return_ns: i64,
    last_invocation_ns: i64,
}

/// The blocks of all epochs, in order of creation.
struct Blocks {
    places: Vec<u32>,
    blocks: Vec<Block>,
}

impl Blocks {
    fn begin(&mut self, base: &Deed<'_>) {
        self.blocks.push(Block {
            begin: self.places.len(),
            end: self.places.len(),
            first_return_ns: i64::MAX,
            last_invocation_ns: i64::MIN,
        });
        self.push(base);
    }

    fn push(&mut self, deed: &Deed<'_>) {
        let Some(block) = self.blocks.last_mut() else { return };
        block.first_return_ns = block.first_return_ns.min(deed.returned_ns);
        block.last_invocation_ns = block.last_invocation_ns.max(deed.invoked_ns);
        // The initial null is not an operation of the history.
        if deed.invoked_ns != i64::MIN {
            self.places.push(deed.place);
            block.end = self.places.len();
        }
    }
}

/// Returns a candidate linearization as operation indices, or `None` if the texts are inconsistent.
/// It is valid if the key is linearizable and its texts decompose uniquely.
pub(super) fn order(
    deeds: &Deeds<'_>,
    reads: &Reads,
    pieces: &Pieces<'_>,
    taken_apart: &[TakenApart],
) -> Option<Vec<usize>> {
    if deeds.has_cas || reads.lost.is_some() {
        return None;
    }
    let mut blocks = Blocks {
        places: Vec::with_capacity(deeds.reads.len() + deeds.resets.len() + deeds.appends.len()),
        blocks: Vec::new(),
    };
    let mut is_read = vec![false; deeds.resets.len()];
    let mut is_seen = vec![false; deeds.appends.len()];
    let mut used = vec![0; pieces.len()];
    for (epoch, apart) in reads.epochs().zip(taken_apart) {
        let base = epoch[0].base as usize;
        is_read[base] = true;
        blocks.begin(&deeds.resets[base]);
        let mut left = apart.pieces.iter().peekable();
        for dated in epoch {
            let read = &deeds.reads[dated.read as usize];
            while let Some(piece) = left.next_if(|piece| piece.end < read.length()) {
                let append = *pieces.appends(piece.text).get(used[piece.text as usize])?;
                used[piece.text as usize] += 1;
                is_seen[append as usize] = true;
                blocks.push(&deeds.appends[append as usize]);
            }
            blocks.push(read);
        }
    }
    let unread = deeds
        .resets
        .iter()
        .zip(&is_read)
        .filter(|(reset, is_read)| reset.is_required() && !**is_read);
    unread.for_each(|(reset, _)| blocks.begin(reset));
    let unseen = deeds
        .appends
        .iter()
        .zip(&is_seen)
        .filter(|(append, is_seen)| append.is_required() && !**is_seen);
    Some(sorted(blocks, unseen.map(|(append, _)| append)))
}

fn sorted<'d>(blocks: Blocks, unseen: impl Iterator<Item = &'d Deed<'d>>) -> Vec<usize> {
    let Blocks { places, mut blocks } = blocks;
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
    let mut unseen: Vec<(usize, u32)> = unseen
        .map(|append| {
            (begun.partition_point(|&begun_ns| begun_ns <= append.returned_ns), append.place)
        })
        .collect();
    unseen.sort_by_key(|&(blocks_before, _)| blocks_before);
    let mut unseen = unseen.into_iter().peekable();
    let mut order = Vec::with_capacity(places.len() + unseen.len());
    for (number, block) in (1..).zip(&blocks) {
        // Appends before the first block extend the initial null.
        while let Some((_, place)) = unseen.next_if(|&(blocks_before, _)| blocks_before < number) {
            order.push(place as usize);
        }
        order.extend(places[block.begin..block.end].iter().map(|&place| place as usize));
    }
    order.extend(unseen.map(|(_, place)| place as usize));
    order
}
