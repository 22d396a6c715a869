//! Renders `compare.html`, a self-contained page with the recommendation, tables and charts.

use std::cmp::Reverse;
use std::path::Path;

use maud::{Html, html};
use squall_checker::sorting::LightSort as _;

use super::table::{new_cell_table, row_names};
use super::{
    ComparisonReport, charts, describe_example, describe_key_movement, describe_scaling_fit,
    describe_trouble, display_name, format_measured_and_predicted, format_percent, heat_map,
    overview, unreached_rate_notes,
};
use crate::jobs::compare::{
    ComparisonCell, MetricComparison, PredictionKind, quorum_availability, stale_read_curve,
};
use crate::report::RunListEntry;
use crate::report::links::run_links;
use crate::report::markup::has_content;
use crate::report::markup::keep_backticks;
use crate::report::page::{
    PageKind, html_table, render_document, render_legend, text_cells, to_sentence,
};
use crate::report::svg::SvgDrawing;
use crate::report::table::{TableCell, TableColumn};
use crate::results::RunDirectory;
use crate::support::console::formatting::{escape_text, plural};
use crate::support::statistics::rate_upper_bound;

/// The equivalents of N, R and W in other stores.
const OTHER_STORES: [[&str; 4]; 3] = [
    [
        "Cassandra, ScyllaDB",
        "replication factor of the keyspace",
        "consistency level of each request: ONE, QUORUM, ALL",
        "no: writes are ordered by timestamp; only lightweight transactions with SERIAL reads are \
         linearizable",
    ],
    [
        "Riak",
        "n_val of the bucket",
        "r and w of the bucket or request",
        "no: concurrent writes create siblings, or are ordered by timestamp",
    ],
    [
        "quorum (built into Squall)",
        "--n",
        "--r and --w",
        "yes, if W is a majority and reads write back",
    ],
];

/// Maximum number of staleness curves. The settings with the most stale reads are drawn.
const CURVES_MAX: usize = 6;

/// Renders the complete HTML page.
pub(super) fn render_html(report: &ComparisonReport<'_>) -> String {
    let all_cells = &report.results.cells;
    let chosen = report.recommendation.setting.as_deref();
    let pareto_charts = draw_pareto_charts(all_cells);
    let (first_chart, other_charts) = pareto_charts.split_at(pareto_charts.len().min(1));
    let sections = [
        (
            "What each configuration can lose",
            "overview",
            overview::overview_table(all_cells, chosen).with_legends_as_headings().to_html(),
        ),
        ("Isolation under load", "isolation", super::isolation::section(report)),
        ("Quorum sizes R and W", "quorums", quorums_section(all_cells)),
        ("Measurements", "measured", measurements_section(report)),
        ("Latency versus staleness", "staleness", staleness_section(first_chart)),
        (
            "Latency versus staleness under other faults",
            "more-staleness",
            staleness_section(other_charts),
        ),
        ("Stale reads over time", "visibility", visibility_section(all_cells)),
        ("Availability during the fault phase", "availability", availability_section(all_cells)),
        ("Predictions versus measurements", "theory", theory_section(report)),
        ("Trade-offs of each setting", "tradeoffs", tradeoffs_section(all_cells)),
        ("Scaling with clients", "clients", scaling_section(report)),
        (
            "Adding and removing nodes",
            "nodes",
            report
                .key_movement
                .map(|it| html! { p { (describe_key_movement(it)) "." } })
                .unwrap_or_default(),
        ),
    ];
    let sections: Vec<_> = sections.into_iter().filter(|(.., body)| has_content(body)).collect();
    let has = |wanted: &&str| sections.iter().any(|(_, id, _)| id == wanted);
    let open_id = ["isolation", "staleness", "availability"].into_iter().find(has);
    let (open, folded): (Vec<_>, Vec<_>) =
        sections.iter().partition(|(_, id, _)| Some(*id) == open_id);
    let body = html! {
        main {
            p.crumb { b { "squall" } span { "compare" } span { (report.method) } }
            (headline(report))
            @for (title, id, body) in open { section id=(id) { h2 { (title) } (body) } }
            @for (title, id, body) in folded { details { summary { (title) } section id=(id) { (body) } } }
            p.note {
                "The same data is in compare.csv and compare.json, in the directory of this page."
            }
        }
    };
    let values =
        all_cells.iter().flat_map(|cell| &cell.combination).flat_map(|it| it.settings.values());
    let body = keep_backticks(body, all_cells.iter().map(|cell| &cell.setting).chain(values));
    render_document("squall compare", PageKind::Static, &body)
}

