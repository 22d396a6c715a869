//! Reads from a history the roles of its nodes, and the role, program or group at which each fault
//! was aimed (checker/docs/history.md).

use std::collections::BTreeMap;

use serde::Deserialize;

use super::timeline::Timeline;
use crate::check::fault_effect::FaultEffect;
use crate::history::History;
use crate::history::mark::{FaultScope, HistoryHeader};

/// Header field that lists the [`RecordedRole`]s of a cluster that has roles.
pub const ROLES_FIELD: &str = "roles";

/// The `f` of the harness event that records a [`FaultScope`].
pub const FAULT_SCOPE: &str = "fault-scope";

/// A set of nodes that run the same programs.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct RecordedRole {
    /// Name of the role; empty in a cluster without roles.
    pub name: String,
    /// Names of the role's nodes.
    pub nodes: Vec<String>,
    /// Whether the nodes serve clients.
    pub clients: bool,
    /// Whether the nodes report a leader, or one for each group.
    #[serde(default)]
    pub has_leader: bool,
    /// The declared failover time in milliseconds.
    pub takes_over_ms: Option<u64>,
}

impl RecordedRole {
    /// Returns the roles in `header`. A cluster without roles has one, with an empty name.
    pub fn from_header(header: &HistoryHeader) -> Vec<RecordedRole> {
        let listed = header.extra.get(ROLES_FIELD).and_then(|it| Vec::deserialize(it).ok());
        listed.filter(|roles| !roles.is_empty()).unwrap_or_else(|| {
            let (name, nodes) = (String::new(), header.nodes.clone());
            vec![RecordedRole { name, nodes, clients: true, has_leader: true, takes_over_ms: None }]
        })
    }

    /// Returns whether `node` has this role. In a cluster without roles, spare nodes have it too.
    pub fn contains(&self, node: &str) -> bool {
        self.name.is_empty() || self.nodes.iter().any(|own| own == node)
    }
}

/// Builds a timeline for reports, in which the receipt of each fault has its `scope`. A fault that
/// was not aimed at a role gets the role that all its targets have.
pub fn timeline_with_scopes(history: &History) -> Timeline {
    let mut timeline = Timeline::from_history(history);
    let roles = history.header.as_ref().map(RecordedRole::from_header).unwrap_or_default();
    let events = history.harness_events(FAULT_SCOPE).map(|event| &event.value);
    let by_id: BTreeMap<_, _> = events.map(|value| (value["id"].as_u64(), value)).collect();
    for injection in &mut timeline.injections {
        let Some(receipt) = injection.resolved.as_mut().filter(|it| it.is_object()) else {
            continue;
        };
        let recorded = by_id.get(&Some(injection.id));
        let mut scope =
            recorded.and_then(|it| FaultScope::deserialize(*it).ok()).unwrap_or_default();
        let effect = FaultEffect::from_receipt(Some(receipt));
        let mut hit =
            roles.iter().filter(|it| it.nodes.iter().any(|node| effect.is_aimed_at(node)));
        if let (None, Some(role), None) = (&scope.role, hit.next(), hit.next()) {
            scope.role = Some(role.name.clone());
        }
        scope.role.take_if(|name| name.is_empty());
        scope.group.take_if(|name| name.is_empty());
        if scope != FaultScope::default() {
            receipt["scope"] = serde_json::to_value(scope).unwrap_or_default();
        }
    }
    timeline
}

/// Returns the node of `process`, which is a node (`n1`) or one of its programs (`n1/etcd`).
pub fn node_of(process: &str) -> &str {
    process.split_once('/').map_or(process, |(node, _)| node)
}

/// Returns the nodes of all roles that serve clients.
pub fn nodes_with_clients(header: &HistoryHeader) -> Vec<String> {
    let roles = RecordedRole::from_header(header);
    let is_exempt = |node: &str| roles.iter().any(|role| !role.clients && role.contains(node));
    header.nodes.iter().filter(|node| !is_exempt(node)).cloned().collect()
}
