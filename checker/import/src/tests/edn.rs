//! Tests the reader of Jepsen's EDN: tokens, file layouts, `[key value]` tuples, initial values and
//! error positions.

use insta::assert_snapshot;
use squall_history::History;
use squall_history::operation::Outcome;

use super::{describe_operations, import, read_error};
use crate::edn::json::{form_to_json, json_to_form, parse_single_form};
use crate::export::{ExportOptions, write_edn};
use crate::{EdnValue, HistoryFormat, IndependentKeyMode, ReadOptions, read, read_interpretations};

/// Converts the single EDN form in `text` to JSON.
fn edn_to_json(text: &str) -> String {
    form_to_json(&parse_single_form(text).unwrap_or_else(|| panic!("{text}")))
}

fn read_with_options(text: &str, options: &ReadOptions) -> Vec<String> {
    describe_operations(&read(text.as_bytes(), options).unwrap_or_else(|error| panic!("{error}")))
}

/// Example histories of other tools are often hand-written and omit `:process`.
#[test]
fn operations_without_a_process_are_paired_by_their_function() {
    let text = "{:type :invoke :f :read :value nil}\n{:type :invoke :f :write :value 1}\n\
                {:type :ok :f :write :value 1}\n{:type :ok :f :read :value 1}";
    let history = read(text.as_bytes(), &ReadOptions::default()).unwrap().history;
    assert_eq!(history.operations.len(), 2);
    assert!(history.operations.iter().all(|operation| operation.outcome == Outcome::Ok));
    // With two pending reads, the completion is ambiguous.
    let twice = "{:type :invoke :f :read :value nil}\n{:type :invoke :f :read :value nil}\n\
                 {:type :ok :f :read :value 1}";
    assert!(read(twice.as_bytes(), &ReadOptions::default()).is_err());
}

