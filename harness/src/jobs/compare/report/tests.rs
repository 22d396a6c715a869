//! Tests of the comparison report's text, CSV and HTML output, using hand-built cells.

use super::csv::render_csv;
use super::page::render_html;
use super::*;
use crate::jobs::compare::samples::{sample_cell, sample_run};
use crate::jobs::compare::{RequiredGuarantee, measure_key_movement};
use crate::jobs::measure::load::RequestRate;
use crate::support::console::formatting::COLUMNS;

/// Builds a report from `cells` and renders it with `format`.
fn render_report(
    cells: Vec<ComparisonCell>,
    format: impl Fn(&ComparisonReport<'_>) -> String,
) -> String {
    let why_no_power = Some("`--faults` or `--profiles` chose other faults".into());
    let results = ComparisonResults { cells, why_no_power, ..ComparisonResults::default() };
    format(&ComparisonReport {
        results: &results,
        account: results.account(),
        recommendation: ComparisonGoal::Predicted(RequiredGuarantee::Linearizable)
            .conclude(&results),
        comparisons: results.cells.iter().map(compare_with_theory).collect(),
        key_movement: measure_key_movement(5, 3),
        method: "seed 7".into(),
        out: Path::new("."),
    })
}

fn sample_cells() -> Vec<ComparisonCell> {
    let runs = |violated, p50_ms| vec![sample_run(Some(violated), p50_ms); 5];
    vec![
        sample_cell("N=3 R=1 W=1", false, runs(true, 0.5)),
        sample_cell("N=3 R=2 W=2", true, runs(false, 1.0)),
        sample_cell(
            "N=3 R=3 W=2",
            true,
            vec![sample_run(Some(true), 0.7), sample_run(Some(false), 0.7)],
        ),
    ]
}

#[test]
fn the_text_fits_a_terminal() {
    let text = render_report(sample_cells(), super::render_text);
    insta::assert_snapshot!(text);
    let mut long = sample_cells();
    long[0].setting = "raft --read-mode local --nodes 5".into();
    for text in [text, render_report(long, super::render_text)] {
        let widest = text.lines().map(|line| line.chars().count()).max();
        assert!(widest <= Some(COLUMNS), "{text}");
    }
}

#[test]
fn the_csv_has_as_many_fields_as_titles_and_quotes_what_has_commas() {
    let text = render_report(
        vec![sample_cell("raft, 3 nodes", true, vec![sample_run(Some(false), 1.0)])],
        render_csv,
    );
    let (titles, row) = text.trim_end().split_once('\n').expect("two lines");
    let row = row.strip_prefix("\"raft, 3 nodes\",").expect("the name is quoted");
    assert_eq!(row.split(',').count() + 1, titles.split(',').count(), "{text}");
}

#[test]
fn a_rate_that_the_store_cannot_reach_is_named_on_the_page_and_in_the_text() {
    let mut cells = sample_cells();
    cells[0].runs[0].rate_without_faults = Some(RequestRate { requested: 1_000, sent: 260.0 });
    cells[1].runs[0].rate_without_faults = Some(RequestRate { requested: 1_000, sent: 990.0 });
    for text in
        [render_report(cells.clone(), super::render_text), render_report(cells, render_html)]
    {
        assert_eq!(text.matches("the rate is too high").count(), 1, "{text}");
        assert!(text.contains("*97 %") && text.contains("--rate 130"), "{text}");
    }
}

#[test]
fn the_page_marks_disagreements_and_escapes_names() {
    let mut cells = sample_cells();
    cells[0].setting = "<img src=x onerror=alert(1)>".into();
    let page = render_report(cells, render_html);
    assert!(page.contains("≠") && page.contains("N=3 R=2 W=2"), "{page}");
    assert!(!page.contains("<img") && !page.contains(" style="));
}

#[test]
fn a_chart_has_titles_round_ticks_and_a_legend_only_for_what_it_draws() {
    let mut cells = sample_cells();
    let bucket = |from_ms| crate::jobs::measure::StaleReadBucket { from_ms, reads: 9, stale: 9 };
    cells[0].runs[0].staleness.visibility = vec![bucket(1.0), bucket(2.0)];
    let page = render_report(cells[..1].to_vec(), render_html);
    for part in ["p99 read latency (ms)", "time since the write (ms)", ">100 %<", ">2<", ">5<"] {
        assert!(page.contains(part), "{part}: {page}");
    }
    assert!(
        !page.contains("130.0 %") && !page.contains("dashed line") && !page.contains('●'),
        "{page}"
    );
    assert!(!page.contains("Outages"), "an empty table is left out");
    assert!(render_report(cells, render_html).contains("dashed line: the Pareto front"));
}
