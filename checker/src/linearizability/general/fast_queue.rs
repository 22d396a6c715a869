//! Checks queues whose values are unique. The check is exact and takes O(n log n).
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

use rustc_hash::FxHashMap;

use super::fast::Fast;
use super::problem::Problem;
use crate::history::interval::NEVER;
use crate::model::{QueueOp, Value};

/// The closed real-time interval of a queue operation, and its item index.
#[derive(Debug, Clone, Copy)]
struct Span {
    begin: i64,
    end: i64,
    item: Option<u32>,
}

/// Placeholder dequeue, after all times, of a value that stays in the queue.
const STAYS: Span = Span { begin: NEVER, end: NEVER, item: None };

/// A value with its unique enqueue and its dequeue.
#[derive(Debug, Clone)]
struct Element<'a> {
    value: &'a Value,
    enqueue: Span,
    dequeue: Span,
}

pub(super) fn decide(problem: &Problem<QueueOp>) -> Fast {
    let mut queue = match Queue::of(problem) {
        Ok(queue) => queue,
        Err(answer) => return answer,
    };
    // The values that indeterminate dequeues removed also determine when the queue was empty, so
    // such refutations are left to the search.
    let tangled = !queue.unseen.is_empty() && !queue.empties.is_empty();
    let refuted = queue.give_to_unseen().or_else(|| queue.out_of_order());
    let moments = match refuted.map_or_else(|| queue.moments_of_empties(), Err) {
        Ok(moments) => moments,
        Err(_) if tangled => return Fast::Open,
        Err(refuted) => return refuted,
    };
    Fast::Order(queue.order(&moments))
}

struct Queue<'a> {
    problem: &'a Problem<QueueOp>,
    elements: Vec<Element<'a>>,
    empties: Vec<Span>,
    unseen: Vec<Span>,
}

