//! Tracks which operations may be linearized next, in a time-ordered list of invocations and
//! returns from which linearized operations are unlinked.
//!
//! The list follows Lowe (Testing for Linearizability, CCPE 2017, section 3): any operation invoked
//! before the first return in the list may come next. Optional operations have no return. They wait
//! in one queue per class, since the earliest of equal operations can always replace the others.

use super::problem::SearchProblem;
use crate::history::interval::NEVER;

/// Sentinel for a missing item or slot.
const NONE: u32 = u32::MAX;

pub(super) struct PendingEvents {
    items: Vec<super::problem::SearchOperation>,
    /// Doubly linked list of events in time order, invocations first at ties. Node 0 is the head.
    nodes: Vec<EventNode>,
    /// For each operation, the index of its invocation event in `nodes`. It is 0 for operations
    /// that need not take effect, which have no events.
    invocations: Vec<u32>,
    returns: Vec<u32>,
    /// The operations that need not take effect, such as timed-out writes. Identical operations
    /// form one group, stored as `(operations in invocation order, number linearized so far)`.
    indeterminate_groups: Vec<(Vec<u32>, usize)>,
    /// Maps the `class` of an operation (its index among the distinct model operations) to its
    /// group in `indeterminate_groups`.
    group_of_class: Vec<u32>,
    /// Scratch space for choosing the next operation: for each class of equivalent operations, the
    /// candidate that returns first. All entries are `NONE` between calls.
    best: Vec<u32>,
    required_left: usize,
}

#[derive(Clone, Copy)]
struct EventNode {
    item: u32,
    is_return: bool,
    next: u32,
    previous: u32,
}

impl PendingEvents {
    pub(super) fn new<Op>(problem: &SearchProblem<Op>) -> PendingEvents {
        let items = problem.items.clone();
        let mut events: Vec<(i64, bool, u32)> = Vec::new();
        let mut optional: Vec<(Vec<u32>, usize)> = Vec::new();
        let mut optional_of_class = vec![NONE; problem.ops.len()];
        for (number, item) in (0..).zip(&items) {
            if item.must_take_effect() {
                events.push((item.invoked_ns, false, number));
                events.push((item.returned_ns, true, number));
                continue;
            }
            let slot = &mut optional_of_class[item.class as usize];
            if *slot == NONE {
                *slot = optional.len() as u32;
                optional.push((Vec::new(), 0));
            }
            optional[*slot as usize].0.push(number);
        }
        events.sort_unstable();
        let head = EventNode { item: NONE, is_return: false, next: 0, previous: 0 };
        let mut pending = PendingEvents {
            nodes: vec![head],
            invocations: vec![0; items.len()],
            returns: vec![0; items.len()],
            best: vec![NONE; problem.ops.len()],
            required_left: events.len() / 2,
            items,
            indeterminate_groups: optional,
            group_of_class: optional_of_class,
        };
        for (_, is_return, item) in events {
            let node = pending.nodes.len() as u32;
            let side = if is_return { &mut pending.returns } else { &mut pending.invocations };
            side[item as usize] = node;
            pending.nodes.push(EventNode { item, is_return, next: 0, previous: node - 1 });
            pending.nodes[node as usize - 1].next = node;
        }
        pending
    }

    /// Returns whether every required operation has been linearized.
    pub(super) fn is_done(&self) -> bool {
        self.required_left == 0
    }

    /// Fills `candidates` with the operations that can be linearized next, sorted by return time.
    /// Returns the most urgent operation: the first to return among those that must still be
    /// linearized.
    ///
    /// Of several identical operations, only the one that returns first is a candidate. That loses
    /// nothing, because identical operations can swap places in a linearization.
    pub(super) fn collect_next_operations(&mut self, candidates: &mut Vec<u32>) -> Option<u32> {
        candidates.clear();
        let mut node = self.nodes[0].next;
        while node != 0 && !self.nodes[node as usize].is_return {
            let item = self.nodes[node as usize].item;
            let best = &mut self.best[self.items[item as usize].class as usize];
            if *best == NONE
                || self.items[item as usize].returned_ns < self.items[*best as usize].returned_ns
            {
                *best = item;
            }
            candidates.push(item);
            node = self.nodes[node as usize].next;
        }
        let first = (node != 0).then(|| self.nodes[node as usize].item);
        let now_ns = first.map_or(NEVER, |first| self.items[first as usize].returned_ns);
        candidates.retain(|&item| self.best[self.items[item as usize].class as usize] == item);
        for (waiting, placed) in &self.indeterminate_groups {
            let Some(&item) = waiting.get(*placed) else { continue };
            let class = self.items[item as usize].class as usize;
            if self.best[class] == NONE && self.items[item as usize].invoked_ns <= now_ns {
                candidates.push(item);
            }
        }
        for &item in candidates.iter() {
            self.best[self.items[item as usize].class as usize] = NONE;
        }
        candidates.sort_unstable_by_key(|&item| (self.items[item as usize].returned_ns, item));
        first
    }

    /// Removes a candidate that has been linearized.
    pub(super) fn remove(&mut self, item: u32) {
        if !self.items[item as usize].must_take_effect() {
            self.indeterminate_group_mut(item).1 += 1;
            return;
        }
        self.required_left -= 1;
        for node in [self.invocations[item as usize], self.returns[item as usize]] {
            let EventNode { next, previous, .. } = self.nodes[node as usize];
            self.nodes[previous as usize].next = next;
            if next != 0 {
                self.nodes[next as usize].previous = previous;
            }
        }
    }

    /// Undoes `remove` for the most recently removed item.
    pub(super) fn restore(&mut self, item: u32) {
        if !self.items[item as usize].must_take_effect() {
            self.indeterminate_group_mut(item).1 -= 1;
            return;
        }
        self.required_left += 1;
        for node in [self.returns[item as usize], self.invocations[item as usize]] {
            let EventNode { next, previous, .. } = self.nodes[node as usize];
            self.nodes[previous as usize].next = node;
            if next != 0 {
                self.nodes[next as usize].previous = node;
            }
        }
    }

    /// Returns the position of a required item's return among the events.
    pub(super) fn return_position(&self, item: u32) -> u32 {
        self.returns[item as usize]
    }

    /// Returns the approximate memory use in bytes.
    pub(super) fn memory_bytes(&self) -> u64 {
        (self.nodes.len() * size_of::<EventNode>()
            + self.items.len() * (size_of::<super::problem::SearchOperation>() + 12)) as u64
    }

    fn indeterminate_group_mut(&mut self, item: u32) -> &mut (Vec<u32>, usize) {
        let slot = self.group_of_class[self.items[item as usize].class as usize];
        &mut self.indeterminate_groups[slot as usize]
    }
}
