//! Encodes transactions for a client program and decodes its responses. A whole transaction is one
//! request line and one response line.

use std::time::Duration;

use rand::RngExt;
use serde_json::{Value, json};
use squall_workloads::{Ended, ErrorNote, Micro, Outcome, Purpose, Seen, Transaction};

use super::answer::Answer;
use super::http_client::seen_in;
use crate::seed::generator;

/// Pause between the micro-operations of a long transaction, so that short ones commit meanwhile.
const WAIT: Duration = Duration::from_millis(10);

/// One in this many transactions is a long one, which pauses between micro-operations.
const LONG_AMONG: u32 = 4;

/// Encodes a transaction, or a queue or lock operation, as a request line for a client program.
pub(super) fn question(transaction: &Transaction, node: &str, deadline: Duration) -> String {
    match transaction.micros() {
        [micro] if *transaction.purpose() == Purpose::Alone => line_of_one(micro, node, deadline),
        _ => line(transaction, node, deadline),
    }
}

fn line(transaction: &Transaction, node: &str, deadline: Duration) -> String {
    let step = |micro: &Micro| {
        let key = &**micro.key();
        match micro {
            Micro::Write { value, .. } => json!(["w", key, value]),
            Micro::Append { value, .. } => json!(["append", key, value]),
            Micro::Add { amount, opening, .. } => json!(["add", key, amount, opening]),
            _ => json!(["r", key, null]),
        }
    };
    let mut line = json!({
        "f": "txn",
        "type": type_of(transaction),
        "value": transaction.micros().iter().map(step).collect::<Vec<_>>(),
        "node": node,
        "timeout": deadline.as_secs_f64(),
    });
    if is_long(transaction) {
        line["wait"] = WAIT.min(deadline / 20).as_secs_f64().into();
    }
    line.to_string()
}

/// Returns whether the transaction pauses between micro-operations. The choice depends only on its
/// contents, so it is the same in every run of a seed.
fn is_long(transaction: &Transaction) -> bool {
    let steps = transaction.micros().iter().map(|micro| match micro {
        Micro::Write { value, .. } | Micro::Append { value, .. } => *value as u64,
        Micro::Add { amount, .. } => amount.unsigned_abs(),
        _ => micro.key().bytes().map(u64::from).sum(),
    });
    let drawn = steps.fold(0, |sum: u64, step| sum.wrapping_mul(31).wrapping_add(step));
    transaction.micros().len() > 1
        && generator(drawn, "transaction.wait").random_ratio(1, LONG_AMONG)
}

/// Encodes a queue or lock operation as a request line.
fn line_of_one(micro: &Micro, node: &str, deadline: Duration) -> String {
    let (f, kind, value) = match micro {
        Micro::Enqueue { value, .. } => ("enqueue", "queue", Some(*value)),
        Micro::Dequeue { .. } => ("dequeue", "queue", None),
        Micro::Drain { .. } => ("drain", "queue", None),
        Micro::Acquire { .. } => ("acquire", "lock", None),
        _ => ("release", "lock", None),
    };
    let mut line = json!({
        "f": f, "type": kind, "key": &**micro.key(), "node": node, "timeout": deadline.as_secs_f64(),
    });
    if let Some(value) = value {
        line["value"] = value.into();
    }
    line.to_string()
}

/// Returns the request's `type` field: the kind of object that the transaction accesses.
fn type_of(transaction: &Transaction) -> &'static str {
    let is_of_lists =
        |micro: &Micro| matches!(micro, Micro::ReadList { .. } | Micro::Append { .. });
    match transaction.purpose() {
        Purpose::Transfer { .. } | Purpose::Balances { .. } => "account",
        _ if transaction.micros().iter().any(is_of_lists) => "list",
        _ => "register",
    }
}

/// Converts the client program's response into the transaction's outcome and read values.
pub(super) fn concluded(transaction: &Transaction, answer: Answer) -> Ended {
    let outcome = match answer {
        Answer::Ok(value) => match seen_by(transaction, &value) {
            Some(seen) => return (Outcome::Ok(Seen::Nothing), seen),
            None => Outcome::Unknown(ErrorNote::new(
                "client",
                format!(
                    "an `ok` response to a transaction must list the same micro-operations as the \
                     request, but the client program sent: {value}"
                ),
            )),
        },
        Answer::Failed(why) => Outcome::Failed(ErrorNote::new(super::REFUSED, why)),
        Answer::Unknown(why) => Outcome::Unknown(ErrorNote::new("unknown", why)),
        Answer::Differs(_) => Outcome::Unknown(ErrorNote::new(
            "client",
            "the response `differs` is valid only for a `cas` operation",
        )),
    };
    (outcome, Vec::new())
}

