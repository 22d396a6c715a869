//! Defines a transaction.
//!
//! A transaction is a list of micro-operations that execute atomically. The store's isolation level
//! constrains their results and the apparent order of transactions, and the checker verifies both.

use std::fmt;
use std::sync::Arc;

use crate::sql::{SqlShape, SqlStatement};

/// The error kind of a transaction that conflicted with another. The store did respond, so trying
/// another node would not help.
pub const CONFLICT: &str = "conflict";

/// The error kind of a transaction that would have made a balance negative.
pub const OVERDRAWN: &str = "overdrawn";

/// One micro-operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClientMicroOp {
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
    /// Runs an SQL statement on one group of rows.
    Sql {
        /// The group's name in the history.
        key: Arc<str>,
        /// The group's value of the column `g`.
        group: i64,
        /// The statement.
        statement: SqlStatement,
    },
}

impl ClientMicroOp {
    /// Returns the key that the micro-operation reads or writes.
    pub fn key(&self) -> &Arc<str> {
        match self {
            ClientMicroOp::Read { key }
            | ClientMicroOp::ReadList { key }
            | ClientMicroOp::Write { key, .. }
            | ClientMicroOp::Append { key, .. }
            | ClientMicroOp::Add { key, .. }
            | ClientMicroOp::Enqueue { key, .. }
            | ClientMicroOp::Dequeue { key }
            | ClientMicroOp::Drain { key }
            | ClientMicroOp::Acquire { key }
            | ClientMicroOp::Release { key }
            | ClientMicroOp::Sql { key, .. } => key,
        }
    }

    fn key_mut(&mut self) -> &mut Arc<str> {
        match self {
            ClientMicroOp::Read { key }
            | ClientMicroOp::ReadList { key }
            | ClientMicroOp::Write { key, .. }
            | ClientMicroOp::Append { key, .. }
            | ClientMicroOp::Add { key, .. }
            | ClientMicroOp::Enqueue { key, .. }
            | ClientMicroOp::Dequeue { key }
            | ClientMicroOp::Drain { key }
            | ClientMicroOp::Acquire { key }
            | ClientMicroOp::Release { key }
            | ClientMicroOp::Sql { key, .. } => key,
        }
    }

    /// Returns whether this is a read of a register, a list or rows.
    pub fn is_read(&self) -> bool {
        match self {
            ClientMicroOp::Sql { statement, .. } => statement.kind.is_read(),
            other => matches!(other, ClientMicroOp::Read { .. } | ClientMicroOp::ReadList { .. }),
        }
    }
}

impl fmt::Display for ClientMicroOp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClientMicroOp::Read { key } | ClientMicroOp::ReadList { key } => write!(f, "r {key}"),
            ClientMicroOp::Write { key, value } => write!(f, "w {key} {value}"),
            ClientMicroOp::Append { key, value } => write!(f, "append {key} {value}"),
            ClientMicroOp::Add { key, amount, .. } => write!(f, "add {key} {amount}"),
            ClientMicroOp::Enqueue { key, value } => write!(f, "enqueue {key} {value}"),
            ClientMicroOp::Dequeue { key } => write!(f, "dequeue {key}"),
            ClientMicroOp::Drain { key } => write!(f, "drain {key}"),
            ClientMicroOp::Acquire { key } => write!(f, "acquire {key}"),
            ClientMicroOp::Release { key } => write!(f, "release {key}"),
            ClientMicroOp::Sql { statement, .. } => statement.fmt(f),
        }
    }
}

/// The role of a transaction in its workload, which decides how the history records it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransactionPurpose {
    /// A transaction with no special meaning to its workload. The history records its list of
    /// micro-operations.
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
    /// A wrapper around one queue or lock operation. The history records the operation itself, such
    /// as an `enqueue`, rather than a transaction.
    Alone,
    /// A listing of registers, which need not be atomic. The history records a separate read of
    /// each key, lasting for the whole listing.
    Listing,
    /// SQL statements on a table of this shape.
    Sql(Arc<SqlShape>),
    /// The creation of the table for SQL statements. It has no micro-operations, and may be
    /// repeated.
    SqlSetup(Arc<SqlShape>),
}

/// Micro-operations that execute atomically. Cloning is cheap, because they are shared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientTransaction {
    micro_ops: Arc<[ClientMicroOp]>,
    purpose: TransactionPurpose,
}

impl ClientTransaction {
    /// Creates a generic transaction that runs `micro_ops` in order.
    pub fn new(micro_ops: impl Into<Arc<[ClientMicroOp]>>) -> ClientTransaction {
        ClientTransaction { micro_ops: micro_ops.into(), purpose: TransactionPurpose::Steps }
    }

    /// Creates a transaction that moves `amount` between two accounts, and aborts if `from` would
    /// be overdrawn. An account that was never written holds `opening_balance`.
    pub fn transfer(
        from: Arc<str>,
        to: Arc<str>,
        amount: i64,
        opening_balance: i64,
    ) -> ClientTransaction {
        let add = |key: &Arc<str>, amount| ClientMicroOp::Add {
            key: Arc::clone(key),
            amount,
            opening: opening_balance,
        };
        let micro_ops = [add(&from, -amount), add(&to, amount)].into();
        ClientTransaction { micro_ops, purpose: TransactionPurpose::Transfer { from, to, amount } }
    }

    /// Creates a read of the balances of all `accounts`.
    pub fn read_balances(
        accounts: impl IntoIterator<Item = Arc<str>>,
        opening_balance: i64,
    ) -> ClientTransaction {
        let micro_ops = accounts.into_iter().map(|key| ClientMicroOp::Read { key }).collect();
        ClientTransaction {
            micro_ops,
            purpose: TransactionPurpose::Balances { opening: opening_balance },
        }
    }

