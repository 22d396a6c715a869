//! Builds the summary of a comparison: one row for each configuration, the caveats and the advice.

use std::path::Path;

use squall_checker::verdict::Verdict;

use super::columns::{format_count, format_number};
use super::table::MISSING;
use super::{ComparisonReport, describe_trouble, recommendation_sentence};
use crate::jobs::compare::ComparisonCell;
use crate::jobs::compare::cell::by_configuration;
use crate::jobs::compare::conclusion::PowerOutcome;
use crate::jobs::measure::RunMeasurements;
use crate::report::result_summary::{ResultSummary, SummaryLine};
use crate::report::table::{ReportTable, TableCell, TableColumn};
use crate::results::run_outcome::RunOutcome;
use crate::support::command_line::SquallCommand;
use crate::support::console::formatting::escape_text;

const POWER_HEADING: &str = "lost in\npower cuts";

const HEADINGS: [&str; 7] = [
    "invalid\nruns",
    "stale\nreads",
    "lost\nwrites",
    POWER_HEADING,
    "read\np50 ms",
    "write\np50 ms",
    "longest\noutage ms",
];

/// A longer name such as `a=1 b=2` is split into a column for each setting.
const NAME_CHARS_MAX: usize = 28;

pub(super) fn summarize(report: &ComparisonReport<'_>) -> ResultSummary {
    let cells = &report.results.cells;
    let advice = &report.recommendation;
    let verdict = if advice.setting.is_some() { Verdict::Valid } else { Verdict::Unknown };
    let mut summary = ResultSummary::new(verdict, "", recommendation_sentence(advice));
    summary.table = Some(table(cells));
    let mut lines = vec![report.account.describe_coverage()];
    lines.extend(report.account.describe_crashes());
    lines.extend(advice.notes.iter().map(|note| escape_text(note)));
    lines.extend(
        by_configuration(cells).filter_map(|own| own.iter().find_map(describe_trouble)).take(3),
    );
    lines.extend(cells.iter().filter(|cell| cell.is_claimed()).find_map(describe_example));
    lines.extend(describe_unreached_rate(cells));
    lines.extend(report.warnings());
    summary.context = lines.into_iter().map(SummaryLine::new).collect();
    summary
}

/// Says why the run that was kept for `cell` is invalid, and how to see its counterexample.
fn describe_example(cell: &ComparisonCell) -> Option<String> {
    let run = Path::new(cell.example.as_ref()?);
    let outcome = RunOutcome::from_latest_run(run.parent()?);
    if outcome.verdict != Some(Verdict::Invalid) {
        return None;
    }
    let mut parts = vec![outcome.describe()];
    parts.extend(outcome.causes);
    parts.push(format!("see `{}`", SquallCommand::new("check").path(run)));
    Some(escape_text(&format!("an invalid run of {}: {}", cell.setting, parts.join("; "))))
}

fn describe_unreached_rate(cells: &[ComparisonCell]) -> Option<String> {
    let rates = cells.iter().filter_map(|cell| Some((cell, cell.unreached_rate()?)));
    let (cell, rate) = rates.min_by(|one, other| one.1.sent.total_cmp(&other.1.sent))?;
    Some(format!(
        "the rate is too high, which inflates latencies: with {}, clients sent only {:.0} of {} \
         operations per second; lower it in each configuration, as in `\"{} … --rate {:.0}\"`",
        escape_text(&cell.setting),
        rate.sent,
        rate.requested,
        escape_text(cell.options.test.system_name()),
        (rate.sent / 2.0).max(1.0)
    ))
}

