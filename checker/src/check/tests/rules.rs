//! Tests that each rule of the run check both passes and fails when it should.

use serde_json::json;

use super::{RunHistoryFixture, check_run, valid_run_with};
use crate::check::ViolationClass;
use crate::verdict::Verdict::{self, *};

/// Asserts the run's verdict, and the class and a substring of its decisive finding.
#[track_caller]
pub(super) fn assert_finding(
    run: &RunHistoryFixture,
    verdict: Verdict,
    class: Option<ViolationClass>,
    expected: &str,
) {
    let result = check_run(run);
    assert_eq!(result.verdict, verdict, "{:#?}", result.findings);
    let decisive = result.most_severe_finding().expect("some rule has something to say");
    assert_eq!(decisive.class, class, "{decisive:?}");
    assert!(decisive.message.contains(expected), "`{expected}` is not in {decisive:?}");
}

#[test]
fn a_good_run_is_valid_and_reports_what_was_proved() {
    assert_finding(&RunHistoryFixture::valid(), Valid, None, "the only key is linearizable");
    assert_eq!(check_run(&RunHistoryFixture::valid()).note_texts(), Vec::<String>::new());
}

#[test]
fn a_stale_read_is_invalid_with_its_witness() {
    let run = valid_run_with(RunHistoryFixture::add_stale_read);
    assert_finding(&run, Invalid, Some(ViolationClass::Safety), "key `stale` is not linearizable");
    let witness = check_run(&run).witness.expect("a violation has a witness");
    assert_eq!(witness.key.as_deref(), Some("stale"));
}

#[test]
fn a_key_with_an_unsupported_operation_is_unknown_with_the_reason() {
    assert_finding(
        &valid_run_with(RunHistoryFixture::add_unsupported_operation),
        Unknown,
        None,
        "key `foreign` could not be checked: `pop` on line",
    );
}

#[test]
fn a_value_written_twice_is_checked_like_any_other() {
    assert_finding(
        &valid_run_with(RunHistoryFixture::add_duplicate_write),
        Valid,
        None,
        "all 2 keys are linearizable",
    );
}

#[test]
fn an_unexpected_exit_is_a_crash_with_the_log_tail() {
    let run = valid_run_with(|run| run.add_exit("n2", 1_500, false));
    assert_finding(
        &run,
        Invalid,
        Some(ViolationClass::Crash),
        "node n2 exited unexpectedly at 1.500 s: signal 6 (SIGABRT)",
    );
    assert_eq!(check_run(&run).findings[0].evidence, ["n2: panicked"]);
}

#[test]
fn an_exit_that_a_fault_explains_is_no_crash() {
    assert_finding(&valid_run_with(|run| run.add_exit("n2", 1_500, true)), Valid, None, "");
}

#[test]
fn a_node_that_is_never_ready_at_the_start_is_a_harness_error_even_if_it_ended() {
    let never_ready = valid_run_with(|run| run.fail_readiness("n1", "start"));
    assert_finding(
        &never_ready,
        HarnessError,
        None,
        "node n1 was not ready within 0.400 s of its start",
    );
    assert_eq!(
        check_run(&never_ready).findings[0].evidence,
        ["last readiness check of n1 at 0.001 s: refused", "n1: up", "n1: down"]
    );
    let ended_too = valid_run_with(|run| {
        run.fail_readiness("n1", "start");
        run.add_exit("n1", 2, false);
    });
    assert_finding(&ended_too, HarnessError, None, "node n1 was not ready");
    let ended_before_it_was_asked = valid_run_with(|run| {
        run.fail_readiness("n1", "start");
        run.events.retain(|mark| mark.3["node"] != "n2");
        run.add_exit("n2", 20, false);
    });
    assert_finding(&ended_before_it_was_asked, HarnessError, None, "node n1 was not ready");
}

#[test]
fn a_failed_start_ends_with_its_cause_and_an_exit_is_no_timeout() {
    let finding = |reason: &str| {
        let run = valid_run_with(|run| {
            run.fail_readiness("n1", "start");
            let wait = run.events.iter_mut().find(|event| event.3["ok"] == false).unwrap();
            (wait.3["reason"], wait.3["log_tail"]) = (json!(reason), json!([]));
        });
        check_run(&run).findings.remove(0)
    };
    assert_eq!(
        finding("its process ended with exit status 3").message,
        "node n1 did not become ready after its start: its process ended with exit status 3"
    );
    assert!(finding("refused").evidence.last().unwrap().ends_with(": refused"));
}

