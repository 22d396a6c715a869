//! Membership faults on a real etcd cluster. Removed nodes rejoin as new members, and probes
//! confirm both changes.

use crate::common::{
    Squall, exit_code, final_readers, installed, play, said, sandbox_or_skip, stage,
};
use serde_json::{Value, json};

/// Runs `schedule` on three members and two spares, and asserts that the run is valid. Returns the
/// fault stages, or `None` if the test must be skipped.
fn run_with(schedule: &[Value]) -> Option<(Squall, Vec<Value>)> {
    let squall = sandbox_or_skip()?;
    if !installed("etcd", "etcd-server") {
        return None;
    }
    let stages = play(&squall, "etcd", &["--spares", "2", "--time", "10s"], schedule);
    let judged = squall.run(&["check", &squall.latest().display().to_string()]);
    assert_eq!(exit_code(&judged), 0, "{}", judged.text());
    assert_eq!(
        final_readers(&squall),
        ["n1", "n2", "n3"],
        "the members of the plan, and they alone"
    );
    Some((squall, stages))
}

fn fault(id: u64, at_ms: u64, fault: Value) -> Value {
    json!({"id": id, "at_ms": at_ms, "for_ms": 1_500, "fault": fault})
}

fn state(stages: &[Value], id: u64) -> Value {
    stage(stages, id, "applied")["resolved"]["resolved"]["state"].clone()
}

/// Returns, for each exit of `node` during the run, whether it was expected.
fn ends(squall: &Squall, node: &str) -> Vec<bool> {
    let history =
        std::fs::read_to_string(squall.latest().join("history.jsonl")).expect("a history");
    let events = history.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    events
        .filter(|event| event["f"] == "exit" && event["value"]["node"] == node)
        .map(|event| event["value"]["expected"] == true)
        .collect()
}

/// Returns the names of the data directories of the incarnations that `node` started empty.
fn lives(squall: &Squall, node: &str) -> Vec<String> {
    let data = squall.latest().join("nodes").join(node).join("data");
    let names = std::fs::read_dir(data).expect("a data folder").flatten();
    let mut lives: Vec<String> = names
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .filter(|name| name.starts_with("life-"))
        .collect();
    lives.sort();
    lives
}

#[test]
#[ignore = "needs etcd"]
fn a_member_that_is_taken_out_ends_and_comes_back_as_a_new_one() {
    let membership = json!({"membership": {"target": {"node": "n2"}}});
    let Some((squall, stages)) = run_with(&[fault(0, 1_500, membership)]) else {
        return;
    };
    assert_eq!(state(&stages, 0), json!({"removed": ["n2"]}));
    let out = said(&stages, 0, "probed");
    let removed = "reports the requested membership; n2 was removed from the cluster, and its \
                   process ended with";
    assert!(out.contains(removed), "{out}");
    let back = said(&stages, 0, "healed");
    assert!(
        back.contains("n2 rejoined as a new member without data, and is now a voter and serves"),
        "{back}"
    );
    assert!(
        ends(&squall, "n2").iter().all(|expected| *expected),
        "that it ended is no finding against it"
    );
    assert!(!lives(&squall, "n2").is_empty() && lives(&squall, "n1").is_empty());
}

#[test]
#[ignore = "nightly: needs etcd"]
fn a_leader_that_is_taken_out_is_followed_by_another_one() {
    let membership = json!({"membership": {"target": "leader"}});
    let Some((squall, stages)) = run_with(&[fault(0, 1_500, membership)]) else {
        return;
    };
    let applied = stage(&stages, 0, "applied");
    let led =
        applied["resolved"]["resolved"]["nodes"][0].as_str().expect("the leader of that moment");
    let out = said(&stages, 0, "probed");
    assert!(
        !out.contains(&format!("{led} reports the requested membership")),
        "whoever is left says so: {out}"
    );
    assert!(
        said(&stages, 0, "healed")
            .contains(&format!("{led} rejoined as a new member without data"))
    );
    assert!(!lives(&squall, led).is_empty());
}

#[test]
#[ignore = "nightly: needs etcd"]
fn a_cluster_shrinks_to_one_member_and_grows_back() {
    let shrink = json!({"shrink": {"order": ["n3", "n1", "n2"], "to": 1}});
    let Some((squall, stages)) = run_with(&[fault(0, 1_500, shrink)]) else {
        return;
    };
    assert_eq!(state(&stages, 0), json!({"removed": ["n1", "n2"]}));
    let out = said(&stages, 0, "probed");
    assert!(
        out.contains("n3 reports the requested membership")
            && out.contains("n1 was removed")
            && out.contains("n2 was removed"),
        "{out}"
    );
    let back = said(&stages, 0, "healed");
    for node in ["n1", "n2"] {
        assert!(back.contains(&format!("{node} rejoined as a new member without data")), "{back}");
        assert!(ends(&squall, node).iter().all(|expected| *expected));
    }
    assert!(lives(&squall, "n3").is_empty(), "it stayed");
}

#[test]
#[ignore = "nightly: needs etcd"]
fn a_dead_member_is_replaced_by_a_node_that_was_never_there() {
    let replace = json!({"replace": {"target": {"node": "n2"}}});
    let Some((squall, stages)) = run_with(&[fault(0, 1_500, replace)]) else {
        return;
    };
    assert_eq!(state(&stages, 0), json!({"down": ["n2"], "removed": ["n2"], "joined": ["n4"]}));
    let replaced = said(&stages, 0, "probed");
    assert!(
        replaced.contains("n4 joined for the first time, and is now a voter and serves"),
        "{replaced}"
    );
    let back = said(&stages, 0, "healed");
    assert!(
        back.contains("n2 rejoined as a new member without data")
            && back.contains("n4 was removed"),
        "{back}"
    );
    assert!(ends(&squall, "n2").iter().all(|expected| *expected));
}

#[test]
#[ignore = "nightly: needs etcd"]
fn a_cluster_grows_by_members_that_it_announces_and_lets_them_go() {
    let Some((squall, stages)) = run_with(&[fault(0, 1_500, json!({"grow": {"by": 2}}))]) else {
        return;
    };
    assert_eq!(state(&stages, 0), json!({"joined": ["n4", "n5"]}));
    let (grown, shrunk) = (said(&stages, 0, "probed"), said(&stages, 0, "healed"));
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
        assert!(ends(&squall, node).iter().all(|expected| *expected));
    }
}
