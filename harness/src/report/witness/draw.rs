//! Draws a laid-out witness diagram as SVG.

use std::collections::BTreeSet;

use maud::{Markup, html};
use squall_checker::history::History;
use squall_checker::history::operation::Outcome;
use squall_checker::seconds::digits_of;
use squall_checker::sorting;

use super::layout::{BOX_PX, Break, FAULTS_PX, LANE_PX, Layout, ROW_PX, ribbon_name};
use super::scene::{Fault, Part, Scene, Shown};
use super::words::{columns, duration, long, value};
use crate::report::svg::{CHAR_PX, Drawing, SMALL_PX, circle, line, n, path, rect, rounded, text};
use crate::report::tokens::fault_token;
use crate::report::words::plural;

/// Top and height of the ribbon, the strip above the rows that shows the register's value over
/// time.
const RIBBON_PX: (f64, f64) = (8.0, 22.0);
/// Minimum distance between two time labels on the axis.
const TIMES_APART_PX: f64 = 72.0;

/// Draws the witness diagram. `name` is its accessible name, for screen readers.
pub(super) fn drawing(scene: &Scene<'_>, layout: &Layout, name: String) -> Drawing {
    let canvas = Canvas { scene, layout };
    let marks = html! {
        (canvas.faults())
        (canvas.rows())
        (canvas.zone())
        (canvas.breaks())
        (canvas.ties())
        (canvas.fault_names())
        @for place in 0..scene.shown.len() { (canvas.operation(place)) }
        (canvas.points())
        (canvas.verdict())
        (canvas.ribbon())
        (canvas.axis())
    };
    Drawing { width: layout.width, height: layout.height, name, marks }
}

struct Canvas<'a> {
    scene: &'a Scene<'a>,
    layout: &'a Layout,
}

