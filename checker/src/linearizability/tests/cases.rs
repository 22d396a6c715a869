//! Tests hand-written corner cases of register linearizability.

use super::registers::{check, linearization};
use crate::history::History;
use crate::history::testing::history_from_notation;
use crate::linearizability::{Certificate, KeyResult, ObjectResult, first_object_violation};
use crate::verdict::Verdict;

/// Returns the time at which the earliest violation became certain.
fn first_violation_ns(results: &[KeyResult]) -> Option<u64> {
    let objects: Vec<_> = results.iter().cloned().map(ObjectResult::Register).collect();
    first_object_violation(&objects).map(|it| it.violation_time_ns().expect("a time"))
}

#[track_caller]
fn check_verdict(notation: &str, expected: Verdict) -> KeyResult {
    let history = history_from_notation(notation);
    let result = check(&history).remove(0);
    assert_eq!(result.verdict, expected, "{result:?}");
    result
}

#[track_caller]
fn check_valid(notation: &str) {
    check_verdict(notation, Verdict::Valid);
}

#[track_caller]
fn check_invalid(notation: &str) {
    check_verdict(notation, Verdict::Invalid);
}

#[track_caller]
fn check_unknown(notation: &str) -> String {
    check_verdict(notation, Verdict::Unknown).reason.unwrap()
}

#[test]
fn rejects_a_read_of_an_overwritten_value() {
    check_invalid("1 write 16 0 10 \n 2 write 17 20 30 \n 3 read 16 40 50");
}

#[test]
fn accepts_a_read_of_the_old_value_while_the_write_runs() {
    check_valid("1 write 16 0 10 \n 2 write 17 20 30 \n 3 read 16 25 28");
}

#[test]
fn an_operation_that_returns_at_the_time_another_begins_is_concurrent_with_it() {
    check_valid("1 write 1 0 5 \n 2 read - 5 8");
    check_invalid("1 write 1 0 5 \n 2 read - 6 8");
    check_valid("1 write 1 5 5 \n 2 write 2 5 5 \n 3 read 1 5 5 \n 4 read 2 5 5 \n 5 read - 5 5");
    check_valid("1 read 1 0 5 \n 2 write 1 5 9");
}

#[test]
fn two_reads_may_not_see_two_concurrent_writes_in_different_orders() {
    check_invalid(
        "1 write 1 0 100 \n 2 write 2 0 100 \n 3 read 1 10 20 \n 3 read 2 30 40 \n 4 read 1 50 60",
    );
    check_valid(
        "1 write 1 0 100 \n 2 write 2 0 100 \n 3 read 1 10 20 \n 3 read 2 30 40 \n 4 read 2 50 60",
    );
}

#[test]
fn the_initial_null_is_gone_once_a_write_was_acknowledged() {
    check_valid("1 read - 0 5 \n 2 write 1 6 9");
    check_invalid("1 write 1 0 5 \n 2 read - 6 9");
    check_invalid("1 write 1 0 100 \n 2 read 1 5 10 \n 3 read - 20 30");
}

#[test]
fn a_write_of_unknown_outcome_may_have_happened_or_not_or_later() {
    check_valid("1 write 1 0 5 unknown \n 2 read - 6 9");
    check_valid("1 write 1 0 5 unknown \n 2 read 1 6 9");
    check_valid("1 write 1 0 5 unknown \n 2 read - 6 9 \n 2 read 1 1000 1001");
    check_valid("1 write 1 0 - \n 2 write 2 10 20 \n 2 read 2 30 40 \n 3 read 1 50 60");
}

#[test]
fn a_write_of_unknown_outcome_happens_only_once() {
    check_invalid(
        "1 write 1 0 5 unknown \n 2 read 1 6 9 \n 2 write 2 10 20 \n 2 read 2 30 40 \n 3 read 1 50 60",
    );
    check_invalid("1 write 1 0 5 unknown \n 2 read 1 6 9 \n 2 read - 10 11");
}

