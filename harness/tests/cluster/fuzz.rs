//! End-to-end tests of fuzzing campaigns, merging their shards, and replaying a run.

use crate::common::{Squall, exit_code, sandbox_or_skip};
use serde_json::Value;

/// Options for short, fault-free runs: only the handling of the results is under test.
const CALM: [&str; 5] = ["--", "--time", "3s", "--faults", "none"];

fn fuzz(squall: &Squall, words: &[&str]) -> crate::common::Said {
    squall.run(&[&["fuzz", "quorum", "--seed", "7"], words, &CALM].concat())
}

fn summary(squall: &Squall, folder: &str) -> Value {
    let text = std::fs::read_to_string(squall.folder().join(folder).join("summary.json"));
    serde_json::from_str(&text.expect("a night leaves a summary")).expect("it is JSON")
}

#[test]
fn parts_of_a_night_are_worth_what_the_whole_is_worth() {
    let Some(squall) = sandbox_or_skip() else { return };
    for (shard, out) in [("0/2", "a"), ("1/2", "b")] {
        let part = fuzz(&squall, &["--runs", "3", "--shard", shard, "--out", out]);
        assert_eq!(exit_code(&part), 0, "{}", part.text());
    }
    let merged = squall.run(&["merge", "b", "a", "--expect", "2", "--out", "night"]);
    assert_eq!(exit_code(&merged), 0, "{}", merged.text());
    let night = summary(&squall, "night");
    assert_eq!((&night["verdict"], &night["systems"][0]["valid"]), (&"valid".into(), &3.into()));
    assert!(night["canary_found_in"].is_u64(), "{night}");
    let half = squall.run(&["merge", "a", "--out", "half"]);
    assert_eq!(exit_code(&half), 2, "a part is missing: {}", half.text());
    assert!(half.stdout.contains("these shards are missing or incomplete: 1"), "{}", half.text());
    assert_eq!(exit_code(&squall.run(&["merge", "night"])), 254, "it is not a part");
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_night_ends_with_a_small_plan_of_what_it_found() {
    let Some(squall) = sandbox_or_skip() else { return };
    let words = "fuzz quorum --seed 7 --runs 30 --jobs 2 --out night -- \
                 --r 1 --w 1 --no-write-back --time 1s --faults kill --rate 300";
    let night = squall.run(&words.split(' ').collect::<Vec<_>>());
    assert_eq!(exit_code(&night), 1, "{}", night.text());
    let groups = summary(&squall, "night")["groups"].clone();
    let small = groups.as_array().and_then(|all| all.iter().find_map(|it| it.get("small")));
    let small = small.unwrap_or_else(|| panic!("nothing got smaller: {}", night.text()));
    let command = small["command"].as_str().expect("a command");
    let plan = command.strip_prefix("squall run --plan ").expect("a plan");
    for file in ["summary.txt", "summary.md", "junit.xml", "fuzz.html"] {
        let text = std::fs::read_to_string(squall.folder().join("night").join(file));
        assert!(text.expect("a file of the night").contains(command), "{file}: {}", night.text());
    }
    let text = std::fs::read_to_string(squall.folder().join(plan)).expect("its file");
    let plan = squall::plan::Plan::from_toml(&text).expect("it can be run");
    assert!(plan.schedule.len() < 3 && text.lines().count() < 150, "a person can read it: {text}");
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_violation_comes_again_from_its_history_alone() {
    let Some(squall) = sandbox_or_skip() else { return };
    let wrong = ["run", "quorum", "--r", "1", "--w", "1", "--no-write-back", "--seed", "7"];
    let run = squall.run(&[&wrong[..], &["--time", "6s"]].concat());
    assert_eq!(exit_code(&run), 1, "{}", run.text());
    let history = squall.folder().join("results/latest/history.jsonl");
    std::fs::copy(history, squall.folder().join("alone.jsonl")).expect("a copy");
    let again = squall.run(&["replay", "alone.jsonl", "--runs", "5", "--until-fail"]);
    assert_eq!(exit_code(&again), 1, "{}", again.text());
    assert!(again.stdout.contains("reproduced the violation in run "), "{}", again.text());
    let plan = squall.run(&["replay", "alone.jsonl", "--print-plan"]);
    let plan: Value = serde_json::from_str(&plan.stdout).expect("a plan");
    assert_eq!(plan["system"]["quorum"]["r"], 1);
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn another_build_is_tested_and_named() {
    let Some(squall) = sandbox_or_skip() else { return };
    let other = squall.copy_program("other-build");
    let calm = ["run", "raft", "--time", "1s", "--faults", "none", "--program", "other-build"];
    let run = squall.run(&calm);
    let folder = squall.latest();
    let read = |name: &str| std::fs::read_to_string(folder.join(name)).expect("a file of the run");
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
fn what_cannot_be_done_is_said_before_the_first_run() {
    let squall = Squall::new();
    for (words, said) in [
        (vec!["fuzz", "mysql"], "unknown system `mysql`"),
        (vec!["fuzz", "--seed", "1", "--shard", "4/4"], "INDEX/COUNT with INDEX starting at 0"),
        (vec!["fuzz", "raft", "--", "--nodes", "500"], "--nodes 500"),
        (vec!["merge", "nowhere"], "the directory nowhere does not exist"),
        (vec!["replay", "nowhere.jsonl"], "nowhere.jsonl"),
    ] {
        let refused = squall.run(&words);
        assert_eq!(exit_code(&refused), 254, "{}", refused.text());
        assert!(refused.stderr.contains(said), "`{said}`: {}", refused.text());
    }
}
