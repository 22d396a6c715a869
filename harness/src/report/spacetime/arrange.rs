//! Lays out the space-time diagram: events go on the x axis in causal order, each node gets a
//! horizontal lane, and messages become arrows.

use std::collections::BTreeMap;

use squall_checker::sorting;
use squall_checker::trace::neighbourhood::{Lane, NeighbourMessage, Neighbourhood};

use crate::report::svg::CHAR_PX;
use crate::report::timeline::{Axis, Span, compress};
use crate::report::witness::words::{columns, value};

/// Top of the first lane. The heading that names the violation is above it.
pub(super) const TOP_PX: f64 = 52.0;
/// Vertical distance between lanes.
pub(super) const LANE_PX: f64 = 92.0;
/// Margin between the node names and the first event, and after the last event.
const MARGIN_PX: f64 = 34.0;
/// Minimum width of the diagram, so that the heading fits.
const WIDTH_MIN_PX: f64 = 760.0;
/// Horizontal length of the stub drawn for a message whose other end is unknown.
const STUB_PX: f64 = 26.0;
/// Vertical length of a message stub, as a fraction of the distance between lanes.
const STUB_PART: f64 = 0.4;
/// Gaps between events that are longer than this are marked as omitted time.
const PAUSE_NS: u64 = 1_000_000_000;

/// `(x, y)` coordinates in pixels.
pub(super) type Point = (f64, f64);

/// What the events in the diagram show about a message's delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    /// Both the send and the receive are in the diagram.
    Received,
    /// Lost or still in transit: the receiver's events reach back to the send but include no
    /// receive.
    Lost,
    /// Delivery is unknown, because the receiver's events start after the send.
    Unseen,
    /// The message was sent before the diagram starts.
    Earlier,
}

/// A message and the position of its arrow.
#[derive(Debug)]
pub(super) struct Arrow<'a> {
    pub(super) message: &'a NeighbourMessage,
    pub(super) from: Point,
    pub(super) to: Point,
    pub(super) fate: Fate,
    /// Whether the send or the receive event violates the rule.
    pub(super) breaks: bool,
    /// Whether the receive is not after the send, which means that a trace is corrupt.
    pub(super) falls: bool,
}

/// Positions of all elements of a space-time diagram, in pixels.
#[derive(Debug)]
pub(super) struct Arranged<'a> {
    pub(super) around: &'a Neighbourhood,
    /// Position of each event.
    pub(super) points: Vec<Point>,
    pub(super) arrows: Vec<Arrow<'a>>,
    /// X coordinates of the start and end of the time axis.
    pub(super) span: (f64, f64),
    pub(super) width: f64,
    /// Y coordinate of the lower edge of the last lane.
    pub(super) bottom: f64,
    /// Centre x coordinate and length in nanoseconds of each gap longer than a second.
    pub(super) pauses: Vec<(f64, u64)>,
}

