//! Draws the SVG charts of a comparison: latency versus staleness, staleness over time, and
//! availability over time.

use maud::{Html, html};
use squall_checker::sorting::LightSort as _;

use super::format_percent;
use crate::jobs::compare::{ComparisonCell, VisibilityPoint};
use crate::report::svg::{
    SMALL_CHAR_PX, SvgDrawing, circle, coord, line, path, rect, text, vertical_title,
};
use crate::support::console::formatting::{escape_text, truncate_chars};

const LEFT: f64 = 84.0;
const TOP: f64 = 20.0;

/// Maps `value` to a pixel offset on a logarithmic axis that is `length` pixels long.
fn log_scale(value: f64, (min, max): (f64, f64), length: f64) -> f64 {
    let share = (value / min).ln() / (max / min).ln();
    share.clamp(0.0, 1.0) * length
}

/// Returns the powers of ten within a range.
fn powers_of_ten_in((min, max): (f64, f64)) -> impl Iterator<Item = f64> {
    (-6..7).map(|power| 10_f64.powi(power)).filter(move |it| (min..=max).contains(it))
}

/// Draws a scatter plot of p99 read latency against the fraction of stale reads, with one point per
/// store setting. A line marks the Pareto front. A point is drawn solid if its setting had no
/// violation.
pub(super) fn draw_pareto_chart(cells: &[&ComparisonCell]) -> Option<SvgDrawing> {
    const SIZE: (f64, f64) = (470.0, 260.0);
    const STALE: (f64, f64) = (1e-4, 1.0);
    let mut points: Vec<_> = cells.iter().filter_map(|cell| pareto_point(cell)).collect();
    points.light_sort_by(|one, other| one.1.total_cmp(&other.1));
    // Without stale reads there is no trade-off to show.
    points.iter().find(|(.., stale)| *stale > 0.0)?;
    let (fastest, slowest) = (points.first()?.1, points.last()?.1);
    let ticks = round_ticks_around(fastest * 0.9, slowest * 1.1);
    let times = (*ticks.first()?, *ticks.last()?);
    // Zero is not on a log scale, so settings without stale reads go in a row below the axis.
    let y = |stale: f64| match stale > 0.0 {
        true => TOP + SIZE.1 - log_scale(stale, STALE, SIZE.1),
        false => TOP + SIZE.1 + 26.0,
    };
    let x = |ms: f64| LEFT + log_scale(ms, times, SIZE.0);
    // The Pareto front: points for which no other is both faster and less stale.
    let mut least = f64::INFINITY;
    let mut front = Vec::new();
    for (_, ms, stale) in &points {
        if *stale < least {
            least = *stale;
            front.push(format!("{} {}", coord(x(*ms)), coord(y(*stale))));
        }
    }
    let positions: Vec<(f64, f64)> =
        points.iter().map(|(_, ms, stale)| (x(*ms), y(*stale))).collect();
    let names: Vec<String> =
        points.iter().map(|(cell, ..)| escape_text(&cell.short_name())).collect();
    let names = strip_common_words(&names);
    let marks = html! {
        @for share in powers_of_ten_in(STALE) {
            (line(LEFT, y(share), LEFT + SIZE.0, y(share), "row"))
            (
                text(
                    LEFT - 8.0, y(share) + 4.0, "end", "small",
                    &format_percent(Some(share), usize::from(share < 0.01) * 2)
                )
            )
        }
        (text(LEFT - 8.0, y(0.0) + 4.0, "end", "small", "none"))
        (line(LEFT, TOP + SIZE.1 + 13.0, LEFT + SIZE.0, TOP + SIZE.1 + 13.0, "axis"))
        (vertical_title(14.0, TOP + SIZE.1 / 2.0, "stale reads"))
        @let bottom = TOP + SIZE.1 + BOTTOM_LABELS_HEIGHT_PX;
        @for ms in &ticks {
            (line(x(*ms), TOP, x(*ms), bottom - 14.0, "row"))
            (text(x(*ms), bottom, "middle", "small", &ms.to_string()))
        }
        (text(LEFT + SIZE.0 / 2.0, bottom + 18.0, "middle", "small", "p99 read latency (ms)"))
        @if front.len() > 1 { (path(&format!("M{}", front.join("L")), "predicted")) }
        @for ((cell, ..), at) in points.iter().zip(&positions) {
            (
                circle(
                    at.0, at.1, 6.0,
                    if cell.has_anomaly() { "hollow" } else { "full" }
                )
            )
        }
        @for PointLabel { name, at, leader_line: tie }
        in place_point_labels(&names, &positions, LEFT + SIZE.0 + 90.0, TOP + SIZE.1 + 13.0) {
            @if let Some([x0, y0, x1, y1]) = tie { (line(x0, y0, x1, y1, "tie")) }
            (text(at.0 + 3.0, at.1, "start", "small", &name))
        }
    };
    let name = "p99 read latency versus the share of stale reads".into();
    let height = TOP + SIZE.1 + BOTTOM_LABELS_HEIGHT_PX + 28.0;
    Some(SvgDrawing { width: LEFT + SIZE.0 + 100.0, height, name, elements: marks })
}

