//! Tests the heuristics that interpret external histories, each with histories on which it must and
//! must not fire.

use crate::check::{CheckOptions, CheckResult, NodeTraceAvailability};
use crate::files::check_interpretations;
use crate::formats::{EdnValue, EventOrder, ReadOptions, read_interpretations};
use crate::model::ModelChoice;
use crate::verdict::Verdict::{self, Invalid, Unknown, Vacuous, Valid};

pub(super) fn check_text(
    text: &str,
    init: Option<&str>,
    order: Option<EventOrder>,
    model: Option<ModelChoice>,
) -> CheckResult {
    let options = ReadOptions {
        initial: init.map(|init| EdnValue::parse(init).unwrap()),
        ..ReadOptions::default()
    };
    let read = read_interpretations(text.as_bytes(), None, &options, order)
        .unwrap_or_else(|error| panic!("{error}\n{text}"));
    let check_options = CheckOptions { model, ..CheckOptions::default() };
    check_interpretations(
        &read.interpretations,
        NodeTraceAvailability::Missing,
        &check_options,
        None,
    )
}

/// Builds sequential operations as EDN from `(process, f, argument, type, result)` tuples.
pub(super) fn sequential_edn(operations: &[(u32, &str, &str, &str, &str)]) -> String {
    let each = operations.iter().map(|(process, f, argument, kind, returned)| {
        format!(
            "{{:process {process} :type :invoke :f :{f} :value {argument}}} {{:process {process} :type :{kind} :f :{f} :value {returned}}}\n"
        )
    });
    each.collect()
}

#[track_caller]
pub(super) fn assert_verdict(operations: &[(u32, &str, &str, &str, &str)], expected: Verdict) {
    let result = check_text(&sequential_edn(operations), None, None, None);
    assert_eq!(result.verdict, expected, "{operations:?}\n{:#?}", result.findings);
}

/// Returns the message of the decisive finding, or an empty string if there is none.
pub(super) fn decisive_message(result: &CheckResult) -> &str {
    result.most_severe_finding().map_or("", |finding| &finding.message)
}

#[test]
fn a_lock_that_was_refused_changed_nothing_and_proves_nothing() {
    assert_verdict(
        &[
            (0, "acquire", "nil", "ok", "true"),
            (1, "acquire", "nil", "ok", "false"),
            (0, "release", "nil", "ok", "true"),
            // The attempt may have timed out although the lock was free.
            (1, "acquire", "nil", "ok", "false"),
        ],
        Valid,
    );
    // Both clients hold the lock, which is a violation only if the model has no leases.
    for answer in ["true", "nil"] {
        let both = [(0, "acquire", "nil", "ok", answer), (1, "acquire", "nil", "ok", answer)];
        assert_eq!(
            check_text(&sequential_edn(&both), None, None, Some(ModelChoice::Mutex)).verdict,
            Invalid
        );
        assert_verdict(&both, Unknown);
    }
}

#[test]
fn a_compare_and_set_that_returned_false_was_refused_unless_registers_hold_booleans() {
    let refused = [
        (0, "write", "1", "ok", "1"),
        (0, "cas", "[1 2]", "ok", "false"),
        (0, "read", "nil", "ok", "1"),
    ];
    assert_verdict(&refused, Valid);
    assert_verdict(&[refused[0], (0, "cas", "[1 2]", "ok", "true"), refused[2]], Invalid);
    // The 3 may be the value that the `cas` found or a revision of the store.
    assert_verdict(&[refused[0], (0, "cas", "[5 2]", "ok", "3"), refused[2]], Unknown);
    assert_verdict(
        &[refused[0], (0, "cas", "[1 2]", "ok", "\"OK\""), (0, "read", "nil", "ok", "2")],
        Valid,
    );
    let with_booleans = [
        (0, "write", "false", "ok", "false"),
        (0, "cas", "[false true]", "ok", "false"),
        (0, "read", "nil", "ok", "true"),
    ];
    assert_verdict(&with_booleans, Unknown);
    let read = |seen| (0, "read", "nil", "ok", seen);
    assert_verdict(&[with_booleans[0], read("false"), with_booleans[1], read("7")], Invalid);
}

