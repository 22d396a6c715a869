//! Applies the visibility rules of the levels up to causal consistency. They all have one form: if
//! a transaction is visible to a reader, the reader must not read an older version of any key that
//! it wrote.
//!
//! | level | visible transactions |
//! |---|---|
//! | monotonic read committed | those that the reader has read from so far |
//! | read atomic | those that it reads from, and its session or real-time predecessors |
//! | causal consistency | the transitive closure of those of read atomic |
//!
//! If the order of the two versions is known, the rule is checked directly. Otherwise the rule
//! orders them, and a cycle of such edges violates the level (Biswas and Enea 2019).

use rustc_hash::FxHashMap;

use super::data::{Outcome, TxnKey};
use super::edges::{DependencyGraphBuilder, InferredWwEdge};
use super::facts::{ExternalRead, INITIAL, TxnFacts, UNORDERED};
use super::level::{Isolation, IsolationLevel, OrderConstraint};
use super::precedence::{NONE, SessionFrontier};

/// Maximum number of reads in a transaction for which the visibility check compares every read with
/// every other. That takes quadratic time, so larger transactions use another method.
const PAIRWISE_READS_MAX: usize = 16;

/// A read that missed a write of a transaction that is visible to the reader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MissedVisibleWrite {
    pub(super) reader: u32,
    pub(super) writer: u32,
    pub(super) key: TxnKey,
}

/// The violations and the inferred ww edges that the visibility rules yield.
#[derive(Debug, Default)]
pub(super) struct VisibilityResult {
    pub(super) missed: Vec<MissedVisibleWrite>,
    pub(super) inferred_edges: Vec<InferredWwEdge>,
}

/// Finds reads that miss a write which `level` requires them to see. Returns `None` if the check is
/// cancelled or exhausts `step_budget`.
pub(super) fn find_visibility_violations(
    facts: &TxnFacts<'_>,
    level: IsolationLevel,
    step_budget: &mut u64,
) -> Option<VisibilityResult> {
    let mut result = VisibilityResult::default();
    match level.isolation {
        Isolation::MonotonicReadCommitted => {
            for reader in 0..facts.len() as u32 {
                result.check_fractured_reads(facts, reader, true);
            }
        }
        Isolation::ReadAtomic => {
            for reader in 0..facts.len() as u32 {
                result.check_fractured_reads(facts, reader, false);
            }
            if level.order != OrderConstraint::Free {
                result.check_session_visibility(facts);
            }
            if level.order == OrderConstraint::RealTime {
                result.check_completed_writes_are_seen(facts);
            }
        }
        Isolation::Causal => result.check_causal_visibility(facts, level, step_budget)?,
        _ => {}
    }
    result.missed.sort_unstable();
    result.missed.dedup();
    result.inferred_edges.sort_unstable();
    result.inferred_edges.dedup();
    Some(result)
}

impl VisibilityResult {
    /// Records a violation and returns true if `read` observed a version older than
    /// `visible_version`, a write that `reader` is required to see.
    ///
    /// If the order of the two versions is unknown, `visible_version` must be the earlier one. That
    /// is recorded as an inferred ww edge.
    fn record_if_stale_read(
        &mut self,
        facts: &TxnFacts<'_>,
        reader: u32,
        visible_version: u32,
        read: ExternalRead,
    ) -> bool {
        let ExternalRead { key, version } = read;
        let writer = facts.versions[visible_version as usize].transaction;
        if visible_version == version || writer == reader {
            return false;
        }
        let rank = |version: u32| facts.versions[version as usize].rank;
        let is_missed = version == INITIAL
            || match (rank(visible_version), rank(version)) {
                (UNORDERED, UNORDERED) => {
                    let second = facts.versions[version as usize].transaction;
                    self.inferred_edges.push(InferredWwEdge { first: writer, second, reader, key });
                    false
                }
                (visible_version, version) => visible_version > version,
            };
        if is_missed {
            self.missed.push(MissedVisibleWrite { reader, writer, key });
        }
        is_missed
    }

