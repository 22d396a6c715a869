//! Whether each read of a register can return one of the last two values.
//!
//! Source: Golab, Hurwitz and Li, "On the k-Atomicity-Verification Problem", ICDCS 2013 (the
//! algorithm with limited backtracking).
//!
//! **The question.** Writes must be put in an order such that
//!
//! - u stands before v if u was known before v began, and
//! - if u was known before a read of x began, u stands at most one place after x.
//!
//! **The search.** The order is built from its end. The last write v must have been known no earlier
//! than any other began. Reads that began after v was known can only have seen v or the write
//! before it: if they saw none but v, all that is left is a question of its own; if they saw one
//! other, that one must stand next; if they saw two, v is the wrong one. So each choice leads along
//! a forced path, until the rest is free again or the path is wrong. Once the rest is free, no other
//! choice needs to be tried: leaving writes out never makes an order impossible.
//!
//! The paths of all choices are followed in turn, each twice as far as before, so that a long wrong
//! one costs no more than the right one times the number of choices, which are concurrent writes.

use super::registers::{ALWAYS, Value};
use crate::sorting::LightSort as _;

/// A value as the search sees it.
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

/// `None` if there is such an order; else what could not be put in order, a part of all that is
/// itself impossible.
pub(super) fn impossible_part(blocks: &[Block]) -> Option<Vec<usize>> {
    let mut rest = Rest::of(blocks);
    while !rest.known.is_empty() {
        if !rest.take_last() {
            return Some(rest.known.iter().collect());
        }
    }
    None
}

/// How a path of forced writes ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Path {
    /// What is left is free.
    Free,
    /// No order ends like this.
    Wrong,
    /// It goes on.
    Long,
}

/// What has no place yet.
struct Rest<'a> {
    blocks: &'a [Block],
    /// The same blocks, each list with the latest first.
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

    /// Takes away some writes that can stand at the end, such that the rest is free.
    fn take_last(&mut self) -> bool {
        let latest_begin_ns =
            self.begun.iter().next().map_or(ALWAYS, |it| self.blocks[it].begun_ns);
        let can_be_last = |place: &usize| self.blocks[*place].known_ns >= latest_begin_ns;
        let mut steps = 1;
        // Nearly always the first choice is free at once.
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

    /// Follows the path that begins with `last`; what it took is put back unless the rest is free.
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

/// A list from which places are taken and put back in the opposite order, each in constant time
/// (Knuth's "dancing links").
struct Linked {
    /// For each place the next one; the last entry is the head.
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
