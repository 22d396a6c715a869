//! Tests that every command that Squall suggests, in the terminal or in a file, works when it is
//! pasted into a shell, and keeps the options that matter. All paths here need quoting.

#[path = "printed_commands/extract.rs"]
mod extract;
#[path = "printed_commands/shell.rs"]
mod shell;

use std::fs;

use self::shell::{UNSTARTABLE, UserShell};
use crate::common::{cluster_or_skip, require_python};
use crate::live::MockHttpCluster;

/// The cluster file of a store that is correct with one node and has stale reads with two.
const STORE: &str = r#""my store/it's.toml""#;

const CLUSTER_FILE: &str = r#"port = 8080
run = 'exec python3 "$FILES/store.py" $IP'
[http]
read = 'GET /$KEY'
write = "PUT /$KEY\n\n$VALUE"
"#;

/// Options with which the store has a violation within a second.
const BROKEN: &str = "--nodes 2 --faults none --time 1s --rate 200";

const STALE_READ: &str = r#"{"proc":0,"f":"set","arg":1,"res":null,"inv":1,"ret":2}
{"proc":1,"f":"read","arg":null,"res":0,"inv":3,"ret":4}
"#;

fn shell_with_store() -> Option<UserShell> {
    let shell = UserShell::new(cluster_or_skip()?);
    require_python();
    shell.write("my store/store.py", include_str!("../data/quirky_store.py"));
    shell.write("my store/it's.toml", CLUSTER_FILE);
    Some(shell)
}

