//! Says what a valid run did not test. A verdict covers only what happened in the run.

use squall_checker::check::evidence::RunEvidence;
use squall_checker::check::recorded_steps;
use squall_checker::history::History;
use squall_checker::history::mark::HarnessEvent;
use squall_checker::history::operation::{OpFunction, Operation, Outcome};
use squall_checker::history::values::ValueId;
use squall_checker::note::Note;
use squall_checker::verdict::Verdict;

use crate::report::Report;
use crate::report::rerun::cluster_file_settings;
use crate::report::stats::FaultStats;
use crate::results::fault_family::{
    CLOCK_FAULTS, DISK_FAULTS, LINK_FAULTS, NODE_CRASHES, PARTITIONS, PAUSES, POWER_FAILURES,
    families_of, had_concurrent_kills,
};
use crate::stores::SystemSettings as _;
use crate::stores::cluster_file::{
    CONCURRENT_KILLS, ClusterFileSettings, REMOVED_NODES, StoreGuarantee,
};

/// A workload with fewer acknowledged writes has hardly been tested.
const WRITES_MIN: u64 = 20;

/// Up to this many, the checker tries every subset against the final balances of a bank.
const UNKNOWN_TRANSFERS_MAX: usize = 14;

/// The most nodes that the line names.
const NODES_MAX: usize = 5;

/// Lists what the run with this `evidence` and these `faults` did not test.
pub(in crate::report) fn find_untested(
    history: &History,
    evidence: &RunEvidence,
    faults: &[FaultStats],
) -> Vec<String> {
    if recorded_steps(history).next().is_some() {
        return vec!["anything but these steps".into()];
    }
    let n_nodes = history.header.as_ref().map_or(0, |it| it.nodes.len());
    let lacks =
        |family: &str| !faults.iter().any(|it| it.bit && families_of(&it.kind).contains(&family));
    let file = history.header.as_ref().and_then(cluster_file_settings);
    let mut roles = file.as_ref().map(|it| it.roles()).unwrap_or_default();
    let n_roles = roles.len().max(1);
    let crashes =
        faults.iter().filter(|it| it.bit && families_of(&it.kind).contains(&NODE_CRASHES));
    let killed = Vec::from_iter(
        crashes.flat_map(|it| &it.resolved).flat_map(|receipt| receipt.effect().targets),
    );
    roles.retain(|it| {
        !killed.is_empty()
            && n_roles > 1
            && it.nodes.iter().all(|node| !killed.contains(&&**node))
            && it.nodes.iter().any(|node| !evidence.spared_nodes.contains(node))
    });
    let mut exempt = file.as_ref().map(|it| it.cluster.services()).unwrap_or_default();
    exempt.retain(|it| it.is_auxiliary() && !it.table.once && !it.is_workload);
    let claimed = file.as_ref().map(|it| it.cluster.survives.clone()).unwrap_or_default();
    let other_workloads = file.as_ref().map(|it| workloads_left_out(it, evidence));
    let is_single_server = n_nodes == 1
        && file.as_ref().is_some_and(|it| {
            it.cluster.protocol().is_some() && !it.cluster.describes_existing_cluster()
        });
    let supports = |kind: &str| {
        file.as_ref().is_none_or(|it| {
            !it.cluster.describes_existing_cluster() && !it.cluster.is_disclaimed(kind)
        })
    };
    let has_link_faults = n_nodes > 1 && supports("delay");
    let can_change_members =
        supports("membership") && file.as_ref().is_some_and(|it| it.cluster.members.is_some());
    let has_removed = !["membership", "shrink"].into_iter().all(lacks);
    let has_changed = has_removed || !["grow", "replace"].into_iter().all(lacks);
    let (is_file, promises_level) =
        (file.is_some(), file.is_some_and(|it| it.cluster.promises.isolation().is_some()));
    let succeeded = |is_wanted: &dyn Fn(&Operation) -> bool| {
        history.operations.iter().any(|it| it.outcome == Outcome::Ok && is_wanted(it))
    };
    let has_registers = is_file && succeeded(&|it| it.f == OpFunction::Write);
    let common = [
        (PARTITIONS, n_nodes > 1 && lacks(PARTITIONS)),
        ("replication", is_single_server),
        ("kills", lacks(NODE_CRASHES)),
        (
            "failover (no `leader` to watch)",
            is_file && n_nodes > n_roles && evidence.leader_changes.is_none(),
        ),
        (PAUSES, lacks(PAUSES)),
        (POWER_FAILURES, lacks(POWER_FAILURES)),
        (CLOCK_FAULTS, lacks(CLOCK_FAULTS)),
        (LINK_FAULTS, has_link_faults && lacks(LINK_FAULTS)),
        ("membership changes", can_change_members && !has_changed),
        ("compare-and-set", has_registers && !succeeded(&|it| it.f == OpFunction::Cas)),
        (
            "deletes",
            has_registers
                && !succeeded(&|it| it.f == OpFunction::Write && it.argument == ValueId::NULL),
        ),
        (
            "transactions",
            promises_level
                && !succeeded(&|it| ["txn", "transfer", "sql"].contains(&history.function(it))),
        ),
        ("listings (all failed)", have_all_listings_failed(history)),
    ];
    let mut all = Vec::from_iter(common.into_iter().filter(|it| it.1).map(|it| it.0.to_owned()));
    // A fault that the machine lacks is named unless its family is.
    for kind in history.header.iter().flat_map(|it| it.left_out.keys()) {
        if !all.iter().any(|named| families_of(kind).contains(&named.as_str())) {
            all.push(format!("{kind} (unavailable; see `squall doctor`)"));
        }
    }
    for kind in &claimed {
        let has_run = match kind.as_str() {
            CONCURRENT_KILLS => had_concurrent_kills(history.timeline(), n_nodes),
            REMOVED_NODES => has_removed,
            "disk" => !lacks(DISK_FAULTS),
            kind => faults.iter().any(|it| it.bit && it.kind == kind),
        };
        let is_named = history.header.as_ref().is_some_and(|it| it.left_out.contains_key(kind))
            || all.iter().any(|named| families_of(kind).contains(&named.as_str()));
        if !has_run && !is_named {
            all.push(format!("{kind} (in `survives`)"));
        }
    }
    all.extend(roles.iter().map(|it| format!("kills of {}", it.name)));
    all.extend(other_workloads.into_iter().flatten());
    all.extend(describe_hidden_transfers(history));
    all.extend(evidence.gaps.iter().filter_map(|it| it.untested.clone()));
    all.extend(match &evidence.spared_nodes[..] {
        [] => None,
        nodes if nodes.len() > NODES_MAX => {
            Some(format!("faults on {} of {n_nodes} nodes", nodes.len()))
        }
        nodes => Some(format!("faults on {}", nodes.join(" and "))),
    });
    all.extend(exempt.iter().map(|it| format!("faults on {} (no role)", it.name)));
    let idle =
        evidence.workloads.iter().filter(|it| (1..WRITES_MIN).contains(&it.acknowledged_writes));
    all.extend(idle.map(|it| {
        format!("writes of {} (only {} acknowledged)", it.workload, it.acknowledged_writes)
    }));
    all
}

