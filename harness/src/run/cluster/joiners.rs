//! Supervises a cluster whose nodes join the first one (`first_run`).
//!
//! Such a node often exits if its request to join fails, which a fault or an election can cause. It is
//! then started again, as its operator would do.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};

use super::NodeCluster;
use super::services::ServiceState;

/// How long the next node waits for the first one to serve. Some stores serve only with more nodes.
const SERVICE_WAIT_MAX: Duration = Duration::from_secs(8);

/// How long a node that is not ready holds up the next one. It may be waiting for its peers.
const READY_WAIT_MAX: Duration = Duration::from_secs(15);

/// An exit this soon after a start can be a failed join.
const JOIN_TIME_MAX: Duration = Duration::from_secs(5);

/// How long a node may keep failing while there is no fault.
const RETRY_TIME_MAX: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl NodeCluster {
    /// Returns the node that starts before `node`, if that joins.
    pub(super) fn predecessor_of(&self, node: &str) -> Option<&String> {
        self.has_joiners.get()?;
        self.members().windows(2).find(|pair| pair[1].id == node).map(|pair| &pair[0].id)
    }

    /// Waits until `node`, which has just been launched, lets the next node join.
    pub(super) async fn wait_for_turn_of_next_joiner(self: &Arc<Self>, node: &str) {
        if self.predecessor_of(node).is_some() {
            self.restart_whenever_due(node, node);
        }
        let began = Instant::now();
        while self.poll_until_ready(node, POLL_INTERVAL).await.is_err() {
            // The ports of all nodes must be seen before `localhost_ports` can be proposed.
            let is_unreachable = self.localhost_ports.get().is_none_or(|it| it.is_empty())
                && self.find_listen_mismatch(node).is_some();
            if self.has_ended(node)
                || began.elapsed() > READY_WAIT_MAX
                || (is_unreachable && began.elapsed() > 20 * POLL_INTERVAL)
            {
                return;
            }
        }
        let served = async {
            while self.predecessor_of(node).is_none()
                && !self.system.hosting().accepts_joiners(self.member(node)).await
            {
                sleep(POLL_INTERVAL).await;
            }
        };
        let _ = timeout(SERVICE_WAIT_MAX, served).await;
    }

    /// Returns whether an orderly exit of `node` with an error, in this `state`, can be a failed join.
    pub(super) fn may_have_failed_to_join(&self, node: &str, state: &ServiceState) -> bool {
        let healed_at = self.healed_at.get().copied();
        let is_under_faults = self.history.has_recorded_fault() && healed_at.is_none();
        let is_recent =
            |time: Option<Instant>, limit: Duration| time.is_some_and(|it| it.elapsed() < limit);
        self.predecessor_of(node).is_some()
            && is_recent(state.started_at, JOIN_TIME_MAX)
            && (is_under_faults || is_recent(state.requested_at.max(healed_at), RETRY_TIME_MAX))
    }
}
