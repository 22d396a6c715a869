//! Extracts from a history how each node replied to client operations and to service probes.

use crate::history::History;
use crate::history::mark::{HarnessEvent, REFUSED, ReplyClass, ServiceProbe};
use crate::history::operation::{Operation, Outcome};

/// A client operation or a service probe, reduced to its times and the node's reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RequestToNode {
    pub(super) began_ns: u64,
    /// Equals `began_ns` if the outcome is unknown.
    pub(super) ended_ns: u64,
    pub(super) reply: ReplyClass,
    /// Whether the error has the kind with which a follower refuses requests.
    pub(super) is_follower_refusal: bool,
}

impl RequestToNode {
    pub(super) fn probe(probe: &ServiceProbe, ended_ns: u64) -> RequestToNode {
        let ServiceProbe { began_ns, reply, .. } = *probe;
        RequestToNode { began_ns, ended_ns, reply, is_follower_refusal: false }
    }

    pub(super) fn was_served(&self) -> bool {
        self.reply == ReplyClass::Served
    }

    /// Returns whether the request certainly reached the node's address and was not served.
    pub(super) fn was_in_vain(&self) -> bool {
        matches!(self.reply, ReplyClass::Refused | ReplyClass::Silent)
    }
}

/// Returns the requests to each of `nodes`. Operations invoked before `operations_from_ns` are left
/// out.
pub(super) fn requests_by_node(
    history: &History,
    nodes: &[String],
    operations_from_ns: u64,
) -> Vec<Vec<RequestToNode>> {
    let mut requests = vec![Vec::new(); nodes.len()];
    let mut add = |node: &str, request| {
        if let Some(index) = nodes.iter().position(|name| name == node) {
            requests[index].push(request);
        }
    };
    for operation in history.operations.iter().filter(|it| it.invoked_ns >= operations_from_ns) {
        if let Some(node) = history.node(operation) {
            add(node, from_operation(history, operation));
        }
    }
    // A probe that no node ever serves may be a request that the store does not support.
    if read_probes(history).any(|(probe, _)| probe.reply == ReplyClass::Served) {
        for (probe, ended_ns) in read_probes(history) {
            add(&probe.node, RequestToNode::probe(probe, ended_ns));
        }
    }
    requests
}

/// Returns the probes that read, with their completion times, in history order.
pub(super) fn read_probes(history: &History) -> impl Iterator<Item = (&ServiceProbe, u64)> {
    history.events().filter_map(|(time_ns, event)| match event {
        HarnessEvent::ServiceProbe(probe) => Some((probe, time_ns)),
        _ => None,
    })
}

/// Returns the probes that write, with their completion times, in history order.
pub(super) fn write_probes(history: &History) -> impl Iterator<Item = (&ServiceProbe, u64)> {
    history.events().filter_map(|(time_ns, event)| match event {
        HarnessEvent::WriteProbe(probe) => Some((probe, time_ns)),
        _ => None,
    })
}

pub(super) fn from_operation(history: &History, operation: &Operation) -> RequestToNode {
    let kind = history.error_kind(operation);
    let reply = match operation.outcome {
        Outcome::Ok => ReplyClass::Served,
        _ => kind.map_or(ReplyClass::Unsent, ReplyClass::from_error_kind),
    };
    RequestToNode {
        began_ns: operation.invoked_ns,
        ended_ns: operation.returned_ns().unwrap_or(operation.invoked_ns),
        reply,
        is_follower_refusal: kind == Some(REFUSED),
    }
}
