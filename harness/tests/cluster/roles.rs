//! Runs stores whose nodes have roles, and several programs on a node.

use std::fs;

use serde_json::{Value, json};

use crate::common::{
    CapturedOutput, Squall, check_installed, cluster_or_skip, exit_code, require_python,
};

const CLUSTER_FILE: &str = include_str!("../data/roles/db.toml");

fn setup_or_skip(cluster_file: &str) -> Option<Squall> {
    require_python();
    let squall = cluster_or_skip()?;
    fs::create_dir(squall.dir().join("db")).expect("a directory");
    fs::write(squall.dir().join("db/store.py"), include_str!("../data/roles/store.py"))
        .expect("a store");
    fs::write(squall.dir().join("db/db.toml"), cluster_file).expect("a cluster file");
    Some(squall)
}

fn run(squall: &Squall, line: &str, expected_code: i32) -> CapturedOutput {
    let output = squall.run(&line.split(' ').collect::<Vec<_>>());
    assert_eq!(exit_code(&output), expected_code, "{line}: {}", output.text());
    output
}

fn read(squall: &Squall, path: &str) -> String {
    fs::read_to_string(squall.latest().join(path)).expect("the run has this file")
}

fn history(squall: &Squall) -> Vec<Value> {
    read(squall, "history.jsonl").lines().map(|line| line.parse().expect("JSON")).collect()
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_fault_hits_one_program_and_clients_use_only_their_role() {
    let Some(squall) = setup_or_skip(CLUSTER_FILE) else { return };
    run(&squall, "run db/db.toml --seed 1 --time 8s --faults kill@agent,pause@server", 0);
    let n_starts =
        |name| read(&squall, &format!("nodes/n1/programs/{name}.log")).matches(" started").count();
    assert_eq!((n_starts("server"), n_starts("agent")), (1, 2));
    let lines = history(&squall);
    let killed = lines.iter().find_map(|line| line.pointer("/value/probe/killed/n_processes"));
    assert_eq!(killed, Some(&json!(1)), "the agent's daemon is a program of its own");
    let uses = |node: &str| lines.iter().any(|it| it["process"].is_number() && it["node"] == node);
    assert_eq!(["n1", "n2", "n3"].map(uses), [false, true, true]);
    assert_eq!(
        read(&squall, "nodes/n3/data/conf/server"),
        "n1:7000 gateway 2/2 3 '$ID' $(id) $OTHER"
    );
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_crash_names_its_program() {
    let crashes = "until grep -q ^/k log; do sleep 0.1; done; echo out of cheese; exit 7";
    let file = CLUSTER_FILE.replace("exec tail -f /dev/null", crashes);
    let Some(squall) = setup_or_skip(&file) else { return };
    let output = run(&squall, "run db/db.toml --seed 1 --time 2s --faults none", 1).stdout;
    let output = output.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(output.contains("exit status 7 in the program `agent`"), "{output}");
    assert!(output.contains("out of cheese"), "{output}");
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_fault_on_a_program_is_replayed_from_a_history_and_from_a_pack() {
    let Some(squall) = setup_or_skip(&CLUSTER_FILE.replace("durable", "forgetful")) else { return };
    run(&squall, "run db/db.toml --seed 1 --time 4s --faults kill@server --nodes gateway=1", 1);
    fs::write(squall.dir().join("bare.jsonl"), read(&squall, "history.jsonl")).expect("a copy");
    run(&squall, "pack latest --to run.tar.gz", 0);
    let replay = |source: &str| {
        run(&squall, &format!("replay {source} --runs 1"), 1);
        assert!(read(&squall, "history.jsonl").contains(r#""down":["n1/server"]"#), "{source}");
    };
    replay("bare.jsonl");
    fs::remove_dir_all(squall.dir().join("db")).expect("the directory exists");
    replay("run.tar.gz");
}

/// Returns the number of nodes that claimed to lead during the latest run.
fn n_leaders(squall: &Squall) -> usize {
    let claims = history(squall).into_iter().filter(|line| line["value"]["leads"] == true);
    claims
        .map(|line| line["value"]["node"].to_string())
        .collect::<std::collections::BTreeSet<_>>()
        .len()
}

#[test]
#[ignore = "nightly: needs Patroni, whose failovers take 20 s"]
fn patroni_loses_writes_only_without_synchronous_replication() {
    let Some(squall) = cluster_or_skip().filter(|_| check_installed("patroni", "patroni")) else {
        return;
    };
    run(&squall, "init patroni", 0);
    let lossy = run(&squall, "run patroni.toml --seed 1 --set synchronous=off", 1);
    assert!(lossy.stdout.contains("lost"), "{}", lossy.text());
    run(&squall, "run patroni.toml --seed 1", 0);
    assert!(n_leaders(&squall) > 1);
}

#[test]
#[ignore = "nightly: needs SeaweedFS"]
fn a_default_run_of_seaweedfs_reaches_every_role() {
    let Some(squall) = cluster_or_skip().filter(|_| check_installed("weed", "seaweedfs")) else {
        return;
    };
    run(&squall, "init seaweedfs", 0);
    run(&squall, "run seaweedfs.toml --seed 1", 0);
    let lines = history(&squall);
    for role in ["master", "volume", "filer"] {
        assert!(lines.iter().any(|it| it["f"] == "fault-scope" && it["value"]["role"] == role));
    }
    assert!(n_leaders(&squall) > 1);
}
