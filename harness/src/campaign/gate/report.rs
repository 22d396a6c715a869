//! Renders the results of a release gate as terminal text, Markdown, HTML and JUnit XML.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::Path;

use anyhow::{Context, Result};
use chrono::{DateTime, Utc};
use quick_junit::{NonSuccessKind, Report, TestCase, TestCaseStatus, TestSuite};

use maud::{Markup, html};
use squall_checker::sorting;

use crate::build;
use crate::campaign::compare::RunMeasurements;
use crate::campaign::gate::{GateCheckResult, GateOutcome, RequirementResult};
use crate::report::debug_build;
use crate::report::formatting::{escape_text, plural, wrap_text};
use crate::report::links::run_links;
use crate::report::page::{PageKind, html_table, render_document, text_cells, to_sentence};
use crate::systems::program::TestedProgram;

fn outcome_label(outcome: GateOutcome) -> &'static str {
    match outcome {
        GateOutcome::Passed => "passed",
        GateOutcome::Unknown => "unknown",
        GateOutcome::Failed => "FAILED",
    }
}

/// Returns the gate's verdict as one sentence.
fn headline(checks: &[GateCheckResult]) -> String {
    let count = |wanted| checks.iter().filter(|check| check.outcome == wanted).count();
    let (failed, unknown) = (count(GateOutcome::Failed), count(GateOutcome::Unknown));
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

/// Returns one line for each program under test.
fn describe_programs(checks: &[GateCheckResult]) -> Vec<String> {
    let all: BTreeSet<&TestedProgram> =
        sorting::collect_set(checks.iter().filter_map(|it| it.program.as_ref()));
    let describe = |program: &TestedProgram| {
        let changed = std::fs::metadata(&program.path).and_then(|found| found.modified()).ok();
        let modified = changed
            .map(|at| DateTime::<Utc>::from(at).format(", modified %Y-%m-%d %H:%M").to_string());
        escape_text(&program.describe()) + &modified.unwrap_or_default()
    };
    all.into_iter().map(describe).collect()
}

/// Describes the system that a check tested, with the version of its program.
fn describe_system(check: &GateCheckResult) -> Option<String> {
    let system = check.system.as_deref()?;
    let version = match check.program.as_ref().map(|program| program.version.as_str()) {
        Some("") => "; version unknown (set `version` in the cluster file)".to_owned(),
        Some(version) if !system.contains(version) => format!("; version {version}"),
        _ => String::new(),
    };
    Some(format!("tested {system}{version}"))
}

/// Returns the lines that explain a check's outcome: its reasons, then what it tested.
fn detail_lines(check: &GateCheckResult) -> impl Iterator<Item = String> {
    check.reasons.iter().chain(&check.caveats).cloned().chain(describe_system(check))
}

/// Returns the warning to show if a debug build executed any of the runs.
fn debug_build_warning(checks: &[GateCheckResult]) -> Option<&'static str> {
    let mut runs = checks.iter().flat_map(|check| &check.runs);
    runs.any(|run| run.debug_build).then_some(debug_build::WARNING)
}

/// Renders the verdict, and each check with its reasons, as terminal text.
pub(crate) fn render_text(checks: &[GateCheckResult]) -> String {
    let mut text = format!("{}\n", headline(checks));
    for program in describe_programs(checks) {
        let _ = writeln!(text, "program under test: {program}");
    }
    text.extend(debug_build_warning(checks).map(|warning| wrap_text(warning, "", "")));
    text.push('\n');
    for check in checks {
        let _ = writeln!(text, "{:<8} {}", outcome_label(check.outcome), escape_text(&check.name));
        for line in detail_lines(check) {
            text.push_str(&wrap_text(&escape_text(&line), "         ", "         "));
        }
        for example in &check.examples {
            text.push_str(&wrap_text(&escape_text(&example.sentence), "         ", "         "));
            let _ = writeln!(text, "         {}", escape_text(&example.run.display().to_string()));
        }
    }
    text
}

/// Renders the results as Markdown for a pull request or a CI job summary.
pub(crate) fn render_markdown(checks: &[GateCheckResult]) -> String {
    let programs: String = describe_programs(checks)
        .iter()
        .map(|it| format!("Program under test: `{it}`\n\n"))
        .collect();
    let mut text = format!(
        "## {}\n\n{programs}| check | result | details |\n|---|---|---|\n",
        headline(checks)
    );
    // Escape `|`, which would end the table cell, and `<`, which would start an HTML tag.
    let code = |text: &str| escape_text(text).replace('|', "\\|");
    let cell = |text: &str| code(text).replace('<', "&lt;");
    for check in checks {
        let examples = check
            .examples
            .iter()
            .map(|it| format!("{} `{}`", cell(&it.sentence), code(&it.run.to_string_lossy())));
        let reasons = detail_lines(check).map(|line| cell(&line));
        let reasons: Vec<String> = reasons.chain(examples).collect();
        let (name, word) = (cell(&check.name), outcome_label(check.outcome));
        let _ = writeln!(text, "| {name} | {word} | {} |", reasons.join("<br>"));
    }
    let _ = writeln!(text, "\nChecked with Squall {}.", build::ID);
    text.extend(debug_build_warning(checks).map(|warning| format!("\n{warning}\n")));
    text
}

