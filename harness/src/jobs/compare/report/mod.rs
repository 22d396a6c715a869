//! Renders a comparison for the terminal: a recommendation followed by tables.
//!
//! [`csv`](mod@csv) and [`page`](mod@page) render the same data as CSV and HTML.

mod assertions;
mod charts;
mod columns;
mod csv;
mod heat_map;
mod isolation;
mod overview;
mod page;
mod summary;
mod table;
#[cfg(test)]
mod tests;

use std::path::Path;

use serde_json::{Value, json};

use self::columns::{
    LATENCY_COLUMNS, OUTAGE_COLUMNS, OVERHEAD_COLUMNS, SAFETY_COLUMNS, THEORY_COLUMNS,
    VIOLATION_COLUMNS, format_number, format_percent, n_anomalous_runs,
};
use self::table::{CellColumn, ComparisonRow, cell_table};
use super::cell::by_configuration;
use crate::jobs::JobAccount;
use crate::jobs::compare::{
    ClientScalingSeries, CompareOptions, ComparisonCell, ComparisonGoal, ComparisonResults,
    KeyMovement, MetricComparison, POINTS_MIN, PredictionKind, Recommendation, compare_with_theory,
    stale_read_curve,
};
use crate::jobs::measure::RunMeasurements;
use crate::report::debug_build;
use crate::report::page::to_sentence;
use crate::report::result_summary::{ResultSummary, SummaryLength, SummaryLine, SummarySection};
use crate::report::table::ReportTable;
use crate::support::codec;
use crate::support::console::formatting::{escape_text, plural};

/// The input for all output formats of a comparison.
pub(crate) struct ComparisonReport<'a> {
    results: &'a ComparisonResults,
    account: JobAccount,
    recommendation: Recommendation,
    /// The measured and predicted metrics for each pair of store setting and fault profile, in the
    /// order of `results.cells`.
    comparisons: Vec<Vec<MetricComparison>>,
    key_movement: Option<KeyMovement>,
    /// Summary of the method, such as `seed 7, 5 runs of 5 s each`.
    method: String,
    /// The directory that the HTML report is written to.
    out: &'a Path,
}

impl<'a> ComparisonReport<'a> {
    /// Draws the conclusion from `results`. The predictions take a while, and are made only
    /// `with_theory`.
    pub(crate) fn new(
        results: &'a ComparisonResults,
        goal: &ComparisonGoal,
        options: &'a CompareOptions,
        with_theory: bool,
        key_movement: Option<KeyMovement>,
    ) -> ComparisonReport<'a> {
        let compare = |cell| if with_theory { compare_with_theory(cell) } else { Vec::new() };
        ComparisonReport {
            results,
            account: results.account(),
            recommendation: goal.conclude(results),
            comparisons: results.cells.iter().map(compare).collect(),
            key_movement,
            method: format!("seed {}; {}", options.seed, describe_runs(&results.cells)),
            out: &options.out,
        }
    }

    /// Returns whether the rows are combinations of a cluster file's settings.
    fn compares_settings(&self) -> bool {
        self.results.cells.iter().any(|cell| cell.combination.is_some())
    }

    /// Returns the warnings about debug builds and about faults that are not verified.
    fn warnings(&self) -> Vec<String> {
        let runs = || self.results.cells.iter().flat_map(|cell| &cell.runs);
        let debug = runs().any(|run| run.debug_build).then(|| debug_build::WARNING.into());
        debug.into_iter().chain(RunMeasurements::describe_unverified_faults(runs())).collect()
    }

    /// Returns the tables that have a row for each fault profile, with their titles.
    fn detail_tables(&self) -> Vec<(&'static str, ReportTable)> {
        let table =
            |columns: &[CellColumn], is_shown: fn(&ComparisonCell) -> bool, is_marked: bool| {
                let cells =
                    self.results.cells.iter().zip(&self.comparisons).filter(|it| is_shown(it.0));
                let cells = cells.map(|(cell, comparisons)| {
                    let counts = [
                        ("failed", cell.count_violating_and_conclusive_runs().0.into()),
                        ("anomalies", n_anomalous_runs(cell)),
                        ("lost", cell.lost_writes()),
                        ("stale", cell.sum_over_runs(|run| run.staleness.stale_reads)),
                    ];
                    let wrong = counts.iter().filter(|it| is_marked && it.1 > 0).map(|it| it.0);
                    let deviates = is_marked && comparisons.iter().any(|it| it.parts);
                    ComparisonRow { cell, wrong_columns: wrong.collect(), deviates }
                });
                cell_table(cells, columns)
            };
        let has_run = |cell: &ComparisonCell| !cell.runs.is_empty();
        let has_violations =
            |cell: &ComparisonCell| cell.sum_over_runs(|run| run.staleness.violations) > 0;
        let main = match self.compares_settings() {
            true => [
                ("Guarantees and anomalies", table(&SAFETY_COLUMNS, has_run, true)),
                ("Latency", table(&LATENCY_COLUMNS, has_run, false)),
            ],
            false => {
                let columns = [&THEORY_COLUMNS[..], &LATENCY_COLUMNS].concat();
                [("Violations and latency", table(&columns, has_run, true)), ("", None)]
            }
        };
        let others = [
            ("Failed assertions", assertions::assertions_table(&self.results.cells)),
            ("Severity of the anomalies", table(&VIOLATION_COLUMNS, has_violations, false)),
            ("Outages", table(&OUTAGE_COLUMNS, has_run, false)),
            ("Recovery and overhead", table(&OVERHEAD_COLUMNS, has_run, false)),
        ];
        main.into_iter().chain(others).filter_map(|(title, table)| Some((title, table?))).collect()
    }
}

