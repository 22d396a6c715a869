//! Draws a laid-out witness diagram as SVG.

use std::collections::BTreeSet;

use maud::{Html, html};
use squall_checker::history::History;
use squall_checker::history::operation::Outcome;
use squall_checker::seconds::digits_to_distinguish;
use squall_checker::sorting;

use super::content::{DiagramContent, DiagramOperationBox, FaultBar, OperationRole};
use super::layout::{
    AxisBreak, BOX_PX, FAULT_LANE_PX, FAULTS_TOP_PX, ROW_PX, WitnessLayout, value_row_label,
};
use super::short_text::{abbreviate, format_duration, truncate_long, width_in_columns};
use crate::report::svg::{
    CHAR_PX, SMALL_CHAR_PX, SvgDrawing, circle, coord, line, path, rect, rounded_rect, text,
};
use crate::support::console::formatting::plural;

/// Top and height of the strip above the rows that shows the register's value over time.
const VALUE_STRIP_PX: (f64, f64) = (8.0, 22.0);
/// Minimum distance between two time labels on the axis.
const TIME_LABEL_GAP_PX: f64 = 72.0;

/// Draws the witness diagram. `name` is its accessible name, for screen readers.
pub(super) fn draw_witness(
    content: &DiagramContent<'_>,
    layout: &WitnessLayout,
    name: String,
) -> SvgDrawing {
    let canvas = WitnessCanvas { content, layout };
    let marks = html! {
        (canvas.draw_faults())
        (canvas.draw_rows())
        (canvas.draw_real_time_gap())
        (canvas.draw_axis_breaks())
        (canvas.draw_connectors())
        (canvas.draw_fault_labels())
        @for index in 0..content.boxes.len() { (canvas.draw_operation(index)) }
        (canvas.draw_linearization_points())
        (canvas.draw_conflict())
        (canvas.draw_register_value_strip())
        (canvas.draw_time_axis())
    };
    SvgDrawing { width: layout.width, height: layout.height, name, elements: marks }
}

struct WitnessCanvas<'a> {
    content: &'a DiagramContent<'a>,
    layout: &'a WitnessLayout,
}

