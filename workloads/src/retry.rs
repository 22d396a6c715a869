//! Decides whether and when a client retries an operation that did not succeed.
//!
//! Like the generators, this is a pure state machine. The three policies match the three RPC
//! semantics. At most once never resends, so an operation without a reply stays unknown. At least
//! once resends until acknowledged, so an operation may take effect twice. Exactly once resends
//! with the same idempotency key, which the store remembers (Birrell and Nelson, "Implementing
//! Remote Procedure Calls", 1984).
//!
//! All attempts form one operation in the history, invoked before the first and completed after the
//! last. An attempt without a reply may have taken effect, so the operation stays unknown even if a
//! later attempt definitely fails.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::client::{ClientOutcome, MISMATCH, OperationError};

/// How a client retries an operation that did not succeed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "Retry")]
pub enum RetryPolicy {
    /// Never retry: at most once.
    #[default]
    None,
    /// Retry with a new idempotency key: at least once.
    Blind,
    /// Retry with the same idempotency key: exactly once, if the store supports sessions.
    Idempotent,
}

impl RetryPolicy {
    /// Returns whether the policy never retries.
    pub fn is_none(&self) -> bool {
        *self == RetryPolicy::None
    }
}

/// Maximum attempts per operation, including the first.
const ATTEMPTS_MAX: u32 = 5;

/// Maximum attempts for an idempotent operation after one attempt has ended with an unknown
/// outcome. Only a leader can tell whether that attempt took effect. The limit is high because,
/// during an election, attempts fail immediately.
const ATTEMPTS_IN_DOUBT_MAX: u32 = 30;

/// Upper bound of the first backoff. The bound doubles with each attempt.
const FIRST_BACKOFF_NS: u64 = 10_000_000;

/// Cap on the backoff, on the order of an election timeout.
const BACKOFF_NS_MAX: u64 = 200_000_000;

/// The retry state of one operation.
#[derive(Debug, Clone)]
pub struct RetryTracker {
    retry: RetryPolicy,
    timeout_ns: u64,
    n_attempts: u32,
    /// The error of the first attempt with an unknown outcome.
    first_unknown: Option<OperationError>,
}

/// The decision after an attempt: finish or retry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RetryDecision {
    /// The operation is complete, with this outcome.
    End(ClientOutcome),
    /// Retry after a random delay. The randomness keeps clients that failed together from retrying
    /// together.
    Again {
        /// Upper bound of the backoff; the lower bound is zero.
        pause_ns_max: u64,
    },
}

impl RetryTracker {
    /// Creates the state for a new operation. Retries stop `timeout_ns` after the first attempt
    /// began.
    pub fn new(retry: RetryPolicy, timeout_ns: u64) -> RetryTracker {
        RetryTracker { retry, timeout_ns, n_attempts: 0, first_unknown: None }
    }

    /// Returns the number of attempts recorded so far.
    pub fn attempt_count(&self) -> u32 {
        self.n_attempts
    }

    /// Records an attempt's outcome, `elapsed_ns` after the first attempt began, and decides
    /// whether to retry. A compare-and-set mismatch is final.
    pub fn record_attempt(&mut self, outcome: ClientOutcome, elapsed_ns: u64) -> RetryDecision {
        self.n_attempts += 1;
        let is_final = match &outcome {
            ClientOutcome::Ok(_) => true,
            ClientOutcome::Failed(error) => error.kind == MISMATCH,
            ClientOutcome::Unknown(error) => {
                self.first_unknown.get_or_insert_with(|| error.clone());
                false
            }
        };
        let is_in_doubt = self.retry == RetryPolicy::Idempotent && self.first_unknown.is_some();
        let attempts_max = if is_in_doubt { ATTEMPTS_IN_DOUBT_MAX } else { ATTEMPTS_MAX };
        if is_final
            || self.retry.is_none()
            || self.n_attempts >= attempts_max
            || elapsed_ns >= self.timeout_ns
        {
            return RetryDecision::End(self.final_outcome(outcome));
        }
        let bound_ns = FIRST_BACKOFF_NS << (self.n_attempts - 1).min(16);
        RetryDecision::Again { pause_ns_max: bound_ns.min(BACKOFF_NS_MAX) }
    }

