//! The general linearizability search: depth-first, with memoisation and backtracking.
//!
//! This is Wing and Gong 1993 with Lowe's memoisation (2017). A configuration is the set of
//! linearized operations plus the state. The set is never stored. Its hash is the sum, modulo
//! 2^128, of one pseudo-random number per operation, so a step and its undo cost one addition each,
//! where Porcupine clones and rehashes n bits per entry. The state is an exact id ([`StateSpace`]).
//!
//! **Collisions.** A hash collision would make the search skip an unexplored configuration. It
//! could then wrongly report `invalid`, but never `valid`, because orders are replayed. Among N
//! configurations the probability is about N² / 2^129, or 10^-21 for a thousand million. Each
//! `invalid` is also confirmed on its window by a second search with another salt, and by brute
//! force if the window is small (`refutation`). The salts are not secret, so a crafted file could
//! still cause collisions.
//!
//! Two rules avoid needless branching. First, an allowed observer ([`Model::observes`]) is
//! linearized at once, since any order that has it later can move it here. (A write of the current
//! value cannot, as it may be needed later to restore that value.) Second, of equal operations only
//! the first to return is tried ([`PendingEvents`]). A mutex, or a counter whose adds are all
//! equal, therefore never branches: only one kind of operation can change each state, so the search
//! is one exact pass (greedy, earliest deadline first).

use std::collections::HashSet;
use std::hash::{BuildHasherDefault, Hasher};

use super::pending::Pending;
use super::problem::Problem;
use super::space::{Space, table_bytes};
use crate::linearizability::budget::{Ended, Meter};
use crate::model::Model;

/// Result of the general search.
#[derive(Debug)]
pub(super) enum Outcome {
    /// Item indices in an order that respects the model and real time.
    Order(Vec<u32>),
    /// No linearization exists.
    Stuck(Progress),
    /// The search was cut off before reaching a verdict.
    Ended(Ended, Progress),
}

/// The furthest point in the history that a search has linearized.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The longest linearization found. It contains every item that returned before `next_due`.
    pub(super) order: Vec<u32>,
    /// The first item that could not be linearized before its return, or that was next due when the
    /// search was cut off.
    pub(super) first: Option<u32>,
}

struct Frame {
    item: u32,
    state_before: u32,
    /// Index of the next candidate to try instead of `item`, or `None` if no alternative is needed.
    next: Option<u32>,
}

/// Searches for a linearization of `problem`. `salt` seeds the configuration hash.
pub(super) fn search<M: Model>(
    model: &M,
    problem: &Problem<M::Op>,
    salt: u64,
    meter: &Meter<'_>,
) -> Outcome {
    let mut search = Search {
        model,
        problem,
        salt,
        pending: Pending::of(problem),
        space: Space::new(model, &problem.ops),
        seen: HashSet::default(),
        hash: 0,
        state: Space::<M>::INITIAL,
        frames: Vec::new(),
        candidates: Vec::new(),
        best: Progress::default(),
        best_place: 0,
        shared: 0,
    };
    search.run(meter)
}

struct Search<'a, M: Model> {
    model: &'a M,
    problem: &'a Problem<M::Op>,
    salt: u64,
    pending: Pending,
    space: Space<'a, M>,
    seen: HashSet<u128, BuildHasherDefault<Already>>,
    hash: u128,
    state: u32,
    frames: Vec<Frame>,
    candidates: Vec<u32>,
    best: Progress,
    /// Event position of the return of `best.next_due`.
    best_place: u32,
    /// Number of leading frames that are unchanged since `best` was recorded.
    shared: usize,
}

