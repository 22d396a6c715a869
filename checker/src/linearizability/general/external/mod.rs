//! Checks linearizability against an [`ExternalModel`], a black box that exposes only its
//! transitions.
//!
//! Such a model needs its own search, because it may be nondeterministic, is queried in batches and
//! may stop responding. Partitions are searched sequentially, in rounds of growing budget, so that
//! a hard partition does not hide a violation in an easy one.

mod counterexample;
mod joint;
mod partitions;
mod search;
#[cfg(test)]
mod tests;
mod transitions;

pub(crate) use self::counterexample::ExternalCounterexample;
pub(crate) use self::joint::search_joint_order_externally;
use self::partitions::ModelPartition;
use self::search::{ExternalProgress, ExternalSearchResult, LinearizedStep, search};
use self::transitions::{INITIAL_STATE, TransitionCache};
use super::problem::{SearchOperation, SearchProblem};
use super::{
    CounterexampleConfirmation, InconclusiveSearch, ModelResult, ModelVerdict, Options, Refutation,
    max_concurrency,
};
use crate::history::History;
use crate::history::interval::interval;
use crate::history::operation::Outcome;
use crate::linearizability::budget::{BudgetMeter, SearchCutoff};
use crate::model::ExternalModel;

/// The [`ModelResult::algorithm`] reported for every partition checked by this module.
pub(crate) const ALGORITHM: &str = "search with a model program";

/// Initial search budget: the number of configurations that may be visited per operation. This
/// suffices if there is little concurrency; otherwise the search is retried with a larger budget.
const INITIAL_BUDGET_PER_OPERATION: u64 = 256;

/// Factor by which the search budget grows each time the undecided partitions are retried.
const BUDGET_GROWTH_FACTOR: u64 = 8;

/// Result of checking a history against an external model.
#[derive(Default)]
pub(crate) struct ExternalCheckResult {
    /// One result per partition, in the order of their first operations.
    pub(crate) results: Vec<ModelResult>,
    /// A counterexample, if any partition is not linearizable. If several are not, this is the
    /// violation that occurred first.
    pub(crate) counterexample: Option<ExternalCounterexample>,
    /// Index of an operation that is recorded as failed, although it changes the model's state in a
    /// linearization found by the search.
    pub(crate) failed_op_with_effect: Option<usize>,
}

/// Checks every partition of `history` against the external `model`.
pub(crate) fn check_external(
    history: &History,
    model: &mut dyn ExternalModel,
    options: &Options<'_>,
) -> ExternalCheckResult {
    let initial = model.initial_state();
    let split = initial.as_ref().and_then(|_| partitions::split(history, model));
    let initial = initial.filter(|_| split.is_some());
    let partitions = split.unwrap_or_else(|| partitions::single_partition(history));
    let mut check = ExternalCheckResult::default();
    let stopped = |partition: &ModelPartition| ModelResult {
        key: None,
        name: partition.name.clone(),
        places: partition.operations.clone(),
        algorithm: ALGORITHM,
        answer: unknown_verdict(
            &build_search_problem(history, &[]),
            SearchCutoff::Stopped,
            &ExternalProgress::default(),
        ),
    };
    check.results = partitions.iter().map(stopped).collect();
    let Some(initial) = initial else { return check };
    let mut undecided_partitions: Vec<usize> = (0..partitions.len()).collect();
    let mut effort = INITIAL_BUDGET_PER_OPERATION;
    // One violation decides the verdict, so do not wait for the hard partitions.
    while !undecided_partitions.is_empty() && check.counterexample.is_none() {
        let is_alone = undecided_partitions.len() == 1;
        undecided_partitions.retain(|&index| {
            let partition = &partitions[index];
            let share = effort.saturating_mul(partition.operations.len() as u64);
            let share = if is_alone { u64::MAX } else { share };
            let meter = BudgetMeter::new(options.budget, options.stop).new_capped_meter(share);
            let mut transitions = TransitionCache::new(history, model, &initial);
            let answer = check.check_partition(history, partition, &mut transitions, &meter);
            let needs_more = share < options.budget.configurations
                && matches!(
                    answer,
                    ModelVerdict::Unknown(InconclusiveSearch {
                        end: Some(SearchCutoff::Configurations(_)),
                        ..
                    })
                );
            check.results[index].answer = answer;
            needs_more
        });
        effort = effort.saturating_mul(BUDGET_GROWTH_FACTOR);
    }
    check
}

