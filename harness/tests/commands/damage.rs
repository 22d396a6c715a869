//! Tests the verdict, the damage and the explanation of small files that are easy to misread.

use std::fs;

use serde_json::{Value, json};

use crate::common::{Squall, exit_code};

/// Checks a file of `tests/data/damage`. Returns the exit code, the output on one line, and the
/// damage of the JSON report.
fn check(file_and_options: &str) -> (i32, String, Value) {
    let squall = Squall::new();
    let line = format!("check {}/tests/data/damage/{file_and_options}", env!("CARGO_MANIFEST_DIR"));
    let (file, options) = line.split_at(line.find(" --").unwrap_or(line.len()));
    let args = file.splitn(2, ' ').chain(options.split_whitespace()).chain(["--report", "r.json"]);
    let output = squall.run(&Vec::from_iter(args));
    let report: Value =
        serde_json::from_slice(&fs::read(squall.dir().join("r.json")).expect("a report"))
            .expect("JSON");
    let text = output.stdout.split_whitespace().collect::<Vec<_>>().join(" ");
    (exit_code(&output), text, report["damage"].clone())
}

#[test]
fn sessions_and_final_reads_get_their_verdicts() {
    for (expected, file) in [
        (1, "session-after-read-timeout.jsonl --promises read-your-writes"),
        (1, "session-after-read-timeout.jsonl --promises monotonic-reads"),
        (1, "session-with-overlap.jsonl --promises read-your-writes"),
        (2, "replicas-in-turn-stale-last.jsonl --promises durable"),
        (2, "replicas-in-turn-stale-first.jsonl --promises durable"),
        (2, "final-read-before-write.jsonl --promises durable"),
        (2, "lagging-reader.jsonl --promises durable"),
        (2, "late-result-field.jsonl"),
        (1, "delete-with-count.jsonl --promises regular"),
    ] {
        let (code, text, _) = check(file);
        assert_eq!(code, expected, "{file}: {text}");
    }
}

#[test]
fn only_writes_that_are_gone_are_counted_as_lost() {
    for (expected, file) in [
        (0, "lagging-replicas.jsonl"),
        (0, "lagging-reader.jsonl"),
        (1, "add-returns-element.jsonl"),
        (0, "contains-sees-it.jsonl"),
        (0, "deleted-in-transaction.jsonl"),
        (3, "set-literal.edn"),
        (0, "overwritten-then-gone.jsonl"),
    ] {
        let (code, text, damage) = check(file);
        let count = damage["lost_writes"]["count"].as_u64().unwrap_or(0);
        assert_eq!((code, count), (1, expected), "{file}: {text}");
    }
}

#[test]
fn a_loss_is_proved_before_an_earlier_stale_read() {
    for options in ["", " --promises regular"] {
        let (_, text, damage) = check(&format!("masked.jsonl{options}"));
        assert!(
            text.contains("INVALID key `gone`")
                || text.contains("INVALID register `gone` lost a write"),
            "{text}"
        );
        let proof = text.split(" also, ").next().unwrap();
        assert!(
            proof.contains("finished writing 777") && !proof.contains("finished writing 1 "),
            "{text}"
        );
        let example = &damage["lost_writes"]["counterexample"];
        assert_eq!([&example["key"], &example["value"]], [&json!("gone"), &json!(777)]);
    }
    let (_, text, damage) = check("masked.jsonl");
    assert!(
        text.contains("also, 1 of 5 reads was stale, by up to 9.00 ms")
            && text.contains("for example, in key `lag`"),
        "{text}"
    );
    assert_eq!(damage["stale_reads"]["counterexample"]["lines"], json!([1, 3]));
}

