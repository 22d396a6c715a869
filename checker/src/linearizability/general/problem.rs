//! Defines the input of the general search: one object's operations as model operations, with their
//! real-time intervals.

use rustc_hash::FxHashMap;

use crate::history::interval::NEVER;
use crate::history::operation::Outcome;
use crate::model::{Model, ModelCall, ModelValue, UnsupportedOperation};

/// One operation as the linearizability search sees it: its index in the history, its time
/// interval, and the model operation that it performs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SearchOperation {
    /// Index into [`History::operations`](crate::history::History::operations).
    pub(super) index: u32,
    pub(super) invoked_ns: i64,
    /// Return time plus the clock error, or [`NEVER`] if the operation need not take effect.
    pub(super) returned_ns: i64,
    /// Index of the model operation in [`SearchProblem::ops`]. Identical operations, such as two
    /// writes of 5, share an index.
    pub(super) class: u32,
}

impl SearchOperation {
    pub(super) fn must_take_effect(&self) -> bool {
        self.returned_ns != NEVER
    }
}

/// The operations of one object, prepared for the search.
#[derive(Debug)]
pub(super) struct SearchProblem<Op> {
    /// The items, sorted by invocation.
    pub(super) items: Vec<SearchOperation>,
    /// The distinct model operations. History operations with the same effect and result share one
    /// entry.
    pub(super) ops: Vec<Op>,
}

/// Converts `call` to a model operation, or to `None` if it neither changes nor observes the
/// object.
pub(in crate::linearizability) fn to_model_op<M: Model>(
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
    pub(super) fn new(items: &[(SearchOperation, Op)]) -> SearchProblem<Op> {
        let mut order: Vec<&(SearchOperation, Op)> = items.iter().collect();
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
                SearchOperation { class, ..*item }
            })
            .collect();
        SearchProblem { items, ops }
    }

    pub(super) fn op(&self, item: u32) -> &Op {
        &self.ops[self.items[item as usize].class as usize]
    }

    /// Returns the problem cut off at the moment when the operation `item_index` returns.
    /// Operations that are still pending then need not take effect. If the whole problem is
    /// linearizable, so is the result.
    pub(super) fn prefix_until_return_of(&self, item_index: u32) -> SearchProblem<Op> {
        let end = self.items[item_index as usize];
        let last = (end.returned_ns, item_index);
        let items = (0..)
            .zip(&self.items)
            .filter(|(_, item)| item.invoked_ns <= end.returned_ns)
            .map(|(number, item)| {
                let returned_ns =
                    if (item.returned_ns, number) <= last { item.returned_ns } else { NEVER };
                (SearchOperation { returned_ns, ..*item }, self.op(number).clone())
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
