//! Membership faults on a real etcd cluster. Removed nodes rejoin as new members, and probes
//! confirm both changes.

use crate::common::{
    Squall, check_installed, cluster_or_skip, exit_code, final_readers, find_stage, probe_messages,
    run_schedule,
};
use serde_json::{Value, json};

/// Runs `schedule` on three members and two spares, and asserts that the run is valid. Returns the
/// fault stages, or `None` if the test must be skipped.
fn run_etcd_schedule(schedule: &[Value]) -> Option<(Squall, Vec<Value>)> {
    let squall = cluster_or_skip()?;
    if !check_installed("etcd", "etcd-server") {
        return None;
    }
    let stages = run_schedule(&squall, "etcd", &["--spares", "2", "--time", "10s"], schedule);
    let checked = squall.run(&["check", &squall.latest().display().to_string()]);
    assert_eq!(exit_code(&checked), 0, "{}", checked.text());
    assert_eq!(
        final_readers(&squall),
        ["n1", "n2", "n3"],
        "the members of the plan, and they alone"
    );
    Some((squall, stages))
}

fn injection(id: u64, at_ms: u64, fault: Value) -> Value {
    json!({"id": id, "at_ms": at_ms, "for_ms": 1_500, "fault": fault})
}

fn applied_state(stages: &[Value], id: u64) -> Value {
    find_stage(stages, id, "applied")["resolved"]["resolved"]["state"].clone()
}

/// Returns, for each exit of `node` during the run, whether it was expected.
fn exits_expected(squall: &Squall, node: &str) -> Vec<bool> {
    let history =
        std::fs::read_to_string(squall.latest().join("history.jsonl")).expect("a history");
    let events = history.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    events
        .filter(|event| event["f"] == "exit" && event["value"]["node"] == node)
        .map(|event| event["value"]["expected"] == true)
        .collect()
}

/// Returns the names of the data directories of the incarnations that `node` started empty.
fn incarnation_dirs(squall: &Squall, node: &str) -> Vec<String> {
    let data = squall.latest().join("nodes").join(node).join("data");
    let names = std::fs::read_dir(data).expect("a data folder").flatten();
    let mut dirs: Vec<String> = names
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .filter(|name| name.starts_with("life-"))
        .collect();
    dirs.sort();
    dirs
}

#[test]
#[ignore = "needs etcd"]
fn a_removed_member_exits_and_rejoins_as_a_new_member() {
    let membership = json!({"membership": {"target": {"node": "n2"}}});
    let Some((squall, stages)) = run_etcd_schedule(&[injection(0, 1_500, membership)]) else {
        return;
    };
    assert_eq!(applied_state(&stages, 0), json!({"removed": ["n2"]}));
    let probed = probe_messages(&stages, 0, "probed");
    let removed = "reports the requested membership; n2 was removed from the cluster, and its \
                   process ended with";
    assert!(probed.contains(removed), "{probed}");
    let healed = probe_messages(&stages, 0, "healed");
    assert!(
        healed.contains("n2 rejoined as a new member without data, and is now a voter and serves"),
        "{healed}"
    );
    assert!(
        exits_expected(&squall, "n2").iter().all(|expected| *expected),
        "that it ended is no finding against it"
    );
    assert!(
        !incarnation_dirs(&squall, "n2").is_empty() && incarnation_dirs(&squall, "n1").is_empty()
    );
}

#[test]
#[ignore = "nightly: needs etcd"]
fn a_node_is_started_if_its_join_command_fails_but_takes_effect() {
    let Some(squall) = cluster_or_skip() else { return };
    if !check_installed("etcd", "etcd-server") {
        return;
    }
    assert_eq!(exit_code(&squall.run(&["init", "etcd"])), 0);
    let file = squall.dir().join("etcd.toml");
    let text = std::fs::read_to_string(&file).expect("the template");
    let failing = text.replace("\n'''\nleave", "; exit 28\n'''\nleave");
    assert_ne!(failing, text, "the template has changed");
    std::fs::write(&file, failing).expect("a cluster file");
    let membership = injection(0, 1_500, json!({"membership": {"target": {"node": "n2"}}}));
    let stages = run_schedule(&squall, "etcd.toml", &["--time", "10s"], &[membership]);
    let healed = probe_messages(&stages, 0, "healed");
    assert!(healed.contains("n2 rejoined as a new member without data"), "{healed}");
}

