//! Defines the sequential specification of a counter whose additions return its value.

use super::{CounterModel, CounterOp, Model, ModelCall, UnsupportedOperation};
use crate::history::History;
use crate::history::mark::HistoryHeader;
use crate::history::operation::Operation;

/// A [`CounterModel`] in which each addition returns the counter's value, from either before or
/// after the addition.
///
/// A history does not say which of the two its store uses, so the checker tries both settings of
/// `returns_new_value`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FetchAddCounterModel {
    returns_new_value: bool,
    echoes: AdditionResultClassifier,
}

impl FetchAddCounterModel {
    pub(crate) fn new(history: &History, returns_new_value: bool) -> FetchAddCounterModel {
        FetchAddCounterModel {
            returns_new_value,
            echoes: AdditionResultClassifier::from_operations(history, history.operations.iter()),
        }
    }
}

/// The functions that add to a counter.
const ADDITION_FUNCTIONS: [&str; 5] = ["add", "inc", "dec", "increment", "decrement"];

/// Decides whether the result of an addition is the counter's value or just a copy of the argument.
/// For example, `add 5` with result 5 could be either.
///
/// Many recorders copy the argument into the result, and so does Squall's if a client reports no
/// value. Once one `add` has a result other than its argument, the results of every `add` count as
/// counter values; likewise for `inc` and the others.
///
/// The header field `numbered` can list such functions explicitly. A witness needs that, because it
/// may have kept only results that equal their arguments.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AdditionResultClassifier {
    returns_value: [bool; ADDITION_FUNCTIONS.len()],
}

impl AdditionResultClassifier {
    /// Examines `operations` to find out which of `add`, `inc` and so on return the counter's value
    /// rather than a copy of their argument.
    pub(crate) fn from_operations<'h>(
        history: &'h History,
        operations: impl Iterator<Item = &'h Operation> + Clone,
    ) -> AdditionResultClassifier {
        let is_squall_run = history.header.as_ref().is_some_and(HistoryHeader::has_nodes_or_faults);
        let listed = history.header.as_ref().map(|it| &it.settings.numbered);
        let returns_value = ADDITION_FUNCTIONS.map(|f| {
            if listed.is_some_and(|listed| listed.iter().any(|name| name == f)) {
                return true;
            }
            let has_real_result = |operation: &Operation| {
                operation.observed() != Some(operation.argument)
                    && history.function(operation) == f
                    && result_differs_from_argument(&ModelCall::from_operation(history, operation))
            };
            !is_squall_run
                && history.functions.find(f).is_some()
                && operations.clone().any(has_real_result)
        });
        AdditionResultClassifier { returns_value }
    }

    /// Returns whether any of the given operations is an addition whose result is the counter's
    /// value, not a copy of its argument.
    pub(crate) fn any_op_returned_counter_value(history: &History, op_indices: &[u32]) -> bool {
        let echoes = AdditionResultClassifier::from_operations(history, history.operations.iter());
        let call =
            |index: u32| ModelCall::from_operation(history, &history.operations[index as usize]);
        op_indices.iter().any(|&index| echoes.returned_counter_value(&call(index)).is_some())
    }

    /// Returns the names of the operations, such as `add`, whose result is the counter's value
    /// rather than a copy of the argument.
    pub(crate) fn functions_returning_counter_value(self) -> Vec<&'static str> {
        ADDITION_FUNCTIONS
            .into_iter()
            .zip(self.returns_value)
            .filter(|(_, returns_value)| *returns_value)
            .map(|(f, _)| f)
            .collect()
    }

    /// Returns the counter's value as reported by the addition `call`. Returns `None` if the call
    /// has no result, or the result is only a copy of its argument.
    pub(crate) fn returned_counter_value(self, call: &ModelCall<'_>) -> Option<i64> {
        let returns_value =
            self.returns_value[ADDITION_FUNCTIONS.iter().position(|f| *f == call.f)?];
        call.seen.as_ref().filter(|seen| returns_value || **seen != call.argument)?.integer()
    }
}

/// An operation on a [`FetchAddCounterModel`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct FetchAddCounterOp {
    counter_op: CounterOp,
    returned: Option<i64>,
}

/// Returns whether `call` adds to a counter and returned an integer other than the amount added.
pub(crate) fn result_differs_from_argument(call: &ModelCall<'_>) -> bool {
    ADDITION_FUNCTIONS.contains(&call.f)
        && call.seen.as_ref().is_some_and(|seen| seen.integer().is_some() && *seen != call.argument)
}

impl Model for FetchAddCounterModel {
    type Op = FetchAddCounterOp;
    type State = Option<i128>;

    fn name(&self) -> &'static str {
        CounterModel.name()
    }

    fn read(
        &self,
        call: &ModelCall<'_>,
    ) -> Result<Option<FetchAddCounterOp>, UnsupportedOperation> {
        let returned = self.echoes.returned_counter_value(call);
        Ok(CounterModel.read(call)?.map(|counter_op| FetchAddCounterOp { counter_op, returned }))
    }

    fn initial(&self) -> Option<i128> {
        CounterModel.initial()
    }

    fn step(&self, state: &Option<i128>, op: &FetchAddCounterOp) -> Option<Option<i128>> {
        let after = CounterModel.step(state, &op.counter_op)?;
        let expected = if self.returns_new_value { after } else { *state };
        op.returned
            .is_none_or(|returned| i128::from(returned) == expected.unwrap_or(0))
            .then_some(after)
    }

    fn observes(&self, op: &FetchAddCounterOp) -> bool {
        CounterModel.observes(&op.counter_op)
    }
}
