//! Finds short cycles and shortest paths in a dependency graph, by 0-1 breadth-first search.

use std::collections::VecDeque;

use super::edges::Points;
use super::graph::{Graph, Why};

/// Maximum number of edges to visit while looking for a shorter cycle.
const STEPS_MAX: usize = 5_000_000;

/// A dependency edge: transaction `from` must precede transaction `to`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Arrow {
    pub(super) from: u32,
    pub(super) to: u32,
    pub(super) why: Why,
}

/// Returns a cycle with few transactions and the number of strongly connected components that
/// contain a cycle, or `None` if the graph is acyclic.
pub(super) fn shortest(points: &Points<'_, '_>, graph: &Graph) -> Option<(Vec<Arrow>, usize)> {
    let groups = graph.circles();
    let mut steps = 0;
    let mut best: Option<Vec<Arrow>> = None;
    let mut search = Search::new(points, graph);
    for group in &groups {
        for &point in group.iter().filter(|&&point| points.transaction(point).is_some()) {
            let most = best.as_ref().map_or(usize::MAX, Vec::len);
            if most == 2 || (best.is_some() && steps > STEPS_MAX) {
                break;
            }
            if let Some(circle) = search.path(point, point, most, &mut steps) {
                best = Some(circle);
            }
        }
    }
    Some((best?, groups.len()))
}

/// Returns the shortest path between two transactions; empty if there is none.
pub(super) fn path(points: &Points<'_, '_>, graph: &Graph, from: u32, to: u32) -> Vec<Arrow> {
    let mut search = Search::new(points, graph);
    search.path(points.end(from), points.begin(to), usize::MAX, &mut 0).unwrap_or_default()
}

struct Search<'s, 'f, 'a> {
    points: &'s Points<'f, 'a>,
    graph: &'s Graph,
    /// For each vertex: the last search that reached it, its distance, its predecessor and the
    /// edge.
    reached: Vec<(u32, u32, u32, Why)>,
    number: u32,
}

impl<'s, 'f, 'a> Search<'s, 'f, 'a> {
    fn new(points: &'s Points<'f, 'a>, graph: &'s Graph) -> Self {
        Search { points, graph, reached: vec![(0, 0, 0, Why::Own); graph.len()], number: 0 }
    }

    /// Returns the shortest path or cycle from `from` to `to` with fewer than `length_limit`
    /// transactions. Edges into auxiliary vertices or within one transaction have length zero.
    fn path(&mut self, from: u32, to: u32, most: usize, steps: &mut usize) -> Option<Vec<Arrow>> {
        self.number += 1;
        let mut next = VecDeque::from([(from, 0_u32)]);
        while let Some((point, length)) = next.pop_front() {
            if point != from && self.reached[point as usize].1 < length {
                continue;
            }
            for (after, why) in self.graph.after(point) {
                *steps += 1;
                let is_step = self.points.transaction(after).is_some()
                    && self.points.transaction(after) != self.points.transaction(point);
                let length = length + u32::from(is_step);
                if length as usize >= most {
                    continue;
                }
                let (number, other, ..) = self.reached[after as usize];
                if number == self.number && other <= length {
                    continue;
                }
                self.reached[after as usize] = (self.number, length, point, why);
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
        (self.reached[to as usize].0 == self.number).then(|| self.arrows(from, to))
    }

    /// Converts the path that was found into one dependency per pair of consecutive transactions.
    fn arrows(&self, from: u32, to: u32) -> Vec<Arrow> {
        let mut ways = Vec::new();
        let mut point = to;
        loop {
            let (.., before, why) = self.reached[point as usize];
            ways.push((before, point, why));
            point = before;
            if point == from {
                break;
            }
        }
        ways.reverse();
        let mut arrows: Vec<Arrow> = Vec::new();
        let mut open: Option<(u32, Why)> = None;
        for (before, after, why) in ways {
            if let Some(transaction) = self.points.transaction(before) {
                open = Some((transaction, why));
            }
            if let (Some((first, why)), Some(second)) = (open, self.points.transaction(after))
                && first != second
            {
                arrows.push(Arrow { from: first, to: second, why });
            }
        }
        arrows
    }
}
