//! Tests of `--live` against a cluster that is already running. Squall sends it requests, injects
//! the faults of its cluster file, and heals them however the run ends.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Child;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use nix::sys::signal::Signal;

use crate::common::{Squall, exit_code, interrupt, wait_for_output};

/// State shared by all servers of the mock cluster.
#[derive(Default)]
struct MockClusterState {
    values: Mutex<BTreeMap<String, Vec<String>>>,
    /// Ports of the servers that answer every data request with 503.
    down: Mutex<BTreeSet<u16>>,
    /// Whether the third server returns the previous value instead of the latest.
    is_stale: bool,
}

/// Three in-process HTTP servers that share one key-value store.
pub(crate) struct MockHttpCluster {
    shared: Arc<MockClusterState>,
    ports: Vec<u16>,
}

impl MockHttpCluster {
    pub(crate) fn start(is_stale: bool) -> MockHttpCluster {
        let shared = Arc::new(MockClusterState { is_stale, ..MockClusterState::default() });
        let serve = |number: usize| {
            let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
            let port = listener.local_addr().expect("it has one").port();
            let shared = Arc::clone(&shared);
            std::thread::spawn(move || {
                for stream in listener.incoming().flatten() {
                    let shared = Arc::clone(&shared);
                    std::thread::spawn(move || serve_connection(stream, (port, number), &shared));
                }
            });
            port
        };
        let ports = (0..3).map(serve).collect();
        MockHttpCluster { shared, ports }
    }

    /// Writes the cluster file `live.toml`, with `faults` appended.
    pub(crate) fn write_cluster_file(&self, squall: &Squall, faults: &str) {
        let nodes: Vec<String> =
            self.ports.iter().map(|port| format!("\"127.0.0.1:{port}\"")).collect();
        let text = format!(
            "nodes = [{}]\n[http]\nread = \"GET /$KEY\"\nwrite = \"PUT /$KEY\\n\\n$VALUE\"\n{faults}",
            nodes.join(", ")
        );
        fs::write(squall.dir().join("live.toml"), text).expect("a cluster file");
    }

    fn n_down(&self) -> usize {
        self.shared.down.lock().expect("no server panics").len()
    }
}

/// Serves HTTP requests until the connection closes.
fn serve_connection(
    stream: TcpStream,
    (port, number): (u16, usize),
    shared: &MockClusterState,
) -> Option<()> {
    stream.set_nodelay(true).ok()?;
    let mut reader = BufReader::new(stream.try_clone().ok()?);
    let mut writer = stream;
    loop {
        let (mut request_line, mut length) = (String::new(), 0);
        reader.read_line(&mut request_line).ok().filter(|read| *read > 0)?;
        loop {
            let mut line = String::new();
            reader.read_line(&mut line).ok().filter(|read| *read > 0)?;
            let line = line.trim().to_ascii_lowercase();
            if line.is_empty() {
                break;
            }
            if let Some(value) = line.strip_prefix("content-length:") {
                length = value.trim().parse().ok()?;
            }
        }
        let mut body = vec![0; length];
        reader.read_exact(&mut body).ok()?;
        let mut tokens = request_line.split(' ');
        let (method, path) = (tokens.next()?, tokens.next()?);
        let (status, body) = handle_request(method, path, &body, (port, number), shared);
        write!(writer, "HTTP/1.1 {status} x\r\nContent-Length: {}\r\n\r\n{body}", body.len())
            .ok()?;
    }
}

fn handle_request(
    method: &str,
    path: &str,
    body: &[u8],
    (port, number): (u16, usize),
    shared: &MockClusterState,
) -> (u16, String) {
    let mut down = shared.down.lock().expect("no server panics");
    match path {
        "/down" => down.insert(port),
        "/up" => down.remove(&port),
        _ if down.contains(&port) => return (503, String::new()),
        _ => {
            drop(down);
            let mut values = shared.values.lock().expect("no server panics");
            if method == "PUT" {
                let value = String::from_utf8_lossy(body).into_owned();
                values.entry(path.to_owned()).or_default().push(value);
                return (200, String::new());
            }
            let written = values.get(path).map(Vec::as_slice).unwrap_or_default();
            let back = if shared.is_stale && number == 2 { 2 } else { 1 };
            let seen = written.len().checked_sub(back).map(|index| written[index].clone());
            return seen.map_or((404, String::new()), |value| (200, value));
        }
    };
    (200, String::new())
}

/// A custom fault whose commands run a script next to the cluster file.
const OUTAGE_FAULT: &str = r#"
[fault.outage]
start = "bash $FILES/ask down $IP $PORT"
end   = "bash $FILES/ask up $IP $PORT"
check = "bash $FILES/ask x $IP $PORT"
"#;

