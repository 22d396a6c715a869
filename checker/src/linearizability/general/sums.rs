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

use std::collections::{BTreeMap, BTreeSet};

use super::fast::FastResult;
use super::problem::SearchProblem;
use crate::history::interval::NEVER;
use crate::linearizability::budget::{BudgetMeter, SearchCutoff};
use crate::model::CounterOp;

mod step;
mod subset_sums;

use self::step::{CandidateAdds, CounterSearchStep};

/// Initial beam width: how many candidate sets of add operations are kept for each counter value
/// read.
const WIDTH_MIN: usize = 1;
const WIDTH_MAX: usize = 1 << 14;

/// Growth factor for retries when the beam search reaches a dead end. Each retry keeps this many
/// times more candidates, and restarts this many times further back.
const RETRY_FACTOR: usize = 4;

/// Most dead ends are passed with this many retries, before any exhaustive search or refutation.
const QUICK_RETRIES: u32 = 2;

/// Limits the search for increments that sum to the next value read. Each candidate in the beam
/// tries at most this many combinations, multiplied by the beam width.
const COMBINATIONS_PER_WIDTH: usize = 64;

/// A sum that needs more indeterminate adds than this, of several amounts, has too many sets to
/// start a refutation from it.
const PROOF_ADDS_MAX: i128 = 32;

/// Number of search steps that the beam search gets even for a tiny history; the limit grows with
/// each operation. The beam search is limited because the depth-first search may be faster on hard
/// cases.
const WORK_MIN: u64 = 100_000;
const WORK_PER_ITEM: u64 = 64;

struct TimedIncrement {
    item: u32,
    amount: i128,
    invoked_ns: i64,
    returned_ns: i64,
    /// Running maximum of `returned_ns`, over this increment and those invoked before it. Only
    /// successful increments count.
    max_returned_ns: i64,
}

/// A counter value and the reads that returned it.
struct ReadsOfCounterValue {
    value: i128,
    reads: Vec<u32>,
    /// The time at which the last of `reads` was invoked.
    invoked_ns: i64,
    /// The time at which the first of `reads` returned.
    returned_ns: i64,
    /// The time by which the counter must have reached `value`: when a read first returned this
    /// value or a larger one.
    deadline_ns: i64,
    /// Index in `CounterSearch::sums` of the value that was read at `deadline_ns`.
    deadline_sum: usize,
    /// The most that indeterminate increments can have added by now: more would make this read or a
    /// later one too small.
    indeterminate_max: i128,
}

/// A guess at which increments had taken effect when a counter value was read.
struct AppliedIncrements {
    /// Sum of the increments in this set.
    amount: i128,
    /// The time that the linearization has reached: the latest invocation among the increments and
    /// reads that it contains. Every increment that returned before then is in this set.
    now_ns: i64,
    /// The increments in this set that were still in flight at `now_ns`, sorted by index. Equal
    /// indeterminate ones are used in order, so only the last of each amount is listed.
    pending: Vec<u32>,
    /// Sum of the indeterminate increments in this set.
    indeterminate_amount: i128,
    /// Index of the set that this one extends, in the beam of the previous counter value.
    parent: u32,
    /// The increments that are in this set but not in the set `parent`.
    added: Vec<u32>,
    /// Heuristic cost of this set; lower is better. It penalises applying increments earlier than
    /// necessary: each one in `pending` costs its amount times the time left until it returns.
    waste: i128,
}

/// The candidates that the beam search keeps for one counter value that was read. Each is a set of
/// increments that sum to that value.
struct CounterSearchBeam {
    sets: Vec<AppliedIncrements>,
    /// Whether `sets` holds every possible set of adds. False if the beam search dropped any.
    is_exhaustive: bool,
}

/// How thoroughly one step searches.
#[derive(Clone, Copy)]
struct SearchEffort {
    /// How many sets of adds are kept.
    width: usize,
    /// Whether to try every combination of adds, as a refutation needs, or only the promising ones.
    is_exhaustive: bool,
    /// Whether to drop the sets that exceed [`ReadsOfCounterValue::indeterminate_max`]. That limit
    /// rests on later reads, which a counterexample does not have.
    looks_ahead: bool,
}

