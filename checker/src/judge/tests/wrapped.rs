//! Tests clients that wrap or re-encode values. Each case is also tested with a real violation, and
//! with results that must be blamed on the store.

use super::meaning::{check, edn, judged, message};
use crate::formats::{ReadOptions, Spellings, understand};
use crate::judge::{Judging, Traces, judge_interpretations};
use crate::verdict::Verdict::{self, Invalid, Unknown, Valid};

type Row<'a> = (u32, &'a str, &'a str, &'a str, &'a str);

/// Asserts that the verdict is unknown and suggests `--values exact`, and that `--values alike`
/// gives the verdict `alike`.
#[track_caller]
fn decides(operations: &[Row<'_>], alike: Verdict) {
    let text = edn(operations);
    let judgement = judged(&text, None, None, None);
    let said = message(&judgement);
    assert_eq!(judgement.verdict, Unknown, "{text}{said}");
    assert!(said.contains("with `--values exact`"), "{text}{said}");
    assert_eq!(with(&text, Spellings::Alike), alike, "{text}");
}

fn with(text: &str, values: Spellings) -> Verdict {
    let options = ReadOptions { values: Some(values), ..ReadOptions::default() };
    let read = understand(text.as_bytes(), &options, None).expect("a history");
    judge_interpretations(&read.interpretations, Traces::Missing, &Judging::default()).verdict
}

fn write(value: &str) -> Row<'_> {
    (0, "write", value, "ok", value)
}

fn read(value: &str) -> Row<'_> {
    (1, "read", "nil", "ok", value)
}

