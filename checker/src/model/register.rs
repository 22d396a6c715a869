//! Defines the sequential specifications of registers, with and without compare-and-set.

use std::sync::Arc;

use super::{Model, ModelCall, ModelValue, UnsupportedOperation};

/// A register with `read` and `write`, whose initial value is null.
#[derive(Debug, Clone, Copy, Default)]
pub struct RegisterModel;

/// A [`RegisterModel`] that also supports `cas` with the argument `[expected, new]`.
#[derive(Debug, Clone, Copy, Default)]
pub struct CasRegisterModel;

/// An operation on one register, including the value that it observed.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum RegisterOp {
    /// A read that returned this value.
    Read(ModelValue),
    /// A compare-and-set that failed because the register did not hold this expected value. The
    /// actual value is unknown.
    NotRead(ModelValue),
    /// A write of this value.
    Write(ModelValue),
    /// A successful compare-and-set from the first value to the second.
    Cas(ModelValue, ModelValue),
    /// Appends this text, treating null as the empty string. Only [`KvModel`](super::KvModel) uses
    /// it.
    Append(Arc<str>),
}

impl RegisterOp {
    /// Converts a `read`, `write` or `cas` call, as named by `f`, to a register operation. Returns
    /// `None` for a read whose result is unknown.
    pub(super) fn from_call(
        f: &str,
        call: &ModelCall<'_>,
    ) -> Result<Option<RegisterOp>, UnsupportedOperation> {
        Ok(match f {
            "read" => call.seen.clone().map(RegisterOp::Read),
            "write" => Some(RegisterOp::Write(call.argument.clone())),
            "cas" => {
                let (expected, new) = call.argument.pair().ok_or(UnsupportedOperation)?;
                Some(RegisterOp::Cas(expected, new))
            }
            _ => return Err(UnsupportedOperation),
        })
    }

    /// Returns what a failed `cas` reveals about the register: its value if the store reported
    /// that, or else that it differed from the expected value.
    ///
    /// Returns `None` for an error other than a mismatch, such as a refused connection, since
    /// nothing was compared. A failure without an error counts as a mismatch, as in Porcupine's
    /// etcd model.
    pub(super) fn from_failed_cas(call: &ModelCall<'_>) -> Option<RegisterOp> {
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
    pub(super) fn apply_to(&self, current: &ModelValue) -> Option<ModelValue> {
        match self {
            RegisterOp::Read(seen) => (seen == current).then(|| current.clone()),
            RegisterOp::NotRead(other) => (other != current).then(|| current.clone()),
            RegisterOp::Write(new) => Some(new.clone()),
            RegisterOp::Cas(expected, new) => (expected == current).then(|| new.clone()),
            RegisterOp::Append(text) if *current == ModelValue::Null => {
                Some(ModelValue::from_text(text))
            }
            RegisterOp::Append(text) => Some(ModelValue::from_text(&(current.text()? + text))),
        }
    }

    pub(super) fn is_read_only(&self) -> bool {
        matches!(self, RegisterOp::Read(_) | RegisterOp::NotRead(_))
    }
}

macro_rules! register {
    ($model:ident, $name:literal, $read:expr, $failed:expr, $values:expr) => {
        impl Model for $model {
            type Op = RegisterOp;
            type State = ModelValue;

            fn name(&self) -> &'static str {
                $name
            }

            fn read(
                &self,
                call: &ModelCall<'_>,
            ) -> Result<Option<RegisterOp>, UnsupportedOperation> {
                $read(call)
            }

            fn failed(&self, call: &ModelCall<'_>) -> Option<RegisterOp> {
                $failed(call)
            }

            fn initial(&self) -> ModelValue {
                ModelValue::Null
            }

            fn step(&self, state: &ModelValue, op: &RegisterOp) -> Option<ModelValue> {
                op.apply_to(state)
            }

            fn observes(&self, op: &RegisterOp) -> bool {
                op.is_read_only()
            }

            fn values(&self, op: &RegisterOp) -> Vec<ModelValue> {
                $values(op)
            }

            fn project(
                &self,
                op: &RegisterOp,
                kept: &dyn Fn(&ModelValue) -> bool,
            ) -> Option<RegisterOp> {
                $values(op).iter().all(kept).then(|| op.clone())
            }
        }
    };
}

register!(
    RegisterModel,
    "register",
    |call: &ModelCall<'_>| match call.f {
        "cas" => Err(UnsupportedOperation),
        f => RegisterOp::from_call(f, call),
    },
    |_: &ModelCall<'_>| None,
    // Null is the initial value, so it cannot be dropped.
    |op: &RegisterOp| match op {
        RegisterOp::Read(value) | RegisterOp::Write(value) if *value != ModelValue::Null =>
            vec![value.clone()],
        _ => Vec::new(),
    }
);

register!(
    CasRegisterModel,
    "cas-register",
    |call: &ModelCall<'_>| RegisterOp::from_call(call.f, call),
    |call: &ModelCall<'_>| RegisterOp::from_failed_cas(call),
    // No value may be dropped, since a failed or chained compare-and-set could depend on it.
    |_: &RegisterOp| Vec::new()
);
