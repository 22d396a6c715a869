//! Searches for a valid order of all transactions when some version orders are unknown.
//!
//! The search maintains a total order that respects all certain edges. That order breaks a rule if
//! a write lies between another write and its reader or, under snapshot isolation, if two writers
//! of a key overlap. The order of those two writes becomes a solver variable. The search decides it
//! and repairs the total order until no rule is broken. A cycle is a conflict: the solver learns a
//! clause and backjumps. A conflict that depends on no decision proves that no order exists.
//!
//! The work therefore grows with the flaws of the initial order, not with the number of unordered
//! pairs. The initial order follows real time, which real stores nearly do.

pub(super) mod cdcl;
pub(super) mod topo_order;

use rustc_hash::FxHashMap;

use self::cdcl::{CdclSolver, ConflictResolution, Literal, negate};
use self::topo_order::{AddEdgeError, IncrementalTopoOrder};
use super::edges::DependencyGraphBuilder;
use super::graph::DependencyGraph;
use super::level::Isolation;

const NONE: u32 = u32::MAX;

/// The result of searching for an order of the transactions that satisfies an isolation level.
#[derive(Debug)]
pub(super) enum OrderSearchResult {
    /// A valid order exists. Holds the dependency graph's vertices in an order that satisfies the
    /// isolation level.
    Order(Vec<u32>),
    /// No valid order exists. Holds transactions that cannot be ordered so as to satisfy the
    /// isolation level.
    Impossible(Vec<u32>),
    /// The search gave up, usually because the budget ran out.
    Unknown,
}

/// Searches for version orders whose edges add no cycle to `graph`, and gives up if that has one. A
/// step of `budget` is one edge visit.
pub(super) fn search_version_orders(
    layout: &DependencyGraphBuilder<'_, '_>,
    graph: &DependencyGraph,
    budget: &mut u64,
) -> OrderSearchResult {
    let Some(order) = graph.topological_order_by(initial_priorities(layout)) else {
        return OrderSearchResult::Unknown;
    };
    let topo_order = IncrementalTopoOrder::new(graph, order, *budget, layout.facts.stop);
    let mut search = VersionOrderSearch::new(layout, topo_order);
    let end = search.run();
    *budget = search.topo_order.budget;
    match end {
        Ok(()) => OrderSearchResult::Order(search.topo_order.order),
        Err(VersionSearchFailure::GaveUp) => OrderSearchResult::Unknown,
        Err(VersionSearchFailure::Impossible(reasons)) => {
            OrderSearchResult::Impossible(search.involved_transactions(reasons))
        }
    }
}

/// Returns a function that gives each vertex of the dependency graph a sort key. Sorting by it
/// gives the search a plausible order to start from.
///
/// A commit's key is the earliest completion time among its transaction and those that read its
/// writes. A transaction that never completed is assumed to take the mean duration.
pub(super) fn initial_priorities<'a>(
    layout: &'a DependencyGraphBuilder<'_, '_>,
) -> impl Fn(u32) -> u64 + 'a {
    let facts = layout.facts;
    let transactions = &facts.history.transactions;
    let durations = transactions
        .iter()
        .filter(|transaction| transaction.returned_ns != u64::MAX)
        .map(|transaction| transaction.returned_ns.saturating_sub(transaction.invoked_ns));
    let (sum, count) = durations
        .fold((0_u128, 0_u128), |(sum, count), duration| (sum + u128::from(duration), count + 1));
    let mean_ns = (sum / count.max(1)) as u64;
    let mut ends: Vec<u64> = transactions
        .iter()
        .map(|transaction| match transaction.returned_ns {
            u64::MAX => transaction.invoked_ns.saturating_add(mean_ns),
            returned_ns => returned_ns,
        })
        .collect();
    for reader in 0..facts.len() as u32 {
        for read in facts.reads_of(reader) {
            if let Some(writer) = facts.writer_of(read.version) {
                let end = &mut ends[writer as usize];
                *end = (*end).min(transactions[reader as usize].returned_ns);
            }
        }
    }
    // A fan-out vertex gets the time of the writer that it leads to. With priority 0, its whole
    // chain would lie between any two early vertices.
    let mut writers = vec![NONE; layout.n_vertices as usize];
    for (vertex, writer) in layout.auxiliary_vertices_with_writers() {
        writers[vertex as usize] = writer;
    }
    move |vertex| match layout.transaction_of(vertex) {
        Some(transaction) if layout.is_split && vertex == layout.snapshot_vertex(transaction) => {
            transactions[transaction as usize].invoked_ns
        }
        Some(transaction) => ends[transaction as usize],
        None => ends.get(writers[vertex as usize] as usize).copied().unwrap_or(0),
    }
}

