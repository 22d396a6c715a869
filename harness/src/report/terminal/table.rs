//! Formats text tables with left-aligned name columns and right-aligned number columns.

/// A text table with one heading row. Cells must already be escaped for the terminal.
#[derive(Debug)]
pub(crate) struct TextTable {
    rows: Vec<Vec<String>>,
    /// Number of leading columns that hold left-aligned names; the others hold numbers.
    n_names: usize,
}

impl TextTable {
    /// Creates a table whose first `n_left_aligned` columns are left-aligned.
    pub(crate) fn new<'a>(
        n_left_aligned: usize,
        headings: impl IntoIterator<Item = &'a str>,
    ) -> TextTable {
        TextTable {
            rows: vec![headings.into_iter().map(str::to_owned).collect()],
            n_names: n_left_aligned,
        }
    }

    /// Adds a row with a cell for each heading.
    pub(crate) fn add_row(&mut self, cells: impl IntoIterator<Item = String>) {
        self.rows.push(cells.into_iter().collect());
    }

    /// Formats one line per row, headings first, without trailing spaces.
    pub(crate) fn to_lines(&self) -> Vec<String> {
        let n_columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let width = |column: usize| {
            self.rows
                .iter()
                .filter_map(|row| row.get(column))
                .map(|cell| cell.chars().count())
                .max()
                .unwrap_or(0)
        };
        let widths: Vec<usize> = (0..n_columns).map(width).collect();
        self.rows.iter().map(|row| self.format_row(row, &widths)).collect()
    }

    fn format_row(&self, row: &[String], widths: &[usize]) -> String {
        let mut line = String::new();
        for (column, (cell, &width)) in row.iter().zip(widths).enumerate() {
            if column > 0 {
                line.push_str("  ");
            }
            match column < self.n_names {
                true => line.push_str(&format!("{cell:<width$}")),
                false => line.push_str(&format!("{cell:>width$}")),
            }
        }
        line.truncate(line.trim_end().len());
        line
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
