//! Performs one step of the counter search: extends an add set of one sum to the sets of the next.

use super::subset_sums::SubsetSums;
use super::{AddSet, AddSetBeam, CounterAdd, CounterSearch};
use crate::history::interval::NEVER;

/// A sliding window over the adds that may still join a set.
pub(super) struct CandidateAdds {
    required: Vec<u32>,
    optional: Vec<u32>,
    next: usize,
}

impl CandidateAdds {
    /// Starts the window at `since_ns`, skipping the leading required adds that returned earlier.
    pub(super) fn starting_at(sums: &CounterSearch<'_>, since_ns: i64) -> CandidateAdds {
        let next = sums.adds.partition_point(|add| add.latest_ns < since_ns);
        let optional = sums.optional.iter().copied().take_while(|&add| (add as usize) < next);
        CandidateAdds { required: Vec::new(), optional: optional.collect(), next }
    }

    /// Admits the adds invoked by `until_ns`, and drops those that returned before `since_ns`.
    pub(super) fn advance(&mut self, adds: &[CounterAdd], since_ns: i64, until_ns: i64) {
        self.required.retain(|&add| adds[add as usize].returned_ns >= since_ns);
        while let Some(add) = adds.get(self.next).filter(|add| add.invoked_ns <= until_ns) {
            match add.returned_ns {
                NEVER => self.optional.push(self.next as u32),
                returned_ns if returned_ns >= since_ns => self.required.push(self.next as u32),
                _ => {}
            }
            self.next += 1;
        }
    }
}

/// Maximum number of adds chosen for one set, which bounds the recursion depth.
const CHOSEN_MAX: usize = 1_000;

/// State for extending one add set to the next sum.
pub(super) struct SetExtension<'a> {
    pub(super) sums: &'a CounterSearch<'a>,
    /// Whether every possible extension is required.
    pub(super) is_exact: bool,
    pub(super) until_ns: i64,
    pub(super) parent: u32,
    pub(super) found: &'a mut AddSetBeam,
    /// Beam width: the number of sets kept.
    pub(super) width: usize,
    /// Number of combinations that may still be tried.
    pub(super) combinations_left: usize,
    /// Number of adds examined, for work accounting.
    pub(super) n_examined: usize,
}

