//! Tests history formats on the command line. The format is detected from the content and reported
//! on stderr, and an exported history gets the same verdict as the original.

use std::fs;

use crate::common::{Squall, exit_code};

const STALE_READ_EDN: &str = "[{:process 0 :type :invoke :f :write :value [:k 3]} {:process 0 :type :ok :f :write :value [:k 3]}
 {:process 1 :type :invoke :f :read :value [:k nil]} {:process 1 :type :ok :f :read :value [:k nil]}]";

#[test]
fn an_edn_history_and_its_export_get_the_same_verdict() {
    let squall = Squall::new();
    let file = squall.dir().join("history.edn");
    fs::write(&file, STALE_READ_EDN).unwrap();
    let path = file.to_str().unwrap();
    let checked = squall.run(&["check", path]);
    assert_eq!(exit_code(&checked), 1, "{}", checked.text());
    assert!(checked.stderr.contains("read as Jepsen's EDN (`--format edn`)"), "{}", checked.text());
    assert!(
        checked.stderr.contains("assuming that values are `[key value]` tuples"),
        "{}",
        checked.text()
    );

    let exported = squall.run(&["export", path, "--format", "edn"]);
    assert_eq!(exit_code(&exported), 0, "{}", exported.text());
    assert!(exported.stdout.starts_with("{:index 0, "), "{}", exported.text());
    let again = squall.dir().join("again.edn");
    fs::write(&again, &exported.stdout).unwrap();
    let checked = squall.run(&[
        "check",
        again.to_str().unwrap(),
        "--format",
        "edn",
        "--independent",
        "yes",
        "--model",
        "register",
    ]);
    assert_eq!(exit_code(&checked), 1, "{}", checked.text());
    for guess in ["assuming", "inferred"] {
        assert!(!checked.stderr.contains(guess), "{}", checked.text());
    }
}

#[test]
fn a_malformed_file_is_a_usage_error_with_line_and_column() {
    let squall = Squall::new();
    let file = squall.dir().join("broken.edn");
    fs::write(&file, "{:process 0 :type :invoke :f :read}\n{:process 0 :type :invoke :f :read}")
        .unwrap();
    let checked = squall.run(&["check", file.to_str().unwrap()]);
    assert_eq!(exit_code(&checked), 254, "{}", checked.text());
    assert!(checked.stderr.contains("line 2, column 1, operation 1"), "{}", checked.text());
    let forced = squall.run(&["check", file.to_str().unwrap(), "--format", "operations"]);
    assert_eq!(exit_code(&forced), 254, "{}", forced.text());
    assert!(forced.stderr.contains("invalid operation record"), "{}", forced.text());
}

#[test]
fn the_input_is_never_overwritten_and_a_lossy_edn_export_is_refused() {
    let squall = Squall::new();
    let file = squall.dir().join("history.edn");
    fs::write(&file, STALE_READ_EDN).unwrap();
    let path = file.to_str().unwrap();
    for flag in ["--proof", "--picture"] {
        let checked = squall.run(&["check", path, flag, path]);
        assert_eq!(exit_code(&checked), 254, "{}", checked.text());
        assert_eq!(fs::read_to_string(&file).unwrap(), STALE_READ_EDN);
    }
    let mixed = squall.dir().join("mixed.jsonl");
    let lines = [
        r#"{"time":1,"type":"invoke","process":0,"f":"write","key":"y","value":2}"#,
        r#"{"time":2,"type":"ok","process":0,"f":"write","key":"y","value":2}"#,
        r#"{"time":3,"type":"invoke","process":1,"f":"txn","value":[["r","y",null]]}"#,
        r#"{"time":4,"type":"ok","process":1,"f":"txn","value":[["r","y",null]]}"#,
    ];
    fs::write(&mixed, lines.join("\n")).unwrap();
    let exported = squall.run(&["export", mixed.to_str().unwrap()]);
    assert_eq!((exit_code(&exported), exported.stdout.as_str()), (254, ""), "{}", exported.text());
    assert!(exported.stderr.contains("--format sqh"), "{}", exported.text());
}

/// Asserts that `squall check` prints the same for both files, apart from the file name.
fn assert_same_check_output(squall: &Squall, one: &str, other: &str) {
    let [one_output, other_output] =
        [one, other].map(|path| squall.run(&["check", path, "--numbers"]));
    assert_eq!(
        exit_code(&one_output),
        exit_code(&other_output),
        "{}{}",
        one_output.text(),
        other_output.text()
    );
    assert_eq!(one_output.stdout, other_output.stdout.replace(other, one));
    assert_eq!(
        strip_elapsed_time(&one_output.stderr),
        strip_elapsed_time(&other_output.stderr).replace(other, one)
    );
}

