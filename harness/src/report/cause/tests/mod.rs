//! Tests the cause of a violation on small histories of a cluster with three nodes.

mod simulated_store;
mod truth;
mod windows;

use serde_json::{Value, json};
use squall_checker::check::NodeTraceAvailability;
use squall_checker::history::History;

use crate::report::{HtmlReportInputs, Report};

/// Builds a history with one row per 100 ms. A row is an operation, such as `n1 write 2`,
/// `n2 read 1 ok key` or `n2 read null fail`, or a fault's start or heal: `+kill n1`, `-kill n1`.
/// `final` begins the final phase, and `end` completes the run.
fn history(workload: &str, rows: &str) -> History {
    let mut text =
        format!(r#"{{"squall_history":1,"nodes":["n1","n2","n3"],"workload":"{workload}"}}"#);
    let mut faults = Vec::new();
    for (index, row) in (1u64..).zip(rows.split(';')) {
        let (words, time) = (row.split_whitespace().collect::<Vec<_>>(), index * 100_000_000);
        if let Some(kind) = words[0].strip_prefix(['+', '-']) {
            let is_start = words[0].starts_with('+');
            faults.extend(is_start.then_some(kind));
            let mut value = json!({
                "id": faults.iter().rposition(|it| *it == kind),
                "stage": if is_start { "applied" } else { "healed" },
                "resolved": {"resolved": {"nodes": Vec::from_iter(words[1].split(','))}},
                "probe": {"ok": true},
            });
            if words.get(2) == Some(&"down") {
                value["resolved"]["resolved"]["state"] = json!({"down": [words[1]]});
            }
            let line = json!({
                "time": time, "type": "info", "process": "nemesis", "f": kind, "value": value,
            });
            text += &format!("\n{line}");
            continue;
        }
        let value = serde_json::from_str::<Value>(words.get(2).unwrap_or(&"null")).expect("JSON");
        let event = match *words.get(1).unwrap_or(&words[0]) {
            "final" => Some(("phase", json!({"name": "final"}))),
            "end" => Some(("end", json!({"reason": "complete"}))),
            "leads" => Some(("leader-claim", json!({"node": words[0], "leads": value}))),
            "listing" => Some(("listing", json!({"reads": value}))),
            _ => None,
        };
        if let Some((f, value)) = event {
            text += &format!(
                "\n{}",
                json!({"time": time, "type": "info", "process": "harness", "f": f, "value": value})
            );
            continue;
        }
        for (time, kind) in [(time, "invoke"), (time + 1_000_000, *words.get(3).unwrap_or(&"ok"))] {
            let mut line = json!({
                "time": time, "type": kind, "process": index, "f": words[1],
                "key": words.get(4).unwrap_or(&"k"),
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
    let cause = report.evidence.cause;
    (cause.nodes.unwrap_or_default(), cause.fault.unwrap_or_default())
}

/// Returns the sentence about the nodes for `rows` that follow two writes on n1.
fn after_two_writes(rows: &str) -> String {
    cause("register", &format!("n1 write 1; n1 write 2; {rows}")).0
}

#[test]
fn a_write_that_every_node_misses_is_lost_on_all_nodes() {
    let expected = "the write of 2 that n1 acknowledged is lost on all nodes: n1 served the older \
                    value, and no node showed it again (read afterwards: n1, n2, n3)";
    assert_eq!(after_two_writes("n2 read 1; n3 read 1; n1 read 1"), expected);
    let overwritten = after_two_writes("n2 read 1; n3 read 1; n1 read 1; n1 write 3");
    assert!(overwritten.ends_with("too soon to tell whether it was lost"), "{overwritten}");
    // The old leader still served the write for a while.
    assert_eq!(after_two_writes("n2 read 1; n1 read 2; n2 read 1; n3 read 1; n1 read 1"), expected);
}

#[test]
fn a_loss_is_claimed_only_for_the_nodes_that_were_read() {
    let open = after_two_writes("n2 read 1; n3 read 1");
    assert!(open.ends_with("too few reads followed to tell whether it was lost"), "{open}");
    let some = after_two_writes("final; n2 read 1; n3 read 1; end");
    assert!(some.contains("n1 acknowledged is lost: n2 served"), "{some}");
    assert!(some.ends_with("(read afterwards: only n2, n3)"), "{some}");
}

#[test]
fn a_value_is_stale_if_a_node_still_serves_the_newer_one() {
    let later = "n2 served a stale value: n3 later showed the write of 2 that n1 acknowledged";
    assert_eq!(after_two_writes("n2 read 1; n1 read 1; n3 read 1; n3 read 2"), later);
    assert_eq!(after_two_writes("n2 cas [2,3] fail; n3 read 2"), later);
    let newest = after_two_writes("n1 write 3; n2 read 1; n3 read 3");
    assert!(newest.contains("stale value: n3 later showed the write of 3"), "{newest}");
}

#[test]
fn nothing_is_claimed_if_the_history_cannot_tell() {
    for rows in [
        "n2 read 1; n1 write 3; n1 read 3; n2 read 3; n3 read 3",
        "n2 read 1; n2 read 1",
        "n3 read 2; n2 read 1; n2 read 1",
    ] {
        let text = after_two_writes(rows);
        assert!(
            text.starts_with("n2 served the older value after the write of 2 that n1"),
            "{text}"
        );
        assert!(!text.contains("is lost") && !text.contains("stale"), "{text}");
    }
    assert_eq!(cause("register", "? write 1; ? write 2; ? read 1").0, "");
    assert_eq!(after_two_writes("n2 read 9"), "n2 served the result that revealed the violation");
}

#[test]
fn an_element_of_a_set_is_lost_or_read_stale() {
    for model in ["set", "set-full"] {
        let lost = cause(model, "n1 add 1; n1 add 2; n1 read [1]; n2 read [1]; n3 read [1]").0;
        assert!(lost.starts_with("the add of 2 that n1 acknowledged is lost on all"), "{lost}");
    }
    let stale = cause("set", "n1 add 1; n1 add 2; n3 read [1]; n1 read [1,2]").0;
    assert!(stale.starts_with("n3 served a stale value: n1 later showed"), "{stale}");
}

#[test]
fn a_fault_is_singled_out_by_its_node_and_time_or_else_listed() {
    let fault =
        |rows: &str| cause("register", &format!("n1 write 1; n2 read 1; n3 read 1; {rows}")).1;
    assert_eq!(fault("n1 write 2; n2 read 1; +kill n2"), "it began before any fault");
    assert_eq!(
        fault("+partition n2; +delay n2; n1 write 2; +kill n3; n2 read 1; n1 read 2"),
        "likely cause: partition (n2) from 0.400 s"
    );
    // The search for a loss begins at the acknowledgement, however late the read is.
    let idle = "n3 read 9 fail; ".repeat(20);
    assert_eq!(
        fault(&format!(
            "n1 write 2; +kill n1; -kill n1; {idle} +pause n1; -pause n1; n1 read 1; n2 read 1"
        )),
        "likely cause: kill (n1) from 0.500 s to 0.600 s"
    );
    let both = fault("n1 write 2; +kill n1; +wipe n1; -kill n1; -wipe n1; n1 read 1; n2 read 1");
    assert!(both.starts_with("the evidence singles out no fault; candidates: kill (n1)"), "{both}");
}

#[test]
fn the_stale_read_of_a_removed_node_is_blamed_on_its_removal() {
    let rows = "n1 write 1; +pause n2; n1 write 2; +membership n2; -pause n2; n2 read 1; n1 read 2";
    let text = cause("register", rows).1;
    assert!(text.starts_with("likely cause: membership (n2)"), "{text}");
}

#[test]
fn a_fault_that_was_long_over_is_not_singled_out_but_a_delay_that_deposed_the_leader_is() {
    let idle = "n3 read 9 fail; ".repeat(30);
    let rows = format!("n1 write 1; +kill n1; -kill n1; {idle} n1 write 2; n1 read 1; n1 write 3");
    let text = cause("register", &rows).1;
    assert!(text.contains("the only candidate: kill (n1)"), "{text}");
    let rows = "n1 leads true; n2 leads false; n3 leads false; +kill n3; n1 add 1; -kill n3; \
        +delay n1; n1 add 2; n1 add 3; n2 leads true; -delay n1; n1 read [1]; n2 read [1]";
    let text = cause("set", rows).1;
    assert!(text.starts_with("likely cause: delay (n1)"), "{text}");
}

#[test]
fn no_read_is_blamed_if_either_of_two_may_be_the_stale_one() {
    let lines = [(0, 9, "write", 1), (1, 8, "write", 2), (10, 11, "read", 1), (12, 13, "read", 2)];
    let mut events = lines
        .map(|(start, end, f, value)| {
            [(start, "invoke"), (end, "ok")].map(|(time, kind)| {
            json!({"time": time, "type": kind, "process": start, "f": f, "value": value})
        })
        })
        .concat();
    events.sort_by_key(|event| event["time"].as_u64());
    let text = String::from_iter(events.iter().map(|event| format!("{event}\n")));
    let history = History::read(text.as_bytes()).unwrap();
    let report = Report::from_history(&history, NodeTraceAvailability::Missing).files().report;
    assert!(
        report.contains("would have to be the older value") && !report.contains("outdated"),
        "{report}"
    );
}

#[test]
fn the_damage_comes_first_with_a_window_for_each_failover() {
    let rows = "n1 leads true; n2 leads false; n1 add 1; +partition n1; n1 add 2; n1 add 3; \
        n2 leads true; -partition n1; n1 leads false; n2 add 4; n2 read [1,4]; n2 read [1,4]; n2 add 5; +kill n2; n1 leads true; \
        -kill n2; n1 add 6; final; n1 read [1,4,6]; n2 read [1,4,6]; end";
    let history = history("set", rows);
    let report = Report::from_history(&history, NodeTraceAvailability::Missing);
    let inputs = HtmlReportInputs { history: &history, traces: None, folder: None, named: "h" };
    let (files, page) = (report.files(), report.page(&inputs).html);
    let text = files.report.split_whitespace().collect::<Vec<_>>().join(" ");
    let expected = "3 of 6 acknowledged writes were lost, in 2 windows: \
        2 acknowledged by n1 from 0.501 s to 0.601 s; likely cause: partition (n1) from 0.400 s to \
        0.800 s; n2 took over as leader from n1 by 0.700 s \
        1 acknowledged by n2 at 1.301 s; likely cause: kill (n2) from 1.400 s to 1.600 s; n1 took";
    assert!(text.contains(expected), "{text}");
    assert!(
        page.contains("<b>3 of 6 acknowledged writes were lost") && page.contains("2 lost writes")
    );
    let json: Value = serde_json::from_str(&files.verdict).unwrap();
    assert_eq!(json["damage"]["lost_writes"]["windows"][1]["leader_change"]["to"], "n1");
}

#[test]
fn a_stale_listing_is_called_a_listing() {
    let rows = "n1 write 1; n1 write 2; n1 listing [[4,400000000]]; n1 read 1; n1 read 2";
    let report = Report::from_history(&history("register", rows), NodeTraceAvailability::Missing);
    let text = report.files().report.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(
        text.contains("process 4 was part of a listing") && text.contains("only the listings"),
        "{text}"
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
        let cause = "deleted value came back: n2 served the older value after the delete that n1 acknowledged; n3 later found none";
        assert!(text.contains(cause) && text.contains("pause (n2) from"), "{text}");
    }
    for text in [&files.report, &witness, &files.picture.unwrap().html] {
        assert!(text.contains("delete") && !text.contains("null"), "{text}");
    }
    // Campaigns group failures by this message.
    assert_eq!(report.judgement.findings[0].message, "key `k` is not linearizable");
}

fn symptoms(history: &History) -> Vec<String> {
    let cause = Report::from_history(history, NodeTraceAvailability::Missing).evidence.cause;
    cause.symptoms.iter().map(|it| it.symptom.to_string()).collect()
}

#[test]
fn a_symptom_has_the_shape_of_the_anomaly_and_the_faults_that_may_have_caused_it() {
    for (rows, expected) in [
        ("n1 write 1; n1 write 2; n1 read 1; n1 read 2", &["stale read; needs no fault"][..]),
        (
            "n1 write 1; n1 read 1; +kill n3; -kill n3; n2 read null",
            &["lost write or stale read; needs a crash or no fault"],
        ),
        ("n1 write 1; n1 read 7", &["unwritten value; needs no fault"]),
        ("n1 write 1 fail; n1 read 1", &["aborted read; needs no fault"]),
        (
            "n1 write 1; +power n1; -power n1; final; n1 read null; n1 read null; end",
            &["lost write; needs a disk fault or a crash or no fault"],
        ),
        (
            "n1 write 1; n1 read null; n1 read 1; n1 write 2; +kill n1; -kill n1; final; n1 read 1; n2 read 1; end",
            &["lost write; needs a crash or no fault", "stale read; needs no fault"],
        ),
    ] {
        assert_eq!(symptoms(&history("register", rows)), expected, "{rows}");
    }
}

#[test]
fn the_loss_in_one_workload_is_proved_before_a_stale_read_in_another() {
    let mut history = history(
        "mixed",
        "n1 write 1; n1 read null; n1 read 1; n1 add 1 ok s; n1 add 2 ok s; final; n2 read [1] ok s; end",
    );
    let parts = json!([{"workload": "register", "seats": [[0, 4]]}, {"workload": "set", "seats": [[4, 9]]}]);
    let header = history.header.as_mut().unwrap();
    header.parts = serde_json::from_value(parts).unwrap();
    header.seats = Some(9);
    let report = Report::from_history(&history, NodeTraceAvailability::Missing);
    let text = report.files().report.split_whitespace().collect::<Vec<_>>().join(" ");
    let expected = [
        "INVALID set: set `s` is not linearizable",
        "needs no fault at least 1 of 3 acknowledged writes was lost",
        "is missing 2",
        "also, 1 of 3 reads was stale",
        "for example, in key `k`",
        "invalid: register: key `k` is not linearizable",
    ];
    assert!(expected.iter().all(|it| text.contains(it)), "{text}");
}
