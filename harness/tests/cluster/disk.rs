//! End-to-end tests of disk faults. Probes confirm each fault with real I/O, the stores survive the
//! faults they claim to tolerate, and a lying `fsync` is detected.

use std::fs;

use crate::common::{CapturedOutput, LIGHT_LOAD, Squall, disks_or_skip, exit_code};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

/// Returns the disk probes' messages for `kind` at `stage`, and asserts that all probes succeeded.
fn disk_probe_messages(squall: &Squall, kind: &str, stage: &str) -> Vec<String> {
    let history = fs::read_to_string(squall.latest().join("history.jsonl")).expect("a history");
    let events = history.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let stages: Vec<Value> =
        events.filter(|event| event["f"] == kind && event["value"]["stage"] == stage).collect();
    assert!(!stages.is_empty(), "{kind} was never {stage}");
    assert!(stages.iter().all(|event| event["value"]["probe"]["ok"] == true), "{stages:?}");
    let messages =
        stages.iter().filter_map(|event| event["value"]["probe"]["disk"]["said"].as_str());
    messages.map(str::to_owned).collect()
}

/// Runs Raft with faults that are seconds apart, so that the probe of one never sees the next.
fn run_one_fault_at_a_time(squall: &Squall, faults: &str, seed: &str) -> CapturedOutput {
    let apart = ["--time=24s", "--fault-every=3s", "--fault-for=1s"];
    squall.run(
        &[&["run", "raft", "--faults", faults, "--seed", seed], &apart[..], &LIGHT_LOAD].concat(),
    )
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn what_was_acknowledged_survives_power_failures_and_torn_writes() {
    let Some(squall) = disks_or_skip() else { return };
    for system in ["quorum", "raft"] {
        let run =
            squall.run(&["run", system, "--time", "9s", "--faults", "power,torn", "--seed", "2"]);
        assert_eq!(exit_code(&run), 0, "{}", run.text());
        for text in disk_probe_messages(&squall, "power", "probed") {
            assert_eq!(text, "synced bytes are intact, unsynced bytes are lost");
        }
        for text in disk_probe_messages(&squall, "torn", "probed") {
            assert!(text.starts_with("synced bytes are intact"), "{text}");
        }
        disk_probe_messages(&squall, "power", "healed");
        let resolved: Value = serde_json::from_str(
            &fs::read_to_string(squall.latest().join("resolved.json")).expect("it is written"),
        )
        .expect("it is JSON");
        assert_eq!(resolved["disks"], "posix-strict");
        assert!(squall.latest().join("nodes/n1/data/wal").is_file(), "the data is seen outside");
        assert!(!squall.latest().join("disks").exists(), "and once only");
    }
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_node_may_exit_on_a_disk_error_and_is_restarted() {
    let Some(squall) = disks_or_skip() else { return };
    let run = run_one_fault_at_a_time(&squall, "fsync,eio,enospc,slow-disk", "3");
    assert_eq!(exit_code(&run), 0, "{}", run.text());
    assert!(
        disk_probe_messages(&squall, "fsync", "probed")
            .iter()
            .all(|text| text.contains("fsync fails (") && text.contains("fsync works"))
    );
    assert!(
        disk_probe_messages(&squall, "eio", "probed").iter().all(|text| text.contains("fails ("))
    );
    assert!(
        disk_probe_messages(&squall, "enospc", "probed")
            .iter()
            .all(|text| text.contains("append fails ("))
    );
    assert!(
        disk_probe_messages(&squall, "slow-disk", "probed")
            .iter()
            .all(|text| text.contains("a write took"))
    );
    for kind in ["fsync", "eio", "enospc", "slow-disk"] {
        assert!(
            disk_probe_messages(&squall, kind, "healed").iter().all(|text| !text.contains("fails")),
            "{kind}"
        );
    }
    let history = fs::read_to_string(squall.latest().join("history.jsonl")).expect("a history");
    let ended = history
        .lines()
        .filter(|line| line.contains(r#""f":"exit""#) && line.contains("exit status"))
        .count();
    assert!(ended > 0, "no node ended by itself of a disk that failed it");
}

#[test]
fn a_disk_that_lies_about_fsync_is_found_out() {
    let Some(squall) = disks_or_skip() else { return };
    let run =
        squall.run(&["run", "raft", "--time", "9s", "--faults", "lying-fsync", "--seed", "4"]);
    assert_eq!(exit_code(&run), 1, "{}", run.text());
    assert!(run.stdout.contains("INVALID"), "{}", run.text());
    assert!(
        disk_probe_messages(&squall, "lying-fsync", "probed")
            .iter()
            .all(|text| text.ends_with("synced bytes are not durable"))
    );
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn full_read_only_and_throttled_disks_are_confirmed_and_survived() {
    let Some(squall) = disks_or_skip() else { return };
    let faults = "disk-full,read-only,disk-rate";
    let run = run_one_fault_at_a_time(&squall, faults, "6");
    assert_eq!(exit_code(&run), 0, "{}", run.text());
    let assert_writes_fail = |kind: &str, errno: i32| {
        let reason = std::io::Error::from_raw_os_error(errno).to_string();
        let reason = reason.split(" (").next().expect("a reason").to_owned();
        for text in disk_probe_messages(&squall, kind, "probed") {
            for operation in ["overwrite", "append", "create"] {
                assert!(text.contains(&format!("{operation} fails ({reason}")), "{kind}: {text}");
            }
            assert!(text.contains("read works"), "{kind}: {text}");
        }
    };
    assert_writes_fail("disk-full", libc::ENOSPC);
    assert_writes_fail("read-only", libc::EROFS);
    assert!(
        disk_probe_messages(&squall, "disk-rate", "probed")
            .iter()
            .all(|text| text.contains("a write of") && text.contains(" took "))
    );
    for kind in faults.split(',') {
        assert!(
            disk_probe_messages(&squall, kind, "healed").iter().all(|text| !text.contains("fails")),
            "{kind}"
        );
    }
}

/// Runs Raft with one fault on n2's disk, and returns the events of n2 exiting by itself.
fn run_with_disk_fault(squall: &Squall, fault: &Value) -> Vec<Value> {
    let plan = squall.run(&["plan", "raft", "--faults", "none", "--seed", "8", "--time", "9s"]);
    let mut plan: Value = serde_json::from_str(&plan.stdout).expect("a plan");
    // A snapshot would replace the damaged log by a new one.
    plan["system"]["raft"]["snapshot_every"] = 1_000_000.into();
    let kind = fault.as_object().and_then(|fault| fault.keys().next()).expect("a kind");
    plan["requested"] = serde_json::json!([kind]);
    plan["schedule"] =
        serde_json::json!([{"id": 0, "at_ms": 2_000, "for_ms": 1_500, "fault": fault}]);
    let path = squall.dir().join("plan.json");
    fs::write(&path, plan.to_string()).expect("a plan");
    let run = squall.run(&["run", "--plan", &path.display().to_string()]);
    assert_eq!(exit_code(&run), 0, "{}", run.text());
    assert!(run.stdout.contains("does not claim to tolerate these faults"), "{}", run.text());
    let history = fs::read_to_string(squall.latest().join("history.jsonl")).expect("a history");
    let events = history.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let exits = events.filter(|event| event["f"] == "exit" && event["value"]["node"] == "n2");
    exits
        .map(|event| event["value"].clone())
        .filter(|exit| exit["status"].as_str().is_some_and(|status| status.contains("exit status")))
        .collect()
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_log_with_bit_rot_is_rejected_and_never_served() {
    let Some(squall) = disks_or_skip() else { return };
    let target = serde_json::json!({"node": "n2"});
    let rot =
        serde_json::json!({"bit-rot": {"target": target, "flips": 40, "seed": 1, "file": "wal"}});
    let exits = run_with_disk_fault(&squall, &rot);
    assert!(!exits.is_empty() && exits.iter().all(|exit| exit["expected"] == true), "{exits:?}");
    let log = fs::read_to_string(squall.latest().join("nodes/n2/log.txt")).unwrap_or_default();
    assert!(log.contains("is damaged at byte"), "{log}");
    let text = disk_probe_messages(&squall, "bit-rot", "probed").remove(0);
    assert!(
        text.ends_with("; flipped bits: 1 read back from the probe file, 40 in the node's data"),
        "{text}"
    );
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_log_with_misdirected_writes_is_rejected() {
    let Some(squall) = disks_or_skip() else { return };
    let target = serde_json::json!({"node": "n2"});
    let exits = run_with_disk_fault(
        &squall,
        &serde_json::json!({"misdirected-write": {"target": target, "every": 5, "seed": 2}}),
    );
    assert!(!exits.is_empty() && exits.iter().all(|exit| exit["expected"] == true), "{exits:?}");
    let text = disk_probe_messages(&squall, "misdirected-write", "probed").remove(0);
    assert!(text.ends_with("a test write landed at a wrong offset"), "{text}");
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn nothing_is_left_of_disks_when_the_controller_is_killed() {
    let Some(squall) = disks_or_skip() else { return };
    let mut run = squall.spawn(&[
        "run",
        "quorum",
        "--time",
        "30s",
        "--faults",
        "torn,slow-disk",
        "--seed",
        "5",
    ]);
    let applied = || {
        fs::read_to_string(squall.latest().join("history.jsonl"))
            .is_ok_and(|history| history.contains(r#""stage":"applied""#))
    };
    squall.wait_for("a fault in force", applied);
    kill(Pid::from_raw(run.id().cast_signed()), Signal::SIGKILL).expect("it runs");
    run.wait().expect("it can be awaited");
    squall.wait_for("the end of all processes", || squall.processes().is_empty());
    let mounts = fs::read_to_string("/proc/self/mounts").expect("it can be read");
    assert!(!mounts.contains("fuse.squall"), "{mounts}");
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn an_io_error_still_explains_an_exit_after_an_overlapping_fault_has_ended() {
    let Some(squall) = disks_or_skip() else { return };
    // The node exits only if it outlives the faults after a failed sync.
    let file = "driver.finally = 'true'\n\
                [role.db.service]\n\
                run = 'while echo >> log && sync log; do sleep 0.1; done; sleep 5; exit 1'";
    std::fs::write(squall.dir().join("squall.toml"), file).unwrap();
    let plan_of = |kind: &str| -> serde_json::Value {
        let args = ["plan", "--seed=1", "--time=12s", "--faults", kind];
        serde_json::from_slice(&squall.run_for_bytes(&args)).unwrap()
    };
    let injection = |id: u32, kind: &str, at_ms: u32, for_ms: u32| {
        let fault = plan_of(kind)["schedule"][0]["fault"].take();
        serde_json::json!({ "id": id, "at_ms": at_ms, "for_ms": for_ms, "fault": fault })
    };
    let mut plan = plan_of("fsync");
    plan["schedule"] =
        [injection(0, "fsync", 2_000, 3_000), injection(1, "slow-disk", 3_000, 1_000)].into();
    std::fs::write(squall.dir().join("plan.json"), plan.to_string()).unwrap();
    let run = squall.run(&["run", "--plan", "plan.json"]);
    assert_eq!(exit_code(&run), 0, "{}", run.text());
    assert!(run.stdout.contains("2 faults"), "{}", run.text());
}
