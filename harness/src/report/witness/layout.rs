//! Lays out the witness diagram: times on the x axis, rows on the y axis, and a linearization point
//! for each operation that takes effect.

use std::collections::BTreeMap;

use squall_checker::sorting::LightSort as _;

use super::content::{DiagramCandidates, DiagramContent, OperationRole};
use super::short_text::{abbreviate, width_in_columns};
use crate::report::compressed_axis::{CompressedAxis, MinWidthSpan, compress_times};
use crate::report::svg::{CHAR_PX, SMALL_CHAR_PX};

/// Height of a client's row.
pub(super) const ROW_PX: f64 = 48.0;
/// Height of an operation's box.
pub(super) const BOX_PX: f64 = 30.0;
/// Top of the first fault bar.
pub(super) const FAULTS_TOP_PX: f64 = 40.0;
/// Height of a fault bar with its label.
pub(super) const FAULT_LANE_PX: f64 = 20.0;
/// Margin between the row labels and the first event, and after the last event.
const MARGIN_PX: f64 = 12.0;
/// Maximum width of the diagram, which fits a 1440 px screen at 90 % scale. Surrounding operations
/// are left out so that the reader need not scroll.
const WIDTH_MAX_PX: f64 = 1420.0;
/// A gap between two events that is longer than this is drawn as a break in the time axis.
const AXIS_BREAK_GAP_NS: u64 = 1_000_000_000;
/// Maximum number of axis breaks.
const BREAKS_MAX: usize = 4;

/// A break in the time axis, where time or operations are omitted.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct AxisBreak {
    /// X coordinate of the break's centre.
    pub(super) x: f64,
    /// Duration of the omitted interval.
    pub(super) time_ns: u64,
    /// Number of operations on the key that were invoked in the interval and are not drawn.
    pub(super) n_hidden: u64,
}

/// Positions of all elements of a witness diagram, in pixels.
#[derive(Debug)]
pub(super) struct WitnessLayout {
    axis: CompressedAxis,
    /// A time just after all events, at which the boxes of indeterminate operations end.
    end_ns: u64,
    /// X coordinate of the start of the time axis.
    left: f64,
    /// Top of the first row.
    pub(super) top: f64,
    pub(super) width: f64,
    pub(super) height: f64,
    /// Y coordinate of the lower edge of the last row.
    pub(super) bottom: f64,
    /// X coordinate of the linearization point of each operation in [`DiagramContent::order`].
    /// Empty if the boxes are too narrow to hold the points in that order.
    pub(super) points: Vec<f64>,
    pub(super) breaks: Vec<AxisBreak>,
    /// Total number of operations on the key that are in the shown interval but are not drawn.
    pub(super) n_hidden: u64,
}

/// Lays out the diagram. Besides the witness, it includes as many surrounding operations as fit in
/// the maximum width.
pub(super) fn fit_to_width<'a>(
    candidates: &DiagramCandidates<'a>,
) -> (DiagramContent<'a>, WitnessLayout) {
    for n_context in (1..=candidates.n_nearby_ops()).rev() {
        let content = candidates.build_diagram(n_context);
        if row_label_width(&content) + build_time_axis(&content, &[]).width() + 2.0 * MARGIN_PX
            <= WIDTH_MAX_PX
        {
            let layout = WitnessLayout::new(&content, candidates);
            return (content, layout);
        }
    }
    let content = candidates.build_diagram(0);
    let layout = WitnessLayout::new(&content, candidates);
    (content, layout)
}

/// Returns every time that the diagram must show. A time maps to `true` if an operation of the
/// witness begins or ends then.
fn times_on_axis(content: &DiagramContent<'_>) -> BTreeMap<u64, bool> {
    let mut moments: BTreeMap<u64, bool> = [(axis_end_ns(content), false)].into();
    for op_box in &content.boxes {
        for time_ns in [Some(op_box.operation.invoked_ns), op_box.operation.returned_ns()]
            .into_iter()
            .flatten()
        {
            *moments.entry(time_ns).or_default() |= op_box.role != OperationRole::Context;
        }
    }
    for fault in &content.faults {
        for time_ns in [Some(fault.from_ns), fault.to_ns].into_iter().flatten() {
            if (content.from_ns..=content.to_ns).contains(&time_ns) {
                moments.entry(time_ns).or_default();
            }
        }
    }
    moments
}

