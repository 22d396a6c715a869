//! Aims generated faults at a role or a program, as in `--faults kill@master`.

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use squall_checker::history::mark::FaultScope;
use squall_nemeses::fault::partition::{PartitionFault, PartitionShape};
use squall_nemeses::{Capability, Fault, FaultInfo, TargetChoice};

use super::TargetPolicy;
use crate::plan::scope::{PROGRAM_SEPARATOR, can_hit_a_program, can_hit_a_role, check_name};
use crate::plan::{FaultInjection, fault_info, is_wipe};
use crate::stores::SystemPlan;
use crate::stores::roles::NodeRole;

/// Splits `kill@master` into the fault kind or profile, and the part of the cluster that it aims at.
pub(crate) fn split_aim(text: &str) -> (&str, Option<&str>) {
    text.split_once('@').map_or((text, None), |(kind, aim)| (kind, Some(aim)))
}

/// A part of the cluster for which faults are generated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FaultAim {
    pub(crate) role: NodeRole,
    pub(crate) program: Option<String>,
    /// The role from which partitions separate this one, if the user named it.
    cut_from: Option<String>,
    other_roles: Vec<String>,
}

impl FaultAim {
    pub(crate) fn whole_cluster(system: &SystemPlan) -> FaultAim {
        let role = system.all_nodes_as_one_role();
        FaultAim { role, program: None, cut_from: None, other_roles: Vec::new() }
    }

    /// Returns an aim for each role. Roles with a leader come first, so that even a short run has a
    /// failover.
    pub(crate) fn each_role(system: &SystemPlan) -> Vec<FaultAim> {
        let mut roles = system.roles();
        roles.sort_by_key(|role| (!role.has_leader, role.nodes.len() == 1, !role.serves_clients));
        let to_aim = |role: &NodeRole| FaultAim {
            role: role.clone(),
            program: None,
            cut_from: None,
            other_roles: roles.iter().filter(|it| *it != role).map(|it| it.name.clone()).collect(),
        };
        roles.iter().map(to_aim).collect()
    }

    /// Returns an aim for each role, followed by one for each of their programs.
    pub(crate) fn each_role_and_program(system: &SystemPlan) -> Vec<FaultAim> {
        let mut aims = FaultAim::each_role(system);
        for aim in aims.clone() {
            let names = aim.role.programs.iter().map(|program| Some(program.name.clone()));
            aims.extend(names.map(|program| FaultAim { program, ..aim.clone() }));
        }
        aims
    }

    /// Parses `ROLE`, `PROGRAM`, `ROLE/PROGRAM` or `ROLE:OTHER_ROLE`. Returns at least one aim, and
    /// several if several roles run the program.
    pub(crate) fn parse(text: &str, system: &SystemPlan) -> Result<Vec<FaultAim>, String> {
        let mut aims = FaultAim::each_role_and_program(system);
        let (name, rest) = text.split_once([':', PROGRAM_SEPARATOR]).unwrap_or((text, ""));
        let roles = || aims.iter().map(|aim| &aim.role.name);
        if name == text && check_name("role", name, roles()).is_err() {
            check_name(
                "role or program",
                name,
                roles().chain(aims.iter().flat_map(|it| &it.program)),
            )?;
            aims.retain(|aim| aim.program.as_deref() == Some(name));
            return Ok(aims);
        }
        check_name("role", name, roles())?;
        aims.retain(|aim| aim.role.name == name);
        if text[name.len()..].starts_with(PROGRAM_SEPARATOR) {
            check_name("program", rest, aims.iter().flat_map(|aim| &aim.program))?;
            aims.retain(|aim| aim.program.as_deref() == Some(rest));
        } else if name != text {
            check_name("other role", rest, aims[0].other_roles.iter())?;
            aims[0].cut_from = Some(rest.to_owned());
        }
        aims.truncate(1);
        Ok(aims)
    }

    /// Returns the aims among which faults of `kind`, such as `kill` or `kill@master`, take turns.
    /// There is at least one.
    pub(crate) fn for_kind(
        kind: &str,
        system: &SystemPlan,
        policy: TargetPolicy,
    ) -> Result<Vec<FaultAim>, String> {
        let (kind, named) = split_aim(kind);
        let info = fault_info(kind)?;
        let check = |aim: &FaultAim| aim.check_kind(info).and_then(|()| aim.check_policy(policy));
        if let Some(named) = named {
            let aims = FaultAim::parse(named, system)?;
            return aims.iter().try_for_each(check).map(|()| aims);
        }
        let mut aims = FaultAim::each_role(system);
        aims.retain(|aim| policy != TargetPolicy::All && aim.check_kind(info).is_ok());
        if aims.iter().any(|aim| check(aim).is_ok()) {
            aims.retain(|aim| check(aim).is_ok());
        }
        Ok(if aims.is_empty() { vec![FaultAim::whole_cluster(system)] } else { aims })
    }