impl Canvas<'_> {
    /// Draws each fault as a bar above the rows and a tint behind them.
    fn faults(&self) -> Markup {
        let right = self.layout.span().1;
        let bar = |(lane, fault): (usize, &Fault)| {
            let x0 = self.fault_begin(fault);
            let x1 = match fault.to_ns {
                Some(to_ns) if to_ns <= self.scene.to_ns => self.layout.x(to_ns),
                _ => right,
            };
            let class = fault_token(&fault.kind);
            let y = FAULTS_PX + LANE_PX * lane as f64;
            html! {
                g.shade { (rect(x0, y, x1 - x0, self.layout.bottom - y, class)) }
                g.bar { (rounded([x0, y, x1 - x0, 4.0], 2.0, class)) }
            }
        };
        html! { @for fault in self.scene.faults.iter().enumerate() { (bar(fault)) } }
    }

    /// Draws the fault labels on opaque backgrounds, because connector lines pass through them.
    fn fault_names(&self) -> Markup {
        let (left, right) = self.layout.span();
        let name = |(lane, fault): (usize, &Fault)| {
            let y = FAULTS_PX + LANE_PX * lane as f64 + 15.5;
            let width = columns(&fault.label) * SMALL_PX;
            // Place the label at the start of the bar, or further left if it would not fit.
            let x = (self.fault_begin(fault) + 4.0).min(right - width).max(left);
            let class = format!("tiny {}", fault_token(&fault.kind));
            html! {
                (rect(x - 2.0, y - 9.5, width + 4.0, 12.0, "gap"))
                (text(x, y, "start", &class, &fault.label))
            }
        };
        html! { @for fault in self.scene.faults.iter().enumerate() { (name(fault)) } }
    }

    fn fault_begin(&self, fault: &Fault) -> f64 {
        if fault.from_ns < self.scene.from_ns {
            self.layout.span().0 - 8.0
        } else {
            self.layout.x(fault.from_ns)
        }
    }

    fn rows(&self) -> Markup {
        let (left, right) = self.layout.span();
        html! {
            @for (row, name) in self.scene.rows.iter().enumerate() {
                @let y = self.layout.y(row);
                g {
                    (line(left - 8.0, y, right, y, "row"))
                    (text(left - 18.0, y + 4.0, "end", "quiet", name))
                }
            }
        }
    }

    fn zone(&self) -> Markup {
        let Some((x0, x1)) = self.zone_edges() else { return html! {} };
        let (top, bottom) = (self.layout.top - 2.0, self.layout.bottom);
        html! {
            (rect(x0, top, x1 - x0, bottom - top, "zone"))
            @for x in [x0, x1] { (line(x, top, x, bottom, "edge")) }
        }
    }

    fn zone_edges(&self) -> Option<(f64, f64)> {
        let (from_ns, to_ns) = self.scene.conflict.as_ref()?.zone_ns?;
        Some((self.layout.x(from_ns), self.layout.x(to_ns)))
    }

    /// Draws a pair of zigzags through all rows wherever time or operations are omitted.
    fn breaks(&self) -> Markup {
        let (top, bottom) = (self.layout.top - 2.0, self.layout.bottom);
        html! {
            @for stretch in &self.layout.breaks {
                (rect(stretch.x - 5.0, top, 10.0, bottom - top, "gap"))
                @for dx in [-5.0, 5.0] { (zigzag(stretch.x + dx, top, bottom)) }
            }
        }
    }

    /// Connects each linearization point to the ribbon. Drawn below the boxes so as not to cross
    /// text.
    fn ties(&self) -> Markup {
        let bottom = RIBBON_PX.0 + RIBBON_PX.1;
        html! {
            @for (place, x) in self.placed() {
                (line(x, bottom, x, self.box_top(place), "tie"))
            }
        }
    }

    fn points(&self) -> Markup {
        let radius = |place: usize| match self.scene.shown[place].part {
            Part::Context => 3.2,
            _ => 4.6,
        };
        html! {
            @for (place, x) in self.placed() {
                (circle(x, self.box_top(place), radius(place), "point"))
            }
        }
    }

    fn box_top(&self, place: usize) -> f64 {
        self.layout.y(self.scene.shown[place].row) - BOX_PX / 2.0
    }

    /// Returns the index of each linearized operation and the x coordinate of its linearization
    /// point.
    fn placed(&self) -> impl Iterator<Item = (usize, f64)> {
        self.scene.order.iter().copied().zip(self.layout.points.iter().copied())
    }

    fn operation(&self, place: usize) -> Markup {
        let shown = &self.scene.shown[place];
        let (x0, x1) = self.layout.edges(self.scene, place);
        let y = self.layout.y(shown.row);
        // Keep an instantaneous operation visible.
        let width = (x1 - x0).max(3.0);
        let is_open = shown.operation.outcome == Outcome::Unknown;
        let (class, char_px, inset) = match shown.part {
            Part::Context => ("small", SMALL_PX, 8.0),
            Part::Impossible => ("wrong", CHAR_PX, 10.0),
            Part::Proof => ("strong", CHAR_PX, 10.0),
        };
        html! {
            g id=(format!("op{}", shown.operation.invoke_line())) {
                title { (title(self.scene.history, shown, &self.scene.rows[shown.row])) }
                (rounded([x0, y - BOX_PX / 2.0, width, BOX_PX], 5.0, box_class(shown)))
                @if is_open { (path(&format!("M{} {}l-9 -6v12z", n(x1 + 1.0), n(y)), "arrow")) }
                @if columns(&shown.label) * char_px + inset <= width + 1.0 {
                    (text(x0 + inset, y + 4.3, "start", class, &shown.label))
                }
            }
        }
    }

    /// Marks the operation that cannot be linearized with a cross and the reason.
    fn verdict(&self) -> Markup {
        let Some(conflict) = &self.scene.conflict else { return html! {} };
        let (bad, sentence) = (conflict.impossible, conflict.sentence.as_str());
        let row = self.scene.shown[bad].row;
        let (x0, x1) = self.layout.edges(self.scene, bad);
        let (middle, y) = ((x0 + x1) / 2.0, self.layout.y(row));
        let cross =
            format!("M{} {}l10 10m0 -10l-10 10", n(middle - 5.0), n(y - BOX_PX / 2.0 - 5.0));
        let width = columns(sentence) * CHAR_PX;
        let Some((z0, z1)) = self.zone_edges() else {
            let (left, right) = self.layout.span();
            let x = middle.min(right - width / 2.0).max(left + width / 2.0);
            return html! {
                (path(&cross, "cross"))
                (text(x, y + 28.0, "middle", "wrong", sentence))
            };
        };
        let is_free = (0..self.scene.shown.len()).all(|place| {
            let (a, b) = self.layout.edges(self.scene, place);
            self.scene.shown[place].row != row || place == bad || b <= z0 || a >= z1
        });
        let baseline = if is_free { y - 4.0 } else { y + 28.0 };
        let left = (z0 + z1 - width) / 2.0 - 2.0;
        html! {
            (path(&cross, "cross"))
            // The text needs an opaque background, because connectors from lower rows pass here.
            (rect(left, baseline - 11.0, width + 4.0, 14.5, "plate"))
            (text((z0 + z1) / 2.0, baseline, "middle", "wrong", sentence))
            @if is_free { (double_arrow(z0 + 3.0, z1 - 3.0, y + 7.0)) }
        }
    }

    /// Draws the strip that shows the register's value between linearization points.
    fn ribbon(&self) -> Markup {
        let (left, right) = self.layout.span();
        let (top, height) = RIBBON_PX;
        let mut states: Vec<(f64, &Shown<'_>)> = Vec::new();
        for (place, x) in self.placed() {
            let shown = &self.scene.shown[place];
            if shown.writes {
                states.push((x, shown));
            } else if states.is_empty() {
                // A read before any write shows the initial value.
                states.push((left - 8.0, shown));
            }
        }
        let state = |index: usize, x0: f64, shown: &Shown<'_>| {
            let x1 = states.get(index + 1).map_or(right, |(x, _)| *x - 3.0);
            let class = if shown.part == Part::Context { "context" } else { "proof" };
            let full = shown.after.as_deref().unwrap_or_default();
            let label = value(full);
            html! {
                g {
                    title { (long(full)) }
                    (rounded([x0, top, (x1 - x0).max(1.0), height], 4.0, class))
                    @if columns(&label) * CHAR_PX + 6.0 <= x1 - x0 {
                        (text((x0 + x1) / 2.0, top + 15.5, "middle", "strong", &label))
                    }
                }
            }
        };
        html! {
            (text(left - 18.0, top + 15.0, "end", "quiet", &ribbon_name(self.scene)))
            @for (index, (x0, shown)) in states.iter().enumerate() { (state(index, *x0, shown)) }
        }
    }

    fn axis(&self) -> Markup {
        let (left, right) = self.layout.span();
        let y = self.layout.bottom + 4.0;
        let moments = self.scene.shown.iter().flat_map(|shown| {
            [Some(shown.operation.invoked_ns), shown.operation.returned_ns()].into_iter().flatten()
        });
        let ticks: BTreeSet<u64> = sorting::set(moments);
        let note = "the value shown is derived only from the operations in the counterexample";
        html! {
            (line(left - 8.0, y, right, y, "axis"))
            @for x in ticks.into_iter().map(|time_ns| self.layout.x(time_ns)) {
                (line(x, y, x, y + 4.0, "axis"))
            }
            (self.times(y + 18.0))
            (self.left_out(y + 34.0))
            @if self.scene.is_witness_alone() {
                (text(left - 8.0, self.layout.height - 10.0, "start", "small", note))
            }
        }
    }

    /// Labels the times of the witness's operations where they fit, starting with the conflict's
    /// gap.
    fn times(&self, y: f64) -> Markup {
        let conflict = self.scene.conflict.as_ref();
        let mut wanted: Vec<u64> = conflict
            .and_then(|conflict| conflict.zone_ns)
            .map_or(Vec::new(), |(from_ns, to_ns)| vec![from_ns, to_ns]);
        for shown in self.scene.shown.iter().filter(|shown| shown.part != Part::Context) {
            wanted.push(shown.operation.invoked_ns);
            wanted.extend(shown.operation.returned_ns());
        }
        let digits = digits_of(&wanted);
        let moment = |time_ns: u64| self.scene.history.moment(time_ns, digits);
        let apart = TIMES_APART_PX.max(columns(&moment(self.scene.to_ns)) * SMALL_PX + 10.0);
        let mut taken: Vec<f64> = Vec::new();
        wanted.retain(|&time_ns| {
            let x = self.layout.x(time_ns);
            let is_free = taken.iter().all(|other| (other - x).abs() >= apart);
            taken.extend(is_free.then_some(x));
            is_free
        });
        html! {
            @for (x, time_ns) in taken.into_iter().zip(wanted) {
                @let x = x.min(self.layout.width - apart / 2.0);
                (text(x, y, "middle", "small", &moment(time_ns)))
            }
        }
    }

    fn left_out(&self, y: f64) -> Markup {
        // A label that would overlap the previous one goes on the second line.
        let mut ends = [f64::MIN; 2];
        let place = |stretch: &Break| {
            let mut label = duration(stretch.time_ns);
            if stretch.hidden > 0 {
                label += &format!(", {}", plural(stretch.hidden, "operation"));
            }
            label += " omitted";
            let half = columns(&label) * SMALL_PX / 2.0;
            let x = stretch.x.max(half + 4.0).min(self.layout.width - half - 4.0);
            let line = ends.iter().position(|end| x - half > *end)?;
            ends[line] = x + half + 10.0;
            Some(text(x, y + 15.0 * line as f64, "middle", "small", &label))
        };
        html! { @for label in self.layout.breaks.iter().filter_map(place) { (label) } }
    }
}

