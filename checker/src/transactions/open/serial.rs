//! Searches for a serial order by executing the transactions one at a time, with backtracking.
//!
//! Only a few transactions can run next at any point. The search tries one and undoes it at a dead
//! end (Wing and Gong 1993). A set of executed transactions that failed with the same key states is
//! not explored again (Lowe 2017). A read-only transaction never blocks others, so it runs as early
//! as possible.

use std::hash::BuildHasher;

use rustc_hash::{FxBuildHasher, FxHashSet};

use super::script::{Act, Held, Script, did_before};
use crate::sorting::LightSort as _;
use crate::transactions::data::{Key, Outcome, Transactions};
use crate::transactions::effort::Effort;
use crate::transactions::level::Order;

/// The result of the search for a serial order.
pub(super) struct Found {
    /// Whether a serial order exists; `None` if the search was inconclusive.
    pub(super) is_possible: Option<bool>,
    /// The order, or the longest valid prefix found. Indeterminate transactions that it omits are
    /// taken to have aborted.
    pub(super) order: Vec<u32>,
}

/// Maximum number of candidates for the next transaction when real time does not bound them.
const WINDOW: usize = 64;

/// Maximum number of clients for which the search tracks each session separately.
const CLIENTS_MAX: usize = 256;

/// Maximum number of visited configurations to remember, at 16 bytes each.
const MOMENTS_MAX: usize = 4_000_000;

/// Searches for a serial order that respects the constraint `order`. Each transaction tried costs
/// one step of `budget`.
pub(super) fn search(
    all: &Transactions,
    script: &Script,
    order: Order,
    effort: &mut Effort<'_>,
) -> Found {
    let mut search = Search::new(all, script, order);
    let found = search.run(effort);
    if found == Some(true) {
        // A longer dead-end prefix may have contained more indeterminate transactions.
        search.longest = search.frames.iter().filter_map(|frame| frame.taken).collect();
    } else {
        search.keep_longest();
    }
    Found {
        is_possible: found.filter(|is_possible| *is_possible || !search.is_cut),
        order: search.longest,
    }
}

/// One level of the backtracking stack: the choice of the next transaction.
struct Frame {
    /// The untried candidates, most likely last.
    next: Vec<u32>,
    /// Whether the indeterminate transactions need no further consideration here.
    is_whole: bool,
    /// The transaction executed at this level; `undo` has the key states that it replaced.
    taken: Option<u32>,
    undo: Vec<(Key, Held)>,
}

struct Search<'s> {
    all: &'s Transactions,
    script: &'s Script,
    order: Order,
    /// The successful transactions in invocation order; likewise for the indeterminate ones.
    certain: Vec<u32>,
    possible: Vec<u32>,
    /// All entries of `successful` before this index have been executed.
    low: usize,
    /// Under session order, each client's successful transactions and how many leading ones have
    /// been executed. Empty if there are too many clients.
    clients: Vec<(Vec<u32>, usize)>,
    is_done: Vec<bool>,
    n_left: usize,
    held: Vec<Held>,
    /// The lists and counters, whose state depends on their previous state.
    grown: FxHashSet<Key>,
    /// Hash of the current configuration: the executed set and all key states.
    moment: u128,
    seen: FxHashSet<u128>,
    frames: Vec<Frame>,
    /// The longest valid prefix so far; its first `n_common` entries match `frames`.
    longest: Vec<u32>,
    n_common: usize,
    /// Whether a candidate was ever skipped, in which case failure proves nothing.
    is_cut: bool,
}

/// Returns a 128-bit hash, because a collision of configurations could cause a false positive.
fn hash(of: impl std::hash::Hash) -> u128 {
    let mixed = |mut number: u64| {
        number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        number ^ (number >> 31)
    };
    let one = FxBuildHasher.hash_one((&of, 1_u8));
    let other = FxBuildHasher.hash_one((0x9e37_79b9_u32, &of, 2_u8));
    u128::from(mixed(one)) << 64 | u128::from(mixed(other.rotate_left(17)))
}

/// Groups the successful transactions by session. Returns no groups if there are too many.
fn clients(all: &Transactions) -> Vec<(Vec<u32>, usize)> {
    let n_clients = all.sessions.iter().max().map_or(0, |last| *last as usize + 1);
    if n_clients > CLIENTS_MAX {
        return Vec::new();
    }
    let mut clients = vec![(Vec::new(), 0); n_clients];
    for (place, &client) in (0..).zip(&all.sessions) {
        if all.transactions[place as usize].outcome == Outcome::Ok {
            clients[client as usize].0.push(place);
        }
    }
    clients
}