#[test]
fn a_number_that_an_increment_returned_is_the_old_or_the_new_value_throughout() {
    let inc = |process, returned| (process, "inc", "nil", "ok", returned);
    assert_verdict(&[inc(0, "1"), inc(1, "2"), inc(1, "2")], Invalid);
    assert_verdict(&[inc(0, "1"), inc(1, "2"), (0, "read", "nil", "ok", "2")], Valid);
    assert_verdict(&[inc(0, "0"), inc(1, "1"), (0, "read", "nil", "ok", "2")], Valid);
    assert_verdict(&[inc(0, "0"), inc(1, "2"), (0, "read", "nil", "ok", "2")], Invalid);
    // The counter goes to 1, back to 0, and to 1 again.
    assert_verdict(
        &[inc(0, "1"), (0, "dec", "nil", "ok", "0"), inc(1, "1"), (0, "read", "nil", "ok", "1")],
        Valid,
    );
    // A result that only echoes the argument carries no information.
    let add = |process| (process, "add", "1", "ok", "1");
    assert_verdict(&[add(0), add(1), (0, "read", "nil", "ok", "2")], Valid);
}

#[test]
fn an_argument_may_name_either_the_lock_or_its_owner() {
    let acquires =
        |one, other| [(0, "acquire", one, "ok", one), (1, "acquire", other, "ok", other)];
    assert_verdict(&acquires("\"alice\"", "\"bob\""), Unknown);
    assert!(
        decisive_message(&check_text(
            &sequential_edn(&acquires("\"alice\"", "\"bob\"")),
            None,
            None,
            None
        ))
        .contains("--independent")
    );
    let one_name = sequential_edn(&acquires("\"lock-a\"", "\"lock-a\""));
    assert_eq!(check_text(&one_name, None, None, Some(ModelChoice::Mutex)).verdict, Invalid);
    let released = [
        (0, "acquire", "\"a\"", "ok", "\"a\""),
        (0, "release", "\"a\"", "ok", "\"a\""),
        (1, "acquire", "\"b\"", "ok", "\"b\""),
    ];
    assert_verdict(&released, Valid);
}

#[test]
fn values_are_key_tuples_if_a_read_names_a_key() {
    let tuples = [
        (0, "write", "[:x 1]", "ok", "[:x 1]"),
        (0, "write", "[:y 2]", "ok", "[:y 2]"),
        (1, "read", "[:x nil]", "ok", "[:x 1]"),
    ];
    assert_verdict(&tuples, Valid);
    assert_verdict(&[tuples[0], (1, "cas", "[:x 1 5]", "ok", "[:x 1 5]"), tuples[2]], Invalid);
    // This may be a single register that holds pairs.
    assert_verdict(&[tuples[0], tuples[1], (1, "read", "nil", "ok", "[:x 1]")], Unknown);
    assert_verdict(
        &[tuples[0], (0, "write", "[:x 2]", "ok", "[:x 2]"), (1, "read", "nil", "ok", "[:x 1]")],
        Invalid,
    );
}

#[test]
fn transactions_are_known_by_their_shape() {
    let skew = [
        (0, "write", "[[:w 1 5]]", "ok", "[[:w 1 5]]"),
        (1, "read", "[[:r 1 nil] [:r 2 nil]]", "ok", "[[:r 1 5] [:r 2 nil]]"),
    ];
    assert_verdict(&skew, Valid);
    // A stale read violates only some isolation levels, and none was specified.
    assert_verdict(&[skew[0], (1, "read", "[[:r 1 nil]]", "ok", "[[:r 1 nil]]")], Unknown);
    assert_verdict(
        &[
            (0, "x", "[[:append 1 5]]", "ok", "[[:append 1 5]]"),
            (1, "x", "[[:r 1 nil]]", "ok", "[[:r 1 [5]]]"),
        ],
        Valid,
    );
    assert_verdict(
        &[
            (0, "x", "[[:append 1 5]]", "ok", "[[:append 1 5]]"),
            (1, "x", "[[:r 1 nil]]", "ok", "[[:r 1 []]]"),
        ],
        Unknown,
    );
    // A register whose values look like transactions is recognised by its reads, which are invoked
    // without micro-operations.
    let register = [skew[0], (1, "read", "nil", "ok", "[[:w 1 5]]")];
    assert_verdict(&register, Valid);
    assert_verdict(&[register[0], (1, "read", "nil", "ok", "nil")], Invalid);
}

