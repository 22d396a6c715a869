//! A conflict-driven clause-learning (CDCL) solver core, with two watched literals and first-UIP
//! learning (Marques-Silva and Sakallah 1999).
//!
//! The caller reports a cycle as a conflict among the literals that imply its edges. The solver
//! derives a *nogood* from it, a set of literals that cannot all be true, so that the same conflict
//! never recurs.

const NONE: u32 = u32::MAX;

/// A solver literal: twice the variable's index, plus one if it is negated.
pub(in crate::transactions) type Literal = u32;

pub(in crate::transactions) fn negate(literal: Literal) -> Literal {
    literal ^ 1
}

/// A set of literals that cannot all be true; the negation of a learned clause.
struct Nogood {
    /// The literals that cannot all be true. The first two are the watched literals: propagation
    /// can skip this nogood until one of them becomes true.
    literals: Vec<Literal>,
    reason: u32,
}

/// A node of the unsatisfiability proof: a cycle's vertices, or a derivation from earlier reasons.
struct ConflictReason {
    vertices: Vec<u32>,
    antecedents: Vec<u32>,
}

#[derive(Clone, Copy)]
struct VariableState {
    /// The literal of this variable that is true, or [`NONE`] if it is unassigned.
    assigned: Literal,
    /// The decision level at which the variable was assigned.
    level: u32,
    /// The nogood that implied the assignment; [`NONE`] for a decision.
    implied_by: u32,
    /// If the variable was assigned at decision level 0, the index of the `ConflictReason` that
    /// proves the assignment.
    reason: u32,
    is_seen: bool,
}

/// The result of conflict analysis.
pub(in crate::transactions) enum ConflictResolution {
    /// The solver backjumped to this decision level and assigned the asserting literal.
    Backjump(u32),
    /// The problem is unsatisfiable. Holds the ids of the conflict reasons that prove it.
    Impossible(Vec<u32>),
}

#[derive(Default)]
pub(in crate::transactions) struct CdclSolver {
    variables: Vec<VariableState>,
    nogoods: Vec<Nogood>,
    /// For each literal, the nogoods that watch it.
    watches: Vec<Vec<u32>>,
    /// The true literals, in assignment order.
    trail: Vec<Literal>,
    /// The length of the trail before each decision.
    decisions: Vec<usize>,
    /// Index of the first trail entry that has not been propagated.
    propagation_head: usize,
    /// Number of nogoods visited since the last call of `take_propagation_cost`.
    n_visited: u64,
    reasons: Vec<ConflictReason>,
}

impl CdclSolver {
    /// Creates a variable and returns its positive literal.
    pub(in crate::transactions) fn new_variable(&mut self) -> Literal {
        let unassigned = VariableState {
            assigned: NONE,
            level: 0,
            implied_by: NONE,
            reason: NONE,
            is_seen: false,
        };
        self.variables.push(unassigned);
        self.watches.extend([Vec::new(), Vec::new()]);
        2 * (self.variables.len() as u32 - 1)
    }

    /// Returns the truth value of `literal`, or `None` if it is unassigned.
    pub(in crate::transactions) fn value_of(&self, literal: Literal) -> Option<bool> {
        let assigned = self.variables[literal as usize / 2].assigned;
        (assigned != NONE).then_some(assigned == literal)
    }

    pub(in crate::transactions) fn decide(&mut self, literal: Literal) {
        self.decisions.push(self.trail.len());
        self.assign(literal, NONE);
    }

    fn assign(&mut self, literal: Literal, implied_by: u32) {
        let level = self.decisions.len() as u32;
        let mut reason = NONE;
        if level == 0 && implied_by != NONE {
            let nogood = &self.nogoods[implied_by as usize];
            let others = nogood.literals.iter().filter(|&&nogood| nogood / 2 != literal / 2);
            let antecedents = others.map(|&other| self.variables[other as usize / 2].reason);
            let antecedents = antecedents.chain([nogood.reason]).collect();
            reason = self.add_proof_step(Vec::new(), antecedents);
        }
        let variable = &mut self.variables[literal as usize / 2];
        (variable.assigned, variable.level, variable.implied_by, variable.reason) =
            (literal, level, implied_by, reason);
        self.trail.push(literal);
    }

