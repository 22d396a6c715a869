//! Defines the sequential specification of a counter whose additions return its value.

use super::{CounterModel, CounterOp, Model, ModelCall, UnsupportedOperation};
use crate::history::History;
use crate::history::mark::HistoryHeader;
use crate::history::operation::Operation;

/// A [`CounterModel`] whose additions return the new value (`returns_new_value`) or the old one. A
/// history does not say which, but a store is consistent, so the checker tries both.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReturningCounter {
    returns_new_value: bool,
    echoes: EchoFilter,
}

impl ReturningCounter {
    pub(crate) fn new(history: &History, returns_new_value: bool) -> ReturningCounter {
        ReturningCounter {
            returns_new_value,
            echoes: EchoFilter::from_operations(history, history.operations.iter()),
        }
    }
}

/// The functions that add to a counter.
const ADDITION_FUNCTIONS: [&str; 5] = ["add", "inc", "dec", "increment", "decrement"];

/// Distinguishes real counter values from results that only echo the argument, as many recorders
/// write.
///
/// If any result of a function differs from its argument, all of that function's results are
/// counter values. Squall's own recorder echoes the argument whenever a client reports no value.
/// The header field `numbered` lists functions whose results always count, because a witness may
/// have kept only results that equal their arguments.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EchoFilter {
    returns_value: [bool; ADDITION_FUNCTIONS.len()],
}

impl EchoFilter {
    /// Determines from `operations` which functions return real counter values.
    pub(crate) fn from_operations<'h>(
        history: &'h History,
        operations: impl Iterator<Item = &'h Operation> + Clone,
    ) -> EchoFilter {
        let is_squall_run = history.header.as_ref().is_some_and(HistoryHeader::describes_run);
        let listed = history.header.as_ref().and_then(|it| it.extra.get("numbered")?.as_array());
        let returns_value = ADDITION_FUNCTIONS.map(|f| {
            if listed.is_some_and(|listed| listed.iter().any(|name| name == f)) {
                return true;
            }
            let has_real_result = |operation: &Operation| {
                operation.observed() != Some(operation.argument)
                    && history.function(operation) == f
                    && has_non_echo_result(&ModelCall::from_operation(history, operation))
            };
            !is_squall_run
                && history.functions.find(f).is_some()
                && operations.clone().any(has_real_result)
        });
        EchoFilter { returns_value }
    }

    /// Returns whether any operation at `indices` returned a counter value.
    pub(crate) fn any_returns_value(history: &History, indices: &[u32]) -> bool {
        let echoes = EchoFilter::from_operations(history, history.operations.iter());
        let call =
            |index: u32| ModelCall::from_operation(history, &history.operations[index as usize]);
        indices.iter().any(|&index| echoes.returned_value(&call(index)).is_some())
    }

    /// Returns the functions whose results are all real counter values.
    pub(crate) fn value_returning_functions(self) -> Vec<&'static str> {
        ADDITION_FUNCTIONS
            .into_iter()
            .zip(self.returns_value)
            .filter(|(_, returns_value)| *returns_value)
            .map(|(f, _)| f)
            .collect()
    }

    /// Returns the counter value that an addition returned, or `None` if it is missing or only an
    /// echo.
    pub(crate) fn returned_value(self, call: &ModelCall<'_>) -> Option<i64> {
        let returns_value =
            self.returns_value[ADDITION_FUNCTIONS.iter().position(|f| *f == call.f)?];
        call.seen.as_ref().filter(|seen| returns_value || **seen != call.argument)?.integer()
    }
}

/// An operation on a [`ReturningCounter`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct ReturningCounterOp {
    counter_op: CounterOp,
    returned: Option<i64>,
}

/// Returns whether an addition returned an integer that differs from its argument.
pub(crate) fn has_non_echo_result(call: &ModelCall<'_>) -> bool {
    ADDITION_FUNCTIONS.contains(&call.f)
        && call.seen.as_ref().is_some_and(|seen| seen.integer().is_some() && *seen != call.argument)
}

impl Model for ReturningCounter {
    type Op = ReturningCounterOp;
    type State = i128;

    fn name(&self) -> &'static str {
        CounterModel.name()
    }

    fn read(
        &self,
        call: &ModelCall<'_>,
    ) -> Result<Option<ReturningCounterOp>, UnsupportedOperation> {
        let returned = self.echoes.returned_value(call);
        Ok(CounterModel.read(call)?.map(|counter_op| ReturningCounterOp { counter_op, returned }))
    }

    fn initial(&self) -> i128 {
        CounterModel.initial()
    }

    fn step(&self, state: &i128, op: &ReturningCounterOp) -> Option<i128> {
        let after = CounterModel.step(state, &op.counter_op)?;
        let expected = if self.returns_new_value { after } else { *state };
        op.returned.is_none_or(|returned| i128::from(returned) == expected).then_some(after)
    }

    fn observes(&self, op: &ReturningCounterOp) -> bool {
        CounterModel.observes(&op.counter_op)
    }
}
