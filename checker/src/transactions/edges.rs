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

/// Maximum number of rw edges from one read to writers whose order is unknown. With more writers,
/// the read links to them through shared intermediate vertices, which keeps the graph small.
const DIRECT_EDGES_MAX: usize = 8;

/// Builds the dependency graph for one isolation level and numbers its vertices. Transactions come
/// first, followed by auxiliary vertices, which only serve to reduce the number of edges.
pub(super) struct DependencyGraphBuilder<'f, 'a> {
    pub(super) facts: &'f TxnFacts<'a>,
    pub(super) level: IsolationLevel,
    /// Whether each transaction has separate snapshot and commit vertices.
    pub(super) is_split: bool,
    /// For each key, the number of its first auxiliary vertex. A key has such vertices only if many
    /// of its writes are in an unknown order; its readers then share them instead of each having an
    /// rw edge to every writer.
    first_aux_vertices: Vec<u32>,
    /// For each key, how many of its versions of unknown order get rw edges.
    n_rw_targets: Vec<usize>,
    first_barrier: u32,
    pub(super) n_vertices: u32,
    /// For each transaction, whether to omit its real-time edges. Empty if none are omitted.
    ignores_real_time: Vec<bool>,
}

impl<'f, 'a> DependencyGraphBuilder<'f, 'a> {
    pub(super) fn new(
        facts: &'f TxnFacts<'a>,
        level: IsolationLevel,
    ) -> DependencyGraphBuilder<'f, 'a> {
        let keys = (0..facts.keys.len() as u32).map(TxnKey);
        let n_rw_targets = keys.map(|key| facts.unordered_versions(key).len()).collect();
        DependencyGraphBuilder::with_rw_targets(facts, level, n_rw_targets)
    }

    /// Like [`new`](DependencyGraphBuilder::new), but omits the rw edges to writers of unknown order
    /// that real time already implies. With blind writes, they are most of the graph.
    pub(super) fn without_implied_edges(
        facts: &'f TxnFacts<'a>,
        level: IsolationLevel,
    ) -> DependencyGraphBuilder<'f, 'a> {
        if level.order != OrderConstraint::RealTime || level.isolation < Isolation::Prefix {
            return DependencyGraphBuilder::new(facts, level);
        }
        // For each key, the last reader to complete among those that precede such writers.
        let mut last_readers: Vec<Option<u32>> = vec![None; facts.keys.len()];
        let barrier = |reader: &u32| facts.times.completion_barrier[*reader as usize];
        for reader in 0..facts.len() as u32 {
            for read in facts.reads_of(reader) {
                let ordered = facts.versions_with_known_order(read.key);
                if facts.writer_of(read.version).map(|_| &read.version) == ordered.last() {
                    let last = &mut last_readers[read.key.0 as usize];
                    *last = last.iter().copied().chain([reader]).max_by_key(barrier);
                }
            }
        }
        let n_rw_targets = (0..).zip(last_readers).map(|(key, reader)| {
            let needs_edge = |version: &u32| {
                let writer = facts.versions[*version as usize].transaction;
                reader.is_some_and(|reader| !facts.times.precedes_in_real_time(reader, writer))
            };
            facts
                .unordered_versions(TxnKey(key))
                .iter()
                .rposition(needs_edge)
                .map_or(0, |it| it + 1)
        });
        DependencyGraphBuilder::with_rw_targets(facts, level, n_rw_targets.collect())
    }