impl<'a> Arranged<'a> {
    /// Lays out the events and messages around a violation.
    pub(super) fn of(around: &'a Neighbourhood) -> Arranged<'a> {
        let moments_ns = moments(around);
        let axis = axis(around, &moments_ns);
        let names = around.lanes.iter().map(|lane| columns(&lane_name(lane)) * CHAR_PX);
        let left = names.fold(0.0, f64::max) + 26.0 + MARGIN_PX;
        let points: Vec<Point> = around
            .events
            .iter()
            .zip(&moments_ns)
            .map(|(event, &moment_ns)| (left + axis.x(moment_ns), lane_y(event.lane)))
            .collect();
        let right = left + axis.width();
        Arranged {
            arrows: around
                .messages
                .iter()
                .filter_map(|message| arrow(around, &points, message))
                .collect(),
            pauses: pauses(&moments_ns, |moment_ns| left + axis.x(moment_ns)),
            span: (left, right),
            width: (right + MARGIN_PX).max(WIDTH_MIN_PX),
            bottom: lane_y(around.lanes.len()) - LANE_PX / 2.0,
            points,
            around,
        }
    }

    /// Returns the x coordinates of the first and last event that violate the rule.
    pub(super) fn zone(&self) -> Option<(f64, f64)> {
        let broken = self.around.events.iter().zip(&self.points).filter(|(event, _)| event.breaks);
        let xs: Vec<f64> = broken.map(|(_, point)| point.0).collect();
        let from = xs.iter().copied().reduce(f64::min)?;
        Some((from, xs.into_iter().fold(from, f64::max)))
    }
}

/// Returns a lane's label: `n2`, or `n2 (n2-b)` if the member name differs from the node name.
pub(super) fn lane_name(lane: &Lane) -> String {
    match &lane.member {
        Some(member) => format!("{} ({})", value(&lane.node), value(member)),
        None => value(&lane.node),
    }
}

/// Returns the y coordinate of a lane's line.
pub(super) fn lane_y(lane: usize) -> f64 {
    TOP_PX + LANE_PX * (lane as f64 + 0.5)
}

/// Returns each event's time relative to the earliest event. It is the node's own timestamp, moved
/// later where necessary to follow the events that happened before it.
fn moments(around: &Neighbourhood) -> Vec<u64> {
    let first_ns = around.events.iter().map(|event| event.time_ns).min().unwrap_or(0);
    let causes: BTreeMap<usize, usize> = sorting::map(
        around.messages.iter().filter_map(|message| Some((message.received?, message.sent?))),
    );
    let mut last_ns: BTreeMap<usize, u64> = BTreeMap::new();
    let mut moments_ns: Vec<u64> = Vec::with_capacity(around.events.len());
    for (place, event) in around.events.iter().enumerate() {
        let sent_ns = causes.get(&place).and_then(|&sent| moments_ns.get(sent).copied());
        let after_ns = last_ns.get(&event.lane).copied().max(sent_ns);
        let own_ns = event.time_ns.abs_diff(first_ns);
        let moment_ns = after_ns.map_or(own_ns, |after_ns| own_ns.max(after_ns.saturating_add(1)));
        last_ns.insert(event.lane, moment_ns);
        moments_ns.push(moment_ns);
    }
    moments_ns
}

fn axis(around: &Neighbourhood, moments_ns: &[u64]) -> Axis {
    let mut weighed: BTreeMap<u64, bool> = BTreeMap::new();
    for (event, &moment_ns) in around.events.iter().zip(moments_ns) {
        *weighed.entry(moment_ns).or_default() |= event.breaks;
    }
    // Give an arrow more width for each lane that it crosses, so that it is not too steep to
    // follow.
    let spans: Vec<Span> = around
        .messages
        .iter()
        .filter_map(|message| {
            let (from_ns, to_ns) =
                (*moments_ns.get(message.sent?)?, *moments_ns.get(message.received?)?);
            let crossed = message.from?.abs_diff(message.to?) as f64;
            (from_ns < to_ns).then_some(Span { from_ns, to_ns, width: 10.0 + 14.0 * crossed })
        })
        .collect();
    compress(&weighed, &spans)
}

fn arrow<'a>(
    around: &Neighbourhood,
    points: &[Point],
    message: &'a NeighbourMessage,
) -> Option<Arrow<'a>> {
    let point = |place: Option<usize>| points.get(place?).copied();
    let towards = |own_y: f64, lane: Option<usize>| {
        // Point upwards if the other end's lane is unknown or is the same lane.
        let other_y = lane.map(lane_y).filter(|y| *y != own_y).unwrap_or(own_y - LANE_PX);
        own_y + (other_y - own_y).clamp(-LANE_PX, LANE_PX) * STUB_PART
    };
    let (from, to, fate) = match (point(message.sent), point(message.received)) {
        (Some(from), Some(to)) => (from, to, Fate::Received),
        (Some(from), None) => {
            let first = around.events.iter().position(|event| Some(event.lane) == message.to);
            let is_seen =
                first.and_then(|first| points.get(first)).is_some_and(|first| first.0 <= from.0);
            let fate = if is_seen { Fate::Lost } else { Fate::Unseen };
            (from, (from.0 + STUB_PX, towards(from.1, message.to)), fate)
        }
        (None, Some(to)) => ((to.0 - STUB_PX, towards(to.1, message.from)), to, Fate::Earlier),
        (None, None) => return None,
    };
    let ends = [message.sent, message.received].into_iter().flatten();
    Some(Arrow {
        message,
        from,
        to,
        fate,
        breaks: ends.filter_map(|place| around.events.get(place)).any(|event| event.breaks),
        falls: to.0 <= from.0,
    })
}

fn pauses(moments_ns: &[u64], x: impl Fn(u64) -> f64) -> Vec<(f64, u64)> {
    let mut sorted_ns = moments_ns.to_vec();
    sorted_ns.sort_unstable();
    let long = sorted_ns.windows(2).filter(|pair| pair[1] - pair[0] > PAUSE_NS);
    long.map(|pair| ((x(pair[0]) + x(pair[1])) / 2.0, pair[1] - pair[0])).collect()
}
