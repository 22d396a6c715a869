//! Summarises in one sentence the evidence that a run's verdict rests on.

use squall_checker::check::evidence::{ObjectKind, RunEvidence, WorkloadWriteCoverage};

use super::formatting::{format_count, percent, plural};

/// Returns a summary such as `4 812 acknowledged writes on 126 keys, all keys covered by the final
/// reads; 3 leader changes; 61 % of operations were concurrent`.
pub(super) fn summarize_run_evidence(evidence: &RunEvidence) -> String {
    let mut facts = vec![describe_writes(&evidence.workloads)];
    facts.extend(
        evidence
            .writes_after_last_heal
            .map(|it| format!("{} after the last heal", plural(it, "write"))),
    );
    facts.extend(evidence.leader_changes.map(|changes| plural(changes, "leader change")));
    if evidence.answered_operations > 0 {
        let share = percent(evidence.overlapping_operations, evidence.answered_operations);
        facts.push(format!("{share} of operations were concurrent"));
    }
    facts.join("; ")
}

fn describe_writes(workloads: &[WorkloadWriteCoverage]) -> String {
    let sum = |figure: fn(&WorkloadWriteCoverage) -> u64| workloads.iter().map(figure).sum::<u64>();
    let are_all = |kind: ObjectKind| workloads.iter().all(|workload| workload.objects == kind);
    let noun =
        [(ObjectKind::Keys, "key"), (ObjectKind::Queues, "queue"), (ObjectKind::Accounts, "bank")]
            .into_iter()
            .find_map(|(kind, noun)| are_all(kind).then_some(noun))
            .unwrap_or("object");
    let (n_changed, n_unread) = (sum(|it| it.changed_objects), sum(|it| it.unread_objects));
    let writes = plural(sum(|it| it.acknowledged_writes), "acknowledged write");
    let changed = format!("{writes} on {}", plural(n_changed, noun));
    match n_unread {
        _ if n_changed == 0 => writes,
        _ if are_all(ObjectKind::Unreadable) => changed,
        0 if workloads.iter().any(|workload| workload.objects == ObjectKind::Unreadable) => {
            format!("{changed}; the final reads covered every object except the locks")
        }
        0 if n_changed == 1 => format!("{changed}, covered by the final reads"),
        0 => format!("{changed}, all {noun}s covered by the final reads"),
        _ => format!("{changed}, {} not covered by the final reads", format_count(n_unread)),
    }
}
