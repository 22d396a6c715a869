//! Reports a node that serves again after the faults, but not every kind of request that was
//! served earlier.

use std::collections::BTreeMap;
use std::fmt;

use super::ServiceHistory;
use super::requests::{RequestToNode, from_operation, write_probes};
use super::window::RecoveryWindow;
use crate::check::evidence::WorkloadTable;
use crate::check::recovery::describe_last_fault;
use crate::finding::{Rule, RuleFinding, ViolationClass, ViolationKind};
use crate::history::mark::{ObjectKind, ReplyClass};
use crate::history::operation::{OpFunction, Outcome};
use crate::history::values::ValueId;
use crate::seconds::seconds;

/// Fewer unserved requests raise no suspicion.
const SUSPECT_REQUESTS_MIN: usize = 3;

/// Requests that a healthy node treats alike.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum RecordedRequestKind<'a> {
    /// All writes of the clients and the probes. Only an acknowledged one counts as served.
    AnyWrite,
    Function {
        workload: usize,
        name: &'a str,
        is_write: bool,
    },
}

impl RecordedRequestKind<'_> {
    fn is_write(&self) -> bool {
        match self {
            RecordedRequestKind::AnyWrite => true,
            RecordedRequestKind::Function { is_write, .. } => *is_write,
        }
    }
}

impl fmt::Display for RecordedRequestKind<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RecordedRequestKind::AnyWrite => f.write_str("writes"),
            RecordedRequestKind::Function { name, .. } => write!(f, "`{name}` requests"),
        }
    }
}

/// The requests of each kind, with one list for each node.
pub(super) struct RequestsByKind<'a> {
    run: &'a ServiceHistory<'a>,
    window: RecoveryWindow,
    by_kind: BTreeMap<RecordedRequestKind<'a>, Vec<Vec<RequestToNode>>>,
}

