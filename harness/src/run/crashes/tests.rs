//! Crashes the programs in `tests/data/crashes`, and compares the keys that their output gives.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use rand::RngExt;

use super::*;

const MS: u64 = 1_000_000;

fn key_of(log: &str, code: i32) -> String {
    let mut scanner = CrashScanner::default();
    log.lines().for_each(|line| drop(scanner.read_line(MS, line)));
    scanner.finish();
    scanner.explain_exit(code, 2 * MS).identity.key
}

struct CrashingProgram {
    file: &'static str,
    /// Shell commands, in which `$F` is the absolute path of the file.
    build: &'static str,
    run: &'static str,
    n_crashes: usize,
    /// The crashes that only their line tells from others.
    by_line: &'static [usize],
}

impl CrashingProgram {
    fn outputs(&self, folder: &str, n_added_lines: usize, value: u32) -> Vec<String> {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join(folder);
        fs::create_dir(&dir).unwrap();
        let source = format!("{}/tests/data/crashes/{}", env!("CARGO_MANIFEST_DIR"), self.file);
        let source = "\n".repeat(n_added_lines) + &fs::read_to_string(source).unwrap();
        fs::write(dir.join(self.file), source).unwrap();
        let shell = |line: &str| {
            let mut shell = Command::new("sh");
            shell.args(["-c", &format!("ulimit -c 0; exec 2>&1; {line}")]).current_dir(&dir);
            shell.env("F", dir.join(self.file)).env("RUST_BACKTRACE", (value % 2).to_string());
            let output = shell.output().unwrap();
            (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
        };
        let (is_built, said) = shell(self.build);
        assert!(is_built, "{said}");
        (0..self.n_crashes).map(|way| shell(&format!("{} {way} {value}", self.run)).1).collect()
    }

    fn check(&self, expected_in_first: &str) {
        let outputs = self.outputs("one", 0, 4);
        let keys = Vec::from_iter(outputs.iter().map(|it| key_of(it, 1)));
        assert_eq!(BTreeSet::from_iter(&keys).len(), keys.len(), "{keys:#?}");
        assert!(keys[0].contains(expected_in_first), "{keys:#?}");
        for (way, output) in self.outputs("two", 11, 37).iter().enumerate() {
            let key = key_of(output, 1);
            assert_eq!(
                key != keys[way],
                self.by_line.contains(&way),
                "{key}\n{}\n{output}",
                keys[way]
            );
            let routine = "12:00:01 INFO served GET /k7\n".repeat(100);
            assert_eq!(key_of(&format!("{routine}{output}{routine}"), 1), key);
        }
        survive_damage(&outputs.concat());
    }
}

/// Output can be cut and mixed anywhere.
fn survive_damage(text: &str) {
    let mut rng = crate::support::seed::generator(1, "damage");
    let lines = Vec::from_iter(text.lines());
    let mut scanner = CrashScanner::default();
    for _ in 0..3_000 {
        let line = lines[rng.random_range(0..lines.len())];
        let cut = String::from_iter(line.chars().take(rng.random_range(0..150)).chain(['é']));
        let report = scanner.read_line(0, if rng.random_bool(0.7) { line } else { &cut });
        assert!(report.iter().all(|it| it.lines.len() <= 40 && it.key().len() < 2_000));
    }
}

#[test]
fn python_crashes_keep_distinct_keys() {
    let program = CrashingProgram {
        file: "store.py",
        build: "",
        run: "python3 \"$F\"",
        n_crashes: 12,
        by_line: &[],
    };
    program.check("ValueError: entry # of # is bad in # in store.py:apply");
}

#[test]
fn c_assertions_keep_distinct_keys() {
    let program = CrashingProgram {
        file: "store.c",
        build: "cc \"$F\"",
        run: "./a.out",
        n_crashes: 3,
        by_line: &[],
    };
    program.check("Assertion failed: way != 0 in store.c:main");
}

#[test]
#[ignore = "needs Go, Java, Node.js, g++ and Python 3.11"]
fn crashes_of_other_languages_keep_distinct_keys() {
    for (file, build, run, n_crashes, by_line, first) in [
        ("store.go", "go build \"$F\"", "./store", 9, &[][..], "store.go:main.(*node).apply"),
        ("store.rs", "rustc \"$F\"", "./store", 5, &[3, 4], "entry # of # is at # in store.rs"),
        ("Store.java", "javac \"$F\"", "java Store", 5, &[3, 4], "in Store.java:apply"),
        (
            "store.js",
            "",
            "node \"$F\"",
            7,
            &[3],
            "RangeError: entry # of # is bad in store.js:apply",
        ),
        ("store.cc", "g++ \"$F\"", "./a.out", 4, &[], "std::runtime_error: entry # is bad"),
        ("store.c", "cc -g -fsanitize=address \"$F\"", "./a.out", 7, &[], "store.c:main"),
        ("group.py", "", "python3 \"$F\"", 3, &[], "KeyError: # in group.py:apply"),
    ] {
        CrashingProgram { file, build, run, n_crashes, by_line }.check(first);
    }
}

#[test]
#[ignore = "needs Redis and PostgreSQL"]
fn crashes_of_servers_keep_distinct_keys() {
    for (file, n_crashes, first) in
        [("redis.sh", 4, "SIGSEGV in debugCommand"), ("postgres.sh", 3, "SIGSEGV: server process")]
    {
        CrashingProgram { file, build: "", run: "timeout 120 sh \"$F\"", n_crashes, by_line: &[] }
            .check(first);
    }
}

#[test]
fn without_a_report_the_key_is_the_fatal_line_or_the_status() {
    for (log, code, key) in [
        ("7:M 02 Jan 2027 05:09:45.914 # Bad log at 17", 1, "fatal: Bad log at #"),
        ("FATAL: no space in /a/b\nshutting down", 1, "fatal: no space in #"),
        (r#"{"level":"fatal","ts":1,"msg":"bad wal","error":"crc"}"#, 1, "fatal: bad wal: crc"),
        ("error: bad term\nbye", 1, "fatal: error: bad term; bye"),
        ("", 3, "exit status 3"),
        ("elected", 139, "SIGSEGV"),
        ("panic: of a child", 137, "SIGKILL"),
    ] {
        assert_eq!(key_of(log, code), key);
    }
}

#[test]
fn an_old_or_routine_trace_does_not_explain_an_exit() {
    let trace = "Traceback (most recent call last):\n  File \"a.py\", line 1, in f\nKeyError: 1";
    let mut scanner = CrashScanner::default();
    for (time_ms, text) in [(0, trace), (8_000, trace), (9_000, "the log is bad")] {
        text.lines().for_each(|line| drop(scanner.read_line(time_ms * MS, line)));
    }
    scanner.finish();
    assert_eq!(scanner.explain_exit(1, 9_001 * MS).identity.key, "fatal: the log is bad");
    assert_eq!(scanner.explain_exit(1, 60_000 * MS).identity.key, "exit status 1");
}

#[test]
fn the_error_of_a_thread_does_not_explain_a_later_exit() {
    let trace = "Exception in thread T:\nTraceback (most recent call last):\n  File \"a.py\", line 1, in f\nKeyError: 1";
    let mut scanner = CrashScanner::default();
    trace.lines().for_each(|line| drop(scanner.read_line(0, line)));
    scanner.finish();
    assert!(scanner.explain_exit(1, 50 * MS).identity.key.contains("KeyError"));
    assert_eq!(scanner.explain_exit(1, 900 * MS).identity.key, "exit status 1");
}