/// A Bash script that sends a GET without external programs, and fails on status 503.
const REQUEST_SCRIPT: &str = "exec 3<>/dev/tcp/$2/$3\n\
    printf 'GET /%s HTTP/1.1\\r\\n\\r\\n' \"$1\" >&3\n\
    read -r answer <&3\n\
    [[ $answer != *503* ]]\n";

/// Starts a mock cluster and writes a cluster file with the fault `outage`.
fn setup(is_stale: bool) -> (MockHttpCluster, Squall) {
    let (cluster, squall) = (MockHttpCluster::start(is_stale), Squall::new());
    cluster.write_cluster_file(&squall, OUTAGE_FAULT);
    fs::write(squall.dir().join("ask"), REQUEST_SCRIPT).expect("a script");
    (cluster, squall)
}

fn spawn_live_run(squall: &Squall, extra_args: &[&str]) -> Child {
    let state = squall.dir().join("state").display().to_string();
    let args = [&["run", "live.toml", "--live", "--seed", "3"], extra_args].concat();
    squall.spawn_with_env(&args, &[("XDG_STATE_HOME", &state)])
}

/// Options for one long fault that starts after two seconds.
const LONG_FAULT_ARGS: [&str; 4] =
    ["--time=30s", "--fault-every=20s", "--fault-for=18s", "--faults=outage"];

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_fault_without_a_check_is_valid_but_not_verified() {
    let (cluster, squall) = (MockHttpCluster::start(false), Squall::new());
    cluster.write_cluster_file(&squall, "[fault.idle]\nstart = 'true $HOST'");
    let run = wait_for_output(spawn_live_run(&squall, &["--time", "3s"]));
    assert!(exit_code(&run) == 0 && run.stdout.contains("not verified"), "{}", run.text());
    for file in ["report.txt", "report.html"] {
        let text = fs::read_to_string(squall.latest().join(file)).expect("a report");
        assert!(text.contains("not verified") && !text.contains("took effect"), "{file}");
    }
}

#[test]
fn a_correct_cluster_is_valid_under_its_own_faults_and_keeps_its_other_keys() {
    let (cluster, squall) = setup(false);
    let refused = squall.run(&["run", "live.toml"]);
    assert_eq!(exit_code(&refused), 254, "it belongs to somebody: {}", refused.text());
    let run = wait_for_output(spawn_live_run(&squall, &["--time", "6s"]));
    assert_eq!(exit_code(&run), 0, "{}", run.text());
    assert!(run.stdout.contains("all took effect, all healed"), "{}", run.text());
    assert_eq!(cluster.n_down(), 0);
    let values = cluster.shared.values.lock().expect("no server panics");
    assert!(
        values.len() > 3 && values.keys().all(|key| key.starts_with("/squall-2")),
        "{values:?}"
    );
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_stale_node_of_a_live_cluster_is_found_and_replayed_only_with_the_flag() {
    let (cluster, squall) = setup(true);
    let run = wait_for_output(spawn_live_run(&squall, &["--time", "4s", "--faults", "none"]));
    assert_eq!(exit_code(&run), 1, "{}", run.text());
    let packed = squall.run(&["pack", "latest", "--to", "run.tar.gz"]);
    assert!(packed.stderr.contains("`squall replay run.tar.gz --live`"), "{}", packed.text());
    let values = || cluster.shared.values.lock().expect("no server panics").clone();
    let before = values();
    for args in [
        &["replay", "--verbose", "latest", "--runs", "2"][..],
        &["replay", "--verbose", "run.tar.gz"],
        &["replay", "--verbose", "results/latest/history.jsonl", "--until-fail"],
        &["shrink", "run.tar.gz"],
    ] {
        let refused = squall.run(args);
        assert_eq!(exit_code(&refused), 254, "{}", refused.text());
        let hint = format!("`squall {} --live`", args.join(" "));
        assert!(refused.stderr.contains(&hint), "{}", refused.text());
    }
    assert_eq!(values(), before);
    let state = squall.dir().join("state").display().to_string();
    let args = ["replay", "run.tar.gz", "--until-fail", "--runs", "1", "--live"];
    let again = wait_for_output(squall.spawn_with_env(&args, &[("XDG_STATE_HOME", &state)]));
    assert!(again.stdout.contains("reproduced the violation"), "{}", again.text());
    assert_ne!(values(), before);
}

fn send_signal(pid: i32, signal: Signal) {
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), signal).expect("it runs");
}

