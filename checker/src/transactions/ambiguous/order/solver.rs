//! Couples the clause-learning solver with an incremental topological order. Literals add edges,
//! and cycles become conflicts.

use crate::transactions::search::cdcl::{CdclSolver, ConflictResolution, Literal};
use crate::transactions::search::topo_order::{AddEdgeError, IncrementalTopoOrder};

/// Search budget charged for moving one graph vertex or visiting one SAT clause. Visiting a graph
/// edge costs 1.
const VISIT_COST: u64 = 8;

/// Why a search ended without an order.
pub(in crate::transactions::ambiguous) enum SolverFailure {
    GaveUp,
    /// No valid order exists. Holds the IDs of the conflicts from which the SAT solver derived
    /// this.
    Impossible(Vec<u32>),
}

pub(in crate::transactions::ambiguous) struct OrderSolver<'s> {
    pub(in crate::transactions::ambiguous) topo_order: IncrementalTopoOrder<'s>,
    sat: CdclSolver,
    /// For each edge added to the graph, the literals that caused it, all in one flat list.
    /// `offsets` gives the start of each edge's literals.
    edge_literals: Vec<Literal>,
    offsets: Vec<u32>,
    /// For each SAT decision, the number of edges that had been added before it. Backtracking
    /// removes the later ones.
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

    /// Stops the SAT solver from backtracking over all but its last `n_recent` decisions. Acts, and
    /// returns true, only once there are `2 * n_recent` decisions.
    ///
    /// Learning a unit clause undoes every decision that is not permanent. A long history yields
    /// many unit clauses, and each would otherwise repeat all the work so far.
    pub(in crate::transactions::ambiguous) fn make_old_decisions_permanent(
        &mut self,
        n_recent: usize,
    ) -> bool {
        let n_old = self.sat.decision_level().saturating_sub(n_recent);
        if n_old < n_recent {
            return false;
        }
        self.sat.make_decisions_permanent(n_old);
        self.n_edges.drain(..n_old);
        true
    }

    /// Propagates and returns the next unprocessed literal on the trail, resolving any conflicts.
    pub(in crate::transactions::ambiguous) fn propagate_next(
        &mut self,
    ) -> Result<Option<Literal>, SolverFailure> {
        loop {
            let next = self.sat.propagate_next();
            let work = VISIT_COST * self.sat.take_propagation_cost();
            self.topo_order.spend_budget(work).map_err(|_| SolverFailure::GaveUp)?;
            match next {
                Ok(literal) => return Ok(literal),
                Err(nogood) => {
                    let resolution = self.sat.learn_from_nogood(nogood);
                    self.apply_resolution(resolution)?;
                }
            }
        }
    }

    /// Adds a dependency edge, caused by `literals`, and returns the vertices whose topological
    /// position changed. If the edge would close a cycle, learns a clause instead and returns
    /// `None`.
    pub(in crate::transactions::ambiguous) fn insert_edge(
        &mut self,
        edge: (u32, u32),
        literals: &[Literal],
    ) -> Result<Option<Vec<u32>>, SolverFailure> {
        match self.topo_order.insert_edge(edge, self.offsets.len() as u32) {
            Ok(moved) => {
                // Charge for the caller's recheck of each moved vertex.
                self.topo_order
                    .spend_budget(VISIT_COST * moved.len() as u64)
                    .map_err(|_| SolverFailure::GaveUp)?;
                self.offsets.push(self.edge_literals.len() as u32);
                self.edge_literals.extend(literals);
                Ok(Some(moved))
            }
            Err(AddEdgeError::Budget) => Err(SolverFailure::GaveUp),
            Err(AddEdgeError::Cycle(cycle)) => {
                let others = cycle.tags.iter().flat_map(|&edge| self.literals_of_edge(edge));
                let literals: Vec<Literal> = others.chain(literals).copied().collect();
                self.learn_from_conflict(cycle.vertices, literals).map(|()| None)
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

    /// Reports to the solver that `literals` cannot all be true, although they currently are, so
    /// that it learns a clause. `vertices` are the graph vertices involved in the conflict.
    pub(in crate::transactions::ambiguous) fn learn_from_conflict(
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

    /// Returns the vertices on the dependency cycles that led to the solver's conflicts with the
    /// IDs `reasons`.
    pub(in crate::transactions::ambiguous) fn involved_vertices(
        &self,
        reasons: Vec<u32>,
    ) -> Vec<u32> {
        self.sat.involved_vertices(reasons)
    }
}
