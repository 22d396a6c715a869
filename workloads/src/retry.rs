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

use crate::client::{ErrorNote, MISMATCH, Outcome};

/// How a client retries an operation that did not succeed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Retry {
    /// Never retry: at most once.
    #[default]
    None,
    /// Retry with a new idempotency key: at least once.
    Blind,
    /// Retry with the same idempotency key: exactly once, if the store supports sessions.
    Idempotent,
}

impl Retry {
    /// Returns whether the policy never retries.
    pub fn is_none(&self) -> bool {
        *self == Retry::None
    }
}

/// Maximum attempts per operation, including the first.
const ATTEMPTS_MAX: u32 = 5;

/// Maximum attempts once an idempotent attempt may have taken effect. Nodes reject requests
/// immediately during an election, and only the new leader can tell whether it knows the key.
const ATTEMPTS_IN_DOUBT_MAX: u32 = 30;

/// Upper bound of the first backoff. The bound doubles with each attempt.
const PAUSE_NS_FIRST: u64 = 10_000_000;

/// Cap on the backoff, on the order of an election timeout.
const PAUSE_NS_MAX: u64 = 200_000_000;

/// The retry state of one operation.
#[derive(Debug, Clone)]
pub struct Attempts {
    retry: Retry,
    patience_ns: u64,
    made: u32,
    /// The error of the first attempt with an unknown outcome.
    unknown: Option<ErrorNote>,
}

/// The decision after an attempt: finish or retry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    /// The operation is complete, with this outcome.
    End(Outcome),
    /// Retry after a random backoff. Full jitter keeps clients that failed together from retrying
    /// together.
    Again {
        /// Upper bound of the backoff; the lower bound is zero.
        pause_ns_max: u64,
    },
}

impl Attempts {
    /// Creates the state for a new operation. Retries stop `timeout_ns` after the first attempt
    /// began.
    pub fn new(retry: Retry, patience_ns: u64) -> Attempts {
        Attempts { retry, patience_ns, made: 0, unknown: None }
    }

    /// Returns the number of attempts recorded so far.
    pub fn made(&self) -> u32 {
        self.made
    }

    /// Records an attempt's outcome, `elapsed_ns` after the first attempt began, and decides
    /// whether to retry. A compare-and-set mismatch is final.
    pub fn after(&mut self, outcome: Outcome, elapsed_ns: u64) -> Next {
        self.made += 1;
        let is_final = match &outcome {
            Outcome::Ok(_) => true,
            Outcome::Failed(note) => note.kind == MISMATCH,
            Outcome::Unknown(note) => {
                self.unknown.get_or_insert_with(|| note.clone());
                false
            }
        };
        let is_in_doubt = self.retry == Retry::Idempotent && self.unknown.is_some();
        let most = if is_in_doubt { ATTEMPTS_IN_DOUBT_MAX } else { ATTEMPTS_MAX };
        if is_final || self.retry.is_none() || self.made >= most || elapsed_ns >= self.patience_ns {
            return Next::End(self.settled(outcome));
        }
        let bound_ns = PAUSE_NS_FIRST << (self.made - 1).min(16);
        Next::Again { pause_ns_max: bound_ns.min(PAUSE_NS_MAX) }
    }

    /// Returns the operation's outcome, given that of its last attempt. If an earlier attempt may
    /// have taken effect, a later failure counts as unknown. So does a failed compare-and-set,
    /// which may have seen the earlier attempt's value.
    fn settled(&mut self, last: Outcome) -> Outcome {
        match (last, self.unknown.take()) {
            (Outcome::Failed(_), Some(unknown)) => Outcome::Unknown(unknown),
            (last, _) => last,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ATTEMPTS_MAX, Attempts, Next, Retry};
    use crate::client::{ErrorNote, Outcome, Seen};

    fn failed() -> Outcome {
        Outcome::Failed(ErrorNote::new("not-leader", ""))
    }

    fn unknown() -> Outcome {
        Outcome::Unknown(ErrorNote::new("timeout", ""))
    }

    /// Feeds `outcomes` to the policy and returns the final outcome and the number of attempts.
    fn end(retry: Retry, outcomes: &[Outcome]) -> (Outcome, usize) {
        let mut attempts = Attempts::new(retry, u64::MAX);
        for (number, outcome) in (1..).zip(outcomes) {
            if let Next::End(outcome) = attempts.after(outcome.clone(), 0) {
                return (outcome, number);
            }
        }
        panic!("more than {} attempts", outcomes.len());
    }

    #[test]
    fn without_a_policy_every_outcome_is_final() {
        for outcome in [Outcome::Ok(Seen::Nothing), failed(), unknown()] {
            assert_eq!(end(Retry::None, std::slice::from_ref(&outcome)), (outcome.clone(), 1));
        }
    }

    #[test]
    fn asks_again_until_it_succeeds() {
        for retry in [Retry::Blind, Retry::Idempotent] {
            assert_eq!(
                end(retry, &[failed(), unknown(), failed(), Outcome::Ok(Seen::Nothing)]),
                (Outcome::Ok(Seen::Nothing), 4)
            );
        }
    }

    #[test]
    fn a_failure_after_an_attempt_that_may_have_happened_stays_unknown() {
        let mismatch = Outcome::Failed(ErrorNote::mismatch(Seen::Number(3)));
        assert_eq!(end(Retry::Idempotent, &[unknown(), mismatch.clone()]), (unknown(), 2));
        assert_eq!(end(Retry::Idempotent, &[failed(), mismatch.clone()]), (mismatch, 2));
        let most = vec![failed(); ATTEMPTS_MAX as usize];
        assert_eq!(end(Retry::Blind, &most), (failed(), most.len()));
        let mut one_unknown = most;
        one_unknown[0] = unknown();
        assert_eq!(end(Retry::Blind, &one_unknown), (unknown(), one_unknown.len()));
    }

    #[test]
    fn an_operation_in_doubt_outlasts_the_refusals_of_an_election() {
        let mut outcomes = vec![unknown()];
        outcomes.extend(vec![failed(); 12]);
        outcomes.push(Outcome::Ok(Seen::Nothing));
        assert_eq!(end(Retry::Idempotent, &outcomes), (Outcome::Ok(Seen::Nothing), 14));
    }

    #[test]
    fn gives_up_when_its_patience_ends() {
        let mut attempts = Attempts::new(Retry::Blind, 100);
        assert!(matches!(attempts.after(unknown(), 99), Next::Again { .. }));
        assert_eq!(attempts.after(failed(), 100), Next::End(unknown()));
    }

    #[test]
    fn pauses_grow_up_to_a_bound() {
        let mut attempts = Attempts::new(Retry::Blind, u64::MAX);
        let mut bounds = Vec::new();
        while let Next::Again { pause_ns_max } = attempts.after(failed(), 0) {
            bounds.push(pause_ns_max / 1_000_000);
        }
        assert_eq!(bounds, [10, 20, 40, 80]);
    }
}
