//! Tests the isolation of a node: a private directory, a clean environment, a minimal `/dev`, no
//! leaked file descriptors and no blocked signals.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::common::{exit_code, sandbox_or_skip, wait_for_output};

/// Replaces etcd with a script that inspects its sandbox, then reads the findings in the node's
/// log.
#[test]
fn a_node_is_isolated_from_the_host() {
    let Some(squall) = sandbox_or_skip() else { return };
    let bin = squall.dir().join("bin");
    fs::create_dir_all(&bin).expect("a folder");
    let script = r#"#!/bin/sh
[ "$1" = --version ] && echo 'etcd Version: 3.4.23' && exit 0
echo "mask $(grep SigBlk /proc/self/status | cut -f2)"
echo "devices $(ls /dev | tr '\n' ' ')"
touch "$HOME/../squall-was-here" 2>/dev/null
for place in / /etc /sys /proc/sys/kernel; do (touch "$place/squall-was-here") 2>/dev/null && echo "wrote $place"; done
(echo squall > /dev/kmsg) 2>/dev/null && echo "wrote kmsg"
for place in "$HOME" "$HOME/data" /tmp /run /dev/shm; do touch "$place/mine" && echo "may $place"; done
tr '\0' '\n' < /proc/1/environ | sed 's/^/init /'
env | sed 's/^/own /'
for fd in /proc/self/fd/*; do echo "fd ${fd##*/}"; done
ps 2>/dev/null; echo "processes $(ls -d /proc/[0-9]* | wc -l)"
exec sleep 600
"#;
    let path = bin.join("etcd");
    fs::write(&path, script).expect("a script");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("an executable script");
    let plan = squall
        .run(&["plan", "etcd", "--nodes", "1", "--faults", "none", "--seed", "1", "--time", "2s"]);
    let plan_path = squall.dir().join("plan.json");
    fs::write(
        &plan_path,
        plan.stdout.replace("\"start_bound_ms\": 15000", "\"start_bound_ms\": 3000"),
    )
    .expect("a plan");
    let search_path = format!("{}:{}", bin.display(), std::env::var("PATH").unwrap_or_default());
    let run = wait_for_output(squall.spawn_with_env(
        &["run", "--plan", &plan_path.display().to_string()],
        &[("PATH", &search_path), ("SECRET_TOKEN", "do-not-show")],
    ));
    assert_eq!(exit_code(&run), 255, "it never becomes ready: {}", run.text());

    let log = fs::read_to_string(squall.latest().join("nodes/n1/log.txt")).expect("the node's log");
    let messages: Vec<&str> = log
        .lines()
        .filter_map(|line| line.trim_start().split_once(' ').map(|(_, messages)| messages))
        .collect();
    let lines_with_prefix = |prefix: &str| {
        messages.iter().filter(|line| line.starts_with(prefix)).copied().collect::<Vec<_>>()
    };
    assert_eq!(lines_with_prefix("mask "), ["mask 0000000000000000"], "{log}");
    assert_eq!(
        lines_with_prefix("devices "),
        ["devices fd full null random shm stderr stdin stdout urandom zero"],
        "{log}"
    );
    assert!(lines_with_prefix("wrote ").is_empty(), "{log}");
    // The parent of the node's directory is read-only or, under /tmp, private scratch space, so the
    // write must not reach the host.
    assert!(
        !squall.latest().join("nodes/squall-was-here").exists(),
        "it wrote beside its own folder"
    );
    assert_eq!(lines_with_prefix("may ").len(), 5, "{log}");
    assert!(lines_with_prefix("init ").is_empty(), "its pid 1 has no environment to read: {log}");
    assert!(!log.contains("SECRET_TOKEN"), "{log}");
    let own: Vec<&str> = lines_with_prefix("own ")
        .into_iter()
        .map(|line| line.split('=').next().unwrap_or(line))
        .collect();
    assert!(
        own.iter().all(|name| [
            "own HOME",
            "own LANG",
            "own PATH",
            "own PWD",
            "own _",
            "own OLDPWD",
            "own SHLVL",
            "own ETCD_UNSUPPORTED_ARCH"
        ]
        .contains(name)),
        "{own:?}"
    );
    let descriptors: Vec<&str> = lines_with_prefix("fd ");
    assert!(
        descriptors
            .iter()
            .all(|line| ["fd 0", "fd 1", "fd 2", "fd 3", "fd 10", "fd 255"].contains(line)),
        "the shell's own and no more: {descriptors:?}"
    );
}

/// The wrapper script reads a file next to it and starts a program in another directory.
#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_program_under_tmp_is_visible_in_the_sandbox_with_the_files_it_needs() {
    let Some(squall) = sandbox_or_skip() else { return };
    let store = squall.dir().join("store");
    for dir in ["bin", "lib"] {
        fs::create_dir_all(store.join(dir)).expect("a folder");
    }
    let program = format!("{}\n", env!("CARGO_BIN_EXE_squall"));
    fs::write(store.join("lib/program"), program).expect("a file");
    let script =
        "#!/bin/sh\nread -r program < \"${0%/*}/../lib/program\"\nexec \"$program\" \"$@\"\n";
    let path = store.join("bin/store");
    fs::write(&path, script).expect("a script");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("an executable script");
    let no_faults = ["--faults", "none", "--time", "2s", "--seed", "1"];
    let run =
        squall.run(&[&["run", "raft", "--program", "store/bin/store"], &no_faults[..]].concat());
    assert_eq!(exit_code(&run), 0, "{}", run.text());
}

#[test]
#[ignore = "nightly: runs a real cluster"]
fn a_binary_replaced_during_a_run_changes_nothing() {
    let Some(squall) = sandbox_or_skip() else { return };
    let copy = squall.copy_program("squall-copy");
    let child = squall.spawn_program(
        &copy,
        &["run", "--faults", "kill", "--seed", "1", "--time", "5s"],
        &[],
    );
    squall.wait_for("the load", || {
        fs::read_to_string(squall.latest().join("history.jsonl"))
            .is_ok_and(|text| text.contains(r#""name":"warm-up""#))
    });
    fs::remove_file(&copy).expect("the copy can be removed");
    let run = wait_for_output(child);
    assert_eq!(exit_code(&run), 0, "{}", run.text());
}
