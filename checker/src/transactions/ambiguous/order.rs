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

use self::reads::{ReadOrigin, RegisterRead, collect_register_reads, version_value_ids};
use self::rows::{PositionChange, SortedItemsByKey};
use self::solver::{OrderSolver, SolverFailure};
use super::unique_writes::{AmbiguousRead, UniqueWriteHistory};
use crate::transactions::data::TxnKey;
use crate::transactions::edges::DependencyGraphBuilder;
use crate::transactions::facts::{INITIAL, KeyVersion};
use crate::transactions::graph::DependencyGraph;
use crate::transactions::level::Isolation;
use crate::transactions::search::cdcl::{Literal, negate};
use crate::transactions::search::topo_order::IncrementalTopoOrder;
use crate::transactions::search::{OrderSearchResult, initial_priorities};

const NONE: u32 = u32::MAX;

/// Maximum number of transactions to report as likely causes when the search for an order gives up.
const SUSPECTS_MAX: usize = 3;

/// The result of the search for a transaction order that explains all reads, with the last order
/// that it tried.
pub(super) struct AmbiguousSearchOutcome {
    pub(super) result: OrderSearchResult,
    pub(super) order: Vec<u32>,
    /// The likely causes of a failed search: the transactions whose reads most often conflicted
    /// with the orders tried, most frequent first.
    pub(super) suspects: Vec<u32>,
    /// Whether the search skipped some writes that a read may have observed.
    pub(super) is_truncated: bool,
}

