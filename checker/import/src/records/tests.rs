//! Tests the import of files from other recorders: which are read, which need a `--fields` option,
//! and which are rejected.

use crate::{
    ChunkOptions, HistoryFormat, ImportedHistory, ReadOptions, read, read_interpretations,
};

fn read_with_fields(text: &str, fields: &str) -> Result<ImportedHistory, String> {
    let options = ReadOptions { fields: fields.parse().unwrap(), ..ReadOptions::default() };
    read(text.as_bytes(), &options).map_err(|error| error.to_string())
}

/// Formats each operation as `process f key argument observed outcome invoked-returned`.
fn describe_operations(import: &ImportedHistory) -> Vec<String> {
    let history = &import.history;
    let value = |value| history.value(value).into_owned();
    let each = history.operations.iter().map(|operation| {
        let end = operation.returned_ns().map_or_else(|| "…".into(), |end_ns| end_ns.to_string());
        format!(
            "{} {} {} {} {} {:?} {}-{end}",
            history.process_name(operation.process),
            history.function(operation),
            history.key(operation).unwrap_or("-"),
            value(operation.argument),
            operation.observed().map_or_else(|| "-".into(), value),
            operation.outcome,
            operation.invoked_ns,
        )
    });
    each.collect()
}

fn read_operations(text: &str) -> Vec<String> {
    describe_operations(
        &read_with_fields(text, "").unwrap_or_else(|error| panic!("{error}\n{text}")),
    )
}

fn read_error(text: &str) -> String {
    read_with_fields(text, "").expect_err(text)
}

const NATIVE: &str = r#"{"time":10,"type":"invoke","process":1,"f":"write","key":"x","value":5}
{"time":20,"type":"ok","process":1,"f":"write","key":"x","value":5}
{"time":30,"type":"invoke","process":2,"f":"read","key":"x","value":null}
{"time":40,"type":"ok","process":2,"f":"read","key":"x","value":5}
"#;

#[test]
fn synonyms_of_fields_and_values_give_the_same_history() {
    let native = read_operations(NATIVE);
    assert_eq!(native, ["1 write x 5 5 Ok 10-20", "2 read x null 5 Ok 30-40"]);
    for (ours, theirs) in [
        ("\"time\"", "\"t_ns\""),
        ("\"time\"", "\"timestamp\""),
        ("\"process\"", "\"client\""),
        ("\"process\"", "\"threadId\""),
        ("\"f\"", "\"op\""),
        ("\"type\"", "\"event\""),
        ("\"value\"", "\"val\""),
        ("\"invoke\"", "\"INVOKE\""),
        ("\"ok\"", "\"Ok\""),
        ("\"ok\"", "\"return\""),
        ("\"write\"", "\"WRITE\""),
        ("\"write\"", "\"set\""),
        (":10,", ":\"10\","),
        ("\"process\":1", "\"process\":\"1\""),
    ] {
        let text = NATIVE.replace(ours, theirs);
        assert_ne!(text, NATIVE);
        assert_eq!(read_operations(&text), native, "{theirs}");
    }
    let edn = "{:client 1 :type :INVOKE :f :write :key :x :value 5 :ts 10}\n{:client 1 :type :Ok :f :write :key :x :value 5 :ts 20}\n";
    assert_eq!(read_operations(edn), native[..1]);
}

#[test]
fn one_line_may_be_a_whole_operation_in_any_table() {
    let csv =
        "client,op,key,value,start,end\n1,write,x,5,10,20\n2,read,x,5,30,40\n3,write,x,6,50,\n";
    let expected =
        ["1 write x 5 5 Ok 10-20", "2 read x null 5 Ok 30-40", "3 write x 6 - Unknown 50-…"];
    assert_eq!(read_operations(csv), expected);
    assert_eq!(read_operations(&csv.replace(',', "\t")), expected);
    let object = r#"{"client":1,"op":"write","key":"x","value":5,"startTime":10,"endTime":20}"#;
    assert_eq!(read_operations(object), expected[..1]);
    for never in ["-1", "null", "9223372036854775807", "18446744073709551615"] {
        let object = object.replace("20}", &format!("{never}}}"));
        assert_eq!(read_operations(&object), ["1 write x 5 - Unknown 10-…"], "{never}");
    }
}

