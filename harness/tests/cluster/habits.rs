//! Tests stores that join, hard-code localhost, take only integer keys, or give ambiguous responses.

use std::fs;

use crate::common::{CapturedOutput, Squall, cluster_or_skip, require_python};
use crate::quirky_store::{expect_exit_code, run_store, run_subcommand};

const CALM: &str = "--faults none --time 2s";

/// Writes the cluster file, with further `fields` at the top and `rules` in `[http]`.
fn write_store(squall: &Squall, habits: &str, fields: &str, rules: &str) {
    require_python();
    let file = format!(
        "port = 8001\nrun = 'python3 store.py {habits}'\n{fields}\n\
         [http]\nread = 'GET /$KEY'\nwrite = \"POST /$KEY\\n\\n$VALUE\"\n{rules}"
    );
    fs::write(squall.dir().join("store.toml"), file).expect("a file");
    fs::write(squall.dir().join("store.py"), include_str!("../data/habits_store.py"))
        .expect("a file");
}

fn proposed_line<'a>(output: &'a CapturedOutput, field: &str) -> &'a str {
    let mut lines = output.stdout.lines().map(str::trim);
    lines.find(|it| it.starts_with(&format!("{field} = "))).expect(&output.stdout)
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_violation_that_rests_on_a_guess_is_unknown_until_the_file_decides() {
    let Some(squall) = cluster_or_skip().map(Squall::with_default_output) else { return };
    write_store(&squall, "conflict", "usual.nodes = 1", "");
    let first = run_subcommand(&squall, "run", CALM);
    assert!(expect_exit_code(&first, 2).contains("409: leadership lost"), "{}", first.text());
    let history = squall.latest().join("history.jsonl");
    expect_exit_code(&squall.run(&["check", history.to_str().unwrap()]), 2);
    expect_exit_code(&squall.run(&["replay", "latest"]), 2);
    for (field, code) in [("failed", 1), ("unknown", 0)] {
        write_store(&squall, "conflict", "usual.nodes = 1", proposed_line(&first, field));
        run_store(&squall, CALM, code);
    }
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn no_job_claims_or_denies_a_violation_that_rests_on_a_guess() {
    let Some(squall) = cluster_or_skip().map(Squall::with_default_output) else { return };
    write_store(&squall, "conflict", "usual.nodes = 1", "");
    for (job, options, false_claim) in [
        ("run", "--faults none --time 5s --stop-on-violation", "proved the violation"),
        ("fuzz", "--runs 1 --faults none -- --time 2s", "no violation"),
        ("compare", "--runs 1 --faults none --time 2s", "No violation"),
    ] {
        let text = expect_exit_code(&run_subcommand(&squall, job, options), 2);
        assert!(text.contains("failed = [") && text.contains("unknown = ["), "{text}");
        assert!(text.contains("409: leadership lost") && !text.contains(false_claim), "{text}");
    }
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn an_error_that_follows_writes_is_not_proposed_for_missing_keys() {
    let Some(squall) = cluster_or_skip().map(Squall::with_default_output) else { return };
    write_store(&squall, "stumbles", "usual.nodes = 1", "");
    let first = run_subcommand(&squall, "run", CALM);
    let rules = first.stderr.lines().map(str::trim).filter(|it| it.starts_with("absent = "));
    assert_eq!(Vec::from_iter(rules), ["absent = ['no such entry']"], "{}", first.text());
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_store_that_stops_keeping_writes_during_the_exchange_is_left_to_the_checker() {
    let Some(squall) = cluster_or_skip().map(Squall::with_default_output) else { return };
    write_store(&squall, "stumbles wedges", "usual.nodes = 1", "");
    let output = run_store(&squall, CALM, 1);
    assert!(output.contains("lost"), "{output}");
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn nodes_join_the_first_one_once_it_serves_and_after_restarts() {
    let Some(squall) = cluster_or_skip() else { return };
    write_store(&squall, "join", "first_run = 'python3 store.py bootstrap'", "");
    run_store(&squall, CALM, 0);
    let log = fs::read_to_string(squall.latest().join("nodes/n2/log.txt")).unwrap();
    assert!(!log.contains("cannot join"), "{log}");
    run_store(&squall, "--faults kill --time 10s --seed 1", 0);
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn partitions_cut_the_proposed_localhost_ports() {
    let Some(squall) = cluster_or_skip().map(Squall::with_default_output) else { return };
    write_store(&squall, "localhost", "", "");
    let first = run_subcommand(&squall, "run", CALM);
    let line = proposed_line(&first, "localhost_ports");
    assert_eq!(line, "localhost_ports = [8001, 8002, 8003]");
    for mode in ["", " --no-sandbox"] {
        for (habits, code) in [("localhost", 0), ("localhost invents", 1)] {
            write_store(&squall, habits, line, "");
            run_store(&squall, &format!("--faults partition --time 6s --seed 1{mode}"), code);
        }
    }
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_store_with_integer_keys_gets_a_verdict_at_the_second_run() {
    let Some(squall) = cluster_or_skip().map(Squall::with_default_output) else { return };
    write_store(&squall, "numbers", "", "");
    let first = run_subcommand(&squall, "run", CALM);
    write_store(&squall, "numbers", "", proposed_line(&first, "integer_keys"));
    run_store(&squall, CALM, 0);
}

#[test]
#[ignore = "nightly: runs the self-test"]
fn the_self_test_sees_integer_keys_at_a_leader_with_a_port_of_its_own() {
    let Some(squall) = cluster_or_skip() else { return };
    let fields = "localhost_ports = [8001, 8002, 8003]\nleader = 'test $ID = 2'";
    write_store(&squall, "localhost numbers", fields, "integer_keys = true");
    let output = run_subcommand(&squall, "doctor", "--wait=3s");
    let step = output.stdout.lines().find(|it| it.contains("sends a request first to the node"));
    assert!(step.is_some_and(|it| it.starts_with("ok")), "{}", output.text());
}
