//! Searches for a serial order by executing the transactions one at a time, with backtracking.
//!
//! Only a few transactions can run next at any point. The search tries one and undoes it at a dead
//! end (Wing and Gong 1993). A set of executed transactions that failed with the same key states is
//! not explored again (Lowe 2017). A read-only transaction never blocks others, so it runs as early
//! as possible.

use std::hash::BuildHasher;

use rustc_hash::{FxBuildHasher, FxHashSet};

use super::extended::{KeyMicroOp, MicroOpTable, TxnKeyState, precedes_in_session};
use crate::sorting::LightSort as _;
use crate::transactions::budget::StepBudget;
use crate::transactions::data::{Outcome, TxnHistory, TxnKey};
use crate::transactions::level::OrderConstraint;

/// The result of the search for a serial order.
pub(super) struct SerialSearchResult {
    /// Whether a serial order exists; `None` if the search was inconclusive.
    pub(super) is_possible: Option<bool>,
    /// The order, or the longest valid prefix found. Indeterminate transactions that it omits are
    /// taken to have aborted.
    pub(super) order: Vec<u32>,
}

/// Maximum number of transactions tried at each position of the serial order, unless real-time
/// order already limits them.
const NEXT_CANDIDATES_MAX: usize = 64;

/// Maximum number of clients for which the search tracks each session separately.
const CLIENTS_MAX: usize = 256;

/// Maximum number of visited configurations to remember, at 16 bytes each.
const VISITED_MAX: usize = 4_000_000;

/// Searches for a serial order that respects the constraint `order`. Each transaction tried costs
/// one step of `budget`.
pub(super) fn search_serial(
    history: &TxnHistory,
    ops: &MicroOpTable,
    order: OrderConstraint,
    budget: &mut StepBudget<'_>,
) -> SerialSearchResult {
    let mut search = SerialSearch::new(history, ops, order);
    let found = search.run(budget);
    if found == Some(true) {
        // A longer dead-end prefix may have contained more indeterminate transactions.
        search.longest = search.frames.iter().filter_map(|frame| frame.executed).collect();
    } else {
        search.update_longest_prefix();
    }
    SerialSearchResult {
        is_possible: found.filter(|is_possible| *is_possible || !search.is_truncated),
        order: search.longest,
    }
}

/// One level of the backtracking stack: the choice of the next transaction.
struct SerialSearchFrame {
    /// Transactions not yet tried at this position of the serial order. The most promising one is
    /// last.
    candidates: Vec<u32>,
    /// False while `candidates` holds the successful transactions and the indeterminate ones are
    /// still to be tried; true once nothing remains beyond `candidates`.
    is_fully_expanded: bool,
    /// The transaction currently chosen for this position of the serial order.
    executed: Option<u32>,
    undo: Vec<(TxnKey, TxnKeyState)>,
}

struct SerialSearch<'s> {
    history: &'s TxnHistory,
    ops: &'s MicroOpTable,
    order: OrderConstraint,
    /// The successful transactions, in invocation order.
    successful: Vec<u32>,
    indeterminate: Vec<u32>,
    /// Index in `successful` before which every transaction is already in the serial order.
    first_pending: usize,
    /// For each client, `(its successful transactions in order, how many of them the search has
    /// executed)`. Empty if session order is not required or there are too many clients.
    clients: Vec<(Vec<u32>, usize)>,
    is_done: Vec<bool>,
    n_left: usize,
    states: Vec<TxnKeyState>,
    /// The keys that hold lists or counters. A write to such a key builds on the old value instead
    /// of replacing it.
    accumulating_keys: FxHashSet<TxnKey>,
    /// Hash of the current configuration: the executed set and all key states.
    config_hash: u128,
    visited: FxHashSet<u128>,
    frames: Vec<SerialSearchFrame>,
    /// The longest valid partial serial order found so far. Its first `n_common` transactions are
    /// the same as on the current search path.
    longest: Vec<u32>,
    n_common: usize,
    /// True if the search skipped a transaction that could have come next. A failed search then
    /// does not prove a violation.
    is_truncated: bool,
}