/// Returns the PID of the run's worker process, `squall __live`. The command line is not enough,
/// because a child of the worker has the same one until it executes its program.
fn worker_pid(run: &Child) -> i32 {
    let parent_line = format!("\nPPid:\t{}\n", run.id());
    let is_worker = |process: &fs::DirEntry| {
        let line = fs::read(process.path().join("cmdline")).unwrap_or_default();
        let status = fs::read_to_string(process.path().join("status")).unwrap_or_default();
        String::from_utf8_lossy(&line).contains("__live") && status.contains(&parent_line)
    };
    let mut processes = fs::read_dir("/proc").expect("/proc can be read").flatten();
    let worker = processes.find(is_worker).expect("the run has a process that works");
    worker.file_name().to_string_lossy().parse().expect("its name is its pid")
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_fault_is_healed_however_the_run_ends() {
    let (cluster, squall) = setup(false);
    let until_down = || squall.wait_for("the outage", || cluster.n_down() > 0);
    let until_up = || squall.wait_for("its end", || cluster.n_down() == 0);

    let stopped = spawn_live_run(&squall, &LONG_FAULT_ARGS);
    until_down();
    interrupt(&stopped);
    let stopped = wait_for_output(stopped);
    assert_eq!(exit_code(&stopped), 130, "{}", stopped.text());
    assert_eq!(cluster.n_down(), 0);

    // The worker outlives the process that the user started, and heals the fault.
    let mut killed = spawn_live_run(&squall, &LONG_FAULT_ARGS);
    until_down();
    killed.kill().expect("it runs");
    killed.wait().expect("it was killed");
    until_up();
    squall.wait_for("the end of the run", || squall.processes().is_empty());

    // With both processes killed, only the next run can heal the fault. The parent is stopped
    // first, because either process would heal it on the other's death.
    let mut killed = spawn_live_run(&squall, &LONG_FAULT_ARGS);
    until_down();
    send_signal(i32::try_from(killed.id()).expect("a pid fits"), Signal::SIGSTOP);
    send_signal(worker_pid(&killed), Signal::SIGKILL);
    killed.kill().expect("it runs");
    killed.wait().expect("it was killed");
    std::thread::sleep(Duration::from_millis(200));
    assert_eq!(cluster.n_down(), 1);
    // The next run's cluster file does not list the faulty node.
    let down = *cluster.shared.down.lock().expect("no server panics").first().expect("one is down");
    let other = *cluster.ports.iter().find(|port| **port != down).expect("one is up");
    MockHttpCluster { shared: Arc::clone(&cluster.shared), ports: vec![other] }
        .write_cluster_file(&squall, OUTAGE_FAULT);
    let next = wait_for_output(spawn_live_run(&squall, &["--time", "2s", "--faults", "none"]));
    assert!(next.stderr.contains("left faults active: `outage` on 127.0.0.1:"), "{}", next.text());
    assert_eq!((exit_code(&next), cluster.n_down()), (0, 0), "{}", next.text());
}

#[test]
#[ignore = "slow: takes several seconds"]
fn sandbox_faults_and_unreachable_nodes_are_reported_before_the_run() {
    let (cluster, squall) = setup(false);
    let kill = wait_for_output(spawn_live_run(&squall, &["--faults", "kill"]));
    assert_eq!(exit_code(&kill), 254);
    assert!(
        kill.stderr.contains("only on nodes that Squall starts in its sandbox"),
        "{}",
        kill.text()
    );
    let silent =
        MockHttpCluster { shared: Arc::clone(&cluster.shared), ports: vec![cluster.ports[0], 9] };
    silent.write_cluster_file(&squall, "");
    let run = wait_for_output(spawn_live_run(&squall, &["--time", "2s"]));
    assert_eq!(exit_code(&run), 255);
    assert!(run.stdout.contains("127.0.0.1:9 does not respond"), "{}", run.text());
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_fault_command_does_not_outlive_the_worker() {
    let (cluster, squall) = setup(false);
    // `end` unblocks `start` and then waits, so a surviving `start` would take the node down.
    let slow = "[fault.outage]\n\
        start = 'touch begun; until [ -e ended ]; do sleep 0.05; done; bash ask down $IP $PORT'\n\
        end = 'bash ask up $IP $PORT; touch ended; sleep 1; (sleep 1; touch server) &'\n";
    cluster.write_cluster_file(&squall, slow);
    let run = spawn_live_run(&squall, &LONG_FAULT_ARGS);
    squall.wait_for("its start", || squall.dir().join("begun").exists());
    send_signal(worker_pid(&run), Signal::SIGKILL);
    let run = wait_for_output(run);
    assert_eq!(cluster.n_down(), 0, "{}", run.text());
    squall.wait_for("what `end` has started", || squall.dir().join("server").exists());
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_failing_fault_command_is_reported_with_its_output() {
    let (cluster, squall) = setup(false);
    cluster.write_cluster_file(&squall, "[fault.outage]\nstart = 'echo key refused >&2; false'\n");
    let run = wait_for_output(spawn_live_run(&squall, &["--time", "5s"]));
    assert_eq!(exit_code(&run), 3, "{}", run.text());
    assert!(run.stdout.contains("refused"), "{}", run.text());
}
