//! Draws a heat map of the violation rate for each R and W, labelled with latencies. A border marks
//! the settings that are linearizable in theory.

use maud::{Markup, html};

use super::{ms, number, percent};
use crate::campaign::compare::{Cell, Span};
use crate::report::svg::{Drawing, line, n, text};

const WIDTH: f64 = 170.0;
const HEIGHT: f64 = 84.0;
const LEFT: f64 = 70.0;
const TOP: f64 = 44.0;
/// Maximum opacity of a tile, low enough for its text to stay readable.
const SHADE_MAX: f64 = 0.45;

/// Draws one titled heat map for each combination of N and write-back in `cells`.
pub(super) fn maps(cells: &[Cell]) -> Vec<(String, Drawing)> {
    let mut kinds: Vec<(u32, bool)> = cells.iter().filter_map(kind).collect();
    kinds.sort_unstable();
    kinds.dedup();
    let of = |kind_wanted: &(u32, bool)| {
        let of_kind: Vec<&Cell> =
            cells.iter().filter(|cell| kind(cell) == Some(*kind_wanted)).collect();
        let (replicas, write_back) = kind_wanted;
        let name = format!(
            "N={replicas}, {} write-back: runs with a violation",
            if *write_back { "with" } else { "without" }
        );
        (name.clone(), map(name, &of_kind, *replicas))
    };
    kinds.iter().map(of).collect()
}

/// Returns the cell's N and whether reads write back; `None` if it is not a quorum store.
fn kind(cell: &Cell) -> Option<(u32, bool)> {
    Some((cell.theory.waits.replicas, cell.theory.write_back?))
}

fn map(name: String, cells: &[&Cell], replicas: u32) -> Drawing {
    let x = |w: u32| LEFT + f64::from(w - 1) * WIDTH;
    let y = |r: u32| TOP + f64::from(r - 1) * HEIGHT;
    let of = |r: u32, w: u32| -> Vec<&Cell> {
        let is = |cell: &&&Cell| (cell.theory.waits.read, cell.theory.waits.write) == (r, w);
        cells.iter().filter(is).copied().collect()
    };
    let is_sound =
        |r: u32, w: u32| of(r, w).first().map(|cell| cell.theory.linearizable == Some(true));
    let marks = html! {
        @for w in 1..=replicas {
            (text(x(w) + WIDTH / 2.0, TOP - 14.0, "middle", "small", &format!("W={w}")))
        }
        @for r in 1..=replicas {
            (text(LEFT - 12.0, y(r) + HEIGHT / 2.0, "end", "small", &format!("R={r}")))
            @for w in 1..=replicas { (field(&of(r, w), x(w), y(r))) }
        }
        @for r in 1..=replicas {
            @for w in 1..=replicas {
                @if w < replicas && differ(is_sound(r, w), is_sound(r, w + 1)) {
                    (line(x(w + 1), y(r), x(w + 1), y(r) + HEIGHT, "border"))
                }
                @if r < replicas && differ(is_sound(r, w), is_sound(r + 1, w)) {
                    (line(x(w), y(r + 1), x(w) + WIDTH, y(r + 1), "border"))
                }
            }
        }
    };
    let size = f64::from(replicas);
    Drawing { width: LEFT + size * WIDTH + 10.0, height: TOP + size * HEIGHT + 10.0, name, marks }
}

fn differ(one: Option<bool>, other: Option<bool>) -> bool {
    one.zip(other).is_some_and(|(one, other)| one != other)
}

/// Draws the tile of one R and W, combining all fault profiles.
fn field(cells: &[&Cell], x: f64, y: f64) -> Markup {
    let (broken, all) = cells.iter().fold((0, 0), |(broken, all), cell| {
        let (more_broken, more) = cell.violations();
        (broken + more_broken, all + more)
    });
    if all == 0 {
        return html! {};
    }
    let share = f64::from(broken) / f64::from(all);
    let p99 = |figure: fn(&crate::campaign::compare::Measured) -> Option<f64>| {
        let runs = cells.iter().flat_map(|cell| &cell.runs);
        ms(Span::of(runs.filter_map(figure).collect()))
    };
    let latency = format!(
        "p99 {} / {} ms",
        p99(|run| run.read.map(|it| it.p99_ms)),
        p99(|run| run.write.map(|it| it.p99_ms))
    );
    let middle = x + WIDTH / 2.0;
    let runs = format!("{broken} of {all} runs");
    html! {
        rect x=(n(x + 2.0)) y=(n(y + 2.0)) width=(n(WIDTH - 4.0)) height=(n(HEIGHT - 4.0)) class="heat"
            fill-opacity=(number_of((share * SHADE_MAX).max(0.03))) {}
        (text(middle, y + 32.0, "middle", "large", &percent(Some(share), 0)))
        (text(middle, y + 50.0, "middle", "label", &runs))
        (text(middle, y + 68.0, "middle", "label", &latency))
    }
}

fn number_of(opacity: f64) -> String {
    number(Some(opacity * 100.0)) + "%"
}
