//! Reads from a history the roles of its nodes, and the role, program or group at which each fault
//! was aimed (checker/docs/history.md).

use std::collections::BTreeMap;

use crate::history::History;
use crate::history::mark::{FaultScope, HarnessEvent, HistoryHeader, RecordedRole};
use crate::history::timeline::Timeline;

/// Builds a timeline for reports, in which the receipt of each fault has its `scope`. A fault that
/// was not aimed at a role gets the role that all its targets have.
pub fn timeline_with_scopes(history: &History) -> Timeline {
    let mut timeline = history.timeline().clone();
    let roles = history.header.as_ref().map(RecordedRole::from_header).unwrap_or_default();
    let by_id = BTreeMap::from_iter(history.events().filter_map(|(_, event)| match event {
        HarnessEvent::FaultScope { id, scope } => Some((*id, scope)),
        _ => None,
    }));
    for injection in &mut timeline.injections {
        let Some(receipt) = &mut injection.resolved else { continue };
        let mut scope = by_id.get(&injection.id).copied().cloned().unwrap_or_default();
        let effect = receipt.effect();
        let mut hit =
            roles.iter().filter(|it| it.nodes.iter().any(|node| effect.is_aimed_at(node)));
        if let (None, Some(role), None) = (&scope.role, hit.next(), hit.next()) {
            scope.role = Some(role.name.clone());
        }
        scope.role.take_if(|name| name.is_empty());
        scope.group.take_if(|name| name.is_empty());
        if scope != FaultScope::default() {
            receipt.set_scope(&scope);
        }
    }
    timeline
}

/// Returns the nodes of all roles that serve clients.
pub fn nodes_with_clients(header: &HistoryHeader) -> Vec<String> {
    let roles = RecordedRole::from_header(header);
    let is_exempt = |node: &str| roles.iter().any(|role| !role.clients && role.contains(node));
    header.nodes.iter().filter(|node| !is_exempt(node)).cloned().collect()
}
