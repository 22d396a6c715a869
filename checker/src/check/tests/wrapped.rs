//! Tests clients that wrap or re-encode values. Each case is also tested with a real violation, and
//! with results that must be blamed on the store.

use super::interpretation::{assert_verdict, check_text, decisive_message, sequential_edn};
use crate::check::{CheckOptions, NodeTraceAvailability};
use crate::files::check_interpretations;
use crate::formats::{ReadOptions, ValueEquality, read_interpretations};
use crate::verdict::Verdict::{self, Invalid, Unknown, Valid};

type WrappedValueRow<'a> = (u32, &'a str, &'a str, &'a str, &'a str);

/// Asserts that the verdict is unknown and suggests `--values exact`, and that `--values alike`
/// gives the verdict `alike`.
#[track_caller]
fn assert_values_option_decides(operations: &[WrappedValueRow<'_>], alike: Verdict) {
    let text = sequential_edn(operations);
    let result = check_text(&text, None, None, None);
    let explanation = decisive_message(&result);
    assert_eq!(result.verdict, Unknown, "{text}{explanation}");
    assert!(explanation.contains("with `--values exact`"), "{text}{explanation}");
    assert_eq!(verdict_with_values(&text, ValueEquality::Alike), alike, "{text}");
}

fn verdict_with_values(text: &str, values: ValueEquality) -> Verdict {
    let options = ReadOptions { values: Some(values), ..ReadOptions::default() };
    let read = read_interpretations(text.as_bytes(), None, &options, None).expect("a history");
    check_interpretations(
        &read.interpretations,
        NodeTraceAvailability::Missing,
        &CheckOptions::default(),
        None,
    )
    .verdict
}

fn write_row(value: &str) -> WrappedValueRow<'_> {
    (0, "write", value, "ok", value)
}

fn read_row(value: &str) -> WrappedValueRow<'_> {
    (1, "read", "nil", "ok", value)
}

