//! A table of a comparison, which the terminal and the page render alike.

use maud::{Markup, html};

use crate::campaign::compare::ComparisonCell;
use crate::report::formatting::{COLUMNS, escape_text, wrap_text};
use crate::report::table::TextTable;

/// Stands for a value that was not measured.
pub(super) const MISSING: &str = "-";

/// A column of a table with one row per cell: its heading, its legend, and the function that formats
/// a cell's value.
pub(super) type CellColumn = (&'static str, &'static str, fn(&ComparisonCell) -> String);

pub(super) struct ComparisonTable {
    /// The heading and the legend of each column with values.
    columns: Vec<(String, String)>,
    rows: Vec<ComparisonRow>,
}

pub(super) struct ComparisonRow {
    pub(super) setting: String,
    /// `None` in a table with one row per setting.
    pub(super) faults: Option<String>,
    pub(super) values: Vec<String>,
    /// The headings of the values that the page highlights.
    pub(super) wrong_columns: Vec<String>,
    /// Whether the row ends in `≠`.
    pub(super) deviates: bool,
}

impl ComparisonTable {
    /// Creates a table without the columns that have no value.
    pub(super) fn new(
        mut columns: Vec<(String, String)>,
        mut rows: Vec<ComparisonRow>,
    ) -> ComparisonTable {
        for index in (0..columns.len()).rev() {
            if rows.iter().all(|row| row.values[index] == MISSING) {
                columns.remove(index);
                rows.iter_mut().for_each(|row| drop(row.values.remove(index)));
            }
        }
        ComparisonTable { columns, rows }
    }

    /// Creates a table with a row for each of `cells` that has a value. Each comes with its wrong
    /// columns and whether it deviates from theory. Returns `None` if the table is empty or constant.
    pub(super) fn from_cells<'a>(
        cells: impl Iterator<Item = (&'a ComparisonCell, Vec<String>, bool)>,
        columns: &[CellColumn],
    ) -> Option<ComparisonTable> {
        let rows = cells.map(|(cell, wrong_columns, deviates)| ComparisonRow {
            setting: cell.setting.clone(),
            faults: Some(cell.faults_label().to_owned()),
            values: columns.iter().map(|(.., value)| value(cell)).collect(),
            wrong_columns,
            deviates,
        });
        let rows: Vec<ComparisonRow> =
            rows.filter(|row| row.values.iter().any(|it| it != MISSING)).collect();
        let is_informative =
            rows.len() == 1 || rows.windows(2).any(|it| it[0].values != it[1].values);
        let columns = columns.iter().map(|(title, legend, _)| ((*title).into(), (*legend).into()));
        is_informative.then(|| ComparisonTable::new(columns.collect(), rows))
    }

    fn has_faults(&self) -> bool {
        self.rows.iter().any(|row| row.faults.is_some())
    }

    fn legends(&self) -> impl Iterator<Item = String> {
        let explained = self.columns.iter().filter(|(_, legend)| !legend.is_empty());
        explained.map(|(title, legend)| format!("{title}: {legend}"))
    }

    /// Formats the table and its legend. If it would be too wide, the settings become subheadings
    /// instead of a column.
    pub(super) fn to_text(&self) -> String {
        let n_names = usize::from(self.has_faults());
        let titles =
            || ["faults"][..n_names].iter().copied().chain(self.columns.iter().map(|it| &*it.0));
        let mut wide = TextTable::new(1 + n_names, ["setting"].into_iter().chain(titles()));
        let mut narrow = TextTable::new(n_names, titles());
        for row in &self.rows {
            let mut values: Vec<String> =
                row.faults.iter().chain(&row.values).map(|it| escape_text(it)).collect();
            values
                .last_mut()
                .filter(|_| row.deviates)
                .into_iter()
                .for_each(|last| last.push_str(" ≠"));
            narrow.add_row(values.clone());
            wide.add_row([escape_text(&row.setting)].into_iter().chain(values));
        }
        let mut lines = wide.to_lines();
        if lines.iter().any(|line| line.chars().count() > COLUMNS) {
            lines = narrow.to_lines().iter().map(|line| format!("  {line}")).collect();
            for (index, row) in self.rows.iter().enumerate() {
                if index == 0 || self.rows[index - 1].setting != row.setting {
                    lines[index + 1].insert_str(0, &(escape_text(&row.setting) + "\n"));
                }
            }
        }
        let legends = self.legends().map(|legend| wrap_text(&legend, "  ", "    "));
        lines.into_iter().map(|line| line + "\n").chain(legends).collect()
    }

    /// Renders the table, with a check mark on the `chosen` setting. The legends go below a table of
    /// cells, and into the headings of any other.
    pub(super) fn to_html(&self, chosen: Option<&str>) -> Markup {
        html! {
            div.panel { table {
                thead { tr {
                    th scope="col" { "setting" }
                    @if self.has_faults() { th scope="col" { "faults" } }
                    @for (title, legend) in &self.columns {
                        th scope="col" { @if self.has_faults() { (title) } @else { (legend) } }
                    }
                } }
                tbody { @for row in &self.rows {
                    @let name = escape_text(&row.setting);
                    tr {
                        td { @if chosen == Some(&row.setting) { b { "✓ " (name) } } @else { (name) } }
                        @if let Some(faults) = &row.faults { td { (escape_text(faults)) } }
                        @for (value, (title, _)) in row.values.iter().zip(&self.columns) {
                            @if row.wrong_columns.contains(title) { td.wrong { (escape_text(value)) } }
                            @else { td { (escape_text(value)) } }
                        }
                    }
                } }
            } }
            @if self.has_faults() { p.note { (self.legends().collect::<Vec<_>>().join(". ")) "." } }
        }
    }
}
