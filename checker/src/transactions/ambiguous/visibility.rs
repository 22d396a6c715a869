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
use crate::transactions::edges::DependencyGraphBuilder;
use crate::transactions::facts::{ExternalRead, INITIAL, TxnFacts};
use crate::transactions::graph::{DependencyGraph, DependencyKind};
use crate::transactions::level::{Isolation, IsolationLevel, OrderConstraint};
use crate::transactions::precedence::{NONE, SessionFrontier};
use crate::transactions::search::OrderSearchResult;
use crate::transactions::search::cdcl::{Literal, negate};
use crate::transactions::search::topo_order::IncrementalTopoOrder;
use crate::transactions::visibility::find_visibility_violations;

/// Maximum number of causality violations to pass to the solver at once. After each such batch,
/// causal consistency is checked again.
const CAUSAL_BATCH_MAX: usize = 64;

/// Searches for a source write for every ambiguous read, such that `graph` stays acyclic and the
/// isolation level holds. `likely_sources` has the source to try first for each read. Visiting one
/// edge costs about one step of `budget`.
pub(super) fn solve_ambiguous_reads(
    layout: &DependencyGraphBuilder<'_, '_>,
    graph: &DependencyGraph,
    unique_writes: &UniqueWriteHistory,
    likely_sources: &[usize],
    budget: &mut u64,
) -> OrderSearchResult {
    let Some(order) = graph.topological_order() else { return OrderSearchResult::Unknown };
    let topo_order =
        |budget: u64| IncrementalTopoOrder::new(graph, order.clone(), budget, layout.facts.stop);
    // At these levels a read depends on few others, so old decisions are rarely wrong.
    if layout.level.isolation < Isolation::Causal {
        let mut search =
            ReadSourceSearch::new(layout, topo_order(*budget), unique_writes, likely_sources);
        search.may_freeze_decisions = true;
        let end = search.run();
        *budget = search.solver.topo_order.budget;
        match end {
            Ok(()) => return OrderSearchResult::Order(search.solver.topo_order.order),
            Err(SolverFailure::GaveUp) => return OrderSearchResult::Unknown,
            Err(SolverFailure::Impossible(_)) if search.has_frozen => {}
            Err(SolverFailure::Impossible(reasons)) => {
                return search.explain_unsatisfiable(reasons);
            }
        }
    }
    let mut search =
        ReadSourceSearch::new(layout, topo_order(*budget), unique_writes, likely_sources);
    let end = search.run();
    *budget = search.solver.topo_order.budget;
    match end {
        Ok(()) => OrderSearchResult::Order(search.solver.topo_order.order),
        Err(SolverFailure::GaveUp) => OrderSearchResult::Unknown,
        Err(SolverFailure::Impossible(reasons)) => search.explain_unsatisfiable(reasons),
    }
}

/// Number of recent decisions that the solver may still undo. To limit backtracking, it can make
/// all older decisions permanent.
const REVOCABLE_DECISIONS: usize = if cfg!(test) { 2 } else { 128 };

/// The position of a read in program order. Positions compare by the number of micro-operations
/// before the read.
///
/// Reads with several possible writers are not counted, as the rewritten history omits them.
/// `ambiguous_index` orders such reads among themselves.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ProgramOrderPosition {
    n_before: usize,
    ambiguous_index: u32,
}

/// A read whose source version is certain or currently assigned.
#[derive(Clone, Copy)]
struct ReadOfVersion {
    key: TxnKey,
    version: u32,
    position: ProgramOrderPosition,
    /// The solver literal which asserts that the read observed `version`; `None` if that is
    /// certain.
    literal: Option<Literal>,
}

