//! Renders the time-axis chart as static SVG, for printing and for browsers without JavaScript. It
//! has the same lanes as the interactive chart, but aggregates operations into time buckets.

use std::fmt::Write;

use maud::{Html, html};
use squall_checker::history::operation::Outcome;
use squall_checker::sorting::LightSort as _;

use super::{AxisBar, AxisLane, LANE_TITLE_PX, LaneChart, N_BUCKETS, TimeAxis};
use crate::report::svg::{SMALL_CHAR_PX, SvgDrawing, coord, path, rect, text};
use crate::report::witness::short_text::width_in_columns;
use crate::support::console::formatting::truncate_chars;

/// X coordinates of the start and end of the time axis.
const SPAN_PX: (f64, f64) = (104.0, 1_186.0);
/// Height of the interactive chart's range selector, which the static chart omits.
const SELECTOR_PX: f64 = 50.0;
/// The CSS class of each [`Outcome`].
const OUTCOME_CLASSES: [&str; 3] = ["fill-ok", "fill-failed", "fill-unknown"];

/// Draws the whole run as a static chart.
pub(super) fn draw_static_chart(axis: &TimeAxis) -> SvgDrawing {
    // Omit the clients lane: it has too many operations to draw without the script.
    let clients = axis.lanes.iter().find(|lane| lane.draws == Some(LaneChart::Clients));
    let bottom = f64::from(clients.map_or(axis.height, |lane| lane.top - LANE_TITLE_PX));
    let height = bottom - SELECTOR_PX;
    let is_shown = |y: u32| (SELECTOR_PX..bottom).contains(&f64::from(y));
    let marks = html! {
        (draw_time_ruler(axis, height))
        @for (from, to) in shaded_ranges(axis) {
            (rect(from, 20.0, to - from, height - 20.0, "zone"))
        }
        g transform=(format!("translate(0 -{SELECTOR_PX})")) {
            @for lane in axis.lanes.iter().filter(|lane| f64::from(lane.top) < bottom) {
                (self::draw_lane(axis, lane))
            }
            @for bar in &axis.bars { (self::draw_bar(axis, bar)) }
            @for label in axis.labels.iter().filter(|label| is_shown(label.y)) {
                @let class = format!("small fill-{}", label.color);
                @let name = truncate_chars(&label.text, 13);
                (text(SPAN_PX.0 - 8.0, f64::from(label.y) + 4.0, "end", &class, &name))
            }
        }
    };
    SvgDrawing {
        width: 1_200.0,
        height,
        name: "the whole run on one time axis".into(),
        elements: marks,
    }
}

/// Returns the x ranges to shade for violations, merged so that overlaps do not hide the chart.
fn shaded_ranges(axis: &TimeAxis) -> Vec<(f64, f64)> {
    let mut flags: Vec<(u64, u64)> = axis.flags.iter().map(|flag| (flag.from, flag.to)).collect();
    flags.light_sort();
    let mut shades: Vec<(f64, f64)> = Vec::new();
    for (from, to) in flags {
        let from = time_to_x(axis, from);
        let to = time_to_x(axis, to).max(from + 1.5);
        match shades.last_mut().filter(|last| last.1 >= from) {
            Some(last) => last.1 = last.1.max(to),
            None => shades.push((from, to)),
        }
    }
    shades
}

fn time_to_x(axis: &TimeAxis, at_us: u64) -> f64 {
    SPAN_PX.0 + (SPAN_PX.1 - SPAN_PX.0) * at_us as f64 / axis.length as f64
}

fn draw_time_ruler(axis: &TimeAxis, height: f64) -> Html {
    let step = tick_step_us(axis.length);
    let first = axis.origin.next_multiple_of(step) - axis.origin;
    html! {
        @for at in (first..=axis.length).step_by(step as usize) {
            @let x = time_to_x(axis, at);
            @let seconds = (axis.origin + at) as f64 / 1e6;
            (rect(x, 20.0, 1.0, height - 20.0, "rule"))
            (text(x, 14.0, "middle", "small", &format!("{seconds} s")))
        }
    }
}

/// Returns the smallest step of 1, 2 or 5 times a power of ten that gives at most ten intervals.
fn tick_step_us(length_us: u64) -> u64 {
    let powers = (0..19).map(|power| 10_u64.pow(power));
    let mut steps = powers.flat_map(|power| [1, 2, 5].map(|factor| power.saturating_mul(factor)));
    steps.find(|step| step.saturating_mul(10) >= length_us).unwrap_or(length_us)
}

fn draw_lane(axis: &TimeAxis, lane: &AxisLane) -> Html {
    let top = f64::from(lane.top);
    let counted = match lane.draws {
        Some(LaneChart::Throughput) => draw_throughput(axis, lane),
        Some(LaneChart::Latency) => draw_latency(axis, lane),
        Some(LaneChart::Availability) => draw_availability(axis, lane),
        Some(LaneChart::Clients) | None => html! {},
    };
    html! { (text(SPAN_PX.0, top - 5.0, "start", "strong", lane.name)) (counted) }
}

/// Returns the left edge, width and index of each time bucket.
fn time_bucket_positions() -> impl Iterator<Item = (f64, f64, usize)> {
    let width = (SPAN_PX.1 - SPAN_PX.0) / N_BUCKETS as f64;
    (0..N_BUCKETS).map(move |part| (SPAN_PX.0 + width * part as f64, width, part))
}

