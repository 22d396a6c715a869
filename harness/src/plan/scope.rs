//! Limits a fault to a part of the cluster: a role, one program on each node, or the leader of one
//! group.
//!
//! The fault kinds know only nodes. A fault on a role is resolved as if the role were the whole
//! cluster, and a program appears in the desired state under a name such as `n1/etcd`.

use std::collections::{BTreeMap, BTreeSet};

use squall_checker::history::History;
use squall_checker::history::mark::{FaultScope, HarnessEvent};
use squall_nemeses::fault::partition::{PartitionFault, PartitionShape};
use squall_nemeses::{
    ClusterLayout, DesiredState, Fault, FaultInfo, FaultMechanism, FaultSkipReason, ObservedRoles,
    ResolvedFault,
};

use super::{FaultInjection, is_wipe};
use crate::stores::roles::NodeRole;
use crate::support::codec;
use crate::support::spelling::suggest_or_list;

/// Separates the node from the program in a name such as `n1/etcd`.
pub(crate) const PROGRAM_SEPARATOR: char = '/';

/// Returns the scopes that `history` records, by the id of their fault.
pub(crate) fn recorded_scopes(history: &History) -> BTreeMap<u64, FaultScope> {
    let scopes = history.events().filter_map(|(_, event)| match event {
        HarnessEvent::FaultScope { id, scope } => Some((*id, scope.clone())),
        _ => None,
    });
    scopes.collect()
}

/// Returns the name of a node's program in the desired state of a fault.
pub(crate) fn program_target(node: &str, program: &str) -> String {
    format!("{node}{PROGRAM_SEPARATOR}{program}")
}

/// Returns whether faults of this kind can hit a single program.
pub(crate) fn can_hit_a_program(kind: &FaultInfo) -> bool {
    matches!(kind.mechanism, FaultMechanism::Life | FaultMechanism::Motion) && !is_wipe(kind)
}

/// Returns whether faults of this kind can be limited to a role.
pub(crate) fn can_hit_a_role(kind: &FaultInfo) -> bool {
    !kind.targets_failure_domain() && !kind.targets_balancer() && !super::is_rounds(kind)
}

/// Checks that `name` is one of `known`, the names of all roles or programs.
pub(crate) fn check_name<'a>(
    what: &str,
    name: &str,
    known: impl Iterator<Item = &'a String>,
) -> Result<(), String> {
    let known: BTreeSet<&str> = known.map(String::as_str).filter(|it| !it.is_empty()).collect();
    match (known.contains(name), known.is_empty()) {
        (true, _) => Ok(()),
        (false, true) => {
            Err(format!("unknown {what} `{name}`; none is defined here (see docs/roles.md)"))
        }
        (false, false) => {
            Err(format!("unknown {what} `{name}`{}", suggest_or_list(name, &Vec::from_iter(known))))
        }
    }
}

impl FaultInjection {
    pub(crate) fn scope(&self) -> FaultScope {
        let FaultInjection { role, program, group, cut_from, .. } = self.clone();
        FaultScope { role, program, group, cut_from }
    }

    pub(crate) fn with_scope(self, scope: FaultScope) -> FaultInjection {
        let FaultScope { role, program, group, cut_from } = scope;
        FaultInjection { role, program, group, cut_from, ..self }
    }