struct ReadSourceSearch<'s, 'f, 'a> {
    layout: &'s DependencyGraphBuilder<'f, 'a>,
    solver: OrderSolver<'s>,
    ambiguous_reads: &'s [AmbiguousRead],
    likely: &'s [usize],
    /// The solver literals for "this read observed this write", indexed by ambiguous read and then
    /// by candidate write. Only the candidates tried so far have a literal.
    source_literals: Vec<Vec<Literal>>,
    /// The meaning of each solver variable. The pair `(read, source)` stands for "ambiguous read
    /// number `read` observed its candidate write number `source`".
    propositions: Vec<(u32, u32)>,
    /// Index of each transaction's first ambiguous read.
    first_ambiguous: Vec<u32>,
    /// The unambiguous reads of each transaction that also has ambiguous ones.
    certain_reads: FxHashMap<u32, Vec<ReadOfVersion>>,
    /// For each ambiguous read, the latest earlier writers of its key in the same session.
    session_writers: Vec<Vec<u32>>,
    /// For each key, the versions written by transactions that completed, sorted by completion
    /// time.
    completed_versions: Vec<Vec<u32>>,
    queue: Vec<u32>,
    /// Whether some read has possible writers that were not tried. If so, a failed search does not
    /// prove a violation.
    is_truncated: bool,
    /// Whether the solver may stop revisiting all but its most recent decisions. That limits
    /// backtracking, but may miss a solution.
    may_freeze_decisions: bool,
    has_frozen: bool,
}

