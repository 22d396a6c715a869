//! Renders the results of a release gate as terminal text, Markdown, HTML and JUnit XML.

use std::fmt::Write;
use std::path::Path;

use anyhow::{Context, Result};
use chrono::{DateTime, Utc};
use quick_junit::{NonSuccessKind, Report, TestCase, TestCaseStatus};

use maud::{Markup, html};

use crate::build;
use crate::campaign::compare::RunMeasurements;
use crate::campaign::gate::{GateCheckResult, GateOutcome, RequirementResult, gate_account};
use crate::report::debug_build;
use crate::report::formatting::{escape_text, plural, wrap_text};
use crate::report::links::run_links;
use crate::report::markdown::{markdown_code, markdown_text};
use crate::report::markup::keep_backticks;
use crate::report::page::{PageKind, html_table, render_document, text_cells, to_sentence};
use crate::systems::program::TestedProgram;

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
        let modified = changed
            .map(|at| DateTime::<Utc>::from(at).format(", modified %Y-%m-%d %H:%M").to_string());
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

/// Returns the lines that explain a check's outcome: its reasons, then what it tested.
fn detail_lines(check: &GateCheckResult) -> impl Iterator<Item = String> {
    let faults = (check.account.ran > 0).then(|| check.account.describe_coverage());
    check.reasons.iter().chain(&check.caveats).cloned().chain(faults).chain(describe_system(check))
}

/// Returns the warning to show if a debug build executed any of the runs.
fn debug_build_warning(checks: &[GateCheckResult]) -> Option<&'static str> {
    let mut runs = checks.iter().flat_map(|check| &check.runs);
    runs.any(|run| run.debug_build).then_some(debug_build::WARNING)
}

/// Renders the verdict, and each check with its reasons, as terminal text.
pub(crate) fn render_text(checks: &[GateCheckResult]) -> String {
    let mut text = format!("{}\n", headline(checks));
    text.push_str(&wrap_text(&gate_account(checks).describe_coverage(), "", "  "));
    for (role, program) in describe_programs(checks) {
        let _ = writeln!(text, "{role}: {program}");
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
        .map(|(role, it)| format!("{}: {}\n\n", capitalize(role), markdown_code(it, false)))
        .collect();
    let faults = markdown_text(&to_sentence(&gate_account(checks).describe_coverage()), false);
    let mut text = format!(
        "## {}\n\n{faults}\n\n{programs}| check | result | details |\n|---|---|---|\n",
        headline(checks)
    );
    let cell = |text: &str| markdown_text(text, true);
    for check in checks {
        let examples = check.examples.iter().map(|it| {
            format!("{} {}", cell(&it.sentence), markdown_code(&it.run.to_string_lossy(), true))
        });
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
            (gate_account(checks).render_html())
            @for (role, program) in describe_programs(checks) {
                p { (capitalize(role)) ": " code { (program) } }
            }
            section.checks {
                h2 { "Checks" }
                @for check in checks { (render_requirements(check, report_dir)) }
            }
            section.aligned {
                h2 { "Runs" }
                @for check in checks.iter().filter(|check| check.account.ran > 0) {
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
        @if let Some(interruption) = check.account.describe_interruption() { p { (to_sentence(&interruption)) } }
        @if !check.answers.is_empty() {
            (html_table(["expected", "found", "result"], check.answers.iter().map(row)))
        }
        @for note in &check.caveats { p { (to_sentence(&escape_text(note))) } }
        @for example in &check.examples {
            p.links { (escape_text(&example.sentence)) (run_links(out, &example.run)) }
        }
        @if check.account.ran > 0 { p.note { (to_sentence(&check.account.describe_coverage())) } }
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
    let mut suite = gate_account(checks).start_junit_suite("squall gate");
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
            if messages.is_empty() || check.account.interrupted {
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
    for (role, program) in describe_programs(checks) {
        suite.add_property((
            if role == "old version" { "old_program" } else { "program" },
            program.as_str(),
        ));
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
            old_program: None,
            account: crate::campaign::JobAccount::default(),
            expect: Default::default(),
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
        faults tested: none; not tested: partitions, node crashes, power failures,
          pauses, clock faults, link faults, other disk faults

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
