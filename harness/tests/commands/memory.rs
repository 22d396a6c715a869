//! Tests that running out of memory ends with an error message and a hint, not with a signal.

use std::fmt::Write;
use std::fs;
use std::path::Path;
use std::process::Output;

use crate::common::Squall;

/// Runs `squall` with its address space limited to `kib` KiB.
fn run_with_memory_limit(squall: &Squall, kib: u64, args: &[&str]) -> Output {
    let script = format!("ulimit -v {kib}; exec \"$0\" \"$@\"");
    let shell_args = [&["-c", &script, env!("CARGO_BIN_EXE_squall")], args].concat();
    let child = squall.spawn_program(Path::new("/bin/sh"), &shell_args, &[]);
    child.wait_with_output().expect("the program can be awaited")
}

#[test]
fn a_history_too_large_for_memory_ends_with_an_error_and_a_hint() {
    let squall = Squall::new();
    let file = squall.dir().join("large.jsonl");
    let mut lines = String::new();
    let value = "x".repeat(1_000);
    for number in 0..40_000 {
        for (time, kind) in [(2 * number, "invoke"), (2 * number + 1, "ok")] {
            let _ = writeln!(
                lines,
                r#"{{"time":{time},"type":"{kind}","process":0,"f":"write","value":"{number} {value}"}}"#
            );
        }
    }
    fs::write(&file, lines).unwrap();
    // Find the smallest limit at which the program starts, as a baseline.
    let steps = (1..).map(|step| step * 16 * 1024);
    let least = steps
        .take(100)
        .find(|&kib| run_with_memory_limit(&squall, kib, &["list", "faults"]).status.success());
    let least = least.expect("the program starts somewhere");
    let ended =
        run_with_memory_limit(&squall, least + 32 * 1024, &["check", file.to_str().unwrap()]);
    let stderr = String::from_utf8_lossy(&ended.stderr);
    assert_eq!(ended.status.code(), Some(2), "{stderr}");
    assert!(stderr.contains("failed to allocate"), "{stderr}");
    assert!(stderr.contains("hint: checking needs"), "{stderr}");
}