/// Hashes `value` to 128 bits. With fewer, two search states could collide; the search would skip
/// one and might report a false violation.
fn hash128(value: impl std::hash::Hash) -> u128 {
    let mixed = |mut number: u64| {
        number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        number ^ (number >> 31)
    };
    let one = FxBuildHasher.hash_one((&value, 1_u8));
    let other = FxBuildHasher.hash_one((0x9e37_79b9_u32, &value, 2_u8));
    u128::from(mixed(one)) << 64 | u128::from(mixed(other.rotate_left(17)))
}

/// Returns each client's successful transactions, paired with a progress counter that starts at 0.
/// Returns an empty list if there are more than `CLIENTS_MAX` clients.
fn group_by_session(history: &TxnHistory) -> Vec<(Vec<u32>, usize)> {
    let n_clients = history.sessions.iter().max().map_or(0, |last| *last as usize + 1);
    if n_clients > CLIENTS_MAX {
        return Vec::new();
    }
    let mut clients = vec![(Vec::new(), 0); n_clients];
    for (txn, &client) in (0..).zip(&history.sessions) {
        if history.transactions[txn as usize].outcome == Outcome::Ok {
            clients[client as usize].0.push(txn);
        }
    }
    clients
}

impl<'s> SerialSearch<'s> {
    fn new(
        history: &'s TxnHistory,
        ops: &'s MicroOpTable,
        order: OrderConstraint,
    ) -> SerialSearch<'s> {
        let with_outcome = |outcome: Outcome| {
            let places = 0..history.len() as u32;
            places.filter(move |&txn| history.transactions[txn as usize].outcome == outcome)
        };
        let successful: Vec<u32> = with_outcome(Outcome::Ok).collect();
        let grows = |(key, op): &(TxnKey, KeyMicroOp)| {
            matches!(op, KeyMicroOp::Append(_) | KeyMicroOp::Increment(_)).then_some(*key)
        };
        SerialSearch {
            n_left: successful.len(),
            successful,
            indeterminate: with_outcome(Outcome::Unknown).collect(),
            first_pending: 0,
            clients: if order == OrderConstraint::Session {
                group_by_session(history)
            } else {
                Vec::new()
            },
            is_done: vec![false; history.len()],
            states: (0..history.n_keys() as u32)
                .map(|key| ops.initial_state(TxnKey(key)))
                .collect(),
            accumulating_keys: ops.transactions.iter().flatten().filter_map(grows).collect(),
            config_hash: 0,
            visited: FxHashSet::default(),
            frames: Vec::new(),
            longest: Vec::new(),
            n_common: 0,
            // With this many transactions, a failed search could not yield a witness.
            is_truncated: order == OrderConstraint::Session && history.len() > NEXT_CANDIDATES_MAX,
            history,
            ops,
            order,
        }
    }

    /// Returns whether an order was found, or `None` if the budget or the visited set ran out.
    fn run(&mut self, budget: &mut StepBudget<'_>) -> Option<bool> {
        loop {
            if self.n_left == 0 {
                return Some(true);
            }
            let is_new = self.visited.insert(self.config_hash);
            let next = if is_new { self.next_transaction_candidates(false) } else { Vec::new() };
            self.frames.push(SerialSearchFrame {
                candidates: next,
                is_fully_expanded: !is_new,
                executed: None,
                undo: Vec::new(),
            });
            if self.visited.len() > VISITED_MAX {
                return None;
            }
            while !self.advance(budget)? {
                self.update_longest_prefix();
                self.frames.pop();
                self.n_common = self.n_common.min(self.frames.len().saturating_sub(1));
                if self.frames.is_empty() {
                    return Some(false);
                }
                self.undo_last();
            }
        }
    }

    fn update_longest_prefix(&mut self) {
        let is_last_taken = self.frames.last().is_some_and(|frame| frame.executed.is_some());
        let n_taken = self.frames.len() - usize::from(!is_last_taken && !self.frames.is_empty());
        if n_taken > self.longest.len() {
            self.longest.truncate(self.n_common);
            let more = self.frames[self.n_common..].iter().filter_map(|frame| frame.executed);
            self.longest.extend(more);
            self.n_common = self.longest.len();
        }
    }

    /// Extends the serial order by one transaction. Returns `Some(false)` if none fits, and `None`
    /// if the budget runs out.
    fn advance(&mut self, budget: &mut StepBudget<'_>) -> Option<bool> {
        loop {
            while let Some(txn) = self.frames.last_mut().and_then(|frame| frame.candidates.pop()) {
                budget.spend(1)?;
                if self.try_execute(txn) {
                    return Some(true);
                }
            }
            // Try indeterminate transactions only after all successful ones have failed.
            if self.frames.last().is_none_or(|frame| frame.is_fully_expanded) {
                return Some(false);
            }
            let next = self.next_transaction_candidates(true);
            if let Some(frame) = self.frames.last_mut() {
                (frame.candidates, frame.is_fully_expanded) = (next, true);
            }
        }
    }

    fn replace_key_state(&mut self, key: TxnKey, state: TxnKeyState) -> TxnKeyState {
        let before = std::mem::replace(&mut self.states[key.0 as usize], state);
        self.config_hash ^= hash128((key, &before)) ^ hash128((key, &self.states[key.0 as usize]));
        before
    }

    fn try_execute(&mut self, txn: u32) -> bool {
        let ops = self.ops;
        let mut undo: Vec<(TxnKey, TxnKeyState)> = Vec::new();
        let fits = ops.ops_of(txn).iter().all(|(key, op)| {
            if op.is_update() {
                let Some(after) = ops.state_after(&self.states[key.0 as usize], op) else {
                    return false;
                };
                let before = self.replace_key_state(*key, after);
                undo.push((*key, before));
            }
            ops.state_returned_by(op).is_none_or(|seen| seen == self.states[key.0 as usize])
        });
        if !fits {
            undo.into_iter()
                .rev()
                .for_each(|(key, state)| drop(self.replace_key_state(key, state)));
            return false;
        }
        self.set_done(txn, true);
        if let Some(frame) = self.frames.last_mut() {
            if undo.is_empty() {
                frame.candidates.clear();
                frame.is_fully_expanded = true;
            }
            (frame.executed, frame.undo) = (Some(txn), undo);
        }
        true
    }

    fn undo_last(&mut self) {
        let Some(frame) = self.frames.last_mut() else { return };
        let (taken, undo) = (frame.executed.take(), std::mem::take(&mut frame.undo));
        undo.into_iter().rev().for_each(|(key, state)| drop(self.replace_key_state(key, state)));
        if let Some(txn) = taken {
            self.set_done(txn, false);
        }
    }

    fn set_done(&mut self, txn: u32, is_done: bool) {
        self.is_done[txn as usize] = is_done;
        self.config_hash ^= hash128(txn);
        if self.history.transactions[txn as usize].outcome != Outcome::Ok {
            return;
        }
        if !self.clients.is_empty() {
            let (own, n_done) = &mut self.clients[self.history.sessions[txn as usize] as usize];
            if is_done {
                while own.get(*n_done).is_some_and(|&txn| self.is_done[txn as usize]) {
                    *n_done += 1;
                }
            } else {
                *n_done = own.partition_point(|&other| other < txn).min(*n_done);
            }
        }
        if is_done {
            self.n_left -= 1;
            while self
                .successful
                .get(self.first_pending)
                .is_some_and(|&txn| self.is_done[txn as usize])
            {
                self.first_pending += 1;
            }
        } else {
            self.n_left += 1;
            self.first_pending =
                self.first_pending.min(self.successful.partition_point(|&other| other < txn));
        }
    }

    /// Returns the transactions that may come next in the serial order, with the most likely one
    /// last. These are indeterminate transactions if `wants_indeterminate`, and successful ones
    /// otherwise.
    fn next_transaction_candidates(&mut self, wants_indeterminate: bool) -> Vec<u32> {
        let transactions = &self.history.transactions;
        let is_real_time = self.order == OrderConstraint::RealTime;
        let mut latest_ns = u64::MAX;
        let mut next: Vec<u32> = self.next_transactions_per_session();
        let certain =
            if self.clients.is_empty() { &self.successful[self.first_pending..] } else { &[] };
        for &txn in certain {
            let one = &transactions[txn as usize];
            if one.invoked_ns > latest_ns {
                break;
            }
            if next.len() >= NEXT_CANDIDATES_MAX && !is_real_time {
                self.is_truncated = true;
                break;
            }
            if self.is_done[txn as usize] {
                continue;
            }
            if is_real_time {
                let ended_ns = one.returned_ns.saturating_add(self.history.clock_error_ns);
                latest_ns = latest_ns.min(ended_ns);
            }
            next.push(txn);
        }
        let is_first = |txn: &u32| {
            let is_earlier = |other: &u32| precedes_in_session(self.history, *other, *txn);
            self.order == OrderConstraint::Free || !next.iter().any(is_earlier)
        };
        if !wants_indeterminate {
            let mut first: Vec<u32> = next.iter().copied().filter(is_first).collect();
            first.light_sort_by_key(|&txn| {
                std::cmp::Reverse(transactions[txn as usize].returned_ns)
            });
            return first;
        }
        // A transaction beyond the window must wait, as its session predecessors may be unexecuted.
        let is_unwindowed = is_real_time || !self.clients.is_empty();
        let window_end =
            next.last().copied().filter(|_| next.len() >= NEXT_CANDIDATES_MAX && !is_unwindowed);
        let may_be_next = |txn: &u32| {
            !self.is_done[*txn as usize]
                && transactions[*txn as usize].invoked_ns <= latest_ns
                && window_end.is_none_or(|last| *txn < last)
        };
        let missing = self.unsatisfied_reads(&next);
        let helps = |txn: &u32| match self.ops.ops_of(*txn) {
            // A lone blind write can wait until some candidate needs to read it.
            [(key, op @ (KeyMicroOp::Write(_) | KeyMicroOp::Delete))]
                if !self.accumulating_keys.contains(key) =>
            {
                let after = self.ops.state_after(&TxnKeyState::Empty, op);
                after.is_some_and(|after| missing.contains(&(*key, after)))
            }
            steps => steps.iter().any(|(_, op)| op.is_update()),
        };
        let possible = self.indeterminate.iter().copied();
        possible.filter(may_be_next).filter(is_first).filter(helps).collect()
    }

    /// Returns the next unexecuted transaction of each session. A session contributes several if
    /// they were concurrent.
    fn next_transactions_per_session(&self) -> Vec<u32> {
        let mut next: Vec<u32> = Vec::new();
        for (own, n_done) in &self.clients {
            let begin = next.len();
            for &txn in own[*n_done..].iter().filter(|&&txn| !self.is_done[txn as usize]) {
                if next[begin..].iter().any(|&first| precedes_in_session(self.history, first, txn))
                {
                    break;
                }
                next.push(txn);
            }
        }
        next
    }

    /// Returns the reads of the transactions `next` that do not match the current state, each as
    /// its key and the value it returned.
    fn unsatisfied_reads(&self, next: &[u32]) -> FxHashSet<(TxnKey, TxnKeyState)> {
        let steps = next.iter().flat_map(|&txn| self.ops.ops_of(txn));
        let wanted = steps.filter_map(|(key, op)| match op {
            KeyMicroOp::Read(seen) if *seen != self.states[key.0 as usize] => {
                Some((*key, seen.clone()))
            }
            _ => None,
        });
        wanted.collect()
    }
}
