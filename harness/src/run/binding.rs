//! Wraps a store client so that each attempt goes to the node that [`NodeSelector`] selects.

use std::sync::Arc;
use std::time::Duration;

use squall_workloads::{
    BoxFuture, ClientMicroOp, ClientOutcome, IdempotencyKey, OperationError, RequestResult,
    StoreClient, StoreRequest,
};
use tokio::time::Instant;

use crate::client::{NextNode, NodeSelector};
use crate::run::faults::activity::ClientActivity;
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
    activity: Arc<ClientActivity>,
    choice: NodeSelector,
    current: Box<dyn StoreClient>,
    /// Stamp of the current operation, and the start time of its first attempt.
    operation: (IdempotencyKey, Instant),
}

impl BoundClient {
    /// Creates the client with index `number`. `nodes` must list the initial members first.
    pub(super) fn new(
        system: Arc<dyn System>,
        nodes: Arc<[Member]>,
        (number, choice): (u32, NodeSelector),
        activity: Arc<ClientActivity>,
    ) -> BoundClient {
        let current = system.client(&nodes[choice.current_node()], &format!("c{number}"));
        let operation = (IdempotencyKey(0), Instant::now());
        BoundClient { system, nodes, number, activity, choice, current, operation }
    }

    /// Reconnects to the node for the next attempt, if it differs from the current one.
    async fn select_node(&mut self) {
        let index_of = |name: &str| self.nodes.iter().position(|member| member.id == name);
        let next = match self.choice.next_node(index_of) {
            None => return,
            Some(NextNode::Node(index)) => index,
            Some(NextNode::LeaderOr(index)) => {
                find_leader(&*self.system, &self.nodes).await.unwrap_or(index)
            }
        };
        // Behind a load balancer, reconnect anyway: a new connection may reach a different node.
        if next != self.choice.current_node() || self.nodes[next].id == BALANCER {
            self.choice.switch_to(next);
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
fn is_write(request: &StoreRequest) -> bool {
    let is_dequeue = |step: &ClientMicroOp| {
        matches!(step, ClientMicroOp::Dequeue { .. } | ClientMicroOp::Drain { .. })
    };
    match request {
        StoreRequest::Transaction(steps) if steps.micro_ops().iter().any(is_dequeue) => false,
        request => !request.is_read_only(),
    }
}

impl StoreClient for BoundClient {
    fn prepare<'a>(
        &'a mut self,
        request: &'a StoreRequest,
        stamp: IdempotencyKey,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        Box::pin(async move {
            if let Some(key) = request.key() {
                self.activity.set_current_key(self.number, key);
            }
            if stamp != self.operation.0 {
                self.operation = (stamp, Instant::now());
            }
            self.select_node().await;
            let prepared = self.current.prepare(request, stamp, deadline).await;
            if let Err(note) = &prepared {
                self.choice.record_outcome(&ClientOutcome::Failed(note.clone()), false);
            }
            prepared
        })
    }

    fn perform<'a>(
        &'a mut self,
        request: &'a StoreRequest,
        deadline: Duration,
    ) -> BoxFuture<'a, RequestResult> {
        Box::pin(async move {
            let ended = self.current.perform(request, deadline).await;
            self.choice.record_outcome(&ended.0, true);
            self.activity.record_completion(&ended.0);
            if is_write(request) {
                self.activity.record_write(self.operation.1, &ended.0);
            }
            ended
        })
    }

    fn node(&self) -> &str {
        self.current.node()
    }

    fn abandon(&mut self) {
        self.choice.record_timeout();
        self.current.abandon();
    }
}