pub(super) struct CounterSearch<'a> {
    problem: &'a SearchProblem<CounterOp>,
    /// The positive adds, in invocation order.
    adds: Vec<TimedIncrement>,
    /// Indices into `adds` of the add operations whose outcome is indeterminate, by amount.
    optional: BTreeMap<i128, Vec<u32>>,
    /// One `(return time, running total)` pair per successful increment, sorted by time. The total
    /// is the sum of the increments that had returned by then.
    running_totals: Vec<(i64, i128)>,
    /// Indices of the successful increments by 0. They do not change the counter, so the search
    /// sets them aside.
    zero_adds: Vec<u32>,
    sums: Vec<ReadsOfCounterValue>,
    /// The latest time at which any operation returned.
    end_ns: i64,
}

/// Returns a linearization or a refutation, or [`FastResult::Unknown`] if the work limit is reached
/// or the counter can fall.
pub(super) fn check_counter_by_beam_search(
    problem: &SearchProblem<CounterOp>,
    meter: &BudgetMeter<'_>,
) -> FastResult {
    if problem.ops.iter().any(|op| matches!(*op, CounterOp::Add(..0) | CounterOp::Set(_))) {
        return FastResult::Unknown;
    }
    let work = WORK_MIN + WORK_PER_ITEM * problem.items.len() as u64;
    let search = CounterSearch::new(problem);
    let attempt = |looks_ahead: bool| {
        let work = work.min(meter.remaining() / 4);
        let result = meter.run_with_sub_budget(work, |meter| search.run(looks_ahead, meter));
        result.unwrap_or(FastResult::Unknown)
    };
    if search.can_look_ahead() {
        let result = attempt(true);
        if !matches!(result, FastResult::Unknown) {
            return result;
        }
    }
    attempt(false)
}

