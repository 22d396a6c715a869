//! Finds a few operations of a string key whose texts rule out any linearization.

use rustc_hash::FxHashMap;

use super::epochs::{EpochIndex, EpochRead, ReadsByEpoch};
use super::ops::{StringKeyOps, TextOp, is_reachable_by_appends};
use super::pieces::{AppendSequence, AppendsByText};
use crate::sorting::LightSort as _;

/// A counterexample for a string key, as operation indices in invocation order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in super::super) struct TextCounterexample {
    pub(in super::super) indices: Vec<usize>,
    /// The read that cannot be linearized.
    pub(in super::super) stuck: usize,
    /// The time at which the violation became certain, which is when the failing read returned.
    pub(in super::super) certain_ns: i64,
}

impl TextCounterexample {
    /// Builds a counterexample from the failing `read` and the `others` that contradict it. Each of
    /// `others` must either return before `read` does, or be one that a linearization may omit.
    fn new(read: &TextOp<'_>, others: &[&TextOp<'_>]) -> TextCounterexample {
        let mut ops: Vec<&TextOp<'_>> = others.iter().copied().chain([read]).collect();
        // The initial null is not an operation of the history.
        ops.retain(|op| op.invoked_ns != i64::MIN);
        ops.light_sort_by_key(|op| (op.invoked_ns, op.index));
        ops.dedup_by_key(|op| op.index);
        TextCounterexample {
            indices: ops.iter().map(|op| op.index as usize).collect(),
            stuck: read.index as usize,
            certain_ns: read.returned_ns,
        }
    }
}

/// Returns a few operations that prove the key not linearizable, if any are found. Prefers the
/// counterexample whose failing read returned first, then the one with the fewest operations.
pub(super) fn find_counterexample(
    ops: &StringKeyOps<'_>,
    write_index: &EpochIndex<'_>,
    reads: &ReadsByEpoch,
    appends_by_text: &AppendsByText<'_>,
    append_sequences: &[AppendSequence],
) -> Option<TextCounterexample> {
    let orphan = reads.orphan.map(|read| {
        counterexample_for_impossible_read(ops, write_index, &ops.reads[read as usize])
    });
    let mut budget = ScanBudget::new(ops);
    let per_epoch =
        reads.grouped_by_write().zip(append_sequences).flat_map(|(epoch, decomposition)| {
            let epoch = WriteWithReads {
                ops,
                pieces: appends_by_text,
                decomposition,
                base: &ops.resets[epoch[0].base as usize],
                is_last_read_decomposed: epoch.last().is_some_and(|last| last.certain),
                reads: epoch
                    .iter()
                    .filter(|assigned| assigned.certain)
                    .map(|assigned: &EpochRead| &ops.reads[assigned.read as usize])
                    .collect(),
            };
            [
                epoch.find_conflicting_reads(),
                epoch.find_read_of_unappended_text(),
                epoch.find_lost_append(&mut budget),
            ]
        });
    let found = orphan.into_iter().chain(per_epoch.flatten());
    found.min_by_key(|window| (window.certain_ns, window.indices.len()))
}

/// Builds the counterexample for a read of a string that was never written or was already
/// overwritten. It lists the read and, if they exist, the write that it probably observed and the
/// overwriting write.
fn counterexample_for_impossible_read(
    ops: &StringKeyOps<'_>,
    write_index: &EpochIndex<'_>,
    read: &TextOp<'_>,
) -> TextCounterexample {
    let overwritten_ns = write_index.stale_write_cutoff_ns(read);
    let is_overwriter = |reset: &&TextOp<'_>| {
        reset.invoked_ns == overwritten_ns && reset.returned_ns < read.invoked_ns
    };
    let source =
        write_index.guess_observed_write(ops, read).map(|source| &ops.resets[source as usize]);
    let others: Vec<&TextOp<'_>> =
        ops.resets.iter().find(is_overwriter).into_iter().chain(source).collect();
    TextCounterexample::new(read, &others)
}

/// Limits on how many more appends and bytes the counterexample search may scan, so that its
/// running time is bounded.
struct ScanBudget {
    appends: usize,
    bytes: usize,
}

impl ScanBudget {
    fn new(ops: &StringKeyOps<'_>) -> ScanBudget {
        let all = ops.appends.iter().chain(&ops.reads);
        ScanBudget {
            appends: 8 * ops.appends.len() + 1_000,
            bytes: 8 * all.map(TextOp::length_sort_key).sum::<usize>() + 1_000_000,
        }
    }

    fn try_spend(remaining: &mut usize, amount: usize) -> bool {
        *remaining = remaining.saturating_sub(amount);
        *remaining > 0
    }
}

/// One write and the reads that certainly observed it, possibly with later appends. Each such group
/// is searched for a counterexample separately.
struct WriteWithReads<'e, 'a> {
    ops: &'e StringKeyOps<'a>,
    pieces: &'e AppendsByText<'a>,
    base: &'e TextOp<'a>,
    /// The reads, sorted by length.
    reads: Vec<&'e TextOp<'a>>,
    decomposition: &'e AppendSequence,
    /// Whether `decomposition` was computed from the last, and longest, element of `reads`.
    is_last_read_decomposed: bool,
}

