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

use super::fast::FastResult;
use super::problem::SearchProblem;
use crate::history::interval::NEVER;
use crate::linearizability::budget::{BudgetMeter, SearchCutoff};
use crate::model::CounterOp;

mod step;
mod subset_sums;

use self::step::{CandidateAdds, SetExtension};

/// Initial and maximum beam width: the number of add sets kept per sum.
const WIDTH_MIN: usize = 4;
const WIDTH_MAX: usize = 1 << 14;

/// Factor by which each retry widens the beam and backs up further.
const RETRY_FACTOR: usize = 4;

/// Combinations of amounts tried when extending one set, per unit of beam width.
const COMBINATIONS_PER_WIDTH: usize = 64;

/// Fixed part of the work limit, in configurations. The general search may be faster on slow cases.
const WORK_MIN: u64 = 100_000;
const WORK_PER_ITEM: u64 = 64;

struct CounterAdd {
    item: u32,
    amount: i128,
    invoked_ns: i64,
    returned_ns: i64,
    /// The latest return among the required adds up to and including this one.
    latest_ns: i64,
}

/// A counter value and the reads that returned it.
struct ObservedSum {
    value: i128,
    reads: Vec<u32>,
    /// The latest invocation among `reads`.
    invoked_ns: i64,
    /// The earliest return among `reads`.
    returned_ns: i64,
    /// The earliest return among the reads of this or any larger sum. `deadline_sum` is that sum's
    /// index.
    deadline_ns: i64,
    deadline_sum: usize,
}

/// One candidate set of adds that makes up an observed sum.
struct AddSet {
    /// Total of the adds in the set.
    amount: i128,
    /// The latest invocation in the set or among the reads so far. Every add that returned earlier
    /// is in the set.
    now_ns: i64,
    /// The other members, which had not returned by `now_ns`, sorted by index.
    pending: Vec<u32>,
    /// Index of the previous sum's set that this one extends.
    parent: u32,
    /// The adds that this set has beyond its parent.
    added: Vec<u32>,
    /// Heuristic cost of using adds that could have waited: amount times remaining time, summed.
    waste: i128,
}

/// The candidate add sets kept for one sum.
struct AddSetBeam {
    sets: Vec<AddSet>,
    /// Whether `sets` holds every possible set, with none pruned.
    is_exhaustive: bool,
}

pub(super) struct CounterSearch<'a> {
    problem: &'a SearchProblem<CounterOp>,
    /// The positive adds, in invocation order.
    adds: Vec<CounterAdd>,
    /// Indices into `adds` of the indeterminate ones.
    optional: Vec<u32>,
    /// Return times of the required adds, each with the total returned by then.
    returned: Vec<(i64, i128)>,
    /// Items of the required adds of zero.
    zero_adds: Vec<u32>,
    sums: Vec<ObservedSum>,
    /// The last finite return time in the problem.
    end_ns: i64,
}

/// Returns a linearization or a refutation, or [`FastResult::Unknown`] if the work limit is reached
/// or an add is negative.
pub(super) fn check_sums(
    problem: &SearchProblem<CounterOp>,
    meter: &BudgetMeter<'_>,
) -> FastResult {
    if problem.ops.iter().any(|op| matches!(*op, CounterOp::Add(amount) if amount < 0)) {
        return FastResult::Unknown;
    }
    let work = WORK_MIN + WORK_PER_ITEM * problem.items.len() as u64;
    let work = work.min(meter.remaining() / 4);
    meter
        .run_limited(work, |meter| CounterSearch::new(problem).run(meter))
        .unwrap_or(FastResult::Unknown)
}

