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

use crate::common::{Squall, exit_code, finish, interrupt};

/// State shared by all servers of the mock cluster.
#[derive(Default)]
struct Shared {
    values: Mutex<BTreeMap<String, Vec<String>>>,
    /// Ports of the servers that answer every data request with 503.
    down: Mutex<BTreeSet<u16>>,
    /// Whether the third server returns the previous value instead of the latest.
    is_stale: bool,
}

/// Three in-process HTTP servers that share one key-value store.
struct Cluster {
    shared: Arc<Shared>,
    ports: Vec<u16>,
}

impl Cluster {
    fn start(is_stale: bool) -> Cluster {
        let shared = Arc::new(Shared { is_stale, ..Shared::default() });
        let serve = |number: usize| {
            let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
            let port = listener.local_addr().expect("it has one").port();
            let shared = Arc::clone(&shared);
            std::thread::spawn(move || {
                for stream in listener.incoming().flatten() {
                    let shared = Arc::clone(&shared);
                    std::thread::spawn(move || answer_all(stream, (port, number), &shared));
                }
            });
            port
        };
        let ports = (0..3).map(serve).collect();
        Cluster { shared, ports }
    }

    /// Writes the cluster file `live.toml`, with `faults` appended.
    fn describe(&self, squall: &Squall, faults: &str) {
        let nodes: Vec<String> =
            self.ports.iter().map(|port| format!("\"127.0.0.1:{port}\"")).collect();
        let text = format!(
            "nodes = [{}]\n[http]\nread = \"GET /$KEY\"\nwrite = \"PUT /$KEY\\n\\n$VALUE\"\n{faults}",
            nodes.join(", ")
        );
        fs::write(squall.folder().join("live.toml"), text).expect("a cluster file");
    }

    fn n_down(&self) -> usize {
        self.shared.down.lock().expect("no server panics").len()
    }
}

/// Serves HTTP requests until the connection closes.
fn answer_all(stream: TcpStream, (port, number): (u16, usize), shared: &Shared) -> Option<()> {
    stream.set_nodelay(true).ok()?;
    let mut reader = BufReader::new(stream.try_clone().ok()?);
    let mut writer = stream;
    loop {
        let (mut first, mut length) = (String::new(), 0);
        reader.read_line(&mut first).ok().filter(|read| *read > 0)?;
        loop {
            let mut line = String::new();
            reader.read_line(&mut line).ok().filter(|read| *read > 0)?;
            let line = line.trim().to_ascii_lowercase();
            if line.is_empty() {
                break;
            }
            if let Some(said) = line.strip_prefix("content-length:") {
                length = said.trim().parse().ok()?;
            }
        }
        let mut body = vec![0; length];
        reader.read_exact(&mut body).ok()?;
        let mut words = first.split(' ');
        let (method, path) = (words.next()?, words.next()?);
        let (status, body) = answer(method, path, &body, (port, number), shared);
        write!(writer, "HTTP/1.1 {status} x\r\nContent-Length: {}\r\n\r\n{body}", body.len())
            .ok()?;
    }
}

fn answer(
    method: &str,
    path: &str,
    body: &[u8],
    (port, number): (u16, usize),
    shared: &Shared,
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
            let seen = written.len().checked_sub(back).map(|place| written[place].clone());
            return seen.map_or((404, String::new()), |value| (200, value));
        }
    };
    (200, String::new())
}

/// A custom fault whose commands run a script next to the cluster file.
const OUTAGE: &str = r#"
[fault.outage]
start = "bash $FILES/ask down $IP $PORT"
end   = "bash $FILES/ask up $IP $PORT"
check = "bash $FILES/ask x $IP $PORT"
"#;

/// A Bash script that sends a GET without external programs, and fails on status 503.
const ASK: &str = "exec 3<>/dev/tcp/$2/$3\n\
    printf 'GET /%s HTTP/1.1\\r\\n\\r\\n' \"$1\" >&3\n\
    read -r answer <&3\n\
    [[ $answer != *503* ]]\n";

/// Starts a mock cluster and writes a cluster file with the fault `outage`.
fn begin(is_stale: bool) -> (Cluster, Squall) {
    let (cluster, squall) = (Cluster::start(is_stale), Squall::new());
    cluster.describe(&squall, OUTAGE);
    fs::write(squall.folder().join("ask"), ASK).expect("a script");
    (cluster, squall)
}

fn start(squall: &Squall, more: &[&str]) -> Child {
    let state = squall.folder().join("state").display().to_string();
    let words = [&["run", "live.toml", "--live", "--seed", "3"], more].concat();
    squall.spawn_with(&words, &[("XDG_STATE_HOME", &state)])
}

/// Options for one long fault that starts after two seconds.
const LONG: [&str; 4] = ["--time=30s", "--fault-every=20s", "--fault-for=18s", "--faults=outage"];

