//! Tests which lines the trace parser accepts, ignores or rejects, and the errors that it reports.

use std::io;

use super::notation::{SOUND, scenario_traces};
use crate::history::read::LINE_BYTES_MAX;
use crate::trace::{NodeTraces, TraceCheckRunInfo};

const SCENARIO: &str = "
    n1 put k 1@n1 17
    n1 restart
    n1 found k 1@n1 17
    n1 get 1 k n1=1@n1 n2=1@n1";

fn parse_trace(text: &[u8]) -> NodeTraces {
    let mut traces = NodeTraces::default();
    traces.add("n1", Ok(text));
    traces
}

fn n_events(traces: &NodeTraces) -> usize {
    traces.nodes.values().map(|trace| trace.events.len()).sum()
}

/// Returns the trace of n1 in `SCENARIO`.
fn sample_trace() -> String {
    scenario_traces(SOUND, SCENARIO).remove("n1").expect("n1 is a node of every story")
}

#[track_caller]
fn assert_parse_error(text: &str, expected: &str) {
    let traces = parse_trace(text.as_bytes());
    let errors: Vec<String> = traces.errors().map(|(_, error)| error.to_string()).collect();
    assert_eq!(errors, [expected], "{text}");
    assert!(traces.has_trace("n1"), "a trace that cannot be read is not a missing one");
}

