//! Builds the header, the first line of a run's history.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use squall_checker::check::final_state::DURABLE;
use squall_checker::check::recovery::{ACCEPTS_WRITES_AGAIN, REPLICAS_CONVERGE};
use squall_checker::check::roles::ROLES_FIELD;
use squall_checker::check::serving::{EVERY_NODE_SERVES, RECOVERY_BOUND_MS};
use squall_checker::history::mark::{FEED_FILTERS, HistoryHeader, LEFT_OUT, SystemIdentity};

use crate::codec;
use crate::plan::upgrade::versions::RollingUpgrade;
use crate::plan::{RunPlan, node_names};
use crate::report::formatting::inflect;
use crate::results::RunDirectory;
use crate::run::faults::network::RunNetwork;
use crate::systems::roles::NodeRole;
use crate::systems::{System, SystemPlan};

/// Builds the history header. `description` describes the system for humans, and
/// `unsupported_faults` maps each fault kind that this machine cannot inject to the reason.
pub(super) fn build_header(
    plan: &RunPlan,
    (description, system): (String, &dyn System),
    run_dir: &RunDirectory,
    unsupported_faults: &BTreeMap<String, String>,
) -> HistoryHeader {
    let mut extra = plan.extra_header_fields(total_client_count(plan));
    let identity =
        SystemIdentity { name: plan.system.name().into(), version: system.reported_version() };
    let program = super::read_tested_program_info(run_dir).ok().flatten();
    let upgrade = RollingUpgrade::from_run_dir(run_dir).ok().flatten();
    extra.insert(RECOVERY_BOUND_MS.into(), plan.timing.recovery_bound_ms.into());
    if let SystemPlan::ClusterFile(file) = &plan.system {
        let file = &file.cluster;
        let promises = [
            (EVERY_NODE_SERVES, file.every_node_serves),
            (ACCEPTS_WRITES_AGAIN, plan.system.promises_writes_again()),
            (REPLICAS_CONVERGE, file.replicas_converge),
            (FEED_FILTERS, file.feed_filters),
        ];
        extra.extend(promises.into_iter().filter(|it| it.1).map(|it| (it.0.into(), true.into())));
        extra.extend(file.durable.map(|it| (DURABLE.into(), it.into())));
    }
    if plan.system.has_roles() {
        extra.insert(ROLES_FIELD.into(), plan.system.roles().iter().map(describe_role).collect());
    }
    if !unsupported_faults.is_empty() {
        extra.insert(LEFT_OUT.into(), codec::to_value(unsupported_faults));
    }

    HistoryHeader {
        squall_history: 1,
        run: run_dir.name(),
        seed: plan.seed,
        clock: Default::default(),
        requested: plan.requested.clone(),
        system: description,
        nodes: node_names(plan.system.nodes()),
        spares: plan.spare_names(),
        workload: plan.workload.name().into(),
        clients: plan.workload.clients(),
        traces: system.traces(),
        identity: Some(identity),
        debug_build: cfg!(debug_assertions),
        program: program.as_ref().map(codec::to_value),
        upgrade: upgrade.as_ref().map(codec::to_value),
        plan: plan.header_settings().map(Into::into),
        extra,
    }
}

fn describe_role(role: &NodeRole) -> Value {
    json!({
        "name": role.name,
        "nodes": role.nodes,
        "clients": role.serves_clients,
        "has_leader": role.has_leader,
        "takes_over_ms": role.times.map(|times| times.failover_ms).filter(|ms| *ms > 0),
    })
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
