//! The workloads of transactions: what each client asks for, and how everything is read at the end.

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

/// The workloads of transactions, in the order of [`TransactionKind`].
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

/// Accounts of a bank. With more, two transfers rarely meet.
const ACCOUNTS: u32 = 8;

/// What each account holds at first.
const OPENING: i64 = 100;

/// Locks that are acquired at the end: more than there are nodes, so that each has a free one to give.
const FINAL_LOCKS: u32 = 100;

/// Keys that one final transaction reads.
const FINAL_KEYS_AT_ONCE: usize = 4;

/// Which transactions clients ask for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum TransactionKind {
    /// Reads of lists, and appends.
    ListAppend,
    /// Reads and writes of registers.
    RwRegister,
    /// Transfers, and reads of all balances.
    Bank,
    /// Single writes, and reads of groups.
    LongFork,
    /// Reads of two keys, and a write of one.
    WriteSkew,
    /// Elements that go into queues and come out.
    Queue,
    /// Locks that are held by one client at a time.
    Lock,
}

impl TransactionKind {
    /// All of them.
    pub const ALL: &[TransactionKind] = &[
        TransactionKind::ListAppend,
        TransactionKind::RwRegister,
        TransactionKind::Bank,
        TransactionKind::LongFork,
        TransactionKind::WriteSkew,
        TransactionKind::Queue,
        TransactionKind::Lock,
    ];

    /// The name on the command line and in the history's header.
    pub fn name(self) -> &'static str {
        TRANSACTION_WORKLOADS[self as usize].name
    }

    /// The kind with this name.
    pub fn named(name: &str) -> Option<TransactionKind> {
        TransactionKind::ALL.iter().copied().find(|kind| kind.name() == name)
    }

    /// Whether these are no transactions, but single operations on queues or locks.
    pub fn is_alone(self) -> bool {
        matches!(self, TransactionKind::Queue | TransactionKind::Lock)
    }

    /// What all accounts hold together, if there are any.
    pub fn total(self) -> Option<i64> {
        (self == TransactionKind::Bank).then_some(OPENING * i64::from(ACCOUNTS))
    }

    /// How many times as long as an ordinary key a lasting one lives. A list is read whole each
    /// time, so it must stay small.
    fn lasting_lives(self) -> u64 {
        if self == TransactionKind::ListAppend { 5 } else { 20 }
    }
}

/// A workload of transactions with its options.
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
    /// The workload.
    ///
    /// # Errors
    /// As [`Options::validate`]; or if an option does not fit transactions.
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

    /// The same workload with keys that stay for a whole storm, as
    /// [`Workload::with_lasting_keys`](crate::Workload::with_lasting_keys). Accounts always stay,
    /// and the groups of `long-fork` never do.
    ///
    /// # Errors
    /// If there are more than 100.
    pub fn with_lasting_keys(self, keys: u32) -> Result<Transactions, String> {
        if keys > LASTING_KEYS_MAX {
            return Err(format!(
                "the workload would keep {keys} keys in use for the whole run; the maximum is \
                 {LASTING_KEYS_MAX}"
            ));
        }
        Ok(Transactions { lasting: Lasting { keys, lives: self.kind.lasting_lives() }, ..self })
    }

    /// Which transactions these are.
    pub fn kind(&self) -> TransactionKind {
        self.kind
    }

    /// The stream of transactions of one client, which is a number below `clients`.
    pub fn stream(&self, client: u32) -> TransactionStream {
        TransactionStream::new(self, client)
    }

    /// The transaction that `client` asks for at `count`, whatever it did before.
    pub fn transaction(&self, client: u32, count: u64) -> Transaction {
        self.stream(client).transaction(count)
    }

    /// The transactions that read everything once more, given the keys that may have been written.
    /// A few keys at a time, so that each is read soon even where a node answers slowly.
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

/// The key that `client` writes in this generation of its group.
fn fork_key(client: u32, generation: u64) -> Arc<str> {
    format!("f{generation}-{client}").into()
}

/// The client and the generation of such a key.
fn fork_of(key: &str) -> Option<(u32, u64)> {
    let (generation, client) = key.strip_prefix('f')?.split_once('-')?;
    Some((client.parse().ok()?, generation.parse().ok()?))
}

/// Reads what all clients of a group write in this generation.
fn read_fork(group: &Group, generation: u64) -> Transaction {
    let read = |client| Micro::Read { key: fork_key(client, generation) };
    Transaction::new(group.members.clone().map(read).collect::<Vec<_>>())
}
