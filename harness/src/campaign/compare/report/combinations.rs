//! The table of guarantees and anomalies in a comparison of a cluster file's settings.

use std::path::Path;

use maud::{Markup, html};

use super::{
    ComparisonReport, MAIN_COLUMNS, OUTAGE_COLUMNS, TextColumn, append_table, unreached_rate_notes,
};
use crate::campaign::compare::combinations::format_guarantees;
use crate::campaign::compare::declared::had_failover;
use crate::campaign::compare::{ComparisonCell, RunMeasurements};
use crate::report::formatting::{escape_text, wrap_text};
use crate::report::links::run_links;

const SAFETY_COLUMNS: [TextColumn; 6] = [
    ("promises", |cell| {
        let mut words: Vec<_> =
            cell.combination.iter().flat_map(|it| it.promises.values()).collect();
        let mut seen = std::collections::BTreeSet::new();
        words.retain(|word| seen.insert(*word));
        words.into_iter().cloned().collect::<Vec<_>>().join("/")
    }),
    MAIN_COLUMNS[0],
    ("anomalies", |cell| format!("{} of {}", n_anomalous_runs(cell), cell.runs.len())),
    ("lost", |cell| format_count(cell, |run| run.staleness.lost_writes)),
    ("stale", |cell| format_count(cell, |run| run.staleness.stale_reads)),
    ("failover", |cell| format!("{} of {}", n_failover_runs(cell), cell.runs.len())),
];

const SAFETY_LEGEND: [&str; 5] = [
    "failed: runs that violated what the combination promises",
    "anomalies: runs with a violation, or with an anomaly that the promise allows",
    "lost: acknowledged writes that the final reads missed, in all runs",
    "stale: reads that missed an acknowledged write, in all runs",
    "failover: runs with a new leader (without leaders: with the loss of a node)",
];

const LATENCY_COLUMNS: &[TextColumn] = MAIN_COLUMNS.split_at(3).1;

const LATENCY_LEGEND: [&str; 2] = [
    "read, write, p99: p50 and p99 latency in ms (median over all runs)",
    "served: share of the scheduled operations that succeeded",
];

/// The columns that `compare.csv` has only for settings.
pub(super) const CSV_COLUMNS: [TextColumn; 3] = [
    ("promises", |cell| {
        cell.combination.iter().map(|it| format_guarantees(&it.promises)).collect()
    }),
    ("anomaly_runs", |cell| n_anomalous_runs(cell).to_string()),
    ("failover_runs", |cell| n_failover_runs(cell).to_string()),
];

fn n_anomalous_runs(cell: &ComparisonCell) -> u64 {
    cell.sum_over_runs(|run| run.anomaly.is_some().into())
}

fn n_failover_runs(cell: &ComparisonCell) -> u64 {
    cell.sum_over_runs(|run| had_failover(cell, run).into())
}

/// Formats a count that exists only for registers and sets.
fn format_count(cell: &ComparisonCell, count: fn(&RunMeasurements) -> u64) -> String {
    let mut workloads = cell.combination.iter().flat_map(|it| it.promises.keys());
    match workloads.any(|it| it == "register" || it == "set") && cell.stale_read_share().is_some() {
        true => cell.sum_over_runs(count).to_string(),
        false => "-".into(),
    }
}

/// Describes the anomaly in the run that was kept as the cell's example.
fn describe_example(cell: &ComparisonCell) -> Option<String> {
    let invalid = cell.runs.iter().filter(|run| run.violated == Some(true));
    let anomaly = invalid.chain(&cell.runs).find_map(|run| run.anomaly.as_ref())?;
    Some(escape_text(&format!("{}, {}: {anomaly}", cell.setting, cell.faults)))
}

/// Appends the tables of anomalies and latencies.
pub(super) fn append_text(text: &mut String, cells: &[ComparisonCell]) {
    append_table(text, cells, &SAFETY_COLUMNS, &|_, _| false);
    text.extend(SAFETY_LEGEND.map(|line| format!("  {line}\n")));
    if cells.iter().any(|cell| n_anomalous_runs(cell) > 0) {
        text.push_str("\nExamples of the anomalies\n");
        text.extend(cells.iter().filter_map(describe_example).map(|it| wrap_text(&it, "", "  ")));
    }
    text.push_str("\nLatency\n");
    append_table(text, cells, LATENCY_COLUMNS, &|_, _| false);
    text.extend(LATENCY_LEGEND.map(|line| format!("  {line}\n")));
}

/// Renders the tables of anomalies, latencies and outages.
pub(super) fn measurements_section(report: &ComparisonReport<'_>) -> Markup {
    let cells = &report.results.cells;
    html! {
        (render_table(report, &SAFETY_COLUMNS))
        p.note { "✓ marks the recommended combination. " (SAFETY_LEGEND.join(". ")) "." }
        @for cell in cells {
            @if let (Some(anomaly), Some(run)) = (describe_example(cell), &cell.example) {
                p.links { span { (anomaly) "." } (run_links(report.out, Path::new(run))) }
            }
        }
        (render_table(report, &[LATENCY_COLUMNS, &[OUTAGE_COLUMNS[0], OUTAGE_COLUMNS[2]]].concat()))
        p.note { (LATENCY_LEGEND.join(". ")) ". outage: longest time without a response, in ms." }
        @for note in unreached_rate_notes(cells) { p.note { (note) } }
        @for cell in cells {
            @if let Some(why) = &cell.trouble {
                p.note { (escape_text(&format!("{}: a run was inconclusive: {why}.", cell.setting))) }
            }
        }
    }
}

fn render_table(report: &ComparisonReport<'_>, columns: &[TextColumn]) -> Markup {
    let titles = ["settings", "faults"].into_iter().chain(columns.iter().map(|(title, _)| *title));
    html! {
        div.panel { table {
            thead { tr { @for title in titles { th scope="col" { (title) } } } }
            tbody { @for cell in &report.results.cells {
                @let is_chosen = report.recommendation.setting.as_ref() == Some(&cell.setting);
                @let name = escape_text(&cell.setting);
                tr.wrong[n_anomalous_runs(cell) > 0] {
                    td { @if is_chosen { b { "✓ " (name) } } @else { (name) } }
                    td { (escape_text(&cell.faults)) }
                    @for (_, value) in columns { td { (value(cell)) } }
                }
            } }
        } }
    }
}