#[test]
fn a_failed_end_command_is_quoted_without_json() {
    let said = "`end` of `fault.x`: ture: not found";
    let probe = json!({"ok": false, "answered": {"ok": false, "said": said}});
    let run = valid_run_with(|run| run.edit_stage("healed", |it| it["probe"] = probe.clone()));
    assert_finding(&run, HarnessError, None, &format!("could not be healed: {said}"));
    assert!(check_run(&run).findings[0].evidence.iter().all(|line| !line.contains('{')));
}

#[test]
fn a_node_that_does_not_recover_after_a_proved_heal_has_lost_liveness() {
    let run = valid_run_with(|run| run.fail_readiness("n3", "recovery"));
    assert_finding(
        &run,
        Invalid,
        Some(ViolationClass::Liveness),
        "node n3 was not ready within 0.400 s of the last heal",
    );
}

#[test]
fn a_store_may_need_an_operator_only_if_it_has_taken_no_write_since_it_lost_its_majority() {
    let verdict = |may_need_operator: bool, n_later_operations: u64| {
        let run = valid_run_with(|run| {
            run.fail_readiness("n3", "recovery");
            run.recovery = n_later_operations;
            if may_need_operator {
                run.add_harness_event("may-need-operator", 1_002, json!({"fault": 1}));
            }
        });
        check_run(&run).verdict
    };
    assert_eq!([verdict(false, 0), verdict(true, 100)], [Invalid, Invalid]);
    assert_eq!(verdict(true, 0), Unknown);
}

#[test]
fn liveness_is_not_checked_if_the_harness_stalled() {
    let run = valid_run_with(|run| {
        run.fail_readiness("n3", "recovery");
        run.add_harness_event("stall", 700, json!({"worst_ms": 200}));
    });
    assert_finding(
        &run,
        Unknown,
        None,
        "liveness cannot be checked: the harness itself stalled for 200 ms",
    );
    assert_finding(
        &valid_run_with(|run| run.add_harness_event("stall", 700, json!({"worst_ms": 5_000}))),
        Valid,
        None,
        "",
    );
}

