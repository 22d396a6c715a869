//! Rewrites a history so that every write has a distinct value, which then identifies the write
//! that a read observed.
//!
//! A read with several candidate writers is *ambiguous*. It is left out, and
//! [`decide`](super::decide) searches for its source. A list that gets deleted becomes a register
//! whose values are whole lists, and an append to it becomes a read followed by a write.

use rustc_hash::FxHashMap;

use super::extended::{
    ExtendedOp, ExtendedOpFormatter, ExtendedOps, TxnKeyState, may_have_committed,
};
use super::kinds::{KeyDataType, KeyDataTypes, has_initial_elements};
use super::sources::{CandidateSource, IdentifiedWrite, WritesByState};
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
    /// Number of micro-operations in the rewritten history that precede the read.
    pub(super) op_index: usize,
    /// Id of the observed state.
    pub(super) value_id: u32,
    /// The candidate sources, most likely first.
    pub(super) sources: Vec<CandidateSource>,
    /// Whether `sources` was truncated.
    pub(super) has_more: bool,
}

/// A history rewritten so that every write has a distinct value, and its ambiguous reads.
pub(super) struct UniqueWriteHistory {
    pub(super) history: TxnHistory,
    pub(super) ambiguous_reads: Vec<AmbiguousRead>,
    /// Whether the rewrite lost no constraint. If it did, only violations carry over to the
    /// original.
    pub(super) is_complete: bool,
    /// The id of the state that each write produced.
    value_ids: FxHashMap<TxnValue, u32>,
    /// The id of each key's initial state.
    initial_value_ids: Vec<u32>,
    /// Marks indeterminate transactions that are treated as committed because a read may have
    /// observed them.
    is_tentative: Vec<bool>,
}

/// The properties of a level that affect the rewrite. Levels that agree on them share one rewritten
/// history.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct RewriteCacheKey {
    sees_aborted: bool,
    is_real_time: bool,
    append_implies_read: bool,
    /// The whole level, which matters only if there are unsupported operations.
    level: Option<IsolationLevel>,
}

impl RewriteCacheKey {
    pub(super) fn new(ops: &ExtendedOps, level: IsolationLevel) -> RewriteCacheKey {
        let IsolationLevel { isolation, order } = level;
        let deletes = || ops.transactions.iter().flatten().any(|(_, op)| *op == ExtendedOp::Delete);
        RewriteCacheKey {
            sees_aborted: isolation == Isolation::ReadUncommitted,
            is_real_time: order == OrderConstraint::RealTime && isolation >= Isolation::ReadAtomic,
            append_implies_read: isolation >= Isolation::SnapshotIsolation && deletes(),
            level: (!ops.unsupported.is_empty()).then_some(level),
        }
    }
}

/// The id of an initial state that no transaction writes.
const UNWRITTEN_INITIAL: u32 = u32::MAX - 1;

impl UniqueWriteHistory {
    /// Rewrites `original` for `level`, or returns `None` if the budget runs out. Ambiguous reads
    /// are omitted, so a violation in the result holds whichever writes they observed.
    /// Indeterminate writers count as committed, and can be ordered last if no read observed them.
    pub(super) fn build(
        whole: &TxnHistory,
        ops: &ExtendedOps,
        level: IsolationLevel,
        budget: &mut StepBudget<'_>,
    ) -> Option<UniqueWriteHistory> {
        let kinds = KeyDataTypes::new(whole, ops, level.isolation);
        let is_prefilled = has_initial_elements(whole, ops);
        let mut builder = TxnHistoryBuilder::with_names_of(whole);
        if !is_prefilled {
            // The initial register values come from `ops`, not from inference.
            builder.assume_empty_start();
        }
        // These levels forbid concurrent writers of a key, so an appender has seen the current
        // list.
        let append_implies_read = level.isolation >= Isolation::SnapshotIsolation;
        let mut rewriter = UniqueWriteRewriter {
            original: whole,
            ops,
            builder,
            sources: WritesByState::default(),
            unwritten: FxHashMap::default(),
            txn_writes: Vec::with_capacity(whole.len()),
            rewritten: UniqueWriteHistory {
                history: TxnHistory::default(),
                ambiguous_reads: Vec::new(),
                is_complete: !kinds.has(KeyDataType::Other)
                    && ops.unsupported.is_empty()
                    && (append_implies_read || !kinds.has(KeyDataType::DeletedList)),
                value_ids: FxHashMap::default(),
                initial_value_ids: Vec::new(),
                is_tentative: vec![false; whole.len()],
            },
            kinds,
            level,
            append_implies_read,
            is_prefilled,
        };
        rewriter.index_writes(budget)?;
        for txn in 0..whole.len() as u32 {
            budget.spend(1)?;
            rewriter.rewrite_transaction(txn);
        }
        let initial_id = |key| {
            rewriter.sources.value_id(key, &ops.initial_state(key)).unwrap_or(UNWRITTEN_INITIAL)
        };
        rewriter.rewritten.initial_value_ids =
            (0..whole.n_keys() as u32).map(|key| initial_id(TxnKey(key))).collect();
        let UniqueWriteRewriter { builder, mut rewritten, .. } = rewriter;
        rewritten.history = builder.finish().ok()?;
        rewritten.history.sessions.clone_from(&whole.sessions);
        Some(rewritten)
    }

