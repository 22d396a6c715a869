//! Builds the history header, workload clients and final readers of a simulated run.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use squall_checker::history::mark::HistoryHeader;

use super::client::{SimClient, SimClientConfig, SimFinalReads};
use crate::client::final_reads::NodeReads;
use crate::plan::{FinalReadPart, OpenWorkload, Plan, node_names};
use crate::run::clients::{ClientIndex, retry_window_ns};

/// Builds the history header of a simulated run.
pub(super) fn build_header(plan: &Plan, system: &str) -> HistoryHeader {
    HistoryHeader {
        squall_history: 1,
        run: format!("simulated-{}-{}", plan.system.name(), plan.seed),
        seed: plan.seed,
        clock: Default::default(),
        requested: plan.requested.clone(),
        system: format!("{system}, {} nodes", plan.system.nodes()),
        nodes: node_names(plan.system.nodes()),
        spares: plan.spare_names(),
        workload: plan.workload.name().into(),
        clients: plan.workload.clients(),
        traces: true,
        extra: plan.header_extra(n_client_indices(plan)),
    }
}

/// Returns the number of client indices: the clients, then one final reader per node and workload.
pub(super) fn n_client_indices(plan: &Plan) -> u32 {
    let n_parts = u32::try_from(plan.workload.parts().len()).unwrap_or(u32::MAX);
    plan.workload.clients() + n_parts * plan.system.nodes()
}

/// Creates the workload's clients with their request generators.
pub(super) fn create_clients(plan: &Plan, workload: &OpenWorkload) -> Vec<SimClient> {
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
        SimClient::new(plan.requests(workload, number), config)
    };
    (0..plan.workload.clients()).map(client).collect()
}

/// Assigns final reads to the live nodes, as `(reader index, node, reads)`. Times are in
/// nanoseconds since the workload started.
pub(super) fn assign_final_reads(
    workload: &OpenWorkload,
    keys: BTreeSet<Arc<str>>,
    live: &[String],
    (n_nodes, began_ns, timeout_ns): (u32, u64, u64),
) -> Vec<(u32, String, SimFinalReads)> {
    let part_readers = |part: FinalReadPart<'_>| {
        let reads = move |(number, share): (u32, NodeReads)| {
            (number, share.node.clone(), SimFinalReads::new(share, began_ns, timeout_ns))
        };
        (part.index * n_nodes..).zip(part.final_reads(live)).map(reads)
    };
    workload.final_read_parts(&keys, &BTreeSet::new()).into_iter().flat_map(part_readers).collect()
}
