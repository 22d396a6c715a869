//! Tests that a command passes only if it has tested what it was asked to, and accuses no correct
//! store for the way in which it was started.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::common::{Squall, cluster_or_skip};
use crate::quirky_store::{STORE_COMMAND, expect_exit_code, run_store, write_cluster_file};

const CALM: &str = "--faults none --time 2s";

/// Keeps registers in the store. It fails all requests for the workload in its argument.
const CLIENT: &str = r#"
import json, sys, urllib.error, urllib.request
for line in sys.stdin:
    op = json.loads(line)
    url = f"http://{op['node']}:8080/{op['key']}"
    try:
        if op["type"] in sys.argv:
            response = {"failed": "internal error"}
        elif op["f"] == "read":
            response = {"ok": json.load(urllib.request.urlopen(url))}
        else:
            urllib.request.urlopen(urllib.request.Request(url, b"%d" % op["value"], method="PUT"))
            response = {"ok": None}
    except urllib.error.HTTPError:
        response = {"ok": None}
    except OSError as error:
        response = {"unknown": str(error)}
    print(json.dumps(response), flush=True)
"#;

fn write(squall: &Squall, name: &str, text: &str) {
    fs::write(squall.dir().join(name), text).expect("a file of the test");
}

fn expect(squall: &Squall, line: &str, code: i32, expected: &str) {
    let output = expect_exit_code(&squall.run(&Vec::from_iter(line.split(' '))), code);
    assert!(output.contains(expected), "{line}: {output}");
}

/// Writes a gate with one check of three runs.
fn write_gate(squall: &Squall, fields: &str) {
    write(
        squall,
        "gate.toml",
        &format!("squall_gate = 1\n[[check]]\nname = 'x'\nruns = 3\n{fields}"),
    );
}

/// Writes the program `first-differs`, which runs the shell line `first` instead of Squall once.
fn write_wrapper(squall: &Squall, first: &str) {
    let program = env!("CARGO_BIN_EXE_squall");
    let script = format!(
        "#!/bin/sh\nsquall='{program}'\nmkdir \"$0.once\" 2>/dev/null && {first}\nexec \"$squall\" \"$@\"\n"
    );
    write(squall, "first-differs", &script);
    let executable = fs::Permissions::from_mode(0o755);
    fs::set_permissions(squall.dir().join("first-differs"), executable).expect("a script");
}

#[test]
#[ignore = "slow: takes several seconds"]
fn a_gate_repeats_a_run_that_was_killed() {
    let Some(squall) = cluster_or_skip() else { return };
    write_wrapper(&squall, "kill -9 $$");
    let gate = format!(
        "squall_gate = 1\n[[check]]\nname = 'x'\nruns = 1\nsquall = './first-differs'\nrun = 'raft {CALM}'"
    );
    write(&squall, "gate.toml", &gate);
    expect(&squall, "gate gate.toml", 0, "started again");
}

#[test]
#[ignore = "nightly: waits for a store that never recovers"]
fn a_gate_does_not_ship_a_store_that_stopped_serving_in_one_run_of_three() {
    let Some(squall) = cluster_or_skip() else { return };
    write_cluster_file(
        &squall,
        &format!("{STORE_COMMAND} $quirk"),
        "settings.quirk = ['none', 'read-only=999']",
    );
    write_wrapper(&squall, r#"exec "$squall" "$@" --set quirk=read-only=999"#);
    write_gate(
        &squall,
        "squall = './first-differs'\nrun = 'store.toml --nodes 1 --time 4s --faults kill --rate 200'",
    );
    expect(&squall, "gate gate.toml", 2, "no verdict in 1 of 3 runs: the store never recovered");
    expect(&squall, "gate gate.toml", 0, "may ship");
}

/// Writes `store.toml` for [`CLIENT`] and servers that are told of no peers.
fn write_file_with_client(squall: &Squall, fields: &str) {
    write_cluster_file(squall, STORE_COMMAND, "");
    write(squall, "client.py", CLIENT);
    let client = "client = 'python3 client.py counter'";
    write(
        squall,
        "store.toml",
        &format!("port = 8080\nrun = '{STORE_COMMAND}'\n{client}\n{fields}"),
    );
}

#[test]
#[ignore = "nightly: waits for a workload that is never served"]
fn a_promised_workload_that_fails_every_request_is_vacuous() {
    let Some(squall) = cluster_or_skip() else { return };
    let options = format!("--nodes 1 {CALM}");
    write_file_with_client(
        &squall,
        "promises = { register = 'linearizable', counter = 'linearizable' }",
    );
    assert!(run_store(&squall, &options, 3).contains("the workload counter was not tested"));
    write_file_with_client(&squall, "promises = { register = 'linearizable' }");
    run_store(&squall, &options, 0);
}

#[test]
#[ignore = "nightly: observes three nodes first"]
fn servers_without_peers_are_one_node_with_every_client_unless_they_share_the_keys() {
    let Some(squall) = cluster_or_skip() else { return };
    write_file_with_client(&squall, "");
    assert!(run_store(&squall, CALM, 0).contains("one node: three nodes neither"));
    for (quirk, expected) in [("", "1 node"), ("shards", "3 nodes")] {
        write_cluster_file(&squall, &format!("{STORE_COMMAND} {quirk}"), "");
        let file = fs::read_to_string(squall.dir().join("store.toml")).unwrap();
        write(&squall, "store.toml", &file.replace(": $PEERS; ", ""));
        let output = run_store(&squall, CALM, 0);
        assert!(output.contains(expected), "{output}");
    }
    write_cluster_file(&squall, STORE_COMMAND, "");
    run_store(&squall, CALM, 1);
}

#[test]
#[ignore = "nightly: runs three campaigns"]
fn a_campaign_tests_the_cluster_file_beside_it_unless_a_system_is_named() {
    let Some(squall) = cluster_or_skip() else { return };
    expect(&squall, "fuzz --sim --runs 2 --out tour", 0, "raft");
    write_cluster_file(&squall, STORE_COMMAND, "");
    fs::rename(squall.dir().join("store.toml"), squall.dir().join("squall.toml")).unwrap();
    expect(
        &squall,
        "fuzz --runs 1 --budget 40s --faults none -- --time 2s --nodes 3",
        1,
        "squall.toml",
    );
    expect(&squall, "fuzz raft --sim --runs 2 --out named", 0, "raft");
}
