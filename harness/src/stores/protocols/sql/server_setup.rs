//! Creates the tables of a run in a way that spares the other users of an SQL server.

use std::sync::atomic::Ordering;

use squall_checker::history::mark::KeyDropCause;

use super::super::error::ProtocolError;
use super::super::{ConnectionLimit, DroppedKeyCount, LiveTerms, SideEffect};
use super::{DEFAULT_DATABASE, SqlSession, table_names};

/// Each row has a limit's name, its value and its use. A value of 0 or less means no limit.
const POSTGRES_LIMITS: &str = "select '`max_connections`', current_setting('max_connections')::int \
    - (select sum(setting::int) from pg_settings where name like '%reserved_connections'), \
    sum(numbackends) from pg_stat_database \
    union all select 'the connection limit of the role', rolconnlimit, (select count(*) from \
    pg_stat_activity where usename = rolname) from pg_roles where rolname = session_user and not \
    rolsuper \
    union all select 'the connection limit of the database', datconnlimit, numbackends from \
    pg_database join pg_stat_database using (datname) where datname = current_database()";

const MYSQL_USER_LIMIT: &str = "select '`max_user_connections`', @@max_user_connections, count(*) \
    from information_schema.processlist where user = substring_index(user(), '@', 1)";

/// The key of a row in the table of counters that only a reset of unlogged tables removes.
const CANARY: &str = "'squall-canary'";

impl SqlSession {
    fn tables(&self) -> [String; 5] {
        table_names(self.settings.run_id.as_deref())
    }

    /// Makes a statement that creates a table create an unlogged one, if the run needs that.
    pub(super) fn with_table_kind(&self, statement: &str) -> String {
        match statement.strip_prefix("create table") {
            Some(rest) if self.settings.has_unlogged_tables() => {
                format!("create unlogged table{rest}")
            }
            _ => statement.to_owned(),
        }
    }

    pub(super) async fn create_tables(&mut self) -> Result<(), ProtocolError> {
        if !self.is_postgres() && self.settings.database.is_none() {
            self.query(&format!("create database if not exists {DEFAULT_DATABASE}")).await?;
            self.query(&format!("use {DEFAULT_DATABASE}")).await?;
        }
        self.settings.record_created_data();
        for statement in self.statements.set_up() {
            self.query(&self.with_table_kind(&statement)).await?;
        }
        let [registers, counters, ..] = self.tables();
        if self.settings.has_unlogged_tables() {
            let insert =
                format!("insert into {counters} values ({CANARY}, 0) on conflict do nothing");
            self.query(&insert).await?;
        }
        // `enforce_storage_engine` and `sql_mode` can replace InnoDB without an error.
        let engine = format!(
            "select engine from information_schema.tables join information_schema.engines using \
             (engine) where table_schema = database() and table_name = '{registers}' and \
             transactions = 'NO'"
        );
        if !self.is_postgres()
            && let Some(engine) = self.query_text(&engine).await?
        {
            return Err(ProtocolError::misconfigured(
                format!("the server creates {engine} tables, which a rollback does not undo"),
                "let the server create InnoDB tables",
            ));
        }
        Ok(())
    }

    /// Returns the publications that would include a new table. An event trigger may add it to
    /// one, so this creates a table and rolls that back.
    async fn publications_of_new_table(
        &mut self,
        kind: &str,
    ) -> Result<Option<String>, ProtocolError> {
        let table = format!("{}_probe", self.tables()[0]);
        let probe = format!(
            "begin; create {kind} {table} (k int primary key); select string_agg(pubname::text, \
             '`, `') from pg_publication_tables where tablename = '{table}'; rollback"
        );
        let reply = self.query(&probe).await;
        if !reply.as_ref().is_err_and(|error| error.breaks_connection) {
            self.roll_back().await?;
            // Not every product rolls back a `create`.
            self.try_query(&format!("drop table if exists {table}")).await?;
        }
        Ok(reply?.value().map(str::to_owned))
    }

    /// A subscriber stops at the first row of a table that it lacks. No publication includes
    /// unlogged tables, but those reach no standby and survive no crash, so they suit only a run
    /// without faults on one `is_plain` PostgreSQL. Returns the refusal of any other run.
    pub(super) async fn avoid_publications(
        &mut self,
        terms: &LiveTerms,
        is_plain: bool,
    ) -> Result<Option<ProtocolError>, ProtocolError> {
        let refuse = |cause, remedy| Ok(terms.refuse(SideEffect::Replication, cause, remedy));
        match self.query("select 1 from pg_publication limit 1").await {
            Err(error) if error.breaks_connection => return Err(error),
            Err(error) if error.code == "42501" => {
                let cause =
                    format!("cannot tell whether a publication includes new tables: {error}");
                return refuse(cause, "let this user read `pg_publication`");
            }
            Ok(reply) if !reply.rows.is_empty() => {}
            _ => return Ok(None),
        }
        let Some(names) = self.publications_of_new_table("table").await? else { return Ok(None) };
        let needs_log =
            terms.has_faults || self.settings.has_several_nodes || self.settings.reads_replicas;
        if is_plain
            && !needs_log
            && matches!(self.publications_of_new_table("unlogged table").await, Ok(None))
        {
            self.settings.shared.has_unlogged_tables.store(true, Ordering::Relaxed);
            return Ok(None);
        }
        refuse(
            format!(
                "the publication `{names}` would include the run's tables, and a subscriber that \
                 lacks them would stop applying all changes"
            ),
            match is_plain && needs_log {
                true => "use a database that is not published, or one server and `--faults none`",
                false => "use a database or a schema that is not published",
            },
        )
    }

    pub(super) async fn count_resets_of_unlogged_tables(
        &mut self,
    ) -> Result<Option<DroppedKeyCount>, ProtocolError> {
        if !self.settings.has_unlogged_tables() {
            return Ok(None);
        }
        let [_, counters, ..] = self.tables();
        let reply = self.try_query(&format!("select 1 from {counters} where k = {CANARY}")).await?;
        let total = |reply: super::SqlReply| Some(reply.rows.is_empty().into());
        Ok(reply.map(|it| DroppedKeyCount::new(KeyDropCause::UnloggedTables, total(it))))
    }

    pub(super) async fn query_connection_limits(
        &mut self,
    ) -> Result<Vec<ConnectionLimit>, ProtocolError> {
        let mut queries = vec![POSTGRES_LIMITS.to_owned()];
        if !self.is_postgres() {
            let status = self.try_query("show global status like 'Threads_connected'").await?;
            let n_open = status.and_then(|it| it.rows.first()?.last()?.as_ref()?.parse().ok());
            let n_open: u64 = n_open.unwrap_or(1);
            let server_limit = format!("select '`max_connections`', @@max_connections, {n_open}");
            queries = vec![server_limit, MYSQL_USER_LIMIT.into()];
        }
        let parse = |row: &Vec<Option<String>>| {
            let [Some(name), Some(limit), Some(n_open)] = &row[..] else { return None };
            let limit = limit.parse().ok().filter(|limit| *limit > 0)?;
            Some(ConnectionLimit { name: name.clone(), limit, n_open: n_open.parse().ok()? })
        };
        let mut limits = Vec::new();
        for query in queries {
            limits.extend(
                self.try_query(&query).await?.unwrap_or_default().rows.iter().filter_map(parse),
            );
        }
        Ok(limits)
    }
}
