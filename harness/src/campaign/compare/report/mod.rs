//! Renders a comparison for the terminal: a recommendation followed by tables.
//!
//! [`csv`](mod@csv) and [`page`](mod@page) render the same data as CSV and HTML.

mod csv;
mod heat;
mod page;
mod pictures;
#[cfg(test)]
mod tests;

use std::fmt::Write;
use std::path::Path;

use serde_json::{Value, json};

pub(crate) use self::csv::csv;
pub(crate) use self::page::page;
use crate::campaign::compare::{
    Beside, Cell, Choice, Measured, Moved, POINTS_MIN, Played, Relation, Scaling, Span, after_write,
};
use crate::codec;
use crate::report::debug_build;
use crate::report::table::Table;
use crate::report::words::{COLUMNS, fixed_percent, plural, shown, wrapped};

/// The input for all output formats of a comparison.
pub(crate) struct Report<'a> {
    pub(crate) played: &'a Played,
    pub(crate) choice: &'a Choice,
    /// For each cell, its measured metrics and their predictions.
    pub(crate) beside: &'a [Vec<Beside>],
    pub(crate) moved: Option<Moved>,
    /// Summary of the method, such as `seed 7, 5 runs of 5 s each`.
    pub(crate) how: &'a str,
    /// The directory that the HTML report is written to.
    pub(crate) out: &'a Path,
}

impl Report<'_> {
    /// Returns a warning if any run used a debug build.
    fn debug_warning(&self) -> Option<&'static str> {
        let mut runs = self.played.cells.iter().flat_map(|cell| &cell.runs);
        runs.any(|run| run.debug_build).then_some(debug_build::WARNING)
    }
}

/// Renders all measurements as the contents of `compare.json`.
pub(crate) fn json(report: &Report<'_>) -> String {
    let cells: Vec<Value> = report
        .played
        .cells
        .iter()
        .zip(report.beside)
        .map(|(cell, beside)| {
            let mut value = codec::value(cell);
            value["beside"] = codec::value(&beside);
            value["after_write"] = codec::value(&after_write(cell));
            value
        })
        .collect();
    let value = json!({
        "squall_compare": 1,
        "how": report.how,
        "use": codec::value(&report.choice.setting),
        "why": report.choice.why,
        "cells": cells,
        "scaling": codec::value(&report.played.scaling),
        "moved": codec::value(&report.moved),
    });
    format!("{value:#}\n")
}

/// Renders the recommendation, the tables and the deviations from theory for a terminal.
pub(crate) fn text(report: &Report<'_>) -> String {
    let cells = &report.played.cells;
    let mut text = wrapped(&sentence(report.choice), "", "") + "\n";
    let is_marked = |place: usize| report.beside[place].iter().any(|it| it.parts);
    add(&mut text, cells, &MAIN, &|place, _| is_marked(place));
    text.push_str(
        "  failed: runs that were not linearizable; theory: is linearizability expected?\n  \
         stale: share of reads that definitely missed a newer write\n  read, write, p99: p50 and \
         p99 latency in ms (median over all runs)\n  served: share of the scheduled operations \
         that succeeded\n",
    );
    if cells.iter().any(|cell| cell.sum(|run| run.staleness.violations) > 0) {
        let is_wrong = |_, cell: &Cell| cell.sum(|run| run.staleness.violations) > 0;
        text.push_str("\nSeverity of the violations\n");
        let wrong: Vec<Cell> = cells.iter().filter(|cell| is_wrong(0, cell)).cloned().collect();
        add(&mut text, &wrong, &WRONG, &|_, _| false);
        text.push_str(
            "  per 10k: values whose reads fit no order of the writes, per 10 000 operations\n",
        );
        text.push_str(
            "  k: reads return one of the last k values; Δ: staleness in ms\n  lost: lost writes; \
             example: size of the smallest counterexample\n",
        );
        text.push_str("  own: read-your-writes violations; back: monotonic-reads violations\n");
    }
    text.push_str("\nOutages\n");
    add(&mut text, cells, &OUTAGES, &|_, _| false);
    text.push_str(
        "  outage: longest time without a response, in ms\n  available: share of the time without \
         an outage\n",
    );
    text.push_str("\nRecovery and overhead\n");
    add(&mut text, cells, &COSTS, &|_, _| false);
    text.push_str(
        "  first ok: ms from the start of a fault to the next successful operation\n  healed: ms \
         from the end of a fault to the next successful operation\n",
    );
    text.push_str("  in sync: ms from the end of the last fault until all replicas converged\n");
    report.played.scaling.iter().for_each(|scaling| add_scaling(&mut text, scaling));
    add_marks(&mut text, report);
    text.extend(report.debug_warning().map(|warning| format!("\n{}", wrapped(warning, "", ""))));
    text
}

