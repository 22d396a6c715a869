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

use super::{
    ACCOUNTS, INITIAL_BALANCE, TransactionWorkload, TransactionWorkloadKind, account_key,
    read_all_balances,
};
use super::{long_fork_key, read_long_fork_keys};
use crate::client::ClientOutcome;
use crate::options::Options;
use crate::pace::{ClientPacer, PacerPoll};
use crate::rng::SeekableRng;
use crate::rotation::{ClientGroup, KeyRotation};
use crate::sql::SqlGenerator;
use crate::transaction::{ClientMicroOp, ClientTransaction};

/// Maximum micro-operations in a transaction on lists or registers.
const MICRO_OPS_MAX: u64 = 4;

/// Number of random values reserved for each transaction. Transaction `n` draws from position
/// `n * SAMPLES_PER_TRANSACTION` of the random stream, so it does not depend on earlier
/// transactions.
const SAMPLES_PER_TRANSACTION: u64 = 16;

/// Percentage of register writes without a preceding read. A preceding read reveals which value the
/// write replaced.
const BLIND_WRITES_PERCENT: u64 = 10;

/// A list's lifetime is a register's divided by this number, because lists are read in full.
const LIST_LIFETIME_DIVISOR: u32 = 4;

/// Number of transactions that each client runs on one set of keys in the `long-fork` workload: one
/// write, and otherwise reads.
const FORK_GENERATION_LENGTH: u64 = 4;

/// Maximum transfer amount; large enough to empty an account occasionally.
const AMOUNT_MAX: u64 = 30;

/// Most amounts are multiples of this step, and one in [`TRANSFERS_PER_ODD_AMOUNT`] is arbitrary.
/// Many transfers of unknown outcome can make up for any lost ones, but few of them can change the
/// remainders of the balances.
const AMOUNT_STEP: u64 = 7;
const TRANSFERS_PER_ODD_AMOUNT: u64 = 20;

/// Number of locks per client group. With a single lock, nearly every acquisition fails.
const LOCKS_PER_GROUP: u64 = 2;

/// Percentage of lock acquisitions after which the client keeps the lock for a while instead of
/// releasing it at once. This lets faults hit a client that holds a lock.
const LONG_HOLDS_PERCENT: u64 = 2;

/// Maximum time for which a client keeps a lock, as a multiple of the interval between its
/// operations. At the default rate this is 1.5 s.
const LONG_HOLD_MAX: u64 = 150;

/// A client keeps a lock at least as long as it took to acquire, up to this time. The client of a
/// slow store is behind schedule, and would otherwise release too soon for two holds to overlap.
const SHORT_HOLD_MAX_NS: u64 = 100_000_000;

/// The next action that a transaction generator gives its client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransactionStep {
    /// Invoke this transaction.
    Invoke(ClientTransaction),
    /// Wait until this time, in ns since the workload started, then poll the generator again.
    WaitUntil(u64),
}

/// The transaction generator of one client.
#[derive(Debug, Clone)]
pub struct TransactionStream {
    kind: TransactionWorkloadKind,
    client: u32,
    clients: u64,
    reads_percent: u64,
    group: ClientGroup,
    rotation: KeyRotation,
    pace: ClientPacer,
    rng: SeekableRng,
    lock: ClientLockState,
    /// When the client last asked for a lock.
    lock_requested_ns: u64,
    /// The earliest time to release that lock, once the client holds it.
    earliest_release_ns: Option<u64>,
    sql: SqlGenerator,
}

/// A client's view of its lock in the lock workload.
#[derive(Debug, Clone, PartialEq, Eq)]
enum ClientLockState {
    /// The client holds no lock.
    Free,
    /// The client has requested this lock.
    Requested(Arc<str>),
    /// The client holds the named lock, and releases it when its operation counter reaches the
    /// given number.
    HeldUntil(Arc<str>, u64),
}

/// A cursor over the random values reserved for one transaction.
struct TransactionRng<'a> {
    source: &'a mut SeekableRng,
    next: u64,
}

impl TransactionRng<'_> {
    fn below(&mut self, bound: u64) -> u64 {
        self.next += 1;
        self.source.sample_at(self.next - 1, bound)
    }

    fn bool_with_percent(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }
}