    fn add_proof_step(&mut self, vertices: Vec<u32>, antecedents: Vec<u32>) -> u32 {
        self.reasons.push(ConflictReason { vertices, antecedents });
        self.reasons.len() as u32 - 1
    }

    /// Propagates the next literal on the trail and returns it, or `None` if all are propagated.
    ///
    /// # Errors
    /// Returns the id of a nogood whose literals are all true.
    pub(in crate::transactions) fn propagate_next(&mut self) -> Result<Option<Literal>, u32> {
        let Some(&literal) = self.trail.get(self.propagation_head) else { return Ok(None) };
        self.propagation_head += 1;
        let mut watching = std::mem::take(&mut self.watches[literal as usize]);
        self.n_visited += watching.len() as u64;
        let mut kept = 0;
        let mut conflict = None;
        for index in 0..watching.len() {
            let nogood = watching[index];
            let is_true =
                |literal: &Literal| self.variables[*literal as usize / 2].assigned == *literal;
            let literals = &mut self.nogoods[nogood as usize].literals;
            if literals[0] == literal {
                literals.swap(0, 1);
            }
            let free = (2..literals.len()).find(|&index| !is_true(&literals[index]));
            if let Some(free) = free.filter(|_| conflict.is_none()) {
                literals.swap(1, free);
                let instead = literals[1];
                self.watches[instead as usize].push(nogood);
                continue;
            }
            watching[kept] = nogood;
            kept += 1;
            let last = literals[0];
            match self.value_of(last) {
                _ if conflict.is_some() => {}
                Some(true) => conflict = Some(nogood),
                Some(false) => {}
                None => self.assign(negate(last), nogood),
            }
        }
        watching.truncate(kept);
        self.watches[literal as usize] = watching;
        conflict.map_or(Ok(Some(literal)), Err)
    }

    /// Returns the number of nogoods that propagation has examined since the last call.
    pub(in crate::transactions) fn take_propagation_cost(&mut self) -> u64 {
        std::mem::take(&mut self.n_visited)
    }

    /// Analyses the conflict of a nogood whose literals are all true.
    pub(in crate::transactions) fn learn_from_nogood(&mut self, nogood: u32) -> ConflictResolution {
        let Nogood { literals, reason } = &self.nogoods[nogood as usize];
        self.analyze_conflict(&literals.clone(), vec![*reason])
    }

    /// Analyses the conflict of a cycle through `vertices` whose edges `literals` imply.
    pub(in crate::transactions) fn learn_from_cycle(
        &mut self,
        vertices: Vec<u32>,
        literals: &[Literal],
    ) -> ConflictResolution {
        let reason = self.add_proof_step(vertices, Vec::new());
        self.analyze_conflict(literals, vec![reason])
    }

    /// Resolves the conflicting `literals` back to the first unique implication point, learns the
    /// resulting nogood and backjumps.
    fn analyze_conflict(
        &mut self,
        literals: &[Literal],
        mut antecedents: Vec<u32>,
    ) -> ConflictResolution {
        let level_of = |literal: &Literal| self.variables[*literal as usize / 2].level;
        let level = literals.iter().map(level_of).max().unwrap_or(0);
        let (mut learned, mut n_unresolved) = (Vec::new(), 0);
        self.visit_conflict_literals(
            literals,
            level,
            &mut learned,
            &mut n_unresolved,
            &mut antecedents,
        );
        if level == 0 {
            return ConflictResolution::Impossible(antecedents);
        }
        let mut index = self.trail.len();
        let uip = loop {
            index -= 1;
            let literal = self.trail[index];
            let variable = &mut self.variables[literal as usize / 2];
            if variable.level != level || !std::mem::take(&mut variable.is_seen) {
                continue;
            }
            n_unresolved -= 1;
            if n_unresolved == 0 {
                break literal;
            }
            let implied_by = variable.implied_by;
            let Nogood { literals, reason } = &self.nogoods[implied_by as usize];
            antecedents.push(*reason);
            let others: Vec<Literal> =
                literals.iter().copied().filter(|other| other / 2 != literal / 2).collect();
            self.visit_conflict_literals(
                &others,
                level,
                &mut learned,
                &mut n_unresolved,
                &mut antecedents,
            );
        };
        learned.iter().for_each(|&literal| self.variables[literal as usize / 2].is_seen = false);
        // Watch the UIP and the literal with the next highest decision level.
        learned.sort_unstable_by_key(|&literal| {
            std::cmp::Reverse(self.variables[literal as usize / 2].level)
        });
        let backjump_level =
            learned.first().map_or(0, |&literal| self.variables[literal as usize / 2].level);
        learned.insert(0, uip);
        let reason = self.add_proof_step(Vec::new(), antecedents);
        let number = self.nogoods.len() as u32;
        if learned.len() > 1 {
            learned[..2].iter().for_each(|&literal| self.watches[literal as usize].push(number));
        }
        self.nogoods.push(Nogood { literals: learned, reason });
        self.backtrack(backjump_level);
        self.assign(negate(uip), number);
        ConflictResolution::Backjump(backjump_level)
    }

