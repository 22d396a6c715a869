//! Tests redirects and groups with `tests/data/sharded_store.py` and with the manual's example.

use std::collections::BTreeMap;
use std::fs;

use serde_json::Value;

use crate::common::{Squall, cluster_or_skip, final_readers, require_python};
use crate::quirky_store::{expect_exit_code, run_store};

const CLIENT: &str = "client = 'python3 store.py client'";

fn write_sharded_store(squall: &Squall, fields: &str) {
    require_python();
    fs::write(squall.dir().join("store.py"), include_str!("../data/sharded_store.py"))
        .expect("the test directory is usable");
    let file = format!("port = 8080\nrun = 'exec python3 $FILES/store.py'\n{fields}");
    fs::write(squall.dir().join("store.toml"), file).expect("the test directory is usable");
}

/// Runs four nodes, of which n4 only redirects, and asserts that each key was served by one node.
fn run_and_assert_one_owner_per_key(squall: &Squall) -> String {
    let report = run_store(squall, "--nodes 4 --clients 4 --time 2s --faults none", 0);
    let history = fs::read_to_string(squall.latest().join("history.jsonl"))
        .expect("the test directory is usable");
    let events = history
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).expect("the history is JSON"));
    let mut owners = BTreeMap::new();
    for event in events.filter(|event| event["type"] == "ok") {
        let owner = owners.entry(event["key"].to_string()).or_insert(event["node"].clone());
        assert_eq!(*owner, event["node"], "{event}");
    }
    assert!(history.contains(r#""f":"redirected-read","value":{"node":"n4""#));
    assert!(!final_readers(squall).contains(&"n4".to_owned()));
    report
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn the_history_names_the_node_to_which_a_client_program_was_redirected() {
    let Some(squall) = cluster_or_skip() else { return };
    write_sharded_store(&squall, &format!("every_node_serves = true\n{CLIENT}"));
    run_and_assert_one_owner_per_key(&squall);
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn http_redirects_are_followed_if_the_file_has_leads() {
    let Some(squall) = cluster_or_skip() else { return };
    let http = "[http]\nread = 'GET /$KEY'\nwrite = \"PUT /$KEY\\n\\n$VALUE\"";
    write_sharded_store(&squall, &format!("leads = '[ $ID = 4 ] || echo $ID'\n{http}"));
    let report = run_and_assert_one_owner_per_key(&squall);
    assert!(report.contains("(group 1: 0, group 2: 0, group 3: 0)"), "{report}");
}

#[test]
#[ignore = "nightly: needs redis-server, and waits for three failovers"]
fn the_manuals_redis_cluster_passes_the_self_test_for_each_group() {
    let Some(squall) = cluster_or_skip() else { return };
    let examples = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/examples/redis-cluster");
    for (end, name) in [(".toml", "squall.toml"), ("-client.py", "client.py")] {
        fs::copy(format!("{examples}{end}"), squall.dir().join(name)).unwrap();
    }
    let report = expect_exit_code(&squall.run(&["doctor", "squall.toml"]), 0);
    assert!(report.contains("ok redirects lead to the node"), "{report}");
    assert_eq!(report.matches("ok group ").count(), 3, "{report}");
}
