//! Names crashes from recorded output, and decides which of them have ended a process.
//!
//! The files in `tests/data/crashes/output` are trimmed from crashes of Go 1.26, Redis 8.8, Valkey
//! 9.1, Python and C programs.

use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use squall_nemeses::process_exits::ProcessExit;

use super::*;

const MS: u64 = 1_000_000;
const ABORT: i32 = 134;

const INDEX_PANIC: &str = "thread 'main' panicked at src/log.rs:31:5:\n\
    index out of bounds: the len is 7 but the index is 9\n\
    note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace";

fn output(name: &str) -> String {
    let path = format!("{}/tests/data/crashes/output/{name}.txt", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(path).expect("a recorded output")
}

/// Returns a traceback whose outermost frame is in `function`.
fn traceback(function: &str, error: &str) -> String {
    format!(
        "Traceback (most recent call last):\n  File \"a.py\", line 1, in {function}\n    f()\n{error}\n"
    )
}

fn scan(log: &str) -> CrashScanner {
    let mut scanner = CrashScanner::default();
    for line in log.lines() {
        scanner.read_line(MS, line);
    }
    scanner
}

fn cause_of(log: &str, code: i32) -> ExitCause {
    let mut scanner = scan(log);
    scanner.finish();
    scanner.explain_exit(code, 2 * MS)
}

#[test]
fn recorded_crashes_have_their_own_names() {
    let cgo = "SIGSEGV: segmentation violation in _cgo_gotypes.go:main._Cfunc";
    let double_free = "fatal: free(): double free detected in tcache #";
    let assertion = "Assertion failed: 1 == 2 in debug.c:debugCommand";
    for (name, code, key, is_defect) in [
        ("go-put", 2, &*format!("{cgo}_put"), true),
        ("go-compact", 2, &format!("{cgo}_compact"), true),
        ("go-release", 2, &format!("{double_free} in _cgo_gotypes.go:main._Cfunc_release"), true),
        ("go-verify", 2, "Assertion failed: n > 0 in main.go:verify", true),
        ("c-double-free", ABORT, double_free, true),
        ("c-stack-smashing", ABORT, "fatal: stack smashing detected ***: terminated", true),
        ("redis-assert", ABORT, assertion, true),
        ("redis-segfault", 139, "SIGSEGV in debugCommand (+0x280)", true),
        ("valkey-json-assert", ABORT, assertion, true),
        ("valkey-logfmt-assert", ABORT, assertion, true),
        (
            "valkey-json-panic",
            ABORT,
            "panic: DEBUG PANIC called at Unix time # in debug.c:debugCommand",
            false,
        ),
    ] {
        let identity = cause_of(&output(name), code).identity;
        assert_eq!((&*identity.key, identity.is_defect), (key, is_defect), "{name}");
    }
}

#[test]
fn a_report_of_redis_remembers_the_names_that_other_threads_gave_it() {
    for (name, function) in
        [("redis-assert", "bioProcessBackgroundJobs"), ("valkey-logfmt-assert", "mutexQueuePop")]
    {
        let identity = cause_of(&output(name), ABORT).identity;
        assert_eq!(
            identity.earlier_keys,
            [format!("Assertion failed: 1 == 2 in debug.c:{function}")]
        );
    }
}

#[test]
fn the_labels_of_a_goroutine_do_not_change_the_name() {
    let plain = output("go-index");
    let key = cause_of(&plain, 2).identity.key;
    assert!(key.contains(" in main.go:main.apply"), "{key}");
    assert_eq!(cause_of(&plain.replace("[running]:", "[running] {job: x}:"), 2).identity.key, key);
}

#[test]
fn a_data_race_is_named_after_both_accesses_in_either_order() {
    let log = output("go-race");
    let swapped = log.replacen("main.main", "main.vote", 1).replacen("main.vote", "main.main", 1);
    for log in [log, swapped] {
        let key = scan(&log).finish().unwrap().key();
        assert_eq!(key, "data race: with main.go:main.vote in main.go:main.main");
    }
}

#[test]
fn a_json_logger_does_not_change_the_name() {
    let apply = cause_of(&output("python-json-apply"), 1).identity;
    assert!(
        apply.key.contains("went backwards in store.py:apply_entry") && apply.is_defect,
        "{apply:?}"
    );
    let snapshot = cause_of(&output("python-json-snapshot"), 1).identity;
    assert!(snapshot.key.starts_with("KeyError: # in store.py:read_snapshot"), "{snapshot:?}");
    let java = "java.lang.IllegalStateException: gap\n\tat db.Log.append(Log.java:7)\n";
    let node = "RangeError: gap\n    at append (/db/log.js:7:3)\n";
    for log in [&output("go-index"), &output("go-put"), INDEX_PANIC, java, node] {
        let key = cause_of(log, 1).identity.key;
        let whole = serde_json::json!({"level": "fatal", "msg": "bye", "err": {"stack": log}});
        let by_line = log.lines().map(|it| format!("{}\n", serde_json::json!({"log": it})));
        for wrapped in [whole.to_string(), format!("12:00:01 {whole}"), by_line.collect()] {
            assert_eq!(cause_of(&wrapped, 1).identity.key, key, "{wrapped}");
        }
    }
}

#[test]
fn only_an_error_that_the_language_raises_and_nothing_catches_is_a_bug() {
    let unwrap = "thread 'main' panicked at src/a.rs:1:5:\ncalled `Result::unwrap()` on an `Err` value: Closed";
    let caught = traceback("handle", "KeyError: 7") + "this node was removed";
    let in_main = "Exception in thread \"main\" java.lang.NullPointerException\n\tat db.Log.append(Log.java:7)";
    for (log, code, is_bug) in [
        (&*output("go-index"), 2, true),
        (&output("go-index").replace("runtime error: index out of range", "removed"), 2, false),
        (&(output("go-recovered") + "this node was removed"), 1, false),
        (INDEX_PANIC, 101, true),
        (INDEX_PANIC, 0, false),
        (unwrap, 101, false),
        (&traceback("<module>", "IndexError: list index out of range"), 1, true),
        (&traceback("<module>", "RuntimeError: removed"), 1, false),
        (&caught, 1, false),
        (in_main, 1, true),
        ("TypeError: fetch failed\n    at join (/db/a.js:7:3)", 1, false),
        ("malloc(): out of memory", 1, false),
    ] {
        assert_eq!(cause_of(log, code).identity.is_bug(), is_bug, "{log}");
    }
}

#[test]
fn a_failed_join_has_no_report_or_one_about_a_connection() {
    let go_panic =
        |message| output("go-index").replace("runtime error: index out of range", message);
    for (log, code, is_allowed) in [
        ("cannot join", 1, true),
        ("", 1, true),
        ("FATAL: no leader yet", 1, true),
        ("error: connection refused\nFATAL: giving up", 1, true),
        ("dial n1: connection refused\nFATAL: giving up", 1, true),
        ("joining n1\nFATAL: corrupt snapshot", 1, false),
        (&go_panic("dial tcp 10.0.0.1:80: connect: connection refused"), 2, true),
        (&go_panic("failed to join the cluster"), 2, true),
        (&traceback("<module>", "ConnectionRefusedError: [Errno 111]"), 1, true),
        (&(traceback("<module>", "ValueError: no JSON") + "cannot join"), 1, true),
        (&go_panic("cannot connect to n1"), 2, true),
        (&go_panic("use of closed network connection"), 2, true),
        (&go_panic("duplicate connection id 17"), 2, false),
        (&go_panic("corrupt wal: unexpected EOF"), 2, false),
        (&go_panic("log has a gap"), 2, false),
        (&traceback("<module>", "ValueError: log has a gap"), 1, false),
        (&format!("joining n1\n{INDEX_PANIC}"), 101, false),
    ] {
        assert_eq!(cause_of(log, code).may_be_failed_join(), is_allowed, "{log}");
    }
}

fn child(status: Option<i32>, program: Option<&str>) -> ProcessExit {
    let status = status.map(ExitStatus::from_raw);
    ProcessExit { init_pid: 1, status, program: program.map(str::to_owned) }
}

fn with_code(code: i32, program: &str) -> ProcessExit {
    child(Some(code << 8), Some(program))
}

#[test]
fn a_child_has_crashed_if_its_signal_or_a_fitting_report_says_so() {
    let unseen = child(None, None);
    let uncaught = traceback("<module>", "AssertionError: gap");
    for (log, exit, key) in [
        ("", child(Some(libc::SIGSEGV), None), "SIGSEGV"),
        ("", child(Some(libc::SIGABRT), None), "SIGABRT"),
        ("Segmentation fault", unseen.clone(), "SIGSEGV"),
        ("Aborted (core dumped)", unseen.clone(), "SIGABRT"),
        ("run.sh: line 3:    12 Bus error     ./worker", unseen.clone(), "SIGBUS"),
        ("[alert] 7#0: worker process 12 exited on signal 11", unseen.clone(), "SIGSEGV"),
        ("WARN exited: worker (terminated by SIGABRT; not expected)", unseen.clone(), "SIGABRT"),
        (&output("c-double-free"), unseen.clone(), "fatal: free()"),
        (&output("go-index"), unseen.clone(), "panic: runtime error"),
        (&output("go-put"), with_code(2, "store"), "SIGSEGV"),
        (&output("go-race"), with_code(66, "store"), "data race"),
        (INDEX_PANIC, with_code(101, "store"), "panic: index out of bounds"),
        (&uncaught, with_code(1, "python3.11"), "AssertionError"),
        (&uncaught, child(None, Some("python3.11")), "AssertionError"),
    ] {
        let found = scan(log).explain_child_exit(&exit, 2 * MS).map(|it| it.identity.key);
        assert!(found.as_ref().is_some_and(|it| it.starts_with(key)), "{log}: {found:?}");
    }
}

#[test]
fn a_child_that_ends_beside_a_caught_error_has_not_crashed() {
    let unseen = child(None, None);
    let uncaught = traceback("<module>", "AssertionError: gap");
    let in_thread = format!("Exception in thread T:\n{}", traceback("run", "AssertionError: gap"));
    let thrown = "terminate called after throwing an instance of 'std::system_error'\n  what():  Connection refused";
    for (log, exit) in [
        ("", with_code(1, "grep")),
        ("", unseen.clone()),
        (&output("go-index"), child(Some(libc::SIGKILL), None)),
        (&output("go-index"), with_code(1, "grep")),
        (&output("go-recovered"), unseen.clone()),
        (&output("go-recovered-by-runtime-stack"), unseen.clone()),
        (&output("go-race"), unseen.clone()),
        (INDEX_PANIC, unseen.clone()),
        (INDEX_PANIC, with_code(1, "curl")),
        (&uncaught, with_code(1, "grep")),
        (&uncaught, unseen.clone()),
        (&in_thread, with_code(1, "python3.11")),
        (&traceback("handle", "KeyError: 7"), with_code(1, "python3.11")),
        (&traceback("<module>", "ConnectionRefusedError: [Errno 111]"), with_code(1, "python3.11")),
        (thrown, child(Some(libc::SIGABRT), None)),
        ("Segmentation fault handler installed for SIGSEGV", unseen.clone()),
        ("worker 11 exited on signal 15", unseen.clone()),
    ] {
        let found = scan(log).explain_child_exit(&exit, 2 * MS).map(|it| it.identity.key);
        assert_eq!(found, None, "{log}");
    }
}

#[test]
fn a_report_explains_no_exit_long_after_it_or_before_it() {
    let mut scanner = CrashScanner::default();
    for line in output("go-index").lines() {
        scanner.read_line(1_000 * MS, line);
    }
    for (time_ms, is_explained) in [(700, false), (990, true), (1_200, true), (5_000, false)] {
        let cause = scanner.explain_child_exit(&with_code(2, "store"), time_ms * MS);
        assert_eq!(cause.is_some(), is_explained, "{time_ms}");
    }
}
