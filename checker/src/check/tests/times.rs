//! Tests which order the timestamps of other recorders do and do not establish.

use super::results::assert_verdict_and_message;
use crate::formats::{ReadOptions, read_interpretations};
use crate::verdict::Verdict::{Invalid, Unknown, Valid};

/// Builds one JSON line per operation from `(client, f, value, time fields)`.
fn operation_lines(operations: &[(u32, &str, &str, &str)]) -> String {
    let line = |(client, f, value, times): &(u32, &str, &str, &str)| {
        format!("{{\"client\":{client},\"op\":\"{f}\",\"value\":{value},{times}}}\n")
    };
    operations.iter().map(line).collect()
}

/// Builds a write of 1 and another client's read of null, with the given time fields.
fn missed_write(write: &str, read: &str) -> String {
    operation_lines(&[(0, "write", "1", write), (1, "read", "null", read)])
}

#[test]
fn a_client_that_does_several_things_at_once_still_sees_what_it_has_finished() {
    let with_last_read = |last| {
        let read = (0, "read", "null", r#""start":1,"end":3"#);
        operation_lines(&[
            read,
            (0, "write", "2", r#""start":2,"end":6"#),
            (0, "read", "null", last),
        ])
    };
    assert_verdict_and_message(
        &with_last_read(r#""start":7,"end":8"#),
        "--level sequential",
        Invalid,
        "is violated",
    );
    assert_verdict_and_message(
        &with_last_read(r#""start":5,"end":8"#),
        "--level sequential",
        Valid,
        "holds",
    );
}

#[test]
fn each_time_has_the_unit_of_its_name() {
    let write = r#""start_ms":1000,"end_ns":1002000000"#;
    assert_verdict_and_message(
        &missed_write(write, r#""start_ms":1003,"end_ns":1004000000"#),
        "",
        Invalid,
        "",
    );
    assert_verdict_and_message(
        &missed_write(write, r#""start_ms":1001,"end_ns":1004000000"#),
        "",
        Valid,
        "",
    );
}

#[test]
fn a_duration_counts_where_its_unit_is_known() {
    let write = r#""start_us":1000,"took_ms":2"#;
    assert_verdict_and_message(
        &missed_write(write, r#""start_us":3001,"took_ms":1"#),
        "",
        Invalid,
        "",
    );
    assert_verdict_and_message(
        &missed_write(write, r#""start_us":2999,"took_ms":1"#),
        "",
        Valid,
        "",
    );
    let bare = missed_write(r#""start":100,"duration":2"#, r#""start":200,"duration":2"#);
    let error =
        read_interpretations(bare.as_bytes(), None, &ReadOptions::default(), None).unwrap_err();
    assert!(error.to_string().contains("`--fields duration=duration`"), "{error}");
    assert_verdict_and_message(&bare, "--fields duration=duration", Invalid, "");
    assert_verdict_and_message(&bare, "--fields ignore=duration", Valid, "");
}

#[test]
fn the_maximum_of_a_numeric_type_as_end_time_means_no_completion() {
    let with_times = |end: &str, last: &str| {
        let read = format!(r#""start":3,"end":{end}"#);
        missed_write(r#""start":1,"end":2"#, &read) + &operation_lines(&[(0, "read", "1", last)])
    };
    let early = r#""start":4,"end":5"#;
    for never in ["2147483647", "4294967295", "9007199254740991", "1.7976931348623157e308"] {
        assert_verdict_and_message(&with_times(never, early), "", Valid, "");
    }
    assert_verdict_and_message(&with_times("2147483646", early), "", Invalid, "");
    // If another time is larger, the value is an ordinary time.
    assert_verdict_and_message(
        &with_times("2147483647", r#""start":4,"end":2147483650"#),
        "",
        Invalid,
        "",
    );
}

#[test]
fn no_level_in_real_time_holds_without_both_times() {
    for time in ["start", "end"] {
        let [first, second] = [1, 2].map(|number| format!(r#""{time}":{number}"#));
        assert_verdict_and_message(
            &missed_write(&first, &second),
            "--level strong-ser",
            Unknown,
            "real-time order is unknown",
        );
        assert_verdict_and_message(&missed_write(&first, &second), "--level ser", Valid, "holds");
        let steps = operation_lines(&[
            (0, "txn", r#"[["w","x",1]]"#, &first),
            (1, "txn", r#"[["r","x",null]]"#, &second),
        ]);
        for options in ["--level strong-si", "--model kv"] {
            assert_verdict_and_message(&steps, options, Unknown, "real-time order is unknown");
        }
    }
}

#[test]
fn put_means_enqueue_in_a_history_with_dequeues() {
    let with_taken = |taken| {
        let put = (0, "put", "1", r#""start":1,"end":2"#);
        operation_lines(&[put, (0, "take", taken, r#""start":3,"end":4"#)])
    };
    assert_verdict_and_message(&with_taken("1"), "--fields dequeue=take", Valid, "queue");
    assert_verdict_and_message(&with_taken("2"), "--fields dequeue=take", Invalid, "queue");
}
