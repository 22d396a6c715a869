//! Tests the parser of trace lines on the golden files, on later formats and on malformed input.

use serde::Serialize;
use serde_json::Value;

use super::quorum::QuorumEvent;
use super::raft::{Hash64, RaftEvent, TraceRole};
use super::{TraceEntry, TraceLine};

const RAFT: &str = include_str!("../../../../node/tests/golden/raft_trace.jsonl");
const QUORUM: &str = include_str!("../../../../node/tests/golden/trace.jsonl");

fn to_json(line: &impl Serialize) -> String {
    serde_json::to_string(line).expect("a line has only strings as keys")
}

fn parse_fields(fields: &str) -> Result<RaftEvent, String> {
    let line =
        format!(r#"{{"node":"n1","incarnation":1,"seq":0,"mono_ns":0,"lamport":0,{fields}}}"#);
    TraceLine::parse_raft(line.as_bytes()).map(|line| line.entry.event)
}

#[test]
fn every_golden_line_is_read_without_loss() {
    let mut raft = String::new();
    for line in RAFT.lines() {
        raft += &(to_json(&TraceLine::parse_raft(line.as_bytes()).unwrap()) + "\n");
    }
    assert_eq!(raft, RAFT);
    let mut quorum = String::new();
    for line in QUORUM.lines() {
        quorum += &(to_json(&TraceLine::parse_quorum(line.as_bytes()).unwrap()) + "\n");
    }
    assert_eq!(quorum, QUORUM);
}

#[test]
fn the_order_and_the_escapes_of_fields_do_not_matter() {
    for line in RAFT.lines().chain(QUORUM.lines()) {
        let sorted = serde_json::from_str::<Value>(line).unwrap().to_string();
        let escaped = sorted.replace(r#""node""#, r#""n\u006fde""#).replace("kind", r"k\u0069nd");
        let entry = TraceEntry::parse(line.as_bytes()).unwrap();
        assert_eq!(TraceEntry::parse(escaped.as_bytes()), Some(entry), "{escaped}");
    }
}

#[test]
fn kinds_keywords_and_fields_of_a_later_version_are_no_errors() {
    assert_eq!(parse_fields(r#""kind":"hint","to":7,"term":"x""#), Ok(RaftEvent::Other));
    assert_eq!(
        parse_fields(r#""zone":{"a":[1,"]"]},"kind":"hard","term":4,"vote":null,"more":-1.5e3"#),
        Ok(RaftEvent::Hard { term: 4, vote: None })
    );
    assert_eq!(
        parse_fields(r#""kind":"role","role":"witness","term":4,"last":[7,3]"#),
        Ok(RaftEvent::Role { role: TraceRole::Other, term: 4, last: (7, 3) })
    );
    for line in RAFT.lines() {
        let line = TraceLine::parse_quorum(line.as_bytes()).unwrap();
        assert_eq!(line.entry.event, QuorumEvent::Other);
    }
}

#[test]
fn the_largest_integers_and_hashes_are_exact() {
    let max = u64::MAX;
    assert_eq!(
        parse_fields(&format!(
            r#""kind":"snap_take","index":{max},"term_at":1,"state_hash":"{max:x}""#
        )),
        Ok(RaftEvent::SnapTake { index: max, term_at: 1, state_hash: Hash64(max) })
    );
    assert!(parse_fields(r#""kind":"hard","term":18446744073709551616"#).is_err());
}

#[test]
fn a_malformed_event_is_rejected_with_a_reason() {
    for (fields, reason) in [
        (r#""term":1"#, "missing field `kind`"),
        (r#""kind":"hard""#, "missing field `term`"),
        (r#""kind":"hard","term":"4""#, r#"invalid type: string "4", expected u64"#),
        (r#""kind":"hard","term":-4"#, "invalid value: integer `-4`, expected u64"),
        (r#""kind":"hard","term":04"#, "invalid number"),
        (r#""kind":"hard","term":4,"vote":7"#, "invalid type: integer `7`, expected a string"),
        (
            r#""kind":"snap_take","index":1,"term_at":1,"state_hash":"0123456789ABCDEF""#,
            r#"invalid value: string "0123456789ABCDEF", expected a hash of 16 lowercase hex digits"#,
        ),
        (
            r#""kind":"role","role":"leader","term":1,"last":[1]"#,
            "invalid length 1, expected a tuple of size 2",
        ),
        (
            r#""kind":"role","role":"leader","term":1,"last":[1,2,3]"#,
            "invalid length 3, expected 2 elements in sequence",
        ),
        (
            r#""kind":"send","to":"n2","id":"n1","m":"vote","term":1"#,
            r#"invalid value: string "n1", expected an ID such as `n1/2/3`"#,
        ),
    ] {
        assert_eq!(parse_fields(fields), Err(reason.to_owned()), "{fields}");
    }
}

#[test]
fn a_line_that_is_not_one_json_object_is_rejected_with_a_reason() {
    let golden = RAFT.lines().next().unwrap();
    for (line, reason) in [
        (&b""[..], "expected a JSON object"),
        (b"[1]", "expected a JSON object"),
        (b"{", "EOF while parsing an object"),
        (br#"{"kind":"x","a":[}]}"#, "expected value"),
        (br#"{"kind":"\x"}"#, "invalid escape"),
        (br#"{"kind":"x"}"#, "missing field `node`"),
        (b"{\"a\":\"\xff\"}", "the line is not valid UTF-8"),
        (format!("{golden} x").as_bytes(), "trailing characters"),
    ] {
        assert_eq!(TraceLine::parse_raft(line), Err(reason.to_owned()), "{line:?}");
    }
}