impl<'a> Queue<'a> {
    fn of(problem: &'a Problem<QueueOp>) -> Result<Queue<'a>, Fast> {
        let span = |number: u32| Span {
            begin: problem.items[number as usize].invoked_ns,
            end: problem.items[number as usize].returned_ns,
            item: Some(number),
        };
        let mut enqueues: FxHashMap<&Value, Span> = FxHashMap::default();
        let mut dequeues: FxHashMap<&Value, Span> = FxHashMap::default();
        let mut in_order: Vec<&Value> = Vec::new();
        let (mut empties, mut unseen) = (Vec::new(), Vec::new());
        let mut twice = None;
        for number in 0..problem.items.len() as u32 {
            let span = span(number);
            match problem.op(number) {
                QueueOp::Enqueue(value) => {
                    if enqueues.insert(value, span).is_some() {
                        return Err(Fast::Open);
                    }
                    in_order.push(value);
                }
                QueueOp::Dequeue(value) => match dequeues.get_mut(value) {
                    None => drop(dequeues.insert(value, span)),
                    Some(other) if other.end != NEVER && span.end != NEVER => {
                        twice = twice.or(Some(value))
                    }
                    // Prefer a required dequeue to an optional one.
                    Some(other) if other.end == NEVER && span.end != NEVER => *other = span,
                    Some(_) => {}
                },
                QueueOp::Empty if span.end != NEVER => empties.push(span),
                QueueOp::Empty => {}
                QueueOp::DequeueUnseen => unseen.push(span),
            }
        }
        let refuted = |value: &Value| Err(refuted(problem, vec![value.clone()], &[]));
        if let Some(value) = twice {
            return refuted(value);
        }
        let phantom = |(value, dequeue): &(&&Value, &Span)| {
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
            let dequeue = dequeues.get(value).copied().unwrap_or(STAYS);
            if dequeue.end < enqueue.begin {
                return refuted(value);
            }
            // The enqueue is indeterminate and the value was never observed, so ignore it.
            if enqueue.end == NEVER && dequeue.end == NEVER {
                continue;
            }
            elements.push(Element { value, enqueue, dequeue });
        }
        Ok(Queue { problem, elements, empties, unseen })
    }

    /// Assigns indeterminate dequeues to values that block the FIFO order. Returns a refutation if
    /// too few began in time.
    fn give_to_unseen(&mut self) -> Option<Fast> {
        if self.unseen.is_empty() {
            return None;
        }
        // Dequeued values sorted by enqueue invocation, with the suffix minimum of their dequeue
        // returns.
        let mut after: Vec<(i64, i64, usize)> = (0..self.elements.len())
            .filter(|&place| self.elements[place].dequeue.end != NEVER)
            .map(|place| {
                (self.elements[place].enqueue.begin, self.elements[place].dequeue.end, place)
            })
            .collect();
        after.sort_unstable();
        for place in (0..after.len().saturating_sub(1)).rev() {
            if after[place + 1].1 < after[place].1 {
                (after[place].1, after[place].2) = (after[place + 1].1, after[place + 1].2);
            }
        }
        let mut in_the_way: Vec<(i64, usize, usize)> = Vec::new();
        for (place, element) in self.elements.iter().enumerate() {
            let next = after.partition_point(|&(begin, ..)| begin <= element.enqueue.end);
            if element.dequeue.item.is_none()
                && let Some(&(_, until_ns, because)) = after.get(next)
            {
                in_the_way.push((until_ns, place, because));
            }
        }
        in_the_way.sort_unstable();
        for rank in 0..in_the_way.len() {
            let (until_ns, place, _) = in_the_way[rank];
            match self.unseen.get(rank) {
                Some(&unseen) if unseen.begin <= until_ns => self.elements[place].dequeue = unseen,
                _ => {
                    let concerned = in_the_way[..=rank]
                        .iter()
                        .flat_map(|&(_, place, because)| [place, because]);
                    let values: BTreeSet<Value> =
                        concerned.map(|place| self.elements[place].value.clone()).collect();
                    return Some(refuted(self.problem, values.into_iter().collect(), &[]));
                }
            }
        }
        None
    }

    /// Returns a refutation if two values must each precede the other.
    fn out_of_order(&self) -> Option<Fast> {
        let mut by_begin: Vec<usize> = (0..self.elements.len()).collect();
        by_begin.sort_by_key(|&place| Reverse(self.elements[place].enqueue.begin));
        let mut by_end = by_begin.clone();
        by_end.sort_by_key(|&place| Reverse(self.elements[place].enqueue.end));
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
                let values = [x, y].map(|place| self.elements[place].value.clone());
                return Some(refuted(self.problem, values.to_vec(), &[]));
            }
        }
        None
    }

    /// Returns a linearization point for each `empty`, paired with its item, or else a refutation.
    fn moments_of_empties(&self) -> Result<Vec<(i64, u32)>, Fast> {
        let present = |element: &Element<'_>| (element.enqueue.end, element.dequeue.begin);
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
        let mut moments = Vec::new();
        for empty in &self.empties {
            let next = merged.partition_point(|&(begin, _)| begin < empty.begin);
            let covered =
                next.checked_sub(1).map(|last| merged[last]).filter(|&(_, end)| end > empty.begin);
            let moment = covered.map_or(empty.begin, |(_, end)| end);
            if moment > empty.end {
                return Err(self.never_empty(empty));
            }
            moments.extend(empty.item.map(|item| (moment, item)));
        }
        moments.sort_unstable();
        Ok(moments)
    }

    /// Refutes `empty` with a chain of values of which at least one was present at every instant.
    fn never_empty(&self, empty: &Span) -> Fast {
        let mut at_ns = empty.begin;
        let mut values = Vec::new();
        while at_ns <= empty.end {
            let there = self.elements.iter().filter(|element| element.enqueue.end < at_ns);
            let Some(longest) = there
                .max_by_key(|element| element.dequeue.begin)
                .filter(|longest| longest.dequeue.begin > at_ns)
            else {
                return Fast::Open;
            };
            values.push(longest.value.clone());
            at_ns = longest.dequeue.begin;
        }
        let empty: Vec<u32> = empty.item.into_iter().collect();
        refuted(self.problem, values, &empty)
    }

    /// Builds the linearization, given the linearization point of each `empty`.
    fn order(&self, empties: &[(i64, u32)]) -> Vec<u32> {
        let mut moments: Vec<i64> = empties.iter().map(|&(moment, _)| moment).collect();
        moments.dedup();
        let mut groups: Vec<Vec<usize>> = vec![Vec::new(); moments.len() + 1];
        for (place, element) in self.elements.iter().enumerate() {
            let begun_ns = element.enqueue.begin.max(element.dequeue.begin);
            groups[moments.partition_point(|&moment| moment < begun_ns)].push(place);
        }
        let mut events: Vec<(i64, usize, u8, usize, u32)> = Vec::new();
        let (mut enqueued_ns, mut dequeued_ns) = (i64::MIN, i64::MIN);
        let mut taken = vec![false; self.elements.len()];
        for (epoch, group) in groups.iter().enumerate() {
            if let Some(&base) = epoch.checked_sub(1).and_then(|last| moments.get(last)) {
                (enqueued_ns, dequeued_ns) = (enqueued_ns.max(base), dequeued_ns.max(base));
            }
            for (rank, place) in self.first_in_first_out(group, &mut taken).into_iter().enumerate()
            {
                let Element { enqueue, dequeue, .. } = &self.elements[place];
                enqueued_ns = enqueued_ns.max(enqueue.begin);
                dequeued_ns = dequeued_ns.max(dequeue.begin).max(enqueued_ns);
                events.extend(enqueue.item.map(|item| (enqueued_ns, epoch, 0, rank, item)));
                // Only optional dequeues remain beyond the last finite time.
                let dequeue = dequeue.item.filter(|_| dequeued_ns != NEVER);
                events.extend(dequeue.map(|item| (dequeued_ns, epoch, 1, rank, item)));
            }
        }
        for &(moment, item) in empties {
            let epoch = moments.partition_point(|&other| other < moment);
            events.push((moment, epoch, 2, 0, item));
        }
        events.sort_unstable();
        events.into_iter().map(|(.., item)| item).collect()
    }

    /// Sorts `group` topologically by →, repeatedly taking a value that no remaining one must
    /// precede.
    fn first_in_first_out(&self, group: &[usize], taken: &mut [bool]) -> Vec<usize> {
        let sorted = |time_ns: &dyn Fn(&Element<'_>) -> i64| {
            let mut places = group.to_vec();
            places.sort_by_key(|&place| Reverse(time_ns(&self.elements[place])));
            places
        };
        let mut begins = sorted(&|element| element.enqueue.begin);
        let mut enqueued = sorted(&|element| element.enqueue.end);
        let mut dequeued = sorted(&|element| element.dequeue.end);
        let mut ready: BinaryHeap<Reverse<(i64, usize)>> = BinaryHeap::new();
        let mut order = Vec::with_capacity(group.len());
        while order.len() < group.len() {
            for list in [&mut enqueued, &mut dequeued] {
                while list.last().is_some_and(|&place| taken[place]) {
                    list.pop();
                }
            }
            let first = |list: &[usize], end: &dyn Fn(&Element<'_>) -> i64| {
                list.last().map_or(NEVER, |&place| end(&self.elements[place]))
            };
            let dequeue_ns = first(&dequeued, &|element| element.dequeue.end);
            let enqueue_ns = first(&enqueued, &|element| element.enqueue.end).min(dequeue_ns);
            while let Some(place) =
                begins.pop_if(|place| self.elements[*place].enqueue.begin <= enqueue_ns)
            {
                ready.push(Reverse((self.elements[place].dequeue.begin, place)));
            }
            // Without a cycle a value is always ready. The replay would reject a truncated order.
            let Some(Reverse((_, place))) = ready.pop() else { break };
            taken[place] = true;
            order.push(place);
        }
        order
    }
}

/// Builds a refutation from all operations that may involve `values`, plus the items in `others`.
fn refuted(problem: &Problem<QueueOp>, values: Vec<Value>, others: &[u32]) -> Fast {
    let on_values = |number: &u32| match problem.op(*number) {
        QueueOp::Enqueue(value) | QueueOp::Dequeue(value) => values.contains(value),
        // An indeterminate dequeue may have removed any of the values.
        QueueOp::DequeueUnseen => true,
        QueueOp::Empty => false,
    };
    let mut items: Vec<u32> = (0..problem.items.len() as u32).filter(on_values).collect();
    items.extend(others);
    Fast::Refuted { items, values }
}
