//! End-to-end tests of clock faults. Stores that do not rely on the wall clock stay valid, and
//! those that do are found invalid. Probes confirm each fault and its healing, using the node's own
//! report of the time where there is one.
#![cfg(target_arch = "x86_64")]

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::common::{
    LIGHT_LOAD, Squall, cluster_or_skip, exclusive_cluster_or_skip, exit_code,
    report_missing_package, wait_for_output,
};
use serde_json::{Value, json};

/// Returns the `value` of every line with this `f` in the latest run's history.
fn event_values(squall: &Squall, f: &str) -> Vec<Value> {
    let history =
        fs::read_to_string(squall.latest().join("history.jsonl")).expect("the run left a history");
    let lines = history
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).expect("a history is JSON lines"));
    lines.filter(|line| line["f"] == f).map(|line| line["value"].clone()).collect()
}

/// Returns the clock probe results of all faults at `stage`.
fn clock_probes(squall: &Squall, stage: &str) -> Vec<Value> {
    let stages = event_values(squall, "clock").into_iter().filter(|value| value["stage"] == stage);
    stages.map(|value| value["probe"]["clock"].clone()).collect()
}

/// Returns the host's wall clock minus its monotonic clock, which changes if the time is set.
fn host_clock_offset_ns() -> i64 {
    let ns = |clock| {
        let now = rustix::time::clock_gettime(clock);
        now.tv_sec * 1_000_000_000 + now.tv_nsec
    };
    ns(rustix::time::ClockId::Realtime) - ns(rustix::time::ClockId::Monotonic)
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn clock_faults_affect_neither_clock_free_stores_nor_the_host() {
    let Some(squall) = cluster_or_skip() else { return };
    let host_ns = host_clock_offset_ns();
    for system in ["quorum", "raft"] {
        let run = squall.run(&["run", system, "--faults", "clock", "--seed", "7", "--time", "8s"]);
        assert_eq!(exit_code(&run), 0, "{}", run.text());
        assert!(!run.stdout.contains("clock faults"), "{}", run.stdout);
        let (probed, healed) = (clock_probes(&squall, "probed"), clock_probes(&squall, "healed"));
        assert!(probed.len() >= 3 && healed.len() == probed.len(), "{probed:?} {healed:?}");
        for probe in probed.iter().chain(&healed) {
            assert_eq!((&probe["ok"], &probe["by"]), (&json!(true), &json!("node")), "{probe}");
        }
        let watches = event_values(&squall, "clock-watch");
        let mut offsets: Vec<u64> =
            watches.iter().filter_map(|watch| watch["monotonic_offset_s"].as_u64()).collect();
        assert!(
            watches.iter().all(|watch| watch["n_past"] == 0 && watch["n_calls"].as_u64() > Some(0)),
            "{watches:?}"
        );
        offsets.dedup();
        assert_eq!(
            offsets.len(),
            watches.len(),
            "each node's monotonic clock began at a time of its own: {offsets:?}"
        );
    }
    let moved_ms = (host_clock_offset_ns() - host_ns).abs() / 1_000_000;
    assert!(moved_ms < 100, "the host's own clock was moved by {moved_ms} ms");
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn wall_clock_versions_are_invalid_under_a_fault_they_do_not_tolerate() {
    let Some(squall) = cluster_or_skip() else { return };
    let setting = ["quorum", "--versions", "wall-clock", "--seed", "7"];
    let run =
        squall.run(&[&["run"], &setting[..], &["--faults", "clock", "--time", "8s"]].concat());
    assert_eq!(exit_code(&run), 1, "{}", run.text());
    assert!(
        run.stdout.contains("note: the system does not claim to tolerate these faults: clock"),
        "{}",
        run.stdout
    );

    let all =
        squall.run(&[&["plan"], &setting[..], &["--faults", "all", "--time", "70s"]].concat());
    assert!(
        all.stderr
            .contains("omitted the fault clock: quorum does not claim to tolerate this fault"),
        "{}",
        all.stderr
    );
    let plan: Value = serde_json::from_str(&all.stdout).expect("a plan is JSON");
    let requested = plan["requested"].as_array().expect("a plan requests kinds");
    assert!(
        !requested.contains(&json!("clock")) && requested.contains(&json!("partition")),
        "{requested:?}"
    );
    let sound = squall.run(&["plan", "quorum", "--faults", "all", "--seed", "7", "--time", "70s"]);
    assert!(
        sound.stdout.contains("\"clock\""),
        "who claims any wall clock gets it: {}",
        sound.stdout
    );
}

/// Writes a plan and returns its path. `schedule` receives the fault phase's start time in ms.
fn write_plan(
    squall: &Squall,
    system: &str,
    time: &str,
    schedule: impl FnOnce(u64) -> Value,
) -> PathBuf {
    let args = ["plan", system, "--faults", "clock", "--seed", "1", "--time", time];
    let text = squall.run(&[&args[..], &LIGHT_LOAD].concat()).stdout;
    let mut plan: Value = serde_json::from_str(&text).expect("a plan is JSON");
    plan["schedule"] = schedule(plan["timing"]["warm_up_ms"].as_u64().expect("a plan has times"));
    let path = squall.dir().join("plan.json");
    fs::write(&path, plan.to_string()).expect("a plan");
    path
}

fn clock_jump(node: &str, offset_ms: i64) -> Value {
    json!({"clock": {"target": {"node": node}, "shape": {"jump": {"offset_ms": offset_ms}}}})
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_node_that_is_killed_comes_back_with_its_clock_as_wrong_as_it_was() {
    let Some(squall) = cluster_or_skip() else { return };
    let path = write_plan(&squall, "quorum", "14s", |start_ms| {
        json!([
            {"id": 0, "at_ms": start_ms, "for_ms": 9_000, "fault": clock_jump("n1", 3_600_000)},
            // The kill comes after the node has reported the jump.
            {"id": 1, "at_ms": start_ms + 1_500, "for_ms": 300, "fault": {"kill": {"target": {"node": "n1"}}}},
            // Starts seconds after the restart and ends well before the first jump, even if
            // delayed.
            {"id": 2, "at_ms": start_ms + 5_500, "for_ms": 700, "fault": clock_jump("n1", 1_000)},
        ])
    });
    let run = squall.run(&["run", "--plan", &path.display().to_string()]);
    assert_eq!(exit_code(&run), 0, "{}", run.text());
    let off_s =
        |probe: &Value| (probe["off_us"].as_f64().expect("a proof says how far off") / 1e6).round();
    let (probed, healed) = (clock_probes(&squall, "probed"), clock_probes(&squall, "healed"));
    assert_eq!(probed.iter().map(off_s).collect::<Vec<_>>(), [3_600.0, 3_601.0], "{probed:?}");
    assert_eq!(healed.iter().map(off_s).collect::<Vec<_>>(), [3_600.0, 0.0], "{healed:?}");
    assert!(
        probed.iter().chain(&healed).all(|probe| probe["by"] == "node"),
        "{probed:?} {healed:?}"
    );
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_jump_that_cancels_another_has_taken_effect() {
    let Some(squall) = cluster_or_skip() else { return };
    let path = write_plan(&squall, "quorum", "10s", |start_ms| {
        json!([
            {"id": 0, "at_ms": start_ms, "for_ms": 6_000, "fault": clock_jump("n1", 60_000)},
            {"id": 1, "at_ms": start_ms + 2_500, "for_ms": 500, "fault": clock_jump("n1", -60_000)},
        ])
    });
    let run = squall.run(&["run", "--plan", &path.display().to_string()]);
    assert_eq!(exit_code(&run), 0, "{}", run.text());
    let probed = clock_probes(&squall, "probed");
    let off_minutes = probed.iter().map(|it| (it["off_us"].as_f64().unwrap() / 60e6).round());
    assert_eq!(Vec::from_iter(off_minutes), [1.0, 0.0], "{probed:?}");
}

/// Writes an `etcd` wrapper script that runs `prelude` and then the real etcd. Returns the script's
/// directory, or `None` if etcd is not installed.
fn write_etcd_wrapper(squall: &Squall, prelude: &str) -> Option<PathBuf> {
    let etcd = Path::new("/usr/bin/etcd");
    if !etcd.exists() {
        report_missing_package("etcd-server");
        return None;
    }
    let bin = squall.dir().join("bin");
    fs::create_dir_all(&bin).expect("a folder");
    let script = bin.join("etcd");
    let text = format!(
        "#!/bin/sh\n[ \"$1\" = --version ] && exec {0} --version\n{prelude}\nexec {0} \"$@\"\n",
        etcd.display()
    );
    fs::write(&script, text).expect("a script");
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).expect("an executable script");
    Some(bin)
}

/// Runs etcd with two clock jumps: 1 h, which shows at one-second resolution, and 1 ms, which does
/// not.
fn run_etcd(squall: &Squall, bin: &Path) -> crate::common::CapturedOutput {
    let plan = write_plan(squall, "etcd", "8s", |start_ms| {
        json!([
            {"id": 0, "at_ms": start_ms, "for_ms": 2_000, "fault": clock_jump("n2", 3_600_000)},
            {"id": 1, "at_ms": start_ms + 500, "for_ms": 2_000, "fault": clock_jump("n1", 1)},
        ])
    });
    let search_path = format!("{}:{}", bin.display(), std::env::var("PATH").unwrap_or_default());
    wait_for_output(
        squall.spawn_with_env(
            &["run", "--plan", &plan.display().to_string()],
            &[("PATH", &search_path)],
        ),
    )
}

#[test]
#[ignore = "needs etcd"]
fn a_static_go_database_behind_a_script_reports_its_shifted_clock() {
    let Some(squall) = cluster_or_skip() else { return };
    let Some(bin) = write_etcd_wrapper(&squall, "/bin/true") else { return };
    let run = run_etcd(&squall, &bin);
    assert_eq!(exit_code(&run), 0, "{}", run.text());
    let probed = clock_probes(&squall, "probed");
    let by: Vec<&Value> = probed.iter().map(|probe| &probe["by"]).collect();
    assert_eq!(by, ["node", "proxy"], "{probed:?}");
    assert!(probed.iter().all(|probe| probe["ok"] == true), "{probed:?}");
    assert!(run.stdout.contains("fault 1 (clock): verified indirectly"), "{}", run.stdout);
    // One-second resolution cannot confirm that a clock is correct again.
    let healed = clock_probes(&squall, "healed");
    assert!(healed.iter().all(|probe| probe["ok"] == true && probe["by"] == "proxy"), "{healed:?}");
}

#[test]
#[ignore = "nightly: needs etcd and Perl"]
fn a_node_that_bypasses_the_vdso_is_reported_and_makes_the_run_vacuous() {
    let Some(squall) = cluster_or_skip() else { return };
    if !Path::new("/usr/bin/perl").exists() {
        return report_missing_package("perl");
    }
    let direct_syscalls = "perl -e '$t = \"\\0\" x 16; for (;;) { syscall(228, 0, $t); select(undef, undef, undef, 0.005) }' &";
    let Some(bin) = write_etcd_wrapper(&squall, direct_syscalls) else { return };
    let run = run_etcd(&squall, &bin);
    assert!(
        run.stdout.contains(
            "clock faults do not affect n1 (`perl`): the program reads the clock through direct"
        ),
        "{}",
        run.text()
    );
    assert_eq!(
        exit_code(&run),
        3,
        "the fault that only a proxy saw proved nothing: {}",
        run.text()
    );
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_killed_controller_leaves_nothing_of_its_clocks_behind() {
    let Some(squall) = exclusive_cluster_or_skip() else { return };
    let before = crate::common::host_resources();
    for delay_ms in [150, 400, 2_500] {
        let mut child = squall.spawn(&["run", "--faults", "clock", "--seed", "1", "--time", "6s"]);
        std::thread::sleep(Duration::from_millis(delay_ms));
        child.kill().expect("the controller can be killed");
        child.wait().expect("the controller can be reaped");
        squall.wait_for("the end of all processes", || squall.processes().is_empty());
    }
    assert_eq!(crate::common::host_resources(), before);
}
