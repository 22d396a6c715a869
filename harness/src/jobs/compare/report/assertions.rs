//! The table of the assertions that failed under each setting.

use super::table::{new_cell_table, row_names};
use crate::jobs::AssertionCounts;
use crate::jobs::compare::ComparisonCell;
use crate::report::table::{ReportTable, TableCell, TableColumn};

/// Maximum number of assertions that get a column. `compare.json` has all.
const COLUMNS_MAX: usize = 8;

/// Returns a table with a column for each failed assertion, or `None` if none failed.
pub(super) fn assertions_table(cells: &[ComparisonCell]) -> Option<ReportTable> {
    let outcomes = cells.iter().flat_map(|cell| &cell.runs).flat_map(|run| &run.assertions);
    let mut failed = AssertionCounts::from_outcomes(outcomes);
    failed.retain(|it| it.failed > 0);
    failed.sort_by_key(|it| std::cmp::Reverse(it.failed));
    failed.truncate(COLUMNS_MAX);
    if failed.is_empty() {
        return None;
    }
    let mut table = new_cell_table();
    for (number, assertion) in (1..).zip(&failed) {
        let message = squall_checker::check::assertions::quote_message(&assertion.message);
        let legend = format!("runs in which {message} failed, of the conclusive ones");
        table.columns.push(TableColumn::figures(format!("A{number}"), legend));
    }
    for cell in cells.iter().filter(|cell| cell.n_conclusive_runs() > 0) {
        let own = cell.assertion_counts();
        let mut row = row_names(cell);
        for wanted in &failed {
            let same = own.iter().find(|it| it.message == wanted.message && it.kind == wanted.kind);
            let n_failed = same.map_or(0, |it| it.failed);
            let share = format!("{n_failed} of {}", cell.n_conclusive_runs());
            row.push(TableCell::bad_if(n_failed > 0, share));
        }
        table.add_row(row);
    }
    Some(table)
}
