//! Tests the rules that make a run vacuous.

use serde_json::json;

use super::rules::check;
use super::{Story, good_but, judged};
use crate::verdict::Verdict::*;

#[track_caller]
fn check_vacuous(change: impl FnOnce(&mut Story), words: &str) {
    check(&good_but(change), Vacuous, None, words);
}

#[test]
fn vacuity_a_asks_for_a_hundred_operations_before_and_after_the_faults() {
    check_vacuous(
        |story| story.warm_up = 99,
        "a conclusive result before the first fault: 99, but at least 100 are needed",
    );
    check_vacuous(|story| story.recovery = 96, "a conclusive result after the last heal: 99,");
    check(&good_but(|story| story.recovery = 97), Valid, None, "");
    check_vacuous(
        |story| story.without_stage("healed"),
        "the heal of fault 1 (partition) was never verified",
    );
}

#[test]
fn vacuity_a_asks_for_fewer_operations_across_a_distance() {
    let far = |latency_us: u64, warm_up| {
        good_but(|story| {
            let header = story.header.as_mut().unwrap();
            header["latency_us"] = json!(latency_us);
            header["clients"] = json!(10);
            story.warm_up = warm_up;
        })
    };
    check(&far(100_000, 25), Valid, None, "");
    check(
        &far(100_000, 24),
        Vacuous,
        None,
        "a conclusive result before the first fault: 24, but at least 25",
    );
    check(&far(5_000_000, 9), Vacuous, None, "at least 10 are needed");
    for near in [0, 1, 10_000] {
        check(&far(near, 99), Vacuous, None, "at least 100 are needed");
    }
}

#[test]
fn vacuity_a_asks_for_a_hundred_operations_in_all_without_faults() {
    let calm = |warm_up| {
        good_but(|story| {
            story.header.as_mut().unwrap()["requested"] = json!([]);
            story.marks.retain(|mark| mark.1 != "nemesis");
            story.warm_up = warm_up;
            story.recovery = 0;
        })
    };
    check(&calm(97), Valid, None, "");
    check(&calm(96), Vacuous, None, "a conclusive result in the whole run: 99,");
}

#[test]
fn vacuity_b_asks_for_a_final_read_of_every_key_and_from_every_live_node() {
    check_vacuous(
        |story| story.final_reads.truncate(2),
        "node n3 is running but did not respond to any final read",
    );
    check_vacuous(
        |story| story.final_reads[0].1 = "fail",
        "node n1 is running but did not respond to any final read",
    );
    let none = good_but(|story| story.final_reads.clear());
    check(&none, Vacuous, None, "key k was written but has no successful final read");
    assert!(judged(&none).findings[1].message.starts_with("nodes n1, n2, n3 are running"));
}

#[test]
fn vacuity_b_asks_nothing_of_a_node_that_is_down() {
    let down = good_but(|story| {
        story.exit("n3", 1_500, true);
        story.marks.retain(|mark| !(mark.3["node"] == "n3" && mark.3["at"] == "recovery"));
        story.final_reads.truncate(2);
    });
    check(&down, Valid, None, "");
    let back = good_but(|story| {
        story.exit("n3", 1_500, true);
        story.final_reads.truncate(2);
    });
    check(&back, Vacuous, None, "node n3 is running but did not respond to any final read");
}

