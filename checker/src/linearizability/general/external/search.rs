//! Searches depth-first for a linearization of one partition under a nondeterministic model.
//!
//! As in the [general search](mod@super::super::search), a configuration is the state plus the set
//! of linearized operations. Required operations are stored as a 128-bit hash, and optional
//! (indeterminate) ones exactly. A configuration is skipped if another with the same hash used a
//! subset of its optional operations, and so dominates it. All optional steps from a configuration
//! are recorded before any is followed, so that small subsets are seen first.

use rustc_hash::{FxHashMap, FxHashSet};

use super::super::pending::PendingEvents;
use super::super::problem::SearchProblem;
use super::super::search::hash_id;
use super::transitions::{INITIAL_STATE, TransitionCache};
use crate::linearizability::budget::{BudgetMeter, SearchCutoff};

/// Number of candidates for the next linearization step that are sent to the external model in one
/// request. It is small because the first or second is usually legal.
const LOOKAHEAD: usize = 4;

/// Hash salts that keep operation ids and state ids apart.
const OPERATION_SALT: u64 = 1;
const STATE_SALT: u64 = 2;

/// Index that terminates a list of [`SharedListNode`]s.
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
    /// The longest partial linearization found. It includes every operation that returned before
    /// `next_due` did.
    pub(super) order: Vec<LinearizedStep>,
    /// The operation at which the search got no further: the first to return among those missing
    /// from `order`.
    pub(super) next_due: Option<u32>,
    /// The model states at the end of all partial linearizations that got as far as `next_due`.
    pub(super) states: FxHashSet<u32>,
}

/// Returns the indices of the operations in `order` that change the state.
pub(super) fn state_changing_operations(order: &[LinearizedStep]) -> impl Iterator<Item = usize> {
    let before = std::iter::once(INITIAL_STATE).chain(order.iter().map(|step| step.state));
    let changes = order.iter().zip(before).filter(|(step, before)| step.state != *before);
    changes.map(|(step, _)| step.operation as usize)
}

/// Searches for a linearization, starting from the model state `state`. An operation for which
/// `may_skip` returns true may be left out. If it is included, it must still take effect between
/// its invocation and return.
pub(super) fn search(
    problem: &SearchProblem<u32>,
    state: u32,
    may_skip: &dyn Fn(u32) -> bool,
    transitions: &mut TransitionCache<'_>,
    meter: &BudgetMeter<'_>,
) -> ExternalSearchResult {
    let mut search = ExternalSearch::new(problem, may_skip, transitions);
    match search.run(state, meter) {
        Ok(true) => ExternalSearchResult::Linearizable(search.current_path_from(0).collect()),
        Ok(false) => ExternalSearchResult::NotLinearizable(search.progress),
        Err(cutoff) => ExternalSearchResult::Unknown(cutoff, search.progress),
    }
}

/// A configuration from which a search can be resumed.
pub(super) struct SearchCheckpoint {
    pub(super) state: u32,
    /// Operations that are already linearized at this checkpoint, but could have been left for
    /// later. They are indeterminate, or return no earlier than the operation at which the
    /// checkpoint was taken.
    pub(super) early: Vec<u32>,
}

/// Runs the search up to the return of the operation `stop_item`, and returns every configuration
/// that gets that far. Later searches can resume from these checkpoints. `problem` must be
/// non-linearizable. Returns `None` if the budget runs out.
pub(super) fn collect_checkpoints(
    problem: &SearchProblem<u32>,
    stop_item: u32,
    transitions: &mut TransitionCache<'_>,
    meter: &BudgetMeter<'_>,
) -> Option<Vec<SearchCheckpoint>> {
    let mut search = ExternalSearch::new(problem, &|_| false, transitions);
    search.stop_position = search.pending.return_position(stop_item);
    search.run(INITIAL_STATE, meter).ok().map(|_| search.checkpoints)
}

/// A possible next step of the search: an operation to linearize, and the model state that results.
#[derive(Clone, Copy)]
struct CandidateStep {
    item: u32,
    state: u32,
    /// The indeterminate operations linearized so far, as the index of the head of a linked list.
    optional: u32,
}

/// One level of the depth-first search's stack.
struct ExternalSearchFrame {
    reached_by: CandidateStep,
    /// Index in [`ExternalSearch::moves`] at which this frame's untried steps begin.
    moves_start: usize,
    /// Number of this frame's candidate operations that the model has already been asked about.
    n_expanded: usize,
}