/// Says how many runs of which length the rows have had.
fn describe_runs(cells: &[ComparisonCell]) -> String {
    let describe = |first: &ComparisonCell| {
        let rows = cells.iter().filter(|cell| cell.faults_label() == first.faults_label());
        let counts = rows.map(|cell| cell.runs.len() as u64);
        let (least, most) = (counts.clone().min().unwrap_or(0), counts.max().unwrap_or(0));
        let from = if least < most { format!("{least} to ") } else { String::new() };
        let seconds = first.options.test.time.unwrap_or(0) as f64 / 1e3;
        format!("{from}{} of {seconds} s with faults {}", plural(most, "run"), first.faults_label())
    };
    let widest = by_configuration(cells).max_by_key(|rows| rows.len()).unwrap_or_default();
    let parts: Vec<String> = widest.iter().map(describe).collect();
    format!("each configuration had {}, in random order", parts.join(", "))
}

/// The names of a comparison's reports.
pub(crate) const REPORT_FILES: [&str; 4] =
    ["compare.txt", "compare.csv", "compare.json", "compare.html"];

/// Renders the contents of [`REPORT_FILES`].
pub(crate) fn render_files(report: &ComparisonReport<'_>) -> [String; 4] {
    [render_text(report), csv::render_csv(report), render_json(report), page::render_html(report)]
}

/// Renders all measurements as the contents of `compare.json`.
pub(crate) fn render_json(report: &ComparisonReport<'_>) -> String {
    let cells: Vec<Value> = report
        .results
        .cells
        .iter()
        .zip(&report.comparisons)
        .map(|(cell, comparisons)| {
            let mut value = codec::to_value(cell);
            value["beside"] = codec::to_value(&comparisons);
            value["after_write"] = codec::to_value(&stale_read_curve(cell));
            if cell.runs.iter().any(|run| !run.assertions.is_empty()) {
                value["assertions"] = codec::to_value(&cell.assertion_counts());
            }
            value
        })
        .collect();
    let Recommendation { setting, reason, notes, .. } = &report.recommendation;
    let limits = notes
        .iter()
        .cloned()
        .chain([report.account.describe_coverage()])
        .chain(report.account.describe_crashes());
    let limits: String = limits.map(|note| format!(" {}", to_sentence(&note))).collect();
    let mut value = json!({
        "account": codec::to_value(&report.account),
        "squall_compare": 1,
        "how": report.method,
        "use": codec::to_value(setting),
        "why": format!("{reason}.{}", limits.trim_end_matches('.')),
        "cells": cells,
        "scaling": codec::to_value(&report.results.scaling),
        "moved": codec::to_value(&report.key_movement),
    });
    let isolation = report.results.isolation();
    if !isolation.is_empty() {
        value["isolation"] = codec::to_value(&isolation);
    }
    format!("{value:#}\n")
}

