//! Generates one client's transactions.
//!
//! A transaction is a function of (seed, client, count). Its writes do not depend on its reads, so
//! a store can execute it in one request.
//!
//! As with single operations, a few clients share a few keys at a time, because transactions that
//! never conflict reveal nothing about isolation. Written values are unique, so each read
//! identifies the write that it observed, as the dependency graph requires (Adya, "Weak
//! Consistency", 1999).

use std::sync::Arc;

use super::{ACCOUNTS, OPENING, TransactionKind, Transactions, account, balances};
use super::{fork_key, read_fork};
use crate::chance::Draws;
use crate::client::Outcome;
use crate::options::Options;
use crate::pace::{Due, Pace};
use crate::rotation::{Group, Rotation};
use crate::transaction::{Micro, Transaction};

/// Maximum micro-operations in a transaction on lists or registers.
const MICROS_MAX: u64 = 4;

/// Number of random values reserved for each transaction.
const DRAWS_PER_TRANSACTION: u64 = 16;

/// Percentage of register writes without a preceding read. A preceding read reveals which value the
/// write replaced.
const BLIND_WRITES_PERCENT: u64 = 10;

/// A list's lifetime is a register's divided by this number, because lists are read in full.
const LIST_LIFE_DIVISOR: u32 = 4;

/// Transactions per client in one `long-fork` generation. One is a write and the others are reads.
const FORK_LIFE: u64 = 4;

/// Maximum transfer amount; large enough to empty an account occasionally.
const AMOUNT_MAX: u64 = 30;

/// Number of locks per client group. With a single lock, nearly every acquisition fails.
const LOCKS: u64 = 2;

/// Percentage of locks that are held for a long time, so that faults hit a lock holder.
const LONG_HOLDS_PERCENT: u64 = 2;

/// Maximum duration of a long hold, in counts: 1.5 s at the default rate.
const LONG_HOLD_MAX: u64 = 150;

/// The next action that a transaction generator gives its client.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum TransactionStep {
    /// Invoke this transaction.
    Invoke(Transaction),
    /// Wait until this time, in ns since the workload started, then poll the generator again.
    WaitUntil(u64),
}

/// The transaction generator of one client.
#[derive(Debug, Clone)]
pub struct TransactionStream {
    kind: TransactionKind,
    client: u32,
    clients: u64,
    reads_percent: u64,
    group: Group,
    rotation: Rotation,
    pace: Pace,
    draws: Draws,
    lock: Hold,
}

/// A client's view of its lock in the lock workload.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Hold {
    /// The client holds no lock.
    Free,
    /// The client has requested this lock.
    Asked(Arc<str>),
    /// The client holds this lock until this count.
    Until(Arc<str>, u64),
}

/// A cursor over the random values reserved for one transaction.
struct Chance<'a> {
    draws: &'a mut Draws,
    next: u64,
}

impl Chance<'_> {
    fn below(&mut self, bound: u64) -> u64 {
        self.next += 1;
        self.draws.below(self.next - 1, bound)
    }

    fn percent(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }
}

impl TransactionStream {
    pub(super) fn new(workload: &Transactions, client: u32) -> TransactionStream {
        let Transactions { kind, options, lasting } = workload;
        let ops_per_key = match kind {
            TransactionKind::ListAppend => (options.ops_per_key / LIST_LIFE_DIVISOR).max(1),
            _ => options.ops_per_key,
        };
        let options = Options { ops_per_key, ..options.clone() };
        let rotation = Rotation::new(&options, *lasting, client);
        TransactionStream {
            kind: *kind,
            client,
            clients: u64::from(options.clients),
            reads_percent: u64::from(options.reads_percent),
            group: Group::of(&options, client),
            pace: Pace::new(&options, rotation.number(), client),
            rotation,
            draws: Draws::new(options.seed, "transaction", client),
            lock: Hold::Free,
        }
    }

    /// Records the outcome of the last request, so that only an acquired lock is released.
    pub fn learn(&mut self, last: &Outcome) {
        let Hold::Asked(key) = &self.lock else { return };
        let key = Arc::clone(key);
        self.lock = Hold::Free;
        if matches!(last, Outcome::Ok(_)) {
            let now = self.pace.next_count();
            let mut chance =
                Chance { draws: &mut self.draws, next: now.saturating_mul(DRAWS_PER_TRANSACTION) };
            let is_long = chance.percent(LONG_HOLDS_PERCENT);
            let end = now + if is_long { chance.below(LONG_HOLD_MAX) } else { 0 };
            self.lock = Hold::Until(key, end);
        }
    }

