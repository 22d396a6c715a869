//! End-to-end tests of resource limits and periodic faults. They must take effect, heal, and leave
//! nothing on the host, however the run ends.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::common::{
    Squall, exit_code, host_resources, root_or_rerun, sandbox_or_skip, skip, wait_for_output,
};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

/// Returns the cgroups of the run `run_name`, ignoring those of concurrent tests.
fn run_cgroups(run_name: &str) -> Vec<PathBuf> {
    let prefix = format!("squall-{run_name}.");
    let is_ours = |path: &PathBuf| {
        path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(&prefix))
    };
    host_resources().2.into_iter().filter(is_ours).collect()
}

/// Returns the test fixture, or `None` if Squall cannot create cgroups on this machine.
fn cgroups_or_skip() -> Option<Squall> {
    let squall = sandbox_or_skip()?;
    let run = squall
        .run(&["run", "quorum", "--nodes", "1", "--time", "1s", "--faults", "cpu", "--seed", "1"]);
    if exit_code(&run) != 254 {
        return Some(squall);
    }
    root_or_rerun("creating cgroups on this machine")?;
    skip(&format!("this machine takes no control groups of ours: {}", run.stderr));
    None
}

fn latest_run_name(squall: &Squall) -> String {
    let latest = squall.latest();
    latest.file_name().expect("a run has a name").to_string_lossy().into_owned()
}

fn stage_events(squall: &Squall, kind: &str, stage: &str) -> Vec<Value> {
    let history = fs::read_to_string(squall.latest().join("history.jsonl")).expect("a history");
    let lines = history.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    lines
        .filter(|event| event["f"] == kind && event["value"]["stage"] == stage)
        .map(|event| event["value"].clone())
        .collect()
}