/// Renders what a terminal shows by default: the overview, and then the recommendation.
pub(crate) fn render_brief(report: &ComparisonReport<'_>) -> String {
    let summary = summary::summarize(report).to_text(SummaryLength::Short);
    match isolation::summary_section(report) {
        Some(isolation) => format!("{}\n{summary}", isolation.to_text()),
        None => summary,
    }
}

/// Renders the recommendation, all tables and the deviations from theory.
pub(crate) fn render_text(report: &ComparisonReport<'_>) -> String {
    let cells = &report.results.cells;
    let mut sections = Vec::from_iter(isolation::summary_section(report));
    sections.push(SummarySection::new("").with_table(overview::overview_table(cells, None)));
    for (title, table) in report.detail_tables() {
        sections.push(SummarySection::new(title).with_table(table));
    }
    let examples: Vec<_> =
        cells.iter().filter_map(describe_example).map(SummaryLine::new).collect();
    if !examples.is_empty() {
        sections.push(SummarySection::new("Examples of the anomalies").with_lines(examples));
    }
    sections.extend(report.results.scaling.iter().map(scalability_section));
    let notes = footnotes(report);
    if !notes.is_empty() {
        sections.push(SummarySection::new("").with_lines(notes.into_iter().map(SummaryLine::new)));
    }
    ResultSummary { sections, ..summary::summarize(report) }.to_text(SummaryLength::Long)
}

/// Describes the anomaly in the run that was kept as the cell's example.
fn describe_example(cell: &ComparisonCell) -> Option<String> {
    let invalid = cell.runs.iter().filter(|run| run.violated == Some(true));
    let anomaly = invalid.chain(&cell.runs).find_map(|run| run.anomaly.as_ref())?;
    Some(escape_text(&format!("{}, {}: {anomaly}", cell.setting, cell.faults_label())))
}

/// Says why a run of `cell` was inconclusive, if one was.
fn describe_trouble(cell: &ComparisonCell) -> Option<String> {
    let (setting, faults, why) = (&cell.setting, cell.faults_label(), cell.trouble.as_ref()?);
    Some(escape_text(&format!("{setting} with faults {faults}: a run was inconclusive: {why}")))
}

/// Explains the `*` in the column `served`, once for each setting that has it.
fn unreached_rate_notes(cells: &[ComparisonCell]) -> Vec<String> {
    let note = |of_setting: &[ComparisonCell]| {
        let rate = of_setting.iter().find_map(ComparisonCell::unreached_rate)?;
        Some(format!(
            "* {}: even without faults, the clients sent only {:.0} of the requested {} operations \
             per second, which also lowers served under faults.",
            escape_text(&of_setting[0].setting),
            rate.sent,
            rate.requested,
        ))
    };
    by_configuration(cells).filter_map(note).collect()
}

/// Returns the recommendation as a sentence without a full stop.
fn recommendation_sentence(recommendation: &Recommendation) -> String {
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

fn scalability_section(scaling: &ClientScalingSeries) -> SummarySection {
    let titles = ["clients", "ops/s", "by USL", "Amdahl", "Gustafson", "mean ms", "by M/M/1"];
    let mut table = ReportTable::new(0, titles);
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
            format_number(Some(mean_ms.median)),
            format_number(fits.map(|fits| fits.predict_latency_ms(per_second.median))),
        ]);
    }
    let setting = escape_text(&scaling.setting);
    SummarySection::new(format!("Scaling of {setting} with the number of clients, without faults"))
        .with_table(table)
        .with_lines([SummaryLine::new(describe_scaling_fit(scaling))])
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

/// Returns the report's footnotes. They list measurements that contradict theory,
/// inconclusive runs, and how many keys move in a consistent-hashing ring.
fn footnotes(report: &ComparisonReport<'_>) -> Vec<String> {
    let mut notes = unreached_rate_notes(&report.results.cells);
    for (cell, comparisons) in report.results.cells.iter().zip(&report.comparisons) {
        let name = format!(
            "{} with faults {}",
            escape_text(&cell.setting),
            escape_text(cell.faults_label())
        );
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
        notes.extend(describe_trouble(cell));
    }
    notes.extend(report.key_movement.map(describe_key_movement));
    notes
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
