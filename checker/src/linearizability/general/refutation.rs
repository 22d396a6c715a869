//! Explains why an object has no linearization: records the longest linearizable prefix, and
//! shrinks the history to a minimal window that is not linearizable by itself.

use std::collections::BTreeSet;

use super::problem::SearchProblem;
use super::search::{SearchOutcome, search};
use super::verify;
use crate::history::interval::NEVER;
use crate::linearizability::budget::BudgetMeter;
use crate::model::{Model, ModelValue};
use crate::sorting::LightSort as _;

/// Evidence that an object is not linearizable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refutation {
    /// The longest linearization found, as indices into
    /// [`History::operations`](crate::history::History::operations). It contains every operation
    /// that returned before `stuck`.
    pub prefix: Vec<usize>,
    /// Index of the operation at which the search got stuck: the first one for which no
    /// linearization point exists before its return.
    pub stuck: usize,
    /// The time at which the violation became certain: when the first operation that cannot be
    /// linearized returned. Operations that return later need not take effect.
    pub certain_ns: u64,
    /// The counterexample: indices of operations that are not linearizable even on their own, in
    /// invocation order.
    ///
    /// This list and `values` are shrunk until they are minimal or the budget for shrinking runs
    /// out. That budget is a tenth of the search's work plus about half a second.
    pub window: Vec<usize>,
    /// The values that matter to the counterexample, sorted; all others are ignored. For example, a
    /// read of a set is reduced to these elements. `None` if the model cannot consider values
    /// separately.
    pub values: Option<Vec<ModelValue>>,
    /// How the counterexample was independently confirmed, if it was.
    pub confirmed: CounterexampleConfirmation,
}

/// How a counterexample was independently confirmed to have no linearization.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CounterexampleConfirmation {
    /// Confirmed by brute force: every order of the operations was tried, without relying on
    /// hashes.
    ByForce,
    /// A second search also found no linearization. It used a different hash salt, to rule out a
    /// hash collision.
    BySecondSearch,
    /// Not confirmed. Either the budget ran out, or the violation was found by a specialised
    /// algorithm that does not search for a linearization.
    Not,
}

/// Maximum number of search states to visit when confirming a counterexample by brute force.
pub(super) const BRUTE_FORCE_CONFIGURATIONS_MAX: usize = 20_000;

/// Limits each attempt to shrink a counterexample to a quarter of the remaining search budget.
const ATTEMPT_BUDGET_DIVISOR: u64 = 4;

/// Hash salt for the searches that double-check a counterexample. The original search uses another
/// salt, so a hash collision that misled it will not occur again.
const CONFIRMATION_SALT: u64 = 2;

/// Builds a minimised counterexample for a problem that has no linearization. Returns `None` if a
/// second search finds a linearization after all.
///
/// `stuck_item` is the operation that could not be linearized. Shrinking starts from
/// `known_counterexample` (operations and values), if there is one.
pub(super) fn build_minimal_counterexample<M: Model>(
    model: &M,
    problem: &SearchProblem<M::Op>,
    linearized_prefix: Vec<u32>,
    stuck_item: u32,
    known_counterexample: Option<(&[u32], &[ModelValue])>,
    meter: &BudgetMeter<'_>,
) -> Option<Refutation> {
    let operation_index = |item: u32| problem.items[item as usize].index as usize;
    let mut window = WindowShrinker::new(model, problem, stuck_item, known_counterexample);
    let shrinking = meter.new_meter_for_shrinking();
    let (window_problem, mut confirmed) =
        match window.try_dropping_older_reads(&shrinking).or_else(|| window.is_refuted(&shrinking))
        {
            Some(false) => return None,
            Some(true) => {
                window.shrink(&shrinking);
                (window.current_problem(), CounterexampleConfirmation::BySecondSearch)
            }
            None => (window.current_problem(), CounterexampleConfirmation::Not),
        };
    match verify::is_problem_linearizable(model, &window_problem, BRUTE_FORCE_CONFIGURATIONS_MAX) {
        Some(true) => return None,
        Some(false) => confirmed = CounterexampleConfirmation::ByForce,
        None => {}
    }
    Some(Refutation {
        prefix: linearized_prefix.into_iter().map(operation_index).collect(),
        stuck: operation_index(stuck_item),
        certain_ns: u64::try_from(problem.items[stuck_item as usize].returned_ns)
            .unwrap_or_default(),
        window: window_problem.items.iter().map(|item| item.index as usize).collect(),
        values: window.counterexample_values(),
        confirmed,
    })
}

