//! Tests of the etcd adapter: command lines, request encoding and response classification. One test
//! runs against a real etcd, if it is installed.

use std::io::Write;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use squall_workloads::{
    ClientFunction, ClientOperation, ClientOutcome, IdempotencyKey, ObservedValue,
    OperationArgument, OperationError,
};

use super::super::NodeJoinInfo;
use super::client::{encode_operation, to_outcome};
use super::http::{HttpError, HttpResponse};
use super::program::parse_version;
use super::status::parse_status;
use super::*;

fn etcd_system(settings: EtcdSettings) -> Etcd {
    Etcd { settings, program: "/usr/bin/etcd".into(), version: "3.4.23".into(), heartbeat_ms: 100 }
}

fn linearizable_settings() -> EtcdSettings {
    EtcdSettings { nodes: 3, serializable: false }
}

fn member(id: &str, address: [u8; 4]) -> Member {
    Member { id: id.into(), address: address.into() }
}

#[test]
fn the_last_membership_change_waits_for_other_faults_to_end() {
    let etcd = etcd_system(linearizable_settings());
    let end = tokio::time::Instant::now();
    let (before, after) = (end - Duration::from_secs(3), end + Duration::from_secs(3));
    let waits = |moved| etcd.last_change_deadline(end, moved).map(|deadline| deadline - end);
    assert_eq!(waits(None), Some(members::CHANGE_TIMEOUT));
    assert_eq!(waits(Some(before)), Some(members::CHANGE_TIMEOUT));
    assert_eq!(waits(Some(after)), Some(members::CHANGE_TIMEOUT + Duration::from_secs(3)));
}

#[test]
fn heartbeat_and_election_timeout_grow_with_the_latency() {
    let members = [member("n1", [10, 0, 0, 1])];
    let files =
        NodeFiles { data: "/run/n1/data".into(), trace: "/run/n1/trace".into(), gate: None };
    let timing = |latency_ms: u64| {
        let etcd = etcd_system(linearizable_settings()).with_latency(latency_ms);
        let args = etcd.command(&members[0], NodePeers::from(&members[..]), &files).args;
        let flag_value =
            |flag: &str| args.iter().find_map(|arg| arg.strip_prefix(flag)?.parse().ok());
        (flag_value("--heartbeat-interval="), flag_value("--election-timeout="))
    };
    assert_eq!(timing(50), (Some(100), Some(1_000)), "its defaults have room for that");
    assert_eq!(timing(100), (Some(200), Some(2_000)));
}

#[test]
fn starts_a_member_with_flags_that_every_release_knows() {
    let members = [member("n1", [10, 0, 0, 1]), member("n2", [10, 0, 0, 2])];
    let files =
        NodeFiles { data: "/run/n1/data".into(), trace: "/run/n1/trace".into(), gate: None };
    let command = etcd_system(linearizable_settings()).command(
        &members[0],
        NodePeers::from(&members[..]),
        &files,
    );
    let expected = "/usr/bin/etcd --name=n1 --data-dir=/run/n1/data --listen-peer-urls=http://10.0.0.1:2380 \
         --initial-advertise-peer-urls=http://10.0.0.1:2380 --listen-client-urls=http://10.0.0.1:2379 \
         --advertise-client-urls=http://10.0.0.1:2379 --initial-cluster=n1=http://10.0.0.1:2380,n2=http://10.0.0.2:2380 \
         --initial-cluster-state=new --heartbeat-interval=100 --election-timeout=1000 --logger=zap --log-outputs=stderr";
    assert_eq!(command.display_line(), expected);
    assert_eq!(
        command.env.contains_key("ETCD_UNSUPPORTED_ARCH"),
        std::env::consts::ARCH != "x86_64"
    );
}

#[test]
fn a_joining_node_gets_an_empty_directory_and_the_current_members() {
    let members = [member("n1", [10, 0, 0, 1]), member("n4", [10, 0, 0, 4])];
    let files =
        NodeFiles { data: "/run/n4/data".into(), trace: "/run/n4/trace".into(), gate: None };
    let entry = NodeJoinInfo { life: 2, members: members.to_vec() };
    let peers = NodePeers { founders: &members[..1], spares: &members[1..], entry: Some(&entry) };
    let line =
        etcd_system(linearizable_settings()).command(&members[1], peers, &files).display_line();
    for flag in [
        "--data-dir=/run/n4/data/life-2",
        "--initial-cluster=n1=http://10.0.0.1:2380,n4=http://10.0.0.4:2380",
        "--initial-cluster-state=existing",
    ] {
        assert!(line.contains(flag), "{line}");
    }
}

