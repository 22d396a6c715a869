//! Checks that the final reads cover every object and node. A lost write is only detected if its
//! object is read again, and a node's data loss only if that node is queried.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::{EvidenceCheckInputs, RunEvidence, format_name_list};
use crate::check::roles::nodes_with_clients;
use crate::check::vacuity::observes_state;
use crate::history::History;
use crate::history::mark::{HarnessEvent, ObjectKind, REFUSED, RunPhase};
use crate::history::operation::{OpFunction, Operation, Outcome};
use crate::history::timeline::Timeline;
use crate::model::ModelValue;

const AFTER_RESTART: &str = " after the last restart";

/// Returns the nodes that redirected a final read to a node that served it.
pub(in crate::check) fn redirecting_nodes(history: &History) -> impl Iterator<Item = &str> {
    history.events().filter_map(|(_, event)| match event {
        HarnessEvent::RedirectedRead { node, .. } => Some(node.as_str()),
        _ => None,
    })
}

/// Returns the nodes that got no final reads, because they serve no clients.
pub(in crate::check) fn nodes_without_clients(history: &History) -> impl Iterator<Item = &str> {
    let lists = history.events().filter_map(|(_, event)| match event {
        HarnessEvent::NodesWithoutClients(nodes) => Some(nodes),
        _ => None,
    });
    lists.flatten().map(String::as_str)
}

/// How many objects one workload wrote, and how many of them the final reads missed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct WorkloadWriteCoverage {
    /// The name of the workload.
    pub workload: String,
    /// The kind of data that the workload operates on, such as keys or queues.
    pub objects: ObjectKind,
    /// Number of writes that the store acknowledged.
    pub acknowledged_writes: u64,
    /// Number of objects that an acknowledged write changed.
    #[serde(skip)]
    pub acknowledged_objects: u64,
    /// Number of objects that a write changed or may have changed.
    pub changed_objects: u64,
    /// Number of changed objects that need a final read and have none.
    pub unread_objects: u64,
}

/// Returns the time at which the final reads began, or `u64::MAX` if they never did.
pub(in crate::check) fn final_reads_start_ns(timeline: &Timeline) -> u64 {
    timeline.phase_began_ns(RunPhase::Final).unwrap_or(u64::MAX)
}

/// The writes and final reads of one workload, accumulated over the history.
#[derive(Default)]
struct WritesAndFinalReads<'a> {
    attempted_writes: u64,
    acknowledged_writes: u64,
    /// Each changed object, with the index of its first change.
    changed: BTreeMap<&'a str, usize>,
    acknowledged: BTreeSet<&'a str>,
    read: BTreeSet<&'a str>,
}

/// Checks that every changed object has a successful final read. Indeterminate writes count as
/// changes.
pub(super) fn check_final_reads_cover_writes(
    context: &EvidenceCheckInputs<'_>,
    evidence: &mut RunEvidence,
) {
    let final_ns = final_reads_start_ns(context.timeline);
    let restart_ns = context.timeline.last_restart_ns();
    let mut tallies: Vec<WritesAndFinalReads<'_>> =
        context.workloads.entries().iter().map(|_| WritesAndFinalReads::default()).collect();
    for (index, (operation, access)) in
        context.history.operations.iter().zip(&context.accesses).enumerate()
    {
        let workload = context.workloads.workload_index(operation);
        let (tally, kind) = (&mut tallies[workload], context.workloads.entries()[workload].1);
        // A drained queue has nothing left to lose in the last restart.
        let final_ns = restart_ns.filter(|_| kind != ObjectKind::Queues).unwrap_or(final_ns);
        let is_ok = operation.outcome == Outcome::Ok;
        tally.attempted_writes += u64::from(access.is_write());
        tally.acknowledged_writes += u64::from(access.is_write() && is_ok);
        for object in access.changes.iter().filter(|_| operation.outcome != Outcome::Fail) {
            tally.changed.entry(object).or_insert(index);
            if is_ok {
                tally.acknowledged.insert(object);
            }
        }
        if is_ok && operation.invoked_ns >= final_ns {
            tally.read.extend(access.reads.iter().map(|object| &**object));
        }
    }
    let incomplete = incompletely_drained_queues(context.history);
    let any_writes = tallies.iter().any(|tally| tally.acknowledged_writes > 0);
    for ((workload, kind), tally) in context.workloads.entries().iter().zip(tallies) {
        let is_unread = |object: &str| match kind {
            ObjectKind::Keys | ObjectKind::Accounts => !tally.read.contains(object),
            ObjectKind::Queues => !tally.read.contains(object) || incomplete.contains(object),
            ObjectKind::Unreadable => false,
        };
        let unread = tally.changed.iter().filter(|(object, _)| is_unread(object));
        let in_order: BTreeSet<(usize, &str)> = unread.map(|(it, index)| (*index, *it)).collect();
        let unread: Vec<&str> = in_order.into_iter().map(|(_, object)| object).collect();
        if let Some(message) = describe_missing_final_reads(*kind, &unread) {
            let message = message + restart_ns.map_or("", |_| AFTER_RESTART);
            evidence.record_missing_essential_evidence(message, context.slow_recovery_remedy());
        }
        if any_writes && tally.attempted_writes > 0 && tally.acknowledged_writes == 0 {
            let message = format!("no write of the workload {workload} was acknowledged");
            let remedy = format!("to see its errors, run with `--workload {workload}`");
            if context.workloads.is_named(workload) {
                evidence.record_missing_essential_evidence(message, remedy);
            } else {
                let untested = format!("writes of {workload} (none was acknowledged)");
                evidence.record_untested(untested, message, remedy);
            }
        }
        evidence.workloads.push(WorkloadWriteCoverage {
            workload: workload.clone(),
            objects: *kind,
            acknowledged_writes: tally.acknowledged_writes,
            acknowledged_objects: tally.acknowledged.len() as u64,
            changed_objects: tally.changed.len() as u64,
            unread_objects: unread.len() as u64,
        });
    }
}

