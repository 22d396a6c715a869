//! Chooses the client that stands in for each process. Client `i` starts on node `i` modulo their number.

use std::collections::BTreeMap;

use squall_checker::history::operation::{Operation, Outcome};
use squall_checker::sorting::LightSort as _;

use super::nodes::RecordedNodes;
use super::requests::RecordedLoad;

/// With more processes than this, those that do not overlap share a client.
const PROCESSES_MAX: usize = 64;

const CONCURRENCY_MAX: u64 = 1_000;

#[derive(Clone, Copy)]
struct ProcessLife<'a> {
    first: &'a Operation,
    last: &'a Operation,
}

impl ProcessLife<'_> {
    fn ends_before(&self, next: &ProcessLife<'_>) -> bool {
        self.last.returned_ns().unwrap_or(self.last.invoked_ns) <= next.first.invoked_ns
    }

    fn crashes_before(&self, next: &ProcessLife<'_>) -> bool {
        self.last.outcome == Outcome::Unknown && self.ends_before(next)
    }
}

/// After an indeterminate operation, a Jepsen client adds the number of clients to its process ID.
fn infer_concurrency(lives: &BTreeMap<u64, ProcessLife<'_>>) -> Option<u64> {
    (1..=CONCURRENCY_MAX).find(|step| {
        lives
            .range(step..)
            .all(|(id, life)| lives.get(&(id - step)).is_some_and(|it| it.crashes_before(life)))
    })
}

/// Returns the client of each process.
pub(super) fn assign_clients(
    load: &RecordedLoad<'_>,
    nodes: &RecordedNodes,
    n_nodes: u32,
) -> BTreeMap<u64, u32> {
    let history = load.history;
    let mut lives: BTreeMap<u64, ProcessLife<'_>> = BTreeMap::new();
    for first in &history.operations {
        lives.entry(first.process).or_insert(ProcessLife { first, last: first }).last = first;
    }
    let seats = history.header.as_ref().and_then(|it| it.process_stride());
    let concurrency = seats.or_else(|| infer_concurrency(&lives));
    let mut lives = Vec::from_iter(lives);
    lives.light_sort_by_key(|(_, life)| life.first.invoked_ns);
    let mut occupants: BTreeMap<u32, ProcessLife<'_>> = BTreeMap::new();
    let mut clients = BTreeMap::new();
    for (id, life) in &lives {
        let seat = concurrency.map_or(*id, |it| id % it);
        if seats.is_some() {
            clients.insert(*id, seat as u32);
            continue;
        }
        let recorded = history.node(life.first).and_then(|name| nodes.index_of(name));
        let mut client = (recorded.map_or(seat, u64::from) % u64::from(n_nodes)) as u32;
        let has_left = |it: &ProcessLife<'_>| {
            it.crashes_before(life) || lives.len() > PROCESSES_MAX && it.ends_before(life)
        };
        while !occupants.get(&client).is_none_or(has_left) {
            client += n_nodes;
        }
        occupants.insert(client, *life);
        clients.insert(*id, client);
    }
    clients
}
