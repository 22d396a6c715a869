//! Renders the zoo score as a text table.

use crate::report::result_summary::{ResultSummary, SummaryLength, SummaryLine, SummarySection};
use crate::report::table::{ReportTable, TableColumn};

/// One row of the score table, for a planted bug or a control.
#[derive(Debug, Clone)]
pub(crate) struct ZooScoreRow {
    pub(crate) id: String,
    pub(crate) description: String,
    pub(crate) runs: u32,
    pub(crate) hits: u32,
    /// Number of runs that would have detected the bug even without the nodes' internal event
    /// traces.
    pub(crate) without_traces: u32,
    /// The 95 % confidence interval of the hit rate.
    pub(crate) rate_percent: (f64, f64),
    /// Seconds of testing until the bug was first detected, or `None` if it never was.
    pub(crate) seconds: Option<f64>,
    /// Result of the simulated runs as `(hits, runs)`.
    pub(crate) simulated: Option<(u32, u32)>,
    /// Each violated rule, followed by the number of runs that violated it: `trace T8 3` means that
    /// three runs violated the rule `trace T8`.
    pub(crate) rules: Vec<String>,
}

/// Renders the score table, followed by the `summary` lines.
pub(crate) fn render_table(lines: &[ZooScoreRow], summary: &[String]) -> String {
    // Simulated hits do not count as finds, so they get a separate column, and only on request.
    let is_simulated = lines.iter().any(|line| line.simulated.is_some());
    let column = |cell: String| is_simulated.then_some(cell);
    let headings: Vec<&str> =
        ["id", "bug", "runs", "hits", "no traces", "rate 95 % CI", "first hit"]
            .into_iter()
            .chain(is_simulated.then_some("simulated"))
            .collect();
    let mut table = ReportTable::new(2, headings);
    table.columns.push(TableColumn::text("rules"));
    for line in lines {
        let (from, to) = line.rate_percent;
        let cells = [
            line.id.clone(),
            line.description.clone(),
            line.runs.to_string(),
            line.hits.to_string(),
            line.without_traces.to_string(),
            format!("{from:.0} to {to:.0} %"),
            line.seconds.map_or_else(|| "-".into(), |seconds| format!("{seconds:.0} s")),
        ];
        let simulated =
            line.simulated.map_or_else(|| "-".into(), |(hits, runs)| format!("{hits} of {runs}"));
        table
            .add_row(cells.into_iter().chain(column(simulated)).chain([format_rules(&line.rules)]));
    }
    let sections = vec![
        SummarySection::new("").with_table(table),
        SummarySection::new("").with_lines(summary.iter().map(SummaryLine::verbatim)),
    ];
    ResultSummary::from_sections(sections).to_text(SummaryLength::Long)
}

/// Maximum number of rules listed in a row. `zoo.json` lists them all.
const RULES_MAX: usize = 4;

fn format_rules(rules: &[String]) -> String {
    let mut text = rules[..rules.len().min(RULES_MAX)].join(", ");
    if rules.len() > RULES_MAX {
        text.push_str(&format!(" and {} more", rules.len() - RULES_MAX));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_score_is_a_table_with_its_sentences_below() {
        let line = |id: &str, hits, seconds, rules: &[&str]| ZooScoreRow {
            id: id.into(),
            description: "does something wrong".into(),
            runs: 14,
            hits,
            without_traces: hits / 2,
            rate_percent: (3.96, 39.9),
            seconds,
            simulated: None,
            rules: rules.iter().map(|rule| (*rule).to_owned()).collect(),
        };
        let lines = [
            line("R04", 2, Some(31.4), &["linearizability 1", "trace T8 2"]),
            line(
                "R08",
                9,
                Some(9.2),
                &[
                    "trace T1 9",
                    "trace T6 3",
                    "trace T7 3",
                    "trace T9 2",
                    "trace T12 1",
                    "trace T15 1",
                ],
            ),
            line("C2 raft", 0, None, &[]),
        ];
        insta::assert_snapshot!(render_table(&lines, &["found 1 of 1 bugs".into()]), @r"
    id       bug                   runs  hits  no traces  rate 95 % CI  first hit  rules
    R04      does something wrong    14     2          1     4 to 40 %       31 s  linearizability 1, trace T8 2
    R08      does something wrong    14     9          4     4 to 40 %        9 s  trace T1 9, trace T6 3, trace T7 3, trace T9 2 and 2 more
    C2 raft  does something wrong    14     0          0     4 to 40 %          -

    found 1 of 1 bugs
    ");
    }

    #[test]
    fn simulated_runs_get_a_separate_column() {
        let line = |id: &str, simulated| ZooScoreRow {
            id: id.into(),
            description: "does something wrong".into(),
            runs: 0,
            hits: 0,
            without_traces: 0,
            rate_percent: (0.0, 100.0),
            seconds: None,
            simulated,
            rules: Vec::new(),
        };
        insta::assert_snapshot!(render_table(&[line("R04", Some((7, 20))), line("R05", None)], &[]), @r"
    id   bug                   runs  hits  no traces  rate 95 % CI  first hit  simulated  rules
    R04  does something wrong     0     0          0    0 to 100 %          -    7 of 20
    R05  does something wrong     0     0          0    0 to 100 %          -          -
    ");
    }
}