/// Two writes of 5 make the read ambiguous. A later read of the initial state is merely stale.
#[test]
fn values_written_twice_cause_no_false_positive_at_weaker_levels() {
    let twice = [
        (0, "txn", "[[:w 1 5]]", "ok", "[[:w 1 5]]"),
        (0, "txn", "[[:w 1 5]]", "ok", "[[:w 1 5]]"),
        (1, "txn", "[[:r 1 nil]]", "ok", "[[:r 1 5]]"),
    ];
    assert_verdict(&twice, Valid);
    let stale = [&twice[..], &[(1, "txn", "[[:r 1 nil]]", "ok", "[[:r 1 nil]]")]].concat();
    assert_verdict(&stale, Unknown);
    let at = |level: &str| {
        let understood = read_interpretations(
            sequential_edn(&stale).as_bytes(),
            None,
            &ReadOptions::default(),
            None,
        )
        .unwrap();
        let level = Some(level.parse().unwrap());
        let all = understood.interpretations;
        check_interpretations(&all, NodeTraceAvailability::Missing, &CheckOptions::default(), level)
            .verdict
    };
    assert_eq!((at("si"), at("strong-ser")), (Valid, Invalid));
}

#[test]
fn the_initial_value_is_not_guessed() {
    let begins_at_zero = [
        (0, "read", "nil", "ok", "0"),
        (1, "write", "64", "ok", "64"),
        (0, "read", "nil", "ok", "64"),
    ];
    let result = check_text(&sequential_edn(&begins_at_zero), None, None, None);
    assert_eq!(result.verdict, Unknown);
    assert!(decisive_message(&result).contains("`--init 0`"), "{}", decisive_message(&result));
    assert_eq!(check_text(&sequential_edn(&begins_at_zero), Some("0"), None, None).verdict, Valid);
    assert_eq!(
        check_text(&sequential_edn(&begins_at_zero), Some("nil"), None, None).verdict,
        Invalid
    );
    // This history is invalid for every initial value.
    assert_verdict(&[begins_at_zero[0], begins_at_zero[1], (0, "read", "nil", "ok", "0")], Invalid);
    // The same holds inside a transaction.
    let txn = [
        (0, "txn", "[[:r 1 nil] [:w 2 3]]", "ok", "[[:r 1 0] [:w 2 3]]"),
        (0, "txn", "[[:r 2 nil]]", "ok", "[[:r 2 3]]"),
    ];
    assert_verdict(&txn, Unknown);
    assert_eq!(check_text(&sequential_edn(&txn), Some("0"), None, None).verdict, Valid);
    let stale = check_text(
        &sequential_edn(&[(1, "write", "64", "ok", "64"), (0, "read", "nil", "ok", "0")]),
        Some("0"),
        None,
        None,
    );
    let witness = stale.witness.unwrap().text();
    assert!(witness.contains("read -> 0") && !witness.contains("null"), "{witness}");
}

#[test]
fn a_history_without_observations_is_vacuous() {
    assert_verdict(&[(0, "write", "1", "ok", "1"), (1, "read", "nil", "fail", "nil")], Vacuous);
    assert_verdict(&[(0, "enqueue", "1", "ok", "1")], Vacuous);
    assert_verdict(&[(0, "add", "1", "ok", "1"), (1, "read", "nil", "info", "nil")], Vacuous);
    assert_verdict(&[(0, "txn", "[[:w 1 1]]", "ok", "[[:w 1 1]]")], Vacuous);
    assert_verdict(&[(0, "acquire", "nil", "ok", "nil")], Valid);
    assert_verdict(&[(0, "write", "1", "ok", "1"), (0, "cas", "[1 2]", "ok", "[1 2]")], Valid);
}

