//! Polls nodes until they report that they are ready.

use std::time::{Duration, Instant};

use squall_checker::history::fault_remarks::PROCESS_GONE;
use squall_checker::history::mark::{HarnessEvent, ReadinessWaitReason};
use squall_nemeses::deadline::AdaptiveDeadline;

use super::NodeCluster;
use crate::stores::NodeStatus;
use crate::support::console::stdout::{print_note, print_note_once};

/// Initial interval between readiness polls: short compared with a node start, long compared with a
/// request. It grows with the time waited.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// Maximum interval between readiness polls. Backing off keeps a hung node from occupying a CPU.
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(200);

/// Delay after which the user is told why a node is not ready yet.
pub(super) const SLOW_START_NOTICE: Duration = Duration::from_secs(8);

/// Delay after which the user is warned of a node that listens on the wrong address. The wait goes
/// on, because many stores open a private port first.
const WRONG_ADDRESS_NOTICE: Duration = Duration::from_secs(3);

impl NodeCluster {
    /// Polls a node until it is ready or `timeout` expires.
    ///
    /// # Errors
    /// The node's last status or error message, if it did not become ready.
    pub(crate) async fn poll_until_ready(
        &self,
        node: &str,
        timeout: Duration,
    ) -> Result<NodeStatus, String> {
        let began = Instant::now();
        let limit = AdaptiveDeadline::for_processes(timeout, self.target(node).init_pid);
        let member = self.member(node);
        let mut is_reported = self.system.hosting().port().is_none();
        let mut may_warn = !is_reported && !self.with_state(node, |node| node.was_ready);
        loop {
            if self.has_ended(node) {
                return Err(self.exit_description(node) + &self.advice_on_exit(node));
            }
            let message = match self.system.status(member).await {
                Ok(status) if status.ready => {
                    self.mark_restart_finished(node);
                    self.with_state(node, |node| node.was_ready = true);
                    return Ok(status);
                }
                Ok(status) => status.said,
                Err(error) => format!("{error:#}"),
            };
            let waited = began.elapsed();
            let is_restarting = !self.is_running(node);
            let message = if is_restarting { self.exit_description(node) } else { message };
            let mismatch =
                (waited > WRONG_ADDRESS_NOTICE).then(|| self.find_listen_mismatch(node)).flatten();
            if limit.is_over() {
                return Err(mismatch.unwrap_or(message));
            }
            if let Some(why) = mismatch.filter(|_| may_warn) {
                (may_warn, is_reported) = (false, true);
                print_note_once(&format!("warning: {why}; still waiting"));
            } else if !is_reported && waited > SLOW_START_NOTICE {
                is_reported = true;
                print_note(&format!("{node} is not ready yet: {message}"));
            }
            tokio::time::sleep((waited / 50).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX)).await;
        }
    }

    /// Polls a node until it is ready or `timeout` expires, and records the result.
    pub(crate) async fn wait_ready(
        &self,
        node: &str,
        after: ReadinessWaitReason,
        timeout: Duration,
    ) -> Option<NodeStatus> {
        let began = Instant::now();
        let result = self.poll_until_ready(node, timeout).await;
        // An aborted task runs on until its next await, so it can see the end of the run.
        if result.is_err() && self.with_state(node, |node| node.is_shut_down) {
            return None;
        }
        if result.is_err() && self.is_disk_damaged(node) && !self.is_running(node) {
            return None; // The node may refuse to start on a disk that a fault has damaged.
        }
        if result.is_err() && after == ReadinessWaitReason::Start {
            self.print_start_advice(node);
        }
        let reason = result.as_ref().err().cloned();
        self.history.record(HarnessEvent::Ready {
            node: node.to_owned(),
            at: after,
            ok: result.is_ok(),
            after_ms: u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX),
            log_tail: if reason.is_some() { self.log_tail(node) } else { Vec::new() },
            reason,
        });
        let status = result.ok()?;
        self.record_incarnation(node, status.incarnation);
        Some(status)
    }

    pub(super) fn print_start_advice(&self, node: &str) {
        let advice = self
            .system
            .hosting()
            .advise_on_failed_start(self.member(node), &self.node_resources(node).files);
        advice.inspect(|it| print_note_once(&format!("hint: a node did not start, and {it}")));
    }

    /// Records a node's incarnation number. Returns `false` if it has not increased, which means
    /// that the process was not restarted. Always returns `true` if the system does not count its
    /// starts.
    pub(crate) fn record_incarnation(&self, node: &str, incarnation: Option<u64>) -> bool {
        let Some(incarnation) = incarnation else { return true };
        let previous = self.with_state(node, |node| node.incarnation.replace(incarnation));
        previous.is_none_or(|previous| previous < incarnation)
    }

    /// Describes how the process of a stopped node exited.
    pub(crate) fn exit_description(&self, node: &str) -> String {
        self.with_state(node, |node| node.exit_status.clone()).map_or_else(
            || format!("{PROCESS_GONE}is not running"),
            |status| format!("{PROCESS_GONE}ended with {status}"),
        )
    }
}

#[cfg(test)]
mod tests {
    use squall_checker::history::mark::ReadinessWaitReason;
    use std::net::Ipv4Addr;

    use super::*;
    use crate::run::record::test_support::{read_events, temp_recorder};
    use crate::stores::raft::RaftSettings;
    use crate::stores::{Member, SystemSettings};

    #[tokio::test]
    async fn only_a_node_that_squall_did_not_stop_is_recorded_as_not_ready() {
        for (is_stopped_by_squall, n_records) in [(false, 1), (true, 0)] {
            let (dir, recorder) = temp_recorder();
            let system = RaftSettings::default().open(0, None).unwrap();
            let members = vec![Member { id: "n1".into(), address: Ipv4Addr::LOCALHOST }];
            let cluster =
                NodeCluster::from_existing(system.into(), members, recorder.handle()).unwrap();
            cluster.set_stopped_hosts(["n1".into()].into());
            if is_stopped_by_squall {
                cluster.stop_all().await;
            }
            assert!(
                cluster
                    .wait_ready("n1", ReadinessWaitReason::Recovery, Duration::ZERO)
                    .await
                    .is_none()
            );
            recorder.close().unwrap();
            assert_eq!(read_events(&dir).len(), n_records);
        }
    }
}
