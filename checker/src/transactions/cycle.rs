//! Finds short cycles and shortest paths in a dependency graph, by 0-1 breadth-first search.

use std::collections::VecDeque;

use super::edges::DependencyGraphBuilder;
use super::graph::{DependencyGraph, DependencyKind};

/// Maximum number of edges to visit while looking for a shorter cycle.
const STEPS_MAX: usize = 5_000_000;

/// A dependency edge: transaction `from` must precede transaction `to`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TxnDependency {
    pub(super) from: u32,
    pub(super) to: u32,
    pub(super) kind: DependencyKind,
}

/// Returns a cycle with few transactions and the number of strongly connected components that
/// contain a cycle, or `None` if the graph is acyclic.
pub(super) fn find_short_cycle(
    layout: &DependencyGraphBuilder<'_, '_>,
    graph: &DependencyGraph,
) -> Option<(Vec<TxnDependency>, usize)> {
    let components = graph.cyclic_components();
    let mut steps = 0;
    let mut best: Option<Vec<TxnDependency>> = None;
    let mut search = PathSearch::new(layout, graph);
    for component in &components {
        for &vertex in component.iter().filter(|&&vertex| layout.transaction_of(vertex).is_some()) {
            let length_limit = best.as_ref().map_or(usize::MAX, Vec::len);
            if length_limit == 2 || (best.is_some() && steps > STEPS_MAX) {
                break;
            }
            if let Some(cycle) = search.find_path(vertex, vertex, length_limit, &mut steps) {
                best = Some(cycle);
            }
        }
    }
    Some((best?, components.len()))
}

/// Returns the shortest path between two transactions; empty if there is none.
pub(super) fn shortest_path(
    layout: &DependencyGraphBuilder<'_, '_>,
    graph: &DependencyGraph,
    from: u32,
    to: u32,
) -> Vec<TxnDependency> {
    let mut search = PathSearch::new(layout, graph);
    search
        .find_path(layout.commit_vertex(from), layout.snapshot_vertex(to), usize::MAX, &mut 0)
        .unwrap_or_default()
}

struct PathSearch<'s, 'f, 'a> {
    layout: &'s DependencyGraphBuilder<'f, 'a>,
    graph: &'s DependencyGraph,
    /// Search state of each vertex: the number of the last search that reached it, its distance
    /// from the start, its predecessor, and the kind of edge from that predecessor.
    reached: Vec<(u32, u32, u32, DependencyKind)>,
    search_id: u32,
}

impl<'s, 'f, 'a> PathSearch<'s, 'f, 'a> {
    fn new(layout: &'s DependencyGraphBuilder<'f, 'a>, graph: &'s DependencyGraph) -> Self {
        PathSearch {
            layout,
            graph,
            reached: vec![(0, 0, 0, DependencyKind::SnapshotToCommit); graph.len()],
            search_id: 0,
        }
    }

    /// Returns the shortest path from `from` to `to`, which is a cycle if they are equal. The
    /// length counts only the transactions entered, not other vertices, and must be below
    /// `length_limit`. Adds the number of edges visited to `steps`.
    fn find_path(
        &mut self,
        from: u32,
        to: u32,
        length_limit: usize,
        steps: &mut usize,
    ) -> Option<Vec<TxnDependency>> {
        self.search_id += 1;
        let mut next = VecDeque::from([(from, 0_u32)]);
        while let Some((vertex, length)) = next.pop_front() {
            if vertex != from && self.reached[vertex as usize].1 < length {
                continue;
            }
            for (after, kind) in self.graph.successors(vertex) {
                *steps += 1;
                let is_step = self.layout.transaction_of(after).is_some()
                    && self.layout.transaction_of(after) != self.layout.transaction_of(vertex);
                let length = length + u32::from(is_step);
                if length as usize >= length_limit {
                    continue;
                }
                let (number, other, ..) = self.reached[after as usize];
                if number == self.search_id && other <= length {
                    continue;
                }
                self.reached[after as usize] = (self.search_id, length, vertex, kind);
                if after == to {
                    continue;
                }
                if is_step {
                    next.push_back((after, length));
                } else {
                    next.push_front((after, length));
                }
            }
        }
        (self.reached[to as usize].0 == self.search_id).then(|| self.dependencies(from, to))
    }

    /// Converts the path that was found into one dependency per pair of consecutive transactions.
    fn dependencies(&self, from: u32, to: u32) -> Vec<TxnDependency> {
        let mut edges = Vec::new();
        let mut vertex = to;
        loop {
            let (.., before, kind) = self.reached[vertex as usize];
            edges.push((before, vertex, kind));
            vertex = before;
            if vertex == from {
                break;
            }
        }
        edges.reverse();
        let mut arrows: Vec<TxnDependency> = Vec::new();
        let mut last_txn: Option<(u32, DependencyKind)> = None;
        for (before, after, kind) in edges {
            if let Some(transaction) = self.layout.transaction_of(before) {
                last_txn = Some((transaction, kind));
            }
            if let (Some((first, kind)), Some(second)) =
                (last_txn, self.layout.transaction_of(after))
                && first != second
            {
                arrows.push(TxnDependency { from: first, to: second, kind });
            }
        }
        arrows
    }
}
