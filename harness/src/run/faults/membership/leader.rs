//! Finds the leader that membership requests go to. Under faults, several nodes may claim to lead,
//! each with its own list of the members.

use std::collections::BTreeSet;
use std::sync::Arc;

use squall_nemeses::DesiredState;
use tokio::task::JoinSet;

use super::MembershipInjector;
use crate::stores::{Member, MembershipView};

/// What a node that claims to lead has reported.
pub(super) struct LeaderReport {
    pub(super) leader: Member,
    pub(super) view: MembershipView,
    /// Whether the node is cut off from a majority, or another leader contradicts it.
    pub(super) is_doubtful: bool,
}

impl LeaderReport {
    pub(super) fn members(&self) -> BTreeSet<String> {
        self.view.voters.iter().chain(&self.view.learners).cloned().collect()
    }
}

impl MembershipInjector {
    /// Returns the self-declared leader with the highest term, preferring one that reaches its peers.
    pub(super) async fn find_current_leader(&self) -> Option<LeaderReport> {
        let paused = self.active_faults.lock().await.desired().paused;
        let mut queries = JoinSet::new();
        for node in self.cluster.nodes().iter().cloned() {
            let cluster = Arc::clone(&self.cluster);
            let is_removed = cluster.with_state(&node.id, |it| it.is_removed());
            if cluster.is_running(&node.id) && !paused.contains(&node.id) && !is_removed {
                queries.spawn(async move {
                    let view = cluster.system().membership().standing(&node).await.ok()??;
                    view.leads.then(|| (node, resolve_member_names(view, cluster.nodes())))
                });
            }
        }
        let claims = queries.join_all().await.into_iter().flatten();
        let faults = self.active_faults.lock().await.desired();
        let mut reports = Vec::from_iter(claims.map(|(leader, view)| {
            let is_doubtful = self.is_cut_off(&leader.id, &faults);
            LeaderReport { leader, view, is_doubtful }
        }));
        // A leader that has been removed may never notice.
        let is_staying = |it: &LeaderReport| !faults.removed.contains(&it.leader.id);
        let rank = |it: &LeaderReport| (it.view.term, !it.is_doubtful, is_staying(it));
        reports.sort_by_key(rank);
        let mut best = reports.pop()?;
        best.is_doubtful |=
            reports.iter().any(|it| rank(it) == rank(&best) && it.members() != best.members());
        Some(best)
    }

    /// Counts the nodes whose removal is not final, because an isolated leader may list only itself.
    fn is_cut_off(&self, node: &String, faults: &DesiredState) -> bool {
        let mut members = self.cluster.member_names();
        members.extend(faults.joined.iter().cloned());
        members.retain(|other| !self.cluster.with_state(other, |it| it.is_outside_cluster()));
        let is_cut = |other: &&String| {
            faults.cuts.iter().any(|(from, to)| [[from, to], [to, from]].contains(&[node, *other]))
        };
        2 * members.iter().filter(is_cut).count() >= members.len()
    }
}

/// Replaces the member addresses in `status` with node names.
fn resolve_member_names(status: MembershipView, nodes: &[Member]) -> MembershipView {
    let name = |voter: String| {
        let found = nodes.iter().find(|node| node.address.to_string() == voter);
        found.map_or(voter, |node| node.id.clone())
    };
    MembershipView {
        voters: status.voters.into_iter().map(name).collect(),
        learners: status.learners.into_iter().map(name).collect(),
        ..status
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_resolved_to_node_names() {
        let node = |id: &str, last| Member { id: id.into(), address: [10, 77, 0, last].into() };
        let status = MembershipView {
            leads: true,
            term: 1,
            voters: vec!["n1".into(), "10.77.0.4".into()],
            learners: vec!["10.77.0.5".into()],
            changing: false,
        };
        let named = resolve_member_names(status, &[node("n1", 1), node("n4", 4), node("n5", 5)]);
        assert_eq!(
            (named.voters, named.learners),
            (vec!["n1".into(), "n4".into()], vec!["n5".to_owned()])
        );
    }
}
