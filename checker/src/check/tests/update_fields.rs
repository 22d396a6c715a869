//! Ignored fields that could change what an update did, and the options that decide them.

use super::{check_file, check_file_with, offered_option};
use crate::formats::FieldMapping;
use crate::model::ModelChoice;
use crate::verdict::Verdict::{self, Invalid, Unknown, Valid};

/// Writes sequential operations, each given as `FUNCTION VALUE FIELDS`, on one line each or on two.
/// On two lines, only the completion has the fields.
fn to_file(operations: &[String], has_events: bool) -> String {
    let lines = operations.iter().zip(1..).map(|(operation, n)| {
        let parts: Vec<&str> = operation.splitn(3, ' ').collect();
        let fields = parts.get(2).filter(|it| !it.is_empty());
        let fields = fields.map_or(String::new(), |it| format!(",{it}"));
        let call = format!(r#""process":{n},"f":"{}","key":"k","value":{}"#, parts[0], parts[1]);
        match has_events {
            true => format!(
                "{{\"time\":{n}0,\"type\":\"invoke\",{call}}}\n\
                 {{\"time\":{n}5,\"type\":\"ok\",{call}{fields}}}\n"
            ),
            false => format!("{{\"start\":{n}0,\"end\":{n}5,\"outcome\":\"ok\",{call}{fields}}}\n"),
        }
    });
    lines.collect()
}

fn sequence(operations: &[&str]) -> String {
    to_file(&operations.iter().map(|&it| it.to_owned()).collect::<Vec<_>>(), false)
}

#[track_caller]
fn verdict(text: &str, fields: &str) -> Verdict {
    check_file(text.as_bytes(), fields).unwrap_or_else(|error| panic!("{error}\n{text}")).verdict
}

/// Asserts that the verdict is unknown, and that it offers `fields`, which gives `expected`.
#[track_caller]
fn assert_decided_by(text: &str, fields: &str, expected: Verdict) {
    let result = check_file(text.as_bytes(), "").unwrap_or_else(|error| panic!("{error}\n{text}"));
    let offered = offered_option(&result);
    let messages = format!("{} {:?} {offered}", result.findings[0].message, result.note_texts());
    assert_eq!(result.verdict, Unknown, "{messages}\n{text}");
    assert!(messages.contains(&format!("`--fields {fields}`")), "{messages}\n{text}");
    assert_eq!(verdict(text, fields), expected, "{fields}\n{text}");
}

#[test]
fn a_field_that_could_say_whether_an_update_applied_is_decided_by_an_option() {
    for (yes, no, fields) in [
        (r#""swapped":true"#, r#""swapped":false"#, "applied=swapped"),
        (r#""cas_applied":true"#, "", "applied=cas_applied"),
        ("", r#""zork":false"#, "applied=zork"),
        (r#""cas":"ok""#, r#""cas":"mismatch""#, "applied=cas"),
        (r#""cas":"hit""#, r#""cas":"miss""#, "applied=cas,fail=miss"),
        (r#""rows":1"#, r#""rows":0"#, "applied=rows"),
        (r#""succeeded":1"#, r#""succeeded":0"#, "applied=succeeded"),
        (r#""rc":0"#, r#""rc":22"#, "refused=rc"),
        (r#""http":200"#, r#""http":409"#, "applied=http"),
        (r#""conflict":false"#, r#""conflict":true"#, "refused=conflict"),
        ("", r#""why":"it held 2""#, "refused=why"),
        (r#""applied":true"#, r#""applied":false"#, "applied=applied"),
        (r#""meta":{"won":true}"#, r#""meta":{"won":false}"#, "applied=meta.won"),
        (r#""a":{"b":{"won":true}}"#, r#""a":{"b":{}}"#, "applied=a.b.won"),
        (r#""response":{"won":true}"#, r#""response":{"won":false}"#, "applied=response.won"),
    ] {
        let updates: [fn(u8, u8, &str) -> String; 2] = [
            |old, new, flag| format!("cas [{old},{new}] {flag}"),
            |old, new, flag| {
                format!("write {new} \"if_value\":{old},{flag}").trim_end_matches(',').into()
            },
        ];
        for (update, has_events) in updates.into_iter().flat_map(|it| [(it, false), (it, true)]) {
            let file = |old, seen: u8| {
                let (first, last) = ("write 1".to_owned(), format!("read {seen}"));
                to_file(&[first, update(1, 2, yes), update(old, 3, no), last], has_events)
            };
            assert_decided_by(&file(1, 2), fields, Valid);
            assert_decided_by(&file(2, 3), fields, Invalid);
        }
    }
}

#[test]
fn a_single_refusal_and_other_conditions_count_too() {
    let single = sequence(&["write 1", r#"cas [1,2] "swapped":false"#, "read 2"]);
    assert_decided_by(&single, "applied=swapped", Invalid);
    for name in ["conflict", "rejected"] {
        let single = sequence(&["write 1", &format!(r#"cas [1,2] "{name}":true"#), "read 2"]);
        assert_decided_by(&single, &format!("refused={name}"), Invalid);
    }
    let created =
        [r#"write 1 "nx":true,"made":true"#, r#"write 2 "nx":true,"made":false"#, "read 1"];
    assert_decided_by(&sequence(&created), "applied=made", Valid);
    let tagged = [
        r#"write 1 "etag":"a""#,
        r#"write 2 "if_match":"a","etag":"b","won":true"#,
        r#"write 3 "if_match":"a","won":false"#,
        "read 2",
    ];
    assert_decided_by(&sequence(&tagged), "applied=won", Valid);
    let locks = [r#"acquire null "got":true"#, r#"acquire null "got":false"#];
    assert_decided_by(&sequence(&locks), "applied=got", Valid);
}

#[test]
fn fields_that_vary_for_other_reasons_are_harmless_or_offered_for_ignoring() {
    type FieldOfRow = fn(usize) -> String;
    let fields: [(FieldOfRow, &str); 7] = [
        (|n| format!(r#""rid":"r{n}""#), "ignore=rid"),
        (|n| format!(r#""lat":{}"#, n * 7 % 11), "ignore=lat"),
        (|n| format!(r#""attempt":{}"#, n % 2), "ignore=attempt"),
        (|n| format!(r#""meta":{{"took":{n},"dc":"d{}"}}"#, n % 2), "ignore=meta.dc"),
        (|n| format!(r#""slow":{}"#, n % 2 == 0), "ignore=slow"),
        (|_| r#""dry_run":false"#.into(), ""),
        (|_| r#""sync":true"#.into(), ""),
    ];
    for ((field, option), n_rounds) in fields.into_iter().flat_map(|it| [(it, 2), (it, 40)]) {
        let round = |n: usize| {
            [
                format!("write {}", 2 * n),
                format!("cas [{},{}]", 2 * n, 2 * n + 1),
                format!("read {}", 2 * n + 1),
            ]
        };
        let operations = (1..=n_rounds).flat_map(round).zip(1..);
        let operations: Vec<_> = operations.map(|(it, n)| format!("{it} {}", field(n))).collect();
        let text = to_file(&operations, false);
        if option.is_empty() {
            assert_eq!(verdict(&text, ""), Valid, "{text}");
        } else {
            assert_decided_by(&text, option, Valid);
        }
    }
    let synced = (1..20).flat_map(|n| [format!(r#"write {n} "sync":true"#), format!("read {n}")]);
    assert_decided_by(&to_file(&synced.collect::<Vec<_>>(), false), "ignore=sync", Valid);
}

#[test]
fn a_condition_or_expiry_under_an_unknown_name_is_decided_by_an_option() {
    let twice = [r#"write 1 "only_new":true"#, r#"write 2 "only_new":true"#, "read 2"];
    assert_decided_by(&sequence(&twice), "if_absent=only_new", Invalid);
    assert_eq!(verdict(&sequence(&[twice[0], "write 2", "read 2"]), "if_absent=only_new"), Valid);
    let nested =
        [r#"write 1 "opts":{"mode":"create"}"#, r#"write 2 "opts":{"mode":"create"}"#, "read 2"];
    assert_decided_by(&sequence(&nested), "if_absent=opts.mode", Invalid);
    let missing = ["read null", r#"write 1 "must_exist":true"#, "write 2", "read 2"];
    assert_decided_by(&sequence(&missing), "if_present=must_exist", Invalid);
    let stale = [
        r#"write 1 "etag":"e1""#,
        r#"write 2 "base":"e1","etag":"e2""#,
        r#"write 3 "base":"e1","etag":"e3""#,
        "read 3",
    ];
    assert_decided_by(&sequence(&stale), "if_match=base", Invalid);
    let expired = [r#"write 1 "lifetime":5"#, "read 1", "read null"];
    assert_decided_by(&sequence(&expired), "lease=lifetime", Valid);
    // No expiry brings back an older value.
    assert_decided_by(&sequence(&["write 7", expired[0], "read 7"]), "lease=lifetime", Invalid);
}

#[test]
fn a_write_that_failed_by_a_renamed_status_is_not_in_the_counterexample() {
    let rows = [r#"write 1 "fazit":"ok""#, r#"write 2 "fazit":"fail""#, r#"read 1 "fazit":"ok""#];
    let stale = [r#"write 3 "fazit":"ok""#, r#"write 4 "fazit":"ok""#, r#"read 3 "fazit":"ok""#];
    let text = sequence(&[rows, stale].concat()).replace(r#""outcome":"ok","#, "");
    assert_decided_by(&text, "outcome=fazit", Invalid);
    let result = check_file(text.as_bytes(), "outcome=fazit").unwrap();
    let evidence = format!("{:?}", result.findings[0].evidence);
    assert!(result.verdict == Invalid && evidence.contains("writing 4"), "{evidence}");
}

#[test]
fn a_renamed_status_inside_a_response_is_offered() {
    let text = r#"{"start":1,"end":2,"client":0,"request":{"op":"write","value":1},"response":{"fazit":"ok"}}
{"start":3,"end":4,"client":0,"request":{"op":"write","value":2},"response":{"fazit":"fail"}}
{"start":5,"end":6,"client":0,"request":{"op":"read"},"response":{"fazit":"ok","value":1}}
"#;
    assert_decided_by(text, "outcome=response.fazit", Valid);
    let dirty = text.replace(r#""ok","value":1"#, r#""ok","value":2"#);
    assert_decided_by(&dirty, "outcome=response.fazit", Invalid);
}

#[test]
fn a_failure_in_the_response_of_a_completion_event_is_not_dropped() {
    let file = |first: &str, second: &str, seen: u8| {
        let lines = [
            format!(r#"write 1 "response":{first}"#),
            format!(r#"write 2 "response":{second}"#),
            format!(r#"read null "response":{{"fazit":"ok","value":{seen}}}"#),
        ];
        to_file(&lines, true).replace(r#""type":"ok""#, r#""type":"return""#)
    };
    for (seen, expected) in [(1, Valid), (2, Invalid)] {
        let text = file(r#"{"fazit":"ok"}"#, r#"{"fazit":"fail"}"#, seen);
        assert_decided_by(&text, "outcome=response.fazit", expected);
        assert_eq!(verdict(&file(r#""ok""#, r#""fail""#, seen), "ignore=response.fazit"), expected);
    }
    // Where reads return their values in the same field, it is not the status.
    let rows = [
        r#"write 1 "response":"ok""#,
        r#"read null "response":1"#,
        r#"write 2 "response":"fail""#,
        r#"read null "response":2"#,
    ];
    assert_eq!(verdict(&to_file(&rows.map(str::to_owned), true), ""), Unknown);
    let revisions = file(r#"{"rev":"403"}"#, r#"{"rev":"404"}"#, 2);
    assert_eq!(verdict(&revisions, "ignore=response.rev,ignore=response.fazit"), Valid);
}

#[test]
fn each_array_of_an_object_is_offered() {
    let rows = sequence(&["write 1", r#"cas 2 "expect":1"#, "read 2"]).trim().replace('\n', ",\n");
    let text = format!(r#"{{"test":"t","ops":[{rows}],"nemesis":[{{"at":4,"fault":"kill"}}]}}"#);
    for fields in ["", "array=typo"] {
        let refusal = check_file(text.as_bytes(), fields).map(drop).unwrap_err();
        assert!(refusal.contains("`--fields array=ops`") && !refusal.contains("f="), "{refusal}");
    }
    assert_eq!(verdict(&text, "array=ops"), Valid);
    // A recorder that omits empty values needs one more option.
    let omitted =
        text.replacen('[', r#"[{"start":1,"end":2,"process":0,"f":"read","key":"k"},"#, 1);
    let refusal = check_file(omitted.as_bytes(), "array=ops").map(drop).unwrap_err();
    assert!(refusal.contains("`--fields array=ops,result=value`"), "{refusal}");
    assert_eq!(verdict(&omitted, "array=ops,result=value"), Valid);
}

#[test]
fn ignore_refers_to_the_names_in_the_file() {
    let fields: FieldMapping = "add=write,ignore=read,read=strong-read".parse().unwrap();
    for (seen, expected) in [("[1,2]", Valid), ("[1]", Invalid)] {
        let text = sequence(&["write 1", "write 2", "read 2", &format!("strong-read {seen}")]);
        let fields = fields.clone().for_model(ModelChoice::Set);
        assert_eq!(check_file_with(text.as_bytes(), fields, None).unwrap().verdict, expected);
    }
}

#[test]
fn a_tag_that_is_not_checked_stays_listed_and_may_not_have_two_values() {
    let file = |last: u8| {
        sequence(&[
            r#"write 1 "version":1"#,
            r#"read 1 "version":1"#,
            &format!(r#"write 2 "version":{last}"#),
        ])
    };
    assert_eq!(verdict(&file(1), "tag=version"), Unknown);
    let result = check_file(file(2).as_bytes(), "tag=version").unwrap();
    assert!(
        result.verdict == Valid && result.note_texts().iter().any(|it| it.contains("`version`"))
    );
}

#[test]
fn an_outcome_that_is_false_only_for_conditions_may_be_their_result() {
    let file = |update: &str, seen: &str| {
        let lines =
            [r#"write 1 "succeeded":true"#, update, &format!(r#"read {seen} "succeeded":true"#)];
        sequence(&lines).replace(r#""outcome":"ok","#, "")
    };
    let refused = r#"cas [1,2] "succeeded":false"#;
    assert_decided_by(&file(refused, "2"), "applied=succeeded", Invalid);
    assert_decided_by(&file(refused, "2"), "info=false", Valid);
    assert_eq!(verdict(&file(refused, "1"), ""), Valid);
    assert_eq!(verdict(&file(&format!(r#"{refused},"error":"timeout""#), "2"), ""), Valid);
    assert_eq!(verdict(&file(r#"write 2 "succeeded":false"#, "2"), ""), Valid);
}

#[test]
fn the_hint_for_renamed_wrappers_leads_to_the_verdict() {
    for (request, response) in [("req", "resp"), ("request", "answer"), ("asked", "response")] {
        for (last, expected) in [(2, Valid), (1, Invalid), (3, Invalid)] {
            let write =
                |value, status| (format!(r#""write","value":{value}"#), format!(r#""{status}""#));
            let read = |value| (r#""read""#.to_owned(), format!(r#""ok","value":{value}"#));
            let calls = [write(1, "ok"), read(1), write(2, "ok"), write(3, "fail"), read(last)];
            let text = String::from_iter(calls.iter().zip(1..).map(|((asked, answer), n)| {
                format!(
                    "{{\"start\":{n}0,\"end\":{n}5,\"client\":1,\"{request}\":{{\"key\":\"k\",\
                     \"op\":{asked}}},\"{response}\":{{\"status\":{answer}}}}}\n"
                )
            }));
            let error = check_file(text.as_bytes(), "").unwrap_err().to_string();
            let fields = error.split_once("`--fields ").unwrap().1.split('`').next().unwrap();
            assert_eq!(verdict(&text, fields), expected, "{error}\n{text}");
        }
    }
}

#[test]
fn a_status_in_unknown_words_inside_a_response_is_decided_by_an_option() {
    let file = |seen: u8| {
        let read = format!(r#"read null "response":{{"rv":0,"value":{seen}}}"#);
        let write = |value, rv| format!(r#"write {value} "response":{{"rv":{rv},"value":null}}"#);
        sequence(&[&write(1, 0), &write(2, 7), &read]).replace(r#""outcome":"ok","#, "")
    };
    assert_decided_by(&file(1), "error=response.rv", Valid);
    assert_eq!(verdict(&file(2), "outcome=response.rv,ok=0,fail=7"), Invalid);
}
