//! Runs that go wrong without an injected fault: a node crashes or never becomes ready, or the disk
//! fills up. Each case has its own verdict and reports the cause.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use crate::common::{CapturedOutput, Squall, cluster_or_skip, exit_code, wait_for_output};

/// Runs Squall with `script` as a fake `etcd` at the front of `PATH`.
fn run_with_fake_etcd(squall: &Squall, script: &str, args: &[&str]) -> CapturedOutput {
    let bin_dir = squall.dir().join("bin");
    fs::create_dir_all(&bin_dir).expect("a folder for the script");
    let path = bin_dir.join("etcd");
    fs::write(
        &path,
        format!(
            "#!/bin/sh\n[ \"$1\" = --version ] && echo 'etcd Version: 3.4.23' && exit 0\n{script}\n"
        ),
    )
    .expect("a script");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("an executable script");
    let search_path =
        format!("{}:{}", bin_dir.display(), std::env::var("PATH").unwrap_or_default());
    wait_for_output(squall.spawn_with_env(args, &[("PATH", &search_path)]))
}

/// Writes a plan with a start-up timeout of 3 s, to keep the tests short, and returns its path.
fn write_short_timeout_plan(squall: &Squall) -> String {
    let plan = squall.run(&["plan", "etcd", "--faults", "none", "--seed", "1", "--time", "2s"]);
    assert_eq!(exit_code(&plan), 0, "{}", plan.text());
    let path = squall.dir().join("impatient.json");
    fs::write(&path, plan.stdout.replace("\"start_bound_ms\": 15000", "\"start_bound_ms\": 3000"))
        .expect("a plan");
    assert!(fs::read_to_string(&path).expect("the plan").contains("\"start_bound_ms\": 3000"));
    path.display().to_string()
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_node_that_never_becomes_ready_is_the_harness_error_and_shows_its_log() {
    let Some(squall) = cluster_or_skip() else { return };
    let plan = write_short_timeout_plan(&squall);
    let output = run_with_fake_etcd(
        &squall,
        "echo I am waiting for a sign; exec sleep 600",
        &["run", "--plan", &plan],
    );
    assert_eq!(exit_code(&output), 255, "{}", output.text());
    assert!(output.stdout.contains("I am waiting for a sign"), "the log's tail: {}", output.text());
    assert_eq!(exit_code(&squall.run(&["check", "latest"])), 255);
    assert!(squall.processes().is_empty());
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_node_that_ends_at_the_start_shows_why() {
    let Some(squall) = cluster_or_skip() else { return };
    let plan = write_short_timeout_plan(&squall);
    let output = run_with_fake_etcd(
        &squall,
        "echo cannot bind my soul >&2; exit 7",
        &["run", "--plan", &plan],
    );
    assert_eq!(exit_code(&output), 255, "{}", output.text());
    assert!(
        output.stdout.contains("cannot bind my soul") && output.stdout.contains("exit status 7"),
        "{}",
        output.text()
    );
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_node_that_dies_by_itself_is_a_crash_with_its_log() {
    let Some(squall) = cluster_or_skip() else { return };
    let child = squall.spawn(&["run", "--faults", "none", "--seed", "4", "--time", "5s"]);
    squall.wait_for("the load", || {
        fs::read_to_string(squall.latest().join("history.jsonl"))
            .is_ok_and(|text| text.contains(r#""name":"warm-up""#))
    });
    let node = format!("--data {}", squall.latest().join("nodes/n2/data").display());
    squall.wait_for("node n2", || kill_node_process(&node));
    let output = wait_for_output(child);
    assert_eq!(exit_code(&output), 1, "{}", output.text());
    assert!(
        output.stdout.contains("crash")
            && output.stdout.contains("n2")
            && output.stdout.contains("SIGKILL"),
        "{}",
        output.text()
    );
    assert_eq!(exit_code(&squall.run(&["check", "latest"])), 1);
}

/// Kills the quorum node whose command line contains `pattern`, but not its ancestors. Returns
/// whether a process was killed.
fn kill_node_process(pattern: &str) -> bool {
    let found =
        fs::read_dir("/proc").expect("/proc can be read").flatten().map(|entry| entry.path()).find(
            |path| {
                let line = fs::read(path.join("cmdline")).unwrap_or_default();
                let line = String::from_utf8_lossy(&line).replace('\0', " ");
                line.contains(pattern) && line.contains(" node quorum ")
            },
        );
    let Some(pid) = found.and_then(|path| path.file_name()?.to_str()?.parse().ok()) else {
        return false;
    };
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), nix::sys::signal::Signal::SIGKILL)
        .is_ok()
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_full_disk_ends_the_run_and_the_prefix_is_checked() {
    let Some(squall) = crate::common::sandbox_or_skip() else { return };
    let small = squall.dir().join("small");
    fs::create_dir(&small).expect("a folder");
    let script = format!(
        "mount -t tmpfs -o size=4m tmpfs '{small}' && '{squall}' run --faults none --seed 5 --time 20s --out '{small}'; echo run $?; \
         '{squall}' check '{small}'/latest; echo check $?",
        small = small.display(),
        squall = Path::new(env!("CARGO_BIN_EXE_squall")).display(),
    );
    let output = Command::new("unshare")
        .args(["--user", "--map-root-user", "--mount", "sh", "-c", &script])
        .output()
        .expect("unshare runs");
    let text = format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    assert!(text.contains("run 255") && text.contains("check 255"), "{text}");
    assert!(text.contains("full") || text.contains("No space left"), "{text}");
    assert!(!text.contains("INVALID"), "a full disk is not the system's fault: {text}");
}
