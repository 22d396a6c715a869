//! Tests the evidence that a run gathers: writes after the heal, failovers, concurrency, rejected
//! faults and drains.

use serde_json::{Value, json};

use super::{RunHistoryFixture, check_run, valid_run_with};
use crate::check::evidence::RunEvidence;
use crate::history::History;
use crate::verdict::Verdict;

pub(super) fn run_evidence(run: &RunHistoryFixture) -> RunEvidence {
    let history = History::read(run.to_json_lines().as_bytes()).unwrap();
    RunEvidence::from_history(&history, history.timeline()).unwrap()
}

/// Asserts that the run is `VACUOUS` with a remedy, and returns the decisive message.
pub(super) fn vacuous_message(run: &RunHistoryFixture) -> String {
    let result = check_run(run);
    assert_eq!(result.verdict, Verdict::Vacuous, "{:?}", result.findings);
    let first = result.most_severe_finding().unwrap();
    assert!(first.evidence[0].starts_with("remedy: "), "{first:?}");
    first.message.clone()
}

/// Asserts that the run is `VALID`, and returns its notes.
pub(super) fn valid_notes(run: &RunHistoryFixture) -> String {
    let result = check_run(run);
    assert_eq!(result.verdict, Verdict::Valid, "{:?}", result.findings);
    result.note_texts().join("\n")
}

/// Adds an operation that lasts half a millisecond and has its own process.
pub(super) fn add_operation(
    run: &mut RunHistoryFixture,
    time_ms: u64,
    (f, key): (&str, &str),
    completion_type: &str,
    value: Value,
) {
    let (process, time) = (1_000 + run.operations.len(), time_ms * 1_000_000);
    let argument = if ["read", "drain"].contains(&f) { Value::Null } else { value.clone() };
    run.operations.extend([
        json!({"time": time, "type": "invoke", "process": process, "f": f, "key": key, "value": argument}),
        json!({"time": time + 500_000, "type": completion_type, "process": process, "f": f, "key": key, "value": value, "node": "n1"}),
    ]);
}

/// Changes the run so that only reads succeed after the heal.
fn without_late_writes(run: &mut RunHistoryFixture) {
    run.recovery = 0;
    (2_100..2_200).for_each(|ms| add_operation(run, ms, ("read", "k"), "ok", json!(198)));
}

#[test]
fn a_run_that_only_reads_blames_no_node_for_the_missing_final_reads() {
    let mut run = RunHistoryFixture::valid();
    (run.warm_up, run.recovery) = (0, 0);
    run.final_reads.clear();
    for ms in (100..200).chain(1_100..1_110).chain(2_100..2_200) {
        add_operation(&mut run, ms, ("read", "k"), "ok", json!(null));
    }
    assert_eq!(vacuous_message(&run), "nothing was written, so there were no final reads");
}

#[test]
fn more_time_is_no_remedy_for_a_trigger_without_fuse() {
    let mut run = RunHistoryFixture::valid();
    run.header.as_mut().unwrap()["requested"] = json!(["pause"]);
    let reason = "the fault's trigger (before-fsync number 5) needs the FUSE disk, which is not \
                  available; run `squall doctor` to see why";
    let skipped = json!({"id": 2, "stage": "skipped", "reason": reason});
    run.events.push((1_200, "nemesis", "pause", skipped));
    let remedy = &run_evidence(&run).gaps[0].remedy;
    assert!(remedy.contains("omit `--no-sandbox`") && !remedy.contains("--time"), "{remedy}");
}

#[test]
fn a_good_run_accounts_for_its_writes() {
    let account = run_evidence(&RunHistoryFixture::valid());
    let workload = &account.workloads[0];
    let counts = (workload.acknowledged_writes, workload.changed_objects, workload.unread_objects);
    assert_eq!(counts, (100, 1, 0));
    assert_eq!((account.writes_after_last_heal, account.leader_changes), (Some(50), None));
}

#[test]
fn a_store_that_only_serves_reads_after_the_heal_is_vacuous_unless_nobody_writes() {
    for end in ["fail", "info"] {
        let run = valid_run_with(|run| {
            without_late_writes(run);
            add_operation(run, 2_300, ("write", "k"), end, json!(7));
        });
        assert!(vacuous_message(&run).starts_with("the store no longer accepts writes"));
    }
    valid_notes(&valid_run_with(|run| {
        (run.warm_up, run.recovery) = (0, 0);
        for ms in (100..200).chain(2_100..2_200) {
            add_operation(run, ms, ("read", "k"), "ok", Value::Null);
        }
    }));
}