    /// Returns the next step of the lock workload. A client holds at most one lock at a time.
    fn with_lock(&mut self, count: u64) -> TransactionStep {
        let held = match std::mem::replace(&mut self.lock, Hold::Free) {
            Hold::Until(key, end) if count < end => {
                self.lock = Hold::Until(key, end);
                return TransactionStep::WaitUntil(self.pace.begin_of(count + 1));
            }
            Hold::Until(key, _) => Some(key),
            Hold::Free | Hold::Asked(_) => None,
        };
        TransactionStep::Invoke(match held {
            Some(key) => Transaction::alone(Micro::Release { key }),
            None => {
                let acquire = self.transaction(count);
                self.lock = Hold::Asked(Arc::clone(acquire.micros()[0].key()));
                acquire
            }
        })
    }

    /// Returns the client's next step. `now_ns` is the time since the workload started.
    pub fn next(&mut self, now_ns: u64) -> TransactionStep {
        match self.pace.next(now_ns) {
            Due::Now(count) if self.kind == TransactionKind::Lock => self.with_lock(count),
            Due::Now(count) => TransactionStep::Invoke(self.transaction(count)),
            Due::At(due_ns) => TransactionStep::WaitUntil(due_ns),
        }
    }

    pub(super) fn transaction(&mut self, count: u64) -> Transaction {
        let group = self.group.number;
        let TransactionStream { kind, reads_percent, rotation, draws, .. } = self;
        let mut chance = Chance { draws, next: count.saturating_mul(DRAWS_PER_TRANSACTION) };
        // Values encode the client and the count. They are never 0, which buggy stores often
        // return.
        let first = (count * self.clients + u64::from(self.client)) * MICROS_MAX + 1;
        let unique = |step: usize| {
            i64::try_from(first + step as u64).expect("a count is a moment of the run in slots")
        };
        let key = |place: u64| -> Arc<str> {
            let place =
                usize::try_from(place).expect("a place is below the number of keys at once");
            rotation.key_name(place, rotation.key_number(place, count)).into()
        };
        let places = rotation.places() as u64;
        match kind {
            TransactionKind::ListAppend => {
                let length = 1 + chance.below(MICROS_MAX);
                let micro = |step| {
                    let key = key(chance.below(places));
                    if chance.percent(*reads_percent) {
                        Micro::ReadList { key }
                    } else {
                        Micro::Append { key, value: unique(step) }
                    }
                };
                Transaction::new((0..length as usize).map(micro).collect::<Vec<_>>())
            }
            TransactionKind::RwRegister => {
                let first = chance.below(places);
                let second = (first + 1 + chance.below(places.max(2) - 1)) % places;
                let both = first != second && chance.percent(50);
                let mut micros = Vec::new();
                for place in [Some(first), both.then_some(second)].into_iter().flatten() {
                    let (key, only_reads) = (key(place), chance.percent(*reads_percent));
                    if only_reads || !chance.percent(BLIND_WRITES_PERCENT) {
                        micros.push(Micro::Read { key: Arc::clone(&key) });
                    }
                    if !only_reads {
                        micros.push(Micro::Write { key, value: unique(micros.len()) });
                    }
                }
                Transaction::new(micros)
            }
            TransactionKind::WriteSkew => {
                let first = chance.below(places);
                let second = (first + 1 + chance.below(places - 1)) % places;
                let keys = [key(first), key(second)];
                let mut micros: Vec<Micro> =
                    keys.iter().map(|key| Micro::Read { key: Arc::clone(key) }).collect();
                if !chance.percent(*reads_percent) {
                    let [key, _] = keys;
                    micros.push(Micro::Write { key, value: unique(0) });
                }
                Transaction::new(micros)
            }
            TransactionKind::Bank => {
                if chance.percent(*reads_percent) {
                    return balances();
                }
                let accounts = u64::from(ACCOUNTS);
                let from = chance.below(accounts);
                let to = (from + 1 + chance.below(accounts - 1)) % accounts;
                let [from, to] = [from, to].map(|number| account(number as u32));
                Transaction::transfer(from, to, 1 + chance.below(AMOUNT_MAX) as i64, OPENING)
            }
            TransactionKind::Queue if chance.percent(*reads_percent) => {
                Transaction::alone(Micro::Dequeue { key: format!("q{group}").into() })
            }
            TransactionKind::Queue => {
                let key = format!("q{group}").into();
                Transaction::alone(Micro::Enqueue { key, value: unique(0) })
            }
            TransactionKind::Lock => {
                let lock = u64::from(group) * LOCKS + chance.below(LOCKS);
                Transaction::alone(Micro::Acquire { key: format!("l{lock}").into() })
            }
            TransactionKind::LongFork => {
                let generation = count / FORK_LIFE;
                // All counts of a generation sample the same number, which selects the count that
                // writes.
                let mut chance = Chance {
                    draws: chance.draws,
                    next: generation * FORK_LIFE * DRAWS_PER_TRANSACTION,
                };
                if chance.below(FORK_LIFE) != count % FORK_LIFE {
                    return read_fork(&self.group, generation);
                }
                let key = fork_key(self.client, generation);
                Transaction::new([Micro::Write { key, value: unique(0) }])
            }
        }
    }
}
