//! Tests of the comparison report's text, CSV and HTML output, using hand-built cells.

use super::*;
use crate::campaign::compare::samples::{cell, run};
use crate::campaign::compare::{Guarantee, beside, moved_keys};

/// Builds a report from `cells` and renders it with `format`.
fn said(cells: Vec<Cell>, say: impl Fn(&Report<'_>) -> String) -> String {
    let played = Played { cells, ..Played::default() };
    let choice = Choice::of(&played.cells, Guarantee::Linearizable);
    let beside: Vec<Vec<Beside>> = played.cells.iter().map(beside).collect();
    let moved = moved_keys(5, 3);
    let (how, out) = ("seed 7", Path::new("."));
    say(&Report { played: &played, choice: &choice, beside: &beside, moved, how, out })
}

fn cells() -> Vec<Cell> {
    let runs = |violated, p50_ms| vec![run(Some(violated), p50_ms); 5];
    vec![
        cell("N=3 R=1 W=1", false, runs(true, 0.5)),
        cell("N=3 R=2 W=2", true, runs(false, 1.0)),
        cell("N=3 R=3 W=2", true, vec![run(Some(true), 0.7), run(Some(false), 0.7)]),
    ]
}

#[test]
fn the_text_fits_a_terminal() {
    let text = said(cells(), super::text);
    insta::assert_snapshot!(text);
    let mut long = cells();
    long[0].setting = "raft --read-mode local --nodes 5".into();
    for text in [text, said(long, super::text)] {
        let widest = text.lines().map(|line| line.chars().count()).max();
        assert!(widest <= Some(COLUMNS), "{text}");
    }
}

#[test]
fn the_csv_has_as_many_fields_as_titles_and_quotes_what_has_commas() {
    let text = said(vec![cell("raft, 3 nodes", true, vec![run(Some(false), 1.0)])], csv);
    let (titles, row) = text.trim_end().split_once('\n').expect("two lines");
    let row = row.strip_prefix("\"raft, 3 nodes\",").expect("the name is quoted");
    assert_eq!(row.split(',').count() + 1, titles.split(',').count(), "{text}");
}

#[test]
fn the_page_marks_what_parts_and_names_stay_text() {
    let mut cells = cells();
    cells[0].setting = "<img src=x onerror=alert(1)>".into();
    let page = said(cells, page);
    assert!(page.contains("≠") && page.contains("N=3 R=2 W=2"), "{page}");
    assert!(!page.contains("<img") && !page.contains(" style="));
}
