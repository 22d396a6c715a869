//! Builds the text that accompanies the space-time diagram: the violation, the legend and a table
//! of the events.

use maud::{Markup, html};
use squall_checker::judge::RuleFinding;
use squall_checker::trace::neighbourhood::NeighbourEvent;

use super::arrange::{Arranged, Fate, lane_name};
use super::draw::at;
use super::labels::is_end;
use crate::report::page::{Exhibit, cells, legend, sentence, table};
use crate::report::svg::Drawing;
use crate::report::witness::words::long;
use crate::report::words::{plural, shortened};

/// Longest line of evidence on the page, in characters.
const LINE_CHARS_MAX: usize = 2_000;

/// Combines the diagram with its explanation, legend and event tables.
pub(super) fn exhibit(finding: &RuleFinding, arranged: &Arranged<'_>, drawing: Drawing) -> Exhibit {
    // The first line states the rule; the others start with a node name, which is not capitalised.
    let why = finding.evidence.iter().enumerate().map(|(place, line)| {
        let line = shortened(line, LINE_CHARS_MAX);
        if place == 0 { sentence(&line) } else { line }
    });
    let all = plural(arranged.points.len() as u64, "event");
    Exhibit {
        title: format!("{} is violated", long(&finding.rule)),
        heading: format!("{}: {}", finding.rule, shortened(&finding.message, LINE_CHARS_MAX)),
        why: why.collect(),
        drawing,
        signs: html! { (signs(arranged)) p.note { (note(arranged)) } },
        evidence: html! {
            h3 { "Events that violate the rule" }
            (events(arranged, |event| event.breaks))
            details { summary { "All " (all) " in the diagram" } (events(arranged, |_| true)) }
        },
    }
}

fn signs(arranged: &Arranged<'_>) -> Markup {
    let events = &arranged.around.events;
    let has = |fate: Fate| arranged.arrows.iter().any(|arrow| arrow.fate == fate);
    legend(&[
        (events.iter().any(|event| event.breaks), "✕ large red diamond: violates the rule"),
        (events.iter().any(|event| !is_end(&event.kind)), "◇ a local event on the node"),
        (has(Fate::Received), "→ a message, from send to receive"),
        (
            has(Fate::Lost),
            "dashed, ending in ✕: not received within the diagram (lost or still in transit)",
        ),
        (
            has(Fate::Unseen),
            "—○ delivery unknown: sent before the receiver's first event in the diagram",
        ),
        (has(Fate::Earlier), "○→ sent before the diagram starts"),
        (arranged.zone().is_some(), "shaded: from the first to the last event of the violation"),
        (true, "a label such as “7 t3” means the log entry at index 7, from term 3"),
    ])
}

fn note(arranged: &Arranged<'_>) -> String {
    let mut text =
        "Causes are drawn to the left of their effects. Distances are not to scale; the axis \
         shows the nodes' clock times."
            .to_owned();
    let falling = arranged.arrows.iter().filter(|arrow| arrow.falls).count();
    if falling > 0 {
        text += &format!(
            " {} received before being sent: one of the traces is corrupt.",
            plural(falling as u64, "message")
        );
    }
    text
}

fn events(arranged: &Arranged<'_>, is_in: impl Fn(&NeighbourEvent) -> bool) -> Markup {
    let rows = arranged.around.events.iter().filter(|event| is_in(event)).map(|event| {
        let text = shortened(&event.text, LINE_CHARS_MAX);
        let texts = [
            at(event.time_ns, 6),
            arranged.around.lanes.get(event.lane).map_or_else(|| "-".to_owned(), lane_name),
            if event.breaks { format!("✕ {text}") } else { text },
            event.line.to_string(),
            event.lamport.to_string(),
        ];
        (cells(texts), event.breaks)
    });
    table(["time", "node", "event", "trace line", "Lamport timestamp"], rows)
}
