//! Defines the transactional workloads and their final reads.

mod stream;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub(crate) use self::stream::{TransactionStep, TransactionStream};
use crate::options::Options;
use crate::rotation::{ClientGroup, LongLivedKeyOptions};
use crate::sql::{self, SqlShape};
use crate::transaction::{ClientMicroOp, ClientTransaction};
use crate::workload::{LONG_LIVED_KEYS_MAX, WorkloadInfo};

/// Descriptions of the transactional workloads, in the order of [`TransactionWorkloadKind`].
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
    WorkloadInfo {
        name: "sql",
        about: "SQL transactions that select, count, update and delete rows by range, with inserts, \
             upserts and savepoints; the table and its indexes depend on the seed",
        model: "transaction isolation with predicates, by searching for an order",
    },
];

/// Number of bank accounts. With more, transfers rarely conflict.
const ACCOUNTS: u32 = 8;

const INITIAL_BALANCE: i64 = 100;

/// Number of new locks that clients may try to acquire in the final phase of a run. It exceeds the
/// number of nodes, so that each node can be tested with a lock of its own.
const FINAL_LOCKS: u32 = 100;

/// Number of keys that one final transaction reads.
const KEYS_PER_FINAL_READ: usize = 4;

/// The type of a transactional workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TransactionWorkloadKind {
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
    /// SQL statements that read and write rows by predicate.
    Sql,
}

impl TransactionWorkloadKind {
    /// All kinds, in declaration order.
    pub const ALL: &[TransactionWorkloadKind] = &[
        TransactionWorkloadKind::ListAppend,
        TransactionWorkloadKind::RwRegister,
        TransactionWorkloadKind::Bank,
        TransactionWorkloadKind::LongFork,
        TransactionWorkloadKind::WriteSkew,
        TransactionWorkloadKind::Queue,
        TransactionWorkloadKind::Lock,
        TransactionWorkloadKind::Sql,
    ];

    /// Returns the name used on the command line and in the history's header.
    pub fn name(self) -> &'static str {
        TRANSACTION_WORKLOADS[self as usize].name
    }

    /// Returns the kind with this name, if there is one.
    pub fn from_name(name: &str) -> Option<TransactionWorkloadKind> {
        TransactionWorkloadKind::ALL.iter().copied().find(|kind| kind.name() == name)
    }

    /// Returns whether the workload issues single queue or lock operations instead of transactions.
    pub fn is_single_op(self) -> bool {
        matches!(self, TransactionWorkloadKind::Queue | TransactionWorkloadKind::Lock)
    }

    /// Returns the constant sum of all balances, or `None` unless this is the bank workload.
    pub fn total_balance(self) -> Option<i64> {
        (self == TransactionWorkloadKind::Bank).then_some(INITIAL_BALANCE * i64::from(ACCOUNTS))
    }

    /// Returns how many times longer a long-lived key stays in use than an ordinary key. The
    /// multiplier is lower for lists, because each read returns the whole list.
    fn key_lifetime_multiplier(self) -> u64 {
        if self == TransactionWorkloadKind::ListAppend { 5 } else { 20 }
    }
}

/// A transactional workload with its options.
///
/// ```
/// use squall_workloads::{Options, TransactionWorkload, TransactionWorkloadKind};
///
/// let kind = TransactionWorkloadKind::ListAppend;
/// let workload = TransactionWorkload::new(kind, Options::default())?;
/// // The hundredth transaction of client 3 is the same in every run with this seed.
/// assert_eq!(workload.transaction(3, 100), workload.transaction(3, 100));
/// # Ok::<(), String>(())
/// ```
#[derive(Debug, Clone)]
pub struct TransactionWorkload {
    kind: TransactionWorkloadKind,
    options: Options,
    long_lived: LongLivedKeyOptions,
    sql_shape: Arc<SqlShape>,
}

