//! Finds a few operations of a string key whose texts rule out any linearization.

use rustc_hash::FxHashMap;

use super::epochs::{EpochIndex, EpochRead, ReadsByEpoch};
use super::ops::{TextOp, TextOps, can_grow_into};
use super::pieces::{AppendIndex, TextDecomposition};
use crate::sorting::LightSort as _;

/// A counterexample for a string key, as operation indices in invocation order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in super::super) struct TextCounterexample {
    pub(in super::super) indices: Vec<usize>,
    /// The read that cannot be linearized.
    pub(in super::super) stuck: usize,
    /// Return time of `stuck`, when the violation became certain.
    pub(in super::super) certain_ns: i64,
}

impl TextCounterexample {
    /// Builds a counterexample around `read`. Each of `others` returned before `read` or is
    /// optional.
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

/// Returns the counterexample that became certain first, preferring fewer operations on a tie.
pub(super) fn find_counterexample(
    ops: &TextOps<'_>,
    bases: &EpochIndex<'_>,
    reads: &ReadsByEpoch,
    pieces: &AppendIndex<'_>,
    decompositions: &[TextDecomposition],
) -> Option<TextCounterexample> {
    let orphan =
        reads.orphan.map(|read| orphan_read_counterexample(ops, bases, &ops.reads[read as usize]));
    let mut budget = ScanBudget::new(ops);
    let per_epoch = reads.epochs().zip(decompositions).flat_map(|(epoch, decomposition)| {
        let epoch = EpochCheck {
            deeds: ops,
            pieces,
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
            epoch.find_phantom_piece(),
            epoch.find_lost_append(&mut budget),
        ]
    });
    let found = orphan.into_iter().chain(per_epoch.flatten());
    found.min_by_key(|window| (window.certain_ns, window.indices.len()))
}

/// Builds the counterexample for a read without a possible epoch: the read, its likely source, and
/// the write that overwrote every possible source.
fn orphan_read_counterexample(
    ops: &TextOps<'_>,
    bases: &EpochIndex<'_>,
    read: &TextOp<'_>,
) -> TextCounterexample {
    let overwritten_ns = bases.overwritten_ns(read);
    let is_overwriter = |reset: &&TextOp<'_>| {
        reset.invoked_ns == overwritten_ns && reset.returned_ns < read.invoked_ns
    };
    let source = bases.likely_source(ops, read).map(|source| &ops.resets[source as usize]);
    let others: Vec<&TextOp<'_>> =
        ops.resets.iter().find(is_overwriter).into_iter().chain(source).collect();
    TextCounterexample::new(read, &others)
}

/// Remaining appends and bytes that may be scanned, which bounds the time on any history.
struct ScanBudget {
    appends: usize,
    bytes: usize,
}

impl ScanBudget {
    fn new(ops: &TextOps<'_>) -> ScanBudget {
        let all = ops.appends.iter().chain(&ops.reads);
        ScanBudget {
            appends: 8 * ops.appends.len() + 1_000,
            bytes: 8 * all.map(TextOp::length).sum::<usize>() + 1_000_000,
        }
    }

    fn try_spend(remaining: &mut usize, amount: usize) -> bool {
        *remaining = remaining.saturating_sub(amount);
        *remaining > 0
    }
}

/// An epoch and the reads that certainly belong to it.
struct EpochCheck<'e, 'a> {
    deeds: &'e TextOps<'a>,
    pieces: &'e AppendIndex<'a>,
    base: &'e TextOp<'a>,
    /// The reads, sorted by length.
    reads: Vec<&'e TextOp<'a>>,
    decomposition: &'e TextDecomposition,
    /// Whether `decomposition` describes the last of `reads`.
    is_last_read_decomposed: bool,
}

impl EpochCheck<'_, '_> {
    /// Finds two reads of which neither is a prefix of the other, or of which the longer returned
    /// before the shorter began.
    fn find_conflicting_reads(&self) -> Option<TextCounterexample> {
        let forked = self
            .reads
            .windows(2)
            .find(|two| two[0].text != two[1].text && !can_grow_into(two[0].text, two[1].text));
        if let Some(&[one, other]) = forked {
            let (first, last) =
                if one.returned_ns <= other.returned_ns { (one, other) } else { (other, one) };
            return Some(TextCounterexample::new(last, &[self.base, first]));
        }
        let mut earliest: Option<&TextOp<'_>> = None;
        let mut found: Option<TextCounterexample> = None;
        for same in self.reads.chunk_by(|one, other| one.length() == other.length()).rev() {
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

    /// Finds a read containing a piece that had not been appended, or not that often, when it
    /// returned.
    fn find_phantom_piece(&self) -> Option<TextCounterexample> {
        if !self.decomposition.is_unique || !self.is_last_read_decomposed {
            return None;
        }
        let first_read_containing = |end: usize| {
            let first = self.reads.partition_point(|read| read.length() <= end);
            self.reads.get(first).copied()
        };
        let mut used: FxHashMap<u32, usize> = FxHashMap::default();
        for piece in &self.decomposition.pieces {
            let used = used.entry(piece.text).or_default();
            let appends = self.pieces.appends(piece.text);
            let read = first_read_containing(piece.end)?;
            let begun =
                |&index: &u32| self.deeds.appends[index as usize].invoked_ns <= read.returned_ns;
            if appends.get(*used).is_none_or(|append| !begun(append)) {
                let same = appends
                    .iter()
                    .take(*used + 1)
                    .map(|&index| &self.deeds.appends[index as usize]);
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

    /// Finds a read that lacks an append which ran entirely between the epoch's start and the read.
    fn find_lost_append(&self, budget: &mut ScanBudget) -> Option<TextCounterexample> {
        // The first operation to return that proves the epoch had started.
        let known =
            self.reads.iter().copied().chain([self.base]).min_by_key(|op| op.returned_ns)?;
        let mut by_invocation = self.reads.clone();
        by_invocation.light_sort_by_key(|read| read.invoked_ns);
        // For each position, the shortest read invoked from there on.
        let mut shortest = by_invocation.clone();
        for index in (1..shortest.len()).rev() {
            if shortest[index].length() < shortest[index - 1].length() {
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
        let appends = &self.deeds.appends;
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
            if end.is_some_and(|&end| end < read.length()) {
                continue;
            }
            if !ScanBudget::try_spend(&mut budget.bytes, read.length()) {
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

/// Maximum number of supporting operations in a counterexample.
const CITED_OPERATIONS_MAX: usize = 8;
