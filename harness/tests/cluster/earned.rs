//! Tests that `VALID` requires evidence, using stores that would pass if the absence of a violation
//! were enough.

use std::fs;

use crate::common::sandbox_or_skip;
use crate::quirky::{STORE, call, describe, expect, run, run_changed, verdict};

const ONE_KILL: &str = "--nodes 1 --time 4s --faults kill --seed 5";

/// Returns a store command with which n1 serves requests and all other nodes refuse them.
fn primary_only() -> String {
    format!("[ $ID = 1 ] || quirk=refuses; {STORE} $quirk")
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_store_that_stays_read_only_after_a_restart_is_vacuous() {
    let Some(squall) = sandbox_or_skip() else { return };
    describe(&squall, &format!("{STORE} read-only=9999"), "");
    let said = run_changed(&squall, ONE_KILL, 3, |plan| {
        plan["timing"]["recovery_bound_ms"] = 5_000.into()
    });
    assert!(said.contains("VACUOUS the store no longer accepts writes"), "{said}");
    assert_eq!(verdict(&squall)["outages"]["writes"]["longest_never_ended"], true);
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn the_recovery_waits_for_a_write_and_a_gate_sees_the_outage_of_writes() {
    let Some(squall) = sandbox_or_skip() else { return };
    describe(&squall, &format!("{STORE} read-only=8"), "");
    let check = format!("run = 'store.toml --rate 200 {}'", ONE_KILL.replace("--seed 5", ""));
    let gate = format!(
        "squall_gate = 1\n[[check]]\nname = 'x'\n{check}\nruns = 1\nmax_outage_ms = 7000\n"
    );
    fs::write(squall.folder().join("gate.toml"), gate).unwrap();
    let said = expect(&squall.run(&["gate", "gate.toml"]), 1);
    assert!(said.contains("outage at most 7000 ms"), "{said}");
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_leader_that_is_never_replaced_is_vacuous_only_if_the_file_says_that_it_is() {
    let Some(squall) = sandbox_or_skip() else { return };
    let options = "--time 5s --faults kill --seed 1";
    let kill_leader = |plan: &mut serde_json::Value| {
        let kill = serde_json::json!({"kill": {"target": "leader"}});
        plan["schedule"] =
            serde_json::json!([{"id": 0, "at_ms": 1_500, "for_ms": 1_500, "fault": kill}]);
    };
    describe(&squall, &primary_only(), "leader = '[ $ID = 1 ]'");
    let said = run_changed(&squall, options, 0, kill_leader);
    assert!(said.contains("0 leader changes") && said.contains("no failover was tested"), "{said}");
    describe(&squall, &primary_only(), "leader = '[ $ID = 1 ]'\ntakes_over = '1s'");
    let said = run_changed(&squall, options, 3, kill_leader);
    assert!(said.contains("VACUOUS no failover happened"), "{said}");
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn doctor_does_not_vouch_for_a_failover_that_it_did_not_see() {
    let Some(squall) = sandbox_or_skip() else { return };
    describe(&squall, &primary_only(), "leader = '[ $ID = 1 ]'");
    let said = expect(&call(&squall, "doctor", "--wait 6s"), 0);
    assert!(!said.contains("self-test passed"), "{said}");
    assert!(
        said.contains("not observed another node becomes leader") && said.contains("--wait 18s"),
        "{said}"
    );
    assert!(said.contains("not observed a value written through one node"), "{said}");
    assert!(squall.latest().join("nodes/n2/log.txt").exists());
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn final_reads_find_the_node_that_serves_each_key() {
    let Some(squall) = sandbox_or_skip() else { return };
    describe(&squall, &format!("{STORE} shards"), "");
    let said = run(&squall, "--time 3s --faults none --seed 1", 0);
    assert!(said.contains("all keys covered by the final reads"), "{said}");
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn clients_are_not_sent_to_nodes_whose_port_never_opened() {
    let Some(squall) = sandbox_or_skip() else { return };
    describe(&squall, &format!("[ $ID = 3 ] || exec sleep 999; {STORE}"), "ready = 'true'");
    run(&squall, "--time 2s --faults none --seed 1", 0);
    assert_eq!(verdict(&squall)["numbers"]["outcomes"]["failed"], 0);
}

/// Waiting for the node would take hours with these timeouts, so the test's time limit is the
/// assertion.
#[test]
#[ignore = "slow: runs a real cluster"]
fn nobody_waits_for_a_node_that_has_exited() {
    let Some(squall) = sandbox_or_skip() else { return };
    let fields = "returns = '10m'\nready = 'true'";
    let once = format!("[ $ID != 1 ] || {{ [ -e once ] && exit 3; touch once; }}; {STORE} shards");
    describe(&squall, &once, fields);
    let said = run_changed(&squall, "--time 4s --faults kill --seed 1", 1, |plan| {
        let kill = serde_json::json!({"kill": {"target": {"node": "n1"}}});
        plan["schedule"] =
            serde_json::json!([{"id": 0, "at_ms": 1_500, "for_ms": 500, "fault": kill}]);
    });
    assert!(said.contains("INVALID crash"), "{said}");
    describe(&squall, "[ $ID = 3 ] && exit 3; exec sleep 9999", "returns = '10m'");
    let said = run(&squall, "--time 2s --faults none", 255);
    assert!(said.contains("node n3") && said.contains("only by IPv4 unicast"), "{said}");
}

#[test]
fn a_plan_follows_a_slow_store_and_warns_of_faults_that_are_too_short() {
    let squall = crate::common::Squall::new();
    describe(&squall, STORE, "leader = 'true'\ntakes_over = '60s'\nreturns = '20s'");
    for seed in 1..=5 {
        let said = call(&squall, "plan", &format!("--seed {seed}"));
        assert!(
            said.stderr.starts_with("expected duration") && !said.stderr.contains("warning"),
            "{}",
            said.stderr
        );
        let plan: serde_json::Value = serde_json::from_str(&said.stdout).unwrap();
        let schedule = plan["schedule"].as_array().unwrap();
        assert!(
            schedule.len() >= 3 && schedule.iter().all(|it| it["for_ms"].as_u64() > Some(60_000))
        );
    }
    let said = expect(&call(&squall, "plan", "--seed 1 --time 5s"), 0);
    assert!(
        said.contains("shorter than the store's failover time") && said.contains("longer `--time`"),
        "{said}"
    );
}
