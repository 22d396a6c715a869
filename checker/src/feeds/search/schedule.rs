//! Assigns times and revisions, for one order and matching, that excuse every undelivered change.
//!
//! A change need not be delivered if it is early (before the subscription started, or compacted) or
//! late (after the feed ended). The assignment is greedy: each operation gets the lowest possible
//! time and revision, which are raised only if being early does not excuse it. That leaves the most
//! room for later operations.

use super::orders::{ExecutionPrefix, FeedSolver};
use super::problem::{IndexMask, SIZE_MAX, members};

/// The lowest time and revision at which a change is too late for a stream to deliver it.
struct LateThreshold {
    time_ns: u64,
    revision: i64,
}

impl FeedSolver<'_> {
    /// Returns whether a schedule exists in which the first `n_streams` streams miss no change.
    pub(super) fn has_schedule(&mut self, prefix: &ExecutionPrefix, n_streams: usize) -> bool {
        let problem = self.problem;
        if !self.spend_steps((self.order.len() + problem.revision_floors.len()) * (n_streams + 1)) {
            return false;
        }
        let delivered = self.matching.streams[..n_streams].iter().fold(0, |all, it| all | it.all);
        let mut eventless = prefix.noop_deletes;
        if delivered & problem.intermediate == 0 {
            eventless |= problem.intermediate | prefix.undoing_deletes;
        }
        let sent = delivered | problem.watched & !eventless;
        // The last revision issued by each counter, indexed by the counter's first change.
        let mut counters = [i64::MIN; SIZE_MAX];
        for &(changes, revision) in &self.matching.old_revisions {
            let counter = &mut counters[changes.trailing_zeros() as usize];
            *counter = revision.max(*counter);
        }
        let mut time_ns = 0;
        for ordered in &self.order {
            let operation = &problem.operations[ordered.operation];
            time_ns = operation.earliest_ns.max(time_ns);
            let arrivals =
                members(operation.changes).map(|change| self.matching.observed[change].1);
            let deadline_ns = arrivals.fold(operation.deadline_ns, u64::min);
            let mut assigned = Vec::new();
            let mut rest = operation.changes & sent;
            while let Some(first) = members(rest).next() {
                let same_counter = problem.changes[first].same_counter;
                let counter = same_counter.trailing_zeros() as usize;
                let lowest =
                    counters[counter].saturating_add((!operation.may_share_revision).into());
                let before_ns = time_ns;
                let changes = rest & same_counter;
                let Some(revision) =
                    self.assign_revision(prefix, n_streams, changes, lowest, &mut time_ns)
                else {
                    return false;
                };
                assigned.push((counter, revision));
                rest &= !same_counter;
                // Raising the time may invalidate the excuses of earlier changes, so start again.
                if time_ns != before_ns {
                    assigned.clear();
                    rest = operation.changes & sent;
                }
            }
            if time_ns > deadline_ns {
                return false;
            }
            for (counter, revision) in assigned {
                counters[counter] = revision;
            }
        }
        true
    }

    /// Returns the lowest possible final revision for `changes`, which belong to one operation, or
    /// `None` if there is none. Raises `time_ns` if needed.
    fn assign_revision(
        &self,
        prefix: &ExecutionPrefix,
        n_streams: usize,
        changes: IndexMask,
        mut lowest: i64,
        time_ns: &mut u64,
    ) -> Option<i64> {
        let known = || members(changes).filter_map(|change| self.matching.observed[change].0);
        let range = known().min().zip(known().max());
        // A stream that has not been matched yet may still widen the revision range.
        let is_final = n_streams == self.settings.streams.len();
        for &(opened_ns, later, revision) in &self.problem.revision_floors {
            if opened_ns < *time_ns && later & changes != 0 {
                lowest = lowest.max(revision.saturating_add(1));
            }
        }
        if range.is_some_and(|(first, _)| first < lowest) {
            return None;
        }
        'raised: loop {
            for index in 0..n_streams {
                let watched = self.settings.streams[index].watched;
                for change in members(changes & watched & !self.matching.streams[index].all) {
                    let own = self.matching.observed[change].0.map(|it| (it, it));
                    let (low, high) = match (own, range) {
                        (None, Some(_)) if !is_final => (i64::MIN, i64::MAX),
                        _ => own.or(range).unwrap_or((lowest, lowest)),
                    };
                    if self.is_excused(prefix, index, change, (*time_ns, low)) {
                        continue;
                    }
                    let needed = self.late_threshold(prefix, index, change)?;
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
    fn ordering_scope(&self, change: usize) -> IndexMask {
        if self.problem.relaxed.per_key { self.problem.changes[change].same_key } else { !0 }
    }

    /// Returns whether `change`, at this (time, revision), precedes the stream or was coalesced.
    fn is_excused(
        &self,
        prefix: &ExecutionPrefix,
        index: usize,
        change: usize,
        at: (u64, i64),
    ) -> bool {
        let (time_ns, revision) = at;
        let (stream, delivered) = (&self.settings.streams[index], self.matching.streams[index]);
        let (before, after) = self.before_and_after(prefix, change);
        let replacing = after & self.problem.changes[change].same_key & delivered.in_order;
        let is_before_start = before & self.ordering_scope(change) & delivered.in_order == 0
            && delivered.after_old & 1 << change == 0
            && stream.first_revision.is_none_or(|first| revision < first)
            && stream.required_after_ns.is_none_or(|opened_ns| time_ns <= opened_ns);
        is_before_start
            || stream.compacted.is_some_and(|compacted| revision <= compacted)
            || self.problem.relaxed.coalesced && replacing != 0
    }

    /// Returns the threshold past which `change` is too late for the stream, or `None` if the
    /// stream has delivered a later change.
    fn late_threshold(
        &self,
        prefix: &ExecutionPrefix,
        index: usize,
        change: usize,
    ) -> Option<LateThreshold> {
        let (stream, delivered) = (&self.settings.streams[index], self.matching.streams[index]);
        let (_, after) = self.before_and_after(prefix, change);
        let time_ns = stream.idle_since_ns.filter(|_| self.settings.liveness).unwrap_or(0);
        // With coalescing, the change may be waiting to be merged into a later change of its key.
        let replacing = after & self.problem.changes[change].same_key & !prefix.noop_deletes;
        if self.problem.relaxed.coalesced && replacing != 0 {
            return Some(LateThreshold { time_ns, revision: i64::MIN });
        }
        let revision = stream.complete_up_to[change].map_or(i64::MIN, |it| it.saturating_add(1));
        (after & self.ordering_scope(change) & delivered.in_order == 0)
            .then_some(LateThreshold { time_ns, revision })
    }
}
