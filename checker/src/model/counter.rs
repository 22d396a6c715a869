//! Defines the sequential specification of a counter.

use super::{Model, ModelCall, ModelValue, UnsupportedOperation};

/// A counter that starts at 0. `add` adds a signed integer, and `read` returns the sum. `inc` and
/// `dec` (or `increment` and `decrement`) add or subtract their argument, which defaults to 1.
#[derive(Debug, Clone, Copy, Default)]
pub struct CounterModel;

/// An operation on a [`CounterModel`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum CounterOp {
    /// Adds this amount.
    Add(i64),
    /// A read that returned this value.
    Read(i128),
}

impl Model for CounterModel {
    type Op = CounterOp;
    /// The counter's value. It is an `i128` so that adding up a whole history cannot overflow.
    type State = i128;

    fn name(&self) -> &'static str {
        "counter"
    }

    fn read(&self, call: &ModelCall<'_>) -> Result<Option<CounterOp>, UnsupportedOperation> {
        let step = || match call.argument {
            ModelValue::Null => Ok(1),
            ref amount => amount.integer().ok_or(UnsupportedOperation),
        };
        match call.f {
            "inc" | "increment" => Ok(Some(CounterOp::Add(step()?))),
            "dec" | "decrement" => {
                Ok(Some(CounterOp::Add(step()?.checked_neg().ok_or(UnsupportedOperation)?)))
            }
            "add" => Ok(Some(CounterOp::Add(call.argument.integer().ok_or(UnsupportedOperation)?))),
            "read" => match &call.seen {
                None => Ok(None),
                Some(seen) => {
                    Ok(Some(CounterOp::Read(seen.integer().ok_or(UnsupportedOperation)?.into())))
                }
            },
            _ => Err(UnsupportedOperation),
        }
    }

    fn initial(&self) -> i128 {
        0
    }

    fn step(&self, state: &i128, op: &CounterOp) -> Option<i128> {
        match *op {
            CounterOp::Add(amount) => Some(state + i128::from(amount)),
            CounterOp::Read(seen) => (seen == *state).then_some(*state),
        }
    }

    fn observes(&self, op: &CounterOp) -> bool {
        matches!(op, CounterOp::Read(_))
    }
}
