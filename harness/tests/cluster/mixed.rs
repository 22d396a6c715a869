//! Tests that commands which work on a single workload also work on runs with several.

use std::fs;

use serde_json::Value;

use crate::common::{cluster_or_skip, exit_code, require_python};

#[test]
fn the_default_raft_run_is_proved_exported_and_checked_with_a_model() {
    let Some(squall) = cluster_or_skip() else { return };
    let expect_output = |args: &[&str], code: i32, expected: &str| {
        let output = squall.run(args);
        assert_eq!(exit_code(&output), code, "{args:?}: {}", output.text());
        assert!(
            output.text().contains(expected),
            "{args:?} should say `{expected}`: {}",
            output.text()
        );
        output.stdout
    };
    let run_args = ["run", "raft", "--faults=none", "--time=3s", "--seed=7", "--stop-on-violation"];
    expect_output(&run_args, 0, "8 workloads");
    expect_output(&["check", "latest", "--model=cas-register", "--proof=proof"], 0, "8 workloads");
    expect_output(&["check", "latest", "--verify=proof"], 0, "PROVED VALID  8 workloads");

    // A proof that omits the set workload must not verify.
    let proof = fs::read_to_string(squall.dir().join("proof")).expect("it was written");
    let emptied = proof.lines().map(|line| {
        let mut section: Value = serde_json::from_str(line).expect("a line is JSON");
        if section["model"] == "set" {
            section["proofs"] = Value::Array(Vec::new());
            return format!("{section}\n");
        }
        format!("{line}\n")
    });
    fs::write(squall.dir().join("less"), emptied.collect::<String>()).expect("a file");
    assert_ne!(exit_code(&squall.run(&["check", "latest", "--verify=less"])), 0);

    // A proof for a history whose header omits a workload must not verify either.
    let history = fs::read_to_string(squall.latest().join("history.jsonl")).expect("a history");
    let (header, lines) = history.split_once('\n').expect("it has a header");
    let mut header: Value = serde_json::from_str(header).expect("a header is JSON");
    header["parts"].as_array_mut().expect("it lists workloads").pop();
    fs::write(squall.dir().join("less.jsonl"), format!("{header}\n{lines}")).expect("a file");
    squall.run(&["check", "less.jsonl", "--proof=partial"]);
    assert_ne!(exit_code(&squall.run(&["check", "less.jsonl", "--verify=partial"])), 0);

    assert!(!expect_output(&["export", "latest"], 0, "the workload register").contains(":txn"));
    assert!(
        !expect_output(&["export", "latest", "--workload=list-append"], 0, ":txn")
            .contains(":write")
    );
    expect_output(&["export", "latest", "--workload=queue"], 254, "register, counter, set");
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn each_node_has_a_client_that_only_reads_and_one_that_only_writes() {
    let Some(squall) = cluster_or_skip() else { return };
    let output = squall.run(&["run", "raft", "--faults=transfer", "--time=4s", "--seed=7"]);
    let history = fs::read_to_string(squall.latest().join("history.jsonl")).expect("a history");
    let lines: Vec<Value> = history.lines().flat_map(serde_json::from_str).collect();
    let n_clients = lines[0]["seats"].as_u64().expect("the header counts them");
    let pinned =
        lines[0]["posted"].as_array().expect("the header lists them").iter().map(|client_index| {
            let is_own = |line: &&Value| {
                line["process"].as_u64().map(|it| it % n_clients) == client_index.as_u64()
            };
            let requests =
                lines.iter().filter(is_own).map(|line| format!("{} {}", line["node"], line["f"]));
            let mut requests: Vec<String> = requests.map(|both| both.replace('"', "")).collect();
            requests.dedup();
            requests.join(", ")
        });
    let expected = ["n1 read", "n1 add", "n2 read", "n2 add", "n3 read", "n3 add"];
    assert_eq!(pinned.collect::<Vec<_>>(), expected, "{}", output.text());
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn final_reads_leave_a_node_that_calls_itself_the_leader_and_refuses() {
    let Some(squall) = cluster_or_skip() else { return };
    require_python();
    assert_eq!(exit_code(&squall.run(&["init", "python"])), 0);
    let edit = |name: &str, from: &str, to: &str| {
        let path = squall.dir().join(name);
        let text = fs::read_to_string(&path).expect("`init` wrote it");
        assert!(text.contains(from), "{text}");
        fs::write(path, text.replace(from, to)).expect("a file");
    };
    edit("python.toml", "client =", "leader = \"test $NODE != n3\"\nclient =");
    let refusal = "    if op['node'] == 'n2':\n        print('{\"failed\": \"not now\"}', flush=True)\n        continue\n";
    edit("client.py", "    node = http", &format!("{refusal}    node = http"));
    let output = squall.run(&["run", "python.toml", "--faults=none", "--time=3s", "--seed=7"]);
    assert_eq!(exit_code(&output), 0, "{}", output.text());
}

/// A counter client whose state is in files that outlive it. `FIRST` is the outcome it reports for
/// the first increment, and `STEP` is the amount it really adds.
const COUNTER_CLIENT: &str = r#"
import json, os, sys
FIRST, STEP = sys.argv[1], int(sys.argv[2])
for line in sys.stdin:
    op = json.loads(line)
    path = "/tmp/" + op["key"]
    count = int(open(path).read()) if os.path.exists(path) else None
    said = {"ok": count}
    if op["f"] == "add":
        with open(path + str(os.getpid()), "w") as new: new.write(str((count or 0) + STEP))
        os.rename(new.name, path)
        said = {FIRST: "late"} if count is None and FIRST != "ok" else {"ok": None}
    print(json.dumps(said), flush=True)
"#;

#[test]
#[ignore = "nightly: runs a real cluster"]
fn the_opening_exchange_allows_a_double_increment_only_after_a_retry() {
    let Some(squall) = cluster_or_skip() else { return };
    require_python();
    fs::write(squall.dir().join("counter.py"), COUNTER_CLIENT).expect("a file");
    let exchange_fails = |args: &str| {
        let run = "run = \"python3 -m http.server -b $IP 7000\"";
        let file = format!("port = 7000\n{run}\nclient = \"python3 counter.py {args}\"\n");
        fs::write(squall.dir().join("db.toml"), file).expect("a file");
        let args =
            ["run", "db.toml", "--nodes=1", "--workload=counter", "--faults=none", "--time=2s"];
        squall.run(&args).text().contains("the opening exchange failed")
    };
    assert!(!exchange_fails("unknown 1"));
    assert!(exchange_fails("ok 2"));
}
