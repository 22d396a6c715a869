//! Tests that each rule of the run check both passes and fails when it should.

use serde_json::json;

use super::{Story, good_but, judged};
use crate::judge::Class;
use crate::verdict::Verdict::{self, *};

/// Asserts the run's verdict, and the class and a substring of its decisive finding.
#[track_caller]
pub(super) fn check(story: &Story, verdict: Verdict, class: Option<Class>, words: &str) {
    let judgement = judged(story);
    assert_eq!(judgement.verdict, verdict, "{:#?}", judgement.findings);
    let decisive = judgement.decisive().expect("some rule has something to say");
    assert_eq!(decisive.class, class, "{decisive:?}");
    assert!(decisive.message.contains(words), "`{words}` is not in {decisive:?}");
}

#[test]
fn a_good_run_is_valid_and_says_what_was_proved() {
    check(&Story::good(), Valid, None, "the only key is linearizable");
    assert_eq!(judged(&Story::good()).notes, Vec::<String>::new());
}

#[test]
fn a_stale_read_is_invalid_with_its_witness() {
    let story = good_but(Story::stale_read);
    check(&story, Invalid, Some(Class::Safety), "key `stale` is not linearizable");
    let witness = judged(&story).witness.expect("a violation has a witness");
    assert_eq!(witness.key.as_deref(), Some("stale"));
}

#[test]
fn a_key_with_a_foreign_operation_is_unknown_with_the_reason() {
    check(
        &good_but(Story::foreign_operation),
        Unknown,
        None,
        "key `foreign` could not be checked: `pop` on line",
    );
}

#[test]
fn a_value_written_twice_is_judged_like_any_other() {
    check(&good_but(Story::value_written_twice), Valid, None, "all 2 keys are linearizable");
}

#[test]
fn an_unasked_exit_is_a_crash_with_the_log_tail() {
    let story = good_but(|story| story.exit("n2", 1_500, false));
    check(
        &story,
        Invalid,
        Some(Class::Crash),
        "node n2 exited unexpectedly at 1.500 s: signal 6 (SIGABRT)",
    );
    assert_eq!(judged(&story).findings[0].evidence, ["n2: panicked"]);
}

#[test]
fn an_exit_that_a_fault_explains_is_no_crash() {
    check(&good_but(|story| story.exit("n2", 1_500, true)), Valid, None, "");
}

#[test]
fn a_node_that_is_never_ready_at_the_start_is_a_harness_error_even_if_it_ended() {
    let never_ready = good_but(|story| story.not_ready("n1", "start"));
    check(&never_ready, HarnessError, None, "node n1 was not ready within 0.400 s of its start");
    assert_eq!(
        judged(&never_ready).findings[0].evidence,
        ["last readiness check of n1 at 0.001 s: refused", "n1: up", "n1: down"]
    );
    let ended_too = good_but(|story| {
        story.not_ready("n1", "start");
        story.exit("n1", 2, false);
    });
    check(&ended_too, HarnessError, None, "node n1 was not ready");
    let ended_before_it_was_asked = good_but(|story| {
        story.not_ready("n1", "start");
        story.marks.retain(|mark| mark.3["node"] != "n2");
        story.exit("n2", 20, false);
    });
    check(&ended_before_it_was_asked, HarnessError, None, "node n1 was not ready");
}

#[test]
fn a_node_that_does_not_recover_after_a_proved_heal_has_lost_liveness() {
    let story = good_but(|story| story.not_ready("n3", "recovery"));
    check(
        &story,
        Invalid,
        Some(Class::Liveness),
        "node n3 was not ready within 0.400 s of the last heal",
    );
}

#[test]
fn liveness_is_not_judged_if_the_harness_was_held_up() {
    let story = good_but(|story| {
        story.not_ready("n3", "recovery");
        story.finding("stall", 700, json!({"worst_ms": 200}));
    });
    check(
        &story,
        Unknown,
        None,
        "liveness cannot be checked: the harness itself stalled for 200 ms",
    );
    check(
        &good_but(|story| story.finding("stall", 700, json!({"worst_ms": 5_000}))),
        Valid,
        None,
        "",
    );
}

#[test]
fn liveness_is_not_judged_before_the_heal_is_proved() {
    let during = good_but(|story| {
        story.not_ready("n3", "recovery");
        story.fault(
            2,
            "partition",
            &[
                (1_100, "asked"),
                (1_101, "applied"),
                (1_110, "probed"),
                (2_499, "heal-asked"),
                (2_499, "healed"),
            ],
        );
        story.recovery = 0;
    });
    check(&during, Unknown, None, "fault 2 (partition) was still active");
    let unproved = good_but(|story| {
        story.not_ready("n3", "recovery");
        story.stage("healed", |healed| healed["probe"] = json!(null));
    });
    check(&unproved, Unknown, None, "Squall could not confirm that fault 1 (partition) was healed");
}

#[test]
fn a_failed_restart_counts_only_when_no_other_fault_is_in_force() {
    let alone = good_but(|story| story.ready("n2", "restart", false, 2_900));
    check(
        &alone,
        Invalid,
        Some(Class::Liveness),
        "node n2 was not ready within 0.400 s of its restart",
    );
    check(&good_but(|story| story.ready("n2", "restart", false, 1_900)), Valid, None, "");
}

