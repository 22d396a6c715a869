//! Shrinks a counterexample for a black-box model.
//!
//! Operations cannot be dropped, because a correct read looks wrong without its write. They are
//! relaxed instead: made optional, which can only allow more orders. The operations that cannot be
//! relaxed conflict regardless of what the others did.

use rustc_hash::FxHashSet;

use super::super::problem::SearchProblem;
use super::super::refutation::completed_operations_by_return_time;
use super::search::{
    ExternalProgress, ExternalSearchResult, SearchCheckpoint, collect_checkpoints, search,
    state_changing_operations,
};
use super::transitions::{INITIAL_STATE, TransitionCache};
use crate::linearizability::budget::BudgetMeter;

/// Number of operations, counted back from the violation, that shrinking examines individually.
/// Earlier operations are treated as one group.
const WINDOW_LEN: usize = 16;

/// Shrinking tries to remove all operations before the last `WINDOW_LEN` from the counterexample at
/// once. It skips this attempt if there are more of them than this.
const EARLY_OPERATIONS_MAX: usize = 500;

/// Each attempt to shrink the counterexample may use at most `1 / ATTEMPT_BUDGET_DIVISOR` of the
/// remaining search budget.
const ATTEMPT_BUDGET_DIVISOR: u64 = 4;

/// Maximum number of model states quoted in a counterexample.
const STATES_MAX: usize = 3;

/// Evidence that a partition has no linearization. Operations are indices into the history.
pub(crate) struct ExternalCounterexample {
    /// Display name of the partition.
    pub(crate) partition: String,
    /// The first operation that cannot be linearized before it returns.
    pub(crate) stuck: usize,
    /// Return time of the operation that cannot be linearized. From then on, the violation was
    /// certain.
    pub(crate) certain_ns: u64,
    /// The operations to show in the witness, including `stuck`.
    pub(crate) operations: Vec<usize>,
    /// Number of early operations that the witness leaves out for brevity, although the violation
    /// may depend on them.
    pub(crate) n_unlisted_early_ops: usize,
    /// Some of the model states in which the operation that cannot be linearized was tried and
    /// rejected.
    pub(crate) states: Vec<String>,
    /// Total number of states in which the model rejected `stuck`.
    pub(crate) state_count: usize,
}

impl ExternalCounterexample {
    /// Builds the counterexample for a search that could not linearize `failing_item`, an index
    /// into `problem`.
    pub(super) fn new(
        partition_name: String,
        problem: &SearchProblem<u32>,
        failing_item: u32,
        progress: &ExternalProgress,
        transitions: &mut TransitionCache<'_>,
        meter: &BudgetMeter<'_>,
    ) -> ExternalCounterexample {
        let cut = problem.prefix_until_return_of(failing_item);
        let returns = completed_operations_by_return_time(&cut);
        let (earlier, window) = returns.split_at(returns.len().saturating_sub(WINDOW_LEN));
        let shrinking = meter.new_meter_for_shrinking();
        let mut relaxation =
            CounterexampleShrinker { cut: &cut, relaxed: FxHashSet::default(), resume_from: None };
        let is_self_contained = earlier.is_empty()
            || earlier.len() <= EARLY_OPERATIONS_MAX
                && relaxation.try_make_operations_optional(earlier, transitions, &shrinking);
        if !is_self_contained {
            // This repeats part of the completed search, so every transition is already cached.
            let found = collect_checkpoints(
                &cut,
                window[0],
                transitions,
                &meter.new_capped_meter(u64::MAX),
            );
            let mut later = window.to_vec();
            later
                .extend((0..).zip(&cut.items).filter(|it| !it.1.must_take_effect()).map(|it| it.0));
            relaxation.resume_from = found.map(|checkpoints| (checkpoints, later));
        }
        let assumed = if is_self_contained { 0 } else { earlier.len() };
        let failing_item = problem.items[failing_item as usize];
        let mut operations = vec![failing_item.index as usize];
        // The window ends with the stuck item. Relax runs of the others together where possible,
        // earliest first.
        let mut runs = vec![&window[..window.len() - 1]];
        while let Some(run) = runs.pop() {
            if run.is_empty()
                || relaxation.try_make_operations_optional(run, transitions, &shrinking)
            {
                continue;
            }
            match run {
                [item] => operations.push(*cut.op(*item) as usize),
                _ => runs.extend([&run[run.len() / 2..], &run[..run.len() / 2]]),
            }
        }
        // If only the stuck operation remains, also show the last one that changed the state.
        if operations.len() == 1 {
            operations.extend(state_changing_operations(&progress.order).last());
        }
        let mut states: Vec<u32> = progress.states.iter().copied().collect();
        states.sort_unstable();
        let quoted =
            states.iter().take(STATES_MAX).map(|&state| transitions.state_json(state).into());
        ExternalCounterexample {
            partition: partition_name,
            stuck: failing_item.index as usize,
            certain_ns: u64::try_from(failing_item.returned_ns).unwrap_or_default(),
            operations,
            n_unlisted_early_ops: assumed,
            states: quoted.collect(),
            state_count: states.len(),
        }
    }
}

/// Shrinks a counterexample by making more and more operations optional, as long as the history
/// stays non-linearizable.
struct CounterexampleShrinker<'a> {
    cut: &'a SearchProblem<u32>,
    relaxed: FxHashSet<u32>,
    /// Checkpoints taken after the history's early operations, and the operations left to linearize
    /// from there. Each shrinking attempt starts from these, to avoid searching a long history from
    /// the start.
    resume_from: Option<(Vec<SearchCheckpoint>, Vec<u32>)>,
}

impl CounterexampleShrinker<'_> {
    /// Allows the operations `items` not to take effect, provided that the history is still
    /// provably non-linearizable. Returns whether it is.
    fn try_make_operations_optional(
        &mut self,
        items: &[u32],
        transitions: &mut TransitionCache<'_>,
        meter: &BudgetMeter<'_>,
    ) -> bool {
        let cut = self.cut;
        let mut relaxed = self.relaxed.clone();
        relaxed.extend(items.iter().map(|&item| cut.op(item)));
        let has_no_order =
            meter.run_with_sub_budget(meter.remaining() / ATTEMPT_BUDGET_DIVISOR, |meter| {
                let mut is_refuted = |problem: &SearchProblem<u32>, state| {
                    let result =
                        search(problem, state, &|it| relaxed.contains(&it), transitions, meter);
                    matches!(result, ExternalSearchResult::NotLinearizable(_))
                };
                let Some((checkpoints, later)) = &self.resume_from else {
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
