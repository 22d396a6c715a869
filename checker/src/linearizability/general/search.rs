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

use super::pending::PendingEvents;
use super::problem::SearchProblem;
use super::space::{StateSpace, table_bytes};
use crate::linearizability::budget::{BudgetMeter, SearchCutoff};
use crate::model::Model;

/// Result of the depth-first search for a linearization.
#[derive(Debug)]
pub(super) enum SearchOutcome {
    /// Item indices in an order that respects the model and real time.
    Linearizable(Vec<u32>),
    /// No linearization exists.
    NotLinearizable(SearchProgress),
    /// The search was cut off before reaching a verdict.
    Unknown(SearchCutoff, SearchProgress),
}

/// The furthest point in the history that a search has linearized.
#[derive(Debug, Default)]
pub(super) struct SearchProgress {
    /// The longest linearization found. It contains every item that returned before `next_due`.
    pub(super) order: Vec<u32>,
    /// The operation that blocks further progress: the first to return among those missing from
    /// `order`. If the search ran to its end, this operation cannot be linearized.
    pub(super) next_due: Option<u32>,
}

struct BacktrackFrame {
    item: u32,
    state_before: u32,
    /// Index of the next candidate to try instead of `item`, or `None` if no alternative is needed.
    next: Option<u32>,
}

/// Searches for a linearization of `problem`. `salt` seeds the configuration hash.
pub(super) fn search<M: Model>(
    model: &M,
    problem: &SearchProblem<M::Op>,
    salt: u64,
    meter: &BudgetMeter<'_>,
) -> SearchOutcome {
    let mut search = LinearizationSearch {
        model,
        problem,
        salt,
        pending: PendingEvents::new(problem),
        space: StateSpace::new(model, &problem.ops),
        visited: HashSet::default(),
        hash: 0,
        state: StateSpace::<M>::INITIAL,
        frames: Vec::new(),
        candidates: Vec::new(),
        best: SearchProgress::default(),
        best_position: 0,
        unchanged_frames: 0,
    };
    search.run(meter)
}

struct LinearizationSearch<'a, M: Model> {
    model: &'a M,
    problem: &'a SearchProblem<M::Op>,
    salt: u64,
    pending: PendingEvents,
    space: StateSpace<'a, M>,
    visited: HashSet<u128, BuildHasherDefault<IdentityHasher>>,
    hash: u128,
    state: u32,
    frames: Vec<BacktrackFrame>,
    candidates: Vec<u32>,
    best: SearchProgress,
    /// How far into the history `best` reaches. It is the index, among all invocations and returns
    /// in time order, of the first return whose operation is not linearized.
    best_position: u32,
    /// Length of the common prefix of the backtracking stack and the saved order in `best`. Saving
    /// a better order copies only the frames after it.
    unchanged_frames: usize,
}