fn headline(report: &ComparisonReport<'_>) -> Html {
    let recommendation = &report.recommendation;
    let title = match &recommendation.setting {
        Some(setting) => escape_text(setting),
        None if report.account.interrupted => "Interrupted".into(),
        None => "No setting can be recommended".into(),
    };
    html! {
        (super::summary::summarize(report).to_html(&title))
        @if recommendation.setting.is_some() {
            p.lead {
                @let rate_bound = rate_upper_bound(0, recommendation.runs);
                "The recommended setting had no violation in " (plural(recommendation.runs.into(), "run"))
                @if rate_bound < 0.5 {
                    ": with 95 % confidence, fewer than " (format_percent(Some(rate_bound), 0))
                    " of such runs have a violation."
                } @else {
                    ". Detecting a rare violation takes more runs: increase `--runs`."
                }
            }
        }
    }
}

fn setting_and_faults_columns(cell: &ComparisonCell) -> [Html; 2] {
    text_cells([escape_text(&cell.setting), escape_text(cell.faults_label())])
}

fn measurements_section(report: &ComparisonReport<'_>) -> Html {
    let cells = &report.results.cells;
    let example = |cell: &ComparisonCell| {
        describe_example(cell).map(|text| text + ".").or_else(|| {
            let summary = violation_summary(cell, &cell.smallest_witness()?.sentence);
            Some(format!(
                "{}, {}: {summary}",
                escape_text(&cell.setting),
                escape_text(cell.faults_label())
            ))
        })
    };
    html! {
        @for (title, table) in report.detail_tables() { h3 { (title) } (table.to_html()) }
        @for note in unreached_rate_notes(cells) { p.note { (note) } }
        @for cell in cells {
            @if let Some(text) = example(cell) {
                p.links {
                    span { (text) }
                    @if let Some(run) = &cell.example { (run_links(report.out, Path::new(run))) }
                }
            }
        }
        @for why in cells.iter().filter_map(describe_trouble) { p.note { (why) "." } }
    }
}

/// Returns whether any of `drawings` has an element of this CSS class.
fn has_class<'a>(mut drawings: impl Iterator<Item = &'a SvgDrawing>, class: &str) -> bool {
    drawings.any(|drawing| {
        drawing.elements.clone().into_string().contains(&format!("class=\"{class}\""))
    })
}

/// Returns a one-sentence description of the violation found in `cell`. It is taken from the report
/// of an example run; if there is no such report, `fallback` is used.
fn violation_summary(cell: &ComparisonCell, fallback: &str) -> String {
    let run = cell.example.as_ref().map(RunDirectory::from_path);
    let card = run.and_then(|run| RunListEntry::from_run_dir(&run));
    card.map_or_else(|| to_sentence(&escape_text(fallback)), |card| escape_text(&card.sentence))
}

fn quorums_section(all_cells: &[ComparisonCell]) -> Html {
    let maps = heat_map::draw_heat_maps(all_cells);
    html! {
        @for (name, map) in &maps { h3 { (name) } div.panel { (map.to_inline_svg()) } }
        @if !maps.is_empty() {
            p.note {
                @if has_class(maps.iter().map(|it| &it.1), "border") {
                    "The thick line separates the settings that are linearizable in theory from the others. "
                }
                "Each cell shows the p99 latency of reads / writes."
            }
            (equivalent_settings_table())
        }
    }
}

/// Renders a table that shows what N, R and W correspond to in other databases, with a warning on
/// how far the results carry over.
fn equivalent_settings_table() -> Html {
    let rows = OTHER_STORES.iter().map(|row| (text_cells(row.map(str::to_owned)), false));
    html! {
        details open {
            summary { "Do these results apply to other stores?" }
            (html_table(["store", "N", "Quorum sizes R and W", "linearizable if R + W > N?"], rows))
            p.note {
                "These results are for Squall's built-in quorum store, which orders writes by \
                 version number and queries a majority of replicas before each write to choose \
                 that number. "
                "A store that orders writes by timestamp can lose a write even if the clock skew \
                 is very small; to test such a store, use `--versions wall-clock`."
            }
        }
    }
}

