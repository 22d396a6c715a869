//! Tests complete history files with feeds, read and checked as `squall check` does.

use std::fmt::Write;

use crate::check::{CheckOptions, CheckResult, NodeTraceAvailability};
use crate::files::check_interpretations;
use crate::finding::Rule;
use crate::formats::{
    EdnValue, IndependentKeyMode, ReadOptions, ValueEquality, read_interpretations,
};
use crate::verdict::Verdict::{self, Invalid, Unknown, Valid};

fn check_text(text: &str, options: &ReadOptions) -> CheckResult {
    let all = read_interpretations(text.as_bytes(), None, options, None)
        .expect("a history")
        .interpretations;
    check_interpretations(&all, NodeTraceAvailability::Missing, &CheckOptions::default(), None)
}

/// Asserts the verdict, and that a finding or a note contains `expected`.
#[track_caller]
fn assert_verdict_with(options: &ReadOptions, text: &str, verdict: Verdict, expected: &str) {
    let result = check_text(text, options);
    let messages = format!("{:?} {:?}", result.findings, result.note_texts());
    assert!(result.verdict == verdict && messages.contains(expected), "{messages}\n{text:.3000}");
}

#[track_caller]
fn assert_verdict(text: &str, verdict: Verdict, expected: &str) {
    assert_verdict_with(&ReadOptions::default(), text, verdict, expected);
}

macro_rules! data {
    ($name:literal) => {
        include_str!(concat!("../../../tests/data/feeds/", $name, ".jsonl"))
    };
}

#[test]
fn small_files_get_their_verdicts() {
    for (text, verdict, expected) in [
        (data!("txn-lost"), Invalid, "lost `a` = 2"),
        (data!("txn-invented"), Invalid, "although that write definitely failed"),
        (data!("per-key-lost"), Invalid, "lost `k` = 2"),
        (data!("coalesced-last-never-came"), Invalid, "never delivered `k` ="),
        (data!("delete-lost"), Invalid, "lost the delete of `k`"),
        (data!("delete-invented"), Invalid, "which no client requested"),
        (data!("compacted-hides-loss"), Invalid, "lost `k` = 2"),
        (data!("event-before-its-write"), Invalid, "before that write was invoked"),
        (data!("first-event-invented"), Invalid, "999 at revision 11, which no client wrote"),
        (data!("keys-match-nothing"), Unknown, "no event has a key that a client used"),
        (data!("healthy-same-lsn"), Valid, "2 events"),
        (data!("healthy-values-wrapped"), Unknown, "valid with `--values alike`"),
        (data!("healthy-without-values"), Valid, "2 events"),
    ] {
        assert_verdict(text, verdict, expected);
    }
}