impl WriteWithReads<'_, '_> {
    /// Finds two reads that appends cannot explain. Either they diverge, like "ab" and "ac", or the
    /// string shrank: "ab" was returned before a read of "a" began.
    fn find_conflicting_reads(&self) -> Option<TextCounterexample> {
        let forked = self.reads.windows(2).find(|two| {
            two[0].text != two[1].text && !is_reachable_by_appends(two[0].text, two[1].text)
        });
        if let Some(&[one, other]) = forked {
            let (first, last) =
                if one.returned_ns <= other.returned_ns { (one, other) } else { (other, one) };
            return Some(TextCounterexample::new(last, &[self.base, first]));
        }
        let mut earliest: Option<&TextOp<'_>> = None;
        let mut found: Option<TextCounterexample> = None;
        for same in
            self.reads.chunk_by(|one, other| one.length_sort_key() == other.length_sort_key()).rev()
        {
            if let Some(longer) = earliest {
                let late = same.iter().filter(|read| read.invoked_ns > longer.returned_ns);
                let late = late.min_by_key(|read| read.returned_ns);
                let late = late.map(|read| TextCounterexample::new(read, &[self.base, longer]));
                found = found.into_iter().chain(late).min_by_key(|window| window.certain_ns);
            }
            earliest = same.iter().copied().chain(earliest).min_by_key(|read| read.returned_ns);
        }
        found
    }

    /// Finds a read that shows an append which had not happened yet. For example, it returns "x"
    /// twice when only one append of "x" had been invoked.
    fn find_read_of_unappended_text(&self) -> Option<TextCounterexample> {
        if !self.decomposition.is_unique || !self.is_last_read_decomposed {
            return None;
        }
        let first_read_containing = |end: usize| {
            let first = self.reads.partition_point(|read| read.length_sort_key() <= end);
            self.reads.get(first).copied()
        };
        let mut used: FxHashMap<u32, usize> = FxHashMap::default();
        for piece in &self.decomposition.pieces {
            let used = used.entry(piece.text).or_default();
            let appends = self.pieces.appends_of_text(piece.text);
            let read = first_read_containing(piece.end)?;
            let begun =
                |&index: &u32| self.ops.appends[index as usize].invoked_ns <= read.returned_ns;
            if appends.get(*used).is_none_or(|append| !begun(append)) {
                let same =
                    appends.iter().take(*used + 1).map(|&index| &self.ops.appends[index as usize]);
                let others: Vec<&TextOp<'_>> = same.chain([self.base]).collect();
                return (others.len() <= CITED_OPERATIONS_MAX)
                    .then(|| TextCounterexample::new(read, &others));
            }
            *used += 1;
        }
        // Any text after the last piece matches no append.
        first_read_containing(self.decomposition.end + 1)
            .map(|read| TextCounterexample::new(read, &[self.base]))
    }

    /// Finds a read that is missing an append it must contain. Such an append began after this
    /// write took effect, and returned before the read began.
    fn find_lost_append(&self, budget: &mut ScanBudget) -> Option<TextCounterexample> {
        // The first operation to return that proves the epoch had started.
        let known =
            self.reads.iter().copied().chain([self.base]).min_by_key(|op| op.returned_ns)?;
        let mut by_invocation = self.reads.clone();
        by_invocation.light_sort_by_key(|read| read.invoked_ns);
        // For each position, the shortest read invoked from there on.
        let mut shortest = by_invocation.clone();
        for index in (1..shortest.len()).rev() {
            if shortest[index].length_sort_key() < shortest[index - 1].length_sort_key() {
                shortest[index - 1] = shortest[index];
            }
        }
        let last_ns = by_invocation.last()?.invoked_ns;
        let mut ends: FxHashMap<u32, usize> = FxHashMap::default();
        if self.is_last_read_decomposed {
            for piece in self.decomposition.pieces.iter().rev() {
                ends.insert(piece.text, piece.end);
            }
        }
        let appends = &self.ops.appends;
        let first = appends.partition_point(|append| append.invoked_ns <= known.returned_ns);
        let within = appends[first..].iter().take_while(|append| append.invoked_ns < last_ns);
        for append in within {
            if !ScanBudget::try_spend(&mut budget.appends, 1) {
                return None;
            }
            let after = by_invocation.partition_point(|read| read.invoked_ns <= append.returned_ns);
            let Some(read) = shortest.get(after) else { continue };
            let text = append.text.unwrap_or_default();
            let end = self.pieces.find(text).and_then(|text| ends.get(&text));
            if end.is_some_and(|&end| end < read.length_sort_key()) {
                continue;
            }
            if !ScanBudget::try_spend(&mut budget.bytes, read.length_sort_key()) {
                return None;
            }
            let suffix = read.text.and_then(|text| text.get(known.text.map_or(0, str::len)..));
            if suffix.is_none_or(|suffix| !suffix.contains(text)) {
                return Some(TextCounterexample::new(read, &[self.base, known, append]));
            }
        }
        None
    }
}

/// Maximum number of operations that a counterexample lists besides the failing read.
const CITED_OPERATIONS_MAX: usize = 8;
