//! Tests that Ctrl-C during `squall check` prints the results known so far.

use std::fmt::Write;
use std::fs;
use std::process::Child;

use crate::common::{Said, Squall, exit_code};

/// Returns a counter history with thirty concurrent additions and a read that no subset of them
/// sums to. Trying every subset takes longer than any test, and the amounts are too large for a
/// table of all sums.
fn hard(key: &str) -> String {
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
fn worked(child: &Child) -> Option<f64> {
    let stat = fs::read_to_string(format!("/proc/{}/stat", child.id())).ok()?;
    let ticks: f64 = stat.rsplit(')').next()?.split_whitespace().nth(11)?.parse().ok()?;
    Some(ticks / 100.0)
}

fn interrupted(history: &str) -> Said {
    let squall = Squall::new();
    let path = squall.folder().join("hard.jsonl");
    fs::write(&path, history).expect("the history can be saved");
    let child = squall.spawn(&["check", &path.display().to_string(), "--model", "counter"]);
    squall
        .wait_for("the judge to be at work", || worked(&child).is_none_or(|seconds| seconds > 0.5));
    crate::common::interrupt(&child);
    crate::common::finish(child)
}

#[test]
fn what_is_not_decided_by_then_is_unknown() {
    let said = interrupted(&hard("a"));
    assert_eq!(exit_code(&said), 130, "{}", said.text());
    assert!(
        said.text().contains(
            "INTERRUPTED  unknown so far: counter `a` could not be checked: the check was stopped"
        ),
        "{}",
        said.text()
    );
}

#[test]
fn a_violation_that_was_found_decides() {
    let wrong = r#"{"time":3000,"type":"invoke","process":0,"f":"add","key":"b","value":1}
{"time":3001,"type":"ok","process":0,"f":"add","key":"b","value":1}
{"time":3002,"type":"invoke","process":0,"f":"read","key":"b","value":null}
{"time":3003,"type":"ok","process":0,"f":"read","key":"b","value":0}
"#;
    let said = interrupted(&(hard("a") + wrong));
    assert_eq!(exit_code(&said), 1, "{}", said.text());
    assert!(said.text().contains("INVALID  counter `b` is not linearizable"), "{}", said.text());
    assert!(said.text().contains("counter `a` could not be checked"), "{}", said.text());
}
