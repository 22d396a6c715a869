//! Encodes transactions for a client program and decodes its responses. A whole transaction is one
//! request line and one response line.

use std::time::Duration;

use serde_json::{Value, json};
use squall_workloads::{
    ClientMicroOp, ClientOutcome, ClientTransaction, ObservedValue, OperationError, RequestResult,
    TransactionPurpose,
};

use super::redirects::redirect_to;
use super::requests::parse_json_value;
use super::response::ProgramResponse;
use super::sql_requests;
use crate::stores::transaction_steps::pause_between_steps;

/// Encodes a transaction, or a queue or lock operation, as a request line for a client program.
pub(in crate::stores::cluster_file) fn encode_request(
    transaction: &ClientTransaction,
    node: &str,
    deadline: Duration,
) -> String {
    if let Some(shape) = transaction.sql_shape() {
        return sql_requests::encode_request((transaction, shape), node, deadline);
    }
    match transaction.micro_ops() {
        [micro] if *transaction.purpose() == TransactionPurpose::Alone => {
            encode_queue_or_lock_op(micro, node, deadline)
        }
        _ => encode_transaction(transaction, node, deadline),
    }
}

fn encode_transaction(transaction: &ClientTransaction, node: &str, deadline: Duration) -> String {
    let step = |micro: &ClientMicroOp| {
        let key = &**micro.key();
        match micro {
            ClientMicroOp::Write { value, .. } => json!(["w", key, value]),
            ClientMicroOp::Append { value, .. } => json!(["append", key, value]),
            ClientMicroOp::Add { amount, opening, .. } => json!(["add", key, amount, opening]),
            _ => json!(["r", key, null]),
        }
    };
    let mut line = json!({
        "f": "txn",
        "type": accessed_data_type(transaction),
        "value": transaction.micro_ops().iter().map(step).collect::<Vec<_>>(),
        "node": node,
        "timeout": deadline.as_secs_f64(),
    });
    if let Some(pause) = pause_between_steps(transaction, deadline) {
        line["wait"] = pause.as_secs_f64().into();
    }
    line.to_string()
}

/// Encodes a queue or lock operation as a request line.
fn encode_queue_or_lock_op(micro: &ClientMicroOp, node: &str, deadline: Duration) -> String {
    let (f, kind, value) = match micro {
        ClientMicroOp::Enqueue { value, .. } => ("enqueue", "queue", Some(*value)),
        ClientMicroOp::Dequeue { .. } => ("dequeue", "queue", None),
        ClientMicroOp::Drain { .. } => ("drain", "queue", None),
        ClientMicroOp::Acquire { .. } => ("acquire", "lock", None),
        _ => ("release", "lock", None),
    };
    let mut line = json!({
        "f": f, "type": kind, "key": &**micro.key(), "node": node,
        "timeout": deadline.as_secs_f64(),
    });
    if let Some(value) = value {
        line["value"] = value.into();
    }
    line.to_string()
}

/// Returns the request's `type` field: the kind of object that the transaction accesses.
fn accessed_data_type(transaction: &ClientTransaction) -> &'static str {
    let is_of_lists = |micro: &ClientMicroOp| {
        matches!(micro, ClientMicroOp::ReadList { .. } | ClientMicroOp::Append { .. })
    };
    match transaction.purpose() {
        TransactionPurpose::Transfer { .. } | TransactionPurpose::Balances { .. } => "account",
        _ if transaction.micro_ops().iter().any(is_of_lists) => "list",
        _ => "register",
    }
}

/// Converts the client program's response into the transaction's outcome and read values.
pub(in crate::stores::cluster_file) fn to_completion(
    transaction: &ClientTransaction,
    answer: ProgramResponse,
) -> RequestResult {
    let of_sql = |_| sql_requests::completion_with_answers(transaction, &answer);
    if let Some(completion) = transaction.sql_shape().and_then(of_sql) {
        return completion;
    }
    let outcome = match answer {
        ProgramResponse::Ok(value) => match observed_values(transaction, &value) {
            Some(seen) => return (ClientOutcome::Ok(ObservedValue::Nothing), seen),
            None => ClientOutcome::Unknown(OperationError::new(
                "client",
                format!(
                    "an `ok` response to a transaction must list the same micro-operations as the \
                     request, but the client program sent: {value}"
                ),
            )),
        },
        ProgramResponse::Failed(why) => {
            ClientOutcome::Failed(OperationError::new(crate::stores::cluster_file::REFUSED, why))
        }
        ProgramResponse::Redirect(target) => redirect_to(target),
        ProgramResponse::Unknown(why) => {
            ClientOutcome::Unknown(OperationError::new("unknown", why))
        }
        ProgramResponse::Differs(_) => ClientOutcome::Unknown(OperationError::new(
            "client",
            "the response `differs` is valid only for a `cas` operation",
        )),
    };
    (outcome, Vec::new())
}