impl ExternalCheckResult {
    fn check_partition(
        &mut self,
        history: &History,
        partition: &ModelPartition,
        transitions: &mut TransitionCache<'_>,
        meter: &BudgetMeter<'_>,
    ) -> ModelVerdict {
        let problem = build_search_problem(history, &partition.operations);
        match search(&problem, INITIAL_STATE, &|_| false, transitions, meter) {
            ExternalSearchResult::Linearizable(order) => {
                let has_failed =
                    |&index: &usize| history.operations[index].outcome == Outcome::Fail;
                let failure = search::state_changing_operations(&order).find(has_failed);
                self.failed_op_with_effect = self.failed_op_with_effect.or(failure);
                ModelVerdict::Valid(operation_indices(&order))
            }
            ExternalSearchResult::Unknown(cutoff, progress) => {
                unknown_verdict(&problem, cutoff, &progress)
            }
            ExternalSearchResult::NotLinearizable(progress) => {
                let stuck =
                    progress.next_due.expect("a failed search has a required operation left");
                let SearchOperation { index: operation, returned_ns, .. } =
                    problem.items[stuck as usize];
                let certain_ns = u64::try_from(returned_ns).unwrap_or_default();
                if self.counterexample.as_ref().is_none_or(|first| certain_ns < first.certain_ns) {
                    let name = partition.name.clone();
                    let found = ExternalCounterexample::new(
                        name,
                        &problem,
                        stuck,
                        &progress,
                        transitions,
                        meter,
                    );
                    self.counterexample = Some(found);
                }
                let cut = problem.prefix_until_return_of(stuck);
                ModelVerdict::Invalid(Box::new(Refutation {
                    prefix: operation_indices(&progress.order),
                    stuck: operation as usize,
                    certain_ns,
                    window: cut.items.iter().map(|item| item.index as usize).collect(),
                    values: None,
                    confirmed: CounterexampleConfirmation::Not,
                }))
            }
        }
    }
}

/// Builds the linearizability search problem for `operation_indices`. No two operations are treated
/// as interchangeable, because an external model can see their times and processes.
fn build_search_problem(history: &History, operation_indices: &[u32]) -> SearchProblem<u32> {
    let item = |&index: &u32| {
        let (invoked_ns, returned_ns) = interval(history, &history.operations[index as usize]);
        (SearchOperation { index, invoked_ns, returned_ns, class: 0 }, index)
    };
    SearchProblem::new(&operation_indices.iter().map(item).collect::<Vec<_>>())
}

fn operation_indices(order: &[LinearizedStep]) -> Vec<usize> {
    order.iter().map(|step| step.operation as usize).collect()
}

fn unknown_verdict(
    problem: &SearchProblem<u32>,
    cutoff: SearchCutoff,
    progress: &ExternalProgress,
) -> ModelVerdict {
    let due = progress.next_due.map(|item| problem.items[item as usize]);
    let unsigned = |time_ns| u64::try_from(time_ns).unwrap_or_default();
    ModelVerdict::Unknown(InconclusiveSearch {
        reason: cutoff.to_string(),
        end: Some(cutoff),
        prefix: operation_indices(&progress.order),
        proved_ns: due.map_or(0, |item| unsigned(item.returned_ns)),
        window: due.map(|item| (item.index as usize, unsigned(item.invoked_ns))),
        concurrency: max_concurrency(problem),
        unknown: problem.items.iter().filter(|item| !item.must_take_effect()).count(),
    })
}