impl TransactionStream {
    pub(super) fn new(workload: &TransactionWorkload, client: u32) -> TransactionStream {
        let TransactionWorkload { kind, options, long_lived, sql_shape } = workload;
        let ops_per_key = match kind {
            TransactionWorkloadKind::ListAppend => {
                (options.ops_per_key / LIST_LIFETIME_DIVISOR).max(1)
            }
            _ => options.ops_per_key,
        };
        let options = Options { ops_per_key, ..options.clone() };
        let rotation = KeyRotation::new(&options, *long_lived, client);
        TransactionStream {
            kind: *kind,
            client,
            clients: u64::from(options.clients),
            reads_percent: u64::from(options.reads_percent),
            group: ClientGroup::for_client(&options, client),
            pace: ClientPacer::new(&options, rotation.group_index(), client),
            rotation,
            rng: SeekableRng::new(options.seed, "transaction", client),
            lock: ClientLockState::Free,
            lock_requested_ns: 0,
            earliest_release_ns: None,
            sql: SqlGenerator::new((&options, sql_shape), client, long_lived.keys > 0),
        }
    }

    /// Records the outcome of the last request, so that only an acquired lock is released.
    pub fn record_outcome(&mut self, last: &ClientOutcome) {
        let ClientLockState::Requested(key) = &self.lock else { return };
        let key = Arc::clone(key);
        self.lock = ClientLockState::Free;
        if matches!(last, ClientOutcome::Ok(_)) {
            let now = self.pace.next_sequence_number();
            let mut rng = TransactionRng {
                source: &mut self.rng,
                next: now.saturating_mul(SAMPLES_PER_TRANSACTION),
            };
            let is_long = rng.bool_with_percent(LONG_HOLDS_PERCENT);
            let end = now + if is_long { rng.below(LONG_HOLD_MAX) } else { 0 };
            self.lock = ClientLockState::HeldUntil(key, end);
        }
    }

    /// Returns the next step of the lock workload. A client holds at most one lock at a time.
    fn next_acquire_or_release(&mut self, index: u64) -> TransactionStep {
        let held = match std::mem::replace(&mut self.lock, ClientLockState::Free) {
            ClientLockState::HeldUntil(key, end) if index < end => {
                self.lock = ClientLockState::HeldUntil(key, end);
                return TransactionStep::WaitUntil(self.pace.time_slot_start_ns(index + 1));
            }
            ClientLockState::HeldUntil(key, _) => Some(key),
            ClientLockState::Free | ClientLockState::Requested(_) => None,
        };
        TransactionStep::Invoke(match held {
            Some(key) => ClientTransaction::from_single_op(ClientMicroOp::Release { key }),
            None => {
                let acquire = self.transaction_at(index);
                self.lock = ClientLockState::Requested(Arc::clone(acquire.micro_ops()[0].key()));
                acquire
            }
        })
    }

    /// Returns the client's next step. `now_ns` is the time since the workload started.
    pub fn next(&mut self, now_ns: u64) -> TransactionStep {
        if let ClientLockState::HeldUntil(..) = self.lock {
            let hold_ns = now_ns.saturating_sub(self.lock_requested_ns).min(SHORT_HOLD_MAX_NS);
            let release_ns = *self.earliest_release_ns.get_or_insert(now_ns + hold_ns);
            if now_ns < release_ns {
                return TransactionStep::WaitUntil(release_ns);
            }
        } else {
            (self.lock_requested_ns, self.earliest_release_ns) = (now_ns, None);
        }
        match self.pace.poll(now_ns) {
            PacerPoll::Now(count) if self.kind == TransactionWorkloadKind::Lock => {
                self.next_acquire_or_release(count)
            }
            PacerPoll::Now(count) => TransactionStep::Invoke(self.transaction_at(count)),
            PacerPoll::At(due_ns) => TransactionStep::WaitUntil(due_ns),
        }
    }

