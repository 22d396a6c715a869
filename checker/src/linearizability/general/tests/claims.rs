//! Tests that violation claims verify for invalid histories and are rejected for valid ones, and
//! that each witness is itself an invalid history.

use insta::assert_snapshot;

use super::super::claim::all_unverified_claims;
use crate::history::History;
use crate::linearizability::general::{
    ModelChoice, ModelResult, ModelVerdict, ViolationClaim, verify,
};
use crate::linearizability::{
    LinearizabilityWitness, Options, check_objects, first_object_violation,
};
use crate::verdict::Verdict;

/// Asserts that no claim verifies for a valid object, and that each invalid object has a witness
/// which the same model rejects on its own.
#[track_caller]
pub(super) fn assert_claims_and_witnesses(
    history: &History,
    choice: ModelChoice,
    results: &[ModelResult],
) {
    for result in results {
        match &result.answer {
            ModelVerdict::Valid(_) => {
                for claim in all_unverified_claims(history, choice, &result.places) {
                    assert!(
                        verify::verify_claim(history, choice, &result.places, &claim).is_err(),
                        "{claim:?} of a valid {choice:?}: {result:#?}"
                    );
                }
            }
            ModelVerdict::Invalid(refutation) => {
                if let Some(claim) =
                    ViolationClaim::from_counterexample(history, choice, &result.places, refutation)
                {
                    verify::verify_claim(history, choice, &result.places, &claim).unwrap();
                }
                let witness =
                    LinearizabilityWitness::from_model_result(history, choice, result).unwrap();
                assert!(
                    !witness.sentence.is_empty() && !witness.sentence.contains("unknown time"),
                    "{}",
                    witness.text()
                );
                assert_witness_is_invalid(&witness, choice);
            }
            ModelVerdict::Unknown(_) => {}
        }
    }
}

#[track_caller]
fn assert_witness_is_invalid(witness: &LinearizabilityWitness, choice: ModelChoice) {
    let lines = witness.history_lines();
    let text = String::from_utf8(lines.clone()).unwrap();
    let alone = History::read(&lines[..]).unwrap_or_else(|error| panic!("{error}: {text}"));
    let results = check_objects(&alone, choice, &Options::default());
    let verdict = Verdict::merge(results.iter().map(|result| result.verdict()));
    assert_eq!(verdict, Verdict::Invalid, "{}\n{text}", witness.text());
}

/// Returns the witness text for the invalid rows `process f argument invoked returned
/// observed`. Times are in milliseconds, and `-` means no completion.
fn witness_text(choice: ModelChoice, rows: &str) -> String {
    let mut events: Vec<(u64, bool, String)> = Vec::new();
    for row in rows.lines().map(str::trim).filter(|row| !row.is_empty()) {
        let [process, f, argument, invoked, returned, seen] =
            row.split_whitespace().collect::<Vec<_>>()[..]
        else {
            panic!("{row}")
        };
        let line = |time_ms: &str, kind: &str, value: &str| {
            let time_ms: u64 = time_ms.parse().unwrap();
            let time_ns = time_ms * 1_000_000;
            let line = format!(
                r#"{{"time":{time_ns},"type":"{kind}","process":{process},"f":"{f}","key":"k","value":{value}}}"#
            );
            (time_ns, kind != "invoke", line)
        };
        events.push(line(invoked, "invoke", argument));
        match (returned, seen) {
            ("-", _) => {}
            (returned, "fail") => events.push(line(returned, "fail", argument)),
            (returned, seen) => events.push(line(returned, "ok", seen)),
        }
    }
    events.sort();
    let lines: Vec<String> = events.into_iter().map(|(.., line)| line).collect();
    let history = History::read(lines.join("\n").as_bytes()).unwrap();
    let results = check_objects(&history, choice, &Options::default());
    let witness =
        first_object_violation(&results).expect("it is invalid").witness(&history, choice).unwrap();
    assert_witness_is_invalid(&witness, choice);
    witness.text()
}

/// Returns only the explanation paragraph of the witness text.
fn witness_explanation(choice: ModelChoice, rows: &str) -> String {
    let text = witness_text(choice, rows);
    text.split("\n\n").nth(1).unwrap().trim().to_owned()
}

