//! Tests the Raft store with real processes: elections, kills, torn logs and member replacement
//! after data loss.

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;

use serde_json::{Value, json};

use crate::cluster::{NodeProcessCluster, eventually};

const OPTIONS: [&str; 6] =
    ["--election-ms", "150", "--heartbeat-ms", "30", "--snapshot-every", "40"];

fn start_raft_cluster(count: usize) -> NodeProcessCluster {
    let mut cluster = NodeProcessCluster::with_store("raft", count, &OPTIONS);
    (0..count).for_each(|node| cluster.start(node));
    cluster
}

fn status(cluster: &NodeProcessCluster, node: usize) -> Option<Value> {
    cluster.try_client(node)?.status().ok()
}

/// Waits until all of `nodes` agree on a leader among them, and returns it.
fn wait_for_leader(cluster: &NodeProcessCluster, nodes: &[usize]) -> usize {
    eventually("an election", || {
        let statuses: Vec<Value> =
            nodes.iter().map(|node| status(cluster, *node)).collect::<Option<_>>()?;
        let at = statuses.iter().position(|status| status["role"] == "leader")?;
        let name = &statuses[at]["node"];
        statuses.iter().all(|status| status["leader"] == *name).then_some(nodes[at])
    })
}

/// Retries a request at the current leader until it succeeds. The session makes it take effect
/// once.
fn request_in_session(
    cluster: &NodeProcessCluster,
    nodes: &[usize],
    session: &Value,
    seq: u64,
    body: &Value,
) -> Value {
    eventually("an answer", || {
        let header = json!({"client": "c1", "seq": seq, "session": session});
        let reply = cluster
            .try_client(wait_for_leader(cluster, nodes))?
            .request_with_header(header, body)
            .ok()?;
        (reply["failed"].is_null() && reply["unknown"].is_null()).then_some(reply)
    })
}

fn read(cluster: &NodeProcessCluster, nodes: &[usize], key: &str) -> Value {
    let reply = request_in_session(cluster, nodes, &Value::Null, 0, &json!({"get": {"key": key}}));
    reply["value"]["value"].clone()
}

fn open_session(cluster: &NodeProcessCluster, nodes: &[usize]) -> Value {
    let reply = request_in_session(cluster, nodes, &Value::Null, 1, &json!({"session": {}}));
    reply["session"]["id"].clone()
}

#[test]
fn three_nodes_elect_one_leader_and_the_others_name_it() {
    let cluster = start_raft_cluster(3);
    let leader = wait_for_leader(&cluster, &[0, 1, 2]);
    let refused = cluster.client((leader + 1) % 3).put("k", "1");
    assert_eq!(refused["failed"]["kind"], "not-leader", "{refused}");
    assert_eq!(refused["failed"]["leader"], format!("n{}", leader + 1));
    let stored = cluster.client(leader).put("k", "1");
    assert_eq!(stored["stored"]["version"][1], "log", "{stored}");
    assert_eq!(cluster.client(leader).get("k")["value"]["value"], "1");
}

#[test]
fn acknowledged_writes_survive_repeated_kill_9_of_the_leader() {
    let mut cluster = start_raft_cluster(3);
    let all = [0, 1, 2];
    let session = open_session(&cluster, &all);
    for round in 0..4_u64 {
        for number in 0..25 {
            let seq = 2 + round * 25 + number;
            request_in_session(
                &cluster,
                &all,
                &session,
                seq,
                &json!({"append": {"key": "log", "value": format!("<{seq}>")}}),
            );
        }
        let victim = wait_for_leader(&cluster, &all);
        cluster.kill(victim);
        let others: Vec<usize> = all.into_iter().filter(|node| *node != victim).collect();
        wait_for_leader(&cluster, &others);
        cluster.start(victim);
    }
    let expected: String = (2..102).map(|seq| format!("<{seq}>")).collect();
    assert_eq!(read(&cluster, &all, "log"), expected);
    for node in all {
        let trace = cluster.trace_text(node);
        assert!(trace.contains(r#""kind":"snap_take""#), "node {node} never took a snapshot");
        assert!(trace.lines().all(|line| serde_json::from_str::<Value>(line).is_ok()));
    }
}

#[test]
fn all_killed_at_once_and_torn_tails_lose_nothing() {
    let mut cluster = start_raft_cluster(3);
    let all = [0, 1, 2];
    let session = open_session(&cluster, &all);
    for seq in 2..30 {
        request_in_session(
            &cluster,
            &all,
            &session,
            seq,
            &json!({"put": {"key": "k", "value": seq.to_string()}}),
        );
    }
    all.iter().for_each(|node| cluster.kill(*node));
    for node in all {
        // Append the start of a batch header to simulate a torn write.
        let log = OpenOptions::new().write(true).open(cluster.data_dir(node).join("wal")).unwrap();
        let length = log.metadata().unwrap().len();
        log.write_all_at(b"\xffSQWAL\xfe\x00\x00\x01\x00\x20\x00\x00\xff\xff", length).unwrap();
    }
    all.iter().for_each(|node| cluster.start(*node));
    assert_eq!(read(&cluster, &all, "k"), "29");
    let again = request_in_session(
        &cluster,
        &all,
        &session,
        29,
        &json!({"put": {"key": "k", "value": "other"}}),
    );
    assert!(again["stored"].is_object(), "{again}");
    assert_eq!(read(&cluster, &all, "k"), "29", "the last command of the session, sent again");
}

#[test]
fn a_member_that_lost_its_data_is_refused_and_comes_back_under_a_new_id() {
    let mut cluster = start_raft_cluster(3);
    let all = [0, 1, 2];
    cluster.client(wait_for_leader(&cluster, &all)).put("k", "1");
    let victim = (wait_for_leader(&cluster, &all) + 1) % 3;
    let name = format!("n{}", victim + 1);
    cluster.kill(victim);
    std::fs::remove_dir_all(cluster.data_dir(victim)).unwrap();
    let (code, line) = cluster.run_until_exit(victim);
    assert_eq!(code, 255);
    assert!(
        line.contains(&format!("knows member `{name}` with a different data directory")),
        "{line}"
    );
    std::fs::remove_dir_all(cluster.data_dir(victim)).unwrap();
    let fresh = format!("{name}.2");
    cluster.start_with_options(victim, &["--join", "--member", &fresh]);
    let others: Vec<usize> = all.into_iter().filter(|node| *node != victim).collect();
    let body = json!({"change": {"add": [fresh], "remove": [name]}});
    eventually("the change", || {
        let at = wait_for_leader(&cluster, &others);
        let reply = cluster.try_client(at)?.request_with_header(json!({}), &body).ok()?;
        let voters = status(&cluster, at)?["voters"].clone();
        (reply["members"].is_object() || voters.as_array()?.contains(&json!(fresh))).then_some(())
    });
    eventually("the new member to vote and follow", || {
        let status = status(&cluster, victim)?;
        (status["member"] == json!(fresh)
            && status["role"] == "follower"
            && status["applied"] == status["last"])
            .then_some(())
    });
    assert_eq!(read(&cluster, &all, "k"), "1");
}
