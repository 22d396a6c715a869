//! Tests the rules that make a run vacuous.

use serde_json::json;

use super::rules::assert_finding;
use super::{RunHistoryFixture, check_run, valid_run_with};
use crate::verdict::Verdict::*;

#[track_caller]
fn assert_vacuous(change: impl FnOnce(&mut RunHistoryFixture), expected: &str) {
    assert_finding(&valid_run_with(change), Vacuous, None, expected);
}

#[test]
fn vacuity_a_requires_a_hundred_operations_before_and_after_the_faults() {
    assert_vacuous(
        |run| run.warm_up = 99,
        "a conclusive result before the first fault: 99, but at least 100 are needed",
    );
    assert_vacuous(|run| run.recovery = 96, "a conclusive result after the last heal: 99,");
    assert_finding(&valid_run_with(|run| run.recovery = 97), Valid, None, "");
    assert_vacuous(
        |run| run.remove_stage("healed"),
        "the heal of fault 1 (partition) was never verified",
    );
}

#[test]
fn vacuity_a_requires_fewer_operations_at_high_latency() {
    let far = |latency_us: u64, warm_up| {
        valid_run_with(|run| {
            let header = run.header.as_mut().unwrap();
            header["latency_us"] = json!(latency_us);
            header["clients"] = json!(10);
            run.warm_up = warm_up;
        })
    };
    assert_finding(&far(100_000, 25), Valid, None, "");
    assert_finding(
        &far(100_000, 24),
        Vacuous,
        None,
        "a conclusive result before the first fault: 24, but at least 25",
    );
    assert_finding(&far(5_000_000, 9), Vacuous, None, "at least 10 are needed");
    for near in [0, 1, 10_000] {
        assert_finding(&far(near, 99), Vacuous, None, "at least 100 are needed");
    }
}

#[test]
fn vacuity_a_requires_a_hundred_operations_in_all_without_faults() {
    let calm = |warm_up| {
        valid_run_with(|run| {
            run.header.as_mut().unwrap()["requested"] = json!([]);
            run.events.retain(|mark| mark.1 != "nemesis");
            run.warm_up = warm_up;
            run.recovery = 0;
        })
    };
    assert_finding(&calm(97), Valid, None, "");
    assert_finding(&calm(96), Vacuous, None, "a conclusive result in the whole run: 99,");
}

#[test]
fn vacuity_b_requires_a_final_read_of_every_key_and_from_every_live_node() {
    assert_vacuous(
        |run| run.final_reads.truncate(2),
        "node n3 is running but served no final read",
    );
    assert_vacuous(
        |run| run.final_reads[0].1 = "fail",
        "node n1 is running but served no final read",
    );
    let none = valid_run_with(|run| run.final_reads.clear());
    assert_finding(&none, Vacuous, None, "key k was written but has no successful final read");
    assert!(check_run(&none).findings[1].message.starts_with("nodes n1, n2, n3 are running"));
}

#[test]
fn vacuity_b_requires_nothing_of_a_node_that_is_down() {
    let down = valid_run_with(|run| {
        run.add_exit("n3", 1_500, true);
        run.events.retain(|mark| !(mark.3["node"] == "n3" && mark.3["at"] == "recovery"));
        run.final_reads.truncate(2);
    });
    assert_finding(&down, Valid, None, "");
    let back = valid_run_with(|run| {
        run.add_exit("n3", 1_500, true);
        run.final_reads.truncate(2);
    });
    assert_finding(&back, Vacuous, None, "node n3 is running but served no final read");
}

#[test]
fn vacuity_c_requires_that_each_requested_fault_kind_was_injected() {
    let requested = |run: &mut RunHistoryFixture| {
        run.header.as_mut().unwrap()["requested"] = json!(["partition", "kill"])
    };
    assert_vacuous(requested, "kill was requested but never injected");
    assert_vacuous(
        |run| {
            requested(run);
            run.events.push((
                1_200,
                "nemesis",
                "kill",
                json!({"id": 2, "stage": "skipped", "reason": "target already down"}),
            ));
        },
        "kill was requested, but all of its injections were skipped: target already down",
    );
}

#[test]
fn a_skip_alone_is_not_vacuous() {
    let skipped = |run: &mut RunHistoryFixture| {
        run.events.push((
            1_200,
            "nemesis",
            "partition",
            json!({"id": 2, "stage": "skipped", "reason": "no leader"}),
        ));
    };
    assert_finding(&valid_run_with(skipped), Valid, None, "");
}

