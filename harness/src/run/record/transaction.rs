//! Converts transactions to history events in Jepsen's format.

use serde_json::{Map, Value, json};
use squall_checker::history::event::{EventProcess, EventType, HistoryEvent};
use squall_workloads::{
    ClientMicroOp, ClientOutcome, ClientTransaction, ObservedValue, SqlAnswer, TransactionPurpose,
};

use crate::support::codec;

/// Builds the invocation event of `transaction`, or its completion event if `completion` gives the
/// outcome and the values that the micro-operations observed.
pub(crate) fn transaction_to_event(
    (index, time): (u64, u64),
    process: u64,
    transaction: &ClientTransaction,
    node: &str,
    completion: Option<(&ClientOutcome, &[ObservedValue])>,
) -> HistoryEvent {
    let (kind, observed, note) = match completion {
        None => (EventType::Invoke, &[][..], None),
        Some((ClientOutcome::Ok(_), observed)) => (EventType::Ok, observed, None),
        Some((ClientOutcome::Failed(note), _)) => (EventType::Fail, &[][..], Some(note)),
        // SQL statements are answered before the commit is sent.
        Some((ClientOutcome::Unknown(note), answers)) if transaction.sql_shape().is_some() => {
            (EventType::Info, answers, Some(note))
        }
        Some((ClientOutcome::Unknown(note), _)) => (EventType::Info, &[][..], Some(note)),
    };
    let error = note.map(|note| match note.message.is_empty() {
        true => json!({ "kind": note.kind }),
        false => json!({ "kind": note.kind, "message": note.message }),
    });
    HistoryEvent {
        index,
        time,
        kind,
        process: EventProcess::Client(process),
        f: function_name(transaction).into(),
        key: standalone_micro_op(transaction)
            .or(transaction.sql_shape().and(transaction.micro_ops().first()))
            .map(|micro| micro.key().to_string()),
        value: event_value(transaction, observed),
        node: Some(node.into()),
        error,
        extra: Map::default(),
    }
}

/// Returns the `f` field of a transaction's event.
fn function_name(transaction: &ClientTransaction) -> &'static str {
    match transaction.purpose() {
        TransactionPurpose::Transfer { .. } => "transfer",
        TransactionPurpose::Balances { .. } => "read",
        TransactionPurpose::Sql(_) => "sql",
        _ => standalone_micro_op(transaction).map_or("txn", |micro| match micro {
            ClientMicroOp::Enqueue { .. } => "enqueue",
            ClientMicroOp::Dequeue { .. } => "dequeue",
            ClientMicroOp::Drain { .. } => "drain",
            ClientMicroOp::Acquire { .. } => "acquire",
            _ => "release",
        }),
    }
}

/// Queue and lock operations are represented as transactions with one micro-operation. Returns that
/// micro-operation, or `None` for any other transaction.
pub(crate) fn standalone_micro_op(transaction: &ClientTransaction) -> Option<&ClientMicroOp> {
    transaction.micro_ops().first().filter(|_| *transaction.purpose() == TransactionPurpose::Alone)
}

/// Returns the `value` field of a transaction's event. `observed` is empty unless it succeeded.
fn event_value(transaction: &ClientTransaction, observed: &[ObservedValue]) -> Value {
    match transaction.purpose() {
        TransactionPurpose::Transfer { from, to, amount } => {
            json!({ "from": &**from, "to": &**to, "amount": amount })
        }
        TransactionPurpose::Balances { .. } if observed.is_empty() => Value::Null,
        TransactionPurpose::Alone => match transaction.micro_ops() {
            [ClientMicroOp::Enqueue { value, .. }] => json!(value),
            _ => observed.first().map_or(Value::Null, observed_to_json),
        },
        TransactionPurpose::Balances { opening } => {
            let balance = |observed: &ObservedValue| match observed {
                ObservedValue::Nothing => json!(opening),
                other => observed_to_json(other),
            };
            let accounts = transaction.micro_ops().iter().map(|micro| micro.key().to_string());
            Value::Object(accounts.zip(observed.iter().map(balance)).collect())
        }
        _ => {
            let micros = transaction.micro_ops().iter().enumerate();
            micros.map(|(index, micro)| micro_op_to_json(micro, observed.get(index))).collect()
        }
    }
}

