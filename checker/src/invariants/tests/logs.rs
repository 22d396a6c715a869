//! Tests the checker of Kafka-style logs with one case per anomaly.

use crate::check::{NodeTraceAvailability, check_history};
use crate::formats::{ReadOptions, read};
use crate::model::ModelChoice;
use crate::verdict::Verdict;

/// Checks sequential operations `(process, f, argument, type, result)`. Returns the verdict and the
/// first line of evidence.
fn check_log(operations: &[(u64, &str, &str, &str, &str)]) -> (Verdict, String) {
    let mut lines = String::new();
    for (index, (process, f, argument, kind, seen)) in (0_u64..).zip(operations) {
        for (offset, kind, value) in [(0, "invoke", argument), (1, *kind, seen)] {
            let time = 2 * index + offset;
            lines += &format!(
                r#"{{"time":{time},"type":"{kind}","process":{process},"f":"{f}","value":{value}}}"#
            );
            lines.push('\n');
        }
    }
    let history = read(lines.as_bytes(), &ReadOptions::default()).unwrap().history;
    assert_eq!(ModelChoice::infer(&history), ModelChoice::Log);
    let result = check_history(&history, NodeTraceAvailability::Missing);
    let evidence =
        result.most_severe_finding().and_then(|finding| finding.evidence.first().cloned());
    (result.verdict, evidence.unwrap_or_default())
}

