//! Runs the workloads on PostgreSQL and MySQL.
//!
//! A transaction sends one statement at a time and rolls back after any error. Otherwise MySQL
//! would commit the statements that follow a deadlock one by one, and keep those that precede a
//! lock timeout. Until `COMMIT` is sent, every error and timeout is therefore a definite failure.

mod mysql;
mod mysql_login;
mod postgres;
mod row_statements;
mod rows;
mod server_facts;
mod server_setup;
mod statements;

use std::sync::Arc;

use squall_workloads::{
    BoxFuture, CONFLICT, ClientFunction, ClientMicroOp, ClientOperation, ClientTransaction,
    OVERDRAWN, ObservedValue, OperationArgument, StoreRequest, TransactionPurpose,
};

use self::mysql::MysqlConnection;
use self::postgres::PostgresConnection;
pub(crate) use self::row_statements::RowStatements;
use self::statements::SqlStatements;
pub(in crate::stores) use self::statements::{SqlIsolation, row_table_name, table_names};
use super::error::{ProtocolError, UNSUPPORTED};
use super::{
    ConnectionLimit, DroppedKeyCount, ObservedValues, ProtocolSettings, RequestAttempt,
    ServerConnection, ServerEndpoint, ServerFacts,
};
use crate::stores::transaction_steps::{is_range_read, pause_between_steps};
use crate::support::server_url::WireProtocol;

/// A transaction waits for a row lock for at most this fraction of the operation timeout.
/// PostgreSQL looks for deadlocks only after a second, and only a superuser can change that.
const LOCK_TIMEOUT_DIVISOR: u32 = 10;

/// The database that Squall creates on MySQL nodes that it started, if the cluster file names none.
const DEFAULT_DATABASE: &str = "squall";

/// A commit whose wait for a standby is cancelled says so only in a warning.
const SHOW_WARNINGS: &str = "; set local client_min_messages = warning";

/// Overrides server settings that would leave a transaction open after `COMMIT`, or cut reads short.
const MYSQL_SESSION: &str =
    "set session autocommit = 1, completion_type = 0, sql_select_limit = 18446744073709551615";

/// The answer to a query that succeeded.
#[derive(Debug, Default)]
struct SqlReply {
    rows: Vec<Vec<Option<String>>>,
    /// The number of rows that an `INSERT`, `UPDATE` or `DELETE` matched.
    n_affected: u64,
}

impl SqlReply {
    /// Returns the first column of the first row, unless there is no row or it is null.
    fn value(&self) -> Option<&str> {
        self.rows.first()?.first()?.as_deref()
    }

    /// Returns the value of a key that has at most one row.
    fn number(&self) -> ObservedValue {
        observe_number(self.rows.iter().map(|row| row.last().and_then(Option::as_deref)))
    }

    fn list(&self) -> ObservedValue {
        match (self.rows.len(), self.value()) {
            (0, _) => ObservedValue::List(Vec::new()),
            (1, Some(text)) => observe_list(text.split_terminator(',').map(Some)),
            _ => ObservedValue::foreign(&format!("{:?}", self.rows)),
        }
    }
}

/// Converts the values that a read found for one key. No client writes a null, or two rows with one
/// primary key, so the checker must see these.
fn observe_number<'a>(mut values: impl Iterator<Item = Option<&'a str>>) -> ObservedValue {
    match (values.next(), values.next()) {
        (None, _) => ObservedValue::Nothing,
        (Some(value), None) => ObservedValue::from_text(Some(value.unwrap_or("NULL"))),
        (Some(first), Some(second)) => {
            ObservedValue::foreign(&format!("two rows with this key: {first:?} and {second:?}"))
        }
    }
}

fn observe_list<'a>(items: impl Iterator<Item = Option<&'a str>>) -> ObservedValue {
    super::observe_elements(items.map(|item| item.unwrap_or("NULL")))
}

enum SqlConnection {
    Postgres(PostgresConnection),
    Mysql(MysqlConnection),
}

/// A connection with this run's session settings.
pub(super) struct SqlSession {
    connection: SqlConnection,
    settings: Arc<ProtocolSettings>,
    statements: SqlStatements,
    /// Whether the server has PostgreSQL's `lock_timeout`.
    has_lock_timeout: bool,
    /// Whether the server has PostgreSQL's `client_min_messages`.
    has_message_levels: bool,
    /// Whether this MySQL server was seen not to replicate from another one.
    is_known_source: bool,
    /// Every second read of several registers is one range query.
    reads_range_next: bool,
    /// Whether the server has PostgreSQL's planner settings, once that is known.
    has_planner_settings: Option<bool>,
    /// Whether MySQL's variable `@rows` is known to be empty.
    has_empty_capture: bool,
}

