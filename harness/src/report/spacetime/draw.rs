//! Draws a laid-out space-time diagram as SVG.

use maud::{Markup, html};
use squall_checker::judge::RuleFinding;
use squall_checker::seconds::with_digits;
use squall_checker::sorting::LightSort as _;
use squall_checker::trace::neighbourhood::NeighbourEvent;

use super::arrange::{Arranged, Arrow, Fate, LANE_PX, Point, TOP_PX, lane_name, lane_y};
use super::labels::{is_end, labels};
use crate::report::svg::{CHAR_PX, Drawing, SMALL_PX, circle, line, n, path, rect, text};
use crate::report::witness::words::{columns, duration, long};
use crate::report::words::shortened;

/// Heights below the last lane of the time axis and of the labels for omitted time.
const FOOT_PX: (f64, f64) = (30.0, 16.0);
/// Half the height of an event's diamond: normal, and for an event that violates the rule.
const MARK_PX: (f64, f64) = (4.5, 7.5);
/// Gap between an arrowhead and its event, so that both are visible.
const STOP_PX: f64 = 4.0;

pub(super) fn drawing(arranged: &Arranged<'_>, finding: &RuleFinding) -> Drawing {
    let foot = if arranged.pauses.is_empty() { FOOT_PX.0 } else { FOOT_PX.0 + FOOT_PX.1 };
    let marks = html! {
        (head(arranged, finding))
        (zone(arranged))
        (lanes(arranged))
        (pauses(arranged))
        @for arrow in &arranged.arrows { (message(arranged, arrow)) }
        @for place in 0..arranged.points.len() { (event(arranged, place)) }
        (names(arranged))
        (axis(arranged))
    };
    Drawing {
        width: arranged.width,
        height: arranged.bottom + foot,
        name: long(&format!("{}: {}", finding.rule, finding.message)),
        marks,
    }
}

/// Draws the heading: the violation and the statement of the rule.
fn head(arranged: &Arranged<'_>, finding: &RuleFinding) -> Markup {
    let fit =
        |text: &str, char_px: f64| shortened(text, ((arranged.width - 24.0) / char_px) as usize);
    let broken = fit(&format!("✕ {}: {}", finding.rule, finding.message), CHAR_PX);
    html! {
        (text(12.0, 20.0, "start", "wrong", &broken))
        @if let Some(rule) = finding.evidence.first() {
            (text(12.0, 38.0, "start", "small", &fit(rule, SMALL_PX)))
        }
    }
}

fn lanes(arranged: &Arranged<'_>) -> Markup {
    let (left, right) = arranged.span;
    html! {
        @for (place, lane) in arranged.around.lanes.iter().enumerate() {
            @let y = lane_y(place);
            g {
                (line(left - 18.0, y, right + 14.0, y, "axis"))
                (text(left - 26.0, y + 4.0, "end", "strong", &lane_name(lane)))
            }
        }
    }
}

/// Shades the range from the first to the last event that violates the rule.
fn zone(arranged: &Arranged<'_>) -> Markup {
    let Some((x0, x1)) = arranged.zone() else { return html! {} };
    let edge = |x: f64| line(x, TOP_PX, x, arranged.bottom, "edge");
    html! {
        (rect(x0, TOP_PX, x1 - x0, arranged.bottom - TOP_PX, "zone"))
        (edge(x0))
        @if x1 > x0 { (edge(x1)) }
    }
}

/// Draws a break in all lanes wherever more than a second passed.
fn pauses(arranged: &Arranged<'_>) -> Markup {
    let gap = |x: f64, y: f64| {
        html! {
            (rect(x - 3.0, y - 3.0, 6.0, 6.0, "gap"))
            @for dx in [-3.0, 3.0] { (line(x + dx - 2.0, y + 5.0, x + dx + 2.0, y - 5.0, "axis")) }
        }
    };
    let n_lanes = arranged.around.lanes.len();
    html! {
        @for (x, _) in &arranged.pauses {
            g { @for lane in 0..n_lanes { (gap(*x, lane_y(lane))) } }
        }
    }
}

fn message(arranged: &Arranged<'_>, arrow: &Arrow<'_>) -> Markup {
    let class = match (arrow.fate, arrow.breaks || arrow.falls) {
        (Fate::Lost, _) => "lost",
        (_, true) => "mark",
        (_, false) => "sent",
    };
    let (x0, y0) = arrow.from;
    let tip = match arrow.fate {
        Fate::Lost => arrow.to,
        Fate::Received | Fate::Earlier | Fate::Unseen => before(arrow.from, arrow.to),
    };
    let end = match arrow.fate {
        Fate::Lost => {
            path(&format!("M{} {}l8 8m0 -8l-8 8", n(tip.0 - 4.0), n(tip.1 - 4.0)), "loss")
        }
        Fate::Unseen => circle(arrow.to.0, arrow.to.1, 2.5, "origin"),
        Fate::Received => tip_of(arrow, tip),
        Fate::Earlier => html! { (tip_of(arrow, tip)) (circle(x0, y0, 2.5, "origin")) },
    };
    html! {
        g.message {
            title { (message_title(arranged, arrow)) }
            (line(x0, y0, tip.0, tip.1, class))
            (end)
        }
    }
}