#[test]
fn a_run_notes_if_its_clients_never_overlapped() {
    assert!(!valid_notes(&RunHistoryFixture::valid()).contains("overlapped"), "it has one client");
    let with_two_clients = |change: &dyn Fn(&mut RunHistoryFixture)| {
        valid_run_with(|run| {
            run.header.as_mut().unwrap()["clients"] = 2.into();
            change(run);
        })
    };
    let with = |end| {
        valid_notes(&with_two_clients(&|run| {
            add_operation(run, 102, ("read", "k"), end, json!(100))
        }))
    };
    assert!(with("fail").contains("no two operations overlapped"), "a refusal races with nothing");
    assert!(!with("ok").contains("overlapped"));
}

/// Builds a run whose one-second fault puts the nodes into `state`. n1 leads at first, followed by
/// the leadership `claims`.
fn run_with_leader(
    takes_over_ms: Option<u64>,
    state: &Value,
    claims: &[(u64, &str, bool)],
) -> RunHistoryFixture {
    valid_run_with(|run| {
        run.edit_stage("applied", |stage| {
            stage["resolved"] = json!({"resolved": {"state": state}})
        });
        add_operation(run, 1_500, ("read", "k"), "fail", Value::Null);
        run.add_harness_event(
            "leader-watch",
            10,
            json!({"takes_over_ms": takes_over_ms, "described": true}),
        );
        for (ms, node, leads) in
            [(11, "n1", true), (11, "n2", false), (11, "n3", false)].iter().chain(claims)
        {
            run.add_harness_event("leader-claim", *ms, json!({"node": node, "leads": leads}));
        }
    })
}

#[test]
fn a_fault_that_should_force_a_failover_needs_one() {
    let isolated = json!({"cuts": [["n1", "n2"], ["n2", "n1"], ["n1", "n3"], ["n3", "n1"]]});
    let power = json!({"down": ["n1"], "disks": {}});
    for state in [json!({"down": ["n1"]}), json!({"paused": ["n1"]}), isolated, power] {
        let returns = [(1_100, "n1", false), (2_200, "n1", true)];
        assert!(
            vacuous_message(&run_with_leader(Some(500), &state, &returns))
                .starts_with("no failover happened")
        );
        assert!(
            valid_notes(&run_with_leader(None, &state, &returns))
                .contains("no failover was tested")
        );
        // The old leader may go on claiming to lead.
        let replaced =
            run_with_leader(Some(500), &state, &[(1_600, "n2", true), (2_100, "n1", false)]);
        assert!(!valid_notes(&replaced).contains("failover"));
        assert_eq!(run_evidence(&replaced).leader_changes, Some(1));
    }
}

#[test]
fn a_fault_that_need_not_force_a_failover_leaves_it_untested() {
    let cases = [
        (2_000, json!({"down": ["n1"]})),
        (500, json!({"down": ["n2"]})),
        (500, json!({"down": ["n1", "n2"]})),
        (500, json!({"cuts": [["n2", "n1"], ["n3", "n1"]]})),
    ];
    for (takes_over_ms, state) in cases {
        let notes = valid_notes(&run_with_leader(Some(takes_over_ms), &state, &[]));
        assert!(notes.contains("no failover was tested"), "{state}");
    }
    let with_two_leaders =
        run_with_leader(Some(500), &json!({"down": ["n1"]}), &[(12, "n2", true)]);
    valid_notes(&with_two_leaders);
}

#[test]
fn leadership_that_returns_to_the_first_node_is_two_changes() {
    let claims =
        [(1_100, "n2", true), (1_200, "n1", false), (2_100, "n2", false), (2_200, "n1", true)];
    assert_eq!(run_evidence(&run_with_leader(None, &json!({}), &claims)).leader_changes, Some(2));
}

#[test]
fn a_refused_fault_is_reported_as_refused() {
    let answered = |answer: &'static str| {
        valid_notes(&valid_run_with(|run| {
            run.edit_stage("healed", |stage| stage["probe"]["request"] = answer.into())
        }))
    };
    assert!(
        answered("n1 refused: unhealthy cluster")
            .contains("the store rejected the request made by fault 1")
    );
    let unanswered = answered("n1 did not say: connection refused");
    assert!(!unanswered.contains("rejected") && !unanswered.contains("refused"));
}