#[test]
fn every_token_round_trips() {
    for (text, expected) in [
        ("nil", "null"),
        ("true", "true"),
        ("-17", "-17"),
        ("+5", "5"),
        ("12N", "12"),
        ("9223372036854775808", "9223372036854775808"),
        ("123456789012345678901234567890N", "123456789012345678901234567890"),
        ("1.50", "1.5"),
        ("-1e3", r#"{"float":"-1000.0"}"#),
        ("1.50M", r#"{"decimal":"1.50"}"#),
        ("1/2", r#"{"ratio":"1/2"}"#),
        ("##Inf", r#"{"float":"inf"}"#),
        ("##-Inf", r#"{"float":"-inf"}"#),
        ("##NaN", r#"{"float":"NaN"}"#),
        (r#""a\"\\\n\u00e9\101\uD83D\uDE00""#, r#""a\"\\\néA😀""#),
        (r"\a", r#"{"char":"a"}"#),
        (r"\newline", r#"{"char":"\n"}"#),
        (r"\u00e9", r#"{"char":"é"}"#),
        (r"\o101", r#"{"char":"A"}"#),
        (r"\(", r#"{"char":"("}"#),
        (":jepsen.client/timeout", r#"":jepsen.client/timeout""#),
        (r#"":a""#, r#"{"string":":a"}"#),
        (":a'b", r#"{"keyword":"a'b"}"#),
        (r#"":a b""#, r#"":a b""#),
        ("a$b_c.d/e-f", r#"{"symbol":"a$b_c.d/e-f"}"#),
        ("[1,,2 ; two\n 3]", "[1,2,3]"),
        ("(1 2 3)", "[1,2,3]"),
        ("#{2 1 2}", r#"{"set":[1,2]}"#),
        ("{:b 1, :a 2}", r#"{":a":2,":b":1}"#),
        (r#"{"a" 1}"#, r#"{"a":1}"#),
        ("{0 10 1 5}", r#"{"map":[[0,10],[1,5]]}"#),
        (r#"{"set" [1]}"#, r#"{"map":[["set",[1]]]}"#),
        ("#:ns{:a 1 :_/b 2 :c/d 3}", r#"{":b":2,":c/d":3,":ns/a":1}"#),
        ("#inst \"2020-01-01T00:00:00Z\"", r#""2020-01-01T00:00:00Z""#),
        ("#jepsen.history.Op{:index 1}", r#"{":index":1}"#),
        ("#object[java.lang.Object 0x1f \"x\"]", r#"[{"symbol":"java.lang.Object"},31,"x"]"#),
        ("#error{:cause \"x\"}", r#"{":cause":"x"}"#),
        (r##"#"a\"b""##, r#"{"regex":"a\\\"b"}"#),
        ("#_ 1 #_ #_ 2 3 4", "4"),
        ("[1 #_ 2]", "[1]"),
        ("^{:a 1} ^:b [1]", "[1]"),
        ("#'user/f", r#"{"symbol":"user/f"}"#),
    ] {
        assert_eq!(edn_to_json(text), expected, "{text}");
        let form = parse_single_form(text).unwrap();
        assert_eq!(edn_to_json(&form.to_string()), expected, "{text} printed as {form}");
        assert_eq!(form_to_json(&json_to_form(expected)), expected, "{expected} as EDN");
    }
}

#[test]
fn an_integral_float_is_distinct_only_if_its_integer_also_occurs() {
    let readings = |seen: &str| {
        let text = OPERATIONS.join("\n").replace(":read :value 3", &format!(":read :value {seen}"));
        let read =
            read_interpretations(text.as_bytes(), None, &ReadOptions::default(), None).unwrap();
        let all = std::iter::once(&read.interpretations.main).chain(&read.interpretations.others);
        let value = |history: &History| history.value(history.operations[1].observed).into_owned();
        all.map(|reading| (value(&reading.history), reading.flags.clone())).collect::<Vec<_>>()
    };
    assert_eq!(readings("4.0"), [("4".to_owned(), vec![])]);
    assert_eq!(
        readings("3.0"),
        [
            (r#"{"float":"3.0"}"#.to_owned(), vec!["--values exact"]),
            ("3".to_owned(), vec!["--values alike"])
        ]
    );
}

#[test]
fn values_are_equal_where_clojure_says_so() {
    for (left, right) in
        [("1", "1N"), ("[1 2]", "(1 2)"), ("#{1 2}", "#{2 1}"), ("{:a 1 :b 2}", "{:b 2, :a 1}")]
    {
        assert_eq!(edn_to_json(left), edn_to_json(right), "{left} {right}");
    }
    for (left, right) in [
        ("1", "1.0"),
        ("1.5M", "1.50M"),
        (":a", "\"a\""),
        (":a", "\":a\""),
        ("a", "\"a\""),
        ("\\a", "\"a\""),
        ("[]", "#{}"),
    ] {
        assert_ne!(edn_to_json(left), edn_to_json(right), "{left} {right}");
    }
}

const OPERATIONS: [&str; 4] = [
    "{:process 0, :type :invoke, :f :write, :value 3}",
    "{:value nil :f :read :type :invoke :process 1}",
    "{:process 0, :type :ok, :f :write, :value 3}",
    "{:process 1 :type :ok :f :read :value 3}",
];

#[test]
fn a_file_is_a_vector_a_list_or_maps() {
    let all = OPERATIONS.join("\n");
    let expected = describe_operations(&import(&all));
    assert_eq!(expected, ["0 write - 3 3 Ok", "1 read - null 3 Ok"]);
    for text in [
        format!("[{all}]"),
        format!("; a comment with a ] in it\n\n(\n{all} ; the end\n)\n"),
        format!("\u{feff}[{all} #_ {{:process 9}}]"),
        OPERATIONS.map(|operation| format!("#jepsen.history.Op{operation}")).concat(),
    ] {
        let import = import(&text);
        assert_eq!(
            (import.format, describe_operations(&import)),
            (HistoryFormat::Edn, expected.clone()),
            "{text}"
        );
    }
}

#[test]
fn the_order_is_the_index_and_nothing_else() {
    let text = "{:index 2 :time 7 :process 0, :type :ok, :f :write, :value 3}
        {:index 0 :time 50 :process 0, :type :invoke, :f :write, :value 3}
        {:index 5 :time -1 :process 1, :type :invoke, :f :read}";
    let history = import(text).history;
    let times: Vec<_> = history
        .operations
        .iter()
        .map(|operation| (operation.invoked_ns, operation.returned_ns()))
        .collect();
    assert_eq!(times, [(50, Some(51)), (52, None)]);
}

#[test]
fn a_file_without_times_has_an_entry_per_microsecond() {
    let history = import(&OPERATIONS.join(" ")).history;
    let times: Vec<_> = history
        .operations
        .iter()
        .map(|operation| (operation.invoked_ns, operation.returned_ns()))
        .collect();
    assert_eq!(times, [(0, Some(2_000)), (1_000, Some(3_000))]);
}

const INDEPENDENT: &str = "[{:process 0 :type :invoke :f :read :value [:k3 nil]}
 {:process 1 :type :invoke :f :cas :value [\"17\" [0 3]]}
 {:process 0 :type :ok :f :read :value [:k3 4]}
 {:process 1 :type :fail :f :cas :value [\"17\" [0 3]] :error :timeout}
 {:process :nemesis :type :info :f :start :value {\"n1\" #{\"n2\"}} :clock-offsets {\"n1\" 0.5}}
 {:process 2 :type :invoke :f :write :value [17 4]}
 {:process 2 :type :info :f :write :value :timed-out :error [:duplicate-key \"…\"]}]";

#[test]
fn tuples_are_detected_and_the_assumption_is_reported() {
    let guessed = import(INDEPENDENT);
    assert_snapshot!(describe_operations(&guessed).join("\n"), @r#"
    0 read k3 null 4 Ok
    1 cas "17" [0,3] - Fail
    2 write 17 4 - Unknown
    "#);
    assert_snapshot!(guessed.notes.join("\n"), @"assuming that values are `[key value]` tuples, so each key is checked independently; \
         pass `--independent no` if they are not");
    let kinds: Vec<_> = guessed
        .history
        .operations
        .iter()
        .map(|operation| guessed.history.error_kind(operation))
        .collect();
    assert_eq!(kinds, [None, Some("timeout"), Some("duplicate-key")]);
    let mark = &guessed.history.marks[0].event;
    assert_eq!(
        (mark.f.as_str(), mark.value.to_string().as_str()),
        ("start", r#"{"n1":{"set":["n2"]}}"#)
    );
    assert!(mark.extra.contains_key("clock-offsets"));

    let register = "{:process 1 :type :invoke :f :cas :value [0 3]} {:process 1 :type :ok :f :cas :value [0 3]}";
    let guessed = import(register);
    assert_eq!(describe_operations(&guessed), ["1 cas - [0,3] [0,3] Ok"]);
    assert_snapshot!(guessed.notes.join("\n"), @"assuming that values are not `[key value]` tuples, so all operations act on one object; \
         pass `--independent yes` if they are tuples");
    let options = ReadOptions { independent: IndependentKeyMode::No, ..ReadOptions::default() };
    let import =
        read("{:process 2 :type :invoke :f :write :value [17 4]}".as_bytes(), &options).unwrap();
    assert_eq!(
        (describe_operations(&import), import.notes),
        (vec!["2 write - [17,4] - Unknown".to_owned()], Vec::new())
    );
}

#[test]
fn etcd_register_versions_are_stripped_from_values() {
    let text = "{:process 0 :type :invoke :f :read :value [1 [nil nil]]} {:process 0 :type :ok :f :read :value [1 [7 4]]}
        {:process 0 :type :invoke :f :cas :value [1 [nil [4 5]]]} {:process 0 :type :ok :f :cas :value [1 [8 [4 5]]]}";
    assert_eq!(
        describe_operations(&import(text)),
        ["0 read 1 null 4 Ok", "0 cas 1 [4,5] [4,5] Ok"]
    );
}

#[test]
fn the_initial_value_is_read_as_an_unwritten_register() {
    let text = "{:process 0 :type :invoke :f :read} {:process 0 :type :ok :f :read :value 0}
        {:process 0 :type :invoke :f :cas :value [0 1]} {:process 0 :type :ok :f :cas :value [0 1]}
        {:process 0 :type :invoke :f :read} {:process 0 :type :ok :f :read :value nil}
        {:process 0 :type :invoke :f :write :value nil} {:process 0 :type :ok :f :write :value nil}";
    let options = ReadOptions { initial: EdnValue::parse("0"), ..ReadOptions::default() };
    assert_snapshot!(read_with_options(text, &options).join("\n"), @r#"
    0 read - null null Ok
    0 cas - [null,1] [null,1] Ok
    0 read - null - Fail
    0 write - {"nil":null} {"nil":null} Ok
    "#);
}

#[test]
fn invalid_edn_is_rejected_with_line_column_and_operation() {
    assert_snapshot!(read_error("{:process 0 :type :invoke :f :read}\n  {:a [}"), @"line 2, column 8, operation 1: invalid EDN: unmatched `}`");
    assert_snapshot!(read_error("{:value 12x}"), @"line 1, column 9, operation 0: invalid EDN: `12x` is not a number");
    assert_snapshot!(read_error("{:value}"), @"line 1, column 1, operation 0: invalid EDN: this map has a key without a value");
    assert_snapshot!(read_error("{:value @a}"), @"line 1, column 9, operation 0: invalid EDN: unexpected character `@`");
    assert_snapshot!(read_error(&("{:value ".to_owned() + &"[".repeat(100_000))), @"line 1, column 59, operation 0: invalid EDN: forms are nested more than 50 levels deep");
    assert_snapshot!(read_error(&("{:value ".to_owned() + &"#_ ".repeat(100_000))), @"line 1, column 159, operation 0: invalid EDN: forms are nested more than 50 levels deep");
}

#[test]
fn an_escape_with_a_non_octal_digit_is_rejected() {
    for escape in [r"\8", r"\9"] {
        let error =
            read_error(&format!(r#"{{:process 0 :type :invoke :f :write :value "{escape}"}}"#));
        assert!(error.ends_with(&format!("`{escape}` is not a valid escape sequence")), "{error}");
    }
    assert_eq!(edn_to_json(r#""\618""#), r#""18""#);
}

#[test]
fn the_complete_part_of_a_truncated_file_is_read() {
    let expected = describe_operations(&import(&OPERATIONS[..3].join("\n")));
    for whole in [
        OPERATIONS.join("\n"),
        format!("[{}]", OPERATIONS.join("\n")),
        format!("({} ; the end )\n)", OPERATIONS.join(" ")),
        OPERATIONS
            .map(|operation| format!("#jepsen.history.Op{}", operation.replace(' ', "\n")))
            .join("\n"),
    ] {
        let last = whole.rfind(":process").unwrap();
        for end in last - 1..whole.rfind('}').unwrap() {
            let cut = import(&whole[..end]);
            assert_eq!(describe_operations(&cut), expected, "{}", &whole[..end]);
            assert!(
                cut.history.cut_line.is_some() || !cut.notes.is_empty() || end == last - 1,
                "{}",
                &whole[..end]
            );
        }
    }
    let cut = import("[{:process 0 :type :invoke :f :read}\n").notes;
    assert!(cut[0].contains("the file is truncated"), "{cut:?}");
    let text = "{:process 0 :type :invoke :f :read}\n\n {:process 1\n :ty";
    let cut = import(text).history.cut_line.unwrap();
    assert_eq!((cut.line, cut.bytes), (3, 16));
}

#[test]
fn an_unclosed_operation_does_not_swallow_later_ones() {
    let text = OPERATIONS.join("\n").replacen('}', "", 1);
    assert_snapshot!(read_error(&text), @"line 4, column 41, operation 0: invalid EDN: unexpected end of file: the `{` at line 1, \
         column 1 is never closed");
    let text = OPERATIONS.join("\n").replacen(":write", "\":write", 1);
    assert_snapshot!(read_error(&text), @"line 4, column 41, operation 0: invalid EDN: unexpected end of file: the string at line \
         1, column 32 is never closed");
}

#[test]
fn comments_of_other_languages_are_skipped() {
    let text =
        format!("# recorded on {{staging}}\n// {{\n[{}\n# end ]\n]", OPERATIONS.join("\n// \"\n"));
    assert_eq!(
        describe_operations(&import(&text)),
        describe_operations(&import(&OPERATIONS.join("\n")))
    );
}

#[test]
fn invalid_operations_are_rejected_with_line_column_and_operation() {
    assert_snapshot!(read_error("[1]"), @"line 1, column 2, operation 0: invalid operation: expected a map such as `{:process 0, \
         :type :invoke, …}`");
    assert_snapshot!(read_error("{:type :invoke}"), @"line 1, column 1, operation 0: invalid operation: missing key `:process`");
    assert_snapshot!(read_error("{:type :begin :process 1}"), @"line 1, column 1, operation 0: invalid operation: `:type` must be :invoke, :ok, :fail or \
         :info, but is `:begin`");
    assert_snapshot!(read_error("{:type :ok :type :fail :process 1}"), @"line 1, column 1, operation 0: invalid operation: duplicate key `:type`");
    assert_snapshot!(read_error("{:index 0 :process 0 :type :invoke :f :read} {:process 1 :type :invoke :f :read}"), @"line 1, column 46, operation 1: only some operations have an `:index`; add it to all \
         operations or remove it from all");
    assert_snapshot!(read_error("{:index 4 :process 0 :type :invoke :f :read} {:index 4 :process 1 :type :invoke :f :read}"), @"line 1, column 46, operation 1: two operations have the same `:index`, 4");
    assert_snapshot!(read_error("{:process 0 :type :invoke :f :read} {:process 0 :type :invoke :f :read}"), @"line 1, column 37, operation 1: process 0 invokes `read` while its operation from line 1 \
         is still pending; a process can run only one operation at a time");
    assert_snapshot!(read_error("{:process 0 :type :invoke :f :cas :value 3}"), @"line 1: invalid operation: the value of a `cas` must be a pair, `[expected new]`");
}

#[test]
fn a_failed_cas_without_an_error_is_still_a_mismatch_after_export() {
    let ours = r#"{"time":1,"type":"invoke","process":0,"f":"cas","value":[1,2]}
{"time":2,"type":"fail","process":0,"f":"cas","value":[1,2]}"#;
    let mut out = Vec::new();
    write_edn(&History::read(ours.as_bytes()).unwrap(), &ExportOptions::default(), &mut out)
        .unwrap();
    let back = import(&String::from_utf8(out).unwrap()).history;
    assert_eq!(back.error_kind(&back.operations[0]), Some("mismatch"));
}
