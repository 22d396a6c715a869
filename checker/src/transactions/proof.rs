//! What proves that a level holds or is broken, and its replay without the judge.
//!
//! A level that holds is proved by an order: the transactions run one after the other, and each
//! read must see what the level shows there. A broken one is proved by a few transactions of which
//! [`holds_by_definition`] tries all orders. Of more, [`forced`] derives a cycle.

use serde::{Deserialize, Serialize};

use super::Levels;
use super::data::{Key, Outcome, Step, Transactions, Value};
use super::facts::Facts;
use super::forced;
use super::level::{Isolation, Level, Order};
use super::open::holds_by_definition;
use super::open::replay::can_replay;
use super::part::part;
use super::ruling::Ruling;
use super::start::starts;
use super::times::Recent;
use super::visible::visible;
use super::writers::Writers;

/// With more transactions than this, trying all orders takes too long.
const MOST: usize = 8;

/// A verifiable certificate that one isolation level holds or is violated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[non_exhaustive]
pub enum LevelProof {
    /// The level holds.
    #[non_exhaustive]
    Holds {
        /// The short name of the level.
        level: String,
        /// Transaction indexes in an order that satisfies the level. For levels with snapshots,
        /// `2 * i` is the snapshot of transaction `i` and `2 * i + 1` its commit.
        order: Vec<u32>,
    },
    /// The level is violated.
    #[non_exhaustive]
    Broken {
        /// The short name of the level.
        level: String,
        /// Indexes of transactions that have no order that satisfies the level.
        transactions: Vec<u32>,
    },
}

/// Why a level proof is invalid. The message is lower case, without a full stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct NotProved(pub(super) String);

impl Levels {
    /// Returns proofs for the strongest levels that hold and the weakest that are violated.
    pub fn proofs(&self) -> Vec<LevelProof> {
        let mut proofs = Vec::new();
        for (level, ruling) in &self.answers.asked {
            if let Ruling::Holds(order) = ruling
                && self.strongest.contains(level)
                && (!self.has_open_reads || can_replay(*level, order))
            {
                let points = if has_snapshots(*level) { 2 } else { 1 };
                let happened = |point: &&u32| {
                    self.happened.get((**point / points) as usize).is_some_and(|happened| *happened)
                };
                let order = order.iter().filter(happened).copied().collect();
                proofs.push(LevelProof::Holds { level: level.to_string(), order });
            }
        }
        proofs.extend(self.violations.iter().map(|violation| LevelProof::Broken {
            level: violation.level.to_string(),
            transactions: violation.transactions.iter().map(|shown| shown.place).collect(),
        }));
        proofs
    }
}

fn has_snapshots(level: Level) -> bool {
    matches!(level.isolation, Isolation::Prefix | Isolation::SnapshotIsolation)
}