    /// Returns the id of the state that `write` produced.
    pub(super) fn value_id_of(&self, write: TxnValue) -> u32 {
        self.value_ids.get(&write).copied().unwrap_or(u32::MAX)
    }

    /// Returns the id of the initial state of `key`.
    pub(super) fn initial_value_id(&self, key: TxnKey) -> u32 {
        self.initial_value_ids[key.0 as usize]
    }

    /// Returns an empty literal list for each transaction that may be omitted, and `None` for the
    /// rest. A transaction may be omitted if it is indeterminate and no unambiguous read observed
    /// it.
    pub(super) fn omittable_transactions(&self, facts: &TxnFacts<'_>) -> Vec<Option<Vec<u32>>> {
        let mut omittable: Vec<Option<Vec<u32>>> =
            self.is_tentative.iter().map(|is_tentative| is_tentative.then(Vec::new)).collect();
        let seen = facts.reads.iter().filter_map(|read| facts.writer(read.version));
        let placed = facts.versions.iter().filter(|version| version.rank != UNORDERED);
        for writer in seen.chain(placed.map(|version| version.transaction)) {
            omittable[writer as usize] = None;
        }
        omittable
    }
}

struct UniqueWriteRewriter<'m> {
    original: &'m TxnHistory,
    ops: &'m ExtendedOps,
    kinds: KeyDataTypes,
    level: IsolationLevel,
    append_implies_read: bool,
    /// Whether lists may have had elements before the first transaction.
    is_prefilled: bool,
    builder: TxnHistoryBuilder,
    sources: WritesByState,
    /// Placeholder values for states that were read but never written.
    unwritten: FxHashMap<(TxnKey, TxnKeyState), TxnValue>,
    /// The writes of each transaction, in program order.
    txn_writes: Vec<Vec<(TxnKey, TxnValue)>>,
    rewritten: UniqueWriteHistory,
}

