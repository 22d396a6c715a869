//! Renders a comparison as CSV, with one row per setting and fault profile.

use std::fmt::Write;

use super::ComparisonReport;
use super::columns::{n_anomalous_runs, n_failover_runs};
use crate::jobs::compare::ComparisonCell;
use crate::jobs::compare::combinations::format_guarantees;
use crate::jobs::compare::results::account_of;
use crate::jobs::measure::RunMeasurements;

/// A CSV column: its name and the function that formats a cell's value.
type CsvColumn = (&'static str, fn(&ComparisonCell) -> String);

fn format_float(value: Option<f64>) -> String {
    value.map_or_else(String::new, |value| format!("{value:.6}"))
}

fn format_median(
    cell: &ComparisonCell,
    metric: impl Fn(&RunMeasurements) -> Option<f64>,
) -> String {
    format_float(cell.metric_range(metric).map(|span| span.median))
}

const COLUMNS: [CsvColumn; 48] = [
    ("setting", |cell| cell.setting.clone()),
    ("faults", |cell| cell.faults_label().to_owned()),
    ("runs", |cell| cell.count_violating_and_conclusive_runs().1.to_string()),
    ("violations", |cell| cell.count_violating_and_conclusive_runs().0.to_string()),
    ("rate_from", |cell| format_float(Some(cell.violation_rate_interval().0))),
    ("rate_to", |cell| format_float(Some(cell.violation_rate_interval().1))),
    ("theory_linearizable", |cell| format_bool(cell.theory.linearizable)),
    ("theory_fresh", |cell| format_bool(cell.theory.fresh)),
    ("reads_survive", |cell| cell.theory.reads_survive.to_string()),
    ("writes_survive", |cell| cell.theory.writes_survive.to_string()),
    ("disks_survive", |cell| cell.theory.disks_survive.to_string()),
    ("stale_at_most", |cell| format_float(cell.theory.stale_at_most)),
    ("operations", |cell| cell.sum_over_runs(|run| run.operations).to_string()),
    ("per_10000", |cell| format_float(cell.violations_per_10k_ops())),
    ("witness_operations", |cell| {
        cell.smallest_witness().map_or_else(String::new, |proof| proof.operations.to_string())
    }),
    ("reads", |cell| cell.sum_over_runs(|run| run.staleness.reads).to_string()),
    ("stale_reads", |cell| cell.sum_over_runs(|run| run.staleness.stale_reads).to_string()),
    ("stale", |cell| format_float(cell.stale_read_share())),
    ("most_missed", |cell| {
        cell.runs.iter().map(|run| run.staleness.missed.len()).max().unwrap_or(0).to_string()
    }),
    ("k", |cell| cell.worst_k_atomicity().unwrap_or_default().to_owned()),
    ("delta_ms", |cell| format_max(cell, |run| run.staleness.delta_ms)),
    ("gamma_ms", |cell| format_max(cell, |run| run.staleness.gamma_ms)),
    ("lost_writes", |cell| cell.lost_writes().to_string()),
    ("impossible_reads", |cell| {
        cell.sum_over_runs(|run| run.staleness.impossible_reads).to_string()
    }),
    ("read_your_writes", |cell| {
        cell.sum_over_runs(|run| run.staleness.read_your_writes).to_string()
    }),
    ("monotonic_reads", |cell| cell.sum_over_runs(|run| run.staleness.monotonic_reads).to_string()),
    ("monotonic_writes", |cell| {
        cell.sum_over_runs(|run| run.staleness.monotonic_writes).to_string()
    }),
    ("writes_follow_reads", |cell| {
        cell.sum_over_runs(|run| run.staleness.writes_follow_reads).to_string()
    }),
    ("read_p50_ms", |cell| format_median(cell, |run| run.read.map(|it| it.p50_ms))),
    ("read_p99_ms", |cell| format_median(cell, |run| run.read.map(|it| it.p99_ms))),
    ("read_p999_ms", |cell| format_median(cell, |run| run.read.map(|it| it.p999_ms))),
    ("write_p50_ms", |cell| format_median(cell, |run| run.write.map(|it| it.p50_ms))),
    ("write_p99_ms", |cell| format_median(cell, |run| run.write.map(|it| it.p99_ms))),
    ("write_p999_ms", |cell| format_median(cell, |run| run.write.map(|it| it.p999_ms))),
    ("served", |cell| format_median(cell, |run| run.served)),
    ("served_reads", |cell| format_median(cell, |run| run.served_reads)),
    ("served_writes", |cell| format_median(cell, |run| run.served_writes)),
    ("outage_ms", |cell| format_median(cell, |run| run.outage_ms)),
    ("after_heal_ms", |cell| format_median(cell, |run| run.after_heal_ms)),
    ("converged_ms", |cell| format_median(cell, |run| run.converged_ms)),
    ("crashed", |cell| cell.runs.iter().map(|run| run.crashed).max().unwrap_or(0).to_string()),
    ("messages_per_operation", |cell| format_median(cell, |run| run.messages_per_operation)),
    ("fsyncs_per_operation", |cell| format_median(cell, |run| run.fsyncs_per_operation)),
    ("example", |cell| cell.example.clone().unwrap_or_default()),
    ("read_outage_ms", |cell| format_median(cell, |run| run.read_outage_ms)),
    ("write_outage_ms", |cell| format_median(cell, |run| run.write_outage_ms)),
    ("read_availability", |cell| format_median(cell, |run| run.read_availability)),
    ("write_availability", |cell| format_median(cell, |run| run.write_availability)),
];

/// The columns that the file has only for settings.
const SETTINGS_COLUMNS: [CsvColumn; 3] = [
    ("promises", |cell| {
        cell.combination.iter().map(|it| format_guarantees(&it.promises)).collect()
    }),
    ("anomaly_runs", |cell| n_anomalous_runs(cell).to_string()),
    ("failover_runs", |cell| n_failover_runs(cell).to_string()),
];

fn format_max(cell: &ComparisonCell, metric: fn(&RunMeasurements) -> f64) -> String {
    format_float(cell.runs.iter().map(metric).reduce(f64::max))
}

fn format_bool(value: Option<bool>) -> String {
    value.map_or_else(String::new, |value| value.to_string())
}

/// Extracts N, R or W from a setting name such as `N=3 R=2 W=1` or `quorum --r 2`; empty if absent.
fn parse_n_r_or_w(cell: &ComparisonCell, letter: char) -> String {
    let lower = letter.to_ascii_lowercase();
    let tokens: Vec<&str> = cell.setting.split([' ', '=']).collect();
    let named = [letter.to_string(), format!("--{lower}")];
    let found = tokens.windows(2).find(|pair| named.iter().any(|letter| letter == pair[0]));
    let value = found.map(|pair| pair[1].trim_end_matches(','));
    value.filter(|value| value.parse::<u32>().is_ok()).unwrap_or_default().to_owned()
}

/// Renders the comparison as CSV. Each row has all metrics, the names of the metrics that deviate
/// from their prediction, and the quorum parameters N, R and W.
pub(super) fn render_csv(report: &ComparisonReport<'_>) -> String {
    let more = if report.compares_settings() { &SETTINGS_COLUMNS[..] } else { &[] };
    let names: Vec<&str> = COLUMNS
        .iter()
        .map(|(name, _)| *name)
        .chain(["parts", "n", "r", "w", "unseen_writes"])
        .chain(more.iter().map(|(name, _)| *name))
        .chain(["answered", "faults_tested", "job"])
        .collect();
    let mut text = names.join(",") + "\n";
    for (cell, comparisons) in report.results.cells.iter().zip(&report.comparisons) {
        let deviating: Vec<&str> =
            comparisons.iter().filter(|it| it.parts).map(|it| it.what).collect();
        let fields = COLUMNS.iter().map(|(_, value)| value(cell));
        let numbers = ['N', 'R', 'W'].map(|name| parse_n_r_or_w(cell, name));
        let unseen = cell.sum_over_runs(|run| run.staleness.unseen_writes).to_string();
        let fields = fields.chain([deviating.join("; ")]).chain(numbers).chain([unseen]);
        let fields = fields.chain(more.iter().map(|(_, value)| value(cell)));
        let fields = fields.chain([
            format_median(cell, |run| run.answered),
            account_of([cell]).list_tested().unwrap_or_default(),
            report.account.describe_interruption().unwrap_or_else(|| "finished".into()),
        ]);
        let fields: Vec<String> = fields.map(|field| encode_field(&field)).collect();
        let _ = writeln!(text, "{}", fields.join(","));
    }
    text
}

/// Quotes a field as RFC 4180 requires. Text that a spreadsheet would evaluate as a formula gets a
/// leading apostrophe; numbers stay as they are.
fn encode_field(text: &str) -> String {
    let is_number = !text.starts_with('+') && text.parse().is_ok_and(f64::is_finite);
    let is_formula =
        text.starts_with(['\t', '\r']) || text.trim_start().starts_with(['=', '+', '-', '@']);
    let text = if is_formula && !is_number { format!("'{text}") } else { text.to_owned() };
    // Some spreadsheets also split at semicolons and tabs.
    if text.contains([',', '"', '\n', '\r', ';', '\t']) {
        format!("\"{}\"", text.replace('"', "\"\""))
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formulas_stay_text_and_numbers_stay_numbers() {
        for (text, field) in [
            ("=1+1.toml", "'=1+1.toml"),
            ("+a", "'+a"),
            ("-1+2", "'-1+2"),
            ("-inf", "'-inf"),
            (" @SUM(1,2)", "\"' @SUM(1,2)\""),
            ("\t1", "\"'\t1\""),
            ("\r1", "\"'\r1\""),
            ("a;=1", "\"a;=1\""),
            ("-0.500000", "-0.500000"),
            ("N=3", "N=3"),
        ] {
            assert_eq!(encode_field(text), field);
        }
    }
}
