//! Checks the rules for test commands. Each command logs its start and its end to a volume.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;

use serde_json::json;

use super::fixtures::{assert_exits, build_image, images_or_skip};
use super::services::{ROLE, write_cluster_file};
use crate::common::Squall;

const SIGNAL: &str =
    r#"echo '{"antithesis_setup": {"status": "complete"}}' >> $ANTITHESIS_OUTPUT_DIR/sdk.jsonl"#;

/// Builds an image with `commands`, each a path in the directory of templates and its script.
fn setup_or_skip(commands: &[(&str, &str)]) -> Option<Squall> {
    let squall = images_or_skip()?;
    for (name, script) in commands {
        let path = squall.dir().join("image/tests").join(name);
        fs::create_dir_all(path.parent()?).expect("a directory of the test");
        let log = |sign| format!("echo {sign}{name} $HOSTNAME >> /log/order");
        fs::write(&path, format!("#!/bin/sh -e\n{}\n{script}\n{}\n", log("+"), log("-")))
            .and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(0o755)))
            .expect("a file of the test");
    }
    build_image(&squall, "busybox.tar", &[], &json!({}));
    Some(squall)
}

/// Writes a file in which the auxiliary service `client` sends the signal after a pause.
fn use_client(squall: &Squall, driver: &str) {
    let script = format!("sleep 1; echo +signal >> /log/order; {SIGNAL}; exec sleep 999");
    let mount = "mounts.'/log' = { type = 'volume', source = 'log' }";
    let client = format!("[service.client]\n{mount}\nrun = '''{script}'''");
    write_cluster_file(
        squall,
        &format!("setup_complete = true\n[driver]\ntests = '/tests'\n{driver}\n{ROLE}{client}"),
    );
}

fn order(squall: &Squall) -> Vec<String> {
    let log = fs::read_to_string(squall.latest().join("nodes/service-client/data/log/order"));
    log.expect("the commands have run").lines().map(str::to_owned).collect()
}

#[test]
#[ignore = "nightly: needs BusyBox"]
fn commands_run_in_the_documented_order() {
    let kinds = "first_a first_b parallel_driver_a parallel_driver_b serial_driver_a \
                 singleton_driver_a anytime_a eventually_a finally_a helper_a unknown";
    let paths = Vec::from_iter(kinds.split_whitespace().map(|name| format!("t/{name}")));
    let commands = Vec::from_iter(paths.iter().map(|path| (&**path, "sleep 0.2")));
    let Some(squall) = setup_or_skip(&commands) else { return };
    use_client(&squall, "");
    let (mut seen, mut has_overlapped) = (BTreeSet::new(), false);
    for seed in 1..=5 {
        let said = assert_exits(
            &squall,
            0,
            &["run", "--faults=none", "--time=2s", &format!("--seed={seed}")],
        );
        assert!(said.contains("did not run: t/") && said.contains("prefix: t/unknown"), "{said}");
        let lines = order(&squall);
        assert!(lines[1..].iter().all(|line| line.ends_with(" client")), "{lines:?}");
        let count = |start: &str| lines.iter().filter(|line| line.starts_with(start)).count();
        assert!(lines[0] == "+signal" && lines[2].starts_with("-t/first_"), "{lines:?}");
        assert_eq!((count("+t/first_"), count("+t/eventually_") + count("+t/finally_")), (1, 1));
        assert_eq!(
            count("+t/singleton_"),
            usize::from(count("+t/parallel_") + count("+t/serial_") == 0)
        );
        let mut running: Vec<&str> = Vec::new();
        for (index, line) in lines.iter().enumerate().skip(1) {
            let (sign, name) = line.split_at(1);
            if sign == "-" {
                running.remove(running.iter().position(|it| *it == name).unwrap());
                continue;
            }
            running.push(name);
            let n_drivers = running.iter().filter(|it| it.contains("_driver_")).count();
            assert!(
                n_drivers == 1 || !running.iter().any(|it| it.contains("serial_")),
                "{lines:?}"
            );
            assert!(running.len() == 1 || !name.contains("finally_"), "{lines:?}");
            assert_eq!(index + 2 == lines.len(), name.contains("ally_"), "{lines:?}");
            has_overlapped |= n_drivers > 1;
            seen.insert(name.split(['/', '_']).nth(1).unwrap().to_owned());
        }
    }
    let args = ["fuzz", "squall.toml", "--runs=1", "--faults=kill", "--", "--time=3s"];
    let said = super::fixtures::run(&squall, &args).text();
    let listed = |end: &str| said.lines().filter(|line| line.ends_with(end)).count();
    assert!(listed("exits with 0`: never reached") >= 2, "{said}");
    assert!(listed("exits with 0`: hit in 1 run") >= 2, "{said}");
    assert!(has_overlapped && seen.len() == 7, "{seen:?}");
}

#[test]
#[ignore = "nightly: needs BusyBox"]
fn finally_does_not_follow_a_driver_that_was_stopped() {
    let commands = [("t/parallel_driver_a", "sleep 999"), ("t/finally_a", "false")];
    let Some(squall) = setup_or_skip(&commands) else { return };
    use_client(&squall, "timeout = '1s'");
    let said = assert_exits(&squall, 3, &["run", "--faults=none", "--time=1s"]);
    assert!(said.contains("`t/finally_a` did not run, because `t/parallel_driver_a`"), "{said}");
    assert!(squall.processes().is_empty());
}

#[test]
#[ignore = "nightly: needs BusyBox"]
fn a_failure_is_a_violation_of_that_command_in_a_replay_too() {
    let failed = r#"echo '{"antithesis_assert": {"assert_type": "unreachable", "message": "m"}}' > $ANTITHESIS_SDK_LOCAL_OUTPUT"#;
    let commands = [
        ("a/first_fails", "exit 4"),
        ("a/parallel_driver_a", "true"),
        ("b/serial_driver_asserts", failed),
        ("c/anytime_fails", "exit 5"),
        ("d/singleton_driver_broken", "/no/such/program"),
    ];
    let Some(squall) = setup_or_skip(&commands) else { return };
    for (skip, code, expected) in [
        ("'b', 'c', 'd'", 1, "the test command `a/first_fails` exited with 4"),
        ("'a/', 'c', 'd'", 1, "unreachable code was reached: `m`"),
        ("'a/', 'b', 'c'", 255, "`d/singleton_driver_broken` cannot start"),
        ("'a/', 'b', 'c', 'd'", 255, "no running service has a driver"),
        ("'a/', 'b', 'd'", 1, "the test command `c/anytime_fails` exited with 5"),
    ] {
        use_client(&squall, &format!("skip = [{skip}]"));
        let said = assert_exits(&squall, code, &["run", "--faults=none", "--time=1s"]);
        assert!(said.contains(expected), "{said}");
    }
    assert!(assert_exits(&squall, 1, &["replay", "latest"]).contains("c/anytime_fails"));
}

#[test]
#[ignore = "needs BusyBox"]
fn a_command_that_dies_with_its_node_has_not_failed() {
    let commands = [("t/parallel_driver_a", "sleep 0.5"), ("t/eventually_a", "true")];
    let Some(squall) = setup_or_skip(&commands) else { return };
    let mount = "mounts.'/log' = { type = 'volume' }";
    write_cluster_file(&squall, &format!("driver.tests = '/tests'\n{ROLE}{mount}"));
    assert_exits(&squall, 0, &["run", "--seed=1", "--faults=kill,power,pause,clock", "--time=14s"]);
    let history = fs::read_to_string(squall.latest().join("history.jsonl")).unwrap();
    assert!(history.contains(r#""code":137"#), "a fault hit a command");
}