/// Returns the value that each micro-operation read; `None` if the response does not match the
/// request's micro-operations.
fn observed_values(transaction: &ClientTransaction, value: &Value) -> Option<Vec<ObservedValue>> {
    if *transaction.purpose() == TransactionPurpose::Alone {
        return Some(vec![match transaction.micro_ops() {
            [ClientMicroOp::Dequeue { .. }] => parse_json_value(value),
            [ClientMicroOp::Drain { .. }] => match parse_json_value(value) {
                ObservedValue::Nothing => ObservedValue::List(Vec::new()),
                seen => seen,
            },
            _ => ObservedValue::Nothing,
        }]);
    }
    let steps = value.as_array().filter(|steps| steps.len() == transaction.micro_ops().len())?;
    let seen = |(micro, step): (&ClientMicroOp, &Value)| {
        if step.get(1)?.as_str()? != &**micro.key() {
            return None;
        }
        match micro {
            ClientMicroOp::Read { .. } => Some(parse_json_value(step.get(2)?)),
            // A client program may send null for an empty list.
            ClientMicroOp::ReadList { .. } => Some(match parse_json_value(step.get(2)?) {
                ObservedValue::Nothing => ObservedValue::List(Vec::new()),
                seen => seen,
            }),
            _ => Some(ObservedValue::Nothing),
        }
    };
    transaction.micro_ops().iter().zip(steps).map(seen).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn transaction() -> ClientTransaction {
        ClientTransaction::new([
            ClientMicroOp::Append { key: "x".into(), value: 1 },
            ClientMicroOp::ReadList { key: "x".into() },
            ClientMicroOp::ReadList { key: "y".into() },
        ])
    }

    #[test]
    fn a_transaction_is_one_line() {
        let line = encode_transaction(&transaction(), "n2", Duration::from_secs(1));
        let mut line: Value = serde_json::from_str(&line).expect("a line is JSON");
        line.as_object_mut().expect("a line is an object").remove("wait");
        let expected = json!({
            "f": "txn", "type": "list", "node": "n2", "timeout": 1.0,
            "value": [["append", "x", 1], ["r", "x", null], ["r", "y", null]],
        });
        assert_eq!(line, expected);
        let transfer = ClientTransaction::transfer("a".into(), "b".into(), 5, 100);
        let line = super::encode_transaction(&transfer, "n2", Duration::from_secs(1));
        assert!(line.contains(r#"[["add","a",-5,100],["add","b",5,100]]"#), "{line}");
        assert!(line.contains(r#""type":"account""#), "{line}");
    }

    #[test]
    fn a_quarter_of_the_transactions_wait_between_their_steps() {
        let waits = |steps: Vec<ClientMicroOp>| {
            encode_transaction(&ClientTransaction::new(steps), "n1", Duration::from_secs(1))
                .contains(r#""wait":0.01"#)
        };
        let append = |value| ClientMicroOp::Append { key: "x".into(), value };
        let read = || ClientMicroOp::ReadList { key: "y".into() };
        let long = (1..=1_000).filter(|value| waits(vec![read(), append(4 * value)])).count();
        assert!((200..300).contains(&long), "{long}");
        assert!(!(1..100).any(|value| waits(vec![append(value)])), "one step has no between");
    }

    #[test]
    fn an_operation_on_a_queue_or_a_lock_is_a_line_of_its_own() {
        let ended = |micro: ClientMicroOp, value| {
            to_completion(&ClientTransaction::from_single_op(micro), ProgramResponse::Ok(value))
        };
        let saw = |seen| (ClientOutcome::Ok(ObservedValue::Nothing), vec![seen]);
        let key = || "q0".into();
        let enqueue = ClientMicroOp::Enqueue { key: key(), value: 7 };
        let line = encode_queue_or_lock_op(&enqueue, "n2", Duration::from_secs(1));
        let line: Value = serde_json::from_str(&line).expect("a line is JSON");
        let expected = json!({
            "f": "enqueue", "type": "queue", "key": "q0", "value": 7, "node": "n2", "timeout": 1.0,
        });
        assert_eq!(line, expected);
        assert_eq!(ended(enqueue, json!(null)), saw(ObservedValue::Nothing));
        assert_eq!(
            ended(ClientMicroOp::Dequeue { key: key() }, json!(7)),
            saw(ObservedValue::Number(7))
        );
        assert_eq!(
            ended(ClientMicroOp::Drain { key: key() }, json!([7])),
            saw(ObservedValue::List(vec![7]))
        );
        assert_eq!(
            ended(ClientMicroOp::Drain { key: key() }, json!(null)),
            saw(ObservedValue::List(vec![]))
        );
    }

    #[test]
    fn an_answer_repeats_the_steps_with_what_they_saw() {
        let ended = |value: Value| to_completion(&transaction(), ProgramResponse::Ok(value));
        let lists =
            vec![ObservedValue::Nothing, ObservedValue::List(vec![1]), ObservedValue::List(vec![])];
        assert_eq!(
            ended(json!([["append", "x", 1], ["r", "x", [1]], ["r", "y", null]])),
            (ClientOutcome::Ok(ObservedValue::Nothing), lists)
        );
        for wrong in [json!(null), json!([]), json!([["r", "x", 1], ["r", "z", 1], ["r", "y", 1]])]
        {
            assert!(matches!(ended(wrong), (ClientOutcome::Unknown(_), _)));
        }
    }
}
