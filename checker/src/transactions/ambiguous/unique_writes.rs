//! Rewrites a history so that every write has a distinct value, which then identifies the write
//! that a read observed.
//!
//! A read with several candidate writers is *ambiguous*. It is left out, and
//! [`decide`](super::decide) searches for its source. A list that gets deleted becomes a register
//! whose values are whole lists, and an append to it becomes a read followed by a write.

use rustc_hash::FxHashMap;

use super::extended::{
    KeyMicroOp, MicroOpFormatter, MicroOpTable, TxnKeyState, may_have_committed,
};
use super::kinds::{KeyDataType, KeyDataTypes, has_prefilled_list};
use super::sources::{CandidateWrite, WriteWithUniqueId, WritesByState};
use crate::transactions::budget::StepBudget;
use crate::transactions::data::{
    Outcome, TxnCompletion, TxnHistory, TxnHistoryBuilder, TxnKey, TxnReadResult, TxnValue,
};
use crate::transactions::facts::{TxnFacts, UNORDERED};
use crate::transactions::level::{Isolation, IsolationLevel, OrderConstraint};

/// A read that may have observed any of several writes.
pub(super) struct AmbiguousRead {
    pub(super) reader: u32,
    pub(super) key: TxnKey,
    /// Where the read belongs in the rewritten history, which omits it: the index of the
    /// micro-operation that follows it.
    pub(super) op_index: usize,
    /// ID of the value that the read observed.
    pub(super) value_id: u32,
    /// The candidate sources, most likely first.
    pub(super) sources: Vec<CandidateWrite>,
    /// Whether the read has more possible writers than `sources` lists.
    pub(super) is_truncated: bool,
}

/// A history rewritten so that every write has a distinct value, and its ambiguous reads.
pub(super) struct UniqueWriteHistory {
    pub(super) history: TxnHistory,
    pub(super) ambiguous_reads: Vec<AmbiguousRead>,
    /// Whether the rewrite preserved every constraint of the original history. If false, a
    /// violation found in the rewritten history is still real, but finding none proves nothing.
    pub(super) is_complete: bool,
    /// Maps each write's unique value to the ID of the state that it produced in the original
    /// history. Writes of the same original value share an ID.
    value_ids: FxHashMap<TxnValue, u32>,
    /// The id of each key's initial state.
    initial_value_ids: Vec<u32>,
    /// For each transaction, whether it is only assumed to have committed. That is the case if its
    /// outcome is unknown and a read may have observed it.
    is_tentative: Vec<bool>,
}

/// The rules for rewriting a history so that every write has a distinct value. They depend on the
/// isolation level being checked. Levels with the same rules share one rewritten history.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct UniqueWriteRewriteRules {
    sees_aborted: bool,
    is_real_time: bool,
    append_implies_read: bool,
    /// The isolation level being checked, if the history has unsupported operations. Otherwise
    /// `None`, because the other fields then determine the rewrite completely.
    level: Option<IsolationLevel>,
}

impl UniqueWriteRewriteRules {
    pub(super) fn new(ops: &MicroOpTable, level: IsolationLevel) -> UniqueWriteRewriteRules {
        let IsolationLevel { isolation, order } = level;
        let deletes = || ops.transactions.iter().flatten().any(|(_, op)| *op == KeyMicroOp::Delete);
        UniqueWriteRewriteRules {
            sees_aborted: isolation == Isolation::ReadUncommitted,
            is_real_time: order == OrderConstraint::RealTime && isolation >= Isolation::ReadAtomic,
            append_implies_read: isolation >= Isolation::SnapshotIsolation && deletes(),
            level: (!ops.unsupported.is_empty()).then_some(level),
        }
    }
}

/// Placeholder state ID for a key's initial value. It is used if no transaction writes that same
/// value, which would give it a real ID.
const UNWRITTEN_INITIAL: u32 = u32::MAX - 1;

