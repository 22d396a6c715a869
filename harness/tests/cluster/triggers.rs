//! Tests faults that are triggered by an event. The node is held at that event while the fault is
//! injected, as its own trace confirms.

use std::fs;

use crate::common::{
    Squall, check_installed, cluster_or_skip, disks_or_skip, exit_code, find_stage, run_schedule,
    skip,
};
use serde_json::{Value, json};

/// Runs a cluster with only `schedule`, and returns the fault stages.
fn run_with_triggers(squall: &Squall, system: &str, schedule: &[Value]) -> Vec<Value> {
    run_schedule(squall, system, &["--time", "9s"], schedule)
}

/// Returns the trace events of one incarnation of a node.
fn incarnation_trace(squall: &Squall, node: &str, incarnation: u64) -> Vec<Value> {
    let dir = squall.latest().join("nodes").join(node);
    let trace = fs::read_to_string(dir.join("trace.jsonl")).expect("a trace");
    let lines = trace.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    lines.filter(|line| line["incarnation"] == incarnation).collect()
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_leader_is_killed_between_its_append_and_its_fsync() {
    let Some(squall) = cluster_or_skip() else { return };
    let at_the_append = json!({
        "id": 0, "at_ms": 1_500, "for_ms": 800, "when": {"append": {"nth": 7, "on": "leader"}}, "fault": {"kill": {"target": "source"}},
    });
    let stages = run_with_triggers(&squall, "raft", &[at_the_append]);
    let applied = find_stage(&stages, 0, "applied");
    let (trigger, node) =
        (&applied["resolved"]["trigger"], &applied["resolved"]["resolved"]["nodes"][0]);
    assert_eq!(trigger["event"], "append number 7 on the leader");
    assert!(trigger["held"] == true && trigger["node"] == *node, "{applied}");
    assert!(trigger["latency_us"].as_u64() > Some(0), "{applied}");
    let trace = incarnation_trace(&squall, node.as_str().expect("a node"), 1);
    let append = trace.iter().rfind(|line| line["kind"] == "append").expect("it appended");
    let synced = |line: &&Value| {
        line["kind"] == "fsync" && line["upto"].as_u64() >= append["index"].as_u64()
    };
    assert_eq!(trace.iter().find(synced), None, "the last entry was never synced");
    assert!(trace.iter().any(|line| line["kind"] == "fsync"), "others were");
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_leader_that_must_step_down_at_an_append_is_not_held_there() {
    let Some(squall) = cluster_or_skip() else { return };
    let at_an_append = |id: u64, at_ms: u64, fault: Value| {
        json!({
            "id": id, "at_ms": at_ms, "for_ms": 700, "when": {"append": {"nth": 3, "on": "leader"}}, "fault": fault,
        })
    };
    let schedule = [
        at_an_append(0, 1_500, json!({"membership": {"target": "leader"}})),
        at_an_append(1, 4_000, json!({"transfer": {"target": "any"}})),
    ];
    let stages = run_with_triggers(&squall, "raft", &schedule);
    for id in 0..2 {
        let applied = find_stage(&stages, id, "applied");
        assert_eq!(applied["resolved"]["trigger"]["event"], "append number 3 on the leader");
        assert_eq!(applied["resolved"]["trigger"]["held"], false, "it has to do it itself");
    }
}

/// Injects a kill, a pause and a power failure in one run, each while the leader's disk holds an
/// fsync. Returns the `applied` stage of each fault.
fn inject_at_fsyncs(squall: &Squall, system: &str) -> Vec<Value> {
    let at_an_fsync = |id: u64, at_ms: u64, fault: Value| {
        json!({
            "id": id, "at_ms": at_ms, "for_ms": 700, "when": {"before-fsync": {"nth": 3, "on": "leader"}}, "fault": fault,
        })
    };
    let schedule = [
        at_an_fsync(0, 1_500, json!({"kill": {"target": "source"}})),
        at_an_fsync(1, 3_000, json!({"pause": {"target": "source"}})),
        at_an_fsync(2, 4_500, json!({"power": {"hits": {"one": "source"}}})),
    ];
    let stages = run_with_triggers(squall, system, &schedule);
    let back_ends = [(0, "sigkill"), (1, "sigstop"), (2, "fuse")];
    back_ends
        .map(|(id, back_end)| {
            assert_eq!(
                find_stage(&stages, id, "applied")["resolved"]["back_end"],
                back_end,
                "{stages:?}"
            );
            assert_eq!(find_stage(&stages, id, "probed")["probe"]["ok"], true, "{stages:?}");
            assert_eq!(find_stage(&stages, id, "healed")["probe"]["ok"], true, "{stages:?}");
            let applied = find_stage(&stages, id, "applied");
            let trigger = &applied["resolved"]["trigger"];
            assert_eq!(trigger["event"], "before-fsync number 3 on the leader");
            assert!(
                trigger["held"] == true && trigger["latency_us"].as_u64() > Some(0),
                "{applied}"
            );
            assert_eq!(trigger["node"], applied["resolved"]["resolved"]["nodes"][0], "{applied}");
            applied
        })
        .into()
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn the_disk_of_any_program_holds_the_fsync_that_triggers_a_fault() {
    let Some(squall) = disks_or_skip() else { return };
    let applied = inject_at_fsyncs(&squall, "raft");
    let node = applied[0]["resolved"]["resolved"]["nodes"][0].as_str().expect("a node");
    let trace = incarnation_trace(&squall, node, 1);
    let append = trace.iter().rfind(|line| line["kind"] == "append").expect("it appended");
    let synced = |line: &&Value| {
        line["kind"] == "fsync" && line["upto"].as_u64() >= append["index"].as_u64()
    };
    assert_eq!(trace.iter().find(synced), None, "the node never saw its last fsync return");
}

#[test]
#[ignore = "nightly: needs etcd"]
fn the_disk_of_etcd_holds_the_fsync_that_triggers_a_fault() {
    let Some(squall) = disks_or_skip() else { return };
    if check_installed("etcd", "etcd-server") {
        inject_at_fsyncs(&squall, "etcd");
    }
}

/// Kills the leader at one of its outgoing packets, later isolates the leader at another, and
/// returns the fault stages.
fn inject_at_packets(squall: &Squall, system: &str, to: &str) -> Vec<Value> {
    let at_a_packet = |id: u64, at_ms: u64, fault: Value| {
        json!({
            "id": id, "at_ms": at_ms, "for_ms": 900, "fault": fault,
            "when": {"before-packet": {"nth": 3, "from": "leader", "to": to, "min_bytes": 20}},
        })
    };
    let schedule = [
        at_a_packet(0, 1_500, json!({"kill": {"target": "source"}})),
        at_a_packet(
            1,
            4_200,
            json!({"partition": {"shape": {"isolate-one": {"target": "source"}}}}),
        ),
    ];
    let stages = run_with_triggers(squall, system, &schedule);
    let expected = match to {
        "follower" => "before-packet number 3 from the leader to a follower, of 20 bytes or more",
        _ => "before-packet number 3 from the leader to clients, of 20 bytes or more",
    };
    for id in 0..2 {
        assert_eq!(find_stage(&stages, id, "probed")["probe"]["ok"], true, "{stages:?}");
        assert_eq!(find_stage(&stages, id, "healed")["probe"]["ok"], true, "{stages:?}");
        let applied = find_stage(&stages, id, "applied");
        let trigger = &applied["resolved"]["trigger"];
        assert_eq!(trigger["event"], expected);
        assert!(trigger["held"] == true && trigger["latency_us"].as_u64() > Some(0), "{applied}");
        assert_eq!(
            trigger["node"], applied["resolved"]["resolved"]["nodes"][0],
            "who sent it is hit: {applied}"
        );
        assert_eq!(trigger["packet"]["from"], trigger["node"], "{applied}");
        assert!(
            trigger["packet"]["to"] != trigger["node"]
                && trigger["packet"]["bytes"].as_u64() >= Some(20),
            "{applied}"
        );
    }
    stages
}

fn check_fate_of_held_packets(system: &str) {
    let Some(squall) = cluster_or_skip() else { return };
    if let Err(error) = fs::OpenOptions::new().read(true).write(true).open("/dev/net/tun") {
        return skip(&format!("no network of ours can be had: {error}"));
    }
    let stages = inject_at_packets(&squall, system, "follower");
    let fate = |id: u64| find_stage(&stages, id, "healed")["probe"]["packet"].clone();
    let (after_kill, after_partition) = (fate(0), fate(1));
    assert!(after_kill["held_us"].as_u64() > Some(0), "{stages:?}");
    assert_eq!(
        after_kill.get("lost"),
        None,
        "it was on the wire when its sender died: {after_kill}"
    );
    assert_eq!(
        after_partition["lost"], "cut",
        "it was in the cable when that was cut: {after_partition}"
    );
    let resolved =
        fs::read_to_string(squall.latest().join("resolved.json")).expect("resolved.json");
    let resolved: Value = serde_json::from_str(&resolved).expect("JSON");
    assert_eq!(resolved["network"], "switch", "such a plan takes the switch by itself");
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_packet_on_the_wire_outlives_its_sender_and_not_its_link() {
    check_fate_of_held_packets("raft");
}

#[test]
#[ignore = "nightly: needs etcd"]
fn a_packet_of_etcd_on_the_wire_outlives_its_sender_and_not_its_link() {
    if check_installed("etcd", "etcd-server") {
        check_fate_of_held_packets("etcd");
    }
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_client_packet_is_held_while_the_harness_looks_up_the_leader() {
    let Some(squall) = cluster_or_skip() else { return };
    if let Err(error) = fs::OpenOptions::new().read(true).write(true).open("/dev/net/tun") {
        return skip(&format!("no network of ours can be had: {error}"));
    }
    let schedule = [json!({
        "id": 0, "at_ms": 1_500, "for_ms": 900, "fault": {"clock": {"target": "leader", "shape": {"jump": {"offset_ms": 60_000}}}},
        "when": {"before-packet": {"nth": 5, "from": "clients", "to": {"node": "n2"}}},
    })];
    let stages = run_with_triggers(&squall, "raft", &schedule);
    let trigger = &find_stage(&stages, 0, "applied")["resolved"]["trigger"];
    assert!(trigger["held"] == true && trigger["node"] == "n2", "{stages:?}");
    assert_eq!(trigger["packet"]["from"], "clients");
    assert_eq!(find_stage(&stages, 0, "probed")["probe"]["ok"], true, "{stages:?}");
    assert_eq!(find_stage(&stages, 0, "healed")["probe"]["packet"].get("lost"), None, "{stages:?}");
}

#[test]
fn a_packet_cannot_be_waited_for_on_the_kernels_network() {
    let squall = Squall::new();
    let plan = squall.run(&[
        "plan",
        "raft",
        "--faults",
        "kill",
        "--seed",
        "4",
        "--time",
        "9s",
        "--network",
        "kernel",
    ]);
    let mut plan: Value = serde_json::from_str(&plan.stdout).expect("a plan");
    plan["schedule"][0]["when"] = json!({"before-packet": {"from": "leader"}});
    let path = squall.dir().join("plan.json");
    fs::write(&path, plan.to_string()).expect("a plan");
    let run = squall.run(&["run", "--plan", &path.display().to_string()]);
    assert_eq!(exit_code(&run), 254, "{}", run.text());
    let why = "`before-packet`: this trigger needs the network back end `switch`; remove `network` \
               from the plan to select it automatically";
    assert!(run.stderr.contains(why), "{}", run.stderr);
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_new_leader_is_killed_before_other_nodes_learn_of_its_election() {
    let Some(squall) = cluster_or_skip() else { return };
    let schedule = [
        json!({"id": 0, "at_ms": 1_500, "for_ms": 2_500, "when": {"leader-elected": {}}, "fault": {"kill": {"target": "source"}}}),
        json!({"id": 1, "at_ms": 1_600, "for_ms": 2_000, "fault": {"pause": {"target": "leader"}}}),
    ];
    let stages = run_with_triggers(&squall, "raft", &schedule);
    let applied = find_stage(&stages, 0, "applied");
    assert_eq!(applied["resolved"]["trigger"]["held"], true, "{applied}");
    let node = applied["resolved"]["resolved"]["nodes"][0].as_str().expect("a node").to_owned();
    let trace = incarnation_trace(&squall, &node, 1);
    let elected = trace
        .iter()
        .rposition(|line| line["kind"] == "role" && line["role"] == "leader")
        .expect("it was elected");
    let heard_after =
        trace[elected..].iter().find(|line| line["kind"] == "receive" || line["kind"] == "fsync");
    assert_eq!(heard_after, None, "it took no further turn");
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn the_newest_and_candidate_targets_follow_the_state_of_the_cluster() {
    let Some(squall) = cluster_or_skip() else { return };
    let order = json!(["n3", "n2", "n1"]);
    let cut_off = |id: u64| json!({"id": id, "at_ms": 1_500, "for_ms": 3_000, "fault": {"partition": {"shape": {"isolate-one": {"target": {"node": "n1"}}}}}});
    let schedule = [
        cut_off(0),
        json!({"id": 1, "at_ms": 2_800, "for_ms": 500, "fault": {"pause": {"target": "candidate"}}}),
        json!({"id": 2, "at_ms": 3_400, "for_ms": 500, "fault": {"kill": {"target": {"newest": {"order": order}}}}}),
        json!({"id": 3, "at_ms": 6_500, "for_ms": 400, "fault": {"pause": {"target": "candidate"}}}),
    ];
    let stages = run_with_triggers(&squall, "raft", &schedule);
    let target =
        |id: u64| find_stage(&stages, id, "applied")["resolved"]["resolved"]["nodes"][0].clone();
    assert_eq!(target(1), "n1", "who is cut off asks to be elected");
    assert_ne!(target(2), "n1", "whose log is behind");
    assert_eq!(find_stage(&stages, 3, "skipped")["reason"], "no node is an election candidate");
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_cluster_shrinks_and_grows_back() {
    let Some(squall) = cluster_or_skip() else { return };
    let order = ["n2", "n1", "n3"];
    let schedule = [
        json!({"id": 0, "at_ms": 1_800, "for_ms": 3_000, "fault": {"shrink": {"order": order, "to": 1}}}),
        json!({"id": 1, "at_ms": 3_000, "for_ms": 300, "fault": {"shrink": {"order": order, "to": 2}}}),
        json!({"id": 2, "at_ms": 7_000, "for_ms": 1_200, "fault": {"shrink": {"order": order, "to": 2}}}),
    ];
    let stages = run_schedule(&squall, "raft", &["--time", "12s"], &schedule);
    for (id, gone) in [(0, json!(["n1", "n3"])), (2, json!(["n3"]))] {
        assert_eq!(
            find_stage(&stages, id, "applied")["resolved"]["resolved"]["state"]["removed"],
            gone
        );
        assert_eq!(find_stage(&stages, id, "probed")["probe"]["ok"], true, "{stages:?}");
        let proof = &find_stage(&stages, id, "healed")["probe"]["proof"];
        assert_eq!(proof["ok"], true, "they were taken in again: {stages:?}");
    }
    let reason = find_stage(&stages, 1, "skipped")["reason"].clone();
    assert!(
        reason.as_str().is_some_and(|reason| reason.contains("another fault has removed n1")),
        "{reason}"
    );
}

#[test]
#[ignore = "nightly: needs etcd"]
fn a_new_leader_of_an_external_system_is_detected_by_polling() {
    let Some(squall) = cluster_or_skip() else { return };
    if !check_installed("etcd", "etcd-server") {
        return;
    }
    let schedule = [
        json!({"id": 0, "at_ms": 1_500, "for_ms": 500, "when": {"leader-elected": {}}, "fault": {"pause": {"target": "source"}}}),
        json!({"id": 1, "at_ms": 2_000, "for_ms": 3_000, "fault": {"kill": {"target": "leader"}}}),
    ];
    let stages = run_with_triggers(&squall, "etcd", &schedule);
    let (applied, killed) = (find_stage(&stages, 0, "applied"), find_stage(&stages, 1, "applied"));
    let trigger = &applied["resolved"]["trigger"];
    assert!(trigger["held"] == false && trigger["latency_us"].as_u64() > Some(0), "{applied}");
    assert_eq!(trigger["node"], applied["resolved"]["resolved"]["nodes"][0]);
    assert_ne!(trigger["node"], killed["resolved"]["resolved"]["nodes"][0]);
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn an_operation_count_triggers_a_fault_and_an_unmet_trigger_skips_it() {
    let Some(squall) = cluster_or_skip() else { return };
    let schedule = [
        json!({"id": 0, "at_ms": 1_400, "for_ms": 500, "when": {"operations": {"completed": 400}}, "fault": {"pause": {"target": {"node": "n1"}}}}),
        json!({"id": 1, "at_ms": 1_400, "for_ms": 500, "when": {"append": {"nth": 1_000_000}}, "fault": {"kill": {"target": "source"}}}),
    ];
    let stages = run_with_triggers(&squall, "raft", &schedule);
    let applied = find_stage(&stages, 0, "applied");
    let trigger = &applied["resolved"]["trigger"];
    assert_eq!(
        (&trigger["event"], &trigger["held"]),
        (&json!("400 operations completed"), &json!(false))
    );
    let history = fs::read_to_string(squall.latest().join("history.jsonl")).expect("a history");
    let events = history.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let ended_before = events
        .filter(|event| {
            event["process"].is_u64()
                && event["type"] != "invoke"
                && event["time"].as_u64() < applied["time"].as_u64()
        })
        .count();
    assert!(ended_before >= 400, "{ended_before}");
    assert_eq!(
        find_stage(&stages, 1, "skipped")["reason"],
        "the fault's trigger (append number 1000000) did not occur in time"
    );
}

/// Uses one node, which never stands for election again. With three, a stall of the machine could
/// start an election.
#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_fault_that_waits_for_a_role_neither_delays_nor_shortens_another() {
    let Some(squall) = cluster_or_skip() else { return };
    let schedule = [
        json!({"id": 0, "at_ms": 2_000, "for_ms": 400, "fault": {"kill": {"target": "candidate"}}}),
        json!({"id": 1, "at_ms": 2_100, "for_ms": 500, "fault": {"pause": {"target": {"node": "n1"}}}}),
    ];
    let stages = run_schedule(&squall, "raft", &["--nodes", "1", "--time", "9s"], &schedule);
    let time =
        |id: u64, name: &str| find_stage(&stages, id, name)["time"].as_u64().expect("a time");
    assert!(time(1, "applied") < time(0, "skipped"), "{stages:?}");
    assert!(time(1, "healed") - time(1, "applied") >= 500_000_000, "{stages:?}");
}
