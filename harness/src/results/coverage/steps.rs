//! The steps with which a campaign shows what a store hides, and which of them a run has taken.

use std::collections::BTreeSet;

use squall_checker::history::History;
use squall_checker::history::mark::{HarnessEvent, RunPhase, WorkloadParts};
use squall_checker::history::parts::skipped_workloads;
use squall_checker::history::timeline::InjectionRecord;
use squall_nemeses::link_quality::CLIENTS;

use crate::results::fault_family::{LINK_FAULTS, POWER_FAILURES, families_of};

/// A step as a campaign lists it, and how a history shows it.
struct RevealingStep {
    /// The name in stored records.
    id: &'static str,
    name: &'static str,
    is_in: fn(&History) -> bool,
}

const STEPS: [RevealingStep; 8] = [
    RevealingStep { id: "rounds", name: "rounds", is_in: has_rounds },
    RevealingStep {
        id: "all-down",
        name: "a power failure of all nodes",
        is_in: has_full_power_failure,
    },
    RevealingStep {
        id: "failover",
        name: "final reads from a new leader",
        is_in: has_reads_after_failover,
    },
    RevealingStep {
        id: "one-down",
        name: "many writes while one node is down",
        is_in: has_lasting_outage,
    },
    RevealingStep {
        id: "client-links",
        name: "faults on the links of clients",
        is_in: has_client_link_fault,
    },
    RevealingStep { id: "fsync", name: "a failed sync", is_in: |it| has_fault(it, "fsync") },
    RevealingStep { id: "disk-full", name: "a full disk", is_in: |it| has_fault(it, "disk-full") },
    RevealingStep {
        id: "twice",
        name: "a write that is applied twice (registers cannot show it)",
        is_in: can_show_repeated_writes,
    },
];

/// The workloads in which a write that is applied twice changes what is read.
const COUNTING_WORKLOADS: [&str; 4] = ["counter", "list-append", "bank", "queue"];

/// Returns the ids of the steps that `history` shows.
pub(super) fn steps_taken(history: &History) -> BTreeSet<String> {
    STEPS.iter().filter(|step| (step.is_in)(history)).map(|step| step.id.to_owned()).collect()
}

/// Returns the names of the steps whose ids are not among `taken`.
pub(crate) fn steps_not_taken(taken: &BTreeSet<String>) -> Vec<&'static str> {
    STEPS.iter().filter(|step| !taken.contains(step.id)).map(|step| step.name).collect()
}

fn effective_faults(history: &History) -> impl Iterator<Item = &InjectionRecord> {
    history.timeline().injected().filter(|it| it.bit == Some(true))
}

fn has_fault(history: &History, kind: &str) -> bool {
    effective_faults(history).any(|it| it.kind == kind)
}

fn has_rounds(history: &History) -> bool {
    history.has_event(|it| matches!(it, HarnessEvent::Round(_)))
}

fn has_full_power_failure(history: &History) -> bool {
    let n_nodes = history.header.as_ref().map_or(1, |it| it.nodes.len());
    effective_faults(history).any(|it| {
        families_of(&it.kind).contains(&POWER_FAILURES) && it.effect().down.len() >= n_nodes
    })
}

fn has_reads_after_failover(history: &History) -> bool {
    history.has_event(|it| matches!(it, HarnessEvent::Checkpoint(it) if it.purpose == "failover"))
}

/// Returns whether one of several nodes was down for most of the fault phase.
fn has_lasting_outage(history: &History) -> bool {
    let timeline = history.timeline();
    let phase =
        timeline.phase_began_ns(RunPhase::Storm).zip(timeline.phase_began_ns(RunPhase::Recovery));
    let Some((began_ns, ended_ns)) = phase else { return false };
    let n_nodes = history.header.as_ref().map_or(1, |it| it.nodes.len());
    effective_faults(history).any(|it| {
        let period = it.applied_ns.zip(it.heal_asked_ns);
        let lasted_ns = period.map_or(0, |(from_ns, to_ns)| to_ns.saturating_sub(from_ns));
        (1..n_nodes).contains(&it.effect().down.len())
            && 2 * lasted_ns > ended_ns.saturating_sub(began_ns)
    })
}

fn has_client_link_fault(history: &History) -> bool {
    effective_faults(history).any(|it| {
        let is_of_clients =
            it.asked.as_ref().is_some_and(|it| it.as_json().to_string().contains(CLIENTS));
        families_of(&it.kind).contains(&LINK_FAULTS) && is_of_clients
    })
}

fn can_show_repeated_writes(history: &History) -> bool {
    let Some(header) = &history.header else { return false };
    let mut workloads = vec![header.workload.as_str()];
    if let Some(WorkloadParts::Listed(parts)) = &header.parts {
        workloads.extend(parts.iter().filter(|it| !it.unpromised).map(|it| it.workload.as_str()));
    }
    let skipped = skipped_workloads(history);
    workloads.retain(|name| skipped.iter().all(|it| it.workload != *name));
    workloads.iter().any(|name| COUNTING_WORKLOADS.contains(name))
}