#[test]
fn writes_of_unknown_outcome_that_nobody_read_cost_nothing() {
    let mut notation = String::from("1 write 1 0 5 \n 2 read 1 1000 1001");
    for process in 10..200 {
        notation += &format!("\n {process} write {process} {process} -");
    }
    check_valid(&notation);
}

#[test]
fn a_read_of_unknown_outcome_is_ignored() {
    check_valid("1 write 1 0 5 \n 2 read 77 6 9 unknown");
    check_valid("1 write 1 0 5 \n 2 read 77 6 9 fail");
}

#[test]
fn a_failed_write_did_not_happen() {
    check_valid("1 write 1 0 5 \n 2 write 2 6 9 fail \n 3 read 1 10 20");
    check_invalid("1 write 1 0 5 \n 2 write 2 6 9 fail \n 3 read 2 10 20");
    // A failed write never takes effect, so even a concurrent read cannot observe it.
    check_invalid("2 write 2 0 100 fail \n 3 read 2 10 20");
    // A failed write that is retried successfully counts as one write of the value.
    check_valid("1 write 1 0 5 fail \n 1 write 1 6 9 \n 3 read 1 10 20");
}

#[test]
fn a_value_that_nobody_wrote_is_a_phantom() {
    check_invalid("1 write 1 0 5 \n 2 read 3 0 9");
    check_invalid("2 read 3 0 9");
}

#[test]
fn a_read_that_returned_before_its_write_began_saw_the_future() {
    check_invalid("1 read 1 0 5 \n 2 write 1 6 9");
}

#[test]
fn values_written_twice_matter_only_if_they_are_read() {
    check_valid("1 write 1 0 5 \n 2 write 1 6 9 \n 3 write 2 10 20 \n 3 read 2 30 40");
    let result = check_verdict("1 write 1 0 5 \n 2 write 1 6 9 \n 3 read 1 10 20", Verdict::Valid);
    assert_eq!(result.algorithm, "frontier");
    check_invalid("1 write 1 0 5 \n 2 write 1 6 9 \n 2 write 2 10 20 \n 3 read 1 21 22");
}

#[test]
fn an_explicit_write_of_null_is_distinct_from_the_initial_null() {
    check_valid("1 write 1 0 5 \n 2 write - 6 9 \n 3 read 1 6 9");
    check_valid("1 write 1 0 5 \n 2 write - 6 9 \n 2 read - 10 20");
    check_invalid("1 write 1 0 5 \n 2 write - 6 9 \n 1 write 2 10 20 \n 2 read - 21 22");
}

#[test]
fn repeated_values_do_not_hide_what_the_others_prove() {
    check_invalid(
        "1 write 1 0 5 \n 1 write 1 6 9 \n 2 read 1 6 9 \n 1 write 2 10 20 \n 1 write 3 30 40 \n 2 read 2 50 60",
    );
    // A repeated write still overwrites.
    check_invalid(
        "1 write 2 0 5 \n 1 write 1 6 9 \n 1 write 1 10 20 \n 2 read 1 21 22 \n 2 read 2 30 40",
    );
}

/// Gives the value 7 two writers, which forces the frontier search.
const REPEATED: &str = "\n 8 write 7 9000 9001 \n 8 write 7 9002 9003 \n 8 read 7 9004 9005";

#[track_caller]
fn check_both_algorithms(notation: &str, expected: Verdict) {
    check_verdict(notation, expected);
    let result = check_verdict(&format!("{notation} {REPEATED}"), expected);
    // The zone algorithm still finds violations among the other values.
    assert!(result.algorithm == "frontier" || expected == Verdict::Invalid);
}

#[test]
fn a_write_that_could_be_overwritten_unread_may_still_have_to_be_visible() {
    let begin = "1 write 1 0 10 \n 2 write 2 0 4 \n 3 read 2 5 6";
    check_both_algorithms(&format!("{begin} \n 3 read 1 11 12"), Verdict::Valid);
    check_both_algorithms(&format!("{begin} \n 3 read 2 11 12"), Verdict::Valid);
    check_both_algorithms(
        &format!("{begin} \n 3 read 1 11 12 \n 3 read 2 13 14"),
        Verdict::Invalid,
    );
}

