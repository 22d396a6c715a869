//! The table, the query plans and the statements of one run.
//!
//! They decide which bugs can show. PostgreSQL locks index pages, for example, so in a small table
//! all transactions conflict, and a missing lock goes unnoticed.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::statement::SqlStatementKind::{
    self, Count, Delete, Insert, Keys, Select, Update, Upsert,
};
use crate::rng::SeekableRng;

/// The secondary index, named after its columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum SqlIndex {
    /// No secondary index.
    #[serde(rename = "none")]
    None,
    /// An index that all groups share.
    #[serde(rename = "v")]
    Value,
    /// An index that does not cover the key.
    #[serde(rename = "g,v")]
    GroupValue,
    /// A covering index, in which the rows of a group are neighbours.
    #[serde(rename = "g,v,k")]
    GroupValueKey,
    /// A covering index, in which filler rows put each value on a page of its own.
    #[serde(rename = "v,g,k")]
    ValueGroupKey,
}

/// The primary key, named after its columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum SqlPrimaryKey {
    /// The rows of a group are neighbours.
    #[serde(rename = "g,k")]
    GroupKey,
    /// The rows of a group are spread over the index.
    #[serde(rename = "k,g")]
    KeyGroup,
}

/// The kind of scan that the query planner is told to prefer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SqlPlanner {
    /// The server decides.
    Default,
    /// Index scans and index-only scans.
    Index,
    /// Bitmap scans in PostgreSQL, and the secondary index in MySQL.
    Bitmap,
    /// Sequential scans in PostgreSQL, and the primary key in MySQL.
    Table,
}

/// The table, the query plans and the statements of the `sql` workload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SqlShape {
    /// The columns of the primary key.
    pub primary_key: SqlPrimaryKey,
    /// The columns of the secondary index.
    pub index: SqlIndex,
    /// Number of rows that no transaction touches.
    pub filler: u32,
    /// Whether rows are padded, so that few share a page.
    pub sparse: bool,
    /// The kind of scan to prefer.
    pub planner: SqlPlanner,
    /// Number of different keys in a group.
    pub keys: u32,
    /// Number of different values.
    pub values: u32,
    /// Whether every insert has a new key, so that no key is deleted and inserted again.
    pub fresh_keys: bool,
    /// The kinds of statements. A kind that is listed twice is twice as frequent.
    pub statements: Vec<SqlStatementKind>,
    /// Percentage of writes that are rolled back to a savepoint.
    pub savepoints: u32,
    /// How many milliseconds a count sleeps for each row.
    pub count_delay: u32,
}

impl Default for SqlShape {
    fn default() -> SqlShape {
        SqlShape {
            primary_key: SqlPrimaryKey::GroupKey,
            index: SqlIndex::GroupValueKey,
            filler: 0,
            sparse: false,
            planner: SqlPlanner::Default,
            keys: 6,
            values: 6,
            fresh_keys: false,
            statements: vec![
                Select, Select, Select, Count, Keys, Insert, Insert, Upsert, Update, Update, Delete,
            ],
            savepoints: 3,
            count_delay: 0,
        }
    }
}

/// Draws one choice after another.
struct ShapeRng(SeekableRng, u64);

impl ShapeRng {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        self.1 += 1;
        choices[self.0.sample_at(self.1, choices.len() as u64) as usize]
    }
}

impl SqlShape {
    /// Returns the shape that `seed` selects.
    pub fn draw(seed: u64) -> SqlShape {
        use SqlIndex::{GroupValue, GroupValueKey, Value, ValueGroupKey};
        use SqlPlanner::{Bitmap, Index, Table};
        let mut rng = ShapeRng(SeekableRng::new(seed, "sql.shape", 0), 0);
        let index = rng.pick(&[
            SqlIndex::None,
            Value,
            GroupValue,
            GroupValueKey,
            GroupValueKey,
            ValueGroupKey,
            ValueGroupKey,
        ]);
        let planner =
            rng.pick(&[SqlPlanner::Default, SqlPlanner::Default, Index, Index, Bitmap, Table]);
        // A scan that passes the rows of other groups must stay short.
        let scans_group = planner != Table && !matches!(index, SqlIndex::None | Value);
        let primary_key = rng.pick(&[SqlPrimaryKey::GroupKey, SqlPrimaryKey::KeyGroup]);
        let sparse = rng.pick(&[false, false, false, scans_group]);
        let filler =
            rng.pick(&[0, 200, 8_000]).min(if scans_group && !sparse { 8_000 } else { 200 });
        let mut statements = SqlShape::default().statements;
        // Without some kinds of statements, the others meet more often.
        let omissions: [&[SqlStatementKind]; 8] =
            [&[], &[], &[], &[], &[Update, Upsert], &[Delete], &[Select, Keys], &[Insert, Count]];
        let omitted = rng.pick(&omissions);
        statements.retain(|kind| !omitted.contains(kind));
        SqlShape {
            primary_key: if scans_group { primary_key } else { SqlPrimaryKey::GroupKey },
            index,
            filler,
            sparse,
            planner,
            keys: rng.pick(&[3, 6]),
            values: rng.pick(&[3, 6]),
            fresh_keys: rng.pick(&[false, false, false, true]),
            statements,
            savepoints: rng.pick(&[3, 3, 20]),
            count_delay: rng.pick(&[0, 0, 0, 2]),
        }
    }

    /// Checks that all fields are within their ranges.
    ///
    /// # Errors
    /// A message that names the field and its range.
    pub fn validate(&self) -> Result<(), String> {
        for (name, value, min, max) in [
            ("filler", self.filler, 0, 50_000),
            ("keys", self.keys, 1, 100),
            ("values", self.values, 1, 100),
            ("savepoints", self.savepoints, 0, 90),
            ("count_delay", self.count_delay, 0, 100),
        ] {
            if !(min..=max).contains(&value) {
                return Err(format!("`{name}` is {value}; it must be from {min} to {max}"));
            }
        }
        match self.statements.iter().any(|kind| kind.inserts()) {
            true => Ok(()),
            false => {
                Err("`statements` needs `insert` or `upsert`, or the table stays empty".into())
            }
        }
    }
}
