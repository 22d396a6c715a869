//! Checks any queue by searching for the order in which its elements *left*.
//!
//! The general search fixes the order of two enqueues when they happen, and learns only at the
//! dequeues whether it was right. Here one step removes an enqueue together with its dequeue, so the
//! elements that are still queued have no order yet:
//!
//! - A pair may go next if its enqueue was invoked before every remaining operation returned, and
//!   its dequeue before every remaining dequeue returned.
//! - A dequeue that found the queue empty may go next if it, and all that went before, were invoked
//!   before every remaining operation returned. It then goes at once.
//! - An indeterminate dequeue takes only the enqueue that returned first, since no other blocks
//!   anything.
//!
//! A step only unblocks other pairs. So a pair whose value has no other operations need not be tried
//! after steps that were invoked later, and the search branches only at repeated values and
//! indeterminate dequeues. Visited states are identified by a hash, as in the general search.

use std::collections::BTreeSet;

use rustc_hash::{FxHashMap, FxHashSet};

use super::fast::FastResult;
use super::fast_queue::build_counterexample;
use super::problem::SearchProblem;
use super::search::hash_id;
use crate::history::interval::NEVER;
use crate::linearizability::budget::{BudgetMeter, SearchCutoff};
use crate::model::{ModelValue, QueueModel, QueueOp};

/// Approximate memory for each operation and each visited state.
const BYTES_PER_ENTRY: usize = 96;

/// One step costs about as much as this many comparisons.
const COMPARISONS_PER_STEP: u64 = 256;

/// Removes a dequeue, and the enqueue of what it took unless it found the queue empty.
#[derive(Clone, Copy)]
struct QueueStep {
    dequeue: u32,
    enqueue: Option<u32>,
}

struct QueueSearchFrame {
    step: QueueStep,
    /// The steps to try instead, the best one last.
    alternatives: Vec<QueueStep>,
    /// The latest invocation among this step and those before it.
    now_ns: i64,
}

enum QueueSearchResult {
    Order(Vec<u32>),
    /// No order exists. Holds the operations that returned first where the search got furthest.
    Stuck(Vec<u32>),
}

struct QueueSearch<'a> {
    problem: &'a SearchProblem<QueueOp>,
    /// For each item, a number for its value.
    value_of: Vec<u32>,
    /// For each value, its remaining enqueues, dequeues, and dequeues that must take effect.
    counts: Vec<[i32; 3]>,
    /// The remaining enqueues, as value and item.
    enqueues: BTreeSet<(u32, u32)>,
    /// The remaining dequeues with a known result.
    dequeues: BTreeSet<u32>,
    /// The remaining enqueues and dequeues that must take effect, by return time.
    due: [BTreeSet<(i64, u32)>; 2],
    unseen_dequeues: Vec<u32>,
    n_unseen_used: usize,
    hash: u128,
}

pub(super) fn search_queue(
    problem: &SearchProblem<QueueOp>,
    meter: &BudgetMeter<'_>,
) -> FastResult {
    let decide = |meter: &BudgetMeter<'_>| match QueueSearch::new(problem).run(meter)? {
        QueueSearchResult::Order(order) => Ok(FastResult::Order(order)),
        QueueSearchResult::Stuck(blocked) => {
            Ok::<_, SearchCutoff>(narrow_refutation(problem, &blocked, meter))
        }
    };
    meter.run_with_sub_budget(meter.remaining() / 2, decide).unwrap_or(FastResult::Unknown)
}

/// Refutes the queue with the values of as few operations around `blocked` as possible.
fn narrow_refutation(
    problem: &SearchProblem<QueueOp>,
    blocked: &[u32],
    meter: &BudgetMeter<'_>,
) -> FastResult {
    let n_items = problem.items.len() as u32;
    let mut radius = 0_u32;
    loop {
        let near =
            blocked.iter().flat_map(|it| it.saturating_sub(radius)..(it + radius + 1).min(n_items));
        let near: FxHashSet<u32> = near.collect();
        let values: BTreeSet<&ModelValue> =
            near.iter().filter_map(|it| element(problem.op(*it))).collect();
        let is_kept = |item: u32| *problem.op(item) != QueueOp::Empty || near.contains(&item);
        let part = problem.project(&QueueModel, &is_kept, &|value| values.contains(value));
        if radius >= n_items
            || matches!(QueueSearch::new(&part).run(meter), Ok(QueueSearchResult::Stuck(_)))
        {
            let empties: Vec<u32> = (0..n_items)
                .filter(|it| *problem.op(*it) == QueueOp::Empty && is_kept(*it))
                .collect();
            return build_counterexample(problem, values.into_iter().cloned().collect(), &empties);
        }
        radius = 2 * radius + 1;
    }
}

