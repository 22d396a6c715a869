//! The states of queues, for the joint search.
//!
//! A wrong order of two enqueues shows only when they reach the front, long after the choice. Two
//! rules limit the backtracking. If one element must be dequeued before another, it is enqueued
//! first. And elements count as equal until the search reaches the time of their dequeues.

use std::collections::{BTreeMap, BTreeSet};

use super::search::JointOperation;
use super::{JointObjects, JointProblem, ObjectEffect};
use crate::history::interval::NEVER;
use crate::linearizability::budget::SearchCutoff;
use crate::linearizability::general::search::hash_id;
use crate::model::{ModelValue, QueueOp};

#[derive(Clone, Default)]
struct JointQueue {
    /// The enqueues that have been applied. The elements before `n_dequeued` have left.
    enqueues: Vec<u32>,
    n_dequeued: usize,
    /// The remaining enqueues of unique elements, as the return and the index of their dequeues.
    awaited: BTreeSet<(i64, u32)>,
    has_indeterminate_dequeue: bool,
}

/// What is known about the element of one enqueue.
#[derive(Clone, Copy)]
struct EnqueuedElement {
    /// When the first dequeue that returned this value was invoked.
    first_seen_ns: i64,
    /// That dequeue, if the value was enqueued and dequeued only once.
    dequeue: Option<u32>,
    /// Its place in [`JointQueue::enqueues`] while it is in the queue.
    place: Option<u32>,
}

/// The operations that name one value of one queue.
#[derive(Default)]
struct ElementOperations {
    enqueues: Vec<u32>,
    dequeues: Vec<u32>,
}

pub(super) struct QueueObjects<'a> {
    operations: &'a [JointOperation],
    ops: &'a [QueueOp],
    queues: Vec<JointQueue>,
    /// By the index of the enqueue.
    elements: Vec<EnqueuedElement>,
    /// The enqueues that are not yet part of the hash, the next one to be seen last.
    unseen: Vec<u32>,
    horizon_ns: i64,
    hash: u128,
}

/// Narrows `problem` to the elements that enter or leave their queues around `at_ns`.
pub(super) fn elements_around(problem: &JointProblem, ops: &[QueueOp], at_ns: i64) -> JointProblem {
    let (mut near, from_ns) = problem.around(at_ns);
    let element = |operation: &JointOperation| {
        let effect = operation.effect?;
        match &ops[effect.class as usize] {
            QueueOp::Enqueue(value) | QueueOp::Dequeue(value) => Some((effect.object, value)),
            QueueOp::Empty | QueueOp::DequeueUnseen => None,
        }
    };
    let close = near.operations.iter().filter(|it| it.touches(from_ns, at_ns));
    let kept = BTreeSet::from_iter(close.filter_map(element));
    for operation in &mut near.operations {
        if element(operation).is_some_and(|it| !kept.contains(&it)) {
            operation.effect = None;
        }
    }
    near
}

