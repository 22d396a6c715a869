//! Searches depth-first for a linearization of one partition under a nondeterministic model.
//!
//! As in the [general search](super::super::search), a configuration is the state plus the set of
//! linearized operations. Required operations are stored as a 128-bit hash, and optional
//! (indeterminate) ones exactly. A configuration is skipped if another with the same hash used a
//! subset of its optional operations, and so dominates it. All optional steps from a configuration
//! are recorded before any is followed, so that small subsets are seen first.

use rustc_hash::{FxHashMap, FxHashSet};

use super::super::pending::PendingEvents;
use super::super::problem::SearchProblem;
use super::super::search::hash_id;
use super::transitions::{INITIAL_STATE, TransitionCache};
use crate::linearizability::budget::{BudgetMeter, SearchCutoff};

/// Number of required candidates sent to the model at once. The first or second usually fits.
const LOOKAHEAD: usize = 4;

/// Hash salts that keep operation ids and state ids apart.
const OPERATION_SALT: u64 = 1;
const STATE_SALT: u64 = 2;

/// Index that terminates a list of [`ListLink`]s.
const END: u32 = u32::MAX;

pub(super) enum ExternalSearchResult {
    Linearizable(Vec<LinearizedStep>),
    NotLinearizable(ExternalProgress),
    Unknown(SearchCutoff, ExternalProgress),
}

/// One step of a linearization: an operation's history index and the resulting state.
#[derive(Clone, Copy)]
pub(super) struct LinearizedStep {
    pub(super) operation: u32,
    pub(super) state: u32,
}

/// The furthest point in the history that the search has linearized.
#[derive(Default)]
pub(super) struct ExternalProgress {
    /// A linearization of every operation that returned before `next_due`.
    pub(super) order: Vec<LinearizedStep>,
    /// The earliest-returning item that is not in `order`.
    pub(super) next_due: Option<u32>,
    /// The final states of all linearizations that reached this point.
    pub(super) states: FxHashSet<u32>,
}

/// Returns the indices of the operations in `order` that change the state.
pub(super) fn state_changes(order: &[LinearizedStep]) -> impl Iterator<Item = usize> {
    let before = std::iter::once(INITIAL_STATE).chain(order.iter().map(|step| step.state));
    let changes = order.iter().zip(before).filter(|(step, before)| step.state != *before);
    changes.map(|(step, _)| step.operation as usize)
}

/// Searches for a linearization starting in `state`. A required operation for which `may_skip`
/// holds takes effect within its interval or not at all.
pub(super) fn search(
    problem: &SearchProblem<u32>,
    state: u32,
    may_skip: &dyn Fn(u32) -> bool,
    transitions: &mut TransitionCache<'_>,
    meter: &BudgetMeter<'_>,
) -> ExternalSearchResult {
    let mut search = ExternalSearch::new(problem, may_skip, transitions);
    match search.run(state, meter) {
        Ok(true) => ExternalSearchResult::Linearizable(search.steps_from(0).collect()),
        Ok(false) => ExternalSearchResult::NotLinearizable(search.progress),
        Err(cutoff) => ExternalSearchResult::Unknown(cutoff, search.progress),
    }
}

/// A configuration from which a search can be resumed.
pub(super) struct SearchCheckpoint {
    pub(super) state: u32,
    /// Items already linearized although they are optional or return at or after the boundary.
    pub(super) early: Vec<u32>,
}

/// For a non-linearizable problem, returns the configurations that include everything returning
/// before the item `boundary`. Returns `None` if the budget runs out.
pub(super) fn find_checkpoints(
    problem: &SearchProblem<u32>,
    boundary: u32,
    transitions: &mut TransitionCache<'_>,
    meter: &BudgetMeter<'_>,
) -> Option<Vec<SearchCheckpoint>> {
    let mut search = ExternalSearch::new(problem, &|_| false, transitions);
    search.boundary = search.pending.return_position(boundary);
    search.run(INITIAL_STATE, meter).ok().map(|_| search.checkpoints)
}

/// An item to linearize next, and the resulting configuration.
#[derive(Clone, Copy)]
struct SearchMove {
    item: u32,
    state: u32,
    /// Head of the list of optional items used so far.
    optional: u32,
}

/// A configuration on the current depth-first path.
struct ExternalFrame {
    reached_by: SearchMove,
    /// Offset of this frame's untried moves in [`ExternalSearch::moves`].
    moves_start: usize,
    /// Number of this frame's candidates already turned into moves.
    expanded: usize,
}