#[test]
fn sentences_say_what_the_file_shows() {
    for (file, expected) in [
        ("older-value.edn", "2 is older: only compare-and-sets lead to it"),
        ("cas-chain.jsonl", "25 is older: only compare-and-sets lead to it"),
        ("cas-chain.jsonl", "weaker guarantees held: `--promises regular,monotonic-reads`"),
        ("failed-cas.jsonl", "n3 served the result that revealed the violation"),
        (
            "lagging-replicas.jsonl",
            "b served a stale value: a still had, in a final read, the write of 2",
        ),
        ("stale-cas.jsonl", "before process a began cas [1,3]"),
        ("unwritten-after-null.jsonl", "1 of 3 reads returned a value that no write had stored"),
        ("unwritten-on-one-key.jsonl", "found no value"),
        ("guessed-initial-value.jsonl", "--init 0 --promises durable,monotonic-reads"),
        ("stale-transaction.jsonl --level strong-ser", "(process bob, "),
        ("stale-transaction.jsonl --level strong-ser", "also, 1 of 2 reads was stale"),
        ("set-literal.edn", "read -> […]"),
        ("all-gone-after-unknown-delete.jsonl --promises durable", "rests on the delete on line 3"),
    ] {
        let (_, text, _) = check(file);
        assert!(text.contains(expected), "{file}: {text}");
    }
}

#[test]
fn a_plain_check_of_transactions_counts_their_lost_appends() {
    let squall = Squall::new();
    let steps = [
        json!(["append", "x", 1]),
        json!(["append", "x", 2]),
        json!(["append", "x", 3]),
        json!(["r", "x", [1, 3]]),
    ];
    let lines = (0..).zip(steps).flat_map(|(at, step)| {
        let asked = if at == 3 { json!(["r", "x", null]) } else { step.clone() };
        [("invoke", 0, asked), ("ok", 1, step)].map(|(kind, delay, step)| {
            format!("{}\n", json!({"time": 10 * at + delay, "type": kind, "process": 0, "f": "txn", "value": [step]}))
        })
    });
    fs::write(squall.dir().join("h.jsonl"), String::from_iter(lines)).unwrap();
    let output = squall.run(&["check", "h.jsonl", "--level", "strong-ser"]);
    assert!(output.stdout.contains("1 of 3 acknowledged writes was lost"), "{}", output.text());
}

#[test]
fn a_durable_set_has_one_verdict_in_whichever_order_it_is_read() {
    let squall = Squall::new();
    for (reads, expected, text) in [
        (["[1,2]", "[1,2]"], 0, ""),
        (["[1,2]", "[1]"], 2, "disagree"),
        (["[2]", "[1]"], 2, "disagree"),
        (["[]", "[1]"], 1, "1 of 2 acknowledged writes was lost"),
        (["[1,2,9]", "[1,2]"], 1, "returned 9"),
    ] {
        for (first, has_nodes) in [(0, false), (1, false), (0, true), (1, true)] {
            let calls =
                [("add", "1"), ("add", "2"), ("read", reads[first]), ("read", reads[1 - first])];
            let lines = (1..).zip(calls).map(|(n, (f, value))| {
                let node = if has_nodes { format!(r#","node":"n{n}""#) } else { String::new() };
                format!("{{\"start\":{n}0,\"end\":{n}5,\"process\":{n},\"f\":\"{f}\",\"value\":{value}{node}}}\n")
            });
            fs::write(squall.dir().join("h.jsonl"), String::from_iter(lines)).unwrap();
            let output = squall.run(&["check", "h.jsonl", "--promises", "durable"]);
            let printed = Vec::from_iter(output.stdout.split_whitespace()).join(" ");
            assert!(printed.contains(text), "{calls:?}: {printed}");
            assert_eq!(exit_code(&output), expected, "{calls:?}: {}", output.text());
        }
    }
}

#[test]
fn the_cause_fits_the_records() {
    for (file, part) in [
        ("late-ack.jsonl", "partition (isolate-one n1) from 3.641 s"),
        ("read-after-blamed-fault.jsonl", "power (n1, n2, n3) from 45.281 s"),
        ("crossed.jsonl", "that value was written only to the key `right`"),
    ] {
        let (code, text, _) = check(file);
        assert!(code == 1 && text.contains(part) && !text.contains("candidates"), "{file}: {text}");
    }
}
