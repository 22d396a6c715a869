//! Defines the sequential specifications of registers, with and without compare-and-set.

use std::sync::Arc;

use super::{Call, Foreign, Model, Value};

/// A register with `read` and `write`, whose initial value is null.
#[derive(Debug, Clone, Copy, Default)]
pub struct Register;

/// A [`RegisterModel`] that also supports `cas` with the argument `[expected, new]`.
#[derive(Debug, Clone, Copy, Default)]
pub struct CasRegister;

/// An operation on one register, including the value that it observed.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum RegisterOp {
    /// A read that returned this value.
    Read(Value),
    /// A failed compare-and-set that shows only that the register did not hold this value.
    NotRead(Value),
    /// A write of this value.
    Write(Value),
    /// A successful compare-and-set from the first value to the second.
    Cas(Value, Value),
    /// Appends this text, treating null as the empty string. Only [`KvModel`](super::KvModel) uses
    /// it.
    Append(Arc<str>),
}

impl RegisterOp {
    /// Parses a `read`, `write` or `cas`. Returns `None` for a read whose result is unknown.
    pub(super) fn of(f: &str, call: &Call<'_>) -> Result<Option<RegisterOp>, Foreign> {
        Ok(match f {
            "read" => call.seen.clone().map(RegisterOp::Read),
            "write" => Some(RegisterOp::Write(call.argument.clone())),
            "cas" => {
                let (expected, new) = call.argument.pair().ok_or(Foreign)?;
                Some(RegisterOp::Cas(expected, new))
            }
            _ => return Err(Foreign),
        })
    }

    /// Parses a failed `cas` that reports the current value or a mismatch. Any other error, such as
    /// a refused connection, means that nothing was compared. A failure without an error counts as
    /// a mismatch, as in Porcupine's etcd model.
    pub(super) fn of_failed(call: &Call<'_>) -> Option<RegisterOp> {
        if call.f != "cas" {
            return None;
        }
        match (&call.seen, call.error) {
            (Some(seen), _) => Some(RegisterOp::Read(seen.clone())),
            (None, None | Some("mismatch")) => {
                call.argument.pair().map(|(expected, _)| RegisterOp::NotRead(expected))
            }
            (None, Some(_)) => None,
        }
    }

    /// Returns the register's value after this operation, or `None` if the operation is illegal on
    /// `current`. Appending to a non-string is illegal.
    pub(super) fn applied(&self, held: &Value) -> Option<Value> {
        match self {
            RegisterOp::Read(seen) => (seen == held).then(|| held.clone()),
            RegisterOp::NotRead(other) => (other != held).then(|| held.clone()),
            RegisterOp::Write(new) => Some(new.clone()),
            RegisterOp::Cas(expected, new) => (expected == held).then(|| new.clone()),
            RegisterOp::Append(text) if *held == Value::Null => Some(Value::of_text(text)),
            RegisterOp::Append(text) => Some(Value::of_text(&(held.text()? + text))),
        }
    }

    pub(super) fn observes(&self) -> bool {
        matches!(self, RegisterOp::Read(_) | RegisterOp::NotRead(_))
    }
}

macro_rules! register {
    ($model:ident, $name:literal, $read:expr, $failed:expr, $values:expr) => {
        impl Model for $model {
            type Op = RegisterOp;
            type State = Value;

            fn name(&self) -> &'static str {
                $name
            }

            fn read(&self, call: &Call<'_>) -> Result<Option<RegisterOp>, Foreign> {
                $read(call)
            }

            fn failed(&self, call: &Call<'_>) -> Option<RegisterOp> {
                $failed(call)
            }

            fn initial(&self) -> Value {
                Value::Null
            }

            fn step(&self, state: &Value, op: &RegisterOp) -> Option<Value> {
                op.applied(state)
            }

            fn observes(&self, op: &RegisterOp) -> bool {
                op.observes()
            }

            fn values(&self, op: &RegisterOp) -> Vec<Value> {
                $values(op)
            }

            fn project(
                &self,
                op: &RegisterOp,
                kept: &dyn Fn(&Value) -> bool,
            ) -> Option<RegisterOp> {
                $values(op).iter().all(kept).then(|| op.clone())
            }
        }
    };
}

register!(
    Register,
    "register",
    |call: &Call<'_>| match call.f {
        "cas" => Err(Foreign),
        f => RegisterOp::of(f, call),
    },
    |_: &Call<'_>| None,
    // Null is the initial value, so it cannot be dropped.
    |op: &RegisterOp| match op {
        RegisterOp::Read(value) | RegisterOp::Write(value) if *value != Value::Null =>
            vec![value.clone()],
        _ => Vec::new(),
    }
);

register!(
    CasRegister,
    "cas-register",
    |call: &Call<'_>| RegisterOp::of(call.f, call),
    |call: &Call<'_>| RegisterOp::of_failed(call),
    // No value may be dropped, since a failed or chained compare-and-set could depend on it.
    |_: &RegisterOp| Vec::new()
);
