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
    /// The first operation that cannot be linearized before it returns.
    pub stuck: usize,
    /// Return time of `stuck`, when the violation became certain. Operations that return later are
    /// optional.
    pub certain_ns: u64,
    /// Indices of operations that have no linearization by themselves, in invocation order. They
    /// and `values` are minimal, unless shrinking exceeded its budget: a tenth of the search's work
    /// plus half a second.
    pub window: Vec<usize>,
    /// The sorted values onto which the window is projected, or `None` if the model has no
    /// separable values. A set read keeps only these elements.
    pub values: Option<Vec<ModelValue>>,
    /// The independent check that confirmed the window.
    pub confirmed: WindowConfirmation,
}

/// The way in which a window was confirmed to have no linearization.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WindowConfirmation {
    /// Brute force tried every order, using exact sets of operations.
    ByForce,
    /// A second search with a different hash salt agreed.
    BySecondSearch,
    /// Unconfirmed, because the budget ran out or the model needs no order.
    Not,
}

/// Maximum number of configurations for confirming a window by brute force.
pub(super) const BRUTE_FORCE_CONFIGURATIONS_MAX: usize = 20_000;

/// One shrinking attempt may use the remaining budget divided by this number.
const ATTEMPT_BUDGET_DIVISOR: u64 = 4;

/// Hash salt of the confirming searches, different from that of the first search.
const SALT: u64 = 2;

/// Builds a shrunk refutation of `problem`. Returns `None` if a second search finds the window
/// linearizable after all.
///
/// `stuck` is the item that could not be linearized, and `start` an already known counterexample.
pub(super) fn build_refutation<M: Model>(
    model: &M,
    problem: &SearchProblem<M::Op>,
    prefix: Vec<u32>,
    stuck: u32,
    start: Option<(&[u32], &[ModelValue])>,
    meter: &BudgetMeter<'_>,
) -> Option<Refutation> {
    let operation_index = |item: u32| problem.items[item as usize].index as usize;
    let mut window = WindowShrinker::new(model, problem, stuck, start);
    let shrinking = meter.for_shrinking();
    let (window_problem, mut confirmed) =
        match window.keep_latest_observers(&shrinking).or_else(|| window.is_refuted(&shrinking)) {
            Some(false) => return None,
            Some(true) => {
                window.shrink(&shrinking);
                (window.problem(), WindowConfirmation::BySecondSearch)
            }
            None => (window.problem(), WindowConfirmation::Not),
        };
    match verify::is_linearizable(model, &window_problem, BRUTE_FORCE_CONFIGURATIONS_MAX) {
        Some(true) => return None,
        Some(false) => confirmed = WindowConfirmation::ByForce,
        None => {}
    }
    Some(Refutation {
        prefix: prefix.into_iter().map(operation_index).collect(),
        stuck: operation_index(stuck),
        certain_ns: u64::try_from(problem.items[stuck as usize].returned_ns).unwrap_or_default(),
        window: window_problem.items.iter().map(|item| item.index as usize).collect(),
        values: window.values(),
        confirmed,
    })
}

/// A part of a window that shrinking may remove.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum ShrinkUnit {
    /// One read-only operation.
    Observer(u32),
    /// All operations on one value.
    Value(ModelValue),
}

struct WindowShrinker<'a, M: Model> {
    model: &'a M,
    prefix: SearchProblem<M::Op>,
    /// The items of `prefix` that may appear in the window.
    items: BTreeSet<u32>,
    units: Vec<ShrinkUnit>,
    has_values: bool,
}

