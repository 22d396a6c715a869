//! Renders a comparison as CSV, with one row per setting and fault profile.

use std::fmt::Write;

use super::Report;
use crate::campaign::compare::{Cell, Measured};

/// A CSV column: its name and the function that formats a cell's value.
type Column = (&'static str, fn(&Cell) -> String);

fn real(value: Option<f64>) -> String {
    value.map_or_else(String::new, |value| format!("{value:.6}"))
}

fn median(cell: &Cell, figure: impl Fn(&Measured) -> Option<f64>) -> String {
    real(cell.span(figure).map(|span| span.median))
}

const COLUMNS: [Column; 48] = [
    ("setting", |cell| quoted(&cell.setting)),
    ("faults", |cell| quoted(&cell.faults)),
    ("runs", |cell| cell.violations().1.to_string()),
    ("violations", |cell| cell.violations().0.to_string()),
    ("rate_from", |cell| real(Some(cell.rate().0))),
    ("rate_to", |cell| real(Some(cell.rate().1))),
    ("theory_linearizable", |cell| truth(cell.theory.linearizable)),
    ("theory_fresh", |cell| truth(cell.theory.fresh)),
    ("reads_survive", |cell| cell.theory.reads_survive.to_string()),
    ("writes_survive", |cell| cell.theory.writes_survive.to_string()),
    ("disks_survive", |cell| cell.theory.disks_survive.to_string()),
    ("stale_at_most", |cell| real(cell.theory.stale_at_most)),
    ("operations", |cell| cell.sum(|run| run.operations).to_string()),
    ("per_10000", |cell| real(cell.per_ten_thousand())),
    ("witness_operations", |cell| {
        cell.witness().map_or_else(String::new, |proof| proof.operations.to_string())
    }),
    ("reads", |cell| cell.sum(|run| run.staleness.reads).to_string()),
    ("stale_reads", |cell| cell.sum(|run| run.staleness.stale_reads).to_string()),
    ("stale", |cell| real(cell.stale())),
    ("most_missed", |cell| {
        cell.runs.iter().map(|run| run.staleness.missed.len()).max().unwrap_or(0).to_string()
    }),
    ("k", |cell| cell.k().unwrap_or_default().to_owned()),
    ("delta_ms", |cell| worst(cell, |run| run.staleness.delta_ms)),
    ("gamma_ms", |cell| worst(cell, |run| run.staleness.gamma_ms)),
    ("lost_writes", |cell| cell.sum(|run| run.staleness.lost_writes).to_string()),
    ("impossible_reads", |cell| cell.sum(|run| run.staleness.impossible_reads).to_string()),
    ("read_your_writes", |cell| cell.sum(|run| run.staleness.read_your_writes).to_string()),
    ("monotonic_reads", |cell| cell.sum(|run| run.staleness.monotonic_reads).to_string()),
    ("monotonic_writes", |cell| cell.sum(|run| run.staleness.monotonic_writes).to_string()),
    ("writes_follow_reads", |cell| cell.sum(|run| run.staleness.writes_follow_reads).to_string()),
    ("read_p50_ms", |cell| median(cell, |run| run.read.map(|it| it.p50_ms))),
    ("read_p99_ms", |cell| median(cell, |run| run.read.map(|it| it.p99_ms))),
    ("read_p999_ms", |cell| median(cell, |run| run.read.map(|it| it.p999_ms))),
    ("write_p50_ms", |cell| median(cell, |run| run.write.map(|it| it.p50_ms))),
    ("write_p99_ms", |cell| median(cell, |run| run.write.map(|it| it.p99_ms))),
    ("write_p999_ms", |cell| median(cell, |run| run.write.map(|it| it.p999_ms))),
    ("served", |cell| median(cell, |run| run.served)),
    ("served_reads", |cell| median(cell, |run| run.served_reads)),
    ("served_writes", |cell| median(cell, |run| run.served_writes)),
    ("outage_ms", |cell| median(cell, |run| run.outage_ms)),
    ("after_heal_ms", |cell| median(cell, |run| run.after_heal_ms)),
    ("converged_ms", |cell| median(cell, |run| run.converged_ms)),
    ("crashed", |cell| cell.runs.iter().map(|run| run.crashed).max().unwrap_or(0).to_string()),
    ("messages_per_operation", |cell| median(cell, |run| run.messages_per_operation)),
    ("fsyncs_per_operation", |cell| median(cell, |run| run.fsyncs_per_operation)),
    ("example", |cell| quoted(cell.example.as_deref().unwrap_or_default())),
    ("read_outage_ms", |cell| median(cell, |run| run.read_outage_ms)),
    ("write_outage_ms", |cell| median(cell, |run| run.write_outage_ms)),
    ("read_availability", |cell| median(cell, |run| run.read_availability)),
    ("write_availability", |cell| median(cell, |run| run.write_availability)),
];

fn worst(cell: &Cell, figure: fn(&Measured) -> f64) -> String {
    real(cell.span(|run| Some(figure(run))).map(|span| span.most))
}

fn truth(value: Option<bool>) -> String {
    value.map_or_else(String::new, |value| value.to_string())
}

/// Extracts N, R or W from a setting name such as `N=3 R=2 W=1` or `quorum --r 2`; empty if absent.
fn number(cell: &Cell, name: char) -> String {
    let lower = name.to_ascii_lowercase();
    let words: Vec<&str> = cell.setting.split([' ', '=']).collect();
    let named = [name.to_string(), format!("--{lower}")];
    let found = words.windows(2).find(|pair| named.iter().any(|name| name == pair[0]));
    let value = found.map(|pair| pair[1].trim_end_matches(','));
    value.filter(|value| value.parse::<u32>().is_ok()).unwrap_or_default().to_owned()
}

/// Renders the CSV: all metrics, then the names of those that deviate from theory, then N, R and W.
pub(crate) fn csv(report: &Report<'_>) -> String {
    let names: Vec<&str> =
        COLUMNS.iter().map(|(name, _)| *name).chain(["parts", "n", "r", "w"]).collect();
    let mut text = names.join(",") + "\n";
    for (cell, beside) in report.played.cells.iter().zip(report.beside) {
        let parts: Vec<&str> = beside.iter().filter(|it| it.parts).map(|it| it.what).collect();
        let fields = COLUMNS.iter().map(|(_, value)| value(cell));
        let numbers = ['N', 'R', 'W'].map(|name| number(cell, name));
        let fields = fields.chain([quoted(&parts.join("; "))]).chain(numbers);
        let fields: Vec<String> = fields.collect();
        let _ = writeln!(text, "{}", fields.join(","));
    }
    text
}

/// Quotes a field as RFC 4180 requires.
fn quoted(text: &str) -> String {
    if text.contains([',', '"', '\n']) {
        format!("\"{}\"", text.replace('"', "\"\""))
    } else {
        text.to_owned()
    }
}