impl SqlSession {
    pub(super) async fn connect(
        settings: Arc<ProtocolSettings>,
        endpoint: &ServerEndpoint,
    ) -> Result<SqlSession, ProtocolError> {
        let connection = match settings.protocol {
            WireProtocol::Postgres => {
                SqlConnection::Postgres(PostgresConnection::connect(&settings, endpoint).await?)
            }
            _ => SqlConnection::Mysql(MysqlConnection::connect(&settings, endpoint).await?),
        };
        let mut session = SqlSession {
            connection,
            statements: SqlStatements::new(&settings),
            settings: Arc::clone(&settings),
            has_lock_timeout: false,
            has_message_levels: false,
            is_known_source: false,
            reads_range_next: false,
            has_planner_settings: None,
            has_empty_capture: false,
        };
        for statement in &settings.session {
            session.query(statement).await.map_err(|error| match error.breaks_connection {
                true => error,
                false => error.with_fix(format!("correct `{statement}` in the setting `session`")),
            })?;
        }
        if session.is_postgres() {
            // A pooler may give the next transaction another session, so nothing is set for longer.
            let lock_timeout = "; set local lock_timeout = 1000";
            let has_both =
                session.accepts_in_transaction(&[lock_timeout, SHOW_WARNINGS].concat()).await?;
            session.has_lock_timeout =
                has_both || session.accepts_in_transaction(lock_timeout).await?;
            session.has_message_levels =
                has_both || session.accepts_in_transaction(SHOW_WARNINGS).await?;
        } else {
            let level = settings.isolation.sql();
            if settings.database.is_none() {
                // The database does not exist before the set-up.
                session.try_query(&format!("use {DEFAULT_DATABASE}")).await?;
            }
            if session.try_query(MYSQL_SESSION).await?.is_none() {
                session.query("set session autocommit = 1").await?;
            }
            let chosen = format!("set session transaction isolation level {level}");
            if let Err(error) = session.query(&chosen).await {
                return Err(session.explain_refused_isolation(error).await);
            }
        }
        Ok(session)
    }

    fn is_postgres(&self) -> bool {
        matches!(self.connection, SqlConnection::Postgres(_))
    }

    async fn query(&mut self, sql: &str) -> Result<SqlReply, ProtocolError> {
        match &mut self.connection {
            SqlConnection::Postgres(connection) => connection.query(sql).await,
            SqlConnection::Mysql(connection) => connection.query(sql).await,
        }
        .map_err(|error| {
            // Another product may report a commit of unknown outcome with the code of a conflict.
            let may_have_committed = match self.is_postgres() {
                true => !self.is_in_transaction(),
                false => error.kind == CONFLICT && error.code != mysql::DUPLICATE_KEY,
            };
            match may_have_committed && self.settings.is_other_product() {
                true => error.not_definite(),
                false => error,
            }
        })
    }

    /// Tries PostgreSQL statements, each of which follows a `;`, and rolls them back.
    async fn accepts_in_transaction(&mut self, statements: &str) -> Result<bool, ProtocolError> {
        let reply = self.try_query(&format!("begin{statements}; rollback")).await?;
        self.roll_back().await?;
        Ok(reply.is_some())
    }

    /// Runs a query that not every server knows. Returns `None` if the server answers with an
    /// error.
    async fn try_query(&mut self, sql: &str) -> Result<Option<SqlReply>, ProtocolError> {
        match self.query(sql).await {
            Err(error) if error.breaks_connection => Err(error),
            result => Ok(result.ok()),
        }
    }

    fn is_in_transaction(&self) -> bool {
        match &self.connection {
            SqlConnection::Postgres(connection) => connection.is_in_transaction,
            SqlConnection::Mysql(connection) => connection.is_in_transaction,
        }
    }

    async fn roll_back(&mut self) -> Result<(), ProtocolError> {
        if self.is_in_transaction() {
            self.query("rollback").await?;
        }
        Ok(())
    }

