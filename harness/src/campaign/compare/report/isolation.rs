//! The table of the isolation that each configuration really gave.

use std::collections::BTreeSet;
use std::path::Path;

use maud::{Markup, html};

use super::ComparisonReport;
use crate::campaign::compare::isolation::MeasuredIsolation;
use crate::report::formatting::{escape_text, wrap_text};
use crate::report::links::run_links;
use crate::report::table::TextTable;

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

/// Appends the table, with one numbered column for each configuration.
pub(super) fn append_text(text: &mut String, report: &ComparisonReport<'_>) {
    let (all, unmeasured) = (&report.results.isolation(), &report.results.unmeasured_isolation());
    if all.is_empty() && unmeasured.is_empty() {
        return;
    }
    text.push_str("Isolation, measured with the workload sql\n");
    for (number, measured) in (1..).zip(all) {
        text.push_str(&wrap_text(&format!("[{number}] {}", label(measured)), "  ", "      "));
    }
    if !all.is_empty() {
        let numbers: Vec<String> = (1..=all.len()).map(|it| format!("[{it}]")).collect();
        let mut table =
            TextTable::new(1, [""].into_iter().chain(numbers.iter().map(String::as_str)));
        for (title, values) in rows(all) {
            table.add_row(std::iter::once(title).chain(values));
        }
        text.extend(table.to_lines().iter().map(|line| format!("  {line}\n")));
        text.extend(LEGEND.map(|line| wrap_text(line, "  ", "    ")));
    }
    for measured in all.iter().filter(|it| it.failed_runs.0 > 0) {
        let run = escape_text(measured.example.as_deref().unwrap_or_default());
        text.push_str(&wrap_text(&format!("{}: {run}", describe_example(measured)), "  ", "    "));
    }
    text.extend(
        unmeasured
            .iter()
            .map(|it| wrap_text(&escape_text(&format!("not measured: {it}")), "  ", "    ")),
    );
    text.push('\n');
}

pub(super) fn section(report: &ComparisonReport<'_>) -> Markup {
    let all = &report.results.isolation();
    html! {
        @if !all.is_empty() {
            div.panel { table {
                thead { tr { th {} @for measured in all { th scope="col" { (label(measured)) } } } }
                tbody { @for (title, values) in rows(all) {
                    tr { th scope="row" { (title) } @for value in values { td { (value) } } }
                } }
            } }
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
