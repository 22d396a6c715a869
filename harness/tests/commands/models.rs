//! Tests `squall check` on queues, sets, counters, locks, key-value stores and registers: exit
//! codes, witnesses, budgets and proofs.

use std::fs;
use std::path::{Path, PathBuf};

use crate::common::{CapturedOutput, Squall, exit_code};
use serde_json::{Value, json};

/// An operation as `(process, function, argument, invoked_ms, completed_ms, result)`.
type TimedOpRow = (u64, &'static str, Value, u64, u64, Value);

fn to_json_lines(key: Option<&str>, rows: &[TimedOpRow]) -> String {
    let mut events: Vec<(u64, bool, String)> = Vec::new();
    for (process, f, argument, invoked, returned, result) in rows {
        let line = |time_ms: &u64, kind: &str, value: &Value| {
            let mut line = json!({"time": time_ms * 1_000_000, "type": kind, "process": process, "f": f, "value": value});
            if let Some(key) = key {
                line["key"] = key.into();
            }
            line.to_string()
        };
        events.push((*invoked, false, line(invoked, "invoke", argument)));
        events.push((*returned, true, line(returned, "ok", result)));
    }
    events.sort();
    events.into_iter().map(|(.., line)| line + "\n").collect()
}

/// Returns each model with a valid history, an invalid one and the expected violation message.
fn cases() -> Vec<(&'static str, String, String, &'static str)> {
    let null = || Value::Null;
    let case = |model, good: &[TimedOpRow], bad: &[TimedOpRow], message| {
        (model, to_json_lines(Some("k"), good), to_json_lines(Some("k"), bad), message)
    };
    let txn = |process, parts: Value, at| (process, "txn", parts.clone(), at, at + 10, parts);
    vec![
        case(
            "register",
            &[(1, "write", json!(1), 0, 1, json!(1)), (2, "read", null(), 2, 3, json!(1))],
            &[(1, "write", json!(1), 0, 1, json!(1)), (2, "read", null(), 2, 3, null())],
            "found no value",
        ),
        case(
            "cas-register",
            &[(1, "cas", json!([null, 1]), 0, 1, null()), (2, "read", null(), 2, 3, json!(1))],
            &[(1, "cas", json!([null, 1]), 0, 1, null()), (2, "read", null(), 2, 3, null())],
            "although a chain of compare-and-sets requires the opposite order",
        ),
        case(
            "queue",
            &[(1, "enqueue", json!(5), 0, 1, json!(5)), (2, "dequeue", null(), 2, 3, json!(5))],
            &[(1, "enqueue", json!(5), 0, 1, json!(5)), (2, "dequeue", null(), 2, 3, null())],
            "although 5 had been in the queue since",
        ),
        case(
            "set",
            &[(1, "add", json!(5), 0, 1, json!(5)), (2, "read", null(), 2, 3, json!([5]))],
            &[(1, "add", json!(5), 0, 1, json!(5)), (2, "read", null(), 2, 3, json!([]))],
            "is missing 5, although process 1 had finished adding that element",
        ),
        case(
            "counter",
            &[(1, "inc", null(), 0, 1, null()), (2, "read", null(), 2, 3, json!(1))],
            &[(1, "inc", null(), 0, 1, null()), (2, "read", null(), 2, 3, json!(0))],
            "the additions that finished before the read began at 0.002 s already add up to 1",
        ),
        case(
            "mutex",
            &[(1, "acquire", null(), 0, 1, null()), (1, "release", null(), 2, 3, null())],
            &[(1, "acquire", null(), 0, 1, null()), (2, "acquire", null(), 2, 3, null())],
            "although process 1 had held it",
        ),
        (
            "kv",
            to_json_lines(
                None,
                &[
                    txn(1, json!([["w", "x", 1], ["w", "y", 1]]), 0),
                    txn(2, json!([["r", "x", 1], ["r", "y", 1]]), 20),
                ],
            ),
            to_json_lines(
                None,
                &[
                    txn(1, json!([["w", "x", 1], ["w", "y", 1]]), 0),
                    txn(2, json!([["r", "x", 1], ["r", "y", null]]), 20),
                ],
            ),
            "no valid order of these operations explains `txn r x 1, r y null`",
        ),
    ]
}

fn reports_inference(output: &CapturedOutput) -> bool {
    output.stderr.contains("inferred") || output.stderr.contains("assuming")
}

struct ModelFixture {
    squall: Squall,
}

impl ModelFixture {
    fn new() -> ModelFixture {
        ModelFixture { squall: Squall::new() }
    }

    fn write_file(&self, name: &str, text: &str) -> PathBuf {
        let path = self.squall.dir().join(name);
        fs::write(&path, text).expect("the file can be saved");
        path
    }

    fn check(&self, path: &Path, options: &[&str]) -> CapturedOutput {
        let path = path.display().to_string();
        self.squall.run(&[&["check", &path], options].concat())
    }

    #[track_caller]
    fn assert_exit(
        &self,
        path: &Path,
        options: &[&str],
        code: i32,
        expected: &[&str],
    ) -> CapturedOutput {
        let output = self.check(path, options);
        assert_eq!(exit_code(&output), code, "{options:?}: {}", output.text());
        for fragment in expected {
            assert!(
                output.text().contains(fragment),
                "{options:?} should say `{fragment}`: {}",
                output.text()
            );
        }
        output
    }
}

#[test]
fn every_model_can_be_selected_by_flag_or_inferred() {
    let checker = ModelFixture::new();
    for (model, good, bad, sentence) in cases() {
        let (good, bad) =
            (checker.write_file("good.jsonl", &good), checker.write_file("bad.jsonl", &bad));
        let named = checker.assert_exit(&good, &["--model", model], 0, &["VALID"]);
        assert!(!reports_inference(&named), "{}", named.text());
        checker.assert_exit(
            &bad,
            &["--model", model],
            1,
            &["INVALID", sentence, "minimal counterexample"],
        );
        if model == "kv" {
            // Without a declared isolation level, the verdict on transactions is unknown.
            checker.assert_exit(&bad, &[], 2, &["read skew", "--promises"]);
            continue;
        }
        // An inferred queue may not guarantee FIFO order, and an inferred lock may expire.
        let code = if matches!(model, "queue" | "mutex") { 2 } else { 1 };
        let guessed = checker.assert_exit(&bad, &[], code, &[sentence]);
        assert_eq!(
            guessed.stderr.contains(&format!("checked as {model} (`--model {model}`)")),
            code == 1,
            "{}",
            guessed.text()
        );
    }
    let (_, good, ..) = cases().swap_remove(2);
    let good = checker.write_file("good.jsonl", &good);
    checker.assert_exit(
        &good,
        &["--model", "fifo-queue"],
        0,
        &["the queue is linearizable (algorithm: aspects)"],
    );
    checker.assert_exit(&good, &["--model", "stack"], 254, &["stack", "queue"]);
    checker.assert_exit(&good, &["--model", "register"], 2, &["UNKNOWN", "line 1"]);
    checker.assert_exit(
        &good,
        &["--numbers"],
        0,
        &["checked as queue: 1 object (algorithm: aspects)"],
    );
}

#[test]
fn the_header_names_the_model() {
    let checker = ModelFixture::new();
    let (_, _, bad, _) = cases().swap_remove(2);
    let header = r#"{"squall_history":1,"run":"r","seed":7,"clock":{"kind":"monotonic","origin_ns":0,"error_ns":0},"workload":"queue"}"#;
    let output = checker.assert_exit(
        &checker.write_file("named.jsonl", &format!("{header}\n{bad}")),
        &[],
        1,
        &["queue `k` is not linearizable"],
    );
    assert!(!reports_inference(&output), "{}", output.text());
}

#[test]
fn a_witness_reproduces_the_verdict_and_verdict_json_names_the_algorithm() {
    let checker = ModelFixture::new();
    for (model, _, bad, _) in cases() {
        let dir = checker.squall.dir().join(format!("run-{model}"));
        crate::common::create_run_dir(&dir);
        fs::write(dir.join("history.jsonl"), &bad).expect("the history can be saved");
        checker.assert_exit(&dir, &["--model", model], 1, &["INVALID"]);
        checker.assert_exit(&dir.join("witness.jsonl"), &["--model", model], 1, &["INVALID"]);
        let read =
            |name: &str| fs::read_to_string(dir.join(name)).expect("the judgement is stored");
        let verdict: Value = serde_json::from_str(&read("verdict.json")).expect("it is JSON");
        assert_eq!((&verdict["verdict"], &verdict["exit_code"]), (&json!("invalid"), &json!(1)));
        let result = &verdict["linearizability"];
        assert_eq!(
            (&result["model"], &result["chosen"], &result["n_objects"]),
            (&json!(model), &json!("asked"), &json!(1))
        );
        let object = &result["objects"][0];
        assert_eq!(object["verdict"], "invalid", "{result}");
        assert_eq!(
            result["algorithms"][object["algorithm"].as_str().expect("a name")],
            1,
            "{result}"
        );
        assert!(read("witness.html").contains(if model == "kv" {
            "is not strictly serializable"
        } else {
            "is not linearizable"
        }));
        // A second check must write identical files.
        let files = [
            "verdict.json",
            "report.txt",
            "witness.txt",
            "witness.jsonl",
            "witness.svg",
            "witness.html",
        ];
        let before = files.map(read);
        checker.assert_exit(&dir, &["--model", model], 1, &[]);
        assert_eq!(files.map(read), before);
    }
}

#[test]
fn an_unsupported_operation_makes_the_verdict_unknown_and_names_its_line() {
    let checker = ModelFixture::new();
    let drain = checker.write_file(
        "drain.jsonl",
        &to_json_lines(
            Some("q"),
            &[
                (1, "enqueue", json!(5), 0, 1, json!(5)),
                (1, "drain", Value::Null, 2, 3, json!([5])),
            ],
        ),
    );
    checker.assert_exit(
        &drain,
        &["--model", "queue"],
        2,
        &["UNKNOWN", "`drain` on line 3 is not an operation of a queue"],
    );
    let odd = checker.write_file(
        "odd.jsonl",
        &to_json_lines(Some("q"), &[(1, "frobnicate", json!(5), 0, 1, json!(5))]),
    );
    checker.assert_exit(&odd, &[], 2, &["UNKNOWN", "`frobnicate` on line 1"]);
}

/// Returns a history with an expensive search: a read that no order of 26 concurrent transactions
/// explains. An unrelated key is valid.
fn intractable_history() -> String {
    let both = |value: u64| json!([["w", "x", value], ["w", "y", value]]);
    let mut rows: Vec<TimedOpRow> = (0..26).map(|n| (n, "txn", both(n), 0, 100, both(n))).collect();
    let torn = json!([["r", "x", 1], ["r", "y", 2]]);
    rows.push((90, "txn", torn.clone(), 200, 201, torn));
    let fine = [
        (91, "write", json!(1), 300, 301, json!(1)),
        (91, "read", Value::Null, 302, 303, json!(1)),
    ];
    to_json_lines(None, &rows) + &to_json_lines(Some("fine"), &fine)
}

#[test]
fn a_budget_ends_in_unknown_that_names_key_window_and_what_is_proved() {
    let checker = ModelFixture::new();
    let dir = checker.squall.dir().join("hard");
    crate::common::create_run_dir(&dir);
    fs::write(dir.join("history.jsonl"), intractable_history()).expect("the history can be saved");
    let expected = [
        "UNKNOWN  group of keys `x, y` could not be checked",
        "reached its memory limit of 1048576 bytes between",
        "26 operations were concurrent and 0 had an unknown outcome",
        "have a valid order",
    ];
    let once = checker.assert_exit(&dir, &["--budget", "1MiB,10m"], 2, &expected);
    let again = checker.assert_exit(&dir, &["--budget", "10m,1MiB"], 2, &expected);
    // The hints repeat the option as it was typed.
    assert_eq!(once.stdout, again.stdout.replace("10m,1MiB", "1MiB,10m"));
    let verdict: Value =
        serde_json::from_slice(&fs::read(dir.join("verdict.json")).expect("it is stored"))
            .expect("it is JSON");
    let objects = verdict["linearizability"]["objects"].as_array().expect("a list");
    let verdicts: Vec<_> =
        objects.iter().map(|object| (&object["name"], &object["verdict"])).collect();
    assert_eq!(verdicts, [(&json!("x, y"), &json!("unknown")), (&json!("fine"), &json!("valid"))]);
}

#[test]
fn a_time_budget_that_ended_is_named() {
    let checker = ModelFixture::new();
    let hard = checker.write_file("hard.jsonl", &intractable_history());
    let expected = [
        "UNKNOWN",
        "the check was stopped between",
        "note: the checker reached its time budget of 20ms",
    ];
    checker.assert_exit(&hard, &["--budget", "20ms,8GiB"], 2, &expected);
    checker.assert_exit(&hard, &["--budget", "20parsecs"], 254, &["parsecs"]);
    checker.assert_exit(
        &hard,
        &["--budget", "1GiB,2GiB"],
        254,
        &["sets the same limit a second time"],
    );
}

#[test]
fn a_proof_verifies_when_the_check_inferred_another_initial_value() {
    let checker = ModelFixture::new();
    let proof = checker.squall.dir().join("proof.jsonl").display().to_string();
    let lines = [("read", 7), ("write", 8), ("read", 7)].into_iter().zip(0..);
    let text = lines.map(|((f, value), index)| {
        let line = |time: u64, kind: &str| {
            format!("{{\"time\":{time},\"type\":\"{kind}\",\"process\":0,\"f\":\"{f}\",\"value\":{value}}}\n")
        };
        line(2 * index, "invoke") + &line(2 * index + 1, "ok")
    });
    let bad = checker.write_file("bad.jsonl", &text.collect::<String>());
    checker.assert_exit(&bad, &["--proof", &proof], 1, &["checked with `--init 7`"]);
    checker.assert_exit(&bad, &["--verify", &proof], 1, &["PROVED INVALID"]);
}

#[test]
fn a_proof_proves_no_more_than_the_check_says() {
    let checker = ModelFixture::new();
    let write = r#"{"start":1,"end":2,"process":0,"f":"write","value":1}"#;
    let history = checker.write_file("one.jsonl", write);
    let proof = checker.squall.dir().join("proof.jsonl").display().to_string();
    checker.assert_exit(&history, &["--proof", &proof], 3, &["VACUOUS"]);
    checker.assert_exit(&history, &["--verify", &proof], 2, &["NOT PROVED", "vacuous"]);
}

#[test]
fn proofs_are_verified_without_a_search_and_tampering_is_detected() {
    let checker = ModelFixture::new();
    let proof = checker.squall.dir().join("proof.jsonl");
    let name = proof.display().to_string();
    for (model, good, bad, _) in cases() {
        let (good, bad) =
            (checker.write_file("good.jsonl", &good), checker.write_file("bad.jsonl", &bad));
        checker.assert_exit(&bad, &["--model", model, "--proof", &name], 1, &[]);
        checker.assert_exit(&bad, &["--verify", &name], 1, &["PROVED INVALID"]);
        checker.assert_exit(
            &good,
            &["--verify", &name],
            254,
            &["line 1", "the proof was written for a history with"],
        );
        checker.assert_exit(&good, &["--model", model, "--proof", &name], 0, &[]);
        checker.assert_exit(&good, &["--verify", &name], 0, &["PROVED VALID"]);
        let text = fs::read_to_string(&proof).expect("the proof is there");
        for (from, to) in [
            ("[0,1]", "[1,0]"),
            ("[0,1]", "[0]"),
            ("[0,1]", "[0,1,1]"),
            ("[0,1]", "[0,7]"),
            ("valid", "invalid"),
            ("order", "odor"),
        ] {
            let tampered = checker.write_file("tampered.jsonl", &text.replace(from, to));
            checker.assert_exit(
                &good,
                &["--verify", &tampered.display().to_string()],
                254,
                &["line", "is not valid"],
            );
        }
        let without =
            text.lines().next().expect("a header").replace("\"n_objects\":1", "\"n_objects\":0");
        let without = checker.write_file("without.jsonl", &without);
        checker.assert_exit(
            &good,
            &["--verify", &without.display().to_string()],
            2,
            &["NOT PROVED", "does not appear in any order"],
        );
    }
    let hard = checker.write_file("hard.jsonl", &intractable_history());
    checker.assert_exit(&hard, &["--budget", "1MiB", "--proof", &name], 2, &[]);
    checker.assert_exit(
        &hard,
        &["--verify", &name],
        2,
        &["NOT PROVED", "reached its memory limit"],
    );
    for garbage in ["", "{}", "\u{0}\u{1b}", "{\"squall_proof\":9}", "[[[[[[[["] {
        let garbage = checker.write_file("garbage.jsonl", garbage);
        checker.assert_exit(
            &hard,
            &["--verify", &garbage.display().to_string()],
            254,
            &["is not valid"],
        );
    }
    checker.assert_exit(&hard, &["--verify", "nowhere"], 254, &["nowhere"]);
    checker.assert_exit(&hard, &["--verify", &name, "--model", "kv"], 254, &["--verify"]);
}

#[test]
fn the_help_of_check() {
    let help = Squall::new().run(&["check", "--help"]);
    insta::assert_snapshot!(help.stdout);
}