#[test]
fn a_model_guessed_from_reads_alone_reports_no_violation() {
    let bank = [(0, "read", "nil", "ok", "{0 10 1 5}"), (1, "read", "nil", "ok", "{0 9 1 6}")];
    assert_verdict(&bank, Unknown);
    let register =
        check_text(&sequential_edn(&bank), Some("nil"), None, Some(ModelChoice::Register));
    assert_eq!(register.verdict, Invalid);
}

const PAIRS: &str = r#"{"time":100,"type":"invoke","process":0,"f":"write","value":11}
{"time":900,"type":"ok","process":0,"f":"write","value":11}
{"time":200,"type":"invoke","process":1,"f":"write","value":22}
{"time":1000,"type":"ok","process":1,"f":"write","value":22}
{"time":1100,"type":"invoke","process":2,"f":"read"}
{"time":1150,"type":"invoke","process":3,"f":"read"}
{"time":1200,"type":"ok","process":2,"f":"read","value":11}
{"time":1250,"type":"fail","process":3,"f":"read"}"#;

#[test]
fn conflicting_time_order_and_line_order_are_both_checked() {
    let lines = PAIRS
        .replace("\"time\"", ":time")
        .replace("\"type\":\"", ":type :")
        .replace("\"process\"", ":process");
    let as_edn = lines
        .replace("\"f\":\"", ":f :")
        .replace("\"value\"", ":value")
        .replace(['"', ','], " ")
        .replace(":time:", ":time ");
    let as_edn = as_edn.replace(":process:", ":process ").replace(":value:", ":value ");
    for text in [PAIRS, as_edn.as_str()] {
        let result = check_text(text, None, None, None);
        assert_eq!(result.verdict, Unknown, "{text}");
        assert!(decisive_message(&result).contains("--order"), "{}", decisive_message(&result));
        assert_eq!(check_text(text, None, Some(EventOrder::Time), None).verdict, Valid);
        let by_lines = check_text(text, None, Some(EventOrder::Lines), None);
        assert_eq!(by_lines.verdict, Invalid);
        let witness = by_lines.witness.unwrap().text();
        assert!(
            witness.contains("0.000000200 s") && witness.contains("0.000000900 s"),
            "the file's own times: {witness}"
        );
    }
    // Both orders give the same verdict, so there is no ambiguity.
    let valid = PAIRS.replace(
        "\"process\":2,\"f\":\"read\",\"value\":11",
        "\"process\":2,\"f\":\"read\",\"value\":22",
    );
    assert_eq!(check_text(&valid, None, None, None).verdict, Valid);
    let nonsense = PAIRS.replace("\"f\":\"read\",\"value\":11", "\"f\":\"read\",\"value\":null");
    assert_eq!(check_text(&nonsense, None, None, None).verdict, Invalid);
}

#[test]
fn any_named_process_that_invokes_is_a_client() {
    let lines = |clients: [&str; 3]| {
        let [writer, reader, other] = clients;
        format!(
            r#"{{"time":1,"type":"invoke","process":{writer},"f":"write","value":1}}
{{"time":2,"type":"ok","process":{writer},"f":"write","value":1}}
{{"time":3,"type":"info","process":{other},"f":"look","value":"here"}}
{{"time":4,"type":"invoke","process":{reader},"f":"read"}}
{{"time":5,"type":"ok","process":{reader},"f":"read","value":null}}"#
        )
    };
    for clients in
        [["\"alice\"", "1", "\"eve\""], ["\"0\"", "\"bob\"", "7"], ["3", "4", "\"alice\""]]
    {
        let result = check_text(&lines(clients), None, None, None);
        assert_eq!(result.verdict, Invalid, "{clients:?}");
        let witness = result.witness.unwrap().sentence;
        assert!(
            witness.contains(&format!("process {}", clients[1].trim_matches('"'))),
            "{witness}"
        );
    }
    assert_eq!(
        check_text(&lines(["\"nemesis\"", "1", "2"]), None, None, None).verdict,
        Valid,
        "a nemesis writes nothing"
    );
    // After an unknown outcome, a named client continues as a new process, and its first operation
    // stays indeterminate.
    let goes_on = r#"{"time":1,"type":"invoke","process":"alice","f":"write","value":1}
{"time":2,"type":"info","process":"alice","f":"write","value":1}
{"time":3,"type":"invoke","process":"alice","f":"read"}
{"time":4,"type":"ok","process":"alice","f":"read","value":null}
{"time":5,"type":"invoke","process":"alice","f":"read"}
{"time":6,"type":"ok","process":"alice","f":"read","value":1}"#;
    assert_eq!(check_text(goes_on, None, None, None).verdict, Valid);
}

