//! End-to-end tests of custom faults beside Squall's own faults, of `wipe`, and of client programs
//! that time out.

use std::fs;

use serde_json::{Value, json};

use crate::common::{Squall, cluster_or_skip, disks_or_skip, find_stage, require_python};
use crate::quirky_store::{expect_exit_code, run_modified_plan, run_subcommand};

/// A command that needs n1, and takes long enough for a fault that does not wait to break it.
const ASK_N1: &str = "sleep 0.2; bash -c '</dev/tcp/n1/8080'";

/// Writes a store in which n1 holds all data, and the other nodes pass requests on to it.
fn write_store(squall: &Squall, fields: &str) {
    require_python();
    let file = format!(
        "port = 8080\nrun = 'exec python3 $FILES/store.py $IP $PEERS'\nclient = 'python3 client.py'\n{fields}"
    );
    for (name, text) in [
        ("store.py", include_str!("../../src/stores/templates/store.py")),
        ("client.py", include_str!("../../src/stores/templates/client.py")),
        ("store.toml", &file),
    ] {
        fs::write(squall.dir().join(name), text).expect("a file of the test");
    }
}

fn events(squall: &Squall) -> Vec<Value> {
    let history = fs::read_to_string(squall.latest().join("history.jsonl")).expect("a history");
    history.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

/// Runs only `schedule`, asserts the exit code, and returns the output and the fault stages.
fn run_faults(squall: &Squall, options: &str, code: i32, schedule: Value) -> (String, Vec<Value>) {
    let options = format!("--seed 1 --faults none {options}");
    let output = run_modified_plan(squall, &options, code, |plan| plan["schedule"] = schedule);
    let stages = events(squall).into_iter().filter(|event| event["process"] == "nemesis");
    let with_time = |mut event: Value| {
        event["value"]["time"] = event["time"].clone();
        event["value"].take()
    };
    (output, stages.map(with_time).collect())
}

#[test]
#[ignore = "takes 15 s"]
fn a_hold_counts_only_if_it_lasts_and_a_check_sees_it() {
    let Some(squall) = cluster_or_skip() else { return };
    let (lasts, check) =
        ("touch /tmp/on; echo begun; cat; rm /tmp/on", "check = 'test ! -e /tmp/on'");
    for (hold, check, code, expected) in [
        (lasts, check, 0, "all took effect, all healed"),
        (lasts, "", 0, "not verified"),
        ("echo begun; read -r first; read -r second", "", 3, "`hold` of `fault.x` ended early"),
        ("echo begun; cat; exit 7", "", 255, "exit status: 7"),
    ] {
        write_store(&squall, &format!("[fault.x]\nhold = '{hold}'\n{check}"));
        let fault = json!([{"id": 0, "at_ms": 1_000, "for_ms": 1_200, "fault": {"command": {"name": "x"}}}]);
        let (output, _) = run_faults(&squall, "--time 4s", code, fault);
        assert!(output.contains(expected), "{hold}: {output}");
    }
}

fn time_of(stages: &[Value], id: u64, stage: &str) -> u64 {
    find_stage(stages, id, stage)["time"].as_u64().expect("a time")
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_custom_fault_is_awaited_repeated_and_not_blamed_for_a_kill() {
    let Some(squall) = cluster_or_skip() else { return };
    write_store(&squall, &format!("[fault.ask]\nstart = {ASK_N1:?}"));
    let (ask, kill) =
        (json!({"command": {"name": "ask"}}), json!({"kill": {"target": {"node": "n1"}}}));
    let after = |fault: u64, event: &str| json!({"fault": fault, "event": event});
    let schedule = json!([
        {"id": 0, "at_ms": 3_500, "for_ms": 1, "fault": ask, "episode": {"number": 0}},
        {"id": 1, "at_ms": 3_500, "for_ms": 5_000, "fault": kill,
         "episode": {"number": 0, "after": after(0, "injected"), "until": after(2, "healed")}},
        {"id": 2, "at_ms": 3_500, "for_ms": 1, "fault": ask,
         "episode": {"number": 0, "after": {"fault": 1, "event": "injected", "delay_ms": 100}}},
        {"id": 3, "at_ms": 3_500, "for_ms": 3_000, "repeat_ms": 50, "fault": ask, "episode": {"number": 1}},
    ]);
    let (output, stages) = run_faults(&squall, "--nodes 2 --time 16s", 0, schedule);
    assert!(!output.contains("fix the fault's command"), "{output}");
    assert_eq!(find_stage(&stages, 0, "probed")["probe"]["ok"], true);
    let reason = find_stage(&stages, 2, "skipped")["reason"].to_string();
    assert!(reason.contains("while fault 1 (kill) was active"), "{reason}");
    assert!(find_stage(&stages, 3, "healed")["probe"]["beats"]["bit"].as_u64() > Some(1));
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_broken_command_fails_the_self_test_and_makes_a_default_run_vacuous() {
    let Some(squall) = cluster_or_skip() else { return };
    // Before `wipe` was built in, a cluster file could use the name.
    write_store(&squall, "[fault.wipe]\nstart = 'echo no such table >&2; false'");
    let doctor = run_subcommand(&squall, "doctor", "--nodes 1").text();
    assert!(doctor.contains("WRONG        the custom fault `wipe` works"), "{doctor}");
    let run = run_subcommand(&squall, "run", "--seed 1 --nodes 1 --time 4s --rate 300");
    let output = expect_exit_code(&run, 3);
    assert!(
        output.contains("no such table") && output.contains("fix the fault's command"),
        "{output}"
    );
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_delay_of_a_role_whose_links_are_cut_is_skipped() {
    let Some(squall) = cluster_or_skip() else { return };
    write_store(&squall, "[role.db]\ncount = 2\nclients = true\n[role.other]\ncount = 1");
    let cut = json!({"partition": {"shape": {"isolate-one": {"target": {"node": "n3"}}}}});
    let delay = json!({"delay": {"on": "everywhere", "quality": {"delay_us": 5_000}}});
    let after = json!({"fault": 0, "event": "injected"});
    let schedule = json!([
        {"id": 0, "at_ms": 3_500, "for_ms": 3_000, "fault": cut, "role": "other", "episode": {"number": 0}},
        {"id": 1, "at_ms": 3_500, "for_ms": 300, "fault": delay, "role": "other", "episode": {"number": 0, "after": after}},
    ]);
    let (_, stages) = run_faults(&squall, "--time 9s", 0, schedule);
    let reason = find_stage(&stages, 1, "skipped")["reason"].to_string();
    assert!(reason.contains("nothing to measure"), "{reason}");
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_wipe_erases_the_disk_and_keeps_other_faults_away() {
    let Some(squall) = disks_or_skip() else { return };
    write_store(&squall, "init = 'echo started from nothing >&2'\nsurvives = ['wipe']");
    let wipe = |node: &str| json!({"id": 0, "at_ms": 3_500, "for_ms": 100, "fault": {"wipe": {"target": {"node": node}}}, "episode": {"number": 0}});
    // A power failure puts the nodes on simulated disks.
    let power = json!({"power": {"hits": {"one": {"node": "n1"}}}});
    let episode = json!({"number": 0, "after": {"fault": 0, "event": "injected"}});
    let power = json!({"id": 1, "at_ms": 3_500, "for_ms": 100, "fault": power, "episode": episode});
    let schedule = json!([wipe("n2"), power]);
    let (_, stages) = run_faults(&squall, "--nodes 2 --time 24s", 0, schedule);
    assert_eq!(find_stage(&stages, 0, "probed")["probe"]["ok"], true);
    assert!(time_of(&stages, 1, "asked") > time_of(&stages, 0, "healed") + 1_000_000_000);
    let log = fs::read_to_string(squall.latest().join("nodes/n2/log.txt")).unwrap();
    assert_eq!(log.matches("started from nothing").count(), 2, "{log}");
    // The store's claim is false, as only n1 has the data.
    run_faults(&squall, "--nodes 2 --time 8s", 1, json!([wipe("n1")]));
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_new_client_process_gets_the_operation_timeout_and_slow_operations_get_a_hint() {
    let Some(squall) = cluster_or_skip() else { return };
    write_store(&squall, "");
    let client = include_str!("../../src/stores/templates/client.py").replace(
        "    op = json.loads(line)\n",
        "    op = json.loads(line)\n    print('timeout', op['timeout'], file=sys.stderr, flush=True)\n    \
         if op['key'][0] == 'k' and __import__('random').random() < 0.05:\n        __import__('time').sleep(9)\n",
    );
    fs::write(squall.dir().join("client.py"), client).unwrap();
    let options = "--seed 1 --nodes 1 --faults none --time 5s --operation-timeout 1500ms";
    let output = run_subcommand(&squall, "run", options).text();
    assert!(output.contains("`--operation-timeout 7500ms`"), "{output}");
    let log = fs::read_to_string(squall.latest().join("clients.log")).unwrap();
    assert!(log.contains("timeout 1.5") && !log.contains("timeout 0.2"), "{log}");
}
