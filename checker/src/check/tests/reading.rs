//! Tests the check of external histories, and of histories with corrupt or unrecognised lines.

use serde_json::json;

use super::rules::assert_finding;
use super::{RunHistoryFixture, check_run, valid_run_with};
use crate::check::{NodeTraceAvailability, check_history};
use crate::history::History;
use crate::trace::NodeTraces;
use crate::verdict::Verdict::*;

#[test]
fn an_external_history_is_vacuous_only_without_a_checkable_result() {
    let external = |change: &dyn Fn(&mut RunHistoryFixture)| {
        valid_run_with(|run| {
            run.header = None;
            run.events.clear();
            run.end = None;
            run.final_reads.clear();
            run.warm_up = 0;
            run.recovery = 0;
            change(run);
        })
    };
    assert_finding(
        &external(&|_| {}),
        Vacuous,
        None,
        "no operation in this history returned a result that can be checked",
    );
    // The only operation is a write, which observes nothing about the register.
    assert_finding(
        &external(&|run| run.warm_up = 1),
        Vacuous,
        None,
        "no operation in this history returned a result that can be checked",
    );
    assert_finding(&external(&|run| run.warm_up = 3), Valid, None, "the only key is linearizable");
    let refused = |run: &mut RunHistoryFixture| {
        for kind in ["invoke", "fail"] {
            run
                .operations
                .push(json!({"index": 0, "time": 5, "type": kind, "process": 1, "f": "write", "key": "k", "value": 1}));
        }
    };
    assert_finding(&external(&refused), Vacuous, None, "no operation in this history");
}

#[test]
fn a_header_without_a_run_only_states_the_clock_of_an_external_history() {
    let external = valid_run_with(|run| {
        run.header = Some(
            json!({"squall_history": 1, "clock": {"kind": "monotonic", "origin_ns": 0, "error_ns": 1_000}}),
        );
        run.events.clear();
        run.end = None;
        run.final_reads.clear();
        run.warm_up = 3;
        run.recovery = 0;
    });
    let read =
        History::read(external.to_json_lines().replace("final", "other").as_bytes()).unwrap();
    assert_eq!(read.clock_error_ns(), 1_000);
    assert_finding(&external, Valid, None, "the only key is linearizable");
}

#[test]
fn an_unreadable_harness_or_nemesis_event_is_unknown_and_named() {
    for (process, f, value) in [
        ("harness", "exit", json!({"node": "n1", "expected": "no"})),
        ("harness", "end", json!({"reason": "tired"})),
        ("harness", "ready", json!(null)),
        ("nemesis", "partition", json!({"stage": "applied", "probe": {}})),
        ("nemesis", "partition", json!({"id": 1, "stage": 5})),
        ("nemesis", "partition", json!("begun")),
    ] {
        let run = valid_run_with(|run| run.events.push((20, process, f, value.clone())));
        assert_finding(
            &run,
            Unknown,
            None,
            &format!("(event `{f}` from the {process}), so the checker may be missing"),
        );
    }
}

#[test]
fn a_stage_that_is_missing_between_others_is_named() {
    for stage in ["asked", "applied", "heal-asked"] {
        let run = valid_run_with(|run| run.remove_stage(stage));
        let result = check_run(&run);
        let expected = format!("the history has no `{stage}` event for fault 1 (partition)");
        assert_eq!(result.verdict, Vacuous);
        assert!(
            result.findings.iter().any(|finding| finding.message == expected),
            "{:#?}",
            result.findings
        );
    }
    let unhealed = valid_run_with(|run| {
        run.remove_stage("applied");
        run.remove_stage("healed");
    });
    assert_finding(&unhealed, Vacuous, None, "was never verified");
}

#[test]
fn an_interrupted_run_without_a_checkable_result_is_vacuous() {
    let run = valid_run_with(|run| {
        run.end = Some("interrupted");
        run.warm_up = 0;
        run.recovery = 0;
        run.final_reads.clear();
    });
    assert_finding(
        &run,
        Vacuous,
        None,
        "no operation in this history returned a result that can be checked",
    );
    assert!(check_run(&run).interrupted);
}

#[test]
fn a_process_may_have_a_name() {
    let run = valid_run_with(|run| {
        for kind in ["invoke", "ok", "info"] {
            run
                .operations
                .push(json!({"time": 5, "type": kind, "process": "p0", "f": "read", "key": 1, "value": 1}));
        }
    });
    let result = check_run(&run);
    assert_eq!(result.verdict, Invalid);
    assert!(result.findings[0].evidence[0].contains("process p0 read 1"), "{:#?}", result.findings);
}

#[test]
fn an_unknown_function_is_reported() {
    let run = valid_run_with(|run| {
        for kind in ["invoke", "ok"] {
            run
                .operations
                .push(json!({"time": 2_600_000_000_u64, "type": kind, "process": 40, "f": "f0", "key": "other", "value": 1}));
        }
    });
    let findings = check_run(&run).findings;
    assert!(findings[0].message.contains("is not an operation of a register"), "{findings:#?}");
}

#[test]
fn a_truncated_header_alone_is_reported() {
    let history = History::read(&br#"{"squall_history":1,"run":"r"#[..]).unwrap();
    let result = check_history(&history, NodeTraceAvailability::Missing);
    assert_eq!(result.verdict, Vacuous);
    assert_eq!(
        result.note_texts(),
        ["line 1 (the only line) is truncated after 28 bytes and was ignored"]
    );
}

#[test]
fn a_truncated_last_line_is_reported_with_its_length() {
    let text = RunHistoryFixture::valid().to_json_lines() + r#"{"index":9999,"ti"#;
    let result = check_history(
        &History::read(text.as_bytes()).unwrap(),
        NodeTraceAvailability::AtHand(&NodeTraces::default()),
    );
    assert_eq!(result.verdict, Valid);
    assert_eq!(result.note_texts().len(), 1);
    assert!(
        result.note_texts()[0].ends_with("is truncated after 17 bytes and was ignored"),
        "{:?}",
        result.note_texts()
    );
}

#[test]
fn unrecognised_non_client_events_are_skipped() {
    let run = valid_run_with(|run| {
        run.events.push((10, "nemesis", "start-partition", json!("majority")));
        run.events.push((15, "nemesis", "partition", json!({"id": 9, "stage": "unheard-of"})));
        run.events.push((20, "harness", "unheard-of", json!({"node": "n1"})));
        run.events.push((
            30,
            "somebody",
            "exit",
            json!({"node": "n1", "expected": false, "status": "gone"}),
        ));
    });
    assert_finding(&run, Valid, None, "");
}
