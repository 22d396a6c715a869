//! Draws a witness as a diagram, for `witness.svg` and `witness.html`.
//!
//! Rendering is a pure function that uses no clock, file or font. The diagram shows at most about
//! twenty operations besides the witness, in twelve rows, so its size does not depend on the
//! history's. [`content`] selects the operations, [`linearize`] and [`conflict`] explain the
//! violation, [`layout`] positions everything, [`draw`] produces the SVG, and [`page`] adds the
//! text.
//!
//! Only the witness's operations are needed, plus the failing operation for objects other than
//! registers, so this works for a witness from any algorithm.

mod arrange;
mod conflict;
mod draw;
mod labels;
mod layout;
mod page;
mod scene;
#[cfg(test)]
mod tests;
pub(super) mod transactions;
pub(super) mod words;

use crate::results::Picture;
use maud::html;
use squall_checker::history::History;
use squall_checker::history::operation::{Function, Operation};
use squall_checker::linearizability::Witness;

use self::scene::Candidates;
use super::page::{Exhibit, crumb};
use super::words::plural;

impl Picture {
    /// Draws `witness`. Returns `None` if its operations are not in `history`.
    pub fn of(history: &History, witness: &Witness) -> Option<Picture> {
        let operations = plural(history.operations.len() as u64, "operation");
        let run = history.header.as_ref().map(|header| crumb(header, &[operations]));
        Some(exhibit(history, witness)?.picture(&run.unwrap_or_else(|| html! {})))
    }
}

/// Describes an operation and its result, such as `write 7` or `read → 7`.
pub(super) fn told(history: &History, operation: &Operation) -> String {
    match operation.f {
        Function::Other(_) => labels::general(history, operation, None),
        _ => labels::label(history, operation, scene::Part::Proof),
    }
}

/// The operation of a witness that cannot be linearized, and the operation that it contradicts.
#[derive(Debug, Clone, Copy)]
pub(super) struct Clash<'a> {
    pub(super) impossible: &'a Operation,
    /// The operation whose value should have been observed instead, if it is known.
    pub(super) against: Option<&'a Operation>,
    /// Times of the first and the last of the contradicting events.
    pub(super) span_ns: (u64, u64),
}

/// Finds the witness's failing operation. Returns `None` if no single removal makes it
/// linearizable.
pub(super) fn clash<'a>(history: &'a History, witness: &Witness) -> Option<Clash<'a>> {
    let (proof, conflict) = scene::proof(history, witness)?;
    let conflict = conflict?;
    let impossible = proof[conflict.impossible];
    let returned_ns = impossible.returned_ns().unwrap_or(impossible.invoked_ns);
    let (from_ns, to_ns) = conflict.zone_ns.unwrap_or((impossible.invoked_ns, returned_ns));
    Some(Clash {
        impossible,
        against: conflict.against.map(|place| proof[place]),
        span_ns: (from_ns.min(impossible.invoked_ns), to_ns.max(returned_ns)),
    })
}

/// Builds the diagram of a witness with its explanation. Returns `None` if its operations are not
/// in `history`.
pub(super) fn exhibit(history: &History, witness: &Witness) -> Option<Exhibit> {
    let candidates = Candidates::of(history, witness)?;
    let (scene, layout) = layout::fit(&candidates);
    let name = format!("{} {}: {}", witness.key_name(), witness.verb(), witness.sentence);
    let drawing = draw::drawing(&scene, &layout, name);
    Some(page::exhibit(history, witness, &scene, &layout, drawing))
}
