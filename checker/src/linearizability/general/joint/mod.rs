//! Searches for one order of all objects' operations that also keeps the order of each client.
//!
//! Linearizability is not local once clients keep their order at equal times, so each object may have
//! a valid order although the history has none. `search` is the algorithm. `objects` and `queues` are
//! the states that it changes and restores.

mod objects;
mod queues;
mod search;

use self::objects::ModelObjects;
pub(super) use self::objects::StateIds;
use self::queues::QueueObjects;
pub(super) use self::search::{JointObjects, JointProblem, ObjectEffect};
use self::search::{JointSearchEnd, search_with_patience};
use super::parts;
use super::problem::SearchProblem;
use crate::history::History;
use crate::history::ties::ClientTies;
use crate::linearizability::Options;
use crate::linearizability::budget::{BudgetMeter, SearchCutoff};
use crate::linearizability::model_variants::{do_additions_return_values, has_lists};
use crate::model::{
    CasRegisterModel, CounterModel, FetchAddCounterModel, KvModel, ListAppendModel, Model,
    ModelChoice, MutexModel, ObjectStoreModel, QueueModel, ReportingSetModel,
};

/// The steps after which a search that makes no progress first pauses. Tests pause at once.
const PATIENCE_MIN: u64 = if cfg!(test) { 2 } else { 20_000 };
const PATIENCE_GROWTH: u64 = 8;

/// The result of the search for one order that fits all objects and keeps each client's order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum JointOrder {
    Exists,
    /// No order gets past this time.
    Impossible {
        at_ns: u64,
    },
    Undecided(SearchCutoff),
}

/// Searches a history whose objects are each linearizable under the model `choice`.
pub(crate) fn search_joint_order(
    history: &History,
    ties: &ClientTies<'_>,
    choice: ModelChoice,
    options: &Options<'_>,
) -> JointOrder {
    let meter = &BudgetMeter::new(options.budget, options.stop);
    let has_conditions = history.annotations().is_some_and(|it| it.first_metadata_field.is_some());
    match choice {
        ModelChoice::Queue => {
            let (problem, ops) = prepare(history, ties, &QueueModel);
            let search = |problem: &JointProblem, patience| {
                search_with_patience(
                    problem,
                    &mut QueueObjects::new(problem, &ops),
                    patience,
                    meter,
                )
            };
            let narrow = |at_ns| queues::elements_around(&problem, &ops, at_ns);
            decide(&problem, search, narrow)
        }
        ModelChoice::Counter if do_additions_return_values(history) => {
            let search = |returns_new_value| {
                let model = FetchAddCounterModel::new(history, returns_new_value);
                search_with_model(history, ties, &model, meter)
            };
            let with_new_values = search(true);
            if with_new_values == JointOrder::Exists {
                return with_new_values;
            }
            match (with_new_values, search(false)) {
                (
                    JointOrder::Impossible { at_ns: one },
                    JointOrder::Impossible { at_ns: other },
                ) => JointOrder::Impossible { at_ns: one.max(other) },
                (undecided, JointOrder::Impossible { .. }) => undecided,
                (_, with_old_values) => with_old_values,
            }
        }
        ModelChoice::Counter | ModelChoice::PlainCounter => {
            search_with_model(history, ties, &CounterModel, meter)
        }
        ModelChoice::Set => search_with_model(history, ties, &ReportingSetModel, meter),
        ModelChoice::Mutex => search_with_model(history, ties, &MutexModel, meter),
        _ if has_conditions => {
            let indexed = ObjectStoreModel::replace_arguments_with_indices(history);
            search_with_model(&indexed, ties, &ObjectStoreModel::new(history, |_| true), meter)
        }
        ModelChoice::Kv if has_lists(history) => {
            search_with_model(history, ties, &ListAppendModel, meter)
        }
        ModelChoice::Kv => search_with_model(history, ties, &KvModel, meter),
        _ => search_with_model(history, ties, &CasRegisterModel, meter),
    }
}

fn search_with_model<M: Model>(
    history: &History,
    ties: &ClientTies<'_>,
    model: &M,
    meter: &BudgetMeter<'_>,
) -> JointOrder {
    let (problem, ops) = prepare(history, ties, model);
    let search = |problem: &JointProblem, patience| {
        let mut objects = ModelObjects::new(model, &ops, problem.n_objects);
        search_with_patience(problem, &mut objects, patience, meter)
    };
    decide(&problem, search, |at_ns| problem.around(at_ns).0)
}

/// Searches until it has an answer or the budget ends.
pub(super) fn search_all_objects(
    problem: &JointProblem,
    objects: &mut dyn JointObjects,
    meter: &BudgetMeter<'_>,
) -> JointOrder {
    match search_with_patience(problem, objects, u64::MAX, meter) {
        JointSearchEnd::Finished(order) => order,
        JointSearchEnd::Stalled { .. } => unreachable!("the budget ends first"),
    }
}

/// Refuting a whole history means undoing every earlier choice. So where the search stalls, this first
/// tries to refute the part that `narrow` returns for that time. Any valid order fits that part too.
fn decide(
    problem: &JointProblem,
    search: impl Fn(&JointProblem, u64) -> JointSearchEnd,
    narrow: impl Fn(i64) -> JointProblem,
) -> JointOrder {
    let mut patience = PATIENCE_MIN;
    loop {
        let at_ns = match search(problem, patience) {
            JointSearchEnd::Finished(order) => return order,
            JointSearchEnd::Stalled { at_ns } => at_ns,
        };
        if let JointSearchEnd::Finished(refuted @ JointOrder::Impossible { .. }) =
            search(&narrow(at_ns), patience)
        {
            return refuted;
        }
        patience = patience.saturating_mul(PATIENCE_GROWTH);
    }
}

/// Returns the problem, and the model's operation for each class.
fn prepare<M: Model>(
    history: &History,
    ties: &ClientTies<'_>,
    model: &M,
) -> (JointProblem, Vec<M::Op>) {
    let parts = parts::split(history, model);
    let mut problem = JointProblem::new(history, ties, parts.len());
    let mut ops = Vec::new();
    for (object, part) in (0..).zip(parts) {
        let own = SearchProblem::new(&part.items);
        for item in &own.items {
            let effect = ObjectEffect { object, class: ops.len() as u32 + item.class };
            problem.operations[item.index as usize].effect = Some(effect);
        }
        ops.extend(own.ops);
    }
    (problem, ops)
}
