//! Performs one step of the counter search: extends an add set of one sum to the sets of the next.

use super::reach::Reach;
use super::{Add, Set, Sets, Sums};
use crate::history::interval::NEVER;

/// A sliding window over the adds that may still join a set.
pub(super) struct Near {
    required: Vec<u32>,
    optional: Vec<u32>,
    next: usize,
}

impl Near {
    /// Starts the window at `since_ns`, skipping the leading required adds that returned earlier.
    pub(super) fn since(sums: &Sums<'_>, since_ns: i64) -> Near {
        let next = sums.adds.partition_point(|add| add.latest_ns < since_ns);
        let optional = sums.optional.iter().copied().take_while(|&add| (add as usize) < next);
        Near { required: Vec::new(), optional: optional.collect(), next }
    }

    /// Admits the adds invoked by `until_ns`, and drops those that returned before `since_ns`.
    pub(super) fn advance(&mut self, adds: &[Add], since_ns: i64, until_ns: i64) {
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
pub(super) struct Step<'a> {
    pub(super) sums: &'a Sums<'a>,
    /// Whether every possible extension is required.
    pub(super) is_exact: bool,
    pub(super) until_ns: i64,
    pub(super) from: u32,
    pub(super) found: &'a mut Sets,
    /// Beam width: the number of sets kept.
    pub(super) width: usize,
    /// Number of combinations that may still be tried.
    pub(super) left: usize,
    /// Number of adds examined, for work accounting.
    pub(super) looked_at: usize,
}

impl Step<'_> {
    fn add(&self, add: u32) -> &Add {
        &self.sums.adds[add as usize]
    }

    /// Extends `set` to the sum at `index`. Indeterminate adds accumulate over time, so they are
    /// used only as a last resort, unless the search must be exact.
    pub(super) fn grow_all(&mut self, place: usize, set: &Set, near: &Near) {
        let is_free = |add: &u32| {
            self.add(*add).returned_ns >= set.now_ns && set.open.binary_search(add).is_err()
        };
        let mut free: Vec<u32> = near.required.iter().copied().filter(is_free).collect();
        if !self.is_exact {
            let found = self.found.sets.len();
            self.grow(place, set, &free);
            if self.found.sets.len() > found {
                self.found.are_all &= near.optional.is_empty();
                return;
            }
        }
        if self.is_exact || !near.optional.is_empty() {
            let is_free = |add: &u32| set.open.binary_search(add).is_err();
            free.extend(near.optional.iter().copied().filter(is_free));
            free.sort_unstable();
            self.grow(place, set, &free);
        }
    }

    /// Tries each time at which the adds in `free` could have completed the sum at `index`.
    fn grow(&mut self, place: usize, set: &Set, free: &[u32]) {
        let sum = &self.sums.sums[place];
        let missing = sum.seen - set.amount;
        self.looked_at += free.len();
        // Every read of this sum returns it, so it includes each add that returned before the last
        // read began.
        let returned = |&&add: &&u32| self.add(add).returned_ns < sum.invoked_ns;
        let invoked_ns = free.iter().filter(returned).map(|&add| self.add(add).invoked_ns);
        let first_ns = invoked_ns.fold(set.now_ns, i64::max);
        let mut full_ns = first_ns;
        let (mut begun, mut possible) = (0, 0);
        while full_ns <= self.until_ns {
            while let Some(&add) =
                free.get(begun).filter(|&&add| self.add(add).invoked_ns <= full_ns)
            {
                possible += self.add(add).amount;
                begun += 1;
            }
            if possible >= missing {
                self.looked_at += begun;
                let now_ns = full_ns.max(sum.invoked_ns);
                let is_certain = |add: &&u32| self.add(**add).returned_ns < now_ns;
                let certain: Vec<u32> = free[..begun].iter().filter(is_certain).copied().collect();
                let amounts = certain.iter().map(|&add| self.add(add).amount);
                let left = missing - amounts.sum::<i128>();
                if left < 0 {
                    return;
                }
                let amount = sum.seen;
                let moment =
                    Moment { amount, full_ns, first_ns, now_ns, set, certain: certain.len() };
                self.choose(&moment, &free[..begun], certain, left);
            }
            let Some(&next) = free.get(begun) else { return };
            full_ns = self.add(next).invoked_ns;
        }
    }

    /// Tries every subset of the pending adds that sums to `remaining`. Among equal amounts, the
    /// first to return is always taken first.
    fn choose(&mut self, moment: &Moment<'_>, free: &[u32], certain: Vec<u32>, left: i128) {
        let mut open: Vec<u32> = free
            .iter()
            .copied()
            .filter(|&add| self.add(add).returned_ns >= moment.now_ns)
            .filter(|&add| self.add(add).amount <= left)
            .collect();
        open.sort_by_key(|&add| {
            let Add { amount, returned_ns, .. } = *self.add(add);
            (std::cmp::Reverse(amount), returned_ns, add)
        });
        if !self.is_exact && self.choose_soonest(moment, &open, &certain, left) {
            return;
        }
        // Suffix sums of the amounts, for pruning.
        let mut rests = vec![0; open.len() + 1];
        for place in (0..open.len()).rev() {
            rests[place] = rests[place + 1] + self.add(open[place]).amount;
        }
        let mut chosen = certain;
        self.fill(moment, (&open, &rests), 0, left, &mut chosen);
    }

