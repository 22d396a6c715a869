//! Checks queues whose values are unique. The check is exact and takes O(n log n). Values that were
//! enqueued several times are only counted, so with them it can only refute.
//!
//! There are four kinds of violation (Henzinger, Sezgin and Vafeiadis, Aspect-oriented
//! linearizability proofs, CONCUR 2013): a value dequeued without an earlier enqueue, dequeued
//! twice, or dequeued out of order, and an `empty` while a value was certainly present. Write x→y
//! if x's enqueue precedes y's in real time, or x's dequeue precedes y's. Values never dequeued
//! count as dequeued last. Both relations are interval orders, in which two disjoint edges always
//! have a shortcut, so any cycle in → implies one of length two, and one sweep finds it. A value
//! dequeued before another's enqueue began also precedes it, but adds no cycle.
//!
//! An indeterminate dequeue may have removed any value that would otherwise be out of order. It has
//! only an invocation time, so the earliest one is assigned to the value that must be removed
//! first.
//!
//! An `empty` needs an instant outside every open interval between a value's enqueue returning and
//! its dequeue beginning. That instant splits the history: a value lies before it if both its
//! operations had begun by then.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

use rustc_hash::{FxHashMap, FxHashSet};

use super::fast::FastResult;
use super::problem::SearchProblem;
use crate::history::interval::NEVER;
use crate::model::{ModelValue, QueueOp};

/// The closed real-time interval of a queue operation, and its item index.
#[derive(Debug, Clone, Copy)]
struct QueueOpInterval {
    begin: i64,
    end: i64,
    item: Option<u32>,
}

/// Stands in for the dequeue of a value that is never dequeued. It is ordered after every real
/// operation.
const NEVER_DEQUEUED: QueueOpInterval = QueueOpInterval { begin: NEVER, end: NEVER, item: None };

/// A value, with the time intervals of the operations that enqueued and dequeued it.
#[derive(Debug, Clone)]
struct QueuedValue<'a> {
    value: &'a ModelValue,
    enqueue: QueueOpInterval,
    dequeue: QueueOpInterval,
}

pub(super) fn check_queue(problem: &SearchProblem<QueueOp>) -> FastResult {
    let mut queue = match QueueHistory::new(problem) {
        Ok(queue) => queue,
        Err(result) => return result,
    };
    // The values that indeterminate dequeues removed also determine when the queue was empty, so
    // such refutations are left to the search.
    let is_ambiguous = !queue.indeterminate_dequeues.is_empty() && !queue.empties.is_empty();
    let refuted = queue
        .match_skipped_values_to_indeterminate_dequeues()
        .or_else(|| queue.find_fifo_violation());
    let instants = match refuted.map_or_else(|| queue.linearize_empty_dequeues(), Err) {
        Ok(instants) => instants,
        Err(_) if is_ambiguous => return FastResult::Unknown,
        Err(refuted) => return refuted,
    };
    match queue.has_repeated_values {
        true => FastResult::Unknown,
        false => FastResult::Order(queue.linearization(&instants)),
    }
}

struct QueueHistory<'a> {
    problem: &'a SearchProblem<QueueOp>,
    elements: Vec<QueuedValue<'a>>,
    empties: Vec<QueueOpInterval>,
    indeterminate_dequeues: Vec<QueueOpInterval>,
    /// Whether values were left out because they were enqueued several times.
    has_repeated_values: bool,
}

/// Returns the values that were enqueued several times. Fails with one that was dequeued more often
/// than it had been enqueued.
fn count_repeated_values(
    problem: &SearchProblem<QueueOp>,
) -> Result<FxHashSet<&ModelValue>, &ModelValue> {
    let mut n_items = vec![0_u32; problem.ops.len()];
    problem.items.iter().for_each(|item| n_items[item.class as usize] += 1);
    let repeated = problem.ops.iter().zip(n_items).filter_map(|(op, n_items)| match op {
        QueueOp::Enqueue(value) if n_items > 1 => Some(value),
        _ => None,
    });
    let repeated: FxHashSet<&ModelValue> = repeated.collect();
    let mut events = Vec::new();
    for (number, item) in (0..).zip(&problem.items).filter(|_| !repeated.is_empty()) {
        match problem.op(number) {
            QueueOp::Enqueue(value) if repeated.contains(value) => {
                events.push((value, item.invoked_ns, -1))
            }
            QueueOp::Dequeue(value) if repeated.contains(value) && item.must_take_effect() => {
                events.push((value, item.returned_ns, 1));
            }
            _ => {}
        }
    }
    events.sort_unstable();
    for own in events.chunk_by(|one, other| one.0 == other.0) {
        let excess = |n: i64, event: &(_, _, i64)| Some(n + event.2).filter(|n| *n <= 0);
        own.iter().try_fold(0, excess).ok_or(own[0].0)?;
    }
    Ok(repeated)
}

