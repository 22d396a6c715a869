//! Lays out the space-time diagram: events go on the x axis in causal order, each node gets a
//! horizontal lane, and messages become arrows.

use std::collections::BTreeMap;

use squall_checker::sorting;
use squall_checker::trace::neighbourhood::{DiagramLane, DiagramMessage, SpaceTimeDiagram};

use crate::report::compressed_axis::{CompressedAxis, MinWidthSpan, compress_times};
use crate::report::svg::CHAR_PX;
use crate::report::witness::short_text::{abbreviate, width_in_columns};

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
/// Height of the short arrow drawn for a message whose other end is unknown, as a fraction of the
/// distance between two nodes' lanes.
const STUB_FRACTION: f64 = 0.4;
/// Gaps between events that are longer than this are marked as omitted time.
const PAUSE_NS: u64 = 1_000_000_000;

/// `(x, y)` coordinates in pixels.
pub(super) type PixelPoint = (f64, f64);

/// Whether a message was delivered, as far as the events in the diagram show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MessageDelivery {
    /// Both the send and the receive are in the diagram.
    Received,
    /// The message was lost or is still in transit: the diagram shows the receiver from before the
    /// send onwards, and it never receives the message.
    Lost,
    /// The message may have arrived before the first of the receiver's events that the diagram
    /// shows.
    Unknown,
    /// The message was sent before the diagram starts.
    SentEarlier,
}

/// A message and the position of its arrow.
#[derive(Debug)]
pub(super) struct MessageArrow<'a> {
    pub(super) message: &'a DiagramMessage,
    pub(super) from: PixelPoint,
    pub(super) to: PixelPoint,
    pub(super) delivery: MessageDelivery,
    /// Whether the send or the receive event violates the rule.
    pub(super) is_violating: bool,
    /// Whether the receive is not after the send, which means that a trace is corrupt.
    pub(super) is_backwards: bool,
}

/// Positions of all elements of a space-time diagram, in pixels.
#[derive(Debug)]
pub(super) struct SpacetimeLayout<'a> {
    pub(super) neighbourhood: &'a SpaceTimeDiagram,
    /// Position of each event.
    pub(super) points: Vec<PixelPoint>,
    pub(super) arrows: Vec<MessageArrow<'a>>,
    /// X coordinates of the start and end of the time axis.
    pub(super) span: (f64, f64),
    pub(super) width: f64,
    /// Y coordinate of the lower edge of the last lane.
    pub(super) bottom: f64,
    /// Centre x coordinate and length in nanoseconds of each gap longer than a second.
    pub(super) pauses: Vec<(f64, u64)>,
}