/// A node of a linked list. Lists share their tails.
struct SharedListNode {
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
    frames: Vec<ExternalSearchFrame>,
    moves: Vec<CandidateStep>,
    /// Hash of the set of operations linearized so far, not counting indeterminate ones.
    hash: u128,
    /// For each operation, true if it is indeterminate and has been linearized on the current
    /// search path.
    is_used: Vec<bool>,
    /// The configurations visited so far. The key is a hash of the model state and of the
    /// linearized operations that must take effect. The value lists each set of indeterminate
    /// operations that was linearized along with them, as the head of a linked list.
    visited: FxHashMap<u128, u32>,
    links: Vec<SharedListNode>,
    comparisons: u64,
    progress: ExternalProgress,
    /// Number of leading steps that the current search path shares with the longest linearization
    /// found, `progress.order`.
    n_shared_steps: usize,
    /// Position in the history's events at which to stop. A search path that gets this far is saved
    /// as a checkpoint and not extended.
    stop_position: u32,
    checkpoints: Vec<SearchCheckpoint>,
}

impl<'a, 'm> ExternalSearch<'a, 'm> {
    fn new(
        problem: &'a SearchProblem<u32>,
        may_skip_operation: &'a dyn Fn(u32) -> bool,
        transitions: &'a mut TransitionCache<'m>,
    ) -> ExternalSearch<'a, 'm> {
        ExternalSearch {
            problem,
            may_skip: may_skip_operation,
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
            n_shared_steps: 0,
            stop_position: u32::MAX,
            checkpoints: Vec::new(),
        }
    }

    /// Returns whether a linearization exists. If so, the current path holds it.
    fn run(&mut self, state: u32, meter: &BudgetMeter<'_>) -> Result<bool, SearchCutoff> {
        let start = CandidateStep { item: END, state, optional: END };
        self.mark_visited(self.hash, start);
        self.frames.push(ExternalSearchFrame { reached_by: start, moves_start: 0, n_expanded: 0 });
        while let Some(frame) = self.frames.last() {
            if self.pending.is_done() {
                return Ok(true);
            }
            let has_moves = self.moves.len() > frame.moves_start;
            if let Some(next) = self.moves.pop_if(|_| has_moves) {
                self.apply_move(next);
            } else if !self.generate_next_steps(meter)? {
                self.backtrack();
            }
            meter.check_memory(self.bytes())?;
            meter.charge_search_step(std::mem::take(&mut self.comparisons))?;
        }
        Ok(false)
    }

    /// Asks the model about the next batch of operations that could be linearized now, and queues
    /// the legal ones to be tried. Returns false if no operations are left to ask about.
    fn generate_next_steps(&mut self, meter: &BudgetMeter<'_>) -> Result<bool, SearchCutoff> {
        let depth = self.frames.len() - 1;
        let ExternalSearchFrame { reached_by: here, n_expanded: expanded, .. } = self.frames[depth];
        let due = self.pending.collect_next_operations(&mut self.candidates);
        self.comparisons += self.candidates.len() as u64;
        if let Some(due) = due.filter(|_| expanded == 0) {
            if self.pending.return_position(due) >= self.stop_position {
                self.record_checkpoint(here.state);
                return Ok(false);
            }
            self.record_furthest_progress(due, here.state);
            if (self.may_skip)(*self.problem.op(due)) {
                self.moves.push(CandidateStep { item: due, ..here });
            }
        }
        // Required candidates come first.
        let rest = &self.candidates[expanded..];
        let required = rest.iter().take(LOOKAHEAD).filter(|&&item| self.is_required(item)).count();
        let batch = if required > 0 { &rest[..required] } else { rest }.to_vec();
        self.frames[depth].n_expanded += batch.len();
        let problem = self.problem;
        self.transitions.fetch(here.state, batch.iter().map(|&item| *problem.op(item)), meter)?;
        for &item in batch.iter().rev() {
            let states = self.transitions.successors(here.state, *problem.op(item)).to_vec();
            for state in states.into_iter().rev() {
                if required > 0 {
                    self.moves.push(CandidateStep { item, state, ..here });
                } else if state != here.state {
                    self.push_step_for_indeterminate_op(item, state, here.optional);
                }
            }
        }
        Ok(!batch.is_empty())
    }

    fn push_step_for_indeterminate_op(&mut self, item: u32, state: u32, linearized_list_head: u32) {
        let next = CandidateStep {
            item,
            state,
            optional: self.prepend_to_list(item, linearized_list_head),
        };
        self.is_used[item as usize] = true;
        if self.mark_visited(self.hash, next) {
            self.moves.push(next);
        } else {
            self.links.pop();
        }
        self.is_used[item as usize] = false;
    }