/// Something that shrinking can remove from a counterexample: one read-only operation, or every use
/// of one value.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum ShrinkUnit {
    /// One read-only operation, by its index in the search problem.
    ReadOnlyOp(u32),
    /// One value, such as a set element, together with all the operations on it.
    Value(ModelValue),
}

struct WindowShrinker<'a, M: Model> {
    model: &'a M,
    prefix: SearchProblem<M::Op>,
    /// Indices of the operations that the counterexample may include.
    items: BTreeSet<u32>,
    units: Vec<ShrinkUnit>,
    has_values: bool,
}

impl<'a, M: Model> WindowShrinker<'a, M> {
    fn new(
        model: &'a M,
        problem: &SearchProblem<M::Op>,
        stuck_item: u32,
        known_counterexample: Option<(&[u32], &[ModelValue])>,
    ) -> WindowShrinker<'a, M> {
        let prefix = problem.prefix_until_return_of(stuck_item);
        let initial: Option<BTreeSet<u32>> = known_counterexample.map(|(items, _)| {
            items.iter().map(|&item| problem.items[item as usize].index).collect()
        });
        let is_initial = |item: &u32| {
            let index = prefix.items[*item as usize].index;
            initial.as_ref().is_none_or(|initial| initial.contains(&index))
        };
        let items: BTreeSet<u32> = (0..prefix.items.len() as u32).filter(is_initial).collect();
        let mut values: BTreeSet<ModelValue> =
            items.iter().flat_map(|&item| model.values(prefix.op(item))).collect();
        let has_values = !values.is_empty();
        if let Some((_, known_counterexample)) = known_counterexample
            .filter(|(_, known_counterexample)| !known_counterexample.is_empty())
        {
            values.retain(|value| known_counterexample.contains(value));
        }
        let observers = items.iter().filter(|&&item| model.observes(prefix.op(item)));
        let observers: Vec<ShrinkUnit> =
            observers.map(|&item| ShrinkUnit::ReadOnlyOp(item)).collect();
        WindowShrinker {
            model,
            items,
            units: values.into_iter().map(ShrinkUnit::Value).chain(observers).collect(),
            has_values,
            prefix,
        }
    }

    fn current_problem(&self) -> SearchProblem<M::Op> {
        self.problem_restricted_to(&self.units)
    }

    fn problem_restricted_to(&self, kept_units: &[ShrinkUnit]) -> SearchProblem<M::Op> {
        let kept_units: BTreeSet<&ShrinkUnit> = kept_units.iter().collect();
        let kept = |item: u32| {
            let droppable = self.model.observes(self.prefix.op(item));
            self.items.contains(&item)
                && (!droppable || kept_units.contains(&ShrinkUnit::ReadOnlyOp(item)))
        };
        let value = |value: &ModelValue| {
            !self.has_values || kept_units.contains(&ShrinkUnit::Value(value.clone()))
        };
        self.prefix.project(self.model, &kept, &value)
    }

    fn counterexample_values(&self) -> Option<Vec<ModelValue>> {
        let value = |unit: &ShrinkUnit| match unit {
            ShrinkUnit::Value(value) => Some(value.clone()),
            ShrinkUnit::ReadOnlyOp(_) => None,
        };
        let mut values: Vec<ModelValue> = self.units.iter().filter_map(value).collect();
        values.sort();
        self.has_values.then_some(values)
    }

    fn is_refuted(&self, meter: &BudgetMeter<'_>) -> Option<bool> {
        search_refutes(self.model, &self.current_problem(), meter)
    }

    /// Tries to shrink the counterexample quickly by dropping all but the last 1, 2, 4, … reads.
    /// Returns `Some(true)` as soon as the result is still not linearizable, and `None` if it never
    /// is.
    ///
    /// This shortcut is skipped for models that can shrink by removing values, such as set
    /// elements, because that gives a clearer counterexample.
    fn try_dropping_older_reads(&mut self, meter: &BudgetMeter<'_>) -> Option<bool> {
        let WindowShrinker { prefix, units, has_values, .. } = self;
        let returned_ns = |unit: &ShrinkUnit| match unit {
            ShrinkUnit::ReadOnlyOp(item) => prefix.items[*item as usize].returned_ns,
            ShrinkUnit::Value(_) => NEVER,
        };
        let mut latest: Vec<ShrinkUnit> = units.iter().filter(|_| !*has_values).cloned().collect();
        latest.light_sort_by_key(|unit| std::cmp::Reverse(returned_ns(unit)));
        let counts = std::iter::successors(Some(1_usize), |count| count.checked_mul(2));
        for count in counts.take_while(|count| *count < latest.len()) {
            let mut few = latest[..count].to_vec();
            few.sort();
            if meter.run_with_sub_budget(meter.remaining() / ATTEMPT_BUDGET_DIVISOR, |meter| {
                search_refutes(self.model, &self.problem_restricted_to(&few), meter)
            }) == Some(true)
            {
                self.units = few;
                return Some(true);
            }
        }
        None
    }

    /// Removes units by halves, quarters and so on down to single units, as long as the rest has no
    /// linearization (Zeller's delta debugging).
    fn shrink(&mut self, meter: &BudgetMeter<'_>) {
        let mut size = self.units.len().div_ceil(2);
        while size > 0 {
            let mut begin = 0;
            let mut shrunk = false;
            while begin < self.units.len() {
                let end = (begin + size).min(self.units.len());
                let fewer = [&self.units[..begin], &self.units[end..]].concat();
                if meter.remaining() == 0 {
                    return;
                }
                match meter
                    .run_with_sub_budget(meter.remaining() / ATTEMPT_BUDGET_DIVISOR, |meter| {
                        search_refutes(self.model, &self.problem_restricted_to(&fewer), meter)
                    }) {
                    Some(true) => (self.units, shrunk) = (fewer, true),
                    // If the attempt ran out of budget, the units may be needed, so keep them.
                    Some(false) | None => begin = end,
                }
            }
            if size == 1 && !shrunk {
                return;
            }
            size = size.div_ceil(2).min(self.units.len().max(1));
        }
    }
}

/// Returns whether `problem` has no linearization, or `None` if the budget ran out.
fn search_refutes<M: Model>(
    model: &M,
    problem: &SearchProblem<M::Op>,
    meter: &BudgetMeter<'_>,
) -> Option<bool> {
    // Charge for building the problem too.
    meter.charge_without_limit_check(problem.items.len() as u64);
    if meter.remaining() == 0 {
        return None;
    }
    match search(model, problem, CONFIRMATION_SALT, meter) {
        SearchOutcome::Linearizable(_) => Some(false),
        SearchOutcome::NotLinearizable(_) => Some(true),
        SearchOutcome::Unknown(..) => None,
    }
}

/// Returns the indices of the operations that must take effect, sorted by return time.
pub(super) fn completed_operations_by_return_time<Op>(problem: &SearchProblem<Op>) -> Vec<u32> {
    let required = (0..problem.items.len() as u32)
        .filter(|&item| problem.items[item as usize].returned_ns != NEVER);
    let mut items: Vec<u32> = required.collect();
    items.light_sort_by_key(|&item| (problem.items[item as usize].returned_ns, item));
    items
}
