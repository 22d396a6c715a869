//! Wraps a store client so that each attempt goes to the node that [`NodeChoice`] selects.

use std::sync::Arc;
use std::time::Duration;

use squall_workloads::{BoxFuture, Ended, ErrorNote, Micro, Outcome, Request, Stamp, StoreClient};
use tokio::time::Instant;

use crate::client::{Goal, NodeChoice};
use crate::run::faults::activity::Activity;
use crate::systems::{Member, System};

/// Node name recorded for operations sent through the load balancer, whose real node is unknown.
pub(super) const BALANCER: &str = "lb";

/// A client that selects a node for every operation according to [`Bind`](crate::plan::Bind).
pub(super) struct BoundClient {
    system: Arc<dyn System>,
    /// The initial members, then the nodes that joined later, which the client uses only when
    /// redirected.
    nodes: Arc<[Member]>,
    number: u32,
    activity: Arc<Activity>,
    choice: NodeChoice,
    current: Box<dyn StoreClient>,
    /// Stamp of the current operation, and the start time of its first attempt.
    operation: (Stamp, Instant),
}

impl BoundClient {
    /// Creates the client with index `number`. `nodes` must list the initial members first.
    pub(super) fn new(
        system: Arc<dyn System>,
        nodes: Arc<[Member]>,
        (number, choice): (u32, NodeChoice),
        activity: Arc<Activity>,
    ) -> BoundClient {
        let current = system.client(&nodes[choice.at()], &format!("c{number}"));
        let operation = (Stamp(0), Instant::now());
        BoundClient { system, nodes, number, activity, choice, current, operation }
    }

    /// Reconnects to the node for the next attempt, if it differs from the current one.
    async fn move_on(&mut self) {
        let place_of = |name: &str| self.nodes.iter().position(|member| member.id == name);
        let next = match self.choice.next(place_of) {
            None => return,
            Some(Goal::Node(place)) => place,
            Some(Goal::LeaderOr(place)) => {
                find_leader(&*self.system, &self.nodes).await.unwrap_or(place)
            }
        };
        // Behind a load balancer, reconnect anyway: a new connection may reach a different node.
        if next != self.choice.at() || self.nodes[next].id == BALANCER {
            self.choice.go_to(next);
            let name = format!("c{}", self.number);
            self.current = self.system.client(&self.nodes[next], &name);
        }
    }
}

async fn find_leader(system: &dyn System, members: &[Member]) -> Option<usize> {
    for (index, member) in members.iter().enumerate() {
        if let Ok(Some(true)) = system.is_leader(member).await {
            return Some(index);
        }
    }
    None
}

/// Returns whether the checker counts `request` as a write. A dequeue counts as a read.
fn is_write(request: &Request) -> bool {
    let takes_out = |step: &Micro| matches!(step, Micro::Dequeue { .. } | Micro::Drain { .. });
    match request {
        Request::Transaction(steps) if steps.micros().iter().any(takes_out) => false,
        request => !request.changes_nothing(),
    }
}

impl StoreClient for BoundClient {
    fn prepare<'a>(
        &'a mut self,
        request: &'a Request,
        stamp: Stamp,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<(), ErrorNote>> {
        Box::pin(async move {
            if let Some(key) = request.key() {
                self.activity.begin(self.number, key);
            }
            if stamp != self.operation.0 {
                self.operation = (stamp, Instant::now());
            }
            self.move_on().await;
            let prepared = self.current.prepare(request, stamp, deadline).await;
            if let Err(note) = &prepared {
                self.choice.after(&Outcome::Failed(note.clone()), false);
            }
            prepared
        })
    }

    fn perform<'a>(&'a mut self, request: &'a Request, deadline: Duration) -> BoxFuture<'a, Ended> {
        Box::pin(async move {
            let ended = self.current.perform(request, deadline).await;
            self.choice.after(&ended.0, true);
            self.activity.complete(&ended.0);
            if is_write(request) {
                self.activity.complete_write(self.operation.1, &ended.0);
            }
            ended
        })
    }

    fn node(&self) -> &str {
        self.current.node()
    }

    fn abandon(&mut self) {
        self.choice.after_silence();
        self.current.abandon();
    }
}
