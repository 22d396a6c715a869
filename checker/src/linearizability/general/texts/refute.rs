//! The few operations of a key that no order can explain, by what their texts tell.

use rustc_hash::FxHashMap;

use super::bases::{Bases, Dated, Reads};
use super::deeds::{Deed, Deeds, grows};
use super::pieces::{Pieces, TakenApart};
use crate::sorting::LightSort as _;

/// Operations that refute a key, by their places, in the order of their invocations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in super::super) struct Window {
    pub(in super::super) places: Vec<usize>,
    /// The read that has no place.
    pub(in super::super) stuck: usize,
    /// When that was certain: it had returned.
    pub(in super::super) certain_ns: i64,
}

impl Window {
    /// `others` either returned before `read` or need not have.
    fn of(read: &Deed<'_>, others: &[&Deed<'_>]) -> Window {
        let mut deeds: Vec<&Deed<'_>> = others.iter().copied().chain([read]).collect();
        // The null before all operations is none of them.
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

/// What refutes the key, the earliest of what is found; of equals, the fewest operations.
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

/// A read whose text goes back to nothing, with what had overwritten all that it may go back to,
/// and the latest of that.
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

/// What may still be looked at, so that no history takes long here.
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

/// An epoch with the reads that were certainly in it.
struct Epoch<'e, 'a> {
    deeds: &'e Deeds<'a>,
    pieces: &'e Pieces<'a>,
    base: &'e Deed<'a>,
    /// By length.
    reads: Vec<&'e Deed<'a>>,
    apart: &'e TakenApart,
    /// Whether the text that was taken apart is that of the last of `reads`.
    is_whole: bool,
}

impl Epoch<'_, '_> {
    /// Two reads of which neither begins with the other, or of which the longer one returned before
    /// the other began.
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

    /// A read with a piece that nobody appended, or not so often by then.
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
        // Behind the last piece stands something that none begins.
        shows(self.apart.end + 1).map(|read| Window::of(read, &[self.base]))
    }

    /// A read that lacks what was appended after the epoch had begun, and before the read did.
    fn missing(&self, work: &mut Work) -> Option<Window> {
        // Who knew first that the epoch had begun.
        let known =
            self.reads.iter().copied().chain([self.base]).min_by_key(|deed| deed.returned_ns)?;
        let mut by_invocation = self.reads.clone();
        by_invocation.light_sort_by_key(|read| read.invoked_ns);
        // From each on the shortest.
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

/// Most operations of a window.
const SHOWN_MAX: usize = 8;