/// Lists the promised workloads that did not run, if the store gets only one at a time.
fn workloads_left_out(file: &ClusterFileSettings, evidence: &RunEvidence) -> Vec<String> {
    if !file.cluster.describes_existing_cluster() || file.cluster.protocol().is_some() {
        return Vec::new();
    }
    let StoreGuarantee::Each(promises) = &file.cluster.promises else { return Vec::new() };
    let mut names = file.spec().declared_workloads.unwrap_or_default();
    names.retain(|name| promises.contains_key(*name));
    names.retain(|name| evidence.workloads.iter().all(|it| it.workload != *name));
    names.iter().map(|name| format!("{name} (use `--workload {name}`)")).collect()
}

/// Balances do not show which transfers applied, so enough unknown ones can make up for lost ones.
fn describe_hidden_transfers(history: &History) -> Option<String> {
    let unknown = history.operations.iter().filter(|it| it.outcome == Outcome::Unknown);
    let n = unknown.filter(|it| history.function(it) == "transfer").count();
    (n > UNKNOWN_TRANSFERS_MAX)
        .then(|| format!("lost transfers ({n} with unknown outcomes can hide them)"))
}

fn have_all_listings_failed(history: &History) -> bool {
    let first_reads = history.events().filter_map(|(_, event)| match event {
        HarnessEvent::Listing { reads } => Some(reads.first().copied()),
        _ => None,
    });
    let first_reads = std::collections::BTreeSet::from_iter(first_reads);
    let is_served = |it: &Operation| {
        it.outcome == Outcome::Ok && first_reads.contains(&Some((it.process, it.invoked_ns)))
    };
    !first_reads.is_empty() && !history.operations.iter().any(is_served)
}

impl Report {
    /// Returns what the run did not test, if it is a valid run.
    pub(in crate::report) fn untested(&self) -> Option<&[String]> {
        self.evidence.untested.as_deref().filter(|_| self.judgement.verdict == Verdict::Valid)
    }

    /// Returns the line that follows the verdict of a valid run.
    pub(in crate::report) fn describe_scope(&self) -> Option<String> {
        self.untested().map(|untested| match untested {
            [] => {
                "tested: kills, pauses, power failures and clock faults, with faults on every node"
                    .to_owned()
            }
            _ => format!("not tested: {}", untested.join(", ")),
        })
    }

    /// Returns the notes that the line about the scope does not replace.
    pub(in crate::report) fn notes_beyond_scope(&self) -> impl Iterator<Item = &Note> {
        let has_scope = self.untested().is_some();
        let is_replaced = move |note: &Note| match note {
            Note::Gap(gap) => has_scope && gap.untested.is_some(),
            _ => false,
        };
        self.judgement.notes.iter().filter(move |note| !is_replaced(note))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_unknown_transfers_leave_lost_ones_untested() {
        let line = |n| {
            format!(
                "{{\"time\":{n},\"type\":\"invoke\",\"process\":{n},\"f\":\"transfer\",\"value\":1}}\n"
            )
        };
        for (n, expected) in [(14, false), (15, true)] {
            let history = History::read(String::from_iter((0..n).map(line)).as_bytes()).unwrap();
            assert_eq!(describe_hidden_transfers(&history).is_some(), expected);
        }
    }

    #[test]
    fn listings_are_untested_only_if_none_was_served() {
        for (outcome, expected) in [("ok", false), ("fail", true)] {
            let text = format!(
                r#"{{"time":5,"type":"invoke","process":3,"f":"read","key":"a"}}
{{"time":6,"type":"{outcome}","process":3,"f":"read","key":"a","value":null}}
{{"time":7,"type":"info","process":"harness","f":"listing","value":{{"reads":[[3,5]]}}}}"#
            );
            assert_eq!(
                have_all_listings_failed(&History::read(text.as_bytes()).unwrap()),
                expected
            );
        }
    }
}