    /// Checks for fractured reads: `reader` sees one write of a transaction but misses another of
    /// its writes. With `only_later_reads`, a miss counts only if it comes after the read that saw
    /// the transaction.
    fn check_fractured_reads(&mut self, facts: &TxnFacts<'_>, reader: u32, only_later_reads: bool) {
        let reads = facts.reads_of(reader);
        if reads.len() < 2 {
            return;
        }
        if reads.len() <= PAIRWISE_READS_MAX {
            for (index, source) in reads.iter().enumerate() {
                let Some(writer) = facts.writer_of(source.version) else { continue };
                let begin = if only_later_reads { index + 1 } else { 0 };
                for &read in &reads[begin..] {
                    if let Some(newer) = facts.version_of(writer, read.key) {
                        self.record_if_stale_read(facts, reader, newer, read);
                    }
                }
            }
            return;
        }
        let mut by_key: Vec<(TxnKey, usize)> =
            reads.iter().enumerate().map(|(index, read)| (read.key, index)).collect();
        by_key.sort_unstable();
        let mut sources: Vec<(u32, usize)> = reads
            .iter()
            .enumerate()
            .filter_map(|(index, read)| Some((facts.writer_of(read.version)?, index)))
            .collect();
        sources.sort_unstable();
        sources.dedup_by_key(|(writer, _)| *writer);
        for (writer, first) in sources {
            for newer in facts.versions_of(writer) {
                let key = facts.versions[newer as usize].key;
                let begin = by_key.partition_point(|&(other, _)| other < key);
                let same = by_key[begin..].iter().take_while(|(other, _)| *other == key);
                for &(_, index) in same.filter(|(_, index)| !only_later_reads || *index > first) {
                    self.record_if_stale_read(facts, reader, newer, reads[index]);
                }
            }
        }
    }

    /// Checks that no read misses a write by an earlier transaction of the same session.
    fn check_session_visibility(&mut self, facts: &TxnFacts<'_>) {
        let mut newest: FxHashMap<(u32, TxnKey), SessionFrontier> = FxHashMap::default();
        for reader in 0..facts.len() as u32 {
            if facts.history.transactions[reader as usize].outcome != Outcome::Ok {
                continue;
            }
            let session = facts.history.sessions[reader as usize];
            for &read in facts.reads_of(reader) {
                let Some(recent) = newest.get_mut(&(session, read.key)) else { continue };
                for writer in recent.predecessors(facts.history, reader) {
                    if let Some(newer) = facts.version_of(writer, read.key) {
                        self.record_if_stale_read(facts, reader, newer, read);
                    }
                }
            }
            for version in facts.versions_of(reader) {
                let key = facts.versions[version as usize].key;
                newest.entry((session, key)).or_default().add_transaction(facts.history, reader);
            }
        }
    }

    /// Checks that no read misses a write by a transaction that completed before the reader was
    /// invoked.
    fn check_completed_writes_are_seen(&mut self, facts: &TxnFacts<'_>) {
        let times = &facts.times;
        let ended = |version: u32| {
            times.completion_barrier[facts.versions[version as usize].transaction as usize]
        };
        let mut by_key: Vec<Vec<u32>> = vec![Vec::new(); facts.keys.len()];
        for version in (0..facts.versions.len() as u32).filter(|&version| ended(version) != NONE) {
            by_key[facts.versions[version as usize].key.0 as usize].push(version);
        }
        by_key.iter_mut().for_each(|versions| versions.sort_by_key(|&version| ended(version)));
        for reader in 0..facts.len() as u32 {
            let after = times.invocation_barrier[reader as usize];
            for &read in facts.reads_of(reader).iter().filter(|_| after != NONE) {
                let versions = &by_key[read.key.0 as usize];
                let n_ended = versions.partition_point(|&version| ended(version) <= after);
                let source = facts.writer_of(read.version);
                for &newer in versions[..n_ended].iter().rev() {
                    let writer = facts.versions[newer as usize].transaction;
                    // A writer that completed before the source was invoked is already ordered
                    // before it.
                    if source.is_some_and(|source| times.precedes_in_real_time(writer, source)) {
                        break;
                    }
                    let is_stale =
                        source.is_some_and(|source| times.precedes_in_real_time(source, writer));
                    if self.record_if_stale_read(facts, reader, newer, read) || is_stale {
                        break;
                    }
                }
            }
        }
    }

