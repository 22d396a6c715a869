//! Verifies level proofs for histories with repeated values or extended operations.

use rustc_hash::FxHashMap;

use super::brute_force;
use super::extended::{MicroOpTable, TxnKeyState, may_have_committed, precedes_in_session};
use super::subhistory::restrict_to_transactions;
use crate::transactions::budget::StepBudget;
use crate::transactions::data::{Outcome, TxnHistory, TxnKey};
use crate::transactions::level::{Isolation, IsolationLevel, OrderConstraint};

/// Maximum number of transactions in an order that can be verified at a level weaker than prefix
/// consistency. At those levels each read may see a different snapshot.
const WEAK_REPLAY_MAX: usize = 200;

/// Step budget for trying all orders of a witness.
const BRUTE_FORCE_STEPS: u64 = 20_000_000;

/// Returns whether [`verify_order`] can replay an order of this length at `level`.
pub(in crate::transactions) fn is_short_enough_to_verify(
    level: IsolationLevel,
    order: &[u32],
) -> bool {
    level.isolation >= Isolation::Prefix || order.len() <= WEAK_REPLAY_MAX
}

/// Checks that `order` satisfies the isolation `level`. At levels with snapshots, `order` lists
/// each transaction twice: at its snapshot and at its commit.
///
/// # Errors
/// Describes the flaw in the order, in lower case and without a full stop.
pub(in crate::transactions) fn verify_order(
    history: &TxnHistory,
    ops: &MicroOpTable,
    level: IsolationLevel,
    order: &[u32],
) -> Result<(), String> {
    if !ops.unsupported.is_empty() {
        return Err("a transaction contains an unsupported step".to_owned());
    }
    let events = replay_steps(history, level, order)?;
    if level.isolation >= Isolation::Prefix {
        check_order_constraint(history, level, &events)?;
        return replay_and_check_reads(history, ops, level, &events);
    }
    if !is_short_enough_to_verify(level, order) {
        return Err(format!(
            "{} transactions are too many to verify at this isolation level",
            order.len()
        ));
    }
    match brute_force::is_valid_order(history, ops, level, order) {
        true => Ok(()),
        false => {
            Err("a transaction reads a value that the isolation level does not allow it to see"
                .to_owned())
        }
    }
}

/// One step in re-executing a transaction order: a transaction performs its reads, its writes, or
/// both.
#[derive(Clone, Copy)]
struct TxnReplayStep {
    transaction: u32,
    reads: bool,
    writes: bool,
}

fn txn_error(transaction: u32, problem: &str) -> String {
    format!("transaction {} {problem}", transaction + 1)
}

/// Converts `order` to replay steps. Checks that every successful transaction appears and that each
/// reads before it writes.
fn replay_steps(
    history: &TxnHistory,
    level: IsolationLevel,
    order: &[u32],
) -> Result<Vec<TxnReplayStep>, String> {
    let has_snapshots = matches!(level.isolation, Isolation::Prefix | Isolation::SnapshotIsolation);
    let mut done = vec![[false; 2]; history.len()];
    let mut events = Vec::with_capacity(order.len());
    for &vertex in order {
        let event = match has_snapshots {
            true => TxnReplayStep {
                transaction: vertex / 2,
                reads: vertex.is_multiple_of(2),
                writes: !vertex.is_multiple_of(2),
            },
            false => TxnReplayStep { transaction: vertex, reads: true, writes: true },
        };
        let TxnReplayStep { transaction, reads, writes } = event;
        match done.get_mut(transaction as usize) {
            Some([has_read, has_written])
                if may_have_committed(history, transaction)
                    && *has_read != reads
                    && !*has_written
                    && (reads || *has_read) =>
            {
                (*has_read, *has_written) = (true, writes);
            }
            _ => return Err(txn_error(transaction, "must not appear in the proof's order")),
        }
        events.push(event);
    }
    for (txn, [has_read, has_written]) in (0..).zip(done) {
        let is_ok = history.transactions[txn as usize].outcome == Outcome::Ok;
        if has_read != has_written || is_ok && !has_written {
            return Err(txn_error(txn, "is missing from the proof's order"));
        }
    }
    Ok(events)
}

