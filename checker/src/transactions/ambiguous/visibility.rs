//! Checks levels below prefix consistency, which allow stale reads. It searches for a source of
//! each ambiguous read such that no read misses a visible write.
//!
//! A source precedes its reader. If another writer of the same key is visible to the reader, that
//! writer must precede the source. If it cannot, the chosen sources conflict, and the solver learns
//! a clause. The rules are those of [`visibility`](crate::transactions::visibility), which knows
//! the source of each read.

use rustc_hash::FxHashMap;

use super::order::solver::{OrderSolver, SolverFailure};
use super::unique_writes::{AmbiguousRead, UniqueWriteHistory};
use crate::transactions::cycle::shortest_path;
use crate::transactions::data::{MicroOp, Outcome, TxnKey};
use crate::transactions::edges::GraphLayout;
use crate::transactions::facts::{ExternalRead, INITIAL, TxnFacts};
use crate::transactions::graph::{DependencyGraph, DependencyKind};
use crate::transactions::level::{Isolation, IsolationLevel, OrderConstraint};
use crate::transactions::precedence::{NONE, SessionFrontier};
use crate::transactions::search::OrderSearchResult;
use crate::transactions::search::cdcl::{Literal, negate};
use crate::transactions::search::topo_order::IncrementalTopoOrder;
use crate::transactions::visibility::check_visibility;

/// Maximum number of violations to process after each pass of the causal check.
const CAUSAL_BATCH_MAX: usize = 64;

/// Searches for read sources that keep `graph` acyclic and satisfy the level. `likely` has the
/// source to try first for each ambiguous read. A step of `budget` is roughly one edge visit.
pub(super) fn search_sources(
    layout: &GraphLayout<'_, '_>,
    graph: &DependencyGraph,
    unique: &UniqueWriteHistory,
    likely: &[usize],
    budget: &mut u64,
) -> OrderSearchResult {
    let Some(order) = graph.topological_order() else { return OrderSearchResult::Unknown };
    let topo_order =
        |budget: u64| IncrementalTopoOrder::new(graph, order.clone(), budget, layout.facts.stop);
    // At these levels a read depends on few others, so old decisions are rarely wrong.
    if layout.level.isolation < Isolation::Causal {
        let mut search = ReadSourceSearch::new(layout, topo_order(*budget), unique, likely);
        search.may_freeze = true;
        let end = search.run();
        *budget = search.solver.topo_order.budget;
        match end {
            Ok(()) => return OrderSearchResult::Order(search.solver.topo_order.order),
            Err(SolverFailure::GaveUp) => return OrderSearchResult::Unknown,
            Err(SolverFailure::Impossible(_)) if search.has_frozen => {}
            Err(SolverFailure::Impossible(reasons)) => return search.unsatisfiable_result(reasons),
        }
    }
    let mut search = ReadSourceSearch::new(layout, topo_order(*budget), unique, likely);
    let end = search.run();
    *budget = search.solver.topo_order.budget;
    match end {
        Ok(()) => OrderSearchResult::Order(search.solver.topo_order.order),
        Err(SolverFailure::GaveUp) => OrderSearchResult::Unknown,
        Err(SolverFailure::Impossible(reasons)) => search.unsatisfiable_result(reasons),
    }
}

/// Number of recent decisions that stay revocable when older ones are frozen.
const REVOCABLE_DECISIONS: usize = if cfg!(test) { 2 } else { 128 };

/// The position of a read in program order. Ambiguous reads are not among the stored
/// micro-operations, so they sort by index just before the next stored one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ReadPosition {
    n_before: usize,
    ambiguous_index: u32,
}

/// A read whose source version is certain or currently assigned.
#[derive(Clone, Copy)]
struct AssignedRead {
    key: TxnKey,
    version: u32,
    position: ReadPosition,
    /// The literal that asserts the source; `None` if the source is certain.
    literal: Option<Literal>,
}

