//! Renders a comparison for the terminal: a recommendation followed by tables.
//!
//! [`csv`](mod@csv) and [`page`](mod@page) render the same data as CSV and HTML.

mod charts;
mod combinations;
mod csv;
mod heat_map;
mod isolation;
mod page;
#[cfg(test)]
mod tests;

use std::fmt::Write;
use std::path::Path;

use serde_json::{Value, json};

pub(crate) use self::csv::render_csv;
pub(crate) use self::page::render_html;
use crate::campaign::compare::{
    ClientScalingSeries, ComparisonCell, ComparisonResults, KeyMovement, MetricComparison,
    MetricRange, POINTS_MIN, PredictionKind, Recommendation, RunMeasurements, stale_read_curve,
};
use crate::codec;
use crate::report::debug_build;
use crate::report::formatting::{
    COLUMNS, escape_text, format_percent_with_decimals, plural, wrap_text,
};
use crate::report::table::TextTable;

/// The input for all output formats of a comparison.
pub(crate) struct ComparisonReport<'a> {
    pub(crate) results: &'a ComparisonResults,
    pub(crate) recommendation: &'a Recommendation,
    /// The measured and predicted metrics for each pair of store setting and fault profile, in the
    /// order of `results.cells`.
    pub(crate) comparisons: &'a [Vec<MetricComparison>],
    pub(crate) key_movement: Option<KeyMovement>,
    /// Summary of the method, such as `seed 7, 5 runs of 5 s each`.
    pub(crate) method: &'a str,
    /// The directory that the HTML report is written to.
    pub(crate) out: &'a Path,
}

impl ComparisonReport<'_> {
    /// Returns whether the rows are combinations of a cluster file's settings.
    fn compares_settings(&self) -> bool {
        self.results.cells.iter().any(|cell| cell.combination.is_some())
    }

    /// Returns the warnings about debug builds and about faults that are not verified.
    fn warnings(&self) -> Vec<String> {
        let runs = || self.results.cells.iter().flat_map(|cell| &cell.runs);
        let debug = runs().any(|run| run.debug_build).then(|| debug_build::WARNING.into());
        debug
            .into_iter()
            .chain(super::RunMeasurements::describe_unverified_faults(runs()))
            .collect()
    }
}

/// Renders all measurements as the contents of `compare.json`.
pub(crate) fn render_json(report: &ComparisonReport<'_>) -> String {
    let cells: Vec<Value> = report
        .results
        .cells
        .iter()
        .zip(report.comparisons)
        .map(|(cell, comparisons)| {
            let mut value = codec::to_value(cell);
            value["beside"] = codec::to_value(&comparisons);
            value["after_write"] = codec::to_value(&stale_read_curve(cell));
            value
        })
        .collect();
    let mut value = json!({
        "squall_compare": 1,
        "how": report.method,
        "use": codec::to_value(&report.recommendation.setting),
        "why": report.recommendation.reason,
        "cells": cells,
        "scaling": codec::to_value(&report.results.scaling),
        "moved": codec::to_value(&report.key_movement),
    });
    if !report.results.isolation.is_empty() {
        value["isolation"] = codec::to_value(&report.results.isolation);
    }
    format!("{value:#}\n")
}

