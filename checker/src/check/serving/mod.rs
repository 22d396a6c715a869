//! Reports nodes that are ready after the faults, but have stopped serving clients
//! (docs/verdicts.md).
//!
//! That is a liveness violation only if the store declares that every node serves, and the history
//! proves the outage (`window`). Otherwise the run is vacuous. Both findings have the rule
//! [`Rule::Serving`], by which campaigns recognise them.

mod kinds;
mod requests;
mod window;
mod writes;

use self::kinds::RequestsByKind;
use self::requests::RequestToNode;
use self::window::RecoveryWindow;
use super::ending;
use super::evidence::{final_reads_start_ns, nodes_without_clients, redirecting_nodes};
use super::recovery::describe_last_fault;
use super::roles::nodes_with_clients;
use crate::escape::printable;
use crate::finding::{Rule, RuleFinding, ViolationClass, vacuous_finding};
use crate::history::History;
use crate::history::mark::{HarnessEvent, HistoryHeader, ReplyClass};
use crate::history::mark::{ReadinessWaitReason, RunPhase};
use crate::history::timeline::{InjectionRecord, Timeline};
use crate::note::{Excuse, Note};
use crate::seconds::seconds;

/// Maximum length of a client's error message in the evidence, in characters.
const ERROR_CHARS_MAX: usize = 200;

/// Returns a finding for each node that stopped serving.
pub(super) fn check_nodes_serve(history: &History) -> Vec<RuleFinding> {
    let timeline = history.timeline();
    let Some(run) = ServiceHistory::new(history, timeline) else { return Vec::new() };
    let obliged = (0..run.nodes.len()).filter(|node| run.must_serve(*node));
    let by_kind = RequestsByKind::new(&run);
    let findings = obliged.filter_map(|node| {
        let partial = || by_kind.as_ref()?.check_node(node);
        run.violation(node).or_else(partial).or_else(|| run.suspicion(node))
    });
    run.check_writes_resume().into_iter().chain(findings).collect()
}

/// Returns a note if a node contradicted `every_node_serves` before the faults.
pub(super) fn refusal_note(history: &History, timeline: &Timeline) -> Option<Note> {
    if !history.header.as_ref()?.every_node_serves {
        return None;
    }
    let run = ServiceHistory::new(history, timeline)?;
    let node = run.first_refusing_node()?;
    let observation = format!(
        "the cluster file sets `every_node_serves`, but node {node} refused all requests before \
         the faults"
    );
    Some(Note::excused(observation, Excuse::RefusedBeforeFaults))
}

/// The requests to each node of a complete run whose faults were all healed. Nodes are identified
/// by their index in `nodes`.
struct ServiceHistory<'a> {
    history: &'a History,
    header: &'a HistoryHeader,
    timeline: &'a Timeline,
    /// The nodes of the roles that serve clients.
    nodes: Vec<String>,
    requests: Vec<Vec<RequestToNode>>,
    /// Earlier operations may have tried other nodes than the one that they name.
    attributed_from_ns: u64,
    /// The start of the first fault or, in a run without faults, of the recovery phase.
    faults_ns: u64,
    recovery_ns: u64,
    final_ns: u64,
    /// Set if the store declares that every node serves.
    window: Option<RecoveryWindow>,
}

