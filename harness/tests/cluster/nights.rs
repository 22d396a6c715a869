//! Tests series of campaigns that share a corpus and a triage file, while the store changes and each
//! night has a new checkout.

use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::common::{CapturedOutput, Squall, cluster_or_skip, exit_code, require_python};

const IDLE_NODE: &str = "exec python3 -S -m http.server 8080 --bind $IP";

/// Runs a campaign in a new checkout with these `files`, and then deletes the checkout.
fn night(squall: &Squall, number: u32, files: &[(&str, &str)], options: &str) -> CapturedOutput {
    require_python();
    let checkout = squall.dir().join(format!("checkout-{number}"));
    fs::create_dir(&checkout).expect("a folder");
    for (name, text) in files {
        fs::write(checkout.join(name), text).expect("a file");
    }
    let triage =
        if squall.dir().join("triage.toml").exists() { "--triage triage.toml" } else { "" };
    let args = format!(
        "fuzz checkout-{number}/squall.toml --seed {number} --runs 1 --jobs 2 --corpus corpus \
         --out nights/{number} {triage} -- --faults none --time 1s {options}"
    );
    let output = squall.run(&Vec::from_iter(args.split_whitespace()));
    fs::remove_dir_all(checkout).expect("a checkout");
    output
}

#[track_caller]
fn assert_night(output: &CapturedOutput, code: i32, expected: &str) {
    assert!(exit_code(output) == code && output.stdout.contains(expected), "{}", output.text());
}

fn read_json(path: &Path) -> Value {
    serde_json::from_slice(&fs::read(path).expect("a file")).expect("JSON")
}

/// Accepts all failures of a night with one command.
fn accept_all(squall: &Squall, number: u32) {
    let summary = read_json(&squall.dir().join(format!("nights/{number}/summary.json")));
    let names = summary["groups"].as_array().expect("failures").iter();
    let mut args = vec!["triage", "--accept", "T-1"];
    args.extend(names.filter_map(|it| it["name"].as_str()));
    let output = squall.run(&args);
    assert_eq!(exit_code(&output), 0, "{}", output.text());
}

#[test]
#[ignore = "nightly: runs four campaigns"]
fn an_accepted_anomaly_does_not_hide_lost_commits() {
    let Some(squall) = cluster_or_skip() else { return };
    let client =
        format!("import os; os.chdir(os.environ.get('TMPDIR', '/tmp')){}", crate::sql::CLIENT);
    let night = |number: u32, flaws: &str| {
        let file = format!(
            "port = 8080\nrun = '{IDLE_NODE}'\npromises = 'ser'\nusual.nodes = 1\n\
             client = 'python3 -S $FILES/client.py {flaws}'"
        );
        let options = "--workload sql --clients 5 --operation-timeout 5s";
        night(&squall, number, &[("squall.toml", &file), ("client.py", &client)], options)
    };
    assert_night(&night(1, "index"), 1, "isolation: index disagrees with table");
    accept_all(&squall, 1);
    assert_night(&night(2, "index"), 0, "ACCEPTED");
    assert_night(&night(3, "index,loses"), 1, "new: squall.toml: isolation: ");
    // The plans of the corpus must run today's client, which is correct.
    assert_night(&night(4, "none"), 2, "no violation in 1 run, but ");
}

fn logging_night(squall: &Squall, number: u32, line: &str) -> CapturedOutput {
    let file = format!(
        "port = 8080\nrun = 'echo {line}; {IDLE_NODE}'\nusual.nodes = 1\ndriver.finally = 'true'\n\
         log.never = ['deprecated option', 'checksum mismatch']"
    );
    night(squall, number, &[("squall.toml", &file)], "")
}

/// Replaces all that `value` says in English, including the names of failures.
fn scramble(value: &mut Value, count: &mut u32) {
    const TEXTS: [&str; 7] =
        ["message", "sentence", "name", "group", "reason", "damage", "evidence"];
    match value {
        Value::Array(items) => items.iter_mut().for_each(|it| scramble(it, count)),
        Value::Object(fields) => {
            for (name, field) in fields {
                let texts = match field {
                    Value::Array(items) => items.iter_mut().collect(),
                    one => vec![one],
                };
                for text in texts {
                    if text.is_string() && TEXTS.contains(&name.as_str()) {
                        *count += 1;
                        *text = format!("wibble {}", "blorp ".repeat(*count as usize % 7)).into();
                    }
                    scramble(text, count);
                }
            }
        }
        _ => {}
    }
}

/// Scrambles the recorded outcomes under `dir`, and counts the replaced texts.
fn scramble_records(dir: &Path, count: &mut u32) {
    for entry in fs::read_dir(dir).expect("a folder").flatten() {
        let (path, name) = (entry.path(), entry.file_name());
        if entry.file_type().is_ok_and(|it| it.is_dir()) {
            scramble_records(&path, count);
        } else if ["verdict.json", "runs.jsonl", "known.jsonl"].iter().any(|it| name == *it) {
            let text = fs::read_to_string(&path).expect("a file");
            let values = serde_json::Deserializer::from_str(&text).into_iter::<Value>();
            let lines = values.map(|value| {
                let mut value = value.expect("JSON");
                scramble(&mut value, count);
                value.to_string() + "\n"
            });
            fs::write(&path, String::from_iter(lines)).expect("a file");
        }
    }
}

#[test]
#[ignore = "slow: runs four campaigns"]
fn log_patterns_are_different_failures_and_no_message_decides() {
    let Some(squall) = cluster_or_skip() else { return };
    assert_night(&logging_night(&squall, 1, "deprecated option"), 1, "log: deprecated option");
    accept_all(&squall, 1);
    assert_night(&logging_night(&squall, 2, "deprecated option x"), 0, "ACCEPTED");
    let both = "deprecated option; echo checksum mismatch";
    assert_night(&logging_night(&squall, 3, both), 1, "new: squall.toml: log: checksum mismatch");
    let decisions = || {
        let code = |args: &str| exit_code(&squall.run(&Vec::from_iter(args.split(' '))));
        let merged = [1, 2, 3].map(|number| {
            let code = code(&format!("merge nights/{number} --triage triage.toml --out merged"));
            let summary = read_json(&squall.dir().join("merged/summary.json"));
            let groups = summary["groups"].as_array().expect("failures").iter();
            let fields = ["name", "hits", "again", "accepted", "is_new"];
            (code, Vec::from_iter(groups.map(|it| fields.map(|field| it[field].clone()))))
        });
        let trend = code("report nights --triage triage.toml");
        let history = read_json(&squall.dir().join("nights/nights.json"));
        let failures = history["history"]["failures"].as_array().expect("failures").iter();
        let states = Vec::from_iter(failures.map(|it| [it["id"].clone(), it["state"].clone()]));
        let replay =
            "replay nights/3/failures/search-0-0/latest --until-fail --runs 1 --files corpus";
        (merged, trend, states, code(replay))
    };
    let before = decisions();
    assert_eq!((before.0.each_ref().map(|it| it.0), before.2.len(), before.3), ([0, 0, 1], 2, 1));
    // `merge` would not replace its output once that is edited.
    fs::remove_dir_all(squall.dir().join("merged")).unwrap();
    let mut count = 0;
    scramble_records(squall.dir(), &mut count);
    assert!(count > 50, "{count}");
    assert_eq!(decisions(), before);
    // The corpus still knows both failures, and the second is not yet proved fixed.
    let expected = "only 1 accepted failure in 1 run, plus 1 rerun or replay, but 1 known failure did not recur";
    assert_night(&logging_night(&squall, 4, "deprecated option"), 2, expected);
}
