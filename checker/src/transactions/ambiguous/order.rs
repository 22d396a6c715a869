//! Searches for a total order of transactions that explains every read, when a value may come from
//! several writes.
//!
//! The search maintains a total order that respects all certain edges. A read is wrong if the last
//! write before it produced another value. The read then needs one of its candidate sources, and
//! the intervening write must move before that source or after the read. Both choices are solver
//! variables. After each decision the order is repaired, and a cycle yields a conflict to learn
//! from, as in [`search`](crate::transactions::search), which knows the source of each read.

mod reads;
mod rows;
pub(super) mod solver;
mod sources;

use rustc_hash::FxHashMap;

use self::reads::{OrderedRead, ReadOrigin, reads, version_value_ids};
use self::rows::{KeyRows, RowMove};
use self::solver::{OrderSolver, SolverFailure};
use super::unique_writes::{AmbiguousRead, UniqueWriteHistory};
use crate::transactions::data::TxnKey;
use crate::transactions::edges::GraphLayout;
use crate::transactions::facts::{INITIAL, KeyVersion};
use crate::transactions::graph::DependencyGraph;
use crate::transactions::level::Isolation;
use crate::transactions::search::cdcl::{Literal, negate};
use crate::transactions::search::topo_order::IncrementalTopoOrder;
use crate::transactions::search::{OrderSearchResult, initial_priorities};

const NONE: u32 = u32::MAX;

/// Number of suspect reads to report when the search gives up.
const SUSPECTS_MAX: usize = 3;

/// The result of the order search, with the last order that it tried.
pub(super) struct AmbiguousSearchOutcome {
    pub(super) result: OrderSearchResult,
    pub(super) order: Vec<u32>,
    /// The transactions whose reads were wrong most often, worst first.
    pub(super) suspects: Vec<u32>,
    /// Whether some read has candidate sources that were not tried.
    pub(super) is_truncated: bool,
}

/// Searches for an order that extends the acyclic `graph` and explains all reads. With `only_near`,
/// an indeterminate transaction cannot take effect long after its invocation. A step of `budget` is
/// one edge visit.
pub(super) fn search_order(
    layout: &GraphLayout<'_, '_>,
    graph: &DependencyGraph,
    unique: &UniqueWriteHistory,
    only_near: bool,
    budget: &mut u64,
) -> AmbiguousSearchOutcome {
    let Some(order) = graph.topological_order_by(initial_priorities(layout)) else {
        return AmbiguousSearchOutcome {
            result: OrderSearchResult::Unknown,
            order: Vec::new(),
            suspects: Vec::new(),
            is_truncated: false,
        };
    };
    let topo_order = IncrementalTopoOrder::new(graph, order, *budget, layout.facts.stop);
    let mut search = AmbiguousOrderSearch::new(layout, topo_order, unique);
    search.only_near = only_near;
    let end = search.run();
    *budget = search.solver.topo_order.budget;
    let result = match end {
        Ok(()) => OrderSearchResult::Order(search.current_order()),
        Err(SolverFailure::GaveUp) => OrderSearchResult::Unknown,
        Err(SolverFailure::Impossible(_)) if search.is_truncated => OrderSearchResult::Unknown,
        Err(SolverFailure::Impossible(reasons)) => {
            OrderSearchResult::Impossible(search.involved_transactions(reasons))
        }
    };
    let is_truncated = search.is_truncated;
    AmbiguousSearchOutcome {
        result,
        order: search.current_order(),
        suspects: search.suspects(),
        is_truncated,
    }
}

/// The proposition that a solver variable represents. The positive literal asserts it.
#[derive(Clone, Copy)]
enum OrderProposition {
    /// The first version precedes the second in the version order.
    Order(u32, u32),
    /// The read observed this version, which may be the initial one.
    Source { read: u32, version: u32 },
}

