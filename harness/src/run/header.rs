//! Builds the header, the first line of a run's history.

use std::collections::BTreeMap;

use squall_checker::history::mark::{HistoryHeader, RecordedRole, SystemIdentity};

use crate::plan::RunPlan;
use crate::plan::upgrade::versions::RollingUpgrade;
use crate::results::RunDirectory;
use crate::run::faults::network::RunNetwork;
use crate::stores::System;
use crate::stores::roles::NodeRole;
use crate::support::codec;
use crate::support::console::formatting::inflect;

/// Builds the history header. `description` describes the system for humans, and
/// `unsupported_faults` maps each fault kind that this machine cannot inject to the reason.
pub(super) fn build_header(
    plan: &RunPlan,
    (description, system): (String, &dyn System),
    run_dir: &RunDirectory,
    unsupported_faults: &BTreeMap<String, String>,
) -> HistoryHeader {
    let mut header = plan.history_header(total_client_count(plan));
    header.run = run_dir.name();
    header.system = description;
    header.traces = system.traces();
    header.identity = Some(SystemIdentity {
        name: plan.system.name().into(),
        version: system.inspection().reported_version(),
    });
    header.debug_build = cfg!(debug_assertions);
    header.plan = plan.header_settings().map(Into::into);
    if let Ok(Some(program)) = super::read_tested_program_info(run_dir) {
        header.program = Some(codec::to_value(&program));
    }
    if let Ok(Some(upgrade)) = RollingUpgrade::from_run_dir(run_dir) {
        header.upgrade = Some(codec::to_value(&upgrade));
    }
    header.recovery_bound_ms = Some(plan.timing.recovery_bound_ms);
    plan.system.describe_recovery(&mut header);
    if plan.system.has_roles() {
        header.roles = plan.system.roles().iter().map(describe_role).collect();
    }
    // A scenario is refused unless the machine has the faults that it is known to need.
    if plan.scenario.is_none() {
        header.left_out.clone_from(unsupported_faults);
    }
    header
}

fn describe_role(role: &NodeRole) -> RecordedRole {
    RecordedRole {
        name: role.name.clone(),
        nodes: role.nodes.clone(),
        clients: role.serves_clients,
        has_leader: role.has_leader,
        takes_over_ms: role.times.map(|times| times.failover_ms).filter(|ms| *ms > 0),
    }
}

/// Describes the system and its network. A non-default network is named because performance figures
/// are not comparable across networks.
pub(super) fn describe_system(plan: &RunPlan, system: &dyn System, network: &RunNetwork) -> String {
    let network = network.back_end_label().map(|label| format!(", {label}")).unwrap_or_default();
    let extras = [(plan.overlay.is_some(), ", VXLAN"), (plan.balancer, ", behind a load balancer")];
    let extras: String = extras.iter().filter(|(has, _)| *has).map(|(_, text)| *text).collect();
    let domains =
        plan.topology.as_ref().map_or_else(String::new, |topology| format!(", {topology}"));
    let spares = match plan.spares {
        0 => String::new(),
        spares => format!(" and {spares} spare"),
    };
    let (system, nodes) = (system.describe(), plan.system.nodes());
    let noun = inflect(nodes.into(), "node");
    format!("{system}, {nodes} {noun}{spares}{domains}{extras}{network}")
}

/// Returns the number of client indices: the workload's clients, then all final readers, then
/// the aimed clients.
pub(super) fn total_client_count(plan: &RunPlan) -> u32 {
    let n_parts = u32::try_from(plan.workload.component_workloads().len()).unwrap_or(u32::MAX);
    let n_final_readers = n_parts * plan.system.nodes() * final_readers_per_node(plan);
    plan.workload.clients() + n_final_readers + plan.n_aimed_clients()
}

/// Returns how many clients perform the final reads on each node: the workload's client count
/// divided by the number of nodes that serve clients, rounded up.
pub(super) fn final_readers_per_node(plan: &RunPlan) -> u32 {
    plan.workload.clients().div_ceil(plan.system.n_nodes_for_clients().max(1)).max(1)
}