fn double_arrow(from: f64, to: f64, y: f64) -> Markup {
    let arrow = format!(
        "M{} {y}H{}M{} {up}l-7 5l7 5M{} {up}l7 5l-7 5",
        n(from),
        n(to),
        n(from + 7.0),
        n(to - 7.0),
        y = n(y),
        up = n(y - 5.0)
    );
    path(&arrow, "mark")
}

fn zigzag(x: f64, top: f64, bottom: f64) -> Markup {
    let turns = 2 * ((bottom - top) / ROW_PX * 2.0).ceil() as usize;
    let points: Vec<String> = (0..=turns)
        .map(|turn| {
            let side = if turn % 2 == 0 { -3.5 } else { 3.5 };
            format!("{},{}", n(x + side), n(top + (bottom - top) * turn as f64 / turns as f64))
        })
        .collect();
    html! { polyline points=(points.join(" ")) class="axis" {} }
}

fn box_class(shown: &Shown<'_>) -> &'static str {
    match (shown.part, shown.operation.outcome) {
        (Part::Impossible, _) => "bad",
        (_, Outcome::Unknown) => "open",
        (_, Outcome::Fail) => "refused",
        (Part::Proof, _) => "proof",
        (Part::Context, _) => "context",
    }
}

/// Returns the tooltip of an operation's box.
fn title(history: &History, shown: &Shown<'_>, row: &str) -> String {
    let operation = shown.operation;
    let returned = operation.returned_ns().map_or_else(
        || "outcome unknown".to_owned(),
        |time_ns| format!("returned {}", history.moment(time_ns, 9)),
    );
    let after =
        shown.full.as_deref().map_or_else(String::new, |value| format!(", value {}", long(value)));
    let lines = operation.complete_line().map_or_else(String::new, |line| format!(", {line}"));
    format!(
        "{}, {row}: invoked {}, {returned}{after}; history lines {}{lines}",
        shown.label,
        history.moment(operation.invoked_ns, 9),
        operation.invoke_line()
    )
}
