//! One SQL statement with its answer, and its JSON form in a history (docs/formats.md).

use serde::{Deserialize, Serialize};

/// The kinds of statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum StatementKind {
    Select,
    Count,
    /// Selects only the keys, which an index can answer without the table.
    Keys,
    /// Inserts a row unless its key is taken.
    Insert,
    Upsert,
    Update,
    Delete,
}

impl StatementKind {
    pub(super) fn is_write(self) -> bool {
        !matches!(self, StatementKind::Select | StatementKind::Count | StatementKind::Keys)
    }

    /// Returns whether the statement looks up one key in the unique index.
    pub(super) fn is_keyed(self) -> bool {
        matches!(self, StatementKind::Insert | StatementKind::Upsert)
    }

    fn sets_value(self) -> bool {
        self.is_keyed() || self == StatementKind::Update
    }
}

/// The column that a predicate tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum PredicateColumn {
    #[serde(rename = "k")]
    Key,
    #[serde(rename = "v")]
    Value,
}

/// `column BETWEEN low AND high`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RangePredicate(pub(super) PredicateColumn, pub(super) i64, pub(super) i64);

impl RangePredicate {
    pub(super) fn for_key(key: i64) -> RangePredicate {
        RangePredicate(PredicateColumn::Key, key, key)
    }

    /// Returns whether a row matches. A row without a value does not exist.
    pub(super) fn matches(self, key: i64, value: Option<i64>) -> bool {
        let RangePredicate(column, low, high) = self;
        let tested = |value| if column == PredicateColumn::Key { key } else { value };
        value.is_some_and(|value| (low..=high).contains(&tested(value)))
    }
}

/// A row in an answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(i64, i64, Vec<i64>)", into = "(i64, i64, Vec<i64>)")]
pub(super) struct ReturnedRow {
    pub(super) key: i64,
    pub(super) value: i64,
    /// The IDs of the writes that made this version, oldest first. The first identifies the row,
    /// because a key can be deleted and inserted again.
    pub(super) trail: Vec<i64>,
}

impl From<(i64, i64, Vec<i64>)> for ReturnedRow {
    fn from((key, value, trail): (i64, i64, Vec<i64>)) -> ReturnedRow {
        ReturnedRow { key, value, trail }
    }
}

impl From<ReturnedRow> for (i64, i64, Vec<i64>) {
    fn from(row: ReturnedRow) -> (i64, i64, Vec<i64>) {
        (row.key, row.value, row.trail)
    }
}

impl ReturnedRow {
    /// Returns the ID of the write that inserted the row. Parsing rejects empty trails.
    pub(super) fn id(&self) -> i64 {
        self.trail[0]
    }
}

/// What a statement returned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum StatementAnswer {
    /// The client got no answer.
    Missing,
    /// The rows that were selected or written. A delete returns them as they were.
    Rows(Vec<ReturnedRow>),
    Count(u32),
    Keys(Vec<i64>),
    /// Data that no client wrote, such as a null.
    Garbage(String),
}

/// A statement of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RecordedStatement {
    pub(super) kind: StatementKind,
    /// For an insert or an upsert, this selects its key.
    pub(super) predicate: RangePredicate,
    /// The value that the statement sets.
    pub(super) value: Option<i64>,
    /// The ID of a write, which is unique in its group.
    pub(super) write: Option<i64>,
    /// Whether the statement was rolled back to a savepoint.
    pub(super) is_undone: bool,
    /// Whether the statement is a final read, which must see every acknowledged commit.
    pub(super) is_final: bool,
    pub(super) answer: StatementAnswer,
}

impl RecordedStatement {
    pub(super) fn rows(&self) -> &[ReturnedRow] {
        match &self.answer {
            StatementAnswer::Rows(rows) => rows,
            _ => &[],
        }
    }

    /// Returns whether the statement changed a row.
    pub(super) fn has_effect(&self) -> bool {
        self.kind.is_write() && !self.is_undone && !self.rows().is_empty()
    }

    pub(super) fn is_refused_insert(&self) -> bool {
        self.kind == StatementKind::Insert && self.rows().is_empty()
    }

    /// Returns whether the statement is an insert that was answered with a refusal.
    pub(super) fn found_key_taken(&self) -> bool {
        self.kind == StatementKind::Insert && self.answer == StatementAnswer::Rows(Vec::new())
    }

