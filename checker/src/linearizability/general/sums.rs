//! Checks increment-only counters with arbitrary amounts, by a beam search from each sum that was
//! read to the next.
//!
//! The counter never decreases, so reads are ordered by their values, and the adds between two
//! reads make up the difference exactly. A path through the history assigns each sum the set of
//! adds that it contains. Every add that returned before the set's latest invocation is in it, so
//! only the few adds pending at that time are a choice, and their amounts must fit.
//!
//! A few sets are kept per sum, preferring those whose unused adds have the most time left. At a
//! dead end the search backs up a few sums and widens the beam. Both results are exact: an order is
//! replayed, and a history is refuted only after every set of an earlier sum, reachable or not, was
//! explored. Expensive cases are left to the general search.

use std::collections::BTreeSet;

use super::fast::Fast;
use super::problem::Problem;
use crate::history::interval::NEVER;
use crate::linearizability::budget::{Ended, Meter};
use crate::model::CounterOp;

mod reach;
mod step;

use self::step::{Near, Step};

/// Initial and maximum beam width: the number of add sets kept per sum.
const WIDTH_MIN: usize = 4;
const WIDTH_MAX: usize = 1 << 14;

/// Factor by which each retry widens the beam and backs up further.
const WIDER: usize = 4;

/// Combinations of amounts tried when extending one set, per unit of beam width.
const TRIES: usize = 64;

/// Fixed part of the work limit, in configurations. The general search may be faster on slow cases.
const WORK_MIN: u64 = 100_000;
const WORK_PER_ITEM: u64 = 64;

struct Add {
    item: u32,
    amount: i128,
    invoked_ns: i64,
    returned_ns: i64,
    /// The latest return among the required adds up to and including this one.
    latest_ns: i64,
}

/// A counter value and the reads that returned it.
struct Sum {
    seen: i128,
    reads: Vec<u32>,
    /// The latest invocation among `reads`.
    invoked_ns: i64,
    /// The earliest return among `reads`.
    returned_ns: i64,
    /// The earliest return among the reads of this or any larger sum. `deadline_sum` is that sum's
    /// index.
    until_ns: i64,
    until: usize,
}

/// One candidate set of adds that makes up an observed sum.
struct Set {
    /// Total of the adds in the set.
    amount: i128,
    /// The latest invocation in the set or among the reads so far. Every add that returned earlier
    /// is in the set.
    now_ns: i64,
    /// The other members, which had not returned by `now_ns`, sorted by index.
    open: Vec<u32>,
    /// Index of the previous sum's set that this one extends.
    from: u32,
    /// The adds that this set has beyond its parent.
    added: Vec<u32>,
    /// Heuristic cost of using adds that could have waited: amount times remaining time, summed.
    waste: i128,
}

/// The candidate add sets kept for one sum.
struct Sets {
    sets: Vec<Set>,
    /// Whether `sets` holds every possible set, with none pruned.
    are_all: bool,
}

pub(super) struct Sums<'a> {
    problem: &'a Problem<CounterOp>,
    /// The positive adds, in invocation order.
    adds: Vec<Add>,
    /// Indices into `adds` of the indeterminate ones.
    optional: Vec<u32>,
    /// Return times of the required adds, each with the total returned by then.
    returned: Vec<(i64, i128)>,
    /// Items of the required adds of zero.
    idle: Vec<u32>,
    sums: Vec<Sum>,
    /// The last finite return time in the problem.
    end_ns: i64,
}

/// Returns a linearization or a refutation, or [`FastResult::Unknown`] if the work limit is reached
/// or an add is negative.
pub(super) fn decide(problem: &Problem<CounterOp>, meter: &Meter<'_>) -> Fast {
    if problem.ops.iter().any(|op| matches!(*op, CounterOp::Add(amount) if amount < 0)) {
        return Fast::Open;
    }
    let work = WORK_MIN + WORK_PER_ITEM * problem.items.len() as u64;
    let work = work.min(meter.left() / 4);
    meter.lend(work, |meter| Sums::of(problem).decide(meter)).unwrap_or(Fast::Open)
}

