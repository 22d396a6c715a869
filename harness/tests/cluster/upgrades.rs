//! Upgrades a store with planted upgrade bugs, in single runs and with the manual's gate.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::common::{Squall, disks_or_skip, exit_code, is_long, require_python};

const CLUSTER_FILE: &str = include_str!("../data/upgrade_store.toml");

fn write(squall: &Squall, name: &str, text: &str) {
    let path = squall.dir().join(name);
    fs::create_dir_all(path.parent().expect("a folder")).expect("a folder of the test");
    fs::write(&path, text).expect("a file of the test");
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("a file of the test");
}

/// Writes both versions of the store with `bug`, or with `one-way` for a correct store that cannot be
/// rolled back.
pub(crate) fn pair(bug: &str) -> Option<Squall> {
    let squall = disks_or_skip()?;
    require_python();
    let store = include_str!("../data/upgrade_store.py");
    let store = match bug {
        "one-way" => store.replace("ONE_WAY = False", "ONE_WAY = True"),
        _ => store.replace(r#"BUG = """#, &format!("BUG = {bug:?}")),
    };
    write(&squall, "old/store", &store);
    write(&squall, "new/store", &store.replace("\nVERSION = 1", "\nVERSION = 2"));
    write(&squall, "squall.toml", CLUSTER_FILE);
    Some(squall)
}

/// Runs `line`, expects its exit code, and returns its output on one line.
fn run(squall: &Squall, line: &str, expected: i32) -> String {
    let output = squall.run(&line.split(' ').collect::<Vec<_>>());
    assert_eq!(exit_code(&output), expected, "{}", output.text());
    output.text().split_whitespace().collect::<Vec<_>>().join(" ")
}

fn upgrade(squall: &Squall, variant: &str, expected: i32) -> String {
    let options =
        format!("--upgrade-from old/store --upgrade-variant {variant} --time 3s --seed 1");
    run(squall, &format!("run squall.toml {options}"), expected)
}

fn assert_has(text: &str, parts: &[&str]) {
    parts.iter().for_each(|part| assert!(text.contains(part), "no {part:?} in {text}"));
}

#[test]
#[ignore = "slow: runs a real cluster twice"]
fn a_refused_rollback_is_quoted_with_the_line_that_makes_the_upgrade_valid() {
    let Some(squall) = pair("one-way") else { return };
    assert_has(
        &upgrade(&squall, "calm", 1),
        &[
            "longer than `--time`",
            "downgrades are not supported",
            "likely cause: rollback (n",
            " was rolled back from 2.0 to 1.0)",
            "stage `rolled-back`",
            "`upgrade.rollback = false`",
        ],
    );
    let page = fs::read_to_string(squall.latest().join("report.html")).expect("a report");
    assert_has(&page, &["n2 was upgraded from 1.0 to 2.0", "rolled-back"]);
    write(&squall, "squall.toml", &format!("upgrade.rollback = false\n{CLUSTER_FILE}"));
    let text = upgrade(&squall, "calm", 0);
    assert_has(&text, &["stages completed: old, mixed, new ", "6 faults: 3 upgrades, 3 restarts;"]);
    let history = fs::read_to_string(squall.latest().join("history.jsonl")).expect("a history");
    assert_has(&history, &["n2 was upgraded from 1.0 to 2.0", "SIGTERM"]);
}

#[test]
#[ignore = "slow: runs a real cluster twice"]
fn a_full_stop_shows_an_ignored_data_directory_also_in_a_replay_of_its_history() {
    let Some(squall) = pair("directory") else { return };
    let expected = ["first showed in the upgrade's stage `new`", "n1, n2, n3 were upgraded"];
    assert_has(&upgrade(&squall, "full-stop", 1), &expected);
    fs::copy(squall.latest().join("history.jsonl"), squall.dir().join("h.jsonl")).expect("a copy");
    assert_has(&run(&squall, "replay h.jsonl", 1), &["upgrade from"]);
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn a_crash_in_the_first_start_shows_a_migration_that_is_not_crash_safe() {
    let Some(squall) = pair("migration") else { return };
    assert_has(&upgrade(&squall, "crash", 1), &["the log is missing", "stage `new`"]);
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_calm_upgrade_with_the_leader_last_shows_that_old_nodes_reject_a_new_leader() {
    let Some(squall) = pair("appends") else { return };
    write(&squall, "squall.toml", &format!("upgrade.rollback = false\n{CLUSTER_FILE}"));
    let line = "run squall.toml --upgrade-from old/store --upgrade-variant calm --seed 2";
    assert_has(&run(&squall, line, 3), &["`mixed` acknowledged no write", "followers_first"]);
}

#[test]
#[ignore = "nightly: runs two real clusters"]
fn drivers_verify_a_stage_only_by_an_assertion_in_it() {
    let Some(squall) = pair("") else { return };
    let report = r#"echo '{"antithesis_assert": {"assert_type": "always", "message": "m", "condition": true}}' >> "$SQUALL_ASSERTIONS""#;
    let nodes = CLUSTER_FILE.split("[http]").next().expect("the fields of the nodes");
    write(&squall, "squall.toml", &format!("{nodes}[driver]\nrun = 'sh driver.sh'\ncount = 1"));
    // Like an SDK, this driver reports once in each process.
    write(&squall, "driver.sh", &format!("{report}\nexec sleep 600"));
    assert_has(&upgrade(&squall, "full-stop", 0), &["stages completed: old, new, rolled-back"]);
    let until_upgrade = "grep -qs '\"f\":\"upgrade\".*sigterm' \"$SHARED/../history.jsonl\"";
    write(&squall, "driver.sh", &format!("{until_upgrade} || {report}\nsleep 0.2"));
    assert_has(&upgrade(&squall, "full-stop", 3), &["stage `new` was not verified: no driver"]);
}

#[test]
#[ignore = "nightly: runs up to ten gates of five minutes"]
fn the_upgrade_gate_of_the_manual_stops_eight_bugs_and_passes_the_correct_pairs() {
    let manual = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/release.md");
    let manual = fs::read_to_string(manual).expect("the manual");
    let gate = manual.split("```").find(|block| block.contains("--upgrade-from old/store"));
    let correct = ["", "one-way"];
    let bugs = [
        "messages",
        "snapshot",
        "misread",
        "dropped",
        "default",
        "downgrade",
        "migration",
        "directory",
    ];
    let n_bugs = if is_long() { bugs.len() } else { 2 };
    for bug in correct.iter().chain(&bugs[..n_bugs]) {
        let Some(squall) = pair(bug) else { return };
        let limit = format!("upgrade.rollback = {}\n", *bug != "one-way");
        write(&squall, "squall.toml", &(limit + CLUSTER_FILE));
        write(&squall, "gate.toml", gate.expect("the example").trim_start_matches("toml"));
        let text = run(&squall, "gate gate.toml --seed=1", i32::from(!correct.contains(bug)));
        assert_has(&text, &["version store 2.0; old version store 1.0"]);
        assert_eq!(text.matches("program under test").count(), 1, "{text}");
    }
}
