//! Finds a few operations of a string key whose texts rule out any linearization.

use rustc_hash::FxHashMap;

use super::bases::{Bases, Dated, Reads};
use super::deeds::{Deed, Deeds, grows};
use super::pieces::{Pieces, TakenApart};
use crate::sorting::LightSort as _;

/// A counterexample for a string key, as operation indices in invocation order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in super::super) struct Window {
    pub(in super::super) places: Vec<usize>,
    /// The read that cannot be linearized.
    pub(in super::super) stuck: usize,
    /// Return time of `stuck`, when the violation became certain.
    pub(in super::super) certain_ns: i64,
}

impl Window {
    /// Builds a counterexample around `read`. Each of `others` returned before `read` or is
    /// optional.
    fn of(read: &Deed<'_>, others: &[&Deed<'_>]) -> Window {
        let mut deeds: Vec<&Deed<'_>> = others.iter().copied().chain([read]).collect();
        // The initial null is not an operation of the history.
        deeds.retain(|deed| deed.invoked_ns != i64::MIN);
        deeds.light_sort_by_key(|deed| (deed.invoked_ns, deed.place));
        deeds.dedup_by_key(|deed| deed.place);
        Window {
            places: deeds.iter().map(|deed| deed.place as usize).collect(),
            stuck: read.place as usize,
            certain_ns: read.returned_ns,
        }
    }
}

/// Returns the counterexample that became certain first, preferring fewer operations on a tie.
pub(super) fn window(
    deeds: &Deeds<'_>,
    bases: &Bases<'_>,
    reads: &Reads,
    pieces: &Pieces<'_>,
    taken_apart: &[TakenApart],
) -> Option<Window> {
    let lost = reads.lost.map(|read| from_nothing(deeds, bases, &deeds.reads[read as usize]));
    let mut work = Work::of(deeds);
    let of_epochs = reads.epochs().zip(taken_apart).flat_map(|(epoch, apart)| {
        let epoch = Epoch {
            deeds,
            pieces,
            apart,
            base: &deeds.resets[epoch[0].base as usize],
            is_whole: epoch.last().is_some_and(|last| last.certain),
            reads: epoch
                .iter()
                .filter(|dated| dated.certain)
                .map(|dated: &Dated| &deeds.reads[dated.read as usize])
                .collect(),
        };
        [epoch.two_reads(), epoch.made_up(), epoch.missing(&mut work)]
    });
    let found = lost.into_iter().chain(of_epochs.flatten());
    found.min_by_key(|window| (window.certain_ns, window.places.len()))
}

/// Builds the counterexample for a read without a possible epoch: the read, its likely source, and
/// the write that overwrote every possible source.
fn from_nothing(deeds: &Deeds<'_>, bases: &Bases<'_>, read: &Deed<'_>) -> Window {
    let overwritten_ns = bases.overwritten_ns(read);
    let is_it = |reset: &&Deed<'_>| {
        reset.invoked_ns == overwritten_ns && reset.returned_ns < read.invoked_ns
    };
    let source = bases.source(deeds, read).map(|source| &deeds.resets[source as usize]);
    let others: Vec<&Deed<'_>> =
        deeds.resets.iter().find(is_it).into_iter().chain(source).collect();
    Window::of(read, &others)
}

/// Remaining appends and bytes that may be scanned, which bounds the time on any history.
struct Work {
    appends: usize,
    bytes: usize,
}

impl Work {
    fn of(deeds: &Deeds<'_>) -> Work {
        let all = deeds.appends.iter().chain(&deeds.reads);
        Work {
            appends: 8 * deeds.appends.len() + 1_000,
            bytes: 8 * all.map(Deed::length).sum::<usize>() + 1_000_000,
        }
    }

    fn spend(left: &mut usize, amount: usize) -> bool {
        *left = left.saturating_sub(amount);
        *left > 0
    }
}

/// An epoch and the reads that certainly belong to it.
struct Epoch<'e, 'a> {
    deeds: &'e Deeds<'a>,
    pieces: &'e Pieces<'a>,
    base: &'e Deed<'a>,
    /// The reads, sorted by length.
    reads: Vec<&'e Deed<'a>>,
    apart: &'e TakenApart,
    /// Whether `decomposition` describes the last of `reads`.
    is_whole: bool,
}