    /// Returns the roles whose nodes this fault may target.
    pub(crate) fn roles_in_scope<'a>(&self, roles: &'a [NodeRole]) -> Vec<&'a NodeRole> {
        let is_in_scope = |role: &&NodeRole| {
            self.role.as_ref().is_none_or(|name| *name == role.name)
                && self.program.as_ref().is_none_or(|name| role.program(name).is_some())
        };
        roles.iter().filter(is_in_scope).collect()
    }

    /// Returns the initial members that this fault may target.
    pub(crate) fn nodes_in_scope(&self, roles: &[NodeRole]) -> Vec<String> {
        self.roles_in_scope(roles).into_iter().flat_map(|role| role.nodes.clone()).collect()
    }

    /// Returns the initial members that this fault may not target.
    pub(crate) fn nodes_out_of_scope(&self, roles: &[NodeRole]) -> BTreeSet<String> {
        let own = self.nodes_in_scope(roles);
        roles.iter().flat_map(|role| &role.nodes).filter(|it| !own.contains(it)).cloned().collect()
    }

    pub(super) fn validate_scope(&self, roles: &[NodeRole]) -> Result<(), String> {
        let kind = self.fault.kind();
        for name in self.role.iter().chain(&self.cut_from) {
            check_name("role", name, roles.iter().map(|role| &role.name))?;
        }
        if let Some(name) = &self.program {
            let own =
                roles.iter().filter(|it| self.role.as_ref().is_none_or(|role| *role == it.name));
            check_name("program", name, own.flat_map(|role| &role.programs).map(|it| &it.name))?;
            if !can_hit_a_program(self.fault.info()) {
                return Err(format!(
                    "a `{kind}` fault cannot hit a single program; remove `program`"
                ));
            }
        }
        if self.role.is_some() && !can_hit_a_role(self.fault.info()) {
            return Err(format!("a `{kind}` fault cannot be limited to a role; remove `role`"));
        }
        self.validate_cut_from()?;
        self.validate_targets_in_scope(roles)
    }

    fn validate_cut_from(&self) -> Result<(), String> {
        let has_two_sides = self.role.as_ref().is_some_and(|role| !self.cut_from.contains(role));
        match self.partition_shape() {
            _ if self.cut_from.is_empty() => Ok(()),
            Some(PartitionShape::IsolateOne { .. }) => Ok(()),
            Some(PartitionShape::Halves { .. }) if has_two_sides => Ok(()),
            Some(PartitionShape::Halves { .. }) => {
                Err("set `role` to one side of the partition, and `cut_from` to the other".into())
            }
            _ => Err("`cut_from` needs a partition of the shape `isolate-one` or `halves`".into()),
        }
    }

    fn validate_targets_in_scope(&self, roles: &[NodeRole]) -> Result<(), String> {
        let (own, needs_leader) = (self.roles_in_scope(roles), self.fault.role_query().leader);
        if self.group.is_some() && !(needs_leader && own.iter().any(|role| role.has_groups)) {
            return Err(
                "`group` needs a target such as `leader`, and `leads` in the cluster file".into()
            );
        }
        if roles.len() == 1 {
            return Ok(());
        }
        let others = self.nodes_out_of_scope(roles);
        if let Some(node) =
            self.struck.iter().flat_map(|it| &it.nodes).find(|it| others.contains(*it))
        {
            return Err(format!("`struck`: {node} does not have the fault's role or program"));
        }
        let fault = codec::to_json(&self.fault);
        let is_share = fault.contains("\"minority\"") || fault.contains("\"majority\"");
        match own.iter().filter(|role| role.has_leader).count() {
            _ if is_wipe(self.fault.info()) && (own.len() > 1 || own[0].nodes.len() < 2) => {
                Err("`wipe` needs a `role` that has at least two nodes".into())
            }
            _ if is_share && own.len() > 1 => {
                Err("minorities and majorities are counted within a role; add `role`".into())
            }
            0 if needs_leader => {
                Err(format!("the role `{}` has no `leader`; choose another target", own[0].name))
            }
            2.. if needs_leader => Err("several roles have a leader; add `role`".into()),
            _ => Ok(()),
        }
    }

    fn partition_shape(&self) -> Option<&PartitionShape> {
        match &self.fault {
            Fault::Partition(PartitionFault { shape }) => Some(shape),
            _ => None,
        }
    }

    /// Like [`Fault::resolve`], within the scope of this injection.
    pub(crate) fn resolve(
        &self,
        (cluster, roles): (ClusterLayout<'_>, &[NodeRole]),
        mut state: DesiredState,
        observed: &ObservedRoles,
    ) -> Result<ResolvedFault, FaultSkipReason> {
        let others = self.nodes_out_of_scope(roles);
        let own: Vec<String> =
            cluster.nodes.iter().filter(|it| !others.contains(*it)).cloned().collect();
        let source = observed.source.as_ref().filter(|_| self.roles_to_look_up().source);
        if let Some(source) = source.filter(|node| others.contains(*node)) {
            return Err(FaultSkipReason(format!(
                "the trigger fired on {source}, which has another role"
            )));
        }
        // Minorities and majorities count only members.
        state.removed.extend(others.iter().cloned());
        if self.fault.mechanism() == FaultMechanism::Links {
            let mut resolved = self.fault.resolve(cluster, &state, observed)?;
            resolved
                .state
                .links
                .retain(|link, _| !others.contains(&link.from) || !others.contains(&link.to));
            return Ok(resolved);
        }
        // A role with a single node can only be cut off from the other roles.
        let is_alone = own.len() == 1 && !others.is_empty();
        if let Some(shape) =
            self.partition_shape().filter(|_| is_alone || !self.cut_from.is_empty())
        {
            let nodes = match shape {
                PartitionShape::IsolateOne { .. } => {
                    self.fault.resolve(cluster, &state, observed)?.nodes
                }
                _ => own,
            };
            return Ok(self.cut_from_roles(nodes, roles));
        }
        let cluster = ClusterLayout { nodes: &own, ..cluster };
        let Some(program) = &self.program else {
            return self.fault.resolve(cluster, &state, observed);
        };
        for targets in [&mut state.down, &mut state.paused] {
            let is_hit = |node: &&String| targets.contains(&program_target(node, program));
            let hit: Vec<String> = own.iter().filter(is_hit).cloned().collect();
            targets.extend(hit);
        }
        let mut resolved = self.fault.resolve(cluster, &state, observed)?;
        for targets in [&mut resolved.state.down, &mut resolved.state.paused] {
            *targets = targets.iter().map(|node| program_target(node, program)).collect();
        }
        Ok(resolved)
    }

    /// Cuts `nodes` off from the roles in `cut_from`, or from all roles if it is empty.
    fn cut_from_roles(&self, nodes: Vec<String>, roles: &[NodeRole]) -> ResolvedFault {
        let is_cut =
            |role: &&NodeRole| self.cut_from.is_empty() || self.cut_from.contains(&role.name);
        let mut state = DesiredState::default();
        for other in roles.iter().filter(is_cut).flat_map(|role| &role.nodes) {
            for node in nodes.iter().filter(|node| *node != other) {
                state.cuts.extend([(node.clone(), other.clone()), (other.clone(), node.clone())]);
            }
        }
        ResolvedFault { nodes, key: None, state }
    }
}

#[cfg(test)]
mod tests;