fn describe_missing_final_reads(kind: ObjectKind, unread_objects: &[&str]) -> Option<String> {
    match kind {
        ObjectKind::Accounts if !unread_objects.is_empty() => Some(
            "the bank accounts were changed, but there was no successful final read of them".into(),
        ),
        ObjectKind::Queues => format_name_list(
            unread_objects,
            "queue",
            "was written to, but its final drain did not complete",
            "were written to, but their final drains did not complete",
        ),
        _ => format_name_list(
            unread_objects,
            "key",
            "was written but has no successful final read",
            "were written but have no successful final read",
        ),
    }
}

/// Returns the queues in which a drain with an unknown outcome may have removed elements unseen.
/// These are the queues with such a drain and with an acknowledged element that no operation
/// returned. That element is not proven lost, even if a later drain finds the queue empty.
fn incompletely_drained_queues(history: &History) -> BTreeSet<&str> {
    let is_unknown_drain =
        |it: &&Operation| it.outcome == Outcome::Unknown && history.function(it) == "drain";
    let drains = history.operations.iter().filter(is_unknown_drain);
    let doubtful: BTreeSet<&str> = drains.filter_map(|drain| history.key(drain)).collect();
    let (mut enqueued, mut dequeued) = (BTreeSet::new(), BTreeSet::new());
    for operation in history.operations.iter().filter(|it| it.outcome == Outcome::Ok) {
        let Some(queue) = history.key(operation).filter(|key| doubtful.contains(key)) else {
            continue;
        };
        let seen = operation.observed().map(|seen| ModelValue::from_id(history, seen));
        let with_queue = |element: ModelValue| (queue, element.name());
        match history.function(operation) {
            "enqueue" => {
                enqueued.extend([with_queue(ModelValue::from_id(history, operation.argument))])
            }
            "drain" => {
                dequeued
                    .extend(seen.and_then(|it| it.items()).into_iter().flatten().map(with_queue));
            }
            _ => dequeued.extend(seen.map(with_queue)),
        }
    }
    enqueued.difference(&dequeued).map(|(queue, _)| *queue).collect()
}

/// Checks that every live node that serves clients responded to a final read.
pub(super) fn check_final_reads_cover_nodes(
    context: &EvidenceCheckInputs<'_>,
    evidence: &mut RunEvidence,
) {
    let EvidenceCheckInputs { header, history, timeline, .. } = *context;
    let final_ns = final_reads_start_ns(timeline);
    let restart_ns = timeline.last_restart_ns();

    let is_answer = |operation: &&Operation| match operation.outcome {
        _ if operation.invoked_ns < restart_ns.unwrap_or(final_ns) => false,
        Outcome::Ok => operation.f == OpFunction::Read || observes_state(history, operation),
        _ => header.replicas_refuse && history.error_kind(operation) == Some(REFUSED),
    };
    let answers = history.operations.iter().filter(is_answer);
    let mut excused: BTreeSet<&str> = answers.filter_map(|it| history.node(it)).collect();
    excused.extend(nodes_down_at(timeline, final_ns));
    excused.extend(nodes_without_clients(history));
    excused.extend(redirecting_nodes(history));
    let nodes = nodes_with_clients(header);
    let nodes = nodes.iter().map(String::as_str);
    let silent: Vec<&str> = nodes.filter(|node| !excused.contains(node)).collect();
    let is_unwritten = evidence.workloads.iter().all(|workload| workload.changed_objects == 0);
    let was_asked = history.operations.iter().any(|operation| operation.invoked_ns >= final_ns);
    if !silent.is_empty() && is_unwritten && !was_asked {
        return evidence.record_missing_essential_evidence(
            "nothing was written, so there were no final reads".to_owned(),
            "if the workload only reads, lower `--reads`; otherwise look at the errors of its writes",
        );
    }
    let one = "is running but served no final read";
    if let Some(message) =
        format_name_list(&silent, "node", one, "are running but served no final read")
    {
        let remedy = format!(
            "if only the leader serves requests, add `leader` to the cluster file; otherwise \
             {}",
            context.slow_recovery_remedy()
        );
        let message = message + restart_ns.map_or("", |_| AFTER_RESTART);
        evidence.record_missing_essential_evidence(message, remedy);
    }
}

/// Returns the nodes that had exited by `time_ns` and had not become ready again.
fn nodes_down_at(timeline: &Timeline, time_ns: u64) -> BTreeSet<&str> {
    let ended: BTreeMap<&str, u64> = timeline
        .exits
        .iter()
        .filter(|exit| exit.time_ns <= time_ns)
        .map(|exit| (exit.node.as_str(), exit.time_ns))
        .collect();
    let back_since = |node: &str, ended_ns: u64| {
        timeline.readiness.iter().any(|ready| {
            ready.ok && ready.node == node && (ended_ns..=time_ns).contains(&ready.time_ns)
        })
    };
    ended
        .into_iter()
        .filter(|(node, ended_ns)| !back_since(node, *ended_ns))
        .map(|(node, _)| node)
        .collect()
}
