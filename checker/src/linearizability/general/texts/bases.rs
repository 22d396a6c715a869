//! Determines each read's epoch: the write, compare-and-set or initial null from which its text
//! derives.
//!
//! In any linearization, the last write before a read began before the read returned, wrote a
//! prefix of the read's text, and was not overwritten by a write that lies entirely between the
//! two. If only one write qualifies, the epoch is certain.

use super::deeds::{Deed, Deeds};
use super::prefixes::Prefixes;

/// A read with the epoch assigned to it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Dated {
    /// Index into [`TextOps::reads`].
    pub(super) read: u32,
    /// Index into [`TextOps::resets`] of the write that starts the epoch.
    pub(super) base: u32,
    /// Whether no other epoch is possible.
    pub(super) certain: bool,
}

/// The reads of a key, sorted by epoch, then by length, then by invocation.
pub(super) struct Reads {
    pub(super) dated: Vec<Dated>,
    /// The earliest-returning read that has no possible epoch, if any.
    pub(super) lost: Option<u32>,
}

impl Reads {
    /// Returns the reads of each epoch that has any.
    pub(super) fn epochs(&self) -> impl Iterator<Item = &[Dated]> {
        self.dated.chunk_by(|one, other| one.base == other.base)
    }
}

/// The writes that start epochs, indexed by the text written.
pub(super) struct Bases<'a> {
    texts: Prefixes<'a>,
    /// Indices into [`TextOps::resets`], grouped by text with null last, and in invocation order
    /// within a group.
    places: Vec<u32>,
    /// Offset of each text's group in `indices`.
    begins: Vec<u32>,
    /// For each entry of `indices`, the latest return so far within its group.
    latest_ns: Vec<i64>,
    /// Return times of the required writes, sorted, each with the latest invocation so far.
    done: Vec<(i64, i64)>,
}

/// Maximum number of writes of one text that are examined for one read.
const LOOKS_MAX: usize = 32;

impl<'a> Bases<'a> {
    pub(super) fn of(deeds: &Deeds<'a>) -> Bases<'a> {
        let texts = Prefixes::of(deeds.resets.iter().filter_map(|reset| reset.text).collect());
        let group = |reset: &Deed<'_>| {
            reset.text.and_then(|text| texts.find(text)).unwrap_or(texts.len() as u32)
        };
        // Stable, so those of one text stay in the order of their invocations.
        let mut grouped: Vec<(u32, u32)> = deeds.resets.iter().map(group).zip(0..).collect();
        grouped.sort_by_key(|&(group, _)| group);
        let mut begins = vec![0; texts.len() + 2];
        grouped.iter().for_each(|&(group, _)| begins[group as usize + 1] += 1);
        for group in 1..begins.len() {
            begins[group] += begins[group - 1];
        }
        let mut latest_ns: Vec<i64> = Vec::with_capacity(grouped.len());
        for (number, &(group, place)) in grouped.iter().enumerate() {
            let before = (number > begins[group as usize] as usize).then(|| latest_ns[number - 1]);
            latest_ns
                .push(deeds.resets[place as usize].returned_ns.max(before.unwrap_or(i64::MIN)));
        }
        let mut done: Vec<(i64, i64)> = deeds
            .resets
            .iter()
            .filter(|reset| reset.is_required())
            .map(|reset| (reset.returned_ns, reset.invoked_ns))
            .collect();
        done.sort_unstable();
        let mut latest_invocation_ns = i64::MIN;
        for (_, invoked_ns) in &mut done {
            latest_invocation_ns = latest_invocation_ns.max(*invoked_ns);
            *invoked_ns = latest_invocation_ns;
        }
        Bases {
            texts,
            places: grouped.into_iter().map(|(_, place)| place).collect(),
            begins,
            latest_ns,
            done,
        }
    }

    /// Returns the latest invocation among the writes that returned before `read` began. Any write
    /// that returned before that time is overwritten.
    pub(super) fn overwritten_ns(&self, read: &Deed<'_>) -> i64 {
        let before = self.done.partition_point(|&(returned_ns, _)| returned_ns < read.invoked_ns);
        before.checked_sub(1).map_or(i64::MIN, |last| self.done[last].1)
    }

    /// Returns the latest write, overwritten or not, of the longest written prefix of `read`.
    pub(super) fn source(&self, deeds: &Deeds<'a>, read: &Deed<'_>) -> Option<u32> {
        let text = self.texts.of_text(read.text?).next()? as usize;
        let of_text = &self.places[self.begins[text] as usize..self.begins[text + 1] as usize];
        let begun = of_text
            .partition_point(|&place| deeds.resets[place as usize].invoked_ns <= read.returned_ns);
        begun.checked_sub(1).map(|last| of_text[last])
    }

    /// Returns the likely epoch of `read` and whether it is certain, or `None` if no epoch is
    /// possible.
    fn base(&self, deeds: &Deeds<'a>, read: &Deed<'_>) -> Option<(u32, bool)> {
        let overwritten_ns = self.overwritten_ns(read);
        let texts = read.text.into_iter().flat_map(|text| self.texts.of_text(text));
        let mut found = None;
        for text in texts.chain([self.texts.len() as u32]) {
            let (begin, end) =
                (self.begins[text as usize] as usize, self.begins[text as usize + 1] as usize);
            let begun = |&place: &u32| deeds.resets[place as usize].invoked_ns <= read.returned_ns;
            let end = begin + self.places[begin..end].partition_point(begun);
            for (looked, number) in (begin..end).rev().enumerate() {
                if self.latest_ns[number] < overwritten_ns {
                    break;
                }
                let place = self.places[number];
                let is_overwritten = deeds.resets[place as usize].returned_ns < overwritten_ns;
                if looked == LOOKS_MAX || (!is_overwritten && found.is_some()) {
                    return Some((found.unwrap_or(place), false));
                }
                found = found.or((!is_overwritten).then_some(place));
            }
        }
        found.map(|found| (found, true))
    }

    /// Assigns an epoch to every read.
    pub(super) fn epochs(&self, deeds: &Deeds<'a>) -> Reads {
        let mut reads = Reads { dated: Vec::with_capacity(deeds.reads.len()), lost: None };
        for (number, read) in (0..).zip(&deeds.reads) {
            match self.base(deeds, read) {
                Some((base, certain)) => reads.dated.push(Dated { read: number, base, certain }),
                None => {
                    let is_earlier =
                        |lost: u32| read.returned_ns < deeds.reads[lost as usize].returned_ns;
                    if reads.lost.is_none_or(is_earlier) {
                        reads.lost = Some(number);
                    }
                }
            }
        }
        // The sort is stable, and the reads are already in invocation order.
        reads.dated.sort_by_key(|dated| (dated.base, deeds.reads[dated.read as usize].length()));
        reads
    }
}
