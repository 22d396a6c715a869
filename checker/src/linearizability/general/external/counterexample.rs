//! Shrinks a counterexample for a black-box model.
//!
//! Operations cannot be dropped, because a correct read looks wrong without its write. They are
//! relaxed instead: made optional, which can only allow more orders. The operations that cannot be
//! relaxed conflict regardless of what the others did.

use rustc_hash::FxHashSet;

use super::super::problem::SearchProblem;
use super::super::refutation::required_by_return;
use super::search::{
    ExternalProgress, ExternalSearchResult, SearchCheckpoint, find_checkpoints, search,
    state_changes,
};
use super::transitions::{INITIAL_STATE, TransitionCache};
use crate::linearizability::budget::BudgetMeter;

/// Number of last-returning operations that are relaxed individually.
const WINDOW_LEN: usize = 16;

/// Maximum number of operations before the window that shrinking tries to relax all at once.
const EARLIER_MAX: usize = 500;

/// One relaxation attempt may use the remaining budget divided by this number.
const ATTEMPT_BUDGET_DIVISOR: u64 = 4;

/// Maximum number of model states quoted in a counterexample.
const STATES_MAX: usize = 3;

/// Evidence that a partition has no linearization. Operations are indices into the history.
pub(crate) struct ExternalCounterexample {
    /// Display name of the partition.
    pub(crate) partition: String,
    /// The first operation that cannot be linearized before it returns.
    pub(crate) stuck: usize,
    /// Return time of `stuck`.
    pub(crate) certain_ns: u64,
    /// The operations to show in the witness, including `stuck`.
    pub(crate) operations: Vec<usize>,
    /// Number of earliest-returning operations that the conflict also depends on.
    pub(crate) n_assumed: usize,
    /// A sample of the states in which the model rejected `stuck`.
    pub(crate) states: Vec<String>,
    /// Total number of states in which the model rejected `stuck`.
    pub(crate) state_count: usize,
}

impl ExternalCounterexample {
    /// Builds the counterexample for a search that could not linearize the item `stuck`.
    pub(super) fn new(
        partition: String,
        problem: &SearchProblem<u32>,
        stuck: u32,
        progress: &ExternalProgress,
        transitions: &mut TransitionCache<'_>,
        meter: &BudgetMeter<'_>,
    ) -> ExternalCounterexample {
        let cut = problem.prefix_through(stuck);
        let returns = required_by_return(&cut);
        let (earlier, window) = returns.split_at(returns.len().saturating_sub(WINDOW_LEN));
        let shrinking = meter.for_shrinking();
        let mut relaxation = Relaxation { cut: &cut, relaxed: FxHashSet::default(), resumed: None };
        let is_self_contained = earlier.is_empty()
            || earlier.len() <= EARLIER_MAX
                && relaxation.try_relax(earlier, transitions, &shrinking);
        if !is_self_contained {
            // This repeats part of the completed search, so every transition is already cached.
            let found = find_checkpoints(&cut, window[0], transitions, &meter.with_limit(u64::MAX));
            let mut later = window.to_vec();
            later.extend((0..).zip(&cut.items).filter(|it| !it.1.is_required()).map(|it| it.0));
            relaxation.resumed = found.map(|checkpoints| (checkpoints, later));
        }
        let assumed = if is_self_contained { 0 } else { earlier.len() };
        let stuck = problem.items[stuck as usize];
        let mut operations = vec![stuck.index as usize];
        // The window ends with the stuck item. Relax runs of the others together where possible,
        // earliest first.
        let mut runs = vec![&window[..window.len() - 1]];
        while let Some(run) = runs.pop() {
            if run.is_empty() || relaxation.try_relax(run, transitions, &shrinking) {
                continue;
            }
            match run {
                [item] => operations.push(*cut.op(*item) as usize),
                _ => runs.extend([&run[run.len() / 2..], &run[..run.len() / 2]]),
            }
        }
        // If only the stuck operation remains, also show the last one that changed the state.
        if operations.len() == 1 {
            operations.extend(state_changes(&progress.order).last());
        }
        let mut states: Vec<u32> = progress.states.iter().copied().collect();
        states.sort_unstable();
        let quoted =
            states.iter().take(STATES_MAX).map(|&state| transitions.state_json(state).into());
        ExternalCounterexample {
            partition,
            stuck: stuck.index as usize,
            certain_ns: u64::try_from(stuck.returned_ns).unwrap_or_default(),
            operations,
            n_assumed: assumed,
            states: quoted.collect(),
            state_count: states.len(),
        }
    }
}

/// A growing set of operations that can be made optional without making the problem linearizable.
struct Relaxation<'a> {
    cut: &'a SearchProblem<u32>,
    relaxed: FxHashSet<u32>,
    /// If the earlier operations stay required: the configurations after them, and the remaining
    /// items. This avoids searching a long history from the start in each attempt.
    resumed: Option<(Vec<SearchCheckpoint>, Vec<u32>)>,
}

impl Relaxation<'_> {
    /// Also relaxes `items` if the problem provably stays non-linearizable. Returns whether it did.
    fn try_relax(
        &mut self,
        items: &[u32],
        transitions: &mut TransitionCache<'_>,
        meter: &BudgetMeter<'_>,
    ) -> bool {
        let cut = self.cut;
        let mut relaxed = self.relaxed.clone();
        relaxed.extend(items.iter().map(|&item| cut.op(item)));
        let has_no_order = meter.run_limited(meter.remaining() / ATTEMPT_BUDGET_DIVISOR, |meter| {
            let mut is_refuted = |problem: &SearchProblem<u32>, state| {
                let result =
                    search(problem, state, &|it| relaxed.contains(&it), transitions, meter);
                matches!(result, ExternalSearchResult::NotLinearizable(_))
            };
            let Some((checkpoints, later)) = &self.resumed else {
                return is_refuted(cut, INITIAL_STATE);
            };
            checkpoints.iter().all(|checkpoint| {
                let remaining = later.iter().filter(|item| !checkpoint.early.contains(item));
                let remaining: Vec<_> =
                    remaining.map(|&it| (cut.items[it as usize], *cut.op(it))).collect();
                is_refuted(&SearchProblem::new(&remaining), checkpoint.state)
            })
        });
        if has_no_order {
            self.relaxed = relaxed;
        }
        has_no_order
    }
}