#[test]
fn vacuity_c_asks_that_each_requested_kind_bit() {
    let requested = |story: &mut Story| {
        story.header.as_mut().unwrap()["requested"] = json!(["partition", "kill"])
    };
    check_vacuous(requested, "kill was requested but never injected");
    check_vacuous(
        |story| {
            requested(story);
            story.marks.push((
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
    let skipped = |story: &mut Story| {
        story.marks.push((
            1_200,
            "nemesis",
            "partition",
            json!({"id": 2, "stage": "skipped", "reason": "no leader"}),
        ));
    };
    check(&good_but(skipped), Valid, None, "");
}

#[test]
fn vacuity_d_asks_again_of_a_fault_that_is_probed_before_its_heal() {
    let again = |first: bool, last: bool| {
        move |story: &mut Story| {
            story.stage("probed", |probed| probed["probe"]["ok"] = json!(first));
            let probed = json!({"id": 1, "stage": "probed", "probe": {"ok": last}});
            story.marks.push((1_990, "nemesis", "partition", probed));
            story.marks.sort_by_key(|mark| mark.0);
        }
    };
    check(&good_but(again(true, true)), Valid, None, "");
    check_vacuous(
        again(true, false),
        "fault 1 (partition) took effect, but a probe just before the heal found that the effect \
         had stopped",
    );
    for last in [true, false] {
        check_vacuous(again(false, last), "fault 1 (partition) had no effect");
    }
}

#[test]
fn vacuity_d_asks_for_a_positive_probe_of_every_injection() {
    check_vacuous(
        |story| story.stage("probed", |probed| probed["probe"]["ok"] = json!(false)),
        "fault 1 (partition) had no effect",
    );
    check_vacuous(
        |story| story.stage("probed", |probed| probed["probe"] = json!({})),
        "fault 1 (partition) had no effect",
    );
    check_vacuous(
        |story| story.without_stage("probed"),
        "fault 1 (partition) was never verified by a probe",
    );
    check_vacuous(
        |story| story.fault(2, "partition", &[(1_300, "asked")]),
        "fault 2 (partition) was started but never applied",
    );
}

/// Returns the valid run with a fault that causes `state`. No client invokes an operation while the
/// fault is active.
fn idle_under(state: serde_json::Value) -> Story {
    good_but(|story| {
        story
            .stage("applied", |applied| applied["resolved"] = json!({"resolved": {"state": state}}))
    })
}

#[test]
fn vacuity_e_asks_for_an_operation_during_faults_that_leave_a_majority_together() {
    let words = "clients were idle during the faults: no operation was invoked or completed";
    let one_cut_off = json!({"cuts": [["n1", "n3"], ["n2", "n3"]]});
    for state in [one_cut_off.clone(), json!({"down": ["n2"]}), json!({"paused": ["n1"]})] {
        check(&idle_under(state), Vacuous, None, words);
    }
    let busy = |time_ms: u64| {
        let mut story = idle_under(one_cut_off.clone());
        for (time_ms, kind) in [(time_ms, "invoke"), (time_ms + 1, "info")] {
            story
                .operations
                .push(json!({"time": time_ms * 1_000_000, "type": kind, "process": 40, "f": "read", "key": "k", "value": null}));
        }
        story
    };
    check(&busy(1_500), Valid, None, "");
    check(&busy(2_050), Vacuous, None, words);
}

#[test]
fn vacuity_e_asks_nothing_where_silence_may_be_honest() {
    for lost in [
        json!({"cuts": [["n1", "n2"], ["n2", "n3"], ["n3", "n1"]]}),
        json!({"down": ["n1"], "paused": ["n2"]}),
        json!({"cuts": [["clients", "n1"]]}),
        json!({"slowed": ["n1"]}),
    ] {
        check(&idle_under(lost), Valid, None, "");
    }
    // Both clients wait for a response throughout the fault.
    let mut held_up = idle_under(json!({"down": ["n2"]}));
    for process in [40, 41] {
        for (time_ms, kind) in [(990_u64, "invoke"), (2_100, "info")] {
            held_up
                .operations
                .push(json!({"time": time_ms * 1_000_000, "type": kind, "process": process, "f": "read", "key": "k", "value": null}));
        }
    }
    check(&held_up, Valid, None, "");
    // Each of the two faults leaves a majority, but together they do not.
    let mut both = idle_under(json!({"down": ["n1"]}));
    for (time_ms, stage) in [
        (1_001, "asked"),
        (1_002, "applied"),
        (1_003, "probed"),
        (2_000, "heal-asked"),
        (2_010, "healed"),
    ] {
        let value = json!({"id": 2, "stage": stage, "probe": {"ok": true}, "resolved": {"resolved": {"state": {"down": ["n2"]}}}});
        both.marks.push((time_ms, "nemesis", "partition", value));
    }
    check(&both, Valid, None, "");
}
