//! Defines the transactional workloads and their final reads.

mod stream;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use self::stream::{TransactionStep, TransactionStream};
use crate::options::Options;
use crate::rotation::{Group, Lasting};
use crate::transaction::{Micro, Transaction};
use crate::workload::{LASTING_KEYS_MAX, WorkloadInfo};

/// Descriptions of the transactional workloads, in the order of [`TransactionKind`].
pub const TRANSACTION_WORKLOADS: &[WorkloadInfo] = &[
    WorkloadInfo {
        name: "list-append",
        about: "transactions that read lists and append unique elements, so that each list reveals \
             the order of its writes",
        model: "transaction isolation, using the dependency graph (Adya 1999; Kingsbury and Alvaro \
             2020)",
    },
    WorkloadInfo {
        name: "rw-register",
        about: "transactions that read and write registers; every written value is unique, and most \
             writes follow a read of the same key",
        model: "transaction isolation, using the dependency graph",
    },
    WorkloadInfo {
        name: "bank",
        about: "transfers between accounts, and reads of all balances; the total must stay constant",
        model: "bank: every read shows the same total, and no balance is negative",
    },
    WorkloadInfo {
        name: "long-fork",
        about: "writes each key once and reads groups of keys; all reads must agree on the order of \
             the writes",
        model: "long-fork: all reads of a group of keys are consistent with one order of the writes",
    },
    WorkloadInfo {
        name: "write-skew",
        about: "transactions that read two keys and write one of them; of two concurrent \
             transactions, at least one must see the other's write",
        model: "transaction isolation, using the dependency graph",
    },
    WorkloadInfo {
        name: "queue",
        about: "enqueues and dequeues unique elements, then drains the queues at the end of the run",
        model: "unordered-queue, or the model that the cluster file specifies",
    },
    WorkloadInfo {
        name: "lock",
        about: "clients acquire locks, hold them for a while and release them",
        model: "lock: no two clients hold the same lock at the same time",
    },
];

/// Number of bank accounts. With more, transfers rarely conflict.
const ACCOUNTS: u32 = 8;

const OPENING: i64 = 100;

/// Number of locks acquired at the end of a run: more than there are nodes, so each node has a free
/// one.
const FINAL_LOCKS: u32 = 100;

/// Number of keys that one final transaction reads.
const FINAL_KEYS_AT_ONCE: usize = 4;

/// The type of a transactional workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum TransactionKind {
    /// Reads of lists and appends to them.
    ListAppend,
    /// Reads and writes of registers.
    RwRegister,
    /// Transfers, and reads of all balances.
    Bank,
    /// Single-key writes and reads of groups of keys.
    LongFork,
    /// Transactions that read two keys and write one of them.
    WriteSkew,
    /// Enqueues and dequeues of unique elements.
    Queue,
    /// Acquisitions and releases of exclusive locks.
    Lock,
}

impl TransactionKind {
    /// All kinds, in declaration order.
    pub const ALL: &[TransactionKind] = &[
        TransactionKind::ListAppend,
        TransactionKind::RwRegister,
        TransactionKind::Bank,
        TransactionKind::LongFork,
        TransactionKind::WriteSkew,
        TransactionKind::Queue,
        TransactionKind::Lock,
    ];

    /// Returns the name used on the command line and in the history's header.
    pub fn name(self) -> &'static str {
        TRANSACTION_WORKLOADS[self as usize].name
    }

    /// Returns the kind with this name, if there is one.
    pub fn named(name: &str) -> Option<TransactionKind> {
        TransactionKind::ALL.iter().copied().find(|kind| kind.name() == name)
    }

    /// Returns whether the workload issues single queue or lock operations instead of transactions.
    pub fn is_alone(self) -> bool {
        matches!(self, TransactionKind::Queue | TransactionKind::Lock)
    }

    /// Returns the constant sum of all balances, or `None` unless this is the bank workload.
    pub fn total(self) -> Option<i64> {
        (self == TransactionKind::Bank).then_some(OPENING * i64::from(ACCOUNTS))
    }

    /// Returns a long-lived key's lifetime as a multiple of an ordinary key's. Lists are read in
    /// full, so they must stay short.
    fn lasting_lives(self) -> u64 {
        if self == TransactionKind::ListAppend { 5 } else { 20 }
    }
}

/// A transactional workload with its options.
///
/// ```
/// use squall_workloads::{Options, TransactionKind, Transactions};
///
/// let workload = Transactions::new(TransactionKind::ListAppend, Options::default())?;
/// // The hundredth transaction of client 3 is the same in every run with this seed.
/// assert_eq!(workload.transaction(3, 100), workload.transaction(3, 100));
/// # Ok::<(), String>(())
/// ```
#[derive(Debug, Clone)]
pub struct Transactions {
    kind: TransactionKind,
    options: Options,
    lasting: Lasting,
}

