//! Tests the formats of Porcupine's test data: Jepsen log lines and key-value operations.

use insta::assert_snapshot;

use super::{describe_operations, import, read_error};
use crate::{HistoryFormat, detect};

#[test]
fn a_jepsen_log_is_read_line_by_line() {
    let import = import(
        "a line of the log's own
INFO  jepsen.util - 0\t:invoke\t:read\tnil
INFO  jepsen.util - 1\t:invoke\t:cas\t[3 0]
INFO  jepsen.util - :nemesis\t:info\t:start\tnil
INFO  jepsen.util - 0\t:ok\t:read\tnil
INFO  jepsen.util - 1\t:fail\t:cas\t[3 0]
INFO  jepsen.util - 0\t:invoke\t:read\tnil
INFO  jepsen.util - 1\t:invoke\t:cas\t[3 0]
INFO  jepsen.util - 0\t:fail\t:read\t:timed-out
INFO  jepsen.util - 1\t:info\t:cas\t:timed-out
INFO  jepsen.util - Everything set up
INFO  jepsen.util - 6\t:invoke\t:write\t4
",
    );
    assert_eq!(
        (import.format, import.history.lines, import.history.marks.len()),
        (HistoryFormat::JepsenLog, 12, 1)
    );
    assert_snapshot!(describe_operations(&import).join("\n"), @r"
    0 read - null null Ok
    1 cas - [3,0] - Fail
    0 read - null - Fail
    1 cas - [3,0] - Unknown
    6 write - 4 - Unknown
    ");
    let kinds: Vec<_> = import
        .history
        .operations
        .iter()
        .map(|operation| import.history.error_kind(operation))
        .collect();
    assert_eq!(kinds, [None, Some("mismatch"), Some("timed-out"), Some("timed-out"), None]);
}

const CURRENT_LOG: &str = "0\t:invoke\t:write\t[9 1]
0\t:ok\t:write\t[9 1]
:nemesis\t:info\t:start\tnil
1\t:invoke\t:cas\t[9 [1 2]]
1\t:fail\t:cas\t[9 [1 2]]\t:connection-refused
2\t:invoke\t:read\t[9 nil]
2\t:info\t:read\t[9 nil]\tjava.net.SocketTimeoutException: Read timed out
3\t:invoke\t:read\t[9 nil]
3\t:ok\t:read\t[9 14]
";

#[test]
fn every_current_jepsen_log_layout_gives_the_same_history() {
    let expected = [
        "0 write 9 1 1 Ok",
        "1 cas 9 [1,2] - Fail",
        "2 read 9 null - Unknown",
        "3 read 9 null 14 Ok",
    ];
    let each = |before: &str| {
        CURRENT_LOG.lines().map(|line| format!("{before}{line}\n")).collect::<String>()
    };
    for text in [
        CURRENT_LOG.to_owned(),
        CURRENT_LOG.replace("timed out\n", "timed out\n at Socket.java:7\n\tat Main\n"),
        format!(
            "INFO\t[main] jepsen.core: Running test\n{}Everything looks good!\n",
            each("INFO\t[jepsen worker 0] jepsen.util: ")
        ),
        each("2031-03-04 05:06:07,100{GMT}\tINFO\t[jepsen worker 0] jepsen.print: "),
        each("INFO [2018-05-02 14:55:17,043] jepsen worker 4 - jepsen.util "),
        CURRENT_LOG
            .lines()
            .map(|line| format!("{{\"@timestamp\":\"2031\",\"message\":{line:?},\"logger_name\":\"jepsen.util\"}}\n"))
            .collect(),
        CURRENT_LOG.replace('\n', "\r\n"),
    ] {
        let import = import(&text);
        assert_eq!(
            (import.format, describe_operations(&import)),
            (HistoryFormat::JepsenLog, expected.map(String::from).to_vec()),
            "{text}"
        );
        let kinds: Vec<_> = import
            .history
            .operations
            .iter()
            .map(|operation| import.history.error_kind(operation))
            .collect();
        // A `cas` that fails with its own error is not a mismatch.
        assert_eq!(kinds[1], Some("connection-refused"), "{text}");
    }
}

#[test]
fn the_last_line_of_a_log_may_be_truncated() {
    let whole = CURRENT_LOG.trim_end();
    for (end, observed) in
        [(whole.len(), "14 Ok"), (whole.len() - 1, "- Unknown"), (whole.len() - 8, "- Unknown")]
    {
        let import = import(&whole[..end]);
        assert_eq!(
            describe_operations(&import)[3],
            format!("3 read 9 null {observed}"),
            "{}",
            &whole[..end]
        );
        assert_eq!(import.history.cut_line.is_some(), end < whole.len());
    }
    // An integer has no terminator: a final 1 may be a truncated 12 if 12 was written.
    let last = |written: u64| {
        let text = format!(
            "0 :invoke :write {written}\n0 :ok :write {written}\n1 :invoke :read nil\n1 :ok :read 1"
        );
        describe_operations(&import(&text))[1].clone()
    };
    assert_eq!(
        (last(12).as_str(), last(2).as_str()),
        ("1 read - null - Unknown", "1 read - null 1 Ok")
    );
    // An incomplete line in the middle of a file is an error.
    let broken = CURRENT_LOG.replace("1\t:invoke\t:cas\t[9 [1 2]]", "1\t:inv");
    assert!(read_error(&broken).starts_with("line 4"), "{}", read_error(&broken));
}

#[test]
fn a_log_line_that_starts_like_an_operation_must_be_a_valid_one() {
    assert_snapshot!(read_error("INFO  jepsen.util - 0\t:invoke\t:read\n"), @"line 1, column 36, operation 0: invalid operation: the line ends before the operation's \
         value");
    assert_snapshot!(read_error("INFO  jepsen.util - 0\t:began\t:read\tnil\n"), @"line 1, column 21, operation 0: invalid operation: `:type` must be :invoke, :ok, :fail \
         or :info, but is `:began`");
}

#[test]
fn porcupines_stores_begin_with_an_empty_string() {
    let import = import(
        r#"{:process 9, :type :invoke, :f :append, :key "0", :value "x 9 0 y"}
{:process 4, :type :invoke, :f :get, :key "3", :value nil}
{:process 4, :type :ok, :f :get, :key "3", :value ""}
{:process 9, :type :ok, :f :append, :key "0", :value "x 9 0 y"}
{:process 9, :type :invoke, :f :put, :key "0", :value "x 9 1 y"}
{:process 4, :type :invoke, :f :get, :key "0", :value nil}
{:process 4, :type :ok, :f :get, :key "0", :value "x 9 0 y"}
"#,
    );
    assert_eq!((import.format, import.notes.len()), (HistoryFormat::PorcupineKv, 0));
    assert_snapshot!(describe_operations(&import).join("\n"), @r#"
    9 append "0" "x 9 0 y" "x 9 0 y" Ok
    4 read "3" null null Ok
    9 write "0" "x 9 1 y" - Unknown
    4 read "0" null "x 9 0 y" Ok
    "#);
}

#[test]
fn a_format_is_guessed_by_how_a_file_begins() {
    for (head, format) in [
        ("", HistoryFormat::Squall),
        ("{\"squall_history\":1}", HistoryFormat::Squall),
        (" { \"time\":1}", HistoryFormat::Squall),
        ("{\"proc\":1,\"inv\":2}", HistoryFormat::OperationLines),
        ("{\"inv\":2, \"proc\":1}", HistoryFormat::OperationLines),
        ("{:process 0}", HistoryFormat::Edn),
        ("; {\"proc\"\n,, [{:process 0}]", HistoryFormat::Edn),
        ("#jepsen.history.Op{:process 0}", HistoryFormat::Edn),
        ("({:process 9, :f :get, :key \"1\"})", HistoryFormat::PorcupineKv),
        ("{:process 9, :f :get, :value \"1\"}", HistoryFormat::Edn),
        ("[12:00] INFO jepsen.util - 0\t:invoke\t:read\tnil", HistoryFormat::JepsenLog),
        ("what", HistoryFormat::Squall),
        ("# recorded on staging\n{\"time\":1}", HistoryFormat::Squall),
        ("# recorded on staging\n{:process 1}", HistoryFormat::Edn),
        ("[{\"proc\":1,\"inv\":2}]", HistoryFormat::OperationLines),
        ("[ {:process 0}]", HistoryFormat::Edn),
        ("2026-05-01T10:11:12Z {\"proc\":1,\"inv\":2}", HistoryFormat::OperationLines),
        ("0\t:invoke\t:read\tnil\n", HistoryFormat::JepsenLog),
        ("INFO [jepsen worker 0] jepsen.util: 0\t:invoke\t:read\tnil\n", HistoryFormat::JepsenLog),
    ] {
        assert_eq!(detect(head.as_bytes()), format, "{head}");
    }
}
