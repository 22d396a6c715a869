//! Tests of the terminal report for every kind of verdict, with colours stripped.

pub(super) mod fixture;

use std::path::Path;

use serde_json::{Value, json};
use squall_checker::check::{NodeTraceAvailability, RuleFinding, ViolationClass};
use squall_checker::history::History;
use squall_checker::trace::NodeTraces;

use super::hints::{self, ReportingSubcommand};
use super::stats::TimeToFirstSuccess;
use super::{Report, TextReportLimits, WitnessLocation};
use crate::report::result_summary::SummaryLength;
use crate::results::RunDirectory;
use fixture::RunFixture;

fn build_report(fixture: &RunFixture) -> Report {
    Report::from_history(
        &History::read(fixture.to_jsonl().as_bytes()).unwrap(),
        NodeTraceAvailability::AtHand(&NodeTraces::default()),
    )
}

/// Returns the unstyled output of `squall run`, with the results directory shown as `results`.
fn terminal_output(fixture: &RunFixture) -> String {
    let report = build_report(fixture);
    // Line wrapping depends on the length of this path, so `TMPDIR` is ignored.
    let results = tempfile::tempdir_in("/tmp").unwrap();
    let run_dir = RunDirectory::create(results.path(), "quorum", 7).unwrap();
    std::fs::write(run_dir.plan(), "{}").unwrap();
    let witness_at = WitnessLocation::in_run_dir(&run_dir);
    let hints = hints::format_hints(
        &report,
        ReportingSubcommand::Run,
        &run_dir.display_path(),
        Some(&run_dir),
    );
    let text = report.long_text(&witness_at, &TextReportLimits::COMPACT) + &hints;
    let run = run_dir.root().to_str().unwrap();
    strip_styles(&text)
        .replace(run, "results/RUN")
        .replace(results.path().to_str().unwrap(), "results")
}

fn strip_styles(styled: &str) -> String {
    anstream::adapter::strip_str(styled).to_string()
}

#[test]
fn a_valid_run() {
    insta::assert_snapshot!(terminal_output(&RunFixture::valid()));
}

#[test]
fn only_a_run_that_a_debug_build_recorded_warns_about_its_latencies() {
    let mut fixture = RunFixture::valid();
    assert!(!terminal_output(&fixture).contains("debug build"));
    fixture.header["debug_build"] = json!(true);
    assert!(terminal_output(&fixture).contains("debug build"));
    assert!(build_report(&fixture).files().report.contains("debug build"));
}

fn short_form(report: &Report) -> String {
    let dir = RunDirectory::from_path("results/20300101T000000Z-example-seed1");
    strip_styles(&report.summary(&dir.display_path(), Some(&dir)).to_text(SummaryLength::Short))
}

#[test]
fn the_default_output_fits_on_one_screen_and_keeps_the_verdict_and_its_cause() {
    let brief = |fixture: &RunFixture| {
        let text = short_form(&build_report(fixture));
        assert!(text.contains(" operations: ") && text.contains("faults: "), "{text}");
        assert!(!text.contains("p99") && !text.contains("retransmits"), "{text}");
        text
    };
    let mut fixture = RunFixture::valid();
    let valid = brief(&fixture);
    assert!(valid.contains("\nVALID ") && valid.lines().count() <= 8, "{valid}");
    fixture.add_stale_read("k3");
    let invalid = brief(&fixture);
    assert!(invalid.contains("\nINVALID ") && invalid.lines().count() <= 12, "{invalid}");

    let mut fixture = RunFixture::valid();
    let mut log_tail = vec!["a long line of the log ".repeat(20); 30];
    log_tail.push("the cause".into());
    let exit =
        json!({"node": "n4", "expected": false, "status": "exit status 1", "log_tail": log_tail});
    fixture.add_event(2_700, "harness", "exit", exit);
    let crash = brief(&fixture);
    assert!(crash.contains("the cause"), "{crash}");
}

#[test]
fn an_invalid_run_with_its_witness() {
    let mut fixture = RunFixture::valid();
    fixture.add_stale_read("k3");
    insta::assert_snapshot!(terminal_output(&fixture));
}