impl<'a> RequestsByKind<'a> {
    /// Returns `None` unless the store declares that every node serves.
    pub(super) fn new(run: &'a ServiceHistory<'a>) -> Option<RequestsByKind<'a>> {
        let mut all = RequestsByKind { run, window: run.window?, by_kind: BTreeMap::new() };
        let history = run.history;
        let workloads = WorkloadTable::from_history(history);
        for operation in &history.operations {
            let Some(node) = history.node(operation) else { continue };
            if !(run.attributed_from_ns..run.final_ns).contains(&operation.invoked_ns) {
                continue;
            }
            let request = from_operation(history, operation);
            let is_write = workloads.object_access(operation).is_write();
            if is_write && (operation.outcome == Outcome::Ok || !request.was_served()) {
                all.add(RecordedRequestKind::AnyWrite, node, request);
            }
            let workload = workloads.workload_index(operation);
            // A lock that is never released keeps a correct store from granting it.
            if workloads.entries()[workload].1 == ObjectKind::Unreadable {
                continue;
            }
            let is_delete = operation.f == OpFunction::Write && operation.argument == ValueId::NULL;
            let name = if is_delete { "delete" } else { history.function(operation) };
            all.add(RecordedRequestKind::Function { workload, name, is_write }, node, request);
        }
        for (probe, ended_ns) in write_probes(history) {
            if probe.began_ns < run.final_ns {
                all.add(
                    RecordedRequestKind::AnyWrite,
                    &probe.node,
                    RequestToNode::probe(probe, ended_ns),
                );
            }
        }
        let is_served_everywhere = all.is_write_served_everywhere();
        all.by_kind.retain(|kind, by_node| {
            (is_served_everywhere || !kind.is_write())
                && by_node.iter().all(|requests| !refuses_when_healthy(requests, run.faults_ns))
        });
        Some(all)
    }

    fn add(&mut self, kind: RecordedRequestKind<'a>, node: &str, request: RequestToNode) {
        let nodes = &self.run.nodes;
        if let Some(index) = nodes.iter().position(|name| name == node) {
            let by_node = self.by_kind.entry(kind).or_insert_with(|| vec![Vec::new(); nodes.len()]);
            by_node[index].push(request);
        }
    }

    /// Returns whether every node that served before the faults also acknowledged a write. A node
    /// that was never asked to may be a replica, and any node may become one.
    fn is_write_served_everywhere(&self) -> bool {
        let Some(by_node) = self.by_kind.get(&RecordedRequestKind::AnyWrite) else { return false };
        by_node.iter().enumerate().all(|(node, requests)| {
            served_by(requests, self.run.faults_ns)
                || !self.run.replied_before_faults(node, ReplyClass::Served)
        })
    }

    /// Returns the gravest finding about a kind of request that `node` no longer serves.
    pub(super) fn check_node(&self, node: usize) -> Option<RuleFinding> {
        let serves_others = |it: &RequestToNode| it.was_served() && self.is_in_recovery(it);
        if self.run.ready_ns(node)? > self.window.end_ns()
            || !self.run.requests[node].iter().any(serves_others)
        {
            return None;
        }
        let mut kinds = Vec::from_iter(&self.by_kind);
        kinds.retain(|(_, by_node)| by_node.iter().any(|it| served_by(it, self.window.start_ns)));
        // Another rule reports a store that accepts no writes at all.
        if !self.has_written_again() {
            kinds.retain(|(kind, _)| !kind.is_write());
        }
        let proved = kinds.iter().find_map(|(kind, by_node)| self.violation(kind, by_node, node));
        proved.or_else(|| {
            kinds.iter().find_map(|(kind, by_node)| self.suspicion(kind, by_node, node))
        })
    }

    /// Returns whether the healthy cluster served a kind, and `node` has done so at some time. A
    /// node may otherwise lack it by design.
    fn is_known_to_serve(&self, by_node: &[Vec<RequestToNode>], node: usize) -> bool {
        served_by(&by_node[node], self.window.start_ns)
            && by_node.iter().any(|it| served_by(it, self.run.faults_ns))
    }

    fn is_in_recovery(&self, request: &RequestToNode) -> bool {
        (self.window.start_ns..self.run.final_ns).contains(&request.began_ns)
    }

    fn has_written_again(&self) -> bool {
        let mut writes =
            self.by_kind.get(&RecordedRequestKind::AnyWrite).into_iter().flatten().flatten();
        writes.any(|it| it.was_served() && self.is_in_recovery(it))
            || !self.by_kind.contains_key(&RecordedRequestKind::AnyWrite)
    }

    fn violation(
        &self,
        kind: &RecordedRequestKind<'_>,
        by_node: &[Vec<RequestToNode>],
        node: usize,
    ) -> Option<RuleFinding> {
        if !self.is_known_to_serve(by_node, node) {
            return None;
        }
        let others = by_node.iter().enumerate().filter(|(other, _)| *other != node);
        let others = others.flat_map(|(_, requests)| requests).collect();
        let n_requests = self.window.prove_outage(&by_node[node], Some(others))?;
        let proof = format!(
            "{} served other requests, but none of {n_requests} {kind} in the {} after the last \
             heal, while other nodes served them",
            self.run.nodes[node],
            seconds(self.window.bound_ns)
        );
        let message = self.describe_outage(kind, &by_node[node], node);
        let finding = RuleFinding::violation(Rule::Serving, ViolationClass::Liveness, message);
        Some(
            finding
                .with_kind(ViolationKind::new(Some(&kind.to_string()), None))
                .with_evidence([proof]),
        )
    }

    /// Returns a finding if the node failed such requests for half of the recovery bound.
    fn suspicion(
        &self,
        kind: &RecordedRequestKind<'_>,
        by_node: &[Vec<RequestToNode>],
        node: usize,
    ) -> Option<RuleFinding> {
        let mut late = Vec::from_iter(by_node[node].iter().filter(|it| self.is_in_recovery(it)));
        if late.iter().any(|it| it.was_served()) {
            return None;
        }
        late.retain(|it| it.was_in_vain());
        let mut all = by_node.iter().flatten();
        if !all.any(|it| it.was_served() && self.is_in_recovery(it)) {
            // The requests may all wait for keys that a lost client has locked.
            late.retain(|it| it.reply == ReplyClass::Refused);
        }
        let last_ns = late.iter().map(|it| it.began_ns).max()?;
        let waited_ns = last_ns - self.window.start_ns;
        if late.len() < SUSPECT_REQUESTS_MIN || waited_ns < self.window.bound_ns / 2 {
            return None;
        }
        let message = self.describe_outage(kind, &by_node[node], node);
        let obstacle = if self.is_known_to_serve(by_node, node) {
            "was not asked throughout the recovery bound while other nodes served them"
        } else {
            "the records do not show that it serves them when it is healthy"
        };
        let doubt = format!(
            "it failed all {} of them in the {} after the last heal, but {obstacle}",
            late.len(),
            seconds(waited_ns)
        );
        let advice = "look for the cause in the node's log; if a healthy node may do this, set \
             `every_node_serves = false`";
        Some(
            RuleFinding::unknown(Rule::Serving, message).with_evidence([doubt]).with_advice(advice),
        )
    }

    fn describe_outage(
        &self,
        kind: &RecordedRequestKind<'_>,
        requests: &[RequestToNode],
        node: usize,
    ) -> String {
        let name = &self.run.nodes[node];
        let served = requests.iter().filter(|it| it.was_served());
        let served_ns = served.map(|it| it.ended_ns).filter(|ns| *ns <= self.window.start_ns);
        let Some(since_ns) = served_ns.max() else {
            return format!("node {name} served no {kind} after the faults");
        };
        let fault = describe_last_fault(self.run.timeline, name, since_ns);
        format!("node {name} stopped serving {kind} after {}; {fault}", seconds(since_ns))
    }
}

fn served_by(requests: &[RequestToNode], time_ns: u64) -> bool {
    requests.iter().any(|it| it.was_served() && it.ended_ns <= time_ns)
}

/// Returns whether a node refused one of its `requests` before the faults, other than while it was
/// starting to serve.
fn refuses_when_healthy(requests: &[RequestToNode], faults_ns: u64) -> bool {
    let mut early = requests.iter().filter(|it| it.ended_ns <= faults_ns);
    let served_ns = early.clone().filter(|it| it.was_served()).map(|it| it.ended_ns).min();
    early.any(|it| it.reply == ReplyClass::Refused && Some(it.began_ns) > served_ns)
}
