//! The tables and SQL statements of the workloads, in the dialects of PostgreSQL and MySQL.

use squall_workloads::{ClientFunction, ClientMicroOp, ClientOperation, OperationArgument};

use super::super::ProtocolSettings;
use super::super::error::{ProtocolError, UNSUPPORTED};
use crate::support::server_url::WireProtocol;

/// An isolation level as SQL names it. What it guarantees depends on the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::stores) enum SqlIsolation {
    Serializable,
    RepeatableRead,
    ReadCommitted,
}

impl SqlIsolation {
    /// The values of the setting `isolation`, from strongest to weakest.
    pub(in crate::stores) const NAMES: [&str; 3] =
        ["serializable", "repeatable-read", "read-committed"];

    /// Parses a level in any case, with a space, `-` or `_` between its words.
    pub(in crate::stores) fn parse(text: &str) -> Option<SqlIsolation> {
        let text = text.to_ascii_lowercase().replace(['-', '_'], " ");
        [SqlIsolation::Serializable, SqlIsolation::RepeatableRead, SqlIsolation::ReadCommitted]
            .into_iter()
            .find(|level| level.sql() == text)
    }

    pub(in crate::stores) fn sql(self) -> &'static str {
        match self {
            SqlIsolation::Serializable => "serializable",
            SqlIsolation::RepeatableRead => "repeatable read",
            SqlIsolation::ReadCommitted => "read committed",
        }
    }
}

/// Returns the tables of a run: those of its registers, counters, sets, lists and accounts.
pub(in crate::stores) fn table_names(run_id: Option<&str>) -> [String; 5] {
    let infix = run_id.map(|id| format!("{id}_")).unwrap_or_default();
    ["registers", "counters", "sets", "lists", "accounts"]
        .map(|name| format!("squall_{infix}{name}"))
}

/// Returns the table of the `sql` workload, which exists only in runs with that workload.
pub(in crate::stores) fn row_table_name(run_id: Option<&str>) -> String {
    run_id.map_or_else(|| "squall_rows".into(), |id| format!("squall_{id}_rows"))
}

/// Writes the statements for one run's tables.
pub(super) struct SqlStatements {
    is_mysql: bool,
    registers: String,
    counters: String,
    sets: String,
    lists: String,
    accounts: String,
}

fn unsupported(request: &dyn std::fmt::Display) -> ProtocolError {
    ProtocolError::rejected(UNSUPPORTED, format!("the SQL client cannot send `{request}`"))
}

impl SqlStatements {
    pub(super) fn new(settings: &ProtocolSettings) -> SqlStatements {
        let [registers, counters, sets, lists, accounts] = table_names(settings.run_id.as_deref());
        let is_mysql = settings.protocol == WireProtocol::Mysql;
        SqlStatements { is_mysql, registers, counters, sets, lists, accounts }
    }

    /// Returns `key` as a literal. A scripted plan may have any key, and what a backslash means
    /// depends on server settings, so unusual characters are replaced by their code.
    fn literal(key: &str) -> String {
        let mut literal = String::from('\'');
        for character in key.chars() {
            match character {
                'a'..='z' | 'A'..='Z' | '0'..='9' | '-' | '_' | '.' => literal.push(character),
                _ => literal += &format!("~{:x}~", u32::from(character)),
            }
        }
        literal + "'"
    }

    /// Returns statements that create the tables and need all privileges of the run. The one for
    /// the clean-up comes first, so that no table is created that cannot be dropped.
    pub(super) fn set_up(&self) -> [String; 9] {
        let (key, text, engine) = match self.is_mysql {
            true => ("varbinary(255)", "mediumtext", " engine = InnoDB"),
            false => ("text", "text", ""),
        };
        let create = |table: &str, value: &str, primary: &str| {
            format!(
                "create table if not exists {table} (k {key} not null, v {value} not null, \
                 primary key ({primary})){engine}"
            )
        };
        [
            format!("drop table if exists {}_probe", self.registers),
            create(&self.registers, "bigint", "k"),
            create(&self.counters, "bigint", "k"),
            create(&self.sets, "bigint", "k, v"),
            create(&self.lists, text, "k"),
            create(&self.accounts, "bigint", "k"),
            self.write("squall-probe", 0),
            select(&self.registers, "squall-probe"),
            format!("delete from {} where k = 'squall-probe'", self.registers),
        ]
    }