/// Builds a history in which one client runs the given operations, each followed by its event, if
/// any. The feed is open from the start and idle at the end.
fn sequential_history<A: AsRef<str>, B: AsRef<str>>(guarantees: &str, steps: &[(A, B)]) -> String {
    let feed = r#""type":"feed","process":"w""#;
    let mut text = format!(
        r#"{{"squall_history":1,"feeds":"{guarantees}"}}
{{"time":1,{feed},"f":"watch"}}
{{"time":2,{feed},"opened":{{}}}}
"#
    );
    for (time, (operation, event)) in (10..).step_by(10).zip(steps) {
        let (operation, event) = (operation.as_ref(), event.as_ref());
        for (time, kind) in [(time, "invoke"), (time + 1, "ok")] {
            writeln!(text, r#"{{"time":{time},"type":"{kind}","process":0,{operation}}}"#)
                .expect("a text");
        }
        if !event.is_empty() {
            writeln!(text, r#"{{"time":{},{feed},"event":{{{event}}}}}"#, time + 2)
                .expect("a text");
        }
    }
    text + &format!("{{\"time\":7000000000,{feed},\"closed\":{{\"waited_ms\":5000}}}}\n")
}

/// Returns the JSON fields of a write of `k` and of its event. Both values are JSON text.
fn write_with_event(written: &str, delivered: &str) -> (String, String) {
    (
        format!(r#""f":"write","key":"k","value":{written}"#),
        format!(r#""key":"k","value":{delivered}"#),
    )
}

#[test]
fn the_values_option_decides_whether_two_encodings_are_equal() {
    let with = |values| ReadOptions { values: Some(values), ..ReadOptions::default() };
    for (written, delivered) in [
        ("#", r#"{"v":#}"#),
        ("#", "[#]"),
        ("#", r##""#.0""##),
        ("#", r##""#\n""##),
        (r#""v#""#, r#"{"after":{"value":"v#"},"table":"t"}"#),
        (r#"{"v":#}"#, "#"),
    ] {
        let spelled =
            |n: &str| write_with_event(&written.replace('#', n), &delivered.replace('#', n));
        let mut steps = ["1", "2", "3"].map(spelled);
        let text = sequential_history("", &steps);
        assert_verdict(&text, Unknown, "`--values alike`");
        assert_verdict_with(&with(ValueEquality::Alike), &text, Valid, "3 events");
        assert_verdict_with(&with(ValueEquality::Exact), &text, Invalid, "no client wrote");
        steps[1].1.clear();
        assert_verdict(&sequential_history("", &steps), Invalid, "");
    }
    // One event has the value exactly as written, so the other event's value is corrupt.
    let steps = [write_with_event("1", "1"), write_with_event("2", r#"{"v":2}"#)];
    assert_verdict(&sequential_history("", &steps), Invalid, "no client wrote");
}

#[test]
fn events_are_compared_with_the_values_of_the_file_under_an_initial_value() {
    let options = ReadOptions { initial: EdnValue::parse("0"), ..ReadOptions::default() };
    let mut steps = [
        write_with_event("1", "1"),
        write_with_event("0", "0"),
        write_with_event("null", "null"),
        write_with_event("2", "2"),
    ];
    assert_verdict_with(&options, &sequential_history("", &steps), Valid, "4 events");
    steps[1].1.clear();
    assert_verdict_with(&options, &sequential_history("", &steps), Invalid, "lost `k` = 0");
}

#[test]
fn the_keys_of_tuples_are_the_keys_of_events() {
    let options = ReadOptions { independent: IndependentKeyMode::Yes, ..ReadOptions::default() };
    let step = |n| (format!(r#""f":"write","value":[7,{n}]"#), format!(r#""key":7,"value":{n}"#));
    let mut steps = [1, 2, 3].map(step);
    assert_verdict_with(&options, &sequential_history("", &steps), Valid, "3 events");
    steps[1].1.clear();
    assert_verdict_with(&options, &sequential_history("", &steps), Invalid, "lost `7` = 2");
}

#[test]
fn events_that_were_not_compared_are_reported() {
    let append =
        (r#""f":"append","key":"l","value":"x""#.to_owned(), r#""key":"l","value":"x""#.into());
    let text = sequential_history("", std::slice::from_ref(&append));
    assert_verdict(&text, Unknown, "no change feed event could be matched to a write");
    let text = sequential_history("", &[write_with_event("1", "1"), append]);
    assert_verdict(
        &text,
        Valid,
        "not compared with writes: 1 event on keys with operations other than",
    );
    let other = r#"{"time":50,"type":"feed","process":"x","event":{"key":"/k","value":1}}"#;
    let text = sequential_history("", &[write_with_event("1", "1")]) + other + "\n";
    assert_verdict(&text, Unknown, "the change feed of x could not be compared with any write");
}

#[test]
fn each_key_may_count_its_own_revisions_under_per_key() {
    let step = |(key, n): (&str, u32)| {
        let fields = format!(r#""key":"{key}","value":{n}"#);
        (format!(r#""f":"write",{fields}"#), format!(r#"{fields},"revision":{n}"#))
    };
    let steps = [("a", 1), ("a", 2), ("b", 1), ("a", 3), ("b", 2)].map(step);
    assert_verdict(&sequential_history("per-key", &steps), Valid, "5 events");
    assert_verdict(&sequential_history("", &steps), Invalid, "revisions out of order");
}

#[test]
fn deletes_and_repeated_values_are_counted_in_a_history_too_large_to_search() {
    let value = |n: usize| ["1", "2", "null"][n % 3];
    let mut steps: Vec<_> = (0..200).map(|n| write_with_event(value(n), value(n))).collect();
    steps.push(write_with_event("9", "9"));
    for guarantees in ["", "at-least-once per-key"] {
        assert_verdict(&sequential_history(guarantees, &steps), Valid, "201 events");
    }
    for (index, delivered, expected) in [
        (100, None, "lost `k` = 2"),
        (101, None, "lost the delete of `k`"),
        (100, Some("1"), "too many times or out of order"),
    ] {
        let mut steps = steps.clone();
        steps[index].1 =
            delivered.map_or(String::new(), |delivered| write_with_event("", delivered).1);
        assert_verdict(&sequential_history("", &steps), Invalid, expected);
    }
}

#[test]
fn feeds_of_a_recorded_run_need_not_cover_transaction_keys() {
    let txn = (r#""f":"txn","value":[["w","t",5]]"#.to_owned(), String::new());
    let text =
        sequential_history("", &[write_with_event("1", "1"), txn, write_with_event("2", "2")]);
    assert_verdict(&text, Invalid, "lost `t` = 5");
    let recorded = text.replacen(r#""feeds":"""#, r#""run":"r","nodes":["n1"]"#, 1);
    let findings = check_text(&recorded, &ReadOptions::default()).findings;
    assert!(findings.iter().all(|finding| finding.rule != Rule::Feeds), "{findings:?}");
}

#[test]
fn a_search_that_gives_up_on_overlapping_writes_of_repeated_values_is_unknown() {
    let file = |value_of: fn(u64) -> String| {
        let mut text = String::new();
        writeln!(text, r#"{{"time":0,"type":"feed","process":"w","f":"watch"}}"#).unwrap();
        writeln!(text, r#"{{"time":1,"type":"feed","process":"w","opened":{{}}}}"#).unwrap();
        for number in 1..=100 {
            let time = 10 * number;
            let value = value_of(number);
            let process = number % 2;
            for (offset, kind) in [(0, "invoke"), (15, "ok")] {
                let fields =
                    format!(r#""process":{process},"f":"write","key":"k","value":{value}"#);
                writeln!(text, r#"{{"time":{},"type":"{kind}",{fields}}}"#, time + offset).unwrap();
            }
            let fields = format!(r#""process":"w","event":{{"key":"k","value":{value}}}"#);
            writeln!(text, r#"{{"time":{},"type":"feed",{fields}}}"#, time + 2).unwrap();
        }
        let mut lines = Vec::from_iter(text.lines());
        lines.sort_by_key(|line| line[8..line.find(',').unwrap()].parse::<u64>().unwrap());
        lines.join("\n") + "\n"
    };
    let repeated = file(|it| if it == 1 { "9".into() } else { (it % 3).to_string() });
    assert_verdict(&repeated, Unknown, "too large to try every order");
    let deletes = file(|it| if it % 3 == 0 { "null".into() } else { it.to_string() });
    assert_verdict(&deletes, Valid, "only the number and timing");
}