impl UniqueWriteRewriter<'_> {
    fn is_register(&self, key: TxnKey) -> bool {
        matches!(self.kinds.for_key(key), KeyDataType::Register | KeyDataType::DeletedList)
    }

    fn new_value(&mut self, state: &TxnKeyState) -> TxnValue {
        let text =
            ExtendedOpFormatter { history: self.original, ops: self.ops }.format_state(state);
        self.builder.fresh_value(&text)
    }

    fn index_writes(&mut self, budget: &mut StepBudget<'_>) -> Option<()> {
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
                    ExtendedOp::Append(value) => self.kinds.state_before_append(*key, *value),
                    _ => Some(TxnKeyState::Empty),
                });
                // The exact contents of a list that no read observed are irrelevant.
                let state = before.and_then(|before| ops.apply(&before, op));
                let state =
                    state.unwrap_or_else(|| TxnKeyState::List([TxnValue::UNOBSERVED].into()));
                let value = self.new_value(&state);
                own.push((*key, state, value));
            }
            for (index, (key, state, value)) in own.iter().enumerate() {
                let is_last = own[index + 1..].iter().all(|(other, ..)| other != key);
                let write = IdentifiedWrite { transaction, value: *value, is_last };
                let value_id = self.sources.add(self.original, *key, state, write);
                self.rewritten.value_ids.insert(*value, value_id);
            }
            self.txn_writes.push(own.into_iter().map(|(key, _, value)| (key, value)).collect());
        }
        self.sources.finish();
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
                (KeyDataType::List, ExtendedOp::Read(_))
                    if ops.may_observe_unsupported(self.original, self.level, txn, *key) => {}
                (KeyDataType::List, ExtendedOp::Append(value)) => self.builder.append(*key, *value),
                (KeyDataType::List, ExtendedOp::Read(TxnKeyState::List(list))) => {
                    self.builder.read(*key, TxnReadResult::List(list));
                }
                (KeyDataType::List, _) => self.builder.read(*key, TxnReadResult::Nothing),
                (_, op) => {
                    let own = || {
                        let before = steps[..number].iter().filter(|(other, _)| other == key);
                        before.map(|(_, op)| op).filter(|op| op.is_update())
                    };
                    let seen = match op {
                        ExtendedOp::Read(seen) => classify_read(ops, own(), seen),
                        ExtendedOp::Append(value)
                            if append_implies_read && own().next().is_none() =>
                        {
                            let Some(before) = self.kinds.state_before_append(*key, *value) else {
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
                                ops.observed_state(op).unwrap_or_default(),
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
            let value = self.builder.fresh_value("another value");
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

    /// Adds a read of another transaction's write, or records it as ambiguous.
    fn add_external_read(&mut self, reader: u32, key: TxnKey, state: TxnKeyState) {
        if self.ops.may_observe_unsupported(self.original, self.level, reader, key) {
            return;
        }
        let found = self.sources.candidate_sources(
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
                has_more,
            });
        }
        let seen = match source {
            _ if is_ambiguous => return,
            Some(CandidateSource { value: Some(value), .. }) => TxnReadResult::Value(value),
            Some(CandidateSource { value: None, .. }) => TxnReadResult::Nothing,
            None => TxnReadResult::Value(match self.unwritten.get(&(key, state.clone())) {
                Some(value) => *value,
                None => {
                    let value = self.new_value(&state);
                    self.unwritten.insert((key, state), value);
                    value
                }
            }),
        };
        if source.is_none() && self.is_prefilled {
            // Only lists may have had initial contents beyond those in `ops`.
            self.builder.read(key, TxnReadResult::Nothing);
        }
        self.builder.read(key, seen);
    }
}

/// What a read reveals about other transactions, after discounting its own transaction's writes.
enum ReadClassification {
    /// Other transactions had left this state.
    External(TxnKeyState),
    /// The read observed its own transaction's write and reveals nothing about others.
    Internal,
    /// The read missed its own transaction's write.
    MissedOwnWrite,
}

/// Classifies a read of `observed`, given the transaction's earlier updates `own` to the same key.
fn classify_read<'a>(
    ops: &ExtendedOps,
    own: impl Iterator<Item = &'a ExtendedOp>,
    observed: &TxnKeyState,
) -> ReadClassification {
    let own: Vec<&ExtendedOp> = own.collect();
    if own.iter().any(|op| !matches!(op, ExtendedOp::Append(_))) {
        let state = own.iter().try_fold(TxnKeyState::Empty, |state, op| ops.apply(&state, op));
        return if state.as_ref() == Some(observed) {
            ReadClassification::Internal
        } else {
            ReadClassification::MissedOwnWrite
        };
    }
    let appended: Vec<TxnValue> = own
        .iter()
        .filter_map(|op| if let ExtendedOp::Append(value) = op { Some(*value) } else { None })
        .collect();
    let list: &[TxnValue] = if let TxnKeyState::List(list) = observed { list } else { &[] };
    match list.strip_suffix(&appended[..]) {
        _ if appended.is_empty() => ReadClassification::External(observed.clone()),
        Some(others) => ReadClassification::External(super::extended::list_state(others)),
        None => ReadClassification::MissedOwnWrite,
    }
}