    /// Inserts the row `(key, first)`, or sets its value to the expression `next`.
    fn upsert(&self, table: &str, key: &str, first: &str, next: &str) -> String {
        let clause = match self.is_mysql {
            true => "on duplicate key update",
            false => "on conflict (k) do update set",
        };
        let key = SqlStatements::literal(key);
        format!("insert into {table} (k, v) values ({key}, {first}) {clause} v = {next}")
    }

    fn write(&self, key: &str, value: i64) -> String {
        let value = value.to_string();
        self.upsert(&self.registers, key, &value, &value)
    }

    fn add(&self, table: &str, key: &str, (opening, amount): (i64, i64)) -> String {
        let first = opening.saturating_add(amount).to_string();
        self.upsert(table, key, &first, &format!("{table}.v + {amount}"))
    }

    pub(super) fn for_operation(
        &self,
        operation: &ClientOperation,
    ) -> Result<String, ProtocolError> {
        use OperationArgument::{None as NoArgument, Pair, Value};
        let (SqlStatements { registers, counters, sets, .. }, key) = (self, &*operation.key);
        let literal = || SqlStatements::literal(key);
        let insert = |table: &str, value: i64, mysql_clause: &str| {
            let clause = if self.is_mysql { mysql_clause } else { " on conflict do nothing" };
            format!("insert into {table} (k, v) values ({}, {value}){clause}", literal())
        };
        Ok(match (operation.f, operation.argument) {
            (ClientFunction::Read, _) => select(registers, key),
            (ClientFunction::ReadCounter, _) => select(counters, key),
            (ClientFunction::ReadSet, _) => select(sets, key),
            (ClientFunction::Write, Value(value)) => self.write(key, value),
            (ClientFunction::Write, NoArgument) => {
                format!("delete from {registers} where k = {}", literal())
            }
            (ClientFunction::Cas, Pair(None, new)) => insert(registers, new, ""),
            (ClientFunction::Cas, Pair(Some(old), new)) => {
                format!("update {registers} set v = {new} where k = {} and v = {old}", literal())
            }
            (ClientFunction::Increment, Value(amount)) => self.add(counters, key, (0, amount)),
            (ClientFunction::AddElement, Value(element)) => {
                insert(sets, element, " on duplicate key update v = v")
            }
            _ => return Err(unsupported(operation)),
        })
    }

    pub(super) fn for_step(
        &self,
        step: &ClientMicroOp,
        reads_accounts: bool,
    ) -> Result<String, ProtocolError> {
        let lists = &self.lists;
        Ok(match step {
            ClientMicroOp::Read { key } if reads_accounts => self.read_account(key),
            ClientMicroOp::Read { key } => select(&self.registers, key),
            ClientMicroOp::ReadList { key } => select(lists, key),
            ClientMicroOp::Write { key, value } => self.write(key, *value),
            ClientMicroOp::Append { key, value } => {
                let item = format!("'{value},'");
                let next = match self.is_mysql {
                    true => format!("concat(v, {item})"),
                    false => format!("{lists}.v || {item}"),
                };
                self.upsert(lists, key, &item, &next)
            }
            ClientMicroOp::Add { key, amount, opening } => {
                self.add(&self.accounts, key, (*opening, *amount))
            }
            _ => return Err(unsupported(step)),
        })
    }

    pub(super) fn read_account(&self, key: &str) -> String {
        select(&self.accounts, key)
    }

    /// Selects the smallest range of registers that contains `keys`.
    pub(super) fn read_range(&self, keys: &[&str]) -> String {
        let literals: Vec<String> = keys.iter().map(|key| SqlStatements::literal(key)).collect();
        let range = match (self.is_mysql, literals.iter().min(), literals.iter().max()) {
            (true, Some(first), Some(last)) => format!("{first} and {last}"),
            // Only the server knows the order of its collation.
            _ => format!("least({0}) and greatest({0})", literals.join(", ")),
        };
        format!("select k, v from {} where k between {range}", self.registers)
    }
}

fn select(table: &str, key: &str) -> String {
    format!("select v from {table} where k = {}", SqlStatements::literal(key))
}