#[test]
fn a_correct_cluster_is_valid_under_its_own_faults_and_keeps_its_other_keys() {
    let (cluster, squall) = begin(false);
    let refused = squall.run(&["run", "live.toml"]);
    assert_eq!(exit_code(&refused), 254, "it belongs to somebody: {}", refused.text());
    let run = finish(start(&squall, &["--time", "6s"]));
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
#[ignore = "slow: runs a real cluster"]
fn a_stale_node_of_somebodys_cluster_is_found() {
    let (_cluster, squall) = begin(true);
    let run = finish(start(&squall, &["--time", "4s", "--faults", "none"]));
    assert_eq!(exit_code(&run), 1, "{}", run.text());
}

fn signal(pid: i32, signal: Signal) {
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), signal).expect("it runs");
}

/// Returns the PID of the run's worker process, `squall __live`.
fn worker(squall: &Squall) -> i32 {
    let is_worker = |process: &fs::DirEntry| {
        let line = fs::read(process.path().join("cmdline")).unwrap_or_default();
        let line = String::from_utf8_lossy(&line).into_owned();
        line.contains("__live") && line.contains(&squall.folder().display().to_string())
    };
    let mut processes = fs::read_dir("/proc").expect("/proc can be read").flatten();
    let worker = processes.find(is_worker).expect("the run has a process that works");
    worker.file_name().to_string_lossy().parse().expect("its name is its pid")
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_fault_ends_whatever_ends_the_run() {
    let (cluster, squall) = begin(false);
    let until_down = || squall.wait_for("the outage", || cluster.n_down() > 0);
    let until_up = || squall.wait_for("its end", || cluster.n_down() == 0);

    let stopped = start(&squall, &LONG);
    until_down();
    interrupt(&stopped);
    let stopped = finish(stopped);
    assert_eq!(exit_code(&stopped), 130, "{}", stopped.text());
    assert_eq!(cluster.n_down(), 0);

    // The worker outlives the process that the user started, and heals the fault.
    let mut killed = start(&squall, &LONG);
    until_down();
    killed.kill().expect("it runs");
    killed.wait().expect("it was killed");
    until_up();
    squall.wait_for("the end of the run", || squall.processes().is_empty());

    // With both processes killed, only the next run can heal the fault. The parent is stopped
    // first, because either process would heal it on the other's death.
    let mut killed = start(&squall, &LONG);
    until_down();
    signal(i32::try_from(killed.id()).expect("a pid fits"), Signal::SIGSTOP);
    signal(worker(&squall), Signal::SIGKILL);
    killed.kill().expect("it runs");
    killed.wait().expect("it was killed");
    std::thread::sleep(Duration::from_millis(200));
    assert_eq!(cluster.n_down(), 1);
    // The next run's cluster file does not list the faulty node.
    let down = *cluster.shared.down.lock().expect("no server panics").first().expect("one is down");
    let other = *cluster.ports.iter().find(|port| **port != down).expect("one is up");
    Cluster { shared: Arc::clone(&cluster.shared), ports: vec![other] }.describe(&squall, OUTAGE);
    let next = finish(start(&squall, &["--time", "2s", "--faults", "none"]));
    assert!(next.stderr.contains("left faults active: `outage` on 127.0.0.1:"), "{}", next.text());
    assert_eq!((exit_code(&next), cluster.n_down()), (0, 0), "{}", next.text());
}

#[test]
fn what_cannot_be_done_to_such_a_cluster_is_said_before_the_run() {
    let (cluster, squall) = begin(false);
    let kill = finish(start(&squall, &["--faults", "kill"]));
    assert_eq!(exit_code(&kill), 254);
    assert!(
        kill.stderr.contains("only on nodes that Squall starts in its sandbox"),
        "{}",
        kill.text()
    );
    let silent = Cluster { shared: Arc::clone(&cluster.shared), ports: vec![cluster.ports[0], 9] };
    silent.describe(&squall, "");
    let run = finish(start(&squall, &["--time", "2s"]));
    assert_eq!(exit_code(&run), 255);
    assert!(run.stdout.contains("127.0.0.1:9 does not respond"), "{}", run.text());
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_command_never_goes_on_after_the_process_that_would_end_its_fault() {
    let (cluster, squall) = begin(false);
    // `end` unblocks `start` and then waits, so a surviving `start` would take the node down.
    let slow = "[fault.outage]\n\
        start = 'touch begun; until [ -e ended ]; do sleep 0.05; done; bash ask down $IP $PORT'\n\
        end = 'bash ask up $IP $PORT; touch ended; sleep 1; (sleep 1; touch server) &'\n";
    cluster.describe(&squall, slow);
    let run = start(&squall, &LONG);
    squall.wait_for("its start", || squall.folder().join("begun").exists());
    signal(worker(&squall), Signal::SIGKILL);
    let run = finish(run);
    assert_eq!(cluster.n_down(), 0, "{}", run.text());
    squall.wait_for("what `end` has started", || squall.folder().join("server").exists());
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_command_that_fails_is_named_with_its_words() {
    let (cluster, squall) = begin(false);
    cluster.describe(&squall, "[fault.outage]\nstart = 'echo key refused >&2; false'\n");
    let run = finish(start(&squall, &["--time", "5s"]));
    assert_eq!(exit_code(&run), 3, "{}", run.text());
    assert!(run.stdout.contains("refused"), "{}", run.text());
}
