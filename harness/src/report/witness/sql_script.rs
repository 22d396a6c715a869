//! Produces `witness.sql`: the schema and the statements of an SQL counterexample, in the server's
//! dialect, for a bug report.

use serde::Deserialize;
use serde_json::Value;
use squall_checker::history::mark::HistoryHeader;
use squall_checker::transactions::IsolationViolation;
use squall_workloads::{SqlAnswer, SqlShape, SqlStatement};

use crate::plan::recorded::RecordedPlan;
use crate::stores::RowStatements;
use crate::support::codec;
use crate::support::console::formatting::escape_text;
use crate::support::server_url::WireProtocol;

/// The number of the group in the script, whichever it was in the run.
const GROUP: i64 = 0;

/// A line of the counterexample's history.
#[derive(Deserialize)]
struct WitnessEvent {
    #[serde(rename = "type")]
    kind: String,
    time: u64,
    process: u64,
    value: Vec<Value>,
}

fn comment(text: &str) -> String {
    format!("-- {}\n", escape_text(text))
}

fn terminated(statements: impl IntoIterator<Item = String>) -> String {
    statements.into_iter().map(|statement| statement + ";\n").collect()
}

/// Returns the script, or `None` if the transactions are not SQL.
pub(in crate::report) fn sql_script(
    header: Option<&HistoryHeader>,
    violation: &IsolationViolation,
) -> Option<String> {
    violation.is_sql().then_some(())?;
    let plan = header.and_then(RecordedPlan::from_header).and_then(|it| it.whole().ok());
    let standard = SqlShape::default();
    let shape = plan.and_then(|it| it.workload.sql_shape()).unwrap_or(&standard);
    let is_mysql = plan.and_then(|it| it.system.spec().protocol) == Some(WireProtocol::Mysql);
    let sql = RowStatements { table: "squall_rows", shape, is_mysql };
    let events: Vec<WitnessEvent> =
        violation.history.lines().filter_map(|line| codec::from_json(line).ok()).collect();

    let mut text = header.map(|header| comment(&header.system)).unwrap_or_default();
    text += &comment(&format!("{} is violated: {}", violation.level.title(), violation.anomaly));
    text.extend(violation.because.iter().map(|reason| comment(&format!("  {reason}"))));
    text += "--\n-- Rows are (k, v, trail). Statements and rows that play no part are left out.\n\
             -- Run each transaction in a session of its own. They began and ended in this order:\n";
    text += &comment(&format!("  {}", describe_order(violation, &events)));
    text += "\n";
    text += &terminated([sql.schema(), sql.filler()].concat());
    text += &terminated(sql.disable_statistics());
    if let Some(statements) = plan.and_then(|it| it.system.sql_session_statements()) {
        text += &format!("\n-- In each session:\n{}", terminated(statements));
    }
    let completions = || events.iter().filter(|it| it.kind != "invoke");
    for (number, shown) in (1..).zip(&violation.transactions) {
        let (process, begin_ns) = (shown.transaction.process, shown.transaction.invoked_ns);
        let end = completions().find(|it| it.process == process && it.time >= begin_ns)?;
        text += &format!("\n-- T{number}, history line {}\nbegin;\n", shown.transaction.lines[0]);
        text += &terminated(sql.planner_settings());
        text.extend(end.value.iter().filter_map(|statement| format_statement(sql, statement)));
        text += match end.kind.as_str() {
            "ok" => "commit;\n",
            "fail" => "rollback; -- It failed.\n",
            _ => "commit; -- Its outcome is unknown.\n",
        };
    }
    Some(text)
}

fn describe_order(violation: &IsolationViolation, events: &[WitnessEvent]) -> String {
    let describe = |event: &WitnessEvent| {
        let mut all = violation.transactions.iter().map(|it| &it.transaction);
        let index =
            all.rposition(|it| it.process == event.process && it.invoked_ns <= event.time)?;
        match event.kind.as_str() {
            "invoke" => Some(format!("T{} begins", index + 1)),
            "info" => None,
            _ => Some(format!("T{} ends", index + 1)),
        }
    };
    events.iter().filter_map(describe).collect::<Vec<_>>().join(", ")
}

fn format_statement(sql: RowStatements<'_>, json: &Value) -> Option<String> {
    let statement: SqlStatement = codec::from_value(json).ok()?;
    let answer = json.as_object()?.iter().find_map(|(name, value)| {
        codec::from_value(&Value::from_iter([(name.clone(), value.clone())])).ok()
    });
    let join =
        |items: Vec<String>| if items.is_empty() { "no rows".into() } else { items.join(", ") };
    let numbers = |all: &[i64]| all.iter().map(i64::to_string).collect::<Vec<_>>();
    let result = match answer {
        Some(SqlAnswer::Rows(rows)) => join(
            rows.iter()
                .map(|(k, v, trail)| format!("({k}, {v}, '{}')", numbers(trail).join(" ")))
                .collect(),
        ),
        Some(SqlAnswer::Keys(keys)) => join(numbers(&keys)),
        Some(SqlAnswer::Count(n)) => n.to_string(),
        Some(SqlAnswer::Garbage(text)) => text,
        _ => "not recorded".into(),
    };
    let text =
        format!("{};\n{}", sql.statement(GROUP, &statement), comment(&format!("result: {result}")));
    Some(match statement.is_undone {
        true => format!("savepoint s;\n{text}rollback to savepoint s;\n"),
        false => text,
    })
}