    /// Checks that no read misses a write by a causal predecessor: a transaction that reaches the
    /// reader through wr, session and real-time edges.
    ///
    /// The transactions are split into chains, in which each transaction sees the one before it. A
    /// reader that sees one member of a chain therefore sees all earlier members. For each chain,
    /// one pass over the graph in topological order finds the last member that each reader sees.
    fn check_causal_visibility(
        &mut self,
        facts: &TxnFacts<'_>,
        level: IsolationLevel,
        step_budget: &mut u64,
    ) -> Option<()> {
        let layout = DependencyGraphBuilder::new(
            facts,
            IsolationLevel { isolation: Isolation::ReadCommitted, ..level },
        );
        let graph = layout.visibility_graph();
        // A cycle here also violates read committed, whose own check reports it.
        // In the order of the history, each pass below covers only the lifetime of its chain's keys.
        let priority =
            |vertex: u32| if vertex < facts.len() as u32 { u64::from(vertex) } else { 0 };
        let Some(order) = graph.topological_order_by(priority) else { return Some(()) };
        let mut position = vec![0_u32; graph.len()];
        for (number, &vertex) in (0_u32..).zip(&order) {
            position[vertex as usize] = number;
        }
        let mut last_read = vec![0_u32; facts.keys.len()];
        for reader in 0..facts.len() as u32 {
            for read in facts.reads_of(reader) {
                let last = &mut last_read[read.key.0 as usize];
                *last = (*last).max(position[reader as usize]);
            }
        }
        // For each vertex, the chain and the newest member of it that the vertex sees, both
        // 1-based.
        let mut seen = vec![(0_u32, 0_u32); graph.len()];
        for (number, chain) in (1_u32..).zip(split_into_causal_chains(facts, level.order)) {
            // Witness extraction passes an unlimited budget and must not be cancelled.
            if *step_budget < u64::MAX / 2 && facts.is_check_cancelled() {
                return None;
            }
            let mut written: FxHashMap<TxnKey, Vec<(u32, u32)>> = FxHashMap::default();
            let mut end = 0;
            for (member, &transaction) in (1_u32..).zip(&chain) {
                for version in facts.versions_of(transaction) {
                    let key = facts.versions[version as usize].key;
                    written.entry(key).or_default().push((member, version));
                    end = end.max(last_read[key.0 as usize]);
                }
            }
            let mut members = chain.iter().peekable();
            let mut n_members = 0;
            let begin = position[chain[0] as usize];
            *step_budget = step_budget.checked_sub(u64::from(end.saturating_sub(begin)))?;
            for &vertex in order.get(begin as usize..=end as usize).unwrap_or_default() {
                let (seen_chain, mut newest) = seen[vertex as usize];
                newest = if seen_chain == number { newest } else { 0 };
                if newest > 0 && vertex < facts.len() as u32 {
                    for &read in facts.reads_of(vertex) {
                        let Some(versions) = written.get(&read.key) else { continue };
                        let n_seen = versions.partition_point(|&(member, _)| member <= newest);
                        // Only the newest visible version matters, as the chain's earlier ones
                        // precede it.
                        let newer = versions[..n_seen].last();
                        if let Some(&(_, newer)) = newer {
                            self.record_if_stale_read(facts, vertex, newer, read);
                        }
                    }
                }
                if members.next_if(|&&member| member == vertex).is_some() {
                    n_members += 1;
                    newest = n_members;
                }
                if newest == 0 {
                    continue;
                }
                for (to, _) in graph.successors(vertex) {
                    let entry = &mut seen[to as usize];
                    *entry = if entry.0 == number {
                        (number, entry.1.max(newest))
                    } else {
                        (number, newest)
                    };
                }
            }
        }
        Some(())
    }
}

/// Splits the committed transactions into chains in which each one causally follows the one before
/// it. Read-only transactions are left out if `order` is `Free`.
fn split_into_causal_chains(facts: &TxnFacts<'_>, order: OrderConstraint) -> Vec<Vec<u32>> {
    let mut chains: Vec<Vec<u32>> = Vec::new();
    // Maps the last transaction of each chain to that chain.
    let mut ends_with: FxHashMap<u32, usize> = FxHashMap::default();
    for transaction in 0..facts.len() as u32 {
        if facts.versions_of(transaction).is_empty() && order == OrderConstraint::Free {
            continue;
        }
        if !facts.committed[transaction as usize] {
            continue;
        }
        let previous = facts.times.session_predecessor[transaction as usize];
        let before = if order == OrderConstraint::Free {
            let mut sources =
                facts.reads_of(transaction).iter().filter_map(|read| facts.writer_of(read.version));
            sources.find(|source| ends_with.contains_key(source))
        } else {
            Some(previous).filter(|previous| ends_with.contains_key(previous))
        };
        let chain = before.and_then(|before| ends_with.remove(&before)).unwrap_or_else(|| {
            chains.push(Vec::new());
            chains.len() - 1
        });
        chains[chain].push(transaction);
        ends_with.insert(transaction, chain);
    }
    chains
}