#[test]
fn a_register_may_be_read_with_more_around_it() {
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
        decides(&[write("7"), read(one), write("8"), read(two)], Valid);
        check(&[write("7"), read(one), write("8"), read(one)], Invalid);
        // One read returns the value exactly as written, so the wrapped one is suspect.
        check(
            &[write("7"), read("7"), write("8"), read(two)],
            if two == r#""8\n""# { Unknown } else { Invalid },
        );
    }
    for [one, two] in
        [[r#""fig\n""#, r#""pea\n""#], [r#""b'fig'""#, r#""b'pea'""#], [r#""Zmln""#, r#""cGVh""#]]
    {
        let (fig, pea) = (write(r#""fig""#), write(r#""pea""#));
        decides(&[fig, read(one), pea, read(two)], Valid);
        check(&[fig, read(one), pea, read(one)], Invalid);
        check(&[fig, read(one), pea, read(pea.2)], Invalid);
    }
}

#[test]
fn a_register_that_holds_nothing_may_be_read_as_something_empty() {
    for empty in ["{:value nil}", "[]", r#""{\"value\":null}""#] {
        let text = edn(&[read(empty), write("7"), write("8")]);
        let judgement = judged(&text, Some("nil"), None, None);
        assert_eq!(judgement.verdict, Unknown, "{text}{:#?}", judgement.findings);
        check(&[write("7"), read(empty)], Invalid);
    }
    // Without any write, the model is ambiguous.
    let reads = edn(&[read("[]"), read("[]")]);
    assert!(message(&judged(&reads, None, None, None)).contains("--model"));
}

#[test]
fn a_text_may_be_read_as_the_numbers_of_its_bytes() {
    decides(&[write("71"), read("[55 49]"), write("72"), read("[55 50]")], Valid);
    check(&[write("71"), read("[55 49]"), write("72"), read("[55 49]")], Invalid);
    check(&[write("71"), read("[55 51]")], Unknown);
    assert_eq!(with(&edn(&[write("71"), read("[55 51]")]), Spellings::Alike), Invalid);
}

#[test]
fn values_that_are_written_as_they_are_read_have_nothing_around_them() {
    check(&[write("[7]"), read("[7]"), write("[8]"), read("[7]")], Invalid);
    for misfit in [&[write("7"), read("[8]")][..], &[write("7"), write("8"), read("[7 8]")]] {
        let judgement = judged(&edn(misfit), None, None, None);
        assert!(
            message(&judgement).contains("does not look like operations on a register"),
            "{misfit:?}"
        );
    }
    check(&[write(r#""a""#), read(r#""b""#)], Invalid);
    check(&[write("[7]"), read("[7]")], Valid);
}

#[test]
fn a_register_may_be_written_with_more_around_it() {
    let (one, two) = (write("{:value 7}"), write("{:value 8}"));
    decides(&[one, read("7"), two, read("8")], Valid);
    check(&[one, read("7"), two, read("7")], Invalid);
    check(&[one, read("{:value 7}"), two, read("8")], Invalid);
}

#[test]
fn a_write_may_return_its_value_with_more_around_it() {
    for (answer, seen) in [("{:value 7}", "{:value 7}"), (r#""7""#, r#""7""#), ("[7]", "[7]")] {
        decides(&[(0, "write", "7", "ok", answer), read(seen)], Valid);
        check(&[(0, "write", "7", "ok", answer), read("7")], Valid);
    }
    // The result may be the previous value.
    let other = edn(&[(0, "write", "7", "ok", "{:value 8}"), read("7")]);
    assert!(message(&judged(&other, None, None, None)).contains("`write` on line 1 returned"));
}

#[test]
fn it_is_unclear_which_of_two_fields_is_the_value() {
    let both = [write("7"), write("8"), read("{:a 7, :b 8}")];
    decides(&both, Unknown);
}

#[test]
fn what_registers_begin_with_is_read_with_as_much_around_it() {
    for (first, then) in [("{:value 0}", "{:value 1}"), (r#""0""#, r#""1""#)] {
        let text = edn(&[read(first), write("1"), read(then)]);
        let judgement = judged(&text, Some("0"), None, None);
        assert_eq!(judgement.verdict, Unknown, "{text}{:#?}", judgement.findings);
        assert!(message(&judgement).contains("valid with `--values alike`"), "{text}");
    }
}

#[test]
fn elements_may_come_out_with_more_around_them() {
    let put = |value| (0, "enqueue", value, "ok", value);
    let take = |value| (1, "dequeue", "nil", "ok", value);
    decides(&[put("7"), put("8"), take("{:id 7}"), take("{:id 8}")], Valid);
    check(&[put("7"), put("8"), take("{:id 7}"), take("{:id 7}")], Invalid);
    check(&[put("7"), put("8"), take("7"), take("{:id 8}")], Invalid);
    let add = |value| (0, "add", value, "ok", value);
    for [two, one] in [["[[7] [8]]", "[[7]]"], ["[{:id 7} {:id 8}]", "[{:id 7}]"]] {
        decides(&[add("7"), read(one), add("8"), read(two)], Valid);
        check(&[add("7"), read(one), add("8"), read(one)], Invalid);
    }
    check(&[add("7"), read("[7]"), add("8"), read("[7 [8]]")], Invalid);
}

#[test]
fn a_counter_may_return_its_number_with_more_around_it() {
    let inc = |value| (0, "inc", "nil", "ok", value);
    for [one, two] in [["{:n 1}", "{:n 2}"], [r#""1""#, r#""2""#]] {
        check(&[inc(one), inc(two), read(two)], Unknown);
        let text = edn(&[inc(one), inc(two), read(two)]);
        assert_eq!(with(&text, Spellings::Alike), Valid, "{text}");
        let text = edn(&[inc(one), inc(two), inc(two)]);
        assert_eq!(with(&text, Spellings::Alike), Invalid, "{text}");
    }
    check(&[inc("1"), inc("2"), read("1")], Invalid);
}

#[test]
fn transactions_may_read_with_more_around_a_value() {
    let txn = |step| (0, "txn", step, "ok", step);
    let reads = |seen| (1, "txn", "[[:r :x nil]]", "ok", seen);
    let (seven, eight) = (txn("[[:w :x 7]]"), txn("[[:w :x 8]]"));
    decides(&[seven, reads("[[:r :x {:v 7}]]"), eight, reads("[[:r :x {:v 8}]]")], Valid);
    decides(&[seven, reads("[[:r :x [7]]]"), eight, reads("[[:r :x [8]]]")], Valid);
    let mixed = edn(&[seven, reads("[[:r :x 7]]"), eight, reads("[[:r :x {:v 8}]]")]);
    assert!(!message(&judged(&mixed, None, None, None)).contains("--values"));
    // A key without appends may be read as an empty list.
    check(&[seven, reads("[[:r :y []]]"), reads("[[:r :x 7]]")], Valid);
    let (seven, eight) = (txn("[[:append :x 7]]"), txn("[[:append :x 8]]"));
    check(&[seven, reads("[[:r :y []]]")], Valid);
    decides(&[seven, eight, reads("[[:r :x [{:v 7} {:v 8}]]]")], Valid);
    check(&[seven, eight, reads("[[:r :x [7 {:v 8}]]]")], Invalid);
}