impl SetExtension<'_> {
    fn add_at(&self, add: u32) -> &CounterAdd {
        &self.sums.adds[add as usize]
    }

    /// Extends `set` to the sum at `index`. Indeterminate adds accumulate over time, so they are
    /// used only as a last resort, unless the search must be exact.
    pub(super) fn extend_set(&mut self, index: usize, set: &AddSet, candidates: &CandidateAdds) {
        let is_free = |add: &u32| {
            self.add_at(*add).returned_ns >= set.now_ns && set.pending.binary_search(add).is_err()
        };
        let mut free: Vec<u32> = candidates.required.iter().copied().filter(is_free).collect();
        if !self.is_exact {
            let found = self.found.sets.len();
            self.extend_with(index, set, &free);
            if self.found.sets.len() > found {
                self.found.is_exhaustive &= candidates.optional.is_empty();
                return;
            }
        }
        if self.is_exact || !candidates.optional.is_empty() {
            let is_free = |add: &u32| set.pending.binary_search(add).is_err();
            free.extend(candidates.optional.iter().copied().filter(is_free));
            free.sort_unstable();
            self.extend_with(index, set, &free);
        }
    }

    /// Tries each time at which the adds in `free` could have completed the sum at `index`.
    fn extend_with(&mut self, index: usize, set: &AddSet, free: &[u32]) {
        let sum = &self.sums.sums[index];
        let missing = sum.value - set.amount;
        self.n_examined += free.len();
        // Every read of this sum returns it, so it includes each add that returned before the last
        // read began.
        let returned = |&&add: &&u32| self.add_at(add).returned_ns < sum.invoked_ns;
        let invoked_ns = free.iter().filter(returned).map(|&add| self.add_at(add).invoked_ns);
        let first_ns = invoked_ns.fold(set.now_ns, i64::max);
        let mut full_ns = first_ns;
        let (mut begun, mut possible) = (0, 0);
        while full_ns <= self.until_ns {
            while let Some(&add) =
                free.get(begun).filter(|&&add| self.add_at(add).invoked_ns <= full_ns)
            {
                possible += self.add_at(add).amount;
                begun += 1;
            }
            if possible >= missing {
                self.n_examined += begun;
                let now_ns = full_ns.max(sum.invoked_ns);
                let is_certain = |add: &&u32| self.add_at(**add).returned_ns < now_ns;
                let certain: Vec<u32> = free[..begun].iter().filter(is_certain).copied().collect();
                let amounts = certain.iter().map(|&add| self.add_at(add).amount);
                let remaining = missing - amounts.sum::<i128>();
                if remaining < 0 {
                    return;
                }
                let amount = sum.value;
                let target =
                    SumTarget { amount, full_ns, first_ns, now_ns, set, n_forced: certain.len() };
                self.choose_adds(&target, &free[..begun], certain, remaining);
            }
            let Some(&next) = free.get(begun) else { return };
            full_ns = self.add_at(next).invoked_ns;
        }
    }

    /// Tries every subset of the pending adds that sums to `remaining`. Among equal amounts, the
    /// first to return is always taken first.
    fn choose_adds(
        &mut self,
        target: &SumTarget<'_>,
        free: &[u32],
        certain: Vec<u32>,
        remaining: i128,
    ) {
        let mut pending: Vec<u32> = free
            .iter()
            .copied()
            .filter(|&add| self.add_at(add).returned_ns >= target.now_ns)
            .filter(|&add| self.add_at(add).amount <= remaining)
            .collect();
        pending.sort_by_key(|&add| {
            let CounterAdd { amount, returned_ns, .. } = *self.add_at(add);
            (std::cmp::Reverse(amount), returned_ns, add)
        });
        if !self.is_exact && self.choose_adds_by_deadline(target, &pending, &certain, remaining) {
            return;
        }
        // Suffix sums of the amounts, for pruning.
        let mut suffix_sums = vec![0; pending.len() + 1];
        for index in (0..pending.len()).rev() {
            suffix_sums[index] = suffix_sums[index + 1] + self.add_at(pending[index]).amount;
        }
        let mut chosen = certain;
        self.enumerate_subsets(target, (&pending, &suffix_sums), 0, remaining, &mut chosen);
    }

    /// Like `choose_adds`, but prefers the adds that return soonest, and takes indeterminate ones
    /// last because they can wait. Returns false if the amounts are too large for a subset-sum
    /// table.
    fn choose_adds_by_deadline(
        &mut self,
        target: &SumTarget<'_>,
        pending: &[u32],
        certain: &[u32],
        remaining: i128,
    ) -> bool {
        let mut soonest: Vec<u32> = Vec::with_capacity(pending.len());
        // Keep no more equal indeterminate adds than fit into the amount.
        let (mut alike, mut alike_amount) = (0, 0);
        for &add in pending {
            let CounterAdd { amount, returned_ns, .. } = *self.add_at(add);
            if returned_ns == NEVER {
                alike = if amount == alike_amount { alike + amount } else { amount };
                alike_amount = amount;
                if alike > remaining {
                    continue;
                }
            }
            soonest.push(add);
        }
        soonest.sort_by_key(|&add| self.add_at(add).returned_ns);
        let amounts: Vec<i128> = soonest.iter().map(|&add| self.add_at(add).amount).collect();
        let Some(subset_sums) = SubsetSums::new(&amounts, remaining) else { return false };
        self.n_examined += subset_sums.size() / 16;
        if subset_sums.is_reachable(0, remaining) {
            let (mut solutions_left, mut chosen) = (self.width, certain.to_vec());
            self.enumerate_by_deadline(
                target,
                (&soonest, &subset_sums),
                0,
                remaining,
                &mut chosen,
                &mut solutions_left,
            );
        }
        true
    }

    fn enumerate_by_deadline(
        &mut self,
        target: &SumTarget<'_>,
        (pending, subset_sums): (&[u32], &SubsetSums),
        from: usize,
        remaining: i128,
        chosen: &mut Vec<u32>,
        solutions_left: &mut usize,
    ) {
        if remaining == 0 {
            *solutions_left = solutions_left.saturating_sub(1);
            return self.record_set(target, chosen);
        }
        if *solutions_left == 0 || chosen.len() >= target.n_forced + CHOSEN_MAX {
            self.found.is_exhaustive = false;
            return;
        }
        self.n_examined += 1;
        for index in from..pending.len() {
            if *solutions_left == 0 {
                self.found.is_exhaustive = false;
                return;
            }
            let rest = remaining - self.add_at(pending[index]).amount;
            if subset_sums.is_reachable(index + 1, rest) {
                chosen.push(pending[index]);
                self.enumerate_by_deadline(
                    target,
                    (pending, subset_sums),
                    index + 1,
                    rest,
                    chosen,
                    solutions_left,
                );
                chosen.pop();
            }
            if !subset_sums.is_reachable(index + 1, remaining) {
                return;
            }
        }
    }

    fn enumerate_subsets(
        &mut self,
        target: &SumTarget<'_>,
        (pending, suffix_sums): (&[u32], &[i128]),
        from: usize,
        remaining: i128,
        chosen: &mut Vec<u32>,
    ) {
        if remaining == 0 {
            return self.record_set(target, chosen);
        }
        if self.combinations_left == 0 || chosen.len() >= target.n_forced + CHOSEN_MAX {
            self.found.is_exhaustive = false;
            return;
        }
        self.combinations_left -= 1;
        let mut index = from;
        while index < pending.len() && suffix_sums[index] >= remaining {
            let amount = self.add_at(pending[index]).amount;
            if amount <= remaining {
                chosen.push(pending[index]);
                self.enumerate_subsets(
                    target,
                    (pending, suffix_sums),
                    index + 1,
                    remaining - amount,
                    chosen,
                );
                chosen.pop();
            }
            // Skipping this add means skipping all others with the same amount.
            index += pending[index..]
                .iter()
                .take_while(|&&add| self.add_at(add).amount == amount)
                .count();
        }
    }

    fn record_set(&mut self, target: &SumTarget<'_>, chosen: &[u32]) {
        let invoked_ns = chosen.iter().map(|&add| self.add_at(add).invoked_ns).max();
        // This set was already found for an earlier completion time.
        if invoked_ns.unwrap_or(i64::MIN).max(target.first_ns) < target.full_ns {
            return;
        }
        let mut added = chosen.to_vec();
        added.sort_unstable();
        let all = target.set.pending.iter().chain(&added).copied();
        let mut pending: Vec<u32> =
            all.filter(|&add| self.add_at(add).returned_ns >= target.now_ns).collect();
        pending.sort_unstable();
        let waste = pending.iter().map(|&add| {
            let CounterAdd { amount, returned_ns, .. } = *self.add_at(add);
            amount * i128::from(returned_ns.min(self.sums.end_ns + 1) - target.now_ns)
        });
        let waste = waste.fold(0, i128::saturating_add);
        let (amount, now_ns, from) = (target.amount, target.now_ns, self.parent);
        self.found.sets.push(AddSet { amount, now_ns, pending, parent: from, added, waste });
    }
}

/// A sum to reach, and the time at which its adds are assumed complete.
struct SumTarget<'a> {
    amount: i128,
    full_ns: i64,
    /// The earliest possible value of `full_ns`.
    first_ns: i64,
    /// The later of `full_ns` and the last invocation of the sum's reads.
    now_ns: i64,
    /// The set being extended.
    set: &'a AddSet,
    /// Number of new adds that are forced rather than chosen.
    n_forced: usize,
}
