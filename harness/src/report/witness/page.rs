//! Builds the text that accompanies the witness diagram: the explanation, the legend and a table of
//! the operations.

use maud::{Html, html};
use squall_checker::history::History;
use squall_checker::history::operation::Outcome;
use squall_checker::linearizability::LinearizabilityWitness;
use squall_checker::seconds::digits_to_distinguish;

use super::content::{DiagramContent, DiagramOperationBox, OperationRole};
use super::layout::WitnessLayout;
use super::short_text::{process_name, truncate_long};
use crate::report::operation_number;
use crate::report::page::{ViolationFigure, html_table, render_legend, text_cells, to_sentence};
use crate::report::svg::SvgDrawing;
use crate::support::console::formatting::{format_count, plural};

/// Combines the diagram with its explanation, legend and operations table.
pub(super) fn build_figure(
    history: &History,
    witness: &LinearizabilityWitness,
    content: &DiagramContent<'_>,
    layout: &WitnessLayout,
    drawing: SvgDrawing,
) -> ViolationFigure {
    let title = format!("{} {}", describe_checked_object(witness), witness.violation_phrase());
    let facts = std::iter::once(&witness.sentence).chain(&witness.because);
    ViolationFigure {
        heading: title.clone(),
        title,
        explanation: facts.map(|fact| to_sentence(fact)).collect(),
        drawing,
        legend: html! {
            (diagram_legend(content))
            p.note.push { "Scroll sideways to see the whole diagram." }
            p.note { (how_to_read_caption(layout)) }
        },
        evidence: html! {
            h3 { (operations_title(witness)) }
            (operations_table(history, content))
        },
    }
}

fn describe_checked_object(witness: &LinearizabilityWitness) -> String {
    match witness.object_type_and_name() {
        (noun, Some(name)) => format!("{noun} {}", truncate_long(name)),
        (noun, None) => format!("the {noun}"),
    }
}

fn diagram_legend(content: &DiagramContent<'_>) -> Html {
    let has = |role: OperationRole| content.boxes.iter().any(|op_box| op_box.role == role);
    let has_indeterminate =
        content.boxes.iter().any(|op_box| op_box.operation.outcome == Outcome::Unknown);
    let has_failed = content.boxes.iter().any(|op_box| op_box.operation.outcome == Outcome::Fail);
    let has_gap = content.conflict.as_ref().is_some_and(|conflict| conflict.gap_ns.is_some());
    render_legend(&[
        (!content.order.is_empty(), "● linearization point"),
        (has(OperationRole::Impossible), "red ✕ this operation shows the violation"),
        (
            has_gap,
            "shaded: the gap between one operation's response and another's invocation, which \
             forces the order that causes the violation",
        ),
        (has(OperationRole::Witness), "filled blue: ok, and part of the counterexample"),
        (has(OperationRole::Context), "blue outline: ok, another operation on the same object"),
        (has_indeterminate, "amber, dashed ▸ outcome unknown: may take effect at any later time"),
        (has_failed, "grey, dotted ■ failed: had no effect"),
        (!content.faults.is_empty(), "purple: an active fault"),
    ])
}

fn how_to_read_caption(layout: &WitnessLayout) -> String {
    let mut text =
        "Order and overlap are exact. Distances are not to scale; the axis shows the real times."
            .to_owned();
    if layout.n_hidden > 0 {
        text += &format!(
            " {} on this object in the same interval {} not shown.",
            plural(layout.n_hidden, "operation"),
            if layout.n_hidden == 1 { "is" } else { "are" }
        );
    }
    text
}

fn operations_title(witness: &LinearizabilityWitness) -> String {
    match witness.operations.len() {
        1 => "The operation in the counterexample".to_owned(),
        operations => {
            format!("The {} operations in the counterexample", format_count(operations as u64))
        }
    }
}

fn operations_table(history: &History, content: &DiagramContent<'_>) -> Html {
    let witness_boxes: Vec<&DiagramOperationBox<'_>> =
        content.boxes.iter().filter(|op_box| op_box.role != OperationRole::Context).collect();
    let times_ns: Vec<u64> = witness_boxes
        .iter()
        .flat_map(|op_box| [Some(op_box.operation.invoked_ns), op_box.operation.returned_ns()])
        .flatten()
        .collect();
    let digits = digits_to_distinguish(&times_ns);
    let rows = witness_boxes.into_iter().map(|op_box| {
        let operation = op_box.operation;
        let returned = operation
            .returned_ns()
            .map_or_else(|| "unknown".to_owned(), |time_ns| history.format_time(time_ns, digits));
        let lines = match operation.complete_line() {
            Some(line) => format!("{}, {line}", operation.invoke_line()),
            None => operation.invoke_line().to_string(),
        };
        let texts = [
            format_count(operation_number(history, operation)),
            history.format_time(operation.invoked_ns, digits),
            returned,
            process_name(history, operation.process),
            history.node(operation).map_or_else(|| "-".to_owned(), truncate_long),
            if op_box.role == OperationRole::Impossible {
                format!("✕ {}", op_box.label)
            } else {
                op_box.label.clone()
            },
            op_box.full_value.as_deref().map_or_else(|| "-".to_owned(), truncate_long),
            lines,
        ];
        (text_cells(texts), op_box.role == OperationRole::Impossible)
    });
    let titles =
        ["number", "invoked", "returned", "process", "node", "operation", "value", "history lines"];
    html_table(titles, rows)
}