impl<'a> SpacetimeLayout<'a> {
    /// Lays out the events and messages around a violation.
    pub(super) fn new(neighbourhood: &'a SpaceTimeDiagram) -> SpacetimeLayout<'a> {
        let times_ns = causal_times_ns(neighbourhood);
        let axis = build_time_axis(neighbourhood, &times_ns);
        let names =
            neighbourhood.lanes.iter().map(|lane| width_in_columns(&lane_name(lane)) * CHAR_PX);
        let left = names.fold(0.0, f64::max) + 26.0 + MARGIN_PX;
        let points: Vec<PixelPoint> = neighbourhood
            .events
            .iter()
            .zip(&times_ns)
            .map(|(event, &moment_ns)| (left + axis.time_to_x(moment_ns), lane_y(event.lane)))
            .collect();
        let right = left + axis.width();
        SpacetimeLayout {
            arrows: neighbourhood
                .messages
                .iter()
                .filter_map(|message| lay_out_message_arrow(neighbourhood, &points, message))
                .collect(),
            pauses: find_long_time_gaps(&times_ns, |moment_ns| left + axis.time_to_x(moment_ns)),
            span: (left, right),
            width: (right + MARGIN_PX).max(WIDTH_MIN_PX),
            bottom: lane_y(neighbourhood.lanes.len()) - LANE_PX / 2.0,
            points,
            neighbourhood,
        }
    }

    /// Returns the x coordinates of the first and last event that violate the rule.
    pub(super) fn violation_range(&self) -> Option<(f64, f64)> {
        let violating =
            self.neighbourhood.events.iter().zip(&self.points).filter(|(event, _)| event.breaks);
        let xs: Vec<f64> = violating.map(|(_, point)| point.0).collect();
        let from = xs.iter().copied().reduce(f64::min)?;
        Some((from, xs.into_iter().fold(from, f64::max)))
    }
}

/// Returns a lane's label: `n2`, or `n2 (n2-b)` if the member name differs from the node name.
pub(super) fn lane_name(lane: &DiagramLane) -> String {
    match &lane.member {
        Some(member) => format!("{} ({})", abbreviate(&lane.node), abbreviate(member)),
        None => abbreviate(&lane.node),
    }
}

/// Returns the y coordinate of a lane's line.
pub(super) fn lane_y(lane: usize) -> f64 {
    TOP_PX + LANE_PX * (lane as f64 + 0.5)
}

/// Returns each event's time, measured from the earliest event. Timestamps are moved later where
/// necessary to respect happens-before, so that a receive always follows its send.
fn causal_times_ns(diagram: &SpaceTimeDiagram) -> Vec<u64> {
    let first_ns = diagram.events.iter().map(|event| event.time_ns).min().unwrap_or(0);
    let causes: BTreeMap<usize, usize> = sorting::collect_map(
        diagram.messages.iter().filter_map(|message| Some((message.received?, message.sent?))),
    );
    let mut last_ns: BTreeMap<usize, u64> = BTreeMap::new();
    let mut times_ns: Vec<u64> = Vec::with_capacity(diagram.events.len());
    for (index, event) in diagram.events.iter().enumerate() {
        let sent_ns = causes.get(&index).and_then(|&sent| times_ns.get(sent).copied());
        let after_ns = last_ns.get(&event.lane).copied().max(sent_ns);
        let own_ns = event.time_ns.abs_diff(first_ns);
        let moment_ns = after_ns.map_or(own_ns, |after_ns| own_ns.max(after_ns.saturating_add(1)));
        last_ns.insert(event.lane, moment_ns);
        times_ns.push(moment_ns);
    }
    times_ns
}

fn build_time_axis(diagram: &SpaceTimeDiagram, times_ns: &[u64]) -> CompressedAxis {
    let mut is_violating_at: BTreeMap<u64, bool> = BTreeMap::new();
    for (event, &moment_ns) in diagram.events.iter().zip(times_ns) {
        *is_violating_at.entry(moment_ns).or_default() |= event.breaks;
    }
    // Give an arrow more width for each lane that it crosses, so that it is not too steep to
    // follow.
    let spans: Vec<MinWidthSpan> = diagram
        .messages
        .iter()
        .filter_map(|message| {
            let (from_ns, to_ns) =
                (*times_ns.get(message.sent?)?, *times_ns.get(message.received?)?);
            let crossed = message.from?.abs_diff(message.to?) as f64;
            (from_ns < to_ns).then_some(MinWidthSpan {
                from_ns,
                to_ns,
                width: 10.0 + 14.0 * crossed,
            })
        })
        .collect();
    compress_times(&is_violating_at, &spans)
}

fn lay_out_message_arrow<'a>(
    diagram: &SpaceTimeDiagram,
    points: &[PixelPoint],
    message: &'a DiagramMessage,
) -> Option<MessageArrow<'a>> {
    let point = |index: Option<usize>| points.get(index?).copied();
    let towards = |own_y: f64, lane: Option<usize>| {
        // Point upwards if the other end's lane is unknown or is the same lane.
        let other_y = lane.map(lane_y).filter(|y| *y != own_y).unwrap_or(own_y - LANE_PX);
        own_y + (other_y - own_y).clamp(-LANE_PX, LANE_PX) * STUB_FRACTION
    };
    let (from, to, delivery) = match (point(message.sent), point(message.received)) {
        (Some(from), Some(to)) => (from, to, MessageDelivery::Received),
        (Some(from), None) => {
            let first = diagram.events.iter().position(|event| Some(event.lane) == message.to);
            let is_seen =
                first.and_then(|first| points.get(first)).is_some_and(|first| first.0 <= from.0);
            let delivery = if is_seen { MessageDelivery::Lost } else { MessageDelivery::Unknown };
            (from, (from.0 + STUB_PX, towards(from.1, message.to)), delivery)
        }
        (None, Some(to)) => {
            ((to.0 - STUB_PX, towards(to.1, message.from)), to, MessageDelivery::SentEarlier)
        }
        (None, None) => return None,
    };
    let ends = [message.sent, message.received].into_iter().flatten();
    Some(MessageArrow {
        message,
        from,
        to,
        delivery,
        is_violating: ends.filter_map(|index| diagram.events.get(index)).any(|event| event.breaks),
        is_backwards: to.0 <= from.0,
    })
}

fn find_long_time_gaps(times_ns: &[u64], time_to_x: impl Fn(u64) -> f64) -> Vec<(f64, u64)> {
    let mut sorted_ns = times_ns.to_vec();
    sorted_ns.sort_unstable();
    let long = sorted_ns.windows(2).filter(|pair| pair[1] - pair[0] > PAUSE_NS);
    long.map(|pair| ((time_to_x(pair[0]) + time_to_x(pair[1])) / 2.0, pair[1] - pair[0])).collect()
}
