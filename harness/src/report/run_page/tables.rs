//! Renders the report page's tables (rules, faults, latencies) and its configuration and files
//! section.

use std::fs;
use std::path::Path;

use maud::{Markup, html};
use squall_checker::sorting::LightSort as _;
use squall_checker::verdict::Verdict;

use super::{at, on, pill};
use crate::report::crash_points;
use crate::report::numbers::{FaultRow, Felt, FirstSuccess};
use crate::report::page::{cells, table};
use crate::report::serve::FILES as SERVED;
use crate::report::summary::Summary;
use crate::report::words::{count, millis, percent, seconds, shortened};
use crate::report::{Material, Report, debug_build};
use crate::results::RunFolder;

/// Maximum number of faults, and of files, that are listed.
const ROWS_MAX: usize = 1_000;
/// Maximum number of characters shown of an embedded file.
const FILE_CHARS_MAX: usize = 20_000;

pub(super) fn rules(summary: &Summary<'_>) -> Markup {
    let rows = summary.rules.iter().map(|rule| {
        let found = html! {
            (rule.message)
            @for line in rule.evidence.iter().take(20) { br; (shortened(line, 400)) }
        };
        let name = html! { (rule.name) };
        ([name, pill(rule.verdict), found], rule.verdict == Verdict::Invalid)
    });
    table(["rule", "verdict", "evidence"], rows)
}

pub(super) fn faults(summary: &Summary<'_>) -> Markup {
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
    let points = crash_points::rows(summary.faults);
    let points: Vec<_> = points.into_iter().map(|row| (cells(row), false)).collect();
    html! {
        (table(titles, summary.faults.iter().take(ROWS_MAX).map(fault)))
        @if summary.faults.len() > ROWS_MAX {
            p.note { (summary.faults.len() - ROWS_MAX) " more faults are listed in verdict.json." }
        }
        @if !points.is_empty() {
            (table(crash_points::TITLES, points.into_iter()))
        }
    }
}

fn fault(row: &FaultRow) -> ([Markup; 9], bool) {
    let verified = match (row.bit, row.healed) {
        (true, true) => "took effect, healed",
        (true, false) => "took effect, not healed",
        (false, _) if row.skipped.is_some() => "skipped",
        (false, _) => "no effect",
    };
    let name = html! { b id=(format!("fault-{}", row.id)) { (row.id) " " (row.kind) } };
    let mut cells = cells([const { String::new() }; 9]);
    (cells[0], cells[1]) = (name, html! { (on(row)) });
    cells[4] = html! { (verified) };
    if let Some(felt) = &row.felt {
        let until_ns = felt.applied_ns + felt.lasted_ms * 1_000_000;
        cells[2] = at(felt.applied_ns, until_ns, &seconds(felt.applied_ns));
        cells[3] = html! { (seconds(felt.lasted_ms * 1_000_000)) };
        let [served, first, slowest, healed] = self::felt(felt);
        (cells[5], cells[6], cells[7], cells[8]) = (served, first, slowest, healed);
    }
    (cells, false)
}

fn felt(felt: &Felt) -> [Markup; 4] {
    let first = |first: FirstSuccess| match first {
        FirstSuccess::NothingTried => "-".to_owned(),
        FirstSuccess::AfterMs(time_ms) => count(time_ms),
        FirstSuccess::Never => "never".to_owned(),
    };
    cells([
        percent(felt.availability.ok, felt.availability.attempted),
        first(felt.first_success),
        first(felt.first_success_worst_client),
        first(felt.first_success_healed),
    ])
}

pub(super) fn latency(summary: &Summary<'_>) -> Markup {
    if summary.latency.is_empty() {
        return html! {};
    }
    let rows = summary.latency.iter().map(|row| {
        let all = row.outcomes.all();
        let quantiles = [row.p50_us, row.p95_us, row.p99_us, row.p999_us];
        let [p50, p95, p99, p999] = quantiles
            .map(|time_us| if row.outcomes.ok == 0 { "-".into() } else { millis(time_us) });
        let texts = [
            row.f.clone(),
            row.phase.clone(),
            p50,
            p95,
            p99,
            p999,
            count(row.outcomes.ok),
            percent(row.outcomes.failed, all),
            percent(row.outcomes.unknown, all),
        ];
        (cells(texts), false)
    });
    let titles =
        ["operation", "phase", "p50, ms", "p95", "p99", "p99.9", "ok", "failed", "unknown"];
    html! {
        (table(titles, rows))
        @if summary.debug_build { p.note { (debug_build::WARNING) } }
    }
}

/// Renders the last section: notes, the plan, node start commands, and links to logs and files.
pub(super) fn everything(report: &Report, of: &Material<'_>, summary: &Summary<'_>) -> Markup {
    let header = of.history.header.as_ref();
    html! {
        @for note in summary.notes { p.note { "Note: " (note) "." } }
        @if let Some(line) = report.objects.line() { p.note { (line) } }
        @if let Some(folder) = of.folder {
            (file("Test plan", &folder.plan()))
            (file("How the plan was executed on this machine", &folder.resolved()))
            @for node in header.iter().flat_map(|header| &header.nodes).take(100) {
                (file(&format!("Start command of {node}"), &folder.node(node).command()))
            }
            (logs(folder, header.map(|header| header.nodes.as_slice()).unwrap_or_default()))
            (files(folder.root()))
        }
    }
}

/// Renders links to the node logs that exist.
fn logs(folder: &RunFolder, nodes: &[String]) -> Markup {
    let has_log = |node: &&String| folder.node(node).log().is_file();
    let nodes: Vec<&String> = nodes.iter().filter(has_log).take(100).collect();
    html! {
        @if !nodes.is_empty() {
            p.note {
                "Node logs:"
                @for node in nodes { " " a href=(format!("nodes/{node}/log.txt")) { (node) } }
            }
        }
    }
}

fn file(title: &str, path: &Path) -> Markup {
    let Ok(text) = fs::read_to_string(path) else { return html! {} };
    html! { details { summary { (title) } pre { (shortened(&text, FILE_CHARS_MAX)) } } }
}

/// Files written after the page. They are not listed, so that re-rendering gives the same page.
const LATER: [&str; 3] = ["report.html", "report.json", "history.sqh"];

/// Renders the list of files in the run directory.
fn files(folder: &Path) -> Markup {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    let mut names: Vec<String> = names.filter(|name| !LATER.contains(&name.as_str())).collect();
    names.light_sort();
    html! {
        details {
            summary { "Files in the run directory" }
            ul.files {
                @for name in names.iter().take(ROWS_MAX) {
                    li {
                        @if SERVED.iter().any(|(served, _)| served == name) {
                            a href=(name) { (name) }
                        } @else { code { (name) } }
                    }
                }
            }
        }
    }
}
