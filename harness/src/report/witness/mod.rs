//! Draws a witness as a diagram, for `witness.svg` and `witness.html`.
//!
//! Rendering is a pure function that uses no clock, file or font. The diagram shows at most about
//! twenty operations besides the witness, in twelve rows, so its size does not depend on the
//! history's. `content` selects the operations, `linearize` and `conflict` explain the
//! violation, `layout` positions everything, `draw` produces the SVG, and `page` adds the
//! text.
//!
//! Only the witness's operations are needed, plus the failing operation for objects other than
//! registers, so this works for a witness from any algorithm.

mod conflict;
mod content;
mod draw;
pub(super) mod files;
mod labels;
mod layout;
mod linearize;
mod page;
pub(super) mod short_text;
pub(super) mod sql_script;
#[cfg(test)]
mod tests;

use crate::results::DiagramFiles;
use maud::html;
use squall_checker::history::History;
use squall_checker::history::operation::{OpFunction, Operation};
use squall_checker::linearizability::LinearizabilityWitness;

use self::content::DiagramCandidates;
use super::page::{ViolationFigure, breadcrumb};
use crate::support::console::formatting::plural;

impl DiagramFiles {
    /// Draws `witness`. Returns `None` if its operations are not in `history`.
    pub(crate) fn from_witness(
        history: &History,
        witness: &LinearizabilityWitness,
    ) -> Option<DiagramFiles> {
        let operations = plural(history.operations.len() as u64, "operation");
        let run = history.header.as_ref().map(|header| breadcrumb(header, &[operations]));
        Some(witness_figure(history, witness)?.to_files(&run.unwrap_or_else(|| html! {})))
    }
}

/// Describes an operation and its result, such as `write 7` or `read → 7`.
pub(super) fn describe_operation(history: &History, operation: &Operation) -> String {
    match operation.f {
        OpFunction::Other(_) => labels::generic_label(history, operation, None),
        _ => labels::register_label(history, operation, content::OperationRole::Witness),
    }
}

/// The operation of a witness that cannot be linearized, and the operation that it contradicts.
#[derive(Debug, Clone, Copy)]
pub(super) struct ConflictingOperations<'a> {
    pub(super) impossible: &'a Operation,
    /// The operation whose value should have been observed instead, if it is known.
    pub(super) contradicted: Option<&'a Operation>,
    /// Times of the first and the last of the contradicting events.
    pub(super) span_ns: (u64, u64),
}

/// Finds the operation that makes the witness non-linearizable, and the operation that it
/// contradicts. Returns `None` if no single operation is to blame.
pub(super) fn find_conflicting_operations<'a>(
    history: &'a History,
    witness: &LinearizabilityWitness,
) -> Option<ConflictingOperations<'a>> {
    let (operations, conflict) = content::look_up_witness_operations(history, witness)?;
    let conflict = conflict?;
    let impossible = operations[conflict.impossible];
    let returned_ns = impossible.returned_ns().unwrap_or(impossible.invoked_ns);
    let (from_ns, to_ns) = conflict.gap_ns.unwrap_or((impossible.invoked_ns, returned_ns));
    Some(ConflictingOperations {
        impossible,
        contradicted: conflict.contradicted.map(|index| operations[index]),
        span_ns: (from_ns.min(impossible.invoked_ns), to_ns.max(returned_ns)),
    })
}

/// Builds the diagram of a witness with its explanation. Returns `None` if its operations are not
/// in `history`.
pub(super) fn witness_figure(
    history: &History,
    witness: &LinearizabilityWitness,
) -> Option<ViolationFigure> {
    let candidates = DiagramCandidates::new(history, witness)?;
    let (content, layout) = layout::fit_to_width(&candidates);
    let name =
        format!("{} {}: {}", witness.key_name(), witness.violation_phrase(), witness.sentence);
    let drawing = draw::draw_witness(&content, &layout, name);
    Some(page::build_figure(history, witness, &content, &layout, drawing))
}