struct AmbiguousOrderSearch<'s, 'f, 'a> {
    layout: &'s GraphLayout<'f, 'a>,
    solver: OrderSolver<'s>,
    ambiguous_reads: &'s [AmbiguousRead],
    /// The proposition of each solver variable.
    propositions: Vec<OrderProposition>,
    /// The positive literal for each pair of versions of a key, with the smaller id first.
    pair_literals: FxHashMap<(u32, u32), Literal>,
    writes: KeyRows,
    reads: KeyRows,
    register_reads: Vec<OrderedRead>,
    /// For each read, the literals of the sources tried so far. Each asserts that source.
    source_literals: FxHashMap<u32, Vec<Literal>>,
    /// Index of each transaction's first read in `register_reads`.
    first_read: Vec<u32>,
    /// For each indeterminate transaction, the literals that assert a read from it; otherwise
    /// `None`.
    observed_by: Vec<Option<Vec<Literal>>>,
    is_omitted: Vec<bool>,
    /// The value id that each version wrote. `initial_values` has the initial value id of each row.
    version_values: Vec<u32>,
    initial_values: Vec<u32>,
    /// Items to recheck: a read's index, or the number of reads plus a version id.
    queue: Vec<u32>,
    is_queued: Vec<bool>,
    /// Whether some read has candidate sources that were not tried.
    is_truncated: bool,
    only_near: bool,
    /// How often each read was found to be wrong.
    n_wrong: Vec<u32>,
}

impl<'s, 'f, 'a> AmbiguousOrderSearch<'s, 'f, 'a> {
    fn new(
        layout: &'s GraphLayout<'f, 'a>,
        topo_order: IncrementalTopoOrder<'s>,
        unique: &'s UniqueWriteHistory,
    ) -> AmbiguousOrderSearch<'s, 'f, 'a> {
        let facts = layout.facts;
        let position = |vertex: u32| topo_order.position[vertex as usize];
        let mut row_of_key = vec![NONE; facts.keys.len()];
        let mut keys: Vec<TxnKey> = layout.unordered_keys().collect();
        keys.extend(unique.ambiguous_reads.iter().map(|read| read.key));
        keys.sort_unstable();
        keys.dedup();
        for (row, key) in (0_u32..).zip(&keys) {
            row_of_key[key.0 as usize] = row;
        }
        let version_values = version_value_ids(facts, unique);
        let initial_values = keys.iter().map(|key| unique.initial_value_id(*key)).collect();
        let (readings, first_read) =
            reads(facts, unique, &version_values, |key| row_of_key[key.0 as usize] != NONE);

        let mut read_rows = vec![Vec::new(); keys.len()];
        for (number, read_entry) in (0_u32..).zip(&readings) {
            read_rows[row_of_key[read_entry.key.0 as usize] as usize].push(number);
        }
        let read_position =
            |read_entry: &OrderedRead| position(layout.snapshot_vertex(read_entry.transaction));
        let reads = KeyRows::new(read_rows, readings.iter().map(read_position).collect());
        let write_rows = keys
            .iter()
            .map(|&key| {
                facts
                    .ordered_versions(key)
                    .iter()
                    .chain(facts.unordered_versions(key))
                    .copied()
                    .collect()
            })
            .collect();
        let write_position =
            |version: &KeyVersion| position(layout.commit_vertex(version.transaction));
        let writes = KeyRows::new(write_rows, facts.versions.iter().map(write_position).collect());

