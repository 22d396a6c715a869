//! Translates between workload operations and the Raft store's requests and replies.

use squall_workloads::{
    ClientFunction, ClientMicroOp, ClientOperation, ClientOutcome, ClientTransaction, OVERDRAWN,
    ObservedValue, OperationArgument, OperationError, RequestResult, StoreRequest,
};

use super::super::transaction::{decode_read_value, encode_element, parse_list};
use super::super::wire::{WireErrorDetails, WireMicroOp, WireReply, WireRequest};

/// The error kind for a command whose client session has expired.
pub(crate) const SESSION_EXPIRED: &str = "session-expired";

/// The string that an increment by 1 appends. Another amount is appended as in `(5)`.
const INCREMENT: &str = "+";

/// Converts a client's request to the Raft store's wire format and passes the result to `send`.
pub(crate) fn send_as_wire_request(request: &StoreRequest, send: impl FnOnce(&WireRequest<'_>)) {
    match request {
        StoreRequest::Operation(operation) => send_operation_request(operation, send),
        StoreRequest::Transaction(transaction) => send_transaction_request(transaction, send),
    }
}

/// Converts the store's reply into the request's outcome and read values.
pub(crate) fn to_completion(request: &StoreRequest, reply: WireReply) -> RequestResult {
    match request {
        StoreRequest::Operation(operation) => (outcome_from_reply(operation, reply), Vec::new()),
        StoreRequest::Transaction(transaction) => transaction_completion(transaction, reply),
    }
}

/// Passes the wire request for `operation` to `send`. Counters and sets are append-only strings.
fn send_operation_request(operation: &ClientOperation, send: impl FnOnce(&WireRequest<'_>)) {
    let key = &*operation.key;
    match (operation.f, operation.argument) {
        (ClientFunction::Write, OperationArgument::Value(value)) => {
            send(&WireRequest::Put { key, value: &operation.value_text(value) })
        }
        (ClientFunction::Cas, OperationArgument::Pair(expected, new)) => send(&WireRequest::Cas {
            key,
            expect: expected.map(|value| value.to_string()).as_deref(),
            value: &new.to_string(),
        }),
        (ClientFunction::Increment, OperationArgument::Value(amount)) if amount != 1 => {
            send(&WireRequest::Append { key, value: &format!("({amount})") })
        }
        (ClientFunction::Increment, _) => send(&WireRequest::Append { key, value: INCREMENT }),
        (ClientFunction::AddElement, OperationArgument::Value(element)) => {
            send(&WireRequest::Append { key, value: &self::encode_element(element) })
        }
        _ => send(&WireRequest::Get { key }),
    }
}

fn outcome_from_reply(operation: &ClientOperation, reply: WireReply) -> ClientOutcome {
    match (reply, operation.f) {
        (WireReply::Value { value, .. }, ClientFunction::Read) => {
            ClientOutcome::Ok(ObservedValue::from_text(value.as_deref()))
        }
        (WireReply::Value { value, .. }, ClientFunction::ReadCounter) => {
            ClientOutcome::Ok(parse_counter(&value.unwrap_or_default()))
        }
        (WireReply::Value { value, .. }, ClientFunction::ReadSet) => {
            ClientOutcome::Ok(parse_list(&value.unwrap_or_default()))
        }
        (
            WireReply::Stored { .. },
            ClientFunction::Write | ClientFunction::Increment | ClientFunction::AddElement,
        ) => ClientOutcome::Ok(ObservedValue::Nothing),
        (WireReply::Cas { swapped: true, .. }, ClientFunction::Cas) => {
            ClientOutcome::Ok(ObservedValue::Nothing)
        }
        (WireReply::Cas { swapped: false, seen, .. }, ClientFunction::Cas) => {
            ClientOutcome::Failed(OperationError::cas_mismatch(ObservedValue::from_text(
                seen.as_deref(),
            )))
        }
        (WireReply::Failed(note), _) => ClientOutcome::Failed(to_operation_error(note)),
        (other, _) => {
            ClientOutcome::Unknown(OperationError::new("wrong-reply", format!("{other:?}")))
        }
    }
}

pub(crate) fn to_operation_error(details: WireErrorDetails) -> OperationError {
    OperationError { leader: details.leader, ..OperationError::new(details.kind, details.message) }
}

/// Parses a stored counter, such as `++(5)`, which is 7.
fn parse_counter(text: &str) -> ObservedValue {
    let others = text.replace(INCREMENT, "");
    let n_ones = (text.len() - others.len()) as i64;
    let sum = others.split_inclusive(')').try_fold(n_ones, |sum, part| {
        sum.checked_add(part.strip_prefix('(')?.strip_suffix(')')?.parse().ok()?)
    });
    sum.map_or_else(|| ObservedValue::foreign(text), ObservedValue::Number)
}

fn send_transaction_request(transaction: &ClientTransaction, send: impl FnOnce(&WireRequest<'_>)) {
    let part = |micro| match micro {
        &ClientMicroOp::Write { ref key, value } => {
            WireMicroOp::Put { key, value: value.to_string() }
        }
        &ClientMicroOp::Append { ref key, value } => {
            WireMicroOp::Append { key, value: encode_element(value) }
        }
        &ClientMicroOp::Add { ref key, amount, opening } => {
            WireMicroOp::Add { key, amount, opening }
        }
        other => WireMicroOp::Get { key: other.key() },
    };
    let parts: Vec<WireMicroOp<'_>> = transaction.micro_ops().iter().map(part).collect();
    send(&WireRequest::Transaction { parts: &parts });
}

fn transaction_completion(transaction: &ClientTransaction, reply: WireReply) -> RequestResult {
    let outcome = match reply {
        WireReply::Transaction { committed: true, seen: texts }
            if texts.len() == transaction.micro_ops().len() =>
        {
            let pairs = transaction.micro_ops().iter().zip(&texts);
            let seen =
                pairs.map(|(micro, text)| decode_read_value(micro, text.as_deref())).collect();
            return (ClientOutcome::Ok(ObservedValue::Nothing), seen);
        }
        WireReply::Transaction { committed: false, .. } => ClientOutcome::Failed(
            OperationError::new(OVERDRAWN, "the transaction would make a value negative"),
        ),
        WireReply::Failed(note) => ClientOutcome::Failed(to_operation_error(note)),
        other => ClientOutcome::Unknown(OperationError::new("wrong-reply", format!("{other:?}"))),
    };
    (outcome, Vec::new())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_increments() {
        assert_eq!(parse_counter(""), ObservedValue::Number(0));
        assert_eq!(parse_counter("+++"), ObservedValue::Number(3));
        assert_eq!(parse_counter("+(5)+(-3)"), ObservedValue::Number(4));
        assert_eq!(parse_counter("++x"), ObservedValue::Foreign("++x".into()));
    }

    #[test]
    fn a_failed_cas_reports_the_current_value() {
        let cas =
            ClientOperation::new(ClientFunction::Cas, "k", OperationArgument::Pair(Some(1), 2));
        let seen = |seen: Option<&str>| {
            let reply = WireReply::Cas { swapped: false, seen: seen.map(Into::into) };
            match outcome_from_reply(&cas, reply) {
                ClientOutcome::Failed(note) => (note.kind.to_string(), note.seen),
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(seen(Some("5")), ("mismatch".into(), Some(ObservedValue::Number(5))));
        assert_eq!(seen(None), ("mismatch".into(), Some(ObservedValue::Nothing)));
        let swapped = WireReply::Cas { swapped: true, seen: None };
        assert_eq!(outcome_from_reply(&cas, swapped), ClientOutcome::Ok(ObservedValue::Nothing));
    }

    #[test]
    fn a_transaction_ends_as_the_store_says() {
        let transaction = ClientTransaction::new([
            ClientMicroOp::ReadList { key: "x".into() },
            ClientMicroOp::Append { key: "x".into(), value: 3 },
        ]);
        let ended = |committed, seen: &[Option<&str>]| {
            let seen = seen.iter().map(|text| text.map(str::to_owned)).collect();
            transaction_completion(&transaction, WireReply::Transaction { committed, seen })
        };
        let seen = vec![ObservedValue::List(vec![17]), ObservedValue::Nothing];
        assert_eq!(
            ended(true, &[Some("17,"), None]),
            (ClientOutcome::Ok(ObservedValue::Nothing), seen)
        );
        assert!(matches!(ended(false, &[]), (ClientOutcome::Failed(_), _)));
        assert!(matches!(ended(true, &[]), (ClientOutcome::Unknown(_), _)), "it saw too little");
    }

    #[test]
    fn a_reply_of_the_wrong_type_is_an_unknown_outcome() {
        let stored = WireReply::Stored { version: serde_json::Value::Null };
        assert!(matches!(
            outcome_from_reply(&ClientOperation::read("k"), stored),
            ClientOutcome::Unknown(_)
        ));
    }
}