/// Renders the recommendation, the tables and the deviations from theory for a terminal.
pub(crate) fn render_text(report: &ComparisonReport<'_>) -> String {
    let cells = &report.results.cells;
    let mut text = wrap_text(&recommendation_sentence(report.recommendation), "", "") + "\n";
    isolation::append_text(&mut text, report);
    let is_marked = |index: usize| report.comparisons[index].iter().any(|it| it.parts);
    if report.compares_settings() {
        combinations::append_text(&mut text, cells);
    } else {
        append_table(&mut text, cells, &MAIN_COLUMNS, &|index, _| is_marked(index));
        text.push_str(
            "  failed: runs that were not linearizable; theory: is linearizability expected?\n  \
         stale: share of reads that definitely missed a newer write\n  read, write, p99: p50 and \
         p99 latency in ms (median over all runs)\n  served: share of the operations that \
         succeeded; under faults, those that\n    blocked clients could not send count as not \
         served\n",
        );
    }
    text.extend(unreached_rate_notes(cells).iter().map(|note| wrap_text(note, "  ", "    ")));
    if cells.iter().any(|cell| cell.sum_over_runs(|run| run.staleness.violations) > 0) {
        let has_violations =
            |_, cell: &ComparisonCell| cell.sum_over_runs(|run| run.staleness.violations) > 0;
        text.push_str("\nSeverity of the violations\n");
        let violating: Vec<ComparisonCell> =
            cells.iter().filter(|cell| has_violations(0, cell)).cloned().collect();
        append_table(&mut text, &violating, &VIOLATION_COLUMNS, &|_, _| false);
        text.push_str(
            "  per 10k: values whose reads fit no order of the writes, per 10 000 operations\n",
        );
        text.push_str(
            "  k: reads return one of the last k values; Δ: staleness in ms\n  lost: acknowledged \
             writes that the final reads still missed\n  example: size of the smallest \
             counterexample\n",
        );
        text.push_str("  own: read-your-writes violations; back: monotonic-reads violations\n");
    }
    text.push_str("\nOutages\n");
    append_table(&mut text, cells, &OUTAGE_COLUMNS, &|_, _| false);
    text.push_str(
        "  outage: longest time without a response, in ms\n  available: share of the time without \
         an outage\n",
    );
    text.push_str("\nRecovery and overhead\n");
    append_table(&mut text, cells, &OVERHEAD_COLUMNS, &|_, _| false);
    text.push_str(
        "  first ok: ms from the start of a fault to the next successful operation\n  healed: ms \
         from the end of a fault to the next successful operation\n",
    );
    text.push_str("  in sync: ms from the end of the last fault until all replicas converged\n");
    text.push_str("  killed: most nodes that the injected faults held down at the same time\n");
    report.results.scaling.iter().for_each(|scaling| append_scalability_table(&mut text, scaling));
    append_notes(&mut text, report);
    text.extend(Some(
        report
            .warnings()
            .iter()
            .map(|it| format!("\n{}", wrap_text(it, "", "")))
            .collect::<String>(),
    ));
    text
}

/// Explains the `*` in the column `served`, once for each setting that has it.
fn unreached_rate_notes(cells: &[ComparisonCell]) -> Vec<String> {
    let note = |of_setting: &[ComparisonCell]| {
        let rate = of_setting.iter().find_map(ComparisonCell::unreached_rate)?;
        Some(format!(
            "* {}: the rate is too high. Even without faults, the clients sent only {:.0} of the \
             requested {} operations per second, which raises the latencies and lowers served \
             under faults. Use `--rate {:.0}` in the configuration.",
            escape_text(&of_setting[0].setting),
            rate.sent,
            rate.requested,
            (rate.sent / 2.0).max(1.0)
        ))
    };
    cells.chunk_by(|one, other| one.setting == other.setting).filter_map(note).collect()
}

/// Returns the recommendation as a sentence without a full stop.
pub(crate) fn recommendation_sentence(recommendation: &Recommendation) -> String {
    match &recommendation.setting {
        Some(setting) => {
            format!("Use {}: {}", escape_text(setting), escape_text(&recommendation.reason))
        }
        None => {
            let mut reason = escape_text(&recommendation.reason);
            reason.replace_range(..1, &reason[..1].to_uppercase());
            reason
        }
    }
}

/// A table column: its heading and the function that formats a cell's value.
type TextColumn = (&'static str, fn(&ComparisonCell) -> String);

const MAIN_COLUMNS: [TextColumn; 8] = [
    ("failed", |cell| {
        let (broken, all) = cell.count_violating_and_conclusive_runs();
        format!("{broken} of {all}")
    }),
    ("theory", |cell| format_linearizability_prediction(cell).into()),
    ("stale", |cell| format_percent(cell.stale_read_share(), 2)),
    ("read", |cell| format_median_ms(cell.metric_range(|run| run.read.map(|it| it.p50_ms)))),
    ("p99", |cell| format_median_ms(cell.metric_range(|run| run.read.map(|it| it.p99_ms)))),
    ("write", |cell| format_median_ms(cell.metric_range(|run| run.write.map(|it| it.p50_ms)))),
    ("p99", |cell| format_median_ms(cell.metric_range(|run| run.write.map(|it| it.p99_ms)))),
    ("served", |cell| {
        let mark = if cell.unreached_rate().is_some() { "*" } else { "" };
        mark.to_owned() + &format_percent(median_metric(cell, |run| run.served), 0)
    }),
];

const VIOLATION_COLUMNS: [TextColumn; 7] = [
    ("per 10k", |cell| format_number(cell.violations_per_10k_ops())),
    ("k", |cell| match cell.worst_k_atomicity() {
        Some("at least 3") => "3+".into(),
        k => k.unwrap_or("-").into(),
    }),
    ("Δ", |cell| format_median_ms(cell.metric_range(|run| Some(run.staleness.delta_ms)))),
    ("lost", |cell| cell.sum_over_runs(|run| run.staleness.lost_writes).to_string()),
    ("own", |cell| cell.sum_over_runs(|run| run.staleness.read_your_writes).to_string()),
    ("back", |cell| cell.sum_over_runs(|run| run.staleness.monotonic_reads).to_string()),
    ("example", |cell| {
        cell.smallest_witness().map_or_else(|| "-".into(), |it| plural(it.operations, "op"))
    }),
];

const OUTAGE_COLUMNS: [TextColumn; 4] = [
    ("read outage", |cell| format_median_ms(cell.metric_range(|run| run.read_outage_ms))),
    ("available", |cell| format_percent(median_metric(cell, |run| run.read_availability), 1)),
    ("write outage", |cell| format_median_ms(cell.metric_range(|run| run.write_outage_ms))),
    ("available", |cell| format_percent(median_metric(cell, |run| run.write_availability), 1)),
];

const OVERHEAD_COLUMNS: [TextColumn; 6] = [
    ("first ok", |cell| format_median_ms(cell.metric_range(|run| run.outage_ms))),
    ("healed", |cell| format_median_ms(cell.metric_range(|run| run.after_heal_ms))),
    ("in sync", |cell| format_median_ms(cell.metric_range(|run| run.converged_ms))),
    ("killed", |cell| cell.runs.iter().map(|run| run.crashed).max().unwrap_or(0).to_string()),
    ("messages/op", |cell| format_number(median_metric(cell, |run| run.messages_per_operation))),
    ("fsyncs/op", |cell| format_number(median_metric(cell, |run| run.fsyncs_per_operation))),
];

fn median_metric(
    cell: &ComparisonCell,
    metric: fn(&RunMeasurements) -> Option<f64>,
) -> Option<f64> {
    cell.metric_range(metric).map(|span| span.median)
}

fn format_linearizability_prediction(cell: &ComparisonCell) -> &'static str {
    match cell.theory.linearizable {
        Some(true) => "holds",
        Some(false) => "may fail",
        None => "-",
    }
}

