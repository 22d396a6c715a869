//! End-to-end tests of `--stop-on-violation`: it stops the run, freezes the nodes, lets the user
//! enter them, and never changes the verdict.

use std::fs;
use std::io::Read;
use std::os::fd::OwnedFd;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::common::{
    Squall, check_installed, cluster_or_skip, exclusive_cluster_or_skip, exit_code,
};
use nix::pty::openpty;

/// Arguments for a run whose store loses updates within a fraction of a second.
const LOST_UPDATE_RUN: [&str; 8] = [
    "run",
    "--versions",
    "coordinator-local",
    "--stop-on-violation",
    "--time",
    "30s",
    "--seed",
    "3",
];

/// The nodes of `LOST_UPDATE_RUN`.
const NODES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];

#[test]
#[ignore = "nightly: runs a real cluster"]
fn stops_at_the_first_violation_and_leaves_what_a_person_needs() {
    let Some(squall) = exclusive_cluster_or_skip() else { return };
    let host = crate::common::host_resources();
    let start = Instant::now();
    let run = squall.run(&[&LOST_UPDATE_RUN[..], &["--hold", "10m"]].concat());
    let has_held = start.elapsed() >= Duration::from_secs(600);
    assert!(!has_held, "without a terminal there is no hold: {}", run.text());
    assert_eq!(exit_code(&run), 1, "{}", run.text());
    assert!(
        run.stdout.contains("stopped at the first violation, which the online checker detected"),
        "{}",
        run.stdout
    );
    let run_dir = squall.latest();
    assert!(run_dir.join("witness.txt").exists());
    let history =
        fs::read_to_string(run_dir.join("history.jsonl")).expect("the run left a history");
    assert!(history.contains(r#""reason":"violation""#), "the end says why");
    for node in NODES {
        let frozen = |line: &&str| {
            line.contains(r#""f":"frozen""#)
                && line.contains(&format!(r#""node":"{node}","ok":true"#))
        };
        assert_eq!(history.lines().filter(frozen).count(), 1, "{node} was frozen once");
        let status = fs::read_to_string(run_dir.join("nodes").join(node).join("status.json"))
            .expect("each node's status is saved");
        assert!(status.contains(r#""answered": true"#), "{status}");
    }
    assert!(detection_delay_ms(&history) < 1_000, "{history}");
    let again = squall.run(&["check", "latest"]);
    assert_eq!(exit_code(&again), 1, "{}", again.text());
    assert_eq!(squall.processes(), Vec::<String>::new());
    assert_eq!(crate::common::host_resources(), host);
}

/// Returns the time from the completion that made the violation certain until its detection.
fn detection_delay_ms(history: &str) -> u64 {
    let line =
        history.lines().find(|line| line.contains(r#""f":"violation""#)).expect("it was seen");
    let event: serde_json::Value = serde_json::from_str(line).expect("each line is an event");
    let time_ns = |value: &serde_json::Value| value.as_u64().expect("a time");
    (time_ns(&event["time"]) - time_ns(&event["value"]["completed_ns"])) / 1_000_000
}

/// Arguments for a run with bug R22: a snapshot claims one more entry than it holds. Installing it
/// violates a trace rule, usually before any client can notice.
const SNAPSHOT_BUG_RUN: [&str; 11] = [
    "run",
    "raft",
    "--bug",
    "R22",
    "--snapshot-every",
    "50",
    "--stop-on-violation",
    "--time",
    "60s",
    "--seed",
    "3",
];

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_trace_violation_stops_the_run_and_the_final_check_confirms_it() {
    let Some(squall) = cluster_or_skip() else { return };
    // The clients only write, so no client history can reveal the bug before the traces do.
    // No node is killed, because a node that is down at the violation cannot be frozen.
    let more = ["--workload", "register", "--hold", "10m", "--faults", "partition,pause"];
    let run = squall.run(&[&SNAPSHOT_BUG_RUN[..], &more, &["--reads", "0"]].concat());
    assert_eq!(exit_code(&run), 1, "{}", run.text());
    assert!(
        run.stdout.contains(
            "stopped at the first violation, which the online checker detected (rule: trace T"
        ),
        "{}",
        run.stdout
    );
    assert!(
        run.stderr.contains(" ms after the last trace event of the violation)"),
        "{}",
        run.text()
    );
    let run_dir = squall.latest();
    let history =
        fs::read_to_string(run_dir.join("history.jsonl")).expect("the run left a history");
    let events =
        || history.lines().map(|line| serde_json::from_str(line).expect("each line is an event"));
    let events_with =
        |f: &'static str| events().filter(move |event: &serde_json::Value| event["f"] == f);
    let violation = events_with("violation").next().expect("it was seen");
    let rule = violation["value"]["rule"].as_str().expect("a rule on traces").to_owned();
    let verdict = fs::read_to_string(run_dir.join("verdict.json")).expect("the run was judged");
    let verdict: serde_json::Value = serde_json::from_str(&verdict).expect("a verdict is JSON");
    let confirmed =
        |finding: &serde_json::Value| finding["rule"] == rule && finding["verdict"] == "invalid";
    let findings = verdict["findings"].as_array().expect("a verdict has findings");
    assert!(findings.iter().any(confirmed), "{rule}: {findings:?}");
    assert_eq!(events_with("end").next().expect("it ended")["value"]["reason"], "violation");
    assert_eq!(
        events_with("frozen").filter(|event| event["value"]["ok"] == true).count(),
        3,
        "every node was frozen"
    );
    let is_recovery = |event: serde_json::Value| event["value"]["name"] == "recovery";
    assert!(!events_with("phase").any(is_recovery), "the storm was not played to its end");
    assert!(run_dir.join("spacetime.html").exists());
    assert_eq!(exit_code(&squall.run(&["check", "latest"])), 1);
    let bare = squall.dir().join("bare.jsonl");
    fs::write(&bare, &history).expect("the folder is ours");
    let alone = squall.run(&["check", bare.to_str().expect("a path of ours")]);
    assert_eq!(exit_code(&alone), 2, "the traces are not there: {}", alone.text());
    assert_eq!(squall.processes(), Vec::<String>::new());
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_valid_raft_run_stays_valid_with_online_checking() {
    let Some(squall) = cluster_or_skip() else { return };
    let run = squall.run(&["run", "raft", "--stop-on-violation", "--seed", "7", "--time", "8s"]);
    assert_eq!(exit_code(&run), 0, "{}", run.text());
    let run_dir = squall.latest();
    let history =
        fs::read_to_string(run_dir.join("history.jsonl")).expect("the run left a history");
    assert!(
        !history.contains(r#""f":"not-checked-online""#),
        "every trace was followed while it ran"
    );
    let log = fs::read_to_string(run_dir.join("squall.log")).expect("the run has a log");
    let summary = log
        .lines()
        .find(|line| line.contains("finished checking the node traces online"))
        .expect("the watch ended");
    assert!(!summary.contains("events=0"), "{summary}");
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_valid_run_completes_and_stays_valid_with_online_checking() {
    let Some(squall) = cluster_or_skip() else { return };
    let run = squall.run(&["run", "--stop-on-violation", "--seed", "7", "--time", "8s"]);
    assert_eq!(exit_code(&run), 0, "{}", run.text());
    let history =
        fs::read_to_string(squall.latest().join("history.jsonl")).expect("the run left a history");
    assert!(history.contains(r#""reason":"complete""#));
    assert!(!history.contains(r#""f":"not-checked-online""#), "every key was checked while it ran");
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn the_plan_is_the_same_with_and_without_online_checking() {
    let Some(squall) = cluster_or_skip() else { return };
    squall.run(&LOST_UPDATE_RUN);
    let watched =
        fs::read_to_string(squall.latest().join("plan.json")).expect("the run keeps its plan");
    let plan =
        squall.run(&["plan", "--versions", "coordinator-local", "--time", "30s", "--seed", "3"]);
    assert_eq!(plan.stdout, watched);
}

#[test]
fn many_runs_stop_at_the_first_violation_of_the_first_broken_one() {
    let Some(squall) = cluster_or_skip() else { return };
    let run = squall.run(&[&LOST_UPDATE_RUN[..], &["--runs", "5"]].concat());
    assert_eq!(exit_code(&run), 1, "{}", run.text());
    let history =
        fs::read_to_string(squall.latest().join("history.jsonl")).expect("the run left a history");
    assert!(history.contains(r#""reason":"violation""#));
}

#[test]
#[ignore = "needs nsenter"]
fn holds_the_nodes_for_a_person_at_a_terminal_who_can_enter_each_of_them() {
    let Some(squall) = crate::common::sandbox_or_skip() else { return };
    if !check_installed("nsenter", "util-linux") {
        return;
    }
    let (mut child, screen) =
        spawn_on_pty(&squall, &[&LOST_UPDATE_RUN[..], &["--hold", "10m"]].concat());
    squall.wait_for("the commands", || screen_text(&screen).contains("press Ctrl-C"));
    let shown = screen_text(&screen);
    for node in NODES {
        let command = shown
            .lines()
            .find_map(|line| line.trim().strip_prefix(&format!("{node}: ")))
            .unwrap_or_else(|| panic!("no way into {node}: {shown}"));
        // Prints the node's host name and process states from inside its namespaces.
        let inside = format!("{command} -c 'hostname; grep -h ^State: /proc/[0-9]*/status'");
        let output =
            Command::new("sh").args(["-c", &inside]).output().expect("a shell can be started");
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(
            output.status.success(),
            "`{command}`: {stdout}{}",
            String::from_utf8_lossy(&output.stderr)
        );
        assert_eq!(stdout.lines().next(), Some(node), "{stdout}");
        assert!(stdout.contains("T (stopped)"), "{stdout}");
    }
    assert_eq!(child.try_wait().expect("it can be looked at"), None, "it waits");
    crate::common::interrupt(&child);
    let status = child.wait().expect("it can be awaited");
    assert_eq!(status.code(), Some(1), "{}", screen_text(&screen));
    assert_eq!(squall.processes(), Vec::<String>::new());
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn the_hold_ends_by_itself() {
    let Some(squall) = cluster_or_skip() else { return };
    let (mut child, screen) =
        spawn_on_pty(&squall, &[&LOST_UPDATE_RUN[..], &["--hold", "300ms"]].concat());
    let status = child.wait().expect("it can be awaited");
    assert_eq!(status.code(), Some(1), "{}", screen_text(&screen));
    assert!(screen_text(&screen).contains("frozen for 1 s"), "{}", screen_text(&screen));
}

/// Spawns Squall with a pseudo-terminal as stderr. The returned string collects its output.
fn spawn_on_pty(squall: &Squall, args: &[&str]) -> (Child, Arc<Mutex<String>>) {
    let terminal = openpty(None, None).expect("a terminal can be opened");
    let child = squall.spawn_with_stderr(args, Stdio::from(terminal.slave));
    let screen = Arc::<Mutex<String>>::default();
    let writer = Arc::clone(&screen);
    let master: OwnedFd = terminal.master;
    // The thread ends when Squall and all its descendants have exited.
    std::thread::spawn(move || {
        let mut master = fs::File::from(master);
        let mut buffer = [0; 4096];
        while let Ok(length @ 1..) = master.read(&mut buffer) {
            let text = String::from_utf8_lossy(&buffer[..length]).into_owned();
            writer.lock().expect("no holder of this lock panics").push_str(&text);
        }
    });
    (child, screen)
}

fn screen_text(screen: &Mutex<String>) -> String {
    screen.lock().expect("no holder of this lock panics").clone()
}
