//! Draws a laid-out space-time diagram as SVG.

use maud::{Html, html};
use squall_checker::check::RuleFinding;
use squall_checker::seconds::seconds_with_digits;
use squall_checker::sorting::LightSort as _;
use squall_checker::trace::neighbourhood::DiagramEvent;

use super::labels::{is_send_or_receive, place_labels};
use super::layout::{
    LANE_PX, MessageArrow, MessageDelivery, PixelPoint, SpacetimeLayout, TOP_PX, lane_name, lane_y,
};
use crate::report::svg::{
    CHAR_PX, SMALL_CHAR_PX, SvgDrawing, circle, coord, line, path, rect, text,
};
use crate::report::witness::short_text::{format_duration, truncate_long, width_in_columns};
use crate::support::console::formatting::truncate_chars;

/// Vertical space below the last lane: the height of the time axis, and the extra height of the
/// labels that mark time gaps.
const FOOT_PX: (f64, f64) = (30.0, 16.0);
/// Half the height of an event's diamond: normal, and for an event that violates the rule.
const MARK_PX: (f64, f64) = (4.5, 7.5);
/// Gap between an arrowhead and its event, so that both are visible.
const ARROW_GAP_PX: f64 = 4.0;

pub(super) fn draw_diagram(layout: &SpacetimeLayout<'_>, finding: &RuleFinding) -> SvgDrawing {
    let foot = if layout.pauses.is_empty() { FOOT_PX.0 } else { FOOT_PX.0 + FOOT_PX.1 };
    let marks = html! {
        (draw_heading(layout, finding))
        (draw_violation_range(layout))
        (draw_lanes(layout))
        (draw_pauses(layout))
        @for arrow in &layout.arrows { (draw_message(layout, arrow)) }
        @for index in 0..layout.points.len() { (draw_event(layout, index)) }
        (draw_labels(layout))
        (draw_time_axis(layout))
    };
    SvgDrawing {
        width: layout.width,
        height: layout.bottom + foot,
        name: truncate_long(&format!("{}: {}", finding.rule, finding.message)),
        elements: marks,
    }
}

/// Draws the heading: the violation and the statement of the rule.
fn draw_heading(layout: &SpacetimeLayout<'_>, finding: &RuleFinding) -> Html {
    let fit =
        |text: &str, char_px: f64| truncate_chars(text, ((layout.width - 24.0) / char_px) as usize);
    let violation = fit(&format!("✕ {}: {}", finding.rule, finding.message), CHAR_PX);
    html! {
        (text(12.0, 20.0, "start", "wrong", &violation))
        @if let Some(rule) = finding.evidence.first() {
            (text(12.0, 38.0, "start", "small", &fit(rule, SMALL_CHAR_PX)))
        }
    }
}

fn draw_lanes(layout: &SpacetimeLayout<'_>) -> Html {
    let (left, right) = layout.span;
    html! {
        @for (index, lane) in layout.neighbourhood.lanes.iter().enumerate() {
            @let y = lane_y(index);
            g {
                (line(left - 18.0, y, right + 14.0, y, "axis"))
                (text(left - 26.0, y + 4.0, "end", "strong", &lane_name(lane)))
            }
        }
    }
}

/// Shades the range from the first to the last event that violates the rule.
fn draw_violation_range(layout: &SpacetimeLayout<'_>) -> Html {
    let Some((x0, x1)) = layout.violation_range() else { return html! {} };
    let edge = |x: f64| line(x, TOP_PX, x, layout.bottom, "edge");
    html! {
        (rect(x0, TOP_PX, x1 - x0, layout.bottom - TOP_PX, "zone"))
        (edge(x0))
        @if x1 > x0 { (edge(x1)) }
    }
}

/// Draws a break in all lanes wherever more than a second passed.
fn draw_pauses(layout: &SpacetimeLayout<'_>) -> Html {
    let gap = |x: f64, y: f64| {
        html! {
            (rect(x - 3.0, y - 3.0, 6.0, 6.0, "gap"))
            @for dx in [-3.0, 3.0] { (line(x + dx - 2.0, y + 5.0, x + dx + 2.0, y - 5.0, "axis")) }
        }
    };
    let n_lanes = layout.neighbourhood.lanes.len();
    html! {
        @for (x, _) in &layout.pauses {
            g { @for lane in 0..n_lanes { (gap(*x, lane_y(lane))) } }
        }
    }
}