#[test]
fn liveness_is_not_checked_before_the_heal_is_proved() {
    let during = valid_run_with(|run| {
        run.fail_readiness("n3", "recovery");
        run.add_fault(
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
        run.recovery = 0;
    });
    assert_finding(&during, Unknown, None, "fault 2 (partition) was still active");
    let unproved = valid_run_with(|run| {
        run.fail_readiness("n3", "recovery");
        run.edit_stage("healed", |healed| healed["probe"] = json!(null));
    });
    assert_finding(
        &unproved,
        Unknown,
        None,
        "Squall could not confirm that fault 1 (partition) was healed",
    );
}

#[test]
fn a_failed_restart_counts_only_when_no_other_fault_is_in_force() {
    let alone = valid_run_with(|run| run.add_readiness("n2", "restart", false, 2_900));
    assert_finding(
        &alone,
        Invalid,
        Some(ViolationClass::Liveness),
        "node n2 was not ready within 0.400 s of its restart",
    );
    assert_finding(
        &valid_run_with(|run| run.add_readiness("n2", "restart", false, 1_900)),
        Valid,
        None,
        "",
    );
}

#[test]
fn a_refuted_heal_is_a_harness_error_and_no_loss_of_liveness() {
    let run = valid_run_with(|run| {
        run.edit_stage("healed", |healed| {
            healed["probe"] = json!({"ok": false, "saw": "still cut"})
        });
        run.fail_readiness("n3", "recovery");
    });
    assert_finding(
        &run,
        HarnessError,
        None,
        "fault 1 (partition) was healed at 2.010 s, but Squall's probe shows that it is still in \
         effect",
    );
    assert_eq!(check_run(&run).findings[0].evidence, ["probe: saw still cut"]);
}

#[test]
fn a_recording_without_an_end_is_unknown() {
    assert_finding(
        &valid_run_with(|run| run.end = None),
        Unknown,
        None,
        "the history is incomplete: the harness was killed",
    );
    let broken = valid_run_with(|run| {
        run.end = None;
        run.add_stale_read();
    });
    assert_finding(&broken, Invalid, Some(ViolationClass::Safety), "`stale`");
}

#[test]
fn a_failure_of_the_harness_is_reported_with_its_reason() {
    let run = valid_run_with(|run| run.end = Some("harness-error"));
    assert_finding(&run, HarnessError, None, "the harness failed at 4.000 s");
    assert_eq!(check_run(&run).findings[0].evidence, ["disk full"]);
}

#[test]
fn an_interrupted_run_is_checked_as_a_prefix_without_the_vacuity_rule() {
    let run = valid_run_with(|run| {
        run.end = Some("interrupted");
        run.warm_up = 4;
        run.recovery = 0;
        run.final_reads.clear();
        run.remove_stage("probed");
    });
    let result = check_run(&run);
    assert_eq!((result.verdict, result.interrupted), (Valid, true));
    assert!(!check_run(&RunHistoryFixture::valid()).interrupted);
}

#[test]
fn a_run_stopped_at_a_violation_is_checked_as_a_prefix_and_notes_the_delay() {
    let stopped = valid_run_with(|run| {
        run.end = Some("violation");
        run.add_stale_read();
        run.recovery = 0;
        let seen = json!({"key": "stale", "operations": [1, 2], "completed_ns": 2_605_000_000_u64});
        run.add_harness_event("violation", 2_616, seen);
    });
    let result = check_run(&stopped);
    assert_eq!((result.verdict, result.interrupted), (Invalid, false));
    assert_eq!(
        result.note_texts(),
        ["the run stopped at the first violation, which the online checker detected 11 ms \
             after the response that proved the violation at 2.605 s"]
    );
}

#[test]
fn a_violation_that_only_the_online_check_saw_is_unknown_and_names_the_disagreement() {
    let run = valid_run_with(|run| {
        run.end = Some("violation");
        run.add_harness_event(
            "violation",
            2_616,
            json!({"key": "k\u{1b}1", "operations": [], "completed_ns": 1}),
        );
    });
    assert_finding(&run, Unknown, None, "the online checker reported a violation (key");
    assert!(!check_run(&run).findings[0].message.contains('\u{1b}'));
}

#[test]
fn a_fault_outside_the_declared_model_is_reported() {
    let mut run = RunHistoryFixture::valid();
    let header = run.header.as_mut().expect("a good story has one");
    header["outside_the_fault_model"] = json!(["clock", "torn"]);
    let result = check_run(&run);
    assert_eq!(
        result.note_texts(),
        ["the system does not claim to tolerate these faults: clock, torn"]
    );
    assert_eq!(check_run(&RunHistoryFixture::valid()).note_texts(), Vec::<String>::new());
}

#[test]
fn faults_that_the_host_does_not_support_are_grouped_by_reason() {
    let mut run = RunHistoryFixture::valid();
    let header = run.header.as_mut().expect("a good story has one");
    header["left_out"] = json!({"cpu": "no group", "eio": "no disk", "fsync": "no disk"});
    assert_eq!(
        check_run(&run).note_texts(),
        ["faults not tested: eio, fsync: no disk", "faults not tested: cpu: no group",]
    );
}

#[test]
fn a_node_whose_clock_no_fault_reaches_is_named_and_others_are_not() {
    let mut run = RunHistoryFixture::valid();
    let watch = |node, n_past: u64| json!({"node": node, "monotonic_offset_s": 7, "n_past": n_past, "n_calls": 300, "program": "past"});
    run.add_harness_event("clock-watch", 400, watch("n1", 0));
    run.add_harness_event("clock-watch", 401, watch("n2", 12));
    run.add_harness_event(
        "clock-watch",
        402,
        json!({"node": "n3", "monotonic_offset_s": 0, "n_past": 0, "n_calls": 0, "reason": "no permission"}),
    );
    run.add_harness_event(
        "clock-watch",
        403,
        json!({"node": "n4", "monotonic_offset_s": 0, "n_past": 0, "n_calls": 9, "n_unreached": 2, "program": "jvm"}),
    );
    assert_eq!(
        check_run(&run).note_texts(),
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
