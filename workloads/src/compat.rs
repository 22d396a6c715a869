//! Forwards the names that methods had in earlier releases to their current names.
//!
//! Code in this workspace uses the current names. Earlier names of types, modules and free
//! functions are hidden re-exports next to the items.

use std::sync::Arc;

use crate::ObservedValue;
use crate::OperationError;
use crate::TransactionOutcome;
use crate::TransactionWorkload;
use crate::Workload;
use crate::{
    ClientFunction, ClientMicroOp, ClientOutcome, ClientTransaction, RetryDecision, RetryTracker,
    StoreRequest, TransactionStream, TransactionWorkloadKind, WorkloadKind,
};

#[doc(hidden)]
impl ClientFunction {
    pub fn changes_nothing(self) -> bool {
        self.is_read_only()
    }
}

#[doc(hidden)]
impl StoreRequest {
    pub fn changes_nothing(&self) -> bool {
        self.is_read_only()
    }

    pub fn written(&self) -> impl Iterator<Item = &Arc<str>> {
        self.written_keys()
    }

    pub fn has_attempts_apart(&self) -> bool {
        self.are_retries_recorded_separately()
    }
}

#[doc(hidden)]
impl RetryTracker {
    pub fn made(&self) -> u32 {
        self.attempt_count()
    }

    pub fn after(&mut self, outcome: ClientOutcome, elapsed_ns: u64) -> RetryDecision {
        self.record_attempt(outcome, elapsed_ns)
    }
}

#[doc(hidden)]
impl ClientMicroOp {
    pub fn reads(&self) -> bool {
        self.is_read()
    }
}

#[doc(hidden)]
impl ClientTransaction {
    pub fn balances(
        accounts: impl IntoIterator<Item = Arc<str>>,
        opening_balance: i64,
    ) -> ClientTransaction {
        Self::read_balances(accounts, opening_balance)
    }

    pub fn alone(micro_op: ClientMicroOp) -> ClientTransaction {
        Self::from_single_op(micro_op)
    }

    pub fn micros(&self) -> &[ClientMicroOp] {
        self.micro_ops()
    }

    pub fn changes_nothing(&self) -> bool {
        self.is_read_only()
    }

    pub fn written(&self) -> impl Iterator<Item = &Arc<str>> {
        self.written_keys()
    }
}

#[doc(hidden)]
impl TransactionWorkloadKind {
    pub fn total(self) -> Option<i64> {
        self.total_balance()
    }

    pub fn named(name: &str) -> Option<TransactionWorkloadKind> {
        Self::from_name(name)
    }

    pub fn is_alone(self) -> bool {
        self.is_single_op()
    }
}

#[doc(hidden)]
impl TransactionStream {
    pub fn learn(&mut self, last: &ClientOutcome) {
        self.record_outcome(last)
    }
}

#[doc(hidden)]
impl WorkloadKind {
    pub fn read(self) -> ClientFunction {
        self.read_function()
    }

    pub fn named(name: &str) -> Option<WorkloadKind> {
        Self::from_name(name)
    }
}

#[doc(hidden)]
impl TransactionWorkload {
    pub fn with_lasting_keys(self, keys: u32) -> Result<TransactionWorkload, String> {
        self.with_long_lived_keys(keys)
    }
}

#[doc(hidden)]
impl Workload {
    pub fn with_lasting_keys(self, keys: u32) -> Result<Workload, String> {
        self.with_long_lived_keys(keys)
    }
}

#[doc(hidden)]
impl OperationError {
    pub fn mismatch(observed: ObservedValue) -> OperationError {
        Self::cas_mismatch(observed)
    }
}

#[doc(hidden)]
impl TransactionOutcome {
    pub fn split(self) -> (ClientOutcome, Vec<ObservedValue>) {
        self.into_outcome_and_values()
    }
}
