//! Tests hand-written corner cases of each model.

use crate::history::History;
use crate::linearizability::general::{
    CounterexampleConfirmation, ModelChoice, ModelResult, ModelVerdict, check_model,
};
use crate::linearizability::{Budget, ObjectResult, Options, SearchCutoff, check_objects};
use crate::verdict::Verdict;

/// Builds a history from rows `process f value invoked returned
/// observed`. A dash as `returned` means an unknown outcome, and `fail` as `observed` a definite
/// failure.
fn history_from_rows(key_field: &str, rows: &str) -> History {
    let mut events: Vec<(u64, bool, String)> = Vec::new();
    for row in rows.lines().map(str::trim).filter(|row| !row.is_empty()) {
        let columns: Vec<&str> = row.split_whitespace().collect();
        let [process, f, argument, invoked, returned, seen] = columns[..] else { panic!("{row}") };
        let mut push = |time: &str, kind: &str, value: &str| {
            let time: u64 = time.parse().unwrap();
            let line = format!(
                r#"{{"time":{time},"type":"{kind}","process":{process},"f":"{f}",{key_field}"value":{value}}}"#
            );
            events.push((time, kind != "invoke", line));
        };
        push(invoked, "invoke", argument);
        match (returned, seen) {
            ("-", _) => {}
            (returned, "fail") => push(returned, "fail", argument),
            (returned, seen) => push(returned, "ok", seen),
        }
    }
    events.sort();
    let lines: Vec<String> = events.into_iter().map(|(.., line)| line).collect();
    History::read(lines.join("\n").as_bytes()).unwrap()
}

