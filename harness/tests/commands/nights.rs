//! Tests that `squall report` tracks failures across fuzzing campaigns, including campaigns that
//! older releases wrote.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use crate::common::{Squall, exit_code};

/// Size limit of the generated HTML page.
const PAGE_BYTES_MAX: u64 = 400_000;

/// Enough runs that several clean campaigns rule out a failure that occurred in one run of ten.
const RUNS: u64 = 60;

/// Writes a campaign in the format of releases before 0.2, which has no timestamp and identifies
/// failures only by their message.
fn night(root: &Path, number: u64, hits: u64, words: &str) {
    let folder = root.join(format!("night-{number}"));
    fs::create_dir_all(&folder).expect("a folder");
    let night = json!({
        "squall_fuzz": 1, "version": "0.1.0", "seed": number, "systems": ["raft"],
        "shard": 0, "of": 1, "complete": true,
    });
    fs::write(folder.join("night.json"), night.to_string()).expect("a file");
    let run = |run: u64| {
        let mut line = json!({
            "why": "search", "number": run, "words": ["raft", format!("--seed={run}")],
            "verdict": "valid", "message": "", "took_ms": 9_000,
        });
        if run < hits {
            line["verdict"] = "invalid".into();
            line["group"] = format!("raft: trace T8: {words}").into();
            line["message"] = "<img src=x onerror=alert(1)> \u{202e}committed".into();
        }
        line.to_string() + "\n"
    };
    fs::write(folder.join("runs.jsonl"), (0..RUNS).map(run).collect::<String>()).expect("a file");
}

#[test]
fn a_failure_is_followed_from_night_to_night() {
    let squall = Squall::new();
    let nights = squall.folder().join("nights");
    let report = || squall.run(&["report", "nights"]);
    let state = || -> Value {
        let text = fs::read_to_string(nights.join("nights.json")).unwrap();
        let data: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(data["history"]["failures"].as_array().map(Vec::len), Some(1), "{data}");
        data["history"]["failures"][0]["state"].clone()
    };
    let mut number = 1;
    let mut play = |nights_more: u64, hits: u64, words: &str| {
        for _ in 0..nights_more {
            night(&nights, number, hits, words);
            number += 1;
        }
        let said = report();
        assert_eq!(exit_code(&said), 0, "{}", said.text());
        state()
    };
    assert_eq!(play(1, 6, "n# committed entry #"), "new");
    assert_eq!(play(9, 6, "two leaders committed at #"), "ongoing");
    assert_eq!(play(1, 0, ""), "ongoing", "one clean night proves little");
    assert_eq!(play(9, 0, ""), "gone");
    assert_eq!(play(1, 6, "n# committed entry #"), "back-again");
    let page = fs::read_to_string(nights.join("nights.html")).unwrap();
    assert!((page.len() as u64) < PAGE_BYTES_MAX);
    assert!(!page.contains("<img") && !page.contains('\u{202e}') && page.contains("&lt;img"));
    assert!(!page.contains("src=\"http") && page.contains("default-src 'none'"));
}

#[test]
fn a_night_of_a_later_format_is_refused_by_name() {
    let squall = Squall::new();
    night(&squall.folder().join("nights"), 1, 0, "");
    let later = squall.folder().join("nights/night-2");
    fs::create_dir_all(&later).unwrap();
    fs::write(later.join("night.json"), r#"{"squall_fuzz": 9, "seed": 1}"#).unwrap();
    let said = squall.run(&["report", "nights"]);
    assert_eq!(exit_code(&said), 254, "{}", said.text());
    assert!(said.stderr.contains("night-2") && said.stderr.contains("`squall_fuzz` is 9"));
}
