//! Tests that the reader reads back whatever the writer writes, and that no input makes it panic.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use crate::History;
use crate::event::{EventProcess, EventType, HistoryEvent};
use crate::mark::HistoryHeader;
use crate::operation::Outcome;
use crate::write::{
    LineError, OperationLine, OperationLineValue, write_event, write_header, write_operation,
};

/// Generates text with quotes, line breaks, terminal escapes, invisible and non-Latin characters.
fn hostile_text(rng: &mut ChaCha8Rng) -> String {
    const PIECES: [&str; 14] = [
        "k",
        "\"",
        "\\",
        "\n",
        "\r\n",
        "\0",
        "\u{1b}[2J",
        "é",
        "東",
        "\u{202e}",
        "\u{7f}",
        "{\"time\":1}",
        "\u{10ffff}",
        "\u{2028}",
    ];
    (0..rng.random_range(0..6)).map(|_| PIECES[rng.random_range(0..PIECES.len())]).collect()
}

#[test]
fn operations_come_back_as_they_were_written() {
    let mut rng = ChaCha8Rng::seed_from_u64(20);
    for round in 0..5_000 {
        let (key, node, text_value, kind, message) = (
            hostile_text(&mut rng),
            hostile_text(&mut rng),
            hostile_text(&mut rng),
            hostile_text(&mut rng),
            hostile_text(&mut rng),
        );
        let number = rng.random_range(-1_000_000_000_000_000_000..1_000_000_000_000_000_000);
        let value = [
            OperationLineValue::Null,
            OperationLineValue::Number(number),
            OperationLineValue::Text(&text_value),
        ][round % 3];
        let f = ["read", "write", "cas", "a \"function\""][rng.random_range(0..4)];
        let (invoked_ns, process) = (rng.random_range(0..1 << 60), rng.random());
        let invoke = OperationLine {
            index: round as u64,
            time_ns: invoked_ns,
            kind: EventType::Invoke,
            process,
            f,
            key: Some(&key),
            value,
            node: Some(&node),
            error: None,
        };
        let (kind_of_end, outcome) = [
            (EventType::Ok, Outcome::Ok),
            (EventType::Fail, Outcome::Fail),
            (EventType::Info, Outcome::Unknown),
        ][rng.random_range(0..3)];
        let end = OperationLine {
            time_ns: invoked_ns + 7,
            kind: kind_of_end,
            error: Some(LineError { kind: &kind, message: &message, seen: None }),
            ..invoke
        };
        let mut lines = Vec::new();
        write_operation(&mut lines, &invoke);
        write_operation(&mut lines, &end);
        assert_eq!(lines.iter().filter(|&&byte| byte == b'\n').count(), 2, "one line per event");

        let history = History::read(lines.as_slice()).unwrap();
        let [operation] = history.operations[..] else { panic!("{:?}", history.operations) };
        assert_eq!(
            (operation.process, operation.invoked_ns, operation.outcome),
            (process, invoked_ns, outcome)
        );
        assert_eq!(
            operation.returned_ns(),
            (outcome != Outcome::Unknown).then_some(invoked_ns + 7)
        );
        assert_eq!(
            (history.key(&operation), history.node(&operation), history.function(&operation)),
            (Some(&*key), Some(&*node), f)
        );
        assert_eq!(history.error_kind(&operation), Some(&*kind));
        let expected = match value {
            OperationLineValue::Null => Value::Null,
            OperationLineValue::Number(number) => json!(number),
            OperationLineValue::Text(text) => json!(text),
            OperationLineValue::Pair(expected, new) => json!([expected, new]),
            OperationLineValue::List(items) => json!(items),
        };
        assert_eq!(
            serde_json::from_str::<Value>(&history.value(operation.argument)).unwrap(),
            expected
        );
        assert_eq!(operation.observed().is_some(), outcome == Outcome::Ok);
    }
}

#[test]
fn events_and_headers_come_back_with_their_unknown_fields() {
    let mut rng = ChaCha8Rng::seed_from_u64(21);
    for round in 0..1_000 {
        let mut event = HistoryEvent {
            index: round,
            time: round * 10,
            kind: EventType::Info,
            process: EventProcess::Named("nemesis".into()),
            f: hostile_text(&mut rng),
            key: None,
            value: json!({ "id": round, hostile_text(&mut rng): hostile_text(&mut rng) }),
            node: None,
            error: Some(json!(hostile_text(&mut rng))),
            extra: serde_json::Map::new(),
        };
        event.extra.insert("foreign".into(), json!([hostile_text(&mut rng)]));
        let header: HistoryHeader =
            serde_json::from_value(json!({ "squall_history": 1, "run": hostile_text(&mut rng), "later": hostile_text(&mut rng) }))
                .unwrap();
        let mut lines = Vec::new();
        write_header(&mut lines, &header);
        write_event(&mut lines, &event);
        let history = History::read(lines.as_slice()).unwrap();
        assert_eq!(history.header, Some(header));
        assert_eq!(history.marks[0].event, event);
    }
}
