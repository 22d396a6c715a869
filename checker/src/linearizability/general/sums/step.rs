//! Performs one step of the counter search: extends an add set of one sum to the sets of the next.

use super::subset_sums::SubsetSumTable;
use super::{AppliedIncrements, CounterSearch, CounterSearchBeam, SearchEffort, TimedIncrement};
use crate::history::interval::NEVER;

/// The counter increments (adds) that may account for the next value read. They form a window that
/// slides forward in time as the search advances.
pub(super) struct CandidateAdds {
    succeeded: Vec<u32>,
    next: usize,
}

impl CandidateAdds {
    /// Creates a window of candidates that starts at `start_ns`. The initial run of successful adds
    /// that returned before then is skipped.
    pub(super) fn with_window_start(search: &CounterSearch<'_>, start_ns: i64) -> CandidateAdds {
        let next = search.adds.partition_point(|add| add.max_returned_ns < start_ns);
        CandidateAdds { succeeded: Vec::new(), next }
    }

    /// Moves the window forward: includes the add operations invoked by `until_ns`, and drops those
    /// that returned before `since_ns`.
    pub(super) fn advance_window(&mut self, adds: &[TimedIncrement], since_ns: i64, until_ns: i64) {
        self.succeeded.retain(|&add| adds[add as usize].returned_ns >= since_ns);
        while let Some(add) = adds.get(self.next).filter(|add| add.invoked_ns <= until_ns) {
            if (since_ns..NEVER).contains(&add.returned_ns) {
                self.succeeded.push(self.next as u32);
            }
            self.next += 1;
        }
    }
}

/// Maximum number of add operations that one search step may choose, which bounds the recursion
/// depth.
const CHOSEN_MAX: usize = 1_000;

/// One step of the counter search. Given the increments (adds) that sum to one value read, it finds
/// which further adds can bring the counter to the next value read.
pub(super) struct CounterSearchStep<'a> {
    pub(super) sums: &'a CounterSearch<'a>,
    pub(super) effort: SearchEffort,
    pub(super) until_ns: i64,
    pub(super) parent: u32,
    pub(super) found: &'a mut CounterSearchBeam,
    /// Remaining budget: how many more combinations of adds may be tried.
    pub(super) combinations_left: usize,
    /// Number of adds examined so far, which is charged to the search budget.
    pub(super) n_examined: usize,
}

