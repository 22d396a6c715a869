//! Runs against stores with unusual interfaces: errors with status 200, redirects, ports that open
//! late or never, and transaction-only clients. Each run must succeed or report the cause.

use std::fs;

use crate::common::{
    CapturedOutput, LINES_MODULE, Squall, cluster_or_skip, exit_code, require_python,
};

/// A Python store in which n1 holds the data and the other nodes proxy or redirect to n1.
const STORE: &str = r#"
import http.client, http.server, json, random, socket, sys, threading
random.seed(1)
how, me, first, data, lock = sys.argv[1], sys.argv[2], sys.argv[3].split(",")[0], {}, threading.Lock()
class Node(http.server.BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True
    def say(self, status, text=b"", location=None):
        self.send_response(status)
        if location: self.send_header("Location", location)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)
    def do_GET(self, body=None):
        if me != first and how == "redirects":
            return self.say(307, location="http://" + first + ":8080" + self.path)
        if me != first:
            there = http.client.HTTPConnection(first, 8080, timeout=2)
            there.request(self.command, self.path, body)
            answer = there.getresponse()
            return self.say(answer.status, answer.read())
        with lock:
            if how == "errors" and body and random.random() < 0.2:
                return self.say(200, b'{"results": [{"error": "database is locked"}]}')
            if body: data[self.path] = json.loads(body)
            self.say(200, json.dumps({"value": data.get(self.path), "error": []}).encode())
    def do_PUT(self): self.do_GET(self.rfile.read(int(self.headers["Content-Length"])))
    log_message = lambda *_: None
if how == "waits": socket.create_server((me, 9000)).accept()  # as a router, until it is configured
class Server(http.server.ThreadingHTTPServer): request_queue_size = 128
Server((me, 8080), Node).serve_forever()
"#;

/// Returns a cluster file for `STORE`, with `extra_fields` inserted before `[http]`.
fn cluster_file(run: &str, extra_fields: &str) -> String {
    format!(
        "port = 8080\nrun = '''{run}'''\n{extra_fields}\n[http]\nread = \"GET /$KEY\"\n\
         write = \"PUT /$KEY\\n\\n$VALUE\"\nvalue = \"/value\"\n"
    )
}

fn store_command(mode: &str) -> String {
    format!("exec python3 $FILES/store.py {mode} $IP $PEERS")
}

/// Creates a test directory that contains `store.py`. Returns `None` if the test must be skipped.
fn setup_or_skip() -> Option<Squall> {
    require_python();
    let squall = cluster_or_skip()?;
    fs::write(squall.dir().join("store.py"), STORE).expect("a store");
    Some(squall)
}