#[test]
fn an_ambiguous_file_suggests_a_fields_option_that_resolves_it() {
    let queue = NATIVE.replace("\"write\"", "\"push\"").replace("\"read\"", "\"pop\"");
    let error = read_error(&queue);
    assert!(error.contains("for a queue, type `--fields dequeue=pop,enqueue=push`"), "{error}");
    let read = read_with_fields(&queue, "dequeue=pop,enqueue=push").unwrap();
    assert_eq!(describe_operations(&read)[0], "1 enqueue x 5 5 Ok 10-20");
    let zeit = NATIVE.replace("\"time\"", "\"my_clock\"");
    assert!(read_error(&zeit).contains("type `--fields time=my_clock`"), "{}", read_error(&zeit));
    assert_eq!(
        describe_operations(&read_with_fields(&zeit, "time=my_clock").unwrap()),
        read_operations(NATIVE)
    );
    assert!(read_with_fields(&zeit, "ignore=my_clock").is_ok());
    let who = NATIVE.replace("\"process\"", "\"db_user\"");
    assert!(read_error(&who).contains("process=db_user"), "{}", read_error(&who));
    assert!(
        read_with_fields(NATIVE, "time=nothing").unwrap_err().contains("no line has this field")
    );
    let type_ = NATIVE.replace("\"ok\"", "\"fertig\"");
    assert!(read_error(&type_).contains("ok=fertig"), "{}", read_error(&type_));
    assert_eq!(
        describe_operations(&read_with_fields(&type_, "ok=fertig").unwrap()),
        read_operations(NATIVE)
    );
}

#[test]
fn two_time_fields_that_disagree_are_an_error() {
    let both = |second: [u64; 4]| {
        let lines = NATIVE.lines().zip(second);
        lines
            .map(|(line, ts)| line.replace('{', &format!("{{\"ts\":{ts},")) + "\n")
            .collect::<String>()
    };
    assert_eq!(read_operations(&both([1, 2, 3, 4])), read_operations(NATIVE));
    let error = read_error(&both([1, 2, 4, 3]));
    assert!(
        error.contains("`--fields time=time`") && error.contains("`--fields time=ts`"),
        "{error}"
    );
    assert_eq!(
        describe_operations(&read_with_fields(&both([1, 2, 4, 3]), "time=time").unwrap()),
        read_operations(NATIVE)
    );
}

#[test]
fn concurrent_operations_of_one_client_are_paired_by_their_id() {
    let line = |id: u64, time: u64, kind: &str| {
        format!(
            "{{\"op_id\":{id},\"time\":{time},\"type\":\"{kind}\",\"process\":7,\"f\":\"write\",\"value\":{id}}}\n"
        )
    };
    let text =
        [line(1, 1, "invoke"), line(2, 2, "invoke"), line(1, 3, "ok"), line(2, 4, "ok")].concat();
    assert_eq!(read_operations(&text), ["7 write - 1 1 Ok 1-3", "7 write - 2 2 Ok 2-4"]);
    // Without the ID field, the pairing is ambiguous.
    let error = read_error(&text.replace("op_id", "run").replace("\"ok\"", "\"OK\""));
    assert!(error.contains("--fields id=…"), "{error}");
}

#[test]
fn after_an_unknown_outcome_a_client_goes_on() {
    let line = |time: u64, kind: &str, value: u64| {
        format!(
            "{{\"time\":{time},\"type\":\"{kind}\",\"process\":7,\"f\":\"write\",\"value\":{value}}}\n"
        )
    };
    let lines = [line(1, "invoke", 1), line(2, "info", 1), line(3, "invoke", 2), line(4, "ok", 2)];
    let expected = ["7 write - 1 - Unknown 1-…", "7 write - 2 2 Ok 3-4"];
    for text in [lines.concat(), lines.concat().replace("time", "ts")] {
        assert_eq!(read_operations(&text), expected);
    }
}