    fn with_rw_targets(
        facts: &'f TxnFacts<'a>,
        level: IsolationLevel,
        n_rw_targets: Vec<usize>,
    ) -> DependencyGraphBuilder<'f, 'a> {
        let isolation = level.isolation;
        let is_split = matches!(isolation, Isolation::Prefix | Isolation::SnapshotIsolation);
        let mut n_vertices = facts.len() as u32 * if is_split { 2 } else { 1 };
        let mut fan_starts = Vec::new();
        if isolation >= Isolation::Prefix {
            for &n_unordered in &n_rw_targets {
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
        DependencyGraphBuilder {
            facts,
            level,
            is_split,
            first_aux_vertices: fan_starts,
            n_rw_targets,
            first_barrier,
            n_vertices,
            ignores_real_time: Vec::new(),
        }
    }

    /// Returns a copy that also adds real-time edges, except for transactions that they would put
    /// on a cycle.
    ///
    /// Most stores nearly always respect real time, so these edges speed up the search for a valid
    /// order. They only add constraints, so any order found is also valid without them.
    pub(super) fn with_real_time_edges_outside_cycles(&self) -> DependencyGraphBuilder<'f, 'a> {
        let level = IsolationLevel { order: OrderConstraint::RealTime, ..self.level };
        let mut layout = DependencyGraphBuilder::new(self.facts, level);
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

    /// Returns the keys for which the order of writes is not fully known and must be searched for.
    ///
    /// List keys are included only under snapshot isolation. No read observed the appends in
    /// question, so their order matters only for write conflicts.
    pub(super) fn keys_with_unknown_version_order(&self) -> impl Iterator<Item = TxnKey> {
        let is_snapshot = self.level.isolation == Isolation::SnapshotIsolation;
        let keys = (0..self.facts.keys.len() as u32).map(TxnKey);
        keys.filter(move |&key| {
            self.facts.unordered_versions(key).len() > 1
                && (is_snapshot || !self.facts.keys[key.0 as usize].is_list)
        })
    }

    pub(super) fn has_unknown_version_order(&self) -> bool {
        self.keys_with_unknown_version_order().next().is_some()
    }

    pub(super) fn build_graph(&self, inferred: &[InferredWwEdge]) -> DependencyGraph {
        DependencyGraph::from_edges(self.n_vertices as usize, |add_edge| {
            self.add_all_edges(add_edge);
            inferred.iter().for_each(|edge| {
                add_edge(edge.first, edge.second, DependencyKind::InferredWriteWrite)
            });
        })
    }

    /// Builds the graph of which transactions are visible to which. It has wr, session and
    /// real-time edges, but no ww or rw edges.
    pub(super) fn visibility_graph(&self) -> DependencyGraph {
        DependencyGraph::from_edges(self.n_vertices as usize, |add_edge| {
            self.add_session_and_time_edges(add_edge);
            self.add_wr_edges(add_edge);
        })
    }

    fn add_wr_edges(&self, add_edge: &mut dyn FnMut(u32, u32, DependencyKind)) {
        for reader in 0..self.facts.len() as u32 {
            for read in self.facts.reads_of(reader) {
                if let Some(writer) = self.facts.writer_of(read.version) {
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
        for (transaction, &previous) in (0_u32..).zip(&times.session_predecessor) {
            if previous != NONE {
                add_edge(
                    self.commit_vertex(previous),
                    self.snapshot_vertex(transaction),
                    DependencyKind::Session,
                );
            }
        }
        for &(previous, transaction) in &times.extra_session_edges {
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
        let (ordered, unordered) =
            (facts.versions_with_known_order(key), facts.unordered_versions(key));
        ordered.windows(2).for_each(|pair| overwrite(pair[0], pair[1]));
        if let Some(&last) = ordered.last() {
            unordered.iter().for_each(|&version| overwrite(last, version));
        }
        if let Some(fan) = self.first_auxiliary_vertex(key) {
            let n = self.rw_targets(key).len() as u32;
            for (index, &version) in (0_u32..).zip(self.rw_targets(key)) {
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

    /// Returns the versions of unknown order that follow a read of the last ordered one by an edge.
    fn rw_targets(&self, key: TxnKey) -> &'f [u32] {
        &self.facts.unordered_versions(key)[..self.n_rw_targets[key.0 as usize]]
    }

    /// Returns the first auxiliary vertex of `key`, if it has any. These vertices let a reader
    /// reach many writers of unknown order with at most two rw edges.
    ///
    /// They form two chains. Vertex `i` of the forward chain leads to the writers from `i` upwards,
    /// and vertex `i` of the backward chain to those from `i` downwards.
    fn first_auxiliary_vertex(&self, key: TxnKey) -> Option<u32> {
        let fan = self.first_aux_vertices.get(key.0 as usize)?;
        (self.rw_targets(key).len() > DIRECT_EDGES_MAX).then_some(*fan)
    }

    /// Returns each vertex of the forward chains (see `first_auxiliary_vertex`), paired with the
    /// writing transaction that it points to.
    pub(super) fn auxiliary_vertices_with_writers(&self) -> impl Iterator<Item = (u32, u32)> {
        (0..self.first_aux_vertices.len() as u32).map(TxnKey).flat_map(move |key| {
            let fan = self.first_auxiliary_vertex(key).into_iter();
            fan.flat_map(move |fan| (fan..).zip(self.rw_targets(key))).map(|(vertex, &version)| {
                (vertex, self.facts.versions[version as usize].transaction)
            })
        })
    }

    /// Adds rw edges from `reader` to the writers of the versions that may directly follow
    /// `version_read`.
    fn add_rw_edges(
        &self,
        reader: u32,
        key: TxnKey,
        version_read: u32,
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
        let writer = |version_read: u32| facts.versions[version_read as usize].transaction;
        let next = match facts.versions.get(version_read as usize) {
            None => 0,
            Some(seen) if seen.rank == UNORDERED => {
                let successor = facts.successors[version_read as usize];
                if successor != INITIAL {
                    add_edge_to(writer(successor));
                }
                return;
            }
            Some(seen) => seen.rank as usize + 1,
        };
        if let Some(&next) = facts.versions_with_known_order(key).get(next) {
            add_edge_to(writer(next));
            return;
        }
        let unordered = self.rw_targets(key);
        let Some(fan) = self.first_auxiliary_vertex(key) else {
            unordered.iter().for_each(|&version_read| add_edge_to(writer(version_read)));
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

/// A write-write dependency deduced from a read. `reader` could see the write of `key` by `first`,
/// yet it read the write by `second`, so `first` must have written earlier.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct InferredWwEdge {
    pub(super) first: u32,
    pub(super) second: u32,
    pub(super) reader: u32,
    pub(super) key: TxnKey,
}
