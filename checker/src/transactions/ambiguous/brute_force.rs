//! Checks a level directly from its definition, for any kind of operation. It tries every order of
//! the transactions that may have committed, and every candidate writer of each read.
//!
//! The definitions are those of Biswas and Enea (2019): given a commit order, a transaction reads
//! each key from the last writer that is visible to it. Read uncommitted and read committed follow
//! Adya. Lists must show appends in commit order.
//!
//! The search is infeasible beyond [`TRANSACTIONS_MAX`] transactions.

use super::extended::{
    KeyMicroOp, MicroOpTable, TxnKeyState, list_state, may_have_committed, precedes_in_session,
};
use crate::transactions::budget::StepBudget;
use crate::transactions::data::{Outcome, TxnHistory, TxnKey, TxnValue};
use crate::transactions::initial::infer_initial_states;
use crate::transactions::level::{Isolation, IsolationLevel, OrderConstraint};

/// Maximum number of transactions in a brute-force check. With more, trying every order takes too
/// long.
pub(super) const TRANSACTIONS_MAX: usize = 6;

/// Returns whether a small history satisfies `level`, by trying every order of its transactions.
/// They may only read, write and append, and written values must be unique.
/// [`infer_initial_states`] supplies the initial values.
pub(in crate::transactions) fn level_holds_by_brute_force(
    history: &TxnHistory,
    level: IsolationLevel,
) -> bool {
    let first = infer_initial_states(history).into_iter().map(|(key, start)| {
        (key, start.value.map_or_else(|| list_state(&start.list), TxnKeyState::Value))
    });
    let script =
        MicroOpTable { initial_states: first.collect(), ..MicroOpTable::from_history(history) };
    level_holds_within_budget(history, &script, level, &mut StepBudget::unlimited()) == Some(true)
}

/// Returns whether `level` holds, or `None` if the budget runs out.
pub(super) fn level_holds_within_budget(
    history: &TxnHistory,
    ops: &MicroOpTable,
    level: IsolationLevel,
    budget: &mut StepBudget<'_>,
) -> Option<bool> {
    find_commit_order(history, ops, level, budget).map(|order| order.is_some())
}

/// Returns a commit order that satisfies `level`, if one exists. The outer `None` means that the
/// budget ran out.
pub(super) fn find_commit_order(
    history: &TxnHistory,
    ops: &MicroOpTable,
    level: IsolationLevel,
    budget: &mut StepBudget<'_>,
) -> Option<Option<Vec<u32>>> {
    let remaining: Vec<u32> =
        (0..history.len() as u32).filter(|&txn| may_have_committed(history, txn)).collect();
    let mut candidate =
        PartialCommitOrder { history, ops, level, order: Vec::new(), written_states: Vec::new() };
    let found = candidate.try_extend(&remaining, budget)?;
    Some(found.then_some(candidate.order))
}

/// Returns whether this commit order satisfies `level`.
pub(super) fn is_valid_order(
    history: &TxnHistory,
    ops: &MicroOpTable,
    level: IsolationLevel,
    order: &[u32],
) -> bool {
    let mut candidate =
        PartialCommitOrder { history, ops, level, order: Vec::new(), written_states: Vec::new() };
    for (number, &txn) in order.iter().enumerate() {
        let Some(states) = candidate.simulate_updates(txn) else { return false };
        if order[number..].iter().any(|&later| candidate.must_precede(later, txn)) {
            return false;
        }
        candidate.order.push(txn);
        candidate.written_states.push(states);
    }
    candidate.satisfies_level(&mut StepBudget::unlimited()).unwrap_or(false)
}

/// Returns whether `list` equals `expected`, apart from extra elements that aborted transactions
/// appended. Each element of `aborted` excuses at most one extra element.
fn equals_ignoring_aborted_elements(
    list: &[TxnValue],
    expected: &[TxnValue],
    aborted: &[TxnValue],
) -> bool {
    let Some((first, rest)) = list.split_first() else { return expected.is_empty() };
    if expected.first() == Some(first)
        && equals_ignoring_aborted_elements(rest, &expected[1..], aborted)
    {
        return true;
    }
    let Some(index) = aborted.iter().position(|value| value == first) else { return false };
    equals_ignoring_aborted_elements(
        rest,
        expected,
        &[&aborted[..index], &aborted[index + 1..]].concat(),
    )
}