fn axis_end_ns(content: &DiagramContent<'_>) -> u64 {
    // Leave room after the last event for indeterminate operations.
    content.to_ns.saturating_add(1_000_000)
}

fn build_time_axis(content: &DiagramContent<'_>, extra_spans: &[MinWidthSpan]) -> CompressedAxis {
    let end_ns = axis_end_ns(content);
    let boxes = content.boxes.iter().map(|op_box| MinWidthSpan {
        from_ns: op_box.operation.invoked_ns,
        to_ns: op_box.operation.returned_ns().unwrap_or(end_ns),
        width: match op_box.role {
            OperationRole::Context => width_in_columns(&op_box.label) * SMALL_CHAR_PX + 14.0,
            _ => width_in_columns(&op_box.label) * CHAR_PX + 26.0,
        },
    });
    let gap = content.conflict.as_ref().and_then(|conflict| {
        let (from_ns, to_ns) = conflict.gap_ns?;
        let width = width_in_columns(&conflict.sentence) * CHAR_PX + 28.0;
        Some(MinWidthSpan { from_ns, to_ns, width })
    });
    let spans: Vec<MinWidthSpan> = boxes.chain(gap).chain(extra_spans.iter().copied()).collect();
    compress_times(&times_on_axis(content), &spans)
}

fn row_label_width(content: &DiagramContent<'_>) -> f64 {
    let names = content.rows.iter().map(|name| width_in_columns(name) * CHAR_PX);
    names.fold(width_in_columns(&value_row_label(content)) * CHAR_PX, f64::max) + 32.0
}

/// Returns the label to the left of the strip that shows the register's value over time.
pub(super) fn value_row_label(content: &DiagramContent<'_>) -> String {
    if content.shows_value { format!("value of {}", content.key) } else { content.key.clone() }
}

impl WitnessLayout {
    fn new(content: &DiagramContent<'_>, candidates: &DiagramCandidates<'_>) -> WitnessLayout {
        let times_ns: Vec<u64> = times_on_axis(content).into_keys().collect();
        let hidden = candidates.count_omitted_ops_per_interval(content, &times_ns);
        let mut omitted: Vec<(u64, u64, usize)> = times_ns
            .windows(2)
            .enumerate()
            .map(|(step, pair)| (hidden.get(&step).copied().unwrap_or(0), pair[1] - pair[0], step))
            .filter(|(hidden, time_ns, _)| *hidden > 0 || *time_ns > AXIS_BREAK_GAP_NS)
            .collect();
        omitted.light_sort_by_key(|&(hidden, time_ns, step)| {
            (std::cmp::Reverse((time_ns > AXIS_BREAK_GAP_NS, hidden, time_ns)), step)
        });
        omitted.truncate(BREAKS_MAX);
        omitted.light_sort_by_key(|(.., step)| *step);
        let break_spans: Vec<MinWidthSpan> = omitted
            .iter()
            .map(|&(.., step)| MinWidthSpan {
                from_ns: times_ns[step],
                to_ns: times_ns[step + 1],
                width: 34.0,
            })
            .collect();
        let axis = build_time_axis(content, &break_spans);
        let left = row_label_width(content) + MARGIN_PX;
        let breaks: Vec<AxisBreak> = omitted
            .iter()
            .map(|&(hidden, time_ns, step)| AxisBreak {
                x: left
                    + (axis.time_to_x(times_ns[step]) + axis.time_to_x(times_ns[step + 1])) / 2.0,
                time_ns,
                n_hidden: hidden,
            })
            .collect();
        let top = FAULTS_TOP_PX + 4.0 + FAULT_LANE_PX * content.faults.len() as f64;
        let bottom = top + ROW_PX * content.rows.len() as f64 + 4.0;
        // The footer holds the time axis, up to two lines of break labels, and a note.
        let foot = 32.0
            + 16.0 * breaks.len().min(2) as f64
            + if content.linearization_omits_nearby_ops() { 20.0 } else { 0.0 };
        let mut layout = WitnessLayout {
            end_ns: axis_end_ns(content),
            left,
            top,
            width: left + axis.width() + MARGIN_PX,
            height: bottom + foot,
            bottom,
            points: Vec::new(),
            breaks,
            n_hidden: hidden.values().sum(),
            axis,
        };
        layout.points = layout.place_linearization_points(content);
        layout
    }

