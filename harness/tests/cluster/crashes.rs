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
fn a_child_that_aborts_without_a_word_has_crashed() {
    let Some(squall) = cluster_or_skip() else { return };
    write_store(&squall, "os.fork() or os.abort()", "");
    let text = expect(&squall, RUN, 1, "a child process of n1 crashed");
    assert!(text.contains("SIGABRT"), "{text}");
}

/// Writes a correct store, beside which a shell runs the Python `worker` again and again.
fn write_store_with_worker(squall: &Squall, worker: &str) {
    write_store(squall, "pass", "");
    write(squall, "worker.py", worker);
    let file = fs::read_to_string(squall.dir().join("squall.toml")).expect("the cluster file");
    let worker = "while sleep 0.3; do python3 -S $FILES/worker.py; done & exec python3";
    write(squall, "squall.toml", &file.replace("exec python3", worker));
}

#[test]
#[ignore = "slow: runs two clusters"]
fn a_custom_fault_excuses_only_the_crash_that_it_asks_for() {
    let Some(squall) = cluster_or_skip() else { return };
    let crash_on_request = "import ctypes, os\nflag = os.environ['FILES'] + '/flag'\n\
                            os.path.exists(flag) and ctypes.string_at(0)";
    for (word, code, part) in [("compact", 1, "SIGSEGV"), ("crash", 0, "this is no violation")] {
        write_store_with_worker(&squall, crash_on_request);
        let file = fs::read_to_string(squall.dir().join("squall.toml")).unwrap();
        let start = format!("echo {word} >$FILES/flag; sleep 1.5; rm $FILES/flag");
        write(&squall, "squall.toml", &format!("{file}\n[fault.request]\nstart = '{start}'\n"));
        expect(&squall, "run --faults request --time 4s --no-sandbox", code, part);
    }
}

#[test]
#[ignore = "nightly: runs six clusters"]
fn a_worker_has_crashed_only_if_a_bug_has_ended_it() {
    let Some(squall) = cluster_or_skip() else { return };
    let thread = "import threading; threading.Thread(target=lambda: [][0]).start()";
    for (worker, code, part) in [
        ("import ctypes; ctypes.string_at(0)", 1, "SIGSEGV"),
        ("assert False, 'the queue is corrupt'", 1, "the queue is corrupt"),
        ("raise SystemExit(1)", 0, "VALID"),
        ("import socket; socket.create_connection(('localhost', 1))", 0, "VALID"),
        ("import traceback\ntry: [][0]\nexcept IndexError: traceback.print_exc()", 0, "VALID"),
        (thread, 0, "VALID"),
    ] {
        write_store_with_worker(&squall, worker);
        expect(&squall, RUN, code, part);
    }
}

#[test]
#[ignore = "nightly: runs three clusters"]
fn the_error_of_a_thread_is_a_note_whose_line_makes_it_a_violation() {
    let Some(squall) = cluster_or_skip() else { return };
    let bug = "threading.Thread(target=lambda: [][0]).start()";
    write(&squall, "triage.toml", "");
    write_store(&squall, bug, "");
    expect(&squall, NIGHT, 0, "that did not end it: IndexError");
    let text = expect(&squall, RUN, 0, "that did not end it: IndexError");
    assert!(!text.contains("JSONDecodeError"), "{text}");
    let line = text.split('`').find(|it| it.starts_with("log.never")).unwrap();
    write_store(&squall, bug, line);
    expect(&squall, RUN, 1, "INVALID");
}

/// Writes a store with a worker that runs the Python `statement` once, when `condition` holds.
fn write_store_with_service(squall: &Squall, condition: &str, statement: &str) {
    require_python();
    write(squall, "server.py", include_str!("../data/crashes/server.py"));
    write(squall, "worker.py", statement);
    let file = format!(
        r#"usual = {{ rate = 100 }}
        tcp = {{ read = '["$KEY"]', write = '["$KEY", $VALUE]', ok = ["OK"], absent = ["none"] }}
        [role.db]
        count = 1
        clients = true
        port = 8001
        run = "exec python3 -S $FILES/server.py pass"
        [service.worker]
        restart = "always"
        run = """test -e done && exec sleep 600
            until {condition}; do sleep 0.1; done
            touch done; exec python3 -S $FILES/worker.py""""#
    );
    write(squall, "squall.toml", &file);
}

#[test]
#[ignore = "nightly: runs two clusters"]
fn restart_excuses_an_exit_of_a_service_but_no_bug() {
    let Some(squall) = cluster_or_skip() else { return };
    write_store_with_service(&squall, "true", "assert False, 'the queue is corrupt'");
    expect(&squall, RUN, 1, "the queue is corrupt");
    write_store_with_service(&squall, "true", "raise SystemExit('the database is not up yet')");
    expect(&squall, RUN, 0, "VALID");
}

#[test]
#[ignore = "nightly: runs three clusters"]
fn a_joining_node_may_fail_to_connect_but_not_panic() {
    let Some(squall) = cluster_or_skip() else { return };
    write_store(&squall, "pass", "");
    let panic = "thread 'main' panicked at src/log.rs:31:5:\nlog has a gap\n";
    let refused = panic.replace("log has a gap", "Connection refused");
    for (words, code, part) in
        [("cannot join\n", 0, "VALID"), (&refused, 0, "VALID"), (panic, 1, "log has a gap")]
    {
        write(&squall, "words", words);
        write(&squall, "proxy.py", include_str!("../data/crashes/proxy.py"));
        let file = r#"port = 8001
            first_run = "exec python3 -S $FILES/server.py pass"
            run = "test -e tried && exec python3 -S $FILES/proxy.py; touch tried; cat $FILES/words; exit 101"
            usual = { nodes = 2, rate = 100 }
            tcp = { read = '["$KEY"]', write = '["$KEY", $VALUE]', ok = ["OK"], absent = ["none"] }"#;
        write(&squall, "squall.toml", file);
        expect(&squall, RUN, code, part);
    }
}

#[test]
#[ignore = "slow: takes several seconds"]
fn a_node_that_dies_of_the_trial_request_has_crashed() {
    let Some(squall) = cluster_or_skip() else { return };
    write_store(&squall, "print('panic: no leader', flush=True); os._exit(2)", "");
    let server = include_str!("../data/crashes/server.py");
    write(&squall, "server.py", &server.replace("len(requests) == 40", "len(request) == 2"));
    let text = expect(&squall, RUN, 1, "trial request to n1");
    assert!(text.contains("panic: no leader") && text.contains("424242"), "{text}");
}

#[test]
#[ignore = "nightly: runs a cluster"]
fn a_burst_of_output_does_not_rename_a_crash() {
    let Some(squall) = cluster_or_skip() else { return };
    write_store(&squall, "print(*['tick'] * 100000, sep=chr(10), flush=True); crash('append')", "");
    expect(&squall, RUN, 1, "Assertion failed: index > 0");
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
    for (signal, code, part) in [
        ("ABRT", 0, "SIGABRT; this is no violation, as the node was leaving"),
        ("SEGV", 1, "does not excuse that"),
    ] {
        let ending = format!("--log-outputs stderr 2>log; ulimit -c 0; kill -{signal} $$");
        write(&squall, "squall.toml", &file.replace("--log-outputs stderr", &ending));
        expect(&squall, "run squall.toml --faults membership --time 12s --seed 1", code, part);
    }
}