impl<'a> ServiceHistory<'a> {
    fn new(history: &'a History, timeline: &'a Timeline) -> Option<ServiceHistory<'a>> {
        let header = history.header.as_ref().filter(|_| ending::is_complete(timeline))?;
        let recovery_ns = timeline.phase_began_ns(RunPhase::Recovery)?;
        let is_over = |fault: &InjectionRecord| {
            fault.healed == Some(true) && fault.heal_asked_ns.is_some_and(|ns| ns <= recovery_ns)
        };
        // Other rules report a fault that may still be active.
        if !timeline.injected_under_load().all(is_over) {
            return None;
        }
        let bound_ms = header.recovery_bound_ms;
        let window = match bound_ms {
            Some(bound_ms) if header.every_node_serves => Some(RecoveryWindow {
                start_ns: recovery_ns,
                bound_ns: bound_ms.saturating_mul(1_000_000),
            }),
            _ => None,
        };
        let final_ns = final_reads_start_ns(timeline);
        // A retried operation names only one of the nodes that it tried, so it proves nothing.
        let from_ns = if window.is_some() && header.retries { final_ns } else { 0 };
        let first_fault_ns =
            timeline.injected_under_load().filter_map(InjectionRecord::began_ns).min();
        let nodes = nodes_with_clients(header);
        Some(ServiceHistory {
            history,
            header,
            timeline,
            requests: requests::requests_by_node(history, &nodes, from_ns),
            nodes,
            attributed_from_ns: from_ns,
            faults_ns: first_fault_ns.unwrap_or(recovery_ns),
            recovery_ns,
            final_ns,
            window,
        })
    }

    /// Returns whether the node is an intact member that said that it was ready after the faults,
    /// and kept running. Other rules report a node that is not ready or has crashed.
    fn must_serve(&self, node: usize) -> bool {
        let name = self.nodes[node].as_str();
        let mut exits = self.timeline.exits.iter().filter(|exit| exit.node == name);
        let calm_ns = self.recovery_ns..self.timeline.last_restart_ns().unwrap_or(u64::MAX);
        let has_exited = exits.any(|exit| calm_ns.contains(&exit.time_ns));
        self.ready_ns(node).is_some()
            && !has_exited
            && !self.is_exempt(node)
            && !self.has_no_clients(node)
    }

    /// Returns whether a fault may have damaged or removed the node for good.
    fn is_exempt(&self, node: usize) -> bool {
        self.history.has_event(|event| match event {
            HarnessEvent::NodesThatNeedNotServe(nodes) => nodes.contains(&self.nodes[node]),
            _ => false,
        })
    }

    fn has_no_clients(&self, node: usize) -> bool {
        nodes_without_clients(self.history).any(|name| name == self.nodes[node])
    }

    /// Returns when the node became ready in the recovery phase.
    fn ready_ns(&self, node: usize) -> Option<u64> {
        let mut waits = self.timeline.readiness.iter().filter(|wait| wait.ok);
        let name = &self.nodes[node];
        let wait = waits.find(|it| it.node == *name && it.after == ReadinessWaitReason::Recovery);
        wait.map(|wait| wait.time_ns)
    }

    fn replied_before_faults(&self, node: usize, reply: ReplyClass) -> bool {
        self.requests[node].iter().any(|it| it.reply == reply && it.ended_ns <= self.faults_ns)
    }

    fn did_every_node_serve(&self) -> bool {
        (0..self.requests.len()).all(|node| self.replied_before_faults(node, ReplyClass::Served))
    }

    /// Returns a node that only refused requests before the faults, as a follower may.
    fn first_refusing_node(&self) -> Option<&str> {
        let node = (0..self.requests.len()).find(|node| {
            !self.replied_before_faults(*node, ReplyClass::Served)
                && self.replied_before_faults(*node, ReplyClass::Refused)
        });
        node.map(|node| self.nodes[node].as_str())
    }

    fn requests_to_others(&self, node: usize) -> impl Iterator<Item = &RequestToNode> {
        let others = self.requests.iter().enumerate().filter(move |(other, _)| *other != node);
        others.flat_map(|(_, requests)| requests)
    }

    /// Returns whether the node refused a request after the faults, in a store whose healthy nodes
    /// may do that.
    fn refuses_as_follower(&self, node: usize) -> bool {
        let from_ns = if self.window.is_some() { self.recovery_ns } else { self.final_ns };
        let mut refusals = self.requests[node]
            .iter()
            .filter(|it| it.reply == ReplyClass::Refused && it.began_ns >= from_ns)
            .peekable();
        match self.window {
            _ if refusals.peek().is_none() => false,
            Some(_) => self.first_refusing_node().is_some(),
            None if self.header.replicas_refuse => {
                refusals.any(|it| it.is_follower_refusal) || !self.did_every_node_serve()
            }
            None => !self.did_every_node_serve(),
        }
    }

    /// Returns the finding for a node that provably served nothing for the whole recovery bound.
    fn violation(&self, node: usize) -> Option<RuleFinding> {
        let window = self.window?;
        // The wait for readiness is extended if the node is starved of CPU.
        if self.ready_ns(node)? > window.end_ns()
            || !self.replied_before_faults(node, ReplyClass::Served)
            || self.refuses_as_follower(node)
        {
            return None;
        }
        let n_requests = window
            .prove_outage(&self.requests[node], Some(self.requests_to_others(node).collect()))?;
        let message = self.describe_outage(node, self.recovery_ns);
        let finding = RuleFinding::violation(Rule::Serving, ViolationClass::Liveness, message);
        let name = &self.nodes[node];
        let proof = format!(
            "{name} said that it was ready, but served none of {n_requests} requests in the {} \
             after the last heal, while other nodes served",
            seconds(window.bound_ns)
        );
        let probes = requests::read_probes(self.history).filter(|(probe, _)| probe.node == *name);
        let sent = probes.filter(|(probe, _)| probe.reply != ReplyClass::Unsent);
        let error = sent.filter_map(|(probe, _)| probe.error.clone()).last();
        let error = error.map(|it| format!("last error: {}", printable(&it, ERROR_CHARS_MAX)));
        Some(finding.with_evidence([proof].into_iter().chain(error)))
    }

    /// Returns the finding for a node that once responded and served no final read, if the history
    /// does not prove a violation.
    fn suspicion(&self, node: usize) -> Option<RuleFinding> {
        let since =
            |from_ns: u64| self.requests[node].iter().filter(move |it| it.began_ns >= from_ns);
        let has = |from_ns: u64, reply: ReplyClass| since(from_ns).any(|it| it.reply == reply);
        if since(self.final_ns).next().is_none()
            || has(self.final_ns, ReplyClass::Served)
            || redirecting_nodes(self.history).any(|name| name == self.nodes[node])
            || self.refuses_as_follower(node)
        {
            return None;
        }
        let has_stopped = if has(self.final_ns, ReplyClass::Refused) {
            has(0, ReplyClass::Served) && !has(self.recovery_ns, ReplyClass::Served)
        } else {
            let responses =
                since(0).filter(|it| it.was_served() || it.reply == ReplyClass::Refused);
            let responded_ns = responses.map(|it| it.began_ns).max()?;
            // A client program that waits for the node at its start never sends a final read.
            let blocks_clients = has(responded_ns, ReplyClass::Silent)
                && has(self.final_ns, ReplyClass::Unreachable)
                && self
                    .requests_to_others(node)
                    .any(|it| it.was_served() && it.began_ns >= self.final_ns);
            blocks_clients || has(responded_ns.max(self.recovery_ns), ReplyClass::Silent)
        };
        let message = has_stopped.then(|| self.describe_outage(node, self.final_ns))?;
        Some(vacuous_finding(Rule::Serving, &message, &self.remedy()))
    }

    /// Names the node, the last time up to `until_ns` at which it served, and the last fault on it.
    fn describe_outage(&self, node: usize, until_ns: u64) -> String {
        let name = &self.nodes[node];
        let last_ns = |reply: ReplyClass| {
            let replies = self.requests[node].iter().filter(|it| it.reply == reply);
            replies.filter(|it| it.began_ns <= until_ns).map(|it| it.ended_ns).max()
        };
        let since_ns = last_ns(ReplyClass::Served).or_else(|| last_ns(ReplyClass::Refused));
        let since_ns = since_ns.unwrap_or_default();
        let fault = describe_last_fault(self.timeline, name, since_ns);
        format!("node {name} stopped serving clients after {}; {fault}", seconds(since_ns))
    }

    fn remedy(&self) -> String {
        let is_built_in = self.header.plan.as_ref().is_some_and(|it| it.has_built_in_system());
        if self.window.is_none() && !is_built_in && self.did_every_node_serve() {
            return "every node served before the faults; to make this a violation, add \
                 `every_node_serves = true` to the cluster file"
                .to_owned();
        }
        super::evidence::SLOW_RECOVERY_REMEDY.to_owned()
    }
}
