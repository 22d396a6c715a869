//! Builds the tables of a comparison that have a row for each setting and fault profile.

use crate::jobs::compare::ComparisonCell;
use crate::report::table::{ReportTable, TableCell, TableColumn};
use crate::support::console::formatting::escape_text;

/// Stands for a value that was not measured.
pub(super) const MISSING: &str = "-";

/// A column of a table with one row per cell: its heading, its legend, and the function that formats
/// a cell's value.
pub(super) type CellColumn = (&'static str, &'static str, fn(&ComparisonCell) -> String);

/// A cell of a comparison, with the marks that its row gets.
pub(super) struct ComparisonRow<'a> {
    pub(super) cell: &'a ComparisonCell,
    /// The headings of the values that the page highlights.
    pub(super) wrong_columns: Vec<&'static str>,
    /// Whether the row ends in `≠`.
    pub(super) deviates: bool,
}

/// Returns a table with the columns that name a setting and a fault profile.
pub(super) fn new_cell_table() -> ReportTable {
    ReportTable { can_group_rows: true, ..ReportTable::new(2, ["setting", "faults"]) }
}

/// Returns the start of the row for `cell` in a [`new_cell_table`].
pub(super) fn row_names(cell: &ComparisonCell) -> Vec<TableCell> {
    vec![escape_text(&cell.setting).into(), escape_text(cell.faults_label()).into()]
}

/// Returns a table of the rows and columns that have a value, or `None` if it is empty or constant.
pub(super) fn cell_table<'a>(
    rows: impl Iterator<Item = ComparisonRow<'a>>,
    columns: &[CellColumn],
) -> Option<ReportTable> {
    let mut table = new_cell_table();
    table
        .columns
        .extend(columns.iter().map(|&(title, legend, _)| TableColumn::figures(title, legend)));
    let mut all_values: Vec<Vec<String>> = Vec::new();
    let mut deviating_rows = Vec::new();
    for row in rows {
        let values: Vec<String> = columns.iter().map(|(.., value)| value(row.cell)).collect();
        if values.iter().all(|it| it == MISSING) {
            continue;
        }
        let mut cells = row_names(row.cell);
        for ((title, ..), value) in columns.iter().zip(&values) {
            cells.push(TableCell::bad_if(row.wrong_columns.contains(title), escape_text(value)));
        }
        if row.deviates {
            deviating_rows.push(table.rows.len());
        }
        table.add_row(cells);
        all_values.push(values);
    }
    if all_values.len() != 1 && all_values.windows(2).all(|pair| pair[0] == pair[1]) {
        return None;
    }
    table.remove_blank_columns(|_, text| text == MISSING);
    for index in deviating_rows {
        table.rows[index].last_mut()?.footnote_mark = "≠";
    }
    Some(table)
}
