//! Tests histories that mix several workloads.

use serde_json::{Value, json};

use crate::check::{CheckResult, NodeTraceAvailability, check_history};
use crate::history::History;
use crate::verdict::Verdict::{self, Invalid, Unknown, Valid};

/// Checks a history with a register on client 0, a counter on client 1 and a set on client 2, all
/// using the key `k`. `counter` and `set` are the results of the final reads.
fn check_mixed(counter: i64, set: &[i64], is_unguaranteed: bool) -> CheckResult {
    let parts = json!([
        {"workload": "register", "seats": [[0, 1]]},
        {"workload": "counter", "seats": [[1, 2]], "unpromised": is_unguaranteed},
        {"workload": "set", "seats": [[2, 3]]},
    ]);
    check_with_header(
        json!({"squall_history": 1, "workload": "mixed", "seats": 3, "parts": parts}),
        counter,
        set,
    )
}

fn check_with_header(header: Value, counter: i64, set: &[i64]) -> CheckResult {
    let mut lines = vec![header];
    let mut time = 0;
    // Processes 3 to 5 are the second incarnations of clients 0 to 2.
    for (process, f, argument, seen) in [
        (0, "write", json!(7), json!(7)),
        (1, "add", json!(1), json!(1)),
        (2, "add", json!(5), json!(5)),
        (3, "read", Value::Null, json!(7)),
        (4, "read", Value::Null, json!(counter)),
        (5, "read", Value::Null, json!(set)),
    ] {
        for (kind, value) in [("invoke", argument), ("ok", seen)] {
            time += 1;
            lines.push(json!({"time": time, "type": kind, "process": process, "f": f, "key": "k", "value": value}));
        }
    }
    let text: String = lines.iter().map(|line| format!("{line}\n")).collect();
    check_history(&History::read(text.as_bytes()).unwrap(), NodeTraceAvailability::Missing)
}

#[track_caller]
fn assert_finding(result: &CheckResult, verdict: Verdict, expected: &str) {
    assert_eq!(result.verdict, verdict, "{:#?}", result.findings);
    let messages: Vec<&str> = result.findings.iter().map(|it| it.message.as_str()).collect();
    assert!(
        messages.iter().any(|messages| messages.contains(expected)),
        "`{expected}` is not in {messages:?}"
    );
}

#[test]
fn each_workload_is_checked_by_its_own_model_and_named() {
    let all = check_mixed(1, &[5], false);
    assert_finding(
        &all,
        Valid,
        "3 workloads satisfy their consistency models: register, counter, set",
    );
    let counter = check_mixed(2, &[5], false);
    assert_finding(&counter, Invalid, "counter: ");
    assert_finding(
        &counter,
        Invalid,
        "2 workloads satisfy their consistency models: register, set",
    );
    let witness = counter.witness.expect("a violation has a witness");
    assert!(witness.operations.iter().all(|operation| operation.process % 3 == 1));
    assert_finding(&check_mixed(1, &[], false), Invalid, "set: ");
}

#[test]
fn an_anomaly_in_a_workload_that_the_file_does_not_mention_is_unknown() {
    let parts = json!([
        {"workload": "register", "seats": [[0, 1]]},
        {"workload": "counter", "seats": [[1, 2]], "unpromised": true, "unlisted": true},
        {"workload": "set", "seats": [[2, 3]]},
    ]);
    let header = json!({"squall_history": 1, "workload": "mixed", "seats": 3, "parts": parts});
    let wrong = check_with_header(header.clone(), 2, &[5]);
    assert_finding(&wrong, Unknown, "the cluster file has no promise for this workload");
    let remedy = wrong.findings[0].evidence.last().unwrap();
    assert!(remedy.contains(r#"`counter = "linearizable"`"#), "{remedy}");
    assert_finding(&check_with_header(header, 1, &[5]), Valid, "3 workloads satisfy");
}

#[test]
fn a_workload_without_a_guarantee_cannot_be_violated() {
    let counter = check_mixed(2, &[5], true);
    assert_finding(&counter, Valid, "no guarantee was checked for counter");
    assert!(counter.findings.iter().all(|it| !it.message.contains("not linearizable")));
    assert!(counter.note_texts()[0].ends_with("the store promises nothing for this workload"));
    assert!(counter.witness.is_none());
    assert_finding(&check_mixed(2, &[], true), Invalid, "set: ");
}

#[test]
fn a_header_that_leaves_a_client_without_its_workload_proves_nothing() {
    let register = json!({"workload": "register", "seats": [[0, 1]]});
    let twice = json!({"workload": "counter", "seats": [[0, 3]]});
    for (seats, parts) in [
        (json!(3), json!([register])),
        (json!(3), json!([register, twice])),
        (json!(3), json!([{"workload": "register"}])),
        (json!("three"), json!([twice])),
    ] {
        let header =
            json!({"squall_history": 1, "workload": "mixed", "seats": seats, "parts": parts});
        assert_finding(
            &check_with_header(header, 2, &[5]),
            Unknown,
            "do not assign exactly one workload to each client",
        );
    }
}

#[test]
fn a_skipped_workload_makes_a_run_vacuous_only_if_the_user_named_it() {
    for (skipped, expected) in [
        (json!({"workload": "set", "reason": "500", "named": true}), Verdict::Vacuous),
        (json!({"workload": "set", "reason": "500"}), Verdict::Valid),
    ] {
        let run =
            super::valid_run_with(|run| run.add_harness_event("left-out-workload", 1, skipped));
        assert_eq!(super::check_run(&run).verdict, expected);
    }
}
