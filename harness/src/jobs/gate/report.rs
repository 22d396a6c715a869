//! Builds the summary of a release gate, and renders its files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::Result;
use chrono::{DateTime, Utc};
use squall_checker::verdict::Verdict;

use maud::{Html, html};

use super::file::ExpectedVerdict;
use crate::jobs::gate::{GateCheckResult, GateOutcome, gate_account};
use crate::jobs::measure::RunMeasurements;
use crate::report::debug_build;
use crate::report::links::run_links;
use crate::report::markup::keep_backticks;
use crate::report::page::{PageKind, html_table, render_document, text_cells, to_sentence};
use crate::report::result_summary::{
    EntryOutcome, ResultSummary, SummaryEntry, SummaryLength, SummaryLine,
};
use crate::stores::program::TestedProgram;
use crate::support::build;
use crate::support::console::formatting::{escape_text, plural};

fn outcome_label(outcome: GateOutcome) -> &'static str {
    match outcome {
        GateOutcome::Passed => "passed",
        GateOutcome::Unknown => "unknown",
        GateOutcome::Failed => "FAILED",
    }
}

fn capitalize(text: &str) -> String {
    to_sentence(text).trim_end_matches('.').to_owned()
}

/// Returns the gate's verdict as one sentence.
fn headline(checks: &[GateCheckResult]) -> String {
    let count = |wanted| checks.iter().filter(|check| check.outcome == wanted).count();
    let (failed, unknown) = (count(GateOutcome::Failed), count(GateOutcome::Unknown));
    if let Some(interruption) = gate_account(checks).describe_interruption() {
        let verdict = match failed {
            0 => "the release gate is inconclusive".to_owned(),
            _ => format!(
                "the release must not ship: {failed} of {} failed",
                plural(checks.len() as u64, "check")
            ),
        };
        return format!("{}; {verdict}", capitalize(&interruption));
    }
    match (failed, unknown) {
        (0, 0) if checks.len() == 1 => "The release may ship: the check passed".into(),
        (0, 0) => format!("The release may ship: all {} checks passed", checks.len()),
        (0, _) => format!(
            "The release gate is inconclusive: {unknown} of {} neither passed nor failed",
            plural(checks.len() as u64, "check")
        ),
        _ => {
            format!(
                "The release must not ship: {failed} of {} failed",
                plural(checks.len() as u64, "check")
            )
        }
    }
}

/// Returns each program under test and each old version, with what to call it.
fn describe_programs(checks: &[GateCheckResult]) -> Vec<(&'static str, String)> {
    let new = checks.iter().flat_map(|it| &it.program).map(|it| ("program under test", it));
    let old = checks.iter().flat_map(|it| &it.old_program).map(|it| ("old version", it));
    let mut all: Vec<(&str, &TestedProgram)> = Vec::new();
    for (role, program) in new.chain(old) {
        let is_same = |it: &(&str, &TestedProgram)| {
            it.0 == role && it.1.code_path() == program.code_path() && !it.1.differs_from(program)
        };
        all.extend((!all.iter().any(is_same)).then_some((role, program)));
    }
    let describe = |program: &TestedProgram| {
        let changed =
            std::fs::metadata(program.code_path()).and_then(|found| found.modified()).ok();
        let subject = if program.script.is_some() { "; script" } else { "," };
        let time = changed.map(|at| DateTime::<Utc>::from(at).format("%Y-%m-%d %H:%M"));
        let modified = time.map(|time| format!("{subject} modified {time}"));
        escape_text(&program.describe()) + &modified.unwrap_or_default()
    };
    all.into_iter().map(|(role, program)| (role, describe(program))).collect()
}

/// Describes the system that a check tested, with the versions of its programs.
fn describe_system(check: &GateCheckResult) -> Option<String> {
    let system = check.system.as_deref()?;
    let version = match check.program.as_ref().map(|program| program.version.as_str()) {
        Some("") => "; version unknown (set `version` in the cluster file)".to_owned(),
        Some(version) if !system.contains(version) || check.old_program.is_some() => {
            format!("; version {version}")
        }
        _ => String::new(),
    };
    let old = check.old_program.iter().filter(|program| !program.version.is_empty());
    let old: String = old.map(|program| format!("; old version {}", program.version)).collect();
    Some(format!("tested {system}{version}{old}"))
}

/// Returns the warning to show if a debug build executed any of the runs.
fn debug_build_warning(checks: &[GateCheckResult]) -> Option<&'static str> {
    let mut runs = checks.iter().flat_map(|check| &check.runs);
    runs.any(|run| run.debug_build).then_some(debug_build::WARNING)
}