#[test]
fn registers_may_have_held_different_values_before_the_recording_began() {
    let line = |key: &str, time: u64, kind: &str, f: &str, value: &str| {
        format!(
            "{{\"time\":{time},\"type\":\"{kind}\",\"process\":0,\"f\":\"{f}\",\"key\":\"{key}\",\"value\":{value}}}\n"
        )
    };
    let both = |key: &str, time: u64, f: &str, value: &str| {
        line(key, time, "invoke", f, value) + &line(key, time + 1, "ok", f, value)
    };
    let loaded = both("a", 1, "read", "10")
        + &both("b", 3, "read", "20")
        + &both("a", 5, "write", "11")
        + &both("a", 7, "read", "11");
    let result = check_text(&loaded, None, None, None);
    assert_eq!(result.verdict, Unknown, "{:#?}", result.findings);
    assert!(
        decisive_message(&result).contains(
            "if the values were written before the history began, record those writes too"
        ),
        "{}",
        decisive_message(&result)
    );
    // Whatever `a` held, it was overwritten.
    let stale = loaded + &both("a", 9, "read", "10");
    assert_eq!(check_text(&stale, None, None, None).verdict, Invalid);
}

#[test]
fn reading_the_value_of_a_failed_write_is_invalid() {
    assert_verdict(&[(0, "write", "5", "fail", "5"), (1, "read", "nil", "ok", "5")], Invalid);
}

