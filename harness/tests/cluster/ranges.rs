//! Tests ranges and listings with a client program, whose store is a directory.

use std::fs;

use crate::common::{CapturedOutput, Squall, exit_code, require_python};

/// With `torn`, a range waits for two writes and includes only the last, so each key alone is
/// linearizable. With `stale`, a listing reuses its last answer.
const CLIENT: &str = r#"
import fcntl, json, os, sys, time
flaw, cache = sys.argv[1], {}
lock = open("lock", "a")

def read(key):
    fcntl.flock(lock, fcntl.LOCK_EX)
    return int(open("data/" + key).read()) if os.path.exists("data/" + key) else None

def execute(request):
    fcntl.flock(lock, fcntl.LOCK_EX)
    if request["f"] == "write":
        with open("data/" + request["key"], "w") as file:
            file.write(str(request["value"]))
        return {"ok": None}
    if request["f"] == "read":
        return {"ok": read(request["key"])}
    if request["f"] == "list":
        found = {key: read(key) for key in os.listdir("data") if key.startswith(request["prefix"])}
        if flaw == "stale":
            trials = {k: v for k, v in found.items() if "trial" in k}
            found, cache[0] = cache.get(0, found) | trials, found
        return {"ok": [] if flaw == "array" else found}
    if request["f"] != "range":
        return {"failed": "no transactions"}
    if flaw != "torn":
        keys = [key for key in os.listdir("data") if request["from"] <= key <= request["to"]]
        return {"ok": {key: read(key) for key in keys}}
    found = {key: read(key) for key in request["keys"]}
    # One range waits at a time, so that the other clients can write. Its keys may get no more
    # writes, so it gives up early enough for many others to try.
    if list(found.values()).count(None) < 2 or "trial" in request["from"] or os.path.exists("waits"):
        return {"ok": found}
    os.mkdir("waits")
    new, deadline = [], time.monotonic() + 0.15
    while len(new) < 2 and time.monotonic() < deadline:
        fcntl.flock(lock, fcntl.LOCK_UN)
        time.sleep(0.002)
        new = [key for key in found if read(key) != found[key]]
    os.rmdir("waits")
    if new:
        last = max(new, key=lambda key: os.stat("data/" + key).st_mtime_ns)
        found[last] = read(last)
    return {"ok": found}

for line in sys.stdin:
    response = execute(json.loads(line))
    fcntl.flock(lock, fcntl.LOCK_UN)
    print(json.dumps(response), flush=True)
"#;

fn run(operation: &str, flaw: &str, workload: &str) -> (Squall, CapturedOutput) {
    require_python();
    let squall = Squall::new();
    // Squall only checks that the port is open.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let file = format!(
        "nodes = ['{}']\nrate = 300\nclient = 'python3 -S client.py {flaw}'\n\
         operations = ['{operation}']",
        listener.local_addr().expect("a free port")
    );
    fs::write(squall.dir().join("db.toml"), file).expect("the directory is ours");
    fs::write(squall.dir().join("client.py"), CLIENT).expect("the directory is ours");
    fs::create_dir(squall.dir().join("data")).expect("the directory is ours");
    let options = ["--live", "--time", "2s", "--operation-timeout", "5s", "--clients", "5"];
    let output = squall.run(&[&["run", "db.toml", "--workload", workload], &options[..]].concat());
    (squall, output)
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_listing_is_one_read_of_each_key_and_a_stale_one_is_found() {
    let (squall, valid) = run("list", "none", "register");
    assert_eq!(exit_code(&valid), 0, "{}", valid.text());
    let history = fs::read_to_string(squall.latest().join("history.jsonl")).unwrap();
    let events =
        history.lines().filter_map(|it| serde_json::from_str::<serde_json::Value>(it).ok());
    let reads: Vec<_> = events.filter(|it| it["type"] == "ok" && it["f"] == "read").collect();
    let end_together = |pair: &[serde_json::Value]| {
        pair[0]["time"] == pair[1]["time"] && pair[0]["key"] != pair[1]["key"]
    };
    assert!(reads.windows(2).any(end_together) && !history.contains(r#""f":"txn""#));
    drop(squall);
    let (_, stale) = run("list", "stale", "register");
    assert_eq!(exit_code(&stale), 1, "{}", stale.text());
}

#[test]
#[ignore = "nightly: waits for the opening exchange to give up"]
fn a_listing_that_is_not_an_object_is_not_taken_for_an_empty_one() {
    let (_, run) = run("list", "array", "register");
    assert!(exit_code(&run) == 255 && run.text().contains("must be an object"), "{}", run.text());
}

#[test]
#[ignore = "slow: runs several clusters"]
fn a_range_is_one_transaction_and_a_torn_one_is_found() {
    let valid = run("range", "none", "long-fork").1;
    assert_eq!(exit_code(&valid), 0, "{}", valid.text());
    let torn = run("range", "torn", "long-fork").1;
    assert_eq!(exit_code(&torn), 1, "{}", torn.text());
}
