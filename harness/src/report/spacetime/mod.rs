//! Draws a space-time (Lamport) diagram of the events and messages around a trace rule violation,
//! for `spacetime.svg` and `spacetime.html`.
//!
//! As in [`super::witness`], rendering is a pure function that uses no clock, file or font. The
//! checker keeps about thirty events per node, so the diagram's size does not depend on the length
//! of the run. [`layout`] positions the elements, [`labels`] places their labels, [`draw`] produces
//! the SVG, and [`page`] adds the explanation.

mod draw;
mod labels;
mod layout;
mod page;
#[cfg(test)]
mod tests;

use maud::html;
use squall_checker::check::RuleFinding;
use squall_checker::history::mark::HistoryHeader;
use squall_checker::verdict::Verdict;

use self::layout::SpacetimeLayout;
use super::page::{ViolationFigure, breadcrumb};
use crate::results::DiagramFiles;

/// Renders the space-time diagram as standalone files. It shows the first of `findings` that has
/// trace events, so `findings` must be sorted most severe first.
pub(super) fn render_diagram_files(
    header: Option<&HistoryHeader>,
    findings: &[RuleFinding],
) -> Option<DiagramFiles> {
    let run_line = header.map_or_else(|| html! {}, |header| breadcrumb(header, &[]));
    Some(violation_figure(findings)?.to_files(&run_line))
}

/// Builds the diagram and its explanation for the first violation that has trace events.
pub(super) fn violation_figure(findings: &[RuleFinding]) -> Option<ViolationFigure> {
    let violations = findings.iter().filter(|finding| finding.verdict == Verdict::Invalid);
    violations.into_iter().find_map(|finding| {
        let neighbourhood = finding
            .neighbourhood
            .as_ref()
            .filter(|neighbourhood| !neighbourhood.events.is_empty())?;
        let layout = SpacetimeLayout::new(neighbourhood);
        Some(page::build_figure(finding, &layout, draw::draw_diagram(&layout, finding)))
    })
}