impl<'a> QueueObjects<'a> {
    pub(super) fn new(problem: &'a JointProblem, ops: &'a [QueueOp]) -> QueueObjects<'a> {
        let operations = &problem.operations[..];
        let mut queues = vec![JointQueue::default(); problem.n_objects];
        let mut by_value: BTreeMap<(u32, &ModelValue), ElementOperations> = BTreeMap::new();
        for (index, operation) in (0..).zip(operations) {
            let Some(ObjectEffect { object, class }) = operation.effect else { continue };
            match &ops[class as usize] {
                QueueOp::Enqueue(value) => {
                    by_value.entry((object, value)).or_default().enqueues.push(index)
                }
                QueueOp::Dequeue(value) => {
                    by_value.entry((object, value)).or_default().dequeues.push(index)
                }
                QueueOp::DequeueUnseen => queues[object as usize].has_indeterminate_dequeue = true,
                QueueOp::Empty => {}
            }
        }
        let never_seen = EnqueuedElement { first_seen_ns: NEVER, dequeue: None, place: None };
        let mut elements = vec![never_seen; operations.len()];
        let mut unseen = Vec::new();
        for ((object, _), own) in by_value {
            let invocations = own.dequeues.iter().map(|it| operations[*it as usize].invoked_ns);
            let first_seen_ns = invocations.min().unwrap_or(NEVER);
            if let (&[enqueue], &[dequeue]) = (&own.enqueues[..], &own.dequeues[..]) {
                elements[enqueue as usize].dequeue = Some(dequeue);
                queues[object as usize]
                    .awaited
                    .insert((operations[dequeue as usize].returned_ns, dequeue));
            }
            for enqueue in own.enqueues {
                elements[enqueue as usize].first_seen_ns = first_seen_ns;
                unseen.push(enqueue);
            }
        }
        unseen.sort_by_key(|it| std::cmp::Reverse(elements[*it as usize].first_seen_ns));
        QueueObjects { operations, ops, queues, elements, unseen, horizon_ns: -1, hash: 0 }
    }

    /// Returns whether `enqueue` would put its element in front of one that must leave first.
    fn overtakes(&self, enqueue: u32, queue: &JointQueue) -> bool {
        let element = self.elements[enqueue as usize];
        let Some(dequeue) = element.dequeue else {
            let stays = element.first_seen_ns == NEVER && !queue.has_indeterminate_dequeue;
            return stays && !queue.awaited.is_empty();
        };
        let own = &self.operations[dequeue as usize];
        if queue.awaited.first().is_some_and(|(returned_ns, _)| *returned_ns < own.invoked_ns) {
            return true;
        }
        let mut earlier = &own.predecessors;
        while let Some(&first) = earlier.first() {
            let is_awaited = |it: &u32| {
                queue.awaited.contains(&(self.operations[*it as usize].returned_ns, *it))
            };
            if earlier.iter().any(is_awaited) {
                return true;
            }
            earlier = &self.operations[first as usize].predecessors;
        }
        false
    }

    /// Returns the entry of `enqueue` in [`JointQueue::awaited`].
    fn awaited_entry(&self, enqueue: u32) -> Option<(i64, u32)> {
        let dequeue = self.elements[enqueue as usize].dequeue?;
        Some((self.operations[dequeue as usize].returned_ns, dequeue))
    }

    fn class(&self, enqueue: u32) -> u32 {
        self.operations[enqueue as usize].effect.expect("an enqueue has an effect").class
    }

    fn move_element(&mut self, enqueue: u32, place: Option<usize>) {
        self.toggle_in_hash(enqueue);
        self.elements[enqueue as usize].place = place.map(|it| it as u32);
        self.toggle_in_hash(enqueue);
    }

    fn toggle_in_hash(&mut self, enqueue: u32) {
        let element = self.elements[enqueue as usize];
        if let Some(place) = element.place
            && element.first_seen_ns <= self.horizon_ns
        {
            self.hash ^= hash_id(place.into(), self.class(enqueue).into());
        }
    }
}

impl JointObjects for QueueObjects<'_> {
    fn apply(&mut self, index: u32, effect: ObjectEffect) -> Result<bool, SearchCutoff> {
        let object = effect.object as usize;
        let queue = &self.queues[object];
        let front = queue.enqueues.get(queue.n_dequeued).copied();
        match (&self.ops[effect.class as usize], front) {
            (QueueOp::Empty, _) => Ok(front.is_none()),
            (QueueOp::Enqueue(_), _) => {
                if self.overtakes(index, queue) {
                    return Ok(false);
                }
                self.move_element(index, Some(queue.enqueues.len()));
                if let Some(entry) = self.awaited_entry(index) {
                    self.queues[object].awaited.remove(&entry);
                }
                self.queues[object].enqueues.push(index);
                Ok(true)
            }
            (_, None) => Ok(false),
            (dequeue, Some(front)) => {
                if let (QueueOp::Dequeue(seen), QueueOp::Enqueue(held)) =
                    (dequeue, &self.ops[self.class(front) as usize])
                    && seen != held
                {
                    return Ok(false);
                }
                self.move_element(front, None);
                self.queues[object].n_dequeued += 1;
                Ok(true)
            }
        }
    }

    fn undo(&mut self, index: u32, effect: ObjectEffect) {
        let entry = self.awaited_entry(index);
        let queue = &mut self.queues[effect.object as usize];
        match self.ops[effect.class as usize] {
            QueueOp::Empty => {}
            QueueOp::Enqueue(_) => {
                queue.enqueues.pop();
                queue.awaited.extend(entry);
                self.move_element(index, None);
            }
            QueueOp::Dequeue(_) | QueueOp::DequeueUnseen => {
                queue.n_dequeued -= 1;
                let place = queue.n_dequeued;
                let front = queue.enqueues[place];
                self.move_element(front, Some(place));
            }
        }
    }

    fn only_observes(&self, class: u32) -> bool {
        self.ops[class as usize] == QueueOp::Empty
    }

    fn hash(&mut self, horizon_ns: i64) -> u128 {
        self.horizon_ns = horizon_ns;
        while let Some(enqueue) =
            self.unseen.pop_if(|it| self.elements[*it as usize].first_seen_ns <= horizon_ns)
        {
            self.toggle_in_hash(enqueue);
        }
        self.hash
    }

    fn memory_bytes(&self) -> usize {
        self.elements.len() * size_of::<EnqueuedElement>()
    }
}