enum VersionSearchFailure {
    GaveUp,
    /// Every version order leads to a cycle. Holds the IDs of the steps in the solver's proof of
    /// that.
    Impossible(Vec<u32>),
}

struct VersionOrderSearch<'s, 'f, 'a> {
    layout: &'s DependencyGraphBuilder<'f, 'a>,
    topo_order: IncrementalTopoOrder<'s>,
    sat: CdclSolver,
    /// Maps two versions `(a, b)` of one key, with `a < b`, to the literal that means "`a` precedes
    /// `b`".
    pair_literals: FxHashMap<(u32, u32), Literal>,
    /// The two versions that each solver variable orders.
    pairs: Vec<(u32, u32)>,
    /// For each decision level, the number of edges that the search had added before it.
    /// Backtracking truncates the edges to that number.
    n_edges: Vec<usize>,
    /// For each key with an unknown version order, its versions in the current order.
    version_lists: Vec<Vec<u32>>,
    /// The location of each version in `version_lists`, as `(index of the list, index within the
    /// list)`.
    list_positions: Vec<(u32, u32)>,
    readers: VersionReaders,
    /// The versions to recheck.
    queue: Vec<u32>,
    is_queued: Vec<bool>,
}

/// Two consecutive versions of a key whose writers or readers violate the isolation level in the
/// current transaction order.
struct MisorderedPair {
    /// The solver literal that is true if the two versions stay in their current order.
    literal: Literal,
    /// Whether the solver should first try keeping the two versions in their current order, rather
    /// than swapping them.
    prefers_current_order: bool,
}

/// An index from each version to the transactions that read it.
struct VersionReaders {
    offsets: Vec<u32>,
    readers: Vec<u32>,
}

impl VersionReaders {
    fn new(layout: &DependencyGraphBuilder<'_, '_>) -> VersionReaders {
        let facts = layout.facts;
        let mut offsets = vec![0_u32; facts.versions.len() + 2];
        for read in &facts.reads {
            if let Some(count) = offsets.get_mut((read.version as usize).saturating_add(2)) {
                *count += 1;
            }
        }
        for index in 2..offsets.len() {
            offsets[index] += offsets[index - 1];
        }
        let mut readers = vec![0; offsets.last().copied().unwrap_or(0) as usize];
        for reader in 0..facts.len() as u32 {
            for read in facts.reads_of(reader) {
                if facts.writer_of(read.version).is_some() {
                    let next = &mut offsets[read.version as usize + 1];
                    readers[*next as usize] = reader;
                    *next += 1;
                }
            }
        }
        VersionReaders { offsets, readers }
    }

    fn range(&self, version: u32) -> std::ops::Range<usize> {
        let index = version as usize;
        self.offsets[index] as usize..self.offsets[index + 1] as usize
    }

    fn readers_of(&self, version: u32) -> &[u32] {
        &self.readers[self.range(version)]
    }
}

impl<'s, 'f, 'a> VersionOrderSearch<'s, 'f, 'a> {
    fn new(
        layout: &'s DependencyGraphBuilder<'f, 'a>,
        topo_order: IncrementalTopoOrder<'s>,
    ) -> Self {
        let facts = layout.facts;
        let mut lists: Vec<Vec<u32>> = layout
            .keys_with_unknown_version_order()
            .map(|key| facts.unordered_versions(key).to_vec())
            .collect();
        let mut listed = vec![(NONE, 0); facts.versions.len()];
        for (list, versions) in (0_u32..).zip(&mut lists) {
            let end = |version: &u32| {
                let writer = facts.versions[*version as usize].transaction;
                topo_order.position[layout.commit_vertex(writer) as usize]
            };
            versions.sort_by_key(end);
            for (number, &version) in (0_u32..).zip(versions.iter()) {
                listed[version as usize] = (list, number);
            }
        }
        VersionOrderSearch {
            layout,
            topo_order,
            sat: CdclSolver::default(),
            pair_literals: FxHashMap::default(),
            pairs: Vec::new(),
            n_edges: Vec::new(),
            queue: lists.iter().flatten().rev().copied().collect(),
            is_queued: listed.iter().map(|&(list, _)| list != NONE).collect(),
            version_lists: lists,
            list_positions: listed,
            readers: VersionReaders::new(layout),
        }
    }