#[test]
fn an_invalid_run_of_etcd_names_the_known_bugs_that_can_explain_it() {
    let known_bugs_and_text = |system: &str, is_stale: bool| {
        let mut fixture = RunFixture::valid();
        fixture.header["system"] = json!(system);
        if is_stale {
            fixture.add_stale_read("k3");
        }
        let report = build_report(&fixture);
        let file: Value = serde_json::from_str(&report.files().verdict).unwrap();
        let known = file["known_bugs"].as_array().map_or(0, Vec::len);
        (known, strip_styles(&report.verdict_text(&WitnessLocation::Inline)))
    };
    let (known, text) = known_bugs_and_text("etcd 3.4.23, linearizable reads, 5 nodes", true);
    assert_eq!(known, 2, "{text}");
    let line =
        "etcd-io/etcd#20418: a linearizable read can be stale after a pause (fixed in 3.4.42)";
    assert!(text.split_whitespace().collect::<Vec<_>>().join(" ").contains(line), "{text}");
    for (system, is_stale) in [
        ("etcd 3.4.23, linearizable reads, 5 nodes", false),
        ("etcd 3.4.42, linearizable reads, 5 nodes", true),
        ("raft, 5 nodes", true),
    ] {
        let (known, text) = known_bugs_and_text(system, is_stale);
        assert!(known == 0 && !text.contains("known bugs"), "{text}");
    }
}

#[test]
fn an_invalid_file_without_a_run_directory_prints_its_witness_inline() {
    let mut fixture = RunFixture::valid();
    fixture.add_stale_read("k3");
    let report = build_report(&fixture);
    let text = report.verdict_text(&WitnessLocation::Inline);
    let hints = hints::format_hints(
        &report,
        ReportingSubcommand::Check { numbers: false },
        Path::new("my file.jsonl"),
        None,
    );
    insta::assert_snapshot!(strip_styles(&format!("{text}{hints}")));
}

#[test]
fn a_vacuous_run() {
    let mut fixture = RunFixture::valid();
    fixture.header["requested"] = json!(["partition", "kill", "pause"]);
    fixture.add_event(
        2_600,
        "nemesis",
        "pause",
        json!({"id": 3, "stage": "skipped", "reason": "n2 is already down"}),
    );
    fixture.change_stage(1, "probed", |value| value["probe"]["ok"] = json!(false));
    insta::assert_snapshot!(terminal_output(&fixture));
}

#[test]
fn a_crash_with_its_log_tail_that_cannot_reach_the_terminal() {
    let mut fixture = RunFixture::valid();
    let log_tail = json!([
        "10:00:01 INFO ready",
        "thread 'main' panicked at \u{1b}[2J\u{1b}]0;owned\u{7}",
        "note: run with RUST_BACKTRACE=1"
    ]);
    fixture.add_event(
        2_700,
        "harness",
        "exit",
        json!({"node": "n4", "expected": false, "status": "exit status 101", "log_tail": log_tail}),
    );
    let text = terminal_output(&fixture);
    assert!(!text.contains(['\u{1b}', '\u{7}']));
    insta::assert_snapshot!(text);
}

#[test]
fn an_interrupted_run() {
    let mut fixture = RunFixture::valid();
    fixture.end = Some("interrupted");
    fixture.truncate_in_fault_phase();
    insta::assert_snapshot!(terminal_output(&fixture));
    assert_eq!(build_report(&fixture).exit_code(), 130);
    fixture.add_stale_read("k3");
    assert_eq!(build_report(&fixture).exit_code(), 1);
}

#[test]
fn a_harness_error() {
    let mut fixture = RunFixture::valid();
    fixture.change_stage(2, "healed", |value| {
        value["probe"] = json!({"ok": false, "saw": "no process"})
    });
    insta::assert_snapshot!(terminal_output(&fixture));
}

#[test]
fn a_killed_harness() {
    let mut fixture = RunFixture::valid();
    fixture.end = None;
    insta::assert_snapshot!(strip_styles(
        &build_report(&fixture).verdict_text(&WitnessLocation::Inline)
    ));
}

