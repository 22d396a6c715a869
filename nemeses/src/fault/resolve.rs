//! Resolves a target choice to concrete nodes, deterministically, from the roles that the harness
//! observed. Also validates the node lists in target choices.

use std::collections::BTreeSet;

use super::{FaultContext, NodeRoleQuery};
use crate::ordered::CollectByInsertion;
use crate::target::{
    FaultSkipReason, KeyPlacement, ObservedRoles, TargetChoice, TargetNodeSelection,
};
use crate::world::DesiredState;

impl TargetChoice {
    /// Returns the names of the nodes to target: one node, or several for a minority or majority.
    /// `why_ineligible` returns a reason, such as "already down", for each node that must not be
    /// chosen.
    pub(crate) fn resolve(
        &self,
        context: &FaultContext<'_>,
        why_ineligible: impl Fn(&str) -> Option<&'static str>,
    ) -> Result<Vec<String>, FaultSkipReason> {
        let members =
            || context.nodes.iter().filter(|node| !context.now.removed.contains(*node)).count();
        match (&context.roles.struck, self) {
            (Some(struck), _) => require_all_eligible(&struck.nodes, why_ineligible),
            (None, TargetChoice::Minority(minority)) => {
                minority.resolve(minority_size(members()), context, why_ineligible)
            }
            (None, TargetChoice::Majority(majority)) => {
                majority.resolve(majority_size(members()), context, why_ineligible)
            }
            (None, single) => {
                single.resolve_to_one_node(context.roles, why_ineligible).map(|node| vec![node])
            }
        }
    }

    fn resolve_to_one_node(
        &self,
        roles: &ObservedRoles,
        why_ineligible: impl Fn(&str) -> Option<&'static str>,
    ) -> Result<String, FaultSkipReason> {
        let if_eligible = |node: &String, role: &str| match why_ineligible(node) {
            None => Ok(node.clone()),
            Some(why) => Err(FaultSkipReason(format!("{role} {node} is {why}"))),
        };
        match self {
            TargetChoice::Node(node) => if_eligible(node, "node"),
            // `resolve` handles minorities and majorities before they get here.
            TargetChoice::Any { order }
            | TargetChoice::Minority(TargetNodeSelection { order, .. })
            | TargetChoice::Majority(TargetNodeSelection { order, .. }) => {
                first_targetable_node(order, why_ineligible)
            }
            TargetChoice::Leader => if_eligible(require_leader(roles)?, "leader"),
            TargetChoice::Follower { order } => {
                let leader = require_leader(roles)?;
                let is_leader = |node: &str| (leader == node).then_some("the leader");
                first_targetable_node(order, |node| {
                    why_ineligible(node).or_else(|| is_leader(node))
                })
            }
            TargetChoice::Candidate => match &roles.candidate {
                Some(candidate) => if_eligible(candidate, "candidate"),
                None => Err(FaultSkipReason("no node is an election candidate".into())),
            },
            TargetChoice::Newest { order } => match roles.logs.values().max() {
                Some(newest) => {
                    let is_older = |node: &str| {
                        (roles.logs.get(node) != Some(newest))
                            .then_some("not the node with the most recent log")
                    };
                    first_targetable_node(order, |node| {
                        is_older(node).or_else(|| why_ineligible(node))
                    })
                }
                None => Err(FaultSkipReason("no node reports the length of its log".into())),
            },
            TargetChoice::Source => match &roles.source {
                Some(source) => if_eligible(source, "source"),
                None => Err(FaultSkipReason(
                    "the fault's target is `source` (the node that triggered the fault), but no \
                     node triggered this fault"
                        .into(),
                )),
            },
            TargetChoice::Coordinator { order, .. } => {
                match roles.key.as_ref().ok_or_else(skip_for_no_active_key)?.coordinator.as_ref() {
                    Some(coordinator) => if_eligible(coordinator, "coordinator"),
                    None => first_targetable_node(order, why_ineligible),
                }
            }
        }
    }

    /// Returns what the harness must find out about the cluster, such as who the leader is, before
    /// it can pick the target nodes.
    pub(crate) fn required_roles(&self) -> NodeRoleQuery {
        match self {
            TargetChoice::Leader | TargetChoice::Follower { .. } => NodeRoleQuery::LEADER,
            TargetChoice::Minority(several) | TargetChoice::Majority(several) => {
                several.required_roles()
            }
            TargetChoice::Candidate => {
                NodeRoleQuery { candidate: true, ..NodeRoleQuery::default() }
            }
            TargetChoice::Newest { .. } => NodeRoleQuery { logs: true, ..NodeRoleQuery::default() },
            TargetChoice::Coordinator { key_pick, .. } => NodeRoleQuery::for_key(*key_pick),
            TargetChoice::Source => NodeRoleQuery { source: true, ..NodeRoleQuery::default() },
            TargetChoice::Node(_) | TargetChoice::Any { .. } => NodeRoleQuery::default(),
        }
    }

