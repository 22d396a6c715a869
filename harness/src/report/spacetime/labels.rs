//! Places the labels of the space-time diagram. Each label takes the first of a few candidate
//! positions that overlaps no other label, event or arrow.
//!
//! Violating events are labelled first and always, then local events, then messages. A label that
//! does not fit is still available as a tooltip and in the page's table.

use squall_checker::sorting::LightSort as _;

use super::layout::{MessageArrow, PixelPoint, SpacetimeLayout, lane_y};
use crate::report::svg::SMALL_CHAR_PX;
use crate::report::witness::short_text::{abbreviate, width_in_columns};

/// Height of small text above and below its baseline.
const TEXT_PX: (f64, f64) = (9.5, 3.0);
/// Clearance around the centre of an event's marker.
const MARK_PX: f64 = 6.0;
/// Candidate vertical offsets from an event to its label's baseline, nearest first.
const EVENT_DY_PX: [f64; 4] = [-11.0, 20.0, -25.0, 34.0];
/// Candidate label positions, as fractions of an arrow's length.
const ARROW_FRACTIONS: [f64; 5] = [0.5, 0.35, 0.65, 0.22, 0.78];

/// A label of an event or message, with its position.
#[derive(Debug, PartialEq)]
pub(super) struct PlacedLabel {
    /// Left end of the text's baseline.
    pub(super) origin: PixelPoint,
    pub(super) width: f64,
    pub(super) text: String,
    pub(super) is_violating: bool,
}

/// An axis-aligned rectangle, given by its top left and bottom right corners.
#[derive(Debug, Clone, Copy)]
struct BoundingBox(PixelPoint, PixelPoint);

impl PlacedLabel {
    fn bounds(&self) -> BoundingBox {
        let (x, y) = self.origin;
        BoundingBox((x - 3.0, y - TEXT_PX.0), (x + self.width + 3.0, y + TEXT_PX.1))
    }

    /// Returns the left, top, width and height of the label's background rectangle.
    pub(super) fn background_rect(&self) -> [f64; 4] {
        let BoundingBox((left, top), (right, bottom)) = self.bounds();
        [left + 1.0, top, right - left - 2.0, bottom - top]
    }
}

impl BoundingBox {
    fn overlaps(&self, other: &BoundingBox) -> bool {
        self.0.0 < other.1.0 && other.0.0 < self.1.0 && self.0.1 < other.1.1 && other.0.1 < self.1.1
    }

    /// Returns whether a line segment crosses the rectangle, by clipping it to each axis in turn.
    fn intersects_segment(&self, (from, to): (PixelPoint, PixelPoint)) -> bool {
        let mut range = (0.0_f64, 1.0_f64);
        for (start, delta, low, high) in [
            (from.0, to.0 - from.0, self.0.0, self.1.0),
            (from.1, to.1 - from.1, self.0.1, self.1.1),
        ] {
            if delta == 0.0 {
                if start <= low || start >= high {
                    return false;
                }
                continue;
            }
            let (one, other) = ((low - start) / delta, (high - start) / delta);
            range = (range.0.max(one.min(other)), range.1.min(one.max(other)));
        }
        range.0 < range.1
    }
}

/// Returns the labels that fit, with their positions.
pub(super) fn place_labels(layout: &SpacetimeLayout<'_>) -> Vec<PlacedLabel> {
    let mut placer = LabelPlacer { layout, labels: Vec::new() };
    let events = layout.neighbourhood.events.iter().zip(&layout.points);
    for (event, &point) in events.clone().filter(|(event, _)| event.breaks) {
        placer.label_event(&format!("✕ {}", event.label), point, true);
    }
    for (event, &point) in
        events.filter(|(event, _)| !event.breaks && !is_send_or_receive(&event.kind))
    {
        placer.label_event(&event.label, point, false);
    }
    // Label the messages nearest to the violation first, because they matter most.
    let middle = layout.violation_range().map_or(0.0, |(from, to)| (from + to) / 2.0);
    let mut arrows: Vec<&MessageArrow<'_>> = layout.arrows.iter().collect();
    arrows.light_sort_by(|one, other| {
        let distance = |arrow: &MessageArrow<'_>| (point_on_arrow(arrow, 0.5).0 - middle).abs();
        distance(one).total_cmp(&distance(other))
    });
    for arrow in arrows {
        placer.label_message(arrow);
    }
    placer.labels
}

