//! Builds the history header, workload clients and final readers of a simulated run.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use squall_checker::history::mark::Header;

use super::client::{Client, FinalReads, Setup};
use crate::client::final_reads::Share;
use crate::plan::{LastPart, OpenWorkload, Plan, node_names};
use crate::run::clients::{Seat, patience_ns};

/// Builds the history header of a simulated run.
pub(super) fn header(plan: &Plan, system: &str) -> Header {
    Header {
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
        extra: plan.header_extra(seats(plan)),
    }
}

/// Returns the number of client indices: the clients, then one final reader per node and workload.
pub(super) fn seats(plan: &Plan) -> u32 {
    let n_parts = u32::try_from(plan.workload.parts().len()).unwrap_or(u32::MAX);
    plan.workload.clients() + n_parts * plan.system.nodes()
}

/// Creates the workload's clients with their request generators.
pub(super) fn load(plan: &Plan, workload: &OpenWorkload) -> Vec<Client> {
    let client = |number: u32| {
        let (bind, place) = plan.bind_of(number);
        let setup = Setup {
            bind,
            node: (place % plan.system.nodes()) as usize,
            n_nodes: plan.system.nodes() as usize,
            seat: Seat { number, of: seats(plan) },
            seed: plan.seed,
            retry: plan.retry_of(number),
            patience_ns: patience_ns(Duration::from_millis(plan.timing.operation_timeout_ms)),
        };
        Client::new(plan.requests(workload, number), setup)
    };
    (0..plan.workload.clients()).map(client).collect()
}

/// Assigns final reads to the live nodes, as `(reader index, node, reads)`. Times are in
/// nanoseconds since the workload started.
pub(super) fn last_reads(
    workload: &OpenWorkload,
    keys: BTreeSet<Arc<str>>,
    live: &[String],
    (n_nodes, began, bound): (u32, u64, u64),
) -> Vec<(u32, String, FinalReads)> {
    let of_part = |part: LastPart<'_>| {
        let reads = move |(number, share): (u32, Share)| {
            (number, share.node.clone(), FinalReads::new(share, began, bound))
        };
        (part.place * n_nodes..).zip(part.final_reads(live)).map(reads)
    };
    workload.last_parts(&keys, &BTreeSet::new()).into_iter().flat_map(of_part).collect()
}
