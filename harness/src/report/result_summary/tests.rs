//! Tests how the kinds of line and the parts of a summary are rendered.

use super::*;

#[test]
fn only_the_kind_of_a_line_decides_whether_it_is_wrapped() {
    let command = format!("next: `squall replay {}`", "x".repeat(500));
    let row = format!("  {}", ["cell"; 100].join(" "));
    let render = |line: SummaryLine| SummarySection::new("").with_lines([line.nested()]).to_text();
    for text in [command, row] {
        assert_eq!(render(SummaryLine::verbatim(&text)), format!("  {text}\n"));
        assert_eq!(render(SummaryLine::evidence_row(&text)), format!("  {text}\n"));
        assert!(render(SummaryLine::new(&text)).lines().count() > 1);
        assert!(render(SummaryLine::evidence(&text)).lines().count() > 1);
    }
}

#[test]
fn an_empty_part_leaves_no_blank_line() {
    let section = |text: &str| SummarySection::new("").with_lines([SummaryLine::new(text)]);
    let sections = vec![section("one"), SummarySection::new(""), section("two")];
    assert_eq!(ResultSummary::from_sections(sections).to_text(SummaryLength::Long), "one\n\ntwo\n");
}

#[test]
fn a_page_lists_a_verbatim_line_but_no_evidence() {
    let mut summary = ResultSummary::new(Verdict::Invalid, "invalid", "a headline".into());
    summary.explanation =
        vec![SummaryLine::verbatim("a command"), SummaryLine::evidence_row("a row")];
    let page = summary.to_html("INVALID").into_string();
    assert!(page.contains("<li>a command</li>") && !page.contains("a row"), "{page}");
}