fn expect_probes_ok(squall: &Squall, kind: &str, stage: &str) -> Vec<Value> {
    let found = stage_events(squall, kind, stage);
    assert!(!found.is_empty(), "{kind} was never {stage}");
    assert!(found.iter().all(|value| value["probe"]["ok"] == true), "{kind}: {found:?}");
    found.into_iter().map(|value| value["probe"].clone()).collect()
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn periodic_faults_repeat() {
    let Some(squall) = sandbox_or_skip() else { return };
    let run = squall.run(&[
        "run",
        "raft",
        "--time",
        "8s",
        "--faults",
        "restart-storm,stutter",
        "--seed",
        "3",
    ]);
    // Repeatedly killing the leader need not cause a failover, so the run may be valid or vacuous.
    assert!(matches!(exit_code(&run), 0 | 3), "{}", run.text());
    for kind in ["restart-storm", "stutter"] {
        expect_probes_ok(&squall, kind, "probed");
        let beats: u64 = expect_probes_ok(&squall, kind, "healed")
            .iter()
            .filter_map(|probe| probe["beats"]["bit"].as_u64())
            .sum();
        assert!(beats > 2, "{kind} came {beats} times");
    }
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn limits_take_effect_and_heal_and_leave_no_cgroup() {
    let Some(squall) = cgroups_or_skip() else { return };
    let run =
        squall.run(&["run", "raft", "--time", "9s", "--faults", "cpu,memory,fd", "--seed", "11"]);
    assert_eq!(exit_code(&run), 0, "{}", run.text());
    let probes = |kind: &str, stage: &str| expect_probes_ok(&squall, kind, stage);
    for probe in probes("cpu", "probed") {
        let (cpu, metric) =
            (&probe["cpu"], |name: &str| probe["cpu"][name].as_u64().expect("a figure"));
        assert!(
            metric("cpu_us") * 2 < metric("wall_us"),
            "a burner under quota got half a processor: {cpu}"
        );
    }
    for probe in probes("cpu", "healed") {
        assert!(
            probe["cpu"]["throttled"] == 0 || probe["reason"] == "the target node is down",
            "{probe}"
        );
    }
    for probe in probes("memory", "probed") {
        assert!(probe["memory"]["oom_kills"].as_u64() > Some(0), "{probe}");
    }
    assert!(probes("memory", "healed").iter().all(|probe| probe["launched"] == true));
    probes("fd", "probed");
    // Matched by ID, because a fault whose node is down is requested but never probed.
    let requested = stage_events(&squall, "fd", "asked");
    for probed in stage_events(&squall, "fd", "probed") {
        let requested = requested
            .iter()
            .find(|requested| requested["id"] == probed["id"])
            .expect("it was asked");
        let spare = &probed["probe"]["descriptors"]["spare"];
        assert_eq!(*spare, requested["asked"]["fd"]["spare"], "{probed}");
    }
    probes("fd", "healed");
    let resolved: Value = serde_json::from_slice(
        &fs::read(squall.latest().join("resolved.json")).expect("resolved.json"),
    )
    .expect("JSON");
    assert!(
        resolved["groups"]["cpu"].is_string() && resolved["groups"]["memory"].is_string(),
        "{resolved}"
    );
    assert_eq!(run_cgroups(&latest_run_name(&squall)), Vec::<PathBuf>::new());
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn cgroups_are_removed_by_the_keeper_the_next_run_or_the_doctor() {
    let Some(squall) = cgroups_or_skip() else { return };
    let start = || {
        let before = latest_run_name(&squall);
        let child =
            squall.spawn(&["run", "raft", "--time", "30s", "--faults", "cpu", "--seed", "5"]);
        squall.wait_for("nodes in their groups", || {
            let name = latest_run_name(&squall);
            name != before
                && run_cgroups(&name).iter().any(|group| group.join("n3/cgroup.procs").exists())
        });
        (child, latest_run_name(&squall))
    };
    let (mut child, first) = start();
    child.kill().expect("the controller can be killed");
    wait_for_output(child);
    squall.wait_for("the keeper to remove the groups", || run_cgroups(&first).is_empty());

    let orphan = || {
        let (mut child, name) = start();
        let keeper =
            run_cgroups(&name)[0].file_name().expect("a name").to_string_lossy().into_owned();
        let keeper: i32 =
            keeper.rsplit('.').next().and_then(|pid| pid.parse().ok()).expect("a pid");
        kill(Pid::from_raw(keeper), Signal::SIGKILL).expect("the keeper can be killed");
        child.kill().expect("the controller can be killed");
        wait_for_output(child);
        squall.wait_for("the sandbox to die", || squall.processes().is_empty());
        assert!(!run_cgroups(&name).is_empty(), "nobody was left to remove them");
        name
    };
    let second = orphan();
    squall
        .run(&["run", "quorum", "--nodes", "1", "--time", "1s", "--faults", "cpu", "--seed", "1"]);
    assert_eq!(run_cgroups(&second), Vec::<PathBuf>::new());

    let third = orphan();
    let doctor = squall.run(&["doctor"]);
    assert_eq!(run_cgroups(&third), Vec::<PathBuf>::new());
    let reported = doctor
        .stdout
        .lines()
        .filter(|line| line.starts_with("removed a cgroup left behind by a killed run: "));
    assert_eq!(reported.filter(|line| line.contains(&third)).count(), 2, "{}", doctor.text());
}

/// Hides the cgroup hierarchies in a private mount namespace, as a container does.
#[test]
#[ignore = "slow: runs a real cluster"]
fn an_unsupported_fault_is_omitted_from_a_profile_but_an_error_if_named() {
    let Some(squall) = sandbox_or_skip() else { return };
    let Some(()) = root_or_rerun("covering /sys/fs/cgroup") else { return };
    let run_without_cgroups = |arguments: &str| {
        let arguments = format!("run quorum --verbose --time 3s --seed 1 {arguments}");
        run_in_mount_namespace(&squall, "mount -t tmpfs none /sys/fs/cgroup", &arguments)
    };
    let (code, _, stderr) = run_without_cgroups("--faults cpu,kill");
    assert_eq!(code, Some(254), "{stderr}");
    assert!(
        stderr.contains("--faults cpu: cannot limit cpu with a cgroup: cannot create "),
        "{stderr}"
    );
    assert!(!squall.dir().join("results/latest/history.jsonl").exists());

    let (code, stdout, stderr) =
        run_without_cgroups("--faults gentle --fault-every 300ms --fault-for 150ms");
    assert!(
        stderr.contains("omitted the fault cpu: cannot limit cpu with a cgroup: cannot create "),
        "{stderr}"
    );
    assert!(matches!(code, Some(0 | 3)), "{stdout}{stderr}");
    let resolved: Value = serde_json::from_slice(
        &fs::read(squall.latest().join("resolved.json")).expect("resolved.json"),
    )
    .expect("JSON");
    let verdict = fs::read_to_string(squall.latest().join("verdict.json")).expect("verdict.json");
    let again = squall.run(&["check", "latest"]).stdout;
    for text in [&stdout, &verdict, &again] {
        // The text output is wrapped to the terminal's width, so whitespace is normalised.
        let words: Vec<&str> = text.split_whitespace().collect();
        let expected = "not tested: cpu: cannot limit cpu with a cgroup: cannot create ";
        assert!(words.join(" ").contains(expected), "{text}");
    }
    let left_out: BTreeMap<String, String> =
        serde_json::from_value(resolved["left_out"].clone()).expect("reasons");
    assert_eq!(left_out.keys().collect::<Vec<_>>(), ["cpu"]);
    let header = fs::read_to_string(squall.latest().join("history.jsonl")).expect("a history");
    let header: Value =
        serde_json::from_str(header.lines().next().expect("a header")).expect("JSON");
    let requested: Vec<String> =
        serde_json::from_value(header["requested"].clone()).expect("kinds");
    assert!(
        requested.contains(&"stutter".to_owned()) && !requested.contains(&"cpu".to_owned()),
        "{requested:?}"
    );
}

/// Runs Squall in a private mount namespace after the shell command `setup`. Returns the exit code,
/// stdout and stderr.
fn run_in_mount_namespace(
    squall: &Squall,
    setup: &str,
    arguments: &str,
) -> (Option<i32>, String, String) {
    let script = format!("{setup} && exec '{}' {arguments}", env!("CARGO_BIN_EXE_squall"));
    let output = Command::new("unshare")
        .args(["--mount", "sh", "-c", &script])
        .current_dir(squall.dir())
        .env("NO_COLOR", "1")
        .output()
        .expect("unshare can be started");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code(), text(&output.stdout), text(&output.stderr))
}

/// A run that passed without any fault would wrongly suggest that the store survived faults.
#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_run_that_would_lose_every_fault_is_a_usage_error_and_never_a_pass() {
    let Some(squall) = sandbox_or_skip() else { return };
    let Some(()) = root_or_rerun("covering /sys/fs/cgroup and /dev/fuse") else { return };
    // A device file on a `nodev` file system is visible but cannot be opened.
    let no_disks = "mkdir covered && mount -t tmpfs -o nodev none covered && mknod covered/fuse c 10 229 && mount --bind covered/fuse /dev/fuse";
    let run = "run quorum --time 3s --seed 1";
    for runs in ["", "--runs 2"] {
        let (code, stdout, stderr) =
            run_in_mount_namespace(&squall, no_disks, &format!("{run} --faults disk {runs}"));
        assert_eq!(code, Some(254), "{stdout}{stderr}");
        assert!(
            stderr.contains("--faults disk: this machine supports none of these faults: ")
                && stderr.contains("cannot mount the FUSE disks"),
            "{stderr}"
        );
        fs::remove_dir(squall.dir().join("covered")).expect("nothing is mounted out here");
    }
    let plan = squall.run(&["plan", "quorum", "--time", "3s", "--seed", "1", "--faults", "cpu"]);
    fs::write(squall.dir().join("cpu.json"), plan.stdout).expect("a plan");
    let (code, stdout, stderr) = run_in_mount_namespace(
        &squall,
        "mount -t tmpfs none /sys/fs/cgroup",
        "run --plan cpu.json",
    );
    assert_eq!(code, Some(254), "{stdout}{stderr}");
    assert!(
        stderr.contains(
            "the plan `cpu.json`: this machine supports none of these faults: cpu: cannot limit cpu"
        ),
        "{stderr}"
    );
    let (code, stdout, stderr) =
        run_in_mount_namespace(&squall, no_disks, &format!("{run} --faults none"));
    assert!(code == Some(0) && stdout.contains("no faults"), "{stdout}{stderr}");
}
