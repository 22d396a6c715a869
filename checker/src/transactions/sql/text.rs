//! Formats statements and their answers as SQL.

use super::group::SqlTransaction;
use super::statement::{
    PredicateColumn, RangePredicate, RecordedStatement, ReturnedRow, StatementAnswer, StatementKind,
};

pub(super) fn format_row(row: &ReturnedRow) -> String {
    let trail: Vec<String> = row.trail.iter().map(i64::to_string).collect();
    format!("({}, {}, '{}')", row.key, row.value, trail.join(" "))
}

fn format_predicate(RangePredicate(column, low, high): RangePredicate) -> String {
    let column = if column == PredicateColumn::Key { "k" } else { "v" };
    match low == high {
        true => format!("{column} = {low}"),
        false => format!("{column} BETWEEN {low} AND {high}"),
    }
}

/// Returns a short name for a statement, such as `SELECT WHERE v = 1`.
pub(super) fn name_statement(statement: &RecordedStatement) -> String {
    let predicate = format_predicate(statement.predicate);
    match statement.kind {
        StatementKind::Select => format!("SELECT WHERE {predicate}"),
        StatementKind::Count => format!("count(*) WHERE {predicate}"),
        StatementKind::Keys => format!("SELECT k WHERE {predicate}"),
        StatementKind::Insert => format!("INSERT of {predicate}"),
        StatementKind::Upsert => format!("upsert of {predicate}"),
        StatementKind::Update => format!("UPDATE WHERE {predicate}"),
        StatementKind::Delete => format!("DELETE WHERE {predicate}"),
    }
}

fn format_request(statement: &RecordedStatement) -> String {
    let predicate = format_predicate(statement.predicate);
    let (value, write) = (statement.value.unwrap_or(0), statement.write.unwrap_or(0));
    let insert = format!("INSERT INTO t VALUES ({}, {value}, '{write}')", statement.predicate.1);
    match statement.kind {
        StatementKind::Select => format!("SELECT k, v, trail FROM t WHERE {predicate}"),
        StatementKind::Count => format!("SELECT count(*) FROM t WHERE {predicate}"),
        StatementKind::Keys => format!("SELECT k FROM t WHERE {predicate}"),
        StatementKind::Insert => format!("{insert} ON CONFLICT DO NOTHING"),
        StatementKind::Upsert => format!("{insert} ON CONFLICT DO UPDATE"),
        StatementKind::Update => {
            format!("UPDATE t SET v = {value}, trail = trail || ' {write}' WHERE {predicate}")
        }
        StatementKind::Delete => format!("DELETE FROM t WHERE {predicate}"),
    }
}

pub(super) fn format_answer(statement: &RecordedStatement) -> String {
    let join = |items: Vec<String>| match items.is_empty() {
        true => "no rows".to_owned(),
        false => items.join(", "),
    };
    match &statement.answer {
        StatementAnswer::Missing => "no answer".into(),
        StatementAnswer::Garbage(text) => text.escape_debug().to_string(),
        StatementAnswer::Count(n) => n.to_string(),
        StatementAnswer::Keys(keys) => join(keys.iter().map(|key| format!("k = {key}")).collect()),
        _ if statement.is_refused_insert() => "not inserted".into(),
        StatementAnswer::Rows(rows) => join(rows.iter().map(format_row).collect()),
    }
}

/// Formats a transaction with one statement on each line.
pub(super) fn format_transaction(transaction: &SqlTransaction) -> String {
    let line = |statement: &RecordedStatement| {
        let undone = if statement.is_undone { ", rolled back to a savepoint" } else { "" };
        format!("{} → {}{undone}", format_request(statement), format_answer(statement))
    };
    transaction.statements.iter().map(line).collect::<Vec<_>>().join("\n")
}
