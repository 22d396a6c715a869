//! The table and the statements of the `sql` workload, in the dialects of PostgreSQL and MySQL.
//!
//! MySQL has no `RETURNING`, and reading the rows back would take locks that hide bugs. A write
//! therefore appends each row that it finds to the variable `@rows`. Triggers could do the same,
//! but a server with a binary log lets only administrators create them.

use squall_workloads::{
    SqlColumn, SqlIndex, SqlPlanner, SqlPrimaryKey, SqlShape, SqlStatement, SqlStatementKind,
};

/// The group of the first filler row. Each further one has the next lower group.
const FIRST_FILLER_GROUP: i64 = -100;

const FILLER_ROWS_PER_INSERT: usize = 1_000;

/// Writes the SQL for one table.
#[derive(Clone, Copy)]
pub(crate) struct RowStatements<'a> {
    pub(crate) table: &'a str,
    pub(crate) shape: &'a SqlShape,
    pub(crate) is_mysql: bool,
}

impl RowStatements<'_> {
    fn index_columns(self) -> Option<&'static str> {
        match self.shape.index {
            SqlIndex::Value => Some("v"),
            SqlIndex::GroupValue => Some("g, v"),
            SqlIndex::GroupValueKey => Some("g, v, k"),
            SqlIndex::ValueGroupKey => Some("v, g, k"),
            _ => None,
        }
    }

    /// Returns the statements that create the table and its index. They may be repeated.
    pub(crate) fn schema(self) -> Vec<String> {
        let RowStatements { table, shape, is_mysql } = self;
        let key = if shape.primary_key == SqlPrimaryKey::KeyGroup { "k, g" } else { "g, k" };
        let mut columns =
            "g int not null, k int not null, v int not null, trail varchar(2000) not null"
                .to_owned();
        if shape.sparse {
            let width = if is_mysql { "binary(255)" } else { "char(1000)" };
            columns += &format!(", pad {width} not null default ''");
        }
        let create = format!("create table if not exists {table} ({columns}, primary key ({key})");
        let index = self.index_columns();
        if is_mysql {
            let index = index.map(|columns| format!(", key by_value ({columns})"));
            return vec![format!("{create}{}) engine = InnoDB", index.unwrap_or_default())];
        }
        let storage = if shape.sparse { " with (fillfactor = 10)" } else { "" };
        let index = index
            .map(|it| format!("create index if not exists {table}_by_value on {table} ({it})"));
        std::iter::once(format!("{create}){storage}")).chain(index).collect()
    }

    fn insert_unless_taken(self, rows: &str) -> String {
        let insert = format!("into {} (g, k, v, trail) values {rows}", self.table);
        match self.is_mysql {
            true => format!("insert ignore {insert}"),
            false => format!("insert {insert} on conflict do nothing"),
        }
    }

    /// Returns the statements that insert the filler rows. They may be repeated.
    pub(crate) fn filler(self) -> Vec<String> {
        let SqlShape { filler, keys, values, .. } = *self.shape;
        let row = |n: u32| {
            format!("({}, {}, {}, '')", FIRST_FILLER_GROUP - i64::from(n), n % keys, n % values)
        };
        let rows: Vec<String> = (0..filler).map(row).collect();
        rows.chunks(FILLER_ROWS_PER_INSERT)
            .map(|it| self.insert_unless_taken(&it.join(", ")))
            .collect()
    }

    /// Returns the statement that turns off PostgreSQL's statistics for the table. They would show
    /// that `g` alone selects few rows, and predicates on `k` and `v` would then use the same index.
    pub(crate) fn disable_statistics(self) -> Option<String> {
        let columns = ["g", "k", "v"].map(|column| format!("alter {column} set statistics 0"));
        (!self.is_mysql).then(|| format!("alter table {} {}", self.table, columns.join(", ")))
    }

    /// Returns PostgreSQL's planner settings for one transaction. MySQL gets index hints instead.
    pub(crate) fn planner_settings(self) -> Vec<String> {
        let disabled: &[&str] = match self.shape.planner {
            _ if self.is_mysql => &[],
            SqlPlanner::Index => &["seqscan", "bitmapscan"],
            SqlPlanner::Bitmap => &["seqscan", "indexscan", "indexonlyscan"],
            SqlPlanner::Table => &["bitmapscan", "indexscan", "indexonlyscan"],
            _ => &[],
        };
        disabled.iter().map(|scan| format!("set local enable_{scan} = off")).collect()
    }

    /// Returns the table's name, followed by MySQL's hint for a predicate on `column`.
    fn hinted_table(self, column: SqlColumn) -> String {
        let has_index = self.is_mysql && self.index_columns().is_some();
        let hint = match self.shape.planner {
            SqlPlanner::Index | SqlPlanner::Bitmap if has_index && column == SqlColumn::Value => {
                " force index (by_value)"
            }
            SqlPlanner::Table if has_index => " ignore index (by_value)",
            _ => "",
        };
        format!("{}{hint}", self.table)
    }

    /// Returns the SQL of `statement` on the rows of `group`.
    pub(crate) fn statement(self, group: i64, statement: &SqlStatement) -> String {
        let (column, low, high) = statement.range.unwrap_or((SqlColumn::Key, 0, 0));
        let name = if column == SqlColumn::Key { "k" } else { "v" };
        let predicate = match low == high {
            true => format!("g = {group} and {name} = {low}"),
            false => format!("g = {group} and {name} between {low} and {high}"),
        };
        let (table, from) = (self.table, self.hinted_table(column));
        let [key, value, write] =
            [statement.key, statement.value, statement.write].map(Option::unwrap_or_default);
        let row = format!("({group}, {key}, {value}, '{write}')");
        let capture = "@rows := concat(@rows, k, ',', v, ',', trail, ';')";
        // MySQL assigns from left to right, so `@rows` gets the new value and the old trail.
        let change = match self.is_mysql {
            true => format!("v = {value}, trail = concat(trail, ' {write}', left({capture}, 0))"),
            false => format!("v = {value}, trail = {table}.trail || ' {write}'"),
        };
        let upsert = format!("insert into {table} (g, k, v, trail) values {row}");
        let sql = match (statement.kind, self.is_mysql) {
            (SqlStatementKind::Insert, _) => self.insert_unless_taken(&row),
            (SqlStatementKind::Upsert, true) => {
                format!("{upsert} on duplicate key update {change}")
            }
            (SqlStatementKind::Upsert, false) => {
                format!("{upsert} on conflict (g, k) do update set {change}")
            }
            (SqlStatementKind::Update, _) => {
                format!("update {from} set {change} where {predicate}")
            }
            (SqlStatementKind::Delete, false) => format!("delete from {table} where {predicate}"),
            // The server may evaluate the parts of a condition in any order.
            (SqlStatementKind::Delete, true) => format!(
                "delete from {table} where {predicate} and if({predicate}, length({capture}), 0)"
            ),
            (kind, _) => {
                return format!("select {} from {from} where {predicate}", self.columns(kind));
            }
        };
        if self.is_mysql { sql } else { sql + " returning k, v, trail" }
    }

    fn columns(self, kind: SqlStatementKind) -> String {
        let seconds = f64::from(self.shape.count_delay) / 1e3;
        match kind {
            SqlStatementKind::Keys => "k".into(),
            SqlStatementKind::Count if self.shape.count_delay == 0 => "count(*)".into(),
            SqlStatementKind::Count if self.is_mysql => format!("count(sleep({seconds}))"),
            SqlStatementKind::Count => format!("count(pg_sleep({seconds}))"),
            _ => "k, v, trail".into(),
        }
    }
}