impl TransactionWorkload {
    /// Creates the workload after validating its options.
    ///
    /// # Errors
    /// Fails like [`Options::validate`], or if an option does not apply to transactions.
    pub fn new(
        kind: TransactionWorkloadKind,
        options: Options,
    ) -> Result<TransactionWorkload, String> {
        match kind {
            TransactionWorkloadKind::Queue | TransactionWorkloadKind::Lock => options.validate()?,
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
                kind == TransactionWorkloadKind::WriteSkew && keys_at_once < 2,
                format!(
                    "`keys_at_once` is {keys_at_once}, but the `{name}` workload needs at least 2"
                ),
            ),
        ];
        match rules.into_iter().find(|(broken, _)| *broken) {
            Some((_, message)) => Err(message),
            None => Ok(TransactionWorkload {
                kind,
                options,
                long_lived: LongLivedKeyOptions::default(),
                sql_shape: Arc::default(),
            }),
        }
    }

    /// Gives each group of clients `keys` extra keys that stay in use for a whole fault phase.
    /// Ordinary keys are soon replaced by new ones.
    ///
    /// This has no effect on `bank`, which never replaces its accounts, or on `long-fork`, which
    /// needs new keys for every round.
    ///
    /// # Errors
    /// Fails if `keys` exceeds 100.
    pub fn with_long_lived_keys(self, keys: u32) -> Result<TransactionWorkload, String> {
        if keys > LONG_LIVED_KEYS_MAX {
            return Err(format!(
                "the workload would keep {keys} keys in use for the whole run; the maximum is \
                 {LONG_LIVED_KEYS_MAX}"
            ));
        }
        Ok(TransactionWorkload {
            long_lived: LongLivedKeyOptions {
                keys,
                lifetime_factor: self.kind.key_lifetime_multiplier(),
            },
            ..self
        })
    }

    /// Sets the table and the statements of the `sql` workload.
    ///
    /// # Errors
    /// Fails like [`SqlShape::validate`].
    pub fn with_sql_shape(self, shape: SqlShape) -> Result<TransactionWorkload, String> {
        shape.validate()?;
        Ok(TransactionWorkload { sql_shape: Arc::new(shape), ..self })
    }

    /// Returns the type of this workload.
    pub fn kind(&self) -> TransactionWorkloadKind {
        self.kind
    }

    /// Returns the transaction generator for `client`, which must be less than `clients`.
    pub fn stream(&self, client: u32) -> TransactionStream {
        TransactionStream::new(self, client)
    }

    /// Returns the transaction at position `index` in the sequence that `client` runs. It is
    /// deterministic and does not depend on the client's earlier transactions.
    pub fn transaction(&self, client: u32, index: u64) -> ClientTransaction {
        self.stream(client).transaction_at(index)
    }

    /// Returns the final reads, given the keys that may have been written. Each transaction reads
    /// only a few keys, so that it completes quickly even on a slow node.
    pub fn final_reads(&self, written: &BTreeSet<Arc<str>>) -> Vec<ClientTransaction> {
        match self.kind {
            TransactionWorkloadKind::Bank => vec![read_all_balances()],
            TransactionWorkloadKind::LongFork => {
                let first = |(client, generation)| {
                    (ClientGroup::for_client(&self.options, client).members.start, generation)
                };
                let forks: BTreeSet<(u32, u64)> =
                    written.iter().filter_map(|key| parse_long_fork_key(key)).map(first).collect();
                let read = |(client, generation)| {
                    read_long_fork_keys(&ClientGroup::for_client(&self.options, client), generation)
                };
                forks.into_iter().map(read).collect()
            }
            TransactionWorkloadKind::Queue => {
                let drain = |key: &Arc<str>| ClientMicroOp::Drain { key: Arc::clone(key) };
                written.iter().map(|key| ClientTransaction::from_single_op(drain(key))).collect()
            }
            TransactionWorkloadKind::Lock => {
                let acquire =
                    |number| ClientMicroOp::Acquire { key: format!("last{number}").into() };
                (0..FINAL_LOCKS)
                    .map(|number| ClientTransaction::from_single_op(acquire(number)))
                    .collect()
            }
            TransactionWorkloadKind::Sql => {
                written.iter().map(|key| sql::final_read(&self.sql_shape, key)).collect()
            }
            kind => {
                let keys: Vec<&Arc<str>> = written.iter().collect();
                let read = |keys: &[&Arc<str>]| {
                    ClientTransaction::new(
                        keys.iter().map(|key| kind.read_op(key)).collect::<Vec<_>>(),
                    )
                };
                keys.chunks(KEYS_PER_FINAL_READ).map(read).collect()
            }
        }
    }
}

impl TransactionWorkloadKind {
    fn read_op(self, key: &Arc<str>) -> ClientMicroOp {
        let key = Arc::clone(key);
        match self {
            TransactionWorkloadKind::ListAppend => ClientMicroOp::ReadList { key },
            _ => ClientMicroOp::Read { key },
        }
    }
}

fn account_key(number: u32) -> Arc<str> {
    format!("a{number}").into()
}

fn read_all_balances() -> ClientTransaction {
    ClientTransaction::read_balances((0..ACCOUNTS).map(account_key), INITIAL_BALANCE)
}

/// Returns the `long-fork` key that `client` writes in `generation`.
fn long_fork_key(client: u32, generation: u64) -> Arc<str> {
    format!("f{generation}-{client}").into()
}

/// Parses a `long-fork` key into its client and generation.
fn parse_long_fork_key(key: &str) -> Option<(u32, u64)> {
    let (generation, client) = key.strip_prefix('f')?.split_once('-')?;
    Some((client.parse().ok()?, generation.parse().ok()?))
}

/// Returns a `long-fork` transaction that reads all keys of one round. Each client in `group`
/// writes one key in round `generation`.
fn read_long_fork_keys(group: &ClientGroup, generation: u64) -> ClientTransaction {
    let read = |client| ClientMicroOp::Read { key: long_fork_key(client, generation) };
    ClientTransaction::new(group.members.clone().map(read).collect::<Vec<_>>())
}