fn run_cluster_file(squall: &Squall, text: &str, extra_args: &[&str]) -> CapturedOutput {
    fs::write(squall.dir().join("db.toml"), text).expect("a cluster file");
    let args = ["run", "db.toml", "--seed", "4", "--time", "5s", "--faults", "none"];
    squall.run(&[&args[..], extra_args].concat())
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn an_error_with_status_200_is_no_violation_and_the_doctor_flags_it() {
    let Some(squall) = setup_or_skip() else { return };
    let output = run_cluster_file(&squall, &cluster_file(&store_command("errors"), ""), &[]);
    assert_eq!(exit_code(&output), 0, "{}", output.text());
    assert!(output.stdout.contains("error-in-answer"), "{}", output.text());
    let doctor = squall.run(&["doctor", "db.toml"]);
    assert!(doctor.stdout.contains(r#"failed = ["database is locked"]"#), "{}", doctor.text());
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn followers_that_redirect_their_clients_are_replicas() {
    let Some(squall) = setup_or_skip() else { return };
    let output = run_cluster_file(&squall, &cluster_file(&store_command("redirects"), ""), &[]);
    assert_eq!(exit_code(&output), 0, "{}", output.text());
    let doctor = squall.run(&["doctor", "db.toml"]);
    assert!(
        doctor.stdout.contains("set `leader` in the cluster file so that clients connect"),
        "{}",
        doctor.text()
    );
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_node_may_serve_no_clients_if_the_file_says_when_it_is_up() {
    let Some(squall) = setup_or_skip() else { return };
    let votes = "[ $NODE != n3 ] || exec sleep 1000\n";
    let output = run_cluster_file(
        &squall,
        &cluster_file(&(votes.to_owned() + &store_command("plain")), "ready = 'true'"),
        &[],
    );
    assert_eq!(exit_code(&output), 0, "{}", output.text());
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_port_may_open_after_setup() {
    let Some(squall) = setup_or_skip() else { return };
    let setup = "setup = '''for i in $(seq $N); do python3 -c \"import socket, sys; \
        socket.create_connection((sys.argv[1], 9000))\" n$i; done'''";
    let output = run_cluster_file(
        &squall,
        &cluster_file(&store_command("waits"), &format!("ready = 'true'\n{setup}")),
        &[],
    );
    assert_eq!(exit_code(&output), 0, "{}", output.text());
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_slow_leader_command_is_reported() {
    let Some(squall) = setup_or_skip() else { return };
    let leader = "leader = 'sleep 30; test $NODE = n1'";
    let output = run_cluster_file(&squall, &cluster_file(&store_command("plain"), leader), &[]);
    assert_eq!(exit_code(&output), 255, "{}", output.text());
    assert!(
        output.stdout.contains("`leader` check did not finish within 2 s"),
        "{}",
        output.text()
    );
}

/// An in-memory list-append store. Its client exits on any request other than a transaction.
const LISTS_STORE: &str = r#"
import lines
lists = {}
def answer(steps):
    for step in steps:
        if step[0] == "append": lists.setdefault(step[1], []).append(step[2])
        else: step[2] = list(lists.get(step[1], []))
    return {"ok": steps}
lines.serve(8080, answer)
"#;

const LISTS_CLIENT: &str = r#"
import json, socket, sys
node = None
for line in sys.stdin:
    steps = json.loads(line)["value"] if '"txn"' in line else sys.exit("transactions only")
    node = node or socket.create_connection(("n1", 8080)).makefile("rw")
    print(json.dumps(steps), file=node, flush=True)
    print(node.readline().strip(), flush=True)
"#;

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_client_may_support_only_transactions() {
    let Some(squall) = setup_or_skip() else { return };
    for (name, text) in [LINES_MODULE, ("lists.py", LISTS_STORE), ("client.py", LISTS_CLIENT)] {
        fs::write(squall.dir().join(name), text).expect("a program");
    }
    let text = "port = 8080\nrun = 'exec python3 $FILES/lists.py'\nclient = 'python3 client.py'\n";
    let output = run_cluster_file(&squall, text, &["--workload", "list-append"]);
    assert_eq!(exit_code(&output), 0, "{}", output.text());
    assert!(output.stdout.contains("not tested: partitions, kills"), "{}", output.text());
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_client_program_may_meet_nodes_that_serve_nobody() {
    let Some(squall) = setup_or_skip() else { return };
    let refusal = "    if '\"node\":\"n1\"' not in line:\n        \
        print('{\"failed\": \"closed\"}', flush=True)\n        continue\n    node = node or";
    let client = LISTS_CLIENT.replace("    node = node or", refusal);
    for (name, text) in [LINES_MODULE, ("lists.py", LISTS_STORE), ("client.py", &*client)] {
        fs::write(squall.dir().join(name), text).expect("a program");
    }
    let text = "port = 8080\nclient = 'python3 client.py'\nready = 'true'\n\
        run = '[ $NODE = n1 ] || exec sleep 1000; exec python3 $FILES/lists.py'\n";
    let output = run_cluster_file(&squall, text, &["--workload", "list-append"]);
    assert_eq!(exit_code(&output), 0, "{}", output.text());
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_wrapper_is_reported_with_the_program_that_it_starts() {
    use std::os::unix::fs::PermissionsExt;
    let Some(squall) = setup_or_skip() else { return };
    let wrapper = squall.dir().join("new-store");
    let files = squall.dir().display();
    let text = format!("#!/bin/sh\nexec python3 {files}/store.py plain \"$@\"\n");
    fs::write(&wrapper, text).expect("a wrapper");
    fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755)).expect("a program");
    let text = cluster_file("$PROGRAM $IP $PEERS", "");
    let output = run_cluster_file(&squall, &text, &["--program", "new-store"]);
    assert_eq!(exit_code(&output), 0, "{}", output.text());
    let named = format!("{files}/store.py, SHA-256 ");
    assert!(
        output.stdout.contains("new-store, but by another program on the node"),
        "{}",
        output.text()
    );
    assert!(output.stdout.contains(&named), "{}", output.text());
    let kept = fs::read_to_string(squall.latest().join("program.json")).expect("a file");
    assert!(kept.contains("\"starts\""), "{kept}");
}

/// A Maelstrom node that forwards new messages to the neighbours listed in `topology`.
const GOSSIP_NODE: &str = r#"
import json, sys
me, neighbours, seen = None, [], []
def send(dest, body): print(json.dumps({"src": me, "dest": dest, "body": body}), flush=True)
for line in sys.stdin:
    message = json.loads(line)
    body = message["body"]
    kind, answer = body["type"], {"type": body["type"] + "_ok", "in_reply_to": body.get("msg_id")}
    if kind == "init": me = body["node_id"]
    elif kind == "topology": neighbours = body["topology"][me]
    elif kind == "read": answer["messages"] = seen
    elif body["message"] not in seen:
        seen.append(body["message"])
        for node in neighbours: send(node, {"type": "gossip", "message": body["message"]})
    if kind != "gossip": send(message["src"], answer)
"#;

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_maelstrom_node_passes_the_self_test_and_feels_clock_faults() {
    let Some(squall) = setup_or_skip() else { return };
    assert_eq!(exit_code(&squall.run(&["init", "maelstrom"])), 0);
    // An interpreter in PATH may be a script, which Squall follows anyway.
    let file = squall.dir().join("maelstrom.toml");
    let text = fs::read_to_string(&file).expect("the template");
    fs::write(&file, text.replace(" python3 ", " /usr/bin/python3 ")).expect("a cluster file");
    let doctor = squall.run(&["doctor", "maelstrom.toml"]);
    assert!(doctor.stdout.contains("ok           the client sends a request"), "{}", doctor.text());
    if cfg!(target_arch = "x86_64") {
        let run = squall.run(&["run", "maelstrom.toml", "--faults", "clock", "--time", "5s"]);
        assert_eq!(exit_code(&run), 0, "{}", run.text());
        // The adapter must not keep Squall from tracing the nodes.
        assert!(run.stdout.matches("cannot determine").count() < 3, "{}", run.text());
    }
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn maelstrom_broadcast_nodes_receive_their_topology() {
    let Some(squall) = setup_or_skip() else { return };
    fs::write(squall.dir().join("gossip.py"), GOSSIP_NODE).expect("a node");
    let text = "port = 4000\nrun = 'squall maelstrom python3 $FILES/gossip.py'\n\
        client = 'squall maelstrom --client --set broadcast'\npromises = 'durable'\n";
    let output = run_cluster_file(&squall, text, &["--workload", "set"]);
    assert_eq!(exit_code(&output), 0, "{}", output.text());
}
