//! Defines the sequential specification of a counter.

use super::{Model, ModelCall, ModelValue, UnsupportedOperation};

/// A counter that starts at 0. `add` adds a signed integer, and `read` returns the sum. `inc` and
/// `dec` (or `increment` and `decrement`) add or subtract their argument, which defaults to 1.
/// `write` sets the counter. Until its first change, and after a `delete`, it may also be read as null.
#[derive(Debug, Clone, Copy, Default)]
pub struct CounterModel;

/// An operation on a [`CounterModel`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum CounterOp {
    /// Adds this amount.
    Add(i64),
    /// A read that returned this value.
    Read(i128),
    /// A read that returned null.
    ReadNothing,
    /// Sets the counter, or deletes it.
    Set(Option<i64>),
}

impl Model for CounterModel {
    type Op = CounterOp;
    /// The counter's value, if it has one. Adding up a whole history cannot overflow an `i128`.
    type State = Option<i128>;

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
            "delete" => Ok(Some(CounterOp::Set(None))),
            "write" => match call.argument {
                ModelValue::Null => Ok(Some(CounterOp::Set(None))),
                ModelValue::Integer(count) => Ok(Some(CounterOp::Set(Some(count)))),
                ModelValue::Json(_) => Err(UnsupportedOperation),
            },
            "read" => match &call.seen {
                None => Ok(None),
                Some(ModelValue::Null) => Ok(Some(CounterOp::ReadNothing)),
                Some(seen) => {
                    Ok(Some(CounterOp::Read(seen.integer().ok_or(UnsupportedOperation)?.into())))
                }
            },
            _ => Err(UnsupportedOperation),
        }
    }

    fn initial(&self) -> Option<i128> {
        None
    }

    fn step(&self, state: &Option<i128>, op: &CounterOp) -> Option<Option<i128>> {
        let count = state.unwrap_or(0);
        match *op {
            CounterOp::Add(amount) => Some(Some(count + i128::from(amount))),
            CounterOp::Read(seen) => (seen == count).then_some(*state),
            CounterOp::ReadNothing => state.is_none().then_some(None),
            CounterOp::Set(new) => Some(new.map(i128::from)),
        }
    }

    fn observes(&self, op: &CounterOp) -> bool {
        matches!(op, CounterOp::Read(_) | CounterOp::ReadNothing)
    }
}
