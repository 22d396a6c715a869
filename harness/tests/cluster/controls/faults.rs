//! The control of each fault kind.

use std::path::Path;

use super::{expect, run_control, try_all};
use crate::common::{Squall, cluster_or_skip, disks_or_skip};

/// A fault, the switches of a store that survives it, and a flaw that only the fault exposes.
const FLAWS: [(&str, &str, &str); 9] = [
    ("kill", "", "buffer"),
    ("restart-storm", "", "buffer"),
    // An fsync on a busy disk would stall a key's owner, as a pause does.
    ("pause", "no-sync", "fallback"),
    ("partition", "no-sync", "fallback"),
    ("clock", "", "timestamps"),
    ("wipe", "mirror", "no-refill"),
    ("power", "", "no-sync"),
    ("torn", "overwrite", "reset"),
    ("fsync", "overwrite", "retry-sync"),
];

const WAYS_TO_WRITE: [&str; 6] = ["append", "overwrite", "rename", "files", "mmap", "sqlite"];

/// A fault, the options that it needs, and what `observing_node.py` then notices.
const NOTICED: [(&str, &str, &str); 6] = [
    ("stutter", "", "repeated stops"),
    ("swizzle", "", "lost packets"),
    ("slow-receiver", "", "late packets"),
    ("region-slow", "--topology 3x1x1", "late packets"),
    ("read-only", "", "Read-only file system"),
    ("disk-rate", "", "slow writes"),
];

/// The other faults, each with a test in which a program or the store sees the effect.
const OBSERVED: [(&str, &str); 33] = [
    ("rounds", "rounds_find_a_term_that_is_not_stored_from_the_history_alone"),
    ("transfer", "the_nodes_own_traces_show_a_transfer"),
    ("membership", "a_removed_member_exits_and_rejoins_as_a_new_member"),
    ("cpu", "redis_is_throttled_to_its_cpu_quota_until_the_heal"),
    ("memory", "redis_is_oom_killed_above_its_memory_limit_but_not_after_the_heal"),
    ("fd", "a_redis_without_descriptors_takes_no_connection_until_it_has_some_again"),
    ("eio", "only_the_broken_operation_fails_and_only_until_the_heal"),
    ("enospc", "redis_reports_write_errors_until_the_disk_is_healed"),
    ("slow-disk", "a_slow_disk_delays_every_synced_write_of_redis"),
    ("lying-fsync", "redis_loses_acknowledged_writes_only_while_fsync_lies"),
    ("delay", "a_delay_adds_to_every_round_trip_time"),
    ("loss", "loss_is_what_ping_counts_as_loss"),
    ("duplicate", "duplicates_are_what_ping_counts_as_duplicates"),
    ("reorder", "iperf3_reports_reordered_datagrams_as_out_of_order"),
    ("corrupt", "ping_counts_corrupted_packets_as_lost"),
    ("corrupt-past-checksum", "ping_reports_a_forged_payload_as_wrong_data"),
    ("rate", "iperf3_measures_the_configured_rate_limit"),
    ("reset", "redis_and_redis_cli_see_connection_resets_and_can_reconnect"),
    ("mtu", "a_black_hole_swallows_large_pings_in_silence"),
    ("flapping", "a_flapping_link_alternately_drops_and_delivers"),
    ("client-cut", "clients_are_cut_from_a_node_that_the_others_reach"),
    ("disk-full", "a_full_disk_accepts_writes_again_after_a_file_is_removed"),
    ("bit-rot", "a_log_with_bit_rot_is_rejected_and_never_served"),
    ("misdirected-write", "a_log_with_misdirected_writes_is_rejected"),
    ("shrink", "a_cluster_shrinks_to_one_member_and_grows_back"),
    ("rack-down", "a_lost_rack_or_spine_cuts_exactly_its_links_until_the_heal"),
    ("spine-cut", "a_lost_rack_or_spine_cuts_exactly_its_links_until_the_heal"),
    ("lb-flush", "a_flush_resets_established_connections_and_admits_new_ones"),
    ("lb-ports", "port_exhaustion_blocks_only_new_connections_until_the_heal"),
    ("grow", "a_cluster_grows_by_spare_nodes_and_shrinks_back"),
    ("replace", "a_dead_member_is_replaced_by_a_spare_node"),
    ("certificates", "a_certificate_expires_and_is_renewed"),
    ("secede", "a_seceding_leader_removes_no_member_and_leads_again"),
];

/// Returns the text of all test files below `dir`.
pub(super) fn read_tests(dir: &Path) -> String {
    let entries = std::fs::read_dir(dir).expect("a folder of tests").flatten().map(|it| it.path());
    let text = |path: std::path::PathBuf| match path.extension() {
        None if path.is_dir() => read_tests(&path),
        Some(extension) if extension == "rs" => std::fs::read_to_string(path).expect("a test file"),
        _ => String::new(),
    };
    entries.map(text).collect()
}