#[test]
fn describes_its_version_and_read_mode() {
    assert_eq!(etcd_system(linearizable_settings()).describe(), "etcd 3.4.23, linearizable reads");
    assert_eq!(
        etcd_system(EtcdSettings { serializable: true, ..linearizable_settings() }).describe(),
        "etcd 3.4.23, serializable reads"
    );
}

#[test]
fn rejects_invalid_settings() {
    assert_eq!(linearizable_settings().validate(), Ok(()));
    assert_eq!(
        EtcdSettings { nodes: 0, ..linearizable_settings() }.validate(),
        Err("--nodes 0: the number of nodes must be between 1 and 100".into())
    );
    assert!(
        serde_json::from_value::<EtcdSettings>(
            json!({"nodes": 3, "serializable": false, "serialisable": true})
        )
        .is_err()
    );
}

#[test]
fn accepts_only_etcd_3_4_or_newer() {
    let parse = |text: &str| parse_version(text).map_err(|error| error.to_string());
    assert_eq!(
        parse("etcd Version: 3.4.23\nGit SHA: Not provided\nGo Version: go1.19.8\n"),
        Ok("3.4.23".into())
    );
    assert_eq!(parse("etcd Version: 3.6.0-rc.1\u{1b}[0m\r\n"), Ok("3.6.0-rc.1[0m".into()));
    assert_eq!(
        parse("etcd Version: 3.3.25\n"),
        Err("found etcd 3.3, but Squall needs 3.4 or newer".into())
    );
    for other in ["", "\n", "redis 7.0.15", "etcd Version: ", "etcd Version: three.four"] {
        assert!(
            parse(other).is_err_and(|error| error.starts_with("cannot find an etcd version in")),
            "{other:?}"
        );
    }
}