        let mut queue: Vec<u32> = (0..readings.len() as u32).collect();
        queue.sort_by_key(|&read| std::cmp::Reverse(reads.position(read)));
        let observed_by = unique.omittable_transactions(facts);
        let n_reads = readings.len();
        let mut is_queued = vec![true; n_reads];
        is_queued.resize(n_reads + facts.versions.len(), false);
        let mut search = AmbiguousOrderSearch {
            layout,
            solver: OrderSolver::new(topo_order),
            ambiguous_reads: &unique.ambiguous_reads,
            propositions: Vec::new(),
            pair_literals: FxHashMap::default(),
            writes,
            reads,
            register_reads: readings,
            source_literals: FxHashMap::default(),
            first_read,
            is_omitted: observed_by.iter().map(Option::is_some).collect(),
            observed_by,
            version_values,
            initial_values,
            queue,
            is_queued,
            is_truncated: false,
            only_near: false,
            n_wrong: vec![0; n_reads],
        };
        if search.is_snapshot_isolation() {
            (0..facts.versions.len() as u32).for_each(|version| search.enqueue_version(version));
        }
        search
    }

    fn run(&mut self) -> Result<(), SolverFailure> {
        loop {
            if let Some(literal) = self.solver.propagate_next()? {
                self.apply_literal(literal)?;
                continue;
            }
            let Some(&item) = self.queue.last() else { return Ok(()) };
            if !self.repair_item(item)? {
                self.queue.pop();
                self.is_queued[item as usize] = false;
            }
        }
    }

    /// Returns the current order without the omitted transactions.
    fn current_order(&self) -> Vec<u32> {
        let is_included = |vertex: &u32| {
            let transaction = self.layout.transaction_of(*vertex);
            transaction.is_none_or(|transaction| !self.is_omitted[transaction as usize])
        };
        self.solver.topo_order.order.iter().copied().filter(is_included).collect()
    }

    fn suspects(&self) -> Vec<u32> {
        let mut reads: Vec<u32> = (0..self.register_reads.len() as u32).collect();
        reads.sort_by_key(|&read| std::cmp::Reverse(self.n_wrong[read as usize]));
        reads
            .iter()
            .take(SUSPECTS_MAX)
            .map(|&read| self.register_reads[read as usize].transaction)
            .collect()
    }

    fn is_snapshot_isolation(&self) -> bool {
        self.layout.level.isolation == Isolation::SnapshotIsolation
    }

    fn writer(&self, version: u32) -> u32 {
        self.layout.facts.versions[version as usize].transaction
    }

    /// Adds the edge that an assigned literal implies, if any.
    fn apply_literal(&mut self, literal: Literal) -> Result<(), SolverFailure> {
        let is_positive = literal.is_multiple_of(2);
        let edge = match self.propositions[literal as usize / 2] {
            OrderProposition::Order(one, two) => {
                let (first, second) = if is_positive { (one, two) } else { (two, one) };
                let second = self.writer(second);
                let next = if self.is_snapshot_isolation() {
                    self.layout.snapshot_vertex(second)
                } else {
                    self.layout.commit_vertex(second)
                };
                (self.layout.commit_vertex(self.writer(first)), next)
            }
            OrderProposition::Source { read, version } if is_positive && version != INITIAL => {
                let reader = self.register_reads[read as usize].transaction;
                self.set_omitted(self.writer(version), false);
                (
                    self.layout.commit_vertex(self.writer(version)),
                    self.layout.snapshot_vertex(reader),
                )
            }
            OrderProposition::Source { .. } => return Ok(()),
        };
        self.insert_edge(edge, &[literal])
    }

    fn insert_edge(&mut self, edge: (u32, u32), literals: &[Literal]) -> Result<(), SolverFailure> {
        if let Some(moved) = self.solver.insert_edge(edge, literals)? {
            self.requeue_moved(&moved);
        }
        Ok(())
    }

    /// Takes one step to repair a read or version. Returns `false` if the current order already
    /// satisfies it.
    fn repair_item(&mut self, item: u32) -> Result<bool, SolverFailure> {
        match item.checked_sub(self.register_reads.len() as u32) {
            None => self.repair_read(item),
            Some(version) => self.repair_write_conflict(version),
        }
    }

    /// Repairs a write conflict: under snapshot isolation, writers of one key must not overlap.
    fn repair_write_conflict(&mut self, version: u32) -> Result<bool, SolverFailure> {
        let Some((row, number)) = self.writes.locate(version) else { return Ok(false) };
        let later = &self.writes.row(row)[number + 1..];
        let next = later.iter().copied().find(|&next| self.is_included(next));
        let Some(next) = next.filter(|_| self.is_included(version)) else { return Ok(false) };
        let begin = self.layout.snapshot_vertex(self.writer(next));
        if self.writes.position(version) <= self.solver.topo_order.position[begin as usize] {
            return Ok(false);
        }
        for version in [version, next] {
            if self.is_omittable(self.writer(version)) {
                self.set_omitted(self.writer(version), true);
                return Ok(true);
            }
        }
        let literal = self.order_literal(version, next);
        if self.solver.value_of(literal).is_some() {
            // Should not happen, since the order respects every assigned literal; give up.
            return Err(SolverFailure::GaveUp);
        }
        self.solver.decide(literal);
        Ok(true)
    }

    /// Returns whether `transaction` is indeterminate and not yet observed, so it can be omitted or
    /// ordered last.
    fn is_omittable(&self, transaction: u32) -> bool {
        let literals = self.observed_by[transaction as usize].as_ref();
        literals.is_some_and(|literals| {
            !literals.iter().any(|&literal| self.solver.value_of(literal) == Some(true))
        })
    }

    /// Returns whether the writer of `version` is included in the order.
    fn is_included(&self, version: u32) -> bool {
        !self.is_omitted[self.writer(version) as usize]
    }

    fn set_omitted(&mut self, transaction: u32, is_omitted: bool) {
        if self.is_omitted[transaction as usize] != is_omitted {
            self.is_omitted[transaction as usize] = is_omitted;
            for version in self.layout.facts.versions_of(transaction) {
                self.enqueue_reads_after(version, self.writes.position(version));
            }
        }
    }

    fn repair_read(&mut self, read: u32) -> Result<bool, SolverFailure> {
        let Some((row, _)) = self.reads.locate(read) else { return Ok(false) };
        let last = self.last_version_before(row, self.reads.position(read));
        let current_value = match last {
            Some(version) => self.version_values[version as usize],
            None => self.initial_values[row as usize],
        };
        let OrderedRead { transaction: reader, value_id: seen, source, .. } =
            self.register_reads[read as usize];
        if current_value == seen {
            return Ok(false);
        }
        self.n_wrong[read as usize] += 1;
        let (source, source_literal) = match source {
            ReadOrigin::Version(version) => (version, None),
            ReadOrigin::Ambiguous(_) => match self.assigned_source(read) {
                Some((source, literal)) => (source, Some(literal)),
                None => return self.decide_source(read).map(|()| true),
            },
        };
        // A chosen source precedes the read, so there must be an earlier write.
        let Some(last) = last else { return Err(SolverFailure::GaveUp) };
        if self.is_omittable(self.writer(last)) {
            self.set_omitted(self.writer(last), true);
            return Ok(true);
        }
        let end = self.layout.commit_vertex(self.writer(last));
        let rw_edge = (self.layout.snapshot_vertex(reader), end);
        if source == INITIAL {
            self.insert_edge(rw_edge, source_literal.as_slice())?;
            return Ok(true);
        }
        let literal = self.order_literal(source, last);
        match self.solver.value_of(literal) {
            Some(true) => {
                let literals: Vec<Literal> = source_literal.into_iter().chain([literal]).collect();
                self.insert_edge(rw_edge, &literals)?;
            }
            Some(false) => return Err(SolverFailure::GaveUp),
            None => {
                let keep = self.should_move_after_read(source, last, reader);
                self.solver.decide(if keep { literal } else { negate(literal) });
            }
        }
        Ok(true)
    }

    /// Returns the last included version of `row` before `position`.
    fn last_version_before(&self, row: u32, position: u32) -> Option<u32> {
        let n_before =
            position.checked_sub(1).map_or(0, |position| self.writes.count_up_to(row, position));
        let before = self.writes.row(row)[..n_before].iter().rev();
        before.copied().find(|&version| self.is_included(version))
    }

    /// Returns whether a version between a read and its source should move after the read rather
    /// than before the source.
    fn should_move_after_read(&self, source: u32, between: u32, reader: u32) -> bool {
        // An order that contradicts real time is rarely right, even if the level allows it.
        let times = &self.layout.facts.times;
        let (writer, next_writer) = (self.writer(source), self.writer(between));
        let (keep_defies_time, swap_defies_time) = (
            times.precedes_in_real_time(next_writer, reader),
            times.precedes_in_real_time(writer, next_writer),
        );
        if keep_defies_time != swap_defies_time {
            return swap_defies_time;
        }
        let position = self.writes.position(between);
        let read = self.solver.topo_order.position[self.layout.snapshot_vertex(reader) as usize];
        read.saturating_sub(position) <= position.saturating_sub(self.writes.position(source))
    }

    /// Returns the literal that orders version `first` before `second`, creating its variable if
    /// needed.
    fn order_literal(&mut self, first: u32, second: u32) -> Literal {
        let pair = (first.min(second), first.max(second));
        let literal = *self.pair_literals.entry(pair).or_insert_with(|| {
            self.propositions.push(OrderProposition::Order(pair.0, pair.1));
            self.solver.new_variable()
        });
        if first < second { literal } else { negate(literal) }
    }

    /// Updates the positions of the moved vertices' reads and writes, and queues the affected
    /// items.
    fn requeue_moved(&mut self, moved: &[u32]) {
        let layout = self.layout;
        for &vertex in moved {
            let Some(transaction) = layout.transaction_of(vertex) else { continue };
            let position = self.solver.topo_order.position[vertex as usize];
            if layout.snapshot_vertex(transaction) == vertex {
                for read in self.reads_of(transaction) {
                    self.reads.move_to(read, position);
                    self.enqueue(read);
                }
            }
            for version in layout.facts.versions_of(transaction) {
                if layout.commit_vertex(transaction) == vertex
                    && self.writes.locate(version).is_some()
                {
                    self.move_version(version, position);
                }
                if self.is_snapshot_isolation() {
                    self.enqueue_version(version);
                }
            }
        }
    }

    /// Moves a version and queues the reads that it passes. If it passes other versions, the reads
    /// that follow it are queued too.
    fn move_version(&mut self, version: u32, position: u32) {
        let RowMove { between: (first, last), has_passed } = self.writes.move_to(version, position);
        let Some((row, _)) = self.writes.locate(version).filter(|_| self.is_included(version))
        else {
            return;
        };
        for number in self.reads.count_up_to(row, first)..self.reads.count_up_to(row, last) {
            self.enqueue(self.reads.row(row)[number]);
        }
        if has_passed {
            self.enqueue_reads_after(version, last);
        }
    }

    fn reads_of(&self, transaction: u32) -> std::ops::Range<u32> {
        let position = transaction as usize;
        self.first_read[position]..self.first_read[position + 1]
    }

    /// Queues the reads of `version`'s key from `position` up to the next included version.
    fn enqueue_reads_after(&mut self, version: u32, position: u32) {
        let Some((row, _)) = self.writes.locate(version) else { return };
        let later = &self.writes.row(row)[self.writes.count_up_to(row, position)..];
        let next = later.iter().copied().find(|&next| self.is_included(next));
        let until = next.map_or(NONE, |next| self.writes.position(next));
        for number in self.reads.count_up_to(row, position)..self.reads.count_up_to(row, until) {
            self.enqueue(self.reads.row(row)[number]);
        }
        if self.is_snapshot_isolation() {
            self.enqueue_version(version);
        }
    }

    /// Queues a version and its predecessor for the write conflict check.
    fn enqueue_version(&mut self, version: u32) {
        let Some((row, number)) = self.writes.locate(version) else { return };
        let n_reads = self.register_reads.len() as u32;
        self.enqueue(n_reads + version);
        let before = self.writes.row(row)[..number].iter().rev();
        if let Some(previous) = before.copied().find(|&previous| self.is_included(previous)) {
            self.enqueue(n_reads + previous);
        }
    }

    fn enqueue(&mut self, item: u32) {
        if !std::mem::replace(&mut self.is_queued[item as usize], true) {
            self.queue.push(item);
        }
    }

    /// Returns the transactions on all cycles from which these reasons were derived.
    fn involved_transactions(&self, reasons: Vec<u32>) -> Vec<u32> {
        let vertices = self.solver.involved_vertices(reasons).into_iter();
        let mut involved: Vec<u32> =
            vertices.filter_map(|vertex| self.layout.transaction_of(vertex)).collect();
        involved.sort_unstable();
        involved.dedup();
        involved
    }
}
