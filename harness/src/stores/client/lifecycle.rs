//! Tracks the life cycle of a client's operations: their attempts, their process IDs in the
//! history, and the pauses between them.
//!
//! An operation is recorded with one of three outcomes (checker/docs/history.md). An operation
//! that could not be prepared definitely failed. A read without a response also counts as failed:
//! it changes nothing, so marking it indeterminate would retire a process for no gain. A write
//! without a response may take effect at any later time, so its process ends and the client
//! continues with a new process ID.
//!
//! **Attempts.** With an idempotency key, all attempts form one operation, since the store applies
//! it once however often it arrives. Without a key, each attempt to write a register is recorded as
//! a separate operation, because a late attempt can restore an old value and the checker must know
//! that it was sent. An addition to a counter or set remains one operation, since `--retry blind`
//! is meant to test whether it is applied only once.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use squall_workloads::{
    self as workloads, ClientOutcome, IdempotencyKey, RetryPolicy, RetryTracker, StoreRequest,
};

use super::BackOff;

/// A client's index among all clients of a run, including the final readers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientIndex {
    /// The client's zero-based index, which is also its first process ID.
    pub number: u32,
    /// Total number of clients. As in Jepsen, a client adds this number to its process ID after an
    /// indeterminate operation, so that no ID is reused.
    pub of: u32,
}

/// Operation and connection statistics of one client.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientStats {
    /// Number of operations that succeeded.
    pub ok: u64,
    /// Number of operations that definitely had no effect.
    pub failed: u64,
    /// Number of operations with an indeterminate outcome.
    pub unknown: u64,
    /// Number of attempts that could not reach their node.
    pub unreachable: u64,
    /// Number of connections re-established after a loss.
    pub reconnects: u64,
    /// Number of operations that succeeded after more than one attempt.
    pub succeeded_after_retry: u64,
    /// Keys that were, or may have been, written. Each needs a final read.
    pub written: BTreeSet<Arc<str>>,
}

impl ClientStats {
    /// Returns the total number of operations, whatever their outcome.
    pub fn n_operations(&self) -> u64 {
        self.ok + self.failed + self.unknown
    }

    /// Adds the counts and written keys of another client to this report.
    pub fn add(&mut self, other: ClientStats) {
        self.ok += other.ok;
        self.failed += other.failed;
        self.unknown += other.unknown;
        self.unreachable += other.unreachable;
        self.reconnects += other.reconnects;
        self.succeeded_after_retry += other.succeeded_after_retry;
        self.written.extend(other.written);
    }
}

/// The client's next step after an attempt: retry, or complete the operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AttemptDecision {
    /// The operation is retried.
    Retry {
        /// Pause before the retry.
        pause_ns: u64,
        /// The outcome to write to the history for the attempt that just ended. It is `None` unless
        /// each attempt is recorded as an operation of its own.
        recorded: Option<ClientOutcome>,
    },
    /// The operation is complete.
    Complete {
        /// Completion to record in the history.
        recorded: ClientOutcome,
        /// Overall outcome of all the operation's attempts.
        outcome: ClientOutcome,
    },
}

/// The state that a client keeps across operations: process ID, retries, back-off and statistics.
#[derive(Debug, Clone)]
pub(crate) struct ClientOperationTracker {
    index: ClientIndex,
    process: u64,
    retry: RetryPolicy,
    /// Time for which an operation is retried.
    retry_budget_ns: u64,
    /// The most recently used idempotency key.
    stamp: IdempotencyKey,
    attempts: RetryTracker,
    back_off: BackOff,
    /// Whether the connection was lost since it was last used.
    connection_lost: bool,
    report: ClientStats,
}

impl ClientOperationTracker {
    /// Creates the state of a client that has not invoked any operation yet.
    pub(crate) fn new(
        index: ClientIndex,
        retry: RetryPolicy,
        retry_budget_ns: u64,
        seed: u64,
    ) -> ClientOperationTracker {
        assert!(
            index.number < index.of,
            "client index {} is out of range for {} clients",
            index.number,
            index.of
        );
        ClientOperationTracker {
            index,
            process: u64::from(index.number),
            retry,
            retry_budget_ns,
            stamp: IdempotencyKey(0),
            attempts: RetryTracker::new(retry, retry_budget_ns),
            back_off: BackOff::new(seed, index.number),
            connection_lost: false,
            report: ClientStats::default(),
        }
    }

    /// Starts a new operation, with a fresh idempotency key.
    pub(crate) fn begin_operation(&mut self) {
        self.stamp = IdempotencyKey(self.stamp.0 + 1);
        self.attempts = RetryTracker::new(self.retry, self.retry_budget_ns);
    }

