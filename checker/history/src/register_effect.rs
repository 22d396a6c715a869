//! Interprets an operation as an observation or update of a register, for every checker of registers.

use super::History;
use super::operation::{MISMATCH, OpFunction, Operation, Outcome};
use super::values::ValueId;

/// The effect of an operation on a register: the value that it read, the value that it wrote, or
/// both. For an indeterminate operation, this is the effect that it has if it takes place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RegisterEffect {
    /// The operation neither changed the register nor revealed its value. Examples are a failed
    /// write and a read that timed out.
    NoEffect,
    /// The register held this value: a read, or a failed compare-and-set that reports the actual
    /// value.
    Observed(ValueId),
    /// The register did not hold this value: a failed compare-and-set that reports no value.
    ObservedOther(ValueId),
    /// The register was set to this value.
    Wrote(ValueId),
    /// The register held the first value and was set to the second.
    Replaced(ValueId, ValueId),
    /// Registers do not support this operation.
    Unsupported,
}

impl RegisterEffect {
    /// Returns what `operation` says about its register.
    #[inline]
    pub fn from_operation(history: &History, operation: &Operation) -> RegisterEffect {
        match (operation.f, operation.outcome) {
            (OpFunction::Read, Outcome::Ok) => {
                RegisterEffect::Observed(operation.observed().unwrap_or(ValueId::NULL))
            }
            (OpFunction::Read, _) | (OpFunction::Write, Outcome::Fail) => RegisterEffect::NoEffect,
            (OpFunction::Write, _) => RegisterEffect::Wrote(operation.argument),
            (OpFunction::Cas, outcome) => {
                match (history.values.pair(operation.argument), outcome) {
                    (None, Outcome::Fail) => operation
                        .observed()
                        .map_or(RegisterEffect::NoEffect, RegisterEffect::Observed),
                    (None, _) => RegisterEffect::Unsupported,
                    (Some((expected, _)), Outcome::Fail) => {
                        RegisterEffect::from_failed_cas(history, operation, expected)
                    }
                    (Some((expected, new)), _) => RegisterEffect::Replaced(expected, new),
                }
            }
            (OpFunction::Other(_), _) => RegisterEffect::Unsupported,
        }
    }

    /// A failure without an error is a mismatch, as in Porcupine's etcd model. Any other kind, such
    /// as a refused connection, means that no comparison took place.
    fn from_failed_cas(
        history: &History,
        operation: &Operation,
        expected: ValueId,
    ) -> RegisterEffect {
        match (operation.observed(), history.error_kind(operation)) {
            (Some(seen), _) => RegisterEffect::Observed(seen),
            (None, None | Some(MISMATCH)) => RegisterEffect::ObservedOther(expected),
            (None, Some(_)) => RegisterEffect::NoEffect,
        }
    }

    /// Returns the value written, or `None` if the register is unchanged.
    #[inline]
    pub fn written(self) -> Option<ValueId> {
        match self {
            RegisterEffect::Wrote(value) | RegisterEffect::Replaced(_, value) => Some(value),
            _ => None,
        }
    }

    /// Returns the value that the operation found in the register, if known.
    #[inline]
    pub fn observed(self) -> Option<ValueId> {
        match self {
            RegisterEffect::Observed(value) | RegisterEffect::Replaced(value, _) => Some(value),
            _ => None,
        }
    }
}

/// Says that no client wrote to its key what `read` returned, and where that value was written instead.
pub fn describe_unwritten_value(history: &History, read: &Operation) -> String {
    const KEY_CHARS_MAX: usize = 60;
    let value = RegisterEffect::from_operation(history, read).observed();
    let value = value.filter(|it| *it != ValueId::NULL);
    let is_source = |it: &&Operation| {
        it.key != read.key && value.is_some() && attempted_value(history, it) == value
    };
    let mut sources = history.operations.iter().filter(is_source);
    let Some(write) = sources.next() else { return "no client wrote that value".into() };
    match history.key(write) {
        Some(key) if sources.all(|it| it.key == write.key) => format!(
            "that value was written only to the key `{}`, by process {} at {}",
            crate::escape::printable(key, KEY_CHARS_MAX),
            crate::escape::printable(&history.process_name(write.process), KEY_CHARS_MAX),
            history.format_time(write.invoked_ns, 3)
        ),
        _ => "that value was written only to other keys".into(),
    }
}

/// Returns the value that a write or compare-and-set tried to store, whatever its outcome.
#[inline]
pub fn attempted_value(history: &History, operation: &Operation) -> Option<ValueId> {
    match operation.f {
        OpFunction::Write => Some(operation.argument),
        OpFunction::Cas => Some(history.values.pair(operation.argument)?.1),
        _ => None,
    }
}
