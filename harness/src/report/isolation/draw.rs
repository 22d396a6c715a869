//! Draws an isolation violation as a column of transactions with arrows for their dependencies.
//! The arrows are on the left, where a narrow screen shows them without scrolling.

use maud::html;
use squall_checker::history::operation::Outcome;
use squall_checker::transactions::IsolationViolation;

use crate::report::svg::{CHAR_PX, SMALL_CHAR_PX, SvgDrawing, coord, path, rounded_rect, text};
use crate::report::witness::short_text::{truncate_long, width_in_columns};

/// Height of a transaction's box; `ROW_PX` is the distance between rows.
const BOX_PX: f64 = 26.0;
const ROW_PX: f64 = 44.0;

/// Margin around the diagram, in pixels.
const MARGIN_PX: f64 = 12.0;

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
    let middle = |row: usize| MARGIN_PX + ROW_PX * row as f64 + BOX_PX / 2.0;
    // Two arrows between the same rows must not hide each other.
    let bulge = |from: usize, to: usize| {
        BULGE_PX * from.abs_diff(to) as f64 + if from < to { 6.0 } else { 34.0 }
    };
    // A Bézier curve extends three quarters of the way to its control points.
    let reach = |from, to| 0.75 * bulge(from, to) + 4.0;
    let widest = violation.arrows.iter().map(|(from, to, _)| reach(*from, *to)).reduce(f64::max);
    let left = widest.map_or(MARGIN_PX, |widest| widest + 3.0 * SMALL_CHAR_PX);
    let arrow = |(number, &(from, to, _)): (usize, &(usize, usize, String))| {
        // An arrow leaves below the middle of a box and arrives above it, so ends never meet.
        let (y0, y1) = (middle(from) + 6.0, middle(to) - 6.0);
        let control = coord(left - bulge(from, to));
        let line = format!(
            "M{} {}C{control} {} {control} {} {} {}",
            coord(left),
            coord(y0),
            coord(y0),
            coord(y1),
            coord(left - 7.0),
            coord(y1)
        );
        let tip = format!("M{} {}l-8 -4v8z", coord(left), coord(y1));
        html! {
            (path(&line, "mark"))
            (path(&tip, "tip-wrong"))
            (text(left - reach(from, to), (y0 + y1) / 2.0 + 4.0, "end", "small", &number.to_string()))
        }
    };
    let marks = html! {
        @for (row, (label, shown)) in labels.iter().zip(&violation.transactions).enumerate() {
            @let class = match shown.transaction.outcome {
                Outcome::Ok => "proof",
                Outcome::Fail => "refused",
                Outcome::Unknown => "open",
            };
            (rounded_rect([left, middle(row) - BOX_PX / 2.0, width, BOX_PX], 4.0, class))
            (text(left + 10.0, middle(row) + 4.0, "start", "label", label))
        }
        @for numbered in (1..).zip(&violation.arrows) { (arrow(numbered)) }
    };
    SvgDrawing {
        width: left + width + MARGIN_PX,
        height: MARGIN_PX + ROW_PX * labels.len() as f64,
        name,
        elements: marks,
    }
}
