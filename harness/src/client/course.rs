//! The course of a client's operations: their attempts, their place in the history, the waits
//! between them.
//!
//! An operation ends in one of three ways and is recorded so (docs/internals/history.md). What
//! could not be prepared certainly did not happen. A read without a reply did not happen either,
//! since a read changes nothing: declared unknown, it would only retire a process for no gain. A
//! write without a reply may have happened, then or later; its process ends and the client goes on
//! under a new number.
//!
//! **Attempts.** Under one idempotency key all attempts are one operation: the store does it once,
//! however often it arrives. Without a key each attempt to write a register is an operation of its
//! own, and stands in the history as one: an old value may come back when a late attempt arrives,
//! and the judge must know that it was sent. What is added to a counter or a set stays one operation:
//! that it happens once is what `--retry blind` is to refute.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use squall_workloads::{self as workloads, Attempts, Outcome, Request, Retry, Stamp};

use super::BackOff;

/// Where a client stands among all that issue operations in a run, final readers included.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seat {
    /// Its number, below `of`; also its first process.
    pub number: u32,
    /// How many there are in all; the distance from one process of a client to its next, so that
    /// none is ever used twice (Jepsen's rule).
    pub of: u32,
}

/// What one client did.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientReport {
    /// Operations that happened.
    pub ok: u64,
    /// Operations that certainly did not happen.
    pub failed: u64,
    /// Operations that may have happened.
    pub unknown: u64,
    /// Attempts whose node could not be asked.
    pub unreachable: u64,
    /// Connections made anew after one was lost.
    pub reconnects: u64,
    /// Operations that happened after they had been asked more than once.
    pub succeeded_after_retry: u64,
    /// Keys that were, or may have been, written. Each needs a final read.
    pub written: BTreeSet<Arc<str>>,
}

impl ClientReport {
    /// Operations in all.
    pub fn operations(&self) -> u64 {
        self.ok + self.failed + self.unknown
    }

    /// Adds what another client did.
    pub fn add(&mut self, other: ClientReport) {
        self.ok += other.ok;
        self.failed += other.failed;
        self.unknown += other.unknown;
        self.unreachable += other.unreachable;
        self.reconnects += other.reconnects;
        self.succeeded_after_retry += other.succeeded_after_retry;
        self.written.extend(other.written);
    }
}

/// What follows from an attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Next {
    /// The operation is tried again.
    Again {
        /// After so long, in ns.
        pause_ns: u64,
        /// How this attempt ends in the history, if the next one is an operation of its own.
        recorded: Option<Outcome>,
    },
    /// The operation ended.
    End {
        /// How it ends in the history.
        recorded: Outcome,
        /// What is known of it, all attempts considered.
        outcome: Outcome,
    },
}

/// One client between its operations.
#[derive(Debug, Clone)]
pub(crate) struct Course {
    seat: Seat,
    process: u64,
    retry: Retry,
    /// How long an operation is tried, in ns.
    patience_ns: u64,
    /// The idempotency key last used.
    stamp: Stamp,
    attempts: Attempts,
    back_off: BackOff,
    /// Whether the connection was lost since it was last used.
    lost: bool,
    report: ClientReport,
}

impl Course {
    /// A client that has done nothing.
    pub(crate) fn new(seat: Seat, retry: Retry, patience_ns: u64, seed: u64) -> Course {
        assert!(
            seat.number < seat.of,
            "client index {} is out of range for {} clients",
            seat.number,
            seat.of
        );
        Course {
            seat,
            process: u64::from(seat.number),
            retry,
            patience_ns,
            stamp: Stamp(0),
            attempts: Attempts::new(retry, patience_ns),
            back_off: BackOff::new(seed, seat.number),
            lost: false,
            report: ClientReport::default(),
        }
    }

    /// A new operation begins.
    pub(crate) fn begin(&mut self) {
        self.stamp = Stamp(self.stamp.0 + 1);
        self.attempts = Attempts::new(self.retry, self.patience_ns);
    }

    /// The idempotency key of the next attempt.
    pub(crate) fn stamp(&self) -> Stamp {
        self.stamp
    }

    /// The process that the next line of the history belongs to.
    pub(crate) fn process(&self) -> u64 {
        self.process
    }

    /// What the client did so far.
    pub(crate) fn report(&self) -> &ClientReport {
        &self.report
    }

    /// Takes the outcome of an attempt, `elapsed_ns` after the operation was invoked first.
    /// `was_prepared` is false if nothing was sent.
    pub(crate) fn after(
        &mut self,
        request: &Request,
        outcome: Outcome,
        was_prepared: bool,
        elapsed_ns: u64,
    ) -> Next {
        self.count_connection(was_prepared);
        self.lost |= matches!(outcome, Outcome::Unknown(_));
        let attempt = settle(request, outcome);
        let is_apart = self.retry == Retry::Blind && request.has_attempts_apart();
        match self.attempts.after(attempt.clone(), elapsed_ns) {
            workloads::Next::Again { pause_ns_max } => {
                if self.retry == Retry::Blind {
                    self.stamp = Stamp(self.stamp.0 + 1);
                }
                let pause_ns = self.back_off.jitter_ns(pause_ns_max);
                let recorded = is_apart.then_some(attempt);
                recorded.iter().for_each(|outcome| self.leave_process(outcome));
                Next::Again { pause_ns, recorded }
            }
            workloads::Next::End(outcome) => {
                let recorded = if is_apart { attempt } else { outcome.clone() };
                self.leave_process(&recorded);
                self.count_outcome(request, &outcome);
                Next::End { recorded, outcome }
            }
        }
    }

    /// How long the client waits before its next operation, if its node was not reached.
    pub(crate) fn pause(&mut self) -> Option<Duration> {
        self.back_off.pause()
    }

    /// A process whose operation has no known outcome does nothing more.
    fn leave_process(&mut self, recorded: &Outcome) {
        if matches!(recorded, Outcome::Unknown(_)) {
            self.process += u64::from(self.seat.of);
        }
    }

    fn count_connection(&mut self, was_reached: bool) {
        self.back_off.count(was_reached);
        if was_reached {
            self.report.reconnects += u64::from(self.lost);
        } else {
            self.report.unreachable += 1;
        }
        self.lost = !was_reached;
    }

    fn count_outcome(&mut self, request: &Request, outcome: &Outcome) {
        match outcome {
            Outcome::Ok(_) => {
                self.report.ok += 1;
                self.report.succeeded_after_retry += u64::from(self.attempts.made() > 1);
            }
            Outcome::Failed(note) => {
                tracing::debug!(%request, %note, "an operation failed");
                self.report.failed += 1;
                return;
            }
            Outcome::Unknown(note) => {
                tracing::debug!(%request, %note, "the outcome of an operation is unknown");
                self.report.unknown += 1;
            }
        }
        for key in request.written() {
            if !self.report.written.contains(&**key) {
                self.report.written.insert(Arc::clone(key));
            }
        }
    }
}

/// A read that got no reply changed nothing.
pub fn settle(request: &Request, outcome: Outcome) -> Outcome {
    match outcome {
        Outcome::Unknown(note) if request.changes_nothing() => Outcome::Failed(note),
        outcome => outcome,
    }
}
