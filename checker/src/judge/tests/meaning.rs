//! Tests the heuristics that interpret external histories, each with histories on which it must and
//! must not fire.

use crate::formats::{EdnValue, Order, ReadOptions, understand};
use crate::judge::{Judgement, Judging, Traces, judge_interpretations, judge_interpretations_at};
use crate::model::ModelChoice;
use crate::verdict::Verdict::{self, Invalid, Unknown, Vacuous, Valid};

pub(super) fn judged(
    text: &str,
    init: Option<&str>,
    order: Option<Order>,
    model: Option<ModelChoice>,
) -> Judgement {
    let options = ReadOptions {
        initial: init.map(|init| EdnValue::parse(init).unwrap()),
        ..ReadOptions::default()
    };
    let read = understand(text.as_bytes(), &options, order)
        .unwrap_or_else(|error| panic!("{error}\n{text}"));
    let judging = Judging { model, ..Judging::default() };
    judge_interpretations(&read.interpretations, Traces::Missing, &judging)
}

/// Builds sequential operations as EDN from `(process, f, argument, type, result)` tuples.
pub(super) fn edn(operations: &[(u32, &str, &str, &str, &str)]) -> String {
    let each = operations.iter().map(|(process, f, argument, kind, returned)| {
        format!(
            "{{:process {process} :type :invoke :f :{f} :value {argument}}} {{:process {process} :type :{kind} :f :{f} :value {returned}}}\n"
        )
    });
    each.collect()
}

#[track_caller]
pub(super) fn check(operations: &[(u32, &str, &str, &str, &str)], expected: Verdict) {
    let judgement = judged(&edn(operations), None, None, None);
    assert_eq!(judgement.verdict, expected, "{operations:?}\n{:#?}", judgement.findings);
}

/// Returns the message of the decisive finding, or an empty string if there is none.
pub(super) fn message(judgement: &Judgement) -> &str {
    judgement.decisive().map_or("", |finding| &finding.message)
}

#[test]
fn a_lock_that_was_refused_changed_nothing_and_proves_nothing() {
    check(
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
        assert_eq!(judged(&edn(&both), None, None, Some(ModelChoice::Mutex)).verdict, Invalid);
        check(&both, Unknown);
    }
}

#[test]
fn a_compare_and_set_that_returned_false_was_refused_unless_registers_hold_booleans() {
    let refused = [
        (0, "write", "1", "ok", "1"),
        (0, "cas", "[1 2]", "ok", "false"),
        (0, "read", "nil", "ok", "1"),
    ];
    check(&refused, Valid);
    check(&[refused[0], (0, "cas", "[1 2]", "ok", "true"), refused[2]], Invalid);
    // The 3 may be the value that the `cas` found or a revision of the store.
    check(&[refused[0], (0, "cas", "[5 2]", "ok", "3"), refused[2]], Unknown);
    check(&[refused[0], (0, "cas", "[1 2]", "ok", "\"OK\""), (0, "read", "nil", "ok", "2")], Valid);
    let with_booleans = [
        (0, "write", "false", "ok", "false"),
        (0, "cas", "[false true]", "ok", "false"),
        (0, "read", "nil", "ok", "true"),
    ];
    check(&with_booleans, Unknown);
    let read = |seen| (0, "read", "nil", "ok", seen);
    check(&[with_booleans[0], read("false"), with_booleans[1], read("7")], Invalid);
}

#[test]
fn a_number_that_an_increment_returned_is_the_old_or_the_new_value_throughout() {
    let inc = |process, returned| (process, "inc", "nil", "ok", returned);
    check(&[inc(0, "1"), inc(1, "2"), inc(1, "2")], Invalid);
    check(&[inc(0, "1"), inc(1, "2"), (0, "read", "nil", "ok", "2")], Valid);
    check(&[inc(0, "0"), inc(1, "1"), (0, "read", "nil", "ok", "2")], Valid);
    check(&[inc(0, "0"), inc(1, "2"), (0, "read", "nil", "ok", "2")], Invalid);
    // The counter goes to 1, back to 0, and to 1 again.
    check(
        &[inc(0, "1"), (0, "dec", "nil", "ok", "0"), inc(1, "1"), (0, "read", "nil", "ok", "1")],
        Valid,
    );
    // A result that only echoes the argument carries no information.
    let add = |process| (process, "add", "1", "ok", "1");
    check(&[add(0), add(1), (0, "read", "nil", "ok", "2")], Valid);
}

