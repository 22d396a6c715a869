//! Shared helpers of the end-to-end tests. They run the `squall` binary in a temporary directory,
//! read its results and inspect the host.

#![allow(
    dead_code,
    unused_imports,
    unreachable_pub,
    reason = "each test file is a crate of its own and uses its own part"
)]

pub mod images;
mod permits;
mod requirements;
pub mod servers;
mod test_dir;

use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use permits::ClusterPermit;
pub use requirements::{
    check_installed, report_missing_package, require_python, root_or_rerun, search_path, skip,
};
use serde_json::{Value, json};
use test_dir::TestDir;

/// File name and source of the Python module with which the small test stores serve requests.
pub const LINES_MODULE: (&str, &str) = ("lines.py", include_str!("../data/lines.py"));

/// Returns whether tests should run their larger number of cases, as in the nightly CI run.
pub fn is_long() -> bool {
    std::env::var_os("SQUALL_LONG").is_some()
}

/// Creates a directory that Squall takes for one of its own runs, and so saves results in.
pub fn create_run_dir(dir: &Path) {
    std::fs::create_dir(dir).expect("a folder can be made");
    std::fs::write(dir.join("resolved.json"), r#"{"squall_resolved": 1}"#).expect("a file");
}

/// A fixture that runs the `squall` binary in its own temporary directory.
pub struct Squall {
    dir: TestDir,
    /// Whether commands with a summary get `--verbose`, so that a test can search the whole report.
    is_verbose: bool,
    _permit: ClusterPermit,
}

fn needs_verbose_for_full_report(args: &[&str]) -> bool {
    matches!(args, ["run" | "check" | "replay" | "fuzz" | "merge" | "gate", ..])
        && !args.iter().any(|it| {
            ["--verbose", "--numbers", "--verify"].iter().any(|flag| it.starts_with(flag))
        })
}

/// Exit status and captured output of a command.
pub struct CapturedOutput {
    pub status: ExitStatus,
    pub stdout: String,
    pub stderr: String,
}

impl CapturedOutput {
    /// Formats the status, stdout and stderr for an assertion message.
    pub fn text(&self) -> String {
        format!("{}\n--- stdout\n{}\n--- stderr\n{}", self.status, self.stdout, self.stderr)
    }
}

impl Squall {
    pub fn new() -> Squall {
        Squall::with_permit(ClusterPermit::acquire_shared())
    }

    /// Creates a fixture for a test that inspects the whole host; no other test runs a cluster
    /// meanwhile.
    pub fn exclusive() -> Squall {
        Squall::with_permit(ClusterPermit::acquire_exclusive())
    }

    fn with_permit(permit: ClusterPermit) -> Squall {
        let dir = TestDir::new();
        Squall { dir, is_verbose: true, _permit: permit }
    }

    /// Turns off `--verbose`, so that commands print their summaries.
    pub fn with_default_output(self) -> Squall {
        Squall { is_verbose: false, ..self }
    }

    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Copies the binary into the test's directory. Uses `cp`, because a descriptor open for
    /// writing in this process would be inherited by other tests' children and make `exec` fail.
    pub fn copy_program(&self, name: &str) -> PathBuf {
        let copy = self.dir().join(name);
        let copied = Command::new("cp").arg(env!("CARGO_BIN_EXE_squall")).arg(&copy).status();
        assert!(copied.expect("cp can be started").success(), "the program can be copied");
        copy
    }

    /// Returns the directory of the most recent run.
    pub fn latest(&self) -> PathBuf {
        std::fs::canonicalize(self.dir().join("results/latest"))
            .unwrap_or_else(|_| self.dir().join("results/latest"))
    }

    pub fn spawn(&self, args: &[&str]) -> Child {
        self.spawn_with_env(args, &[])
    }

    pub fn spawn_with_env(&self, args: &[&str], env: &[(&str, &str)]) -> Child {
        self.spawn_program(Path::new(env!("CARGO_BIN_EXE_squall")), args, env)
    }

    /// Spawns `program` in place of the `squall` binary, in the same directory and environment.
    pub fn spawn_program(&self, program: &Path, args: &[&str], env: &[(&str, &str)]) -> Child {
        let mut command = self.command(program, args);
        command.envs(env.iter().copied()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.spawn().expect("the program can be started")
    }

    /// Runs `squall` under a profile of `.ci/restrict.py`, which needs root.
    pub fn run_restricted(&self, profile: &str, args: &[&str]) -> CapturedOutput {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../.ci/restrict.py");
        let words = [&[script, profile, env!("CARGO_BIN_EXE_squall")], args].concat();
        wait_for_output(self.spawn_program(Path::new("python3"), &words, &[]))
    }

    /// Runs a command that must succeed, and returns its stdout as raw bytes.
    pub fn run_for_bytes(&self, args: &[&str]) -> Vec<u8> {
        let output = self.spawn(args).wait_with_output().expect("the program can be awaited");
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    }

    /// Spawns `squall` with the given stderr, such as a terminal, and discards its stdout.
    pub fn spawn_with_stderr(&self, args: &[&str], stderr: Stdio) -> Child {
        let mut command = self.command(Path::new(env!("CARGO_BIN_EXE_squall")), args);
        command.stdout(Stdio::null()).stderr(stderr);
        command.spawn().expect("the program can be started")
    }

    fn command(&self, program: &Path, args: &[&str]) -> Command {
        let mut command = Command::new(program);
        let mut args = args.to_vec();
        if self.is_verbose && needs_verbose_for_full_report(&args) {
            args.insert(1, "--verbose");
        }
        if env!("CARGO_CRATE_NAME") == "cluster" && draws_a_seed(&args) {
            args.insert(1, "--seed=1");
        }
        command.env_remove("SQUALL_NO_SANDBOX");
        if env!("CARGO_CRATE_NAME") == "cluster" && !has_sandbox() {
            command.env("SQUALL_NO_SANDBOX", "1");
        }
        command
            .args(args)
            .env("PATH", search_path())
            .current_dir(self.dir())
            // Lets `processes` tell this test's processes from all others.
            .env("SQUALL_TEST", self.process_marker())
            .env("NO_COLOR", "1")
            // Prevents line wrapping, so that tests can search for whole messages.
            .env("COLUMNS", "10000")
            .stdin(Stdio::null());
        command
    }

    pub fn run(&self, args: &[&str]) -> CapturedOutput {
        wait_for_output(self.spawn(args))
    }

    /// Returns the `output` of the latest run. If a stall of the machine excused the store, this
    /// checks the history again as if it had none, and returns the output of that check.
    pub fn recheck_if_stalled(&self, output: CapturedOutput) -> CapturedOutput {
        if !output.stdout.contains("the harness itself stalled") {
            return output;
        }
        let path = self.latest().join("history.jsonl");
        let history = std::fs::read_to_string(&path).expect("a history");
        let stall = regex::Regex::new(r#""worst_ms":[0-9]+"#).expect("a valid pattern");
        let calm_history = stall.replace_all(&history, r#""worst_ms":0"#);
        std::fs::write(path, &*calm_history).expect("a file of the test");
        self.run(&["check", "latest"])
    }

    fn process_marker(&self) -> String {
        self.dir().display().to_string()
    }

    /// Returns the command lines of this fixture's processes: those with the test's directory in
    /// their command line or environment.
    pub fn processes(&self) -> Vec<String> {
        let marker = self.process_marker();
        let carries = |file: PathBuf| {
            std::fs::read(file).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(&marker))
        };
        std::fs::read_dir("/proc")
            .expect("/proc can be read")
            .flatten()
            .map(|entry| entry.path())
            .filter(|path| {
                path.join("stat").exists()
                    && path
                        .file_name()
                        .is_some_and(|name| name != std::process::id().to_string().as_str())
            })
            .filter(|path| carries(path.join("cmdline")) || carries(path.join("environ")))
            .map(|path| {
                String::from_utf8_lossy(&std::fs::read(path.join("cmdline")).unwrap_or_default())
                    .replace('\0', " ")
            })
            .collect()
    }

    /// Waits until `condition` holds. Panics after two minutes, only so that a test cannot hang.
    pub fn wait_for(&self, description: &str, condition: impl Fn() -> bool) {
        let deadline = Instant::now() + Duration::from_secs(120);
        while !condition() {
            assert!(Instant::now() < deadline, "waited two minutes for {description}");
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

/// Returns whether Squall would choose a random seed for these arguments. No cluster test has one.
pub fn draws_a_seed(args: &[&str]) -> bool {
    let verbs = ["run", "plan", "fuzz", "compare", "gate", "demo", "zoo"];
    let is_fixed =
        |arg: &&str| ["--seed", "--plan", "--recorded"].iter().any(|it| arg.starts_with(it));
    args.first().is_some_and(|verb| verbs.contains(verb)) && !args.iter().any(is_fixed)
}

/// Adds a seed to a shell line that calls `squall` without one.
pub fn with_seed(line: &str) -> String {
    let mut words: Vec<&str> = line.split(' ').collect();
    if words[0] == "squall" && draws_a_seed(&words[1..]) {
        words.insert(2, "--seed=1");
    }
    words.join(" ")
}

pub fn wait_for_output(child: Child) -> CapturedOutput {
    let output = child.wait_with_output().expect("the program can be awaited");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    CapturedOutput {
        status: output.status,
        stdout: text(&output.stdout),
        stderr: text(&output.stderr),
    }
}

pub fn exit_code(output: &CapturedOutput) -> i32 {
    output.status.code().unwrap_or(-1)
}

pub fn interrupt(child: &Child) {
    let pid = nix::unistd::Pid::from_raw(i32::try_from(child.id()).expect("a pid fits"));
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGINT)
        .expect("the program can be signalled");
}

/// Returns a fixture, or skips the test if this machine cannot create the sandbox.
pub fn sandbox_or_skip() -> Option<Squall> {
    require_sandbox(Squall::new())
}

/// Like `sandbox_or_skip`, but no other test runs a cluster at the same time.
pub fn exclusive_sandbox_or_skip() -> Option<Squall> {
    require_sandbox(Squall::exclusive())
}

/// Returns a fixture for a test that also works without the sandbox.
pub fn cluster_or_skip() -> Option<Squall> {
    require_cluster(Squall::new())
}

/// Like `cluster_or_skip`, but no other test runs a cluster at the same time.
pub fn exclusive_cluster_or_skip() -> Option<Squall> {
    require_cluster(Squall::exclusive())
}

fn does_doctor_pass(options: &[&str]) -> bool {
    let doctor = Command::new(env!("CARGO_BIN_EXE_squall")).arg("doctor").args(options).output();
    doctor.expect("the program can be started").status.success()
}

/// Returns whether the runs of the tests have the sandbox. Otherwise they get `SQUALL_NO_SANDBOX=1`.
pub fn has_sandbox() -> bool {
    static HAS_SANDBOX: OnceLock<bool> = OnceLock::new();
    *HAS_SANDBOX
        .get_or_init(|| std::env::var_os("SQUALL_NO_SANDBOX").is_none() && does_doctor_pass(&[]))
}

fn require_cluster(squall: Squall) -> Option<Squall> {
    static CAN_RUN: OnceLock<bool> = OnceLock::new();
    if *CAN_RUN.get_or_init(|| has_sandbox() || does_doctor_pass(&["--no-sandbox"])) {
        return Some(squall);
    }
    skip("this machine cannot run clusters; see `squall doctor`");
    None
}

fn require_sandbox(squall: Squall) -> Option<Squall> {
    if has_sandbox() {
        return Some(squall);
    }
    skip("the test needs the sandbox; see `squall doctor`");
    None
}

/// Opens `/dev/fuse`, which Squall's fault-injecting disks need.
pub fn open_fuse() -> std::io::Result<std::fs::File> {
    std::fs::OpenOptions::new().read(true).write(true).open("/dev/fuse")
}

/// Like `sandbox_or_skip`, but also skips the test if FUSE disks are unavailable.
pub fn disks_or_skip() -> Option<Squall> {
    require_disks(sandbox_or_skip()?)
}

/// Like `disks_or_skip`, but no other test runs a cluster at the same time.
pub fn exclusive_disks_or_skip() -> Option<Squall> {
    require_disks(exclusive_sandbox_or_skip()?)
}

fn require_disks(squall: Squall) -> Option<Squall> {
    match open_fuse() {
        Ok(_) => Some(squall),
        Err(error) => {
            skip(&format!("cannot mount Squall's disks: {error}"));
            None
        }
    }
}

/// Options for a light load under hand-written schedules, whose nodes must restart and elect a
/// leader between two faults even on a busy machine.
pub const LIGHT_LOAD: [&str; 4] = ["--workload", "register", "--rate", "400"];

/// Plans a run with `options`, replaces its faults with `schedule` and runs it. Returns the fault
/// stages from the history, each with its `time`.
pub fn run_schedule(
    squall: &Squall,
    system: &str,
    options: &[&str],
    schedule: &[Value],
) -> Vec<Value> {
    let args =
        [&["plan", system, "--faults", "none", "--seed", "4"], options, &LIGHT_LOAD].concat();
    let plan = squall.run(&args);
    let mut plan: Value = serde_json::from_str(&plan.stdout)
        .unwrap_or_else(|error| panic!("{error}: {}", plan.text()));
    plan["schedule"] = json!(schedule);
    let path = squall.dir().join("plan.json");
    std::fs::write(&path, plan.to_string()).expect("a plan");
    let run = squall.run(&["run", "--plan", &path.display().to_string()]);
    // A run this short may be inconclusive, but it must not report a violation or an error.
    assert!(matches!(exit_code(&run), 0 | 2 | 3), "{}", run.text());
    let history =
        std::fs::read_to_string(squall.latest().join("history.jsonl")).expect("a history");
    let events = history.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    events
        .filter(|event| event["process"] == "nemesis")
        .map(|event| {
            let mut stage = event["value"].clone();
            stage["time"] = event["time"].clone();
            stage
        })
        .collect()
}

/// Returns the first stage called `name` of fault `id`. Panics if there is none.
pub fn find_stage(stages: &[Value], id: u64, name: &str) -> Value {
    let found = stages.iter().find(|stage| stage["id"] == id && stage["stage"] == name);
    found.unwrap_or_else(|| panic!("fault {id} was never {name}: {stages:?}")).clone()
}

/// Asserts that the probe of a fault stage succeeded, and returns the messages in its evidence.
pub fn probe_messages(stages: &[Value], id: u64, name: &str) -> String {
    let stage = find_stage(stages, id, name);
    assert_eq!(stage["probe"]["ok"], true, "{stage}");
    let probe = &stage["probe"];
    let proofs =
        probe["proofs"].as_array().cloned().unwrap_or_else(|| vec![probe["proof"].clone()]);
    proofs
        .iter()
        .filter_map(|proof| proof["answered"]["said"].as_str())
        .collect::<Vec<_>>()
        .join("; ")
}

/// Returns the nodes that answered the final reads of the latest run, sorted.
pub fn final_readers(squall: &Squall) -> Vec<String> {
    let history =
        std::fs::read_to_string(squall.latest().join("history.jsonl")).expect("a history");
    let events: Vec<Value> =
        history.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let is_final = |event: &Value| event["f"] == "phase" && event["value"]["name"] == "final";
    let begun = events.iter().position(is_final).expect("final reads");
    let read = events[begun..].iter().filter(|event| event["type"] == "ok" && event["f"] == "read");
    let mut nodes: Vec<String> =
        read.filter_map(|event| Some(event["node"].as_str()?.to_owned())).collect();
    nodes.sort();
    nodes.dedup();
    nodes
}

/// Lists the host resources that a run could leak: network interfaces, mounts and cgroups.
pub fn host_resources() -> (Vec<String>, String, Vec<PathBuf>) {
    let links = std::fs::read_dir("/sys/class/net").map(|entries| {
        let mut names: Vec<String> = entries
            .flatten()
            .map(|entry| entry.file_name().to_string_lossy().into_owned())
            .collect();
        names.sort();
        names
    });
    let mounts = std::fs::read_to_string("/proc/self/mounts").expect("mounts can be read");
    let mut cgroups = Vec::new();
    let mut pending = vec![PathBuf::from("/sys/fs/cgroup")];
    while let Some(dir) = pending.pop() {
        for path in
            std::fs::read_dir(&dir).into_iter().flatten().flatten().map(|entry| entry.path())
        {
            if path.is_dir() && !path.is_symlink() {
                if path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("squall"))
                {
                    cgroups.push(path.clone());
                }
                pending.push(path);
            }
        }
    }
    (links.unwrap_or_default(), mounts, cgroups)
}