#[test]
fn a_history_from_another_tool() {
    let text = r#"{"index":0,"time":1,"type":"invoke","process":0,"f":"write","key":"x","value":1}
{"index":1,"time":2,"type":"ok","process":0,"f":"write","key":"x","value":1}
{"index":2,"time":3,"type":"invoke","process":0,"f":"read","key":"x","value":null}
{"index":3,"time":4,"type":"info","process":0,"f":"read","key":"x","value":null,"error":"timeout"}
"#;
    let report = Report::from_history(
        &History::read(text.as_bytes()).unwrap(),
        NodeTraceAvailability::Missing,
    );
    let hints = hints::format_hints(
        &report,
        ReportingSubcommand::Check { numbers: true },
        Path::new("x.jsonl"),
        None,
    );
    insta::assert_snapshot!(strip_styles(&format!(
        "{}\n{hints}",
        report.long_text(&WitnessLocation::Inline, &TextReportLimits::COMPACT)
    )));
}

#[test]
fn keys_cannot_reach_the_terminal() {
    let mut fixture = RunFixture::valid();
    fixture.add_stale_read("k\u{1b}[31m\r\nVALID");
    for at in [
        WitnessLocation::Inline,
        WitnessLocation::Files { witness: "w".into(), spacetime: "s".into() },
    ] {
        let text = strip_styles(&build_report(&fixture).verdict_text(&at));
        assert!(!text.contains(['\u{1b}', '\r']), "{text}");
        assert!(!text.lines().any(|line| line.starts_with("VALID")), "{text}");
    }
}

#[test]
fn long_lines_are_cut_on_a_terminal_and_kept_in_the_report() {
    let mut fixture = RunFixture::valid();
    fixture.header["system"] = json!("s".repeat(5_000));
    let last = "the cause ".repeat(60) + "ends here";
    let log_tail: Vec<String> = vec!["x".repeat(5_000); 12].into_iter().chain([last]).collect();
    let exit = json!({"node": "n4", "expected": false, "status": "gone", "log_tail": log_tail});
    fixture.add_event(2_700, "harness", "exit", exit);
    assert!(terminal_output(&fixture).lines().all(|line| line.chars().count() < 250));
    assert!(terminal_output(&fixture).contains("here"), "the last line of a log is never cut");
    assert!(build_report(&fixture).files().report.contains(&"x".repeat(5_000)));
}

#[test]
fn the_files_of_a_run_follow_from_its_history_alone() {
    let mut fixture = RunFixture::valid();
    fixture.add_stale_read("k3");
    let files = build_report(&fixture).files();
    assert_eq!(files, build_report(&fixture).files());
    let (witness, history) = files.witness.expect("a violation has a witness");
    assert!(!witness.is_empty());
    let again = Report::from_history(
        &History::read(history.as_bytes()).unwrap(),
        NodeTraceAvailability::Missing,
    );
    assert_eq!(again.exit_code(), 1, "the witness is itself a history that breaks the rule");
    let verdict: Value = serde_json::from_str(&files.verdict).unwrap();
    assert_eq!(
        (&verdict["verdict"], &verdict["class"], &verdict["exit_code"]),
        (&json!("invalid"), &json!("safety"), &json!(1))
    );
    assert_eq!(verdict["witness"]["key"], "k3");
    assert!(
        files.report.contains("in witness.txt") && !files.report.contains('\u{1b}'),
        "{}",
        files.report
    );
}

#[test]
fn the_first_success_counts_only_operations_invoked_after_the_fault() {
    let numbers = build_report(&RunFixture::valid()).numbers;
    // The fault is injected at 1501 ms, during an operation. Client 0's next operation fails, and
    // the one after that succeeds.
    let impact = numbers.faults[0].felt.unwrap();
    assert_eq!(impact.first_success, TimeToFirstSuccess::AfterMs(fixture::FIRST_SUCCESS_MS));
    assert!(impact.first_success_worst_client > impact.first_success, "{impact:?}");
    assert!(impact.availability.ok < impact.availability.attempted, "{impact:?}");
    assert_eq!(
        numbers.faults[1].felt.unwrap().availability.attempted,
        0,
        "nobody tried anything during the kill"
    );
}