#[test]
fn vacuity_d_also_requires_the_probe_before_the_heal_to_succeed() {
    let again = |first: bool, last: bool| {
        move |run: &mut RunHistoryFixture| {
            run.edit_stage("probed", |probed| probed["probe"]["ok"] = json!(first));
            let probed = json!({"id": 1, "stage": "probed", "probe": {"ok": last}});
            run.events.push((1_990, "nemesis", "partition", probed));
            run.events.sort_by_key(|mark| mark.0);
        }
    };
    assert_finding(&valid_run_with(again(true, true)), Valid, None, "");
    assert_vacuous(
        again(true, false),
        "fault 1 (partition) took effect, but a probe just before the heal found that the effect \
         had stopped",
    );
    for last in [true, false] {
        assert_vacuous(again(false, last), "fault 1 (partition) had no effect");
    }
}

#[test]
fn vacuity_d_requires_a_positive_probe_of_every_injection() {
    assert_vacuous(
        |run| run.edit_stage("probed", |probed| probed["probe"]["ok"] = json!(false)),
        "fault 1 (partition) had no effect",
    );
    assert_vacuous(
        |run| run.edit_stage("probed", |probed| probed["probe"] = json!({})),
        "fault 1 (partition) had no effect",
    );
    assert_vacuous(
        |run| run.remove_stage("probed"),
        "fault 1 (partition) was never verified by a probe",
    );
    assert_vacuous(
        |run| run.add_fault(2, "partition", &[(1_300, "asked")]),
        "fault 2 (partition) was started but never applied",
    );
}

/// Returns the valid run with a fault that causes `state`. No client invokes an operation while the
/// fault is active.
fn idle_run_under(state: serde_json::Value) -> RunHistoryFixture {
    valid_run_with(|run| {
        run.edit_stage("applied", |applied| {
            applied["resolved"] = json!({"resolved": {"state": state}})
        })
    })
}

#[test]
fn vacuity_e_requires_an_operation_during_faults_that_leave_a_majority() {
    let expected = "clients were idle during the faults: no operation was invoked or completed";
    let one_cut_off = json!({"cuts": [["n1", "n3"], ["n2", "n3"]]});
    for state in [one_cut_off.clone(), json!({"down": ["n2"]}), json!({"paused": ["n1"]})] {
        assert_finding(&idle_run_under(state), Vacuous, None, expected);
    }
    let busy = |time_ms: u64| {
        let mut run = idle_run_under(one_cut_off.clone());
        for (time_ms, kind) in [(time_ms, "invoke"), (time_ms + 1, "info")] {
            run
                .operations
                .push(json!({"time": time_ms * 1_000_000, "type": kind, "process": 40, "f": "read", "key": "k", "value": null}));
        }
        run
    };
    assert_finding(&busy(1_500), Valid, None, "");
    assert_finding(&busy(2_050), Vacuous, None, expected);
}

#[test]
fn vacuity_e_requires_nothing_if_the_clients_may_be_blocked() {
    for lost in [
        json!({"cuts": [["n1", "n2"], ["n2", "n3"], ["n3", "n1"]]}),
        json!({"down": ["n1"], "paused": ["n2"]}),
        json!({"cuts": [["clients", "n1"]]}),
        json!({"slowed": ["n1"]}),
    ] {
        assert_finding(&idle_run_under(lost), Valid, None, "");
    }
    // Both clients wait for a response throughout the fault.
    let mut held_up = idle_run_under(json!({"down": ["n2"]}));
    for process in [40, 41] {
        for (time_ms, kind) in [(990_u64, "invoke"), (2_100, "info")] {
            held_up
                .operations
                .push(json!({"time": time_ms * 1_000_000, "type": kind, "process": process, "f": "read", "key": "k", "value": null}));
        }
    }
    assert_finding(&held_up, Valid, None, "");
    // Each of the two faults leaves a majority, but together they do not.
    let mut both = idle_run_under(json!({"down": ["n1"]}));
    for (time_ms, stage) in [
        (1_001, "asked"),
        (1_002, "applied"),
        (1_003, "probed"),
        (2_000, "heal-asked"),
        (2_010, "healed"),
    ] {
        let value = json!({"id": 2, "stage": stage, "probe": {"ok": true}, "resolved": {"resolved": {"state": {"down": ["n2"]}}}});
        both.events.push((time_ms, "nemesis", "partition", value));
    }
    assert_finding(&both, Valid, None, "");
}