#[test]
fn no_write_fits_between_a_compare_and_set_and_the_write_it_observed() {
    let begin = "1 write 1 0 1 \n 2 cas [1,2] 2 3 \n 4 read 2 4 5";
    check_both_algorithms(begin, Verdict::Valid);
    check_both_algorithms(&format!("{begin} \n 3 write 5 2 3"), Verdict::Invalid);
    check_both_algorithms(&format!("{begin} \n 3 write 5 2 4"), Verdict::Valid);
    check_both_algorithms(&format!("{begin} \n 3 write 5 0 3"), Verdict::Valid);
    check_both_algorithms(&format!("{begin} \n 3 write 5 2 6"), Verdict::Valid);
}

#[test]
fn a_write_of_the_present_value_changes_nothing_and_counts_as_a_write() {
    // The second write may fall between the first and the compare-and-set, which still finds 1.
    check_valid("1 write 1 0 1 \n 3 write 1 2 3 \n 2 cas [1,2] 2 3 \n 4 read 2 4 5");
    check_valid("1 write 1 0 1 \n 5 write 2 2 4 \n 3 write 1 2 6 \n 2 read 1 7 8");
    check_invalid("1 write 1 0 1 \n 3 write 1 2 3 \n 4 write 2 4 5 \n 2 read 1 6 7");
}

#[test]
fn a_compare_and_set_to_the_value_it_found_changes_nothing() {
    check_valid("1 write 1 0 1 \n 2 cas [1,1] 2 3 \n 3 read 1 4 5");
    check_invalid("1 write 1 0 1 \n 1 write 2 2 3 \n 2 cas [1,1] 4 5");
    check_valid("1 write 1 0 1 \n 2 cas [1,1] 2 3 unknown \n 1 write 2 4 5 \n 3 read 2 6 7");
}

#[test]
fn an_unread_write_of_unknown_outcome_may_be_why_a_compare_and_set_failed() {
    let failed = "1 write 1 0 1 \n 3 cas [1,7] 5 6 fail";
    check_both_algorithms(failed, Verdict::Invalid);
    check_both_algorithms(&format!("{failed} \n 2 write 9 2 -"), Verdict::Valid);
    check_both_algorithms(&format!("{failed} \n 2 cas [1,9] 2 -"), Verdict::Valid);
    check_both_algorithms(&format!("{failed} \n 2 cas [3,9] 2 -"), Verdict::Invalid);
    // The unread write persists, as no operation writes 1 again.
    check_both_algorithms(&format!("{failed} \n 2 write 9 2 - \n 4 read 1 7 8"), Verdict::Invalid);
}

#[test]
fn a_value_that_is_never_read_may_be_why_a_compare_and_set_failed() {
    let failed = "1 write 1 0 1 \n 3 cas [1,7] 8 9 fail";
    check_both_algorithms(&format!("{failed} \n 2 write 2 5 20"), Verdict::Valid);
    check_both_algorithms(&format!("{failed} \n 2 write 2 5 7 \n 4 write 3 5 7"), Verdict::Valid);
    check_both_algorithms(&format!("{failed} \n 2 write 2 10 20"), Verdict::Invalid);
}

#[test]
fn an_unread_unknown_cas_may_have_to_precede_an_unread_unknown_write() {
    // The write could explain the first failure too, but then nothing explains the second.
    let unread = "1 cas [null,5] 0 - \n 2 write 2 0 -";
    let failed =
        "3 cas [null,7] 1 1 fail \n 4 write 12 2 7 \n 4 read 12 8 9 \n 5 cas [12,8] 22 27 fail";
    check_both_algorithms(&format!("{unread} \n {failed}"), Verdict::Valid);
    check_both_algorithms(&format!("2 write 2 0 - \n {failed}"), Verdict::Invalid);
}

