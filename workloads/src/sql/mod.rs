//! The `sql` workload: transactions that read and write rows by predicate (docs/sql.md).

mod generate;
mod shape;
mod statement;
#[cfg(test)]
mod tests;

pub(crate) use self::generate::{SqlGenerator, final_read};
pub use self::shape::{SqlIndex, SqlPlanner, SqlPrimaryKey, SqlShape};
pub use self::statement::{SqlAnswer, SqlColumn, SqlRow, SqlStatement, SqlStatementKind};
