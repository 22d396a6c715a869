//! Defines a transaction, its outcomes, and the trait through which a client performs it.
//!
//! A transaction is a list of micro-operations that execute atomically. The store's isolation level
//! constrains their results and the apparent order of transactions, and the checker verifies both.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::client::{BoxFuture, ErrorNote, Outcome, Seen, Stamp};

/// The error kind of a transaction that conflicted with another. The store did respond, so trying
/// another node would not help.
pub const CONFLICT: &str = "conflict";

/// The error kind of a transaction that would have made a balance negative.
pub const OVERDRAWN: &str = "overdrawn";

/// One micro-operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Micro {
    /// Reads a register.
    Read {
        /// The register's key.
        key: Arc<str>,
    },
    /// Reads all elements of a list.
    ReadList {
        /// The list's key.
        key: Arc<str>,
    },
    /// Sets the value of a register.
    Write {
        /// The register's key.
        key: Arc<str>,
        /// The value to write.
        value: i64,
    },
    /// Appends an element to a list.
    Append {
        /// The list's key.
        key: Arc<str>,
        /// The element to append.
        value: i64,
    },
    /// Adds to a balance. The transaction aborts if the balance would become negative.
    Add {
        /// The account's key.
        key: Arc<str>,
        /// The amount to add; may be negative.
        amount: i64,
        /// The initial balance of an account that was never written.
        opening: i64,
    },
    /// Adds an element to a queue.
    Enqueue {
        /// The queue's key.
        key: Arc<str>,
        /// The element to enqueue.
        value: i64,
    },
    /// Removes one element from a queue.
    Dequeue {
        /// The queue's key.
        key: Arc<str>,
    },
    /// Removes all elements from a queue.
    Drain {
        /// The queue's key.
        key: Arc<str>,
    },
    /// Acquires a lock if it is free.
    Acquire {
        /// The lock's key.
        key: Arc<str>,
    },
    /// Releases a lock.
    Release {
        /// The lock's key.
        key: Arc<str>,
    },
}

impl Micro {
    /// Returns the key that the micro-operation reads or writes.
    pub fn key(&self) -> &Arc<str> {
        match self {
            Micro::Read { key }
            | Micro::ReadList { key }
            | Micro::Write { key, .. }
            | Micro::Append { key, .. }
            | Micro::Add { key, .. }
            | Micro::Enqueue { key, .. }
            | Micro::Dequeue { key }
            | Micro::Drain { key }
            | Micro::Acquire { key }
            | Micro::Release { key } => key,
        }
    }

    fn key_mut(&mut self) -> &mut Arc<str> {
        match self {
            Micro::Read { key }
            | Micro::ReadList { key }
            | Micro::Write { key, .. }
            | Micro::Append { key, .. }
            | Micro::Add { key, .. }
            | Micro::Enqueue { key, .. }
            | Micro::Dequeue { key }
            | Micro::Drain { key }
            | Micro::Acquire { key }
            | Micro::Release { key } => key,
        }
    }

    /// Returns whether this is a read of a register or a list.
    pub fn reads(&self) -> bool {
        matches!(self, Micro::Read { .. } | Micro::ReadList { .. })
    }
}

impl fmt::Display for Micro {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Micro::Read { key } | Micro::ReadList { key } => write!(f, "r {key}"),
            Micro::Write { key, value } => write!(f, "w {key} {value}"),
            Micro::Append { key, value } => write!(f, "append {key} {value}"),
            Micro::Add { key, amount, .. } => write!(f, "add {key} {amount}"),
            Micro::Enqueue { key, value } => write!(f, "enqueue {key} {value}"),
            Micro::Dequeue { key } => write!(f, "dequeue {key}"),
            Micro::Drain { key } => write!(f, "drain {key}"),
            Micro::Acquire { key } => write!(f, "acquire {key}"),
            Micro::Release { key } => write!(f, "release {key}"),
        }
    }
}

/// The role of a transaction in its workload, which decides how the history records it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Purpose {
    /// A generic transaction, recorded as its list of micro-operations.
    Steps,
    /// A transfer between two bank accounts.
    Transfer {
        /// The debited account.
        from: Arc<str>,
        /// The credited account.
        to: Arc<str>,
        /// The amount transferred.
        amount: i64,
    },
    /// A read of all account balances.
    Balances {
        /// The initial balance of an account that was never written.
        opening: i64,
    },
    /// A single queue or lock operation, recorded under its own name.
    Alone,
}

/// Micro-operations that execute atomically. Cloning is cheap, because they are shared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction {
    micros: Arc<[Micro]>,
    purpose: Purpose,
}

impl Transaction {
    /// Creates a generic transaction that runs `micro_ops` in order.
    pub fn new(micros: impl Into<Arc<[Micro]>>) -> Transaction {
        Transaction { micros: micros.into(), purpose: Purpose::Steps }
    }

    /// Creates a transfer of `amount`, which aborts if `from` has too little. An account that was
    /// never written has the balance `opening`.
    pub fn transfer(from: Arc<str>, to: Arc<str>, amount: i64, opening: i64) -> Transaction {
        let add = |key: &Arc<str>, amount| Micro::Add { key: Arc::clone(key), amount, opening };
        let micros = [add(&from, -amount), add(&to, amount)].into();
        Transaction { micros, purpose: Purpose::Transfer { from, to, amount } }
    }

