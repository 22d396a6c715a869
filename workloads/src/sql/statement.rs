//! An SQL statement of the workload, and its answer. Their serialized forms are those of the history.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::client::ObservedValue;

/// The kind of an SQL statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum SqlStatementKind {
    /// Selects the matching rows.
    Select,
    /// Counts the matching rows.
    Count,
    /// Selects the keys of the matching rows, which an index can do without the table.
    Keys,
    /// Inserts a row, unless its key is taken.
    Insert,
    /// Inserts a row, or updates the row that has its key.
    Upsert,
    /// Updates the matching rows.
    Update,
    /// Deletes the matching rows.
    Delete,
}

impl SqlStatementKind {
    /// Returns whether statements of this kind leave the table unchanged.
    pub fn is_read(self) -> bool {
        matches!(self, SqlStatementKind::Select | SqlStatementKind::Count | SqlStatementKind::Keys)
    }

    /// Returns whether statements of this kind can create a row.
    pub fn inserts(self) -> bool {
        matches!(self, SqlStatementKind::Insert | SqlStatementKind::Upsert)
    }
}

/// The column that a predicate tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SqlColumn {
    /// `k`, which is unique within a group.
    #[serde(rename = "k")]
    Key,
    /// `v`, which updates change.
    #[serde(rename = "v")]
    Value,
}

/// The predicate `column BETWEEN low AND high`.
pub(super) type SqlRange = (SqlColumn, i64, i64);

/// One statement, on the rows of one group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SqlStatement {
    /// What the statement does.
    #[serde(rename = "f")]
    pub kind: SqlStatementKind,
    /// The rows that it selects. Inserts and upserts have a key instead.
    #[serde(rename = "where", default, skip_serializing_if = "Option::is_none")]
    pub range: Option<SqlRange>,
    /// The key of an insert or an upsert.
    #[serde(rename = "k", default, skip_serializing_if = "Option::is_none")]
    pub key: Option<i64>,
    /// The value that it sets.
    #[serde(rename = "v", default, skip_serializing_if = "Option::is_none")]
    pub value: Option<i64>,
    /// The ID of a write, which is unique in the group. It is appended to the trail of each row.
    #[serde(rename = "w", default, skip_serializing_if = "Option::is_none")]
    pub write: Option<i64>,
    /// Whether the client rolls the statement back to a savepoint.
    #[serde(rename = "undone", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_undone: bool,
    /// Whether this is a final read, which a primary must answer.
    #[serde(rename = "final", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_final: bool,
}

impl SqlStatement {
    /// Creates a select, a count or a read of keys.
    pub fn read(kind: SqlStatementKind, range: SqlRange) -> SqlStatement {
        let (key, value, write) = (None, None, None);
        SqlStatement {
            kind,
            range: Some(range),
            key,
            value,
            write,
            is_undone: false,
            is_final: false,
        }
    }

    /// Creates a write with the ID `write`. An insert or an upsert takes its key from the start of
    /// `range`, and a delete ignores `value`.
    pub fn write(kind: SqlStatementKind, range: SqlRange, value: i64, write: i64) -> SqlStatement {
        SqlStatement {
            range: (!kind.inserts()).then_some(range),
            key: kind.inserts().then_some(range.1),
            value: (kind != SqlStatementKind::Delete).then_some(value),
            write: Some(write),
            ..SqlStatement::read(kind, range)
        }
    }
}

impl fmt::Display for SqlStatement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{:?}", self.kind).to_lowercase())?;
        match (self.range, self.key) {
            (Some((SqlColumn::Key, low, high)), _) => write!(f, " k {low}..{high}"),
            (Some((SqlColumn::Value, low, high)), _) => write!(f, " v {low}..{high}"),
            (None, key) => write!(f, " k {}", key.unwrap_or_default()),
        }
    }
}

/// A row: its key, its value, and the IDs of the writes that made it.
pub type SqlRow = (i64, i64, Vec<i64>);

/// What a statement returned.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SqlAnswer {
    /// The rows that were selected or written. A delete returns them as they were.
    Rows(Vec<SqlRow>),
    /// The result of a count.
    #[serde(rename = "n")]
    Count(u32),
    /// The keys that were selected.
    Keys(Vec<i64>),
    /// Data that no client wrote, such as a null. The checker reports it as a violation.
    Garbage(String),
}

impl From<SqlAnswer> for ObservedValue {
    /// Rows become one list, in which each has its key, its value, the length of its trail, and the
    /// trail.
    fn from(answer: SqlAnswer) -> ObservedValue {
        match answer {
            SqlAnswer::Count(n) => ObservedValue::Number(n.into()),
            SqlAnswer::Keys(keys) => ObservedValue::List(keys),
            SqlAnswer::Garbage(text) => ObservedValue::foreign(&text),
            SqlAnswer::Rows(rows) => {
                let flatten = |(key, value, trail): SqlRow| {
                    [key, value, trail.len() as i64].into_iter().chain(trail)
                };
                ObservedValue::List(rows.into_iter().flat_map(flatten).collect())
            }
        }
    }
}

impl SqlAnswer {
    /// Reverses the conversion into an [`ObservedValue`], for a statement of this `kind`.
    pub fn from_observed(kind: SqlStatementKind, observed: &ObservedValue) -> Option<SqlAnswer> {
        Some(match (kind, observed) {
            (_, ObservedValue::Nothing) => return None,
            (_, ObservedValue::Foreign(text)) => SqlAnswer::Garbage(text.clone()),
            (_, ObservedValue::Number(n)) => SqlAnswer::Count(u32::try_from(*n).ok()?),
            (SqlStatementKind::Keys, ObservedValue::List(keys)) => SqlAnswer::Keys(keys.clone()),
            (_, ObservedValue::List(list)) => {
                let (mut rows, mut rest) = (Vec::new(), &list[..]);
                while let [key, value, length, after @ ..] = rest {
                    let trail;
                    (trail, rest) = after.split_at_checked(usize::try_from(*length).ok()?)?;
                    rows.push((*key, *value, trail.to_vec()));
                }
                SqlAnswer::Rows(rows)
            }
        })
    }
}
