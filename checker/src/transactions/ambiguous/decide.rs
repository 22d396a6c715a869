//! Checks one level of a history with ambiguous reads, which have several candidate writers.
//!
//! The history is first checked without its ambiguous reads; a violation found there is valid
//! regardless of which writes they observed. Then a search looks for an order that also explains
//! the ambiguous reads.

use std::rc::Rc;

use super::extended::MicroOpTable;
use super::order::{self, AmbiguousSearchOutcome};
use super::timeline::KeyTimeline;
use super::unique_writes::{UniqueWriteHistory, UniqueWriteRewriteRules};
use super::visibility;
use crate::transactions::budget::StepBudget;
use crate::transactions::check_level::{LevelResult, ViolationCause, check_level};
use crate::transactions::data::TxnHistory;
use crate::transactions::edges::DependencyGraphBuilder;
use crate::transactions::explain::IsolationViolation;
use crate::transactions::facts::TxnFacts;
use crate::transactions::level::{Isolation, IsolationLevel, OrderConstraint};
use crate::transactions::search::OrderSearchResult;
use crate::transactions::visibility::find_visibility_violations;
use crate::transactions::witness::find_witness;

/// The result of checking one isolation level on a history in which a read may have several
/// possible writers.
pub(super) enum LevelDecision {
    /// The history satisfies the isolation level. The proof is this order of the dependency graph's
    /// vertices.
    Holds(Vec<u32>),
    /// The level is violated by some subset of the listed transactions. The second field is the
    /// specific anomaly, if one is certain.
    Violated(Vec<u32>, Option<IsolationViolation>),
    Unknown,
}

/// Decides levels of one history by graph search, reusing work between levels.
pub(super) struct LevelDecider<'d> {
    pub(super) history: &'d TxnHistory,
    pub(super) ops: &'d MicroOpTable,
    /// Whether to build a witness and an explanation once a violation is proved.
    pub(super) explains_violations: bool,
    /// A transaction order that explains most reads, used as a search hint; empty until one is
    /// known.
    pub(super) likely_order: Vec<u32>,
    /// The transactions most likely to be part of a violation. Set when the search for an isolation
    /// level gives up.
    pub(super) suspects: Vec<u32>,
    /// Recently built copies of the history, rewritten so that every write has a distinct value.
    /// Isolation levels that need the same rewrite settings share a copy.
    pub(super) cache: Vec<(UniqueWriteRewriteRules, Rc<UniqueWriteHistory>)>,
}

/// Maximum number of cached `UniqueWriteHistory` values: one for the isolation levels that respect
/// real-time order, and one for the others.
const CACHE_SIZE: usize = 2;