/// Returns each fault profile with its chart of latency and staleness. The one that decides comes
/// first: that with the most invalid runs, or else one with faults.
fn draw_pareto_charts(all_cells: &[ComparisonCell]) -> Vec<(&str, SvgDrawing)> {
    let mut profiles: Vec<&str> = Vec::new();
    for cell in all_cells {
        if !profiles.contains(&cell.faults.as_str()) {
            profiles.push(&cell.faults);
        }
    }
    let cells_for =
        |profile: &str| all_cells.iter().filter(|cell| cell.faults == profile).collect::<Vec<_>>();
    profiles.light_sort_by_key(|profile| {
        let counts =
            cells_for(profile).into_iter().map(|it| it.count_violating_and_conclusive_runs().0);
        (Reverse(counts.sum::<u32>()), *profile == "none")
    });
    let charts = profiles
        .iter()
        .filter_map(|profile| Some((*profile, charts::draw_pareto_chart(&cells_for(profile))?)));
    charts.collect()
}

fn staleness_section(charts: &[(&str, SvgDrawing)]) -> Html {
    html! {
        @if !charts.is_empty() {
            div.curves {
                @for (profile, drawing) in charts {
                    figure.panel {
                        figcaption { "faults: " (escape_text(profile)) } (drawing.to_inline_svg())
                    }
                }
            }
            @let entry = |class, text| (has_class(charts.iter().map(|it| &it.1), class), text);
            (render_legend(&[
                entry("full", "● no run had an anomaly"),
                entry("hollow", "○ at least one run had an anomaly, which is possible even without stale reads"),
                entry("predicted", "dashed line: the Pareto front (no other setting is both faster and less stale)"),
            ]))
        }
    }
}

fn visibility_section(all_cells: &[ComparisonCell]) -> Html {
    let mut stale: Vec<&ComparisonCell> =
        all_cells.iter().filter(|cell| cell.stale_read_share() > Some(0.0)).collect();
    // Only registers have these curves.
    stale.retain(|cell| {
        cell.power.is_none() && cell.sum_over_runs(|run| run.staleness.violations) > 0
    });
    stale.light_sort_by(|one, other| {
        other
            .stale_read_share()
            .partial_cmp(&one.stale_read_share())
            .unwrap_or(std::cmp::Ordering::Equal)
    });
    let rest = stale.len().saturating_sub(CURVES_MAX);
    let draw =
        |cell: &&ComparisonCell| charts::draw_visibility_chart(cell, &stale_read_curve(cell));
    let drawings: Vec<SvgDrawing> = stale.iter().take(CURVES_MAX).map(draw).collect();
    html! {
        @if !stale.is_empty() {
            div.curves {
                @for (cell, drawing) in stale.iter().zip(&drawings) {
                    figure.panel {
                        figcaption { (escape_text(&cell.setting)) ", " (escape_text(cell.faults_label())) }
                        (drawing.to_inline_svg())
                    }
                }
            }
            p.note {
                "Share of reads that missed the latest write, by the time since that write was \
                 acknowledged. The solid line is the measurement, and the band is its 95 % \
                 confidence interval."
                @if has_class(drawings.iter(), "predicted") {
                    " The dashed line is the upper bound predicted from the measured delays."
                }
                @if rest > 0 { " " (plural(rest as u64, "more row")) " had stale reads." }
            }
        }
    }
}

fn availability_section(all_cells: &[ComparisonCell]) -> Html {
    html! {
        @if let Some(drawing) = charts::draw_availability_chart(all_cells) {
            div.panel { (drawing.to_inline_svg()) }
            p.note { "Successful operations in the first run of each setting, with reads above the \
                 line and writes below it. A full bar means that all scheduled operations \
                 succeeded, even those that Squall sent to a replica on purpose. Shading marks the times when a fault was active." }
            (availability_table(all_cells))
        }
    }
}

/// Renders the table of success rates, by phase of the run and by the side of a partition to which
/// the request was sent.
fn availability_table(all_cells: &[ComparisonCell]) -> Html {
    let mut kinds: Vec<&str> = Vec::new();
    for share in all_cells.iter().flat_map(ComparisonCell::timed_runs).flat_map(|run| &run.shares) {
        if !kinds.contains(&share.of.as_str()) {
            kinds.push(&share.of);
        }
    }
    let success_share = |cell: &ComparisonCell, kind: &str| {
        let shares = cell.timed_runs().flat_map(|run| &run.shares).filter(|it| it.of == kind);
        let (ok, due) = shares.fold((0.0, 0.0), |(ok, due), it| (ok + it.ok as f64, due + it.due));
        (due > 0.0).then(|| f64::min(ok / due, 1.0))
    };
    let mut table = new_cell_table();
    table.columns.extend(kinds.iter().map(|kind| TableColumn::figures(display_name(kind), "")));
    for cell in all_cells {
        if cell.faults != "none" && cell.timed_runs().next().is_some() {
            let mut row = row_names(cell);
            row.extend(
                kinds
                    .iter()
                    .map(|kind| TableCell::new(format_percent(success_share(cell, kind), 0))),
            );
            table.add_row(row);
        }
    }
    table.to_html()
}