impl<'s> Search<'s> {
    fn new(all: &'s Transactions, script: &'s Script, order: Order) -> Search<'s> {
        let with = |outcome: Outcome| {
            let places = 0..all.len() as u32;
            places.filter(move |&place| all.transactions[place as usize].outcome == outcome)
        };
        let certain: Vec<u32> = with(Outcome::Ok).collect();
        let grows =
            |(key, act): &(Key, Act)| matches!(act, Act::Append(_) | Act::Add(_)).then_some(*key);
        Search {
            n_left: certain.len(),
            certain,
            possible: with(Outcome::Unknown).collect(),
            low: 0,
            clients: if order == Order::Session { clients(all) } else { Vec::new() },
            is_done: vec![false; all.len()],
            held: (0..all.n_keys() as u32).map(|key| script.first(Key(key))).collect(),
            grown: script.transactions.iter().flatten().filter_map(grows).collect(),
            moment: 0,
            seen: FxHashSet::default(),
            frames: Vec::new(),
            longest: Vec::new(),
            n_common: 0,
            // With this many transactions, a failed search could not yield a witness.
            is_cut: order == Order::Session && all.len() > WINDOW,
            all,
            script,
            order,
        }
    }

    /// Returns whether an order was found, or `None` if the budget or the visited set ran out.
    fn run(&mut self, effort: &mut Effort<'_>) -> Option<bool> {
        loop {
            if self.n_left == 0 {
                return Some(true);
            }
            let is_new = self.seen.insert(self.moment);
            let next = if is_new { self.next(false) } else { Vec::new() };
            self.frames.push(Frame { next, is_whole: !is_new, taken: None, undo: Vec::new() });
            if self.seen.len() > MOMENTS_MAX {
                return None;
            }
            while !self.step(effort)? {
                self.keep_longest();
                self.frames.pop();
                self.n_common = self.n_common.min(self.frames.len().saturating_sub(1));
                if self.frames.is_empty() {
                    return Some(false);
                }
                self.take_back();
            }
        }
    }

    fn keep_longest(&mut self) {
        let is_last_taken = self.frames.last().is_some_and(|frame| frame.taken.is_some());
        let n_taken = self.frames.len() - usize::from(!is_last_taken && !self.frames.is_empty());
        if n_taken > self.longest.len() {
            self.longest.truncate(self.n_common);
            let more = self.frames[self.n_common..].iter().filter_map(|frame| frame.taken);
            self.longest.extend(more);
            self.n_common = self.longest.len();
        }
    }

    /// Executes the next viable candidate of the top frame. Returns `false` if none is left.
    fn step(&mut self, effort: &mut Effort<'_>) -> Option<bool> {
        loop {
            while let Some(place) = self.frames.last_mut().and_then(|frame| frame.next.pop()) {
                effort.spend(1)?;
                if self.take(place) {
                    return Some(true);
                }
            }
            // Try indeterminate transactions only after all successful ones have failed.
            if self.frames.last().is_none_or(|frame| frame.is_whole) {
                return Some(false);
            }
            let next = self.next(true);
            if let Some(frame) = self.frames.last_mut() {
                (frame.next, frame.is_whole) = (next, true);
            }
        }
    }

    fn hold(&mut self, key: Key, held: Held) -> Held {
        let before = std::mem::replace(&mut self.held[key.0 as usize], held);
        self.moment ^= hash((key, &before)) ^ hash((key, &self.held[key.0 as usize]));
        before
    }

    fn take(&mut self, place: u32) -> bool {
        let script = self.script;
        let mut undo: Vec<(Key, Held)> = Vec::new();
        let fits = script.steps(place).iter().all(|(key, act)| {
            if act.changes() {
                let Some(after) = script.after(&self.held[key.0 as usize], act) else {
                    return false;
                };
                let before = self.hold(*key, after);
                undo.push((*key, before));
            }
            script.seen(act).is_none_or(|seen| seen == self.held[key.0 as usize])
        });
        if !fits {
            undo.into_iter().rev().for_each(|(key, held)| drop(self.hold(key, held)));
            return false;
        }
        self.mark(place, true);
        if let Some(frame) = self.frames.last_mut() {
            if undo.is_empty() {
                frame.next.clear();
                frame.is_whole = true;
            }
            (frame.taken, frame.undo) = (Some(place), undo);
        }
        true
    }

    fn take_back(&mut self) {
        let Some(frame) = self.frames.last_mut() else { return };
        let (taken, undo) = (frame.taken.take(), std::mem::take(&mut frame.undo));
        undo.into_iter().rev().for_each(|(key, held)| drop(self.hold(key, held)));
        if let Some(place) = taken {
            self.mark(place, false);
        }
    }

    fn mark(&mut self, place: u32, is_done: bool) {
        self.is_done[place as usize] = is_done;
        self.moment ^= hash(place);
        if self.all.transactions[place as usize].outcome != Outcome::Ok {
            return;
        }
        if !self.clients.is_empty() {
            let (own, n_done) = &mut self.clients[self.all.sessions[place as usize] as usize];
            if is_done {
                while own.get(*n_done).is_some_and(|&place| self.is_done[place as usize]) {
                    *n_done += 1;
                }
            } else {
                *n_done = own.partition_point(|&other| other < place).min(*n_done);
            }
        }
        if is_done {
            self.n_left -= 1;
            while self.certain.get(self.low).is_some_and(|&place| self.is_done[place as usize]) {
                self.low += 1;
            }
        } else {
            self.n_left += 1;
            self.low = self.low.min(self.certain.partition_point(|&other| other < place));
        }
    }

    /// Returns the successful or the indeterminate transactions that may run next, most likely
    /// last.
    fn next(&mut self, of_unknown: bool) -> Vec<u32> {
        let transactions = &self.all.transactions;
        let is_in_time = self.order == Order::RealTime;
        let mut latest_ns = u64::MAX;
        let mut next: Vec<u32> = self.first_of_clients();
        let certain = if self.clients.is_empty() { &self.certain[self.low..] } else { &[] };
        for &place in certain {
            let one = &transactions[place as usize];
            if one.invoked_ns > latest_ns {
                break;
            }
            if next.len() >= WINDOW && !is_in_time {
                self.is_cut = true;
                break;
            }
            if self.is_done[place as usize] {
                continue;
            }
            if is_in_time {
                let ended_ns = one.returned_ns.saturating_add(self.all.clock_error_ns);
                latest_ns = latest_ns.min(ended_ns);
            }
            next.push(place);
        }
        let is_first = |place: &u32| {
            let is_earlier = |other: &u32| did_before(self.all, *other, *place);
            self.order == Order::Free || !next.iter().any(is_earlier)
        };
        if !of_unknown {
            let mut first: Vec<u32> = next.iter().copied().filter(is_first).collect();
            first.light_sort_by_key(|&place| {
                std::cmp::Reverse(transactions[place as usize].returned_ns)
            });
            return first;
        }
        // A transaction beyond the window must wait, as its session predecessors may be unexecuted.
        let is_whole = is_in_time || !self.clients.is_empty();
        let in_sight = next.last().copied().filter(|_| next.len() >= WINDOW && !is_whole);
        let may_be_next = |place: &u32| {
            !self.is_done[*place as usize]
                && transactions[*place as usize].invoked_ns <= latest_ns
                && in_sight.is_none_or(|last| *place < last)
        };
        let wanted = self.wanted(&next);
        let helps = |place: &u32| match self.script.steps(*place) {
            // A lone blind write can wait until some candidate needs to read it.
            [(key, act @ (Act::Write(_) | Act::Delete))] if !self.grown.contains(key) => {
                let after = self.script.after(&Held::Nothing, act);
                after.is_some_and(|after| wanted.contains(&(*key, after)))
            }
            steps => steps.iter().any(|(_, act)| act.changes()),
        };
        let possible = self.possible.iter().copied();
        possible.filter(may_be_next).filter(is_first).filter(helps).collect()
    }

    /// Returns the transactions that may run next in each session; several, if they overlapped.
    fn first_of_clients(&self) -> Vec<u32> {
        let mut next: Vec<u32> = Vec::new();
        for (own, n_done) in &self.clients {
            let begin = next.len();
            for &place in own[*n_done..].iter().filter(|&&place| !self.is_done[place as usize]) {
                if next[begin..].iter().any(|&first| did_before(self.all, first, place)) {
                    break;
                }
                next.push(place);
            }
        }
        next
    }

    /// Returns the key states that the transactions `next` read but that do not currently hold.
    fn wanted(&self, next: &[u32]) -> FxHashSet<(Key, Held)> {
        let steps = next.iter().flat_map(|&place| self.script.steps(place));
        let wanted = steps.filter_map(|(key, act)| match act {
            Act::Read(seen) if *seen != self.held[key.0 as usize] => Some((*key, seen.clone())),
            _ => None,
        });
        wanted.collect()
    }
}