fn format_percent(share: Option<f64>, digits: usize) -> String {
    share.map_or_else(|| "-".into(), |share| format_percent_with_decimals(share, digits))
}

fn format_number(value: Option<f64>) -> String {
    match value {
        Some(value) if value.is_infinite() => "never".into(),
        Some(value) if value >= 1_000.0 => format!("{value:.0}"),
        Some(value) => format!("{value:.1}"),
        None => "-".into(),
    }
}

fn format_median_ms(span: Option<MetricRange>) -> String {
    format_number(span.map(|span| span.median))
}

/// Appends a table to `text`, with one row per store setting and fault profile. Rows for which
/// `deviates_from_theory` is true end in `≠`. If the table would be too wide, the settings become
/// subheadings instead of a column.
fn append_table(
    text: &mut String,
    cells: &[ComparisonCell],
    columns: &[TextColumn],
    deviates_from_theory: &dyn Fn(usize, &ComparisonCell) -> bool,
) {
    let titles = || columns.iter().map(|(title, _)| *title);
    let mut wide = TextTable::new(2, ["setting", "faults"].into_iter().chain(titles()));
    let mut narrow = TextTable::new(1, ["faults"].into_iter().chain(titles()));
    for (index, cell) in cells.iter().enumerate() {
        let mark = if deviates_from_theory(index, cell) { " ≠" } else { "" };
        let mut values: Vec<String> = columns.iter().map(|(_, value)| value(cell)).collect();
        if let Some(last) = values.last_mut() {
            last.push_str(mark);
        }
        let names = [escape_text(&cell.setting), escape_text(&cell.faults)];
        narrow.add_row([names[1].clone()].into_iter().chain(values.clone()));
        wide.add_row(names.into_iter().chain(values));
    }
    let lines = wide.to_lines();
    if lines.iter().all(|line| line.chars().count() <= COLUMNS) {
        lines.iter().for_each(|line| {
            let _ = writeln!(text, "{line}");
        });
        return;
    }
    let lines = narrow.to_lines();
    let _ = writeln!(text, "  {}", lines[0]);
    for (index, line) in lines[1..].iter().enumerate() {
        if index == 0 || cells[index - 1].setting != cells[index].setting {
            let _ = writeln!(text, "{}", escape_text(&cells[index].setting));
        }
        let _ = writeln!(text, "  {line}");
    }
}

fn append_scalability_table(text: &mut String, scaling: &ClientScalingSeries) {
    let _ = writeln!(
        text,
        "\nScaling of {} with the number of clients, without faults",
        escape_text(&scaling.setting)
    );
    let titles = ["clients", "ops/s", "by USL", "Amdahl", "Gustafson", "mean ms", "by M/M/1"];
    let mut table = TextTable::new(0, titles);
    for clients in scaling.client_counts() {
        let Some((per_second, mean_ms)) = scaling.throughput_and_latency_ranges(clients) else {
            continue;
        };
        let fits = scaling.fits.as_ref();
        let laws = fits.map(|fits| fits.predict_throughput(clients));
        let law = |index: usize| format_integer(laws.map(|laws| laws[index]));
        table.add_row([
            clients.to_string(),
            format_integer(Some(per_second.median)),
            law(0),
            law(1),
            law(2),
            format_median_ms(Some(mean_ms)),
            format_number(fits.map(|fits| fits.predict_latency_ms(per_second.median))),
        ]);
    }
    table.to_lines().iter().for_each(|line| {
        let _ = writeln!(text, "{line}");
    });
    text.push_str(&wrap_text(&describe_scaling_fit(scaling), "", "  "));
}

