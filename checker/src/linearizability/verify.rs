//! Verifies the certificate of an invalid register in one pass, independently of how it was found.
//!
//! There is one short rule per kind of
//! certificate. These rules share with the algorithms the operations' effects, the precedence rule
//! (`a` precedes `b` if a's return plus the clock error is before b's invocation) and, for windows
//! of more than twenty operations, the search.

mod window;

use std::collections::{BTreeMap, BTreeSet};

use rustc_hash::{FxHashMap, FxHashSet};

use super::certificate::{Certificate, ConflictingValueOps};
use super::effect::RegisterEffect;
use super::time::RegisterOpRef;
use crate::history::History;
use crate::history::operation::{KeyId, OpFunction, Operation, Outcome};
use crate::history::values::ValueId;

/// The reason why a register proof was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct RegisterProofError(&'static str);

fn require(holds: bool, message: &'static str) -> Result<(), RegisterProofError> {
    if holds { Ok(()) } else { Err(RegisterProofError(message)) }
}

/// Checks that `certificate` proves the register `key` not linearizable.
///
/// # Errors
/// If one of its claims does not hold in the history.
pub fn verify_certificate(
    history: &History,
    key: Option<KeyId>,
    certificate: &Certificate,
) -> Result<(), RegisterProofError> {
    let check = CertificateVerifier::new(history, key)?;
    match *certificate {
        Certificate::Window(ref window) => check.verify_window(window),
        Certificate::PhantomRead { read } => {
            let (_, ChainOrigin::Unwritten(value)) = check.trace_write_chain(read)? else {
                return Err(RegisterProofError(
                    "the certificate claims that the value read was never written, but it was \
                     written",
                ));
            };
            require(
                !check.failed_writers.contains_key(&value),
                "the certificate claims that no client tried to write the value read, but a \
                 failed write has that value",
            )
        }
        Certificate::RefusedWriteRead { read, write } => {
            let (_, ChainOrigin::Unwritten(value)) = check.trace_write_chain(read)? else {
                return Err(RegisterProofError(
                    "the certificate claims that every write of the value read failed, but one \
                     did not fail",
                ));
            };
            let refused =
                check.failed_writers.get(&value).is_some_and(|writes| writes.contains(&write));
            require(refused, "the certificate's write is not a failed write of the value read")
        }
        Certificate::ReadFromTheFuture { read, write } => {
            require(
                check.observed_value(read)? == check.written_value(write)?,
                "the certificate's read did not return the value of the certificate's write",
            )?;
            require(
                check.unique_writer_of(check.written_value(write)?)? == write,
                "the value read was also written by another operation",
            )?;
            require(
                check.precedes(read, write),
                "the certificate's read did not return before the write began",
            )
        }
        Certificate::AgainstChain { first, then } => {
            require(
                check.must_precede_by_data_dependency(first, then)?,
                "no chain of compare-and-sets leads from the certificate's first operation to its \
                 second",
            )?;
            require(
                check.precedes(then, first),
                "the certificate's second operation did not return before its first operation \
                 began",
            )
        }
        Certificate::ReplacedTwice { one, other } => {
            let ((one, _), (other, _)) =
                (check.trace_write_chain(one)?, check.trace_write_chain(other)?);
            let mut replaced: BTreeMap<ValueId, BTreeSet<RegisterOpRef>> = BTreeMap::new();
            for step in one.iter().chain(&other) {
                let Some(found) = step.replaced else { continue };
                replaced.entry(found).or_default().insert(step.write);
            }
            let twice = replaced.iter().find(|(_, by)| by.len() > 1);
            let (&value, _) = twice.ok_or(RegisterProofError(
                "no value was replaced by two different compare-and-sets",
            ))?;
            // The value must have at most one writer; two writes would explain both replacements.
            require(
                check.writers.get(&value).is_none_or(|writers| writers.len() == 1),
                "the replaced value was written more than once",
            )
        }
        Certificate::Circle { operation } => {
            let (_, end) = check.trace_write_chain(operation)?;
            require(
                end == ChainOrigin::Cycle,
                "the certificate's chain of compare-and-sets starts with a write, so it is not \
                 circular",
            )
        }
        Certificate::FailedAlthoughEqual { cas, returned_first, began_last, shown_by } => {
            let RegisterEffect::ObservedOther(expected) = check.effect(cas)? else {
                return Err(RegisterProofError(
                    "the certificate refers to an operation as a failed compare-and-set, but it \
                     is not one",
                ));
            };
            let writer = check.unique_writer_of(expected)?;
            let there = returned_first == writer
                || check.effect(returned_first)? == RegisterEffect::Observed(expected);
            require(
                there,
                "the certificate's first operation neither wrote nor observed the expected value",
            )?;
            require(
                check.observed_value(began_last)? == expected,
                "the certificate's last operation did not observe the expected value",
            )?;
            require(
                check.is_known_to_have_taken_effect(began_last, shown_by)?,
                "the certificate does not show that its last operation took effect",
            )?;
            require(
                check.precedes(returned_first, cas),
                "the certificate's first operation did not return before the compare-and-set began",
            )?;
            require(
                check.precedes(cas, began_last),
                "the certificate's last operation began before the compare-and-set returned",
            )
        }
        Certificate::Overlap { one, other } => {
            require(
                check.verify_ops_use_same_value(&one)?
                    != check.verify_ops_use_same_value(&other)?,
                "the certificate must compare two different values, but it refers to the same \
                 value twice",
            )?;
            require(
                check.precedes(one.returned_first, other.began_last),
                "the certificate does not show that the register held the first of its two values \
                 before the second",
            )?;
            require(
                check.precedes(other.returned_first, one.began_last),
                "the certificate does not show that the register held the second of its two \
                 values before the first",
            )
        }
    }
}