impl<'s, 'f, 'a> ReadSourceSearch<'s, 'f, 'a> {
    fn new(
        layout: &'s DependencyGraphBuilder<'f, 'a>,
        topo_order: IncrementalTopoOrder<'s>,
        unique_writes: &'s UniqueWriteHistory,
        likely_sources: &'s [usize],
    ) -> ReadSourceSearch<'s, 'f, 'a> {
        let (facts, ambiguous_reads) = (layout.facts, &unique_writes.ambiguous_reads[..]);
        let begins = |transaction: u32| {
            ambiguous_reads.partition_point(|read| read.reader < transaction) as u32
        };
        ReadSourceSearch {
            layout,
            solver: OrderSolver::new(topo_order),
            ambiguous_reads,
            likely: likely_sources,
            source_literals: vec![Vec::new(); ambiguous_reads.len()],
            propositions: Vec::new(),
            first_ambiguous: (0..=facts.len() as u32).map(begins).collect(),
            certain_reads: ambiguous_reads
                .iter()
                .map(|read| (read.reader, unambiguous_reads(facts, read.reader)))
                .collect(),
            session_writers: preceding_session_writers(facts, layout.level, ambiguous_reads),
            completed_versions: versions_sorted_by_completion_time(facts, layout.level),
            queue: (0..ambiguous_reads.len() as u32).rev().collect(),
            is_truncated: false,
            may_freeze_decisions: false,
            has_frozen: false,
        }
    }

    /// Builds the result after the solver has failed to find a solution. It is `Impossible`, with
    /// the transactions in the conflict, or `Unknown` if some read has possible writers that were
    /// never tried.
    fn explain_unsatisfiable(&self, reasons: Vec<u32>) -> OrderSearchResult {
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
            self.has_frozen |= self.may_freeze_decisions
                && self.solver.make_old_decisions_permanent(REVOCABLE_DECISIONS);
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

    /// Returns the ambiguous read at index `read` with the source version that the solver has
    /// currently chosen for it, if any.
    fn assigned_source(&self, read: u32) -> Option<ReadOfVersion> {
        let is_true = |literal: &&Literal| self.solver.value_of(**literal) == Some(true);
        let literal = *self.source_literals[read as usize].iter().find(is_true)?;
        let AmbiguousRead { key, op_index: step, .. } = self.ambiguous_reads[read as usize];
        let version =
            self.version_of_candidate_write(read, self.propositions[literal as usize / 2].1);
        Some(ReadOfVersion {
            key,
            version,
            position: ProgramOrderPosition { n_before: step, ambiguous_index: read },
            literal: Some(literal),
        })
    }

    fn version_of_candidate_write(&self, read: u32, candidate_index: u32) -> u32 {
        let read = &self.ambiguous_reads[read as usize];
        let writer = read.sources[candidate_index as usize].writer;
        let version = writer.and_then(|writer| self.layout.facts.version_of(writer, read.key));
        version.unwrap_or(INITIAL)
    }

    /// Makes a solver decision: assigns the ambiguous read `read` its most likely source write that
    /// is still possible. Reports a conflict if none is left.
    fn decide_source(&mut self, read: u32) -> Result<(), SolverFailure> {
        let tried = &self.source_literals[read as usize];
        if let Some(&literal) =
            tried.iter().find(|&&literal| self.solver.value_of(literal).is_none())
        {
            self.solver.decide(literal);
            return Ok(());
        }
        let AmbiguousRead { reader, sources, is_truncated: has_more, .. } =
            &self.ambiguous_reads[read as usize];
        let is_new = |source: &usize| {
            !tried
                .iter()
                .any(|&literal| self.propositions[literal as usize / 2].1 as usize == *source)
        };
        let likely_sources = self.likely.get(read as usize).copied().into_iter();
        if let Some(source) = likely_sources.chain(0..sources.len()).find(is_new) {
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
        self.solver.learn_from_conflict(involved, literals)
    }

    fn writer(&self, version: u32) -> Option<u32> {
        self.layout.facts.writer_of(version)
    }

    /// Updates the dependency graph after the solver has decided that a read observed a particular
    /// write. Adds the wr edge and the ww edges that follow from it. A negated literal adds
    /// nothing.
    fn apply_literal(&mut self, literal: Literal) -> Result<(), SolverFailure> {
        if !literal.is_multiple_of(2) {
            return Ok(());
        }
        let (read, source) = self.propositions[literal as usize / 2];
        let AmbiguousRead { reader, key, op_index: step, .. } = self.ambiguous_reads[read as usize];
        let position = ProgramOrderPosition { n_before: step, ambiguous_index: read };
        let assigned = ReadOfVersion {
            key,
            version: self.version_of_candidate_write(read, source),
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
        let others: Vec<ReadOfVersion> =
            self.certain_reads[&reader].iter().copied().chain(chosen).collect();
        let in_program_order = isolation == Isolation::MonotonicReadCommitted;
        for other in others {
            for (first, second) in [(assigned, other), (other, assigned)] {
                if (!in_program_order || first.position < second.position)
                    && let Some(writer) = self.writer(first.version)
                    && !self.order_visible_writer_before_read_version(
                        reader,
                        writer,
                        first.literal,
                        second,
                    )?
                {
                    return Ok(());
                }
            }
        }
        if in_program_order || order == OrderConstraint::Free {
            return Ok(());
        }
        let earlier = self.session_writers[read as usize].clone();
        for writer in earlier.into_iter().chain(self.writers_visible_by_real_time(reader, assigned))
        {
            if !self.order_visible_writer_before_read_version(reader, writer, None, assigned)? {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Adds the ww edge implied by `writer` being visible to `reader`: the version that `writer`
    /// wrote must precede the one that `read` observed. Returns `false` if that causes a conflict.
    fn order_visible_writer_before_read_version(
        &mut self,
        reader: u32,
        writer: u32,
        visibility_literal: Option<Literal>,
        read: ReadOfVersion,
    ) -> Result<bool, SolverFailure> {
        let newer = self.layout.facts.version_of(writer, read.key);
        if writer == reader || newer.is_none() || newer == Some(read.version) {
            return Ok(true);
        }
        let literals: Vec<Literal> = visibility_literal.into_iter().chain(read.literal).collect();
        match self.writer(read.version) {
            Some(source) => {
                let edge = (self.layout.commit_vertex(writer), self.layout.commit_vertex(source));
                Ok(self.solver.insert_edge(edge, &literals)?.is_some())
            }
            None => {
                let involved =
                    vec![self.layout.snapshot_vertex(reader), self.layout.commit_vertex(writer)];
                self.solver.learn_from_conflict(involved, literals)?;
                Ok(false)
            }
        }
    }

    /// Returns the writers of the read's key that `reader` must see, because they completed before
    /// it began. Writers that real time already orders before the observed write are left out, as
    /// they add no constraint.
    fn writers_visible_by_real_time(&self, reader: u32, read: ReadOfVersion) -> Vec<u32> {
        let facts = self.layout.facts;
        let after = facts.times.invocation_barrier[reader as usize];
        if self.layout.level.order != OrderConstraint::RealTime || after == NONE {
            return Vec::new();
        }
        let source = self.writer(read.version);
        let unique_writes = &self.completed_versions[read.key.0 as usize];
        let barrier = |version: u32| {
            facts.times.completion_barrier[facts.versions[version as usize].transaction as usize]
        };
        let n_ended = unique_writes.partition_point(|&version| barrier(version) <= after);
        let newest =
            unique_writes[..n_ended].iter().rev().filter_map(|&version| self.writer(version));
        let is_newer = |writer: &u32| {
            source.is_none_or(|source| !facts.times.precedes_in_real_time(*writer, source))
        };
        newest.take_while(is_newer).take(if source.is_none() { 1 } else { usize::MAX }).collect()
    }

    /// Checks the current choice of writes for causal consistency: a transaction must see
    /// everything that the transactions it reads from saw. Returns true if that added a dependency
    /// edge or found a conflict.
    fn enforce_causality(&mut self) -> Result<bool, SolverFailure> {
        let (layout, level) = (self.layout, self.layout.level);
        if level.isolation != Isolation::Causal {
            return Ok(false);
        }
        let Ok(mut facts) = TxnFacts::from_history(layout.facts.history) else {
            return Err(SolverFailure::GaveUp);
        };
        facts.stop = layout.facts.stop;
        (facts.reads, facts.first_read) = self.collect_reads_with_known_versions();
        let steps = &mut self.solver.topo_order.budget;
        let seen = find_visibility_violations(&facts, level, steps).ok_or(SolverFailure::GaveUp)?;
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
        let visibility_layout = DependencyGraphBuilder::new(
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
                    literals.extend(self.literals_for_wr_edge(dependency.from, dependency.to));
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
                    self.solver.learn_from_conflict(involved, literals)?;
                    return Ok(true);
                }
            }
        }
        Ok(true)
    }

    /// Returns the solver assumption on which the wr edge from `writer` to `reader` depends. The
    /// result has one literal if the solver chose the edge, and none if the history proves it.
    fn literals_for_wr_edge(&self, writer: u32, reader: u32) -> Vec<Literal> {
        let is_from_writer = |seen: &ReadOfVersion| self.writer(seen.version) == Some(writer);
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

    /// Returns all reads whose source is certain or currently chosen, grouped by transaction, and
    /// the offset at which each transaction's reads start.
    fn collect_reads_with_known_versions(&self) -> (Vec<ExternalRead>, Vec<u32>) {
        let facts = self.layout.facts;
        let (mut reads, mut first) = (Vec::new(), Vec::with_capacity(facts.len() + 1));
        for transaction in 0..facts.len() as u32 {
            first.push(reads.len() as u32);
            reads.extend(facts.reads_of(transaction));
            let index = transaction as usize;
            let own = self.first_ambiguous[index]..self.first_ambiguous[index + 1];
            let chosen = own.filter_map(|read| self.assigned_source(read));
            reads.extend(
                chosen.map(|ReadOfVersion { key, version, .. }| ExternalRead { key, version }),
            );
        }
        first.push(reads.len() as u32);
        (reads, first)
    }
}

/// Returns the reads of `transaction` that can have observed only one write.
fn unambiguous_reads(facts: &TxnFacts<'_>, transaction: u32) -> Vec<ReadOfVersion> {
    let [begin, _] = facts.history.transactions[transaction as usize].op_range;
    let steps = (begin as usize..).zip(facts.history.ops_of(transaction));
    let reads =
        steps.filter(|(_, packed)| !matches!(packed.op(), MicroOp::Append(_) | MicroOp::Write(_)));
    let seen = facts.reads_of(transaction).iter().zip(reads);
    let position = |n_before| ProgramOrderPosition { n_before, ambiguous_index: u32::MAX };
    seen.map(|(&ExternalRead { key, version }, (step, _))| ReadOfVersion {
        key,
        version,
        position: position(step),
        literal: None,
    })
    .collect()
}

/// Returns, for each ambiguous read, the last transaction of the same session that wrote its key.
/// There can be several if the session runs transactions concurrently.
fn preceding_session_writers(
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
                newest
                    .entry((session, key))
                    .or_default()
                    .add_transaction(facts.history, transaction);
            }
        }
    }
    before
}

/// Returns, for each key, the versions written by completed transactions, sorted by the writer's
/// completion time.
fn versions_sorted_by_completion_time(
    facts: &TxnFacts<'_>,
    level: IsolationLevel,
) -> Vec<Vec<u32>> {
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
    ended.iter_mut().for_each(|versions| versions.sort_by_key(|&version| barrier(version)));
    ended
}
