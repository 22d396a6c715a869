//! A field must be treated alike wherever in the file it first appears.

use std::io::{self, Cursor};
use std::sync::Arc;

use serde_json::{Value, json};

use super::{check_file, offered_option};
use crate::check::{CheckOptions, CheckResult, NodeTraceAvailability};
use crate::files::check_interpretations;
use crate::formats::{ReadOptions, ReopenFile, read_interpretations};
use crate::verdict::Verdict::{self, Invalid, Unknown, Valid};

/// Enough operations to fill the sample of 64 KiB in every layout.
const PADDING: u64 = 2_600;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Layout {
    Lines,
    Array,
    Table,
    Logfmt,
    Edn,
    OperationLines,
    Events,
    EdnEvents,
}

/// Writes `n_padding` harmless operations, a write of 0, and then `operations` one after another.
fn to_file(n_padding: u64, operations: &[Value], layout: Layout) -> String {
    let harmless = (0..=n_padding).rev().map(|n| json!({"f": "write", "value": 100 * n}));
    let mut lines = Vec::new();
    for (mut line, n) in harmless.chain(operations.iter().cloned()).zip(1_u64..) {
        let mut rename = |from: &str, to: &str| {
            let fields = line.as_object_mut().unwrap();
            fields.remove(from).map(|value| fields.insert(to.to_owned(), value));
        };
        let (start, end) = (json!(10 * n), json!(10 * n + 5));
        match layout {
            Layout::OperationLines => {
                rename("value", "arg");
                if line["f"] == "read" {
                    line["res"] = line["arg"].take();
                }
                (line["proc"], line["inv"], line["ret"]) = (json!(n), start, end);
            }
            Layout::Events | Layout::EdnEvents => {
                (line["process"], line["time"], line["type"]) = (json!(n), start, json!("invoke"));
                lines.push(line.clone());
                (line["time"], line["type"]) = (end, json!("ok"));
            }
            _ => (line["client"], line["start"], line["end"]) = (json!(n), start, end),
        }
        lines.push(line);
    }
    let mut columns: Vec<_> = lines.iter().flat_map(|it| it.as_object().unwrap().keys()).collect();
    columns.sort();
    columns.dedup();
    let join = |line: &Value, format: fn(&str, &Value) -> String| {
        let fields = line.as_object().unwrap().iter().map(|(name, value)| format(name, value));
        fields.collect::<Vec<_>>().join(" ")
    };
    let rows = lines.iter().map(|line| match layout {
        Layout::Table => {
            let cell = |name: &&String| line.get(name).map_or(String::new(), Value::to_string);
            columns.iter().map(cell).collect::<Vec<_>>().join(";")
        }
        Layout::Logfmt => join(line, |name, value| format!("{name}={value}")),
        Layout::Edn | Layout::EdnEvents => {
            let pair = |name: &str, value: &Value| match name {
                "f" | "type" => format!(":{name} :{}", value.as_str().unwrap()),
                _ => format!(":{name} {}", value.to_string().replace("null", "nil")),
            };
            format!("{{{}}}", join(line, pair))
        }
        _ => line.to_string(),
    });
    let text = rows.collect::<Vec<_>>().join("\n") + "\n";
    match layout {
        Layout::Array => serde_json::to_string_pretty(&lines).unwrap(),
        Layout::Table => format!(
            "{}\n{text}",
            columns.iter().map(|it| it.as_str()).collect::<Vec<_>>().join(";")
        ),
        _ => text,
    }
}

fn verdict(text: &str, fields: &str) -> Option<Verdict> {
    check_file(text.as_bytes(), fields).ok().map(|result| result.verdict)
}

fn with(f: &str, value: Value, fields: Value) -> Value {
    let mut line = fields;
    (line["f"], line["value"]) = (json!(f), value);
    line
}

fn read(value: Value) -> Value {
    with("read", value, json!({}))
}

