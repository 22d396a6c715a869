//! Tests fields and results that change the meaning of a key-value operation. Each must be checked,
//! reported as ambiguous, or listed as ignored.

use super::{check_file, check_file_with};
use crate::check::CheckResult;
use crate::formats::FieldMapping;
use crate::model::ModelChoice;
use crate::verdict::Verdict::{self, Invalid, Unknown, Valid};

/// Builds a file of sequential operations, one second apart. Each is given as its function followed
/// by its other JSON fields; the key defaults to `k`.
fn sequential_file(operations: &[&str]) -> String {
    let line = |(index, operation): (usize, &&str)| {
        let (f, fields) = operation.split_once(' ').unwrap_or((operation, r#""node":"n1""#));
        let key = if fields.contains("\"key") { "" } else { r#""key":"k","# };
        let times = format!(r#""start_ms":{},"end_ms":{}"#, 1_000 * index, 1_000 * index + 5);
        format!("{{\"client\":1,{times},\"op\":\"{f}\",{key}{fields}}}\n")
    };
    operations.iter().enumerate().map(line).collect()
}

fn check_text(text: &str, fields: &str) -> CheckResult {
    check_file(text.as_bytes(), fields).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

fn all_messages(result: &CheckResult) -> String {
    let findings = result.findings.iter();
    let lines = findings.flat_map(|it| std::iter::once(&it.message).chain(&it.evidence));
    lines.chain(&result.note_texts()).cloned().collect::<Vec<_>>().join("\n")
}

const PUT: &str = r#"put "value":"a""#;
const GET: &str = r#"get "value":"a""#;
const NONE: &str = r#"get "value":null"#;

#[track_caller]
fn assert_verdicts(cases: &[(Verdict, &[&str])]) {
    for (verdict, operations) in cases {
        let result = check_text(&sequential_file(operations), "");
        assert_eq!(result.verdict, *verdict, "{operations:#?}\n{}", all_messages(&result));
    }
}

/// Asserts that the verdict is unknown, and that each of the two suggested `--fields` items gives
/// the expected verdict.
#[track_caller]
fn assert_fields_decide(text: &str, choices: [(&str, Verdict); 2]) {
    let result = check_text(text, "");
    assert_eq!(result.verdict, Unknown, "{}", all_messages(&result));
    for (item, verdict) in choices {
        let messages = all_messages(&result);
        assert!(messages.contains(&format!("{verdict} with `--fields {item}`")), "{messages}");
        assert_eq!(check_text(text, item).verdict, verdict, "{item}");
    }
}

#[test]
fn conditions_apply_to_changes() {
    let (tagged, replaced) =
        (r#"put "value":"a","etag":"\"e1\"""#, r#"put "value":"b","If-Match":"e1""#);
    assert_verdicts(&[
        (Valid, &[PUT, r#"put "value":"b","prev_value":"a""#]),
        (Invalid, &[PUT, r#"put "value":"b","prev_value":"x""#]),
        (Invalid, &[PUT, r#"delete "expected":"x""#]),
        (Valid, &[PUT, r#"put "value":"b","expected":"x","result":false"#, GET]),
        (Invalid, &[PUT, r#"put "value":"b","nx":true"#]),
        (Invalid, &[PUT, r#"put "value":"b","headers":{"If-None-Match":"*","Host":1}"#]),
        (Valid, &[PUT, r#"put "value":"b","options":{"nx":false}"#, r#"get "value":"b""#]),
        (Valid, &[PUT, r#"put "value":"b","nx":false"#, r#"get "value":"b""#]),
        (
            Valid,
            &[
                r#"put "value":"a","nx":true,"result":"OK""#,
                r#"put "value":"b","nx":true,"result":null"#,
                GET,
            ],
        ),
        (Invalid, &[r#"put "value":"a","nx":true,"error":"PreconditionFailed""#, NONE]),
        (Invalid, &[r#"put "value":"a","xx":true"#, GET]),
        (Valid, &[tagged, replaced, r#"get "value":"b""#]),
        (Invalid, &[tagged, replaced, r#"put "value":"c","If-Match":"e1""#]),
        // The value is written again, but with a new version.
        (
            Invalid,
            &[
                r#"put "value":"a","version":4"#,
                r#"put "value":"a","version":9"#,
                r#"put "value":"b","expected_version":4"#,
            ],
        ),
        (Unknown, &[PUT, replaced, r#"get "value":"b""#]),
        (Unknown, &[PUT, r#"get "value":"a","expected":"x""#]),
    ]);
}

#[test]
fn absence_applies_to_reads_and_deletes() {
    let removed = r#"delete "result":true"#;
    assert_verdicts(&[
        (Invalid, &[PUT, r#"get "status":404"#]),
        (Invalid, &[PUT, r#"get "err":"ErrNoKey","value":"""#]),
        (Invalid, &[PUT, r#"get "error":{"code":"NoSuchKey"}"#]),
        (Invalid, &[PUT, r#"get "found":false"#]),
        (Invalid, &[PUT, r#"delete "status":404"#]),
        (Valid, &[PUT, "delete", r#"get "value":"","found":false"#, r#"delete "status":404"#]),
        (Valid, &[PUT, r#"put "value":"b","status":404"#, GET]),
        (Valid, &[PUT, r#"get "error":"NoSuchBucket""#, GET]),
        (Invalid, &[PUT, removed, removed]),
        (Invalid, &[PUT, r#"delete "deleted":0"#]),
        (Valid, &[PUT, removed, r#"delete "result":false"#]),
        (Invalid, &[PUT, r#"put "value":"b""#, r#"delete "result":"a""#]),
        (Valid, &[PUT, r#"delete "result":"OK""#, r#"delete "result":"OK""#, NONE]),
    ]);
    assert_eq!(
        check_text(&sequential_file(&[PUT, GET, r#"get "status":404"#]), "info=404").verdict,
        Valid
    );
    assert_eq!(
        check_text(&sequential_file(&[PUT, r#"get "error":"gone""#]), "absent=gone").verdict,
        Invalid
    );
}

#[test]
fn a_key_may_expire_after_its_lifetime() {
    assert_verdicts(&[
        (Valid, &[r#"put "value":"a","ttl":3600"#, GET]),
        (Invalid, &[r#"put "value":"a","ttl":3600"#, GET, NONE]),
        (Valid, &[r#"put "value":"a","ex":2"#, GET, NONE]),
        (Invalid, &[r#"put "value":"a","px":2500"#, GET, NONE]),
        (Invalid, &[r#"put "value":"a","ttl":1"#, NONE, GET]),
        (Valid, &[r#"put "value":"a","lease":77"#, NONE]),
        (Invalid, &[r#"put "value":"a","lease":0"#, NONE]),
        (Invalid, &[r#"put "value":"b","ttl":1"#, PUT, NONE]),
    ]);
}

#[test]
fn ranges_and_lists_of_keys_are_one_step() {
    let both = r#"put "keys":["j","k"],"values":["z","a"]"#;
    assert_verdicts(&[
        (Valid, &[PUT, r#"delete "key":"a","range_end":"z""#, NONE]),
        (Invalid, &[PUT, r#"delete "key":"a","range_end":"k""#, NONE]),
        (Invalid, &[PUT, r#"scan "key":"a","end_key":"z","value":[]"#]),
        (Valid, &[both, GET, r#"scan "key":"","prefix":true,"value":{"j":"z","k":"a"}"#]),
        (Valid, &[both, r#"scan "key":"a","range_end":"z","limit":1,"value":[["j","z"]]"#]),
        (Invalid, &[both, r#"scan "key":"a","range_end":"k","value":{"j":"z","k":"a"}"#]),
        (Invalid, &[both, GET, r#"get "key":["j","k"],"value":[null,"a"]"#]),
        (Invalid, &[both, r#"delete "key":"a","range_end":"z","deleted":1"#, NONE]),
        (Valid, &[r#"put "key":["t",1],"value":5"#, r#"get "key":["t",1],"value":5"#]),
        // Key `j` may have existed before the history began.
        (Unknown, &[PUT, r#"scan "key":"a","range_end":"z","value":{"j":"z","k":"a"}"#]),
    ]);
}

#[test]
fn an_ambiguous_field_is_reported_only_if_the_verdicts_differ() {
    let acknowledged = [r#"put "value":"a","result":true"#, r#"delete "result":true"#, NONE];
    assert_verdicts(&[(Valid, &acknowledged)]);
    let twice = sequential_file(&[&acknowledged[..], &acknowledged[1..]].concat());
    assert_fields_decide(&twice, [("deleted=result", Invalid), ("ack=result", Valid)]);
    let null = sequential_file(&[PUT, r#"put "value":"b","expected":null"#, r#"get "value":"b""#]);
    assert_fields_decide(&null, [("absent=null", Invalid), ("no_condition=null", Valid)]);
    let counted = [
        r#"put "value":"x","version":0"#,
        r#"put "value":"y","version":1"#,
        r#"put "value":"a","version":1"#,
        GET,
    ];
    assert_fields_decide(
        &sequential_file(&counted),
        [("if_version=version", Invalid), ("ignore=version", Valid)],
    );
    let repeated = sequential_file(&[PUT, counted[1], counted[2], GET]);
    assert_fields_decide(&repeated, [("if_version=version", Invalid), ("ignore=version", Valid)]);
    let bound = sequential_file(&[PUT, r#"delete "key":"a","end_key":"k""#, NONE]);
    assert_fields_decide(&bound, [("range_end=end_key", Invalid), ("range_last=end_key", Valid)]);
    let unitless = sequential_file(&[r#"put "value":"a","ttl":1"#, GET, NONE]).replace("_ms", "");
    assert_fields_decide(&unitless, [("unit=ns", Invalid), ("unit=s", Valid)]);
    let failed = sequential_file(&[PUT, GET, r#"get "outcome":"failed","error":"not_found""#]);
    assert_eq!(check_text(&failed, "").verdict, Invalid);
    assert_eq!(check_text(&failed, "fail=not_found").verdict, Valid);
}

#[test]
fn a_known_field_that_no_checker_applies_makes_the_verdict_unknown() {
    for (operations, name, without) in [
        (&[r#"enqueue "value":1,"ttl":1"#, r#"drain "value":[]"#], "ttl", Invalid),
        (&[r#"inc "value":1,"expected":7"#, r#"read "value":1"#], "expected", Valid),
    ] {
        let result = check_text(&sequential_file(operations), "");
        assert_eq!(result.verdict, Unknown, "{}", all_messages(&result));
        assert!(
            all_messages(&result).contains(&format!("{without} with `--fields ignore={name}`"))
        );
        assert_eq!(
            check_text(&sequential_file(operations), &format!("ignore={name}")).verdict,
            without
        );
    }
}

#[test]
fn a_column_groups_rows_into_transactions() {
    let check = |rows: &str| {
        let text = format!("session,txn,start,end,op,key,value\n1,1,1,2,write,x,5\n{rows}");
        let level = "si".parse().ok();
        check_file_with(text.as_bytes(), FieldMapping::default(), level)
            .expect("it can be read")
            .verdict
    };
    let both = "1,2,10,11,read,x,5\n2,2,12,13,read,x,5\n1,2,14,15,write,x,6\n2,2,16,17,write,x,7\n";
    assert_eq!(check(both), Invalid);
    let commits = "1,1,3,4,commit,,\n1,2,18,19,commit,,\n";
    assert_eq!(check(&format!("{both}{commits}2,2,20,21,commit,,\n")), Invalid);
    assert_eq!(check(&format!("{both}{commits}2,2,20,21,rollback,,\n")), Valid);
    assert_eq!(
        check(&format!(
            "{both}{commits}2,2,20,21,rollback,,\n3,4,30,31,read,x,7\n3,4,32,33,commit,,\n"
        )),
        Invalid
    );
}

/// Builds a history in three formats: 1,500 plain operations, then a write and a read with the
/// given fields.
fn long_files(put: &str, get: &str) -> [String; 3] {
    let operations = || {
        let plain = (0..1_500).map(|index| (["write", "read"][index % 2], r#""value":1"#));
        plain.chain([("write", put), ("read", get)]).zip(0..)
    };
    let events = operations().map(|((f, fields), time): (_, u64)| {
        let line = |kind, time| {
            format!(r#"{{"time":{time},"type":"{kind}","process":0,"f":"{f}",{fields}}}"#)
        };
        format!("{}\n{}\n", line("invoke", 2 * time), line("ok", 2 * time + 1))
    });
    let events: String = events.collect();
    let edn =
        events.replace("\":", " ").replace('"', ":").replace(":,", ",").replace("null", "nil");
    let rows = operations().map(|((f, fields), time)| {
        format!(
            "{{\"client\":0,\"start\":{},\"end\":{},\"op\":\"{f}\",{fields}}}\n",
            2 * time,
            2 * time + 1
        )
    });
    [events, edn, rows.collect()]
}

#[test]
fn a_field_counts_wherever_in_the_file_it_first_appears() {
    for text in long_files(r#""value":2,"nx":true,"pod":3"#, r#""value":2"#) {
        let result = check_text(&text, "");
        assert_eq!(result.verdict, Invalid, "{}", &text[..200]);
        assert_eq!(result.note_texts(), ["unrecognized fields were ignored: `pod`"]);
    }
    let [.., rows] = long_files(r#""value":2,"error":"timeout""#, r#""value":1"#);
    assert_eq!(check_text(&rows, "").verdict, Valid);
}

#[test]
fn strict_refuses_what_is_neither_understood_nor_ignored() {
    let strictly = |operations: &[&str], fields: &str| {
        let fields: FieldMapping = fields.parse().expect("they are items");
        check_file_with(sequential_file(operations).as_bytes(), fields.strict(), None)
            .map(|it| it.verdict)
    };
    assert_eq!(strictly(&[r#"put "value":"a","ttl":9,"status":200"#, GET], ""), Ok(Valid));
    for (operations, item) in [
        (&[r#"put "value":"a","trace":7"#, GET, GET], "ignore=trace"),
        (&[PUT, r#"debug "value":1"#, GET], "ignore=debug"),
        (&[PUT, r#"put "value":"b","status":409"#, GET], "info=409"),
        (&[r#"put "value":"a","expected":null"#, GET, GET], "absent=null"),
    ] {
        let refusal = strictly(operations, "").unwrap_err();
        assert!(refusal.contains(&format!("`--fields {item}`")), "{refusal}");
        assert_eq!(strictly(operations, item), Ok(Valid), "{item}");
    }
    let ignored = check_text(&sequential_file(&[PUT, r#"debug "value":1"#, GET]), "ignore=debug");
    assert_eq!(
        ignored.note_texts(),
        ["1 `debug` operation was skipped, as specified by `--fields`"]
    );
    assert!(
        check_file(sequential_file(&[PUT]).as_bytes(), "ignore=debgu")
            .unwrap_err()
            .contains("no line has")
    );
}

#[test]
fn a_guessed_model_reports_a_violation_only_if_the_history_fits_it() {
    let inserts = [
        r#"write "value":1"#,
        r#"read "value":[1]"#,
        r#"write "value":2"#,
        r#"read "value":[1,2]"#,
    ];
    let result = check_text(&sequential_file(&inserts), "");
    assert_eq!(result.verdict, Unknown);
    assert!(
        result.findings[0].evidence[0].contains("`--fields add=write`"),
        "{}",
        all_messages(&result)
    );
    assert_eq!(check_text(&sequential_file(&inserts), "add=write").verdict, Valid);
    let named = FieldMapping::default().for_model(ModelChoice::Register);
    assert_eq!(
        check_file_with(sequential_file(&inserts).as_bytes(), named, None).unwrap().verdict,
        Invalid
    );
    let record = r#"get "value":{"size":1}"#;
    assert_verdicts(&[
        (Unknown, &[NONE, PUT, record, record]),
        (Invalid, &[PUT, NONE]),
        (Invalid, &[PUT, record, record, NONE]),
        (Invalid, &[PUT, GET, record]),
        (Invalid, &[PUT, r#"get "value":"b""#]),
    ]);
}

#[test]
fn a_witness_quotes_the_file() {
    let witness = |operations: &[&str]| {
        check_text(&sequential_file(operations), "").witness.expect("it is invalid")
    };
    let values = |operations: &[&str]| -> Vec<String> {
        witness(operations).operations.into_iter().map(|operation| operation.value).collect()
    };
    let record = r#"{"name":"z","tags":[]}"#;
    assert!(values(&[NONE, PUT, &format!("get \"value\":{record}")]).contains(&record.to_owned()));
    let wrapped = values(&[PUT, r#"put "value":"b""#, r#"get "value":{"v":"a"}"#]);
    assert!(wrapped.contains(&r#"{"v":"a"}"#.to_owned()), "{wrapped:?}");
    let nested =
        values(&[r#"get "value":[0,1]"#, r#"put "value":[1,1]"#, r#"get "value":[null,2]"#]);
    assert!(nested.contains(&"[null,2]".to_owned()), "{nested:?}");
    assert!(
        witness(&[PUT, r#"put "value":"b","nx":1"#])
            .because
            .contains(&"line 2 is a write, with nx 1".to_owned())
    );
    let edn = "{:process 0 :type :invoke :f :write :value #{:a}} {:process 0 :type :ok :f :write}
        {:process 0 :type :invoke :f :read} {:process 0 :type :ok :f :read :value nil}";
    let witness = check_text(edn, "").witness.unwrap();
    assert!(
        witness.sentence.starts_with("process 0 finished writing #{:a} at"),
        "{}",
        witness.sentence
    );
    assert!(witness.text().contains("write #{:a}"), "{}", witness.text());
}
