//! Draws an isolation violation as a column of transactions with arrows for their dependencies.
//! The arrows are on the left, where a narrow screen shows them without scrolling.

use maud::html;
use squall_checker::history::operation::Outcome;
use squall_checker::transactions::{IsolationViolation, WitnessTransaction};

use crate::report::svg::{CHAR_PX, SMALL_CHAR_PX, SvgDrawing, coord, path, rounded_rect, text};
use crate::report::witness::short_text::width_in_columns;
use crate::support::console::formatting::{escape_text, plural, truncate_chars};

/// Height of a transaction's box; `ROW_PX` is the distance between rows.
const BOX_PX: f64 = 26.0;
const ROW_PX: f64 = 44.0;

/// What each further line adds to a box.
const LINE_PX: f64 = 18.0;

/// Margin around the diagram, in pixels.
const MARGIN_PX: f64 = 12.0;

/// Horizontal bulge of an arrow per row that it spans.
const BULGE_PX: f64 = 26.0;

/// Width at which the operations of a transaction wrap, and the most lines that they get.
const LINE_CHARS: usize = 100;
const LINES_MAX: usize = 40;

/// Returns the lines of a transaction: one for each SQL statement, or else its wrapped operations.
pub(super) fn text_lines(
    violation: &IsolationViolation,
    shown: &WitnessTransaction,
) -> Vec<String> {
    if violation.is_sql() {
        return shown.text.lines().map(escape_text).collect();
    }
    let mut lines = vec![String::new()];
    for part in escape_text(&shown.text).split_inclusive(", ") {
        let part = truncate_chars(part, LINE_CHARS);
        match lines.last_mut() {
            Some(last) if last.chars().count() + part.chars().count() <= LINE_CHARS => {
                *last += &part
            }
            _ => lines.push(part),
        }
    }
    if lines.len() > LINES_MAX {
        let n_omitted = lines.len() - LINES_MAX;
        let note = format!("… {} …", plural(n_omitted as u64, "line"));
        lines.splice(LINES_MAX / 2..LINES_MAX / 2 + n_omitted, [note]);
    }
    lines
}

/// Draws the dependency diagram. `name` is its accessible name, for screen readers.
pub(super) fn draw_violation(violation: &IsolationViolation, name: String) -> SvgDrawing {
    let labels: Vec<Vec<String>> =
        violation.transactions.iter().map(|shown| text_lines(violation, shown)).collect();
    let name_columns = format!("T{}  ", labels.len()).len() as f64;
    let longest = labels.iter().flatten().map(|line| width_in_columns(line)).fold(0.0, f64::max);
    let width = (name_columns + longest) * CHAR_PX + 20.0;
    let extra = |row: usize| LINE_PX * labels[row].len().saturating_sub(1) as f64;
    let top = |row: usize| MARGIN_PX + (0..row).map(|above| ROW_PX + extra(above)).sum::<f64>();
    let middle = |row: usize| top(row) + (BOX_PX + extra(row)) / 2.0;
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
        @for (row, (lines, shown)) in labels.iter().zip(&violation.transactions).enumerate() {
            @let class = match shown.transaction.outcome {
                Outcome::Ok => "proof",
                Outcome::Fail => "refused",
                Outcome::Unknown => "open",
            };
            (rounded_rect([left, top(row), width, BOX_PX + extra(row)], 4.0, class))
            @let baseline = |line: usize| top(row) + BOX_PX / 2.0 + 4.0 + LINE_PX * line as f64;
            (text(left + 10.0, baseline(0), "start", "label", &format!("T{}", row + 1)))
            @for (index, line) in lines.iter().enumerate() {
                (text(left + 10.0 + name_columns * CHAR_PX, baseline(index), "start", "label", line))
            }
        }
        @for numbered in (1..).zip(&violation.arrows) { (arrow(numbered)) }
    };
    SvgDrawing { width: left + width + MARGIN_PX, height: top(labels.len()), name, elements: marks }
}
