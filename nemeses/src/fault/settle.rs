//! Resolves a target choice to concrete nodes, deterministically, from the roles that the harness
//! observed. Also validates the node lists in target choices.

use std::collections::BTreeSet;

use super::{Asks, Scene};
use crate::ordered::Gather;
use crate::target::{KeyRoles, Roles, Several, Skipped, TargetChoice};
use crate::world::State;

impl TargetChoice {
    /// Resolves the choice to one node, or to several for a minority or majority. `exclusion`
    /// returns the reason why a node cannot be targeted at present.
    pub(crate) fn settle(
        &self,
        scene: &Scene<'_>,
        unfit: impl Fn(&str) -> Option<&'static str>,
    ) -> Result<Vec<String>, Skipped> {
        let members =
            || scene.nodes.iter().filter(|node| !scene.now.removed.contains(*node)).count();
        match (&scene.roles.struck, self) {
            (Some(struck), _) => again(&struck.nodes, unfit),
            (None, TargetChoice::Minority(some)) => {
                some.settle(minority_of(members()), scene, unfit)
            }
            (None, TargetChoice::Majority(most)) => {
                most.settle(majority_of(members()), scene, unfit)
            }
            (None, one) => one.settle_one(scene.roles, unfit).map(|node| vec![node]),
        }
    }

    fn settle_one(
        &self,
        roles: &Roles,
        unfit: impl Fn(&str) -> Option<&'static str>,
    ) -> Result<String, Skipped> {
        let fit = |node: &String, called: &str| match unfit(node) {
            None => Ok(node.clone()),
            Some(why) => Err(Skipped(format!("{called} {node} is {why}"))),
        };
        match self {
            TargetChoice::Node(node) => fit(node, "node"),
            // `resolve` handles minorities and majorities before they get here.
            TargetChoice::Any { order }
            | TargetChoice::Minority(Several { order, .. })
            | TargetChoice::Majority(Several { order, .. }) => first_fit(order, unfit),
            TargetChoice::Leader => fit(leader(roles)?, "leader"),
            TargetChoice::Follower { order } => {
                let leader = leader(roles)?;
                let is_leader = |node: &str| (leader == node).then_some("the leader");
                first_fit(order, |node| unfit(node).or_else(|| is_leader(node)))
            }
            TargetChoice::Candidate => match &roles.candidate {
                Some(candidate) => fit(candidate, "candidate"),
                None => Err(Skipped("no node is an election candidate".into())),
            },
            TargetChoice::Newest { order } => match roles.logs.values().max() {
                Some(newest) => {
                    let is_older = |node: &str| {
                        (roles.logs.get(node) != Some(newest))
                            .then_some("not the node with the most recent log")
                    };
                    first_fit(order, |node| is_older(node).or_else(|| unfit(node)))
                }
                None => Err(Skipped("no node reports the length of its log".into())),
            },
            TargetChoice::Source => match &roles.source {
                Some(source) => fit(source, "source"),
                None => Err(Skipped(
                    "the fault's target is `source` (the node that triggered the fault), but no \
                     node triggered this fault"
                        .into(),
                )),
            },
            TargetChoice::Coordinator { order, .. } => {
                match roles.key.as_ref().ok_or_else(no_key)?.coordinator.as_ref() {
                    Some(coordinator) => fit(coordinator, "coordinator"),
                    None => first_fit(order, unfit),
                }
            }
        }
    }

    /// Returns the roles that the harness must query before the choice can be resolved.
    pub(crate) fn asks(&self) -> Asks {
        match self {
            TargetChoice::Leader | TargetChoice::Follower { .. } => Asks::LEADER,
            TargetChoice::Minority(several) | TargetChoice::Majority(several) => several.asks(),
            TargetChoice::Candidate => Asks { candidate: true, ..Asks::default() },
            TargetChoice::Newest { .. } => Asks { logs: true, ..Asks::default() },
            TargetChoice::Coordinator { key_pick, .. } => Asks::servers_of(*key_pick),
            TargetChoice::Source => Asks { source: true, ..Asks::default() },
            TargetChoice::Node(_) | TargetChoice::Any { .. } => Asks::default(),
        }
    }

    /// Returns the selected key and its nodes if the target is a key's coordinator.
    pub(crate) fn key(&self, roles: &Roles) -> Option<KeyRoles> {
        self.asks().key_pick.and_then(|_| roles.key.clone())
    }

    /// Returns the number of nodes targeted at once in a cluster of `n_members`.
    #[must_use]
    pub fn n_hit(&self, n_members: usize) -> usize {
        match self {
            TargetChoice::Minority(_) => minority_of(n_members),
            TargetChoice::Majority(_) => majority_of(n_members),
            _ => 1,
        }
    }

    /// Returns "minority" or "majority" for a choice that targets a group of nodes.
    pub(crate) fn several(&self) -> Option<&'static str> {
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
            | TargetChoice::Minority(Several { order, .. })
            | TargetChoice::Majority(Several { order, .. })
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
            | TargetChoice::Minority(Several { order, .. })
            | TargetChoice::Majority(Several { order, .. })
            | TargetChoice::Coordinator { order, .. } => Some(order),
            TargetChoice::Node(_)
            | TargetChoice::Leader
            | TargetChoice::Candidate
            | TargetChoice::Source => None,
        }
    }

    /// Returns every node that the choice mentions.
    pub(crate) fn names(&self) -> &[String] {
        match self {
            TargetChoice::Node(node) => std::slice::from_ref(node),
            _ => self.order().unwrap_or(&[]),
        }
    }
}

/// Returns the largest number of members that can fail and leave a majority.
fn minority_of(n_members: usize) -> usize {
    n_members.saturating_sub(majority_of(n_members))
}