impl UniqueWriteHistory {
    /// Rewrites `original` so that every write has a distinct value, for checking `level`. Returns
    /// `None` if the budget runs out.
    ///
    /// Reads with several possible writers are left out. A violation in the result is therefore
    /// real, no matter which writes those reads observed.
    ///
    /// Writers with an unknown outcome are treated as committed. That is harmless: if no read
    /// observed them, they can be ordered last.
    pub(super) fn build(
        original: &TxnHistory,
        ops: &MicroOpTable,
        level: IsolationLevel,
        budget: &mut StepBudget<'_>,
    ) -> Option<UniqueWriteHistory> {
        let kinds = KeyDataTypes::new(original, ops, level.isolation);
        let is_prefilled = has_prefilled_list(original, ops);
        let mut builder = TxnHistoryBuilder::with_same_keys_and_values_as(original);
        if !is_prefilled {
            // The initial register values come from `ops`, not from inference.
            builder.assume_empty_start();
        }
        // These levels forbid concurrent writers of a key, so an appender has seen the current
        // list.
        let append_implies_read = level.isolation >= Isolation::SnapshotIsolation;
        let mut rewriter = UniqueWriteRewriter {
            original,
            ops,
            builder,
            sources: WritesByState::default(),
            unwritten: FxHashMap::default(),
            txn_writes: Vec::with_capacity(original.len()),
            rewritten: UniqueWriteHistory {
                history: TxnHistory::default(),
                ambiguous_reads: Vec::new(),
                is_complete: !kinds.has(KeyDataType::Other)
                    && ops.unsupported.is_empty()
                    && (append_implies_read || !kinds.has(KeyDataType::ListWithDeletes)),
                value_ids: FxHashMap::default(),
                initial_value_ids: Vec::new(),
                is_tentative: vec![false; original.len()],
            },
            kinds,
            level,
            append_implies_read,
            has_initial_list_elements: is_prefilled,
        };
        rewriter.build_write_index(budget)?;
        for txn in 0..original.len() as u32 {
            budget.spend(1)?;
            rewriter.rewrite_transaction(txn);
        }
        let initial_id = |key| {
            rewriter.sources.value_id(key, &ops.initial_state(key)).unwrap_or(UNWRITTEN_INITIAL)
        };
        rewriter.rewritten.initial_value_ids =
            (0..original.n_keys() as u32).map(|key| initial_id(TxnKey(key))).collect();
        let UniqueWriteRewriter { builder, mut rewritten, .. } = rewriter;
        rewritten.history = builder.finish().ok()?;
        rewritten.history.sessions.clone_from(&original.sessions);
        Some(rewritten)
    }

    /// Returns the ID of the state in which `write` left its key. A read can have observed `write`
    /// only if the state that it returned has the same ID.
    pub(super) fn state_id_after(&self, write: TxnValue) -> u32 {
        self.value_ids.get(&write).copied().unwrap_or(u32::MAX)
    }

    /// Returns the id of the initial state of `key`.
    pub(super) fn initial_state_id(&self, key: TxnKey) -> u32 {
        self.initial_value_ids[key.0 as usize]
    }

    /// Finds the transactions that may have aborted: their outcome is unknown, and no read
    /// certainly observed them.
    ///
    /// Returns one entry per transaction: `Some` of an empty list for these, and `None` for all
    /// others. The solver later fills each list with its literals for "a read observed this
    /// transaction".
    pub(super) fn find_possibly_aborted_transactions(
        &self,
        facts: &TxnFacts<'_>,
    ) -> Vec<Option<Vec<u32>>> {
        let mut omittable: Vec<Option<Vec<u32>>> =
            self.is_tentative.iter().map(|is_tentative| is_tentative.then(Vec::new)).collect();
        let seen = facts.reads.iter().filter_map(|read| facts.writer_of(read.version));
        let placed = facts.versions.iter().filter(|version| version.rank != UNORDERED);
        for writer in seen.chain(placed.map(|version| version.transaction)) {
            omittable[writer as usize] = None;
        }
        omittable
    }
}

struct UniqueWriteRewriter<'m> {
    original: &'m TxnHistory,
    ops: &'m MicroOpTable,
    kinds: KeyDataTypes,
    level: IsolationLevel,
    append_implies_read: bool,
    /// Whether some list may already have had elements when the history began.
    has_initial_list_elements: bool,
    builder: TxnHistoryBuilder,
    sources: WritesByState,
    /// Unique values made up for reads that returned something no transaction wrote, by key and
    /// state read.
    unwritten: FxHashMap<(TxnKey, TxnKeyState), TxnValue>,
    /// The writes of each transaction, in program order.
    txn_writes: Vec<Vec<(TxnKey, TxnValue)>>,
    rewritten: UniqueWriteHistory,
}

