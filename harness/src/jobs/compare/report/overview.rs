//! The table of the writes that each configuration lost under each set of faults.

use super::columns::format_count;
use super::table::MISSING;
use crate::jobs::compare::ComparisonCell;
use crate::jobs::compare::cell::by_configuration;
use crate::jobs::compare::conclusion::PowerOutcome;
use crate::jobs::compare::results::account_of;
use crate::report::table::{ReportTable, TableCell, TableCellStyle, TableColumn};
use crate::support::console::formatting::escape_text;

/// Returns the table, with one row per configuration. `chosen` is the recommended one.
pub(super) fn overview_table(cells: &[ComparisonCell], chosen: Option<&str>) -> ReportTable {
    let mut labels: Vec<&str> = Vec::new();
    for label in cells.iter().map(ComparisonCell::faults_label) {
        labels.extend((!labels.contains(&label)).then_some(label));
    }
    let lost_column = |label: &&str| {
        let mut rows = cells.iter().filter(|cell| cell.faults_label() == *label);
        let legend: String = match account_of(rows.clone()).list_tested() {
            _ if rows.any(|cell| cell.power.is_some()) => {
                "lost writes if all nodes lose power".into()
            }
            Some(families) => format!("lost writes under {families}"),
            None if *label == "none" => "lost writes without faults".into(),
            None => format!("lost writes under {label}"),
        };
        TableColumn::figures(format!("lost:{label}"), legend)
    };
    let mut table = ReportTable { can_group_rows: true, ..ReportTable::new(1, ["setting"]) };
    table.columns.extend(labels.iter().map(lost_column));
    for own in by_configuration(cells) {
        let setting = own[0].setting.as_str();
        let style =
            if chosen == Some(setting) { TableCellStyle::Chosen } else { TableCellStyle::Plain };
        let mut row = vec![TableCell::styled(escape_text(setting), style)];
        row.extend(labels.iter().map(|label| lost_writes(own, label)));
        table.add_row(row);
    }
    table.remove_blank_columns(|_, text| text == MISSING);
    table
}

/// Counts the writes that the configuration of `cells` lost under the faults with this `label`.
fn lost_writes(cells: &[ComparisonCell], label: &str) -> TableCell {
    let Some(cell) = cells.iter().find(|cell| cell.faults_label() == label) else {
        return TableCell::new(MISSING);
    };
    let has_anomaly =
        cell.power.is_some() && PowerOutcome::from_cells(cells) == PowerOutcome::Anomaly;
    let text = match format_count(&[cell], |run| run.staleness.lost_writes) {
        count if count != MISSING => cell.lost_writes().to_string(),
        _ if has_anomaly => "anomaly".into(),
        missing => missing,
    };
    TableCell::bad_if(cell.lost_writes() > 0 || has_anomaly, text)
}
