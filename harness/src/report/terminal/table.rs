//! Formats text tables with left-aligned name columns and right-aligned number columns.

use comfy_table::presets::NOTHING;
use comfy_table::{CellAlignment, Table};

/// A text table with one heading row. Cells must already be escaped for the terminal.
#[derive(Debug)]
pub(crate) struct TextTable(Table);

impl TextTable {
    /// Creates a table whose first `n_left_aligned` columns are left-aligned.
    pub(crate) fn new<'a>(
        n_left_aligned: usize,
        headings: impl IntoIterator<Item = &'a str>,
    ) -> TextTable {
        let mut table = Table::new();
        table.load_style(NOTHING).set_header(Vec::from_iter(headings));
        for column in table.column_iter_mut() {
            column.set_padding((0, 2));
            if column.index >= n_left_aligned {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        TextTable(table)
    }

    /// Adds a row with a cell for each heading.
    pub(crate) fn add_row(&mut self, cells: impl IntoIterator<Item = String>) {
        self.0.add_row(Vec::from_iter(cells));
    }

    /// Formats one line per row, headings first, without trailing spaces.
    pub(crate) fn to_lines(&self) -> Vec<String> {
        self.0.lines().map(|line| line.trim_end().to_owned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_left_aligned_and_numbers_right_aligned() {
        let mut table = TextTable::new(1, ["node", "drops"]);
        table.add_row(["n1".into(), "7".into()]);
        table.add_row(["клиент".into(), "1 234".into()]);
        assert_eq!(table.to_lines(), ["node    drops", "n1          7", "клиент  1 234"]);
    }
}