/// A node of a linked list. Lists share their tails.
struct ListLink {
    value: u32,
    next: u32,
}

struct ExternalSearch<'a, 'm> {
    problem: &'a SearchProblem<u32>,
    may_skip: &'a dyn Fn(u32) -> bool,
    transitions: &'a mut TransitionCache<'m>,
    pending: PendingEvents,
    candidates: Vec<u32>,
    /// The current path, starting with the initial configuration.
    frames: Vec<ExternalFrame>,
    moves: Vec<SearchMove>,
    /// Hash of the required items on the current path.
    hash: u128,
    /// For each item, whether it is optional and on the current path.
    is_used: Vec<bool>,
    /// Maps the hash of required items and state to the list of optional-item sets visited with it.
    visited: FxHashMap<u128, u32>,
    links: Vec<ListLink>,
    comparisons: u64,
    progress: ExternalProgress,
    /// Length of the prefix of `progress.order` that still matches the current path.
    unchanged_steps: usize,
    /// Position of the return event at which a path stops and becomes a checkpoint.
    boundary: u32,
    checkpoints: Vec<SearchCheckpoint>,
}

impl<'a, 'm> ExternalSearch<'a, 'm> {
    fn new(
        problem: &'a SearchProblem<u32>,
        may_skip: &'a dyn Fn(u32) -> bool,
        transitions: &'a mut TransitionCache<'m>,
    ) -> ExternalSearch<'a, 'm> {
        ExternalSearch {
            problem,
            may_skip,
            transitions,
            pending: PendingEvents::new(problem),
            candidates: Vec::new(),
            frames: Vec::new(),
            moves: Vec::new(),
            hash: 0,
            is_used: vec![false; problem.items.len()],
            visited: FxHashMap::default(),
            links: Vec::new(),
            comparisons: 0,
            progress: ExternalProgress::default(),
            unchanged_steps: 0,
            boundary: u32::MAX,
            checkpoints: Vec::new(),
        }
    }

    /// Returns whether a linearization exists. If so, the current path holds it.
    fn run(&mut self, state: u32, meter: &BudgetMeter<'_>) -> Result<bool, SearchCutoff> {
        let start = SearchMove { item: END, state, optional: END };
        self.visit(self.hash, start);
        self.frames.push(ExternalFrame { reached_by: start, moves_start: 0, expanded: 0 });
        while let Some(frame) = self.frames.last() {
            if self.pending.is_done() {
                return Ok(true);
            }
            let has_moves = self.moves.len() > frame.moves_start;
            if let Some(next) = self.moves.pop_if(|_| has_moves) {
                self.apply_move(next);
            } else if !self.expand(meter)? {
                self.backtrack();
            }
            meter.check_memory(self.bytes())?;
            meter.spend(std::mem::take(&mut self.comparisons))?;
        }
        Ok(false)
    }

    /// Turns the next candidates of the current configuration into moves. Returns false if none is
    /// left.
    fn expand(&mut self, meter: &BudgetMeter<'_>) -> Result<bool, SearchCutoff> {
        let depth = self.frames.len() - 1;
        let ExternalFrame { reached_by: here, expanded, .. } = self.frames[depth];
        let due = self.pending.candidates(&mut self.candidates);
        self.comparisons += self.candidates.len() as u64;
        if let Some(due) = due.filter(|_| expanded == 0) {
            if self.pending.return_position(due) >= self.boundary {
                self.record_checkpoint(here.state);
                return Ok(false);
            }
            self.record_progress(due, here.state);
            if (self.may_skip)(*self.problem.op(due)) {
                self.moves.push(SearchMove { item: due, ..here });
            }
        }
        // Required candidates come first.
        let rest = &self.candidates[expanded..];
        let required = rest.iter().take(LOOKAHEAD).filter(|&&item| self.is_required(item)).count();
        let batch = if required > 0 { &rest[..required] } else { rest }.to_vec();
        self.frames[depth].expanded += batch.len();
        let problem = self.problem;
        self.transitions.fetch(here.state, batch.iter().map(|&item| *problem.op(item)), meter)?;
        for &item in batch.iter().rev() {
            let states = self.transitions.successors(here.state, *problem.op(item)).to_vec();
            for state in states.into_iter().rev() {
                if required > 0 {
                    self.moves.push(SearchMove { item, state, ..here });
                } else if state != here.state {
                    self.add_optional_move(item, state, here.optional);
                }
            }
        }
        Ok(!batch.is_empty())
    }

