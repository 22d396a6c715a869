//! Tests that campaigns tell apart the five bugs of `tests/data/five_bugs_store.py`, which all
//! violate linearizability.

use std::fs;

use serde_json::Value;

use crate::common::{
    Squall, cluster_or_skip, disks_or_skip, exclusive_disks_or_skip, exit_code, is_long,
    require_python,
};

/// Each bug, the faults that expose it, and what its failure is said to need.
/// `race` comes after `fallback`: while its stale reads need no fault, no experiment can show that
/// others do.
const BUGS: [(&str, &str, &str); 5] = [
    ("no-fsync", "all-down", "needs a disk fault"),
    ("buffer", "kill", "needs a crash"),
    ("fallback", "partition", "needs a network fault"),
    ("race", "none", "stale read; needs no fault"),
    ("garbage", "none", "unwritten value; needs no fault"),
];

fn write_store(squall: &Squall, bugs: &[&str]) {
    require_python();
    let write = |name, text: &str| fs::write(squall.dir().join(name), text).expect("a test file");
    write("store.py", include_str!("../data/five_bugs_store.py"));
    let run = format!("exec python3 $FILES/store.py $IP $PEERS {}", bugs.join(" "));
    let http = "[http]\nread = 'GET /$KEY'\nwrite = \"PUT /$KEY\\n\\n$VALUE\"\n";
    write("store.toml", &format!("port = 8080\nrun = '{run}'\n{http}"));
}

/// Runs a campaign on the store with `bugs`, and returns its failures.
fn fuzz(squall: &Squall, bugs: &[&str], options: &str, run_options: &str) -> Vec<Value> {
    write_store(squall, bugs);
    let args = format!("fuzz store.toml {options} -- --nodes 3 --rate 200 {run_options}");
    let args: Vec<&str> = args.split_whitespace().collect();
    let output = squall.run(&args);
    assert_eq!(exit_code(&output), 1, "{bugs:?}: {}", output.text());
    let out = args.iter().skip_while(|arg| **arg != "--out").nth(1).expect("an output directory");
    let summary = fs::read(squall.dir().join(out).join("summary.json")).expect("a summary");
    let summary: Value = serde_json::from_slice(&summary).expect("it is JSON");
    summary["groups"].as_array().expect("a list of failures").clone()
}

fn names<'a>(failures: impl IntoIterator<Item = &'a Value>) -> Vec<&'a str> {
    failures.into_iter().filter_map(|failure| failure["name"].as_str()).collect()
}

#[test]
#[ignore = "nightly: runs five campaigns"]
fn each_bug_is_new_in_its_first_campaign_while_the_earlier_ones_are_open() {
    let Some(squall) = disks_or_skip() else { return };
    let mut open = Vec::new();
    for (night, (bug, faults, symptom)) in
        BUGS.into_iter().take(if is_long() { 5 } else { 2 }).enumerate()
    {
        open.push(bug);
        let options = format!("--seed {night} --runs 4 --jobs 2 --out nights/{night}");
        let failures = fuzz(&squall, &open, &options, &format!("--faults {faults} --time 8s"));
        let new = names(failures.iter().filter(|failure| failure["is_new"] != false));
        assert!(new.iter().any(|name| name.contains(symptom)), "{bug}: {:#?}", names(&failures));
    }
}

#[test]
#[ignore = "nightly: runs five campaigns of 20 runs"]
fn one_bug_makes_at_most_three_failures_in_twenty_runs() {
    let (bugs, runs) = if is_long() { (&BUGS[..], 20) } else { (&BUGS[4..], 4) };
    for (bug, ..) in bugs {
        // Between two campaigns, a test that needs the whole machine can take its turn.
        let Some(squall) = disks_or_skip() else { return };
        let failures = fuzz(&squall, &[bug], &format!("--seed 7 --runs {runs} --out {bug}"), "");
        assert!(failures.len() <= 3, "{bug}: {:#?}", names(&failures));
    }
}

