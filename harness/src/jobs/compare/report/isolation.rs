//! The table of the isolation that each configuration really gave.

use std::collections::BTreeSet;
use std::path::Path;

use maud::{Html, html};

use super::ComparisonReport;
use crate::jobs::compare::isolation::MeasuredIsolation;
use crate::report::links::run_links;
use crate::report::result_summary::{SummaryLine, SummarySection};
use crate::report::table::{ReportTable, TableCell, TableCellStyle};
use crate::support::console::formatting::escape_text;

/// The levels that get a row.
const LEVELS: [&str; 6] = ["pl-2", "statement", "si", "rr", "ser", "strong-ser"];

const LEGEND: [&str; 3] = [
    "violate: groups of rows (about 50 transactions each) that violate the model",
    "anomalies: how often each was the smallest counterexample in a sample of the groups",
    "strongest: the strongest model that held in all groups; `strong-` adds real-time order",
];

fn label(measured: &MeasuredIsolation) -> String {
    match measured.faults.as_str() {
        "none" => escape_text(&measured.setting),
        faults => escape_text(&format!("{}, {faults}", measured.setting)),
    }
}

/// Introduces the example run of a configuration.
fn describe_example(measured: &MeasuredIsolation) -> String {
    match measured.failed_runs.0 {
        0 => format!("{} allowed an anomaly", label(measured)),
        _ => format!("{} violated its promise", label(measured)),
    }
}

/// Returns the title of each row, and its value for each configuration.
fn rows(all: &[MeasuredIsolation]) -> Vec<(String, Vec<String>)> {
    let row = |title: &str, value: &dyn Fn(&MeasuredIsolation) -> String| {
        (title.to_owned(), all.iter().map(value).collect::<Vec<_>>())
    };
    let or_none = |text: String| if text.is_empty() { "none".into() } else { text };
    let mut rows = vec![
        row("promises", &|it| it.promises.clone().unwrap_or_else(|| "-".into())),
        row("failed runs", &|it| format!("{} of {}", it.failed_runs.0, it.failed_runs.1)),
        row("strongest", &|it| or_none(it.strongest.join(", "))),
        row("groups", &|it| it.levels.first().map_or(0, |it| it.groups).to_string()),
    ];
    rows.extend(LEVELS.map(|level| {
        row(&format!("violate {level}"), &|it| {
            let tallies = it.levels.iter().filter(|tally| tally.level == level);
            let texts = tallies.map(|tally| match tally.undecided {
                0 => tally.violated.to_string(),
                open => format!("{} ({open} undecided)", tally.violated),
            });
            texts.collect()
        })
    }));
    let names: BTreeSet<&str> =
        all.iter().flat_map(|it| it.anomalies.keys().map(String::as_str)).collect();
    let count =
        |it: &MeasuredIsolation, name| it.anomalies.get(name).map_or("-".into(), usize::to_string);
    rows.extend(names.into_iter().map(|name| row(name, &|it| count(it, name))));
    rows
}

/// Returns the table, with a column for each configuration.
fn table(all: &[MeasuredIsolation], headings: impl Iterator<Item = String>) -> ReportTable {
    let mut table = ReportTable::new(1, [String::new()].into_iter().chain(headings));
    for (title, values) in rows(all) {
        let title = TableCell::styled(title, TableCellStyle::Heading);
        table.add_row([title].into_iter().chain(values.into_iter().map(TableCell::new)));
    }
    table
}

/// Returns the table for a terminal, where the configurations have numbers, if there is any.
pub(super) fn summary_section(report: &ComparisonReport<'_>) -> Option<SummarySection> {
    let all = report.results.isolation();
    let unmeasured = report.results.unmeasured_isolation();
    if all.is_empty() && unmeasured.is_empty() {
        return None;
    }
    let line = |text: String| SummaryLine::new(text).nested();
    let mut section = SummarySection::new("Isolation, measured with the workload sql");
    if !all.is_empty() {
        let labels = (1..).zip(&all).map(|(number, it)| format!("[{number}] {}", label(it)));
        let numbers = (1..=all.len()).map(|number| format!("[{number}]"));
        section = section
            .with_lines(labels.map(line))
            .with_nested_table(table(&all, numbers))
            .with_lines(LEGEND.map(String::from).map(line));
    }
    let mut notes = Vec::new();
    for measured in all.iter().filter(|it| it.failed_runs.0 > 0) {
        let run = escape_text(measured.example.as_deref().unwrap_or_default());
        notes.push(format!("{}: {run}", describe_example(measured)));
    }
    notes.extend(unmeasured.iter().map(|it| escape_text(&format!("not measured: {it}"))));
    Some(section.with_lines(notes.into_iter().map(line)))
}

pub(super) fn section(report: &ComparisonReport<'_>) -> Html {
    let all = &report.results.isolation();
    html! {
        @if !all.is_empty() {
            (table(all, all.iter().map(label)).to_html())
            p.note { (LEGEND.join(". ")) "." }
        }
        @for (measured, run) in all.iter().filter_map(|it| Some((it, it.example.as_ref()?))) {
            p.links { span { (describe_example(measured)) "." } (run_links(report.out, Path::new(run))) }
        }
        @for why in &report.results.unmeasured_isolation() {
            p.note { "Not measured: " (escape_text(why)) "." }
        }
    }
}