#[test]
fn transactions_need_no_name_and_other_operations_do() {
    let lines = "{\"time\":1,\"type\":\"invoke\",\"process\":0,\"value\":[[\"w\",\"x\",1]]}
{\"time\":2,\"type\":\"ok\",\"process\":0,\"value\":[[\"w\",\"x\",1]]}
{\"time\":3,\"type\":\"invoke\",\"process\":0,\"value\":[[\"r\",\"x\",null]]}
{\"time\":4,\"type\":\"ok\",\"process\":0,\"value\":[[\"r\",\"x\",1]]}";
    assert_eq!(check_text(lines, None, None, None).verdict, Valid);
    let register = "{\"time\":1,\"type\":\"invoke\",\"process\":0,\"value\":1}\n{\"time\":2,\"type\":\"ok\",\"process\":0,\"value\":1}";
    let error = read_interpretations(register.as_bytes(), None, &ReadOptions::default(), None)
        .unwrap_err()
        .to_string();
    assert_eq!(
        error,
        "line 1: invalid operation: missing field `f`, which gives the operation's function, such \
         as `read` or `write`"
    );
}

#[test]
fn store_specific_results_are_understood_or_reported_as_ambiguous() {
    // Results may be fencing tokens, the 1 and 0 of a script, or revisions.
    assert_verdict(
        &[
            (0, "acquire", "nil", "ok", "7"),
            (0, "release", "nil", "ok", "nil"),
            (1, "acquire", "nil", "ok", "8"),
        ],
        Valid,
    );
    assert_verdict(&[(0, "acquire", "nil", "ok", "1"), (1, "acquire", "nil", "ok", "0")], Unknown);
    assert_verdict(&[(0, "write", "1", "ok", "\"OK\""), (0, "read", "nil", "ok", "1")], Valid);
    assert_verdict(&[(0, "write", "1", "ok", "5"), (0, "read", "nil", "ok", "1")], Unknown);
    // Additions that echo their argument carry no result, even when increments return one.
    assert_verdict(
        &[(0, "inc", "nil", "ok", "1"), (1, "add", "-1", "ok", "-1"), (2, "inc", "nil", "ok", "1")],
        Valid,
    );
    let twice = sequential_edn(&[(0, "inc", "nil", "ok", "1"), (2, "inc", "nil", "ok", "1")]);
    assert_eq!(check_text(&twice, None, None, Some(ModelChoice::Counter)).verdict, Invalid);
}

#[test]
fn a_counter_may_begin_with_another_number() {
    let counted = [
        (0, "read", "nil", "ok", "100"),
        (0, "add", "1", "ok", "1"),
        (1, "read", "nil", "ok", "101"),
    ];
    let open = check_text(&sequential_edn(&counted), None, None, None);
    assert_eq!(open.verdict, Unknown);
    assert!(decisive_message(&open).contains("`--init 100`"), "{}", decisive_message(&open));
    assert_eq!(check_text(&sequential_edn(&counted), Some("0"), None, None).verdict, Invalid);
    assert_eq!(check_text(&sequential_edn(&counted), Some("100"), None, None).verdict, Valid);
    assert_eq!(check_text(&sequential_edn(&counted), Some("99"), None, None).verdict, Invalid);
    assert_verdict(&[counted[0], counted[1], counted[0]], Invalid);
}

#[test]
fn equal_times_are_ordered_by_lines_or_treated_as_concurrent() {
    let lines = "{\"time\":5,\"type\":\"invoke\",\"process\":0,\"f\":\"write\",\"value\":1}
{\"time\":7,\"type\":\"ok\",\"process\":0,\"f\":\"write\",\"value\":1}
{\"time\":7,\"type\":\"invoke\",\"process\":1,\"f\":\"read\",\"value\":null}
{\"time\":9,\"type\":\"ok\",\"process\":1,\"f\":\"read\",\"value\":null}";
    assert_eq!(check_text(lines, None, None, None).verdict, Unknown);
    assert_eq!(check_text(lines, None, Some(EventOrder::Time), None).verdict, Valid);
    assert_eq!(check_text(lines, None, Some(EventOrder::Lines), None).verdict, Invalid);
}

#[test]
fn a_null_that_was_read_is_a_value_where_registers_begin_with_another() {
    let lines = "{\"time\":1,\"type\":\"invoke\",\"process\":0,\"f\":\"write\",\"value\":1}
{\"time\":2,\"type\":\"ok\",\"process\":0,\"f\":\"write\",\"value\":1}
{\"time\":3,\"type\":\"invoke\",\"process\":1,\"f\":\"read\",\"value\":null}
{\"time\":4,\"type\":\"ok\",\"process\":1,\"f\":\"read\",\"value\":null}";
    assert_eq!(check_text(lines, Some("0"), None, None).verdict, Invalid);
}

#[test]
fn a_membership_test_may_return_0_or_1() {
    let has = |answer| (1, "contains", "5", "ok", answer);
    let add = (0, "add", "5", "ok", "5");
    assert_verdict(&[has("0"), add, has("1")], Valid);
    assert_verdict(&[add, has("0")], Invalid);
    assert_verdict(&[add, has("2")], Unknown);
}

#[test]
fn a_field_of_an_unknown_name_may_be_the_key() {
    let sold = |second: &str, seen: u32| {
        let rows = [("write", "tea", 3), ("write", second, 4), ("read", "tea", seen)];
        let line = |(index, (f, sku, value)): (usize, (&str, &str, u32))| {
            let line = |offset: usize, kind: &str, value: u32| {
                let time = 2 * index + offset;
                format!(
                    r#"{{"time":{time},"type":"{kind}","process":0,"f":"{f}","sku":"{sku}","value":{value}}}"#
                )
            };
            line(0, "invoke", value) + "\n" + &line(1, "ok", value) + "\n"
        };
        let text: String = rows.into_iter().enumerate().map(line).collect();
        check_text(&text, None, None, None)
    };
    let result = sold("milk", 3);
    let explanation = decisive_message(&result);
    assert_eq!(result.verdict, Unknown, "{explanation}");
    assert!(
        explanation.contains("`sku` means; without it, the verdict is invalid"),
        "{explanation}"
    );
    assert_eq!(super::offered_option(&result), "`--fields key=sku`");
    assert_eq!(sold("milk", 9).verdict, Unknown);
    // A constant field is harmless.
    assert_eq!(sold("tea", 3).verdict, Invalid);
    // One read of another `sku`'s value may be the store's mistake.
    assert_eq!(sold("milk", 4).verdict, Unknown);
}

#[test]
fn a_counter_in_transactions_may_begin_with_any_number() {
    let counted = |first: &str, second: &str| {
        sequential_edn(&[
            (0, "txn", "[[:inc :c nil]]", "ok", first),
            (1, "txn", "[[:inc :c nil]]", "ok", second),
        ])
    };
    let later = counted("[[:inc :c 8]]", "[[:inc :c 9]]");
    let undecided = check_text(&later, None, None, None);
    assert_eq!(undecided.verdict, Unknown, "{:#?}", undecided.findings);
    assert!(
        decisive_message(&undecided).contains("`--init 7`"),
        "{}",
        decisive_message(&undecided)
    );
    assert_eq!(check_text(&later, Some("7"), None, None).verdict, Valid);
    assert_eq!(check_text(&later, Some("nil"), None, None).verdict, Invalid);
    // One addition was lost, whatever the initial value.
    let lost = check_text(&counted("[[:inc :c 8]]", "[[:inc :c 8]]"), None, None, None);
    let explanation = format!("{:?}", lost.findings);
    assert!(
        lost.verdict == Unknown && explanation.contains("specify it with `--promises`"),
        "{explanation}"
    );
    assert_eq!(
        check_text(&counted("[[:inc :c 1]]", "[[:inc :c 2]]"), None, None, None).verdict,
        Valid
    );
}

#[test]
fn what_an_increment_returns_can_be_named() {
    let text = sequential_edn(&[
        (0, "txn", "[[:inc :c 4] [:r :c nil]]", "ok", "[[:inc :c 4] [:r :c 4]]"),
        (1, "txn", "[[:inc :c 2] [:r :c nil]]", "ok", "[[:inc :c 2] [:r :c 6]]"),
    ]);
    let undecided = check_text(&text, None, None, None);
    assert_eq!(undecided.verdict, Unknown, "{:#?}", undecided.findings);
    let explanation = format!("{:?}", undecided.findings);
    assert!(
        explanation.contains("`--model plain-counter`")
            && explanation.contains("`--model counter`")
    );
    let verdict = |model| check_text(&text, None, None, Some(model)).verdict;
    assert_eq!(verdict(ModelChoice::PlainCounter), Valid);
    assert_eq!(verdict(ModelChoice::Counter), Invalid);
    // A level also applies together with a model, but non-transactional counters have no levels.
    let at_level = |text: &str| {
        let read =
            read_interpretations(text.as_bytes(), None, &ReadOptions::default(), None).unwrap();
        let check_options =
            CheckOptions { model: Some(ModelChoice::PlainCounter), ..CheckOptions::default() };
        let level = Some("ser".parse().unwrap());
        check_interpretations(
            &read.interpretations,
            NodeTraceAvailability::Missing,
            &check_options,
            level,
        )
        .verdict
    };
    assert_eq!(at_level(&text), Valid);
    assert_eq!(
        at_level(&sequential_edn(&[(0, "inc", "1", "ok", "1"), (0, "read", "nil", "ok", "1")])),
        Unknown
    );
}

#[test]
fn a_dequeue_that_fails_with_empty_observes_an_empty_queue() {
    let queue = |error: &str| {
        format!(
            "{}{{:process 1 :type :invoke :f :dequeue :value nil}} {{:process 1 :type :fail :f :dequeue :value nil :error {error}}}\n",
            sequential_edn(&[(0, "enqueue", "5", "ok", "5")])
        )
    };
    let verdict =
        |error: &str| check_text(&queue(error), None, None, Some(ModelChoice::TotalQueue)).verdict;
    assert_eq!(verdict(":empty"), Invalid);
    assert_eq!(verdict("\"queue exhausted\""), Invalid);
    assert_eq!(verdict(":connection-refused"), Vacuous);
}