impl<'a> CounterSearch<'a> {
    fn new(problem: &'a SearchProblem<CounterOp>) -> CounterSearch<'a> {
        let (mut adds, mut zero_adds, mut reads) = (Vec::new(), Vec::new(), Vec::new());
        let mut latest_ns = i64::MIN;
        for (item, entry) in (0..).zip(&problem.items) {
            let (invoked_ns, returned_ns) = (entry.invoked_ns, entry.returned_ns);
            match *problem.op(item) {
                CounterOp::Read(seen) if entry.is_required() => reads.push((seen, item)),
                CounterOp::Read(_) => {}
                CounterOp::Add(0) if entry.is_required() => zero_adds.push(item),
                CounterOp::Add(0) => {}
                CounterOp::Add(amount) => {
                    if entry.is_required() {
                        latest_ns = latest_ns.max(returned_ns);
                    }
                    let amount = amount.into();
                    adds.push(CounterAdd { item, amount, invoked_ns, returned_ns, latest_ns });
                }
            }
        }
        let finite = problem.items.iter().map(|item| item.returned_ns).filter(|&ns| ns != NEVER);
        CounterSearch {
            problem,
            optional: (0..)
                .zip(&adds)
                .filter(|(_, add)| add.returned_ns == NEVER)
                .map(|(index, _)| index)
                .collect(),
            returned: returned_totals(&adds),
            adds,
            zero_adds,
            sums: group_reads_by_sum(problem, reads),
            end_ns: finite.max().unwrap_or_default(),
        }
    }

    fn run(&self, meter: &BudgetMeter<'_>) -> Result<FastResult, SearchCutoff> {
        let mut path = vec![AddSetBeam::initial(i64::MIN, 0)];
        let mut candidates = CandidateAdds::starting_at(self, i64::MIN);
        // The furthest sum for which no set was found, and the number of attempts at it.
        let (mut obstacle, mut tries) = (0, 0);
        let mut bytes_held = 0;
        while path.len() <= self.sums.len() {
            let index = path.len() - 1;
            let tried = if index <= obstacle { tries } else { 0 };
            let wanted = (beam_width(tried), tried > 1);
            let sets = self.extend_beam(index, &path[index], wanted, &mut candidates, meter)?;
            if !sets.sets.is_empty() {
                bytes_held += sets.bytes();
                meter.check_memory(bytes_held)?;
                path.push(sets);
                continue;
            }
            (obstacle, tries) = if index > obstacle { (index, 1) } else { (obstacle, tries + 1) };
            let first = index.saturating_sub(RETRY_FACTOR.saturating_pow(tries));
            if let Some(first) = self.find_refuted_start(first, index, beam_width(tries), meter)? {
                return Ok(self.refutation(first, index));
            }
            if sets.is_exhaustive {
                return Ok(self.refutation(0, index));
            }
            if beam_width(tries) >= WIDTH_MAX {
                return Ok(FastResult::Unknown);
            }
            bytes_held -= path.drain(first + 1..).map(|sets| sets.bytes()).sum::<usize>();
            candidates = CandidateAdds::starting_at(self, path[first].since_ns());
        }
        Ok(FastResult::Order(self.linearization(&path)))
    }

    /// Returns a sum from `first` on, searching backwards from `last`, none of whose possible sets
    /// leads to `last`.
    fn find_refuted_start(
        &self,
        first: usize,
        last: usize,
        width: usize,
        meter: &BudgetMeter<'_>,
    ) -> Result<Option<usize>, SearchCutoff> {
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
        meter: &BudgetMeter<'_>,
    ) -> Result<bool, SearchCutoff> {
        // Adds that returned before this time are in the first sum; any other add may be.
        let since_ns = self.sums[first].invoked_ns.min(self.sums[first].deadline_ns);
        let returned = self.returned.partition_point(|&(at_ns, _)| at_ns < since_ns);
        let amount = returned.checked_sub(1).map_or(0, |last| self.returned[last].1);
        let mut sets = AddSetBeam::initial(since_ns, amount);
        let mut candidates = CandidateAdds::starting_at(self, since_ns);
        for index in first..=last {
            sets = self.extend_beam(index, &sets, (width, true), &mut candidates, meter)?;
            if !sets.is_exhaustive || sets.sets.is_empty() {
                break;
            }
        }
        Ok(sets.is_exhaustive && sets.sets.is_empty())
    }

    /// Extends the sets in `before` to the sets of the sum at `index`.
    fn extend_beam(
        &self,
        index: usize,
        before: &AddSetBeam,
        (width, is_exact): (usize, bool),
        candidates: &mut CandidateAdds,
        meter: &BudgetMeter<'_>,
    ) -> Result<AddSetBeam, SearchCutoff> {
        let until_ns = self.sums[index].deadline_ns;
        candidates.advance(
            &self.adds,
            before.since_ns(),
            until_ns.max(self.sums[index].invoked_ns),
        );
        let mut found = AddSetBeam { sets: Vec::new(), is_exhaustive: before.is_exhaustive };
        for (from, set) in (0..).zip(&before.sets) {
            let left = COMBINATIONS_PER_WIDTH * width;
            let found = &mut found;
            let mut step = SetExtension {
                sums: self,
                is_exact,
                until_ns,
                parent: from,
                found,
                width,
                combinations_left: left,
                n_examined: 0,
            };
            step.extend_set(index, set, candidates);
            meter.spend((left - step.combinations_left + step.n_examined) as u64)?;
            if found.sets.len() > 4 * width {
                found.prune(width);
            }
        }
        found.prune(width);
        Ok(found)
    }

    /// Builds a refutation from the reads of sums `first` to `last` and every add that could affect
    /// them.
    fn refutation(&self, first: usize, last: usize) -> FastResult {
        let sums: BTreeSet<usize> =
            (first..=last).flat_map(|index| [index, self.sums[index].deadline_sum]).collect();
        let reads: Vec<u32> =
            sums.into_iter().flat_map(|index| self.sums[index].reads.iter().copied()).collect();
        let returned_ns = |&read: &u32| self.problem.items[read as usize].returned_ns;
        let until_ns = reads.iter().map(returned_ns).max().unwrap_or_default();
        let begun = self.problem.items.partition_point(|item| item.invoked_ns <= until_ns) as u32;
        // Include adds of zero, so that the verifier need not know that they have no effect.
        let adds = (0..begun).filter(|&item| matches!(self.problem.op(item), CounterOp::Add(_)));
        let mut items: Vec<u32> = adds.chain(reads).collect();
        items.sort_unstable();
        FastResult::Refuted { items, values: Vec::new() }
    }

    /// Builds the linearization from the chain of sets in `path`.
    fn linearization(&self, path: &[AddSetBeam]) -> Vec<u32> {
        let mut set = 0;
        let mut steps: Vec<&[u32]> = Vec::with_capacity(path.len());
        for sets in path[1..].iter().rev() {
            let current = &sets.sets[set as usize];
            steps.push(&current.added);
            set = current.parent;
        }
        let mut is_placed = vec![false; self.adds.len()];
        let mut order =
            CounterOrderBuilder { sums: self, order: Vec::new(), now_ns: i64::MIN, n_zero_adds: 0 };
        for (added, sum) in steps.into_iter().rev().zip(&self.sums) {
            for &add in added {
                is_placed[add as usize] = true;
                order.push(self.adds[add as usize].item);
            }
            sum.reads.iter().for_each(|&read| order.push(read));
        }
        for (add, _) in self.adds.iter().zip(is_placed).filter(|(_, is_placed)| !is_placed) {
            if add.returned_ns != NEVER {
                order.push(add.item);
            }
        }
        order.order.extend(&self.zero_adds[order.n_zero_adds..]);
        order.order
    }
}

/// Returns the return times of the required adds, each with the running total.
fn returned_totals(adds: &[CounterAdd]) -> Vec<(i64, i128)> {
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
fn group_reads_by_sum(
    problem: &SearchProblem<CounterOp>,
    mut reads: Vec<(i128, u32)>,
) -> Vec<ObservedSum> {
    reads.sort_unstable();
    let mut sums: Vec<ObservedSum> = Vec::new();
    for (value, item) in reads {
        let entry = problem.items[item as usize];
        match sums.last_mut().filter(|last| last.value == value) {
            Some(sum) => {
                sum.reads.push(item);
                sum.invoked_ns = sum.invoked_ns.max(entry.invoked_ns);
                sum.returned_ns = sum.returned_ns.min(entry.returned_ns);
            }
            None => {
                let (invoked_ns, returned_ns) = (entry.invoked_ns, entry.returned_ns);
                sums.push(ObservedSum {
                    value,
                    reads: vec![item],
                    invoked_ns,
                    returned_ns,
                    deadline_ns: NEVER,
                    deadline_sum: 0,
                });
            }
        }
    }
    let mut first = (NEVER, 0);
    for (index, sum) in sums.iter_mut().enumerate().rev() {
        first = first.min((sum.returned_ns, index));
        (sum.deadline_ns, sum.deadline_sum) = first;
    }
    sums
}

fn beam_width(tries: u32) -> usize {
    WIDTH_MIN * RETRY_FACTOR.saturating_pow(tries)
}

/// A counter linearization under construction.
struct CounterOrderBuilder<'a> {
    sums: &'a CounterSearch<'a>,
    order: Vec<u32>,
    /// The latest invocation among the items in `order`.
    now_ns: i64,
    /// Number of zero adds already in `order`.
    n_zero_adds: usize,
}

impl CounterOrderBuilder<'_> {
    /// Appends `item`, preceded by the zero adds that have been invoked by then.
    fn push(&mut self, item: u32) {
        let invoked_ns = |item: u32| self.sums.problem.items[item as usize].invoked_ns;
        self.now_ns = self.now_ns.max(invoked_ns(item));
        let idle = self.sums.zero_adds[self.n_zero_adds..].iter().copied();
        let before = self.order.len();
        self.order.extend(idle.take_while(|&idle| invoked_ns(idle) <= self.now_ns));
        self.n_zero_adds += self.order.len() - before;
        self.order.push(item);
    }
}

