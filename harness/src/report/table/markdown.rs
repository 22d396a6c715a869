//! Renders a table as Markdown.

use super::{ReportTable, TableColumn};
use crate::report::markdown::markdown_text;

impl ReportTable {
    pub(crate) fn to_markdown(&self) -> String {
        let mut text = format_row(self.columns.iter().map(TableColumn::one_line_heading));
        text += &format!("|{}\n", "---|".repeat(self.columns.len()));
        for row in &self.rows {
            text += &format_row(row.iter().map(|cell| cell.text.clone()));
        }
        text
    }
}

fn format_row(cells: impl Iterator<Item = String>) -> String {
    let cells: Vec<String> = cells.map(|it| markdown_text(&it, true)).collect();
    format!("| {} |\n", cells.join(" | "))
}