    /// Returns the trail of `row` as the statement found it. It is empty for an inserted row.
    pub(super) fn trail_before<'a>(&self, row: &'a ReturnedRow) -> &'a [i64] {
        &row.trail[..row.trail.len() - usize::from(self.kind.sets_value())]
    }

    /// Returns the trail of `row` as the statement left it. A delete is a row's last version.
    pub(super) fn trail_after(&self, row: &ReturnedRow) -> impl Iterator<Item = i64> {
        let delete = self.write.filter(|_| self.kind == StatementKind::Delete);
        row.trail.iter().copied().chain(delete)
    }

    /// Returns whether both statements ask the same, whatever their answers are.
    pub(super) fn asks_same_as(&self, other: &RecordedStatement) -> bool {
        let request = |it: &Self| (it.kind, it.predicate, it.value, it.write, it.is_undone);
        request(self) == request(other)
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StatementJson {
    f: StatementKind,
    #[serde(rename = "where", skip_serializing_if = "Option::is_none")]
    predicate: Option<RangePredicate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    k: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    v: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    w: Option<i64>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    undone: bool,
    #[serde(default, rename = "final", skip_serializing_if = "std::ops::Not::not")]
    is_final: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    rows: Option<Vec<ReturnedRow>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    n: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    keys: Option<Vec<i64>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    garbage: Option<String>,
}

impl StatementJson {
    fn validate(self) -> Result<RecordedStatement, &'static str> {
        let kind = self.f;
        let predicate = match (kind.is_keyed(), self.k, self.predicate) {
            (true, Some(key), None) => RangePredicate::for_key(key),
            (false, None, Some(predicate)) => predicate,
            _ => return Err("`insert` and `upsert` need `k`, and the other statements `where`"),
        };
        if self.w.is_some() != kind.is_write() || self.v.is_some() != kind.sets_value() {
            return Err("only writes have `w`, and only `insert`, `upsert` and `update` have `v`");
        }
        let has_rows = !matches!(kind, StatementKind::Count | StatementKind::Keys);
        let answer = match (self.rows, self.n, self.keys, self.garbage) {
            (None, None, None, None) => StatementAnswer::Missing,
            (None, None, None, Some(text)) => StatementAnswer::Garbage(text),
            (Some(rows), None, None, None) if has_rows => {
                match rows.iter().any(|row| row.trail.is_empty()) {
                    true => StatementAnswer::Garbage("a row with an empty trail".into()),
                    false => StatementAnswer::Rows(rows),
                }
            }
            (None, Some(n), None, None) if kind == StatementKind::Count => {
                StatementAnswer::Count(n)
            }
            (None, None, Some(keys), None) if kind == StatementKind::Keys => {
                StatementAnswer::Keys(keys)
            }
            _ => return Err("`count` returns `n`, `keys` returns `keys`, and the others `rows`"),
        };
        let (value, write, is_undone, is_final) = (self.v, self.w, self.undone, self.is_final);
        Ok(RecordedStatement { kind, predicate, value, write, is_undone, is_final, answer })
    }
}

/// Parses the value of a history line.
pub(super) fn parse_statements(json: &str) -> Result<Vec<RecordedStatement>, String> {
    let all: Vec<StatementJson> = serde_json::from_str(json).map_err(|error| {
        let text = error.to_string();
        match text.rsplit_once(" at line ").map_or(&*text, |(what, _)| what) {
            "trailing characters" => {
                "`where` must be `[column, lowest, highest]`, and a row `[k, v, trail]`".to_owned()
            }
            what => what.to_owned(),
        }
    })?;
    all.into_iter().map(|it| it.validate().map_err(str::to_owned)).collect()
}

/// Formats statements as the value of an invocation or, `with_answers`, of a completion.
pub(super) fn format_statements(statements: &[RecordedStatement], with_answers: bool) -> String {
    let to_json = |statement: &RecordedStatement| {
        let is_keyed = statement.kind.is_keyed();
        let mut json = StatementJson {
            f: statement.kind,
            predicate: (!is_keyed).then_some(statement.predicate),
            k: is_keyed.then_some(statement.predicate.1),
            v: statement.value,
            w: statement.write,
            undone: statement.is_undone,
            is_final: statement.is_final,
            rows: None,
            n: None,
            keys: None,
            garbage: None,
        };
        match statement.answer.clone() {
            _ if !with_answers => {}
            StatementAnswer::Missing => {}
            StatementAnswer::Rows(rows) => json.rows = Some(rows),
            StatementAnswer::Count(n) => json.n = Some(n),
            StatementAnswer::Keys(keys) => json.keys = Some(keys),
            StatementAnswer::Garbage(text) => json.garbage = Some(text),
        }
        json
    };
    let all: Vec<StatementJson> = statements.iter().map(to_json).collect();
    serde_json::to_string(&all).expect("a statement has only string keys")
}
