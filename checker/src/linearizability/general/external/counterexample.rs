//! A small counterexample for a model of which nothing is known but its steps.
//!
//! Operations cannot be dropped: without its write, a correct read looks wrong. Instead they are
//! relaxed, so that they may take effect or not, which only ever allows more orders. The operations
//! that cannot be relaxed contradict each other whatever the others did.

use super::super::problem::Problem;
use super::super::refusal::by_return;
use super::search::{Progress, SearchResult, search, state_changes};
use super::transitions::Transitions;
use crate::linearizability::budget::Meter;

/// How many of the operations that returned last are relaxed one by one.
const WINDOW: usize = 16;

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
        let meter = meter.for_shrinking();
        let mut is_relaxed = vec![false; cut.items.len()];
        let mut try_to_relax = |items: &[u32]| {
            items.iter().for_each(|&item| is_relaxed[item as usize] = true);
            let result = meter.lend(meter.left() / ATTEMPT_SHARE, |meter| {
                search(&cut, &|item| is_relaxed[item as usize], transitions, meter)
            });
            let has_no_order = matches!(result, SearchResult::NoOrder(_));
            items.iter().for_each(|&item| is_relaxed[item as usize] = has_no_order);
            has_no_order
        };
        let assumed = if earlier.is_empty() || try_to_relax(earlier) { 0 } else { earlier.len() };
        let stuck = problem.items[stuck as usize];
        let mut operations = vec![stuck.place as usize];
        // The last one of the window is the stuck one. Runs of the others are relaxed together
        // where that is possible, the earliest first.
        let mut runs = vec![&window[..window.len() - 1]];
        while let Some(run) = runs.pop() {
            if run.is_empty() || try_to_relax(run) {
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