/// Height in pixels reserved for labels below the chart's axis. Settings with no stale reads are
/// drawn there, because a logarithmic axis has no zero.
const BOTTOM_LABELS_HEIGHT_PX: f64 = 130.0;

/// Removes the words that all names share, turning `N=3 R=2 W=2` into `R=2 W=2`.
fn strip_common_words(names: &[String]) -> Vec<String> {
    let is_common = |word: &str| names.iter().all(|name| name.split(' ').any(|it| it == word));
    let short = |name: &String| {
        let words: Vec<&str> = name.split(' ').filter(|word| !is_common(word)).collect();
        truncate_chars(&if words.is_empty() { name.clone() } else { words.join(" ") }, 30)
    };
    names.iter().map(short).collect()
}

/// A positioned label, with a leader line if it is not next to its point.
struct PointLabel {
    name: String,
    at: (f64, f64),
    leader_line: Option<[f64; 4]>,
}

/// Places each label as near to its point as possible without covering another label, a point or
/// the axis.
fn place_point_labels(
    names: &[String],
    points: &[(f64, f64)],
    right_edge_x: f64,
    axis_y: f64,
) -> Vec<PointLabel> {
    const LINE: f64 = 13.0;
    let point_box = |(x, y): &(f64, f64)| [x - 6.0, y - 6.0, x + 6.0, y + 6.0];
    let mut placed: Vec<[f64; 4]> = points.iter().map(point_box).collect();
    placed.push([0.0, axis_y, right_edge_x, axis_y]);
    let mut labels = Vec::new();
    for (name, &(x, y)) in names.iter().zip(points) {
        let width = name.chars().count() as f64 * SMALL_CHAR_PX + 6.0;
        // Try next to the point first, then rows increasingly far below and above it.
        let rows = (0..9).flat_map(|row| [f64::from(row), -f64::from(row)]);
        let beside = [9.0, -9.0 - width, 24.0];
        let mut positions =
            rows.flat_map(|row| beside.map(|left| (x + left, y + 4.0 + row * LINE)));
        let frame = |(x, y): (f64, f64)| [x, y - 10.0, x + width, y + 3.0];
        let is_free = |at: &(f64, f64)| {
            let [x0, y0, x1, y1] = frame(*at);
            let is_clear = |it: &[f64; 4]| x1 < it[0] || it[2] < x0 || y1 < it[1] || it[3] < y0;
            x0 > LEFT && x1 < right_edge_x && y0 > 0.0 && placed.iter().all(is_clear)
        };
        // Omit a label that does not fit; the table still lists the setting.
        let Some(at) = positions.find(is_free) else { continue };
        placed.push(frame(at));
        let end = if at.0 < x { at.0 + width } else { at.0 };
        let is_displaced = (at.1 - 4.0 - y).abs() > 1.0;
        let tie = is_displaced.then_some([x, y, end, at.1 - 4.0]);
        labels.push(PointLabel { name: name.clone(), at, leader_line: tie });
    }
    labels
}

fn pareto_point(cell: &ComparisonCell) -> Option<(&ComparisonCell, f64, f64)> {
    let read = cell.metric_range(|run| run.read.map(|it| it.p99_ms))?.median;
    Some((cell, read.max(1e-3), cell.stale_read_share()?))
}

/// Returns the numbers 1, 2 and 5 times a power of ten, ascending.
fn round_numbers() -> impl DoubleEndedIterator<Item = f64> {
    (0..12).flat_map(|power| [1.0, 2.0, 5.0].map(|factor| factor * 10_f64.powi(power) / 1e4))
}

/// Returns the ticks of a logarithmic axis that covers `min` to `max`.
fn round_ticks_around(min: f64, max: f64) -> Vec<f64> {
    let first = round_numbers().rfind(|it| *it <= min).unwrap_or(min);
    let last = round_numbers().find(|it| *it >= max).unwrap_or(max);
    round_numbers().filter(|it| (first..=last).contains(it)).collect()
}

fn cell_label(cell: &ComparisonCell) -> String {
    truncate_chars(&escape_text(&format!("{}, {}", cell.short_name(), cell.faults_label())), 44)
}