/// A commit order under construction by backtracking.
struct PartialCommitOrder<'t> {
    history: &'t TxnHistory,
    ops: &'t MicroOpTable,
    level: IsolationLevel,
    order: Vec<u32>,
    /// For each transaction in `order`, the resulting state of every key that it modified.
    written_states: Vec<Vec<(TxnKey, TxnKeyState)>>,
}

/// An external read and the transactions that it may have read from (`None` for the initial state).
struct ReadCandidates {
    reader: usize,
    op_index: usize,
    key: TxnKey,
    writers: Vec<Option<usize>>,
}

/// The writer that was chosen for one read.
struct ChosenWriter<'c> {
    source: &'c ReadCandidates,
    writer: Option<usize>,
}

impl PartialCommitOrder<'_> {
    /// Tries to append the `remaining` transactions in an order that satisfies the isolation level.
    /// Those with an unknown outcome may be left out.
    ///
    /// Returns whether it succeeded, in which case they stay appended. Returns `None` if the budget
    /// ran out.
    fn try_extend(&mut self, remaining: &[u32], budget: &mut StepBudget<'_>) -> Option<bool> {
        budget.spend(1)?;
        let is_ok = |txn: &u32| self.history.transactions[*txn as usize].outcome == Outcome::Ok;
        if !remaining.iter().any(is_ok) && self.satisfies_level(budget)? {
            return Some(true);
        }
        for &next in remaining {
            let others: Vec<u32> =
                remaining.iter().copied().filter(|&other| other != next).collect();
            if others.iter().any(|&other| self.must_precede(other, next)) {
                continue;
            }
            let Some(states) = self.simulate_updates(next) else { continue };
            self.order.push(next);
            self.written_states.push(states);
            let is_possible = self.level.isolation == Isolation::ReadUncommitted
                || self.find_possible_writers().is_some();
            if is_possible && self.try_extend(&others, budget)? {
                return Some(true);
            }
            self.order.pop();
            self.written_states.pop();
        }
        Some(false)
    }

    /// Returns whether session or real-time order puts `first` before `second`.
    fn must_precede(&self, first: u32, second: u32) -> bool {
        let [one, two] = [first, second].map(|txn| &self.history.transactions[txn as usize]);
        let same_client = precedes_in_session(self.history, first, second);
        let has_ended =
            one.returned_ns.saturating_add(self.history.clock_error_ns) < two.invoked_ns;
        match self.level.order {
            OrderConstraint::Free => false,
            OrderConstraint::Session => same_client,
            OrderConstraint::RealTime => same_client || has_ended,
        }
    }

    /// Returns the state of `key` after the first `prefix_len` transactions of the order.
    fn key_state_after_prefix(&self, key: TxnKey, prefix_len: usize) -> TxnKeyState {
        let mut before = self.written_states[..prefix_len].iter().rev().flatten();
        let found = before.find(|(other, _)| *other == key);
        found.map_or_else(|| self.ops.initial_state(key), |(_, state)| state.clone())
    }

    /// Returns the key states that `txn` produces if it runs next, or `None` if one of its
    /// operations cannot be applied.
    fn simulate_updates(&self, txn: u32) -> Option<Vec<(TxnKey, TxnKeyState)>> {
        let mut states: Vec<(TxnKey, TxnKeyState)> = Vec::new();
        for (key, op) in self.ops.ops_of(txn).iter().filter(|(_, op)| op.is_update()) {
            let own = states.iter().position(|(other, _)| other == key);
            let state = own.map_or_else(
                || self.key_state_after_prefix(*key, self.order.len()),
                |own| states[own].1.clone(),
            );
            let after = self.ops.state_after(&state, op)?;
            match own {
                Some(own) => states[own].1 = after,
                None => states.push((*key, after)),
            }
        }
        Some(states)
    }

    fn writes_key(&self, position: usize, key: TxnKey) -> bool {
        self.written_states[position].iter().any(|(other, _)| *other == key)
    }

    fn satisfies_level(&self, budget: &mut StepBudget<'_>) -> Option<bool> {
        if !self.are_all_read_values_possible() {
            return Some(false);
        }
        if self.level.isolation == Isolation::ReadUncommitted {
            return Some(true);
        }
        match self.find_possible_writers() {
            Some(sources) => self.search_reads_from_relation(&sources, &mut Vec::new(), budget),
            None => Some(false),
        }
    }

    /// Returns the candidate writers of each read, or `None` if some read has none.
    fn find_possible_writers(&self) -> Option<Vec<ReadCandidates>> {
        let mut sources = Vec::new();
        for (reader, &txn) in self.order.iter().enumerate() {
            if self.history.transactions[txn as usize].outcome != Outcome::Ok {
                continue;
            }
            let steps = self.ops.ops_of(txn);
            for (step, (key, op)) in steps.iter().enumerate() {
                let Some(observed) = self.ops.state_returned_by(op) else { continue };
                // The result of an increment includes its own effect.
                let end = step + usize::from(op.is_update());
                let own: Vec<&KeyMicroOp> = steps[..end]
                    .iter()
                    .filter(|(other, op)| other == key && op.is_update())
                    .map(|(_, op)| op)
                    .collect();
                let explains_read = |state: TxnKeyState| {
                    let after =
                        own.iter().try_fold(state, |state, op| self.ops.state_after(&state, op));
                    after.as_ref() == Some(&observed)
                };
                if own.iter().any(|op| matches!(op, KeyMicroOp::Write(_) | KeyMicroOp::Delete)) {
                    if !explains_read(TxnKeyState::Empty) {
                        return None;
                    }
                    continue;
                }
                let state_after = |writer: usize| self.key_state_after_prefix(*key, writer + 1);
                let mut writers: Vec<Option<usize>> = (0..reader)
                    .rev()
                    .filter(|&writer| {
                        self.writes_key(writer, *key) && explains_read(state_after(writer))
                    })
                    .map(Some)
                    .collect();
                if explains_read(self.ops.initial_state(*key)) {
                    writers.push(None);
                }
                if self.level.isolation >= Isolation::RepeatableRead {
                    let last = (0..reader).rev().find(|&writer| self.writes_key(writer, *key));
                    writers.retain(|writer| *writer == last);
                }
                if writers.is_empty() {
                    return None;
                }
                sources.push(ReadCandidates { reader, op_index: step, key: *key, writers });
            }
        }
        Some(sources)
    }

    /// Tries every way to assign a writer to the `reads` that have none in `chosen` yet. Returns
    /// whether one of them satisfies the isolation level, or `None` if the budget runs out.
    fn search_reads_from_relation<'c>(
        &self,
        reads: &'c [ReadCandidates],
        chosen: &mut Vec<ChosenWriter<'c>>,
        budget: &mut StepBudget<'_>,
    ) -> Option<bool> {
        let Some(source) = reads.get(chosen.len()) else {
            return Some(self.reads_see_all_visible_writes(chosen));
        };
        budget.spend(1)?;
        for &writer in &source.writers {
            chosen.push(ChosenWriter { source, writer });
            let found = self.search_reads_from_relation(reads, chosen, budget)?;
            chosen.pop();
            if found {
                return Some(true);
            }
        }
        Some(false)
    }

    /// Checks that no read misses a write that the level makes visible to it.
    fn reads_see_all_visible_writes(&self, chosen: &[ChosenWriter<'_>]) -> bool {
        let n = self.order.len();
        let reads_from = |reader: usize, writer: usize| {
            let is_match =
                |one: &ChosenWriter<'_>| one.source.reader == reader && one.writer == Some(writer);
            chosen.iter().any(is_match)
        };
        let mut direct = vec![vec![false; n]; n];
        for (reader, row) in direct.iter_mut().enumerate() {
            for (writer, is_visible) in row.iter_mut().enumerate().take(reader) {
                *is_visible = reads_from(reader, writer)
                    || self.must_precede(self.order[writer], self.order[reader]);
            }
        }
        let mut sees = direct.clone();
        for (reader, direct) in direct.iter().enumerate() {
            let (earlier, later) = sees.split_at_mut(reader);
            for middle in (0..reader).rev().filter(|&middle| direct[middle]) {
                let more = earlier[middle][..middle].iter();
                later[0].iter_mut().zip(more).for_each(|(is_visible, more)| *is_visible |= more);
            }
        }
        let prefix =
            |reader: usize, writer: usize| (writer..reader).any(|middle| direct[reader][middle]);
        let conflict = |reader: usize, writer: usize| {
            (writer..reader).any(|middle| {
                self.written_states[middle].iter().any(|(key, _)| self.writes_key(reader, *key))
            })
        };
        chosen.iter().all(|ChosenWriter { source, writer }| {
            let reader = source.reader;
            let newer = writer.map_or(0, |writer| writer + 1);
            !(newer..reader).filter(|&other| self.writes_key(other, source.key)).any(|other| {
                match self.level.isolation {
                    Isolation::ReadUncommitted | Isolation::ReadCommitted => false,
                    Isolation::MonotonicReadCommitted => chosen.iter().any(|earlier| {
                        earlier.source.reader == reader
                            && earlier.source.op_index < source.op_index
                            && earlier.writer == Some(other)
                    }),
                    Isolation::ReadAtomic => direct[reader][other],
                    Isolation::Causal => sees[reader][other],
                    Isolation::Prefix => prefix(reader, other),
                    Isolation::SnapshotIsolation => {
                        prefix(reader, other) || conflict(reader, other)
                    }
                    _ => true,
                }
            })
        })
    }

    /// Returns whether committed transactions read only possible values. A value is possible if its
    /// key holds it at some point in this order or, at read uncommitted, if an aborted transaction
    /// wrote it.
    fn are_all_read_values_possible(&self) -> bool {
        let ended = self
            .order
            .iter()
            .filter(|&&txn| self.history.transactions[txn as usize].outcome == Outcome::Ok);
        let mut steps = ended.flat_map(|&txn| self.ops.ops_of(txn));
        steps.all(|(key, op)| {
            self.ops
                .state_returned_by(op)
                .is_none_or(|observed| self.is_possible_state(*key, &observed))
        })
    }

    fn is_possible_state(&self, key: TxnKey, observed: &TxnKeyState) -> bool {
        let sees_aborted = self.level.isolation == Isolation::ReadUncommitted;
        let failed = (0..self.history.len() as u32)
            .filter(|&txn| sees_aborted && !may_have_committed(self.history, txn));
        let aborted: Vec<&KeyMicroOp> = failed
            .flat_map(|txn| self.ops.ops_of(txn))
            .filter(|(other, op)| *other == key && op.is_update())
            .map(|(_, op)| op)
            .collect();
        // A state built on top of an aborted operation may have been observed too.
        let is_dirty = |op: &&KeyMicroOp| match op {
            KeyMicroOp::Write(state) => state == observed,
            KeyMicroOp::Delete => {
                self.ops.deleted_state == *observed || matches!(observed, TxnKeyState::List(_))
            }
            KeyMicroOp::Increment(_) => {
                matches!(observed, TxnKeyState::Empty | TxnKeyState::Number(_))
            }
            _ => false,
        };
        if aborted.iter().any(is_dirty) {
            return true;
        }
        let appended = aborted.iter().filter_map(|op| match op {
            KeyMicroOp::Append(value) => Some(*value),
            _ => None,
        });
        let appended: Vec<TxnValue> = appended.collect();
        let mut state = self.ops.initial_state(key);
        let is_match = |state: &TxnKeyState| {
            let list = |state: &'_ TxnKeyState| match state {
                TxnKeyState::Empty => Some(Vec::new()),
                TxnKeyState::List(list) => Some(list.to_vec()),
                _ => None,
            };
            let lists = list(observed).zip(list(state));
            state == observed
                || lists.is_some_and(|(observed, state)| {
                    equals_ignoring_aborted_elements(&observed, &state, &appended)
                })
        };
        if is_match(&state) {
            return true;
        }
        let steps = self.order.iter().flat_map(|&txn| self.ops.ops_of(txn));
        for (_, op) in steps.filter(|(other, op)| *other == key && op.is_update()) {
            match self.ops.state_after(&state, op) {
                Some(after) => state = after,
                None => return false,
            }
            if is_match(&state) {
                return true;
            }
        }
        false
    }
}
