//! The dependency graph, with topological sorting and strongly connected components.

use crate::sorting::LightSort as _;

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// The reason why one vertex must precede another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub(super) enum Why {
    /// A transaction's snapshot precedes its commit.
    Own,
    /// wr: the target read a version that the source wrote.
    Read,
    /// ww: the target wrote a key after the source did.
    Overwrite,
    /// rw: the source read a key before the target overwrote it.
    Missed,
    /// The same client ran the source before the target.
    Session,
    /// The source completed before the target was invoked.
    Time,
    /// Inferred ww: both wrote a key, and a third transaction that saw the source read the key from
    /// the target.
    Seen,
}

/// A directed graph in compressed sparse row form, with a dependency kind on each edge.
pub(super) struct Graph {
    begins: Vec<u32>,
    ends: Vec<u32>,
    whys: Vec<Why>,
}

impl Graph {
    /// Builds a graph from the edges that `emit_edges` yields. It is called twice and must yield
    /// the same edges each time, which takes less memory than an edge list.
    pub(super) fn of(n_points: usize, each: impl Fn(&mut dyn FnMut(u32, u32, Why))) -> Graph {
        let mut begins = vec![0_u32; n_points + 1];
        each(&mut |from, _, _| begins[from as usize + 1] += 1);
        for point in 0..n_points {
            begins[point + 1] += begins[point];
        }
        let n_edges = begins[n_points] as usize;
        let (mut ends, mut whys) = (vec![0_u32; n_edges], vec![Why::Own; n_edges]);
        let mut next = begins.clone();
        each(&mut |from, to, why| {
            let place = next[from as usize] as usize;
            next[from as usize] += 1;
            ends[place] = to;
            whys[place] = why;
        });
        Graph { begins, ends, whys }
    }

    /// Returns the graph with every edge reversed.
    pub(super) fn reversed(&self) -> Graph {
        Graph::of(self.len(), |add| {
            for point in 0..self.len() as u32 {
                self.after(point).for_each(|(to, why)| add(to, point, why));
            }
        })
    }

    pub(super) fn len(&self) -> usize {
        self.begins.len() - 1
    }

    /// Returns the target and kind of each edge that leaves `vertex`.
    pub(super) fn after(&self, point: u32) -> impl Iterator<Item = (u32, Why)> {
        let range = self.begins[point as usize] as usize..self.begins[point as usize + 1] as usize;
        self.ends[range.clone()].iter().copied().zip(self.whys[range].iter().copied())
    }

    fn n_before(&self) -> Vec<u32> {
        let mut n_before = vec![0_u32; self.len()];
        self.ends.iter().for_each(|&to| n_before[to as usize] += 1);
        n_before
    }

    /// Returns a topological order of all vertices, or `None` if the graph has a cycle.
    pub(super) fn order(&self) -> Option<Vec<u32>> {
        let mut n_before = self.n_before();
        let mut order: Vec<u32> =
            (0..self.len() as u32).filter(|&point| n_before[point as usize] == 0).collect();
        let mut next = 0;
        while let Some(&point) = order.get(next) {
            next += 1;
            for (to, _) in self.after(point) {
                n_before[to as usize] -= 1;
                if n_before[to as usize] == 0 {
                    order.push(to);
                }
            }
        }
        (order.len() == self.len()).then_some(order)
    }

    /// Returns a topological order that puts vertices with a small `priority` early, or `None` if
    /// the graph has a cycle.
    pub(super) fn order_by(&self, wish: impl Fn(u32) -> u64) -> Option<Vec<u32>> {
        let mut n_before = self.n_before();
        let mut ready: BinaryHeap<Reverse<(u64, u32)>> = (0..self.len() as u32)
            .filter(|&point| n_before[point as usize] == 0)
            .map(|point| Reverse((wish(point), point)))
            .collect();
        let mut order = Vec::with_capacity(self.len());
        while let Some(Reverse((_, point))) = ready.pop() {
            order.push(point);
            for (to, _) in self.after(point) {
                n_before[to as usize] -= 1;
                if n_before[to as usize] == 0 {
                    ready.push(Reverse((wish(to), to)));
                }
            }
        }
        (order.len() == self.len()).then_some(order)
    }

    /// Returns the strongly connected components of two or more vertices, smallest first (Tarjan
    /// 1972).
    pub(super) fn circles(&self) -> Vec<Vec<u32>> {
        const NEW: u32 = 0;
        const DONE: u32 = u32::MAX;
        let (mut number, mut low) = (vec![NEW; self.len()], vec![0_u32; self.len()]);
        let (mut open, mut calls, mut groups) = (Vec::new(), Vec::new(), Vec::new());
        let mut count = 0;
        for root in 0..self.len() as u32 {
            if number[root as usize] != NEW {
                continue;
            }
            calls.push((root, self.begins[root as usize]));
            while let Some((point, edge)) = calls.pop() {
                let at = point as usize;
                if number[at] == NEW {
                    count += 1;
                    number[at] = count;
                    low[at] = count;
                    open.push(point);
                }
                if edge < self.begins[at + 1] {
                    calls.push((point, edge + 1));
                    let to = self.ends[edge as usize] as usize;
                    if number[to] == NEW {
                        calls.push((to as u32, self.begins[to]));
                    } else if number[to] != DONE {
                        low[at] = low[at].min(number[to]);
                    }
                    continue;
                }
                if let Some(&(caller, _)) = calls.last() {
                    low[caller as usize] = low[caller as usize].min(low[at]);
                }
                if low[at] == number[at] {
                    let begin = open.iter().rposition(|&other| other == point).unwrap_or(0);
                    let group = open.split_off(begin);
                    group.iter().for_each(|&other| number[other as usize] = DONE);
                    if group.len() > 1 {
                        groups.push(group);
                    }
                }
            }
        }
        groups.iter_mut().for_each(|group| group.sort_unstable());
        groups.light_sort_by_key(|group| (group.len(), group[0]));
        groups
    }
}