impl<'a> QueueHistory<'a> {
    fn new(problem: &'a SearchProblem<QueueOp>) -> Result<QueueHistory<'a>, FastResult> {
        let span = |number: u32| QueueOpInterval {
            begin: problem.items[number as usize].invoked_ns,
            end: problem.items[number as usize].returned_ns,
            item: Some(number),
        };
        let mut enqueues: FxHashMap<&ModelValue, QueueOpInterval> = FxHashMap::default();
        let mut dequeues: FxHashMap<&ModelValue, QueueOpInterval> = FxHashMap::default();
        let mut in_order: Vec<&ModelValue> = Vec::new();
        let (mut empties, mut indeterminate_dequeues) = (Vec::new(), Vec::new());
        let mut duplicate = None;
        let repeated = count_repeated_values(problem)
            .map_err(|value| build_counterexample(problem, vec![value.clone()], &[]))?;
        for number in 0..problem.items.len() as u32 {
            let span = span(number);
            match problem.op(number) {
                QueueOp::Enqueue(value) | QueueOp::Dequeue(value) if repeated.contains(value) => {}
                QueueOp::Enqueue(value) => {
                    enqueues.insert(value, span);
                    in_order.push(value);
                }
                QueueOp::Dequeue(value) => match dequeues.get_mut(value) {
                    None => drop(dequeues.insert(value, span)),
                    Some(other) if other.end != NEVER && span.end != NEVER => {
                        duplicate = duplicate.or(Some(value))
                    }
                    // Prefer a required dequeue to an optional one.
                    Some(other) if other.end == NEVER && span.end != NEVER => *other = span,
                    Some(_) => {}
                },
                QueueOp::Empty if span.end != NEVER => empties.push(span),
                QueueOp::Empty => {}
                QueueOp::DequeueUnseen => indeterminate_dequeues.push(span),
            }
        }
        let refuted =
            |value: &ModelValue| Err(build_counterexample(problem, vec![value.clone()], &[]));
        if let Some(value) = duplicate {
            return refuted(value);
        }
        let phantom = |(value, dequeue): &(&&ModelValue, &QueueOpInterval)| {
            dequeue.end != NEVER && !enqueues.contains_key(*value)
        };
        if let Some((value, _)) =
            dequeues.iter().filter(phantom).min_by_key(|(_, dequeue)| dequeue.item)
        {
            return refuted(value);
        }
        let mut elements = Vec::new();
        for value in in_order {
            let enqueue = enqueues[value];
            let dequeue = dequeues.get(value).copied().unwrap_or(NEVER_DEQUEUED);
            if dequeue.end < enqueue.begin {
                return refuted(value);
            }
            // The enqueue is indeterminate and the value was never observed, so ignore it.
            if enqueue.end == NEVER && dequeue.end == NEVER {
                continue;
            }
            elements.push(QueuedValue { value, enqueue, dequeue });
        }
        let has_repeated_values = !repeated.is_empty();
        Ok(QueueHistory { problem, elements, empties, indeterminate_dequeues, has_repeated_values })
    }

    /// Handles values that were never seen to be dequeued, although later values were. Each must
    /// have been removed by an indeterminate dequeue. Returns a counterexample if too few of those
    /// were invoked in time.
    fn match_skipped_values_to_indeterminate_dequeues(&mut self) -> Option<FastResult> {
        if self.indeterminate_dequeues.is_empty() {
            return None;
        }
        // Dequeued values sorted by enqueue invocation, with the suffix minimum of their dequeue
        // returns.
        let mut after: Vec<(i64, i64, usize)> = (0..self.elements.len())
            .filter(|&index| self.elements[index].dequeue.end != NEVER)
            .map(|index| {
                (self.elements[index].enqueue.begin, self.elements[index].dequeue.end, index)
            })
            .collect();
        after.sort_unstable();
        for index in (0..after.len().saturating_sub(1)).rev() {
            if after[index + 1].1 < after[index].1 {
                (after[index].1, after[index].2) = (after[index + 1].1, after[index + 1].2);
            }
        }
        let mut blocking: Vec<(i64, usize, usize)> = Vec::new();
        for (index, element) in self.elements.iter().enumerate() {
            let next = after.partition_point(|&(begin, ..)| begin <= element.enqueue.end);
            if element.dequeue.item.is_none()
                && let Some(&(_, until_ns, overtaker)) = after.get(next)
            {
                blocking.push((until_ns, index, overtaker));
            }
        }
        blocking.sort_unstable();
        for rank in 0..blocking.len() {
            let (until_ns, index, _) = blocking[rank];
            match self.indeterminate_dequeues.get(rank) {
                Some(&unseen) if unseen.begin <= until_ns => self.elements[index].dequeue = unseen,
                _ => {
                    let involved = blocking[..=rank]
                        .iter()
                        .flat_map(|&(_, index, overtaker)| [index, overtaker]);
                    let values: BTreeSet<ModelValue> =
                        involved.map(|index| self.elements[index].value.clone()).collect();
                    return Some(build_counterexample(
                        self.problem,
                        values.into_iter().collect(),
                        &[],
                    ));
                }
            }
        }
        None
    }

    /// Returns a counterexample if one value was enqueued strictly before another, but was not
    /// dequeued until after it.
    fn find_fifo_violation(&self) -> Option<FastResult> {
        let mut by_begin: Vec<usize> = (0..self.elements.len()).collect();
        by_begin.sort_by_key(|&index| Reverse(self.elements[index].enqueue.begin));
        let mut by_end = by_begin.clone();
        by_end.sort_by_key(|&index| Reverse(self.elements[index].enqueue.end));
        let mut later = by_begin.into_iter().peekable();
        // Among the values certainly enqueued after x, the one whose dequeue returned first.
        let mut first: Option<usize> = None;
        for x in by_end {
            let enqueued_ns = self.elements[x].enqueue.end;
            while let Some(y) = later.next_if(|&y| self.elements[y].enqueue.begin > enqueued_ns) {
                if first.is_none_or(|first| {
                    self.elements[y].dequeue.end < self.elements[first].dequeue.end
                }) {
                    first = Some(y);
                }
            }
            if let Some(y) =
                first.filter(|&y| self.elements[y].dequeue.end < self.elements[x].dequeue.begin)
            {
                let values = [x, y].map(|index| self.elements[index].value.clone());
                return Some(build_counterexample(self.problem, values.to_vec(), &[]));
            }
        }
        None
    }

    /// Finds a linearization point for each dequeue that found the queue empty, as (time, operation
    /// index). Returns a counterexample as the error if the queue cannot have been empty during one
    /// of them.
    fn linearize_empty_dequeues(&self) -> Result<Vec<(i64, u32)>, FastResult> {
        let present = |element: &QueuedValue<'_>| (element.enqueue.end, element.dequeue.begin);
        let mut spans: Vec<(i64, i64)> =
            self.elements.iter().map(present).filter(|(begin, end)| begin < end).collect();
        spans.sort_unstable();
        let mut merged: Vec<(i64, i64)> = Vec::new();
        for (begin, end) in spans {
            match merged.last_mut() {
                Some((_, last)) if begin < *last => *last = end.max(*last),
                _ => merged.push((begin, end)),
            }
        }
        let mut instants = Vec::new();
        for empty in &self.empties {
            let next = merged.partition_point(|&(begin, _)| begin < empty.begin);
            let covered =
                next.checked_sub(1).map(|last| merged[last]).filter(|&(_, end)| end > empty.begin);
            let moment = covered.map_or(empty.begin, |(_, end)| end);
            if moment > empty.end {
                return Err(self.counterexample_for_empty_dequeue(empty));
            }
            instants.extend(empty.item.map(|item| (moment, item)));
        }
        instants.sort_unstable();
        Ok(instants)
    }

    /// Builds the counterexample for a dequeue that wrongly found the queue empty: a sequence of
    /// values that, between them, kept the queue non-empty for the whole operation.
    fn counterexample_for_empty_dequeue(&self, empty_dequeue: &QueueOpInterval) -> FastResult {
        let mut at_ns = empty_dequeue.begin;
        let mut values = Vec::new();
        while at_ns <= empty_dequeue.end {
            let present = self.elements.iter().filter(|element| element.enqueue.end < at_ns);
            let Some(longest) = present
                .max_by_key(|element| element.dequeue.begin)
                .filter(|longest| longest.dequeue.begin > at_ns)
            else {
                return FastResult::Unknown;
            };
            values.push(longest.value.clone());
            at_ns = longest.dequeue.begin;
        }
        let empty_dequeue: Vec<u32> = empty_dequeue.item.into_iter().collect();
        build_counterexample(self.problem, values, &empty_dequeue)
    }

    /// Builds the linearization of all operations. `empty_dequeues` has the linearization point and
    /// index of each dequeue that found the queue empty.
    fn linearization(&self, empty_dequeues: &[(i64, u32)]) -> Vec<u32> {
        let mut instants: Vec<i64> = empty_dequeues.iter().map(|&(moment, _)| moment).collect();
        instants.dedup();
        let mut groups: Vec<Vec<usize>> = vec![Vec::new(); instants.len() + 1];
        for (index, element) in self.elements.iter().enumerate() {
            let begun_ns = element.enqueue.begin.max(element.dequeue.begin);
            groups[instants.partition_point(|&moment| moment < begun_ns)].push(index);
        }
        let mut events: Vec<(i64, usize, u8, usize, u32)> = Vec::new();
        let (mut enqueued_ns, mut dequeued_ns) = (i64::MIN, i64::MIN);
        let mut taken = vec![false; self.elements.len()];
        for (epoch, group) in groups.iter().enumerate() {
            if let Some(&base) = epoch.checked_sub(1).and_then(|last| instants.get(last)) {
                (enqueued_ns, dequeued_ns) = (enqueued_ns.max(base), dequeued_ns.max(base));
            }
            for (rank, index) in self.sort_in_fifo_order(group, &mut taken).into_iter().enumerate()
            {
                let QueuedValue { enqueue, dequeue, .. } = &self.elements[index];
                enqueued_ns = enqueued_ns.max(enqueue.begin);
                dequeued_ns = dequeued_ns.max(dequeue.begin).max(enqueued_ns);
                events.extend(enqueue.item.map(|item| (enqueued_ns, epoch, 0, rank, item)));
                // Only optional dequeues remain beyond the last finite time.
                let dequeue = dequeue.item.filter(|_| dequeued_ns != NEVER);
                events.extend(dequeue.map(|item| (dequeued_ns, epoch, 1, rank, item)));
            }
        }
        for &(moment, item) in empty_dequeues {
            let epoch = instants.partition_point(|&other| other < moment);
            events.push((moment, epoch, 2, 0, item));
        }
        events.sort_unstable();
        events.into_iter().map(|(.., item)| item).collect()
    }

    /// Returns `value_indices` in an order in which the values can have passed through the queue.
    /// Value A must precede B if A's enqueue returned before B's was invoked. The same holds for
    /// their dequeues.
    fn sort_in_fifo_order(&self, value_indices: &[usize], is_in_output: &mut [bool]) -> Vec<usize> {
        let sorted = |time_ns: &dyn Fn(&QueuedValue<'_>) -> i64| {
            let mut indices = value_indices.to_vec();
            indices.sort_by_key(|&index| Reverse(time_ns(&self.elements[index])));
            indices
        };
        let mut begins = sorted(&|element| element.enqueue.begin);
        let mut enqueued = sorted(&|element| element.enqueue.end);
        let mut dequeued = sorted(&|element| element.dequeue.end);
        let mut ready: BinaryHeap<Reverse<(i64, usize)>> = BinaryHeap::new();
        let mut order = Vec::with_capacity(value_indices.len());
        while order.len() < value_indices.len() {
            for list in [&mut enqueued, &mut dequeued] {
                while list.last().is_some_and(|&index| is_in_output[index]) {
                    list.pop();
                }
            }
            let first = |list: &[usize], end: &dyn Fn(&QueuedValue<'_>) -> i64| {
                list.last().map_or(NEVER, |&index| end(&self.elements[index]))
            };
            let dequeue_ns = first(&dequeued, &|element| element.dequeue.end);
            let enqueue_ns = first(&enqueued, &|element| element.enqueue.end).min(dequeue_ns);
            while let Some(index) =
                begins.pop_if(|index| self.elements[*index].enqueue.begin <= enqueue_ns)
            {
                ready.push(Reverse((self.elements[index].dequeue.begin, index)));
            }
            // Without a cycle a value is always ready. The replay would reject a truncated order.
            let Some(Reverse((_, index))) = ready.pop() else { break };
            is_in_output[index] = true;
            order.push(index);
        }
        order
    }
}

/// Builds a counterexample from all operations that may have enqueued or dequeued one of `values`,
/// plus `extra_operations`.
pub(super) fn build_counterexample(
    problem: &SearchProblem<QueueOp>,
    values: Vec<ModelValue>,
    extra_operations: &[u32],
) -> FastResult {
    let wanted: FxHashSet<&ModelValue> = values.iter().collect();
    let on_values = |number: &u32| match problem.op(*number) {
        QueueOp::Enqueue(value) | QueueOp::Dequeue(value) => wanted.contains(value),
        // An indeterminate dequeue may have removed any of the values.
        QueueOp::DequeueUnseen => true,
        QueueOp::Empty => false,
    };
    let mut items: Vec<u32> = (0..problem.items.len() as u32).filter(on_values).collect();
    items.extend(extra_operations);
    FastResult::Refuted { items, values }
}