#[test]
fn completions_without_invocations_imply_no_order() {
    let line = |time: u64, process: u64, f: &str, value: u64| {
        format!(
            "{{\"time\":{time},\"type\":\"ok\",\"process\":{process},\"f\":\"{f}\",\"value\":{value}}}\n"
        )
    };
    let text = [line(10, 1, "write", 1), line(20, 1, "write", 2), line(30, 2, "read", 1)].concat();
    let read = read_interpretations(text.as_bytes(), None, &ReadOptions::default(), None).unwrap();
    let spans = |history: &squall_history::History| {
        let spans = history.operations.iter().map(|one| (one.invoked_ns, one.returned_ns));
        spans.collect::<Vec<_>>()
    };
    assert_eq!(spans(&read.interpretations.main.history), [(0, 12), (1, 22), (0, 32)]);
    assert_eq!(spans(&read.interpretations.others[0].history), [(0, 12), (13, 22), (0, 32)]);
    assert!(read.notes.iter().any(|note| note.contains("any earlier time")), "{:?}", read.notes);
}

#[test]
fn a_call_and_its_return_may_hold_their_fields_in_an_object() {
    let text = r#"{"action":"call","proc":1,"data":{"op":"write","value":3}}
{"action":"return","proc":1,"data":{"ok":true}}
{"action":"call","proc":2,"data":{"op":"read"}}
{"action":"return","proc":2,"data":{"ok":true,"value":2}}
"#;
    let described = read_operations(text);
    assert!(described[0].starts_with("1 write - 3 3 Ok"), "{described:?}");
    assert!(described[1].starts_with("2 read - null 2 Ok"), "{described:?}");
}

#[test]
fn operations_of_porcupine_need_the_meaning_of_their_numbers() {
    let text = r#"[{"ClientId":0,"Input":{"Op":1,"Key":"a","Value":"x"},"Call":1,"Output":{"Value":""},"Return":2},
{"ClientId":1,"Input":{"Op":0,"Key":"a","Value":""},"Call":5,"Output":{"Value":"x"},"Return":6}]"#;
    assert!(read_error(text).contains("`--fields read=0,write=1`"), "{}", read_error(text));
    let read = read_with_fields(text, "read=0,write=1").unwrap();
    assert_eq!(
        describe_operations(&read),
        [r#"0 write a "x" "x" Ok 1-2"#, r#"1 read a null "x" Ok 5-6"#]
    );
}

#[test]
fn metadata_lines_of_other_tools_are_reported_in_a_note() {
    let text =
        format!("{{\"type\":\"meta\",\"tool\":\"x\"}}\n{}", NATIVE.replace("time", "time_ns"));
    let read = read_with_fields(&text, "").unwrap();
    assert_eq!(describe_operations(&read), read_operations(NATIVE));
    assert!(
        read.notes.iter().any(|note| note.starts_with("line 1 is not an operation")),
        "{:?}",
        read.notes
    );
}

#[test]
fn a_native_file_is_left_to_the_native_reader() {
    // Errors in a native file come from the native reader.
    assert!(read_error(&NATIVE.replace("\"time\":30,", "")).contains("missing field `time`"));
    assert_eq!(read_with_fields(NATIVE, "").unwrap().notes, [""; 0]);
    let extra = read_with_fields(&NATIVE.replace("}\n", ",\"latency\":7}\n"), "").unwrap();
    assert_eq!(extra.notes, ["unrecognized fields were ignored: `latency`"]);
    let header = format!("{{\"squall_history\":1,\"run\":\"r\"}}\n{NATIVE}");
    assert!(
        read_with_fields(&header, "time=time")
            .unwrap_err()
            .contains("remove the field mappings from `--fields`")
    );
}