/// Returns the recommendation as a sentence without a full stop.
pub(crate) fn sentence(choice: &Choice) -> String {
    match &choice.setting {
        Some(setting) => format!("Use {}: {}", shown(setting), shown(&choice.why)),
        None => {
            let mut why = shown(&choice.why);
            why.replace_range(..1, &why[..1].to_uppercase());
            why
        }
    }
}

/// A table column: its heading and the function that formats a cell's value.
type Column = (&'static str, fn(&Cell) -> String);

const MAIN: [Column; 8] = [
    ("failed", |cell| {
        let (broken, all) = cell.violations();
        format!("{broken} of {all}")
    }),
    ("theory", |cell| theory(cell).into()),
    ("stale", |cell| percent(cell.stale(), 2)),
    ("read", |cell| ms(cell.span(|run| run.read.map(|it| it.p50_ms)))),
    ("p99", |cell| ms(cell.span(|run| run.read.map(|it| it.p99_ms)))),
    ("write", |cell| ms(cell.span(|run| run.write.map(|it| it.p50_ms)))),
    ("p99", |cell| ms(cell.span(|run| run.write.map(|it| it.p99_ms)))),
    ("served", |cell| percent(cell.span(|run| run.served).map(|span| span.median), 0)),
];

const WRONG: [Column; 7] = [
    ("per 10k", |cell| number(cell.per_ten_thousand())),
    ("k", |cell| match cell.k() {
        Some("at least 3") => "3+".into(),
        k => k.unwrap_or("-").into(),
    }),
    ("Δ", |cell| ms(cell.span(|run| Some(run.staleness.delta_ms)))),
    ("lost", |cell| cell.sum(|run| run.staleness.lost_writes).to_string()),
    ("own", |cell| cell.sum(|run| run.staleness.read_your_writes).to_string()),
    ("back", |cell| cell.sum(|run| run.staleness.monotonic_reads).to_string()),
    ("example", |cell| {
        cell.witness().map_or_else(|| "-".into(), |it| format!("{} ops", it.operations))
    }),
];

const OUTAGES: [Column; 4] = [
    ("read outage", |cell| ms(cell.span(|run| run.read_outage_ms))),
    ("available", |cell| percent(figure(cell, |run| run.read_availability), 1)),
    ("write outage", |cell| ms(cell.span(|run| run.write_outage_ms))),
    ("available", |cell| percent(figure(cell, |run| run.write_availability), 1)),
];

const COSTS: [Column; 6] = [
    ("first ok", |cell| ms(cell.span(|run| run.outage_ms))),
    ("healed", |cell| ms(cell.span(|run| run.after_heal_ms))),
    ("in sync", |cell| ms(cell.span(|run| run.converged_ms))),
    ("crashed", |cell| cell.runs.iter().map(|run| run.crashed).max().unwrap_or(0).to_string()),
    ("messages/op", |cell| number(figure(cell, |run| run.messages_per_operation))),
    ("fsyncs/op", |cell| number(figure(cell, |run| run.fsyncs_per_operation))),
];

fn figure(cell: &Cell, of: fn(&Measured) -> Option<f64>) -> Option<f64> {
    cell.span(of).map(|span| span.median)
}

fn theory(cell: &Cell) -> &'static str {
    match cell.theory.linearizable {
        Some(true) => "holds",
        Some(false) => "may fail",
        None => "-",
    }
}

fn percent(share: Option<f64>, digits: usize) -> String {
    share.map_or_else(|| "-".into(), |share| fixed_percent(share, digits))
}

fn number(value: Option<f64>) -> String {
    match value {
        Some(value) if value.is_infinite() => "never".into(),
        Some(value) if value >= 1_000.0 => format!("{value:.0}"),
        Some(value) => format!("{value:.1}"),
        None => "-".into(),
    }
}

fn ms(span: Option<Span>) -> String {
    number(span.map(|span| span.median))
}

/// Appends a table with one row per cell. If it is too wide, settings become subheadings.
fn add(
    text: &mut String,
    cells: &[Cell],
    columns: &[Column],
    is_marked: &dyn Fn(usize, &Cell) -> bool,
) {
    let titles = || columns.iter().map(|(title, _)| *title);
    let mut wide = Table::new(2, ["setting", "faults"].into_iter().chain(titles()));
    let mut narrow = Table::new(1, ["faults"].into_iter().chain(titles()));
    for (place, cell) in cells.iter().enumerate() {
        let mark = if is_marked(place, cell) { " ≠" } else { "" };
        let mut values: Vec<String> = columns.iter().map(|(_, value)| value(cell)).collect();
        if let Some(last) = values.last_mut() {
            last.push_str(mark);
        }
        let names = [shown(&cell.setting), shown(&cell.faults)];
        narrow.row([names[1].clone()].into_iter().chain(values.clone()));
        wide.row(names.into_iter().chain(values));
    }
    let lines = wide.lines();
    if lines.iter().all(|line| line.chars().count() <= COLUMNS) {
        lines.iter().for_each(|line| {
            let _ = writeln!(text, "{line}");
        });
        return;
    }
    let lines = narrow.lines();
    let _ = writeln!(text, "  {}", lines[0]);
    for (place, line) in lines[1..].iter().enumerate() {
        if place == 0 || cells[place - 1].setting != cells[place].setting {
            let _ = writeln!(text, "{}", shown(&cells[place].setting));
        }
        let _ = writeln!(text, "  {line}");
    }
}

