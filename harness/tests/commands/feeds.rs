//! Tests the checking of change feeds in saved files: feed events within a history, and watches in
//! the reports of etcd's robustness tests.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use crate::common::{CapturedOutput, Squall, exit_code};

/// Returns a put of `key` = `value` at `revision`, in the format of etcd's robustness tests.
fn put(client: u64, key: &str, value: &str, revision: u64) -> Value {
    let step = json!({
        "Type": "put-operation",
        "Range": { "Start": "", "End": "", "Limit": 0 },
        "Put": { "Key": key, "Value": { "Value": value, "Hash": 0 }, "LeaseID": 0 },
        "Delete": { "Key": "" }
    });
    json!({
        "ClientId": client,
        "Input": {
            "Type": "txn", "Range": null, "LeaseGrant": null, "LeaseRevoke": null, "Defragment": null,
            "Txn": { "Conditions": null, "OperationsOnSuccess": [step], "OperationsOnFailure": null }
        },
        "Call": revision * 100,
        "Output": {
            "Txn": { "Failure": false, "Results": [{ "KVs": null, "Count": 0, "Deleted": 0 }] },
            "Range": null, "LeaseGrant": null, "LeaseRevoke": null, "Defragment": null,
            "Revision": revision, "PartialResponse": false, "Error": ""
        },
        "Return": revision * 100 + 50
    })
}

fn event(key: &str, value: &str, revision: u64) -> Value {
    json!({
        "Type": "put-operation", "Key": key, "Value": { "Value": value, "Hash": 0 },
        "Revision": revision, "IsCreate": false, "PrevValue": null
    })
}

/// Returns a watch on all keys that received each event in a separate response.
fn watch(events: &[Value]) -> Value {
    let responses: Vec<Value> = events
        .iter()
        .map(|event| {
            let revision = &event["Revision"];
            json!({ "Events": [event], "IsProgressNotify": false, "Revision": revision, "Time": 9_000 })
        })
        .collect();
    json!({
        "Request": {
            "Key": "", "Revision": 1, "WithPrefix": true, "WithProgressNotify": true, "WithPrevKV": false
        },
        "Responses": responses
    })
}

/// Runs `squall check` on a report with one writing and one watching client. The JSON is indented,
/// as etcd's tests save it.
fn check_etcd_report(squall: &Squall, watch: &Value) -> CapturedOutput {
    let report = squall.dir().join("report");
    let client = |number: u32| report.join(format!("client-{number}"));
    let write = |path: &Path, records: &[Value]| {
        fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
        let texts =
            records.iter().map(|record| serde_json::to_string_pretty(record).expect("JSON"));
        fs::write(path, texts.collect::<Vec<_>>().join("\n")).expect("a file");
    };
    let puts: Vec<Value> =
        (2..6).map(|revision| put(2, "a", &revision.to_string(), revision)).collect();
    write(&client(2).join("operations.json"), &puts);
    write(&client(1).join("watch.json"), std::slice::from_ref(watch));
    squall.run(&["check", report.to_str().expect("a name")])
}

#[test]
fn the_watches_in_an_etcd_robustness_report_are_checked() {
    let squall = Squall::new();
    let events: Vec<Value> =
        (2..6).map(|revision| event("a", &revision.to_string(), revision)).collect();
    let right = check_etcd_report(&squall, &watch(&events));
    assert_eq!(exit_code(&right), 0, "{}", right.text());
    assert!(right.stdout.contains("4 events in 1 subscription"), "{}", right.text());
    assert!(right.stderr.contains("the operations of 1 client"), "{}", right.text());

    let lost = check_etcd_report(
        &squall,
        &watch(&[events[0].clone(), events[1].clone(), events[3].clone()]),
    );
    assert_eq!(exit_code(&lost), 1, "{}", lost.text());
    assert!(lost.stdout.contains("lost `a` = "), "{}", lost.text());

    let back = check_etcd_report(
        &squall,
        &watch(&[events[0].clone(), events[2].clone(), events[1].clone()]),
    );
    assert_eq!(exit_code(&back), 1, "{}", back.text());
    assert!(back.stdout.contains("delivered revisions out of order"), "{}", back.text());
}

