//! Tests stores that make their data durable with `sync` or `syncfs`, which the kernel does not
//! pass on to a FUSE file system.

use std::fs;

use serde_json::Value;

use crate::common::{CapturedOutput, disks_or_skip, exit_code, require_python};

/// A single-node store that keeps its data in a memory mapping, so only write-back persists it.
const STORE: &str = r#"
import ctypes, http.server, json, mmap, os, sys, threading

syncfs, how, calls = ctypes.CDLL(None).syncfs, sys.argv[2], 0
if not os.path.exists("log") or os.path.getsize("log") == 0:
    with open("log", "wb") as empty:
        empty.truncate(1 << 20)
        os.fsync(empty.fileno())
file = os.open("log", os.O_RDWR)
log, lock = mmap.mmap(file, 0), threading.Lock()
end = log.rfind(b"\n") + 1
data = dict(json.loads(line) for line in log[:end].splitlines())

class Store(http.server.BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True
    log_message = lambda *_: None

    def reply(self, text):
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def do_GET(self):
        with lock:
            self.reply(json.dumps(data.get(self.path)).encode())

    def do_PUT(self):
        global end, calls
        value = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        with lock:
            line = json.dumps([self.path, value]).encode() + b"\n"
            log[end:end + len(line)] = line
            end, calls = end + len(line), calls + 1
            if how == "elsewhere":
                assert syncfs(os.open("/etc", os.O_RDONLY)) == 0
            elif calls % 2:
                os.sync()
            else:
                assert syncfs(file) == 0
            data[self.path] = value
        self.reply(b"")

assert syncfs(999) == -1, "the kernel still refuses what is not open"
http.server.ThreadingHTTPServer.request_queue_size = 128
http.server.ThreadingHTTPServer((sys.argv[1], 8080), Store).serve_forever()
"#;

/// Runs the store under power failures. In mode `elsewhere` it syncs another file system.
fn run_with_power_failures(sync_mode: &str) -> Option<CapturedOutput> {
    let squall = disks_or_skip()?;
    require_python();
    let file = squall.dir().join("squall.toml");
    let text = format!(
        "port = 8080\nrun = \"python3 $FILES/store.py $IP {sync_mode}\"\n\n[http]\nread = \"GET /$KEY\"\nwrite = \"PUT /$KEY\\n\\n$VALUE\"\n"
    );
    fs::write(&file, text).expect("a cluster file");
    fs::write(squall.dir().join("store.py"), STORE).expect("a store");
    let file = file.display().to_string();
    let faults = ["--faults", "power", "--fault-every", "2s", "--fault-for", "300ms"];
    let args = ["plan", &file, "--time", "9s", "--seed", "3", "--nodes", "1"];
    let plan = squall.run(&[&args, &faults[..]].concat());
    let mut plan: Value = serde_json::from_str(&plan.stdout).expect("a plan is JSON");
    // On a busy machine Python needs seconds to start again after the last failure.
    plan["timing"]["recovery_ms"] = 8_000.into();
    let file = squall.dir().join("plan.json");
    fs::write(&file, plan.to_string()).expect("a plan");
    let run = squall.run(&["run", "--plan", &file.display().to_string()]);
    Some(run)
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn sync_and_syncfs_make_the_whole_disk_durable() {
    let Some(run) = run_with_power_failures("here") else { return };
    assert_eq!(exit_code(&run), 0, "{}", run.text());
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_syncfs_of_another_file_system_makes_nothing_durable() {
    let Some(run) = run_with_power_failures("elsewhere") else { return };
    assert_eq!(exit_code(&run), 1, "{}", run.text());
}
