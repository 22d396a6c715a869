//! The table of the assertions that failed under each setting.

use super::table::{ComparisonRow, ComparisonTable};
use crate::campaign::AssertionCounts;
use crate::campaign::compare::ComparisonCell;

/// Maximum number of assertions that get a column. `compare.json` has all.
const COLUMNS_MAX: usize = 8;

/// Returns a table with a column for each failed assertion, or `None` if none failed.
pub(super) fn assertions_table(cells: &[ComparisonCell]) -> Option<ComparisonTable> {
    let outcomes = cells.iter().flat_map(|cell| &cell.runs).flat_map(|run| &run.assertions);
    let mut failed = AssertionCounts::from_outcomes(outcomes);
    failed.retain(|it| it.failed > 0);
    failed.sort_by_key(|it| std::cmp::Reverse(it.failed));
    failed.truncate(COLUMNS_MAX);
    let columns = (1..).zip(&failed).map(|(number, it)| {
        let message = squall_checker::check::assertions::quote_message(&it.message);
        (format!("A{number}"), format!("runs in which {message} failed, of the conclusive ones"))
    });
    let rows = cells.iter().filter(|cell| cell.n_conclusive_runs() > 0).map(|cell| {
        let own = cell.assertion_counts();
        let n_failed = |wanted: &AssertionCounts| {
            let same = own.iter().find(|it| it.message == wanted.message && it.kind == wanted.kind);
            same.map_or(0, |it| it.failed)
        };
        let share = |it| format!("{} of {}", n_failed(it), cell.n_conclusive_runs());
        ComparisonRow {
            setting: cell.setting.clone(),
            faults: Some(cell.faults_label().to_owned()),
            values: failed.iter().map(share).collect(),
            wrong_columns: (1..)
                .zip(&failed)
                .filter(|it| n_failed(it.1) > 0)
                .map(|it| format!("A{}", it.0))
                .collect(),
            deviates: false,
        }
    });
    (!failed.is_empty()).then(|| ComparisonTable::new(columns.collect(), rows.collect()))
}