    /// Creates a listing that reads the registers `keys`.
    pub fn listing(keys: impl IntoIterator<Item = Arc<str>>) -> ClientTransaction {
        let micro_ops = keys.into_iter().map(|key| ClientMicroOp::Read { key }).collect();
        ClientTransaction { micro_ops, purpose: TransactionPurpose::Listing }
    }

    /// Creates a transaction of SQL statements on one group, given as its name and its number.
    pub fn sql(
        shape: &Arc<SqlShape>,
        (name, group): (&str, i64),
        statements: impl IntoIterator<Item = SqlStatement>,
    ) -> ClientTransaction {
        let key: Arc<str> = name.into();
        let step = |statement| ClientMicroOp::Sql { key: Arc::clone(&key), group, statement };
        let micro_ops = statements.into_iter().map(step).collect();
        ClientTransaction { micro_ops, purpose: TransactionPurpose::Sql(Arc::clone(shape)) }
    }

    /// Creates the request that creates and fills the table for SQL statements.
    pub fn sql_setup(shape: &Arc<SqlShape>) -> ClientTransaction {
        let purpose = TransactionPurpose::SqlSetup(Arc::clone(shape));
        ClientTransaction { micro_ops: Arc::default(), purpose }
    }

    /// Returns the shape of the table, if this is a request of the `sql` workload.
    pub fn sql_shape(&self) -> Option<&SqlShape> {
        match &self.purpose {
            TransactionPurpose::Sql(shape) | TransactionPurpose::SqlSetup(shape) => Some(shape),
            _ => None,
        }
    }

    /// Iterates over the SQL statements.
    pub fn sql_statements(&self) -> impl Iterator<Item = &SqlStatement> {
        self.micro_ops.iter().filter_map(|micro_op| match micro_op {
            ClientMicroOp::Sql { statement, .. } => Some(statement),
            _ => None,
        })
    }

    /// Returns whether this is a final read of rows, which a replica must not answer.
    pub fn is_final_sql_read(&self) -> bool {
        self.sql_statements().any(|statement| statement.is_final)
    }

    /// Turns a final read of rows into an ordinary one, which may run beside writes.
    pub fn clear_final_marks(&mut self) {
        let mut micro_ops = self.micro_ops.to_vec();
        for micro_op in &mut micro_ops {
            if let ClientMicroOp::Sql { statement, .. } = micro_op {
                statement.is_final = false;
            }
        }
        self.micro_ops = micro_ops.into();
    }

    /// Wraps a single queue or lock operation.
    pub fn from_single_op(micro_op: ClientMicroOp) -> ClientTransaction {
        ClientTransaction { micro_ops: [micro_op].into(), purpose: TransactionPurpose::Alone }
    }

    /// Returns a copy of the transaction with `prefix` prepended to every key.
    pub fn prefixed(&self, prefix: &str) -> ClientTransaction {
        let add_prefix = |key: &Arc<str>| -> Arc<str> { format!("{prefix}{key}").into() };
        let mut micro_ops = self.micro_ops.to_vec();
        for micro_op in &mut micro_ops {
            let key = micro_op.key_mut();
            *key = add_prefix(key);
        }
        let purpose = match &self.purpose {
            TransactionPurpose::Transfer { from, to, amount } => TransactionPurpose::Transfer {
                from: add_prefix(from),
                to: add_prefix(to),
                amount: *amount,
            },
            other => other.clone(),
        };
        ClientTransaction { micro_ops: micro_ops.into(), purpose }
    }

    /// Returns the micro-operations in execution order.
    pub fn micro_ops(&self) -> &[ClientMicroOp] {
        &self.micro_ops
    }

    /// Returns the transaction's role in its workload.
    pub fn purpose(&self) -> &TransactionPurpose {
        &self.purpose
    }

    /// Returns whether all micro-operations are reads.
    pub fn is_read_only(&self) -> bool {
        self.micro_ops.iter().all(ClientMicroOp::is_read)
            && !matches!(self.purpose, TransactionPurpose::SqlSetup(_))
    }

    /// Iterates over the written keys, once per write.
    pub fn written_keys(&self) -> impl Iterator<Item = &Arc<str>> {
        self.micro_ops.iter().filter(|micro_op| !micro_op.is_read()).map(ClientMicroOp::key)
    }
}

impl fmt::Display for ClientTransaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let (TransactionPurpose::Alone, [micro_op]) = (&self.purpose, &*self.micro_ops) {
            return micro_op.fmt(f);
        }
        f.write_str(match self.purpose {
            TransactionPurpose::Listing => "list",
            TransactionPurpose::Sql(_) => "sql",
            TransactionPurpose::SqlSetup(_) => "setup",
            _ => "txn",
        })?;
        for (index, micro_op) in self.micro_ops.iter().enumerate() {
            write!(f, "{} {micro_op}", if index == 0 { "" } else { "," })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_takes_as_much_as_it_gives() {
        let transfer = ClientTransaction::transfer("a1".into(), "a2".into(), 5, 100);
        assert_eq!(transfer.to_string(), "txn add a1 -5, add a2 5");
        assert!(!transfer.is_read_only());
        assert_eq!(transfer.written_keys().map(|key| &**key).collect::<Vec<_>>(), ["a1", "a2"]);
        assert!(ClientTransaction::read_balances(["a1".into(), "a2".into()], 100).is_read_only());
        let longer = ClientTransaction::transfer("x-a1".into(), "x-a2".into(), 5, 100);
        assert_eq!(transfer.prefixed("x-"), longer);
    }
}
