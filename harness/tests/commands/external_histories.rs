//! Checks small histories in the formats of other tools against their expected verdicts. Where
//! Squall needs more information, the first option it suggests must lead to that verdict.

use std::path::Path;

use crate::common::{CapturedOutput, Squall, exit_code};

const VALID: i32 = 0;
const INVALID: i32 = 1;
const UNKNOWN: i32 = 2;
const USAGE: i32 = 254;

/// A file with its options, the exit code, and the exit code after the first hint has been
/// followed.
const CASES: [(&str, i32, Option<i32>); 41] = [
    ("counter-one-final-read-is-short.edn --model g-counter", INVALID, None),
    ("counter-final-reads-one-after-another.edn --model g-counter", INVALID, None),
    ("log-everything-lost.edn", INVALID, None),
    ("log-head-is-lost.edn", INVALID, None),
    ("log-offsets-run-backwards.edn", INVALID, None),
    ("log-txn-circle-of-reads.edn --model kafka", INVALID, None),
    ("log-txn-circle-of-reads.edn", INVALID, None),
    ("log-txn-aborted-poll-goes-on.edn", VALID, None),
    ("log-lost-with-crash-and-debug.edn", INVALID, None),
    ("log-lost-with-crash-and-debug.edn --fields ignore=debug-topic-partitions", INVALID, None),
    ("put-with-expected-both-win.jsonl", INVALID, None),
    ("put-with-expected-both-win.jsonl --fields expected=expected", INVALID, None),
    ("object-both-if-match-win.jsonl", INVALID, None),
    ("object-created-twice.jsonl", INVALID, None),
    ("delete-wins-twice.jsonl", INVALID, None),
    ("object-404-after-put.jsonl", INVALID, None),
    ("object-nosuchkey-after-put.jsonl", INVALID, None),
    ("object-nosuchkey-after-put.jsonl --fields ok=NoSuchKey", INVALID, None),
    ("get-not-found-after-put.jsonl", INVALID, None),
    ("get-found-false-after-delete.jsonl", VALID, None),
    ("err-says-ok-stale.jsonl", INVALID, None),
    ("key-runs-out.jsonl", VALID, None),
    ("delete-with-range-end-good.jsonl", VALID, None),
    ("scan-misses-one.jsonl", INVALID, None),
    ("steps-with-transaction-column-lost-update.csv --level si", INVALID, None),
    ("inserts-named-write-good.edn", UNKNOWN, Some(VALID)),
    // No built-in model fits, and the hint is to write one.
    ("subkeys-in-order.edn", UNKNOWN, None),
    ("versioned-cas.edn", VALID, None),
    ("read-of-a-record-shown-as-null.edn", INVALID, None),
    ("groups-of-registers-good.edn --model multi-register", VALID, None),
    ("bank-accounts-come-and-go.edn --model bank", VALID, None),
    ("broadcast-is-complete.edn --model g-set", VALID, None),
    ("header-refused-cas.jsonl", VALID, None),
    ("header-refused-cas-took-effect.jsonl", INVALID, None),
    ("header-delete.jsonl", VALID, None),
    ("header-put-get.jsonl", VALID, None),
    ("feed-lost.jsonl", INVALID, None),
    ("feed-lost-utf16.jsonl", INVALID, None),
    ("feed-promise-misspelt.jsonl", USAGE, None),
    ("broadcast-is-complete.edn", VALID, None),
    (
        "fields-within-an-object.jsonl --fields type=data.step,process=data.who_did,f=data.verb_used,value=data.cell",
        VALID,
        None,
    ),
];

fn check_file(squall: &Squall, line: &str) -> CapturedOutput {
    let mut args = line.split(' ');
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/foreign");
    let file = file.join(args.next().expect("a line names a file"));
    let start = ["check", file.to_str().expect("the path is UTF-8")];
    squall.run(&start.into_iter().chain(args).collect::<Vec<_>>())
}

