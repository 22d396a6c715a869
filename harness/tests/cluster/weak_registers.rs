//! Tests runs of a store whose registers are not linearizable.

use std::fs;

use crate::common::{CapturedOutput, Squall, cluster_or_skip, exit_code, require_python};

/// Shows each write only after `$delay` seconds, as a search index does. `$keeps` is the number of
/// writes that it shows at all.
const DELAYED_STORE: &str = r#"
import os, time
from http.server import BaseHTTPRequestHandler, HTTPServer

writes = []

class Handler(BaseHTTPRequestHandler):
    def answer(self, status, body=b""):
        self.send_response(status)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        kept = writes[: int(os.environ["keeps"])]
        shown = [value for path, due, value in kept if path == self.path and due <= time.time()]
        self.answer(200, shown[-1]) if shown else self.answer(404)

    def do_PUT(self):
        value = self.rfile.read(int(self.headers["Content-Length"]))
        writes.append((self.path, time.time() + float(os.environ["delay"]), value))
        self.answer(200)

    def log_message(self, *_):
        pass

HTTPServer(("", 8080), Handler).serve_forever()
"#;

const CLUSTER_FILE: &str = r#"
port = 8080
run = "exec python3 $FILES/store.py"
promises = "durable"
usual = { nodes = 1, clients = 3, rate = 100, time = "3s", faults = "none" }

[settings]
delay = [2, { value = 0, promises = "linearizable" }]
keeps = [100000, 20]

[http]
read = "GET /$KEY"
write = "PUT /$KEY\n\n$VALUE"
"#;

fn with_delayed_store() -> Option<Squall> {
    require_python();
    let squall = cluster_or_skip()?;
    fs::write(squall.dir().join("store.py"), DELAYED_STORE).expect("a store");
    fs::write(squall.dir().join("db.toml"), CLUSTER_FILE).expect("a cluster file");
    Some(squall)
}

#[track_caller]
fn assert_output(output: &CapturedOutput, code: i32, expected: &str) {
    assert!(exit_code(output) == code && output.text().contains(expected), "{}", output.text());
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn final_reads_wait_for_a_durable_store_and_the_history_keeps_its_guarantee() {
    let Some(squall) = with_delayed_store() else { return };
    assert_output(&squall.run(&["run", "db.toml"]), 0, "`durable`");
    let history = squall.latest().join("history.jsonl").display().to_string();
    assert_output(&squall.run(&["check", &history]), 0, "`durable`");
    assert_output(&squall.run(&["check", &history, "--promises", "regular"]), 1, "stale read");
    assert_output(&squall.run(&["check", &history, "--promises", "linearizable"]), 1, "INVALID");
    let sessions = "monotonic-reads read-your-writes";
    assert_output(&squall.run(&["run", "db.toml", "--promises", sessions]), 1, "own write");
    let monotonic = squall.run(&["run", "db.toml", "--promises", "monotonic-reads"]);
    assert_output(&monotonic, 0, "`monotonic-reads`");
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_write_that_never_appears_is_lost() {
    let Some(squall) = with_delayed_store() else { return };
    assert_output(&squall.run(&["run", "db.toml", "--set", "keeps=20"]), 1, "lost a write");
}

/// Gives read-your-writes by remembering its own writes. Now and then a request of the function in
/// its first argument has an unknown outcome, and it forgets them. The second says if it is kept.
const CACHING_CLIENT: &str = r#"
import json, sys, urllib.error, urllib.request

own = {}
for count, line in enumerate(sys.stdin):
    request = json.loads(line)
    f, key = request["f"], request.get("key")
    url = f"http://{request['node']}:8080/{key}"
    if request.get("type") != "register" or f not in ("read", "write"):
        response = {"failed": "not implemented"}
    elif count % 5 == 4 and count > 20 and f == sys.argv[1]:
        own, response = {}, {"unknown": "timeout", "keep": sys.argv[2] == "keep"}
    elif f == "write":
        urllib.request.urlopen(urllib.request.Request(url, b"%d" % request["value"], method="PUT"))
        own[key], response = request["value"], {"ok": True}
    else:
        try:
            response = {"ok": own[key] if key in own else int(urllib.request.urlopen(url).read())}
        except urllib.error.HTTPError:
            response = {"ok": None}
    print(json.dumps(response), flush=True)
"#;

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_session_lasts_as_long_as_its_client_program() {
    let Some(squall) = with_delayed_store() else { return };
    fs::write(squall.dir().join("client.py"), CACHING_CLIENT).expect("a client");
    for (arguments, code, expected) in [
        ("write keep", 1, "continued the session of"),
        ("write replace", 0, "`read-your-writes`"),
        ("read replace", 0, "`read-your-writes`"),
    ] {
        let file = CLUSTER_FILE[..CLUSTER_FILE.find("[http]").expect("a table")].replace(
            r#"promises = "durable""#,
            &format!("client = \"python3 client.py {arguments}\""),
        );
        fs::write(squall.dir().join("db.toml"), file).expect("a cluster file");
        let args = ["run", "db.toml", "--workload", "register", "--promises", "read-your-writes"];
        let output = squall.run(&args);
        let report = fs::read_to_string(squall.latest().join("report.txt")).expect("a report");
        let report = report.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(exit_code(&output) == code && report.contains(expected), "{arguments}: {report}");
    }
}

/// Keeps sets in a file, and shows an element two seconds after it was added.
const LAGGING_SET_CLIENT: &str = r#"
import json, os, sys, time

path = os.environ.get("TMPDIR", "/tmp") + "/elements"
out = open(path, "a", buffering=1)
for line in sys.stdin:
    request = json.loads(line)
    if request.get("type") != "set":
        response = {"failed": "not implemented"}
    elif request["f"] == "add":
        out.write(json.dumps([request["key"], time.time() + 2, request["value"]]) + "\n")
        response = {"ok": True}
    else:
        rows = (json.loads(row) for row in open(path) if row.endswith("\n"))
        response = {"ok": [it for key, due, it in rows if key == request["key"] and due < time.time()]}
    print(json.dumps(response), flush=True)
"#;

#[test]
#[ignore = "slow: runs a real cluster"]
fn final_reads_wait_for_a_lagging_set() {
    let Some(squall) = with_delayed_store() else { return };
    fs::write(squall.dir().join("client.py"), LAGGING_SET_CLIENT).expect("a client");
    let file = CLUSTER_FILE[..CLUSTER_FILE.find("[http]").expect("a table")]
        .replace("port = 8080", "port = 8080\nclient = 'python3 client.py'");
    fs::write(squall.dir().join("db.toml"), file).expect("a cluster file");
    assert_output(&squall.run(&["run", "db.toml", "--workload", "set"]), 0, "VALID");
}