/// Plots the share of stale reads against the time since the last write: the measurement, its
/// confidence band and the prediction.
pub(super) fn draw_visibility_chart(
    cell: &ComparisonCell,
    points: &[VisibilityPoint],
) -> SvgDrawing {
    const SIZE: (f64, f64) = (330.0, 150.0);
    const TIMES: (f64, f64) = (0.05, 2_000.0);
    let tops = points.iter().map(|point| point.measured.max(point.predicted.unwrap_or(0.0)));
    let top = tops.fold(0.02, f64::max);
    let most = round_numbers().find(|it| *it >= top).unwrap_or(1.0).min(1.0);
    let x =
        |point: &VisibilityPoint| LEFT + log_scale(point.from_ms.max(TIMES.0) * 1.5, TIMES, SIZE.0);
    let y = |share: f64| TOP + SIZE.1 * (1.0 - share / most);
    let curve = |share: &dyn Fn(&VisibilityPoint) -> Option<f64>| {
        let at = |point: &VisibilityPoint| {
            Some(format!("{} {}", coord(x(point)), coord(y(share(point)?.min(most)))))
        };
        points.iter().filter_map(at).collect::<Vec<_>>()
    };
    let measured = curve(&|point| Some(point.measured));
    let predicted = curve(&|point| point.predicted);
    let mut band = curve(&|point| Some(point.interval.1));
    band.extend(curve(&|point| Some(point.interval.0)).into_iter().rev());
    let marks = html! {
        (line(LEFT, y(0.0), LEFT + SIZE.0, y(0.0), "axis"))
        @let n_steps = if ((most * 100.0).round() as u32).is_multiple_of(4) || most < 0.03 { 2 } else { 5 };
        @for share in (0..=n_steps).map(|step| most * f64::from(step) / f64::from(n_steps)) {
            (line(LEFT, y(share), LEFT + SIZE.0, y(share), "row"))
            (text(LEFT - 8.0, y(share) + 4.0, "end", "small", &format_percent(Some(share), 0)))
        }
        (vertical_title(24.0, TOP + SIZE.1 / 2.0, "stale reads"))
        (text(LEFT + SIZE.0 / 2.0, y(0.0) + 36.0, "middle", "small", "time since the write (ms)"))
        @for ms in powers_of_ten_in(TIMES) {
            @let at = LEFT + log_scale(ms, TIMES, SIZE.0);
            (text(at, y(0.0) + 18.0, "middle", "small", &ms.to_string()))
        }
        @if !band.is_empty() { (path(&format!("M{}Z", band.join("L")), "band")) }
        @if predicted.len() > 1 { (path(&format!("M{}", predicted.join("L")), "predicted")) }
        @if !measured.is_empty() { (path(&format!("M{}", measured.join("L")), "measured")) }
    };
    let name = format!("Stale reads by the time since the last write: {}", cell_label(cell));
    SvgDrawing { width: LEFT + SIZE.0 + 30.0, height: TOP + SIZE.1 + 46.0, name, elements: marks }
}

/// Draws a bar chart of the success rates of reads and writes over time, while faults were being
/// injected. Each pair of store setting and fault profile gets a row.
pub(super) fn draw_availability_chart(cells: &[ComparisonCell]) -> Option<SvgDrawing> {
    const WIDTH: f64 = 700.0;
    const ROW: f64 = 46.0;
    const NAMES: f64 = 360.0;
    let rows: Vec<_> = cells
        .iter()
        .filter_map(|cell| Some((cell, &cell.timed_runs().next()?.details.over_time)))
        .filter(|(_, windows)| windows.iter().any(|it| it.is_faulty))
        .collect();
    let bar = |share: Option<f64>, x: f64, width: f64, middle: f64, up: bool| -> Html {
        let height = share.unwrap_or(0.0) * (ROW / 2.0 - 5.0);
        let y = if up { middle - 1.0 - height } else { middle + 1.0 };
        html! { (rect(x, y, width, height, if up { "reads" } else { "writes" })) }
    };
    let marks = html! {
        @for (index, (cell, windows)) in rows.iter().enumerate() {
            @let middle = TOP + (index as f64 + 0.5) * ROW;
            @let width = WIDTH / windows.len() as f64;
            (text(NAMES - 10.0, middle + 4.0, "end", "label", &cell_label(cell)))
            (text(NAMES + WIDTH + 6.0, middle - 6.0, "start", "small", "reads"))
            (text(NAMES + WIDTH + 6.0, middle + 14.0, "start", "small", "writes"))
            @for (index, window) in windows.iter().enumerate() {
                @let x = NAMES + index as f64 * width;
                @if window.is_faulty {
                    (rect(x, middle - ROW / 2.0 + 2.0, width + 0.2, ROW - 4.0, "faulty"))
                }
                (bar(window.reads, x, width - 1.0, middle, true))
                (bar(window.writes, x, width - 1.0, middle, false))
            }
        }
        @let bottom = TOP + rows.len() as f64 * ROW;
        (line(NAMES, bottom, NAMES + WIDTH, bottom, "axis"))
        @for share in [0.0, 0.25, 0.5, 0.75, 1.0] {
            (text(NAMES + share * WIDTH, bottom + 16.0, "middle", "small", &format_percent(Some(share), 0)))
        }
        (text(NAMES + WIDTH / 2.0, bottom + 34.0, "middle", "small", "time, as a share of the fault phase"))
        (text(NAMES, TOP - 6.0, "start", "small", "successful operations, from 0 to 100 %"))
    };
    let height = TOP + rows.len() as f64 * ROW + 44.0;
    let name = "Share of operations that succeeded during the fault phase".into();
    (!rows.is_empty()).then_some(SvgDrawing {
        width: NAMES + WIDTH + 60.0,
        height,
        name,
        elements: marks,
    })
}
