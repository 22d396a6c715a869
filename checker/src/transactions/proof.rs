//! Certificates that a level holds or is violated, and their verification without the search.
//!
//! A level that holds is proved by an order: the transactions are replayed in it, and each read
//! must observe what the level prescribes. A violation is proved by a few transactions, for which
//! [`level_holds_by_brute_force`] tries all orders. For more transactions, [`saturation`] derives a
//! cycle.

use serde::{Deserialize, Serialize};

use super::IsolationReport;
use super::ambiguous::level_holds_by_brute_force;
use super::ambiguous::verify::is_short_enough_to_verify;
use super::check_level::LevelResult;
use super::data::{MicroOp, Outcome, TxnHistory, TxnKey, TxnValue};
use super::facts::TxnFacts;
use super::initial::infer_initial_states;
use super::level::{Isolation, IsolationLevel, OrderConstraint};
use super::precedence::SessionFrontier;
use super::saturation;
use super::subhistory::subhistory;
use super::visibility::find_visibility_violations;
use super::writers::WriterIndex;
use crate::stored::earlier_meaning_of;

/// Maximum number of transactions for which a proof is verified by trying all orders.
const BRUTE_FORCE_TXNS_MAX: usize = 8;

/// A verifiable certificate that one isolation level holds or is violated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum LevelProof {
    /// The level holds.
    Holds {
        /// The short name of the level.
        level: String,
        /// Transaction indexes in an order that satisfies the level. For levels with snapshots,
        /// `2 * i` is the snapshot of transaction `i` and `2 * i + 1` its commit.
        order: Vec<u32>,
    },
    /// The level is violated.
    Broken {
        /// The short name of the level.
        level: String,
        /// Indexes of the transactions that form the counterexample: no ordering of them satisfies
        /// the level.
        transactions: Vec<u32>,
    },
}

/// Why a level proof is invalid. The message is lower case, without a full stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidLevelProof(pub(super) String);

impl IsolationReport {
    /// Returns proofs for the strongest levels that hold and the weakest that are violated.
    pub fn proofs(&self) -> Vec<LevelProof> {
        let mut proofs = Vec::new();
        for (level, result) in &self.results.checked {
            if let LevelResult::Holds(order) = result
                && self.strongest.contains(level)
                && (!self.has_ambiguous_reads || is_short_enough_to_verify(*level, order))
            {
                let vertices_per_txn = if reads_from_snapshots(*level) { 2 } else { 1 };
                let is_committed = |vertex: &&u32| {
                    self.is_committed
                        .get((**vertex / vertices_per_txn) as usize)
                        .is_some_and(|is_committed| *is_committed)
                };
                let order = order.iter().filter(is_committed).copied().collect();
                proofs.push(LevelProof::Holds { level: level.to_string(), order });
            }
        }
        proofs.extend(self.violations.iter().map(|violation| LevelProof::Broken {
            level: violation.level.to_string(),
            transactions: violation.transactions.iter().map(|entry| entry.place).collect(),
        }));
        proofs
    }
}

fn reads_from_snapshots(level: IsolationLevel) -> bool {
    matches!(level.isolation, Isolation::Prefix | Isolation::SnapshotIsolation)
}

/// Verifies a proof by replaying it. Returns the proof's level and whether that level holds.
///
/// # Errors
/// Fails if the proof is not valid for this history.
pub(super) fn verify_level_proof(
    history: &TxnHistory,
    proof: &LevelProof,
) -> Result<(IsolationLevel, bool), InvalidLevelProof> {
    let parse_level = |name: &str| {
        name.parse::<IsolationLevel>().map_err(|error| InvalidLevelProof(error.to_string()))
    };
    match proof {
        LevelProof::Holds { level, order } => {
            let replayed =
                |level| ProofReplay::new(history, level, order)?.run().map(|()| (level, true));
            let level = parse_level(level)?;
            replayed(level).or_else(|error| earlier_meaning_of(level).map_or(Err(error), replayed))
        }
        LevelProof::Broken { level, transactions } => {
            let level = parse_level(level)?;
            let is_sorted = transactions.is_sorted_by(|one, other| one < other);
            if !is_sorted || transactions.last().is_some_and(|last| *last as usize >= history.len())
            {
                return Err(InvalidLevelProof(
                    "the proof's list of transactions is unsorted or out of range".to_owned(),
                ));
            }
            let part = subhistory(history, &WriterIndex::new(history), transactions)
                .map_err(|error| InvalidLevelProof(error.to_string()))?;
            if transactions.len() > BRUTE_FORCE_TXNS_MAX {
                let many = transactions.len();
                let no_cycle = || {
                    InvalidLevelProof(format!(
                        "the proof's {many} transactions do not form a dependency cycle"
                    ))
                };
                return saturation::is_level_provably_violated(&part, level)
                    .then_some((level, false))
                    .ok_or_else(no_cycle);
            }
            if level_holds_by_brute_force(&part, level) {
                return Err(InvalidLevelProof(format!(
                    "the proof's transactions have an order that satisfies {level}"
                )));
            }
            Ok((level, false))
        }
    }
}

