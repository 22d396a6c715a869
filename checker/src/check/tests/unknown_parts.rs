//! Fields, rows, keys and words that a reader could misunderstand never decide a verdict.

use super::{check_file, check_file_with, offered_option};
use crate::formats::FieldMapping;
use crate::model::ModelChoice;
use crate::verdict::Verdict::{self, Invalid, Unknown, Valid};

#[track_caller]
fn verdict(text: &str, fields: &str) -> Verdict {
    check_file(text.as_bytes(), fields).unwrap_or_else(|error| panic!("{error}\n{text}")).verdict
}

/// Writes a table whose read is stale, with one more column.
fn stale_read_with(column: &str, [first, second, third]: [&str; 3]) -> String {
    format!(
        "client,op,key,value,start,end,{column}\n1,write,k,1,10,11,{first}\n\
         1,write,k,2,20,21,{second}\n2,read,k,1,30,31,{third}\n"
    )
}

#[test]
fn listed_names_and_constants_are_harmless() {
    for (column, cells) in [
        ("latency_ms", ["3", "9", "4"]),
        ("hostName", ["a", "b", "a"]),
        ("trace_id", ["x1", "x2", "x3"]),
        ("request_id", ["r1", "r2", "r3"]),
        ("run", ["nightly"; 3]),
    ] {
        assert_eq!(verdict(&stale_read_with(column, cells), ""), Invalid, "{column}");
    }
}

#[test]
fn any_other_column_is_named_with_one_command() {
    for (column, cells) in [
        ("as_of", ["", "", "12"]),
        ("ts", ["", "", "12"]),
        ("acks", ["all", "0", ""]),
        ("mode", ["a", "a", "b"]),
    ] {
        let text = stale_read_with(column, cells);
        let result = check_file(text.as_bytes(), "").unwrap();
        let message = &result.most_severe_finding().unwrap().message;
        assert_eq!(result.verdict, Unknown, "{column}");
        assert!(message.contains(column) && message.ends_with("verdict is invalid"), "{message}");
        let option = offered_option(&result);
        let fields = option.trim_matches('`').strip_prefix("--fields ").unwrap();
        assert_ne!(verdict(&text, fields), Unknown, "{option}");
    }
}

#[test]
fn extra_fields_matter_in_native_lines_but_not_in_jepsen_files() {
    let steps = [("invoke", "write"), ("ok", "write"), ("invoke", "read"), ("ok", "read")];
    let mut native = String::new();
    let mut jepsen = String::new();
    for (time, (kind, f)) in steps.into_iter().enumerate() {
        native += &format!(
            "{{\"time\":{time},\"type\":\"{kind}\",\"process\":0,\"f\":\"{f}\",\"value\":1,\"x\":{time}}}\n"
        );
        jepsen +=
            &format!("{{:time {time}, :type :{kind}, :process 0, :f :{f}, :value 1, :x {time}}}\n");
    }
    assert_eq!([verdict(&native, ""), verdict(&native, "ignore=x")], [Unknown, Valid]);
    assert_eq!(verdict(&jepsen, ""), Valid);
}

#[test]
fn a_skipped_operation_decides_nothing_but_chatter_needs_no_option() {
    let log = |middle: &str, seen: u8| {
        format!(
            "12:00:01 INFO client=1 op=write key=a value=1 start=1 end=2\n12:00:02 {middle}\n\
             12:00:03 INFO client=1 op=read key=a value={seen} start=5 end=6\n"
        )
    };
    assert_eq!(verdict(&log("ERROR client 2: write a 2 timed out", 2), ""), Unknown);
    assert_eq!(verdict(&log("INFO compaction has finished", 1), ""), Valid);
    assert_eq!(verdict(&log("INFO compaction has finished", 2), ""), Invalid);
    let table = "client,op,key,value,start,end\n1,write,a,1,1,2\n1,write,a,2,3,4\n1,read,a,2,5,6\n";
    assert_eq!(verdict(&format!("{table}WARN retrying the connection\n"), ""), Valid);
    assert_eq!(verdict(&format!("{table}ERROR read a 1\n"), ""), Valid);
    assert_eq!(verdict(&format!("{table}INFO read a 1\n"), ""), Unknown);
    assert_eq!(verdict(&(log("INFO started", 1) + "done in 3.1s\n"), ""), Valid);
    assert_eq!(verdict(&format!("{table}#2,read,a,1,7,8\n"), ""), Unknown);
    assert_eq!(verdict(&format!("{table}# 2,read,a,1,7,8\n"), ""), Valid);
}

#[test]
fn spellings_of_a_key_are_read_both_ways() {
    let table = |key: &str, seen: &str| {
        format!(
            "client,op,key,value,start,end\n1,write,7,1,1,2\n1,read,7,1,3,4\n2,read,{key},{seen},5,6\n"
        )
    };
    let json = |key: &str, seen: &str| {
        format!(
            "{{\"client\":1,\"op\":\"write\",\"key\":7,\"value\":1,\"start\":1,\"end\":2}}\n\
             {{\"client\":2,\"op\":\"read\",\"key\":{key},\"value\":{seen},\"start\":5,\"end\":6}}\n"
        )
    };
    for text in [
        table("7.0", ""),
        table("7.0", "1"),
        json("\"7\"", "null"),
        json("\"7\"", "1"),
        json("7.0", "null"),
    ] {
        assert_eq!(verdict(&text, ""), Unknown, "{text}");
    }
    assert_eq!(verdict(&(table("7.0", "1") + "2,read,7,,7,8\n"), ""), Invalid);
    assert_eq!(verdict(&table("8.0", ""), ""), Valid);
}