impl<'a> Sums<'a> {
    fn of(problem: &'a Problem<CounterOp>) -> Sums<'a> {
        let (mut adds, mut idle, mut reads) = (Vec::new(), Vec::new(), Vec::new());
        let mut latest_ns = i64::MIN;
        for (item, of) in (0..).zip(&problem.items) {
            let (invoked_ns, returned_ns) = (of.invoked_ns, of.returned_ns);
            match *problem.op(item) {
                CounterOp::Read(seen) if of.is_required() => reads.push((seen, item)),
                CounterOp::Read(_) => {}
                CounterOp::Add(0) if of.is_required() => idle.push(item),
                CounterOp::Add(0) => {}
                CounterOp::Add(amount) => {
                    if of.is_required() {
                        latest_ns = latest_ns.max(returned_ns);
                    }
                    let amount = amount.into();
                    adds.push(Add { item, amount, invoked_ns, returned_ns, latest_ns });
                }
            }
        }
        let finite = problem.items.iter().map(|item| item.returned_ns).filter(|&ns| ns != NEVER);
        Sums {
            problem,
            optional: (0..)
                .zip(&adds)
                .filter(|(_, add)| add.returned_ns == NEVER)
                .map(|(place, _)| place)
                .collect(),
            returned: running(&adds),
            adds,
            idle,
            sums: seen(problem, reads),
            end_ns: finite.max().unwrap_or_default(),
        }
    }

    fn decide(&self, meter: &Meter<'_>) -> Result<Fast, Ended> {
        let mut way = vec![Sets::beginning(i64::MIN, 0)];
        let mut near = Near::since(self, i64::MIN);
        // The furthest sum for which no set was found, and the number of attempts at it.
        let (mut obstacle, mut tries) = (0, 0);
        let mut held = 0;
        while way.len() <= self.sums.len() {
            let place = way.len() - 1;
            let tried = if place <= obstacle { tries } else { 0 };
            let wanted = (widened(tried), tried > 1);
            let sets = self.next(place, &way[place], wanted, &mut near, meter)?;
            if !sets.sets.is_empty() {
                held += sets.bytes();
                meter.hold(held)?;
                way.push(sets);
                continue;
            }
            (obstacle, tries) = if place > obstacle { (place, 1) } else { (obstacle, tries + 1) };
            let first = place.saturating_sub(WIDER.saturating_pow(tries));
            if let Some(first) = self.refuted_from(first, place, widened(tries), meter)? {
                return Ok(self.refuted(first, place));
            }
            if sets.are_all {
                return Ok(self.refuted(0, place));
            }
            if widened(tries) >= WIDTH_MAX {
                return Ok(Fast::Open);
            }
            held -= way.drain(first + 1..).map(|sets| sets.bytes()).sum::<usize>();
            near = Near::since(self, way[first].since_ns());
        }
        Ok(Fast::Order(self.order(&way)))
    }

    /// Returns a sum from `first` on, searching backwards from `last`, none of whose possible sets
    /// leads to `last`.
    fn refuted_from(
        &self,
        first: usize,
        last: usize,
        width: usize,
        meter: &Meter<'_>,
    ) -> Result<Option<usize>, Ended> {
        let mut back = 0;
        loop {
            let from = last.saturating_sub(back).max(first);
            if self.is_refuted(from, last, width, meter)? {
                return Ok(Some(from));
            }
            if from == first {
                return Ok(None);
            }
            back = 2 * back + 1;
        }
    }

    /// Returns whether provably no set of the sum at `first` leads to the sum at `last`.
    fn is_refuted(
        &self,
        first: usize,
        last: usize,
        width: usize,
        meter: &Meter<'_>,
    ) -> Result<bool, Ended> {
        // Adds that returned before this time are in the first sum; any other add may be.
        let since_ns = self.sums[first].invoked_ns.min(self.sums[first].until_ns);
        let returned = self.returned.partition_point(|&(at_ns, _)| at_ns < since_ns);
        let amount = returned.checked_sub(1).map_or(0, |last| self.returned[last].1);
        let mut sets = Sets::beginning(since_ns, amount);
        let mut near = Near::since(self, since_ns);
        for place in first..=last {
            sets = self.next(place, &sets, (width, true), &mut near, meter)?;
            if !sets.are_all || sets.sets.is_empty() {
                break;
            }
        }
        Ok(sets.are_all && sets.sets.is_empty())
    }

    /// Extends the sets in `before` to the sets of the sum at `index`.
    fn next(
        &self,
        place: usize,
        before: &Sets,
        (width, is_exact): (usize, bool),
        near: &mut Near,
        meter: &Meter<'_>,
    ) -> Result<Sets, Ended> {
        let until_ns = self.sums[place].until_ns;
        near.advance(&self.adds, before.since_ns(), until_ns.max(self.sums[place].invoked_ns));
        let mut found = Sets { sets: Vec::new(), are_all: before.are_all };
        for (from, set) in (0..).zip(&before.sets) {
            let left = TRIES * width;
            let found = &mut found;
            let mut step =
                Step { sums: self, is_exact, until_ns, from, found, width, left, looked_at: 0 };
            step.grow_all(place, set, near);
            meter.spend((left - step.left + step.looked_at) as u64)?;
            if found.sets.len() > 4 * width {
                found.keep(width);
            }
        }
        found.keep(width);
        Ok(found)
    }

    /// Builds a refutation from the reads of sums `first` to `last` and every add that could affect
    /// them.
    fn refuted(&self, first: usize, last: usize) -> Fast {
        let sums: BTreeSet<usize> =
            (first..=last).flat_map(|place| [place, self.sums[place].until]).collect();
        let reads: Vec<u32> =
            sums.into_iter().flat_map(|place| self.sums[place].reads.iter().copied()).collect();
        let returned_ns = |&read: &u32| self.problem.items[read as usize].returned_ns;
        let until_ns = reads.iter().map(returned_ns).max().unwrap_or_default();
        let begun = self.problem.items.partition_point(|item| item.invoked_ns <= until_ns) as u32;
        // Include adds of zero, so that the verifier need not know that they have no effect.
        let adds = (0..begun).filter(|&item| matches!(self.problem.op(item), CounterOp::Add(_)));
        let mut items: Vec<u32> = adds.chain(reads).collect();
        items.sort_unstable();
        Fast::Refuted { items, values: Vec::new() }
    }

    /// Builds the linearization from the chain of sets in `path`.
    fn order(&self, way: &[Sets]) -> Vec<u32> {
        let mut set = 0;
        let mut steps: Vec<&[u32]> = Vec::with_capacity(way.len());
        for sets in way[1..].iter().rev() {
            let of = &sets.sets[set as usize];
            steps.push(&of.added);
            set = of.from;
        }
        let mut is_placed = vec![false; self.adds.len()];
        let mut order = Order { sums: self, order: Vec::new(), now_ns: i64::MIN, idle: 0 };
        for (added, sum) in steps.into_iter().rev().zip(&self.sums) {
            for &add in added {
                is_placed[add as usize] = true;
                order.place(self.adds[add as usize].item);
            }
            sum.reads.iter().for_each(|&read| order.place(read));
        }
        for (add, _) in self.adds.iter().zip(is_placed).filter(|(_, is_placed)| !is_placed) {
            if add.returned_ns != NEVER {
                order.place(add.item);
            }
        }
        order.order.extend(&self.idle[order.idle..]);
        order.order
    }
}

/// Returns the return times of the required adds, each with the running total.
fn running(adds: &[Add]) -> Vec<(i64, i128)> {
    let required = adds.iter().filter(|add| add.returned_ns != NEVER);
    let mut returned: Vec<(i64, i128)> =
        required.map(|add| (add.returned_ns, add.amount)).collect();
    returned.sort_unstable();
    let mut sum = 0;
    for (_, amount) in &mut returned {
        sum += *amount;
        *amount = sum;
    }
    returned
}

/// Groups `reads` by their value, smallest first.
fn seen(problem: &Problem<CounterOp>, mut reads: Vec<(i128, u32)>) -> Vec<Sum> {
    reads.sort_unstable();
    let mut sums: Vec<Sum> = Vec::new();
    for (seen, item) in reads {
        let of = problem.items[item as usize];
        match sums.last_mut().filter(|last| last.seen == seen) {
            Some(sum) => {
                sum.reads.push(item);
                sum.invoked_ns = sum.invoked_ns.max(of.invoked_ns);
                sum.returned_ns = sum.returned_ns.min(of.returned_ns);
            }
            None => {
                let (invoked_ns, returned_ns) = (of.invoked_ns, of.returned_ns);
                sums.push(Sum {
                    seen,
                    reads: vec![item],
                    invoked_ns,
                    returned_ns,
                    until_ns: NEVER,
                    until: 0,
                });
            }
        }
    }
    let mut first = (NEVER, 0);
    for (place, sum) in sums.iter_mut().enumerate().rev() {
        first = first.min((sum.returned_ns, place));
        (sum.until_ns, sum.until) = first;
    }
    sums
}

fn widened(tries: u32) -> usize {
    WIDTH_MIN * WIDER.saturating_pow(tries)
}

/// A counter linearization under construction.
struct Order<'a> {
    sums: &'a Sums<'a>,
    order: Vec<u32>,
    /// The latest invocation among the items in `order`.
    now_ns: i64,
    /// Number of zero adds already in `order`.
    idle: usize,
}

