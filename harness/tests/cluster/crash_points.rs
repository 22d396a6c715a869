//! Crash-point faults at the writes, syncs and renames of an uninstrumented program.

use std::fs;

use crate::common::{CapturedOutput, disks_or_skip, exit_code, require_python};

/// A single-node store that rewrites its data on every write, `in-place` or `safely` by a rename.
const STORE: &str = r#"
import http.server, json, os, sys, threading

lock, name = threading.Lock(), "data" if sys.argv[2] == "in-place" else "next"
data = json.loads(os.path.exists("data") and open("data").read() or "{}")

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
        value = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        with lock:
            data[self.path] = value
            with open(name, "wb", buffering=0) as file:
                file.write(json.dumps(data).encode())
                os.fsync(file.fileno())
            if name != "data":
                os.rename(name, "data")
            os.fsync(folder)
        self.reply(b"")

folder = os.open(".", os.O_RDONLY)
os.fsync(folder)
http.server.ThreadingHTTPServer.request_queue_size = 128
http.server.ThreadingHTTPServer((sys.argv[1], 8080), Store).serve_forever()
"#;

fn run_crash_points(write_mode: &str, disclaims: &str) -> Option<CapturedOutput> {
    let squall = disks_or_skip()?;
    require_python();
    let file = squall.dir().join("squall.toml");
    let text = format!(
        "port = 8080\nrun = \"python3 $FILES/store.py $IP {write_mode}\"\ndisclaims = [{disclaims}]\n\n\
         [http]\nread = \"GET /$KEY\"\nwrite = \"PUT /$KEY\\n\\n$VALUE\"\n"
    );
    fs::write(&file, text).expect("a cluster file");
    fs::write(squall.dir().join("store.py"), STORE).expect("a store");
    let options = "--faults crash-points --nodes 1 --rate 200 --clients 4 --time 20s --seed 3";
    let file = file.display().to_string();
    let args: Vec<&str> = ["run", &file].into_iter().chain(options.split(' ')).collect();
    Some(squall.run(&args))
}

/// The file is empty between `open` and `write`, which a crash at a sync cannot reveal.
#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_kill_before_a_write_finds_a_file_that_is_rewritten_in_place() {
    let Some(run) = run_crash_points("in-place", r#""power""#) else { return };
    assert_eq!(exit_code(&run), 1, "{}", run.text());
    assert!(run.stdout.contains("write of data"), "{}", run.text());
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_store_that_renames_survives_every_crash_point() {
    let Some(run) = run_crash_points("safely", "") else { return };
    assert_eq!(exit_code(&run), 0, "{}", run.text());
    assert!(run.stdout.contains("rename to data"), "{}", run.text());
}

/// Runs the profile on a replicated store whose nodes repair each other. The system's Python comes
/// first, because wrappers such as pyenv's start slowly.
fn run_replicated(bug: &str, time: &str) -> Option<CapturedOutput> {
    let squall = disks_or_skip()?;
    require_python();
    let file = squall.dir().join("squall.toml");
    let text = format!(
        "port = 8080\nrun = 'PATH=/usr/bin:$PATH python3 -S $FILES/store.py $IP $PEERS {bug}'\n\
         leader = \"http://$IP:8080/leader\"\ntakes_over = \"500ms\"\n\n\
         [http]\nread = \"GET /$KEY\"\nwrite = \"PUT /$KEY\\n\\n$VALUE\"\n"
    );
    fs::write(&file, text).expect("a cluster file");
    fs::write(squall.dir().join("store.py"), include_str!("replicated_store.py")).expect("a store");
    let options = format!("--faults crash-points --rate 200 --clients 4 --time {time} --seed 3");
    let file = file.display().to_string();
    let args: Vec<&str> = ["run", &file].into_iter().chain(options.split(' ')).collect();
    Some(squall.run(&args))
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_power_failure_of_all_nodes_finds_writes_that_are_acknowledged_before_their_sync() {
    let Some(run) = run_replicated("late-sync", "8s") else { return };
    assert_eq!(exit_code(&run), 1, "{}", run.text());
    assert!(run.stdout.contains("sync of log"), "{}", run.text());
}

#[test]
#[ignore = "nightly: runs three real clusters"]
fn only_a_replicated_store_that_syncs_its_snapshot_first_survives() {
    for (bug, expected) in [("early-rename", 1), ("early-delete", 1), ("safe", 0)] {
        let Some(run) = run_replicated(bug, "25s") else { return };
        assert_eq!(exit_code(&run), expected, "{bug}: {}", run.text());
    }
}