const SENT: [(u64, &str, &str, &str, &str); 3] = [
    (0, "send", r#"[["send",0,10]]"#, "ok", r#"[["send",0,[0,10]]]"#),
    (0, "send", r#"[["send",0,11]]"#, "ok", r#"[["send",0,[1,11]]]"#),
    (0, "send", r#"[["send",0,12]]"#, "ok", r#"[["send",0,[2,12]]]"#),
];

fn assign_and_poll(
    process: u64,
    seen: &[&'static str],
) -> Vec<(u64, &'static str, &'static str, &'static str, &'static str)> {
    let polls = seen.iter().map(|&seen| (process, "poll", r#"[["poll"]]"#, "ok", seen));
    [(process, "assign", "[0]", "ok", "[0]")].into_iter().chain(polls).collect()
}

#[test]
fn a_log_in_order_is_valid() {
    let all = assign_and_poll(
        1,
        &[r#"[["poll",{"0":[[0,10],[1,11]]}]]"#, r#"[["poll",{"0":[[2,12]]}]]"#],
    );
    assert_eq!(check_log(&[&SENT[..], &all].concat()).0, Verdict::Valid);
    // A client that reassigns its keys may restart from an earlier offset.
    let again = assign_and_poll(1, &[r#"[["poll",{"0":[[0,10]]}]]"#]);
    assert_eq!(check_log(&[&SENT[..], &all, &again].concat()).0, Verdict::Valid);
    // No poll returned a message.
    assert_eq!(
        check_log(&[&SENT[..], &assign_and_poll(1, &[r#"[["poll",{}]]"#])].concat()).0,
        Verdict::Vacuous
    );
}

#[test]
fn each_kind_of_fault_is_found() {
    for (seen, expected) in [
        (
            &[r#"[["poll",{"0":[[0,10],[1,99]]}]]"#][..],
            "process 1 polled message 99 from 0, but no producer sent that message",
        ),
        (&[r#"[["poll",{"0":[[0,11]]}]]"#], "at offset 0 of 0: 10 and 11"),
        (&[r#"[["poll",{"0":[[0,10],[3,10]]}]]"#], "is also at offset 0"),
        (
            &[r#"[["poll",{"0":[[0,10],[1,11]]}]]"#, r#"[["poll",{"0":[[0,10]]}]]"#],
            "after it had already polled offset 1",
        ),
        (
            &[r#"[["poll",{"0":[[0,10]]}]]"#, r#"[["poll",{"0":[[2,12]]}]]"#],
            "skipping message 11 at offset 1",
        ),
    ] {
        let (verdict, sentence) = check_log(&[&SENT[..], &assign_and_poll(1, seen)].concat());
        assert_eq!(verdict, Verdict::Invalid, "{seen:?}");
        assert!(sentence.contains(expected), "{sentence}");
    }
    let failed = [(0, "send", r#"[["send",0,10]]"#, "fail", r#"[["send",0,10]]"#)];
    let (verdict, sentence) =
        check_log(&[&failed[..], &assign_and_poll(1, &[r#"[["poll",{"0":[[0,10]]}]]"#])].concat());
    assert_eq!(verdict, Verdict::Invalid);
    assert!(sentence.contains("the send of that message had failed (G1a)"), "{sentence}");
}

/// Checks EDN operations `(process, f, argument, outcome, result, extra fields)` and returns the
/// verdict with its message.
fn verdict_message(operations: &[(u64, &str, &str, &str, &str, &str)]) -> String {
    let mut edn = String::new();
    for (process, f, argument, outcome, seen, more) in operations {
        for (kind, value) in [("invoke", argument), (outcome, seen)] {
            edn +=
                &format!("{{:type :{kind}, :process {process}, :f :{f}, :value {value} {more}}}\n");
        }
    }
    let history = read(edn.as_bytes(), &ReadOptions::default()).unwrap().history;
    let result = check_history(&history, NodeTraceAvailability::Missing);
    format!("{}: {}", result.verdict, result.most_severe_finding().unwrap().message)
}

#[test]
fn unpolled_messages_are_counted_until_a_final_read_misses_them() {
    let poll = |seen| (1, "poll", "[[:poll]]", "ok", seen, "");
    let all = [
        (0, "send", "[[:send 4 31]]", "ok", "[[:send 4 [0 31]]]", ""),
        (0, "send", "[[:send 4 32]]", "ok", "[[:send 4 [1 32]]]", ""),
        poll("[[:poll {4 [[0 31]]}]]"),
        (0, "crash", "nil", "info", "nil", ""),
        (1, "debug-topic-partitions", "[4]", "ok", "{:node \"n1\"}", ""),
        (1, "assign", "[4]", "ok", "[4]", ":seek-to-beginning? true"),
        poll("[[:poll {4 [[0 31]]}]]"),
        poll("[[:poll {}]]"),
    ];
    insta::assert_snapshot!(verdict_message(&all[..5]), @"valid: the log delivered each polled message once, in offset order; 1 acknowledged message was never polled");
    insta::assert_snapshot!(verdict_message(&all[..7]), @"unknown: the log could not be checked: the history has 1 acknowledged message that no consumer polled, and the consumer that started from the beginning on line 11 did not reach message 32 in 4; to distinguish lost messages from delayed ones, keep polling until a poll returns no messages");
    assert_eq!(verdict_message(&all), "invalid: the log lost a message");
}

#[test]
fn an_aborted_poll_excuses_only_the_messages_that_it_showed() {
    let with_aborted = |f, aborted| {
        verdict_message(&[
            (0, "send", "[[:send 4 30]]", "ok", "[[:send 4 [0 30]]]", ""),
            (0, "send", "[[:send 4 31]]", "ok", "[[:send 4 [1 31]]]", ""),
            (0, "send", "[[:send 4 32]]", "ok", "[[:send 4 [2 32]]]", ""),
            (1, "assign", "[4]", "ok", "[4]", ""),
            (1, "poll", "[[:poll]]", "ok", "[[:poll {4 [[0 30]]}]]", ""),
            (1, f, "[[:poll]]", "fail", aborted, ""),
            (1, "poll", "[[:poll]]", "ok", "[[:poll {4 [[2 32]]}]]", ""),
        ])
    };
    for f in ["txn", "poll"] {
        assert!(with_aborted(f, "[[:poll {4 [[1 31]]}]]").ends_with("in offset order"));
        assert_eq!(with_aborted(f, "[[:poll {}]]"), "invalid: the log skipped a message");
    }
    assert!(with_aborted("txn", "[[:poll]]").ends_with("1 acknowledged message was never polled"));
    // Outside of a transaction, a failed poll did not happen.
    assert_eq!(with_aborted("poll", "[[:poll]]"), "invalid: the log skipped a message");
}

#[test]
fn a_value_that_is_sent_twice_may_have_two_offsets() {
    let again = [(0, "send", r#"[["send",0,10]]"#, "ok", r#"[["send",0,[1,10]]]"#)];
    let both = assign_and_poll(1, &[r#"[["poll",{"0":[[0,10],[1,10]]}]]"#]);
    assert_eq!(check_log(&[&SENT[..1], &again, &both].concat()).0, Verdict::Valid);
}

/// Two consumers poll keys that the store assigned to them, and neither receives the middle
/// message.
#[test]
fn a_message_that_nobody_reads_between_others_is_lost() {
    let poll = |process, seen| (process, "poll", r#"[["poll"]]"#, "ok", seen);
    let others = [poll(1, r#"[["poll",{"0":[[0,10]]}]]"#), poll(2, r#"[["poll",{"0":[[2,12]]}]]"#)];
    let (verdict, sentence) = check_log(&[&SENT[..], &others].concat());
    assert_eq!(verdict, Verdict::Invalid);
    assert!(sentence.contains("were both polled"), "{sentence}");
    // The newest message may still be delivered later.
    let first = [poll(1, r#"[["poll",{"0":[[0,10]]}]]"#), poll(2, r#"[["poll",{"0":[[1,11]]}]]"#)];
    assert_eq!(check_log(&[&SENT[..], &first].concat()).0, Verdict::Valid);
}
