//! Tests which recorded crashes are violations.

use serde_json::{Value, json};

use super::rules::assert_finding;
use super::{RunHistoryFixture, check_run, valid_run_with};
use crate::check::ViolationClass;
use crate::finding::Rule;
use crate::verdict::Verdict::*;

const MS: u64 = 1_000_000;

/// Returns a report of n2 that began at 1.4 s.
fn report(context: &str) -> Value {
    let crash = json!({"key": "panic: gap", "error": "panic: gap"});
    json!({"node": "n2", "began_ns": 1_400 * MS, "context": context, "crash": crash, "status": "exit status 2"})
}

fn run_with(report: Value) -> RunHistoryFixture {
    valid_run_with(|run| run.add_harness_event("crash-report", 1_500, report))
}

#[track_caller]
fn assert_crash(run: &RunHistoryFixture, part: &str) {
    assert_finding(run, Invalid, Some(ViolationClass::Crash), part);
}

#[track_caller]
fn assert_note(run: &RunHistoryFixture, part: &str) {
    let result = check_run(run);
    assert_eq!(result.verdict, Valid, "{:?}", result.findings);
    assert!(result.notes.iter().any(|it| it.to_string().contains(part)), "{:?}", result.notes);
}

#[test]
fn the_crash_of_a_child_is_one_violation_however_often_it_recurs() {
    let mut run = run_with(report("child"));
    run.add_harness_event("crash-report", 1_450, report("printed"));
    run.add_harness_event("crash-report", 1_900, report("child"));
    assert_crash(&run, "a child process of n2 crashed at 1.400 s: exit status 2, panic: gap");
    let result = check_run(&run);
    assert_eq!(result.findings.iter().filter(|it| it.rule == Rule::Crash).count(), 1);
    assert!(result.notes.is_empty(), "{:?}", result.notes);
}

#[test]
fn a_report_that_ended_no_process_is_a_note() {
    assert_note(&run_with(report("printed")), "that did not end it");
}

#[test]
fn the_crash_of_a_child_that_a_fault_explains_is_a_note() {
    assert_note(&run_with(report("excused-child")), "a fault allowed the process to end");
}

#[test]
fn an_abort_of_a_leaving_node_that_shows_no_bug_is_a_note() {
    let mut run = run_with(report("removal"));
    run.add_exit("n2", 1_501, true);
    assert_note(&run, "leaving or joining");
}

#[test]
fn a_bug_that_a_fault_explains_is_a_note() {
    let mut event = report("exit");
    event["crash"]["is_runtime_error"] = json!(true);
    let mut run = run_with(event);
    run.add_exit("n2", 1_501, true);
    assert_note(&run, "a fault allowed the process to end");
}

#[test]
fn a_restart_does_not_excuse_a_crash_unless_the_node_never_became_ready() {
    let mut run = run_with(report("survived"));
    run.add_exit("n2", 1_501, true);
    assert_crash(&run, "node n2 exited unexpectedly at 1.500 s: exit status 2, panic: gap");
    run.fail_readiness("n2", "start");
    assert_finding(&run, HarnessError, None, "node n2 was not ready");
}

/// n2 is killed at 1.1 s, starts at 1.3 s, and exits at 1.5 s. `reads` have a node, a time and a
/// type.
fn failed_join_with(reads: &[(&str, u64, &str)]) -> RunHistoryFixture {
    let mut event = report("failed-join");
    event["started_ns"] = json!(1_300 * MS);
    let mut run = run_with(event);
    run.add_exit("n2", 1_100, true);
    run.add_exit("n2", 1_501, true);
    for (node, time_ms, outcome) in reads {
        for (time_ms, kind) in [(*time_ms, "invoke"), (time_ms + 1, *outcome)] {
            let read = json!({"time": time_ms * MS, "type": kind, "process": 50, "f": "read", "key": "j", "value": null, "node": node});
            run.operations.push(read);
        }
    }
    run
}

#[test]
fn an_exit_after_serving_is_no_failed_join() {
    assert_crash(&failed_join_with(&[("n2", 1_350, "ok")]), "it had served");
}

#[test]
fn a_process_that_has_not_served_may_fail_to_join() {
    for reads in [
        &[][..],
        &[("n2", 1_350, "fail"), ("n1", 1_360, "ok")],
        &[("n2", 1_050, "ok"), ("n2", 1_600, "ok")],
        // This client asks other nodes too.
        &[("n2", 1_200, "ok"), ("n2", 1_350, "ok")],
    ] {
        assert_finding(&failed_join_with(reads), Valid, None, "");
    }
}

#[test]
fn an_exit_before_the_workload_is_a_crash_if_a_trial_request_caused_it() {
    let check = |event: Value| {
        let lines = [
            json!({"squall_history": 1, "nodes": ["n2"], "clients": 1}),
            json!({"time": 1, "type": "info", "process": "harness", "f": "crash-report", "value": event}),
            json!({"time": 2, "type": "info", "process": "harness", "f": "exit", "value": {"node": "n2", "expected": false, "status": "exit status 2"}}),
        ];
        let text = String::from_iter(lines.iter().map(|it| format!("{it}\n")));
        super::check_file(text.as_bytes(), "").unwrap()
    };
    let mut event = report("exit");
    assert_eq!(check(event.clone()).verdict, HarnessError);
    event["trial_request"] = json!("request to n2: PUT /k/7");
    let result = check(event);
    assert_eq!(result.verdict, Invalid);
    assert!(result.most_severe_finding().unwrap().message.ends_with("request to n2: PUT /k/7"));
}