/// Renders the results as an HTML page with the metrics of each run. `title` names what was
/// checked, and links are relative to `report_dir`.
pub(crate) fn render_html(checks: &[GateCheckResult], title: &str, report_dir: &Path) -> String {
    let worst = checks.iter().map(|check| check.outcome).max().unwrap_or(GateOutcome::Unknown);
    let (sign, token, verdict) = match worst {
        GateOutcome::Passed => ("✓", "good", "PASSED"),
        GateOutcome::Unknown => ("?", "unknown", "UNKNOWN"),
        GateOutcome::Failed => ("✕", "bad", "FAILED"),
    };
    let main = html! {
        main {
            p.crumb { b { "squall" } span { "gate" } span { (title) } span { "Squall " (build::ID) } }
            h1 { span class=(token) { (sign) " " (verdict) } b { (headline(checks)) "." } }
            @for program in describe_programs(checks) {
                p { "Program under test: " code { (program) } }
            }
            section.checks {
                h2 { "Checks" }
                @for check in checks { (render_requirements(check, report_dir)) }
            }
            section.aligned {
                h2 { "Runs" }
                @for check in checks {
                    h3 { (escape_text(&check.name)) } (render_runs_table(check))
                }
                p.note { "Times are in ms. Latencies are measured during the fault phase." }
                @if let Some(warning) = debug_build_warning(checks) { p.note { (warning) } }
            }
        }
    };
    render_document("squall gate", PageKind::Static, &main)
}

/// Renders a check's requirements, measurements and links to example runs.
fn render_requirements(check: &GateCheckResult, out: &Path) -> Markup {
    let pill = |outcome: GateOutcome| {
        let token = match outcome {
            GateOutcome::Passed => "✓ passed",
            GateOutcome::Unknown => "? unknown",
            GateOutcome::Failed => "✕ failed",
        };
        let color = ["good", "unknown", "bad"][outcome as usize];
        html! { span class=(format!("pill {color}")) { (token) } }
    };
    let row = |answer: &RequirementResult| {
        let [asked, measured] =
            text_cells([escape_text(&answer.asked), escape_text(&answer.measured)]);
        ([asked, measured, pill(answer.outcome)], answer.outcome == GateOutcome::Failed)
    };
    html! {
        h3 { (escape_text(&check.name)) " " (pill(check.outcome)) }
        @if check.answers.is_empty() {
            @for reason in &check.reasons { p { (to_sentence(&escape_text(reason))) } }
        } @else {
            (html_table(["expected", "found", "result"], check.answers.iter().map(row)))
        }
        @for note in &check.caveats { p { (to_sentence(&escape_text(note))) } }
        @for example in &check.examples {
            p.links { (escape_text(&example.sentence)) (run_links(out, &example.run)) }
        }
        @if let Some(system) = describe_system(check) { p.note { (to_sentence(&escape_text(&system))) } }
        p.note { "First run: " code { (escape_text(&check.command)) } }
    }
}

fn render_runs_table(check: &GateCheckResult) -> Markup {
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
        ["run", "verdict", "read outage", "write outage", "read p99", "write p99"],
        new.chain(old).map(row),
    )
}

/// Renders JUnit XML with one test case per check. Inconclusive checks are errors, not failures.
///
/// # Errors
/// Fails if XML serialisation fails.
pub(crate) fn render_junit(checks: &[GateCheckResult]) -> Result<String> {
    let mut suite = TestSuite::new("squall gate");
    for check in checks {
        let mut status = match check.outcome {
            GateOutcome::Passed => TestCaseStatus::success(),
            GateOutcome::Unknown => TestCaseStatus::non_success(NonSuccessKind::Error),
            GateOutcome::Failed => TestCaseStatus::non_success(NonSuccessKind::Failure),
        };
        let examples =
            check.examples.iter().map(|it| format!("{} {}", it.sentence, it.run.display()));
        let details: Vec<String> =
            detail_lines(check).chain(examples).map(|line| escape_text(&line)).collect();
        if check.outcome != GateOutcome::Passed {
            // CI shows only the start of a message, so requirements that were met are left out.
            let unmet = check.answers.iter().filter(|it| it.outcome != GateOutcome::Passed);
            let mut messages: Vec<String> = unmet.map(RequirementResult::reason).collect();
            if messages.is_empty() {
                messages.clone_from(&check.reasons);
            }
            status.set_message(escape_text(&messages.join("; ")));
            status.set_description(details.join("\n"));
        }
        let mut case = TestCase::new(escape_text(&check.name), status);
        case.set_system_out(details.join("\n"));
        suite.add_test_case(case);
    }
    suite.add_property(("squall", build::ID));
    for program in describe_programs(checks) {
        suite.add_property(("program", program.as_str()));
    }
    let mut report = Report::new("squall");
    report.add_test_suite(suite);
    report.to_string().context("cannot write the JUnit XML report")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_failure_keeps_a_version_from_shipping() {
        let check = |name: &str, outcome| GateCheckResult {
            name: name.into(),
            run: "raft".into(),
            command: "squall run raft".into(),
            system: None,
            program: None,
            outcome,
            reasons: vec!["the reason".into()],
            answers: Vec::new(),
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
        insta::assert_snapshot!(render_text(&[passed.clone(), unknown.clone(), failed.clone()]), @r"
        The release must not ship: 1 of 3 checks failed

        passed   raft survives
                 the reason
        unknown  writes are fast
                 the reason
        FAILED   reads are fast
                 the reason
        ");
        let hostile = check("<script>|", GateOutcome::Passed);
        assert!(
            render_markdown(std::slice::from_ref(&hostile)).contains("| &lt;script>\\| | passed |")
        );
        let page = render_html(&[failed.clone(), hostile], "gate.toml", Path::new("."));
        assert!(page.contains("FAILED") && !page.contains("<script"));
        let xml = render_junit(&[passed, unknown, failed]).expect("XML");
        let read = Report::deserialize_from_str(&xml).expect("a reader takes it");
        let suite = &read.test_suites[0];
        assert_eq!((suite.tests, suite.errors, suite.failures), (3, 1, 1));
    }
}