fn add_scaling(text: &mut String, scaling: &Scaling) {
    let _ = writeln!(
        text,
        "\nScaling of {} with the number of clients, without faults",
        shown(&scaling.setting)
    );
    let titles = ["clients", "ops/s", "by USL", "Amdahl", "Gustafson", "mean ms", "by M/M/1"];
    let mut table = Table::new(0, titles);
    for clients in scaling.loads() {
        let Some((per_second, mean_ms)) = scaling.with(clients) else { continue };
        let fits = scaling.fits.as_ref();
        let laws = fits.map(|fits| fits.per_second(clients));
        let law = |place: usize| whole(laws.map(|laws| laws[place]));
        table.row([
            clients.to_string(),
            whole(Some(per_second.median)),
            law(0),
            law(1),
            law(2),
            ms(Some(mean_ms)),
            number(fits.map(|fits| fits.mean_ms(per_second.median))),
        ]);
    }
    table.lines().iter().for_each(|line| {
        let _ = writeln!(text, "{line}");
    });
    text.push_str(&wrapped(&law(scaling), "", "  "));
}

/// Describes the Universal Scalability Law fit, or why there is none.
fn law(scaling: &Scaling) -> String {
    let Some(fits) = &scaling.fits else {
        return format!(
            "no scaling law was fitted, because that needs at least {POINTS_MIN} client counts"
        );
    };
    let best = match fits.best_clients {
        Some(clients) => format!("throughput peaks at {clients:.0} clients"),
        None => "adding clients never reduces throughput".into(),
    };
    format!(
        "Universal Scalability Law fit: contention σ = {:.3}, coherency cost κ = {:.5}; {best}",
        fits.sigma.max(0.0),
        fits.kappa.max(0.0),
    )
}

fn whole(value: Option<f64>) -> String {
    value.map_or_else(|| "-".into(), |value| format!("{value:.0}"))
}

/// Appends notes on deviations from theory, inconclusive runs and key movement in the hash ring.
fn add_marks(text: &mut String, report: &Report<'_>) {
    let mut notes = Vec::new();
    for (cell, beside) in report.played.cells.iter().zip(report.beside) {
        let name = format!("{} with faults {}", shown(&cell.setting), shown(&cell.faults));
        if cell.parts_from_theory() {
            let example = shown(cell.example.as_deref().unwrap_or("no run directory was kept"));
            let said = format!(
                "≠ {name}: theory predicts linearizability, but a run violated it, so either the \
                 theory or the store is wrong: {example}"
            );
            notes.push(said);
        }
        for figure in beside.iter().filter(|it| it.parts && it.predicted != 0.0) {
            notes.push(format!("≠ {name}: {}", said(figure)));
        }
        if let Some(trouble) = &cell.trouble {
            let said = format!("{name}: a run was inconclusive: {}", shown(trouble));
            notes.push(said);
        }
    }
    notes.extend(report.moved.map(moved_sentence));
    if !notes.is_empty() {
        text.push('\n');
        text.extend(notes.iter().map(|note| wrapped(note, "", "  ")));
    }
}

/// Maps a metric or category name from `compare.json` to its wording in reports.
fn describe(name: &str) -> &str {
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
fn said(figure: &Beside) -> String {
    let relation = match figure.relation {
        Relation::AtMost => "at most",
        Relation::About => "about",
    };
    let (measured, predicted) = values(figure);
    format!(
        "{}: measured {measured}, but theory predicts {relation} {predicted}",
        describe(figure.what)
    )
}

/// Formats the measured and the predicted value, as milliseconds or as percentages.
fn values(figure: &Beside) -> (String, String) {
    let value = |value: f64| match figure.what.ends_with("ms") {
        true => number(Some(value)),
        false => percent(Some(value), 2),
    };
    (value(figure.measured), value(figure.predicted))
}

fn moved_sentence(moved: Moved) -> String {
    let (join, leave) = moved.at_best();
    format!(
        "When a node joins a hash ring of {}, {:.1} % of all key replicas move to it (ideal: \
         {:.1} %). When a node leaves, {:.1} % move (ideal: {:.1} %)",
        plural(moved.nodes.into(), "node"),
        moved.joins * 100.0,
        join * 100.0,
        moved.leaves * 100.0,
        leave * 100.0,
    )
}
