//! Builds the text that accompanies the space-time diagram: the violation, the legend and a table
//! of the events.

use maud::{Html, html};
use squall_checker::check::RuleFinding;
use squall_checker::trace::neighbourhood::DiagramEvent;

use super::draw::format_signed_time;
use super::labels::is_send_or_receive;
use super::layout::{MessageDelivery, SpacetimeLayout, lane_name};
use crate::report::page::{ViolationFigure, html_table, render_legend, text_cells, to_sentence};
use crate::report::svg::SvgDrawing;
use crate::report::witness::short_text::truncate_long;
use crate::support::console::formatting::{plural, truncate_chars};

/// Maximum length, in characters, of one line in the explanation of a violation. Longer lines are
/// truncated.
const LINE_CHARS_MAX: usize = 2_000;

/// Combines the diagram with its explanation, legend and event tables.
pub(super) fn build_figure(
    finding: &RuleFinding,
    layout: &SpacetimeLayout<'_>,
    drawing: SvgDrawing,
) -> ViolationFigure {
    // The first line states the rule; the others start with a node name, which is not capitalised.
    let explanation = finding.evidence.iter().enumerate().map(|(index, line)| {
        let line = truncate_chars(line, LINE_CHARS_MAX);
        if index == 0 { to_sentence(&line) } else { line }
    });
    let event_count = plural(layout.points.len() as u64, "event");
    ViolationFigure {
        title: format!("{} is violated", truncate_long(finding.rule.as_str())),
        heading: format!("{}: {}", finding.rule, truncate_chars(&finding.message, LINE_CHARS_MAX)),
        explanation: explanation.collect(),
        drawing,
        legend: html! { (diagram_legend(layout)) p.note { (how_to_read_note(layout)) } },
        evidence: html! {
            h3 { "Events that violate the rule" }
            (event_table(layout, |event| event.breaks))
            details {
                summary { "All " (event_count) " in the diagram" } (event_table(layout, |_| true))
            }
        },
    }
}

fn diagram_legend(layout: &SpacetimeLayout<'_>) -> Html {
    let events = &layout.neighbourhood.events;
    let has =
        |delivery: MessageDelivery| layout.arrows.iter().any(|arrow| arrow.delivery == delivery);
    render_legend(&[
        (events.iter().any(|event| event.breaks), "✕ large red diamond: violates the rule"),
        (
            events.iter().any(|event| !is_send_or_receive(&event.kind)),
            "◇ a local event on the node",
        ),
        (has(MessageDelivery::Received), "→ a message, from send to receive"),
        (
            has(MessageDelivery::Lost),
            "dashed, ending in ✕: not received within the diagram (lost or still in transit)",
        ),
        (
            has(MessageDelivery::Unknown),
            "—○ delivery unknown: sent before the receiver's first event in the diagram",
        ),
        (has(MessageDelivery::SentEarlier), "○→ sent before the diagram starts"),
        (
            layout.violation_range().is_some(),
            "shaded: from the first to the last event of the violation",
        ),
        (true, "a label such as “7 t3” means the log entry at index 7, from term 3"),
    ])
}

fn how_to_read_note(layout: &SpacetimeLayout<'_>) -> String {
    let mut text =
        "Causes are drawn to the left of their effects. Distances are not to scale; the axis \
         shows the nodes' clock times."
            .to_owned();
    let n_backwards = layout.arrows.iter().filter(|arrow| arrow.is_backwards).count();
    if n_backwards > 0 {
        text += &format!(
            " {} received before being sent: one of the traces is corrupt.",
            plural(n_backwards as u64, "message")
        );
    }
    text
}

fn event_table(layout: &SpacetimeLayout<'_>, include: impl Fn(&DiagramEvent) -> bool) -> Html {
    let rows = layout.neighbourhood.events.iter().filter(|event| include(event)).map(|event| {
        let text = truncate_chars(&event.text, LINE_CHARS_MAX);
        let texts = [
            format_signed_time(event.time_ns, 6),
            layout.neighbourhood.lanes.get(event.lane).map_or_else(|| "-".to_owned(), lane_name),
            if event.breaks { format!("✕ {text}") } else { text },
            event.line.to_string(),
            event.lamport.to_string(),
        ];
        (text_cells(texts), event.breaks)
    });
    html_table(["time", "node", "event", "trace line", "Lamport timestamp"], rows)
}