fn draw_message(layout: &SpacetimeLayout<'_>, arrow: &MessageArrow<'_>) -> Html {
    let class = match (arrow.delivery, arrow.is_violating || arrow.is_backwards) {
        (MessageDelivery::Lost, _) => "lost",
        (_, true) => "mark",
        (_, false) => "sent",
    };
    let (x0, y0) = arrow.from;
    let tip = match arrow.delivery {
        MessageDelivery::Lost => arrow.to,
        MessageDelivery::Received | MessageDelivery::SentEarlier | MessageDelivery::Unknown => {
            arrow_tip_position(arrow.from, arrow.to)
        }
    };
    let end = match arrow.delivery {
        MessageDelivery::Lost => {
            path(&format!("M{} {}l8 8m0 -8l-8 8", coord(tip.0 - 4.0), coord(tip.1 - 4.0)), "loss")
        }
        MessageDelivery::Unknown => circle(arrow.to.0, arrow.to.1, 2.5, "origin"),
        MessageDelivery::Received => draw_arrowhead(arrow, tip),
        MessageDelivery::SentEarlier => {
            html! { (draw_arrowhead(arrow, tip)) (circle(x0, y0, 2.5, "origin")) }
        }
    };
    html! {
        g.message {
            title { (message_tooltip(layout, arrow)) }
            (line(x0, y0, tip.0, tip.1, class))
            (end)
        }
    }
}

/// Draws a triangular arrowhead with its tip at `(x, y)`.
fn draw_arrowhead(arrow: &MessageArrow<'_>, (x, y): PixelPoint) -> Html {
    let ((x0, y0), (x1, y1)) = (arrow.from, arrow.to);
    let length = (x1 - x0).hypot(y1 - y0).max(1.0);
    let (dx, dy) = ((x1 - x0) / length, (y1 - y0) / length);
    let side = |turn: f64| {
        let (x, y) = (x - 8.0 * dx - turn * 3.2 * dy, y - 8.0 * dy + turn * 3.2 * dx);
        format!("{},{}", coord(x), coord(y))
    };
    let points = format!("{},{} {} {}", coord(x), coord(y), side(1.0), side(-1.0));
    let class = if arrow.is_violating || arrow.is_backwards { "tip-wrong" } else { "tip" };
    html! { polygon points=(points) class=(class) {} }
}

fn arrow_tip_position((x0, y0): PixelPoint, (x1, y1): PixelPoint) -> PixelPoint {
    let length = (x1 - x0).hypot(y1 - y0).max(1.0);
    (x1 - (x1 - x0) / length * ARROW_GAP_PX, y1 - (y1 - y0) / length * ARROW_GAP_PX)
}

fn message_tooltip(layout: &SpacetimeLayout<'_>, arrow: &MessageArrow<'_>) -> String {
    let neighbourhood = layout.neighbourhood;
    let node = |lane: Option<usize>| {
        lane.and_then(|lane| neighbourhood.lanes.get(lane))
            .map_or_else(|| "a member outside this run".to_owned(), lane_name)
    };
    let message = arrow.message;
    let delivery = match (arrow.delivery, arrow.is_backwards) {
        (MessageDelivery::Received, true) => {
            ", received before it was sent: one of the traces is corrupt"
        }
        (MessageDelivery::Received, false) => "",
        (MessageDelivery::Lost, _) => ", not received within the diagram: lost or still in transit",
        (MessageDelivery::Unknown, _) => {
            ", delivery unknown: sent before the receiver's first event in the diagram"
        }
        (MessageDelivery::SentEarlier, _) => ", sent before the diagram starts",
    };
    format!(
        "{} from {} to {}, term {}{delivery}",
        message.kind,
        node(message.from),
        node(message.to),
        message.term
    )
}

