//! A small counterexample for a model of which nothing is known but its steps.
//!
//! Operations cannot be dropped: without its write, a correct read looks wrong. Instead they are
//! relaxed, so that they may take effect or not, which only ever allows more orders. The operations
//! that cannot be relaxed contradict each other whatever the others did.

use rustc_hash::FxHashSet;

use super::super::problem::Problem;
use super::super::refusal::by_return;
use super::search::{Checkpoint, Progress, SearchResult, checkpoints, search, state_changes};
use super::transitions::{INITIAL, Transitions};
use crate::linearizability::budget::Meter;

/// How many of the operations that returned last are relaxed one by one.
const WINDOW: usize = 16;

/// Most operations before the window for which it is tried to relax them all.
const EARLIER_MAX: usize = 500;

/// One attempt may take this fraction of the effort that is left.
const ATTEMPT_SHARE: u64 = 4;

/// Most states that are quoted.
const STATES_MAX: usize = 3;

/// Why a partition has no order. Operations are indices in the history.
pub(crate) struct Counterexample {
    /// The name of the partition.
    pub(crate) partition: String,
    /// The first operation that no order includes by the time it returns.
    pub(crate) stuck: usize,
    /// When it returned.
    pub(crate) certain_ns: u64,
    /// The operations to show, `stuck` among them.
    pub(crate) operations: Vec<usize>,
    /// How many of the first operations to return are also needed for the contradiction.
    pub(crate) assumed: usize,
    /// Some of the states in which `stuck` was due, and illegal.
    pub(crate) states: Vec<String>,
    /// How many such states there are.
    pub(crate) state_count: usize,
}

impl Counterexample {
    /// Explains a search that has found no order beyond the item `stuck`.
    pub(super) fn of(
        partition: String,
        problem: &Problem<u32>,
        stuck: u32,
        progress: &Progress,
        transitions: &mut Transitions<'_>,
        meter: &Meter<'_>,
    ) -> Counterexample {
        let cut = problem.until(stuck);
        let returns = by_return(&cut);
        let (earlier, window) = returns.split_at(returns.len().saturating_sub(WINDOW));
        let shrinking = meter.for_shrinking();
        let mut relaxation = Relaxation { cut: &cut, relaxed: FxHashSet::default(), resumed: None };
        let stands_alone = earlier.is_empty()
            || earlier.len() <= EARLIER_MAX && relaxation.extend(earlier, transitions, &shrinking);
        if !stands_alone {
            // This repeats a part of the search that has succeeded, without asking the model.
            let found = checkpoints(&cut, window[0], transitions, &meter.at_most(u64::MAX));
            let mut later = window.to_vec();
            later.extend((0..).zip(&cut.items).filter(|it| !it.1.is_required()).map(|it| it.0));
            relaxation.resumed = found.map(|checkpoints| (checkpoints, later));
        }
        let assumed = if stands_alone { 0 } else { earlier.len() };
        let stuck = problem.items[stuck as usize];
        let mut operations = vec![stuck.place as usize];
        // The last one of the window is the stuck one. Runs of the others are relaxed together
        // where that is possible, the earliest first.
        let mut runs = vec![&window[..window.len() - 1]];
        while let Some(run) = runs.pop() {
            if run.is_empty() || relaxation.extend(run, transitions, &shrinking) {
                continue;
            }
            match run {
                [item] => operations.push(*cut.op(*item) as usize),
                _ => runs.extend([&run[run.len() / 2..], &run[..run.len() / 2]]),
            }
        }
        // Where the state comes from, if nothing else shows it.
        if operations.len() == 1 {
            operations.extend(state_changes(&progress.order).last());
        }
        let mut states: Vec<u32> = progress.states.iter().copied().collect();
        states.sort_unstable();
        let quoted = states.iter().take(STATES_MAX).map(|&state| transitions.text(state).into());
        Counterexample {
            partition,
            stuck: stuck.place as usize,
            certain_ns: u64::try_from(stuck.returned_ns).unwrap_or_default(),
            operations,
            assumed,
            states: quoted.collect(),
            state_count: states.len(),
        }
    }
}

/// Operations that may be skipped, while the problem still has no order.
struct Relaxation<'a> {
    cut: &'a Problem<u32>,
    relaxed: FxHashSet<u32>,
    /// Where the earlier operations stay required: the configurations after them, and the other
    /// items. So a long history is not searched from its beginning for each attempt.
    resumed: Option<(Vec<Checkpoint>, Vec<u32>)>,
}

impl Relaxation<'_> {
    /// Relaxes these items too, if there is certainly no order even then.
    fn extend(
        &mut self,
        items: &[u32],
        transitions: &mut Transitions<'_>,
        meter: &Meter<'_>,
    ) -> bool {
        let cut = self.cut;
        let mut relaxed = self.relaxed.clone();
        relaxed.extend(items.iter().map(|&item| cut.op(item)));
        let has_no_order = meter.lend(meter.left() / ATTEMPT_SHARE, |meter| {
            let mut is_refuted = |problem: &Problem<u32>, state| {
                let result =
                    search(problem, state, &|it| relaxed.contains(&it), transitions, meter);
                matches!(result, SearchResult::NoOrder(_))
            };
            let Some((checkpoints, later)) = &self.resumed else { return is_refuted(cut, INITIAL) };
            checkpoints.iter().all(|checkpoint| {
                let left = later.iter().filter(|item| !checkpoint.early.contains(item));
                let left: Vec<_> = left.map(|&it| (cut.items[it as usize], *cut.op(it))).collect();
                is_refuted(&Problem::of(&left), checkpoint.state)
            })
        });
        if has_no_order {
            self.relaxed = relaxed;
        }
        has_no_order
    }
}
