//! Tests that no output of any job claims more than its runs support. Each job's records are cut after
//! every run, and each run is made inconclusive in turn. `tests/cluster/interruptions.rs` sends real
//! signals.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::Path;

use nix::sys::signal::{Signal, raise};
use serde_json::{Value, json};
use squall_checker::verdict::Verdict;

use super::job_tests::{parse, text};
use crate::host::supervise::SignalReceiver;
use crate::jobs::compare::samples;
use crate::jobs::drive::{JOURNAL_FILE, format_run};
use crate::jobs::fuzz::{CampaignShard, RunRecord, sample};
use crate::jobs::measure::RunMeasurements;
use crate::support::exit;

/// Number of runs that each job needs.
const RUNS: usize = 4;

/// Whether a run had a violation, or `None` if it was inconclusive.
type IsViolated = Option<bool>;

const VALID: IsViolated = Some(false);

/// A job: its name, and a function that leaves its reports in `out` and returns its exit code.
type JobRenderer = (&'static str, fn(&Path, &[IsViolated]) -> u8);

const JOBS: [JobRenderer; 4] =
    [("merge", merge), ("report", report), ("compare", compare), ("gate", gate)];

/// What only a successful job may say.
const SUCCESS: [&str; 7] = [
    "VALID  no violation",
    "Squall: valid",
    r#""verdict": "valid""#,
    "may ship",
    "Use sync",
    r#""use": "sync"#,
    "<h1>\n<span class=\"good\"",
];

/// Only the first run has a pause.
fn faults(number: usize) -> std::collections::BTreeMap<String, u32> {
    ["kill", "pause"][..1 + usize::from(number == 0)]
        .iter()
        .map(|kind| (kind.to_string(), 1))
        .collect()
}

fn write_campaign(dir: &Path, outcomes: &[IsViolated]) {
    let record = |(number, outcome): (usize, &IsViolated)| {
        let symptoms: &[&str] =
            if *outcome == Some(true) { &["lost write; needs a crash"] } else { &[] };
        let mut run = sample::sample_run(number as u64, "store (1)", symptoms);
        run.coverage.faults = faults(number);
        RunRecord { verdict: outcome.map_or(Some(Verdict::Vacuous), |_| run.verdict), ..run }
    };
    let records: Vec<RunRecord> = outcomes.iter().enumerate().map(record).collect();
    sample::write_sample_shard(dir, 1, CampaignShard::ALL, &records, None);
    let path = dir.join("night.json");
    let mut manifest: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    manifest["complete"] = json!(outcomes.len() == RUNS);
    fs::write(path, manifest.to_string()).unwrap();
}

fn merge(out: &Path, outcomes: &[IsViolated]) -> u8 {
    let shard = out.with_file_name("shard");
    write_campaign(&shard, outcomes);
    super::fuzz::run_merge(&parse(&[text(&shard), "--out", text(out)])).unwrap()
}

fn report(out: &Path, outcomes: &[IsViolated]) -> u8 {
    write_campaign(&out.join("night"), outcomes);
    crate::cli::page::run_report(&parse(&[text(out)])).unwrap()
}

/// Runs a job with a pending signal, so that it starts no run: first to create its journal, and then
/// to resume after `outcomes`.
fn resume(
    out: &Path,
    outcomes: &[IsViolated],
    name: fn(usize) -> String,
    job: impl Fn() -> u8,
) -> u8 {
    let signals = SignalReceiver::install().unwrap();
    raise(Signal::SIGTERM).unwrap();
    assert_eq!(job(), exit::INTERRUPTED);
    let mut journal = OpenOptions::new().append(true).open(out.join(JOURNAL_FILE)).unwrap();
    for (number, outcome) in outcomes.iter().enumerate() {
        let run = RunMeasurements {
            leader_changes: Some(1),
            effective_faults: faults(number),
            ..samples::sample_run(*outcome, 1.0)
        };
        journal.write_all(format_run(&name(number), &run).as_bytes()).unwrap();
    }
    raise(Signal::SIGTERM).unwrap();
    let code = job();
    signals.drain_termination_signals().unwrap();
    assert_eq!(out.join(JOURNAL_FILE).exists(), outcomes.len() < RUNS);
    code
}

fn write_cluster_file(out: &Path) -> String {
    let path = out.with_file_name("db.toml");
    let contents = "port = 1\nrun = 'cat $PEERS'\nclient = 'cat'\nleader = 'cat'\n[settings]\nsync = ['on', 'off']";
    fs::write(&path, contents).unwrap();
    text(&path).to_owned()
}

fn compare(out: &Path, outcomes: &[IsViolated]) -> u8 {
    let file = write_cluster_file(out);
    let args = parse(&[&file, "--profiles=none,kill", "--runs=1", "--out", text(out)]);
    let name = |number| format!("run-{}", number + 1);
    resume(out, outcomes, name, || super::compare::run_compare(&args).unwrap())
}

fn gate(out: &Path, outcomes: &[IsViolated]) -> u8 {
    let (path, run) = (out.with_file_name("gate.toml"), write_cluster_file(out));
    let check = format!(
        "[[check]]\nname = 'c'\nrun = '{run} --faults kill'\nruns = 2\nmax_read_p99_ms = 9\n"
    );
    fs::write(&path, format!("squall_gate = 1\n{check}{check}")).unwrap();
    let args = parse(&[text(&path), "--out", text(out)]);
    let name = |number| format!("{}/{}-new", number / 2 + 1, number % 2 + 1);
    resume(out, outcomes, name, || super::gate::run_release_gate(&args).unwrap())
}

/// Returns the exit code of a job, and the name and the contents of each of its reports.
fn outputs(job: JobRenderer, outcomes: &[IsViolated]) -> (u8, Vec<(String, String)>) {
    let home = tempfile::tempdir().unwrap();
    let out = home.path().join("out");
    let code = job.1(&out, outcomes);
    let names =
        fs::read_dir(&out).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap());
    let is_record = |name: &str| name.starts_with('.') || name.starts_with("night.");
    let names = names.filter(|name| !is_record(name) && !name.ends_with(".jsonl"));
    let files =
        names.filter_map(|name| Some((name.clone(), fs::read_to_string(out.join(name)).ok()?)));
    (code, files.collect())
}

