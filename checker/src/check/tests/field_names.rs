//! Tests files with unfamiliar field names: each suggested `--fields` option must work as printed,
//! and no unknown name may cause a false positive.

use super::offered_option;
use crate::check::{CheckOptions, NodeTraceAvailability};
use crate::files::check_interpretations;
use crate::formats::{ReadOptions, read_interpretations};
use crate::verdict::Verdict::{self, Invalid, Unknown, Valid};

/// Checks `text` with the given `--fields` value. Returns the verdict with all messages and notes,
/// or the read error.
fn check_and_describe(text: &str, fields: &str) -> Result<(Verdict, String), String> {
    let options = ReadOptions { fields: fields.parse().unwrap(), ..ReadOptions::default() };
    let read = read_interpretations(text.as_bytes(), None, &options, None)
        .map_err(|error| error.to_string())?;
    let result = check_interpretations(
        &read.interpretations,
        NodeTraceAvailability::Missing,
        &CheckOptions::default(),
        None,
    );
    let messages = result.findings.iter().flat_map(|finding| {
        std::iter::once(finding.message.clone()).chain(finding.evidence.clone())
    });
    Ok((
        result.verdict,
        messages.chain([offered_option(&result)]).chain(read.notes).collect::<Vec<_>>().join("\n"),
    ))
}

/// Returns the value of the first `--fields` option that `messages` suggest.
fn suggested_fields(messages: &str) -> String {
    let (_, option) = messages.split_once("`--fields ").unwrap_or_else(|| panic!("{messages}"));
    option.split('`').next().unwrap_or_default().trim_matches('\'').to_owned()
}

#[track_caller]
fn verdict_with_fields(text: &str, fields: &str) -> Verdict {
    check_and_describe(text, fields).unwrap_or_else(|error| panic!("{error}\n{text}")).0
}

/// Asserts that the verdict is unknown, that the first of `choices` is suggested, and that each
/// `--fields` value gives the expected verdict.
#[track_caller]
fn assert_suggests(text: &str, choices: &[(&str, Verdict)]) {
    let (actual, messages) =
        check_and_describe(text, "").unwrap_or_else(|error| panic!("{error}\n{text}"));
    assert_eq!(actual, Unknown, "{text}\n{messages}");
    assert!(messages.contains(&format!("`--fields {}`", choices[0].0)), "{messages}");
    for (fields, expected) in choices {
        assert_eq!(verdict_with_fields(text, fields), *expected, "{fields}\n{text}");
    }
}

#[test]
fn the_option_is_filled_in_for_names_of_any_language() {
    let lines = |seen: &str| {
        format!(
            r#"{{"instant":1,"quoi":"avant","qui":"a","verbe":"put","valeur":"x"}}
{{"instant":2,"quoi":"fin","qui":"a","verbe":"put","valeur":"x"}}
{{"instant":3,"quoi":"avant","qui":"b","verbe":"get","valeur":null}}
{{"instant":4,"quoi":"fin","qui":"b","verbe":"get","valeur":"{seen}"}}
"#
        )
    };
    let option = suggested_fields(&check_and_describe(&lines("x"), "").unwrap_err());
    for item in ["time=instant", "type=quoi", "invoke=avant", "ok=fin", "f=verbe", "value=valeur"] {
        assert!(option.split(',').any(|typed| typed == item), "{item}: {option}");
    }
    assert_eq!(verdict_with_fields(&lines("x"), &option), Valid);
    assert_eq!(verdict_with_fields(&lines("y"), &option), Invalid);
    // A single remaining field is suggested as the value; a lock needs no value.
    let queue = r#"{"start":1,"end":2,"client":0,"op":"enqueue","cosa":"x"}"#;
    let both = format!("{queue}\n{}\n", queue.replace("enqueue", "dequeue"));
    assert_eq!(suggested_fields(&check_and_describe(&both, "").unwrap_err()), "value=cosa");
    assert_eq!(verdict_with_fields(&queue.replace("enqueue", "lock"), ""), Valid);
    // A row may be a whole operation.
    let table =
        |seen: u8| format!("wer;was;von;bis;neu;alt\na;write;10;20;1;\nb;read;30;40;;{seen}\n");
    let option = suggested_fields(&check_and_describe(&table(1), "").unwrap_err());
    assert!(option.contains("begin=von,end=bis") && option.contains("argument=neu"), "{option}");
    assert_eq!(verdict_with_fields(&table(1), &option), Valid);

    assert_eq!(verdict_with_fields(&table(2), &option), Invalid);
}

#[test]
fn an_invocation_time_alone_proves_no_order() {
    // The write may have lasted through the reads.
    let row = |start: u64, client: u64, op: &str, value: &str| {
        format!(
            "{{\"start\":{start},\"latency\":9,\"client\":{client},\"op\":\"{op}\",\"value\":{value}}}\n"
        )
    };
    let late = [row(5, 0, "write", "1"), row(10, 1, "read", "null"), row(30, 1, "read", "1")];
    assert_eq!(verdict_with_fields(&late.concat(), "ignore=latency"), Valid);
    assert_eq!(verdict_with_fields(&late.concat(), "begin=start,ignore=latency"), Valid);
    // A sequential client must have completed its first write before its second.
    let lost = [row(5, 0, "write", "1"), row(10, 0, "write", "2"), row(20, 0, "read", "1")];
    assert_suggests(&lost.concat().replace("\"latency\":9,", ""), &[("begin=start", Invalid)]);
}

