//! Renders a table for a page.

use maud::{Html, html};

use super::{ReportTable, TableCell, TableCellStyle};

impl ReportTable {
    /// Renders the table in a panel, and its legends below it.
    pub(crate) fn to_html(&self) -> Html {
        let legends = self.legends();
        html! {
            div.panel { (self.to_bare_html()) }
            @if !legends.is_empty() { p.note { (legends.join(". ")) "." } }
        }
    }

    /// Renders only the `table` element.
    pub(crate) fn to_bare_html(&self) -> Html {
        html! {
            table {
                thead { tr { @for it in &self.columns { th scope="col" { (it.one_line_heading()) } } } }
                tbody { @for row in &self.rows { tr { @for cell in row { (cell.to_html()) } } } }
            }
        }
    }
}

impl TableCell {
    fn to_html(&self) -> Html {
        match self.style {
            TableCellStyle::Plain => html! { td { (self.text) } },
            TableCellStyle::Bad => html! { td.wrong { (self.text) } },
            TableCellStyle::Chosen => html! { td { b { "✓ " (self.text) } } },
            TableCellStyle::Heading => html! { th scope="row" { (self.text) } },
        }
    }
}
