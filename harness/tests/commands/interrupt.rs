//! Tests that Ctrl-C during `squall check` prints the results known so far.

use std::fmt::Write;
use std::fs;
use std::process::Child;

use crate::common::{CapturedOutput, Squall, exit_code};

/// Returns a counter history with thirty concurrent additions and a read that no subset of them
/// sums to. Trying every subset takes longer than any test, and the amounts are too large for a
/// table of all sums.
fn intractable_history(key: &str) -> String {
    let mut events: Vec<(u64, String)> = Vec::new();
    let mut push = |process: u64, f: &str, times: [u64; 2], values: [&str; 2]| {
        for ((time, kind), value) in times.into_iter().zip(["invoke", "ok"]).zip(values) {
            let line = format!(
                r#"{{"time":{time},"type":"{kind}","process":{process},"f":"{f}","key":"{key}","value":{value}}}"#
            );
            events.push((time, line));
        }
    };
    for process in 0..30 {
        let amount = ((1_000 + 2 * process * process) * 1_000_000).to_string();
        push(process, "add", [process, 1_000 + process], [&amount, &amount]);
    }
    push(30, "read", [500, 2_000], ["null", "15001000000"]);
    events.sort();
    events.into_iter().fold(String::new(), |mut text, (_, line)| {
        let _ = writeln!(text, "{line}");
        text
    })
}

/// Returns the user CPU time of a process, or `None` if its `/proc` entry is gone.
fn cpu_seconds(child: &Child) -> Option<f64> {
    let stat = fs::read_to_string(format!("/proc/{}/stat", child.id())).ok()?;
    let ticks: f64 = stat.rsplit(')').next()?.split_whitespace().nth(11)?.parse().ok()?;
    Some(ticks / 100.0)
}

fn check_and_interrupt(history: &str) -> CapturedOutput {
    let squall = Squall::new();
    let path = squall.dir().join("hard.jsonl");
    fs::write(&path, history).expect("the history can be saved");
    let child = squall.spawn(&["check", &path.display().to_string(), "--model", "counter"]);
    squall.wait_for("the judge to be at work", || {
        cpu_seconds(&child).is_none_or(|seconds| seconds > 0.5)
    });
    crate::common::interrupt(&child);
    crate::common::wait_for_output(child)
}

#[test]
fn an_object_that_is_undecided_at_the_interrupt_is_unknown() {
    let output = check_and_interrupt(&intractable_history("a"));
    assert_eq!(exit_code(&output), 130, "{}", output.text());
    assert!(
        output.text().contains(
            "INTERRUPTED  unknown so far: counter `a` could not be checked: the check was stopped"
        ),
        "{}",
        output.text()
    );
}

#[test]
fn a_violation_found_before_the_interrupt_makes_the_verdict_invalid() {
    let wrong = r#"{"time":3000,"type":"invoke","process":0,"f":"add","key":"b","value":1}
{"time":3001,"type":"ok","process":0,"f":"add","key":"b","value":1}
{"time":3002,"type":"invoke","process":0,"f":"read","key":"b","value":null}
{"time":3003,"type":"ok","process":0,"f":"read","key":"b","value":0}
"#;
    let output = check_and_interrupt(&(intractable_history("a") + wrong));
    assert_eq!(exit_code(&output), 1, "{}", output.text());
    assert!(
        output.text().contains("INVALID  counter `b` is not linearizable"),
        "{}",
        output.text()
    );
    assert!(output.text().contains("counter `a` could not be checked"), "{}", output.text());
}