/// Checks that no transaction reads before its session or real-time predecessors have committed.
fn check_order_constraint(
    history: &TxnHistory,
    level: IsolationLevel,
    events: &[TxnReplayStep],
) -> Result<(), String> {
    // Among transactions that commit later: the earliest completion overall, and the first to
    // complete in each session.
    let mut ended_ns = u64::MAX;
    let mut first: FxHashMap<u32, u32> = FxHashMap::default();
    for &TxnReplayStep { transaction, reads, writes } in
        events.iter().rev().filter(|_| level.order != OrderConstraint::Free)
    {
        let one = &history.transactions[transaction as usize];
        let session = history.sessions[transaction as usize];
        if reads {
            let is_late = ended_ns.saturating_add(history.clock_error_ns) < one.invoked_ns;
            if level.order == OrderConstraint::RealTime && is_late {
                return Err(txn_error(
                    transaction,
                    "is placed before a transaction that ended before it began",
                ));
            }
            if first
                .get(&session)
                .is_some_and(|&first| precedes_in_session(history, first, transaction))
            {
                return Err(txn_error(
                    transaction,
                    "is placed before an earlier transaction of the same client",
                ));
            }
        }
        if writes {
            ended_ns = ended_ns.min(one.returned_ns);
            let first = first.entry(session).or_insert(transaction);
            let ended = |txn: u32| {
                let one = &history.transactions[txn as usize];
                (one.returned_ns, if history.twin_order.is_some() { txn } else { one.lines[1] })
            };
            if ended(transaction) < ended(*first) {
                *first = transaction;
            }
        }
    }
    Ok(())
}

/// Executes the transactions in order and compares each read with the state of its key.
fn replay_and_check_reads(
    history: &TxnHistory,
    ops: &MicroOpTable,
    level: IsolationLevel,
    events: &[TxnReplayStep],
) -> Result<(), String> {
    let mut states: Vec<TxnKeyState> =
        (0..history.n_keys() as u32).map(|key| ops.initial_state(TxnKey(key))).collect();
    // The 1-based step at which each key last changed, and at which each transaction read.
    let mut changed = vec![0_u32; history.n_keys()];
    let mut began = vec![0_u32; history.len()];
    for (number, &TxnReplayStep { transaction, reads, writes }) in (1_u32..).zip(events) {
        let steps = ops.ops_of(transaction);
        if reads {
            began[transaction as usize] = number;
            let mut own: FxHashMap<TxnKey, TxnKeyState> = FxHashMap::default();
            for (key, op) in steps {
                let there = own.get(key).unwrap_or(&states[key.0 as usize]);
                let after = ops.state_after(there, op);
                let after = after.ok_or_else(|| {
                    txn_error(
                        transaction,
                        "has a step that is impossible at its position in the order",
                    )
                })?;
                if ops.state_returned_by(op).is_some_and(|seen| seen != after) {
                    return Err(txn_error(
                        transaction,
                        "reads a value that the key does not hold at its position in the order",
                    ));
                }
                if op.is_update() {
                    own.insert(*key, after);
                }
            }
        }
        for (key, op) in steps.iter().filter(|(_, op)| writes && op.is_update()) {
            let there = key.0 as usize;
            let is_snapshot = level.isolation == Isolation::SnapshotIsolation;
            if is_snapshot
                && changed[there] > began[transaction as usize]
                && changed[there] != number
            {
                return Err(txn_error(
                    transaction,
                    "writes a key that another transaction changed after its snapshot was taken",
                ));
            }
            let after = ops.state_after(&states[there], op);
            states[there] = after.ok_or_else(|| {
                txn_error(transaction, "has a step that is impossible at its position in the order")
            })?;
            changed[there] = number;
        }
    }
    Ok(())
}

/// Checks that no order of `txns` satisfies `level`, whatever the other transactions did.
///
/// # Errors
/// Fails if the transactions do not prove a violation.
pub(in crate::transactions) fn verify_violation(
    history: &TxnHistory,
    ops: &MicroOpTable,
    level: IsolationLevel,
    txns: &[u32],
) -> Result<(), String> {
    let is_in_order = txns.is_sorted_by(|one, other| one < other);
    if !is_in_order || txns.last().is_none_or(|last| *last as usize >= history.len()) {
        return Err(
            "the proof's list of transactions is empty, unsorted or out of range".to_owned()
        );
    }
    let part = restrict_to_transactions(history, ops, level, txns);
    let Some((part, sub_ops)) = part else {
        return Err(
            "the proof's transactions cannot be checked separately from the rest of the history"
                .to_owned(),
        );
    };
    match brute_force::level_holds_within_budget(
        &part,
        &sub_ops,
        level,
        &mut StepBudget::new(BRUTE_FORCE_STEPS, None),
    ) {
        Some(false) => Ok(()),
        Some(true) => Err(format!("the proof's transactions have an order that satisfies {level}")),
        None => {
            let many = txns.len();
            Err(format!(
                "the proof's {many} transactions have too many possible orders to try them all"
            ))
        }
    }
}