impl Epoch<'_, '_> {
    /// Finds two reads of which neither is a prefix of the other, or of which the longer returned
    /// before the shorter began.
    fn two_reads(&self) -> Option<Window> {
        let forked = self
            .reads
            .windows(2)
            .find(|two| two[0].text != two[1].text && !grows(two[0].text, two[1].text));
        if let Some(&[one, other]) = forked {
            let (first, last) =
                if one.returned_ns <= other.returned_ns { (one, other) } else { (other, one) };
            return Some(Window::of(last, &[self.base, first]));
        }
        let mut earliest: Option<&Deed<'_>> = None;
        let mut found: Option<Window> = None;
        for same in self.reads.chunk_by(|one, other| one.length() == other.length()).rev() {
            if let Some(longer) = earliest {
                let late = same.iter().filter(|read| read.invoked_ns > longer.returned_ns);
                let late = late.min_by_key(|read| read.returned_ns);
                let late = late.map(|read| Window::of(read, &[self.base, longer]));
                found = found.into_iter().chain(late).min_by_key(|window| window.certain_ns);
            }
            earliest = same.iter().copied().chain(earliest).min_by_key(|read| read.returned_ns);
        }
        found
    }

    /// Finds a read containing a piece that had not been appended, or not that often, when it
    /// returned.
    fn made_up(&self) -> Option<Window> {
        if !self.apart.is_only_way || !self.is_whole {
            return None;
        }
        let shows = |end: usize| {
            let first = self.reads.partition_point(|read| read.length() <= end);
            self.reads.get(first).copied()
        };
        let mut used: FxHashMap<u32, usize> = FxHashMap::default();
        for piece in &self.apart.pieces {
            let used = used.entry(piece.text).or_default();
            let appends = self.pieces.appends(piece.text);
            let read = shows(piece.end)?;
            let begun =
                |&place: &u32| self.deeds.appends[place as usize].invoked_ns <= read.returned_ns;
            if appends.get(*used).is_none_or(|append| !begun(append)) {
                let same = appends
                    .iter()
                    .take(*used + 1)
                    .map(|&place| &self.deeds.appends[place as usize]);
                let others: Vec<&Deed<'_>> = same.chain([self.base]).collect();
                return (others.len() <= SHOWN_MAX).then(|| Window::of(read, &others));
            }
            *used += 1;
        }
        // Any text after the last piece matches no append.
        shows(self.apart.end + 1).map(|read| Window::of(read, &[self.base]))
    }

    /// Finds a read that lacks an append which ran entirely between the epoch's start and the read.
    fn missing(&self, work: &mut Work) -> Option<Window> {
        // The first operation to return that proves the epoch had started.
        let known =
            self.reads.iter().copied().chain([self.base]).min_by_key(|deed| deed.returned_ns)?;
        let mut by_invocation = self.reads.clone();
        by_invocation.light_sort_by_key(|read| read.invoked_ns);
        // For each position, the shortest read invoked from there on.
        let mut shortest = by_invocation.clone();
        for place in (1..shortest.len()).rev() {
            if shortest[place].length() < shortest[place - 1].length() {
                shortest[place - 1] = shortest[place];
            }
        }
        let last_ns = by_invocation.last()?.invoked_ns;
        let mut ends: FxHashMap<u32, usize> = FxHashMap::default();
        if self.is_whole {
            for piece in self.apart.pieces.iter().rev() {
                ends.insert(piece.text, piece.end);
            }
        }
        let appends = &self.deeds.appends;
        let first = appends.partition_point(|append| append.invoked_ns <= known.returned_ns);
        let within = appends[first..].iter().take_while(|append| append.invoked_ns < last_ns);
        for append in within {
            if !Work::spend(&mut work.appends, 1) {
                return None;
            }
            let after = by_invocation.partition_point(|read| read.invoked_ns <= append.returned_ns);
            let Some(read) = shortest.get(after) else { continue };
            let text = append.text.unwrap_or_default();
            let end = self.pieces.find(text).and_then(|text| ends.get(&text));
            if end.is_some_and(|&end| end < read.length()) {
                continue;
            }
            if !Work::spend(&mut work.bytes, read.length()) {
                return None;
            }
            let behind = read.text.and_then(|text| text.get(known.text.map_or(0, str::len)..));
            if behind.is_none_or(|behind| !behind.contains(text)) {
                return Some(Window::of(read, &[self.base, known, append]));
            }
        }
        None
    }
}

/// Maximum number of supporting operations in a counterexample.
const SHOWN_MAX: usize = 8;
