//! Tests how node traces affect a run's verdict: complete traces are checked, and missing ones are
//! reported.

use serde_json::json;

use super::{RunHistoryFixture, valid_run_with};
use crate::check::{CheckResult, NodeTraceAvailability, ViolationClass, check_history};
use crate::finding::Rule;
use crate::history::History;
use crate::trace::NodeTraces;
use crate::verdict::Verdict::{Invalid, Unknown, Valid};

const START: &str = r#"{"node":"NODE","incarnation":1,"seq":0,"mono_ns":5,"lamport":1,"kind":"start","n":3,"r":2,"w":2,"write_back":true,"versions":"quorum","members":["n1","n2","n3"],"mono_offset_ns":0}"#;
const PUT_17: &str = r#"{"node":"NODE","incarnation":1,"seq":1,"mono_ns":2000000005,"lamport":9,"kind":"put","key":"k","version":[1,"n1",1,1],"value_id":"17","durable":true}"#;

/// Returns the valid run with node traces enabled and `change` applied.
fn traced_run(change: impl FnOnce(&mut RunHistoryFixture)) -> RunHistoryFixture {
    valid_run_with(|run| {
        let header = run.header.as_mut().expect("the story has a header");
        header["traces"] = json!(true);
        header["clock"] = json!({"kind": "monotonic", "origin_ns": 5, "error_ns": 0});
        change(run);
    })
}

/// Checks a run with these lines in its nodes' traces. Nodes that are not listed have no trace
/// file.
fn check_with_traces(run: &RunHistoryFixture, traces: &[(&str, &[&str])]) -> CheckResult {
    let mut node_traces = NodeTraces::default();
    for (node, lines) in traces {
        let text: String = lines.iter().map(|line| line.replace("NODE", node) + "\n").collect();
        node_traces.add(node, Ok(text.as_bytes()));
    }
    check_history(
        &History::read(run.to_json_lines().as_bytes()).unwrap(),
        NodeTraceAvailability::AtHand(&node_traces),
    )
}

fn start_only_trace(node: &str) -> (&str, &[&str]) {
    (node, &[START])
}

#[test]
fn whole_traces_that_keep_the_rules_leave_a_run_valid() {
    let result = check_with_traces(
        &traced_run(|_| ()),
        &[start_only_trace("n1"), ("n2", &[START, PUT_17]), ("n3", &[START, PUT_17])],
    );
    assert_eq!((result.verdict, &result.notes[..]), (Valid, &[][..]), "{:?}", result.findings);
}

#[test]
fn a_broken_trace_rule_is_a_safety_violation_with_its_events() {
    let put_18 = PUT_17.replace("17", "18");
    let result = check_with_traces(
        &traced_run(|_| ()),
        &[start_only_trace("n1"), ("n2", &[START, PUT_17]), ("n3", &[START, &put_18])],
    );
    assert_eq!(result.verdict, Invalid);
    let finding = result.most_severe_finding().expect("a finding");
    assert_eq!((finding.rule.as_str(), finding.class), ("trace K3", Some(ViolationClass::Safety)));
    assert_eq!(
        finding.evidence,
        [
            "n2, line 2, at 2.000 s: key `k` version 1@n1.1.1, value `17`, durable",
            "n3, line 2, at 2.000 s: key `k` version 1@n1.1.1, value `18`, durable"
        ]
    );
}

#[test]
fn a_missing_trace_of_a_node_that_served_makes_a_run_unknown() {
    let result = check_with_traces(&traced_run(|_| ()), &[start_only_trace("n1"), ("n2", &[])]);
    assert_eq!(result.verdict, Unknown);
    let finding = result.most_severe_finding().expect("a finding");
    assert_eq!(
        finding.message,
        "the trace of n2 is missing, although the node was ready at 0.001 s"
    );
    assert_eq!(
        finding.evidence,
        ["the trace of n3 is missing, although the node was ready at 0.001 s"]
    );
}

#[test]
fn a_node_that_never_came_up_has_no_trace_to_miss() {
    let run = traced_run(|run| {
        run.fail_readiness("n3", "start");
        run.fail_readiness("n3", "recovery");
    });
    let result = check_with_traces(&run, &[start_only_trace("n1"), start_only_trace("n2")]);
    assert!(
        result.findings.iter().all(|finding| finding.rule != Rule::Traces),
        "{:?}",
        result.findings
    );
}

#[test]
fn a_damaged_trace_makes_a_run_unknown_but_hides_no_violation() {
    let damaged: (&str, &[&str]) = ("n1", &[START, "garbage"]);
    let result = check_with_traces(
        &traced_run(|_| ()),
        &[damaged, start_only_trace("n2"), start_only_trace("n3")],
    );
    assert_eq!(result.verdict, Unknown);
    let message = &result.most_severe_finding().expect("a finding").message;
    assert_eq!(
        message,
        "cannot read the trace of n1: line 2: the line is not a valid trace event: expected a \
         JSON object"
    );
    let put_18 = PUT_17.replace("17", "18");
    let result = check_with_traces(
        &traced_run(|_| ()),
        &[damaged, ("n2", &[START, PUT_17]), ("n3", &[START, &put_18])],
    );
    assert_eq!(result.verdict, Invalid);
}

#[test]
fn a_system_without_traces_misses_none() {
    let result = check_with_traces(&valid_run_with(|_| ()), &[]);
    assert_eq!((result.verdict, &result.notes[..]), (Valid, &[][..]));
}

#[test]
fn a_history_checked_without_its_traces_notes_the_skipped_rules() {
    let history = History::read(traced_run(|_| ()).to_json_lines().as_bytes()).unwrap();
    let result = check_history(&history, NodeTraceAvailability::Missing);
    assert_eq!(
        result.note_texts(),
        ["the trace rules were not checked, because the node traces are missing"]
    );
}

/// If traces are read while the nodes still run, an earlier file may lack events that a later file
/// depends on.
#[test]
fn traces_of_an_unfinished_run_are_not_checked_for_missing_events() {
    let done = r#"{"node":"NODE","incarnation":1,"seq":1,"mono_ns":9,"lamport":9,"kind":"done","op":"n1/1/1","f":"put","key":"k","outcome":"ok","version":[1,"n1",1,1],"acks":["n2","n3"]}"#;
    let traces: [(&str, &[&str]); 3] =
        [("n1", &[START, done]), start_only_trace("n2"), start_only_trace("n3")];
    assert_eq!(check_with_traces(&traced_run(|_| ()), &traces).verdict, Invalid);
    let result = check_with_traces(&traced_run(|run| run.end = None), &traces);
    assert_eq!(result.verdict, Unknown);
    assert_eq!(
        result.note_texts(),
        ["the history has no end marker, so nodes may still have been writing their traces; \
             rules about missing events were not checked"]
    );
}

#[test]
fn a_recorded_violation_counts_unless_all_traces_can_be_checked_again() {
    let violation = json!({"rule": "trace T1", "message": "n1 and n2 both led in term 3"});
    let run = traced_run(|run| run.add_harness_event("trace-violation", 3_500, violation));
    assert_eq!(super::check_run(&run).verdict, Invalid);
    assert_eq!(check_with_traces(&run, &[]).verdict, Invalid);
    assert_eq!(check_with_traces(&run, &["n1", "n2", "n3"].map(start_only_trace)).verdict, Valid);
}
