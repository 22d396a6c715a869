//! A table of any report, which the terminal, Markdown and pages render alike.
//!
//! All text in a table is already escaped for a terminal.

mod html;
mod markdown;
#[cfg(test)]
mod tests;
mod text;

#[derive(Debug, Clone, Default)]
pub(crate) struct ReportTable {
    pub(crate) columns: Vec<TableColumn>,
    /// Each row has a cell for each column. A table without columns has only text, and no headings.
    pub(crate) rows: Vec<Vec<TableCell>>,
    /// Whether a terminal that is too narrow may show the first column as subheadings.
    pub(crate) can_group_rows: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct TableColumn {
    /// A terminal breaks a heading at its `\n`.
    pub(crate) heading: String,
    /// Explains the heading below the table. It may be empty.
    pub(crate) legend: String,
    /// A terminal aligns figures to the right.
    pub(crate) has_figures: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct TableCell {
    pub(crate) text: String,
    pub(crate) style: TableCellStyle,
    /// Refers to a footnote that only the terminal's report has. It is usually empty.
    pub(crate) footnote_mark: &'static str,
}

/// Says how a page emphasizes a cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TableCellStyle {
    Plain,
    /// A figure that shows a violation or a loss.
    Bad,
    /// The name of the recommended row.
    Chosen,
    /// The name of a row in a matrix.
    Heading,
}

impl ReportTable {
    /// Creates a table whose first `n_names` columns name a row. The others have figures.
    pub(crate) fn new(
        n_names: usize,
        headings: impl IntoIterator<Item: Into<String>>,
    ) -> ReportTable {
        let mut table = ReportTable::default();
        for heading in headings {
            let has_figures = table.columns.len() >= n_names;
            table.columns.push(TableColumn { has_figures, ..TableColumn::text(heading) });
        }
        table
    }

    pub(crate) fn add_row(&mut self, cells: impl IntoIterator<Item: Into<TableCell>>) {
        self.rows.push(cells.into_iter().map(Into::into).collect());
    }

    /// Removes each column of figures in which `is_blank` holds for the heading and every cell.
    pub(crate) fn remove_blank_columns(&mut self, is_blank: impl Fn(&str, &str) -> bool) {
        for index in (0..self.columns.len()).rev() {
            let TableColumn { heading, has_figures, .. } = &self.columns[index];
            if *has_figures && self.rows.iter().all(|row| is_blank(heading, &row[index].text)) {
                self.remove_column(index);
            }
        }
    }

    fn remove_column(&mut self, index: usize) {
        self.columns.remove(index);
        for row in &mut self.rows {
            row.remove(index);
        }
    }

    /// Replaces each heading that has a legend by that legend, as a page has room for it.
    pub(crate) fn with_legends_as_headings(mut self) -> ReportTable {
        for column in &mut self.columns {
            if !column.legend.is_empty() {
                column.heading = std::mem::take(&mut column.legend);
            }
        }
        self
    }

    fn legends(&self) -> Vec<String> {
        let explained = self.columns.iter().filter(|it| !it.legend.is_empty());
        explained.map(|it| format!("{}: {}", it.one_line_heading(), it.legend)).collect()
    }
}

impl TableColumn {
    pub(crate) fn text(heading: impl Into<String>) -> TableColumn {
        TableColumn { heading: heading.into(), legend: String::new(), has_figures: false }
    }

    pub(crate) fn figures(heading: impl Into<String>, legend: impl Into<String>) -> TableColumn {
        TableColumn { heading: heading.into(), legend: legend.into(), has_figures: true }
    }

    fn one_line_heading(&self) -> String {
        self.heading.replace('\n', " ")
    }
}

impl TableCell {
    pub(crate) fn new(text: impl Into<String>) -> TableCell {
        TableCell::styled(text, TableCellStyle::Plain)
    }

    pub(crate) fn styled(text: impl Into<String>, style: TableCellStyle) -> TableCell {
        TableCell { text: text.into(), style, footnote_mark: "" }
    }

    pub(crate) fn bad_if(is_bad: bool, text: impl Into<String>) -> TableCell {
        TableCell::styled(text, if is_bad { TableCellStyle::Bad } else { TableCellStyle::Plain })
    }
}

impl From<String> for TableCell {
    fn from(text: String) -> TableCell {
        TableCell::new(text)
    }
}