fn theory_section(report: &ComparisonReport<'_>) -> Html {
    let all_cells = report.results.cells.iter().zip(&report.comparisons);
    let rows: Vec<_> = all_cells
        .flat_map(|(cell, comparisons)| comparisons.iter().map(move |it| (cell, it)))
        .collect();
    let marked: Vec<_> = rows.iter().filter(|(_, comparison)| comparison.parts).copied().collect();
    if rows.is_empty() {
        return html! {};
    }
    html! {
        @if marked.is_empty() {
            p { "Every measurement matches its prediction, allowing for random variation." }
        } @else {
            (comparison_table(&marked))
            p.note { "≠ marks a difference that is too large to be random: the store or a fault does \
                 not behave as the theory assumes, or the theory is wrong." }
        }
        details {
            summary { "All measurements with their predictions" }
            (comparison_table(&rows))
        }
    }
}

fn comparison_table(rows: &[(&ComparisonCell, &MetricComparison)]) -> Html {
    let row = |(cell, comparison): &(&ComparisonCell, &MetricComparison)| {
        let [setting, faults] = setting_and_faults_columns(cell);
        let (measured, predicted) = format_measured_and_predicted(comparison);
        let relation = match comparison.relation {
            PredictionKind::AtMost => "at most ",
            PredictionKind::About => "about ",
        };
        let mark = if comparison.parts { "≠" } else { "" };
        let texts = [
            display_name(comparison.what).to_owned(),
            measured,
            format!("{relation}{predicted}"),
            mark.into(),
        ];
        let [what, measured, predicted, mark] = text_cells(texts);
        ([setting, faults, what, measured, predicted, mark], comparison.parts)
    };
    html_table(["setting", "faults", "metric", "measured", "predicted", ""], rows.iter().map(row))
}

fn tradeoffs_section(all_cells: &[ComparisonCell]) -> Html {
    let mut settings: Vec<&ComparisonCell> =
        all_cells.iter().filter(|cell| cell.theory.has_model()).collect();
    settings.dedup_by(|one, other| one.setting == other.setting);
    if settings.is_empty() {
        return html! {};
    }
    let row = |cell: &&ComparisonCell| {
        let theory = &cell.theory;
        let (partition, otherwise) = theory.pacelc_tradeoff().unwrap_or(("unknown", "unknown"));
        let waits = theory.waits;
        // Assumes that each replica is up 99 % of the time.
        let format_availability =
            |needed| format_percent(Some(quorum_availability(needed, waits.replicas, 0.99)), 3);
        let texts = [
            escape_text(&cell.setting),
            partition.into(),
            otherwise.into(),
            format!("{} / {}", theory.reads_survive, theory.writes_survive),
            theory.disks_survive.to_string(),
            format!(
                "{} / {}",
                format_availability(waits.read),
                format_availability(waits.write.max(waits.versions))
            ),
        ];
        (text_cells(texts), false)
    };
    let titles = [
        "setting",
        "gives up during a partition",
        "otherwise",
        "node failures tolerated: reads / writes",
        "disk losses tolerated",
        "availability if each replica is up 99 % of the time",
    ];
    html! {
        (html_table(titles, settings.iter().map(row)))
        p.note { "PACELC: during a partition, a store gives up availability or consistency; otherwise \
             it gives up latency or consistency. The other columns show how many nodes can be \
             down while operations still succeed, and how many disks can be lost without losing \
             an acknowledged write." }
    }
}

fn scaling_section(report: &ComparisonReport<'_>) -> Html {
    html! {
        @for scaling in &report.results.scaling {
            h3 { (escape_text(&scaling.setting)) }
            (html_table(
                ["clients", "ops/s", "USL", "Amdahl", "Gustafson"],
                scaling.client_counts().into_iter().filter_map(|clients| {
                    let measured = scaling.throughput_and_latency_ranges(clients)?.0.median;
                    let laws = scaling.fits.map(|fits| fits.predict_throughput(clients));
                    let law = |index: usize| super::format_integer(laws.map(|laws| laws[index]));
                    let texts = [
                        clients.to_string(), super::format_integer(Some(measured)), law(0), law(1),
                        law(2)
                    ];
                    Some((text_cells(texts), false))
                }),
            ))
            p.note { (describe_scaling_fit(scaling)) "." }
        }
    }
}
