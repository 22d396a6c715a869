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

/// The timestamps that determine where a write can appear in a 2-atomic order. They record when the
/// write began, when it was first acknowledged or read, and when the last read of its value began.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct WriteTimes {
    pub(super) begun_ns: i64,
    pub(super) known_ns: i64,
    pub(super) last_read_ns: i64,
}

impl WriteTimes {
    pub(super) fn from_written_value(value: &WrittenValue) -> WriteTimes {
        let WrittenValue { begun_ns, known_ns, last_read_ns, .. } = *value;
        WriteTimes { begun_ns, known_ns, last_read_ns }
    }
}

/// Returns the indices of a subset of writes that has no 2-atomic order, or `None` if all writes
/// can be ordered.
pub(super) fn find_2_atomicity_violation(writes: &[WriteTimes]) -> Option<Vec<usize>> {
    let mut rest = UnplacedWrites::new(writes);
    while !rest.known.is_empty() {
        if !rest.try_extend_order_backwards() {
            return Some(rest.known.iter().collect());
        }
    }
    None
}

/// The result of trying to place a write last in the order. That choice may force another write to
/// come just before it, which may force a third, and so on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PlacementOutcome {
    /// The write and its forced predecessors fit at the end of the order, and put no constraint on
    /// the remaining writes.
    Placed,
    /// The write cannot come last in any 2-atomic order.
    Conflict,
    /// The write forces more predecessors than the current search depth allows.
    DepthExceeded,
}

/// The writes that the search has not placed in the order yet.
struct UnplacedWrites<'a> {
    writes: &'a [WriteTimes],
    /// The writes, sorted by invocation time, latest first. The next two lists hold the same
    /// writes, sorted by `known_ns` and by `last_read_ns`.
    begun: DancingLinks,
    known: DancingLinks,
    last_read: DancingLinks,
}

impl<'a> UnplacedWrites<'a> {
    fn new(writes: &'a [WriteTimes]) -> UnplacedWrites<'a> {
        let latest_first = |time: fn(&WriteTimes) -> i64| {
            let mut order: Vec<usize> = (0..writes.len()).collect();
            order.light_sort_by_key(|&index| std::cmp::Reverse(time(&writes[index])));
            DancingLinks::from_order(&order)
        };
        UnplacedWrites {
            writes,
            begun: latest_first(|block| block.begun_ns),
            known: latest_first(|block| block.known_ns),
            last_read: latest_first(|block| block.last_read_ns),
        }
    }

    /// Places one or more writes at the end of the 2-atomic order, which is built from back to
    /// front. They must put no constraint on the remaining writes. Returns false if no write can
    /// come last.
    fn try_extend_order_backwards(&mut self) -> bool {
        let latest_begin_ns =
            self.begun.iter().next().map_or(TIME_MIN, |it| self.writes[it].begun_ns);
        let can_be_last = |index: &usize| self.writes[*index].known_ns >= latest_begin_ns;
        let mut depth_max = 1;
        // Fast path: the first choice nearly always succeeds at depth 1.
        let first = self.known.iter().next().filter(can_be_last);
        if first.is_some_and(|first| {
            self.try_place_at_end(first, depth_max) == PlacementOutcome::Placed
        }) {
            return true;
        }
        let mut choices: Vec<usize> = self.known.iter().take_while(can_be_last).collect();
        while !choices.is_empty() {
            depth_max *= 2;
            let mut left = Vec::new();
            for choice in choices {
                match self.try_place_at_end(choice, depth_max) {
                    PlacementOutcome::Placed => return true,
                    PlacementOutcome::Conflict => {}
                    PlacementOutcome::DepthExceeded => left.push(choice),
                }
            }
            choices = left;
        }
        false
    }

    /// Tries to place a write at the end of the order. If that forces another write to come just
    /// before it, places that one too, and so on. Undoes everything unless the outcome is `Placed`.
    fn try_place_at_end(&mut self, write_index: usize, depth_max: usize) -> PlacementOutcome {
        let mut taken = Vec::new();
        let mut next = write_index;
        let outcome = loop {
            if taken.len() == depth_max {
                break PlacementOutcome::DepthExceeded;
            }
            let known_ns = self.writes[next].known_ns;
            self.remove_write(next);
            taken.push(next);
            if self.begun.iter().next().is_some_and(|it| self.writes[it].begun_ns > known_ns) {
                break PlacementOutcome::Conflict;
            }
            let mut read_later =
                self.last_read.iter().take_while(|&it| self.writes[it].last_read_ns > known_ns);
            match (read_later.next(), read_later.next()) {
                (None, _) => return PlacementOutcome::Placed,
                (Some(forced), None) => next = forced,
                (Some(_), Some(_)) => break PlacementOutcome::Conflict,
            }
        };
        while let Some(index) = taken.pop() {
            self.restore_write(index);
        }
        outcome
    }

    fn remove_write(&mut self, index: usize) {
        self.sorted_lists_mut().into_iter().for_each(|list| list.remove(index));
    }

    /// Undoes the last removal.
    fn restore_write(&mut self, index: usize) {
        self.sorted_lists_mut().into_iter().for_each(|list| list.restore(index));
    }

    fn sorted_lists_mut(&mut self) -> [&mut DancingLinks; 3] {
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