impl<M: Model> Search<'_, M> {
    fn run(&mut self, meter: &Meter<'_>) -> Outcome {
        let mut from = 0;
        loop {
            if self.pending.is_done() {
                return Outcome::Order(self.frames.iter().map(|frame| frame.item).collect());
            }
            let first = self.pending.candidates(&mut self.candidates);
            if let Err(end) = meter
                .hold(self.bytes() as usize)
                .and_then(|()| meter.spend(self.space.take_comparisons()))
            {
                self.note(first);
                return Outcome::Ended(end, std::mem::take(&mut self.best));
            }
            if let Some((item, after, next)) = self.choose(from) {
                self.advance(item, after, next);
                from = 0;
                continue;
            }
            self.note(first);
            match self.take_back() {
                Some(next) => from = next,
                None => return Outcome::Stuck(std::mem::take(&mut self.best)),
            }
        }
    }

    /// Returns the next candidate worth trying from index `from`, the resulting state, and where to
    /// resume after backtracking.
    fn choose(&mut self, from: u32) -> Option<(u32, u32, Option<u32>)> {
        if from == 0 {
            for place in 0..self.candidates.len() {
                let item = self.candidates[place];
                let is_free = self.model.observes(self.problem.op(item))
                    && self.problem.items[item as usize].is_required();
                if is_free && self.step(item) == Some(self.state) {
                    return self.is_new(item, self.state).then_some((item, self.state, None));
                }
            }
        }
        for place in from as usize..self.candidates.len() {
            let item = self.candidates[place];
            // An optional operation that does not change the state is never needed.
            let Some(after) = self.step(item) else { continue };
            if after == self.state && !self.problem.items[item as usize].is_required() {
                continue;
            }
            if self.is_new(item, after) {
                return Some((item, after, Some(place as u32 + 1)));
            }
        }
        None
    }

    fn step(&mut self, item: u32) -> Option<u32> {
        self.space.step(self.state, self.problem.items[item as usize].class)
    }

    fn is_new(&mut self, item: u32, after: u32) -> bool {
        let state = number(self.salt ^ STATES, u64::from(after));
        self.seen
            .insert(self.hash.wrapping_add(number(self.salt, u64::from(item))).wrapping_add(state))
    }

    fn advance(&mut self, item: u32, after: u32, next: Option<u32>) {
        self.pending.place(item);
        self.hash = self.hash.wrapping_add(number(self.salt, u64::from(item)));
        self.frames.push(Frame { item, state_before: self.state, next });
        self.state = after;
    }

    /// Undoes steps until one has an untried alternative, and returns that candidate's index.
    fn take_back(&mut self) -> Option<u32> {
        while let Some(frame) = self.frames.pop() {
            self.shared = self.shared.min(self.frames.len());
            self.pending.put_back(frame.item);
            self.hash = self.hash.wrapping_sub(number(self.salt, u64::from(frame.item)));
            self.state = frame.state_before;
            if frame.next.is_some() {
                return frame.next;
            }
        }
        None
    }

    /// Saves the current path if it reaches further in time than the best one so far.
    fn note(&mut self, first: Option<u32>) {
        let place = first.map_or(u32::MAX, |first| self.pending.return_place(first));
        if place > self.best_place {
            self.best_place = place;
            self.best.first = first;
            self.best.order.truncate(self.shared);
            self.best.order.extend(self.frames[self.shared..].iter().map(|frame| frame.item));
            self.shared = self.frames.len();
        }
    }

    fn bytes(&self) -> u64 {
        // Allow for the entries that the candidates may add before the next memory check.
        let more = self.candidates.len() + 1;
        let seen = table_bytes::<u128>(self.seen.len() + more, self.seen.capacity());
        let frames = self.frames.capacity() * size_of::<Frame>();
        (seen + frames + self.best.order.capacity() * 4) as u64
            + self.space.bytes(more)
            + self.pending.bytes()
    }
}

/// Salt that separates the hashes of states from those of operations.
const STATES: u64 = 0x5a7e_5a7e_0000_0001;

/// Returns the 128-bit pseudo-random hash of an operation or state id: two outputs of SplitMix64
/// (Steele, Lea and Flood 2014).
pub(super) fn number(salt: u64, of: u64) -> u128 {
    let seed = mix(salt) ^ mix(of.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    u128::from(mix(seed)) << 64 | u128::from(mix(seed ^ 0xd1b5_4a32_d192_ed03))
}

fn mix(mut x: u64) -> u64 {
    x = (x ^ x >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ x >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ x >> 31
}

/// A pass-through hasher for keys that are already hashes.
#[derive(Default)]
struct Already(u64);

impl Hasher for Already {
    fn write(&mut self, bytes: &[u8]) {
        // Only `write_u128` is called; folding keeps every input meaningful.
        for &byte in bytes {
            self.0 = mix(self.0 ^ u64::from(byte));
        }
    }

    fn write_u128(&mut self, hash: u128) {
        self.0 = hash as u64;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
