//! End-to-end tests of `squall run` with real nodes and faults, checking verdicts and exit codes.
//!
//! The runs share the machine's CPUs, so only a few of them execute at a time.

use std::fs;
use std::time::Duration;

use crate::common::{
    Squall, check_installed, cluster_or_skip, exclusive_cluster_or_skip, exit_code, wait_for_output,
};

#[test]
fn a_strict_quorum_is_valid_under_every_fault_and_when_rechecked() {
    let Some(squall) = cluster_or_skip() else { return };
    let run = squall.run(&["run", "--seed", "7", "--time", "8s"]);
    assert_eq!(exit_code(&run), 0, "{}", run.text());
    assert!(
        run.stderr.lines().next().is_some_and(|line| line == "seed 7"),
        "the seed comes first: {}",
        run.stderr
    );
    assert!(run.stdout.contains("VALID"), "{}", run.stdout);
    assert_eq!(run.stdout.contains("debug build"), cfg!(debug_assertions), "{}", run.stdout);
    let dir = squall.latest();
    let history = fs::read_to_string(dir.join("history.jsonl")).expect("the run left a history");
    for kind in ["partition", "kill", "pause"] {
        assert!(history.contains(&format!(r#""f":"{kind}""#)), "{kind} was injected");
    }
    assert!(run.stdout.trim_end().ends_with("/report.html"), "{}", run.stdout);
    assert!(fs::read_to_string(dir.join("doctor.json")).unwrap().contains("\"findings\""));
    let page = || fs::read_to_string(dir.join("report.html")).expect("each run has a page");
    let first = page();
    let checked = squall.run(&["check", "latest"]);
    assert!(first == page() && first.contains("✓ VALID"), "the same run has the same page");
    assert_eq!(
        (exit_code(&checked), checked.stdout.contains("VALID")),
        (0, true),
        "{}",
        checked.text()
    );
    let bare = squall.run(&["check", &dir.join("history.jsonl").display().to_string()]);
    assert_eq!(exit_code(&bare), 0, "{}", bare.text());
    assert!(
        bare.stdout.contains("trace"),
        "a bare file says that the traces were not judged: {}",
        bare.stdout
    );
    let trace = dir.join("nodes/n1/trace.jsonl");
    let original = fs::read_to_string(&trace).expect("n1 wrote a trace");
    fs::write(&trace, original.replace(r#""value_id":""#, r#""value_id":"other than "#))
        .expect("the trace can be changed");
    let tampered = squall.run(&["check", "latest"]);
    assert_eq!(
        (exit_code(&tampered), tampered.stdout.contains("has two different values")),
        (1, true),
        "{}",
        tampered.text()
    );
    fs::remove_file(&trace).expect("the trace can be removed");
    let without_trace = squall.run(&["check", "latest"]);
    assert_eq!(
        (exit_code(&without_trace), without_trace.stdout.contains("the trace of n1 is missing")),
        (2, true),
        "{}",
        without_trace.text()
    );
}

#[test]
fn lost_updates_are_invalid_with_a_small_witness() {
    let Some(squall) = cluster_or_skip() else { return };
    let run = squall.run(&[
        "run",
        "--versions=coordinator-local",
        "--faults=none",
        "--seed=7",
        "--time=1s",
    ]);
    assert_eq!(exit_code(&run), 1, "{}", run.text());
    assert!(run.stdout.contains("INVALID"), "{}", run.stdout);
    let dir = squall.latest();
    let witness = fs::read(dir.join("witness.txt")).expect("a violation leaves a witness");
    let lines = fs::read_to_string(dir.join("witness.jsonl"))
        .expect("a violation leaves a witness history");
    let operations = lines.lines().filter(|line| line.contains(r#""type":"invoke""#)).count();
    assert!((2..=6).contains(&operations), "{lines}");
    let alone = squall.run(&["check", &dir.join("witness.jsonl").display().to_string()]);
    assert_eq!(exit_code(&alone), 1, "the witness breaks the rule by itself: {}", alone.text());
    let again = squall.run(&["check", "latest"]);
    assert_eq!(exit_code(&again), 1, "{}", again.text());
    assert_eq!(fs::read(dir.join("witness.txt")).expect("the witness is there again"), witness);
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn quorums_of_one_serve_stale_reads_during_a_partition() {
    let Some(squall) = cluster_or_skip() else { return };
    let run = squall.run(&["run", "--r=1", "--w=1", "--faults=partition", "--seed=7", "--time=8s"]);
    assert_eq!(exit_code(&run), 1, "{}", run.text());
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn wall_clock_versions_lose_updates_as_soon_as_clocks_differ_and_not_before() {
    let Some(squall) = cluster_or_skip() else { return };
    let same =
        ["run", "--versions", "wall-clock", "--faults", "none", "--seed", "5", "--time", "4s"];
    let agreed = squall.run(&same);
    assert_eq!(exit_code(&agreed), 0, "{}", agreed.text());
    let differing = squall
        .run(&[&same[..], &["--clock-offset", "n2=400", "--clock-offset", "n4=-400"]].concat());
    assert_eq!(exit_code(&differing), 1, "{}", differing.text());
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn killing_the_controller_at_any_moment_leaves_nothing_behind() {
    let Some(squall) = exclusive_cluster_or_skip() else { return };
    let before = crate::common::host_resources();
    for delay_ms in [3, 10, 25, 60, 120, 400, 1_500, 3_000] {
        let mut child = squall.spawn(&["run", "--seed", "1", "--time", "6s"]);
        std::thread::sleep(Duration::from_millis(delay_ms));
        child.kill().expect("the controller can be killed");
        child.wait().expect("the controller can be reaped");
        let what = format!("the end of all processes, killed after {delay_ms} ms");
        squall.wait_for(&what, || squall.processes().is_empty());
    }
    assert_eq!(crate::common::host_resources(), before);
}

#[test]
fn ctrl_c_stops_the_run_cleanly_and_the_partial_history_is_checked() {
    let Some(squall) = cluster_or_skip() else { return };
    let child = squall.spawn(&["run", "--seed", "2", "--time", "30s"]);
    squall.wait_for("the storm", || {
        fs::read_to_string(squall.latest().join("history.jsonl"))
            .is_ok_and(|text| text.contains(r#""name":"storm""#))
    });
    crate::common::interrupt(&child);
    let run = crate::common::wait_for_output(child);
    assert_eq!(exit_code(&run), 130, "{}", run.text());
    let checked = squall.run(&["check", "latest"]);
    assert_eq!(exit_code(&checked), 130, "{}", checked.text());
    assert!(squall.processes().is_empty());
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_plan_can_be_printed_changed_and_run() {
    let Some(squall) = cluster_or_skip() else { return };
    let plan = squall.run(&["plan", "--seed", "9", "--time", "4s", "--faults", "pause"]);
    assert_eq!(exit_code(&plan), 0, "{}", plan.text());
    let path = squall.dir().join("plan.json");
    fs::write(&path, &plan.stdout).expect("the plan can be saved");
    let run = squall.run(&["run", "--plan", &path.display().to_string()]);
    assert_eq!(exit_code(&run), 0, "{}", run.text());
    let kept =
        fs::read_to_string(squall.latest().join("plan.json")).expect("the run keeps its plan");
    assert_eq!(kept, plan.stdout);
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn no_further_run_follows_a_violation() {
    let Some(squall) = cluster_or_skip() else { return };
    let broken = [
        "run",
        "--versions",
        "coordinator-local",
        "--faults",
        "none",
        "--time",
        "3s",
        "--seed",
        "4",
        "--runs",
        "5",
    ];
    let run = squall.run(&broken);
    assert_eq!(exit_code(&run), 1, "{}", run.text());
    assert!(
        run.stderr.contains("run 1 of 5") && !run.stderr.contains("run 5 of 5"),
        "{}",
        run.text()
    );
}

#[test]
#[ignore = "nightly: needs etcd"]
fn etcd_is_valid_with_linearizable_reads_and_invalid_with_serializable_ones() {
    let Some(squall) = cluster_or_skip() else { return };
    if !check_installed("etcd", "etcd-server") {
        return;
    }
    let strict =
        squall.run(&["run", "etcd", "--faults", "partition,kill", "--seed", "7", "--time", "12s"]);
    assert_eq!(exit_code(&strict), 0, "{}", strict.text());
    let loose = squall.run(&[
        "run",
        "etcd",
        "--serializable",
        "--faults",
        "partition",
        "--seed",
        "7",
        "--time",
        "12s",
    ]);
    assert_eq!(exit_code(&loose), 1, "{}", loose.text());
}

#[test]
fn ctrl_c_twice_ends_all_runs() {
    let Some(squall) = cluster_or_skip() else { return };
    let child = squall.spawn(&["run", "--seed", "2", "--time", "30s", "--runs", "3"]);
    squall.wait_for("the first run", || squall.latest().join("history.jsonl").is_file());
    for _ in 0..2 {
        crate::common::interrupt(&child);
        std::thread::sleep(Duration::from_millis(50));
    }
    let ended = crate::common::wait_for_output(child);
    assert_eq!(exit_code(&ended), 130, "{}", ended.text());
    assert!(!ended.text().contains("run 2 of 3"), "{}", ended.text());
}

#[test]
fn the_default_output_has_at_most_twenty_lines_and_report_txt_has_the_rest() {
    let Some(squall) = cluster_or_skip().map(Squall::with_default_output) else { return };
    let args = ["run", "--faults=none", "--nodes=3", "--seed=7", "--time=1s"];
    let run = wait_for_output(squall.spawn_with_env(&args, &[("COLUMNS", "80")]));
    assert!(run.stdout.lines().count() + run.stderr.lines().count() <= 20, "{}", run.text());
    assert!(exit_code(&run) == 0 && !run.stdout.contains("p99"), "{}", run.text());
    assert!(run.stdout.ends_with("/report.html\n"), "{}", run.text());
    assert!(fs::read_to_string(squall.latest().join("report.txt")).unwrap().contains("p99"));
}
