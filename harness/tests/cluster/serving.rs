//! End-to-end tests with a node that says that it is ready after a restart, but never responds.

use std::fs;

use serde_json::{Value, json};

use crate::common::{Squall, cluster_or_skip, exit_code};
use crate::quirky_store::{STORE_COMMAND, read_verdict, run_subcommand, write_cluster_file};

const DECLARED: &str = "every_node_serves = true";

/// A client program that ignores timeouts, so that it blocks at a node that does not respond.
const BLOCKING_CLIENT: &str = r#"
import http.client, json, sys
for line in sys.stdin:
    request = json.loads(line)
    try:
        connection = http.client.HTTPConnection(request["node"], 8080)
        method = "GET" if request["f"] == "read" else "PUT"
        connection.request(method, "/" + request["key"], str(request.get("value", "")))
        response = connection.getresponse()
        body = response.read()
        answer = {"failed": ""} if response.status == 503 else {"ok": json.loads(body or "null")}
    except (OSError, http.client.HTTPException) as error:
        answer = {"unknown": str(error)}
    print(json.dumps(answer), flush=True)
"#;

/// Kills n4 once in a run with a recovery bound of `bound_ms`, and returns `verdict.json`.
fn run_with_one_kill(squall: &Squall, options: &str, bound_ms: u64) -> Value {
    let options = format!("--nodes 4 --rate 400 --time 3s --faults kill --seed 1 {options}");
    let plan = run_subcommand(squall, "plan", options.trim());
    let mut plan: Value = serde_json::from_str(&plan.stdout).expect("a plan");
    let kill = json!({"kill": {"target": {"node": "n4"}}});
    plan["schedule"] = json!([{"id": 0, "at_ms": 1_500, "for_ms": 300, "fault": kill}]);
    plan["timing"]["recovery_bound_ms"] = bound_ms.into();
    fs::write(squall.dir().join("plan.json"), plan.to_string()).expect("a file of the test");
    let run = squall.run(&["run", "--plan", "plan.json"]);
    let check = squall.run(&["check", "latest"]);
    assert_eq!(exit_code(&run), exit_code(&check), "{}", run.text());
    squall.recheck_if_stalled(check);
    read_verdict(squall)
}

/// Asserts a liveness violation by n4.
fn assert_violation(verdict: &Value) {
    let finding = &verdict["findings"][0];
    let message = finding["message"].as_str().unwrap_or_default();
    assert!(message.starts_with("node n4 stopped serving"), "{}", verdict["findings"]);
    assert!(message.contains("fault 0 (`kill`)"), "{message}");
    assert_eq!(finding["class"], "liveness", "{finding}");
}

/// Three clients stay at the first three nodes, so only probes reach n4.
#[test]
#[ignore = "slow: runs a real cluster"]
fn a_node_that_stops_serving_violates_liveness_even_if_the_workload_never_asks_it() {
    let Some(squall) = cluster_or_skip() else { return };
    write_cluster_file(&squall, &format!("{STORE_COMMAND} shards hangs"), DECLARED);
    assert_violation(&run_with_one_kill(&squall, "--clients 3", 4_000));
}

/// Writes the store whose restarted nodes hang, with a `command` that runs [`BLOCKING_CLIENT`].
fn write_store_with_client(squall: &Squall, command: &str) {
    write_cluster_file(squall, "", "");
    fs::write(squall.dir().join("client.py"), BLOCKING_CLIENT).expect("a file of the test");
    let run = format!("{STORE_COMMAND} shards hangs");
    let file = format!("port = 8080\nrun = '{run}'\nclient = '{command}'\n{DECLARED}");
    fs::write(squall.dir().join("store.toml"), file).expect("a file of the test");
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_client_program_that_blocks_at_the_node_does_not_hide_the_violation() {
    let Some(squall) = cluster_or_skip() else { return };
    write_store_with_client(&squall, "python3 client.py");
    assert_violation(&run_with_one_kill(&squall, "--clients 4", 10_000));
}

/// The probe of n4 has no process until after the planned end of the warm-up.
#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_client_program_that_starts_slowly_does_not_hide_the_violation() {
    let Some(squall) = cluster_or_skip() else { return };
    write_store_with_client(&squall, "sleep 2; exec python3 client.py");
    assert_violation(&run_with_one_kill(&squall, "--clients 3", 20_000));
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn without_the_declaration_the_run_is_vacuous_and_proposes_it() {
    let Some(squall) = cluster_or_skip() else { return };
    write_cluster_file(&squall, &format!("{STORE_COMMAND} shards hangs"), "");
    let verdict = run_with_one_kill(&squall, "", 4_000);
    let finding = &verdict["findings"][0];
    assert_eq!((&verdict["verdict"], &finding["rule"]), (&json!("vacuous"), &json!("serving")));
    assert!(finding["evidence"].to_string().contains(DECLARED), "{finding}");
}

/// Every node gets a client, because a shard without data cannot answer a final read.
#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_healthy_run_does_not_wait_for_the_recovery_bound() {
    const BOUND_MS: u64 = 120_000;
    let Some(squall) = cluster_or_skip() else { return };
    write_cluster_file(&squall, &format!("{STORE_COMMAND} shards"), DECLARED);
    let verdict = run_with_one_kill(&squall, "--clients 4", BOUND_MS);
    assert_eq!(verdict["verdict"], "valid", "{}", verdict["findings"]);
    let history = fs::read_to_string(squall.latest().join("history.jsonl")).unwrap();
    let events = history.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let end_ns = events.filter_map(|event| event["time"].as_u64()).max().unwrap();
    assert!(end_ns / 1_000_000 < BOUND_MS, "the run ended at {end_ns} ns");
}
