//! Decides whether a node is ready, from its client port and the cluster file's `ready` probe.
//!
//! A node with a closed port is normally not ready. However, a router opens its port only after
//! `setup`, and some nodes never serve clients. These look just like a slow start, so they count as
//! ready only if the `ready` probe says so.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use litemap::LiteMap;
use squall_nemeses::deadline::AdaptiveDeadline;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::probe::READY_TIMEOUT;
use crate::host::sandbox::connect_as_client;
use crate::stores::cluster_file::ClusterFileAdapter;
use crate::stores::cluster_file::format::NodeProbe;
use crate::stores::{Member, NodeStatus, QUERY_TIMEOUT};
use crate::support::deadline::await_with_deadline;

/// How long to wait for the client port to open on a node that passes its `ready` probe. After
/// that, the node is assumed to have no client port.
const PORT_GRACE: Duration = Duration::from_secs(4);

/// How long a node may take to close the first connection to its port, and then to log about it.
const PROBE_CLOSE_TIMEOUT: Duration = Duration::from_millis(300);
const PROBE_LOG_DELAY: Duration = Duration::from_millis(50);

const PORT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Interval between runs of the `ready` probe while a node's client port is closed. It is long
/// because a probe starts a process, and most nodes open their port soon anyway.
const CLOSED_PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// The known state of a node's client port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ClientPortState {
    /// The port has accepted a connection at least once. From then on, the node counts as ready
    /// only while the port is open.
    Opened,
    /// The port has accepted its first connection, which the node may be complaining about.
    Probing,
    /// The port has never been open. `probed_at` is when the `ready` probe last ran, and
    /// `ready_since` is when it began to succeed, if it has.
    Closed { probed_at: Instant, ready_since: Option<Instant> },
    /// The node passes its `ready` probe but never opened the port, so it is assumed not to serve
    /// clients.
    Unused,
}

/// The known client port states of all nodes.
#[derive(Debug, Clone, Default)]
pub(in crate::stores::cluster_file) struct ClientPortTracker(
    Arc<Mutex<LiteMap<String, ClientPortState>>>,
);

impl ClientPortTracker {
    fn lock(&self) -> MutexGuard<'_, LiteMap<String, ClientPortState>> {
        self.0.lock().expect("no holder of this lock panics")
    }

    /// Returns whether the node has become ready without ever opening its client port.
    pub(in crate::stores::cluster_file) fn is_ready_without_port(&self, node: &str) -> bool {
        self.lock().get(node) == Some(&ClientPortState::Unused)
    }

    pub(in crate::stores::cluster_file) fn is_probing(&self, node: &str) -> bool {
        self.lock().get(node) == Some(&ClientPortState::Probing)
    }

    /// Ends a connection that only tested the port. The first time, waits for the node to close it
    /// too, so that a stack trace that it causes can be told from all others.
    async fn end_probe(&self, node: &str, mut stream: TcpStream) {
        if self.lock().get(node) == Some(&ClientPortState::Opened) {
            return;
        }
        self.lock().insert(node.to_owned(), ClientPortState::Probing);
        let (tracker, node) = (self.clone(), node.to_owned());
        // A task, because the state must be left even if the caller is cancelled.
        let ended = crate::support::tasks::spawn(async move {
            let _ = stream.shutdown().await;
            let discard = &mut tokio::io::sink();
            let limit = AdaptiveDeadline::for_process_tree(PROBE_CLOSE_TIMEOUT);
            await_with_deadline(&limit, tokio::io::copy(&mut stream, discard)).await;
            let delay = AdaptiveDeadline::for_process_tree(PROBE_LOG_DELAY);
            await_with_deadline(&delay, std::future::pending::<()>()).await;
            tracker.record_port_open(&node);
        });
        let _ = ended.await;
    }

    /// Records a successful connection to the node's port.
    fn record_port_open(&self, node: &str) {
        self.lock().insert(node.to_owned(), ClientPortState::Opened);
    }

    /// Returns whether to run the `ready` probe now on a node whose client port is closed. If so,
    /// records the time, so that probes are rate-limited.
    fn claim_ready_probe_if_due(&self, node: &str, now: Instant) -> bool {
        let first = ClientPortState::Closed { probed_at: now, ready_since: None };
        match self.lock().entry(node.to_owned()).or_insert(first) {
            ClientPortState::Opened | ClientPortState::Probing => false,
            ClientPortState::Unused => true,
            ClientPortState::Closed { probed_at, .. } => {
                let is_due = now.duration_since(*probed_at) >= CLOSED_PROBE_INTERVAL;
                if is_due {
                    *probed_at = now;
                }
                is_due
            }
        }
    }

    /// Records the result of a `ready` probe on a node whose client port is closed, and returns
    /// whether the node counts as ready.
    ///
    /// A node that never opened its port is ready once its probes have succeeded for
    /// [`PORT_GRACE`]. A node whose port was open earlier is not ready.
    fn record_probe_and_check_ready(
        &self,
        node: &str,
        probe_succeeded: bool,
        now: Instant,
    ) -> bool {
        match self.lock().get_mut(node) {
            None | Some(ClientPortState::Opened | ClientPortState::Probing) => false,
            Some(ClientPortState::Unused) => probe_succeeded,
            Some(state @ ClientPortState::Closed { .. }) => {
                let ClientPortState::Closed { ready_since, .. } = state else { return false };
                let since = *ready_since.get_or_insert(now);
                if !probe_succeeded {
                    *ready_since = None;
                } else if now.duration_since(since) >= PORT_GRACE {
                    *state = ClientPortState::Unused;
                    return true;
                }
                false
            }
        }
    }
}