impl LevelDecider<'_> {
    fn history_with_unique_writes(
        &mut self,
        level: IsolationLevel,
        budget: &mut StepBudget<'_>,
    ) -> Option<Rc<UniqueWriteHistory>> {
        let cache_key = UniqueWriteRewriteRules::new(self.ops, level);
        if let Some((_, cached)) = self.cache.iter().find(|(of, _)| *of == cache_key) {
            return Some(Rc::clone(cached));
        }
        let built = Rc::new(UniqueWriteHistory::build(self.history, self.ops, level, budget)?);
        self.cache.truncate(CACHE_SIZE - 1);
        self.cache.insert(0, (cache_key, Rc::clone(&built)));
        Some(built)
    }

    /// Checks one level. A step of `budget` is roughly one edge visit.
    pub(super) fn check_level(
        &mut self,
        level: IsolationLevel,
        budget: &mut StepBudget<'_>,
    ) -> LevelDecision {
        self.suspects.clear();
        let Some(unique) = self.history_with_unique_writes(level, budget) else {
            return LevelDecision::Unknown;
        };
        let unique = &*unique;
        let Ok(mut facts) = TxnFacts::from_history(&unique.history) else {
            return LevelDecision::Unknown;
        };
        facts.stop = budget.stop;
        if budget.is_exhausted() {
            return LevelDecision::Unknown;
        }
        let found = match level.isolation >= Isolation::Prefix {
            true => self.check_by_total_order_search(&facts, level, unique, budget),
            false => self.check_weak_isolation_level(&facts, level, unique, budget),
        };
        match found {
            Ok(OrderSearchResult::Order(order)) if unique.is_complete => {
                LevelDecision::Holds(retain_committed_vertices(&facts, level, order))
            }
            Ok(OrderSearchResult::Impossible(txns)) => LevelDecision::Violated(txns, None),
            Ok(OrderSearchResult::Order(_) | OrderSearchResult::Unknown) => LevelDecision::Unknown,
            Err(_) if !self.explains_violations => LevelDecision::Violated(Vec::new(), None),
            Err(cause) => match find_witness(&facts, level, &cause) {
                Some(found_witness) => {
                    let violation =
                        IsolationViolation::from_witness(&unique.history, level, &found_witness);
                    LevelDecision::Violated(found_witness.txns, violation)
                }
                None => LevelDecision::Violated(Vec::new(), None),
            },
        }
    }

    /// Checks prefix consistency or a stronger level by searching for a total order of the
    /// transactions.
    ///
    /// # Errors
    /// If the level is violated whichever writers the ambiguous reads observed. The error is the
    /// cause.
    fn check_by_total_order_search(
        &mut self,
        facts: &TxnFacts<'_>,
        level: IsolationLevel,
        rewritten: &UniqueWriteHistory,
        budget: &mut StepBudget<'_>,
    ) -> Result<OrderSearchResult, ViolationCause> {
        if facts
            .anomalies
            .weakest_violated_level()
            .is_some_and(|refuted| refuted <= level.isolation)
        {
            return Err(ViolationCause::Anomaly);
        }
        let layout = DependencyGraphBuilder::new(facts, level);
        let graph = layout.build_graph(&[]);
        if graph.topological_order().is_none() {
            return Err(ViolationCause::Cycle);
        }
        if level.order != OrderConstraint::RealTime {
            // An order that also respects real time is found much faster.
            let layout = layout.with_real_time_edges_outside_cycles();
            let graph = layout.build_graph(&[]);
            let outcome = order::search_transaction_order(
                &layout,
                &graph,
                rewritten,
                true,
                &mut budget.remaining,
            );
            if matches!(outcome.result, OrderSearchResult::Order(_)) {
                return Ok(self.save_search_hints(&layout, outcome));
            }
        }
        let mut outcome = order::search_transaction_order(
            &layout,
            &graph,
            rewritten,
            true,
            &mut budget.remaining,
        );
        if outcome.is_truncated && matches!(outcome.result, OrderSearchResult::Unknown) {
            outcome = order::search_transaction_order(
                &layout,
                &graph,
                rewritten,
                false,
                &mut budget.remaining,
            );
        }
        Ok(self.save_search_hints(&layout, outcome))
    }

    fn save_search_hints(
        &mut self,
        layout: &DependencyGraphBuilder<'_, '_>,
        outcome: AmbiguousSearchOutcome,
    ) -> OrderSearchResult {
        if self.likely_order.is_empty() {
            let ends = outcome.order.iter().filter(|&&vertex| !layout.is_split || vertex % 2 == 1);
            self.likely_order = ends.filter_map(|&vertex| layout.transaction_of(vertex)).collect();
        }
        if matches!(outcome.result, OrderSearchResult::Unknown) {
            self.suspects = outcome.suspects;
        }
        outcome.result
    }

    /// Checks an isolation level weaker than prefix consistency, by working out which writes each
    /// transaction must see.
    ///
    /// # Errors
    /// If the level is violated whichever writers the ambiguous reads observed. The error is the
    /// cause.
    fn check_weak_isolation_level(
        &self,
        facts: &TxnFacts<'_>,
        level: IsolationLevel,
        rewritten: &UniqueWriteHistory,
        budget: &mut StepBudget<'_>,
    ) -> Result<OrderSearchResult, ViolationCause> {
        let order = match check_level(facts, level, &mut budget.remaining) {
            LevelResult::Holds(order) => order,
            LevelResult::Violated(cause) => return Err(cause),
            LevelResult::Unknown => return Ok(OrderSearchResult::Unknown),
        };
        if rewritten.ambiguous_reads.is_empty() || level.isolation == Isolation::ReadUncommitted {
            return Ok(OrderSearchResult::Order(order));
        }
        let Some(seen) = find_visibility_violations(facts, level, &mut budget.remaining) else {
            return Ok(OrderSearchResult::Unknown);
        };
        let layout = DependencyGraphBuilder::new(facts, level);
        let likely = self.guess_reads_from(rewritten);
        Ok(visibility::solve_ambiguous_reads(
            &layout,
            &layout.build_graph(&seen.inferred_edges),
            rewritten,
            &likely,
            &mut budget.remaining,
        ))
    }

    /// Guesses a writer for each read that has several possible ones, and returns its position in
    /// the read's `sources`.
    ///
    /// The guess assumes that the transactions ran in `likely_order`, each on the latest snapshot
    /// that agrees with its reads.
    fn guess_reads_from(&self, rewritten: &UniqueWriteHistory) -> Vec<usize> {
        let mut sources = vec![0; rewritten.ambiguous_reads.len()];
        let mut timeline = KeyTimeline::default();
        for (position, &txn) in (1_u32..).zip(&self.likely_order) {
            let begin = rewritten.ambiguous_reads.partition_point(|read| read.reader < txn);
            let reads =
                rewritten.ambiguous_reads[begin..].iter().take_while(|read| read.reader == txn);
            let n_reads = reads.count();
            let snapshot = if n_reads > 0 {
                timeline.find_snapshot_matching_reads(self.ops, txn, position)
            } else {
                position
            };
            let reads = rewritten.ambiguous_reads[begin..].iter().zip(&mut sources[begin..]);
            for (read, source) in reads.take(n_reads) {
                let writer = timeline.last_writer(read.key, snapshot);
                let found = read.sources.iter().position(|source| source.writer == writer);
                *source = found.unwrap_or(0);
            }
            timeline.record(self.ops, txn, position);
        }
        sources
    }
}

/// Filters an order of dependency graph vertices, keeping only the vertices of committed
/// transactions.
fn retain_committed_vertices(
    facts: &TxnFacts<'_>,
    level: IsolationLevel,
    mut order: Vec<u32>,
) -> Vec<u32> {
    let has_snapshots = matches!(level.isolation, Isolation::Prefix | Isolation::SnapshotIsolation);
    let vertices_per_txn = if has_snapshots { 2 } else { 1 };
    order.retain(|&vertex| {
        facts
            .committed
            .get((vertex / vertices_per_txn) as usize)
            .is_some_and(|committed| *committed)
    });
    order
}