    /// Returns the outcome of the whole operation, given the outcome of its `last` attempt. A
    /// failure becomes unknown if an earlier attempt may have taken effect. This includes a
    /// compare-and-set mismatch, which that earlier attempt may have caused.
    fn final_outcome(&mut self, last: ClientOutcome) -> ClientOutcome {
        match (last, self.first_unknown.take()) {
            (ClientOutcome::Failed(_), Some(unknown)) => ClientOutcome::Unknown(unknown),
            (last, _) => last,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ATTEMPTS_MAX, RetryDecision, RetryPolicy, RetryTracker};
    use crate::client::{ClientOutcome, ObservedValue, OperationError};

    fn failed() -> ClientOutcome {
        ClientOutcome::Failed(OperationError::new("not-leader", ""))
    }

    fn unknown() -> ClientOutcome {
        ClientOutcome::Unknown(OperationError::new("timeout", ""))
    }

    /// Feeds `outcomes` to the policy and returns the final outcome and the number of attempts.
    fn run_attempts(retry: RetryPolicy, outcomes: &[ClientOutcome]) -> (ClientOutcome, usize) {
        let mut attempts = RetryTracker::new(retry, u64::MAX);
        for (number, outcome) in (1..).zip(outcomes) {
            if let RetryDecision::End(outcome) = attempts.record_attempt(outcome.clone(), 0) {
                return (outcome, number);
            }
        }
        panic!("more than {} attempts", outcomes.len());
    }

    #[test]
    fn without_a_policy_every_outcome_is_final() {
        for outcome in [ClientOutcome::Ok(ObservedValue::Nothing), failed(), unknown()] {
            assert_eq!(
                run_attempts(RetryPolicy::None, std::slice::from_ref(&outcome)),
                (outcome.clone(), 1)
            );
        }
    }

    #[test]
    fn retries_until_success() {
        for retry in [RetryPolicy::Blind, RetryPolicy::Idempotent] {
            assert_eq!(
                run_attempts(
                    retry,
                    &[failed(), unknown(), failed(), ClientOutcome::Ok(ObservedValue::Nothing)]
                ),
                (ClientOutcome::Ok(ObservedValue::Nothing), 4)
            );
        }
    }

    #[test]
    fn a_failure_after_an_attempt_that_may_have_happened_stays_unknown() {
        let mismatch =
            ClientOutcome::Failed(OperationError::cas_mismatch(ObservedValue::Number(3)));
        assert_eq!(
            run_attempts(RetryPolicy::Idempotent, &[unknown(), mismatch.clone()]),
            (unknown(), 2)
        );
        assert_eq!(
            run_attempts(RetryPolicy::Idempotent, &[failed(), mismatch.clone()]),
            (mismatch, 2)
        );
        let most = vec![failed(); ATTEMPTS_MAX as usize];
        assert_eq!(run_attempts(RetryPolicy::Blind, &most), (failed(), most.len()));
        let mut one_unknown = most;
        one_unknown[0] = unknown();
        assert_eq!(run_attempts(RetryPolicy::Blind, &one_unknown), (unknown(), one_unknown.len()));
    }

    #[test]
    fn an_operation_in_doubt_outlasts_the_refusals_of_an_election() {
        let mut outcomes = vec![unknown()];
        outcomes.extend(vec![failed(); 12]);
        outcomes.push(ClientOutcome::Ok(ObservedValue::Nothing));
        assert_eq!(
            run_attempts(RetryPolicy::Idempotent, &outcomes),
            (ClientOutcome::Ok(ObservedValue::Nothing), 14)
        );
    }

    #[test]
    fn gives_up_after_the_timeout() {
        let mut attempts = RetryTracker::new(RetryPolicy::Blind, 100);
        assert!(matches!(attempts.record_attempt(unknown(), 99), RetryDecision::Again { .. }));
        assert_eq!(attempts.record_attempt(failed(), 100), RetryDecision::End(unknown()));
    }

    #[test]
    fn pauses_grow_up_to_a_bound() {
        let mut attempts = RetryTracker::new(RetryPolicy::Blind, u64::MAX);
        let mut bounds = Vec::new();
        while let RetryDecision::Again { pause_ns_max } = attempts.record_attempt(failed(), 0) {
            bounds.push(pause_ns_max / 1_000_000);
        }
        assert_eq!(bounds, [10, 20, 40, 80]);
    }
}
