//! Finds the reads of a register that missed a write, in O(n log n).
//!
//! A read misses a write that was acknowledged before it, if the value that it returned was in
//! place before that write began. The writes that one read missed are thus a range of invocation
//! times, cut off at an acknowledgement time.

use std::ops::Range;

use rustc_hash::{FxHashMap, FxHashSet};

use super::loss::{FinalState, NodeLags};
use super::min_tree::MinTree;
use super::objects::{DataObject, DataObjects, ObjectAccess};
use super::{Damage, DamageKind, MissOutcome, MissedWrite};
use crate::history::value_map::ValueMap;
use crate::history::values::ValueId;
use crate::model::ModelChoice;
use crate::sorting::LightSort as _;

/// How far from its guess [`partition_near`] looks first.
const NEAR: usize = 32;

/// The writes of a register, by value. Positions refer to its accesses.
pub(super) struct ValueWrites {
    /// Those of one value are together, in invocation order. Each has a time by which it and all
    /// earlier ones had certainly taken effect.
    writes: Vec<(u32, i64)>,
    /// The range of each value in `writes`, and the position of the last read that returned it.
    by_value: ValueMap<(Range<u32>, Option<u32>)>,
    /// The values that were written once, and read at another node.
    spread: FxHashSet<ValueId>,
}

impl ValueWrites {
    fn new(accesses: &[ObjectAccess<'_>]) -> ValueWrites {
        let written = (0..).zip(accesses).filter_map(|(at, it)| Some((it.wrote()?, at)));
        let mut written: Vec<(ValueId, u32)> = written.collect();
        written.sort_unstable();
        let mut by_value = ValueMap::with_capacity_and_hasher(written.len(), Default::default());
        let mut writes = Vec::with_capacity(written.len());
        for same in written.chunk_by(|one, other| one.0 == other.0) {
            let (from, mut settled_ns) = (writes.len() as u32, i64::MIN);
            for &(_, at) in same {
                settled_ns = settled_ns.max(accesses[at as usize].end_ns);
                writes.push((at, settled_ns));
            }
            by_value.insert(same[0].0, (from..writes.len() as u32, None));
        }
        let mut spread = FxHashSet::default();
        for (at, read) in (0..).zip(accesses) {
            let Some((range, last)) = read.saw().and_then(|it| by_value.get_mut(&it)) else {
                continue;
            };
            *last = Some(at);
            // A value that is written once has taken effect as soon as any client has seen it.
            if let [(write, settled_ns)] = &mut writes[range.start as usize..range.end as usize]
                && read.saw() != Some(ValueId::NULL)
                && !read.precedes(&accesses[*write as usize])
            {
                *settled_ns = read.end_ns.min(*settled_ns);
                if read.operation.node != accesses[*write as usize].operation.node {
                    spread.extend(read.saw());
                }
            }
        }
        ValueWrites { writes, by_value, spread }
    }
}

impl<'a> DataObject<'a> {
    /// Returns the writes of `value`, and the last read that returned it.
    fn uses_of(&self, value: ValueId) -> (&[(u32, i64)], Option<&ObjectAccess<'a>>) {
        let index = self.writes.get_or_init(|| ValueWrites::new(&self.accesses));
        index.by_value.get(&value).map_or((&[], None), |(range, last)| {
            let writes = &index.writes[range.start as usize..range.end as usize];
            (writes, last.map(|at| &self.accesses[at as usize]))
        })
    }

    pub(super) fn writes_of(&self, value: ValueId) -> impl Iterator<Item = &ObjectAccess<'a>> {
        self.uses_of(value).0.iter().map(|(at, _)| &self.accesses[*at as usize])
    }

    /// Returns the write of `value` if nothing else can have put that value into the register.
    pub(super) fn only_write_of(&self, value: ValueId) -> Option<&ObjectAccess<'a>> {
        let mut writes = self.writes_of(value);
        writes.next().filter(|_| writes.next().is_none() && value != ValueId::NULL)
    }

    /// Returns the time by which every write that can have given `read` its value had taken effect,
    /// or `None` if there is no such write.
    pub(super) fn settled_ns(&self, read: &ObjectAccess<'_>) -> Option<i64> {
        let value = read.saw()?;
        let writes = self.uses_of(value).0;
        let n_begun =
            writes.partition_point(|(at, _)| !read.precedes(&self.accesses[*at as usize]));
        let last = writes[..n_begun].last().map(|(_, settled_ns)| *settled_ns);
        last.or((value == ValueId::NULL).then_some(i64::MIN))
    }
}