impl WitnessCanvas<'_> {
    /// Draws each fault as a bar above the rows and a tint behind them.
    fn draw_faults(&self) -> Html {
        let right = self.layout.x_range().1;
        let bar = |(lane, fault): (usize, &FaultBar)| {
            let x0 = self.fault_start_x(fault);
            let x1 = match fault.to_ns {
                Some(to_ns) if to_ns <= self.content.to_ns => self.layout.time_to_x(to_ns),
                _ => right,
            };
            let y = FAULTS_TOP_PX + FAULT_LANE_PX * lane as f64;
            html! {
                g.shade { (rect(x0, y, x1 - x0, self.layout.bottom - y, "fault")) }
                g.bar { (rounded_rect([x0, y, x1 - x0, 4.0], 2.0, "fault")) }
            }
        };
        html! { @for fault in self.content.faults.iter().enumerate() { (bar(fault)) } }
    }

    /// Draws the fault labels on opaque backgrounds, because connector lines pass through them.
    fn draw_fault_labels(&self) -> Html {
        let (left, right) = self.layout.x_range();
        let name = |(lane, fault): (usize, &FaultBar)| {
            let y = FAULTS_TOP_PX + FAULT_LANE_PX * lane as f64 + 15.5;
            let width = width_in_columns(&fault.label) * SMALL_CHAR_PX;
            // Place the label at the start of the bar, or further left if it would not fit.
            let x = (self.fault_start_x(fault) + 4.0).min(right - width).max(left);
            html! {
                (rect(x - 2.0, y - 9.5, width + 4.0, 12.0, "gap"))
                (text(x, y, "start", "tiny fault", &fault.label))
            }
        };
        html! { @for fault in self.content.faults.iter().enumerate() { (name(fault)) } }
    }

    fn fault_start_x(&self, fault: &FaultBar) -> f64 {
        if fault.from_ns < self.content.from_ns {
            self.layout.x_range().0 - 8.0
        } else {
            self.layout.time_to_x(fault.from_ns)
        }
    }

    fn draw_rows(&self) -> Html {
        let (left, right) = self.layout.x_range();
        html! {
            @for (row, name) in self.content.rows.iter().enumerate() {
                @let y = self.layout.row_y(row);
                g {
                    (line(left - 8.0, y, right, y, "row"))
                    (text(left - 18.0, y + 4.0, "end", "quiet", name))
                }
            }
        }
    }

    fn draw_real_time_gap(&self) -> Html {
        let Some((x0, x1)) = self.real_time_gap_x_range() else { return html! {} };
        let (top, bottom) = (self.layout.top - 2.0, self.layout.bottom);
        html! {
            (rect(x0, top, x1 - x0, bottom - top, "zone"))
            @for x in [x0, x1] { (line(x, top, x, bottom, "edge")) }
        }
    }

    fn real_time_gap_x_range(&self) -> Option<(f64, f64)> {
        let (from_ns, to_ns) = self.content.conflict.as_ref()?.gap_ns?;
        Some((self.layout.time_to_x(from_ns), self.layout.time_to_x(to_ns)))
    }

    /// Draws a pair of zigzags through all rows wherever time or operations are omitted.
    fn draw_axis_breaks(&self) -> Html {
        let (top, bottom) = (self.layout.top - 2.0, self.layout.bottom);
        html! {
            @for axis_break in &self.layout.breaks {
                (rect(axis_break.x - 5.0, top, 10.0, bottom - top, "gap"))
                @for dx in [-5.0, 5.0] { (draw_zigzag(axis_break.x + dx, top, bottom)) }
            }
        }
    }

    /// Draws a vertical line from each linearization point to the strip that shows the register's
    /// value. The lines go behind the boxes so as not to cross text.
    fn draw_connectors(&self) -> Html {
        let bottom = VALUE_STRIP_PX.0 + VALUE_STRIP_PX.1;
        html! {
            @for (index, x) in self.linearization_points() {
                (line(x, bottom, x, self.box_top(index), "tie"))
            }
        }
    }

    fn draw_linearization_points(&self) -> Html {
        let radius = |index: usize| match self.content.boxes[index].role {
            OperationRole::Context => 3.2,
            _ => 4.6,
        };
        html! {
            @for (index, x) in self.linearization_points() {
                (circle(x, self.box_top(index), radius(index), "point"))
            }
        }
    }

    fn box_top(&self, index: usize) -> f64 {
        self.layout.row_y(self.content.boxes[index].row) - BOX_PX / 2.0
    }

    /// Returns the index of each linearized operation and the x coordinate of its linearization
    /// point.
    fn linearization_points(&self) -> impl Iterator<Item = (usize, f64)> {
        self.content.order.iter().copied().zip(self.layout.points.iter().copied())
    }

    fn draw_operation(&self, index: usize) -> Html {
        let op_box = &self.content.boxes[index];
        let (x0, x1) = self.layout.box_edges(self.content, index);
        let y = self.layout.row_y(op_box.row);
        // Keep an instantaneous operation visible.
        let width = (x1 - x0).max(3.0);
        let is_indeterminate = op_box.operation.outcome == Outcome::Unknown;
        let (class, char_px, inset) = match op_box.role {
            OperationRole::Context => ("small", SMALL_CHAR_PX, 8.0),
            OperationRole::Impossible => ("wrong", CHAR_PX, 10.0),
            OperationRole::Witness => ("strong", CHAR_PX, 10.0),
        };
        html! {
            g id=(format!("op{}", op_box.operation.invoke_line())) {
                title {
                    (
                        operation_tooltip(
                            self.content.history, op_box, &self.content.rows[op_box.row]
                        )
                    )
                }
                (rounded_rect([x0, y - BOX_PX / 2.0, width, BOX_PX], 5.0, box_class(op_box)))
                @if is_indeterminate {
                    (path(&format!("M{} {}l-9 -6v12z", coord(x1 + 1.0), coord(y)), "arrow"))
                }
                @if width_in_columns(&op_box.label) * char_px + inset <= width + 1.0 {
                    (text(x0 + inset, y + 4.3, "start", class, &op_box.label))
                }
            }
        }
    }

    /// Marks the operation that cannot be linearized with a cross and the reason.
    fn draw_conflict(&self) -> Html {
        let Some(conflict) = &self.content.conflict else { return html! {} };
        let (failing, sentence) = (conflict.impossible, conflict.sentence.as_str());
        let row = self.content.boxes[failing].row;
        let (x0, x1) = self.layout.box_edges(self.content, failing);
        let (middle, y) = ((x0 + x1) / 2.0, self.layout.row_y(row));
        let cross = format!(
            "M{} {}l10 10m0 -10l-10 10",
            coord(middle - 5.0),
            coord(y - BOX_PX / 2.0 - 5.0)
        );
        let width = width_in_columns(sentence) * CHAR_PX;
        let Some((z0, z1)) = self.real_time_gap_x_range() else {
            let (left, right) = self.layout.x_range();
            let x = middle.min(right - width / 2.0).max(left + width / 2.0);
            return html! {
                (path(&cross, "cross"))
                (text(x, y + 28.0, "middle", "wrong", sentence))
            };
        };
        let is_free = (0..self.content.boxes.len()).all(|index| {
            let (a, b) = self.layout.box_edges(self.content, index);
            self.content.boxes[index].row != row || index == failing || b <= z0 || a >= z1
        });
        let baseline = if is_free { y - 4.0 } else { y + 28.0 };
        let left = (z0 + z1 - width) / 2.0 - 2.0;
        html! {
            (path(&cross, "cross"))
            // The text needs an opaque background, because connectors from lower rows pass here.
            (rect(left, baseline - 11.0, width + 4.0, 14.5, "plate"))
            (text((z0 + z1) / 2.0, baseline, "middle", "wrong", sentence))
            @if is_free { (draw_double_arrow(z0 + 3.0, z1 - 3.0, y + 7.0)) }
        }
    }

    /// Draws the horizontal strip that shows the register's value over time.
    fn draw_register_value_strip(&self) -> Html {
        let (left, right) = self.layout.x_range();
        let (top, height) = VALUE_STRIP_PX;
        let mut states: Vec<(f64, &DiagramOperationBox<'_>)> = Vec::new();
        for (box_index, x) in self.linearization_points() {
            let op_box = &self.content.boxes[box_index];
            if op_box.is_write {
                states.push((x, op_box));
            } else if states.is_empty() {
                // A read before any write shows the initial value.
                states.push((left - 8.0, op_box));
            }
        }
        let state = |index: usize, x0: f64, op_box: &DiagramOperationBox<'_>| {
            let x1 = states.get(index + 1).map_or(right, |(x, _)| *x - 3.0);
            let class = if op_box.role == OperationRole::Context { "context" } else { "proof" };
            let full = op_box.value_after.as_deref().unwrap_or_default();
            let label = abbreviate(full);
            html! {
                g {
                    title { (truncate_long(full)) }
                    (rounded_rect([x0, top, (x1 - x0).max(1.0), height], 4.0, class))
                    @if width_in_columns(&label) * CHAR_PX + 6.0 <= x1 - x0 {
                        (text((x0 + x1) / 2.0, top + 15.5, "middle", "strong", &label))
                    }
                }
            }
        };
        html! {
            (text(left - 18.0, top + 15.0, "end", "quiet", &value_row_label(self.content)))
            @for (index, (x0, op_box)) in states.iter().enumerate() { (state(index, *x0, op_box)) }
        }
    }

    fn draw_time_axis(&self) -> Html {
        let (left, right) = self.layout.x_range();
        let y = self.layout.bottom + 4.0;
        let times_ns = self.content.boxes.iter().flat_map(|op_box| {
            [Some(op_box.operation.invoked_ns), op_box.operation.returned_ns()]
                .into_iter()
                .flatten()
        });
        let ticks: BTreeSet<u64> = sorting::collect_set(times_ns);
        let note = "the value shown is derived only from the operations in the counterexample";
        html! {
            (line(left - 8.0, y, right, y, "axis"))
            @for x in ticks.into_iter().map(|time_ns| self.layout.time_to_x(time_ns)) {
                (line(x, y, x, y + 4.0, "axis"))
            }
            (self.draw_time_labels(y + 18.0))
            (self.draw_axis_break_labels(y + 34.0))
            @if self.content.linearization_omits_nearby_ops() {
                (text(left - 8.0, self.layout.height - 10.0, "start", "small", note))
            }
        }
    }

    /// Labels the time axis with the invocations and completions of the witness's operations,
    /// skipping labels that would overlap. The two times that cause the violation take priority.
    fn draw_time_labels(&self, y: f64) -> Html {
        let conflict = self.content.conflict.as_ref();
        let mut times_ns: Vec<u64> = conflict
            .and_then(|conflict| conflict.gap_ns)
            .map_or(Vec::new(), |(from_ns, to_ns)| vec![from_ns, to_ns]);
        for op_box in
            self.content.boxes.iter().filter(|op_box| op_box.role != OperationRole::Context)
        {
            times_ns.push(op_box.operation.invoked_ns);
            times_ns.extend(op_box.operation.returned_ns());
        }
        let digits = digits_to_distinguish(&times_ns);
        let format_time = |time_ns: u64| self.content.history.format_time(time_ns, digits);
        let min_gap = TIME_LABEL_GAP_PX
            .max(width_in_columns(&format_time(self.content.to_ns)) * SMALL_CHAR_PX + 10.0);
        let mut taken: Vec<f64> = Vec::new();
        times_ns.retain(|&time_ns| {
            let x = self.layout.time_to_x(time_ns);
            let is_free = taken.iter().all(|other| (other - x).abs() >= min_gap);
            taken.extend(is_free.then_some(x));
            is_free
        });
        html! {
            @for (x, time_ns) in taken.into_iter().zip(times_ns) {
                @let x = x.min(self.layout.width - min_gap / 2.0);
                (text(x, y, "middle", "small", &format_time(time_ns)))
            }
        }
    }

    fn draw_axis_break_labels(&self, y: f64) -> Html {
        // A label that would overlap the previous one goes on the second line.
        let mut ends = [f64::MIN; 2];
        let draw_label = |axis_break: &AxisBreak| {
            let mut label = format_duration(axis_break.time_ns);
            if axis_break.n_hidden > 0 {
                label += &format!(", {}", plural(axis_break.n_hidden, "operation"));
            }
            label += " omitted";
            let half = width_in_columns(&label) * SMALL_CHAR_PX / 2.0;
            let x = axis_break.x.max(half + 4.0).min(self.layout.width - half - 4.0);
            let line = ends.iter().position(|end| x - half > *end)?;
            ends[line] = x + half + 10.0;
            Some(text(x, y + 15.0 * line as f64, "middle", "small", &label))
        };
        html! { @for label in self.layout.breaks.iter().filter_map(draw_label) { (label) } }
    }
}