impl Order<'_> {
    /// Appends `item`, preceded by the zero adds that have been invoked by then.
    fn place(&mut self, item: u32) {
        let invoked_ns = |item: u32| self.sums.problem.items[item as usize].invoked_ns;
        self.now_ns = self.now_ns.max(invoked_ns(item));
        let idle = self.sums.idle[self.idle..].iter().copied();
        let before = self.order.len();
        self.order.extend(idle.take_while(|&idle| invoked_ns(idle) <= self.now_ns));
        self.idle += self.order.len() - before;
        self.order.push(item);
    }
}

impl Sets {
    /// Returns a beam with a single set: all adds that returned before `now_ns`.
    fn beginning(now_ns: i64, amount: i128) -> Sets {
        let (open, added) = (Vec::new(), Vec::new());
        Sets { sets: vec![Set { amount, now_ns, open, from: 0, added, waste: 0 }], are_all: true }
    }

    fn bytes(&self) -> usize {
        let lists = self.sets.iter().map(|set| 4 * (set.open.len() + set.added.len()));
        self.sets.len() * size_of::<Set>() + lists.sum::<usize>()
    }

    /// Returns a time such that every add that returned earlier is in all the sets.
    fn since_ns(&self) -> i64 {
        self.sets.iter().map(|set| set.now_ns).min().unwrap_or(i64::MIN)
    }

    /// Removes duplicates and keeps the best `width` sets.
    fn keep(&mut self, width: usize) {
        self.sets.sort_unstable_by(|one, other| {
            let order = |set: &Set| (set.waste, set.open.len(), set.now_ns);
            order(one).cmp(&order(other)).then_with(|| one.open.cmp(&other.open))
        });
        self.sets.dedup_by(|one, other| one.now_ns == other.now_ns && one.open == other.open);
        if self.sets.len() > width {
            self.sets.truncate(width);
            self.are_all = false;
        }
    }
}
