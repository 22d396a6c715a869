//! Builds the history header, workload clients and final readers of a simulated run.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use squall_checker::history::mark::HistoryHeader;

use super::client::{SimClient, SimClientConfig, SimFinalReads};
use crate::plan::{FinalReadGenerator, RunPlan, WorkloadInstance};
use crate::run::clients::{ClientIndex, retry_window_ns};
use crate::stores::client::final_reads::NodeFinalReads;
use crate::support::console::formatting::plural;

/// Builds the history header of a simulated run.
pub(super) fn build_header(plan: &RunPlan, system: &str) -> HistoryHeader {
    let mut header = plan.history_header(n_client_indices(plan));
    header.run = format!("simulated-{}-{}", plan.system.name(), plan.seed);
    header.system = format!("{system}, {}", plural(plan.system.nodes().into(), "node"));
    header.traces = true;
    header
}

/// Returns the total number of simulated clients. Besides the workload's clients, each node has one
/// per workload for the reads at the end of the run.
pub(super) fn n_client_indices(plan: &RunPlan) -> u32 {
    let n_parts = u32::try_from(plan.workload.component_workloads().len()).unwrap_or(u32::MAX);
    plan.workload.clients() + n_parts * plan.system.nodes()
}

/// Creates the workload's clients with their request generators.
pub(super) fn create_clients(plan: &RunPlan, workload: &WorkloadInstance) -> Vec<SimClient> {
    let client = |number: u32| {
        let (bind, index) = plan.client_binding(number);
        let config = SimClientConfig {
            bind,
            node: (index % plan.system.nodes()) as usize,
            n_nodes: plan.system.nodes() as usize,
            client_index: ClientIndex { number, of: n_client_indices(plan) },
            seed: plan.seed,
            retry: plan.client_retry(number),
            retry_timeout_ns: retry_window_ns(Duration::from_millis(
                plan.timing.operation_timeout_ms,
            )),
        };
        SimClient::new(plan.request_generator(workload, number), config)
    };
    (0..plan.workload.clients()).map(client).collect()
}

/// Distributes the reads at the end of a run among `live_nodes`, as
/// `(reader index, node name, reads)`. `began_ns` is measured from the start of the workload.
pub(super) fn assign_final_reads(
    workload: &WorkloadInstance,
    keys: BTreeSet<Arc<str>>,
    live_nodes: &[String],
    (n_nodes, began_ns, timeout_ns): (u32, u64, u64),
) -> Vec<(u32, String, SimFinalReads)> {
    let part_readers = |part: FinalReadGenerator<'_>| {
        let reads = move |(number, share): (u32, NodeFinalReads)| {
            (number, share.node.clone(), SimFinalReads::new(share, began_ns, timeout_ns))
        };
        (part.index * n_nodes..).zip(part.final_reads(live_nodes)).map(reads)
    };
    workload
        .final_read_generators(&keys, &BTreeSet::new())
        .into_iter()
        .flat_map(part_readers)
        .collect()
}
