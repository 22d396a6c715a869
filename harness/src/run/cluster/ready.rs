//! Polls nodes until they report that they are ready.

use std::time::{Duration, Instant};

use squall_checker::history::mark::Finding;
use squall_nemeses::patience::Patience;

use super::Cluster;
use crate::report::stdout::note;
use crate::systems::NodeStatus;

/// Initial interval between readiness polls: short compared with a node start, long compared with a
/// request. It grows with the time waited.
const ASK_PAUSE: Duration = Duration::from_millis(10);

/// Maximum interval between readiness polls. Backing off keeps a hung node from occupying a CPU.
const ASK_PAUSE_MAX: Duration = Duration::from_millis(200);

/// Delay after which the user is told why a node is not ready yet.
const TOLD_AFTER: Duration = Duration::from_secs(8);

/// How long a node may listen on an unreachable address before that counts as a mistake.
const MISPLACED_AFTER: Duration = Duration::from_secs(5);

impl Cluster {
    /// Polls a node until it is ready or `timeout` expires.
    ///
    /// # Errors
    /// The node's last status or error message, if it did not become ready.
    pub async fn ask_ready(&self, node: &str, bound: Duration) -> Result<NodeStatus, String> {
        let began = Instant::now();
        let limit = Patience::with(bound, self.target(node).init_pid);
        let misplaced_after = Patience::with(MISPLACED_AFTER, self.target(node).init_pid);
        let member = self.member(node);
        let mut is_told = self.system.port().is_none();
        loop {
            if !self.is_running(node) {
                return Err(self.how_it_ended(node));
            }
            let said = match self.system.status(member).await {
                Ok(status) if status.ready => {
                    self.serves(node);
                    return Ok(status);
                }
                Ok(status) => status.said,
                Err(error) => format!("{error:#}"),
            };
            let waited = began.elapsed();
            // A node may still change its listening address while it starts.
            let misplaced = if misplaced_after.is_over() { self.misplaced(node) } else { None };
            let is_for_good = misplaced.as_ref().is_some_and(|found| found.for_good);
            let why = misplaced.map_or(said, |found| found.why);
            if is_for_good || limit.is_over() {
                return Err(why);
            }
            if !is_told && waited > TOLD_AFTER {
                is_told = true;
                note(&format!("{node} is not ready yet: {why}"));
            }
            tokio::time::sleep((waited / 50).clamp(ASK_PAUSE, ASK_PAUSE_MAX)).await;
        }
    }

    /// Polls a node until it is ready or `timeout` expires, and records the result. `phase` is
    /// `start` or `recovery`.
    pub async fn wait_ready(&self, node: &str, at: &str, bound: Duration) -> Option<NodeStatus> {
        let began = Instant::now();
        let asked = self.ask_ready(node, bound).await;
        if asked.is_err() && self.is_damaged(node) && !self.is_running(node) {
            return None; // The node may refuse to start on a disk that a fault has damaged.
        }
        let reason = asked.as_ref().err().cloned();
        self.history.finding(Finding::Ready {
            node: node.to_owned(),
            at: at.to_owned(),
            ok: asked.is_ok(),
            after_ms: u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX),
            log_tail: if reason.is_some() { self.log_tail(node) } else { Vec::new() },
            reason,
        });
        let status = asked.ok()?;
        self.saw_incarnation(node, status.incarnation);
        Some(status)
    }

    /// Records a node's incarnation number. Returns `false` if it has not increased, which means
    /// that the process was not restarted. Always returns `true` if the system does not count its
    /// starts.
    pub fn saw_incarnation(&self, node: &str, incarnation: Option<u64>) -> bool {
        let Some(incarnation) = incarnation else { return true };
        let before = self.record(node, |node| node.incarnation.replace(incarnation));
        before.is_none_or(|before| before < incarnation)
    }

    /// Describes how the process of a stopped node exited.
    pub(crate) fn how_it_ended(&self, node: &str) -> String {
        self.record(node, |node| node.end.clone()).map_or_else(
            || "its process is not running".into(),
            |status| format!("its process ended with {status}"),
        )
    }
}
