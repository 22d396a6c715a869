//! Tests compare-and-set and delete with cluster files: in default runs, in the opening exchange and in
//! the client self-test.

use std::fs;

use crate::common::{CapturedOutput, Squall, cluster_or_skip, exit_code, require_python};

/// An HTTP store in memory. With the argument `blind`, a compare-and-set does not compare.
const STORE: &str = r#"
import http.server, sys, threading
data, lock = {}, threading.Lock()
class Node(http.server.BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True
    def say(self, status, text=""):
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())
    def do_GET(self): self.say(200, data.get(self.path, ""))
    def do_DELETE(self):
        with lock: self.say(200 if data.pop(self.path, None) else 404)
    def do_PUT(self):
        expected = None if sys.argv[1] == "blind" else self.headers["If"]
        with lock:
            if expected and data.get(self.path, "none") != expected: return self.say(412)
            data[self.path] = self.headers["Value"]
        self.say(200)
    log_message = lambda *_: None
http.server.ThreadingHTTPServer.request_queue_size = 128
http.server.ThreadingHTTPServer(("", 8080), Node).serve_forever()
"#;

const REQUESTS: &str = r#"
[http]
read = "GET /$KEY"
write = "PUT /$KEY\nValue: $VALUE"
cas = "PUT /$KEY\nValue: $VALUE\nIf: $EXPECTED"
delete = "DELETE /$KEY"
"#;

/// A client that keeps its data in files. Its argument says what it does with a request other than
/// a read or a write.
const CLIENT: &str = r#"
import json, os, sys
how = sys.argv[1]
for line in sys.stdin:
    op = json.loads(line)
    f, path = op["f"], "/tmp/" + op["key"]
    held = json.load(open(path)) if os.path.exists(path) else None
    if f not in ("read", "write") and how != "all": f = how
    said = {"ok": held if f == "read" else None}
    if f == "cas" and held != op["value"][0]: said = {"differs": held}
    elif f in ("write", "cas", "delete"):
        with open(path, "w") as file: json.dump(op["value"][1] if f == "cas" else op.get("value"), file)
    elif f != "read": sys.exit("unknown request")
    print(json.dumps(said), flush=True)
"#;

fn setup_or_skip() -> Option<Squall> {
    require_python();
    let squall = cluster_or_skip()?;
    fs::write(squall.dir().join("store.py"), STORE).expect("a store");
    fs::write(squall.dir().join("client.py"), CLIENT).expect("a client");
    Some(squall)
}

/// Runs `command` on a single node of the store in the given mode.
fn run_on_store(squall: &Squall, command: &str, mode: &str, fields: &str) -> CapturedOutput {
    let run = format!("run = 'exec python3 $FILES/store.py {mode}'");
    let text = format!("port = 8080\n{run}\nusual.nodes = 1\n{fields}");
    fs::write(squall.dir().join("db.toml"), text).expect("a cluster file");
    match command {
        "run" => squall.run(&["run", "db.toml", "--faults=none", "--time=2s", "--seed=1"]),
        _ => squall.run(&[command, "db.toml"]),
    }
}

#[test]
fn a_default_run_finds_a_broken_compare_and_set() {
    let Some(squall) = setup_or_skip() else { return };
    let correct = run_on_store(&squall, "run", "correct", REQUESTS);
    assert_eq!(exit_code(&correct), 0, "{}", correct.text());
    let history = fs::read_to_string(squall.latest().join("history.jsonl")).expect("a history");
    assert!(history.contains(r#""kind":"mismatch""#) && !history.contains("unsupported"));
    let broken = run_on_store(&squall, "run", "blind", REQUESTS);
    assert_eq!(exit_code(&broken), 1, "{}", broken.text());
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_declared_operation_that_the_client_lacks_ends_the_run() {
    let Some(squall) = setup_or_skip() else { return };
    let fields = "client = 'python3 client.py exit'\noperations = ['delete']";
    let run = run_on_store(&squall, "run", "correct", fields);
    assert_eq!(exit_code(&run), 255, "{}", run.text());
    assert!(run.stdout.contains("needs `delete`"), "{}", run.text());
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn the_self_test_proposes_only_operations_that_work() {
    let Some(squall) = setup_or_skip() else { return };
    for how in ["all", "exit", "read", "write"] {
        let client = format!("client = 'python3 client.py {how}'");
        let doctor = run_on_store(&squall, "doctor", "correct", &client);
        let line = doctor.stdout.lines().map(str::trim).find(|it| it.starts_with("operations ="));
        let expected = (how == "all").then_some(r#"operations = ["cas", "delete"]"#);
        assert_eq!(line, expected, "{how}: {}", doctor.text());
        assert!(!doctor.stdout.contains("WRONG"), "{how}: {}", doctor.text());
    }
    let broken = run_on_store(&squall, "doctor", "blind", REQUESTS);
    assert_eq!(exit_code(&broken), 1, "{}", broken.text());
    assert!(broken.stdout.contains("declares `cas`"), "{}", broken.text());
}
