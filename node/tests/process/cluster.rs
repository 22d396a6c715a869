//! Runs real node processes on loopback and kills them when the test ends.

use std::fs;
use std::io::Read;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::client::RawNodeClient;

/// Time limit for an expected event. It is generous because the machine may be busy, and only a
/// failing test reaches it.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// Returns a loopback address unique to this test process.
pub(crate) fn listen_host() -> Ipv4Addr {
    let [.., high, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, 78, high, low)
}

/// Returns a port that no other node of this test process gets. The kernel cannot choose it: while
/// a node is down, it would offer that port to another test.
fn next_port() -> u16 {
    static NEXT_PORT: AtomicU16 = AtomicU16::new(17_100);
    NEXT_PORT.fetch_add(1, Ordering::Relaxed)
}

/// Calls `poll` until it returns a value. Panics after the timeout.
pub(crate) fn eventually<T>(description: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(started.elapsed() < TIMEOUT, "{description} did not happen in {TIMEOUT:?}");
        thread::sleep(Duration::from_millis(2));
    }
}

/// A cluster of node processes named n1, n2, …
pub(crate) struct NodeProcessCluster {
    dir: TempDir,
    store: &'static str,
    ports: Vec<u16>,
    options: Vec<String>,
    nodes: Vec<Option<Child>>,
}

impl NodeProcessCluster {
    /// Creates a quorum cluster on free ports without starting any node.
    pub(crate) fn new(count: usize, options: &[&str]) -> NodeProcessCluster {
        NodeProcessCluster::with_store("quorum", count, options)
    }

    /// Creates a cluster of the given store on free ports without starting any node.
    pub(crate) fn with_store(
        store: &'static str,
        count: usize,
        options: &[&str],
    ) -> NodeProcessCluster {
        let ports = (0..count).map(|_| next_port()).collect();
        let options = options.iter().map(|option| (*option).to_owned()).collect();
        NodeProcessCluster {
            dir: tempfile::tempdir().unwrap(),
            store,
            ports,
            options,
            nodes: (0..count).map(|_| None).collect(),
        }
    }

    /// Starts a quorum cluster and waits until all nodes are connected to each other.
    pub(crate) fn start_connected(count: usize, options: &[&str]) -> NodeProcessCluster {
        let mut cluster = NodeProcessCluster::new(count, options);
        (0..count).for_each(|node| cluster.start(node));
        (0..count).for_each(|node| cluster.wait_until_connected(node));
        cluster
    }

    pub(crate) fn data_dir(&self, node: usize) -> PathBuf {
        self.dir.path().join(format!("n{}", node + 1))
    }

    pub(crate) fn trace_path(&self, node: usize) -> PathBuf {
        self.dir.path().join(format!("n{}.trace", node + 1))
    }

    /// Returns the complete lines of a node's trace. A read can see part of a write in progress.
    pub(crate) fn trace_text(&self, node: usize) -> String {
        let mut bytes = fs::read(self.trace_path(node)).unwrap();
        let last_newline = bytes.iter().rposition(|byte| *byte == b'\n');
        bytes.truncate(last_newline.map_or(0, |index| index + 1));
        String::from_utf8(bytes).unwrap()
    }

    pub(crate) fn command(&self, node: usize) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_squall-node"));
        command.args([
            self.store,
            "--id",
            &format!("n{}", node + 1),
            "--listen",
            &format!("{}:{}", listen_host(), self.ports[node]),
        ]);
        for (index, port) in self.ports.iter().enumerate() {
            command.args(["--peer", &format!("n{}={}:{port}", index + 1, listen_host())]);
        }
        command
            .arg("--data")
            .arg(self.data_dir(node))
            .arg("--trace")
            .arg(self.trace_path(node))
            .args(&self.options);
        command.stdin(Stdio::null()).stderr(Stdio::piped());
        command
    }

    pub(crate) fn start(&mut self, node: usize) {
        self.start_with_options(node, &[]);
    }

    /// Starts a node with extra command-line options.
    pub(crate) fn start_with_options(&mut self, node: usize, options: &[&str]) {
        let child = self.command(node).args(options).stderr(Stdio::null()).spawn().unwrap();
        self.nodes[node] = Some(child);
    }

    /// Runs a node that is expected to exit, and returns its exit code and last line of stderr.
    pub(crate) fn run_until_exit(&self, node: usize) -> (i32, String) {
        let mut child = self.command(node).spawn().unwrap();
        let status = wait_with_timeout(&mut child);
        let mut errors = String::new();
        child.stderr.take().unwrap().read_to_string(&mut errors).unwrap();
        (status.code().unwrap(), errors.lines().last().unwrap_or_default().to_owned())
    }

    /// Connects to a node, retrying until it accepts.
    pub(crate) fn client(&self, node: usize) -> RawNodeClient {
        eventually("a connection", || RawNodeClient::connect(self.ports[node]).ok())
    }

    /// Connects to a node with a single attempt.
    pub(crate) fn try_client(&self, node: usize) -> Option<RawNodeClient> {
        RawNodeClient::connect(self.ports[node]).ok()
    }

    /// Waits until the node is ready and connected to all its peers.
    pub(crate) fn wait_until_connected(&self, node: usize) {
        let expected = self.ports.len() - 1;
        eventually("all links", || {
            let status = RawNodeClient::connect(self.ports[node]).ok()?.status().ok()?;
            (status["ready"] == true && status["peers_connected"] == expected).then_some(())
        });
    }

    /// Sends SIGKILL to a node and reaps it.
    pub(crate) fn kill(&mut self, node: usize) {
        let mut child = self.nodes[node].take().unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    pub(crate) fn signal(&self, node: usize, signal: Signal) {
        let pid = Pid::from_child(self.nodes[node].as_ref().unwrap());
        kill_process(pid, signal).unwrap();
    }

    pub(crate) fn wait_for_exit(&mut self, node: usize) -> ExitStatus {
        wait_with_timeout(&mut self.nodes[node].take().unwrap())
    }
}

impl Drop for NodeProcessCluster {
    fn drop(&mut self) {
        for child in self.nodes.iter_mut().flatten() {
            // The process may have exited already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn wait_with_timeout(child: &mut Child) -> ExitStatus {
    let started = Instant::now();
    loop {
        if let Some(status) = child.try_wait().unwrap() {
            return status;
        }
        if started.elapsed() > TIMEOUT {
            // Kill the process, so that a failed test does not leak it.
            child.kill().unwrap();
            child.wait().unwrap();
            panic!("the node did not end in {TIMEOUT:?}");
        }
        thread::sleep(Duration::from_millis(2));
    }
}
