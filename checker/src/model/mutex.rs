//! Defines the sequential specification of a mutex.

use super::{Model, ModelCall, UnsupportedOperation};

/// A lock that starts free. `acquire` needs it free and `release` needs it held, by any client,
/// like Knossos' `mutex`.
#[derive(Debug, Clone, Copy, Default)]
pub struct MutexModel;

/// An operation on a [`MutexModel`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum MutexOp {
    /// Acquires the lock, which must be free.
    Acquire,
    /// Releases the lock, which must be held.
    Release,
}

impl Model for MutexModel {
    type Op = MutexOp;
    /// Whether the lock is held.
    type State = bool;

    fn name(&self) -> &'static str {
        "mutex"
    }

    fn read(&self, call: &ModelCall<'_>) -> Result<Option<MutexOp>, UnsupportedOperation> {
        match call.f {
            "acquire" => Ok(Some(MutexOp::Acquire)),
            "release" => Ok(Some(MutexOp::Release)),
            _ => Err(UnsupportedOperation),
        }
    }

    fn initial(&self) -> bool {
        false
    }

    fn step(&self, held: &bool, op: &MutexOp) -> Option<bool> {
        match op {
            MutexOp::Acquire => (!held).then_some(true),
            MutexOp::Release => held.then_some(false),
        }
    }
}