    /// Returns whether a replica may answer `request`.
    fn may_use_replica(&self, request: &StoreRequest) -> bool {
        let is_final = matches!(request, StoreRequest::Transaction(it) if it.is_final_sql_read());
        self.settings.reads_replicas && request.is_read_only() && !is_final
    }

    /// Returns the statement that starts a transaction. A PostgreSQL standby refuses `read write`.
    fn begin_statement(&self, request: &StoreRequest) -> String {
        let access = if self.may_use_replica(request) { "read only" } else { "read write" };
        let level = self.settings.isolation.sql();
        let warnings =
            if self.has_message_levels && !request.is_read_only() { SHOW_WARNINGS } else { "" };
        match self.is_postgres() {
            true => format!("begin isolation level {level}, {access}{warnings}"),
            false => "begin".to_owned(),
        }
    }

    async fn perform_request(&mut self, attempt: &mut RequestAttempt<'_>) -> ObservedValues {
        let request = attempt.request;
        if !self.is_postgres() && self.settings.has_several_nodes && !self.may_use_replica(request)
        {
            self.refuse_mysql_replica().await?;
        }
        match request {
            StoreRequest::Operation(operation) => self.run_operation(operation, attempt).await,
            StoreRequest::Transaction(steps) => self.run_transaction(steps, attempt).await,
        }
    }

    /// Runs one statement as a transaction of its own, in one round trip.
    async fn run_operation(
        &mut self,
        operation: &ClientOperation,
        attempt: &mut RequestAttempt<'_>,
    ) -> ObservedValues {
        let mut sql = self.statements.for_operation(operation)?;
        if self.is_postgres() {
            sql = format!("{}; {sql}; commit", self.begin_statement(attempt.request));
        }
        attempt.is_committing = true;
        let creates = matches!(operation.argument, OperationArgument::Pair(None, _));
        let reply = self.query(&sql).await.map_err(|error| match &*error.code {
            mysql::DUPLICATE_KEY if creates => ProtocolError::mismatch(None),
            _ => error,
        })?;
        if self.is_in_transaction() {
            return Err(ProtocolError::ambiguous("the server did not commit the statement"));
        }
        Ok(vec![match operation.f {
            ClientFunction::Cas if reply.n_affected == 0 => {
                return Err(ProtocolError::mismatch(None));
            }
            ClientFunction::ReadCounter if reply.rows.is_empty() => ObservedValue::Number(0),
            ClientFunction::Read | ClientFunction::ReadCounter => reply.number(),
            ClientFunction::ReadSet => {
                observe_list(reply.rows.iter().map(|row| row.first().and_then(Option::as_deref)))
            }
            _ => ObservedValue::Nothing,
        }])
    }

    async fn run_transaction(
        &mut self,
        transaction: &ClientTransaction,
        attempt: &mut RequestAttempt<'_>,
    ) -> ObservedValues {
        let mut begin = self.begin_statement(attempt.request);
        match transaction.purpose() {
            TransactionPurpose::SqlSetup(shape) => return self.create_row_table(shape).await,
            TransactionPurpose::Sql(shape) => {
                begin += &self.prepare_row_transaction(transaction, shape).await?;
            }
            _ => {}
        }
        if self.has_lock_timeout {
            let limit_ms = (attempt.timeout / LOCK_TIMEOUT_DIVISOR).as_millis().max(1);
            begin += &format!("; set local lock_timeout = {limit_ms}");
        }
        self.query(&begin).await?;
        if !self.is_in_transaction() {
            return Err(ProtocolError::rejected(UNSUPPORTED, "`begin` starts no transaction"));
        }
        let may_be_range = is_range_read(transaction) && transaction.micro_ops().len() > 1;
        self.reads_range_next ^= may_be_range;
        let values = match transaction.sql_shape() {
            Some(shape) => {
                attempt.answers = self.run_row_statements((transaction, shape), attempt).await?;
                attempt.answers.clone()
            }
            None if may_be_range && !self.reads_range_next => self.read_range(transaction).await?,
            None => self.run_steps(transaction, attempt).await?,
        };
        attempt.is_committing = true;
        let reply = self.query("commit").await;
        match &self.connection {
            SqlConnection::Postgres(_) => reply?,
            SqlConnection::Mysql(_) => reply.map_err(mysql::at_commit)?,
        };
        Ok(values)
    }

