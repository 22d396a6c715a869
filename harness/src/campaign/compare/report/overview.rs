//! The table with which a comparison begins: what each configuration can lose, and what it costs.

use super::columns::{format_count, format_number};
use super::table::{ComparisonRow, ComparisonTable, MISSING};
use crate::campaign::compare::cell::by_configuration;
use crate::campaign::compare::conclusion::PowerOutcome;
use crate::campaign::compare::results::account_of;
use crate::campaign::compare::{ComparisonCell, MetricRange, RunMeasurements};

/// Returns the table, with one row per configuration.
pub(super) fn overview_table(cells: &[ComparisonCell]) -> ComparisonTable {
    let mut labels: Vec<&str> = Vec::new();
    for label in cells.iter().map(ComparisonCell::faults_label) {
        labels.extend((!labels.contains(&label)).then_some(label));
    }
    let lost_column = |label: &&str| {
        let mut rows = cells.iter().filter(|cell| cell.faults_label() == *label);
        let legend = match account_of(rows.clone()).list_tested() {
            _ if rows.any(|cell| cell.power.is_some()) => {
                "lost writes if all nodes lose power".into()
            }
            Some(families) => format!("lost writes under {families}"),
            None if *label == "none" => "lost writes without faults".into(),
            None => format!("lost writes under {label}"),
        };
        (format!("lost:{label}"), legend)
    };
    let column = |(title, legend): (&str, &str)| (title.to_owned(), legend.to_owned());
    let mut columns = vec![column(("failed", "runs with a violation"))];
    columns.extend(labels.iter().map(lost_column));
    columns.extend(
        [
            ("stale", "stale reads"),
            ("read", "p50 read latency without faults, in ms"),
            ("write", "p50 write latency without faults, in ms"),
            ("outage", "longest outage of reads/writes, in ms"),
        ]
        .map(column),
    );
    ComparisonTable::new(
        columns,
        by_configuration(cells).map(|it| overview_row(it, &labels)).collect(),
    )
}

fn overview_row(cells: &[ComparisonCell], labels: &[&str]) -> ComparisonRow {
    let claimed = || cells.iter().filter(|cell| cell.is_claimed());
    let counts = claimed().map(ComparisonCell::count_violating_and_conclusive_runs);
    let (n_failed, n_runs) = counts.fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
    let power = PowerOutcome::from_cells(cells);
    let lost = |label: &&str| match cells.iter().find(|cell| cell.faults_label() == *label) {
        Some(cell) => match format_count(&[cell], |run| run.staleness.lost_writes) {
            count if count != MISSING => cell.lost_writes().to_string(),
            _ if cell.power.is_some() && power == PowerOutcome::Anomaly => "anomaly".into(),
            missing => missing,
        },
        None => MISSING.into(),
    };
    let calm = cells.iter().find(|cell| cell.faults == "none" && cell.n_conclusive_runs() > 0);
    let latency = |metric: fn(&RunMeasurements) -> Option<f64>| {
        format_number(calm.and_then(|cell| cell.metric_range(metric)).map(|range| range.median))
    };
    let outage = |metric: fn(&RunMeasurements) -> Option<f64>| {
        let ranges = cells
            .iter()
            .filter(|cell| cell.power.is_none())
            .filter_map(|cell| cell.metric_range(metric));
        ranges.map(|range: MetricRange| range.most).reduce(f64::max).map(|ms| format!("{ms:.0}"))
    };
    let mut values = vec![format!("{n_failed} of {n_runs}")];
    values.extend(labels.iter().map(lost));
    values.extend([
        format_count(&claimed().collect::<Vec<_>>(), |run| run.staleness.stale_reads),
        latency(|run| run.read.map(|it| it.p50_ms)),
        latency(|run| run.write.map(|it| it.p50_ms)),
        match [outage(|run| run.read_outage_ms), outage(|run| run.write_outage_ms)] {
            [None, None] => MISSING.into(),
            both => both.map(|ms| ms.unwrap_or(MISSING.into())).join("/"),
        },
    ]);
    let is_lossy = |it: &&ComparisonCell| {
        it.lost_writes() > 0 || it.power.is_some() && power == PowerOutcome::Anomaly
    };
    let lossy = cells.iter().filter(is_lossy).map(|it| format!("lost:{}", it.faults_label()));
    let wrong_columns = lossy.chain((n_failed > 0).then(|| "failed".to_owned())).collect();
    ComparisonRow {
        setting: cells[0].setting.clone(),
        faults: None,
        values,
        wrong_columns,
        deviates: false,
    }
}
