//! Decides whether a node is ready, from its client port and the cluster file's `ready` probe.
//!
//! A node with a closed port is normally not ready. However, a router opens its port only after
//! `setup`, and some nodes never serve clients. These look just like a slow start, so they count as
//! ready only if the `ready` probe says so.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use litemap::LiteMap;
use squall_nemeses::patience::Patience;

use super::Described;
use super::asker::READY_BOUND;
use super::format::Question;
use crate::systems::{ASK_TIMEOUT, Member, NodeStatus};

/// How long a ready node may keep its port closed before it counts as not serving clients.
const OPENS_WITHIN: Duration = Duration::from_secs(4);

const PAUSE: Duration = Duration::from_millis(100);

/// Interval between `ready` probes while the port is closed. A probe costs a process, and most
/// nodes are about to open their port.
const ASK_EVERY: Duration = Duration::from_secs(2);

/// The known state of a node's client port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Door {
    /// The port has been open, so the node is ready only while it is.
    Opened,
    /// The port has never been open. The `ready` probe has been succeeding since `ready_since`.
    Closed { asked: Instant, ready_since: Option<Instant> },
    /// The node is ready without a client port.
    Without,
}

/// The known client port states of all nodes.
#[derive(Debug, Clone, Default)]
pub(super) struct Doors(Arc<Mutex<LiteMap<String, Door>>>);

impl Doors {
    fn lock(&self) -> MutexGuard<'_, LiteMap<String, Door>> {
        self.0.lock().expect("no holder of this lock panics")
    }

    /// Returns whether the node has become ready without ever opening its client port.
    pub(super) fn is_closed(&self, node: &str) -> bool {
        self.lock().get(node) == Some(&Door::Without)
    }

    /// Records a successful connection to the node's port.
    fn opened(&self, node: &str) {
        self.lock().insert(node.to_owned(), Door::Opened);
    }

    /// Returns whether a `ready` probe is due for a node with a closed port, and if so restarts the
    /// interval.
    fn is_to_be_asked(&self, node: &str, now: Instant) -> bool {
        let first = Door::Closed { asked: now, ready_since: None };
        match self.lock().entry(node.to_owned()).or_insert(first) {
            Door::Opened => false,
            Door::Without => true,
            Door::Closed { asked, .. } => {
                let is_due = now.duration_since(*asked) >= ASK_EVERY;
                if is_due {
                    *asked = now;
                }
                is_due
            }
        }
    }

    /// Records a `ready` probe of a node with a closed port, and returns whether it counts as
    /// ready.
    fn says(&self, node: &str, is_ready: bool, now: Instant) -> bool {
        match self.lock().get_mut(node) {
            None | Some(Door::Opened) => false,
            Some(Door::Without) => is_ready,
            Some(door @ Door::Closed { .. }) => {
                let Door::Closed { ready_since, .. } = door else { return false };
                let since = *ready_since.get_or_insert(now);
                if !is_ready {
                    *ready_since = None;
                } else if now.duration_since(since) >= OPENS_WITHIN {
                    *door = Door::Without;
                    return true;
                }
                false
            }
        }
    }
}

impl Described {
    /// Checks a node's client port and `ready` probe.
    pub(super) async fn status_of(&self, member: &Member) -> NodeStatus {
        let (node, ready) = (&*member.id, self.settings.cluster.ready.as_ref());
        let said = match (self.knock(member).await, ready) {
            (Ok(()), None) => Ok(()),
            (Ok(()), Some(ready)) => self.ask(member, ready).await,
            (Err(closed), Some(ready)) if self.doors.is_to_be_asked(node, Instant::now()) => {
                let is_ready = self.ask(member, ready).await.is_ok();
                if self.doors.says(node, is_ready, Instant::now()) { Ok(()) } else { Err(closed) }
            }
            (Err(closed), _) => Err(closed),
        };
        NodeStatus {
            ready: said.is_ok(),
            said: said.err().unwrap_or_else(|| "ready".into()),
            ..NodeStatus::default()
        }
    }

    /// Tries to connect to a node's client port.
    async fn knock(&self, member: &Member) -> Result<(), String> {
        let door = self.door_of(member);
        let port = door.port();
        let connected = tokio::net::TcpStream::connect(door);
        match tokio::time::timeout(ASK_TIMEOUT, connected).await {
            Ok(Ok(_)) => {
                self.doors.opened(&member.id);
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
    pub(super) async fn wait_for_a_door(&self, members: &[Member], bound: Duration) -> Result<()> {
        let limit = Patience::of_all(bound);
        let grace =
            if self.settings.cluster.setup.is_some() { OPENS_WITHIN } else { Duration::ZERO };
        let mut first_opened: Option<Instant> = None;
        loop {
            let mut n_open = 0;
            for member in members {
                n_open += usize::from(self.knock(member).await.is_ok());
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
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Runs the probe in `text`, a URL or a command, against `member`.
    pub(super) async fn ask(&self, member: &Member, text: &str) -> Result<(), String> {
        let (question, place) = (Question::of(text), (&*self.path, &*self.settings.files));
        let answer =
            self.asker.ask(&member.id, &question, &self.of_node(member), place, READY_BOUND).await;
        answer.map_err(|why| why.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_does_without_its_port_only_if_it_says_for_long_that_it_is_ready() {
        let (doors, began) = (Doors::default(), Instant::now());
        let at = |seconds| began + Duration::from_secs(seconds);
        assert!(!doors.is_to_be_asked("n1", at(0)), "it may open its port at any moment");
        assert!(doors.is_to_be_asked("n1", at(2)));
        assert!(!doors.is_to_be_asked("n1", at(3)), "a question costs a process");
        assert!(!doors.says("n1", true, at(3)));
        assert!(!doors.says("n1", false, at(6)), "it was not ready after all");
        assert!(!doors.says("n1", true, at(7)) && !doors.says("n1", true, at(10)));
        assert!(!doors.is_closed("n1"));
        assert!(doors.says("n1", true, at(12)) && doors.is_closed("n1"));
        // The node is killed and restarts.
        assert!(!doors.says("n1", false, at(13)) && doors.says("n1", true, at(14)));
    }

    #[test]
    fn a_node_that_has_once_opened_its_port_needs_it() {
        let (doors, began) = (Doors::default(), Instant::now());
        let at = |seconds| began + Duration::from_secs(seconds);
        doors.is_to_be_asked("n1", at(0));
        assert!(!doors.says("n1", true, at(1)) && doors.says("n1", true, at(6)));
        doors.opened("n1");
        assert!(!doors.is_closed("n1"), "a router has opened its port after `setup`");
        assert!(!doors.is_to_be_asked("n1", at(60)) && !doors.says("n1", true, at(60)));
    }
}