#[test]
fn encodes_requests_as_json_with_base64() {
    let read = ClientOperation::read("k3");
    assert_eq!(encode_operation(&read, false), Some(("/v3/kv/range", r#"{"key":"azM="}"#.into())));
    assert_eq!(
        encode_operation(&read, true),
        Some(("/v3/kv/range", r#"{"key":"azM=","serializable":true}"#.into()))
    );
    for serializable in [false, true] {
        let write = encode_operation(&ClientOperation::write("k3", -17), serializable);
        assert_eq!(write, Some(("/v3/kv/put", r#"{"key":"azM=","value":"LTE3"}"#.into())));
    }
    let delete = ClientOperation { f: ClientFunction::Write, ..read };
    let expected = ("/v3/kv/deleterange", r#"{"key":"azM="}"#.into());
    assert_eq!(encode_operation(&delete, false), Some(expected));
}

#[test]
fn reads_what_a_key_holds() {
    let header = r#""header":{"cluster_id":"5111859115292664513","member_id":"5414261587599942591","revision":"2","raft_term":"2"}"#;
    let read = |rest: &str| {
        to_outcome(
            &ClientOperation::read("k3"),
            Ok(HttpResponse::new(200, format!("{{{header}{rest}}}"))),
        )
    };
    assert_eq!(read(""), ClientOutcome::Ok(ObservedValue::Nothing));
    let held = |value: &str| {
        format!(
            r#","kvs":[{{"key":"azM=","create_revision":"2","version":"1"{value}}}],"count":"1""#
        )
    };
    assert_eq!(read(&held(r#","value":"LTE3""#)), ClientOutcome::Ok(ObservedValue::Number(-17)));
    assert_eq!(read(&held("")), ClientOutcome::Ok(ObservedValue::Foreign(String::new())));
    assert_eq!(
        read(&held(r#","value":"/////w==""#)),
        ClientOutcome::Ok(ObservedValue::Foreign("\u{fffd}".repeat(4)))
    );
    assert_eq!(
        read(r#","kvs":[{"key":"azQ=","value":"LTE3"}]"#),
        ClientOutcome::Ok(ObservedValue::Foreign("(values of other keys)".into()))
    );
    assert_eq!(
        to_outcome(
            &ClientOperation::write("k3", 1),
            Ok(HttpResponse::new(200, format!("{{{header}}}")))
        ),
        ClientOutcome::Ok(ObservedValue::Nothing)
    );
}

/// A read that errors always counts as failed. A write does only if etcd rejects it before
/// proposing it.
#[test]
fn distinguishes_definite_failures_from_indeterminate_ones() {
    let refused = |code: u32, message: &str| {
        format!(r#"{{"error":"{message}","message":"{message}","code":{code}}}"#)
    };
    let replies = [
        ("failed invalid-argument", 400, refused(3, "etcdserver: key is not provided")),
        ("failed invalid-argument", 400, refused(3, "etcdserver: request is too large")),
        ("failed permission-denied", 403, refused(7, "etcdserver: permission denied")),
        ("failed unimplemented", 501, refused(12, "Method Not Allowed")),
        ("failed unauthenticated", 401, refused(16, "etcdserver: invalid auth token")),
        ("failed resource-exhausted", 429, refused(8, "etcdserver: too many requests")),
        ("failed unavailable", 503, refused(14, "etcdserver: rpc not supported for learner")),
        (
            "unknown resource-exhausted",
            429,
            refused(8, "etcdserver: mvcc: database space exceeded"),
        ),
        ("unknown unavailable", 503, refused(14, "etcdserver: request timed out")),
        (
            "unknown unavailable",
            503,
            refused(14, "etcdserver: request timed out, possibly due to previous leader failure"),
        ),
        ("unknown unavailable", 503, refused(14, "etcdserver: leader changed")),
        ("unknown unavailable", 503, refused(14, "etcdserver: no leader")),
        ("unknown unavailable", 503, refused(14, "etcdserver: server stopped")),
        ("unknown deadline-exceeded", 504, refused(4, "context deadline exceeded")),
        ("unknown unknown-error", 500, refused(2, "context deadline exceeded")),
        ("unknown data-loss", 500, refused(15, "etcdserver: corrupt cluster")),
        // The error format of etcd 3.6's gateway.
        (
            "unknown unavailable",
            503,
            r#"{"code":14,"message":"etcdserver: request timed out","details":[]}"#.into(),
        ),
        ("unknown grpc-4294967295", 500, refused(u32::MAX, "?")),
        ("unknown http-502", 502, "<html>".into()),
        ("unknown http-404", 404, "404 page not found".into()),
        ("unknown malformed-reply", 200, String::new()),
        ("unknown malformed-reply", 200, "{}".into()),
        ("unknown malformed-reply", 200, "[".repeat(100_000)),
        ("unknown malformed-reply", 200, r#"{"header":{},"kvs":7}"#.into()),
    ];
    for (expected, status, body) in replies {
        let classify = |operation| {
            describe_outcome(to_outcome(&operation, Ok(HttpResponse::new(status, &body))))
        };
        assert_eq!(classify(ClientOperation::write("k", 1)), expected, "{body:.100}");
        assert_eq!(
            classify(ClientOperation::read("k")).split_once(' '),
            Some(("failed", expected.split_once(' ').expect("two words").1))
        );
    }
    let errors = [
        ("timeout", std::io::ErrorKind::TimedOut),
        ("connection-lost", std::io::ErrorKind::ConnectionReset),
        ("connection-lost", std::io::ErrorKind::BrokenPipe),
        ("connection-lost", std::io::ErrorKind::UnexpectedEof),
    ];
    for (kind, error) in errors {
        let classify = |operation| {
            describe_outcome(to_outcome(&operation, Err(std::io::Error::from(error).into())))
        };
        assert_eq!(classify(ClientOperation::write("k", 1)), format!("unknown {kind}"));
        assert_eq!(classify(ClientOperation::read("k")), format!("failed {kind}"));
    }
    let malformed = to_outcome(&ClientOperation::write("k", 1), Err(HttpError::TooLong("body")));
    assert_eq!(describe_outcome(malformed), "unknown malformed-reply");
}

#[test]
fn rejects_a_value_with_invalid_base64() {
    let body = r#"{"header":{},"kvs":[{"key":"azM=","value":"LTE*"}]}"#;
    assert_eq!(
        describe_outcome(to_outcome(
            &ClientOperation::read("k3"),
            Ok(HttpResponse::new(200, body))
        )),
        "failed malformed-reply"
    );
}

fn describe_outcome(outcome: ClientOutcome) -> String {
    match outcome {
        ClientOutcome::Ok(seen) => format!("{seen:?}"),
        ClientOutcome::Failed(OperationError { kind, seen: Some(seen), .. }) => {
            format!("failed {kind}, saw {seen:?}")
        }
        ClientOutcome::Failed(note) => format!("failed {}", note.kind),
        ClientOutcome::Unknown(note) => format!("unknown {}", note.kind),
    }
}

#[test]
fn is_ready_only_with_a_leader_and_a_majority() {
    let mut fields = json!({
        "header": {"cluster_id": "5111859115292664513", "member_id": "6537016272503762638", "revision": "2", "raft_term": "3"},
        "version": "3.4.23", "dbSize": "20480", "leader": "2537420772893698413", "raftIndex": "12", "raftTerm": "3",
        "raftAppliedIndex": "11", "dbSizeInUse": "16384",
    });
    let healthy = || Ok(HttpResponse::new(200, r#"{"health":"true","reason":""}"#));
    let status =
        |fields: &Value, health| node_status(&parse_status(fields).expect("a standing"), health);
    let ready = status(&fields, healthy());
    assert!(ready.ready);
    assert_eq!(ready.said, "member 5ab825aa4d88eece, leader 2336babfc606a96d, healthy");
    let metrics = [
        ("db_size_bytes", 20480),
        ("raft_applied_index", 11),
        ("raft_index", 12),
        ("raft_term", 3),
        ("revision", 2),
    ];
    assert_eq!(ready.figures, metrics.map(|(name, value)| (name.to_owned(), value)).into());

    let cut_off = status(&fields, Ok(HttpResponse::new(503, r#"{"health":"false"}"#)));
    assert!(!cut_off.ready);
    assert_eq!(
        cut_off.said,
        r#"member 5ab825aa4d88eece, leader 2336babfc606a96d, not healthy: {"health":"false"}"#
    );
    assert!(!status(&fields, Err(HttpError::TooLong("head"))).ready);

    fields.as_object_mut().expect("an object").remove("leader");
    let leaderless = status(&fields, healthy());
    assert!(!leaderless.ready);
    assert_eq!(leaderless.said, "member 5ab825aa4d88eece, no leader, healthy");
    assert_eq!(parse_status(&json!({"header": {}})), None);
    assert_eq!(parse_status(&json!([1])), None);
}

/// An etcd process that is killed on drop.
struct EtcdProcess {
    child: Child,
    _dir: tempfile::TempDir,
}

impl EtcdProcess {
    fn start(etcd: &Etcd, member: &Member) -> EtcdProcess {
        let dir = tempfile::tempdir().expect("a temporary folder can be made");
        let files = NodeFiles {
            data: dir.path().join("data"),
            trace: dir.path().join("trace"),
            gate: None,
        };
        let command = etcd.command(member, NodePeers::from(std::slice::from_ref(member)), &files);
        let mut process = Command::new(&command.program);
        process
            .args(&command.args)
            .env_clear()
            .envs(&command.env)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        EtcdProcess { child: process.spawn().expect("etcd can be started"), _dir: dir }
    }

    /// Waits until all threads have stopped. SIGSTOP only takes effect when a thread is next
    /// scheduled, which can be late on a loaded machine.
    async fn wait_until_stopped(&self) {
        let start = Instant::now();
        let tasks = format!("/proc/{}/task", self.child.id());
        let is_running = |task: std::fs::DirEntry| {
            let stat = std::fs::read_to_string(task.path().join("stat")).unwrap_or_default();
            stat.rsplit(") ").next().is_some_and(|rest| !rest.starts_with('T'))
        };
        while std::fs::read_dir(&tasks).expect("it has threads").flatten().any(is_running) {
            assert!(start.elapsed() < Duration::from_secs(10), "etcd is not stopped after 10 s");
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.child.id().try_into().expect("a pid fits 31 bits"));
        kill(pid, signal).expect("the node is our child");
    }
}

impl Drop for EtcdProcess {
    fn drop(&mut self) {
        // SIGKILL also works on a stopped process.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Polls until the member is ready, for up to 30 s, because elections are slow under load.
async fn wait_until_ready(etcd: &Etcd, member: &Member) -> NodeStatus {
    let start = Instant::now();
    loop {
        let status = etcd.status(member).await;
        match status {
            Ok(status) if status.ready => return status,
            last => assert!(
                start.elapsed() < Duration::from_secs(30),
                "etcd is not ready after 30 s: {last:?}"
            ),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn perform_operation(
    client: &mut dyn StoreClient,
    operation: ClientOperation,
    deadline: Duration,
) -> String {
    let request = operation.into();
    match client.prepare(&request, IdempotencyKey(1), Duration::from_secs(5)).await {
        Ok(()) => describe_outcome(client.perform(&request, deadline).await.0),
        Err(note) => format!("not sent: {}", note.kind),
    }
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn a_real_etcd_is_started_queried_paused_and_killed() {
    let etcd = match Etcd::open(EtcdSettings { nodes: 1, serializable: false }) {
        Ok(etcd) => etcd,
        Err(reason) => {
            let not_packaged = std::env::var("SQUALL_NOT_PACKAGED").unwrap_or_default();
            assert!(not_packaged.contains("etcd-server"), "{reason:#}");
            let _ = writeln!(std::io::stderr(), "skipped: {reason:#}");
            return;
        }
    };
    // The address is derived from the PID, so that concurrent test processes do not collide.
    let [.., high, low] = std::process::id().to_be_bytes();
    let member = member("n1", [127, 77, high, low]);
    let long = Duration::from_secs(5);
    let mut client = etcd.client(&member, "c1");
    assert_eq!(
        perform_operation(&mut *client, ClientOperation::read("k"), long).await,
        "not sent: unreachable"
    );

    let node = EtcdProcess::start(&etcd, &member);
    let status = wait_until_ready(&etcd, &member).await;
    assert!(status.figures["db_size_bytes"] > 0, "{status:?}");
    assert_eq!(etcd.is_leader(&member).await.expect("it answers"), Some(true));
    assert_eq!(perform_operation(&mut *client, ClientOperation::read("k"), long).await, "Nothing");
    assert_eq!(
        perform_operation(&mut *client, ClientOperation::write("k", 7), long).await,
        "Nothing"
    );
    let cas = |expected, new| {
        ClientOperation::new(ClientFunction::Cas, "c", OperationArgument::Pair(expected, new))
    };
    for (operation, expected) in [
        (cas(Some(1), 2), "failed mismatch, saw Nothing"),
        (cas(None, 1), "Nothing"),
        (cas(None, 2), "failed mismatch, saw Number(1)"),
        (cas(Some(1), 3), "Nothing"),
        (ClientOperation::read("c"), "Number(3)"),
    ] {
        assert_eq!(
            perform_operation(&mut *client, operation.clone(), long).await,
            expected,
            "{operation}"
        );
    }
    let serializable = Etcd {
        settings: EtcdSettings { nodes: 1, serializable: true },
        program: etcd.program.clone(),
        version: etcd.version.clone(),
        heartbeat_ms: 100,
    };
    let mut serializable = serializable.client(&member, "c2");
    for client in [&mut client, &mut serializable] {
        assert_eq!(
            perform_operation(&mut **client, ClientOperation::read("k"), long).await,
            "Number(7)"
        );
    }

    node.signal(Signal::SIGSTOP);
    node.wait_until_stopped().await;
    assert_eq!(
        perform_operation(&mut *client, ClientOperation::write("k", 8), Duration::from_millis(200))
            .await,
        "unknown timeout"
    );
    client.abandon();
    assert_eq!(
        perform_operation(&mut *client, ClientOperation::read("k"), Duration::from_millis(200))
            .await,
        "failed timeout"
    );
    node.signal(Signal::SIGCONT);
    wait_until_ready(&etcd, &member).await;
    let after = perform_operation(&mut *client, ClientOperation::read("k"), long).await;
    assert!(
        ["Number(7)", "Number(8)"].contains(&after.as_str()),
        "the write in doubt may have happened, and nothing else: {after}"
    );

    // The connection is stale. The client must notice that before it sends the write.
    drop(node);
    assert_eq!(
        perform_operation(&mut *client, ClientOperation::write("k", 9), long).await,
        "not sent: unreachable"
    );
    assert!(etcd.status(&member).await.is_err());
}