    /// Like `choose_adds`, but prefers the adds that return soonest, and takes indeterminate ones
    /// last because they can wait. Returns false if the amounts are too large for a subset-sum
    /// table.
    fn choose_soonest(
        &mut self,
        moment: &Moment<'_>,
        open: &[u32],
        certain: &[u32],
        left: i128,
    ) -> bool {
        let mut soonest: Vec<u32> = Vec::with_capacity(open.len());
        // Keep no more equal indeterminate adds than fit into the amount.
        let (mut alike, mut alike_amount) = (0, 0);
        for &add in open {
            let Add { amount, returned_ns, .. } = *self.add(add);
            if returned_ns == NEVER {
                alike = if amount == alike_amount { alike + amount } else { amount };
                alike_amount = amount;
                if alike > left {
                    continue;
                }
            }
            soonest.push(add);
        }
        soonest.sort_by_key(|&add| self.add(add).returned_ns);
        let amounts: Vec<i128> = soonest.iter().map(|&add| self.add(add).amount).collect();
        let Some(reach) = Reach::of(&amounts, left) else { return false };
        self.looked_at += reach.size() / 16;
        if reach.allows(0, left) {
            let (mut ways, mut chosen) = (self.width, certain.to_vec());
            self.fill_soonest(moment, (&soonest, &reach), 0, left, &mut chosen, &mut ways);
        }
        true
    }

    fn fill_soonest(
        &mut self,
        moment: &Moment<'_>,
        (open, reach): (&[u32], &Reach),
        from: usize,
        left: i128,
        chosen: &mut Vec<u32>,
        ways: &mut usize,
    ) {
        if left == 0 {
            *ways = ways.saturating_sub(1);
            return self.found(moment, chosen);
        }
        if *ways == 0 || chosen.len() >= moment.certain + CHOSEN_MAX {
            self.found.are_all = false;
            return;
        }
        self.looked_at += 1;
        for place in from..open.len() {
            if *ways == 0 {
                self.found.are_all = false;
                return;
            }
            let rest = left - self.add(open[place]).amount;
            if reach.allows(place + 1, rest) {
                chosen.push(open[place]);
                self.fill_soonest(moment, (open, reach), place + 1, rest, chosen, ways);
                chosen.pop();
            }
            if !reach.allows(place + 1, left) {
                return;
            }
        }
    }

    fn fill(
        &mut self,
        moment: &Moment<'_>,
        (open, rests): (&[u32], &[i128]),
        from: usize,
        left: i128,
        chosen: &mut Vec<u32>,
    ) {
        if left == 0 {
            return self.found(moment, chosen);
        }
        if self.left == 0 || chosen.len() >= moment.certain + CHOSEN_MAX {
            self.found.are_all = false;
            return;
        }
        self.left -= 1;
        let mut place = from;
        while place < open.len() && rests[place] >= left {
            let amount = self.add(open[place]).amount;
            if amount <= left {
                chosen.push(open[place]);
                self.fill(moment, (open, rests), place + 1, left - amount, chosen);
                chosen.pop();
            }
            // Skipping this add means skipping all others with the same amount.
            place +=
                open[place..].iter().take_while(|&&add| self.add(add).amount == amount).count();
        }
    }

    fn found(&mut self, moment: &Moment<'_>, chosen: &[u32]) {
        let invoked_ns = chosen.iter().map(|&add| self.add(add).invoked_ns).max();
        // This set was already found for an earlier completion time.
        if invoked_ns.unwrap_or(i64::MIN).max(moment.first_ns) < moment.full_ns {
            return;
        }
        let mut added = chosen.to_vec();
        added.sort_unstable();
        let all = moment.set.open.iter().chain(&added).copied();
        let mut open: Vec<u32> =
            all.filter(|&add| self.add(add).returned_ns >= moment.now_ns).collect();
        open.sort_unstable();
        let waste = open.iter().map(|&add| {
            let Add { amount, returned_ns, .. } = *self.add(add);
            amount * i128::from(returned_ns.min(self.sums.end_ns + 1) - moment.now_ns)
        });
        let waste = waste.fold(0, i128::saturating_add);
        let (amount, now_ns, from) = (moment.amount, moment.now_ns, self.from);
        self.found.sets.push(Set { amount, now_ns, open, from, added, waste });
    }
}

/// A sum to reach, and the time at which its adds are assumed complete.
struct Moment<'a> {
    amount: i128,
    full_ns: i64,
    /// The earliest possible value of `full_ns`.
    first_ns: i64,
    /// The later of `full_ns` and the last invocation of the sum's reads.
    now_ns: i64,
    /// The set being extended.
    set: &'a Set,
    /// Number of new adds that are forced rather than chosen.
    certain: usize,
}
