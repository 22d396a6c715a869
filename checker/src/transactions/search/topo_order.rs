//! Maintains a topological order while edges are added (Pearce and Kelly 2007).

use super::super::graph::DependencyGraph;

const NONE: u32 = u32::MAX;

/// A directed edge, as its source and target vertex.
pub(in crate::transactions) type VertexPair = (u32, u32);

/// An edge that the search assumes, in addition to the known edges of the dependency graph.
/// Backtracking removes it again.
struct AddedEdge {
    edge: VertexPair,
    /// Links of two adjacency lists: `[0]` is the index of the previously added edge with the same
    /// source, and `[1]` of that with the same target.
    previous: [u32; 2],
    /// The caller's tag for the edge, which identifies the literals that imply it.
    tag: u32,
}

/// Why an edge could not be added to the order.
pub(in crate::transactions) enum AddEdgeError {
    Cycle(ConflictCycle),
    /// The budget ran out, or the caller cancelled the search.
    Budget,
}

/// The cycle that a new edge would close.
pub(in crate::transactions) struct ConflictCycle {
    pub(in crate::transactions) vertices: Vec<u32>,
    /// The caller's tags of the cycle's edges. Only edges that the search added have a tag; those
    /// of the original graph do not.
    pub(in crate::transactions) tags: Vec<u32>,
}

/// Edge visits between two polls of the stop callback. Tests poll often, as their graphs are small.
const STOP_POLL_EDGES: u64 = if cfg!(test) { 4 } else { 1 << 16 };

pub(in crate::transactions) struct IncrementalTopoOrder<'s> {
    forward: &'s DependencyGraph,
    backward: DependencyGraph,
    /// The vertices in topological order.
    pub(in crate::transactions) order: Vec<u32>,
    /// The index of each vertex in `order`.
    pub(in crate::transactions) position: Vec<u32>,
    added: Vec<AddedEdge>,
    /// Heads of the adjacency lists of added edges. `[0][v]` is the index of the newest edge that
    /// leaves vertex `v`, and `[1][v]` of the newest that enters it.
    newest: [Vec<u32>; 2],
    visited: Vec<u32>,
    visit: u32,
    /// For each vertex that the graph traversal visited, its predecessor and the index of the added
    /// edge between them. Used to reconstruct a cycle.
    reached_by: Vec<(u32, u32)>,
    /// The remaining number of edge visits.
    pub(in crate::transactions) budget: u64,
    stop: Option<&'s (dyn Fn() -> bool + Sync)>,
    /// The value of `budget` at which the stop callback is next polled.
    next_poll_at: u64,
}

