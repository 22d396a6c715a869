//! Resolves a target choice to concrete nodes, deterministically, from the roles that the harness
//! observed. Also validates the node lists in target choices.

use std::collections::BTreeSet;

use super::{FaultContext, RoleQuery};
use crate::ordered::Gather;
use crate::target::{GroupChoice, KeyRoles, ObservedRoles, SkipReason, TargetChoice};
use crate::world::DesiredState;

impl TargetChoice {
    /// Resolves the choice to one node, or to several for a minority or majority. `exclusion`
    /// returns the reason why a node cannot be targeted at present.
    pub(crate) fn resolve(
        &self,
        context: &FaultContext<'_>,
        exclusion: impl Fn(&str) -> Option<&'static str>,
    ) -> Result<Vec<String>, SkipReason> {
        let members =
            || context.nodes.iter().filter(|node| !context.now.removed.contains(*node)).count();
        match (&context.roles.struck, self) {
            (Some(struck), _) => require_all_eligible(&struck.nodes, exclusion),
            (None, TargetChoice::Minority(minority)) => {
                minority.resolve(minority_size(members()), context, exclusion)
            }
            (None, TargetChoice::Majority(majority)) => {
                majority.resolve(majority_size(members()), context, exclusion)
            }
            (None, single) => {
                single.resolve_single(context.roles, exclusion).map(|node| vec![node])
            }
        }
    }

    fn resolve_single(
        &self,
        roles: &ObservedRoles,
        exclusion: impl Fn(&str) -> Option<&'static str>,
    ) -> Result<String, SkipReason> {
        let if_eligible = |node: &String, role: &str| match exclusion(node) {
            None => Ok(node.clone()),
            Some(why) => Err(SkipReason(format!("{role} {node} is {why}"))),
        };
        match self {
            TargetChoice::Node(node) => if_eligible(node, "node"),
            // `resolve` handles minorities and majorities before they get here.
            TargetChoice::Any { order }
            | TargetChoice::Minority(GroupChoice { order, .. })
            | TargetChoice::Majority(GroupChoice { order, .. }) => first_eligible(order, exclusion),
            TargetChoice::Leader => if_eligible(require_leader(roles)?, "leader"),
            TargetChoice::Follower { order } => {
                let leader = require_leader(roles)?;
                let is_leader = |node: &str| (leader == node).then_some("the leader");
                first_eligible(order, |node| exclusion(node).or_else(|| is_leader(node)))
            }
            TargetChoice::Candidate => match &roles.candidate {
                Some(candidate) => if_eligible(candidate, "candidate"),
                None => Err(SkipReason("no node is an election candidate".into())),
            },
            TargetChoice::Newest { order } => match roles.logs.values().max() {
                Some(newest) => {
                    let is_older = |node: &str| {
                        (roles.logs.get(node) != Some(newest))
                            .then_some("not the node with the most recent log")
                    };
                    first_eligible(order, |node| is_older(node).or_else(|| exclusion(node)))
                }
                None => Err(SkipReason("no node reports the length of its log".into())),
            },
            TargetChoice::Source => match &roles.source {
                Some(source) => if_eligible(source, "source"),
                None => Err(SkipReason(
                    "the fault's target is `source` (the node that triggered the fault), but no \
                     node triggered this fault"
                        .into(),
                )),
            },
            TargetChoice::Coordinator { order, .. } => {
                match roles.key.as_ref().ok_or_else(no_key_in_use)?.coordinator.as_ref() {
                    Some(coordinator) => if_eligible(coordinator, "coordinator"),
                    None => first_eligible(order, exclusion),
                }
            }
        }
    }

    /// Returns the roles that the harness must query before the choice can be resolved.
    pub(crate) fn required_roles(&self) -> RoleQuery {
        match self {
            TargetChoice::Leader | TargetChoice::Follower { .. } => RoleQuery::LEADER,
            TargetChoice::Minority(several) | TargetChoice::Majority(several) => {
                several.required_roles()
            }
            TargetChoice::Candidate => RoleQuery { candidate: true, ..RoleQuery::default() },
            TargetChoice::Newest { .. } => RoleQuery { logs: true, ..RoleQuery::default() },
            TargetChoice::Coordinator { key_pick, .. } => RoleQuery::for_key(*key_pick),
            TargetChoice::Source => RoleQuery { source: true, ..RoleQuery::default() },
            TargetChoice::Node(_) | TargetChoice::Any { .. } => RoleQuery::default(),
        }
    }

    /// Returns the selected key and its nodes if the target is a key's coordinator.
    pub(crate) fn key_roles(&self, roles: &ObservedRoles) -> Option<KeyRoles> {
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

    /// Returns "minority" or "majority" for a choice that targets a group of nodes.
    pub(crate) fn group_name(&self) -> Option<&'static str> {
        match self {
            TargetChoice::Minority(_) => Some("minority"),
            TargetChoice::Majority(_) => Some("majority"),
            _ => None,
        }
    }

    /// Returns the order in which nodes are considered, if the choice has one.
    pub(crate) fn order(&self) -> Option<&[String]> {
        match self {
            TargetChoice::Any { order }
            | TargetChoice::Follower { order }
            | TargetChoice::Newest { order }
            | TargetChoice::Minority(GroupChoice { order, .. })
            | TargetChoice::Majority(GroupChoice { order, .. })
            | TargetChoice::Coordinator { order, .. } => Some(order),
            TargetChoice::Node(_)
            | TargetChoice::Leader
            | TargetChoice::Candidate
            | TargetChoice::Source => None,
        }
    }

