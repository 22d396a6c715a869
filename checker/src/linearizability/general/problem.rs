//! Defines the input of the general search: one object's operations as model operations, with their
//! real-time intervals.

use rustc_hash::FxHashMap;

use crate::history::interval::NEVER;
use crate::history::operation::Outcome;
use crate::model::{Model, ModelCall, ModelValue, UnsupportedOperation};

/// The index, interval and class of an operation that is relevant to the model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ProblemItem {
    /// Index into [`History::operations`](crate::history::History::operations).
    pub(super) index: u32,
    pub(super) invoked_ns: i64,
    /// Return time plus the clock error, or [`NEVER`] if the operation need not take effect.
    pub(super) returned_ns: i64,
    /// Index into [`SearchProblem::ops`]. Items of one class have the same effect and result.
    pub(super) class: u32,
}

impl ProblemItem {
    pub(super) fn is_required(&self) -> bool {
        self.returned_ns != NEVER
    }
}

/// The operations of one object, prepared for the search.
#[derive(Debug)]
pub(super) struct SearchProblem<Op> {
    /// The items, sorted by invocation.
    pub(super) items: Vec<ProblemItem>,
    /// The distinct model operations, one per class.
    pub(super) ops: Vec<Op>,
}

/// Converts `call` to a model operation, or to `None` if it neither changes nor observes the
/// object.
pub(in crate::linearizability) fn model_op<M: Model>(
    model: &M,
    call: &ModelCall<'_>,
) -> Result<Option<M::Op>, UnsupportedOperation> {
    match call.outcome {
        Outcome::Fail => Ok(model.failed(call)),
        Outcome::Unknown => Ok(model.read(call)?.filter(|op| !model.observes(op))),
        Outcome::Ok => model.read(call),
    }
}

impl<Op: Clone + Eq + std::hash::Hash> SearchProblem<Op> {
    pub(super) fn new(items: &[(ProblemItem, Op)]) -> SearchProblem<Op> {
        let mut order: Vec<&(ProblemItem, Op)> = items.iter().collect();
        order.sort_by_key(|(item, _)| (item.invoked_ns, item.index));
        let mut classes: FxHashMap<&Op, u32> = FxHashMap::default();
        let mut ops = Vec::new();
        let items = order
            .into_iter()
            .map(|(item, op)| {
                let class = *classes.entry(op).or_insert_with_key(|&op| {
                    ops.push(op.clone());
                    // A file has fewer than 2^32 lines.
                    (ops.len() - 1) as u32
                });
                ProblemItem { class, ..*item }
            })
            .collect();
        SearchProblem { items, ops }
    }

    pub(super) fn op(&self, item: u32) -> &Op {
        &self.ops[self.items[item as usize].class as usize]
    }

    /// Returns the prefix of the problem that ends when `stuck` returns. Later returns become
    /// optional, so any linearization of the whole problem, cut at that time, is one of the prefix.
    pub(super) fn prefix_through(&self, stuck: u32) -> SearchProblem<Op> {
        let end = self.items[stuck as usize];
        let last = (end.returned_ns, stuck);
        let items = (0..)
            .zip(&self.items)
            .filter(|(_, item)| item.invoked_ns <= end.returned_ns)
            .map(|(number, item)| {
                let returned_ns =
                    if (item.returned_ns, number) <= last { item.returned_ns } else { NEVER };
                (ProblemItem { returned_ns, ..*item }, self.op(number).clone())
            });
        SearchProblem::new(&items.collect::<Vec<_>>())
    }

    /// Returns the problem restricted to the selected items and values.
    pub(super) fn project<M: Model<Op = Op>>(
        &self,
        model: &M,
        keep_item: &dyn Fn(u32) -> bool,
        keep_value: &dyn Fn(&ModelValue) -> bool,
    ) -> SearchProblem<Op> {
        let kept = (0..self.items.len() as u32).filter(|&number| keep_item(number));
        let items = kept.filter_map(|number| {
            Some((self.items[number as usize], model.project(self.op(number), keep_value)?))
        });
        SearchProblem::new(&items.collect::<Vec<_>>())
    }
}