#[test]
fn every_fault_kind_has_a_control() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let tests =
        read_tests(&root.join("tests/cluster")) + &read_tests(&root.join("../nemeses/tests"));
    for fault in squall_nemeses::FAULTS {
        let cited = OBSERVED.iter().find(|it| it.0 == fault.name);
        let is_cited = cited.is_some_and(|it| tests.contains(&format!("fn {}(", it.1)));
        assert!(
            is_cited || FLAWS.iter().chain(&NOTICED).any(|it| it.0 == fault.name),
            "{}",
            fault.name
        );
    }
}

/// The switches of a store, its faults, further options, and the expected exit code.
type FaultControl = (String, &'static str, String, i32);

fn try_controls(controls: impl Iterator<Item = FaultControl>) {
    if cluster_or_skip().is_none() {
        return;
    }
    let has_disks = disks_or_skip().is_some();
    let possible = controls.filter(|it| has_disks || !["power", "torn", "fsync"].contains(&it.1));
    let named = possible.map(|it| (format!("{} under {} {}", it.0, it.1, it.2), it));
    try_all(named.collect(), |(switches, fault, options, code)| {
        let options = format!("--faults {fault} {options}");
        expect(&run_control(&Squall::new(), &switches, "", &options), code, "")
    });
}

#[test]
#[ignore = "nightly: runs 27 clusters"]
fn a_flaw_shows_with_its_fault_and_only_then() {
    try_controls(FLAWS.into_iter().flat_map(|(fault, correct, flaw)| {
        let flawed = format!("{correct} {flaw}");
        [(flawed.clone(), fault, 1), (flawed, "none", 0), (correct.to_owned(), fault, 0)]
            .map(|(switches, fault, code)| (switches, fault, String::new(), code))
    }));
}

#[test]
#[ignore = "nightly: runs 24 clusters"]
fn a_power_failure_loses_what_was_not_synced_however_it_was_written() {
    let cases = WAYS_TO_WRITE
        .into_iter()
        .flat_map(|way| ["ext4-ordered", "posix-strict"].map(|rules| (way, rules)));
    try_controls(cases.flat_map(|(way, rules)| {
        [(format!("{way} no-sync"), 1), (way.to_owned(), 0)]
            .map(|(switches, code)| (switches, "power", format!("--disk-rules {rules}"), code))
    }));
}

#[test]
#[ignore = "nightly: runs 7 clusters"]
fn a_node_notices_each_fault_by_itself() {
    if disks_or_skip().is_none() {
        return;
    }
    let rows = NOTICED.into_iter().chain([("none", "", "")]);
    try_all(
        rows.map(|it| (format!("notices {}", it.0), it)).collect(),
        |(fault, options, seen)| {
            let squall = Squall::new();
            let file = "port = 7000\nrun = 'exec python3 -S $FILES/node.py $IP $OTHER_PEERS'\n\
                        driver.finally = 'true'";
            for (name, text) in
                [("node.py", include_str!("../../data/observing_node.py")), ("squall.toml", file)]
            {
                std::fs::write(squall.dir().join(name), text).expect("a test file");
            }
            let args = format!("run --seed {} --faults {fault} {options}", rand::random::<u32>());
            let output = squall.run(&Vec::from_iter(args.split_whitespace()));
            expect(&output, 0, "")?;
            let nodes = std::fs::read_dir(squall.latest().join("nodes")).unwrap().flatten();
            let logs: String =
                nodes.flat_map(|it| std::fs::read_to_string(it.path().join("log.txt"))).collect();
            let is_noticed = logs.contains(&format!("noticed {seen}"));
            if is_noticed == (fault != "none") { Ok(()) } else { Err(logs) }
        },
    );
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn the_nodes_own_traces_show_a_transfer() {
    let Some(squall) = cluster_or_skip() else { return };
    expect(&squall.run(&["run", "raft", "--faults", "transfer"]), 0, "").unwrap();
    let nodes = std::fs::read_dir(squall.latest().join("nodes")).unwrap().flatten();
    let traces = nodes.map(|it| std::fs::read_to_string(it.path().join("trace.jsonl")).unwrap());
    let n_terms: usize =
        traces.map(|it| it.matches(r#""kind":"role","role":"leader""#).count()).sum();
    let history = std::fs::read_to_string(squall.latest().join("history.jsonl")).unwrap();
    let n_transfers = history.matches(r#""stage":"probed""#).count();
    assert!((2..n_terms).contains(&n_transfers), "{n_transfers} transfers, {n_terms} terms");
}