    fn run(&mut self) -> Result<(), VersionSearchFailure> {
        loop {
            match self.sat.propagate_next() {
                Ok(Some(literal)) => {
                    if self.add_ww_edge(literal)? {
                        self.add_violated_rw_edges(literal)?;
                    }
                }
                Err(nogood) => {
                    let resolution = self.sat.learn_from_nogood(nogood);
                    self.backjump_or_fail(resolution)?;
                }
                Ok(None) => {
                    let Some(&version) = self.queue.last() else { return Ok(()) };
                    let Some(misordered) = self.find_misordered_pair(version) else {
                        self.queue.pop();
                        self.is_queued[version as usize] = false;
                        continue;
                    };
                    match self.sat.value_of(misordered.literal) {
                        Some(true) => self.add_violated_rw_edges(misordered.literal)?,
                        // Should not happen, since the order respects every assigned literal; give
                        // up.
                        Some(false) => return Err(VersionSearchFailure::GaveUp),
                        None => {
                            self.n_edges.push(self.topo_order.n_added_edges());
                            let literal = misordered.literal;
                            self.sat.decide(if misordered.prefers_current_order {
                                literal
                            } else {
                                negate(literal)
                            });
                        }
                    }
                }
            }
        }
    }

    fn backjump_or_fail(
        &mut self,
        resolution: ConflictResolution,
    ) -> Result<(), VersionSearchFailure> {
        match resolution {
            ConflictResolution::Impossible(reasons) => {
                Err(VersionSearchFailure::Impossible(reasons))
            }
            ConflictResolution::Backjump(level) => {
                if let Some(&n_edges) = self.n_edges.get(level as usize) {
                    self.topo_order.truncate_edges(n_edges);
                    self.n_edges.truncate(level as usize);
                }
                Ok(())
            }
        }
    }

    /// Returns the two versions that `literal` orders, as `(earlier, later)`.
    fn ordered_pair(&self, literal: Literal) -> (u32, u32) {
        let (one, two) = self.pairs[literal as usize / 2];
        if literal.is_multiple_of(2) { (one, two) } else { (two, one) }
    }

    /// Adds the ww edge that `literal` implies. Returns `false` if that caused a conflict.
    fn add_ww_edge(&mut self, literal: Literal) -> Result<bool, VersionSearchFailure> {
        let (first, second) = self.ordered_pair(literal);
        let (writer, next_writer) = (self.writer(first), self.writer(second));
        let is_snapshot = self.layout.level.isolation == Isolation::SnapshotIsolation;
        let next = if is_snapshot {
            self.layout.snapshot_vertex(next_writer)
        } else {
            self.layout.commit_vertex(next_writer)
        };
        self.insert_edge((self.layout.commit_vertex(writer), next), literal)
    }

