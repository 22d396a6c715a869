//! A counter whose additions return a number.

use super::{Call, Counter, CounterOp, Foreign, Model};
use crate::history::History;
use crate::history::mark::Header;
use crate::history::operation::Operation;

/// [`Counter`], where an addition returns the value that it left (`after`) or the value that it
/// found. Which of them the store returns, a file does not say: it is the same throughout, so both
/// are tried.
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

/// Which answers only repeat their argument, as many recorders do. If one answer of a function is
/// another number, all of its answers are numbers of the store's. Squall's own recorder repeats the
/// argument wherever a client names no number. The header's field `numbered` lists functions whose
/// answers are numbers anyway: a witness may have kept only those that equal their arguments.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Echoes {
    tells: [bool; ADDITIONS.len()],
}

impl Echoes {
    /// By these operations of a history.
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

    /// Whether one of the operations at these places returned a number.
    pub(crate) fn has_number(history: &History, places: &[u32]) -> bool {
        let echoes = Echoes::among(history, history.operations.iter());
        let call = |place: u32| Call::of(history, &history.operations[place as usize]);
        places.iter().any(|&place| echoes.number(&call(place)).is_some())
    }

    /// The functions whose answers are all numbers of the store's.
    pub(crate) fn numbered(self) -> Vec<&'static str> {
        ADDITIONS.into_iter().zip(self.tells).filter(|(_, tells)| *tells).map(|(f, _)| f).collect()
    }

    /// The number that an addition returned.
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

/// Whether a completed addition returned a number that is not just its argument again.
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
