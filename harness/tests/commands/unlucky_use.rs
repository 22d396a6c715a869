//! Tests commands with a full or closed standard output, odd names, and jobs beside each other.

use std::fs;
use std::path::Path;

use crate::common::{CapturedOutput, Squall, exit_code, wait_for_output};

fn shell(squall: &Squall, line: &str) -> CapturedOutput {
    let env = [("SQUALL", env!("CARGO_BIN_EXE_squall"))];
    let line = format!("squall() {{ \"$SQUALL\" \"$@\"; }}; {line}");
    wait_for_output(squall.spawn_program(Path::new("bash"), &["-c", &line], &env))
}

#[test]
fn a_failed_write_of_the_results_is_an_error_but_a_closed_pipe_is_not() {
    let squall = Squall::new();
    let history = "client,op,key,value,start,end\n1,write,x,1,10,20\n2,read,x,1,30,40\n";
    fs::write(squall.dir().join("h.csv"), history).unwrap();
    for line in
        ["plan --seed 1", "check h.csv", "check h.csv --json", "list faults", "--help", "--version"]
    {
        let full = shell(&squall, &format!("squall {line} >/dev/full"));
        assert_eq!(exit_code(&full), 255, "{line}: {}", full.text());
        assert!(full.stderr.contains("cannot write to standard output"), "{}", full.text());
        let closed = shell(&squall, &format!("exec > >(true); wait $!; squall {line}"));
        assert!(exit_code(&closed) == 0 && !closed.stderr.contains("error"), "{}", closed.text());
    }
}

#[test]
fn a_triage_file_is_never_torn_and_loses_no_entry() {
    let squall = Squall::new();
    let before = format!("#{}\n", " ".repeat(1_000));
    let path = squall.dir().join("triage.toml");
    fs::write(&path, &before).unwrap();
    let accept = "squall triage \"db$n: linearizability [stale read]\" --accept known";
    let failed = shell(&squall, &format!("ulimit -f 1; trap '' XFSZ; {accept}"));
    assert_eq!(exit_code(&failed), 255, "{}", failed.text());
    assert_eq!(fs::read_to_string(&path).unwrap(), before);
    assert_eq!(fs::read_dir(squall.dir()).unwrap().count(), 1);

    shell(&squall, &format!("for n in $(seq 12); do {accept} & done; wait"));
    assert_eq!(fs::read_to_string(&path).unwrap().matches("[[accept]]").count(), 12);
}

#[test]
fn a_directory_that_is_also_the_corpus_is_locked() {
    let squall = Squall::new();
    let fuzz = "fuzz raft --sim --jobs 1 --seed 1 --out both --corpus both --budget";
    let mut first = squall.spawn(&Vec::from_iter(fuzz.split(' ').chain(["5m"])));
    squall.wait_for("the campaign", || squall.dir().join("both/summary.json").exists());
    let second = shell(&squall, &format!("squall {fuzz} 1s"));
    first.kill().and_then(|()| first.wait()).unwrap();
    assert!(second.stderr.contains("another job is writing to both"), "{}", second.text());
    let resumed = shell(&squall, &format!("squall {fuzz} 1s"));
    assert!(exit_code(&resumed) < 254, "{}", resumed.text());
}

#[test]
#[ignore = "slow: takes several seconds"]
fn an_ignored_sigchld_and_a_huge_number_of_shards_do_no_harm() {
    let squall = Squall::new();
    let fuzz = "\"$SQUALL\" fuzz raft --sim --runs 1 --seed 1 --shard 0/1 --out part ";
    let shard = shell(&squall, &format!("trap '' CHLD; exec {fuzz}"));
    assert_eq!(exit_code(&shard), 0, "{}", shard.text());
    assert_eq!(exit_code(&shell(&squall, "squall merge part --expect 4000000000")), 254);
    let edit = "sed -i 's/\"of\": 1/\"of\": 4000000000/' part/night.json";
    let merged = shell(&squall, &format!("{edit}; squall merge part"));
    assert!(merged.stderr.contains("shards are too many"), "{}", merged.text());
}

#[test]
#[ignore = "nightly: the campaign shrinks its failure for a minute"]
fn a_campaign_in_its_own_corpus_calls_a_new_failure_new() {
    let squall = Squall::new();
    let line = "fuzz quorum --sim --runs 2 --seed 1 --out both --corpus both -- --r 1 --w 1 --time 2s --nodes 3";
    let output = squall.run(&Vec::from_iter(line.split(' ')));
    assert_eq!(exit_code(&output), 1, "{}", output.text());
    assert!(
        output.stdout.contains("1 new failure") && !output.text().contains("known failure"),
        "{}",
        output.text()
    );
}
