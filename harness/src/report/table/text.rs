//! Renders a table for a terminal or a text file.

use comfy_table::presets::NOTHING;
use comfy_table::{CellAlignment, Table};

use super::ReportTable;
use crate::support::console::formatting::{COLUMNS, wrap_text};

impl ReportTable {
    /// Formats the table and its legends.
    pub(crate) fn to_text(&self) -> String {
        let mut lines = self.to_lines();
        if self.can_group_rows && lines.iter().any(|line| line.chars().count() > COLUMNS) {
            lines = self.to_grouped_lines();
        }
        let mut text: String = lines.into_iter().map(|line| line + "\n").collect();
        for legend in self.legends() {
            text += &wrap_text(&legend, "  ", "    ");
        }
        text
    }

    /// Formats the headings, unless all are empty, and a line for each row.
    pub(crate) fn to_lines(&self) -> Vec<String> {
        let mut table = Table::new();
        table.load_style(NOTHING);
        let halves =
            self.columns.iter().map(|it| it.heading.split_once('\n').unwrap_or(("", &it.heading)));
        let (upper, lower): (Vec<&str>, Vec<&str>) = halves.unzip();
        for headings in [upper, lower] {
            if headings.iter().any(|it| !it.is_empty()) {
                table.add_row(headings);
            }
        }
        for row in &self.rows {
            table.add_row(row.iter().map(|cell| match cell.footnote_mark {
                "" => cell.text.clone(),
                mark => format!("{} {mark}", cell.text),
            }));
        }
        for column in table.column_iter_mut() {
            column.set_padding((0, 2));
            if self.columns.get(column.index).is_some_and(|it| it.has_figures) {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        table.lines().map(|line| line.trim_end().to_owned()).collect()
    }

    /// Formats the table with the values of its first column as subheadings.
    fn to_grouped_lines(&self) -> Vec<String> {
        let mut narrow = self.clone();
        narrow.remove_column(0);
        let mut lines: Vec<String> = narrow.to_lines().iter().map(|it| format!("  {it}")).collect();
        let row_lines = lines.split_off(lines.len().saturating_sub(self.rows.len()));
        let mut group = None;
        for (row, line) in self.rows.iter().zip(row_lines) {
            let name = &row[0].text;
            if group != Some(name) {
                lines.push(name.clone());
                group = Some(name);
            }
            lines.push(line);
        }
        lines
    }
}
