//! Runs the statements of the `sql` workload, and parses their answers.

use squall_workloads::{
    ClientMicroOp, ClientTransaction, SqlAnswer, SqlRow, SqlShape, SqlStatement, SqlStatementKind,
};

use super::super::error::{ProtocolError, UNSUPPORTED};
use super::super::{ObservedValues, RequestAttempt};
use super::row_statements::RowStatements;
use super::statements::row_table_name;
use super::{SqlReply, SqlSession};
use crate::stores::UNKNOWN_ROWS;
use crate::stores::transaction_steps::pause_between_steps;

const SAVEPOINT: &str = "savepoint squall";

impl SqlSession {
    /// Creates and fills the table. Every statement may be repeated.
    pub(super) async fn create_row_table(&mut self, shape: &SqlShape) -> ObservedValues {
        let table = &row_table_name(self.settings.run_id.as_deref());
        let sql = RowStatements { table, shape, is_mysql: !self.is_postgres() };
        if self.is_postgres() {
            // A standby skips `if not exists` for a table that has been replicated.
            self.query("begin read write; rollback").await?;
        }
        for statement in [sql.schema(), sql.filler()].concat() {
            self.query(&self.with_table_kind(&statement)).await?;
        }
        if let Some(statement) = sql.disable_statistics() {
            self.try_query(&statement).await?;
        }
        Ok(Vec::new())
    }

    /// Prepares the session for `transaction`, and returns what must follow its `begin`.
    pub(super) async fn prepare_row_transaction(
        &mut self,
        transaction: &ClientTransaction,
        shape: &SqlShape,
    ) -> Result<String, ProtocolError> {
        let sql = RowStatements { table: "", shape, is_mysql: !self.is_postgres() };
        if sql.is_mysql && transaction.is_final_sql_read() {
            // Galera then waits for the commits of the other nodes. Other servers refuse this.
            self.try_query("set session wsrep_sync_wait = 1").await?;
        }
        let settings: String = sql.planner_settings().iter().map(|it| format!("; {it}")).collect();
        if !settings.is_empty() && self.has_planner_settings.is_none() {
            self.has_planner_settings = Some(self.accepts_in_transaction(&settings).await?);
        }
        Ok(if self.has_planner_settings == Some(true) { settings } else { String::new() })
    }

    pub(super) async fn run_row_statements(
        &mut self,
        (transaction, shape): (&ClientTransaction, &SqlShape),
        attempt: &mut RequestAttempt<'_>,
    ) -> ObservedValues {
        let table = &row_table_name(self.settings.run_id.as_deref());
        let sql = RowStatements { table, shape, is_mysql: !self.is_postgres() };
        let pause = pause_between_steps(transaction, attempt.timeout);
        let mut answers = Vec::with_capacity(transaction.micro_ops().len());
        for step in transaction.micro_ops() {
            let ClientMicroOp::Sql { group, statement, .. } = step else { continue };
            if let Some(pause) = pause.filter(|_| !answers.is_empty()) {
                tokio::time::sleep(pause).await;
            }
            if statement.is_undone {
                self.query(SAVEPOINT).await?;
            }
            let text = sql.statement(*group, statement);
            let answer = match sql.is_mysql && !statement.kind.is_read() {
                true => self.run_mysql_write(statement, &text).await,
                false => self.query(&text).await.map(|reply| parse_reply(statement.kind, &reply)),
            };
            if answer.is_ok() {
                self.check_still_in_transaction(attempt)?;
            }
            answers.push(answer?.into());
            if statement.is_undone {
                self.query(&format!("rollback to {SAVEPOINT}")).await?;
            }
        }
        Ok(answers)
    }

    async fn run_mysql_write(
        &mut self,
        statement: &SqlStatement,
        sql: &str,
    ) -> Result<SqlAnswer, ProtocolError> {
        let may_find_rows = statement.kind != SqlStatementKind::Insert;
        if may_find_rows && !self.has_empty_capture {
            self.query("set @rows = ''").await?;
        }
        self.has_empty_capture &= !may_find_rows;
        let reply = self.query(sql).await.map_err(|error| match error.kind {
            UNSUPPORTED if may_find_rows => {
                let why = "the statement assigns a user variable with `:=`";
                ProtocolError::rejected(UNSUPPORTED, format!("{error} ({why})"))
            }
            _ => error,
        });
        let n_affected = reply?.n_affected;
        let mut captured = String::new();
        if may_find_rows {
            self.query("select @rows").await?.value().unwrap_or("NULL").clone_into(&mut captured);
            self.has_empty_capture = captured.is_empty();
        }
        let fields =
            captured.split_terminator(';').map(|row| parse_row(row.splitn(3, ',').map(Some)));
        let Some(mut rows) = fields.collect::<Option<Vec<SqlRow>>>() else {
            return Ok(SqlAnswer::Garbage(captured));
        };
        let appended = statement.write.filter(|_| statement.kind != SqlStatementKind::Delete);
        rows.iter_mut().for_each(|(_, _, trail)| trail.extend(appended));
        // An upsert that updates counts as two affected rows.
        let n_expected = rows.len() as u64 * if statement.kind.inserts() { 2 } else { 1 };
        match (statement.key, statement.value) {
            (Some(key), Some(value)) if rows.is_empty() && n_affected == 1 => {
                rows.push((key, value, appended.into_iter().collect()));
            }
            _ if n_affected == n_expected => {}
            _ => {
                let message =
                    format!("`{statement}` affected {n_affected} rows, but found `{captured}`");
                return Err(ProtocolError::rejected(UNKNOWN_ROWS, message));
            }
        }
        Ok(SqlAnswer::Rows(rows))
    }
}

fn parse_row<'a>(mut fields: impl Iterator<Item = Option<&'a str>>) -> Option<SqlRow> {
    let (key, value) = (fields.next()??.parse().ok()?, fields.next()??.parse().ok()?);
    let trail = fields.next()??.split(' ').map(|write| write.parse().ok());
    Some((key, value, trail.collect::<Option<_>>()?))
}

fn parse_reply(kind: SqlStatementKind, reply: &SqlReply) -> SqlAnswer {
    let rows = reply.rows.iter().map(|row| row.iter().map(Option::as_deref));
    let answer = match kind {
        SqlStatementKind::Count => {
            let count = reply.value().filter(|_| reply.rows.len() == 1);
            count.and_then(|it| it.parse().ok()).map(SqlAnswer::Count)
        }
        SqlStatementKind::Keys => rows
            .map(|mut row| row.next()??.parse().ok())
            .collect::<Option<_>>()
            .map(SqlAnswer::Keys),
        _ => rows.map(parse_row).collect::<Option<_>>().map(SqlAnswer::Rows),
    };
    answer.unwrap_or_else(|| SqlAnswer::Garbage(format!("{:?}", reply.rows)))
}