impl<M: Model> LinearizationSearch<'_, M> {
    fn run(&mut self, meter: &BudgetMeter<'_>) -> SearchOutcome {
        let mut from = 0;
        loop {
            if self.pending.is_done() {
                return SearchOutcome::Linearizable(
                    self.frames.iter().map(|frame| frame.item).collect(),
                );
            }
            let next_due = self.pending.collect_next_operations(&mut self.candidates);
            if let Err(cutoff) = meter
                .check_memory(self.memory_bytes() as usize)
                .and_then(|()| meter.charge_search_step(self.space.take_state_creation_cost()))
            {
                self.save_order_if_best(next_due);
                return SearchOutcome::Unknown(cutoff, std::mem::take(&mut self.best));
            }
            if let Some((item, after, next)) = self.choose_next_operation(from) {
                self.linearize_operation(item, after, next);
                from = 0;
                continue;
            }
            self.save_order_if_best(next_due);
            match self.backtrack() {
                Some(next) => from = next,
                None => return SearchOutcome::NotLinearizable(std::mem::take(&mut self.best)),
            }
        }
    }

    /// Chooses the next operation to linearize, skipping the candidates before `first_index`.
    ///
    /// Returns `(operation, resulting model state, resume
    /// index)`. The resume index is the `first_index` to use if the search backtracks to this
    /// point.
    fn choose_next_operation(&mut self, first_index: u32) -> Option<(u32, u32, Option<u32>)> {
        if first_index == 0 {
            for index in 0..self.candidates.len() {
                let item = self.candidates[index];
                let is_free = self.model.observes(self.problem.op(item))
                    && self.problem.items[item as usize].must_take_effect();
                if is_free && self.state_after(item) == Some(self.state) {
                    return self.mark_visited(item, self.state).then_some((item, self.state, None));
                }
            }
        }
        for index in first_index as usize..self.candidates.len() {
            let item = self.candidates[index];
            // An optional operation that does not change the state is never needed.
            let Some(after) = self.state_after(item) else { continue };
            if after == self.state && !self.problem.items[item as usize].must_take_effect() {
                continue;
            }
            if self.mark_visited(item, after) {
                return Some((item, after, Some(index as u32 + 1)));
            }
        }
        None
    }

    fn state_after(&mut self, item: u32) -> Option<u32> {
        self.space.step(self.state, self.problem.items[item as usize].class)
    }

    fn mark_visited(&mut self, item: u32, state_after: u32) -> bool {
        let state = hash_id(self.salt ^ STATE_SALT, u64::from(state_after));
        self.visited
            .insert(self.hash.wrapping_add(hash_id(self.salt, u64::from(item))).wrapping_add(state))
    }

    fn linearize_operation(&mut self, item: u32, state_after: u32, resume_index: Option<u32>) {
        self.pending.remove(item);
        self.hash = self.hash.wrapping_add(hash_id(self.salt, u64::from(item)));
        self.frames.push(BacktrackFrame { item, state_before: self.state, next: resume_index });
        self.state = state_after;
    }

    /// Undoes steps until one has an untried alternative, and returns that candidate's index.
    fn backtrack(&mut self) -> Option<u32> {
        while let Some(frame) = self.frames.pop() {
            self.unchanged_frames = self.unchanged_frames.min(self.frames.len());
            self.pending.restore(frame.item);
            self.hash = self.hash.wrapping_sub(hash_id(self.salt, u64::from(frame.item)));
            self.state = frame.state_before;
            if frame.next.is_some() {
                return frame.next;
            }
        }
        None
    }

    /// Saves the current partial linearization in `best` if it gets further into the history than
    /// any before it.
    fn save_order_if_best(&mut self, next_due: Option<u32>) {
        let position = next_due.map_or(u32::MAX, |next_due| self.pending.return_position(next_due));
        if position > self.best_position {
            self.best_position = position;
            self.best.next_due = next_due;
            self.best.order.truncate(self.unchanged_frames);
            self.best
                .order
                .extend(self.frames[self.unchanged_frames..].iter().map(|frame| frame.item));
            self.unchanged_frames = self.frames.len();
        }
    }

    fn memory_bytes(&self) -> u64 {
        // Allow for the entries that the candidates may add before the next memory check.
        let more = self.candidates.len() + 1;
        let seen = table_bytes::<u128>(self.visited.len() + more, self.visited.capacity());
        let frames = self.frames.capacity() * size_of::<BacktrackFrame>();
        (seen + frames + self.best.order.capacity() * 4) as u64
            + self.space.estimated_bytes(more)
            + self.pending.memory_bytes()
    }
}

/// Salt that separates the hashes of states from those of operations.
const STATE_SALT: u64 = 0x5a7e_5a7e_0000_0001;

/// Returns a 128-bit pseudo-random hash of `id`, which identifies an operation or a model state.
/// The hash is two outputs of SplitMix64 (Steele, Lea and Flood 2014).
pub(super) fn hash_id(salt: u64, id: u64) -> u128 {
    let seed = mix(salt) ^ mix(id.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    u128::from(mix(seed)) << 64 | u128::from(mix(seed ^ 0xd1b5_4a32_d192_ed03))
}

fn mix(mut x: u64) -> u64 {
    x = (x ^ x >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ x >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ x >> 31
}

/// A pass-through hasher for keys that are already hashes.
#[derive(Default)]
struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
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