#[test]
fn a_status_word_means_the_same_beside_fail() {
    let file = |expected: u8, status: &str| {
        format!(
            "{{\"client\":1,\"op\":\"write\",\"value\":1,\"start\":1,\"end\":2,\"status\":\"ok\"}}\n\
             {{\"client\":1,\"op\":\"cas\",\"value\":[{expected},5],\"start\":3,\"end\":4,{status}}}\n\
             {{\"client\":1,\"op\":\"read\",\"value\":1,\"start\":5,\"end\":6,\"status\":\"ok\"}}\n"
        )
    };
    for (status, fields) in [
        (r#""status":"PreconditionFailed""#, ""),
        (r#""status":"fail","error":"PreconditionFailed""#, ""),
        (r#""status":"fail","error":412"#, ""),
        (r#""status":"fail","error":{"code":412}"#, ""),
        (r#""status":"fail","error":"Nope""#, "mismatch=Nope"),
    ] {
        let verdicts = [1, 2].map(|expected| verdict(&file(expected, status), fields));
        assert_eq!(verdicts, [Invalid, Valid], "{status}");
    }
    assert_eq!(verdict(&file(1, r#""status":"fail","error":"not_found""#), ""), Invalid);
    let refused = file(1, r#""status":"fail","error":"connection refused""#);
    let result = check_file(refused.as_bytes(), "mismatch=Nope").unwrap();
    assert_eq!(result.verdict, Valid);
    assert!(
        result.note_texts().iter().any(|it| it.contains("match nothing") && it.contains("Nope"))
    );
}

#[test]
fn each_key_may_have_a_model_of_its_own() {
    let table = |register: u8, counter: u8| {
        format!(
            "client,op,key,value,start,end\n1,write,r,7,1,2\n1,write,r,8,3,4\n1,incr,c,2,5,6\n\
             2,read,r,{register},7,8\n2,read,c,{counter},9,10\n"
        )
    };
    let verdicts = [(8, 2), (7, 2), (8, 0)].map(|(r, c)| verdict(&table(r, c), ""));
    assert_eq!(verdicts, [Valid, Invalid, Invalid]);
}

#[test]
fn counters_may_have_keys() {
    let file = |sum: u8| {
        format!(
            "{{:process 0, :type :invoke, :f :add, :value [0 3]}}
             {{:process 0, :type :ok, :f :add, :value [0 3]}}
             {{:process 0, :type :invoke, :f :add, :value [0 5]}}
             {{:process 0, :type :ok, :f :add, :value [0 5]}}
             {{:process 1, :type :invoke, :f :read, :value [0 nil]}}
             {{:process 1, :type :ok, :f :read, :value [0 {sum}]}}"
        )
    };
    assert_eq!([verdict(&file(8), ""), verdict(&file(5), "")], [Valid, Invalid]);
}

#[test]
fn a_time_with_grouped_digits_and_a_decimal_comma_is_not_misread() {
    let text = "client;op;value;start;end\n1;write;1;900,5;901,5\n1;write;2;950,5;951,5\n\
                2;read;1;1.000,5;1.001,5\n";
    assert_eq!(verdict(text, ""), Invalid);
}

#[test]
fn a_counter_may_be_null_at_first_and_may_be_set() {
    let table = |rows: &[&str]| {
        let rows = (1..).zip(rows).map(|(n, row)| format!("1,c,{n}0,{n}5,{row}\n"));
        format!("client,key,start,end,op,value\n{}", String::from_iter(rows))
    };
    for (rows, expected) in [
        (&["get,nil", "incr,1", "get,1"][..], Valid),
        (&["get,nil", "incr,1", "get,nil"], Invalid),
        (&["set,10", "incr,1", "get,11"], Valid),
        (&["incr,1", "set,10", "incr,1", "get,12"], Invalid),
        (&["incr,1", "get,1", "delete,", "get,nil", "incr,1", "get,1"], Valid),
    ] {
        assert_eq!(verdict(&table(rows), ""), expected, "{rows:?}");
    }
}

#[test]
fn a_failed_request_does_not_end_the_hold_of_a_lock() {
    for (request, release, expected) in
        [("acquire", "ok", Invalid), ("release", "ok", Invalid), ("acquire", "fail", Valid)]
    {
        let text = format!(
            "client,op,start,end,outcome\n1,acquire,1,2,ok\n1,{request},3,4,fail\n2,acquire,5,6,ok\n\
             2,release,7,8,ok\n1,release,9,10,{release}\n"
        );
        let fields = FieldMapping::default().for_model(ModelChoice::Lock);
        assert_eq!(
            check_file_with(text.as_bytes(), fields, None).unwrap().verdict,
            expected,
            "{text}"
        );
    }
}

#[test]
fn a_success_with_an_error_may_have_an_unknown_outcome() {
    let table = |seen: u8| {
        format!(
            "client,op,value,start,end,status,error\n1,write,1,1,2,ok,\n1,write,2,3,4,ok,timeout\n1,read,{seen},5,6,ok,\n"
        )
    };
    let verdicts = ["", "info=timeout", "ok=timeout"].map(|fields| verdict(&table(1), fields));
    assert_eq!(verdicts, [Unknown, Valid, Invalid]);
    assert_eq!(verdict(&table(2), ""), Valid);
}