fn returned_before(history: &History, operation: &Operation, time_ns: u64) -> bool {
    operation
        .returned_ns()
        .is_some_and(|returned_ns| returned_ns.saturating_add(history.clock_error_ns()) < time_ns)
}

struct CertificateVerifier<'a> {
    history: &'a History,
    key: Option<KeyId>,
    /// The operations that wrote, or may have written, each value.
    writers: FxHashMap<ValueId, Vec<RegisterOpRef>>,
    /// The failed operations that tried to write each value.
    failed_writers: FxHashMap<ValueId, Vec<RegisterOpRef>>,
}

/// One write in a chain of compare-and-sets. `replaced` is the value that it overwrote, or `None`
/// for an unconditional write.
struct WriteChainLink {
    write: RegisterOpRef,
    replaced: Option<ValueId>,
}

/// How a chain of compare-and-sets ends when it is followed backwards from value to writer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ChainOrigin {
    /// The chain ends at an unconditional write, or at the register's initial null.
    Write,
    /// The chain ends at this value, which was observed but never written.
    Unwritten(ValueId),
    /// The chain loops back to a value that it already contains.
    Cycle,
}

impl<'a> CertificateVerifier<'a> {
    fn new(
        history: &'a History,
        key: Option<KeyId>,
    ) -> Result<CertificateVerifier<'a>, RegisterProofError> {
        let mut writers: FxHashMap<ValueId, Vec<RegisterOpRef>> =
            FxHashMap::from_iter([(ValueId::NULL, vec![RegisterOpRef::INITIAL])]);
        let mut failed_writers: FxHashMap<ValueId, Vec<RegisterOpRef>> = FxHashMap::default();
        let operations =
            (0..).zip(&history.operations).filter(|(_, operation)| operation.key == key);
        for (index, operation) in operations {
            let effect = RegisterEffect::from_operation(history, operation);
            require(
                effect != RegisterEffect::Unsupported,
                "the key has an operation that a register does not support",
            )?;
            if let Some(value) = effect.written() {
                writers.entry(value).or_default().push(RegisterOpRef::new(index));
            }
            let attempted = match operation.f {
                OpFunction::Cas => history.values.pair(operation.argument).map(|(_, new)| new),
                OpFunction::Write => Some(operation.argument),
                _ => None,
            };
            if let Some(value) = attempted.filter(|_| operation.outcome == Outcome::Fail) {
                failed_writers.entry(value).or_default().push(RegisterOpRef::new(index));
            }
        }
        Ok(CertificateVerifier { history, key, writers, failed_writers })
    }

    fn operation(&self, op_ref: RegisterOpRef) -> Result<Option<&Operation>, RegisterProofError> {
        let Some(op_ref) = op_ref.operation_index() else { return Ok(None) };
        let operation = self.history.operations.get(op_ref).ok_or(RegisterProofError(
            "the certificate refers to an operation that does not exist",
        ))?;
        require(
            operation.key == self.key,
            "the certificate refers to an operation on another key",
        )?;
        Ok(Some(operation))
    }

    fn effect(&self, op_ref: RegisterOpRef) -> Result<RegisterEffect, RegisterProofError> {
        self.operation(op_ref)?;
        Ok(op_ref.effect(self.history))
    }

    /// Returns the value that the operation observed, or an error if it observed none.
    fn observed_value(&self, op_ref: RegisterOpRef) -> Result<ValueId, RegisterProofError> {
        self.effect(op_ref)?.observed().ok_or(RegisterProofError(
            "the certificate refers to an operation as a read, but it observed no value",
        ))
    }

    /// Returns the value that the operation wrote, or an error if it wrote none.
    fn written_value(&self, op_ref: RegisterOpRef) -> Result<ValueId, RegisterProofError> {
        self.effect(op_ref)?.written().ok_or(RegisterProofError(
            "the certificate refers to an operation as a write, but it wrote no value",
        ))
    }

    fn unique_writer_of(&self, value: ValueId) -> Result<RegisterOpRef, RegisterProofError> {
        match self.writers.get(&value).map(Vec::as_slice) {
            Some(&[writer]) => Ok(writer),
            _ => Err(RegisterProofError(
                "the certificate relies on a value that was not written exactly once",
            )),
        }
    }

    /// Follows the value that `from` observed back to its origin. The chain starts with the unique
    /// writer of that value. If that is a compare-and-set, it continues with the writer of the
    /// replaced value, and so on.
    ///
    /// If `from` took effect, so did every write in the chain.
    fn trace_write_chain(
        &self,
        from: RegisterOpRef,
    ) -> Result<(Vec<WriteChainLink>, ChainOrigin), RegisterProofError> {
        let mut steps = Vec::new();
        let mut seen = FxHashSet::default();
        let mut found = match self.effect(from)? {
            RegisterEffect::Observed(value) => value,
            RegisterEffect::Replaced(expected, _)
                if self.operation(from)?.is_some_and(|cas| cas.outcome == Outcome::Ok) =>
            {
                steps.push(WriteChainLink { write: from, replaced: Some(expected) });
                expected
            }
            RegisterEffect::Wrote(_) => {
                steps.push(WriteChainLink { write: from, replaced: None });
                return Ok((steps, ChainOrigin::Write));
            }
            _ => {
                return Err(RegisterProofError(
                    "the certificate relies on an operation that may not have taken effect",
                ));
            }
        };
        loop {
            if !seen.insert(found) {
                return Ok((steps, ChainOrigin::Cycle));
            }
            if !self.writers.contains_key(&found) {
                return Ok((steps, ChainOrigin::Unwritten(found)));
            }
            let write = self.unique_writer_of(found)?;
            let RegisterEffect::Replaced(expected, _) = self.effect(write)? else {
                steps.push(WriteChainLink { write, replaced: None });
                return Ok((steps, ChainOrigin::Write));
            };
            steps.push(WriteChainLink { write, replaced: Some(expected) });
            found = expected;
        }
    }

    /// Returns whether a data dependency forces `first` to precede `second`. For example, `second`
    /// read the value that `first` wrote, or a value that compare-and-sets derived from it.
    fn must_precede_by_data_dependency(
        &self,
        first: RegisterOpRef,
        second: RegisterOpRef,
    ) -> Result<bool, RegisterProofError> {
        let (steps, _) = self.trace_write_chain(second)?;
        let replaced = steps.iter().any(|step| {
            step.replaced.is_some()
                && step.replaced == self.effect(first).ok().and_then(RegisterEffect::observed)
        });
        let wrote = steps.iter().any(|step| step.write == first && first != second);
        Ok(wrote || (replaced && matches!(self.effect(first)?, RegisterEffect::Observed(_))))
    }

    fn is_known_to_have_taken_effect(
        &self,
        op_ref: RegisterOpRef,
        observer: RegisterOpRef,
    ) -> Result<bool, RegisterProofError> {
        let known =
            self.operation(op_ref)?.is_none_or(|operation| operation.outcome != Outcome::Unknown);
        Ok(known || self.trace_write_chain(observer)?.0.iter().any(|step| step.write == op_ref))
    }

    /// Verifies the operations on one of the two conflicting values of an overlap certificate. Each
    /// must write or read the value of `side.write`, or a value that compare-and-sets derived from
    /// it. Returns that write and its value.
    fn verify_ops_use_same_value(
        &self,
        side: &ConflictingValueOps,
    ) -> Result<(RegisterOpRef, ValueId), RegisterProofError> {
        let value = self.written_value(side.write)?;
        for op_ref in [side.returned_first, side.began_last] {
            if op_ref == side.write {
                continue;
            }
            let from = if self.is_known_to_have_taken_effect(op_ref, op_ref).unwrap_or(false) {
                op_ref
            } else {
                side.shown_by
            };
            require(
                self.is_known_to_have_taken_effect(op_ref, from)?,
                "the certificate relies on an operation without showing that the operation took \
                 effect",
            )?;
            let (steps, end) = self.trace_write_chain(from)?;
            let begins = end == ChainOrigin::Write
                && steps.last().is_some_and(|step| step.write == side.write);
            require(
                begins,
                "the certificate cites an operation as evidence for a value that the operation \
                 did not observe",
            )?;
        }
        Ok((side.write, value))
    }

    fn precedes(&self, first: RegisterOpRef, then: RegisterOpRef) -> bool {
        let (Ok(first), Ok(Some(then))) = (self.operation(first), self.operation(then)) else {
            return false;
        };
        first.is_none_or(|first| returned_before(self.history, first, then.invoked_ns))
    }
}
