//! Counters that only grow, with additions of any sizes: from each sum that was read to the next.
//!
//! Nothing is ever taken away, so the reads stand in the order of what they saw, and between two of
//! them the additions make up the difference exactly. A way through a history is, for each sum, the
//! set of the additions that it consists of. Whatever returned before the latest invocation of that
//! set is in it, so only the few that are open at that moment can be chosen, and their amounts must
//! fit.
//!
//! Of each sum's sets a few are kept, those first whose remaining additions have the most time left.
//! If none leads on, more are kept from some sums before on. An answer is exact both ways: an order
//! is replayed, and a history is refuted only where every set of an earlier sum, reachable or not,
//! was followed to its end. What would take too long is left to the search.

use std::collections::BTreeSet;

use super::fast::Fast;
use super::problem::Problem;
use crate::history::interval::NEVER;
use crate::linearizability::budget::{Ended, Meter};
use crate::model::CounterOp;

mod reach;
mod step;

use self::step::{Near, Step};

/// How many sets of a sum are kept at first, and at most.
const WIDTH_MIN: usize = 4;
const WIDTH_MAX: usize = 1 << 14;

/// How much wider, and from how many times as many sums before, it is tried again.
const WIDER: usize = 4;

/// Combinations of amounts that are tried for one set, for each that may be kept.
const TRIES: usize = 64;

/// How much work it may take, in configurations: the search may be faster where this is slow.
const WORK_MIN: u64 = 100_000;
const WORK_PER_ITEM: u64 = 64;

struct Add {
    item: u32,
    amount: i128,
    invoked_ns: i64,
    returned_ns: i64,
    /// The last return up to this one, of those that must happen.
    latest_ns: i64,
}

/// Reads that saw the same.
struct Sum {
    seen: i128,
    reads: Vec<u32>,
    /// The latest invocation among them.
    invoked_ns: i64,
    /// The first return among them.
    returned_ns: i64,
    /// The first return among them and all that saw more, and whose it is.
    until_ns: i64,
    until: usize,
}

/// The additions that a sum may consist of.
struct Set {
    /// What it adds up to.
    amount: i128,
    /// The latest invocation in it and among the reads so far. All that returned before it is in
    /// the set.
    now_ns: i64,
    /// What else is in it, in the order of the additions.
    open: Vec<u32>,
    /// The set of the sum before that it grew from.
    from: u32,
    /// What it has more than that one.
    added: Vec<u32>,
    /// How much time is wasted on what could have waited.
    waste: i128,
}

/// The sets of one sum.
struct Sets {
    sets: Vec<Set>,
    /// Whether there are no others.
    are_all: bool,
}

pub(super) struct Sums<'a> {
    problem: &'a Problem<CounterOp>,
    /// In the order of their invocations, as all items are.
    adds: Vec<Add>,
    /// Those that need not happen.
    optional: Vec<u32>,
    /// Each return with what had returned by then.
    returned: Vec<(i64, i128)>,
    /// Those that change nothing.
    idle: Vec<u32>,
    sums: Vec<Sum>,
    /// The last moment that matters.
    end_ns: i64,
}

/// An order or a refutation; [`Fast::Open`] if neither is found soon, or if something was taken away.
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
        // The furthest sum that none was found for, and how often it was tried.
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

    /// The last sum from `first` on of which no set at all leads to the one at `last`.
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

    /// Whether no set at all of the sum at `first` leads to the one at `last`.
    fn is_refuted(
        &self,
        first: usize,
        last: usize,
        width: usize,
        meter: &Meter<'_>,
    ) -> Result<bool, Ended> {
        // What had returned by this moment is in the first sum, and anything else may be.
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

    /// The sets of the sum at `place` that grow from those of an earlier one.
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

    /// The reads of these sums, and all additions that have to do with them.
    fn refuted(&self, first: usize, last: usize) -> Fast {
        let sums: BTreeSet<usize> =
            (first..=last).flat_map(|place| [place, self.sums[place].until]).collect();
        let reads: Vec<u32> =
            sums.into_iter().flat_map(|place| self.sums[place].reads.iter().copied()).collect();
        let returned_ns = |&read: &u32| self.problem.items[read as usize].returned_ns;
        let until_ns = reads.iter().map(returned_ns).max().unwrap_or_default();
        let begun = self.problem.items.partition_point(|item| item.invoked_ns <= until_ns) as u32;
        // Those that change nothing are there too: who verifies it need not know that.
        let adds = (0..begun).filter(|&item| matches!(self.problem.op(item), CounterOp::Add(_)));
        let mut items: Vec<u32> = adds.chain(reads).collect();
        items.sort_unstable();
        Fast::Refuted { items, values: Vec::new() }
    }

    /// The operations in the order in which the sums and their sets have them.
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

/// What had returned by each moment.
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

/// The sums that were read, the smallest first.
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

/// An order that grows.
struct Order<'a> {
    sums: &'a Sums<'a>,
    order: Vec<u32>,
    /// The latest invocation in it.
    now_ns: i64,
    /// How many of the additions that change nothing are in it.
    idle: usize,
}

impl Order<'_> {
    /// What changes nothing stands before the first that was invoked later.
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
    /// The one set of all that had returned before a moment.
    fn beginning(now_ns: i64, amount: i128) -> Sets {
        let (open, added) = (Vec::new(), Vec::new());
        Sets { sets: vec![Set { amount, now_ns, open, from: 0, added, waste: 0 }], are_all: true }
    }

    fn bytes(&self) -> usize {
        let lists = self.sets.iter().map(|set| 4 * (set.open.len() + set.added.len()));
        self.sets.len() * size_of::<Set>() + lists.sum::<usize>()
    }

    /// What returned before this moment is in all of them.
    fn since_ns(&self) -> i64 {
        self.sets.iter().map(|set| set.now_ns).min().unwrap_or(i64::MIN)
    }

    /// Keeps so many different ones.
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
