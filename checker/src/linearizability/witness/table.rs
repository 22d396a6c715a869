//! Renders a witness as text: the explanation, then a table with one row per operation.

use super::{LinearizabilityWitness, SHOWN_CHARS_MAX, WitnessRow, describe};
use crate::escape::printable;

/// Maximum number of intermediate compare-and-sets that the table lists. These only connect one
/// value of the violation to the next, so a longer chain is summarised in one line.
const CHAIN_CAS_SHOWN_MAX: usize = 3;

const COLUMN_TITLES: [&str; 6] = ["invoked", "returned", "process", "node", "operation", "lines"];

impl LinearizabilityWitness {
    /// Returns the counterexample as text. Every line ends in a newline, and control characters
    /// in keys, values and names are escaped.
    pub fn text(&self) -> String {
        let count = match self.operations.len() {
            1 => "1 operation".to_owned(),
            count => format!("{count} operations"),
        };
        let mut text = format!(
            "{} {}, as these {count} show\n\n  {}\n",
            self.key_name(),
            self.violation_phrase(),
            self.sentence
        );
        if self.operations.len() == 1 {
            text = text.replacen("these 1 operation show", "this operation shows", 1);
        }
        for fact in &self.because {
            text += &format!("  {fact}\n");
        }
        text.push('\n');
        let links = self
            .operations
            .iter()
            .filter(|operation| operation.link && operation.f == "cas")
            .count();
        let is_folded = |operation: &&WitnessRow| {
            links > CHAIN_CAS_SHOWN_MAX && operation.link && operation.f == "cas"
        };
        let rows: Vec<[String; 6]> = std::iter::once(COLUMN_TITLES.map(str::to_owned))
            .chain(
                self.operations
                    .iter()
                    .filter(|operation| !is_folded(operation))
                    .map(|operation| self.table_row(operation)),
            )
            .collect();
        let width =
            |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
        let widths: [usize; 6] = std::array::from_fn(width);
        for row in &rows {
            let cells: Vec<String> =
                row.iter().zip(widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
            text += format!("  {}", cells.join("  ")).trim_end();
            text.push('\n');
        }
        if links > CHAIN_CAS_SHOWN_MAX {
            text += &format!("  and {links} compare-and-sets, not shown, that link these values\n");
        }
        text
    }

    /// Returns the cells of the row that shows `operation`.
    pub fn table_row(&self, operation: &WitnessRow) -> [String; 6] {
        let value = printable(&operation.value, SHOWN_CHARS_MAX);
        let description = if !self.descriptions.is_empty() {
            self.description(operation.invoke_line).unwrap_or_default().to_owned()
        } else if self.result_looks_like_echo(operation) {
            format!("{} -> {value}", describe::describe_operation(operation))
        } else if self.context.abridged_lines.contains(&operation.invoke_line) {
            let shown = value.strip_suffix(']').unwrap_or(&value);
            format!("read -> {shown}{}…]", if shown == "[" { "" } else { "," })
        } else {
            describe::describe_operation(operation)
        };
        [
            operation.shown.invoked.clone(),
            operation.shown.returned.clone(),
            printable(&operation.shown.process, SHOWN_CHARS_MAX),
            operation
                .node
                .as_deref()
                .map_or_else(|| "-".to_owned(), |node| printable(node, SHOWN_CHARS_MAX)),
            self.replace_json_with_edn(description),
            operation.complete_line.map_or_else(
                || operation.invoke_line.to_string(),
                |complete_line| format!("{}, {complete_line}", operation.invoke_line),
            ),
        ]
    }
}