struct ReadSourceSearch<'s, 'f, 'a> {
    layout: &'s GraphLayout<'f, 'a>,
    solver: OrderSolver<'s>,
    ambiguous_reads: &'s [AmbiguousRead],
    likely: &'s [usize],
    /// For each ambiguous read, the literals of the sources tried so far. Each asserts that source.
    source_literals: Vec<Vec<Literal>>,
    /// The ambiguous read and the source index that each solver variable represents.
    propositions: Vec<(u32, u32)>,
    /// Index of each transaction's first ambiguous read.
    first_ambiguous: Vec<u32>,
    /// The unambiguous reads of each transaction that also has ambiguous ones.
    certain_reads: FxHashMap<u32, Vec<AssignedRead>>,
    /// For each ambiguous read, the latest earlier writers of its key in the same session.
    session_writers: Vec<Vec<u32>>,
    /// For each key, the versions of completed writers, in completion order.
    completed_versions: Vec<Vec<u32>>,
    queue: Vec<u32>,
    /// Whether some read has candidate sources that were not tried.
    is_truncated: bool,
    /// Whether old decisions may be frozen; `has_frozen` records that some were.
    may_freeze: bool,
    has_frozen: bool,
}

impl<'s, 'f, 'a> ReadSourceSearch<'s, 'f, 'a> {
    fn new(
        layout: &'s GraphLayout<'f, 'a>,
        topo_order: IncrementalTopoOrder<'s>,
        unique: &'s UniqueWriteHistory,
        likely: &'s [usize],
    ) -> ReadSourceSearch<'s, 'f, 'a> {
        let (facts, ambiguous_reads) = (layout.facts, &unique.ambiguous_reads[..]);
        let begins = |transaction: u32| {
            ambiguous_reads.partition_point(|read| read.reader < transaction) as u32
        };
        ReadSourceSearch {
            layout,
            solver: OrderSolver::new(topo_order),
            ambiguous_reads,
            likely,
            source_literals: vec![Vec::new(); ambiguous_reads.len()],
            propositions: Vec::new(),
            first_ambiguous: (0..=facts.len() as u32).map(begins).collect(),
            certain_reads: ambiguous_reads
                .iter()
                .map(|read| (read.reader, certain_reads(facts, read.reader)))
                .collect(),
            session_writers: session_writers(facts, layout.level, ambiguous_reads),
            completed_versions: versions_by_completion(facts, layout.level),
            queue: (0..ambiguous_reads.len() as u32).rev().collect(),
            is_truncated: false,
            may_freeze: false,
            has_frozen: false,
        }
    }

    /// Converts an unsatisfiability proof into a result, which is unknown if sources were skipped.
    fn unsatisfiable_result(&self, reasons: Vec<u32>) -> OrderSearchResult {
        if self.is_truncated {
            return OrderSearchResult::Unknown;
        }
        let involved = self.solver.involved_vertices(reasons).into_iter();
        let mut involved: Vec<u32> =
            involved.filter_map(|vertex| self.layout.transaction_of(vertex)).collect();
        involved.sort_unstable();
        involved.dedup();
        OrderSearchResult::Impossible(involved)
    }

    fn run(&mut self) -> Result<(), SolverFailure> {
        loop {
            if let Some(literal) = self.solver.propagate_next()? {
                self.apply_literal(literal)?;
                continue;
            }
            self.has_frozen |=
                self.may_freeze && self.solver.freeze_old_decisions(REVOCABLE_DECISIONS);
            if let Some(&read) = self.queue.last() {
                if self.assigned_source(read).is_some() {
                    self.queue.pop();
                } else {
                    self.decide_source(read)?;
                }
                continue;
            }
            // Backjumping may have unassigned the source of an earlier read.
            let is_unassigned = |read: &u32| self.assigned_source(*read).is_none();
            self.queue = (0..self.ambiguous_reads.len() as u32).filter(is_unassigned).collect();
            if self.queue.is_empty() && !self.enforce_causality()? {
                return Ok(());
            }
        }
    }

    /// Returns the version currently assigned to an ambiguous read, if any.
    fn assigned_source(&self, read: u32) -> Option<AssignedRead> {
        let is_true = |literal: &&Literal| self.solver.value_of(**literal) == Some(true);
        let literal = *self.source_literals[read as usize].iter().find(is_true)?;
        let AmbiguousRead { key, op_index: step, .. } = self.ambiguous_reads[read as usize];
        let version = self.source_version(read, self.propositions[literal as usize / 2].1);
        Some(AssignedRead {
            key,
            version,
            position: ReadPosition { n_before: step, ambiguous_index: read },
            literal: Some(literal),
        })
    }

    fn source_version(&self, read: u32, source: u32) -> u32 {
        let read = &self.ambiguous_reads[read as usize];
        let writer = read.sources[source as usize].writer;
        let version = writer.and_then(|writer| self.layout.facts.version_of(writer, read.key));
        version.unwrap_or(INITIAL)
    }

    /// Decides on the most likely source that is still possible, or reports a conflict if there is
    /// none.
    fn decide_source(&mut self, read: u32) -> Result<(), SolverFailure> {
        let tried = &self.source_literals[read as usize];
        if let Some(&literal) =
            tried.iter().find(|&&literal| self.solver.value_of(literal).is_none())
        {
            self.solver.decide(literal);
            return Ok(());
        }
        let AmbiguousRead { reader, sources, has_more, .. } = &self.ambiguous_reads[read as usize];
        let is_new = |source: &usize| {
            !tried
                .iter()
                .any(|&literal| self.propositions[literal as usize / 2].1 as usize == *source)
        };
        let likely = self.likely.get(read as usize).copied().into_iter();
        if let Some(source) = likely.chain(0..sources.len()).find(is_new) {
            let literal = self.solver.new_variable();
            self.propositions.push((read, source as u32));
            self.source_literals[read as usize].push(literal);
            self.solver.decide(literal);
            return Ok(());
        }
        self.is_truncated |= has_more;
        let ends = sources.iter().filter_map(|source| source.writer);
        let ends = ends.map(|writer| self.layout.commit_vertex(writer));
        let involved = ends.chain([self.layout.snapshot_vertex(*reader)]).collect();
        let literals = tried.iter().copied().map(negate).collect();
        self.solver.report_conflict(involved, literals)
    }

    fn writer(&self, version: u32) -> Option<u32> {
        self.layout.facts.writer(version)
    }

    /// Adds the wr and inferred ww edges that an assigned literal implies.
    fn apply_literal(&mut self, literal: Literal) -> Result<(), SolverFailure> {
        if !literal.is_multiple_of(2) {
            return Ok(());
        }
        let (read, source) = self.propositions[literal as usize / 2];
        let AmbiguousRead { reader, key, op_index: step, .. } = self.ambiguous_reads[read as usize];
        let position = ReadPosition { n_before: step, ambiguous_index: read };
        let assigned = AssignedRead {
            key,
            version: self.source_version(read, source),
            position,
            literal: Some(literal),
        };
        if let Some(writer) = self.writer(assigned.version) {
            let edge = (self.layout.commit_vertex(writer), self.layout.snapshot_vertex(reader));
            if self.solver.insert_edge(edge, &[literal])?.is_none() {
                return Ok(());
            }
        }
        let IsolationLevel { isolation, order } = self.layout.level;
        if isolation < Isolation::MonotonicReadCommitted {
            return Ok(());
        }
        let own = self.first_ambiguous[reader as usize]..self.first_ambiguous[reader as usize + 1];
        let chosen =
            own.filter(|&other| other != read).filter_map(|other| self.assigned_source(other));
        let others: Vec<AssignedRead> =
            self.certain_reads[&reader].iter().copied().chain(chosen).collect();
        let in_program_order = isolation == Isolation::MonotonicReadCommitted;
        for other in others {
            for (first, second) in [(assigned, other), (other, assigned)] {
                if (!in_program_order || first.position < second.position)
                    && let Some(writer) = self.writer(first.version)
                    && !self.order_visible_writer(reader, writer, first.literal, second)?
                {
                    return Ok(());
                }
            }
        }
        if in_program_order || order == OrderConstraint::Free {
            return Ok(());
        }
        let earlier = self.session_writers[read as usize].clone();
        for writer in earlier.into_iter().chain(self.real_time_writers(reader, assigned)) {
            if !self.order_visible_writer(reader, writer, None, assigned)? {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Given that `writer` is visible to `reader`, orders its version of the key before the one
    /// that was read. Returns `false` if that caused a conflict.
    fn order_visible_writer(
        &mut self,
        reader: u32,
        writer: u32,
        because: Option<Literal>,
        read: AssignedRead,
    ) -> Result<bool, SolverFailure> {
        let newer = self.layout.facts.version_of(writer, read.key);
        if writer == reader || newer.is_none() || newer == Some(read.version) {
            return Ok(true);
        }
        let literals: Vec<Literal> = because.into_iter().chain(read.literal).collect();
        match self.writer(read.version) {
            Some(source) => {
                let edge = (self.layout.commit_vertex(writer), self.layout.commit_vertex(source));
                Ok(self.solver.insert_edge(edge, &literals)?.is_some())
            }
            None => {
                let involved =
                    vec![self.layout.snapshot_vertex(reader), self.layout.commit_vertex(writer)];
                self.solver.report_conflict(involved, literals)?;
                Ok(false)
            }
        }
    }

    /// Returns the writers of the key that completed before `reader` was invoked, except those that
    /// completed before the read's source was invoked.
    fn real_time_writers(&self, reader: u32, read: AssignedRead) -> Vec<u32> {
        let facts = self.layout.facts;
        let after = facts.times.invocation_barrier[reader as usize];
        if self.layout.level.order != OrderConstraint::RealTime || after == NONE {
            return Vec::new();
        }
        let source = self.writer(read.version);
        let unique = &self.completed_versions[read.key.0 as usize];
        let barrier = |version: u32| {
            facts.times.completion_barrier[facts.versions[version as usize].transaction as usize]
        };
        let n_ended = unique.partition_point(|&version| barrier(version) <= after);
        let newest = unique[..n_ended].iter().rev().filter_map(|&version| self.writer(version));
        let is_newer = |writer: &u32| {
            source.is_none_or(|source| !facts.times.precedes_in_real_time(*writer, source))
        };
        newest.take_while(is_newer).take(if source.is_none() { 1 } else { usize::MAX }).collect()
    }

    /// Enforces transitive visibility for causal consistency. Returns whether it added an edge or
    /// found a conflict.
    fn enforce_causality(&mut self) -> Result<bool, SolverFailure> {
        let (layout, level) = (self.layout, self.layout.level);
        if level.isolation != Isolation::Causal {
            return Ok(false);
        }
        let Ok(mut facts) = TxnFacts::from_history(layout.facts.history) else {
            return Err(SolverFailure::GaveUp);
        };
        facts.stop = layout.facts.stop;
        (facts.reads, facts.first_read) = self.all_reads();
        let steps = &mut self.solver.topo_order.budget;
        let seen = check_visibility(&facts, level, steps).ok_or(SolverFailure::GaveUp)?;
        let position = |transaction: u32| {
            self.solver.topo_order.position[layout.commit_vertex(transaction) as usize]
        };
        let missed =
            seen.missed.iter().map(|missed| (missed.writer, None, missed.reader, missed.key));
        let forced = seen
            .inferred_edges
            .iter()
            .filter(|forced| position(forced.first) > position(forced.second));
        let forced =
            forced.map(|forced| (forced.first, Some(forced.second), forced.reader, forced.key));
        let violations: Vec<(u32, Option<u32>, u32, TxnKey)> =
            missed.chain(forced).take(CAUSAL_BATCH_MAX).collect();
        if violations.is_empty() {
            return Ok(false);
        }
        let visibility_layout = GraphLayout::new(
            &facts,
            IsolationLevel { isolation: Isolation::ReadCommitted, ..level },
        );
        let graph = visibility_layout.visibility_graph();
        for (writer, source, reader, key) in violations {
            let mut literals = Vec::new();
            let mut involved = vec![layout.commit_vertex(writer), layout.snapshot_vertex(reader)];
            for dependency in shortest_path(&visibility_layout, &graph, writer, reader) {
                involved.push(layout.commit_vertex(dependency.from));
                if dependency.kind == DependencyKind::WriteRead {
                    literals.extend(self.wr_literals(dependency.from, dependency.to));
                }
            }
            let own =
                self.first_ambiguous[reader as usize]..self.first_ambiguous[reader as usize + 1];
            let read =
                own.filter_map(|read| self.assigned_source(read)).filter(|seen| seen.key == key);
            literals.extend(read.filter_map(|seen| seen.literal));
            match source {
                Some(source) => {
                    let edge = (layout.commit_vertex(writer), layout.commit_vertex(source));
                    if self.solver.insert_edge(edge, &literals)?.is_none() {
                        return Ok(true);
                    }
                }
                None => {
                    self.solver.report_conflict(involved, literals)?;
                    return Ok(true);
                }
            }
        }
        Ok(true)
    }

    /// Returns the literal that makes `reader` read from `writer`; empty if that read is certain.
    fn wr_literals(&self, writer: u32, reader: u32) -> Vec<Literal> {
        let is_from_writer = |seen: &AssignedRead| self.writer(seen.version) == Some(writer);
        if self.certain_reads.get(&reader).is_some_and(|certain| certain.iter().any(is_from_writer))
        {
            return Vec::new();
        }
        let own = self.first_ambiguous[reader as usize]..self.first_ambiguous[reader as usize + 1];
        own.filter_map(|read| self.assigned_source(read))
            .find(is_from_writer)
            .and_then(|seen| seen.literal)
            .into_iter()
            .collect()
    }

    /// Returns the certain and the assigned reads, and the index of each transaction's first read.
    fn all_reads(&self) -> (Vec<ExternalRead>, Vec<u32>) {
        let facts = self.layout.facts;
        let (mut reads, mut first) = (Vec::new(), Vec::with_capacity(facts.len() + 1));
        for transaction in 0..facts.len() as u32 {
            first.push(reads.len() as u32);
            reads.extend(facts.reads_of(transaction));
            let index = transaction as usize;
            let own = self.first_ambiguous[index]..self.first_ambiguous[index + 1];
            let chosen = own.filter_map(|read| self.assigned_source(read));
            reads.extend(
                chosen.map(|AssignedRead { key, version, .. }| ExternalRead { key, version }),
            );
        }
        first.push(reads.len() as u32);
        (reads, first)
    }
}

/// Returns the reads of `transaction` whose source is certain.
fn certain_reads(facts: &TxnFacts<'_>, transaction: u32) -> Vec<AssignedRead> {
    let [begin, _] = facts.history.transactions[transaction as usize].op_range;
    let steps = (begin as usize..).zip(facts.history.ops_of(transaction));
    let reads =
        steps.filter(|(_, packed)| !matches!(packed.op(), MicroOp::Append(_) | MicroOp::Write(_)));
    let seen = facts.reads_of(transaction).iter().zip(reads);
    let position = |n_before| ReadPosition { n_before, ambiguous_index: u32::MAX };
    seen.map(|(&ExternalRead { key, version }, (step, _))| AssignedRead {
        key,
        version,
        position: position(step),
        literal: None,
    })
    .collect()
}

/// Returns, for each ambiguous read, the latest earlier writers of its key in the same session.
fn session_writers(
    facts: &TxnFacts<'_>,
    level: IsolationLevel,
    ambiguous_reads: &[AmbiguousRead],
) -> Vec<Vec<u32>> {
    let mut before = vec![Vec::new(); ambiguous_reads.len()];
    if level.order == OrderConstraint::Free || level.isolation < Isolation::ReadAtomic {
        return before;
    }
    let mut newest: FxHashMap<(u32, TxnKey), SessionFrontier> = FxHashMap::default();
    let mut ambiguous_reads = ambiguous_reads.iter().zip(&mut before).peekable();
    for transaction in 0..facts.len() as u32 {
        let session = facts.history.sessions[transaction as usize];
        while let Some((read, before)) =
            ambiguous_reads.next_if(|(read, _)| read.reader == transaction)
        {
            if let Some(recent) = newest.get_mut(&(session, read.key)) {
                *before = recent.predecessors(facts.history, transaction).collect();
            }
        }
        if facts.history.transactions[transaction as usize].outcome == Outcome::Ok {
            for version in facts.versions_of(transaction) {
                let key = facts.versions[version as usize].key;
                newest.entry((session, key)).or_default().push(transaction);
            }
        }
    }
    before
}

/// Returns, for each key, the versions of completed writers in completion order.
fn versions_by_completion(facts: &TxnFacts<'_>, level: IsolationLevel) -> Vec<Vec<u32>> {
    let mut ended = vec![Vec::new(); facts.keys.len()];
    if level.order != OrderConstraint::RealTime || level.isolation < Isolation::ReadAtomic {
        return ended;
    }
    let barrier = |version: u32| {
        facts.times.completion_barrier[facts.versions[version as usize].transaction as usize]
    };
    for version in (0..facts.versions.len() as u32).filter(|&version| barrier(version) != NONE) {
        ended[facts.versions[version as usize].key.0 as usize].push(version);
    }
    ended.iter_mut().for_each(|unique| unique.sort_by_key(|&version| barrier(version)));
    ended
}
