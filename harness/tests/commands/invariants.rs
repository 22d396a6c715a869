//! Tests `squall check` on models that are checked by invariants instead of a linearisation: exit
//! codes, messages, witnesses and unsupported options.

use std::fs;
use std::path::PathBuf;

use crate::common::{Said, Squall, exit_code};
use serde_json::{Value, json};

/// An operation as `(function, argument, result)`. Rows run sequentially, 1 ms each.
type Row = (&'static str, Value, Value);

/// Returns each model with a valid history, an invalid one and the expected violation message.
fn cases() -> Vec<(&'static str, Vec<Row>, Vec<Row>, &'static str)> {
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

fn lines(rows: &[Row]) -> String {
    let events = (0_u64..).zip(rows).flat_map(|(place, (f, argument, seen))| {
        let line = |half: u64, kind: &str, value: &Value| {
            json!({"time": (2 * place + half) * 1_000_000, "type": kind, "process": place, "f": f, "value": value}).to_string()
        };
        [line(0, "invoke", argument), line(1, "ok", seen)]
    });
    events.map(|line| line + "\n").collect()
}

struct Checker {
    squall: Squall,
}

impl Checker {
    fn file(&self, name: &str, rows: &[Row]) -> PathBuf {
        let path = self.squall.folder().join(name);
        fs::write(&path, lines(rows)).expect("the file can be saved");
        path
    }

    #[track_caller]
    fn ends(&self, arguments: &[&str], code: i32, words: &[&str]) -> Said {
        let said = self.squall.run(arguments);
        assert_eq!(exit_code(&said), code, "{arguments:?}: {}", said.text());
        for word in words {
            assert!(
                said.text().contains(word),
                "{arguments:?} should say `{word}`: {}",
                said.text()
            );
        }
        said
    }
}

#[test]
fn every_model_has_its_verdicts_and_words() {
    let checker = Checker { squall: Squall::new() };
    for (model, good, bad, sentence) in cases() {
        let (good, bad) = (checker.file("good.jsonl", &good), checker.file("bad.jsonl", &bad));
        let (good, bad) = (good.display().to_string(), bad.display().to_string());
        let said = checker.ends(&["check", &good, "--model", model], 0, &["VALID"]);
        assert!(!said.text().contains("linearizable"), "{}", said.text());
        let said = checker.ends(
            &["check", &bad, "--model", model],
            1,
            &["INVALID  the ", sentence, "counterexample: "],
        );
        assert!(!said.text().contains("linearizable"), "{}", said.text());
        checker.ends(&["export", &bad], 0, &[]);
    }
}

#[test]
fn a_run_folder_gets_a_witness_that_is_invalid_by_itself() {
    let checker = Checker { squall: Squall::new() };
    for (model, _, bad, sentence) in cases() {
        let folder = checker.squall.folder().join(format!("run-{model}"));
        fs::create_dir(&folder).expect("a folder can be made");
        fs::write(folder.join("history.jsonl"), lines(&bad)).expect("the history can be saved");
        checker.ends(&["check", &folder.display().to_string(), "--model", model], 1, &[sentence]);
        let witness = folder.join("witness.jsonl").display().to_string();
        checker.ends(&["check", &witness, "--model", model], 1, &[sentence]);
        let page = fs::read_to_string(folder.join("witness.html")).expect("there is a picture");
        assert!(page.contains(sentence) && !page.contains("linearizable"), "{page}");
    }
}

#[test]
fn there_is_no_order_to_prove() {
    let checker = Checker { squall: Squall::new() };
    let (model, good, ..) = cases().swap_remove(0);
    let good = checker.file("good.jsonl", &good).display().to_string();
    let proof = checker.squall.folder().join("proof.jsonl");
    let arguments = ["check", &good, "--model", model, "--proof", &proof.display().to_string()];
    checker.ends(&arguments, 254, &["`--proof`", "`unordered-queue`"]);
    assert!(!proof.exists());
}
