//! End-to-end tests of change feeds, on a small store that is either correct or has one bug.

use std::fs;

use crate::common::{CapturedOutput, cluster_or_skip, exit_code, require_python};

/// A single-node in-memory store that logs every change. `MISTAKE` selects the bug in its feeds.
const STORE: &str = r#"
import json, socketserver, sys, threading
MISTAKE = sys.argv[2]
data, log, more = {}, [], threading.Condition()
class Node(socketserver.StreamRequestHandler):
    def say(self, said): self.wfile.write((json.dumps(said) + "\n").encode())
    def handle(self):
        for line in self.rfile:
            op = json.loads(line)
            if op["f"] == "watch": return self.watch(op)
            with more:
                if op["f"] != "read":
                    value = op.get("value")
                    if value is not None or op["key"] in data:
                        log.append({"key": op["key"], "value": value, "revision": len(log) + 1})
                    data[op["key"]] = value
                    more.notify_all()
                said = data.get(op["key"])
            self.say({"ok": said if op["f"] == "read" else None})
    def watch(self, op):
        with more: place = len(log)
        self.say({"opened": {"revision": place}})
        place = op.get("from", place + 1) - 1
        while True:
            with more:
                while len(log) <= place: more.wait()
                events = log[place:]
            place += len(events)
            for event in events:
                revision = event["revision"]
                if not event["key"].startswith(op.get("prefix", "")): continue
                if revision % 50 == 0 and MISTAKE == "lost": continue
                if revision % 50 == 0 and MISTAKE == "changed": event = {**event, "value": -7}
                self.say({"event": event})
                if revision % 50 == 0 and MISTAKE == "twice": self.say({"event": event})
                if revision % 50 == 0 and MISTAKE == "early": self.say({"bookmark": revision + 3})
socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer.daemon_threads = True
socketserver.ThreadingTCPServer.request_queue_size = 128
socketserver.ThreadingTCPServer((sys.argv[1], 7000), Node).serve_forever()
"#;

/// A client that relays requests and responses, and streams a feed's events as they arrive.
const CLIENT: &str = r#"
import json, socket, sys
nodes = {}
for line in sys.stdin:
    op = json.loads(line)
    if op["node"] not in nodes:
        try: nodes[op["node"]] = socket.create_connection((op["node"], 7000)).makefile("rw")
        except OSError as error:
            print(json.dumps({"failed": str(error)}), flush=True)
            continue
    node = nodes[op["node"]]
    node.write(line)
    node.flush()
    if op["f"] == "watch":
        for said in node: print(said, end="", flush=True)
    print(node.readline(), end="", flush=True)
"#;

/// Runs the feed workload on a store with `bug`. Returns `None` if the test must be skipped.
fn run_feed_workload(bug: &str) -> Option<CapturedOutput> {
    require_python();
    let squall = cluster_or_skip()?;
    let file = format!(
        "port = 7000\nrun = \"python3 $FILES/store.py $IP {bug}\"\nclient = \"python3 client.py\"\n"
    );
    for (name, text) in [("store.py", STORE), ("client.py", CLIENT), ("feeds.toml", &*file)] {
        fs::write(squall.dir().join(name), text).expect("a file");
    }
    let args = "run feeds.toml --nodes 1 --workload feed --deletes 20 --faults none --time 6s";
    let output = squall.run(&args.split(' ').chain(["--seed", "3"]).collect::<Vec<_>>());
    let history = fs::read_to_string(squall.latest().join("history.jsonl")).unwrap_or_default();
    assert!(history.contains(r#""type":"feed""#), "{}", output.text());
    Some(output)
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn feeds_that_lose_nothing_are_valid() {
    let Some(run) = run_feed_workload("none") else { return };
    assert_eq!(exit_code(&run), 0, "{}", run.text());
    assert!(run.stdout.contains("change feeds were also checked"), "{}", run.text());
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn every_feed_bug_is_found() {
    for (bug, expected) in [
        // The first lost event may be a write or a delete.
        ("lost", " on n1 lost "),
        ("changed", "which no client wrote"),
        ("twice", "twice within one subscription"),
        ("early", "after its bookmark"),
    ] {
        let Some(run) = run_feed_workload(bug) else { return };
        assert_eq!(exit_code(&run), 1, "{bug}: {}", run.text());
        assert!(run.stdout.contains(expected), "{bug}: {}", run.text());
    }
}