#[test]
#[ignore = "nightly: runs five clusters"]
fn another_bug_of_the_same_rule_is_not_a_reproduction() {
    let Some(squall) = cluster_or_skip() else { return };
    write_store(&squall, &["race"]);
    let frequent = include_str!("../data/five_bugs_store.py").replace("% 100 == 0", "% 3 == 0");
    let script = squall.dir().join("store.py");
    fs::write(&script, &frequent).expect("a script");
    let expect = |args: &str, text: &str| {
        let args: Vec<String> = args.split(' ').map(|arg| arg.replace('_', " ")).collect();
        let output = squall.run(&args.iter().map(String::as_str).collect::<Vec<_>>());
        assert!(exit_code(&output) == 1 && output.stdout.contains(text), "{}", output.text());
    };
    expect("run store.toml --nodes 1 --faults none --time 1s --rate 300", "INVALID");
    fs::rename(squall.latest(), squall.dir().join("stale")).expect("a run directory");
    let garbage = frequent.replace("previous.get(key, values.get(key))", "b'-7'");
    fs::write(&script, garbage).expect("a script");
    expect("replay stale --until-fail --runs 1", "recurred in 0 of 1 run (");
    expect("replay stale --fixed=1/1", "found a different violation");
    expect("shrink stale --runs 1", "the violation did not reproduce");
    expect(
        "shrink stale --runs 1 --symptom unwritten_value;_needs_no_fault",
        "INVALID  reproduced",
    );
}

#[test]
#[ignore = "slow: runs three campaigns"]
fn an_accepted_failure_passes_until_another_appears() {
    let Some(squall) = cluster_or_skip() else { return };
    let (options, run_options) = ("--runs 1 --jobs 2 --corpus corpus", "--faults none --time 2s");
    let night = |bugs: &[&str], seed: u32, more: &str| {
        write_store(&squall, bugs);
        // Only early reads are stale, because a stale final read would be a lost write.
        let frequent =
            include_str!("../data/five_bugs_store.py").replace("% 100 == 0", "in range(9, 60, 3)");
        fs::write(squall.dir().join("store.py"), frequent).expect("a script");
        let args = format!(
            "fuzz store.toml {options} --seed {seed}{more} -- --nodes 1 --rate 300 {run_options}"
        );
        squall.run(&args.split(' ').collect::<Vec<_>>())
    };
    assert_eq!(exit_code(&night(&["race"], 1, "")), 1);
    let name = "store: linearizability [stale read; needs no fault]";
    assert_eq!(exit_code(&squall.run(&["triage", name, "--accept", "T-1"])), 0);
    let known = night(&["race"], 2, " --triage triage.toml");
    assert!(exit_code(&known) == 0 && known.stdout.starts_with("ACCEPTED"), "{}", known.text());
    let new = night(&["race", "garbage"], 3, " --triage triage.toml");
    assert!(exit_code(&new) == 1 && new.stdout.contains("[unwritten value"), "{}", new.text());
}

#[test]
#[ignore = "nightly: runs 100 clusters"]
fn the_fault_that_triggers_a_planted_bug_is_named() {
    // The script runs five clusters at once.
    let Some(squall) = exclusive_disks_or_skip() else { return };
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/cause_runs.py");
    let runs: u64 = if is_long() { 100 } else { 20 };
    let mut measure = std::process::Command::new("python3");
    measure
        .args([script, env!("CARGO_BIN_EXE_squall")])
        .arg(squall.dir())
        .args(["0", &runs.to_string()]);
    let counts: Value = serde_json::from_slice(&measure.output().unwrap().stdout).unwrap();
    let count = |name: &str| counts[name].as_u64().unwrap_or(0);
    // The bounds leave room for chance.
    assert!(
        count("guilty") >= runs * 70 / 100 && count("innocent") <= (runs * 8).div_ceil(100),
        "{counts}"
    );
}