/// Searches for a total order of the transactions that respects the acyclic `graph` and explains
/// every read. If `only_nearby_writes` is set, assumes that an indeterminate transaction cannot
/// take effect long after its invocation. `budget` limits the number of graph edges visited.
pub(super) fn search_transaction_order(
    layout: &DependencyGraphBuilder<'_, '_>,
    graph: &DependencyGraph,
    unique: &UniqueWriteHistory,
    only_nearby_writes: bool,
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
    search.only_near = only_nearby_writes;
    let end = search.run();
    *budget = search.solver.topo_order.budget;
    let result = match end {
        Ok(()) => OrderSearchResult::Order(search.current_order()),
        Err(SolverFailure::GaveUp) => OrderSearchResult::Unknown,
        Err(SolverFailure::Impossible(_)) if search.is_truncated => OrderSearchResult::Unknown,
        Err(SolverFailure::Impossible(reasons)) => {
            OrderSearchResult::Impossible(search.transactions_in_conflicts(reasons))
        }
    };
    let is_truncated = search.is_truncated;
    AmbiguousSearchOutcome {
        result,
        order: search.current_order(),
        suspects: search.most_conflicting_transactions(),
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
    layout: &'s DependencyGraphBuilder<'f, 'a>,
    solver: OrderSolver<'s>,
    ambiguous_reads: &'s [AmbiguousRead],
    /// The meaning of each SAT variable, indexed by variable.
    propositions: Vec<OrderProposition>,
    /// Maps two versions `(a, b)` of one key, with IDs `a < b`, to the SAT literal that means "`a`
    /// precedes `b`".
    pair_literals: FxHashMap<(u32, u32), Literal>,
    writes: SortedItemsByKey,
    reads: SortedItemsByKey,
    register_reads: Vec<RegisterRead>,
    /// For each read, the SAT literals that mean "this read observed write W", one for each W tried
    /// so far.
    source_literals: FxHashMap<u32, Vec<Literal>>,
    /// For each transaction, the index in `register_reads` at which its reads begin.
    first_read: Vec<u32>,
    /// For each indeterminate transaction, the SAT literals that mean "some read observed this
    /// transaction's write". `None` for all other transactions.
    observed_by: Vec<Option<Vec<Literal>>>,
    is_omitted: Vec<bool>,
    /// The ID of the value stored by each version, that is, by each write of a key.
    version_value_ids: Vec<u32>,
    initial_values: Vec<u32>,
    /// Reads and versions that must be checked against the current order. A read is stored as its
    /// index, and a version as `register_reads.len()` plus its ID.
    queue: Vec<u32>,
    is_queued: Vec<bool>,
    /// True if the search did not try every write that a read may have observed, so that its
    /// failure proves nothing.
    is_truncated: bool,
    only_near: bool,
    /// For each read, how often it was found to be inconsistent with the order being tried.
    n_conflicts: Vec<u32>,
}

impl<'s, 'f, 'a> AmbiguousOrderSearch<'s, 'f, 'a> {
    fn new(
        layout: &'s DependencyGraphBuilder<'f, 'a>,
        topo_order: IncrementalTopoOrder<'s>,
        unique_writes: &'s UniqueWriteHistory,
    ) -> AmbiguousOrderSearch<'s, 'f, 'a> {
        let facts = layout.facts;
        let position = |vertex: u32| topo_order.position[vertex as usize];
        let mut row_of_key = vec![NONE; facts.keys.len()];
        let mut keys: Vec<TxnKey> = layout.keys_with_unknown_version_order().collect();
        keys.extend(unique_writes.ambiguous_reads.iter().map(|read| read.key));
        keys.sort_unstable();
        keys.dedup();
        for (row, key) in (0_u32..).zip(&keys) {
            row_of_key[key.0 as usize] = row;
        }
        let version_values = version_value_ids(facts, unique_writes);
        let initial_values = keys.iter().map(|key| unique_writes.initial_state_id(*key)).collect();
        let (readings, first_read) =
            collect_register_reads(facts, unique_writes, &version_values, |key| {
                row_of_key[key.0 as usize] != NONE
            });

        let mut read_rows = vec![Vec::new(); keys.len()];
        for (number, read_entry) in (0_u32..).zip(&readings) {
            read_rows[row_of_key[read_entry.key.0 as usize] as usize].push(number);
        }
        let read_position =
            |read_entry: &RegisterRead| position(layout.snapshot_vertex(read_entry.transaction));
        let reads = SortedItemsByKey::new(read_rows, readings.iter().map(read_position).collect());
        let write_rows = keys
            .iter()
            .map(|&key| {
                facts
                    .versions_with_known_order(key)
                    .iter()
                    .chain(facts.unordered_versions(key))
                    .copied()
                    .collect()
            })
            .collect();
        let write_position =
            |version: &KeyVersion| position(layout.commit_vertex(version.transaction));
        let writes =
            SortedItemsByKey::new(write_rows, facts.versions.iter().map(write_position).collect());

        let mut queue: Vec<u32> = (0..readings.len() as u32).collect();
        queue.sort_by_key(|&read| std::cmp::Reverse(reads.position(read)));
        let observed_by = unique_writes.find_possibly_aborted_transactions(facts);
        let n_reads = readings.len();
        let mut is_queued = vec![true; n_reads];
        is_queued.resize(n_reads + facts.versions.len(), false);
        let mut search = AmbiguousOrderSearch {
            layout,
            solver: OrderSolver::new(topo_order),
            ambiguous_reads: &unique_writes.ambiguous_reads,
            propositions: Vec::new(),
            pair_literals: FxHashMap::default(),
            writes,
            reads,
            register_reads: readings,
            source_literals: FxHashMap::default(),
            first_read,
            is_omitted: observed_by.iter().map(Option::is_some).collect(),
            observed_by,
            version_value_ids: version_values,
            initial_values,
            queue,
            is_queued,
            is_truncated: false,
            only_near: false,
            n_conflicts: vec![0; n_reads],
        };
        if search.is_snapshot_isolation() {
            (0..facts.versions.len() as u32)
                .for_each(|version| search.queue_write_conflict_check(version));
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
            if !self.fix_order_for_queued_item(item)? {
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

    fn most_conflicting_transactions(&self) -> Vec<u32> {
        let mut reads: Vec<u32> = (0..self.register_reads.len() as u32).collect();
        reads.sort_by_key(|&read| std::cmp::Reverse(self.n_conflicts[read as usize]));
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

    /// Adds to the dependency graph the edge, if any, that follows from `literal` being true.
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
                self.set_assumed_aborted(self.writer(version), false);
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
            self.update_positions_after_reorder(&moved);
        }
        Ok(())
    }

    /// Checks a queued read or version against the current transaction order, and takes one step to
    /// resolve a conflict. Returns `false` if there was no conflict.
    fn fix_order_for_queued_item(&mut self, item: u32) -> Result<bool, SolverFailure> {
        match item.checked_sub(self.register_reads.len() as u32) {
            None => self.repair_read(item),
            Some(version) => self.resolve_write_conflict(version),
        }
    }

    /// Takes one step to separate the writer of `version` from the key's next writer, since
    /// snapshot isolation forbids them to overlap. Returns `false` if they do not overlap.
    fn resolve_write_conflict(&mut self, version: u32) -> Result<bool, SolverFailure> {
        let Some((row, number)) = self.writes.locate(version) else { return Ok(false) };
        let later = &self.writes.row(row)[number + 1..];
        let next = later.iter().copied().find(|&next| self.is_writer_assumed_committed(next));
        let Some(next) = next.filter(|_| self.is_writer_assumed_committed(version)) else {
            return Ok(false);
        };
        let begin = self.layout.snapshot_vertex(self.writer(next));
        if self.writes.position(version) <= self.solver.topo_order.position[begin as usize] {
            return Ok(false);
        }
        for version in [version, next] {
            if self.may_be_assumed_aborted(self.writer(version)) {
                self.set_assumed_aborted(self.writer(version), true);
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

    /// Returns whether `transaction` can be left out of the order, or placed last. It must be
    /// indeterminate, and no read may currently be assumed to observe its writes.
    fn may_be_assumed_aborted(&self, transaction: u32) -> bool {
        let literals = self.observed_by[transaction as usize].as_ref();
        literals.is_some_and(|literals| {
            !literals.iter().any(|&literal| self.solver.value_of(literal) == Some(true))
        })
    }

    /// Returns whether the search currently assumes that the transaction that wrote `version`
    /// committed.
    fn is_writer_assumed_committed(&self, version: u32) -> bool {
        !self.is_omitted[self.writer(version) as usize]
    }

    fn set_assumed_aborted(&mut self, transaction: u32, is_aborted: bool) {
        if self.is_omitted[transaction as usize] != is_aborted {
            self.is_omitted[transaction as usize] = is_aborted;
            for version in self.layout.facts.versions_of(transaction) {
                self.queue_reads_until_next_version(version, self.writes.position(version));
            }
        }
    }

    fn repair_read(&mut self, read: u32) -> Result<bool, SolverFailure> {
        let Some((row, _)) = self.reads.locate(read) else { return Ok(false) };
        let last = self.last_version_before(row, self.reads.position(read));
        let current_value = match last {
            Some(version) => self.version_value_ids[version as usize],
            None => self.initial_values[row as usize],
        };
        let RegisterRead { transaction: reader, value_id: seen, source, .. } =
            self.register_reads[read as usize];
        if current_value == seen {
            return Ok(false);
        }
        self.n_conflicts[read as usize] += 1;
        let (source, source_literal) = match source {
            ReadOrigin::Version(version) => (version, None),
            ReadOrigin::Ambiguous(_) => match self.assumed_observed_version(read) {
                Some((source, literal)) => (source, Some(literal)),
                None => return self.decide_source(read).map(|()| true),
            },
        };
        // A chosen source precedes the read, so there must be an earlier write.
        let Some(last) = last else { return Err(SolverFailure::GaveUp) };
        if self.may_be_assumed_aborted(self.writer(last)) {
            self.set_assumed_aborted(self.writer(last), true);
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
                let keep = self.should_move_write_after_reader(source, last, reader);
                self.solver.decide(if keep { literal } else { negate(literal) });
            }
        }
        Ok(true)
    }

    /// Returns the key's last version before `position` in the transaction order. Skips the
    /// versions of transactions that are assumed to have aborted.
    fn last_version_before(&self, key_index: u32, position: u32) -> Option<u32> {
        let n_before = position
            .checked_sub(1)
            .map_or(0, |position| self.writes.count_items_up_to(key_index, position));
        let before = self.writes.row(key_index)[..n_before].iter().rev();
        before.copied().find(|&version| self.is_writer_assumed_committed(version))
    }

    /// Chooses how to fix an order in which a write lies between a read and the version that it
    /// observed. Returns true to move that write after the reader, and false to move it before the
    /// observed version.
    fn should_move_write_after_reader(
        &self,
        observed_version: u32,
        intervening_version: u32,
        reader: u32,
    ) -> bool {
        // An order that contradicts real time is rarely right, even if the level allows it.
        let times = &self.layout.facts.times;
        let (writer, next_writer) =
            (self.writer(observed_version), self.writer(intervening_version));
        let (keep_defies_time, swap_defies_time) = (
            times.precedes_in_real_time(next_writer, reader),
            times.precedes_in_real_time(writer, next_writer),
        );
        if keep_defies_time != swap_defies_time {
            return swap_defies_time;
        }
        let position = self.writes.position(intervening_version);
        let read = self.solver.topo_order.position[self.layout.snapshot_vertex(reader) as usize];
        read.saturating_sub(position)
            <= position.saturating_sub(self.writes.position(observed_version))
    }

    /// Returns the SAT literal that means "version `first` precedes version `second`". Creates the
    /// variable on first use.
    fn order_literal(&mut self, first: u32, second: u32) -> Literal {
        let pair = (first.min(second), first.max(second));
        let literal = *self.pair_literals.entry(pair).or_insert_with(|| {
            self.propositions.push(OrderProposition::Order(pair.0, pair.1));
            self.solver.new_variable()
        });
        if first < second { literal } else { negate(literal) }
    }

    /// Updates the positions of the reads and writes of vertices that moved in the topological
    /// order, and queues the affected reads and versions for rechecking.
    fn update_positions_after_reorder(&mut self, moved_vertices: &[u32]) {
        let layout = self.layout;
        for &vertex in moved_vertices {
            let Some(transaction) = layout.transaction_of(vertex) else { continue };
            let position = self.solver.topo_order.position[vertex as usize];
            if layout.snapshot_vertex(transaction) == vertex {
                for read in self.reads_of(transaction) {
                    self.reads.move_to(read, position);
                    self.queue_for_recheck(read);
                }
            }
            for version in layout.facts.versions_of(transaction) {
                if layout.commit_vertex(transaction) == vertex
                    && self.writes.locate(version).is_some()
                {
                    self.set_version_position(version, position);
                }
                if self.is_snapshot_isolation() {
                    self.queue_write_conflict_check(version);
                }
            }
        }
    }

    /// Moves a version to `new_position` in the order, and queues the reads between its old and new
    /// position for rechecking. If the key's version order changed, also queues the reads after it.
    fn set_version_position(&mut self, version: u32, new_position: u32) {
        let PositionChange { position_range: (first, last), has_reordered_key: has_passed } =
            self.writes.move_to(version, new_position);
        let Some((row, _)) =
            self.writes.locate(version).filter(|_| self.is_writer_assumed_committed(version))
        else {
            return;
        };
        for number in
            self.reads.count_items_up_to(row, first)..self.reads.count_items_up_to(row, last)
        {
            self.queue_for_recheck(self.reads.row(row)[number]);
        }
        if has_passed {
            self.queue_reads_until_next_version(version, last);
        }
    }

    fn reads_of(&self, transaction: u32) -> std::ops::Range<u32> {
        let position = transaction as usize;
        self.first_read[position]..self.first_read[position + 1]
    }

    /// Queues for rechecking the reads that could observe `version`: those of its key between
    /// `position` and the key's next version. Versions that are assumed to have aborted do not
    /// count as the next one.
    fn queue_reads_until_next_version(&mut self, version: u32, position: u32) {
        let Some((row, _)) = self.writes.locate(version) else { return };
        let later = &self.writes.row(row)[self.writes.count_items_up_to(row, position)..];
        let next = later.iter().copied().find(|&next| self.is_writer_assumed_committed(next));
        let until = next.map_or(NONE, |next| self.writes.position(next));
        for number in
            self.reads.count_items_up_to(row, position)..self.reads.count_items_up_to(row, until)
        {
            self.queue_for_recheck(self.reads.row(row)[number]);
        }
        if self.is_snapshot_isolation() {
            self.queue_write_conflict_check(version);
        }
    }

    /// Queues `version` and the previous version of its key, to be checked for write-write
    /// conflicts.
    fn queue_write_conflict_check(&mut self, version: u32) {
        let Some((row, number)) = self.writes.locate(version) else { return };
        let n_reads = self.register_reads.len() as u32;
        self.queue_for_recheck(n_reads + version);
        let before = self.writes.row(row)[..number].iter().rev();
        if let Some(previous) =
            before.copied().find(|&previous| self.is_writer_assumed_committed(previous))
        {
            self.queue_for_recheck(n_reads + previous);
        }
    }

    fn queue_for_recheck(&mut self, read_or_version: u32) {
        if !std::mem::replace(&mut self.is_queued[read_or_version as usize], true) {
            self.queue.push(read_or_version);
        }
    }

    /// Returns the transactions that prove that no valid order exists. They lie on the dependency
    /// cycles from which the SAT solver derived `reason_ids`.
    fn transactions_in_conflicts(&self, reason_ids: Vec<u32>) -> Vec<u32> {
        let vertices = self.solver.involved_vertices(reason_ids).into_iter();
        let mut involved: Vec<u32> =
            vertices.filter_map(|vertex| self.layout.transaction_of(vertex)).collect();
        involved.sort_unstable();
        involved.dedup();
        involved
    }
}
