//! Builds the dependency graph of one isolation level.
//!
//! Up to causal consistency, and for serializability, a transaction is one vertex. For the levels
//! in between it is two: it reads at its snapshot vertex and writes at its end (commit) vertex.
//! Every rule of these levels then becomes an edge, and a cycle violates the level:
//!
//! | | one vertex | prefix | snapshot isolation |
//! |---|---|---|---|
//! | wr | a → b | end a → snapshot b | end a → snapshot b |
//! | ww | a → b | end a → end b | end a → snapshot b |
//! | rw | a → b | snapshot a → end b | snapshot a → end b |
//! | session, real time | a → b | end a → snapshot b | end a → snapshot b |

use super::data::TxnKey;
use super::facts::{INITIAL, TxnFacts, UNORDERED};
use super::graph::{DependencyGraph, DependencyKind};
use super::level::{Isolation, IsolationLevel, OrderConstraint};
use super::precedence::NONE;

/// If a key has more unordered versions than this, rw edges reach them through auxiliary fan-out
/// vertices instead of one edge per version.
const DIRECT_EDGES_MAX: usize = 8;

/// The vertex numbering of a level's dependency graph: transactions first, then auxiliary vertices.
pub(super) struct GraphLayout<'f, 'a> {
    pub(super) facts: &'f TxnFacts<'a>,
    pub(super) level: IsolationLevel,
    /// Whether each transaction has separate snapshot and commit vertices.
    pub(super) is_split: bool,
    /// The first fan-out vertex of each key; only used for keys with many unordered versions.
    fan_starts: Vec<u32>,
    first_barrier: u32,
    n_vertices: u32,
    /// Marks the transactions that get no real-time edges; empty if all get them.
    ignores_real_time: Vec<bool>,
}

impl<'f, 'a> GraphLayout<'f, 'a> {
    pub(super) fn new(facts: &'f TxnFacts<'a>, level: IsolationLevel) -> GraphLayout<'f, 'a> {
        let isolation = level.isolation;
        let is_split = matches!(isolation, Isolation::Prefix | Isolation::SnapshotIsolation);
        let mut n_vertices = facts.len() as u32 * if is_split { 2 } else { 1 };
        let mut fan_starts = Vec::new();
        if isolation >= Isolation::Prefix {
            for key in 0..facts.keys.len() as u32 {
                let n_unordered = facts.unordered_versions(TxnKey(key)).len();
                fan_starts.push(n_vertices);
                if n_unordered > DIRECT_EDGES_MAX {
                    n_vertices += 2 * n_unordered as u32;
                }
            }
        }
        let first_barrier = n_vertices;
        if level.order == OrderConstraint::RealTime {
            n_vertices += facts.times.n_barriers;
        }
        GraphLayout {
            facts,
            level,
            is_split,
            fan_starts,
            first_barrier,
            n_vertices,
            ignores_real_time: Vec::new(),
        }
    }

    /// Returns the layout with real-time edges added, except for transactions that those edges
    /// would put on a cycle. An order for this graph also satisfies the original level and is found
    /// much faster, because most stores nearly always respect real time.
    pub(super) fn with_real_time_hints(&self) -> GraphLayout<'f, 'a> {
        let level = IsolationLevel { order: OrderConstraint::RealTime, ..self.level };
        let mut layout = GraphLayout::new(self.facts, level);
        let mut ignores_real_time = vec![false; self.facts.len()];
        for vertex in layout.build_graph(&[]).cyclic_components().into_iter().flatten() {
            if let Some(transaction) = layout.transaction_of(vertex) {
                ignores_real_time[transaction as usize] = true;
            }
        }
        layout.ignores_real_time = ignores_real_time;
        layout
    }

    /// Returns the vertex at which a transaction reads.
    pub(super) fn snapshot_vertex(&self, transaction: u32) -> u32 {
        if self.is_split { 2 * transaction } else { transaction }
    }

    /// Returns the vertex at which a transaction's writes take effect.
    pub(super) fn commit_vertex(&self, transaction: u32) -> u32 {
        if self.is_split { 2 * transaction + 1 } else { transaction }
    }

    /// Returns the transaction that owns `vertex`, or `None` for an auxiliary vertex.
    pub(super) fn transaction_of(&self, vertex: u32) -> Option<u32> {
        let transaction = if self.is_split { vertex / 2 } else { vertex };
        (transaction < self.facts.len() as u32).then_some(transaction)
    }

