//! Assigns times and revisions, for one order and matching, that excuse every undelivered change.
//!
//! A change need not be delivered if it is early (before the subscription started, or compacted) or
//! late (after the feed ended). The assignment is greedy: each operation gets the lowest possible
//! time and revision, which are raised only if being early does not excuse it. That leaves the most
//! room for later operations.

use super::orders::{Prefix, Solver};
use super::problem::{SIZE_MAX, Set, members};

/// The lowest time and revision at which a change is too late for a stream to deliver it.
struct Lateness {
    time_ns: u64,
    revision: i64,
}

impl Solver<'_> {
    /// Returns whether a schedule exists in which the first `n_streams` streams miss no change.
    pub(super) fn has_schedule(&mut self, prefix: &Prefix, n_streams: usize) -> bool {
        let problem = self.problem;
        if !self.spend((self.order.len() + problem.floors.len()) * (n_streams + 1)) {
            return false;
        }
        let shown = self.matching.streams[..n_streams].iter().fold(0, |all, it| all | it.all);
        let mut silent = prefix.idle_deletes;
        if shown & problem.intermediate == 0 {
            silent |= problem.intermediate | prefix.undoing_deletes;
        }
        let sent = shown | problem.watched & !silent;
        // The last revision issued by each counter, indexed by the counter's first change.
        let mut counters = [i64::MIN; SIZE_MAX];
        for &(changes, revision) in &self.matching.old_revisions {
            let counter = &mut counters[changes.trailing_zeros() as usize];
            *counter = revision.max(*counter);
        }
        let mut time_ns = 0;
        for placed in &self.order {
            let operation = &problem.operations[placed.operation];
            time_ns = operation.after_ns.max(time_ns);
            let arrivals = members(operation.changes).map(|change| self.matching.facts[change].1);
            let deadline_ns = arrivals.fold(operation.by_ns, u64::min);
            let mut given = Vec::new();
            let mut rest = operation.changes & sent;
            while let Some(first) = members(rest).next() {
                let same_counter = problem.changes[first].same_counter;
                let counter = same_counter.trailing_zeros() as usize;
                let lowest =
                    counters[counter].saturating_add((!operation.may_share_revision).into());
                let before_ns = time_ns;
                let changes = rest & same_counter;
                let Some(revision) = self.settle(prefix, n_streams, changes, lowest, &mut time_ns)
                else {
                    return false;
                };
                given.push((counter, revision));
                rest &= !same_counter;
                // Raising the time may invalidate the excuses of earlier changes, so start again.
                if time_ns != before_ns {
                    given.clear();
                    rest = operation.changes & sent;
                }
            }
            if time_ns > deadline_ns {
                return false;
            }
            for (counter, revision) in given {
                counters[counter] = revision;
            }
        }
        true
    }

    /// Returns the lowest possible final revision for `changes`, which belong to one operation, or
    /// `None` if there is none. Raises `time_ns` if needed.
    fn settle(
        &self,
        prefix: &Prefix,
        n_streams: usize,
        changes: Set,
        mut lowest: i64,
        time_ns: &mut u64,
    ) -> Option<i64> {
        let known = || members(changes).filter_map(|change| self.matching.facts[change].0);
        let range = known().min().zip(known().max());
        // A stream that has not been matched yet may still widen the revision range.
        let is_final = n_streams == self.settings.streams.len();
        for &(opened_ns, later, revision) in &self.problem.floors {
            if opened_ns < *time_ns && later & changes != 0 {
                lowest = lowest.max(revision.saturating_add(1));
            }
        }
        if range.is_some_and(|(first, _)| first < lowest) {
            return None;
        }
        'raised: loop {
            for number in 0..n_streams {
                let watched = self.settings.streams[number].watched;
                for change in members(changes & watched & !self.matching.streams[number].all) {
                    let own = self.matching.facts[change].0.map(|it| (it, it));
                    let (low, high) = match (own, range) {
                        (None, Some(_)) if !is_final => (i64::MIN, i64::MAX),
                        _ => own.or(range).unwrap_or((lowest, lowest)),
                    };
                    if self.is_excused(prefix, number, change, (*time_ns, low)) {
                        continue;
                    }
                    let needed = self.lateness(prefix, number, change)?;
                    *time_ns = needed.time_ns.max(*time_ns);
                    if high < needed.revision {
                        range.is_none().then_some(())?;
                        lowest = needed.revision;
                        continue 'raised;
                    }
                }
            }
            return Some(range.map_or(lowest, |(_, last)| last));
        }
    }

    /// Returns the changes that a stream must order relative to `change`.
    fn scope(&self, change: usize) -> Set {
        if self.problem.allowed.per_key { self.problem.changes[change].same_key } else { !0 }
    }

    /// Returns whether `change`, at this (time, revision), precedes the stream or was coalesced.
    fn is_excused(&self, prefix: &Prefix, number: usize, change: usize, at: (u64, i64)) -> bool {
        let (time_ns, revision) = at;
        let (stream, delivered) = (&self.settings.streams[number], self.matching.streams[number]);
        let (before, after) = self.around(prefix, change);
        let replacing = after & self.problem.changes[change].same_key & delivered.in_order;
        let is_before_start = before & self.scope(change) & delivered.in_order == 0
            && delivered.after_old & 1 << change == 0
            && stream.first_revision.is_none_or(|first| revision < first)
            && stream.owes_after_ns.is_none_or(|opened_ns| time_ns <= opened_ns);
        is_before_start
            || stream.compacted.is_some_and(|compacted| revision <= compacted)
            || self.problem.allowed.coalesced && replacing != 0
    }

    /// Returns the threshold past which `change` is too late for the stream, or `None` if the
    /// stream has delivered a later change.
    fn lateness(&self, prefix: &Prefix, number: usize, change: usize) -> Option<Lateness> {
        let (stream, delivered) = (&self.settings.streams[number], self.matching.streams[number]);
        let (_, after) = self.around(prefix, change);
        let time_ns = stream.silent_ns.filter(|_| self.settings.liveness).unwrap_or(0);
        // With coalescing, the change may be waiting to be merged into a later change of its key.
        let replacing = after & self.problem.changes[change].same_key & !prefix.idle_deletes;
        if self.problem.allowed.coalesced && replacing != 0 {
            return Some(Lateness { time_ns, revision: i64::MIN });
        }
        let revision = stream.complete_up_to[change].map_or(i64::MIN, |it| it.saturating_add(1));
        (after & self.scope(change) & delivered.in_order == 0)
            .then_some(Lateness { time_ns, revision })
    }
}