impl UniqueWriteRewriter<'_> {
    fn is_register(&self, key: TxnKey) -> bool {
        matches!(self.kinds.for_key(key), KeyDataType::Register | KeyDataType::ListWithDeletes)
    }

    fn allocate_unique_value(&mut self, state: &TxnKeyState) -> TxnValue {
        let text = MicroOpFormatter { history: self.original, ops: self.ops }.format_state(state);
        self.builder.add_distinct_value(&text)
    }

    fn build_write_index(&mut self, budget: &mut StepBudget<'_>) -> Option<()> {
        let ops = self.ops;
        for transaction in 0..self.original.len() as u32 {
            budget.spend(1)?;
            let mut own: Vec<(TxnKey, TxnKeyState, TxnValue)> = Vec::new();
            for (key, op) in ops.ops_of(transaction).iter().filter(|(_, op)| op.is_update()) {
                if !self.is_register(*key) {
                    continue;
                }
                let before = own.iter().rev().find(|(other, ..)| other == key);
                let before = before.map(|(_, state, _)| state.clone()).or_else(|| match op {
                    KeyMicroOp::Append(value) => self.kinds.list_before_append(*key, *value),
                    _ => Some(TxnKeyState::Empty),
                });
                // The exact contents of a list that no read observed are irrelevant.
                let state = before.and_then(|before| ops.state_after(&before, op));
                let state =
                    state.unwrap_or_else(|| TxnKeyState::List([TxnValue::UNOBSERVED].into()));
                let value = self.allocate_unique_value(&state);
                own.push((*key, state, value));
            }
            for (index, (key, state, value)) in own.iter().enumerate() {
                let is_last = own[index + 1..].iter().all(|(other, ..)| other != key);
                let write = WriteWithUniqueId { transaction, value: *value, is_last };
                let value_id = self.sources.add(self.original, *key, state, write);
                self.rewritten.value_ids.insert(*value, value_id);
            }
            self.txn_writes.push(own.into_iter().map(|(key, _, value)| (key, value)).collect());
        }
        self.sources.finish_indexing();
        Some(())
    }

    fn rewrite_transaction(&mut self, txn: u32) {
        let (ops, steps) = (self.ops, self.ops.ops_of(txn));
        let mut missed: Vec<TxnKey> = Vec::new();
        let mut has_implied_read = false;
        let append_implies_read =
            self.append_implies_read && may_have_committed(self.original, txn);
        for (number, (key, op)) in steps.iter().enumerate() {
            match (self.kinds.for_key(*key), op) {
                (KeyDataType::Other, _) => {}
                (KeyDataType::List, KeyMicroOp::Read(_))
                    if ops.may_have_read_unsupported_write(
                        self.original,
                        self.level,
                        txn,
                        *key,
                    ) => {}
                (KeyDataType::List, KeyMicroOp::Append(value)) => self.builder.append(*key, *value),
                (KeyDataType::List, KeyMicroOp::Read(TxnKeyState::List(list))) => {
                    self.builder.read(*key, TxnReadResult::List(list));
                }
                (KeyDataType::List, _) => self.builder.read(*key, TxnReadResult::Nothing),
                (_, op) => {
                    let own = || {
                        let before = steps[..number].iter().filter(|(other, _)| other == key);
                        before.map(|(_, op)| op).filter(|op| op.is_update())
                    };
                    let seen = match op {
                        KeyMicroOp::Read(seen) => classify_read(ops, own(), seen),
                        KeyMicroOp::Append(value)
                            if append_implies_read && own().next().is_none() =>
                        {
                            let Some(before) = self.kinds.list_before_append(*key, *value) else {
                                continue;
                            };
                            has_implied_read = true;
                            ReadClassification::External(before)
                        }
                        _ => continue,
                    };
                    match seen {
                        ReadClassification::External(state) => {
                            self.add_external_read(txn, *key, state)
                        }
                        ReadClassification::Internal => {}
                        // The unsupported operation may lie between the write and the read.
                        ReadClassification::MissedOwnWrite
                            if ops.has_unsupported_write(txn, *key) => {}
                        // At read uncommitted, it only matters whether some transaction wrote the
                        // value.
                        ReadClassification::MissedOwnWrite
                            if self.level.isolation == Isolation::ReadUncommitted =>
                        {
                            self.add_external_read(
                                txn,
                                *key,
                                ops.state_returned_by(op).unwrap_or_default(),
                            );
                        }
                        ReadClassification::MissedOwnWrite => missed.push(*key),
                    }
                }
            }
        }
        let own = std::mem::take(&mut self.txn_writes[txn as usize]);
        let may_be_seen = !own.is_empty();
        for (key, value) in own {
            self.builder.write(key, value);
        }
        for key in missed {
            let value = self.builder.add_distinct_value("another value");
            self.builder.read(key, TxnReadResult::Value(value));
        }
        let is_tentative = may_be_seen && !has_implied_read;
        let is_unknown = self.original.transactions[txn as usize].outcome == Outcome::Unknown;
        self.rewritten.is_tentative[txn as usize] = is_tentative && is_unknown;
        self.end_transaction(txn, has_implied_read || is_tentative);
    }

    fn end_transaction(&mut self, txn: u32, is_committed: bool) {
        let one = self.original.transactions[txn as usize];
        let mut completion = TxnCompletion {
            process: one.process,
            invoked_ns: one.invoked_ns,
            returned_ns: one.returned_ns,
            lines: one.lines,
            outcome: one.outcome,
        };
        if is_committed && one.outcome == Outcome::Unknown {
            // The transaction may have committed at any time after its invocation.
            (completion.outcome, completion.returned_ns) = (Outcome::Ok, u64::MAX);
        }
        self.builder.end(completion);
    }

    /// Adds a read of `key` that returned `state`, which `reader` did not write itself. If several
    /// writes could have produced that state, the read goes to `ambiguous_reads` instead of the
    /// rewritten history.
    fn add_external_read(&mut self, reader: u32, key: TxnKey, state: TxnKeyState) {
        if self.ops.may_have_read_unsupported_write(self.original, self.level, reader, key) {
            return;
        }
        let found = self.sources.possible_writes_for_read(
            self.original,
            self.ops,
            self.level,
            (reader, key, &state),
        );
        let (sources, has_more) = found;
        if sources.is_empty() && has_more {
            self.rewritten.is_complete = false;
            return;
        }
        let is_ambiguous = sources.len() > 1 || has_more;
        let source = sources.first().copied();
        if is_ambiguous {
            let seen = self.sources.value_id(key, &state).unwrap_or(UNWRITTEN_INITIAL);
            let step = self.builder.n_ops();
            self.rewritten.ambiguous_reads.push(AmbiguousRead {
                reader,
                key,
                op_index: step,
                value_id: seen,
                sources,
                is_truncated: has_more,
            });
        }
        let seen = match source {
            _ if is_ambiguous => return,
            Some(CandidateWrite { value: Some(value), .. }) => TxnReadResult::Value(value),
            Some(CandidateWrite { value: None, .. }) => TxnReadResult::Nothing,
            None => TxnReadResult::Value(match self.unwritten.get(&(key, state.clone())) {
                Some(value) => *value,
                None => {
                    let value = self.allocate_unique_value(&state);
                    self.unwritten.insert((key, state), value);
                    value
                }
            }),
        };
        if source.is_none() && self.has_initial_list_elements {
            // Only lists may have had initial contents beyond those in `ops`.
            self.builder.read(key, TxnReadResult::Nothing);
        }
        self.builder.read(key, seen);
    }
}

