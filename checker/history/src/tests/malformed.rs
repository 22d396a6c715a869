//! Tests the error message and position for each kind of malformed history file.

use std::io::{self, BufReader, Read};

use insta::assert_snapshot;

use crate::History;
use crate::read::LINE_BYTES_MAX;

const INVOKE: &str = r#"{"index":0,"time":100,"type":"invoke","process":3,"f":"write","key":"k3","value":17,"node":"n2"}"#;
const OK: &str = r#"{"index":1,"time":200,"type":"ok","process":3,"f":"write","key":"k3","value":17,"node":"n2"}"#;
const INFO: &str = r#"{"index":1,"time":200,"type":"info","process":3,"f":"write","key":"k3","value":17,"error":{"kind":"timeout"}}"#;

/// Returns the error message for a file that consists of `lines`.
fn read_error(lines: &[&str]) -> String {
    let text = lines.join("\n") + "\n";
    History::read(text.as_bytes()).expect_err("the file is broken").to_string()
}

#[test]
fn garbage_in_the_middle() {
    assert_snapshot!(read_error(&[INVOKE, "what is this", OK]), @"line 2, column 1: invalid history event: expected a JSON object");
    assert_snapshot!(read_error(&[INVOKE, r#"{"index":1,"time":200,"#, OK]), @"line 2, column 22: invalid history event: EOF while parsing a value");
    assert_snapshot!(read_error(&[INVOKE, "  [1,2]", OK]), @"line 2, column 3: invalid history event: expected a JSON object");
    assert_snapshot!(read_error(&[INVOKE, &format!("{OK} {OK}")]), @"line 2, column 94: invalid history event: trailing characters");
}

#[test]
fn a_line_that_lacks_or_misspells_a_field() {
    assert_snapshot!(read_error(&[r#"{"time":1,"type":"invoke","f":"read"}"#]), @"line 1, column 37: invalid history event: missing field `process`");
    assert_snapshot!(read_error(&[r#"{"time":-1,"type":"invoke","process":1,"f":"read"}"#]), @"line 1, column 10: invalid history event: invalid value: integer `-1`, expected u64");
    assert_snapshot!(read_error(&[r#"{"time":1,"type":"begin","process":1,"f":"read"}"#]), @"line 1, column 24: invalid history event: unknown variant `begin`, expected one of \
         `invoke`, `ok`, `fail`, `info`");
    assert_snapshot!(read_error(&[r#"{"time":1,"type":"invoke","process":-4,"f":"read"}"#]), @"line 1, column 38: invalid history event: invalid type: integer `-4`, expected a process \
         number or a name");
    assert_snapshot!(read_error(&[r#"{"time":1,"type":"invoke","process":1,"f":"read","key":[1]}"#]), @"line 1, column 56: invalid history event: invalid type: sequence, expected a string or \
         an integer");
}

#[test]
fn two_pending_operations_of_one_process() {
    let second = r#"{"index":1,"time":150,"type":"invoke","process":3,"f":"read","key":"k3"}"#;
    assert_snapshot!(read_error(&[INVOKE, "", second]), @"line 3: process 3 invokes `read` while its operation from line 1 is still pending; a \
         process can run only one operation at a time");
}

#[test]
fn a_process_that_goes_on_after_an_unknown_outcome() {
    assert_snapshot!(read_error(&[INVOKE, INFO, INVOKE]), @"line 3: process 3 invokes `write` after its previous operation ended in `info` on line \
         2; after `info`, a client must continue under a new process number");
    assert_snapshot!(read_error(&[INVOKE, INFO, OK]), @"line 3: process 3 has a completion (`ok`) but no pending invocation");
}

#[test]
fn a_completion_without_an_invocation() {
    assert_snapshot!(read_error(&[OK]), @"line 1: process 3 has a completion (`ok`) but no pending invocation");
    assert_snapshot!(read_error(&[INVOKE, OK, OK]), @"line 3: process 3 has a completion (`ok`) but no pending invocation");
}

#[test]
fn a_completion_with_another_function_or_key() {
    assert_snapshot!(read_error(&[INVOKE, r#"{"time":200,"type":"ok","process":3,"f":"read","key":"k3"}"#]), @"line 2: process 3 completes an operation with function `read`, but its invocation on \
         line 1 has `write`");
    assert_snapshot!(read_error(&[INVOKE, r#"{"time":200,"type":"fail","process":3,"f":"write","key":"k4"}"#]), @"line 2: process 3 completes an operation with key `k4`, but its invocation on line 1 has \
         `k3`");
}

#[test]
fn a_completion_before_its_invocation() {
    assert_snapshot!(read_error(&[INVOKE, r#"{"time":99,"type":"ok","process":3,"f":"write","key":"k3"}"#]), @"line 2: process 3 completes an operation at 99 ns, before it was invoked (line 1, at 100 \
         ns)");
}

#[test]
fn a_process_whose_time_runs_backwards() {
    let earlier = r#"{"time":199,"type":"invoke","process":3,"f":"read","key":"k3"}"#;
    assert_snapshot!(read_error(&[INVOKE, OK, earlier]), @"line 3: process 3 invokes `read` at 199 ns, before its previous operation completed \
         (line 2, at 200 ns); a process can run only one operation at a time");
    let equal = earlier.replace("199", "200");
    assert!(History::read([INVOKE, OK, &equal].join("\n").as_bytes()).is_ok());
}

#[test]
fn an_ok_read_without_a_value() {
    let read = INVOKE.replace("write", "read").replace("17", "null");
    let seen = OK.replace("write", "read").replace(r#""value":17,"#, "");
    assert_snapshot!(read_error(&[&read, &seen]), @"line 2: process 3 completes its `read` from line 1 with `ok` but no `value`; use `null` \
         for a read that found no value");
    let null = OK.replace("write", "read").replace("17", "null");
    assert!(History::read([&read[..], &null].join("\n").as_bytes()).is_ok());
}

#[test]
fn a_write_that_completes_with_another_value() {
    assert_snapshot!(read_error(&[INVOKE, &OK.replace("17", "18")]), @"line 2: process 3 completes its `write` with value 18, but its invocation on line 1 has \
         value 17");
    assert!(History::read([INVOKE, &OK.replace("17", "17.0")].join("\n").as_bytes()).is_ok());
}

#[test]
fn a_header_of_another_version() {
    assert_snapshot!(read_error(&[r#"{"squall_history":2,"run":"later"}"#, INVOKE]), @"line 1: the history has format version 2, but this Squall reads version 1; use the \
         Squall release that wrote the history");
    assert_snapshot!(read_error(&[r#"{"squall_history":"one"}"#]), @r#"line 1, column 23: invalid history event: invalid type: string "one", expected u32"#);
}

#[test]
fn a_header_that_comes_late() {
    assert_snapshot!(read_error(&[INVOKE, OK, r#"{"squall_history":1}"#]), @"line 3, column 20: invalid history event: missing field `time`");
}

#[test]
fn a_time_beyond_the_limit() {
    assert_snapshot!(read_error(&[r#"{"time":9223372036854775807,"type":"invoke","process":1,"f":"read"}"#]), @"line 1: time 9223372036854775807 ns exceeds the limit of 2^62 ns; times must be \
         nanoseconds since the start of the run");
}

#[test]
fn a_value_that_is_nested_too_deeply() {
    let deep = "[".repeat(100_000) + &"]".repeat(100_000);
    let line = format!(r#"{{"time":1,"type":"invoke","process":1,"f":"write","value":{deep}}}"#);
    assert_snapshot!(read_error(&[&line]), @"line 1: the value is nested more than 128 levels deep");
}

#[test]
fn too_many_nodes() {
    let lines: Vec<String> = (0..70_000)
        .map(|number| {
            format!(
                r#"{{"time":1,"type":"invoke","process":{number},"f":"read","node":"n{number}"}}"#
            )
        })
        .collect();
    let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
    assert_snapshot!(read_error(&lines), @"line 65536: the history exceeds the limit of 65535 nodes");
}

#[test]
fn a_line_without_end_is_refused_before_it_is_stored() {
    for byte in *b"a " {
        let endless = INVOKE.as_bytes().chain(&b"\n"[..]).chain(io::repeat(byte));
        let error = History::read(BufReader::new(endless)).unwrap_err();
        assert_eq!(
            error.to_string(),
            format!("line 2: the line is longer than {LINE_BYTES_MAX} bytes")
        );
    }
}

#[test]
fn control_characters_in_names_are_escaped_in_the_message() {
    let invoke = r#"{"time":1,"type":"invoke","process":1,"f":"\u001b[2J","key":"k"}"#;
    assert_snapshot!(read_error(&[invoke, invoke]), @r"line 2: process 1 invokes `\u{1b}[2J` while its operation from line 1 is still pending; a process can run only one operation at a time");
    assert_snapshot!(read_error(&[r#"{"time":1,"type":"\u001b[2J"}"#]), @r"line 1, column 28: invalid history event: unknown variant `\u{1b}[2J`, expected one of `invoke`, `ok`, `fail`, `info`");
}

#[test]
fn an_io_error_while_reading() {
    struct FailingReader;
    impl Read for FailingReader {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::Error::other("the disk is gone"))
        }
    }
    let source = INVOKE.as_bytes().chain(&b"\n"[..]).chain(FailingReader);
    assert_snapshot!(History::read(BufReader::new(source)).unwrap_err(), @"line 2: cannot read the history: the disk is gone");
}

#[test]
fn an_info_without_an_invocation_is_a_non_client_event() {
    let history = History::read(INFO.as_bytes()).unwrap();
    assert_eq!((history.operations.len(), history.marks.len()), (0, 1));
}
