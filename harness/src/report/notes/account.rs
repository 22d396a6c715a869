//! Summarises in one sentence the evidence that a run's verdict rests on.

use squall_checker::check::evidence::{FailoverCount, RunEvidence, WorkloadWriteCoverage};
use squall_checker::history::mark::ObjectKind;

use crate::support::console::formatting::{escape_text, format_count, percent, plural};

/// Returns a summary such as `4 812 acknowledged writes on 126 keys, all keys covered by the final
/// reads; 3 leader changes; 61 % of operations were concurrent`.
pub(in crate::report) fn summarize_run_evidence(evidence: &RunEvidence) -> String {
    let mut facts = vec![describe_writes(&evidence.workloads)];
    let after = evidence.writes_after_last_heal.map(format_count);
    let after = after.map(|count| format!(" and {count} after the last heal")).unwrap_or_default();
    let during = evidence.writes_during_faults;
    facts.extend(during.map(|it| format!("{} during the faults{after}", plural(it, "write"))));
    facts.extend(evidence.leader_changes.map(|changes| {
        plural(changes, "leader change") + &describe_failovers(&evidence.failovers)
    }));
    facts.extend(evidence.leader_faults.as_ref().filter(|it| it.faults > 0).map(|it| {
        let faults = plural(it.faults, "fault");
        format!("a failover followed {} of {faults} on a leader", format_count(it.failovers))
    }));
    if evidence.answered_operations > 0 {
        let share = percent(evidence.overlapping_operations, evidence.answered_operations);
        facts.push(format!("{share} of operations were concurrent"));
    }
    facts.join("; ")
}

/// Returns text such as ` (master: 2, store group a: 1)`, or nothing without roles and groups. Of
/// many groups, it lists those with the most changes.
fn describe_failovers(counts: &[FailoverCount]) -> String {
    const LISTED_MAX: usize = 6;
    let describe = |count: &&FailoverCount| {
        let group = count.group.as_ref().map(|group| format!("group {group}"));
        let names: Vec<String> =
            count.role.iter().chain(&group).map(|it| escape_text(it)).collect();
        format!("{}: {}", names.join(" "), count.leader_changes)
    };
    let mut counts = Vec::from_iter(counts);
    if counts.len() > LISTED_MAX {
        counts.sort_by_key(|it| (it.group.is_some(), std::cmp::Reverse(it.leader_changes)));
    }
    let mut listed: Vec<String> = counts.iter().take(LISTED_MAX).map(describe).collect();
    listed
        .extend((counts.len() > LISTED_MAX).then(|| format!("{} more", counts.len() - LISTED_MAX)));
    if listed.is_empty() { String::new() } else { format!(" ({})", listed.join(", ")) }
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
    let changed = format!("{writes} on {}", plural(sum(|it| it.acknowledged_objects), noun));
    match n_unread {
        _ if n_changed == 0 => writes,
        _ if are_all(ObjectKind::Unreadable) => changed,
        0 if workloads
            .iter()
            .any(|it| it.objects == ObjectKind::Unreadable && it.acknowledged_writes > 0) =>
        {
            format!("{changed}; the final reads covered every object except the locks")
        }
        0 if n_changed == 1 => format!("{changed}, covered by the final reads"),
        0 => format!("{changed}, all {noun}s covered by the final reads"),
        _ => format!("{changed}, {} not covered by the final reads", format_count(n_unread)),
    }
}