#[test]
#[ignore = "nightly: needs etcd"]
fn a_removed_leader_is_succeeded_by_another_member() {
    let membership = json!({"membership": {"target": "leader"}});
    let Some((squall, stages)) = run_etcd_schedule(&[injection(0, 1_500, membership)]) else {
        return;
    };
    let applied = find_stage(&stages, 0, "applied");
    let leader =
        applied["resolved"]["resolved"]["nodes"][0].as_str().expect("the leader of that moment");
    let probed = probe_messages(&stages, 0, "probed");
    assert!(
        !probed.contains(&format!("{leader} reports the requested membership")),
        "whoever is left says so: {probed}"
    );
    assert!(
        probe_messages(&stages, 0, "healed")
            .contains(&format!("{leader} rejoined as a new member without data"))
    );
    assert!(!incarnation_dirs(&squall, leader).is_empty());
}

#[test]
#[ignore = "nightly: needs etcd"]
fn a_cluster_shrinks_to_one_member_and_grows_back() {
    let shrink = json!({"shrink": {"order": ["n3", "n1", "n2"], "to": 1}});
    let Some((squall, stages)) = run_etcd_schedule(&[injection(0, 1_500, shrink)]) else {
        return;
    };
    assert_eq!(applied_state(&stages, 0), json!({"removed": ["n1", "n2"]}));
    let probed = probe_messages(&stages, 0, "probed");
    assert!(
        probed.contains("n3 reports the requested membership")
            && probed.contains("n1 was removed")
            && probed.contains("n2 was removed"),
        "{probed}"
    );
    let healed = probe_messages(&stages, 0, "healed");
    for node in ["n1", "n2"] {
        assert!(
            healed.contains(&format!("{node} rejoined as a new member without data")),
            "{healed}"
        );
        assert!(exits_expected(&squall, node).iter().all(|expected| *expected));
    }
    assert!(incarnation_dirs(&squall, "n3").is_empty(), "it stayed");
}

#[test]
#[ignore = "nightly: needs etcd"]
fn a_dead_member_is_replaced_by_a_spare_node() {
    let replace = json!({"replace": {"target": {"node": "n2"}}});
    let Some((squall, stages)) = run_etcd_schedule(&[injection(0, 1_500, replace)]) else {
        return;
    };
    assert_eq!(
        applied_state(&stages, 0),
        json!({"down": ["n2"], "removed": ["n2"], "joined": ["n4"]})
    );
    let replaced = probe_messages(&stages, 0, "probed");
    assert!(
        replaced.contains("n4 joined for the first time, and is now a voter and serves"),
        "{replaced}"
    );
    let healed = probe_messages(&stages, 0, "healed");
    assert!(
        healed.contains("n2 rejoined as a new member without data")
            && healed.contains("n4 was removed"),
        "{healed}"
    );
    assert!(exits_expected(&squall, "n2").iter().all(|expected| *expected));
}

#[test]
#[ignore = "nightly: needs etcd"]
fn a_cluster_grows_by_spare_nodes_and_shrinks_back() {
    let Some((squall, stages)) =
        run_etcd_schedule(&[injection(0, 1_500, json!({"grow": {"by": 2}}))])
    else {
        return;
    };
    assert_eq!(applied_state(&stages, 0), json!({"joined": ["n4", "n5"]}));
    let (grown, shrunk) =
        (probe_messages(&stages, 0, "probed"), probe_messages(&stages, 0, "healed"));
    for node in ["n4", "n5"] {
        assert!(
            grown.contains(&format!(
                "{node} joined for the first time, and is now a voter and serves"
            )),
            "{grown}"
        );
        assert!(
            shrunk.contains(&format!(
                "{node} was removed from the cluster, and its process ended with"
            )),
            "{shrunk}"
        );
        assert!(exits_expected(&squall, node).iter().all(|expected| *expected));
    }
}
