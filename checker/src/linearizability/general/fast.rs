//! Defines the interface of the model-specific algorithms that run before the general search.

use super::problem::SearchProblem;
use crate::linearizability::budget::BudgetMeter;
use crate::model::ModelValue;

/// Result of a fast algorithm. It is not trusted: an order is replayed, and a refutation is
/// confirmed by searching the operations it cites.
#[derive(Debug)]
pub(super) enum FastResult {
    /// Item indices in linearization order.
    Order(Vec<u32>),
    /// These items, projected onto these values, have no linearization.
    Refuted { items: Vec<u32>, values: Vec<ModelValue> },
    /// The algorithm cannot decide this problem.
    Unknown,
}

/// A named, specialised algorithm for a model whose operations have type `Op`.
pub(super) struct FastAlgorithm<Op> {
    pub(super) name: &'static str,
    pub(super) decide: fn(&SearchProblem<Op>, &BudgetMeter<'_>) -> FastResult,
}