fn check_rows(model: ModelChoice, rows: &str) -> Vec<ModelResult> {
    check_model(&history_from_rows(r#""key":"k","#, rows), model, &Options::default())
}

#[track_caller]
fn assert_verdict(model: ModelChoice, rows: &str, expected: Verdict) -> ModelResult {
    let mut results = check_rows(model, rows);
    assert_eq!(results.len(), 1, "{results:#?}");
    assert_eq!(results[0].answer.verdict(), expected, "{results:#?}");
    results.remove(0)
}

#[test]
fn operations_that_touch_in_time_are_concurrent() {
    assert_verdict(
        ModelChoice::Mutex,
        "0 release null 5 9 null\n1 acquire null 0 5 null",
        Verdict::Valid,
    );
    assert_verdict(
        ModelChoice::Mutex,
        "0 release null 0 5 null\n1 acquire null 5 9 null",
        Verdict::Valid,
    );
    assert_verdict(
        ModelChoice::Mutex,
        "0 release null 0 5 null\n1 acquire null 6 9 null",
        Verdict::Invalid,
    );
}

#[test]
fn an_unknown_addition_counts_or_not_and_at_any_time_later() {
    let rows = "0 add 5 0 - x\n1 read null 10 11 0\n1 read null 20 21 5";
    assert_verdict(ModelChoice::Counter, rows, Verdict::Valid);
    assert_verdict(
        ModelChoice::Counter,
        "0 add 5 0 - x\n1 read null 10 11 5\n1 read null 20 21 0",
        Verdict::Invalid,
    );
}

#[test]
fn a_sum_between_the_bounds_may_still_be_out_of_reach() {
    let result =
        assert_verdict(ModelChoice::Counter, "0 add 5 0 - x\n1 read null 2 3 3", Verdict::Invalid);
    assert_eq!(result.algorithm, "search");
}

#[test]
fn a_counter_past_64_bits_is_added_up() {
    let max = i64::MAX;
    let rows = format!(
        "0 add {max} 0 1 {max}\n0 add {max} 2 3 {max}\n0 add -{max} 4 5 -{max}\n0 read null 6 7 {max}"
    );
    assert_verdict(ModelChoice::Counter, &rows, Verdict::Valid);
}

#[test]
fn a_read_with_a_duplicate_is_refuted_with_the_additions_of_that_value() {
    // The window must include the addition as well as the read, or the verifier rejects it.
    let result =
        assert_verdict(ModelChoice::Set, "0 add 2 0 5 2\n1 read null 6 7 [2,2]", Verdict::Invalid);
    let ModelVerdict::Invalid(refutation) = result.answer else { unreachable!() };
    assert_eq!(refutation.window, [0, 1]);
}

#[test]
fn a_definite_failure_did_not_happen() {
    assert_verdict(ModelChoice::Set, "0 add 1 0 1 fail\n1 read null 2 3 [1]", Verdict::Invalid);
    assert_verdict(ModelChoice::Set, "0 add 1 0 1 fail\n1 read null 2 3 []", Verdict::Valid);
    assert_verdict(
        ModelChoice::Queue,
        "0 dequeue null 0 1 fail\n1 enqueue 1 2 3 1\n1 dequeue null 4 5 1",
        Verdict::Valid,
    );
}

#[test]
fn a_write_of_the_present_value_may_be_needed_later() {
    // Linearizing the second write of 1 early, because it changes nothing, would leave the read of
    // 1 without a writer.
    let rows = "0 write 1 0 1 1\n1 write 1 2 9 1\n2 write 2 3 4 2\n3 read null 5 6 1";
    assert_verdict(ModelChoice::Register, rows, Verdict::Valid);
}

#[test]
fn a_failed_cas_shows_that_the_value_differed_from_the_expected_one() {
    let rows = "0 write 1 0 1 1\n1 cas [1,2] 2 3 fail\n1 read null 4 5 1";
    assert_verdict(ModelChoice::CasRegister, rows, Verdict::Invalid);
    let rows = "0 write 1 0 1 1\n1 cas [3,2] 2 3 fail\n1 read null 4 5 1";
    assert_verdict(ModelChoice::CasRegister, rows, Verdict::Valid);
}

#[test]
fn two_values_leave_a_queue_in_the_order_they_came() {
    let rows = "0 enqueue 1 0 1 1\n0 enqueue 2 2 3 2\n0 enqueue 9 4 5 9\n1 dequeue null 6 7 2\n1 dequeue null 8 9 1";
    let result = assert_verdict(ModelChoice::Queue, rows, Verdict::Invalid);
    assert_eq!(result.algorithm, "aspects");
    let ModelVerdict::Invalid(refutation) = result.answer else { unreachable!() };
    // 2 was dequeued while 1 was certainly at the head, so the violation is certain when that
    // dequeue completes. 9 and the later dequeue of 1 are irrelevant.
    assert_eq!(refutation.window.len(), 3);
    assert_eq!(refutation.confirmed, CounterexampleConfirmation::ByForce);
    assert_eq!(refutation.certain_ns, 7);
    assert_eq!(refutation.prefix.len(), 3);
}

#[test]
fn an_unseen_dequeue_may_have_taken_what_is_missing() {
    let enqueued = "0 enqueue 1 0 1 1\n0 enqueue 2 2 3 2\n";
    assert_verdict(
        ModelChoice::Queue,
        &format!("{enqueued}1 dequeue null 6 7 2"),
        Verdict::Invalid,
    );
    assert_verdict(
        ModelChoice::Queue,
        &format!("{enqueued}1 dequeue null 6 7 2\n2 dequeue null 4 - x"),
        Verdict::Valid,
    );
    assert_verdict(
        ModelChoice::Queue,
        &format!("{enqueued}1 dequeue null 6 7 2\n2 dequeue null 8 - x"),
        Verdict::Invalid,
    );
}

#[test]
fn an_empty_queue_has_no_value_that_was_certainly_there() {
    // 1 is queued until at least 6, and 2 from 4 on. The queue is never empty, although neither
    // element covers the whole dequeue.
    let rows = "0 enqueue 1 0 1 1\n1 enqueue 2 2 4 2\n2 dequeue null 6 9 1\n3 dequeue null 9 12 2\n4 dequeue null 3 8 null";
    assert_eq!(assert_verdict(ModelChoice::Queue, rows, Verdict::Invalid).algorithm, "aspects");
    let touching = "0 enqueue 1 0 1 1\n1 enqueue 2 2 6 2\n2 dequeue null 6 9 1\n3 dequeue null 9 12 2\n4 dequeue null 3 8 null";
    assert_verdict(ModelChoice::Queue, touching, Verdict::Valid);
}

#[test]
fn a_value_enqueued_twice_goes_to_the_search() {
    let rows = "0 enqueue 1 0 1 1\n0 enqueue 1 2 3 1\n1 dequeue null 4 5 1\n1 dequeue null 6 7 1\n1 dequeue null 8 9 null";
    assert_eq!(assert_verdict(ModelChoice::Queue, rows, Verdict::Valid).algorithm, "search");
}

#[test]
fn a_drain_is_not_supported() {
    let rows = "0 enqueue 1 0 1 1\n1 drain null 2 3 [1]";
    let result = assert_verdict(ModelChoice::Queue, rows, Verdict::Unknown);
    let ModelVerdict::Unknown(undecided) = result.answer else { unreachable!() };
    assert_eq!(
        undecided.reason,
        "`drain` on line 3 is not an operation of a queue: the model does not support its name or its value"
    );
}

#[test]
fn two_reads_of_a_set_that_each_miss_what_the_other_saw() {
    let rows =
        "0 add 1 0 9 1\n1 add 2 0 9 2\n4 add 3 0 1 3\n2 read null 2 8 [1,3]\n3 read null 2 8 [3,2]";
    let result = assert_verdict(ModelChoice::Set, rows, Verdict::Invalid);
    let ModelVerdict::Invalid(refutation) = result.answer else { unreachable!() };
    assert_eq!((result.algorithm, refutation.window.len()), ("chain", 4));
    assert_eq!(refutation.values.map(|values| values.len()), Some(2));
}

#[test]
fn elements_are_checked_separately_if_no_operation_reads_the_whole_set() {
    let results = check_rows(
        ModelChoice::Set,
        "0 add 1 0 1 1\n1 contains 1 2 3 false\n2 add 2 0 1 2\n3 contains 2 2 3 true",
    );
    let verdicts: Vec<(&str, Verdict)> =
        results.iter().map(|result| (&result.name[..], result.answer.verdict())).collect();
    assert_eq!(verdicts, [("k/1", Verdict::Invalid), ("k/2", Verdict::Valid)]);
}

#[test]
fn keys_are_joined_only_where_a_transaction_spans_them() {
    let rows = r#"0 txn [["w","a",1],["w","b",1]] 0 1 [["w","a",1],["w","b",1]]
        1 txn [["r","a",null],["r","b",null]] 2 3 [["r","a",1],["r","b",null]]
        2 txn [["w","c",1]] 0 1 [["w","c",1]]"#;
    let results = check_model(&history_from_rows("", rows), ModelChoice::Kv, &Options::default());
    let verdicts: Vec<(&str, Verdict)> =
        results.iter().map(|result| (&result.name[..], result.answer.verdict())).collect();
    assert_eq!(verdicts, [("a, b", Verdict::Invalid), ("c", Verdict::Valid)]);
}

/// Returns rows with 48 concurrent writes and compare-and-sets, which make the search expensive.
fn hard_search_rows() -> String {
    let row = |n: u32| format!("{n} cas [{},{}] 0 100 x\n", 100 + n, 200 + n);
    let reads = "90 write 1 0 1 1\n91 read null 200 201 7\n";
    let writes: String =
        (0..24).map(|n| format!("{} write {} 0 100 x\n", n + 30, 100 + n)).collect();
    (0..24).map(row).collect::<String>().replace('x', "null") + &writes.replace('x', "null") + reads
}

#[test]
fn a_budget_ends_the_search_at_the_same_configuration_every_time() {
    let history = history_from_rows(r#""key":"k","#, &hard_search_rows());
    for (budget, end) in [
        (
            Budget { configurations: 1_000, ..Budget::default() },
            SearchCutoff::Configurations(1_000),
        ),
        (Budget { bytes: 100_000, ..Budget::default() }, SearchCutoff::Bytes(100_000)),
    ] {
        let options = Options { budget, ..Options::default() };
        let once = check_model(&history, ModelChoice::CasRegister, &options);
        let ModelVerdict::Unknown(undecided) = &once[0].answer else { panic!("{once:?}") };
        assert_eq!(undecided.end, Some(end));
        assert_eq!(undecided.concurrency, 49);
        assert_eq!(once, check_model(&history, ModelChoice::CasRegister, &options));
    }
}

#[test]
fn a_stop_request_ends_the_search_and_is_given_as_the_reason() {
    let history = history_from_rows(r#""key":"k","#, &hard_search_rows());
    let options = Options { stop: Some(&|| true), ..Options::default() };
    let results = check_model(&history, ModelChoice::CasRegister, &options);
    let ModelVerdict::Unknown(undecided) = &results[0].answer else { panic!("{results:?}") };
    assert_eq!(
        (undecided.reason.as_str(), undecided.end),
        ("the check was stopped", Some(SearchCutoff::Stopped))
    );
}

/// Returns the verdicts of all objects and the first reason for an unknown verdict.
fn verdicts_and_reason(model: ModelChoice, lines: &str) -> (Vec<Verdict>, String) {
    let history = History::read(lines.as_bytes()).unwrap();
    let objects = check_objects(&history, model, &Options::default());
    let reason = objects.iter().find_map(|object| object.reason(&history)).unwrap_or_default();
    (objects.iter().map(ObjectResult::verdict).collect(), reason)
}

#[test]
fn an_unsupported_operation_may_have_changed_its_whole_object() {
    // `clear` may explain why 5 is gone. Without it, each element would be checked separately.
    let lines = r#"{"time":0,"type":"invoke","process":0,"f":"add","key":"s","value":5}
{"time":1,"type":"ok","process":0,"f":"add","key":"s","value":5}
{"time":2,"type":"invoke","process":0,"f":"clear","key":"s","value":null}
{"time":3,"type":"ok","process":0,"f":"clear","key":"s","value":null}
{"time":4,"type":"invoke","process":0,"f":"contains","key":"s","value":5}
{"time":5,"type":"ok","process":0,"f":"contains","key":"s","value":false}
{"time":6,"type":"invoke","process":0,"f":"add","key":"t","value":5}
{"time":7,"type":"ok","process":0,"f":"add","key":"t","value":5}"#;
    let (verdicts, reason) = verdicts_and_reason(ModelChoice::Set, lines);
    assert_eq!(verdicts, [Verdict::Unknown, Verdict::Valid]);
    assert_eq!(
        reason,
        "`clear` on line 3 is not an operation of a set: the model does not support its name or its value"
    );
}

#[test]
fn an_unsupported_operation_without_a_key_may_have_changed_anything() {
    let lines = r#"{"time":2,"type":"invoke","process":0,"f":"txn","value":[["incr","x",1]]}
{"time":3,"type":"ok","process":0,"f":"txn","value":[["incr","x",1]]}
{"time":4,"type":"invoke","process":0,"f":"read","key":"x","value":null}
{"time":5,"type":"ok","process":0,"f":"read","key":"x","value":[1]}"#;
    let (verdicts, reason) = verdicts_and_reason(ModelChoice::Kv, lines);
    assert_eq!(
        (verdicts, reason.contains("`txn` on line 1")),
        (vec![Verdict::Unknown], true),
        "{reason}"
    );
    for model in [ModelChoice::Register, ModelChoice::CasRegister] {
        let (verdicts, reason) = verdicts_and_reason(model, lines);
        assert!(verdicts.iter().all(|verdict| *verdict == Verdict::Unknown), "{verdicts:?}");
        assert!(reason.contains("`txn` on line 1"), "{reason}");
    }
}

#[test]
fn a_plain_register_does_not_support_compare_and_set() {
    let lines = r#"{"time":2,"type":"invoke","process":0,"f":"cas","key":"x","value":[null,1]}
{"time":3,"type":"ok","process":0,"f":"cas","key":"x","value":[null,1]}"#;
    let (verdicts, reason) = verdicts_and_reason(ModelChoice::Register, lines);
    assert_eq!(verdicts, [Verdict::Unknown]);
    assert_eq!(
        reason,
        "`cas` on line 1 is not an operation of a register; use `--model cas-register`"
    );
    assert_eq!(verdicts_and_reason(ModelChoice::CasRegister, lines).0, [Verdict::Valid]);
}

#[test]
fn keys_that_no_transaction_spans_are_checked_as_registers() {
    let lines = r#"{"time":2,"type":"invoke","process":0,"f":"txn","value":[["w","x",1],["w","y",2]]}
{"time":3,"type":"ok","process":0,"f":"txn","value":[["w","x",1],["w","y",2]]}
{"time":4,"type":"invoke","process":0,"f":"write","key":"z","value":7}
{"time":5,"type":"ok","process":0,"f":"write","key":"z","value":7}
{"time":6,"type":"invoke","process":0,"f":"read","key":"y","value":null}
{"time":7,"type":"ok","process":0,"f":"read","key":"y","value":1}"#;
    let history = History::read(lines.as_bytes()).unwrap();
    let objects = check_objects(&history, ModelChoice::Kv, &Options::default());
    let summary: Vec<_> = objects
        .iter()
        .map(|object| {
            (object.name(&history).unwrap().into_owned(), object.algorithm(), object.verdict())
        })
        .collect();
    assert_eq!(
        summary,
        [
            ("y, x".to_owned(), "search", Verdict::Invalid),
            ("z".to_owned(), "zones", Verdict::Valid)
        ]
    );
}

#[test]
fn appended_text_follows_the_existing_text() {
    let check = |rows: &str, expected| assert_verdict(ModelChoice::Kv, rows, expected);
    let rows = |seen: &str| {
        format!(
            r#"0 append "a" 1 2 "a"
               0 append "b" 3 4 "b"
               1 read null 5 6 {seen}"#
        )
    };
    check(&rows(r#""ab""#), Verdict::Valid);
    for wrong in [r#""ba""#, r#""b""#, r#""aab""#, "null"] {
        check(&rows(wrong), Verdict::Invalid);
    }
    // Concurrent appends apply in either order, an indeterminate append may not apply at all, and a
    // write replaces the text.
    for seen in [r#""ab""#, r#""ba""#] {
        check(
            &format!(
                r#"0 append "a" 1 4 "a"
                          1 append "b" 2 3 "b"
                          2 read null 5 6 {seen}"#
            ),
            Verdict::Valid,
        );
    }
    for seen in [r#""b""#, r#""ab""#, r#""ba""#] {
        check(
            &format!(
                r#"0 append "a" 1 - "a"
                          1 append "b" 2 3 "b"
                          2 read null 5 6 {seen}"#
            ),
            Verdict::Valid,
        );
    }
    check(
        r#"0 append "a" 1 2 "a"
             0 write "c" 3 4 "c"
             0 append "d" 5 6 "d"
             1 read null 7 8 "cd""#,
        Verdict::Valid,
    );
    check(
        r#"0 append "a" 1 2 fail
             1 read null 3 4 "a""#,
        Verdict::Invalid,
    );
}

#[test]
fn a_number_is_no_text_to_append() {
    let [result] = &check_rows(ModelChoice::Kv, "0 append 7 1 2 7")[..] else {
        panic!("one object")
    };
    assert_eq!(result.answer.verdict(), Verdict::Unknown);
}

#[test]
fn appends_agree_with_all_orders() {
    use rand::{RngExt, SeedableRng};
    let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(31);
    let mut tally = [0; 2];
    for _ in 0..3_000 {
        let count = rng.random_range(2..=5);
        // (is an append, text, invoked, returned)
        let operations: Vec<(bool, String, u64, u64)> = (0..count)
            .map(|number| {
                let invoked = rng.random_range(0..12);
                let is_append = number == 0 || rng.random_bool(0.6);
                let text = match is_append {
                    true => ["a", "b"][rng.random_range(0..2)].to_owned(),
                    false => (0..rng.random_range(1..4))
                        .map(|_| ["a", "b"][rng.random_range(0..2)])
                        .collect(),
                };
                (is_append, text, invoked, invoked + rng.random_range(0..5))
            })
            .collect();
        let rows: Vec<String> = (0..)
            .zip(&operations)
            .map(|(process, (is_append, text, invoked, returned)): (u64, _)| match is_append {
                true => format!("{process} append \"{text}\" {invoked} {returned} \"{text}\""),
                false => format!("{process} read null {invoked} {returned} \"{text}\""),
            })
            .collect();
        let expected = has_linearization(&operations, &mut Vec::new(), String::new());
        let verdict = if expected { Verdict::Valid } else { Verdict::Invalid };
        assert_verdict(ModelChoice::Kv, &rows.join("\n"), verdict);
        tally[usize::from(expected)] += 1;
    }
    assert!(tally.iter().all(|count| *count > 200), "{tally:?}");
}

/// Tries every order of the remaining operations that respects real time, and returns whether one
/// explains all reads.
fn has_linearization(
    operations: &[(bool, String, u64, u64)],
    done: &mut Vec<usize>,
    current: String,
) -> bool {
    if done.len() == operations.len() {
        return true;
    }
    (0..operations.len()).any(|next| {
        let (is_append, text, invoked, _) = &operations[next];
        let waits = |other: usize| {
            other != next && !done.contains(&other) && operations[other].3 < *invoked
        };
        if done.contains(&next)
            || (0..operations.len()).any(waits)
            || (!is_append && current != *text)
        {
            return false;
        }
        done.push(next);
        let after = if *is_append { format!("{current}{text}") } else { current.clone() };
        let found = has_linearization(operations, done, after);
        done.pop();
        found
    })
}

#[test]
fn a_list_that_transactions_append_to_is_read_alone_too() {
    let lines = r#"{"time":2,"type":"invoke","process":0,"f":"txn","value":[["append","x",1]]}
{"time":3,"type":"ok","process":0,"f":"txn","value":[["append","x",1]]}
{"time":4,"type":"invoke","process":0,"f":"read","key":"x","value":null}
{"time":5,"type":"ok","process":0,"f":"read","key":"x","value":[1]}"#;
    assert_eq!(verdicts_and_reason(ModelChoice::Kv, lines).0, [Verdict::Valid]);
    assert_eq!(
        verdicts_and_reason(ModelChoice::Kv, &lines.replace("[1]}", "[]}")).0,
        [Verdict::Invalid]
    );
}