    /// Returns the keys whose version order is unknown and matters to the level. No read observed
    /// the unordered versions of a list, so their order matters only for the write conflict rule of
    /// snapshot isolation.
    pub(super) fn unordered_keys(&self) -> impl Iterator<Item = TxnKey> {
        let is_snapshot = self.level.isolation == Isolation::SnapshotIsolation;
        let keys = (0..self.facts.keys.len() as u32).map(TxnKey);
        keys.filter(move |&key| {
            self.facts.unordered_versions(key).len() > 1
                && (is_snapshot || !self.facts.keys[key.0 as usize].is_list)
        })
    }

    pub(super) fn has_unordered_keys(&self) -> bool {
        self.unordered_keys().next().is_some()
    }

    pub(super) fn build_graph(&self, inferred: &[InferredWwEdge]) -> DependencyGraph {
        DependencyGraph::from_edges(self.n_vertices as usize, |add_edge| {
            self.add_all_edges(add_edge);
            inferred.iter().for_each(|edge| {
                add_edge(edge.first, edge.second, DependencyKind::InferredWriteWrite)
            });
        })
    }

    /// Builds the visibility graph, which has only wr, session and real-time edges.
    pub(super) fn visibility_graph(&self) -> DependencyGraph {
        DependencyGraph::from_edges(self.n_vertices as usize, |add_edge| {
            self.add_session_and_time_edges(add_edge);
            self.add_wr_edges(add_edge);
        })
    }

    fn add_wr_edges(&self, add_edge: &mut dyn FnMut(u32, u32, DependencyKind)) {
        for reader in 0..self.facts.len() as u32 {
            for read in self.facts.reads_of(reader) {
                if let Some(writer) = self.facts.writer(read.version) {
                    add_edge(
                        self.commit_vertex(writer),
                        self.snapshot_vertex(reader),
                        DependencyKind::WriteRead,
                    );
                }
            }
        }
    }

    fn add_all_edges(&self, add_edge: &mut dyn FnMut(u32, u32, DependencyKind)) {
        let facts = self.facts;
        if self.is_split {
            for transaction in 0..facts.len() as u32 {
                add_edge(
                    self.snapshot_vertex(transaction),
                    self.commit_vertex(transaction),
                    DependencyKind::SnapshotToCommit,
                );
            }
        }
        self.add_session_and_time_edges(add_edge);
        for key in 0..facts.keys.len() as u32 {
            self.add_ww_edges(TxnKey(key), add_edge);
        }
        if self.level.isolation == Isolation::ReadUncommitted {
            return;
        }
        self.add_wr_edges(add_edge);
        if self.level.isolation < Isolation::Prefix {
            return;
        }
        for reader in 0..facts.len() as u32 {
            for read in facts.reads_of(reader) {
                self.add_rw_edges(reader, read.key, read.version, add_edge);
            }
        }
    }

    fn add_session_and_time_edges(&self, add_edge: &mut dyn FnMut(u32, u32, DependencyKind)) {
        let times = &self.facts.times;
        if self.level.order == OrderConstraint::Free {
            return;
        }
        for (transaction, &previous) in (0_u32..).zip(&times.previous) {
            if previous != NONE {
                add_edge(
                    self.commit_vertex(previous),
                    self.snapshot_vertex(transaction),
                    DependencyKind::Session,
                );
            }
        }
        for &(previous, transaction) in &times.also_previous {
            add_edge(
                self.commit_vertex(previous),
                self.snapshot_vertex(transaction),
                DependencyKind::Session,
            );
        }
        if self.level.order == OrderConstraint::Session {
            return;
        }
        let barrier = |number: u32| self.first_barrier + number;
        for number in 1..times.n_barriers {
            add_edge(barrier(number - 1), barrier(number), DependencyKind::RealTime);
        }
        for transaction in 0..self.facts.len() as u32 {
            if self
                .ignores_real_time
                .get(transaction as usize)
                .is_some_and(|ignores_real_time| *ignores_real_time)
            {
                continue;
            }
            let (before, after) = (
                times.completion_barrier[transaction as usize],
                times.invocation_barrier[transaction as usize],
            );
            if before != NONE {
                add_edge(
                    self.commit_vertex(transaction),
                    barrier(before),
                    DependencyKind::RealTime,
                );
            }
            if after != NONE && self.facts.committed[transaction as usize] {
                add_edge(
                    barrier(after),
                    self.snapshot_vertex(transaction),
                    DependencyKind::RealTime,
                );
            }
        }
    }