fn micro_op_to_json(micro: &ClientMicroOp, observed: Option<&ObservedValue>) -> Value {
    let key = &**micro.key();
    match micro {
        ClientMicroOp::Write { value, .. } => json!(["w", key, value]),
        ClientMicroOp::Append { value, .. } => json!(["append", key, value]),
        ClientMicroOp::Add { amount, .. } => json!(["add", key, amount]),
        ClientMicroOp::Sql { statement, .. } => {
            let mut json = codec::to_value(statement);
            let answer = observed.and_then(|it| SqlAnswer::from_observed(statement.kind, it));
            if let (Some(fields), Value::Object(answer)) =
                (json.as_object_mut(), codec::to_value(&answer))
            {
                fields.extend(answer);
            }
            json
        }
        _ => json!(["r", key, observed.map_or(Value::Null, observed_to_json)]),
    }
}

fn observed_to_json(observed: &ObservedValue) -> Value {
    match observed {
        ObservedValue::Nothing => Value::Null,
        ObservedValue::Number(number) => json!(number),
        ObservedValue::List(items) => json!(items),
        ObservedValue::Foreign(text) => json!(text),
    }
}

#[cfg(test)]
mod tests {
    use squall_workloads::OperationError;

    use super::*;

    fn event_json(
        transaction: &ClientTransaction,
        completion: Option<(&ClientOutcome, &[ObservedValue])>,
    ) -> String {
        let event = transaction_to_event((7, 9), 3, transaction, "n1", completion);
        serde_json::to_string(&event).expect("an event has string keys")
    }

    #[test]
    fn a_transaction_has_jepsens_shape() {
        let transaction = ClientTransaction::new([
            ClientMicroOp::Append { key: "x".into(), value: 1 },
            ClientMicroOp::ReadList { key: "x".into() },
            ClientMicroOp::Write { key: "y".into(), value: 3 },
            ClientMicroOp::Read { key: "z".into() },
        ]);
        let invoked = event_json(&transaction, None);
        assert!(
            invoked.contains(r#""f":"txn","value":[["append","x",1],["r","x",null],["w","y",3],["r","z",null]],"node":"n1""#),
            "{invoked}"
        );
        let observed = [
            ObservedValue::Nothing,
            ObservedValue::List(vec![1]),
            ObservedValue::Nothing,
            ObservedValue::Number(5),
        ];
        let done =
            event_json(&transaction, Some((&ClientOutcome::Ok(ObservedValue::Nothing), &observed)));
        assert!(done.contains(r#"[["append","x",1],["r","x",[1]],["w","y",3],["r","z",5]]"#));
        let failed = ClientOutcome::Failed(OperationError::new("conflict", ""));
        let failed = event_json(&transaction, Some((&failed, &[])));
        assert!(failed.contains(r#""type":"fail""#) && failed.contains(r#"{"kind":"conflict"}"#));
    }

    #[test]
    fn an_operation_on_a_queue_or_a_lock_has_its_own_name() {
        let enqueue = ClientTransaction::from_single_op(ClientMicroOp::Enqueue {
            key: "q0".into(),
            value: 7,
        });
        let invoked = event_json(&enqueue, None);
        assert!(invoked.contains(r#""f":"enqueue","key":"q0","value":7"#), "{invoked}");
        let drain = ClientTransaction::from_single_op(ClientMicroOp::Drain { key: "q0".into() });
        let observed = [ObservedValue::List(vec![7, 9])];
        let done =
            event_json(&drain, Some((&ClientOutcome::Ok(ObservedValue::Nothing), &observed)));
        assert!(done.contains(r#""f":"drain","key":"q0","value":[7,9]"#), "{done}");
        let release =
            ClientTransaction::from_single_op(ClientMicroOp::Release { key: "l0".into() });
        assert!(event_json(&release, None).contains(r#""f":"release","key":"l0","value":null"#));
    }

    #[test]
    fn a_bank_read_includes_the_balance_of_unused_accounts() {
        let transfer = ClientTransaction::transfer("a1".into(), "a2".into(), 5, 100);
        let invoked = event_json(&transfer, None);
        assert!(invoked.contains(r#""f":"transfer","value":{"amount":5,"from":"a1","to":"a2"}"#));
        let read = ClientTransaction::read_balances(["a1".into(), "a2".into()], 100);
        assert!(event_json(&read, None).contains(r#""f":"read","value":null"#));
        let observed = [ObservedValue::Number(95), ObservedValue::Nothing];
        let done = event_json(&read, Some((&ClientOutcome::Ok(ObservedValue::Nothing), &observed)));
        assert!(done.contains(r#""value":{"a1":95,"a2":100}"#), "{done}");
    }
}