    fn check_still_in_transaction(
        &self,
        attempt: &mut RequestAttempt<'_>,
    ) -> Result<(), ProtocolError> {
        if self.is_in_transaction() {
            return Ok(());
        }
        attempt.is_committing = true;
        Err(ProtocolError::ambiguous("the server ended the transaction by itself"))
    }

    async fn run_steps(
        &mut self,
        transaction: &ClientTransaction,
        attempt: &mut RequestAttempt<'_>,
    ) -> ObservedValues {
        let pause = pause_between_steps(transaction, attempt.timeout);
        let reads_accounts = matches!(transaction.purpose(), TransactionPurpose::Balances { .. });
        let mut values = Vec::with_capacity(transaction.micro_ops().len());
        for step in transaction.micro_ops() {
            if let Some(pause) = pause.filter(|_| !values.is_empty()) {
                tokio::time::sleep(pause).await;
            }
            let reply = self.query(&self.statements.for_step(step, reads_accounts)?).await?;
            self.check_still_in_transaction(attempt)?;
            values.push(match step {
                ClientMicroOp::Read { .. } => reply.number(),
                ClientMicroOp::ReadList { .. } => reply.list(),
                ClientMicroOp::Add { key, amount: ..0, .. } => {
                    let balance = self.query(&self.statements.read_account(key)).await?.number();
                    if matches!(balance, ObservedValue::Number(..0)) {
                        return Err(ProtocolError::rejected(OVERDRAWN, ""));
                    }
                    ObservedValue::Nothing
                }
                _ => ObservedValue::Nothing,
            });
        }
        Ok(values)
    }

    /// Reads all keys of `transaction` with one range query.
    async fn read_range(&mut self, transaction: &ClientTransaction) -> ObservedValues {
        let keys: Vec<&str> = transaction.micro_ops().iter().map(|step| &**step.key()).collect();
        let reply = self.query(&self.statements.read_range(&keys)).await?;
        let value = |key: &&str| {
            let rows =
                reply.rows.iter().filter(|row| row.first().and_then(Option::as_deref) == Some(key));
            observe_number(rows.map(|row| row.last().and_then(Option::as_deref)))
        };
        Ok(keys.iter().map(value).collect())
    }
}

impl ServerConnection for SqlSession {
    fn is_idle(&mut self) -> bool {
        match &mut self.connection {
            SqlConnection::Postgres(connection) => connection.transport.is_idle(),
            SqlConnection::Mysql(connection) => connection.transport.is_idle(),
        }
    }

    fn perform<'a>(
        &'a mut self,
        attempt: &'a mut RequestAttempt<'_>,
    ) -> BoxFuture<'a, ObservedValues> {
        Box::pin(async move {
            match self.perform_request(attempt).await {
                Err(error) if !error.breaks_connection => {
                    attempt.is_committing &= !error.is_definite;
                    match self.roll_back().await {
                        Ok(()) => Err(error),
                        Err(_) => Err(error.breaking_connection()),
                    }
                }
                result => result,
            }
        })
    }

    fn inspect(&mut self) -> BoxFuture<'_, Result<ServerFacts, ProtocolError>> {
        Box::pin(self.query_server_facts())
    }

    fn connection_limits(&mut self) -> BoxFuture<'_, Result<Vec<ConnectionLimit>, ProtocolError>> {
        Box::pin(self.query_connection_limits())
    }

    fn set_up(&mut self) -> BoxFuture<'_, Result<(), ProtocolError>> {
        Box::pin(self.create_tables())
    }

    fn count_dropped_keys(
        &mut self,
    ) -> BoxFuture<'_, Result<Option<DroppedKeyCount>, ProtocolError>> {
        Box::pin(self.count_resets_of_unlogged_tables())
    }

    fn clean_up(&mut self) -> BoxFuture<'_, Result<(), ProtocolError>> {
        Box::pin(async move {
            let run_id = self.settings.run_id.clone();
            let run_id = run_id.as_deref();
            for table in table_names(run_id).into_iter().chain([row_table_name(run_id)]) {
                self.query(&format!("drop table if exists {table}")).await?;
            }
            Ok(())
        })
    }
}

/// Creates the error of a transaction that lost against another one.
fn conflict(message: String) -> ProtocolError {
    ProtocolError::rejected(CONFLICT, message)
}

const PRIVILEGE_FIX: &str =
    "grant this user the privileges to create, read, change and drop tables in this database";

const DATABASE_FIX: &str = "create the database, or name one that exists";
