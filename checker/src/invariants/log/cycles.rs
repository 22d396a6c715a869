//! Finds cycles of wr edges (Adya's G1c): committed transactions, each of which polled a message
//! that the next one sent. Read committed forbids such cycles.

use std::collections::VecDeque;

use rustc_hash::FxHashMap;

use super::messages::LogMessageIndex;
use super::operations::{LogMessage, ParsedLog};
use super::{LogCheckResult, build_violation};

/// Maximum number of a cycle's edges that the explanation lists.
const EDGES_SHOWN_MAX: usize = 10;

/// Adjacency list of wr edges: for each transaction, the senders of the messages that it polled.
type ReadsFromGraph = Vec<Vec<(usize, LogMessage)>>;

/// Checks that the wr edges between committed transactions are acyclic.
///
/// # Errors
/// Returns a G1c violation if there is a cycle.
pub(super) fn check_wr_cycles(
    log: &ParsedLog<'_>,
    messages: &LogMessageIndex<'_>,
) -> LogCheckResult<()> {
    // Only an operation that both sends and polls can be on a cycle.
    let transactions: Vec<_> = (log.operations())
        .filter(|parsed| {
            parsed.acknowledged_sends().next().is_some() && parsed.polled_records().next().is_some()
        })
        .collect();
    let nodes: FxHashMap<usize, usize> =
        transactions.iter().enumerate().map(|(node, parsed)| (parsed.op.index, node)).collect();
    let writer = |message: LogMessage| {
        let info = Some(messages.message(message)).filter(|info| info.n_sends == 1)?;
        Some((*nodes.get(&info.sender()?)?, message))
    };
    let graph: ReadsFromGraph = (transactions.iter().enumerate())
        .map(|(node, parsed)| {
            let edges = parsed.polled_records().filter_map(|id| writer(log.record(id).message));
            edges.filter(|(writer, _)| *writer != node).collect()
        })
        .collect();
    let Some(start) = find_node_on_cycle(&graph) else { return Ok(()) };
    let cycle = shortest_cycle(&graph, start);
    let operations: Vec<usize> =
        cycle.iter().map(|(node, _)| transactions[*node].op.index).collect();
    let summary = "has transactions that read each other's messages (G1c)";
    let label = "read before the commit".to_owned();
    Err(build_violation(log.history, summary, &operations, label, |phrases| {
        let edge = |(index, (_, message)): (usize, &(usize, LogMessage))| {
            format!(
                "{} polled message {} from {}, which {} sent",
                phrases.format_process(operations[index]),
                log.display_message(*message),
                log.display_key(message.key),
                phrases.format_process(operations[(index + 1) % operations.len()])
            )
        };
        let edges: Vec<String> = cycle.iter().enumerate().take(EDGES_SHOWN_MAX).map(edge).collect();
        let more = if cycle.len() > EDGES_SHOWN_MAX { "; and so on" } else { "" };
        format!(
            "each of these {} transactions read a message sent by another one of them, so none of \
             them can have committed first: {}{more}",
            cycle.len(),
            edges.join("; ")
        )
    }))
}

/// Returns a node that lies on a cycle, using an iterative depth-first search.
fn find_node_on_cycle(graph: &ReadsFromGraph) -> Option<usize> {
    let mut next_edge = vec![0; graph.len()];
    let mut is_on_path = vec![false; graph.len()];
    for root in 0..graph.len() {
        let mut path = vec![root];
        while let Some(&node) = path.last() {
            let edge = graph[node].get(next_edge[node]);
            is_on_path[node] = edge.is_some();
            match edge {
                Some(&(target, _)) if is_on_path[target] => return Some(target),
                Some(&(target, _)) => {
                    next_edge[node] += 1;
                    path.push(target);
                }
                None => drop(path.pop()),
            }
        }
    }
    None
}

/// Returns the nodes of the shortest cycle through `start`, each with the message of its outgoing
/// edge.
fn shortest_cycle(graph: &ReadsFromGraph, start: usize) -> Vec<(usize, LogMessage)> {
    let mut reached_by: Vec<Option<(usize, LogMessage)>> = vec![None; graph.len()];
    let mut queue = VecDeque::from([start]);
    while let Some(node) = queue.pop_front().filter(|_| reached_by[start].is_none()) {
        for &(target, message) in &graph[node] {
            if reached_by[target].is_none() {
                reached_by[target] = Some((node, message));
                queue.push_back(target);
            }
        }
    }
    let previous = |&(node, _): &(usize, LogMessage)| reached_by[node].filter(|_| node != start);
    let mut cycle: Vec<_> = std::iter::successors(reached_by[start], previous).collect();
    cycle.reverse();
    cycle
}
