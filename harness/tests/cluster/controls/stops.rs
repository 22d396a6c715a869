//! The controls of the clean stops in an upgrade.

use std::fs;

use super::pairs::store::{client_lines, write_programs};
use super::{expect, run_in_both_modes};
use crate::common::{Squall, cluster_or_skip};

/// A script that exits at the stop signal, and does not pass it on.
const WRAPPER: &str = "trap 'rm -f pid' EXIT\n\"$@\"\n";

/// Upgrades one node behind the wrapper, and returns the history.
#[track_caller]
fn upgrade(squall: &Squall, switch: &str, fields: &str, code: i32, text: &str) -> String {
    write_programs(squall);
    let file = format!(
        "port = 7000\nprogram = 'new/store'\nrun = 'bash $FILES/start.sh $PROGRAM node $IP $IP {switch}'\n\
         survives = ['concurrent-kills']\nupgrade.rollback = false\n{}\n{fields}",
        client_lines("http")
    );
    fs::write(squall.dir().join("store.toml"), file).expect("a test file");
    fs::write(squall.dir().join("start.sh"), WRAPPER).expect("a test file");
    let line =
        "run store.toml --nodes 1 --rate 400 --time 3s --faults none --upgrade-from old/store";
    if let Err(why) =
        expect(&run_in_both_modes(squall, &Vec::from_iter(line.split(' '))), code, text)
    {
        panic!("{why}");
    }
    fs::read_to_string(squall.latest().join("history.jsonl")).expect("a history")
}

#[test]
#[ignore = "slow: runs two upgrades"]
fn a_server_that_its_wrapper_leaves_behind_is_stopped_too() {
    let Some(squall) = cluster_or_skip() else { return };
    upgrade(&squall, "lossy-stop", "", 1, "were lost");
    assert!(!upgrade(&squall, "clean-only", "", 0, "VALID").contains("SIGKILL"));
}

#[test]
#[ignore = "slow: runs three upgrades"]
fn a_forced_stop_is_named_and_tests_no_clean_shutdown() {
    let Some(squall) = cluster_or_skip() else { return };
    let short = "stop_grace_period = '1s'";
    upgrade(&squall, "sigint", short, 0, "a clean shutdown (a stop was forced: n1 was killed");
    upgrade(
        &squall,
        "sigint clean-only",
        &format!("{short}\nupgrade.clean_stop = true"),
        3,
        "n1 kept its version",
    );
    assert!(
        !upgrade(&squall, "sigint clean-only", "stop_signal = 'INT'", 0, "VALID")
            .contains("stop-forced")
    );
}

#[test]
#[ignore = "slow: runs two upgrades"]
fn a_file_can_forbid_an_upgrade_after_a_kill() {
    let Some(squall) = cluster_or_skip() else { return };
    let crash = "usual = { upgrade_from = 'old/store', upgrade_variant = 'crash' }";
    upgrade(&squall, "clean-only", crash, 1, "add `upgrade.clean_stop = true`");
    upgrade(&squall, "clean-only", &format!("{crash}\nupgrade.clean_stop = true"), 0, "VALID");
}