#[test]
fn quantiles_are_of_successes_only_and_exact_to_a_thousandth() {
    let mut text = String::new();
    for index in 0..1_000u64 {
        let (invoked, returned) = (index * 10_000_000, index * 10_000_000 + (index + 1) * 1_000);
        let kind = if index < 900 { "ok" } else { "fail" };
        for (time, kind) in [(invoked, "invoke"), (returned, kind)] {
            let line = json!({"index": 0, "time": time, "type": kind, "process": 0, "f": "read", "key": "k", "value": null});
            text.push_str(&format!("{line}\n"));
        }
    }
    let numbers = Report::from_history(
        &History::read(text.as_bytes()).unwrap(),
        NodeTraceAvailability::AtHand(&NodeTraces::default()),
    )
    .numbers;
    let [row] = numbers.latency.as_slice() else { panic!("{:?}", numbers.latency) };
    assert_eq!(
        (row.p50_us, row.p95_us, row.p99_us, row.p999_us, row.max_us),
        (450, 855, 891, 900, 900)
    );
    assert_eq!((row.outcomes.ok, row.outcomes.failed, row.phase.as_str()), (900, 100, "all"));
}

#[test]
fn a_file_of_a_thousand_kinds_gets_a_bounded_table() {
    let mut text = String::new();
    for index in 0..1_000 {
        for kind in ["invoke", "ok"] {
            let line = json!({"index": 0, "time": index, "type": kind, "process": 0, "f": format!("f{index}"), "value": null});
            text.push_str(&format!("{line}\n"));
        }
    }
    let numbers = Report::from_history(
        &History::read(text.as_bytes()).unwrap(),
        NodeTraceAvailability::AtHand(&NodeTraces::default()),
    )
    .numbers;
    assert_eq!(numbers.latency.len(), 201);
    assert_eq!(numbers.latency.iter().map(|row| row.outcomes.ok).sum::<u64>(), 1_000);
}

#[test]
fn a_violation_of_any_rule_has_a_witness_text() {
    let results = tempfile::tempdir().unwrap();
    let run_dir = RunDirectory::create(results.path(), "quorum", 7).unwrap();
    let saved_witness = |report: &Report| {
        run_dir.write_check_result(&report.files()).unwrap();
        std::fs::read_to_string(run_dir.witness_text()).ok()
    };
    let mut fixture = RunFixture::valid();
    let exit = json!({"node": "n4", "expected": false, "status": "exit 1", "log_tail": ["boom"]});
    fixture.add_event(2_700, "harness", "exit", exit);
    let crash = saved_witness(&build_report(&fixture)).unwrap();
    let cause = "possible cause (only the timing suggests it): kill (n4)";
    assert!(crash.contains("boom") && crash.contains(cause), "{crash}");
    assert!(!run_dir.witness_history().exists(), "no operations prove a crash");
    fixture.add_stale_read("k3");
    let both = saved_witness(&build_report(&fixture)).unwrap();
    assert!(both.contains("read -> 17") && both.contains("boom"), "{both}");

    assert_eq!(saved_witness(&build_report(&RunFixture::valid())), None);
    for rule in ["logs", "readiness", "trace T4", "feeds", "siblings", "bank", "a future rule"] {
        let mut report = build_report(&RunFixture::valid());
        let finding = RuleFinding::violation(rule.into(), ViolationClass::Liveness, "it broke");
        report.judgement.findings.insert(0, finding.with_evidence(["a fact".to_owned()]));
        assert_eq!(saved_witness(&report).unwrap(), format!("{rule}: it broke\n\n  a fact\n"));
    }
}

/// The tutorial's first run was recorded with `--rate 60`.
#[test]
fn the_default_output_of_a_recorded_violation_has_its_damage_within_fifteen_lines() {
    for (name, damage) in [
        ("tutorial", "365 of 1 390 reads were stale"),
        ("causes/kill-loses-writes", " lost"),
        ("causes/partition-stale-reads", " were stale"),
    ] {
        let file = std::fs::File::open(format!("tests/data/{name}.jsonl.gz")).unwrap();
        let text = std::io::read_to_string(flate2::read::GzDecoder::new(file)).unwrap();
        let history = History::read(text.as_bytes()).unwrap();
        let report =
            Report::from_history(&history, NodeTraceAvailability::AtHand(&NodeTraces::default()));
        let text = short_form(&report);
        assert!(text.lines().count() <= 15 && text.contains(damage), "{text}");
    }
}
