//! Checks one isolation level: first for direct anomalies, then for missed writes and dependency
//! cycles, and finally by searching the unknown version orders.

use super::edges::Points;
use super::facts::Facts;
use super::level::{Isolation, Level, Order};
use super::retried;
use super::search::{Found, search};
use super::visible::{Missed, visible};

/// The result of checking one isolation level.
#[derive(Debug, Clone)]
pub(super) enum Ruling {
    /// The level holds, as this order of the graph's vertices shows.
    Holds(Vec<u32>),
    Broken(Breach),
    /// The budget ran out, or the result is inconclusive.
    Unknown,
}

/// The kind of evidence that a level is violated.
#[derive(Debug, Clone)]
pub(super) enum Breach {
    /// An anomaly that needs no cycle search.
    Fault,
    /// A reader missed a write of a transaction that is visible to it.
    Missed(Missed),
    /// The dependency graph has a cycle.
    Circle,
    /// No order explains these transactions, although their certain dependencies are acyclic.
    NoOrder(Vec<u32>),
}

/// Checks `level`, whose isolation must be in `Isolation::DISTINCT`. A step of `budget` is one edge
/// visit.
pub(super) fn ruling(facts: &Facts<'_>, level: Level, budget: &mut u64) -> Ruling {
    let found = ruling_of_committed(facts, level, budget);
    let is_doubtful =
        level.isolation == Isolation::ReadUncommitted && matches!(found, Ruling::Broken(_));
    if is_doubtful && !retried::is_broken_anyway(facts.all, level, budget) {
        return Ruling::Unknown;
    }
    found
}

/// Checks `level`, assuming that no read observed a failed append that was later retried.
fn ruling_of_committed(facts: &Facts<'_>, level: Level, budget: &mut u64) -> Ruling {
    if facts.faults.weakest_refuted().is_some_and(|refuted| refuted <= level.isolation) {
        return Ruling::Broken(Breach::Fault);
    }
    let is_by_sight =
        (Isolation::MonotonicReadCommitted..=Isolation::Causal).contains(&level.isolation);
    let forced = if is_by_sight {
        let Some(visible) = visible(facts, level, budget) else { return Ruling::Unknown };
        if let Some(missed) = visible.missed.first() {
            return Ruling::Broken(Breach::Missed(*missed));
        }
        visible.forced
    } else {
        Vec::new()
    };
    let points = Points::of(facts, level);
    let graph = points.graph(&forced);
    let Some(order) = graph.order() else { return Ruling::Broken(Breach::Circle) };
    if level.isolation < Isolation::Prefix || !points.is_open() {
        return Ruling::Holds(order);
    }
    if facts.is_stopped() {
        return Ruling::Unknown;
    }
    if level.order != Order::RealTime {
        let points = points.in_time();
        if let Found::Order(order) = search(&points, &points.graph(&[]), budget) {
            return Ruling::Holds(order);
        }
    }
    match search(&points, &graph, budget) {
        Found::Order(order) => Ruling::Holds(order),
        Found::Impossible(transactions) => Ruling::Broken(Breach::NoOrder(transactions)),
        Found::Unknown => Ruling::Unknown,
    }
}