impl ClusterFileAdapter {
    /// Checks a node's programs, its port, its `ready` probe and its health check.
    pub(in crate::stores::cluster_file) async fn check_readiness(
        &self,
        member: &Member,
    ) -> NodeStatus {
        let result = match self.check_programs_and_port(member).await {
            Ok(()) => self.run_health_check(member).await.unwrap_or(Ok(())),
            failed => failed,
        };
        NodeStatus {
            ready: result.is_ok(),
            said: result.err().unwrap_or_else(|| "ready".into()),
            ..NodeStatus::default()
        }
    }

    /// Runs the `ready` probe of one of a node's programs, if it has one.
    pub(in crate::stores::cluster_file) async fn probe_program(
        &self,
        member: &Member,
        name: &str,
    ) -> Result<(), String> {
        let program = self.role_of(member).file.programs.get(name);
        let Some(ready) = program.and_then(|it| it.ready.as_ref()) else { return Ok(()) };
        self.probe_member(member, ready).await.map_err(|why| format!("the program `{name}`: {why}"))
    }

    async fn check_programs_and_port(&self, member: &Member) -> Result<(), String> {
        let file = &self.role_of(member).file;
        for name in file.programs.keys() {
            self.probe_program(member, name).await?;
        }
        let (node, ready) = (&*member.id, file.ready.as_ref());
        let has_port = self.client_address(member).port() != 0;
        match (if has_port { self.try_connect(member).await } else { Ok(()) }, ready) {
            (Ok(()), None) => Ok(()),
            (Ok(()), Some(ready)) => self.probe_member(member, ready).await,
            (Err(closed), Some(ready))
                if self.client_ports.claim_ready_probe_if_due(node, Instant::now()) =>
            {
                let is_ready = self.probe_member(member, ready).await.is_ok();
                if self.client_ports.record_probe_and_check_ready(node, is_ready, Instant::now()) {
                    Ok(())
                } else {
                    Err(closed)
                }
            }
            (Err(closed), _) => Err(closed),
        }
    }

    /// Tries to connect to a node's client port.
    async fn try_connect(&self, member: &Member) -> Result<(), String> {
        let address = self.client_address(member);
        let port = address.port();
        let connected = connect_as_client(address);
        match tokio::time::timeout(QUERY_TIMEOUT, connected).await {
            Ok(Ok(stream)) => {
                self.client_ports.end_probe(&member.id, stream).await;
                Ok(())
            }
            Ok(Err(error)) => Err(format!("port {port}: {error}")),
            Err(_) => Err(format!("port {port}: the connection attempt timed out")),
        }
    }