#[test]
fn watches_without_the_fields_that_etcd_omits_when_empty_are_read() {
    let squall = Squall::new();
    let request = json!({ "Key": "a", "Revision": 2, "WithPrefix": false });
    let refusal = json!({ "Time": 9_000, "Error": "required revision has been compacted" });
    let response = |revision: u64| {
        let value = json!({ "Value": revision.to_string() });
        let event =
            json!({ "Type": "put-operation", "Key": "a", "Value": value, "Revision": revision });
        json!({ "Events": [event], "Revision": revision, "Time": 9_000 })
    };
    // A report in which no watch delivered an event is vacuous.
    for (watch, code) in [
        (json!({ "Request": request }), 3),
        (json!({ "Request": request, "Responses": [refusal] }), 3),
        (json!({ "Request": request, "Responses": [{}, response(2), response(3), refusal] }), 0),
        (json!({ "Request": request, "Responses": [response(2), response(4), refusal] }), 1),
    ] {
        let output = check_etcd_report(&squall, &watch);
        assert_eq!(exit_code(&output), code, "{watch}: {}", output.text());
    }
}

#[test]
fn feeds_survive_the_binary_form_of_a_history() {
    let squall = Squall::new();
    let lines = r#"{"time":10,"type":"invoke","process":0,"f":"write","key":"a","value":1}
{"time":11,"type":"ok","process":0,"f":"write","key":"a","value":1}
{"time":12,"type":"feed","process":"w","f":"watch","from":1}
{"time":13,"type":"feed","process":"w","opened":{"revision":1}}
{"time":14,"type":"feed","process":"w","event":{"key":"a","value":1,"revision":2}}
{"time":15,"type":"feed","process":"w","event":{"key":"a","value":1,"revision":2}}
"#;
    let file = squall.dir().join("history.jsonl");
    fs::write(&file, lines).expect("a file");
    let path = file.to_str().expect("a name");
    let binary = squall.dir().join("history.sqh");
    fs::write(&binary, squall.run_for_bytes(&["export", path, "--format", "sqh"])).expect("a file");
    for path in [path, binary.to_str().expect("a name")] {
        let checked = squall.run(&["check", path]);
        assert_eq!(exit_code(&checked), 1, "{}", checked.text());
        assert!(checked.stdout.contains("twice within one subscription"), "{}", checked.text());
        assert!(!checked.stderr.contains("ignored"), "{}", checked.text());
    }
}

/// Returns a history with the given header, one write and a read of that write.
fn write_and_read(header: &str) -> String {
    format!(
        r#"{header}
{{"time":10,"type":"invoke","process":0,"f":"write","key":"a","value":1}}
{{"time":11,"type":"ok","process":0,"f":"write","key":"a","value":1}}
{{"time":20,"type":"invoke","process":1,"f":"read","key":"a","value":null}}
{{"time":21,"type":"ok","process":1,"f":"read","key":"a","value":1}}
"#
    )
}

#[test]
fn an_unknown_feed_guarantee_is_a_usage_error() {
    let squall = Squall::new();
    let text = write_and_read(r#"{"squall_history":1,"feeds":"at_least_once"}"#);
    fs::write(squall.dir().join("history.jsonl"), text).expect("a file");
    let output = squall.run(&["check", "history.jsonl"]);
    assert_eq!(exit_code(&output), 254, "{}", output.text());
    assert!(output.stderr.contains("`at_least_once`"), "{}", output.text());
}

#[test]
fn the_verdict_is_unknown_if_a_proof_does_not_cover_the_whole_history() {
    let squall = Squall::new();
    let plain = write_and_read(r#"{"squall_history":1}"#);
    let feed = r#"{"time":30,"type":"feed","process":"w","event":{"key":"a","value":1}}"#;
    let mismatched = r#"{"time":30,"type":"invoke","process":0,"f":"write","key":"a","value":2}
{"time":31,"type":"ok","process":0,"f":"write","key":"a","value":3}"#;
    let parts = json!([
        { "workload": "register", "seats": [[0, 2]] },
        { "workload": "set", "seats": [[2, 3]], "unpromised": true },
    ]);
    let mixed =
        write_and_read(&json!({ "squall_history": 1, "seats": 3, "parts": parts }).to_string());
    let addition = r#"{"time":30,"type":"invoke","process":2,"f":"add","key":"s","value":2}
{"time":31,"type":"ok","process":2,"f":"add","key":"s","value":2}"#;
    for (text, code, expected) in [
        (plain.clone(), 0, "PROVED VALID"),
        (format!("{plain}{feed}\n"), 2, "not covered by the proof: change feeds"),
        (format!("{plain}{mismatched}\n"), 2, "line 7"),
        (format!("{mixed}{addition}\n"), 2, "not covered by the proof: the workload set"),
    ] {
        fs::write(squall.dir().join("history.jsonl"), text).expect("a file");
        squall.run(&["check", "history.jsonl", "--proof", "proof.jsonl"]);
        let output = squall.run(&["check", "history.jsonl", "--verify", "proof.jsonl"]);
        assert_eq!(exit_code(&output), code, "{}", output.text());
        assert!(output.stdout.contains(expected), "{}", output.text());
    }
}