impl CounterSearchStep<'_> {
    fn counter_add(&self, index: u32) -> &TimedIncrement {
        &self.sums.adds[index as usize]
    }

    /// Finds the ways to grow `set` until its adds total the counter value at `sum_index`.
    ///
    /// Indeterminate adds pile up over a history, so they are tried only if the successful ones do
    /// not suffice, or if the search must be exhaustive.
    pub(super) fn extend_to_observed_value(
        &mut self,
        sum_index: usize,
        set: &AppliedIncrements,
        candidates: &CandidateAdds,
    ) {
        let is_free = |add: &u32| {
            self.counter_add(*add).returned_ns >= set.now_ns
                && set.pending.binary_search(add).is_err()
        };
        let mut free: Vec<u32> = candidates.succeeded.iter().copied().filter(is_free).collect();
        let indeterminate = self.unused_indeterminate_adds(sum_index, set, candidates.next);
        if !self.effort.is_exhaustive {
            let found = self.found.sets.len();
            self.extend_with_unused_adds(sum_index, set, &free);
            if self.found.sets.len() > found {
                self.found.is_exhaustive &= indeterminate.is_empty();
                return;
            }
        }
        if self.effort.is_exhaustive || !indeterminate.is_empty() {
            free.extend(indeterminate);
            free.sort_unstable();
            self.extend_with_unused_adds(sum_index, set, &free);
        }
    }

    /// Returns the first unused indeterminate adds of each amount, as many as fit into the next sum.
    /// Only the first `n_begun` adds have been invoked.
    fn unused_indeterminate_adds(
        &mut self,
        sum_index: usize,
        set: &AppliedIncrements,
        n_begun: usize,
    ) -> Vec<u32> {
        let sum = &self.sums.sums[sum_index];
        let mut missing = sum.value - set.amount;
        let room = sum.indeterminate_max - set.indeterminate_amount;
        if self.effort.looks_ahead && room < missing {
            missing = room;
            self.found.is_exhaustive = false;
        }
        let mut unused = Vec::new();
        for (&amount, equal) in self.sums.optional.range(..=missing) {
            let last = set.pending.iter().rev().find_map(|add| equal.binary_search(add).ok());
            let rest = equal[last.map_or(0, |last| last + 1)..].iter();
            let n_fitting = usize::try_from(missing / amount).unwrap_or(usize::MAX);
            unused.extend(rest.take_while(|add| (**add as usize) < n_begun).take(n_fitting));
            self.n_examined += 1;
        }
        unused
    }

    /// Grows `set` with some of `unused_adds` until it totals the counter value at `sum_index`.
    /// Repeats this for every instant at which the counter could have reached that value.
    fn extend_with_unused_adds(
        &mut self,
        sum_index: usize,
        set: &AppliedIncrements,
        unused_adds: &[u32],
    ) {
        let sum = &self.sums.sums[sum_index];
        let missing = sum.value - set.amount;
        self.n_examined += unused_adds.len();
        // Every read of this sum returns it, so it includes each add that returned before the last
        // read began.
        let returned = |&&add: &&u32| self.counter_add(add).returned_ns < sum.invoked_ns;
        let invoked_ns =
            unused_adds.iter().filter(returned).map(|&add| self.counter_add(add).invoked_ns);
        let first_ns = invoked_ns.fold(set.now_ns, i64::max);
        let mut full_ns = first_ns;
        let (mut begun, mut possible) = (0, 0);
        while full_ns <= self.until_ns {
            while let Some(&add) =
                unused_adds.get(begun).filter(|&&add| self.counter_add(add).invoked_ns <= full_ns)
            {
                possible += self.counter_add(add).amount;
                begun += 1;
            }
            if possible >= missing {
                self.n_examined += begun;
                let now_ns = full_ns.max(sum.invoked_ns);
                let is_certain = |add: &&u32| self.counter_add(**add).returned_ns < now_ns;
                let certain: Vec<u32> =
                    unused_adds[..begun].iter().filter(is_certain).copied().collect();
                let amounts = certain.iter().map(|&add| self.counter_add(add).amount);
                let remaining = missing - amounts.sum::<i128>();
                if remaining < 0 {
                    return;
                }
                let amount = sum.value;
                let target = CounterTarget {
                    amount,
                    indeterminate_max: sum.indeterminate_max,
                    reached_ns: full_ns,
                    first_ns,
                    now_ns,
                    set,
                    n_forced: certain.len(),
                };
                self.try_subsets_with_sum(&target, &unused_adds[..begun], certain, remaining);
            }
            let Some(&next) = unused_adds.get(begun) else { return };
            full_ns = self.counter_add(next).invoked_ns;
        }
    }

    /// Tries the subsets of the pending adds whose amounts sum to `missing_amount`. Among adds of
    /// equal amount, it prefers the one that returns first.
    fn try_subsets_with_sum(
        &mut self,
        target: &CounterTarget<'_>,
        unused_adds: &[u32],
        already_returned_adds: Vec<u32>,
        missing_amount: i128,
    ) {
        let mut pending: Vec<u32> = unused_adds
            .iter()
            .copied()
            .filter(|&add| self.counter_add(add).returned_ns >= target.now_ns)
            .filter(|&add| self.counter_add(add).amount <= missing_amount)
            .collect();
        pending.sort_by_key(|&add| {
            let TimedIncrement { amount, returned_ns, .. } = *self.counter_add(add);
            (std::cmp::Reverse(amount), returned_ns, add)
        });
        if !self.effort.is_exhaustive
            && self.try_earliest_returning_subsets(
                target,
                &pending,
                &already_returned_adds,
                missing_amount,
            )
        {
            return;
        }
        // Suffix sums of the amounts, for pruning.
        let mut suffix_sums = vec![0; pending.len() + 1];
        for index in (0..pending.len()).rev() {
            suffix_sums[index] = suffix_sums[index + 1] + self.counter_add(pending[index]).amount;
        }
        let mut chosen = already_returned_adds;
        self.enumerate_subsets(target, (&pending, &suffix_sums), 0, missing_amount, &mut chosen);
    }

    /// Tries subsets of the `pending` adds whose amounts sum to `missing_amount`,
    /// earliest-returning adds first. Indeterminate adds come last, because they may take effect at
    /// any later time.
    ///
    /// Returns `false` if the amounts are too large for a subset-sum table.
    fn try_earliest_returning_subsets(
        &mut self,
        target: &CounterTarget<'_>,
        pending: &[u32],
        already_returned_adds: &[u32],
        missing_amount: i128,
    ) -> bool {
        let mut soonest = pending.to_vec();
        soonest.sort_by_key(|&add| self.counter_add(add).returned_ns);
        let amounts: Vec<i128> = soonest.iter().map(|&add| self.counter_add(add).amount).collect();
        let Some(subset_sums) = SubsetSumTable::new(&amounts, missing_amount) else { return false };
        self.n_examined += subset_sums.size() / 16;
        if subset_sums.is_reachable(0, missing_amount) {
            let (mut solutions_left, mut chosen) =
                (self.effort.width, already_returned_adds.to_vec());
            self.enumerate_subsets_with_table(
                target,
                (&soonest, &subset_sums),
                0,
                missing_amount,
                &mut chosen,
                &mut solutions_left,
            );
        }
        true
    }

    fn enumerate_subsets_with_table(
        &mut self,
        target: &CounterTarget<'_>,
        (pending, subset_sums): (&[u32], &SubsetSumTable),
        start_index: usize,
        missing_amount: i128,
        chosen: &mut Vec<u32>,
        solutions_left: &mut usize,
    ) {
        if missing_amount == 0 {
            *solutions_left = solutions_left.saturating_sub(1);
            return self.record_candidate_set(target, chosen);
        }
        if *solutions_left == 0 || chosen.len() >= target.n_forced + CHOSEN_MAX {
            self.found.is_exhaustive = false;
            return;
        }
        self.n_examined += 1;
        for index in start_index..pending.len() {
            if *solutions_left == 0 {
                self.found.is_exhaustive = false;
                return;
            }
            let rest = missing_amount - self.counter_add(pending[index]).amount;
            if subset_sums.is_reachable(index + 1, rest) {
                chosen.push(pending[index]);
                self.enumerate_subsets_with_table(
                    target,
                    (pending, subset_sums),
                    index + 1,
                    rest,
                    chosen,
                    solutions_left,
                );
                chosen.pop();
            }
            if !subset_sums.is_reachable(index + 1, missing_amount) {
                return;
            }
        }
    }

    fn enumerate_subsets(
        &mut self,
        target: &CounterTarget<'_>,
        (pending, suffix_sums): (&[u32], &[i128]),
        start_index: usize,
        missing_amount: i128,
        chosen: &mut Vec<u32>,
    ) {
        if missing_amount == 0 {
            return self.record_candidate_set(target, chosen);
        }
        if self.combinations_left == 0 || chosen.len() >= target.n_forced + CHOSEN_MAX {
            self.found.is_exhaustive = false;
            return;
        }
        self.combinations_left -= 1;
        let mut index = start_index;
        while index < pending.len() && suffix_sums[index] >= missing_amount {
            let amount = self.counter_add(pending[index]).amount;
            if amount <= missing_amount {
                chosen.push(pending[index]);
                self.enumerate_subsets(
                    target,
                    (pending, suffix_sums),
                    index + 1,
                    missing_amount - amount,
                    chosen,
                );
                chosen.pop();
            }
            // Skipping this add means skipping all others with the same amount.
            index += pending[index..]
                .iter()
                .take_while(|&&add| self.counter_add(add).amount == amount)
                .count();
        }
    }

    fn record_candidate_set(&mut self, target: &CounterTarget<'_>, chosen_adds: &[u32]) {
        let invoked_ns = chosen_adds.iter().map(|&add| self.counter_add(add).invoked_ns).max();
        // This set was already found for an earlier completion time.
        if invoked_ns.unwrap_or(i64::MIN).max(target.first_ns) < target.reached_ns {
            return;
        }
        let mut added = chosen_adds.to_vec();
        added.sort_unstable();
        let all = target.set.pending.iter().chain(&added).copied();
        let mut pending: Vec<u32> =
            all.filter(|&add| self.counter_add(add).returned_ns >= target.now_ns).collect();
        pending.sort_unstable();
        let amount_if_unknown = |add: &u32| {
            Some(self.counter_add(*add)).filter(|it| it.returned_ns == NEVER).map(|it| it.amount)
        };
        let newly: i128 = added.iter().filter_map(amount_if_unknown).sum();
        for last in added.iter().rev().filter(|add| amount_if_unknown(add).is_some()) {
            pending.retain(|add| add >= last || amount_if_unknown(add) != amount_if_unknown(last));
        }
        let indeterminate_amount = target.set.indeterminate_amount + newly;
        if self.effort.looks_ahead && newly > 0 && indeterminate_amount > target.indeterminate_max {
            self.found.is_exhaustive = false;
            return;
        }
        let succeeded = pending.iter().map(|&add| self.counter_add(add));
        let succeeded =
            succeeded.filter(|it| it.returned_ns != NEVER).map(|it| (it.amount, it.returned_ns));
        let waste = succeeded.chain([(indeterminate_amount, self.sums.end_ns + 1)]);
        let waste =
            waste.map(|(amount, end_ns)| amount.saturating_mul((end_ns - target.now_ns).into()));
        let waste = waste.fold(0, i128::saturating_add);
        let (amount, now_ns, from) = (target.amount, target.now_ns, self.parent);
        self.found.sets.push(AppliedIncrements {
            amount,
            now_ns,
            pending,
            indeterminate_amount,
            parent: from,
            added,
            waste,
        });
    }
}

/// The counter value that a search step tries to reach, and the time at which it is assumed to be
/// reached.
struct CounterTarget<'a> {
    amount: i128,
    indeterminate_max: i128,
    reached_ns: i64,
    /// The earliest time at which the counter can have reached `amount`.
    first_ns: i64,
    /// The search's time after this step: the later of `reached_ns` and the invocation of the last
    /// read that returned `amount`.
    now_ns: i64,
    /// The set of add operations that is being extended.
    set: &'a AppliedIncrements,
    /// Number of adds that this step has no choice but to include, because they returned before
    /// `now_ns`.
    n_forced: usize,
}
