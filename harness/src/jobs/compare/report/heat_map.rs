//! Draws a heat map of the violation rate for each R and W, labelled with latencies. A border marks
//! the settings that are linearizable in theory.

use maud::{Html, html};

use super::{format_number, format_percent};
use crate::jobs::compare::{ComparisonCell, MetricRange};
use crate::report::svg::{SvgDrawing, coord, line, text};
use crate::support::console::formatting::plural;

const WIDTH: f64 = 170.0;
const HEIGHT: f64 = 84.0;
const LEFT: f64 = 70.0;
const TOP: f64 = 44.0;
/// Maximum opacity of a tile, low enough for its text to stay readable.
const OPACITY_MAX: f64 = 0.45;

/// Draws heat maps of the violation rate by read and write quorum size, and returns each with its
/// title. There is one map per replica count, separately for stores whose reads do and do not write
/// their result back.
pub(super) fn draw_heat_maps(cells: &[ComparisonCell]) -> Vec<(String, SvgDrawing)> {
    let mut keys: Vec<(u32, bool)> = cells
        .iter()
        .filter(|cell| cell.n_conclusive_runs() > 0)
        .filter_map(replica_count_and_write_back)
        .collect();
    keys.sort_unstable();
    keys.dedup();
    let draw = |key: &(u32, bool)| {
        let matching: Vec<&ComparisonCell> =
            cells.iter().filter(|cell| replica_count_and_write_back(cell) == Some(*key)).collect();
        let (replicas, write_back) = key;
        let name = format!(
            "N={replicas}, {} write-back: runs with a violation",
            if *write_back { "with" } else { "without" }
        );
        (name.clone(), draw_heat_map(name, &matching, *replicas))
    };
    keys.iter().map(draw).collect()
}

/// Returns the two properties that decide which heat map `cell` belongs to: the number of replicas,
/// and whether reads write their result back to the replicas. Returns `None` unless the store uses
/// quorums.
fn replica_count_and_write_back(cell: &ComparisonCell) -> Option<(u32, bool)> {
    Some((cell.theory.waits.replicas, cell.theory.write_back?))
}

fn draw_heat_map(name: String, cells: &[&ComparisonCell], replicas: u32) -> SvgDrawing {
    let x = |w: u32| LEFT + f64::from(w - 1) * WIDTH;
    let y = |r: u32| TOP + f64::from(r - 1) * HEIGHT;
    let cells_at = |r: u32, w: u32| -> Vec<&ComparisonCell> {
        let matches =
            |cell: &&&ComparisonCell| (cell.theory.waits.read, cell.theory.waits.write) == (r, w);
        cells.iter().filter(matches).copied().collect()
    };
    let is_linearizable =
        |r: u32, w: u32| cells_at(r, w).first().map(|cell| cell.theory.linearizable == Some(true));
    let marks = html! {
        @for w in 1..=replicas {
            (text(x(w) + WIDTH / 2.0, TOP - 14.0, "middle", "small", &format!("W={w}")))
        }
        @for r in 1..=replicas {
            (text(LEFT - 12.0, y(r) + HEIGHT / 2.0, "end", "small", &format!("R={r}")))
            @for w in 1..=replicas { (draw_tile(&cells_at(r, w), x(w), y(r))) }
        }
        @for r in 1..=replicas {
            @for w in 1..=replicas {
                @if w < replicas
                    && are_both_some_and_unequal(is_linearizable(r, w), is_linearizable(r, w + 1)) {
                    (line(x(w + 1), y(r), x(w + 1), y(r) + HEIGHT, "border"))
                }
                @if r < replicas
                    && are_both_some_and_unequal(is_linearizable(r, w), is_linearizable(r + 1, w)) {
                    (line(x(w), y(r + 1), x(w) + WIDTH, y(r + 1), "border"))
                }
            }
        }
    };
    let size = f64::from(replicas);
    SvgDrawing {
        width: LEFT + size * WIDTH + 10.0,
        height: TOP + size * HEIGHT + 10.0,
        name,
        elements: marks,
    }
}

fn are_both_some_and_unequal(one: Option<bool>, other: Option<bool>) -> bool {
    one.zip(other).is_some_and(|(one, other)| one != other)
}

/// Draws one square of a heat map at `(x, y)`. It shows the violation rate and latencies of all
/// runs in `cells`, which share their read and write quorum sizes.
fn draw_tile(cells: &[&ComparisonCell], x: f64, y: f64) -> Html {
    let (n_violations, n_runs) = cells.iter().fold((0, 0), |(n_violations, n_runs), cell| {
        let (more_violations, more) = cell.count_violating_and_conclusive_runs();
        (n_violations + more_violations, n_runs + more)
    });
    if n_runs == 0 {
        return html! {};
    }
    let share = f64::from(n_violations) / f64::from(n_runs);
    let p99 = |metric: fn(&crate::jobs::measure::RunMeasurements) -> Option<f64>| {
        let runs = cells.iter().flat_map(|cell| cell.timed_runs());
        format_number(
            MetricRange::from_values(runs.filter_map(metric).collect()).map(|it| it.median),
        )
    };
    let latency = format!(
        "p99 {} / {} ms",
        p99(|run| run.read.map(|it| it.p99_ms)),
        p99(|run| run.write.map(|it| it.p99_ms))
    );
    let middle = x + WIDTH / 2.0;
    let runs = format!("{n_violations} of {}", plural(n_runs.into(), "run"));
    html! {
        rect x=(coord(x + 2.0)) y=(coord(y + 2.0)) width=(coord(WIDTH - 4.0))
            height=(coord(HEIGHT - 4.0)) class="heat"
            fill-opacity=(format_opacity((share * OPACITY_MAX).max(0.03))) {}
        (text(middle, y + 32.0, "middle", "large", &format_percent(Some(share), 0)))
        (text(middle, y + 50.0, "middle", "label", &runs))
        (text(middle, y + 68.0, "middle", "label", &latency))
    }
}

fn format_opacity(opacity: f64) -> String {
    format_number(Some(opacity * 100.0)) + "%"
}
