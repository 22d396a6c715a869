//! Translates between workload operations and the Raft store's requests and replies.

use squall_workloads::{
    Argument, Ended, ErrorNote, Function, Micro, OVERDRAWN, Operation, Outcome, Request as Asked,
    Seen, Transaction,
};

use super::super::transaction::{element, elements, seen};
use super::super::wire::{Note, Part, Reply, Request};

/// The error kind for a command whose client session has expired.
pub(crate) const SESSION_EXPIRED: &str = "session-expired";

/// The string that an increment appends; a counter's value is the length of its string.
const INCREMENT: &str = "+";

/// Builds the wire request for a workload request and passes it to `send`.
pub(crate) fn with_request(asked: &Asked, send: impl FnOnce(&Request<'_>)) {
    match asked {
        Asked::Operation(operation) => with_operation(operation, send),
        Asked::Transaction(transaction) => with_transaction(transaction, send),
    }
}

/// Converts the store's reply into the request's outcome and read values.
pub(crate) fn conclude(asked: &Asked, reply: Reply) -> Ended {
    match asked {
        Asked::Operation(operation) => (conclude_operation(operation, reply), Vec::new()),
        Asked::Transaction(transaction) => conclude_transaction(transaction, reply),
    }
}

/// Passes the wire request for `operation` to `send`. Counters and sets are append-only strings.
fn with_operation(operation: &Operation, send: impl FnOnce(&Request<'_>)) {
    let key = &*operation.key;
    match (operation.f, operation.argument) {
        (Function::Write, Argument::Value(value)) => {
            send(&Request::Put { key, value: &value.to_string() })
        }
        (Function::Cas, Argument::Pair(expected, new)) => send(&Request::Cas {
            key,
            expect: expected.map(|value| value.to_string()).as_deref(),
            value: &new.to_string(),
        }),
        (Function::Increment, _) => send(&Request::Append { key, value: INCREMENT }),
        (Function::AddElement, Argument::Value(element)) => {
            send(&Request::Append { key, value: &self::element(element) })
        }
        _ => send(&Request::Get { key }),
    }
}

fn conclude_operation(operation: &Operation, reply: Reply) -> Outcome {
    match (reply, operation.f) {
        (Reply::Value { value, .. }, Function::Read) => {
            Outcome::Ok(Seen::from_text(value.as_deref()))
        }
        (Reply::Value { value, .. }, Function::ReadCounter) => {
            Outcome::Ok(count(&value.unwrap_or_default()))
        }
        (Reply::Value { value, .. }, Function::ReadSet) => {
            Outcome::Ok(elements(&value.unwrap_or_default()))
        }
        (Reply::Stored { .. }, Function::Write | Function::Increment | Function::AddElement) => {
            Outcome::Ok(Seen::Nothing)
        }
        (Reply::Cas { swapped: true, .. }, Function::Cas) => Outcome::Ok(Seen::Nothing),
        (Reply::Cas { swapped: false, seen, .. }, Function::Cas) => {
            Outcome::Failed(ErrorNote::mismatch(Seen::from_text(seen.as_deref())))
        }
        (Reply::Failed(note), _) => Outcome::Failed(error_note(note)),
        (other, _) => Outcome::Unknown(ErrorNote::new("wrong-reply", format!("{other:?}"))),
    }
}

pub(crate) fn error_note(note: Note) -> ErrorNote {
    ErrorNote { leader: note.leader, ..ErrorNote::new(note.kind, note.message) }
}

/// Decodes a counter's string as the number of increments in it.
fn count(text: &str) -> Seen {
    let others = text.replace(INCREMENT, "");
    match i64::try_from(text.len()) {
        Ok(count) if others.is_empty() => Seen::Number(count),
        _ => Seen::foreign(text),
    }
}

fn with_transaction(transaction: &Transaction, send: impl FnOnce(&Request<'_>)) {
    let part = |micro| match micro {
        &Micro::Write { ref key, value } => Part::Put { key, value: value.to_string() },
        &Micro::Append { ref key, value } => Part::Append { key, value: element(value) },
        &Micro::Add { ref key, amount, opening } => Part::Add { key, amount, opening },
        other => Part::Get { key: other.key() },
    };
    let parts: Vec<Part<'_>> = transaction.micros().iter().map(part).collect();
    send(&Request::Transaction { parts: &parts });
}

fn conclude_transaction(transaction: &Transaction, reply: Reply) -> Ended {
    let outcome = match reply {
        Reply::Transaction { committed: true, seen: texts }
            if texts.len() == transaction.micros().len() =>
        {
            let pairs = transaction.micros().iter().zip(&texts);
            let seen = pairs.map(|(micro, text)| seen(micro, text.as_deref())).collect();
            return (Outcome::Ok(Seen::Nothing), seen);
        }
        Reply::Transaction { committed: false, .. } => Outcome::Failed(ErrorNote::new(
            OVERDRAWN,
            "the transaction would make a value negative",
        )),
        Reply::Failed(note) => Outcome::Failed(error_note(note)),
        other => Outcome::Unknown(ErrorNote::new("wrong-reply", format!("{other:?}"))),
    };
    (outcome, Vec::new())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_increments() {
        assert_eq!(count(""), Seen::Number(0));
        assert_eq!(count("+++"), Seen::Number(3));
        assert_eq!(count("++x"), Seen::Foreign("++x".into()));
    }

    #[test]
    fn a_comparison_that_failed_tells_what_it_saw() {
        let cas = Operation::new(Function::Cas, "k", Argument::Pair(Some(1), 2));
        let seen = |seen: Option<&str>| {
            let reply = Reply::Cas { swapped: false, seen: seen.map(Into::into) };
            match conclude_operation(&cas, reply) {
                Outcome::Failed(note) => (note.kind.to_string(), note.seen),
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(seen(Some("5")), ("mismatch".into(), Some(Seen::Number(5))));
        assert_eq!(seen(None), ("mismatch".into(), Some(Seen::Nothing)));
        let swapped = Reply::Cas { swapped: true, seen: None };
        assert_eq!(conclude_operation(&cas, swapped), Outcome::Ok(Seen::Nothing));
    }

    #[test]
    fn a_transaction_ends_as_the_store_says() {
        let transaction = Transaction::new([
            Micro::ReadList { key: "x".into() },
            Micro::Append { key: "x".into(), value: 3 },
        ]);
        let ended = |committed, seen: &[Option<&str>]| {
            let seen = seen.iter().map(|text| text.map(str::to_owned)).collect();
            conclude_transaction(&transaction, Reply::Transaction { committed, seen })
        };
        let seen = vec![Seen::List(vec![17]), Seen::Nothing];
        assert_eq!(ended(true, &[Some("17,"), None]), (Outcome::Ok(Seen::Nothing), seen));
        assert!(matches!(ended(false, &[]), (Outcome::Failed(_), _)));
        assert!(matches!(ended(true, &[]), (Outcome::Unknown(_), _)), "it saw too little");
    }

    #[test]
    fn an_answer_to_another_question_is_no_answer() {
        let stored = Reply::Stored { version: serde_json::Value::Null };
        assert!(matches!(conclude_operation(&Operation::read("k"), stored), Outcome::Unknown(_)));
    }
}