/// Verifies a proof by replaying it. Returns the proof's level and whether that level holds.
///
/// # Errors
/// Fails if the proof is not valid for this history.
pub(super) fn replay(all: &Transactions, proof: &LevelProof) -> Result<(Level, bool), NotProved> {
    let named = |name: &str| name.parse::<Level>().map_err(|error| NotProved(error.to_string()));
    match proof {
        LevelProof::Holds { level, order } => {
            let replayed = |level| Replay::of(all, level, order)?.run().map(|()| (level, true));
            let level = named(level)?;
            replayed(level).or_else(|error| {
                // Proofs from older releases use `causal` to mean the level without session order.
                let older = Level { order: Order::Free, ..level };
                let is_older =
                    (level.isolation, level.order) == (Isolation::Causal, Order::Session);
                if is_older { replayed(older) } else { Err(error) }
            })
        }
        LevelProof::Broken { level, transactions } => {
            let level = named(level)?;
            let is_sorted = transactions.is_sorted_by(|one, other| one < other);
            if !is_sorted || transactions.last().is_some_and(|last| *last as usize >= all.len()) {
                return Err(NotProved(
                    "the proof's list of transactions is unsorted or out of range".to_owned(),
                ));
            }
            let part = part(all, &Writers::of(all), transactions)
                .map_err(|error| NotProved(error.to_string()))?;
            if transactions.len() > MOST {
                let many = transactions.len();
                let open = || {
                    NotProved(format!(
                        "the proof's {many} transactions do not form a dependency cycle"
                    ))
                };
                return forced::has_cycle(&part, level).then_some((level, false)).ok_or_else(open);
            }
            if holds_by_definition(&part, level) {
                return Err(NotProved(format!(
                    "the proof's transactions have an order that satisfies {level}"
                )));
            }
            Ok((level, false))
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

struct Replay<'r> {
    all: &'r Transactions,
    level: Level,
    events: Vec<Event>,
    /// The steps at which each transaction reads and writes; `u32::MAX` if it is not in the order.
    places: Vec<[u32; 2]>,
}

/// The state of a key during a replay.
#[derive(Clone, Copy, Default)]
struct Held {
    value: Option<Value>,
    /// The length of the list; its first `matching_len` elements match the longest observed list.
    length: u32,
    agreed: u32,
    /// The 1-based step of the last write.
    written: u32,
}

fn wrong(transaction: u32, what: &str) -> NotProved {
    NotProved(format!("transaction {} {what}", transaction + 1))
}

impl<'r> Replay<'r> {
    fn of(all: &'r Transactions, level: Level, order: &[u32]) -> Result<Replay<'r>, NotProved> {
        let mut places = vec![[u32::MAX; 2]; all.len()];
        let mut events = Vec::with_capacity(order.len());
        for (number, &point) in (0_u32..).zip(order) {
            let event = if has_snapshots(level) {
                Event { transaction: point / 2, reads: point % 2 == 0, writes: point % 2 == 1 }
            } else {
                Event { transaction: point, reads: true, writes: true }
            };
            let place = places
                .get_mut(event.transaction as usize)
                .ok_or_else(|| wrong(event.transaction, "does not exist"))?;
            for (side, is_it) in [event.reads, event.writes].into_iter().enumerate() {
                if is_it && std::mem::replace(&mut place[side], number) != u32::MAX {
                    return Err(wrong(event.transaction, "appears twice in the proof's order"));
                }
            }
            events.push(event);
        }
        for (transaction, place) in (0_u32..).zip(&places) {
            let is_ok = all.transactions[transaction as usize].outcome == Outcome::Ok;
            let is_whole = place[0] != u32::MAX && place[1] != u32::MAX && place[0] <= place[1];
            if (is_ok || *place != [u32::MAX; 2]) && !is_whole {
                return Err(wrong(transaction, "is missing from the proof's order"));
            }
        }
        Ok(Replay { all, level, events, places })
    }

    fn run(&self) -> Result<(), NotProved> {
        self.outer_order()?;
        if self.level.isolation >= Isolation::Prefix { self.states() } else { self.sight() }
    }

    /// Checks that no transaction reads before its session or real-time predecessors have
    /// committed.
    fn outer_order(&self) -> Result<(), NotProved> {
        if self.level.order == Order::Free {
            return Ok(());
        }
        let transactions = &self.all.transactions;
        let mut last: rustc_hash::FxHashMap<u32, Recent> = rustc_hash::FxHashMap::default();
        for (place, &session) in (0_u32..).zip(&self.all.sessions) {
            let [reads, _] = self.places[place as usize];
            if reads == u32::MAX {
                continue;
            }
            let recent = last.entry(session).or_default();
            if recent.before(self.all, place).any(|one| self.places[one as usize][1] > reads) {
                return Err(wrong(
                    place,
                    "is placed before an earlier transaction of the same client",
                ));
            }
            recent.push(place);
        }
        if self.level.order == Order::Session {
            return Ok(());
        }
        // The earliest completion among the transactions that commit later in the order.
        let mut ended_ns = u64::MAX;
        for event in self.events.iter().rev() {
            let transaction = &transactions[event.transaction as usize];
            let latest_ns = ended_ns.saturating_add(self.all.clock_error_ns);
            if event.reads && latest_ns < transaction.invoked_ns {
                return Err(wrong(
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
    fn states(&self) -> Result<(), NotProved> {
        let mut held = vec![Held::default(); self.all.n_keys()];
        for (key, start) in starts(self.all) {
            let length = start.list.len() as u32;
            held[key.0 as usize] = Held { value: start.value, length, agreed: length, written: 0 };
        }
        let mut own: Vec<(Key, Value)> = Vec::new();
        for (number, event) in (1_u32..).zip(&self.events) {
            let (steps, transaction) = (self.all.steps(event.transaction), event.transaction);
            own.clear();
            for packed in steps.iter().filter(|_| event.reads) {
                let (key, step) = (packed.key(), packed.step());
                match step {
                    Step::Append(value) | Step::Write(value) => own.push((key, value)),
                    _ if self.is_seen(key, step, held[key.0 as usize], &own) => {}
                    _ => {
                        return Err(wrong(
                            transaction,
                            "reads a value that the key does not hold at its position in the order",
                        ));
                    }
                }
            }
            for packed in steps.iter().filter(|_| event.writes) {
                let key = packed.key();
                let there = &mut held[key.0 as usize];
                let reads = self.places[transaction as usize][0] + 1;
                match packed.step() {
                    Step::Append(value) => {
                        let list = &self.all.lists[key.0 as usize];
                        let agrees = there.agreed == there.length
                            && list.get(there.length as usize) == Some(&value);
                        there.agreed += u32::from(agrees);
                        there.length += 1;
                    }
                    Step::Write(value) => there.value = Some(value),
                    _ => continue,
                }
                let is_snapshot = self.level.isolation == Isolation::SnapshotIsolation;
                if is_snapshot && there.written > reads && there.written != number {
                    return Err(wrong(
                        transaction,
                        "writes a key that another transaction changed after its snapshot was \
                         taken",
                    ));
                }
                there.written = number;
            }
        }
        Ok(())
    }

    fn is_seen(&self, key: Key, step: Step, held: Held, own: &[(Key, Value)]) -> bool {
        let own = || own.iter().filter(|(other, _)| *other == key).map(|(_, value)| *value);
        match step {
            Step::ReadValue(value) => own().next_back().or(held.value) == Some(value),
            Step::ReadNothing => own().next().is_none() && held.value.is_none() && held.length == 0,
            Step::ReadFirst(length) => {
                let list = &self.all.lists[key.0 as usize][..length as usize];
                held.agreed == held.length
                    && length as usize == held.length as usize + own().count()
                    && own().eq(list[held.length as usize..].iter().copied())
            }
            _ => false,
        }
    }

    /// Checks a level below prefix consistency, which allows stale reads. Each read must come from
    /// an earlier transaction and miss no visible write.
    fn sight(&self) -> Result<(), NotProved> {
        let facts = Facts::of(self.all)
            .map_err(|_| NotProved("the same value was written to a key twice".to_owned()))?;
        if facts.faults.weakest_refuted().is_some_and(|refuted| refuted <= self.level.isolation) {
            return Err(NotProved(
                "a read violates the isolation level regardless of the order of transactions"
                    .to_owned(),
            ));
        }
        let place = |transaction: u32| self.places[transaction as usize][0];
        let is_in_order = |first: u32, second: u32| place(first) < place(second);
        for key in (0..facts.keys.len() as u32).map(Key) {
            let is_read = facts.keys[key.0 as usize].by_reads;
            let versions = facts.known(key).iter().chain(facts.loose(key).first());
            let writers: Vec<u32> = versions.filter_map(|&version| facts.writer(version)).collect();
            if !is_read && !writers.is_sorted_by(|one, other| is_in_order(*one, *other)) {
                return Err(NotProved(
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
                facts.reads_of(reader).iter().filter_map(|read| facts.writer(read.version));
            if !writers.all(|writer| is_in_order(writer, reader)) {
                return Err(wrong(
                    reader,
                    "reads from a transaction that is later in the proof's order",
                ));
            }
        }
        let seen = visible(&facts, self.level, &mut u64::MAX.clone()).unwrap_or_default();
        let is_kept = |forced: &super::edges::Forced| is_in_order(forced.first, forced.second);
        if !seen.missed.is_empty() || !seen.forced.iter().all(is_kept) {
            return Err(NotProved(
                "a transaction misses a write that the isolation level requires it to see"
                    .to_owned(),
            ));
        }
        Ok(())
    }
}
