//! Describes the roles of a run's nodes, and the role, program or group that a fault hit.

use std::collections::BTreeSet;

use squall_checker::check::evidence::leader_claims;
use squall_checker::check::roles::timeline_with_scopes;
use squall_checker::history::History;
use squall_checker::history::mark::{FaultScope, HistoryHeader, RecordedRole};
use squall_checker::history::timeline::Timeline;

/// Builds a timeline whose faults have their scopes. A fault that was not aimed at a group gets the
/// groups that its targets led when it began.
pub(in crate::report) fn report_timeline(history: &History) -> Timeline {
    const LISTED_MAX: usize = 3;
    let (mut timeline, claims) = (timeline_with_scopes(history), leader_claims(history));
    for fault in &mut timeline.injections {
        let began_ns = fault.began_ns().unwrap_or_default();
        let Some(receipt) = &mut fault.resolved else { continue };
        let targets = receipt.effect().targets;
        let mut led = BTreeSet::new();
        for (_, claim) in claims.iter().take_while(|(time_ns, _)| *time_ns <= began_ns) {
            match claim.group.filter(|_| targets.contains(&claim.node)) {
                Some(group) if claim.leads => led.insert((group, claim.node)),
                Some(group) => led.remove(&(group, claim.node)),
                None => continue,
            };
        }
        let mut groups: Vec<&str> = led.iter().take(LISTED_MAX).map(|it| it.0).collect();
        groups.extend((led.len() > LISTED_MAX).then_some("…"));
        let mut scope = receipt.scope();
        if scope.group.is_none() && !groups.is_empty() {
            scope.group = Some(groups.join(", "));
            receipt.set_scope(&scope);
        }
    }
    timeline
}

/// Returns the roles in `header`; empty if the cluster has none.
pub(in crate::report) fn named_roles(header: Option<&HistoryHeader>) -> Vec<RecordedRole> {
    let roles = header.into_iter().flat_map(RecordedRole::from_header);
    roles.filter(|role| !role.name.is_empty()).collect()
}

/// Returns text such as `master n1–n3; filer n4 (serves clients)`, or `None` without roles.
pub(in crate::report) fn describe_roles(header: Option<&HistoryHeader>) -> Option<String> {
    let describe = |role: &RecordedRole| {
        let nodes = match &role.nodes[..] {
            [first, _, .., last] => format!("{first}–{last}"),
            few => few.join(", "),
        };
        format!("{} {nodes}{}", role.name, if role.clients { " (serves clients)" } else { "" })
    };
    let roles: Vec<String> = named_roles(header).iter().map(describe).collect();
    (!roles.is_empty()).then(|| roles.join("; "))
}

/// Returns a node's name after its role, if it has one: `master n1`.
pub(crate) fn node_with_role(header: Option<&HistoryHeader>, node: &str) -> String {
    let role = named_roles(header).into_iter().find(|role| role.contains(node));
    role.map_or_else(|| node.to_owned(), |role| format!("{} {node}", role.name))
}

/// Adds a fault's scope to the description of its `targets`: `db n1/etcd, group 3`.
pub(in crate::report) fn targets_with_scope(targets: &str, scope: &FaultScope) -> String {
    let targets = match &scope.program {
        Some(program) if !targets.contains('/') => {
            format!("{}/{program}", targets.replace(", ", &format!("/{program}, ")))
        }
        _ => targets.to_owned(),
    };
    let group = scope.group.as_ref().map(|group| format!(", group {group}")).unwrap_or_default();
    match &scope.role {
        Some(role) if scope.cut_from.is_empty() => format!("{role} {targets}{group}"),
        Some(role) => format!("{role} {targets}{group} from {}", scope.cut_from.join(", ")),
        None => format!("{targets}{group}"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use squall_checker::history::mark::Receipt;

    use super::*;

    #[test]
    fn a_target_names_its_role_program_and_group() {
        for (scope, expected) in [
            (json!(null), "n1, n2"),
            (json!({"role": "db", "program": "etcd"}), "db n1/etcd, n2/etcd"),
            (json!({"group": "7"}), "n1, n2, group 7"),
            (json!({"role": "filer", "cut_from": ["master"]}), "filer n1, n2 from master"),
        ] {
            let scope = Receipt::from(json!({ "scope": scope })).scope();
            assert_eq!(targets_with_scope("n1, n2", &scope), expected);
        }
    }
}
