//! Tests `[grpc]` against real servers in Python and Go, and against etcd.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use crate::common::{Squall, check_installed, cluster_or_skip, exit_code, report_missing_package};
use crate::quirky_store::{expect_exit_code, run_store, run_subcommand};

const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/grpc");

const CALM: &str = "--faults none --time 3s";

const GO_STORE: &str = r#"
port = 50051
run = ": $PEERS; exec ./store serve $IP:50051"
tls = true
secrets.TOKEN.value = "marked-token"

[grpc]
proto = "plain.proto"
read = 'Get "$KEY"'
write = 'Put ["$KEY", "$VALUE"]'
metadata.authorization = "Bearer $TOKEN"
failed = [9]
leader_hint = '^leader: (\S+)'
"#;

const ETCD: &str = r#"
port = 2379
peers = "$NODE=http://$IP:2380"
run = '''
exec etcd --name $NODE --data-dir data --initial-cluster $PEERS --listen-peer-urls http://$IP:2380 \
  --initial-advertise-peer-urls http://$IP:2380 --listen-client-urls http://$IP:2379 \
  --advertise-client-urls http://$IP:2379
'''
settings.local = ["false", "true"]

[grpc]
proto = "etcd.proto"
read = 'Range {"key": "$KEY", "serializable": $local}'
write = 'Put {"key": "$KEY", "value": $VALUE}'
delete = 'DeleteRange {"key": "$KEY"}'
cas = '''Txn {
  "compare": [{"target": "VALUE", "key": "$KEY", "value": "$EXPECTED"}],
  "success": [{"request_put": {"key": "$KEY", "value": "$VALUE"}}]
}'''
mismatch = [{ regex = '^\{"header":\{[^}]*\}\}$' }]
"#;

fn copy(squall: &Squall, name: &str, to: &str) {
    let path = squall.dir().join(to);
    fs::create_dir_all(path.parent().expect("a directory")).expect("a directory");
    fs::copy(format!("{DATA}/{name}"), path).expect(name);
}

fn write_cluster_file(squall: &Squall, text: &str) {
    fs::write(squall.dir().join("store.toml"), text).expect("a file");
}

fn read_result(squall: &Squall, name: &str) -> String {
    fs::read_to_string(squall.latest().join(name)).expect(name)
}

/// Writes the Python store, with the table that `init` proposes and the `rules`.
fn python_store(habit: &str, rules: &str) -> Option<Squall> {
    let import = Command::new("/usr/bin/python3").args(["-c", "import grpc_tools"]).output();
    if !import.is_ok_and(|it| it.status.success()) {
        report_missing_package("python3-grpc-tools");
        return None;
    }
    let squall = cluster_or_skip()?.with_default_output();
    copy(&squall, "raft.proto", "raft.proto");
    copy(&squall, "entry.proto", "entries/entry.proto");
    copy(&squall, "store.py", "store.py");
    expect_exit_code(&squall.run(&["init", "raft.proto"]), 0);
    let proposed = fs::read_to_string(squall.dir().join("squall.toml")).expect("a file");
    let run = format!("/usr/bin/python3 $FILES/store.py $PEERS {habit}");
    let text = proposed.replace("./mystore --listen $IP:50051 --peers $PEERS", &run);
    write_cluster_file(&squall, &(text + rules));
    Some(squall)
}

#[test]
#[ignore = "needs python3-grpc-tools"]
fn a_python_store_gets_its_verdict_from_the_proposed_table_and_so_does_its_archive() {
    let Some(squall) = python_store("loses", "") else { return };
    let output = run_store(&squall, CALM, 1);
    assert!(output.contains("value = '/entry/value'"), "{output}");
    assert_eq!(exit_code(&squall.run(&["pack", "latest", "--to", "bug.tar.gz"])), 0);
    fs::remove_dir_all(squall.dir().join("entries")).expect("a directory");
    fs::remove_file(squall.dir().join("raft.proto")).expect("a file");
    let replay = squall.run(&["replay", "bug.tar.gz"]);
    assert!(!expect_exit_code(&replay, 1).contains("inferred"), "{}", replay.text());
}

#[test]
#[ignore = "needs python3-grpc-tools"]
fn each_client_follows_the_leader_hint_and_keeps_its_connection() {
    let rules = "failed = ['wrongLeader']\nleader_hint = '/leader_address'\n";
    let Some(squall) = python_store("", rules) else { return };
    run_store(&squall, &format!("{CALM} --clients 3"), 0);
    assert!(read_result(&squall, "history.jsonl").contains(r#""from":"n2""#));
    let log = read_result(&squall, "nodes/n1/log.txt");
    // The opening exchange has a new client for each attempt.
    let writes = log.lines().filter(|it| it.contains("write of b'k"));
    let peers = Vec::from_iter(writes.filter_map(|it| Some(it.split_once(" from ")?.1)));
    let n_connections = BTreeSet::from_iter(&peers).len();
    assert!(10 * n_connections < peers.len(), "{n_connections} for {} writes", peers.len());
}

#[test]
#[ignore = "needs Go and golang-google-grpc-dev"]
fn a_go_store_is_reached_with_tls_and_a_token_and_after_a_partition() {
    if !fs::exists("/usr/share/gocode/src/google.golang.org/grpc").unwrap_or(false) {
        return report_missing_package("golang-google-grpc-dev");
    }
    let Some(squall) = cluster_or_skip() else { return };
    let mut build = Command::new("go");
    build.args(["build", "-o"]).arg(squall.dir().join("store")).arg(format!("{DATA}/store.go"));
    let built = build.env("GO111MODULE", "off").env("GOPATH", "/usr/share/gocode").status();
    assert!(built.expect("Go is installed").success());
    copy(&squall, "plain.proto", "plain.proto");
    write_cluster_file(&squall, GO_STORE);
    run_store(&squall, "--faults client-cut,pause --time 8s", 0);
    for name in ["history.jsonl", "exchange.txt", "report.html"] {
        assert!(!read_result(&squall, name).contains("Bearer marked-token"), "{name}");
    }

    write_cluster_file(&squall, &format!("{GO_STORE}\n[connection]\ntls = 'off'"));
    let output = run_subcommand(&squall, "run", CALM);
    assert!(expect_exit_code(&output, 255).contains("`connection.tls`"), "{}", output.text());
}

#[test]
#[ignore = "needs etcd"]
fn etcd_is_valid_through_its_own_api_unless_it_reads_locally() {
    if !check_installed("etcd", "etcd-server") {
        return;
    }
    let Some(squall) = cluster_or_skip() else { return };
    copy(&squall, "etcd.proto", "etcd.proto");
    write_cluster_file(&squall, ETCD);
    run_store(&squall, "--faults partition,kill --time 12s --seed 1", 0);
    assert!(read_result(&squall, "history.jsonl").contains("mismatch"));
    run_store(&squall, "--faults partition --time 12s --seed 1 --set local=true", 1);
}