fn majority_of(n_members: usize) -> usize {
    n_members / 2 + 1
}

impl Several {
    fn asks(&self) -> Asks {
        match self.leader {
            Some(_) => Asks::LEADER,
            None => Asks::default(),
        }
    }

    /// Returns the first `n` eligible members in the order, honouring the `leader` setting.
    fn settle(
        &self,
        n: usize,
        scene: &Scene<'_>,
        unfit: impl Fn(&str) -> Option<&'static str>,
    ) -> Result<Vec<String>, Skipped> {
        if n == 0 {
            return Err(Skipped("the cluster is too small to have a minority".into()));
        }
        let (mut nodes, without) = match self.leader {
            None => (Vec::new(), None),
            Some(true) => (again(std::slice::from_ref(leader(scene.roles)?), &unfit)?, None),
            Some(false) => (Vec::new(), Some(leader(scene.roles)?)),
        };
        let mut passed_over = None;
        for node in with_newcomers(&self.order, scene.nodes) {
            let is_out = scene.now.removed.contains(&node).then_some("not currently a member");
            let is_leader = || (without == Some(&node)).then_some("the leader");
            match is_out.or_else(|| unfit(&node)).or_else(is_leader) {
                _ if nodes.contains(&node) || nodes.len() == n => {}
                None => nodes.push(node),
                Some(why) => {
                    passed_over = passed_over.or_else(|| Some(format!(": {node} is {why}")))
                }
            }
        }
        if nodes.len() < n {
            let (n_fit, why) = (nodes.len(), passed_over.unwrap_or_default());
            return Err(Skipped(format!(
                "the fault needs {n} nodes at once, but only {n_fit} can be targeted{why}"
            )));
        }
        Ok(nodes)
    }
}

/// Returns `order`, followed by the nodes that joined after it was generated.
pub(crate) fn with_newcomers(order: &[String], nodes: &[String]) -> Vec<String> {
    let newcomers = nodes.iter().filter(|node| !order.contains(node));
    order.iter().chain(newcomers).cloned().collect()
}

/// Returns `nodes` if every one of them can be targeted.
fn again(
    nodes: &[String],
    unfit: impl Fn(&str) -> Option<&'static str>,
) -> Result<Vec<String>, Skipped> {
    match nodes.iter().find_map(|node| Some((node, unfit(node)?))) {
        Some((node, why)) => Err(Skipped(format!("node {node} is {why}"))),
        None => Ok(nodes.to_vec()),
    }
}

fn leader(roles: &Roles) -> Result<&String, Skipped> {
    let nobody = || Skipped("no node reports itself as the leader".into());
    roles.leader.as_ref().ok_or_else(nobody)
}

pub(crate) fn first_fit(
    order: &[String],
    unfit: impl Fn(&str) -> Option<&'static str>,
) -> Result<String, Skipped> {
    let fit = order.iter().find(|node| unfit(node).is_none());
    fit.cloned().ok_or_else(|| {
        let why = order.first().and_then(|node| unfit(node)).unwrap_or("unknown");
        Skipped(format!(
            "no node can be targeted: {} is {why}",
            order.first().map_or("nobody", String::as_str)
        ))
    })
}

pub(crate) fn no_key() -> Skipped {
    Skipped(
        "the fault targets the coordinator or replicas of a key, but no key is in use yet".into(),
    )
}

/// Returns an exclusion rule for kills and isolation: the node is already down.
pub(crate) fn unless_down(now: &State) -> impl Fn(&str) -> Option<&'static str> {
    |node| now.down.contains(node).then_some("already down")
}

/// Returns an exclusion rule for member removal: a spare node leaves only when the fault that added
/// it is healed.
pub(crate) fn unless_spare(now: &State) -> impl Fn(&str) -> Option<&'static str> {
    |node| {
        now.joined
            .contains(node)
            .then_some("a spare node, which is removed when the fault that added it is healed")
    }
}

/// Returns an exclusion rule for pauses: the node is already down or paused.
pub(crate) fn unless_down_or_paused(now: &State) -> impl Fn(&str) -> Option<&'static str> {
    |node| unless_down(now)(node).or_else(|| now.paused.contains(node).then_some("already paused"))
}

/// Checks that a target choice lists at least one node, and no unknown or duplicate nodes. A
/// minority or majority must list every node and be non-empty.
pub(crate) fn check_choice(target: &TargetChoice, nodes: &[String]) -> Result<(), String> {
    if target.order().is_some_and(<[String]>::is_empty) {
        return Err("`order` is empty, so no node can be targeted".into());
    }
    check_names(target.names(), nodes)?;
    let Some(word) = target.several() else { return Ok(()) };
    if target.n_hit(nodes.len()) == 0 {
        return Err(format!(
            "a cluster of {} nodes is too small for the target `{word}`, which needs at least 3",
            nodes.len()
        ));
    }
    check_all(target.names(), nodes)
}

/// Checks that `names` contains no unknown or duplicate nodes.
pub(crate) fn check_names(names: &[String], nodes: &[String]) -> Result<(), String> {
    if let Some(stranger) = names.iter().find(|name| !nodes.contains(name)) {
        return Err(format!("unknown node `{stranger}`; the nodes are {}", nodes.join(", ")));
    }
    let different: BTreeSet<&String> = names.iter().gather();
    if different.len() != names.len() {
        return Err(format!("the list {} contains the same node twice", names.join(", ")));
    }
    Ok(())
}

/// Checks that `order` lists every node, assuming that its names are valid and distinct.
pub(crate) fn check_all(order: &[String], nodes: &[String]) -> Result<(), String> {
    match order.len() == nodes.len() {
        true => Ok(()),
        false => Err(format!(
            "`order` must list every node, but it lists {} of {} nodes",
            order.len(),
            nodes.len()
        )),
    }
}
