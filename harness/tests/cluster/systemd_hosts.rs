//! Tests faults over SSH on three hosts with real systemd. `tests/data/systemd` has the hosts and
//! the cases.

use std::process::Command;

use crate::common::{check_installed, exclusive_sandbox_or_skip, root_or_rerun};

/// Runs a function of `cases.sh`. Redis replicates over the addresses that begin with `peer`.
fn run_case(case: &str, peer: &str) {
    let Some(_squall) = exclusive_sandbox_or_skip() else { return };
    let needed = [
        ("systemctl", "systemd"),
        ("sshd", "openssh-server"),
        ("redis-server", "redis-server"),
        ("tcsh", "tcsh"),
        ("jq", "jq"),
    ];
    if root_or_rerun("systemd").is_none() || !needed.iter().all(|it| check_installed(it.0, it.1)) {
        return;
    }
    let output = Command::new("bash")
        .args(["lab.sh", "timeout", "300", "bash", "cases.sh", env!("CARGO_BIN_EXE_squall"), case])
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/systemd"))
        .env("PEER", peer)
        .output()
        .expect("bash starts");
    assert!(output.status.success(), "{case}: {}", String::from_utf8_lossy(&output.stderr));
}

const LISTED: &str = "10.61.0.";

#[test]
#[ignore = "nightly: needs systemd, sshd and Redis"]
fn a_partition_blocks_the_addresses_that_the_store_uses_or_does_not_count() {
    run_case("other_addresses", "fd61::");
    run_case("other_addresses", "10.62.0.");
}

#[test]
#[ignore = "nightly: needs systemd, sshd and Redis"]
fn a_wrong_or_dangerous_unit_is_refused_or_does_not_count() {
    run_case("units", LISTED);
}

#[test]
#[ignore = "nightly: needs systemd, sshd and Redis"]
fn a_heal_passes_the_start_limit_and_a_failed_one_ends_the_faults() {
    run_case("heals", LISTED);
}

#[test]
#[ignore = "nightly: needs systemd, sshd and Redis"]
fn banners_tcsh_and_the_input_log_of_sudo_make_no_difference() {
    run_case("logins", LISTED);
}

#[test]
#[ignore = "nightly: needs systemd, sshd and Redis"]
fn units_are_restored_however_squall_ends() {
    run_case("interruptions", LISTED);
}

#[test]
#[ignore = "nightly: needs systemd, sshd and Redis"]
fn a_heal_restores_sockets_and_bound_units_while_sshd_restarts() {
    run_case("companions", LISTED);
}

#[test]
#[ignore = "nightly: needs systemd, sshd and Redis"]
fn datagrams_that_get_around_a_partition_are_seen() {
    run_case("datagrams", LISTED);
}