/// One entry in the proof's order. It executes a transaction's reads, its writes, or both.
#[derive(Clone, Copy)]
struct ProofStep {
    transaction: u32,
    reads: bool,
    writes: bool,
}

struct ProofReplay<'r> {
    history: &'r TxnHistory,
    level: IsolationLevel,
    steps: Vec<ProofStep>,
    /// For each transaction, `[step of its reads, step of its writes]`. `u32::MAX` marks a
    /// transaction that the proof leaves out.
    read_and_write_steps: Vec<[u32; 2]>,
}

/// The state of a key during a replay.
#[derive(Clone, Copy, Default)]
struct ReplayedKeyValue {
    value: Option<TxnValue>,
    /// Length of the key's list. Its first `matching_len` elements equal those of the longest list
    /// ever read from the key.
    length: u32,
    matching_len: u32,
    /// Number of the replay step that last wrote the key, counting from 1.
    last_write_step: u32,
}

fn txn_error(transaction: u32, problem: &str) -> InvalidLevelProof {
    InvalidLevelProof(format!("transaction {} {problem}", transaction + 1))
}

impl<'r> ProofReplay<'r> {
    fn new(
        history: &'r TxnHistory,
        level: IsolationLevel,
        order: &[u32],
    ) -> Result<ProofReplay<'r>, InvalidLevelProof> {
        let mut positions = vec![[u32::MAX; 2]; history.len()];
        let mut events = Vec::with_capacity(order.len());
        for (number, &vertex) in (0_u32..).zip(order) {
            let event = if reads_from_snapshots(level) {
                ProofStep {
                    transaction: vertex / 2,
                    reads: vertex % 2 == 0,
                    writes: vertex % 2 == 1,
                }
            } else {
                ProofStep { transaction: vertex, reads: true, writes: true }
            };
            let position = positions
                .get_mut(event.transaction as usize)
                .ok_or_else(|| txn_error(event.transaction, "does not exist"))?;
            for (side, applies) in [event.reads, event.writes].into_iter().enumerate() {
                if applies && std::mem::replace(&mut position[side], number) != u32::MAX {
                    return Err(txn_error(event.transaction, "appears twice in the proof's order"));
                }
            }
            events.push(event);
        }
        for (transaction, position) in (0_u32..).zip(&positions) {
            let is_ok = history.transactions[transaction as usize].outcome == Outcome::Ok;
            let is_complete =
                position[0] != u32::MAX && position[1] != u32::MAX && position[0] <= position[1];
            if (is_ok || *position != [u32::MAX; 2]) && !is_complete {
                return Err(txn_error(transaction, "is missing from the proof's order"));
            }
        }
        Ok(ProofReplay { history, level, steps: events, read_and_write_steps: positions })
    }

    fn run(&self) -> Result<(), InvalidLevelProof> {
        self.check_session_and_real_time_order()?;
        if self.level.isolation >= Isolation::Prefix {
            self.check_reads()
        } else {
            self.check_reads_allowing_staleness()
        }
    }

    /// Checks that the proof respects session or real-time order, if the level requires it: a
    /// transaction must read only after its predecessors have committed.
    fn check_session_and_real_time_order(&self) -> Result<(), InvalidLevelProof> {
        if self.level.order == OrderConstraint::Free {
            return Ok(());
        }
        let transactions = &self.history.transactions;
        let mut last: rustc_hash::FxHashMap<u32, SessionFrontier> =
            rustc_hash::FxHashMap::default();
        for (txn, &session) in (0_u32..).zip(&self.history.sessions) {
            let [reads, _] = self.read_and_write_steps[txn as usize];
            if reads == u32::MAX {
                continue;
            }
            let recent = last.entry(session).or_default();
            if recent
                .predecessors(self.history, txn)
                .any(|one| self.read_and_write_steps[one as usize][1] > reads)
            {
                return Err(txn_error(
                    txn,
                    "is placed before an earlier transaction of the same client",
                ));
            }
            recent.add_transaction(self.history, txn);
        }
        if self.level.order == OrderConstraint::Session {
            return Ok(());
        }
        // The earliest completion among the transactions that commit later in the order.
        let mut ended_ns = u64::MAX;
        for event in self.steps.iter().rev() {
            let transaction = &transactions[event.transaction as usize];
            let latest_ns = ended_ns.saturating_add(self.history.clock_error_ns);
            if event.reads && latest_ns < transaction.invoked_ns {
                return Err(txn_error(
                    event.transaction,
                    "is placed before a transaction that ended before it began",
                ));
            }
            if event.writes {
                ended_ns = ended_ns.min(transaction.returned_ns);
            }
        }
        Ok(())
    }

    /// Executes the transactions in order and compares each read with the state of its key.
    fn check_reads(&self) -> Result<(), InvalidLevelProof> {
        let mut held = vec![ReplayedKeyValue::default(); self.history.n_keys()];
        for (key, start) in infer_initial_states(self.history) {
            let length = start.list.len() as u32;
            held[key.0 as usize] = ReplayedKeyValue {
                value: start.value,
                length,
                matching_len: length,
                last_write_step: 0,
            };
        }
        let mut own: Vec<(TxnKey, TxnValue)> = Vec::new();
        for (number, event) in (1_u32..).zip(&self.steps) {
            let (steps, transaction) = (self.history.ops_of(event.transaction), event.transaction);
            own.clear();
            for packed in steps.iter().filter(|_| event.reads) {
                let (key, step) = (packed.key(), packed.op());
                match step {
                    MicroOp::Append(value) | MicroOp::Write(value) => own.push((key, value)),
                    _ if self.is_read_result_correct(key, step, held[key.0 as usize], &own) => {}
                    _ => {
                        return Err(txn_error(
                            transaction,
                            "reads a value that the key does not hold at its position in the order",
                        ));
                    }
                }
            }
            for packed in steps.iter().filter(|_| event.writes) {
                let key = packed.key();
                let state = &mut held[key.0 as usize];
                let reads = self.read_and_write_steps[transaction as usize][0] + 1;
                match packed.op() {
                    MicroOp::Append(value) => {
                        let list = &self.history.longest_lists[key.0 as usize];
                        let agrees = state.matching_len == state.length
                            && list.get(state.length as usize) == Some(&value);
                        state.matching_len += u32::from(agrees);
                        state.length += 1;
                    }
                    MicroOp::Write(value) => state.value = Some(value),
                    _ => continue,
                }
                let is_snapshot = self.level.isolation == Isolation::SnapshotIsolation;
                if is_snapshot && state.last_write_step > reads && state.last_write_step != number {
                    return Err(txn_error(
                        transaction,
                        "writes a key that another transaction changed after its snapshot was \
                         taken",
                    ));
                }
                state.last_write_step = number;
            }
        }
        Ok(())
    }

    fn is_read_result_correct(
        &self,
        key: TxnKey,
        op: MicroOp,
        state: ReplayedKeyValue,
        own_writes: &[(TxnKey, TxnValue)],
    ) -> bool {
        let own_writes =
            || own_writes.iter().filter(|(other, _)| *other == key).map(|(_, value)| *value);
        match op {
            MicroOp::ReadValue(value) => own_writes().next_back().or(state.value) == Some(value),
            MicroOp::ReadNull => {
                own_writes().next().is_none() && state.value.is_none() && state.length == 0
            }
            MicroOp::ReadPrefix(length) => {
                let list = &self.history.longest_lists[key.0 as usize][..length as usize];
                state.matching_len == state.length
                    && length as usize == state.length as usize + own_writes().count()
                    && own_writes().eq(list[state.length as usize..].iter().copied())
            }
            _ => false,
        }
    }

    /// Checks the reads for isolation levels weaker than prefix consistency, which allow stale
    /// reads. Each read must return a write of an earlier transaction, and must not miss a write
    /// that the level makes visible to it.
    fn check_reads_allowing_staleness(&self) -> Result<(), InvalidLevelProof> {
        let facts = TxnFacts::from_history(self.history).map_err(|_| {
            InvalidLevelProof("the same value was written to a key twice".to_owned())
        })?;
        if facts
            .anomalies
            .weakest_violated_level()
            .is_some_and(|refuted| refuted <= self.level.isolation)
        {
            return Err(InvalidLevelProof(
                "a read violates the isolation level regardless of the order of transactions"
                    .to_owned(),
            ));
        }
        let position = |transaction: u32| self.read_and_write_steps[transaction as usize][0];
        let is_in_order = |first: u32, second: u32| position(first) < position(second);
        for key in (0..facts.keys.len() as u32).map(TxnKey) {
            let is_read = facts.keys[key.0 as usize].is_inferred;
            let writer = |version: &u32| facts.writer_of(*version);
            let writers: Vec<u32> =
                facts.versions_with_known_order(key).iter().filter_map(writer).collect();
            let mut unordered = facts.unordered_versions(key).iter().filter_map(writer);
            let is_ordered = writers.is_sorted_by(|one, other| is_in_order(*one, *other))
                && writers.last().is_none_or(|last| unordered.all(|next| is_in_order(*last, next)));
            if !is_read && !is_ordered {
                return Err(InvalidLevelProof(
                    "the proof orders writes differently from the order that reads observed"
                        .to_owned(),
                ));
            }
        }
        if self.level.isolation == Isolation::ReadUncommitted {
            return Ok(());
        }
        for reader in 0..facts.len() as u32 {
            let mut writers =
                facts.reads_of(reader).iter().filter_map(|read| facts.writer_of(read.version));
            if !writers.all(|writer| is_in_order(writer, reader)) {
                return Err(txn_error(
                    reader,
                    "reads from a transaction that is later in the proof's order",
                ));
            }
        }
        let visibility = find_visibility_violations(&facts, self.level, &mut u64::MAX.clone())
            .unwrap_or_default();
        let is_kept =
            |forced: &super::edges::InferredWwEdge| is_in_order(forced.first, forced.second);
        if !visibility.missed.is_empty() || !visibility.inferred_edges.iter().all(is_kept) {
            return Err(InvalidLevelProof(
                "a transaction misses a write that the isolation level requires it to see"
                    .to_owned(),
            ));
        }
        Ok(())
    }
}