/// Draws a triangular arrowhead with its tip at `(x, y)`.
fn tip_of(arrow: &Arrow<'_>, (x, y): Point) -> Markup {
    let ((x0, y0), (x1, y1)) = (arrow.from, arrow.to);
    let way = (x1 - x0).hypot(y1 - y0).max(1.0);
    let (dx, dy) = ((x1 - x0) / way, (y1 - y0) / way);
    let side = |turn: f64| {
        let (x, y) = (x - 8.0 * dx - turn * 3.2 * dy, y - 8.0 * dy + turn * 3.2 * dx);
        format!("{},{}", n(x), n(y))
    };
    let points = format!("{},{} {} {}", n(x), n(y), side(1.0), side(-1.0));
    let class = if arrow.breaks || arrow.falls { "tip-wrong" } else { "tip" };
    html! { polygon points=(points) class=(class) {} }
}

fn before((x0, y0): Point, (x1, y1): Point) -> Point {
    let way = (x1 - x0).hypot(y1 - y0).max(1.0);
    (x1 - (x1 - x0) / way * STOP_PX, y1 - (y1 - y0) / way * STOP_PX)
}

fn message_title(arranged: &Arranged<'_>, arrow: &Arrow<'_>) -> String {
    let around = arranged.around;
    let node = |lane: Option<usize>| {
        lane.and_then(|lane| around.lanes.get(lane))
            .map_or_else(|| "a member outside this run".to_owned(), lane_name)
    };
    let message = arrow.message;
    let fate = match (arrow.fate, arrow.falls) {
        (Fate::Received, true) => ", received before it was sent: one of the traces is corrupt",
        (Fate::Received, false) => "",
        (Fate::Lost, _) => ", not received within the diagram: lost or still in transit",
        (Fate::Unseen, _) => {
            ", delivery unknown: sent before the receiver's first event in the diagram"
        }
        (Fate::Earlier, _) => ", sent before the diagram starts",
    };
    format!(
        "{} from {} to {}, term {}{fate}",
        message.kind,
        node(message.from),
        node(message.to),
        message.term
    )
}

fn event(arranged: &Arranged<'_>, place: usize) -> Markup {
    let event = &arranged.around.events[place];
    let (x, y) = arranged.points[place];
    let mark = if is_end(&event.kind) && !event.breaks {
        circle(x, y, 2.8, "end")
    } else {
        let (size, class) = if event.breaks { (MARK_PX.1, "bad") } else { (MARK_PX.0, "step") };
        let half = n(size);
        path(
            &format!("M{} {}l{half} {half}l-{half} {half}l-{half} -{half}z", n(x), n(y - size)),
            class,
        )
    };
    html! { g { title { (event_title(arranged, event)) } (mark) } }
}

fn event_title(arranged: &Arranged<'_>, event: &NeighbourEvent) -> String {
    let node = arranged.around.lanes.get(event.lane).map_or_else(String::new, lane_name);
    format!(
        "{}, {}; {node}, trace line {}, at {}, Lamport timestamp {}",
        event.label,
        long(&event.text),
        event.line,
        at(event.time_ns, 9),
        event.lamport
    )
}

fn names(arranged: &Arranged<'_>) -> Markup {
    let zone = arranged.zone();
    html! {
        @for label in labels(arranged) {
            @let [x, y, width, height] = label.plate();
            @let is_within = zone.is_some_and(|(from, to)| x >= from && x + width <= to);
            (rect(x, y, width, height, if is_within { "plate" } else { "gap" }))
            @let class = if label.breaks { "tiny wrong" } else { "small" };
            (text(label.at.0, label.at.1, "start", class, &label.text))
        }
    }
}

/// Draws the time axis with as many timestamps as fit. Violating events have priority, then the two
/// ends of the axis.
fn axis(arranged: &Arranged<'_>) -> Markup {
    let (left, right) = arranged.span;
    let y = arranged.bottom + 4.0;
    let mut moments: Vec<(f64, i64, bool)> = (arranged.around.events.iter().zip(&arranged.points))
        .map(|(event, point)| (point.0, event.time_ns, event.breaks))
        .collect();
    let ends = [left, right];
    moments.light_sort_by_key(|(x, time_ns, breaks)| (!breaks, !ends.contains(x), *time_ns));
    let mut taken: Vec<(f64, String)> = Vec::new();
    let place = |(x, time_ns, breaks): (f64, i64, bool)| {
        let label = at(time_ns, 4);
        let width = columns(&label) * SMALL_PX;
        let is_free =
            taken.iter().all(|(other, said)| (other - x).abs() >= width + 14.0 && *said != label);
        let middle = x.clamp(width / 2.0 + 4.0, arranged.width - width / 2.0 - 4.0);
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
    let left_out = |&(x, time_ns): &(f64, u64)| {
        let is_free = x - LANE_PX > end;
        end = if is_free { x + LANE_PX / 2.0 } else { end };
        let label = format!("{} omitted", duration(time_ns));
        is_free.then(|| text(x, y + 34.0, "middle", "small", &label))
    };
    html! {
        (line(left - 18.0, y, right + 14.0, y, "axis"))
        @for moment in moments.into_iter().filter_map(place) { (moment) }
        @for label in arranged.pauses.iter().filter_map(left_out) { (label) }
    }
}

/// Formats a time relative to the start of the run; earlier times are negative.
pub(super) fn at(time_ns: i64, digits: usize) -> String {
    let sign = if time_ns < 0 { "−" } else { "" };
    format!("{sign}{}", with_digits(time_ns.unsigned_abs(), digits))
}
