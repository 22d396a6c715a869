//! Tests the check of external histories, and of histories with corrupt or unrecognised lines.

use serde_json::json;

use super::rules::check;
use super::{Story, good_but, judged};
use crate::history::History;
use crate::judge::{Traces, judge};
use crate::trace::NodeTraces;
use crate::verdict::Verdict::*;

#[test]
fn a_foreign_history_is_vacuous_only_if_nothing_in_it_concludes() {
    let foreign = |change: &dyn Fn(&mut Story)| {
        good_but(|story| {
            story.header = None;
            story.marks.clear();
            story.end = None;
            story.final_reads.clear();
            story.warm_up = 0;
            story.recovery = 0;
            change(story);
        })
    };
    check(
        &foreign(&|_| {}),
        Vacuous,
        None,
        "no operation in this history returned a result that can be checked",
    );
    // The only operation is a write, which observes nothing about the register.
    check(
        &foreign(&|story| story.warm_up = 1),
        Vacuous,
        None,
        "no operation in this history returned a result that can be checked",
    );
    check(&foreign(&|story| story.warm_up = 3), Valid, None, "the only key is linearizable");
    let refused = |story: &mut Story| {
        for kind in ["invoke", "fail"] {
            story
                .operations
                .push(json!({"index": 0, "time": 5, "type": kind, "process": 1, "f": "write", "key": "k", "value": 1}));
        }
    };
    check(&foreign(&refused), Vacuous, None, "no operation in this history");
}

#[test]
fn a_header_without_a_run_only_states_the_clock_of_a_foreign_history() {
    let foreign = good_but(|story| {
        story.header = Some(
            json!({"squall_history": 1, "clock": {"kind": "monotonic", "origin_ns": 0, "error_ns": 1_000}}),
        );
        story.marks.clear();
        story.end = None;
        story.final_reads.clear();
        story.warm_up = 3;
        story.recovery = 0;
    });
    let read = History::read(foreign.text().replace("final", "other").as_bytes()).unwrap();
    assert_eq!(read.clock_error_ns(), 1_000);
    check(&foreign, Valid, None, "the only key is linearizable");
}

#[test]
fn a_line_of_ours_that_cannot_be_read_is_unknown_and_named() {
    for (process, f, value) in [
        ("harness", "exit", json!({"node": "n1", "expected": "no"})),
        ("harness", "end", json!({"reason": "tired"})),
        ("harness", "ready", json!(null)),
        ("nemesis", "partition", json!({"stage": "applied", "probe": {}})),
        ("nemesis", "partition", json!({"id": 1, "stage": 5})),
        ("nemesis", "partition", json!("begun")),
    ] {
        let story = good_but(|story| story.marks.push((20, process, f, value.clone())));
        check(
            &story,
            Unknown,
            None,
            &format!("(event `{f}` from the {process}), so the checker may be missing"),
        );
    }
}

#[test]
fn a_stage_that_is_missing_between_others_is_named() {
    for stage in ["asked", "applied", "heal-asked"] {
        let story = good_but(|story| story.without_stage(stage));
        let judgement = judged(&story);
        let words = format!("the history has no `{stage}` event for fault 1 (partition)");
        assert_eq!(judgement.verdict, Vacuous);
        assert!(
            judgement.findings.iter().any(|finding| finding.message == words),
            "{:#?}",
            judgement.findings
        );
    }
    let unhealed = good_but(|story| {
        story.without_stage("applied");
        story.without_stage("healed");
    });
    check(&unhealed, Vacuous, None, "was never verified");
}

#[test]
fn an_interrupted_run_in_which_nothing_concludes_is_vacuous() {
    let story = good_but(|story| {
        story.end = Some("interrupted");
        story.warm_up = 0;
        story.recovery = 0;
        story.final_reads.clear();
    });
    check(
        &story,
        Vacuous,
        None,
        "no operation in this history returned a result that can be checked",
    );
    assert!(judged(&story).interrupted);
}

#[test]
fn a_process_may_have_a_name() {
    let story = good_but(|story| {
        for kind in ["invoke", "ok", "info"] {
            story
                .operations
                .push(json!({"time": 5, "type": kind, "process": "p0", "f": "read", "key": 1, "value": 1}));
        }
    });
    let judgement = judged(&story);
    assert_eq!(judgement.verdict, Invalid);
    assert!(
        judgement.findings[0].evidence[0].contains("process p0 read 1"),
        "{:#?}",
        judgement.findings
    );
}

#[test]
fn a_function_of_somebody_else_is_not_understood() {
    let story = good_but(|story| {
        for kind in ["invoke", "ok"] {
            story
                .operations
                .push(json!({"time": 2_600_000_000_u64, "type": kind, "process": 40, "f": "f0", "key": "other", "value": 1}));
        }
    });
    let findings = judged(&story).findings;
    assert!(findings[0].message.contains("is not an operation of a register"), "{findings:#?}");
}

#[test]
fn a_cut_header_alone_is_said() {
    let history = History::read(&br#"{"squall_history":1,"run":"r"#[..]).unwrap();
    let judgement = judge(&history, Traces::Missing);
    assert_eq!(judgement.verdict, Vacuous);
    assert_eq!(
        judgement.notes,
        ["line 1 (the only line) is truncated after 28 bytes and was ignored"]
    );
}

#[test]
fn a_cut_last_line_is_counted_and_said() {
    let text = Story::good().text() + r#"{"index":9999,"ti"#;
    let judgement =
        judge(&History::read(text.as_bytes()).unwrap(), Traces::AtHand(&NodeTraces::default()));
    assert_eq!(judgement.verdict, Valid);
    assert_eq!(judgement.notes.len(), 1);
    assert!(
        judgement.notes[0].ends_with("is truncated after 17 bytes and was ignored"),
        "{:?}",
        judgement.notes
    );
}

#[test]
fn lines_of_strangers_are_passed_over() {
    let story = good_but(|story| {
        story.marks.push((10, "nemesis", "start-partition", json!("majority")));
        story.marks.push((15, "nemesis", "partition", json!({"id": 9, "stage": "unheard-of"})));
        story.marks.push((20, "harness", "unheard-of", json!({"node": "n1"})));
        story.marks.push((
            30,
            "somebody",
            "exit",
            json!({"node": "n1", "expected": false, "status": "gone"}),
        ));
    });
    check(&story, Valid, None, "");
}