fn assert_position_is_irrelevant(layouts: &[Layout]) {
    let write = |fields: Value| with("write", json!(1), fields);
    let cas = |fields: Value| with("cas", json!([7, 1]), fields);
    let old = || read(json!(0));
    let cases = [
        (
            vec![write(json!({"indeterminate": true})), old()],
            &["", "error=indeterminate", "ignore=indeterminate"][..],
        ),
        (vec![write(json!({"error": "timeout"})), old()], &[""]),
        (vec![write(json!({"status": "fail"})), old()], &["", "ignore=status"]),
        (vec![write(json!({"status": "gone"})), old()], &["", "fail=gone"]),
        (vec![write(json!({"state": "timeout"})), old()], &[""]),
        (vec![write(json!({"result": "failed"})), old()], &[""]),
        (vec![write(json!({"fazit": "fail"})), old()], &["outcome=fazit", "outcome=typo"]),
        (vec![write(json!({"key": "other"})), old()], &[""]),
        (vec![write(json!({"shelf": "other"})), old()], &["key=shelf"]),
        (vec![write(json!({"machine": "n1"})), old()], &["node=machine"]),
        (vec![write(json!({"nx": true})), read(json!(1))], &[""]),
        (vec![write(json!({"lease": 4})), read(Value::Null)], &[""]),
        (vec![write(json!({"lifetime": 4})), read(Value::Null)], &["", "lease=lifetime"]),
        (vec![with("cas", json!(1), json!({"expected": 0})), read(json!(1))], &[""]),
        (vec![json!({"f": "cas", "old": 0, "new": 1}), read(json!(1))], &[""]),
        (vec![cas(json!({"result": false})), old()], &[""]),
        (vec![cas(json!({"swapped": false})), old()], &["", "applied=swapped"]),
    ];
    let mut differences = Vec::new();
    for (operations, options) in cases {
        for &layout in layouts {
            let [short, long] = [3, PADDING].map(|n| to_file(n, &operations, layout));
            for fields in options {
                let verdicts = [&short, &long].map(|text| verdict(text, fields));
                if verdicts[0] != verdicts[1] {
                    differences
                        .push(format!("{layout:?} `{fields}` {}: {verdicts:?}", operations[0]));
                }
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
#[ignore = "slow: checks long files in six layouts"]
fn harmless_operations_before_a_field_change_no_verdict() {
    assert_position_is_irrelevant(&[Layout::Lines, Layout::OperationLines]);
}

#[test]
#[ignore = "a long sweep"]
fn harmless_operations_before_a_field_change_no_verdict_in_any_layout() {
    use Layout::{Array, Edn, EdnEvents, Events, Logfmt, Table};
    assert_position_is_irrelevant(&[Array, Table, Logfmt, Edn, Events, EdnEvents]);
}

fn late_timeout(n_padding: u64) -> String {
    let write = with("write", json!(1), json!({"indeterminate": true}));
    to_file(n_padding, &[write, read(json!(0))], Layout::Lines)
}

#[test]
fn a_late_field_can_be_mapped_and_a_missing_one_is_refused() {
    let text = late_timeout(PADDING);
    assert_eq!(verdict(&text, ""), Some(Unknown));
    assert_eq!(verdict(&text, "error=indeterminate"), Some(Valid));
    assert_eq!(verdict(&text, "ignore=indeterminate"), Some(Invalid));
    let refusal = check_file(text.as_bytes(), "error=typo").map(drop).unwrap_err();
    assert!(refusal.contains("no line has this field") && refusal.contains("`indeterminate`"));
}

fn check_reopenable(text: &str, reopen: ReopenFile) -> CheckResult {
    let options = ReadOptions::default();
    let read = read_interpretations(text.as_bytes(), Some(reopen), &options, None);
    let file = read.unwrap().interpretations;
    check_interpretations(&file, NodeTraceAvailability::Missing, &CheckOptions::default(), None)
}

#[test]
fn a_large_file_is_reopened_and_a_failure_to_do_so_settles_no_doubt() {
    // Blank space makes the file too large to keep.
    let text = late_timeout(PADDING).replace('\n', &format!("{}\n", " ".repeat(900)));
    let copy = text.clone();
    let result = check_reopenable(&text, Arc::new(move || Ok(Box::new(Cursor::new(copy.clone())))));
    assert_eq!(offered_option(&result), "`--fields outcome=indeterminate,info=true`");
    let result = check_reopenable(&text, Arc::new(|| Err(io::ErrorKind::NotFound.into())));
    assert_eq!(result.verdict, Unknown);
}

#[test]
fn a_rereading_that_is_refused_settles_no_doubt() {
    // With `error=remark`, nothing but the ignored `error` says that the read returned no value.
    let text = r#"{"start":1,"end":2,"client":0,"op":"write","value":1}
{"start":3,"end":4,"client":0,"op":"write","value":2,"remark":"timed out"}
{"start":5,"end":6,"client":0,"op":"read","value":1}
{"start":7,"end":8,"client":0,"op":"read","error":"timeout"}
"#;
    let result = check_file(text.as_bytes(), "").unwrap();
    assert_eq!(result.verdict, Unknown, "{:?}", result.findings);
    assert_eq!(offered_option(&result), "`--fields ignore=remark`");
}

#[test]
fn a_field_that_only_completions_have_is_not_the_key() {
    let text = to_file(2, &[read(json!(0))], Layout::Events);
    let lines = text.lines().zip(0..).map(|(line, n)| {
        line.replace(r#""type":"ok""#, &format!(r#""type":"ok","dc":"d{}""#, n / 4)) + "\n"
    });
    let result = check_file(lines.collect::<String>().as_bytes(), "").unwrap();
    assert_eq!(offered_option(&result), "`--fields ignore=dc`");
}
