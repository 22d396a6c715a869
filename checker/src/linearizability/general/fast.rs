//! Defines the interface of the model-specific algorithms that run before the general search.

use super::problem::SearchProblem;
use crate::linearizability::budget::BudgetMeter;
use crate::model::ModelValue;

/// Result of a fast, model-specific linearizability algorithm. The checker verifies it
/// independently: it replays a linearization, and confirms a counterexample with the general
/// search.
#[derive(Debug)]
pub(super) enum FastResult {
    /// Item indices in linearization order.
    Order(Vec<u32>),
    /// A counterexample: the operations `items` have no linearization. Only the elements in
    /// `values` are needed to show this; all others can be ignored.
    Refuted { items: Vec<u32>, values: Vec<ModelValue> },
    /// The algorithm cannot decide this problem.
    Unknown,
}

/// A named, specialised algorithm for a model whose operations have type `Op`.
pub(super) struct FastAlgorithm<Op> {
    pub(super) name: &'static str,
    pub(super) decide: fn(&SearchProblem<Op>, &BudgetMeter<'_>) -> FastResult,
}