#[test]
fn an_unknown_field_may_mark_an_operation_as_failed() {
    let rows = |field: [&str; 3], seen: u64| {
        let [one, two, three] = field;
        format!(
            "{{\"start\":5,\"end\":6,\"client\":0,\"op\":\"write\",\"value\":1{one}}}\n\
             {{\"start\":16,\"end\":17,\"client\":0,\"op\":\"write\",\"value\":2{two}}}\n\
             {{\"start\":27,\"end\":28,\"client\":0,\"op\":\"read\",\"value\":{seen}{three}}}\n"
        )
    };
    let remark = [r#","remark":null"#, r#","remark":"timed out""#, r#","remark":null"#];
    assert_suggests(&rows(remark, 1), &[("error=remark", Valid), ("ignore=remark", Invalid)]);
    assert_suggests(&rows(remark, 2), &[("error=remark", Valid)]);
    assert_suggests(&rows(remark, 7), &[("error=remark", Invalid)]);
    let fine = [r#","fine":true"#, r#","fine":false"#, r#","fine":true"#];
    assert_suggests(
        &rows(fine, 1),
        &[("outcome=fine,info=false,ok=true", Valid), ("ignore=fine", Invalid)],
    );
    // A field with a constant value carries no information.
    assert_eq!(verdict_with_fields(&rows([r#","fine":true"#; 3], 1), ""), Invalid);
    for known in [
        [r#","acked":true"#, r#","acked":false"#, r#","acked":true"#],
        [r#","status":200"#, r#","status":409"#, r#","status":200"#],
        [r#","result":"OK""#, r#","result":"FAILED""#, r#","result":"OK""#],
    ] {
        assert_eq!(verdict_with_fields(&rows(known, 1), ""), Valid, "{known:?}");
    }
    // Application-specific outcome codes lead to a suggested option.
    for codes in [
        [r#","code":0"#, r#","code":14"#, r#","code":0"#],
        [r#","outcome":"yes""#, r#","outcome":"no""#, r#","outcome":"yes""#],
    ] {
        let (text, refusal) =
            (rows(codes, 1), check_and_describe(&rows(codes, 1), "").unwrap_err());
        let options = refusal.split("type ").skip(1).map(suggested_fields);
        let verdicts: Vec<Verdict> = options.map(|it| verdict_with_fields(&text, &it)).collect();
        assert_eq!(verdicts, [Valid], "the rarer code is an unknown outcome: {refusal}");
    }
}

#[test]
fn an_unknown_field_may_be_the_key_or_a_part_of_it() {
    let lines = |extra: [&str; 3], form: fn(u64, &str, &str, &str, &str) -> String| {
        let steps = [("write", "1", "1"), ("write", "2", "2"), ("read", "null", "1")];
        let both =
            steps.iter().zip(extra).zip(0..).map(|(((f, argument, seen), extra), number)| {
                form(2 * number, "invoke", f, argument, extra)
                    + &form(2 * number + 1, "ok", f, seen, extra)
            });
        both.collect::<String>()
    };
    let json = |time: u64, kind: &str, f: &str, value: &str, extra: &str| {
        format!(
            "{{\"time\":{time},\"type\":\"{kind}\",\"process\":0,\"f\":\"{f}\",\"value\":{value}{extra}}}\n"
        )
    };
    let table = [r#","key":5,"table":"u""#, r#","key":5,"table":"v""#, r#","key":5,"table":"u""#];
    assert_suggests(
        &lines(table, json),
        &[("key=key,key=table", Valid), ("ignore=table", Invalid)],
    );
    let row = [r#","row":{"t":"u"}"#, r#","row":{"t":"v"}"#, r#","row":{"t":"u"}"#];
    assert_suggests(&lines(row, json), &[("key=row.t", Valid), ("ignore=row", Invalid)]);
    let edn = |_: u64, kind: &str, f: &str, value: &str, extra: &str| {
        let value = value.replace("null", "nil");
        format!("{{:type :{kind}, :client 0, :f :{f}, :value {value}, :shelf {extra}}}\n")
    };
    assert_suggests(
        &lines(["3", "4", "3"], edn),
        &[("key=shelf", Valid), ("ignore=shelf", Invalid)],
    );
    assert_eq!(verdict_with_fields(&lines(["3", "3", "3"], edn), ""), Invalid);
    // Arbitrary strings in a `code` field are not outcomes.
    let code = [r#","code":"tea""#, r#","code":"rum""#, r#","code":"tea""#];
    assert_suggests(&lines(code, json), &[("key=code", Valid), ("ignore=code", Invalid)]);
}

#[test]
fn events_of_porcupine_and_logged_fields_are_read() {
    let events = |seen: &str| {
        format!(
            r#"[{{"ClientId":0,"Kind":false,"Value":{{"op":"put","key":"a","value":"x"}},"Id":0}},
{{"ClientId":0,"Kind":true,"Value":{{"value":""}},"Id":0}},
{{"ClientId":1,"Kind":false,"Value":{{"op":"get","key":"a","value":""}},"Id":1}},
{{"ClientId":1,"Kind":true,"Value":{{"value":"{seen}"}},"Id":1}}]"#
        )
    };
    assert_eq!(
        [verdict_with_fields(&events("x"), ""), verdict_with_fields(&events("y"), "")],
        [Valid, Invalid]
    );
    let log = |seen: u64| {
        format!(
            "time=1 level=info client=a type=invoke op=write key=k value=1\n\
             time=2 level=info client=a type=ok op=write key=k value=1\n\
             time=3 level=info client=b type=invoke op=read key=k value=\n\
             time=4 level=info client=b type=ok op=read key=k value={seen}\n"
        )
    };
    assert_eq!(
        [verdict_with_fields(&log(1), ""), verdict_with_fields(&log(2), "")],
        [Valid, Invalid]
    );
}
