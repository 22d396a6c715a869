//! Draws a space-time (Lamport) diagram of the events and messages around a trace rule violation,
//! for `spacetime.svg` and `spacetime.html`.
//!
//! As in [`super::witness`], rendering is a pure function that uses no clock, file or font. The
//! checker keeps about thirty events per node, so the diagram's size does not depend on the length
//! of the run. [`layout`] positions the elements, [`labels`] places their labels, [`draw`] produces
//! the SVG, and [`page`] adds the explanation.

mod arrange;
mod draw;
mod labels;
mod page;
#[cfg(test)]
mod tests;

use maud::html;
use squall_checker::history::mark::Header;
use squall_checker::judge::RuleFinding;
use squall_checker::verdict::Verdict;

use self::arrange::Arranged;
use super::page::{Exhibit, crumb};
use crate::results::Picture;

/// Renders the diagram files for the most severe violation that has trace events. `findings` must
/// be sorted most severe first.
pub(super) fn picture(header: Option<&Header>, findings: &[RuleFinding]) -> Option<Picture> {
    let run = header.map_or_else(|| html! {}, |header| crumb(header, &[]));
    Some(exhibit(findings)?.picture(&run))
}

/// Builds the diagram and its explanation for the first violation that has trace events.
pub(super) fn exhibit(findings: &[RuleFinding]) -> Option<Exhibit> {
    let broken = findings.iter().filter(|finding| finding.verdict == Verdict::Invalid);
    broken.into_iter().find_map(|finding| {
        let around = finding.neighbourhood.as_ref().filter(|around| !around.events.is_empty())?;
        let arranged = Arranged::of(around);
        Some(page::exhibit(finding, &arranged, draw::drawing(&arranged, finding)))
    })
}
