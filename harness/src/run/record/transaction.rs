//! Converts transactions to history events in Jepsen's format.

use serde_json::{Map, Value, json};
use squall_checker::history::event::{Event, EventType, Process};
use squall_workloads::{Micro, Outcome, Purpose, Seen, Transaction};

/// Builds the invocation event of `transaction`, or its completion event if `completion` gives the
/// outcome and the values that the micro-operations observed.
pub(crate) fn event(
    (index, time): (u64, u64),
    process: u64,
    transaction: &Transaction,
    node: &str,
    ended: Option<(&Outcome, &[Seen])>,
) -> Event {
    let (kind, seen, note) = match ended {
        None => (EventType::Invoke, &[][..], None),
        Some((Outcome::Ok(_), seen)) => (EventType::Ok, seen, None),
        Some((Outcome::Failed(note), _)) => (EventType::Fail, &[][..], Some(note)),
        Some((Outcome::Unknown(note), _)) => (EventType::Info, &[][..], Some(note)),
    };
    let error = note.map(|note| match note.message.is_empty() {
        true => json!({ "kind": note.kind }),
        false => json!({ "kind": note.kind, "message": note.message }),
    });
    Event {
        index,
        time,
        kind,
        process: Process::Client(process),
        f: name(transaction).into(),
        key: alone(transaction).map(|micro| micro.key().to_string()),
        value: value(transaction, seen),
        node: Some(node.into()),
        error,
        extra: Map::default(),
    }
}

/// Returns the `f` field of a transaction's event.
fn name(transaction: &Transaction) -> &'static str {
    match transaction.purpose() {
        Purpose::Transfer { .. } => "transfer",
        Purpose::Balances { .. } => "read",
        _ => alone(transaction).map_or("txn", |micro| match micro {
            Micro::Enqueue { .. } => "enqueue",
            Micro::Dequeue { .. } => "dequeue",
            Micro::Drain { .. } => "drain",
            Micro::Acquire { .. } => "acquire",
            _ => "release",
        }),
    }
}

/// Returns the only micro-operation of a queue or lock operation; `None` for real transactions.
pub(crate) fn alone(transaction: &Transaction) -> Option<&Micro> {
    transaction.micros().first().filter(|_| *transaction.purpose() == Purpose::Alone)
}

/// Returns the `value` field of a transaction's event. `observed` is empty unless it succeeded.
fn value(transaction: &Transaction, seen: &[Seen]) -> Value {
    match transaction.purpose() {
        Purpose::Transfer { from, to, amount } => {
            json!({ "from": &**from, "to": &**to, "amount": amount })
        }
        Purpose::Balances { .. } if seen.is_empty() => Value::Null,
        Purpose::Alone => match transaction.micros() {
            [Micro::Enqueue { value, .. }] => json!(value),
            _ => seen.first().map_or(Value::Null, json_of),
        },
        Purpose::Balances { opening } => {
            let balance = |seen: &Seen| match seen {
                Seen::Nothing => json!(opening),
                other => json_of(other),
            };
            let accounts = transaction.micros().iter().map(|micro| micro.key().to_string());
            Value::Object(accounts.zip(seen.iter().map(balance)).collect())
        }
        _ => {
            let micros = transaction.micros().iter().enumerate();
            micros.map(|(place, micro)| step(micro, seen.get(place))).collect()
        }
    }
}

fn step(micro: &Micro, seen: Option<&Seen>) -> Value {
    let key = &**micro.key();
    match micro {
        Micro::Write { value, .. } => json!(["w", key, value]),
        Micro::Append { value, .. } => json!(["append", key, value]),
        Micro::Add { amount, .. } => json!(["add", key, amount]),
        _ => json!(["r", key, seen.map_or(Value::Null, json_of)]),
    }
}

fn json_of(seen: &Seen) -> Value {
    match seen {
        Seen::Nothing => Value::Null,
        Seen::Number(number) => json!(number),
        Seen::List(items) => json!(items),
        Seen::Foreign(text) => json!(text),
    }
}

#[cfg(test)]
mod tests {
    use squall_workloads::ErrorNote;

    use super::*;

    fn text(transaction: &Transaction, ended: Option<(&Outcome, &[Seen])>) -> String {
        let event = event((7, 9), 3, transaction, "n1", ended);
        serde_json::to_string(&event).expect("an event has string keys")
    }

    #[test]
    fn a_transaction_has_jepsens_shape() {
        let transaction = Transaction::new([
            Micro::Append { key: "x".into(), value: 1 },
            Micro::ReadList { key: "x".into() },
            Micro::Write { key: "y".into(), value: 3 },
            Micro::Read { key: "z".into() },
        ]);
        let asked = text(&transaction, None);
        assert!(
            asked.contains(r#""f":"txn","value":[["append","x",1],["r","x",null],["w","y",3],["r","z",null]],"node":"n1""#),
            "{asked}"
        );
        let seen = [Seen::Nothing, Seen::List(vec![1]), Seen::Nothing, Seen::Number(5)];
        let done = text(&transaction, Some((&Outcome::Ok(Seen::Nothing), &seen)));
        assert!(done.contains(r#"[["append","x",1],["r","x",[1]],["w","y",3],["r","z",5]]"#));
        let failed = Outcome::Failed(ErrorNote::new("conflict", ""));
        let failed = text(&transaction, Some((&failed, &[])));
        assert!(failed.contains(r#""type":"fail""#) && failed.contains(r#"{"kind":"conflict"}"#));
    }

    #[test]
    fn an_operation_on_a_queue_or_a_lock_has_its_own_name() {
        let enqueue = Transaction::alone(Micro::Enqueue { key: "q0".into(), value: 7 });
        let asked = text(&enqueue, None);
        assert!(asked.contains(r#""f":"enqueue","key":"q0","value":7"#), "{asked}");
        let drain = Transaction::alone(Micro::Drain { key: "q0".into() });
        let seen = [Seen::List(vec![7, 9])];
        let done = text(&drain, Some((&Outcome::Ok(Seen::Nothing), &seen)));
        assert!(done.contains(r#""f":"drain","key":"q0","value":[7,9]"#), "{done}");
        let release = Transaction::alone(Micro::Release { key: "l0".into() });
        assert!(text(&release, None).contains(r#""f":"release","key":"l0","value":null"#));
    }

    #[test]
    fn a_bank_shows_every_balance_also_of_an_account_that_nobody_used() {
        let transfer = Transaction::transfer("a1".into(), "a2".into(), 5, 100);
        let asked = text(&transfer, None);
        assert!(asked.contains(r#""f":"transfer","value":{"amount":5,"from":"a1","to":"a2"}"#));
        let read = Transaction::balances(["a1".into(), "a2".into()], 100);
        assert!(text(&read, None).contains(r#""f":"read","value":null"#));
        let seen = [Seen::Number(95), Seen::Nothing];
        let done = text(&read, Some((&Outcome::Ok(Seen::Nothing), &seen)));
        assert!(done.contains(r#""value":{"a1":95,"a2":100}"#), "{done}");
    }
}
