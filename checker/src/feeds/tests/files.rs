//! Tests complete history files with feeds, read and checked as `squall check` does.

use std::fmt::Write;

use crate::formats::{EdnValue, Independent, ReadOptions, Spellings, understand};
use crate::judge::{Judgement, Judging, Traces, judge_interpretations};
use crate::verdict::Verdict::{self, Invalid, Unknown, Valid};

fn judged(text: &str, options: &ReadOptions) -> Judgement {
    let all = understand(text.as_bytes(), options, None).expect("a history").interpretations;
    judge_interpretations(&all, Traces::Missing, &Judging::default())
}

/// Asserts the verdict, and that a finding or a note contains `expected`.
#[track_caller]
fn assert_with(options: &ReadOptions, text: &str, verdict: Verdict, words: &str) {
    let judgement = judged(text, options);
    let said = format!("{:?} {:?}", judgement.findings, judgement.notes);
    assert!(judgement.verdict == verdict && said.contains(words), "{said}\n{text:.3000}");
}

#[track_caller]
fn assert_judged(text: &str, verdict: Verdict, words: &str) {
    assert_with(&ReadOptions::default(), text, verdict, words);
}

macro_rules! data {
    ($name:literal) => {
        include_str!(concat!("../../../tests/data/feeds/", $name, ".jsonl"))
    };
}

#[test]
fn small_files_get_their_verdicts() {
    for (text, verdict, words) in [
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
        assert_judged(text, verdict, words);
    }
}

/// Builds a history in which one client runs the given operations, each followed by its event, if
/// any. The feed is open from the start and idle at the end.
fn sequential<A: AsRef<str>, B: AsRef<str>>(promises: &str, steps: &[(A, B)]) -> String {
    let feed = r#""type":"feed","process":"w""#;
    let mut text = format!(
        r#"{{"squall_history":1,"feeds":"{promises}"}}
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
fn write(written: &str, shown: &str) -> (String, String) {
    (format!(r#""f":"write","key":"k","value":{written}"#), format!(r#""key":"k","value":{shown}"#))
}

#[test]
fn the_option_decides_whether_another_spelling_is_the_same_value() {
    let with = |values| ReadOptions { values: Some(values), ..ReadOptions::default() };
    for (written, shown) in [
        ("#", r#"{"v":#}"#),
        ("#", "[#]"),
        ("#", r##""#.0""##),
        ("#", r##""#\n""##),
        (r#""v#""#, r#"{"after":{"value":"v#"},"table":"t"}"#),
        (r#"{"v":#}"#, "#"),
    ] {
        let spelled = |n: &str| write(&written.replace('#', n), &shown.replace('#', n));
        let mut steps = ["1", "2", "3"].map(spelled);
        let text = sequential("", &steps);
        assert_judged(&text, Unknown, "`--values alike`");
        assert_with(&with(Spellings::Alike), &text, Valid, "3 events");
        assert_with(&with(Spellings::Exact), &text, Invalid, "no client wrote");
        steps[1].1.clear();
        assert_judged(&sequential("", &steps), Invalid, "");
    }
    // One event has the value exactly as written, so the other event's value is corrupt.
    let steps = [write("1", "1"), write("2", r#"{"v":2}"#)];
    assert_judged(&sequential("", &steps), Invalid, "no client wrote");
}

#[test]
fn events_are_compared_with_the_values_of_the_file_under_an_initial_value() {
    let options = ReadOptions { initial: EdnValue::parse("0"), ..ReadOptions::default() };
    let mut steps = [write("1", "1"), write("0", "0"), write("null", "null"), write("2", "2")];
    assert_with(&options, &sequential("", &steps), Valid, "4 events");
    steps[1].1.clear();
    assert_with(&options, &sequential("", &steps), Invalid, "lost `k` = 0");
}

#[test]
fn the_keys_of_tuples_are_the_keys_of_events() {
    let options = ReadOptions { independent: Independent::Yes, ..ReadOptions::default() };
    let step = |n| (format!(r#""f":"write","value":[7,{n}]"#), format!(r#""key":7,"value":{n}"#));
    let mut steps = [1, 2, 3].map(step);
    assert_with(&options, &sequential("", &steps), Valid, "3 events");
    steps[1].1.clear();
    assert_with(&options, &sequential("", &steps), Invalid, "lost `7` = 2");
}

#[test]
fn what_was_not_compared_is_said() {
    let append =
        (r#""f":"append","key":"l","value":"x""#.to_owned(), r#""key":"l","value":"x""#.into());
    let text = sequential("", std::slice::from_ref(&append));
    assert_judged(&text, Unknown, "no change feed event could be matched to a write");
    let text = sequential("", &[write("1", "1"), append]);
    assert_judged(
        &text,
        Valid,
        "not compared with writes: 1 event on keys with operations other than",
    );
    let other = r#"{"time":50,"type":"feed","process":"x","event":{"key":"/k","value":1}}"#;
    let text = sequential("", &[write("1", "1")]) + other + "\n";
    assert_judged(&text, Unknown, "the change feed of x could not be compared with any write");
}

#[test]
fn each_key_may_count_its_own_revisions_under_per_key() {
    let step = |(key, n): (&str, u32)| {
        let fields = format!(r#""key":"{key}","value":{n}"#);
        (format!(r#""f":"write",{fields}"#), format!(r#"{fields},"revision":{n}"#))
    };
    let steps = [("a", 1), ("a", 2), ("b", 1), ("a", 3), ("b", 2)].map(step);
    assert_judged(&sequential("per-key", &steps), Valid, "5 events");
    assert_judged(&sequential("", &steps), Invalid, "revisions out of order");
}

#[test]
fn deletes_and_repeated_values_are_counted_in_a_history_too_large_to_search() {
    let value = |n: usize| ["1", "2", "null"][n % 3];
    let mut steps: Vec<_> = (0..200).map(|n| write(value(n), value(n))).collect();
    steps.push(write("9", "9"));
    for promises in ["", "at-least-once per-key"] {
        assert_judged(&sequential(promises, &steps), Valid, "only the number and timing");
    }
    for (index, shown, words) in [
        (100, None, "lost `k` = 2"),
        (101, None, "lost the delete of `k`"),
        (100, Some("1"), "too many times or out of order"),
    ] {
        let mut steps = steps.clone();
        steps[index].1 = shown.map_or(String::new(), |shown| write("", shown).1);
        assert_judged(&sequential("", &steps), Invalid, words);
    }
}

#[test]
fn a_run_may_keep_the_keys_of_transactions_where_its_feeds_do_not_look() {
    let txn = (r#""f":"txn","value":[["w","t",5]]"#.to_owned(), String::new());
    let text = sequential("", &[write("1", "1"), txn, write("2", "2")]);
    assert_judged(&text, Invalid, "lost `t` = 5");
    let recorded = text.replacen(r#""feeds":"""#, r#""run":"r","nodes":["n1"]"#, 1);
    let findings = judged(&recorded, &ReadOptions::default()).findings;
    assert!(findings.iter().all(|finding| finding.rule != "feeds"), "{findings:?}");
}
