//! Tests `squall check` on models that are checked by invariants instead of a linearisation: exit
//! codes, messages, witnesses and unsupported options.

use std::fs;
use std::path::PathBuf;

use crate::common::{CapturedOutput, Squall, exit_code};
use serde_json::{Value, json};

/// An operation as `(function, argument, result)`. Rows run sequentially, 1 ms each.
type SequentialOp = (&'static str, Value, Value);

/// Returns each model with a valid history, an invalid one and the expected violation message.
fn cases() -> Vec<(&'static str, Vec<SequentialOp>, Vec<SequentialOp>, &'static str)> {
    let null = || Value::Null;
    let enqueue = |value: u32| ("enqueue", json!(value), json!(value));
    let fork = |x: Value, y: Value| ("read", null(), json!([["r", "x", x], ["r", "y", y]]));
    let write = |key: &str| ("txn", json!([["w", key, 1]]), json!([["w", key, 1]]));
    vec![
        (
            "unordered-queue",
            vec![
                enqueue(1),
                enqueue(2),
                ("dequeue", null(), json!(2)),
                ("drain", null(), json!([1])),
            ],
            vec![
                enqueue(1),
                enqueue(2),
                ("dequeue", null(), json!(2)),
                ("drain", null(), json!([])),
            ],
            "queue lost an element",
        ),
        (
            "total-queue",
            vec![enqueue(1), ("dequeue", null(), json!(1)), ("dequeue", null(), json!(1))],
            vec![enqueue(1), ("dequeue", null(), json!(7))],
            "queue returned an element that was never enqueued",
        ),
        (
            "unique-ids",
            vec![("generate", null(), json!("a")), ("generate", null(), json!("b"))],
            vec![("generate", null(), json!("a")), ("generate", null(), json!("a"))],
            "id generator returned the same id twice",
        ),
        (
            "tolerant-set",
            vec![
                ("add", json!(1), json!(1)),
                ("read", null(), json!([])),
                ("read", null(), json!([1])),
            ],
            vec![
                ("add", json!(1), json!(1)),
                ("read", null(), json!([1])),
                ("read", null(), json!([])),
            ],
            "set lost an element",
        ),
        (
            "long-fork",
            vec![write("x"), write("y"), fork(json!(1), null()), fork(json!(1), json!(1))],
            vec![write("x"), write("y"), fork(json!(1), null()), fork(null(), json!(1))],
            "store showed two writes in opposite orders",
        ),
        (
            "bank",
            vec![
                ("read", null(), json!({"a": 5, "b": 5})),
                ("read", null(), json!({"a": 0, "b": 10})),
            ],
            vec![
                ("read", null(), json!({"a": 5, "b": 5})),
                ("read", null(), json!({"a": 5, "b": 6})),
            ],
            "bank did not keep a constant total",
        ),
        (
            "overdraft-bank",
            vec![("read", null(), json!({"a": -5, "b": 15}))],
            vec![("read", null(), json!({"a": null, "b": 15}))],
            "bank is missing an account balance",
        ),
    ]
}

fn to_json_lines(rows: &[SequentialOp]) -> String {
    let events = (0_u64..).zip(rows).flat_map(|(index, (f, argument, result))| {
        let line = |half: u64, kind: &str, value: &Value| {
            json!({"time": (2 * index + half) * 1_000_000, "type": kind, "process": index, "f": f, "value": value}).to_string()
        };
        [line(0, "invoke", argument), line(1, "ok", result)]
    });
    events.map(|line| line + "\n").collect()
}

struct InvariantFixture {
    squall: Squall,
}

impl InvariantFixture {
    fn write_history(&self, name: &str, rows: &[SequentialOp]) -> PathBuf {
        let path = self.squall.dir().join(name);
        fs::write(&path, to_json_lines(rows)).expect("the file can be saved");
        path
    }

    #[track_caller]
    fn assert_exit(&self, arguments: &[&str], code: i32, expected: &[&str]) -> CapturedOutput {
        let output = self.squall.run(arguments);
        assert_eq!(exit_code(&output), code, "{arguments:?}: {}", output.text());
        for fragment in expected {
            assert!(
                output.text().contains(fragment),
                "{arguments:?} should say `{fragment}`: {}",
                output.text()
            );
        }
        output
    }
}

#[test]
fn every_model_gives_the_expected_verdicts_and_messages() {
    let checker = InvariantFixture { squall: Squall::new() };
    for (model, good, bad, sentence) in cases() {
        let (good, bad) =
            (checker.write_history("good.jsonl", &good), checker.write_history("bad.jsonl", &bad));
        let (good, bad) = (good.display().to_string(), bad.display().to_string());
        let output = checker.assert_exit(&["check", &good, "--model", model], 0, &["VALID"]);
        assert!(!output.text().contains("linearizable"), "{}", output.text());
        let output = checker.assert_exit(
            &["check", &bad, "--model", model],
            1,
            &["INVALID  the ", sentence, "counterexample: "],
        );
        assert!(!output.text().contains("linearizable"), "{}", output.text());
        checker.assert_exit(&["export", &bad], 0, &[]);
    }
}

#[test]
fn a_run_directory_gets_a_witness_that_is_invalid_by_itself() {
    let checker = InvariantFixture { squall: Squall::new() };
    for (model, _, bad, sentence) in cases() {
        let dir = checker.squall.dir().join(format!("run-{model}"));
        crate::common::create_run_dir(&dir);
        fs::write(dir.join("history.jsonl"), to_json_lines(&bad))
            .expect("the history can be saved");
        checker.assert_exit(
            &["check", &dir.display().to_string(), "--model", model],
            1,
            &[sentence],
        );
        let witness = dir.join("witness.jsonl").display().to_string();
        checker.assert_exit(&["check", &witness, "--model", model], 1, &[sentence]);
        checker.assert_exit(&["check", &witness], 1, &[sentence]);
        let page = fs::read_to_string(dir.join("witness.html")).expect("there is a picture");
        assert!(page.contains(sentence) && !page.contains("linearizable"), "{page}");
    }
}

#[test]
fn a_proof_is_refused_for_a_model_without_a_linearisation() {
    let checker = InvariantFixture { squall: Squall::new() };
    let (model, good, ..) = cases().swap_remove(0);
    let good = checker.write_history("good.jsonl", &good).display().to_string();
    let proof = checker.squall.dir().join("proof.jsonl");
    let arguments = ["check", &good, "--model", model, "--proof", &proof.display().to_string()];
    checker.assert_exit(&arguments, 254, &["`--proof`", "`unordered-queue`"]);
    assert!(!proof.exists());
}