    fn add_optional_move(&mut self, item: u32, state: u32, used_before: u32) {
        let next = SearchMove { item, state, optional: self.push_link(item, used_before) };
        self.is_used[item as usize] = true;
        if self.visit(self.hash, next) {
            self.moves.push(next);
        } else {
            self.links.pop();
        }
        self.is_used[item as usize] = false;
    }

    fn apply_move(&mut self, next: SearchMove) {
        if self.is_required(next.item) {
            let hash = self.hash.wrapping_add(hash_id(OPERATION_SALT, next.item.into()));
            if !self.visit(hash, next) {
                return;
            }
            self.hash = hash;
        } else {
            self.is_used[next.item as usize] = true;
        }
        self.pending.remove(next.item);
        self.frames.push(ExternalFrame {
            reached_by: next,
            moves_start: self.moves.len(),
            expanded: 0,
        });
    }

    fn backtrack(&mut self) {
        let Some(frame) = self.frames.pop().filter(|_| !self.frames.is_empty()) else { return };
        let item = frame.reached_by.item;
        self.unchanged_steps = self.unchanged_steps.min(self.frames.len() - 1);
        self.pending.restore(item);
        if self.is_required(item) {
            self.hash = self.hash.wrapping_sub(hash_id(OPERATION_SALT, item.into()));
        } else {
            self.is_used[item as usize] = false;
        }
    }

    /// Records the configuration after a move, with the optional items in `is_used`. Returns false
    /// if an earlier configuration dominates it.
    fn visit(&mut self, required_hash: u128, reached_by: SearchMove) -> bool {
        let hash = required_hash.wrapping_add(hash_id(STATE_SALT, reached_by.state.into()));
        let earlier = self.visited.get(&hash).copied().unwrap_or(END);
        let is_dominated = iter_list(&self.links, earlier).any(|optional| {
            iter_list(&self.links, optional).all(|item| {
                self.comparisons += 1;
                self.is_used[item as usize]
            })
        });
        if !is_dominated {
            let head = self.push_link(reached_by.optional, earlier);
            self.visited.insert(hash, head);
        }
        !is_dominated
    }

    fn record_progress(&mut self, due: u32, state: u32) {
        let position = |item| self.pending.return_position(item);
        if self.progress.next_due.is_none_or(|best| position(due) > position(best)) {
            let mut order = std::mem::take(&mut self.progress.order);
            order.truncate(self.unchanged_steps);
            order.extend(self.steps_from(self.unchanged_steps));
            self.unchanged_steps = order.len();
            self.progress =
                ExternalProgress { order, next_due: Some(due), states: FxHashSet::default() };
        }
        if self.progress.next_due == Some(due) {
            self.progress.states.insert(state);
        }
    }

    fn record_checkpoint(&mut self, state: u32) {
        let is_early = |&item: &u32| {
            !self.is_required(item) || self.pending.return_position(item) >= self.boundary
        };
        let items = self.frames[1..].iter().map(|frame| frame.reached_by.item);
        let early = items.filter(is_early).collect();
        self.checkpoints.push(SearchCheckpoint { state, early });
        self.comparisons += self.frames.len() as u64;
    }

    /// Returns the current path without its first `skipped` steps.
    fn steps_from(&self, skipped: usize) -> impl Iterator<Item = LinearizedStep> {
        self.frames[1 + skipped..].iter().map(|frame| LinearizedStep {
            operation: *self.problem.op(frame.reached_by.item),
            state: frame.reached_by.state,
        })
    }

    fn push_link(&mut self, value: u32, next: u32) -> u32 {
        self.links.push(ListLink { value, next });
        (self.links.len() - 1) as u32
    }

    fn is_required(&self, item: u32) -> bool {
        self.problem.items[item as usize].is_required()
    }

    fn bytes(&self) -> usize {
        // While the table grows, its old allocation and one of twice the size coexist.
        3 * self.visited.capacity() * size_of::<(u128, u32)>()
            + self.links.capacity() * size_of::<ListLink>()
            + self.frames.capacity() * size_of::<ExternalFrame>()
            + self.moves.capacity() * size_of::<SearchMove>()
            + self.checkpoints.len() * 4 * size_of::<SearchCheckpoint>()
            + self.pending.bytes() as usize
            + self.transitions.bytes()
    }
}

fn iter_list(links: &[ListLink], head: u32) -> impl Iterator<Item = u32> {
    let first = links.get(head as usize);
    std::iter::successors(first, |link| links.get(link.next as usize)).map(|link| link.value)
}