    /// Creates a read of the balances of all `accounts`.
    pub fn balances(accounts: impl IntoIterator<Item = Arc<str>>, opening: i64) -> Transaction {
        let micros = accounts.into_iter().map(|key| Micro::Read { key }).collect();
        Transaction { micros, purpose: Purpose::Balances { opening } }
    }

    /// Wraps a single queue or lock operation.
    pub fn alone(micro: Micro) -> Transaction {
        Transaction { micros: [micro].into(), purpose: Purpose::Alone }
    }

    /// Returns a copy of the transaction with `prefix` prepended to every key.
    pub fn prefixed(&self, prefix: &str) -> Transaction {
        let longer = |key: &Arc<str>| -> Arc<str> { format!("{prefix}{key}").into() };
        let mut micros = self.micros.to_vec();
        for micro in &mut micros {
            let key = micro.key_mut();
            *key = longer(key);
        }
        let purpose = match &self.purpose {
            Purpose::Transfer { from, to, amount } => {
                Purpose::Transfer { from: longer(from), to: longer(to), amount: *amount }
            }
            other => other.clone(),
        };
        Transaction { micros: micros.into(), purpose }
    }

    /// Returns the micro-operations in execution order.
    pub fn micros(&self) -> &[Micro] {
        &self.micros
    }

    /// Returns the transaction's role in its workload.
    pub fn purpose(&self) -> &Purpose {
        &self.purpose
    }

    /// Returns whether all micro-operations are reads.
    pub fn changes_nothing(&self) -> bool {
        self.micros.iter().all(Micro::reads)
    }

    /// Iterates over the written keys, once per write.
    pub fn written(&self) -> impl Iterator<Item = &Arc<str>> {
        self.micros.iter().filter(|micro| !micro.reads()).map(Micro::key)
    }
}

impl fmt::Display for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let (Purpose::Alone, [micro]) = (&self.purpose, &*self.micros) {
            return micro.fmt(f);
        }
        f.write_str("txn")?;
        for (place, micro) in self.micros.iter().enumerate() {
            write!(f, "{} {micro}", if place == 0 { "" } else { "," })?;
        }
        Ok(())
    }
}

/// The outcome of a transaction. No variant is a harness error.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum TransactionOutcome {
    /// The transaction committed. Holds the value that each micro-operation observed, which is
    /// [`Seen::Nothing`] for a write.
    Committed(Vec<Seen>),
    /// The transaction did not take effect and never will.
    Aborted(ErrorNote),
    /// The transaction may have taken effect, or may do so later.
    Unknown(ErrorNote),
}

impl TransactionOutcome {
    /// Splits this into an operation outcome and the values that the micro-operations observed.
    pub fn split(self) -> (Outcome, Vec<Seen>) {
        match self {
            TransactionOutcome::Committed(seen) => (Outcome::Ok(Seen::Nothing), seen),
            TransactionOutcome::Aborted(note) => (Outcome::Failed(note), Vec::new()),
            TransactionOutcome::Unknown(note) => (Outcome::Unknown(note), Vec::new()),
        }
    }
}

/// A connection that issues transactions one at a time. The rules of [`Client`](crate::Client)
/// apply: connect in `prepare`, and never resend a request.
pub trait TransactionClient: Send {
    /// Connects if necessary and encodes the request, within `deadline`.
    ///
    /// # Errors
    /// An error is a definite failure: nothing was sent.
    fn prepare<'a>(
        &'a mut self,
        transaction: &'a Transaction,
        stamp: Stamp,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<(), ErrorNote>>;

    /// Sends the prepared transaction and awaits its outcome. Return `Aborted` only if it certainly
    /// had no effect.
    fn perform<'a>(
        &'a mut self,
        transaction: &'a Transaction,
        deadline: Duration,
    ) -> BoxFuture<'a, TransactionOutcome>;

    /// Returns the name of the connected node. Called between `prepare` and `perform`.
    fn node(&self) -> &str;

    /// Drops the connection, like [`Client::abandon`](crate::Client::abandon).
    fn abandon(&mut self);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_takes_as_much_as_it_gives() {
        let transfer = Transaction::transfer("a1".into(), "a2".into(), 5, 100);
        assert_eq!(transfer.to_string(), "txn add a1 -5, add a2 5");
        assert!(!transfer.changes_nothing());
        assert_eq!(transfer.written().map(|key| &**key).collect::<Vec<_>>(), ["a1", "a2"]);
        assert!(Transaction::balances(["a1".into(), "a2".into()], 100).changes_nothing());
        let longer = Transaction::transfer("x-a1".into(), "x-a2".into(), 5, 100);
        assert_eq!(transfer.prefixed("x-"), longer);
    }

    #[test]
    fn only_a_committed_transaction_has_seen_something() {
        let note = || ErrorNote::new("conflict", "");
        let seen = vec![Seen::Number(3)];
        let committed = TransactionOutcome::Committed(seen.clone());
        assert_eq!(committed.split(), (Outcome::Ok(Seen::Nothing), seen));
        let aborted = TransactionOutcome::Aborted(note()).split();
        assert_eq!(aborted, (Outcome::Failed(note()), Vec::new()));
        let unknown = TransactionOutcome::Unknown(note()).split();
        assert_eq!(unknown, (Outcome::Unknown(note()), Vec::new()));
    }
}