#[test]
#[ignore = "slow: runs a real cluster"]
fn commands_after_checks_simulations_and_errors_work_as_printed() {
    if crate::common::sandbox_or_skip().is_none() {
        return;
    }
    let Some(mut shell) = shell_with_store() else { return };
    shell.write("my history.jsonl", STALE_READ);
    let options = "--fields write=set --init 0 --model register";
    shell.run(&format!("squall check 'my history.jsonl' {options} --report 'a page.html'"), &[1]);
    shell.run(&format!("squall check 'my history.jsonl' {options}"), &[1]);
    let piped = shell.run(&format!("squall check - {options} < 'my history.jsonl'"), &[1]);
    assert!(!piped.contains("squall check -"), "{piped}");
    let sim = "quorum --versions coordinator-local --faults none --time 2s --rate 200 --seed 7";
    shell.run(&format!("squall sim {sim} --runs 1 --out 'my runs'"), &[1]);
    shell.run("squall report latest --out 'my runs'", &[0]);
    shell.run("squall plan raft --faults delay --time 5s > 'my plan.json'", &[0]);
    shell.run("mkdir 'no run' && cp 'my plan.json' 'no run/plan.json'", &[0]);
    shell.run("cp 'my runs/latest/history.jsonl' 'a run.jsonl'", &[0]);
    shell.run("squall check 'a run.jsonl'", &[1]);
    shell.write("my racks.toml", "[topology]\nshape = '3x2'\n");
    for mistake in [
        "check 'my plan.json'",
        "check 'my racks.toml'",
        "check 'no run'",
        "run --plan 'my racks.toml'",
        "run --plan 'a run.jsonl'",
        "run postgresql",
        "run --faults meteor",
        "sim 'my plan.json'",
        "report 'a run.jsonl'",
        "doctor missing.toml",
        "demo postgres",
    ] {
        shell.run(&format!("squall {mistake}"), &[254]);
    }
    shell.run("squall doctor", &[0]);
    shell.run("squall init python", &[0]);
    shell.run("squall demo postgres-12.3 --recorded --out 'my demos'", &[0]);
    shell.assert_suggestions_work(&[
        "^squall check 'my history.jsonl' --model register --init 0 --fields write=set --report report.html$",
        "^squall sim quorum .*--versions coordinator-local --out 'my runs' --runs 1 --seed 7$",
        "^squall show 'my history.jsonl' --init 0 --fields write=set --op 1$",
        "^squall run --plan 'my plan.json'$",
        "^squall replay 'a run.jsonl' ",
    ]);
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn commands_after_a_valid_or_failed_run_work_as_printed() {
    let Some(mut shell) = shell_with_store() else { return };
    let options = "--nodes 1 --rate 300 --clients 4 --bind any --out 'my runs'";
    shell.run(&format!("squall run {STORE} --faults none --time 1s --runs 2 {options}"), &[0]);
    shell.run("squall check 'my runs/latest'", &[0]);
    let file = format!("my store/{UNSTARTABLE}.toml");
    shell.write(&file, CLUSTER_FILE.replace("exec ", "echo no; exit 3; "));
    let exited = shell.run(&format!("squall run '{file}' --nodes 1 --out 'my runs'"), &[255]);
    assert!(!exited.contains("not ready within"), "{exited}");
    shell.assert_suggestions_work(&[
        r#"^squall doctor "my store/it's.toml" --nodes 1$"#,
        "^tail 'my runs/",
    ]);
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn commands_for_reproducing_a_violation_work_as_printed() {
    let Some(mut shell) = shell_with_store() else { return };
    shell.run(&format!("squall run {STORE} {BROKEN} --out 'my runs'"), &[1]);
    shell.run("cp -rL 'my runs/latest' 'a run' && squall report 'a run'", &[0]);
    shell.run("squall pack 'a run'", &[0]);
    shell.run("squall replay 'a run' --runs 1 --out 'my replays'", &[1]);
    shell.run("squall shrink 'a run' --runs 2 --to 'my shrinks'", &[1]);
    shell.assert_suggestions_work(&[
        "^squall replay 'my runs/.*' --runs 10$",
        r"replay .*\.tar\.gz",
    ]);
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn commands_after_a_run_on_a_running_cluster_work_as_printed() {
    let Some(mut shell) = shell_with_store() else { return };
    for (is_stale, name, code) in [(true, "stale", 1), (false, "sound", 0)] {
        MockHttpCluster::start(is_stale).write_cluster_file(&shell.squall, "");
        let file = fs::read(shell.squall.dir().join("live.toml")).expect("a cluster file");
        shell.write(&format!("my store/{name}.toml"), file);
        shell.run(&format!("squall run 'my store/{name}.toml' --live --time 2s"), &[code]);
    }
    shell.assert_suggestions_work(&["^squall replay .* --live"]);
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn commands_of_fuzzing_campaigns_work_as_printed() {
    let Some(mut shell) = shell_with_store() else { return };
    let fuzz = format!("squall fuzz {STORE} --seed 7 --runs 1 --shard 0/1 --budget 40s");
    shell.run(&format!("{fuzz} --out 'my part' -- {BROKEN}"), &[0]);
    shell.run("squall merge 'my part' --out 'my nights/first night'", &[1]);
    shell.run("squall report 'my nights'", &[0]);
    shell.assert_suggestions_work(&["^squall replay 'my part/", "^squall merge 'my part'"]);
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn commands_of_gates_and_comparisons_work_as_printed() {
    let Some(mut shell) = shell_with_store() else { return };
    shell.write("kv.toml", CLUSTER_FILE.replace("$FILES", "$FILES/my store"));
    let check = format!("name = 'no stale reads'\nrun = 'kv.toml {BROKEN}'\nruns = 1");
    shell.write("my store/my gate.toml", format!("squall_gate = 1\n[[check]]\n{check}\n"));
    shell.run("squall gate 'my store/my gate.toml' --dry-run", &[0]);
    shell.run("squall gate 'my store/my gate.toml' --seed 3 --out 'my gate'", &[1]);
    let settings = "'quorum --versions coordinator-local' --profiles partitions --time 3s";
    shell.run(&format!("squall compare {settings} --repetitions 1 --out 'my table'"), &[0, 1]);
    shell.assert_suggestions_work(&["^squall (check|replay) 'my gate/"]);
}