/// The node's own tests check its output against the same file, which keeps writer and parser in
/// sync.
#[test]
fn reads_every_kind_of_the_nodes_golden_trace() {
    let golden = include_str!("../../../../node/tests/golden/trace.jsonl");
    let traces = parse_trace(golden.as_bytes());
    assert_eq!(traces.errors().count(), 0);
    // No rule uses hint or repair events, so the parser drops them.
    let is_relevant = |line: &&str| {
        !["hint_store", "hint_send", "repair"]
            .iter()
            .any(|kind| line.contains(&format!(r#""kind":"{kind}""#)))
    };
    assert_eq!(
        n_events(&traces),
        golden.lines().filter(is_relevant).count(),
        "no other kind is passed over"
    );
}

#[test]
fn a_last_line_truncated_by_a_kill_is_ignored() {
    let text = sample_trace();
    let n_lines = text.lines().count();
    for end in 0..=text.len() {
        let traces = parse_trace(&text.as_bytes()[..end]);
        assert_eq!(traces.errors().count(), 0, "{end}");
        assert_eq!(n_events(&traces), text[..end].matches('\n').count());
    }
    assert_eq!(n_events(&parse_trace(text.as_bytes())), n_lines);
}

#[test]
fn kinds_and_fields_of_a_later_version_are_ignored() {
    let text = sample_trace().replace(r#""kind":"get""#, r#""kind":"gossip","op":7"#);
    assert_eq!(
        n_events(&parse_trace(text.as_bytes())),
        4,
        "with the start of each life, without the unknown event"
    );
    assert_eq!(parse_trace(text.as_bytes()).errors().count(), 0);
    let text = self::sample_trace().replace(r#""kind""#, r#""zone":{"a":[1]},"kind""#);
    assert_eq!(parse_trace(text.as_bytes()).errors().count(), 0);
    let not_durable = self::sample_trace().replace(r#""durable":true"#, r#""durable":false"#);
    assert_eq!(
        n_events(&parse_trace(not_durable.as_bytes())),
        3,
        "what is not durable yet is no evidence"
    );
}

#[test]
fn garbage_is_rejected_with_its_line_number_and_earlier_events_are_kept() {
    let text = sample_trace();
    let garbled = text.replacen("\"kind\":\"put\"", "\"kind\":\"put", 1);
    let traces = parse_trace(garbled.as_bytes());
    assert_eq!(n_events(&traces), 1);
    let (node, error) = traces.errors().next().expect("an error");
    assert_eq!((node, error.line), ("n1", 2));
    assert_parse_error(
        "[1]\n",
        "line 1: the line is not a valid trace event: expected a JSON object",
    );
    assert_parse_error("\n", "line 1: the line is not a valid trace event: expected a JSON object");
    assert_parse_error("{}\n", "line 1: the line is not a valid trace event: missing field `kind`");
    assert_eq!(parse_trace(b"\xff\xfe\n{\n").errors().count(), 1);
}

#[test]
fn missing_and_doubled_lines_are_noticed() {
    let text = sample_trace();
    let lines: Vec<&str> = text.lines().collect();
    let without = |gone: usize| {
        let kept = lines.iter().enumerate().filter(|(index, _)| *index != gone);
        kept.map(|(_, line)| format!("{line}\n")).collect::<String>()
    };
    assert_parse_error(&without(0), "line 1: incarnation 1 does not begin with a `start` event");
    assert_parse_error(&without(2), "line 3: incarnation 2 does not begin with a `start` event");
    assert_parse_error(
        &without(3),
        "line 4: event 2 follows event 0; lines are missing or duplicated",
    );
    assert_parse_error(
        &format!("{text}{}\n", lines[4]),
        "line 6: event 2 follows event 2; lines are missing or duplicated",
    );
    assert_parse_error(
        &format!("{text}{}\n", lines[0]),
        "line 6: incarnations are out of sequence: 1 follows 2",
    );
}

#[test]
fn lines_and_operations_of_other_nodes_are_rejected() {
    let text = sample_trace();
    let others = text.replace(r#""node":"n1","r""#, r#""node":"n2","r""#);
    assert_parse_error(&others, "line 1: the event belongs to another node, `n2`");
    for (hostile, shown) in [
        ("n2/2/1", "n2/2/1"),
        ("n1/1/1", "n1/1/1"),
        ("n1/2/1/1", "n1/2/1/1"),
        ("\\u001b[31m/2/1", "\\u{1b}[31m/2/1"),
    ] {
        assert_parse_error(
            &text.replace("n1/2/1", hostile),
            &format!("line 5: `{shown}` is not an operation of this incarnation of the node"),
        );
    }
    for malformed in ["n1/2", "n1/2/x", ""] {
        assert_parse_error(
            &text.replace("n1/2/1", malformed),
            &format!(
                "line 5: the line is not a valid trace event: invalid value: string \
                 \"{malformed}\", expected an ID such as `n1/2/3`"
            ),
        );
    }
}

#[test]
fn a_source_that_fails_is_an_error_of_its_node() {
    let mut traces = NodeTraces::default();
    traces.add("n1", Err::<&[u8], _>(io::Error::from(io::ErrorKind::PermissionDenied)));
    let (_, error) = traces.errors().next().expect("an error");
    assert_eq!(error.to_string(), "line 1: permission denied");
}

#[test]
fn a_line_without_end_is_not_stored() {
    let endless = io::BufReader::new(io::Read::take(io::repeat(b'x'), LINE_BYTES_MAX as u64 * 2));
    let mut traces = NodeTraces::default();
    traces.add("n1", Ok(endless));
    let (_, error) = traces.errors().next().expect("an error");
    assert_eq!(
        error.to_string(),
        format!("line 1: the line is longer than {LINE_BYTES_MAX} bytes")
    );
}

#[test]
fn extreme_numbers_cause_no_panic() {
    let hostile = sample_trace()
        .replace(
            r#""n":3,"r":2,"w":2"#,
            r#""n":18446744073709551615,"r":0,"w":18446744073709551615"#,
        )
        .replace("[1,", "[18446744073709551615,")
        .replace(r#""mono_offset_ns":0"#, r#""mono_offset_ns":-9223372036854775808"#)
        .replace(r#""lamport":1"#, r#""lamport":18446744073709551615"#);
    let traces = parse_trace(hostile.as_bytes());
    assert_eq!(traces.errors().count(), 0);
    assert_eq!(
        traces.check(&TraceCheckRunInfo { origin_ns: u64::MAX, ..super::all_nodes_exited() }).len(),
        0
    );
}
