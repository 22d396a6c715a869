//! Chooses the write that an ambiguous read observed, as a decision of the order search.

use super::reads::{ReadOrigin, RegisterRead};
use super::solver::SolverFailure;
use super::{AmbiguousOrderSearch, OrderProposition};
use crate::transactions::ambiguous::unique_writes::AmbiguousRead;
use crate::transactions::facts::INITIAL;
use crate::transactions::search::cdcl::{Literal, negate};

/// When the search considers only nearby writes, a read may observe an indeterminate write at most
/// this many positions away in the transaction order.
const NEAR_DISTANCE_MAX: u64 = 4_000;

impl AmbiguousOrderSearch<'_, '_, '_> {
    /// Returns the version that the SAT solver currently assumes `read` observed, and the literal
    /// that represents this assumption.
    pub(super) fn assumed_observed_version(&self, read: u32) -> Option<(u32, Literal)> {
        let is_true = |literal: &&Literal| self.solver.value_of(**literal) == Some(true);
        let literal = *self.source_literals.get(&read)?.iter().find(is_true)?;
        match self.propositions[literal as usize / 2] {
            OrderProposition::Source { version, .. } => Some((version, literal)),
            OrderProposition::Order(..) => None,
        }
    }

    /// Makes a solver decision on which write `read` observed, choosing the nearest one in the
    /// order that is still possible. Reports a conflict if none is.
    pub(super) fn decide_source(&mut self, read: u32) -> Result<(), SolverFailure> {
        let RegisterRead { transaction: reader, source, .. } = self.register_reads[read as usize];
        let ReadOrigin::Ambiguous(ambiguous) = source else { return Err(SolverFailure::GaveUp) };
        let AmbiguousRead { key, sources, is_truncated: has_more, .. } =
            &self.ambiguous_reads[ambiguous as usize];
        let facts = self.layout.facts;
        let version = |writer: Option<u32>| {
            writer.and_then(|writer| facts.version_of(writer, *key)).unwrap_or(INITIAL)
        };
        let tried = self.source_literals.entry(read).or_default();
        let literal_of = |version: u32| {
            tried.iter().copied().find(|&literal| match self.propositions[literal as usize / 2] {
                OrderProposition::Source { version: other, .. } => other == version,
                OrderProposition::Order(..) => false,
            })
        };
        let position = self.reads.position(read);
        let distance = |version: u32| match version {
            INITIAL => u64::from(position),
            _ => {
                let write_position = self.writes.position(version);
                u64::from(write_position.abs_diff(position))
                    * if write_position > position { 2 } else { 1 }
            }
        };
        let is_far = |version: u32| {
            let is_indeterminate = facts
                .writer_of(version)
                .is_some_and(|one| self.observed_by[one as usize].is_some());
            self.only_near && is_indeterminate && distance(version) > NEAR_DISTANCE_MAX
        };
        let possible = sources.iter().map(|source| version(source.writer)).filter(|&version| {
            literal_of(version).is_none_or(|literal| self.solver.value_of(literal).is_none())
        });
        let n_possible = possible.clone().count();
        let possible = possible.filter(|&version| !is_far(version));
        let has_more = *has_more || possible.clone().count() < n_possible;
        if let Some(nearest) = possible.min_by_key(|&version| distance(version)) {
            let literal = literal_of(nearest).unwrap_or_else(|| {
                self.propositions.push(OrderProposition::Source { read, version: nearest });
                let literal = self.solver.new_variable();
                tried.push(literal);
                if let Some(writer) = facts.writer_of(nearest)
                    && let Some(literals) = &mut self.observed_by[writer as usize]
                {
                    literals.push(literal);
                }
                literal
            });
            self.solver.decide(literal);
            return Ok(());
        }
        self.is_truncated |= has_more;
        let ends = sources.iter().filter_map(|source| source.writer);
        let ends = ends.map(|writer| self.layout.commit_vertex(writer));
        let involved = ends.chain([self.layout.snapshot_vertex(reader)]).collect();
        // A source that is too far away at this point may still be unassigned.
        let refuted = tried.iter().filter(|&&literal| self.solver.value_of(literal) == Some(false));
        let literals = refuted.copied().map(negate).collect();
        self.solver.learn_from_conflict(involved, literals)
    }
}
