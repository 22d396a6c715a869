//! Couples the clause-learning solver with an incremental topological order. Literals add edges,
//! and cycles become conflicts.

use crate::transactions::search::cdcl::{CdclSolver, ConflictResolution, Literal};
use crate::transactions::search::topo_order::{AddEdgeError, IncrementalTopoOrder};

/// Budget charged per moved vertex or visited clause, in edge visits.
const VISIT_COST: u64 = 8;

/// Why a search ended without an order.
pub(in crate::transactions::ambiguous) enum SolverFailure {
    GaveUp,
    /// No order exists, as the reasons with these ids prove.
    Impossible(Vec<u32>),
}

pub(in crate::transactions::ambiguous) struct OrderSolver<'s> {
    pub(in crate::transactions::ambiguous) topo_order: IncrementalTopoOrder<'s>,
    sat: CdclSolver,
    /// The literals that imply each added edge, concatenated; `offsets` delimits them.
    edge_literals: Vec<Literal>,
    offsets: Vec<u32>,
    /// The number of added edges before each decision.
    n_edges: Vec<usize>,
}

impl<'s> OrderSolver<'s> {
    pub(in crate::transactions::ambiguous) fn new(
        topo_order: IncrementalTopoOrder<'s>,
    ) -> OrderSolver<'s> {
        OrderSolver {
            topo_order,
            sat: CdclSolver::default(),
            edge_literals: Vec::new(),
            offsets: Vec::new(),
            n_edges: Vec::new(),
        }
    }

    /// Creates a variable and returns its positive literal.
    pub(in crate::transactions::ambiguous) fn new_variable(&mut self) -> Literal {
        self.sat.new_variable()
    }

    /// Returns the truth value of `literal`, or `None` if it is unassigned.
    pub(in crate::transactions::ambiguous) fn value_of(&self, literal: Literal) -> Option<bool> {
        self.sat.value_of(literal)
    }

    pub(in crate::transactions::ambiguous) fn decide(&mut self, literal: Literal) {
        self.n_edges.push(self.offsets.len());
        self.sat.decide(literal);
    }

    /// Once there are `2 * n_revocable` decisions, makes all but the last `n_revocable` permanent.
    /// Returns whether it did.
    ///
    /// Learning a unit clause undoes every revocable decision. In a long history with many unit
    /// clauses, each would otherwise cost as much as all the work before it.
    pub(in crate::transactions::ambiguous) fn freeze_old_decisions(
        &mut self,
        n_revocable: usize,
    ) -> bool {
        let n_old = self.sat.decision_level().saturating_sub(n_revocable);
        if n_old < n_revocable {
            return false;
        }
        self.sat.freeze_decisions(n_old);
        self.n_edges.drain(..n_old);
        true
    }

    /// Propagates and returns the next unprocessed literal on the trail, resolving any conflicts.
    pub(in crate::transactions::ambiguous) fn propagate_next(
        &mut self,
    ) -> Result<Option<Literal>, SolverFailure> {
        loop {
            let next = self.sat.propagate_next();
            let work = VISIT_COST * self.sat.take_work();
            self.topo_order.spend(work).map_err(|_| SolverFailure::GaveUp)?;
            match next {
                Ok(literal) => return Ok(literal),
                Err(nogood) => {
                    let resolution = self.sat.learn_from_nogood(nogood);
                    self.apply_resolution(resolution)?;
                }
            }
        }
    }

    /// Adds an edge that `literals` imply and returns the vertices that moved. If the edge would
    /// close a cycle, learns from the conflict and returns `None`.
    pub(in crate::transactions::ambiguous) fn insert_edge(
        &mut self,
        edge: (u32, u32),
        literals: &[Literal],
    ) -> Result<Option<Vec<u32>>, SolverFailure> {
        match self.topo_order.insert_edge(edge, self.offsets.len() as u32) {
            Ok(moved) => {
                // Charge for the caller's recheck of each moved vertex.
                self.topo_order
                    .spend(VISIT_COST * moved.len() as u64)
                    .map_err(|_| SolverFailure::GaveUp)?;
                self.offsets.push(self.edge_literals.len() as u32);
                self.edge_literals.extend(literals);
                Ok(Some(moved))
            }
            Err(AddEdgeError::Budget) => Err(SolverFailure::GaveUp),
            Err(AddEdgeError::Cycle(cycle)) => {
                let others = cycle.tags.iter().flat_map(|&edge| self.literals_of_edge(edge));
                let literals: Vec<Literal> = others.chain(literals).copied().collect();
                self.report_conflict(cycle.vertices, literals).map(|()| None)
            }
        }
    }

    fn literals_of_edge(&self, edge: u32) -> &[Literal] {
        let end = self
            .offsets
            .get(edge as usize + 1)
            .map_or(self.edge_literals.len(), |end| *end as usize);
        &self.edge_literals[self.offsets[edge as usize] as usize..end]
    }

    /// Learns that `literals`, all currently true, conflict, as `vertices` show.
    pub(in crate::transactions::ambiguous) fn report_conflict(
        &mut self,
        vertices: Vec<u32>,
        mut literals: Vec<Literal>,
    ) -> Result<(), SolverFailure> {
        literals.sort_unstable();
        literals.dedup();
        if literals.iter().any(|&literal| self.sat.value_of(literal) != Some(true)) {
            // A conflict is only valid if all its literals are true.
            return Err(SolverFailure::GaveUp);
        }
        let resolution = self.sat.learn_from_cycle(vertices, &literals);
        self.apply_resolution(resolution)
    }

    fn apply_resolution(&mut self, resolution: ConflictResolution) -> Result<(), SolverFailure> {
        match resolution {
            ConflictResolution::Impossible(reasons) => Err(SolverFailure::Impossible(reasons)),
            ConflictResolution::Backjump(level) => {
                if let Some(&n_edges) = self.n_edges.get(level as usize) {
                    self.topo_order.truncate_edges(n_edges);
                    let n_literals = self
                        .offsets
                        .get(n_edges)
                        .map_or(self.edge_literals.len(), |end| *end as usize);
                    self.edge_literals.truncate(n_literals);
                    self.offsets.truncate(n_edges);
                    self.n_edges.truncate(level as usize);
                }
                Ok(())
            }
        }
    }

    /// Returns the vertices on all cycles from which these reasons were derived.
    pub(in crate::transactions::ambiguous) fn involved_vertices(
        &self,
        reasons: Vec<u32>,
    ) -> Vec<u32> {
        self.sat.involved_vertices(reasons)
    }
}