#[test]
fn a_refuted_heal_is_a_harness_error_and_no_loss_of_liveness() {
    let story = good_but(|story| {
        story.stage("healed", |healed| healed["probe"] = json!({"ok": false, "saw": "still cut"}));
        story.not_ready("n3", "recovery");
    });
    check(
        &story,
        HarnessError,
        None,
        "fault 1 (partition) was healed at 2.010 s, but Squall's probe shows that it is still in \
         effect",
    );
    assert_eq!(judged(&story).findings[0].evidence, [r#"probe: {"ok":false,"saw":"still cut"}"#]);
}

#[test]
fn a_recording_without_an_end_is_unknown() {
    check(
        &good_but(|story| story.end = None),
        Unknown,
        None,
        "the history is incomplete: the harness was killed",
    );
    let broken = good_but(|story| {
        story.end = None;
        story.stale_read();
    });
    check(&broken, Invalid, Some(Class::Safety), "`stale`");
}

#[test]
fn a_failure_of_the_harness_is_told_with_its_reason() {
    let story = good_but(|story| story.end = Some("harness-error"));
    check(&story, HarnessError, None, "the harness failed at 4.000 s");
    assert_eq!(judged(&story).findings[0].evidence, ["disk full"]);
}

#[test]
fn an_interrupted_run_is_judged_as_its_prefix_without_the_rule_of_vacuity() {
    let story = good_but(|story| {
        story.end = Some("interrupted");
        story.warm_up = 4;
        story.recovery = 0;
        story.final_reads.clear();
        story.without_stage("probed");
    });
    let judgement = judged(&story);
    assert_eq!((judgement.verdict, judgement.interrupted), (Valid, true));
    assert!(!judged(&Story::good()).interrupted);
}

#[test]
fn a_run_that_stopped_at_a_violation_is_judged_as_its_prefix_and_says_how_soon_it_stopped() {
    let stopped = good_but(|story| {
        story.end = Some("violation");
        story.stale_read();
        story.recovery = 0;
        let seen = json!({"key": "stale", "operations": [1, 2], "completed_ns": 2_605_000_000_u64});
        story.finding("violation", 2_616, seen);
    });
    let judgement = judged(&stopped);
    assert_eq!((judgement.verdict, judgement.interrupted), (Invalid, false));
    assert_eq!(
        judgement.notes,
        ["the run stopped at the first violation, which the online checker detected 11 ms \
             after the response that proved the violation at 2.605 s"]
    );
}

#[test]
fn a_violation_that_only_the_online_check_saw_is_unknown_and_names_the_disagreement() {
    let story = good_but(|story| {
        story.end = Some("violation");
        story.finding(
            "violation",
            2_616,
            json!({"key": "k\u{1b}1", "operations": [], "completed_ns": 1}),
        );
    });
    check(&story, Unknown, None, "the online checker reported a violation (key");
    assert!(!judged(&story).findings[0].message.contains('\u{1b}'));
}

#[test]
fn a_fault_outside_the_declared_model_is_said() {
    let mut story = Story::good();
    let header = story.header.as_mut().expect("a good story has one");
    header["outside_the_fault_model"] = json!(["clock", "torn"]);
    let judgement = judged(&story);
    assert_eq!(
        judgement.notes,
        ["the system does not claim to tolerate these faults: clock, torn"]
    );
    assert_eq!(judged(&Story::good()).notes, Vec::<String>::new());
}

#[test]
fn faults_that_the_machine_refused_are_said_by_their_reasons() {
    let mut story = Story::good();
    let header = story.header.as_mut().expect("a good story has one");
    header["left_out"] = json!({"cpu": "no group", "eio": "no disk", "fsync": "no disk"});
    assert_eq!(
        judged(&story).notes,
        ["faults not tested: eio, fsync: no disk", "faults not tested: cpu: no group",]
    );
}

#[test]
fn a_node_whose_clock_no_fault_reaches_is_named_and_others_are_not() {
    let mut story = Story::good();
    let watch = |node, n_past: u64| json!({"node": node, "monotonic_offset_s": 7, "n_past": n_past, "n_calls": 300, "program": "past"});
    story.finding("clock-watch", 400, watch("n1", 0));
    story.finding("clock-watch", 401, watch("n2", 12));
    story.finding(
        "clock-watch",
        402,
        json!({"node": "n3", "monotonic_offset_s": 0, "n_past": 0, "n_calls": 0, "reason": "no permission"}),
    );
    story.finding(
        "clock-watch",
        403,
        json!({"node": "n4", "monotonic_offset_s": 0, "n_past": 0, "n_calls": 9, "n_unreached": 2, "program": "jvm"}),
    );
    assert_eq!(
        judged(&story).notes,
        [
            "clock faults do not affect n2 (`past`): the program reads the clock through direct \
             system calls, which Squall does not intercept (12 of the 300 system calls observed \
             were such clock reads)",
            "cannot determine whether clock faults affect n3: no permission",
            "clock faults do not affect 2 processes of n4 (`jvm`): they run without Squall's \
             clock interception",
        ]
    );
}