    /// Returns the node order mutably, so that an omitted order can be generated.
    pub(crate) fn order_mut(&mut self) -> Option<&mut Vec<String>> {
        match self {
            TargetChoice::Any { order }
            | TargetChoice::Follower { order }
            | TargetChoice::Newest { order }
            | TargetChoice::Minority(GroupChoice { order, .. })
            | TargetChoice::Majority(GroupChoice { order, .. })
            | TargetChoice::Coordinator { order, .. } => Some(order),
            TargetChoice::Node(_)
            | TargetChoice::Leader
            | TargetChoice::Candidate
            | TargetChoice::Source => None,
        }
    }

    /// Returns every node that the choice mentions.
    pub(crate) fn node_names(&self) -> &[String] {
        match self {
            TargetChoice::Node(node) => std::slice::from_ref(node),
            _ => self.order().unwrap_or(&[]),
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

impl GroupChoice {
    fn required_roles(&self) -> RoleQuery {
        match self.leader {
            Some(_) => RoleQuery::LEADER,
            None => RoleQuery::default(),
        }
    }

    /// Returns the first `n` eligible members in the order, honouring the `leader` setting.
    fn resolve(
        &self,
        n: usize,
        context: &FaultContext<'_>,
        exclusion: impl Fn(&str) -> Option<&'static str>,
    ) -> Result<Vec<String>, SkipReason> {
        if n == 0 {
            return Err(SkipReason("the cluster is too small to have a minority".into()));
        }
        let (mut nodes, excluded_leader) = match self.leader {
            None => (Vec::new(), None),
            Some(true) => (
                require_all_eligible(
                    std::slice::from_ref(require_leader(context.roles)?),
                    &exclusion,
                )?,
                None,
            ),
            Some(false) => (Vec::new(), Some(require_leader(context.roles)?)),
        };
        let mut first_exclusion = None;
        for node in order_with_joined_nodes(&self.order, context.nodes) {
            let is_out = context.now.removed.contains(&node).then_some("not currently a member");
            let is_leader = || (excluded_leader == Some(&node)).then_some("the leader");
            match is_out.or_else(|| exclusion(&node)).or_else(is_leader) {
                _ if nodes.contains(&node) || nodes.len() == n => {}
                None => nodes.push(node),
                Some(why) => {
                    first_exclusion = first_exclusion.or_else(|| Some(format!(": {node} is {why}")))
                }
            }
        }
        if nodes.len() < n {
            let (n_eligible, why) = (nodes.len(), first_exclusion.unwrap_or_default());
            return Err(SkipReason(format!(
                "the fault needs {n} nodes at once, but only {n_eligible} can be targeted{why}"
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
) -> Result<Vec<String>, SkipReason> {
    match nodes.iter().find_map(|node| Some((node, exclusion(node)?))) {
        Some((node, why)) => Err(SkipReason(format!("node {node} is {why}"))),
        None => Ok(nodes.to_vec()),
    }
}

fn require_leader(roles: &ObservedRoles) -> Result<&String, SkipReason> {
    let no_leader = || SkipReason("no node reports itself as the leader".into());
    roles.leader.as_ref().ok_or_else(no_leader)
}

pub(crate) fn first_eligible(
    order: &[String],
    exclusion: impl Fn(&str) -> Option<&'static str>,
) -> Result<String, SkipReason> {
    let eligible = order.iter().find(|node| exclusion(node).is_none());
    eligible.cloned().ok_or_else(|| {
        let why = order.first().and_then(|node| exclusion(node)).unwrap_or("unknown");
        SkipReason(format!(
            "no node can be targeted: {} is {why}",
            order.first().map_or("nobody", String::as_str)
        ))
    })
}

pub(crate) fn no_key_in_use() -> SkipReason {
    SkipReason(
        "the fault targets the coordinator or replicas of a key, but no key is in use yet".into(),
    )
}

/// Returns an exclusion rule for kills and isolation: the node is already down.
pub(crate) fn exclude_down(state: &DesiredState) -> impl Fn(&str) -> Option<&'static str> {
    |node| state.down.contains(node).then_some("already down")
}

/// Returns an exclusion rule for member removal: a spare node leaves only when the fault that added
/// it is healed.
pub(crate) fn exclude_spare(state: &DesiredState) -> impl Fn(&str) -> Option<&'static str> {
    |node| {
        state
            .joined
            .contains(node)
            .then_some("a spare node, which is removed when the fault that added it is healed")
    }
}

/// Returns an exclusion rule for pauses: the node is already down or paused.
pub(crate) fn exclude_down_or_paused(
    state: &DesiredState,
) -> impl Fn(&str) -> Option<&'static str> {
    |node| {
        exclude_down(state)(node)
            .or_else(|| state.paused.contains(node).then_some("already paused"))
    }
}

/// Checks that a target choice lists at least one node, and no unknown or duplicate nodes. A
/// minority or majority must list every node and be non-empty.
pub(crate) fn check_target_choice(target: &TargetChoice, nodes: &[String]) -> Result<(), String> {
    if target.order().is_some_and(<[String]>::is_empty) {
        return Err("`order` is empty, so no node can be targeted".into());
    }
    check_node_names(target.node_names(), nodes)?;
    let Some(group_name) = target.group_name() else { return Ok(()) };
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
    let distinct: BTreeSet<&String> = names.iter().gather();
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
