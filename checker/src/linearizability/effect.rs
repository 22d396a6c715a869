//! Gives the linearizability algorithms the effect of each operation on its register.

use super::time::{OperationTimes, RegisterOpRef};
use crate::history::History;
use crate::history::operation::{OpFunction, Operation};
pub(crate) use crate::history::register_effect::RegisterEffect;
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

impl RegisterOpRef {
    pub(super) fn effect(self, history: &History) -> RegisterEffect {
        match self.operation_index() {
            Some(op_ref) => RegisterEffect::from_operation(history, &history.operations[op_ref]),
            None => RegisterEffect::Wrote(ValueId::NULL),
        }
    }
}
