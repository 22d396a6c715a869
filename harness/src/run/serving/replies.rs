//! Remembers when each node last served and last refused a client.

use std::sync::{Mutex, MutexGuard};

use litemap::LiteMap;
use squall_checker::history::mark::ReplyClass;
use squall_workloads::ClientOutcome;
use tokio::time::Instant;

/// When a node last served a request, and when it last refused one.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LatestReplies {
    pub(super) served: Option<Instant>,
    pub(super) refused: Option<Instant>,
    pub(super) n_refusals: u64,
}

/// The latest replies of each node.
#[derive(Debug, Default)]
pub(crate) struct NodeReplyLog(Mutex<LiteMap<String, LatestReplies>>);

impl NodeReplyLog {
    /// Records the outcome of a request to `node` that has just completed.
    pub(crate) fn record_outcome(&self, node: &str, outcome: &ClientOutcome) {
        self.record(node, classify_outcome(outcome));
    }

    pub(super) fn record(&self, node: &str, reply: ReplyClass) {
        let mut nodes = self.lock();
        if !nodes.contains_key(node) {
            nodes.insert(node.to_owned(), LatestReplies::default());
        }
        match (nodes.get_mut(node), reply) {
            (Some(latest), ReplyClass::Served) => latest.served = Some(Instant::now()),
            (Some(latest), ReplyClass::Refused) => {
                latest.refused = Some(Instant::now());
                latest.n_refusals += 1;
            }
            _ => {}
        }
    }

    /// Returns when `node` last served a request.
    pub(crate) fn served_at(&self, node: &str) -> Option<Instant> {
        self.latest(node).served
    }

    pub(super) fn latest(&self, node: &str) -> LatestReplies {
        self.lock().get(node).copied().unwrap_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, LiteMap<String, LatestReplies>> {
        self.0.lock().expect("no holder of this lock panics")
    }
}

pub(super) fn classify_outcome(outcome: &ClientOutcome) -> ReplyClass {
    match outcome {
        ClientOutcome::Ok(_) => ReplyClass::Served,
        ClientOutcome::Failed(error) | ClientOutcome::Unknown(error) => {
            ReplyClass::from_error_kind(&error.kind)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::EXPECTED_ERRORS;

    #[test]
    fn the_errors_of_a_healthy_store_count_as_service() {
        for kind in EXPECTED_ERRORS {
            assert_eq!(ReplyClass::from_error_kind(kind), ReplyClass::Served, "{kind}");
        }
    }
}
