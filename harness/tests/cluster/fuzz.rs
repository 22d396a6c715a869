//! End-to-end tests of fuzzing campaigns, merging their shards, and replaying a run.

use crate::common::{Squall, cluster_or_skip, exit_code};
use serde_json::Value;

/// Options for short, fault-free runs: only the handling of the results is under test.
const FAULT_FREE_ARGS: [&str; 5] = ["--", "--time", "1s", "--faults", "none"];

fn run_fuzz(squall: &Squall, args: &[&str]) -> crate::common::CapturedOutput {
    squall.run(&[&["fuzz", "quorum", "--seed", "7"], args, &FAULT_FREE_ARGS].concat())
}

fn read_summary(squall: &Squall, dir: &str) -> Value {
    let text = std::fs::read_to_string(squall.dir().join(dir).join("summary.json"));
    serde_json::from_str(&text.expect("a night leaves a summary")).expect("it is JSON")
}

#[test]
#[ignore = "slow: runs several campaigns"]
fn merged_shards_are_equivalent_to_a_whole_campaign() {
    let Some(squall) = cluster_or_skip() else { return };
    for (shard, out) in [("0/2", "a"), ("1/2", "b")] {
        let part = run_fuzz(&squall, &["--runs", "3", "--shard", shard, "--out", out]);
        assert_eq!(exit_code(&part), 0, "{}", part.text());
    }
    let merged = squall.run(&["merge", "b", "a", "--expect", "2", "--out", "night"]);
    assert_eq!(exit_code(&merged), 0, "{}", merged.text());
    let campaign = read_summary(&squall, "night");
    assert_eq!(
        (&campaign["verdict"], &campaign["systems"][0]["valid"]),
        (&"valid".into(), &3.into())
    );
    assert!(campaign["canary_found_in"].is_u64(), "{campaign}");
    let half = squall.run(&["merge", "a", "--out", "half"]);
    assert_eq!(exit_code(&half), 2, "a part is missing: {}", half.text());
    assert!(half.stdout.contains("missing or incomplete: shard 1"), "{}", half.text());
    assert_eq!(exit_code(&squall.run(&["merge", "night"])), 254, "it is not a part");
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_campaign_ends_with_a_shrunk_plan_for_its_failure() {
    let Some(squall) = cluster_or_skip() else { return };
    let args = "fuzz quorum --seed 7 --runs 30 --jobs 2 --out night -- \
                 --versions coordinator-local --time 1s --faults kill --rate 300";
    let campaign = squall.run(&args.split(' ').collect::<Vec<_>>());
    assert_eq!(exit_code(&campaign), 1, "{}", campaign.text());
    let groups = read_summary(&squall, "night")["groups"].clone();
    let small = groups.as_array().and_then(|all| all.iter().find_map(|it| it.get("small")));
    let small = small.unwrap_or_else(|| panic!("nothing got smaller: {}", campaign.text()));
    let command = small["command"].as_str().expect("a command");
    let plan = command.strip_prefix("squall run --plan ").expect("a plan");
    for file in ["summary.txt", "summary.md", "junit.xml", "fuzz.html"] {
        let text = std::fs::read_to_string(squall.dir().join("night").join(file));
        assert!(
            text.expect("a file of the night").contains(command),
            "{file}: {}",
            campaign.text()
        );
    }
    let text = std::fs::read_to_string(squall.dir().join(plan)).expect("its file");
    let plan = squall::testing::RunPlan::from_toml(&text).expect("it can be run");
    assert!(plan.schedule.len() < 3 && text.lines().count() < 150, "a person can read it: {text}");
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_violation_is_reproduced_from_its_history_alone() {
    let Some(squall) = cluster_or_skip() else { return };
    let wrong = ["run", "quorum", "--r", "1", "--versions", "coordinator-local", "--seed", "7"];
    let run = squall.run(&[&wrong[..], &["--time", "6s"]].concat());
    assert_eq!(exit_code(&run), 1, "{}", run.text());
    let history = squall.dir().join("results/latest/history.jsonl");
    std::fs::copy(history, squall.dir().join("alone.jsonl")).expect("a copy");
    let again = squall.run(&["replay", "alone.jsonl", "--runs", "1", "--until-fail"]);
    assert_eq!(exit_code(&again), 1, "{}", again.text());
    assert!(again.stdout.contains("reproduced the violation in run "), "{}", again.text());
    let plan = squall.run(&["replay", "alone.jsonl", "--print-plan"]);
    let plan: Value = serde_json::from_str(&plan.stdout).expect("a plan");
    assert_eq!(plan["system"]["quorum"]["r"], 1);
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn another_build_is_tested_and_named() {
    let Some(squall) = cluster_or_skip() else { return };
    let other = squall.copy_program("other-build");
    let args = ["run", "raft", "--time", "1s", "--faults", "none", "--program", "other-build"];
    let run = squall.run(&args);
    let run_dir = squall.latest();
    let read = |name: &str| std::fs::read_to_string(run_dir.join(name)).expect("a file of the run");
    let program: Value = serde_json::from_str(&read("program.json")).expect("it is JSON");
    assert_eq!(program["path"], other.display().to_string(), "{}", run.text());
    let header = read("history.jsonl").lines().next().map(str::to_owned).expect("a header");
    let header: Value = serde_json::from_str(&header).expect("it is JSON");
    // Fields are compared singly because `program.json` also records its format and build.
    for field in ["named", "path", "sha256", "version"] {
        assert_eq!(header["program"][field], program[field], "{field}");
        assert!(!program[field].is_null(), "{field}");
    }
    assert!(read("nodes/n1/command.txt").starts_with(program["path"].as_str().expect("a path")));
    assert!(run.stdout.contains("program under test: "), "{}", run.text());
}

#[test]
fn usage_errors_are_reported_before_the_first_run() {
    let squall = Squall::new();
    for (args, expected) in [
        (vec!["fuzz", "mysql"], "unknown system `mysql`"),
        (vec!["fuzz", "--seed", "1", "--shard", "4/4"], "INDEX/COUNT with INDEX starting at 0"),
        (vec!["fuzz", "raft", "--", "--nodes", "500"], "--nodes 500"),
        (vec!["merge", "nowhere"], "the directory nowhere does not exist"),
        (vec!["replay", "nowhere.jsonl"], "nowhere.jsonl"),
    ] {
        let refused = squall.run(&args);
        assert_eq!(exit_code(&refused), 254, "{}", refused.text());
        assert!(refused.stderr.contains(expected), "`{expected}`: {}", refused.text());
    }
}