/// Removes the line with the elapsed time, which differs between invocations.
fn strip_elapsed_time(text: &str) -> String {
    let lines = text.lines().filter(|line| !line.starts_with("checked in "));
    lines.fold(String::new(), |text, line| text + line + "\n")
}

const LOST_WRITE_HISTORY: &str = r#"{"squall_history":1,"run":"r","seed":7}
{"index":0,"time":10,"type":"invoke","process":0,"f":"write","key":"k","value":3,"node":"n1"}
{"index":1,"time":20,"type":"ok","process":0,"f":"write","key":"k","value":3,"node":"n1"}
{"index":2,"time":21,"type":"info","process":"nemesis","f":"partition","value":{"id":1,"stage":"asked"}}
{"index":3,"time":30,"type":"invoke","process":1,"f":"read","key":"k","value":null,"node":"n2"}
{"index":4,"time":40,"type":"ok","process":1,"f":"read","key":"k","value":null,"node":"n2"}
{"index":5,"time":50,"type":"invoke","process":1,"f":"re"#;

#[test]
fn a_binary_history_gives_the_same_output_as_its_json_lines() {
    let squall = Squall::new();
    let lines = squall.dir().join("history.jsonl");
    fs::write(&lines, LOST_WRITE_HISTORY).unwrap();
    let lines = lines.to_str().unwrap();
    let binary = squall.dir().join("history.sqh");
    fs::write(&binary, squall.run_for_bytes(&["export", lines, "--format", "sqh"])).unwrap();
    assert_same_check_output(&squall, lines, binary.to_str().unwrap());
}

#[test]
fn a_run_is_checked_from_its_json_lines_even_if_a_binary_history_exists() {
    let squall = Squall::new();
    let dir = squall.dir().join("a-run");
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("history.jsonl"), LOST_WRITE_HISTORY).unwrap();
    let path = dir.to_str().unwrap();
    let bytes = squall.run_for_bytes(&["export", path, "--format", "sqh"]);
    fs::write(dir.join("history.sqh"), &bytes).unwrap();
    assert_eq!(exit_code(&squall.run(&["check", path])), 1);
    // Edit the JSON lines so that the read observes the lost write.
    let fixed = LOST_WRITE_HISTORY.replace(
        r#""f":"read","key":"k","value":null,"node":"n2"}
{"index":5"#,
        r#""f":"read","key":"k","value":3,"node":"n2"}
{"index":5"#,
    );
    assert_ne!(fixed, LOST_WRITE_HISTORY);
    fs::write(dir.join("history.jsonl"), fixed).unwrap();
    for binary in [&bytes[..], &bytes[..bytes.len() / 2], b""] {
        fs::write(dir.join("history.sqh"), binary).unwrap();
        let checked = squall.run(&["check", path]);
        assert_ne!(exit_code(&checked), 1, "{}", checked.text());
        assert_ne!(exit_code(&checked), 254, "{}", checked.text());
    }
    // A damaged binary history is refused when it is named directly.
    fs::write(dir.join("history.sqh"), &bytes[..bytes.len() / 2]).unwrap();
    let refused = squall.run(&["check", dir.join("history.sqh").to_str().unwrap()]);
    assert_eq!(exit_code(&refused), 254, "{}", refused.text());
    assert!(
        refused.stderr.contains("use the JSON lines file that it was created from"),
        "{}",
        refused.text()
    );
}

/// Formats `(process, type, function, value)` rows as EDN, one operation per line.
fn edn(rows: &[(u64, &str, &str, &str)]) -> String {
    rows.iter()
        .map(|(process, kind, f, value)| {
            format!("{{:process {process} :type :{kind} :f :{f} :value {value}}}\n")
        })
        .collect()
}

#[test]
fn jepsens_workloads_are_checked_by_an_inferred_model_that_is_printed() {
    let squall = Squall::new();
    let check = |name: &str, text: String, code: i32, model: &str, sentence: &str| {
        let file = squall.dir().join(format!("{name}.edn"));
        fs::write(&file, text).unwrap();
        let checked = squall.run(&["check", file.to_str().unwrap()]);
        assert_eq!(exit_code(&checked), code, "{name}: {}", checked.text());
        let guess = format!("checked as {model} (`--model {model}`)");
        for expected in [&guess, "assuming that values are", "`--format edn`"] {
            assert!(checked.stderr.contains(expected), "{name}, `{expected}`: {}", checked.text());
        }
        assert!(checked.stdout.contains(sentence), "{name}: {}", checked.text());
    };
    // The isolation level is unknown unless `--model kv` or `--level` requires the strictest.
    let isolation = |name: &str, text: String, code: i32, sentence: &str| {
        let file = squall.dir().join(format!("{name}.edn"));
        fs::write(&file, text).unwrap();
        let file = file.to_str().unwrap();
        let checked = squall.run(&["check", file]);
        assert_eq!(exit_code(&checked), code, "{name}: {}", checked.text());
        assert!(checked.stdout.contains(sentence), "{name}: {}", checked.text());
        let strict = squall.run(&["check", file, "--model", "kv"]);
        assert_eq!(exit_code(&strict), i32::from(code != 0), "{name}: {}", strict.text());
        let promised = squall.run(&["check", file, "--level", "strict-serializable"]);
        assert_eq!(exit_code(&promised), i32::from(code != 0), "{name}: {}", promised.text());
    };
    let queue = [
        (0, "invoke", "enqueue", "1"),
        (0, "ok", "enqueue", "1"),
        (1, "invoke", "dequeue", "nil"),
        (1, "ok", "dequeue", "2"),
    ];
    check("queue", edn(&queue), 1, "queue", "dequeued 2");
    let set = [
        (0, "invoke", "add", "0"),
        (0, "ok", "add", "0"),
        (1, "invoke", "read", "nil"),
        (1, "ok", "read", "#{0 1}"),
    ];
    check("set", edn(&set), 1, "set", "contains 1, which no client added");
    let counter = [
        (0, "invoke", "add", "2"),
        (0, "ok", "add", "2"),
        (1, "invoke", "read", "nil"),
        (1, "ok", "read", "3"),
    ];
    check("counter", edn(&counter), 1, "counter", "add up to at most 2");
    let mutex = [
        (0, "invoke", "acquire", "nil"),
        (0, "info", "acquire", "nil"),
        (1, "invoke", "acquire", "nil"),
        (1, "ok", "acquire", "nil"),
    ];
    check("mutex", edn(&mutex), 0, "mutex", "the lock is linearizable");
    let written = "[[:w :x 1] [:w 5 1]]";
    let torn = "[[:r :x 1] [:r 5 nil]]";
    let txn = [
        (0, "invoke", "txn", written),
        (0, "ok", "txn", written),
        (1, "invoke", "txn", "[[:r :x nil] [:r 5 nil]]"),
        (1, "ok", "txn", torn),
    ];
    isolation("rw-register", edn(&txn), 2, "monotonic read committed (rc) is violated: read skew");
    let read = "[[:read :x 1]]";
    let multi = [
        (0, "invoke", "txn", "[[:write :x 1]]"),
        (0, "ok", "txn", "[[:write :x 1]]"),
        (1, "invoke", "txn", "[[:read :x nil]]"),
        (1, "ok", "txn", read),
    ];
    isolation("multi-register", edn(&multi), 0, "strictly serializable");
    let append = [
        (0, "invoke", "txn", "[[:append 5 1]]"),
        (0, "ok", "txn", "[[:append 5 1]]"),
        (1, "invoke", "txn", "[[:r 5 nil]]"),
        (1, "ok", "txn", "[[:r 5 []]]"),
    ];
    isolation("list-append", edn(&append), 2, "is violated: stale read");
    let bank = [
        (0, "invoke", "transfer", "{:from 1 :to 2 :amount 5}"),
        (0, "ok", "transfer", "{:from 1 :to 2 :amount 5}"),
        (1, "invoke", "read", "nil"),
        (1, "ok", "read", "{1 5, 2 5}"),
        (1, "invoke", "read", "nil"),
        (1, "ok", "read", "{1 5, 2 10}"),
    ];
    check("bank", edn(&bank), 1, "bank", "the bank did not keep a constant total");
}

#[test]
fn the_init_flag_sets_the_initial_value_of_a_register() {
    let squall = Squall::new();
    let file = squall.dir().join("initial.edn");
    fs::write(
        &file,
        edn(&[
            (0, "invoke", "read", "nil"),
            (0, "ok", "read", "0"),
            (0, "invoke", "write", "1"),
            (0, "ok", "write", "1"),
        ]),
    )
    .unwrap();
    let path = file.to_str().unwrap();
    let without_init = squall.run(&["check", path]);
    assert_eq!(exit_code(&without_init), 2, "{}", without_init.text());
    assert!(without_init.stdout.contains("valid with `--init 0`"), "{}", without_init.text());
    assert_eq!(exit_code(&squall.run(&["check", path, "--init", "0"])), 0);
    assert_eq!(exit_code(&squall.run(&["check", path, "--init", "1"])), 1);
    assert_eq!(exit_code(&squall.run(&["check", path, "--init", "(("])), 254);
}

#[test]
fn a_number_and_its_text_may_be_one_value_for_every_kind_of_object() {
    let squall = Squall::new();
    let check = |[write, written, read, seen]: [&str; 4], more: &str| {
        let text = format!(
            r#"{{"process":0,"type":"invoke","f":"{write}","value":{written},"time":10}}
{{"process":0,"type":"ok","f":"{write}","value":{written},"time":20}}
{{"process":1,"type":"invoke","f":"{read}","value":null,"time":30}}
{{"process":1,"type":"ok","f":"{read}","value":{seen},"time":40}}
{more}"#
        );
        fs::write(squall.dir().join("spelled.jsonl"), text).expect("a file");
        squall.run(&["check", "spelled.jsonl", "--init", "nil"])
    };
    for one in [
        ["write", "7", "read", r#""7""#],
        ["write", r#""7""#, "read", "7"],
        ["write", "7", "read", r#""7\n""#],
        ["write", "true", "read", r#""true""#],
        ["add", "7", "read", r#"["7"]"#],
        ["add", r#""7""#, "read", "[7]"],
        ["enqueue", "7", "dequeue", r#""7""#],
        ["enqueue", r#""7""#, "dequeue", "7"],
    ] {
        let checked = check(one, "");
        assert_eq!(exit_code(&checked), 2, "{one:?} {}", checked.text());
        assert!(checked.stdout.contains("--values exact"), "{one:?} {}", checked.text());
    }
    // If the store also returns the string "7" as a string, it distinguishes it from the number.
    let text = r#"{"process":1,"type":"invoke","f":"read","value":null,"time":50}
{"process":1,"type":"ok","f":"read","value":"7","time":60}
"#;
    let checked = check(["write", r#""7""#, "read", "7"], text);
    assert_eq!(exit_code(&checked), 1, "{}", checked.text());
}

#[test]
fn hostile_files_end_in_a_verdict_or_a_usage_error_under_every_model() {
    let squall = Squall::new();
    let deep = "[".repeat(100_000);
    let long = format!(
        "{{\"time\":0,\"type\":\"invoke\",\"process\":0,\"f\":\"{}\",\"value\":1}}",
        "f".repeat(100_000)
    );
    let odd_values = [
        "1e999",
        "[[],[[]]]",
        r#"[["r"],["w","x"]]"#,
        r#"{"set":[1,1]}"#,
        "18446744073709551616",
        "-9223372036854775808",
        r#""\u0000\u202e""#,
    ];
    let odd = |value: &str| {
        let line = |time: u64, kind: &str, f: &str| {
            format!(r#"{{"time":{time},"type":"{kind}","process":0,"f":"{f}","value":{value}}}"#)
        };
        let operation =
            |f: &str, at: u64| format!("{}\n{}\n", line(at, "invoke", f), line(at + 1, "ok", f));
        let fs = [
            "add", "inc", "dec", "read", "enqueue", "dequeue", "acquire", "release", "txn", "cas",
            "write", "contains", "remove",
        ];
        (0..).step_by(2).zip(fs).map(|(at, f)| operation(f, at)).collect::<String>()
    };
    let mut files: Vec<String> = odd_values.iter().map(|value| odd(value)).collect();
    files.extend([
        deep,
        long,
        "\u{0}\u{1b}[2J".into(),
        "{:process 0 :type :invoke :f".into(),
        "#_#_#_".into(),
        ":a".repeat(10_000),
    ]);
    for (number, text) in files.iter().enumerate() {
        let file = squall.dir().join(format!("hostile{number}"));
        fs::write(&file, text).unwrap();
        for model in ["register", "cas-register", "kv", "counter", "set", "queue", "mutex"] {
            let checked = squall.run(&["check", file.to_str().unwrap(), "--model", model]);
            let code = exit_code(&checked);
            assert!(
                [0, 1, 2, 3, 254].contains(&code),
                "{model}, file {number}: {}",
                checked.text()
            );
            assert!(
                !checked.text().contains('\u{1b}') && !checked.text().contains("panicked"),
                "{}",
                checked.text()
            );
        }
    }
}

#[test]
fn the_example_of_the_manual_is_a_history() {
    let manual =
        fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/checking.md")).unwrap();
    let (_, example) = manual.split_once("```json\n").unwrap();
    let (example, _) = example.split_once("```").unwrap();
    let squall = Squall::new();
    let file = squall.dir().join("example.jsonl");
    fs::write(&file, example).unwrap();
    let checked = squall.run(&["check", file.to_str().unwrap()]);
    assert_eq!(exit_code(&checked), 0, "{}", checked.text());
    assert!(
        checked.stdout.contains("5 operations: 4 ok, 0 failed, 1 unknown"),
        "{}",
        checked.text()
    );
}
