//! Tests which lines of a Raft trace are checked, ignored or rejected.

use super::{COMMITTED_PUT, scenario_traces};
use crate::trace::raft::RaftRules;

const GOLDEN: &str = include_str!("../../../../../node/tests/golden/raft_trace.jsonl");

/// Returns the number of events that were checked, and the error that ended the trace.
fn read_trace(text: &str) -> (u64, Option<String>) {
    let mut rules = RaftRules::new(["n1"]);
    rules.feed("n1", text.as_bytes());
    rules.finish();
    (rules.n_events(), rules.errors().next().map(|(_, error)| error.to_string()))
}

#[test]
fn checks_every_line_of_the_nodes_golden_trace() {
    assert_eq!(read_trace(GOLDEN), (49, None));
}

#[test]
fn kinds_roles_and_outcomes_of_a_later_version_are_passed_over() {
    for word in [r#""truncate""#, r#""learner""#, r#""failed""#] {
        assert_eq!(read_trace(&GOLDEN.replace(word, r#""later""#)), (48, None), "{word}");
    }
}

#[test]
fn a_malformed_line_ends_the_trace_with_its_number() {
    for (wrong, reason) in [
        (r#""from":0,"#, "0 is not a valid log index"),
        ("", "missing field `from`"),
        (r#""from":"\u001b","#, r#"invalid type: string "\u{1b}", expected u64"#),
    ] {
        let error = format!("line 16: the line is not a valid trace event: {reason}");
        assert_eq!(read_trace(&GOLDEN.replace(r#""from":8,"#, wrong)), (15, Some(error)));
    }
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
