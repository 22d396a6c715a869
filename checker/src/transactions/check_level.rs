//! Checks one isolation level: first for direct anomalies, then for missed writes and dependency
//! cycles, and finally by searching the unknown version orders.

use super::edges::DependencyGraphBuilder;
use super::facts::TxnFacts;
use super::level::{Isolation, IsolationLevel, OrderConstraint};
use super::retried;
use super::search::{OrderSearchResult, search_version_orders};
use super::visibility::{MissedVisibleWrite, find_visibility_violations};

/// The result of checking one isolation level.
#[derive(Debug, Clone)]
pub(super) enum LevelResult {
    /// The level holds, as this order of the graph's vertices shows.
    Holds(Vec<u32>),
    Violated(ViolationCause),
    /// The budget ran out, or the result is inconclusive.
    Unknown,
}

/// The reason why a history violates an isolation level.
#[derive(Debug, Clone)]
pub(super) enum ViolationCause {
    /// An anomaly that needs no cycle search.
    Anomaly,
    /// A reader missed a write of a transaction that is visible to it.
    MissedWrite(MissedVisibleWrite),
    /// The dependency graph has a cycle.
    Cycle,
    /// No valid order of these transactions exists. Only a search shows this, because the
    /// dependencies known in advance contain no cycle.
    NoOrder(Vec<u32>),
}

/// Checks whether the history satisfies `level`. Each dependency edge visited takes one unit from
/// `budget`.
///
/// `level.isolation` must be one of `Isolation::DISTINCT`, the levels that the checker can tell
/// apart.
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

/// Checks `level` without considering retried appends. If an append failed and the client appended
/// the same element again, reads are assumed to have observed the retry.
fn check_ignoring_retries(
    facts: &TxnFacts<'_>,
    level: IsolationLevel,
    budget: &mut u64,
) -> LevelResult {
    if facts.anomalies.weakest_violated_level().is_some_and(|refuted| refuted <= level.isolation) {
        return LevelResult::Violated(ViolationCause::Anomaly);
    }
    let uses_visibility =
        (Isolation::MonotonicReadCommitted..=Isolation::Causal).contains(&level.isolation);
    let inferred = if uses_visibility {
        let Some(visible) = find_visibility_violations(facts, level, budget) else {
            return LevelResult::Unknown;
        };
        if let Some(missed) = visible.missed.first() {
            return LevelResult::Violated(ViolationCause::MissedWrite(*missed));
        }
        visible.inferred_edges
    } else {
        Vec::new()
    };
    let layout = DependencyGraphBuilder::without_implied_edges(facts, level);
    let graph = layout.build_graph(&inferred);
    let needs_search = level.isolation >= Isolation::Prefix && layout.has_unknown_version_order();
    // With real-time order only one search follows, and it sorts the graph itself.
    let is_sorted_later = needs_search && level.order == OrderConstraint::RealTime;
    match (!is_sorted_later).then(|| graph.topological_order()) {
        Some(None) => return LevelResult::Violated(ViolationCause::Cycle),
        Some(Some(order)) if !needs_search => return LevelResult::Holds(order),
        _ => {}
    }
    if facts.is_check_cancelled() {
        return LevelResult::Unknown;
    }
    if level.order != OrderConstraint::RealTime {
        let layout = layout.with_real_time_edges_outside_cycles();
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
        OrderSearchResult::Unknown if is_sorted_later && graph.topological_order().is_none() => {
            LevelResult::Violated(ViolationCause::Cycle)
        }
        OrderSearchResult::Unknown => LevelResult::Unknown,
    }
}