pub(super) fn is_send_or_receive(kind: &str) -> bool {
    matches!(kind, "send" | "receive")
}

struct LabelPlacer<'a> {
    layout: &'a SpacetimeLayout<'a>,
    labels: Vec<PlacedLabel>,
}

impl LabelPlacer<'_> {
    fn label_event(&mut self, name: &str, (x, y): PixelPoint, is_violating: bool) {
        let text = truncate_label(name);
        let width = width_in_columns(&text) * SMALL_CHAR_PX;
        let starts = [x - 5.0, x - width / 2.0, x + 5.0 - width];
        let candidates = EVENT_DY_PX.iter().flat_map(|dy| starts.map(|x| (x, y + dy)));
        // A distant label could be mistaken for another event's, except the highlighted label of a
        // violation.
        let candidates: Vec<PixelPoint> =
            candidates.take(if is_violating { 12 } else { 6 }).collect();
        let label = |at| PlacedLabel { origin: at, width, text: text.clone(), is_violating };
        let free = candidates.iter().map(|&at| label(at)).find(|label| self.is_unobstructed(label));
        let apart =
            || candidates.iter().map(|&at| label(at)).find(|label| self.is_clear_of_labels(label));
        let forced = || candidates.first().map(|&at| label(at));
        let found = if is_violating { free.or_else(apart).or_else(forced) } else { free };
        self.labels.extend(found);
    }

    fn label_message(&mut self, arrow: &MessageArrow<'_>) {
        let text = truncate_label(&format!("{} t{}", arrow.message.kind, arrow.message.term));
        let width = width_in_columns(&text) * SMALL_CHAR_PX;
        let candidates = ARROW_FRACTIONS.iter().flat_map(|fraction| {
            let (x, y) = point_on_arrow(arrow, *fraction);
            [(x + 7.0, y + 4.0), (x - 7.0 - width, y + 4.0)]
        });
        let found = candidates
            .map(|at| PlacedLabel {
                origin: at,
                width,
                text: text.clone(),
                is_violating: arrow.is_violating,
            })
            .find(|label| self.is_unobstructed(label));
        self.labels.extend(found);
    }

    /// Returns whether `label` is inside the diagram and overlaps no other label.
    fn is_clear_of_labels(&self, label: &PlacedLabel) -> bool {
        let bounds = label.bounds();
        let is_inside = bounds.0.0 > self.layout.span.0 - 30.0 && bounds.1.0 < self.layout.width;
        is_inside && !self.labels.iter().any(|other| other.bounds().overlaps(&bounds))
    }

    /// Returns whether `label` overlaps no lane, event, edge, arrow or other label.
    fn is_unobstructed(&self, label: &PlacedLabel) -> bool {
        let bounds = label.bounds();
        let lanes = 0..self.layout.neighbourhood.lanes.len();
        let on_lane = lanes.map(lane_y).any(|y| bounds.0.1 < y + 1.0 && y - 1.0 < bounds.1.1);
        let on_mark = self.layout.points.iter().any(|&(x, y)| {
            bounds.overlaps(&BoundingBox((x - MARK_PX, y - MARK_PX), (x + MARK_PX, y + MARK_PX)))
        });
        let on_edge = self.layout.violation_range().is_some_and(|(from, to)| {
            // A violation's label may cross the edges of the shaded range.
            !label.is_violating && [from, to].iter().any(|x| bounds.0.0 < *x && *x < bounds.1.0)
        });
        let on_arrow = self
            .layout
            .arrows
            .iter()
            .any(|arrow| bounds.intersects_segment((arrow.from, arrow.to)));
        !on_lane && !on_mark && !on_edge && !on_arrow && self.is_clear_of_labels(label)
    }
}

fn point_on_arrow(arrow: &MessageArrow<'_>, fraction: f64) -> PixelPoint {
    let ((x0, y0), (x1, y1)) = (arrow.from, arrow.to);
    (x0 + (x1 - x0) * fraction, y0 + (y1 - y0) * fraction)
}

/// Shortens a long label. Member names come from the store and can have any length.
fn truncate_label(name: &str) -> String {
    match name.chars().count() {
        ..=24 => name.to_owned(),
        _ => abbreviate(name),
    }
}