fn draw_throughput(axis: &TimeAxis, lane: &AxisLane) -> Html {
    let max_count =
        axis.counts.iter().map(|counts| counts.iter().sum::<u64>()).max().unwrap_or(1).max(1);
    let mut stacks = [const { String::new() }; 3];
    for (left, width, part) in time_bucket_positions() {
        let mut y = f64::from(lane.top + lane.height);
        for (count, stack) in axis.counts[part].iter().zip(&mut stacks) {
            let height = f64::from(lane.height) * *count as f64 / max_count as f64;
            if *count > 0 {
                // Keep small counts at least one pixel high.
                let height = height.max(1.2);
                y -= height;
                // Writing to a string cannot fail.
                let _ = write!(
                    stack,
                    "M{} {}h{}v{}h-{}z",
                    coord(left),
                    coord(y),
                    coord(width),
                    coord(height),
                    coord(width)
                );
            }
        }
    }
    html! { @for (stack, class) in stacks.iter().zip(OUTCOME_CLASSES) { (path(stack, class)) } }
}

/// Draws the median and p99 latency of the successful operations in each time bucket.
fn draw_latency(axis: &TimeAxis, lane: &AxisLane) -> Html {
    let mut took_us: Vec<Vec<u64>> = vec![Vec::new(); N_BUCKETS];
    for row in axis.rows.rows.iter().filter(|row| row.outcome == Outcome::Ok) {
        took_us[axis.bucket_index(row.at_us)].push(row.duration_us);
    }
    let y = |took_us: u64| {
        let decades = (took_us.max(1) as f64 / 100.0).log10().clamp(0.0, 5.0);
        f64::from(lane.top) + f64::from(lane.height) * (1.0 - decades / 5.0)
    };
    let mut lines = [const { String::new() }; 2];
    for (left, width, part) in time_bucket_positions() {
        let times = &mut took_us[part];
        for (line, percent) in lines.iter_mut().zip([50, 99]) {
            if times.is_empty() {
                continue;
            }
            let rank = (times.len() - 1) * percent / 100;
            let at = *times.select_nth_unstable(rank).1;
            // Writing to a string cannot fail.
            let _ = write!(line, "M{} {}h{}", coord(left), coord(y(at)), coord(width));
        }
    }
    html! {
        (path(&lines[0], "median"))
        (path(&lines[1], "tail"))
    }
}

/// Draws one row per node, in which a time bucket has the colour of its least certain outcome.
fn draw_availability(axis: &TimeAxis, lane: &AxisLane) -> Html {
    let mut counts = vec![[0_u32; 3]; N_BUCKETS * axis.n_nodes];
    for row in axis.rows.rows.iter().filter(|row| usize::from(row.node) < axis.n_nodes) {
        let index = axis.bucket_index(row.at_us) * axis.n_nodes + usize::from(row.node);
        counts[index][row.outcome as usize] += 1;
    }
    let mut rows = [const { String::new() }; 3];
    for node in 0..axis.n_nodes {
        let y = f64::from(lane.top) + 13.0 * node as f64 + 2.0;
        let row_of = |part: usize| counts[part * axis.n_nodes + node].iter().rposition(|n| *n > 0);
        let parts: Vec<_> = time_bucket_positions().collect();
        // Merge adjacent buckets of the same colour to keep the page small.
        for alike in parts.chunk_by(|one, other| row_of(one.2) == row_of(other.2)) {
            let (left, width, part) = alike[0];
            let Some(row) = row_of(part) else { continue };
            let width = width * alike.len() as f64;
            // Writing to a string cannot fail.
            let _ = write!(
                rows[row],
                "M{} {}h{}v9h-{}z",
                coord(left),
                coord(y),
                coord(width),
                coord(width)
            );
        }
    }
    html! { @for (row, class) in rows.iter().zip(OUTCOME_CLASSES) { (path(row, class)) } }
}

fn draw_bar(axis: &TimeAxis, bar: &AxisBar) -> Html {
    let (from, to) = (time_to_x(axis, bar.from), time_to_x(axis, bar.to));
    let (y, height) = (f64::from(bar.y), f64::from(bar.height));
    let is_instant = bar.from == bar.to;
    let max_chars =
        if is_instant { 40 } else { ((to - from - 8.0) / SMALL_CHAR_PX).max(0.0) as usize };
    let label = truncate_chars(&bar.label, max_chars);
    let is_left = is_instant && to + 8.0 + width_in_columns(&label) * SMALL_CHAR_PX > SPAN_PX.1;
    let (at, anchor) = if is_left { (from - 5.0, "end") } else { (from + 5.0, "start") };
    let ink = match bar.color {
        color if is_instant => color,
        "line" => "ink",
        _ => "panel",
    };
    let class = format!("tiny fill-{ink}");
    html! {
        (rect(from, y, (to - from).max(1.5), height, &format!("fill-{}", bar.color)))
        @if max_chars > 2 && height > 10.0 && !label.is_empty() {
            (text(at, y + height / 2.0 + 4.0, anchor, &class, &label))
        }
    }
}
