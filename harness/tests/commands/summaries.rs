//! Tests the summaries that `check` prints for recorded runs, and the commands that they offer.

use std::fs;

use serde_json::Value;

use crate::common::{CapturedOutput, Squall, exit_code, wait_for_output};

const RECORDED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data");

/// Checks a copy of a recorded run at 80 columns.
fn check(name: &str, options: &[&str]) -> (Squall, CapturedOutput) {
    let squall = Squall::new().with_default_output();
    fs::copy(format!("{RECORDED}/{name}.jsonl.gz"), squall.dir().join("h.gz")).expect("a copy");
    let args = [&["check", "h.gz"], options].concat();
    let output = wait_for_output(squall.spawn_with_env(&args, &[("COLUMNS", "80")]));
    (squall, output)
}

fn one_line(output: &CapturedOutput) -> String {
    Vec::from_iter(output.stdout.split_whitespace()).join(" ")
}

#[test]
fn a_weak_quorum_is_explained_by_its_setting_and_not_by_a_fault() {
    let (_, output) = check("summaries/r1-w1", &[]);
    let text = one_line(&output);
    let mut rest = text.as_str();
    for part in [
        "quorum N=3 R=1 W=1",
        "7 636 operations: ",
        "(nftables)",
        "INVALID ",
        "75 of 4 067 reads were stale",
        "read -> ",
        "R + W ≤ N",
        "began before any fault",
        "next: `squall replay h.gz",
    ] {
        rest = rest.split_once(part).unwrap_or_else(|| panic!("no `{part}` in {text}")).1;
    }
    assert!(!text.contains("likely"), "{text}");
}

#[test]
fn a_fault_is_not_blamed_for_damage_that_may_precede_it() {
    for name in ["summaries/before-fault", "summaries/raft-local-reads"] {
        let (_, output) = check(name, &[]);
        assert_eq!(exit_code(&output), 1, "{}", output.text());
        assert!(!output.stdout.contains("likely"), "{}", output.text());
    }
}

#[test]
fn every_weaker_check_that_is_offered_passes() {
    let mut n_offered = 0;
    for name in [
        "summaries/r1-w1",
        "summaries/raft-local-reads",
        "causes/partition-stale-reads",
        "causes/pause-stale-reads",
    ] {
        let (squall, output) = check(name, &["--verbose"]);
        let quoted = output.stdout.split('`').filter_map(|it| it.split_once("--promises "));
        for (_, promises) in quoted {
            let typed = squall.run(&["check", "h.gz", "--promises", promises.trim_matches('\'')]);
            assert_eq!(exit_code(&typed), 0, "{name}: {promises}\n{}", typed.text());
            n_offered += 1;
        }
    }
    assert!(n_offered > 0);
}

/// The recording has one key of a run. Its leader outlasted a pause, and was then told to step down.
#[test]
fn a_requested_transfer_is_not_a_failover() {
    let (_, output) = check("summaries/raft-transfer", &["--verbose"]);
    assert!(one_line(&output).contains("a failover followed 1 of 2"), "{}", output.text());
}

#[test]
fn json_replaces_the_text_and_keeps_the_exit_code() {
    let (squall, output) = check("summaries/before-fault", &["--json"]);
    let document: Value = serde_json::from_str(&output.stdout).unwrap();
    assert_eq!((exit_code(&output), &document["verdict"]), (1, &"invalid".into()));

    for command in ["run", "check", "replay", "fuzz", "merge", "compare", "gate"] {
        let output = squall.run(&[command, "missing.toml", "--json"]);
        let document = serde_json::from_str::<Value>(&output.stdout);
        assert!(document.is_ok_and(|it| it.is_object()), "{command}: {}", output.text());
        assert_eq!(exit_code(&output), exit_code(&squall.run(&[command, "missing.toml"])));
    }
}

#[test]
fn natural_guesses_get_a_pointer() {
    let squall = Squall::new().with_default_output();
    for (guess, pointer) in [
        ("run -r 1", "--r"),
        ("run quorum R=1 W=1", "--r 1"),
        ("fuzz --r 1", "-- --r 1"),
        ("reproduce latest", "replay"),
    ] {
        let output = squall.run(&Vec::from_iter(guess.split(' ')));
        assert!(exit_code(&output) == 254 && output.stderr.contains(pointer), "{}", output.text());
    }
}

#[test]
fn an_invalid_mixed_run_names_its_workloads() {
    let (_, output) = check("summaries/raft-local-reads", &[]);
    assert!(one_line(&output).contains("workloads: register, counter"), "{}", output.text());
}

#[test]
fn an_ambiguous_model_is_asked_for_and_not_called_inferred() {
    let squall = Squall::new().with_default_output();
    let events = [(0, "acquire"), (1, "acquire"), (0, "release")].map(|(process, f)| {
        ["invoke", "ok"].map(|it| format!("{{:process {process} :type :{it} :f :{f}}}\n")).concat()
    });
    fs::write(squall.dir().join("h.edn"), events.concat()).unwrap();
    let output = squall.run(&["check", "h.edn"]);
    assert!(!output.text().contains("checked as"), "{}", output.text());
    let next = "promises the model `mutex`: `squall check h.edn --model mutex`";
    assert!(one_line(&output).contains(next), "{}", output.text());
}
