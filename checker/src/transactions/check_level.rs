//! Checks one isolation level: first for direct anomalies, then for missed writes and dependency
//! cycles, and finally by searching the unknown version orders.

use super::edges::GraphLayout;
use super::facts::TxnFacts;
use super::level::{Isolation, IsolationLevel, OrderConstraint};
use super::retried;
use super::search::{OrderSearchResult, search_version_orders};
use super::visibility::{MissedVisibleWrite, check_visibility};

/// The result of checking one isolation level.
#[derive(Debug, Clone)]
pub(super) enum LevelResult {
    /// The level holds, as this order of the graph's vertices shows.
    Holds(Vec<u32>),
    Violated(ViolationCause),
    /// The budget ran out, or the result is inconclusive.
    Unknown,
}

/// The kind of evidence that a level is violated.
#[derive(Debug, Clone)]
pub(super) enum ViolationCause {
    /// An anomaly that needs no cycle search.
    Anomaly,
    /// A reader missed a write of a transaction that is visible to it.
    MissedWrite(MissedVisibleWrite),
    /// The dependency graph has a cycle.
    Cycle,
    /// No order explains these transactions, although their certain dependencies are acyclic.
    NoOrder(Vec<u32>),
}

/// Checks `level`, whose isolation must be in `Isolation::DISTINCT`. A step of `budget` is one edge
/// visit.
pub(super) fn check_level(
    facts: &TxnFacts<'_>,
    level: IsolationLevel,
    budget: &mut u64,
) -> LevelResult {
    let result = check_ignoring_retries(facts, level, budget);
    let is_doubtful =
        level.isolation == Isolation::ReadUncommitted && matches!(result, LevelResult::Violated(_));
    if is_doubtful && !retried::is_violated_despite_retries(facts.history, level, budget) {
        return LevelResult::Unknown;
    }
    result
}

/// Checks `level`, assuming that no read observed a failed append that was later retried.
fn check_ignoring_retries(
    facts: &TxnFacts<'_>,
    level: IsolationLevel,
    budget: &mut u64,
) -> LevelResult {
    if facts.anomalies.weakest_violated().is_some_and(|refuted| refuted <= level.isolation) {
        return LevelResult::Violated(ViolationCause::Anomaly);
    }
    let uses_visibility =
        (Isolation::MonotonicReadCommitted..=Isolation::Causal).contains(&level.isolation);
    let inferred = if uses_visibility {
        let Some(visible) = check_visibility(facts, level, budget) else {
            return LevelResult::Unknown;
        };
        if let Some(missed) = visible.missed.first() {
            return LevelResult::Violated(ViolationCause::MissedWrite(*missed));
        }
        visible.inferred_edges
    } else {
        Vec::new()
    };
    let layout = GraphLayout::new(facts, level);
    let graph = layout.build_graph(&inferred);
    let Some(order) = graph.topological_order() else {
        return LevelResult::Violated(ViolationCause::Cycle);
    };
    if level.isolation < Isolation::Prefix || !layout.has_unordered_keys() {
        return LevelResult::Holds(order);
    }
    if facts.is_stopped() {
        return LevelResult::Unknown;
    }
    if level.order != OrderConstraint::RealTime {
        let layout = layout.with_real_time_hints();
        if let OrderSearchResult::Order(order) =
            search_version_orders(&layout, &layout.build_graph(&[]), budget)
        {
            return LevelResult::Holds(order);
        }
    }
    match search_version_orders(&layout, &graph, budget) {
        OrderSearchResult::Order(order) => LevelResult::Holds(order),
        OrderSearchResult::Impossible(transactions) => {
            LevelResult::Violated(ViolationCause::NoOrder(transactions))
        }
        OrderSearchResult::Unknown => LevelResult::Unknown,
    }
}
