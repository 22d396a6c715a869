//! Controls of membership changes: the built-in Raft store behind a cluster file.

use std::fs;

use serde_json::{Value, json};
use squall_checker::history::History;
use squall_checker::history::timeline::InjectionRecord;

use crate::common::{Squall, cluster_or_skip, exit_code, require_python};
use crate::modes::run_in_both_modes;
use crate::quirky_store::{expect_exit_code, run_modified_plan, run_subcommand};

const ONE_CHANGE: &str = "--faults membership --time 8s --seed 1 --bind node";

/// Writes the store's files, with one replacement in the cluster file.
fn write_store(from: &str, to: &str) -> Option<Squall> {
    let squall = cluster_or_skip()?.with_default_output();
    require_python();
    let file = include_str!("../../data/members/store.toml");
    assert!(file.contains(from), "{from}");
    fs::write(squall.dir().join("store.toml"), file.replace(from, to)).expect("a file");
    fs::write(squall.dir().join("admin.py"), include_str!("../../data/members/admin.py"))
        .expect("a file");
    fs::copy(env!("CARGO_BIN_EXE_squall"), squall.dir().join("squall")).expect("a file");
    Some(squall)
}

fn run_store(squall: &Squall, options: &str, code: i32) -> String {
    let line = format!("run store.toml --rate 200 {options}");
    expect_exit_code(&run_in_both_modes(squall, &Vec::from_iter(line.split_whitespace())), code)
}

fn read_faults(squall: &Squall) -> Vec<InjectionRecord> {
    let text = fs::read(squall.latest().join("history.jsonl")).expect("a history");
    History::read(&text[..]).expect("a history").timeline().injections.clone()
}

#[test]
#[ignore = "nightly: a default run with membership changes takes 40 s"]
fn a_correct_store_survives_outages_during_its_membership_changes() {
    let Some(squall) = write_store("", "") else { return };
    let text = run_store(&squall, "--seed 1", 0);
    assert!(text.contains("membership change"), "{text}");
    let faults = read_faults(&squall);
    let mut changes = faults.iter().filter(|it| it.kind == "membership");
    let is_hit = |change: &InjectionRecord| {
        let mut outages =
            faults.iter().filter(|it| ["kill", "pause", "partition"].contains(&&*it.kind));
        outages.any(|it| it.applied_ns < change.applied_ns && it.heal_asked_ns > change.asked_ns)
    };
    assert!(changes.any(is_hit), "{faults:?}");
}

#[test]
#[ignore = "slow: runs two real clusters"]
fn a_removed_node_gets_reads_only_if_the_file_claims_that() {
    let options = format!("{ONE_CHANGE} --set bug=cache");
    let Some(claiming) = write_store("", "") else { return };
    run_store(&claiming, &options, 1);
    let Some(modest) = write_store(", \"removed-nodes\"", "") else { return };
    run_store(&modest, &options, 0);
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_follower_leaves_if_the_leader_refuses() {
    let Some(squall) = write_store("", "") else { return };
    run_store(&squall, &format!("{ONE_CHANGE} --set removals=followers"), 0);
    let first = read_faults(&squall).remove(0);
    assert_eq!(first.asked.unwrap().as_json()["membership"]["target"], "leader");
    assert_eq!((first.bit, first.healed), (Some(true), Some(true)));
}

#[test]
#[ignore = "nightly: the faults must be seconds apart"]
fn a_change_that_ends_during_an_outage_does_not_rule_out_later_kills() {
    let Some(squall) = write_store("\"concurrent-kills\", ", "") else { return };
    let step = |id: u64, for_ms: u64, fault: Value, episode: Value| json!({"id": id, "at_ms": 1000, "for_ms": for_ms, "fault": fault, "episode": episode});
    let after = |fault: u64, event: &str| json!({"fault": fault, "event": event});
    let isolate = json!({"partition": {"shape": {"isolate-one": {"target": "leader"}}}});
    let schedule = [
        step(0, 6000, json!({"secede": {}}), json!({"number": 0, "until": after(0, "served")})),
        step(
            1,
            5000,
            isolate,
            json!({"number": 0, "on": {"other-than": 0}, "after": after(0, "healed")}),
        ),
        step(
            2,
            1,
            json!({"kill": {"target": "leader"}}),
            json!({"number": 1, "on": "leader", "after": after(0, "requested")}),
        ),
    ];
    run_modified_plan(&squall, "--seed 1 --time 25s", 0, |plan| {
        plan["schedule"] = json!(schedule);
        plan["requested"] = json!(["secede", "partition", "kill"]);
    });
    assert_eq!(read_faults(&squall)[2].bit, Some(true));
}

#[test]
#[ignore = "nightly: waits for two time limits"]
fn a_join_that_does_nothing_ends_without_an_accusation() {
    let Some(squall) = write_store("python3 -S admin.py join", "true") else { return };
    let text = run_store(&squall, ONE_CHANGE, 255);
    assert!(text.contains("membership") && !text.contains("was not ready"), "{text}");
    assert!(text.contains("`join` had succeeded"), "{text}");
}

#[test]
#[ignore = "slow: runs two real clusters"]
fn a_run_without_a_change_says_so() {
    let Some(squall) = write_store("", "") else { return };
    let text = run_store(&squall, "--faults none --time 2s", 0);
    assert!(text.contains("membership changes") && text.contains("removed-nodes (in"), "{text}");
    let gate = "squall_gate = 1\n[[check]]\nname = 'calm'\nrun = 'store.toml --faults none --time 2s'\nruns = 1\n";
    fs::write(squall.dir().join("gate.toml"), gate).expect("a file");
    let output = squall.run(&["gate", "gate.toml"]);
    let text = Vec::from_iter(output.text().split_whitespace()).join(" ");
    assert!(text.contains("not tested: membership changes"), "{text}");
}

#[test]
#[ignore = "nightly: up to four default runs for each bug"]
fn an_isolated_leader_that_removes_the_others_is_caught() {
    let Some(squall) = write_store("", "") else { return };
    for bug in ["R31", "R32"] {
        // These bugs are harmless if the members leave one at a time.
        let options = format!("--set bug={bug} --set removals=batched --seed");
        let run = |seed| run_subcommand(&squall, "run", &format!("{options} {seed}"));
        let output = (1..4).map(run).find(|it| exit_code(it) == 1).unwrap_or_else(|| run(4));
        expect_exit_code(&output, 1);
    }
}
