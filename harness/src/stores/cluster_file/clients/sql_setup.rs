//! Creates the table of the `sql` workload, and tries each kind of statement on it.

use std::sync::Arc;

use anyhow::Result;
use squall_workloads::SqlStatementKind::{Count, Delete, Insert, Keys, Select, Update, Upsert};
use squall_workloads::{ClientTransaction, SqlAnswer, SqlColumn, SqlShape, SqlStatement};

use super::exchange::OpeningExchange;

/// The name and the number of the group in which the statements are tried.
const TRIAL_GROUP: (&str, i64) = ("squall-trial", -1);

/// Sets up the table through a client. A client that misreports a statement would otherwise show
/// only as a violation.
pub(in crate::stores::cluster_file) async fn set_up_sql_table(
    exchange: &OpeningExchange<'_>,
    shape: &SqlShape,
) -> Result<()> {
    let shape = &Arc::new(shape.clone());
    exchange.require(ClientTransaction::sql_setup(shape), &[]).await?;
    let (key, all) = ((SqlColumn::Key, 1, 1), (SqlColumn::Value, 0, 9));
    let rows = |value: i64, trail: &[i64]| SqlAnswer::Rows(vec![(1, value, trail.to_vec())]);
    let trials = [
        (SqlStatement::write(Insert, key, 5, 3), SqlAnswer::Rows(Vec::new())),
        (SqlStatement::write(Upsert, key, 5, 3), rows(5, &[2, 3])),
        (SqlStatement::write(Update, all, 5, 3), rows(5, &[2, 3])),
        (SqlStatement::write(Delete, all, 5, 3), rows(4, &[2])),
        (SqlStatement::read(Select, all), rows(4, &[2])),
        (SqlStatement::read(Count, all), SqlAnswer::Count(1)),
        (SqlStatement::read(Keys, all), SqlAnswer::Keys(vec![1])),
    ];
    for (statement, answer) in trials.into_iter().filter(|it| shape.statements.contains(&it.0.kind))
    {
        // The statements before it give the same row however often the transaction is repeated.
        let statements = [
            SqlStatement::write(Delete, key, 0, 1),
            SqlStatement::write(Insert, key, 4, 2),
            statement,
        ];
        let transaction = ClientTransaction::sql(shape, TRIAL_GROUP, statements);
        exchange.require(transaction, &[answer.into()]).await?;
    }
    Ok(())
}
