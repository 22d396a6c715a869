//! Tests that runs and campaigns see every crash, and tell it from others.

use std::fs;

use crate::common::{Squall, check_installed, cluster_or_skip, exit_code, require_python};

const NIGHT: &str =
    "fuzz squall.toml --runs 1 --seed 1 --faults none --triage triage.toml -- --time 2s";
const RUN: &str = "run --faults none --time 2s --seed 1";

fn write(squall: &Squall, name: &str, text: &str) {
    fs::write(squall.dir().join(name), text).expect("a file of the test");
}

/// Writes a store that runs the Python statement `bug`, with `more` at the end of its cluster file.
fn write_store(squall: &Squall, bug: &str, more: &str) {
    require_python();
    write(squall, "server.py", include_str!("../data/crashes/server.py"));
    let file = format!(
        r#"port = 8001
        run = """ulimit -c 0; exec python3 -S $FILES/server.py "{bug}" """
        usual = {{ nodes = 1, rate = 100 }}
        tcp = {{ read = '["$KEY"]', write = '["$KEY", $VALUE]', ok = ["OK"], absent = ["none"] }}
        {more}"#
    );
    write(squall, "squall.toml", &file);
}

/// Returns the output on one line.
#[track_caller]
fn expect(squall: &Squall, line: &str, code: i32, part: &str) -> String {
    // A campaign would resume the previous one.
    let _ = fs::remove_dir_all(squall.dir().join("results/fuzz-1"));
    let output = squall.run(&Vec::from_iter(line.split(' ')));
    let text = Vec::from_iter(output.text().split_whitespace()).join(" ");
    assert!(exit_code(&output) == code && text.contains(part), "{}", output.text());
    text
}

/// Runs the `squall triage` command in `output`.
fn accept(squall: &Squall, output: &str) {
    let (_, command) = output.split_once(" triage '").expect("a command");
    let (name, _) = command.split_once("' --").expect("a name");
    assert_eq!(exit_code(&squall.run(&["triage", name, "--accept", "known"])), 0);
}

#[test]
#[ignore = "slow: runs three campaigns"]
fn neither_a_vague_entry_nor_that_of_another_crash_hides_a_crash() {
    let Some(squall) = cluster_or_skip() else { return };
    write(
        &squall,
        "triage.toml",
        "[[accept]]\nfailure = 'squall.toml: crash: Assertion …'\nnote = 'old'",
    );
    write_store(&squall, "crash('append')", "");
    accept(&squall, &expect(&squall, NIGHT, 1, "it names no place in the code"));
    expect(&squall, NIGHT, 0, "ACCEPTED");
    write_store(&squall, "crash('compact')", "");
    expect(&squall, NIGHT, 1, "index > 0 in log.c:compact");
}

#[test]
#[ignore = "nightly: runs three campaigns"]
fn failing_drivers_are_told_apart() {
    let Some(squall) = cluster_or_skip() else { return };
    write(&squall, "triage.toml", "");
    write_store(&squall, "pass", "driver.finally = 'python3 $FILES/driver.py'");
    write(&squall, "driver.py", "raise ValueError('one')");
    accept(&squall, &expect(&squall, NIGHT, 1, "ValueError: one in driver.py"));
    write(&squall, "driver.py", "\n\nraise ValueError('one')");
    expect(&squall, NIGHT, 0, "ACCEPTED");
    write(&squall, "driver.py", "raise ValueError('other')");
    expect(&squall, NIGHT, 1, "ValueError: other in driver.py");
}

#[test]
#[ignore = "slow: runs three clusters"]
fn a_crash_of_a_child_is_a_note_whose_line_makes_it_a_violation() {
    let Some(squall) = cluster_or_skip() else { return };
    let bug = "os.fork() or crash('snapshot')";
    write(&squall, "triage.toml", "");
    write_store(&squall, bug, "");
    expect(&squall, NIGHT, 0, "that did not end it: Assertion");
    let text = expect(&squall, RUN, 0, "that did not end it: Assertion");
    assert!(!text.contains("JSONDecodeError"), "{text}");
    let line = text.split('`').find(|it| it.starts_with("log.never")).unwrap();
    write_store(&squall, bug, line);
    expect(&squall, RUN, 1, "INVALID");
}

#[test]
fn a_report_never_quotes_the_trace_of_the_port_probe() {
    let Some(squall) = cluster_or_skip() else { return };
    write_store(&squall, "drop()", "log.never = ['MemoryError']");
    let text = expect(&squall, RUN, 1, "in drop");
    let log = fs::read_to_string(squall.latest().join("nodes/n1/log.txt")).unwrap();
    assert!(log.contains("JSONDecodeError") && !text.contains("JSONDecodeError"), "{text}");
}

#[test]
fn nodes_that_exit_before_the_first_request_are_quoted() {
    let Some(squall) = cluster_or_skip() else { return };
    require_python();
    let store = "import socket\nsocket.create_server(('', 8001)).accept()\nexit('cannot join')";
    write(&squall, "store.py", store);
    let run = "test $NODE = n1 || sleep 1; test $NODE = n1 && exec python3 $FILES/store.py";
    write(&squall, "squall.toml", &format!("protocol = 'redis'\nport = 8001\nrun = '{run}'"));
    let text = expect(&squall, "run --nodes 2 --verbose", 255, "cannot join");
    assert!(!text.contains("only reads"), "{text}");
}

#[test]
#[ignore = "nightly: needs etcd"]
fn removal_excuses_an_abort_but_no_segfault() {
    let Some(squall) = cluster_or_skip().filter(|_| check_installed("etcd", "etcd-server")) else {
        return;
    };
    squall.run(&["init", "etcd"]);
    let file =
        fs::read_to_string(squall.dir().join("etcd.toml")).unwrap().replace("exec etcd", "etcd");
    for (signal, code, part) in
        [("ABRT", 0, "which excuses that: SIGABRT"), ("SEGV", 1, "does not excuse that")]
    {
        let ending = format!("--log-outputs stderr 2>log; ulimit -c 0; kill -{signal} $$");
        write(&squall, "squall.toml", &file.replace("--log-outputs stderr", &ending));
        expect(&squall, "run squall.toml --faults membership --time 12s --seed 1", code, part);
    }
}
