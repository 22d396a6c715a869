//! Tests which order the timestamps of other recorders do and do not establish.

use super::answers::check;
use crate::formats::{ReadOptions, understand};
use crate::verdict::Verdict::{Invalid, Unknown, Valid};

/// Builds one JSON line per operation from `(client, f, value, time fields)`.
fn lines(operations: &[(u32, &str, &str, &str)]) -> String {
    let line = |(client, f, value, times): &(u32, &str, &str, &str)| {
        format!("{{\"client\":{client},\"op\":\"{f}\",\"value\":{value},{times}}}\n")
    };
    operations.iter().map(line).collect()
}

/// Builds a write of 1 and another client's read of null, with the given time fields.
fn missed(write: &str, read: &str) -> String {
    lines(&[(0, "write", "1", write), (1, "read", "null", read)])
}

#[test]
fn a_client_that_does_several_things_at_once_still_sees_what_it_has_finished() {
    let of = |last| {
        let read = (0, "read", "null", r#""start":1,"end":3"#);
        lines(&[read, (0, "write", "2", r#""start":2,"end":6"#), (0, "read", "null", last)])
    };
    check(&of(r#""start":7,"end":8"#), "--level sequential", Invalid, "is violated");
    check(&of(r#""start":5,"end":8"#), "--level sequential", Valid, "holds");
}

#[test]
fn each_time_has_the_unit_of_its_name() {
    let write = r#""start_ms":1000,"end_ns":1002000000"#;
    check(&missed(write, r#""start_ms":1003,"end_ns":1004000000"#), "", Invalid, "");
    check(&missed(write, r#""start_ms":1001,"end_ns":1004000000"#), "", Valid, "");
}

#[test]
fn a_duration_counts_where_its_unit_is_known() {
    let write = r#""start_us":1000,"took_ms":2"#;
    check(&missed(write, r#""start_us":3001,"took_ms":1"#), "", Invalid, "");
    check(&missed(write, r#""start_us":2999,"took_ms":1"#), "", Valid, "");
    let bare = missed(r#""start":100,"duration":2"#, r#""start":200,"duration":2"#);
    let asked = understand(bare.as_bytes(), &ReadOptions::default(), None).unwrap_err();
    assert!(asked.to_string().contains("`--fields duration=duration`"), "{asked}");
    check(&bare, "--fields duration=duration", Invalid, "");
    check(&bare, "--fields ignore=duration", Valid, "");
}

#[test]
fn the_largest_number_of_any_type_says_that_nothing_returned() {
    let of = |end: &str, last: &str| {
        let read = format!(r#""start":3,"end":{end}"#);
        missed(r#""start":1,"end":2"#, &read) + &lines(&[(0, "read", "1", last)])
    };
    let early = r#""start":4,"end":5"#;
    for never in ["2147483647", "4294967295", "9007199254740991", "1.7976931348623157e308"] {
        check(&of(never, early), "", Valid, "");
    }
    check(&of("2147483646", early), "", Invalid, "");
    // If another time is larger, the value is an ordinary time.
    check(&of("2147483647", r#""start":4,"end":2147483650"#), "", Invalid, "");
}

#[test]
fn no_level_in_real_time_holds_without_both_times() {
    for time in ["start", "end"] {
        let [first, second] = [1, 2].map(|number| format!(r#""{time}":{number}"#));
        check(
            &missed(&first, &second),
            "--level strong-ser",
            Unknown,
            "real-time order is unknown",
        );
        check(&missed(&first, &second), "--level ser", Valid, "holds");
        let steps = lines(&[
            (0, "txn", r#"[["w","x",1]]"#, &first),
            (1, "txn", r#"[["r","x",null]]"#, &second),
        ]);
        for options in ["--level strong-si", "--model kv"] {
            check(&steps, options, Unknown, "real-time order is unknown");
        }
    }
}

#[test]
fn what_is_put_beside_a_dequeue_goes_into_a_queue() {
    let of = |taken| {
        let put = (0, "put", "1", r#""start":1,"end":2"#);
        lines(&[put, (0, "take", taken, r#""start":3,"end":4"#)])
    };
    check(&of("1"), "--fields dequeue=take", Valid, "queue");
    check(&of("2"), "--fields dequeue=take", Invalid, "queue");
}
