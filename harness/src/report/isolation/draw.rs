//! Draws an isolation violation as a column of transactions with arrows for their dependencies.

use maud::html;
use squall_checker::transactions::IsolationViolation;

use crate::report::svg::{CHAR_PX, SMALL_CHAR_PX, SvgDrawing, coord, path, rounded_rect, text};
use crate::report::witness::short_text::{truncate_long, width_in_columns};

/// Height of a transaction's box; `ROW_PX` is the distance between rows.
const BOX_PX: f64 = 26.0;
const ROW_PX: f64 = 44.0;

/// Margin to the left of the transaction boxes, in pixels.
const LEFT_PX: f64 = 12.0;
const TOP_PX: f64 = 12.0;

/// Horizontal bulge of an arrow per row that it spans.
const BULGE_PX: f64 = 26.0;

/// Draws the dependency diagram. `name` is its accessible name, for screen readers.
pub(super) fn draw_violation(violation: &IsolationViolation, name: String) -> SvgDrawing {
    let labels: Vec<String> = (1..)
        .zip(&violation.transactions)
        .map(|(number, shown)| format!("T{number}  {}", truncate_long(&shown.text)))
        .collect();
    let longest = labels.iter().map(|label| width_in_columns(label)).fold(0.0, f64::max);
    let width = longest * CHAR_PX + 20.0;
    let right = LEFT_PX + width;
    let middle = |row: usize| TOP_PX + ROW_PX * row as f64 + BOX_PX / 2.0;
    let n_rows = labels.len();
    let arrow = |(number, (from, to, _)): (usize, &(usize, usize, String))| {
        // Two arrows between the same rows must not hide each other.
        let offset = if from < to { -5.0 } else { 5.0 };
        let (y0, y1) = (middle(*from) + offset, middle(*to) + offset);
        let bulge =
            right + BULGE_PX * from.abs_diff(*to) as f64 + if from < to { 6.0 } else { 24.0 };
        let line = format!(
            "M{} {}C{} {} {} {} {} {}",
            coord(right),
            coord(y0),
            coord(bulge),
            coord(y0),
            coord(bulge),
            coord(y1),
            coord(right + 7.0),
            coord(y1)
        );
        let tip = format!("M{} {}l8 -4v8z", coord(right), coord(y1));
        // The Bézier curve extends three quarters of the way to its control points.
        let x = right + 0.75 * (bulge - right) + 4.0;
        html! {
            (path(&line, "mark"))
            (path(&tip, "tip-wrong"))
            (text(x, (y0 + y1) / 2.0 + 4.0, "start", "small", &number.to_string()))
        }
    };
    let marks = html! {
        @for (row, label) in labels.iter().enumerate() {
            (rounded_rect([LEFT_PX, middle(row) - BOX_PX / 2.0, width, BOX_PX], 4.0, "proof"))
            (text(LEFT_PX + 10.0, middle(row) + 4.0, "start", "label", label))
        }
        @for numbered in (1..).zip(&violation.arrows) { (arrow(numbered)) }
    };
    let bulge = BULGE_PX * n_rows as f64 + 24.0 + 3.0 * SMALL_CHAR_PX;
    SvgDrawing {
        width: right + bulge,
        height: TOP_PX + ROW_PX * n_rows as f64,
        name,
        elements: marks,
    }
}