/// Describes the Universal Scalability Law fit, or why there is none.
fn describe_scaling_fit(scaling: &ClientScalingSeries) -> String {
    let Some(fits) = &scaling.fits else {
        return format!(
            "no scaling law was fitted, because that needs at least {POINTS_MIN} client counts"
        );
    };
    let best = match fits.best_clients {
        Some(clients) => {
            format!("throughput peaks at {}", plural(clients.round() as u64, "client"))
        }
        None => "adding clients never reduces throughput".into(),
    };
    format!(
        "Universal Scalability Law fit: contention σ = {:.3}, coherency cost κ = {:.5}; {best}",
        fits.sigma.max(0.0),
        fits.kappa.max(0.0),
    )
}

fn format_integer(value: Option<f64>) -> String {
    value.map_or_else(|| "-".into(), |value| format!("{value:.0}"))
}

/// Appends the report's footnotes to `text`. They list measurements that contradict theory,
/// inconclusive runs, and how many keys move in a consistent-hashing ring.
fn append_notes(text: &mut String, report: &ComparisonReport<'_>) {
    let mut notes = Vec::new();
    for (cell, comparisons) in report.results.cells.iter().zip(report.comparisons) {
        let name =
            format!("{} with faults {}", escape_text(&cell.setting), escape_text(&cell.faults));
        if cell.violates_predicted_linearizability() {
            let example =
                escape_text(cell.example.as_deref().unwrap_or("no run directory was kept"));
            let message = format!(
                "≠ {name}: theory predicts linearizability, but a run violated it, so either the \
                 theory or the store is wrong: {example}"
            );
            notes.push(message);
        }
        for comparison in comparisons.iter().filter(|it| it.parts && it.predicted != 0.0) {
            notes.push(format!("≠ {name}: {}", describe_deviation_from_theory(comparison)));
        }
        if let Some(reason) = &cell.trouble {
            let message = format!("{name}: a run was inconclusive: {}", escape_text(reason));
            notes.push(message);
        }
    }
    notes.extend(report.key_movement.map(describe_key_movement));
    if !notes.is_empty() {
        text.push('\n');
        text.extend(notes.iter().map(|note| wrap_text(note, "", "  ")));
    }
}

/// Maps a metric or category name from `compare.json` to its wording in reports.
fn display_name(name: &str) -> &str {
    match name {
        "runs that broke a promise" => "runs with a violation",
        "stale reads, bound" => "stale reads (upper bound from quorum sizes)",
        "reads that missed two writes, bound" => {
            "reads that missed two writes (upper bound from quorum sizes)"
        }
        "stale reads, by measured delays" => "stale reads (upper bound from measured delays)",
        "at a node that is away" => "at an unavailable node",
        "on the side of a majority" => "on the majority side",
        "on the side of a minority" => "on the minority side",
        name => name,
    }
}

/// Describes how a measured metric differs from its prediction.
fn describe_deviation_from_theory(comparison: &MetricComparison) -> String {
    let relation = match comparison.relation {
        PredictionKind::AtMost => "at most",
        PredictionKind::About => "about",
    };
    let (measured, predicted) = format_measured_and_predicted(comparison);
    format!(
        "{}: measured {measured}, but theory predicts {relation} {predicted}",
        display_name(comparison.what)
    )
}

/// Formats the measured and the predicted value, as milliseconds or as percentages.
fn format_measured_and_predicted(comparison: &MetricComparison) -> (String, String) {
    let value = |value: f64| match comparison.what.ends_with("ms") {
        true => format_number(Some(value)),
        false => format_percent(Some(value), 2),
    };
    (value(comparison.measured), value(comparison.predicted))
}

fn describe_key_movement(movement: KeyMovement) -> String {
    let (join, leave) = movement.optimal_moved_fractions();
    format!(
        "When a node joins a hash ring of {}, {:.1} % of all key replicas move to it (ideal: \
         {:.1} %). When a node leaves, {:.1} % move (ideal: {:.1} %)",
        plural(movement.nodes.into(), "node"),
        movement.joins * 100.0,
        join * 100.0,
        movement.leaves * 100.0,
        leave * 100.0,
    )
}
