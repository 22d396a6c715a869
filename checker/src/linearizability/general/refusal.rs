//! Explains why an object has no linearization: records the longest linearizable prefix, and
//! shrinks the history to a minimal window that is not linearizable by itself.

use std::collections::BTreeSet;

use super::problem::Problem;
use super::search::{Outcome, search};
use super::verify;
use crate::history::interval::NEVER;
use crate::linearizability::budget::Meter;
use crate::model::{Model, Value};
use crate::sorting::LightSort as _;

/// Evidence that an object is not linearizable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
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
    pub values: Option<Vec<Value>>,
    /// The independent check that confirmed the window.
    pub confirmed: Confirmed,
}

/// The way in which a window was confirmed to have no linearization.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Confirmed {
    /// Brute force tried every order, using exact sets of operations.
    ByForce,
    /// A second search with a different hash salt agreed.
    BySecondSearch,
    /// Unconfirmed, because the budget ran out or the model needs no order.
    Not,
}

/// Maximum number of configurations for confirming a window by brute force.
pub(super) const FORCE_CONFIGURATIONS_MAX: usize = 20_000;

/// One shrinking attempt may use the remaining budget divided by this number.
const TRIALS: u64 = 4;

/// Hash salt of the confirming searches, different from that of the first search.
const SALT: u64 = 2;

/// Builds a shrunk refutation of `problem`. Returns `None` if a second search finds the window
/// linearizable after all.
///
/// `stuck` is the item that could not be linearized, and `start` an already known counterexample.
pub(super) fn explain<M: Model>(
    model: &M,
    problem: &Problem<M::Op>,
    prefix: Vec<u32>,
    stuck: u32,
    start: Option<(&[u32], &[Value])>,
    meter: &Meter<'_>,
) -> Option<Refusal> {
    let place = |item: u32| problem.items[item as usize].place as usize;
    let mut window = Window::of(model, problem, stuck, start);
    let shrinking = meter.for_shrinking();
    let (window_problem, mut confirmed) =
        match window.narrow(&shrinking).or_else(|| window.is_refused(&shrinking)) {
            Some(false) => return None,
            Some(true) => {
                window.shrink(&shrinking);
                (window.problem(), Confirmed::BySecondSearch)
            }
            None => (window.problem(), Confirmed::Not),
        };
    match verify::has_order(model, &window_problem, FORCE_CONFIGURATIONS_MAX) {
        Some(true) => return None,
        Some(false) => confirmed = Confirmed::ByForce,
        None => {}
    }
    Some(Refusal {
        prefix: prefix.into_iter().map(place).collect(),
        stuck: place(stuck),
        certain_ns: u64::try_from(problem.items[stuck as usize].returned_ns).unwrap_or_default(),
        window: window_problem.items.iter().map(|item| item.place as usize).collect(),
        values: window.values(),
        confirmed,
    })
}

/// A part of a window that shrinking may remove.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Unit {
    /// One read-only operation.
    Observer(u32),
    /// All operations on one value.
    Value(Value),
}

struct Window<'a, M: Model> {
    model: &'a M,
    whole: Problem<M::Op>,
    /// The items of `prefix` that may appear in the window.
    items: BTreeSet<u32>,
    units: Vec<Unit>,
    has_values: bool,
}