fn draw_double_arrow(from: f64, to: f64, y: f64) -> Html {
    let arrow = format!(
        "M{} {y}H{}M{} {up}l-7 5l7 5M{} {up}l7 5l-7 5",
        coord(from),
        coord(to),
        coord(from + 7.0),
        coord(to - 7.0),
        y = coord(y),
        up = coord(y - 5.0)
    );
    path(&arrow, "mark")
}

fn draw_zigzag(x: f64, top: f64, bottom: f64) -> Html {
    let turns = 2 * ((bottom - top) / ROW_PX * 2.0).ceil() as usize;
    let points: Vec<String> = (0..=turns)
        .map(|turn| {
            let side = if turn % 2 == 0 { -3.5 } else { 3.5 };
            format!(
                "{},{}",
                coord(x + side),
                coord(top + (bottom - top) * turn as f64 / turns as f64)
            )
        })
        .collect();
    html! { polyline points=(points.join(" ")) class="axis" {} }
}

fn box_class(op_box: &DiagramOperationBox<'_>) -> &'static str {
    match (op_box.role, op_box.operation.outcome) {
        (OperationRole::Impossible, _) => "bad",
        (_, Outcome::Unknown) => "open",
        (_, Outcome::Fail) => "refused",
        (OperationRole::Witness, _) => "proof",
        (OperationRole::Context, _) => "context",
    }
}

/// Returns the tooltip of an operation's box.
fn operation_tooltip(history: &History, op_box: &DiagramOperationBox<'_>, row: &str) -> String {
    let operation = op_box.operation;
    let returned = operation.returned_ns().map_or_else(
        || "outcome unknown".to_owned(),
        |time_ns| format!("returned {}", history.format_time(time_ns, 9)),
    );
    let after = op_box
        .full_value
        .as_deref()
        .map_or_else(String::new, |value| format!(", value {}", truncate_long(value)));
    let lines = operation.complete_line().map_or_else(String::new, |line| format!(", {line}"));
    format!(
        "{}, {row}: invoked {}, {returned}{after}; history lines {}{lines}",
        op_box.label,
        history.format_time(operation.invoked_ns, 9),
        operation.invoke_line()
    )
}