/// The entries are the checks, in their order.
pub(crate) fn summarize(checks: &[GateCheckResult]) -> ResultSummary {
    let verdict = match checks.iter().map(|check| check.outcome).max() {
        Some(GateOutcome::Failed) => Verdict::Invalid,
        Some(GateOutcome::Passed) => Verdict::Valid,
        Some(GateOutcome::Unknown) | None => Verdict::Unknown,
    };
    let mut summary = ResultSummary::new(verdict, "", headline(checks));
    summary.entries = checks.iter().map(check_entry).collect();
    let lines = &mut summary.context;
    for (role, program) in describe_programs(checks) {
        lines.push(SummaryLine::new(format!("{role}: {program}")));
    }
    let account = gate_account(checks);
    lines.push(SummaryLine::new(account.describe_coverage()));
    lines.extend(account.describe_crashes().map(SummaryLine::new));
    if let Some(warning) = debug_build_warning(checks) {
        let is_detail = checks.iter().all(|check| !check.has_limits);
        lines.push(SummaryLine { is_detail, ..SummaryLine::new(warning) });
    }
    lines.push(SummaryLine::detail(format!("checked with Squall {}", build::ID)));
    summary
}

fn check_entry(check: &GateCheckResult) -> SummaryEntry {
    let has_passed = check.outcome == GateOutcome::Passed;
    let mut lines = Vec::new();
    let sentence = |text: &str| SummaryLine::new(escape_text(text));
    let command = |label: &str, command: &str| {
        SummaryLine::verbatim(format!("{label}: `{}`", escape_text(command)))
    };
    let mut add =
        |line: SummaryLine, is_detail: bool| lines.push(SummaryLine { is_detail, ..line });
    for reason in &check.reasons {
        let mut met = check.answers.iter().filter(|it| it.outcome == GateOutcome::Passed);
        add(sentence(reason), met.any(|it| it.reason() == *reason));
    }
    for example in &check.examples {
        for finding in &example.findings {
            let plain = |text: &str| text.trim_end_matches('.').replace('`', "").to_lowercase();
            if !has_passed && check.reasons.iter().any(|it| plain(it).contains(&plain(finding))) {
                continue;
            }
            add(sentence(finding), has_passed);
        }
        let next = match &example.replay {
            Some(replay) => command("replay", replay),
            None => sentence(&format!("run directory: {}", example.run.display())),
        };
        add(next, has_passed);
    }
    for text in describe_stages(check).iter().chain(&check.caveats) {
        add(sentence(text), false);
    }
    if check.account.ran > 0 {
        add(sentence(&check.account.describe_coverage()), true);
    }
    if let Some(system) = describe_system(check) {
        add(sentence(&system), has_passed);
    }
    let has_other_command = has_passed || !check.examples.is_empty() || check.account.interrupted;
    add(command("first run", &check.command), has_other_command);
    let name = escape_text(&check.name);
    let runs = plural(check.runs.len() as u64, "run");
    SummaryEntry {
        outcome: match check.outcome {
            GateOutcome::Passed => EntryOutcome::Passed,
            GateOutcome::Unknown => EntryOutcome::Inconclusive,
            GateOutcome::Failed => EntryOutcome::Failed(Verdict::Invalid),
        },
        label: outcome_label(check.outcome),
        title: match check.runs.iter().filter(|run| run.violated.is_none()).count() {
            _ if !has_passed => name.clone(),
            _ if check.expect == ExpectedVerdict::Invalid => {
                format!("{name} ({runs}, with the expected violation)")
            }
            0 => format!("{name} ({runs})"),
            n_inconclusive => format!("{name} ({runs}, {n_inconclusive} inconclusive)"),
        },
        test_name: name,
        lines,
    }
}

/// Names the stages that the check's upgrades completed, with the variants that did.
fn describe_stages(check: &GateCheckResult) -> Option<String> {
    let mut variants_by_stages: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for upgrade in check.runs.iter().flat_map(|run| &run.upgrade) {
        let stages =
            Vec::from_iter(upgrade.stages.iter().filter(|it| it.is_verified).map(|it| &*it.name));
        let stages = if stages.is_empty() { "none".into() } else { stages.join(", ") };
        variants_by_stages.entry(stages).or_default().insert(&upgrade.variant);
    }
    let parts = variants_by_stages.into_iter().map(|(stages, variants)| {
        format!("{stages} ({} upgrade)", Vec::from_iter(variants).join(" and "))
    });
    let text = Vec::from_iter(parts).join("; ");
    (!text.is_empty()).then(|| format!("stages completed: {text}"))
}

/// Renders `gate.txt`.
pub(crate) fn render_text(checks: &[GateCheckResult]) -> String {
    summarize(checks).to_text(SummaryLength::Long)
}

pub(crate) fn render_markdown(checks: &[GateCheckResult]) -> String {
    summarize(checks).to_markdown(None)
}