fn table(cells: &[ComparisonCell]) -> ReportTable {
    let names = Vec::from_iter(by_configuration(cells).map(|own| escape_text(&own[0].setting)));
    let mut table = split_names(&names).unwrap_or_else(|| ReportTable {
        rows: names.iter().map(|name| vec![TableCell::new(name)]).collect(),
        ..ReportTable::new(1, ["setting"])
    });
    table.columns.extend(HEADINGS.map(|heading| TableColumn::figures(heading, "")));
    for (row, own) in table.rows.iter_mut().zip(by_configuration(cells)) {
        row.extend(figures(own));
    }
    table.remove_blank_columns(|heading, text| {
        text == MISSING || (heading == POWER_HEADING && text == "0")
    });
    table
}

/// Returns a column for each setting, if the `names` are long and all have the same settings.
fn split_names(names: &[String]) -> Option<ReportTable> {
    names.iter().find(|name| name.chars().count() > NAME_CHARS_MAX)?;
    let mut table = ReportTable::default();
    for name in names {
        let pairs: Vec<(&str, &str)> =
            name.split(' ').map(|it| it.split_once('=')).collect::<Option<_>>()?;
        let settings = pairs.iter().map(|(setting, _)| *setting);
        if table.rows.is_empty() {
            table.columns = settings.map(TableColumn::text).collect();
        } else if !settings.eq(table.columns.iter().map(|it| &it.heading)) {
            return None;
        }
        table.rows.push(pairs.iter().map(|(_, value)| TableCell::new(*value)).collect());
    }
    Some(table)
}

/// Returns the figures under [`HEADINGS`] for the `cells` of one configuration.
fn figures(cells: &[ComparisonCell]) -> [TableCell; 7] {
    let claimed = Vec::from_iter(cells.iter().filter(|cell| cell.is_claimed()));
    let (power, others): (Vec<_>, Vec<_>) = cells.iter().partition(|cell| cell.power.is_some());
    let counts = claimed.iter().map(|cell| cell.count_violating_and_conclusive_runs());
    let n_invalid: u32 = counts.clone().map(|(invalid, _)| invalid).sum();
    let n_runs: u32 = counts.map(|(_, runs)| runs).sum();
    let damage = |text: String| TableCell::bad_if(text != "0" && text != MISSING, text);
    let lost =
        |cells: &[&ComparisonCell]| match format_count(cells, |run| run.staleness.lost_writes) {
            missing if missing == MISSING => missing,
            _ => cells.iter().map(|cell| cell.lost_writes()).sum::<u64>().to_string(),
        };
    let lost_with_power = match lost(&power) {
        text if text == MISSING && PowerOutcome::from_cells(cells) == PowerOutcome::Anomaly => {
            "anomaly".into()
        }
        text => text,
    };
    let calm = cells.iter().find(|cell| cell.faults == "none" && cell.n_conclusive_runs() > 0);
    let latency = |metric: fn(&RunMeasurements) -> Option<f64>| {
        TableCell::new(format_number(
            calm.and_then(|cell| cell.metric_range(metric)).map(|it| it.median),
        ))
    };
    let outages =
        others.iter().filter_map(|cell| cell.metric_range(RunMeasurements::worst_outage_ms));
    let outage_ms = outages.map(|range| range.most).reduce(f64::max);
    let with_faults = others.iter().filter(|cell| cell.faults != "none");
    let n_timed: usize = with_faults.clone().map(|cell| cell.timed_runs().count()).sum();
    let n_made: usize = with_faults.map(|cell| cell.runs.len()).sum();
    let outage = match outage_ms {
        None => MISSING.into(),
        Some(ms) if n_timed < n_made => format!("{ms:.0} ({n_timed} of {n_made} runs)"),
        Some(ms) => format!("{ms:.0}"),
    };
    [
        TableCell::bad_if(n_invalid > 0, format!("{n_invalid} of {n_runs}")),
        damage(format_count(&claimed, |run| run.staleness.stale_reads)),
        damage(lost(&others)),
        damage(lost_with_power),
        latency(|run| run.read.map(|it| it.p50_ms)),
        latency(|run| run.write.map(|it| it.p50_ms)),
        TableCell::new(outage),
    ]
}
