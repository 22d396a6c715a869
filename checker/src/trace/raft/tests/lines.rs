//! Tests the trace line parser on the node's golden file, on fields of later versions and on
//! malformed input.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::Value;

use super::{COMMITTED_PUT, scenario_traces};
use crate::trace::raft::RaftRules;
use crate::trace::raft::event::RaftEventKind;
use crate::trace::raft::fields::{ScannedValue, for_each_field, parse_pair};
use crate::trace::raft::line::RaftTraceLine;
use crate::trace::raft::names::RaftNameInterner;

const GOLDEN: &str = include_str!("../../../../../node/tests/golden/raft_trace.jsonl");

fn parse_event(line: &str) -> Result<Option<RaftEventKind>, &'static str> {
    RaftTraceLine::parse(line.as_bytes())?.to_event_kind(&mut RaftNameInterner::default(), 0)
}

/// The node's own tests check its output against the same file, which keeps writer and parser in
/// sync.
#[test]
fn reads_every_kind_of_the_nodes_golden_trace() {
    for line in GOLDEN.lines() {
        let event = parse_event(line).unwrap_or_else(|error| panic!("{error}: {line}"));
        assert!(event.is_some(), "a kind is passed over as unknown: {line}");
        let read = RaftTraceLine::parse(line.as_bytes()).expect("it was read before");
        assert_eq!((read.node(), read.incarnation(), read.lamport()), (Ok("n1"), Ok(2), Ok(8)));
    }
    let kinds = GOLDEN
        .lines()
        .map(|line| line.split("\"kind\":\"").nth(1).and_then(|rest| rest.split('"').next()));
    let kinds: std::collections::BTreeSet<_> = kinds.collect();
    assert_eq!(kinds.len(), 16, "{kinds:?}");
}