/// Renders the results as an HTML page with the metrics of each run. `title` names what was
/// checked, and links are relative to `report_dir`.
pub(crate) fn render_html(checks: &[GateCheckResult], title: &str, report_dir: &Path) -> String {
    let worst = checks.iter().map(|check| check.outcome).max().unwrap_or(GateOutcome::Unknown);
    let summary = summarize(checks);
    let mut worst_first = Vec::from_iter(checks.iter().zip(&summary.entries));
    worst_first.sort_by_key(|(check, _)| std::cmp::Reverse(check.outcome));
    let main = html! {
        main {
            p.crumb { b { "squall" } span { "gate" } span { (title) } span { "Squall " (build::ID) } }
            (summary.to_html(&outcome_label(worst).to_uppercase()))
            section.checks {
                h2 { "Checks" }
                @for (check, entry) in &worst_first {
                    (entry.to_html(&html! {
                        @for example in &check.examples { p.links { (run_links(report_dir, &example.run)) } }
                    }))
                }
            }
            section.aligned {
                h2 { "Runs" }
                @for (check, _) in worst_first.iter().filter(|(check, _)| check.account.ran > 0) {
                    h3 { (escape_text(&check.name)) } (render_runs_table(check))
                }
                p.note { "Times are in ms. Latencies are measured during the fault phase." }
                @if let Some(warning) = debug_build_warning(checks) { p.note { (warning) } }
            }
        }
    };
    let main =
        keep_backticks(main, checks.iter().flat_map(|it| it.system.iter().chain([&it.name])));
    render_document("squall gate", PageKind::Static, &main)
}

fn render_runs_table(check: &GateCheckResult) -> Html {
    let row = |(version, number, run): (&str, usize, &RunMeasurements)| {
        let ms = |value: Option<f64>| match value {
            Some(value) if value.is_finite() => format!("{value:.1}"),
            Some(_) => "never".into(),
            None => "-".into(),
        };
        // If the check passed despite a violation, the violation was expected.
        let is_expected = run.violated == Some(true) && check.outcome == GateOutcome::Passed;
        let verdict = match run.violated {
            Some(true) if is_expected => "violation, as expected",
            Some(true) => "violation",
            Some(false) => "valid",
            None if run.unstarted.is_some() => "did not start",
            None => "inconclusive",
        };
        let texts = [
            format!("{version}{}", number + 1),
            verdict.into(),
            ms(run.read_outage_ms),
            ms(run.write_outage_ms),
            ms(run.read.map(|read| read.p99_ms)),
            ms(run.write.map(|write| write.p99_ms)),
        ];
        (text_cells(texts), run.violated == Some(true) && !is_expected)
    };
    let new = check.runs.iter().enumerate().map(|(number, run)| ("", number, run));
    let old = check.old.iter().enumerate().map(|(number, run)| ("old version, ", number, run));
    html_table(
        ["run", "verdict", "read outage ms", "write outage ms", "read p99 ms", "write p99 ms"],
        new.chain(old).map(row),
    )
}

/// Renders JUnit XML with one test case per check. Inconclusive checks are errors, not failures.
///
/// # Errors
/// Fails if XML serialisation fails.
pub(crate) fn render_junit(checks: &[GateCheckResult]) -> Result<String> {
    let mut suite = gate_account(checks).start_junit_suite("squall gate");
    suite.add_property(("squall", build::ID));
    for (role, program) in describe_programs(checks) {
        suite.add_property((
            if role == "old version" { "old_program" } else { "program" },
            program.as_str(),
        ));
    }
    summarize(checks).to_junit(suite)
}

#[cfg(test)]
mod tests {
    use quick_junit::Report;

    use super::*;

    #[test]
    fn one_failure_keeps_a_version_from_shipping() {
        let check = |name: &str, outcome| GateCheckResult {
            name: name.into(),
            run: "raft".into(),
            command: "squall run raft".into(),
            system: None,
            identity: None,
            program: None,
            old_program: None,
            account: crate::jobs::JobAccount::default(),
            expect: Default::default(),
            outcome,
            reasons: vec!["the reason".into()],
            answers: Vec::new(),
            has_limits: false,
            caveats: Vec::new(),
            examples: Vec::new(),
            runs: Vec::new(),
            old: Vec::new(),
        };
        let passed = check("raft survives", GateOutcome::Passed);
        let failed = check("reads are fast", GateOutcome::Failed);
        let unknown = check("writes are fast", GateOutcome::Unknown);
        assert!(render_text(std::slice::from_ref(&passed)).starts_with("The release may ship"));
        assert!(
            render_text(&[passed.clone(), unknown.clone()])
                .starts_with("The release gate is inconclusive")
        );
        let summary = summarize(&[passed.clone(), unknown.clone(), failed.clone()]);
        insta::assert_snapshot!(summary.to_text(SummaryLength::Short), @r"
        passed   raft survives (0 runs)
            the reason
        unknown  writes are fast
            the reason
            first run: `squall run raft`
        FAILED   reads are fast
            the reason
            first run: `squall run raft`
        faults tested: none; not tested: partitions, node crashes, power failures,
          pauses, clock faults, link faults, other disk faults
        The release must not ship: 1 of 3 checks failed
        ");
        let hostile = check("<script>|", GateOutcome::Passed);
        assert!(
            render_markdown(std::slice::from_ref(&hostile)).contains("**passed &lt;script>\\|")
        );
        let page = render_html(&[failed.clone(), hostile], "gate.toml", Path::new("."));
        assert!(page.contains("FAILED") && !page.contains("<script"));
        let xml = render_junit(&[passed, unknown, failed]).expect("XML");
        let read = Report::deserialize_from_str(&xml).expect("a reader takes it");
        let suite = &read.test_suites[0];
        assert_eq!((suite.tests, suite.errors, suite.failures), (3, 1, 1));
    }
}
