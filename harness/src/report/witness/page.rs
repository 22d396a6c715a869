//! Builds the text that accompanies the witness diagram: the explanation, the legend and a table of
//! the operations.

use maud::{Markup, html};
use squall_checker::history::History;
use squall_checker::history::operation::Outcome;
use squall_checker::linearizability::Witness;
use squall_checker::seconds::digits_of;

use super::layout::Layout;
use super::scene::{Part, Scene, Shown};
use super::words::{client, long, of_clients};
use crate::report::number_of;
use crate::report::page::{Exhibit, cells, legend, sentence, table};
use crate::report::svg::Drawing;
use crate::report::words::{count, plural};

/// Combines the diagram with its explanation, legend and operations table.
pub(super) fn exhibit(
    history: &History,
    witness: &Witness,
    scene: &Scene<'_>,
    layout: &Layout,
    drawing: Drawing,
) -> Exhibit {
    let title = format!("{} {}", key_name(witness), witness.verb());
    let facts = std::iter::once(&witness.sentence).chain(&witness.because);
    Exhibit {
        heading: title.clone(),
        title,
        why: facts.map(|fact| sentence(&of_clients(history, fact))).collect(),
        drawing,
        signs: html! {
            (signs(scene))
            p.note.push { "Scroll sideways to see the whole diagram." }
            p.note { (note(layout)) }
        },
        evidence: html! {
            h3 { (operations_title(witness)) }
            (operations(history, scene))
        },
    }
}

fn key_name(witness: &Witness) -> String {
    match witness.subject() {
        (noun, Some(name)) => format!("{noun} {}", long(name)),
        (noun, None) => format!("the {noun}"),
    }
}

fn signs(scene: &Scene<'_>) -> Markup {
    let has = |part: Part| scene.shown.iter().any(|shown| shown.part == part);
    let open = scene.shown.iter().any(|shown| shown.operation.outcome == Outcome::Unknown);
    let refused = scene.shown.iter().any(|shown| shown.operation.outcome == Outcome::Fail);
    let zone = scene.conflict.as_ref().is_some_and(|conflict| conflict.zone_ns.is_some());
    legend(&[
        (!scene.order.is_empty(), "● linearization point"),
        (has(Part::Impossible), "✕ this operation cannot be linearized"),
        (
            zone,
            "shaded: the gap between one operation's response and another's invocation, which \
             forces the order that causes the violation",
        ),
        (has(Part::Proof), "blue: part of the counterexample"),
        (has(Part::Context), "grey: other operations on the same object"),
        (open, "dashed ▸ outcome unknown: may take effect at any later time"),
        (refused, "dotted ■ failed: had no effect"),
        (!scene.faults.is_empty(), "tinted: an active fault"),
    ])
}

fn note(layout: &Layout) -> String {
    let mut text =
        "Order and overlap are exact. Distances are not to scale; the axis shows the real times."
            .to_owned();
    if layout.hidden > 0 {
        text += &format!(
            " {} on this object in the same interval {} not shown.",
            plural(layout.hidden, "operation"),
            if layout.hidden == 1 { "is" } else { "are" }
        );
    }
    text
}

fn operations_title(witness: &Witness) -> String {
    match witness.operations.len() {
        1 => "The operation in the counterexample".to_owned(),
        operations => format!("The {} operations in the counterexample", count(operations as u64)),
    }
}

fn operations(history: &History, scene: &Scene<'_>) -> Markup {
    let proof: Vec<&Shown<'_>> =
        scene.shown.iter().filter(|shown| shown.part != Part::Context).collect();
    let times_ns: Vec<u64> = proof
        .iter()
        .flat_map(|shown| [Some(shown.operation.invoked_ns), shown.operation.returned_ns()])
        .flatten()
        .collect();
    let digits = digits_of(&times_ns);
    let rows = proof.into_iter().map(|shown| {
        let operation = shown.operation;
        let returned = operation
            .returned_ns()
            .map_or_else(|| "unknown".to_owned(), |time_ns| history.moment(time_ns, digits));
        let lines = match operation.complete_line() {
            Some(line) => format!("{}, {line}", operation.invoke_line()),
            None => operation.invoke_line().to_string(),
        };
        let texts = [
            count(number_of(history, operation)),
            history.moment(operation.invoked_ns, digits),
            returned,
            client(history, operation.process),
            history.node(operation).map_or_else(|| "-".to_owned(), long),
            if shown.part == Part::Impossible {
                format!("✕ {}", shown.label)
            } else {
                shown.label.clone()
            },
            shown.full.as_deref().map_or_else(|| "-".to_owned(), long),
            lines,
        ];
        (cells(texts), shown.part == Part::Impossible)
    });
    let titles =
        ["number", "invoked", "returned", "client", "node", "operation", "value", "history lines"];
    table(titles, rows)
}
