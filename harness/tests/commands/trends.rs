//! Tests that `squall report` tracks failures across fuzzing campaigns, including campaigns that
//! older releases wrote.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use crate::common::{Squall, exit_code};

/// Size limit of the generated HTML page.
const PAGE_BYTES_MAX: u64 = 400_000;

/// Enough runs that several clean campaigns rule out a failure that occurred in one run of ten.
const RUNS_PER_CAMPAIGN: u64 = 60;

/// Writes a campaign in the format of releases before 0.2, which has no timestamp and identifies
/// failures only by their message.
fn write_old_campaign(root: &Path, number: u64, n_failures: u64, message: &str) {
    let dir = root.join(format!("night-{number}"));
    fs::create_dir_all(&dir).expect("a folder");
    let manifest = json!({
        "squall_fuzz": 1, "version": "0.1.0", "seed": number, "systems": ["raft"],
        "shard": 0, "of": 1, "complete": true,
    });
    fs::write(dir.join("night.json"), manifest.to_string()).expect("a file");
    let run = |run: u64| {
        let mut line = json!({
            "why": "search", "number": run, "words": ["raft", format!("--seed={run}")],
            "verdict": "valid", "message": "", "took_ms": 9_000,
        });
        if run < n_failures {
            line["verdict"] = "invalid".into();
            line["group"] = format!("raft: trace T8: {message}").into();
            line["message"] = "<img src=x onerror=alert(1)> \u{202e}committed".into();
        }
        line.to_string() + "\n"
    };
    fs::write(dir.join("runs.jsonl"), (0..RUNS_PER_CAMPAIGN).map(run).collect::<String>())
        .expect("a file");
}

#[test]
fn a_failure_is_tracked_across_campaigns() {
    let squall = Squall::new();
    let campaigns_dir = squall.dir().join("nights");
    let report = || squall.run(&["report", "nights"]);
    let state = || -> Value {
        let text = fs::read_to_string(campaigns_dir.join("nights.json")).unwrap();
        let data: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(data["history"]["failures"].as_array().map(Vec::len), Some(1), "{data}");
        data["history"]["failures"][0]["state"].clone()
    };
    let mut number = 1;
    let mut add_campaigns = |n_campaigns: u64, n_failures: u64, message: &str| {
        for _ in 0..n_campaigns {
            write_old_campaign(&campaigns_dir, number, n_failures, message);
            number += 1;
        }
        let output = report();
        assert_eq!(exit_code(&output), 0, "{}", output.text());
        state()
    };
    assert_eq!(add_campaigns(1, 6, "n# committed entry #"), "new");
    assert_eq!(add_campaigns(9, 6, "two leaders committed at #"), "ongoing");
    assert_eq!(add_campaigns(1, 0, ""), "ongoing", "one clean night proves little");
    assert_eq!(add_campaigns(9, 0, ""), "gone");
    assert_eq!(add_campaigns(1, 6, "n# committed entry #"), "back-again");
    let page = fs::read_to_string(campaigns_dir.join("nights.html")).unwrap();
    assert!((page.len() as u64) < PAGE_BYTES_MAX);
    assert!(!page.contains("<img") && !page.contains('\u{202e}') && page.contains("&lt;img"));
    assert!(!page.contains("src=\"http") && page.contains("default-src 'none'"));
}

#[test]
fn a_campaign_in_a_newer_format_is_refused_by_name() {
    let squall = Squall::new();
    write_old_campaign(&squall.dir().join("nights"), 1, 0, "");
    let later = squall.dir().join("nights/night-2");
    fs::create_dir_all(&later).unwrap();
    fs::write(later.join("night.json"), r#"{"squall_fuzz": 9, "seed": 1}"#).unwrap();
    let output = squall.run(&["report", "nights"]);
    assert_eq!(exit_code(&output), 254, "{}", output.text());
    assert!(output.stderr.contains("night-2") && output.stderr.contains("`squall_fuzz` is 9"));
}

#[test]
fn a_shard_suggests_no_merge_that_lacks_another_shard() {
    let squall = Squall::new();
    let shard = |index: u32| {
        let args = format!("fuzz raft --sim --seed 7 --budget 1ms --shard {index}/2 --out {index}");
        squall.run(&args.split(' ').collect::<Vec<_>>())
    };
    let (first, last) = (shard(1), shard(0));
    assert!(!first.stdout.contains("squall merge"), "{}", first.text());
    assert!(last.stdout.contains("`squall merge 0 1`"), "{}", last.text());
}
