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

use super::registers::{ALWAYS, Value};
use crate::sorting::LightSort as _;

/// The times of a write and its reads that constrain the search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Block {
    pub(super) begun_ns: i64,
    pub(super) known_ns: i64,
    pub(super) last_read_ns: i64,
}

impl Block {
    pub(super) fn of(value: &Value) -> Block {
        let Value { begun_ns, known_ns, last_read_ns, .. } = *value;
        Block { begun_ns, known_ns, last_read_ns }
    }
}

/// Returns the indices of a subset of writes that has no 2-atomic order, or `None` if all writes
/// can be ordered.
pub(super) fn impossible_part(blocks: &[Block]) -> Option<Vec<usize>> {
    let mut rest = Rest::of(blocks);
    while !rest.known.is_empty() {
        if !rest.take_last() {
            return Some(rest.known.iter().collect());
        }
    }
    None
}

/// The result of following a chain of forced writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Path {
    /// The remaining writes form an independent subproblem.
    Free,
    /// No valid order ends with this chain.
    Wrong,
    /// The chain is longer than the depth limit.
    Long,
}

/// The writes that the search has not placed in the order yet.
struct Rest<'a> {
    blocks: &'a [Block],
    /// This list and the next two hold the same writes, each sorted by one time, latest first.
    begun: Linked,
    known: Linked,
    last_read: Linked,
}

impl<'a> Rest<'a> {
    fn of(blocks: &'a [Block]) -> Rest<'a> {
        let latest_first = |time: fn(&Block) -> i64| {
            let mut order: Vec<usize> = (0..blocks.len()).collect();
            order.light_sort_by_key(|&place| std::cmp::Reverse(time(&blocks[place])));
            Linked::of(&order)
        };
        Rest {
            blocks,
            begun: latest_first(|block| block.begun_ns),
            known: latest_first(|block| block.known_ns),
            last_read: latest_first(|block| block.last_read_ns),
        }
    }

    /// Removes a valid suffix of the order that leaves an independent subproblem. Returns false if
    /// there is no such suffix.
    fn take_last(&mut self) -> bool {
        let latest_begin_ns =
            self.begun.iter().next().map_or(ALWAYS, |it| self.blocks[it].begun_ns);
        let can_be_last = |place: &usize| self.blocks[*place].known_ns >= latest_begin_ns;
        let mut steps = 1;
        // Fast path: the first choice nearly always succeeds at depth 1.
        let first = self.known.iter().next().filter(can_be_last);
        if first.is_some_and(|first| self.follow(first, steps) == Path::Free) {
            return true;
        }
        let mut choices: Vec<usize> = self.known.iter().take_while(can_be_last).collect();
        while !choices.is_empty() {
            steps *= 2;
            let mut left = Vec::new();
            for choice in choices {
                match self.follow(choice, steps) {
                    Path::Free => return true,
                    Path::Wrong => {}
                    Path::Long => left.push(choice),
                }
            }
            choices = left;
        }
        false
    }

    /// Removes the chain of forced writes that starts at `last`, and restores it unless the outcome
    /// is `Independent`.
    fn follow(&mut self, last: usize, steps: usize) -> Path {
        let mut taken = Vec::new();
        let mut next = last;
        let path = loop {
            if taken.len() == steps {
                break Path::Long;
            }
            let known_ns = self.blocks[next].known_ns;
            self.remove(next);
            taken.push(next);
            if self.begun.iter().next().is_some_and(|it| self.blocks[it].begun_ns > known_ns) {
                break Path::Wrong;
            }
            let mut read_later =
                self.last_read.iter().take_while(|&it| self.blocks[it].last_read_ns > known_ns);
            match (read_later.next(), read_later.next()) {
                (None, _) => return Path::Free,
                (Some(forced), None) => next = forced,
                (Some(_), Some(_)) => break Path::Wrong,
            }
        };
        while let Some(place) = taken.pop() {
            self.put_back(place);
        }
        path
    }

    fn remove(&mut self, place: usize) {
        self.lists().into_iter().for_each(|list| list.remove(place));
    }

    /// Undoes the last removal.
    fn put_back(&mut self, place: usize) {
        self.lists().into_iter().for_each(|list| list.put_back(place));
    }

    fn lists(&mut self) -> [&mut Linked; 3] {
        [&mut self.begun, &mut self.known, &mut self.last_read]
    }
}

/// A doubly linked list of indices with constant-time removal and undo in reverse order (Knuth's
/// "dancing links").
struct Linked {
    /// The successor of each index. The last element is the list head.
    next: Vec<usize>,
    previous: Vec<usize>,
}

impl Linked {
    fn of(order: &[usize]) -> Linked {
        let head = order.len();
        let mut list = Linked { next: vec![head; head + 1], previous: vec![head; head + 1] };
        let mut last = head;
        for &place in order {
            (list.next[last], list.previous[place]) = (place, last);
            last = place;
        }
        (list.next[last], list.previous[head]) = (head, last);
        list
    }

    fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }

    fn iter(&self) -> impl Iterator<Item = usize> {
        let head = self.next.len() - 1;
        let some = move |place: usize| (place != head).then_some(place);
        std::iter::successors(some(self.next[head]), move |&place| some(self.next[place]))
    }

    fn remove(&mut self, place: usize) {
        let (next, previous) = (self.next[place], self.previous[place]);
        (self.next[previous], self.previous[next]) = (next, previous);
    }

    fn put_back(&mut self, place: usize) {
        let (next, previous) = (self.next[place], self.previous[place]);
        (self.next[previous], self.previous[next]) = (place, place);
    }
}