#[test]
fn names_of_locks_and_of_their_owners_cannot_be_told_apart() {
    let of = |one, other| [(0, "acquire", one, "ok", one), (1, "acquire", other, "ok", other)];
    check(&of("\"alice\"", "\"bob\""), Unknown);
    assert!(
        message(&judged(&edn(&of("\"alice\"", "\"bob\"")), None, None, None))
            .contains("--independent")
    );
    let one_name = edn(&of("\"lock-a\"", "\"lock-a\""));
    assert_eq!(judged(&one_name, None, None, Some(ModelChoice::Mutex)).verdict, Invalid);
    let released = [
        (0, "acquire", "\"a\"", "ok", "\"a\""),
        (0, "release", "\"a\"", "ok", "\"a\""),
        (1, "acquire", "\"b\"", "ok", "\"b\""),
    ];
    check(&released, Valid);
}

#[test]
fn keys_stand_in_tuples_where_a_read_names_one() {
    let tuples = [
        (0, "write", "[:x 1]", "ok", "[:x 1]"),
        (0, "write", "[:y 2]", "ok", "[:y 2]"),
        (1, "read", "[:x nil]", "ok", "[:x 1]"),
    ];
    check(&tuples, Valid);
    check(&[tuples[0], (1, "cas", "[:x 1 5]", "ok", "[:x 1 5]"), tuples[2]], Invalid);
    // This may be a single register that holds pairs.
    check(&[tuples[0], tuples[1], (1, "read", "nil", "ok", "[:x 1]")], Unknown);
    check(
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
    check(&skew, Valid);
    // A stale read violates only some isolation levels, and none was specified.
    check(&[skew[0], (1, "read", "[[:r 1 nil]]", "ok", "[[:r 1 nil]]")], Unknown);
    check(
        &[
            (0, "x", "[[:append 1 5]]", "ok", "[[:append 1 5]]"),
            (1, "x", "[[:r 1 nil]]", "ok", "[[:r 1 [5]]]"),
        ],
        Valid,
    );
    check(
        &[
            (0, "x", "[[:append 1 5]]", "ok", "[[:append 1 5]]"),
            (1, "x", "[[:r 1 nil]]", "ok", "[[:r 1 []]]"),
        ],
        Unknown,
    );
    // A register whose values look like transactions is recognised by its reads, which are invoked
    // without micro-operations.
    let register = [skew[0], (1, "read", "nil", "ok", "[[:w 1 5]]")];
    check(&register, Valid);
    check(&[register[0], (1, "read", "nil", "ok", "nil")], Invalid);
}

/// Two writes of 5 make the read ambiguous. A later read of the initial state is merely stale.
#[test]
fn values_written_twice_accuse_no_store_that_promised_less() {
    let twice = [
        (0, "txn", "[[:w 1 5]]", "ok", "[[:w 1 5]]"),
        (0, "txn", "[[:w 1 5]]", "ok", "[[:w 1 5]]"),
        (1, "txn", "[[:r 1 nil]]", "ok", "[[:r 1 5]]"),
    ];
    check(&twice, Valid);
    let stale = [&twice[..], &[(1, "txn", "[[:r 1 nil]]", "ok", "[[:r 1 nil]]")]].concat();
    check(&stale, Unknown);
    let at = |level: &str| {
        let understood = understand(edn(&stale).as_bytes(), &ReadOptions::default(), None).unwrap();
        let level = Some(level.parse().unwrap());
        let all = understood.interpretations;
        judge_interpretations_at(&all, Traces::Missing, &Judging::default(), level).verdict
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
    let judgement = judged(&edn(&begins_at_zero), None, None, None);
    assert_eq!(judgement.verdict, Unknown);
    assert!(message(&judgement).contains("`--init 0`"), "{}", message(&judgement));
    assert_eq!(judged(&edn(&begins_at_zero), Some("0"), None, None).verdict, Valid);
    assert_eq!(judged(&edn(&begins_at_zero), Some("nil"), None, None).verdict, Invalid);
    // This history is invalid for every initial value.
    check(&[begins_at_zero[0], begins_at_zero[1], (0, "read", "nil", "ok", "0")], Invalid);
    // The same holds inside a transaction.
    let txn = [
        (0, "txn", "[[:r 1 nil] [:w 2 3]]", "ok", "[[:r 1 0] [:w 2 3]]"),
        (0, "txn", "[[:r 2 nil]]", "ok", "[[:r 2 3]]"),
    ];
    check(&txn, Unknown);
    assert_eq!(judged(&edn(&txn), Some("0"), None, None).verdict, Valid);
    let stale = judged(
        &edn(&[(1, "write", "64", "ok", "64"), (0, "read", "nil", "ok", "0")]),
        Some("0"),
        None,
        None,
    );
    let witness = stale.witness.unwrap().text();
    assert!(witness.contains("read -> 0") && !witness.contains("null"), "{witness}");
}

#[test]
fn nothing_is_valid_that_nobody_looked_at() {
    check(&[(0, "write", "1", "ok", "1"), (1, "read", "nil", "fail", "nil")], Vacuous);
    check(&[(0, "enqueue", "1", "ok", "1")], Vacuous);
    check(&[(0, "add", "1", "ok", "1"), (1, "read", "nil", "info", "nil")], Vacuous);
    check(&[(0, "txn", "[[:w 1 1]]", "ok", "[[:w 1 1]]")], Vacuous);
    check(&[(0, "acquire", "nil", "ok", "nil")], Valid);
    check(&[(0, "write", "1", "ok", "1"), (0, "cas", "[1 2]", "ok", "[1 2]")], Valid);
}

#[test]
fn a_guess_that_rests_on_reads_alone_accuses_nobody() {
    let bank = [(0, "read", "nil", "ok", "{0 10 1 5}"), (1, "read", "nil", "ok", "{0 9 1 6}")];
    check(&bank, Unknown);
    let register = judged(&edn(&bank), Some("nil"), None, Some(ModelChoice::Register));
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
fn times_and_lines_that_contradict_each_other_are_both_judged() {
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
        let judgement = judged(text, None, None, None);
        assert_eq!(judgement.verdict, Unknown, "{text}");
        assert!(message(&judgement).contains("--order"), "{}", message(&judgement));
        assert_eq!(judged(text, None, Some(Order::Time), None).verdict, Valid);
        let by_lines = judged(text, None, Some(Order::Lines), None);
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
    assert_eq!(judged(&valid, None, None, None).verdict, Valid);
    let nonsense = PAIRS.replace("\"f\":\"read\",\"value\":11", "\"f\":\"read\",\"value\":null");
    assert_eq!(judged(&nonsense, None, None, None).verdict, Invalid);
}

#[test]
fn whoever_invokes_is_a_client() {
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
        let judgement = judged(&lines(clients), None, None, None);
        assert_eq!(judgement.verdict, Invalid, "{clients:?}");
        let witness = judgement.witness.unwrap().sentence;
        assert!(
            witness.contains(&format!("process {}", clients[1].trim_matches('"'))),
            "{witness}"
        );
    }
    assert_eq!(
        judged(&lines(["\"nemesis\"", "1", "2"]), None, None, None).verdict,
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
    assert_eq!(judged(goes_on, None, None, None).verdict, Valid);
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
    let judgement = judged(&loaded, None, None, None);
    assert_eq!(judgement.verdict, Unknown, "{:#?}", judgement.findings);
    assert!(
        message(&judgement).contains(
            "if the values were written before the history began, record those writes too"
        ),
        "{}",
        message(&judgement)
    );
    // Whatever `a` held, it was overwritten.
    let stale = loaded + &both("a", 9, "read", "10");
    assert_eq!(judged(&stale, None, None, None).verdict, Invalid);
}

#[test]
fn a_value_of_a_write_that_had_failed_came_from_there() {
    check(&[(0, "write", "5", "fail", "5"), (1, "read", "nil", "ok", "5")], Invalid);
}

#[test]
fn transactions_need_no_name_and_other_operations_do() {
    let lines = "{\"time\":1,\"type\":\"invoke\",\"process\":0,\"value\":[[\"w\",\"x\",1]]}
{\"time\":2,\"type\":\"ok\",\"process\":0,\"value\":[[\"w\",\"x\",1]]}
{\"time\":3,\"type\":\"invoke\",\"process\":0,\"value\":[[\"r\",\"x\",null]]}
{\"time\":4,\"type\":\"ok\",\"process\":0,\"value\":[[\"r\",\"x\",1]]}";
    assert_eq!(judged(lines, None, None, None).verdict, Valid);
    let register = "{\"time\":1,\"type\":\"invoke\",\"process\":0,\"value\":1}\n{\"time\":2,\"type\":\"ok\",\"process\":0,\"value\":1}";
    let error =
        understand(register.as_bytes(), &ReadOptions::default(), None).unwrap_err().to_string();
    assert_eq!(
        error,
        "line 1: invalid operation: missing field `f`, which gives the operation's function, such \
         as `read` or `write`"
    );
}

#[test]
fn a_store_may_answer_in_its_own_words() {
    // Results may be fencing tokens, the 1 and 0 of a script, or revisions.
    check(
        &[
            (0, "acquire", "nil", "ok", "7"),
            (0, "release", "nil", "ok", "nil"),
            (1, "acquire", "nil", "ok", "8"),
        ],
        Valid,
    );
    check(&[(0, "acquire", "nil", "ok", "1"), (1, "acquire", "nil", "ok", "0")], Unknown);
    check(&[(0, "write", "1", "ok", "\"OK\""), (0, "read", "nil", "ok", "1")], Valid);
    check(&[(0, "write", "1", "ok", "5"), (0, "read", "nil", "ok", "1")], Unknown);
    // Additions that echo their argument carry no result, even when increments return one.
    check(
        &[(0, "inc", "nil", "ok", "1"), (1, "add", "-1", "ok", "-1"), (2, "inc", "nil", "ok", "1")],
        Valid,
    );
    let twice = edn(&[(0, "inc", "nil", "ok", "1"), (2, "inc", "nil", "ok", "1")]);
    assert_eq!(judged(&twice, None, None, Some(ModelChoice::Counter)).verdict, Invalid);
}

#[test]
fn a_counter_may_begin_with_another_number() {
    let counted = [
        (0, "read", "nil", "ok", "100"),
        (0, "add", "1", "ok", "1"),
        (1, "read", "nil", "ok", "101"),
    ];
    let open = judged(&edn(&counted), None, None, None);
    assert_eq!(open.verdict, Unknown);
    assert!(message(&open).contains("`--init 100`"), "{}", message(&open));
    assert_eq!(judged(&edn(&counted), Some("0"), None, None).verdict, Invalid);
    assert_eq!(judged(&edn(&counted), Some("100"), None, None).verdict, Valid);
    assert_eq!(judged(&edn(&counted), Some("99"), None, None).verdict, Invalid);
    check(&[counted[0], counted[1], counted[0]], Invalid);
}

#[test]
fn equal_times_leave_the_order_to_the_lines_or_to_nobody() {
    let lines = "{\"time\":5,\"type\":\"invoke\",\"process\":0,\"f\":\"write\",\"value\":1}
{\"time\":7,\"type\":\"ok\",\"process\":0,\"f\":\"write\",\"value\":1}
{\"time\":7,\"type\":\"invoke\",\"process\":1,\"f\":\"read\",\"value\":null}
{\"time\":9,\"type\":\"ok\",\"process\":1,\"f\":\"read\",\"value\":null}";
    assert_eq!(judged(lines, None, None, None).verdict, Unknown);
    assert_eq!(judged(lines, None, Some(Order::Time), None).verdict, Valid);
    assert_eq!(judged(lines, None, Some(Order::Lines), None).verdict, Invalid);
}

#[test]
fn a_null_that_was_read_is_a_value_where_registers_begin_with_another() {
    let lines = "{\"time\":1,\"type\":\"invoke\",\"process\":0,\"f\":\"write\",\"value\":1}
{\"time\":2,\"type\":\"ok\",\"process\":0,\"f\":\"write\",\"value\":1}
{\"time\":3,\"type\":\"invoke\",\"process\":1,\"f\":\"read\",\"value\":null}
{\"time\":4,\"type\":\"ok\",\"process\":1,\"f\":\"read\",\"value\":null}";
    assert_eq!(judged(lines, Some("0"), None, None).verdict, Invalid);
}

#[test]
fn a_set_may_say_by_a_number_whether_it_has_an_element() {
    let has = |answer| (1, "contains", "5", "ok", answer);
    let add = (0, "add", "5", "ok", "5");
    check(&[has("0"), add, has("1")], Valid);
    check(&[add, has("0")], Invalid);
    check(&[add, has("2")], Unknown);
}

#[test]
fn a_field_of_an_unknown_name_may_be_the_key() {
    let sold = |second: &str, seen: u32| {
        let rows = [("write", "tea", 3), ("write", second, 4), ("read", "tea", seen)];
        let line = |(place, (f, sku, value)): (usize, (&str, &str, u32))| {
            let line = |offset: usize, kind: &str, value: u32| {
                let time = 2 * place + offset;
                format!(
                    r#"{{"time":{time},"type":"{kind}","process":0,"f":"{f}","sku":"{sku}","value":{value}}}"#
                )
            };
            line(0, "invoke", value) + "\n" + &line(1, "ok", value) + "\n"
        };
        let text: String = rows.into_iter().enumerate().map(line).collect();
        judged(&text, None, None, None)
    };
    let judgement = sold("milk", 3);
    let said = message(&judgement);
    assert_eq!(judgement.verdict, Unknown, "{said}");
    assert!(said.contains("valid with `--fields key=sku`"), "{said}");
    assert!(said.contains("invalid with `--fields ignore=sku`"), "{said}");
    // The first case is invalid in both interpretations; in the second, the field is constant.
    assert_eq!(sold("milk", 9).verdict, Invalid);
    assert_eq!(sold("tea", 3).verdict, Invalid);
    // A read that observes a write with another `sku` shows that the field is not a key.
    assert_eq!(sold("milk", 4).verdict, Valid);
}

#[test]
fn a_counter_in_transactions_may_begin_with_any_number() {
    let counted = |first: &str, second: &str| {
        edn(&[
            (0, "txn", "[[:inc :c nil]]", "ok", first),
            (1, "txn", "[[:inc :c nil]]", "ok", second),
        ])
    };
    let later = counted("[[:inc :c 8]]", "[[:inc :c 9]]");
    let asked = judged(&later, None, None, None);
    assert_eq!(asked.verdict, Unknown, "{:#?}", asked.findings);
    assert!(message(&asked).contains("`--init 7`"), "{}", message(&asked));
    assert_eq!(judged(&later, Some("7"), None, None).verdict, Valid);
    assert_eq!(judged(&later, Some("nil"), None, None).verdict, Invalid);
    // One addition was lost, whatever the initial value.
    let lost = judged(&counted("[[:inc :c 8]]", "[[:inc :c 8]]"), None, None, None);
    let said = format!("{:?}", lost.findings);
    assert!(lost.verdict == Unknown && said.contains("specify it with `--level`"), "{said}");
    assert_eq!(judged(&counted("[[:inc :c 1]]", "[[:inc :c 2]]"), None, None, None).verdict, Valid);
}

#[test]
fn what_an_increment_returns_can_be_named() {
    let text = edn(&[
        (0, "txn", "[[:inc :c 4] [:r :c nil]]", "ok", "[[:inc :c 4] [:r :c 4]]"),
        (1, "txn", "[[:inc :c 2] [:r :c nil]]", "ok", "[[:inc :c 2] [:r :c 6]]"),
    ]);
    let asked = judged(&text, None, None, None);
    assert_eq!(asked.verdict, Unknown, "{:#?}", asked.findings);
    let said = format!("{:?}", asked.findings);
    assert!(said.contains("`--model plain-counter`") && said.contains("`--model counter`"));
    let verdict = |model| judged(&text, None, None, Some(model)).verdict;
    assert_eq!(verdict(ModelChoice::PlainCounter), Valid);
    assert_eq!(verdict(ModelChoice::Counter), Invalid);
    // A level also applies together with a model, but non-transactional counters have no levels.
    let at_level = |text: &str| {
        let read = understand(text.as_bytes(), &ReadOptions::default(), None).unwrap();
        let judging = Judging { model: Some(ModelChoice::PlainCounter), ..Judging::default() };
        let level = Some("ser".parse().unwrap());
        judge_interpretations_at(&read.interpretations, Traces::Missing, &judging, level).verdict
    };
    assert_eq!(at_level(&text), Valid);
    assert_eq!(
        at_level(&edn(&[(0, "inc", "1", "ok", "1"), (0, "read", "nil", "ok", "1")])),
        Unknown
    );
}

#[test]
fn a_queue_that_says_by_a_failure_that_it_is_empty_was_looked_into() {
    let queue = |error: &str| {
        format!(
            "{}{{:process 1 :type :invoke :f :dequeue :value nil}} {{:process 1 :type :fail :f :dequeue :value nil :error {error}}}\n",
            edn(&[(0, "enqueue", "5", "ok", "5")])
        )
    };
    let verdict =
        |error: &str| judged(&queue(error), None, None, Some(ModelChoice::TotalQueue)).verdict;
    assert_eq!(verdict(":empty"), Invalid);
    assert_eq!(verdict("\"queue exhausted\""), Invalid);
    assert_eq!(verdict(":connection-refused"), Vacuous);
}