#[test]
fn an_unknown_write_of_the_current_value_can_hide_another_write() {
    // The write of null overwrites 1, so the compare-and-set finds null again.
    let hidden =
        "5 write 1 1 7 \n 3 cas [null,2] 1 - \n 4 read 2 3 4 \n 6 write 1 4 9 \n 7 read 2 8 11";
    check_valid(&format!("{hidden} \n 1 write - 3 -"));
    check_invalid(hidden);
}

#[test]
fn a_process_with_two_operations_at_once_is_no_history() {
    let line = |time: u64, process: u64| {
        format!(r#"{{"time":{time},"type":"invoke","process":{process},"f":"read","key":"k"}}"#)
    };
    let error =
        History::read([line(1, 4), line(2, 4)].join("\n").as_bytes()).unwrap_err().to_string();
    assert!(error.contains("line 2") && error.contains('4'), "{error}");
    assert!(History::read([line(1, 4), line(2, 5)].join("\n").as_bytes()).is_ok());
}

#[test]
fn unknown_is_neither_valid_nor_invalid_nor_a_violation() {
    let history = history_from_notation("1 write 1 0 5 \n 2 pop [1,2] 6 9");
    let results = check(&history);
    assert_eq!(results[0].verdict, Verdict::Unknown);
    assert_eq!(first_violation_ns(&results), None);
    assert_eq!(results[0].certificate, None);
    assert_eq!(linearization(&history, &results[0]), None);
}

#[test]
fn a_read_of_a_failed_write_has_its_own_certificate() {
    for refused in ["2 write 2 6 9 fail", "2 cas [1,2] 6 9 fail", "2 cas [77,2] 6 9 fail"] {
        for seen in ["3 read 2 10 20", "3 cas [2,4] 10 20", "3 cas [2,4] 10 - \n 5 read 4 30 40"] {
            let result =
                check_verdict(&format!("1 write 1 0 5 \n {refused} \n {seen}"), Verdict::Invalid);
            let certificate = result.certificate.unwrap();
            assert!(matches!(certificate, Certificate::RefusedWriteRead { .. }), "{certificate:?}");
        }
    }
}

#[test]
fn other_operations_leave_the_key_unknown_with_the_line() {
    let reason = check_unknown("1 write 1 0 5 \n 2 pop [1,2] 6 9 \n 3 read 77 10 20");
    assert_eq!(reason, "`pop` on line 3 is not an operation of a register");
}

#[test]
fn a_compare_and_set_directly_follows_the_write_it_observed() {
    check_valid("1 write 1 0 5 \n 2 cas [1,2] 6 9 \n 3 read 2 10 20");
    check_valid(
        "1 write 1 0 100 \n 2 cas [1,2] 0 100 \n 3 cas [2,3] 0 100 \n 4 read 3 0 100 \n 5 read 1 0 100",
    );
    check_invalid("1 write 1 0 5 \n 2 cas [1,2] 6 9 \n 3 read 1 10 20");
    check_invalid("1 write 1 0 5 \n 4 write 3 6 7 \n 2 cas [1,2] 8 9");
    check_invalid("1 write 1 0 5 \n 2 cas [1,2] 6 9 \n 3 cas [1,3] 6 9");
    check_invalid("1 cas [1,2] 6 9 \n 3 cas [2,1] 6 9");
    check_invalid("1 cas [7,2] 6 9");
}

#[test]
fn a_cas_of_unknown_outcome_happened_exactly_if_its_value_was_read() {
    check_valid("1 write 1 0 5 \n 2 cas [1,2] 6 - \n 3 read 1 10 20");
    check_valid("1 write 1 0 5 \n 2 cas [1,2] 6 - \n 3 read 2 10 20");
    check_valid("2 cas [7,2] 6 - \n 3 read - 10 20");
    check_invalid("1 write 1 0 5 \n 2 cas [1,2] 6 - \n 3 read 2 10 20 \n 3 read 1 21 22");
    check_invalid(
        "1 write 1 0 5 \n 2 cas [1,2] 6 - \n 4 cas [2,3] 6 - \n 3 read 3 10 20 \n 3 read 1 21 22",
    );
    check_invalid("2 cas [7,2] 6 - \n 3 read 2 10 20");
}

#[test]
fn a_failed_compare_and_set_did_not_find_what_it_expected() {
    check_valid("1 write 1 0 5 \n 2 cas [7,2] 6 9 fail");
    check_invalid("1 write 1 0 5 \n 2 cas [1,2] 6 9 fail \n 3 read 1 10 20");
    check_valid("1 write 1 0 5 \n 2 cas [1,2] 5 9 fail \n 3 read 1 10 20");
    check_valid("1 write 1 0 5 \n 2 cas [1,2] 6 9 fail \n 3 write 3 9 20");
    // The new value of a failed compare-and-set is never written.
    check_invalid("1 write 1 0 5 \n 2 cas [7,2] 6 9 fail \n 3 read 2 10 20");
}

#[test]
fn only_gaps_larger_than_the_clock_error_order_operations() {
    let verdict_with_error = |error_ns: u64| {
        let header = format!(
            r#"{{"squall_history":1,"clock":{{"kind":"monotonic","origin_ns":0,"error_ns":{error_ns}}}}}"#
        );
        let line = |time: u64, kind: &str, process: u64, f: &str, value: &str| {
            format!(
                r#"{{"time":{time},"type":"{kind}","process":{process},"f":"{f}","key":"k","value":{value}}}"#
            )
        };
        let lines = [
            header,
            line(0, "invoke", 1, "write", "1"),
            line(50, "ok", 1, "write", "1"),
            line(150, "invoke", 2, "read", "null"),
            line(160, "ok", 2, "read", "null"),
        ];
        check(&History::read(lines.join("\n").as_bytes()).unwrap()).remove(0).verdict
    };
    assert_eq!(verdict_with_error(0), Verdict::Invalid);
    assert_eq!(verdict_with_error(99), Verdict::Invalid);
    assert_eq!(verdict_with_error(100), Verdict::Valid);
    assert_eq!(verdict_with_error(u64::MAX), Verdict::Valid);
}

#[test]
fn keys_are_checked_separately_and_the_earliest_violation_comes_first() {
    let line = |time: u64, kind: &str, process: u64, f: &str, key: &str, value: &str| {
        format!(
            r#"{{"time":{time},"type":"{kind}","process":{process},"f":"{f}","key":{key},"value":{value}}}"#
        )
    };
    let lines = [
        line(0, "invoke", 1, "write", "\"good\"", "1"),
        line(5, "ok", 1, "write", "\"good\"", "1"),
        line(10, "invoke", 2, "read", "\"late\"", "null"),
        line(90, "ok", 2, "read", "\"late\"", "7"),
        line(10, "invoke", 3, "read", "5", "null"),
        line(20, "ok", 3, "read", "5", "7"),
        line(10, "invoke", 4, "read", "null", "null"),
        line(80, "ok", 4, "read", "null", "7"),
    ];
    let history = History::read(lines.join("\n").as_bytes()).unwrap();
    let results = check(&history);
    let named: Vec<(Option<&str>, Verdict)> = results
        .iter()
        .map(|result| (result.key.and_then(|key| history.keys.get(key.index())), result.verdict))
        .collect();
    assert_eq!(
        named,
        [
            (None, Verdict::Invalid),
            (Some("good"), Verdict::Valid),
            (Some("late"), Verdict::Invalid),
            (Some("5"), Verdict::Invalid)
        ]
    );
    assert_eq!(first_violation_ns(&results), Some(20));
}

#[test]
fn a_history_without_operations_has_no_keys() {
    assert_eq!(check(&History::default()), []);
}
