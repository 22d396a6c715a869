//! Tests files of transactions, which are checked without building a full history where that gives
//! the same result.

use std::fs;
use std::io::Write;
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;

use crate::common::{CapturedOutput, Squall, exit_code, wait_for_output};

/// Formats transactions, given as `(process, start, end, request, result)`, as JSON lines.
fn to_json_lines(txns: &[(u32, u32, u32, &str, &str)]) -> String {
    let line = |kind: &str, process: u32, time: u32, value: &str| {
        format!(
            "{{\"type\":\"{kind}\",\"process\":{process},\"f\":\"txn\",\"time\":{time},\"value\":[{value}]}}\n"
        )
    };
    txns.iter()
        .map(|&(process, begin, end, request, result)| {
            line("invoke", process, begin, request) + &line("ok", process, end, result)
        })
        .collect()
}

/// Runs `squall check` on `text` and returns the exit code and the verdict line.
fn check_text(text: &str) -> (i32, String) {
    let squall = Squall::new();
    let file = squall.dir().join("history.jsonl");
    fs::write(&file, text).expect("a file");
    let checked = squall.run(&["check", file.to_str().expect("its path is text"), "--init", "nil"]);
    let is_verdict =
        |line: &&str| ["VALID", "INVALID", "UNKNOWN"].iter().any(|word| line.starts_with(word));
    let verdict = checked.stdout.lines().find(is_verdict).unwrap_or_default().to_owned();
    (exit_code(&checked), verdict)
}