    fn apply_move(&mut self, next: CandidateStep) {
        if self.is_required(next.item) {
            let hash = self.hash.wrapping_add(hash_id(OPERATION_SALT, next.item.into()));
            if !self.mark_visited(hash, next) {
                return;
            }
            self.hash = hash;
        } else {
            self.is_used[next.item as usize] = true;
        }
        self.pending.remove(next.item);
        self.frames.push(ExternalSearchFrame {
            reached_by: next,
            moves_start: self.moves.len(),
            n_expanded: 0,
        });
    }

    fn backtrack(&mut self) {
        let Some(frame) = self.frames.pop().filter(|_| !self.frames.is_empty()) else { return };
        let item = frame.reached_by.item;
        self.n_shared_steps = self.n_shared_steps.min(self.frames.len() - 1);
        self.pending.restore(item);
        if self.is_required(item) {
            self.hash = self.hash.wrapping_sub(hash_id(OPERATION_SALT, item.into()));
        } else {
            self.is_used[item as usize] = false;
        }
    }

    /// Marks the configuration after the step `reached_by` as visited. Returns false if it need not
    /// be explored, because the search already got to the same point with a subset of these
    /// indeterminate operations.
    fn mark_visited(&mut self, linearized_hash: u128, reached_by: CandidateStep) -> bool {
        let hash = linearized_hash.wrapping_add(hash_id(STATE_SALT, reached_by.state.into()));
        let earlier = self.visited.get(&hash).copied().unwrap_or(END);
        let is_dominated = iter_list(&self.links, earlier).any(|optional| {
            iter_list(&self.links, optional).all(|item| {
                self.comparisons += 1;
                self.is_used[item as usize]
            })
        });
        if !is_dominated {
            let head = self.prepend_to_list(reached_by.optional, earlier);
            self.visited.insert(hash, head);
        }
        !is_dominated
    }

    fn record_furthest_progress(&mut self, next_to_return: u32, state: u32) {
        let position = |item| self.pending.return_position(item);
        if self.progress.next_due.is_none_or(|best| position(next_to_return) > position(best)) {
            let mut order = std::mem::take(&mut self.progress.order);
            order.truncate(self.n_shared_steps);
            order.extend(self.current_path_from(self.n_shared_steps));
            self.n_shared_steps = order.len();
            self.progress = ExternalProgress {
                order,
                next_due: Some(next_to_return),
                states: FxHashSet::default(),
            };
        }
        if self.progress.next_due == Some(next_to_return) {
            self.progress.states.insert(state);
        }
    }

    fn record_checkpoint(&mut self, state: u32) {
        let is_early = |&item: &u32| {
            !self.is_required(item) || self.pending.return_position(item) >= self.stop_position
        };
        let items = self.frames[1..].iter().map(|frame| frame.reached_by.item);
        let early = items.filter(is_early).collect();
        self.checkpoints.push(SearchCheckpoint { state, early });
        self.comparisons += self.frames.len() as u64;
    }

    /// Returns the steps of the current search path from index `first_step` on.
    fn current_path_from(&self, first_step: usize) -> impl Iterator<Item = LinearizedStep> {
        self.frames[1 + first_step..].iter().map(|frame| LinearizedStep {
            operation: *self.problem.op(frame.reached_by.item),
            state: frame.reached_by.state,
        })
    }

    fn prepend_to_list(&mut self, value: u32, head: u32) -> u32 {
        self.links.push(SharedListNode { value, next: head });
        (self.links.len() - 1) as u32
    }

    fn is_required(&self, item: u32) -> bool {
        self.problem.items[item as usize].must_take_effect()
    }

    fn bytes(&self) -> usize {
        // While the table grows, its old allocation and one of twice the size coexist.
        3 * self.visited.capacity() * size_of::<(u128, u32)>()
            + self.links.capacity() * size_of::<SharedListNode>()
            + self.frames.capacity() * size_of::<ExternalSearchFrame>()
            + self.moves.capacity() * size_of::<CandidateStep>()
            + self.checkpoints.len() * 4 * size_of::<SearchCheckpoint>()
            + self.pending.memory_bytes() as usize
            + self.transitions.bytes()
    }
}

fn iter_list(links: &[SharedListNode], head: u32) -> impl Iterator<Item = u32> {
    let first = links.get(head as usize);
    std::iter::successors(first, |link| links.get(link.next as usize)).map(|link| link.value)
}