    /// Adds the rw edges that follow from the version order in `literal`: from each reader of the
    /// earlier version to the writer of the later one. Edges that the topological order already
    /// satisfies are skipped.
    fn add_violated_rw_edges(&mut self, literal: Literal) -> Result<(), VersionSearchFailure> {
        let (first, second) = self.ordered_pair(literal);
        let next_writer = self.writer(second);
        let end = self.layout.commit_vertex(next_writer);
        for index in self.readers.range(first) {
            let reader = self.readers.readers[index];
            let is_late =
                self.topo_position_of_snapshot(reader) > self.topo_order.position[end as usize];
            if is_late && !self.insert_edge((self.layout.snapshot_vertex(reader), end), literal)? {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Adds an edge that `literal` implies. If it would close a cycle, learns from the conflict and
    /// returns `false`.
    fn insert_edge(
        &mut self,
        edge: (u32, u32),
        literal: Literal,
    ) -> Result<bool, VersionSearchFailure> {
        match self.topo_order.insert_edge(edge, literal) {
            Ok(moved) => {
                self.update_versions_after_reorder(&moved);
                Ok(true)
            }
            Err(AddEdgeError::Budget) => Err(VersionSearchFailure::GaveUp),
            Err(AddEdgeError::Cycle(cycle)) => {
                let mut literals = cycle.tags;
                literals.push(literal);
                let resolution = self.sat.learn_from_cycle(cycle.vertices, &literals);
                self.backjump_or_fail(resolution)?;
                Ok(false)
            }
        }
    }

    fn topo_position_of_snapshot(&self, transaction: u32) -> u32 {
        self.topo_order.position[self.layout.snapshot_vertex(transaction) as usize]
    }

    fn writer(&self, version: u32) -> u32 {
        self.layout.facts.versions[version as usize].transaction
    }

    /// Returns the literal that orders version `first` before `second`, creating its variable if
    /// needed.
    fn precedes_literal(&mut self, first: u32, second: u32) -> Literal {
        let pair = (first.min(second), first.max(second));
        let literal = *self.pair_literals.entry(pair).or_insert_with(|| {
            self.pairs.push(pair);
            self.sat.new_variable()
        });
        if first < second { literal } else { negate(literal) }
    }

    /// Checks `version` against the next version of the same key. Returns the pair if the current
    /// order of their writers and readers violates the isolation level, for example because a
    /// reader of `version` comes after the next write.
    fn find_misordered_pair(&mut self, version: u32) -> Option<MisorderedPair> {
        let (list, number) = self.list_positions[version as usize];
        let next = *self.version_lists[list as usize].get(number as usize + 1)?;
        let (writer, next_writer) = (self.writer(version), self.writer(next));
        let position = |vertex: u32| self.topo_order.position[vertex as usize];
        let (end, next_end) = (
            position(self.layout.commit_vertex(writer)),
            position(self.layout.commit_vertex(next_writer)),
        );
        let is_snapshot = self.layout.level.isolation == Isolation::SnapshotIsolation;
        if is_snapshot && end > self.topo_position_of_snapshot(next_writer) {
            return Some(MisorderedPair {
                literal: self.precedes_literal(version, next),
                prefers_current_order: true,
            });
        }
        let mut readers = self.readers.readers_of(version).iter().copied();
        let late = readers.find(|&reader| self.topo_position_of_snapshot(reader) > next_end)?;
        // An order that contradicts real time is rarely right, even if the level allows it.
        let times = &self.layout.facts.times;
        let (keep_defies_time, swap_defies_time) = (
            times.precedes_in_real_time(next_writer, late),
            times.precedes_in_real_time(writer, next_writer),
        );
        let is_near = self.topo_position_of_snapshot(late) - next_end <= next_end - end;
        let keep = if keep_defies_time == swap_defies_time { is_near } else { swap_defies_time };
        Some(MisorderedPair {
            literal: self.precedes_literal(version, next),
            prefers_current_order: keep,
        })
    }

    /// Returns the transactions involved in the solver's proof that no order exists. `reasons` are
    /// the IDs of the proof's final steps, which are traced back to dependency cycles.
    fn involved_transactions(&self, reasons: Vec<u32>) -> Vec<u32> {
        let vertices = self.sat.involved_vertices(reasons).into_iter();
        let mut involved: Vec<u32> =
            vertices.filter_map(|vertex| self.layout.transaction_of(vertex)).collect();
        involved.sort_unstable();
        involved.dedup();
        involved
    }

    /// Updates the version lists after `moved_vertices` changed position in the topological order.
    /// Versions that may have become misordered are queued to be checked again.
    fn update_versions_after_reorder(&mut self, moved_vertices: &[u32]) {
        let facts = self.layout.facts;
        for &vertex in moved_vertices {
            let Some(transaction) = self.layout.transaction_of(vertex) else { continue };
            for version in facts.versions_of(transaction) {
                if self.list_positions[version as usize].0 != NONE {
                    self.restore_version_sort_order(version);
                    self.queue_for_recheck(version);
                    let (list, number) = self.list_positions[version as usize];
                    if let Some(before) = number.checked_sub(1) {
                        self.queue_for_recheck(self.version_lists[list as usize][before as usize]);
                    }
                }
            }
            for read in facts.reads_of(transaction) {
                if self
                    .list_positions
                    .get(read.version as usize)
                    .is_some_and(|listed| listed.0 != NONE)
                {
                    self.queue_for_recheck(read.version);
                }
            }
        }
    }

    fn queue_for_recheck(&mut self, version: u32) {
        if !std::mem::replace(&mut self.is_queued[version as usize], true) {
            self.queue.push(version);
        }
    }

    /// Moves `version` within its key's list, so that the list is again sorted by the writers'
    /// commit order.
    fn restore_version_sort_order(&mut self, version: u32) {
        let facts = self.layout.facts;
        let (list, number) = self.list_positions[version as usize];
        let versions = &mut self.version_lists[list as usize];
        let end = |version: u32| {
            let writer = facts.versions[version as usize].transaction;
            self.topo_order.position[self.layout.commit_vertex(writer) as usize]
        };
        let mut number = number as usize;
        let mine = end(version);
        while number > 0 && end(versions[number - 1]) > mine {
            versions.swap(number - 1, number);
            self.list_positions[versions[number] as usize].1 = number as u32;
            number -= 1;
        }
        while number + 1 < versions.len() && end(versions[number + 1]) < mine {
            versions.swap(number + 1, number);
            self.list_positions[versions[number] as usize].1 = number as u32;
            number += 1;
        }
        self.list_positions[version as usize].1 = number as u32;
    }
}
