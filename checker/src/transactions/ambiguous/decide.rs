//! Checks one level of a history with ambiguous reads, which have several candidate writers.
//!
//! The history is first checked without its ambiguous reads; a violation found there is valid
//! regardless of which writes they observed. Then a search looks for an order that also explains
//! the ambiguous reads.

use std::rc::Rc;

use super::extended::ExtendedOps;
use super::order::{self, AmbiguousSearchOutcome};
use super::timeline::KeyTimeline;
use super::unique_writes::{RewriteCacheKey, UniqueWriteHistory};
use super::visibility;
use crate::transactions::budget::StepBudget;
use crate::transactions::check_level::{LevelResult, ViolationCause, check_level};
use crate::transactions::data::TxnHistory;
use crate::transactions::edges::GraphLayout;
use crate::transactions::explain::IsolationViolation;
use crate::transactions::facts::TxnFacts;
use crate::transactions::level::{Isolation, IsolationLevel, OrderConstraint};
use crate::transactions::search::OrderSearchResult;
use crate::transactions::visibility::check_visibility;
use crate::transactions::witness::find_witness;

/// The result of checking one level of a history with ambiguous reads.
pub(super) enum LevelDecision {
    /// The level holds, as this order of the graph's vertices shows.
    Holds(Vec<u32>),
    /// Some of these transactions violate the level. Includes the anomaly, if it is certain.
    Violated(Vec<u32>, Option<IsolationViolation>),
    Unknown,
}

/// Decides levels of one history by graph search, reusing work between levels.
pub(super) struct LevelDecider<'d> {
    pub(super) history: &'d TxnHistory,
    pub(super) ops: &'d ExtendedOps,
    /// Whether to build a witness and an explanation for a certain violation.
    pub(super) explains: bool,
    /// A transaction order that explains most reads, used as a search hint; empty until one is
    /// known.
    pub(super) likely_order: Vec<u32>,
    /// Transactions that probably violate the last checked level, if it stayed undecided.
    pub(super) suspects: Vec<u32>,
    /// The most recent unique-write histories, each with the level properties that it was built
    /// for.
    pub(super) cache: Vec<(RewriteCacheKey, Rc<UniqueWriteHistory>)>,
}

/// Number of cached unique-write histories: one for real-time levels and one for the rest.
const CACHE_SIZE: usize = 2;

impl LevelDecider<'_> {
    fn unique_write_history(
        &mut self,
        level: IsolationLevel,
        budget: &mut StepBudget<'_>,
    ) -> Option<Rc<UniqueWriteHistory>> {
        let cache_key = RewriteCacheKey::new(self.ops, level);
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
        let Some(unique) = self.unique_write_history(level, budget) else {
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
            true => self.check_by_order(&facts, level, unique, budget),
            false => self.check_by_visibility(&facts, level, unique, budget),
        };
        match found {
            Ok(OrderSearchResult::Order(order)) if unique.is_complete => {
                LevelDecision::Holds(retain_committed(&facts, level, order))
            }
            Ok(OrderSearchResult::Impossible(txns)) => LevelDecision::Violated(txns, None),
            Ok(OrderSearchResult::Order(_) | OrderSearchResult::Unknown) => LevelDecision::Unknown,
            Err(_) if !self.explains => LevelDecision::Violated(Vec::new(), None),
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

    /// Checks prefix consistency or a stronger level by searching for a total order.
    ///
    /// # Errors
    /// Returns the cause of a violation that does not depend on the ambiguous reads.
    fn check_by_order(
        &mut self,
        facts: &TxnFacts<'_>,
        level: IsolationLevel,
        unique: &UniqueWriteHistory,
        budget: &mut StepBudget<'_>,
    ) -> Result<OrderSearchResult, ViolationCause> {
        if facts.anomalies.weakest_violated().is_some_and(|refuted| refuted <= level.isolation) {
            return Err(ViolationCause::Anomaly);
        }
        let layout = GraphLayout::new(facts, level);
        let graph = layout.build_graph(&[]);
        if graph.topological_order().is_none() {
            return Err(ViolationCause::Cycle);
        }
        if level.order != OrderConstraint::RealTime {
            // An order that also respects real time is found much faster.
            let layout = layout.with_real_time_hints();
            let graph = layout.build_graph(&[]);
            let outcome = order::search_order(&layout, &graph, unique, true, &mut budget.remaining);
            if matches!(outcome.result, OrderSearchResult::Order(_)) {
                return Ok(self.record_hints(&layout, outcome));
            }
        }
        let mut outcome = order::search_order(&layout, &graph, unique, true, &mut budget.remaining);
        if outcome.is_truncated && matches!(outcome.result, OrderSearchResult::Unknown) {
            outcome = order::search_order(&layout, &graph, unique, false, &mut budget.remaining);
        }
        Ok(self.record_hints(&layout, outcome))
    }

    fn record_hints(
        &mut self,
        layout: &GraphLayout<'_, '_>,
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

    /// Checks a level below prefix consistency with the visibility rules.
    ///
    /// # Errors
    /// Returns the cause of a violation that does not depend on the ambiguous reads.
    fn check_by_visibility(
        &self,
        facts: &TxnFacts<'_>,
        level: IsolationLevel,
        unique: &UniqueWriteHistory,
        budget: &mut StepBudget<'_>,
    ) -> Result<OrderSearchResult, ViolationCause> {
        let order = match check_level(facts, level, &mut budget.remaining) {
            LevelResult::Holds(order) => order,
            LevelResult::Violated(cause) => return Err(cause),
            LevelResult::Unknown => return Ok(OrderSearchResult::Unknown),
        };
        if unique.ambiguous_reads.is_empty() || level.isolation == Isolation::ReadUncommitted {
            return Ok(OrderSearchResult::Order(order));
        }
        let Some(seen) = check_visibility(facts, level, &mut budget.remaining) else {
            return Ok(OrderSearchResult::Unknown);
        };
        let layout = GraphLayout::new(facts, level);
        let likely = self.likely_sources(unique);
        Ok(visibility::search_sources(
            &layout,
            &layout.build_graph(&seen.inferred_edges),
            unique,
            &likely,
            &mut budget.remaining,
        ))
    }

    /// Guesses the source of each ambiguous read, assuming that each transaction read from the
    /// latest snapshot of `likely_order` that matches all its reads.
    fn likely_sources(&self, unique: &UniqueWriteHistory) -> Vec<usize> {
        let mut sources = vec![0; unique.ambiguous_reads.len()];
        let mut timeline = KeyTimeline::default();
        for (position, &txn) in (1_u32..).zip(&self.likely_order) {
            let begin = unique.ambiguous_reads.partition_point(|read| read.reader < txn);
            let reads =
                unique.ambiguous_reads[begin..].iter().take_while(|read| read.reader == txn);
            let n_reads = reads.count();
            let snapshot = if n_reads > 0 {
                timeline.latest_matching_snapshot(self.ops, txn, position)
            } else {
                position
            };
            let reads = unique.ambiguous_reads[begin..].iter().zip(&mut sources[begin..]);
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

/// Removes auxiliary vertices and uncommitted transactions from `order`.
fn retain_committed(facts: &TxnFacts<'_>, level: IsolationLevel, mut order: Vec<u32>) -> Vec<u32> {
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