    pub(super) fn transaction_at(&mut self, index: u64) -> ClientTransaction {
        let group = self.group.number;
        let TransactionStream { kind, reads_percent, rotation, rng: draws, .. } = self;
        let mut rng =
            TransactionRng { source: draws, next: index.saturating_mul(SAMPLES_PER_TRANSACTION) };
        // Values encode the client and the count. They are never 0, which buggy stores often
        // return.
        let first = (index * self.clients + u64::from(self.client)) * MICRO_OPS_MAX + 1;
        let unique = |step: usize| {
            i64::try_from(first + step as u64)
                .expect("a run has too few operations to overflow i64")
        };
        let key = |slot: u64| -> Arc<str> {
            let slot =
                usize::try_from(slot).expect("a slot index is below the number of active keys");
            rotation.format_key_name(slot, rotation.key_id_at(slot, index)).into()
        };
        let n_slots = rotation.slot_count() as u64;
        match kind {
            TransactionWorkloadKind::Sql => self.sql.transaction_at(index),
            TransactionWorkloadKind::ListAppend => {
                let length = 1 + rng.below(MICRO_OPS_MAX);
                let micro_op = |step| {
                    let key = key(rng.below(n_slots));
                    if rng.bool_with_percent(*reads_percent) {
                        ClientMicroOp::ReadList { key }
                    } else {
                        ClientMicroOp::Append { key, value: unique(step) }
                    }
                };
                ClientTransaction::new((0..length as usize).map(micro_op).collect::<Vec<_>>())
            }
            TransactionWorkloadKind::RwRegister => {
                let first = rng.below(n_slots);
                let second = (first + 1 + rng.below(n_slots.max(2) - 1)) % n_slots;
                let both = first != second && rng.bool_with_percent(50);
                let mut micro_ops = Vec::new();
                for slot in [Some(first), both.then_some(second)].into_iter().flatten() {
                    let (key, only_reads) = (key(slot), rng.bool_with_percent(*reads_percent));
                    if only_reads || !rng.bool_with_percent(BLIND_WRITES_PERCENT) {
                        micro_ops.push(ClientMicroOp::Read { key: Arc::clone(&key) });
                    }
                    if !only_reads {
                        micro_ops
                            .push(ClientMicroOp::Write { key, value: unique(micro_ops.len()) });
                    }
                }
                ClientTransaction::new(micro_ops)
            }
            TransactionWorkloadKind::WriteSkew => {
                let first = rng.below(n_slots);
                let second = (first + 1 + rng.below(n_slots - 1)) % n_slots;
                let keys = [key(first), key(second)];
                let mut micro_ops: Vec<ClientMicroOp> =
                    keys.iter().map(|key| ClientMicroOp::Read { key: Arc::clone(key) }).collect();
                if !rng.bool_with_percent(*reads_percent) {
                    let [key, _] = keys;
                    micro_ops.push(ClientMicroOp::Write { key, value: unique(0) });
                }
                ClientTransaction::new(micro_ops)
            }
            TransactionWorkloadKind::Bank => {
                if rng.bool_with_percent(*reads_percent) {
                    return read_all_balances();
                }
                let accounts = u64::from(ACCOUNTS);
                let from = rng.below(accounts);
                let to = (from + 1 + rng.below(accounts - 1)) % accounts;
                let [from, to] = [from, to].map(|number| account_key(number as u32));
                let step = if rng.below(TRANSFERS_PER_ODD_AMOUNT) == 0 { 1 } else { AMOUNT_STEP };
                ClientTransaction::transfer(
                    from,
                    to,
                    (step * (1 + rng.below(AMOUNT_MAX / step))) as i64,
                    INITIAL_BALANCE,
                )
            }
            TransactionWorkloadKind::Queue if rng.bool_with_percent(*reads_percent) => {
                ClientTransaction::from_single_op(ClientMicroOp::Dequeue {
                    key: format!("q{group}").into(),
                })
            }
            TransactionWorkloadKind::Queue => {
                let key = format!("q{group}").into();
                ClientTransaction::from_single_op(ClientMicroOp::Enqueue { key, value: unique(0) })
            }
            TransactionWorkloadKind::Lock => {
                let lock = u64::from(group) * LOCKS_PER_GROUP + rng.below(LOCKS_PER_GROUP);
                ClientTransaction::from_single_op(ClientMicroOp::Acquire {
                    key: format!("l{lock}").into(),
                })
            }
            TransactionWorkloadKind::LongFork => {
                let generation = index / FORK_GENERATION_LENGTH;
                // All counts of a generation sample the same number, which selects the count that
                // writes.
                let mut rng = TransactionRng {
                    source: rng.source,
                    next: generation * FORK_GENERATION_LENGTH * SAMPLES_PER_TRANSACTION,
                };
                if rng.below(FORK_GENERATION_LENGTH) != index % FORK_GENERATION_LENGTH {
                    return read_long_fork_keys(&self.group, generation);
                }
                let key = long_fork_key(self.client, generation);
                ClientTransaction::new([ClientMicroOp::Write { key, value: unique(0) }])
            }
        }
    }
}
