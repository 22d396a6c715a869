//! Assigns times and revisions, for one order and matching, that excuse every undelivered change.
//!
//! A change need not be delivered if it is early (before the subscription started, or compacted) or
//! late (after the feed ended). The assignment is greedy: each operation gets the lowest possible
//! time and revision, which are raised only if being early does not excuse it. That leaves the most
//! room for later operations.

use super::orders::{FeedSolver, PartialExecution};
use super::problem::{IndexMask, SIZE_MAX, indices_in};

/// The time and revision at which a subscription stopped delivering. It need not deliver a change
/// whose time and revision are both at least this high.
struct DeliveryCutoff {
    time_ns: u64,
    revision: i64,
}

impl FeedSolver<'_> {
    /// Returns whether the first `n_streams` subscriptions were allowed to omit the changes that
    /// they did not deliver. That depends on each change's time and revision, so this looks for
    /// times and revisions that allow all the omissions.
    pub(super) fn are_missing_events_allowed(
        &mut self,
        prefix: &PartialExecution,
        n_streams: usize,
    ) -> bool {
        let problem = self.problem;
        if !self.consume_step_budget(
            (self.order.len() + problem.revision_floors.len()) * (n_streams + 1),
        ) {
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
        for &(changes, revision) in &self.matching.pre_history_revisions {
            let counter = &mut counters[changes.trailing_zeros() as usize];
            *counter = revision.max(*counter);
        }
        let mut time_ns = 0;
        for ordered in &self.order {
            let operation = &problem.operations[ordered.operation];
            time_ns = operation.earliest_ns.max(time_ns);
            let arrivals =
                indices_in(operation.changes).map(|change| self.matching.observed[change].1);
            let deadline_ns = arrivals.fold(operation.deadline_ns, u64::min);
            let mut assigned = Vec::new();
            let mut rest = operation.changes & sent;
            while let Some(first) = indices_in(rest).next() {
                let same_counter = problem.changes[first].same_counter;
                let counter = same_counter.trailing_zeros() as usize;
                let lowest =
                    counters[counter].saturating_add((!operation.may_share_revision).into());
                let before_ns = time_ns;
                let changes = rest & same_counter;
                let Some(revision) =
                    self.lowest_possible_revision(prefix, n_streams, changes, lowest, &mut time_ns)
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

    /// Returns the lowest revision at which an operation can end, given its writes in `changes`.
    /// Returns `None` if every revision contradicts the feeds.
    ///
    /// May advance the operation's `time_ns`, if a feed is allowed to omit one of the writes only
    /// at a later time.
    fn lowest_possible_revision(
        &self,
        prefix: &PartialExecution,
        n_streams: usize,
        changes: IndexMask,
        mut lower_bound: i64,
        time_ns: &mut u64,
    ) -> Option<i64> {
        let known = || indices_in(changes).filter_map(|change| self.matching.observed[change].0);
        let range = known().min().zip(known().max());
        // A stream that has not been matched yet may still widen the revision range.
        let is_final = n_streams == self.settings.streams.len();
        for &(opened_ns, later, revision) in &self.problem.revision_floors {
            if opened_ns < *time_ns && later & changes != 0 {
                lower_bound = lower_bound.max(revision.saturating_add(1));
            }
        }
        if range.is_some_and(|(first, _)| first < lower_bound) {
            return None;
        }
        'raised: loop {
            for index in 0..n_streams {
                let watched = self.settings.streams[index].watched;
                for change in indices_in(changes & watched & !self.matching.streams[index].all) {
                    let own = self.matching.observed[change].0.map(|it| (it, it));
                    let (low, high) = match (own, range) {
                        (None, Some(_)) if !is_final => (i64::MIN, i64::MAX),
                        _ => own.or(range).unwrap_or((lower_bound, lower_bound)),
                    };
                    if self.may_omit_change(prefix, index, change, (*time_ns, low)) {
                        continue;
                    }
                    let needed = self.delivery_cutoff(prefix, index, change)?;
                    *time_ns = needed.time_ns.max(*time_ns);
                    if high < needed.revision {
                        range.is_none().then_some(())?;
                        lower_bound = needed.revision;
                        continue 'raised;
                    }
                }
            }
            return Some(range.map_or(lower_bound, |(_, last)| last));
        }
    }

    /// Returns the changes that a feed must deliver in order relative to `change`: those of the
    /// same key if only per-key order is guaranteed, otherwise all.
    fn changes_in_same_ordering_scope(&self, change: usize) -> IndexMask {
        if self.problem.relaxed.per_key { self.problem.changes[change].same_key } else { !0 }
    }

    /// Returns whether a subscription need not deliver `change`, assuming that it happened at
    /// `time_and_revision`. That is so if the change preceded the subscription, was compacted, or
    /// was merged into a later change.
    fn may_omit_change(
        &self,
        prefix: &PartialExecution,
        stream_index: usize,
        change: usize,
        time_and_revision: (u64, i64),
    ) -> bool {
        let (time_ns, revision) = time_and_revision;
        let (stream, delivered) =
            (&self.settings.streams[stream_index], self.matching.streams[stream_index]);
        let (before, after) = self.changes_ordered_before_and_after(prefix, change);
        let replacing = after & self.problem.changes[change].same_key & delivered.in_order;
        let is_before_start =
            before & self.changes_in_same_ordering_scope(change) & delivered.in_order == 0
                && delivered.after_pre_history_event & 1 << change == 0
                && stream.first_revision.is_none_or(|first| revision < first)
                && stream.required_after_ns.is_none_or(|opened_ns| time_ns <= opened_ns);
        is_before_start
            || stream.compacted.is_some_and(|compacted| revision <= compacted)
            || self.problem.relaxed.coalesced && replacing != 0
    }

    /// Returns the time and revision from which `change` would be too late for the subscription to
    /// deliver. Returns `None` if it cannot have been too late, because the subscription delivered
    /// a later change.
    fn delivery_cutoff(
        &self,
        prefix: &PartialExecution,
        stream_index: usize,
        change: usize,
    ) -> Option<DeliveryCutoff> {
        let (stream, delivered) =
            (&self.settings.streams[stream_index], self.matching.streams[stream_index]);
        let (_, after) = self.changes_ordered_before_and_after(prefix, change);
        let time_ns = stream.idle_since_ns.filter(|_| self.settings.checks_liveness).unwrap_or(0);
        // With coalescing, the change may be waiting to be merged into a later change of its key.
        let replacing = after & self.problem.changes[change].same_key & !prefix.noop_deletes;
        if self.problem.relaxed.coalesced && replacing != 0 {
            return Some(DeliveryCutoff { time_ns, revision: i64::MIN });
        }
        let revision = stream.complete_up_to[change].map_or(i64::MIN, |it| it.saturating_add(1));
        (after & self.changes_in_same_ordering_scope(change) & delivered.in_order == 0)
            .then_some(DeliveryCutoff { time_ns, revision })
    }
}
