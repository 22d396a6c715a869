//! Wraps a store client so that each attempt goes to the node that [`NodeSelector`] selects.

use std::sync::Arc;
use std::time::Duration;

use squall_workloads::{
    BoxFuture, ClientMicroOp, ClientOutcome, IdempotencyKey, OperationError, RequestResult,
    StoreRequest,
};
use tokio::time::Instant;

use crate::run::faults::activity::ClientActivity;
use crate::stores::client::StoreClient;
use crate::stores::client::raw_exchange::RawExchange;
use crate::stores::client::{NextNode, NodeSelector};
use crate::stores::{Member, System};

/// Node name recorded for operations sent through the load balancer, whose real node is unknown.
pub(super) const BALANCER: &str = "lb";

/// A store client that chooses which node to contact for each operation. The run's
/// [`NodeBinding`](crate::plan::Bind) policy determines the choice.
pub(super) struct NodeSelectingClient {
    system: Arc<dyn System>,
    /// All nodes, with the initial cluster members first. The client contacts a node that joined
    /// later only when it is redirected there.
    nodes: Arc<[Member]>,
    number: u32,
    activity: Arc<ClientActivity>,
    choice: NodeSelector,
    current: Box<dyn StoreClient>,
    /// The operation in progress, as (idempotency key, time of its first attempt).
    current_operation: (IdempotencyKey, Instant),
}

impl NodeSelectingClient {
    /// Creates the client with index `client_index`. `nodes` must list the initial members first.
    pub(super) fn new(
        system: Arc<dyn System>,
        nodes: Arc<[Member]>,
        (client_index, selector): (u32, NodeSelector),
        activity: Arc<ClientActivity>,
    ) -> NodeSelectingClient {
        let current = system.client(&nodes[selector.current_node()], &format!("c{client_index}"));
        let operation = (IdempotencyKey(0), Instant::now());
        NodeSelectingClient {
            system,
            nodes,
            number: client_index,
            activity,
            choice: selector,
            current,
            current_operation: operation,
        }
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
        if let Ok(Some(true)) = system.leadership().is_leader(member).await {
            return Some(index);
        }
    }
    None
}

/// Returns whether the checker counts `request` as a write. A dequeue counts as a read.
pub(super) fn is_write(request: &StoreRequest) -> bool {
    let is_dequeue = |step: &ClientMicroOp| {
        matches!(step, ClientMicroOp::Dequeue { .. } | ClientMicroOp::Drain { .. })
    };
    match request {
        StoreRequest::Transaction(steps) if steps.micro_ops().iter().any(is_dequeue) => false,
        request => !request.is_read_only(),
    }
}

impl StoreClient for NodeSelectingClient {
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
            if stamp != self.current_operation.0 {
                self.current_operation = (stamp, Instant::now());
            }
            self.select_node().await;
            // A leaving leader still gets writes, because no other node may accept them.
            let prepared =
                if !is_write(request) && self.activity.leaving_nodes().contains(self.node()) {
                    Err(OperationError::new("not-sent", "the node is being removed"))
                } else {
                    self.current.prepare(request, stamp, deadline).await
                };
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
            self.activity.replies.record_outcome(self.current.node(), request, &ended.0);
            if is_write(request) {
                self.activity.record_write(self.current_operation.1, &ended.0);
                if matches!(ended.0, ClientOutcome::Ok(_)) {
                    self.activity.writes.record(self.node(), self.current_operation.1, request);
                }
            }
            ended
        })
    }

    fn node(&self) -> &str {
        self.current.node()
    }

    fn program_serial(&self) -> Option<u64> {
        self.current.program_serial()
    }

    fn abandon(&mut self) {
        self.choice.record_timeout();
        self.current.abandon();
    }

    fn take_exchange(&mut self) -> RawExchange {
        self.current.take_exchange()
    }
}
