//! Finds when one node took over the leadership from another.

use std::collections::BTreeMap;

use serde::Serialize;
use squall_checker::check::evidence::leader_claims;
use squall_checker::history::History;
use squall_checker::history::mark::RecordedRole;
use squall_checker::seconds::seconds;

use crate::support::console::formatting::escape_text;

/// One leader change, as Squall's polling saw it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct LeaderTakeover {
    pub(super) from: String,
    pub(super) to: String,
    pub(super) time_ns: u64,
    /// When the former leader was first seen not to lead, or else `time_ns`.
    #[serde(skip)]
    pub(super) vacant_ns: u64,
    /// Whether the store has other leaders too, in other roles or groups.
    #[serde(skip)]
    pub(super) is_of_group: bool,
}

impl LeaderTakeover {
    pub(super) fn describe(&self) -> String {
        let (to, from) = (escape_text(&self.to), escape_text(&self.from));
        format!("{to} took over as leader from {from} by {}", seconds(self.time_ns))
    }
}

/// Returns the leader changes of all roles and groups, in order. A node that leads when it first
/// answers has taken over nothing, and neither has a former leader that repeats its old claim.
pub(super) fn find_takeovers(history: &History) -> Vec<LeaderTakeover> {
    let roles = history.header.as_ref().map(RecordedRole::from_header).unwrap_or_default();
    // For each leadership, its holder and since when that has not claimed it.
    let mut leaders: BTreeMap<_, (&str, Option<u64>)> = BTreeMap::new();
    let (mut last_claims, mut takeovers) = (BTreeMap::new(), Vec::new());
    for (time_ns, claim) in leader_claims(history) {
        let leadership = (roles.iter().position(|role| role.contains(claim.node)), claim.group);
        let before = last_claims.insert((leadership, claim.node), claim.leads);
        let held = leaders.get(&leadership).copied();
        match held {
            Some((leader, _)) if leader == claim.node => {
                leaders.insert(leadership, (leader, (!claim.leads).then_some(time_ns)));
            }
            _ if !claim.leads || before == Some(true) => {}
            _ => {
                leaders.insert(leadership, (claim.node, None));
                let is_change = before.is_some() || claim.group.is_some();
                takeovers.extend(held.filter(|_| is_change).map(|(from, vacant_ns)| {
                    LeaderTakeover {
                        from: from.to_owned(),
                        to: claim.node.to_owned(),
                        time_ns,
                        vacant_ns: vacant_ns.unwrap_or(time_ns),
                        is_of_group: leaders.len() > 1,
                    }
                }));
            }
        }
    }
    takeovers
}