    fn add_ww_edges(&self, key: TxnKey, add_edge: &mut dyn FnMut(u32, u32, DependencyKind)) {
        let facts = self.facts;
        if self.level.isolation == Isolation::ReadUncommitted
            && facts.keys[key.0 as usize].is_inferred
        {
            return;
        }
        let writer = |version: u32| facts.versions[version as usize].transaction;
        let mut overwrite = |first: u32, second: u32| {
            let second = if self.level.isolation == Isolation::SnapshotIsolation {
                self.snapshot_vertex(writer(second))
            } else {
                self.commit_vertex(writer(second))
            };
            add_edge(self.commit_vertex(writer(first)), second, DependencyKind::WriteWrite);
        };
        let (ordered, unordered) = (facts.ordered_versions(key), facts.unordered_versions(key));
        ordered.windows(2).for_each(|pair| overwrite(pair[0], pair[1]));
        if let Some(&last) = ordered.last() {
            unordered.iter().for_each(|&version| overwrite(last, version));
        }
        if let Some(fan) = self.fan_start(key) {
            let n = unordered.len() as u32;
            for (index, &version) in (0_u32..).zip(unordered) {
                add_edge(
                    fan + index,
                    self.commit_vertex(writer(version)),
                    DependencyKind::ReadWrite,
                );
                add_edge(
                    fan + n + index,
                    self.commit_vertex(writer(version)),
                    DependencyKind::ReadWrite,
                );
                if index > 0 {
                    add_edge(fan + index - 1, fan + index, DependencyKind::ReadWrite);
                    add_edge(fan + n + index, fan + n + index - 1, DependencyKind::ReadWrite);
                }
            }
        }
    }

    /// Returns the first fan-out vertex of `key`, if it has any. They form two chains: one reaches
    /// all later unordered versions, the other all earlier ones.
    fn fan_start(&self, key: TxnKey) -> Option<u32> {
        let fan = self.fan_starts.get(key.0 as usize)?;
        (self.facts.unordered_versions(key).len() > DIRECT_EDGES_MAX).then_some(*fan)
    }

    /// Returns each vertex of the forward fan-out chains with the first writer that it reaches.
    pub(super) fn forward_fan_vertices(&self) -> impl Iterator<Item = (u32, u32)> {
        (0..self.fan_starts.len() as u32).map(TxnKey).flat_map(move |key| {
            let fan = self.fan_start(key).into_iter();
            fan.flat_map(move |fan| (fan..).zip(self.facts.unordered_versions(key))).map(
                |(vertex, &version)| (vertex, self.facts.versions[version as usize].transaction),
            )
        })
    }

    /// Adds rw edges from `reader` to the writers of the versions that may directly follow
    /// `version`.
    fn add_rw_edges(
        &self,
        reader: u32,
        key: TxnKey,
        version: u32,
        add_edge: &mut dyn FnMut(u32, u32, DependencyKind),
    ) {
        let facts = self.facts;
        let mut add_edge_to = |writer: u32| {
            if writer != reader {
                add_edge(
                    self.snapshot_vertex(reader),
                    self.commit_vertex(writer),
                    DependencyKind::ReadWrite,
                );
            }
        };
        let writer = |version: u32| facts.versions[version as usize].transaction;
        let next = match facts.versions.get(version as usize) {
            None => 0,
            Some(seen) if seen.rank == UNORDERED => {
                let successor = facts.successors[version as usize];
                if successor != INITIAL {
                    add_edge_to(writer(successor));
                }
                return;
            }
            Some(seen) => seen.rank as usize + 1,
        };
        if let Some(&next) = facts.ordered_versions(key).get(next) {
            add_edge_to(writer(next));
            return;
        }
        let unordered = facts.unordered_versions(key);
        let Some(fan) = self.fan_start(key) else {
            unordered.iter().for_each(|&version| add_edge_to(writer(version)));
            return;
        };
        let begin = self.snapshot_vertex(reader);
        let own = facts.version_of(reader, key).and_then(|own| unordered.binary_search(&own).ok());
        match own.map(|own| own as u32) {
            None => add_edge(begin, fan, DependencyKind::ReadWrite),
            Some(own) => {
                let n = unordered.len() as u32;
                if own + 1 < n {
                    add_edge(begin, fan + own + 1, DependencyKind::ReadWrite);
                }
                if own > 0 {
                    add_edge(begin, fan + n + own - 1, DependencyKind::ReadWrite);
                }
            }
        }
    }
}

/// An inferred ww dependency: `first` wrote `key` before `second`, because `first` is visible to
/// `reader`, which read the key from `second`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct InferredWwEdge {
    pub(super) first: u32,
    pub(super) second: u32,
    pub(super) reader: u32,
    pub(super) key: TxnKey,
}
