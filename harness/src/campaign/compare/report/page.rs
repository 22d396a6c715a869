//! Renders `compare.html`, a self-contained page with the recommendation, tables and charts.

use std::path::Path;

use maud::{Markup, html};
use squall_checker::sorting::LightSort as _;

use super::{MAIN, OUTAGES, Report, describe, law, moved_sentence, percent, sentence, values};
use super::{heat, pictures};
use crate::campaign::compare::{Beside, Cell, Relation, after_write, some_of};
use crate::report::Card;
use crate::report::links::of_run;
use crate::report::page::{Kind, cells, frame, sentence as sentence_of, table};
use crate::report::words::{plural, shown};
use crate::results::RunFolder;
use crate::statistics::rate_at_most;

/// The equivalents of N, R and W in other stores. docs/compare.md has the same table.
const ELSEWHERE: [[&str; 4]; 3] = [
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
pub(crate) fn page(report: &Report<'_>) -> String {
    let all = &report.played.cells;
    let sections = [
        ("Quorum sizes R and W", "quorums", quorums(all)),
        ("Measurements", "measured", measured(report)),
        ("Latency versus staleness", "staleness", staleness(all)),
        ("Stale reads over time", "visibility", visibility(all)),
        ("Availability during the fault phase", "availability", availability(all)),
        ("Predictions versus measurements", "theory", theory(report)),
        ("Trade-offs of each setting", "tradeoffs", tradeoffs(all)),
        ("Scaling with clients", "clients", scaling(report)),
        (
            "Adding and removing nodes",
            "nodes",
            report.moved.map(|it| html! { p { (moved_sentence(it)) "." } }).unwrap_or_default(),
        ),
    ];
    let sections: Vec<_> = sections.into_iter().filter(|(.., body)| !body.0.is_empty()).collect();
    let body = html! {
        main {
            p.crumb { b { "squall" } span { "compare" } span { (report.how) } }
            (head(report))
            @if let Some(warning) = report.debug_warning() { p.note { (warning) } }
            nav { @for (title, id, _) in &sections { a href=(format!("#{id}")) { (title) } } }
            @for (title, id, body) in &sections { section id=(id) { h2 { (title) } (body) } }
            p.note { "The same data is in compare.csv and compare.json, in the directory of this page." }
        }
    };
    frame("squall compare", Kind::Still, &body)
}

fn head(report: &Report<'_>) -> Markup {
    let choice = report.choice;
    let word = choice.setting.as_deref().map_or("No setting can be recommended".into(), shown);
    let token = if choice.setting.is_some() { "good" } else { "bad" };
    html! {
        h1 { span class=(token) { (word) } b { (sentence(choice)) "." } }
        @if choice.setting.is_some() {
            p.lead {
                @let most = rate_at_most(0, choice.runs);
                "No violation in " (plural(choice.runs.into(), "run"))
                @if most < 0.5 {
                    ": with 95 % confidence, fewer than " (percent(Some(most), 0))
                    " of such runs have a violation."
                } @else { ". Detecting a rare violation takes more runs: increase `--repetitions`." }
            }
        }
    }
}

fn name(cell: &Cell) -> [Markup; 2] {
    cells([shown(&cell.setting), shown(&cell.faults)])
}

fn outages(report: &Report<'_>) -> Markup {
    let [a, b, c, d] = OUTAGES.map(|(title, _)| title);
    let row = |cell: &Cell| {
        let [setting, faults] = name(cell);
        let [a, b, c, d] = OUTAGES.map(|(_, value)| html! { (value(cell)) });
        ([setting, faults, a, b, c, d], false)
    };
    html! {
        (table(["setting", "faults", a, b, c, d], report.played.cells.iter().map(row)))
        p.note { "outage: the longest time without a response, in ms. available: the share of the time \
             without an outage." }
    }
}

fn measured(report: &Report<'_>) -> Markup {
    let titles = ["setting", "faults"].into_iter().chain(MAIN.iter().map(|(title, _)| *title));
    let titles: [&str; 10] = std::array::from_fn(|place| titles.clone().nth(place).unwrap_or(""));
    let row = |cell: &Cell| {
        let [setting, faults] = name(cell);
        let is_chosen = report.choice.setting.as_deref() == Some(cell.setting.as_str());
        let setting = html! { @if is_chosen { b { "✓ " (setting) } } @else { (setting) } };
        let values = MAIN.map(|(_, value)| html! { (value(cell)) });
        let mut row = [setting, faults].into_iter().chain(values);
        let row = std::array::from_fn(|_| row.next().unwrap_or_default());
        (row, cell.parts_from_theory())
    };
    html! {
        (table(titles, report.played.cells.iter().map(row)))
        p.note {
            "✓ marks the recommended setting. failed: runs that were not linearizable. theory: \
             whether linearizability is expected to hold. stale: the share of reads that \
             definitely missed a newer write. "
            "read, write: p50 latency in ms. p99: p99 latency in ms of the reads or writes in the \
             column to its left. Each latency is the median over all runs. served: the share of \
             scheduled operations that succeeded."
        }
        (outages(report))
        @for cell in &report.played.cells {
            @if let Some(proof) = cell.witness() {
                p.links {
                    span {
                        (shown(&cell.setting)) ", " (shown(&cell.faults)) ": "
                        (happened(cell, &proof.sentence))
                    }
                    @if let Some(run) = &cell.example { (of_run(report.out, Path::new(run))) }
                }
            }
        }
    }
}

/// Returns the summary from the example run's own report, falling back to `witness`.
fn happened(cell: &Cell, proof: &str) -> String {
    let run = cell.example.as_ref().map(RunFolder::at);
    let card = run.and_then(|run| Card::in_folder(&run));
    card.map_or_else(|| sentence_of(&shown(proof)), |card| shown(&card.sentence))
}

fn quorums(all: &[Cell]) -> Markup {
    let maps = heat::maps(all);
    html! {
        @for (name, map) in &maps { h3 { (name) } div.panel { (map.markup()) } }
        @if !maps.is_empty() {
            p.note { "The thick line separates the settings that are linearizable in theory from the \
                 others. Each cell shows the p99 latency of reads / writes." }
            (elsewhere())
        }
    }
}

/// Renders the table of equivalent settings in other stores, with the limits of the comparison.
fn elsewhere() -> Markup {
    let rows = ELSEWHERE.iter().map(|row| (cells(row.map(str::to_owned)), false));
    html! {
        details open {
            summary { "Do these results apply to other stores?" }
            (table(["store", "N", "Quorum sizes R and W", "linearizable if R + W > N?"], rows))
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

fn staleness(all: &[Cell]) -> Markup {
    let mut storms: Vec<&str> = Vec::new();
    for cell in all {
        if !storms.contains(&cell.faults.as_str()) {
            storms.push(&cell.faults);
        }
    }
    let of = |storm: &str| all.iter().filter(|cell| cell.faults == storm).collect::<Vec<_>>();
    let drawn = storms.iter().filter_map(|storm| Some((storm, pictures::pareto(&of(storm))?)));
    let drawn: Vec<_> = drawn.collect();
    html! {
        @if !drawn.is_empty() {
            div.curves {
                @for (storm, drawing) in &drawn {
                    figure.panel { figcaption { "faults: " (shown(storm)) } (drawing.markup()) }
                }
            }
            ul.legend {
                li { "● no run had a violation" }
                li { "○ at least one run had a violation, which is possible even without stale \
                     reads" }
                li { "dashed line: the Pareto front (no other setting is both faster and less \
                     stale)" }
            }
        }
    }
}

fn visibility(all: &[Cell]) -> Markup {
    let mut stale: Vec<&Cell> = all.iter().filter(|cell| cell.stale() > Some(0.0)).collect();
    stale.light_sort_by(|one, other| {
        other.stale().partial_cmp(&one.stale()).unwrap_or(std::cmp::Ordering::Equal)
    });
    let rest = stale.len().saturating_sub(CURVES_MAX);
    html! {
        @if !stale.is_empty() {
            div.curves {
                @for cell in stale.iter().take(CURVES_MAX) {
                    figure.panel {
                        figcaption { (shown(&cell.setting)) ", " (shown(&cell.faults)) }
                        (pictures::visibility(cell, &after_write(cell)).markup())
                    }
                }
            }
            p.note {
                "Share of reads that missed the latest write, by the time since that write was \
                 acknowledged. The solid line is the measurement, and the band is its 95 % \
                 confidence interval. The dashed line is the upper bound predicted from the \
                 measured delays."
                @if rest > 0 { " " (rest) " more settings had stale reads." }
            }
        }
    }
}

fn availability(all: &[Cell]) -> Markup {
    html! {
        @if let Some(drawing) = pictures::availability(all) {
            div.panel { (drawing.markup()) }
            p.note { "Successful operations in the first run of each setting, with reads above the \
                 line and writes below it. A full bar means that all scheduled operations \
                 succeeded. Shading marks the times when a fault was active." }
            (sides(all))
        }
    }
}

/// Renders the table of availability by phase and by side of a fault.
fn sides(all: &[Cell]) -> Markup {
    let mut kinds: Vec<&str> = Vec::new();
    for share in all.iter().flat_map(|cell| &cell.runs).flat_map(|run| &run.shares) {
        if !kinds.contains(&share.of.as_str()) {
            kinds.push(&share.of);
        }
    }
    let of = |cell: &Cell, kind: &str| {
        let shares = cell.runs.iter().flat_map(|run| &run.shares).filter(|it| it.of == kind);
        let (ok, due) = shares.fold((0.0, 0.0), |(ok, due), it| (ok + it.ok as f64, due + it.due));
        (due > 0.0).then(|| f64::min(ok / due, 1.0))
    };
    html! {
        div.panel {
            table {
                thead { tr { th { "setting" } th { "faults" } @for kind in &kinds { th { (describe(kind)) } } } }
                tbody {
                    @for cell in all {
                        tr {
                            @for text in name(cell) { td { (text) } }
                            @for kind in &kinds { td { (percent(of(cell, kind), 0)) } }
                        }
                    }
                }
            }
        }
    }
}

fn theory(report: &Report<'_>) -> Markup {
    let all = report.played.cells.iter().zip(report.beside);
    let rows: Vec<_> =
        all.flat_map(|(cell, beside)| beside.iter().map(move |it| (cell, it))).collect();
    let marked: Vec<_> = rows.iter().filter(|(_, figure)| figure.parts).copied().collect();
    html! {
        @if marked.is_empty() {
            p { "All " (rows.len()) " measurements match their predictions, allowing for random variation." }
        } @else {
            (figures(&marked))
            p.note { "≠ marks a difference that is too large to be random: the store or a fault does \
                 not behave as the theory assumes, or the theory is wrong." }
        }
        @if !rows.is_empty() {
            details { summary { "All " (rows.len()) " measurements with their predictions" } (figures(&rows)) }
        }
    }
}

fn figures(rows: &[(&Cell, &Beside)]) -> Markup {
    let row = |(cell, figure): &(&Cell, &Beside)| {
        let [setting, faults] = name(cell);
        let (measured, predicted) = values(figure);
        let relation = match figure.relation {
            Relation::AtMost => "at most ",
            Relation::About => "about ",
        };
        let mark = if figure.parts { "≠" } else { "" };
        let texts = [
            describe(figure.what).to_owned(),
            measured,
            format!("{relation}{predicted}"),
            mark.into(),
        ];
        let [what, measured, predicted, mark] = cells(texts);
        ([setting, faults, what, measured, predicted, mark], figure.parts)
    };
    table(["setting", "faults", "metric", "measured", "predicted", ""], rows.iter().map(row))
}

fn tradeoffs(all: &[Cell]) -> Markup {
    let mut settings: Vec<&Cell> = all.iter().collect();
    settings.dedup_by(|one, other| one.setting == other.setting);
    let row = |cell: &&Cell| {
        let theory = &cell.theory;
        let (partition, otherwise) = theory.pacelc().unwrap_or(("unknown", "unknown"));
        let waits = theory.waits;
        // Assumes that each replica is up 99 % of the time.
        let of = |needed| percent(Some(some_of(needed, waits.replicas, 0.99)), 3);
        let texts = [
            shown(&cell.setting),
            partition.into(),
            otherwise.into(),
            format!("{} / {}", theory.reads_survive, theory.writes_survive),
            theory.disks_survive.to_string(),
            format!("{} / {}", of(waits.read), of(waits.write.max(waits.versions))),
        ];
        (cells(texts), false)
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
        (table(titles, settings.iter().map(row)))
        p.note { "PACELC: during a partition, a store gives up availability or consistency; otherwise \
             it gives up latency or consistency. The other columns show how many nodes can be \
             down while operations still succeed, and how many disks can be lost without losing \
             an acknowledged write." }
    }
}

fn scaling(report: &Report<'_>) -> Markup {
    html! {
        @for scaling in &report.played.scaling {
            h3 { (shown(&scaling.setting)) }
            (table(
                ["clients", "ops/s", "USL", "Amdahl", "Gustafson"],
                scaling.loads().into_iter().filter_map(|clients| {
                    let measured = scaling.with(clients)?.0.median;
                    let laws = scaling.fits.map(|fits| fits.per_second(clients));
                    let law = |place: usize| super::whole(laws.map(|laws| laws[place]));
                    let texts = [clients.to_string(), super::whole(Some(measured)), law(0), law(1), law(2)];
                    Some((cells(texts), false))
                }),
            ))
            p.note { (law(scaling)) "." }
        }
    }
}
