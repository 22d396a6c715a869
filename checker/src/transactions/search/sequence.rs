//! Maintains a topological order while edges are added (Pearce and Kelly 2007).

use super::super::graph::Graph;

const NONE: u32 = u32::MAX;

/// A directed edge, as its source and target vertex.
pub(in crate::transactions) type Edge = (u32, u32);

/// An edge that the search added to the graph of certain edges.
struct Added {
    edge: Edge,
    /// The previous added edge with the same source, and the previous one with the same target.
    before: [u32; 2],
    /// The caller's tag for the edge, which identifies the literals that imply it.
    choice: u32,
}

/// Why an edge could not be added to the order.
pub(in crate::transactions) enum Full {
    Circle(Circle),
    /// The budget ran out, or the caller cancelled the search.
    Budget,
}

/// The cycle that a new edge would close.
pub(in crate::transactions) struct Circle {
    pub(in crate::transactions) points: Vec<u32>,
    /// The tags of the added edges on the cycle. Certain edges have no tag.
    pub(in crate::transactions) choices: Vec<u32>,
}

/// Edge visits between two polls of the stop callback. Tests poll often, as their graphs are small.
const PATIENCE: u64 = if cfg!(test) { 4 } else { 1 << 16 };

pub(in crate::transactions) struct Sequence<'s> {
    after: &'s Graph,
    before: Graph,
    /// The vertices in topological order.
    pub(in crate::transactions) at: Vec<u32>,
    /// The index of each vertex in `order`.
    pub(in crate::transactions) place: Vec<u32>,
    added: Vec<Added>,
    /// For each vertex, the newest added edge that leaves it and the newest that enters it.
    newest: [Vec<u32>; 2],
    visited: Vec<u32>,
    visit: u32,
    /// The vertex and the added edge through which the search reached each vertex.
    reached_by: Vec<(u32, u32)>,
    /// The remaining number of edge visits.
    pub(in crate::transactions) budget: u64,
    stop: Option<&'s (dyn Fn() -> bool + Sync)>,
    /// The value of `budget` at which the stop callback is next polled.
    ask_at: u64,
}

impl<'s> Sequence<'s> {
    /// Starts from `order`, which must be a topological order of `graph`.
    pub(in crate::transactions) fn new(
        graph: &'s Graph,
        at: Vec<u32>,
        budget: u64,
        stop: Option<&'s (dyn Fn() -> bool + Sync)>,
    ) -> Sequence<'s> {
        let mut place = vec![0; at.len()];
        for (number, &point) in (0_u32..).zip(&at) {
            place[point as usize] = number;
        }
        Sequence {
            after: graph,
            before: graph.reversed(),
            added: Vec::new(),
            newest: [vec![NONE; at.len()], vec![NONE; at.len()]],
            visited: vec![0; at.len()],
            visit: 0,
            reached_by: vec![(NONE, NONE); at.len()],
            budget,
            stop,
            ask_at: budget,
            at,
            place,
        }
    }

    /// Returns the number of added edges.
    pub(in crate::transactions) fn n_added(&self) -> usize {
        self.added.len()
    }

    /// Removes all but the first `n_kept` added edges. The order remains valid and is unchanged.
    pub(in crate::transactions) fn forget(&mut self, kept: usize) {
        while self.added.len() > kept
            && let Some(Added { edge, before, .. }) = self.added.pop()
        {
            self.newest[0][edge.0 as usize] = before[0];
            self.newest[1][edge.1 as usize] = before[1];
        }
    }

    /// Adds an edge and returns the reordered vertices: those that moved earlier in ascending
    /// order, then the others in descending order. Callers can thus re-sort them one at a time.
    pub(in crate::transactions) fn insert(
        &mut self,
        edge: Edge,
        choice: u32,
    ) -> Result<Vec<u32>, Full> {
        let (from, to) = edge;
        let mut moved = Vec::new();
        if self.place[from as usize] >= self.place[to as usize] {
            let mut later = self.reach(0, to, from)?;
            moved = self.reach(1, from, to)?;
            let mut places: Vec<u32> =
                moved.iter().chain(&later).map(|&point| self.place[point as usize]).collect();
            places.sort_unstable();
            for (&place, &point) in places.iter().zip(moved.iter().chain(&later)) {
                self.place[point as usize] = place;
                self.at[place as usize] = point;
            }
            later.reverse();
            moved.append(&mut later);
        }
        let number = self.added.len() as u32;
        let before = [(0, from), (1, to)]
            .map(|(side, point)| std::mem::replace(&mut self.newest[side][point as usize], number));
        self.added.push(Added { edge, before, choice });
        Ok(moved)
    }

    /// Deducts `edges` visits from the budget.
    ///
    /// # Errors
    /// Fails if too few remain or the caller has cancelled.
    pub(in crate::transactions) fn spend(&mut self, edges: u64) -> Result<(), Full> {
        self.budget = self.budget.checked_sub(edges).ok_or(Full::Budget)?;
        if self.budget < self.ask_at {
            self.ask_at = self.budget.saturating_sub(PATIENCE);
            if self.stop.is_some_and(|stop| stop()) {
                return Err(Full::Budget);
            }
        }
        Ok(())
    }

    /// Returns the vertices between `start` and `goal` that `start` reaches, in order. With `side`
    /// 1, it follows edges backwards. Reaching `goal` is a cycle.
    fn reach(&mut self, side: usize, start: u32, goal: u32) -> Result<Vec<u32>, Full> {
        self.visit += 1;
        let goal_place = self.place[goal as usize];
        self.visited[start as usize] = self.visit;
        let (mut found, mut next, mut n_edges) = (vec![start], 0, 0);
        while let Some(&point) = found.get(next) {
            self.spend(std::mem::take(&mut n_edges))?;
            next += 1;
            let graph = if side == 0 { self.after } else { &self.before };
            let mut edge = self.newest[side][point as usize];
            let mut more = std::iter::from_fn(|| {
                let added = self.added.get(edge as usize)?;
                let to = if side == 0 { added.edge.1 } else { added.edge.0 };
                Some((to, std::mem::replace(&mut edge, added.before[side])))
            });
            let mut certain = graph.after(point).map(|(to, _)| (to, NONE));
            while let Some((to, by)) = certain.next().or_else(|| more.next()) {
                n_edges += 1;
                if to == goal {
                    return Err(Full::Circle(self.circle(start, point, goal, by)));
                }
                let place = self.place[to as usize];
                let is_between = if side == 0 { place < goal_place } else { place > goal_place };
                if is_between && self.visited[to as usize] != self.visit {
                    self.visited[to as usize] = self.visit;
                    self.reached_by[to as usize] = (point, by);
                    found.push(to);
                }
            }
        }
        self.spend(n_edges)?;
        found.sort_unstable_by_key(|&point| self.place[point as usize]);
        Ok(found)
    }

    fn circle(&self, start: u32, mut point: u32, goal: u32, by: u32) -> Circle {
        let mut points = vec![goal, point];
        let mut added = vec![by];
        while point != start {
            let (before, by) = self.reached_by[point as usize];
            points.push(before);
            added.push(by);
            point = before;
        }
        let added = added.into_iter().filter_map(|added| self.added.get(added as usize));
        Circle { points, choices: added.map(|added| added.choice).collect() }
    }
}
