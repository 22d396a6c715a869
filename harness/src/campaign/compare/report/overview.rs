//! The table of the writes that each configuration lost under each set of faults.

use super::columns::format_count;
use super::table::{ComparisonRow, ComparisonTable, MISSING};
use crate::campaign::compare::ComparisonCell;
use crate::campaign::compare::cell::by_configuration;
use crate::campaign::compare::conclusion::PowerOutcome;
use crate::campaign::compare::results::account_of;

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
    let columns = labels.iter().map(lost_column).collect();
    ComparisonTable::new(
        columns,
        by_configuration(cells).map(|it| overview_row(it, &labels)).collect(),
    )
}

fn overview_row(cells: &[ComparisonCell], labels: &[&str]) -> ComparisonRow {
    let power = PowerOutcome::from_cells(cells);
    let lost = |label: &&str| match cells.iter().find(|cell| cell.faults_label() == *label) {
        Some(cell) => match format_count(&[cell], |run| run.staleness.lost_writes) {
            count if count != MISSING => cell.lost_writes().to_string(),
            _ if cell.power.is_some() && power == PowerOutcome::Anomaly => "anomaly".into(),
            missing => missing,
        },
        None => MISSING.into(),
    };
    let values = labels.iter().map(lost).collect();
    let is_lossy = |it: &&ComparisonCell| {
        it.lost_writes() > 0 || it.power.is_some() && power == PowerOutcome::Anomaly
    };
    let lossy = cells.iter().filter(is_lossy).map(|it| format!("lost:{}", it.faults_label()));
    let wrong_columns = lossy.collect();
    ComparisonRow {
        setting: cells[0].setting.clone(),
        faults: None,
        values,
        wrong_columns,
        deviates: false,
    }
}