    /// For a fault that targets the coordinator of a key, returns that key and the nodes
    /// responsible for it. Otherwise returns `None`.
    pub(crate) fn targeted_key_placement(&self, roles: &ObservedRoles) -> Option<KeyPlacement> {
        self.required_roles().key_pick.and_then(|_| roles.key.clone())
    }

    /// Returns the number of nodes targeted at once in a cluster of `n_members`.
    #[must_use]
    pub fn n_targets(&self, n_members: usize) -> usize {
        match self {
            TargetChoice::Minority(_) => minority_size(n_members),
            TargetChoice::Majority(_) => majority_size(n_members),
            _ => 1,
        }
    }

    /// Returns "minority" or "majority" if the fault targets that share of the cluster, and `None`
    /// if it targets one node.
    pub(crate) fn minority_or_majority_label(&self) -> Option<&'static str> {
        match self {
            TargetChoice::Minority(_) => Some("minority"),
            TargetChoice::Majority(_) => Some("majority"),
            _ => None,
        }
    }

    /// Returns the candidate nodes in order of preference; `None` for a choice that has no such
    /// list, such as the leader.
    pub(crate) fn preference_order(&self) -> Option<&[String]> {
        match self {
            TargetChoice::Any { order }
            | TargetChoice::Follower { order }
            | TargetChoice::Newest { order }
            | TargetChoice::Minority(TargetNodeSelection { order, .. })
            | TargetChoice::Majority(TargetNodeSelection { order, .. })
            | TargetChoice::Coordinator { order, .. } => Some(order),
            TargetChoice::Node(_)
            | TargetChoice::Leader
            | TargetChoice::Candidate
            | TargetChoice::Source => None,
        }
    }

    /// Returns the list of candidate nodes, most preferred first. It is mutable so that the caller
    /// can fill it in if the user omitted it.
    pub(crate) fn preference_order_mut(&mut self) -> Option<&mut Vec<String>> {
        match self {
            TargetChoice::Any { order }
            | TargetChoice::Follower { order }
            | TargetChoice::Newest { order }
            | TargetChoice::Minority(TargetNodeSelection { order, .. })
            | TargetChoice::Majority(TargetNodeSelection { order, .. })
            | TargetChoice::Coordinator { order, .. } => Some(order),
            TargetChoice::Node(_)
            | TargetChoice::Leader
            | TargetChoice::Candidate
            | TargetChoice::Source => None,
        }
    }

    /// Returns the node names listed in this target: either one fixed node, or the candidates in
    /// order of preference.
    pub(crate) fn node_names(&self) -> &[String] {
        match self {
            TargetChoice::Node(node) => std::slice::from_ref(node),
            _ => self.preference_order().unwrap_or(&[]),
        }
    }
}

/// Returns the largest number of members that can fail and leave a majority.
fn minority_size(n_members: usize) -> usize {
    n_members.saturating_sub(majority_size(n_members))
}

fn majority_size(n_members: usize) -> usize {
    n_members / 2 + 1
}

impl TargetNodeSelection {
    fn required_roles(&self) -> NodeRoleQuery {
        match self.leader {
            Some(_) => NodeRoleQuery::LEADER,
            None => NodeRoleQuery::default(),
        }
    }

    /// Picks the `n_nodes` most preferred nodes that can be targeted. The leader is always included
    /// if `self.leader` is `Some(true)`, and never if it is `Some(false)`.
    fn resolve(
        &self,
        n_nodes: usize,
        context: &FaultContext<'_>,
        why_ineligible: impl Fn(&str) -> Option<&'static str>,
    ) -> Result<Vec<String>, FaultSkipReason> {
        if n_nodes == 0 {
            return Err(FaultSkipReason("the cluster is too small to have a minority".into()));
        }
        let (mut nodes, excluded_leader) = match self.leader {
            None => (Vec::new(), None),
            Some(true) => (
                require_all_eligible(
                    std::slice::from_ref(require_leader(context.roles)?),
                    &why_ineligible,
                )?,
                None,
            ),
            Some(false) => (Vec::new(), Some(require_leader(context.roles)?)),
        };
        let mut first_exclusion = None;
        for node in order_with_joined_nodes(&self.order, context.nodes) {
            let is_out = context.now.removed.contains(&node).then_some("not currently a member");
            let is_leader = || (excluded_leader == Some(&node)).then_some("the leader");
            match is_out.or_else(|| why_ineligible(&node)).or_else(is_leader) {
                _ if nodes.contains(&node) || nodes.len() == n_nodes => {}
                None => nodes.push(node),
                Some(why) => {
                    first_exclusion = first_exclusion.or_else(|| Some(format!(": {node} is {why}")))
                }
            }
        }
        if nodes.len() < n_nodes {
            let (n_eligible, why) = (nodes.len(), first_exclusion.unwrap_or_default());
            return Err(FaultSkipReason(format!(
                "the fault needs {n_nodes} nodes at once, but only {n_eligible} can be targeted{why}"
            )));
        }
        Ok(nodes)
    }
}