#[test]
fn a_queue_that_reorders_its_values() {
    let rows = "1 enqueue 5 0 10 5 \n 2 enqueue 6 20 30 6 \n 3 dequeue null 40 50 6 \n 4 dequeue null 60 70 5 \n 1 enqueue 7 80 90 7";
    assert_snapshot!(witness_text(ModelChoice::Queue, rows), @r"
    queue `k` is not linearizable, as these 4 operations show

      process 1 finished enqueuing 5 at 0.010 s, before process 2 began to enqueue 6 at 0.020 s, but 6 was dequeued first, by process 3 at 0.050 s
      the dequeue of 5 by process 4 did not begin until 0.060 s

      invoked  returned  process  node  operation     lines
      0.000 s  0.010 s   1        -     enqueue 5     1, 2
      0.020 s  0.030 s   2        -     enqueue 6     3, 4
      0.040 s  0.050 s   3        -     dequeue -> 6  5, 6
      0.060 s  0.070 s   4        -     dequeue -> 5  7, 8
    ");
}

#[test]
fn a_queue_that_returns_an_element_it_does_not_hold() {
    let explain = |rows| witness_explanation(ModelChoice::Queue, rows);
    assert_snapshot!(explain("1 dequeue null 0 10 9"), @"process 1 dequeued 9 at 0.010 s, but no client enqueued that element");
    assert_snapshot!(explain("1 enqueue 9 0 5 fail \n 2 dequeue null 10 20 9"), @"process 2 dequeued 9 at 0.020 s, although the enqueue of that element by process 1 failed at 0.005 s");
    assert_snapshot!(explain("2 dequeue null 10 20 9 \n 1 enqueue 9 30 40 9"), @"process 2 dequeued 9 at 0.020 s, before process 1 began to enqueue it at 0.030 s");
    assert_snapshot!(explain("1 enqueue 9 0 5 9 \n 2 dequeue null 10 20 9 \n 3 dequeue null 15 30 9"), @"9 was dequeued twice (by process 2 at 0.020 s, by process 3 at 0.030 s), but by then it had been enqueued once");
    assert_snapshot!(explain("1 enqueue 9 0 5 9 \n 1 enqueue 8 6 7 8 \n 3 dequeue null 15 30 8"), @r"
    process 1 finished enqueuing 9 at 0.005 s, before process 1 began to enqueue 8 at 0.006 s, but 8 was dequeued first, by process 3 at 0.030 s
      9 was never dequeued
    ");
}

#[test]
fn a_queue_that_is_not_empty() {
    let explain = |rows| witness_explanation(ModelChoice::Queue, rows);
    assert_snapshot!(explain("1 enqueue 9 0 5 9 \n 2 dequeue null 10 20 null"), @r"
    a dequeue by process 2 (0.010 s to 0.020 s) found the queue empty, although 9 had been in the queue since 0.005 s
      9 was enqueued at 0.005 s and never dequeued
    ");
    let chain = "1 enqueue 9 0 5 9 \n 2 dequeue null 10 20 null \n 3 dequeue null 15 30 9 \n 4 enqueue 8 6 14 8 \n 4 dequeue null 25 40 8";
    assert_snapshot!(explain(chain), @r"
    a dequeue by process 2 (0.010 s to 0.020 s) found the queue empty, although at every instant of that dequeue the queue held at least one of 9, 8
      9 was enqueued at 0.005 s, and its dequeue did not begin until 0.015 s
      8 was enqueued at 0.014 s, and its dequeue did not begin until 0.025 s
    ");
}

#[test]
fn a_set_that_forgets_invents_and_disagrees() {
    let explain = |rows| witness_explanation(ModelChoice::Set, rows);
    assert_snapshot!(witness_text(ModelChoice::Set, "1 add 5 0 10 5 \n 1 add 6 11 12 6 \n 2 read null 20 30 [6]"), @r"
    set `k` is not linearizable, as these 2 operations show

      the read by process 2 (0.020 s to 0.030 s) is missing 5, although process 1 had finished adding that element at 0.010 s

      invoked  returned  process  node  operation    lines
      0.000 s  0.010 s   1        -     add 5        1, 2
      0.020 s  0.030 s   2        -     read -> […]  5, 6
    ");
    assert_snapshot!(explain("1 add 5 0 40 5 \n 2 read null 5 15 [5] \n 3 read null 20 30 []"), @"the read by process 3 (0.020 s to 0.030 s) is missing 5, although process 2 had already seen 5 in the set at 0.015 s");
    assert_snapshot!(explain("2 read null 20 30 [6]"), @"the read by process 2 (0.020 s to 0.030 s) contains 6, which no client added");
    assert_snapshot!(explain("1 add 6 0 10 fail \n 2 read null 20 30 [6]"), @"the read by process 2 (0.020 s to 0.030 s) contains 6, although the add of that element by process 1 failed at 0.010 s");
    assert_snapshot!(explain("2 read null 20 30 [6] \n 1 add 6 40 50 6"), @"the read by process 2 (0.020 s to 0.030 s) contains 6, before process 1 began to add it at 0.040 s");
    assert_snapshot!(explain("1 add 6 0 10 6 \n 2 read null 20 30 [6,6]"), @"the read by process 2 (0.020 s to 0.030 s) contains 6 twice");
    assert_snapshot!(explain("1 add 5 0 50 5 \n 2 add 6 0 50 6 \n 3 read null 5 10 [5] \n 4 read null 5 10 [6]"), @"the read by process 4 (0.005 s to 0.010 s) contains 6 but not 5, while the read by process 3 (0.005 s to 0.010 s) contains 5 but not 6, and neither element was removed");
    assert_snapshot!(explain("1 add 5 0 10 5 \n 2 add 6 20 - 6 \n 3 read null 5 30 [6]"), @"the read by process 3 (0.005 s to 0.030 s) is missing 5 but contains 6, whose add began only after the add of 5 by process 1 had finished at 0.010 s");
    assert_snapshot!(explain("1 add 5 0 10 5 \n 2 contains 5 20 30 false"), @"the contains by process 2 (0.020 s to 0.030 s) did not find 5, although process 1 had finished adding that element at 0.010 s");
}

#[test]
fn a_counter_out_of_its_bounds() {
    let rows = "1 add 5 0 10 5 \n 2 add 7 0 12 7 \n 3 add 1 15 40 1 \n 4 read null 20 30 6";
    assert_snapshot!(witness_text(ModelChoice::Counter, rows), @r"
    counter `k` is not linearizable, as these 2 operations show

      process 4 read 6 at 0.030 s, although the additions that finished before the read began at 0.020 s already add up to 12

      invoked  returned  process  node  operation             lines
      0.000 s  0.012 s   -        -     add 12 (2 additions)  1, 4
      0.020 s  0.030 s   4        -     read -> 6             6, 7
    ");
    assert_snapshot!(witness_explanation(ModelChoice::Counter, &rows.replace("30 6", "30 14")), @"process 4 read 14 at 0.030 s, although the additions begun by then add up to at most 13");
    assert_snapshot!(witness_explanation(ModelChoice::Counter, "1 add 5 0 10 5 \n 2 add -2 0 - 0 \n 4 read null 20 30 2"), @"process 4 read 2 at 0.030 s, although the counter was at least 3 from the start of that read at 0.020 s");
    assert_snapshot!(witness_explanation(ModelChoice::Counter, "1 add 5 0 - 5 \n 4 read null 20 30 2"), @"no valid order of these operations explains `read -> 2` by process 4 (0.020 s to 0.030 s)");
}

#[test]
fn a_lock_held_twice() {
    let explain = |rows| witness_explanation(ModelChoice::Mutex, rows);
    // The witness must omit these earlier operations.
    let past: String = (0..20)
        .map(|n| {
            format!(
                "9 acquire null {0} {0} null \n 9 release null {1} {1} null \n",
                2 * n,
                2 * n + 1
            )
        })
        .collect();
    let held = format!(
        "{past}2 acquire null 100 110 null \n 3 acquire null 105 120 null \n 2 release null 130 140 null"
    );
    assert_snapshot!(witness_text(ModelChoice::Mutex, &held), @r"
    lock `k` is not linearizable, as these 2 operations show

      process 3 acquired the lock at 0.120 s, although process 2 had held it since 0.110 s and no release had begun

      invoked  returned  process  node  operation  lines
      0.100 s  0.110 s   2        -     acquire    81, 83
      0.105 s  0.120 s   3        -     acquire    82, 84
    ");
    assert_snapshot!(explain("2 release null 0 10 null"), @"process 2 released the lock at 0.010 s, although no client had acquired it");
    assert_snapshot!(explain("1 acquire null 0 3 null \n 1 release null 5 30 null \n 2 acquire null 4 10 null \n 3 acquire null 15 20 null"), @"the lock was acquired 3 times between 0.000 s and 0.020 s, most recently by process 3, but only 1 release was in progress during that time");
    assert_snapshot!(explain("1 acquire null 0 3 null \n 1 release null 5 10 null \n 2 release null 6 11 null"), @"the lock was released twice between 0.005 s and 0.011 s, most recently by process 2, but no acquire was in progress during that time");
}

#[test]
fn a_transaction_that_sees_half_of_another() {
    let rows = r#"1 txn [["w","x",1],["w","y",1]] 0 10 [["w","x",1],["w","y",1]]
        2 txn [["r","x",null],["r","y",null]] 20 30 [["r","x",1],["r","y",null]]
        3 write 7 0 5 7"#;
    assert_snapshot!(witness_text(ModelChoice::Kv, rows), @"
    group of keys `x, y` is not strictly serializable, as these 2 operations show

      no valid order of these operations explains `txn r x 1, r y null` by process 2 (0.020 s to 0.030 s)

      invoked  returned  process  node  operation            lines
      0.000 s  0.010 s   1        -     txn w x 1, w y 1     1, 4
      0.020 s  0.030 s   2        -     txn r x 1, r y null  5, 6
    ");
}

#[test]
fn hostile_values_do_not_reach_a_terminal() {
    let text = witness_text(ModelChoice::Queue, "1 dequeue null 0 10 \"\\u001b[31m\\u202e\"");
    assert!(!text.contains(['\u{1b}', '\u{202e}']), "{text}");
}