/// Whether a read observed other transactions' writes, observed only its own transaction's write,
/// or missed that write.
enum ReadClassification {
    /// The read observed other transactions' writes. Holds the state that it saw, without the
    /// reader's own appends.
    External(TxnKeyState),
    /// The read observed its own transaction's write and reveals nothing about others.
    Internal,
    /// The read missed its own transaction's write.
    MissedOwnWrite,
}

/// Classifies a read that returned `observed`, given its transaction's earlier updates to the same
/// key.
fn classify_read<'a>(
    ops: &MicroOpTable,
    own_earlier_updates: impl Iterator<Item = &'a KeyMicroOp>,
    observed: &TxnKeyState,
) -> ReadClassification {
    let own_earlier_updates: Vec<&KeyMicroOp> = own_earlier_updates.collect();
    if own_earlier_updates.iter().any(|op| !matches!(op, KeyMicroOp::Append(_))) {
        let state = own_earlier_updates
            .iter()
            .try_fold(TxnKeyState::Empty, |state, op| ops.state_after(&state, op));
        return if state.as_ref() == Some(observed) {
            ReadClassification::Internal
        } else {
            ReadClassification::MissedOwnWrite
        };
    }
    let appended: Vec<TxnValue> = own_earlier_updates
        .iter()
        .filter_map(|op| if let KeyMicroOp::Append(value) = op { Some(*value) } else { None })
        .collect();
    let list: &[TxnValue] = if let TxnKeyState::List(list) = observed { list } else { &[] };
    match list.strip_suffix(&appended[..]) {
        _ if appended.is_empty() => ReadClassification::External(observed.clone()),
        Some(others) => ReadClassification::External(super::extended::list_state(others)),
        None => ReadClassification::MissedOwnWrite,
    }
}