#[test]
fn kinds_and_fields_of_a_later_version_are_ignored() {
    assert_eq!(parse_event(r#"{"node":"n1","kind":"hint","to":7,"term":"x"}"#), Ok(None));
    let known =
        r#"{"zone":{"a":[1,"]"]},"node":"n1","kind":"hard","term":4,"vote":null,"more":-1.5e3}"#;
    assert_eq!(parse_event(known), Ok(Some(RaftEventKind::Hard { term: 4, vote: None })));
}

#[test]
fn rejects_a_malformed_event_with_a_reason() {
    for (line, reason) in [
        ("", "expected a JSON object"),
        ("[1]", "expected a JSON object"),
        ("{", "the JSON object is incomplete"),
        (r#"{"kind":"hard""#, "the JSON object is incomplete"),
        (r#"{"kind":"hard","term":4} x"#, "unexpected characters after the JSON object"),
        (r#"{"kind":"hard"}"#, "the field `term` is missing"),
        (r#"{"kind":"hard","term":"4"}"#, "expected an integer"),
        (r#"{"kind":"hard","term":4,"vote":7}"#, "expected a string"),
        (r#"{"kind":"hard","term":-4}"#, "expected an integer"),
        (r#"{"kind":"hard","term":04}"#, "invalid JSON"),
        (
            r#"{"kind":"append","index":0,"term":1,"digest":"0123456789abcdef"}"#,
            "the field `index` is not a valid log index",
        ),
        (
            r#"{"kind":"append","index":1,"term":1,"digest":"0123456789ABCDEF"}"#,
            "expected a hash of 16 lowercase hex digits",
        ),
        (
            r#"{"kind":"role","role":"leader","term":1,"last":[1]}"#,
            "the field `last` is not a pair of numbers",
        ),
        (
            r#"{"kind":"send","to":"n2","id":"n1","m":"vote","term":1}"#,
            "the field `id` is not a valid message id",
        ),
        (r#"{"term":1}"#, "the field `kind` is missing"),
        (r#"{"kind":"x","a":["#, "the JSON object is incomplete"),
        (r#"{"kind":"x","a":[}]}"#, "invalid JSON"),
        ("{\"kind\":\"a\u{1}\"}", "invalid JSON"),
        (r#"{"kind":"\x"}"#, "invalid JSON"),
        (r#"{"kind":"\"#, "the JSON object is incomplete"),
        (r#"{"kind":tru}"#, "invalid JSON"),
    ] {
        assert_eq!(parse_event(line), Err(reason), "{line}");
    }
    assert_eq!(
        RaftTraceLine::parse(b"{\"a\":\"\xff\"}").err(),
        Some("the line is not valid UTF-8")
    );
}

#[test]
fn reads_a_pair_of_numbers_strictly() {
    assert_eq!(parse_pair("[7,3]"), Some((7, 3)));
    assert_eq!(parse_pair("[ 7 , 3 ]"), Some((7, 3)));
    for wrong in ["[7]", "[7,3,1]", "[07,3]", "[,]", "[-1,2]", "{7,3}", "[1.5,2]", "[+1,2]"] {
        assert_eq!(parse_pair(wrong), None, "{wrong}");
    }
}

/// The scanner and `serde_json` must accept the same mutated lines and return the same values.
#[test]
fn the_scanner_agrees_with_serde_json() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let lines: Vec<&str> = GOLDEN.lines().collect();
    let bytes = br#"{}[]",:\0123456789.-+eE tfnulrasx/"#;
    let mut n_accepted = 0;
    for _ in 0..40_000 {
        let mut line = lines[rng.random_range(0..lines.len())].as_bytes().to_vec();
        for _ in 0..rng.random_range(0..3) {
            let index = rng.random_range(0..line.len());
            match rng.random_range(0..3) {
                0 => drop(line.remove(index)),
                1 => line.insert(index, bytes[rng.random_range(0..bytes.len())]),
                _ => line[index] = bytes[rng.random_range(0..bytes.len())],
            }
        }
        let general: Option<serde_json::Map<String, Value>> = serde_json::from_slice(&line).ok();
        let scanned = scan_to_json_map(&line);
        n_accepted += usize::from(scanned.is_some());
        assert_eq!(scanned, general, "{}", String::from_utf8_lossy(&line));
    }
    assert!((10_000..39_000).contains(&n_accepted), "{n_accepted}");
}

fn fields_of(line: &[u8]) -> Option<Vec<(String, ScannedValue<'_>)>> {
    let mut fields = Vec::new();
    for_each_field(line, |name, value| fields.push((name.to_owned(), value))).ok()?;
    Some(fields)
}

fn scan_to_json_map(line: &[u8]) -> Option<serde_json::Map<String, Value>> {
    let mut read = serde_json::Map::new();
    for (name, value) in fields_of(line)? {
        let value = match value {
            ScannedValue::Text(text) => Value::String(text.into_owned()),
            ScannedValue::Number(number) => number.into(),
            ScannedValue::Bool(flag) => flag.into(),
            ScannedValue::Null => Value::Null,
            ScannedValue::OtherNumber(text) | ScannedValue::Nested(text) => {
                serde_json::from_str(text).ok()?
            }
        };
        read.insert(name, value);
    }
    Some(read)
}

#[test]
fn an_endless_line_is_not_stored() {
    let mut rules = RaftRules::new(["n1"]);
    let piece = vec![b'x'; 1 << 20];
    for _ in 0..64 {
        rules.feed("n1", &piece);
    }
    let (_, error) = rules.errors().next().expect("an error");
    assert!(error.to_string().starts_with("line 1: the line is longer than "), "{error}");
}

#[test]
fn extreme_numbers_cause_no_panic() {
    let texts = scenario_traces(COMMITTED_PUT);
    for (number, other) in
        [("1", "18446744073709551615"), ("2", "9223372036854775807"), ("0", "18446744073709551614")]
    {
        for field in [
            "term",
            "index",
            "upto",
            "to",
            "term_at",
            "lamport",
            "mono_ns",
            "applied",
            "election_ms",
            "sequence",
        ] {
            let mut rules = RaftRules::new(texts.keys().copied());
            for (node, text) in &texts {
                rules.feed(
                    node,
                    text.replace(
                        &format!("\"{field}\":{number},"),
                        &format!("\"{field}\":{other},"),
                    )
                    .as_bytes(),
                );
            }
            rules.finish();
            let violations = rules.violations(&super::all_nodes_exited());
            assert!(violations.iter().all(|violation| !violation.message.is_empty()));
        }
    }
}

#[test]
fn the_largest_integers_are_still_integers() {
    for number in [10_u64.pow(18) - 1, 10_u64.pow(18), u64::MAX] {
        let line = format!(r#"{{"n":{number}}}"#);
        let field = fields_of(line.as_bytes()).unwrap().pop();
        assert_eq!(field, Some(("n".into(), ScannedValue::Number(number))));
    }
    let field = fields_of(br#"{"n":18446744073709551616}"#).unwrap().pop();
    assert_eq!(field, Some(("n".into(), ScannedValue::OtherNumber("18446744073709551616"))));
}