    /// Visits `literals` as one step of conflict analysis, skipping those already seen.
    ///
    /// Literals assigned at `conflict_level` are counted in `n_unresolved`, and those from earlier
    /// levels go to `lower_level_literals`. For a literal at level 0, its proof goes to
    /// `antecedents`.
    fn visit_conflict_literals(
        &mut self,
        literals: &[Literal],
        conflict_level: u32,
        lower_level_literals: &mut Vec<Literal>,
        n_unresolved: &mut usize,
        antecedents: &mut Vec<u32>,
    ) {
        for &literal in literals {
            let variable = &mut self.variables[literal as usize / 2];
            if variable.level == 0 {
                antecedents.push(variable.reason);
            } else if !std::mem::replace(&mut variable.is_seen, true) {
                if variable.level == conflict_level {
                    *n_unresolved += 1
                } else {
                    lower_level_literals.push(literal)
                }
            }
        }
    }

    /// Undoes all assignments above decision level `level`.
    pub(in crate::transactions) fn backtrack(&mut self, level: u32) {
        let Some(&length) = self.decisions.get(level as usize) else { return };
        for literal in self.trail.drain(length..) {
            self.variables[literal as usize / 2].assigned = NONE;
        }
        self.decisions.truncate(level as usize);
        self.propagation_head = self.propagation_head.min(length);
    }

    /// Returns the current decision level.
    pub(in crate::transactions) fn decision_level(&self) -> usize {
        self.decisions.len()
    }

    /// Moves the first `n_decisions` decisions to level 0, so that the solver never backtracks over
    /// them. A later "unsatisfiable" result is then inconclusive, because one of these decisions
    /// may have been wrong.
    pub(in crate::transactions) fn make_decisions_permanent(&mut self, n_decisions: usize) {
        let Some(&begin) = self.decisions.first() else { return };
        let end = self.decisions.get(n_decisions).copied().unwrap_or(self.trail.len());
        for literal in &self.trail[begin..end] {
            let variable = &mut self.variables[*literal as usize / 2];
            (variable.level, variable.reason) = (0, NONE);
        }
        for literal in &self.trail[end..] {
            self.variables[*literal as usize / 2].level -= n_decisions as u32;
        }
        self.decisions.drain(..n_decisions.min(self.decisions.len()));
    }

    /// Returns the vertices of every dependency cycle that contributed to the given conflict
    /// reasons, directly or through earlier reasons.
    pub(in crate::transactions) fn involved_vertices(&self, mut reasons: Vec<u32>) -> Vec<u32> {
        let mut is_known = vec![false; self.reasons.len()];
        let mut involved = Vec::new();
        while let Some(reason) = reasons.pop() {
            if reason == NONE || std::mem::replace(&mut is_known[reason as usize], true) {
                continue;
            }
            let ConflictReason { vertices, antecedents } = &self.reasons[reason as usize];
            involved.extend(vertices);
            reasons.extend(antecedents);
        }
        involved
    }
}