#[test]
fn a_node_without_a_client_port_needs_no_final_read() {
    let mut run = valid_run_with(|run| run.final_reads.truncate(2));
    assert_eq!(vacuous_message(&run), "node n3 is running but served no final read");
    run.add_harness_event("nodes-without-clients", 2_900, json!(["n3"]));
    valid_notes(&run);
}

#[test]
fn a_drain_of_unknown_outcome_may_hide_a_lost_element() {
    let unread_after = |drains: &[(&str, Value)]| {
        let run = valid_run_with(|run| {
            run.header.as_mut().unwrap()["workload"] = "queue".into();
            (run.warm_up, run.recovery, run.final_reads) = (0, 0, Vec::new());
            add_operation(run, 2_200, ("enqueue", "q"), "ok", json!(1));
            for (ms, (end, seen)) in (3_100..).zip(drains) {
                add_operation(run, ms, ("drain", "q"), end, seen.clone());
            }
        });
        run_evidence(&run).workloads[0].unread_objects
    };
    assert_eq!(unread_after(&[("ok", json!([1]))]), 0);
    assert_eq!(unread_after(&[("info", Value::Null), ("ok", json!([1]))]), 0);
    assert_eq!(unread_after(&[("info", Value::Null), ("ok", json!([]))]), 1);
}

#[test]
fn a_deadline_that_a_clock_fault_did_not_move_is_not_blamed_on_the_store() {
    let mut run = valid_run_with(|run| run.fail_readiness("n2", "recovery"));
    assert_eq!(check_run(&run).verdict, Verdict::Invalid);
    run.add_harness_event(
        "unmoved-deadline",
        1_500,
        json!({"node": "n2", "call": "timerfd_settime"}),
    );
    let result = check_run(&run);
    assert_eq!(result.verdict, Verdict::Unknown);
    assert!(result.most_severe_finding().unwrap().message.contains("timerfd_settime"));
}

#[test]
fn failovers_are_counted_for_the_faults_that_hit_a_leader() {
    let isolated = json!({"cuts": [["n1", "n2"], ["n2", "n1"], ["n1", "n3"], ["n3", "n1"]]});
    let count = |state: &Value, claims: &[(u64, &str, bool)]| {
        let count = run_evidence(&run_with_leader(None, state, claims)).leader_faults.unwrap();
        (count.faults, count.failovers, count.isolations)
    };
    assert_eq!(count(&isolated, &[(1_600, "n2", true)]), (1, 1, 1));
    assert_eq!(count(&json!({"down": ["n1/agent"]}), &[]), (1, 0, 0));
    assert_eq!(count(&json!({"down": ["n1"]}), &[(9_000, "n2", true)]), (1, 0, 0));
    assert_eq!(count(&json!({"down": ["n2"]}), &[(1_600, "n3", true)]), (0, 0, 0));
    assert_eq!(count(&json!({"cuts": [["n1", "n2"], ["n2", "n1"]]}), &[]), (0, 0, 0));
}

#[test]
fn only_writes_within_the_faults_count_as_written_during_them() {
    let mut run = RunHistoryFixture::valid();
    for (ms, outcome) in [(900, "ok"), (1_500, "ok"), (1_600, "info"), (2_005, "ok")] {
        add_operation(&mut run, ms, ("write", "other"), outcome, json!(ms));
    }
    assert_eq!(run_evidence(&run).writes_during_faults, Some(1));
}

#[test]
fn a_run_names_the_opening_faults_that_it_did_not_reach() {
    let mut run = run_with_leader(None, &json!({"down": ["n2"]}), &[]);
    run.header.as_mut().unwrap()["opening"] =
        json!({"kinds": ["move", "partition"], "isolates_leader": true});
    let notes = valid_notes(&run);
    assert!(notes.contains("the fault move was not tested"), "{notes}");
    assert!(
        notes.contains("no leader was cut off") && !notes.contains("fault partition"),
        "{notes}"
    );
}

#[test]
fn a_replay_must_finish_its_script_and_inject_every_translated_fault() {
    let replay = |n_faults: u64| {
        valid_run_with(|run| {
            let header = run.header.as_mut().unwrap();
            header["scripted_requests"] = 5.into();
            header["translated_faults"] = n_faults.into();
        })
    };
    valid_notes(&replay(1));
    assert!(vacuous_message(&replay(2)).contains("only 1 of the 2 recorded faults"));
    let mut unfinished = replay(1);
    unfinished.add_harness_event("unfinished-script", 2_000, json!(true));
    assert!(vacuous_message(&unfinished).contains("before the last of its 5 scripted requests"));
}