fn claims_success(contents: &str) -> bool {
    SUCCESS.iter().any(|claim| contents.contains(claim))
        || contents.contains(r#"failures="0" errors="0""#)
}

/// Returns the part of a report that its reader sees first.
fn beginning<'a>(name: &str, contents: &'a str) -> &'a str {
    match name.rsplit_once('.').unwrap().1 {
        "html" => contents.split("<h1>").nth(1).unwrap().split("</h1>").next().unwrap(),
        "xml" => contents.split("<testcase").nth(1).unwrap(),
        "csv" => contents.lines().nth(1).unwrap(),
        "json" => contents
            .split(r#""interrupted":"#)
            .skip(1)
            .find(|it| it.trim_start().starts_with("true"))
            .map_or("", |_| "interrupted"),
        _ => contents.lines().next().unwrap(),
    }
}

#[test]
#[ignore = "slow: renders every output of every job"]
fn an_unfinished_job_says_so_first_and_keeps_its_violation() {
    for (job, n_runs) in JOBS.into_iter().flat_map(|job| (0..=RUNS).map(move |n| (job, n))) {
        for first in
            [VALID, Some(true)].into_iter().take(1 + usize::from((1..RUNS).contains(&n_runs)))
        {
            let outcomes: Vec<IsViolated> =
                [first].into_iter().chain([VALID; RUNS]).take(n_runs).collect();
            let (code, files) = outputs(job, &outcomes);
            let (context, is_cut) = (format!("{} after {outcomes:?}", job.0), n_runs < RUNS);
            let expected = match job.0 {
                "merge" | "gate" if first != VALID => exit::INVALID,
                "merge" if is_cut => exit::UNKNOWN,
                "compare" | "gate" if is_cut => exit::INTERRUPTED,
                _ => exit::VALID,
            };
            assert_eq!(code, expected, "{context}");
            assert!(
                files.len() >= 2 && files.iter().any(|it| claims_success(&it.1)) != is_cut,
                "{context}: {files:?}"
            );
            for (name, contents) in &files {
                let says_so = beginning(name, contents).to_lowercase().contains("interrupted");
                assert_eq!(says_so, is_cut, "{context}: {name}\n{contents}");
                let names_untested = contents.contains("power failures") || name.ends_with("csv");
                assert!(names_untested, "{context}: {name}\n{contents}");
            }
        }
    }
}

#[test]
#[ignore = "slow: renders every output of every job"]
fn an_inconclusive_run_is_no_evidence() {
    for (job, number) in JOBS.into_iter().flat_map(|job| (0..RUNS).map(move |n| (job, n))) {
        let mut outcomes = [VALID; RUNS];
        outcomes[number] = None;
        let (_, files) = outputs(job, &outcomes);
        let json = &files.iter().find(|(name, _)| name.ends_with(".json")).unwrap().1;
        let json: Value = serde_json::from_str(json).unwrap();
        let account = json.get("account").unwrap_or_else(|| &json[0]["gate"]);
        assert_eq!((&account["ran"], &account["conclusive"]), (&json!(RUNS), &json!(RUNS - 1)));
        let lacks_pauses = account["not_tested"].as_array().unwrap().contains(&json!("pauses"));
        assert_eq!(lacks_pauses, number == 0, "{}: {account}", job.0);
        let cells = json["cells"].as_array().into_iter().flatten();
        for cell in cells.filter(|cell| cell["runs"][0]["violated"].is_null()) {
            let (why, setting) = (json["why"].as_str().unwrap(), cell["setting"].as_str().unwrap());
            assert!(why.contains(&format!("had no conclusive run: {setting}")), "{why}");
        }
    }
    for job in JOBS {
        let (code, files) = outputs(job, &[None; RUNS]);
        assert_eq!(code, if job.0 == "report" { exit::VALID } else { exit::UNKNOWN }, "{}", job.0);
        for (name, contents) in files {
            assert!(
                !claims_success(&contents) && !contents.contains('✓'),
                "{}: {name}\n{contents}",
                job.0
            );
        }
    }
}
