//! Defines the sequential specification of a counter whose additions return its value.

use super::{Call, Counter, CounterOp, Foreign, Model};
use crate::history::History;
use crate::history::mark::Header;
use crate::history::operation::Operation;

/// A [`CounterModel`] whose additions return the new value (`returns_new_value`) or the old one. A
/// history does not say which, but a store is consistent, so the checker tries both.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReturningCounter {
    after: bool,
    echoes: Echoes,
}

impl ReturningCounter {
    pub(crate) fn of(history: &History, after: bool) -> ReturningCounter {
        ReturningCounter { after, echoes: Echoes::among(history, history.operations.iter()) }
    }
}

/// The functions that add to a counter.
const ADDITIONS: [&str; 5] = ["add", "inc", "dec", "increment", "decrement"];

/// Distinguishes real counter values from results that only echo the argument, as many recorders
/// write.
///
/// If any result of a function differs from its argument, all of that function's results are
/// counter values. Squall's own recorder echoes the argument whenever a client reports no value.
/// The header field `numbered` lists functions whose results always count, because a witness may
/// have kept only results that equal their arguments.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Echoes {
    tells: [bool; ADDITIONS.len()],
}

impl Echoes {
    /// Determines from `operations` which functions return real counter values.
    pub(crate) fn among<'h>(
        history: &'h History,
        operations: impl Iterator<Item = &'h Operation> + Clone,
    ) -> Echoes {
        let is_of_run = history.header.as_ref().is_some_and(Header::is_of_run);
        let listed = history.header.as_ref().and_then(|it| it.extra.get("numbered")?.as_array());
        let tells = ADDITIONS.map(|f| {
            if listed.is_some_and(|listed| listed.iter().any(|name| name == f)) {
                return true;
            }
            let is_told = |operation: &Operation| {
                operation.observed() != Some(operation.argument)
                    && history.function(operation) == f
                    && returns_a_number(&Call::of(history, operation))
            };
            !is_of_run && history.functions.find(f).is_some() && operations.clone().any(is_told)
        });
        Echoes { tells }
    }

    /// Returns whether any operation at `indices` returned a counter value.
    pub(crate) fn has_number(history: &History, places: &[u32]) -> bool {
        let echoes = Echoes::among(history, history.operations.iter());
        let call = |place: u32| Call::of(history, &history.operations[place as usize]);
        places.iter().any(|&place| echoes.number(&call(place)).is_some())
    }

    /// Returns the functions whose results are all real counter values.
    pub(crate) fn numbered(self) -> Vec<&'static str> {
        ADDITIONS.into_iter().zip(self.tells).filter(|(_, tells)| *tells).map(|(f, _)| f).collect()
    }

    /// Returns the counter value that an addition returned, or `None` if it is missing or only an
    /// echo.
    pub(crate) fn number(self, call: &Call<'_>) -> Option<i64> {
        let tells = self.tells[ADDITIONS.iter().position(|f| *f == call.f)?];
        call.seen.as_ref().filter(|seen| tells || **seen != call.argument)?.integer()
    }
}

/// An operation on a [`ReturningCounter`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct ReturningOp {
    does: CounterOp,
    returned: Option<i64>,
}

/// Returns whether an addition returned an integer that differs from its argument.
pub(crate) fn returns_a_number(call: &Call<'_>) -> bool {
    ADDITIONS.contains(&call.f)
        && call.seen.as_ref().is_some_and(|seen| seen.integer().is_some() && *seen != call.argument)
}

impl Model for ReturningCounter {
    type Op = ReturningOp;
    type State = i128;

    fn name(&self) -> &'static str {
        Counter.name()
    }

    fn read(&self, call: &Call<'_>) -> Result<Option<ReturningOp>, Foreign> {
        let returned = self.echoes.number(call);
        Ok(Counter.read(call)?.map(|does| ReturningOp { does, returned }))
    }

    fn initial(&self) -> i128 {
        Counter.initial()
    }

    fn step(&self, state: &i128, op: &ReturningOp) -> Option<i128> {
        let after = Counter.step(state, &op.does)?;
        let told = if self.after { after } else { *state };
        op.returned.is_none_or(|returned| i128::from(returned) == told).then_some(after)
    }

    fn observes(&self, op: &ReturningOp) -> bool {
        Counter.observes(&op.does)
    }
}
