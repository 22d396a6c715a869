//! Verifies level proofs for histories with repeated values or extended operations.

use rustc_hash::FxHashMap;

use super::alone::alone;
use super::definition;
use super::script::{Held, Script, did_before, may_have_happened};
use crate::transactions::data::{Key, Outcome, Transactions};
use crate::transactions::effort::Effort;
use crate::transactions::level::{Isolation, Level, Order};

/// Maximum length of an order that is replayed for levels below prefix consistency, where each read
/// may see a different snapshot.
const MOST: usize = 200;

/// Step budget for trying all orders of a witness.
const TRIED_MAX: u64 = 20_000_000;

/// Returns whether [`verify_order`] can replay an order of this length at `level`.
pub(in crate::transactions) fn can_replay(level: Level, order: &[u32]) -> bool {
    level.isolation >= Isolation::Prefix || order.len() <= MOST
}

/// Checks that `order` satisfies `level`. For levels with snapshots, it has two vertices per
/// transaction.
///
/// # Errors
/// Describes the flaw in the order, in lower case and without a full stop.
pub(in crate::transactions) fn holds(
    all: &Transactions,
    script: &Script,
    level: Level,
    order: &[u32],
) -> Result<(), String> {
    if !script.unjudged.is_empty() {
        return Err("a transaction contains an unsupported step".to_owned());
    }
    let events = events(all, level, order)?;
    if level.isolation >= Isolation::Prefix {
        outer_order(all, level, &events)?;
        return states(all, script, level, &events);
    }
    if !can_replay(level, order) {
        return Err(format!(
            "{} transactions are too many to verify at this isolation level",
            order.len()
        ));
    }
    match definition::keeps(all, script, level, order) {
        true => Ok(()),
        false => {
            Err("a transaction reads a value that the isolation level does not allow it to see"
                .to_owned())
        }
    }
}

/// A step of the replay, at which a transaction reads, writes or does both.
#[derive(Clone, Copy)]
struct Event {
    transaction: u32,
    reads: bool,
    writes: bool,
}

fn wrong(transaction: u32, what: &str) -> String {
    format!("transaction {} {what}", transaction + 1)
}

/// Converts `order` to replay steps. Checks that every successful transaction appears and that each
/// reads before it writes.
fn events(all: &Transactions, level: Level, order: &[u32]) -> Result<Vec<Event>, String> {
    let has_snapshots = matches!(level.isolation, Isolation::Prefix | Isolation::SnapshotIsolation);
    let mut done = vec![[false; 2]; all.len()];
    let mut events = Vec::with_capacity(order.len());
    for &point in order {
        let event = match has_snapshots {
            true => Event {
                transaction: point / 2,
                reads: point.is_multiple_of(2),
                writes: !point.is_multiple_of(2),
            },
            false => Event { transaction: point, reads: true, writes: true },
        };
        let Event { transaction, reads, writes } = event;
        match done.get_mut(transaction as usize) {
            Some([has_read, has_written])
                if may_have_happened(all, transaction)
                    && *has_read != reads
                    && !*has_written
                    && (reads || *has_read) =>
            {
                (*has_read, *has_written) = (true, writes);
            }
            _ => return Err(wrong(transaction, "must not appear in the proof's order")),
        }
        events.push(event);
    }
    for (place, [has_read, has_written]) in (0..).zip(done) {
        let is_ok = all.transactions[place as usize].outcome == Outcome::Ok;
        if has_read != has_written || is_ok && !has_written {
            return Err(wrong(place, "is missing from the proof's order"));
        }
    }
    Ok(events)
}

