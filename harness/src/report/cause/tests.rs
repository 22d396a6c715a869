//! Tests the cause of a violation on small histories of a cluster with three nodes.

use serde_json::{Value, json};
use squall_checker::check::NodeTraceAvailability;
use squall_checker::history::History;

use crate::report::{HtmlReportInputs, Report};

/// Builds a history with one row per 100 ms. A row is an operation, such as `n1 write 2`,
/// `n2 read 1` or `n2 read null fail`, or a fault's start or heal: `+kill n1`, `-kill n1`.
fn history(workload: &str, rows: &str) -> History {
    let mut text =
        format!(r#"{{"squall_history":1,"nodes":["n1","n2","n3"],"workload":"{workload}"}}"#);
    let mut faults = Vec::new();
    for (index, row) in (1u64..).zip(rows.split(';')) {
        let (words, time) = (row.split_whitespace().collect::<Vec<_>>(), index * 100_000_000);
        if let Some(kind) = words[0].strip_prefix(['+', '-']) {
            let is_start = words[0].starts_with('+');
            faults.extend(is_start.then_some(kind));
            let value = json!({
                "id": faults.iter().position(|it| *it == kind),
                "stage": if is_start { "applied" } else { "healed" },
                "resolved": {"resolved": {"nodes": [words[1]]}}, "probe": {"ok": true},
            });
            let line = json!({
                "time": time, "type": "info", "process": "nemesis", "f": kind, "value": value,
            });
            text += &format!("\n{line}");
            continue;
        }
        let value: Value = serde_json::from_str(words[2]).expect("the value is JSON");
        for (time, kind) in [(time, "invoke"), (time + 1_000_000, *words.get(3).unwrap_or(&"ok"))] {
            let mut line = json!({
                "time": time, "type": kind, "process": index, "f": words[1], "key": "k",
                "value": if words[1] == "read" && kind != "ok" { &Value::Null } else { &value },
                "node": (words[0] != "?").then_some(words[0]),
            });
            if (words[1], kind) == ("cas", "fail") {
                line["error"] = json!({"kind": "mismatch"});
            }
            text += &format!("\n{line}");
        }
    }
    History::read((text + "\n").as_bytes()).expect("the rows are a history")
}

fn cause(workload: &str, rows: &str) -> (String, String) {
    let report = Report::from_history(&history(workload, rows), NodeTraceAvailability::Missing);
    let cause = report.objects.evidence.cause;
    (cause.nodes.unwrap_or_default(), cause.fault.unwrap_or_default())
}

/// Returns the sentence about the nodes for `rows` that follow two writes on n1.
fn after_two_writes(rows: &str) -> String {
    cause("register", &format!("n1 write 1; n1 write 2; {rows}")).0
}

#[test]
fn a_write_that_every_node_misses_is_lost_on_all_nodes() {
    let expected = "the write of 2 that n1 acknowledged is lost on all nodes: n2 served the older \
                    value, and no node showed it again (read afterwards: n1, n2, n3)";
    assert_eq!(after_two_writes("n2 read 1; n3 read 1; n1 read 1; n1 write 3"), expected);
    // The old leader still served the write for a while.
    assert_eq!(after_two_writes("n2 read 1; n1 read 2; n2 read 1; n3 read 1; n1 read 1"), expected);
}

#[test]
fn a_loss_is_claimed_only_for_the_nodes_that_were_read() {
    let leader = after_two_writes("+kill n1; n2 read 1; n3 read null fail; n2 write 3");
    assert!(leader.contains("is lost on every node that still served clients"), "{leader}");
    assert!(leader.ends_with("(read afterwards: only n2)"), "{leader}");
    for rows in ["n2 read 1; n3 read 1", "n2 cas [1,3]; n3 read 3"] {
        let some = after_two_writes(rows);
        assert!(some.contains("n1 acknowledged is lost: n2 served"), "{rows}: {some}");
    }
}

#[test]
fn a_value_is_stale_if_a_node_still_serves_the_newer_one() {
    let later = "n2 served a stale value: n3 later showed the write of 2 that n1 acknowledged";
    assert_eq!(after_two_writes("n2 read 1; n1 read 1; n3 read 1; n3 read 2"), later);
    assert_eq!(after_two_writes("n2 cas [2,3] fail; n3 read 2"), later);
    let before = after_two_writes("+partition n2; n3 read 2; n2 read 1; n2 read 1");
    assert!(before.starts_with("n2 served a stale value: n3 had already shown"), "{before}");
    let newest = after_two_writes("n1 write 3; n2 read 1; n3 read 3");
    assert!(newest.contains("stale value: n3 later showed the write of 3"), "{newest}");
}

#[test]
fn nothing_is_claimed_if_the_history_cannot_tell() {
    for rows in ["n2 read 1; n1 write 3; n1 read 3; n2 read 3; n3 read 3", "n2 read 1; n2 read 1"] {
        let text = after_two_writes(rows);
        assert!(
            text.starts_with("n2 served the older value after the write of 2 that n1"),
            "{text}"
        );
        assert!(!text.contains("lost") && !text.contains("stale"), "{text}");
    }
    assert_eq!(cause("register", "? write 1; ? write 2; ? read 1").0, "");
    assert_eq!(after_two_writes("n2 read 9"), "n2 served the result that revealed the violation");
}

#[test]
fn an_element_of_a_set_is_lost_or_read_stale() {
    for model in ["set", "set-full"] {
        let lost = cause(model, "n1 add 1; n1 add 2; n1 read [1]; n2 read [1]; n3 read [1]").0;
        assert!(lost.starts_with("the add of 2 that n1 acknowledged is lost on all"), "{lost}");
        let stale = cause(model, "n1 add 1; n1 add 2; n1 read [1,2]; n3 read [1]").0;
        assert!(stale.starts_with("n3 served a stale value: n1 had already"), "{stale}");
    }
}

#[test]
fn the_fault_on_a_node_of_the_violation_is_preferred() {
    let fault = |rows: &str| cause("register", &format!("n1 write 1; {rows}")).1;
    assert_eq!(fault("n1 write 2; n2 read 1; +kill n2"), "no fault had been injected yet");
    assert_eq!(
        fault("+pause n2; n1 write 2; +kill n3; -pause n2; n2 read 1; +clock n2"),
        "fault before it: pause (n2), from 0.200 s to 0.500 s; also kill (n3)"
    );
    assert_eq!(
        fault("+pause n3; -pause n3; +kill n3; n1 write 2; n2 read 1"),
        "fault before it: kill (n3), active since 0.400 s"
    );
}

#[test]
fn every_output_has_the_cause_and_calls_a_delete_a_delete() {
    let rows = "n1 write 1; +pause n2; n1 write null; n2 read 1; n3 read null";
    let history = history("register", rows);
    let report = Report::from_history(&history, NodeTraceAvailability::Missing);
    let inputs = HtmlReportInputs { history: &history, traces: None, folder: None, named: "h" };
    let (files, page) = (report.files(), report.page(&inputs).html);
    let witness = files.witness.unwrap().0;
    for text in [&files.report, &witness, &page, &files.verdict] {
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        let cause = "deleted value came back: n2 served a stale value: n3 later showed the delete";
        assert!(text.contains(cause) && text.contains("pause (n2), active since"), "{text}");
    }
    for text in [&files.report, &witness, &files.picture.unwrap().html] {
        assert!(text.contains("delete") && !text.contains("null"), "{text}");
    }
    // Campaigns group failures by this message.
    assert_eq!(report.judgement.findings[0].message, "key `k` is not linearizable");
}

fn symptoms(history: &History) -> Vec<String> {
    let cause =
        Report::from_history(history, NodeTraceAvailability::Missing).objects.evidence.cause;
    cause.symptoms.iter().map(|it| it.symptom.to_string()).collect()
}

#[test]
fn a_symptom_has_the_shape_of_the_anomaly_and_the_faults_that_may_have_caused_it() {
    for (rows, expected) in [
        ("n1 write 1; n1 write 2; n1 read 1; n1 read 2", "stale read; needs no fault"),
        (
            "n1 write 1; n1 read 1; +kill n3; -kill n3; n2 read null",
            "lost write or stale read; needs a crash",
        ),
        (
            "n1 write 1; +partition n1; n1 read null; n1 read null; n1 read null",
            "lost write or stale read; needs a network fault",
        ),
        ("n1 write 1; n1 read 7", "unwritten value; needs no fault"),
        ("n1 write 1 fail; n1 read 1", "aborted read; needs no fault"),
        (
            "n1 write 1; +power n1; -power n1; n1 read null; n1 read null",
            "lost write; needs a disk fault or a crash",
        ),
        (
            "n1 write 1; +partition n2; n1 write 2; n2 read 1; n2 read 2",
            "stale read; needs a network fault or no fault",
        ),
        (
            "n1 write 1; +partition n2; n1 write 2; n2 read 1; n2 read 1; n1 read 2",
            "stale read; needs a network fault",
        ),
        (
            "+partition n2; n1 write 1; n1 write 2; n2 read 1",
            "lost write or stale read; needs a network fault or no fault",
        ),
    ] {
        assert_eq!(symptoms(&history("register", rows)), [expected], "{rows}");
    }
}
