//! Tests databases that are defined only by a cluster file, from start-up through faults to the
//! verdict, and client programs that misreport their results.

use std::fs;
use std::path::Path;

use serde_json::json;

use crate::common::{
    LINES_MODULE, Squall, check_installed, cluster_or_skip, exit_code, open_fuse, require_python,
    run_schedule, skip,
};

/// Returns a fixture whose directory holds the files of a `squall init` template, or `None` if the
/// test must be skipped.
fn init_template(template: &[&str]) -> Option<Squall> {
    require_python();
    let squall = cluster_or_skip()?;
    let written = squall.run(&[&["init"], template].concat());
    assert_eq!(exit_code(&written), 0, "{}", written.text());
    Some(squall)
}

#[test]
fn the_first_two_commands_of_a_newcomer_find_a_bug() {
    let Some(squall) = init_template(&[]) else { return };
    let run = squall.run(&["run", "--seed", "4", "--time", "8s", "--faults", "partition"]);
    assert_eq!(exit_code(&run), 1, "{}", run.text());
    assert!(squall.latest().join("report.html").is_file());
    assert!(run.stderr.contains("have not passed the self-test yet"), "{}", run.text());
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_correct_store_is_valid_through_a_client_program() {
    let Some(squall) = init_template(&["python"]) else { return };
    let run = ["run", "python.toml", "--seed", "4", "--time", "9s", "--faults", "kill"];
    let run = squall.run(&run);
    assert_eq!(exit_code(&run), 0, "{}", run.text());
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_store_that_talks_to_its_peers_first_and_looks_up_names_is_waited_for() {
    let Some(squall) = init_template(&["python"]) else { return };
    let text = fs::read_to_string(squall.dir().join("python.toml")).expect("a cluster file");
    let slow = "timeout 2 getent hosts 192.0.2.7; [ $? != 124 ] || exit 7; \
        python3 -m http.server -b $IP 4567 & sleep 6; python3 $FILES";
    assert!(text.contains("\"python3 $FILES"), "the template has changed");
    fs::write(
        squall.dir().join("slow.toml"),
        text.replace("\"python3 $FILES", &format!("\"{slow}")),
    )
    .expect("a file");
    let run = squall.run(&["run", "slow.toml", "--seed", "4", "--time", "4s", "--faults", "none"]);
    assert_eq!(exit_code(&run), 0, "{}", run.text());
}

/// Introduces a bug into `client.py` by replacing `from` with `to`.
fn break_client(dir: &Path, from: &str, to: &str) {
    let path = dir.join("client.py");
    let text = fs::read_to_string(&path).expect("a client");
    assert!(text.contains(from), "the client has changed");
    fs::write(path, text.replace(from, to)).expect("a client");
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn the_self_test_catches_a_client_that_reports_a_timeout_as_a_failure() {
    let Some(squall) = init_template(&["python"]) else { return };
    let right = squall.run(&["doctor", "python.toml"]);
    assert_eq!(exit_code(&right), 0, "{}", right.text());
    break_client(squall.dir(), "{\"unknown\": repr(error)}", "{\"failed\": repr(error)}");
    let wrong = squall.run(&["doctor", "python.toml"]);
    assert_eq!(exit_code(&wrong), 1, "{}", wrong.text());
    assert!(wrong.stdout.contains("stored the value"), "{}", wrong.text());
}

#[test]
fn a_mistake_in_the_file_or_the_client_is_named_at_once() {
    let Some(squall) = init_template(&["python"]) else { return };
    let file = squall.dir().join("python.toml");
    let text = fs::read_to_string(&file).expect("a cluster file");
    fs::write(squall.dir().join("typo.toml"), text.replace("run ", "rnu ")).expect("a file");
    let typo = squall.run(&["run", "typo.toml"]);
    assert_eq!(exit_code(&typo), 254, "{}", typo.text());
    assert!(typo.stderr.contains("did you mean `run`?"), "{}", typo.text());
    break_client(squall.dir(), "for line in", "print(\"hello\", flush=True)\nfor line in");
    let noisy = squall.run(&["run", "python.toml", "--seed", "4"]);
    assert_eq!(exit_code(&noisy), 255, "{}", noisy.text());
    assert!(noisy.stdout.contains("write logs to standard error"), "{}", noisy.text());
}

/// A server that keeps queues and locks in local memory, so two nodes can grant the same lock.
const QUEUE_LOCK_SERVER: &str = r#"
import collections, lines
queues, locks = collections.defaultdict(list), {}
def answer(request):
    f, key, value = request
    if f == "enqueue": queues[key].append(value)
    elif f == "dequeue": return {"ok": queues[key].pop(0) if queues[key] else None}
    elif f == "drain": return {"ok": queues.pop(key, [])}
    elif f == "acquire" and locks.setdefault(key, value) != value: return {"failed": "held"}
    elif f == "release" and locks.get(key) != value: return {"failed": "not held"}
    elif f == "release": del locks[key]
    return {"ok": None}
lines.serve(7000, answer)
"#;

const QUEUE_LOCK_CLIENT: &str = r#"
import json, os, socket, sys
nodes = {}
for line in sys.stdin:
    op = json.loads(line)
    node = os.environ.get("ONLY") or op["node"]
    try:
        if node not in nodes: nodes[node] = socket.create_connection((node, 7000), 1).makefile("rw")
        print(json.dumps([op["f"], op["key"], op.get("value", os.getpid())]), file=nodes[node], flush=True)
        print(nodes[node].readline().strip() or '{"unknown": "closed"}', flush=True)
    except OSError as error: print(json.dumps({"unknown": str(error)}), flush=True)
"#;

#[test]
#[ignore = "slow: runs a real cluster"]
fn queues_and_locks_are_checked_against_the_guarantees_of_the_cluster_file() {
    let Some(squall) = init_template(&["python"]) else { return };
    let write = |name: &str, text: &str| {
        fs::write(squall.dir().join(name), text).expect("a file of the test");
    };
    write(LINES_MODULE.0, LINES_MODULE.1);
    write("service.py", QUEUE_LOCK_SERVER);
    write("asks.py", QUEUE_LOCK_CLIENT);
    let file = |only: &str| {
        format!(
            "port = 7000\nrun = \"exec python3 $FILES/service.py\"\nclient = \"{only}python3 asks.py\"\n"
        )
    };
    write("one.toml", &(file("ONLY=n1 ") + "promises = \"in-order\"\nlease = \"5s\"\n"));
    write("each.toml", &file(""));
    let run = |file: &str, workload: &str| {
        let args = ["run", file, "--workload", workload, "--seed", "4", "--time", "4s"];
        // The servers know no peers, so they would be tested as one node.
        squall.run(&[&args[..], &["--faults", "none", "--nodes", "3"]].concat())
    };
    let queue = run("one.toml", "queue");
    assert_eq!(exit_code(&queue), 0, "{}", queue.text());
    assert!(queue.stdout.contains("checked as ordered-queue"), "{}", queue.text());
    let lock = run("one.toml", "lock");
    assert_eq!(exit_code(&lock), 0, "{}", lock.text());
    let shared = run("each.toml", "lock");
    assert_eq!(exit_code(&shared), 1, "{}", shared.text());
    assert!(shared.stdout.contains("was held by two clients at once"), "{}", shared.text());
    let http = squall.run(&["run", "raft", "--workload", "queue"]);
    assert_eq!(exit_code(&http), 254, "{}", http.text());
}

/// A register server on n1. All other nodes redirect their clients to n1.
const REDIRECTING_SERVER: &str = r#"
import http.server, os
held, leads = {}, os.uname().nodename == "n1"
class Node(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def answer(self, status, body=b"", to=None):
        self.send_response(status)
        if to: self.send_header("Location", to)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
    def do_GET(self):
        if not leads: return self.answer(307, to="http://n1:7000" + self.path)
        self.answer(200, held[self.path]) if self.path in held else self.answer(404)
    def do_PUT(self):
        value = self.rfile.read(int(self.headers["Content-Length"]))
        if not leads: return self.answer(307, to="http://n1:7000" + self.path)
        held[self.path] = value
        self.answer(204)
    def log_message(self, *words): pass
http.server.ThreadingHTTPServer.request_queue_size = 128
http.server.ThreadingHTTPServer(("", 7000), Node).serve_forever()
"#;

#[test]
#[ignore = "nightly: runs a real cluster"]
fn clients_follow_http_redirects() {
    let Some(squall) = init_template(&["python"]) else { return };
    let file = "port = 7000\nrun = \"exec python3 $FILES/redirects.py\"\n[http]\nread = \"GET /$KEY\"\nwrite = \"\"\"\nPUT /$KEY\n\n$VALUE\"\"\"\n";
    for (name, text) in [("redirects.toml", file), ("redirects.py", REDIRECTING_SERVER)] {
        fs::write(squall.dir().join(name), text).expect("a file of the test");
    }
    let args = ["run", "redirects.toml", "--seed", "4", "--time", "4s", "--faults", "none"];
    let run = squall.run(&args);
    assert_eq!(exit_code(&run), 0, "{}", run.text());
    let history = fs::read_to_string(squall.latest().join("history.jsonl")).expect("a history");
    let n = |kind: &str| history.matches(&format!("\"type\":\"{kind}\"")).count();
    assert!(n("ok") > 100 && n("fail") * 10 < n("ok"), "{}", run.text());
}

/// A client that supports only list transactions and exits on any other request.
const LIST_ONLY_CLIENT: &str = r#"
import json, sys
lists = {}
for line in sys.stdin:
    op = json.loads(line)
    assert op["f"] == "txn"
    for step in op["value"]:
        held = lists.setdefault(step[1], [])
        if step[0] == "append": held.append(step[2])
        else: step[2] = list(held)
    print(json.dumps({"ok": op["value"]}), flush=True)
"#;

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_transaction_only_client_fails_with_a_hint_to_use_list_append() {
    let Some(squall) = init_template(&["python"]) else { return };
    let file = fs::read_to_string(squall.dir().join("python.toml")).expect("a cluster file");
    let file = file.replace("python3 client.py", "python3 lists.py");
    assert!(file.contains("lists.py"), "the template has changed");
    for (name, text) in [("lists.toml", &*file), ("lists.py", LIST_ONLY_CLIENT)] {
        fs::write(squall.dir().join(name), text).expect("a file of the test");
    }
    let run = squall.run(&["run", "lists.toml", "--seed", "4", "--time", "2s"]);
    assert_eq!(exit_code(&run), 255, "{}", run.text());
    assert!(run.stdout.contains("workload: `--workload list-append`"), "{}", run.text());
}

/// An in-doubt transaction keeps its locks until its coordinator returns, and stays atomic.
#[test]
#[ignore = "nightly: runs a real cluster"]
fn distributed_transactions_stay_atomic_while_coordinators_are_killed() {
    let Some(squall) = init_template(&["two-phase"]) else { return };
    let args = ["run", "two-phase.toml", "--workload", "bank", "--seed", "5", "--time", "10s"];
    let run = squall.run(&[&args[..], &["--faults", "kill"]].concat());
    assert_eq!(exit_code(&run), 0, "{}", run.text());
    assert!(run.stdout.contains("the bank kept a constant total"), "{}", run.text());
}

/// A store that continues after a failed fsync leaves a hole in its log, and cannot restart after a
/// power failure.
#[test]
#[ignore = "nightly: runs a real cluster"]
fn the_template_stores_exit_on_a_failed_fsync_and_restart() {
    if let Err(error) = open_fuse() {
        return skip(&format!("cannot mount Squall's disks: {error}"));
    }
    let n1 = json!({"node": "n1"});
    let schedule = [
        json!({"id": 0, "at_ms": 2_000, "for_ms": 2_000, "fault": {"fsync": {"target": n1}}}),
        json!({"id": 1, "at_ms": 7_000, "for_ms": 500, "fault": {"power": {"hits": {"one": n1}}}}),
    ];
    for template in ["python", "two-phase"] {
        let Some(squall) = init_template(&[template]) else { return };
        run_schedule(&squall, &format!("{template}.toml"), &["--nodes=1", "--time=12s"], &schedule);
        let history = fs::read_to_string(squall.latest().join("history.jsonl")).expect("a history");
        let has_ended = |line: &str| line.contains(r#""f":"exit""#) && line.contains("status 1");
        assert!(history.lines().any(has_ended), "{template} went on");
    }
}

/// A single-node register server behind mutual TLS.
const TLS_SERVER: &str = r#"
import json, lines, os, ssl
tls, held = os.environ["TLS"], {}
if os.path.exists("held"): held = json.load(open("held"))
context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=tls + "/ca.pem")
context.load_cert_chain(tls + "/cert.pem", tls + "/key.pem")
context.verify_mode = ssl.CERT_REQUIRED
def answer(request):
    f, key, value = request
    if f != "write": return {"ok": held.get(key)}
    held[key] = value
    with open("new", "w") as file: json.dump(held, file)
    os.rename("new", "held")
    return {"ok": None}
lines.serve(7000, answer, lambda connection: context.wrap_socket(connection, server_side=True))
"#;

const TLS_CLIENT: &str = r#"
import json, os, socket, ssl, sys
tls, node = os.environ["TLS"], None
context = ssl.create_default_context(cafile=tls + "/ca.pem")
context.load_cert_chain(tls + "/cert.pem", tls + "/key.pem")
for line in sys.stdin:
    op = json.loads(line)
    try:
        if node is None:
            node = context.wrap_socket(socket.create_connection((op["node"], 7000), 1), server_hostname=op["node"]).makefile("rw")
    except OSError as error:
        print(json.dumps({"failed": str(error)}), flush=True)
        continue
    try:
        print(json.dumps([op["f"], op["key"], op.get("value")]), file=node, flush=True)
        print(node.readline().strip() or '{"unknown": "closed"}', flush=True)
    except OSError as error: print(json.dumps({"unknown": str(error)}), flush=True)
"#;

#[test]
#[ignore = "needs openssl"]
fn a_certificate_expires_and_is_renewed() {
    if !check_installed("openssl", "openssl") {
        return;
    }
    let Some(squall) = init_template(&["python"]) else { return };
    let file = "port = 7000\ntls = true\nrun = \"exec python3 $FILES/sealed.py\"\nclient = \"python3 sealed-asks.py\"\n";
    for (name, text) in [
        LINES_MODULE,
        ("sealed.toml", file),
        ("sealed.py", TLS_SERVER),
        ("sealed-asks.py", TLS_CLIENT),
    ] {
        fs::write(squall.dir().join(name), text).expect("a file of the test");
    }
    let args = ["run", "sealed.toml", "--nodes", "1", "--faults", "certificates", "--seed", "4"];
    let run = squall.run(&[&args[..], &["--time", "9s"]].concat());
    assert_eq!(exit_code(&run), 0, "{}", run.text());
    let history = fs::read_to_string(squall.latest().join("history.jsonl")).expect("a history");
    for expected in ["the node's certificate has expired", "the node's certificate is valid"] {
        assert!(history.contains(expected), "{expected}: {}", run.text());
    }
    assert!(history.contains("certificate verify failed"), "clients notice it: {}", run.text());
    let log = fs::read_to_string(squall.latest().join("nodes/n1/log.txt")).expect("a log");
    assert!(!log.contains("FileNotFoundError"), "two writes met in one file: {log}");
}

#[test]
#[ignore = "needs openssl and curl"]
fn commands_get_all_peers_and_the_certificates_and_ready_may_use_https() {
    let Some(squall) = crate::common::cluster_or_skip() else { return };
    let fields = r#"
        tls = true
        setup = 'test -s "$TLS/key.pem"'
        ready = 'https://$IP:8443/'
        leader = 'test "$IP,$OTHER_PEERS" = "$PEERS"'
        fault.look.start = 'test -s "$TLS/ca.pem"'
    "#;
    crate::controls::write_store(&squall, "", fields);
    let path = squall.dir().join("store.toml");
    let https =
        "openssl s_server -www -accept $IP:8443 -cert $TLS/cert.pem -key $TLS/key.pem & exec";
    fs::write(&path, fs::read_to_string(&path).unwrap().replace("exec", https)).unwrap();
    let run =
        squall.run(&["run", "store.toml", "--faults=look", "--time=6s", "--workload=register"]);
    assert_eq!(exit_code(&run), 0, "{}", run.text());
    let history = fs::read_to_string(squall.latest().join("history.jsonl")).unwrap();
    assert!(history.contains("leader-claim"));
}
