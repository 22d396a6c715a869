//! Keeps the recovery phase going while a node fails a kind of request that was served
//! earlier, so that the checker can tell a slow node from a broken one.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use squall_checker::history::mark::ReplyClass;
use tokio::time::{Instant, sleep};

use super::replies::{LatestReplies, RequestKind};
use super::{POLL_INTERVAL, PROBE_INTERVAL, ServiceWatchState, WARM_UP_REFUSALS_MAX};
use crate::plan::RunTiming;
use crate::stores::Member;

/// How long the recovery waits for the next request of a kind that has failed only under faults.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The same for a kind that has failed once since the last heal.
const SECOND_TRY_PAUSE_MAX: Duration = Duration::from_secs(10);

/// The warm-up stops writing at a node after so many writes without a response.
const WARM_UP_SILENCES_MAX: u64 = 2;

impl ServiceWatchState {
    /// Returns whether the warm-up has yet to show if `node` accepts writes.
    pub(super) fn is_write_undecided(&self, node: &Member) -> bool {
        let latest = self.replies.latest_of_kind(&node.id, RequestKind::AnyWrite);
        self.prober.can_write()
            && latest.served.is_none()
            && latest.n_refusals < WARM_UP_REFUSALS_MAX
            && latest.n_silences < WARM_UP_SILENCES_MAX
    }

    pub(super) async fn write_at_node_in_warm_up(&self, node: &Member) {
        while !self.is_warm_up_over.load(Ordering::Relaxed) && self.is_write_undecided(node) {
            if self.write_for(node, node).await == ReplyClass::Unsent {
                sleep(PROBE_INTERVAL).await;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns whether `node` must acknowledge a write, and has not done so since the recovery
    /// `began`.
    pub(super) fn owes_write_at(&self, node: &Member, began: Instant) -> bool {
        let served = self.replies.latest_of_kind(&node.id, RequestKind::AnyWrite).served;
        self.replies.is_expected(&node.id, RequestKind::AnyWrite) && served <= Some(began)
    }

    /// Writes at `node` until that succeeds, or until a write that began after the bound fails.
    pub(super) async fn write_at_node_in_recovery(
        &self,
        node: &Member,
        began: Instant,
        timing: RunTiming,
    ) {
        let mut is_last = false;
        while !is_last && self.owes_write_at(node, began) {
            is_last = began.elapsed() >= Duration::from_millis(timing.recovery_bound_ms);
            if self.write_for(node, node).await == ReplyClass::Served {
                return;
            }
            // The same client shows that other nodes accept the write.
            let served = |peer: &&Member| {
                self.replies.latest_of_kind(&peer.id, RequestKind::AnyWrite).served
            };
            let peers = self.nodes.iter().filter(|peer| peer.id != node.id);
            if let Some(peer) = peers.max_by_key(served) {
                self.write_for(peer, node).await;
            }
            sleep(PROBE_INTERVAL).await;
        }
    }

    /// Writes at `node` with the client that watches the node `watched`.
    async fn write_for(&self, node: &Member, watched: &Member) -> ReplyClass {
        let name = format!("probe-{}", watched.id);
        let number = self.n_probes.fetch_add(1, Ordering::Relaxed) + 1;
        let reply = self.prober.probe((node, &name), (number, true), pending()).await;
        self.replies.record_kind(&node.id, RequestKind::AnyWrite, reply);
        reply
    }

    /// Waits while the workload keeps sending one of `nodes` a kind of request that it keeps
    /// failing, until such a request must have begun after the recovery bound.
    pub(super) async fn await_all_kinds(
        self: Arc<Self>,
        nodes: &[Member],
        began: Instant,
        timing: RunTiming,
    ) {
        // The warm-up may have been too short for a rare kind.
        self.replies.expect_served_kinds();
        let timeout = Duration::from_millis(timing.operation_timeout_ms);
        let proved = began + Duration::from_millis(timing.recovery_bound_ms) + timeout;
        let is_open = |latest: LatestReplies| {
            let Some(failed) = latest.failed else { return false };
            if failed > began && latest.n_failures_in_a_row > 1 {
                // The workload may send this kind only rarely.
                return failed < proved && Instant::now() < proved + PAUSE_MAX;
            }
            if failed > began {
                failed.elapsed() < SECOND_TRY_PAUSE_MAX + timeout
            } else {
                began.elapsed() < PAUSE_MAX + timeout
            }
        };
        while nodes
            .iter()
            .flat_map(|node| self.replies.failures_since(&node.id, began))
            .any(is_open)
        {
            sleep(POLL_INTERVAL).await;
        }
    }
}