impl<'a, M: Model> WindowShrinker<'a, M> {
    fn new(
        model: &'a M,
        problem: &SearchProblem<M::Op>,
        stuck: u32,
        start: Option<(&[u32], &[ModelValue])>,
    ) -> WindowShrinker<'a, M> {
        let prefix = problem.prefix_through(stuck);
        let initial: Option<BTreeSet<u32>> = start.map(|(items, _)| {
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
        if let Some((_, start)) = start.filter(|(_, start)| !start.is_empty()) {
            values.retain(|value| start.contains(value));
        }
        let observers = items.iter().filter(|&&item| model.observes(prefix.op(item)));
        let observers: Vec<ShrinkUnit> =
            observers.map(|&item| ShrinkUnit::Observer(item)).collect();
        WindowShrinker {
            model,
            items,
            units: values.into_iter().map(ShrinkUnit::Value).chain(observers).collect(),
            has_values,
            prefix,
        }
    }

    fn problem(&self) -> SearchProblem<M::Op> {
        self.problem_with(&self.units)
    }

    fn problem_with(&self, units: &[ShrinkUnit]) -> SearchProblem<M::Op> {
        let units: BTreeSet<&ShrinkUnit> = units.iter().collect();
        let kept = |item: u32| {
            let droppable = self.model.observes(self.prefix.op(item));
            self.items.contains(&item)
                && (!droppable || units.contains(&ShrinkUnit::Observer(item)))
        };
        let value = |value: &ModelValue| {
            !self.has_values || units.contains(&ShrinkUnit::Value(value.clone()))
        };
        self.prefix.project(self.model, &kept, &value)
    }

    fn values(&self) -> Option<Vec<ModelValue>> {
        let value = |unit: &ShrinkUnit| match unit {
            ShrinkUnit::Value(value) => Some(value.clone()),
            ShrinkUnit::Observer(_) => None,
        };
        let mut values: Vec<ModelValue> = self.units.iter().filter_map(value).collect();
        values.sort();
        self.has_values.then_some(values)
    }

    fn is_refuted(&self, meter: &BudgetMeter<'_>) -> Option<bool> {
        search_refutes(self.model, &self.problem(), meter)
    }

    /// Keeps only the last 1, 2, 4, … read-only operations if they already conflict, since a long
    /// history is rarely needed. Returns `None` if they do not, or if the window has values, whose
    /// removal is more informative.
    fn keep_latest_observers(&mut self, meter: &BudgetMeter<'_>) -> Option<bool> {
        let WindowShrinker { prefix, units, has_values, .. } = self;
        let returned_ns = |unit: &ShrinkUnit| match unit {
            ShrinkUnit::Observer(item) => prefix.items[*item as usize].returned_ns,
            ShrinkUnit::Value(_) => NEVER,
        };
        let mut latest: Vec<ShrinkUnit> = units.iter().filter(|_| !*has_values).cloned().collect();
        latest.light_sort_by_key(|unit| std::cmp::Reverse(returned_ns(unit)));
        let counts = std::iter::successors(Some(1_usize), |count| count.checked_mul(2));
        for count in counts.take_while(|count| *count < latest.len()) {
            let mut few = latest[..count].to_vec();
            few.sort();
            if meter.run_limited(meter.remaining() / ATTEMPT_BUDGET_DIVISOR, |meter| {
                search_refutes(self.model, &self.problem_with(&few), meter)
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
                match meter.run_limited(meter.remaining() / ATTEMPT_BUDGET_DIVISOR, |meter| {
                    search_refutes(self.model, &self.problem_with(&fewer), meter)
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
    meter.charge(problem.items.len() as u64);
    if meter.remaining() == 0 {
        return None;
    }
    match search(model, problem, SALT, meter) {
        SearchOutcome::Linearizable(_) => Some(false),
        SearchOutcome::NotLinearizable(_) => Some(true),
        SearchOutcome::Unknown(..) => None,
    }
}

/// Returns the required items, sorted by return time.
pub(super) fn required_by_return<Op>(problem: &SearchProblem<Op>) -> Vec<u32> {
    let required = (0..problem.items.len() as u32)
        .filter(|&item| problem.items[item as usize].returned_ns != NEVER);
    let mut items: Vec<u32> = required.collect();
    items.light_sort_by_key(|&item| (problem.items[item as usize].returned_ns, item));
    items
}