impl<'a> Damage<'a> {
    /// Adds the damage of the register at `position` among the objects.
    pub(super) fn add_register(
        &mut self,
        (objects, model, lags): (&DataObjects<'a>, ModelChoice, &NodeLags),
        (position, register): (usize, &DataObject<'a>),
        (reads, writes): (&[&ObjectAccess<'a>], &[&ObjectAccess<'a>]),
    ) {
        let state = FinalState::new((objects, model, lags), register, reads, writes);
        let settled_ns = reads.iter().map(|read| register.settled_ns(read).unwrap_or(i64::MAX));
        let settled_ns: Vec<i64> = settled_ns.collect();
        // The value that was read before any write, and before the key was found empty, may
        // be from before the history.
        let emptied = reads.iter().filter(|it| it.saw() == Some(ValueId::NULL));
        let written_ns = writes.iter().chain(emptied).map(|it| it.end_ns).min().unwrap_or(i64::MAX);
        let mut initial = None;
        for (read, _) in reads.iter().zip(&settled_ns).filter(|it| *it.1 == i64::MAX) {
            let Some(value) = read.saw().filter(|_| register.settled_ns(read).is_none()) else {
                continue;
            };
            if self.may_begin_with_values && read.start_ns <= written_ns {
                initial.get_or_insert(value);
            }
            if initial != Some(value) {
                self.add_unwritten((position, register), read, objects.value(value));
            }
        }
        let final_ns = state.reads.iter().map(|it| register.settled_ns(it).unwrap_or(i64::MAX));
        let final_ns = final_ns.max().unwrap_or(i64::MAX);
        let finals: FxHashMap<_, _> = state.reads.iter().map(|it| (it.saw(), *it)).collect();
        let missers = MinTree::new(settled_ns.iter().copied());
        // The writes that are not lost, each with the start of the last read that returned it.
        let (mut others, mut last_lost) = (Vec::with_capacity(writes.len()), None);
        let (mut next, first_vanished) = (0, self.vanished.len());
        for &write in writes {
            let value = write.wrote().unwrap_or(ValueId::NULL);
            let (same, last_read) = register.uses_of(value);
            // If a value is written again, a read of it does not show which write it saw.
            let seen = last_read.filter(|_| same.len() == 1 && value != ValueId::NULL);
            let is_lacking = final_ns < write.start_ns;
            let is_lost = is_lacking && state.proves_loss(write, last_read, false);
            self.n_lacking += u64::from(is_lacking);
            let since_ns = seen.map_or(write.end_ns, |it| write.end_ns.max(it.start_ns));
            next = partition_near(reads, next, |it| it.start_ns <= since_ns);
            let first_misser = missers.first_below(next, write.start_ns);
            let missed = first_misser.map(|at| reads[at]);
            let shown = seen
                .and_then(|_| finals.get(&Some(value)))
                .filter(|_| state.are_explicit || missed.is_none());
            match (shown, missed.or_else(|| state.best_read(write).filter(|_| is_lost))) {
                (Some(_), _) => self.survivors.push(write.operation),
                (None, Some(read)) => {
                    let miss = self.add_vanished(register, (write, seen), read, is_lost);
                    // The reads in between returned a newer value, perhaps of a write without an outcome.
                    miss.is_overwritten = first_misser > Some(next);
                    miss.has_spread =
                        register.writes.get().is_some_and(|it| it.spread.contains(&value));
                }
                (None, None) => {}
            }
            let is_kept = shown
                .filter(|_| missed.is_some())
                .inspect(|it| self.final_sightings.push([write, it].map(|it| it.operation)));
            match is_lost {
                true => last_lost = Some((write, value)),
                false => {
                    others.push((write, is_kept.map(|_| i64::MAX).or(seen.map(|it| it.start_ns))))
                }
            }
        }
        for at in first_vanished + 1..self.vanished.len() {
            let replaced_ns = self.vanished[at].write.invoked_ns;
            let earlier = &mut self.vanished[at - 1];
            earlier.is_overwritten |= replaced_ns < earlier.read.invoked_ns;
        }
        if let Some((write, value)) = last_lost {
            self.n_keys_without_value += 1;
            if let Some(read) = state.best_read(write) {
                self.add_example((DamageKind::LostWrite, position), (Some(write), read), || {
                    objects.value(value)
                });
            }
        }
        // The loss of a delete, or of a write that was overwritten, may leave no trace.
        let has_delete = writes.iter().any(|it| it.wrote() == Some(ValueId::NULL));
        let is_overwritten =
            register.accesses.iter().filter(|it| it.wrote().is_some()).nth(1).is_some();
        self.may_hide_losses |= !writes.is_empty()
            && (is_overwritten || has_delete || state.reads.is_empty() || state.may_miss_losses);
        // A register begins without a value, to which a delete returns it.
        let mut values = FxHashSet::from_iter([ValueId::NULL]);
        let mut written = register.accesses.iter().filter_map(ObjectAccess::wrote);
        self.may_hide_stale_reads =
            self.may_hide_stale_reads || written.any(|value| !values.insert(value));
        self.add_stale_reads((objects, position), reads.iter().copied().zip(settled_ns), &others);
        self.add_lost_updates(register, reads);
    }

    /// Adds the reads that missed one of `writes`, which are in invocation order. Each read comes
    /// with the time at which its value was in place.
    fn add_stale_reads<'o>(
        &mut self,
        object: (&DataObjects<'_>, usize),
        reads: impl Iterator<Item = (&'o ObjectAccess<'a>, i64)>,
        writes: &[(&ObjectAccess<'a>, Option<i64>)],
    ) where
        'a: 'o,
    {
        // For each position, the write from there on that was acknowledged first.
        let mut oldest: Vec<usize> = (0..writes.len()).collect();
        for at in (1..writes.len()).rev() {
            if writes[oldest[at]].0.end_ns < writes[at - 1].0.end_ns {
                oldest[at - 1] = oldest[at];
            }
        }
        let mut by_end: Vec<usize> = (0..writes.len()).collect();
        by_end.light_sort_by_key(|at| writes[*at].0.end_ns);
        let mut by_end = by_end.into_iter().peekable();
        // The negated times at which the writes that are acknowledged so far were last seen.
        let mut sightings = MinTree::new(writes.iter().map(|_| i64::MAX));
        let mut n_acknowledged = 0;
        for (read, settled_ns) in reads {
            while let Some(at) = by_end.next_if(|at| writes[*at].0.precedes(read)) {
                writes[at].1.inspect(|seen_ns| sightings.lower(at, -seen_ns));
                n_acknowledged += 1;
            }
            let first = partition_near(writes, n_acknowledged, |it| it.0.start_ns <= settled_ns);
            let write = oldest.get(first).map(|at| writes[*at].0);
            if let Some(write) = write.filter(|it| it.precedes(read)) {
                let is_kept = sightings.first_below(first, -read.end_ns).is_some();
                self.add_stale(object, write, read, is_kept);
            }
        }
    }

    fn add_lost_updates(&mut self, register: &DataObject<'a>, reads: &[&ObjectAccess<'a>]) {
        let mut replacers: FxHashMap<ValueId, &ObjectAccess<'a>> = FxHashMap::default();
        for &read in reads.iter().filter(|it| it.wrote().is_some()) {
            let replaced = read.saw().filter(|it| register.only_write_of(*it).is_some());
            let other = replaced.and_then(|value| replacers.insert(value, read));
            let other = other.filter(|it| !it.precedes(read));
            self.lost_updates
                .extend(other.map(|it| MissedWrite::new(it, read, MissOutcome::Raced)));
        }
    }
}

/// Like [`slice::partition_point`], but faster if the point is close to `guess`.
fn partition_near<T>(items: &[T], guess: usize, is_before: impl Fn(&T) -> bool) -> usize {
    let (from, to) = (guess.saturating_sub(NEAR), items.len().min(guess + NEAR));
    match items[from..to].partition_point(&is_before) {
        0 => items[..from].partition_point(is_before),
        n if from + n == to => to + items[to..].partition_point(is_before),
        n => from + n,
    }
}