    /// Returns the idempotency key of the next attempt.
    pub(crate) fn idempotency_key(&self) -> IdempotencyKey {
        self.stamp
    }

    /// Returns the process ID for the client's next history event.
    pub(crate) fn process(&self) -> u64 {
        self.process
    }

    /// Returns the process ID for one of several reads that the client has in flight at once. The
    /// first is its own. The others belong to the same client, and are beyond any that it can
    /// reach.
    pub(crate) fn concurrent_process(&self, position: u64) -> u64 {
        const FIRST_SPARE_ROUND: u64 = 100_000_000;
        let ClientIndex { number, of } = self.index;
        match position {
            0 => self.process,
            _ => u64::from(number) + u64::from(of) * (FIRST_SPARE_ROUND + position),
        }
    }

    /// Records the outcome of a read that is never retried.
    pub(crate) fn record_only_attempt(
        &mut self,
        request: &StoreRequest,
        outcome: &ClientOutcome,
        was_sent: bool,
    ) {
        self.record_connection_attempt(was_sent);
        self.count_outcome(request, outcome);
    }

    /// Returns the client's statistics so far.
    pub(crate) fn report(&self) -> &ClientStats {
        &self.report
    }

    /// Records the outcome of one attempt at an operation, and decides whether to retry. `was_sent`
    /// is false if the request never left the client. `elapsed_ns` is the time since the first
    /// attempt began.
    pub(crate) fn record_attempt(
        &mut self,
        request: &StoreRequest,
        outcome: ClientOutcome,
        was_sent: bool,
        elapsed_ns: u64,
    ) -> AttemptDecision {
        self.record_connection_attempt(was_sent);
        self.connection_lost |= matches!(outcome, ClientOutcome::Unknown(_));
        let attempt = fail_indeterminate_read(request, outcome);
        let is_separate =
            self.retry == RetryPolicy::Blind && request.are_retries_recorded_separately();
        match self.attempts.record_attempt(attempt.clone(), elapsed_ns) {
            workloads::RetryDecision::Again { pause_ns_max } => {
                if self.retry == RetryPolicy::Blind {
                    self.stamp = IdempotencyKey(self.stamp.0 + 1);
                }
                let pause_ns = self.back_off.jitter_ns(pause_ns_max);
                let recorded = is_separate.then_some(attempt);
                recorded.iter().for_each(|outcome| self.new_process_if_indeterminate(outcome));
                AttemptDecision::Retry { pause_ns, recorded }
            }
            workloads::RetryDecision::End(outcome) => {
                let recorded = if is_separate { attempt } else { outcome.clone() };
                self.new_process_if_indeterminate(&recorded);
                self.count_outcome(request, &outcome);
                AttemptDecision::Complete { recorded, outcome }
            }
        }
    }

    /// Returns the pause before the next operation, or `None` if the node was reachable.
    pub(crate) fn back_off_delay(&mut self) -> Option<Duration> {
        self.back_off.next_delay()
    }

    /// Gives the client a new process ID if `outcome` is indeterminate. As in Jepsen, that
    /// operation stays pending forever, so its process cannot invoke another.
    fn new_process_if_indeterminate(&mut self, outcome: &ClientOutcome) {
        if matches!(outcome, ClientOutcome::Unknown(_)) {
            self.process += u64::from(self.index.of);
        }
    }

    fn record_connection_attempt(&mut self, node_was_reached: bool) {
        self.back_off.record_attempt(node_was_reached);
        if node_was_reached {
            self.report.reconnects += u64::from(self.connection_lost);
        } else {
            self.report.unreachable += 1;
        }
        self.connection_lost = !node_was_reached;
    }

    fn count_outcome(&mut self, request: &StoreRequest, outcome: &ClientOutcome) {
        match outcome {
            ClientOutcome::Ok(_) => {
                self.report.ok += 1;
                self.report.succeeded_after_retry += u64::from(self.attempts.attempt_count() > 1);
            }
            ClientOutcome::Failed(note) => {
                tracing::debug!(%request, %note, "an operation failed");
                self.report.failed += 1;
                return;
            }
            ClientOutcome::Unknown(note) => {
                tracing::debug!(%request, %note, "the outcome of an operation is unknown");
                self.report.unknown += 1;
            }
        }
        for key in request.written_keys() {
            if !self.report.written.contains(&**key) {
                self.report.written.insert(Arc::clone(key));
            }
        }
    }
}

/// Turns an indeterminate outcome into a definite failure if the request changes nothing.
pub(crate) fn fail_indeterminate_read(
    request: &StoreRequest,
    outcome: ClientOutcome,
) -> ClientOutcome {
    match outcome {
        ClientOutcome::Unknown(note) if request.is_read_only() => ClientOutcome::Failed(note),
        outcome => outcome,
    }
}