impl AddSetBeam {
    /// Returns a beam with a single set: all adds that returned before `now_ns`.
    fn initial(now_ns: i64, amount: i128) -> AddSetBeam {
        let (open, added) = (Vec::new(), Vec::new());
        AddSetBeam {
            sets: vec![AddSet { amount, now_ns, pending: open, parent: 0, added, waste: 0 }],
            is_exhaustive: true,
        }
    }

    fn bytes(&self) -> usize {
        let lists = self.sets.iter().map(|set| 4 * (set.pending.len() + set.added.len()));
        self.sets.len() * size_of::<AddSet>() + lists.sum::<usize>()
    }

    /// Returns a time such that every add that returned earlier is in all the sets.
    fn since_ns(&self) -> i64 {
        self.sets.iter().map(|set| set.now_ns).min().unwrap_or(i64::MIN)
    }

    /// Removes duplicates and keeps the best `width` sets.
    fn prune(&mut self, width: usize) {
        self.sets.sort_unstable_by(|one, other| {
            let order = |set: &AddSet| (set.waste, set.pending.len(), set.now_ns);
            order(one).cmp(&order(other)).then_with(|| one.pending.cmp(&other.pending))
        });
        self.sets.dedup_by(|one, other| one.now_ns == other.now_ns && one.pending == other.pending);
        if self.sets.len() > width {
            self.sets.truncate(width);
            self.is_exhaustive = false;
        }
    }
}
