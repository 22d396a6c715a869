//! Renders the report page's tables (rules, faults, latencies) and its configuration and files
//! section.

use std::fs;
use std::path::Path;

use maud::{Html, html};
use squall_checker::history::mark::RecordedRole;
use squall_checker::history::rounds::RoundRecord;
use squall_checker::sorting::LightSort as _;
use squall_checker::verdict::Verdict;

use super::{fault_target_text, timeline_link, verdict_badge};
use crate::report::cause::recorded_rounds;
use crate::report::content::ReportContent;
use crate::report::crash_points;
use crate::report::links::program_logs;
use crate::report::page::{html_table, text_cells};
use crate::report::roles::node_with_role;
use crate::report::serve::RUN_FILES;
use crate::report::shown_plan::{page_mask, shown_plan};
use crate::report::stats::{FaultImpact, FaultStats, TimeToFirstSuccess};
use crate::report::{HtmlReportInputs, Report, debug_build};
use crate::results::RunDirectory;
use crate::support::console::formatting::{
    format_count, ns_as_seconds, percent, truncate_chars, us_as_millis,
};

/// Maximum number of faults, and of files, that are listed.
const ROWS_MAX: usize = 1_000;
/// Maximum number of characters shown of an embedded file.
const FILE_CHARS_MAX: usize = 20_000;

pub(super) fn render_rule_verdicts_table(report: &Report, summary: &ReportContent<'_>) -> Html {
    let rows = summary.rules.iter().map(|rule| {
        let evidence = rule.evidence.iter().filter(|line| !report.evidence.quotes(line));
        let found = html! {
            (rule.message)
            @for line in evidence.take(20) { br; (truncate_chars(line, 400)) }
        };
        let name = html! { (rule.name) };
        ([name, verdict_badge(rule.verdict), found], rule.verdict == Verdict::Invalid)
    });
    html_table(["rule", "verdict", "evidence"], rows)
}

pub(super) fn assertions_table(summary: &ReportContent<'_>) -> Html {
    let mut assertions = Vec::from_iter(summary.assertions);
    assertions.sort_by_key(|it| (!it.failed, !it.is_untested()));
    let rows = assertions.iter().take(ROWS_MAX).map(|it| {
        (text_cells([it.message.clone(), it.kind.to_string(), it.describe().into()]), it.failed)
    });
    html! { @if !assertions.is_empty() { (html_table(["message", "kind", "in this run"], rows)) } }
}

/// Lists the rounds, and marks those behind the violation.
pub(super) fn rounds_table(inputs: &HtmlReportInputs<'_>, summary: &ReportContent<'_>) -> Html {
    let mut rounds = Vec::from_iter(recorded_rounds(inputs.history));
    let is_suspect = |round: &RoundRecord| summary.cause.rounds.contains(round);
    rounds.sort_by_key(|round| !is_suspect(round));
    let rows = rounds.iter().take(ROWS_MAX).map(|round| {
        let story = truncate_chars(&round.to_string(), 400).to_string();
        let cells = [
            round.fault.to_string(),
            round.number.to_string(),
            ns_as_seconds(round.began_ns),
            story,
        ];
        (text_cells(cells), is_suspect(round))
    });
    html! { @if !rounds.is_empty() { (html_table(["fault", "round", "start, s", "what happened"], rows)) } }
}

pub(super) fn faults_table(summary: &ReportContent<'_>) -> Html {
    if summary.faults.is_empty() {
        return html! {};
    }
    let titles = [
        "fault",
        "on",
        "start, s",
        "length, s",
        "verified",
        "served",
        "first success, ms",
        "slowest client, ms",
        "after heal, ms",
    ];
    let points = crash_points::table_rows(summary.faults);
    let points: Vec<_> = points.into_iter().map(|row| (text_cells(row), false)).collect();
    html! {
        (html_table(titles, summary.faults.iter().take(ROWS_MAX).map(fault_row)))
        @if summary.faults.len() > ROWS_MAX {
            p.note { (summary.faults.len() - ROWS_MAX) " more faults are listed in verdict.json." }
        }
        @if !points.is_empty() {
            (html_table(crash_points::COLUMN_TITLES, points.into_iter()))
        }
    }
}

fn fault_row(row: &FaultStats) -> ([Html; 9], bool) {
    let verified = match (row.bit, row.healed) {
        (true, true) if row.is_unverified() => "not verified",
        (true, false) if row.is_unverified() => "not verified, not healed",
        (true, true) => "took effect, healed",
        (true, false) => "took effect, not healed",
        (false, _) if row.skipped.is_some() => "skipped",
        (false, _) => "no effect",
    };
    let name = html! { b id=(format!("fault-{}", row.id)) { (row.id) " " (row.kind) } };
    let mut cells = text_cells([const { String::new() }; 9]);
    (cells[0], cells[1]) = (name, html! { (fault_target_text(row)) });
    cells[4] = html! { (verified) };
    if let Some(felt) = &row.felt {
        let until_ns = felt.applied_ns + felt.lasted_ms * 1_000_000;
        cells[2] = timeline_link(felt.applied_ns, until_ns, &ns_as_seconds(felt.applied_ns));
        cells[3] = html! { (ns_as_seconds(felt.lasted_ms * 1_000_000)) };
        let [served, first, slowest, healed] = self::fault_impact_cells(felt);
        (cells[5], cells[6], cells[7], cells[8]) = (served, first, slowest, healed);
    }
    (cells, false)
}