fn element(op: &QueueOp) -> Option<&ModelValue> {
    match op {
        QueueOp::Enqueue(value) | QueueOp::Dequeue(value) => Some(value),
        QueueOp::Empty | QueueOp::DequeueUnseen => None,
    }
}

impl<'a> QueueSearch<'a> {
    fn new(problem: &'a SearchProblem<QueueOp>) -> QueueSearch<'a> {
        let items = 0..problem.items.len() as u32;
        let mut numbers: FxHashMap<Option<&ModelValue>, u32> = FxHashMap::default();
        let number = |item| {
            let next = numbers.len() as u32;
            *numbers.entry(element(problem.op(item))).or_insert(next)
        };
        let value_of = items.clone().map(number).collect();
        let mut search = QueueSearch {
            problem,
            value_of,
            counts: vec![[0; 3]; numbers.len()],
            enqueues: BTreeSet::new(),
            dequeues: BTreeSet::new(),
            due: Default::default(),
            unseen_dequeues: Vec::new(),
            n_unseen_used: 0,
            hash: 0,
        };
        for item in items {
            match problem.op(item) {
                QueueOp::DequeueUnseen => search.unseen_dequeues.push(item),
                QueueOp::Empty if search.returned_ns(item) == NEVER => {}
                _ => search.set_remaining(item, true),
            }
        }
        search
    }

    fn invoked_ns(&self, item: u32) -> i64 {
        self.problem.items[item as usize].invoked_ns
    }

    fn returned_ns(&self, item: u32) -> i64 {
        self.problem.items[item as usize].returned_ns
    }

    /// Returns the later invocation of a step's operations.
    fn step_ns(&self, step: QueueStep) -> i64 {
        self.invoked_ns(step.dequeue.max(step.enqueue.unwrap_or(0)))
    }

    fn set_remaining(&mut self, item: u32, remains: bool) {
        fn update<T: Ord>(set: &mut BTreeSet<T>, member: T, is_in: bool) {
            _ = if is_in { set.insert(member) } else { set.remove(&member) };
        }
        let (value, change) = (self.value_of[item as usize], if remains { 1 } else { -1 });
        let is_dequeue = match self.problem.op(item) {
            QueueOp::DequeueUnseen => {
                self.n_unseen_used = self.n_unseen_used.wrapping_add_signed(-change as isize);
                return;
            }
            op => !matches!(op, QueueOp::Enqueue(_)),
        };
        match is_dequeue {
            true => update(&mut self.dequeues, item, remains),
            false => update(&mut self.enqueues, (value, item), remains),
        }
        self.counts[value as usize][usize::from(is_dequeue)] += change;
        let returned_ns = self.returned_ns(item);
        if returned_ns != NEVER {
            update(&mut self.due[usize::from(is_dequeue)], (returned_ns, item), remains);
            self.counts[value as usize][2] += change * i32::from(is_dequeue);
        }
        self.hash ^= hash_id(0, item.into());
    }

    fn set_step_remaining(&mut self, step: QueueStep, remains: bool) {
        step.enqueue
            .into_iter()
            .chain([step.dequeue])
            .for_each(|it| self.set_remaining(it, remains));
    }

    /// Returns the steps that are worth trying at `now_ns`, the best one last.
    fn next_steps(&self, now_ns: i64) -> Vec<QueueStep> {
        let [enqueued_ns, dequeued_ns] =
            self.due.each_ref().map(|it| it.first().map_or(NEVER, |it| it.0));
        let any_ns = enqueued_ns.min(dequeued_ns);
        let unseen = self.unseen_dequeues.get(self.n_unseen_used).copied();
        let unseen = unseen.filter(|it| self.invoked_ns(*it) <= dequeued_ns);
        let (mut steps, mut forced) = (Vec::new(), None::<QueueStep>);
        for &dequeue in self.dequeues.iter().take_while(|it| self.invoked_ns(**it) <= dequeued_ns) {
            if *self.problem.op(dequeue) == QueueOp::Empty {
                if now_ns.max(self.invoked_ns(dequeue)) <= any_ns {
                    return vec![QueueStep { dequeue, enqueue: None }];
                }
                continue;
            }
            let (value, is_due) =
                (self.value_of[dequeue as usize], self.returned_ns(dequeue) != NEVER);
            let copies = self.enqueues.range((value, 0)..=(value, u32::MAX)).map(|it| it.1);
            // Of the enqueues that need not take effect, the first is as good as any.
            let mut wants_optional = is_due;
            for enqueue in copies.take_while(|it| self.invoked_ns(*it) <= any_ns) {
                if self.returned_ns(enqueue) == NEVER && !std::mem::take(&mut wants_optional) {
                    continue;
                }
                let step = QueueStep { dequeue, enqueue: Some(enqueue) };
                match self.counts[value as usize] {
                    [1, 1, _] if is_due || unseen.is_none() => {
                        forced = forced
                            .filter(|it| self.step_ns(*it) <= self.step_ns(step))
                            .or(Some(step));
                    }
                    _ => steps.push(step),
                }
            }
        }
        if let Some((dequeue, &(_, enqueue))) = unseen.zip(self.due[0].first()) {
            let [n_enqueues, _, n_due] = self.counts[self.value_of[enqueue as usize] as usize];
            if n_enqueues > n_due && self.invoked_ns(enqueue) <= any_ns {
                steps.push(QueueStep { dequeue, enqueue: Some(enqueue) });
            }
        }
        steps.retain(|step| forced.is_none_or(|it| self.step_ns(*step) < self.step_ns(it)));
        steps.extend(forced);
        let urgency = |it: &QueueStep| {
            (self.returned_ns(it.dequeue), it.enqueue.map(|it| self.returned_ns(it)))
        };
        steps.sort_by_key(|step| std::cmp::Reverse(urgency(step)));
        steps
    }

    fn run(mut self, meter: &BudgetMeter<'_>) -> Result<QueueSearchResult, SearchCutoff> {
        let mut frames: Vec<QueueSearchFrame> = Vec::new();
        // For each state, the fewest indeterminate dequeues with which it was reached.
        let mut visited: FxHashMap<u128, usize> = FxHashMap::default();
        let mut furthest = (i64::MIN, Vec::new());
        while let Some(&(due_ns, _)) = self.due[1].first() {
            meter.charge_search_step(COMPARISONS_PER_STEP)?;
            meter.check_memory((visited.len() + self.value_of.len()) * BYTES_PER_ENTRY)?;
            let fewest = visited.entry(self.hash).or_insert(usize::MAX);
            let is_new = self.n_unseen_used < *fewest;
            *fewest = self.n_unseen_used.min(*fewest);
            let now_ns =
                |frames: &[QueueSearchFrame]| frames.last().map_or(i64::MIN, |it| it.now_ns);
            let mut steps = if is_new { self.next_steps(now_ns(&frames)) } else { Vec::new() };
            if is_new && steps.is_empty() && due_ns > furthest.0 {
                furthest = (due_ns, self.due.iter().filter_map(|it| Some(it.first()?.1)).collect());
            }
            let step = loop {
                if let Some(step) = steps.pop() {
                    break step;
                }
                let Some(frame) = frames.pop() else {
                    return Ok(QueueSearchResult::Stuck(furthest.1));
                };
                self.set_step_remaining(frame.step, true);
                steps = frame.alternatives;
            };
            self.set_step_remaining(step, false);
            let now_ns = now_ns(&frames).max(self.step_ns(step));
            frames.push(QueueSearchFrame { step, alternatives: steps, now_ns });
        }
        Ok(QueueSearchResult::Order(self.linearization(&frames)))
    }

    /// Gives each operation its earliest time, and sorts by that. The elements that stay in the
    /// queue follow in the order of their returns.
    fn linearization(&self, frames: &[QueueSearchFrame]) -> Vec<u32> {
        let (mut events, mut enqueued_ns) = (Vec::new(), i64::MIN);
        for &QueueSearchFrame { step, now_ns, .. } in frames {
            enqueued_ns = step.enqueue.map_or(now_ns, |it| self.invoked_ns(it).max(enqueued_ns));
            events.extend(step.enqueue.map(|item| (enqueued_ns, item)));
            events.push((now_ns, step.dequeue));
        }
        events.extend(self.due[0].iter().copied());
        events.sort_by_key(|(time_ns, _)| *time_ns);
        events.into_iter().map(|(_, item)| item).collect()
    }
}
