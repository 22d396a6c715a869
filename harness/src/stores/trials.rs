//! Remembers the latest requests of the opening exchange, so that a crash can be traced to one.

use std::fmt;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// A node that dies of a request does so within this time.
const REACTION_TIME: Duration = Duration::from_millis(1_500);

/// A request that may have reached a node.
#[derive(Debug, Clone)]
pub struct TrialRequest {
    pub(crate) node: String,
    /// As it may be quoted.
    pub(crate) request: String,
    pub(crate) is_answered: bool,
    pub(crate) sent_at: Instant,
}

impl fmt::Display for TrialRequest {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "request to {}: {}", self.node, self.request)
    }
}

#[derive(Default)]
pub(super) struct RecentTrials(Mutex<Vec<TrialRequest>>);

impl RecentTrials {
    fn recent(&self) -> MutexGuard<'_, Vec<TrialRequest>> {
        let mut trials = self.0.lock().expect("no holder of this lock panics");
        trials.retain(|it| it.sent_at.elapsed() < REACTION_TIME);
        trials
    }

    /// Adds `trial`, or replaces what was known of it.
    pub(super) fn record(&self, trial: TrialRequest) {
        self.forget(trial.sent_at);
        self.recent().push(trial);
    }

    /// Removes the request that was `sent_at` this time.
    pub(super) fn forget(&self, sent_at: Instant) {
        self.recent().retain(|it| it.sent_at != sent_at);
    }

    pub(super) fn to_vec(&self) -> Vec<TrialRequest> {
        self.recent().clone()
    }
}