/// Checks that no transaction reads before its session or real-time predecessors have committed.
fn outer_order(all: &Transactions, level: Level, events: &[Event]) -> Result<(), String> {
    // Among transactions that commit later: the earliest completion overall, and the first to
    // complete in each session.
    let mut ended_ns = u64::MAX;
    let mut first: FxHashMap<u32, u32> = FxHashMap::default();
    for &Event { transaction, reads, writes } in
        events.iter().rev().filter(|_| level.order != Order::Free)
    {
        let one = &all.transactions[transaction as usize];
        let session = all.sessions[transaction as usize];
        if reads {
            let is_late = ended_ns.saturating_add(all.clock_error_ns) < one.invoked_ns;
            if level.order == Order::RealTime && is_late {
                return Err(wrong(
                    transaction,
                    "is placed before a transaction that ended before it began",
                ));
            }
            if first.get(&session).is_some_and(|&first| did_before(all, first, transaction)) {
                return Err(wrong(
                    transaction,
                    "is placed before an earlier transaction of the same client",
                ));
            }
        }
        if writes {
            ended_ns = ended_ns.min(one.returned_ns);
            let first = first.entry(session).or_insert(transaction);
            let ended = |place: u32| {
                let one = &all.transactions[place as usize];
                (one.returned_ns, one.lines[1])
            };
            if ended(transaction) < ended(*first) {
                *first = transaction;
            }
        }
    }
    Ok(())
}

/// Executes the transactions in order and compares each read with the state of its key.
fn states(
    all: &Transactions,
    script: &Script,
    level: Level,
    events: &[Event],
) -> Result<(), String> {
    let mut held: Vec<Held> = (0..all.n_keys() as u32).map(|key| script.first(Key(key))).collect();
    // The 1-based step at which each key last changed, and at which each transaction read.
    let mut changed = vec![0_u32; all.n_keys()];
    let mut began = vec![0_u32; all.len()];
    for (number, &Event { transaction, reads, writes }) in (1_u32..).zip(events) {
        let steps = script.steps(transaction);
        if reads {
            began[transaction as usize] = number;
            let mut own: FxHashMap<Key, Held> = FxHashMap::default();
            for (key, act) in steps {
                let there = own.get(key).unwrap_or(&held[key.0 as usize]);
                let after = script.after(there, act);
                let after = after.ok_or_else(|| {
                    wrong(transaction, "has a step that is impossible at its position in the order")
                })?;
                if script.seen(act).is_some_and(|seen| seen != after) {
                    return Err(wrong(
                        transaction,
                        "reads a value that the key does not hold at its position in the order",
                    ));
                }
                if act.changes() {
                    own.insert(*key, after);
                }
            }
        }
        for (key, act) in steps.iter().filter(|(_, act)| writes && act.changes()) {
            let there = key.0 as usize;
            let is_snapshot = level.isolation == Isolation::SnapshotIsolation;
            if is_snapshot
                && changed[there] > began[transaction as usize]
                && changed[there] != number
            {
                return Err(wrong(
                    transaction,
                    "writes a key that another transaction changed after its snapshot was taken",
                ));
            }
            let after = script.after(&held[there], act);
            held[there] = after.ok_or_else(|| {
                wrong(transaction, "has a step that is impossible at its position in the order")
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
pub(in crate::transactions) fn broken(
    all: &Transactions,
    script: &Script,
    level: Level,
    places: &[u32],
) -> Result<(), String> {
    let is_in_order = places.is_sorted_by(|one, other| one < other);
    if !is_in_order || places.last().is_none_or(|last| *last as usize >= all.len()) {
        return Err(
            "the proof's list of transactions is empty, unsorted or out of range".to_owned()
        );
    }
    let part = alone(all, script, level, places);
    let Some((part, steps)) = part else {
        return Err(
            "the proof's transactions cannot be checked separately from the rest of the history"
                .to_owned(),
        );
    };
    match definition::holds(&part, &steps, level, &mut Effort::of(TRIED_MAX, None)) {
        Some(false) => Ok(()),
        Some(true) => Err(format!("the proof's transactions have an order that satisfies {level}")),
        None => {
            let many = places.len();
            Err(format!(
                "the proof's {many} transactions have too many possible orders to try them all"
            ))
        }
    }
}