#[test]
fn reads_and_writes_in_call_notation_become_transactions() {
    let read = read_with_fields("w(1,10,0,1)\nr(2,0,0,1)\nr(1,10,1,2)\n", "").unwrap();
    assert_eq!(read.format, HistoryFormat::Squall);
    let described = describe_operations(&read);
    assert!(described[0].starts_with(r#"0 txn - [["w",1,10],["r",2,null]]"#), "{described:?}");
}

#[test]
fn lines_written_on_completion_are_ordered_by_their_times() {
    let line = |time: u64, kind: &str, process: u64| {
        format!(
            "{{\"t_ns\":{time},\"type\":\"{kind}\",\"process\":{process},\"f\":\"write\",\"value\":{process}}}\n"
        )
    };
    let readings = |spans: [[u64; 2]; 3]| {
        let lines = (1..).zip(spans).map(|(process, [begin, end])| {
            line(begin, "invoke", process) + &line(end, "ok", process)
        });
        let text: String = lines.collect();
        read_interpretations(text.as_bytes(), None, &ReadOptions::default(), None)
            .unwrap()
            .interpretations
            .others
            .len()
    };
    assert_eq!(readings([[1, 5], [20, 30], [10, 90]]), 0);
    // Completion times out of order suggest clock skew, so the line order may be the true one.
    assert_eq!(readings([[1, 5], [20, 30], [10, 25]]), 1);
}

#[test]
fn iso_dates_are_read_as_times_and_other_strings_are_rejected() {
    let date = |text: &str| {
        let times = ["10", "20", "30", "40"].into_iter().zip(["00.5", "01", "02,25", "03"]);
        times.fold(text.to_owned(), |text, (time, seconds)| {
            text.replace(&format!(":{time},"), &format!(":\"2026-01-31T12:00:{seconds}Z\","))
        })
    };
    assert_eq!(
        read_operations(&date(NATIVE)),
        ["1 write x 5 5 Ok 500000000-1000000000", "2 read x null 5 Ok 2250000000-3000000000"]
    );
    let error = read_error(&NATIVE.replace(":10,", ":\"31/01/2026\","));
    assert!(error.contains("31/01/2026"), "{error}");
    let error = read_error(&date(NATIVE).replace("\"2026-01-31T12:00:03Z\"", "40"));
    assert!(error.contains("use one format for all of them"), "{error}");
}

#[test]
fn the_chunk_size_does_not_affect_the_result() {
    let text = NATIVE.replace("\"time\"", "\"t_ns\"");
    let broken = text.replacen("30,", "30;", 1);
    for bytes in [1, 60, 130, 1 << 20] {
        let read = |text: &str| {
            let fields = "time=t_ns".parse().unwrap();
            let chunking = ChunkOptions { threads: 3, bytes };
            let options = ReadOptions { fields, chunking, ..ReadOptions::default() };
            read(text.as_bytes(), &options).map_err(|error| error.to_string())
        };
        assert_eq!(describe_operations(&read(&text).unwrap()), read_operations(NATIVE), "{bytes}");
        let cut = read(&text[..text.len() - 10]).unwrap().history.cut_line;
        assert_eq!(cut.map(|cut| cut.line), Some(4), "{bytes}");
        assert!(read(&broken).unwrap_err().contains("line 3"), "{bytes}");
        assert!(read(&format!("\n\n{broken}")).unwrap_err().contains("line 5"), "{bytes}");
    }
}

#[test]
fn a_field_that_pairs_invocations_with_completions_may_be_the_process() {
    let named = NATIVE.replace("process", "who");
    let suggestion = read_error(&named);
    assert!(suggestion.contains("type `--fields process=who`"), "{suggestion}");
    assert_eq!(
        describe_operations(&read_with_fields(&named, "process=who").unwrap()),
        read_operations(NATIVE)
    );
    // A field that differs between an invocation and its completion does not pair them.
    let mixed = named.replacen("\"who\":1", "\"who\":3", 1);
    assert!(!read_with_fields(&mixed, "").is_err_and(|error| error.contains("process=who")));
}

#[test]
fn a_field_whose_functions_alternate_is_no_event_type() {
    let text = "node,call,resource,from_ms,to_ms\n\
                n1,lock,job,0,5\nn1,unlock,job,10,15\nn2,lock,job,12,18\nn2,unlock,job,26,30\n";
    let error = read_error(text);
    assert!(error.contains("f=call") && !error.contains('…'), "{error}");
}
