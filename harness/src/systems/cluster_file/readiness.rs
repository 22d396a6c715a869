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

use super::ClusterFileSystem;
use super::format::NodeProbe;
use super::probe::READY_TIMEOUT;
use crate::systems::{Member, NodeStatus, QUERY_TIMEOUT};

/// How long a ready node may keep its port closed before it counts as not serving clients.
const PORT_GRACE: Duration = Duration::from_secs(4);

const PORT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Interval between `ready` probes while the port is closed. A probe costs a process, and most
/// nodes are about to open their port.
const CLOSED_PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// The known state of a node's client port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ClientPortState {
    /// The port has been open, so the node is ready only while it is.
    Opened,
    /// The port has never been open. The `ready` probe has been succeeding since `ready_since`.
    Closed { probed_at: Instant, ready_since: Option<Instant> },
    /// The node is ready without a client port.
    Unused,
}

/// The known client port states of all nodes.
#[derive(Debug, Clone, Default)]
pub(super) struct ClientPorts(Arc<Mutex<LiteMap<String, ClientPortState>>>);

impl ClientPorts {
    fn lock(&self) -> MutexGuard<'_, LiteMap<String, ClientPortState>> {
        self.0.lock().expect("no holder of this lock panics")
    }

    /// Returns whether the node has become ready without ever opening its client port.
    pub(super) fn is_unused(&self, node: &str) -> bool {
        self.lock().get(node) == Some(&ClientPortState::Unused)
    }

    /// Records a successful connection to the node's port.
    fn record_open(&self, node: &str) {
        self.lock().insert(node.to_owned(), ClientPortState::Opened);
    }

    /// Returns whether a `ready` probe is due for a node with a closed port, and if so restarts the
    /// interval.
    fn should_probe(&self, node: &str, now: Instant) -> bool {
        let first = ClientPortState::Closed { probed_at: now, ready_since: None };
        match self.lock().entry(node.to_owned()).or_insert(first) {
            ClientPortState::Opened => false,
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

    /// Records a `ready` probe of a node with a closed port, and returns whether it counts as
    /// ready.
    fn record_probe(&self, node: &str, is_ready: bool, now: Instant) -> bool {
        match self.lock().get_mut(node) {
            None | Some(ClientPortState::Opened) => false,
            Some(ClientPortState::Unused) => is_ready,
            Some(state @ ClientPortState::Closed { .. }) => {
                let ClientPortState::Closed { ready_since, .. } = state else { return false };
                let since = *ready_since.get_or_insert(now);
                if !is_ready {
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

impl ClusterFileSystem {
    /// Checks a node's client port and `ready` probe.
    pub(super) async fn check_readiness(&self, member: &Member) -> NodeStatus {
        let (node, ready) = (&*member.id, self.settings.cluster.ready.as_ref());
        let result = match (self.try_connect(member).await, ready) {
            (Ok(()), None) => Ok(()),
            (Ok(()), Some(ready)) => self.run_probe(member, ready).await,
            (Err(closed), Some(ready)) if self.client_ports.should_probe(node, Instant::now()) => {
                let is_ready = self.run_probe(member, ready).await.is_ok();
                if self.client_ports.record_probe(node, is_ready, Instant::now()) {
                    Ok(())
                } else {
                    Err(closed)
                }
            }
            (Err(closed), _) => Err(closed),
        };
        NodeStatus {
            ready: result.is_ok(),
            said: result.err().unwrap_or_else(|| "ready".into()),
            ..NodeStatus::default()
        }
    }

    /// Tries to connect to a node's client port.
    async fn try_connect(&self, member: &Member) -> Result<(), String> {
        let address = self.client_address(member);
        let port = address.port();
        let connected = tokio::net::TcpStream::connect(address);
        match tokio::time::timeout(QUERY_TIMEOUT, connected).await {
            Ok(Ok(_)) => {
                self.client_ports.record_open(&member.id);
                Ok(())
            }
            Ok(Err(error)) => Err(format!("port {port}: {error}")),
            Err(_) => Err(format!("port {port}: the connection attempt timed out")),
        }
    }

    /// Waits until some node accepts clients. After a `setup`, the other nodes get a grace period
    /// to open their ports, because clients are sent only to open ones.
    ///
    /// # Errors
    /// If no port opens in time.
    pub(super) async fn wait_for_client_port(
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
                n_open += usize::from(self.try_connect(member).await.is_ok());
            }
            let has_waited =
                n_open > 0 && first_opened.get_or_insert_with(Instant::now).elapsed() >= grace;
            if n_open == members.len() || has_waited {
                return Ok(());
            }
            if n_open == 0 && limit.is_over() {
                let port = self.settings.cluster.port;
                bail!(
                    "all nodes report that they are ready, but none accepts client connections on \
                     port {port}"
                );
            }
            tokio::time::sleep(PORT_POLL_INTERVAL).await;
        }
    }

    /// Runs the probe in `text`, a URL or a command, against `member`.
    pub(super) async fn run_probe(&self, member: &Member, text: &str) -> Result<(), String> {
        let (probe, paths) = (NodeProbe::parse(text), (&*self.path, &*self.settings.files));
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
        let (ports, began) = (ClientPorts::default(), Instant::now());
        let at = |seconds| began + Duration::from_secs(seconds);
        assert!(!ports.should_probe("n1", at(0)), "it may open its port at any moment");
        assert!(ports.should_probe("n1", at(2)));
        assert!(!ports.should_probe("n1", at(3)), "a question costs a process");
        assert!(!ports.record_probe("n1", true, at(3)));
        assert!(!ports.record_probe("n1", false, at(6)), "it was not ready after all");
        assert!(!ports.record_probe("n1", true, at(7)) && !ports.record_probe("n1", true, at(10)));
        assert!(!ports.is_unused("n1"));
        assert!(ports.record_probe("n1", true, at(12)) && ports.is_unused("n1"));
        // The node is killed and restarts.
        assert!(!ports.record_probe("n1", false, at(13)) && ports.record_probe("n1", true, at(14)));
    }

    #[test]
    fn a_node_that_has_once_opened_its_port_needs_it() {
        let (ports, began) = (ClientPorts::default(), Instant::now());
        let at = |seconds| began + Duration::from_secs(seconds);
        ports.should_probe("n1", at(0));
        assert!(!ports.record_probe("n1", true, at(1)) && ports.record_probe("n1", true, at(6)));
        ports.record_open("n1");
        assert!(!ports.is_unused("n1"), "a router has opened its port after `setup`");
        assert!(!ports.should_probe("n1", at(60)) && !ports.record_probe("n1", true, at(60)));
    }
}