impl<'a, M: Model> Window<'a, M> {
    fn of(
        model: &'a M,
        problem: &Problem<M::Op>,
        stuck: u32,
        start: Option<(&[u32], &[Value])>,
    ) -> Window<'a, M> {
        let whole = problem.until(stuck);
        let wanted: Option<BTreeSet<u32>> = start.map(|(items, _)| {
            items.iter().map(|&item| problem.items[item as usize].place).collect()
        });
        let is_wanted = |item: &u32| {
            let place = whole.items[*item as usize].place;
            wanted.as_ref().is_none_or(|wanted| wanted.contains(&place))
        };
        let items: BTreeSet<u32> = (0..whole.items.len() as u32).filter(is_wanted).collect();
        let mut values: BTreeSet<Value> =
            items.iter().flat_map(|&item| model.values(whole.op(item))).collect();
        let has_values = !values.is_empty();
        if let Some((_, start)) = start.filter(|(_, start)| !start.is_empty()) {
            values.retain(|value| start.contains(value));
        }
        let observers = items.iter().filter(|&&item| model.observes(whole.op(item)));
        let observers: Vec<Unit> = observers.map(|&item| Unit::Observer(item)).collect();
        Window {
            model,
            items,
            units: values.into_iter().map(Unit::Value).chain(observers).collect(),
            has_values,
            whole,
        }
    }

    fn problem(&self) -> Problem<M::Op> {
        self.problem_of(&self.units)
    }

    fn problem_of(&self, units: &[Unit]) -> Problem<M::Op> {
        let units: BTreeSet<&Unit> = units.iter().collect();
        let kept = |item: u32| {
            let droppable = self.model.observes(self.whole.op(item));
            self.items.contains(&item) && (!droppable || units.contains(&Unit::Observer(item)))
        };
        let value = |value: &Value| !self.has_values || units.contains(&Unit::Value(value.clone()));
        self.whole.project(self.model, &kept, &value)
    }

    fn values(&self) -> Option<Vec<Value>> {
        let value = |unit: &Unit| match unit {
            Unit::Value(value) => Some(value.clone()),
            Unit::Observer(_) => None,
        };
        let mut values: Vec<Value> = self.units.iter().filter_map(value).collect();
        values.sort();
        self.has_values.then_some(values)
    }

    fn is_refused(&self, meter: &Meter<'_>) -> Option<bool> {
        refused(self.model, &self.problem(), meter)
    }

    /// Keeps only the last 1, 2, 4, … read-only operations if they already conflict, since a long
    /// history is rarely needed. Returns `None` if they do not, or if the window has values, whose
    /// removal is more informative.
    fn narrow(&mut self, meter: &Meter<'_>) -> Option<bool> {
        let Window { whole, units, has_values, .. } = self;
        let returned_ns = |unit: &Unit| match unit {
            Unit::Observer(item) => whole.items[*item as usize].returned_ns,
            Unit::Value(_) => NEVER,
        };
        let mut latest: Vec<Unit> = units.iter().filter(|_| !*has_values).cloned().collect();
        latest.light_sort_by_key(|unit| std::cmp::Reverse(returned_ns(unit)));
        let counts = std::iter::successors(Some(1_usize), |count| count.checked_mul(2));
        for count in counts.take_while(|count| *count < latest.len()) {
            let mut few = latest[..count].to_vec();
            few.sort();
            if meter.lend(meter.left() / TRIALS, |meter| {
                refused(self.model, &self.problem_of(&few), meter)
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
    fn shrink(&mut self, meter: &Meter<'_>) {
        let mut size = self.units.len().div_ceil(2);
        while size > 0 {
            let mut begin = 0;
            let mut shrunk = false;
            while begin < self.units.len() {
                let end = (begin + size).min(self.units.len());
                let fewer = [&self.units[..begin], &self.units[end..]].concat();
                if meter.left() == 0 {
                    return;
                }
                match meter.lend(meter.left() / TRIALS, |meter| {
                    refused(self.model, &self.problem_of(&fewer), meter)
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
fn refused<M: Model>(model: &M, problem: &Problem<M::Op>, meter: &Meter<'_>) -> Option<bool> {
    // Charge for building the problem too.
    meter.take(problem.items.len() as u64);
    if meter.left() == 0 {
        return None;
    }
    match search(model, problem, SALT, meter) {
        Outcome::Order(_) => Some(false),
        Outcome::Stuck(_) => Some(true),
        Outcome::Ended(..) => None,
    }
}

/// Returns the required items, sorted by return time.
pub(super) fn by_return<Op>(problem: &Problem<Op>) -> Vec<u32> {
    let required = (0..problem.items.len() as u32)
        .filter(|&item| problem.items[item as usize].returned_ns != NEVER);
    let mut items: Vec<u32> = required.collect();
    items.light_sort_by_key(|&item| (problem.items[item as usize].returned_ns, item));
    items
}
