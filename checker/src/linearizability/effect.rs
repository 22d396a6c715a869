//! Interprets each operation of a history as an observation or update of a register.

use super::time::{OperationTimes, RegisterOpRef};
use crate::history::History;
use crate::history::operation::{OpFunction, Operation, Outcome};
use crate::history::values::ValueId;
use crate::parallel;

/// Number of operations whose effects one parallel task computes.
const CHUNK_LEN: usize = 1 << 15;

/// A history, together with the effect of each operation on a register.
///
/// Decoding the values of compare-and-sets is slow: it needs random accesses to the value table,
/// about half a second per million operations. If the history has compare-and-sets, all effects are
/// therefore precomputed in parallel. Otherwise they are decoded on demand, which saves memory.
pub(super) struct RegisterHistory<'a> {
    history: &'a History,
    times: OperationTimes<'a>,
    /// The precomputed effect of each operation, in fixed-size chunks. Empty if the history has no
    /// compare-and-set, as effects are then decoded on demand.
    effects: Vec<Vec<RegisterEffect>>,
}

impl<'a> RegisterHistory<'a> {
    pub(super) fn new(history: &'a History, threads: usize) -> RegisterHistory<'a> {
        let is_cas = |operation: &Operation| operation.f == OpFunction::Cas;
        let chunks: Vec<&[Operation]> = if history.operations.iter().any(is_cas) {
            history.operations.chunks(CHUNK_LEN).collect()
        } else {
            Vec::new()
        };
        let effects = |chunk: &&[Operation]| {
            chunk
                .iter()
                .map(|operation| RegisterEffect::from_operation(history, operation))
                .collect()
        };
        RegisterHistory {
            history,
            times: OperationTimes::new(history),
            effects: parallel::map(&chunks, threads, |_| 0, effects),
        }
    }

    pub(super) fn history(&self) -> &'a History {
        self.history
    }

    pub(super) fn times(&self) -> &OperationTimes<'a> {
        &self.times
    }

    /// Returns whether any operation is a compare-and-set.
    pub(super) fn has_cas(&self) -> bool {
        !self.effects.is_empty()
    }

    /// Returns the effect of the operation at `index` in the history.
    #[inline]
    pub(super) fn effect(&self, index: u32) -> RegisterEffect {
        let index = index as usize;
        match self.effects.get(index / CHUNK_LEN) {
            Some(chunk) => chunk[index % CHUNK_LEN],
            None => RegisterEffect::from_operation(self.history, &self.history.operations[index]),
        }
    }

    /// Returns the effect of the referenced operation. The implicit initial write counts as a write
    /// of null.
    pub(super) fn effect_of(&self, op_ref: RegisterOpRef) -> RegisterEffect {
        op_ref
            .operation_index()
            .map_or(RegisterEffect::Wrote(ValueId::NULL), |op_ref| self.effect(op_ref as u32))
    }
}

/// The effect of an operation on a register: the value that it read, the value that it wrote, or
/// both. For an indeterminate operation, this is the effect that it has if it takes place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RegisterEffect {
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

/// Error kind of a compare-and-set that ran and found a different value. A failure without an error
/// means the same, as in Porcupine's etcd model. Any other kind, such as a refused connection,
/// means that no comparison took place.
const MISMATCH: &str = "mismatch";

impl RegisterEffect {
    #[inline]
    pub(crate) fn from_operation(history: &History, operation: &Operation) -> RegisterEffect {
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

    pub(super) fn from_op_ref(history: &History, op_ref: RegisterOpRef) -> RegisterEffect {
        match op_ref.operation_index() {
            Some(op_ref) => RegisterEffect::from_operation(history, &history.operations[op_ref]),
            None => RegisterEffect::Wrote(ValueId::NULL),
        }
    }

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
    pub(crate) fn written(self) -> Option<ValueId> {
        match self {
            RegisterEffect::Wrote(value) | RegisterEffect::Replaced(_, value) => Some(value),
            _ => None,
        }
    }

    /// Returns the value that the operation found in the register, if known.
    pub(crate) fn observed(self) -> Option<ValueId> {
        match self {
            RegisterEffect::Observed(value) | RegisterEffect::Replaced(value, _) => Some(value),
            _ => None,
        }
    }
}
