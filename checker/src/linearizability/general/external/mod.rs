//! Checks linearizability against an [`ExternalModel`], a black box that exposes only its
//! transitions.
//!
//! Such a model needs its own search, because it may be nondeterministic, is queried in batches and
//! may stop responding. Partitions are searched sequentially, in rounds of growing budget, so that
//! a hard partition does not hide a violation in an easy one.

mod counterexample;
mod partitions;
mod search;
#[cfg(test)]
mod tests;
mod transitions;

pub(crate) use self::counterexample::Counterexample;
use self::partitions::Partition;
use self::search::{Progress, SearchResult, Step, search};
use self::transitions::{INITIAL, Transitions};
use super::problem::{Item, Problem};
use super::{Answer, Confirmed, ModelResult, Options, Refusal, Undecided, concurrency};
use crate::history::History;
use crate::history::interval::interval;
use crate::history::operation::Outcome;
use crate::linearizability::budget::{Ended, Meter};
use crate::model::ExternalModel;

/// The [`ModelResult::algorithm`] reported for every partition checked by this module.
pub(crate) const ALGORITHM: &str = "search with a model program";

/// First-round budget in configurations per operation, enough for low concurrency.
const FIRST_ROUND_PER_OPERATION: u64 = 256;

/// Factor by which the budget grows from one round to the next.
const ROUND_FACTOR: u64 = 8;

/// Result of checking a history against an external model.
#[derive(Default)]
pub(crate) struct ExternalCheck {
    /// One result per partition, in the order of their first operations.
    pub(crate) results: Vec<ModelResult>,
    /// The violation that became certain first, if any.
    pub(crate) counterexample: Option<Counterexample>,
    /// Index of a failed operation that changes the state in one of the linearizations found.
    pub(crate) failure_with_effect: Option<usize>,
}

/// Checks every partition of `history` against the external `model`.
pub(crate) fn check_external(
    history: &History,
    model: &mut dyn ExternalModel,
    options: &Options<'_>,
) -> ExternalCheck {
    let initial = model.initial_state();
    let split = initial.as_ref().and_then(|_| partitions::split(history, model));
    let initial = initial.filter(|_| split.is_some());
    let partitions = split.unwrap_or_else(|| partitions::whole(history));
    let mut check = ExternalCheck::default();
    let stopped = |partition: &Partition| ModelResult {
        key: None,
        name: partition.name.clone(),
        places: partition.operations.clone(),
        algorithm: ALGORITHM,
        answer: undecided(&problem_of(history, &[]), Ended::Stopped, &Progress::default()),
    };
    check.results = partitions.iter().map(stopped).collect();
    let Some(initial) = initial else { return check };
    let mut open: Vec<usize> = (0..partitions.len()).collect();
    let mut effort = FIRST_ROUND_PER_OPERATION;
    // One violation decides the verdict, so do not wait for the hard partitions.
    while !open.is_empty() && check.counterexample.is_none() {
        let is_alone = open.len() == 1;
        open.retain(|&index| {
            let partition = &partitions[index];
            let share = effort.saturating_mul(partition.operations.len() as u64);
            let share = if is_alone { u64::MAX } else { share };
            let meter = Meter::of(options.budget, options.stop).at_most(share);
            let mut transitions = Transitions::new(history, model, &initial);
            let answer = check.partition(history, partition, &mut transitions, &meter);
            let needs_more = share < options.budget.configurations
                && matches!(
                    answer,
                    Answer::Unknown(Undecided { end: Some(Ended::Configurations(_)), .. })
                );
            check.results[index].answer = answer;
            needs_more
        });
        effort = effort.saturating_mul(ROUND_FACTOR);
    }
    check
}

impl ExternalCheck {
    fn partition(
        &mut self,
        history: &History,
        partition: &Partition,
        transitions: &mut Transitions<'_>,
        meter: &Meter<'_>,
    ) -> Answer {
        let problem = problem_of(history, &partition.operations);
        match search(&problem, INITIAL, &|_| false, transitions, meter) {
            SearchResult::Order(order) => {
                let has_failed =
                    |&index: &usize| history.operations[index].outcome == Outcome::Fail;
                let failure = search::state_changes(&order).find(has_failed);
                self.failure_with_effect = self.failure_with_effect.or(failure);
                Answer::Valid(operations_of(&order))
            }
            SearchResult::Ended(end, progress) => undecided(&problem, end, &progress),
            SearchResult::NoOrder(progress) => {
                let stuck =
                    progress.next_due.expect("without a required operation there is an order");
                let Item { place, returned_ns, .. } = problem.items[stuck as usize];
                let certain_ns = u64::try_from(returned_ns).unwrap_or_default();
                if self.counterexample.as_ref().is_none_or(|first| certain_ns < first.certain_ns) {
                    let name = partition.name.clone();
                    let found =
                        Counterexample::of(name, &problem, stuck, &progress, transitions, meter);
                    self.counterexample = Some(found);
                }
                let cut = problem.until(stuck);
                Answer::Invalid(Box::new(Refusal {
                    prefix: operations_of(&progress.order),
                    stuck: place as usize,
                    certain_ns,
                    window: cut.items.iter().map(|item| item.place as usize).collect(),
                    values: None,
                    confirmed: Confirmed::Not,
                }))
            }
        }
    }
}

/// Builds the search problem for `operations`. The model sees their times and processes, so no two
/// are interchangeable: each is its own class, identified by its history index.
fn problem_of(history: &History, operations: &[u32]) -> Problem<u32> {
    let item = |&place: &u32| {
        let (invoked_ns, returned_ns) = interval(history, &history.operations[place as usize]);
        (Item { place, invoked_ns, returned_ns, class: 0 }, place)
    };
    Problem::of(&operations.iter().map(item).collect::<Vec<_>>())
}

fn operations_of(order: &[Step]) -> Vec<usize> {
    order.iter().map(|step| step.operation as usize).collect()
}

fn undecided(problem: &Problem<u32>, end: Ended, progress: &Progress) -> Answer {
    let due = progress.next_due.map(|item| problem.items[item as usize]);
    let unsigned = |time_ns| u64::try_from(time_ns).unwrap_or_default();
    Answer::Unknown(Undecided {
        reason: end.to_string(),
        end: Some(end),
        prefix: operations_of(&progress.order),
        proved_ns: due.map_or(0, |item| unsigned(item.returned_ns)),
        window: due.map(|item| (item.place as usize, unsigned(item.invoked_ns))),
        concurrency: concurrency(problem),
        unknown: problem.items.iter().filter(|item| !item.is_required()).count(),
    })
}
