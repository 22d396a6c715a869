//! Checks 2-atomicity: whether every read of a register returns one of the last two values.
//!
//! Source: Golab, Hurwitz and Li, "On the k-Atomicity-Verification Problem", ICDCS 2013 (the
//! algorithm with limited backtracking).
//!
//! **Problem.** A write is *known* once it, or a read of its value, has completed. Find an order of
//! the writes such that
//!
//! - u precedes v if u was known before v was invoked, and
//! - if u was known before a read of x was invoked, u is at most one position after x.
//!
//! **Search.** The order is built backwards. The last write v must not be known before any other
//! write is invoked. Reads invoked after v was known can only observe v or its predecessor. If they
//! observe only v, the remaining writes are an independent subproblem. If they observe one other
//! write, it is forced to be the predecessor. If they observe two, v cannot be last. So each choice
//! starts a forced chain that ends in an independent subproblem or a conflict. The first case needs
//! no backtracking, because removing writes never makes an order impossible.
//!
//! All choices are tried in turn with a depth limit that doubles each round. The cost is therefore
//! bounded by the length of the successful chain times the number of concurrent writes.

use super::registers::{TIME_MIN, WrittenValue};
use crate::sorting::LightSort as _;

/// The times of a write and its reads that constrain the search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct WriteTimes {
    pub(super) begun_ns: i64,
    pub(super) known_ns: i64,
    pub(super) last_read_ns: i64,
}

impl WriteTimes {
    pub(super) fn from_value(value: &WrittenValue) -> WriteTimes {
        let WrittenValue { begun_ns, known_ns, last_read_ns, .. } = *value;
        WriteTimes { begun_ns, known_ns, last_read_ns }
    }
}

/// Returns the indices of a subset of writes that has no 2-atomic order, or `None` if all writes
/// can be ordered.
pub(super) fn find_unorderable_writes(writes: &[WriteTimes]) -> Option<Vec<usize>> {
    let mut rest = UnorderedWrites::new(writes);
    while !rest.known.is_empty() {
        if !rest.remove_suffix() {
            return Some(rest.known.iter().collect());
        }
    }
    None
}

/// The result of following a chain of forced writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ChainOutcome {
    /// The remaining writes form an independent subproblem.
    Independent,
    /// No valid order ends with this chain.
    Conflict,
    /// The chain is longer than the depth limit.
    DepthExceeded,
}

/// The writes that the search has not placed in the order yet.
struct UnorderedWrites<'a> {
    writes: &'a [WriteTimes],
    /// This list and the next two hold the same writes, each sorted by one time, latest first.
    begun: DancingLinks,
    known: DancingLinks,
    last_read: DancingLinks,
}

impl<'a> UnorderedWrites<'a> {
    fn new(writes: &'a [WriteTimes]) -> UnorderedWrites<'a> {
        let latest_first = |time: fn(&WriteTimes) -> i64| {
            let mut order: Vec<usize> = (0..writes.len()).collect();
            order.light_sort_by_key(|&index| std::cmp::Reverse(time(&writes[index])));
            DancingLinks::from_order(&order)
        };
        UnorderedWrites {
            writes,
            begun: latest_first(|block| block.begun_ns),
            known: latest_first(|block| block.known_ns),
            last_read: latest_first(|block| block.last_read_ns),
        }
    }

    /// Removes a valid suffix of the order that leaves an independent subproblem. Returns false if
    /// there is no such suffix.
    fn remove_suffix(&mut self) -> bool {
        let latest_begin_ns =
            self.begun.iter().next().map_or(TIME_MIN, |it| self.writes[it].begun_ns);
        let can_be_last = |index: &usize| self.writes[*index].known_ns >= latest_begin_ns;
        let mut depth_max = 1;
        // Fast path: the first choice nearly always succeeds at depth 1.
        let first = self.known.iter().next().filter(can_be_last);
        if first
            .is_some_and(|first| self.follow_chain(first, depth_max) == ChainOutcome::Independent)
        {
            return true;
        }
        let mut choices: Vec<usize> = self.known.iter().take_while(can_be_last).collect();
        while !choices.is_empty() {
            depth_max *= 2;
            let mut left = Vec::new();
            for choice in choices {
                match self.follow_chain(choice, depth_max) {
                    ChainOutcome::Independent => return true,
                    ChainOutcome::Conflict => {}
                    ChainOutcome::DepthExceeded => left.push(choice),
                }
            }
            choices = left;
        }
        false
    }

    /// Removes the chain of forced writes that starts at `last`, and restores it unless the outcome
    /// is `Independent`.
    fn follow_chain(&mut self, last: usize, depth_max: usize) -> ChainOutcome {
        let mut taken = Vec::new();
        let mut next = last;
        let outcome = loop {
            if taken.len() == depth_max {
                break ChainOutcome::DepthExceeded;
            }
            let known_ns = self.writes[next].known_ns;
            self.remove(next);
            taken.push(next);
            if self.begun.iter().next().is_some_and(|it| self.writes[it].begun_ns > known_ns) {
                break ChainOutcome::Conflict;
            }
            let mut read_later =
                self.last_read.iter().take_while(|&it| self.writes[it].last_read_ns > known_ns);
            match (read_later.next(), read_later.next()) {
                (None, _) => return ChainOutcome::Independent,
                (Some(forced), None) => next = forced,
                (Some(_), Some(_)) => break ChainOutcome::Conflict,
            }
        };
        while let Some(index) = taken.pop() {
            self.restore(index);
        }
        outcome
    }

    fn remove(&mut self, index: usize) {
        self.lists().into_iter().for_each(|list| list.remove(index));
    }

    /// Undoes the last removal.
    fn restore(&mut self, index: usize) {
        self.lists().into_iter().for_each(|list| list.restore(index));
    }

    fn lists(&mut self) -> [&mut DancingLinks; 3] {
        [&mut self.begun, &mut self.known, &mut self.last_read]
    }
}

/// A doubly linked list of indices with constant-time removal and undo in reverse order (Knuth's
/// "dancing links").
struct DancingLinks {
    /// The successor of each index. The last element is the list head.
    next: Vec<usize>,
    previous: Vec<usize>,
}

impl DancingLinks {
    fn from_order(order: &[usize]) -> DancingLinks {
        let head = order.len();
        let mut list = DancingLinks { next: vec![head; head + 1], previous: vec![head; head + 1] };
        let mut last = head;
        for &index in order {
            (list.next[last], list.previous[index]) = (index, last);
            last = index;
        }
        (list.next[last], list.previous[head]) = (head, last);
        list
    }

    fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }

    fn iter(&self) -> impl Iterator<Item = usize> {
        let head = self.next.len() - 1;
        let some = move |index: usize| (index != head).then_some(index);
        std::iter::successors(some(self.next[head]), move |&index| some(self.next[index]))
    }

    fn remove(&mut self, index: usize) {
        let (next, previous) = (self.next[index], self.previous[index]);
        (self.next[previous], self.previous[next]) = (next, previous);
    }

    fn restore(&mut self, index: usize) {
        let (next, previous) = (self.next[index], self.previous[index]);
        (self.next[previous], self.previous[next]) = (index, index);
    }
}