/// Returns the options that an unknown verdict suggests, in order.
fn suggested_options(output: &CapturedOutput) -> Vec<String> {
    let verdict = output.stdout.split_once("UNKNOWN").map_or("", |(_, verdict)| verdict);
    let quoted = verdict.split('`').skip(1).step_by(2).filter(|text| text.starts_with("--"));
    quoted.map(|option| option.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

#[test]
fn every_file_gets_its_verdict_at_once_or_after_the_first_hint() {
    let squall = Squall::new();
    for (line, first, after_hint) in CASES {
        let output = check_file(&squall, line);
        assert_eq!(exit_code(&output), first, "{line}\n{}", output.text());
        let hint = suggested_options(&output).into_iter().next();
        match after_hint {
            Some(code) => {
                let hint = hint.unwrap_or_else(|| panic!("no hint: {line}\n{}", output.text()));
                let output = check_file(&squall, &format!("{line} {hint}"));
                assert_eq!(exit_code(&output), code, "{line} {hint}\n{}", output.text());
            }
            None => assert!(hint.is_none_or(|it| it == "--model-program"), "{line}"),
        }
    }
}

#[test]
fn an_ambiguous_file_gets_a_hint_for_each_interpretation() {
    let squall = Squall::new();
    for (line, hint, code) in [
        ("header-text-for-number.jsonl", "--values exact", INVALID),
        ("header-text-for-number.jsonl", "--values alike", VALID),
        ("header-first-value.jsonl", "--init nil", INVALID),
        ("header-first-value.jsonl", "--init 0", VALID),
        ("list-invented-beside-delete.jsonl --level pl-2", "--init nil", INVALID),
    ] {
        let output = check_file(&squall, line);
        assert!(
            suggested_options(&output).iter().any(|it| it == hint),
            "{line}\n{}",
            output.text()
        );
        let output = check_file(&squall, &format!("{line} {hint}"));
        assert_eq!(exit_code(&output), code, "{line} {hint}\n{}", output.text());
    }
}

#[test]
fn unknown_fields_are_listed_with_the_verdict_or_refused() {
    let squall = Squall::new();
    let (file, report) = (squall.dir().join("file.jsonl"), squall.dir().join("report.json"));
    let lines = r#"{"client":1,"start":1,"end":2,"op":"put","value":1,"trace":"a"}
{"client":1,"start":3,"end":4,"op":"get","value":1,"trace":"b"}
"#;
    std::fs::write(&file, lines).unwrap();
    let check = |more: &[&str]| squall.run(&[&["check", file.to_str().unwrap()], more].concat());
    let output = check(&["--report", report.to_str().unwrap()]);
    assert_eq!(exit_code(&output), VALID, "{}", output.text());
    assert!(output.stdout.contains("were ignored: `trace`"), "{}", output.text());
    let json: serde_json::Value = serde_json::from_slice(&std::fs::read(&report).unwrap()).unwrap();
    assert_eq!(json["ignored_fields"], serde_json::json!(["trace"]));
    let output = check(&["--strict"]);
    assert_eq!(exit_code(&output), USAGE, "{}", output.text());
    assert!(output.stderr.contains("`--fields ignore=trace`"), "{}", output.text());
    assert_eq!(exit_code(&check(&["--strict", "--fields", "ignore=trace"])), VALID);
}

#[test]
fn neither_an_export_nor_a_proof_drops_an_expiry() {
    let squall = Squall::new();
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/foreign");
    let [expiring, plain] =
        ["key-runs-out.jsonl", "put-with-expected-both-win.jsonl"].map(|name| data.join(name));
    let (expiring, plain) = (expiring.to_str().unwrap(), plain.to_str().unwrap());
    // A condition on the value is a compare-and-set, which a proof can represent.
    assert_eq!(exit_code(&squall.run(&["check", plain, "--proof", "proof.jsonl"])), INVALID);
    assert_eq!(exit_code(&squall.run(&["check", plain, "--verify", "proof.jsonl"])), INVALID);
    for arguments in [&["export", expiring][..], &["check", expiring, "--proof", "other.jsonl"]] {
        let output = squall.run(arguments);
        assert_eq!(exit_code(&output), USAGE, "{}", output.text());
        assert!(output.stderr.contains("cannot represent the field `ttl`"), "{}", output.text());
    }
}

#[test]
fn the_one_printed_option_reads_a_home_made_file_rightly() {
    let reads = "client,op,value,consistency,start,end\n1,put,1,,1,2\n1,put,2,,3,4\n";
    let timed = "ts=2026-03-14T09:20:01Z client=1 op=put value=1 dur=1.5ms\n\
        ts=2026-03-14T09:20:04Z client=1 op=put value=2 dur=1.2ms\n\
        ts=2026-03-14T09:20:07Z client=2 op=get value=1 dur=1.7ms\n";
    let queue = "client,op,value,start,end,status\n1,enqueue,1,1,2,ok\n2,dequeue,,3,4,empty\n\
        2,dequeue,1,5,6,ok\n";
    let files = [
        (format!("{reads}2,get,1,eventual,5,6\n2,get,2,strong,7,8\n"), "register", VALID),
        (format!("{reads}2,get,2,eventual,5,6\n2,get,1,strong,7,8\n"), "register", INVALID),
        (timed.to_owned(), "register", INVALID),
        (queue.to_owned(), "queue", INVALID),
    ];
    for (text, model, code) in files {
        let squall = Squall::new().with_default_output();
        std::fs::write(squall.dir().join("history.log"), &text).unwrap();
        let first = squall.run(&["check", "history.log"]).text();
        let options = Vec::from_iter(first.split("--fields ").skip(1));
        let [option] = options[..] else { panic!("expected one option: {first}") };
        let items = option.split(['`', ' ']).next().unwrap();
        let output = squall.run(&["check", "history.log", "--model", model, "--fields", items]);
        assert_eq!(exit_code(&output), code, "{text}\n{first}\n{}", output.text());
        assert!(!output.text().contains("match nothing"), "{}", output.text());
    }
}