/// Returns `order`, followed by the nodes that joined after it was generated.
pub(crate) fn order_with_joined_nodes(order: &[String], nodes: &[String]) -> Vec<String> {
    let joined = nodes.iter().filter(|node| !order.contains(node));
    order.iter().chain(joined).cloned().collect()
}

/// Returns `nodes` if every one of them can be targeted.
fn require_all_eligible(
    nodes: &[String],
    exclusion: impl Fn(&str) -> Option<&'static str>,
) -> Result<Vec<String>, FaultSkipReason> {
    match nodes.iter().find_map(|node| Some((node, exclusion(node)?))) {
        Some((node, why)) => Err(FaultSkipReason(format!("node {node} is {why}"))),
        None => Ok(nodes.to_vec()),
    }
}

fn require_leader(roles: &ObservedRoles) -> Result<&String, FaultSkipReason> {
    let no_leader = || FaultSkipReason("no node reports itself as the leader".into());
    roles.leader.as_ref().ok_or_else(no_leader)
}

pub(crate) fn first_targetable_node(
    candidates: &[String],
    why_ineligible: impl Fn(&str) -> Option<&'static str>,
) -> Result<String, FaultSkipReason> {
    let eligible = candidates.iter().find(|node| why_ineligible(node).is_none());
    eligible.cloned().ok_or_else(|| {
        let why = candidates.first().and_then(|node| why_ineligible(node)).unwrap_or("unknown");
        FaultSkipReason(format!(
            "no node can be targeted: {} is {why}",
            candidates.first().map_or("nobody", String::as_str)
        ))
    })
}

pub(crate) fn skip_for_no_active_key() -> FaultSkipReason {
    FaultSkipReason(
        "the fault targets the coordinator or replicas of a key, but no key is in use yet".into(),
    )
}

/// Returns a filter that rules out nodes which are already down as targets of a kill or isolation.
/// It returns the reason for such a node, and otherwise `None`.
pub(crate) fn exclude_down(state: &DesiredState) -> impl Fn(&str) -> Option<&'static str> {
    |node| state.down.contains(node).then_some("already down")
}

/// Returns a filter that stops a fault from removing a spare node which another fault added. Such a
/// node leaves only when that other fault is healed.
pub(crate) fn exclude_temporary_members(
    state: &DesiredState,
) -> impl Fn(&str) -> Option<&'static str> {
    |node| {
        state
            .joined
            .contains(node)
            .then_some("a spare node, which is removed when the fault that added it is healed")
    }
}

/// Returns a filter that rules out nodes which are already down or paused. It returns the reason
/// for such a node, and otherwise `None`.
pub(crate) fn exclude_down_or_paused(
    state: &DesiredState,
) -> impl Fn(&str) -> Option<&'static str> {
    |node| {
        exclude_down(state)(node)
            .or_else(|| state.paused.contains(node).then_some("already paused"))
    }
}

/// Checks that `target` lists at least one node, and no unknown or duplicate ones. For a minority
/// or majority, its preference order must list every node, and the group must not be empty.
pub(crate) fn check_target_choice(target: &TargetChoice, nodes: &[String]) -> Result<(), String> {
    if target.preference_order().is_some_and(<[String]>::is_empty) {
        return Err("`order` is empty, so no node can be targeted".into());
    }
    check_node_names(target.node_names(), nodes)?;
    let Some(group_name) = target.minority_or_majority_label() else { return Ok(()) };
    if target.n_targets(nodes.len()) == 0 {
        return Err(format!(
            "a cluster of {} nodes is too small for the target `{group_name}`, which needs at least 3",
            nodes.len()
        ));
    }
    check_order_complete(target.node_names(), nodes)
}

/// Checks that `names` contains no unknown or duplicate nodes.
pub(crate) fn check_node_names(names: &[String], nodes: &[String]) -> Result<(), String> {
    if let Some(unknown) = names.iter().find(|name| !nodes.contains(name)) {
        return Err(format!("unknown node `{unknown}`; the nodes are {}", nodes.join(", ")));
    }
    let distinct: BTreeSet<&String> = names.iter().collect_btree();
    if distinct.len() != names.len() {
        return Err(format!("the list {} contains the same node twice", names.join(", ")));
    }
    Ok(())
}

/// Checks that `order` lists every node, assuming that its names are valid and distinct.
pub(crate) fn check_order_complete(order: &[String], nodes: &[String]) -> Result<(), String> {
    match order.len() == nodes.len() {
        true => Ok(()),
        false => Err(format!(
            "`order` must list every node, but it lists {} of {} nodes",
            order.len(),
            nodes.len()
        )),
    }
}
