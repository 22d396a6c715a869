//! Tests the summaries and the JSON documents of runs and jobs on real processes.

use std::fs;

use serde_json::Value;

use crate::common::{
    CapturedOutput, Squall, cluster_or_skip, exit_code, interrupt, wait_for_output,
};

const BROKEN: &str = "quorum --versions coordinator-local --faults none --time 2s";

fn write_gate(squall: &Squall, run: &str) {
    let check = |name, run| format!("[[check]]\nname = '{name}'\nrun = '{run}'\nruns = 1\n");
    let checks = check("first", "quorum --faults none --time 2s") + &check("second", run);
    fs::write(squall.dir().join("gate.toml"), format!("squall_gate = 1\n{checks}"))
        .expect("a file");
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn assert_prints_file(squall: &Squall, output: &CapturedOutput, file: &str) {
    let printed: Value = serde_json::from_str(&output.stdout).expect(file);
    let saved = fs::read_to_string(squall.dir().join(file)).expect(file);
    assert_eq!(printed, serde_json::from_str::<Value>(&saved).expect("a file"), "{file}");
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn json_is_the_result_file_of_each_command() {
    let Some(squall) = cluster_or_skip().map(Squall::with_default_output) else { return };
    write_gate(&squall, BROKEN);
    for (line, file, code) in [
        (&*format!("run --json {BROKEN} --out r"), "r/latest/verdict.json", 1),
        ("check --json r/latest", "r/latest/verdict.json", 1),
        ("replay --json r/latest", "results/latest/verdict.json", 1),
        ("replay --json r/latest --runs 2", "r/latest/rate.json", 1),
        ("fuzz --json raft --sim --runs 2 --seed 1 --out f", "f/summary.json", 0),
        ("merge --json f --out m", "m/summary.json", 0),
        (
            "compare --json quorum raft --faults none --time 2s --runs 1 --out c",
            "c/compare.json",
            0,
        ),
        ("gate --json gate.toml --out g", "g/gate.json", 1),
    ] {
        let output = squall.run(&words(line));
        assert_eq!(exit_code(&output), code, "{line}: {}", output.text());
        assert_prints_file(&squall, &output, file);
    }
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn an_interrupted_command_prints_its_result_file() {
    let Some(squall) = cluster_or_skip().map(Squall::with_default_output) else { return };
    write_gate(&squall, "quorum --time 1m");
    for (line, file) in [
        ("run --json quorum --time 1m --out r", "r/latest/verdict.json"),
        ("fuzz --json quorum --out f", "f/summary.json"),
        ("compare --json quorum raft --time 1m --out c", "c/compare.json"),
        ("gate --json gate.toml --out g", "g/gate.json"),
    ] {
        let child = squall.spawn(&words(line));
        squall.wait_for("a node", || squall.processes().iter().any(|it| it.contains("--peer")));
        interrupt(&child);
        let output = wait_for_output(child);
        assert_eq!(exit_code(&output), 130, "{line}: {}", output.text());
        assert_prints_file(&squall, &output, file);
    }
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_failed_check_has_the_damage_of_its_run_and_a_replay_that_works() {
    let Some(squall) = cluster_or_skip().map(Squall::with_default_output) else { return };
    write_gate(&squall, BROKEN);
    let gate = squall.run(&words("gate gate.toml --out g"));
    assert_eq!(gate.stdout.matches("faults tested").count(), 1, "{}", gate.text());
    let replay = gate.stdout.split('`').find(|it| it.starts_with("squall replay ")).unwrap();
    let run_dir = words(replay)[2];

    let check = squall.run(&["check", run_dir]);
    let damage = check.stdout.lines().find_map(|it| it.strip_prefix("INVALID  ")).unwrap();
    assert!(gate.stdout.contains(damage), "{damage}\n{}", gate.text());
    let replayed = squall.run(&["replay", run_dir]);
    assert!(replayed.stdout.contains(" recur"), "{}", replayed.text());
    let page = fs::read_to_string(squall.dir().join("g/gate.html")).unwrap();
    assert!(page.find("</span> second").unwrap() < page.find("</span> first").unwrap());
}
