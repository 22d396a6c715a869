//! Tests that `VALID` requires evidence, using stores that would pass if the absence of a violation
//! were enough.

use std::fs;

use crate::common::cluster_or_skip;
use crate::quirky_store::{
    STORE_COMMAND, expect_exit_code, read_verdict, run_modified_plan, run_store, run_subcommand,
    write_cluster_file,
};

const ONE_KILL: &str = "--nodes 1 --time 4s --faults kill --seed 5";

/// Returns a store command with which n1 serves requests and all other nodes refuse them.
fn primary_only_command() -> String {
    format!("[ $ID = 1 ] || quirk=refuses; {STORE_COMMAND} $quirk")
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_store_that_stays_read_only_after_a_restart_is_vacuous() {
    let Some(squall) = cluster_or_skip() else { return };
    write_cluster_file(&squall, &format!("{STORE_COMMAND} read-only=9999"), "");
    let output = run_modified_plan(&squall, ONE_KILL, 3, |plan| {
        plan["timing"]["recovery_bound_ms"] = 5_000.into()
    });
    assert!(
        output.contains("VACUOUS the store never recovered: it acknowledged no write"),
        "{output}"
    );
    assert!(output.contains("add `accepts_writes_again = true`"), "{output}");
    assert_eq!(read_verdict(&squall)["outages"]["writes"]["longest_never_ended"], true);
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn the_recovery_waits_for_a_write_and_a_gate_sees_the_outage_of_writes() {
    let Some(squall) = cluster_or_skip() else { return };
    write_cluster_file(&squall, &format!("{STORE_COMMAND} read-only=8"), "");
    let check = format!("run = 'store.toml --rate 200 {}'", ONE_KILL.replace("--seed 5", ""));
    let gate = format!(
        "squall_gate = 1\n[[check]]\nname = 'x'\n{check}\nruns = 1\nmax_outage_ms = 7000\n"
    );
    fs::write(squall.dir().join("gate.toml"), gate).unwrap();
    let output = expect_exit_code(&squall.run(&["gate", "gate.toml"]), 1);
    assert!(output.contains("outage of at most 7000 ms"), "{output}");
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_leader_that_is_never_replaced_is_vacuous_only_if_the_file_says_that_it_is() {
    let Some(squall) = cluster_or_skip() else { return };
    let options = "--time 5s --faults kill --seed 1";
    let kill_leader = |plan: &mut serde_json::Value| {
        let kill = serde_json::json!({"kill": {"target": "leader"}});
        plan["schedule"] =
            serde_json::json!([{"id": 0, "at_ms": 1_500, "for_ms": 1_500, "fault": kill}]);
    };
    write_cluster_file(&squall, &primary_only_command(), "leader = '[ $ID = 1 ]'");
    let output = run_modified_plan(&squall, options, 0, kill_leader);
    assert!(
        output.contains("0 leader changes")
            && output.contains("failover (the leader never changed)"),
        "{output}"
    );
    write_cluster_file(
        &squall,
        &primary_only_command(),
        "leader = '[ $ID = 1 ]'\ntakes_over = '1s'",
    );
    let output = run_modified_plan(&squall, options, 3, kill_leader);
    assert!(output.contains("VACUOUS no failover happened"), "{output}");
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn doctor_does_not_pass_a_failover_that_it_did_not_observe() {
    let Some(squall) = cluster_or_skip() else { return };
    write_cluster_file(&squall, &primary_only_command(), "leader = '[ $ID = 1 ]'");
    let output = expect_exit_code(&run_subcommand(&squall, "doctor", "--wait 6s"), 0);
    assert!(!output.contains("self-test passed"), "{output}");
    assert!(
        output.contains("not observed another node becomes leader")
            && output.contains("--wait 18s"),
        "{output}"
    );
    assert!(output.contains("not observed a value written through one node"), "{output}");
    assert!(squall.latest().join("nodes/n2/log.txt").exists());
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn final_reads_find_the_node_that_serves_each_key() {
    let Some(squall) = cluster_or_skip() else { return };
    write_cluster_file(&squall, &format!("{STORE_COMMAND} shards"), "");
    let output = run_store(&squall, "--time 3s --faults none --seed 1", 0);
    assert!(output.contains("all keys covered by the final reads"), "{output}");
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn clients_are_not_sent_to_nodes_whose_port_never_opened() {
    let Some(squall) = cluster_or_skip() else { return };
    write_cluster_file(
        &squall,
        &format!("[ $ID = 3 ] || exec sleep 999; {STORE_COMMAND}"),
        "ready = 'true'",
    );
    run_store(&squall, "--time 2s --faults none --seed 1", 0);
    assert_eq!(read_verdict(&squall)["numbers"]["outcomes"]["failed"], 0);
}

/// Waiting for the node would take hours with these timeouts, so the test's time limit is the
/// assertion.
#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_run_does_not_wait_for_a_node_that_has_exited() {
    let Some(squall) = cluster_or_skip() else { return };
    let fields = "returns = '10m'\nready = 'true'";
    let once =
        format!("[ $ID != 1 ] || {{ [ -e once ] && exit 3; touch once; }}; {STORE_COMMAND} shards");
    write_cluster_file(&squall, &once, fields);
    let output = run_modified_plan(&squall, "--time 4s --faults kill --seed 1", 1, |plan| {
        let kill = serde_json::json!({"kill": {"target": {"node": "n1"}}});
        plan["schedule"] =
            serde_json::json!([{"id": 0, "at_ms": 1_500, "for_ms": 500, "fault": kill}]);
    });
    assert!(output.contains("INVALID crash"), "{output}");
    write_cluster_file(&squall, "[ $ID = 3 ] && exit 3; exec sleep 9999", "returns = '10m'");
    let output = run_store(&squall, "--time 2s --faults none", 255);
    assert!(output.contains("node n3") && !output.contains("IPv4 unicast"), "{output}");
    let report = std::fs::read_to_string(squall.latest().join("report.json")).expect("a report");
    assert!(!report.contains("verified as healed") && !report.contains("no node crashed"));
}

#[test]
fn a_plan_adapts_to_a_slow_store_and_warns_of_too_short_faults() {
    let squall = crate::common::Squall::new();
    write_cluster_file(
        &squall,
        STORE_COMMAND,
        "leader = 'true'\ntakes_over = '60s'\nreturns = '20s'",
    );
    for seed in 1..=5 {
        let output = run_subcommand(&squall, "plan", &format!("--seed {seed}"));
        assert!(
            output.stderr.contains("expected duration") && !output.stderr.contains("are shorter"),
            "{}",
            output.stderr
        );
        let plan: serde_json::Value = serde_json::from_str(&output.stdout).unwrap();
        let schedule = plan["schedule"].as_array().unwrap();
        // Episodes also have short faults, on purpose.
        let n_long = schedule.iter().filter(|it| it["for_ms"].as_u64() > Some(60_000)).count();
        assert!(n_long >= 3, "seed {seed}: {n_long} faults can outlast a failover");
    }
    let output = expect_exit_code(&run_subcommand(&squall, "plan", "--seed 1 --time 5s"), 0);
    assert!(
        output.contains("shorter than the store's failover time")
            && output.contains("longer `--time`"),
        "{output}"
    );
}
