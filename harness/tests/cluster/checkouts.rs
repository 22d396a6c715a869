//! Saves a plan in one checkout, and expects every check in another checkout to test that one.

use std::fs;
use std::path::Path;

use crate::common::{
    CapturedOutput, Squall, check_installed, cluster_or_skip, exit_code, wait_for_output,
};

const CLUSTER_FILE: &str = r#"port = 8080
run = 'exec python3 -S $FILES/store.py $IP'
usual = { nodes = 1, faults = "none", time = "1s", rate = 200, clients = 3 }
[http]
read = "GET /$KEY"
write = "PUT /$KEY\n\n$VALUE"
"#;

/// Writes a store into `dir`. Its `mode` is `bug` or `fixed`.
pub(crate) fn write_checkout(dir: &Path, mode: &str) {
    fs::create_dir_all(dir).expect("a directory");
    let store = include_str!("../data/switchable_store.py");
    for (name, text) in [("squall.toml", CLUSTER_FILE), ("store.py", store), ("mode.txt", mode)] {
        fs::write(dir.join(name), text).expect("a file");
    }
}

pub(crate) fn python_cluster_or_skip() -> Option<Squall> {
    cluster_or_skip().filter(|_| check_installed("python3", "python3"))
}

/// Runs a shell line in the subdirectory `dir`. It calls the program as `$SQUALL`.
pub(crate) fn shell(squall: &Squall, dir: &str, line: &str) -> CapturedOutput {
    let line = format!("cd {dir} && {line}");
    let env = [("SQUALL", env!("CARGO_BIN_EXE_squall"))];
    wait_for_output(squall.spawn_program(Path::new("sh"), &["-c", &line], &env))
}

pub(crate) fn expect(squall: &Squall, dir: &str, line: &str, code: i32) -> CapturedOutput {
    let output = shell(squall, dir, &format!("\"$SQUALL\" {line}"));
    assert_eq!(exit_code(&output), code, "{dir}: {line}: {}", output.text());
    output
}

fn write_gate(dir: &Path, more: &str) {
    let gate =
        format!("squall_gate = 1\n[[check]]\nname = 'c'\nplan = 'saved.json'\nruns = 1\n{more}");
    fs::write(dir.join("gate.toml"), gate).expect("a file");
}

#[test]
#[ignore = "slow: takes several seconds"]
fn a_gate_and_a_plan_test_the_checkout_that_they_run_in() {
    let Some(squall) = python_cluster_or_skip() else { return };
    let current = squall.dir().join("current");
    write_checkout(&squall.dir().join("old"), "fixed");
    write_checkout(&current, "bug");
    expect(&squall, "old", "plan squall.toml --seed 1 >../current/saved.json", 0);
    write_gate(&current, "");
    expect(&squall, "current", "gate gate.toml", 1);
    let run = expect(&squall, "current", "run --plan saved.json", 1);
    assert!(run.stderr.contains("testing the checkout that has squall.toml"), "{}", run.text());

    fs::rename(current.join("squall.toml"), current.join("renamed.toml")).unwrap();
    let refused = expect(&squall, "current", "gate gate.toml", 254);
    assert!(refused.stderr.contains("name the file with `run ="), "{}", refused.text());
    write_gate(&current, "run = 'renamed.toml'");
    let runs = expect(&squall, "current", "gate gate.toml --dry-run", 0);
    assert!(runs.stdout.contains("squall run renamed.toml --plan=saved.json"), "{}", runs.text());
    write_gate(&current, "run = 'renamed.toml --faults kill'");
    expect(&squall, "current", "gate gate.toml --dry-run", 254);
}

#[test]
#[ignore = "slow: makes several runs"]
fn a_fix_and_a_campaign_are_judged_in_the_current_checkout() {
    let Some(squall) = python_cluster_or_skip() else { return };
    let (old, current) = (squall.dir().join("old"), squall.dir().join("current"));
    write_checkout(&old, "bug");
    expect(&squall, "old", "run --seed 1", 1);
    write_checkout(&old, "fixed");
    let campaign = "fuzz squall.toml --runs 1 --faults none --seed 1 --out night -- --time 1s";
    expect(&squall, "old", campaign, 0);
    assert_eq!(exit_code(&shell(&squall, ".", "cp -a old current")), 0);
    write_checkout(&current, "bug");

    expect(&squall, "current", "replay latest --fixed=9/9", 1);
    let resumed = expect(&squall, "current", campaign, 254);
    assert!(resumed.stderr.contains("another version of mode.txt"), "{}", resumed.text());
    fs::remove_dir_all(old).unwrap();
    write_checkout(&current, "fixed");
    expect(&squall, "current", "replay latest --fixed=9/9", 0);
}