    /// Waits until at least one node accepts client connections. If the cluster file has a `setup`
    /// command, waits a little longer for the other nodes, because clients use only nodes whose
    /// port is open.
    ///
    /// # Errors
    /// If no port opens in time.
    pub(in crate::stores::cluster_file) async fn wait_for_client_port(
        &self,
        members: &[Member],
        timeout: Duration,
    ) -> Result<()> {
        let limit = AdaptiveDeadline::for_process_tree(timeout);
        let grace = if self.settings.cluster.setup.is_some() { PORT_GRACE } else { Duration::ZERO };
        let mut first_opened: Option<Instant> = None;
        loop {
            let mut n_open = 0;
            for member in members {
                let has_none = self.client_address(member).port() == 0;
                n_open += usize::from(has_none || self.try_connect(member).await.is_ok());
            }
            let has_waited =
                n_open > 0 && first_opened.get_or_insert_with(Instant::now).elapsed() >= grace;
            if n_open == members.len() || has_waited {
                return Ok(());
            }
            if n_open == 0 && limit.is_over() {
                let port = self.client_address(&members[0]).port();
                bail!(
                    "all nodes report that they are ready, but none accepts client connections on \
                     port {port}"
                );
            }
            tokio::time::sleep(PORT_POLL_INTERVAL).await;
        }
    }

    /// Runs a readiness or leader probe against `member`.
    pub(in crate::stores::cluster_file) async fn probe_member(
        &self,
        member: &Member,
        url_or_command: &str,
    ) -> Result<(), String> {
        let (probe, paths) =
            (NodeProbe::parse(url_or_command), (&*self.path, &*self.settings.files));
        let result = self
            .prober
            .probe(&member.id, &probe, &self.node_variables(member), paths, READY_TIMEOUT)
            .await;
        result.map_err(|why| why.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_port_counts_as_unused_only_after_sustained_readiness() {
        let (ports, began) = (ClientPortTracker::default(), Instant::now());
        let at = |seconds| began + Duration::from_secs(seconds);
        assert!(!ports.claim_ready_probe_if_due("n1", at(0)), "it may open its port at any moment");
        assert!(ports.claim_ready_probe_if_due("n1", at(2)));
        assert!(!ports.claim_ready_probe_if_due("n1", at(3)), "a question costs a process");
        assert!(!ports.record_probe_and_check_ready("n1", true, at(3)));
        assert!(
            !ports.record_probe_and_check_ready("n1", false, at(6)),
            "it was not ready after all"
        );
        assert!(
            !ports.record_probe_and_check_ready("n1", true, at(7))
                && !ports.record_probe_and_check_ready("n1", true, at(10))
        );
        assert!(!ports.is_ready_without_port("n1"));
        assert!(
            ports.record_probe_and_check_ready("n1", true, at(12))
                && ports.is_ready_without_port("n1")
        );
        // The node is killed and restarts.
        assert!(
            !ports.record_probe_and_check_ready("n1", false, at(13))
                && ports.record_probe_and_check_ready("n1", true, at(14))
        );
    }

    #[test]
    fn a_node_that_has_once_opened_its_port_needs_it() {
        let (ports, began) = (ClientPortTracker::default(), Instant::now());
        let at = |seconds| began + Duration::from_secs(seconds);
        ports.claim_ready_probe_if_due("n1", at(0));
        assert!(
            !ports.record_probe_and_check_ready("n1", true, at(1))
                && ports.record_probe_and_check_ready("n1", true, at(6))
        );
        ports.record_port_open("n1");
        assert!(!ports.is_ready_without_port("n1"), "a router has opened its port after `setup`");
        assert!(
            !ports.claim_ready_probe_if_due("n1", at(60))
                && !ports.record_probe_and_check_ready("n1", true, at(60))
        );
    }
}