#[test]
fn a_read_may_return_a_wrapped_value() {
    for [one, two] in [
        ["{:value 7}", "{:value 8}"],
        ["{:value 7, :version 1}", "{:value 8, :version 2}"],
        ["[7]", "[8]"],
        ["[[7]]", "[[8]]"],
        [r#""7\n""#, r#""8\n""#],
        [r#""{\"value\":7}""#, r#""{\"value\":8}""#],
        [r#"["7"]"#, r#"["8"]"#],
        // The value's text as a list of bytes.
        ["[55]", "[56]"],
    ] {
        assert_values_option_decides(
            &[write_row("7"), read_row(one), write_row("8"), read_row(two)],
            Valid,
        );
        assert_verdict(&[write_row("7"), read_row(one), write_row("8"), read_row(one)], Invalid);
        // One read returns the value exactly as written, so the wrapped one is suspect.
        assert_verdict(
            &[write_row("7"), read_row("7"), write_row("8"), read_row(two)],
            if two == r#""8\n""# { Unknown } else { Invalid },
        );
    }
    for [one, two] in
        [[r#""fig\n""#, r#""pea\n""#], [r#""b'fig'""#, r#""b'pea'""#], [r#""Zmln""#, r#""cGVh""#]]
    {
        let (fig, pea) = (write_row(r#""fig""#), write_row(r#""pea""#));
        assert_values_option_decides(&[fig, read_row(one), pea, read_row(two)], Valid);
        assert_verdict(&[fig, read_row(one), pea, read_row(one)], Invalid);
        assert_verdict(&[fig, read_row(one), pea, read_row(pea.2)], Invalid);
    }
}

#[test]
fn an_unwritten_register_may_be_read_as_an_empty_wrapper() {
    for empty in ["{:value nil}", "[]", r#""{\"value\":null}""#] {
        let text = sequential_edn(&[read_row(empty), write_row("7"), write_row("8")]);
        let result = check_text(&text, Some("nil"), None, None);
        assert_eq!(result.verdict, Unknown, "{text}{:#?}", result.findings);
        assert_verdict(&[write_row("7"), read_row(empty)], Invalid);
    }
    // Without any write, the model is ambiguous.
    let reads = sequential_edn(&[read_row("[]"), read_row("[]")]);
    assert!(decisive_message(&check_text(&reads, None, None, None)).contains("--model"));
}

#[test]
fn a_text_may_be_read_as_the_numbers_of_its_bytes() {
    assert_values_option_decides(
        &[write_row("71"), read_row("[55 49]"), write_row("72"), read_row("[55 50]")],
        Valid,
    );
    assert_verdict(
        &[write_row("71"), read_row("[55 49]"), write_row("72"), read_row("[55 49]")],
        Invalid,
    );
    assert_verdict(&[write_row("71"), read_row("[55 51]")], Unknown);
    assert_eq!(
        verdict_with_values(
            &sequential_edn(&[write_row("71"), read_row("[55 51]")]),
            ValueEquality::Alike
        ),
        Invalid
    );
}

#[test]
fn values_with_the_same_shape_in_writes_and_reads_are_not_unwrapped() {
    assert_verdict(
        &[write_row("[7]"), read_row("[7]"), write_row("[8]"), read_row("[7]")],
        Invalid,
    );
    for misfit in [
        &[write_row("7"), read_row("[8]")][..],
        &[write_row("7"), write_row("8"), read_row("[7 8]")],
    ] {
        let result = check_text(&sequential_edn(misfit), None, None, None);
        assert!(
            decisive_message(&result).contains("does not look like operations on a register"),
            "{misfit:?}"
        );
    }
    assert_verdict(&[write_row(r#""a""#), read_row(r#""b""#)], Invalid);
    assert_verdict(&[write_row("[7]"), read_row("[7]")], Valid);
}

#[test]
fn a_write_may_have_a_wrapped_argument() {
    let (one, two) = (write_row("{:value 7}"), write_row("{:value 8}"));
    assert_values_option_decides(&[one, read_row("7"), two, read_row("8")], Valid);
    assert_verdict(&[one, read_row("7"), two, read_row("7")], Invalid);
    assert_verdict(&[one, read_row("{:value 7}"), two, read_row("8")], Invalid);
}

#[test]
fn a_write_may_return_its_value_wrapped() {
    for (answer, seen) in [("{:value 7}", "{:value 7}"), (r#""7""#, r#""7""#), ("[7]", "[7]")] {
        assert_values_option_decides(&[(0, "write", "7", "ok", answer), read_row(seen)], Valid);
        assert_verdict(&[(0, "write", "7", "ok", answer), read_row("7")], Valid);
    }
    // The result may be the previous value.
    let other = sequential_edn(&[(0, "write", "7", "ok", "{:value 8}"), read_row("7")]);
    assert!(
        decisive_message(&check_text(&other, None, None, None))
            .contains("`write` on line 1 returned")
    );
}

#[test]
fn it_is_unclear_which_of_two_fields_is_the_value() {
    let both = [write_row("7"), write_row("8"), read_row("{:a 7, :b 8}")];
    assert_values_option_decides(&both, Unknown);
}

#[test]
fn the_initial_value_is_wrapped_like_other_values() {
    for (first, then) in [("{:value 0}", "{:value 1}"), (r#""0""#, r#""1""#)] {
        let text = sequential_edn(&[read_row(first), write_row("1"), read_row(then)]);
        let result = check_text(&text, Some("0"), None, None);
        assert_eq!(result.verdict, Unknown, "{text}{:#?}", result.findings);
        assert!(decisive_message(&result).contains("valid with `--values alike`"), "{text}");
    }
}

#[test]
fn queues_and_sets_may_return_wrapped_elements() {
    let put = |value| (0, "enqueue", value, "ok", value);
    let take = |value| (1, "dequeue", "nil", "ok", value);
    assert_values_option_decides(&[put("7"), put("8"), take("{:id 7}"), take("{:id 8}")], Valid);
    assert_verdict(&[put("7"), put("8"), take("{:id 7}"), take("{:id 7}")], Invalid);
    assert_verdict(&[put("7"), put("8"), take("7"), take("{:id 8}")], Invalid);
    let add = |value| (0, "add", value, "ok", value);
    for [two, one] in [["[[7] [8]]", "[[7]]"], ["[{:id 7} {:id 8}]", "[{:id 7}]"]] {
        assert_values_option_decides(&[add("7"), read_row(one), add("8"), read_row(two)], Valid);
        assert_verdict(&[add("7"), read_row(one), add("8"), read_row(one)], Invalid);
    }
    assert_verdict(&[add("7"), read_row("[7]"), add("8"), read_row("[7 [8]]")], Invalid);
}

#[test]
fn a_counter_may_return_a_wrapped_number() {
    let inc = |value| (0, "inc", "nil", "ok", value);
    for [one, two] in [["{:n 1}", "{:n 2}"], [r#""1""#, r#""2""#]] {
        assert_verdict(&[inc(one), inc(two), read_row(two)], Unknown);
        let text = sequential_edn(&[inc(one), inc(two), read_row(two)]);
        assert_eq!(verdict_with_values(&text, ValueEquality::Alike), Valid, "{text}");
        let text = sequential_edn(&[inc(one), inc(two), inc(two)]);
        assert_eq!(verdict_with_values(&text, ValueEquality::Alike), Invalid, "{text}");
    }
    assert_verdict(&[inc("1"), inc("2"), read_row("1")], Invalid);
}

#[test]
fn transactions_may_read_wrapped_values() {
    let txn = |step| (0, "txn", step, "ok", step);
    let reads = |seen| (1, "txn", "[[:r :x nil]]", "ok", seen);
    let (seven, eight) = (txn("[[:w :x 7]]"), txn("[[:w :x 8]]"));
    assert_values_option_decides(
        &[seven, reads("[[:r :x {:v 7}]]"), eight, reads("[[:r :x {:v 8}]]")],
        Valid,
    );
    assert_values_option_decides(
        &[seven, reads("[[:r :x [7]]]"), eight, reads("[[:r :x [8]]]")],
        Valid,
    );
    let mixed = sequential_edn(&[seven, reads("[[:r :x 7]]"), eight, reads("[[:r :x {:v 8}]]")]);
    assert!(!decisive_message(&check_text(&mixed, None, None, None)).contains("--values"));
    // A key without appends may be read as an empty list.
    assert_verdict(&[seven, reads("[[:r :y []]]"), reads("[[:r :x 7]]")], Valid);
    let (seven, eight) = (txn("[[:append :x 7]]"), txn("[[:append :x 8]]"));
    assert_verdict(&[seven, reads("[[:r :y []]]")], Valid);
    assert_values_option_decides(&[seven, eight, reads("[[:r :x [{:v 7} {:v 8}]]]")], Valid);
    assert_verdict(&[seven, eight, reads("[[:r :x [7 {:v 8}]]]")], Invalid);
}
