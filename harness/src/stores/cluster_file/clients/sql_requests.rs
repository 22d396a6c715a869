//! The request and response lines of the `sql` workload (docs/client-program.md).

use std::time::Duration;

use serde_json::{Value, json};
use squall_workloads::{
    ClientOutcome, ClientTransaction, ObservedValue, OperationError, RequestResult, SqlAnswer,
    SqlRow, SqlShape, SqlStatement, SqlStatementKind, TransactionPurpose,
};

use super::response::ProgramResponse;
use crate::stores::transaction_steps::pause_between_steps;
use crate::support::codec;

pub(in crate::stores::cluster_file) fn encode_request(
    (transaction, shape): (&ClientTransaction, &SqlShape),
    node: &str,
    deadline: Duration,
) -> String {
    let mut line = json!({
        "f": "setup", "type": "rows", "shape": codec::to_value(shape), "node": node,
        "timeout": deadline.as_secs_f64(),
    });
    if matches!(transaction.purpose(), TransactionPurpose::Sql(_)) {
        line["f"] = "sql".into();
        line["value"] = transaction.sql_statements().map(codec::to_value).collect();
        line["key"] = transaction.micro_ops().first().map_or("", |it| it.key()).into();
    }
    if let Some(pause) = pause_between_steps(transaction, deadline) {
        line["wait"] = pause.as_secs_f64().into();
    }
    line.to_string()
}

/// Converts a response that has the answers of the statements. Returns `None` for any other.
pub(in crate::stores::cluster_file) fn completion_with_answers(
    transaction: &ClientTransaction,
    response: &ProgramResponse,
) -> Option<RequestResult> {
    let (outcome, answers) = match response {
        ProgramResponse::Ok(_) if transaction.micro_ops().is_empty() => {
            return Some((ClientOutcome::Ok(ObservedValue::Nothing), Vec::new()));
        }
        ProgramResponse::Ok(value) => (ClientOutcome::Ok(ObservedValue::Nothing), value.clone()),
        ProgramResponse::Unknown(text) => (
            ClientOutcome::Unknown(OperationError::new("unknown", "the commit has no outcome")),
            codec::from_json(text).ok().filter(Value::is_array)?,
        ),
        _ => return None,
    };
    let list = answers.as_array().filter(|it| it.len() == transaction.micro_ops().len());
    let parsed = list.and_then(|list| {
        let pairs = transaction.sql_statements().zip(list);
        pairs.map(|(statement, it)| parse_answer(statement, it).map(Into::into)).collect()
    });
    Some(match parsed {
        Some(parsed) => (outcome, parsed),
        None => {
            let message = format!(
                "the response to `sql` must list one answer for each statement: a number for \
                 `count`, keys for `keys`, and otherwise rows of [k, v, trail]; it has {answers}"
            );
            (ClientOutcome::Unknown(OperationError::new("client", message)), Vec::new())
        }
    })
}

/// Returns `None` if the answer has the wrong structure, which is the program's mistake. Wrong data
/// in the right structure is the store's.
fn parse_answer(statement: &SqlStatement, answer: &Value) -> Option<SqlAnswer> {
    let parsed = match statement.kind {
        SqlStatementKind::Count => u32::try_from(answer.as_i64()?).ok().map(SqlAnswer::Count),
        SqlStatementKind::Keys => {
            let keys = answer.as_array().filter(|all| all.iter().all(is_number_or_null))?;
            keys.iter().map(Value::as_i64).collect::<Option<_>>().map(SqlAnswer::Keys)
        }
        _ => {
            let rows = answer.as_array().filter(|all| all.iter().all(has_row_structure))?;
            rows.iter().map(parse_row).collect::<Option<_>>().map(SqlAnswer::Rows)
        }
    };
    Some(parsed.unwrap_or_else(|| SqlAnswer::Garbage(answer.to_string())))
}

fn is_number_or_null(value: &Value) -> bool {
    value.is_i64() || value.is_null()
}

fn has_row_structure(row: &Value) -> bool {
    let is_trail = |trail: &Value| match trail {
        Value::Array(writes) => writes.iter().all(is_number_or_null),
        other => other.is_string() || other.is_null(),
    };
    matches!(row.as_array().map(Vec::as_slice), Some([key, value, trail])
        if is_number_or_null(key) && is_number_or_null(value) && is_trail(trail))
}

fn parse_row(row: &Value) -> Option<SqlRow> {
    let trail: Option<Vec<i64>> = match &row[2] {
        Value::String(text) => text.split_whitespace().map(|it| it.parse().ok()).collect(),
        other => other.as_array()?.iter().map(Value::as_i64).collect(),
    };
    Some((row[0].as_i64()?, row[1].as_i64()?, trail?))
}

#[cfg(test)]
mod tests {
    use squall_workloads::SqlColumn;

    use super::*;

    fn complete(response: ProgramResponse) -> Option<RequestResult> {
        let range = (SqlColumn::Value, 1, 2);
        let statements = [
            SqlStatement::write(SqlStatementKind::Update, range, 5, 8),
            SqlStatement::read(SqlStatementKind::Count, range),
        ];
        completion_with_answers(
            &ClientTransaction::sql(&Default::default(), ("g1", 1), statements),
            &response,
        )
    }

    #[test]
    fn an_unknown_commit_keeps_its_answers_in_either_form_of_trail() {
        let answers =
            vec![SqlAnswer::Rows(vec![(3, 5, vec![2, 8])]).into(), ObservedValue::Number(0)];
        let ok = complete(ProgramResponse::Ok(json!([[[3, 5, "2 8"]], 0]))).unwrap();
        let unknown = complete(ProgramResponse::Unknown("[[[3,5,[2,8]]],0]".into())).unwrap();
        assert_eq!((&ok.1, &unknown.1), (&answers, &answers));
        assert!(matches!((ok.0, unknown.0), (ClientOutcome::Ok(_), ClientOutcome::Unknown(_))));
        assert_eq!(complete(ProgramResponse::Unknown("reset".into())), None);
    }

    #[test]
    fn a_wrong_structure_blames_the_program_and_wrong_data_the_store() {
        for wrong in [
            json!(null),
            json!([[]]),
            json!([[[3, 5]], 0]),
            json!([[["3", 5, "8"]], 0]),
            json!([[], [[0]]]),
        ] {
            let (outcome, answers) = complete(ProgramResponse::Ok(wrong)).unwrap();
            assert!(matches!(outcome, ClientOutcome::Unknown(it) if it.kind == "client"));
            assert!(answers.is_empty());
        }
        let (_, answers) = complete(ProgramResponse::Ok(json!([[[3, null, "8"]], 0]))).unwrap();
        assert!(matches!(answers[0], ObservedValue::Foreign(_)));
    }
}