impl<'s> IncrementalTopoOrder<'s> {
    /// Starts from `order`, which must be a topological order of `graph`.
    pub(in crate::transactions) fn new(
        graph: &'s DependencyGraph,
        order: Vec<u32>,
        budget: u64,
        stop: Option<&'s (dyn Fn() -> bool + Sync)>,
    ) -> IncrementalTopoOrder<'s> {
        let mut position = vec![0; order.len()];
        for (number, &vertex) in (0_u32..).zip(&order) {
            position[vertex as usize] = number;
        }
        IncrementalTopoOrder {
            forward: graph,
            backward: graph.reversed(),
            added: Vec::new(),
            newest: [vec![NONE; order.len()], vec![NONE; order.len()]],
            visited: vec![0; order.len()],
            visit: 0,
            reached_by: vec![(NONE, NONE); order.len()],
            budget,
            stop,
            next_poll_at: budget,
            order,
            position,
        }
    }

    /// Returns the number of added edges.
    pub(in crate::transactions) fn n_added_edges(&self) -> usize {
        self.added.len()
    }

    /// Removes all but the first `n_kept` added edges. The order remains valid and is unchanged.
    pub(in crate::transactions) fn truncate_edges(&mut self, n_kept: usize) {
        while self.added.len() > n_kept
            && let Some(AddedEdge { edge, previous, .. }) = self.added.pop()
        {
            self.newest[0][edge.0 as usize] = previous[0];
            self.newest[1][edge.1 as usize] = previous[1];
        }
    }

    /// Adds an edge, repairs the topological order, and returns the vertices that were reordered.
    ///
    /// The result first lists the vertices that moved earlier, in topological order, and then those
    /// that moved later, in reverse. This lets callers update their own sorted lists one vertex at
    /// a time.
    pub(in crate::transactions) fn insert_edge(
        &mut self,
        edge: VertexPair,
        tag: u32,
    ) -> Result<Vec<u32>, AddEdgeError> {
        let (from, to) = edge;
        let mut moved = Vec::new();
        if self.position[from as usize] >= self.position[to as usize] {
            let mut later = self.reachable_vertices_between(0, to, from)?;
            moved = self.reachable_vertices_between(1, from, to)?;
            let mut positions: Vec<u32> =
                moved.iter().chain(&later).map(|&vertex| self.position[vertex as usize]).collect();
            positions.sort_unstable();
            for (&position, &vertex) in positions.iter().zip(moved.iter().chain(&later)) {
                self.position[vertex as usize] = position;
                self.order[position as usize] = vertex;
            }
            later.reverse();
            moved.append(&mut later);
        }
        let number = self.added.len() as u32;
        let previous = [(0, from), (1, to)].map(|(side, vertex)| {
            std::mem::replace(&mut self.newest[side][vertex as usize], number)
        });
        self.added.push(AddedEdge { edge, previous, tag });
        Ok(moved)
    }

    /// Deducts `n_steps` from the search budget. One step is the cost of visiting one edge.
    ///
    /// # Errors
    /// If the budget is exhausted or the caller has cancelled the search.
    pub(in crate::transactions) fn spend_budget(
        &mut self,
        n_steps: u64,
    ) -> Result<(), AddEdgeError> {
        self.budget = self.budget.checked_sub(n_steps).ok_or(AddEdgeError::Budget)?;
        if self.budget < self.next_poll_at {
            self.next_poll_at = self.budget.saturating_sub(STOP_POLL_EDGES);
            if self.stop.is_some_and(|stop| stop()) {
                return Err(AddEdgeError::Budget);
            }
        }
        Ok(())
    }

    /// Returns the vertices reachable from `start` without passing the position of `goal` in the
    /// topological order. They are sorted by that order.
    ///
    /// `direction` is 0 to follow edges forwards and 1 to follow them backwards. If `goal` itself
    /// is reachable, the new edge would close a cycle, which is returned as the error.
    fn reachable_vertices_between(
        &mut self,
        direction: usize,
        start: u32,
        goal: u32,
    ) -> Result<Vec<u32>, AddEdgeError> {
        self.visit += 1;
        let goal_position = self.position[goal as usize];
        self.visited[start as usize] = self.visit;
        let (mut found, mut next, mut n_edges) = (vec![start], 0, 0);
        while let Some(&vertex) = found.get(next) {
            self.spend_budget(std::mem::take(&mut n_edges))?;
            next += 1;
            let graph = if direction == 0 { self.forward } else { &self.backward };
            let mut edge = self.newest[direction][vertex as usize];
            let mut more = std::iter::from_fn(|| {
                let added = self.added.get(edge as usize)?;
                let to = if direction == 0 { added.edge.1 } else { added.edge.0 };
                Some((to, std::mem::replace(&mut edge, added.previous[direction])))
            });
            let mut certain = graph.successors(vertex).map(|(to, _)| (to, NONE));
            while let Some((to, by)) = certain.next().or_else(|| more.next()) {
                n_edges += 1;
                if to == goal {
                    return Err(AddEdgeError::Cycle(
                        self.reconstruct_cycle(start, vertex, goal, by),
                    ));
                }
                let position = self.position[to as usize];
                let is_between = if direction == 0 {
                    position < goal_position
                } else {
                    position > goal_position
                };
                if is_between && self.visited[to as usize] != self.visit {
                    self.visited[to as usize] = self.visit;
                    self.reached_by[to as usize] = (vertex, by);
                    found.push(to);
                }
            }
        }
        self.spend_budget(n_edges)?;
        found.sort_unstable_by_key(|&vertex| self.position[vertex as usize]);
        Ok(found)
    }

    fn reconstruct_cycle(
        &self,
        start: u32,
        mut vertex: u32,
        goal: u32,
        via_edge: u32,
    ) -> ConflictCycle {
        let mut vertices = vec![goal, vertex];
        let mut added = vec![via_edge];
        while vertex != start {
            let (previous, via_edge) = self.reached_by[vertex as usize];
            vertices.push(previous);
            added.push(via_edge);
            vertex = previous;
        }
        let added = added.into_iter().filter_map(|added| self.added.get(added as usize));
        ConflictCycle { vertices, tags: added.map(|added| added.tag).collect() }
    }
}