#[test]
fn a_transaction_that_ends_when_the_next_begins_has_an_ambiguous_order() {
    let write = (0, 10, 20, r#"["append",1,1]"#, r#"["append",1,1]"#);
    let missed = |begin| (1, begin, 30, r#"["r",1,null]"#, r#"["r",1,[]]"#);
    let seen = (1, 40, 50, r#"["r",1,null]"#, r#"["r",1,[1]]"#);
    let (code, verdict) = check_text(&to_json_lines(&[write, missed(20), seen]));
    assert_eq!(code, 2, "{verdict}");
    assert!(verdict.contains("--order time") && verdict.contains("--order lines"), "{verdict}");
    // A read that observes the write is valid whether or not the two overlap.
    let at_once = (1, 20, 30, r#"["r",1,null]"#, r#"["r",1,[1]]"#);
    let (code, verdict) = check_text(&to_json_lines(&[write, at_once, seen]));
    assert_eq!(code, 0, "{verdict}");
}

#[test]
fn a_number_that_returns_as_text_may_be_the_same_value() {
    let write = (0, 10, 20, r#"["w",1,1]"#, r#"["w",1,1]"#);
    let (code, verdict) =
        check_text(&to_json_lines(&[write, (1, 23, 30, r#"["r",1,null]"#, r#"["r",1,"1"]"#)]));
    assert_eq!(code, 2, "{verdict}");
    assert!(verdict.contains("--values exact"), "{verdict}");
    let text = (0, 10, 20, r#"["w",1,"1"]"#, r#"["w",1,"1"]"#);
    let number = (1, 23, 30, r#"["r",1,null]"#, r#"["r",1,1]"#);
    let (code, verdict) = check_text(&to_json_lines(&[text, number]));
    assert_eq!(code, 2, "{verdict}");
    assert!(verdict.contains("--values exact"), "{verdict}");
    // A store that returns strings as strings distinguishes them from numbers.
    let other = (0, 1, 5, r#"["w",2,"2"],["r",2,"2"]"#, r#"["w",2,"2"],["r",2,"2"]"#);
    let (code, verdict) = check_text(&to_json_lines(&[other, text, number]));
    assert_eq!(code, 1, "{verdict}");
    // The value 2 was never written, either as a number or as a string.
    let (code, verdict) =
        check_text(&to_json_lines(&[write, (1, 23, 30, r#"["r",1,null]"#, r#"["r",1,"2"]"#)]));
    assert_eq!(code, 1, "{verdict}");
}

#[test]
fn the_verdict_is_the_same_for_plain_array_gzip_and_piped_input() {
    let write = (0, 10, 20, r#"["append",1,1]"#, r#"["append",1,1]"#);
    let seen = (1, 30, 40, r#"["r",1,null]"#, r#"["r",1,[1]]"#);
    let missed = (2, 50, 60, r#"["r",1,null]"#, r#"["r",1,[]]"#);
    for (txns, code) in [(&[write, seen][..], 0), (&[write, seen, missed][..], 1)] {
        let text = to_json_lines(txns);
        let squall = Squall::new();
        let path = |name: &str| squall.dir().join(name);
        fs::write(path("plain.jsonl"), &text).expect("a file");
        let array = format!("[{}]", text.trim_end().replace('\n', ",\n"));
        fs::write(path("array.json"), array).expect("a file");
        let packed = fs::File::create(path("packed.jsonl.gz")).expect("a file");
        let mut packed = GzEncoder::new(packed, Compression::default());
        packed.write_all(text.as_bytes()).expect("a file");
        packed.finish().expect("a file");
        let args = ["check", "--level", "strong-ser", "--init", "nil"];
        let plain = squall.run(&[&args[..], &["plain.jsonl"]].concat());
        assert_eq!(exit_code(&plain), code, "{}", plain.text());
        let verdict = |output: &CapturedOutput| {
            output.stdout.split("hint:").next().expect("a text has a begin").trim_end().to_owned()
        };
        for file in ["array.json", "packed.jsonl.gz"] {
            let other = squall.run(&[&args[..], &[file]].concat());
            assert_eq!(verdict(&other), verdict(&plain), "{file}");
        }
        let script = format!("cat plain.jsonl | \"$0\" {} --verbose -", args.join(" "));
        let shell_args = ["-c", &script, env!("CARGO_BIN_EXE_squall")];
        let child = squall.spawn_program(Path::new("/bin/sh"), &shell_args, &[]);
        let piped = wait_for_output(child);
        assert_eq!(verdict(&piped), verdict(&plain), "from a pipe");
        let numbers = squall.run(&[&args[..], &["plain.jsonl", "--numbers"]].concat());
        assert!(numbers.stdout.starts_with(verdict(&plain).trim_end()), "{}", numbers.text());
        assert!(numbers.stdout.contains("latency"), "{}", numbers.text());
        let pictured = squall.run(&[&args[..], &["plain.jsonl", "--picture", "why.svg"]].concat());
        assert_eq!(verdict(&pictured), verdict(&plain), "with a picture");
        assert_eq!(path("why.svg").is_file(), code == 1);
    }
}

#[test]
fn piped_input_that_ends_with_another_kind_of_operation_loses_no_line() {
    let squall = Squall::new();
    let write = (0, 10, 20, r#"["append",1,1]"#, r#"["append",1,1]"#);
    let other = r#"{"time":30,"type":"invoke","process":1,"f":"txn","value":[["delete",1]]}
{"time":40,"type":"ok","process":1,"f":"txn","value":[["delete",1]]}
{"time":50,"type":"invoke","process":1,"f":"txn","value":[["r",1,null]]}
{"time":60,"type":"ok","process":1,"f":"txn","value":[["r",1,null]]}
"#;
    fs::write(squall.dir().join("all.jsonl"), to_json_lines(&[write]) + other).expect("a file");
    let script = "cat all.jsonl | \"$0\" check -";
    let shell_args = ["-c", script, env!("CARGO_BIN_EXE_squall")];
    let checked = wait_for_output(squall.spawn_program(Path::new("/bin/sh"), &shell_args, &[]));
    assert_eq!(exit_code(&checked), 0, "{}", checked.text());
    assert!(checked.stdout.contains("3 operations: 3 ok"), "{}", checked.text());
}

#[test]
fn completions_without_invocations_imply_no_real_time_order() {
    let squall = Squall::new();
    let text = "{:type :ok, :process 1, :f :txn, :value [[:r 5 nil] [:w 5 1]], :time 0}
{:type :ok, :process 2, :f :txn, :value [[:w 5 2]], :time 1}
{:type :ok, :process 3, :f :txn, :value [[:r 5 1]], :time 2}
";
    fs::write(squall.dir().join("ends.edn"), text).expect("a file");
    let checked = squall.run(&["check", "ends.edn"]);
    assert_eq!(exit_code(&checked), 0, "{}", checked.text());
    assert!(checked.stdout.contains("the store is serializable"), "{}", checked.text());
    let strict = squall.run(&["check", "ends.edn", "--level", "strong-ser"]);
    assert_eq!(exit_code(&strict), 2, "{}", strict.text());
    assert_eq!(exit_code(&squall.run(&["check", "ends.edn", "--level", "ser"])), 0);
}

#[test]
fn the_completion_of_a_committed_transaction_defines_its_micro_ops() {
    let squall = Squall::new();
    let text = to_json_lines(&[(0, 10, 20, r#"["w",3,7],["w",4,7]"#, r#"["w",3,7],["w",4,7]"#)]);
    let read = r#"{"time":30,"type":"invoke","process":1,"f":"txn","value":"everything"}
{"time":40,"type":"ok","process":1,"f":"txn","value":[["r",3,7],["r",4,7]]}
"#;
    fs::write(squall.dir().join("all.jsonl"), text + read).expect("a file");
    // `--values exact` makes the checker build the full history.
    for args in [&["check", "all.jsonl"][..], &["check", "all.jsonl", "--values", "exact"]] {
        let checked = squall.run(args);
        assert_eq!(exit_code(&checked), 0, "{args:?} {}", checked.text());
    }
}