impl<'a> CounterSearch<'a> {
    fn new(problem: &'a SearchProblem<CounterOp>) -> CounterSearch<'a> {
        let (mut adds, mut zero_adds, mut reads) = (Vec::new(), Vec::new(), Vec::new());
        let mut latest_ns = i64::MIN;
        for (item, entry) in (0..).zip(&problem.items) {
            let (invoked_ns, returned_ns) = (entry.invoked_ns, entry.returned_ns);
            match *problem.op(item) {
                CounterOp::Read(seen) if entry.must_take_effect() => reads.push((seen, item)),
                CounterOp::ReadNothing if entry.must_take_effect() => reads.push((0, item)),
                CounterOp::Read(_) | CounterOp::ReadNothing | CounterOp::Set(_) => {}
                CounterOp::Add(0) if entry.must_take_effect() => zero_adds.push(item),
                CounterOp::Add(0) => {}
                CounterOp::Add(amount) => {
                    if entry.must_take_effect() {
                        latest_ns = latest_ns.max(returned_ns);
                    }
                    let amount = amount.into();
                    adds.push(TimedIncrement {
                        item,
                        amount,
                        invoked_ns,
                        returned_ns,
                        max_returned_ns: latest_ns,
                    });
                }
            }
        }
        let finite = problem.items.iter().map(|item| item.returned_ns).filter(|&ns| ns != NEVER);
        let mut optional: BTreeMap<i128, Vec<u32>> = BTreeMap::new();
        for (index, add) in (0..).zip(&adds).filter(|(_, add)| add.returned_ns == NEVER) {
            optional.entry(add.amount).or_default().push(index);
        }
        let running_totals = running_totals_by_return_time(&adds);
        let mut sums = group_reads_by_value(problem, reads);
        let mut room = i128::MAX;
        for sum in sums.iter_mut().rev() {
            room = room.min(sum.value - total_before(&running_totals, sum.invoked_ns));
            sum.indeterminate_max = room;
        }
        CounterSearch {
            problem,
            optional,
            running_totals,
            adds,
            zero_adds,
            sums,
            end_ns: finite.max().unwrap_or_default(),
        }
    }

    /// Returns whether there are indeterminate adds, and each sum can be reached within their limit.
    /// If one cannot, there is no order, and only a search that goes on to the later read shows why.
    fn can_look_ahead(&self) -> bool {
        let mut adds = self.adds.iter().peekable();
        let mut successful = 0;
        let is_reachable = |sum: &ReadsOfCounterValue| {
            while let Some(add) = adds.next_if(|add| add.invoked_ns <= sum.deadline_ns) {
                successful += if add.returned_ns == NEVER { 0 } else { add.amount };
            }
            sum.value - successful <= sum.indeterminate_max
        };
        !self.optional.is_empty() && self.sums.iter().all(is_reachable)
    }

    fn run(&self, looks_ahead: bool, meter: &BudgetMeter<'_>) -> Result<FastResult, SearchCutoff> {
        let mut path = vec![CounterSearchBeam::starting_at(i64::MIN, 0)];
        let mut candidates = CandidateAdds::with_window_start(self, i64::MIN);
        // The furthest sum for which no set was found, and the number of attempts at it.
        let (mut obstacle, mut tries) = (0, 0);
        let mut bytes_held = 0;
        while path.len() <= self.sums.len() {
            let index = path.len() - 1;
            let tried = if index <= obstacle { tries } else { 0 };
            let wanted = SearchEffort {
                width: beam_width(tried),
                is_exhaustive: tried > QUICK_RETRIES,
                looks_ahead,
            };
            let sets = self.extend_beam(index, &path[index], wanted, &mut candidates, meter)?;
            if !sets.sets.is_empty() {
                bytes_held += sets.bytes();
                meter.check_memory(bytes_held)?;
                path.push(sets);
                continue;
            }
            (obstacle, tries) = if index > obstacle { (index, 1) } else { (obstacle, tries + 1) };
            let first = index.saturating_sub(RETRY_FACTOR.saturating_pow(tries));
            if tries > QUICK_RETRIES
                && let Some(first) =
                    self.find_start_of_impossible_range(first, index, beam_width(tries), meter)?
            {
                return Ok(self.build_counterexample(first, index));
            }
            if sets.is_exhaustive && tries > QUICK_RETRIES {
                return Ok(self.build_counterexample(0, index));
            }
            if beam_width(tries) >= WIDTH_MAX {
                return Ok(FastResult::Unknown);
            }
            bytes_held -= path.drain(first + 1..).map(|sets| sets.bytes()).sum::<usize>();
            candidates =
                CandidateAdds::with_window_start(self, path[first].earliest_candidate_time_ns());
        }
        Ok(FastResult::Order(self.linearization(&path)))
    }

    /// Looks for a short range of counter values that cannot all be explained, and returns the
    /// index of its start. The range ends at `sums[last]`, and is extended backwards as far as
    /// `sums[first]`.
    fn find_start_of_impossible_range(
        &self,
        first: usize,
        last: usize,
        width: usize,
        meter: &BudgetMeter<'_>,
    ) -> Result<Option<usize>, SearchCutoff> {
        let mut back = 0;
        loop {
            let from = last.saturating_sub(back).max(first);
            if self.is_range_impossible(from, last, width, meter)? {
                return Ok(Some(from));
            }
            if from == first {
                return Ok(None);
            }
            back = 2 * back + 1;
        }
    }

    /// Returns whether it is provably impossible for the counter to pass through all the values
    /// `sums[first..=last]`. Every set of increments that could explain the first value is tried.
    fn is_range_impossible(
        &self,
        first: usize,
        last: usize,
        width: usize,
        meter: &BudgetMeter<'_>,
    ) -> Result<bool, SearchCutoff> {
        // Adds that returned before this time are in the first sum; any other add may be.
        let since_ns = self.sums[first].invoked_ns.min(self.sums[first].deadline_ns);
        let amount = total_before(&self.running_totals, since_ns);
        let largest = self.optional.last_key_value().filter(|_| self.optional.len() > 1);
        let missing = self.sums[first].value - amount;
        if largest.is_some_and(|(largest, _)| missing / largest > PROOF_ADDS_MAX) {
            return Ok(false);
        }
        let mut sets = CounterSearchBeam::starting_at(since_ns, amount);
        let mut candidates = CandidateAdds::with_window_start(self, since_ns);
        let effort = SearchEffort { width, is_exhaustive: true, looks_ahead: false };
        for index in first..=last {
            sets = self.extend_beam(index, &sets, effort, &mut candidates, meter)?;
            if !sets.is_exhaustive || sets.sets.is_empty() {
                break;
            }
        }
        Ok(sets.is_exhaustive && sets.sets.is_empty())
    }

    /// Advances the beam search to the next value read, `sums[sum_index]`. Each candidate in
    /// `previous_beam` is extended with more increments until it sums to that value.
    fn extend_beam(
        &self,
        sum_index: usize,
        previous_beam: &CounterSearchBeam,
        effort: SearchEffort,
        candidates: &mut CandidateAdds,
        meter: &BudgetMeter<'_>,
    ) -> Result<CounterSearchBeam, SearchCutoff> {
        let width = effort.width;
        let until_ns = self.sums[sum_index].deadline_ns;
        candidates.advance_window(
            &self.adds,
            previous_beam.earliest_candidate_time_ns(),
            until_ns.max(self.sums[sum_index].invoked_ns),
        );
        let mut found =
            CounterSearchBeam { sets: Vec::new(), is_exhaustive: previous_beam.is_exhaustive };
        for (from, set) in (0..).zip(&previous_beam.sets) {
            let left = COMBINATIONS_PER_WIDTH * width;
            let found = &mut found;
            let mut step = CounterSearchStep {
                sums: self,
                effort,
                until_ns,
                parent: from,
                found,
                combinations_left: left,
                n_examined: 0,
            };
            step.extend_to_observed_value(sum_index, set, candidates);
            meter.charge_search_step((left - step.combinations_left + step.n_examined) as u64)?;
            if found.sets.len() > 4 * width {
                found.prune(width);
            }
        }
        found.prune(width);
        Ok(found)
    }

    /// Builds a counterexample. It consists of the reads that returned the values
    /// `sums[first..=last]`, and every increment that could affect those reads.
    fn build_counterexample(&self, first: usize, last: usize) -> FastResult {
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

    /// Builds the linearization after a successful search. `path` holds the candidates that the
    /// search kept at each counter value; the order is recovered by following their `parent` links
    /// backwards.
    fn linearization(&self, path: &[CounterSearchBeam]) -> Vec<u32> {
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

/// Returns one `(return time, running total)` pair per successful increment, sorted by time. The
/// total is the sum of the increments that had returned by then.
fn running_totals_by_return_time(adds: &[TimedIncrement]) -> Vec<(i64, i128)> {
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

/// Returns the sum of the increments that returned before `time_ns`.
fn total_before(running_totals: &[(i64, i128)], time_ns: i64) -> i128 {
    let n_returned = running_totals.partition_point(|&(at_ns, _)| at_ns < time_ns);
    n_returned.checked_sub(1).map_or(0, |last| running_totals[last].1)
}

/// Groups `reads` by their value, smallest first.
fn group_reads_by_value(
    problem: &SearchProblem<CounterOp>,
    mut reads: Vec<(i128, u32)>,
) -> Vec<ReadsOfCounterValue> {
    reads.sort_unstable();
    let mut sums: Vec<ReadsOfCounterValue> = Vec::new();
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
                sums.push(ReadsOfCounterValue {
                    value,
                    reads: vec![item],
                    invoked_ns,
                    returned_ns,
                    deadline_ns: NEVER,
                    deadline_sum: 0,
                    indeterminate_max: 0,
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

fn beam_width(n_retries: u32) -> usize {
    WIDTH_MIN * RETRY_FACTOR.saturating_pow(n_retries)
}

/// A counter linearization under construction.
struct CounterOrderBuilder<'a> {
    sums: &'a CounterSearch<'a>,
    order: Vec<u32>,
    /// The time that the linearization has reached: the latest invocation time of any operation in
    /// `order`.
    now_ns: i64,
    /// Number of operations that add 0 and are already in `order`.
    n_zero_adds: usize,
}

impl CounterOrderBuilder<'_> {
    /// Appends the operation `item` to the linearization. Increments by 0, which the search
    /// ignores, are inserted before it if they have been invoked by now.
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

impl CounterSearchBeam {
    /// Returns the initial beam for a search that starts at `now_ns`. It has one candidate: the
    /// increments that returned before then, which sum to `counter_value`.
    fn starting_at(now_ns: i64, counter_value: i128) -> CounterSearchBeam {
        let (open, added) = (Vec::new(), Vec::new());
        CounterSearchBeam {
            sets: vec![AppliedIncrements {
                amount: counter_value,
                now_ns,
                pending: open,
                indeterminate_amount: 0,
                parent: 0,
                added,
                waste: 0,
            }],
            is_exhaustive: true,
        }
    }

    fn bytes(&self) -> usize {
        let lists = self.sets.iter().map(|set| 4 * (set.pending.len() + set.added.len()));
        self.sets.len() * size_of::<AppliedIncrements>() + lists.sum::<usize>()
    }

    /// Returns the smallest `now_ns` of the candidates. An increment that returned before this time
    /// is part of every candidate.
    fn earliest_candidate_time_ns(&self) -> i64 {
        self.sets.iter().map(|set| set.now_ns).min().unwrap_or(i64::MIN)
    }

    /// Removes duplicates and keeps the best `width` sets.
    fn prune(&mut self, width: usize) {
        self.sets.sort_unstable_by(|one, other| {
            let order = |set: &AppliedIncrements| (set.waste, set.pending.len(), set.now_ns);
            order(one).cmp(&order(other)).then_with(|| one.pending.cmp(&other.pending))
        });
        self.sets.dedup_by(|one, other| one.now_ns == other.now_ns && one.pending == other.pending);
        if self.sets.len() > width {
            self.sets.truncate(width);
            self.is_exhaustive = false;
        }
    }
}
