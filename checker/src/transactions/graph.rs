//! The dependency graph, with topological sorting and strongly connected components.

use crate::sorting::LightSort as _;

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// The reason why one vertex must precede another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub(super) enum DependencyKind {
    /// A transaction's snapshot precedes its commit.
    SnapshotToCommit,
    /// wr: the target read a version that the source wrote.
    WriteRead,
    /// ww: the target wrote a key after the source did.
    WriteWrite,
    /// rw: the source read a key before the target overwrote it.
    ReadWrite,
    /// The same client ran the source before the target.
    Session,
    /// The source completed before the target was invoked.
    RealTime,
    /// A ww edge inferred from a read. Both transactions wrote the key. A third transaction saw the
    /// source's effects but read the target's version, so the target's write must be the later one.
    InferredWriteWrite,
}

/// A directed graph in compressed sparse row form, with a dependency kind on each edge.
pub(super) struct DependencyGraph {
    offsets: Vec<u32>,
    targets: Vec<u32>,
    kinds: Vec<DependencyKind>,
}

impl DependencyGraph {
    /// Builds a graph from the edges that `emit_edges` yields. It is called twice and must yield
    /// the same edges each time, which takes less memory than an edge list.
    pub(super) fn from_edges(
        n_vertices: usize,
        emit_edges: impl Fn(&mut dyn FnMut(u32, u32, DependencyKind)),
    ) -> DependencyGraph {
        let mut offsets = vec![0_u32; n_vertices + 1];
        emit_edges(&mut |from, _, _| offsets[from as usize + 1] += 1);
        for vertex in 0..n_vertices {
            offsets[vertex + 1] += offsets[vertex];
        }
        let n_edges = offsets[n_vertices] as usize;
        let (mut targets, mut kinds) =
            (vec![0_u32; n_edges], vec![DependencyKind::SnapshotToCommit; n_edges]);
        let mut next = offsets.clone();
        emit_edges(&mut |from, to, kind| {
            let slot = next[from as usize] as usize;
            next[from as usize] += 1;
            targets[slot] = to;
            kinds[slot] = kind;
        });
        DependencyGraph { offsets, targets, kinds }
    }

    /// Returns the graph with every edge reversed.
    pub(super) fn reversed(&self) -> DependencyGraph {
        DependencyGraph::from_edges(self.len(), |add| {
            for vertex in 0..self.len() as u32 {
                self.successors(vertex).for_each(|(to, kind)| add(to, vertex, kind));
            }
        })
    }

    pub(super) fn len(&self) -> usize {
        self.offsets.len() - 1
    }

    /// Returns the target and kind of each edge that leaves `vertex`.
    #[inline]
    pub(super) fn successors(&self, vertex: u32) -> impl Iterator<Item = (u32, DependencyKind)> {
        let range =
            self.offsets[vertex as usize] as usize..self.offsets[vertex as usize + 1] as usize;
        self.targets[range.clone()].iter().copied().zip(self.kinds[range].iter().copied())
    }

    fn targets_of(&self, vertex: u32) -> &[u32] {
        let vertex = vertex as usize;
        &self.targets[self.offsets[vertex] as usize..self.offsets[vertex + 1] as usize]
    }

    fn in_degrees(&self) -> Vec<u32> {
        let mut in_degrees = vec![0_u32; self.len()];
        self.targets.iter().for_each(|&to| in_degrees[to as usize] += 1);
        in_degrees
    }

    /// Returns a topological order of all vertices, or `None` if the graph has a cycle.
    pub(super) fn topological_order(&self) -> Option<Vec<u32>> {
        let mut in_degrees = self.in_degrees();
        let mut order: Vec<u32> =
            (0..self.len() as u32).filter(|&vertex| in_degrees[vertex as usize] == 0).collect();
        let mut next = 0;
        while let Some(&vertex) = order.get(next) {
            next += 1;
            for &to in self.targets_of(vertex) {
                in_degrees[to as usize] -= 1;
                if in_degrees[to as usize] == 0 {
                    order.push(to);
                }
            }
        }
        (order.len() == self.len()).then_some(order)
    }

    /// Returns a topological order that puts vertices with a small `priority` early, or `None` if
    /// the graph has a cycle.
    pub(super) fn topological_order_by(&self, priority: impl Fn(u32) -> u64) -> Option<Vec<u32>> {
        let mut in_degrees = self.in_degrees();
        // Many vertices are ready at once, and sorting them keeps the heap small.
        let mut sources: Vec<Reverse<(u64, u32)>> = (0..self.len() as u32)
            .rev()
            .filter(|&vertex| in_degrees[vertex as usize] == 0)
            .map(|vertex| Reverse((priority(vertex), vertex)))
            .collect();
        sources.sort_unstable();
        let mut ready = BinaryHeap::new();
        let mut order = Vec::with_capacity(self.len());
        while let Some(Reverse((_, vertex))) =
            sources.pop_if(|source| Some(&*source) > ready.peek()).or_else(|| ready.pop())
        {
            order.push(vertex);
            for &to in self.targets_of(vertex) {
                in_degrees[to as usize] -= 1;
                if in_degrees[to as usize] == 0 {
                    ready.push(Reverse((priority(to), to)));
                }
            }
        }
        (order.len() == self.len()).then_some(order)
    }

    /// Returns the strongly connected components of two or more vertices, smallest first (Tarjan
    /// 1972).
    pub(super) fn cyclic_components(&self) -> Vec<Vec<u32>> {
        const NEW: u32 = 0;
        const DONE: u32 = u32::MAX;
        let (mut number, mut low) = (vec![NEW; self.len()], vec![0_u32; self.len()]);
        let (mut stack, mut calls, mut components) = (Vec::new(), Vec::new(), Vec::new());
        let mut count = 0;
        for root in 0..self.len() as u32 {
            if number[root as usize] != NEW {
                continue;
            }
            calls.push((root, self.offsets[root as usize]));
            while let Some((vertex, edge)) = calls.pop() {
                let at = vertex as usize;
                if number[at] == NEW {
                    count += 1;
                    number[at] = count;
                    low[at] = count;
                    stack.push(vertex);
                }
                if edge < self.offsets[at + 1] {
                    calls.push((vertex, edge + 1));
                    let to = self.targets[edge as usize] as usize;
                    if number[to] == NEW {
                        calls.push((to as u32, self.offsets[to]));
                    } else if number[to] != DONE {
                        low[at] = low[at].min(number[to]);
                    }
                    continue;
                }
                if let Some(&(caller, _)) = calls.last() {
                    low[caller as usize] = low[caller as usize].min(low[at]);
                }
                if low[at] == number[at] {
                    let begin = stack.iter().rposition(|&other| other == vertex).unwrap_or(0);
                    let component = stack.split_off(begin);
                    component.iter().for_each(|&other| number[other as usize] = DONE);
                    if component.len() > 1 {
                        components.push(component);
                    }
                }
            }
        }
        components.iter_mut().for_each(|component| component.sort_unstable());
        components.light_sort_by_key(|component| (component.len(), component[0]));
        components
    }
}