impl Transactions {
    /// Creates the workload after validating its options.
    ///
    /// # Errors
    /// Fails like [`Options::validate`], or if an option does not apply to transactions.
    pub fn new(kind: TransactionKind, options: Options) -> Result<Transactions, String> {
        match kind {
            TransactionKind::Queue | TransactionKind::Lock => options.validate()?,
            _ => options.validate_for_transactions()?,
        }
        let name = kind.name();
        let Options { cas_percent, deletes_percent, keys_at_once, .. } = options;
        let rules = [
            (
                cas_percent > 0,
                format!(
                    "`cas_percent` is {cas_percent}, but only the `register` workload has \
                     compare-and-set operations"
                ),
            ),
            (
                deletes_percent > 0,
                format!(
                    "`deletes_percent` is {deletes_percent}, but only the `register` workload has \
                     deletes"
                ),
            ),
            (
                !options.retry.is_none(),
                format!(
                    "`retry` must be `none` for the `{name}` workload, because transactions are \
                     never retried"
                ),
            ),
            (
                kind == TransactionKind::WriteSkew && keys_at_once < 2,
                format!(
                    "`keys_at_once` is {keys_at_once}, but the `{name}` workload needs at least 2"
                ),
            ),
        ];
        match rules.into_iter().find(|(broken, _)| *broken) {
            Some((_, message)) => Err(message),
            None => Ok(Transactions { kind, options, lasting: Lasting::default() }),
        }
    }

    /// Adds keys that stay for a whole fault phase, like
    /// [`Workload::with_lasting_keys`](crate::Workload::with_lasting_keys). Bank accounts are never
    /// rotated, and `long-fork` keys always are.
    ///
    /// # Errors
    /// Fails if `keys` exceeds 100.
    pub fn with_lasting_keys(self, keys: u32) -> Result<Transactions, String> {
        if keys > LASTING_KEYS_MAX {
            return Err(format!(
                "the workload would keep {keys} keys in use for the whole run; the maximum is \
                 {LASTING_KEYS_MAX}"
            ));
        }
        Ok(Transactions { lasting: Lasting { keys, lives: self.kind.lasting_lives() }, ..self })
    }

    /// Returns the type of this workload.
    pub fn kind(&self) -> TransactionKind {
        self.kind
    }

    /// Returns the transaction generator for `client`, which must be less than `clients`.
    pub fn stream(&self, client: u32) -> TransactionStream {
        TransactionStream::new(self, client)
    }

    /// Returns the transaction of `client` at `count`, which does not depend on earlier ones.
    pub fn transaction(&self, client: u32, count: u64) -> Transaction {
        self.stream(client).transaction(count)
    }

    /// Returns the final reads, given the keys that may have been written. Each transaction reads
    /// only a few keys, so that it completes quickly even on a slow node.
    pub fn final_reads(&self, written: &BTreeSet<Arc<str>>) -> Vec<Transaction> {
        match self.kind {
            TransactionKind::Bank => vec![balances()],
            TransactionKind::LongFork => {
                let first = |(client, generation)| {
                    (Group::of(&self.options, client).members.start, generation)
                };
                let forks: BTreeSet<(u32, u64)> =
                    written.iter().filter_map(|key| fork_of(key)).map(first).collect();
                let read =
                    |(client, generation)| read_fork(&Group::of(&self.options, client), generation);
                forks.into_iter().map(read).collect()
            }
            TransactionKind::Queue => {
                let drain = |key: &Arc<str>| Micro::Drain { key: Arc::clone(key) };
                written.iter().map(|key| Transaction::alone(drain(key))).collect()
            }
            TransactionKind::Lock => {
                let acquire = |number| Micro::Acquire { key: format!("last{number}").into() };
                (0..FINAL_LOCKS).map(|number| Transaction::alone(acquire(number))).collect()
            }
            kind => {
                let keys: Vec<&Arc<str>> = written.iter().collect();
                let read = |keys: &[&Arc<str>]| {
                    Transaction::new(keys.iter().map(|key| kind.read(key)).collect::<Vec<_>>())
                };
                keys.chunks(FINAL_KEYS_AT_ONCE).map(read).collect()
            }
        }
    }
}

impl TransactionKind {
    fn read(self, key: &Arc<str>) -> Micro {
        let key = Arc::clone(key);
        match self {
            TransactionKind::ListAppend => Micro::ReadList { key },
            _ => Micro::Read { key },
        }
    }
}

fn account(number: u32) -> Arc<str> {
    format!("a{number}").into()
}

fn balances() -> Transaction {
    Transaction::balances((0..ACCOUNTS).map(account), OPENING)
}

/// Returns the `long-fork` key that `client` writes in `generation`.
fn fork_key(client: u32, generation: u64) -> Arc<str> {
    format!("f{generation}-{client}").into()
}

/// Parses a `long-fork` key into its client and generation.
fn fork_of(key: &str) -> Option<(u32, u64)> {
    let (generation, client) = key.strip_prefix('f')?.split_once('-')?;
    Some((client.parse().ok()?, generation.parse().ok()?))
}

/// Returns a transaction that reads the `long-fork` keys of a whole group in `generation`.
fn read_fork(group: &Group, generation: u64) -> Transaction {
    let read = |client| Micro::Read { key: fork_key(client, generation) };
    Transaction::new(group.members.clone().map(read).collect::<Vec<_>>())
}
