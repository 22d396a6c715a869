//! Builds the header, the first line of a run's history.

use std::collections::BTreeMap;

use squall_checker::history::mark::{HistoryHeader, LEFT_OUT};

use crate::codec;
use crate::plan::upgrade::{RollingUpgrade, UPGRADE_FIELD};
use crate::plan::{PLAN_FIELD, Plan, node_names};
use crate::report::debug_build;
use crate::report::formatting::inflect;
use crate::results::RunDirectory;
use crate::run::faults::network::RunNetwork;
use crate::systems::System;
use crate::systems::program::PROGRAM_FIELD;

/// Builds the history header. `system` is a human-readable description, and `left_out` maps the
/// fault kinds that this machine cannot inject to the reason.
pub(super) fn build_header(
    plan: &Plan,
    (system, traces): (String, bool),
    run_dir: &RunDirectory,
    left_out: &BTreeMap<String, String>,
) -> HistoryHeader {
    let mut extra = plan.header_extra(n_client_indices(plan));
    extra.extend(plan.header_settings().map(|settings| (PLAN_FIELD.to_owned(), settings)));
    if let Ok(Some(program)) = super::read_program(run_dir) {
        extra.insert(PROGRAM_FIELD.into(), codec::to_value(&program));
    }
    if let Ok(Some(upgrade)) = RollingUpgrade::from_run_dir(run_dir) {
        extra.insert(UPGRADE_FIELD.into(), codec::to_value(&upgrade));
    }
    if !left_out.is_empty() {
        extra.insert(LEFT_OUT.into(), codec::to_value(left_out));
    }
    if cfg!(debug_assertions) {
        extra.insert(debug_build::HEADER_FIELD.into(), true.into());
    }
    HistoryHeader {
        squall_history: 1,
        run: run_dir.name(),
        seed: plan.seed,
        clock: Default::default(),
        requested: plan.requested.clone(),
        system,
        nodes: node_names(plan.system.nodes()),
        spares: plan.spare_names(),
        workload: plan.workload.name().into(),
        clients: plan.workload.clients(),
        traces,
        extra,
    }
}

/// Describes the system and its network. A non-default network is named because performance figures
/// are not comparable across networks.
pub(super) fn describe_system(plan: &Plan, system: &dyn System, network: &RunNetwork) -> String {
    let network = network.label().map(|label| format!(", {label}")).unwrap_or_default();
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

/// Returns the number of client indices: the workload's clients, then all final readers.
pub(super) fn n_client_indices(plan: &Plan) -> u32 {
    let n_parts = u32::try_from(plan.workload.parts().len()).unwrap_or(u32::MAX);
    plan.workload.clients() + n_parts * plan.system.nodes() * final_readers_per_node(plan)
}

/// Returns the final readers per node, chosen so that their total matches the number of clients.
pub(super) fn final_readers_per_node(plan: &Plan) -> u32 {
    plan.workload.clients().div_ceil(plan.system.nodes().max(1)).max(1)
}
