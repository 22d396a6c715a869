//! Tests that the sandbox behaves like a real machine: which files survive a kill, which features
//! the disk supports, and how clock faults affect timed waits.

use serde_json::json;

use crate::common::{disks_or_skip, sandbox_or_skip};
use crate::quirky_store::{
    STORE_COMMAND, read_node_log, read_verdict, run_modified_plan, run_store, write_cluster_file,
};

const KILL_OPTIONS: &str = "--nodes 1 --time 4s --faults kill --seed 5";
const POWER_OPTIONS: &str = "--nodes 1 --time 4s --faults power --seed 5";

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_kill_keeps_tmp_and_shm_and_the_restarted_node_has_new_process_ids() {
    let Some(squall) = sandbox_or_skip() else { return };
    write_cluster_file(&squall, &format!("{STORE_COMMAND} folder=/tmp/store pid-file"), "");
    run_store(&squall, KILL_OPTIONS, 0);
    assert!(read_node_log(&squall).contains("found a stale lock"));
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_node_cannot_change_the_binary_that_starts_all_nodes() {
    let Some(squall) = sandbox_or_skip() else { return };
    let tries = "for file in squall squall-start; do chmod 755 /run/squall/$file; done";
    write_cluster_file(&squall, &format!("{tries}; {STORE_COMMAND}"), "");
    run_store(&squall, "--nodes 1 --time 2s --faults none", 0);
    assert_eq!(read_node_log(&squall).matches("Read-only file system").count(), 2);
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_power_failure_empties_tmp_and_shm_and_a_violation_names_their_files() {
    let Some(squall) = disks_or_skip() else { return };
    write_cluster_file(&squall, &format!("{STORE_COMMAND} folder=/tmp/store pid-file"), "");
    let output = run_store(&squall, POWER_OPTIONS, 1);
    assert!(output.contains("`/dev/shm/pid`") && output.contains("`/tmp/store/k"), "{output}");
    assert!(!read_node_log(&squall).contains("found a stale lock"));
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn the_disk_hides_its_probe_and_has_extended_attributes_and_unnamed_files() {
    let Some(squall) = disks_or_skip() else { return };
    write_cluster_file(&squall, &format!("{STORE_COMMAND} strict xattr tmpfile"), "");
    run_store(&squall, POWER_OPTIONS, 0);
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_lost_file_is_named_and_a_flush_after_setup_keeps_it() {
    let Some(squall) = disks_or_skip() else { return };
    write_cluster_file(&squall, &format!("{STORE_COMMAND} unsynced-identity"), "");
    let output = run_store(&squall, POWER_OPTIONS, 1);
    assert!(output.contains("n1 lost 36 bytes of `identity`, written"), "{output}");
    assert!(output.contains("AssertionError: the identity is damaged"), "{output}");
    assert!(read_verdict(&squall)["power_losses"][0]["files"][0]["age_ms"].as_u64() > Some(500));
    run_store(&squall, &format!("{POWER_OPTIONS} --flush-after-setup"), 0);
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_synchronous_write_tears_and_fails_like_a_write_and_a_sync() {
    let Some(squall) = disks_or_skip() else { return };
    for how in ["open", "call"] {
        write_cluster_file(&squall, &format!("{STORE_COMMAND} in-place={how}"), "");
        let torn = "--nodes 1 --faults torn --fault-every 1500ms --fault-for 100ms --time 12s --reads 10 --seed 3";
        assert!(run_store(&squall, torn, 1).contains("is torn"), "{how}");
    }
    crate::quirky_store::run_subcommand(
        &squall,
        "run",
        "--nodes 1 --faults fsync --time 4s --rate 200 --seed 3",
    );
    assert!(read_node_log(&squall).contains("Input/output error"), "{}", read_node_log(&squall));
}

/// Returns a plan edit that shifts n1's clock for 2 s. `with_disk` adds a power failure, so that
/// the run uses Squall's disks.
fn clock_jump_schedule(offset_ms: i64, with_disk: bool) -> impl FnOnce(&mut serde_json::Value) {
    move |plan| {
        let clock = json!({"clock": {"target": {"node": "n1"}, "shape": {"jump": {"offset_ms": offset_ms}}}});
        let power = json!({"power": {"hits": {"one": {"node": "n1"}}}});
        let faults = [(1_500, 2_000, clock), (3_700, 100, power)]
            .into_iter()
            .take(1 + usize::from(with_disk));
        let injection = |(id, (at_ms, for_ms, fault))| json!({"id": id, "at_ms": at_ms, "for_ms": for_ms, "fault": fault});
        plan["schedule"] = faults.enumerate().map(injection).collect();
    }
}

const CLOCK_OPTIONS: &str = "--nodes 1 --time 5s --faults clock --seed 1 --reads 90";

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_wait_for_a_deadline_on_a_shifted_clock_lasts_as_requested() {
    let Some(squall) = disks_or_skip() else { return };
    write_cluster_file(&squall, &format!("{STORE_COMMAND} waits=semaphore,condition,sleep"), "");
    for (offset_ms, with_disk) in [(3_600_000, false), (-3_600_000, false), (3_600_000, true)] {
        run_modified_plan(&squall, CLOCK_OPTIONS, 0, clock_jump_schedule(offset_ms, with_disk));
        // One wait may span the jump, and another may span its healing.
        assert!(
            read_node_log(&squall).matches("a wait ended").count() <= 2,
            "{}",
            read_node_log(&squall)
        );
    }
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_deadline_that_cannot_be_moved_is_reported() {
    let Some(squall) = sandbox_or_skip() else { return };
    write_cluster_file(&squall, &format!("{STORE_COMMAND} waits=timer"), "");
    let output =
        run_modified_plan(&squall, CLOCK_OPTIONS, 0, clock_jump_schedule(3_600_000, false));
    assert!(
        output.contains("do not shift the wall-clock deadlines of timerfd_settime"),
        "{output}"
    );
}