/// Returns the value that each micro-operation read; `None` if the response does not match the
/// request's micro-operations.
fn seen_by(transaction: &Transaction, value: &Value) -> Option<Vec<Seen>> {
    if *transaction.purpose() == Purpose::Alone {
        return Some(vec![match transaction.micros() {
            [Micro::Dequeue { .. }] => seen_in(value),
            [Micro::Drain { .. }] => match seen_in(value) {
                Seen::Nothing => Seen::List(Vec::new()),
                seen => seen,
            },
            _ => Seen::Nothing,
        }]);
    }
    let steps = value.as_array().filter(|steps| steps.len() == transaction.micros().len())?;
    let seen = |(micro, step): (&Micro, &Value)| {
        if step.get(1)?.as_str()? != &**micro.key() {
            return None;
        }
        match micro {
            Micro::Read { .. } => Some(seen_in(step.get(2)?)),
            // A client program may send null for an empty list.
            Micro::ReadList { .. } => Some(match seen_in(step.get(2)?) {
                Seen::Nothing => Seen::List(Vec::new()),
                seen => seen,
            }),
            _ => Some(Seen::Nothing),
        }
    };
    transaction.micros().iter().zip(steps).map(seen).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn transaction() -> Transaction {
        Transaction::new([
            Micro::Append { key: "x".into(), value: 1 },
            Micro::ReadList { key: "x".into() },
            Micro::ReadList { key: "y".into() },
        ])
    }

    #[test]
    fn a_transaction_is_one_line() {
        let line = line(&transaction(), "n2", Duration::from_secs(1));
        let mut line: Value = serde_json::from_str(&line).expect("a line is JSON");
        line.as_object_mut().expect("a line is an object").remove("wait");
        let expected = json!({
            "f": "txn", "type": "list", "node": "n2", "timeout": 1.0,
            "value": [["append", "x", 1], ["r", "x", null], ["r", "y", null]],
        });
        assert_eq!(line, expected);
        let transfer = Transaction::transfer("a".into(), "b".into(), 5, 100);
        let line = super::line(&transfer, "n2", Duration::from_secs(1));
        assert!(line.contains(r#"[["add","a",-5,100],["add","b",5,100]]"#), "{line}");
        assert!(line.contains(r#""type":"account""#), "{line}");
    }

    #[test]
    fn a_quarter_of_the_transactions_wait_between_their_steps() {
        let waits = |steps: Vec<Micro>| {
            line(&Transaction::new(steps), "n1", Duration::from_secs(1)).contains(r#""wait":0.01"#)
        };
        let append = |value| Micro::Append { key: "x".into(), value };
        let read = || Micro::ReadList { key: "y".into() };
        let long = (1..=1_000).filter(|value| waits(vec![read(), append(4 * value)])).count();
        assert!((200..300).contains(&long), "{long}");
        assert!(!(1..100).any(|value| waits(vec![append(value)])), "one step has no between");
    }

    #[test]
    fn an_operation_on_a_queue_or_a_lock_is_a_line_of_its_own() {
        let ended = |micro: Micro, value| concluded(&Transaction::alone(micro), Answer::Ok(value));
        let saw = |seen| (Outcome::Ok(Seen::Nothing), vec![seen]);
        let key = || "q0".into();
        let enqueue = Micro::Enqueue { key: key(), value: 7 };
        let line = line_of_one(&enqueue, "n2", Duration::from_secs(1));
        let line: Value = serde_json::from_str(&line).expect("a line is JSON");
        let expected = json!({
            "f": "enqueue", "type": "queue", "key": "q0", "value": 7, "node": "n2", "timeout": 1.0,
        });
        assert_eq!(line, expected);
        assert_eq!(ended(enqueue, json!(null)), saw(Seen::Nothing));
        assert_eq!(ended(Micro::Dequeue { key: key() }, json!(7)), saw(Seen::Number(7)));
        assert_eq!(ended(Micro::Drain { key: key() }, json!([7])), saw(Seen::List(vec![7])));
        assert_eq!(ended(Micro::Drain { key: key() }, json!(null)), saw(Seen::List(vec![])));
    }

    #[test]
    fn an_answer_repeats_the_steps_with_what_they_saw() {
        let ended = |value: Value| concluded(&transaction(), Answer::Ok(value));
        let lists = vec![Seen::Nothing, Seen::List(vec![1]), Seen::List(vec![])];
        assert_eq!(
            ended(json!([["append", "x", 1], ["r", "x", [1]], ["r", "y", null]])),
            (Outcome::Ok(Seen::Nothing), lists)
        );
        for wrong in [json!(null), json!([]), json!([["r", "x", 1], ["r", "z", 1], ["r", "y", 1]])]
        {
            assert!(matches!(ended(wrong), (Outcome::Unknown(_), _)));
        }
    }
}