fn fault_impact_cells(impact: &FaultImpact) -> [Html; 4] {
    let first = |first: TimeToFirstSuccess| match first {
        TimeToFirstSuccess::NothingTried => "-".to_owned(),
        TimeToFirstSuccess::AfterMs(time_ms) => format_count(time_ms),
        TimeToFirstSuccess::Never => "never".to_owned(),
    };
    text_cells([
        percent(impact.availability.ok, impact.availability.attempted),
        first(impact.first_success),
        first(impact.first_success_worst_client),
        first(impact.first_success_healed),
    ])
}

/// Renders the leader changes of each role and group, if the cluster has any roles or groups.
pub(super) fn failovers_table(summary: &ReportContent<'_>) -> Html {
    let Some(account) = summary.account.filter(|it| !it.failovers.is_empty()) else {
        return html! {};
    };
    let rows = account.failovers.iter().take(ROWS_MAX).map(|count| {
        let [role, group] =
            [&count.role, &count.group].map(|it| it.as_deref().unwrap_or("-").to_owned());
        (text_cells([role, group, format_count(count.leader_changes)]), false)
    });
    html_table(["role", "group", "leader changes"], rows)
}

pub(super) fn latency_table(summary: &ReportContent<'_>) -> Html {
    if summary.latency.is_empty() {
        return html! {};
    }
    let rows = summary.latency.iter().map(|row| {
        let all = row.outcomes.total();
        let quantiles = [row.p50_us, row.p95_us, row.p99_us, row.p999_us];
        let [p50, p95, p99, p999] = quantiles
            .map(|time_us| if row.outcomes.ok == 0 { "-".into() } else { us_as_millis(time_us) });
        let texts = [
            row.f.clone(),
            row.phase.clone(),
            p50,
            p95,
            p99,
            p999,
            format_count(row.outcomes.ok),
            percent(row.outcomes.failed, all),
            percent(row.outcomes.unknown, all),
        ];
        (text_cells(texts), false)
    });
    let titles =
        ["operation", "phase", "p50, ms", "p95", "p99", "p99.9", "ok", "failed", "unknown"];
    html! {
        (html_table(titles, rows))
        @if summary.debug_build { p.note { (debug_build::WARNING) } }
    }
}

/// Renders the last section: notes, the plan, node start commands, and links to logs and files.
pub(super) fn files_section(report: &Report, inputs: &HtmlReportInputs<'_>) -> Html {
    let header = inputs.history.header.as_ref();
    html! {
        @for note in report.notes_beyond_scope() { p.note { "Note: " (note.to_string()) "." } }
        @if let Some(line) = report.objects.summary_line() { p.note { (line) } }
        @if let Some(run_dir) = inputs.folder {
            @let mask = page_mask(run_dir);
            (collapsible_file("Test plan", &run_dir.plan(), &|text| shown_plan(text, &mask)))
            (
                collapsible_file(
                    "How the plan was executed on this machine", &run_dir.resolved_plan_file(),
                    &|text| text
                )
            )
            @for node in header.iter().flat_map(|header| &header.nodes).take(100) {
                (
                    collapsible_file(
                        &format!("Start command of {}", node_with_role(header, node)),
                        &run_dir.node(node).command(), &|text| mask.apply(&text)
                    )
                )
            }
            @for role in header.into_iter().flat_map(RecordedRole::from_header) {
                (log_links(run_dir, &role))
            }
            (file_list(run_dir.root()))
        }
    }
}

/// Renders links to the logs of a role's nodes and of their programs.
fn log_links(run_dir: &RunDirectory, role: &RecordedRole) -> Html {
    let has_log = |node: &&String| run_dir.node(node).log().is_file();
    let nodes: Vec<&String> = role.nodes.iter().filter(has_log).take(100).collect();
    html! {
        @if !nodes.is_empty() {
            p.note {
                @if role.name.is_empty() { "Node logs:" } @else { "Logs of " (role.name) ":" }
                @for node in nodes {
                    " " a href=(format!("nodes/{node}/log.txt")) { (node) }
                    @for (program, url) in program_logs(run_dir, node) {
                        " " a href=(url) { (node) "/" (program) }
                    }
                }
            }
        }
    }
}

fn collapsible_file(title: &str, path: &Path, conceal: &dyn Fn(String) -> String) -> Html {
    let Ok(text) = fs::read_to_string(path).map(conceal) else { return html! {} };
    html! { details { summary { (title) } pre { (truncate_chars(&text, FILE_CHARS_MAX)) } } }
}

/// Files written after the page. They are not listed, so that re-rendering gives the same page.
const WRITTEN_AFTER_PAGE: [&str; 3] = ["report.html", "report.json", "history.sqh"];

/// Renders the list of files in the run directory.
fn file_list(dir: &Path) -> Html {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    let mut names: Vec<String> =
        names.filter(|name| !WRITTEN_AFTER_PAGE.contains(&name.as_str())).collect();
    names.light_sort();
    html! {
        details {
            summary { "Files in the run directory" }
            ul.files {
                @for name in names.iter().take(ROWS_MAX) {
                    li {
                        @if RUN_FILES.iter().any(|(served, _)| served == name) {
                            a href=(name) { (name) }
                        } @else { code { (name) } }
                    }
                }
            }
        }
    }
}
