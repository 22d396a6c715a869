//! Tests simulated runs from the command line.

use crate::common::{Squall, exit_code};

#[test]
fn a_simulated_failure_is_saved_as_a_run_and_reproduces_with_its_seed() {
    let squall = Squall::new();
    let wrong = ["sim", "quorum", "--r", "1", "--w", "1", "--no-write-back", "--rate", "200"];
    let wrong = [&wrong[..], &["--time", "5s"]].concat();
    let many = squall.run(&[&wrong[..], &["--runs", "6", "--jobs", "2", "--seed", "7"]].concat());
    assert_eq!(exit_code(&many), 1, "{}", many.text());
    let line =
        many.stdout.lines().find(|line| line.contains("reproduce: `squall ")).expect("a hit");
    let again = line.split('`').nth(1).expect("a command").trim_start_matches("squall ");
    let again = squall.run(&again.split(' ').collect::<Vec<_>>());
    assert_eq!(exit_code(&again), 1, "{}", again.text());
    assert!(again.stdout.contains("1 distinct failure in 1 simulated run"), "{}", again.text());
    let checked = squall.run(&["check", "latest"]);
    assert_eq!(exit_code(&checked), 1, "{}", checked.text());
    let plan = squall.run(&["replay", "latest", "--print-plan"]);
    assert_eq!(exit_code(&plan), 0, "{}", plan.text());
    std::fs::write(squall.dir().join("plan.json"), &plan.stdout).expect("a plan");
    let explored = squall.run(&["sim", "plan.json", "--runs", "3"]);
    assert_eq!(exit_code(&explored), 1, "{}", explored.text());
}

#[test]
fn shrinking_a_valid_run_is_refused_and_a_failed_run_is_suggested() {
    let squall = Squall::new();
    let wrong = ["sim", "quorum", "--r", "1", "--w", "1", "--no-write-back", "--time", "5s"];
    let found = squall.run(&[&wrong[..], &["--runs", "6", "--seed", "7"]].concat());
    assert_eq!(exit_code(&found), 1, "{}", found.text());
    let results = squall.dir().join("results");
    let failed = std::fs::read_link(results.join("latest")).expect("a run that failed");
    let valid = results.join("29991231T000000Z-quorum-seed1");
    std::fs::create_dir(&valid).expect("a folder");
    for file in ["plan.json", "history.jsonl"] {
        std::fs::copy(results.join(&failed).join(file), valid.join(file)).expect("a copy");
    }
    std::fs::write(valid.join("verdict.json"), r#"{"verdict": "valid", "findings": []}"#)
        .expect("a verdict");
    let refused = squall.run(&["shrink", "results/29991231T000000Z-quorum-seed1"]);
    assert_eq!(exit_code(&refused), 254, "{}", refused.text());
    let such = format!("such as `results/{}`", failed.display());
    assert!(refused.stderr.contains(&such), "{}", refused.text());
}

#[test]
fn what_cannot_be_simulated_is_refused_with_the_reason() {
    let squall = Squall::new();
    for (args, expected) in [
        (vec!["sim", "etcd"], "supports only Squall's built-in stores"),
        (
            vec!["sim", "raft", "--faults", "kill,delay"],
            "--faults delay: simulated network links can be cut",
        ),
        (vec!["sim", "raft", "--topology", "3x1", "--latency", "racks=5ms"], "latencies"),
        (vec!["fuzz", "etcd", "--sim"], "etcd"),
    ] {
        let refused = squall.run(&args);
        assert_eq!(exit_code(&refused), 254, "{}", refused.text());
        assert!(refused.stderr.contains(expected), "`{expected}`: {}", refused.text());
    }
}

#[test]
#[ignore = "slow: simulates every control"]
fn the_zoo_finds_a_planted_bug_in_the_simulator_and_reports_no_control() {
    let squall = Squall::new();
    let args = "zoo --bugs R09 --simulated 1 --runs 0 --seed 1 --json";
    let zoo = squall.run(&args.split(' ').collect::<Vec<_>>());
    let score: serde_json::Value = serde_json::from_str(&zoo.stdout).expect("the score is JSON");
    let cards = score["cards"].as_array().expect("a card for each bug and control");
    let cards: Vec<_> = cards.iter().filter(|card| card["simulated"].is_object()).collect();
    assert!(cards.len() > 1 && cards[0]["id"] == "R09", "{}", zoo.text());
    for card in cards {
        let expected = u64::from(card["control"] == false);
        assert_eq!(card["simulated"]["hits"], expected, "{card}");
    }
}

#[test]
fn a_violation_of_a_trace_rule_outlives_the_traces() {
    let squall = Squall::new();
    let line = "sim raft --bug R02 --faults kill --time 5s --workload register --runs 1 --seed 1";
    let found = squall.run(&Vec::from_iter(line.split(' ')));
    assert_eq!(exit_code(&found), 1, "{}", found.text());
    let run = squall.latest();
    let stored = std::fs::read(run.join("verdict.json")).unwrap();
    std::fs::remove_dir_all(run.join("nodes")).unwrap();
    let history = std::fs::read_to_string(run.join("history.jsonl")).unwrap();
    std::fs::write(squall.dir().join("alone.jsonl"), &history).unwrap();
    for input in ["alone.jsonl", "latest"] {
        let checked = squall.run(&["check", input]);
        assert_eq!(exit_code(&checked), 1, "{}", checked.text());
    }
    // Earlier releases did not record the violation.
    let earlier = history.replace("trace-violation", "unknown-event");
    std::fs::write(run.join("history.jsonl"), earlier).unwrap();
    assert_eq!(exit_code(&squall.run(&["check", "latest"])), 2);
    assert_eq!(std::fs::read(run.join("verdict.json")).unwrap(), stored);
}