    /// Checks that faults of this kind can have this aim.
    pub(crate) fn check_kind(&self, kind: &FaultInfo) -> Result<(), String> {
        let (name, role) = (kind.name, &self.role.name);
        // A link needs only one of its ends in the role.
        let is_too_small = kind.nodes_min > 2 && self.role.nodes.len() < kind.nodes_min as usize;
        if self.program.is_some() && !can_hit_a_program(kind) {
            Err(format!("`{name}` cannot hit a single program; use `kill` or `pause`"))
        } else if self.cut_from.is_some() && name != "partition" {
            Err(format!("`{name}` cannot separate two roles; use `partition`"))
        } else if !can_hit_a_role(kind) {
            Err(format!("`{name}` cannot be limited to a role"))
        } else if is_too_small {
            Err(format!("`{name}` needs at least {} nodes in the role `{role}`", kind.nodes_min))
        } else if is_wipe(kind) && self.role.nodes.len() < 2 {
            Err(format!("`wipe` would destroy the only copy of the data of the role `{role}`"))
        } else if name == "client-cut" && !self.role.serves_clients {
            Err(format!("the role `{role}` has no clients to cut off"))
        } else {
            Ok(())
        }
    }

    fn check_policy(&self, policy: TargetPolicy) -> Result<(), String> {
        let NodeRole { name, nodes, has_leader, .. } = &self.role;
        match policy {
            TargetPolicy::Leader if !has_leader => {
                Err(format!("the role `{name}` has no `leader`"))
            }
            TargetPolicy::Minority | TargetPolicy::Combined if nodes.len() < 3 => {
                Err(format!("this profile needs at least 3 nodes in the role `{name}`"))
            }
            TargetPolicy::CrashPoint => Err("crash points are chosen among all nodes".into()),
            _ => Ok(()),
        }
    }

    /// Returns the capabilities that the aimed-at nodes have.
    pub(crate) fn capabilities(&self, system: &SystemPlan) -> Vec<Capability> {
        let mut capabilities = system.capabilities();
        capabilities.retain(|it| *it != Capability::Leader || self.role.has_leader);
        capabilities
    }

    /// Limits `injection`, which was generated for the nodes of the role, to this aim. A partition may
    /// be extended to other roles.
    pub(crate) fn apply(
        &self,
        mut injection: FaultInjection,
        rng: &mut ChaCha8Rng,
    ) -> FaultInjection {
        let cut_from = match &mut injection.fault {
            Fault::Partition(PartitionFault { shape }) if !self.other_roles.is_empty() => {
                self.extend_partition(shape, rng)
            }
            _ => Vec::new(),
        };
        self.scope_injection(injection, cut_from)
    }

    /// Limits `injection` to this aim. A partition cuts its target off from all roles, or from the
    /// one that the user named.
    pub(crate) fn apply_as_isolation(&self, injection: FaultInjection) -> FaultInjection {
        let is_partition = matches!(injection.fault, Fault::Partition(_));
        let cut_from = if is_partition { self.roles_to_cut() } else { Vec::new() };
        self.scope_injection(injection, cut_from)
    }

    /// Returns the roles from which partitions may cut a node; none in a cluster without roles.
    pub(crate) fn roles_to_cut(&self) -> Vec<String> {
        match &self.cut_from {
            Some(named) => vec![named.clone()],
            None if self.other_roles.is_empty() => Vec::new(),
            None => self.other_roles.iter().chain([&self.role.name]).cloned().collect(),
        }
    }

    /// Returns whether the user named the role from which partitions separate this one.
    pub(crate) fn is_cut_named(&self) -> bool {
        self.cut_from.is_some()
    }

    fn scope_injection(&self, injection: FaultInjection, cut_from: Vec<String>) -> FaultInjection {
        let info = injection.fault.info();
        let role = Some(self.role.name.clone()).filter(|it| !it.is_empty() && can_hit_a_role(info));
        let program = self.program.clone().filter(|_| can_hit_a_program(info));
        injection.with_scope(FaultScope { role, program, group: None, cut_from })
    }

    /// Returns the `cut_from` of a partition, and adapts its shape.
    fn extend_partition(&self, shape: &mut PartitionShape, rng: &mut ChaCha8Rng) -> Vec<String> {
        let (roll, other) = (rng.random_range(0..6), rng.random_range(0..self.other_roles.len()));
        let isolates = matches!(shape, PartitionShape::IsolateOne { .. });
        let isolates_leader = *shape == PartitionShape::IsolateOne { target: TargetChoice::Leader };
        let separates_roles = roll < 2 && !isolates_leader;
        if self.cut_from.is_some() || separates_roles || (!isolates && self.role.nodes.len() == 1) {
            *shape = PartitionShape::Halves { order: self.role.nodes.clone() };
            return vec![self.cut_from.as_ref().unwrap_or(&self.other_roles[other]).clone()];
        }
        // A leader that the other roles can still reach keeps getting their requests.
        let from_all = isolates && (roll > 3 || !self.role.has_leader);
        self.other_roles.iter().chain([&self.role.name]).filter(|_| from_all).cloned().collect()
    }
}