    pub(super) fn time_to_x(&self, time_ns: u64) -> f64 {
        self.left + self.axis.time_to_x(time_ns)
    }

    /// Returns the x coordinates of the start and end of the time axis.
    pub(super) fn x_range(&self) -> (f64, f64) {
        (self.left, self.time_to_x(self.end_ns) + MARGIN_PX / 2.0)
    }

    /// Returns the y coordinate of a row's centre.
    pub(super) fn row_y(&self, row: usize) -> f64 {
        self.top + ROW_PX * (row as f64 + 0.5)
    }

    /// Returns the left and right x coordinates of an operation's box.
    pub(super) fn box_edges(&self, content: &DiagramContent<'_>, index: usize) -> (f64, f64) {
        let operation = content.boxes[index].operation;
        let end = operation
            .returned_ns()
            .map_or(self.x_range().1, |returned_ns| self.time_to_x(returned_ns));
        (self.time_to_x(operation.invoked_ns), end)
    }

    /// Returns the x coordinate of each operation's linearization point. The points lie inside the
    /// operations' boxes, in linearization order, and are spread apart for legibility.
    fn place_linearization_points(&self, content: &DiagramContent<'_>) -> Vec<f64> {
        let edges: Vec<(f64, f64)> =
            content.order.iter().map(|&index| self.box_edges(content, index)).collect();
        // Prefer gaps that are wide enough to show each written value on the ribbon.
        let label_gap = |&index: &usize| {
            let op_box = &content.boxes[index];
            let label = op_box
                .value_after
                .as_deref()
                .filter(|_| op_box.is_write)
                .map_or(0.0, |after| width_in_columns(&abbreviate(after)) * CHAR_PX);
            label + 14.0
        };
        let labeled: Vec<f64> = content.order.iter().map(label_gap).collect();
        let even = [14.0, 7.0, 3.0, 0.0].map(|gap| vec![gap; edges.len()]);
        std::iter::once(labeled)
            .chain(even)
            .find_map(|gaps| place_points_in_intervals(&edges, &gaps))
            .unwrap_or_default()
    }
}

/// Chooses one point per interval, as near its centre as possible, with point `i + 1` at least
/// `min_gaps[i]` to the right of point `i`. Returns `None` if that is impossible.
fn place_points_in_intervals(intervals: &[(f64, f64)], min_gaps: &[f64]) -> Option<Vec<f64>> {
    // A point on the very edge of a box looks as if it were outside.
    let inset = |index: usize| {
        let (from, to) = intervals[index];
        let inset = min_gaps[index].min(8.0).min((to - from) / 4.0);
        (from + inset, to - inset)
    };
    let mut latest: Vec<f64> = (0..intervals.len()).map(|index| inset(index).1).collect();
    for index in (1..latest.len()).rev() {
        latest[index - 1] = latest[index - 1].min(latest[index] - min_gaps[index - 1]);
    }
    let mut points: Vec<f64> = Vec::with_capacity(intervals.len());
    for (index, latest) in latest.into_iter().enumerate() {
        let after = points.last().map_or(f64::MIN, |before| before + min_gaps[index - 1]);
        let earliest = after.max(inset(index).0);
        if earliest > latest + 1e-6 {
            return None;
        }
        let middle = (intervals[index].0 + intervals[index].1) / 2.0;
        points.push(middle.clamp(earliest, latest.max(earliest)));
    }
    Some(points)
}

#[cfg(test)]
mod tests {
    use super::place_points_in_intervals;

    #[test]
    fn points_stay_in_their_boxes_and_in_order() {
        assert_eq!(
            place_points_in_intervals(&[(0.0, 100.0), (0.0, 100.0)], &[14.0; 2]),
            Some(vec![50.0, 64.0])
        );
        assert_eq!(
            place_points_in_intervals(&[(0.0, 100.0), (0.0, 40.0)], &[0.0; 2]),
            Some(vec![40.0, 40.0])
        );
        assert_eq!(place_points_in_intervals(&[(50.0, 100.0), (0.0, 40.0)], &[0.0; 2]), None);
        assert_eq!(place_points_in_intervals(&[], &[]), Some(vec![]));
    }
}
