//! Tests the layouts of a table.

use super::{ReportTable, TableCell, TableColumn};
use crate::support::console::formatting::COLUMNS;

fn losses_table(setting: &str) -> ReportTable {
    let mut table = ReportTable::new(2, ["setting", "faults"]);
    table.columns.push(TableColumn::figures("lost\nwrites", "acknowledged, but gone"));
    table.add_row([setting, "none", "0"].map(TableCell::new));
    let lost = TableCell { footnote_mark: "*", ..TableCell::bad_if(true, "12") };
    table.add_row([TableCell::new(setting), TableCell::new("a|<b>"), lost]);
    table
}

#[test]
fn names_are_left_aligned_and_numbers_right_aligned() {
    let mut table = ReportTable::new(1, ["node", "drops"]);
    table.add_row(["n1", "7"].map(TableCell::new));
    table.add_row(["клиент", "1 234"].map(TableCell::new));
    assert_eq!(table.to_lines(), ["node    drops", "n1          7", "клиент  1 234"]);
}

#[test]
fn a_table_that_is_too_wide_gets_subheadings() {
    let setting = "w".repeat(COLUMNS);
    let table = ReportTable { can_group_rows: true, ..losses_table(&setting) };
    assert_eq!(
        Vec::from_iter(table.to_text().lines()),
        [
            "            lost",
            "  faults  writes",
            &setting,
            "  none         0",
            "  a|<b>     12 *",
            "  lost writes: acknowledged, but gone",
        ]
    );
}

#[test]
fn pages_and_markdown_escape_cells_and_have_no_footnote_marks() {
    let table = losses_table("w=1");
    let html = table.to_html().into_string();
    assert!(html.contains(r#"<td>a|&lt;b&gt;</td><td class="wrong">12</td>"#), "{html}");
    assert!(html.ends_with("lost writes: acknowledged, but gone.</p>"), "{html}");
    let markdown = table.to_markdown();
    assert!(
        markdown.starts_with("| setting | faults | lost writes |\n|---|---|---|\n"),
        "{markdown}"
    );
    assert!(markdown.contains(r"a\|") && markdown.ends_with("| 12 |\n"), "{markdown}");
}