fn draw_event(layout: &SpacetimeLayout<'_>, index: usize) -> Html {
    let event = &layout.neighbourhood.events[index];
    let (x, y) = layout.points[index];
    let mark = if is_send_or_receive(&event.kind) && !event.breaks {
        circle(x, y, 2.8, "end")
    } else {
        let (size, class) = if event.breaks { (MARK_PX.1, "bad") } else { (MARK_PX.0, "step") };
        let half = coord(size);
        path(
            &format!(
                "M{} {}l{half} {half}l-{half} {half}l-{half} -{half}z",
                coord(x),
                coord(y - size)
            ),
            class,
        )
    };
    html! { g { title { (event_tooltip(layout, event)) } (mark) } }
}

fn event_tooltip(layout: &SpacetimeLayout<'_>, event: &DiagramEvent) -> String {
    let node = layout.neighbourhood.lanes.get(event.lane).map_or_else(String::new, lane_name);
    format!(
        "{}, {}; {node}, trace line {}, at {}, Lamport timestamp {}",
        event.label,
        truncate_long(&event.text),
        event.line,
        format_signed_time(event.time_ns, 9),
        event.lamport
    )
}

fn draw_labels(layout: &SpacetimeLayout<'_>) -> Html {
    let zone = layout.violation_range();
    html! {
        @for label in place_labels(layout) {
            @let [x, y, width, height] = label.background_rect();
            @let is_within = zone.is_some_and(|(from, to)| x >= from && x + width <= to);
            (rect(x, y, width, height, if is_within { "plate" } else { "gap" }))
            @let class = if label.is_violating { "tiny wrong" } else { "small" };
            (text(label.origin.0, label.origin.1, "start", class, &label.text))
        }
    }
}

/// Draws the time axis with as many timestamps as fit. Violating events have priority, then the two
/// ends of the axis.
fn draw_time_axis(layout: &SpacetimeLayout<'_>) -> Html {
    let (left, right) = layout.span;
    let y = layout.bottom + 4.0;
    let mut moments: Vec<(f64, i64, bool)> =
        (layout.neighbourhood.events.iter().zip(&layout.points))
            .map(|(event, point)| (point.0, event.time_ns, event.breaks))
            .collect();
    let ends = [left, right];
    moments.light_sort_by_key(|(x, time_ns, breaks)| (!breaks, !ends.contains(x), *time_ns));
    let mut taken: Vec<(f64, String)> = Vec::new();
    let place = |(x, time_ns, breaks): (f64, i64, bool)| {
        let label = format_signed_time(time_ns, 4);
        let width = width_in_columns(&label) * SMALL_CHAR_PX;
        let is_free = taken
            .iter()
            .all(|(other, other_label)| (other - x).abs() >= width + 14.0 && *other_label != label);
        let middle = x.clamp(width / 2.0 + 4.0, layout.width - width / 2.0 - 4.0);
        let class = if breaks { "tiny wrong" } else { "small" };
        is_free.then(|| {
            let mark = html! {
                (line(x, y, x, y + 5.0, "axis"))
                (text(middle, y + 18.0, "middle", class, &label))
            };
            taken.push((x, label));
            mark
        })
    };
    let mut end = f64::MIN;
    let pause_label = |&(x, time_ns): &(f64, u64)| {
        let is_free = x - LANE_PX > end;
        end = if is_free { x + LANE_PX / 2.0 } else { end };
        let label = format!("{} omitted", format_duration(time_ns));
        is_free.then(|| text(x, y + 34.0, "middle", "small", &label))
    };
    html! {
        (line(left - 18.0, y, right + 14.0, y, "axis"))
        @for moment in moments.into_iter().filter_map(place) { (moment) }
        @for label in layout.pauses.iter().filter_map(pause_label) { (label) }
    }
}

/// Formats a time relative to the start of the run; earlier times are negative.
pub(super) fn format_signed_time(time_ns: i64, digits: usize) -> String {
    let sign = if time_ns < 0 { "−" } else { "" };
    format!("{sign}{}", seconds_with_digits(time_ns.unsigned_abs(), digits))
}
